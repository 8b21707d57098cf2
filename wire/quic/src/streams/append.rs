//! Append streams, which carry ordered, checksummed frames in one direction and acknowledgments in
//! the other.
//!
//! Except in [`Frame::join_small_pieces`], this module does not copy payloads. A receiver gets the
//! pieces that the transport delivered, and an [`AppendSender`] forwards the same memory. The
//! transport provides flow control: if the receiver stops reading, the sender blocks after one
//! stream window.

use crate::streams::reader::Reader;
use crate::streams::refusals::RejectionLog;
use bytes::{BufMut, Bytes, BytesMut};
use hadal_env::{Conn, NetError, NetErrorKind, RecvStream, SendStream};
use hadal_proto::codec::{Output, Wire};
use hadal_proto::frame::{
    APPEND_AUX_CAP, APPEND_HEAD_LEN, APPEND_PAYLOAD_CAP, Ack, AppendFrame, FrameKind, Prelude,
    STREAM_HEADER_CAP, StreamKind, prefixed,
};
use hadal_proto::{DecodeError, ProtocolId};
use hadal_types::FormatVersion;
use std::mem;
use thiserror::Error;

/// The average piece size, in bytes, below which [`Frame::join_small_pieces`] merges a payload.
const SMALL_PIECE: usize = 16 << 10;

/// Computes the value of [`AppendFrame::crc`].
fn checksum(head: AppendFrame, aux: &[u8]) -> u32 {
    crc32c::crc32c_append(
        crc32c::crc32c(&AppendFrame { crc: 0, ..head }.to_bytes()),
        aux,
    )
}

/// An error from reading the next frame on a stream.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum StreamError {
    /// The stream or connection ended.
    #[error(transparent)]
    Net(#[from] NetError),
    /// The data is not a valid frame, or the frame exceeds its size limits.
    #[error("malformed frame: {0}")]
    Malformed(DecodeError),
    /// The header and `aux` do not match their checksum.
    #[error(
        "checksum mismatch in the header of frame {sequence}: computed CRC32C {found:#010x}, expected {stored:#010x}"
    )]
    Checksum {
        /// The sequence number in the frame's header.
        sequence: u64,
        /// The computed checksum.
        found: u32,
        /// The checksum in the frame's header.
        stored: u32,
    },
    /// A frame is missing or duplicated.
    #[error("expected frame {expected}, but received frame {found}")]
    Sequence {
        /// The expected sequence number.
        expected: u64,
        /// The sequence number received.
        found: u64,
    },
    /// The stream ended in the middle of a frame.
    #[error("the stream ended in the middle of frame {sequence}")]
    Truncated {
        /// The sequence number of the incomplete frame.
        sequence: u64,
    },
}

/// Opens an append stream. The prelude and header are sent in the first write.
///
/// # Errors
/// Fails if the connection or stream fails. Returns [`NetErrorKind::Closed`] if the header exceeds
/// [`STREAM_HEADER_CAP`].
pub async fn open_append<C: Conn, H: Wire>(
    conn: &C,
    protocol: ProtocolId,
    header: &H,
) -> Result<(AppendSender<C>, AckReceiver<C>), NetError> {
    let (send, recv) = open(conn, StreamKind::Append, protocol, header).await?;
    let version = conn.version();
    Ok((
        AppendSender::new(send, version),
        AckReceiver {
            reader: Reader::new(recv),
            version,
        },
    ))
}

pub(crate) async fn open<C: Conn, H: Wire>(
    conn: &C,
    kind: StreamKind,
    protocol: ProtocolId,
    header: &H,
) -> Result<(C::Send, C::Recv), NetError> {
    let version = conn.version();
    let mut first = Vec::with_capacity(256);
    Prelude { kind, protocol }.encode(&mut Output::new(&mut first, version));
    let header = prefixed(header, version);
    let header = header.map_err(|unsupported| {
        NetError::new(NetErrorKind::Incompatible, unsupported.to_string())
    })?;
    let length = header.len() - 4;
    if length > STREAM_HEADER_CAP {
        // This must not panic, because parts of the header, such as the downstream nodes, can come
        // from a client.
        return Err(NetError::new(
            NetErrorKind::Closed,
            format!(
                "the stream header is {length} bytes, which exceeds the limit of {STREAM_HEADER_CAP}"
            ),
        ));
    }
    first.extend_from_slice(&header);
    let (mut send, recv) = conn.open().await?;
    send.write_chunk(Bytes::from(first)).await?;
    Ok((send, recv))
}

/// Sends frames. Dropping it without calling [`AppendSender::finish`] resets the stream.
pub struct AppendSender<C: Conn> {
    send: C::Send,
    version: FormatVersion,
    next_sequence: u64,
    chunks: Vec<Bytes>,
    payload_bytes: u64,
}

impl<C: Conn> AppendSender<C> {
    pub(crate) fn new(send: C::Send, version: FormatVersion) -> Self {
        Self {
            send,
            version,
            next_sequence: 0,
            chunks: Vec::new(),
            payload_bytes: 0,
        }
    }

    /// Sends one frame and returns its sequence number, waiting for flow control credit if
    /// necessary. The pieces in `payload` are moved out without copying and replaced with empty
    /// ones. This method is not cancel safe: dropping the future partway through leaves the stream
    /// unusable.
    ///
    /// # Errors
    /// Returns [`NetErrorKind::Reset`] if the receiver stopped the stream, with a [`crate::streams::code`]
    /// that gives the reason. Otherwise returns the connection's error.
    ///
    /// # Panics
    /// Panics if `aux` or the payload exceeds its size limit.
    pub async fn send(
        &mut self,
        kind: FrameKind,
        flags: u8,
        offset: u64,
        aux: Bytes,
        payload: &mut [Bytes],
    ) -> Result<u64, NetError> {
        let payload_length: usize = payload.iter().map(Bytes::len).sum();
        assert!(
            aux.len() <= APPEND_AUX_CAP && payload_length <= APPEND_PAYLOAD_CAP,
            "a frame is limited to {APPEND_AUX_CAP} bytes of aux and {APPEND_PAYLOAD_CAP} bytes of payload, but has {} and {payload_length}",
            aux.len()
        );
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        let mut frame = AppendFrame {
            kind,
            flags,
            aux_length: aux.len() as u32,
            payload_length: payload_length as u32,
            crc: 0,
            sequence,
            offset,
        };
        frame.crc = checksum(frame, &aux);
        let first = [&frame.to_bytes()[..], &aux].concat();
        self.payload_bytes += payload_length as u64;
        self.chunks.clear();
        self.chunks.push(Bytes::from(first));
        self.chunks.extend(payload.iter_mut().map(mem::take));
        self.send.write_chunks(&mut self.chunks).await?;
        Ok(sequence)
    }

    /// The negotiated format version, which also applies to values encoded in `aux`.
    #[must_use]
    pub fn version(&self) -> FormatVersion {
        self.version
    }

    /// The sequence number of the next frame.
    #[must_use]
    pub fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Ends the stream. Frames that were already sent are still delivered.
    pub fn finish(&mut self) {
        self.send.finish();
    }

    /// Aborts the stream, discarding any undelivered data.
    pub fn reset(&mut self, code: u64) {
        self.send.reset(code);
    }

    /// The number of payload bytes sent so far.
    #[must_use]
    pub fn payload_bytes(&self) -> u64 {
        self.payload_bytes
    }
}

/// Reads acknowledgments.
pub struct AckReceiver<C: Conn> {
    reader: Reader<C::Recv>,
    version: FormatVersion,
}

impl<C: Conn> AckReceiver<C> {
    /// Returns the next acknowledgment, or `None` once the receiver has finished sending them. This
    /// method is cancel safe.
    ///
    /// # Errors
    /// Fails if the stream fails. Returns [`NetErrorKind::Lost`] if the acknowledgment is
    /// malformed.
    pub async fn next(&mut self) -> Result<Option<Ack>, NetError> {
        match read_prefixed(&mut self.reader, "ack", STREAM_HEADER_CAP).await {
            Ok(None) => Ok(None),
            Ok(Some(bytes)) => match hadal_proto::decode(bytes, self.version) {
                Ok(ack) => Ok(Some(ack)),
                Err(error) => Err(malformed("acknowledgement", &error)),
            },
            Err(StreamError::Net(error)) => Err(error),
            Err(error) => Err(malformed("acknowledgement", &error)),
        }
    }
}

pub(crate) fn malformed(what: &str, error: &dyn std::error::Error) -> NetError {
    NetError::new(
        NetErrorKind::Lost,
        format!("the peer sent a malformed {what}: {error}"),
    )
}

/// An append stream opened by a peer.
pub struct AppendReceiver<C: Conn> {
    pub(crate) version: FormatVersion,
    pub(crate) refusals: RejectionLog,
    pub(crate) header: Bytes,
    pub(crate) send: C::Send,
    pub(crate) reader: Reader<C::Recv>,
}

impl<C: Conn> AppendReceiver<C> {
    /// The negotiated format version.
    #[must_use]
    pub fn version(&self) -> FormatVersion {
        self.version
    }

    /// Decodes the header as `H`, the protocol's header type.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if the header is malformed.
    pub fn header<H: Wire>(&self) -> Result<H, DecodeError> {
        hadal_proto::decode(self.header.clone(), self.version)
    }

    /// Splits the stream into a frame receiver and an acknowledgment sender.
    #[must_use]
    pub fn into_parts(self) -> (FrameReceiver<C>, AckSender<C>) {
        (
            FrameReceiver::new(self.reader, self.version),
            AckSender {
                send: self.send,
                version: self.version,
                refusals: self.refusals,
                scratch: BytesMut::new(),
            },
        )
    }

    /// Rejects the stream immediately. The peer sees the error code the next time it writes a frame
    /// or reads an ack.
    pub fn refuse(mut self, class: hadal_proto::FaultClass) {
        let code = crate::streams::code::of(class);
        self.reader.stop(code);
        self.send.reset(code);
    }
}

/// A frame's header, `aux` and payload. The payload is kept as the pieces that the transport
/// delivered. These are slices of larger receive buffers, so copy them promptly instead of holding
/// on to them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Frame {
    /// The header, whose checksum has been verified.
    pub head: AppendFrame,
    /// The payload's checksums, or a batch header.
    pub aux: Bytes,
    /// The pieces of the payload, in order and with no particular alignment.
    pub payload: Vec<Bytes>,
}

impl Frame {
    /// Merges a payload that arrived in many datagrams into one piece, by copying it.
    pub fn join_small_pieces(&mut self) {
        let (pieces, length) = (self.payload.len(), self.head.payload_length as usize);
        if pieces > 2 && length / pieces < SMALL_PIECE {
            self.payload = vec![self.payload.concat().into()];
        }
    }
}

/// Reads frames. Dropping it before the end of the stream stops the sender.
pub struct FrameReceiver<C: Conn> {
    reader: Reader<C::Recv>,
    version: FormatVersion,
    next_sequence: u64,
}

impl<C: Conn> FrameReceiver<C> {
    pub(crate) fn new(reader: Reader<C::Recv>, version: FormatVersion) -> Self {
        Self {
            reader,
            version,
            next_sequence: 0,
        }
    }

    /// Waits for the header of the next frame, and returns the length of its `aux` and payload.
    /// Returns 0 if [`Self::next`] will not find a frame. This method is cancel safe.
    pub async fn peek_length(&mut self) -> usize {
        if !matches!(self.reader.fill(APPEND_HEAD_LEN).await, Ok(true)) {
            return 0;
        }
        AppendFrame::from_bytes(self.reader.peek()).map_or(0, |head| {
            head.aux_length as usize + head.payload_length as usize
        })
    }

    /// Returns the next frame after verifying its size limits, checksum and sequence number.
    /// Returns `None` at the end of the stream. The stream has ended cleanly only if the last frame
    /// was a [`FrameKind::Finish`]. This method is cancel safe.
    ///
    /// # Errors
    /// After a [`StreamError`], the stream is unusable.
    pub async fn next(&mut self) -> Result<Option<Frame>, StreamError> {
        let reader = &mut self.reader;
        if !reader.fill(APPEND_HEAD_LEN).await? {
            if reader.buffered() == 0 {
                return Ok(None);
            }
            return Err(StreamError::Truncated {
                sequence: self.next_sequence,
            });
        }
        let head = AppendFrame::from_bytes(reader.peek()).map_err(StreamError::Malformed)?;
        let (aux_length, payload_length) = (head.aux_length as usize, head.payload_length as usize);
        if !reader
            .fill(APPEND_HEAD_LEN + aux_length + payload_length)
            .await?
        {
            return Err(StreamError::Truncated {
                sequence: head.sequence,
            });
        }
        reader.skip(APPEND_HEAD_LEN);
        let aux = reader.take(aux_length);
        let found = checksum(head, &aux);
        if found != head.crc {
            return Err(StreamError::Checksum {
                sequence: head.sequence,
                found,
                stored: head.crc,
            });
        }
        if head.sequence != self.next_sequence {
            return Err(StreamError::Sequence {
                expected: self.next_sequence,
                found: head.sequence,
            });
        }
        self.next_sequence += 1;
        Ok(Some(Frame {
            head,
            aux,
            payload: reader.take_pieces(payload_length),
        }))
    }

    /// The negotiated format version, which also applies to values encoded in [`Frame::aux`].
    #[must_use]
    pub fn version(&self) -> FormatVersion {
        self.version
    }

    /// Tells the sender to stop. Its next write fails with `code`.
    pub fn stop(&mut self, code: u64) {
        self.reader.stop(code);
    }

    /// The number of bytes that were copied because the sender's pieces were too small to keep
    /// separately. Always zero for a well-behaved sender.
    #[must_use]
    pub fn payload_bytes_copied(&self) -> u64 {
        self.reader.joined()
    }
}

/// Sends acknowledgments. Dropping it without calling [`AckSender::finish`] resets the
/// acknowledgment stream.
pub struct AckSender<C: Conn> {
    send: C::Send,
    version: FormatVersion,
    refusals: RejectionLog,
    scratch: BytesMut,
}

impl<C: Conn> AckSender<C> {
    /// Sends one acknowledgment. This method is not cancel safe.
    ///
    /// # Errors
    /// Fails if the stream fails.
    pub async fn send(&mut self, ack: &Ack) -> Result<(), NetError> {
        // Log only this node's faults. Downstream nodes log their own.
        if let (Some(fault), None | Some(0)) = (&ack.fault, ack.bad_node) {
            self.refusals.log(fault);
        }
        let mut value = Vec::with_capacity(64);
        ack.encode(&mut Output::new(&mut value, self.version));
        self.scratch.reserve(4 + value.len());
        self.scratch.put_u32_le(value.len() as u32);
        self.scratch.put_slice(&value);
        self.send.write_chunk(self.scratch.split().freeze()).await
    }

    /// Ends the acknowledgment stream.
    pub fn finish(&mut self) {
        self.send.finish();
    }

    /// Aborts the acknowledgment stream with `code`.
    pub fn reset(&mut self, code: u64) {
        self.send.reset(code);
    }
}

/// Reads `{length u32, value}`, or returns `None` at the end of the stream. This function is cancel
/// safe.
pub(crate) async fn read_prefixed<R: RecvStream>(
    reader: &mut Reader<R>,
    what: &'static str,
    cap: usize,
) -> Result<Option<Bytes>, StreamError> {
    let truncated = StreamError::Malformed(DecodeError::Truncated { what });
    if !reader.fill(4).await? {
        if reader.buffered() == 0 {
            return Ok(None);
        }
        return Err(truncated);
    }
    let length = u32::from_le_bytes(reader.peek()) as usize;
    if length > cap {
        return Err(StreamError::Malformed(DecodeError::TooLong {
            what,
            length,
            cap,
        }));
    }
    if !reader.fill(4 + length).await? {
        return Err(truncated);
    }
    reader.skip(4);
    Ok(Some(reader.take(length)))
}
