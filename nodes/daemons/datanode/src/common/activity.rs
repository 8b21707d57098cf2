//! Counts a DataNode's work for monitoring.

use hadal_proto::activity::{DatanodeActivity, FlushCounts};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;

/// One shard's counters. Only [`Activity::total`] competes with the shard for the lock.
#[derive(Clone, Default)]
pub(crate) struct ShardActivity(Arc<Mutex<DatanodeActivity>>);

impl ShardActivity {
    pub(crate) fn update(&self, change: impl FnOnce(&mut DatanodeActivity)) {
        change(&mut self.0.lock());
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
        self.shards.lock().push(shard.clone());
        shard
    }

    pub(crate) fn flushes(&self) -> MutexGuard<'_, FlushCounts> {
        self.flushes.lock()
    }

    pub(crate) fn total(&self) -> DatanodeActivity {
        let mut total = DatanodeActivity::default();
        for shard in self.shards.lock().iter() {
            total += *shard.0.lock();
        }
        total
    }
}
