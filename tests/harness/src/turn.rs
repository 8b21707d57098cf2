//! Limits how many clusters run at the same time.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// The number of clusters that may run at once. Tests spend most of their time waiting for a lease
/// to expire or a node to restart, so the machine has capacity for a second cluster.
const CLUSTERS: usize = 2;

static FREE: Mutex<usize> = Mutex::new(CLUSTERS);
static RETURNED: Condvar = Condvar::new();

/// A permit that a test holds while its cluster is running.
#[derive(Debug)]
pub struct Turn(());

/// Blocks until another cluster is allowed to run.
#[must_use]
pub fn take_turn() -> Turn {
    let mut free = RETURNED
        .wait_while(lock(), |free| *free == 0)
        .unwrap_or_else(PoisonError::into_inner);
    *free -= 1;
    Turn(())
}

/// Ignores poisoning, since no thread can panic while holding the lock.
fn lock() -> MutexGuard<'static, usize> {
    FREE.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Drop for Turn {
    fn drop(&mut self) {
        *lock() += 1;
        RETURNED.notify_one();
    }
}
