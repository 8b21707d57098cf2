//! Limits how many recoveries a primary runs at once. A dead host can leave thousands of open files.

use alloc::collections::BTreeMap;
use hadal_proto::datanode::RecoveryWork;
use hadal_types::{GenerationStamp, Planted};

/// The maximum number of recoveries that a DataNode coordinates at once for one nameservice.
const RUNNING_MAX: usize = 64;
/// The maximum number that wait. Beyond it, the oldest is dropped, and the NameNode reissues it.
const WAITING_MAX: usize = 65_536;

/// The recoveries of one shard.
///
/// The newest starts first. The NameNode supersedes an attempt that takes too long, so a primary that
/// worked through a long backlog in order would finish only attempts that can no longer be committed.
#[derive(Debug)]
pub struct RecoveryQueue {
    waiting: BTreeMap<GenerationStamp, RecoveryWork>,
    running: usize,
    shards: usize,
}

impl RecoveryQueue {
    /// Creates a queue with an equal share of the limits of a DataNode that has `shards` shards.
    #[must_use]
    pub fn new(shards: u16) -> Self {
        Self {
            waiting: BTreeMap::new(),
            running: 0,
            shards: shards.max(1).into(),
        }
    }

    /// Returns `work` if it may start now, and queues it otherwise.
    pub fn admit(&mut self, work: RecoveryWork) -> Option<RecoveryWork> {
        if self.running < RUNNING_MAX.div_ceil(self.shards) {
            self.running += 1;
            return Some(work);
        }
        self.waiting.insert(work.recovery_id, work);
        if self.waiting.len() > WAITING_MAX / self.shards || Planted::DropRecoveries.is_on() {
            self.waiting.pop_first();
        }
        None
    }

    /// Records that a recovery has ended, and returns the one that takes its place.
    pub fn finish(&mut self) -> Option<RecoveryWork> {
        let next = self.waiting.pop_last().map(|(_, work)| work);
        self.running -= usize::from(next.is_none());
        next
    }
}
