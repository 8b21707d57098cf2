//! Transitions between the active, standby and observer states.

use super::Namesystem;
use crate::jobs::Jobs;
use crate::ops::history::journal_newer_history;
use crate::output::{Answer, Event};
use alloc::format;
use alloc::string::String;
use hadal_namespace::state::committed_view::CommittedView;
use hadal_proto::client::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, HaState, Planted, Tick, TxId};

impl Namesystem {
    /// Becomes active and emits the `StartSegment` edit. The driver must already have claimed
    /// `epoch` on a majority of JournalNodes and replayed every edit before `next_txid`.
    ///
    /// Edits that are still unconfirmed are emitted again first. The journal ends where they begin,
    /// so the result is the same as if recovery had found them.
    ///
    /// # Panics
    /// Panics if `next_txid` does not follow the last committed edit, or if
    /// [`Self::become_standby`] has asked for a reload.
    pub fn become_active(&mut self, now: Tick, wall_ms: u64, epoch: Epoch, next_txid: TxId) {
        assert_eq!(
            next_txid,
            self.committed().next(),
            "the journal tail must be applied before becoming active"
        );
        assert!(!self.needs_reload(), "the namespace must be reloaded");
        if self.has_unconfirmed_edits() {
            self.barrier.resubmit();
        } else {
            self.log.committed_view = self
                .config
                .alone
                .then(|| CommittedView::new(&self.state, self.config.memory.edits));
        }
        self.parked
            .change_role(HaState::Active, &self.config.name, &mut self.barrier);
        // Without peers there are no hedged calls.
        if !self.config.alone && self.state.retry().bytes() > 0 {
            self.first_attempts
                .inherit(now, self.applied(), &self.config);
        }
        self.role.ha = HaState::Active;
        self.role.epoch = epoch;
        self.transaction(now, wall_ms).start_id_ranges();
        self.state.leases_for_renewal().set_now(now);
        // Until now, clients could renew their leases only on the previous active NameNode.
        self.state.leases_for_renewal().renew_all(now);
        self.backlog.take_over(now, &self.state);
        self.jobs = Jobs::start(self.reader(), now, wall_ms);
        self.blocks
            .pause_moves(self.backlog.policy_walk.has_unknown_policies);

        self.blocks.become_active(now, epoch);
        self.transaction(now, wall_ms)
            .internal_edit(EditOp::StartSegment { epoch });
        self.has_caught_up = true;
        self.blocks.start_counting(now);
        // DataNodes may have reported newer state while this NameNode was a standby and could not
        // write edits.
        journal_newer_history(&mut self.transaction(now, wall_ms));
        self.drain_block_events();
    }

    /// Becomes standby. Pending calls fail with a retriable fault. Edits that are not known to be
    /// committed become [unconfirmed](Self::has_unconfirmed_edits).
    ///
    /// Returns `true` if one of them is valid only in the epoch that has ended. The driver must
    /// then drop this state and reload it from the image and the journal.
    #[must_use]
    pub fn become_standby(&mut self, now: Tick) -> bool {
        let dirty = self.needs_reload();
        let mut count = self.barrier.forget_held();
        for (ticket, answer) in self.barrier.abandon() {
            count += 1;
            let fault = self.outcome_unknown();
            self.barrier.send(
                ticket,
                match answer {
                    Answer::Client(_) => Answer::Client(Err(fault)),
                    Answer::Datanode(_) => Answer::Datanode(Err(fault)),
                    Answer::Admin(_) => Answer::Admin(Err(fault)),
                },
            );
        }
        let name = &self.config.name;
        count += self
            .parked
            .change_role(HaState::Standby, name, &mut self.barrier);
        if count > 0 {
            self.event(Event::RepliesFailed { count });
        }
        // The state may have diverged from the journal, so serve nothing until the driver has
        // reloaded it.
        self.role.ha = if dirty {
            HaState::Initializing
        } else {
            HaState::Standby
        };
        self.role.epoch = Epoch(0);
        self.backlog.step_down(&mut self.blocks);
        self.release_committed_view();
        self.blocks.become_standby(now, self.role.ha);
        self.drain_block_events();
        dirty
    }

    fn needs_reload(&self) -> bool {
        self.committed() < self.log.last_epoch_bound_edit
    }

    /// While edits are unconfirmed, the next term could not rebuild the committed view.
    fn release_committed_view(&mut self) {
        if !self.has_unconfirmed_edits() {
            self.log.committed_view = None;
        }
    }

    /// Returns whether this NameNode applied edits as the active that have not been seen in the
    /// journal yet. Until they have, it reveals nothing of the namespace, and the driver passes the
    /// journal's edits to [`Self::confirm`] instead of [`Self::replay`].
    #[must_use]
    pub fn has_unconfirmed_edits(&self) -> bool {
        !self.role.is_active() && self.applied() > self.committed()
    }

    /// Compares the first unconfirmed edit with the journal's committed `record` for `txid`.
    /// Returns `false` if they differ, in which case the driver must reload the namespace.
    ///
    /// # Panics
    /// Panics if `txid` is not that of the first unconfirmed edit.
    #[must_use]
    pub fn confirm(&mut self, txid: TxId, record: &[u8]) -> bool {
        assert!(self.has_unconfirmed_edits(), "no edit is unconfirmed");
        assert_eq!(
            txid,
            self.committed().next(),
            "edits are confirmed in order"
        );
        let is_same = self.barrier.first_uncommitted().as_deref() == Some(record)
            || Planted::TrustUnconfirmedEdits.is_on();
        if is_same {
            self.handle_committed(txid);
            self.release_committed_view();
        }
        is_same
    }

    /// See [`hadal_blocks::BlockManager::restore_safe_mode`].
    pub fn restore_safe_mode(&mut self, history: hadal_blocks::SafeModeHistory) {
        self.blocks.restore_safe_mode(history);
    }

    /// See [`hadal_blocks::BlockManager::expect_datanodes`].
    pub fn expect_datanodes(&mut self, count: Option<u64>) {
        self.blocks.expect_datanodes(count);
    }

    /// Returns the fault for calls whose edits were in flight when this NameNode stopped being
    /// active.
    #[must_use]
    pub fn outcome_unknown(&self) -> Fault {
        Fault::new(
            FaultClass::Retry,
            format!(
                "{} lost the active role before the outcome was known; retry on the new active NameNode",
                self.config.name
            ),
        )
    }

    /// Makes the driver, rather than the commit barrier, responsible for holding back client
    /// replies. [`Self::poll_output`] then yields each reply immediately, along with the txid that
    /// must be committed before the reply is sent. This lets the sending threads wait for commits
    /// without waking the namespace thread. When this NameNode stops being active, the driver must
    /// replace each reply that it still holds with [`Self::outcome_unknown`].
    pub fn hold_replies_in_driver(&mut self) {
        self.barrier.driver_holds = true;
    }

    /// Switches between standby and observer. An observer takes no part in elections or
    /// checkpoints. Replay continues in both states.
    ///
    /// # Panics
    /// Panics if this NameNode is active or has not started, or if `state` is neither standby nor
    /// observer.
    pub fn follow_as(&mut self, now: Tick, state: HaState) {
        let is_follower = |state| matches!(state, HaState::Standby | HaState::Observer);
        assert!(
            is_follower(self.role.ha) && is_follower(state),
            "cannot switch from {} to {state}: both must be standby or observer",
            self.role.ha
        );
        self.role.ha = state;
        self.blocks.become_standby(now, state);
        self.drain_block_events();
    }

    /// Sets the name of the active NameNode for use in redirects. An empty name means that the
    /// active NameNode is unknown.
    pub fn set_active_hint(&mut self, name: impl Into<String>) {
        self.role.active_hint = name.into();
    }

    pub(super) fn service_state(&self) -> Response {
        Response::ServiceState {
            state: self.role.ha,
            active: if self.role.is_active() {
                self.config.name.clone()
            } else {
                self.role.active_hint.clone()
            },
        }
    }

    /// Returns the highest epoch this namespace knows about. The next claim must use a higher
    /// epoch, even in a new journal.
    #[must_use]
    pub fn known_epoch(&self) -> Epoch {
        self.state.history().epoch
    }

    /// Returns whether the metadata is known to be older than what DataNodes have seen and no
    /// operator has intervened yet.
    #[must_use]
    pub fn has_stale_metadata(&self) -> bool {
        self.state.history().stale_metadata.is_some()
    }

    /// Returns whether discarded metadata used an epoch at least as high as this NameNode's. If so,
    /// DataNodes that saw the discarded epoch ignore this NameNode until it claims the journal with
    /// a higher epoch.
    #[must_use]
    pub fn needs_higher_epoch(&self) -> bool {
        let history = self.state.history();
        self.role.is_active()
            && (history.epoch > self.role.epoch || history.discarded_epoch() >= self.role.epoch)
    }
}
