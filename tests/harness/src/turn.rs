//! Limits how many clusters run at the same time.

use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};

/// Tests spend most of their time waiting for a lease to expire or a node to restart, so a core can
/// carry more than one cluster. `.cargo/config.toml` provides enough test threads.
const CLUSTERS_PER_CORE: usize = 2;

static FREE: LazyLock<Mutex<usize>> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Mutex::new(CLUSTERS_PER_CORE * cores)
});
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
