//! Data packets, laid out as `{payload length u32, header length u16, header, checksums, data}`.
//! The payload length covers its own field, the checksums and the data.

use super::{PacketHeaderProto, TransferError};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

/// The sequence number of a client's heartbeat packets.
pub const HEARTBEAT: i64 = -1;
/// The sequence number of an acknowledgment that does not refer to any packet.
pub const UNKNOWN_SEQNO: i64 = -2;

/// The maximum packet length (HDFS: `PacketReceiver.MAX_PACKET_SIZE`).
pub const PACKET_LEN_MAX: usize = 16 << 20;
/// The maximum length of a packet header. Hadoop's headers take at most 27 bytes.
const HEADER_LEN_MAX: usize = 1024;
/// The combined size of the two length fields.
const LENGTH_FIELDS_BYTES: usize = 6;

/// One packet of data.
#[derive(Clone, PartialEq, Debug)]
pub struct Packet {
    /// The offset, sequence number, length and flags.
    pub header: PacketHeaderProto,
    /// One 4-byte big-endian checksum per chunk. Empty if checksums were not requested.
    pub checksums: Bytes,
    /// The block data, which is `header.data_len` bytes long.
    pub data: Bytes,
}

impl Packet {
    /// The block offset of the packet's data.
    ///
    /// # Panics
    /// Panics if the offset is negative, which [`take_packet`] rules out.
    #[must_use]
    pub fn offset(&self) -> u64 {
        u64::try_from(self.header.offset_in_block).expect("take_packet validates the offset")
    }
}

pub(super) fn be_u16(bytes: &[u8], at: usize) -> Option<u16> {
    let bytes = bytes.get(at..at + 2)?;
    Some(u16::from_be_bytes(
        bytes.try_into().expect("the slice is two bytes long"),
    ))
}

/// Returns the length of the first packet in the buffer, or `None` if its length fields have not
/// arrived yet.
///
/// # Errors
/// Returns [`TransferError::Length`] if either length is out of range.
pub fn packet_length(buffer: &[u8]) -> Result<Option<usize>, TransferError> {
    let (Some(payload), Some(header)) = (buffer.get(..4), be_u16(buffer, 4)) else {
        return Ok(None);
    };
    let payload =
        u32::from_be_bytes(payload.try_into().expect("the slice is four bytes long")) as usize;
    let header = usize::from(header);
    if !(4..=PACKET_LEN_MAX).contains(&payload) {
        return Err(TransferError::Length {
            item: "packet",
            length: payload as u64,
            min: 4,
            max: PACKET_LEN_MAX as u64,
        });
    }
    if header > HEADER_LEN_MAX {
        return Err(TransferError::Length {
            item: "packet header",
            length: header as u64,
            min: 0,
            max: HEADER_LEN_MAX as u64,
        });
    }
    Ok(Some(LENGTH_FIELDS_BYTES + header + payload - 4))
}

/// Reads the next packet from the buffer.
///
/// # Errors
/// After a [`TransferError`], the connection is unusable.
pub fn take_packet(buffer: &mut BytesMut) -> Result<Option<Packet>, TransferError> {
    let Some(length) = packet_length(buffer)?.filter(|length| *length <= buffer.len()) else {
        return Ok(None);
    };
    let mut packet = buffer.split_to(length).freeze();
    let header_length = usize::from(be_u16(&packet, 4).expect("the whole packet has arrived"));
    packet.advance(LENGTH_FIELDS_BYTES);
    let header = PacketHeaderProto::decode(packet.split_to(header_length)).map_err(|error| {
        TransferError::Malformed {
            item: "packet header",
            detail: error.to_string(),
        }
    })?;
    let data = usize::try_from(header.data_len)
        .ok()
        .filter(|data| *data <= packet.len());
    let Some(data) = data else {
        return Err(TransferError::Packet {
            payload: packet.len() as u64,
            data: header.data_len.into(),
        });
    };
    // The upper bound keeps later offset arithmetic from overflowing.
    if !(0..=i64::MAX / 2).contains(&header.offset_in_block) {
        return Err(TransferError::Malformed {
            item: "packet header",
            detail: format!("offsetInBlock is {}", header.offset_in_block),
        });
    }
    let checksums = packet.split_to(packet.len() - data);
    Ok(Some(Packet {
        header,
        checksums,
        data: packet,
    }))
}

/// Appends everything in a packet except the data.
///
/// # Panics
/// Panics if the checksums and data add up to 4 GiB or more.
pub fn put_packet_head(out: &mut BytesMut, header: &PacketHeaderProto, checksums: &[u8]) {
    let data = usize::try_from(header.data_len).expect("data_len is not negative");
    let payload =
        u32::try_from(4 + checksums.len() + data).expect("packets are smaller than 4 GiB");
    let length = header.encoded_len();
    out.reserve(LENGTH_FIELDS_BYTES + length + checksums.len());
    out.put_u32(payload);
    out.put_u16(u16::try_from(length).expect("headers have a fixed length"));
    header.encode(out).expect("BytesMut grows as needed");
    out.put_slice(checksums);
}
