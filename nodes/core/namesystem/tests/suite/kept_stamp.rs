//! Tests for appends whose writer keeps the old generation stamp. The first DataNode requests a new
//! stamp on the writer's behalf.

use crate::append::expect_appended;
use crate::datanode::{
    BLOCK, Node, YES, add, append, assert_replays, cluster, complete, expect_block, locate,
    open_replicated, recover_lease, recoveries, recovery_result, register_nodes, report_received,
    with_length, with_stamp, written,
};
use crate::support::{World, reload, root};
use hadal_proto::Fault;
use hadal_proto::FaultClass::{InvalidArgument, LeaseExpired, NoDatanodes};
use hadal_proto::datanode::{ChangeKind, Request as FromNode, Response as ToNode};
use hadal_types::{Block, DatanodeUuid, GenerationStamp, InodeId};
use std::collections::BTreeSet;

/// Creates `/f` with one partial block and reopens it for append.
fn reopened() -> (World, Vec<Node>, InodeId, Block) {
    let (mut world, mut nodes) = cluster();
    let (inode, blocks) = written(&mut world, &mut nodes, "/f", &[100]);
    world.ok(append("/f", false));
    (world, nodes, inode, blocks[0])
}

/// Begins an append, and returns the block with the generation stamp issued to the DataNode.
fn begin(world: &mut World, node: &Node, block: Block) -> Result<Block, Fault> {
    match node.ask(world, FromNode::BeginAppend { block })? {
        ToNode::NewStamp {
            generation_stamp, ..
        } => Ok(with_stamp(block, generation_stamp)),
        other => panic!("expected a generation stamp, got {other:?}"),
    }
}

fn confirm(world: &mut World, pipeline: &[Node], block: Block, new: Block) -> Result<(), Fault> {
    let request = FromNode::ConfirmAppend {
        block,
        generation_stamp: new.generation_stamp,
        pipeline: pipeline.iter().map(|node| DatanodeUuid(node.id)).collect(),
    };
    pipeline[0].ask(world, request).map(drop)
}

/// Registers DataNodes that report a finalized replica of `block`.
fn holders(world: &mut World, ids: &[u128], block: Block) -> Vec<Node> {
    let mut nodes: Vec<Node> = ids.iter().map(|id| Node::register(*id, world)).collect();
    report_received(world, &mut nodes, block);
    nodes
}

/// Guarantee: a writer may commit an appended block using the stamp it kept, even after a failover.
#[test]
fn writer_can_close_the_file_with_the_old_stamp() {
    let (mut world, mut nodes, inode, old_block) = reopened();
    let new = begin(&mut world, &nodes[0], old_block).unwrap();
    assert_replays(&world);
    for _repeated in 0..2 {
        confirm(&mut world, &nodes[..2], old_block, new).unwrap();
    }
    assert_replays(&world);
    let open = locate(&mut world, "/f", 0, u64::MAX).blocks.remove(0);
    assert_eq!((open.block, open.locations.len()), (new, 2));

    let close = || complete("/f", inode, Some(with_length(old_block, 300)));
    nodes[2].reports(&mut world, ChangeKind::Received, old_block);
    assert_ne!(
        world.ok(close()),
        YES,
        "a stale replica must not allow the file to close"
    );
    report_received(&mut world, &mut nodes[..2], with_length(new, 300));
    assert_eq!(world.ok(close()), YES);
    let closed = locate(&mut world, "/f", 0, u64::MAX).blocks.remove(0);
    assert_eq!(closed.block, with_length(new, 300));
    assert_eq!(closed.locations.len(), 2);
    // Once the file is closed, the old stamp is rejected. A writer that lost its lease to recovery
    // also has an old stamp, and its close must not succeed.
    assert_eq!(world.fails(close()).0, LeaseExpired);
}

#[test]
fn old_stamp_stays_valid_after_failover_or_image_load() {
    let (mut world, nodes, inode, old_block) = reopened();
    let new = begin(&mut world, &nodes[0], old_block).unwrap();
    for ns in [world.replayed(), reload(&world.ns)] {
        let mut next = World::standby(ns);
        next.now = world.now;
        next.activate(2);
        let nodes = register_nodes(&mut next, 3);
        confirm(&mut next, &nodes, old_block, new).unwrap();
        let older = with_stamp(
            with_length(old_block, BLOCK),
            GenerationStamp(old_block.generation_stamp.0 - 1),
        );
        assert_eq!(next.fails(add("/f", inode, Some(older))).0, InvalidArgument);
        expect_block(next.ok(add("/f", inode, Some(with_length(old_block, BLOCK)))));
        let first = locate(&mut next, "/f", 0, 1).blocks[0].block;
        assert_eq!(first, with_length(new, BLOCK));
    }
}

#[test]
fn append_is_not_confirmed_on_one_datanode() {
    let (mut world, nodes, _, old_block) = reopened();
    let new = begin(&mut world, &nodes[0], old_block).unwrap();
    let fault = confirm(&mut world, &nodes[..1], old_block, new).unwrap_err();
    assert!(fault.message.contains(crate::copies::REMEDY), "{fault}");
}

/// Guarantee: the NameNode records the pipeline that the writer really uses.
///
/// While no recorded member is available, a writer is sent to other DataNodes that have the block.
#[test]
fn append_is_confirmed_on_datanodes_outside_the_recorded_pipeline() {
    for ids in [&[4, 5][..], &[1, 4], &[4, 2, 5]] {
        let (mut world, _, inode, old_block) = reopened();
        let mut pipeline = holders(&mut world, ids, old_block);
        let new = begin(&mut world, &pipeline[0], old_block).unwrap();
        confirm(&mut world, &pipeline, old_block, new).unwrap();
        assert_replays(&world);
        let open = locate(&mut world, "/f", 0, u64::MAX).blocks.remove(0);
        let located: BTreeSet<u128> = open.locations.iter().map(|it| it.datanode.0).collect();
        assert_eq!(located, ids.iter().copied().collect());

        report_received(&mut world, &mut pipeline, with_length(new, 300));
        let close = complete("/f", inode, Some(with_length(old_block, 300)));
        assert_eq!(world.ok(close), YES);
    }
}

#[test]
fn append_is_not_confirmed_on_one_datanode_outside_the_recorded_pipeline() {
    let (mut world, _, _, old_block) = reopened();
    let pipeline = holders(&mut world, &[4], old_block);
    let new = begin(&mut world, &pipeline[0], old_block).unwrap();
    let fault = confirm(&mut world, &pipeline, old_block, new).unwrap_err();
    assert!(fault.message.contains(crate::copies::REMEDY), "{fault}");
}

#[test]
fn append_is_not_confirmed_on_datanodes_that_never_reported_the_block() {
    let (mut world, _, _, old_block) = reopened();
    let pipeline = [4, 5].map(|id| Node::register(id, &mut world));
    let new = begin(&mut world, &pipeline[0], old_block).unwrap();
    let fault = confirm(&mut world, &pipeline, old_block, new).unwrap_err();
    assert_eq!(fault.class, NoDatanodes, "{fault}");
}

#[test]
fn a_close_before_the_confirmation_starts_lease_recovery() {
    let (mut world, nodes, inode, old_block) = reopened();
    let new = begin(&mut world, &nodes[0], old_block).unwrap();
    let close = complete("/f", inode, Some(old_block));
    assert_eq!(world.fails(close).0, LeaseExpired);
    let late = confirm(&mut world, &nodes, old_block, new);
    assert_eq!(late.unwrap_err().class, LeaseExpired);
    let (primary, work) = recoveries(&mut world, &nodes).remove(0);
    assert_eq!((work.block, work.locations.len()), (old_block, 3));
    let result = recovery_result(&work, 100);
    nodes[primary].ask(&mut world, result).unwrap();
    let status = world.stat("/f").unwrap();
    assert_eq!((status.length, status.under_construction), (100, false));
}

/// Guarantee: a DataNode gets a stamp for an append only while a client has that block open.
///
/// A writer still has its block token after closing the file or losing the lease, so the NameNode
/// must check that the block is open.
#[test]
fn new_stamp_is_issued_only_while_the_block_is_open() {
    let (mut world, nodes, inode, old_block) = reopened();
    let assert_rejected = |world: &mut World, block| {
        let fault = begin(world, &nodes[0], block).unwrap_err();
        assert_eq!(fault.class, LeaseExpired);
    };
    assert_rejected(&mut world, with_length(old_block, 99));
    assert_eq!(world.ok(complete("/f", inode, Some(old_block))), YES);
    assert_rejected(&mut world, old_block);

    world.ok(append("/f", false));
    let first = begin(&mut world, &nodes[0], old_block).unwrap();
    let second = begin(&mut world, &nodes[1], old_block).unwrap();
    confirm(&mut world, &nodes, old_block, first).unwrap();
    assert_rejected(&mut world, old_block);
    let competing = confirm(&mut world, &nodes[1..], old_block, second);
    assert_eq!(competing.unwrap_err().class, LeaseExpired);

    let recover = recover_lease("/f");
    world.call_as(&root(), 2, recover).unwrap();
    assert_rejected(&mut world, first);
}

/// Writers that keep their generation stamp never add DataNodes to a short pipeline. The append
/// pipeline must therefore include DataNodes whose reports are still in flight, or a series of
/// back-to-back appends would shrink it to a single replica.
#[test]
fn append_includes_datanodes_with_reports_in_flight() {
    let (mut world, mut nodes) = cluster();
    let inode = open_replicated(&mut world, "/f");
    let block = with_length(expect_block(world.ok(add("/f", inode, None))).block, 100);
    report_received(&mut world, &mut nodes[..1], block);
    assert_eq!(world.ok(complete("/f", inode, Some(block))), YES);
    let (reopened, ..) = expect_appended(world.ok(append("/f", false)));
    assert_eq!(
        reopened
            .expect("the partial block was reopened")
            .locations
            .len(),
        3
    );
}
