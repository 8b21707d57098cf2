//! The length of random and exhaustive runs.
//!
//! `HADAL_EFFORT` is a percentage of each run's full length, and may exceed 100. Without it, runs
//! have their short length. Builds with planted faults ignore both it and `HADAL_SEED`, because
//! some faults are only found by a few of the default seeds.

use std::ops::Range;

fn variable(name: &str) -> Option<u64> {
    let number = std::env::var(name).ok()?.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} must be a number")))
}

fn percent() -> u64 {
    if cfg!(planted_faults) {
        return 100;
    }
    variable("HADAL_EFFORT").unwrap_or(0)
}

/// Whether runs are below their full length, and so cannot be expected to reach a coverage floor.
#[must_use]
pub fn is_reduced() -> bool {
    percent() < 100
}

/// Returns the count that an event must exceed: `full` at full length, and otherwise zero.
#[must_use]
pub fn floor<T: Default>(full: T) -> T {
    if is_reduced() { T::default() } else { full }
}

/// Returns the requested share of `full`, but at least `short`.
#[must_use]
pub fn count(short: u64, full: u64) -> u64 {
    short.max(full * percent() / 100)
}

/// Returns the seeds for a test that must pass with any seed. They start at `HADAL_SEED` if that is
/// set, so a failed seed can be run first.
#[must_use]
pub fn seeds(short: u64, full: Range<u64>) -> Range<u64> {
    let requested = variable("HADAL_SEED").filter(|_| !cfg!(planted_faults));
    let first = requested.unwrap_or(full.start);
    first..first + count(short, full.end - full.start)
}

/// Returns the requested share of `cases`, but at least `short` of them, evenly spread and in order.
/// Consecutive values of `turn` choose different cases, so an enclosing loop still covers them all.
pub fn sample<T>(short: u64, turn: u64, cases: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut cases = Vec::from_iter(cases);
    let total = cases.len() as u64;
    let wanted = count(short, total);
    let mut position = turn;
    cases.retain(|_| {
        let is_chosen = position * wanted % total < wanted;
        position += 1;
        is_chosen
    });
    cases
}
