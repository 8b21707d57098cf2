//! Counterexamples that justify the protocol's rules. Each test is a sequence of events that breaks
//! the journal if one rule is disabled, as [`planted`] demonstrates.

use crate::quorum::{active_with, recover_with};
use crate::world::{Delivery, Message, Wire, World, epoch_call, info};
use hadal_proto::qjournal::{Call, Standing};
use hadal_qjournal::reader::Until;
use hadal_qjournal::writer::Event;
use hadal_types::TxId;

/// Delivers matching messages, including any that they trigger, until none are left.
fn deliver_only(world: &mut World, wanted: impl Fn(&Message) -> bool) {
    while let Some(at) = world.wire.iter().position(&wanted) {
        let message = world.wire.remove(at).expect("the message was just found");
        world.deliver(message);
    }
}

pub fn join_as_learner(world: &mut World, jn: usize) {
    world.wipe(jn);
    let call = Call::Format {
        info: info(),
        initial: false,
        force: false,
    };
    world
        .call(jn, call)
        .expect("the node should join as a learner");
    assert_eq!(world.acceptor(jn).standing(), Standing::Learner);
}

/// Guarantee: once another response reports that a wiped node has a new incarnation, the writer
/// ignores any promise that the node made before the wipe.
#[test]
fn promises_do_not_outlive_a_wipe() {
    let mut world = World::with(3, true);
    let w = world.writer();
    world.writers[w].start_claim(world.now);
    world.drain_writer(w);
    deliver_only(&mut world, |message| match &message.wire {
        Wire::Call(_, request) => request.call == Call::GetState || message.jn == 0,
        _ => true,
    });
    assert_eq!(world.promised(0).0, 1);
    // The claimant has JN0's promise. Now wipe JN0, and let its peers learn about its new
    // incarnation.
    join_as_learner(&mut world, 0);
    world.events[w].clear();
    deliver_only(&mut world, |message| message.jn == 1);
    assert_eq!(world.promised(1).0, 1);
    let mut events = world.events[w].iter();
    assert!(!events.any(|event| matches!(event, Event::Recovered { .. })));
}

/// Guarantee: a node running on an old copy of its disk is detected by its outdated incarnation
/// count, and does not vote.
#[test]
fn a_node_on_an_old_disk_image_is_a_learner() {
    let mut world = World::with(3, true);
    let w = world.active();
    assert!(world.write(w, 1));
    let image = world.nodes[2].disk.clone();
    world.kill_writer(w);
    let w = world.active();
    assert!(world.write(w, 1));
    world.crash(2);
    world.nodes[2].disk = image;
    world.start(2);
    assert_eq!(world.acceptor(2).standing(), Standing::Learner);
    world.restart(2);
    assert_eq!(
        world.acceptor(2).standing(),
        Standing::Learner,
        "the node must stay a learner after a restart"
    );
    // A node with an up-to-date disk does not become a learner.
    world.restart(1);
    assert_eq!(world.acceptor(1).standing(), Standing::Voter);
}

/// A node with an up-to-date disk votes even if one peer is permanently down or is a learner.
#[test]
fn a_restarted_node_votes_with_one_peer_missing() {
    let mut world = World::with(3, true);
    world.crash(1);
    world.restart(0);
    assert_eq!(world.acceptor(0).standing(), Standing::Voter);
    let mut world = World::with(3, true);
    join_as_learner(&mut world, 0);
    world.restart(1);
    assert_eq!(world.acceptor(1).standing(), Standing::Voter);
    // A restarted node cannot vote until a peer is available to confirm that its disk is up to
    // date.
    let mut world = World::with(3, true);
    world.crash(1);
    world.crash(2);
    world.restart(0);
    assert_eq!(world.acceptor(0).standing(), Standing::Unconfirmed);
    world.start(1);
    world.run(|world| world.acceptor(0).standing() == Standing::Voter);
    assert_eq!(world.acceptor(0).standing(), Standing::Voter);
}

/// Builds a world in which a writer wrote edits 1 and 2 and then died. Edit 1 is committed. `bad`
/// specifies which edit each node cannot read.
fn world_with_corrupt_edits(lengths: [u64; 3], bad: [Option<u64>; 3]) -> World {
    let mut world = World::with(3, false);
    let w = world.active();
    world.write_unevenly(w, 1..=2, lengths);
    for (jn, bad) in bad.into_iter().enumerate() {
        world.crash(jn);
        if let Some(segment) = world.nodes[jn].disk.segments.get_mut(&TxId(1)) {
            segment.bad = bad.map(TxId);
        }
        world.start(jn);
    }
    world
}

/// Guarantee: torn records that no node can read do not block the journal forever.
///
/// An edit that is torn on two nodes and absent on the third is discarded once all nodes have
/// responded. The segment can then be restarted.
#[test]
fn torn_tails_do_not_block_recovery() {
    let mut world = world_with_corrupt_edits([1, 0, 0], [Some(1), None, None]);
    world.nodes[2].disk.segments = world.nodes[0].disk.segments.clone();
    world.restart(2);
    world.only(&[0, 2]);
    let w = world.writer();
    world.claim(w).unwrap_err();
    let w = active_with(&mut world, &[0, 1, 2]);
    assert!(world.write(w, 3) && world.roll(w));
    world.quiesce();
    assert_eq!(
        world.ends(),
        [3, 3, 3],
        "the torn segments should have been rewritten"
    );
}

/// Guarantee: a power failure that tears the last write on any set of nodes does not block the
/// journal, even if no intact node has the longest log.
#[test]
fn recovery_cuts_off_torn_tails_behind_readable_edits() {
    for case in 0..64_u64 {
        let lengths = [0, 1, 2].map(|jn| 1 + (case >> jn & 1));
        let torn = [3, 4, 5].map(|bit| case >> bit & 1 == 1);
        let mut world = world_with_corrupt_edits(lengths, [None; 3]);
        for jn in (0..3).filter(|jn| torn[*jn]) {
            world.crash(jn);
            let segment = world.nodes[jn].disk.segments.get_mut(&TxId(1)).unwrap();
            segment.records.push(segment.records[0].clone());
            segment.bad = Some(segment.last());
            world.start(jn);
        }
        let w = world.writer();
        let end = world.recover(w);
        let end = end.unwrap_or_else(|error| panic!("{lengths:?} {torn:?}: {error}"));
        assert!(world.begin(w) && world.write(w, 1) && world.roll(w));
        world.quiesce();
        assert_eq!(world.ends(), [end.txid.0 + 1; 3], "{lengths:?} {torn:?}");
    }
}

/// Guarantee: an unreadable edit and everything after it are treated as possibly acknowledged.
///
/// If a node cannot read edit 1, recovery must assume that the node may also have acknowledged edit 2.
#[test]
fn edits_after_an_unreadable_edit_are_also_doubtful() {
    // JN0 and JN1 acked edits 1 and 2, and JN2 has only edit 1. Edit 1 is corrupt on JN1.
    let mut world = world_with_corrupt_edits([2, 2, 1], [None, Some(1), None]);
    world.only(&[1, 2]);
    let w = world.writer();
    let _ = world.recover(w);
    assert_eq!(recover_with(&mut world, &[0, 1, 2]), 2);
}

/// Builds a world in which a writer wrote edits 1 to 3 and then died. `lengths` gives the number of
/// edits on each node, and JN2 cannot read edit `bad`.
fn world_with_torn_edit(lengths: [u64; 3], bad: u64) -> World {
    let mut world = World::with(3, true);
    let w = world.active();
    world.write_unevenly(w, 1..=3, lengths);
    world.rot(2, TxId(1), TxId(bad));
    world
}

/// One node is a learner and never responds, and another has a torn record. Recovery proceeds if
/// the third node's log extends at least as far as the damaged log. Afterward, all three nodes have
/// the full log.
#[test]
fn doubt_bound_allows_recovery_with_a_torn_node_and_a_learner() {
    for bad in 1..=3 {
        let mut world = world_with_torn_edit([3, 3, 3], bad);
        join_as_learner(&mut world, 1);
        let w = world.writer();
        assert_eq!(
            world.recover(w).expect("JN0 has the full log").txid,
            TxId(3)
        );
        assert!(world.begin(w) && world.write(w, 2));
        world.run(|world| world.acceptor(1).standing() == Standing::Voter);
        assert!(world.roll(w));
        world.quiesce();
        assert_eq!(world.ends(), [5, 5, 5]);
    }
}

/// JN1 and JN2 acknowledged edit 3, but JN0 does not have it. JN2 cannot read edit 2, but its file
/// still contains data from edit 3. Recovery must therefore never discard edit 3, whether JN1 is a
/// learner or merely down. JN2 reports an upper bound on how far its log may extend. If that bound
/// were one edit too low, edit 3 would be lost.
#[test]
fn doubt_bound_never_drops_an_acknowledged_edit() {
    let mut world = world_with_torn_edit([2, 3, 3], 2);
    join_as_learner(&mut world, 1);
    let w = world.writer();
    assert!(world.recover(w).is_err());
    // If a node is merely down, recovery waits for it even when another node's log reaches the end
    // of the damaged node's data (the bound). A lost write could have made the bound too low, and
    // the node that is down may have the missing edits.
    for lengths in [[2, 3, 3], [3, 3, 3]] {
        let mut world = world_with_torn_edit(lengths, 2);
        world.only(&[0, 2]);
        let w = world.writer();
        assert!(world.recover(w).is_err());
        assert_eq!(recover_with(&mut world, &[0, 1, 2]), 3);
    }
}

/// A majority has responded, so the error must say why that is not enough.
#[test]
fn failed_claim_names_the_unreadable_edit() {
    let mut world = world_with_torn_edit([3, 3, 3], 2);
    world.only(&[0, 2]);
    let w = world.writer();
    let error = world.claim(w).unwrap_err().to_string();
    let reasons = "jn0: responded; jn1: not connected; jn2: edit 2 is torn or corrupt";
    assert!(error.contains(reasons), "{error}");
}

/// An unreadable edit counts as possibly acknowledged until its replacement is on disk.
#[test]
fn edit_stays_doubtful_after_an_interrupted_repair() {
    let mut world = world_with_corrupt_edits([2, 2, 2], [None, None, Some(1)]);
    let doubtful = |world: &World| {
        let segment = world
            .acceptor(2)
            .segments()
            .next()
            .expect("the node should have a segment");
        segment.doubtful_from
    };
    world.auto_restart = false;
    for operation in 1..3 {
        world.nodes[2].cut = Some((
            world.nodes[2].operations + operation,
            crate::world::Cut::Before,
        ));
        world.only(&[0, 2]);
        let w = world.writer();
        let _ = world.claim(w);
        world.kill_writer(w);
        world.nodes[2].cut = None;
        if world.nodes[2].acceptor.is_none() {
            world.start(2);
        }
        let repaired = world.nodes[2].disk.segments[&TxId(1)].bad.is_none();
        assert_eq!(doubtful(&world).is_none(), repaired);
        world.only(&[0, 1, 2]);
    }
    let w = world.writer();
    assert_eq!(world.recover(w).unwrap().txid, TxId(2));
    world.quiesce();
    assert_eq!(doubtful(&world), None);
}

/// Guarantee: recovery compares logs by content, not by length.
///
/// Four writers run in turn, and the first two write different versions of edit 1. If recovery
/// compared lengths instead of digests, a node would mistake its own version for the one that
/// recovery chose.
#[test]
fn recovery_compares_content_and_not_length() {
    let mut world = World::with(3, false);
    for holder in [2, 0] {
        // The edit reaches only one node, and the next recovery queries the other two.
        let others: Vec<usize> = (0..3).filter(|jn| *jn != holder).collect();
        let w = active_with(&mut world, if holder == 2 { &[0, 1, 2] } else { &[0, 1] });
        world.quiesce();
        for jn in others {
            world.set_up(jn, false);
        }
        world.append_and_die(w, 1);
    }
    assert_eq!(world.ends(), [1, 0, 1]);
    // W2 recovers using JN1 and JN2, and chooses JN2's edit. JN0 accepts that choice late, and JN1
    // never does.
    world.only(&[1, 2]);
    let w = world.writer();
    let swallow = |message: &Message, _| match &message.wire {
        Wire::Call(_, request)
            if message.jn == 1
                && matches!(
                    request.call,
                    Call::AcceptRecovery { .. } | Call::FinalizeSegment { .. }
                ) =>
        {
            Delivery::Swallow
        }
        Wire::Call(_, request)
            if message.jn == 0 && matches!(request.call, Call::FinalizeSegment { .. }) =>
        {
            Delivery::Swallow
        }
        _ => Delivery::Deliver,
    };
    world.delivery = Some(Box::new(swallow));
    world.writers[w].start_claim(world.now);
    world.drain_writer(w);
    world.quiesce();
    world.set_up(0, true);
    world.quiesce();
    world.kill_writer(w);
    world.delivery = None;
    assert!(
        world.nodes[2].disk.segments[&TxId(1)].finalized,
        "W2's choice should be finalized"
    );
    let decided = world.nodes[2].disk.segments[&TxId(1)].records.clone();
    // W3 recovers using {JN0, JN1}.
    world.only(&[0, 1]);
    let w = world.writer();
    let end = world.recover(w).expect("recovery should succeed");
    let (log, _) = world
        .read(TxId(0), Until::End(end))
        .expect("the log should be readable");
    assert_eq!(log, decided, "a decision was undone");
}

/// Guarantee: an edit is served as committed only if the commit mark's digest matches.
///
/// A node that missed a recovery may hold an edit that was later replaced. When the node learns
/// that the edit's txid is committed, it must not serve its outdated version.
#[test]
fn edits_are_served_only_if_they_match_the_commit_mark() {
    let mut world = World::with(3, false);
    let w = world.active();
    assert!(world.write(w, 1));
    world.quiesce();
    world.only(&[0]);
    world.append_and_die(w, 1);
    let w = active_with(&mut world, &[1, 2]);
    assert!(world.write(w, 2));
    world.run(|_| false);
    let mark = world.writers[w]
        .committed()
        .expect("the writer should be in the writing phase");
    // JN0 receives the mark, but its edit 2 differs from the committed one.
    world.set_up(0, true);
    let epoch = world.writers[w].epoch();
    let call = epoch_call(info(), epoch, 1);
    world
        .call(0, call)
        .expect("the node should promise the epoch");
    world
        .call(0, Call::CommitMark { epoch, mark })
        .expect("the node should accept the commit mark");
    let call = Call::ReadEdits {
        from: TxId(2),
        max_bytes: 100,
        durable: true,
    };
    assert!(world.call(0, call).is_err(), "JN0 served a discarded edit");
}

/// The longest log does not always win. A shorter log from a newer writer takes precedence.
#[test]
fn newer_epoch_wins_over_a_longer_log() {
    let mut world = World::with(3, false);
    let w = world.active();
    world.quiesce();
    world.only(&[0]);
    world.append_and_die(w, 5);
    let w = active_with(&mut world, &[1, 2]);
    assert!(world.write(w, 2));
    world.kill_writer(w);
    world.only(&[0, 1]);
    let w = world.writer();
    world.recover(w).expect("recovery should succeed");
}

/// A learner responds but never votes. It has forgotten its earlier promises, so counting its vote
/// could lose a committed edit.
#[test]
fn learners_do_not_vote() {
    let mut world = World::with(3, true);
    let w = world.active();
    world.only(&[0, 1]);
    assert!(world.write(w, 2));
    world.kill_writer(w);
    world.only(&[0, 1, 2]);
    join_as_learner(&mut world, 1);
    world.only(&[1, 2]);
    let w = world.writer();
    let _ = world.recover(w);
}

/// An accepted recovery is durable. Otherwise, a power failure would let a different log win.
#[test]
fn acceptance_is_durable() {
    let mut world = World::with(3, false);
    let w = world.active();
    for (txid, up) in [(1u64, [true, true, true]), (2, [false, false, true])] {
        for (jn, up) in up.into_iter().enumerate() {
            world.set_up(jn, up);
        }
        world.append(w, 1);
        world.quiesce();
        assert_eq!(world.ends()[2], txid);
    }
    world.kill_writer(w);
    world.only(&[0, 1]);
    let w = world.writer();
    world.recover_up_to(w, "FinalizeSegment");
    for jn in [0, 1] {
        world.restart(jn);
    }
    assert_eq!(recover_with(&mut world, &[1, 2]), 1);
}

/// Bit rot in a committed, finalized segment is reported, and the data is served from another
/// node's copy instead.
#[test]
fn corrupt_segment_is_reported_and_read_from_another_node() {
    let mut world = World::new(3);
    let w = world.active();
    assert!(world.write(w, 4) && world.roll(w) && world.write(w, 1));
    world.run(|_| false);
    world.rot(0, TxId(1), TxId(2));
    let call = Call::GetManifest {
        from: TxId(1),
        in_progress: true,
    };
    let Ok(hadal_proto::qjournal::Response::Manifest { manifest }) = world.call(0, call) else {
        panic!("expected a manifest");
    };
    assert_eq!(manifest.damaged, [TxId(1)]);
    world.only(&[0, 1]);
    let (log, _) = world.read(TxId(0), Until::Committed).unwrap();
    assert_eq!(log.len(), 5);
}

/// Dropping responses from older incarnations must not block a claim. In this test, JN0 increments
/// its incarnation count after responding. JN1 responds later and reports JN0's new count, which
/// makes JN0's response outdated. The writer queries JN0 again, and the claim succeeds on the first
/// attempt with two of three nodes.
#[test]
fn node_whose_count_increases_during_a_claim_is_queried_again() {
    for stage in ["NewEpoch", "PrepareRecovery"] {
        let mut world = World::with(3, true);
        let w = world.active();
        assert!(world.write(w, 4));
        world.set_up(1, false);
        assert!(world.write(w, 2));
        world.kill_writer(w);
        world.set_up(1, true);
        world.crash(2);
        world.auto_restart = false;
        let w = world.writer();
        world.writers[w].start_claim(world.now);
        world.drain_writer(w);
        // JN1 receives this request only after JN0 has responded and incremented its count.
        deliver_only(&mut world, |message| match &message.wire {
            Wire::Call(_, request) => message.jn == 0 || request.call.name() != stage,
            _ => true,
        });
        let started = world.now;
        world.now = world.now.after_ms(1_500);
        let before = world.acceptor(0).state().incarnation.count;
        world.fire_timer(0);
        assert!(world.acceptor(0).state().incarnation.count > before);
        let mut end = None;
        world.run(|world| {
            while let Some(event) = world.events[w].pop_front() {
                match event {
                    Event::Recovered { end: at, .. } => end = Some(at),
                    Event::ClaimFailed { error } => panic!("{stage}: {error}"),
                    _ => {}
                }
            }
            end.is_some()
        });
        let end = end.expect("two of three nodes are a majority");
        assert_eq!(end.txid, TxId(6), "{stage}");
        assert!(
            world.now.ms_since(started) < 5_000,
            "the claim should not wait for the third node"
        );
        world.check_recovered(end);
    }
}

/// Checks that each scenario violates an invariant when the rule it covers is disabled.
#[cfg(planted_faults)]
mod planted {
    use hadal_types::{Planted, plant};
    use std::panic::catch_unwind;

    #[test]
    fn every_rule_is_needed() {
        let scenarios: [(Planted, fn()); 8] = [
            (
                Planted::CountOldIncarnations,
                super::promises_do_not_outlive_a_wipe,
            ),
            (
                Planted::BoundDoubtEarly,
                super::doubt_bound_never_drops_an_acknowledged_edit,
            ),
            (
                Planted::DropDoubtful,
                super::edits_after_an_unreadable_edit_are_also_doubtful,
            ),
            (
                Planted::CompareLengths,
                super::recovery_compares_content_and_not_length,
            ),
            (
                Planted::TrustMarks,
                super::edits_are_served_only_if_they_match_the_commit_mark,
            ),
            (
                Planted::LongestWins,
                super::newer_epoch_wins_over_a_longer_log,
            ),
            (Planted::LearnerVotes, super::learners_do_not_vote),
            (Planted::ForgetAcceptance, super::acceptance_is_durable),
        ];
        for (fault, scenario) in scenarios {
            let _planted = plant(&[fault]);
            assert!(
                catch_unwind(scenario).is_err(),
                "{fault:?} did not cause a failure"
            );
        }
    }
}
