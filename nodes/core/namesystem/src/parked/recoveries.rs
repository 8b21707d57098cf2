//! `recoverLease` calls that wait for DataNodes to confirm that a block is empty.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use hadal_types::{InodeId, Tick};

/// Maximum time to delay the reply to a `recoverLease` call, in milliseconds. After that, the lease
/// monitor replies `false` on its next run.
const HOLD_MS: u64 = 5_000;

/// Maps each file to the ticket and deadline of the call that started its recovery.
#[derive(Debug, Default)]
pub(crate) struct HeldRecoveries(BTreeMap<InodeId, (u64, Tick)>);

impl HeldRecoveries {
    pub(crate) fn hold(&mut self, now: Tick, inode: InodeId, ticket: u64) {
        let earlier = self.0.insert(inode, (ticket, now.after_ms(HOLD_MS)));
        debug_assert!(earlier.is_none(), "a block can enter recovery only once");
    }

    pub(crate) fn take(&mut self, inode: InodeId) -> Option<u64> {
        self.0.remove(&inode).map(|(ticket, _)| ticket)
    }

    pub(crate) fn expired(&self, now: Tick) -> Vec<InodeId> {
        let expired = self.0.iter().filter(|(_, (_, deadline))| *deadline <= now);
        expired.map(|(inode, _)| *inode).collect()
    }

    /// Removes all held calls and returns their tickets.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = u64> + use<> {
        core::mem::take(&mut self.0)
            .into_values()
            .map(|(ticket, _)| ticket)
    }
}
