//! The state of a cluster that took over HDFS's directories.

use crate::{wire_enum, wire_struct};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use hadal_types::{BlockId, GenerationStamp, InodeId, TxId};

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
        /// One of the file's imported blocks now has replicas only on DataNodes that hold nothing
        /// for HDFS. Unless one of its original disks is intact, HDFS would find the block missing.
        2 => Stranded,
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
