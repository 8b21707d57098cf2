//! The memory that a client's streams share for read-ahead and write windows.
//!
//! A stream never waits for memory, because the streams that hold it may belong to the same task,
//! as in a merge of many files. A stream without a reservation moves one packet at a time instead.
//! The exception is a relayed, striped file, which has a task of its own.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

/// A number of bytes that streams can reserve. Clones share it.
#[derive(Clone)]
pub(crate) struct Budget {
    pool: Arc<Pool>,
    /// What is left of the user's share, if the client acts for one of several users.
    share: Option<Arc<AtomicUsize>>,
}

struct Pool {
    size: usize,
    free: AtomicUsize,
    /// By name, because one user can have many clients, such as one per access key.
    shares: Mutex<BTreeMap<String, Weak<AtomicUsize>>>,
}

impl Pool {
    fn share_size(&self) -> usize {
        self.size - self.size / 4
    }
}

impl Budget {
    pub(crate) fn new(size: usize) -> Self {
        let pool = Arc::new(Pool {
            size,
            free: AtomicUsize::new(size),
            shares: Mutex::default(),
        });
        Self { pool, share: None }
    }

    /// Returns a handle through which `user` can reserve three quarters of the budget.
    pub(crate) fn for_user(&self, user: &str) -> Self {
        let mut shares = self.pool.shares.lock();
        shares.retain(|_, share| share.strong_count() > 0);
        let share = shares.get(user).and_then(Weak::upgrade);
        let share = share.unwrap_or_else(|| Arc::new(AtomicUsize::new(self.pool.share_size())));
        shares.insert(user.into(), Arc::downgrade(&share));
        Self {
            pool: Arc::clone(&self.pool),
            share: Some(share),
        }
    }

    /// Returns the number of bytes that no user has reserved.
    pub(crate) fn available(&self) -> usize {
        self.pool.free.load(Relaxed)
    }

    /// Returns the most bytes that this handle can reserve now.
    pub(crate) fn reservable(&self) -> usize {
        let share = self
            .share
            .as_ref()
            .map_or(usize::MAX, |it| it.load(Relaxed));
        share.min(self.available())
    }

    /// Returns the bytes that this handle's user has reserved.
    pub(crate) fn held(&self) -> usize {
        self.limit()
            - self
                .share
                .as_deref()
                .unwrap_or(&self.pool.free)
                .load(Relaxed)
    }

    /// Returns the most bytes that this handle can ever reserve.
    pub(crate) fn limit(&self) -> usize {
        match self.share {
            Some(_) => self.pool.share_size(),
            None => self.pool.size,
        }
    }

    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let take =
            |free: &AtomicUsize| free.try_update(Relaxed, Relaxed, |it| it.checked_sub(bytes));
        take(&self.pool.free).ok()?;
        if self.share.as_deref().is_some_and(|it| take(it).is_err()) {
            self.pool.free.fetch_add(bytes, Relaxed);
            return None;
        }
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
        self.budget.pool.free.fetch_add(self.bytes, Relaxed);
        if let Some(share) = &self.budget.share {
            share.fetch_add(self.bytes, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_leaves_room_for_another() {
        let budget = Budget::new(8);
        let reserve = |user, bytes| budget.for_user(user).try_reserve(bytes);
        let (first, _second) = (reserve("ann", 5).unwrap(), reserve("ann", 1).unwrap());
        assert!(reserve("ann", 1).is_none());
        let _third = reserve("bob", 2).unwrap();
        assert!(reserve("eve", 1).is_none());
        assert_eq!((budget.for_user("ann").held(), budget.held()), (6, 8));
        drop(first);
        assert_eq!(budget.for_user("ann").reservable(), 5);
    }
}
