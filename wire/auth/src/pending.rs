//! Limits the number of connections that clients can hold open without using them.

use parking_lot::{Mutex, MutexGuard};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The connections that have yet to log in or to send a request. A new one never waits: if the
/// table is full, it evicts the oldest connection of the address that has the most. A flood
/// therefore displaces its own connections. An [`AcceptPacer`](crate::AcceptPacer) gives other
/// clients on the flooding host time to log in.
pub struct PendingConnections {
    max: usize,
    table: Mutex<Table>,
}

/// One address's entries by order of arrival. Dropping a receiver evicts its connection.
type Entries = BTreeMap<u64, oneshot::Receiver<()>>;

#[derive(Default)]
struct Table {
    arrivals: u64,
    len: usize,
    by_address: BTreeMap<IpAddr, Entries>,
    /// Each address with its number of entries and its oldest entry. The last entry is evicted next.
    ranking: BTreeSet<(usize, Reverse<u64>, IpAddr)>,
}

impl Table {
    fn update(&mut self, address: IpAddr, change: impl FnOnce(&mut Entries)) {
        let rank =
            |entries: &Entries| Some((entries.len(), Reverse(*entries.keys().next()?), address));
        let mut entries = self.by_address.remove(&address).unwrap_or_default();
        if let Some(rank) = rank(&entries) {
            self.len -= entries.len();
            self.ranking.remove(&rank);
        }
        change(&mut entries);
        if let Some(rank) = rank(&entries) {
            self.len += entries.len();
            self.ranking.insert(rank);
            self.by_address.insert(address, entries);
        }
    }

    fn remove(&mut self, address: IpAddr, number: u64) {
        self.update(address, |entries| drop(entries.remove(&number)));
    }
}

impl PendingConnections {
    /// Creates a table for at most `max` connections.
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            table: Mutex::default(),
        })
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }

    /// Returns the number of connections in the table.
    pub fn count(&self) -> usize {
        self.table().len
    }

    /// Registers a new connection, evicting another one if the table is full.
    pub fn enter(self: &Arc<Self>, address: IpAddr) -> PendingConnection {
        let (tx, rx) = oneshot::channel();
        let mut table = self.table();
        if table.len >= self.max
            && let Some(&(_, Reverse(oldest), busiest)) = table.ranking.last()
        {
            table.remove(busiest, oldest);
        }
        table.arrivals += 1;
        let number = table.arrivals;
        table.update(address, |entries| drop(entries.insert(number, rx)));
        PendingConnection {
            owner: Arc::clone(self),
            address,
            number,
            tx,
        }
    }
}

/// Holds a connection's entry in the table until it is dropped.
pub struct PendingConnection {
    owner: Arc<PendingConnections>,
    address: IpAddr,
    number: u64,
    tx: oneshot::Sender<()>,
}

impl PendingConnection {
    /// Completes when the connection must close to make room for another one.
    pub async fn evicted(&mut self) {
        self.tx.closed().await;
    }
}

impl Drop for PendingConnection {
    fn drop(&mut self) {
        self.owner.table().remove(self.address, self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    /// Connects from each host in turn, and returns the positions of those that remain.
    fn survivors(pending: &Arc<PendingConnections>, hosts: &[u8]) -> Vec<usize> {
        let enter = |host: &u8| pending.enter([10, 0, 0, *host].into());
        let mut entries: Vec<_> = hosts.iter().map(enter).collect();
        (0..hosts.len())
            .filter(|at| entries[*at].evicted().now_or_never().is_none())
            .collect()
    }

    #[test]
    fn oldest_connection_of_the_busiest_address_is_evicted() {
        let pending = PendingConnections::new(3);
        assert_eq!(survivors(&pending, &[1, 2, 2, 2, 2, 2]), [0, 4, 5]);
        assert_eq!(survivors(&pending, &[1, 2, 2, 3]), [0, 2, 3]);
        assert_eq!(survivors(&pending, &[2, 1, 3, 4]), [1, 2, 3]);
        assert!(pending.table().by_address.is_empty());
    }
}
