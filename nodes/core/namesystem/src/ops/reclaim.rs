//! Frees what large deletes and deleted snapshots leave behind, one batch at a time.

use crate::backlog::Backlog;
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use hadal_proto::edit::EditOp;
use hadal_types::Tick;

/// Pause between reclaim batches, in milliseconds. It lets other calls run and limits journal
/// traffic, since every JournalNode writes an edit for each batch.
const RECLAIM_PAUSE_MS: u64 = 10;

/// Applies an edit that deletes inodes or a snapshot. If this leaves snapshot records to clean
/// up, reclaims one batch right away, so that small changes show in quotas when the call returns.
pub(super) fn edit_and_reclaim(tx: &mut Transaction<'_>, context: Context<'_>, op: EditOp) {
    let has_backlog = tx.tree().has_snapshot_garbage();
    tx.edit(context, op);
    if !has_backlog && tx.tree().has_snapshot_garbage() {
        reclaim_batch(tx);
    }
}

pub(crate) fn reclaim_batch(tx: &mut Transaction<'_>) {
    // Use a smaller batch than for walks, because removing an inode is slower than visiting it.
    // Shrink the batch further while a walk is running. The walk holds a clone of the tree, so
    // pages must be copied before they are modified.
    let divisor = if tx.parked.walks.is_idle() { 2 } else { 10 };
    let limit = (tx.config.inodes_per_step / divisor).max(1);
    tx.backlog.last_reclaim = tx.internal_edit(EditOp::Reclaim { limit });
    tx.backlog.next_reclaim = tx.now.after_ms(RECLAIM_PAUSE_MS);
}

/// Returns when the next batch is due.
pub(crate) fn reclaim_deadline(ns: Reader<'_>, backlog: &Backlog) -> Option<Tick> {
    let can_run = ns.tree().has_garbage()
        && ns.may_edit_after(backlog.last_reclaim)
        && !ns.blocks.has_backlog()
        && !ns.budget.awaits_deletions;
    can_run.then_some(backlog.next_reclaim)
}
