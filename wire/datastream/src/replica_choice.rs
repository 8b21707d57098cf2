//! Chooses which replica of a block a reader tries next.

use alloc::vec::Vec;
use hadal_types::DatanodeUuid;

/// The number of times a reader tries all replicas of a block before the read fails
/// (`dfs.client.max.block.acquire.failures` in HDFS). Locations are refreshed between rounds.
pub const ACQUIRE_ROUNDS_MAX: u32 = 4;

/// Tracks the DataNodes that a reader has failed to read from. Once every location of a block has
/// failed, the list is cleared and all nodes are tried again.
#[derive(Clone, Debug, Default)]
pub struct ReplicaChoice {
    dead: Vec<DatanodeUuid>,
    /// The nodes whose replicas are damaged at the current position.
    damaged: Vec<DatanodeUuid>,
    rounds: u32,
    /// Whether the block token was renewed and no data has arrived since.
    has_new_token: bool,
}

impl ReplicaChoice {
    /// Returns the index of the first location that has not failed.
    #[must_use]
    pub fn choose(&self, locations: impl IntoIterator<Item = DatanodeUuid>) -> Option<usize> {
        locations
            .into_iter()
            .position(|node| !self.has_failed(node))
    }

    /// Returns whether `node` has failed in the current round.
    #[must_use]
    pub fn has_failed(&self, node: DatanodeUuid) -> bool {
        self.dead.contains(&node) || self.damaged.contains(&node)
    }

    /// Records that a node failed, because it was unreachable, had no replica or returned corrupt
    /// data.
    pub fn handle_failure(&mut self, node: DatanodeUuid) {
        if !self.dead.contains(&node) {
            self.dead.push(node);
        }
    }

    /// Like [`Self::handle_failure`], but only until data arrives. The rest of a damaged replica may
    /// be needed where the others are damaged.
    pub fn handle_damage(&mut self, node: DatanodeUuid) {
        if !self.damaged.contains(&node) {
            self.damaged.push(node);
        }
    }

    /// Handles a node's rejection of the block token.
    ///
    /// Returns `true` if the token may have expired. The caller should then fetch fresh locations,
    /// which include a new token, and retry the same nodes. Returns `false` if the token was
    /// already renewed, in which case the node has failed.
    #[must_use]
    pub fn handle_rejected_token(&mut self) -> bool {
        !core::mem::replace(&mut self.has_new_token, true)
    }

    /// Starts a new round after every location has failed. Returns `true` if the caller should
    /// fetch fresh locations and try all nodes again, or `false` if the read has failed.
    pub fn next_round(&mut self) -> bool {
        self.rounds += 1;
        self.dead.clear();
        self.damaged.clear();
        self.rounds < ACQUIRE_ROUNDS_MAX
    }

    /// Returns the backoff before the current round, in milliseconds. It doubles with each round,
    /// to give DataNodes time to come back.
    #[must_use]
    pub fn wait_ms(&self, random: u64) -> u64 {
        let base = 250u64 << self.rounds.min(6);
        base + random % base
    }

    /// Records that data has arrived, which resets the count of failed rounds.
    pub fn handle_progress(&mut self) {
        self.rounds = 0;
        self.damaged.clear();
        self.has_new_token = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_nodes_are_retried_for_a_limited_number_of_rounds() {
        let nodes = [DatanodeUuid(1), DatanodeUuid(2)];
        let mut choice = ReplicaChoice::default();
        let mut tried = Vec::new();
        loop {
            match choice.choose(nodes) {
                Some(index) => {
                    tried.push(index);
                    choice.handle_failure(nodes[index]);
                }
                None if choice.next_round() => {}
                None => break,
            }
        }
        assert_eq!(tried, [0, 1, 0, 1, 0, 1, 0, 1]);
    }

    #[test]
    fn token_is_not_renewed_twice_without_progress() {
        let mut choice = ReplicaChoice::default();
        assert!(choice.handle_rejected_token());
        assert!(!choice.handle_rejected_token());
        choice.handle_progress();
        assert!(choice.handle_rejected_token());
    }

    #[test]
    fn backoff_grows_and_has_jitter() {
        let mut choice = ReplicaChoice::default();
        let mut previous = 0;
        for _ in 0..3 {
            choice.next_round();
            let (min_wait, max_wait) = (choice.wait_ms(0), choice.wait_ms(u64::MAX));
            assert!(min_wait > previous && max_wait > min_wait && max_wait < 2 * min_wait);
            previous = min_wait;
        }
        choice.handle_progress();
        assert!(
            choice.wait_ms(0) < previous,
            "progress should reset the backoff"
        );
    }
}
