//! Limits the number of idle connections.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// Tracks idle connections, so that a client cannot lock others out by connecting and then sending
/// nothing. When there are too many, the busiest hosts lose their longest idle connections.
pub(crate) struct IdleConnections {
    max: usize,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    next: u64,
    /// Ordered by arrival time.
    waiting: BTreeMap<u64, (IpAddr, oneshot::Sender<()>)>,
    /// The number of entries in `waiting` for each host that has any.
    hosts: BTreeMap<IpAddr, usize>,
}

impl Queue {
    /// Dropping the entry's sender wakes the connection.
    fn remove(&mut self, number: u64) {
        if let Some((host, _)) = self.waiting.remove(&number)
            && let Some(count) = self.hosts.get_mut(&host)
        {
            *count -= 1;
            if *count == 0 {
                self.hosts.remove(&host);
            }
        }
    }

    /// Returns the oldest entry among the hosts that have at least the average number of entries.
    fn next_to_evict(&self) -> Option<u64> {
        let is_busy = |host: &IpAddr| self.hosts[host] * self.hosts.len() >= self.waiting.len();
        let oldest = self.waiting.iter().find(|(_, (host, _))| is_busy(host));
        oldest.map(|(number, _)| *number)
    }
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

    pub(crate) fn enter(&self, host: IpAddr) -> IdleEntry<'_> {
        let (tx, eviction) = oneshot::channel();
        let mut queue = self.queue();
        if queue.waiting.len() >= self.max
            && let Some(number) = queue.next_to_evict()
        {
            queue.remove(number);
        }
        let number = queue.next;
        queue.next += 1;
        queue.waiting.insert(number, (host, tx));
        *queue.hosts.entry(host).or_default() += 1;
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
        self.owner.queue().remove(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn host(number: u8) -> IpAddr {
        [10, 0, 0, number].into()
    }

    #[test]
    fn flood_evicts_only_its_own_connections() {
        let waiting = IdleConnections::new(8);
        let mut honest = waiting.enter(host(1));
        let mut flood: Vec<_> = (0..100).map(|_| waiting.enter(host(2))).collect();
        assert!(honest.evicted().now_or_never().is_none());
        assert!(flood[92].evicted().now_or_never().is_some());
    }

    #[test]
    fn longest_idle_connection_is_evicted() {
        let waiting = IdleConnections::new(2);
        let mut first = waiting.enter(host(1));
        let mut second = waiting.enter(host(1));
        assert!(first.evicted().now_or_never().is_none());
        let mut third = waiting.enter(host(1));
        assert!(first.evicted().now_or_never().is_some());
        drop(first);
        assert!(second.evicted().now_or_never().is_none());
        assert!(third.evicted().now_or_never().is_none());
        drop(second);
        let _fourth = waiting.enter(host(1));
        assert!(third.evicted().now_or_never().is_none());
    }
}
