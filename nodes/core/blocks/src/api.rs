//! Arguments, results and events of [`crate::BlockManager`].

use alloc::string::String;
use core::net::{IpAddr, SocketAddr};
use hadal_types::{Block, BlockId, BlockState, DatanodeUuid, GenerationStamp, InodeId};

/// A block as the map knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredBlock {
    /// Id, stamp and length (bytes; of an open block the length last recorded).
    pub block: Block,
    /// The file it belongs to.
    pub inode: InodeId,
    /// Copies wanted.
    pub replication: u16,
    /// Its state.
    pub state: BlockState,
    /// FINALIZED replicas of this stamp and length that are neither corrupt nor excess.
    pub live: u16,
}

/// What [`crate::BlockManager::choose_targets`] is asked for.
#[derive(Clone, Debug, Default)]
pub struct PlacementRequest<'a> {
    /// DataNodes wanted in addition to `existing`.
    pub count: usize,
    /// Bytes the block may grow to; a storage needs room for it.
    pub block_size: u64,
    /// Where the writer runs, if that is known. A DataNode there is taken first.
    pub writer_host: Option<IpAddr>,
    /// DataNodes that have the block already; they count for the rack rule and are never chosen again.
    pub existing: &'a [DatanodeUuid],
    /// DataNodes the client does not want.
    pub exclude: &'a [DatanodeUuid],
    /// DataNodes that the client prefers, even against the rack rule. If no DataNode has such an
    /// address, any on that host will do. Unknown and unfit ones are skipped.
    pub favored: &'a [SocketAddr],
}

/// Why a block recovery was not started or its result not taken.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecoveryError {
    /// There is no such block.
    #[error("{0} is not known to this NameNode")]
    UnknownBlock(BlockId),
    /// It is COMPLETE.
    #[error("{0} is COMPLETE and needs no recovery")]
    Complete(BlockId),
    /// The pipeline is unknown, and no DataNode has reported a replica.
    #[error("no DataNode is known to hold a replica of {0}; try again when one reports it")]
    NoReplica(BlockId),
    /// Every DataNode that may hold a replica is down, or its storage has failed. Flushed bytes may
    /// exist only there, so recovery waits until one of them is back.
    #[error(
        "no live DataNode holds a replica of {block}, but these may: {names}. Start one of them, or add those that are gone for good to the exclude list"
    )]
    Away {
        /// The block to recover.
        block: BlockId,
        /// The node ids of the first few of them.
        names: String,
    },
    /// The operator has given up every DataNode that may hold a replica.
    #[error("all DataNodes that may hold a replica of {0} are gone for good")]
    GivenUp(BlockId),
    /// A member of the pipeline may still register, and the others may have lost flushed bytes:
    /// they have restarted, or have reported no replica.
    #[error(
        "a DataNode that may hold more of {0} than the others has not registered yet; try again later"
    )]
    AwaitsOthers(BlockId),
    /// Another recovery of it runs and has not timed out.
    #[error("recovery {running} of {block} is under way; try again later")]
    Running {
        /// Which block.
        block: BlockId,
        /// Recovery id of the one that runs.
        running: GenerationStamp,
    },
    /// The result belongs to another recovery than the one started last.
    #[error("recovery id {got} of {block} does not match the current recovery id {expected}")]
    OtherRecovery {
        /// Which block.
        block: BlockId,
        /// Recovery started last; zero for none.
        expected: GenerationStamp,
        /// The one that reported.
        got: GenerationStamp,
    },
}

/// A fact the driver logs or the namesystem acts on, once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BlockEvent {
    /// A COMMITTED block reached minimal replication.
    Completed {
        /// Which.
        block: BlockId,
        /// Its file.
        inode: InodeId,
    },
    /// Bytes of this replica were found to be bad, by a reader or by the DataNode itself.
    Corrupt {
        /// Node id of the DataNode that has it.
        name: String,
        /// Which.
        block: Block,
    },
    /// A DataNode registered.
    Registered {
        /// Who.
        datanode: DatanodeUuid,
        /// Node id.
        name: String,
        /// It was known before.
        again: bool,
    },
    /// No heartbeat for the dead interval: its replicas were dropped.
    Dead {
        /// Who.
        datanode: DatanodeUuid,
        /// Node id.
        name: String,
        /// Replicas dropped.
        replicas: u64,
    },
    /// Every block of a DataNode has all its replicas on others, so it may be stopped.
    Decommissioned {
        /// Who.
        datanode: DatanodeUuid,
        /// Node id.
        name: String,
    },
    /// Every block of a DataNode has enough replicas on others for the time of its maintenance: it may be stopped.
    InMaintenance {
        /// Who.
        datanode: DatanodeUuid,
        /// Node id.
        name: String,
    },
    /// A full report of one storage is processed.
    Reported {
        /// Node id.
        name: String,
        /// Replicas in it.
        replicas: u64,
        /// Replicas new to this NameNode.
        added: u64,
        /// Replicas known before and not in it.
        removed: u64,
        /// Replicas of no block, to be deleted (when active and out of safe mode).
        unknown: u64,
    },
    /// Safe mode ended.
    LeftSafeMode {
        /// Safe blocks then.
        safe: u64,
        /// Complete blocks then.
        total: u64,
    },
    /// DataNodes know newer metadata than these.
    SetBack {
        /// What is seen, and what can be done.
        message: String,
    },
    /// A DataNode that asked to register was refused.
    Refused {
        /// Node id.
        name: String,
        /// Why.
        reason: String,
    },
    /// A bound was hit and a DataNode was told to register again and send full reports.
    ReportsDropped {
        /// Node id.
        name: String,
    },
}

/// Counts over all partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BlockStats {
    /// Blocks of any state.
    pub blocks: u64,
    /// COMPLETE blocks: the total of safe mode.
    pub complete: u64,
    /// COMPLETE blocks with minimal replication.
    pub safe: u64,
    /// COMPLETE blocks below their replication; 0 unless active and out of start-up safe mode, because
    /// before that many replicas are not reported yet.
    pub under_replicated: u64,
    /// COMPLETE blocks without a live replica; 0 unless active and out of start-up safe mode.
    pub missing: u64,
    /// Blocks with a corrupt replica.
    pub corrupt: u64,
    /// Blocks with copies under way.
    pub pending_replication: u64,
    /// Over-replicated blocks whose deletions wait until their DataNodes have reported to this active NameNode.
    pub postponed: u64,
    /// Replicas to delete, sent or not.
    pub pending_deletion: u64,
    /// Reports of replicas whose edits this NameNode has not applied yet.
    pub queued_reports: u64,
    /// Replicas newer than any edit, or of newer metadata that were given up: neither taken nor deleted.
    pub future: u64,
    /// DataNodes alive.
    pub live_datanodes: u64,
    /// DataNodes alive without a recent heartbeat.
    pub stale_datanodes: u64,
    /// DataNodes known and dead.
    pub dead_datanodes: u64,
    /// Storages of live DataNodes that have not sent a full report since they registered.
    pub unreported_storages: u64,
    /// Storages that have not reported since this NameNode became active.
    pub content_stale_storages: u64,
}
