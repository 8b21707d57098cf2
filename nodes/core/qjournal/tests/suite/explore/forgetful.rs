//! State space exploration with nodes that lose their state. A node's disk is lost or restored from
//! an old image, and the node comes back as a learner.
//!
//! JournalNodes that can reach each other exchange incarnation counts and promised epochs
//! instantly, but a partition may temporarily separate two of them. All interaction between a
//! learner and its peers is a single step ([`Action::RunTimers`]), which a power failure may
//! interrupt at any point. Each exploration starts from a state prepared by a scripted run of the
//! real code, so that rare states are only a few steps away.

use super::{Budget, Explorer, Fuse, NOW, State};
use crate::world::disk::Disk;
use hadal_proto::qjournal::Standing;
use hadal_types::{Tick, TxId};
use std::hash::{DefaultHasher, Hasher};
use std::rc::Rc;
use test_support::effort;

/// Longer than any of a node's timers.
const NODE_PAUSE_MS: u64 = 10_000;
/// Longer than a writer's retry timers, but shorter than its claim timeout.
const WRITER_PAUSE_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// The node's disk is lost.
    Wipe(u8),
    /// A snapshot of the node's disk is taken.
    Image(u8),
    /// The disk is replaced with the snapshot.
    Restore,
    /// The node's timers fire until it has nothing left to do.
    RunTimers(u8),
    /// Like `RunTimers`, but the node loses power after the given number of disk operations.
    RunTimersAndCut(u8, usize),
    /// A writer's retry timers fire.
    Tick(u8),
    /// Two nodes are partitioned from each other.
    Partition(u8, u8),
    /// The partition heals.
    Heal,
}

fn has_lost_state(state: &State, jn: u8) -> bool {
    let standing = state.nodes[usize::from(jn)].acceptor.standing();
    matches!(standing, Standing::Unformatted | Standing::Learner)
}

impl Explorer {
    pub(super) fn forgetful_actions(&self, state: &State, actions: &mut Vec<super::Action>) {
        let budget = &state.budget;
        let mut add = |action| actions.push(super::Action::Forget(action));
        for jn in 0..3 {
            // Only one of the three disks may be lost at a time.
            let may_forget = (0..3).all(|other| other == jn || !has_lost_state(state, other));
            if budget.wipes > 0 && may_forget {
                add(Action::Wipe(jn));
            }
            if budget.images > 0 && state.image.is_none() && !has_lost_state(state, jn) {
                add(Action::Image(jn));
            }
            if let Some((image_jn, image)) = &state.image
                && *image_jn == jn
                && may_forget
                && is_older_than_known(state, jn, image)
            {
                add(Action::Restore);
            }
            if state.nodes[usize::from(jn)].acceptor.standing() != Standing::Voter {
                add(Action::RunTimers(jn));
                if budget.crashes > 0 {
                    (0..6).for_each(|remaining| add(Action::RunTimersAndCut(jn, remaining)));
                }
            } else if budget.voter_ticks > 0 {
                add(Action::RunTimers(jn));
            }
            if budget.partitions > 0 && state.partition.is_none() {
                (jn + 1..3).for_each(|other| add(Action::Partition(jn, other)));
            }
        }
        if state.partition.is_some() {
            add(Action::Heal);
        }
        for (w, writer) in state.writers.iter().enumerate() {
            let due = writer.poll_timeout().is_some_and(|at| at <= pause());
            if budget.ticks > 0 && due {
                add(Action::Tick(w as u8));
            }
        }
    }

    /// Applies an action. Returns `false` if it had no effect.
    pub(super) fn forget(&self, state: &mut State, action: Action) -> Result<bool, String> {
        match action {
            Action::Wipe(jn) => {
                state.budget.wipes -= 1;
                Rc::make_mut(&mut state.nodes[usize::from(jn)]).disk = Disk::default();
                self.restart(state, jn)?;
            }
            Action::Image(jn) => {
                state.budget.images -= 1;
                let mut image = state.nodes[usize::from(jn)].disk.clone();
                image.fetched.clear();
                state.image = Some((jn, Rc::new(image)));
            }
            Action::Restore => {
                let (jn, image) = state.image.take().expect("a snapshot was taken");
                Rc::make_mut(&mut state.nodes[usize::from(jn)]).disk = (*image).clone();
                self.restart(state, jn)?;
            }
            Action::RunTimers(jn) => {
                let votes = state.nodes[usize::from(jn)].acceptor.standing() == Standing::Voter;
                state.budget.voter_ticks -= u8::from(votes);
                run_timers(state, jn)?;
            }
            Action::RunTimersAndCut(jn, remaining) => {
                state.budget.crashes -= 1;
                let fuse = Fuse::After {
                    remaining,
                    torn: false,
                };
                Rc::make_mut(&mut state.nodes[usize::from(jn)]).fuse = fuse;
                run_timers(state, jn)?;
                return self.blown(state, jn);
            }
            Action::Tick(w) => {
                state.budget.ticks -= 1;
                let writer = Rc::make_mut(&mut state.writers[usize::from(w)]);
                writer.handle_timeout(pause());
                state.drain(w)?;
            }
            Action::Partition(a, b) => {
                state.budget.partitions -= 1;
                state.partition = Some((a, b));
            }
            Action::Heal => state.partition = None,
        }
        Ok(true)
    }

    /// Delivers all pending requests to these nodes, including any follow-up requests.
    fn deliver_all(&self, state: &mut State, w: u8, to: &[u8]) {
        while let Some(jn) = to
            .iter()
            .find(|jn| state.wires.contains_key(&(w, **jn, true)))
        {
            self.deliver_some(state, w, *jn, 1);
        }
    }

    fn step(&self, state: &mut State, action: super::Action) {
        *state = self
            .apply(state, action)
            .expect("no invariant is violated")
            .expect("the action has an effect");
    }

    /// Delivers `count` requests to one node.
    fn deliver_some(&self, state: &mut State, w: u8, jn: u8, count: usize) {
        for _ in 0..count {
            self.step(state, super::Action::Deliver(w, jn, true));
        }
    }

    /// Builds a state in which a writer is in its first segment and every node has `edits` edits.
    pub(super) fn writing(&self, edits: u8) -> State {
        let mut state = self.initial(Budget {
            writers: 1,
            edits,
            ..Budget::default()
        });
        self.step(&mut state, super::Action::Claim);
        self.deliver_all(&mut state, 0, &[0, 1, 2]);
        for _ in 0..edits {
            self.step(&mut state, super::Action::Append(0));
            self.deliver_all(&mut state, 0, &[0, 1, 2]);
        }
        assert!(state.writers[0].is_writing());
        state
    }

    /// Wipes the last node while the writer is active. The node hears from its peers, becomes a
    /// learner, and rejects the next edit. In the resulting state, the writer is about to tell the
    /// learner that its acks are not counted.
    fn wipe_last_node(&self, state: &mut State) {
        state.budget = Budget {
            wipes: 1,
            edits: 1,
            ticks: 1,
            ..Budget::default()
        };
        self.step(state, super::Action::Forget(Action::Wipe(2)));
        self.step(state, super::Action::Forget(Action::RunTimers(2)));
        self.step(state, super::Action::Append(0));
        self.deliver_some(state, 0, 2, 1);
        self.step(state, super::Action::Forget(Action::Tick(0)));
        assert_eq!(state.nodes[2].acceptor.standing(), Standing::Learner);
    }

    /// Continues from [`Self::accepting`]. The second and third nodes have accepted the recovery.
    /// The second has also finalized the segment, and the third has a finalize request pending. The
    /// requests in flight to the first node are lost.
    pub(super) fn finalizing(&self) -> State {
        let mut state = self.accepting();
        state.wires.remove(&(1, 0, true));
        for jn in [1, 2, 1] {
            self.deliver_some(&mut state, 1, jn, 1);
        }
        assert!(state.wires.contains_key(&(1, 2, true)));
        state
    }

    /// Builds a state in which the third node cannot read its second-to-last edit and the second
    /// node is a learner. If `committed` is set, only the second and third nodes acknowledged the
    /// last edit. Otherwise, all three did.
    fn in_doubt(&self, committed: bool) -> State {
        let mut state = self.writing(2);
        state.budget.edits = 1;
        self.step(&mut state, super::Action::Append(0));
        let to: &[u8] = if committed { &[1, 2] } else { &[0, 1, 2] };
        self.deliver_all(&mut state, 0, to);
        assert!(state.decided_ends.contains_key(&TxId(3)));
        let segments = &mut Rc::make_mut(&mut state.nodes[2]).disk.segments;
        segments
            .get_mut(&TxId(1))
            .expect("the first segment should have been started")
            .bad = Some(TxId(2));
        self.restart(&mut state, 2)
            .expect("the node should restart");
        state.budget.wipes = 1;
        self.step(&mut state, super::Action::Forget(Action::Wipe(1)));
        self.step(&mut state, super::Action::Forget(Action::RunTimers(1)));
        assert_eq!(state.nodes[1].acceptor.standing(), Standing::Learner);
        state
    }

    /// Builds a state in which one edit was written to every node and the second node is now a
    /// learner. Power failures can then tear subsequent edits on one of the other two nodes.
    fn writing_with_a_learner(&self) -> State {
        let mut state = self.writing(1);
        state.budget.wipes = 1;
        self.step(&mut state, super::Action::Forget(Action::Wipe(1)));
        self.step(&mut state, super::Action::Forget(Action::RunTimers(1)));
        state
    }

    /// Builds a state in which a writer is catching up a learner and the other nodes already have
    /// an edit.
    fn catching_up_a_learner(&self) -> State {
        let mut state = self.writing(1);
        self.wipe_last_node(&mut state);
        state
    }

    /// Builds a state in which a learner is catching up while a rival writer is claiming the
    /// journal. The rival holds a promise that the learner made before it was wiped.
    fn rivals(&self) -> State {
        let mut state = self.writing(0);
        state.budget.writers = 1;
        self.step(&mut state, super::Action::Claim);
        for jn in [0, 1, 2, 2] {
            self.deliver_some(&mut state, 1, jn, 1);
        }
        self.wipe_last_node(&mut state);
        state
    }

    /// Builds a state in which a writer left three edits on the first node and one on the second.
    /// The next writer has promises from the second and third nodes, and is about to ask them to
    /// accept a recovery that keeps only the first edit.
    fn accepting(&self) -> State {
        let mut state = self.writing(0);
        state.budget = Budget {
            writers: 1,
            edits: 3,
            ..Budget::default()
        };
        for _ in 0..3 {
            self.step(&mut state, super::Action::Append(0));
        }
        self.deliver_all(&mut state, 0, &[0]);
        self.deliver_some(&mut state, 0, 1, 1);
        state.wires.remove(&(0, 1, true));
        state.wires.remove(&(0, 2, true));
        self.step(&mut state, super::Action::Claim);
        // Deliver the GetState, NewEpoch and PrepareRecovery calls.
        for _ in 0..3 {
            self.deliver_some(&mut state, 1, 1, 1);
            self.deliver_some(&mut state, 1, 2, 1);
        }
        state
    }
}

fn pause() -> Tick {
    NOW.after_ms(WRITER_PAUSE_MS)
}

/// Returns whether the incarnation count in the disk image is lower than the count that the peers
/// have recorded for this node. If it is not, the protocol may not detect that the image was
/// restored.
fn is_older_than_known(state: &State, jn: u8, image: &Disk) -> bool {
    let count = |disk: &Disk| disk.record.as_ref().map_or(0, |record| record.count);
    let name = super::name(usize::from(jn));
    let peers = (0..3).filter(|other| *other != usize::from(jn));
    peers
        .filter_map(|other| state.nodes[other].disk.record.as_ref())
        .all(|record| {
            let known = record.known.iter().find(|known| known.name == name);
            known.is_some_and(|known| known.incarnation.count > count(image))
        })
}

/// Fires a node's timers until the node and its peers stop changing state.
fn run_timers(state: &mut State, jn: u8) -> Result<(), String> {
    let all = |state: &State| {
        let mut hasher = DefaultHasher::new();
        for node in &state.nodes {
            node.acceptor.fingerprint(&mut hasher);
        }
        hasher.finish()
    };
    let (mut before, mut stable_rounds) = (all(state), 0);
    for _ in 0..40 {
        let node = Rc::make_mut(&mut state.nodes[usize::from(jn)]);
        node.now = node.now.after_ms(NODE_PAUSE_MS);
        node.acceptor.handle_timeout(node.now);
        state.run_acceptor(jn)?;
        if state.nodes[usize::from(jn)].fuse == Fuse::Blown {
            return Ok(());
        }
        let after = all(state);
        stable_rounds = if after == before {
            stable_rounds + 1
        } else {
            0
        };
        // Two rounds without a change mean that both peers have been queried.
        if stable_rounds == 2 {
            return Ok(());
        }
        before = after;
    }
    Err(format!("jn{jn} never reaches a stable state"))
}

/// Like `no_order_of_events_breaks_the_log`, but adds wipes, old disk images, partitions between
/// JournalNodes, and power failures on learners.
#[test]
fn no_order_of_events_breaks_the_log_with_wiped_or_restored_nodes() {
    let limit = effort::count(600, 8_000) as usize;
    let explorer = Explorer { peers: true };
    let base = Budget {
        writers: 1,
        edits: 1,
        ticks: 2,
        ..Budget::default()
    };
    let wipe = Budget { wipes: 1, ..base };
    let cut = Budget { crashes: 1, ..base };
    let idle_cut = Budget { edits: 0, ..cut };
    let bounds = [
        ("wipe", explorer.writing(0), wipe),
        (
            "two wipes",
            explorer.writing(1),
            Budget {
                wipes: 2,
                ticks: 4,
                ..base
            },
        ),
        (
            "image",
            explorer.writing(1),
            Budget {
                images: 1,
                voter_ticks: 1,
                ..base
            },
        ),
        (
            "wipe and partition",
            explorer.writing(0),
            Budget {
                partitions: 1,
                ..wipe
            },
        ),
        (
            "learner, with power failures",
            explorer.catching_up_a_learner(),
            cut,
        ),
        (
            "learner, with a broken connection",
            explorer.catching_up_a_learner(),
            Budget { breaks: 1, ..base },
        ),
        (
            "accepting, with power failures",
            explorer.accepting(),
            idle_cut,
        ),
        (
            "learner, with a rival",
            explorer.rivals(),
            Budget { writers: 0, ..base },
        ),
        (
            "finalizing, with power failures",
            explorer.finalizing(),
            idle_cut,
        ),
        (
            "in doubt, with power failures",
            explorer.in_doubt(true),
            idle_cut,
        ),
        (
            "in bounded doubt, with power failures",
            explorer.in_doubt(false),
            cut,
        ),
        (
            "writing alongside a learner, with power failures",
            explorer.writing_with_a_learner(),
            Budget { edits: 2, ..cut },
        ),
        (
            "accepting, with a wipe",
            explorer.accepting(),
            Budget { edits: 0, ..wipe },
        ),
    ];
    for (name, mut state, budget) in bounds {
        state.budget = budget;
        let (states, all) = explorer
            .explore(state, limit)
            .unwrap_or_else(|violation| panic!("{name}: {violation}"));
        println!(
            "{name}: {states} states{}",
            if all { ", exhausted" } else { "" }
        );
        assert!(all || states >= limit);
    }
}

/// Checks that the exploration is not vacuous: it finds a violation whenever a rule is disabled.
#[cfg(planted_faults)]
mod planted {
    use super::super::planted::{Case, assert_finds_violations};
    use super::{Budget, Explorer};
    use hadal_types::Planted;

    #[test]
    fn exploration_finds_planted_faults_with_wiped_or_restored_nodes() {
        let base = Budget {
            writers: 1,
            ..Budget::default()
        };
        let ticking = Budget {
            ticks: 1,
            ..Budget::default()
        };
        let wiping = Budget {
            wipes: 1,
            edits: 1,
            ..base
        };
        let cases: [Case; 3] = [
            (Planted::BoundDoubtEarly, |e| e.in_doubt(true), base),
            (Planted::CountOldIncarnations, Explorer::rivals, ticking),
            (Planted::LearnerVotes, |e| e.writing(0), wiping),
        ];
        assert_finds_violations(&Explorer { peers: true }, &cases);
    }
}
