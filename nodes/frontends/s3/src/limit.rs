//! Limits that all users share, and that no single user can exhaust.

use s3s::{S3Error, S3Result, s3_error};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// How long a request waits for its turn. Shorter than the timeouts of the SDKs.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Locks a mutex whose contents stay valid even if another request has panicked.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A number of connections or bytes, of which each user can hold three quarters.
pub(crate) struct Limit {
    setting: &'static str,
    max: usize,
    usage: Mutex<Usage>,
    released: Notify,
}

#[derive(Default)]
struct Usage {
    total: usize,
    by_user: HashMap<String, usize>,
}

impl Limit {
    pub(crate) fn new(setting: &'static str, max: usize) -> Arc<Self> {
        Arc::new(Self {
            setting,
            max,
            usage: Mutex::default(),
            released: Notify::new(),
        })
    }

    pub(crate) fn used(&self) -> usize {
        lock(&self.usage).total
    }

    pub(crate) fn try_take(self: &Arc<Self>, user: &str, amount: usize) -> S3Result<Share> {
        let user_max = self.max - self.max / 4;
        // A request that is larger than the limit must still be able to run alone.
        let amount = amount.min(user_max);
        let mut usage = lock(&self.usage);
        let held = usage.by_user.get(user).copied().unwrap_or(0) + amount;
        if held > user_max || usage.total + amount > self.max {
            return Err(self.exhausted());
        }
        usage.total += amount;
        usage.by_user.insert(user.into(), held);
        Ok(Share {
            limit: Arc::clone(self),
            user: user.into(),
            amount,
        })
    }

    /// Like [`Self::try_take`], but waits for a while before it fails with `SlowDown`.
    pub(crate) async fn take(self: &Arc<Self>, user: &str, amount: usize) -> S3Result<Share> {
        let taken = tokio::time::timeout(WAIT_TIMEOUT, async {
            loop {
                let released = self.released.notified();
                if let Ok(share) = self.try_take(user, amount) {
                    return share;
                }
                released.await;
            }
        });
        taken.await.map_err(|_| self.exhausted())
    }

    fn exhausted(&self) -> S3Error {
        s3_error!(
            SlowDown,
            "Send fewer requests at once, or raise {}.",
            self.setting
        )
    }
}

/// A part of a [`Limit`], which is returned on drop.
pub(crate) struct Share {
    limit: Arc<Limit>,
    user: String,
    amount: usize,
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut usage = lock(&self.limit.usage);
        usage.total -= self.amount;
        match usage.by_user.get_mut(&self.user) {
            Some(held) if *held > self.amount => *held -= self.amount,
            _ => _ = usage.by_user.remove(&self.user),
        }
        self.limit.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_user_leaves_room_for_another() {
        let limit = Limit::new("a setting", 8);
        let first = limit.try_take("ann", 6).unwrap();
        assert!(limit.take("ann", 1).await.is_err());
        let _second = limit.try_take("bob", 2).unwrap();
        assert!(limit.try_take("eve", 1).is_err());
        let (third, ()) = tokio::join!(limit.take("ann", 6), async { drop(first) });
        drop(third.unwrap());
        assert_eq!(limit.used(), 2);
    }
}
