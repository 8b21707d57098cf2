//! Encoding and decoding of operations and length-prefixed messages.

use super::messages::{
    OpBlockChecksumProto, OpBlockGroupChecksumProto, OpReadBlockProto, OpTransferBlockProto,
    OpWriteBlockProto,
};
use super::short_circuit::{
    OpRequestShortCircuitAccessProto, ReleaseShortCircuitAccessRequestProto,
};
use super::{BaseHeaderProto, TransferError, packet::be_u16};
use bytes::{Buf, BufMut, BytesMut};
use prost::Message;

/// The version used by all clients since Hadoop 2.
pub const VERSION: u16 = 28;

/// The maximum length of an operation's request. A request with two targets and their tokens takes
/// 500 bytes.
pub const OPERATION_LEN_MAX: usize = 64 << 10;

/// The first two bytes of the SASL handshake magic (0xDEADBEEF). They arrive where the version is
/// expected.
const SASL_MAGIC: u16 = 0xdead;

/// A request from a client to a DataNode.
#[derive(Clone, PartialEq, Debug)]
pub enum Operation {
    /// Write a new block or resume writing an existing one.
    WriteBlock(Box<OpWriteBlockProto>),
    /// Read a range of a block.
    ReadBlock(Box<OpReadBlockProto>),
    /// Get the checksum of a block.
    BlockChecksum(Box<OpBlockChecksumProto>),
    /// Get the checksum of a striped group.
    BlockGroupChecksum(Box<OpBlockGroupChecksumProto>),
    /// Copy a replica to nodes that are joining its pipeline.
    TransferBlock(Box<OpTransferBlockProto>),
    /// Get file descriptors for a replica's files.
    RequestShortCircuitFds(Box<OpRequestShortCircuitAccessProto>),
    /// Release a shared memory slot.
    ReleaseShortCircuitFds(ReleaseShortCircuitAccessRequestProto),
    /// Get a shared memory segment that tracks which descriptors are still valid.
    RequestShortCircuitShm,
    /// An HDFS operation that Hadal does not support. Holds the operation's HDFS name.
    Unsupported(&'static str),
}

impl Operation {
    /// Returns the block and token, if the operation has them.
    #[must_use]
    pub fn header(&self) -> Option<&BaseHeaderProto> {
        match self {
            Self::WriteBlock(request) => Some(&request.header.base_header),
            Self::ReadBlock(request) => Some(&request.header.base_header),
            Self::BlockChecksum(request) => Some(&request.header),
            Self::BlockGroupChecksum(request) => Some(&request.header),
            Self::TransferBlock(request) => Some(&request.header.base_header),
            Self::RequestShortCircuitFds(request) => Some(&request.header),
            Self::ReleaseShortCircuitFds(_)
            | Self::RequestShortCircuitShm
            | Self::Unsupported(_) => None,
        }
    }

    /// Returns the opcode. Only meaningful for supported operations.
    fn opcode(&self) -> u8 {
        match self {
            Self::WriteBlock(_) => 80,
            Self::ReadBlock(_) => 81,
            Self::BlockChecksum(_) => 85,
            Self::TransferBlock(_) => 86,
            Self::RequestShortCircuitFds(_) => 87,
            Self::ReleaseShortCircuitFds(_) => 88,
            Self::RequestShortCircuitShm => 89,
            Self::BlockGroupChecksum(_) => 90,
            Self::Unsupported(_) => 127,
        }
    }
}

/// Reads the next operation from the buffer.
///
/// # Errors
/// After a [`TransferError`], the connection is unusable.
pub fn take_operation(buffer: &mut BytesMut) -> Result<Option<Operation>, TransferError> {
    let Some(version) = be_u16(buffer, 0) else {
        return Ok(None);
    };
    match version {
        VERSION => {}
        SASL_MAGIC => return Err(TransferError::Sasl),
        found => return Err(TransferError::Version { found }),
    }
    let Some(&opcode) = buffer.get(2) else {
        return Ok(None);
    };
    if !(80..=90).contains(&opcode) && opcode != 127 {
        return Err(TransferError::Opcode { opcode });
    }
    let Some((start, end)) = message_bounds(&buffer[3..], "operation", OPERATION_LEN_MAX)? else {
        return Ok(None);
    };
    buffer.advance(3 + start);
    let message = buffer.split_to(end - start).freeze();
    let operation = match opcode {
        80 => Operation::WriteBlock(Box::new(decode("WRITE_BLOCK", message)?)),
        81 => Operation::ReadBlock(Box::new(decode("READ_BLOCK", message)?)),
        82 => Operation::Unsupported("READ_METADATA"),
        83 => Operation::Unsupported("REPLACE_BLOCK"),
        84 => Operation::Unsupported("COPY_BLOCK"),
        85 => Operation::BlockChecksum(Box::new(decode("BLOCK_CHECKSUM", message)?)),
        86 => Operation::TransferBlock(Box::new(decode("TRANSFER_BLOCK", message)?)),
        87 => Operation::RequestShortCircuitFds(Box::new(decode(
            "REQUEST_SHORT_CIRCUIT_FDS",
            message,
        )?)),
        88 => Operation::ReleaseShortCircuitFds(decode("RELEASE_SHORT_CIRCUIT_FDS", message)?),
        89 => Operation::RequestShortCircuitShm,
        90 => Operation::BlockGroupChecksum(Box::new(decode("BLOCK_GROUP_CHECKSUM", message)?)),
        _ => Operation::Unsupported("CUSTOM"),
    };
    Ok(Some(operation))
}

/// Appends an operation, encoded the way a client would send it.
pub fn put_operation(out: &mut BytesMut, operation: &Operation) {
    out.put_u16(VERSION);
    out.put_u8(operation.opcode());
    match operation {
        Operation::WriteBlock(message) => put_message(out, &**message),
        Operation::ReadBlock(message) => put_message(out, &**message),
        Operation::BlockChecksum(message) => put_message(out, &**message),
        Operation::BlockGroupChecksum(message) => put_message(out, &**message),
        Operation::TransferBlock(message) => put_message(out, &**message),
        Operation::RequestShortCircuitFds(message) => put_message(out, &**message),
        Operation::ReleaseShortCircuitFds(message) => put_message(out, message),
        Operation::RequestShortCircuitShm | Operation::Unsupported(_) => out.put_u8(0),
    }
}

/// Reads the next message from the buffer. `item` names the message in errors.
///
/// # Errors
/// Returns [`TransferError::Length`] or [`TransferError::Malformed`].
pub fn take_message<M: Message + Default>(
    buffer: &mut BytesMut,
    item: &'static str,
) -> Result<Option<M>, TransferError> {
    let Some((start, end)) = message_bounds(buffer, item, OPERATION_LEN_MAX)? else {
        return Ok(None);
    };
    buffer.advance(start);
    decode(item, buffer.split_to(end - start).freeze()).map(Some)
}

/// Appends a length-prefixed message.
pub fn put_message<M: Message>(out: &mut BytesMut, message: &M) {
    out.reserve(message.encoded_len() + 10);
    message
        .encode_length_delimited(out)
        .expect("BytesMut grows as needed");
}

fn decode<M: Message + Default>(
    item: &'static str,
    bytes: bytes::Bytes,
) -> Result<M, TransferError> {
    M::decode(bytes).map_err(|error| TransferError::Malformed {
        item,
        detail: error.to_string(),
    })
}

/// Returns the start and end offsets of a length-prefixed message, or `None` until all of it has
/// arrived.
pub(super) fn message_bounds(
    bytes: &[u8],
    item: &'static str,
    max: usize,
) -> Result<Option<(usize, usize)>, TransferError> {
    let mut length = 0u64;
    for (index, byte) in bytes.iter().enumerate() {
        length |= u64::from(byte & 0x7f) << (7 * index);
        if length > max as u64 || index > 4 {
            return Err(TransferError::Length {
                item,
                length,
                min: 0,
                max: max as u64,
            });
        }
        if byte & 0x80 == 0 {
            let (start, length) = (index + 1, length as usize);
            return Ok((bytes.len() - start >= length).then_some((start, start + length)));
        }
    }
    Ok(None)
}
