//! Wakes tasks within a shard or across shards.

use event_listener::Event;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[derive(Default)]
struct Inner {
    /// Counts notifications, so that none is lost between two waits.
    count: AtomicU64,
    /// Whether a task has started waiting since the last notification. Most notifications have no
    /// waiters and can skip [`Event::notify`], which always takes a lock.
    has_waiters: AtomicBool,
    event: Event,
}

/// A notifier that wakes all its waiting tasks. Clones share the same state.
#[derive(Clone, Default)]
pub struct Notify {
    inner: Arc<Inner>,
}

impl Notify {
    /// Creates a notifier with no waiters.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes all waiting tasks. Later waits also return immediately if their mark was taken before
    /// this call.
    pub fn notify(&self) {
        self.inner.count.fetch_add(1, Ordering::SeqCst);
        if self.inner.has_waiters.swap(false, Ordering::SeqCst) {
            self.inner.event.notify(usize::MAX);
        }
    }

    /// Returns a mark for the current point in time, to pass to [`Notify::changed`].
    #[must_use]
    pub fn mark(&self) -> u64 {
        self.inner.count.load(Ordering::SeqCst)
    }

    /// Resolves once `condition` holds, checking it now and after each notification. Cancel-safe.
    pub async fn until(&self, condition: impl Fn() -> bool) {
        loop {
            let mark = self.mark();
            if condition() {
                return;
            }
            self.changed(mark).await;
        }
    }

    /// Resolves once a notification has been sent after `mark`. Cancel-safe.
    pub async fn changed(&self, mark: u64) {
        while self.mark() == mark {
            let listener = self.inner.event.listen();
            self.inner.has_waiters.store(true, Ordering::SeqCst);
            // Check again, in case a notification arrived before the listener was registered.
            if self.mark() == mark {
                listener.await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::{Pin, pin};
    use std::task::{Context, Wake, Waker};

    /// A waker that counts its wakeups.
    #[derive(Default)]
    struct Task(AtomicU64);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn is_ready(wait: Pin<&mut impl Future<Output = ()>>, task: &Arc<Task>) -> bool {
        let waker = Waker::from(Arc::clone(task));
        wait.poll(&mut Context::from_waker(&waker)).is_ready()
    }

    #[test]
    fn notify_wakes_all_waiters_and_old_mark_returns_immediately() {
        let (notify, task) = (Notify::new(), Arc::default());
        let mark = notify.mark();
        let mut waits = [(); 2].map(|()| (Box::pin(notify.changed(mark)), Arc::<Task>::default()));
        for (wait, task) in &mut waits {
            assert!(!is_ready(wait.as_mut(), task));
        }
        notify.notify();
        for (wait, task) in &mut waits {
            assert_eq!(task.0.load(Ordering::Relaxed), 1);
            assert!(is_ready(wait.as_mut(), task));
        }
        assert!(is_ready(pin!(notify.changed(mark)), &task));
        assert!(!is_ready(pin!(notify.changed(notify.mark())), &task));
    }

    /// A waiting future is polled every time its task runs, possibly with a different waker each
    /// time. It must keep only the latest waker. Otherwise, a NameNode that serves only reads would
    /// keep getting slower: its wait for the next commit never completes, so that future would
    /// accumulate one waker per read.
    #[test]
    fn wait_keeps_only_latest_waker_and_releases_it_on_drop() {
        let notify = Notify::new();
        let tasks: [Arc<Task>; 10] = Default::default();
        let is_retained = |task: &&Arc<Task>| Arc::strong_count(task) > 1;
        let mut wait = Box::pin(notify.changed(notify.mark()));
        for task in &tasks {
            assert!(!is_ready(wait.as_mut(), task));
        }
        assert_eq!(tasks.iter().filter(is_retained).count(), 1);
        drop(wait);
        assert_eq!(tasks.iter().filter(is_retained).count(), 0);
    }
}
