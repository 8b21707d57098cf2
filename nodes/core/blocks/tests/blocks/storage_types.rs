//! Tests for placing and moving replicas according to storage policies.

use crate::world::{World, config, with_length};
use hadal_blocks::PlacementRequest;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::datanode::{Action, ChangeKind, Request};
use hadal_proto::storage::StoragePolicy::{self, AllSsd, Cold, Hot, OneSsd, Warm};
use hadal_proto::storage::StorageType::{self, Archive, Disk, Ssd};
use hadal_types::{Block, StorageUuid};

/// Adds an empty volume to each of these DataNodes, which start out with one DISK.
pub(crate) fn add_volumes(w: &mut World, dns: &[usize], storage_type: StorageType) {
    for &dn in dns {
        let node = &mut w.dns[dn];
        let storage = StorageUuid(node.storages[0].0 + 1_000 * node.storages.len() as u128);
        node.types.resize(node.storages.len(), Disk);
        node.types.push(storage_type);
        node.storages.push(storage);
        w.heartbeat(dn);
        let mut request = w.part(dn, 0, 1, World::packed(&[]));
        if let Request::BlockReport { report } = &mut request {
            report.storage = storage;
        }
        w.call(dn, request).unwrap();
    }
}

fn types(targets: &[ReplicaTarget]) -> Vec<StorageType> {
    let mut types: Vec<_> = targets.iter().map(|it| it.storage_type).collect();
    types.sort();
    types
}

fn place(w: &mut World, policy: StoragePolicy) -> Result<Vec<StorageType>, String> {
    let request = PlacementRequest {
        count: 3,
        block_size: 100,
        policy,
        ..PlacementRequest::default()
    };
    let targets = w.m.choose_targets(&request).map_err(|it| it.to_string())?;
    Ok(types(&targets))
}

/// Carries out transfers, checks that the block never loses a replica or a rack, and returns the
/// types that it ends up on.
fn settle(w: &mut World, block: Block) -> Vec<StorageType> {
    let (live, racks) = (w.live(block.id), w.m.racks_of(block.id).len());
    for _ in 0..20 {
        w.round();
        for dn in 0..w.dns.len() {
            for action in w.execute(dn) {
                let Action::Transfer { work } = action else {
                    continue;
                };
                for target in work.into_iter().flat_map(|it| it.targets) {
                    w.received_on(target.name[2..].parse().unwrap(), target.storage, block);
                    assert!(w.live(block.id) >= live && w.m.racks_of(block.id).len() >= racks);
                }
            }
        }
    }
    types(&w.m.locate(block.id, None).unwrap().locations)
}

#[test]
fn new_blocks_use_the_policy_or_its_fallbacks() {
    let mut w = World::active(config(), &["/a"; 3]);
    assert_eq!(place(&mut w, Warm).unwrap(), [Disk; 3]);
    assert!(place(&mut w, Cold).unwrap_err().contains("storage policy"));
    add_volumes(&mut w, &[0, 1], Ssd);
    add_volumes(&mut w, &[0, 1, 2], Archive);
    assert_eq!(place(&mut w, Hot).unwrap(), [Disk; 3]);
    assert_eq!(place(&mut w, Cold).unwrap(), [Archive; 3]);
    assert_eq!(place(&mut w, Warm).unwrap(), [Disk, Archive, Archive]);
    assert_eq!(place(&mut w, OneSsd).unwrap(), [Ssd, Disk, Disk]);
    assert_eq!(place(&mut w, AllSsd).unwrap(), [Ssd, Ssd, Disk]);
}

#[test]
fn replica_on_an_unplanned_type_is_shown_there_and_moves_once_complete() {
    let mut w = World::active(config(), &["/a"; 2]);
    add_volumes(&mut w, &[0, 1], Ssd);
    let mut open = w.allocate(2);
    w.m.set_storage_policy(open.id, Some(AllSsd));
    let planned: Vec<_> = w.dns.iter().map(|dn| (dn.uuid, dn.storages[1])).collect();
    let pipeline = w.m.pipeline_members(&w.m.targets_of(&planned));
    w.m.set_pipeline(open.id, pipeline.into());
    w.change_now(0, ChangeKind::Receiving, open);
    assert_eq!(
        types(&w.m.locate(open.id, None).unwrap().locations),
        [Ssd, Disk]
    );

    // A pipeline recovery makes the report outdated, but does not move the replica.
    open.generation_stamp.0 = w.new_stamp();
    w.update(open);
    assert_eq!(
        types(&w.m.locate(open.id, None).unwrap().locations),
        [Ssd, Disk]
    );

    let done = with_length(open, 9);
    w.received(0, done);
    w.received_on(1, planned[1].1, done);
    w.complete(done);
    assert_eq!(settle(&mut w, done), [Ssd; 2]);
}

#[test]
fn replicas_move_within_their_datanodes_once_the_type_appears() {
    let mut w = World::active(config(), &["/a"; 3]);
    let block = w.stored_on(3, &[0, 1, 2]);
    w.m.set_storage_policy(block.id, Some(Cold));
    assert_eq!(settle(&mut w, block), [Disk; 3]);
    assert_eq!(w.m.misplaced_blocks(), 1);
    add_volumes(&mut w, &[0, 1, 2], Archive);
    assert_eq!(settle(&mut w, block), [Archive; 3]);
    w.m.pause_moves(true);
    w.m.set_storage_policy(block.id, Some(Warm));
    assert_eq!(settle(&mut w, block), [Archive; 3]);
    w.m.pause_moves(false);
    assert_eq!(settle(&mut w, block), [Disk, Archive, Archive]);
    assert_eq!(w.m.misplaced_blocks(), 0);
}

#[test]
fn moves_to_other_datanodes_keep_the_rack_spread() {
    let mut w = World::active(config(), &["/a", "/b", "/b", "/b", "/a"]);
    add_volumes(&mut w, &[2, 3], Archive);
    let block = w.stored_on(2, &[0, 1]);
    w.m.set_storage_policy(block.id, Some(Cold));
    assert_eq!(settle(&mut w, block), [Disk, Archive]);
    add_volumes(&mut w, &[4], Archive);
    assert_eq!(settle(&mut w, block), [Archive; 2]);
}

#[test]
fn moves_to_other_datanodes_keep_two_availability_zones() {
    let mut w = World::active(config(), &["/a/1", "/b/1", "/b/2", "/b/3", "/c/1"]);
    add_volumes(&mut w, &[2, 3], Archive);
    let block = w.stored_on(2, &[0, 1]);
    w.m.set_storage_policy(block.id, Some(Cold));
    assert_eq!(settle(&mut w, block), [Disk, Archive]);
    assert!(w.m.racks_of(block.id).contains_key("/a/1"));
    assert_eq!(w.copies(5), 0);
    add_volumes(&mut w, &[4], Archive);
    assert_eq!(settle(&mut w, block), [Archive; 2]);
    assert!(w.m.racks_of(block.id).contains_key("/c/1"));
}

#[test]
fn redundancy_is_restored_even_if_the_policy_cannot_be_satisfied() {
    let mut w = World::active(config(), &["/a"; 3]);
    add_volumes(&mut w, &[2], Archive);
    let block = w.stored_on(3, &[0]);
    w.m.set_storage_policy(block.id, Some(Cold));
    assert_eq!(settle(&mut w, block), [Disk, Disk, Archive]);
}

/// Returns whether a block's last replica gets deleted if the other one moves between volumes after
/// its own deletion was sent. A previous active NameNode may have requested such a move.
fn loses_the_block_in_a_late_move() -> bool {
    let mut w = World::active(config(), &["/a"; 2]);
    add_volumes(&mut w, &[0], Archive);
    let block = w.stored_on(1, &[0, 1]);
    w.m.set_storage_policy(block.id, Some(Cold));
    assert_eq!(w.deletions(0), [block]);
    let archive = w.dns[0].storages[1];
    w.received_on(0, archive, block);
    w.deleted(0, block);
    !w.deletions(1).is_empty()
}

#[test]
fn an_excess_replica_stays_excess_when_it_moves() {
    assert!(!loses_the_block_in_a_late_move());
}

#[cfg(planted_faults)]
#[test]
fn planted_forget_excess_on_move_loses_the_block() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::ForgetExcessOnMove]);
    assert!(loses_the_block_in_a_late_move());
}

#[test]
fn excess_replicas_are_kept_until_policies_are_known() {
    let mut w = World::active(config(), &["/a"; 3]);
    let block = w.stored_on(3, &[0, 1, 2]);
    w.m.pause_moves(true);
    w.set_replication(block.id, 1);
    assert_eq!(settle(&mut w, block), [Disk; 3]);
    w.m.pause_moves(false);
    assert_eq!(settle(&mut w, block), [Disk]);
}

#[test]
fn block_without_a_policy_stays_and_is_repaired_on_its_type() {
    let mut w = World::active(config(), &["/a"; 3]);
    add_volumes(&mut w, &[0, 1, 2], Archive);
    let block = w.stored_on(2, &[0, 1]);
    w.m.set_storage_policy(block.id, Some(Cold));
    assert_eq!(settle(&mut w, block), [Archive; 2]);
    w.m.set_storage_policy(block.id, None);
    w.set_replication(block.id, 3);
    assert_eq!(settle(&mut w, block), [Archive; 3]);
    assert_eq!(w.m.misplaced_blocks(), 0);
}

#[test]
fn excess_mark_from_an_earlier_term_deletes_nothing_when_its_replica_moves() {
    let mut w = World::active(config(), &["/a"; 2]);
    add_volumes(&mut w, &[0, 1], Disk);
    let blocks: Vec<_> = (0..1_200).map(|_| w.stored_on(1, &[0, 1])).collect();
    w.m.become_standby(w.now, hadal_types::HaState::Standby);
    w.m.become_active(w.now, hadal_types::Epoch(9));
    let block = *blocks.iter().find(|it| w.live(it.id) == 1).unwrap();
    for dn in 0..2 {
        w.received_on(dn, w.dns[dn].storages[1], block);
    }
    assert_eq!(w.m.stats().pending_deletion, 0, "deleted too early");
    w.run_due();
    assert_eq!((w.live(block.id), w.m.stats().pending_deletion), (2, 0));
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "deleted too early")]
fn planted_deletion_during_a_promotion_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::DecideDuringPromotion]);
    excess_mark_from_an_earlier_term_deletes_nothing_when_its_replica_moves();
}
