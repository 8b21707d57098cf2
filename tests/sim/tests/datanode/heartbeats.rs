//! Tests for the contents of heartbeats, and for the commands in their responses.

use super::scene::{Plan, Scene, block, content};
use hadal_proto::admin::Histogram;
use hadal_proto::datanode::{Action, ChangeKind, Heartbeat, Request, TransferWork};
use hadal_proto::transfer::WriteStage;
use sim::{Status, logged};
use std::time::Duration;

/// Returns the latest heartbeat from the first DataNode.
fn last_heartbeat(scene: &Scene) -> Heartbeat {
    let received = scene.namenodes[0].received.borrow();
    let mut latest = received.iter().rev();
    let heartbeat = latest.find_map(|(from, request)| match request {
        Request::Heartbeat { heartbeat } if from == "dn1" => Some(heartbeat.clone()),
        _ => None,
    });
    heartbeat.expect("the DataNode has sent a heartbeat")
}

/// Returns a command to transfer a block to the second DataNode.
fn transfer(scene: &Scene, id: u64, length: u64) -> Action {
    let work = vec![TransferWork {
        block: block(id, 1, length),
        targets: scene.targets(&[1]),
    }];
    Action::Transfer { work }
}

fn invalidate(ids: impl IntoIterator<Item = u64>) -> Action {
    let blocks = ids.into_iter().map(|id| block(id, 1, 0)).collect();
    Action::Invalidate { blocks }
}

/// The tests in `volumes` cover the fields for failed volumes.
#[test]
fn heartbeats_are_regular_and_describe_storages_and_load() {
    let scene = Scene::ready(&Plan {
        dirs: 2,
        ..Plan::new(2)
    });
    let namenode = &scene.namenodes[0];
    scene.world.run_for(Duration::from_secs(2));
    let (idle, before) = (last_heartbeat(&scene), namenode.count("dn1", "Heartbeat"));
    assert_eq!(
        (idle.transfers, idle.streams, idle.failed_volumes),
        (0, 0, 0)
    );
    let [first, second] = &idle.storages[..] else {
        panic!("expected two storages: {idle:?}");
    };
    assert_ne!(first.storage, second.storage);
    for storage in [first, second] {
        assert!(!storage.failed && storage.blocks == 0, "{storage:?}");
        assert!((1..=storage.capacity).contains(&storage.remaining));
    }

    scene.put(block(1, 1, 0), &content(1, 90_000), &[0]);
    scene.world.run_for(Duration::from_secs(10));
    let sent = namenode.count("dn1", "Heartbeat") - before;
    assert!((19..=21).contains(&sent), "{sent} heartbeats, 500 ms apart");
    let storages = last_heartbeat(&scene).storages;
    let mut pairs = idle.storages.iter().zip(&storages);
    let (empty, used) = pairs
        .find(|(_, storage)| storage.blocks == 1)
        .expect("one storage has the replica");
    assert!(used.used > empty.used && used.pool_used > empty.pool_used);

    let _writer = scene
        .open(block(2, 1, 0), WriteStage::Create, &[0])
        .expect("pipeline setup should succeed");
    // The transfer stays in progress while its target is paused.
    scene.world.pause(scene.nodes[1]);
    namenode.queue_command("dn1", 1, 1, transfer(&scene, 1, 90_000));
    scene.until("a heartbeat counts the stream and the transfer", |scene| {
        let heartbeat = last_heartbeat(scene);
        (heartbeat.streams, heartbeat.transfers) == (1, 1)
    });
}

/// All commands arrive in one response. Other tests cover the commands for recovery, reports,
/// registration and the trash, as well as token keys.
#[test]
fn failed_and_unsupported_commands_do_not_stop_the_others() {
    let ((), log) = logged(|| {
        let scene = Scene::ready(&Plan::new(2));
        let namenode = &scene.namenodes[0];
        for id in [1, 2] {
            scene.put(block(id, 1, 0), &content(id, 5_000), &[0]);
        }
        let commands = [
            transfer(&scene, 404, 5_000),
            Action::Shutdown,
            invalidate([404]),
            Action::BalancerBandwidth { bytes_per_s: 1234 },
            transfer(&scene, 1, 5_000),
            invalidate([2]),
        ];
        for (sequence, action) in (1..).zip(commands) {
            namenode.queue_command("dn1", 1, sequence, action);
        }
        scene.until("every command has been executed", |scene| {
            last_heartbeat(scene).executed == 6
                && namenode.count("dn1", "TransferFailed") == 1
                && namenode.reported("dn2", block(1, 1, 5_000), ChangeKind::Received)
                && namenode.reported("dn1", block(2, 1, 5_000), ChangeKind::Deleted)
        });
        assert_eq!(scene.world.status(scene.nodes[0]), Status::Up);
    });
    for line in [
        format!("cannot transfer {}", block(404, 1, 5_000)).as_str(),
        "SHUTDOWN is not supported",
        "balancer bandwidth set to 1234 bytes per second",
    ] {
        assert!(log.contains(line), "{line}: {log}");
    }
}

#[test]
fn command_that_takes_more_than_two_seconds_is_logged() {
    const REPLICAS: u64 = 256;
    let ((), log) = logged(|| {
        let mut plan = Plan::new(1);
        plan.world.disk.hiccup_one_in = 0;
        let scene = Scene::ready(&plan);
        let namenode = &scene.namenodes[0];
        for id in 0..=REPLICAS {
            scene.put(block(id + 1, 1, 0), &content(id, 100), &[0]);
        }
        namenode.queue_command("dn1", 1, 1, invalidate([REPLICAS + 1]));
        scene.world.run_for(Duration::from_secs(5));
        // Each flush now takes at least 400 ms and covers at most 32 deletions.
        let disk = scene.world.disk_of(scene.nodes[0]);
        disk.set_slow(5_000);
        namenode.queue_command("dn1", 1, 2, invalidate(1..=REPLICAS));
        scene.until("the command is delivered", |_| {
            !namenode.has_queued_commands()
        });
        scene.world.run_for(Duration::from_secs(3));
        disk.set_slow(1);
        scene.world.run_for(Duration::from_secs(10));
        assert_eq!(scene.replicas(0), []);
    });
    assert!(log.contains("ms to delete 256 replicas"), "{log}");
    assert!(!log.contains("ms to delete 1 replicas"), "{log}");
}

#[test]
fn heartbeats_and_reports_are_timed_for_each_namenode() {
    let scene = Scene::ready(&Plan::pair(1));
    scene.put(block(1, 1, 0), &content(1, 5_000), &[0]);
    scene.world.run_for(Duration::from_secs(5));
    let times = scene.report_times.borrow();
    let times = times.as_ref().expect("the DataNode has started")();
    let names: Vec<&str> = times.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["nn1", "nn2"]);
    for ((_, times), namenode) in times.iter().zip(&scene.namenodes) {
        assert!(namenode.reported("dn1", block(1, 1, 5_000), ChangeKind::Received));
        let check = |request: &str, histogram: &Histogram| {
            let timed = histogram.buckets.iter().sum::<u64>() as usize;
            // One response may still be on its way.
            let received = namenode.count("dn1", request);
            assert!((timed..=timed + 1).contains(&received), "{request}");
            assert!(histogram.total_us > 0, "{request}");
        };
        check("Heartbeat", &times.heartbeats);
        check("BlockReport", &times.full);
        check("DigestReport", &times.digest);
        check("IncrementalReport", &times.incremental);
    }
}
