//! DataTransferProtocol messages. Names and field numbers match `datatransfer.proto`. Fields that
//! Hadal does not need are omitted, and protobuf skips them when decoding.

use crate::hdfs::{
    ChecksumTypeProto, DatanodeInfoProto, EcPolicyProto, ExtendedBlockProto, StorageTypeProto,
    TokenProto, striping_required,
};
use hadal_proto::client::BlockToken;
use hadal_proto::{Fault, FaultClass};
use hadal_protobuf::protobuf;

protobuf! {
    /// A block and its access token.
    pub message BaseHeaderProto {
        /// The block to operate on.
        required ExtendedBlockProto block = 1;
        /// The token issued by the NameNode.
        optional TokenProto token = 2;
    }

    /// A block and the client that is accessing it.
    pub message ClientOperationHeaderProto {
        /// The block and its access token.
        required BaseHeaderProto base_header = 1;
        /// The client name. Empty if the caller is a DataNode.
        required string client_name = 2;
    }

    /// A `READ_BLOCK` request.
    pub message OpReadBlockProto {
        /// The block and the client.
        required ClientOperationHeaderProto header = 1;
        /// The block offset of the first byte to read.
        required uint64 offset = 2;
        /// The number of bytes to read.
        required uint64 len = 3;
        /// Whether to send checksums with the data.
        optional bool send_checksums = 4 [default = true];
    }

    /// Describes how data is checksummed.
    #[derive(Copy)]
    pub message ChecksumProto {
        /// The checksum algorithm.
        required enum<ChecksumTypeProto> r#type = 1;
        /// Data bytes per checksum.
        required uint32 bytes_per_checksum = 2;
    }

    /// The reason for setting up a pipeline.
    pub enum BlockConstructionStage {
        /// Reopening a finalized block for append.
        PipelineSetupAppend = 0;
        /// Retrying a failed append setup.
        PipelineSetupAppendRecovery = 1;
        /// Streaming data. Not a setup stage.
        DataStreaming = 2;
        /// Resuming a pipeline after a failure.
        PipelineSetupStreamingRecovery = 3;
        /// Closing the block. Not a setup stage.
        PipelineClose = 4;
        /// Retrying a failed close.
        PipelineCloseRecovery = 5;
        /// Creating a new block.
        PipelineSetupCreate = 6;
        /// Transferring an open replica between HDFS DataNodes.
        TransferRbw = 7;
        /// Transferring a finalized replica between HDFS DataNodes.
        TransferFinalized = 8;
    }

    /// A `WRITE_BLOCK` request.
    pub message OpWriteBlockProto {
        /// Identifies the writer and the block, including the block's current generation stamp.
        /// Java clients set `numBytes` to the file's block size.
        required ClientOperationHeaderProto header = 1;
        /// The downstream DataNodes.
        repeated DatanodeInfoProto targets = 2;
        /// The reason for setting up the pipeline.
        required enum<BlockConstructionStage> stage = 4;
        /// The number of DataNodes in the pipeline.
        required uint32 pipeline_size = 5;
        /// The number of bytes acknowledged to the client.
        required uint64 min_bytes_rcvd = 6;
        /// The number of bytes that the client has sent.
        required uint64 max_bytes_rcvd = 7;
        /// The block's new generation stamp, or 0 for a new block.
        required uint64 latest_generation_stamp = 8;
        /// The algorithm and chunk size of the checksums that accompany the data.
        required ChecksumProto requested_checksum = 9;
        /// The storage type to use on this DataNode.
        optional enum<StorageTypeProto> storage_type = 11;
        /// Storage types, in the same order as `targets`.
        repeated enum<StorageTypeProto> target_storage_types = 12 [packed = false];
        /// The storage to use on this DataNode. Hadoop 2 and HBase's log writer send only types.
        optional string storage_id = 16;
        /// Storage IDs, in the same order as `targets`.
        repeated string target_storage_ids = 17;
    }

    /// A `TRANSFER_BLOCK` request, which makes the DataNode copy its replica to nodes that are
    /// joining a pipeline.
    pub message OpTransferBlockProto {
        /// The block and the client.
        required ClientOperationHeaderProto header = 1;
        /// The nodes that receive the replica.
        repeated DatanodeInfoProto targets = 2;
        /// Storage types, in the same order as `targets`.
        repeated enum<StorageTypeProto> target_storage_types = 3 [packed = false];
        /// Storage IDs, in the same order as `targets`.
        repeated string target_storage_ids = 4;
    }

    /// How a block checksum is computed.
    pub enum BlockChecksumTypeProto {
        /// The MD5 of all chunk checksums.
        Md5crc = 1;
        /// A single CRC over the data, independent of the chunk size.
        CompositeCrc = 2;
    }

    /// Options for computing a block checksum.
    #[derive(Copy)]
    pub message BlockChecksumOptionsProto {
        /// How to compute the checksum.
        optional enum<BlockChecksumTypeProto> block_checksum_type = 1 [default = "Md5crc"];
        /// The number of bytes that each composite CRC covers, or 0 for a single CRC over the whole
        /// block.
        optional uint64 stripe_length = 2;
    }

    /// A `BLOCK_CHECKSUM` request.
    pub message OpBlockChecksumProto {
        /// The block. The checksum covers its first `numBytes` bytes.
        required BaseHeaderProto header = 1;
        /// How to compute the checksum.
        optional BlockChecksumOptionsProto block_checksum_options = 2;
    }

    /// A `BLOCK_GROUP_CHECKSUM` request. The client also lists the group's DataNodes, but Hadal
    /// gets them from the NameNode, so that a client cannot make a DataNode dial arbitrary
    /// addresses.
    pub message OpBlockGroupChecksumProto {
        /// The striped group, with its full data length.
        required BaseHeaderProto header = 1;
        /// The file's erasure coding policy.
        required EcPolicyProto ec_policy = 4;
        /// The number of leading data bytes that the checksum covers.
        required uint64 requested_num_bytes = 6;
        /// How to compute the checksum.
        optional BlockChecksumOptionsProto block_checksum_options = 7;
    }

    /// The response to `BLOCK_CHECKSUM` and `BLOCK_GROUP_CHECKSUM`.
    pub message OpBlockChecksumResponseProto {
        /// Data bytes per CRC.
        required uint32 bytes_per_crc = 1;
        /// The number of CRCs in a full block.
        required uint64 crc_per_block = 2;
        /// The MD5 digest or composite CRC.
        required bytes block_checksum = 3;
        /// The CRC algorithm.
        optional enum<ChecksumTypeProto> crc_type = 4;
        /// How the checksum was computed.
        optional BlockChecksumOptionsProto block_checksum_options = 5;
    }

    /// The outcome of an operation, or the status of one node in a pipeline.
    pub enum Status {
        /// The operation succeeded.
        Success = 0;
        /// The operation failed.
        Error = 1;
        /// The data does not match its checksums.
        ErrorChecksum = 2;
        /// The request is invalid.
        ErrorInvalid = 3;
        /// The replica already exists.
        ErrorExists = 4;
        /// The block token does not permit the operation.
        ErrorAccessToken = 5;
        /// Sent by a reader when all checksums matched.
        ChecksumOk = 6;
        /// The operation is not supported.
        ErrorUnsupported = 7;
        /// The node is restarting and will be back soon.
        OobRestart = 8;
        /// Not used by HDFS.
        OobReserved1 = 9;
        /// Not used by HDFS.
        OobReserved2 = 10;
        /// Not used by HDFS.
        OobReserved3 = 11;
        /// The operation is still in progress.
        InProgress = 12;
        /// The replica must not be moved.
        ErrorBlockPinned = 13;
    }

    /// The checksum settings and start offset for the packets that follow a `READ_BLOCK` response.
    #[derive(Copy)]
    pub message ReadOpChecksumInfoProto {
        /// The algorithm and chunk size of the checksums in the packets.
        required ChecksumProto checksum = 1;
        /// The block offset of the first packet, which is the chunk boundary at or before the
        /// requested offset.
        required uint64 chunk_offset = 2;
    }

    /// The response to an operation.
    pub message BlockOpResponseProto {
        /// Whether the operation succeeded.
        required enum<Status> status = 1;
        /// The `ip:port` of the target that failed during setup. Empty if nothing failed or if the
        /// failure was on this node.
        optional string first_bad_link = 2;
        /// Set in the response to `BLOCK_CHECKSUM`.
        optional OpBlockChecksumResponseProto checksum_response = 3;
        /// Set in the response to `READ_BLOCK`.
        optional ReadOpChecksumInfoProto read_op_checksum_info = 4;
        /// A human-readable error message.
        optional string message = 5;
        /// The file format version, set in the response to `REQUEST_SHORT_CIRCUIT_FDS`. If an error
        /// response omits this field, the Java client stops requesting short-circuit reads from
        /// this DataNode.
        optional uint32 short_circuit_access_version = 6;
    }

    /// The status that a reader sends after verifying the data.
    #[derive(Copy)]
    pub message ClientReadStatusProto {
        /// [`Status::ChecksumOk`], [`Status::Success`] if nothing was verified, or an error.
        required enum<Status> status = 1;
    }

    /// A packet header. All fields have a fixed length.
    #[derive(Copy)]
    pub message PacketHeaderProto {
        /// The block offset of the data.
        required sfixed64 offset_in_block = 1;
        /// The sequence number. Negative for packets that carry no data.
        required sfixed64 seqno = 2;
        /// Whether this is the last packet in the block.
        required bool last_packet_in_block = 3;
        /// The number of data bytes.
        required sfixed32 data_len = 4;
        /// Whether the data must be synced to disk before it is acknowledged (hsync).
        optional bool sync_block = 5;
    }

    /// The acknowledgment for one packet.
    pub message PipelineAckProto {
        /// The packet's sequence number.
        required sint64 seqno = 1;
        /// The status of each node, starting with the sender of this acknowledgment. As in Hadoop,
        /// the field is not packed.
        repeated enum<Status> reply = 2 [packed = false];
        /// How long the downstream nodes took to acknowledge the packet.
        optional uint64 downstream_ack_time_nanos = 3;
        /// Repeats the status of each node. The upper bits, which signal congestion and slow nodes,
        /// are always zero.
        repeated uint32 flag = 4 [packed = true];
    }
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
