//! Reads a file, trying each replica of a block in turn until one returns valid data.

mod fetch;
mod locations;
mod source;
mod striped;
mod visible_length;

pub(crate) use fetch::SharedHedging;

use crate::budget::Reservation;
use crate::dfs::DistributedFileSystem;
use crate::encryption::FileCipher;
use crate::error::ClientError;
use crate::file_handle::FileHandle;
use crate::local::LocalReads;
use crate::snapshot::{check_same_snapshot, relocating_path};
use bytes::{Buf, Bytes};
use fetch::Fetch;
use hadal_datastream::{ReplicaChoice, SeekWindow, SuspectReplicas};
use hadal_env::Runtime;
use hadal_proto::client::{BadReplica, LocatedBlock, LocatedBlocks, ReplicaTarget, Request};
use hadal_proto::erasure::EcPolicy;
use hadal_proto::xattr::is_raw_path;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, BlockId, DatanodeUuid, InodeId, Planted};
use locations::{FailedReplicas, LocationCache, block_at};
use source::{ReadFailure, Source, Verified};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use striped::GroupReader;

/// The longest forward seek, in bytes, that reuses the current stream. Up to this distance, reading
/// and discarding the skipped bytes is faster than opening a new stream.
const SKIP_MAX: u64 = 1 << 20;
/// The usual size of a frame from a DataNode, in bytes.
const FRAME_BYTES: usize = 1 << 20;

/// A file that is open for reading, returned by [`DistributedFileSystem::open`].
///
/// Positions are byte offsets from the start of the file.
///
/// The stream always reads the file that was originally opened, even if that file is renamed. If
/// the file is deleted or replaced, reads succeed for as long as the DataNodes still have the data,
/// and then fail with [`ClientError::FileGone`]. Reads from a snapshot may also fail with that
/// error once the snapshot is renamed or deleted.
pub struct DfsInputStream<R: Runtime> {
    dfs: DistributedFileSystem<R>,
    /// The path that the file was opened with.
    path: String,
    /// The locations of the blocks near the current position. Locations for other blocks are
    /// fetched on demand.
    located: Arc<LocatedBlocks>,
    cache: LocationCache,
    failed: FailedReplicas,
    /// What had failed in other streams before this one began. Those nodes are tried last.
    avoided: Vec<(BlockId, DatanodeUuid)>,
    /// The offset at which the stream ends.
    length: u64,
    position: u64,
    /// Verified bytes, starting at the current position, that the caller has not consumed yet.
    ready: VecDeque<Bytes>,
    /// Decrypts bytes as they enter `ready`. It is chosen once, when the file is opened.
    cipher: Option<Arc<FileCipher>>,
    /// The replica stream that supplies the bytes after `ready`.
    source: Option<Source<R>>,
    /// Replaces `source` if the file is striped.
    group: Option<Box<GroupReader<R>>>,
    window: SeekWindow,
    choice: ReplicaChoice,
    suspects: SuspectReplicas,
    /// The number of data bytes per checksum in the most recently opened replica.
    chunk: Option<u32>,
    local: LocalReads,
}

impl<R: Runtime> DfsInputStream<R> {
    pub(crate) async fn open(
        dfs: DistributedFileSystem<R>,
        path: &str,
    ) -> Result<Self, ClientError> {
        let located = dfs.locate_ahead(path, 0, true).await?;
        let mut stream = Self::located(dfs, path, located).await?;
        // A striped file cannot be flushed, so nothing past its recorded length is visible.
        if stream.located.under_construction && stream.located.ec_policy.is_none() {
            stream.find_visible_length().await?;
        }
        stream.cache.insert(&stream.located);
        Ok(stream)
    }

    /// Opens the same file again, in order to see what has been appended since.
    pub(crate) async fn reopen(&self) -> Result<Self, ClientError> {
        let path = self.path.clone();
        match Self::open(self.dfs.clone(), &self.pinned_path()).await {
            // Not every path can be pinned, so it may lead to another file by now.
            Ok(stream) if stream.inode() == self.inode() => {
                check_same_snapshot(&path, &self.located, &stream.located)?;
                Ok(Self { path, ..stream })
            }
            Err(error) if !error.is_not_found() => Err(error),
            _ => Err(ClientError::FileGone { path }),
        }
    }

    /// Creates the stream for a file that the NameNode has opened. It ends at the recorded length.
    pub(crate) async fn located(
        dfs: DistributedFileSystem<R>,
        path: &str,
        located: LocatedBlocks,
    ) -> Result<Self, ClientError> {
        let mut stream = Self::new(dfs, path, Arc::new(located));
        if let Some(encryption) = &stream.located.encryption {
            stream.cipher = Some(Arc::new(
                FileCipher::fetch(&stream.dfs, path, encryption).await?,
            ));
        }
        Ok(stream)
    }

    /// Returns an independent stream over a range of this one, without calling the NameNode. The
    /// streams share the block locations that any of them fetches, and the replicas that fail.
    #[must_use]
    pub fn range(&self, range: Range<u64>) -> Self {
        let located = self.cache.find(range.start);
        let located = located.unwrap_or_else(|| Arc::clone(&self.located));
        Self {
            position: range.start,
            length: range.end.min(self.length),
            cipher: self.cipher.clone(),
            cache: self.cache.clone(),
            failed: self.failed.clone(),
            avoided: self.failed.list(),
            ..Self::new(self.dfs.clone(), &self.path, located)
        }
    }

    /// Returns an independent stream over the rest of the current block or striped group, and skips
    /// those bytes in this one, which must not be at its end.
    pub(crate) async fn split_block(&mut self) -> Result<Self, ClientError> {
        debug_assert!(self.position < self.length);
        let block = self.block_at_position().await?;
        let split = self.range(self.position..block.offset + block.block.length);
        self.seek(split.length);
        Ok(split)
    }

    /// Decides whether another block may be read alongside `running` others, and returns its memory.
    pub(crate) fn admit_extra_block(&self, running: usize) -> Option<Reservation> {
        let limit = usize::from(self.dfs.shared.options.parallel_blocks);
        (running < limit).then(|| self.reserve_spare_buffer())?
    }

    /// Reserves the bytes that an optional stream will buffer. It reserves its own read-ahead.
    pub(crate) fn reserve_spare_buffer(&self) -> Option<Reservation> {
        let budget = &self.dfs.shared.budget;
        let members = self.located.ec_policy.map_or(1, |policy| policy.data());
        let bytes = FRAME_BYTES * usize::from(members);
        // Such streams only add speed, so they leave memory for the first block of other files.
        // A user stops at half of what the others leave, so a newcomer can read ahead too.
        let is_spare = budget.available() >= budget.held() + 2 * bytes;
        is_spare.then(|| budget.try_reserve(bytes))?
    }

    /// Makes the stream give up short-circuit reads of a replica whose disk is congested.
    pub(crate) fn share_disks(&mut self) {
        self.local.shares_disk = true;
    }

    /// Returns whether the same user's other streams have taken the memory for optional streams.
    pub(crate) fn user_holds_spare_memory(&self) -> bool {
        self.dfs.shared.budget.held() > 2 * FRAME_BYTES && self.reserve_spare_buffer().is_none()
    }

    /// Creates a reader for a single block, on which the caller can use [`Self::last_chunk`]. The
    /// reader stops at the end of that block, regardless of the file's length, and never decrypts.
    pub(crate) fn for_block(
        dfs: DistributedFileSystem<R>,
        file: &FileHandle,
        block: LocatedBlock,
    ) -> Self {
        let end = block.offset + block.block.length;
        let located = LocatedBlocks {
            pool: file.pool.clone(),
            inode: file.inode,
            file_length: end,
            under_construction: true,
            is_readable: true,
            is_in_snapshot: false,
            blocks: vec![block],
            tail: None,
            ec_policy: None,
            encryption: None,
        };
        Self {
            position: end,
            ..Self::new(dfs, &file.path, Arc::new(located))
        }
    }

    fn new(dfs: DistributedFileSystem<R>, path: &str, located: Arc<LocatedBlocks>) -> Self {
        Self {
            length: located.file_length,
            dfs,
            path: path.to_owned(),
            located,
            position: 0,
            ready: VecDeque::new(),
            cipher: None,
            source: None,
            group: None,
            window: SeekWindow::default(),
            choice: ReplicaChoice::default(),
            suspects: SuspectReplicas::default(),
            chunk: None,
            local: LocalReads::default(),
            cache: LocationCache::default(),
            failed: FailedReplicas::default(),
            avoided: Vec::new(),
        }
    }

    /// Returns `true` if [`peek`](Self::peek) has bytes to return or the stream is at the end of
    /// the file.
    pub(crate) fn has_next(&self) -> bool {
        !self.ready.is_empty() || self.position >= self.length
    }

    /// Returns the next buffered bytes without consuming them.
    pub(crate) fn peek(&self) -> &[u8] {
        self.ready.front().map_or(&[], |bytes| bytes)
    }

    /// Returns the last block's chunk size, and the bytes after its last chunk boundary.
    pub(crate) async fn last_chunk(&mut self) -> Result<(Option<u32>, Bytes), ClientError> {
        let (start, end) = match self.located.blocks.last() {
            Some(last) if last.block.length > 0 => (last.offset, last.offset + last.block.length),
            _ => return Ok((None, Bytes::new())),
        };
        // Read the last byte, because the replica that serves it also reports its chunk size.
        self.seek(end - 1);
        self.read_chunk().await?;
        let chunk = self.chunk.expect("the chunk size is known after a read");
        self.seek(end - (end - start) % u64::from(chunk));
        Ok((Some(chunk), self.read_to_end().await?.into()))
    }

    /// Returns the length of the file at the time it was opened, including the visible bytes of a
    /// block that was still being written.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Makes the stream end at offset `end`, so that DataNodes do not send any data past it.
    ///
    /// Has no effect if the stream already ends at or before `end`.
    pub fn limit(&mut self, end: u64) {
        if end < self.length {
            self.length = end;
            // Drop the current replica stream, because it extends past the new end.
            self.ready.clear();
            self.source = None;
            self.group = None;
        }
    }

    /// Returns whether the file had a writer when its blocks were last located.
    pub(crate) fn is_being_written(&self) -> bool {
        self.located.under_construction
    }

    pub(crate) fn ec_policy(&self) -> Option<EcPolicy> {
        self.located.ec_policy
    }

    /// Returns the inode of the file that was opened.
    #[must_use]
    pub fn inode(&self) -> InodeId {
        self.located.inode
    }

    /// Returns a path to the file that was opened, like [`crate::reopening_path`].
    #[must_use]
    pub fn pinned_path(&self) -> String {
        match is_raw_path(&self.path) {
            true => self.path.clone(),
            false => relocating_path(&self.path, &self.located),
        }
    }

    /// Returns the offset at which the next read starts.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns the number of bytes read so far through short-circuit reads, that is, directly from
    /// the files of a local DataNode. Corresponds to `ReadStatistics` in HDFS.
    #[must_use]
    pub fn short_circuit_bytes(&self) -> u64 {
        self.local.bytes
    }

    /// Sets the offset at which the next read starts.
    ///
    /// Seeking past the end is allowed, and subsequent reads then return no data. A short forward
    /// seek reuses the current stream from the DataNode. After any other, read-ahead starts small
    /// and grows while the reads are sequential.
    pub fn seek(&mut self, position: u64) {
        let Some(mut skipped) = position.checked_sub(self.position) else {
            self.window.handle_seek(self.position, position);
            self.position = position;
            self.ready.clear();
            self.source = None;
            return;
        };
        self.position = position;
        while let Some(first) = self.ready.front_mut() {
            let length = first.len() as u64;
            if skipped < length {
                first.advance(usize::try_from(skipped).expect("the offset is within the buffer"));
                return;
            }
            skipped -= length;
            self.ready.pop_front();
        }
        self.source = self.source.take().filter(|source| {
            let next = source.block.offset + source.next;
            position < source.block.offset + source.end && position.saturating_sub(next) <= SKIP_MAX
        });
        if self.source.is_none() {
            self.window.handle_seek(position - skipped, position);
        }
    }

    /// Returns the next bytes without copying them, or `None` at the end of the file.
    ///
    /// Unless the file is encrypted, the bytes are in the buffers in which they arrived.
    ///
    /// # Errors
    /// Returns [`ClientError::BlockMissing`] if no replica can supply the data, or
    /// [`ClientError::FileGone`] if the file was deleted or replaced.
    pub async fn read_chunk(&mut self) -> Result<Option<Bytes>, ClientError> {
        while !self.has_next() {
            self.fill().await?;
        }
        Ok(self.take_buffered())
    }

    /// Consumes the bytes that [`peek`](Self::peek) returns.
    pub(crate) fn take_buffered(&mut self) -> Option<Bytes> {
        let bytes = self.ready.pop_front()?;
        self.position += bytes.len() as u64;
        Some(bytes)
    }

    /// Like [`Self::read_chunk`], but returns all buffers of a frame or stripe at once.
    pub(crate) async fn read_pieces(&mut self) -> Result<Vec<Bytes>, ClientError> {
        while !self.has_next() {
            self.fill().await?;
        }
        self.position += self.ready.iter().map(Bytes::len).sum::<usize>() as u64;
        Ok(std::mem::take(&mut self.ready).into())
    }

    /// Reads bytes into `buffer` and returns how many were read. Returns 0 at the end of the file.
    ///
    /// # Errors
    /// Returns the same errors as [`DfsInputStream::read_chunk`].
    pub async fn read(&mut self, buffer: &mut [u8]) -> Result<usize, ClientError> {
        if buffer.is_empty() {
            return Ok(0);
        }
        let Some(mut bytes) = self.read_chunk().await? else {
            return Ok(0);
        };
        let take = bytes.len().min(buffer.len());
        buffer[..take].copy_from_slice(&bytes.split_to(take));
        if !bytes.is_empty() {
            self.position -= bytes.len() as u64;
            self.ready.push_front(bytes);
        }
        Ok(take)
    }

    /// Reads everything from the current position to the end of the file. The data must fit in
    /// memory.
    ///
    /// # Errors
    /// Returns the same errors as [`DfsInputStream::read_chunk`].
    pub async fn read_to_end(&mut self) -> Result<Vec<u8>, ClientError> {
        self.window = SeekWindow::default();
        let remaining = usize::try_from(self.length.saturating_sub(self.position)).unwrap_or(0);
        let mut contents = Vec::with_capacity(remaining.min(64 << 20));
        while let Some(bytes) = self.read_chunk().await? {
            contents.extend_from_slice(&bytes);
        }
        Ok(contents)
    }

    /// Tries to buffer more bytes. This may return without buffering any, because a replica failure
    /// can cause the block locations to be refreshed. The caller must then call it again.
    pub(crate) async fn fill(&mut self) -> Result<(), ClientError> {
        // Bytes that are already buffered must not be decrypted a second time.
        if self.has_next() {
            return Ok(());
        }
        if self.located.ec_policy.is_some() {
            // Boxed, so that it does not enlarge the future for replicated files.
            return Box::pin(self.fill_striped()).await;
        }
        let mut block = self.block_at_position().await?;
        let last_failure = |node| self.avoided.iter().rposition(|(_, it)| *it == node);
        block.locations.sort_by_key(|it| last_failure(it.datanode));
        // A short-circuit read ignores that order, and could pick the failed replica again.
        if self.source.is_none() && self.avoided.iter().all(|(id, _)| *id != block.block.id) {
            let (shared, pool) = (&self.dfs.shared, &self.located.pool);
            let wanted = self.position..self.length;
            let read = self.local.read(shared, pool, &block, wanted).await;
            if let Some((mut bytes, chunk)) = read {
                let remaining = self.length - self.position;
                bytes.truncate(usize::try_from(remaining).unwrap_or(usize::MAX));
                self.ready.push_back(bytes);
                self.decrypt_ready();
                self.chunk = Some(chunk);
                self.choice.handle_progress();
                return Ok(());
            }
        }
        while self.ready.is_empty() {
            // Ignore any bytes that were appended after the file was opened.
            let end = self.length.min(self.window.end(self.position));
            let end = block.block.length.min(end - block.offset);
            let fetch = Fetch {
                shared: &self.dfs.shared,
                pool: &self.located.pool,
                block: &block,
                range: self.position - block.offset..end,
                choice: &self.choice,
            };
            let source = self.source.take().filter(|source| !source.is_at_end());
            let node = match &source {
                Some(source) => Some(&source.node),
                None => match self.local.take_suspect(&block) {
                    Some(index) => Some(&block.locations[index]),
                    None => fetch.choose(&[]),
                },
            };
            let Some(node) = node.cloned() else {
                return self
                    .retry_all_replicas(block.block, "every replica failed")
                    .await;
            };
            match fetch.run(&node, source).await {
                Ok((source, verified)) => self.accept(source, verified).await,
                Err(failure) => return self.replica_failed(&block, &node, failure).await,
            }
        }
        self.choice.handle_progress();
        Ok(())
    }

    /// Call this after filling `ready` and before the next await, so that a canceled read cannot
    /// leave ciphertext behind.
    fn decrypt_ready(&mut self) {
        if let Some(cipher) = &self.cipher {
            cipher.decrypt(self.position, &mut self.ready);
        }
    }

    async fn block_at_position(&mut self) -> Result<LocatedBlock, ClientError> {
        if let Some(block) = block_at(&self.located, self.position) {
            return Ok(block.clone());
        }
        let position = self.position;
        match self.cache.find(position) {
            // An older response must not bring back what has been truncated since.
            Some(located) if position < self.located.file_length => self.located = located,
            _ => self.locate().await?,
        }
        block_at(&self.located, position).cloned().ok_or_else(|| {
            ClientError::Fault(Fault::new(
                FaultClass::NotFound,
                format!(
                    "{} was truncated while it was being read, and offset {position} is now past its end",
                    self.path
                ),
            ))
        })
    }

    /// Fetches block locations starting at the current position. Uses the pinned path, because the
    /// original path may refer to a different file by now.
    async fn locate(&mut self) -> Result<(), ClientError> {
        let file = if Planted::ReadByPath.is_on() {
            self.path.clone()
        } else {
            relocating_path(&self.path, &self.located)
        };
        let located = self.dfs.locate_ahead(&file, self.position, false).await;
        let mut located = located.map_err(|error| {
            if error.is_not_found() {
                ClientError::FileGone {
                    path: self.path.clone(),
                }
            } else {
                error
            }
        })?;
        check_same_snapshot(&self.path, &self.located, &located)?;
        // The NameNode does not know the visible length of an open block, so keep the length that
        // this reader determined when it opened the file.
        if let Some(known) = self.located.last_block()
            && let Some(last) = located.last_block_mut()
            && last.under_construction
            && last.block.id == known.block.id
        {
            last.block.length = last.block.length.max(known.block.length);
        }
        self.located = Arc::new(located);
        self.cache.insert(&self.located);
        self.group = None;
        Ok(())
    }

    /// Buffers the bytes that `source` has sent, and keeps the stream open for the next read.
    async fn accept(&mut self, source: Source<R>, verified: Verified) {
        self.chunk = Some(source.bytes_per_checksum);
        // A replica may send more than was requested, so trim both ends.
        let first = self.position.saturating_sub(source.block.offset);
        let mut at = verified.range.start;
        for mut piece in verified.pieces {
            let length = piece.len() as u64;
            let visible = length.min(source.end.saturating_sub(at));
            let skipped = first.saturating_sub(at);
            if skipped < visible {
                let to_index =
                    |at: u64| usize::try_from(at).expect("the offset is within the buffer");
                piece.truncate(to_index(visible));
                self.ready.push_back(piece.split_off(to_index(skipped)));
            }
            at += length;
        }
        self.decrypt_ready();
        let (block, datanode) = (source.block.block.id, source.node.datanode);
        let bad = self
            .suspects
            .handle_verified(block, datanode, &verified.range);
        if !source.is_at_end() {
            self.source = Some(source);
        }
        self.report_bad_replicas(bad).await;
    }

    /// Reports corrupt replicas to the NameNode.
    async fn report_bad_replicas(&mut self, blocks: Vec<BadReplica>) {
        if blocks.is_empty() {
            return;
        }
        for bad in &blocks {
            tracing::warn!(
                "the replica of {} on {} is corrupt",
                bad.block,
                bad.datanode
            );
        }
        let report = Request::ReportBadBlocks { blocks };
        if let Err(error) = self.dfs.call(report).await {
            tracing::warn!("failed to report corrupt replicas: {error}");
        }
    }

    async fn replica_failed(
        &mut self,
        block: &LocatedBlock,
        node: &ReplicaTarget,
        failure: ReadFailure,
    ) -> Result<(), ClientError> {
        self.source = None;
        if let ReadFailure::Token(reason) = &failure
            && self.choice.handle_rejected_token()
        {
            tracing::debug!("{reason}");
            self.dfs.shared.runtime.count_event("block tokens renewed");
            self.local.retry();
            return self.locate().await;
        }
        match failure {
            ReadFailure::Mismatch(_) | ReadFailure::Corrupt(_) => {
                self.choice.handle_damage(node.datanode)
            }
            ReadFailure::Token(_) | ReadFailure::Busy(_) | ReadFailure::Other(_) => {
                self.choice.handle_failure(node.datanode)
            }
        }
        self.failed.insert(block.block.id, node.datanode);
        let bad = BadReplica {
            block: block.block,
            datanode: node.datanode,
            storage: node.storage,
        };
        let reason = failure.to_string();
        let is_bad = match failure {
            ReadFailure::Mismatch(at) => {
                self.suspects
                    .handle_mismatch(&bad, at, block.locations.len())
            }
            ReadFailure::Corrupt(_) => true,
            ReadFailure::Token(_) | ReadFailure::Busy(_) | ReadFailure::Other(_) => false,
        };
        tracing::debug!(
            "failed to read {} from {}: {reason}",
            block.block,
            node.name
        );
        if is_bad {
            self.report_bad_replicas(vec![bad]).await;
        }
        if self
            .choice
            .choose(block.locations.iter().map(|node| node.datanode))
            .is_none()
        {
            self.retry_all_replicas(block.block, &format!("{}: {reason}", node.name))
                .await?;
        }
        Ok(())
    }

    /// Refreshes the block locations for another attempt after every replica has failed. Fails once
    /// the retry limit is reached.
    async fn retry_all_replicas(&mut self, block: Block, reason: &str) -> Result<(), ClientError> {
        if !self.choice.next_round() {
            return Err(ClientError::BlockMissing {
                block,
                path: self.path.clone(),
                reason: reason.to_owned(),
            });
        }
        self.locate_again().await
    }

    /// Backs off, then fetches fresh block locations starting at the current position.
    async fn locate_again(&mut self) -> Result<(), ClientError> {
        let runtime = &self.dfs.shared.runtime;
        let wait = self.choice.wait_ms(runtime.random_u64());
        runtime.sleep_until(runtime.now().after_ms(wait)).await;
        self.locate().await
    }
}
