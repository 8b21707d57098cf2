//! Bounded, breadth-first state space exploration of the real code. It covers all delivery orders,
//! competing writers, and lost connections. It also covers power failures between any two disk
//! operations while a node handles a message.
//!
//! Requests on a connection arrive in order or not at all, because a broken connection loses
//! everything in flight. Requests from a deposed writer may arrive at any later time. Responses
//! arrive immediately or never. States are identified by a 128-bit fingerprint, and
//! `HADAL_EFFORT` scales how many to visit. [`forgetful`] adds nodes that are wiped or run on
//! an old disk image.

mod fingerprint;
mod forgetful;
mod state;

use crate::world::disk::Disk;
use crate::world::{Wire, framing, info, name, namenode};
use hadal_proto::Fault;
use hadal_proto::qjournal::{CommitMark, LogDigest, Response};
use hadal_qjournal::acceptor::{Acceptor, AcceptorConfig, AcceptorRecord, StreamKey, Ticket};
use hadal_qjournal::writer::{RequestId, StreamId, Writer, WriterConfig};
use hadal_types::{Epoch, Tick, TxId};
use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::rc::Rc;
use test_support::effort;

const NOW: Tick = Tick::from_ms(1);

#[derive(Clone, Copy)]
enum Caller {
    Writer(u8, RequestId),
    Peer,
}

/// Schedules a power failure after `remaining` more disk operations. If `torn` is set, the next
/// operation leaves a torn record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fuse {
    None,
    After { remaining: usize, torn: bool },
    Blown,
}

#[derive(Clone)]
struct Node {
    acceptor: Acceptor,
    disk: Disk,
    callers: BTreeMap<Ticket, Caller>,
    /// Responses to calls from peers.
    peer_replies: BTreeMap<Ticket, Result<Response, Fault>>,
    streams: BTreeSet<(u8, StreamId)>,
    /// The node's own clock, which matters only for deciding which timers have expired.
    now: Tick,
    /// Number of times the node has been restarted.
    starts: u8,
    fuse: Fuse,
}

/// How many more events of each kind may occur.
#[derive(Clone, Copy, Hash, Default, Debug)]
struct Budget {
    writers: u8,
    edits: u8,
    breaks: u8,
    crashes: u8,
    /// Disk losses. They happen one at a time, so no other disk is wiped until the wiped node votes
    /// again.
    wipes: u8,
    /// Disk snapshots, which may be restored later.
    images: u8,
    /// Timer expirations on writers.
    ticks: u8,
    /// Timer expirations on voting nodes.
    voter_ticks: u8,
    /// Network partitions between two nodes.
    partitions: u8,
}

#[derive(Clone)]
struct State {
    nodes: Vec<Rc<Node>>,
    writers: Vec<Rc<Writer>>,
    /// Messages in flight, in order, keyed by (writer, node, is_request).
    wires: BTreeMap<(u8, u8, bool), VecDeque<Wire>>,
    /// Every log end that has been committed or recovered, with its digest and the epoch in which
    /// that first happened.
    decided_ends: BTreeMap<TxId, (LogDigest, Epoch)>,
    /// The end of the log according to each epoch's recovery.
    recoveries: BTreeMap<Epoch, CommitMark>,
    /// The two nodes that are currently partitioned from each other.
    partition: Option<(u8, u8)>,
    /// A snapshot of one node's disk.
    image: Option<(u8, Rc<Disk>)>,
    budget: Budget,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Deliver(u8, u8, bool),
    /// Like `Deliver`, but the node loses power after the given number of disk operations. If the
    /// flag is set, the next operation is torn.
    DeliverAndCut(u8, u8, usize, bool),
    Break(u8, u8),
    Claim,
    Append(u8),
    Forget(forgetful::Action),
}

type Outcome = Result<Option<State>, String>;

struct Explorer {
    /// Whether the nodes are configured as each other's peers.
    peers: bool,
}

impl Explorer {
    fn acceptor(&self, jn: u8, starts: u8, disk: &Disk, now: Tick) -> Acceptor {
        let others = (0..3).filter(|other| self.peers && *other != jn);
        let peers = others.map(|other| name(usize::from(other))).collect();
        let seed = u64::from(starts) << 8 | u64::from(jn);
        let config = AcceptorConfig::new(name(usize::from(jn)), peers, framing::digest, seed);
        Acceptor::new(config, disk.load(), now)
    }

    fn initial(&self, budget: Budget) -> State {
        let mut state = State {
            nodes: Vec::new(),
            writers: Vec::new(),
            wires: BTreeMap::new(),
            decided_ends: BTreeMap::new(),
            recoveries: BTreeMap::new(),
            partition: None,
            image: None,
            budget,
        };
        for jn in 0..3 {
            let disk = Disk {
                record: Some(AcceptorRecord {
                    info: Some(info()),
                    uuid: u128::from(jn) + 1,
                    ..AcceptorRecord::default()
                }),
                ..Disk::default()
            };
            let node = Node {
                acceptor: self.acceptor(jn, 0, &disk, NOW),
                disk,
                callers: BTreeMap::new(),
                peer_replies: BTreeMap::new(),
                streams: BTreeSet::new(),
                now: NOW,
                starts: 0,
                fuse: Fuse::None,
            };
            state.nodes.push(Rc::new(node));
        }
        for jn in 0..3 {
            state.run_acceptor(jn).expect("the node should start");
        }
        state
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let mut actions = Vec::new();
        for (&(w, jn, request), queue) in &state.wires {
            if queue.is_empty() {
                continue;
            }
            actions.push(Action::Deliver(w, jn, request));
            if request && state.budget.crashes > 0 {
                for completed_ops in 0..3 {
                    actions.push(Action::DeliverAndCut(w, jn, completed_ops, false));
                }
                actions.push(Action::DeliverAndCut(w, jn, 0, true));
            }
            if state.budget.breaks > 0 {
                actions.push(Action::Break(w, jn));
            }
        }
        if state.budget.writers > 0 {
            actions.push(Action::Claim);
        }
        for (w, writer) in state.writers.iter().enumerate() {
            if state.budget.edits > 0 && writer.is_writing() {
                actions.push(Action::Append(w as u8));
            }
        }
        if self.peers {
            self.forgetful_actions(state, &mut actions);
        }
        actions
    }

    fn apply(&self, state: &State, action: Action) -> Outcome {
        let mut next = state.clone();
        match action {
            Action::Deliver(w, jn, request) => {
                let wire = next.pop(w, jn, request);
                self.deliver(&mut next, w, jn, wire)?;
            }
            Action::DeliverAndCut(w, jn, remaining, torn) => {
                next.budget.crashes -= 1;
                let wire = next.pop(w, jn, true);
                Rc::make_mut(&mut next.nodes[usize::from(jn)]).fuse =
                    Fuse::After { remaining, torn };
                self.deliver(&mut next, w, jn, wire)?;
                if !self.blown(&mut next, jn)? {
                    return Ok(None);
                }
            }
            Action::Break(w, jn) => {
                next.budget.breaks -= 1;
                next.break_connection(w, jn)?;
            }
            Action::Claim => {
                next.budget.writers -= 1;
                let w = next.writers.len() as u8;
                let names = (0..3).map(name).collect();
                let mut writer = Writer::new(WriterConfig::new(names), info(), u64::from(w) + 1);
                for jn in 0..3 {
                    writer.handle_connected(NOW, jn);
                }
                writer.start_claim(NOW);
                next.writers.push(Rc::new(writer));
                next.drain(w)?;
            }
            Action::Append(w) => {
                next.budget.edits -= 1;
                next.append(w)?;
            }
            Action::Forget(action) => {
                if !self.forget(&mut next, action)? {
                    return Ok(None);
                }
            }
        }
        self.deliver_responses(&mut next)?;
        next.check()?;
        Ok(Some(next))
    }

    /// Delivers all pending responses. Responses arrive immediately unless their connection is
    /// lost.
    fn deliver_responses(&self, state: &mut State) -> Result<(), String> {
        while let Some(&(w, jn, _)) = state.wires.keys().find(|(_, _, request)| !request) {
            let wire = state.pop(w, jn, false);
            self.deliver(state, w, jn, wire)?;
        }
        Ok(())
    }

    fn deliver(&self, state: &mut State, w: u8, jn: u8, wire: Wire) -> Result<(), String> {
        let index = usize::from(jn);
        match wire {
            Wire::Call(id, request) => {
                let node = Rc::make_mut(&mut state.nodes[index]);
                let ticket = node.acceptor.handle_call(node.now, &namenode(), request);
                node.callers.insert(ticket, Caller::Writer(w, id));
            }
            Wire::Frame(stream, _, head, records) => {
                let node = Rc::make_mut(&mut state.nodes[index]);
                if !node.streams.contains(&(w, stream)) {
                    return Ok(());
                }
                let key = StreamKey((u64::from(w) << 48) | stream.0);
                node.acceptor.handle_batch(node.now, key, 0, &head, records);
            }
            Wire::Reply(id, outcome) => {
                let writer = Rc::make_mut(&mut state.writers[usize::from(w)]);
                writer.handle_reply(NOW, index, id, outcome);
                return state.drain(w);
            }
            Wire::Ack(stream, ack) => {
                let writer = Rc::make_mut(&mut state.writers[usize::from(w)]);
                writer.handle_ack(NOW, index, stream, &ack);
                return state.drain(w);
            }
        }
        state.run_acceptor(jn)
    }

    /// Restarts the node if it lost power. Returns whether it did.
    fn blown(&self, state: &mut State, jn: u8) -> Result<bool, String> {
        let node = Rc::make_mut(&mut state.nodes[usize::from(jn)]);
        let blown = node.fuse == Fuse::Blown;
        node.fuse = Fuse::None;
        if blown {
            self.restart(state, jn)?;
        }
        Ok(blown)
    }

    /// Restarts a node's process from its disk.
    fn restart(&self, state: &mut State, jn: u8) -> Result<(), String> {
        let node = Rc::make_mut(&mut state.nodes[usize::from(jn)]);
        node.disk.fetched.clear();
        node.callers.clear();
        node.peer_replies.clear();
        node.streams.clear();
        node.starts += 1;
        node.acceptor = self.acceptor(jn, node.starts, &node.disk, node.now);
        state.run_acceptor(jn)?;
        for w in 0..state.writers.len() {
            state.break_connection(w as u8, jn)?;
        }
        Ok(())
    }
}

/// Visits up to `limit` states. Returns the number visited and whether the search was exhaustive,
/// or the violation that was found.
fn explore(budget: Budget, limit: usize) -> Result<(usize, bool), String> {
    let explorer = Explorer { peers: false };
    let initial = explorer.initial(budget);
    explorer.explore(initial, limit)
}

impl Explorer {
    fn explore(&self, initial: State, limit: usize) -> Result<(usize, bool), String> {
        let mut seen = HashSet::from([initial.fingerprint()]);
        let mut frontier = VecDeque::from([initial]);
        while let Some(state) = frontier.pop_front() {
            for action in self.actions(&state) {
                let next = self.apply(&state, action);
                let after = || format!("after {} states", seen.len());
                let next =
                    next.map_err(|message| format!("{message} (by {action:?}, {})", after()))?;
                let Some(next) = next else {
                    continue;
                };
                if seen.insert(next.fingerprint()) {
                    if seen.len() >= limit {
                        return Ok((seen.len(), false));
                    }
                    frontier.push_back(next);
                }
            }
        }
        Ok((seen.len(), true))
    }
}

fn budget(writers: u8, edits: u8, breaks: u8, crashes: u8) -> Budget {
    Budget {
        writers,
        edits,
        breaks,
        crashes,
        ..Budget::default()
    }
}

/// Within these bounds, no order of events loses a committed edit or commits two different logs.
#[test]
fn no_order_of_events_breaks_the_log() {
    let limit = effort::count(4_000, 50_000) as usize;
    for bounds in [
        budget(2, 1, 0, 0),
        budget(2, 3, 0, 0),
        budget(3, 2, 1, 0),
        budget(2, 2, 1, 1),
    ] {
        let (states, all) = explore(bounds, limit).expect("no invariant is violated");
        println!("{states} states{}", if all { ", exhausted" } else { "" });
        assert!(all || states >= limit);
    }
}

/// Checks that the exploration is not vacuous: it finds a violation whenever a rule is disabled.
#[cfg(planted_faults)]
mod planted {
    use super::{Budget, Explorer, State, budget};
    use hadal_types::{Planted, plant};

    /// A planted fault, the initial state for the exploration, and its bounds.
    pub(super) type Case = (Planted, fn(&Explorer) -> State, Budget);

    pub(super) fn assert_finds_violations(explorer: &Explorer, cases: &[Case]) {
        for (fault, start, budget) in cases {
            let _planted = plant(&[*fault]);
            let mut state = start(explorer);
            state.budget = *budget;
            let violation = explorer.explore(state, 200_000);
            println!("{fault:?}: {violation:?}");
            assert!(violation.is_err(), "the exploration did not find {fault:?}");
        }
    }

    #[test]
    fn the_exploration_finds_every_fault() {
        // Run without peers, because their count exchange would detect that a node has lost state.
        let explorer = Explorer { peers: false };
        let cases: [Case; 4] = [
            (
                Planted::SkipEpochCheck,
                |e| e.writing(0),
                budget(1, 1, 0, 0),
            ),
            (Planted::CommitOnOne, |e| e.writing(0), budget(1, 1, 0, 0)),
            (Planted::ForgetPromise, |e| e.writing(0), budget(1, 1, 0, 1)),
            (
                Planted::ForgetAcceptance,
                Explorer::finalizing,
                budget(1, 0, 0, 1),
            ),
        ];
        assert_finds_violations(&explorer, &cases);
    }
}
