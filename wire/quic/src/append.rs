//! Append streams: an ordered stream of checksummed frames one way, acknowledgements the other.
//!
//! Payload is not copied here. A receiver gets the pieces that the transport delivered, and an [`AppendSender`]
//! forwards the same memory. [`Frame::join_small_pieces`] is the one exception. Flow
//! control is the transport's: a receiver that does not read stops the sender after one stream window.

use crate::reader::Reader;
use crate::refusals::Refusals;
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

/// Pieces with a smaller average size are joined by [`Frame::join_small_pieces`].
const SMALL_PIECE: usize = 16 << 10;

/// What belongs in [`AppendFrame::crc`].
fn checksum(head: AppendFrame, aux: &[u8]) -> u32 {
    crc32c::crc32c_append(
        crc32c::crc32c(&AppendFrame { crc: 0, ..head }.to_bytes()),
        aux,
    )
}

/// Why a stream gives no further frame.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum StreamError {
    /// The stream or connection ended.
    #[error(transparent)]
    Net(#[from] NetError),
    /// The bytes are not a frame, or one over its caps.
    #[error("malformed frame: {0}")]
    Malformed(DecodeError),
    /// Head and `aux` do not match their checksum.
    #[error("frame {sequence}: head and aux have CRC32C {found:#010x}, but carry {carried:#010x}")]
    Checksum {
        /// The frame's number, as it carries it.
        sequence: u64,
        /// The checksum computed.
        found: u32,
        /// The checksum carried.
        carried: u32,
    },
    /// A frame is missing or repeated.
    #[error("frame {found} came where frame {expected} was due")]
    Sequence {
        /// The number due.
        expected: u64,
        /// The number found.
        found: u64,
    },
    /// The stream was ended inside a frame.
    #[error("the stream ended inside frame {sequence}")]
    Truncated {
        /// The frame's number.
        sequence: u64,
    },
}

/// Opens an append stream. Prelude and header leave with the first write.
///
/// # Errors
/// The connection's or the stream's; [`NetErrorKind::Closed`] when the header is over [`STREAM_HEADER_CAP`].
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
    let header =
        header.map_err(|missing| NetError::new(NetErrorKind::Incompatible, missing.to_string()))?;
    let length = header.len() - 4;
    if length > STREAM_HEADER_CAP {
        // No panic: parts of it may come from a client, such as the nodes behind the next one.
        return Err(NetError::new(
            NetErrorKind::Closed,
            format!(
                "a stream header takes {length} bytes, and no more than {STREAM_HEADER_CAP} are accepted"
            ),
        ));
    }
    first.extend_from_slice(&header);
    let (mut send, recv) = conn.open().await?;
    send.write_chunk(Bytes::from(first)).await?;
    Ok((send, recv))
}

/// Sends frames. Dropped without [`AppendSender::finish`], it resets the stream.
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

    /// Sends one frame and returns its sequence number. Payload pieces are passed on without a copy;
    /// empty ones are left in `payload`. Waits for the receiver's credit. Not
    /// cancel-safe: if it is dropped half-way, the stream is unusable.
    ///
    /// # Errors
    /// [`NetErrorKind::Reset`] when the receiver stopped the stream (its code gives the reason, see
    /// [`crate::code`]), otherwise that of the connection.
    ///
    /// # Panics
    /// When `aux` or the payload is over its cap.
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
            "a frame's aux is at most {APPEND_AUX_CAP} bytes and its payload {APPEND_PAYLOAD_CAP}: {} and {payload_length}",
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

    /// The version that both sides speak: that of what is encoded in `aux`.
    #[must_use]
    pub fn version(&self) -> FormatVersion {
        self.version
    }

    /// The sequence number of the next frame.
    #[must_use]
    pub fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// No frame follows. What was sent is still delivered.
    pub fn finish(&mut self) {
        self.send.finish();
    }

    /// Gives the stream up; what is not delivered yet is discarded.
    pub fn reset(&mut self, code: u64) {
        self.send.reset(code);
    }

    /// Payload bytes sent.
    #[must_use]
    pub fn payload_bytes(&self) -> u64 {
        self.payload_bytes
    }
}

/// Reads acknowledgements.
pub struct AckReceiver<C: Conn> {
    reader: Reader<C::Recv>,
    version: FormatVersion,
}

impl<C: Conn> AckReceiver<C> {
    /// The next acknowledgement; `None` when the receiver ended them. Cancel-safe.
    ///
    /// # Errors
    /// The stream's; [`NetErrorKind::Lost`] for bytes that are no acknowledgement.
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

/// An append stream a peer opened.
pub struct AppendReceiver<C: Conn> {
    pub(crate) version: FormatVersion,
    pub(crate) refusals: Refusals,
    pub(crate) header: Bytes,
    pub(crate) send: C::Send,
    pub(crate) reader: Reader<C::Recv>,
}

impl<C: Conn> AppendReceiver<C> {
    /// The version that both sides speak.
    #[must_use]
    pub fn version(&self) -> FormatVersion {
        self.version
    }

    /// The header, which is of the protocol's type.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn header<H: Wire>(&self) -> Result<H, DecodeError> {
        hadal_proto::decode(self.header.clone(), self.version)
    }

    /// Frames in, acknowledgements out.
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

    /// Refuses the stream at once: the opener sees the code at its next write and on its acks.
    pub fn refuse(mut self, class: hadal_proto::FaultClass) {
        let code = crate::code::of(class);
        self.reader.stop(code);
        self.send.reset(code);
    }
}

/// One frame: its head, its `aux`, and the payload in the pieces that the transport delivered. These are slices of
/// larger receive buffers: copy them soon rather than collect them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Frame {
    /// The head, its checksum verified.
    pub head: AppendFrame,
    /// Checksums of the payload, or the head of a batch.
    pub aux: Bytes,
    /// The payload, unaligned, in order.
    pub payload: Vec<Bytes>,
}

impl Frame {
    /// Copies a payload that came in many datagrams into one piece. Call it before forwarding: for
    /// each datagram that it sends, quinn walks along all unacknowledged pieces, and with thousands
    /// of them that costs ten times as much as the copy.
    pub fn join_small_pieces(&mut self) {
        let (pieces, length) = (self.payload.len(), self.head.payload_length as usize);
        if pieces > 2 && length / pieces < SMALL_PIECE {
            self.payload = vec![self.payload.concat().into()];
        }
    }
}

/// Reads frames. Dropped before the end, it stops the sender.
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

    /// The next frame; `None` at the end of the stream (which is orderly only after a
    /// [`FrameKind::Finish`]). Caps, checksum and sequence are verified; after an error the stream gives
    /// nothing more of use. Cancel-safe.
    ///
    /// # Errors
    /// [`StreamError`].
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
                carried: head.crc,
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

    /// The version that both sides speak: that of what is encoded in [`Frame::aux`].
    #[must_use]
    pub fn version(&self) -> FormatVersion {
        self.version
    }

    /// Tells the sender to stop: its next write fails with `code`.
    pub fn stop(&mut self, code: u64) {
        self.reader.stop(code);
    }

    /// Bytes that were joined because the sender's pieces were too small to hold one by one. None from an honest
    /// sender.
    #[must_use]
    pub fn payload_bytes_copied(&self) -> u64 {
        self.reader.joined()
    }
}

/// Sends acknowledgements. Dropped without [`AckSender::finish`], it resets them.
pub struct AckSender<C: Conn> {
    send: C::Send,
    version: FormatVersion,
    refusals: Refusals,
    scratch: BytesMut,
}

impl<C: Conn> AckSender<C> {
    /// Sends one. Not cancel-safe.
    ///
    /// # Errors
    /// The stream's.
    pub async fn send(&mut self, ack: &Ack) -> Result<(), NetError> {
        // What a node further down the pipeline refused is in its own log.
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

    /// No acknowledgement follows.
    pub fn finish(&mut self) {
        self.send.finish();
    }

    /// Gives the acknowledgements up with a code.
    pub fn reset(&mut self, code: u64) {
        self.send.reset(code);
    }
}

/// Reads `{length u32, value}`. `None` at the end of the stream. Cancel-safe.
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
