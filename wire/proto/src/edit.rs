//! Edits: every mutation of the namespace is one [`Edit`], and applying edits is the only way to change the
//! tree. A record of the journal holds the format version and then the `Edit` (`encode_kept`). `CONTRIBUTING.md` says how to
//! change one without breaking an upgrade.
//!
//! Edits carry outcomes, not requests (resolved inode ids, absolute times, allocated ids), so that replay
//! needs no clock, no randomness and no permission check.

use crate::{wire_enum, wire_struct};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::{
    Block, BlockId, CallId, ClientId, DatanodeUuid, Epoch, FormatVersion, GenerationStamp, InodeId,
    StorageUuid, TxId,
};

wire_struct! {
    /// One journaled mutation.
    pub struct Edit {
        /// Wall time of the operation in ms since 1970; gives modification times and the expiry of the retry cache.
        pub time_ms: u64,
        /// Who asked, for the retry cache; zero for the NameNode's own edits.
        pub client: ClientId,
        /// That client's call.
        pub call: CallId,
        /// What changed.
        pub op: EditOp,
    }
}

wire_struct! {
    /// A DataNode in the pipeline of an open block.
    pub struct PipelineMember {
        /// The DataNode's identity, which changes when its disks are wiped.
        pub datanode: DatanodeUuid,
        /// The storage that the NameNode chose. The DataNode may put the replica on another one.
        pub storage: StorageUuid,
        /// Its node id, by which an operator can exclude a DataNode that never registers again.
        pub name: String,
    }
}

wire_enum! {
    /// The operations.
    pub enum EditOp {
        /// First edit of a segment. The namespace remembers the epoch of its writer, so that a new journal begins above it.
        0 => StartSegment { epoch: Epoch },
        /// Last edit before a roll; changes nothing.
        1 => EndSegment,
        /// One directory, parent given by inode.
        2 => Mkdir { parent: InodeId, inode: InodeId, name: String, permission: u16, owner: String, group: String },
        /// A new open file. `replaced` is the inode of an overwritten file, deleted by the same edit.
        3 => Create {
            parent: InodeId,
            inode: InodeId,
            name: String,
            permission: u16,
            owner: String,
            group: String,
            replication: u16,
            block_size: u64,
            holder: ClientId,
            replaced: Option<InodeId>,
        },
        /// Allocates a block on `pipeline`, and commits `previous` with its final length.
        4 => AddBlock {
            inode: InodeId,
            block: BlockId,
            generation_stamp: GenerationStamp,
            previous: Option<Block>,
            pipeline: Vec<PipelineMember>,
        },
        /// The last block dropped.
        5 => AbandonBlock { inode: InodeId, block: BlockId },
        /// Closed; the last block has its final length.
        6 => Close { inode: InodeId, last: Option<Block> },
        /// Length of the last block of an open file recorded.
        7 => UpdateLength { inode: InodeId, block: Block },
        /// A generation stamp handed out (pipeline or block recovery); the counter is now this.
        8 => AllocateStamp { generation_stamp: GenerationStamp },
        /// The last block of an open file has a new stamp, length and pipeline.
        9 => UpdatePipeline { inode: InodeId, block: Block, pipeline: Vec<PipelineMember> },
        /// Moved. `replaced` is deleted by the same edit.
        10 => Rename { inode: InodeId, to_parent: InodeId, to_name: String, replaced: Option<InodeId> },
        /// Removed with all below it.
        11 => Delete { inode: InodeId },
        /// Permission bits.
        12 => SetPermission { inode: InodeId, permission: u16 },
        /// Owner and group, both as they now are.
        13 => SetOwner { inode: InodeId, owner: String, group: String },
        /// Times, both as they now are.
        14 => SetTimes { inode: InodeId, modified_ms: u64, accessed_ms: u64 },
        /// Copies wanted.
        15 => SetReplication { inode: InodeId, replication: u16 },
        /// The lease has another holder (take-over, or the NameNode itself for recovery).
        16 => ReassignLease { inode: InodeId, holder: ClientId },
        /// A closed file open again; `block` is its last block when that is reopened (stamp and length unchanged),
        /// and `pipeline` has the replicas of that block.
        17 => Append { inode: InodeId, holder: ClientId, block: Option<Block>, pipeline: Vec<PipelineMember> },
        /// Cut to `length`; the blocks after it are dropped. `recovering` is set when the cut is inside a block: it has that
        /// block's new length, and the generation stamp that this edit hands out for its recovery. The file is open, and its
        /// lease held by the NameNode, until the recovery ends. In the tree the block has the new length and the old stamp.
        18 => Truncate { inode: InodeId, length: u64, recovering: Option<Block> },
        /// The blocks of the sources appended to the target. They get its replication, and the sources are gone.
        19 => Concat { target: InodeId, sources: Vec<InodeId> },
        /// The outcome of a call that changed nothing but must not run again.
        20 => Outcome,
        /// A generation stamp handed out to a DataNode, for an append whose writer keeps the old one.
        /// The lease remembers the stamp that the file's last block has now.
        30 => BeginAppend { inode: InodeId, generation_stamp: GenerationStamp },
        /// A large directory removed from the tree, with all below it. [`Self::Reclaim`] edits remove its inodes and blocks.
        40 => Detach { inode: InodeId },
        /// Removes inodes and blocks below detached directories: `most` of them, counted together, or all that are left.
        41 => Reclaim { most: u64 },
        /// DataNodes know newer things than this namespace, so its metadata were set back. It is read-only, and no replica is
        /// deleted, until [`EditOp::KeepOlder`]. If only the epoch is newer, the only consequence is that the next epoch is above
        /// it. The fields are those of [`crate::datanode::Newest`].
        45 => SetBack {
            epoch: Epoch,
            txid: TxId,
            txid_epoch: Epoch,
            block: BlockId,
            generation_stamp: GenerationStamp,
        },
        /// An operator decided to go on with this namespace although newer metadata existed. The next epoch is above `epoch`. Block
        /// ids and generation stamps continue after these, so replicas with skipped ones belong to the newer metadata. They are
        /// kept for a while.
        46 => KeepOlder { epoch: Epoch, block: BlockId, generation_stamp: GenerationStamp },
        /// An operator prepared a rolling upgrade. A rollback returns to the namespace as it is after this edit.
        47 => StartUpgrade,
        /// The rolling upgrade is finalized. Everything after this edit is stored in `version`.
        48 => FinishUpgrade { version: FormatVersion },
        /// An operator took the open upgrade back: everything after its StartUpgrade is dropped, and this follows instead. The fields
        /// are those of [`EditOp::KeepOlder`].
        49 => RollBack { epoch: Epoch, block: BlockId, generation_stamp: GenerationStamp },
        /// For tests of upgrades: the edit that the next version has and this one has not. It pins a note to the namespace.
        @since(FormatVersion::NEXT.0, cfg(debug_assertions))
        255 => Note { text: String },
    }
}
