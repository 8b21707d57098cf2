//! Computes which bytes are still guaranteed to survive after an acknowledged hflush or hsync,
//! given what has happened to the nodes that hold them.
//!
//! * **hsync**: the bytes are guaranteed as long as the disk of at least one pipeline node
//!   survives.
//! * **hflush**: the bytes are guaranteed as long as at least one pipeline node has kept running.
//!   If all nodes have restarted, block recovery uses the shortest replica, so the bytes are
//!   guaranteed only if no node lost its page cache.
//! * Unacknowledged bytes that a reader has **seen** are guaranteed as long as every pipeline node
//!   has kept running.

use crate::node::{NodeId, Status};
use crate::world::Handle;

/// The state of a DataNode at the time bytes were acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Member {
    node: NodeId,
    incarnation: u32,
    losses: u64,
    /// How many times the node's disk had been replaced at that point.
    replacements: u64,
}

impl Member {
    fn snapshot(world: &Handle, node: NodeId) -> Self {
        Self {
            node,
            incarnation: world.incarnation(node),
            losses: losses(world, node),
            replacements: world.disk_of(node).disk_counters().replacements,
        }
    }

    fn kept_running(&self, world: &Handle) -> bool {
        world.incarnation(self.node) == self.incarnation
    }

    fn lost_nothing(&self, world: &Handle) -> bool {
        losses(world, self.node) == self.losses && self.has_same_disk(world)
    }

    fn has_same_disk(&self, world: &Handle) -> bool {
        world.disk_of(self.node).disk_counters().replacements == self.replacements
    }
}

/// Returns the number of times a machine may have lost unsynced bytes.
fn losses(world: &Handle, node: NodeId) -> u64 {
    let counters = world.disk_of(node).disk_counters();
    counters.power_failures + counters.errors
}

/// Records which nodes held the bytes when they were acknowledged.
#[derive(Clone, Debug, Default)]
pub(super) struct Witness {
    /// The nodes in the pipeline.
    members: Vec<Member>,
    /// All DataNodes.
    all: Vec<Member>,
    /// Whether this flush covered the last write to the file. If so, pipeline recovery cannot have
    /// changed the pipeline since then.
    pub(super) is_last: bool,
}

/// The DataNode hit by a run's final fault, which either takes it down permanently or corrupts its
/// replicas.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct FinalFault {
    pub(super) dead: Option<NodeId>,
    pub(super) corrupted: Option<NodeId>,
}

impl FinalFault {
    pub(super) fn was_injected(&self) -> bool {
        self.dead.is_some() || self.corrupted.is_some()
    }

    fn is_unaffected(&self, member: &Member) -> bool {
        Some(member.node) != self.dead && Some(member.node) != self.corrupted
    }
}

impl Witness {
    /// Records the state of all DataNodes. Must be called before a flush.
    pub(super) fn before(world: &Handle, datanodes: &[NodeId]) -> Self {
        let all = datanodes.iter().map(|node| Member::snapshot(world, *node));
        Self {
            members: Vec::new(),
            all: all.collect(),
            is_last: true,
        }
    }

    /// Records that the nodes in `pipeline` acknowledged the flush.
    ///
    /// Each node's state is taken from before the flush, so a node that restarted during the flush
    /// does not count as having kept running. Such a node may have received the bytes before it
    /// restarted.
    pub(super) fn acknowledged(mut self, world: &Handle, pipeline: &[String]) -> Self {
        let nodes: Vec<_> = pipeline.iter().map(|name| world.node(name)).collect();
        let is_in_pipeline = |member: &&Member| nodes.contains(&Some(member.node));
        self.members = self.all.iter().filter(is_in_pipeline).copied().collect();
        self
    }

    /// Returns whether the pipeline that holds the last acknowledged bytes is known.
    fn is_known(&self) -> bool {
        self.is_last && !self.members.is_empty()
    }

    /// Returns whether synced bytes are guaranteed to survive.
    pub(super) fn guarantees_synced(&self, world: &Handle, fault: &FinalFault) -> bool {
        if self.is_known() {
            let has_bytes =
                |member: &Member| fault.is_unaffected(member) && member.has_same_disk(world);
            self.members.iter().any(has_bytes)
        } else {
            // The pipeline is unknown. It may have shrunk to a single node, so a fault on any node
            // could have destroyed the bytes.
            !fault.was_injected() && self.all.iter().all(|member| member.has_same_disk(world))
        }
    }

    /// Returns whether flushed bytes are guaranteed to survive lease recovery.
    pub(super) fn guarantees_flushed(&self, world: &Handle, fault: &FinalFault) -> bool {
        if !self.is_known() {
            return !fault.was_injected()
                && self.all.iter().all(|member| member.lost_nothing(world));
        }
        if self.guarantees_visible(world, fault) {
            return true;
        }
        // The final power failure cannot shorten a recovery if its node stays down. An earlier loss
        // on that node can, and so can a restart that an earlier fault had scheduled.
        let has_all_bytes = |member: &Member| {
            let is_gone =
                Some(member.node) == fault.dead && world.status(member.node) != Status::Up;
            member.lost_nothing(world) || is_gone && losses(world, member.node) == member.losses + 1
        };
        let corrupted_node_kept_running = self
            .members
            .iter()
            .any(|member| Some(member.node) == fault.corrupted && member.kept_running(world));
        self.guarantees_synced(world, fault)
            && !corrupted_node_kept_running
            && self.members.iter().all(has_all_bytes)
    }

    /// Returns whether flushed bytes must be readable even without lease recovery. This holds if at
    /// least one pipeline node has kept running.
    pub(super) fn guarantees_visible(&self, world: &Handle, fault: &FinalFault) -> bool {
        let can_serve = |member: &Member| fault.is_unaffected(member) && member.kept_running(world);
        self.is_known() && self.members.iter().any(can_serve)
    }

    /// Returns whether bytes that a reader has seen are guaranteed to survive. This holds if every
    /// pipeline node has kept running.
    pub(super) fn guarantees_seen(&self, world: &Handle, fault: &FinalFault) -> bool {
        let can_serve = |member: &Member| fault.is_unaffected(member) && member.kept_running(world);
        self.is_known() && self.members.iter().all(can_serve)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Crash, World};

    /// Returns a witness of a flush to two nodes, with `during` happening before its acknowledgment.
    fn flush(world: &Handle, during: impl Fn(NodeId)) -> (Witness, [NodeId; 2]) {
        let names = ["dn1", "dn2"];
        let nodes = names.map(|name| world.add_client(name));
        let witness = Witness::before(world, &nodes);
        nodes.into_iter().for_each(during);
        (witness.acknowledged(world, &names.map(String::from)), nodes)
    }

    fn reboot(world: &Handle, node: NodeId, crash: Crash) {
        world.crash(node, crash);
        world.restart(node);
    }

    #[test]
    fn restart_during_a_flush_does_not_count_as_still_running() {
        for (crash, survives) in [(Crash::Process, true), (Crash::Power, false)] {
            let (world, fault) = (World::new(0), FinalFault::default());
            let (witness, _) = flush(&world, |node| reboot(&world, node, crash));
            assert!(!witness.guarantees_visible(&world, &fault));
            assert_eq!(witness.guarantees_flushed(&world, &fault), survives);
        }
    }

    #[test]
    fn final_power_failure_is_harmless_only_if_it_is_the_first_and_the_node_stays_down() {
        for (earlier, survives) in [(Crash::Process, true), (Crash::Power, false)] {
            let world = World::new(0);
            let (witness, [victim, other]) = flush(&world, |_| {});
            reboot(&world, other, Crash::Process);
            reboot(&world, victim, earlier);
            world.crash(victim, Crash::Power);
            let fault = FinalFault {
                dead: Some(victim),
                corrupted: None,
            };
            assert_eq!(witness.guarantees_flushed(&world, &fault), survives);
            world.restart(victim);
            assert!(!witness.guarantees_flushed(&world, &fault));
        }
    }
}
