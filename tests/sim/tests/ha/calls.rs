//! Tests that callers are not delayed when another caller, a standby or a JournalNode is slow,
//! unresponsive or partitioned.

use super::cluster::{Cluster, Started, automatic, manual};
use hadal_client_core::ClientError;
use hadal_proto::admin::{Request, Response};
use hadal_types::HaState;
use sim::Crash;
use std::time::Duration;

/// The maximum latency of a response that does not depend on another node, in virtual milliseconds.
const MAX_LATENCY_MS: u64 = 150;

fn all_done<T>(started: &[Started<T>]) -> bool {
    started.iter().all(|call| call.borrow().is_some())
}

fn mkdirs(
    cluster: &Cluster,
    dfs: &super::cluster::Dfs,
    node: sim::NodeId,
    path: String,
) -> Started<Result<bool, ClientError>> {
    let dfs = dfs.clone();
    cluster.begin(node, async move { dfs.mkdirs(&path, 0o755, true).await })
}

/// Concurrent calls share journal syncs. With very slow JournalNode disks, 200 calls take only a
/// few times as long as one, and health probes are as fast as usual.
#[test]
fn many_calls_share_a_slow_sync() {
    let cluster = Cluster::start(31, &manual());
    assert_eq!(cluster.make_active(0), Ok(()));
    cluster.mkdirs("/first");
    cluster.slow_journal(300);
    let dfs = cluster.dfs.clone();
    let (call, single_call_ms) = cluster.timed(cluster.admin, async move {
        dfs.mkdirs("/alone", 0o755, true).await
    });
    assert!(
        call.is_ok() && single_call_ms >= 10,
        "a single call should succeed, but slowly: {call:?} after {single_call_ms} ms"
    );
    let started_at = cluster.world.now();
    let started: Vec<_> = (0..200)
        .map(|index| mkdirs(&cluster, &cluster.dfs, cluster.admin, format!("/{index}")))
        .collect();
    cluster.world.run_for(Duration::from_millis(5));
    assert!(!all_done(&started));
    let probed_at = cluster.world.now();
    assert_eq!(cluster.state(0), Some(HaState::Active));
    assert!((cluster.world.now() - probed_at).as_millis() <= 20);
    cluster.until("all directories are created", |_| all_done(&started));
    let all_calls_ms = (cluster.world.now() - started_at).as_millis() as u64;
    for call in &started {
        assert!(
            call.borrow_mut()
                .take()
                .expect("the call should have finished")
                .is_ok()
        );
    }
    assert!(
        all_calls_ms <= 20 * single_call_ms,
        "one call took {single_call_ms} ms, but 200 calls took {all_calls_ms} ms"
    );
}

/// One caller cannot receive responses, and one JournalNode accepts edits but never responds. Calls
/// from other clients still complete immediately. The cut-off caller gets its responses once it is
/// reachable again, and each of its calls is executed exactly once.
#[test]
fn unreachable_caller_and_silent_journalnode_do_not_delay_others() {
    let cluster = Cluster::start(32, &manual());
    assert_eq!(cluster.make_active(0), Ok(()));
    cluster.mkdirs_world_writable("/home");
    let (alice_node, alice) = cluster.client("alice", &[0, 1], 60_000);
    let (bob_node, bob) = cluster.client("bob", &[0, 1], 15_000);
    for (node, dfs) in [(alice_node, &alice), (bob_node, &bob)] {
        let dfs = dfs.clone();
        let status = cluster.timed(node, async move { dfs.try_file_status("/home").await });
        assert!(status.0.is_ok());
    }
    let active = cluster.namenodes[0];
    cluster.world.cut_one_way(active, alice_node);
    let blocked_calls: Vec<_> = (0..50)
        .map(|index| mkdirs(&cluster, &alice, alice_node, format!("/home/alice-{index}")))
        .collect();
    cluster.world.pause(cluster.journalnodes[2]);
    for index in 0..30 {
        let (dfs, path) = (bob.clone(), format!("/home/bob-{index}"));
        let (created, ms) = cluster.timed(
            bob_node,
            async move { dfs.mkdirs(&path, 0o755, true).await },
        );
        assert!(created.expect("mkdirs should succeed with two healthy JournalNodes"));
        assert!(ms <= MAX_LATENCY_MS, "bob waited {ms} ms");
    }
    assert!(
        !all_done(&blocked_calls),
        "alice should not have received her responses yet"
    );
    cluster.world.resume(cluster.journalnodes[2]);
    cluster.world.heal();
    cluster.until("alice receives her responses", |_| all_done(&blocked_calls));
    for call in &blocked_calls {
        assert!(
            call.borrow_mut()
                .take()
                .expect("the call should have finished")
                .expect("mkdirs should succeed")
        );
    }
    assert_eq!(cluster.state(0), Some(HaState::Active));
}

/// The first JournalNode accepts connections but never responds. A NameNode still starts, and
/// becomes active using the other two.
#[test]
fn silent_journalnode_does_not_delay_startup() {
    let cluster = Cluster::start(33, &automatic());
    cluster.until("a NameNode is active", |cluster| cluster.active().is_some());
    cluster.mkdirs("/before");
    for nn in &cluster.namenodes {
        cluster.world.crash(*nn, Crash::Process);
    }
    cluster.world.pause(cluster.journalnodes[0]);
    let started_at = cluster.world.now();
    for nn in &cluster.namenodes {
        cluster.world.restart(*nn);
    }
    cluster.until("a NameNode is active", |cluster| cluster.active().is_some());
    assert!(cluster.exists("/before"));
    let elapsed = cluster.world.now() - started_at;
    assert!(
        elapsed <= Duration::from_secs(15),
        "startup took {elapsed:?}"
    );
}

/// All JournalNodes and NameNodes lose power during writes, and then restart one at a time. A
/// NameNode becomes active without intervention, and every acknowledged edit survives.
#[test]
fn power_failure_of_entire_quorum_loses_no_edits() {
    for seed in 34..38 {
        let cluster = Cluster::start(seed, &automatic());
        cluster.until("a NameNode is active", |cluster| cluster.active().is_some());
        let mut acknowledged = Vec::new();
        for index in 0..20 {
            let path = format!("/{index}");
            cluster.mkdirs(&path);
            acknowledged.push(path);
        }
        let (writer, dfs) = (cluster.admin, cluster.dfs.clone());
        let in_flight: Vec<_> = (0..20)
            .map(|index| mkdirs(&cluster, &dfs, writer, format!("/under-way-{index}")))
            .collect();
        cluster
            .world
            .run_for(Duration::from_micros(400 * (seed - 33)));
        for jn in &cluster.journalnodes {
            cluster.world.crash(*jn, Crash::Power);
            cluster.world.run_for(Duration::from_micros(300));
        }
        for nn in &cluster.namenodes {
            cluster.world.crash(*nn, Crash::Power);
        }
        for jn in cluster.journalnodes.iter().rev() {
            cluster.world.restart(*jn);
            cluster.world.run_for(Duration::from_millis(700));
        }
        for nn in &cluster.namenodes {
            cluster.world.restart(*nn);
        }
        cluster.until("a NameNode is active", |cluster| cluster.active().is_some());
        for path in &acknowledged {
            assert!(
                cluster.exists(path),
                "seed {seed}: acknowledged directory {path} is missing"
            );
        }
        cluster.until("the in-flight calls finish", |_| all_done(&in_flight));
        for (index, call) in in_flight.iter().enumerate() {
            if call
                .borrow_mut()
                .take()
                .expect("the call should have finished")
                .is_ok()
            {
                assert!(
                    cluster.exists(&format!("/under-way-{index}")),
                    "seed {seed}: an in-flight mkdirs succeeded, but its directory is missing"
                );
            }
        }
    }
}

/// A standby keeps responding to health probes while it applies thousands of edits. Afterward, its
/// inode count matches the active NameNode's without a recount.
#[test]
fn standby_responds_to_probes_while_catching_up() {
    let cluster = Cluster::start(39, &manual());
    assert_eq!(cluster.make_active(0), Ok(()));
    cluster.mkdirs("/first");
    let standby = cluster.namenodes[1];
    for jn in &cluster.journalnodes {
        cluster.world.cut(standby, *jn);
    }
    for round in 0..30 {
        let started: Vec<_> = (0..100)
            .map(|index| {
                let path = format!("/{}/{round}/{index}", index % 7);
                mkdirs(&cluster, &cluster.dfs, cluster.admin, path)
            })
            .collect();
        cluster.until("made", |_| all_done(&started));
    }
    let end = cluster.stats(0).last_applied;
    assert!(
        cluster.stats(1).last_applied < end,
        "the partitioned standby should be behind"
    );
    cluster.world.heal();
    cluster.until("the standby has caught up", |cluster| {
        for _ in 0..5 {
            let started_at = cluster.world.now();
            let health = cluster.send_admin(1, Request::CheckHealth);
            assert!(matches!(health, Ok(Response::Health { .. })), "{health:?}");
            let ms = (cluster.world.now() - started_at).as_millis() as u64;
            assert!(ms <= MAX_LATENCY_MS, "a probe took {ms} ms");
        }
        cluster.stats(1).last_applied >= end
    });
    assert_eq!(cluster.stats(1).inodes, cluster.stats(0).inodes);
}
