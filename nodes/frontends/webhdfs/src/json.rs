//! Responses in HDFS's JSON format, with the same fields and types as HDFS's `JsonUtil` and its
//! documented schemas.

use crate::datanodes::Datanode;
use crate::erasure::status_policy;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use hadal_client::Capacity;
use hadal_client_core::{
    ContentSummary, FileChecksum, FileStatus, LocatedBlock, LocatedBlocks, ServerDefaults,
};
use hadal_hadoop::hdfs::{HOT_POLICY_ID, bytes_per_checksum, erasure_coding_label, host_of};
use hadal_http::exception::RemoteException;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::storage::{StoragePolicy, hdfs_names};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::{Value, json};

/// The type ID for CRC32C in HDFS's `DataChecksum`.
const CRC32C: u8 = 2;
/// The value reported for `io.file.buffer.size`. Hadal has no equivalent setting.
const FILE_BUFFER_BYTES: u32 = 4096;

/// An empty token, as encoded by `Token.encodeToUrlString`. HTTP readers do not need a block token.
const EMPTY_TOKEN: &str = "AAAAAA";

/// The outcome of an operation.
pub(crate) type Reply = Result<Response, RemoteException>;

/// Builds a response with a JSON body and the matching content type.
pub(crate) fn reply(value: &Value) -> Reply {
    Ok(([(CONTENT_TYPE, "application/json")], value.to_string()).into_response())
}

pub(crate) fn boolean(value: bool) -> Value {
    json!({"boolean": value})
}

pub(crate) fn path(path: &str) -> Value {
    json!({"Path": path})
}

pub(crate) fn location(url: &str) -> Value {
    json!({"Location": url})
}

/// Serializes a file status. `suffix` is the name relative to the requested path, and is empty for
/// the path itself.
pub(crate) fn file_status<'a>(status: &'a FileStatus, suffix: &'a str) -> impl Serialize + 'a {
    StatusFields { status, suffix }
}

/// Not a [`Value`], whose map would cost a listing two dozen allocations per entry.
struct StatusFields<'a> {
    status: &'a FileStatus,
    suffix: &'a str,
}

impl Serialize for StatusFields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (status, mut map) = (self.status, serializer.serialize_map(None)?);
        let policy = status.storage_policy.map_or(0, |policy| policy.tag());
        map.serialize_entry("accessTime", &status.accessed_ms)?;
        map.serialize_entry("blockSize", &status.block_size)?;
        map.serialize_entry("childrenNum", &status.children)?;
        map.serialize_entry("fileId", &status.inode.0.cast_signed())?;
        map.serialize_entry("group", &status.group)?;
        map.serialize_entry("length", &status.length)?;
        map.serialize_entry("modificationTime", &status.modified_ms)?;
        map.serialize_entry("owner", &status.owner)?;
        map.serialize_entry("pathSuffix", self.suffix)?;
        map.serialize_entry("permission", &format_args!("{:o}", status.permission))?;
        map.serialize_entry("replication", &status.replication)?;
        map.serialize_entry("storagePolicy", &policy)?;
        map.serialize_entry("type", if status.is_dir { "DIRECTORY" } else { "FILE" })?;
        let flags = [
            ("aclBit", status.has_acl),
            ("ecBit", status.ec_policy.is_some()),
            ("encBit", status.is_encrypted),
            ("snapshotEnabled", status.is_snapshottable),
        ];
        // HDFS omits these flags unless they are set.
        for (name, _) in flags.into_iter().filter(|it| it.1) {
            map.serialize_entry(name, &true)?;
        }
        if let Some(policy) = status.ec_policy {
            map.serialize_entry("ecPolicy", &policy.to_string())?;
            map.serialize_entry("ecPolicyObj", &status_policy(policy))?;
        }
        map.end()
    }
}

/// Serializes a file status with its full path, in the format used by GETTRASHROOTS.
pub(crate) fn trash_root(status: &FileStatus, path: &str) -> Value {
    json!({
        "access_time": status.accessed_ms,
        "block_replication": status.replication,
        "blocksize": status.block_size,
        "group": status.group,
        "isdir": status.is_dir,
        "length": status.length,
        "modification_time": status.modified_ms,
        "owner": status.owner,
        "path": path,
        "permission": format!("{:o}", status.permission),
    })
}

pub(crate) fn storage_policy(policy: StoragePolicy) -> Value {
    json!({
        "copyOnCreateFile": false,
        "creationFallbacks": hdfs_names(policy.creation_fallbacks()),
        "id": policy.tag(),
        "name": policy.hdfs_name(),
        "replicationFallbacks": hdfs_names(policy.replication_fallbacks()),
        "storageTypes": hdfs_names(&policy.distinct_types()),
    })
}

/// Serializes one page of a directory listing, without its entries.
pub(crate) fn directory_listing(remaining: u64) -> Value {
    json!({"DirectoryListing": {
        "partialListing": {"FileStatuses": {"FileStatus": []}},
        "remainingEntries": remaining,
    }})
}

/// Converts a quota to HDFS's representation, in which -1 means no quota.
fn quota(quota: Option<u64>) -> i64 {
    quota.map_or(-1, |quota| i64::try_from(quota).unwrap_or(i64::MAX))
}

/// Serializes the storage types that have a quota. HDFS omits the usage of the other types.
fn type_quotas(summary: &ContentSummary) -> Value {
    let limited = summary.types.iter().filter(|usage| usage.quota.is_some());
    let types = limited.map(|usage| {
        let figures = json!({"consumed": usage.consumed, "quota": quota(usage.quota)});
        (usage.storage_type.hdfs_name().to_owned(), figures)
    });
    Value::Object(types.collect())
}

pub(crate) fn content_summary(summary: &ContentSummary) -> Value {
    json!({"ContentSummary": {
        "directoryCount": summary.directories,
        "ecPolicy": erasure_coding_label(summary),
        "fileCount": summary.files,
        "length": summary.length,
        "quota": quota(summary.quota),
        "snapshotDirectoryCount": summary.in_snapshots.directories,
        "snapshotFileCount": summary.in_snapshots.files,
        "snapshotLength": summary.in_snapshots.length,
        "snapshotSpaceConsumed": summary.in_snapshots.space_consumed,
        "spaceConsumed": summary.space_consumed,
        "spaceQuota": quota(summary.space_quota),
        "typeQuota": type_quotas(summary),
    }})
}

pub(crate) fn quota_usage(summary: &ContentSummary) -> Value {
    json!({"QuotaUsage": {
        "fileAndDirectoryCount": summary.files + summary.directories,
        "quota": quota(summary.quota),
        "spaceConsumed": summary.space_consumed,
        "spaceQuota": quota(summary.space_quota),
        "typeQuota": type_quotas(summary),
    }})
}

pub(crate) fn server_defaults(defaults: &ServerDefaults, encrypt_data_transfer: bool) -> Value {
    json!({"FsServerDefaults": {
        "blockSize": defaults.block_size,
        "bytesPerChecksum": bytes_per_checksum(defaults),
        "checksumType": CRC32C,
        "defaultStoragePolicyId": HOT_POLICY_ID,
        "encryptDataTransfer": encrypt_data_transfer,
        "fileBufferSize": FILE_BUFFER_BYTES,
        "keyProviderUri": defaults.key_provider_uri,
        "replication": defaults.replication,
        "trashInterval": defaults.trash_interval_minutes(),
        "writePacketSize": defaults.packet_size,
    }})
}

pub(crate) fn fs_status(stats: &Capacity) -> Value {
    json!({"FsStatus": {
        "capacity": stats.total,
        "remaining": stats.available,
        "used": stats.used,
    }})
}

pub(crate) fn file_checksum(checksum: &FileChecksum) -> Value {
    json!({"FileChecksum": {
        "algorithm": checksum.algorithm,
        // HDFS appends four zero bytes that are not included in the length.
        "bytes": format!("{}00000000", checksum.hex()),
        "length": checksum.bytes.len(),
    }})
}

pub(crate) fn block_location(block: &LocatedBlock) -> Value {
    let each = |of: &dyn Fn(&ReplicaTarget) -> String| -> Vec<String> {
        block.locations.iter().map(of).collect()
    };
    json!({
        "cachedHosts": [],
        "corrupt": block.corrupt,
        "hosts": each(&ReplicaTarget::host),
        "length": block.block.length,
        "names": each(&|node| node.address.to_string()),
        "offset": block.offset,
        "storageTypes": each(&|node| node.storage_type.hdfs_name().into()),
        "topologyPaths": each(&|node| format!("{}/{}", node.rack, node.address)),
    })
}

/// Serializes everything but the list of blocks.
pub(crate) fn located_blocks(
    located: &LocatedBlocks,
    datanodes: &[Datanode],
    https: bool,
) -> Value {
    let last = located.last_block();
    let open = last.filter(|last| last.under_construction);
    let pool = &located.pool.0;
    let block = |block: &LocatedBlock| located_block(pool, block, datanodes, https);
    json!({"LocatedBlocks": {
        "fileLength": located.file_length - open.map_or(0, |open| open.block.length),
        "isLastBlockComplete": last.is_some() && open.is_none(),
        "isUnderConstruction": located.under_construction,
        "lastLocatedBlock": last.map(block),
        "locatedBlocks": [],
    }})
}

pub(crate) fn located_block(
    pool: &str,
    located: &LocatedBlock,
    datanodes: &[Datanode],
    https: bool,
) -> Value {
    let locations = located.locations.iter();
    let locations: Vec<Value> = locations
        .map(|target| {
            let known = datanodes.iter().find(|node| node.uuid == target.datanode);
            datanode_info(target, known, https)
        })
        .collect();
    let replicas = located.locations.iter();
    let types: Vec<&str> = replicas.map(|it| it.storage_type.hdfs_name()).collect();
    json!({
        "block": {
            "blockId": located.block.id.signed(),
            "blockPoolId": pool,
            "generationStamp": located.block.generation_stamp.0,
            "numBytes": located.block.length,
        },
        "blockToken": {"urlString": EMPTY_TOKEN},
        "cachedLocations": [],
        "isCorrupt": located.corrupt,
        "locations": locations,
        "startOffset": located.offset,
        "storageTypes": types,
    })
}

fn datanode_info(target: &ReplicaTarget, known: Option<&Datanode>, https: bool) -> Value {
    let port = known.map_or(0, |node| node.http.port());
    let (http_port, https_port) = if https { (0, port) } else { (port, 0) };
    let space = known.map(|node| node.space).unwrap_or_default();
    let mut info = json!({
        "adminState": "NORMAL",
        "blockPoolUsed": space.pool_used,
        "cacheCapacity": 0,
        "cacheUsed": 0,
        "capacity": space.capacity,
        "dfsUsed": space.pool_used,
        "hostName": target.host(),
        "infoPort": http_port,
        "infoSecurePort": https_port,
        "ipAddr": host_of(target.address.ip()),
        "ipcPort": 0,
        "lastBlockReportMonotonic": 0,
        "lastUpdateMonotonic": 0,
        "name": target.address,
        "networkLocation": target.rack,
        "remaining": space.remaining,
        "storageID": target.datanode.to_string(),
        "xceiverCount": known.map_or(0, |node| node.streams),
        "xferPort": target.address.port(),
    });
    if let Some(node) = known {
        info["lastUpdate"] = json!(node.contact_at_ms);
        if let Some(at_ms) = node.reported_at_ms {
            info["lastBlockReportTime"] = json!(at_ms);
        }
    }
    info
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::datanodes;
    use hadal_types::{
        Block, BlockId, BlockPoolId, DatanodeUuid, GenerationStamp, InodeId, StorageUuid,
    };

    /// Checks that an object has the fields that HDFS's schema requires, with the correct types.
    fn assert_schema(object: &Value, fields: &[(&str, &str)]) {
        for (name, kind) in fields {
            let value = &object[name];
            let has_expected_type = match *kind {
                "integer" => value.is_i64() || value.is_u64(),
                "string" => value.is_string(),
                "boolean" => value.is_boolean(),
                "array" => value.is_array(),
                "object" => value.is_object(),
                other => panic!("unknown type {other}"),
            };
            assert!(has_expected_type, "{name} is {value}, expected type {kind}");
        }
    }

    fn status() -> FileStatus {
        FileStatus {
            name: "a".into(),
            inode: InodeId(16_388),
            is_dir: false,
            length: 24_930,
            replication: 1,
            block_size: 33_554_432,
            modified_ms: 1_320_171_722_771,
            accessed_ms: 1_320_171_722_771,
            permission: 0o644,
            owner: "webuser".into(),
            group: "supergroup".into(),
            children: 0,
            under_construction: false,
            locations: None,
            has_acl: false,
            is_snapshottable: false,
            storage_policy: None,
            ec_policy: None,
            is_encrypted: false,
            encryption: None,
            version: None,
            digest: None,
            checksum_kind: None,
            has_lost_bytes: false,
        }
    }

    fn located() -> LocatedBlocks {
        let target = ReplicaTarget {
            datanode: DatanodeUuid(7),
            storage: StorageUuid(1),
            name: "dn1".into(),
            address: ([10, 0, 0, 7], 9866).into(),
            shards: 1,
            rack: "/r1".into(),
            storage_type: Default::default(),
            http_port: 0,
            host_name: "worker7".into(),
            is_restarting: false,
        };
        let block = LocatedBlock {
            block: Block {
                id: BlockId(3),
                generation_stamp: GenerationStamp(1001),
                length: 100,
            },
            offset: 0,
            locations: vec![target],
            corrupt: false,
            under_construction: false,
            lacks_members: false,
            corrupt_replicas: 0,
            token: hadal_proto::client::BlockToken::default(),
            group: None,
        };
        LocatedBlocks {
            pool: BlockPoolId("BP-1".into()),
            inode: InodeId(9),
            file_length: 100,
            under_construction: false,
            blocks: vec![block],
            is_readable: true,
            is_in_snapshot: false,
            tail: None,
            ec_policy: None,
            encryption: None,
        }
    }

    #[test]
    fn file_status_has_the_documented_fields() {
        let value = json!(file_status(&status(), "a.patch"));
        let fields = [
            ("accessTime", "integer"),
            ("blockSize", "integer"),
            ("childrenNum", "integer"),
            ("fileId", "integer"),
            ("group", "string"),
            ("length", "integer"),
            ("modificationTime", "integer"),
            ("owner", "string"),
            ("pathSuffix", "string"),
            ("permission", "string"),
            ("replication", "integer"),
            ("storagePolicy", "integer"),
            ("type", "string"),
        ];
        assert_schema(&value, &fields);
        assert_eq!(value["permission"], "644");
        assert_eq!(value["type"], "FILE");
        assert_eq!(value["pathSuffix"], "a.patch");
        let listing = directory_listing(2);
        let listing = &listing["DirectoryListing"];
        assert_eq!(listing["remainingEntries"], 2);
        let entries = &listing["partialListing"]["FileStatuses"]["FileStatus"];
        assert!(entries.is_array());
        assert_eq!(value["length"], 24_930);
    }

    #[test]
    fn summaries_have_the_documented_fields() {
        let summary = ContentSummary {
            directories: 2,
            files: 1,
            length: 24_930,
            space_consumed: 24_930,
            quota: None,
            space_quota: None,
            in_snapshots: Default::default(),
            types: Vec::new(),
            layout: None,
        };
        let common_fields = [
            ("quota", "integer"),
            ("spaceConsumed", "integer"),
            ("spaceQuota", "integer"),
            ("typeQuota", "object"),
        ];
        let content = &content_summary(&summary)["ContentSummary"];
        assert_schema(content, &common_fields);
        let counts = [("directoryCount", "integer"), ("fileCount", "integer")];
        assert_schema(content, &counts);
        assert_schema(content, &[("length", "integer"), ("ecPolicy", "string")]);
        assert_eq!(content["quota"], -1);
        let usage = &quota_usage(&summary)["QuotaUsage"];
        assert_schema(usage, &common_fields);
        assert_eq!(usage["fileAndDirectoryCount"], 3);
    }

    #[test]
    fn server_defaults_and_status_have_the_documented_fields() {
        let defaults = ServerDefaults {
            block_size: 1 << 27,
            bytes_per_checksum: 512,
            packet_size: 65_536,
            replication: 3,
            pool: BlockPoolId::default(),
            lease_soft_limit_ms: 60_000,
            trash_interval_ms: 0,
            key_provider_uri: String::new(),
        };
        let fields = [
            ("replication", "integer"),
            ("encryptDataTransfer", "boolean"),
            ("defaultStoragePolicyId", "integer"),
            ("writePacketSize", "integer"),
            ("fileBufferSize", "integer"),
            ("checksumType", "integer"),
            ("trashInterval", "integer"),
            ("keyProviderUri", "string"),
            ("blockSize", "integer"),
            ("bytesPerChecksum", "integer"),
        ];
        let reply = server_defaults(&defaults, true);
        assert_schema(&reply["FsServerDefaults"], &fields);
        assert_eq!(reply["FsServerDefaults"]["encryptDataTransfer"], true);
        let numbers = [
            ("used", "integer"),
            ("remaining", "integer"),
            ("capacity", "integer"),
        ];
        assert_schema(&fs_status(&Capacity::default())["FsStatus"], &numbers);
    }

    #[test]
    fn checksum_is_hex_encoded() {
        let checksum = FileChecksum {
            algorithm: "MD5-of-1MD5-of-512CRC32".into(),
            bytes: vec![0, 0x2f],
        };
        let expected = json!({"FileChecksum": {
            "algorithm": "MD5-of-1MD5-of-512CRC32",
            "bytes": "002f00000000",
            "length": 2,
        }});
        assert_eq!(file_checksum(&checksum), expected);
    }

    #[test]
    fn block_locations_have_the_documented_fields() {
        let location = &block_location(&located().blocks[0]);
        let fields = [
            ("cachedHosts", "array"),
            ("corrupt", "boolean"),
            ("hosts", "array"),
            ("length", "integer"),
            ("names", "array"),
            ("offset", "integer"),
            ("storageTypes", "array"),
            ("topologyPaths", "array"),
        ];
        assert_schema(location, &fields);
        assert_eq!(location["hosts"][0], "worker7");
        assert_eq!(location["names"][0], "10.0.0.7:9866");
        assert_eq!(location["topologyPaths"][0], "/r1/10.0.0.7:9866");
    }

    #[test]
    fn datanode_times_are_real_or_absent() {
        let target = &located().blocks[0].locations[0];
        let mut status = datanodes::tests::status("live", "10.0.0.7:9864");
        for known in [None, Datanode::of(&status)] {
            let info = datanode_info(target, known.as_ref(), false);
            assert_eq!(info.get("lastBlockReportTime"), None);
        }
        status.last_report_ms = Some(status.last_contact_ms + 5_000);
        let info = datanode_info(target, Datanode::of(&status).as_ref(), false);
        let time = |name: &str| info[name].as_u64().unwrap();
        assert_eq!(time("lastUpdate") - time("lastBlockReportTime"), 5_000);
    }

    #[test]
    fn located_blocks_have_the_fields_the_java_client_reads() {
        let located = located();
        let nodes = [Datanode::of(&datanodes::tests::status("live", "10.0.0.7:9864")).unwrap()];
        let value = located_blocks(&located, &nodes, false);
        let value = &value["LocatedBlocks"];
        let fields = [
            ("fileLength", "integer"),
            ("isLastBlockComplete", "boolean"),
            ("isUnderConstruction", "boolean"),
            ("lastLocatedBlock", "object"),
            ("locatedBlocks", "array"),
        ];
        assert_schema(value, &fields);
        let block = &value["lastLocatedBlock"];
        assert_eq!(block["block"]["generationStamp"], 1001);
        assert_eq!(block["blockToken"]["urlString"], "AAAAAA");
        let node = &block["locations"][0];
        let fields = [
            ("ipAddr", "string"),
            ("xferPort", "integer"),
            ("infoPort", "integer"),
            ("ipcPort", "integer"),
        ];
        assert_schema(node, &fields);
        assert_eq!(
            (&node["xferPort"], &node["infoPort"]),
            (&json!(9866), &json!(9864))
        );
    }
}
