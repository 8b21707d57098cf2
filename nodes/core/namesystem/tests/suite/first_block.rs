//! Tests for returning the first block in the create response.

use crate::datanode::{
    BLOCK, NO, Node, YES, abandon, add, assert_replays, cluster, complete, expect_block,
    expect_created, locate, recover_lease, register_nodes, report_received, with_length,
};
use crate::support::{World, client_call, create, create_with_block, reload, root};
use hadal_namesystem::Output;
use hadal_proto::FaultClass;
use hadal_proto::client::{ClientCall, Request, Response};
use hadal_proto::edit::EditOp;
use hadal_types::{BlockState, FormatRange, TxId};

/// If a create requests the first block, the response contains the block that AddBlock would have
/// returned. The create and add-block edits are emitted together, so they need only one journal
/// append. Other creates return no block.
#[test]
fn create_returns_the_first_block_on_request() {
    let (mut world, mut nodes) = cluster();
    let before = world.ns.applied();
    let call = ClientCall {
        seen: before,
        ..client_call(1, 1 << 20, create_with_block("/f"))
    };
    world.submit(&root(), 1 << 30, call);
    let Some(Output::Edits { first, records }) = world.ns.poll_output() else {
        panic!("expected edits as the first output");
    };
    assert_eq!(first, before.next());
    let edits: Vec<hadal_proto::edit::Edit> = records
        .into_iter()
        .map(|record| {
            hadal_proto::decode_versioned(record, FormatRange::KNOWN)
                .expect("the record is a valid edit")
        })
        .collect();
    assert!(
        matches!(
            edits.iter().map(|edit| &edit.op).collect::<Vec<_>>()[..],
            [
                EditOp::Create { .. },
                EditOp::AddBlock { previous: None, .. }
            ]
        ),
        "{edits:?}"
    );
    for (at, edit) in edits.into_iter().enumerate() {
        world.journal.push((TxId(first.0 + at as u64), edit));
    }
    // The reply is held until both edits are committed.
    world.ns.handle_committed(before.next());
    world.pump_without_commit();
    assert!(
        world.answer(1 << 30).is_none(),
        "the reply must wait until the block is durable"
    );
    let at = world.ns.applied();
    world.ns.handle_committed(at);
    world.pump_without_commit();
    let reply = world
        .answer(1 << 30)
        .expect("the reply should be sent after the commit")
        .expect("the create should succeed");
    assert_eq!(reply.txid, at);
    let (status, block) = expect_created(reply.response);
    let block = block.expect("the first block was requested");
    assert_eq!((block.offset, block.block.length), (0, 0));
    assert_eq!(
        block.locations.len(),
        1,
        "expected one location per replica"
    );

    // AddBlock with a different call ID returns the same block.
    assert_eq!(
        expect_block(world.ok(add("/f", status.inode, None))).block,
        block.block
    );
    let last = with_length(block.block, BLOCK);
    report_received(&mut world, &mut nodes, last);
    assert_eq!(
        world.ok(complete("/f", status.inode, Some(last))),
        YES,
        "the file must close without a new block"
    );
    assert_eq!(
        world.stat("/f").expect("the file should exist").length,
        BLOCK
    );

    let (_, none) = expect_created(world.ok(create("/not-asked")));
    assert_eq!(none, None);
    assert!(locate(&mut world, "/not-asked", 0, 1).blocks.is_empty());
}

/// Without DataNodes, the file is still created, and AddBlock reports the error.
#[test]
fn without_datanodes_the_file_is_created_without_a_block() {
    let mut world = World::new();
    let (status, block) = expect_created(world.ok(create_with_block("/f")));
    assert_eq!(block, None);
    assert!(world.stat("/f").is_some());
    let (class, _) = world.fails(add("/f", status.inode, None));
    assert_eq!(class, FaultClass::NoDatanodes);
    assert_eq!(world.ok(complete("/f", status.inode, None)), YES);
    assert_replays(&world);
}

/// A writer with nothing to write abandons the block. The file ends up with no blocks, and the
/// block manager forgets the block.
#[test]
fn empty_file_has_no_blocks_after_close() {
    let (mut world, _nodes) = cluster();
    let (status, block) = expect_created(world.ok(create_with_block("/f")));
    let block = block.expect("the first block was requested").block;
    assert_eq!(
        world.ok(complete("/f", status.inode, None)),
        NO,
        "a block with no replicas must prevent the close"
    );
    assert_eq!(world.ok(abandon("/f", status.inode, block)), Response::Done);
    assert_eq!(world.ok(complete("/f", status.inode, None)), YES);
    assert!(locate(&mut world, "/f", 0, 1).blocks.is_empty());
    assert_eq!(world.ns.blocks().stored(block.id), None);
    assert_replays(&world);
}

/// Overwriting a file removes its blocks, whether or not they were written.
#[test]
fn overwrite_removes_an_unwritten_block() {
    let (mut world, _nodes) = cluster();
    let (_, first) = expect_created(world.ok(create_with_block("/f")));
    let mut repeated = create_with_block("/f");
    let Request::Create { overwrite, .. } = &mut repeated else {
        unreachable!("create_with_block builds a Create request");
    };
    *overwrite = true;
    let (_, second) = expect_created(world.ok(repeated));
    let (first, second) = (
        first.expect("the first create should return a block").block,
        second
            .expect("the second create should return a block")
            .block,
    );
    assert_ne!(first.id, second.id);
    assert_eq!(world.ns.blocks().stored(first.id), None);
    assert!(world.ns.blocks().stored(second.id).is_some());
    assert_replays(&world);
}

/// A retried create returns the file's existing block. This holds on the original NameNode, on a
/// NameNode that replayed the edits, and on a NameNode that loaded an image. The retry writes no
/// edit, even if the original response had no block.
#[test]
fn retried_create_returns_the_same_block() {
    let (mut world, _nodes) = cluster();
    let send_create = |world: &mut World, call| {
        world
            .exchange(&root(), 7, call, create_with_block("/f"))
            .expect("the create should succeed")
    };
    let first = send_create(&mut world, 1);
    let applied = world.ns.applied();
    let repeated = send_create(&mut world, 1);
    assert_eq!(
        repeated, first,
        "the retry must return the same response, including targets"
    );
    assert_eq!(world.ns.applied(), applied);
    let (_, block) = expect_created(first.response);
    let block = block.expect("the first block was requested").block;
    for ns in [world.replayed(), reload(&world.ns)] {
        let mut next = World::active(ns, 2);
        // No DataNode is available yet, but a client with nothing to write still needs to know the
        // block in order to abandon it.
        let early = expect_created(send_create(&mut next, 1).response)
            .1
            .expect("the retry returns the file's only block");
        assert_eq!((early.block, early.locations.len()), (block, 0));
        let mut nodes = register_nodes(&mut next, 3);
        let applied = next.ns.applied();
        let reply = send_create(&mut next, 1);
        assert_eq!((reply.txid, next.ns.applied()), (first.txid, applied));
        let (status, repeated) = expect_created(reply.response);
        let repeated = repeated.expect("the retry returns the file's only block");
        assert_eq!(repeated.block, block);
        assert_eq!(
            repeated.locations.len(),
            1,
            "expected the journaled pipeline"
        );
        // The write completes after the failover.
        let last = with_length(block, 10);
        report_received(&mut next, &mut nodes, last);
        let closed = next
            .exchange(&root(), 7, 2, complete("/f", status.inode, Some(last)))
            .expect("the close should succeed");
        assert_eq!(closed.response, YES);
    }

    let mut empty = World::new();
    let blockless_reply = send_create(&mut empty, 1);
    Node::register(1, &mut empty);
    let applied = empty.ns.applied();
    assert_eq!(
        send_create(&mut empty, 1),
        blockless_reply,
        "the retry must return the original response"
    );
    assert_eq!(empty.ns.applied(), applied);
}

/// Once another client has taken over the file, the original writer's retried create returns no
/// block.
#[test]
fn retried_create_returns_no_block_after_a_takeover() {
    let (mut world, nodes) = cluster();
    let send_create = |world: &mut World| {
        let reply = world
            .exchange(&root(), 7, 1, create_with_block("/f"))
            .expect("the create should succeed");
        expect_created(reply.response).1
    };
    let block = send_create(&mut world)
        .expect("the first block was requested")
        .block;
    world.advance(2_000);
    nodes
        .iter()
        .for_each(|node| drop(node.send_heartbeat(&mut world)));
    world.send(&root(), 8, 1, recover_lease("/f"));
    assert_eq!(send_create(&mut world), None);
    let stored = world
        .ns
        .blocks()
        .stored(block.id)
        .expect("the block still exists");
    assert_ne!(stored.state, BlockState::Complete);
}
