//! Chooses the source and target DataNodes and how many bytes to move between them (HDFS's
//! `Balancer.init` and `chooseStorageGroups`).

use crate::levels::Levels;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::topology::{Distance, availability_zone};
use hadal_types::DatanodeUuid;

/// How a DataNode's used space is measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Policy {
    /// All space that Hadal uses on a DataNode.
    #[default]
    Datanode,
    /// Only the space that this block pool uses on a DataNode.
    Blockpool,
}

/// A DataNode's space usage, in bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeUsage {
    /// The DataNode that these figures describe.
    pub datanode: DatanodeUuid,
    /// The DataNode's rack.
    pub rack: String,
    /// Total bytes available to Hadal, both used and free.
    pub capacity: u64,
    /// Bytes used.
    pub used: u64,
    /// The part of `used` that belongs to this block pool.
    pub pool_used: u64,
    /// Bytes free.
    pub remaining: u64,
}

/// The options chosen by the operator.
#[derive(Clone, PartialEq, Debug)]
pub struct PlanOptions {
    /// How far a DataNode's usage can deviate from the average, as a percentage of its capacity.
    pub threshold_percent: f64,
    /// How used space is measured.
    pub policy: Policy,
    /// Maximum bytes moved to or from one DataNode per iteration.
    pub max_bytes_per_node: u64,
    /// The only DataNodes to move blocks from. If empty, any DataNode can be a source.
    pub sources: BTreeSet<DatanodeUuid>,
}

/// Bytes to move from one DataNode to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Task {
    /// A DataNode with above-average utilization.
    pub source: DatanodeUuid,
    /// A DataNode with below-average utilization.
    pub target: DatanodeUuid,
    /// The number of bytes to move.
    pub bytes: u64,
}

/// The plan for one iteration.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Plan {
    /// Overall cluster utilization, as a percentage.
    pub average_percent: f64,
    /// Overutilized DataNodes that are allowed to be sources.
    pub over: Vec<DatanodeUuid>,
    /// Underutilized DataNodes.
    pub under: Vec<DatanodeUuid>,
    /// The minimum number of bytes that must move to bring every DataNode within the threshold. 0
    /// means that the cluster is balanced.
    pub bytes_left: u64,
    /// The tasks to run in this iteration.
    pub tasks: Vec<Task>,
    /// The utilization of each DataNode.
    pub levels: Levels,
}

impl Plan {
    /// The total number of bytes that this iteration moves.
    #[must_use]
    pub fn bytes_planned(&self) -> u64 {
        self.tasks.iter().map(|task| task.bytes).sum()
    }
}

/// A DataNode and the number of bytes that it can still send or receive in this iteration.
struct NodeBudget<'a> {
    node: &'a NodeUsage,
    available: u64,
}

fn percent(part: u64, total: u64) -> f64 {
    part as f64 * 100.0 / total as f64
}

fn percent_to_bytes(percent: f64, total: u64) -> u64 {
    (percent * total as f64 / 100.0) as u64
}

/// Plans an iteration. DataNodes with no capacity are ignored.
///
/// Overutilized nodes are paired with underutilized nodes first, then with other nodes below the
/// average. Underutilized nodes are then paired with other nodes above the average. Pairing happens
/// within each rack first, then within each availability zone, then anywhere. No node sends or
/// receives more data than it needs to reach the average.
#[must_use]
pub fn plan(nodes: &[NodeUsage], options: &PlanOptions) -> Plan {
    let used = |node: &NodeUsage| match options.policy {
        Policy::Datanode => node.used,
        Policy::Blockpool => node.pool_used,
    };
    let usable = || nodes.iter().filter(|node| node.capacity > 0);
    let capacity: u64 = usable().map(|node| node.capacity).sum();
    if capacity == 0 {
        return Plan::default();
    }
    let average = percent(usable().map(used).sum(), capacity);
    let mut plan = Plan {
        average_percent: average,
        levels: Levels::new(average),
        ..Plan::default()
    };
    let (mut over, mut above) = (Vec::new(), Vec::new());
    let (mut below, mut under) = (Vec::new(), Vec::new());
    let (mut excess_bytes, mut deficit_bytes) = (0u64, 0u64);
    for node in usable() {
        let level = (node.datanode, used(node), node.capacity);
        plan.levels.add_node(level.0, level.1, level.2);
        let distance = percent(used(node), node.capacity) - average;
        let beyond_threshold = distance.abs() - options.threshold_percent;
        let available =
            percent_to_bytes(distance.abs(), node.capacity).min(options.max_bytes_per_node);
        if distance > 0.0 {
            if !options.sources.is_empty() && !options.sources.contains(&node.datanode) {
                continue;
            }
            let budget = NodeBudget { node, available };
            if beyond_threshold > 0.0 {
                excess_bytes = excess_bytes
                    .saturating_add(percent_to_bytes(beyond_threshold, node.capacity).max(1));
                plan.over.push(node.datanode);
                over.push(budget);
            } else {
                above.push(budget);
            }
        } else {
            let available = available.min(node.remaining);
            let budget = NodeBudget { node, available };
            if beyond_threshold > 0.0 {
                deficit_bytes = deficit_bytes
                    .saturating_add(percent_to_bytes(beyond_threshold, node.capacity).max(1));
                plan.under.push(node.datanode);
                under.push(budget);
            } else {
                below.push(budget);
            }
        }
    }
    plan.bytes_left = excess_bytes.max(deficit_bytes);
    if plan.bytes_left == 0 {
        return plan;
    }
    // There may be too few partners for all nodes, so serve the most unbalanced ones first.
    let deviation =
        |it: &NodeBudget<'_>| (percent(used(it.node), it.node.capacity) - average).abs();
    for nodes in [&mut over, &mut above, &mut below, &mut under] {
        nodes.sort_by(|a, b| deviation(b).total_cmp(&deviation(a)));
    }
    for reach in [Distance::SameRack, Distance::SameZone, Distance::Remote] {
        pair(&mut over, &mut under, reach, &mut plan.tasks);
        pair(&mut over, &mut below, reach, &mut plan.tasks);
        pair(&mut above, &mut under, reach, &mut plan.tasks);
    }
    plan
}

/// Returns a name that the nodes within `reach` of each other share.
fn domain(node: &NodeUsage, reach: Distance) -> Option<&str> {
    match reach {
        Distance::SameRack => Some(&node.rack),
        Distance::SameZone => availability_zone(&node.rack),
        Distance::Remote => None,
    }
}

/// Pairs sources with the targets that are within `reach`.
fn pair(
    sources: &mut [NodeBudget<'_>],
    targets: &mut [NodeBudget<'_>],
    reach: Distance,
    tasks: &mut Vec<Task>,
) {
    let mut queues: BTreeMap<_, VecDeque<_>> = BTreeMap::new();
    for target in targets {
        queues
            .entry(domain(target.node, reach))
            .or_default()
            .push_back(target);
    }
    for source in sources {
        let queue = queues.entry(domain(source.node, reach)).or_default();
        while source.available > 0
            && let Some(target) = queue.front_mut()
        {
            let bytes = source.available.min(target.available);
            if bytes == 0 {
                queue.pop_front();
                continue;
            }
            source.available -= bytes;
            target.available -= bytes;
            tasks.push(Task {
                source: source.node.datanode,
                target: target.node.datanode,
                bytes,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn node(id: u128, rack: &str, capacity: u64, used: u64) -> NodeUsage {
        NodeUsage {
            datanode: DatanodeUuid(id),
            rack: rack.into(),
            capacity,
            used,
            pool_used: used,
            remaining: capacity - used,
        }
    }

    fn options() -> PlanOptions {
        PlanOptions {
            threshold_percent: 10.0,
            policy: Policy::Datanode,
            max_bytes_per_node: u64::MAX,
            sources: BTreeSet::new(),
        }
    }

    fn task(source: u128, target: u128, bytes: u64) -> Task {
        Task {
            source: DatanodeUuid(source),
            target: DatanodeUuid(target),
            bytes,
        }
    }

    #[test]
    fn moves_from_full_to_empty_nodes_up_to_the_average() {
        let nodes = [
            node(1, "/a", 1000, 900),
            node(2, "/a", 1000, 500),
            node(3, "/a", 1000, 100),
        ];
        let plan = plan(&nodes, &options());
        assert_eq!(plan.average_percent, 50.0);
        assert_eq!(
            plan.bytes_left, 300,
            "300 of the 400 excess bytes are beyond the threshold"
        );
        assert_eq!(plan.tasks, [task(1, 3, 400)]);
        assert_eq!((plan.over.len(), plan.under.len()), (1, 1));
    }

    #[test]
    fn nothing_moves_within_the_threshold() {
        let nodes = [node(1, "/a", 1000, 590), node(2, "/a", 1000, 410)];
        let plan = plan(&nodes, &options());
        assert_eq!((plan.bytes_left, plan.tasks.len()), (0, 0));
        assert_eq!(super::plan(&[], &options()), Plan::default());
    }

    /// Utilization is relative to capacity, so a small DataNode fills up sooner.
    #[test]
    fn new_datanode_receives_from_all_nodes_above_average() {
        let nodes = [
            node(1, "/a", 1000, 400),
            node(2, "/a", 1000, 400),
            node(3, "/a", 500, 0),
        ];
        let plan = plan(&nodes, &options());
        assert_eq!(plan.average_percent, 32.0);
        assert!(plan.over.is_empty() && plan.under == [DatanodeUuid(3)]);
        assert_eq!(plan.tasks, [task(1, 3, 80), task(2, 3, 80)]);
        assert_eq!(plan.bytes_planned(), 160);
        assert_eq!(plan.bytes_left, 110);
    }

    #[test]
    fn balances_within_racks_first() {
        let nodes = [
            node(1, "/a", 1000, 800),
            node(2, "/b", 1000, 200),
            node(3, "/a", 1000, 350),
            node(4, "/b", 1000, 650),
        ];
        let plan = plan(&nodes, &options());
        assert_eq!(
            plan.tasks,
            [task(1, 3, 150), task(4, 2, 150), task(1, 2, 150)]
        );
    }

    #[test]
    fn plan_honors_source_list_byte_limit_and_policy() {
        let nodes = vec![
            node(1, "/a", 1000, 900),
            node(2, "/a", 1000, 900),
            node(3, "/a", 1000, 0),
        ];
        let mut custom_options = options();
        custom_options.sources.insert(DatanodeUuid(2));
        custom_options.max_bytes_per_node = 50;
        assert_eq!(plan(&nodes, &custom_options).tasks, [task(2, 3, 50)]);
        let mut nodes = nodes;
        for node in &mut nodes {
            node.pool_used = 100;
        }
        custom_options.policy = Policy::Blockpool;
        assert_eq!(plan(&nodes, &custom_options).bytes_left, 0);
        // If other data has nearly filled a target, the plan sends it only as much as fits.
        nodes[2].remaining = 7;
        let plan = plan(&nodes, &options());
        assert_eq!(plan.bytes_planned(), 7);
    }
}
