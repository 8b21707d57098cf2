//! Limits the number of idle connections.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// Tracks idle connections, so that a client cannot lock others out by connecting and then sending
/// nothing. When there are too many, the connections that have been idle the longest are closed.
pub(crate) struct IdleConnections {
    max: usize,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    next: u64,
    /// Ordered by arrival time.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
}

/// An idle connection's entry in the queue.
pub(crate) struct IdleEntry<'a> {
    owner: &'a IdleConnections,
    number: u64,
    eviction: oneshot::Receiver<()>,
}

impl IdleConnections {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            max: max.max(1),
            queue: Mutex::default(),
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn enter(&self) -> IdleEntry<'_> {
        let (tx, eviction) = oneshot::channel();
        let mut queue = self.queue();
        if queue.waiting.len() >= self.max {
            // Dropping the sender wakes the connection.
            queue.waiting.pop_first();
        }
        let number = queue.next;
        queue.next += 1;
        queue.waiting.insert(number, tx);
        IdleEntry {
            owner: self,
            number,
            eviction,
        }
    }
}

impl IdleEntry<'_> {
    /// Completes when the connection must close to make room for another one.
    pub(crate) async fn evicted(&mut self) {
        drop((&mut self.eviction).await);
    }
}

impl Drop for IdleEntry<'_> {
    fn drop(&mut self) {
        self.owner.queue().waiting.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn longest_idle_connection_is_evicted() {
        let waiting = IdleConnections::new(2);
        let mut first = waiting.enter();
        let mut second = waiting.enter();
        assert!(first.evicted().now_or_never().is_none());
        let mut third = waiting.enter();
        assert!(first.evicted().now_or_never().is_some());
        drop(first);
        assert!(second.evicted().now_or_never().is_none());
        assert!(third.evicted().now_or_never().is_none());
        drop(second);
        let _fourth = waiting.enter();
        assert!(third.evicted().now_or_never().is_none());
    }
}
