//! Detects DataNodes whose network or disks are much slower than those of their peers (HDFS:
//! `OutlierDetector`, `SlowPeerTracker`, `SlowDiskTracker`). Slow nodes are reported so that an
//! operator can replace a cable or a disk. No other action is taken.

use super::{Flag, Registry};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::datanode::{ROUND_TRIPS_MAX, RoundTrip};

/// The minimum number of samples needed to identify an outlier.
const SAMPLES_MIN: usize = 3;
/// Round trips below this many microseconds are never considered slow
/// (`dfs.datanode.slowpeer.low.threshold.ms`).
const NETWORK_FLOOR_US: u32 = 5_000;
/// Disk latencies below this many microseconds are never considered slow
/// (`dfs.datanode.slowdisk.low.threshold.ms`).
const DISK_FLOOR_US: u32 = 20_000;

/// A running summary of one DataNode's connections to its peers.
#[derive(Clone, Copy)]
struct Links {
    /// The fastest round trip, in microseconds.
    best_us: u32,
    /// The first peer seen.
    to: u32,
    /// Whether more than one peer has been seen.
    has_multiple_peers: bool,
}

/// Converts a DataNode's round-trip measurements to pairs of peer index and microseconds.
pub(super) fn links_of(registry: &Registry, round_trips: &[RoundTrip]) -> Vec<(u32, u32)> {
    let measured = round_trips.iter().take(ROUND_TRIPS_MAX);
    measured
        .filter_map(|link| Some((registry.find_name(&link.to)?, link.us)))
        .collect()
}

/// Returns each live DataNode's fastest round trip to any peer, in microseconds. DataNodes with
/// only one peer are omitted, because a single slow connection does not show which end is at
/// fault.
fn fastest_round_trips(registry: &Registry) -> BTreeMap<u32, u32> {
    let mut all: Vec<Option<Links>> = alloc::vec![None; registry.nodes.len()];
    let mut note = |source: u32, to: u32, us: u32| {
        let links = all[source as usize].get_or_insert(Links {
            best_us: us,
            to,
            has_multiple_peers: false,
        });
        links.best_us = links.best_us.min(us);
        links.has_multiple_peers |= links.to != to;
    };
    for node in &registry.alive {
        for (peer, us) in &registry.node(*node).round_trips {
            if registry.with_flag(Flag::Alive).contains(*peer) {
                note(*node, *peer, *us);
                note(*peer, *node, *us);
            }
        }
    }
    let comparable = (0..)
        .zip(all)
        .filter_map(|(node, links)| Some((node, links.filter(|it| it.has_multiple_peers)?)));
    comparable
        .map(|(node, links)| (node, links.best_us))
        .collect()
}

/// Returns the indices of the live DataNodes that are much slower than the others, along with
/// the reasons why each is considered slow.
pub(crate) fn slow_nodes(registry: &Registry) -> BTreeMap<u32, Vec<String>> {
    let mut slow: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    let round_trips = fastest_round_trips(registry);
    if let Some((median, threshold)) =
        median_and_threshold(round_trips.values().copied().collect(), NETWORK_FLOOR_US)
    {
        for (node, us) in round_trips.into_iter().filter(|(_, us)| *us > threshold) {
            let (us, median) = (ms(us), ms(median));
            let reason = format!(
                "network: the fastest round trip to another datanode is {us} ms, compared with a median of {median} ms"
            );
            slow.entry(node).or_default().push(reason);
        }
    }
    let alive = registry.alive.iter();
    let disks: Vec<(u32, u32)> = alive
        .flat_map(|node| {
            registry
                .node(*node)
                .storages
                .iter()
                .map(move |at| (*node, *at))
        })
        .filter(|(_, at)| !registry.storage(*at).lost)
        .filter(|(_, at)| registry.storage(*at).report.sync_us > 0)
        .collect();
    let sync_us = |storage: u32| registry.storage(storage).report.sync_us;
    let all = disks.iter().map(|(_, at)| sync_us(*at)).collect();
    if let Some((median, threshold)) = median_and_threshold(all, DISK_FLOOR_US) {
        for (node, at) in disks.into_iter().filter(|(_, at)| sync_us(*at) > threshold) {
            let (us, median) = (ms(sync_us(at)), ms(median));
            let uuid = registry.storage(at).uuid;
            let reason = format!(
                "disk: {uuid} takes {us} ms to close a replica, compared with a median of {median} ms"
            );
            slow.entry(node).or_default().push(reason);
        }
    }
    slow
}

/// Returns the median and the outlier threshold, or `None` if there are too few values.
///
/// As in HDFS, a value is an outlier if it is more than three times the median and also more than
/// three deviations above the median. The deviation used is the median absolute deviation. Unlike
/// the standard deviation, it is not inflated by the outliers themselves.
fn median_and_threshold(mut values: Vec<u32>, floor: u32) -> Option<(u32, u32)> {
    if values.len() < SAMPLES_MIN {
        return None;
    }
    let middle = median(&mut values);
    for value in &mut values {
        *value = value.abs_diff(middle);
    }
    // For normally distributed values, scaling by 1.4826 gives the standard deviation.
    let deviation = u64::from(median(&mut values)) * 14_826 / 10_000;
    let middle_wide = u64::from(middle);
    let threshold = (3 * middle_wide)
        .max(middle_wide + 3 * deviation)
        .max(u64::from(floor));
    Some((middle, u32::try_from(threshold).unwrap_or(u32::MAX)))
}

/// Returns the median. For an even number of values, this is the lower of the two middle values.
fn median(values: &mut [u32]) -> u32 {
    let at = (values.len() - 1) / 2;
    *values.select_nth_unstable(at).1
}

fn ms(us: u32) -> f64 {
    f64::from(us / 100) / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_far_above_the_median_are_outliers() {
        assert_eq!(
            median_and_threshold(alloc::vec![1, 900], 10),
            None,
            "too few values"
        );
        assert_eq!(
            median_and_threshold(alloc::vec![100, 900, 110], 10),
            Some((110, 330))
        );
        assert_eq!(
            median_and_threshold(alloc::vec![1, 1, 9], 10),
            Some((1, 10)),
            "all values are below the floor"
        );
        // The values are widely spread, so none is an outlier. Their distances from 400 are 300,
        // 200, 0, 1100 and 1600.
        let spread = alloc::vec![100, 200, 400, 1_500, 2_000];
        assert_eq!(median_and_threshold(spread, 10), Some((400, 400 + 3 * 444)));
        let threshold = median_and_threshold(alloc::vec![u32::MAX; 4], 10);
        assert_eq!(threshold, Some((u32::MAX, u32::MAX)));
    }
}
