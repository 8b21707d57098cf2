//! Reads a replica in parts, with read-ahead, or lends it to a short-circuit reader.

use crate::layout::format::verified;
use crate::layout::geometry::{Geometry, round_up};
use crate::queue::DiskQueue;
use crate::replica::Replica;
use crate::replica::file::Access;
use crate::replica::location::{
    CHECKSUM_GROUPS, CachePolicy, CachedPart, Published, Source, TURN_GROUPS, Turns,
    truncated_error,
};
use crate::volume::lent_checksums::{LentChecksums, Usage};
use crate::{Borrower, Loan, LocalReplicaFile, ReadPart, ReplicaStore, StoreError};
use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, ready};
use futures_util::stream::{FuturesOrdered, StreamExt};
use hadal_env::{Disk, File};
use hadal_types::{Block, BlockId, GenerationStamp, StorageUuid, WriterCrc};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

/// Reads a range of a replica. See [`ReplicaStore::open_reader`]. The reader holds at most two
/// buffers. Each returned part also holds on to its buffer until the caller drops the part.
pub struct ReplicaReader<D: Disk> {
    replica: Rc<Replica<D>>,
    source: Source<D>,
    /// The end of the range, if `source` does not have it yet.
    published: Vec<Rc<Published>>,
    geometry: Geometry,
    policy: CachePolicy,
    /// The preferred access mode for the data file. It is overridden if the file has unsynced
    /// writes that used the other mode.
    access: Access,
    length: u64,
    position: u64,
    end: u64,
    reads_ahead: bool,
    /// See [`Self::limit_parts`]. This is a whole number of chunks.
    part_max: Option<u64>,
    prefetch: Option<LocalBoxFuture<'static, Result<ReadPart, StoreError>>>,
    /// Replaces `prefetch` on a spinning disk.
    turns: Option<Box<Turns>>,
    queue: Option<Rc<dyn DiskQueue>>,
    /// Whether reads bypass the page cache until the disk is no longer contended.
    avoids_cache: bool,
    /// The end of what [`Self::begin_turn`] has last loaded for limited parts.
    loaded_end: Option<u64>,
}

impl<D: Disk> ReplicaStore<D> {
    /// Opens a reader for `offset..offset + length`, widened to whole chunks. The replica's
    /// generation stamp must be at least `stamp`. For an RBW replica, only bytes that are flushed
    /// and acknowledged downstream are readable. TEMPORARY and RWR replicas cannot be read. The
    /// replica's slot is not reused while the reader is open.
    pub async fn open_reader(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        offset: u64,
        length: u64,
    ) -> Result<ReplicaReader<D>, StoreError> {
        let block = Block {
            id,
            generation_stamp: stamp,
            length: 0,
        };
        self.open_located(block, offset, length, CachePolicy::ShortReads)
            .await
    }

    /// Like [`Self::open_reader`], but with a cache policy, and for a reader that knows that the
    /// block has at least `block.length` bytes. See [`crate::ReplicaInfo::readable_length`].
    pub async fn open_located(
        &self,
        block: Block,
        offset: u64,
        length: u64,
        policy: CachePolicy,
    ) -> Result<ReplicaReader<D>, StoreError> {
        let (id, stamp) = (block.id, block.generation_stamp);
        let replica = self.find(id)?;
        if policy == CachePolicy::HotData {
            replica.sync_direct_writes().await?;
        }
        let info = replica.info();
        let state = info.state;
        let Some(visible) = info.readable_length(block.length) else {
            return Err(StoreError::NotReadable { id, state });
        };
        replica.check_stamp_at_least(stamp)?;
        let end = offset.checked_add(length).filter(|end| *end <= visible);
        end.ok_or(StoreError::OutOfRange {
            id,
            offset,
            length,
            visible,
        })?;
        ReplicaReader::open(replica, offset, length, visible, policy).await
    }

    /// Lends a FINALIZED replica whose generation stamp is at least `stamp`.
    ///
    /// # Errors
    /// Returns [`StoreError::NotFound`], [`StoreError::StaleStamp`], [`StoreError::Unfinalized`],
    /// [`StoreError::NotLent`], or any error from copying the checksums.
    pub async fn lend(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        borrower: &Arc<dyn Borrower>,
    ) -> Result<Loan, StoreError> {
        self.find(id)?.lend(stamp, borrower).await
    }

    /// Returns whether a [`crate::BorrowerKind::Streaming`] client may have the replica open.
    #[must_use]
    pub fn may_be_streamed(&self, id: BlockId) -> bool {
        self.find(id).is_ok_and(|it| {
            it.volume.loans.has_borrower(id)
                || LentChecksums(&it.volume)
                    .usages(id)
                    .contains(&Usage::Streamed)
        })
    }

    /// Returns the file of a FINALIZED replica, for readers on the same host. Returns `None` if the
    /// replica does not have its own file. An extent cannot be exposed, because it also holds other
    /// users' blocks and its slots could be reused while a client is still reading them.
    ///
    /// # Errors
    /// Returns [`StoreError::NotFound`] or [`StoreError::StaleStamp`].
    pub async fn local_file(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
    ) -> Result<Option<LocalReplicaFile>, StoreError> {
        let replica = self.find(id)?;
        replica.check_stamp_at_least(stamp)?;
        replica.local_file().await
    }

    /// Verifies an entire replica, in any state. The replica must have no active writer.
    pub(crate) async fn check_frozen(&self, replica: Rc<Replica<D>>) -> Result<(), StoreError> {
        let length = replica.meta.borrow().on_disk;
        let mut reader =
            ReplicaReader::open(replica, 0, length, length, CachePolicy::Never).await?;
        while reader.next_verified().await?.is_some() {}
        Ok(())
    }
}

impl<D: Disk> ReplicaReader<D> {
    pub(super) async fn open(
        replica: Rc<Replica<D>>,
        offset: u64,
        length: u64,
        visible: u64,
        policy: CachePolicy,
    ) -> Result<Self, StoreError> {
        let end = offset + length;
        let mut published = replica.meta.borrow().published.clone();
        published.retain(|it| it.offset < end && it.end() > offset);
        let stored = published
            .first()
            .map_or(length, |it| it.offset.saturating_sub(offset));
        let (source, access) = Source::open(&replica, offset, stored, policy).await?;
        let geometry = source.own_geometry().unwrap_or(replica.geometry);
        let chunk = geometry.bytes_per_checksum as u64;
        let (position, end) = if length == 0 {
            (offset, offset)
        } else {
            (offset / chunk * chunk, round_up(end, chunk).min(visible))
        };
        let takes_turns =
            policy.takes_turns(&replica, length) && source.data_span(position..end).is_some();
        let turns =
            takes_turns.then(|| Box::new(Turns::new(geometry.group, position, end == visible)));
        Ok(Self {
            replica,
            source,
            published,
            geometry,
            policy,
            access,
            length: visible,
            position,
            end,
            reads_ahead: true,
            part_max: None,
            prefetch: None,
            turns,
            queue: None,
            avoids_cache: false,
            loaded_end: None,
        })
    }

    /// The replica's visible length when the reader was opened.
    #[must_use]
    pub fn visible_length(&self) -> u64 {
        self.length
    }

    /// Whether the reader loads runs of several parts, as long reads on a spinning disk do.
    #[must_use]
    pub fn reads_in_runs(&self) -> bool {
        self.turns.is_some()
    }

    /// Whether an earlier run has loaded the next part.
    #[must_use]
    pub fn has_loaded_next(&self) -> bool {
        self.turns
            .as_ref()
            .is_some_and(|it| it.covers(self.position))
    }

    /// The storage that holds the replica.
    #[must_use]
    pub fn storage(&self) -> StorageUuid {
        self.replica.volume.storage
    }

    /// Bytes per checksum.
    #[must_use]
    pub fn bytes_per_checksum(&self) -> u32 {
        self.geometry.bytes_per_checksum as u32
    }

    /// See [`crate::CreateSpec::writer_crc`].
    #[must_use]
    pub fn writer_crc(&self) -> Option<WriterCrc> {
        self.geometry.writer_crc
    }

    /// The byte range that remains to be read. It starts on a chunk boundary.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        self.position..self.end
    }

    /// Disables read-ahead, so that each part is read on demand. The reader then holds no buffer
    /// between reads and leaves the disk free for other work. Use this when latency does not
    /// matter.
    #[must_use]
    pub fn without_read_ahead(self) -> Self {
        Self {
            reads_ahead: false,
            ..self
        }
    }

    /// Prepares for a caller that needs the bytes in memory. [`Self::next_cached`] then returns
    /// nothing, and [`Self::next`] copies cached data from the page cache, with read-ahead.
    pub fn forgo_cached_parts(&mut self) {
        if self.access == Access::Direct && self.cached_range().is_some() {
            self.access = Access::Cached;
        }
        self.policy = CachePolicy::ShortReads;
    }

    /// Makes the reader load its runs in turns, and read nothing else ahead on a contended disk.
    /// Other reads are for the caller to schedule: see [`Self::needs_turn`].
    pub fn join_queue(&mut self, queue: impl FnOnce() -> Rc<dyn DiskQueue>) {
        self.queue.get_or_insert_with(queue);
    }

    /// Returns whether [`Self::next`] would start a read from the device without taking a turn.
    #[must_use]
    pub fn needs_turn(&self) -> bool {
        let part = self.next_range();
        self.turns.is_none()
            && self.prefetch.is_none()
            && !part.is_empty()
            && (self.is_direct() || !self.source.is_cached(part))
    }

    /// Keeps the next read from setting off the kernel's read-ahead, which would continue outside of
    /// the reader's turn. Call this at the start of the turn.
    /// Returns how many groups it has loaded into the page cache.
    pub async fn begin_turn(&mut self) -> u64 {
        if self.is_direct() {
            return 0;
        }
        let (Range { start, mut end }, group) = (self.next_range(), self.geometry.group as u64);
        // Small parts should not cost a seek each. But if the reader got past its last load without
        // a turn, the kernel is reading ahead, and any cached read would keep it going.
        let loads = self.part_max.is_some() && self.loaded_end.is_none_or(|it| start <= it);
        self.avoids_cache = !loads
            && self
                .source
                .open_direct(&self.replica, self.end - start)
                .await;
        if self.avoids_cache {
            return 0;
        }
        if loads && self.end - start > group {
            end = self.end.min(end + group);
            self.loaded_end = Some(end);
        } else if start > 0 && self.source.is_cached(start - 1..start) {
            // The client scans the block in short reads.
            end = self.length.min(start + group);
        }
        self.source.load(&self.replica, start..end).await;
        (end - start) / group
    }

    fn next_range(&self) -> Range<u64> {
        let group = self.geometry.group as u64;
        let length = self.part_max.unwrap_or(group - self.position % group);
        self.position..self.end.min(self.position + length)
    }

    fn is_direct(&self) -> bool {
        self.avoids_cache || (self.access == Access::Direct && self.part_max.is_none())
    }

    fn is_paced(&self) -> bool {
        self.queue.as_ref().is_some_and(|it| it.pace().is_some())
    }

    /// Limits parts to about `bytes`, for a caller that is short of memory. Meanwhile, only the kernel
    /// reads ahead. There are no cached parts either, because a socket would pin their pages.
    pub fn limit_parts(&mut self, bytes: Option<usize>) {
        let chunk = self.geometry.bytes_per_checksum;
        self.part_max = bytes.map(|it| it.next_multiple_of(chunk) as u64);
        if bytes.is_some() {
            self.rest();
        }
    }

    /// Frees the read-ahead buffer. Call this when the consumer has stalled.
    pub fn rest(&mut self) {
        self.prefetch = None;
    }

    /// Returns the next part, or `None` at the end, and starts reading ahead. The data is normally
    /// not verified here, because the client verifies it. The exception is a last chunk that is
    /// only partly visible. Its visible portion needs a new checksum, so the whole chunk is
    /// verified first.
    ///
    /// # Errors
    /// Returns [`StoreError::OutOfRange`] if the replica has since been truncated or deleted,
    /// [`StoreError::Corrupt`] if it is corrupt, or the error from a failed read.
    pub async fn next(&mut self) -> Result<Option<ReadPart>, StoreError> {
        self.await_turn().await;
        self.avoids_cache = self.avoids_cache && self.is_paced();
        let read = match self.prefetch.take() {
            Some(read) => read,
            None if self.position < self.end => self.read(self.range()),
            None => return Ok(None),
        };
        let part = match read.await {
            Err(error @ StoreError::Corrupt { .. }) => {
                Box::pin(self.read_before_damage()).await.ok_or(error)?
            }
            part => part?,
        };
        if part.data.is_empty() {
            return Err(truncated_error(&self.replica, self.position, self.end));
        }
        self.position = part.offset + part.data.len() as u64;
        if self.reads_ahead
            && self.part_max.is_none()
            && self.turns.is_none()
            && self.position < self.end
            && self.cached_range().is_none()
            && !self.is_paced()
        {
            let mut read = self.read(self.range());
            self.prefetch = Some(match futures_util::poll!(&mut read) {
                Poll::Ready(result) => Box::pin(ready(result)),
                Poll::Pending => read,
            });
        }
        Ok(Some(part))
    }

    /// Returns the next part if it is large and already in the page cache. If this returns `None`,
    /// call [`Self::next`] instead. Only readers that use [`CachePolicy::HotData`] get cached
    /// parts.
    ///
    /// # Errors
    /// Same as [`Self::next`].
    pub async fn next_cached(&mut self) -> Result<Option<CachedPart<D>>, StoreError> {
        self.await_turn().await;
        let range = self
            .prefetch
            .is_none()
            .then(|| self.cached_range())
            .flatten();
        let Some(range) = range else {
            return Ok(None);
        };
        let part = self.source.cached_part(range.clone()).await?;
        self.position = range.end;
        Ok(Some(part))
    }

    /// Returns the beginning of a part that could not be read as a whole. Its intact chunks may be
    /// damaged in every other replica.
    async fn read_before_damage(&self) -> Option<ReadPart> {
        let chunk = self.geometry.bytes_per_checksum as u64;
        let mut chunks = (self.end - self.position)
            .min(self.geometry.group as u64)
            .div_ceil(chunk);
        while chunks > 1 {
            chunks /= 2;
            let range = self.position..self.position + chunks * chunk;
            match self.read(range).await {
                Err(StoreError::Corrupt { .. }) => {}
                part => return part.ok(),
            }
        }
        None
    }

    async fn await_turn(&mut self) {
        let (rest, queue) = (self.range(), self.queue.as_ref());
        if let Some(turns) = &mut self.turns {
            Box::pin(turns.advance(&self.replica, &self.source, rest, queue)).await;
        }
    }

    /// Returns the range of the next part, if that part can be sent straight from the page cache by
    /// [`Self::next_cached`].
    fn cached_range(&self) -> Option<Range<u64>> {
        if self.policy != CachePolicy::HotData || self.part_max.is_some() || self.avoids_cache {
            return None;
        }
        let chunk = self.geometry.bytes_per_checksum as u64;
        self.source
            .cached_range(self.position, self.end / chunk * chunk)
    }

    /// Like [`ReplicaReader::next`], but verifies every chunk and returns [`StoreError::Corrupt`]
    /// on a mismatch. Used for transfers to other DataNodes, because only the sender can
    /// distinguish a corrupt replica from corruption on the network.
    pub async fn next_verified(&mut self) -> Result<Option<ReadPart>, StoreError> {
        let Some(part) = self.next().await? else {
            return Ok(None);
        };
        self.verify(&part)?;
        Ok(Some(part))
    }

    /// Verifies the next part, or a whole turn on a spinning disk, and shows the intact parts to
    /// `inspect` in order. This is for the scanner, which cannot read ahead into the page cache.
    pub(crate) async fn verify_turn(
        &mut self,
        mut inspect: impl FnMut(&ReadPart),
    ) -> Result<(), StoreError> {
        let (volume, group) = (&self.replica.volume, self.geometry.group as u64);
        let is_short = self.end - self.position <= group;
        if !volume.shared.is_rotational() || is_short || !self.published.is_empty() {
            self.next_verified().await?.inspect(inspect);
            return Ok(());
        }
        let span = CHECKSUM_GROUPS * group;
        if self.position.is_multiple_of(span)
            && let Some((meta, range)) = self
                .source
                .checksum_span(self.position..self.end.min(self.position + span))
        {
            meta.prefetch(range).await;
        }
        let starts = self
            .range()
            .step_by(group as usize)
            .take(TURN_GROUPS as usize);
        let mut reads = FuturesOrdered::from_iter(starts.map(|start| {
            let read = self.read(start..self.end);
            // A part that arrives early gives up its buffer, which an earlier one may be waiting for.
            async {
                read.await.map(|part| ReadPart {
                    data: Bytes::copy_from_slice(&part.data),
                    ..part
                })
            }
        }));
        while let Some(part) = reads.next().await.transpose()? {
            if part.offset != self.position || part.data.is_empty() {
                return Err(truncated_error(&self.replica, self.position, self.end));
            }
            self.verify(&part)?;
            self.position += part.data.len() as u64;
            inspect(&part);
        }
        Ok(())
    }

    fn verify(&self, part: &ReadPart) -> Result<(), StoreError> {
        let checksums: Vec<u32> = part.crcs().collect();
        let chunk = self.geometry.bytes_per_checksum;
        if verified(chunk, &part.data, &checksums) < part.data.len() {
            return Err(StoreError::bad_checksum(self.replica.id));
        }
        Ok(())
    }

    /// Reads the first part of `range`.
    fn read(&self, mut range: Range<u64>) -> LocalBoxFuture<'static, Result<ReadPart, StoreError>> {
        let mut access = self.access;
        if let Some(max) = self.part_max {
            range.end = range.end.min(range.start + max);
            if self.policy != CachePolicy::Never {
                access = Access::Cached;
            }
        }
        if self.avoids_cache {
            access = Access::Direct;
        }
        if let Some(buffer) = self.published.iter().find(|it| it.end() > range.start) {
            if buffer.offset <= range.start {
                return Box::pin(ready(buffer.read(&self.replica, range)));
            }
            range.end = range.end.min(buffer.offset);
        }
        self.source.read(self.replica.clone(), range, access)
    }
}
