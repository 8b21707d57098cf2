//! The NameNode's JMX beans.

use super::{Process, QueryParams, activity, jvm, share, started_ms};
use crate::snapshot::{LocalState, Snapshot, count_dead, count_in, knows_redundancy};
use hadal_proto::activity::Timing;
use hadal_proto::admin::{CallTimes, DatanodeState, DatanodeStatus, NamenodeStats};
use hadal_proto::import::ImportPhase;
use hadal_types::HaState;
use serde_json::{Map, Value, json};

const CLASS: &str = "org.apache.hadoop.hdfs.server.namenode.FSNamesystem";

pub(crate) fn beans(process: &Process, snapshot: &Snapshot, query: &QueryParams) -> Vec<Value> {
    let host = snapshot.member.address.host();
    let mut beans = jvm(process, "NameNode", &host);
    beans.push(status(snapshot));
    if let Ok(local) = &snapshot.local {
        beans.extend([
            namesystem(snapshot, &local.stats, &host),
            namesystem_state(snapshot, &local.stats),
            bean(
                "ReplicatedBlocksState",
                CLASS,
                replicated_blocks(snapshot, &local.stats),
            ),
            bean("ECBlockGroupsState", CLASS, block_groups(&local.stats)),
        ]);
        // This bean lists every DataNode.
        if query.wants("Hadoop:service=NameNode,name=NameNodeInfo") {
            beans.push(info(process, snapshot, local));
        }
        beans.extend([
            activity::namenode(&host, &local.stats),
            rpc(snapshot, &local.stats, &host),
            rpc_detailed(snapshot, &local.stats.calls, &host),
        ]);
    }
    beans
}

fn bean(name: &str, class: &str, attributes: Value) -> Value {
    let name = format!("Hadoop:service=NameNode,name={name}");
    super::bean(&name, class, attributes)
}

fn status(snapshot: &Snapshot) -> Value {
    let last = snapshot.changes.iter().rev();
    let mut last =
        last.filter(|change| [&change.active, &change.before].contains(&&snapshot.member.name));
    let attributes = json!({
        "State": snapshot.state().to_string(),
        "NNRole": "NameNode",
        "HostAndPort": snapshot.member.address.to_string(),
        "SecurityEnabled": snapshot.profile.kerberos,
        "LastHATransitionTime": last.next().map(|change| change.at_ms),
    });
    let class = "org.apache.hadoop.hdfs.server.namenode.NameNode";
    bean("NameNodeStatus", class, attributes)
}

/// Returns the attributes shared by `FSNamesystem` and `FSNamesystemState`.
fn counts(snapshot: &Snapshot, stats: &NamenodeStats) -> Map<String, Value> {
    let (fs, nodes) = (&snapshot.report.stats, &snapshot.report.nodes);
    let in_service = nodes.iter().filter(|node| is_alive(node));
    let load: u64 = in_service.clone().map(|node| u64::from(node.streams)).sum();
    let failed: u64 = nodes
        .iter()
        .map(|node| u64::from(node.failed_volumes))
        .sum();
    let retired = nodes.iter().filter(|it| snapshot.report.is_retired(it));
    let attributes = json!({
        "CapacityTotal": fs.capacity,
        "CapacityUsed": fs.used,
        "CapacityRemaining": fs.remaining,
        "TotalLoad": load,
        "BlocksTotal": fs.blocks,
        "FilesTotal": stats.inodes,
        "NumEncryptionZones": stats.encryption_zones,
        "PendingReplicationBlocks": stats.pending_replication,
        "PendingReconstructionBlocks": stats.pending_replication,
        "UnderReplicatedBlocks": if_counted(stats, stats.under_replicated),
        "LowRedundancyBlocks": if_counted(stats, stats.under_replicated),
        "PendingDeletionBlocks": stats.pending_deletion,
        "NumLiveDataNodes": in_service.count(),
        "NumDeadDataNodes": count_dead(nodes),
        "NumDecomLiveDataNodes": count_in(nodes, &[DatanodeState::Decommissioned]),
        "NumDecomDeadDataNodes": (snapshot.state() == HaState::Active).then(|| retired.count()),
        "NumDecommissioningDataNodes": count_in(nodes, &[DatanodeState::Decommissioning]),
        "NumInMaintenanceLiveDataNodes": count_in(nodes, &[DatanodeState::InMaintenance]),
        "NumInMaintenanceDeadDataNodes": count_in(nodes, &[DatanodeState::DeadInMaintenance]),
        "NumEnteringMaintenanceDataNodes": count_in(nodes, &[DatanodeState::EnteringMaintenance]),
        "VolumeFailuresTotal": failed,
        "NumStaleStorages": stats.inventory.map(|it| it.stale_storages),
        "TotalSyncCount": stats.activity.map(|it| it.syncs.count),
    });
    match attributes {
        Value::Object(attributes) => attributes,
        _ => unreachable!("the value was built as an object above"),
    }
}

fn if_counted(stats: &NamenodeStats, count: u64) -> Option<u64> {
    knows_redundancy(stats).then_some(count)
}

fn is_alive(node: &DatanodeStatus) -> bool {
    node.state.is_alive()
}

fn namesystem(snapshot: &Snapshot, stats: &NamenodeStats, host: &str) -> Value {
    let fs = &snapshot.report.stats;
    let gigabytes = |bytes: u64| (bytes as f64 / f64::from(1 << 30)).round();
    let mut all = counts(snapshot, stats);
    let extra = json!({
        "tag.Context": "dfs",
        "tag.HAState": snapshot.state().to_string(),
        "tag.Hostname": host,
        "MissingBlocks": if_counted(stats, stats.missing),
        "CorruptBlocks": stats.corrupt,
        "ExcessBlocks": stats.inventory.and_then(|it| if_counted(stats, it.excess_blocks)),
        "PostponedMisreplicatedBlocks": stats.postponed,
        "PendingDataNodeMessageCount": stats.pending_datanode_messages,
        "StaleDataNodes": count_in(&snapshot.report.nodes, &[DatanodeState::Stale]),
        "LastWrittenTransactionId": stats.last_written.0,
        "TransactionsSinceLastCheckpoint": stats.last_applied.0.saturating_sub(stats.last_checkpoint.0),
        "MillisSinceLastLoadedEdits": stats.behind_ms,
        "CapacityTotalGB": gigabytes(fs.capacity),
        "CapacityUsedGB": gigabytes(fs.used),
        "CapacityRemainingGB": gigabytes(fs.remaining),
        "CapacityUsedNonDFS": non_dfs_used(snapshot),
        "NumFilesUnderConstruction": stats.open_files,
        "TotalFiles": stats.inodes,
        // Hadoop's Router requires this. No path ever waits, because blocks move without a request.
        "PendingSPSPaths": 0,
        "SnapshottableDirectories": stats.inventory.map(|it| it.snapshottable_directories),
        "Snapshots": stats.inventory.map(|it| it.snapshots),
    });
    for part in [
        extra,
        replicated_blocks(snapshot, stats),
        block_groups(stats),
    ] {
        if let Value::Object(part) = part {
            all.extend(part);
        }
    }
    bean("FSNamesystem", "FSNamesystem", Value::Object(all))
}

/// Returns the counters for blocks without the groups, which HDFS reports separately.
fn replicated_blocks(snapshot: &Snapshot, stats: &NamenodeStats) -> Value {
    let groups = &stats.groups;
    json!({
        "LowRedundancyReplicatedBlocks": if_counted(stats, stats.under_replicated.saturating_sub(groups.low_redundancy)),
        "CorruptReplicatedBlocks": if_counted(stats, stats.corrupt.saturating_sub(groups.corrupt)),
        "MissingReplicatedBlocks": if_counted(stats, stats.missing.saturating_sub(groups.missing)),
        "PendingDeletionReplicatedBlocks": if_counted(stats, stats.pending_deletion.saturating_sub(groups.pending_deletion)),
        "TotalReplicatedBlocks": snapshot.report.stats.blocks.saturating_sub(groups.striped),
    })
}

fn block_groups(stats: &NamenodeStats) -> Value {
    let groups = &stats.groups;
    json!({
        "LowRedundancyECBlockGroups": if_counted(stats, groups.low_redundancy),
        "HighestPriorityLowRedundancyECBlocks": if_counted(stats, groups.endangered),
        "CorruptECBlockGroups": if_counted(stats, groups.corrupt),
        "MissingECBlockGroups": if_counted(stats, groups.missing),
        "PendingDeletionECBlocks": if_counted(stats, groups.pending_deletion),
        "TotalECBlockGroups": groups.striped + groups.converted,
    })
}

fn non_dfs_used(snapshot: &Snapshot) -> u64 {
    let fs = &snapshot.report.stats;
    fs.capacity.saturating_sub(fs.used + fs.remaining)
}

fn namesystem_state(snapshot: &Snapshot, stats: &NamenodeStats) -> Value {
    let mut all = counts(snapshot, stats);
    let state = if stats.safe_mode {
        "safeMode"
    } else {
        "Operational"
    };
    all.insert("FSState".into(), state.into());
    let stale = count_in(&snapshot.report.nodes, &[DatanodeState::Stale]);
    all.insert("NumStaleDataNodes".into(), stale.into());
    all.insert("MaxObjects".into(), 0.into());
    bean("FSNamesystemState", CLASS, Value::Object(all))
}

/// Builds the `NameNodeInfo` bean. As in HDFS, some attributes are strings that contain JSON.
fn info(process: &Process, snapshot: &Snapshot, local: &LocalState) -> Value {
    let (fs, stats) = (&snapshot.report.stats, &local.stats);
    let nodes = |predicate: &dyn Fn(&DatanodeStatus) -> bool| {
        let nodes = snapshot.report.nodes.iter().filter(|node| predicate(node));
        let nodes: Map<String, Value> = nodes.map(|node| node_info(node, snapshot)).collect();
        Value::Object(nodes).to_string()
    };
    let live = snapshot.report.nodes.iter().filter(|it| is_alive(it));
    let pool_used: u64 = live.map(|it| it.space().pool_used).sum();
    let is_import_open = fs
        .import
        .as_ref()
        .is_some_and(|it| it.info.phase == ImportPhase::Open);
    let software = &local.status.software;
    let attributes = json!({
        "Total": fs.capacity,
        "Used": fs.used,
        "Free": fs.remaining,
        "NonDfsUsedSpace": non_dfs_used(snapshot),
        "PercentUsed": share(fs.used, fs.capacity),
        "PercentRemaining": share(fs.remaining, fs.capacity),
        "BlockPoolUsedSpace": pool_used,
        "PercentBlockPoolUsed": share(pool_used, fs.capacity),
        "CacheCapacity": 0,
        "CacheUsed": 0,
        "UpgradeFinalized": stats.upgrade.is_none() && !is_import_open,
        "RollingUpgradeStatus": stats.upgrade.map(|upgrade| json!({
            "blockPoolId": local.status.info.block_pool_id.to_string(),
            "startTime": upgrade.started_ms,
            "finalizeTime": 0,
            "createdRollbackImages": stats.has_rollback_image,
        })),
        "BlockPoolId": local.status.info.block_pool_id.to_string(),
        "ClusterId": local.status.info.cluster_id.to_string(),
        "Version": software,
        "SoftwareVersion": software,
        "Safemode": local.safe_mode,
        "TotalBlocks": fs.blocks,
        "NumberOfMissingBlocks": if_counted(stats, stats.missing),
        "Threads": process.usage.threads,
        "NNStartedTimeInMillis": started_ms(&process.usage),
        "LiveNodes": nodes(&is_alive),
        "DeadNodes": nodes(&|node| node.state.is_dead()),
        "DecomNodes": nodes(&|node| node.state == DatanodeState::Decommissioning),
        "EnteringMaintenanceNodes": nodes(&|node| node.state == DatanodeState::EnteringMaintenance),
        "JournalTransactionInfo": json!({
            "LastAppliedOrWrittenTxId": stats.last_applied.0.to_string(),
            "MostRecentCheckpointTxId": stats.last_checkpoint.0.to_string(),
        }).to_string(),
    });
    let mut info = bean("NameNodeInfo", CLASS, attributes);
    if stats.upgrade.is_none() {
        // As in HDFS, this means that no upgrade is in progress.
        info["RollingUpgradeStatus"] = Value::Null;
    }
    info
}

fn node_info(node: &DatanodeStatus, snapshot: &Snapshot) -> (String, Value) {
    let space = node.space();
    let is_decommissioned =
        node.state == DatanodeState::Decommissioned || snapshot.report.is_retired(node);
    let state = match node.state {
        DatanodeState::Decommissioning => "Decommission In Progress",
        _ if is_decommissioned => "Decommissioned",
        DatanodeState::EnteringMaintenance => "Entering Maintenance",
        state if state.is_in_maintenance() => "In Maintenance",
        _ => "In Service",
    };
    let mut value = json!({
        "infoAddr": node.http_address.to_string(),
        "xferaddr": node.address,
        "lastContact": node.last_contact_ms / 1000,
        "usedSpace": space.used,
        "adminState": state,
        "nonDfsUsedSpace": space.capacity.saturating_sub(space.used + space.remaining),
        "capacity": space.capacity,
        "numBlocks": node.replicas,
        "version": node.software,
        "used": space.used,
        "remaining": space.remaining,
        "blockPoolUsed": space.pool_used,
        "blockPoolUsedPercent": share(space.pool_used, space.capacity),
        "volfails": node.failed_volumes,
        "decommissioned": is_decommissioned,
    });
    if snapshot.member.https {
        value["infoSecureAddr"] = node.http_address.to_string().into();
    }
    (node.name.clone(), value)
}

fn timing(call: &CallTimes) -> Timing {
    Timing {
        count: call.count(),
        total_us: call.total_us,
    }
}

fn rpc(snapshot: &Snapshot, stats: &NamenodeStats, host: &str) -> Value {
    let port = snapshot.member.address.port();
    let class = format!("RpcActivityForPort{port}");
    let mut all = json!({"tag.port": port.to_string(), "tag.Context": "rpc", "tag.Hostname": host});
    if let Some(queue) = &stats.call_queue {
        let mut processing = Timing::default();
        stats.calls.iter().for_each(|it| processing += timing(it));
        // Calls are timed from their arrival.
        processing.total_us = processing.total_us.saturating_sub(queue.waits.total_us);
        all["CallQueueLength"] = queue.length.into();
        activity::add_rate(&mut all, "RpcQueueTime", queue.waits);
        activity::add_rate(&mut all, "RpcProcessingTime", processing);
    }
    bean(&class, &class, all)
}

fn rpc_detailed(snapshot: &Snapshot, calls: &[CallTimes], host: &str) -> Value {
    let port = snapshot.member.address.port();
    let class = format!("RpcDetailedActivityForPort{port}");
    let mut all =
        json!({"tag.port": port.to_string(), "tag.Context": "rpcdetailed", "tag.Hostname": host});
    for call in calls {
        activity::add_rate(&mut all, &call.name, timing(call));
    }
    bean(&class, &class, all)
}
