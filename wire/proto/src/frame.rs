//! The layout of a stream.
//!
//! Every stream starts with a [`Prelude`] from the side that opened it. Then, by kind:
//!
//! * **call stream**: call frames `{length u32, id u64, body}` in both directions, any number in flight,
//!   answered in any order. `length` counts id and body. A request's body is the protocol's request; a
//!   response's body is a tag (0 answer, 1 [`crate::Fault`]) and the value.
//! * **append stream**: `{length u32, header}` saying what follows, then [`AppendFrame`]s one way and
//!   [`Ack`]s the other.
//! * **read stream**: `{length u32, header}`, then [`AppendFrame`]s back.

use crate::codec::{DecodeError, Input, NotInVersion, Output, Wire};
use crate::protocol::ProtocolId;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_types::FormatVersion;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// First four bytes of every stream.
pub const MAGIC: u32 = u32::from_le_bytes(*b"HADL");
/// Largest call frame: id and body.
pub const CALL_FRAME_CAP: usize = 8 << 20;
/// Largest header of an append or read stream.
pub const STREAM_HEADER_CAP: usize = 64 << 10;
/// Largest payload of one append frame.
pub const APPEND_PAYLOAD_CAP: usize = 4 << 20;
/// Largest `aux` part of one append frame (checksums of a packet, head of a batch).
pub const APPEND_AUX_CAP: usize = 64 << 10;

/// What a stream is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum StreamKind {
    /// Calls, multiplexed and pipelined.
    Call = 1,
    /// An ordered stream of checksummed frames appended to a log at the other side.
    Append = 2,
    /// One request, frames back.
    Read = 3,
}

/// The first 6 bytes of a stream: magic, kind, protocol. The version was agreed on for the whole connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Prelude {
    /// What the stream is for.
    pub kind: StreamKind,
    /// Which protocol is spoken.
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
    /// Payload to append at `offset`; `aux` holds its chunk checksums (blocks) or its head (journal).
    Data = 1,
    /// No payload: the kernel must have taken everything so far (hflush).
    Flush = 2,
    /// No payload: everything so far must be on the device (hsync).
    Sync = 3,
    /// The stream is complete; `offset` is its final length. With [`FLAG_HSYNC`] the finished replica must be durable, even if the
    /// header of the stream does not ask for that.
    Finish = 4,
    /// Keeps the stream alive.
    KeepAlive = 5,
    /// The sender gives up; `aux` holds an encoded [`crate::Fault`].
    Abort = 6,
}

/// An [`AppendFrame`] on the wire.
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

/// The head of a call frame, on the wire.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub struct CallHead {
    /// Bytes of the id and the body.
    pub length: U32,
    /// Chosen by the caller, and repeated in the response.
    pub id: U64,
}

/// The head of an append frame, which `aux` and the payload follow. The checksums of the payload are
/// in `aux`, so a receiver can forward the payload without reading it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendFrame {
    /// What it carries.
    pub kind: FrameKind,
    /// Kind-specific bits: bit 0 on `Data` asks for hflush, bit 1 for hsync, after this frame.
    pub flags: u8,
    /// Bytes of `aux`.
    pub aux_length: u32,
    /// Bytes of payload.
    pub payload_length: u32,
    /// CRC32C of the head, with this field zero, and of `aux`.
    pub crc: u32,
    /// Counts frames from 0 without gaps.
    pub sequence: u64,
    /// Where in the log the payload goes, in bytes.
    pub offset: u64,
}

/// Flag: acknowledge only when the kernel has taken everything up to here.
pub const FLAG_HFLUSH: u8 = 1;
/// Flag: acknowledge only when everything up to here is durable.
pub const FLAG_HSYNC: u8 = 2;
/// Bytes of an encoded [`AppendFrame`] head.
pub const APPEND_HEAD_LEN: usize = size_of::<AppendHead>();

impl AppendFrame {
    /// The head as it is sent.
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

    /// Parses a head, without verifying its checksum.
    ///
    /// # Errors
    /// The kind is unknown, the padding is not zero, or a length is over its cap.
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

/// The answer on an append stream: everything up to `sequence` and `offset` is acknowledged. Cumulative.
///
/// On the wire `{length u32, sequence u64, offset u64, fault, bad_node u8, slow_nodes u64}`. The highest value of `sequence` and
/// of `bad_node` stands for `None`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ack {
    /// The last frame that is acknowledged. `None`: this answers the header of the stream, or concerns the stream as a whole.
    pub sequence: Option<u64>,
    /// Bytes (blocks) or txid (journal) acknowledged.
    pub offset: u64,
    /// Set when the stream failed: nothing after `sequence` is acknowledged and nothing more will be.
    pub fault: Option<crate::Fault>,
    /// On a failed pipeline: index of the node at fault, 0 for the one that answers. `None` when unknown.
    pub bad_node: Option<u8>,
    /// Nodes that flagged themselves as slow, as a bit set by index.
    pub slow_nodes: u64,
}

impl Ack {
    /// Acknowledges the frames up to this one, and everything up to `offset`.
    #[must_use]
    pub fn of_frame(sequence: u64, offset: u64) -> Self {
        Self {
            sequence: Some(sequence),
            ..Self::of_stream(offset)
        }
    }

    /// Says that the other side of the stream is ready, or done as a whole.
    #[must_use]
    pub fn of_stream(offset: u64) -> Self {
        Self {
            sequence: None,
            offset,
            fault: None,
            bad_node: None,
            slow_nodes: 0,
        }
    }

    /// The same with a fault: the stream has failed.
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

/// Appends a call frame to `bytes`. The caller checks afterwards whether it exceeds [`CALL_FRAME_CAP`].
///
/// # Errors
/// The body does not exist in this version. What was appended is useless then.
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

/// A value with its length in front. Headers of append and read streams, and acks, are sent like this.
///
/// # Errors
/// The value does not exist in this version.
pub fn prefixed<T: Wire>(value: &T, version: FormatVersion) -> Result<Bytes, NotInVersion> {
    let mut bytes = Vec::with_capacity(128);
    put_prefixed(&mut bytes, version, |out| value.encode(out))?;
    Ok(Bytes::from(bytes))
}

/// Appends what `put` writes, with its length in front.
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
    // A longer frame is refused by the caller, which compares it with a cap far below 4 GiB.
    let length = u32::try_from(bytes.len() - start - 4).unwrap_or(u32::MAX);
    bytes[start..start + 4].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

/// Appends what an [`Answer`] with this outcome looks like, without owning the value.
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

/// The body of a response frame: an answer or a fault.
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
