//! Stream framing.
//!
//! The side that opens a stream first sends a [`Prelude`]. The rest depends on the kind of stream:
//!
//! * **Call stream**: call frames `{length u32, id u64, body}` flow in both directions. Any number
//!   of calls can be in flight, and responses can arrive in any order. `length` covers the ID and
//!   the body. A request body is the protocol's request. A response body is a tag (0 for success, 1
//!   for a [`crate::Fault`]) followed by the value.
//! * **Append stream**: a `{length u32, header}` describes the stream. [`AppendFrame`]s then flow
//!   one way and [`Ack`]s the other.
//! * **Read stream**: the opener sends `{length u32, header}` and receives [`AppendFrame`]s.

use crate::codec::{DecodeError, Input, NotInVersion, Output, Wire};
use crate::protocol::ProtocolId;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_types::FormatVersion;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// The first four bytes of every stream.
pub const MAGIC: u32 = u32::from_le_bytes(*b"HADL");
/// The default limit on the size of a call frame, counting the ID and the body.
pub const CALL_FRAME_CAP: usize = 8 << 20;
/// The maximum size of an append or read stream's header.
pub const STREAM_HEADER_CAP: usize = 64 << 10;
/// The maximum payload size of an append frame.
pub const APPEND_PAYLOAD_CAP: usize = 4 << 20;
/// The maximum size of an append frame's `aux` section, which holds a packet's checksums or a batch
/// header.
pub const APPEND_AUX_CAP: usize = 64 << 10;

/// What a stream is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum StreamKind {
    /// Multiplexed, pipelined calls.
    Call = 1,
    /// An ordered stream of checksummed frames that the peer appends to a log.
    Append = 2,
    /// A single request, followed by a stream of frames in response.
    Read = 3,
}

/// The first 6 bytes of a stream: the magic number, kind and protocol. The version is negotiated
/// once for the whole connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Prelude {
    /// What the stream is for.
    pub kind: StreamKind,
    /// The protocol used on the stream.
    pub protocol: ProtocolId,
}

impl Wire for Prelude {
    const MIN_LEN: usize = 6;

    fn encode(&self, out: &mut Output<'_>) {
        MAGIC.encode(out);
        out.push(self.kind as u8);
        out.push(self.protocol as u8);
    }

    fn decode(input: &mut Input) -> Result<Self, DecodeError> {
        if u32::decode(input)? != MAGIC {
            return Err(DecodeError::Invalid {
                what: "stream magic",
            });
        }
        let kind = match u8::decode(input)? {
            1 => StreamKind::Call,
            2 => StreamKind::Append,
            3 => StreamKind::Read,
            tag => {
                return Err(DecodeError::UnknownTag {
                    what: "StreamKind",
                    tag,
                });
            }
        };
        let tag = u8::decode(input)?;
        let protocol = ProtocolId::from_u8(tag).ok_or(DecodeError::UnknownTag {
            what: "ProtocolId",
            tag,
        })?;
        Ok(Self { kind, protocol })
    }
}

/// What an append frame carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum FrameKind {
    /// A payload to append at `offset`. `aux` holds the chunk checksums for a block, or the batch
    /// header for the journal.
    Data = 1,
    /// Requests that all data so far be handed to the kernel (hflush). Has no payload.
    Flush = 2,
    /// Requests that all data so far be synced to disk (hsync). Has no payload.
    Sync = 3,
    /// Ends the stream, with `offset` as the final length. If [`FLAG_HSYNC`] is set, the finalized
    /// replica must be durable even if the stream header did not request that.
    Finish = 4,
    /// Keeps the stream alive.
    KeepAlive = 5,
    /// The sender is aborting the stream. `aux` holds an encoded [`crate::Fault`].
    Abort = 6,
}

/// The wire layout of an [`AppendFrame`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
struct AppendHead {
    kind: u8,
    flags: u8,
    zero: U16,
    aux_length: U32,
    payload_length: U32,
    crc: U32,
    sequence: U64,
    offset: U64,
}

/// The wire layout of a call frame's header.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub struct CallHead {
    /// The combined length of the ID and the body, in bytes.
    pub length: U32,
    /// The call ID, which the caller chooses and the response echoes.
    pub id: U64,
}

/// The header of an append frame. It is followed by `aux` and then the payload. The payload's
/// checksums are in `aux`, so a receiver can forward the payload without reading it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendFrame {
    /// What the frame carries.
    pub kind: FrameKind,
    /// Kind-specific flags. On a `Data` frame, bit 0 requests an hflush after the frame, and bit 1
    /// requests an hsync.
    pub flags: u8,
    /// The length of `aux`, in bytes.
    pub aux_length: u32,
    /// The length of the payload, in bytes.
    pub payload_length: u32,
    /// The CRC32C of the header (with this field set to zero) and `aux`.
    pub crc: u32,
    /// The frame's sequence number. Frames are numbered consecutively from 0.
    pub sequence: u64,
    /// The byte offset of the payload in the log.
    pub offset: u64,
}

/// Delays the acknowledgment until all data up to this frame has been handed to the kernel.
pub const FLAG_HFLUSH: u8 = 1;
/// Delays the acknowledgment until all data up to this frame is durable.
pub const FLAG_HSYNC: u8 = 2;
/// The size of an encoded [`AppendFrame`] header, in bytes.
pub const APPEND_HEAD_LEN: usize = size_of::<AppendHead>();

impl AppendFrame {
    /// Encodes the header.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; APPEND_HEAD_LEN] {
        zerocopy::transmute!(AppendHead {
            kind: self.kind as u8,
            flags: self.flags,
            zero: U16::ZERO,
            aux_length: self.aux_length.into(),
            payload_length: self.payload_length.into(),
            crc: self.crc.into(),
            sequence: self.sequence.into(),
            offset: self.offset.into(),
        })
    }

    /// Parses a header without verifying its checksum.
    ///
    /// # Errors
    /// Fails if the kind is unknown, the padding is not zero, or a length exceeds its limit.
    pub fn from_bytes(bytes: [u8; APPEND_HEAD_LEN]) -> Result<Self, DecodeError> {
        let head: AppendHead = zerocopy::transmute!(bytes);
        let kind = match head.kind {
            1 => FrameKind::Data,
            2 => FrameKind::Flush,
            3 => FrameKind::Sync,
            4 => FrameKind::Finish,
            5 => FrameKind::KeepAlive,
            6 => FrameKind::Abort,
            tag => {
                return Err(DecodeError::UnknownTag {
                    what: "FrameKind",
                    tag,
                });
            }
        };
        if head.zero != 0 {
            return Err(DecodeError::Invalid {
                what: "append frame padding",
            });
        }
        let frame = Self {
            kind,
            flags: head.flags,
            aux_length: head.aux_length.get(),
            payload_length: head.payload_length.get(),
            crc: head.crc.get(),
            sequence: head.sequence.get(),
            offset: head.offset.get(),
        };
        for (what, length, cap) in [
            (
                "append frame aux",
                frame.aux_length as usize,
                APPEND_AUX_CAP,
            ),
            (
                "append frame payload",
                frame.payload_length as usize,
                APPEND_PAYLOAD_CAP,
            ),
        ] {
            if length > cap {
                return Err(DecodeError::TooLong { what, length, cap });
            }
        }
        Ok(frame)
    }
}

/// A cumulative acknowledgment on an append stream, covering everything up to `sequence` and
/// `offset`.
///
/// The wire layout is `{length u32, sequence u64, offset u64, fault, bad_node u8, slow_nodes
/// u64}`. For `sequence` and `bad_node`, the maximum value encodes `None`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ack {
    /// The last frame acknowledged. `None` if the ack responds to the stream header or applies to
    /// the stream as a whole.
    pub sequence: Option<u64>,
    /// The byte offset (for blocks) or txid (for the journal) acknowledged.
    pub offset: u64,
    /// Set if the stream has failed. No frame after `sequence` will ever be acknowledged.
    pub fault: Option<crate::Fault>,
    /// The index of the failed node in the pipeline, where 0 is the sender of this ack. `None` if
    /// unknown.
    pub bad_node: Option<u8>,
    /// A bit set of the nodes that flagged themselves as slow, by pipeline index.
    pub slow_nodes: u64,
}

impl Ack {
    /// Acknowledges all frames up to `sequence` and all data up to `offset`.
    #[must_use]
    pub fn for_frame(sequence: u64, offset: u64) -> Self {
        Self {
            sequence: Some(sequence),
            ..Self::for_stream(offset)
        }
    }

    /// Acknowledges the stream as a whole, signaling that the receiver is ready or has finished.
    #[must_use]
    pub fn for_stream(offset: u64) -> Self {
        Self {
            sequence: None,
            offset,
            fault: None,
            bad_node: None,
            slow_nodes: 0,
        }
    }

    /// Attaches a fault, marking the stream as failed.
    #[must_use]
    pub fn with_fault(self, fault: crate::Fault) -> Self {
        Self {
            fault: Some(fault),
            ..self
        }
    }
}

impl Wire for Ack {
    const MIN_LEN: usize = 26;

    fn encode(&self, out: &mut Output<'_>) {
        self.sequence.unwrap_or(u64::MAX).encode(out);
        self.offset.encode(out);
        self.fault.encode(out);
        self.bad_node.unwrap_or(u8::MAX).encode(out);
        self.slow_nodes.encode(out);
    }

    fn decode(input: &mut Input) -> Result<Self, DecodeError> {
        Ok(Self {
            sequence: Some(u64::decode(input)?).filter(|sequence| *sequence != u64::MAX),
            offset: u64::decode(input)?,
            fault: Option::decode(input)?,
            bad_node: Some(u8::decode(input)?).filter(|index| *index != u8::MAX),
            slow_nodes: u64::decode(input)?,
        })
    }
}

/// Appends a call frame to `bytes`. The caller must then check it against its protocol's limit.
///
/// # Errors
/// Fails if the body cannot be encoded in this version. The appended bytes must then be discarded.
pub fn put_call_frame(
    bytes: &mut Vec<u8>,
    version: FormatVersion,
    id: u64,
    body: impl FnOnce(&mut Output<'_>),
) -> Result<(), NotInVersion> {
    put_prefixed(bytes, version, |out| {
        id.encode(out);
        body(out);
    })
}

/// Encodes a value with a length prefix. Used for acks and for the headers of append and read
/// streams.
///
/// # Errors
/// Fails if the value cannot be encoded in this version.
pub fn prefixed<T: Wire>(value: &T, version: FormatVersion) -> Result<Bytes, NotInVersion> {
    let mut bytes = Vec::with_capacity(128);
    put_prefixed(&mut bytes, version, |out| value.encode(out))?;
    Ok(Bytes::from(bytes))
}

/// Appends the output of `put`, with a length prefix.
fn put_prefixed(
    bytes: &mut Vec<u8>,
    version: FormatVersion,
    put: impl FnOnce(&mut Output<'_>),
) -> Result<(), NotInVersion> {
    let start = bytes.len();
    bytes.extend_from_slice(&[0; 4]);
    let mut out = Output::new(bytes, version);
    put(&mut out);
    out.check()?;
    // Saturating is safe here, because the caller enforces a frame size limit that is far below 4
    // GiB.
    let length = u32::try_from(bytes.len() - start - 4).unwrap_or(u32::MAX);
    bytes[start..start + 4].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

/// Encodes `outcome` as an [`Answer`] without taking ownership of the value.
pub fn put_outcome<T: Wire>(out: &mut Output<'_>, outcome: Result<&T, &crate::Fault>) {
    match outcome {
        Ok(value) => {
            out.push(0);
            value.encode(out);
        }
        Err(fault) => {
            out.push(1);
            fault.encode(out);
        }
    }
}

/// The body of a response frame: either a result or a fault.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer<T>(pub Result<T, crate::Fault>);

impl<T: Wire> Wire for Answer<T> {
    const MIN_LEN: usize = 1;

    fn encode(&self, out: &mut Output<'_>) {
        put_outcome(out, self.0.as_ref());
    }

    fn decode(input: &mut Input) -> Result<Self, DecodeError> {
        match u8::decode(input)? {
            0 => Ok(Self(Ok(T::decode(input)?))),
            1 => Ok(Self(Err(crate::Fault::decode(input)?))),
            tag => Err(DecodeError::UnknownTag {
                what: "Answer",
                tag,
            }),
        }
    }
}
