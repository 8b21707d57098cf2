//! The state that all tasks on the NameNode's first shard share.

pub(crate) mod dispatch;
pub(crate) mod election;
pub(crate) mod health;
pub(crate) mod segments;
pub(crate) mod turn;

use crate::calls::Calls;
use crate::config::NamenodeConfig;
use crate::election::active_role::ActiveRole;
use crate::election::controller::SharedController;
use crate::images::Images;
use crate::images::rollback::Upgrade;
use crate::journal::edit_log::{EditLog, Watch};
use crate::journal::writer::SharedWriter;
use hadal_env::{Env, Notify};
use hadal_failover::Controller;
use hadal_namesystem::Namesystem;
use hadal_proto::{Fault, FaultClass, admin, image};
use hadal_qjournal::writer::Writer;
use hadal_types::{HaState, LogLimit, TxId};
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
    pub(crate) event_limit: LogLimit,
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
}
