//! Tests for writers, readers and recovery across several JournalNodes. Many scenarios come from
//! the HDFS quorum journal tests.

use crate::world::{Cut, Delivery, Message, Wire, World};
use hadal_proto::qjournal::Call;
use hadal_qjournal::reader::{ReadError, Until};
use hadal_qjournal::writer::{ClaimError, Event, WriterConfig};
use hadal_types::{Epoch, TxId};
use std::collections::BTreeSet;

/// Builds a world in which a dead writer left in-progress segments of the given `lengths`. Edits
/// held by two nodes are committed.
fn state(lengths: [u64; 3]) -> World {
    let mut world = World::new(3);
    let w = world.active();
    assert!(world.write(w, 3));
    world.write_unevenly(w, 4..=lengths.into_iter().max().unwrap(), lengths);
    assert_eq!(world.ends(), lengths);
    world
}

/// Recovers using only these nodes, and returns the last txid of the log.
pub fn recover_with(world: &mut World, up: &[usize]) -> u64 {
    world.only(up);
    let w = world.writer();
    world.recover(w).expect("recovery should succeed").txid.0
}

/// Claims the journal using only these nodes, and starts writing.
pub fn active_with(world: &mut World, up: &[usize]) -> usize {
    world.only(up);
    world.active()
}

fn finalized(world: &World, jn: usize) -> Vec<(u64, u64)> {
    let segments = world.nodes[jn].disk.segments.values();
    segments
        .filter(|s| s.finalized)
        .map(|s| (s.first.0, s.last().0))
        .collect()
}

/// Asks the writer to finalize its segment and stop.
fn finish(world: &mut World, w: usize) {
    world.writers[w].finish(world.now).unwrap();
    world.drain_writer(w);
}

fn finishes_at(world: &mut World, w: usize, txid: u64) -> bool {
    let is_end = |event: &Event| matches!(event, Event::Finished { end } if end.txid.0 == txid);
    world.wait(w, is_end)
}

#[test]
fn segments_are_finalized_on_every_node() {
    let mut world = World::new(3);
    let w = world.active();
    assert!(world.write(w, 3) && world.roll(w) && world.write(w, 1) && world.roll(w));
    world.quiesce();
    for jn in 0..3 {
        assert_eq!(finalized(&world, jn), [(1, 3), (4, 4)]);
    }
}

/// Edits in an in-progress segment are read only once they are known to be committed.
#[test]
fn a_reader_sees_only_committed_edits() {
    let mut world = World::new(3);
    let w = world.active();
    assert!(world.write(w, 3) && world.roll(w));
    // Edits 4-6 are on disk, but no node has heard that they are committed.
    world.append(w, 3);
    world.quiesce();
    let (log, end) = world.read(TxId(0), Until::Committed).unwrap();
    assert_eq!((log.len(), end.txid), (3, TxId(3)));
    assert!(world.roll(w));
    let (log, end) = world.read(TxId(0), Until::Committed).unwrap();
    assert_eq!((log.len(), end.txid), (6, TxId(6)));
}

/// Without catch-up, no single node has the whole log, but together they do. With catch-up, every
/// node has all of it.
#[test]
fn reader_assembles_the_log_from_several_nodes() {
    for catch_up in [false, true] {
        let mut world = World::new(3);
        world.catch_up = catch_up;
        let w = world.active();
        assert!(world.write(w, 3));
        world.set_up(0, false);
        assert!(world.roll(w) && world.write(w, 3));
        world.set_up(0, true);
        assert!(world.roll(w) && world.write(w, 3));
        world.set_up(1, false);
        assert!(world.write(w, 1) && world.roll(w));
        world.quiesce();
        let healed = [(1, 3), (4, 6), (7, 10)];
        if catch_up {
            assert_eq!(finalized(&world, 0), healed);
        } else {
            assert_eq!(
                finalized(&world, 0),
                [(7, 10)],
                "a node must not accept edits across a gap"
            );
        }
        let (log, _) = world.read(TxId(0), Until::Committed).unwrap();
        assert_eq!(log.len(), 10);
    }
}

#[test]
fn readers_need_a_majority() {
    let mut world = World::new(3);
    let w = world.active();
    assert!(world.write(w, 10));
    world.run(|_| false);
    world.only(&[0, 2]);
    let (log, end) = world.read(TxId(0), Until::Committed).unwrap();
    assert_eq!((log.len(), end.txid), (10, TxId(10)));
    world.only(&[1]);
    let error = world.read(TxId(0), Until::Committed).unwrap_err();
    assert!(matches!(error, ReadError::NoMajority { .. }));
    world.only(&[]);
    let error = world.read(TxId(0), Until::Committed).unwrap_err();
    assert!(
        error.to_string().contains("jn2"),
        "the error should list the nodes that were tried: {error}"
    );
}

#[test]
fn empty_segment_is_restarted() {
    let mut world = World::new(3);
    let w = world.active();
    assert!(world.write(w, 3) && world.roll(w));
    world.kill_writer(w);
    let w = world.writer();
    assert_eq!(world.recover(w).unwrap().txid, TxId(3));
    assert!(world.begin(w) && world.write(w, 1) && world.roll(w));
    let (log, _) = world.read(TxId(0), Until::Committed).unwrap();
    assert_eq!(log.len(), 4);
}

/// One node has edit 4, one has an empty segment, and one does not have the segment at all. The
/// edit was never committed, so it survives only if the node that has it takes part in recovery.
/// Otherwise, its txid is reused.
#[test]
fn uncommitted_edit_survives_only_if_its_node_joins_recovery() {
    for (up, expected) in [([0, 1], 4), ([0, 2], 4), ([1, 2], 3)] {
        let mut world = World::new(3);
        let w = world.active();
        assert!(world.write(w, 3));
        world.set_up(2, false);
        assert!(world.roll(w));
        world.set_up(1, false);
        world.append_and_die(w, 1);
        assert_eq!(
            recover_with(&mut world, &up),
            expected,
            "with nodes {up:?} up"
        );
        let w = world.writers.len() - 1;
        assert!(world.begin(w) && world.write(w, 2));
        world.only(&[0, 1, 2]);
        assert!(world.roll(w));
        world.quiesce();
        let (log, _) = world.read(TxId(0), Until::Committed).unwrap();
        assert_eq!(log.len() as u64, expected + 2);
    }
}

#[test]
fn recovery_keeps_the_longest_reachable_log() {
    for (up, expected) in [([1, 2], 5), ([0, 2], 5), ([0, 1], 4)] {
        assert_eq!(recover_with(&mut state([3, 4, 5]), &up), expected);
    }
}

/// Without catch-up, a node that missed edits is left out of the segment, as in HDFS. With
/// catch-up, it receives the missing edits.
#[test]
fn lagging_node_rejoins_the_segment_only_with_catch_up() {
    for catch_up in [false, true] {
        let mut world = World::new(3);
        world.catch_up = catch_up;
        let w = world.active();
        assert!(world.write(w, 3));
        let mut pending_faults = BTreeSet::from(["FinalizeSegment", "StartSegment", "Frame"]);
        world.delivery = Some(Box::new(move |message: &Message, _| {
            let (jn, kind) = match &message.wire {
                Wire::Call(_, request) => (0, request.call.name()),
                Wire::Frame(_, _, head, _) if head.count > 0 => (1, "Frame"),
                _ => return Delivery::Deliver,
            };
            if message.jn == jn && pending_faults.remove(kind) {
                Delivery::Break
            } else {
                Delivery::Deliver
            }
        }));
        assert!(
            world.roll(w),
            "the roll should tolerate one failed JournalNode"
        );
        let written = world.write(w, 1);
        world.delivery = None;
        if catch_up {
            assert!(written);
            world.quiesce();
            assert_eq!(world.ends(), [4, 4, 4], "healed");
        } else {
            assert!(!written);
            assert!(world.log.iter().any(|line| line.contains("out of sync")));
            world.kill_writer(w);
            assert_eq!(recover_with(&mut world, &[0, 1]), 3);
        }
    }
}

/// Guarantee: a recovery decision that has been accepted takes precedence over a longer log.
#[test]
fn an_accepted_recovery_wins_over_a_longer_log() {
    let mut world = state([3, 4, 5]);
    world.only(&[0, 1]);
    let w = world.writer();
    world.recover_up_to(w, "FinalizeSegment");
    assert_eq!(recover_with(&mut world, &[1, 2]), 4);
}

/// Builds a world in which segment 101 has a single edit. JN0 is the only node that has the edit,
/// and the only node that has accepted a recovery of the segment.
fn accepted_on_one() -> World {
    let mut world = World::new(3);
    let w = world.active();
    assert!(world.write(w, 100) && world.roll(w));
    world.quiesce();
    world.only(&[0]);
    world.append_and_die(w, 1);
    world.only(&[0, 1]);
    let w = world.writer();
    world.delivery = Some(Box::new(|message: &Message, _| match &message.wire {
        Wire::Call(_, request) if message.jn == 1 && request.call.name() == "AcceptRecovery" => {
            Delivery::Swallow
        }
        _ => Delivery::Deliver,
    }));
    world.claim(w).unwrap_err();
    world.delivery = None;
    world.kill_writer(w);
    assert_eq!(world.acceptor(0).record().accepted.len(), 1);
    assert!(world.acceptor(1).record().accepted.is_empty());
    world
}

/// Guarantee: a newer writer's log wins over a recovery that was accepted earlier.
#[test]
fn a_newer_writer_wins_over_an_accepted_recovery() {
    let mut world = accepted_on_one();
    let w = active_with(&mut world, &[1, 2]);
    assert!(world.write(w, 50));
    world.kill_writer(w);
    assert_eq!(recover_with(&mut world, &[0, 1, 2]), 150);
}

/// Like the previous test, but the node that accepted the older recovery also takes part in the new
/// segment.
#[test]
fn newer_writer_supersedes_an_accepted_recovery_on_the_same_node() {
    let mut world = accepted_on_one();
    world.only(&[1, 2]);
    let w = world.writer();
    assert_eq!(world.recover(w).unwrap().txid, TxId(100));
    world.only(&[0, 2]);
    assert!(world.begin(w) && world.write(w, 50));
    world.kill_writer(w);
    assert_eq!(recover_with(&mut world, &[0, 1]), 150);
}

/// Cuts power before and after every disk operation involved in accepting a recovery.
#[test]
fn a_power_cut_during_an_acceptance_loses_nothing() {
    let mut reached = 0;
    for operation in 0..12 {
        for cut in [Cut::Before, Cut::After] {
            let mut world = state([3, 4, 5]);
            world.auto_restart = false;
            world.only(&[0, 1]);
            let at = world.nodes[0].operations + operation;
            world.nodes[0].cut = Some((at, cut));
            let w = world.writer();
            let _ = world.claim(w);
            world.kill_writer(w);
            reached += usize::from(world.nodes[0].cut.take().is_none());
            if world.nodes[0].acceptor.is_none() {
                world.start(0);
            }
            assert!(recover_with(&mut world, &[0, 1]) >= 4);
        }
    }
    assert!(
        reached >= 8,
        "only {reached} power failures hit the promise, copy, accept and finalize steps"
    );
}

/// Guarantee: a reader gets the whole log or an error that names what is missing.
#[test]
fn a_purge_removes_whole_segments_everywhere() {
    let mut world = World::new(3);
    let w = world.active();
    for _ in 0..5 {
        assert!(world.write(w, 1) && world.roll(w));
    }
    world.quiesce();
    world.purge(w, TxId(3));
    for jn in 0..3 {
        assert_eq!(finalized(&world, jn), [(3, 3), (4, 4), (5, 5)]);
        assert!(
            world
                .acceptor(jn)
                .record()
                .accepted
                .iter()
                .all(|a| a.first >= TxId(3))
        );
    }
    let error = world.read(TxId(0), Until::Committed).unwrap_err();
    assert!(
        matches!(error, ReadError::Missing { from: TxId(1), .. }),
        "{error}"
    );
    assert_eq!(world.read(TxId(2), Until::Committed).unwrap().0.len(), 3);
}

#[test]
fn a_reader_may_start_in_the_middle_of_a_segment() {
    let mut world = World::new(3);
    let w = world.active();
    for _ in 0..5 {
        assert!(world.write(w, 10) && world.roll(w));
    }
    let (log, end) = world.read(TxId(24), Until::Committed).unwrap();
    assert_eq!((log.len(), end.txid), (26, TxId(50)));
}

#[test]
fn an_uncommitted_tail_is_recovered() {
    let mut world = World::new(3);
    let w = world.active();
    assert!(world.write(w, 5));
    world.append_and_die(w, 3);
    let w = world.writer();
    let end = world.recover(w).unwrap();
    let (log, _) = world.read(TxId(0), Until::End(end)).unwrap();
    assert_eq!((log.len(), end.txid), (8, TxId(8)));
}

#[test]
fn committed_reads_end_at_the_commit_mark() {
    for catch_up in [false, true] {
        let mut world = World::new(3);
        world.catch_up = catch_up;
        let w = world.active();
        assert!(world.write(w, 5));
        world.run(|_| false);
        world.only(&[2]);
        assert!(!world.write(w, 1), "one node is not a majority");
        let log_ends = world.ends();
        world.only(&[0, 1, 2]);
        if !catch_up {
            assert_eq!(log_ends[..2], [5, 5]);
            let (log, _) = world.read(TxId(0), Until::Committed).unwrap();
            assert_eq!(log.len(), 5);
        } else {
            world.quiesce();
            world.run(|_| false);
            let (log, _) = world.read(TxId(0), Until::Committed).unwrap();
            assert_eq!(
                log.len(),
                6,
                "the edit should commit once the nodes catch up"
            );
        }
    }
    let mut world = state([3, 4, 5]);
    let (log, _) = world.read(TxId(0), Until::Held).unwrap();
    assert_eq!(
        log.len(),
        5,
        "tools should be able to read uncommitted edits"
    );
    let (log, _) = world.read(TxId(0), Until::Committed).unwrap();
    assert!(log.len() <= 4);
}

/// A restarted node serves the same log from its disk.
#[test]
fn restarted_nodes_serve_the_same_log() {
    let mut world = World::new(3);
    let w = world.active();
    assert!(world.write(w, 6) && world.roll(w) && world.write(w, 3));
    world.run(|_| false);
    let warm = world.read(TxId(0), Until::Committed).unwrap();
    assert_eq!(warm.0.len(), 9);
    for jn in 0..3 {
        world.restart(jn);
    }
    world.run(|_| false);
    assert!(world.write(w, 1));
    world.run(|_| false);
    let cold = world.read(TxId(0), Until::Committed).unwrap();
    assert_eq!(cold.0[..9], warm.0[..]);
    assert_eq!(cold.0.len(), 10);
}

#[test]
fn a_segment_starts_with_one_failing_node_but_not_with_two() {
    for failing in 0..3 {
        let mut world = World::new(3);
        let w = world.active();
        assert!(world.write(w, 1));
        world.delivery = Some(Box::new(move |message: &Message, _| match &message.wire {
            Wire::Call(_, request)
                if message.jn < failing && request.call.name() == "StartSegment" =>
            {
                Delivery::Refuse
            }
            _ => Delivery::Deliver,
        }));
        assert_eq!(world.roll(w), failing < 2);
        if failing == 2 {
            assert!(world.log.iter().any(|line| line.contains("injected")));
            assert!(!world.writers[w].is_writing());
        }
    }
}

/// Guarantee: an unresponsive minority does not delay commits.
#[test]
fn one_unresponsive_node_does_not_delay_commits() {
    let mut world = World::new(3);
    let w = world.active();
    world.delivery = Some(Box::new(|message: &Message, _| {
        if message.jn == 1 && matches!(message.wire, Wire::Frame(..)) {
            Delivery::Swallow
        } else {
            Delivery::Deliver
        }
    }));
    for txid in 1..=20 {
        assert!(world.write(w, 1));
        assert_eq!(world.writers[w].committed().unwrap().txid, TxId(txid));
    }
    let lags = world.writers[w].lags();
    assert_eq!(lags[0].behind, Some(0));
    assert_eq!(lags[1].behind, None, "never written");
    // The silent node is not sent more than the in-flight limit.
    let frames = world.counts[&(1, true)];
    assert!(
        frames < 8 + 8,
        "{frames} messages were sent to an unresponsive node"
    );
}

/// The nodes hold 1, 2 and 3 edits respectively, so a majority has the first two.
#[test]
fn only_edits_held_by_a_majority_are_committed() {
    let mut world = World::new(3);
    let w = world.active();
    assert!(world.write(w, 1));
    world.set_up(0, false);
    assert!(world.write(w, 1));
    world.run(|_| false);
    world.set_up(1, false);
    world.append_and_die(w, 1);
    world.only(&[0, 1, 2]);
    assert_eq!(world.ends(), [1, 2, 3]);
    let (log, _) = world.read(TxId(0), Until::Committed).unwrap();
    assert_eq!(log.len(), 2);
    world.only(&[0, 1]);
    let (log, _) = world.read(TxId(0), Until::Committed).unwrap();
    assert_eq!(log.len(), 2, "a commit mark from any node is enough");
}

#[test]
fn a_batch_is_sent_once_to_each_node() {
    let mut world = World::new(3);
    let w = world.active();
    world.quiesce();
    let frames = |world: &World| {
        let frames = world
            .wire
            .iter()
            .filter(|m| matches!(m.wire, Wire::Frame(..)));
        frames.map(|m| m.jn).collect::<Vec<_>>()
    };
    assert!(world.append(w, 12));
    assert_eq!(frames(&world), [0, 1, 2]);
    world.quiesce();
    assert_eq!(world.ends(), [12, 12, 12]);
}

/// Each claim queries a majority of nodes and uses the highest epoch they report, plus one.
#[test]
fn each_claim_gets_a_higher_epoch() {
    let mut world = World::new(3);
    for expected in 1..=5 {
        let w = world.writer();
        world.claim(w).unwrap();
        assert_eq!(world.writers[w].epoch(), Epoch(expected));
    }
    let mut rng = test_support::Rng::new(42);
    world.delivery = Some(Box::new(move |message: &Message, _| {
        let roll = rng.below(100);
        match &message.wire {
            Wire::Call(_, request) => match request.call {
                Call::GetState if roll < 10 => Delivery::Refuse,
                Call::NewEpoch { .. } if roll < 40 => Delivery::Refuse,
                _ => Delivery::Deliver,
            },
            _ => Delivery::Deliver,
        }
    }));
    let (mut last, mut succeeded) = (Epoch(5), 0);
    for _ in 0..20 {
        let w = world.writer();
        if world.claim(w).is_ok() {
            assert!(world.writers[w].epoch() > last);
            last = world.writers[w].epoch();
            succeeded += 1;
        }
    }
    assert!(
        (3..20).contains(&succeeded),
        "{succeeded} of 20 claims succeeded"
    );
}

/// Guarantee: a majority of the JournalNodes is necessary and sufficient for writing. Three
/// JournalNodes tolerate one failure, and five tolerate two.
#[test]
fn a_majority_of_journalnodes_is_enough() {
    for nodes in [3, 5] {
        let tolerated = (nodes - 1) / 2;
        let mut world = World::new(nodes);
        let w = world.active();
        for down in 0..tolerated {
            world.set_up(down, false);
            assert!(world.write(w, 1), "{down} of {nodes} are down");
        }
        let known = world.writers[w].committed().unwrap();
        world.set_up(tolerated, false);
        assert!(!world.write(w, 1), "no majority of {nodes} is left");
        assert_eq!(world.writers[w].committed().unwrap(), known);
        world.set_up(0, true);
        assert!(
            world.write(w, 1),
            "writes should resume once a majority is back"
        );
    }
}

/// Guarantee: a deposed writer cannot commit, no matter how many nodes it reaches, and is told that
/// it was deposed. The new writer keeps all committed edits.
#[test]
fn new_writer_fences_the_old_writer() {
    for up in [[0, 1], [1, 2], [0, 2]] {
        let mut world = World::new(3);
        let old = world.active();
        assert!(world.write(old, 3));
        world.quiesce();
        let new = active_with(&mut world, &up);
        assert!(world.writers[new].epoch() > world.writers[old].epoch());
        assert!(
            world.write(new, 2),
            "the new writer should continue after txid 3"
        );
        world.only(&[0, 1, 2]);
        world.quiesce();
        assert!(!world.write(old, 1), "the old writer should be fenced");
        assert!(!world.roll(old));
        assert!(world.write(new, 1));
        world.quiesce();
        assert_eq!(world.writers[new].committed().unwrap().txid, TxId(6));
        let epochs = |jn: usize| -> Vec<Epoch> {
            let segments = world.acceptor(jn).segments();
            segments.map(|segment| segment.epoch).collect()
        };
        let newest = world.writers[new].epoch();
        for jn in up {
            assert_eq!(epochs(jn).last(), Some(&newest));
        }
        assert_eq!(recover_with(&mut world, &[0, 1, 2]), 6);
    }
}

/// Guarantee: the writer reports once that a majority has stopped responding, and once that it is
/// back. Nothing is lost in the meantime.
#[test]
fn quorum_outage_is_reported_once() {
    let mut world = World::new(3);
    let w = world.active();
    world.only(&[2]);
    assert!(!world.write(w, 1));
    let line = world.log.last().unwrap().clone();
    assert!(
        line.contains("QuorumSlow") && line.contains("jn0") && !line.contains("jn2"),
        "{line}"
    );
    world.only(&[0, 1, 2]);
    assert!(world.wait(w, |event| matches!(event, Event::QuorumBack)));
    assert_eq!(world.writers[w].committed().unwrap().txid, TxId(1));
}

/// Guarantee: the writer's buffer of batches is bounded, so further edits are rejected once it
/// fills up during a quorum outage.
#[test]
fn window_is_bounded() {
    let mut world = World::new(3);
    let mut config = WriterConfig::new(world.names());
    config.window_bytes = 2000;
    let w = world.writer_with(config);
    world.recover(w).unwrap();
    assert!(world.begin(w));
    world.only(&[]);
    let mut appended = 0;
    while world.append(w, 1) {
        appended += 1;
        assert!(appended < 100);
    }
    assert!(!world.writers[w].can_append());
    world.only(&[0, 1, 2]);
    world.run(|world| world.writers[w].committed().unwrap().txid == TxId(appended));
    assert!(world.writers[w].can_append());
    // If a node needs batches that were already evicted from the window, it rejoins at the next
    // segment.
    world.set_up(0, false);
    for _ in 0..100 {
        assert!(world.write(w, 1));
    }
    world.set_up(0, true);
    world.run(|_| false);
    assert_eq!(world.nodes[0].disk.segments.len(), 1);
    assert!(
        world.writers[w].lags()[0]
            .trouble
            .as_ref()
            .unwrap()
            .contains("next segment")
    );
    assert!(world.roll(w) && world.write(w, 1));
    world.quiesce();
    assert_eq!(world.ends()[0], appended + 101);
}

/// A claim that cannot reach a majority fails with an error that lists the unavailable nodes.
#[test]
fn failed_claim_names_the_unavailable_nodes() {
    let mut world = World::new(3);
    world.only(&[0]);
    let w = world.writer();
    let error = world.claim(w).unwrap_err();
    assert!(matches!(error, ClaimError::TimedOut { .. }));
    let reasons = "jn0: responded; jn1: not connected; jn2: not connected";
    assert!(error.to_string().ends_with(reasons), "{error}");
}

/// Guarantee: after a graceful failover, the next writer has nothing to recover.
///
/// The old writer reports completion only once all submitted edits are committed and finalized on a
/// majority, and sends nothing after that.
#[test]
fn a_writer_that_finishes_leaves_nothing_to_recover() {
    for (down, rolled) in [
        (None, false),
        (Some(2), false),
        (None, true),
        (Some(0), true),
    ] {
        let mut world = World::new(3);
        let w = world.active();
        assert!(world.write(w, 3));
        if rolled {
            assert!(world.roll(w));
        }
        if let Some(jn) = down {
            world.set_up(jn, false);
        }
        // These edits are still in flight when the writer starts finishing.
        assert!(world.append(w, 2));
        world.events[w].clear();
        finish(&mut world, w);
        assert!(!world.append(w, 1) && world.writers[w].roll(world.now).is_err());
        assert!(!world.writers[w].can_append());
        assert!(finishes_at(&mut world, w, 5));
        let last = if rolled { (4, 5) } else { (1, 5) };
        let holders = (0..3).filter(|jn| finalized(&world, *jn).last() == Some(&last));
        assert!(holders.count() >= 2);
        assert!(!world.writers[w].is_writing());
        // Messages in flight are still delivered, but the writer sends nothing new.
        world.quiesce();
        assert_eq!(world.writers[w].poll_timeout(), None);
        let next = world.writer();
        assert_eq!(world.recover(next).unwrap().txid, TxId(5));
        assert!(world.begin(next) && world.write(next, 1));
    }
}

/// `finish` completes immediately if no edits have been written since the start or since the last
/// roll. If edits are pending, it does not complete until a majority is available.
#[test]
fn finish_waits_for_a_majority_only_if_edits_are_pending() {
    let mut world = World::new(3);
    let w = world.active();
    finish(&mut world, w);
    assert!(finishes_at(&mut world, w, 0));
    let w = world.active();
    assert!(world.write(w, 1) && world.roll(w));
    finish(&mut world, w);
    assert!(finishes_at(&mut world, w, 1));
    let w = world.active();
    world.only(&[1]);
    world.append(w, 1);
    finish(&mut world, w);
    assert!(
        !world.wait(w, |event| matches!(event, Event::Finished { .. })),
        "finishing must not complete without a majority"
    );
    world.only(&[0, 1, 2]);
    assert!(finishes_at(&mut world, w, 2));
}
