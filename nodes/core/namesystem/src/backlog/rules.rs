//! When each conversion rule is applied next.

use alloc::collections::{BTreeMap, BTreeSet};
use hadal_namespace::tree::Tree;
use hadal_types::{InodeId, Tick};

#[derive(Clone, Copy)]
struct NextPass {
    at: Tick,
    /// The end of the rest after the previous pass, which not even a change to the rule cuts short.
    earliest: Tick,
}

/// The schedule of passes. By default, every rule is due.
#[derive(Default)]
pub(crate) struct RuleSchedule {
    /// The rules of directories from this ID on have not had their first pass.
    unseen: InodeId,
    /// When each directory's next pass is due. If the rule is gone by then, the entry is dropped.
    due: BTreeMap<InodeId, NextPass>,
    /// The contents of `due`, earliest first.
    queue: BTreeSet<(Tick, InodeId)>,
}

impl RuleSchedule {
    /// Schedules a pass as soon as possible. A pass in progress is not restarted, or frequent
    /// changes to a rule could keep it from ever finishing.
    pub(crate) fn request_pass(&mut self, directory: InodeId, now: Tick) {
        if directory < self.unseen {
            let earliest = self.due.get(&directory).map_or(now, |it| it.earliest);
            self.schedule(directory, earliest, earliest);
        }
    }

    /// Schedules a pass for `at`, or for `earliest` if one has been requested already.
    pub(crate) fn schedule(&mut self, directory: InodeId, earliest: Tick, mut at: Tick) {
        if let Some(old) = self.due.get(&directory) {
            self.queue.remove(&(old.at, directory));
            at = earliest;
        }
        self.due.insert(directory, NextPass { at, earliest });
        self.queue.insert((at, directory));
    }

    /// Returns the time and the directory of the next pass, which is not before `earliest`.
    pub(crate) fn next(&self, tree: &Tree, earliest: Tick) -> Option<(Tick, InodeId)> {
        let unseen = tree.conversion_rules().range(self.unseen..).take(1);
        let unseen = unseen.map(|it| (earliest, *it));
        let (due, directory) = unseen.chain(self.queue.first().copied()).min()?;
        Some((due.max(earliest), directory))
    }

    /// Records that a pass over `directory` has begun.
    pub(crate) fn begin(&mut self, directory: InodeId) {
        self.unseen = self.unseen.max(InodeId(directory.0 + 1));
        if let Some(due) = self.due.remove(&directory) {
            self.queue.remove(&(due.at, directory));
        }
    }
}
