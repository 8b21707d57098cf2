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

use crate::authorizer::Actor;
use crate::caller::{Caller, Peer};
use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::output::Answer;
use crate::permission::Checker;
use crate::state::View;
use crate::walk::{Task, TaskResult, TreeWalk, Visit};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::vec::Vec;
use core::net::IpAddr;
use hadal_proto::client::{ClientCall, Reply, Request, Response};
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, FaultClass, admin};
use hadal_types::{BlockId, HaState, InodeId, Tick, TxId};

/// Maximum number of concurrent client walks, each for a different user. More would take cores away
/// from the NameNode itself.
const RUNNING_MAX: usize = 2;
/// Maximum number of calls per user that are queued for a walk.
const WAITING_PER_USER: usize = 16;
/// Maximum total number of calls queued for a walk.
const WAITING_MAX: usize = 1_024;
/// How long a client should wait before retrying a rejected call, in milliseconds.
const RETRY_AFTER_MS: u64 = 1_000;
/// Maximum number of changes tracked during a delete's walk. Beyond that, the whole subtree is
/// walked again.
const CHANGES_MAX: usize = 100_000;
/// Maximum number of walks for one delete. Each walk has less to check than the previous one,
/// unless the directory is being modified constantly.
const ROUNDS_MAX: u32 = 16;

/// The result of trying to run an operation inline, without a walk on another core.
pub(crate) enum Progress {
    /// The operation completed.
    Done(Response),
    /// Finishing inline would block other calls for too long.
    Unfinished(Task),
    /// The operation must run again once this converted group has been dissolved.
    Restoring(BlockId),
}

/// The reason a call did not produce a response.
pub(crate) enum CallError {
    /// The call failed.
    Fault(Fault),
    /// The call needs a walk.
    Unfinished(Box<UnfinishedCall>),
    /// See [`Progress::Restoring`].
    Restoring {
        request: Box<Request>,
        group: BlockId,
    },
}

/// A request that needs a walk, along with its progress so far.
pub(crate) struct UnfinishedCall {
    pub(crate) request: Request,
    pub(crate) task: Task,
}

impl From<Fault> for CallError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// The result of a delete's walk: the caller was allowed to delete everything under `top` when the
/// walk started. `changed` lists what has changed since then.
pub(crate) struct CheckedSubtree {
    pub(crate) top: InodeId,
    pub(crate) changed: Vec<Visit>,
    /// Number of walks completed so far.
    pub(crate) rounds: u32,
}

impl CheckedSubtree {
    fn after_walk(top: InodeId, changed: Option<Vec<Visit>>, earlier_rounds: u32) -> Self {
        Self {
            top,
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

enum WalkResult {
    Tree(Result<TaskResult, Fault>),
    Digest([u8; 16]),
}

impl Walk {
    /// Runs one short step of a tree walk, or computes an entire digest. Returns the result once
    /// the walk has finished. Drop the walk on the thread that ran it, because freeing the cloned
    /// namespace can also be slow.
    #[must_use]
    pub fn step(&mut self) -> Option<Walked> {
        let result = match &mut self.work {
            Work::Tree(tree_walk) => WalkResult::Tree(tree_walk.step()?),
            Work::Digest(view) => WalkResult::Digest(view.digest()),
        };
        Some(Walked {
            ticket: self.ticket,
            result,
        })
    }
}

/// A client call that has not been answered yet.
pub(crate) struct PendingCall {
    pub(crate) ticket: u64,
    pub(crate) caller: Caller,
    pub(crate) address: Option<IpAddr>,
    pub(crate) call: ClientCall,
}

impl PendingCall {
    pub(crate) fn new(ticket: u64, peer: Peer<'_>, call: ClientCall) -> Self {
        Self {
            ticket,
            caller: peer.caller.clone(),
            address: peer.address,
            call,
        }
    }

    fn actor(&self) -> Actor<'_> {
        Actor::new(self.caller.at(self.address), &self.call)
    }
}

/// A call that is waiting for its [`Walk`] to finish.
enum Running {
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
    fn can_start(&self, user: &str) -> bool {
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
    fn next_waiting(&mut self) -> Option<PendingCall> {
        let mut waiting = self.waiting.iter();
        let at = waiting.position(|pending| self.can_start(&pending.caller.user))?;
        self.waiting.remove(at)
    }

    fn enqueue(&mut self, pending: PendingCall) -> Result<(), (u64, Fault)> {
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
    /// recheck it.
    pub(crate) fn edited(&mut self, op: &EditOp) {
        if self.running.is_empty() {
            return;
        }
        let (inode, deep) = match op {
            EditOp::Mkdir { inode, .. }
            | EditOp::Create { inode, .. }
            | EditOp::SetPermission { inode, .. }
            | EditOp::SetAcl { inode, .. }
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

    /// Makes every delete whose walk is in progress check its whole subtree again.
    pub(crate) fn invalidate_checks(&mut self) {
        for running in self.running.values_mut() {
            if let Running::Client { changed, .. } = running {
                *changed = None;
            }
        }
    }

    /// Returns an immediate deadline if a finished walk is waiting for
    /// [`Namesystem::finish_walks`].
    pub(crate) fn poll_timeout(&self) -> Option<Tick> {
        (!self.finished.is_empty()).then(Tick::default)
    }

    /// Drops all calls and returns a `fault` reply for each. Client calls whose walk had started
    /// are marked as interrupted.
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
    /// Returns the next walk to run on another core. Pass its result to [`Self::handle_walked`].
    pub fn poll_walk(&mut self) -> Option<Walk> {
        self.walks.ready_to_run.pop_front()
    }

    /// Accepts the result of a [`Walk`]. This triggers an immediate timeout, and
    /// [`Self::handle_timeout`] processes the result.
    pub fn handle_walked(&mut self, walked: Walked) {
        self.walks.finished.push_back(walked);
    }

    /// Starts a walk for a call, or queues the call if no slot is free.
    pub(crate) fn begin_walk(&mut self, pending: PendingCall, task: Task, rounds: u32) {
        if !self.walks.can_start(&pending.caller.user) {
            if let Err((ticket, fault)) = self.walks.enqueue(pending) {
                self.barrier.send(ticket, Answer::Client(Err(fault)));
            }
            return;
        }
        let ticket = pending.ticket;
        let actor = pending.actor();
        let tree_walk = TreeWalk {
            tree: self.state.tree.clone(),
            caller: pending.caller.clone(),
            address: actor.address,
            operation: actor.operation,
            authorizer: self.authorizer.clone(),
            task,
        };
        let work = Work::Tree(Box::new(tree_walk));
        self.walks.ready_to_run.push_back(Walk { ticket, work });
        let running = Running::Client {
            pending: Box::new(pending),
            txid: self.applied(),
            changed: Some(Vec::new()),
            rounds,
        };
        self.walks.running.insert(ticket, running);
    }

    /// Starts a walk that computes the digest of the current namespace.
    pub(crate) fn begin_digest(&mut self, ticket: u64) {
        let view = self.view();
        let txid = view.txid();
        let work = Work::Digest(Box::new(view));
        self.walks.ready_to_run.push_back(Walk { ticket, work });
        let running = Running::Digest { txid };
        self.walks.running.insert(ticket, running);
    }

    /// Completes or resumes the calls whose walks have finished, and starts queued calls.
    pub(crate) fn finish_walks(&mut self, now: Tick, wall_ms: u64) {
        if self.walks.finished.is_empty() {
            return;
        }
        while let Some(walked) = self.walks.finished.pop_front() {
            // If the call is no longer in `running`, it already failed when this NameNode stopped
            // being active.
            match (self.walks.running.remove(&walked.ticket), walked.result) {
                (Some(Running::Digest { txid }), WalkResult::Digest(digest)) => {
                    let answer = Ok(admin::Response::Digest { txid, digest });
                    self.reply_as_of(txid, walked.ticket, Answer::Admin(answer));
                }
                (
                    Some(Running::Client {
                        pending,
                        txid,
                        changed,
                        rounds,
                    }),
                    WalkResult::Tree(result),
                ) => match result {
                    Ok(TaskResult::Deletable { top }) => {
                        let checked = CheckedSubtree::after_walk(top, changed, rounds);
                        self.resume_mutation(now, wall_ms, *pending, checked);
                    }
                    Ok(TaskResult::Counted { key, shown }) => {
                        self.recounts.remember(key, shown);
                        // A rename starts to count only once it has passed its permission checks.
                        let checked = CheckedSubtree::after_walk(key.1, changed, rounds);
                        self.resume_mutation(now, wall_ms, *pending, checked);
                    }
                    Ok(TaskResult::Skipped { after }) => {
                        let PendingCall {
                            ticket,
                            caller,
                            address,
                            mut call,
                        } = *pending;
                        if let Request::GetListing { start_after, .. } = &mut call.request {
                            *start_after = after;
                        }
                        self.handle_client(now, wall_ms, caller.at(address), ticket, call);
                    }
                    Ok(TaskResult::Summary(summary)) => {
                        let response = Response::ContentSummary { summary };
                        self.reply_as_of(
                            txid,
                            pending.ticket,
                            Answer::Client(Ok(Reply { txid, response })),
                        );
                    }
                    Err(fault) => {
                        let fault = self.concealed(&pending, fault);
                        self.reply_as_of(txid, pending.ticket, Answer::Client(Err(fault)))
                    }
                },
                _ => {}
            }
        }
        while let Some(pending) = self.walks.next_waiting() {
            let PendingCall {
                ticket,
                caller,
                address,
                call,
            } = pending;
            self.handle_client(now, wall_ms, caller.at(address), ticket, call);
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
            address,
            call,
        } = pending;
        if checked.rounds > ROUNDS_MAX {
            let message = format!(
                "{} kept changing while its permissions were being checked; try again",
                call.request.paths()[0].single().unwrap_or_default()
            );
            let fault = Fault::new(FaultClass::Busy, message).with_value(RETRY_AFTER_MS);
            return self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
        self.process_client_call(
            now,
            wall_ms,
            caller.at(address),
            ticket,
            call,
            Some(checked),
        );
    }

    fn concealed(&self, pending: &PendingCall, fault: Fault) -> Fault {
        let checker = Checker::new(&self.state.tree, &*self.authorizer, pending.actor());
        match checker.concealment_for(&pending.call.request) {
            Some(concealment) => concealment.fault(fault),
            None => fault,
        }
    }

    /// Replies to a call that observed edits up to `observed_txid`.
    fn reply_as_of(&mut self, observed_txid: TxId, ticket: u64, answer: Answer) {
        if observed_txid <= self.committed() {
            self.barrier.send(ticket, answer);
        } else {
            // The barrier requires txids in ascending order, so wait for the newest edit instead of
            // `observed_txid`.
            self.barrier.answer(self.applied(), ticket, answer);
        }
    }

    /// Reclaims the next batch of what large deletes and deleted snapshots left behind, if the pause
    /// since the last batch has elapsed.
    pub(crate) fn reclaim(&mut self, now: Tick, wall_ms: u64) {
        if self.reclaim_timeout().is_some_and(|at| at <= now) {
            self.reclaim_batch(now, wall_ms);
        }
    }

    /// Applies an edit that deletes inodes or a snapshot. If this leaves snapshot records to clean
    /// up, reclaims one batch right away, so that small changes show in quotas when the call returns.
    pub(crate) fn edit_and_reclaim(&mut self, context: Context<'_>, op: EditOp) {
        let has_backlog = self.state.tree.has_snapshot_garbage();
        self.edit(context, op);
        if !has_backlog && self.state.tree.has_snapshot_garbage() {
            self.reclaim_batch(context.now, context.wall_ms);
        }
    }

    fn reclaim_batch(&mut self, now: Tick, wall_ms: u64) {
        // Use a smaller batch than for walks, because removing an inode is slower than visiting it.
        // Shrink the batch further while a walk is running. The walk holds a clone of the tree, so
        // pages must be copied before they are modified.
        let divisor = if self.walks.running.is_empty() { 2 } else { 10 };
        let limit = (self.config.inodes_per_step / divisor).max(1);
        self.reclaimed = self.internal_edit(wall_ms, EditOp::Reclaim { limit });
        self.next_reclaim = now.after_ms(RECLAIM_PAUSE_MS);
    }

    pub(crate) fn reclaim_timeout(&self) -> Option<Tick> {
        let can_reclaim = self.ha == HaState::Active
            && self.state.tree.has_garbage()
            // Keep one batch in flight at a time, so that reclaiming cannot outpace the journal.
            && self.committed() >= self.reclaimed
            && !self.blocks.has_backlog()
            && !self.blocks.in_safe_mode();
        can_reclaim.then_some(self.next_reclaim)
    }
}

/// Pause between reclaim batches, in milliseconds. It lets other calls run and limits journal
/// traffic, since every JournalNode writes an edit for each batch.
const RECLAIM_PAUSE_MS: u64 = 10;

fn visit_whole_subtree(top: InodeId) -> Vec<Visit> {
    alloc::vec![Visit {
        inode: top,
        deep: true,
    }]
}
