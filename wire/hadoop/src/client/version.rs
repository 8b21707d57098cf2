//! NamenodeProtocol's `versionRequest` (`HdfsServer.proto`), with which Hadoop's Router learns the
//! cluster and block pool of a NameNode.

use hadal_proto::admin::NodeStatus;
use hadal_protobuf::protobuf;

protobuf! {
    /// The response to `versionRequest`.
    pub message VersionResponseProto {
        /// The same in every HA state.
        required NamespaceInfoProto info = 1;
    }

    /// Identifies a namespace and the software that serves it.
    pub message NamespaceInfoProto {
        /// HDFS sends a commit, and Hadal its version.
        required string build_version = 1;
        /// Always 0.
        required uint32 unused = 2;
        /// A Router finds the nameservice of a block by this ID.
        required string block_pool_id = 3;
        /// What HDFS keeps in its `VERSION` file.
        required StorageInfoProto storage_info = 4;
        /// Hadal's version.
        required string software_version = 5;
    }

    /// Identifies a NameNode's storage.
    pub message StorageInfoProto {
        /// Always 0, which is none of HDFS's layouts.
        required uint32 layout_version = 1;
        /// The low 31 bits of Hadal's namespace ID.
        required uint32 namespace_id = 2;
        /// Shared by the nameservices that share DataNodes.
        required string cluster_id = 3;
        /// The creation time, in milliseconds since the Unix epoch.
        required uint64 c_time = 4;
    }
}

impl VersionResponseProto {
    /// Describes the NameNode that has this status.
    #[must_use]
    pub fn new(status: &NodeStatus) -> Self {
        let NodeStatus { info, software, .. } = status;
        Self {
            info: NamespaceInfoProto {
                build_version: software.clone(),
                unused: 0,
                block_pool_id: info.block_pool_id.to_string(),
                storage_info: StorageInfoProto {
                    layout_version: 0,
                    namespace_id: (info.namespace_id & 0x7fff_ffff) as u32,
                    cluster_id: info.cluster_id.to_string(),
                    c_time: info.created_ms,
                },
                software_version: software.clone(),
            },
        }
    }
}
