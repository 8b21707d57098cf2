//! The threads that make blocking system calls for shards. Each disk has its own pools, so a hung
//! disk cannot starve other disks or [`Cores`].

use crate::Cores;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// The maximum number of threads in a pool, which all shards share. Threads start on demand, and exit
/// when idle.
pub(super) const THREADS_MAX: usize = 64;

/// A pool of threads. Only the runtime's blocking pool is used. It is never dropped, because that
/// would wait for a hung disk, so an exit interrupts canceled work just as a crash would.
#[derive(Debug)]
pub(crate) struct Threads(Runtime);

impl Threads {
    pub(super) fn new(name: String, threads_max: usize) -> Self {
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(threads_max)
            .thread_name(name)
            .on_thread_start(|| Cores.unpin_thread())
            .build();
        Self(runtime.expect("a runtime without drivers makes no system calls"))
    }

    /// Runs `work`, and propagates a panic to the caller.
    ///
    /// If the future is dropped, work that has begun runs to completion, and keeps what it owns
    /// meanwhile. Work that is still queued is dropped at once, so that it neither ties up a
    /// buffer nor takes effect long after its caller gave up.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let work = Arc::new(Mutex::new(Some(work)));
        let queued = Arc::downgrade(&work);
        let task = self.spawn(move || {
            let work = queued.upgrade()?.lock().ok()?.take()?;
            Some(work())
        });
        joined(task)
            .await
            .expect("the work is dropped only with this future")
    }

    /// Starts `work`, which runs even if the handle is dropped.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        // Boxed so that tokio's task machinery is compiled per result type, not per closure.
        let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
        self.0.spawn_blocking(work)
    }
}

/// Waits for a task that is never aborted, and propagates its panic.
async fn joined<T>(task: JoinHandle<T>) -> T {
    task.await
        .unwrap_or_else(|error| resume_unwind(error.into_panic()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::sync::{Barrier, mpsc};

    #[test]
    fn canceled_work_keeps_what_it_owns_only_if_it_has_begun() {
        let threads = Threads::new("test".into(), THREADS_MAX);
        let (buffer, disk) = (Arc::new(()), Arc::new(Barrier::new(THREADS_MAX + 1)));
        let (begin, begun) = mpsc::channel();
        for number in 0..2 * THREADS_MAX {
            let (buffer, disk, begin) = (Arc::clone(&buffer), Arc::clone(&disk), begin.clone());
            let mut write = Box::pin(threads.run(move || {
                begin.send(()).unwrap();
                disk.wait();
                drop(buffer);
            }));
            assert!(write.as_mut().now_or_never().is_none());
            if number < THREADS_MAX {
                begun.recv().unwrap();
            }
        }
        let held = Arc::strong_count(&buffer) - 1;
        disk.wait();
        assert_eq!(held, THREADS_MAX);
        drop(threads);
        assert_eq!(Arc::strong_count(&buffer), 1);
    }
}
