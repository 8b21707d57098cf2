//! The failover controller, shared by the shard that serves and the thread that renews the lease.
//!
//! The controller does no I/O and takes the time as an argument, so a mutex is enough to share it. The lease is renewed however
//! long the serving shard is busy, and that shard checks the lease before each answer.

use hadal_env::Notify;
use hadal_failover::{Controller, Output};
use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Most orders that wait for the serving shard. The controller gives the next order when the last one was carried out; only an
/// order that cancels it comes earlier.
pub(crate) const ORDERS_MAX: usize = 8;

struct State {
    controller: Controller,
    /// Calls to JournalNodes and peers: the lease keeper makes them.
    calls: VecDeque<Output>,
    /// Everything else: the serving shard carries it out.
    orders: VecDeque<Output>,
    /// Whether this NameNode was a candidate when the controller was last used. A change wakes the serving shard.
    was_candidate: bool,
}

/// Clones share the controller.
#[derive(Clone)]
pub(crate) struct SharedController {
    state: Arc<Mutex<State>>,
    /// Wakes the lease keeper.
    pub(crate) keeper: Notify,
    /// Wakes the serving shard.
    server: Notify,
}

impl SharedController {
    pub(crate) fn new(controller: Controller, server: Notify) -> Self {
        let state = State {
            controller,
            calls: VecDeque::new(),
            orders: VecDeque::new(),
            was_candidate: false,
        };
        let shared = Self {
            state: Arc::new(Mutex::new(state)),
            keeper: Notify::new(),
            server,
        };
        // Queues what the controller wants done from the start.
        drop(shared.tell());
        shared
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The controller, to read. Drop the returned value before the next `read` or `tell`: the mutex is not reentrant.
    pub(crate) fn read(&self) -> impl Deref<Target = Controller> {
        ReadGuard(self.lock())
    }

    /// The controller, to change. When the returned value is dropped, the controller's outputs are queued and the threads that
    /// carry them out are woken.
    pub(crate) fn tell(&self) -> WriteGuard<'_> {
        WriteGuard {
            state: Some(self.lock()),
            shared: self,
        }
    }

    /// The next call for the lease keeper.
    pub(crate) fn next_call(&self) -> Option<Output> {
        self.lock().calls.pop_front()
    }

    /// The next order for the serving shard, and the length of the queue including it.
    pub(crate) fn next_order(&self) -> Option<(Output, usize)> {
        let mut state = self.lock();
        let waiting = state.orders.len();
        state.orders.pop_front().map(|order| (order, waiting))
    }
}

struct ReadGuard<'a>(MutexGuard<'a, State>);

impl Deref for ReadGuard<'_> {
    type Target = Controller;

    fn deref(&self) -> &Controller {
        &self.0.controller
    }
}

/// The locked controller, see [`SharedController::tell`].
pub(crate) struct WriteGuard<'a> {
    /// `None` only during `drop`.
    state: Option<MutexGuard<'a, State>>,
    shared: &'a SharedController,
}

impl Deref for WriteGuard<'_> {
    type Target = Controller;

    fn deref(&self) -> &Controller {
        &self.state.as_ref().expect("held until dropped").controller
    }
}

impl DerefMut for WriteGuard<'_> {
    fn deref_mut(&mut self) -> &mut Controller {
        &mut self.state.as_mut().expect("held until dropped").controller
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
                Output::Call { .. } | Output::CallPeer { .. } => state.calls.push_back(output),
                order => state.orders.push_back(order),
            }
        }
        // Client calls wait while this NameNode is a candidate, so the serving shard must know.
        let is_candidate = state.controller.is_candidate();
        let is_news = std::mem::replace(&mut state.was_candidate, is_candidate) != is_candidate;
        let has_orders = !state.orders.is_empty();
        drop(guard);
        // The controller's next timer may have changed.
        self.shared.keeper.notify();
        if has_orders || is_news {
            self.shared.server.notify();
        }
    }
}
