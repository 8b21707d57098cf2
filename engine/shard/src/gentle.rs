//! Runs long, non-urgent work at low priority, and pauses it while other threads need its CPU.
//!
//! Low priority alone is not enough on a machine with few CPUs. While a thread uses all the idle
//! time on one CPU, the kernel tends to place newly woken threads on the remaining CPUs, where they
//! queue behind each other. Virtual machines also tend to see higher disk latency while all their
//! CPUs are busy.

use nix::sys::resource::{UsageWho, getrusage};
use std::time::{Duration, Instant};

/// The nice value for low-priority work. With this value, the thread gets a tenth as much time as a
/// normal thread on the same CPU. We do not use `SCHED_IDLE`, because on a busy machine that policy
/// would starve the work even though a caller is waiting for the result.
const NICENESS: i32 = 10;
/// The time slice that the low-priority thread requests, chosen to exceed normal slices (at most
/// 2.8 ms). Since Linux 6.12, a thread that wakes up immediately preempts any thread with a longer
/// slice. Without this setting, a shard that wakes up might have to wait for the low-priority
/// thread's slice to end.
const SLICE_NS: u64 = 5_000_000;

/// While the CPU is contended, the work uses at most 1 / `SHARE` of the time.
const SHARE: u32 = 4;
/// How long the CPU is considered contended after the thread is preempted. It is not enough to
/// pause only after preempted steps. Most steps are too short to be preempted even on a busy
/// machine, yet several in a row are as disruptive as one long step.
const CONTENDED_FOR: Duration = Duration::from_millis(30);
/// The minimum length of a pause. Shorter pauses are deferred until they add up to this length.
const PAUSE_MIN: Duration = Duration::from_micros(400);
/// The maximum amount by which the work may get ahead of or fall behind its CPU share. Some slack
/// is needed because a step takes longer when it has to wait for a CPU, and a pause overruns when
/// no CPU is free.
const SLACK: Duration = Duration::from_millis(4);

/// Calls `step` on this thread until it returns a result. The thread's priority remains low
/// afterward.
pub(crate) fn run<T>(mut step: impl FnMut() -> Option<T>) -> T {
    lower_priority();
    let mut pauses = Pauses::new(Instant::now(), times_preempted());
    loop {
        let started = Instant::now();
        if let Some(result) = step() {
            return result;
        }
        if let Some(pause) = pauses.after_step(started, Instant::now(), times_preempted()) {
            std::thread::sleep(pause);
        }
    }
}

/// Decides when to pause between steps, and for how long.
struct Pauses {
    /// The thread's preemption count at the end of the last step.
    preempted: i64,
    /// The CPU is considered contended until this time. Meanwhile, the work is limited to its
    /// share.
    contended_until: Instant,
    /// The time at which the work may resume without exceeding its share.
    resume_at: Instant,
}

impl Pauses {
    fn new(now: Instant, preempted: i64) -> Self {
        Self {
            preempted,
            contended_until: now,
            resume_at: now,
        }
    }

    fn after_step(&mut self, started: Instant, now: Instant, preempted: i64) -> Option<Duration> {
        if preempted != self.preempted {
            (self.preempted, self.contended_until) = (preempted, now + CONTENDED_FOR);
        }
        if now >= self.contended_until {
            self.resume_at = now;
            return None;
        }
        let lag = started.saturating_duration_since(self.resume_at);
        let resume_at = self.resume_at + lag.saturating_sub(SLACK) + (now - started) * SHARE;
        self.resume_at = resume_at.min(now + SLACK);
        Some(self.resume_at.saturating_duration_since(now)).filter(|pause| *pause >= PAUSE_MIN)
    }
}

/// Returns how many times this thread has been preempted.
fn times_preempted() -> i64 {
    getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |usage| usage.involuntary_context_switches())
}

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
    // SAFETY: The kernel reads `size` bytes of `attributes`, and only during the call.
    let outcome = unsafe {
        libc::syscall(
            libc::SYS_sched_setattr,
            this_thread,
            &raw const attributes,
            flags,
        )
    };
    if outcome != 0 {
        tracing::debug!("cannot lower the thread's priority");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cores;
    use hadal_env::Compute;

    /// Simulates one second of work in 50 us steps. One step in every `preempt_period` is
    /// preempted, and every pause overruns by `overrun`. Returns the percentage of time spent
    /// working, and the longest stretch between pauses.
    fn work(preempt_period: i64, overrun: Duration) -> (u128, Duration) {
        let (start, step) = (Instant::now(), Duration::from_micros(50));
        let (mut pauses, mut now) = (Pauses::new(start, 0), start);
        let (mut steps, mut woke_at, mut longest) = (0, start, Duration::ZERO);
        while now < start + Duration::from_secs(1) {
            (now, steps) = (now + step, steps + 1);
            let preempted =
                (i64::from(steps) - 1) / preempt_period + i64::from(preempt_period < i64::MAX);
            longest = longest.max(now - woke_at);
            if let Some(pause) = pauses.after_step(now - step, now, preempted) {
                now += pause + overrun;
                woke_at = now;
            }
        }
        ((step * steps).as_millis().div_ceil(10), longest)
    }

    #[test]
    fn uncontended_work_never_pauses() {
        assert_eq!(work(i64::MAX, Duration::ZERO).0, 100);
    }

    #[test]
    fn contended_work_uses_its_share_in_short_bursts() {
        for preempt_period in [1, 100] {
            let (percent, longest) = work(preempt_period, Duration::ZERO);
            assert!((24..=26).contains(&percent), "{percent} %");
            assert!(longest <= Duration::from_micros(200), "{longest:?}");
        }
    }

    #[test]
    fn overrunning_pauses_do_not_starve_the_work() {
        let (percent, _) = work(1, SLACK);
        assert!((24..=26).contains(&percent), "{percent} %");
    }

    #[test]
    fn work_runs_at_lower_priority() {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        // SAFETY: The call takes only integer arguments.
        let priority = || unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) };
        let worker_priority = runtime
            .unwrap()
            .block_on(Cores.compute_low_priority(move || Some(priority())));
        assert!(
            worker_priority >= priority() + NICENESS || worker_priority == 19,
            "{worker_priority}"
        );
    }
}
