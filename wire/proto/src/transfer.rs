//! The protocol of DataNodes: headers of block streams, and the small calls beside them.

use crate::client::{BlockToken, ReplicaTarget};
use crate::datanode::StorageReport;
use crate::frame::STREAM_HEADER_CAP;
use crate::protocol::{Protocol, ProtocolId};
use crate::{wire_enum, wire_struct};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_types::{
    Block, BlockPoolId, ClientId, CrcType, DatanodeUuid, GenerationStamp, NamespaceInfo,
    ReplicaState, StorageUuid, TraceContext, TxId, WriterCrc,
};

/// The protocol towards DataNodes.
pub struct TransferProtocol;

impl Protocol for TransferProtocol {
    const ID: ProtocolId = ProtocolId::Transfer;
    const REQUEST_CAP: usize = STREAM_HEADER_CAP;
    type Request = Request;
    type Response = Response;
}

/// An open connection on which nothing was received for longer than this is not trusted. Its peer may have been killed and
/// restarted, which shows only when the connection is used. Before a pipeline is set up over it, the peer must have answered.
pub const CONNECTION_TRUSTED_MS: u64 = 1_000;

/// How long a node of a pipeline waits for the next acknowledgement if `nodes_behind` nodes follow it. The neighbour of a node
/// that stalls must give up first, so that the right one is blamed. HDFS adds 5 s per node to 60 s.
#[must_use]
pub fn ack_timeout_ms(stream_timeout_ms: u64, nodes_behind: usize) -> u64 {
    let more = (stream_timeout_ms / 12).saturating_mul(nodes_behind as u64);
    stream_timeout_ms.saturating_add(more)
}

/// How long a connection that tolerates pauses may be silent, in milliseconds. An idle Java writer
/// notices a pause only with its next heartbeat, up to half a stream timeout later.
#[must_use]
pub fn pause_timeout_ms(stream_timeout_ms: u64) -> u32 {
    u32::try_from(stream_timeout_ms.saturating_mul(2)).unwrap_or(u32::MAX)
}

wire_struct! {
    /// Header of an append stream to a DataNode: a block is coming. Frames are
    /// [`crate::frame::AppendFrame`]s whose `aux` is one little-endian CRC32C per chunk and whose payload is the
    /// data; every node verifies, stores, and forwards the same bytes to the next target. The first
    /// [`crate::frame::Ack`] (without a sequence) says that the whole pipeline
    /// is set up, or which node is at fault. The next acks are cumulative over the whole pipeline.
    pub struct WriteBlock {
        /// Which pool.
        pub pool: BlockPoolId,
        /// Id and stamp; `length` is the bytes the replica holds already (recovery stages), else 0.
        pub block: Block,
        /// What kind of set-up.
        pub stage: WriteStage,
        /// Storage to use at the receiver.
        pub storage: StorageUuid,
        /// The rest of the pipeline, next first.
        pub targets: Vec<ReplicaTarget>,
        /// Data bytes per checksum.
        pub bytes_per_checksum: u32,
        /// What HDFS's checksum of the file is computed from. `None`: the writer did not choose,
        /// and HDFS's defaults apply. An existing replica keeps what it was created with.
        pub writer_crc: Option<WriterCrc>,
        /// Who writes; zero for DataNode copies.
        pub client: ClientId,
        /// Whether finished replicas must be durable before the last ack. The default is true; in HDFS (`synconclose`) it is false.
        pub sync_on_close: bool,
        /// Nodes wait for a silent neighbor for the whole stream timeout, as in HDFS, and not only
        /// for the connection timeout. The writer must then detect killed nodes itself, and must
        /// send no frame before the pipeline is set up.
        pub tolerates_pauses: bool,
        /// Block size of the file: room to reserve.
        pub expected_length: u64,
        /// Right to write. Empty for copies: only DataNodes may send them.
        pub token: BlockToken,
        /// The caller's span, if it is traced.
        pub trace: Option<TraceContext>,
    }
}

wire_enum! {
    /// Why a pipeline is set up.
    #[derive(Copy)]
    pub enum WriteStage {
        /// A new block.
        0 => Create,
        /// A finalised block reopened (append); the stamp is the new one, `old` the one on disk, `block.length` the
        /// length on disk. Frames go on from there; the first may repeat bytes from a chunk's start.
        ///
        /// If the stamp equals `old`, here or in `AppendRecovery`, the first DataNode gets a new one
        /// from the NameNode. The writer may continue to name the block by `old`.
        1 => Append { old: GenerationStamp },
        /// A pipeline that failed while streaming goes on: replicas are RBW under `old`, all hold at least
        /// `acked` bytes and are cut back to it.
        2 => StreamingRecovery { old: GenerationStamp, acked: u64 },
        /// A pipeline that failed while closing: finalise under the new stamp at this length. No frame follows; the
        /// first acknowledgement says that every node has done it.
        3 => CloseRecovery { old: GenerationStamp, length: u64 },
        /// A copy between DataNodes: the replica is TEMPORARY until finished.
        4 => Copy,
        /// The bytes so far, for a node that joins a running pipeline. The replica is RBW afterwards.
        5 => TransferRbw,
        /// An append whose set-up failed is set up again with a newer stamp: replicas are FINALIZED under `old`, or
        /// RBW under a stamp since then, all of `block.length` bytes.
        6 => AppendRecovery { old: GenerationStamp },
        /// A copy for the balancer, limited to the balancing bandwidth. Once it is reported, the replica of `delete_hint` should be
        /// deleted.
        7 => Replace { delete_hint: DatanodeUuid },
    }
}

wire_struct! {
    /// Header of a read stream. The answer is `{length u32, ReadReply}`, then Data frames (`aux` = checksums) and
    /// a Finish or Abort frame.
    pub struct ReadBlock {
        /// Which pool.
        pub pool: BlockPoolId,
        /// Id and the lowest stamp accepted.
        pub block: Block,
        /// First byte wanted.
        pub offset: u64,
        /// How many.
        pub length: u64,
        /// Right to read.
        pub token: BlockToken,
        /// The caller's span, if it is traced.
        pub trace: Option<TraceContext>,
    }
}

wire_struct! {
    /// What precedes the data of a read.
    pub struct ReadReply {
        /// Data bytes per checksum.
        pub bytes_per_checksum: u32,
        /// Where the first frame starts: the chunk boundary at or below the offset asked.
        pub start: u64,
        /// Where the last frame ends: past the range asked up to a chunk boundary or the end of the replica.
        pub end: u64,
        /// Visible length of the replica.
        pub visible_length: u64,
    }
}

wire_enum! {
    /// Small calls to a DataNode.
    pub enum Request {
        /// How many bytes of a replica a reader may see.
        0 => GetVisibleLength { pool: BlockPoolId, block: Block, token: BlockToken },
        /// First step of a block recovery: no writer may change the replica any more.
        1 => InitReplicaRecovery { pool: BlockPoolId, block: Block, recovery_id: GenerationStamp },
        /// Last step of a block recovery: the replica gets its new stamp and length.
        2 => UpdateReplica {
            pool: BlockPoolId,
            block: Block,
            recovery_id: GenerationStamp,
            new_length: u64,
            /// As in [`crate::datanode::RecoveryWork::upgrade`].
            upgrade: Option<TxId>,
        },
        /// HDFS's checksum of the first `block.length` bytes, for the checksum of the file.
        3 => GetBlockChecksum { pool: BlockPoolId, block: Block, kind: BlockChecksumKind, token: BlockToken },
        /// Copy the bytes of an open replica to a node that joins its pipeline.
        4 => TransferReplica { pool: BlockPoolId, block: Block, targets: Vec<ReplicaTarget>, token: BlockToken },
        /// From the balancer: copy a FINALIZED replica to `target`, to replace the one on `delete_hint` (HDFS's replaceBlock and
        /// copyBlock in one). Answered when the target has it. This deletes nothing: the target reports the copy with the hint,
        /// and the NameNode decides. `Busy` when too many copies for the balancer are under way.
        5 => ReplaceBlock {
            pool: BlockPoolId,
            block: Block,
            target: ReplicaTarget,
            delete_hint: DatanodeUuid,
        },
        /// Access to the file of a finished replica, for a reader on the DataNode's own host (HDFS: short-circuit read).
        6 => OpenLocal { pool: BlockPoolId, block: Block, token: BlockToken },
        /// State of the DataNode and its volumes (HDFS's getDatanodeInfo and getVolumeReport).
        7 => GetDatanodeInfo,
    }
}

impl Request {
    /// The block pool of the block that it is about. `None` if it is not about a block.
    #[must_use]
    pub fn pool(&self) -> Option<&BlockPoolId> {
        match self {
            Self::GetVisibleLength { pool, .. }
            | Self::InitReplicaRecovery { pool, .. }
            | Self::UpdateReplica { pool, .. }
            | Self::GetBlockChecksum { pool, .. }
            | Self::TransferReplica { pool, .. }
            | Self::ReplaceBlock { pool, .. }
            | Self::OpenLocal { pool, .. } => Some(pool),
            Self::GetDatanodeInfo => None,
        }
    }
}

wire_enum! {
    /// Answers of a DataNode.
    pub enum Response {
        /// To GetVisibleLength.
        0 => VisibleLength { length: u64 },
        /// To InitReplicaRecovery; `None` when there is no such replica.
        1 => ReplicaInfo { info: Option<ReplicaInfo> },
        /// To UpdateReplica.
        2 => Updated { storage: StorageUuid },
        /// To GetBlockChecksum.
        3 => Checksum { checksum: BlockChecksum },
        /// To TransferReplica and ReplaceBlock.
        4 => Done,
        /// To OpenLocal.
        5 => Local { local: LocalReplica },
        /// To GetDatanodeInfo.
        6 => DatanodeInfo { info: DatanodeInfo },
    }
}

wire_enum! {
    /// How the CRCs of a block become one value (HDFS: `BlockChecksumType`).
    #[derive(Copy)]
    pub enum BlockChecksumKind {
        /// The MD5 of all of them, big-endian.
        0 => Md5OfCrcs,
        /// The CRC of the whole block. It does not depend on how many bytes each CRC covers.
        1 => CompositeCrc,
    }
}

wire_struct! {
    /// HDFS's checksum of a block, and what it depends on.
    pub struct BlockChecksum {
        /// 16 bytes of an MD5, or 4 of a big-endian CRC (none for an empty block).
        pub value: Bytes,
        /// The function that the writer of the block chose.
        pub crc_type: CrcType,
        /// Data bytes per CRC.
        pub bytes_per_crc: u32,
        /// How many CRCs the whole replica has.
        pub crcs_per_block: u64,
    }
}

wire_struct! {
    /// A DataNode as it sees itself.
    pub struct DatanodeInfo {
        /// Identity.
        pub uuid: DatanodeUuid,
        /// Whose data it holds; with several nameservices, those of the first one that it has met.
        pub namespace: NamespaceInfo,
        /// Software version.
        pub software: String,
        /// How long its process has been running, in milliseconds.
        pub uptime_ms: u64,
        /// Open block streams.
        pub streams: u32,
        /// Copies to other DataNodes under way.
        pub copies: u32,
        /// Its volumes in use.
        pub volumes: Vec<VolumeInfo>,
        /// Data directories that failed.
        pub failed: Vec<FailedVolume>,
        /// Whom it serves.
        pub namenodes: Vec<ServedNamenode>,
        /// Its block pools, one for each nameservice that it has met.
        pub pools: Vec<PoolInfo>,
    }
}

wire_struct! {
    /// What a DataNode holds of one block pool.
    pub struct PoolInfo {
        /// Which pool.
        pub pool: BlockPoolId,
        /// The nameservice that it belongs to; empty if that has no name.
        pub nameservice: String,
        /// Bytes of its replicas.
        pub used: u64,
        /// Number of its replicas.
        pub blocks: u64,
    }
}

wire_struct! {
    /// One data directory of a DataNode.
    pub struct VolumeInfo {
        /// Where.
        pub dir: String,
        /// In numbers.
        pub report: StorageReport,
        /// Bytes left to other programs (`datanode.reserved`).
        pub reserved: u64,
        /// Bytes set aside for open replicas to grow.
        pub reserved_for_replicas: u64,
    }
}

wire_struct! {
    /// A data directory that failed.
    pub struct FailedVolume {
        /// Where.
        pub dir: String,
        /// Why.
        pub reason: String,
    }
}

wire_struct! {
    /// A NameNode as one of its DataNodes sees it.
    pub struct ServedNamenode {
        /// Node id.
        pub name: String,
        /// The block pool of its nameservice; empty until the DataNode has met that.
        pub pool: BlockPoolId,
        /// The DataNode is registered there.
        pub registered: bool,
        /// The DataNode obeys it.
        pub active: bool,
    }
}

wire_struct! {
    /// Tells a reader on the DataNode's own host how to open a finished replica in files of its own, and their layout.
    ///
    /// The reader connects to the Unix socket `socket` (a name in Linux's abstract namespace), writes `ticket`
    /// (sixteen bytes, little-endian) and receives one byte with read-only descriptors of the data file and the meta file.
    /// A ticket works once, and for some seconds. The right to read is checked before a ticket is issued.
    ///
    /// The data file has the first `whole` bytes of the block. Each `group` bytes of them have a head in the meta file, at
    /// `first_head + g * head` for group `g`, which begins with a little-endian CRC32C per chunk.
    /// The rest of the block is in a tail record at `tail` of the meta file: a page of 4096 bytes with the
    /// checksums from byte 64 on, then the data. A stored checksum is xored with [`hadal_types::chunk_salt`].
    pub struct LocalReplica {
        /// Name of the socket.
        pub socket: String,
        /// Ticket to send there.
        pub ticket: u128,
        /// Length and stamp of the replica.
        pub block: Block,
        /// Data bytes per checksum.
        pub bytes_per_checksum: u32,
        /// Bytes of the block in groups.
        pub whole: u64,
        /// Offset of the first head.
        pub first_head: u64,
        /// Bytes of a group's head.
        pub head: u32,
        /// Data bytes of a group.
        pub group: u32,
        /// Offset of the tail record; unused when `whole` is all.
        pub tail: u64,
        /// Whether to read through the page cache: this replica was opened lately, so its bytes are worth keeping in memory.
        /// Otherwise it should be read with `O_DIRECT`, if the file system can do that; for this all offsets above are multiples
        /// of 4096. This is advice only: the bytes are the same either way.
        pub cached: bool,
    }
}

wire_struct! {
    /// A replica as block recovery sees it.
    pub struct ReplicaInfo {
        /// Id, stamp, length on disk.
        pub block: Block,
        /// State before recovery began.
        pub state: ReplicaState,
        /// Where.
        pub storage: StorageUuid,
    }
}
