//! How a stream gets its turns on a disk. The store's owner keeps the queue, because it knows the
//! users, and because several stores can share a disk.

use futures_util::future::LocalBoxFuture;
use std::any::Any;

/// What a stream does in a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskWork {
    /// Transfers this many groups between the page cache and the device.
    Run(u64),
    /// Syncs one replica.
    Sync,
    /// Syncs a batch of replicas on a spinning disk.
    Batch,
}

/// The runs of a stream while several users contend for its disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pace {
    /// The most groups to transfer in one turn.
    pub groups: u64,
    /// Whether a writer may receive its next run before the last one has been written.
    pub overlaps: bool,
}

/// One stream's access to the queue of its disk.
pub trait DiskQueue {
    /// Identifies the stream's user.
    fn user(&self) -> u64;

    /// Returns `None` unless users contend for the disk.
    fn pace(&self) -> Option<Pace>;

    /// Waits for a turn, which lasts until the result is dropped. Only a run waits indefinitely.
    fn turn(&self, work: DiskWork) -> LocalBoxFuture<'_, Box<dyn Any>>;

    /// Returns how long a close may wait for each of its runs.
    fn run_timeout_ms(&self) -> u64;

    /// Runs `task` on this shard. A stream that waits for its client must not hold a turn, so it
    /// leaves its runs to a task.
    fn spawn(&self, task: LocalBoxFuture<'static, ()>);

    /// Resolves after `ms` milliseconds.
    fn delay(&self, ms: u64) -> LocalBoxFuture<'_, ()>;
}
