//! What the active NameNode has yet to do for groups: reviews, jobs and edits.

use super::{Groups, Indices};
use crate::map::{FailedCopies, Pending};
use crate::schedule::Garbage;
use crate::status::Status;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use hadal_proto::edit::EditOp;
use hadal_proto::erasure::{Fingerprint, Verification};
use hadal_types::{Block, BlockId, Epoch, Tick};

/// What the active NameNode remembers about a group until the group needs no more work.
#[derive(Debug, Default)]
pub(crate) struct GroupProgress {
    /// When to try again after a failure.
    pub(crate) retry_at: Tick,
    /// The earliest time for the parity check.
    pub(crate) check_at: Tick,
    pub(crate) failed: FailedCopies,
    /// The DataNode that the balancer has copied a member away from.
    pub(crate) hint: Option<u32>,
    /// Fingerprints that have not been journaled yet, by index, with the replicas they describe.
    pub(crate) learned: BTreeMap<u8, (Block, Fingerprint)>,
}

/// A rebuild or a parity check that a DataNode is working on.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) attempt: u64,
    /// The job's share of the transfer windows. The worker counts as the source.
    pub(crate) pending: Pending,
    pub(crate) sources: Indices,
    /// What the worker was told to verify against.
    pub(crate) verification: Option<Verification>,
    /// The index and the new storage of each member that is being rebuilt.
    pub(crate) targets: Vec<(u8, u32)>,
}

impl Groups {
    pub(crate) fn review_all(&mut self) {
        self.scan = self.flagged.first().copied();
    }

    pub(crate) fn is_reviewing_all(&self) -> bool {
        self.scan.is_some()
    }

    pub(crate) fn has_reviews(&self, status: &Status) -> bool {
        (!self.changed.is_empty() || self.scan.is_some()) && status.is_populated()
    }

    pub(crate) fn request_review(&mut self, id: BlockId) {
        self.changed.insert(id);
    }

    pub(crate) fn next_review(&mut self) -> Option<BlockId> {
        self.changed.pop_first().or_else(|| {
            let id = self.flagged.range(self.scan.take()?..).next()?;
            self.scan = Some(id.internal(1));
            Some(*id)
        })
    }

    pub(crate) fn request_edit(&mut self, id: BlockId) {
        self.to_journal.insert(id);
    }

    /// Takes the next group that may need an edit.
    pub(crate) fn next_to_journal(&mut self) -> Option<BlockId> {
        self.to_journal.pop_first()
    }

    pub(crate) fn progress(&self, id: BlockId) -> Option<&GroupProgress> {
        self.progress.get(&id)
    }

    pub(crate) fn progress_mut(&mut self, id: BlockId) -> &mut GroupProgress {
        self.progress.entry(id).or_default()
    }

    pub(crate) fn clear_hint(&mut self, id: BlockId) {
        if let Some(progress) = self.progress.get_mut(&id) {
            progress.hint = None;
        }
    }

    pub(crate) fn forget_progress(&mut self, id: BlockId) {
        self.progress.remove(&id);
    }

    /// Drops all decisions on a role change, since the next active makes its own.
    pub(crate) fn forget_decisions(&mut self, garbage: &mut Garbage) {
        debug_assert!(
            self.jobs.is_empty() || self.abandoned.is_empty(),
            "a job started before the last term's were released"
        );
        self.abandoned.append(&mut self.jobs);
        garbage.add(core::mem::take(&mut self.progress));
        garbage.add(core::mem::take(&mut self.changed));
        garbage.add(core::mem::take(&mut self.to_journal));
    }

    pub(crate) fn next_attempt(&mut self, epoch: Epoch) -> u64 {
        // The result of an attempt in an earlier epoch may still arrive.
        self.attempts = self.attempts.max(epoch.0 << 32) + 1;
        self.attempts
    }

    pub(crate) fn add_job(&mut self, id: BlockId, job: Job) {
        self.jobs.insert(id, job);
    }

    pub(crate) fn take_job(&mut self, id: BlockId) -> Option<Job> {
        self.jobs.remove(&id)
    }

    pub(crate) fn take_abandoned_job(&mut self) -> Option<Job> {
        self.abandoned.pop_first().map(|(_, job)| job)
    }

    pub(crate) fn job(&self, id: BlockId) -> Option<&Job> {
        self.jobs.get(&id)
    }

    /// Returns the first job whose group has at least this ID.
    pub(crate) fn job_from(&self, first: BlockId) -> Option<(BlockId, &Job)> {
        self.jobs.range(first..).next().map(|(id, job)| (*id, job))
    }

    pub(crate) fn may_start_job(&self, status: &Status, id: BlockId) -> bool {
        let progress = self.progress.get(&id);
        !self.jobs.contains_key(&id) && progress.is_none_or(|it| it.retry_at <= status.now())
    }

    /// Queues a fingerprint for the next edit. Returns whether it is new.
    pub(crate) fn learn_fingerprint(
        &mut self,
        id: BlockId,
        index: u8,
        replica: Block,
        fingerprint: Fingerprint,
    ) -> bool {
        let is_new = self.table[&id].fingerprint(index).is_none();
        if is_new {
            self.progress
                .entry(id)
                .or_default()
                .learned
                .insert(index, (replica, fingerprint));
            self.to_journal.insert(id);
        }
        is_new
    }

    pub(crate) fn fingerprints_edit(&mut self, id: BlockId) -> Option<EditOp> {
        let group = self.table.get(&id).filter(|it| it.is_complete())?;
        let mut learned = core::mem::take(&mut self.progress.get_mut(&id)?.learned);
        learned.retain(|index, (replica, _)| {
            replica.length > 0 && *replica == group.layout.member(*index)
        });
        let fingerprint = |index| {
            group
                .fingerprint(index)
                .or_else(|| Some(learned.get(&index)?.1))
        };
        (!learned.is_empty()).then(|| EditOp::RecordVerification {
            group: group.layout.block,
            verification: Verification {
                fingerprints: (0..group.layout.policy.width()).map(fingerprint).collect(),
            },
        })
    }
}
