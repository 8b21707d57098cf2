//! Serves reads. Checksums and data are sent exactly as stored on disk, and the reader verifies
//! them. A converted block that is not stored here is relayed or decoded instead.

use super::admission::open_for_rebuild;
use super::group::{DecodedRead, may_be_converted};
use super::read_memory::ReadMemory;
use super::repair::ANY_STAMP;
use super::stages::first;
use crate::common::streams::{Lease, Owner, Stream};
use crate::common::tokens::{check_read_limit, require_datanode};
use crate::error::fault_of;
use crate::shard::pacing::{StreamPacer, next_in_turn};
use crate::shard::{Shard, VolumeDisk, scanner};
use async_channel::Receiver;
use bytes::Bytes;
use futures_util::FutureExt;
use hadal_blockpool::WorkClass;
use hadal_env::{Conn, DiskHealth, Env};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{ReadBlock, ReadPurpose, ReadReply};
use hadal_proto::{Fault, FaultClass, encode};
use hadal_quic::ReadResponder;
use hadal_token::Access;
use hadal_types::{Block, Principal, ReplicaState, StorageUuid, Tick};
use std::net::IpAddr;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use store_replica::{CachePolicy, CachedPart, ReadPart, ReplicaReader, StoreError};

/// A decoded read closes its sources once its client has paused for this long.
const SOURCES_HOLD_MS: u64 = 3_000;

/// Makes `guard` live until the transport has dropped `data`, which it does once the peer has it.
fn attach(data: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Guarded<G> {
        data: Bytes,
        _guard: G,
    }
    impl<G> AsRef<[u8]> for Guarded<G> {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }
    Bytes::from_owner(Guarded {
        data,
        _guard: guard,
    })
}

pub(crate) async fn serve_read<E: Env, C: Conn>(
    shard: Rc<Shard<E>>,
    conn: C,
    host: Option<IpAddr>,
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
    let mut read = match open(&shard, conn.peer(), host, &header, CachePolicy::HotData).await {
        Ok(opened) => opened,
        Err(fault) => {
            stream.refuse(fault).await;
            return;
        }
    };
    // QUIC encrypts in user space, so it needs the bytes in memory.
    read.forgo_cached_parts();
    let mut sender = match stream.accept(&read.reply).await {
        Ok(sender) => sender,
        Err(error) => {
            tracing::debug!("the reader of {} disconnected: {error}", header.block);
            return;
        }
    };
    let mut undelivered: Option<Receiver<()>> = None;
    loop {
        let (kind, offset, aux, mut data) = match read.next().await {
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
        // The transport would take as much as the reader's window allows, so a read that is short of
        // memory keeps only two parts in flight.
        let mut previous = None;
        if read.is_finished() {
            if let Some(lease) = read.take_lease() {
                data = attach(data, lease);
            }
        } else if kind == FrameKind::Data && read.part_max().is_some() {
            let (tx, rx) = async_channel::bounded(1);
            data = attach(data, tx);
            previous = undelivered.replace(rx);
        }
        let mut data = [data];
        let payload = match kind {
            FrameKind::Data => &mut data[..],
            _ => &mut [],
        };
        let outcome = {
            let mut send = pin!(async {
                let sent = sender.send(kind, 0, offset, aux, payload).await;
                if let Some(previous) = previous.filter(|_| sent.is_ok()) {
                    first(
                        pin!(previous.recv().map(drop)),
                        Box::pin(conn.closed().map(drop)),
                    )
                    .await;
                }
                sent
            });
            match shard.within(BlockRead::<E>::STALL_MS, send.as_mut()).await {
                None => Box::pin(shard.within(shard.send_timeout_ms(), read.stalled(send))).await,
                sent => sent,
            }
        };
        match outcome {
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
    purpose: ReadPurpose,
    reader: Reader<E>,
    started: Tick,
    stream: Rc<Stream>,
    memory: ReadMemory,
    pacer: Option<StreamPacer<E>>,
    _span: tracing::Span,
}

#[expect(
    clippy::large_enum_variant,
    reason = "nearly all reads are of stored replicas"
)]
enum Reader<E: Env> {
    Stored(ReplicaReader<VolumeDisk<E>>, StorageUuid),
    Decoded(Box<DecodedRead<E>>),
}

/// Returns the kind of background work that a read is part of, or `None` if a client is waiting.
fn background_class(purpose: ReadPurpose) -> Option<WorkClass> {
    match purpose {
        ReadPurpose::Client | ReadPurpose::Decode => None,
        ReadPurpose::Rebuild => Some(WorkClass::Rereplication),
        ReadPurpose::Check => Some(WorkClass::Scan),
    }
}

impl<E: Env> BlockRead<E> {
    /// A send that takes longer than this many milliseconds must continue in [`Self::stalled`].
    pub const STALL_MS: u64 = 100;

    /// Reads the next part into memory, or returns `None` at the end. The client verifies the
    /// checksums.
    ///
    /// # Errors
    /// Fails if the replica is corrupt or has changed, or if the disk times out.
    pub async fn next(&mut self) -> Result<Option<ReadPart>, Fault> {
        let (end, chunk) = (self.reply.end, self.reply.bytes_per_checksum);
        let part = self.next_whole_chunks().await?;
        let mut part = part.map(|part| part.truncated(end, chunk as usize));
        if let (Some(part), Some(_)) = (&mut part, self.part_max()) {
            // The part may be a slice of a much larger buffer.
            part.data = Bytes::copy_from_slice(&part.data);
            let remaining = end.saturating_sub(part.offset);
            self.memory
                .handle_part(&self.stream, part.data.len(), remaining);
            self.limit_parts();
        }
        Ok(part.inspect(|part| self.count_bytes(part.data.len() as u64)))
    }

    fn count_bytes(&self, bytes: u64) {
        self.stream.count_read(&self.shard.activity, bytes);
    }

    async fn next_whole_chunks(&mut self) -> Result<Option<ReadPart>, Fault> {
        let (shard, block) = (&self.shard, self.block);
        let (reader, storage) = match &mut self.reader {
            Reader::Stored(reader, storage) => (reader, *storage),
            Reader::Decoded(decoded) => return decoded.next().await,
        };
        if let Some(class) = background_class(self.purpose) {
            return Box::pin(next_in_background(shard, block, class, storage, reader)).await;
        }
        let part = step(
            shard,
            block,
            pin!(next_in_turn(self.pacer.as_ref(), reader)),
        )
        .await;
        let fault = match part {
            Err(fault) if self.purpose == ReadPurpose::Client => fault,
            outcome => return outcome,
        };
        // A conversion may have dropped the replica during the read.
        let (rest, chunk) = (reader.range(), Some(self.reply.bytes_per_checksum));
        let length = rest.end - rest.start;
        let opened = Box::pin(DecodedRead::open_converted(
            shard,
            &self.stream,
            block,
            rest.start,
            length,
            chunk,
        ))
        .await?;
        let mut decoded = opened.filter(|it| it.reply.end == rest.end).ok_or(fault)?;
        decoded.part_max = self.memory.part_max;
        let part = decoded.next().await;
        self.reader = Reader::Decoded(decoded);
        part
    }

    /// Returns the size of a part if this read is short of memory. The transport must then buffer no
    /// more than two parts.
    #[must_use]
    pub fn part_max(&self) -> Option<usize> {
        self.memory.part_max
    }

    fn limit_parts(&mut self) {
        match &mut self.reader {
            Reader::Stored(reader, _) => reader.limit_parts(self.memory.part_max),
            Reader::Decoded(decoded) => decoded.part_max = self.memory.part_max,
        }
    }

    /// Returns the memory of a finished read, to be kept until the transport has sent everything.
    pub fn take_lease(&mut self) -> Option<Lease> {
        self.memory.lease.take()
    }

    /// Completes a `send` to a slow client, and frees what this read does not need meanwhile.
    pub async fn stalled<T>(&mut self, send: impl Future<Output = T>) -> T {
        let mut send = pin!(send);
        self.memory.handle_stall(&self.stream);
        self.limit_parts();
        match &mut self.reader {
            Reader::Stored(reader, _) => reader.rest(),
            Reader::Decoded(decoded) => {
                if !self.stream.is_contended()
                    && let Some(sent) = self.shard.within(SOURCES_HOLD_MS, send.as_mut()).await
                {
                    return sent;
                }
                decoded.rest();
            }
        }
        send.await
    }

    /// Returns the next part if it can be sent from the page cache. If this returns `None`, call
    /// [`Self::next`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::next`].
    pub async fn next_cached(&mut self) -> Result<Option<CachedPart<VolumeDisk<E>>>, Fault> {
        let Reader::Stored(reader, _) = &mut self.reader else {
            return Ok(None);
        };
        // On a spinning disk, this reads ahead, which takes its own turns.
        let _turn = self.pacer.as_ref().and_then(StreamPacer::bypass);
        let outcome = step(&self.shard, self.block, pin!(reader.next_cached())).await;
        match outcome {
            Err(_) if may_be_converted(&self.shard, self.block) => Ok(None),
            outcome => Ok(outcome?.inspect(|it| self.count_bytes(it.range.end - it.range.start))),
        }
    }

    /// Makes [`Self::next`] return all parts, for a caller that cannot send from the page cache.
    pub fn forgo_cached_parts(&mut self) {
        if let Reader::Stored(reader, _) = &mut self.reader {
            reader.forgo_cached_parts();
        }
    }

    /// Ends the read, and returns the range that it has taken from a local replica.
    #[must_use]
    pub fn close(self) -> Range<u64> {
        match &self.reader {
            Reader::Stored(reader, _) => self.reply.start..reader.range().start.min(self.reply.end),
            Reader::Decoded(_) => 0..0,
        }
    }

    /// Returns whether all parts have been read.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        match &self.reader {
            Reader::Stored(reader, _) => reader.range().is_empty(),
            Reader::Decoded(decoded) => decoded.is_finished(),
        }
    }
}

impl<E: Env> Drop for BlockRead<E> {
    fn drop(&mut self) {
        let elapsed = self.shard.env.now().since(self.started);
        self.shard.activity.update(|it| it.reads.record(elapsed));
    }
}

/// See [`crate::LocalShard::check_abandoned_read`].
pub(crate) async fn check_abandoned<E: Env>(shard: &Rc<Shard<E>>, block: Block, range: Range<u64>) {
    let Ok(store) = shard.store() else {
        return;
    };
    let (now, Range { start, end }) = (shard.env.now(), range);
    let is_suspect = store
        .get(block.id)
        .filter(|_| start < end)
        .and_then(|info| {
            scanner::with_scanner(shard, info.storage, |it| {
                it.handle_abandoned_read(now, block.id, start)
            })
        });
    if is_suspect != Some(true) {
        return;
    }
    let Ok(_stream) = shard.open_stream(Owner::internal()) else {
        return;
    };
    let reader = store.open_located(block, start, end - start, CachePolicy::ShortReads);
    // `guarded` hands a corrupt replica to the scanner.
    if let Ok(mut reader) = guarded(shard, block, reader).await {
        while let Ok(Some(_)) = guarded(shard, block, reader.next_verified()).await {}
    }
}

async fn next_in_background<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    class: WorkClass,
    storage: StorageUuid,
    reader: &mut ReplicaReader<VolumeDisk<E>>,
) -> Result<Option<ReadPart>, Fault> {
    if reader.range().is_empty() {
        return Ok(None);
    }
    let uses_device = !reader.has_loaded_next();
    let _turn = shard.background_turn(class, storage, uses_device).await;
    guarded(shard, block, reader.next()).await
}

/// Like [`guarded`], but counts as client activity.
pub(crate) fn step<E: Env, T>(
    shard: &Rc<Shard<E>>,
    block: Block,
    read: impl Future<Output = Result<T, StoreError>>,
) -> impl Future<Output = Result<T, Fault>> {
    shard.common.handle_client(shard.env.now());
    guarded(shard, block, read)
}

/// Runs a read on the replica store with a timeout. If the read fails, asks the scanner to check
/// the replica.
async fn guarded<E: Env, T>(
    shard: &Rc<Shard<E>>,
    block: Block,
    read: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, Fault> {
    // Each wrapper would double the size of an unpinned future, and copy it.
    let read = pin!(read);
    let read = pin!(shard.unless_reads_hang(block.id, read));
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
    host: Option<IpAddr>,
    header: &ReadBlock,
    policy: CachePolicy,
) -> Result<BlockRead<E>, Fault> {
    open_with(shard, caller, host, header, policy, Access::Read).await
}

/// Like [`open`], but requires `access` of a client's token.
pub(crate) async fn open_with<E: Env>(
    shard: &Rc<Shard<E>>,
    caller: &Principal,
    host: Option<IpAddr>,
    header: &ReadBlock,
    policy: CachePolicy,
    access: Access,
) -> Result<BlockRead<E>, Fault> {
    let span = hadal_trace::span!(header.trace, "read block", node = shard.config.name, block = %header.block.id, offset = header.offset);
    let (block, purpose) = (header.block, header.purpose);
    shard.check_block(&header.pool, block.id)?;
    if purpose == ReadPurpose::Client {
        shard
            .check_token(caller, &header.token, block.id, access)
            .await?;
    } else {
        require_datanode(caller.role, "reading without a block token")?;
    }
    // Take a stream slot only after checking the token, so that unauthorized readers do not use up
    // slots.
    let owner = match background_class(purpose) {
        Some(_) => Owner::internal(),
        None => Owner::of(caller, host, &header.token),
    };
    let stream = match access {
        Access::Read => shard.open_stream(owner)?,
        // A writer reads its last chunk before it resumes.
        _ => Box::pin(open_for_rebuild(shard, owner)).await?,
    };
    let started = shard.env.now();
    let (offset, limit) = (header.offset, hadal_token::read_limit(&header.token));
    check_read_limit(&header.token, block.id, offset)?;
    let length = header.length.min(limit - offset);
    let stored = open_stored(shard, header, length, policy).await;
    let (mut reply, mut reader) = match stored {
        Err(fault) if purpose == ReadPurpose::Client => {
            let open = Box::pin(DecodedRead::open_converted(
                shard, &stream, block, offset, length, None,
            ));
            let decoded = open.await?.ok_or(fault)?;
            (decoded.reply.clone(), Reader::Decoded(decoded))
        }
        stored => stored?,
    };
    let ends_mid_chunk = reply.end > limit;
    reply.end = reply.end.min(limit);
    reply.visible_length = reply.visible_length.min(limit);
    let mut read = BlockRead {
        pacer: match &mut reader {
            Reader::Stored(reader, _) if background_class(purpose).is_none() => {
                StreamPacer::for_reader(shard, &stream, reader)
            }
            _ => None,
        },
        memory: ReadMemory::new(&stream, reply.end.saturating_sub(reply.start)),
        reply,
        shard: Rc::clone(shard),
        block,
        purpose,
        reader,
        started,
        stream,
        _span: span,
    };
    read.limit_parts();
    if ends_mid_chunk {
        // The last chunk needs a new checksum, so it cannot be sent from the page cache.
        read.forgo_cached_parts();
    }
    Ok(read)
}

async fn open_stored<E: Env>(
    shard: &Rc<Shard<E>>,
    header: &ReadBlock,
    length: u64,
    policy: CachePolicy,
) -> Result<(ReadReply, Reader<E>), Fault> {
    let (store, id) = (shard.store()?, header.block.id);
    let info = store.get(id).ok_or_else(|| {
        Fault::new(
            FaultClass::NotFound,
            format!("{id}: no replica on {}", shard.config.name),
        )
    })?;
    let is_member = header.purpose != ReadPurpose::Client;
    let takes_any = !id.is_grouped() && header.block.generation_stamp == ANY_STAMP;
    if is_member
        && !takes_any
        && (info.block != header.block || info.state != ReplicaState::Finalized)
    {
        let message = format!(
            "{} is not a finalized replica of {}",
            info.block, header.block
        );
        return Err(Fault::new(FaultClass::StaleReplica, message));
    }
    let disk = shard.disk_of(id);
    match disk.check(DiskHealth::ReadsHang) {
        Err(_) if !is_member => Box::pin(disk.admit_reader()).await?,
        outcome => outcome?,
    }
    let visible = info.readable_length(header.block.length).unwrap_or(0);
    let length = length.min(visible.saturating_sub(header.offset));
    if background_class(header.purpose).is_none() {
        shard.common.handle_client(shard.env.now());
    }
    let policy = match header.purpose {
        ReadPurpose::Check => CachePolicy::Never,
        ReadPurpose::Rebuild | ReadPurpose::Decode => CachePolicy::ShortReads,
        ReadPurpose::Client => policy,
    };
    let reader = store.open_located(header.block, header.offset, length, policy);
    let mut reader = guarded(shard, header.block, pin!(reader)).await?;
    if is_member {
        // The stream often waits for the other members, and should not tie up a buffer meanwhile.
        reader = reader.without_read_ahead();
    }
    let (chunk, writer_crc) = (reader.bytes_per_checksum(), reader.writer_crc());
    let reply = ReadReply::covering(header.offset, length, visible, chunk, writer_crc);
    Ok((reply, Reader::Stored(reader, info.storage)))
}
