//! Wakes tasks, of one shard or of several.

use event_listener::Event;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[derive(Default)]
struct Inner {
    /// Counts notifications, so that one between two waits is not lost.
    count: AtomicU64,
    /// Whether a wait began since the last notification. Most notifications find none, and [`Event::notify`] always takes a lock.
    is_awaited: AtomicBool,
    event: Event,
}

/// Wakes every task that waits for it. Clones share it.
#[derive(Clone, Default)]
pub struct Notify {
    inner: Arc<Inner>,
}

impl Notify {
    /// Creates one.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes all waiting tasks. The next wait with an older mark returns at once.
    pub fn notify(&self) {
        self.inner.count.fetch_add(1, Ordering::SeqCst);
        if self.inner.is_awaited.swap(false, Ordering::SeqCst) {
            self.inner.event.notify(usize::MAX);
        }
    }

    /// A mark of this moment, for [`Notify::changed`].
    #[must_use]
    pub fn mark(&self) -> u64 {
        self.inner.count.load(Ordering::SeqCst)
    }

    /// Resolves once there was a notification after `mark`. Cancel-safe.
    pub async fn changed(&self, mark: u64) {
        while self.mark() == mark {
            let listener = self.inner.event.listen();
            self.inner.is_awaited.store(true, Ordering::SeqCst);
            // A notification may have come before the listener was there.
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

    /// Counts how often it is woken.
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
    fn all_who_wait_are_woken_and_an_old_mark_does_not_wait() {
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

    /// A wait is polled whenever its task runs, with wakers that need not compare equal. If they all stayed, a NameNode that
    /// only answers reads would get slower with each one: it waits for a commit all that time.
    #[test]
    fn a_wait_keeps_its_last_waker_and_none_when_it_is_dropped() {
        let notify = Notify::new();
        let tasks: [Arc<Task>; 10] = Default::default();
        let is_kept = |task: &&Arc<Task>| Arc::strong_count(task) > 1;
        let mut wait = Box::pin(notify.changed(notify.mark()));
        for task in &tasks {
            assert!(!is_ready(wait.as_mut(), task));
        }
        assert_eq!(tasks.iter().filter(is_kept).count(), 1);
        drop(wait);
        assert_eq!(tasks.iter().filter(is_kept).count(), 0);
    }
}
