//! Detects DataNodes whose network or disks are much slower than those of their peers (HDFS:
//! `OutlierDetector`, `SlowPeerTracker`, `SlowDiskTracker`).
//!
//! Probes keep measuring a slow network. A disk is measured only when it is written to, so a slow
//! one is occasionally put *on trial*: it takes part in placement until it gets one replica.

use super::{Flag, NodeSet, Registry, Storage};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use hadal_proto::datanode::{ROUND_TRIPS_MAX, RoundTrip, SLOW_FLOOR_US};
use hadal_proto::storage::StorageType;
use hadal_types::Tick;

/// The minimum number of samples needed to identify an outlier.
const SAMPLES_MIN: usize = 3;
/// At most one in this many nodes, and one in this many disks, counts as slow. Avoiding more would
/// overload the rest.
const SLOW_ONE_IN: usize = 5;
/// A slow disk is put on trial once the average disk has received this many replicas.
const TRIAL_REPLICAS: u64 = 10;
/// The longest time between trials, which applies if the cluster is nearly idle.
const TRIAL_INTERVAL_MS: u64 = 60_000;

/// A latency that is far above those of its kind.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outlier {
    us: u32,
    median_us: u32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SlowDisk {
    latency: Outlier,
    /// When the disk became slow or last got a replica. `None` while it is on trial.
    avoided_since: Option<Comparison>,
}

/// The time of the latest comparison, and the number of replicas placed since startup.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Comparison {
    at: Tick,
    placed: u64,
}

/// What was measured: a node's network or a storage's disk.
#[derive(Clone, Copy)]
enum Part {
    Network(u32),
    Disk(u32),
}

impl Storage {
    pub(super) fn is_slow(&self) -> bool {
        self.slow.is_some()
    }

    /// Returns whether the storage is slow and not on trial.
    pub(crate) fn is_avoided(&self) -> bool {
        self.slow.is_some_and(|it| it.avoided_since.is_some())
    }
}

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

/// Returns whether a node's network is slow, or all of its disks of some type are.
pub(super) fn is_slow(registry: &Registry, node: u32, is_slow: fn(&Storage) -> bool) -> bool {
    let entry = registry.node(node);
    let disks = entry
        .storages
        .iter()
        .map(|it| registry.storage(*it))
        .filter(|it| !it.lost);
    let has_substitute = |slow: &Storage| {
        disks
            .clone()
            .any(|it| it.report.storage_type == slow.report.storage_type && !is_slow(it))
    };
    entry.slow_network.is_some() || disks.clone().any(|it| is_slow(it) && !has_substitute(it))
}

/// Counts a new replica, which ends the storage's trial.
pub(super) fn count_placement(registry: &mut Registry, storage: u32) {
    registry.comparison.placed += 1;
    if let Some(slow) = &mut registry.storages[storage as usize].slow {
        slow.avoided_since = Some(registry.comparison);
        registry.reindex_health(registry.node_of(storage));
    }
}

/// Returns the outliers, worst first, and the number of working disks.
fn outliers(registry: &Registry) -> (Vec<(Part, Outlier)>, usize) {
    // An archive disk is not slow just because the other disks are SSDs.
    let mut by_type = StorageType::ALL.map(|_| Vec::new());
    let mut disks = 0;
    for (at, storage) in (0..)
        .zip(&registry.storages)
        .filter(|it| registry.is_usable(it.0))
    {
        disks += 1;
        let report = &storage.report;
        if report.sync_us > 0 {
            by_type[report.storage_type as usize].push((Part::Disk(at), report.sync_us));
        }
    }
    let links = fastest_round_trips(registry).into_iter();
    let links = links.map(|(node, us)| (Part::Network(node), us)).collect();
    // What is already slow must improve clearly, so that a value near a limit does not flap.
    let weighted = |part: Part, us: u32| {
        let was_slow = match part {
            Part::Network(node) => registry.node(node).slow_network.is_some(),
            Part::Disk(storage) => registry.storage(storage).is_slow(),
        };
        us.saturating_add(if was_slow { us / 2 } else { 0 })
    };
    let mut outliers = Vec::new();
    for samples in by_type.into_iter().chain([links]) {
        let values = samples.iter().map(|it| it.1).collect();
        if let Some((median_us, threshold)) = median_and_threshold(values, SLOW_FLOOR_US) {
            let slow = samples
                .into_iter()
                // Most samples are so far below the threshold that their weight does not matter.
                .filter(|it| it.1 > threshold / 2 && weighted(it.0, it.1) > threshold);
            outliers.extend(slow.map(|(part, us)| (part, Outlier { us, median_us })));
        }
    }
    outliers.sort_by_key(|(part, latency)| Reverse(weighted(*part, latency.us)));
    (outliers, disks)
}

/// Decides which networks and disks are slow, at most once per heartbeat interval.
pub(super) fn compare_latencies(registry: &mut Registry, now: Tick) {
    if now.ms_since(registry.comparison.at) < registry.config.heartbeat_interval_ms {
        return;
    }
    registry.comparison.at = now;
    let (current, (outliers, disks)) = (registry.comparison, outliers(registry));
    let (mut changed, mut previous) = (NodeSet::default(), BTreeMap::new());
    for (node, entry) in (0..).zip(&mut registry.nodes) {
        changed.set(node, entry.slow_network.take().is_some());
    }
    for (at, storage) in (0_u32..).zip(&mut registry.storages) {
        if let Some(slow) = storage.slow.take() {
            previous.insert(at, slow.avoided_since);
            changed.set(storage.node, true);
        }
    }
    let is_recent = |since: &Comparison| {
        now.ms_since(since.at) < TRIAL_INTERVAL_MS
            && current.placed - since.placed < TRIAL_REPLICAS * disks as u64
    };
    let [nodes_max, mut disks_left] =
        [registry.alive.len(), disks].map(|it| it.div_ceil(SLOW_ONE_IN));
    let mut slow_nodes = NodeSet::default();
    for (part, latency) in outliers {
        let node = match part {
            Part::Network(node) => node,
            Part::Disk(storage) => registry.node_of(storage),
        };
        let may_be_slow = slow_nodes.contains(node) || slow_nodes.len() < nodes_max;
        match part {
            Part::Network(_) if may_be_slow => registry.node_mut(node).slow_network = Some(latency),
            Part::Disk(storage) if disks_left > 0 => {
                let since = previous.remove(&storage).unwrap_or(Some(current));
                registry.storage_mut(storage).slow = Some(SlowDisk {
                    latency,
                    avoided_since: since.filter(is_recent),
                });
                if may_be_slow || !is_slow(registry, node, Storage::is_slow) {
                    disks_left -= 1;
                } else {
                    registry.storage_mut(storage).slow = None;
                }
            }
            _ => continue,
        }
        slow_nodes.set(node, is_slow(registry, node, Storage::is_slow));
        changed.set(node, true);
    }
    changed
        .iter()
        .for_each(|node| registry.reindex_health(node));
}

/// Describes what is slow about a node.
pub(crate) fn slow_parts(registry: &Registry, node: u32) -> Vec<String> {
    let entry = registry.node(node);
    let network = entry.slow_network.map(|it| {
            let (us, median) = (ms(it.us), ms(it.median_us));
            format!(
                "network: the fastest round trip to another datanode is {us} ms, compared with a median of {median} ms"
            )
        });
    let disks = entry.storages.iter().filter_map(|it| {
        let (uuid, latency) = (
            registry.storage(*it).uuid,
            registry.storage(*it).slow?.latency,
        );
        let (us, median) = (ms(latency.us), ms(latency.median_us));
        Some(format!(
            "disk: {uuid} takes {us} ms to close a replica, compared with a median of {median} ms"
        ))
    });
    network.into_iter().chain(disks).collect()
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
