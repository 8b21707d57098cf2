//! Tests nodes that are alive but cannot do their job. In each case, service is restored without
//! operator intervention, and the node's diagnosis and log name the cause.

use super::cluster::{
    Cluster, automatic, journalnode_address, journalnode_name, purge_eagerly, with_lease_ttl,
};
use hadal_client_core::KeepStamp;
use hadal_env::Expect;
use hadal_proto::admin::{CallTimes, Diagnosis, Request, Response, SafeModeAction};
use hadal_proto::latency::SLOW_JOURNAL_US;
use hadal_types::{HaState, Role};
use sim::daemons::datanode_name;
use sim::{ClusterBuilder, Crash, Hang, NodeId, logged};
use std::time::Duration;
use test_support::effort;

fn diagnosis(cluster: &Cluster, nn: usize) -> Diagnosis {
    match cluster.send_admin(nn, Request::Diagnose) {
        Ok(Response::Diagnosis { diagnosis }) => diagnosis,
        other => panic!("cannot diagnose nn{}: {other:?}", nn + 1),
    }
}

fn journalnode_diagnosis(cluster: &Cluster, jn: usize) -> Diagnosis {
    let dfs = cluster.dfs.clone();
    let response = cluster.world.block_on(cluster.admin, async move {
        let expect = Expect::node(Role::Journalnode, journalnode_name(jn));
        dfs.admin(journalnode_address(jn), &expect, &Request::Diagnose)
            .await
    });
    match response {
        Ok(Response::Diagnosis { diagnosis }) => diagnosis,
        other => panic!("cannot diagnose jn{}: {other:?}", jn + 1),
    }
}

fn reports(cluster: &Cluster, nn: usize, cause: &str) -> bool {
    diagnosis(cluster, nn)
        .problems
        .iter()
        .any(|problem| problem.cause == cause)
}

/// Starts a cluster and returns it along with its active NameNode.
fn start(seed: u64, setup: &ClusterBuilder) -> (Cluster, usize) {
    let cluster = Cluster::start(seed, setup);
    cluster.until("a NameNode is active", |cluster| cluster.active().is_some());
    let active = cluster.active().expect("a NameNode is active");
    (cluster, active)
}

/// Guarantee: a standby that needs purged edits fetches an image automatically.
#[test]
fn standby_behind_purged_edits_says_so_and_fetches_an_image() {
    let setup = automatic().tune_namenode(purge_eagerly);
    let ((), log) = logged(|| {
        let (cluster, active) = start(71, &setup);
        let nodes = &cluster.namenodes;
        cluster.world.crash(nodes[1 - active], Crash::Process);
        for round in 0..3 {
            cluster.mkdirs(&format!("/{round}"));
            let safe_mode = |action| Request::SafeMode { action };
            for request in [
                safe_mode(SafeModeAction::Enter),
                Request::SaveNamespace,
                safe_mode(SafeModeAction::Leave),
            ] {
                cluster
                    .send_admin(active, request)
                    .expect("the command succeeds");
            }
            cluster.world.run_for(Duration::from_secs(1));
        }
        cluster.world.cut(nodes[0], nodes[1]);
        cluster.world.restart(nodes[1 - active]);
        cluster.world.run_for(Duration::from_secs(5));
        assert!(reports(&cluster, 1 - active, "missing_edits"));
        assert!(
            diagnosis(&cluster, 1 - active)
                .not_ready
                .contains("is missing")
        );
        assert!(cluster.stats(1 - active).behind_ms > 0);

        cluster.world.heal();
        cluster.until("the standby is ready", |cluster| {
            diagnosis(cluster, 1 - active) == Diagnosis::default()
        });
        cluster.world.crash(nodes[active], Crash::Process);
        assert!(cluster.exists("/0") && cluster.exists("/2"));
    });
    assert!(log.contains("unhealthy (missing_edits)"), "{log}");
}

/// While a majority of the JournalNodes have hung disks, neither NameNode can write. A failover
/// would therefore only delay recovery.
#[test]
fn hung_journal_disks_are_named_and_cause_no_failover() {
    let (cluster, active) = start(72, &automatic());
    cluster.mkdirs("/before");
    let epoch = cluster.stats(active).epoch;
    let hung = &cluster.journalnodes[..2];
    hung.iter()
        .for_each(|jn| cluster.world.disk_of(*jn).hang("/", Hang::Writes));
    let dfs = cluster.dfs.clone();
    cluster.begin(cluster.admin, async move {
        dfs.mkdirs("/stuck", 0o755, true).await
    });
    cluster.world.run_for(Duration::from_secs(40));
    assert!(reports(&cluster, active, "journal"));
    assert_eq!(journalnode_diagnosis(&cluster, 0).problems.len(), 1);

    hung.iter()
        .for_each(|jn| cluster.world.disk_of(*jn).end_hangs());
    cluster.mkdirs("/after");
    cluster.world.run_for(Duration::from_secs(5));
    assert_eq!(cluster.state(active), Some(HaState::Active));
    assert_eq!(cluster.stats(active).epoch, epoch);
}

#[test]
fn hung_namenode_directory_is_reported_while_calls_continue() {
    let (cluster, active) = start(73, &automatic());
    let disk = cluster.world.disk_of(cluster.namenodes[active]);
    disk.hang("/", Hang::Writes);
    cluster.until("the hang is reported", |cluster| {
        reports(cluster, active, "directory")
    });
    cluster.mkdirs("/served");
    disk.end_hangs();
    cluster.until("the report is withdrawn", |cluster| {
        !reports(cluster, active, "directory")
    });
    assert_eq!(cluster.active(), Some(active));
}

#[test]
fn full_namenode_directory_is_reported_while_calls_continue() {
    let (cluster, active) = start(76, &automatic());
    let disk = cluster.world.disk_of(cluster.namenodes[active]);
    disk.set_capacity(disk.used());
    cluster.until("the full disk is reported", |cluster| {
        reports(cluster, active, "directory")
    });
    cluster.mkdirs("/served");
    disk.set_capacity(1 << 40);
    cluster.until("the report is withdrawn", |cluster| {
        !reports(cluster, active, "directory")
    });
    assert_eq!(cluster.active(), Some(active));
}

/// A new client tries the first NameNode in its configuration first, whatever state that one is in.
#[test]
fn new_client_gets_past_a_namenode_that_cannot_serve() {
    for is_loading in [false, true] {
        let (cluster, active) = start(76, &automatic());
        cluster.mkdirs_world_writable("/open");
        let (world, sick) = (&cluster.world, cluster.namenodes[active]);
        for jn in &cluster.journalnodes {
            world.cut(sick, *jn);
        }
        if is_loading {
            // An edit that the successor replaces forces a reload, which then hangs.
            world.disk_of(sick).hang("/", Hang::Everything);
            let (node, dfs) = cluster.client("early", &[active], 1_000);
            cluster.begin(
                node,
                async move { dfs.mkdirs("/open/lost", 0o755, true).await },
            );
            world.run_for(Duration::from_secs(5));
            world.heal();
        }
        world.run_for(Duration::from_secs(30));
        assert_eq!(cluster.state(active) != Some(HaState::Standby), is_loading);
        let (node, dfs) = cluster.client("late", &[active, 1 - active], 5_000);
        world
            .block_on(
                node,
                async move { dfs.mkdirs("/open/new", 0o755, true).await },
            )
            .expect("the other NameNode serves the call");
    }
}

fn add_datanodes(cluster: &Cluster) -> [NodeId; 3] {
    [0, 1, 2].map(|index| automatic().add_datanode(&cluster.world, index))
}

#[test]
fn active_yields_if_most_datanodes_never_reach_it() {
    for (unreachable, yields) in [(3, true), (2, true), (1, false)] {
        let (cluster, first) = start(77, &automatic());
        for datanode in &add_datanodes(&cluster)[..unreachable] {
            cluster.world.cut(*datanode, cluster.namenodes[first]);
        }
        cluster.world.run_for(Duration::from_secs(40));
        assert_eq!(
            cluster.active(),
            Some(if yields { 1 - first } else { first })
        );
        assert_eq!(reports(&cluster, first, "datanodes"), yields);
        assert_eq!(diagnosis(&cluster, first).not_ready.is_empty(), !yields);

        cluster.world.heal();
        cluster.until("the NameNode is healthy again", |cluster| {
            diagnosis(cluster, first) == Diagnosis::default()
        });
    }
}

#[test]
fn active_that_loses_most_datanodes_yields_within_seconds() {
    let (cluster, first) = start(77, &automatic());
    let datanodes = add_datanodes(&cluster);
    cluster.world.run_for(Duration::from_secs(10));
    for datanode in &datanodes[..2] {
        cluster.world.cut(*datanode, cluster.namenodes[first]);
    }
    cluster.world.run_for(Duration::from_secs(14));
    assert_eq!(cluster.active(), Some(1 - first));
}

#[test]
fn dead_datanodes_cause_no_failover() {
    for dead in [2, 3] {
        let (cluster, active) = start(78, &automatic());
        let datanodes = add_datanodes(&cluster);
        cluster.world.run_for(Duration::from_secs(10));
        let epoch = cluster.stats(active).epoch;
        for datanode in &datanodes[..dead] {
            cluster.world.crash(*datanode, Crash::Process);
        }
        cluster.world.run_for(Duration::from_secs(90));
        assert_eq!(cluster.active(), Some(active));
        assert_eq!(cluster.stats(active).epoch, epoch);
    }
}

/// Guarantee: an active NameNode that answers no new connections yields to a peer that does.
#[test]
fn active_that_accepts_no_new_connections_yields_once() {
    let (cluster, first) = start(79, &automatic());
    let world = &cluster.world;
    for active in [first, 1 - first] {
        let epoch = cluster.stats(active).epoch;
        world.fail_dials(cluster.namenodes[active], u32::MAX);
        world.run_for(Duration::from_secs(11));
        assert_eq!(cluster.active(), Some(1 - active));
        world.run_for(Duration::from_secs(30));
        assert!(reports(&cluster, active, "unreachable"));
        world.fail_dials(cluster.namenodes[active], 0);
        world.run_for(Duration::from_secs(10));
        assert_eq!(diagnosis(&cluster, active), Diagnosis::default());
        assert_eq!(cluster.stats(1 - active).epoch.0, epoch.0 + 1);
    }
}

#[test]
fn port_that_is_hidden_on_both_namenodes_causes_no_failover() {
    let (cluster, active) = start(80, &automatic());
    let epoch = cluster.stats(active).epoch;
    for namenode in &cluster.namenodes {
        cluster.world.fail_dials(*namenode, u32::MAX);
    }
    cluster.world.run_for(Duration::from_secs(40));
    assert_eq!(cluster.stats(active).epoch, epoch);
    assert_eq!(diagnosis(&cluster, active), Diagnosis::default());
}

/// Returns whether the active role moves when one JournalNode has a wrong address for a NameNode.
fn one_bad_witness_moves_the_role() -> bool {
    (0..2).any(|nn| {
        let setup = automatic().tune_journalnode(move |config| {
            if config.name == journalnode_name(0) {
                config.probe_targets[nn].address = journalnode_address(1).into();
            }
        });
        let (cluster, active) = start(81, &setup);
        cluster.world.run_for(Duration::from_secs(40));
        cluster.active() != Some(active)
    })
}

#[test]
fn one_bad_witness_causes_no_failover() {
    assert!(!one_bad_witness_moves_the_role());
}

#[cfg(planted_faults)]
#[test]
fn planted_trust_in_one_witness_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::TrustOneWitness]);
    assert!(one_bad_witness_moves_the_role());
}

/// Closing a file needs the DataNodes to report its block to the new active NameNode.
#[test]
fn file_is_written_within_three_seconds_of_the_active_going_silent() {
    for seed in 0..effort::count(3, 6) {
        let (cluster, active) = start(seed, &automatic().datanodes(3));
        cluster.world.run_for(Duration::from_secs(5));
        if seed % 3 > 0 {
            cluster.mkdirs("/connected");
        }
        match seed % 2 {
            0 => cluster.world.pause(cluster.namenodes[active]),
            _ => cluster.world.isolate(cluster.namenodes[active]),
        }
        let dfs = cluster.dfs.clone();
        let ((), elapsed_ms) = cluster.timed(cluster.admin, async move {
            let mut file = dfs.create("/f", &Default::default()).await.unwrap();
            file.write_all(b"data").await.unwrap();
            file.close().await.unwrap();
        });
        assert!(elapsed_ms < 3_000, "seed {seed}: {elapsed_ms} ms");
    }
}

/// A DataNode consults the active NameNode before it reopens a block.
#[test]
fn append_does_not_wait_for_a_silent_former_active() {
    for seed in 0..effort::count(2, 4) {
        let (cluster, active) = start(seed, &automatic().datanodes(3));
        cluster.world.run_for(Duration::from_secs(5));
        let (dfs, world) = (cluster.dfs.clone(), &cluster.world);
        world.block_on(cluster.admin, async move {
            let mut file = dfs.create("/f", &Default::default()).await.unwrap();
            file.write_all(b"old").await.unwrap();
            file.close().await.unwrap();
        });
        // The client can still reopen the file, but the DataNode's call gets no response.
        let namenode = cluster.namenodes[active];
        for index in 0..3 {
            world.cut(namenode, world.node(&datanode_name(index)).unwrap());
        }
        let dfs = cluster.dfs.clone();
        let content = cluster.begin(cluster.admin, async move {
            let file = dfs.append_keeping_stamp("/f", KeepStamp::OrClose);
            let mut file = file.await.unwrap();
            file.write_all(b"new").await.unwrap();
            file.close().await.unwrap();
            let mut file = dfs.open("/f").await.unwrap();
            file.read_to_end().await.unwrap()
        });
        world.run_for(Duration::from_millis(200));
        assert!(content.borrow().is_none());
        match seed % 2 {
            0 => world.pause(namenode),
            _ => world.isolate(namenode),
        }
        // This is less than a connection's idle timeout.
        world.run_for(Duration::from_millis(4_200));
        assert_eq!(
            content.take().as_deref(),
            Some(&b"oldnew"[..]),
            "seed {seed}"
        );
    }
}

/// Delays all traffic between NameNodes and JournalNodes.
fn set_round_trip(cluster: &Cluster, round_trip_ms: u64) {
    let one_way = Duration::from_millis(round_trip_ms / 2);
    for nn in &cluster.namenodes {
        for jn in &cluster.journalnodes {
            cluster.world.clog(*nn, *jn, one_way);
            cluster.world.clog(*jn, *nn, one_way);
        }
    }
}

/// Guarantee: elections work when the round trip takes up most of the lease.
#[test]
fn failover_works_over_a_long_round_trip() {
    for (lease_ttl_ms, round_trip_ms) in [
        (250, 84),
        (250, 130),
        (250, 160),
        (3_000, 260),
        (3_000, 700),
    ] {
        let setup = with_lease_ttl(automatic(), lease_ttl_ms);
        let (cluster, _) = start(74, &setup);
        set_round_trip(&cluster, round_trip_ms);
        cluster.world.run_for(Duration::from_secs(10));
        cluster.mkdirs("/before");
        let active = cluster.active().expect("a NameNode is active");
        cluster
            .world
            .crash(cluster.namenodes[active], Crash::Process);
        cluster.until("the standby has taken over", |cluster| {
            cluster.state(1 - active) == Some(HaState::Active)
        });
        assert!(cluster.exists("/before"));
        let epoch = cluster.stats(1 - active).epoch;
        for number in 0..100 {
            cluster.mkdirs(&format!("/{number}"));
        }
        let last_epoch = cluster.stats(cluster.elected()).epoch;
        assert_eq!(last_epoch, epoch, "an election at {round_trip_ms} ms");
    }
}

#[test]
fn round_trip_longer_than_the_lease_is_named() {
    let ((), log) = logged(|| {
        let (cluster, _) = start(75, &automatic());
        set_round_trip(&cluster, 300);
        cluster.world.run_for(Duration::from_secs(10));
        assert!(reports(&cluster, 0, "round_trip"));
        set_round_trip(&cluster, 0);
        cluster.mkdirs("/after");
    });
    for text in [
        "failed to win the active lease",
        "raise ha.lease_ttl to at least 1200 ms",
    ] {
        assert!(log.contains(text), "{log}");
    }
}

/// Guarantee: a slow JournalNode shows whether its disk or its link is to blame, even though the
/// other two hide it from clients.
#[test]
fn slow_journal_disk_is_told_apart_from_a_slow_link() {
    let (cluster, active) = start(76, &automatic());
    let (namenode, journalnodes) = (cluster.namenodes[active], &cluster.journalnodes);
    cluster.world.disk_of(journalnodes[0]).set_slow(1_000);
    for (from, to) in [(namenode, journalnodes[1]), (journalnodes[1], namenode)] {
        cluster.world.clog(from, to, Duration::from_millis(40));
    }
    for number in 0..30 {
        cluster.mkdirs(&format!("/{number}"));
        cluster.world.run_for(Duration::from_millis(500));
    }
    let is_slow = |us: Option<u64>| us.is_some_and(|it| it >= SLOW_JOURNAL_US);
    let disks = [0, 1, 2].map(|jn| is_slow(journalnode_diagnosis(&cluster, jn).append_us));
    assert_eq!(disks, [true, false, false], "the slow disk is not named");
    let stats = cluster.stats(active);
    let members = stats.journal_latency.iter();
    let writes = Vec::from_iter(members.map(|it| is_slow(it.write_us)));
    assert_eq!(writes, [true, true, false]);
    let links = || {
        Vec::from_iter(
            cluster
                .stats(active)
                .journal_latency
                .iter()
                .map(|it| is_slow(it.round_trip_us)),
        )
    };
    assert_eq!(links(), [false, true, false]);
    let total_us = |all: &[CallTimes]| all.iter().map(|it| it.total_us).sum::<u64>();
    let [.., commit] = &stats.call_phases[..] else {
        panic!("no phases");
    };
    assert!(commit.name == "commit" && commit.total_us >= 30 * SLOW_JOURNAL_US);
    // Each phase of each call is rounded down.
    assert!(total_us(&stats.calls).abs_diff(total_us(&stats.call_phases)) <= 3 * commit.count());

    // A delay that has ended is soon forgotten, even without edits.
    set_round_trip(&cluster, 0);
    cluster.world.run_for(Duration::from_secs(3));
    assert_eq!(links(), [false; 3]);
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "the slow disk is not named")]
fn planted_silence_about_a_slow_journal_disk_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::HideSlowJournalDisk]);
    slow_journal_disk_is_told_apart_from_a_slow_link();
}
