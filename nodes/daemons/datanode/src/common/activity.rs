//! Counts a DataNode's work for monitoring.

use hadal_proto::activity::{DatanodeActivity, FlushCounts};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// One shard's counters. Only [`Activity::total`] competes with the shard for the lock.
#[derive(Clone, Default)]
pub(crate) struct ShardActivity(Arc<Mutex<DatanodeActivity>>);

impl ShardActivity {
    pub(crate) fn update(&self, change: impl FnOnce(&mut DatanodeActivity)) {
        change(&mut lock(&self.0));
    }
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
