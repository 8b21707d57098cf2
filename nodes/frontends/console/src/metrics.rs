//! Serves OpenMetrics for Prometheus at `/metrics`.

use crate::process::{Threads, Usage};
use crate::snapshot::{Snapshot, count_dead, count_in, knows_redundancy};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use hadal_proto::activity::FlushCounts;
use hadal_proto::admin::{
    CALL_TIME_BUCKETS, CallTimes, DatanodeState, NamenodeStats, Pauses, ReportTimes,
};
use hadal_proto::datanode::Impairment;
use hadal_proto::erasure::GroupStats;
use hadal_proto::import::{ImportPhase, ImportSummary};
use hadal_proto::nodes::Health;
use hadal_proto::qjournal::{JournalState, Standing};
use hadal_proto::transfer::{DatanodeInfo, PoolInfo};
use hadal_quic::{Identity, Limit, PathStats};
use hadal_shard::TmpfsBuffers;
use hadal_types::{FormatVersion, HaState, Role};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use std::collections::BTreeMap;
use std::fmt;

const OPENMETRICS_CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A node with more peers than this exports no series for the DataNodes among them. Each DataNode
/// still exports its paths to the NameNodes.
const PEERS_MAX: usize = 256;

/// Builds the response with the node, transport, and process metrics.
pub(crate) fn reply(node: impl Collector, transport: TransportMetrics) -> Response {
    let mut local = Registry::with_prefix("hadal");
    local.register_collector(Box::new(node));
    local.register_collector(Box::new(transport));
    local.register_collector(Box::new(ConnectionMetrics));
    local.register_collector(Box::new(RouteMetrics));
    local.register_collector(Box::new(LogMetrics(hadal_trace::log_status())));
    let help = "How this node writes to local disks: `io_uring` or `threads`. The log explains a fallback to threads";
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

/// A `(label value, metric value)` pair for a metric that has a single label.
type Row<'r> = (&'r str, f64);

/// Encodes a table of metrics, and returns early on an error. A metric's comment is its help text.
/// Its value is a number or, if it is split `by` a label, a sequence of labeled numbers.
macro_rules! metrics {
    ($out:ident; $(
        $(#[doc = $help:literal])+
        $kind:ident $name:literal $(in $unit:ident)? $(by $label:literal)? = $value:expr;
    )+) => {$({
        let (kind, help) = (MetricType::$kind, concat!($($help),+).trim_start());
        let unit = [$(Unit::$unit)?];
        let metric = $out.encode_descriptor($name, help, unit.first(), kind)?;
        metrics!(@encode metric kind $(by $label)? = $value);
    })+};
    (@encode $metric:ident $kind:ident = $value:expr) => {
        #[allow(clippy::unnecessary_cast, reason = "values have various types")]
        let value = $value as f64;
        sample($metric, $kind, value)?
    };
    (@encode $metric:ident $kind:ident by $label:literal = $rows:expr) => {
        let mut family = $metric;
        for (of, value) in $rows {
            sample(family.encode_family(&[($label, of)])?, $kind, value)?;
        }
    };
}

fn sample(mut metric: MetricEncoder<'_>, kind: MetricType, value: f64) -> fmt::Result {
    match kind {
        MetricType::Counter => metric.encode_counter::<NoLabelSet, _, u64>(&value, None),
        _ => metric.encode_gauge(&value),
    }
}

fn build(out: &mut DescriptorEncoder<'_>, software: &str) -> fmt::Result {
    let help = "Software version";
    let kind = MetricType::Info;
    let mut metric = out.encode_descriptor("build", help, None, kind)?;
    metric.encode_info(&[("version", software)])
}

fn shortages(out: &mut DescriptorEncoder<'_>, stats: &NamenodeStats) -> fmt::Result {
    let help = "Nodes that are short of a `resource`. The labels give the worst `node`, its `state` (`low` or `exhausted`) and its largest `holder`. The active NameNode includes the DataNodes";
    let mut family =
        out.encode_descriptor("namenode_resource_shortage", help, None, MetricType::Gauge)?;
    for found in &stats.shortages {
        let it = &found.shortage;
        let labels = [
            ("resource", it.resource.label()),
            ("node", found.node.as_str()),
            ("state", it.state()),
            (
                "holder",
                it.holder.as_ref().map_or("", |it| it.user.as_str()),
            ),
        ];
        family
            .encode_family(&labels)?
            .encode_gauge(&(f64::from(found.other_nodes) + 1.0))?;
    }
    Ok(())
}

/// NameNode metrics.
#[derive(Debug)]
pub(crate) struct NamenodeMetrics(pub(crate) Snapshot);

impl Collector for NamenodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        let snapshot = &self.0;
        let state = snapshot.state();
        let states = [
            HaState::Initializing,
            HaState::Active,
            HaState::Standby,
            HaState::Observer,
        ];
        let states = states.map(|known| (known.to_string(), flag(known == state)));
        let no_problems = snapshot
            .local
            .as_ref()
            .is_ok_and(|local| local.diagnosis.problems.is_empty());
        metrics! { out;
            /// HA state of this NameNode. The series for the current state is 1, and the others are
            /// 0
            Gauge "namenode_state" by "state" = states;
            /// 1 if this NameNode is responding and reports no problems
            Gauge "namenode_healthy" = flag(no_problems);
        }
        let Ok(local) = &snapshot.local else {
            return Ok(());
        };
        let problems = local.diagnosis.problems.iter();
        let problems = problems.map(|problem| (problem.cause.as_str(), 1.0));
        metrics! { out;
            /// 1 for each self-check that this NameNode is failing. See /healthz for details
            Gauge "namenode_problem" by "cause" = problems;
            /// 1 if this NameNode is active or could take over now. See /readyz for details
            Gauge "namenode_ready" = flag(local.diagnosis.not_ready.is_empty());
        }
        build(out, &local.status.software)?;
        namespace_metrics(out, snapshot, &local.stats)?;
        groups(out, &local.stats.groups)?;
        if knows_redundancy(&local.stats) {
            redundancy(out, &local.stats)?;
        }
        availability_zones(out, snapshot)?;
        import(out, snapshot.report.stats.import.as_deref())?;
        journal(out, snapshot, &local.stats)?;
        shortages(out, &local.stats)?;
        let limits = local.stats.limits.iter();
        let limits = limits.map(|limit| (limit.name.as_str(), limit.count as f64));
        metrics! { out;
            /// Audit log lines that could not be written
            Counter "namenode_lost_audit_lines" = local.stats.lost_audit_lines;
            /// Recorded bytes of open files that block recovery found on no DataNode
            Counter "namenode_recovery_lost_bytes" = local.stats.recovery_lost_bytes;
            /// Write pipelines with one DataNode, for files that should have more replicas
            Counter "namenode_single_replica_pipelines" = local.stats.single_replica_pipelines;
            /// Results of calls that the retry cache holds
            Gauge "namenode_retry_cache_entries" = local.stats.retry_cache_entries;
            /// Calls rejected or entries dropped because of a limit. The log names the remedy
            Counter "namenode_limit_reached" by "limit" = limits;
        }
        if let Some(memory) = local.stats.memory {
            metrics! { out;
                /// Memory that the namespace needs, including snapshots, attributes and a restart
                Gauge "namenode_namespace_footprint" in Bytes = memory.namespace;
                /// Footprint that fits on every NameNode. The namespace stops growing at 90% of it
                Gauge "namenode_namespace_budget" in Bytes = memory.namespace_budget;
                /// Approximate memory used by the retry cache
                Gauge "namenode_retry_cache" in Bytes = memory.retry_cache;
            }
        }
        if let Some(version) = local.stats.ranger_policy_version {
            metrics! { out;
                /// Version of the Ranger policies in force. Absent if they do not state one
                Gauge "namenode_ranger_policy_version" = version;
            }
        }
        if let Some(activity) = &local.stats.activity {
            metrics! { out;
                /// Requests to the KMS for a batch of file keys
                Counter "namenode_key_fetches" = activity.key_fetches.count;
                /// Requests for file keys that no host of the KMS served
                Counter "namenode_failed_key_fetches" = activity.failed_key_fetches;
                /// Time that requests for file keys have taken
                Counter "namenode_key_fetch" in Seconds = activity.key_fetches.total_us as f64 / 1e6;
            }
        }
        pauses(out, &local.stats.pauses)?;
        calls(out, &local.stats.calls)
    }
}

fn flag(is_set: bool) -> f64 {
    f64::from(u8::from(is_set))
}

fn namespace_metrics(
    out: &mut DescriptorEncoder<'_>,
    snapshot: &Snapshot,
    stats: &NamenodeStats,
) -> fmt::Result {
    let (fs, nodes) = (&snapshot.report.stats, &snapshot.report.nodes);
    let requests = stats.requests.iter();
    let requests = requests.map(|shard| (shard.shard.to_string(), shard.requests as f64));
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
    let states = states.map(|state| (state.name(), count(state) as f64));
    let healths = Health::ALL.map(|health| {
        let count = nodes.iter().filter(|it| it.health == Some(health)).count();
        (health.label(), count as f64)
    });
    // Merge DataNodes by name to avoid duplicate time series. A rejected clone has the same name as
    // the original DataNode.
    let mut alive = BTreeMap::<&str, bool>::new();
    for node in nodes.iter() {
        *alive.entry(node.name.as_str()).or_default() |= node.state.is_alive();
    }
    let alive = alive
        .into_iter()
        .map(|(name, is_alive)| (name, flag(is_alive)));
    let failed = nodes.iter().filter(|node| node.failed_volumes > 0);
    let failed = failed.map(|node| (node.name.as_str(), f64::from(node.failed_volumes)));
    metrics! { out;
        /// 1 while safe mode is on
        Gauge "namenode_safe_mode" = flag(stats.safe_mode);
        /// Blocks that have enough reported replicas to count toward the safe mode threshold
        Gauge "namenode_safe_blocks" = stats.safe_blocks;
        /// Blocks that have been completely written
        Gauge "namenode_complete_blocks" = stats.total_blocks;
        /// Total number of blocks
        Gauge "namenode_blocks" = fs.blocks;
        /// Block map entries looked up or scanned. An event should add only the blocks that it affects
        Counter "namenode_block_visits" = stats.block_visits;
        /// Blocks with a corrupt replica
        Gauge "namenode_corrupt_blocks" = stats.corrupt;
        /// Blocks being replicated
        Gauge "namenode_pending_replication_blocks" = stats.pending_replication;
        /// Replicas pending deletion
        Gauge "namenode_pending_deletion_replicas" = stats.pending_deletion;
        /// DataNodes examined while choosing targets for new replicas
        Counter "namenode_placement_probes" = stats.placement_probes;
        /// Total number of files and directories
        Gauge "namenode_inodes" = stats.inodes;
        /// Files open for writing
        Gauge "namenode_open_files" = stats.open_files;
        /// Client and DataNode calls received by each shard (thread). Shard 0 manages the namespace
        Counter "namenode_requests" by "shard" = requests;
        /// Open files undergoing lease recovery
        Gauge "namenode_leases_in_recovery" = stats.leases_in_recovery;
        /// Delegation tokens, including those that expired within the last hour
        Gauge "namenode_delegation_tokens" = stats.delegation_tokens;
        /// Encryption zones, including those that only snapshots contain
        Gauge "namenode_encryption_zones" = stats.encryption_zones;
        /// Approximate memory used by files, blocks, and block locations
        Gauge "namenode_namespace_memory" in Bytes = fs.tree_bytes + fs.map_bytes;
        /// Total capacity of all live DataNodes
        Gauge "namenode_capacity" in Bytes = fs.capacity;
        /// Space used by replicas
        Gauge "namenode_used" in Bytes = fs.used;
        /// Space used by replaced and deleted objects during their grace period
        Gauge "namenode_grace_period_used" in Bytes = stats.grace_period_bytes;
        /// Space available for replicas
        Gauge "namenode_remaining" in Bytes = fs.remaining;
        /// Number of DataNodes in each state
        Gauge "namenode_datanodes" by "state" = states;
        /// Number of DataNodes at each level of health. Those worse than `busy` are avoided
        Gauge "namenode_datanode_health" by "health" = healths;
        /// 1 if this NameNode considers the DataNode alive, 0 if it is dead
        Gauge "namenode_datanode_up" by "datanode" = alive;
        /// Failed volumes per DataNode (only reported for DataNodes that have any)
        Gauge "namenode_datanode_failed_volumes" by "datanode" = failed;
    }
    Ok(())
}

fn availability_zones(out: &mut DescriptorEncoder<'_>, snapshot: &Snapshot) -> fmt::Result {
    let parts = snapshot
        .zone_outlook()
        .into_iter()
        .flat_map(|it| it.parts());
    let parts = parts.filter_map(|(part, survives)| Some((part, flag(survives?))));
    metrics! { out;
        /// 1 if the `data`, the `quorum` or a `namenode` would survive the loss of any one
        /// availability zone. Absent if unknown, without zones, or unless this NameNode is active
        Gauge "namenode_survives_availability_zone_loss" by "part" = parts;
    }
    Ok(())
}

fn redundancy(out: &mut DescriptorEncoder<'_>, stats: &NamenodeStats) -> fmt::Result {
    let groups = &stats.groups;
    metrics! { out;
        /// Blocks with no valid replica
        Gauge "namenode_missing_blocks" = stats.missing;
        /// Blocks with fewer replicas than their replication factor
        Gauge "namenode_under_replicated_blocks" = stats.under_replicated;
        /// Blocks with a replica that must move to satisfy their storage policy
        Gauge "namenode_misplaced_blocks" = stats.misplaced_blocks;
        /// Groups that lack a block. Each also counts as an under-replicated block
        Gauge "namenode_low_redundancy_groups" = groups.low_redundancy;
        /// Groups that cannot survive the loss of another block
        Gauge "namenode_endangered_groups" = groups.endangered;
        /// Groups that cannot be decoded. Each also counts as a missing block
        Gauge "namenode_missing_groups" = groups.missing;
        /// Groups with a corrupt replica
        Gauge "namenode_corrupt_groups" = groups.corrupt;
        /// Groups with too many blocks on one rack to survive its loss
        Gauge "namenode_badly_distributed_groups" = groups.badly_distributed;
    }
    Ok(())
}

fn groups(out: &mut DescriptorEncoder<'_>, groups: &GroupStats) -> fmt::Result {
    metrics! { out;
        /// Erasure coding groups in striped files
        Gauge "namenode_striped_groups" = groups.striped;
        /// Erasure coding groups in converted files, including unfinished conversions
        Gauge "namenode_converted_groups" = groups.converted;
        /// Groups whose conversion is in progress or is being undone
        Gauge "namenode_converting_groups" = groups.converting;
        /// Groups whose parity has not been checked yet
        Gauge "namenode_unverified_groups" = groups.unverified;
    }
    Ok(())
}

/// These metrics are zero if the cluster was not imported from HDFS.
fn import(out: &mut DescriptorEncoder<'_>, import: Option<&ImportSummary>) -> fmt::Result {
    let is_open = import.is_some_and(|it| it.info.phase == ImportPhase::Open);
    let totals = import.copied().unwrap_or_default();
    metrics! { out;
        /// 1 while an import from HDFS is neither finalized nor abandoned
        Gauge "namenode_import_open" = flag(is_open);
        /// Replicas that live DataNodes serve from HDFS's files
        Gauge "namenode_import_adopted_replicas" = totals.adopted_replicas;
        /// Space in HDFS's files that finalizing the import frees
        Gauge "namenode_import_held" in Bytes = totals.held_bytes;
        /// Live DataNodes that are still keeping all of HDFS's files
        Gauge "namenode_import_unfinalized_datanodes" = totals.unfinalized_datanodes;
    }
    Ok(())
}

fn journal(
    out: &mut DescriptorEncoder<'_>,
    snapshot: &Snapshot,
    stats: &NamenodeStats,
) -> fmt::Result {
    metrics! { out;
        /// Current journal epoch as seen by this NameNode. The epoch increases with every failover
        Gauge "namenode_epoch" = stats.epoch.0;
        /// Times that this NameNode has become active
        Counter "namenode_elections" = stats.elections;
        /// Times that this NameNode's active lease has expired, whether or not it kept the role
        Counter "namenode_lease_lapses" = stats.lease_lapses;
        /// Times that this NameNode has discarded its namespace and loaded it again
        Counter "namenode_namespace_reloads" = stats.namespace_reloads;
        /// Transaction ID of the last edit applied to the namespace
        Gauge "namenode_applied_txid" = stats.last_applied.0;
        /// Highest transaction ID known to be stored on a majority of JournalNodes
        Gauge "namenode_committed_txid" = stats.committed.0;
        /// Transaction ID of the last edit in the newest fsimage
        Gauge "namenode_image_txid" = stats.last_checkpoint.0;
        /// Format version of the stored namespace
        Gauge "namenode_format_version" = stats.format.0;
        /// 1 while a rolling upgrade is in progress and can be rolled back
        Gauge "namenode_rolling_upgrade" = flag(stats.upgrade.is_some());
        /// Committed edits that this standby has not applied yet
        Gauge "namenode_behind_edits" = stats.behind_txids;
        /// How long this standby has been lagging
        Gauge "namenode_behind" in Seconds = stats.behind_ms as f64 / 1000.0;
    }
    if let Some(queue) = stats.call_queue {
        metrics! { out;
            /// Client calls that are waiting for their turn or for a failover
            Gauge "namenode_call_queue_length" = queue.length;
            /// Total time that client calls have waited before they were evaluated
            Counter "namenode_call_queue" in Seconds = queue.waits.total_us as f64 / 1e6;
            /// Memory charged for clients' connections, requests and responses
            Gauge "namenode_call_memory" in Bytes = queue.memory;
        }
    }
    if let Some(remaining_ms) = stats.lease_left_ms {
        metrics! { out;
            /// Time remaining on the lease that allows this NameNode to be active, or 0 if it does
            /// not hold the lease
            Gauge "namenode_lease_remaining" in Seconds = remaining_ms as f64 / 1000.0;
        }
    }
    let up = snapshot.journalnodes.iter();
    let up = up.map(|seen| (seen.member.name.as_str(), flag(seen.reply.is_ok())));
    let lags = stats.journal_lag.iter();
    let lags = lags.filter_map(|lag| Some((lag.name.as_str(), lag.behind? as f64)));
    metrics! { out;
        /// 1 if the JournalNode is responding to this NameNode
        Gauge "namenode_journalnode_up" by "journalnode" = up;
        /// Edits that the JournalNode has not yet acknowledged to the active NameNode
        Gauge "namenode_journalnode_behind_edits" by "journalnode" = lags;
    }
    Ok(())
}

fn pauses(out: &mut DescriptorEncoder<'_>, pauses: &Pauses) -> fmt::Result {
    let help = "CPU time of the namespace thread between two opportunities to serve calls";
    let (kind, unit) = (MetricType::Histogram, Some(&Unit::Seconds));
    let bounds = Pauses::BOUNDS_MS.iter().map(|ms| *ms as f64 / 1e3);
    let counts = pauses.buckets.iter().copied().chain(std::iter::repeat(0));
    let buckets: Vec<_> = bounds.chain([f64::INFINITY]).zip(counts).collect();
    let (total, count) = (pauses.total_us as f64 / 1e6, pauses.buckets.iter().sum());
    out.encode_descriptor("namenode_pause_cpu", help, unit, kind)?
        .encode_histogram::<NoLabelSet>(total, count, &buckets, None)
}

fn calls(out: &mut DescriptorEncoder<'_>, calls: &[CallTimes]) -> fmt::Result {
    let help = "Client call latency, from arrival to response";
    let kind = MetricType::Histogram;
    let unit = Some(&Unit::Seconds);
    let mut family = out.encode_descriptor("namenode_call_duration", help, unit, kind)?;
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
) -> fmt::Result {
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

fn reports(out: &mut DescriptorEncoder<'_>, times: &[(String, ReportTimes)]) -> fmt::Result {
    let (kind, unit) = (MetricType::Histogram, Some(&Unit::Seconds));
    let name = "datanode_heartbeat_duration";
    let help = "Time to build a heartbeat and get the NameNode's response";
    let mut family = out.encode_descriptor(name, help, unit, kind)?;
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
    let mut family = out.encode_descriptor(name, help, unit, kind)?;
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

fn write_buffers(out: &mut DescriptorEncoder<'_>, flushes: FlushCounts) -> fmt::Result {
    let buffers = TmpfsBuffers::installed();
    let (capacity, used) = buffers.map_or((0, 0), |it| (it.capacity_bytes(), it.used_bytes()));
    let counts = [
        ("buffered", flushes.buffered as f64),
        ("written", flushes.written as f64),
    ];
    metrics! { out;
        /// Flushes that were acknowledged from memory (`buffered`) or after a disk write
        /// (`written`). Updated every few seconds
        Counter "datanode_flushes" by "path" = counts;
        /// Memory allocated for write buffers
        Gauge "datanode_write_buffers_capacity" in Bytes = capacity;
        /// Write buffers in use
        Gauge "datanode_write_buffers_used" in Bytes = used;
    }
    if let Some(format) = flushes.format {
        let is_active = buffers.is_some_and(TmpfsBuffers::is_active) && format >= FormatVersion::V8;
        metrics! { out;
            /// 1 if `hflush` uses write buffers. 0 if there are none, if their file was lost, or if
            /// no volume can use them
            Gauge "datanode_write_buffers_active" = flag(is_active);
        }
    }
    Ok(())
}

/// DataNode metrics.
#[derive(Debug)]
pub(crate) struct DatanodeMetrics(
    pub(crate) Option<DatanodeInfo>,
    pub(crate) Vec<(String, ReportTimes)>,
    pub(crate) FlushCounts,
);

impl Collector for DatanodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        let is_healthy = self
            .0
            .as_ref()
            .is_some_and(|info| info.impairments.is_empty());
        metrics! { out;
            /// 1 if this DataNode is serving a namespace, has no hung volume and is not isolated
            Gauge "datanode_healthy" = flag(is_healthy);
        }
        let Some(info) = &self.0 else {
            return Ok(());
        };
        build(out, &info.software)?;
        reports(out, &self.1)?;
        write_buffers(out, self.2)?;
        let count = |is_kind: fn(&&Impairment) -> bool| {
            info.impairments.iter().filter(is_kind).count() as u64
        };
        let volumes = |value: fn(&hadal_proto::datanode::StorageReport) -> u64| {
            let volumes = info.volumes.iter();
            volumes.map(move |volume| (volume.dir.as_str(), value(&volume.report) as f64))
        };
        let pools = |value: fn(&PoolInfo) -> u64| {
            let pools = info.pools.iter();
            pools.map(move |pool| (pool.pool.0.as_str(), value(pool) as f64))
        };
        let served = info.namenodes.iter();
        let served = served.map(|served| (served.name.as_str(), flag(served.registered)));
        metrics! { out;
            /// Block reads and writes in progress
            Gauge "datanode_streams" = info.streams;
            /// In-progress replica transfers to other DataNodes
            Gauge "datanode_copies" = info.copies;
            /// Failed data directories
            Gauge "datanode_failed_volumes" = info.failed.len();
            /// Data directories whose disk does not complete operations
            Gauge "datanode_hung_volumes" = count(|it| matches!(it, Impairment::HungVolume { .. }));
            /// 1 if this DataNode cannot reach most other DataNodes
            Gauge "datanode_isolated" = count(|it| matches!(it, Impairment::Isolated { .. }));
            /// Capacity of the volume
            Gauge "datanode_capacity" in Bytes by "dir" = volumes(|v| v.capacity);
            /// Space used by replicas
            Gauge "datanode_used" in Bytes by "dir" = volumes(|v| v.used);
            /// Space available for replicas
            Gauge "datanode_remaining" in Bytes by "dir" = volumes(|v| v.remaining);
            /// Replicas on the volume
            Gauge "datanode_replicas" by "dir" = volumes(|v| v.blocks);
            /// Space used by the block pool's replicas
            Gauge "datanode_pool_used" in Bytes by "pool" = pools(|pool| pool.used);
            /// Replicas in the block pool
            Gauge "datanode_pool_replicas" by "pool" = pools(|pool| pool.blocks);
            /// 1 if this DataNode is registered with the NameNode
            Gauge "datanode_registered" by "namenode" = served;
        }
        Ok(())
    }
}

/// JournalNode metrics.
#[derive(Debug)]
pub(crate) struct JournalnodeMetrics(pub(crate) Option<JournalState>);

impl Collector for JournalnodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        metrics! { out;
            /// 1 if this JournalNode is responding and its disk is not stuck
            Gauge "journalnode_healthy" = flag(self.0.is_some());
        }
        build(out, env!("CARGO_PKG_VERSION"))?;
        let Some(state) = &self.0 else {
            return Ok(());
        };
        metrics! { out;
            /// 1 if this JournalNode counts toward the quorum, 0 while it is catching up from its
            /// peers
            Gauge "journalnode_votes" = flag(state.standing == Standing::Voter);
            /// Highest epoch that this JournalNode has promised. It rejects writes from lower
            /// epochs
            Gauge "journalnode_promised_epoch" = state.promised.0;
            /// Transaction ID of the last edit written to this JournalNode's disk
            Gauge "journalnode_written_txid" = state.last.0;
            /// Highest transaction ID known to be stored on a majority of JournalNodes
            Gauge "journalnode_committed_txid" = state.committed.txid.0;
        }
        Ok(())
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
        let has_room = paths.len() <= PEERS_MAX;
        let paths = paths.filter(|(peer, _)| has_room || peer.role != Role::Datanode);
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
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        metrics! { out;
            /// Expiration time of the node's certificate, in seconds since the Unix epoch
            Gauge "certificate_expiry" in Seconds = self.expires_s;
            /// Smoothed round-trip time to another node
            Gauge "peer_round_trip" in Seconds by "peer" =
                self.by_peer(|path| path.round_trip.as_secs_f64());
            /// Congestion window, which limits the unacknowledged bytes sent to another node
            Gauge "peer_congestion_window" in Bytes by "peer" =
                self.by_peer(|path| path.congestion_window as f64);
            /// Largest UDP payload known to reach another node
            Gauge "peer_mtu" in Bytes by "peer" = self.by_peer(|path| path.mtu.into());
            /// Packets sent to another node
            Counter "peer_sent_packets" by "peer" = self.by_peer(|path| path.sent_packets as f64);
            /// Packets lost on the way to another node
            Counter "peer_lost_packets" by "peer" = self.by_peer(|path| path.lost_packets as f64);
        }
        Ok(())
    }
}

#[derive(Debug)]
struct ConnectionMetrics;

impl Collector for ConnectionMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        let limits = Limit::all_published();
        metrics! { out;
            /// QUIC connections, both incoming and outgoing
            Gauge "quic_connections" = hadal_quic::open_connections();
            /// Bytes sent in large QUIC packets, which span several datagrams
            Counter "quic_large_packet_sent" in Bytes = hadal_quic::large_packet_bytes();
            /// Times that a connection returned from large packets to standard ones
            Counter "quic_large_packet_fallbacks" = hadal_quic::large_packet_fallbacks();
            /// Current usage of each limit on connections, handshakes or descriptors
            Gauge "connection_limit_used" by "limit" =
                limits.iter().filter_map(|(name, it)| Some((*name, it.used? as f64)));
            /// Effective value of each limit. The open file limit can make it lower than its
            /// setting
            Gauge "connection_limit" by "limit" =
                limits.iter().map(|(name, it)| (*name, it.max as f64));
            /// Times that a limit refused, disconnected or delayed a peer. The log names the
            /// setting to raise
            Counter "connection_limit_hits" by "limit" =
                limits.iter().map(|(name, it)| (*name, it.hits as f64));
        }
        Ok(())
    }
}

#[derive(Debug)]
struct RouteMetrics;

impl Collector for RouteMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        let routes = hadal_shard::Route::ALL.map(|it| (it.name(), hadal_shard::Traffic::on(it)));
        metrics! { out;
            /// Bytes written to files through a shard's io_uring (`ring`), a disk's own io_uring
            /// (`lane`), or `threads`
            Counter "disk_route_written" in Bytes by "route" =
                routes.map(|(name, it)| (name, it.written_bytes as f64));
            /// Bytes read from files on each route. Excludes `sendfile` and local reads, such as WebHDFS's
            Counter "disk_route_read" in Bytes by "route" =
                routes.map(|(name, it)| (name, it.read_bytes as f64));
        }
        Ok(())
    }
}

#[derive(Debug)]
struct LogMetrics(hadal_trace::LogStatus);

impl Collector for LogMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        metrics! { out;
            /// 1 while nothing is reading this node's standard error
            Gauge "log_blocked" = flag(self.0.is_blocked);
            /// Log lines that were dropped because standard error was blocked
            Counter "log_dropped_lines" = self.0.dropped_lines;
        }
        Ok(())
    }
}

#[derive(Debug)]
struct ProcessMetrics(Usage);

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        let usage = &self.0;
        metrics! { out;
            /// Total CPU time
            Counter "cpu" in Seconds = usage.cpu_seconds;
            /// Bytes read from disk
            Counter "disk_read" in Bytes = usage.disk_read_bytes;
            /// Bytes written to disk
            Counter "disk_written" in Bytes = usage.disk_written_bytes;
            /// Resident memory
            Gauge "resident_memory" in Bytes = usage.resident_bytes;
            /// Open file descriptors
            Gauge "open_fds" = usage.open_files;
        }
        if let Some(limit) = usage.open_files_max {
            metrics! { out;
                /// Maximum number of open file descriptors
                Gauge "max_fds" = limit;
            }
        }
        // Threads with the same name are summed.
        let mut cpu_time: BTreeMap<String, f64> = BTreeMap::new();
        for (name, seconds) in Threads::now().since(&Threads::default()) {
            *cpu_time.entry(name).or_default() += seconds;
        }
        metrics! { out;
            /// Number of threads
            Gauge "threads" = usage.threads;
            /// CPU time used by each thread. As the rate for a shard's thread approaches 1, the
            /// shard is saturated and calls start to queue
            Counter "thread_cpu" in Seconds by "thread" = cpu_time;
            /// Process start time, in seconds since the Unix epoch
            Gauge "start_time" in Seconds = usage.started;
        }
        Ok(())
    }
}
