//! Counts large moved subtrees in the background, and lowers their old parents' charges.

use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use hadal_namespace::state::recount::Recounts;
use hadal_namespace::tree::usage::COUNT_BUDGET;
use hadal_types::{Tick, TxId};

/// The pause between background steps, which lets calls run.
const STEP_PAUSE_MS: u64 = 2;
/// The budget that journaling a result uses.
const EDIT_COST: u64 = 32;

#[derive(Default)]
pub(crate) struct Recounter {
    next_step: Tick,
    last_edit: TxId,
}

impl Recounter {
    pub(crate) fn deadline(&self, ns: Reader<'_>, recounts: &Recounts) -> Option<Tick> {
        (!recounts.is_idle() && ns.may_edit_after(self.last_edit)).then_some(self.next_step)
    }

    pub(crate) fn step(&mut self, tx: &mut Transaction<'_>) {
        self.next_step = tx.now.after_ms(STEP_PAUSE_MS);
        let mut budget = COUNT_BUDGET;
        while budget > 0 && !tx.backlog.recounts.is_idle() {
            budget -= 1;
            let tree = tx.namespace.state().tree();
            if let Some(op) = tx.backlog.recounts.advance(tree, &mut budget) {
                self.last_edit = tx.internal_edit(op);
                budget = budget.saturating_sub(EDIT_COST);
            }
        }
    }
}
