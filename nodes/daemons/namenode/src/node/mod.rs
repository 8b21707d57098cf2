//! The core of the NameNode's first shard: its state, call dispatch, and event loop.
//!
//! This file defines the state that all tasks on that shard share.

mod activity;
mod admission;
mod disk_space;
pub(crate) mod dispatch;
pub(crate) mod election;
pub(crate) mod feed;
pub(crate) mod health;
mod keys;
pub(crate) mod pauses;
pub(crate) mod policies;
mod revocations;
pub(crate) mod segments;
mod sharing;
pub(crate) mod takeover;
pub(crate) mod turn;

use crate::calls::Calls;
use crate::config::NamenodeConfig;
use crate::election::active_role::ActiveRole;
use crate::election::controller::SharedController;
use crate::images::Images;
use crate::images::rollback::Upgrade;
use crate::journal::edit_log::{EditLog, Watch};
use crate::journal::writer::SharedWriter;
use hadal_blocks::HostLists;
use hadal_env::{Env, Notify, within};
use hadal_failover::Controller;
use hadal_namesystem::{KeyQueues, Namesystem};
use hadal_proto::{Fault, FaultClass, admin, image};
use hadal_qjournal::writer::Writer;
use hadal_types::{HaState, LogLimit, Tick, TxId};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

/// The timeout for reading a configuration file.
const FILE_TIMEOUT_MS: u64 = 10_000;

/// State shared by all tasks on a NameNode's first shard. Other threads only see the parts that are
/// protected by locks: the controller, the journal writer, and the response outboxes.
pub(crate) struct Node<E: Env> {
    pub(crate) env: E,
    pub(crate) config: NamenodeConfig,
    /// `None` while the namespace is being loaded.
    pub(crate) namesystem: RefCell<Option<Namesystem>>,
    /// Wakes the role loop.
    pub(crate) wake: Notify,
    /// Whether the timers must wait, because the tasks that were ready when they last fired have
    /// not all run yet.
    pub(crate) are_timers_held: Cell<bool>,
    pub(crate) role: ActiveRole,
    pub(crate) edit_log: EditLog<E>,
    pub(crate) images: Rc<Images<E>>,
    pub(crate) calls: Calls,
    pub(crate) activity: activity::Activity,
    feed: feed::Feed,
    sharing: sharing::Sharing,
    key_queues: RefCell<KeyQueues>,
    pub(crate) upgrade: Upgrade,
    pub(crate) policies: policies::Policies,
    /// Why `namenode.dir` is not writable, if its last check failed.
    pub(crate) directory_problem: RefCell<Option<String>>,
    /// How many checks of `namenode.dir` in a row have failed for lack of file descriptors.
    pub(crate) descriptor_failures: Cell<u32>,
    /// The last host lists that were read successfully, and when they were read.
    last_hosts: RefCell<(HostLists, Tick)>,
    /// Rate-limits log messages for events that clients can trigger repeatedly.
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
            are_timers_held: Cell::new(false),
            role: ActiveRole::new(SharedController::new(
                controller,
                wake.clone(),
                config.notice_port.clone(),
            )),
            edit_log: EditLog::new(&env, &config, writer),
            images: Rc::new(Images::new(env.clone(), &config)),
            calls: Calls::new(&env, &config),
            activity: activity::Activity::new(env.now()),
            feed: feed::Feed::default(),
            sharing: sharing::Sharing::default(),
            key_queues: RefCell::new(KeyQueues::new(config.kms.queue_len, config.kms.expiry_ms)),
            upgrade: Upgrade::default(),
            policies: policies::Policies::new(config.refreshes.policies.clone()),
            directory_problem: RefCell::default(),
            descriptor_failures: Cell::new(0),
            last_hosts: RefCell::default(),
            event_limit: LogLimit::default(),
            wake,
            env,
            config,
        }
    }

    /// Schedules another iteration of the role loop. The loop runs after all currently ready tasks,
    /// so the edits from their calls go into a single batch (group commit).
    pub(crate) fn kick(&self) {
        self.wake.notify();
    }

    /// Returns the fault for calls that arrive before the namespace is loaded.
    pub(crate) fn starting(&self) -> Fault {
        Fault::new(
            FaultClass::Retry,
            format!("{} is starting; try again", self.config.name),
        )
    }

    /// Returns whether an active NameNode may serve right now, meaning that it holds the lease for
    /// its epoch. There must be no `await` between this check and evaluating the request. See
    /// [`Controller::may_serve`].
    pub(crate) fn may_serve(&self, namesystem: &Namesystem) -> bool {
        self.role.may_serve(self.env.now(), namesystem.epoch())
    }

    /// Returns whether the namesystem may do anything that could produce edits or DataNode
    /// commands. Returns `false` on an active NameNode that lacks the lease or is in a handover.
    /// Always returns `true` on a standby, where the same operations produce no edits or commands.
    pub(crate) fn may_edit(&self, namesystem: &Namesystem) -> bool {
        namesystem.state() != HaState::Active || self.may_serve(namesystem)
    }

    /// Reads a configuration file on another thread, since the file system that holds it may hang.
    async fn read_file<T: Send + 'static>(
        &self,
        name: &str,
        read: impl FnOnce() -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let outcome = within(&self.env, FILE_TIMEOUT_MS, self.env.compute(read)).await;
        outcome.unwrap_or_else(|| {
            Err(format!(
                "reading {name} timed out after {FILE_TIMEOUT_MS} ms"
            ))
        })
    }

    /// Reads the include and exclude lists.
    pub(crate) async fn read_hosts(&self) -> Result<HostLists, String> {
        let read = Arc::clone(&self.config.hosts);
        let hosts = self.read_file("the hosts files", move || read()).await?;
        *self.last_hosts.borrow_mut() = (hosts.clone(), self.env.now());
        Ok(hosts)
    }

    /// Returns the last lists that were read successfully.
    pub(crate) fn last_hosts(&self) -> HostLists {
        let (mut hosts, read_at) = self.last_hosts.borrow().clone();
        let age_ms = self.env.now().ms_since(read_at);
        for remaining_ms in hosts.maintenance.values_mut().flatten() {
            *remaining_ms = remaining_ms.saturating_sub(age_ms);
        }
        hosts
    }

    /// Reloads the include and exclude lists (`dfsadmin -refreshNodes`). On error, the old lists
    /// remain in effect.
    pub(crate) async fn refresh_nodes(&self) -> Result<admin::Response, Fault> {
        let hosts = self.read_hosts().await;
        let hosts = hosts.map_err(|reason| Fault::new(FaultClass::InvalidArgument, reason))?;
        let mut slot = self.namesystem.borrow_mut();
        let namesystem = slot.as_mut().ok_or_else(|| self.starting())?;
        namesystem.set_hosts(self.env.now(), hosts);
        drop(slot);
        self.warn_about_idle_hosts();
        self.kick();
        Ok(admin::Response::Done)
    }

    /// Logs the entries of the host lists that have no effect. They are not errors, because a list
    /// may name a DataNode that is about to join, or is long gone.
    pub(crate) fn warn_about_idle_hosts(&self) {
        let warn = |setting: &str, problem: &str, entries: Vec<&String>| {
            if !entries.is_empty() {
                let (count, first) = (entries.len(), &entries[..entries.len().min(100)]);
                tracing::warn!(count, "namenode.{setting}: {problem} {first:?}");
            }
        };
        if let Some(namesystem) = self.namesystem.borrow().as_ref() {
            let settings = ["hosts", "hosts_exclude", "hosts_maintenance"];
            for (setting, entries) in settings
                .into_iter()
                .zip(namesystem.blocks().unmatched_hosts())
            {
                warn(setting, "no known DataNode matches", entries);
            }
        }
        let hosts = self.last_hosts.borrow();
        let ended = hosts.0.maintenance.iter().filter(|it| *it.1 == Some(0));
        let problem = "the end time, in milliseconds since 1970, has passed for";
        warn("hosts_maintenance", problem, ended.map(|it| it.0).collect());
    }

    /// Reloads the user-to-group mappings (`dfsadmin -refreshUserToGroupsMappings`).
    pub(crate) async fn refresh_groups(&self) -> Result<admin::Response, Fault> {
        if let Some(refresh) = self.config.refreshes.groups.clone() {
            let refreshed = self.read_file("cluster.groups", move || refresh()).await;
            refreshed.map_err(|reason| Fault::new(FaultClass::InvalidArgument, reason))?;
        }
        self.calls.groups.forget();
        Ok(admin::Response::Done)
    }

    /// Returns this NameNode's identity and state for a NameNode that is joining.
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

    /// Wakes the role loop on every commit until the returned guard is dropped.
    pub(crate) fn watch_commits(&self) -> Watch<'_> {
        let watch = self.edit_log.watch();
        self.kick();
        watch
    }

    /// Waits until all edits up to `txid` are committed. `losses` is [`EditLog::losses`] as of when
    /// `txid` was applied. If that count has changed, those edits may have been lost and their
    /// txids reused, so reaching `txid` proves nothing.
    pub(crate) async fn until_committed(&self, txid: TxId, losses: u64) -> Result<(), Fault> {
        let _watch = self.watch_commits();
        loop {
            let mark = self.edit_log.committed.mark();
            if self.edit_log.losses() != losses {
                return Err(Fault::new(
                    FaultClass::Retry,
                    "uncommitted edits may have been discarded when the NameNode lost the active role; try again",
                ));
            }
            let reached = self
                .namesystem
                .borrow()
                .as_ref()
                .map(|namesystem| namesystem.committed() >= txid);
            match reached {
                Some(true) => return Ok(()),
                Some(false) => self.edit_log.committed.changed(mark).await,
                None => {
                    return Err(Fault::new(
                        FaultClass::Retry,
                        "the NameNode lost the active role; try again",
                    ));
                }
            }
        }
    }

    /// Processes the commits since the last call, and returns `true` if there were any. A commit
    /// wakes this thread only if one of the thread's calls or tasks is waiting for a commit.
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

    /// Records that a majority of JournalNodes have all edits up to `txid` on disk.
    fn handle_committed(&self, txid: TxId) {
        self.calls.share.release_held(txid);
        if let Some(namesystem) = self.namesystem.borrow_mut().as_mut()
            && txid > namesystem.committed()
        {
            let was_finalized = namesystem.is_import_finalized();
            namesystem.handle_committed(txid);
            if namesystem.is_import_finalized() != was_finalized {
                self.upgrade.wake.notify();
            }
            self.edit_log.committed.notify();
        }
    }
}
