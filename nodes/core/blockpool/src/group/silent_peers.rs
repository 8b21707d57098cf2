//! Remembers unresponsive DataNodes, which the NameNode keeps listing until it declares them dead.

use alloc::collections::BTreeMap;
use hadal_types::{DatanodeUuid, Tick};

const REMEMBER_MS: u64 = 10_000;

/// The DataNodes that recently failed to respond. Reads use them only as a last resort.
#[derive(Default, Debug)]
pub struct SilentPeers(BTreeMap<DatanodeUuid, Tick>);

impl SilentPeers {
    /// Records that `peer` did not respond.
    pub fn insert(&mut self, now: Tick, peer: DatanodeUuid) {
        self.0.retain(|_, until| now < *until);
        self.0.insert(peer, now.after_ms(REMEMBER_MS));
    }

    /// Returns whether `peer` should still be avoided.
    #[must_use]
    pub fn contains(&self, now: Tick, peer: DatanodeUuid) -> bool {
        self.0.get(&peer).is_some_and(|until| now < *until)
    }
}
