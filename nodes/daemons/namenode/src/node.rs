//! The parts of a NameNode, and the turn that carries out what the namesystem and the journal writer want.

use crate::active_role::ActiveRole;
use crate::awaiting_role;
use crate::calls::Calls;
use crate::config::NamenodeConfig;
use crate::controller::SharedController;
use crate::edit_log::{EditLog, Watch};
use crate::election;
use crate::images::Images;
use crate::shared_writer::SharedWriter;
use crate::upgrade::Upgrade;
use hadal_blocks::BlockEvent;
use hadal_env::Env;
use hadal_env::Notify;
use hadal_failover::Controller;
use hadal_namesystem::{Event as NamesystemEvent, Namesystem, Output as NamesystemOutput, View};
use hadal_proto::qjournal::LogDigest;
use hadal_proto::{Fault, FaultClass, admin, image};
use hadal_qjournal::writer::Writer;
use hadal_types::{HaState, LogLimit, Tick, TxId};
use std::cell::RefCell;
use std::rc::Rc;

/// What all tasks on a NameNode's first shard share. Of this, other threads see only what has locks: the controller, the journal's
/// writer, and the way out for answers.
pub(crate) struct Node<E: Env> {
    pub(crate) env: E,
    pub(crate) config: NamenodeConfig,
    /// `None` while it is loaded.
    pub(crate) namesystem: RefCell<Option<Namesystem>>,
    /// Wakes the role loop.
    pub(crate) wake: Notify,
    pub(crate) role: ActiveRole,
    pub(crate) edit_log: EditLog<E>,
    pub(crate) images: Rc<Images<E>>,
    pub(crate) calls: Calls,
    pub(crate) upgrade: Upgrade,
    /// Limits the lines about events that clients can cause in a loop.
    event_limit: LogLimit,
}

impl<E: Env> Node<E> {
    pub(crate) fn new(
        env: E,
        config: NamenodeConfig,
        writer: Writer,
        controller: Controller,
    ) -> Self {
        let wake = Notify::new();
        let writer = SharedWriter::new(writer, config.batches_in_flight, wake.clone());
        Self {
            namesystem: RefCell::new(None),
            role: ActiveRole::new(SharedController::new(controller, wake.clone())),
            edit_log: EditLog::new(&env, &config, writer),
            images: Rc::new(Images::new(env.clone(), &config)),
            calls: Calls::new(&env, &config),
            upgrade: Upgrade::default(),
            event_limit: LogLimit::default(),
            wake,
            env,
            config,
        }
    }

    /// Wakes the role loop to take a turn. It runs after all tasks that are ready now, so that the edits of their calls go into
    /// one batch (group commit).
    pub(crate) fn kick(&self) {
        self.wake.notify();
    }

    /// The fault for calls that come before the namespace is loaded.
    pub(crate) fn starting(&self) -> Fault {
        Fault::new(
            FaultClass::Retry,
            format!("{} is starting; try again", self.config.name),
        )
    }

    /// Whether an active NameNode may answer now: it holds the lease in the epoch it serves in. Between this check and the
    /// evaluation of the request there must be no `await`: see [`Controller::may_serve`].
    pub(crate) fn may_serve(&self, namesystem: &Namesystem) -> bool {
        self.role.may_serve(self.env.now(), namesystem.epoch())
    }

    /// Whether the namesystem may be asked to do something that can make edits or commands for DataNodes. An active NameNode must
    /// not without its lease, nor during a hand-over, which waits for the last edit. A standby makes none anyway.
    pub(crate) fn may_edit(&self, namesystem: &Namesystem) -> bool {
        namesystem.state() != HaState::Active || self.may_serve(namesystem)
    }

    /// Drops the namespace, because it may hold edits that are not committed.
    pub(crate) fn drop_tree(&self) {
        let dropped = self.namesystem.borrow_mut().take();
        // Freeing millions of inodes takes long, so another core does it.
        drop(self.env.compute(move || drop(dropped)));
        self.edit_log.note_loss();
    }

    /// `dfsadmin -refreshNodes`: reads the include and exclude lists again. On an error the old lists stay.
    pub(crate) fn refresh_nodes(&self) -> Result<admin::Response, Fault> {
        let mut slot = self.namesystem.borrow_mut();
        let namesystem = slot.as_mut().ok_or_else(|| self.starting())?;
        let hosts =
            (self.config.hosts)().map_err(|why| Fault::new(FaultClass::InvalidArgument, why))?;
        namesystem.set_hosts(self.env.now(), hosts);
        drop(slot);
        self.kick();
        Ok(admin::Response::Done)
    }

    /// `dfsadmin -refreshUserToGroupsMappings`.
    pub(crate) fn refresh_groups(&self) -> Result<admin::Response, Fault> {
        if let Some(refresh) = &self.config.refreshes.groups {
            refresh().map_err(|why| Fault::new(FaultClass::InvalidArgument, why))?;
        }
        self.calls.groups.forget();
        Ok(admin::Response::Done)
    }

    /// The identity and state of this NameNode, for another one that joins.
    pub(crate) fn describe(&self) -> Result<image::Response, Fault> {
        self.note_commits();
        let slot = self.namesystem.borrow();
        let namesystem = slot.as_ref().ok_or_else(|| self.starting())?;
        Ok(image::Response::Description {
            info: self.config.namesystem.info.clone(),
            state: namesystem.state(),
            committed: namesystem.committed(),
            format: namesystem.upgrade_status().format,
            rollback_image: self.upgrade.image(),
        })
    }

    /// Carries out the outputs of the namesystem, the controller and the journal writer until there are none left.
    pub(crate) fn turn(self: &Rc<Self>) {
        loop {
            let mut quiet = !self.hand_out();
            self.begin_walks();
            awaiting_role::release(self);
            self.roll_and_purge_segments();
            quiet &= !election::turn(self);
            quiet &= !self.note_commits();
            if quiet {
                return self.calls.flush();
            }
        }
    }

    /// Carries out the outputs of the namesystem. Returns whether there were any.
    pub(crate) fn hand_out(self: &Rc<Self>) -> bool {
        let mut any = false;
        loop {
            let output = self
                .namesystem
                .borrow_mut()
                .as_mut()
                .and_then(Namesystem::poll_output);
            let Some(output) = output else { return any };
            any = true;
            self.namesystem_output(output);
        }
    }

    fn namesystem_output(self: &Rc<Self>, output: NamesystemOutput) {
        match output {
            NamesystemOutput::Edits { first, records } => {
                self.edit_log.writer.append(first, records);
            }
            NamesystemOutput::RollSegment { .. } => {
                if let Err(error) = self.edit_log.writer.roll(self.env.now()) {
                    tracing::warn!("rolling the edit log: {error}");
                }
            }
            NamesystemOutput::Reply {
                ticket,
                answer,
                after,
            } => self.answer(ticket, answer, after),
            NamesystemOutput::Event(event) => {
                match &event {
                    NamesystemEvent::LeaseRecovered { .. } => {
                        self.env.count_event("lease recoveries");
                        self.calls.note_lease_recovered();
                    }
                    NamesystemEvent::Block(BlockEvent::LeftSafeMode { .. }) => {
                        self.env.count_event("safe-mode exits");
                    }
                    _ => {}
                }
                log_event(&event, &self.event_limit, self.env.now());
            }
        }
    }

    /// Starts the traversals of the namespace that calls wait for, on other cores.
    fn begin_walks(self: &Rc<Self>) {
        loop {
            let walk = self
                .namesystem
                .borrow_mut()
                .as_mut()
                .and_then(Namesystem::poll_walk);
            let Some(mut walk) = walk else { return };
            let walked = self.env.compute_gently(move || walk.step());
            let node = Rc::clone(self);
            self.env.spawn("namenode walk", async move {
                let walked = walked.await;
                if let Some(namesystem) = node.namesystem.borrow_mut().as_mut() {
                    namesystem.handle_walked(walked);
                }
                node.kick();
            });
        }
    }

    /// While the returned value exists, each commit wakes the role loop.
    pub(crate) fn watch_commits(&self) -> Watch<'_> {
        let watch = self.edit_log.watch();
        self.kick();
        watch
    }

    /// Takes note of what was committed since the last time; `true` if there was anything. Commits wake this thread only if
    /// something here waits for them.
    pub(crate) fn note_commits(&self) -> bool {
        let slot = self.namesystem.borrow();
        let waits = slot.as_ref().is_some_and(Namesystem::waits_for_commits);
        drop(slot);
        let is_awaited = waits || self.edit_log.is_watched();
        let committed = self.edit_log.writer.take_committed(is_awaited);
        if let Some(txid) = committed {
            self.handle_committed(txid);
        }
        committed.is_some()
    }

    /// A majority of JournalNodes has all edits up to this one on disk.
    fn handle_committed(&self, txid: TxId) {
        if let Some(namesystem) = self.namesystem.borrow_mut().as_mut()
            && txid > namesystem.committed()
        {
            namesystem.handle_committed(txid);
            self.edit_log.committed.notify();
        }
    }

    /// A view of everything applied, with the journal's running digest at its last txid. `None` while edits wait for the writer,
    /// since the digest does not cover them yet.
    pub(crate) fn view_with_digest(self: &Rc<Self>) -> Option<(View, LogDigest)> {
        self.turn();
        let digest = self.edit_log.writer.digest_of_all(self.env.now())?;
        let view = self.namesystem.borrow().as_ref().map(Namesystem::view)?;
        Some((view, digest))
    }
}

/// `limit` is for events that clients can cause in a loop.
fn log_event(event: &NamesystemEvent, limit: &LogLimit, now: Tick) {
    match event {
        NamesystemEvent::DatanodeError { name, message } => {
            tracing::error!("DataNode {name} reports: {message}");
        }
        NamesystemEvent::RepliesFailed { count } => {
            tracing::warn!("{count} calls failed: the active role is lost")
        }
        NamesystemEvent::InventedReplicas {
            block,
            generation_stamp,
        } => {
            if let Some(left_out) = limit.admit(now) {
                tracing::warn!(
                    "DataNodes have replicas that no NameNode asked for, up to {block} and generation stamp {generation_stamp}: a client made them, as cluster.block_tokens is off. They are kept for a week{left_out}"
                );
            }
        }
        NamesystemEvent::LeaseRecoveryStarted { .. } | NamesystemEvent::LeaseRecovered { .. } => {
            if let Some(left_out) = limit.admit(now) {
                tracing::info!("{event:?}{left_out}");
            }
        }
        // At a start there are millions of these: a log line for each would take longer than the reports.
        NamesystemEvent::Block(BlockEvent::Completed { .. }) => tracing::trace!("{event:?}"),
        NamesystemEvent::Block(BlockEvent::Corrupt { name, block }) => {
            tracing::warn!("the replica of {block} on DataNode {name} is corrupt");
        }
        NamesystemEvent::Block(BlockEvent::SetBack { message }) => tracing::error!("{message}"),
        NamesystemEvent::Block(BlockEvent::Refused { name, reason }) => {
            tracing::warn!("DataNode {name} is refused: {reason}");
        }
        other => tracing::info!("{other:?}"),
    }
}
