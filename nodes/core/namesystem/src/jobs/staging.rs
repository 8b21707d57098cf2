//! Drops the staged files of dead writers, and multipart uploads that are no longer needed.

use crate::ops::staging::uploads::is_orphaned;
use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use hadal_proto::edit::EditOp;
use hadal_proto::staging::UploadId;
use hadal_types::{InodeId, Tick};

/// How long a `CompleteUpload` can be repeated.
const RECEIPT_RETENTION_MS: u64 = 15 * 60_000;
/// The pause between sweeps.
const SWEEP_INTERVAL_MS: u64 = 10_000;
/// The pause between the steps of a long sweep, which lets calls run.
const STEP_PAUSE_MS: u64 = 20;
/// The cost of an edit, in visited inodes.
const EDIT_COST: usize = 10;

/// Visits every open file, and then every upload.
#[derive(Default)]
pub(crate) struct StagingSweep {
    next_step: Tick,
    next_file: InodeId,
    last_upload: UploadId,
}

impl StagingSweep {
    pub(crate) fn deadline(&self, ns: Reader<'_>) -> Option<Tick> {
        (!ns.tree().staging().is_empty() && ns.may_edit()).then_some(self.next_step)
    }

    pub(crate) fn step(&mut self, tx: &mut Transaction<'_>) {
        let mut budget = tx.config.inodes_per_step.max(1);
        while budget > 0 {
            let Some(cost) = self.visit_file(tx).or_else(|| self.visit_upload(tx)) else {
                *self = Self {
                    next_step: tx.now.after_ms(SWEEP_INTERVAL_MS),
                    ..Self::default()
                };
                return;
            };
            budget = budget.saturating_sub(cost as u64);
        }
        self.next_step = tx.now.after_ms(STEP_PAUSE_MS);
    }

    /// Returns the cost of the visit, or `None` if no file is left.
    fn visit_file(&mut self, tx: &mut Transaction<'_>) -> Option<usize> {
        let (inode, _) = tx.state().leases().open_from(self.next_file).next()?;
        self.next_file = InodeId(inode.0 + 1);
        // Nobody else can want the data, so there is no reason to wait for the hard limit.
        let limit_ms = tx.config.lease_soft_limit_ms.saturating_mul(2);
        if tx.tree().staging().file(inode).is_none()
            || !tx.state().leases().is_expired(inode, tx.now, limit_ms)
        {
            return Some(1);
        }
        let blocks = tx.tree().expect_file(inode).blocks.len();
        tx.internal_edit(EditOp::DropStaged { inode });
        Some(EDIT_COST + blocks)
    }

    fn visit_upload(&mut self, tx: &mut Transaction<'_>) -> Option<usize> {
        let upload = tx.tree().staging().uploads_after(self.last_upload).next()?;
        self.last_upload = upload.spec.id;
        let limit_ms = match upload.receipt {
            Some(_) => RECEIPT_RETENTION_MS,
            None => tx.config.upload_expiry_ms,
        };
        if tx.wall_ms.saturating_sub(upload.changed_ms) <= limit_ms
            && !is_orphaned(tx.tree(), upload)
        {
            return Some(tx.tree().cost_with_ancestors(upload.spec.base) as usize);
        }
        let cost = EDIT_COST + upload.parts.size() + upload.blocks;
        tx.internal_edit(EditOp::DropUpload {
            upload: self.last_upload,
        });
        Some(cost)
    }
}
