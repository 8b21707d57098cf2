//! Tests for block recovery with real DataNodes.

use super::scene::{Namenode, Plan, Scene, Writer, block, claim, content};
use hadal_proto::FaultClass;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::datanode::{Action, ChangeKind, RecoveryWork, Request};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{self, WriteStage};
use hadal_types::{BlockId, BlockPoolId, GenerationStamp, HaState, ReplicaState};
use sim::{Crash, DiskFault};
use std::path::Path;
use std::time::Duration;

const ID: u64 = 1;

struct Commit {
    recovery_id: GenerationStamp,
    length: u64,
    nodes: Vec<ReplicaTarget>,
    delete: bool,
}

fn commits(namenode: &Namenode) -> Vec<Commit> {
    let received = namenode.received.borrow();
    received
        .iter()
        .filter_map(|(_, request)| match request {
            Request::CommitBlockSynchronization {
                block,
                recovery_id,
                length,
                nodes,
                delete,
                ..
            } if *block == BlockId(ID) => Some(Commit {
                recovery_id: *recovery_id,
                length: *length,
                nodes: nodes.clone(),
                delete: *delete,
            }),
            _ => None,
        })
        .collect()
}

fn recover(
    scene: &Scene,
    namenode: usize,
    sequence: u64,
    recovery_id: u64,
    truncate_to: Option<u64>,
) {
    let locations: Vec<usize> = (0..scene.nodes.len()).collect();
    let work = RecoveryWork {
        has_missing_member: false,
        with_all_disks: Vec::new(),
        block: block(ID, 1, 0),
        recovery_id: GenerationStamp(recovery_id),
        locations: scene.targets(&locations),
        truncate_to,
        upgrade: None,
        source: None,
        foreign: Vec::new(),
        group: None,
        pipeline: None,
    };
    let action = Action::RecoverBlock { work: vec![work] };
    scene.namenodes[namenode].queue_command("dn1", 1, sequence, action);
}

#[track_caller]
fn committed(scene: &Scene, namenode: usize) -> Commit {
    scene.until("the recovery is committed", |scene| {
        !commits(&scene.namenodes[namenode]).is_empty()
    });
    commits(&scene.namenodes[namenode])
        .pop()
        .expect("the NameNode should have received a commit")
}

#[track_caller]
fn assert_recovered(scene: &Scene, nodes: &[usize], stamp: u64, data: &[u8]) {
    for node in nodes {
        let replica = scene.replica(*node, ID).expect("the replica should exist");
        assert_eq!(replica.block, block(ID, stamp, data.len() as u64));
        assert_eq!(replica.state, ReplicaState::Finalized);
        assert!(scene.read(*node, ID).is_ok_and(|bytes| bytes == data));
        let name = format!("dn{}", node + 1);
        scene.until("told", |scene| {
            scene.namenodes[0].reported(&name, replica.block, ChangeKind::Received)
        });
    }
}

/// Guarantee: block recovery makes the replicas identical.
///
/// Recovery freezes the open replicas, brings them to the flushed length and stops their writer.
#[test]
fn recovery_synchronizes_open_replicas_and_stops_writer() {
    for length in [1_535, 40_000] {
        let scene = Scene::ready(&Plan::new(3));
        let data = content(4, length);
        let writer = scene.begin(block(ID, 1, 0), &[0, 1, 2], &data, FrameKind::Flush);
        recover(&scene, 0, 1, 9, None);
        let commit = committed(&scene, 0);
        assert_eq!(commit.recovery_id, GenerationStamp(9));
        assert_eq!((commit.length, commit.delete), (length as u64, false));
        assert_eq!(commit.nodes.len(), 3);
        assert_recovered(&scene, &[0, 1, 2], 9, &data);
        let sent = scene.send(writer, &content(4, length + 600), length, FrameKind::Finish);
        assert!(sent.is_err(), "the frozen replica should reject the writer");
        assert_recovered(&scene, &[0, 1, 2], 9, &data);
    }
}

/// Guarantee: dead or unresponsive nodes delay a recovery by at most its timeout.
#[test]
fn recovery_skips_dead_and_unresponsive_nodes() {
    let scene = Scene::ready(&Plan::new(3));
    let data = content(4, 3_000);
    let _writer = scene.begin(block(ID, 1, 0), &[0, 1, 2], &data, FrameKind::Flush);
    scene.world.crash(scene.nodes[1], Crash::Process);
    scene.world.pause(scene.nodes[2]);
    recover(&scene, 0, 1, 9, None);
    let commit = committed(&scene, 0);
    let names: Vec<&str> = commit.nodes.iter().map(|node| node.name.as_str()).collect();
    assert_eq!((names, commit.length), (vec!["dn1"], 3_000));
    assert_recovered(&scene, &[0], 9, &data);
}

#[test]
fn restarted_replicas_take_part_if_they_have_all_bytes() {
    for restarted in [&[1][..], &[0, 1][..]] {
        let scene = Scene::ready(&Plan::new(2));
        let data = content(4, 3_000);
        let writer = scene.begin(block(ID, 1, 0), &[0, 1], &data, FrameKind::Sync);
        for node in restarted {
            scene.world.crash(scene.nodes[*node], Crash::Power);
            scene.world.restart(scene.nodes[*node]);
        }
        drop(writer);
        scene.until("the restarted DataNodes register again", |scene| {
            restarted.iter().all(|node| {
                scene.namenodes[0].count(&format!("dn{}", node + 1), "BlockReport") >= 2
            })
        });
        for node in restarted {
            let replica = scene
                .replica(*node, ID)
                .expect("the replica should survive the restart");
            assert_eq!(replica.state, ReplicaState::Rwr);
        }
        recover(&scene, 0, 1, 9, None);
        let commit = committed(&scene, 0);
        assert_eq!(commit.length, 3_000);
        assert_eq!(commit.nodes.len(), 2);
        assert_recovered(&scene, &[0, 1], 9, &data);
    }
}

/// Guarantee: when two recoveries compete, only the newer one commits.
///
/// A node silently abandons its recovery if another node is running a recovery with a higher ID. A
/// later recovery with an even higher ID succeeds.
#[test]
fn preempted_recovery_commits_nothing() {
    let scene = Scene::ready(&Plan::new(2));
    let data = content(4, 3_000);
    let _writer = scene.begin(block(ID, 1, 0), &[0, 1], &data, FrameKind::Flush);
    // The second node leads its own recovery, which the first node does not know about.
    let work = RecoveryWork {
        has_missing_member: false,
        with_all_disks: Vec::new(),
        block: block(ID, 1, 0),
        recovery_id: GenerationStamp(20),
        locations: scene.targets(&[1]),
        truncate_to: Some(5_000),
        upgrade: None,
        source: None,
        foreign: Vec::new(),
        group: None,
        pipeline: None,
    };
    let action = Action::RecoverBlock { work: vec![work] };
    scene.namenodes[0].queue_command("dn2", 1, 1, action);
    scene.until("the replica is frozen for the other recovery", |scene| {
        scene
            .replica(1, ID)
            .expect("the replica should exist")
            .state
            == ReplicaState::Rur
    });
    recover(&scene, 0, 1, 9, None);
    scene.world.run_for(Duration::from_secs(10));
    assert!(commits(&scene.namenodes[0]).is_empty());
    recover(&scene, 0, 2, 21, None);
    assert_eq!(committed(&scene, 0).nodes.len(), 2);
    assert_recovered(&scene, &[0, 1], 21, &data);
}

/// No node has any data for the block, so the block is removed.
#[test]
fn recovery_drops_empty_block() {
    let scene = Scene::ready(&Plan::new(2));
    let _writer = scene
        .open(block(ID, 1, 0), WriteStage::Create, &[0, 1])
        .expect("pipeline setup should succeed");
    recover(&scene, 0, 1, 9, None);
    let commit = committed(&scene, 0);
    assert!(commit.delete && commit.length == 0 && commit.nodes.is_empty());
}

/// A truncate shortens every replica to the length that the NameNode specifies.
#[test]
fn truncate_shortens_every_replica() {
    for (length, new_length) in [(5_000, 1_535), (70_000, 33_000)] {
        let scene = Scene::ready(&Plan::new(2));
        let data = content(4, length);
        scene.put(block(ID, 1, 0), &data, &[0, 1]);
        recover(&scene, 0, 1, 9, Some(new_length as u64));
        let commit = committed(&scene, 0);
        assert_eq!((commit.length, commit.nodes.len()), (new_length as u64, 2));
        assert_recovered(&scene, &[0, 1], 9, &data[..new_length]);
    }
}

/// The recovery is committed to whichever NameNode is active once the replicas have been
/// synchronized.
#[test]
fn recovery_commits_to_new_active_after_failover() {
    let scene = Scene::ready(&Plan::pair(2));
    let data = content(4, 3_000);
    let _writer = scene.begin(block(ID, 1, 0), &[0, 1], &data, FrameKind::Flush);
    // The paused node makes the recovery wait for its timeout, which leaves time for a failover.
    scene.world.pause(scene.nodes[1]);
    recover(&scene, 0, 1, 9, None);
    scene.until("the recovery is running", |scene| {
        scene
            .replica(0, ID)
            .expect("the replica should exist")
            .state
            == ReplicaState::Rur
    });
    *scene.namenodes[0].claim.borrow_mut() = claim(HaState::Standby, 0, 0);
    *scene.namenodes[1].claim.borrow_mut() = claim(HaState::Active, 2, 20);
    assert_eq!(committed(&scene, 1).length, 3_000);
    assert!(commits(&scene.namenodes[0]).is_empty());
}

/// Only a DataNode may freeze a replica for recovery.
#[test]
fn only_datanodes_may_start_replica_recovery() {
    let scene = Scene::ready(&Plan::new(1));
    scene.put(block(ID, 1, 0), &content(4, 100), &[0]);
    let request = transfer::Request::InitReplicaRecovery {
        pool: BlockPoolId("BP-test".into()),
        block: block(ID, 1, 0),
        recovery_id: GenerationStamp(9),
        source: None,
        accepts_damage: true,
        expects_all_disks: false,
    };
    let result = scene.call(0, request);
    assert_eq!(
        result.err().map(|fault| fault.class),
        Some(FaultClass::Forbidden)
    );
    assert_eq!(
        scene
            .replica(0, ID)
            .expect("the replica should exist")
            .state,
        ReplicaState::Finalized
    );
}

const SOURCE: u64 = 2;

/// Tells the first node to fill the block with the first `length` bytes of [`SOURCE`].
fn recover_copy(scene: &Scene, sequence: u64, recovery_id: u64, length: u64) {
    let locations: Vec<usize> = (0..scene.nodes.len()).collect();
    let work = RecoveryWork {
        has_missing_member: false,
        with_all_disks: Vec::new(),
        block: block(ID, 5, length),
        recovery_id: GenerationStamp(recovery_id),
        locations: scene.targets(&locations),
        truncate_to: Some(length),
        upgrade: None,
        source: Some(block(SOURCE, 1, 70_000)),
        foreign: Vec::new(),
        group: None,
        pipeline: None,
    };
    let action = Action::RecoverBlock { work: vec![work] };
    scene.namenodes[0].queue_command("dn1", 1, sequence, action);
}

/// A repeated attempt succeeds, and an attempt that arrives late changes nothing.
#[test]
fn copy_on_truncate_keeps_the_source_and_can_be_repeated() {
    for length in [1, 4_096, 33_001, 69_999] {
        let scene = Scene::ready(&Plan::new(2));
        let data = content(4, 70_000);
        scene.put(block(SOURCE, 1, 0), &data, &[0, 1]);
        for (sequence, recovery_id, expected) in [(1, 7, 7), (2, 9, 9), (3, 8, 9)] {
            recover_copy(&scene, sequence, recovery_id, length);
            scene.world.run_for(Duration::from_secs(10));
            let commit = committed(&scene, 0);
            assert_eq!(commit.recovery_id, GenerationStamp(expected));
            assert_eq!((commit.length, commit.nodes.len()), (length, 2));
            assert_recovered(&scene, &[0, 1], expected, &data[..length as usize]);
        }
        assert!(scene.read(0, SOURCE).is_ok_and(|bytes| bytes == data));
    }
}

#[test]
fn copy_on_truncate_skips_missing_and_corrupt_sources() {
    let scene = Scene::ready(&Plan::new(3));
    recover_copy(&scene, 1, 8, 33_001);
    scene.world.run_for(Duration::from_secs(10));
    assert!(
        commits(&scene.namenodes[0]).is_empty(),
        "the block must not be dropped"
    );
    let data = content(4, 70_000);
    scene.put(block(SOURCE, 1, 0), &data, &[0, 1]);
    let replica = scene.replica(0, SOURCE).expect("the source should exist");
    let disk = scene.world.disk_of(scene.nodes[0]);
    assert!(disk.flip_bit(Path::new(&replica.file), (replica.file_offset + 700) * 8));
    recover_copy(&scene, 2, 9, 33_001);
    assert_eq!(committed(&scene, 0).nodes.len(), 1);
    assert_recovered(&scene, &[1], 9, &data[..33_001]);
    assert!(scene.replica(0, ID).is_none());
    scene.until("the corrupt source is reported", |scene| {
        scene.namenodes[0].count("dn1", "ReportBadBlocks") > 0
    });
}

/// Until a truncation is durable, the old header still marks the data as settled, so the next
/// process reads it with direct I/O. The simulated disk panics if such a page is dirty.
#[test]
fn truncation_does_not_rewrite_settled_data() {
    let data = content(4, 70_000);
    let mut has_read_old_version = false;
    for step in 0.. {
        let scene = Scene::ready(&Plan::new(1));
        scene.put(block(ID, 1, 0), &data, &[0]);
        scene.world.run_for(Duration::from_secs(1));
        let disk = scene.world.disk_of(scene.nodes[0]);
        let written = disk.disk_counters().bytes_written;
        disk.fail_op(
            disk.operations() + step,
            DiskFault::CrashAfter(Crash::Process),
        );
        recover(&scene, 0, 1, 9, Some(33_000));
        scene.world.run_for(Duration::from_secs(1));
        if disk.cancel_planned_faults() > 0 {
            assert_recovered(&scene, &[0], 9, &data[..33_000]);
            break;
        }
        let has_written = disk.disk_counters().bytes_written > written;
        scene.world.restart(scene.nodes[0]);
        scene.world.run_for(Duration::from_secs(2));
        let read = scene.read(0, ID).unwrap();
        assert!(read == data || read == data[..33_000], "step {step}");
        has_read_old_version |= has_written && read == data;
    }
    assert!(has_read_old_version);
}

/// Starts the recovery of a node's replica of block 1. Returns its length, or 0 if there is none.
pub(super) fn frozen_length(scene: &Scene, node: usize) -> usize {
    let freeze = transfer::Request::InitReplicaRecovery {
        pool: BlockPoolId("BP-test".into()),
        block: block(ID, 1, 0),
        recovery_id: GenerationStamp(9),
        source: None,
        accepts_damage: true,
        expects_all_disks: false,
    };
    match scene.call_as_datanode(node, freeze) {
        Ok(transfer::Response::ReplicaInfo { info }) => {
            info.map_or(0, |it| it.block.length as usize)
        }
        other => panic!("{other:?}"),
    }
}

/// Writes `data` to two nodes, of which the first is stuck in a sync. Returns the writer, and the
/// number of bytes that the second node shows to readers meanwhile.
fn write_during_slow_sync(scene: &Scene, data: &[u8], slowdown: u64) -> (Writer, usize) {
    let writer = scene.begin(block(ID, 1, 0), &[0, 1], &data[..100], FrameKind::Sync);
    scene.world.disk_of(scene.nodes[0]).set_slow(slowdown);
    let (writer, _) = scene
        .push(writer, &data[..200], 100, FrameKind::Sync)
        .unwrap();
    assert!((0..100).any(|_| scene.read(1, ID).is_ok_and(|read| read == data[..200])));
    let (writer, _) = scene.push(writer, data, 200, FrameKind::Flush).unwrap();
    scene.world.run_for(Duration::from_millis(20));
    let shown = scene.read(1, ID).unwrap().len();
    assert_eq!(shown, 200, "bytes were forwarded before they were stored");
    (writer, shown)
}

/// What the next node has shown must not vanish if the block is then recovered.
#[test]
fn recovery_keeps_bytes_that_were_forwarded_during_a_slow_sync() {
    let scene = Scene::ready(&Plan::new(2));
    let (_writer, shown) = write_during_slow_sync(&scene, &content(5, 20_000), 1_000);
    let [first, second] = [0, 1].map(|node| frozen_length(&scene, node));
    assert!(first >= second && second >= shown);
}

#[test]
fn recovery_keeps_bytes_that_a_stalled_node_forwarded() {
    let (scene, data) = (Scene::ready(&Plan::new(2)), content(5, 20_000));
    drop(write_during_slow_sync(&scene, &data, 10_000));
    scene.world.run_for(Duration::from_secs(5));
    scene.world.disk_of(scene.nodes[0]).set_slow(1);
    scene.world.run_for(Duration::from_secs(60));
    let shown = scene.read(1, ID).unwrap().len();
    recover(&scene, 0, 1, 9, None);
    let length = committed(&scene, 0).length as usize;
    assert!(length >= shown.max(200), "{length} of {shown} bytes");
    assert_recovered(&scene, &[0], 9, &data[..length]);
}

/// Syncs `data` to three nodes, flips a bit at each node's offset, and recovers the block.
fn recover_after_rot(data: &[u8], offsets: &[u64], restarts: bool) -> (Scene, Commit) {
    let scene = Scene::ready(&Plan::new(3));
    drop(scene.begin(block(ID, 1, 0), &[0, 1, 2], data, FrameKind::Sync));
    for (node, offset) in offsets.iter().enumerate() {
        let replica = scene.replica(node, ID).unwrap();
        let disk = scene.world.disk_of(scene.nodes[node]);
        assert!(disk.flip_bit(Path::new(&replica.file), (replica.file_offset + offset) * 8));
    }
    for node in scene.nodes.iter().filter(|_| restarts) {
        scene.world.crash(*node, Crash::Power);
        scene.world.restart(*node);
    }
    scene.world.run_for(Duration::from_secs(10));
    recover(&scene, 0, 1, 9, None);
    let commit = committed(&scene, 0);
    (scene, commit)
}

#[test]
fn recovery_keeps_every_byte_that_escaped_bit_rot_on_some_node() {
    for (length, restarts) in [
        (8_000, false),
        (8_000, true),
        (70_000, false),
        (70_000, true),
    ] {
        let data = content(4, length);
        for offsets in [&[5_000][..], &[100, 5_000], &[5_000, 100, 7_000]] {
            let (scene, commit) = recover_after_rot(&data, offsets, restarts);
            assert_eq!((commit.length, commit.nodes.len()), (length as u64, 3));
            assert_recovered(&scene, &[0, 1, 2], 9, &data);
        }
    }
}

#[test]
fn bit_rot_that_no_replica_escaped_is_reported_instead_of_cut_off() {
    for restarts in [false, true] {
        let (scene, commit) = recover_after_rot(&content(4, 70_000), &[5_000; 3], restarts);
        assert_eq!(commit.length, 70_000);
        scene.until("the damage is reported", |scene| {
            scene.namenodes[0].count("dn1", "ReportBadBlocks") > 0
        });
    }
}
