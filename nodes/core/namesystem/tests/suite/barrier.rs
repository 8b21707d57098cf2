//! Tests for the commit barrier, which holds a reply until every edit it could have observed is on
//! a majority of JournalNodes.

use crate::datanode::recover_lease;
use crate::support::{
    World, check_access, client_call, config, create, delete, fresh, info, list, mkdirs,
    random_call, random_path, root,
};
use hadal_namesystem::{Answer, Event, Output};
use hadal_proto::client::{Request, Response};
use hadal_proto::{FaultClass, admin};
use hadal_types::{HaState, TxId};
use test_support::{Rng, effort};

/// Guarantee: a response is sent only after all edits that it could have seen are committed.
///
/// This includes the replies to reads and failed calls that follow a mutation. The reply to an
/// earlier read is not held.
#[test]
fn replies_wait_for_the_edits_they_could_have_seen() {
    let mut world = World::new();
    let early = world.send(&root(), 1, 1, info("/"));
    assert!(
        world.answer(early).is_some(),
        "all edits are committed, so the read must not wait"
    );

    world.auto_commit = false;
    let before = world.ns.applied();
    let mkdir = world.send(&root(), 1, 2, mkdirs("/a"));
    let read = world.send(&root(), 2, 1, info("/"));
    let failed = world.send(&root(), 2, 2, create("/a"));
    let retried_mkdir = world.send(&root(), 1, 2, mkdirs("/a"));
    let state = world.send(&root(), 3, 1, Request::GetServiceState);
    for ticket in [mkdir, read, failed, retried_mkdir] {
        assert!(
            world.answer(ticket).is_none(),
            "the reply to ticket {ticket} was sent too early"
        );
    }
    assert!(
        world.answer(state).is_some(),
        "service state queries must bypass the barrier"
    );
    assert_eq!(world.journal.last().unwrap().0, world.ns.applied());
    world.commit(before);
    assert!(world.answers.is_empty());

    world.commit(before.next());
    let mkdir = world.answer(mkdir).unwrap().unwrap();
    assert_eq!(mkdir.txid, before.next());
    assert_eq!(world.answer(read).unwrap().unwrap().txid, before.next());
    let fault = world.answer(failed).unwrap().unwrap_err();
    assert_eq!(fault.class, FaultClass::AlreadyExists);
    assert_eq!(world.answer(retried_mkdir).unwrap().unwrap(), mkdir);
}

/// Under random load with random commit points, every reply carries a committed txid, and every
/// call eventually gets exactly one reply.
#[test]
fn replies_never_overtake_the_journal_under_random_load() {
    for seed in 0..effort::count(4, 20) {
        let mut rng = Rng::new(seed);
        let mut world = World::new();
        world.auto_commit = false;
        let mut sent = 0;
        let mut answered = 0;
        for call in 1..600 {
            let request = if rng.chance(40, 100) {
                info("/a/b")
            } else {
                random_call(&mut rng)
            };
            world.send(&root(), 1 + u128::from(rng.below(3)), call, request);
            sent += 1;
            if rng.chance(20, 100) {
                let (committed, applied) = (world.ns.committed().0, world.ns.applied().0);
                let to = committed + rng.below(applied - committed + 1);
                world.commit(TxId(to));
            }
            for (_, answer) in core::mem::take(&mut world.answers) {
                answered += 1;
                if let Answer::Client(Ok(reply)) = answer {
                    assert!(reply.txid <= world.ns.committed());
                }
            }
            assert_eq!(world.ns.awaiting_commit(), sent - answered);
        }
        world.commit(world.ns.applied());
        assert_eq!(answered + world.answers.len(), sent);
    }
}

/// Guarantee: a read that does not wait gets the reply that the committed namespace would give.
#[test]
fn early_replies_match_the_committed_namespace() {
    let (mut early, mut held) = (0, 0);
    for seed in 0..effort::count(6, 60) {
        let mut rng = Rng::new(seed);
        let (mut world, mut committed) = (World::new(), World::new());
        let mut uncommitted = Vec::new();
        world.auto_commit = false;
        for call in 1..500 {
            let request = random_call(&mut rng);
            world.wall_ms = 1_700_000_000_000 + call;
            world.send(&root(), 1, call, request.clone());
            uncommitted.push((call, request, world.ns.applied()));
            while uncommitted.len() > rng.below(12) as usize {
                let (call, request, txid) = uncommitted.remove(0);
                committed.wall_ms = 1_700_000_000_000 + call;
                committed.send(&root(), 1, call, request);
                assert_eq!(committed.ns.applied(), txid);
                world.commit(txid);
            }
            let (path, user) = (random_path(&mut rng), *rng.one_of(&["alice", "bob"]));
            let caller = hadal_namesystem::Caller::user(user, &[]);
            for read in [
                info(&path),
                list(&path, "", 0),
                list("/", "", 0),
                check_access(&path, 4),
            ] {
                let ticket = world.send(&caller, 2, 0, read.clone());
                let Some(reply) = world.answer(ticket) else {
                    held += 1;
                    continue;
                };
                early += u64::from(world.ns.committed() < world.ns.applied());
                let expected = committed.exchange(&caller, 2, 0, read.clone());
                assert_eq!(reply, expected, "seed {seed}, call {call}: {read:?}");
            }
        }
    }
    assert!(early > held / 4 && held > early / 20, "{early}, {held}");
}

/// Guarantee: mutations do not wait for earlier mutations to be synced.
///
/// While the journal is busy with one batch, further changes are applied and emitted as edits in
/// order. A single sync then releases the replies to all the calls it covers.
#[test]
fn changes_continue_while_the_journal_syncs() {
    let mut world = World::new();
    world.mkdirs("/before");
    world.auto_commit = false;
    let (before, edits) = (world.ns.applied(), world.journal.len());
    let tickets: Vec<u64> = (0..100)
        .map(|n| {
            let ticket = world.send(&root(), 5, n, mkdirs(&format!("/{n}")));
            assert_eq!(
                world.journal.len(),
                edits + n as usize + 1,
                "the edit must be emitted immediately"
            );
            ticket
        })
        .collect();
    assert_eq!(world.ns.applied().0, before.0 + 100);
    assert!(world.answers.is_empty());
    let state = world.send(&root(), 6, 1, Request::GetServiceState);
    assert!(world.answer(state).is_some());
    let half = TxId(before.0 + 50);
    world.commit(half);
    let answered = tickets
        .iter()
        .filter(|ticket| world.answers.contains_key(ticket));
    assert_eq!(answered.count(), 50);
    world.commit(world.ns.applied());
    for ticket in tickets {
        assert!(world.answer(ticket).unwrap().is_ok());
    }
}

/// Edits made between two polls form one batch, so they share a single sync.
#[test]
fn burst_of_edits_forms_one_batch() {
    let mut world = World::new();
    let first = world.ns.applied().next();
    for call in 0..50 {
        let request = client_call(9, call, mkdirs(&format!("/{call}")));
        world
            .ns
            .handle_client(world.now, 5, root().at(None), 1_000 + call, request);
    }
    let Some(hadal_namesystem::Output::Edits {
        first: batch_first,
        records,
    }) = world.ns.poll_output()
    else {
        panic!("expected edits as the first output");
    };
    assert_eq!((batch_first, records.len()), (first, 50));
    assert_eq!(world.ns.poll_output(), None);
}

/// Guarantee: a NameNode that steps down with uncommitted edits fails the waiting calls and serves
/// nothing until the journal confirms the edits.
#[test]
fn step_down_fails_pending_calls_and_hides_unconfirmed_edits() {
    let mut world = World::new();
    world.mkdirs("/a");
    assert!(
        !world.ns.become_standby(world.now),
        "all edits are committed, so no reload is needed"
    );
    assert_eq!(world.ns.state(), HaState::Standby);
    let mut world = World::active(world.ns, 2);

    world.auto_commit = false;
    let ticket = world.send(&root(), 8, 1, mkdirs("/b"));
    assert!(!world.ns.become_standby(world.now));
    assert!(world.ns.has_unconfirmed_edits());
    world.pump();
    let fault = world.answer(ticket).unwrap().unwrap_err();
    assert_eq!(fault.class, FaultClass::Retry);
    assert!(fault.is_retriable());
    assert!(world.events.contains(&Event::RepliesFailed { count: 1 }));
    // State that may have diverged from the journal is not served.
    let fault = world.exchange(&root(), 1, 2, info("/b")).unwrap_err();
    assert_eq!(fault.class, FaultClass::Standby);
    let mut read = client_call(1, 3, info("/b"));
    read.from_standby = true;
    world.submit(&root(), 99, read);
    world.pump();
    assert_eq!(
        world.answer(99).unwrap().unwrap_err().class,
        FaultClass::Standby
    );
}

/// A driver that sends replies from other threads can hold them back itself. In that mode, client
/// replies are emitted immediately, each with the txid that the driver must wait for. Replies to
/// DataNodes and operators still wait at the barrier.
#[test]
fn driver_held_replies_carry_the_txid_to_wait_for() {
    let mut world = World::new();
    world.auto_commit = false;
    world.ns.hold_replies_in_driver();
    let before = world.ns.applied();
    let calls = [info("/"), mkdirs("/a"), info("/a"), mkdirs("/b")];
    for (ticket, request) in (1..).zip(calls) {
        let call = client_call(1, ticket, request);
        world.submit(&root(), ticket, call);
    }
    let mut waits = Vec::new();
    while let Some(output) = world.ns.poll_output() {
        if let Output::Reply { ticket, after, .. } = output {
            waits.push((ticket, after.0.saturating_sub(before.0)));
        }
    }
    assert_eq!(waits, [(1, 0), (2, 1), (3, 1), (4, 2)]);
    assert!(!world.ns.waits_for_commits());
    assert_eq!(world.ns.awaiting_commit(), 3);
    world.ns.handle_committed(before.next());
    assert_eq!(world.ns.awaiting_commit(), 1);

    let (now, wall_ms) = (world.now, world.wall_ms);
    let request = admin::Request::RollEdits;
    world.ns.handle_admin(now, wall_ms, 9, request);
    assert!(
        world.ns.waits_for_commits(),
        "the admin reply must wait at the barrier"
    );
    assert!(!world.ns.become_standby(world.now));
    assert!(world.ns.has_unconfirmed_edits());
    world.pump();
    assert!(world.events.contains(&Event::RepliesFailed { count: 2 }));
}

/// A standby replies immediately with the name of the active NameNode.
#[test]
fn standby_redirects_clients_to_the_active() {
    let mut world = World::standby(fresh(config()));
    world.ns.set_active_hint("nn2");
    for request in [mkdirs("/a"), info("/")] {
        let fault = world.call(request).unwrap_err();
        assert_eq!((fault.class, &fault.hint[..]), (FaultClass::Standby, "nn2"));
    }
    assert_eq!(
        world.call(Request::GetServiceState),
        Ok(Response::ServiceState {
            state: HaState::Standby,
            active: "nn2".into()
        })
    );
}

/// Guarantee: the queue of pending responses is bounded. Once it is full, callers are told to retry
/// later and their changes are not applied.
#[test]
fn reply_queue_is_bounded() {
    let mut config = config();
    config.awaiting_commit_max = 10;
    let mut world = World::with(config);
    world.auto_commit = false;
    for call in 0..10 {
        world.send(&root(), 1, call, mkdirs(&format!("/{call}")));
    }
    let before = world.ns.applied();
    let fault = world.exchange(&root(), 1, 99, mkdirs("/more")).unwrap_err();
    assert_eq!(fault.class, FaultClass::Busy);
    assert!(fault.value > 0);
    assert_eq!(world.ns.applied(), before);
    world.commit(before);
    assert_eq!(world.answers.len(), 10);
}

/// Safe mode rejects changes but allows reads. A retried call still gets its original response.
#[test]
fn safe_mode_rejects_changes() {
    let mut world = World::new();
    let first_ticket = world.send(&root(), 5, 1, mkdirs("/a"));
    let first = world.answer(first_ticket).unwrap().unwrap();
    assert!(world.safe_mode(admin::SafeModeAction::Enter).0);
    for request in [mkdirs("/b"), delete("/a", true), recover_lease("/a")] {
        assert_eq!(world.fails(request).0, FaultClass::SafeMode);
    }
    assert!(world.stat("/a").is_some());
    let retried = world.send(&root(), 5, 1, mkdirs("/a"));
    assert_eq!(world.answer(retried).unwrap().unwrap(), first);
    assert!(!world.safe_mode(admin::SafeModeAction::Leave).0);
    world.mkdirs("/b");
}

/// RollEdits ends the current segment with an `EndSegment` edit and starts the next one.
#[test]
fn rolling_edits_marks_the_segment_boundary() {
    use hadal_proto::edit::EditOp;
    let mut world = World::new();
    world.mkdirs("/a");
    let end = world.ns.applied().next();
    world
        .ns
        .handle_admin(world.now, 9, 77, admin::Request::RollEdits);
    world.pump();
    assert_eq!(world.rolls, [end.next()]);
    assert_eq!(
        world.answers.remove(&77),
        Some(Answer::Admin(Ok(admin::Response::AtTxid {
            txid: end.next()
        })))
    );
    let ops: Vec<_> = world.journal.iter().map(|(_, edit)| &edit.op).collect();
    assert!(matches!(ops[0], EditOp::StartSegment { .. }));
    assert!(matches!(
        ops[ops.len() - 2..],
        [EditOp::EndSegment, EditOp::StartSegment { .. }]
    ));
}
