//! The JSON responses that the web UI is built from.

use crate::history::{ThreadActivity, quantile};
use crate::process::{FIRST_THREAD, uptime_ms};
use crate::query::{Query, conditions};
use crate::snapshot::{PollResult, Snapshot, count_dead, count_in, knows_redundancy};
use hadal_health::Assessment;
use hadal_namesystem::{IMPORT_HOLDER, NAMENODE_HOLDER, TRUNCATE_HOLDER};
use hadal_proto::admin::{CallTimes, DatanodeState, DatanodeStatus, JournalStats};
use hadal_proto::client::OpenFile;
use hadal_proto::erasure::GroupStats;
use hadal_proto::import::ImportSummary;
use hadal_types::{HaState, InodeId};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The maximum number of threads in one response.
const THREADS_MAX: usize = 40;

fn import(summary: &ImportSummary) -> Value {
    json!({
        "phase": summary.info.phase.to_string(),
        "importedMs": summary.info.imported_ms,
        "adoptedReplicas": summary.adopted_replicas,
        "heldBytes": summary.held_bytes,
        "unfinalizedDatanodes": summary.unfinalized_datanodes,
    })
}

/// Builds the overview, which covers everything except the long lists.
pub(crate) fn overview(snapshot: &Snapshot, now_ms: u64, has_webhdfs: bool) -> Value {
    let local = snapshot.local.as_ref().ok();
    let stats = local.map(|local| &local.stats);
    let status = local.map(|local| &local.status);
    let fs = &snapshot.report.stats;
    let (nodes, absent) = known_datanodes(snapshot);
    let running = nodes.iter().filter(|it| it.state.is_alive());
    let failed: u64 = running.map(|node| u64::from(node.failed_volumes)).sum();
    json!({
        "nowMs": now_ms,
        "name": snapshot.member.name,
        "profile": snapshot.profile,
        "hasWebhdfs": has_webhdfs,
        "absent": snapshot.local.as_ref().err().map(|absent| absent.reason()),
        "health": snapshot.health.as_ref().map(health),
        "uptimeMs": uptime_ms(),
        "diskIo": hadal_shard::IoBackend::describe(),
        "software": status.map(|status| &status.software),
        "cluster": status.map(|status| status.info.cluster_id.to_string()),
        "pool": status.map(|status| status.info.block_pool_id.to_string()),
        "active": snapshot.active,
        "epoch": stats.map(|stats| stats.epoch.0).filter(|epoch| *epoch > 0),
        "leaseLeftMs": stats.and_then(|stats| stats.lease_left_ms),
        "safeMode": local.filter(|local| local.stats.safe_mode).map(|local| json!({
            "message": local.safe_mode,
            "safe": local.stats.safe_blocks,
            "total": local.stats.total_blocks,
        })),
        "upgrade": stats.and_then(|stats| {
            stats.upgrade.map(|upgrade| json!({
                "startedMs": upgrade.started_ms,
                "hasImage": stats.has_rollback_image,
            }))
        }),
        "import": fs.import.as_deref().map(import),
        "capacity": {
            "total": fs.capacity,
            "used": fs.used,
            "remaining": fs.remaining,
        },
        "blocks": stats.map(|stats| json!({
            "total": fs.blocks,
            "missing": knows_redundancy(stats).then_some(stats.missing),
            "underReplicated": knows_redundancy(stats).then_some(stats.under_replicated),
            "corrupt": stats.corrupt,
            "copying": stats.pending_replication,
            "deleting": stats.pending_deletion,
        })),
        "groups": stats.map(|stats| groups(&stats.groups, knows_redundancy(stats))),
        "files": stats.map(|stats| json!({
            "inodes": stats.inodes,
            "open": stats.open_files,
            "inRecovery": stats.leases_in_recovery,
            "recovered": stats.leases_recovered,
        })),
        "memory": fs.tree_bytes + fs.map_bytes,
        "edits": stats.map(|stats| json!({
            "written": stats.last_written.0,
            "committed": stats.committed.0,
            "image": stats.last_checkpoint.0,
            "behind": stats.behind_txids,
            "behindMs": stats.behind_ms,
        })),
        "datanodes": {
            "live": count_in(nodes, &[DatanodeState::Live]),
            "down": count_in(nodes, &[DatanodeState::Stale]) + absent.len() as u64,
            "dead": count_dead(nodes),
            "leaving": count_in(nodes, &[
                DatanodeState::Decommissioning,
                DatanodeState::Decommissioned,
                DatanodeState::EnteringMaintenance,
                DatanodeState::InMaintenance,
            ]),
            "failedVolumes": failed,
        },
        "namenodes": namenodes(snapshot),
        "journalnodes": snapshot.journalnodes.iter().map(|seen| journalnode(snapshot, seen)).collect::<Vec<_>>(),
        "changes": snapshot.changes,
        "availabilityZones": availability_zones(snapshot),
    })
}

fn availability_zones(snapshot: &Snapshot) -> Option<Value> {
    let outlook = snapshot.zone_outlook()?;
    let zones = outlook.losses.iter().map(
        |it| json!({ "name": it.zone, "quorum": it.keeps_quorum, "namenode": it.keeps_namenode }),
    );
    Some(json!({
        "data": outlook.keeps_data,
        "zones": Value::from_iter(zones),
    }))
}

fn health(health: &Assessment) -> Value {
    let findings = health.findings().map(|(level, it)| {
        json!({ "level": level, "kind": it.kind.label(), "check": it.check, "detail": it.detail, "remedy": it.remedy })
    });
    json!({ "healthy": health.is_healthy(), "findings": Value::from_iter(findings) })
}

/// Returns the DataNodes as `hadal status` sees them if possible, and the IDs of those that have
/// been down since before the active NameNode started.
fn known_datanodes(snapshot: &Snapshot) -> (&[DatanodeStatus], &[String]) {
    match snapshot.active_report() {
        Some(report) => (&report.datanodes, &report.absent),
        None => (&snapshot.report.nodes, &[]),
    }
}

/// Stands in for a DataNode of which only the ID is known.
fn absent_datanode(name: &str) -> DatanodeStatus {
    DatanodeStatus {
        uuid: Default::default(),
        name: name.to_owned(),
        address: ([0; 4], 0).into(),
        http_address: Default::default(),
        rack: String::new(),
        state: DatanodeState::Stale,
        last_contact_ms: u64::MAX,
        streams: 0,
        failed_volumes: 0,
        storages: Vec::new(),
        software: String::new(),
        held_up: Vec::new(),
        shards: 0,
        slow: Vec::new(),
        host_name: String::new(),
        replicas: 0,
        impairments: Vec::new(),
        health: None,
        last_report_ms: None,
    }
}

fn groups(stats: &GroupStats, is_counted: bool) -> Value {
    json!({
        "striped": stats.striped,
        "converted": stats.converted,
        "converting": stats.converting,
        "lowRedundancy": is_counted.then_some(stats.low_redundancy),
        "endangered": is_counted.then_some(stats.endangered),
        "missing": is_counted.then_some(stats.missing),
        "unverified": stats.unverified,
    })
}

fn namenodes(snapshot: &Snapshot) -> Vec<Value> {
    let local = json!({
        "name": snapshot.member.name,
        "page": snapshot.member.page(),
        "state": match &snapshot.local {
            Ok(_) => snapshot.state().to_string(),
            Err(_) => "starting".into(),
        },
    });
    let peers = snapshot.peers.iter().map(|seen| {
        let state = match &seen.reply {
            Ok(HaState::Initializing) => "starting".into(),
            Ok(state) => state.to_string(),
            Err(_) => "silent".into(),
        };
        json!({
            "name": seen.member.name,
            "page": seen.member.page(),
            "state": state,
            "why": seen.reply.as_ref().err(),
        })
    });
    let mut all: Vec<Value> = std::iter::once(local).chain(peers).collect();
    all.sort_by_key(|node| node["name"].to_string());
    all
}

fn journalnode(snapshot: &Snapshot, seen: &PollResult<JournalStats>) -> Value {
    let name = &seen.member.name;
    let lags = snapshot
        .local
        .as_ref()
        .map(|local| &local.stats.journal_lag);
    let behind = lags.ok().and_then(|lags| {
        let mut lags = lags.iter();
        lags.find(|lag| lag.name == *name)?.behind
    });
    let stats = seen.reply.as_ref().ok();
    json!({
        "name": name,
        "page": seen.member.page(),
        "why": seen.reply.as_ref().err(),
        "behind": behind,
        "epoch": stats.map(|stats| stats.promised.0),
        "committed": stats.map(|stats| stats.committed.0),
        "votes": stats.map(|stats| !stats.learner),
        "segments": stats.map(|stats| stats.segments.len()),
    })
}

/// Builds one page of the DataNode list.
pub(crate) fn datanodes(snapshot: &Snapshot, query: &Query) -> Value {
    let (known, absent) = known_datanodes(snapshot);
    let absent = Vec::from_iter(absent.iter().map(|name| absent_datanode(name)));
    let nodes = || known.iter().chain(&absent);
    let (found, count) = query.select(nodes());
    let rows: Vec<Value> = found.into_iter().map(datanode).collect();
    let filters = json!({
        "state": tally(nodes().flat_map(conditions)),
        "rack": tally(nodes().map(|node| &*node.rack)),
        "version": tally(nodes().map(|node| &*node.software)),
    });
    json!({ "count": count, "all": nodes().count(), "rows": rows, "filters": filters })
}

/// Counts how often each value occurs. Empty values are unknown, and are skipped.
fn tally<'a>(values: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, u64> {
    let mut counts = BTreeMap::new();
    for value in values.filter(|it| !it.is_empty()) {
        *counts.entry(value).or_default() += 1;
    }
    counts
}

fn datanode(node: &DatanodeStatus) -> Value {
    let space = node.space();
    let volumes = node.storages.iter().map(|storage| {
        json!({
            "id": storage.storage.to_string(),
            "type": storage.storage_type.hdfs_name(),
            "failed": storage.failed,
            "capacity": storage.capacity,
            "used": storage.used,
            "remaining": storage.remaining,
            "blocks": storage.blocks,
        })
    });
    let is_known = node.last_contact_ms != u64::MAX;
    let if_known = |text: String| if is_known { text } else { String::new() };
    json!({
        "name": node.name,
        "address": if_known(node.address.to_string()),
        "host": if_known(node.host()),
        "page": node.http_address.to_string(),
        "rack": node.rack,
        "state": hadal_health::checks::label(node.state),
        "contactMs": is_known.then_some(node.last_contact_ms),
        "streams": node.streams,
        "failedVolumes": node.failed_volumes,
        "software": node.software,
        "heldUp": node.held_up,
        "slow": node.slow,
        "health": node.health.map(|it| it.label()),
        "impairments": node.impairments.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "capacity": space.capacity,
        "used": space.used,
        "remaining": space.remaining,
        "blocks": space.blocks,
        "volumes": volumes.collect::<Vec<_>>(),
    })
}

/// Builds one page of the open file list.
pub(crate) fn open_files(files: &[OpenFile], next: Option<InodeId>) -> Value {
    let rows = files.iter().map(|file| {
        let state = match file.holder {
            NAMENODE_HOLDER | IMPORT_HOLDER => "recovering",
            TRUNCATE_HOLDER => "truncating",
            _ => "writing",
        };
        json!({"path": file.path, "holder": file.holder.to_string(), "state": state})
    });
    json!({
        "files": rows.collect::<Vec<_>>(),
        "next": next.map(|next| next.0),
    })
}

/// Lists the activity of each thread during the last interval, busiest first. `local` is this
/// NameNode's name.
pub(crate) fn threads(local: &str, work: &ThreadActivity) -> Value {
    let rows = work.loads.iter().take(THREADS_MAX).map(|(thread, load)| {
        let name = thread.strip_prefix(local).unwrap_or(thread).trim_start();
        // These are the thread names that `hadal-launcher` gives to the network shards.
        let shard = match name {
            FIRST_THREAD => Some(0),
            name => name
                .strip_prefix("net")
                .and_then(|shard| shard.parse().ok()),
        };
        let mut requests = work.requests.iter();
        let requests = requests.find(|(known, _)| Some(*known) == shard);
        json!({
            "name": name,
            "load": load,
            "requests": requests.map(|(_, rate)| rate),
        })
    });
    rows.collect()
}

/// Lists client call counts and latencies since the NameNode started, most frequent call first.
pub(crate) fn calls(calls: &[CallTimes]) -> Value {
    let mut calls: Vec<&CallTimes> = calls.iter().collect();
    calls.sort_by_key(|call| std::cmp::Reverse(call.count()));
    let rows = calls.into_iter().map(|call| {
        json!({
            "name": call.name,
            "count": call.count(),
            "averageUs": call.total_us as f64 / call.count().max(1) as f64,
            "medianUs": quantile(&call.buckets, 0.5),
            "slowUs": quantile(&call.buckets, 0.99),
        })
    });
    rows.collect()
}
