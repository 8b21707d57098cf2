//! Serves reads. Checksums and data are sent exactly as stored on disk, and the reader verifies
//! them.

use crate::common::CounterGuard;
use crate::error::fault_of;
use crate::shard::{Shard, VolumeDisk, scanner};
use bytes::Bytes;
use hadal_env::{Conn, DiskHealth, Env};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{ReadBlock, ReadReply};
use hadal_proto::{Fault, FaultClass, encode};
use hadal_quic::ReadResponder;
use hadal_token::Access;
use hadal_types::{Block, Principal};
use std::rc::Rc;
use store_replica::{CachePolicy, CachedPart, ReadPart, ReplicaReader, StoreError};

pub(crate) async fn serve_read<E: Env, C: Conn>(
    shard: Rc<Shard<E>>,
    caller: Principal,
    stream: ReadResponder<C>,
) {
    let header: ReadBlock = match stream.header() {
        Ok(header) => header,
        Err(error) => {
            stream
                .refuse(Fault::new(FaultClass::BadRequest, error.to_string()))
                .await;
            return;
        }
    };
    let mut read = match open(&shard, &caller, &header, CachePolicy::ShortReads).await {
        Ok(opened) => opened,
        Err(fault) => {
            stream.refuse(fault).await;
            return;
        }
    };
    let mut sender = match stream.accept(&read.reply).await {
        Ok(sender) => sender,
        Err(error) => {
            tracing::debug!("the reader of {} disconnected: {error}", header.block);
            return;
        }
    };
    loop {
        let (kind, offset, aux, data) = match read.next().await {
            Ok(Some(part)) => (FrameKind::Data, part.offset, part.checksums, part.data),
            Ok(None) => (
                FrameKind::Finish,
                read.reply.end,
                Bytes::new(),
                Bytes::new(),
            ),
            Err(fault) => (
                FrameKind::Abort,
                0,
                encode(&fault, sender.version()),
                Bytes::new(),
            ),
        };
        let mut data = [data];
        let payload = match kind {
            FrameKind::Data => &mut data[..],
            _ => &mut [],
        };
        let sent = sender.send(kind, 0, offset, aux, payload);
        match shard.within(shard.send_timeout_ms(), sent).await {
            Some(Ok(_)) if kind == FrameKind::Data => {}
            Some(Ok(_)) => return sender.finish(),
            Some(Err(error)) => {
                tracing::debug!("the reader of {} disconnected: {error}", header.block);
                return;
            }
            // Dropping the sender resets the stream and frees its buffers.
            None => {
                if let Some(suppressed) = shard.may_log() {
                    let (block, waited_ms) = (header.block, shard.send_timeout_ms());
                    tracing::info!(
                        "closing the stream to a reader of {block} that has not accepted data for {waited_ms} ms{suppressed}"
                    );
                }
                return;
            }
        }
    }
}

/// An in-progress read of a replica range. Counts against `datanode.streams_max`.
pub struct BlockRead<E: Env> {
    /// Describes the range that will be read.
    pub reply: ReadReply,
    shard: Rc<Shard<E>>,
    block: Block,
    reader: ReplicaReader<VolumeDisk<E>>,
    _counted: CounterGuard,
    _span: tracing::Span,
}

impl<E: Env> BlockRead<E> {
    /// Reads the next part into memory, or returns `None` at the end. The client verifies the
    /// checksums.
    ///
    /// # Errors
    /// Fails if the replica is corrupt or has changed, or if the disk times out.
    pub async fn next(&mut self) -> Result<Option<ReadPart>, Fault> {
        step(&self.shard, self.block, self.reader.next()).await
    }

    /// Frees the read-ahead buffer.
    pub fn rest(&mut self) {
        self.reader.rest();
    }

    /// Returns the next part if it can be sent from the page cache. If this returns `None`, call
    /// [`Self::next`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::next`].
    pub async fn next_cached(&mut self) -> Result<Option<CachedPart<VolumeDisk<E>>>, Fault> {
        step(&self.shard, self.block, self.reader.next_cached()).await
    }

    /// Returns whether all parts have been read.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.reader.range().is_empty()
    }
}

/// Runs a read on the replica store with a timeout. If the read fails, asks the scanner to check
/// the replica.
pub(crate) async fn step<E: Env, T>(
    shard: &Rc<Shard<E>>,
    block: Block,
    read: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, Fault> {
    shard.common.background.handle_client(shard.env.now());
    let read = shard.unless_reads_hang(block.id, read);
    let outcome = shard.within(shard.work_timeout_ms(), read).await;
    outcome.ok_or_else(|| shard.busy(block))??.map_err(|error| {
        if matches!(error, StoreError::Corrupt { .. } | StoreError::Disk(_)) {
            if let Some(suppressed) = shard.may_log() {
                tracing::warn!("cannot read {block}: {error}{suppressed}");
            }
            scanner::suspect(shard, block.id);
        }
        fault_of(&error)
    })
}

pub(crate) async fn open<E: Env>(
    shard: &Rc<Shard<E>>,
    caller: &Principal,
    header: &ReadBlock,
    policy: CachePolicy,
) -> Result<BlockRead<E>, Fault> {
    let span = hadal_trace::span!(header.trace, "read block", node = shard.config.name, block = %header.block.id, offset = header.offset);
    let store = shard.store()?;
    let id = header.block.id;
    shard.check_block(&header.pool, id)?;
    shard
        .check_token(caller, &header.token, id, Access::Read)
        .await?;
    // Take a stream slot only after checking the token, so that unauthorized readers do not use up
    // slots.
    let count = shard.count_stream()?;
    let info = store.get(id).ok_or_else(|| {
        Fault::new(
            FaultClass::NotFound,
            format!("{id}: no replica on {}", shard.config.name),
        )
    })?;
    shard.disk_of(id).check(DiskHealth::ReadsHang)?;
    let visible = info.readable_length(header.block.length).unwrap_or(0);
    let length = header.length.min(visible.saturating_sub(header.offset));
    let reader = store.open_located(header.block, header.offset, length, policy);
    let reader = step(shard, header.block, reader).await?;
    let chunk = u64::from(info.bytes_per_checksum);
    let reply = ReadReply {
        bytes_per_checksum: info.bytes_per_checksum,
        start: header.offset / chunk * chunk,
        end: (header.offset + length)
            .next_multiple_of(chunk)
            .min(visible),
        visible_length: visible,
    };
    Ok(BlockRead {
        reply,
        shard: Rc::clone(shard),
        block: header.block,
        reader,
        _counted: count,
        _span: span,
    })
}
