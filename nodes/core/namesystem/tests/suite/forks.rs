//! Tests in which several histories continue from the same state, at the same wall-clock time.

use crate::datanode::{
    Node, add, assert_replays, cluster, empty_pipeline, expect_block, locate, new_stamp,
    open_replicated, recover_lease, recoveries, register_nodes, report_received, restamped,
    with_length, with_stamp,
};
use crate::rollback::prepare;
use crate::stale_metadata::{PAST_RETENTION_MS, write};
use crate::support::{World, config, reload, root};
use hadal_blocks::BlockConfig;
use hadal_namesystem::{Namesystem, NamesystemConfig};
use hadal_proto::admin::SafeModeAction;
use hadal_proto::datanode::ChangeKind;
use hadal_types::{Block, GenerationStamp};
use std::collections::BTreeSet;

/// Starts another process from the current state of `origin`.
fn fork(origin: &World, seed: u64) -> World {
    fork_with(origin, seed, BlockConfig::default())
}

fn fork_with(origin: &World, seed: u64, blocks: BlockConfig) -> World {
    let mut ns = Namesystem::format(origin.ns.config().clone(), blocks, seed);
    ns.start(origin.now);
    for (txid, edit) in &origin.journal {
        ns.replay(origin.now, *txid, edit);
    }
    World::active(ns, 2)
}

fn fail_over(world: &World) -> World {
    let ns = reload(&world.ns);
    let epoch = ns.known_epoch().next();
    World::active(ns, epoch.0)
}

fn write_on(world: &mut World, datanode: u128, path: &str) -> Block {
    let mut node = Node::register(datanode, world);
    write(world, &mut node, path)
}

fn assert_distinct(blocks: &[Block]) {
    let ids: BTreeSet<_> = blocks.iter().map(|it| it.id).collect();
    let stamps: BTreeSet<_> = blocks.iter().map(|it| it.generation_stamp).collect();
    assert!(
        ids.len() == blocks.len() && stamps.len() == blocks.len(),
        "{blocks:?}"
    );
}

#[test]
fn repeated_restores_share_no_id_or_stamp() {
    let mut origin = World::new();
    write_on(&mut origin, 1, "/old");
    let restore = |seed| write_on(&mut fork(&origin, seed), 2, "/new");
    let mut blocks: Vec<_> = (2..10).map(restore).collect();
    blocks.push(write_on(&mut origin, 2, "/new"));
    assert_distinct(&blocks);
    assert_replays(&origin);
}

#[test]
fn new_journals_and_rollbacks_share_no_id_or_stamp() {
    let mut origin = World::new();
    write_on(&mut origin, 1, "/old");
    prepare(&mut origin);
    for first_edit in [Namesystem::begin_new_journal, Namesystem::roll_back] {
        assert_distinct(&[2, 3, 4].map(|seed| {
            let mut world = fork(&origin, seed);
            first_edit(&mut world.ns, world.wall_ms);
            write_on(&mut world, 1, "/new")
        }));
    }
}

/// Only a report reveals such a disk, because its DataNode's highest values are current.
#[test]
fn disk_that_returns_after_clients_have_written_is_kept_but_not_served() {
    for (is_inherited, block_tokens) in [(false, true), (true, true), (false, false)] {
        let mut origin = World::with(NamesystemConfig {
            block_tokens,
            ..config()
        });
        let old = write_on(&mut origin, 1, "/old");
        let mut world = fork(&origin, 2);
        let mut abandoned = write_on(&mut origin, 2, "/abandoned");
        if is_inherited {
            abandoned.id = old.id;
        }
        write_on(&mut world, 3, "/current");
        let report = |world: &mut World| {
            let mut node = Node::register_without_report(2, world);
            node.reports(world, ChangeKind::Received, abandoned);
            node.send_heartbeat(world);
            node.deleted.take()
        };

        let mut world = fail_over(&world);
        assert!(report(&mut world).is_empty());
        assert!(world.ns.has_stale_metadata());

        world.safe_mode(SafeModeAction::ForceExit);
        let mut world = fail_over(&world);
        assert!(report(&mut world).is_empty());
        assert!(!world.ns.has_stale_metadata());
        assert_eq!(locate(&mut world, "/old", 0, 10).blocks[0].locations, []);

        world.wall_ms += PAST_RETENTION_MS;
        world.advance(10_000);
        // The only replica of a block is never deleted.
        assert_eq!(report(&mut world).is_empty(), is_inherited);
    }
}

#[test]
fn open_block_is_recovered_from_an_abandoned_history_only_after_a_rollback() {
    for is_rollback in [true, false] {
        let (mut origin, _) = cluster();
        let inode = open_replicated(&mut origin, "/f");
        let mut block = expect_block(origin.ok(add("/f", inode, None))).block;
        prepare(&mut origin);
        let mut world = fork(&origin, 2);
        block.generation_stamp = new_stamp(&mut origin, "/f", inode, block);
        match is_rollback {
            true => world.ns.roll_back(world.wall_ms),
            false => world.ns.begin_new_journal(world.wall_ms),
        };
        let mut nodes = register_nodes(&mut world, 3);
        report_received(&mut world, &mut nodes, with_length(block, 100));
        let _ = world.call(recover_lease("/f"));
        let started = recoveries(&mut world, &nodes);
        assert_eq!(started.len(), usize::from(is_rollback));
        let mut excluded = started.iter().flat_map(|(_, work)| &work.foreign);
        assert!(!excluded.any(|it| it.contains(block.generation_stamp)));
    }
}

#[test]
fn operator_can_salvage_an_open_file_from_its_newest_abandoned_replicas() {
    let (mut origin, _) = cluster();
    let inode = open_replicated(&mut origin, "/f");
    let block = expect_block(origin.ok(add("/f", inode, None))).block;
    let salvage = BlockConfig {
        salvage_open_files: true,
        ..BlockConfig::default()
    };
    let mut world = fork_with(&origin, 2, salvage);
    let [older, newer] = [50, 100]
        .map(|length| restamped(block, new_stamp(&mut origin, "/f", inode, block), length));
    world.ns.begin_new_journal(world.wall_ms);
    let mut nodes = [1, 2, 3].map(|id| Node::register(id, &mut world));
    report_received(&mut world, &mut nodes[..1], older);
    report_received(&mut world, &mut nodes[1..], newer);

    world.send(&root(), 9, 1, recover_lease("/f"));
    let (primary, work) = recoveries(&mut world, &nodes).remove(0);
    assert_eq!(work.locations.len(), 2);
    assert!(
        !work
            .foreign
            .iter()
            .any(|it| it.contains(newer.generation_stamp))
    );
    nodes[primary].recovers(&mut world, &work, 100);
    let recovered = with_stamp(newer, work.recovery_id);
    report_received(&mut world, &mut nodes[1..], recovered);
    let located = locate(&mut world, "/f", 0, 100).blocks.remove(0);
    assert_eq!((located.block, located.locations.len()), (recovered, 2));
}

#[test]
fn operator_can_read_a_closed_file_that_an_abandoned_history_appended_to() {
    for salvage_open_files in [false, true] {
        let mut origin = World::with(config());
        let old = write_on(&mut origin, 1, "/old");
        let blocks = BlockConfig {
            salvage_open_files,
            ..BlockConfig::default()
        };
        let mut world = fork_with(&origin, 2, blocks);
        let stamp = write_on(&mut origin, 2, "/abandoned").generation_stamp;
        world.ns.begin_new_journal(world.wall_ms);
        let mut nodes = [Node::register(1, &mut world)];
        report_received(
            &mut world,
            &mut nodes,
            restamped(old, stamp, old.length + 1),
        );
        world.safe_mode(SafeModeAction::ForceExit);
        let located = locate(&mut world, "/old", 0, 10).blocks.remove(0);
        assert_eq!(
            (located.block, located.locations.len()),
            (old, usize::from(salvage_open_files))
        );
    }
}

#[test]
fn writer_cannot_give_its_block_a_skipped_stamp() {
    let (mut origin, _) = cluster();
    let inode = open_replicated(&mut origin, "/f");
    let old = expect_block(origin.ok(add("/f", inode, None))).block;
    let mut world = fork(&origin, 2);
    let generation_stamp = GenerationStamp(new_stamp(&mut world, "/f", inode, old).0 - 1);
    let (_, message) = world.fails(empty_pipeline(
        "/f",
        inode,
        old,
        with_stamp(old, generation_stamp),
    ));
    assert!(message.contains("already issued"), "{message}");
}
