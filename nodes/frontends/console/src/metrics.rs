//! Serves OpenMetrics for Prometheus at `/metrics`.

mod groups;
mod import;

use crate::process::{Threads, Usage};
use crate::snapshot::{Snapshot, count_dead, count_in};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use hadal_proto::admin::{CALL_TIME_BUCKETS, CallTimes, DatanodeState, NamenodeStats, ReportTimes};
use hadal_proto::datanode::Impairment;
use hadal_proto::qjournal::{JournalState, Standing};
use hadal_proto::transfer::{DatanodeInfo, PoolInfo};
use hadal_quic::{Identity, PathStats};
use hadal_types::HaState;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use std::collections::BTreeMap;
use std::fmt::Error;

const OPENMETRICS_CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Builds the response with the node, transport, and process metrics.
pub(crate) fn reply(node: impl Collector, transport: TransportMetrics) -> Response {
    let mut local = Registry::with_prefix("hadal");
    local.register_collector(Box::new(node));
    local.register_collector(Box::new(transport));
    local.register_collector(Box::new(LogMetrics(hadal_trace::log_status())));
    let help = "How this node performs disk I/O: `io_uring` or `threads`. The log explains a fallback to threads";
    let backend = hadal_shard::IoBackend::current().name();
    local.register("disk_backend", help, Info::new([("backend", backend)]));
    let mut process = Registry::with_prefix("process");
    process.register_collector(Box::new(ProcessMetrics(Usage::now())));
    let mut text = String::new();
    let written = encode_registry(&mut text, &local)
        .and_then(|()| encode_registry(&mut text, &process))
        .and_then(|()| encode_eof(&mut text));
    written.expect("writing to a String cannot fail");
    ([(CONTENT_TYPE, OPENMETRICS_CONTENT_TYPE)], text).into_response()
}

/// A helper for encoding metrics.
struct MetricWriter<'a>(DescriptorEncoder<'a>);

/// A `(label value, metric value)` pair for a metric that has a single label.
type Row<'r> = (&'r str, f64);

impl MetricWriter<'_> {
    fn scalar(
        &mut self,
        kind: MetricType,
        name: &str,
        unit: Option<Unit>,
        help: &str,
        value: f64,
    ) -> Result<(), Error> {
        let mut metric = self.0.encode_descriptor(name, help, unit.as_ref(), kind)?;
        match kind {
            MetricType::Counter => metric.encode_counter::<NoLabelSet, _, u64>(&value, None),
            _ => metric.encode_gauge(&value),
        }
    }

    fn gauge(&mut self, name: &str, help: &str, value: u64) -> Result<(), Error> {
        self.scalar(MetricType::Gauge, name, None, help, value as f64)
    }

    fn bytes(&mut self, name: &str, help: &str, value: u64) -> Result<(), Error> {
        self.scalar(
            MetricType::Gauge,
            name,
            Some(Unit::Bytes),
            help,
            value as f64,
        )
    }

    fn seconds(&mut self, name: &str, help: &str, value: f64) -> Result<(), Error> {
        self.scalar(MetricType::Gauge, name, Some(Unit::Seconds), help, value)
    }

    fn family<'r>(
        &mut self,
        name: &str,
        unit: Option<Unit>,
        help: &str,
        label: &str,
        rows: impl IntoIterator<Item = Row<'r>>,
    ) -> Result<(), Error> {
        let unit = unit.as_ref();
        let mut family = self
            .0
            .encode_descriptor(name, help, unit, MetricType::Gauge)?;
        for (of, value) in rows {
            family.encode_family(&[(label, of)])?.encode_gauge(&value)?;
        }
        Ok(())
    }

    fn counters<'r>(
        &mut self,
        name: &str,
        unit: Option<Unit>,
        help: &str,
        label: &str,
        rows: impl IntoIterator<Item = Row<'r>>,
    ) -> Result<(), Error> {
        let unit = unit.as_ref();
        let mut family = self
            .0
            .encode_descriptor(name, help, unit, MetricType::Counter)?;
        for (of, value) in rows {
            family
                .encode_family(&[(label, of)])?
                .encode_counter::<NoLabelSet, _, u64>(&value, None)?;
        }
        Ok(())
    }

    /// Encodes per-thread CPU time. Threads with the same name are summed.
    fn threads(&mut self, threads: &Threads) -> Result<(), Error> {
        let mut cpu_time: BTreeMap<String, f64> = BTreeMap::new();
        for (name, seconds) in threads.since(&Threads::default()) {
            *cpu_time.entry(name).or_default() += seconds;
        }
        let rows = cpu_time
            .iter()
            .map(|(name, seconds)| (name.as_str(), *seconds));
        let help = "CPU time used by each thread. As the rate for a shard's thread approaches 1, the shard is saturated and calls start to queue";
        self.counters("thread_cpu", Some(Unit::Seconds), help, "thread", rows)
    }

    fn build(&mut self, software: &str) -> Result<(), Error> {
        let help = "Software version";
        let kind = MetricType::Info;
        let mut metric = self.0.encode_descriptor("build", help, None, kind)?;
        metric.encode_info(&[("version", software)])
    }
}

/// NameNode metrics.
#[derive(Debug)]
pub(crate) struct NamenodeMetrics(pub(crate) Snapshot);

impl Collector for NamenodeMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let out = &mut MetricWriter(encoder);
        let snapshot = &self.0;
        let state = snapshot.state();
        let states = [
            HaState::Initializing,
            HaState::Active,
            HaState::Standby,
            HaState::Observer,
        ];
        let states = states.map(|known| (known.to_string(), flag(known == state)));
        let help = "HA state of this NameNode. The series for the current state is 1, and the others are 0";
        let rows = states.iter().map(|(name, is_set)| (name.as_str(), *is_set));
        out.family("namenode_state", None, help, "state", rows)?;
        let no_problems = snapshot
            .local
            .as_ref()
            .is_ok_and(|local| local.diagnosis.problems.is_empty());
        let help = "1 if this NameNode is responding and reports no problems";
        out.gauge("namenode_healthy", help, no_problems.into())?;
        let Ok(local) = &snapshot.local else {
            return Ok(());
        };
        let problems = local.diagnosis.problems.iter();
        let rows = problems.map(|problem| (problem.cause.as_str(), 1.0));
        let help = "1 for each self-check that this NameNode is failing. See /healthz for details";
        out.family("namenode_problem", None, help, "cause", rows)?;
        let help = "1 if this NameNode is active or could take over now. See /readyz for details";
        out.gauge(
            "namenode_ready",
            help,
            local.diagnosis.not_ready.is_empty().into(),
        )?;
        out.build(&local.status.software)?;
        namespace_metrics(out, snapshot, &local.stats)?;
        groups::encode(out, &local.stats.groups)?;
        import::encode(out, snapshot.report.stats.import.as_deref())?;
        journal(out, snapshot, &local.stats)?;
        out.scalar(
            MetricType::Counter,
            "namenode_lost_audit_lines",
            None,
            "Audit log lines that could not be written",
            local.stats.lost_audit_lines as f64,
        )?;
        calls(out, &local.stats.calls)
    }
}

fn flag(is_set: bool) -> f64 {
    f64::from(u8::from(is_set))
}

fn namespace_metrics(
    out: &mut MetricWriter<'_>,
    snapshot: &Snapshot,
    stats: &NamenodeStats,
) -> Result<(), Error> {
    let (fs, nodes) = (&snapshot.report.stats, &snapshot.report.nodes);
    out.gauge(
        "namenode_safe_mode",
        "1 while safe mode is on",
        stats.safe_mode.into(),
    )?;
    out.gauge(
        "namenode_safe_blocks",
        "Blocks that have enough reported replicas to count toward the safe mode threshold",
        stats.safe_blocks,
    )?;
    out.gauge(
        "namenode_complete_blocks",
        "Blocks that have been completely written",
        stats.total_blocks,
    )?;
    out.gauge("namenode_blocks", "Total number of blocks", fs.blocks)?;
    out.gauge(
        "namenode_missing_blocks",
        "Blocks with no valid replica",
        stats.missing,
    )?;
    out.gauge(
        "namenode_under_replicated_blocks",
        "Blocks with fewer replicas than their replication factor",
        stats.under_replicated,
    )?;
    out.gauge(
        "namenode_corrupt_blocks",
        "Blocks with a corrupt replica",
        stats.corrupt,
    )?;
    out.gauge(
        "namenode_pending_replication_blocks",
        "Blocks being replicated",
        stats.pending_replication,
    )?;
    out.gauge(
        "namenode_pending_deletion_replicas",
        "Replicas pending deletion",
        stats.pending_deletion,
    )?;
    out.gauge(
        "namenode_misplaced_blocks",
        "Blocks with a replica that must move to satisfy their storage policy",
        stats.misplaced_blocks,
    )?;
    out.gauge(
        "namenode_inodes",
        "Total number of files and directories",
        stats.inodes,
    )?;
    out.gauge(
        "namenode_open_files",
        "Files open for writing",
        stats.open_files,
    )?;
    let requests = stats.requests.iter();
    let requests: Vec<(String, f64)> = requests
        .map(|shard| (shard.shard.to_string(), shard.requests as f64))
        .collect();
    let rows = requests.iter().map(|(shard, count)| (&**shard, *count));
    let help =
        "Client and DataNode calls received by each shard (thread). Shard 0 manages the namespace";
    out.counters("namenode_requests", None, help, "shard", rows)?;
    out.gauge(
        "namenode_leases_in_recovery",
        "Open files undergoing lease recovery",
        stats.leases_in_recovery,
    )?;
    out.gauge(
        "namenode_delegation_tokens",
        "Delegation tokens, including those that expired within the last hour",
        stats.delegation_tokens,
    )?;
    out.bytes(
        "namenode_namespace_memory",
        "Approximate memory used by files, blocks, and block locations",
        fs.tree_bytes + fs.map_bytes,
    )?;
    out.bytes(
        "namenode_capacity",
        "Total capacity of all live DataNodes",
        fs.capacity,
    )?;
    out.bytes("namenode_used", "Space used by replicas", fs.used)?;
    out.bytes(
        "namenode_remaining",
        "Space available for replicas",
        fs.remaining,
    )?;
    let states = [
        DatanodeState::Live,
        DatanodeState::Stale,
        DatanodeState::Dead,
        DatanodeState::Refused,
        DatanodeState::Decommissioning,
        DatanodeState::Decommissioned,
    ];
    let count = |state| match state {
        DatanodeState::Dead => count_dead(nodes),
        state => count_in(nodes, &[state]),
    };
    let rows = states.map(|state| (state.name(), count(state) as f64));
    out.family(
        "namenode_datanodes",
        None,
        "Number of DataNodes in each state",
        "state",
        rows,
    )?;
    // Merge DataNodes by name to avoid duplicate time series. A rejected clone has the same name as
    // the original DataNode.
    let mut alive = BTreeMap::<&str, bool>::new();
    for node in nodes.iter() {
        *alive.entry(node.name.as_str()).or_default() |= node.state.is_alive();
    }
    let alive = alive
        .into_iter()
        .map(|(name, is_alive)| (name, flag(is_alive)));
    let help = "1 if this NameNode considers the DataNode alive, 0 if it is dead";
    out.family("namenode_datanode_up", None, help, "datanode", alive)?;
    let failed = nodes.iter().filter(|node| node.failed_volumes > 0);
    let failed = failed.map(|node| (node.name.as_str(), f64::from(node.failed_volumes)));
    let help = "Failed volumes per DataNode (only reported for DataNodes that have any)";
    out.family(
        "namenode_datanode_failed_volumes",
        None,
        help,
        "datanode",
        failed,
    )
}

fn journal(
    out: &mut MetricWriter<'_>,
    snapshot: &Snapshot,
    stats: &NamenodeStats,
) -> Result<(), Error> {
    out.gauge(
        "namenode_epoch",
        "Current journal epoch as seen by this NameNode. The epoch increases with every failover",
        stats.epoch.0,
    )?;
    out.gauge(
        "namenode_applied_txid",
        "Transaction ID of the last edit applied to the namespace",
        stats.last_applied.0,
    )?;
    out.gauge(
        "namenode_committed_txid",
        "Highest transaction ID known to be stored on a majority of JournalNodes",
        stats.committed.0,
    )?;
    out.gauge(
        "namenode_image_txid",
        "Transaction ID of the last edit in the newest fsimage",
        stats.last_checkpoint.0,
    )?;
    out.gauge(
        "namenode_format_version",
        "Format version of the stored namespace",
        stats.format.0.into(),
    )?;
    out.gauge(
        "namenode_rolling_upgrade",
        "1 while a rolling upgrade is in progress and can be rolled back",
        stats.upgrade.is_some().into(),
    )?;
    out.gauge(
        "namenode_behind_edits",
        "Committed edits that this standby has not applied yet",
        stats.behind_txids,
    )?;
    let behind = stats.behind_ms as f64 / 1000.0;
    out.seconds(
        "namenode_behind",
        "How long this standby has been lagging",
        behind,
    )?;
    if let Some(remaining_ms) = stats.lease_left_ms {
        let remaining = remaining_ms as f64 / 1000.0;
        out.seconds(
            "namenode_lease_remaining",
            "Time remaining on the lease that allows this NameNode to be active, or 0 if it does not hold the lease",
            remaining,
        )?;
    }
    let up = snapshot.journalnodes.iter();
    let up = up.map(|seen| (seen.member.name.as_str(), flag(seen.reply.is_ok())));
    let help = "1 if the JournalNode is responding to this NameNode";
    out.family("namenode_journalnode_up", None, help, "journalnode", up)?;
    let lags = stats.journal_lag.iter();
    let lags = lags.filter_map(|lag| Some((lag.name.as_str(), lag.behind? as f64)));
    let help = "Edits that the JournalNode has not yet acknowledged to the active NameNode";
    out.family(
        "namenode_journalnode_behind_edits",
        None,
        help,
        "journalnode",
        lags,
    )
}

fn calls(out: &mut MetricWriter<'_>, calls: &[CallTimes]) -> Result<(), Error> {
    let help = "Client call latency, from arrival to response";
    let kind = MetricType::Histogram;
    let unit = Some(&Unit::Seconds);
    let mut family = out
        .0
        .encode_descriptor("namenode_call_duration", help, unit, kind)?;
    for call in calls {
        let labels = [("call", &*call.name)];
        histogram(&mut family, &labels, call.total_us, &call.buckets)?;
    }
    Ok(())
}

/// Encodes one series of durations. `counts` has an entry for each of the [`CallTimes`] buckets.
fn histogram(
    family: &mut MetricEncoder<'_>,
    labels: &[(&str, &str)],
    total_us: u64,
    counts: &[u64],
) -> Result<(), Error> {
    let bound = |at| match at {
        _ if at + 1 == CALL_TIME_BUCKETS => f64::INFINITY,
        _ => CallTimes::bound_us(at) as f64 / 1e6,
    };
    let buckets = counts.iter().enumerate();
    let buckets: Vec<(f64, u64)> = buckets.map(|(at, count)| (bound(at), *count)).collect();
    let (total, count) = (total_us as f64 / 1e6, counts.iter().sum());
    family
        .encode_family(&labels)?
        .encode_histogram::<NoLabelSet>(total, count, &buckets, None)
}

fn reports(out: &mut MetricWriter<'_>, times: &[(String, ReportTimes)]) -> Result<(), Error> {
    let (kind, unit) = (MetricType::Histogram, Some(&Unit::Seconds));
    let name = "datanode_heartbeat_duration";
    let help = "Time to build a heartbeat and get the NameNode's response";
    let mut family = out.0.encode_descriptor(name, help, unit, kind)?;
    for (namenode, ReportTimes { heartbeats, .. }) in times {
        let labels = [("namenode", namenode.as_str())];
        histogram(
            &mut family,
            &labels,
            heartbeats.total_us,
            &heartbeats.buckets,
        )?;
    }
    let name = "datanode_block_report_duration";
    let help = "Time to build a block report and get the NameNode's response, by kind: full, incremental, or one round of a digest";
    let mut family = out.0.encode_descriptor(name, help, unit, kind)?;
    for (namenode, times) in times {
        for (kind, reports) in [
            ("full", &times.full),
            ("digest", &times.digest),
            ("incremental", &times.incremental),
        ] {
            let labels = [("namenode", namenode.as_str()), ("kind", kind)];
            histogram(&mut family, &labels, reports.total_us, &reports.buckets)?;
        }
    }
    Ok(())
}

/// DataNode metrics.
#[derive(Debug)]
pub(crate) struct DatanodeMetrics(
    pub(crate) Option<DatanodeInfo>,
    pub(crate) Vec<(String, ReportTimes)>,
);

impl Collector for DatanodeMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let out = &mut MetricWriter(encoder);
        let help =
            "1 if this DataNode is serving a namespace, has no hung volume and is not isolated";
        let is_healthy = self
            .0
            .as_ref()
            .is_some_and(|info| info.impairments.is_empty());
        out.gauge("datanode_healthy", help, is_healthy.into())?;
        let Some(info) = &self.0 else {
            return Ok(());
        };
        out.build(&info.software)?;
        reports(out, &self.1)?;
        out.gauge(
            "datanode_streams",
            "Block reads and writes in progress",
            info.streams.into(),
        )?;
        out.gauge(
            "datanode_copies",
            "In-progress replica transfers to other DataNodes",
            info.copies.into(),
        )?;
        out.gauge(
            "datanode_failed_volumes",
            "Failed data directories",
            info.failed.len() as u64,
        )?;
        let count = |is_kind: fn(&&Impairment) -> bool| {
            info.impairments.iter().filter(is_kind).count() as u64
        };
        out.gauge(
            "datanode_hung_volumes",
            "Data directories whose disk does not complete operations",
            count(|it| matches!(it, Impairment::HungVolume { .. })),
        )?;
        out.gauge(
            "datanode_isolated",
            "1 if this DataNode cannot reach any other DataNode",
            count(|it| matches!(it, Impairment::Isolated { .. })),
        )?;
        let volumes = |value: fn(&hadal_proto::datanode::StorageReport) -> u64| {
            let volumes = info.volumes.iter();
            volumes.map(move |volume| (volume.dir.as_str(), value(&volume.report) as f64))
        };
        let bytes = || Some(Unit::Bytes);
        out.family(
            "datanode_capacity",
            bytes(),
            "Capacity of the volume",
            "dir",
            volumes(|v| v.capacity),
        )?;
        out.family(
            "datanode_used",
            bytes(),
            "Space used by replicas",
            "dir",
            volumes(|v| v.used),
        )?;
        out.family(
            "datanode_remaining",
            bytes(),
            "Space available for replicas",
            "dir",
            volumes(|v| v.remaining),
        )?;
        out.family(
            "datanode_replicas",
            None,
            "Replicas on the volume",
            "dir",
            volumes(|v| v.blocks),
        )?;
        let pools = |value: fn(&PoolInfo) -> u64| {
            let pools = info.pools.iter();
            pools.map(move |pool| (pool.pool.0.as_str(), value(pool) as f64))
        };
        out.family(
            "datanode_pool_used",
            bytes(),
            "Space used by the block pool's replicas",
            "pool",
            pools(|pool| pool.used),
        )?;
        out.family(
            "datanode_pool_replicas",
            None,
            "Replicas in the block pool",
            "pool",
            pools(|pool| pool.blocks),
        )?;
        let served = info.namenodes.iter();
        let served = served.map(|served| (served.name.as_str(), flag(served.registered)));
        let help = "1 if this DataNode is registered with the NameNode";
        out.family("datanode_registered", None, help, "namenode", served)
    }
}

/// JournalNode metrics.
#[derive(Debug)]
pub(crate) struct JournalnodeMetrics(pub(crate) Option<JournalState>);

impl Collector for JournalnodeMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let out = &mut MetricWriter(encoder);
        let help = "1 if this JournalNode is responding and its disk is not stuck";
        out.gauge("journalnode_healthy", help, self.0.is_some().into())?;
        out.build(env!("CARGO_PKG_VERSION"))?;
        let Some(state) = &self.0 else {
            return Ok(());
        };
        out.gauge(
            "journalnode_votes",
            "1 if this JournalNode counts toward the quorum, 0 while it is catching up from its peers",
            (state.standing == Standing::Voter).into(),
        )?;
        out.gauge(
            "journalnode_promised_epoch",
            "Highest epoch that this JournalNode has promised. It rejects writes from lower epochs",
            state.promised.0,
        )?;
        out.gauge(
            "journalnode_written_txid",
            "Transaction ID of the last edit written to this JournalNode's disk",
            state.last.0,
        )?;
        out.gauge(
            "journalnode_committed_txid",
            "Highest transaction ID known to be stored on a majority of JournalNodes",
            state.committed.txid.0,
        )
    }
}

#[derive(Debug)]
pub(crate) struct TransportMetrics {
    /// The expiration time of the node's certificate, in seconds since the Unix epoch.
    pub(crate) expires_s: i64,
    /// Path statistics for each peer.
    pub(crate) paths: Vec<(String, PathStats)>,
}

impl TransportMetrics {
    pub(crate) fn of(identity: &Identity) -> Self {
        let paths = identity.paths().into_iter();
        Self {
            expires_s: identity.not_after_s(),
            paths: paths.map(|(peer, path)| (peer.to_string(), path)).collect(),
        }
    }

    fn by_peer(&self, metric: fn(&PathStats) -> f64) -> impl Iterator<Item = Row<'_>> {
        self.paths
            .iter()
            .map(move |(peer, path)| (peer.as_str(), metric(path)))
    }
}

impl Collector for TransportMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let out = &mut MetricWriter(encoder);
        let help = "Expiration time of the node's certificate, in seconds since the Unix epoch";
        out.seconds("certificate_expiry", help, self.expires_s as f64)?;
        let help = "Smoothed round-trip time to another node";
        let rows = self.by_peer(|path| path.round_trip.as_secs_f64());
        out.family("peer_round_trip", Some(Unit::Seconds), help, "peer", rows)?;
        let help = "Congestion window, which limits the unacknowledged bytes sent to another node";
        let rows = self.by_peer(|path| path.congestion_window as f64);
        out.family(
            "peer_congestion_window",
            Some(Unit::Bytes),
            help,
            "peer",
            rows,
        )?;
        let help = "Largest UDP payload known to reach another node";
        let rows = self.by_peer(|path| path.mtu.into());
        out.family("peer_mtu", Some(Unit::Bytes), help, "peer", rows)?;
        let help = "Packets sent to another node";
        let rows = self.by_peer(|path| path.sent_packets as f64);
        out.counters("peer_sent_packets", None, help, "peer", rows)?;
        let help = "Packets lost on the way to another node";
        let rows = self.by_peer(|path| path.lost_packets as f64);
        out.counters("peer_lost_packets", None, help, "peer", rows)
    }
}

#[derive(Debug)]
struct LogMetrics(hadal_trace::LogStatus);

impl Collector for LogMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let out = &mut MetricWriter(encoder);
        let help = "1 while nothing is reading this node's standard error";
        out.gauge("log_blocked", help, self.0.is_blocked.into())?;
        let help = "Log lines that were dropped because standard error was blocked";
        let dropped = self.0.dropped_lines as f64;
        out.scalar(
            MetricType::Counter,
            "log_dropped_lines",
            None,
            help,
            dropped,
        )
    }
}

#[derive(Debug)]
struct ProcessMetrics(Usage);

impl Collector for ProcessMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let out = &mut MetricWriter(encoder);
        let usage = &self.0;
        let counter = MetricType::Counter;
        out.scalar(
            counter,
            "cpu",
            Some(Unit::Seconds),
            "Total CPU time",
            usage.cpu_seconds,
        )?;
        out.scalar(
            counter,
            "disk_read",
            Some(Unit::Bytes),
            "Bytes read from disk",
            usage.disk_read_bytes as f64,
        )?;
        out.scalar(
            counter,
            "disk_written",
            Some(Unit::Bytes),
            "Bytes written to disk",
            usage.disk_written_bytes as f64,
        )?;
        out.bytes("resident_memory", "Resident memory", usage.resident_bytes)?;
        out.gauge("open_fds", "Open file descriptors", usage.open_files)?;
        if let Some(limit) = usage.open_files_max {
            out.gauge("max_fds", "Maximum number of open file descriptors", limit)?;
        }
        out.gauge("threads", "Number of threads", usage.threads)?;
        out.threads(&Threads::now())?;
        out.seconds(
            "start_time",
            "Process start time, in seconds since the Unix epoch",
            usage.started,
        )
    }
}
