//! Memory mappings for I/O buffers.

use nix::errno::Errno;
use nix::sys::mman::{MapFlags, MmapAdvise, ProtFlags, madvise, mmap, mmap_anonymous, munmap};
use std::fs::File;
use std::io;
use std::num::NonZeroUsize;
use std::ptr::NonNull;

/// The size and alignment of a huge page, in bytes. `fit_allocator` turns off larger ones.
pub(crate) const HUGE_BYTES: usize = 2 << 20;

/// A readable and writable mapping. Unmapped on drop.
#[derive(Debug)]
pub(crate) struct Region {
    base: NonNull<u8>,
    bytes: usize,
}

// SAFETY: A region owns its memory exclusively and exposes only its address.
unsafe impl Send for Region {}
// SAFETY: As above. A shared reference gives access only to the address and size.
unsafe impl Sync for Region {}

impl Region {
    /// Maps private, zeroed memory that is aligned to [`HUGE_BYTES`]. `bytes` must be a multiple of
    /// the page size.
    ///
    /// # Panics
    /// Panics if the kernel is out of memory. Like any failed allocation, this terminates the
    /// process.
    pub(crate) fn map(bytes: usize) -> Self {
        let padded = bytes
            .checked_add(HUGE_BYTES)
            .and_then(NonZeroUsize::new)
            .expect("buffer size should not overflow");
        let protection = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        // SAFETY: A new anonymous mapping at an address chosen by the kernel cannot overlap memory
        // that is in use.
        let mapped = unsafe { mmap_anonymous(None, padded, protection, MapFlags::MAP_PRIVATE) };
        let mapped = mapped
            .unwrap_or_else(|errno| panic!("cannot map {bytes} bytes for I/O buffers: {errno}"));
        let start: NonNull<u8> = mapped.cast();
        let before = start.as_ptr().align_offset(HUGE_BYTES);
        let after = HUGE_BYTES - before;
        // SAFETY: `before` is less than HUGE_BYTES, so this stays within the mapping of bytes +
        // HUGE_BYTES.
        let base = unsafe { start.add(before) };
        if before > 0 {
            // SAFETY: The range before `base` belongs to this mapping, and its address has not been
            // handed out.
            unsafe { unmap(start, before) };
        }
        if after > 0 {
            // SAFETY: The mapping extends `HUGE_BYTES - before` bytes past `base + bytes`, and that
            // tail has not been handed out.
            unsafe { unmap(base.add(bytes), after) };
        }
        // SAFETY: This only gives advice about our own mapping, which is not in use yet. Kernels
        // without huge pages reject it, which affects only performance.
        let _ = unsafe { madvise(base.cast(), bytes, MmapAdvise::MADV_HUGEPAGE) };
        crate::pinning::prefer_local_node(base, bytes);
        Self { base, bytes }
    }

    /// Maps a part of `file`, so that stores change the file. `offset` must be page-aligned.
    pub(crate) fn map_file(file: &File, offset: usize, bytes: usize) -> io::Result<Self> {
        let length = NonZeroUsize::new(bytes).expect("a region is not empty");
        let protection = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        let offset = offset.try_into().map_err(io::Error::other)?;
        // Only an aligned mapping can have huge pages.
        let region = Self::map(bytes);
        let flags = MapFlags::MAP_SHARED | MapFlags::MAP_FIXED;
        let address = Some(region.base.addr());
        // SAFETY: This replaces exactly the region's own mapping, which is not in use yet.
        unsafe { mmap(address, length, protection, flags, file, offset) }?;
        Ok(region)
    }

    /// Moves the memory to huge pages, which may wait for the kernel to compact memory. On tmpfs, all
    /// other mappings get them too. Fails before Linux 6.1, and with `EAGAIN` during I/O.
    pub(crate) fn collapse(&self) -> nix::Result<()> {
        /// The `libc` crate lacks this for musl.
        const MADV_COLLAPSE: i32 = 25;
        // SAFETY: The range is this region's, and its contents stay the same.
        let result = unsafe { libc::madvise(self.base.as_ptr().cast(), self.bytes, MADV_COLLAPSE) };
        Errno::result(result).map(drop)
    }

    /// Returns the address of the byte at `offset`, which must be within the region.
    pub(crate) fn at(&self, offset: usize) -> NonNull<u8> {
        assert!(offset < self.bytes);
        // SAFETY: offset is within the mapping, as asserted.
        unsafe { self.base.add(offset) }
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        // SAFETY: The region maps exactly this range, and the pool drops a region only when none of
        // its buffers is in use.
        unsafe { unmap(self.base, self.bytes) };
    }
}

/// # Safety
/// The range must be mapped, page-aligned, and no longer in use.
unsafe fn unmap(start: NonNull<u8>, bytes: usize) {
    // This can fail only if splitting a mapping would exceed vm.max_map_count. In that case the
    // range stays mapped but unused.
    // SAFETY: The caller upholds munmap's requirements.
    let _ = unsafe { munmap(start.cast(), bytes) };
}
