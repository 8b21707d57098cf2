//! Memory that is shared with another process.

use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use std::fs::File;
use std::io;
use std::num::NonZeroUsize;
use std::ops::Deref;
use std::ptr::NonNull;
use std::sync::atomic::AtomicU64;

/// An array of words that an untrusted process can also read and write.
///
/// The words are memory-mapped because a `write` call would have to wait for the file's lock, which
/// the other process could be holding.
#[derive(Debug)]
pub struct SharedWords(NonNull<[AtomicU64]>);

// SAFETY: the mapping belongs to this value, and all access to it is atomic.
unsafe impl Send for SharedWords {}
// SAFETY: as above.
unsafe impl Sync for SharedWords {}

impl SharedWords {
    /// Creates `count` zeroed words, along with a file that the other process can use to map them.
    ///
    /// # Errors
    /// Returns `InvalidInput` if `count` is zero, or any error from the OS.
    pub fn new(name: &str, count: usize) -> io::Result<(Self, File)> {
        let bytes = count.checked_mul(size_of::<AtomicU64>());
        let bytes = bytes.and_then(NonZeroUsize::new);
        let bytes = bytes.ok_or(io::ErrorKind::InvalidInput)?;
        let file = memfd_create(name, MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
        let file = File::from(file);
        file.set_len(bytes.get() as u64)?;
        // Seal the file's size. If the other process truncated the file, accessing a removed page
        // would kill this process.
        fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)?;
        let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        // SAFETY: This creates a new mapping at an address chosen by the kernel.
        let start = unsafe { mmap(None, bytes, access, MapFlags::MAP_SHARED, &file, 0) }?;
        let words = NonNull::slice_from_raw_parts(start.cast(), count);
        Ok((Self(words), file))
    }
}

impl Deref for SharedWords {
    type Target = [AtomicU64];

    fn deref(&self) -> &[AtomicU64] {
        // SAFETY: The mapping is aligned and lives as long as `self`, and every bit pattern is a
        // valid word.
        unsafe { self.0.as_ref() }
    }
}

impl Drop for SharedWords {
    fn drop(&mut self) {
        let bytes = size_of_val(&**self);
        // SAFETY: this is the mapping from `new`, and no reference to it outlives `self`.
        unsafe { munmap(self.0.cast(), bytes) }.expect("the range is mapped");
    }
}
