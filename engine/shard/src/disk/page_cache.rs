//! System calls that concern the kernel's caches. Shards may call only [`open`] and [`holds`].
//!
//! There is no way to read only what is cached. Even with `RWF_NOWAIT`, a miss submits a read, a hit
//! can start read-ahead, and both wait while the device's queue is full.

use hadal_env::ALIGN;
use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};
use nix::unistd::{SysconfVar, sysconf};
use rustix::fs::{Advice, CWD, Mode, OFlags, ResolveFlags, fadvise, openat2};
use std::io;
use std::num::{NonZeroU64, NonZeroUsize};
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;

/// Opens an existing file if the kernel has cached every component of its path. Always fails
/// before Linux 5.12.
pub(crate) fn open(path: &Path, flags: OFlags) -> Option<OwnedFd> {
    let flags = flags | OFlags::CLOEXEC;
    openat2(CWD, path, flags, Mode::empty(), ResolveFlags::CACHED).ok()
}

/// Returns whether every page of `range` is cached. The file must be open with `O_NOATIME`, or
/// mapping it could wait for the file system's journal.
pub(crate) fn holds(file: BorrowedFd<'_>, range: Range<u64>) -> bool {
    let page = sysconf(SysconfVar::PAGE_SIZE)
        .ok()
        .flatten()
        .map_or(ALIGN, |bytes| bytes as usize);
    let start = range.start - range.start % page as u64;
    let length = usize::try_from(range.end - start).ok();
    let (Some(length), Ok(start)) = (length.and_then(NonZeroUsize::new), start.try_into()) else {
        return false;
    };
    // `cachestat` would not need a mapping, but it also counts pages that are still being read.
    // SAFETY: This creates a new mapping at an address chosen by the kernel, and it is never
    // dereferenced.
    let mapped = unsafe {
        mmap(
            None,
            length,
            ProtFlags::PROT_NONE,
            MapFlags::MAP_SHARED,
            file,
            start,
        )
    };
    let Ok(address) = mapped else { return false };
    let mut pages = vec![0; length.get().div_ceil(page)];
    // SAFETY: the range is mapped, and `pages` has one byte for each of its pages.
    let status = unsafe { libc::mincore(address.as_ptr(), length.get(), pages.as_mut_ptr()) };
    // SAFETY: this is the mapping from above, and nothing refers to it.
    unsafe { munmap(address, length.get()) }.expect("the range is mapped");
    status == 0 && pages.iter().all(|flags| flags & 1 == 1)
}

/// Submits reads for the uncached pages of `range`. Unlike a read, this does not set off the
/// kernel's own read-ahead. It can block on metadata, or while the device's queue is full.
pub(crate) fn prefetch(file: &std::fs::File, range: Range<u64>) {
    const REQUEST_BYTES: usize = 1 << 20;
    /// The kernel silently shortens each call to a per-device limit, by default at least this.
    const ACCEPTED_BYTES: usize = 128 << 10;
    for request in range.clone().step_by(REQUEST_BYTES) {
        let end = range.end.min(request + REQUEST_BYTES as u64);
        for start in (request..end).step_by(ACCEPTED_BYTES) {
            let _ = fadvise(file, start, NonZeroU64::new(end - start), Advice::WillNeed);
        }
    }
}

/// Starts writing the dirty pages of `range`. This can block while the device's queue is full.
pub(crate) fn start_writeback(file: &std::fs::File, range: Range<u64>) {
    // Without the wait flags, this call leaves write errors for the next sync to report.
    let _ = sync_range(file, range, libc::SYNC_FILE_RANGE_WRITE);
}

/// Writes the dirty pages of `range` and waits for them. If this reports a lost write, the kernel
/// does not report it to the next sync.
pub(crate) fn write_back(file: &std::fs::File, range: Range<u64>) -> io::Result<()> {
    let wait = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    match sync_range(file, range, libc::SYNC_FILE_RANGE_WRITE | wait) {
        // Some sandboxes lack the call.
        Err(error) if error.raw_os_error() == Some(libc::ENOSYS) => Ok(()),
        result => result,
    }
}

fn sync_range(file: &std::fs::File, range: Range<u64>, flags: u32) -> io::Result<()> {
    // To the kernel, a length of zero means the rest of the file.
    let length = range.end.saturating_sub(range.start);
    let (Ok(start), Ok(length @ 1..)) = (i64::try_from(range.start), i64::try_from(length)) else {
        return Ok(());
    };
    // SAFETY: The call takes no pointers, and `file` keeps the descriptor open.
    let status = unsafe { libc::sync_file_range(file.as_raw_fd(), start, length, flags) };
    Ok(nix::errno::Errno::result(status).map(drop)?)
}
