//! [`Spared`] keeps the outcomes that another user's flood has pushed out of the retry cache.

use super::RetryEntry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use hadal_types::{CallId, ClientId};

/// What an entry takes here in addition to its usual size. B-tree nodes are about half full.
const EXTRA_BYTES: usize = 256;

/// Outcomes by sequence number, each with its client's bucket.
#[derive(Default)]
pub(super) struct Spared {
    entries: BTreeMap<u64, (usize, RetryEntry)>,
    index: BTreeMap<(ClientId, CallId), u64>,
    /// The sequence numbers of each bucket, oldest first.
    queues: BTreeMap<usize, VecDeque<u64>>,
    /// The length and the bucket of each queue.
    lengths: BTreeSet<(usize, usize)>,
    pub(super) bytes: usize,
}

impl Spared {
    pub(super) fn count(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, client: ClientId, call: CallId) -> Option<&RetryEntry> {
        let number = self.index.get(&(client, call))?;
        Some(&self.entries[number].1)
    }

    /// Adds an entry that is newer than all others.
    pub(super) fn push(&mut self, number: u64, bucket: usize, entry: RetryEntry) {
        let queue = self.queues.entry(bucket).or_default();
        self.lengths.remove(&(queue.len(), bucket));
        queue.push_back(number);
        self.lengths.insert((queue.len(), bucket));
        self.bytes += entry.outcome.bytes() + EXTRA_BYTES;
        self.index.insert((entry.client, entry.call), number);
        self.entries.insert(number, (bucket, entry));
    }

    /// Drops the oldest entry of the bucket that has the most.
    pub(super) fn evict(&mut self) {
        if let Some(&(_, bucket)) = self.lengths.last() {
            self.pop(bucket);
        }
    }

    /// Drops up to `max` entries that were recorded before `cutoff_ms`.
    #[inline]
    pub(super) fn expire(&mut self, cutoff_ms: u64, max: usize) {
        for _ in 0..self.count().min(max) {
            let oldest = self.entries.values().next();
            let Some(&(bucket, _)) = oldest.filter(|it| it.1.recorded_ms < cutoff_ms) else {
                return;
            };
            self.pop(bucket);
        }
    }

    fn pop(&mut self, bucket: usize) {
        let queue = self.queues.get_mut(&bucket).expect("the bucket is in use");
        self.lengths.remove(&(queue.len(), bucket));
        let number = queue.pop_front().expect("empty queues are removed");
        if queue.len() * 4 < queue.capacity() {
            queue.shrink_to(queue.len() * 2);
        }
        if queue.is_empty() {
            self.queues.remove(&bucket);
        } else {
            self.lengths.insert((queue.len(), bucket));
        }
        let (_, entry) = self.entries.remove(&number).expect("queued entries exist");
        self.bytes -= entry.outcome.bytes() + EXTRA_BYTES;
        let key = (entry.client, entry.call);
        if self.index.get(&key) == Some(&number) {
            self.index.remove(&key);
        }
    }
}
