//! Long computations outside a shard's thread: on the runtime's blocking threads, which are started on demand and end when
//! idle.

use crate::panic::ShardMark;
use hadal_env::Compute;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::resource::{UsageWho, getrusage};
use nix::unistd::{Pid, SysconfVar, getpid, sysconf};
use std::future::Future;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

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
            lower_priority();
            let mut preempted = times_preempted();
            let result = loop {
                let began = Instant::now();
                if let Some(result) = step() {
                    break result;
                }
                // A low priority is not enough on a machine with few processors. While this thread takes all that is left of
                // one, the kernel wakes most others on the other processors, where they wait for each other. And virtual
                // machines are often stopped for a while when all their processors are busy.
                let now = times_preempted();
                if now != preempted {
                    preempted = now;
                    std::thread::sleep((began.elapsed() * PAUSE).min(PAUSE_MAX));
                }
            };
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

/// How often this thread lost its processor to another one.
fn times_preempted() -> i64 {
    getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |usage| usage.involuntary_context_switches())
}

/// A thread with this niceness gets a tenth of the time of a normal thread that wants the same processor. `SCHED_IDLE` would
/// give it nothing on a busy machine, and somebody waits for its work.
const NICENESS: i32 = 10;
/// A thread that wakes up takes the processor at once from one that asked for a longer time slice, since Linux 6.12. Normal
/// slices have up to 2.8 ms. Without this a shard may wait for the end of the slice each time it wakes up.
const SLICE_NS: u64 = 5_000_000;

/// How much longer than a step gentle work pauses when others wanted its processor.
const PAUSE: u32 = 2;
/// The longest such pause. A step may have taken long because it had no processor, and somebody waits for the work.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// The kernel's `struct sched_attr`.
#[repr(C)]
struct SchedulerAttributes {
    size: u32,
    policy: u32,
    flags: u64,
    nice: i32,
    priority: u32,
    runtime_ns: u64,
    deadline_ns: u64,
    period_ns: u64,
}

fn lower_priority() {
    let attributes = SchedulerAttributes {
        size: size_of::<SchedulerAttributes>() as u32,
        policy: libc::SCHED_OTHER as u32,
        flags: 0,
        nice: NICENESS,
        priority: 0,
        runtime_ns: SLICE_NS,
        deadline_ns: 0,
        period_ns: 0,
    };
    let (this_thread, flags): (libc::pid_t, libc::c_uint) = (0, 0);
    // SAFETY: the kernel reads `size` bytes of the attributes, during the call.
    let outcome = unsafe {
        libc::syscall(
            libc::SYS_sched_setattr,
            this_thread,
            &raw const attributes,
            flags,
        )
    };
    if outcome != 0 {
        tracing::debug!("the priority of a thread stays as it is");
    }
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

    #[test]
    fn gentle_work_has_a_lower_priority() {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        // SAFETY: it takes numbers only.
        let priority = || unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) };
        let there = runtime
            .unwrap()
            .block_on(Cores.compute_gently(move || Some(priority())));
        assert!(there >= priority() + NICENESS || there == 19, "{there}");
    }
}
