//! Reads and verifies one replica of a member, which may be on any shard of any DataNode.

use super::retry;
use crate::shard::notice::{MemberRead, Notice};
use crate::shard::{NetConn, Shard};
use crate::transfer::calls::call_service;
use crate::transfer::read;
use async_channel::Receiver;
use bytes::{Buf, Bytes};
use hadal_blockpool::fingerprints::RunningCrc;
use hadal_blockpool::group::Pieces;
use hadal_env::{Env, Expect};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::erasure::Fingerprint;
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{ReadBlock, ReadPurpose, ReadReply, TransferProtocol};
use hadal_proto::{Fault, FaultClass, Protocol, decode};
use hadal_quic::{CallError, FrameReceiver, open_read};
use hadal_types::{Block, Principal, Role};
use std::ops::Range;
use std::rc::Rc;
use store_record::checksum::crc32c_append;
use store_replica::{CachePolicy, ReadPart};

enum Stream<E: Env> {
    Own(Receiver<Result<ReadPart, Fault>>),
    Remote(Box<FrameReceiver<NetConn<E>>>),
}

impl<E: Env> Stream<E> {
    /// Returns the offset, data and checksums of the next part.
    async fn next(&mut self) -> Result<(u64, Vec<Bytes>, Bytes), Fault> {
        let frames = match self {
            Self::Own(parts) => {
                let part = parts.recv().await.map_err(retry)??;
                return Ok((part.offset, vec![part.data], part.checksums));
            }
            Self::Remote(frames) => frames,
        };
        match frames.next().await.map_err(retry)? {
            Some(mut frame) if frame.head.kind == FrameKind::Data => {
                // The coder is slow on short slices.
                frame.join_small_pieces();
                Ok((frame.head.offset, frame.payload, frame.aux))
            }
            Some(frame) if frame.head.kind == FrameKind::Abort => {
                Err(decode::<Fault>(frame.aux, frames.version()).unwrap_or_else(retry))
            }
            _ => Err(retry("the stream ended early")),
        }
    }
}

/// A stream of verified bytes. The caller must apply timeouts. A `Corrupt` fault means that the
/// replica is damaged.
pub(crate) struct Source<E: Env> {
    stream: Stream<E>,
    reply: ReadReply,
    /// The bytes that have not been taken yet.
    remaining: Range<u64>,
    /// The offset at which the next part starts.
    received: u64,
    buffered: Pieces,
    /// The CRC of the received bytes.
    crc: u32,
    /// What `crc` should be, according to the replica's checksums.
    expected: RunningCrc,
}

impl<E: Env> Source<E> {
    /// Requests the part of `range` that lies within `block`. The holder charges `user`, if any.
    pub(crate) async fn open(
        shard: &Shard<E>,
        holder: &ReplicaTarget,
        block: Block,
        range: Range<u64>,
        purpose: ReadPurpose,
        user: Option<&str>,
    ) -> Result<Self, Fault> {
        let identity = shard.identity()?;
        let remaining = range.start.min(block.length)..range.end.min(block.length);
        let header = ReadBlock {
            pool: identity.pool,
            block,
            offset: remaining.start,
            length: remaining.end - remaining.start,
            token: user.map(hadal_token::unsigned).unwrap_or_default(),
            trace: None,
            purpose,
        };
        let (reply, stream) = if holder.datanode == identity.datanode {
            let (parts, rx) = async_channel::bounded(1);
            let notice = |reply| {
                Notice::ReadMember(Box::new(MemberRead {
                    header,
                    reply,
                    parts,
                }))
            };
            (call_service(shard, notice).await?, Stream::Own(rx))
        } else {
            let (reply, frames) = dial(shard, holder, &header).await?;
            (reply, Stream::Remote(Box::new(frames)))
        };
        if reply.bytes_per_checksum == 0 || reply.start > remaining.start {
            return Err(retry("the response does not cover the requested range"));
        }
        Ok(Self {
            stream,
            remaining,
            received: reply.start,
            buffered: Pieces::new(),
            crc: 0,
            expected: RunningCrc::new(reply.bytes_per_checksum),
            reply,
        })
    }

    /// Returns the replica's checksum settings, and the CRC of the bytes received so far.
    pub(super) fn fingerprint(&self) -> Fingerprint {
        Fingerprint {
            crc: self.crc,
            bytes_per_checksum: self.reply.bytes_per_checksum,
            writer_crc: self.reply.writer_crc,
        }
    }

    /// Returns the next bytes, up to the offset `end` or the end of the block.
    pub(super) async fn take(&mut self, end: u64) -> Result<Pieces, Fault> {
        let end = end.min(self.remaining.end);
        let mut taken = Pieces::new();
        while self.remaining.start < end {
            let Some(mut piece) = self.buffered.pop_front() else {
                self.receive().await?;
                continue;
            };
            let wanted = (end - self.remaining.start) as usize;
            if piece.len() > wanted {
                self.buffered.push_front(piece.split_off(wanted));
            }
            self.remaining.start += piece.len() as u64;
            taken.push_back(piece);
        }
        Ok(taken)
    }

    /// Appends the requested bytes to `out`, up to the first damaged chunk. If there is one, returns
    /// its byte range and its stored checksum.
    pub(crate) async fn take_intact(
        mut self,
        out: &mut Vec<u8>,
    ) -> Result<Option<(Range<u64>, u32)>, Fault> {
        while !self.remaining.is_empty() {
            let (offset, pieces, checksums) = self.stream.next().await?;
            if offset != self.received {
                return Err(retry("received a frame out of order"));
            }
            let data = pieces.concat();
            let crcs = checksums
                .as_chunks()
                .0
                .iter()
                .map(|it| u32::from_le_bytes(*it));
            for (chunk, crc) in data
                .chunks(self.reply.bytes_per_checksum as usize)
                .zip(crcs)
            {
                let start = self.received;
                self.received += chunk.len() as u64;
                let wanted = self.remaining.start..self.remaining.end.min(self.received);
                if wanted.is_empty() {
                    continue;
                }
                if crc32c_append(0, chunk) != crc {
                    return Ok(Some((start..self.received, crc)));
                }
                out.extend_from_slice(
                    &chunk[(wanted.start - start) as usize..(wanted.end - start) as usize],
                );
                self.remaining.start = wanted.end;
            }
        }
        Ok(None)
    }

    async fn receive(&mut self) -> Result<(), Fault> {
        let (offset, pieces, checksums) = self.stream.next().await?;
        if offset != self.received {
            return Err(retry("received a frame out of order"));
        }
        for mut piece in pieces {
            self.crc = crc32c_append(self.crc, &piece);
            // The stream starts at a chunk boundary, which may precede the requested range.
            let unwanted = self.remaining.start.saturating_sub(self.received) as usize;
            self.received += piece.len() as u64;
            if unwanted < piece.len() {
                piece.advance(unwanted);
                self.buffered.push_back(piece);
            }
        }
        // This way, a single pass over the data both verifies it and yields its fingerprint.
        let (start, length) = (self.reply.start, self.received - offset);
        self.expected.add(offset - start, length, &checksums);
        if self.expected.crc(self.received - start) != Some(self.crc) {
            let message = format!("checksum mismatch in the {length} bytes at offset {offset}");
            return Err(Fault::new(FaultClass::Corrupt, message));
        }
        Ok(())
    }
}

async fn dial<E: Env>(
    shard: &Shard<E>,
    holder: &ReplicaTarget,
    header: &ReadBlock,
) -> Result<(ReadReply, FrameReceiver<NetConn<E>>), Fault> {
    let address = holder.address_for(header.block.id);
    let address = address.ok_or_else(|| retry(format!("malformed address {}", holder.address)))?;
    let expect = Expect::node(Role::Datanode, holder.name.clone());
    // A cached connection may lead to a process that has since been restarted.
    let mut may_be_stale = shard.peers.has_open(address);
    loop {
        let conn = shard.peers.connect(address, &expect).await.map_err(retry)?;
        match open_read(&conn, TransferProtocol::ID, header).await {
            Ok(opened) => return Ok(opened),
            Err(CallError::Fault(fault)) => return Err(fault),
            Err(_) if may_be_stale => may_be_stale = false,
            Err(error) => return Err(retry(error)),
        }
    }
}

/// Feeds a [`Source`] on this DataNode. Runs on the shard that owns the replica.
pub(crate) async fn serve_own_member<E: Env>(shard: Rc<Shard<E>>, request: MemberRead) {
    let caller = Principal {
        role: Role::Datanode,
        name: shard.config.name.clone(),
    };
    let opened = read::open(
        &shard,
        &caller,
        None,
        &request.header,
        CachePolicy::ShortReads,
    )
    .await;
    let mut read = match opened {
        Ok(read) => read,
        Err(fault) => return drop(request.reply.try_send(Err(fault))),
    };
    drop(request.reply.try_send(Ok(read.reply.clone())));
    // Release the disk buffer, because another member of the group may be waiting for one.
    let detach = |part: ReadPart| ReadPart {
        data: Bytes::copy_from_slice(&part.data),
        ..part
    };
    while let Some(part) = read.next().await.transpose() {
        let has_failed = part.is_err();
        if request.parts.send(part.map(detach)).await.is_err() || has_failed {
            return;
        }
    }
}
