//! A restarted standby counts its safe blocks correctly, in whichever order edits and block reports
//! reach it. These are the scenarios of Hadoop's `TestHASafeMode` that need edits to be held back.

use crate::datanode::{
    BLOCK, Node, add, append, cluster, complete, expect_block, locate, open_replicated,
    report_received, update_pipeline, with_length, written,
};
use crate::support::{World, delete, reload};
use hadal_blocks::BlockConfig;
use hadal_proto::admin::SafeModeAction;
use hadal_proto::datanode::ChangeKind;
use hadal_types::{Block, Epoch};

struct Active {
    world: World,
    nodes: Vec<Node>,
}

impl Active {
    /// Starts a cluster with the file `/old`, and returns that file's blocks.
    fn with_blocks(count: usize) -> (Self, Vec<Block>) {
        let (world, nodes) = cluster();
        let mut active = Self { world, nodes };
        let blocks = active.write("/old", count);
        (active, blocks)
    }

    fn write(&mut self, path: &str, count: usize) -> Vec<Block> {
        written(&mut self.world, &mut self.nodes, path, &vec![BLOCK; count]).1
    }

    /// Starts a standby that has the edits so far, but no block reports.
    fn start_standby(&self) -> Standby {
        let mut world = World::standby(reload(&self.world.ns));
        let nodes = (1..=3)
            .map(|id| Node::register_without_report(id, &mut world))
            .collect();
        Standby { world, nodes }
    }
}

struct Standby {
    world: World,
    nodes: Vec<Node>,
}

impl Standby {
    fn full_report(&mut self, files: &[&[Block]]) {
        for node in &self.nodes {
            node.report_all(1, &mut self.world, files.concat());
        }
    }

    fn incremental_report(&mut self, kind: ChangeKind, blocks: &[Block]) {
        for node in &mut self.nodes {
            for block in blocks {
                node.reports(&mut self.world, kind, *block);
            }
        }
    }

    fn catch_up(&mut self, active: &Active) {
        let applied = self.world.ns.applied();
        for (txid, edit) in active.world.journal.iter().filter(|it| it.0 > applied) {
            self.world.ns.replay(self.world.now, *txid, edit);
        }
        self.world.advance(10);
    }

    #[track_caller]
    fn assert_counts(&mut self, safe: u64, total: u64) {
        let (_, message) = self.world.safe_mode(SafeModeAction::Get);
        assert!(
            message.contains(&format!("reported blocks {safe} "))
                && message.contains(&format!("total blocks {total}.")),
            "expected {safe} of {total}: {message}"
        );
    }

    /// Returns whether safe mode is off once the extension has passed.
    fn leaves_safe_mode(&mut self) -> bool {
        self.world
            .advance(BlockConfig::default().safe_mode_extension_ms + 2_000);
        !self.world.ns.in_safe_mode()
    }

    #[track_caller]
    fn assert_ends_with(&mut self, blocks: u64) {
        self.assert_counts(blocks, blocks);
        assert!(self.leaves_safe_mode());
    }
}

/// `testEnterSafeModeInSBNShouldNotThrowNPE`
#[test]
fn manual_safe_mode_outlasts_startup() {
    let (active, old) = Active::with_blocks(3);
    let mut standby = active.start_standby();
    for _ in 0..2 {
        assert!(standby.world.safe_mode(SafeModeAction::Enter).0);
    }
    standby.full_report(&[&old]);
    assert!(!standby.leaves_safe_mode());
    assert!(!standby.world.safe_mode(SafeModeAction::Leave).0);
}

/// `testBlocksAddedBeforeStandbyRestart` and `testBlocksAddedWhileInSafeMode`
#[test]
fn blocks_reported_ahead_of_their_edits_become_safe() {
    for is_incremental in [false, true] {
        let (mut active, old) = Active::with_blocks(3);
        let mut standby = active.start_standby();
        let new = active.write("/new", 5);
        if is_incremental {
            standby.full_report(&[&old]);
            standby.incremental_report(ChangeKind::Received, &new);
        } else {
            standby.full_report(&[&old, &new]);
        }
        standby.assert_counts(3, 3);
        standby.catch_up(&active);
        standby.assert_ends_with(8);
    }
}

/// `testBlocksAddedWhileStandbyIsDown`
#[test]
fn first_full_report_counts_after_an_incremental_one() {
    let (mut active, old) = Active::with_blocks(3);
    let new = active.write("/new", 3);
    let mut standby = active.start_standby();
    standby.incremental_report(ChangeKind::Received, &new);
    standby.full_report(&[&old, &new]);
    standby.assert_ends_with(6);
}

/// `testBlocksRemovedBeforeStandbyRestart`
#[test]
fn replayed_deletion_ends_the_wait_for_its_blocks() {
    let (mut active, _) = Active::with_blocks(5);
    let mut standby = active.start_standby();
    active.world.ok(delete("/old", false));
    standby.full_report(&[]);
    standby.assert_counts(0, 5);
    assert!(!standby.leaves_safe_mode());
    standby.catch_up(&active);
    assert!(standby.leaves_safe_mode());
}

/// `testBlocksRemovedWhileInSafeMode` and `testBlocksRemovedWhileInSafeModeEditsArriveFirst`
#[test]
fn deleted_blocks_are_subtracted_once() {
    for edits_first in [false, true] {
        let (mut active, old) = Active::with_blocks(10);
        let kept = active.write("/kept", 2);
        let mut standby = active.start_standby();
        standby.full_report(&[&old, &kept]);
        standby.assert_counts(12, 12);
        active.world.ok(delete("/old", false));
        if edits_first {
            standby.catch_up(&active);
            standby.assert_counts(2, 2);
        }
        standby.incremental_report(ChangeKind::Deleted, &old);
        standby.catch_up(&active);
        standby.assert_ends_with(2);
    }
}

/// `testAppendWhileInSafeMode`
#[test]
fn reopened_block_does_not_count_until_it_is_complete() {
    let (mut active, old) = Active::with_blocks(4);
    let (inode, short) = written(&mut active.world, &mut active.nodes, "/f", &[10]);
    let mut standby = active.start_standby();
    standby.full_report(&[&old, &short]);
    standby.assert_counts(5, 5);
    let pipeline = locate(&mut active.world, "/f", 0, 1).blocks[0]
        .locations
        .clone();
    active.world.ok(append("/f", false));
    standby.catch_up(&active);
    standby.assert_counts(4, 4);

    let block = update_pipeline(&mut active.world, "/f", inode, short[0], pipeline);
    let block = with_length(block, 20);
    report_received(&mut active.world, &mut active.nodes, block);
    standby.incremental_report(ChangeKind::Received, &[block]);
    active.world.ok(complete("/f", inode, Some(block)));
    standby.catch_up(&active);
    standby.assert_counts(5, 5);

    active.world.ok(delete("/f", false));
    standby.catch_up(&active);
    standby.assert_ends_with(4);
}

/// `testSafeBlockTracking` and `testSafeBlockTracking2`
#[test]
fn finalized_replica_of_an_open_block_counts_once_the_file_is_closed() {
    for incremental_first in [false, true] {
        let (mut active, old) = Active::with_blocks(10);
        let inode = open_replicated(&mut active.world, "/f");
        let block = with_length(
            expect_block(active.world.ok(add("/f", inode, None))).block,
            1,
        );
        let mut standby = active.start_standby();
        report_received(&mut active.world, &mut active.nodes, block);
        active.world.ok(complete("/f", inode, Some(block)));
        if incremental_first {
            standby.incremental_report(ChangeKind::Received, &[block]);
        }
        standby.full_report(&[&old, &[block]]);
        standby.assert_counts(10, 10);
        standby.catch_up(&active);
        standby.assert_ends_with(11);
    }
}

/// `testComplexFailoverIntoSafemode`
#[test]
fn standby_that_takes_over_in_safe_mode_leaves_it() {
    let (mut active, old) = Active::with_blocks(3);
    let mut standby = active.start_standby();
    let new = active.write("/new", 5);
    active.world.ok(delete("/old", false));
    standby.full_report(&[&old, &new]);
    standby.assert_counts(3, 3);
    standby.catch_up(&active);
    standby.assert_counts(5, 5);
    let world = &mut standby.world;
    let next = world.ns.committed().next();
    world
        .ns
        .become_active(world.now, world.wall_ms, Epoch(2), next);
    assert!(standby.leaves_safe_mode());
    standby.world.mkdirs("/writable");
}
