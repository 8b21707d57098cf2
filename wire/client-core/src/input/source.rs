//! Streams the contents of one block from one replica.

use crate::budget::Reservation;
use crate::checksum;
use crate::dfs::ClientInner;
use crate::peers::Lane;
use bytes::Bytes;
use hadal_env::{Expect, Net, Runtime, until};
use hadal_proto::client::{LocatedBlock, ReplicaTarget};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{ReadBlock, ReadPurpose, ReadReply, TransferProtocol};
use hadal_proto::{Fault, FaultClass, Protocol, decode};
use hadal_quic::{FrameReceiver, open_read};
use hadal_types::{BlockPoolId, Planted, Role};
use std::ops::Range;
use thiserror::Error;

/// The bytes that flow control lets a DataNode on a LAN send ahead of the reader.
const READ_AHEAD: u64 = 2 << 20;
/// The longest range that a reader may request without a share of the memory budget.
const UNRESERVED_MAX: u64 = 256 << 10;

/// A read stream from one replica. All positions are offsets within the block.
pub(super) struct Source<R: Runtime> {
    frames: FrameReceiver<<R::Net as Net>::Conn>,
    pub(super) node: ReplicaTarget,
    pub(super) block: LocatedBlock,
    pub(super) bytes_per_checksum: u32,
    /// The offset at which the next frame starts.
    pub(super) next: u64,
    /// The offset at which the reader stops.
    pub(super) end: u64,
    /// Whether the chunk at `next` has already failed verification.
    is_at_damage: bool,
    _lane: Lane<R>,
    _read_ahead: Option<Reservation>,
}

/// Bytes that match their checksums.
pub(super) struct Verified {
    /// The range of the block that the bytes cover.
    pub(super) range: Range<u64>,
    pub(super) pieces: Vec<Bytes>,
}

/// The reason a replica could not be read.
#[derive(Debug, Error)]
pub(super) enum ReadFailure {
    /// The DataNode rejected the block token, which may have expired since the locations were
    /// fetched.
    #[error("{0}")]
    Token(String),
    /// The reader found a checksum mismatch in the chunk at this block offset.
    #[error("checksum mismatch at byte {0}")]
    Mismatch(u64),
    /// The DataNode reported that its own replica is corrupt.
    #[error("{0}")]
    Corrupt(String),
    /// The DataNode refused the stream, perhaps only because this user has too many.
    #[error("{0}")]
    Busy(String),
    /// Any other failure of the node or the connection.
    #[error("{0}")]
    Other(String),
}

impl ReadFailure {
    fn other(reason: impl ToString) -> Self {
        Self::Other(reason.to_string())
    }
}

impl<R: Runtime> Source<R> {
    /// Requests the range `requested` of the block from `node`. The stream may start earlier, at a
    /// chunk boundary. It ends early if the memory budget has run out.
    pub(super) async fn open(
        shared: &ClientInner<R>,
        pool: &BlockPoolId,
        block: &LocatedBlock,
        node: &ReplicaTarget,
        mut requested: Range<u64>,
    ) -> Result<Self, ReadFailure> {
        let Some(address) = shared.options.address_of(node, block.block.id) else {
            let (name, address) = (&node.name, node.address);
            let reason = format!("{name} has a malformed address: {address}");
            return Err(ReadFailure::Other(reason));
        };
        let buffered = READ_AHEAD.min(requested.end - requested.start);
        let read_ahead = shared.budget.try_reserve(buffered as usize);
        if read_ahead.is_none() {
            requested.end = requested.end.min(requested.start + UNRESERVED_MAX);
        }
        let lane = shared.peers.lane();
        let header = ReadBlock {
            pool: pool.clone(),
            block: block.block,
            offset: requested.start,
            length: requested.end - requested.start,
            token: block.token.clone(),
            trace: hadal_trace::current(),
            purpose: ReadPurpose::Client,
        };
        let expect = Expect::node(Role::Datanode, node.name.clone());
        let opened = async {
            let conn = lane.connect(address, &expect).await;
            let conn = conn.map_err(ReadFailure::other)?;
            let opened = open_read::<_, _, ReadReply>(&conn, TransferProtocol::ID, &header).await;
            opened.map_err(|error| match error.fault() {
                Some(fault) if fault.class == FaultClass::InvalidToken => {
                    ReadFailure::Token(fault.message.clone())
                }
                Some(fault) if fault.class == FaultClass::Busy => {
                    ReadFailure::Busy(error.to_string())
                }
                _ => ReadFailure::other(&error),
            })
        };
        let deadline = shared
            .runtime
            .now()
            .after_ms(shared.options.stream_timeout_ms);
        let Some(opened) = until(&shared.runtime, deadline, opened).await else {
            return Err(ReadFailure::other(
                "timed out waiting for a response to the read request",
            ));
        };
        let (reply, frames) = opened?;
        let is_covered = (reply.start..reply.end).contains(&requested.start);
        if reply.bytes_per_checksum == 0 || !is_covered {
            let (name, first) = (&node.name, requested.start);
            let reason = format!("the read response from {name} does not cover byte {first}");
            return Err(ReadFailure::Other(reason));
        }
        Ok(Self {
            frames,
            node: node.clone(),
            block: block.clone(),
            bytes_per_checksum: reply.bytes_per_checksum,
            next: reply.start,
            end: reply.end.min(requested.end),
            is_at_damage: false,
            _lane: lane,
            _read_ahead: read_ahead,
        })
    }

    /// Returns whether the entire requested range has been received.
    pub(super) fn is_at_end(&self) -> bool {
        self.next >= self.end
    }

    /// Receives and verifies the next bytes.
    pub(super) async fn next(&mut self, shared: &ClientInner<R>) -> Result<Verified, ReadFailure> {
        if self.is_at_damage {
            return Err(ReadFailure::Mismatch(self.next));
        }
        let mut frame = loop {
            let deadline = shared
                .runtime
                .now()
                .after_ms(shared.options.stream_timeout_ms);
            let frame = match until(&shared.runtime, deadline, self.frames.next()).await {
                Some(Ok(Some(frame))) => frame,
                Some(Ok(None)) => return Err(ReadFailure::other("stream ended early")),
                Some(Err(error)) => return Err(ReadFailure::other(error)),
                None => return Err(ReadFailure::other("timed out waiting for data")),
            };
            match frame.head.kind {
                FrameKind::Data if frame.head.offset == self.next => break frame,
                FrameKind::KeepAlive => {}
                FrameKind::Abort => return Err(self.reason(frame.aux)),
                _ => return Err(ReadFailure::other("received a frame out of order")),
            }
        };
        let chunk = self.bytes_per_checksum as usize;
        if let Err(bad) = checksum::verify(&frame.payload, chunk, &frame.aux)
            && !Planted::SkipVerify.is_on()
        {
            if bad == 0 {
                return Err(ReadFailure::Mismatch(self.next));
            }
            // Keep the chunks before the damage, because no other replica may have them intact.
            self.is_at_damage = true;
            let mut intact = bad * chunk;
            frame.payload.retain_mut(|piece| {
                piece.truncate(intact);
                intact -= piece.len();
                !piece.is_empty()
            });
        }
        let start = self.next;
        self.next += frame.payload.iter().map(Bytes::len).sum::<usize>() as u64;
        Ok(Verified {
            range: start..self.next,
            pieces: frame.payload,
        })
    }

    /// Decodes the reason that the DataNode gave for aborting the stream.
    fn reason(&self, encoded: Bytes) -> ReadFailure {
        match decode::<Fault>(encoded, self.frames.version()) {
            Ok(fault) if fault.class == FaultClass::Corrupt => ReadFailure::Corrupt(fault.message),
            Ok(fault) => ReadFailure::Other(fault.message),
            Err(error) => ReadFailure::other(error),
        }
    }
}
