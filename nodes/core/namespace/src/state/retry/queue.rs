//! [`Queue`] holds one user's entries in the retry cache.

use super::RetryEntry;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

pub(super) const CHUNK: usize = 64;

/// Entries in edit order, with consecutive sequence numbers. Clones share their chunks.
#[derive(Clone, Default)]
pub(super) struct Queue {
    /// Every chunk except the last is full. The first may start with removed entries.
    chunks: VecDeque<Arc<Vec<RetryEntry>>>,
    /// The sequence number of the oldest entry.
    pub(super) first: usize,
    /// The sequence number of the next entry.
    pub(super) end: usize,
    /// The memory of the entries and of their part of the index.
    pub(super) bytes: usize,
}

impl Queue {
    pub(super) fn count(&self) -> usize {
        self.end - self.first
    }

    pub(super) fn get(&self, number: usize) -> &RetryEntry {
        &self.chunks[number / CHUNK - self.first / CHUNK][number % CHUNK]
    }

    pub(super) fn front(&self) -> Option<&RetryEntry> {
        self.chunks.front()?.get(self.first % CHUNK)
    }

    /// Returns one of the last entries that were recorded before a time.
    pub(super) fn recorded_before(&self, ms: u64) -> Option<&RetryEntry> {
        let older = self.chunks.partition_point(|it| it[0].recorded_ms < ms);
        self.chunks[older.checked_sub(1)?].first()
    }

    #[inline]
    pub(super) fn push(&mut self, entry: RetryEntry) {
        if self.end.is_multiple_of(CHUNK) {
            self.chunks.push_back(Arc::new(Vec::with_capacity(CHUNK)));
        }
        Arc::make_mut(self.chunks.back_mut().expect("a chunk has room")).push(entry);
        self.end += 1;
    }

    pub(super) fn pop(&mut self) {
        self.first += 1;
        if self.first.is_multiple_of(CHUNK) {
            self.chunks.pop_front();
            if self.chunks.len() * 4 < self.chunks.capacity() {
                self.chunks.shrink_to(self.chunks.len() * 2);
            }
        }
    }
}
