//! DataTransferProtocol, with which Hadoop's clients call DataNodes over TCP (HDFS: `datatransfer.proto`, `Sender`,
//! `Receiver` and `PacketReceiver`).
//!
//! * **An operation** is `{version u16, opcode u8}` and a message preceded by its length: [`take_operation`].
//! * **An answer** is a message preceded by its length: [`put_message`]. The Go client reads 5 bytes before it looks at
//!   the length, so no answer may be shorter. [`BlockOpResponseProto::new`] and [`PipelineAckProto::new`] ensure that.
//! * **Data** is sent in packets in both directions: [`take_packet`], [`put_packet_head`].
//!
//! Integers and checksums are big-endian. The functions that read from a buffer return `None` until the whole item has
//! arrived, and an error as soon as the bytes cannot become valid.

mod checksum;
mod error;
mod messages;
mod operation;
mod packet;
pub mod short_circuit;

pub use checksum::DataChecksum;
pub use error::TransferError;
pub use messages::{
    BaseHeaderProto, BlockChecksumOptionsProto, BlockChecksumTypeProto, BlockConstructionStage,
    BlockOpResponseProto, ChecksumProto, ClientOperationHeaderProto, ClientReadStatusProto,
    OpBlockChecksumProto, OpBlockChecksumResponseProto, OpReadBlockProto, OpTransferBlockProto,
    OpWriteBlockProto, PacketHeaderProto, PipelineAckProto, ReadOpChecksumInfoProto, Status,
};
pub use operation::{
    OPERATION_LEN_MAX, Operation, VERSION, put_message, put_operation, take_message, take_operation,
};
pub use packet::{
    HEARTBEAT, PACKET_LEN_MAX, Packet, UNKNOWN_SEQNO, packet_length, put_packet_head, take_packet,
};

#[cfg(test)]
mod tests;
