//! Threads for lookups in DNS and directory services, which can block for minutes. On the threads
//! that serve disks, such lookups would make a disk appear to hang.

use crate::{Clock, Notify, within};
use async_channel::{Receiver, Sender};
use futures_util::future::Either;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, io};

/// How long a request waits for a directory service.
pub const LOOKUP_TIMEOUT_MS: u64 = 30_000;

const THREADS_MAX: usize = 128;
const THREADS_PER_CALLER: usize = 16;
const WAITING_MAX: usize = 2_048;
const WAITING_PER_CALLER: usize = 256;

/// The reason that a lookup produced no result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LookupError {
    /// The caller has used up its share, or the pool is full.
    Busy,
    /// The lookup did not end within [`LOOKUP_TIMEOUT_MS`].
    TimedOut,
    /// The operating system refused to start a thread.
    Thread(io::ErrorKind),
}

impl fmt::Display for LookupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Busy => f.write_str("too many lookups are in progress"),
            Self::TimedOut => write!(f, "the lookup timed out after {LOOKUP_TIMEOUT_MS} ms"),
            Self::Thread(kind) => write!(f, "cannot start a thread for the lookup: {kind}"),
        }
    }
}

impl std::error::Error for LookupError {}

/// A limited resource, of which each caller can hold only a share.
struct Slots {
    max: usize,
    per_caller: usize,
    taken: Mutex<Taken>,
    freed: Notify,
}

#[derive(Default)]
struct Taken {
    total: usize,
    by_caller: BTreeMap<String, usize>,
}

impl Slots {
    fn new(max: usize, per_caller: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            per_caller,
            taken: Mutex::default(),
            freed: Notify::new(),
        })
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock()
    }

    fn has_room(&self, taken: &Taken, caller: &str) -> bool {
        taken.total < self.max && taken.by_caller.get(caller) < Some(&self.per_caller)
    }

    fn take(self: &Arc<Self>, caller: &str) -> Result<LookupSlot, LookupError> {
        let mut taken = self.taken();
        if !self.has_room(&taken, caller) {
            return Err(LookupError::Busy);
        }
        taken.total += 1;
        *taken.by_caller.entry(caller.into()).or_default() += 1;
        Ok(LookupSlot {
            slots: Arc::clone(self),
            caller: caller.into(),
        })
    }
}

/// Counts toward a caller's share of a [`LookupPool`] until it is dropped.
pub struct LookupSlot {
    slots: Arc<Slots>,
    caller: String,
}

impl Drop for LookupSlot {
    fn drop(&mut self) {
        let mut taken = self.slots.taken();
        taken.total -= 1;
        match taken.by_caller.get_mut(&self.caller) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(taken.by_caller.remove(&self.caller)),
        }
        drop(taken);
        self.slots.freed.notify();
    }
}

type Job = Box<dyn FnOnce() + Send>;

struct Threads {
    name: &'static str,
    count: Mutex<usize>,
    jobs: (Sender<Job>, Receiver<Job>),
}

impl Threads {
    /// Runs a job once there are at least `wanted` threads.
    fn submit(&self, wanted: usize, job: Job) -> Result<(), LookupError> {
        let mut count = self.count.lock();
        while *count < wanted {
            let jobs = self.jobs.1.clone();
            let serve = move || {
                while let Ok(job) = jobs.recv_blocking() {
                    job();
                }
            };
            let spawned = std::thread::Builder::new()
                .name(self.name.into())
                .spawn(serve);
            spawned.map_err(|error| LookupError::Thread(error.kind()))?;
            *count += 1;
        }
        self.jobs.0.try_send(job).map_err(|_| LookupError::Busy)
    }
}

/// A bounded set of threads that no single caller can fill. Clones share the threads.
#[derive(Clone)]
pub struct LookupPool {
    running: Arc<Slots>,
    waiting: Arc<Slots>,
    threads: Option<Arc<Threads>>,
}

impl fmt::Debug for LookupPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LookupPool").finish_non_exhaustive()
    }
}

impl LookupPool {
    /// Creates a pool whose threads have this name. They start on demand, and exit with the pool.
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        let threads = Threads {
            name,
            count: Mutex::new(0),
            jobs: async_channel::bounded(THREADS_MAX),
        };
        Self {
            threads: Some(Arc::new(threads)),
            ..Self::inline()
        }
    }

    /// Creates a pool that runs each lookup on the thread that awaits it, for the simulator.
    #[must_use]
    pub fn inline() -> Self {
        Self {
            running: Slots::new(THREADS_MAX, THREADS_PER_CALLER),
            waiting: Slots::new(WAITING_MAX, WAITING_PER_CALLER),
            threads: None,
        }
    }

    /// Returns whether `caller` could start a lookup now.
    #[must_use]
    pub fn has_room(&self, caller: &str) -> bool {
        self.running.has_room(&self.running.taken(), caller)
    }

    /// Counts a request that is waiting for a lookup.
    ///
    /// # Errors
    /// Fails if too many requests are already waiting.
    pub fn begin_waiting(&self, caller: &str) -> Result<LookupSlot, LookupError> {
        self.waiting.take(caller)
    }

    /// Runs a lookup as soon as `caller` has room. A lookup that has started counts toward the
    /// caller's share until it ends, even if this future is dropped. Apply a timeout to the future.
    ///
    /// # Errors
    /// Fails if too many requests are already waiting, or if no thread can be started.
    pub async fn run<T: Send + 'static>(
        &self,
        caller: &str,
        lookup: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, LookupError> {
        let _waiting = self.begin_waiting(caller)?;
        loop {
            let mark = self.running.freed.mark();
            if let Ok(slot) = self.running.take(caller) {
                return Ok(self.start_in(slot, lookup)?.await);
            }
            self.running.freed.changed(mark).await;
        }
    }

    /// Like [`Self::run`], but applies [`LOOKUP_TIMEOUT_MS`].
    ///
    /// # Errors
    /// Fails like [`Self::run`], or with [`LookupError::TimedOut`].
    pub async fn run_with_timeout<T: Send + 'static>(
        &self,
        clock: &impl Clock,
        caller: &str,
        lookup: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, LookupError> {
        let outcome = within(clock, LOOKUP_TIMEOUT_MS, self.run(caller, lookup)).await;
        outcome.unwrap_or(Err(LookupError::TimedOut))
    }

    /// Like [`Self::run`], but starts the lookup right away.
    ///
    /// # Errors
    /// Fails if `caller` has no room, or if no thread can be started.
    pub fn start<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        caller: &str,
        lookup: F,
    ) -> Result<impl Future<Output = T> + use<T, F>, LookupError> {
        self.start_in(self.running.take(caller)?, lookup)
    }

    fn start_in<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        slot: LookupSlot,
        lookup: F,
    ) -> Result<impl Future<Output = T> + use<T, F>, LookupError> {
        let work = move || {
            let _slot = slot;
            lookup()
        };
        let Some(threads) = &self.threads else {
            return Ok(Either::Left(async move { work() }));
        };
        let (tx, rx) = async_channel::bounded(1);
        let running = self.running.taken().total;
        threads.submit(running, Box::new(move || drop(tx.try_send(work()))))?;
        Ok(Either::Right(async move {
            rx.recv().await.expect("lookups do not panic")
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn abandoned_lookups_hold_up_only_their_own_caller() {
        let pool = LookupPool::new("test");
        let (_release, released) = async_channel::bounded::<()>(1);
        for _ in 0..2 * THREADS_MAX {
            let released = released.clone();
            let hung = pool.run("bob", move || released.recv_blocking());
            assert!(hung.now_or_never().is_none());
        }
        assert!(!pool.has_room("bob"));
        let (tx, rx) = std::sync::mpsc::channel();
        drop(pool.start("ann", move || tx.send(())).unwrap());
        rx.recv().unwrap();
    }

    #[test]
    fn waiting_requests_are_bounded_per_caller_and_in_total() {
        let pool = LookupPool::inline();
        let bob: Vec<_> = std::iter::from_fn(|| pool.begin_waiting("bob").ok()).collect();
        assert_eq!(bob.len(), WAITING_PER_CALLER);
        let others = (0..WAITING_MAX).filter_map(|n| pool.begin_waiting(&n.to_string()).ok());
        let others: Vec<_> = others.collect();
        assert_eq!(bob.len() + others.len(), WAITING_MAX);
        drop(bob);
        assert!(pool.begin_waiting("bob").is_ok());
    }
}
