//! Correlated faults that hit several nodes at once. Independent faults would rarely coincide this
//! way.

use super::nodes::Cluster;
use crate::disk::DiskFault;
use crate::node::{Crash, NodeId};
use crate::rng::Rng;
use crate::world::Handle;
use std::time::Duration;

/// Chooses the nodes that lose power together.
fn victims(rng: &mut Rng, cluster: &Groups) -> Vec<NodeId> {
    let mut journalnodes = cluster.journalnodes.clone();
    rng.shuffle(&mut journalnodes);
    match rng.below(4) {
        // All JournalNodes, while the NameNodes keep running.
        0 => journalnodes,
        // A majority of the JournalNodes, plus one NameNode.
        1 => {
            journalnodes.truncate(2);
            journalnodes.extend(cluster.random_namenode(rng));
            journalnodes
        }
        2 => {
            journalnodes.extend(cluster.random_namenode(rng));
            journalnodes
        }
        // The entire cluster.
        _ => {
            journalnodes.extend(&cluster.namenodes);
            journalnodes.extend(&cluster.datanodes);
            journalnodes
        }
    }
}

/// The cluster's nodes by role.
#[derive(Clone)]
struct Groups {
    journalnodes: Vec<NodeId>,
    namenodes: Vec<NodeId>,
    datanodes: Vec<NodeId>,
}

impl Groups {
    /// Picks a random NameNode, which may or may not be active.
    fn random_namenode(&self, rng: &mut Rng) -> Option<NodeId> {
        match self.namenodes.as_slice() {
            [only] => Some(*only),
            several => rng.pick(several).copied(),
        }
    }
}

/// Injects correlated faults until `end`. There are two kinds, each enabled independently in half
/// of all runs: several nodes lose power at once, or a NameNode is cut off from the JournalNodes
/// and then killed.
pub(super) fn start(world: &Handle, cluster: &Cluster, mut rng: Rng, end: Duration) {
    let groups = Groups {
        journalnodes: cluster.journalnodes.clone(),
        namenodes: cluster.namenodes.clone(),
        datanodes: cluster.datanodes.clone(),
    };
    let (blackouts, cut_offs) = (rng.chance(1, 2), rng.chance(1, 2));
    if blackouts {
        world.spawn(
            "blackouts",
            cut_power_together(world.clone(), groups.clone(), rng.fork(), end),
        );
    }
    if cut_offs {
        world.spawn(
            "cut off and kill",
            cut_off_and_kill(world.clone(), groups, rng, end),
        );
    }
}

async fn cut_power_together(handle: Handle, groups: Groups, mut rng: Rng, end: Duration) {
    loop {
        handle
            .sleep(Duration::from_millis(rng.range(1_000, 30_000)))
            .await;
        if handle.now() >= end {
            return;
        }
        handle.count("blackouts", 1);
        let victims = victims(&mut rng, &groups);
        // Either crash all nodes at the same instant, or crash each one during one of its next few
        // disk operations.
        let simultaneous = rng.chance(1, 2);
        for node in &victims {
            if simultaneous {
                handle.crash(*node, Crash::Power);
            } else {
                let disk = handle.disk_of(*node);
                disk.fail_op(
                    disk.operations() + rng.below(4),
                    DiskFault::CrashAfter(Crash::Power),
                );
            }
        }
        for node in victims {
            let wait = Duration::from_millis(rng.range(100, 8_000));
            handle.at(wait, move |handle| handle.restart(node));
        }
    }
}

/// Repeatedly cuts a NameNode off from the JournalNodes and then kills it.
///
/// While cut off, the NameNode applies edits that are not committed anywhere and may act on them,
/// in particular by sending commands to DataNodes. Killing it loses those edits. With two
/// NameNodes, the victim may instead survive and rejoin a cluster that its peer now leads.
async fn cut_off_and_kill(handle: Handle, groups: Groups, mut rng: Rng, end: Duration) {
    loop {
        handle
            .sleep(Duration::from_millis(rng.range(2_000, 40_000)))
            .await;
        if handle.now() >= end {
            return;
        }
        handle.count("NameNode cut off and killed", 1);
        let Some(namenode) = groups.random_namenode(&mut rng) else {
            return;
        };
        for journalnode in &groups.journalnodes {
            handle.cut_one_way(namenode, *journalnode);
        }
        handle
            .sleep(Duration::from_millis(rng.range(50, 4_000)))
            .await;
        // The final checks may have begun during the sleep, and they expect no more faults.
        let kill = (groups.namenodes.len() == 1 || rng.chance(1, 2)) && handle.now() < end;
        if kill {
            handle.crash(namenode, Crash::Process);
        }
        for journalnode in &groups.journalnodes {
            handle.heal_between(namenode, *journalnode);
        }
        if kill {
            let wait = Duration::from_millis(rng.range(100, 3_000));
            handle.at(wait, move |handle| handle.restart(namenode));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cut_off_namenode_is_not_killed_once_the_final_checks_have_begun() {
        let run = |end| {
            let world = crate::World::new(0);
            let [namenode, journalnode] = ["nn1", "jn1"].map(|name| world.add_client(name));
            let groups = Groups {
                journalnodes: vec![journalnode],
                namenodes: vec![namenode],
                datanodes: Vec::new(),
            };
            let rng = world.rng(crate::Stream::Faults, 0);
            world.spawn("faults", cut_off_and_kill(world.handle(), groups, rng, end));
            let minute = Duration::from_secs(60);
            assert!(world.run_until(minute, || world.is_cut(namenode, journalnode)));
            let cut_at = world.now();
            (cut_at, world.run_until(minute, || !world.is_up(namenode)))
        };
        let (cut_at, is_killed) = run(Duration::MAX);
        assert!(is_killed);
        assert_eq!(run(cut_at + Duration::from_millis(1)), (cut_at, false));
    }
}
