//! Counts a DataNode's work for monitoring.

use hadal_proto::activity::DatanodeActivity;
use hadal_types::FormatVersion;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// One shard's counters. Only [`Activity::total`] competes with the shard for the lock.
#[derive(Clone, Default)]
pub(crate) struct ShardActivity(Arc<Mutex<DatanodeActivity>>);

impl ShardActivity {
    pub(crate) fn update(&self, change: impl FnOnce(&mut DatanodeActivity)) {
        change(&mut lock(&self.0));
    }
}

/// How `hflush` has been acknowledged. The counts are updated every few seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct FlushCounts {
    /// Acknowledgments that did not wait for a disk write.
    pub buffered: u64,
    /// Acknowledgments that did.
    pub written: u64,
    /// The oldest format that a nameservice is known to have. Write buffers need format 8.
    pub format: Option<FormatVersion>,
}

/// The counters of all of a nameservice's shards.
#[derive(Default)]
pub(crate) struct Activity {
    shards: Mutex<Vec<ShardActivity>>,
    flushes: Mutex<FlushCounts>,
}

impl Activity {
    pub(crate) fn add_shard(&self) -> ShardActivity {
        let shard = ShardActivity::default();
        lock(&self.shards).push(shard.clone());
        shard
    }

    pub(crate) fn flushes(&self) -> MutexGuard<'_, FlushCounts> {
        lock(&self.flushes)
    }

    pub(crate) fn total(&self) -> DatanodeActivity {
        let mut total = DatanodeActivity::default();
        for shard in lock(&self.shards).iter() {
            total += *lock(&shard.0);
        }
        total
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
