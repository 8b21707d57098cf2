//! The memory that a client's streams share for read-ahead and write windows.
//!
//! A stream never waits for memory, because the streams that hold it may belong to the same task,
//! as in a merge of many files. A stream without a reservation moves one packet at a time instead.
//! The exception is a relayed, striped file, which has a task of its own.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The number of bytes that are not reserved. Clones share it.
#[derive(Clone)]
pub(crate) struct Budget(Arc<AtomicUsize>);

impl Budget {
    pub(crate) fn new(bytes: usize) -> Self {
        Self(Arc::new(AtomicUsize::new(bytes)))
    }

    pub(crate) fn available(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let take = |available: usize| available.checked_sub(bytes);
        self.0.fetch_update(Relaxed, Relaxed, take).ok()?;
        let budget = self.clone();
        Some(Reservation { budget, bytes })
    }
}

/// A part of the budget, which is returned on drop.
pub(crate) struct Reservation {
    budget: Budget,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.0.fetch_add(self.bytes, Relaxed);
    }
}
