//! Errors for input that violates DataTransferProtocol.

use thiserror::Error;

/// An error that makes the connection unusable.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum TransferError {
    /// The client started a SASL handshake that the DataNode does not expect.
    #[error(
        "the client started an unexpected SASL handshake; its dfs.data.transfer.protection must match security.data_transfer_protection, and security.encrypt_data_transfer must be the same on all nodes"
    )]
    Sasl,
    /// A different protocol, or an unsupported version of this one.
    #[error(
        "the client requested DataTransferProtocol version {found}, but this node supports version {}",
        super::VERSION
    )]
    Version {
        /// The version that the client sent.
        found: u16,
    },
    /// An unknown operation.
    #[error("unknown DataTransferProtocol opcode {opcode}")]
    Opcode {
        /// The opcode that the client sent.
        opcode: u8,
    },
    /// A length that is out of range.
    #[error("{item} length {length} is out of range ({min} to {max} bytes)")]
    Length {
        /// The name of the field.
        item: &'static str,
        /// The value that was received.
        length: u64,
        /// The smallest accepted value.
        min: u64,
        /// The largest accepted value.
        max: u64,
    },
    /// A protobuf message failed to decode.
    #[error("malformed {item}: {detail}")]
    Malformed {
        /// The name of the message.
        item: &'static str,
        /// The decoder's error message.
        detail: String,
    },
    /// A packet's length fields are inconsistent.
    #[error("a packet of {payload} bytes cannot hold {data} bytes of data")]
    Packet {
        /// The combined size of the checksums and data, in bytes.
        payload: u64,
        /// The data length declared in the header, in bytes.
        data: i64,
    },
    /// An unknown checksum type, or a chunk size that is not a positive Java `int`.
    #[error("Could not create DataChecksum of type {kind} with bytesPerChecksum {chunk}")]
    Checksum {
        /// The checksum type that the client sent.
        kind: i32,
        /// Bytes per checksum.
        chunk: u32,
    },
}
