//! Tracks how many connections each user or host has open. Each connection uses memory, so the
//! number is limited per owner.

use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

/// The number of open connections per owner. `K` identifies the owner, such as a user or a host.
pub struct ConnectionCounts<K>(Arc<Mutex<HashMap<K, usize>>>);

/// A guard that counts one connection until it is dropped.
pub struct CountedConnection<K: Eq + Hash> {
    counts: ConnectionCounts<K>,
    owner: K,
}

impl<K> Default for ConnectionCounts<K> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K> ConnectionCounts<K> {
    fn lock(&self) -> MutexGuard<'_, HashMap<K, usize>> {
        self.0.lock()
    }
}

impl<K: Clone + Eq + Hash> ConnectionCounts<K> {
    /// Returns the owner with the most connections, and their number.
    #[must_use]
    pub fn largest(&self) -> Option<(K, usize)>
    where
        K: Ord,
    {
        let counts = self.lock();
        let (count, owner) = counts.iter().map(|(owner, count)| (*count, owner)).max()?;
        Some((owner.clone(), count))
    }

    /// Counts a new connection for `owner`, or returns `None` if `owner` already has `limit`
    /// connections.
    #[must_use]
    pub fn admit(&self, owner: K, limit: usize) -> Option<CountedConnection<K>> {
        let mut counts = self.lock();
        let count = counts.entry(owner.clone()).or_default();
        if *count >= limit {
            return None;
        }
        *count += 1;
        drop(counts);
        Some(CountedConnection {
            counts: Self(Arc::clone(&self.0)),
            owner,
        })
    }
}

impl<K: Eq + Hash> Drop for CountedConnection<K> {
    fn drop(&mut self) {
        let mut counts = self.counts.lock();
        if let Some(count) = counts.get_mut(&self.owner) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.owner);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_applies_per_owner() {
        let counts = ConnectionCounts::default();
        let greedy: Vec<_> = (0..3).map_while(|_| counts.admit("greedy", 2)).collect();
        assert_eq!(greedy.len(), 2);
        assert!(counts.admit("modest", 2).is_some());
        drop(greedy);
        assert!(counts.admit("greedy", 2).is_some());
        assert!(counts.lock().is_empty());
    }
}
