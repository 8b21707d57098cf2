//! Errors for bytes that no client of Hadoop sends.

use thiserror::Error;

/// Why a connection cannot be continued.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum TransferError {
    /// The client starts a SASL handshake.
    #[error(
        "the client wants an encrypted or signed connection, which this version does not offer: unset dfs.data.transfer.protection and dfs.encrypt.data.transfer"
    )]
    Sasl,
    /// Another protocol, or another version of this one.
    #[error(
        "DataTransferProtocol version {found} was asked for; this node speaks {}",
        super::VERSION
    )]
    Version {
        /// The version named.
        found: u16,
    },
    /// An unknown operation.
    #[error("operation {opcode} of DataTransferProtocol does not exist")]
    Opcode {
        /// Its number.
        opcode: u8,
    },
    /// A length that is out of range.
    #[error("{what} says it has {length} bytes; {min} to {max} are accepted")]
    Length {
        /// The name of the field.
        what: &'static str,
        /// The value that was received.
        length: u64,
        /// The smallest accepted value.
        min: u64,
        /// The largest accepted value.
        max: u64,
    },
    /// Protobuf does not accept the bytes.
    #[error("malformed {what}: {detail}")]
    Malformed {
        /// Which message.
        what: &'static str,
        /// What protobuf said.
        detail: String,
    },
    /// The lengths inside a packet contradict each other.
    #[error("a packet of {payload} bytes cannot hold {data} bytes of data")]
    Packet {
        /// Bytes of checksums and data.
        payload: u64,
        /// Bytes of data, as its header says.
        data: i64,
    },
    /// An unknown checksum type, or a chunk size that is not a positive Java `int`.
    #[error("Could not create DataChecksum of type {kind} with bytesPerChecksum {chunk}")]
    Checksum {
        /// Number of the type.
        kind: i32,
        /// Bytes per checksum.
        chunk: u32,
    },
}
