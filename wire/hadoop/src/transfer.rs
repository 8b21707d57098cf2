//! DataTransferProtocol, which Hadoop clients use to talk to DataNodes over TCP (HDFS:
//! `datatransfer.proto`, `Sender`, `Receiver` and `PacketReceiver`).
//!
//! * **A handshake** comes first if security is on. See [`sasl`].
//! * **An operation** is `{version u16, opcode u8}` followed by a length-prefixed message. See
//!   [`take_operation`].
//! * **A response** is a length-prefixed message. See [`put_message`]. The Go client reads 5 bytes
//!   before it parses the length, so every response must be at least that long.
//!   [`BlockOpResponseProto::new`] and [`PipelineAckProto::new`] guarantee this.
//! * **Data** is sent in packets in both directions. See [`take_packet`] and [`put_packet_head`].
//!
//! Integers and checksums are big-endian. The decoding functions return `None` until the whole item
//! has arrived, and fail as soon as the input can no longer be valid.

mod checksum;
mod error;
mod messages;
mod operation;
mod packet;
pub mod sasl;
pub mod short_circuit;

pub use checksum::DataChecksum;
pub use error::TransferError;
pub use messages::{
    BaseHeaderProto, BlockChecksumOptionsProto, BlockChecksumTypeProto, BlockConstructionStage,
    BlockOpResponseProto, ChecksumProto, ClientOperationHeaderProto, ClientReadStatusProto,
    OpBlockChecksumProto, OpBlockChecksumResponseProto, OpBlockGroupChecksumProto,
    OpReadBlockProto, OpTransferBlockProto, OpWriteBlockProto, PacketHeaderProto, PipelineAckProto,
    ReadOpChecksumInfoProto, Status,
};
pub use operation::{
    OPERATION_LEN_MAX, Operation, VERSION, put_message, put_operation, take_message, take_operation,
};
pub use packet::{
    HEARTBEAT, PACKET_LEN_MAX, Packet, UNKNOWN_SEQNO, packet_length, put_packet_head, take_packet,
};

#[cfg(test)]
mod tests;
