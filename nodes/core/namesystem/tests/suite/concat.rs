//! Tests that `concat` enforces the HDFS rules and moves the source blocks to the target.

use crate::datanode::{
    BLOCK, NO, add, assert_replays, cluster, complete, expect_block, locate, open_replicated,
    register_nodes, report_received, truncate, with_length, written,
};
use crate::support::{World, chmod, concat, config, create_sized, delete, root, set_replication};
use hadal_namesystem::{Caller, NamesystemConfig};
use hadal_proto::FaultClass::{AccessDenied, InvalidArgument, IsDirectory, NotFound};
use hadal_proto::client::Response;
use hadal_types::BlockId;

/// The source blocks are appended to the target in order and take on its replication factor.
/// Partial blocks stay partial, and the source files are removed.
#[test]
fn concat_moves_the_blocks() {
    let (mut world, mut nodes) = cluster();
    let (_, a) = written(&mut world, &mut nodes, "/d/a", &[BLOCK, 10]);
    let (_, b) = written(&mut world, &mut nodes, "/d/b", &[20]);
    let (_, c) = written(&mut world, &mut nodes, "/d/c", &[BLOCK, BLOCK, 30]);
    world.ok(set_replication("/d/c", 1));
    let before = world.journal.len();
    assert_eq!(world.ok(concat("/d/a", &["/d/c", "/d/b"])), Response::Done);
    assert_eq!(
        world.journal.len(),
        before + 1,
        "concat must write exactly one edit"
    );
    assert_eq!(world.names("/d"), ["a"]);
    let located = locate(&mut world, "/d/a", 0, u64::MAX);
    let ids: Vec<BlockId> = located.blocks.iter().map(|found| found.block.id).collect();
    let expected: Vec<BlockId> = [a, c, b].iter().flatten().map(|block| block.id).collect();
    assert_eq!(ids, expected);
    assert_eq!(located.file_length, 3 * BLOCK + 60);
    let middle = locate(&mut world, "/d/a", BLOCK + 15, 1);
    assert_eq!(middle.blocks[0].offset, BLOCK + 10);
    for id in &ids {
        let stored = world.ns.blocks().stored(*id).unwrap();
        assert_eq!((stored.inode, stored.replication), (located.inode, 3));
    }
    assert_eq!(world.ns.blocks().stats().blocks, ids.len() as u64);
    assert_replays(&world);
    // Truncate in the middle of a block that came from a source.
    assert_eq!(world.ok(truncate("/d/a", BLOCK + 10 + BLOCK + 1)), NO);
    assert_replays(&world);
    world.ok(delete("/d", true));
    world.advance(100);
    assert_eq!(world.ns.blocks().stats().blocks, 0);
}

/// Each rejection uses the same message as HDFS and changes nothing.
#[test]
fn concat_rejects_invalid_requests() {
    let (mut world, mut nodes) = cluster();
    for path in ["/d/a", "/d/b", "/e/c"] {
        written(&mut world, &mut nodes, path, &[10]);
    }
    world.touch("/d/empty");
    open_replicated(&mut world, "/d/open");
    world.ok(create_sized("/d/large", 3, 2 * BLOCK));
    let inode = world.stat("/d/large").unwrap().inode;
    let block = expect_block(world.ok(add("/d/large", inode, None)));
    let block = with_length(block.block, 5);
    report_received(&mut world, &mut nodes, block);
    world.ok(complete("/d/large", inode, Some(block)));
    let edits = world.ns.applied();
    world.assert_fails(concat("/d/none", &["/d/b"]), NotFound, "does not exist");
    world.assert_fails(concat("/d", &["/d/b"]), IsDirectory, "not a file");
    world.assert_fails(concat("/d/a", &["/d/none"]), NotFound, "does not exist");
    world.assert_fails(concat("/d/a", &["/e"]), IsDirectory, "not a file");
    for (request, text) in [
        (concat("", &["/d/b"]), "Target file name is empty"),
        (concat("/d/a", &[]), "No sources given"),
        (concat("/d/a", &[".reserved/raw/d/b"]), "Absolute path"),
        (
            concat("/d/a", &["/e/c"]),
            "is not in the same directory with the target",
        ),
        (
            concat("/d/a", &["/d/b", "/d/a"]),
            "is the same with the target file",
        ),
        (
            concat("/d/a", &["/d/b", "/d/b"]),
            "at least two of the source files are the same",
        ),
        (
            concat("/d/a", &["/d/empty"]),
            "source file /d/empty is invalid or empty",
        ),
        (
            concat("/d/a", &["/d/open"]),
            "source file /d/open is invalid or empty or underConstruction",
        ),
        (
            concat("/d/open", &["/d/a"]),
            "target file /d/open is under construction",
        ),
        (
            concat("/d/a", &["/d/large"]),
            "greater than the target file's preferred block size",
        ),
    ] {
        world.assert_fails(request, InvalidArgument, text);
    }
    let alice = Caller::user("alice", &["staff"]);
    let assert_denied = |world: &mut World| {
        let fault = world.call_as(&alice, 5, concat("/d/a", &["/d/b"]));
        assert_eq!(fault.unwrap_err().class, AccessDenied);
    };
    assert_denied(&mut world);
    // Write permission on the target is not enough, because the sources are read and removed from
    // their directory.
    world.ok(chmod("/d/a", 0o666));
    assert_denied(&mut world);
    world.ok(chmod("/d", 0o777));
    world.ok(chmod("/d/b", 0o600));
    assert_denied(&mut world);
    assert_eq!(world.names("/d"), ["a", "b", "empty", "large", "open"]);
    assert!(world.ns.applied().0 > edits.0);
    world.ok(chmod("/d/b", 0o644));
    let allowed = world.call_as(&alice, 5, concat("/d/a", &["/d/b"]));
    assert_eq!(allowed, Ok(Response::Done));
}

#[test]
fn a_retried_concat_runs_once() {
    let (mut world, mut nodes) = cluster();
    for path in ["/a", "/b"] {
        written(&mut world, &mut nodes, path, &[10]);
    }
    for _ in 0..2 {
        assert_eq!(
            world
                .exchange(&root(), 3, 8, concat("/a", &["/b"]))
                .unwrap()
                .response,
            Response::Done
        );
    }
    assert_eq!(world.stat("/a").unwrap().length, 20);
}

#[test]
fn concat_enforces_the_block_limit() {
    let mut world = World::with(NamesystemConfig {
        max_blocks_per_file: 2,
        ..config()
    });
    let mut nodes = register_nodes(&mut world, 3);
    written(&mut world, &mut nodes, "/a", &[BLOCK, 1]);
    written(&mut world, &mut nodes, "/b", &[1]);
    world.assert_fails(
        concat("/a", &["/b"]),
        InvalidArgument,
        "would have 3 blocks",
    );
}
