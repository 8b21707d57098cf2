//! Ends the grace period of [retired](hadal_namespace::tree::retired) files.

use crate::budget::Level;
use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use alloc::vec::Vec;
use hadal_namespace::tree::retired::{Retirement, Size};
use hadal_proto::edit::EditOp;
use hadal_types::{InodeId, Tick, TxId};

/// The files of each size may take this fraction of the DataNodes' free space.
const FREE_SPACE_DIVISOR: u64 = 10;
/// They may always take this fraction of the capacity. Hung disks report no free space, and that is
/// just when reads are slow.
const CAPACITY_DIVISOR: u64 = 1_000;
/// The files of each size may have one block for this many bytes of the namespace's budget.
const BUDGET_PER_BLOCK: u64 = 32 << 10;
const CHECK_INTERVAL_MS: u64 = 1_000;
/// The pause after a full batch, which lets calls run.
const STEP_PAUSE_MS: u64 = 10;

#[derive(Default)]
pub(crate) struct GraceSweep {
    next_step: Tick,
    last_edit: TxId,
}

impl GraceSweep {
    pub(crate) fn deadline(&self, ns: Reader<'_>) -> Option<Tick> {
        let can_run = !ns.tree().retired().is_empty()
            && ns.may_edit_after(self.last_edit)
            && !ns.blocks.has_backlog()
            && !ns.budget.awaits_deletions;
        can_run.then_some(self.next_step)
    }

    /// Releases one batch of each size.
    pub(crate) fn step(&mut self, tx: &mut Transaction<'_>) {
        let space_max = tx
            .blocks
            .free_and_total_space()
            .map_or(u64::MAX, |(free, total)| {
                (free / FREE_SPACE_DIVISOR).max(total / CAPACITY_DIVISOR)
            });
        self.next_step = tx.now.after_ms(CHECK_INTERVAL_MS);
        for size in [Size::Small, Size::Large, Size::Empty] {
            let mut budget = (tx.config.inodes_per_step / 2).max(1);
            let mut inodes = Vec::new();
            for (id, record) in due(tx.reader(), size, tx.wall_ms, space_max) {
                inodes.push(id);
                budget = budget.saturating_sub(record.weight.into());
                if budget == 0 {
                    self.next_step = tx.now.after_ms(STEP_PAUSE_MS);
                    break;
                }
            }
            inodes.sort_unstable();
            inodes.dedup();
            if !inodes.is_empty() {
                self.last_edit = tx.internal_edit(EditOp::Release { inodes });
            }
        }
    }
}

/// Iterates over the inodes that are out of time or over a limit. One that is both may repeat.
fn due(
    ns: Reader<'_>,
    size: Size,
    wall_ms: u64,
    space_max: u64,
) -> impl Iterator<Item = (InodeId, Retirement)> {
    let (retired, period_ms) = (ns.tree().retired(), ns.config.grace_period_ms);
    let (mut space, mut weight) = (retired.queue(size).space, retired.queue(size).weight);
    // Deleted files must not be the reason why the namespace is full.
    let weight_max = match ns.has_reached(Level::Full) {
        true => 0,
        false => ns
            .config
            .grace_blocks_max
            .min(ns.budget.bytes / BUDGET_PER_BLOCK),
    };
    let oldest = retired.by_age(size).take_while(move |(_, it)| {
        let is_excess = space > u128::from(space_max) || weight > weight_max;
        space -= u128::from(it.space);
        weight -= u64::from(it.weight);
        is_excess || it.time_ms.saturating_add(period_ms) <= wall_ms
    });
    // If the clock has jumped backward, these might otherwise stay for years.
    let postdated = (retired.by_age(size).rev())
        .take_while(move |(_, it)| it.time_ms > wall_ms.saturating_add(period_ms));
    oldest.chain(postdated)
}
