//! Long computations outside a shard's thread: on the runtime's blocking threads, which are started on demand and end when
//! idle.

use crate::gentle;
use crate::panic::ShardMark;
use hadal_env::Compute;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::{Pid, SysconfVar, getpid, sysconf};
use std::future::Future;
use std::sync::LazyLock;

/// Runs pure work on the processors of this process. Needs a tokio runtime.
///
/// A panic in the work ends the process, like one on a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Cores;

/// The processors this process may run on. Asked of its first thread, since a shard's thread may be pinned to one.
static PROCESSORS: LazyLock<Option<CpuSet>> = LazyLock::new(|| sched_getaffinity(getpid()).ok());

/// How many threads can run at a time: the number of [`PROCESSORS`], or less if a container has a quota.
static PARALLELISM: LazyLock<usize> = LazyLock::new(|| {
    // The answer depends on the pinning of the thread that asks.
    let asking = std::thread::spawn(|| {
        Cores.unpin_thread();
        std::thread::available_parallelism().map_or(1, usize::from)
    });
    asking.join().unwrap_or(1)
});

/// The number of processors that the machine has, whether or not this process may use them.
static ONLINE: LazyLock<i64> = LazyLock::new(|| {
    let count = sysconf(SysconfVar::_NPROCESSORS_ONLN);
    count.ok().flatten().unwrap_or(i64::MAX)
});

thread_local! {
    /// Initialised once per thread, to unpin it: a thread that a pinned shard starts inherits the pinning. If unpinning fails,
    /// the work is only slower.
    static UNPINNED: () = if let Some(processors) = PROCESSORS.as_ref() {
        let _ = sched_setaffinity(Pid::from_raw(0), processors);
    };
}

impl Cores {
    /// The processors this process may run on, to pin shards to. Call this before pinning any.
    #[must_use]
    pub fn processors(&self) -> Vec<usize> {
        let Some(set) = PROCESSORS.as_ref() else {
            return Vec::new();
        };
        let allowed = |processor: &usize| set.is_set(*processor).unwrap_or(false);
        (0..CpuSet::count()).filter(allowed).collect()
    }

    /// Lets this thread run on all processors of the process. A thread that a pinned shard started would otherwise share its
    /// processor.
    pub fn unpin_thread(&self) {
        UNPINNED.with(|()| ());
    }
}

impl Compute for Cores {
    fn parallelism(&self) -> usize {
        *PARALLELISM
    }

    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        let task = tokio::task::spawn_blocking(move || {
            let _mark = ShardMark::new();
            Self.unpin_thread();
            work()
        });
        async move { task.await.expect("a panic in the work ends the process") }
    }

    fn are_processors_short(&self) -> bool {
        let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        runnable(&load).is_some_and(|threads| threads > *ONLINE)
    }

    /// On a thread of its own: a priority that was lowered cannot be raised again.
    fn compute_gently<T: Send + 'static>(
        &self,
        mut step: impl FnMut() -> Option<T> + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        let (done, outcome) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            let _mark = ShardMark::new();
            Self.unpin_thread();
            let result = gentle::run(&mut step);
            // What the work holds can be large, and the caller may rely on its end.
            drop(step);
            // The caller may have dropped its future.
            drop(done.send(result));
        });
        async move { outcome.await.expect("a panic in the work ends the process") }
    }
}

/// The number of threads that run or could run, as in `0.61 0.54 0.38 3/412 11206`.
fn runnable(load: &str) -> Option<i64> {
    let threads = load.split(' ').nth(3)?;
    threads.split_once('/')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;

    /// Every piece runs, and on another thread than the one that waits.
    #[test]
    fn every_piece_is_done_elsewhere() {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let pieces = async {
            let piece = |n: u64| Cores.compute(move || (n * n, std::thread::current().id()));
            join_all((0..100).map(piece)).await
        };
        let done = runtime.unwrap().block_on(pieces);
        let here = std::thread::current().id();
        assert!(
            (0..)
                .zip(&done)
                .all(|(n, (square, at))| *square == n * n && *at != here)
        );
        assert_eq!(done.len(), 100);
        assert!(Cores.parallelism() > 0);
    }

    #[test]
    fn the_system_tells_how_many_threads_want_to_run() {
        assert_eq!(runnable("0.61 0.54 0.38 3/412 11206\n"), Some(3));
        assert_eq!(runnable(""), None);
        let load = std::fs::read_to_string("/proc/loadavg").unwrap();
        assert!(runnable(&load).unwrap() > 0 && *ONLINE > 0);
    }
}
