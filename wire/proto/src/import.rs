//! The state of a cluster that took over HDFS's directories.

use crate::{wire_enum, wire_struct};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;
use hadal_types::{Block, BlockId, DatanodeUuid, GenerationStamp, InodeId, NamespaceInfo, TxId};

/// An empty file that a NameNode creates in its directory once it knows that the import is
/// finalized. Offline commands look for it.
pub const NAMENODE_FINALIZED_FILE: &str = "hdfs.finalized";

/// The maximum number of replicas in a request or response about HDFS's files on a DataNode.
pub const ORIGINALS_PAGE: usize = 10_000;

wire_enum! {
    /// Whether the cluster can still return to HDFS. Only `Open` ever changes.
    #[derive(Copy, Default)]
    pub enum ImportPhase {
        /// HDFS's files are all kept, so deleting imported data frees no space.
        #[default]
        0 => Open,
        /// DataNodes may remove HDFS's files, so the cluster cannot return to HDFS.
        1 => Finalized,
        /// The cluster is being returned to HDFS, and this namespace is permanently read-only.
        2 => Abandoned,
    }
}

impl fmt::Display for ImportPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Finalized => "finalized",
            Self::Abandoned => "abandoned",
        })
    }
}

wire_struct! {
    /// Records where HDFS's history ends and Hadal's begins.
    #[derive(Copy, Default)]
    pub struct ImportInfo {
        /// The txid of the HDFS image that was imported.
        pub hdfs_txid: TxId,
        /// When the image was imported, in milliseconds since the Unix epoch.
        pub imported_ms: u64,
        /// The inode counter at the time of the import.
        pub last_inode: InodeId,
        /// The block counter at the time of the import. No imported block or group has a higher
        /// [`BlockId::serial`].
        pub last_block: BlockId,
        /// The generation stamp counter at the time of the import. A block with a higher stamp has
        /// been written, appended to or truncated since then.
        pub last_stamp: GenerationStamp,
        /// The only field that changes after the import.
        pub phase: ImportPhase,
    }
}

impl ImportInfo {
    /// Returns whether HDFS allocated this block or group.
    #[must_use]
    pub fn has_block(&self, block: BlockId) -> bool {
        block.serial() <= self.last_block
    }
}

wire_struct! {
    /// What a DataNode has taken over from HDFS.
    #[derive(Copy, Default)]
    pub struct AdoptedReplicas {
        /// The replicas that are served from HDFS's files.
        pub replicas: u64,
        /// The size of HDFS's files that Hadal no longer uses, which finalization frees.
        pub held_bytes: u64,
        /// Whether the DataNode has durably recorded that the import is finalized.
        pub is_finalized: bool,
    }
}

wire_struct! {
    /// One DataNode's part in an import, as of its last heartbeat.
    pub struct DatanodeImport {
        /// The node ID.
        pub name: String,
        /// False once the NameNode has declared the DataNode dead.
        pub is_live: bool,
        /// The number of failed volumes, whose replicas HDFS would not get back.
        pub failed_volumes: u32,
        /// `None` if the DataNode holds nothing for HDFS, for example because it was added later.
        pub adopted: Option<AdoptedReplicas>,
        /// Identifies the DataNode in [`ImportedPart::holders`].
        @since(7, DatanodeUuid(0)) pub uuid: DatanodeUuid,
        /// The address of shard 0.
        @since(7, None) pub address: Option<SocketAddr>,
    }
}

wire_struct! {
    /// An import, with totals over the live DataNodes.
    #[derive(Copy, Default)]
    pub struct ImportSummary {
        /// The journaled state.
        pub info: ImportInfo,
        /// The sum of [`AdoptedReplicas::replicas`].
        pub adopted_replicas: u64,
        /// The sum of [`AdoptedReplicas::held_bytes`].
        pub held_bytes: u64,
        /// The DataNodes that are still keeping all of HDFS's files.
        pub unfinalized_datanodes: u64,
    }
}

wire_struct! {
    /// The detailed status of an import.
    pub struct ImportStatus {
        /// The phase and the totals.
        pub summary: ImportSummary,
        /// Every DataNode that has registered since the NameNode started, sorted by name.
        pub datanodes: Vec<DatanodeImport>,
        /// Distinguishes this import from others of the same HDFS cluster.
        @since(7, None) pub namespace: Option<Box<NamespaceInfo>>,
        /// The nodes that HDFS had. Empty if none were recorded, or if the import is not open.
        @since(7, Vec::new()) pub hdfs_nodes: Vec<HdfsNode>,
    }
}

wire_enum! {
    /// A node that HDFS had before the import. Each `name` is HDFS's `HOST:PORT`.
    pub enum HdfsNode {
        /// A NameNode.
        0 => Namenode { name: String },
        /// A JournalNode.
        1 => Journalnode { name: String },
        /// A DataNode that was not decommissioned.
        2 => Datanode {
            name: String,
            /// Identifies the DataNode if HDFS did not report its UUID. May be empty.
            ip: String,
            uuid: Option<DatanodeUuid>,
            /// The data directories, or `None` if the DataNode was down.
            disks: Option<Vec<String>>,
        },
    }
}

wire_enum! {
    /// Why returning to HDFS would affect a path.
    #[derive(Copy)]
    pub enum LossKind {
        /// The path was created after the import, and would disappear.
        0 => Created,
        /// The file's content or the directory's entries have changed, and would revert. Deleted
        /// and renamed entries appear only as a change to their directory.
        1 => Changed,
    }
}

wire_struct! {
    /// A file or directory that returning to HDFS would affect.
    pub struct RollbackLoss {
        /// The current path, which leads through a snapshot if the inode has been deleted.
        pub path: String,
        /// What would happen to the path.
        pub kind: LossKind,
        /// The file's current length in bytes, or `None` for a directory.
        pub length: Option<u64>,
    }
}

wire_struct! {
    /// A file with blocks that HDFS wrote.
    pub struct ImportedFile {
        /// See [`RollbackLoss::path`].
        pub path: String,
        /// Those blocks, including the ones that only snapshots need.
        pub blocks: Vec<ImportedBlock>,
    }
}

wire_struct! {
    /// A block or striped group that HDFS wrote.
    pub struct ImportedBlock {
        /// The block itself, or the group's nonempty internal blocks.
        pub parts: Vec<ImportedPart>,
        /// How many of the parts a reader needs.
        pub needed: u8,
        /// Whether the stamp and length may differ from HDFS's, because the block has been open.
        pub is_changed: bool,
    }
}

wire_struct! {
    /// A block or internal block, with its locations.
    pub struct ImportedPart {
        /// Has the current stamp and length.
        pub block: Block,
        /// The DataNodes with a replica that is neither stale nor known to be corrupt.
        pub holders: Vec<DatanodeUuid>,
    }
}
