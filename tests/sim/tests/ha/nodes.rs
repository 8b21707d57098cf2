//! `hadal nodes` through failovers, restarts and checkpoints.

use super::cluster::{Cluster, PERIOD_MS, automatic, checkpoint_periodically};
use hadal_client_core::{ClientError, CreateOptions};
use hadal_proto::admin::{Request, Response};
use hadal_proto::nodes::NodeAction::{self, Forget, Maintenance, Recommission};
use hadal_proto::nodes::ServiceState::{
    self, Decommissioned, Decommissioning, InMaintenance, InService,
};
use sim::Crash;
use std::time::Duration;
use test_support::effort;

const DECOMMISSION: NodeAction = NodeAction::Decommission { force: false };
const FORCE: NodeAction = NodeAction::Decommission { force: true };
const LENGTH: usize = 1_000_000;
const DEAD_AFTER: Duration = Duration::from_secs(20);

/// Starts three DataNodes and writes a file that has blocks on each.
fn start(seed: u64, replication: u16) -> Cluster {
    let setup = automatic().datanodes(3).tune_namenode(|config| {
        checkpoint_periodically(config);
        let blocks = &mut config.blocks;
        (blocks.stale_interval_ms, blocks.dead_interval_ms) = (5_000, 10_000);
        (blocks.safe_mode_extension_ms, blocks.scan_batch) = (0, 1_000);
    });
    let cluster = Cluster::start(seed, &setup);
    cluster.until("the DataNodes have registered", |it| {
        (0..2).all(|nn| it.stats(nn).live_datanodes == 3)
    });
    let dfs = cluster.dfs.clone();
    cluster.world.block_on(cluster.admin, async move {
        let options = CreateOptions {
            replication: Some(replication),
            ..CreateOptions::default()
        };
        let mut file = dfs.create("/file", &options).await.unwrap();
        file.write_all(&vec![7; LENGTH]).await.unwrap();
        file.close().await.unwrap();
    });
    cluster
}

/// Returns whether the action changed anything.
fn change(cluster: &Cluster, name: &str, action: NodeAction) -> Result<bool, ClientError> {
    let active = cluster.elected();
    cluster.until("safe mode has ended", |it| !it.stats(active).safe_mode);
    let request = Request::ChangeNodes {
        names: vec![name.into()],
        action,
        dry_run: false,
    };
    Ok(cluster.send_admin(active, request)? != Response::ChangedNodes { names: Vec::new() })
}

#[track_caller]
fn assert_refused(cluster: &Cluster, name: &str, action: NodeAction, reason: &str) {
    let error = change(cluster, name, action).unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

fn state(cluster: &Cluster, name: &str) -> Option<ServiceState> {
    match cluster.send_admin(cluster.elected(), Request::ListNodes) {
        Ok(Response::Nodes { nodes, .. }) => {
            nodes.iter().find(|it| it.name == name).map(|it| it.state)
        }
        other => panic!("{other:?}"),
    }
}

fn stop(cluster: &Cluster, name: &str) {
    let world = &cluster.world;
    world.crash(world.node(name).unwrap(), Crash::Power);
    world.run_for(DEAD_AFTER);
}

fn restart_namenodes(cluster: &Cluster) {
    for node in &cluster.namenodes {
        cluster.world.crash(*node, Crash::Power);
        cluster.world.restart(*node);
    }
}

#[test]
fn decommissioning_survives_failovers_and_restarts() {
    for seed in 0..effort::count(2, 4) {
        let cluster = start(seed, 1);
        let (world, active) = (&cluster.world, cluster.elected());
        let (first, second) = (cluster.namenodes[active], cluster.namenodes[1 - active]);
        if seed % 2 == 0 {
            world.crash(second, Crash::Power);
        }
        assert!(change(&cluster, "dn1", DECOMMISSION).unwrap());
        world.run_for(Duration::from_secs(seed));
        world.crash(first, Crash::Power);
        world.restart(second);
        cluster.until("dn1 is decommissioned", |it| {
            state(it, "dn1") == Some(Decommissioned)
        });
        assert!(!change(&cluster, "dn1", DECOMMISSION).unwrap());
        assert_refused(&cluster, "dn1", Forget, "still running");
        world.restart(first);
        stop(&cluster, "dn1");

        // Only the image tells the restarted NameNodes about dn1.
        let txid = cluster.stats(1 - active).committed.0;
        world.run_for(Duration::from_millis(PERIOD_MS));
        cluster.until("both have an image", |it| {
            (0..2).all(|nn| it.images(nn).last() >= Some(&txid))
        });
        restart_namenodes(&cluster);
        assert_eq!(state(&cluster, "dn1"), Some(Decommissioned));
        assert!(change(&cluster, "dn1", Forget).unwrap());
        assert!(!change(&cluster, "dn1", Forget).unwrap());
        assert_eq!(state(&cluster, "dn1"), None);
        let dfs = cluster.dfs.clone();
        let read = async move { dfs.open("/file").await?.read_to_end().await };
        assert!(world.block_on(cluster.admin, read).unwrap() == vec![7; LENGTH]);

        world.restart(world.node("dn1").unwrap());
        cluster.until("dn1 has joined again", |it| {
            state(it, "dn1") == Some(InService)
        });
        cluster.assert_converges();
    }
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "dn1 is decommissioned")]
fn planted_loss_of_node_states_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::ForgetNodeStatesOnReplay]);
    decommissioning_survives_failovers_and_restarts();
}

#[test]
fn maintenance_expires_on_time_after_a_restart() {
    let cluster = start(1, 3);
    let duration_ms = Some(120_000);
    change(&cluster, "dn1", Maintenance { duration_ms }).unwrap();
    cluster.world.run_for(Duration::from_secs(70));
    restart_namenodes(&cluster);
    cluster.world.run_for(Duration::from_secs(15));
    stop(&cluster, "dn1");
    assert_eq!(state(&cluster, "dn1"), Some(InMaintenance));
    assert_eq!(cluster.stats(cluster.elected()).under_replicated, 0);
    cluster.world.run_for(Duration::from_secs(20));
    assert_eq!(state(&cluster, "dn1"), Some(InService));
    assert!(cluster.stats(cluster.elected()).under_replicated > 0);
}

#[test]
fn only_the_operator_declares_a_node_lost() {
    let cluster = start(1, 3);
    assert_refused(&cluster, "dn1", DECOMMISSION, "/file needs 3 DataNodes");
    change(&cluster, "dn1", FORCE).unwrap();
    stop(&cluster, "dn1");
    assert_refused(&cluster, "dn1", Forget, "not decommissioned");
    restart_namenodes(&cluster);
    assert_eq!(state(&cluster, "dn1"), Some(Decommissioning));
    change(&cluster, "dn1", DECOMMISSION).unwrap();
    assert_eq!(state(&cluster, "dn1"), Some(Decommissioned));
}

#[test]
fn giving_up_the_last_replica_needs_force() {
    let cluster = start(1, 1);
    stop(&cluster, "dn1");
    assert_refused(
        &cluster,
        "dn1",
        DECOMMISSION,
        "missing: start the DataNodes",
    );
    change(&cluster, "dn1", FORCE).unwrap();
    assert_eq!(state(&cluster, "dn1"), Some(Decommissioned));
    change(&cluster, "dn1", Recommission).unwrap();
    cluster.until("dn1 is expected back", |it| {
        state(it, "dn1") == Some(InService)
    });
}

#[test]
fn giving_up_an_open_block_needs_force() {
    let cluster = start(1, 3);
    let world = &cluster.world;
    cluster.mkdirs_world_writable("/open");
    let (writer, dfs) = cluster.client("writer", &[0, 1], 10_000);
    let (holder, _file) = world.block_on(writer, async move {
        let options = CreateOptions {
            replication: Some(1),
            ..CreateOptions::default()
        };
        let mut file = dfs.create("/open/log", &options).await.unwrap();
        file.write_all(b"flushed").await.unwrap();
        file.hflush().await.unwrap();
        let located = dfs.locations("/open/log", 0, 1).await.unwrap();
        (located.blocks[0].locations[0].name.clone(), file)
    });
    world.crash(writer, Crash::Process);
    stop(&cluster, &holder);
    assert_refused(&cluster, &holder, DECOMMISSION, "/open/log needs it");
    restart_namenodes(&cluster);
    change(&cluster, &holder, FORCE).unwrap();
    assert_refused(&cluster, &holder, Forget, "recoverLease");
    let dfs = cluster.dfs.clone();
    let recover = async move { dfs.recover_lease_and_wait("/open/log", 60_000).await };
    assert!(world.block_on(cluster.admin, recover).unwrap());
    change(&cluster, &holder, Forget).unwrap();
}
