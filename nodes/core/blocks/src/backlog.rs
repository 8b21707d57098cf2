//! Edits that concern many blocks, such as the deletion of a large file. A thousand blocks are changed with the edit, the
//! others in steps, so that no client waits until all are done.

use crate::BlockManager;
use crate::partition::PartitionCommand;
use crate::steps::Budget;
use alloc::collections::VecDeque;
use hadal_types::TxId;

/// Blocks that one edit changes at once. That takes about a millisecond.
const AT_ONCE: usize = 1_000;
/// Most changes that wait. Beyond that each new one waits for an old one, and so does whoever makes it.
const WAITING_MAX: usize = 1_000_000;

/// Changes of blocks that wait, in the order of their edits.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    waiting: VecDeque<(TxId, PartitionCommand)>,
    /// The newest edit, and how many blocks it changed at once.
    newest: (TxId, usize),
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl BlockManager {
    /// Whether blocks wait for edits that are applied already. Large deletions should make no more of them.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Carries out a command now or in a later step. Only for commands that nothing else depends on.
    pub(crate) fn command_soon(&mut self, txid: TxId, command: PartitionCommand) {
        let backlog = &mut self.backlog;
        if backlog.newest.0 != txid {
            backlog.newest = (txid, 0);
        }
        if backlog.is_empty() && backlog.newest.1 < AT_ONCE {
            backlog.newest.1 += 1;
            return self.command(txid, command);
        }
        backlog.waiting.push_back((txid, command));
        if backlog.waiting.len() > WAITING_MAX {
            self.command_next();
        }
    }

    /// Carries out the oldest command that waits; `false` if there is none.
    fn command_next(&mut self) -> bool {
        let Some((txid, command)) = self.backlog.waiting.pop_front() else {
            return false;
        };
        self.command(txid, command);
        true
    }

    pub(crate) fn continue_backlog(&mut self, budget: &mut Budget) {
        while !budget.is_spent() && self.command_next() {
            budget.spend(1);
        }
    }
}
