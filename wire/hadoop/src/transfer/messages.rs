//! DataTransferProtocol messages. Names and field numbers match `datatransfer.proto`. Fields that
//! Hadal does not need are omitted, and protobuf skips them when decoding.

use crate::hdfs::{
    ChecksumTypeProto, DatanodeInfoProto, EcPolicyProto, ExtendedBlockProto, TokenProto,
    striping_required,
};
use bytes::Bytes;
use hadal_proto::client::BlockToken;
use hadal_proto::{Fault, FaultClass};

/// A block and its access token.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BaseHeaderProto {
    /// The block to operate on.
    #[prost(message, required, tag = "1")]
    pub block: ExtendedBlockProto,
    /// The token issued by the NameNode.
    #[prost(message, optional, tag = "2")]
    pub token: Option<TokenProto>,
}

impl BaseHeaderProto {
    /// Returns the client's block token, or an empty token if it sent none.
    #[must_use]
    pub fn block_token(&self) -> BlockToken {
        let token = self.token.as_ref();
        token.map(TokenProto::block_token).unwrap_or_default()
    }

    /// Checks a request that applies to a single block. A group shares its ID with its first
    /// internal block, so a client that ignores striping would otherwise access the wrong bytes.
    ///
    /// # Errors
    /// Fails if the client has mistaken a striped group for a replicated block.
    pub fn check_single_block(&self) -> Result<(), Fault> {
        if self.token.as_ref().is_some_and(TokenProto::is_group_token) {
            return Err(Fault::new(
                FaultClass::Unsupported,
                striping_required(&self.block),
            ));
        }
        Ok(())
    }
}

/// A block and the client that is accessing it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ClientOperationHeaderProto {
    /// The block and its access token.
    #[prost(message, required, tag = "1")]
    pub base_header: BaseHeaderProto,
    /// The client name. Empty if the caller is a DataNode.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
}

/// A `READ_BLOCK` request.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpReadBlockProto {
    /// The block and the client.
    #[prost(message, required, tag = "1")]
    pub header: ClientOperationHeaderProto,
    /// The block offset of the first byte to read.
    #[prost(uint64, required, tag = "2")]
    pub offset: u64,
    /// The number of bytes to read.
    #[prost(uint64, required, tag = "3")]
    pub len: u64,
    /// Whether to send checksums with the data.
    #[prost(bool, optional, tag = "4", default = "true")]
    pub send_checksums: Option<bool>,
}

/// Describes how data is checksummed.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ChecksumProto {
    /// The checksum algorithm.
    #[prost(enumeration = "ChecksumTypeProto", required, tag = "1")]
    pub r#type: i32,
    /// Data bytes per checksum.
    #[prost(uint32, required, tag = "2")]
    pub bytes_per_checksum: u32,
}

/// The reason for setting up a pipeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum BlockConstructionStage {
    /// Reopening a finalized block for append.
    PipelineSetupAppend = 0,
    /// Retrying a failed append setup.
    PipelineSetupAppendRecovery = 1,
    /// Streaming data. Not a setup stage.
    DataStreaming = 2,
    /// Resuming a pipeline after a failure.
    PipelineSetupStreamingRecovery = 3,
    /// Closing the block. Not a setup stage.
    PipelineClose = 4,
    /// Retrying a failed close.
    PipelineCloseRecovery = 5,
    /// Creating a new block.
    PipelineSetupCreate = 6,
    /// Transferring an open replica between HDFS DataNodes.
    TransferRbw = 7,
    /// Transferring a finalized replica between HDFS DataNodes.
    TransferFinalized = 8,
}

/// A `WRITE_BLOCK` request.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpWriteBlockProto {
    /// Identifies the writer and the block, including the block's current generation stamp. Java
    /// clients set `numBytes` to the file's block size.
    #[prost(message, required, tag = "1")]
    pub header: ClientOperationHeaderProto,
    /// The downstream DataNodes.
    #[prost(message, repeated, tag = "2")]
    pub targets: Vec<DatanodeInfoProto>,
    /// The reason for setting up the pipeline.
    #[prost(enumeration = "BlockConstructionStage", required, tag = "4")]
    pub stage: i32,
    /// The number of DataNodes in the pipeline.
    #[prost(uint32, required, tag = "5")]
    pub pipeline_size: u32,
    /// The number of bytes acknowledged to the client.
    #[prost(uint64, required, tag = "6")]
    pub min_bytes_rcvd: u64,
    /// The number of bytes that the client has sent.
    #[prost(uint64, required, tag = "7")]
    pub max_bytes_rcvd: u64,
    /// The block's new generation stamp, or 0 for a new block.
    #[prost(uint64, required, tag = "8")]
    pub latest_generation_stamp: u64,
    /// The algorithm and chunk size of the checksums that accompany the data.
    #[prost(message, required, tag = "9")]
    pub requested_checksum: ChecksumProto,
    /// The storage to use on this DataNode.
    #[prost(string, optional, tag = "16")]
    pub storage_id: Option<String>,
    /// Storage IDs, in the same order as `targets`.
    #[prost(string, repeated, tag = "17")]
    pub target_storage_ids: Vec<String>,
}

/// A `TRANSFER_BLOCK` request, which makes the DataNode copy its replica to nodes that are joining
/// a pipeline.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpTransferBlockProto {
    /// The block and the client.
    #[prost(message, required, tag = "1")]
    pub header: ClientOperationHeaderProto,
    /// The nodes that receive the replica.
    #[prost(message, repeated, tag = "2")]
    pub targets: Vec<DatanodeInfoProto>,
    /// Storage IDs, in the same order as `targets`.
    #[prost(string, repeated, tag = "4")]
    pub target_storage_ids: Vec<String>,
}

/// How a block checksum is computed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum BlockChecksumTypeProto {
    /// The MD5 of all chunk checksums.
    Md5crc = 1,
    /// A single CRC over the data, independent of the chunk size.
    CompositeCrc = 2,
}

/// Options for computing a block checksum.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct BlockChecksumOptionsProto {
    /// How to compute the checksum.
    #[prost(
        enumeration = "BlockChecksumTypeProto",
        optional,
        tag = "1",
        default = "Md5crc"
    )]
    pub block_checksum_type: Option<i32>,
    /// The number of bytes that each composite CRC covers, or 0 for a single CRC over the whole
    /// block.
    #[prost(uint64, optional, tag = "2")]
    pub stripe_length: Option<u64>,
}

/// A `BLOCK_CHECKSUM` request.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpBlockChecksumProto {
    /// The block. The checksum covers its first `numBytes` bytes.
    #[prost(message, required, tag = "1")]
    pub header: BaseHeaderProto,
    /// How to compute the checksum.
    #[prost(message, optional, tag = "2")]
    pub block_checksum_options: Option<BlockChecksumOptionsProto>,
}

/// A `BLOCK_GROUP_CHECKSUM` request. The client also lists the group's DataNodes, but Hadal gets
/// them from the NameNode, so that a client cannot make a DataNode dial arbitrary addresses.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpBlockGroupChecksumProto {
    /// The striped group, with its full data length.
    #[prost(message, required, tag = "1")]
    pub header: BaseHeaderProto,
    /// The file's erasure coding policy.
    #[prost(message, required, tag = "4")]
    pub ec_policy: EcPolicyProto,
    /// The number of leading data bytes that the checksum covers.
    #[prost(uint64, required, tag = "6")]
    pub requested_num_bytes: u64,
    /// How to compute the checksum.
    #[prost(message, optional, tag = "7")]
    pub block_checksum_options: Option<BlockChecksumOptionsProto>,
}

/// The response to `BLOCK_CHECKSUM` and `BLOCK_GROUP_CHECKSUM`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpBlockChecksumResponseProto {
    /// Data bytes per CRC.
    #[prost(uint32, required, tag = "1")]
    pub bytes_per_crc: u32,
    /// The number of CRCs in a full block.
    #[prost(uint64, required, tag = "2")]
    pub crc_per_block: u64,
    /// The MD5 digest or composite CRC.
    #[prost(bytes = "bytes", required, tag = "3")]
    pub block_checksum: Bytes,
    /// The CRC algorithm.
    #[prost(enumeration = "ChecksumTypeProto", optional, tag = "4")]
    pub crc_type: Option<i32>,
    /// How the checksum was computed.
    #[prost(message, optional, tag = "5")]
    pub block_checksum_options: Option<BlockChecksumOptionsProto>,
}

/// The outcome of an operation, or the status of one node in a pipeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum Status {
    /// The operation succeeded.
    Success = 0,
    /// The operation failed.
    Error = 1,
    /// The data does not match its checksums.
    ErrorChecksum = 2,
    /// The request is invalid.
    ErrorInvalid = 3,
    /// The replica already exists.
    ErrorExists = 4,
    /// The block token does not permit the operation.
    ErrorAccessToken = 5,
    /// Sent by a reader when all checksums matched.
    ChecksumOk = 6,
    /// The operation is not supported.
    ErrorUnsupported = 7,
    /// The node is restarting and will be back soon.
    OobRestart = 8,
    /// Not used by HDFS.
    OobReserved1 = 9,
    /// Not used by HDFS.
    OobReserved2 = 10,
    /// Not used by HDFS.
    OobReserved3 = 11,
    /// The operation is still in progress.
    InProgress = 12,
    /// The replica must not be moved.
    ErrorBlockPinned = 13,
}

/// The checksum settings and start offset for the packets that follow a `READ_BLOCK` response.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ReadOpChecksumInfoProto {
    /// The algorithm and chunk size of the checksums in the packets.
    #[prost(message, required, tag = "1")]
    pub checksum: ChecksumProto,
    /// The block offset of the first packet, which is the chunk boundary at or before the requested
    /// offset.
    #[prost(uint64, required, tag = "2")]
    pub chunk_offset: u64,
}

/// The response to an operation.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BlockOpResponseProto {
    /// Whether the operation succeeded.
    #[prost(enumeration = "Status", required, tag = "1")]
    pub status: i32,
    /// The `ip:port` of the target that failed during setup. Empty if nothing failed or if the
    /// failure was on this node.
    #[prost(string, optional, tag = "2")]
    pub first_bad_link: Option<String>,
    /// Set in the response to `BLOCK_CHECKSUM`.
    #[prost(message, optional, tag = "3")]
    pub checksum_response: Option<OpBlockChecksumResponseProto>,
    /// Set in the response to `READ_BLOCK`.
    #[prost(message, optional, tag = "4")]
    pub read_op_checksum_info: Option<ReadOpChecksumInfoProto>,
    /// A human-readable error message.
    #[prost(string, optional, tag = "5")]
    pub message: Option<String>,
    /// The file format version, set in the response to `REQUEST_SHORT_CIRCUIT_FDS`. If an error
    /// response omits this field, the Java client stops requesting short-circuit reads from this
    /// DataNode.
    #[prost(uint32, optional, tag = "6")]
    pub short_circuit_access_version: Option<u32>,
}

impl BlockOpResponseProto {
    /// Creates a response with the given status. As in HDFS, the response carries either a message
    /// or an empty `firstBadLink`. Without one of these, it would be shorter than the 5 bytes that
    /// the Go client reads first.
    #[must_use]
    pub fn new(status: Status, message: impl Into<String>) -> Self {
        let message = Some(message.into()).filter(|message| !message.is_empty());
        Self {
            status: status.into(),
            first_bad_link: message.is_none().then(String::new),
            message,
            ..Self::default()
        }
    }
}

/// The status that a reader sends after verifying the data.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ClientReadStatusProto {
    /// [`Status::ChecksumOk`], [`Status::Success`] if nothing was verified, or an error.
    #[prost(enumeration = "Status", required, tag = "1")]
    pub status: i32,
}

/// A packet header. All fields have a fixed length.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct PacketHeaderProto {
    /// The block offset of the data.
    #[prost(sfixed64, required, tag = "1")]
    pub offset_in_block: i64,
    /// The sequence number. Negative for packets that carry no data.
    #[prost(sfixed64, required, tag = "2")]
    pub seqno: i64,
    /// Whether this is the last packet in the block.
    #[prost(bool, required, tag = "3")]
    pub last_packet_in_block: bool,
    /// The number of data bytes.
    #[prost(sfixed32, required, tag = "4")]
    pub data_len: i32,
    /// Whether the data must be synced to disk before it is acknowledged (hsync).
    #[prost(bool, optional, tag = "5")]
    pub sync_block: Option<bool>,
}

/// The acknowledgment for one packet.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PipelineAckProto {
    /// The packet's sequence number.
    #[prost(sint64, required, tag = "1")]
    pub seqno: i64,
    /// The status of each node, starting with the sender of this acknowledgment. As in Hadoop, the
    /// field is not packed.
    #[prost(enumeration = "Status", repeated, packed = "false", tag = "2")]
    pub reply: Vec<i32>,
    /// How long the downstream nodes took to acknowledge the packet.
    #[prost(uint64, optional, tag = "3")]
    pub downstream_ack_time_nanos: Option<u64>,
    /// Repeats the status of each node. The upper bits, which signal congestion and slow nodes, are
    /// always zero.
    #[prost(uint32, repeated, packed = "true", tag = "4")]
    pub flag: Vec<u32>,
}

impl PipelineAckProto {
    /// Acknowledges that all `nodes` have stored the packet.
    #[must_use]
    pub fn new(seqno: i64, nodes: usize) -> Self {
        Self {
            seqno,
            reply: vec![Status::Success.into(); nodes],
            // Without this field, the response would be shorter than the 5 bytes that the Go client
            // reads first.
            downstream_ack_time_nanos: Some(0),
            flag: vec![Status::Success as u32; nodes],
        }
    }

    /// Creates an acknowledgment reporting that the node at index `node` failed. The failed node is
    /// last in the list, because the Java client drops the last node whose status is not success.
    #[must_use]
    pub fn failed(seqno: i64, node: usize, status: Status) -> Self {
        let mut ack = Self::new(seqno, node);
        ack.reply.push(status.into());
        ack.flag.push(status as u32);
        ack
    }
}
