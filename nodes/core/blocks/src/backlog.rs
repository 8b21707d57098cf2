//! Handles edits that affect many blocks, such as deleting a large file. The first 1,000 blocks are
//! updated when the edit is applied, and the rest are updated in later steps, so that no client has
//! to wait for all of them.

use crate::editor::Editor;
use crate::map::PartitionCommand;
use crate::schedule::Budget;
use alloc::collections::VecDeque;
use hadal_types::TxId;

/// The number of blocks that one edit updates immediately. This takes about a millisecond.
const IMMEDIATE_MAX: usize = 1_000;
/// Maximum number of queued changes. Beyond this limit, queuing a change first applies the oldest
/// one, which slows down the caller.
const QUEUED_MAX: usize = 1_000_000;

/// Queued block changes, in edit order.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    queue: VecDeque<(TxId, PartitionCommand)>,
    /// The txid of the newest edit, and the number of blocks that were updated immediately for that
    /// edit.
    newest: (TxId, usize),
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Runs a command immediately or queues it for a later step. Use this only if nothing depends
    /// on the command having run.
    pub(crate) fn run_or_defer(
        &mut self,
        editor: &mut Editor<'_>,
        txid: TxId,
        command: PartitionCommand,
    ) {
        if self.newest.0 != txid {
            self.newest = (txid, 0);
        }
        if self.is_empty() && self.newest.1 < IMMEDIATE_MAX {
            self.newest.1 += 1;
            return editor.apply(txid, command);
        }
        self.queue.push_back((txid, command));
        if self.queue.len() > QUEUED_MAX {
            self.run_oldest(editor);
        }
    }

    /// Runs the oldest queued command. Returns `false` if the queue is empty.
    fn run_oldest(&mut self, editor: &mut Editor<'_>) -> bool {
        let Some((txid, command)) = self.queue.pop_front() else {
            return false;
        };
        editor.apply(txid, command);
        true
    }

    pub(crate) fn step(&mut self, editor: &mut Editor<'_>, budget: &mut Budget) {
        while !budget.is_spent() && self.run_oldest(editor) {
            budget.spend(1);
        }
    }
}
