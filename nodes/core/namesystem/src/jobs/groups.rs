//! Writes the group edits that the block manager proposes as DataNodes finish their work.

use crate::ops::quota::check_conversion_quota;
use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use hadal_proto::edit::EditOp;
use hadal_types::Tick;

/// Maximum number of proposed edits that one turn writes.
const EDITS_PER_TURN: usize = 128;
/// The pause before the remaining edits are written, which lets calls run.
const TURN_PAUSE_MS: u64 = 2;
/// Background edits wait while more bytes than this are uncommitted. The limit for clients is much
/// higher, so that background work cannot get their calls rejected.
const UNCOMMITTED_BYTES_MAX: usize = 4 << 20;

/// Returns whether this NameNode may write group edits that no client has asked for.
pub(crate) fn may_edit_groups(ns: Reader<'_>) -> bool {
    ns.may_edit() && ns.barrier.uncommitted_bytes() <= UNCOMMITTED_BYTES_MAX
}

#[derive(Default)]
pub(crate) struct GroupEdits {
    /// When to continue, if the last turn reached its limit.
    next_turn: Option<Tick>,
}

impl GroupEdits {
    pub(crate) fn deadline(&self) -> Option<Tick> {
        self.next_turn
    }

    /// Writes the edits that the block manager proposes. If that is not possible now, a later
    /// heartbeat will do it.
    pub(crate) fn step(&mut self, tx: &mut Transaction<'_>) {
        self.next_turn = None;
        if !may_edit_groups(tx.reader()) {
            return;
        }
        for _ in 0..EDITS_PER_TURN {
            let Some(mut op) = tx.blocks.poll_group_edit() else {
                return;
            };
            if let EditOp::FinishConversion { group } = op
                && let Some(converted) = tx.tree().groups().get(group).cloned()
                && check_conversion_quota(tx, converted.inode, &converted.group).is_err()
            {
                op = EditOp::DissolveGroup { group };
            }
            tx.internal_edit(op);
        }
        self.next_turn = Some(tx.now.after_ms(TURN_PAUSE_MS));
    }
}
