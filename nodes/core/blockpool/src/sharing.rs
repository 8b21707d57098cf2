//! What a DataNode tells NameNodes about its users, and what it learns about them in return.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::cmp::Reverse;
use hadal_proto::sharing::{
    NodeUsage, StreamUsage, USAGE_STEP_MS, USAGE_WINDOW_MS, UserShares, shortened,
};
use hadal_proto::usage::Traffic;
use hadal_types::Tick;

/// The maximum number of rows in each step of the window.
const STEP_ROWS_MAX: usize = 128;

/// Combines the shares from several nameservices. Where they differ, the lower value applies.
pub fn merge_shares(all: impl Iterator<Item = UserShares>) -> UserShares {
    let merged = all.reduce(|mut merged, shares| {
        for (user, mut share) in shares.iter() {
            if let Some(other) = merged.find(user) {
                share.weight = share.weight.min(other.weight);
                share.limit_percent = share
                    .limit_percent
                    .into_iter()
                    .chain(other.limit_percent)
                    .min();
            }
            merged.set(user, Some(share));
        }
        merged
    });
    merged.unwrap_or_default()
}

/// The traffic of the last minute. The DataNode keeps it, so that neither a lost heartbeat nor a
/// failover loses any.
#[derive(Default)]
pub struct RecentUsage {
    /// Each step of the window, oldest first, and when it began.
    steps: VecDeque<(Tick, Vec<StreamUsage>)>,
}

impl RecentUsage {
    /// Takes the open streams and the traffic since the last call. Returns the rows for a heartbeat.
    pub fn update(&mut self, now: Tick, mut sample: Vec<StreamUsage>) -> Vec<StreamUsage> {
        self.steps
            .retain(|(since, _)| now.ms_since(*since) < USAGE_WINDOW_MS);
        for row in self.steps.iter_mut().flat_map(|(_, rows)| rows) {
            row.streams = 0;
        }
        let current = self
            .steps
            .pop_back_if(|(since, _)| now.ms_since(*since) < USAGE_STEP_MS);
        let (since, rows) = current.unwrap_or((now, Vec::new()));
        sample.extend(rows);
        self.steps
            .push_back((since, condense(sample.iter(), STEP_ROWS_MAX)));
        condense(
            self.steps.iter().flat_map(|(_, rows)| rows),
            NodeUsage::ROWS_MAX,
        )
    }
}

/// Returns at most `max` rows with the same totals. Minor rows lose their host, and then their user.
fn condense<'a>(rows: impl Iterator<Item = &'a StreamUsage>, max: usize) -> Vec<StreamUsage> {
    let mut rows = ranked(rows);
    if rows.len() > max {
        rows[max / 2..].iter_mut().for_each(|it| it.host = None);
        rows = ranked(rows.iter());
    }
    if rows.len() > max {
        for row in &mut rows[max - 1..] {
            row.user.clear();
            row.host = None;
        }
        rows = ranked(rows.iter());
    }
    rows
}

/// Adds up duplicates, and sorts the rows by their part of all streams plus their part of all bytes.
fn ranked<'a>(rows: impl Iterator<Item = &'a StreamUsage>) -> Vec<StreamUsage> {
    let bytes = |it: &StreamUsage| u128::from(it.traffic.read + it.traffic.written);
    let (mut all_streams, mut all_bytes) = (1, 1);
    let mut sums: BTreeMap<_, (u32, Traffic)> = BTreeMap::new();
    for row in rows.filter(|it| it.streams > 0 || bytes(it) > 0) {
        let (streams, traffic) = sums.entry((shortened(&row.user), row.host)).or_default();
        *streams += row.streams;
        traffic.read += row.traffic.read;
        traffic.written += row.traffic.written;
        all_streams += u128::from(row.streams);
        all_bytes += bytes(row);
    }
    let rows = sums
        .into_iter()
        .map(|((user, host), (streams, traffic))| StreamUsage {
            user: user.into(),
            host,
            streams,
            traffic,
        });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|it| Reverse(u128::from(it.streams) * all_bytes + bytes(it) * all_streams));
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{format, vec};

    fn row(user: &str, host: u8, streams: u32, read: u64) -> StreamUsage {
        StreamUsage {
            user: user.into(),
            host: Some([10, 0, 0, host].into()),
            streams,
            traffic: Traffic { read, written: 0 },
        }
    }

    #[test]
    fn bytes_add_up_for_a_minute_and_streams_do_not() {
        let mut usage = RecentUsage::default();
        for (seconds, read) in [(0, 1), (3, 2), (30, 3), (61, 2), (200, 1)] {
            let rows = usage.update(Tick::from_ms(seconds * 1_000), vec![row("ann", 1, 4, 1)]);
            assert_eq!(rows, [row("ann", 1, 4, read)], "after {seconds} s");
        }
    }

    #[test]
    fn heartbeat_stays_small_and_names_a_user_who_is_spread_over_many_hosts() {
        let pairs = (0..250).map(|it| [row("etl", it, 0, 1), row(&format!("user{it}"), it, 0, 2)]);
        let sample = pairs.flatten().chain([row("idle", 1, 9, 0)]).collect();
        let rows = RecentUsage::default().update(Tick(0), sample);
        assert!(rows.len() <= NodeUsage::ROWS_MAX);
        assert_eq!(rows.iter().map(|it| it.traffic.read).sum::<u64>(), 750);
        assert!(
            rows.iter()
                .any(|it| it.user == "etl" && it.traffic.read == 250)
        );
        assert!(rows.contains(&row("idle", 1, 9, 0)));
    }
}
