//! Keeps each user's calls by operation for up to 25 minutes, like HDFS's `nntop`.

use hadal_proto::usage::{CallCount, Load, LoadBreakdown, LoadWindow, RANKING_MAX};
use hadal_types::Tick;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// HDFS's default windows: 1, 5 and 25 minutes.
const WINDOWS_MS: [u64; 3] = [60_000, 300_000, 1_500_000];
const BUCKETS: usize = 10;
/// The maximum number of pairs of a user and an operation. Each takes about 500 bytes.
const COUNTERS_MAX: usize = 4_096;

/// A ring of buckets for each window.
#[derive(Default)]
struct Counter(Box<[[Load; BUCKETS]; WINDOWS_MS.len()]>);

impl Counter {
    fn sum(&self, window: usize) -> Load {
        sum(self.0[window])
    }

    /// Returns how much the counter is worth keeping. Recent calls count once for each window.
    fn weight(&self) -> u64 {
        self.0.iter().flatten().map(|it| it.calls).sum()
    }
}

/// The calls in the last few minutes.
#[derive(Default)]
pub(super) struct Operations {
    users: BTreeMap<String, Vec<(&'static str, Counter)>>,
    /// The number of counters in `users`.
    counters: usize,
    /// The calls from evicted counters by operation, which keep the totals exact.
    evicted: BTreeMap<&'static str, Counter>,
    /// The number of each window's current bucket, counting from time zero.
    current: [usize; WINDOWS_MS.len()],
}

impl Operations {
    /// Adds calls to the current buckets.
    pub(super) fn add(&mut self, user: &str, operation: &'static str, load: Load) {
        if self.counters == COUNTERS_MAX {
            self.evict();
        }
        let operations = match self.users.get_mut(user) {
            Some(operations) => operations,
            None => self.users.entry(user.to_owned()).or_default(),
        };
        let at = operations.iter().position(|(name, _)| *name == operation);
        let at = at.unwrap_or_else(|| {
            self.counters += 1;
            operations.push((operation, Counter::default()));
            operations.len() - 1
        });
        let (_, Counter(rings)) = &mut operations[at];
        for (ring, current) in rings.iter_mut().zip(self.current) {
            ring[current % BUCKETS] += load;
        }
    }

    /// Returns when the shortest current bucket ends.
    pub(super) fn bucket_end(&self) -> Tick {
        Tick::from_ms((self.current[0] as u64 + 1) * (WINDOWS_MS[0] / BUCKETS as u64))
    }

    /// Clears the buckets that have left their windows.
    pub(super) fn advance(&mut self, now: Tick) {
        for (window, length_ms) in WINDOWS_MS.into_iter().enumerate() {
            let due = (now.ms_since(Tick(0)) / (length_ms / BUCKETS as u64)) as usize;
            if due <= self.current[window] {
                // A longer bucket only ends together with a shorter one.
                return;
            }
            for bucket in (self.current[window] + 1..=due).take(BUCKETS) {
                let counters = self.users.values_mut().flatten().map(|(_, it)| it);
                for Counter(rings) in counters.chain(self.evicted.values_mut()) {
                    rings[window][bucket % BUCKETS] = Load::default();
                }
                self.current[window] = due;
            }
        }
    }

    /// Drops the quieter half of the counters, so that a flood of names cannot hide a busy user.
    fn evict(&mut self) {
        let counters = self.users.values().flatten();
        let mut weights: Vec<u64> = counters.map(|(_, it)| it.weight()).collect();
        let median = *weights.select_nth_unstable(COUNTERS_MAX / 2).1;
        self.users.retain(|_, operations| {
            for (operation, counter) in operations.extract_if(.., |(_, it)| it.weight() <= median) {
                let sums = self.evicted.entry(operation).or_default();
                for (sum, load) in sums.0.iter_mut().flatten().zip(counter.0.iter().flatten()) {
                    *sum += *load;
                }
                self.counters -= 1;
            }
            !operations.is_empty()
        });
    }

    /// Returns the rankings for each window, shortest first.
    pub(super) fn report(&self) -> Vec<LoadWindow> {
        (0..WINDOWS_MS.len()).map(|it| self.window(it)).collect()
    }

    fn window(&self, window: usize) -> LoadWindow {
        let mut operations: BTreeMap<&str, Parts<'_>> = BTreeMap::new();
        for (operation, counter) in &self.evicted {
            operations.entry(operation).or_default().total = counter.sum(window);
        }
        let mut users = Vec::new();
        for (user, counters) in &self.users {
            let mut parts = Parts::default();
            for (operation, counter) in counters {
                let load = counter.sum(window);
                parts.add(operation, load);
                operations.entry(operation).or_default().add(user, load);
            }
            users.push((user.as_str(), parts));
        }
        // A few large listings can cost more than many small calls, so keep both kinds of leader.
        users.sort_by_key(|(_, it)| Reverse(it.total.busy_ns));
        let mut users: Vec<_> = users.into_iter().enumerate().collect();
        users.sort_by_key(|(_, (_, it))| Reverse(it.total.calls));
        let leaders = users
            .into_iter()
            .enumerate()
            .filter_map(|(by_calls, (by_time, user))| {
                (by_calls.min(by_time) < RANKING_MAX).then_some(user)
            });
        LoadWindow {
            length_ms: WINDOWS_MS[window],
            total: sum(operations.values().map(|it| it.total)),
            users: leaders.filter_map(breakdown).collect(),
            operations: operations.into_iter().filter_map(breakdown).collect(),
        }
    }
}

/// The operations of one user, or the users of one operation.
#[derive(Default)]
struct Parts<'a> {
    total: Load,
    calls: Vec<(Reverse<u64>, &'a str)>,
}

impl<'a> Parts<'a> {
    fn add(&mut self, name: &'a str, load: Load) {
        if load.calls > 0 {
            self.total += load;
            self.calls.push((Reverse(load.calls), name));
        }
    }
}

fn breakdown((name, mut parts): (&str, Parts<'_>)) -> Option<LoadBreakdown> {
    parts.calls.sort_unstable();
    let top = parts.calls.into_iter().take(RANKING_MAX);
    let top = top.map(|(Reverse(calls), name)| CallCount {
        name: name.into(),
        calls,
    });
    (parts.total.calls > 0).then(|| LoadBreakdown {
        name: name.into(),
        total: parts.total,
        top: top.collect(),
    })
}

fn sum(loads: impl IntoIterator<Item = Load>) -> Load {
    let mut sum = Load::default();
    loads.into_iter().for_each(|load| sum += load);
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guarantee: counting the busiest users takes bounded memory.
    #[test]
    fn flood_of_names_neither_grows_the_table_nor_hides_a_busy_user() {
        let mut top = Operations::default();
        let call = |busy_ns| Load { calls: 1, busy_ns };
        for number in 0..20_000 {
            top.add(&format!("user{number}"), "open", call(0));
            if number >= 10_000 && number % 100 == 0 {
                top.add("etl", "create", call(0));
            }
            assert!(top.users.len() <= COUNTERS_MAX);
        }
        top.add("with-one-slow-call", "listStatus", call(5_000_000));
        let LoadWindow { total, users, .. } = &top.report()[0];
        assert_eq!(total.calls, 20_101);
        assert_eq!((&*users[0].name, users[0].top[0].calls), ("etl", 100));
        assert!(users.iter().any(|it| it.name == "with-one-slow-call"));
    }
}
