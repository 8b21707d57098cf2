//! Finds invented figures, by building every role's beans from random statistics.

use super::{Process, QueryParams, datanode, journalnode, namenode};
use crate::namenode::tests::snapshot;
use crate::process::Usage;
use crate::snapshot::Report;
use hadal_proto::activity::{DatanodeActivity, Origins, Timing};
use hadal_proto::admin::{CallTimes, DatanodeState, DatanodeStatus, ReportTimes};
use hadal_proto::client::Request;
use hadal_proto::{DecodeError, Input, Wire, encode};
use hadal_types::{FormatVersion, HaState, Random};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const TRUE_BY_CONSTRUCTION: &[&str] = &[
    // There is no centralized cache.
    "CacheCapacity",
    "CacheUsed",
    // There is no garbage collector.
    "GcCount",
    "GcCountConcurrentMarkSweep",
    "GcTimeMillis",
    "GcTimeMillisConcurrentMarkSweep",
    // All memory counts as heap, and -1 is Java's "undefined".
    "HeapMemoryUsage.init",
    "MemNonHeapCommittedM",
    "MemNonHeapMaxM",
    "MemNonHeapUsedM",
    "NonHeapMemoryUsage.committed",
    "NonHeapMemoryUsage.init",
    "NonHeapMemoryUsage.max",
    "NonHeapMemoryUsage.used",
    // The namespace is limited by memory, not by a count.
    "MaxObjects",
    // Blocks move to their storage policy without a request, so no path is ever queued.
    "PendingSPSPaths",
    // The status is null, or describes an upgrade that has not been finalized.
    "RollingUpgradeStatus",
    "RollingUpgradeStatus.finalizeTime",
];

/// Decodes random bytes, replacing whatever the decoder rejects, so that new fields vary too.
fn arbitrary<T: Wire>(random: &mut Random) -> T {
    let version = FormatVersion::CURRENT;
    let text = |it: &str| encode(&it.to_owned(), version).to_vec();
    // Small bytes are valid text, and keep sums from overflowing.
    let mut bytes: Vec<u8> = (0..4096).map(|_| 1 + random.below(3) as u8).collect();
    loop {
        let mut input = Input::new(bytes.clone().into(), version);
        let (rejected, replacement) = match T::decode(&mut input) {
            Ok(value) => return value,
            Err(DecodeError::TooLong { .. }) => (4, vec![1 + random.below(2) as u8, 0, 0, 0]),
            Err(DecodeError::UnknownTag { .. } | DecodeError::Invalid { what: "bool" }) => {
                (1, vec![random.below(4) as u8])
            }
            Err(DecodeError::Invalid { what }) => {
                // A string of one or two bytes, neither of which is 0, follows its length.
                let is_short = bytes[bytes.len() - input.remaining() - 2] == 0;
                let valid = match what {
                    "address" | "HTTP address" => "10.0.0.1:2",
                    "DataNode state" => {
                        DatanodeState::ALL[random.below(DatanodeState::ALL.len())].name()
                    }
                    _ => panic!("add a valid {what} here"),
                };
                (if is_short { 5 } else { 6 }, text(valid))
            }
            Err(error) => panic!("{error}"),
        };
        let end = bytes.len() - input.remaining();
        bytes.splice(end - rejected..end, replacement);
    }
}

fn datanode_activity(n: u64) -> (DatanodeActivity, Vec<(String, ReportTimes)>) {
    let timing = Timing {
        count: n,
        total_us: n * n * 1000,
    };
    let origins = Origins {
        local: n,
        remote: n,
    };
    let counters = DatanodeActivity {
        bytes_read: n,
        bytes_written: n,
        reads: timing,
        writes: timing,
        readers: origins,
        writers: origins,
        flushes: timing,
        syncs: timing,
        replicated: n,
        removed: n,
        verified: n,
        verification_failures: n,
        rebuilds: n,
        failed_rebuilds: n,
        broken_streams: n,
        ..DatanodeActivity::default()
    };
    let mut times = ReportTimes::default();
    for us in 0..n {
        times.heartbeats.record(us);
        times.full.record(us);
        times.incremental.record(us);
    }
    (counters, vec![("nn1".into(), times)])
}

fn beans(n: u64) -> Vec<Value> {
    let (random, flag) = (&mut Random::new(n), n.is_multiple_of(2));
    let process = Process {
        usage: Usage {
            cpu_seconds: n as f64,
            resident_bytes: n,
            open_files: n,
            open_files_max: Some(n),
            threads: n,
            started: n as f64,
            ..Usage::default()
        },
        memory_limit: n as usize,
    };
    let mut snapshot = snapshot(HaState::Active);
    (snapshot.profile.kerberos, snapshot.changes[0].at_ms) = (flag, n);
    let stats = &mut snapshot.local.as_mut().unwrap().stats;
    *stats = arbitrary(random);
    // Large enough in total to exceed the time spent in the queue.
    let call = |name: &str| CallTimes {
        name: name.into(),
        total_us: 1 << 53,
        buckets: vec![n],
    };
    stats.calls = Request::VARIANTS
        .iter()
        .map(|(_, name)| call(name))
        .collect();
    let mut report = Report {
        stats: arbitrary(random),
        ..Report::default()
    };
    report.stats.capacity *= 3;
    for _ in 0..4 {
        let mut node: DatanodeStatus = arbitrary(random);
        node.storages[0].capacity *= 6;
        report
            .decommissioned
            .extend(flag.then(|| node.name.clone()));
        report.nodes.push(node);
    }
    snapshot.report = Arc::new(report);
    let member = &snapshot.member;
    [
        namenode::beans(&process, &snapshot, &QueryParams::default()),
        datanode::beans(
            &process,
            member,
            "host",
            Some(&arbitrary(random)),
            &datanode_activity(n),
            flag,
        ),
        journalnode::beans(&process, member, "lake", Some(&arbitrary(random))),
    ]
    .concat()
}

/// Returns each number, Boolean and null in `value` with its key, including those in embedded JSON.
fn figures(key: &str, value: &Value) -> Vec<(String, String)> {
    match value {
        Value::Object(all) => all.iter().flat_map(|(key, it)| figures(key, it)).collect(),
        Value::Array(all) => all.iter().flat_map(|it| figures(key, it)).collect(),
        Value::String(text) if text.starts_with(['{', '[']) => figures(key, &text.parse().unwrap()),
        Value::String(_) => Vec::new(),
        figure => vec![(key.to_owned(), figure.to_string())],
    }
}

/// Guarantee: no JMX attribute is a constant, unless that constant is true.
#[test]
fn every_attribute_is_measured_or_true_by_construction() {
    let mut seen = BTreeMap::<_, BTreeSet<String>>::new();
    for bean in (1..=48).flat_map(beans) {
        for (attribute, value) in bean.as_object().unwrap() {
            for (key, figure) in figures("", value) {
                let path = match attribute {
                    _ if key.is_empty() => attribute.clone(),
                    // Each list has the nodes in some states, so only all of them together vary.
                    list if list.ends_with("Nodes") => format!("Nodes.{key}"),
                    _ => format!("{attribute}.{key}"),
                };
                seen.entry((super::name(&bean).to_owned(), path))
                    .or_default()
                    .insert(figure);
            }
        }
    }
    seen.retain(|_, values| values.len() == 1);
    let constants: BTreeSet<&str> = seen.keys().map(|(_, path)| path.as_str()).collect();
    assert_eq!(
        constants,
        BTreeSet::from_iter(TRUE_BY_CONSTRUCTION.iter().copied())
    );
}
