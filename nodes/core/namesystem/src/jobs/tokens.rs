//! Removes expired delegation tokens.

use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use alloc::vec::Vec;
use hadal_proto::edit::EditOp;
use hadal_types::Tick;

/// How long an expired token is kept. During this time it allows no new logins, but calls that
/// are already authenticated still run, and a late renewal succeeds.
const EXPIRED_RETENTION_MS: u64 = 3_600_000;
/// The interval between checks for expired tokens.
const SWEEP_INTERVAL_MS: u64 = 60_000;
/// Maximum number of tokens that one edit removes.
const TOKENS_PER_STEP: usize = 250;
/// The pause between the steps of a long sweep, which lets calls run.
const STEP_PAUSE_MS: u64 = 50;

#[derive(Default)]
pub(crate) struct TokenSweep {
    next_sweep: Tick,
}

impl TokenSweep {
    pub(crate) fn deadline(&self, ns: Reader<'_>) -> Option<Tick> {
        (ns.tree().tokens().count() > 0 && ns.may_edit()).then_some(self.next_sweep)
    }

    /// Removes one batch of expired tokens.
    pub(crate) fn step(&mut self, tx: &mut Transaction<'_>) {
        let cutoff_ms = tx.wall_ms.saturating_sub(EXPIRED_RETENTION_MS);
        let sequences: Vec<u32> = tx
            .tree()
            .tokens()
            .expired_before(cutoff_ms)
            .take(TOKENS_PER_STEP)
            .collect();
        self.next_sweep = tx.now.after_ms(match sequences.len() {
            TOKENS_PER_STEP => STEP_PAUSE_MS,
            _ => SWEEP_INTERVAL_MS,
        });
        if !sequences.is_empty() {
            tx.internal_edit(EditOp::RemoveTokens { sequences });
        }
    }
}
