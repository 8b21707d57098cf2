//! Runs long computations off the shard's thread, on the runtime's blocking threads. These threads
//! start on demand and exit when idle.

use crate::gentle;
use crate::panic::ShardMark;
use hadal_env::Compute;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::{Pid, SysconfVar, getpid, sysconf};
use std::future::Future;
use std::sync::LazyLock;

/// Runs pure work on the CPUs available to this process. Requires a tokio runtime.
///
/// A panic in the work terminates the process, as it would on a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Cores;

/// The CPUs that this process may run on. They are read from the main thread's affinity, because a
/// shard's thread may be pinned to a single CPU.
static PROCESSORS: LazyLock<Option<CpuSet>> = LazyLock::new(|| sched_getaffinity(getpid()).ok());

/// How many threads can run in parallel: the number of [`PROCESSORS`], or fewer if a container has
/// a CPU quota.
static PARALLELISM: LazyLock<usize> = LazyLock::new(|| {
    // The result depends on the calling thread's affinity, so query it from an unpinned thread.
    let probe = std::thread::spawn(|| {
        Cores.unpin_thread();
        std::thread::available_parallelism().map_or(1, usize::from)
    });
    probe.join().unwrap_or(1)
});

/// The number of CPUs in the machine, whether or not this process may use them.
static ONLINE_CPUS: LazyLock<i64> = LazyLock::new(|| {
    let count = sysconf(SysconfVar::_NPROCESSORS_ONLN);
    count.ok().flatten().unwrap_or(i64::MAX)
});

thread_local! {
    /// Accessing this for the first time unpins the thread. That is necessary because a thread
    /// spawned by a pinned shard inherits the shard's affinity. If unpinning fails, the work just
    /// runs more slowly.
    static UNPINNED: () = if let Some(processors) = PROCESSORS.as_ref() {
        let _ = sched_setaffinity(Pid::from_raw(0), processors);
    };
}

impl Cores {
    /// Returns the CPUs that this process may run on, for pinning shards. Call this before pinning
    /// any shard.
    #[must_use]
    pub fn processors(&self) -> Vec<usize> {
        let Some(set) = PROCESSORS.as_ref() else {
            return Vec::new();
        };
        let allowed = |processor: &usize| set.is_set(*processor).unwrap_or(false);
        (0..CpuSet::count()).filter(allowed).collect()
    }

    /// Lets this thread run on all of the process's CPUs. Otherwise, a thread spawned by a pinned
    /// shard would compete with the shard for its CPU.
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
        async move {
            task.await
                .expect("a panic in the work terminates the process")
        }
    }

    fn is_cpu_contended(&self) -> bool {
        let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        parse_runnable(&load).is_some_and(|threads| threads > *ONLINE_CPUS)
    }

    /// Uses a dedicated thread, because a thread's priority cannot be raised again once it has been
    /// lowered.
    fn compute_low_priority<T: Send + 'static>(
        &self,
        mut step: impl FnMut() -> Option<T> + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        let (done, outcome) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            let _mark = ShardMark::new();
            Self.unpin_thread();
            let result = gentle::run(&mut step);
            // Drop the closure before signaling completion. It may hold a lot of memory, and the
            // caller may rely on that memory being released.
            drop(step);
            // The caller may have dropped its future.
            drop(done.send(result));
        });
        async move {
            outcome
                .await
                .expect("a panic in the work terminates the process")
        }
    }
}

/// Parses the number of runnable threads from a line such as `0.61 0.54 0.38 3/412 11206`.
fn parse_runnable(load: &str) -> Option<i64> {
    let threads = load.split(' ').nth(3)?;
    threads.split_once('/')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;

    /// Every piece of work runs, and does so off the thread that awaits it.
    #[test]
    fn every_piece_runs_on_another_thread() {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let pieces = async {
            let piece = |n: u64| Cores.compute(move || (n * n, std::thread::current().id()));
            join_all((0..100).map(piece)).await
        };
        let done = runtime.unwrap().block_on(pieces);
        let test_thread = std::thread::current().id();
        assert!(
            (0..)
                .zip(&done)
                .all(|(n, (square, thread_id))| *square == n * n && *thread_id != test_thread)
        );
        assert_eq!(done.len(), 100);
        assert!(Cores.parallelism() > 0);
    }

    #[test]
    fn runnable_threads_are_parsed_from_loadavg() {
        assert_eq!(parse_runnable("0.61 0.54 0.38 3/412 11206\n"), Some(3));
        assert_eq!(parse_runnable(""), None);
        let load = std::fs::read_to_string("/proc/loadavg").unwrap();
        assert!(parse_runnable(&load).unwrap() > 0 && *ONLINE_CPUS > 0);
    }
}
