//! The messages of DataTransferProtocol, with the names and field numbers of `datatransfer.proto`. Fields that Hadal
//! does not need are missing, and protobuf skips them.

use crate::hdfs::{ChecksumTypeProto, DatanodeInfoProto, ExtendedBlockProto, TokenProto};
use bytes::Bytes;
use hadal_proto::client::BlockToken;

/// A block, and a token for it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BaseHeaderProto {
    /// The block.
    #[prost(message, required, tag = "1")]
    pub block: ExtendedBlockProto,
    /// The token from the NameNode.
    #[prost(message, optional, tag = "2")]
    pub token: Option<TokenProto>,
}

impl BaseHeaderProto {
    /// The client's block token; an empty one if it sent none.
    #[must_use]
    pub fn block_token(&self) -> BlockToken {
        let token = self.token.as_ref();
        token.map(TokenProto::block_token).unwrap_or_default()
    }
}

/// A block, and the client that uses it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ClientOperationHeaderProto {
    /// The block.
    #[prost(message, required, tag = "1")]
    pub base_header: BaseHeaderProto,
    /// Name of the client; empty for a DataNode.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
}

/// READ_BLOCK.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpReadBlockProto {
    /// The block and the client.
    #[prost(message, required, tag = "1")]
    pub header: ClientOperationHeaderProto,
    /// The first requested byte.
    #[prost(uint64, required, tag = "2")]
    pub offset: u64,
    /// The number of bytes.
    #[prost(uint64, required, tag = "3")]
    pub len: u64,
    /// Whether to send checksums with the data.
    #[prost(bool, optional, tag = "4", default = "true")]
    pub send_checksums: Option<bool>,
}

/// The checksums of data.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ChecksumProto {
    /// The function.
    #[prost(enumeration = "ChecksumTypeProto", required, tag = "1")]
    pub r#type: i32,
    /// Data bytes per checksum.
    #[prost(uint32, required, tag = "2")]
    pub bytes_per_checksum: u32,
}

/// The purpose of a pipeline that is set up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum BlockConstructionStage {
    /// A finished block is opened for append.
    PipelineSetupAppend = 0,
    /// Setting up for append failed and is repeated.
    PipelineSetupAppendRecovery = 1,
    /// No set-up: data flow.
    DataStreaming = 2,
    /// A pipeline is continued after a failure.
    PipelineSetupStreamingRecovery = 3,
    /// No set-up: the block is being closed.
    PipelineClose = 4,
    /// Closing failed and is repeated.
    PipelineCloseRecovery = 5,
    /// A new block.
    PipelineSetupCreate = 6,
    /// Between HDFS's DataNodes: a copy of an open replica.
    TransferRbw = 7,
    /// Between HDFS's DataNodes: a copy of a finished replica.
    TransferFinalized = 8,
}

/// WRITE_BLOCK.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpWriteBlockProto {
    /// The block with its current generation stamp, and the writer. In Java's requests `numBytes` is the file's block
    /// size.
    #[prost(message, required, tag = "1")]
    pub header: ClientOperationHeaderProto,
    /// The DataNodes after this one.
    #[prost(message, repeated, tag = "2")]
    pub targets: Vec<DatanodeInfoProto>,
    /// The purpose.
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
    /// The new generation stamp of the block; 0 for a new block.
    #[prost(uint64, required, tag = "8")]
    pub latest_generation_stamp: u64,
    /// The checksums that come with the data.
    #[prost(message, required, tag = "9")]
    pub requested_checksum: ChecksumProto,
    /// The storage on this DataNode.
    #[prost(string, optional, tag = "16")]
    pub storage_id: Option<String>,
    /// The storages of the targets, in the same order.
    #[prost(string, repeated, tag = "17")]
    pub target_storage_ids: Vec<String>,
}

/// TRANSFER_BLOCK: the DataNode copies its replica to nodes that join a pipeline.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpTransferBlockProto {
    /// The block and the client.
    #[prost(message, required, tag = "1")]
    pub header: ClientOperationHeaderProto,
    /// The nodes that get a copy.
    #[prost(message, repeated, tag = "2")]
    pub targets: Vec<DatanodeInfoProto>,
    /// Their storages, in the same order.
    #[prost(string, repeated, tag = "4")]
    pub target_storage_ids: Vec<String>,
}

/// The kind of a block checksum.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum BlockChecksumTypeProto {
    /// MD5 of the checksums of all chunks.
    Md5crc = 1,
    /// One CRC over the data, whatever the chunk size.
    CompositeCrc = 2,
}

/// The kind of a block checksum, with its parameter.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct BlockChecksumOptionsProto {
    /// The kind.
    #[prost(
        enumeration = "BlockChecksumTypeProto",
        optional,
        tag = "1",
        default = "Md5crc"
    )]
    pub block_checksum_type: Option<i32>,
    /// For a composite CRC: the number of bytes under each one. 0: one for the whole block.
    #[prost(uint64, optional, tag = "2")]
    pub stripe_length: Option<u64>,
}

/// BLOCK_CHECKSUM.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpBlockChecksumProto {
    /// The block. The checksum covers its first `numBytes` bytes.
    #[prost(message, required, tag = "1")]
    pub header: BaseHeaderProto,
    /// The kind of checksum.
    #[prost(message, optional, tag = "2")]
    pub block_checksum_options: Option<BlockChecksumOptionsProto>,
}

/// The answer to BLOCK_CHECKSUM.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpBlockChecksumResponseProto {
    /// Data bytes per CRC.
    #[prost(uint32, required, tag = "1")]
    pub bytes_per_crc: u32,
    /// The number of CRCs in a whole block.
    #[prost(uint64, required, tag = "2")]
    pub crc_per_block: u64,
    /// The checksum.
    #[prost(bytes = "bytes", required, tag = "3")]
    pub block_checksum: Bytes,
    /// The CRC function.
    #[prost(enumeration = "ChecksumTypeProto", optional, tag = "4")]
    pub crc_type: Option<i32>,
    /// The kind of checksum.
    #[prost(message, optional, tag = "5")]
    pub block_checksum_options: Option<BlockChecksumOptionsProto>,
}

/// The outcome of an operation, or the status of one node in a pipeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum Status {
    /// Success.
    Success = 0,
    /// Failed.
    Error = 1,
    /// Data do not match their checksums.
    ErrorChecksum = 2,
    /// The request is invalid.
    ErrorInvalid = 3,
    /// The replica already exists.
    ErrorExists = 4,
    /// The block token does not allow it.
    ErrorAccessToken = 5,
    /// From a reader: all checksums matched.
    ChecksumOk = 6,
    /// Not supported.
    ErrorUnsupported = 7,
    /// The node restarts and will be back soon.
    OobRestart = 8,
    /// Not used by HDFS.
    OobReserved1 = 9,
    /// Not used by HDFS.
    OobReserved2 = 10,
    /// Not used by HDFS.
    OobReserved3 = 11,
    /// Still in progress.
    InProgress = 12,
    /// The replica must not be moved.
    ErrorBlockPinned = 13,
}

/// What a client needs to read the packets that follow.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ReadOpChecksumInfoProto {
    /// The checksums in the packets.
    #[prost(message, required, tag = "1")]
    pub checksum: ChecksumProto,
    /// The position of the first packet in the block: the chunk boundary at or before the requested offset.
    #[prost(uint64, required, tag = "2")]
    pub chunk_offset: u64,
}

/// The answer to an operation.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BlockOpResponseProto {
    /// The outcome.
    #[prost(enumeration = "Status", required, tag = "1")]
    pub status: i32,
    /// `ip:port` of the target that could not be set up. Empty when none failed, or this node itself.
    #[prost(string, optional, tag = "2")]
    pub first_bad_link: Option<String>,
    /// For BLOCK_CHECKSUM.
    #[prost(message, optional, tag = "3")]
    pub checksum_response: Option<OpBlockChecksumResponseProto>,
    /// For READ_BLOCK.
    #[prost(message, optional, tag = "4")]
    pub read_op_checksum_info: Option<ReadOpChecksumInfoProto>,
    /// The reason, for people.
    #[prost(string, optional, tag = "5")]
    pub message: Option<String>,
    /// For REQUEST_SHORT_CIRCUIT_FDS: the format of the files. A refusal without it makes Java stop
    /// asking this DataNode.
    #[prost(uint32, optional, tag = "6")]
    pub short_circuit_access_version: Option<u32>,
}

impl BlockOpResponseProto {
    /// An answer with this status. As in HDFS it has either a message or an empty `firstBadLink`.
    /// With neither, it would be shorter than what the Go client reads at first.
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

/// A reader's result after checking the data.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ClientReadStatusProto {
    /// [`Status::ChecksumOk`], [`Status::Success`] when nothing was checked, or an error.
    #[prost(enumeration = "Status", required, tag = "1")]
    pub status: i32,
}

/// The header of a packet. All fields have a fixed length.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct PacketHeaderProto {
    /// The position of the data in the block.
    #[prost(sfixed64, required, tag = "1")]
    pub offset_in_block: i64,
    /// The number of the packet; negative for packets without data.
    #[prost(sfixed64, required, tag = "2")]
    pub seqno: i64,
    /// This is the last packet.
    #[prost(bool, required, tag = "3")]
    pub last_packet_in_block: bool,
    /// The number of data bytes.
    #[prost(sfixed32, required, tag = "4")]
    pub data_len: i32,
    /// The data must be on the device before it is acknowledged (hsync).
    #[prost(bool, optional, tag = "5")]
    pub sync_block: Option<bool>,
}

/// The acknowledgement of one packet.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PipelineAckProto {
    /// The number of the packet.
    #[prost(sint64, required, tag = "1")]
    pub seqno: i64,
    /// The status of each node, starting with the one that answers. As in Hadoop, the field is not packed.
    #[prost(enumeration = "Status", repeated, packed = "false", tag = "2")]
    pub reply: Vec<i32>,
    /// How long the nodes after this one took.
    #[prost(uint64, optional, tag = "3")]
    pub downstream_ack_time_nanos: Option<u64>,
    /// The status of each node again. The higher bits, for congestion and slowness, stay zero.
    #[prost(uint32, repeated, packed = "true", tag = "4")]
    pub flag: Vec<u32>,
}

impl PipelineAckProto {
    /// The packet has been stored by all `nodes`.
    #[must_use]
    pub fn new(seqno: i64, nodes: usize) -> Self {
        Self {
            seqno,
            reply: vec![Status::Success.into(); nodes],
            // Without this field the answer would be shorter than what the Go client reads at first.
            downstream_ack_time_nanos: Some(0),
            flag: vec![Status::Success as u32; nodes],
        }
    }

    /// The node with this index failed. Java removes the last one in the list whose status is not success.
    #[must_use]
    pub fn failed(seqno: i64, node: usize, status: Status) -> Self {
        let mut ack = Self::new(seqno, node);
        ack.reply.push(status.into());
        ack.flag.push(status as u32);
        ack
    }
}
