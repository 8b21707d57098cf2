//! The `NameNodeActivity` and `DataNodeActivity` beans.

use super::bean;
use hadal_proto::activity::{DatanodeActivity, Timing};
use hadal_proto::admin::{CallTimes, Histogram, NamenodeStats, ReportTimes};
use hadal_proto::transfer::DatanodeInfo;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How often Hadoop starts a new average by default.
const PERIOD: Duration = Duration::from_secs(10);

/// HDFS's operation counters, and the calls that each one counts.
const OPERATIONS: &[(&str, &[&str])] = &[
    ("AddBlockOps", &["AddBlock"]),
    ("CreateFileOps", &["Create", "Stage", "CreateUpload"]),
    ("DeleteFileOps", &["Delete", "DeleteObject"]),
    (
        "FileInfoOps",
        &["GetFileInfo", "GetLocatedFileInfo", "GetObject"],
    ),
    ("FilesAppended", &["Append"]),
    ("FilesRenamed", &["Rename"]),
    ("FilesTruncated", &["Truncate"]),
    ("GetAdditionalDatanodeOps", &["GetAdditionalDatanode"]),
    ("GetBlockLocations", &["GetBlockLocations"]),
    (
        "GetListingOps",
        &["GetListing", "GetBatchedListing", "ListKeys"],
    ),
    ("AllowSnapshotOps", &["AllowSnapshot"]),
    ("DisallowSnapshotOps", &["DisallowSnapshot"]),
    ("CreateSnapshotOps", &["CreateSnapshot"]),
    ("DeleteSnapshotOps", &["DeleteSnapshot"]),
    ("RenameSnapshotOps", &["RenameSnapshot"]),
    ("ListSnapshotOps", &["ListSnapshots"]),
    ("ListSnapshottableDirOps", &["ListSnapshottableDirectories"]),
    ("SnapshotDiffReportOps", &["GetSnapshotDiff"]),
];

pub(super) fn namenode(host: &str, stats: &NamenodeStats) -> Value {
    let mut all =
        json!({"tag.Context": "dfs", "tag.ProcessName": "NameNode", "tag.Hostname": host});
    let mut total = 0;
    for (name, counted) in OPERATIONS {
        let calls = stats.calls.iter().filter(|it| counted.contains(&&*it.name));
        let count: u64 = calls.map(CallTimes::count).sum();
        all[name] = count.into();
        total += count;
    }
    all["TotalFileOps"] = total.into();
    if let Some(counters) = stats.activity {
        let batched = counters.edits.count.saturating_sub(counters.syncs.count);
        all["FilesCreated"] = counters.inodes_created.into();
        all["FilesDeleted"] = counters.inodes_deleted.into();
        all["FilesInGetListingOps"] = counters.entries_listed.into();
        all["BlockReceivedAndDeletedOps"] = counters.incremental_reports.into();
        all["TransactionsBatchedInSync"] = batched.into();
        all["FsImageLoadTime"] = counters.load_ms.into();
        all["SafeModeTime"] = counters.safe_mode_ms.into();
        add_rate(&mut all, "Transactions", counters.edits);
        add_rate(&mut all, "Syncs", counters.syncs);
        add_rate(&mut all, "StorageBlockReport", counters.block_reports);
        // The same under its name in Hadoop 2.
        add_rate(&mut all, "BlockReport", counters.block_reports);
    }
    bean(
        "Hadoop:service=NameNode,name=NameNodeActivity",
        "NameNodeActivity",
        all,
    )
}

pub(super) fn datanode(
    host: &str,
    port: u16,
    info: &DatanodeInfo,
    counters: &DatanodeActivity,
    times: &[(String, ReportTimes)],
) -> Value {
    let mut all = json!({
        "tag.Context": "dfs",
        "tag.Hostname": host,
        "BytesRead": counters.bytes_read,
        "BytesWritten": counters.bytes_written,
        "BlocksRead": counters.reads.count,
        "BlocksWritten": counters.writes.count,
        "TotalReadTime": counters.reads.total_us / 1000,
        "TotalWriteTime": counters.writes.total_us / 1000,
        "ReadsFromLocalClient": counters.readers.local,
        "ReadsFromRemoteClient": counters.readers.remote,
        "WritesFromLocalClient": counters.writers.local,
        "WritesFromRemoteClient": counters.writers.remote,
        "BlocksReplicated": counters.replicated,
        "BlocksRemoved": counters.removed,
        "BlocksVerified": counters.verified,
        "BlockVerificationFailures": counters.verification_failures,
        "FsyncCount": counters.syncs.count,
        "EcReconstructionTasks": counters.rebuilds,
        "EcFailedReconstructionTasks": counters.failed_rebuilds,
        "DatanodeNetworkErrors": counters.broken_streams,
        "VolumeFailures": info.failed.len(),
        "DataNodeActiveXceiversCount": info.streams,
    });
    let sum = |part: fn(&ReportTimes) -> &Histogram| {
        let mut total = Timing::default();
        for (_, times) in times {
            total += Timing::from(part(times));
        }
        total
    };
    let mut reports = sum(|it| &it.full);
    reports += sum(|it| &it.digest);
    add_rate(&mut all, "ReadBlockOp", counters.reads);
    add_rate(&mut all, "WriteBlockOp", counters.writes);
    add_rate(&mut all, "FlushNanos", counters.flushes);
    add_rate(&mut all, "FsyncNanos", counters.syncs);
    add_rate(&mut all, "Heartbeats", sum(|it| &it.heartbeats));
    add_rate(&mut all, "BlockReports", reports);
    add_rate(
        &mut all,
        "IncrementalBlockReports",
        sum(|it| &it.incremental),
    );
    // A bean's name cannot contain the colons of an IPv6 address.
    let name = format!("DataNodeActivity-{}-{port}", host.replace(':', "-"));
    bean(&format!("Hadoop:service=DataNode,name={name}"), &name, all)
}

/// Adds the two attributes of a Hadoop rate. Times are in milliseconds, unless `name` says otherwise.
pub(super) fn add_rate(attributes: &mut Value, name: &str, timing: Timing) {
    static WINDOWS: Mutex<BTreeMap<String, Window>> = Mutex::new(BTreeMap::new());
    let mut windows = WINDOWS.lock();
    let us = windows
        .entry(name.to_owned())
        .or_default()
        .mean_us(Instant::now(), timing);
    let scale = if name.ends_with("Nanos") { 1e3 } else { 1e-3 };
    attributes[format!("{name}NumOps")] = timing.count.into();
    attributes[format!("{name}AvgTime")] = (us * scale).into();
}

/// Averages the operations since an earlier scrape. An average since startup would soon stop
/// moving, and so would never trigger an alert.
#[derive(Default)]
struct Window {
    start: Timing,
    /// The sample that replaces `start` once it is a [`PERIOD`] old, and when it was taken.
    next: Option<(Instant, Timing)>,
}

impl Window {
    fn mean_us(&mut self, now: Instant, current: Timing) -> f64 {
        let (taken, next) = *self.next.get_or_insert((now, current));
        if now - taken >= PERIOD && current.count > next.count {
            (self.start, self.next) = (next, Some((now, current)));
        }
        let count = current.count.saturating_sub(self.start.count);
        current.total_us.saturating_sub(self.start.total_us) as f64 / count.max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_proto::client::Request;

    #[test]
    fn counted_calls_exist() {
        for call in OPERATIONS.iter().flat_map(|(_, calls)| *calls) {
            assert!(Request::VARIANTS.iter().any(|(_, it)| it == call), "{call}");
        }
    }

    #[test]
    fn average_follows_recent_operations_and_holds_while_idle() {
        let (mut window, mut now) = (Window::default(), Instant::now());
        for (count, total_us, mean) in [(1000, 1000, 1.0), (1001, 1500, 500.0), (1001, 1500, 500.0)]
        {
            assert_eq!(window.mean_us(now, Timing { count, total_us }), mean);
            now += PERIOD;
        }
    }
}
