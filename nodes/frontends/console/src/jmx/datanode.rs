//! The DataNode's JMX beans.

use super::{Process, activity, bean, jvm};
use crate::options::Member;
use hadal_proto::activity::DatanodeActivity;
use hadal_proto::admin::ReportTimes;
use hadal_proto::transfer::DatanodeInfo;
use serde_json::{Map, Value, json};

pub(crate) fn beans(
    process: &Process,
    local: &Member,
    host: &str,
    info: Option<&DatanodeInfo>,
    (counters, times): &(DatanodeActivity, Vec<(String, ReportTimes)>),
    kerberos: bool,
) -> Vec<Value> {
    let mut beans = jvm(process, "DataNode", host);
    if let Some(info) = info {
        beans.extend([
            dataset(info, host),
            node(local, info, host, kerberos),
            activity::datanode(host, local.address.port(), info, counters, times),
        ]);
    }
    beans
}

fn dataset(info: &DatanodeInfo, host: &str) -> Value {
    let sum = |part: fn(&hadal_proto::datanode::StorageReport) -> u64| {
        let volumes = info.volumes.iter();
        volumes.map(|volume| part(&volume.report)).sum::<u64>()
    };
    let dirs: Vec<&str> = info.volumes.iter().map(|volume| &*volume.dir).collect();
    let attributes = json!({
        "tag.Context": "FSDatasetState",
        "tag.StorageInfo": format!("FSDataset{{dirpath='[{}]'}}", dirs.join(", ")),
        "tag.Hostname": host,
        "Capacity": sum(|report| report.capacity),
        "DfsUsed": sum(|report| report.used),
        "Remaining": sum(|report| report.remaining),
        "NumFailedVolumes": info.failed.len(),
        "CacheUsed": 0,
        "CacheCapacity": 0,
    });
    let name = "Hadoop:service=DataNode,name=FSDatasetState";
    bean(name, "FSDatasetState", attributes)
}

/// Builds the `DataNodeInfo` bean. As in HDFS, some attributes are strings that contain JSON.
fn node(local: &Member, info: &DatanodeInfo, host: &str, kerberos: bool) -> Value {
    let served = info.namenodes.iter();
    let namenodes: Map<String, Value> = served
        .map(|served| (served.name.clone(), served.pool.to_string().into()))
        .collect();
    let served = info.namenodes.iter();
    let actors = served.map(|served| {
        let state = match (served.registered, served.active) {
            (false, _) => "Unknown",
            (true, true) => "active",
            (true, false) => "standby",
        };
        json!({
            "NamenodeAddress": served.name,
            "NamenodeHaState": state,
            "BlockPoolID": served.pool.to_string(),
            "ActorState": if served.registered { "RUNNING" } else { "CONNECTING" },
        })
    });
    let volumes = info.volumes.iter().map(|volume| {
        let report = &volume.report;
        let value = json!({
            "numBlocks": report.blocks,
            "usedSpace": report.used,
            "freeSpace": report.remaining,
            "reservedSpace": volume.reserved,
            "reservedSpaceForReplicas": volume.reserved_for_replicas,
            "storageType": report.storage_type.hdfs_name(),
        });
        (volume.dir.clone(), value)
    });
    let volumes: Map<String, Value> = volumes.collect();
    let attributes = json!({
        "XceiverCount": info.streams,
        "XmitsInProgress": info.copies,
        "SoftwareVersion": info.software,
        "Version": info.software,
        "DataPort": local.address.port().to_string(),
        "HttpPort": local.http.as_ref().map(|http| http.port().to_string()),
        "DatanodeHostname": host,
        "ClusterId": info.namespace.cluster_id.to_string(),
        "NamenodeAddresses": Value::Object(namenodes).to_string(),
        "BPServiceActorInfo": Value::Array(actors.collect()).to_string(),
        "VolumeInfo": Value::Object(volumes).to_string(),
        "SecurityEnabled": kerberos,
    });
    let class = "org.apache.hadoop.hdfs.server.datanode.DataNode";
    bean(
        "Hadoop:service=DataNode,name=DataNodeInfo",
        class,
        attributes,
    )
}
