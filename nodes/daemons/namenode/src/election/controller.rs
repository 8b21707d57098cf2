//! The failover controller, shared by the serving shard and the thread that renews the lease.
//!
//! The controller does no I/O and takes the time as an argument, so a mutex is enough to share it.
//! Because renewal runs on its own thread, the lease is renewed no matter how busy the serving
//! shard is. The serving shard checks the lease before each response.

use hadal_env::{NoticePort, Notify};
use hadal_failover::{Controller, Output};
use hadal_proto::election::Notice;
use hadal_quic::STARTUP_GRACE_MS;
use hadal_types::Tick;
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// The maximum number of commands queued for the serving shard. The controller normally issues a
/// command only after the previous one has completed. The exception is a command that cancels the
/// previous one.
pub(crate) const ROLE_COMMANDS_MAX: usize = 8;

struct ControllerState {
    controller: Controller,
    /// Outputs for the lease keeper: calls to JournalNodes and peers, and events to log.
    for_keeper: VecDeque<Output>,
    /// All other outputs, for the serving shard to execute.
    commands: VecDeque<Output>,
    /// [`Controller::is_undecided`] when the controller was last used. A change wakes the
    /// serving shard.
    was_undecided: bool,
    /// See [`SharedController::is_cluster_starting`], whose first call sets this.
    grace_end: Option<Tick>,
}

/// A handle to the failover controller. Clones share the controller.
#[derive(Clone)]
pub(crate) struct SharedController {
    state: Arc<Mutex<ControllerState>>,
    /// Wakes the lease keeper.
    pub(crate) keeper: Notify,
    /// Wakes the serving shard.
    server: Notify,
    notice_port: Option<Arc<dyn NoticePort>>,
}

impl SharedController {
    pub(crate) fn new(
        controller: Controller,
        server: Notify,
        notice_port: Option<Arc<dyn NoticePort>>,
    ) -> Self {
        let state = ControllerState {
            controller,
            for_keeper: VecDeque::new(),
            commands: VecDeque::new(),
            was_undecided: false,
            grace_end: None,
        };
        let shared = Self {
            state: Arc::new(Mutex::new(state)),
            keeper: Notify::new(),
            server,
            notice_port,
        };
        // Queue the controller's initial outputs.
        drop(shared.update());
        shared
    }

    fn lock(&self) -> MutexGuard<'_, ControllerState> {
        self.state.lock()
    }

    /// Returns whether this NameNode has started recently and has yet to see an active one. Until
    /// then, a missing quorum or a lost election is routine.
    pub(crate) fn is_cluster_starting(&self, now: Tick) -> bool {
        let mut state = self.lock();
        if now
            >= *state
                .grace_end
                .get_or_insert(now.after_ms(STARTUP_GRACE_MS))
        {
            return false;
        }
        let has_active = state
            .controller
            .active_hint(now)
            .is_some_and(|it| it.serving);
        if has_active {
            state.grace_end = Some(now);
        }
        !has_active
    }

    /// Locks the controller for reading. The mutex is not reentrant, so drop the guard before the
    /// next `read` or `update`.
    pub(crate) fn read(&self) -> impl Deref<Target = Controller> {
        ReadGuard(self.lock())
    }

    /// Locks the controller for modification. Dropping the guard queues the controller's outputs
    /// and wakes the threads that execute them.
    pub(crate) fn update(&self) -> WriteGuard<'_> {
        WriteGuard {
            state: Some(self.lock()),
            shared: self,
        }
    }

    /// Returns a new notice for a lease request that is about to be sent.
    pub(crate) fn issue_notice(&self, now: Tick) -> Option<Notice> {
        let port = self.notice_port.as_ref()?;
        let notice = Notice {
            address: port.address(),
            payload: port.new_payload(),
        };
        self.lock().controller.note_notice_issued(now, &notice);
        Some(notice)
    }

    /// Applies every notice that this host has received. This takes one system call.
    pub(crate) fn read_notices(&self, now: Tick) {
        let Some(port) = &self.notice_port else {
            return;
        };
        let state = self.lock();
        let payloads = std::iter::from_fn(|| port.try_recv());
        if state.controller.has_notice(now, payloads) {
            let mut controller = WriteGuard {
                state: Some(state),
                shared: self,
            };
            controller.handle_clock_stop(now);
        }
    }

    /// Takes the next output for the lease keeper.
    pub(crate) fn next_keeper_output(&self) -> Option<Output> {
        self.lock().for_keeper.pop_front()
    }

    /// Takes the next command for the serving shard. Also returns the queue length, including that
    /// command.
    pub(crate) fn next_shard_command(&self) -> Option<(Output, usize)> {
        let mut state = self.lock();
        let waiting = state.commands.len();
        state.commands.pop_front().map(|command| (command, waiting))
    }
}

struct ReadGuard<'a>(MutexGuard<'a, ControllerState>);

impl Deref for ReadGuard<'_> {
    type Target = Controller;

    fn deref(&self) -> &Controller {
        &self.0.controller
    }
}

/// A guard for the locked controller. See [`SharedController::update`].
pub(crate) struct WriteGuard<'a> {
    /// The lock guard, which is `None` only during `drop`.
    state: Option<MutexGuard<'a, ControllerState>>,
    shared: &'a SharedController,
}

impl Deref for WriteGuard<'_> {
    type Target = Controller;

    fn deref(&self) -> &Controller {
        &self
            .state
            .as_ref()
            .expect("the lock is held until the guard is dropped")
            .controller
    }
}

impl DerefMut for WriteGuard<'_> {
    fn deref_mut(&mut self) -> &mut Controller {
        &mut self
            .state
            .as_mut()
            .expect("the lock is held until the guard is dropped")
            .controller
    }
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        let Some(mut guard) = self.state.take() else {
            return;
        };
        let state = &mut *guard;
        while let Some(output) = state.controller.poll_output() {
            match output {
                Output::Call { .. }
                | Output::CallPeer { .. }
                | Output::CheckPeer { .. }
                | Output::SendNotice { .. }
                | Output::Resumed { .. }
                | Output::ElectionFailed { .. } => state.for_keeper.push_back(output),
                command => state.commands.push_back(command),
            }
        }
        let is_undecided = state.controller.is_undecided();
        let has_changed = std::mem::replace(&mut state.was_undecided, is_undecided) != is_undecided;
        let has_commands = !state.commands.is_empty();
        drop(guard);
        // The controller's next timer may have changed.
        self.shared.keeper.notify();
        if has_commands || has_changed {
            self.shared.server.notify();
        }
    }
}
