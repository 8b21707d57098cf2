//! The NameNode's JMX beans.

use super::{QueryParams, activity, process, share, started_ms};
use crate::process::Usage;
use crate::snapshot::{LocalState, Snapshot, count_dead, count_in};
use hadal_proto::admin::{CallTimes, DatanodeState, DatanodeStatus, NamenodeStats};
use serde_json::{Map, Value, json};

const CLASS: &str = "org.apache.hadoop.hdfs.server.namenode.FSNamesystem";

pub(crate) fn beans(snapshot: &Snapshot, kerberos: bool, query: &QueryParams) -> Vec<Value> {
    let host = snapshot.member.address.host();
    let mut beans = process("NameNode", &host);
    beans.push(status(snapshot, kerberos));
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
            beans.push(info(snapshot, local));
        }
        beans.extend([
            activity::namenode(&host, &local.stats),
            rpc(snapshot, &local.stats.calls, &host),
            rpc_detailed(snapshot, &local.stats.calls, &host),
        ]);
    }
    beans
}

fn bean(name: &str, class: &str, attributes: Value) -> Value {
    let name = format!("Hadoop:service=NameNode,name={name}");
    super::bean(&name, class, attributes)
}

fn status(snapshot: &Snapshot, kerberos: bool) -> Value {
    let last = snapshot.changes.iter().rev();
    let mut last = last.filter(|change| change.active == snapshot.member.name);
    let attributes = json!({
        "State": snapshot.state().to_string(),
        "NNRole": "NameNode",
        "HostAndPort": snapshot.member.address.to_string(),
        "SecurityEnabled": kerberos,
        "LastHATransitionTime": last.next().map_or(0, |change| change.at_ms),
        "BytesWithFutureGenerationStamps": 0,
        "SlowPeersReport": null,
        "SlowDisksReport": null,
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
        "UnderReplicatedBlocks": stats.under_replicated,
        "LowRedundancyBlocks": stats.under_replicated,
        "ScheduledReplicationBlocks": stats.pending_replication,
        "PendingDeletionBlocks": stats.pending_deletion,
        "NumLiveDataNodes": in_service.count(),
        "NumDeadDataNodes": count_dead(nodes),
        "NumDecomLiveDataNodes": count_in(nodes, &[DatanodeState::Decommissioned]),
        "NumDecomDeadDataNodes": nodes.iter().filter(|it| snapshot.report.is_retired(it)).count(),
        "NumDecommissioningDataNodes": count_in(nodes, &[DatanodeState::Decommissioning]),
        "NumInMaintenanceLiveDataNodes": count_in(nodes, &[DatanodeState::InMaintenance]),
        "NumInMaintenanceDeadDataNodes": count_in(nodes, &[DatanodeState::DeadInMaintenance]),
        "NumEnteringMaintenanceDataNodes": count_in(nodes, &[DatanodeState::EnteringMaintenance]),
        "VolumeFailuresTotal": failed,
        "EstimatedCapacityLostTotal": 0,
        "NumStaleStorages": 0,
        "TotalSyncCount": stats.activity.map(|it| it.syncs.count),
    });
    match attributes {
        Value::Object(attributes) => attributes,
        _ => unreachable!("the value was built as an object above"),
    }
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
        "MissingBlocks": stats.missing,
        "MissingReplOneBlocks": 0,
        "CorruptBlocks": stats.corrupt,
        "ExcessBlocks": 0,
        "PostponedMisreplicatedBlocks": stats.postponed,
        "PendingDataNodeMessageCount": stats.pending_datanode_messages,
        "StaleDataNodes": count_in(&snapshot.report.nodes, &[DatanodeState::Stale]),
        "ExpiredHeartbeats": 0,
        "LastWrittenTransactionId": stats.last_written.0,
        "TransactionsSinceLastCheckpoint": stats.last_applied.0.saturating_sub(stats.last_checkpoint.0),
        "MillisSinceLastLoadedEdits": stats.behind_ms,
        "CapacityTotalGB": gigabytes(fs.capacity),
        "CapacityUsedGB": gigabytes(fs.used),
        "CapacityRemainingGB": gigabytes(fs.remaining),
        "CapacityUsedNonDFS": non_dfs_used(snapshot),
        "NumFilesUnderConstruction": stats.open_files,
        "NumActiveClients": stats.open_files,
        "BlockCapacity": fs.blocks,
        "TotalFiles": stats.inodes,
        "SnapshottableDirectories": 0,
        "Snapshots": 0,
        "LockQueueLength": 0,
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
        "LowRedundancyReplicatedBlocks": stats.under_replicated.saturating_sub(groups.low_redundancy),
        "CorruptReplicatedBlocks": stats.corrupt.saturating_sub(groups.corrupt),
        "MissingReplicatedBlocks": stats.missing.saturating_sub(groups.missing),
        "PendingDeletionReplicatedBlocks": stats.pending_deletion.saturating_sub(groups.pending_deletion),
        "TotalReplicatedBlocks": snapshot.report.stats.blocks.saturating_sub(groups.striped),
    })
}

fn block_groups(stats: &NamenodeStats) -> Value {
    let groups = &stats.groups;
    json!({
        "LowRedundancyECBlockGroups": groups.low_redundancy,
        "HighestPriorityLowRedundancyECBlocks": groups.endangered,
        "CorruptECBlockGroups": groups.corrupt,
        "MissingECBlockGroups": groups.missing,
        "PendingDeletionECBlocks": groups.pending_deletion,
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
    all.insert("FsLockQueueLength".into(), 0.into());
    all.insert("MaxObjects".into(), 0.into());
    bean("FSNamesystemState", CLASS, Value::Object(all))
}

/// Builds the `NameNodeInfo` bean. As in HDFS, some attributes are strings that contain JSON.
fn info(snapshot: &Snapshot, local: &LocalState) -> Value {
    let (fs, stats) = (&snapshot.report.stats, &local.stats);
    let nodes = |predicate: &dyn Fn(&DatanodeStatus) -> bool| {
        let nodes = snapshot.report.nodes.iter().filter(|node| predicate(node));
        let nodes: Map<String, Value> = nodes
            .map(|node| node_info(node, snapshot.member.https))
            .collect();
        Value::Object(nodes).to_string()
    };
    let software = &local.status.software;
    let attributes = json!({
        "Total": fs.capacity,
        "Used": fs.used,
        "Free": fs.remaining,
        "NonDfsUsedSpace": non_dfs_used(snapshot),
        "PercentUsed": share(fs.used, fs.capacity),
        "PercentRemaining": share(fs.remaining, fs.capacity),
        "BlockPoolUsedSpace": fs.used,
        "PercentBlockPoolUsed": share(fs.used, fs.capacity),
        "CacheCapacity": 0,
        "CacheUsed": 0,
        "UpgradeFinalized": true,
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
        "NumberOfMissingBlocks": stats.missing,
        "NumberOfMissingBlocksWithReplicationFactorOne": 0,
        "CorruptFilesCount": stats.missing,
        "Threads": Usage::now().threads,
        "NNStartedTimeInMillis": started_ms(&Usage::now()),
        "LiveNodes": nodes(&is_alive),
        "DeadNodes": nodes(&|node| node.state.is_dead()),
        "DecomNodes": nodes(&|node| node.state == DatanodeState::Decommissioning),
        "EnteringMaintenanceNodes": nodes(&|node| node.state == DatanodeState::EnteringMaintenance),
        "JournalTransactionInfo": json!({
            "LastAppliedOrWrittenTxId": stats.last_applied.0.to_string(),
            "MostRecentCheckpointTxId": stats.last_checkpoint.0.to_string(),
        }).to_string(),
    });
    bean("NameNodeInfo", CLASS, attributes)
}

fn node_info(node: &DatanodeStatus, https: bool) -> (String, Value) {
    let space = node.space();
    let state = match node.state {
        DatanodeState::Decommissioning => "Decommission In Progress",
        DatanodeState::Decommissioned => "Decommissioned",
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
        "blockPoolUsed": space.used,
        "blockPoolUsedPercent": share(space.used, space.capacity),
        "volfails": node.failed_volumes,
        "decommissioned": node.state == DatanodeState::Decommissioned,
    });
    if https {
        value["infoSecureAddr"] = node.http_address.to_string().into();
    }
    (node.name.clone(), value)
}

fn average_ms(total_us: u64, count: u64) -> f64 {
    match count {
        0 => 0.0,
        count => total_us as f64 / 1000.0 / count as f64,
    }
}

/// Builds the RPC activity bean. Queue time is reported as zero, because calls only wait in the
/// event loop and that time is counted as processing time.
fn rpc(snapshot: &Snapshot, calls: &[CallTimes], host: &str) -> Value {
    let port = snapshot.member.address.port();
    let count: u64 = calls.iter().map(CallTimes::count).sum();
    let total_us: u64 = calls.iter().map(|call| call.total_us).sum();
    let class = format!("RpcActivityForPort{port}");
    let attributes = json!({
        "tag.port": port.to_string(),
        "tag.Context": "rpc",
        "tag.Hostname": host,
        "RpcQueueTimeNumOps": count,
        "RpcQueueTimeAvgTime": 0.0,
        "RpcProcessingTimeNumOps": count,
        "RpcProcessingTimeAvgTime": average_ms(total_us, count),
        "CallQueueLength": 0,
    });
    bean(&class, &class, attributes)
}

fn rpc_detailed(snapshot: &Snapshot, calls: &[CallTimes], host: &str) -> Value {
    let port = snapshot.member.address.port();
    let class = format!("RpcDetailedActivityForPort{port}");
    let mut all = Map::new();
    all.insert("tag.port".into(), port.to_string().into());
    all.insert("tag.Context".into(), "rpcdetailed".into());
    all.insert("tag.Hostname".into(), host.into());
    for call in calls {
        let (name, count) = (&call.name, call.count());
        all.insert(format!("{name}NumOps"), count.into());
        let average = average_ms(call.total_us, count);
        all.insert(format!("{name}AvgTime"), average.into());
    }
    bean(&class, &class, Value::Object(all))
}
