//! Tracks DataNode utilization as blocks move, and decides whether another move would improve the
//! balance.

use alloc::collections::BTreeMap;
use hadal_types::DatanodeUuid;

/// The maximum amount by which a move may leave the target fuller than the source, as a fraction of
/// the original gap between them. A move that overshoots further gains almost nothing, and the next
/// run could undo it because reported usage is never exact.
const OVERSHOOT_MAX: f64 = 0.5;

#[derive(Clone, Copy, PartialEq, Debug)]
struct Level {
    used: f64,
    capacity: f64,
}

impl Level {
    fn percent(self) -> f64 {
        self.used * 100.0 / self.capacity
    }

    fn with(self, bytes: f64) -> Self {
        Self {
            used: self.used + bytes,
            ..self
        }
    }
}

/// The utilization of each DataNode, including moves in progress.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Levels {
    average_percent: f64,
    nodes: BTreeMap<DatanodeUuid, Level>,
}

impl Levels {
    pub(crate) fn new(average_percent: f64) -> Self {
        Self {
            average_percent,
            nodes: BTreeMap::new(),
        }
    }

    /// Adds a DataNode. `capacity` must be nonzero.
    pub(crate) fn add_node(&mut self, node: DatanodeUuid, used: u64, capacity: u64) {
        let level = Level {
            used: used as f64,
            capacity: capacity as f64,
        };
        self.nodes.insert(node, level);
    }

    /// Returns whether moving `bytes` from `source` to `target` improves the balance. The move must
    /// narrow the gap between the two DataNodes. It must also reduce their maximum deviation from
    /// the average.
    pub(crate) fn improves_balance(
        &self,
        source: DatanodeUuid,
        target: DatanodeUuid,
        bytes: u64,
    ) -> bool {
        let (Some(source), Some(target)) = (self.nodes.get(&source), self.nodes.get(&target))
        else {
            return false;
        };
        let bytes = bytes as f64;
        let before = (source.percent(), target.percent());
        let after = (source.with(-bytes).percent(), target.with(bytes).percent());
        let distance = |percent: f64| (percent - self.average_percent).abs();
        let max_deviation = |(a, b): (f64, f64)| distance(a).max(distance(b));
        let gap = before.0 - before.1;
        gap > 0.0
            && after.1 - after.0 <= gap * OVERSHOOT_MAX
            && max_deviation(after) < max_deviation(before)
    }

    /// Counts `bytes` as moved from `source` to `target`.
    pub(crate) fn shift(&mut self, source: DatanodeUuid, target: DatanodeUuid, bytes: u64) {
        for (node, bytes) in [(source, -(bytes as f64)), (target, bytes as f64)] {
            if let Some(level) = self.nodes.get_mut(&node) {
                *level = level.with(bytes);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_must_narrow_the_gap() {
        let [a, b, c] = [1, 2, 3].map(DatanodeUuid);
        let mut levels = Levels::new(20.0);
        levels.add_node(a, 300, 1000);
        levels.add_node(b, 100, 1000);
        levels.add_node(c, 100, 100_000);
        assert!(levels.improves_balance(a, b, 1) && levels.improves_balance(a, b, 150));
        assert!(
            !levels.improves_balance(a, b, 151),
            "a move that overshoots too far should be rejected"
        );
        assert!(
            !levels.improves_balance(b, a, 1),
            "a move to a fuller node should be rejected"
        );
        // This move would barely change the large node's utilization, but would leave the small
        // node the emptiest of all.
        assert!(!levels.improves_balance(a, c, 299 + 101));
        levels.shift(a, b, 100);
        assert!(
            !levels.improves_balance(a, b, 1),
            "the nodes are already balanced"
        );
        assert!(
            !levels.improves_balance(a, DatanodeUuid(9), 1),
            "a move to an unknown node should be rejected"
        );
    }
}
