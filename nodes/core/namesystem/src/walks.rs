//! Calls that visit much of the namespace: content summaries, the check of a user's rights before a large delete or
//! move to the trash, and the digest of everything. They walk a copy-on-write clone of the tree on another core while the namespace goes on.
//!
//! A read answers as of the moment in which it began. A delete cannot: somebody may change the directory during the
//! walk. So it comes back with a list of those changes and checks them, if necessary in another walk, until what is
//! left is small enough to be checked together with the edit.
//!
//! A user has one walk at a time, so that nobody takes more than one core.

use crate::caller::Caller;
use crate::namesystem::Namesystem;
use crate::output::Answer;
use crate::state::View;
use crate::walk::{Tally, TreeWalk, Visit, Walker};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::vec::Vec;
use hadal_proto::client::{ClientCall, Reply, Request, Response};
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, FaultClass, admin};
use hadal_types::{HaState, InodeId, Tick, TxId};

/// Most client calls that walk at the same time, each of another user. More would take the cores from the NameNode
/// itself.
const RUNNING_MAX: usize = 2;
/// Most calls of one user that wait for a walk.
const WAITING_PER_USER: usize = 16;
/// Most calls that wait for a walk.
const WAITING_MAX: usize = 1_024;
/// When a refused call may be tried again, in milliseconds.
const RETRY_AFTER_MS: u64 = 1_000;
/// Most changes remembered during the walk of a delete. If there are more, it walks everything again.
const CHANGES_MAX: usize = 100_000;
/// Most walks for one delete. Each has less to check than the last, unless somebody changes the directory all the time.
const ROUNDS_MAX: u32 = 16;

/// How far an operation got without a walk.
pub(crate) enum Progress {
    /// It is done.
    Done(Response),
    /// There is more to visit than other callers should wait for.
    Unfinished(Walker),
}

/// Why a call has no response yet.
pub(crate) enum Unanswered {
    /// It failed.
    Fault(Fault),
    /// It needs a walk.
    Unfinished(Box<UnfinishedCall>),
}

/// A request that needs a walk, and how far it got.
pub(crate) struct UnfinishedCall {
    pub(crate) request: Request,
    pub(crate) walker: Walker,
}

impl From<Fault> for Unanswered {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// The caller was allowed to delete everything below `top` when its walk began. `changed` is what
/// changed since.
pub(crate) struct CheckedSubtree {
    pub(crate) top: InodeId,
    pub(crate) changed: Vec<Visit>,
    /// Walks so far.
    pub(crate) rounds: u32,
}

/// A long walk over the namespace, to be run on another core.
pub struct Walk {
    ticket: u64,
    work: Work,
}

enum Work {
    Tree(Box<TreeWalk>),
    Digest(Box<View>),
}

/// What a [`Walk`] found.
pub struct Walked {
    ticket: u64,
    found: Found,
}

enum Found {
    Tree(Result<Tally, Fault>),
    Digest([u8; 16]),
}

impl Walk {
    /// Does the next short part of a client's walk, or all of an operator's digest. Returns what was found once the walk has
    /// ended. Drop the walk on the same thread: to free the clone of the namespace can also take long.
    #[must_use]
    pub fn step(&mut self) -> Option<Walked> {
        let found = match &mut self.work {
            Work::Tree(tree_walk) => Found::Tree(tree_walk.step()?),
            Work::Digest(view) => Found::Digest(view.digest()),
        };
        Some(Walked {
            ticket: self.ticket,
            found,
        })
    }
}

/// A client's call that is not answered yet.
pub(crate) struct PendingCall {
    pub(crate) ticket: u64,
    pub(crate) caller: Caller,
    pub(crate) call: ClientCall,
}

/// A call that waits for the end of its [`Walk`].
enum Running {
    Client {
        pending: Box<PendingCall>,
        /// The last edit that the walk sees.
        txid: TxId,
        top: InodeId,
        /// For a delete: what changed since the walk began. `None` if that was too much to remember.
        changed: Option<Vec<Visit>>,
        rounds: u32,
    },
    Digest {
        txid: TxId,
    },
}

/// All calls that need a walk.
#[derive(Default)]
pub(crate) struct Walks {
    begun: VecDeque<Walk>,
    /// By ticket.
    running: BTreeMap<u64, Running>,
    ended: VecDeque<Walked>,
    waiting: VecDeque<PendingCall>,
}

impl Walks {
    /// Whether a walk for this user may begin.
    fn has_room(&self, user: &str) -> bool {
        let users = self.running.values().filter_map(|running| match running {
            Running::Client { pending, .. } => Some(&pending.caller.user),
            Running::Digest { .. } => None,
        });
        let mut count = 0;
        for running in users {
            if running == user {
                return false;
            }
            count += 1;
        }
        count < RUNNING_MAX
    }

    /// Takes out the next waiting call whose walk may begin.
    fn next_waiting(&mut self) -> Option<PendingCall> {
        let mut waiting = self.waiting.iter();
        let at = waiting.position(|pending| self.has_room(&pending.caller.user))?;
        self.waiting.remove(at)
    }

    fn enqueue(&mut self, pending: PendingCall) -> Result<(), (u64, Fault)> {
        let user = &pending.caller.user;
        let waiting = self.waiting.iter();
        let own = waiting.filter(|other| other.caller.user == *user).count();
        if own < WAITING_PER_USER && self.waiting.len() < WAITING_MAX {
            self.waiting.push_back(pending);
            return Ok(());
        }
        let message = format!(
            "{own} calls of user {user} that look at large directories wait already, of {} in all; try again later",
            self.waiting.len()
        );
        let fault = Fault::new(FaultClass::Busy, message).with_value(RETRY_AFTER_MS);
        Err((pending.ticket, fault))
    }

    /// Notes what an edit changed, for deletes whose walk is under way.
    pub(crate) fn edited(&mut self, op: &EditOp) {
        if self.running.is_empty() {
            return;
        }
        let (inode, deep) = match op {
            EditOp::Mkdir { inode, .. }
            | EditOp::Create { inode, .. }
            | EditOp::SetPermission { inode, .. }
            | EditOp::SetOwner { inode, .. } => (*inode, false),
            EditOp::Rename { inode, .. } => (*inode, true),
            _ => return,
        };
        for running in self.running.values_mut() {
            if let Running::Client {
                pending, changed, ..
            } = running
                && pending.call.request.is_mutation()
                && let Some(visits) = changed
            {
                visits.push(Visit { inode, deep });
                if visits.len() > CHANGES_MAX {
                    *changed = None;
                }
            }
        }
    }

    /// At once if a walk has ended and [`Namesystem::finish_walks`] is due.
    pub(crate) fn poll_timeout(&self) -> Option<Tick> {
        (!self.ended.is_empty()).then(Tick::default)
    }

    /// Drops all calls, and returns each with `fault` as its answer. Clients whose walk had begun are told so.
    pub(crate) fn abandon(&mut self, fault: &Fault) -> Vec<(u64, Answer)> {
        let Self {
            running, waiting, ..
        } = core::mem::take(self);
        let running = running.into_iter().map(|(ticket, running)| {
            let answer = match running {
                Running::Client { .. } => Answer::Client(Err(Fault::interrupted(&*fault.message))),
                Running::Digest { .. } => Answer::Admin(Err(fault.clone())),
            };
            (ticket, answer)
        });
        let waiting = waiting.into_iter();
        let waiting = waiting.map(|pending| (pending.ticket, Answer::Client(Err(fault.clone()))));
        running.chain(waiting).collect()
    }
}

impl Namesystem {
    /// The next walk to run on another core. Its result goes to [`Self::handle_walked`].
    pub fn poll_walk(&mut self) -> Option<Walk> {
        self.walks.begun.pop_front()
    }

    /// Takes the result of a [`Walk`]. [`Self::handle_timeout`], which is due at once, acts on it.
    pub fn handle_walked(&mut self, walked: Walked) {
        self.walks.ended.push_back(walked);
    }

    /// Begins a walk for a call, or lets the call wait for its turn.
    pub(crate) fn begin_walk(&mut self, pending: PendingCall, walker: Walker, rounds: u32) {
        if !self.walks.has_room(&pending.caller.user) {
            if let Err((ticket, fault)) = self.walks.enqueue(pending) {
                self.barrier.send(ticket, Answer::Client(Err(fault)));
            }
            return;
        }
        let (ticket, top) = (pending.ticket, walker.top());
        let tree_walk = TreeWalk {
            tree: self.state.tree.clone(),
            caller: pending.caller.clone(),
            walker,
        };
        let work = Work::Tree(Box::new(tree_walk));
        self.walks.begun.push_back(Walk { ticket, work });
        let running = Running::Client {
            pending: Box::new(pending),
            txid: self.applied(),
            top,
            changed: Some(Vec::new()),
            rounds,
        };
        self.walks.running.insert(ticket, running);
    }

    /// Begins a walk for the digest of the current namespace.
    pub(crate) fn begin_digest(&mut self, ticket: u64) {
        let view = self.view();
        let txid = view.txid();
        let work = Work::Digest(Box::new(view));
        self.walks.begun.push_back(Walk { ticket, work });
        let running = Running::Digest { txid };
        self.walks.running.insert(ticket, running);
    }

    /// Answers or resumes the calls whose walk has ended, and lets waiting calls begin.
    pub(crate) fn finish_walks(&mut self, now: Tick, wall_ms: u64) {
        if self.walks.ended.is_empty() {
            return;
        }
        while let Some(walked) = self.walks.ended.pop_front() {
            // Calls that are no longer in the list were failed when the role was lost.
            match (self.walks.running.remove(&walked.ticket), walked.found) {
                (Some(Running::Digest { txid }), Found::Digest(digest)) => {
                    let answer = Ok(admin::Response::Digest { txid, digest });
                    self.answer_as_of(txid, walked.ticket, Answer::Admin(answer));
                }
                (
                    Some(Running::Client {
                        pending,
                        txid,
                        top,
                        changed,
                        rounds,
                    }),
                    Found::Tree(found),
                ) => match (pending.call.request.is_mutation(), found) {
                    (true, Ok(_)) => {
                        let checked = CheckedSubtree {
                            top,
                            changed: changed.unwrap_or_else(|| everything(top)),
                            rounds: rounds + 1,
                        };
                        self.resume_mutation(now, wall_ms, *pending, checked);
                    }
                    (_, found) => {
                        let answer = found.map(|tally| Reply {
                            txid,
                            response: Response::ContentSummary {
                                summary: tally.into_summary(&self.blocks),
                            },
                        });
                        self.answer_as_of(txid, pending.ticket, Answer::Client(answer));
                    }
                },
                _ => {}
            }
        }
        while let Some(pending) = self.walks.next_waiting() {
            let PendingCall {
                ticket,
                caller,
                call,
            } = pending;
            self.handle_client(now, wall_ms, &caller, ticket, call);
        }
    }

    fn resume_mutation(
        &mut self,
        now: Tick,
        wall_ms: u64,
        pending: PendingCall,
        checked: CheckedSubtree,
    ) {
        let PendingCall {
            ticket,
            caller,
            call,
        } = pending;
        if checked.rounds > ROUNDS_MAX {
            let message = format!(
                "{} keeps changing while its permissions are checked; try again",
                self.state.tree.path_of(checked.top)
            );
            let fault = Fault::new(FaultClass::Busy, message).with_value(RETRY_AFTER_MS);
            return self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
        self.answer_client(now, wall_ms, &caller, ticket, call, Some(checked));
    }

    /// Answers a call that saw edits up to `seen`.
    fn answer_as_of(&mut self, seen: TxId, ticket: u64, answer: Answer) {
        if seen <= self.committed() {
            self.barrier.send(ticket, answer);
        } else {
            // The barrier wants txids in order, so this one waits for the newest edit.
            self.barrier.answer(self.applied(), ticket, answer);
        }
    }

    /// Removes the next piece of what large deletes left behind, if it is time for that.
    pub(crate) fn reclaim(&mut self, now: Tick, wall_ms: u64) {
        if self.reclaim_timeout().is_some_and(|at| at <= now) {
            // To remove an inode takes longer than to look at it. It takes longest beside a walk: that has a clone of the tree, so
            // what is removed must be copied first.
            let share = if self.walks.running.is_empty() { 2 } else { 10 };
            let most = (self.config.inodes_at_once / share).max(1);
            self.reclaimed = self.own_edit(wall_ms, EditOp::Reclaim { most });
            self.next_reclaim = now.after_ms(RECLAIM_PAUSE_MS);
        }
    }

    pub(crate) fn reclaim_timeout(&self) -> Option<Tick> {
        let is_due = self.ha == HaState::Active
            && !self.state.tree.detached().is_empty()
            // One piece at a time, so that removal is no faster than the journal.
            && self.committed() >= self.reclaimed
            && !self.blocks.has_backlog()
            && !self.blocks.in_safe_mode();
        is_due.then_some(self.next_reclaim)
    }
}

/// Pause between two pieces of what large deletes left behind, in ms. Other callers have their turn, and each piece is an edit that
/// all JournalNodes write.
const RECLAIM_PAUSE_MS: u64 = 10;

fn everything(top: InodeId) -> Vec<Visit> {
    alloc::vec![Visit {
        inode: top,
        deep: true,
    }]
}
