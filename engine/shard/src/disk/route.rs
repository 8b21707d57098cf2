//! Decides how an operation reaches the kernel.

use crate::IoBackend;

/// The largest write that counts as short. This fits a log record with its checksums and tail record.
const SHORT_WRITE_BYTES: usize = 32 << 10;

/// A way to perform disk I/O.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    /// The shard's own io_uring, which hands every operation to a kernel worker.
    Ring,
    /// The io_uring of a thread that serves only this disk.
    Lane,
    /// Ordinary system calls, on the disk's blocking threads.
    Threads,
}

impl Route {
    /// Every route.
    pub const ALL: [Self; 3] = [Self::Ring, Self::Lane, Self::Threads];

    /// The name used in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ring => "ring",
            Self::Lane => "lane",
            Self::Threads => "threads",
        }
    }
}

/// What is at stake if a disk hangs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Placement {
    /// The shards serve no other disk.
    Alone,
    /// The shards must continue to serve other disks.
    WithSiblings,
    /// A network or FUSE file system.
    Remote,
}

/// The operations that io_uring offers. All others run on the disk's threads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    /// Opens an existing file, even for writing.
    Open,
    /// Creates, renames or removes a file.
    ChangeDirectory,
    Read,
    /// One or more ordered writes, with this many bytes in all.
    Write(usize),
    Allocate,
    Sync,
    Close,
}

/// Returns the route of `operation`, such that a hung disk stalls only itself.
pub(super) fn route(backend: IoBackend, placement: Placement, operation: Operation) -> Route {
    if backend == IoBackend::Threads || placement == Placement::Remote {
        return Route::Threads;
    }
    match operation {
        // Readers must not depend on the lane. A frozen file system blocks it, but serves reads.
        Operation::Open => Route::Threads,
        // These are rare enough to afford the handoff.
        Operation::ChangeDirectory => Route::Lane,
        _ if placement == Placement::Alone => Route::Ring,
        // Each of these gets its own worker, so a cached read never queues behind a slow one.
        Operation::Read | Operation::Sync | Operation::Close => Route::Ring,
        // A client is usually waiting for these. The lane would hand them to a kernel worker, and
        // that second handoff makes an unbuffered `hflush` cost a quarter more.
        Operation::Write(..=SHORT_WRITE_BYTES) => Route::Threads,
        // The kernel sorts a write into one of the submitting thread's 64 queues by a hash of the
        // inode, behind stuck writes to other disks. Only some kernels and file systems exempt
        // direct writes.
        Operation::Write(_) | Operation::Allocate => Route::Lane,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Route::{Lane, Ring, Threads};

    #[test]
    fn route_depends_on_the_backend_the_disk_and_the_operation() {
        for (operation, alone, with_siblings) in [
            (Operation::Open, Threads, Threads),
            (Operation::ChangeDirectory, Lane, Lane),
            (Operation::Read, Ring, Ring),
            (Operation::Write(SHORT_WRITE_BYTES), Ring, Threads),
            (Operation::Write(SHORT_WRITE_BYTES + 1), Ring, Lane),
            (Operation::Allocate, Ring, Lane),
            (Operation::Sync, Ring, Ring),
            (Operation::Close, Ring, Ring),
        ] {
            let placements = [Placement::Alone, Placement::WithSiblings, Placement::Remote];
            let routes = |backend| placements.map(|it| route(backend, it, operation));
            let expected = [alone, with_siblings, Threads];
            assert_eq!(routes(IoBackend::IoUring), expected, "{operation:?}");
            assert_eq!(routes(IoBackend::Threads), [Threads; 3], "{operation:?}");
        }
    }
}
