//! The queue of connections that have work for the endpoint task.

use parking_lot::Mutex;
use quinn_proto::ConnectionHandle;
use std::collections::VecDeque;
use std::task::Waker;

/// The connections that are waiting for the endpoint task. Each appears at most once, because a
/// connection tracks whether it is already queued.
#[derive(Default)]
pub(super) struct RunQueue(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    connections: VecDeque<ConnectionHandle>,
    /// The task's waker, set only while the task is idle.
    task: Option<Waker>,
    is_woken: bool,
}

impl RunQueue {
    pub(super) fn push(&self, connection: ConnectionHandle) {
        self.wake_after(|inner| inner.connections.push_back(connection));
    }

    /// Wakes the task so that it rechecks the endpoint's state.
    pub(super) fn wake(&self) {
        self.wake_after(|inner| inner.is_woken = true);
    }

    fn wake_after(&self, change: impl FnOnce(&mut Inner)) {
        let mut inner = self.0.lock();
        change(&mut inner);
        let task = inner.task.take();
        drop(inner);
        if let Some(task) = task {
            task.wake();
        }
    }

    pub(super) fn pop(&self) -> Option<ConnectionHandle> {
        self.0.lock().connections.pop_front()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().connections.is_empty()
    }

    /// Marks the start of a turn, that is, one poll of the endpoint task. This clears the task's
    /// waker, so that the task does not wake itself when it queues a connection.
    pub(super) fn begin_turn(&self) {
        let mut inner = self.0.lock();
        inner.task = None;
        inner.is_woken = false;
    }

    /// Arranges for `task` to be woken as soon as there is work. Queued connections do not count as
    /// work while the socket is full.
    pub(super) fn end_turn(&self, task: &Waker, can_send: bool) {
        let mut inner = self.0.lock();
        if inner.is_woken || (can_send && !inner.connections.is_empty()) {
            drop(inner);
            task.wake_by_ref();
        } else {
            inner.task = Some(task.clone());
        }
    }
}
