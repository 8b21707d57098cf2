//! Tests when each kind of node reports that it is ready.

use super::cluster::{Cluster, automatic, journalnode_address, namenode_address};
use hadal_env::Expect;
use hadal_proto::admin::{Request, Response};
use hadal_types::Role::{self, Datanode, Journalnode, Namenode};
use sim::Crash;
use sim::daemons::datanode_address;
use std::time::Duration;

impl Cluster {
    /// Returns why a node is not ready, which is empty if it is.
    fn obstacle(&self, role: Role, index: usize) -> String {
        let address = match role {
            Namenode => namenode_address(index),
            Journalnode => journalnode_address(index),
            _ => datanode_address(index),
        };
        let dfs = self.dfs.clone();
        self.world.block_on(self.admin, async move {
            match dfs
                .admin(address, &Expect::role(role), &Request::Diagnose)
                .await
            {
                Ok(Response::Diagnosis { diagnosis }) => diagnosis.not_ready,
                other => format!("{other:?}"),
            }
        })
    }

    #[track_caller]
    fn await_ready(&self, role: Role, index: usize) {
        self.until("the node is ready", |it| {
            it.obstacle(role, index).is_empty()
        });
    }

    /// Asserts that a node stays ready, or stays unready, for ten seconds.
    #[track_caller]
    fn assert_stays(&self, role: Role, index: usize, is_ready: bool) {
        for _ in 0..500 {
            let obstacle = self.obstacle(role, index);
            assert_eq!(obstacle.is_empty(), is_ready, "{obstacle}");
            self.world.run_for(Duration::from_millis(20));
        }
    }
}

#[test]
fn journalnode_is_ready_once_the_quorum_can_rely_on_it() {
    for (seed, misses_edits) in [(1, false), (2, true)] {
        let cluster = Cluster::start(seed, &automatic());
        let (world, active, first) = (&cluster.world, cluster.elected(), cluster.journalnodes[0]);
        cluster.await_ready(Journalnode, 0);
        world.crash(first, Crash::Process);
        if misses_edits {
            cluster.mkdirs("/missed");
        }
        world.cut(cluster.namenodes[active], first);
        world.restart(first);
        cluster.assert_stays(Journalnode, 0, false);
        world.heal();
        cluster.await_ready(Journalnode, 0);

        let epoch = cluster.stats(active).epoch;
        world.crash(cluster.journalnodes[1], Crash::Process);
        cluster.mkdirs("/committed");
        cluster.assert_stays(Journalnode, 0, true);
        assert_eq!(cluster.stats(active).epoch, epoch, "the lease was lost");
    }
}

#[test]
fn journalnode_with_a_new_disk_becomes_ready_in_an_idle_cluster() {
    let cluster = Cluster::start(6, &automatic());
    let (world, first) = (&cluster.world, cluster.journalnodes[0]);
    cluster.mkdirs("/before");
    cluster.await_ready(Journalnode, 0);
    world.crash(first, Crash::Process);
    world.disk_of(first).wipe();
    world.restart(first);
    assert_ne!(cluster.obstacle(Journalnode, 0), "");
    cluster.await_ready(Journalnode, 0);
    assert_eq!(
        cluster.stats(cluster.elected()).journal_lag[0].behind,
        Some(0)
    );
}

#[test]
fn journalnodes_are_ready_before_any_namenode_starts() {
    let cluster = Cluster::start(3, &automatic());
    cluster.mkdirs("/before");
    for node in cluster.namenodes.iter().chain(&cluster.journalnodes) {
        cluster.world.crash(*node, Crash::Process);
    }
    cluster.world.restart(cluster.journalnodes[0]);
    cluster.assert_stays(Journalnode, 0, false);
    cluster.world.restart(cluster.journalnodes[1]);
    cluster.await_ready(Journalnode, 0);
}

#[test]
fn restarted_standby_waits_for_the_datanodes_but_not_for_the_extension() {
    for (seed, has_blocks) in [(4, true), (5, false)] {
        let setup = automatic()
            .datanodes(3)
            .tune_namenode(|config| config.blocks.safe_mode_extension_ms = 3_600_000);
        let cluster = Cluster::start(seed, &setup);
        let (world, standby) = (&cluster.world, 1 - cluster.elected());
        (0..3).for_each(|dn| cluster.await_ready(Datanode, dn));
        // The standby takes its count from the active, which must have finished starting itself.
        world.run_for(Duration::from_secs(3));
        if has_blocks {
            let dfs = cluster.dfs.clone();
            world.block_on(cluster.admin, async move {
                let mut file = dfs.create("/f", &Default::default()).await.unwrap();
                file.write_all(b"data").await.unwrap();
                file.close().await.unwrap();
            });
        }
        let node = cluster.namenodes[standby];
        world.crash(node, Crash::Process);
        world.cut(node, world.node("dn3").unwrap());
        world.restart(node);
        cluster.assert_stays(Namenode, standby, false);
        world.heal();
        cluster.assert_stays(Datanode, 2, true);
        cluster.await_ready(Namenode, standby);
    }
}
