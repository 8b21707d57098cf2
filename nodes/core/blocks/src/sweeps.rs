//! Housekeeping that runs in steps on every NameNode, whatever its role.

use crate::editor::Editor;
use crate::map::partition_at;
use crate::schedule::Budget;
use alloc::collections::BTreeMap;
use core::ops::Range;
use hadal_types::PARTITION_COUNT;

#[derive(Debug, Default)]
pub(crate) struct Sweeps {
    /// The partitions that still hold decisions from when this NameNode was active.
    decided: Range<usize>,
    /// The storages whose rack or type has changed, each with the next key to reconsider.
    changed: BTreeMap<u32, u64>,
}

impl Sweeps {
    pub(crate) fn has_work(&self) -> bool {
        !(self.decided.is_empty() && self.changed.is_empty())
    }

    /// Starts to drop the decisions of a NameNode that is no longer active.
    pub(crate) fn step_down(&mut self, editor: &mut Editor<'_>) {
        for at in 0..PARTITION_COUNT {
            editor.with_partition(at, |partition, _| partition.forget_recoveries());
        }
        self.decided = 0..PARTITION_COUNT;
        self.step(editor, &mut Budget::for_step());
    }

    /// Returns whether decisions remain that must not be mistaken for those of a new epoch.
    pub(crate) fn has_old_decisions(&self) -> bool {
        !self.decided.is_empty()
    }

    /// Starts to reconsider every block on a storage.
    pub(crate) fn reconsider(&mut self, editor: &Editor<'_>, storage: u32) {
        if editor.map().replica_count(storage) > 0 {
            self.changed.insert(storage, 0);
        }
    }

    pub(crate) fn step(&mut self, editor: &mut Editor<'_>, budget: &mut Budget) {
        while !budget.is_spent() {
            if editor.release_abandoned_job() {
                budget.spend(1);
            } else if !self.decided.is_empty() {
                let is_done = editor.with_partition(self.decided.start, |partition, cx| {
                    partition.forget_decisions(budget, cx)
                });
                self.decided.start += usize::from(is_done);
            } else if let Some((storage, from)) = self.changed.pop_first() {
                let (keys, next) = editor.map().scan_storages(&[storage], from, budget);
                editor.with_partition(partition_at(from), |partition, cx| {
                    keys.into_iter()
                        .for_each(|key| partition.reconsider(key, cx));
                });
                self.changed.extend(next.map(|next| (storage, next)));
            } else {
                return;
            }
        }
    }
}
