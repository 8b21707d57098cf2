//! Calls that visit a large part of the namespace: content summaries, the namespace digest, and the
//! permission checks that precede deleting a large directory or moving it to the trash. These calls
//! walk a copy-on-write clone of the tree on another core while the namespace keeps serving other
//! calls.
//!
//! A read returns the state as of the moment its walk started. A delete cannot rely on that state,
//! because another client may modify the directory during the walk. The delete therefore resumes
//! with a list of the changes made during the walk and checks them, in another walk if necessary.
//! This repeats until the remaining changes are few enough to check atomically with the edit.
//!
//! Each user runs one walk at a time, so no user can occupy more than one core.

use super::PendingCall;
use crate::barrier::Barrier;
use crate::output::Answer;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::vec::Vec;
use hadal_namespace::access::authorizer::Relocation;
use hadal_namespace::access::trail::DecidingPolicies;
use hadal_namespace::state::View;
use hadal_namespace::walk::{TaskResult, TreeWalk, Visit};
use hadal_proto::edit::EditOp;
use hadal_proto::staging::edits::NewDirectories;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{InodeId, Tick, TxId};

/// Maximum number of concurrent client walks, each for a different user. More would take cores away
/// from the NameNode itself.
const RUNNING_MAX: usize = 2;
/// Maximum number of calls per user that are queued for a walk.
const WAITING_PER_USER: usize = 16;
/// Maximum total number of calls queued for a walk.
const WAITING_MAX: usize = 1_024;
/// How long a client should wait before retrying a rejected call, in milliseconds.
pub(crate) const RETRY_AFTER_MS: u64 = 1_000;
/// Maximum number of changes tracked during a delete's walk. Beyond that, the whole subtree is
/// walked again.
const CHANGES_MAX: usize = 100_000;

/// The result of a delete's walk: the caller was allowed to delete everything under `top` when the
/// walk started. `changed` lists what has changed since then.
pub(crate) struct CheckedSubtree {
    pub(crate) top: InodeId,
    /// The rename that the walk checked, if any.
    pub(crate) relocation: Option<Box<Relocation>>,
    pub(crate) changed: Vec<Visit>,
    /// Number of walks completed so far.
    pub(crate) rounds: u32,
}

impl CheckedSubtree {
    pub(crate) fn after_walk(
        top: InodeId,
        relocation: Option<Box<Relocation>>,
        changed: Option<Vec<Visit>>,
        earlier_rounds: u32,
    ) -> Self {
        Self {
            top,
            relocation,
            changed: changed.unwrap_or_else(|| visit_whole_subtree(top)),
            rounds: earlier_rounds + 1,
        }
    }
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

/// The result of a [`Walk`].
pub struct Walked {
    ticket: u64,
    result: WalkResult,
}

pub(crate) enum WalkResult {
    Tree(Result<TaskResult, Fault>, DecidingPolicies),
    Digest([u8; 16]),
}

impl Walk {
    /// Runs one short step of a tree walk, or computes an entire digest. Returns the result once
    /// the walk has finished. Drop the walk on the thread that ran it, because freeing the cloned
    /// namespace can also be slow.
    #[must_use]
    pub fn step(&mut self) -> Option<Walked> {
        let result = match &mut self.work {
            Work::Tree(walk) => WalkResult::Tree(walk.step()?, walk.trail.policies()),
            Work::Digest(view) => WalkResult::Digest(view.digest()),
        };
        Some(Walked {
            ticket: self.ticket,
            result,
        })
    }
}

/// A call that is waiting for its [`Walk`] to finish.
pub(crate) enum Running {
    Client {
        pending: Box<PendingCall>,
        /// The last edit visible to the walk.
        txid: TxId,
        /// For a delete, the changes made since the walk started. `None` if there were too many to
        /// track.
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
    ready_to_run: VecDeque<Walk>,
    /// Walks in progress, keyed by ticket.
    running: BTreeMap<u64, Running>,
    finished: VecDeque<Walked>,
    waiting: VecDeque<PendingCall>,
}

impl Walks {
    /// Returns whether a walk can start for this user.
    pub(crate) fn can_start(&self, user: &str) -> bool {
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

    /// Removes and returns the next queued call whose walk can start.
    pub(crate) fn next_waiting(&mut self) -> Option<PendingCall> {
        let mut waiting = self.waiting.iter();
        let at = waiting.position(|pending| self.can_start(&pending.caller.user))?;
        self.waiting.remove(at)
    }

    pub(crate) fn enqueue(&mut self, pending: PendingCall) -> Result<(), (u64, Fault)> {
        let user = &pending.caller.user;
        let waiting = self.waiting.iter();
        let user_count = waiting.filter(|other| other.caller.user == *user).count();
        if user_count < WAITING_PER_USER && self.waiting.len() < WAITING_MAX {
            self.waiting.push_back(pending);
            return Ok(());
        }
        let message = format!(
            "too many calls on large directories are queued ({user_count} from user {user}, {} in total); try again later",
            self.waiting.len()
        );
        let fault = Fault::new(FaultClass::Busy, message).with_value(RETRY_AFTER_MS);
        Err((pending.ticket, fault))
    }

    /// Records the inode that an edit changed, so that any delete whose walk is in progress can
    /// recheck it. `newest` is the highest inode ID after the edit.
    pub(crate) fn edited(&mut self, op: &EditOp, newest: InodeId) {
        if self.running.is_empty() {
            return;
        }
        let outermost = |new: &NewDirectories| InodeId(newest.0 + 1 - new.names.len() as u64);
        let (inode, deep) = match op {
            EditOp::Mkdir { inode, .. }
            | EditOp::Create { inode, .. }
            | EditOp::SetPermission { inode, .. }
            | EditOp::SetAcl { inode, .. }
            | EditOp::SetOwner { inode, .. } => (*inode, false),
            EditOp::Rename { inode, .. } => (*inode, true),
            EditOp::Publish { publication } => match &publication.directories {
                Some(new) => (outermost(new), true),
                None => (publication.receipt.inode, false),
            },
            EditOp::MarkDirectory {
                directories: Some(new),
                ..
            } => (outermost(new), true),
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

    /// Makes every delete whose walk is in progress check its whole subtree again.
    pub(crate) fn invalidate_checks(&mut self) {
        for running in self.running.values_mut() {
            if let Running::Client { changed, .. } = running {
                *changed = None;
            }
        }
    }

    /// Returns an immediate deadline if a finished walk is waiting for [`Self::next_finished`].
    pub(crate) fn poll_timeout(&self) -> Option<Tick> {
        (!self.finished.is_empty()).then(Tick::default)
    }

    /// Fails all calls with `fault`, and returns their number. Client calls whose walk had started
    /// are marked as interrupted.
    pub(crate) fn abandon(&mut self, fault: &Fault, barrier: &mut Barrier) -> usize {
        let old = core::mem::take(self);
        for (ticket, running) in &old.running {
            let answer = match running {
                Running::Client { .. } => Answer::Client(Err(Fault::interrupted(&*fault.message))),
                Running::Digest { .. } => Answer::Admin(Err(fault.clone())),
            };
            barrier.send(*ticket, answer);
        }
        for pending in &old.waiting {
            barrier.send(pending.ticket, Answer::Client(Err(fault.clone())));
        }
        old.running.len() + old.waiting.len()
    }

    /// Starts a walk that computes the digest of a view.
    pub(crate) fn begin_digest(&mut self, ticket: u64, view: View) {
        let txid = view.txid();
        let work = Work::Digest(Box::new(view));
        self.ready_to_run.push_back(Walk { ticket, work });
        let running = Running::Digest { txid };
        self.running.insert(ticket, running);
    }

    /// Starts a walk over the tree as of `txid`, for a call that has had `rounds` walks already.
    pub(crate) fn begin(&mut self, pending: PendingCall, walk: TreeWalk, txid: TxId, rounds: u32) {
        debug_assert!(self.can_start(&pending.caller.user));
        let (ticket, work) = (pending.ticket, Work::Tree(Box::new(walk)));
        self.ready_to_run.push_back(Walk { ticket, work });
        let running = Running::Client {
            pending: Box::new(pending),
            txid,
            changed: Some(Vec::new()),
            rounds,
        };
        self.running.insert(ticket, running);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    pub(crate) fn next_to_run(&mut self) -> Option<Walk> {
        self.ready_to_run.pop_front()
    }

    pub(crate) fn finish(&mut self, walked: Walked) {
        self.finished.push_back(walked);
    }

    /// Removes a finished walk, and returns its ticket, call and result. The call is missing if it
    /// already failed when this NameNode stopped being active.
    pub(crate) fn next_finished(&mut self) -> Option<(u64, Option<Running>, WalkResult)> {
        let Walked { ticket, result } = self.finished.pop_front()?;
        Some((ticket, self.running.remove(&ticket), result))
    }
}

fn visit_whole_subtree(top: InodeId) -> Vec<Visit> {
    alloc::vec![Visit {
        inode: top,
        deep: true,
    }]
}
