//! A NameNode's metrics.

use super::{build, flag, histograms, sample};
use crate::snapshot::{Snapshot, count_dead, count_in, knows_redundancy};
use hadal_health::Assessment;
use hadal_proto::admin::{CallTimes, DatanodeState, NamenodeStats, Pauses};
use hadal_proto::erasure::GroupStats;
use hadal_proto::import::{ImportPhase, ImportSummary};
use hadal_proto::nodes::Health;
use hadal_proto::sharing::{TopReport, USAGE_WINDOW_MS, Usage};
use hadal_types::HaState;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::encoding::NoLabelSet;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The number of users in each metric of their load.
const USERS_MAX: usize = 5;

fn shortages(
    out: &mut DescriptorEncoder<'_>,
    stats: &NamenodeStats,
    names_users: bool,
) -> fmt::Result {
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
                it.holder
                    .as_ref()
                    .filter(|_| names_users)
                    .map_or("", |it| it.user.as_str()),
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
pub(crate) struct NamenodeMetrics {
    pub(crate) snapshot: Snapshot,
    /// Whether the scraper may learn the users' names.
    pub(crate) names_users: bool,
}

impl Collector for NamenodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        let snapshot = &self.snapshot;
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
        if let Some(health) = &snapshot.health {
            verdict(out, health)?;
        }
        if let Some(load) = snapshot
            .own_report()
            .and_then(|it| it.load.as_ref())
            .filter(|_| self.names_users)
        {
            busiest_users(out, load)?;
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
        shortages(out, &local.stats, self.names_users)?;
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
        latencies(out, &local.stats)
    }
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
    for name in snapshot.own_report().into_iter().flat_map(|it| &it.absent) {
        alive.entry(name).or_default();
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
        /// 1 if this NameNode considers the DataNode alive, 0 if it is dead or has not been seen
        /// since the NameNode started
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

fn latencies(out: &mut DescriptorEncoder<'_>, stats: &NamenodeStats) -> fmt::Result {
    fn by<'a>(label: &'a str, it: &'a CallTimes) -> ([(&'a str, &'a str); 1], u64, &'a [u64]) {
        ([(label, &it.name)], it.total_us, &it.buckets)
    }
    let help = "Client call latency, from arrival to response";
    histograms(
        out,
        "namenode_call_duration",
        help,
        stats.calls.iter().map(|it| by("call", it)),
    )?;
    let help = "The same, by `phase`: the `queue` for the namespace thread, the `evaluation` there, and the wait for the journal's `commit`";
    let phases = stats.call_phases.iter().map(|it| by("phase", it));
    histograms(out, "namenode_call_phase_duration", help, phases)?;
    let help = "Time from sending a batch of edits until the JournalNode acknowledges it";
    let members = stats
        .journal_latency
        .iter()
        .map(|it| by("journalnode", &it.writes));
    histograms(out, "namenode_journal_write_duration", help, members)
}

fn verdict(out: &mut DescriptorEncoder<'_>, health: &Assessment) -> fmt::Result {
    metrics! { out;
        /// 1 if `hadal status` finds no problem in this nameservice. Exported by the active
        /// NameNode, or by all if none is active
        Gauge "namenode_cluster_healthy" = flag(health.is_healthy());
    }
    let help = "1 for each `problem` or `notice` (the `level`) of `hadal status`, with its `kind`, `check` and `remedy`. Exported like the verdict";
    let mut family = out.encode_descriptor("namenode_finding", help, None, MetricType::Gauge)?;
    // Findings that differ only in their details would be duplicate series.
    let series = health.findings().map(|(level, it)| {
        [
            ("level", level),
            ("kind", it.kind.label()),
            ("check", &it.check),
            ("remedy", &it.remedy),
        ]
    });
    BTreeSet::from_iter(series)
        .iter()
        .try_for_each(|labels| family.encode_family(labels)?.encode_gauge(&1.0))
}

fn busiest_users(out: &mut DescriptorEncoder<'_>, load: &TopReport) -> fmt::Result {
    let rates = |amount: fn(&Usage) -> u64, unit: f64| {
        let mut rows = Vec::from_iter(load.users.iter().filter(|it| amount(&it.usage) > 0));
        rows.sort_by_key(|it| Reverse(amount(&it.usage)));
        let divisor = unit * USAGE_WINDOW_MS as f64 / 1e3;
        rows.into_iter()
            .take(USERS_MAX)
            .map(move |it| (it.user.as_str(), amount(&it.usage) as f64 / divisor))
    };
    metrics! { out;
        /// Share of the namespace thread that each of the five busiest users took in the last minute
        Gauge "namenode_user_busy_ratio" by "user" = rates(|it| it.busy_ns, 1e9);
        /// Average rate at which each of the five busiest users read and wrote in the last minute
        Gauge "namenode_user_bytes_per_second" by "user" = rates(|it| it.read.saturating_add(it.written), 1.0);
    }
    Ok(())
}
