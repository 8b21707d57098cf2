//! Tracks the DataNodes that a writer temporarily avoids because they have failed.

use alloc::vec::Vec;
use hadal_types::{DatanodeUuid, Tick};

/// How long a failed node is excluded from a file's subsequent blocks
/// (`dfs.client.write.exclude.nodes.cache.expiry.interval.millis` in HDFS). The NameNode can take
/// this long to declare the node dead, and may keep choosing it until then.
pub const AVOIDED_FOR_MS: u64 = 600_000;
/// The maximum number of nodes to remember. The oldest are forgotten first.
const AVOIDED_MAX: usize = 64;

/// The nodes that recently failed while a file was being written. Without this list, every new
/// block could be placed on the same dead node, and the writer would have to wait for another
/// timeout.
#[derive(Clone, Debug, Default)]
pub struct AvoidedNodes {
    nodes: Vec<(DatanodeUuid, Tick)>,
}

impl AvoidedNodes {
    /// Records that the given nodes have failed.
    pub fn handle_failed(&mut self, now: Tick, failed: &[DatanodeUuid]) {
        self.nodes.retain(|(node, _)| !failed.contains(node));
        self.nodes.extend(failed.iter().map(|node| (*node, now)));
        let excess = self.nodes.len().saturating_sub(AVOIDED_MAX);
        self.nodes.drain(..excess);
    }

    /// Forgets all nodes except the one that failed most recently, since the rest may have
    /// recovered. Call this when avoiding all of them would leave too few nodes for a pipeline.
    pub fn keep_newest(&mut self) {
        let older = self.nodes.len().saturating_sub(1);
        self.nodes.drain(..older);
    }

    /// Returns the nodes to avoid at time `now`, ordered from oldest to newest failure.
    #[must_use]
    pub fn list(&self, now: Tick) -> Vec<DatanodeUuid> {
        let fresh = |at: Tick| now.ms_since(at) < AVOIDED_FOR_MS;
        let fresh = self.nodes.iter().filter(|(_, at)| fresh(*at));
        fresh.map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_nodes_are_avoided_for_ten_minutes() {
        let at = |ms| Tick(0).after_ms(ms);
        let [one, two] = [DatanodeUuid(1), DatanodeUuid(2)];
        let mut avoided = AvoidedNodes::default();
        avoided.handle_failed(at(0), &[one]);
        avoided.handle_failed(at(1_000), &[two]);
        assert_eq!(avoided.list(at(599_999)), [one, two]);
        assert_eq!(avoided.list(at(600_000)), [two]);
        avoided.handle_failed(at(600_500), &[one]);
        assert_eq!(avoided.list(at(601_500)), [one]);
        let many: Vec<_> = (0..100).map(DatanodeUuid).collect();
        avoided.handle_failed(at(700_000), &many);
        assert_eq!(avoided.list(at(700_000)), many[36..]);
        avoided.keep_newest();
        assert_eq!(avoided.list(at(700_000)), many[99..]);
    }
}
