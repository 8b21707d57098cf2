//! Runs a range of seeds in parallel and collects the results. Each thread runs one world at a
//! time.

use crate::report::{Counters, Violation};
use crate::scenario::{Run, Scenario, run_caught};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Instant;

/// A seed that failed.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed of the failed run.
    pub seed: u64,
    /// The first violation that the run found.
    pub violation: Violation,
    /// The command that reproduces the failure.
    pub repeat: String,
}

/// The results for a range of seeds.
#[derive(Clone, Default, Debug)]
pub struct Summary {
    /// The number of seeds that ran without a violation.
    pub passed: u64,
    /// The failures, sorted by seed.
    pub failures: Vec<Failure>,
    /// Counter totals over all seeds that passed.
    pub counters: Counters,
    /// Total CPU time in seconds. Falls back to wall-clock time if the system does not report CPU
    /// time.
    pub busy_seconds: f64,
}

/// The minimum value that each counter in [`Scenario::exercised`] must reach in a full sweep. A
/// full sweep runs [`FULL_SEEDS`] seeds for [`FULL_MINUTES`] virtual minutes each.
pub const FLOOR: u64 = 100;
/// The number of seeds in a full sweep. See [`FLOOR`].
pub const FULL_SEEDS: u64 = 1_000;
/// Virtual minutes per seed in a full sweep. See [`FLOOR`].
pub const FULL_MINUTES: u64 = 10;
/// Counters are only checked against their floors (required minimum values) in sweeps of at least
/// this many seeds. In smaller sweeps, a low count is not significant.
const SEEDS_MIN: u64 = 300;

/// A counter that stayed below its floor, meaning that the sweep did not exercise the event often
/// enough.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Shortfall {
    /// The name of the counter.
    pub name: &'static str,
    /// The value that the counter reached.
    pub count: u64,
    /// The floor, scaled to the size of the sweep.
    pub floor: u64,
}

/// Returns the counters that are below their floors after `seeds` runs of `minutes` virtual minutes
/// each. Returns an empty list if there were too few seeds to tell.
#[must_use]
pub fn short(
    scenario: &dyn Scenario,
    counters: &Counters,
    seeds: u64,
    minutes: u64,
) -> Vec<Shortfall> {
    if seeds < SEEDS_MIN {
        return Vec::new();
    }
    let floor = FLOOR * seeds * minutes / (FULL_SEEDS * FULL_MINUTES);
    let names = scenario.exercised().iter();
    names
        .map(|name| Shortfall {
            name,
            count: counters.get(name),
            floor,
        })
        .filter(|short| short.count < floor)
        .collect()
}

/// Returns whether this is a full sweep, in which a counter below its floor is a failure.
#[must_use]
pub fn is_full(seeds: u64, minutes: u64) -> bool {
    seeds >= FULL_SEEDS && minutes >= FULL_MINUTES
}

/// Returns the CPU time used by this thread, in seconds.
fn cpu_seconds() -> f64 {
    static START: OnceLock<Instant> = OnceLock::new();
    let schedstat = std::fs::read_to_string("/proc/thread-self/schedstat").ok();
    let nanos = schedstat.and_then(|text| text.split(' ').next()?.parse::<f64>().ok());
    nanos.map_or_else(
        || START.get_or_init(Instant::now).elapsed().as_secs_f64(),
        |nanos| nanos / 1e9,
    )
}

/// Runs every seed in `seeds`, and calls `report` for each failure as it occurs. If `stop_on_failure`
/// is set, the sweep stops at the first failing seed, but all lower seeds still run to completion.
pub fn sweep(
    scenario: &dyn Scenario,
    seeds: Range<u64>,
    minutes: u64,
    planted: Option<&str>,
    stop_on_failure: bool,
    threads: usize,
    report: &(dyn Fn(&Failure) + Sync),
) -> Summary {
    let next = AtomicU64::new(seeds.start);
    let first_failure = AtomicU64::new(u64::MAX);
    let summary = Mutex::new(Summary::default());
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end
                        || (stop_on_failure && seed > first_failure.load(Ordering::Relaxed))
                    {
                        return;
                    }
                    let started = cpu_seconds();
                    let mut run = Run::new(scenario.name(), seed, minutes, planted);
                    let outcome = run_caught(scenario, &mut run);
                    let seconds = cpu_seconds() - started;
                    let mut summary = summary.lock().unwrap_or_else(PoisonError::into_inner);
                    summary.busy_seconds += seconds;
                    match outcome {
                        Ok(counters) => {
                            summary.passed += 1;
                            summary.counters.merge(&counters);
                        }
                        Err(violation) => {
                            first_failure.fetch_min(seed, Ordering::Relaxed);
                            let failure = Failure {
                                seed,
                                violation,
                                repeat: run.repeat,
                            };
                            report(&failure);
                            summary.failures.push(failure);
                        }
                    }
                }
            });
        }
    });
    let mut summary = summary.into_inner().unwrap_or_else(PoisonError::into_inner);
    summary.failures.sort_by_key(|failure| failure.seed);
    if stop_on_failure && let Some(first) = summary.failures.first() {
        // Ignore seeds past the first failure. Other threads may have run some of them, and how
        // many depends on timing.
        summary.passed = first.seed - seeds.start;
        summary.failures.truncate(1);
    }
    summary
}
