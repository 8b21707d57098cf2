//! The DataNode protocol: block stream headers and the control calls that are used alongside them.

use crate::client::{BlockToken, ReplicaTarget};
use crate::datanode::{Impairment, StorageReport};
use crate::erasure::LocatedGroup;
use crate::frame::STREAM_HEADER_CAP;
use crate::protocol::{Protocol, ProtocolId};
use crate::storage::StorageType;
use crate::{wire_enum, wire_struct};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use hadal_types::{
    Block, BlockId, BlockPoolId, ClientId, CrcType, DatanodeUuid, GenerationStamp, NamespaceInfo,
    ReplicaState, StorageUuid, TraceContext, TxId, WriterCrc,
};

/// The protocol that DataNodes serve.
pub struct TransferProtocol;

impl Protocol for TransferProtocol {
    const ID: ProtocolId = ProtocolId::Transfer;
    const REQUEST_CAP: usize = STREAM_HEADER_CAP;
    type Request = Request;
    type Response = Response;
}

/// The [`crate::Fault::value`] with which `InitReplicaRecovery` fails if the replica is on a disk that
/// has failed or was removed. The class is `DiskFailed`.
pub const ON_LOST_DISK: u64 = 1;
/// The [`crate::Fault::value`] with which a call fails while the DataNode is starting. The class is
/// `Retry`.
pub const STARTING: u64 = 2;

/// How long an open connection is assumed to be alive after it last received anything. After a
/// longer idle period, the peer must respond before a pipeline is set up over the connection,
/// because it may have been killed and restarted in the meantime.
pub const CONNECTION_TRUSTED_MS: u64 = 1_000;

/// Returns how long a pipeline node with `downstream_nodes` downstream nodes waits for the next
/// acknowledgment. The timeout grows with the number of nodes, so that the node just upstream of a
/// stalled node times out first and the right node is blamed. HDFS uses 60 s plus 5 s per node.
#[must_use]
pub fn ack_timeout_ms(stream_timeout_ms: u64, downstream_nodes: usize) -> u64 {
    let extra_ms = ack_timeout_step_ms(stream_timeout_ms).saturating_mul(downstream_nodes as u64);
    stream_timeout_ms.saturating_add(extra_ms)
}

/// Returns the difference between the [`ack_timeout_ms`] of two neighboring nodes.
#[must_use]
pub fn ack_timeout_step_ms(stream_timeout_ms: u64) -> u64 {
    stream_timeout_ms / 12
}

/// Returns the idle timeout, in milliseconds, for a connection whose peer is allowed to pause. This
/// is longer than the stream timeout because an idle Java writer notices a pause only at its next
/// heartbeat, which can be up to half a stream timeout later.
#[must_use]
pub fn pause_timeout_ms(stream_timeout_ms: u64) -> u32 {
    u32::try_from(stream_timeout_ms.saturating_mul(2)).unwrap_or(u32::MAX)
}

wire_struct! {
    /// The header of an append stream that writes a block to a DataNode. Each
    /// [`crate::frame::AppendFrame`] carries the data as its payload and one little-endian CRC32C
    /// per chunk in `aux`. Every node verifies the bytes, stores them, and forwards them unchanged
    /// to the next target. The first [`crate::frame::Ack`], which has no sequence number, either
    /// confirms that the whole pipeline is set up or identifies the node that failed. Later acks
    /// are cumulative and cover the whole pipeline.
    pub struct WriteBlock {
        /// The block pool that the block belongs to.
        pub pool: BlockPoolId,
        /// The block ID and generation stamp. In the recovery stages, `length` is the number of
        /// bytes that the replica already holds. Otherwise it is 0.
        pub block: Block,
        /// The reason for setting up the pipeline.
        pub stage: WriteStage,
        /// A storage on the receiving DataNode, which uses any of its volumes of the same type.
        pub storage: StorageUuid,
        /// The type to use if the DataNode does not know `storage`. Some Hadoop clients name none.
        @since(8, StorageType::Disk) pub storage_type: StorageType,
        /// The downstream nodes, in pipeline order.
        pub targets: Vec<ReplicaTarget>,
        /// Data bytes per checksum.
        pub bytes_per_checksum: u32,
        /// The checksum settings from which HDFS's file checksum is computed. If `None`, HDFS's
        /// defaults apply. An existing replica keeps the settings that it was created with.
        pub writer_crc: Option<WriterCrc>,
        /// The writing client, or zero for a transfer between DataNodes.
        pub client: ClientId,
        /// Whether finalized replicas must be durable before the last ack. Defaults to true,
        /// whereas HDFS's `synconclose` defaults to false.
        pub sync_on_close: bool,
        /// Whether nodes wait the full stream timeout for a silent neighbor, as in HDFS, rather
        /// than just the connection timeout. If this is set, the writer must detect killed nodes
        /// itself, and must not send any frames until the pipeline is set up.
        pub tolerates_pauses: bool,
        /// The file's block size, which determines how much space to reserve.
        pub expected_length: u64,
        /// Grants write access. Empty for transfers, which only DataNodes may send.
        pub token: BlockToken,
        /// The caller's span, if the write is traced.
        pub trace: Option<TraceContext>,
        /// The pipeline from its first node to the sender, if that is a DataNode. Empty for
        /// transfers, and if one of those nodes runs an older version.
        @since(9, Vec::new()) pub upstream: Vec<PipelineNode>,
    }
}

wire_struct! {
    /// A DataNode in a pipeline.
    pub struct PipelineNode {
        /// The node ID, which matches the name in the DataNode's certificate.
        pub name: String,
        /// The address of the shard that owns the block.
        pub address: SocketAddr,
    }
}

wire_enum! {
    /// The reason for setting up a pipeline.
    #[derive(Copy)]
    pub enum WriteStage {
        /// Creates a new block.
        0 => Create,
        /// Reopens a finalized block for append. The header's block has the new generation stamp
        /// and the on-disk length, and `old` is the on-disk stamp. Frames continue from that
        /// length, although the first frame may resend bytes from the start of a chunk.
        ///
        /// If the header's stamp equals `old`, the first DataNode gets a new stamp from the
        /// NameNode, and the writer may keep referring to the block by `old`. The same applies to
        /// `AppendRecovery`.
        1 => Append { old: GenerationStamp },
        /// Resumes a pipeline that failed while streaming. The replicas are RBW with generation
        /// stamp `old`. They all hold at least `acked` bytes and are truncated to that length.
        2 => StreamingRecovery { old: GenerationStamp, acked: u64 },
        /// Recovers a pipeline that failed while closing, by finalizing the replicas at `length`
        /// with the new generation stamp. No frames follow. The first acknowledgment confirms that
        /// every node has finished.
        3 => CloseRecovery { old: GenerationStamp, length: u64 },
        /// Replicates a block between DataNodes. The new replica is TEMPORARY until the transfer
        /// completes.
        4 => Copy,
        /// Sends the data written so far to a node that is joining a running pipeline. The new
        /// replica ends up RBW.
        5 => TransferRbw,
        /// Retries a failed append setup with a newer generation stamp. Each replica is either
        /// FINALIZED with stamp `old` or RBW with a later stamp, and all are `block.length` bytes
        /// long.
        6 => AppendRecovery { old: GenerationStamp },
        /// Copies a replica for the balancer, subject to the balancing bandwidth limit. Once the
        /// new replica is reported, the one on `delete_hint` should be deleted.
        7 => Replace { delete_hint: DatanodeUuid },
        /// Creates and finalizes this many small blocks, one per `Data` frame, whose `aux` is a
        /// [`BatchedBlock`]. The header describes the first, except that its `expected_length` covers
        /// all. The ack of the last frame confirms every block on all of its nodes.
        @since(9) 8 => Batch { blocks: u16 },
    }
}

/// The most bytes in a [`BatchedBlock`].
pub const BATCHED_BLOCK_MAX: usize = 256 << 10;
/// The most blocks in a [`WriteStage::Batch`].
pub const BATCH_BLOCKS_MAX: usize = 32;
/// The most bytes in all of them.
pub const BATCH_BYTES_MAX: usize = 1 << 20;

wire_struct! {
    /// A whole block in a [`WriteStage::Batch`].
    pub struct BatchedBlock {
        /// The block ID, the generation stamp and the final length.
        pub block: Block,
        /// The pipeline from the receiver on.
        pub targets: Vec<ReplicaTarget>,
        /// Grants write access.
        pub token: BlockToken,
        /// One little-endian CRC32C per chunk.
        pub checksums: Bytes,
    }
}

impl WriteBlock {
    /// Returns the header that sends `blocks` to the first of their targets. It keeps the writer's
    /// settings from this one.
    ///
    /// # Panics
    /// Panics if there is no block, or if the first has no target.
    #[must_use]
    pub fn for_batch<'a>(&self, blocks: impl Iterator<Item = &'a BatchedBlock> + Clone) -> Self {
        let first = blocks.clone().next().expect("a batch has a block");
        Self {
            stage: WriteStage::Batch {
                blocks: blocks.clone().count() as u16,
            },
            expected_length: blocks.map(|it| it.block.length).sum(),
            ..self.for_block(first)
        }
    }

    /// Like [`Self::for_batch`], but returns the header that would create one block alone.
    #[must_use]
    pub fn for_block(&self, batched: &BatchedBlock) -> Self {
        Self {
            pool: self.pool.clone(),
            block: Block {
                length: 0,
                ..batched.block
            },
            stage: WriteStage::Create,
            storage: batched.targets[0].storage,
            storage_type: batched.targets[0].storage_type,
            targets: batched.targets[1..].to_vec(),
            expected_length: batched.block.length,
            token: batched.token.clone(),
            upstream: Vec::new(),
            ..*self
        }
    }
}

wire_struct! {
    /// The header of a read stream. The response is `{length u32, ReadReply}`, followed by `Data`
    /// frames (with checksums in `aux`) and then a `Finish` or `Abort` frame.
    pub struct ReadBlock {
        /// The block pool that the block belongs to.
        pub pool: BlockPoolId,
        /// The block ID and the lowest acceptable generation stamp.
        pub block: Block,
        /// The block offset of the first byte to read.
        pub offset: u64,
        /// The number of bytes to read.
        pub length: u64,
        /// Grants read access.
        pub token: BlockToken,
        /// The caller's span, if the read is traced.
        pub trace: Option<TraceContext>,
        /// Determines how the read is authorized and scheduled.
        pub purpose: ReadPurpose,
    }
}

wire_enum! {
    /// The reason for a read. All but `Client` are restricted to DataNodes, need no token, and are
    /// served only from a FINALIZED replica with exactly the given generation stamp and length.
    #[derive(Copy)]
    pub enum ReadPurpose {
        /// An ordinary read. A DataNode that lacks a converted block relays or decodes it.
        0 => Client,
        /// The caller is relaying or decoding a block for a client.
        1 => Decode,
        /// The caller is rebuilding members of a group in the background.
        2 => Rebuild,
        /// The caller is checking a group's parity in the background.
        3 => Check,
    }
}

wire_struct! {
    /// The reply that precedes the data in a read stream.
    pub struct ReadReply {
        /// Data bytes per checksum.
        pub bytes_per_checksum: u32,
        /// Where the first frame starts, which is the chunk boundary at or before the requested
        /// offset.
        pub start: u64,
        /// Where the last frame ends, which is the end of the requested range rounded up to a chunk
        /// boundary or the end of the replica.
        pub end: u64,
        /// The replica's visible length.
        pub visible_length: u64,
        /// See [`WriteBlock::writer_crc`].
        pub writer_crc: Option<WriterCrc>,
    }
}

impl ReadReply {
    /// Returns the reply to a request for `length` bytes at `offset`.
    #[must_use]
    pub fn covering(
        offset: u64,
        length: u64,
        visible_length: u64,
        bytes_per_checksum: u32,
        writer_crc: Option<WriterCrc>,
    ) -> Self {
        let chunk = u64::from(bytes_per_checksum);
        let end = offset.saturating_add(length).min(visible_length);
        Self {
            bytes_per_checksum,
            start: offset / chunk * chunk,
            end: end.next_multiple_of(chunk).min(visible_length),
            visible_length,
            writer_crc,
        }
    }
}

wire_enum! {
    /// A control call to a DataNode.
    pub enum Request {
        /// Returns how many bytes of a replica are visible to readers.
        0 => GetVisibleLength { pool: BlockPoolId, block: Block, token: BlockToken },
        /// Returns a replica's data bytes per checksum to a writer, who may be unable to read it.
        @since(7) 170 => GetChunkSize { pool: BlockPoolId, block: Block, token: BlockToken },
        /// The first step of block recovery. Prevents writers from making further changes to the
        /// replica.
        1 => InitReplicaRecovery {
            pool: BlockPoolId,
            block: Block,
            recovery_id: GenerationStamp,
            /// See [`crate::datanode::RecoveryWork::source`].
            source: Option<Block>,
            /// Whether the caller handles [`ReplicaInfo::damage`]. If not, the call fails for a
            /// damaged replica.
            @since(8, false) accepts_damage: bool,
            /// Whether the NameNode believed that this DataNode has all of its disks. If it has since
            /// restarted without one, the call fails instead of finding no replica.
            @since(9, false) expects_all_disks: bool,
        },
        /// Returns the first part of `start..end`, verified, from a replica that is under recovery.
        @since(8) 190 => ReadPatch { pool: BlockPoolId, id: BlockId, recovery_id: GenerationStamp, start: u64, end: u64 },
        /// Durably replaces the whole chunks in `start..end` with those of the replica on `source`.
        /// Both replicas must be under recovery.
        @since(8) 191 => PatchReplica {
            pool: BlockPoolId,
            id: BlockId,
            recovery_id: GenerationStamp,
            source: ReplicaTarget,
            start: u64,
            end: u64,
        },
        /// Keeps the first `start` bytes of a replica, and continues it up to `end` with the bytes of
        /// the replica on `source`. Both replicas must be under recovery.
        @since(9) 200 => ExtendReplica {
            pool: BlockPoolId,
            id: BlockId,
            recovery_id: GenerationStamp,
            source: ReplicaTarget,
            start: u64,
            end: u64,
        },
        /// The last step of block recovery. Sets the replica's new generation stamp and length.
        2 => UpdateReplica {
            pool: BlockPoolId,
            block: Block,
            recovery_id: GenerationStamp,
            new_length: u64,
            /// See [`crate::datanode::RecoveryWork::upgrade`].
            upgrade: Option<TxId>,
        },
        /// Returns HDFS's checksum of the first `block.length` bytes, which is used to compute the
        /// file checksum.
        3 => GetBlockChecksum { pool: BlockPoolId, block: Block, kind: BlockChecksumKind, token: BlockToken },
        /// Copies an open replica to a node that is joining its pipeline.
        4 => TransferReplica { pool: BlockPoolId, block: Block, targets: Vec<ReplicaTarget>, token: BlockToken },
        /// Copies a FINALIZED replica to `target` for the balancer, to replace the replica on
        /// `delete_hint` (HDFS's replaceBlock and copyBlock combined). Returns once the target has
        /// the replica. The call deletes nothing: the target reports the new replica along with the
        /// hint, and the NameNode decides what to delete. Fails with `Busy` if too many balancer
        /// transfers are in progress.
        5 => ReplaceBlock {
            pool: BlockPoolId,
            block: Block,
            target: ReplicaTarget,
            delete_hint: DatanodeUuid,
        },
        /// Gives a reader on the DataNode's own host access to a finalized replica's files (HDFS:
        /// short-circuit read).
        6 => OpenLocal { pool: BlockPoolId, block: Block, token: BlockToken },
        /// Returns the state of the DataNode and its volumes (HDFS's getDatanodeInfo and
        /// getVolumeReport).
        7 => GetDatanodeInfo,
        /// Succeeds unless the disk that holds the replica has stalled or failed. Restricted to
        /// DataNodes.
        @since(9) 215 => CheckDisk { pool: BlockPoolId, id: BlockId },
        /// Returns HDFS's checksum of a striped group. Any DataNode serves this call, on the shard
        /// that owns the group's ID.
        8 => GetGroupChecksum {
            pool: BlockPoolId,
            /// If this lists no members, the DataNode asks the NameNode for them.
            group: Box<LocatedGroup>,
            /// The number of leading data bytes to include.
            length: u64,
            kind: BlockChecksumKind,
            token: BlockToken,
        },
    }
}

impl Request {
    /// Returns the block pool that the request refers to, or `None` if it does not involve a block.
    #[must_use]
    pub fn pool(&self) -> Option<&BlockPoolId> {
        match self {
            Self::GetVisibleLength { pool, .. }
            | Self::GetChunkSize { pool, .. }
            | Self::CheckDisk { pool, .. }
            | Self::InitReplicaRecovery { pool, .. }
            | Self::UpdateReplica { pool, .. }
            | Self::ReadPatch { pool, .. }
            | Self::PatchReplica { pool, .. }
            | Self::ExtendReplica { pool, .. }
            | Self::GetBlockChecksum { pool, .. }
            | Self::GetGroupChecksum { pool, .. }
            | Self::TransferReplica { pool, .. }
            | Self::ReplaceBlock { pool, .. }
            | Self::OpenLocal { pool, .. } => Some(pool),
            Self::GetDatanodeInfo => None,
        }
    }
}

wire_enum! {
    /// A DataNode's response to a call.
    pub enum Response {
        /// Response to `GetVisibleLength`.
        0 => VisibleLength { length: u64 },
        /// Response to `GetChunkSize`.
        @since(7) 170 => ChunkSize { bytes_per_checksum: u32 },
        /// Response to `InitReplicaRecovery`. `info` is `None` if there is no such replica.
        1 => ReplicaInfo { info: Option<ReplicaInfo> },
        /// Response to `ReadPatch`: the chunks, and one little-endian CRC32C for each.
        @since(8) 190 => Patch { data: Bytes, checksums: Bytes },
        /// Response to `UpdateReplica`.
        2 => Updated { storage: StorageUuid },
        /// Response to `GetBlockChecksum` and `GetGroupChecksum`.
        3 => Checksum { checksum: BlockChecksum },
        /// Response to `TransferReplica`, `ReplaceBlock`, `CheckDisk`, `PatchReplica` and `ExtendReplica`.
        4 => Done,
        /// Response to `OpenLocal`.
        5 => Local { local: LocalReplica },
        /// Response to `GetDatanodeInfo`.
        6 => DatanodeInfo { info: DatanodeInfo },
    }
}

wire_enum! {
    /// How a block's CRCs are combined into one value (HDFS: `BlockChecksumType`).
    #[derive(Copy)]
    pub enum BlockChecksumKind {
        /// The MD5 of all the CRCs, each in big-endian order.
        0 => Md5OfCrcs,
        /// The CRC of the whole block, which is independent of the chunk size.
        1 => CompositeCrc,
        /// One CRC for every `cell_size` bytes (HDFS: `stripeLength`). The `CompositeCrc` of a
        /// striped group is built from these.
        2 => CellCrcs { cell_size: u64 },
    }
}

wire_struct! {
    /// HDFS's checksum of a block, along with the parameters used to compute it.
    pub struct BlockChecksum {
        /// A 16-byte MD5, or 4-byte big-endian CRCs. An empty block has no CRC.
        pub value: Bytes,
        /// The CRC algorithm that the block's writer chose.
        pub crc_type: CrcType,
        /// Data bytes per CRC.
        pub bytes_per_crc: u32,
        /// The number of CRCs in the whole replica.
        pub crcs_per_block: u64,
    }
}

impl BlockChecksum {
    /// Returns the bytes that HDFS hashes to combine these MD5s into that of a file or group. HDFS
    /// collects them in a buffer that starts at 32 bytes and doubles as needed. It then hashes the
    /// whole buffer, including the unused trailing zeros.
    #[must_use]
    pub fn padded_md5s(blocks: &[Self]) -> Vec<u8> {
        let mut md5s: Vec<u8> = blocks.iter().flat_map(|it| it.value.clone()).collect();
        md5s.resize(md5s.len().next_power_of_two().max(32), 0);
        md5s
    }
}

wire_struct! {
    /// A DataNode's description of itself.
    pub struct DatanodeInfo {
        /// The DataNode's persistent identity.
        pub uuid: DatanodeUuid,
        /// The namespace whose data the DataNode stores. If the DataNode serves several
        /// nameservices, this is the namespace of the first nameservice that it contacted.
        pub namespace: NamespaceInfo,
        /// The version of the running binary.
        pub software: String,
        /// How long the process has been running, in milliseconds.
        pub uptime_ms: u64,
        /// The number of open block streams.
        pub streams: u32,
        /// The number of transfers to other DataNodes in progress.
        pub copies: u32,
        /// The volumes in use.
        pub volumes: Vec<VolumeInfo>,
        /// The data directories that have failed.
        pub failed: Vec<FailedVolume>,
        /// The NameNodes that this DataNode serves.
        pub namenodes: Vec<ServedNamenode>,
        /// One block pool for each nameservice that the DataNode has contacted.
        pub pools: Vec<PoolInfo>,
        /// The conditions that currently prevent the DataNode from being fully operational.
        pub impairments: Vec<Impairment>,
    }
}

wire_struct! {
    /// A DataNode's usage for one block pool.
    pub struct PoolInfo {
        /// The block pool ID.
        pub pool: BlockPoolId,
        /// The nameservice that the pool belongs to. Empty if the nameservice is unnamed.
        pub nameservice: String,
        /// Bytes used by the pool's replicas.
        pub used: u64,
        /// The number of replicas in the pool.
        pub blocks: u64,
    }
}

wire_struct! {
    /// A data directory on a DataNode.
    pub struct VolumeInfo {
        /// The path of the directory.
        pub dir: String,
        /// Usage statistics.
        pub report: StorageReport,
        /// Bytes reserved for other programs (`datanode.reserved`).
        pub reserved: u64,
        /// Bytes reserved for replicas that are being written.
        pub reserved_for_replicas: u64,
    }
}

wire_struct! {
    /// A data directory that has failed.
    pub struct FailedVolume {
        /// The path of the directory.
        pub dir: String,
        /// The error that caused the failure.
        pub reason: String,
    }
}

wire_struct! {
    /// A DataNode's view of a NameNode.
    pub struct ServedNamenode {
        /// The node ID, such as `nn1`.
        pub name: String,
        /// The block pool of the NameNode's nameservice. Empty until the DataNode has contacted
        /// that nameservice.
        pub pool: BlockPoolId,
        /// Whether the DataNode is registered with this NameNode, and gets responses from it.
        pub registered: bool,
        /// Whether the DataNode accepts commands from this NameNode, and gets responses from it.
        pub active: bool,
        /// If the NameNode is not responding, the milliseconds since it last did, or else since the
        /// DataNode started. `None` while it responds.
        @since(7, None) pub silent_ms: Option<u64>,
        /// Why the NameNode rejected this DataNode, if it did.
        @since(7, None) pub refusal: Option<String>,
    }
}

wire_struct! {
    /// Describes how a reader on the DataNode's host can open a finalized replica's files, and how
    /// those files are laid out. This applies only to replicas that have files of their own.
    ///
    /// The reader connects to the Unix socket `socket` (a name in Linux's abstract namespace) and
    /// writes `ticket` as 16 little-endian bytes. It receives one byte that carries read-only
    /// descriptors for the data file and the meta file. A ticket can be used only once and expires
    /// after a few seconds. Read permission is checked before the ticket is issued.
    ///
    /// The data file holds the first `whole` bytes of the block, divided into groups of `group`
    /// bytes. The header for group `g` is at `first_head + g * head` in the meta file and starts
    /// with one little-endian CRC32C per chunk. The rest of the block is in a tail record at offset
    /// `tail` in the meta file. That record consists of a 4096-byte page followed by the data. The
    /// checksums start at byte 64 of the page. Stored checksums are XORed with
    /// [`hadal_types::chunk_salt`].
    pub struct LocalReplica {
        /// The name of the Unix socket.
        pub socket: String,
        /// The ticket to send on that socket.
        pub ticket: u128,
        /// The replica's length and generation stamp.
        pub block: Block,
        /// Data bytes per checksum.
        pub bytes_per_checksum: u32,
        /// The number of bytes stored in groups in the data file.
        pub whole: u64,
        /// The offset of the first group header in the meta file.
        pub first_head: u64,
        /// The size of a group header, in bytes.
        pub head: u32,
        /// Data bytes per group.
        pub group: u32,
        /// The offset of the tail record. Unused if `whole` covers the entire block.
        pub tail: u64,
        /// Whether to read through the page cache. Set if the replica was opened recently, which
        /// suggests that it is worth caching. Otherwise, the reader should use `O_DIRECT` if the
        /// file system supports it. All of the offsets above are multiples of 4096, as direct I/O
        /// requires. This is only a hint, and the data is the same either way.
        pub cached: bool,
        /// Set if HDFS wrote the files. The checksums are then of this type, big-endian and
        /// unsalted, `whole` covers the entire block, and offsets in the meta file are unaligned.
        pub hdfs_crc: Option<WriterCrc>,
    }
}

wire_struct! {
    /// A replica's state, as reported during block recovery.
    pub struct ReplicaInfo {
        /// The block ID, generation stamp and on-disk length.
        pub block: Block,
        /// The replica's state before recovery began. An open replica counts as RWR whenever it may
        /// lack bytes that were acknowledged or read, even if its DataNode has not restarted.
        pub state: ReplicaState,
        /// The storage that holds the replica.
        pub storage: StorageUuid,
        /// `None` if every byte matches its checksum.
        @since(8, None) pub damage: Option<ReplicaDamage>,
        /// Whether the replica certainly reaches as far as every flush that its DataNode has
        /// acknowledged. A restart preserves that, but a power failure does not.
        @since(9, false) pub has_all_flushes: bool,
    }
}

wire_struct! {
    /// The parts of a replica that are unreadable or do not match their checksums.
    pub struct ReplicaDamage {
        /// The replica's chunk size.
        pub bytes_per_checksum: u32,
        /// Disjoint runs of chunks, in order.
        pub ranges: Vec<DamagedRange>,
    }
}

wire_struct! {
    /// A run of damaged chunks.
    #[derive(Copy)]
    pub struct DamagedRange {
        /// The first byte's offset in the block.
        pub start: u64,
        /// The offset just past the last byte.
        pub end: u64,
        /// Whether the chunks were intact once. If not, a power failure may have torn their write.
        pub is_rot: bool,
    }
}
