//! Long work that is not urgent. It has a low priority, and pauses while others want its processor.
//!
//! A low priority is not enough on a machine with few processors. While a thread takes all that is left of one, the kernel wakes
//! most others on the other processors, where they wait for each other. And virtual machines often wait longer for their
//! disk while all their processors are busy.

use nix::sys::resource::{UsageWho, getrusage};
use std::time::{Duration, Instant};

/// A thread with this niceness gets a tenth of the time of a normal thread that wants the same processor. `SCHED_IDLE` would
/// give it nothing on a busy machine, and somebody waits for its work.
const NICENESS: i32 = 10;
/// A thread that wakes up takes the processor at once from one that asked for a longer time slice, since Linux 6.12. Normal
/// slices have up to 2.8 ms. Without this a shard may wait for the end of the slice each time it wakes up.
const SLICE_NS: u64 = 5_000_000;

/// While others want the processor, the work takes at most 1 / `SHARE` of the time.
const SHARE: u32 = 4;
/// How long the processor counts as contended after a preemption. Most steps are too short to be preempted even on a busy machine,
/// and several in a row would be as bad as a long one.
const CONTENDED_FOR: Duration = Duration::from_millis(30);
/// Shorter pauses are added up first.
const PAUSE_MIN: Duration = Duration::from_micros(400);
/// How far the work may get ahead of its share, or fall behind. A step may have taken long because it had no processor, and a pause
/// lasts longer than asked if none is free at its end.
const SLACK: Duration = Duration::from_millis(4);

/// Calls `step` on this thread until it has a result. The priority of the thread stays low afterwards.
pub(crate) fn run<T>(mut step: impl FnMut() -> Option<T>) -> T {
    lower_priority();
    let mut pauses = Pauses::new(Instant::now(), times_preempted());
    loop {
        let began = Instant::now();
        if let Some(result) = step() {
            return result;
        }
        if let Some(pause) = pauses.after_step(began, Instant::now(), times_preempted()) {
            std::thread::sleep(pause);
        }
    }
}

/// Decides on the pauses between steps.
struct Pauses {
    /// How often the thread had been preempted after the last step.
    preempted: i64,
    /// Until then the work keeps to its share.
    contended_until: Instant,
    /// At this time the steps so far will have taken no more than their share.
    even_at: Instant,
}

impl Pauses {
    fn new(now: Instant, preempted: i64) -> Self {
        Self {
            preempted,
            contended_until: now,
            even_at: now,
        }
    }

    fn after_step(&mut self, began: Instant, now: Instant, preempted: i64) -> Option<Duration> {
        if preempted != self.preempted {
            (self.preempted, self.contended_until) = (preempted, now + CONTENDED_FOR);
        }
        if now >= self.contended_until {
            self.even_at = now;
            return None;
        }
        let behind = began.saturating_duration_since(self.even_at);
        let even_at = self.even_at + behind.saturating_sub(SLACK) + (now - began) * SHARE;
        self.even_at = even_at.min(now + SLACK);
        Some(self.even_at.saturating_duration_since(now)).filter(|pause| *pause >= PAUSE_MIN)
    }
}

/// How often this thread lost its processor to another one.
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
    use crate::Cores;
    use hadal_env::Compute;

    /// Works for a second in steps of 50 us. Returns the percentage of the time that they took, and the longest time between
    /// two pauses. Others preempt each `nth` step, and each pause ends `late`.
    fn work(nth: i64, late: Duration) -> (u128, Duration) {
        let (start, step) = (Instant::now(), Duration::from_micros(50));
        let (mut pauses, mut now) = (Pauses::new(start, 0), start);
        let (mut steps, mut woke, mut longest) = (0, start, Duration::ZERO);
        while now < start + Duration::from_secs(1) {
            (now, steps) = (now + step, steps + 1);
            let preempted = (i64::from(steps) - 1) / nth + i64::from(nth < i64::MAX);
            longest = longest.max(now - woke);
            if let Some(pause) = pauses.after_step(now - step, now, preempted) {
                now += pause + late;
                woke = now;
            }
        }
        ((step * steps).as_millis().div_ceil(10), longest)
    }

    #[test]
    fn work_that_disturbs_nobody_never_pauses() {
        assert_eq!(work(i64::MAX, Duration::ZERO).0, 100);
    }

    #[test]
    fn beside_others_work_takes_its_share_in_short_pieces() {
        for nth in [1, 100] {
            let (percent, longest) = work(nth, Duration::ZERO);
            assert!((24..=26).contains(&percent), "{percent} %");
            assert!(longest <= Duration::from_micros(200), "{longest:?}");
        }
    }

    #[test]
    fn pauses_that_end_late_do_not_starve_it() {
        let (percent, _) = work(1, SLACK);
        assert!((24..=26).contains(&percent), "{percent} %");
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
