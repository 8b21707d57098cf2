//! Wakes tasks within a shard or across shards.

use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

#[derive(Default)]
struct Inner {
    /// Counts notifications, so that none is lost between two waits.
    count: AtomicU64,
    /// Whether a task has started waiting since the last notification. Most notifications have no
    /// waiters and can skip the lock.
    has_waiters: AtomicBool,
    waiters: Mutex<Waiters>,
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock()
    }

    fn wake_all(&self) {
        let mut waiters = self.lock();
        while let Some((_, waker)) = waiters.queue.pop_front() {
            waker.wake();
        }
    }
}

#[derive(Default)]
struct Waiters {
    /// Ordered by ticket. The queue keeps its capacity, so a wait rarely allocates.
    queue: VecDeque<(u64, Waker)>,
    last_ticket: u64,
}

impl Waiters {
    fn position(&self, ticket: Option<u64>) -> Option<usize> {
        self.queue.binary_search_by_key(&ticket?, |it| it.0).ok()
    }
}

struct Changed<'a> {
    inner: &'a Inner,
    mark: u64,
    ticket: Option<u64>,
}

impl Changed<'_> {
    fn is_notified(&self) -> bool {
        self.inner.count.load(Ordering::SeqCst) != self.mark
    }
}

impl Future for Changed<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.is_notified() {
            return Poll::Ready(());
        }
        let inner = self.inner;
        let mut waiters = inner.lock();
        inner.has_waiters.store(true, Ordering::SeqCst);
        // Check again, in case a notification has just missed the flag.
        if self.is_notified() {
            return Poll::Ready(());
        }
        if let Some(at) = waiters.position(self.ticket) {
            waiters.queue[at].1.clone_from(context.waker());
        } else {
            waiters.last_ticket += 1;
            let ticket = *self.ticket.insert(waiters.last_ticket);
            waiters.queue.push_back((ticket, context.waker().clone()));
        }
        Poll::Pending
    }
}

impl Drop for Changed<'_> {
    fn drop(&mut self) {
        // A notification empties the queue.
        if self.ticket.is_some() && !self.is_notified() {
            let mut waiters = self.inner.lock();
            if let Some(at) = waiters.position(self.ticket) {
                waiters.queue.remove(at);
            }
        }
    }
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
    #[inline]
    pub fn notify(&self) {
        self.inner.count.fetch_add(1, Ordering::SeqCst);
        if self.inner.has_waiters.swap(false, Ordering::SeqCst) {
            self.inner.wake_all();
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
    #[inline]
    pub fn changed(&self, mark: u64) -> impl Future<Output = ()> {
        Changed {
            inner: &self.inner,
            mark,
            ticket: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::Wake;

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

    #[test]
    fn cancelled_wait_leaves_the_others_waiting() {
        let (notify, tasks) = (Notify::new(), <[Arc<Task>; 3]>::default());
        let [_first, second, _third] = tasks.each_ref().map(|task| {
            let mut wait = Box::pin(notify.changed(0));
            assert!(!is_ready(wait.as_mut(), task));
            wait
        });
        drop(second);
        notify.notify();
        assert_eq!(tasks.map(|it| it.0.load(Ordering::Relaxed)), [1, 0, 1]);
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
