//! Decides how an operation reaches the kernel.

use crate::IoBackend;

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
    /// One or more ordered writes.
    Write {
        /// Whether [`super::ring::claim_writes`] has succeeded.
        has_ring: bool,
    },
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
        // On the ring, this could wait behind a stuck write to another disk.
        Operation::Write { has_ring: false } => Route::Lane,
        // The lane would cost a second handoff, because it too hands a write to a kernel worker.
        Operation::Write { has_ring: true } => Route::Ring,
        // Each of these gets its own worker, so a cached read never queues behind a slow one.
        Operation::Read | Operation::Sync | Operation::Close => Route::Ring,
        Operation::Allocate if placement == Placement::Alone => Route::Ring,
        // This shares the kernel's queues with writes, and is too rare to claim the ring.
        Operation::Allocate => Route::Lane,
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
            (Operation::Write { has_ring: true }, Ring, Ring),
            (Operation::Write { has_ring: false }, Lane, Lane),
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
