//! The [`Journal`] write lock.

use crate::JournalError;
use crate::journal::Journal;
use hadal_env::Disk;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// A guard for the write lock. Dropping the guard while it is armed poisons the journal. Operations
/// disarm the guard only on success, so an operation that fails or is canceled leaves the journal
/// poisoned.
pub(crate) struct Guard<'a, D: Disk> {
    journal: &'a Journal<D>,
    armed: Option<&'static str>,
}

impl<D: Disk> Guard<'_, D> {
    pub(crate) fn arm(&mut self, operation: &'static str) {
        self.armed = Some(operation);
    }

    pub(crate) fn disarm(&mut self) {
        self.armed = None;
    }
}

impl<D: Disk> Drop for Guard<'_, D> {
    fn drop(&mut self) {
        let mut inner = self.journal.inner.borrow_mut();
        inner.busy = false;
        if let Some(operation) = self.armed {
            let directory = self.journal.directory.display();
            inner.poisoned.get_or_insert_with(|| {
                format!("{operation} in {directory} failed or was canceled partway through")
            });
        }
        let waiting = std::mem::take(&mut inner.waiting);
        drop(inner);
        waiting.into_iter().for_each(Waker::wake);
    }
}

impl<D: Disk> Journal<D> {
    /// Takes the write lock if it is free.
    pub(crate) fn try_acquire(&self) -> Option<Guard<'_, D>> {
        let mut inner = self.inner.borrow_mut();
        if inner.busy {
            return None;
        }
        inner.busy = true;
        Some(Guard {
            journal: self,
            armed: None,
        })
    }

    /// Waits until the write lock is free.
    pub(crate) async fn unlocked(&self) {
        poll_fn(|context| {
            let mut inner = self.inner.borrow_mut();
            if !inner.busy {
                return Poll::Ready(());
            }
            if !inner
                .waiting
                .iter()
                .any(|waker| waker.will_wake(context.waker()))
            {
                inner.waiting.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    /// Takes the write lock without waiting for queued batches. Use this for operations that do not
    /// touch the open segment.
    pub(crate) async fn acquire(&self) -> Result<Guard<'_, D>, JournalError> {
        loop {
            self.inner.borrow().check_poison()?;
            match self.try_acquire() {
                Some(guard) => return Ok(guard),
                None => self.unlocked().await,
            }
        }
    }

    /// Takes the write lock once all queued batches have been written.
    pub(crate) async fn exclusive(&self) -> Result<Guard<'_, D>, JournalError> {
        loop {
            self.inner.borrow().check_poison()?;
            match self.try_acquire() {
                None => self.unlocked().await,
                Some(guard) if self.inner.borrow().queue.is_empty() => return Ok(guard),
                Some(guard) => self.write_group(guard).await?,
            }
        }
    }
}
