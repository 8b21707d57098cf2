//! Computes which bytes are still guaranteed to survive after an acknowledged hflush or hsync,
//! given what has happened to the nodes that hold them.
//!
//! * **hsync**: the bytes are guaranteed as long as the disk of at least one pipeline node
//!   survives.
//! * **hflush**: the bytes are guaranteed as long as at least one pipeline node has kept its page
//!   cache and its write buffers.
//! * Unacknowledged bytes that a reader has **seen** are guaranteed as long as the last pipeline
//!   node has kept running and could store them. The others may not have flushed them.

use crate::node::NodeId;
use crate::world::Handle;

/// The state of a DataNode at the time bytes were acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Member {
    node: NodeId,
    incarnation: u32,
    losses: u64,
    /// How many operations had found the disk full.
    full: u64,
    /// How many times the node's disk had been replaced at that point.
    replacements: u64,
}

impl Member {
    fn snapshot(world: &Handle, node: NodeId) -> Self {
        Self {
            node,
            incarnation: world.incarnation(node),
            losses: losses(world, node),
            full: world.disk_of(node).disk_counters().full,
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
    /// The nodes in the pipeline, in order.
    members: Vec<Member>,
    /// All DataNodes.
    all: Vec<Member>,
    /// Whether this flush covered the last write to the file. If so, pipeline recovery cannot have
    /// changed the pipeline since then.
    pub(super) is_last: bool,
    /// Whether lease recovery began during the faults. It does not wait for a node that has been
    /// declared dead, which takes only seconds here.
    pub(super) may_skip_members: bool,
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
            may_skip_members: false,
        }
    }

    /// Records that the nodes in `pipeline` acknowledged the flush.
    ///
    /// Each node's state is taken from before the flush, so a node that restarted during the flush
    /// does not count as having kept running. Such a node may have received the bytes before it
    /// restarted.
    pub(super) fn acknowledged(mut self, world: &Handle, pipeline: &[String]) -> Self {
        let member = |name: &String| self.all.iter().find(|it| Some(it.node) == world.node(name));
        self.members = pipeline.iter().filter_map(member).copied().collect();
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
        let mut members = self.members.iter();
        if self.may_skip_members {
            // The final power failure comes after that recovery, or leaves its node out of it.
            let final_losses = |it: &Member| u64::from(Some(it.node) == fault.dead);
            return self.guarantees_synced(world, fault)
                && members.all(|it| {
                    it.has_same_disk(world)
                        && losses(world, it.node) == it.losses + final_losses(it)
                });
        }
        members.any(|it| fault.is_unaffected(it) && it.lost_nothing(world))
    }

    /// Returns whether flushed bytes must be readable even without lease recovery. This holds if at
    /// least one pipeline node has kept running.
    pub(super) fn guarantees_visible(&self, world: &Handle, fault: &FinalFault) -> bool {
        let can_serve = |member: &Member| fault.is_unaffected(member) && member.kept_running(world);
        self.is_known() && self.members.iter().any(can_serve)
    }

    /// Returns whether bytes that a reader has seen are guaranteed to survive.
    pub(super) fn guarantees_seen(&self, world: &Handle, fault: &FinalFault) -> bool {
        let can_serve = |member: &Member| fault.is_unaffected(member) && member.kept_running(world);
        let last_has_bytes = self.members.last().is_some_and(|last| {
            let had_space = world.disk_of(last.node).disk_counters().full == last.full;
            can_serve(last) && last.lost_nothing(world) && had_space
        });
        self.is_known()
            && (self.members.iter().all(can_serve) || last_has_bytes && !self.may_skip_members)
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
    fn one_page_cache_is_enough_unless_recovery_may_skip_its_node() {
        let (world, fault) = (World::new(0), FinalFault::default());
        let (mut witness, [first, last]) = flush(&world, |_| {});
        reboot(&world, first, Crash::Power);
        assert!(witness.guarantees_seen(&world, &fault));
        reboot(&world, last, Crash::Process);
        assert!(!witness.guarantees_seen(&world, &fault));
        assert!(witness.guarantees_flushed(&world, &fault));
        witness.may_skip_members = true;
        assert!(!witness.guarantees_flushed(&world, &fault));
    }
}
