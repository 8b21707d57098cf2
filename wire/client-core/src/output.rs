//! The output stream, which writes, flushes and closes a file.

mod batched;
mod opening;
mod staged;
mod striped;

pub use staged::StagedFile;

use crate::dfs::{DistributedFileSystem, unexpected};
use crate::encryption::FileCipher;
use crate::error::ClientError;
use crate::file_handle::{FileHandle, WrittenFile};
use crate::options::SyncOptions;
use crate::pipeline::{Flush, GroupWriter, Pipeline};
use crate::writers::OpenWriter;
use bytes::Bytes;
use hadal_datastream::{AvoidedNodes, Packetizer, Striper};
use hadal_env::Runtime;
use hadal_proto::client::{LocatedBlock, Request, Response};
use hadal_proto::{Fault, FaultClass, inode_path};
use hadal_types::Block;

/// The initial delay between attempts to close a file. HDFS uses 400 ms, but Hadal's DataNodes
/// report replicas immediately.
const CLOSE_WAIT_MIN_MS: u64 = 2;
/// The maximum delay between attempts to close a file.
const CLOSE_WAIT_MAX_MS: u64 = 400;
/// The most bytes to encrypt at once, which bounds the copy that a large write needs.
const ENCRYPT_BYTES_MAX: usize = 1 << 20;

/// The stream's position relative to the file's blocks.
enum BlockCursor<R: Runtime> {
    /// After the block `last`, or at the start of the file. No block is in progress.
    Between { last: Option<Block> },
    /// Before the first block, which was preallocated when the file was created.
    BeforeFirst(LocatedBlock),
    /// Before a preallocated first block that cannot be used, because it is being abandoned or has
    /// no DataNodes. The block may no longer belong to the file, so the stream allocates a new
    /// block before writing.
    Abandoning(Block),
    /// In the middle of a block.
    Inside(Box<Pipeline<R>>),
    /// In the middle of a striped group.
    InGroup(Box<GroupWriter<R>>),
}

/// The state of the stream's lease on the file.
enum Lease {
    /// The stream is open, and the client is renewing the lease.
    Held(OpenWriter),
    /// The file was closed successfully.
    Released,
    /// The stream failed.
    Lost,
}

/// An append-only stream that writes to a file, returned by [`DistributedFileSystem::create`] and
/// [`DistributedFileSystem::append`].
///
/// Writes are sent in full packets. Any remainder is buffered in this process until the next write,
/// flush or close. After [`hflush`](Self::hflush), the data is in the DataNodes' page caches. After
/// [`hsync`](Self::hsync) or [`close`](Self::close), it is on their disks.
///
/// A [striped](Self::ec_policy) file is sent in full stripes, and cannot be flushed.
///
/// If the stream is dropped without being closed, the file stays open until its lease expires.
pub struct DfsOutputStream<R: Runtime> {
    dfs: DistributedFileSystem<R>,
    file: FileHandle,
    cipher: Option<FileCipher>,
    packetizer: Packetizer,
    /// Replaces `packetizer` if the file is striped.
    striper: Option<Box<Striper>>,
    packet_bytes: u32,
    cursor: BlockCursor<R>,
    /// The total length of all finished blocks.
    finished: u64,
    avoided: AvoidedNodes,
    /// Whether hsync has been called. If so, later blocks are also synced when they end.
    syncing: bool,
    /// Whether the stream failed because it got no next block. All earlier ones are then finished.
    lacks_next_block: bool,
    lease: Lease,
}

impl<R: Runtime> DfsOutputStream<R> {
    /// Writes all of `data`. This copies the data; use [`write_bytes`](Self::write_bytes) to avoid
    /// the copy.
    ///
    /// # Errors
    /// Returns the same errors as [`DfsOutputStream::write_bytes`].
    pub async fn write_all(&mut self, data: &[u8]) -> Result<(), ClientError> {
        self.write_bytes(Bytes::copy_from_slice(data)).await
    }

    /// Writes all of `data`, without copying it unless the file is encrypted.
    ///
    /// # Cancellation
    /// This future, like the flush futures, may be dropped before it completes.
    /// [`position`](Self::position) then shows how much data was accepted, and the next call
    /// continues from there.
    ///
    /// # Errors
    /// Any [`ClientError`] closes the stream, and later calls return [`ClientError::StreamClosed`].
    /// Data that was already flushed remains readable.
    ///
    /// Fails with [`FaultClass::QuotaExceeded`] if a quota has no room for the next block. The file
    /// then ends after the last finished block.
    pub async fn write_bytes(&mut self, mut data: Bytes) -> Result<(), ClientError> {
        self.check_open()?;
        loop {
            let stored = match &self.cipher {
                None => std::mem::take(&mut data),
                Some(cipher) => {
                    let plaintext = data.split_to(data.len().min(ENCRYPT_BYTES_MAX));
                    cipher.apply(self.position(), plaintext.to_vec())
                }
            };
            let outcome = self.write_inner(stored).await;
            self.invalidate_on_error(outcome)?;
            if data.is_empty() {
                return Ok(());
            }
        }
    }

    /// Returns whether the stream encrypts what it writes.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.cipher.is_some()
    }

    async fn write_inner(&mut self, mut data: Bytes) -> Result<(), ClientError> {
        if self.striper.is_some() {
            // Boxed, so that it does not enlarge the future for replicated files.
            return Box::pin(self.write_striped(data)).await;
        }
        self.finish_ending_block().await?;
        while !data.is_empty() {
            if self.block_is_full() {
                self.end_block().await?;
            }
            let remaining = self.file.block_size - self.packetizer.position();
            let mut part = data.split_to(
                data.len()
                    .min(usize::try_from(remaining).unwrap_or(usize::MAX)),
            );
            while !part.is_empty() {
                self.packetizer.fill(&mut part);
                if self.packetizer.is_full() {
                    let (pipeline, packetizer) = self.pipeline().await?;
                    if let Some(full) = packetizer.take_full() {
                        pipeline.push(full);
                    }
                    pipeline.send().await?;
                }
            }
            // If blocks are not synced automatically when they end, leave a full block open until
            // the next call, so that an hsync can still sync it.
            if self.block_is_full() && (self.syncing || self.dfs.shared.options.sync_on_close) {
                self.end_block().await?;
            }
        }
        Ok(())
    }

    fn block_is_full(&self) -> bool {
        self.packetizer.position() == self.file.block_size
    }

    /// Returns the current block's pipeline and packetizer, starting a new block if necessary.
    /// Packets are only taken from the packetizer once a pipeline exists, so dropping this future
    /// loses no data.
    async fn pipeline(&mut self) -> Result<(&mut Pipeline<R>, &mut Packetizer), ClientError> {
        let before = std::mem::replace(&mut self.cursor, BlockCursor::Between { last: None });
        let pipeline = match before {
            BlockCursor::Inside(pipeline) => pipeline,
            BlockCursor::InGroup(_) => unreachable!("a replicated file has no groups"),
            BlockCursor::BeforeFirst(first) => {
                let (dfs, file) = (self.dfs.clone(), self.file.clone());
                Box::new(Pipeline::allocated(dfs, file, first))
            }
            BlockCursor::Abandoning(_) => self.allocate(None).await?,
            BlockCursor::Between { last } => {
                self.cursor = BlockCursor::Between { last };
                match self.allocate(last).await {
                    Ok(pipeline) => pipeline,
                    Err(error) => {
                        self.lacks_next_block = true;
                        return Err(self.allocation_failed(error).await);
                    }
                }
            }
        };
        self.cursor = BlockCursor::Inside(pipeline);
        match &mut self.cursor {
            BlockCursor::Inside(pipeline) => Ok((pipeline, &mut self.packetizer)),
            _ => unreachable!("the cursor was set to Inside above"),
        }
    }

    async fn allocate(&mut self, last: Option<Block>) -> Result<Box<Pipeline<R>>, ClientError> {
        let (dfs, file) = (self.dfs.clone(), self.file.clone());
        let created = Pipeline::create(dfs, file, last, &mut self.avoided).await?;
        Ok(Box::new(created))
    }

    async fn allocation_failed(&mut self, error: ClientError) -> ClientError {
        if error.class() == Some(FaultClass::QuotaExceeded) {
            // Every earlier block is finished, so close the file instead of leaving it locked until
            // the lease expires. The quota error is the one to report.
            drop(self.complete().await);
        }
        error
    }

    /// Flushes all written data to the page cache of every DataNode in the pipeline.
    ///
    /// Once this returns, new readers can see the data. The data survives a crash of the DataNode
    /// processes, but not a power failure on all nodes. Use [`hsync`](Self::hsync) for that.
    ///
    /// # Errors
    /// Fails with [`FaultClass::Unsupported`] if the file is striped, which leaves the stream
    /// usable. Otherwise, returns the same errors as [`DfsOutputStream::write_bytes`].
    pub async fn hflush(&mut self) -> Result<(), ClientError> {
        self.ready_to_flush()?;
        let outcome = self.send_all(Flush::ToPageCaches).await;
        self.invalidate_on_error(outcome)
    }

    /// Like [`hflush`](Self::hflush), but also waits until every DataNode in the pipeline has
    /// synced the data to disk.
    ///
    /// If [`sync_on_close`](crate::ClientOptions::sync_on_close) (`client.sync_on_close`) is off,
    /// blocks that were finished before the first hsync are not synced. This matches HDFS
    /// (HDFS-744).
    ///
    /// # Errors
    /// Returns the same errors as [`DfsOutputStream::hflush`].
    pub async fn hsync(&mut self) -> Result<(), ClientError> {
        self.ready_to_flush()?;
        let outcome = self.send_all(Flush::ToDisks).await;
        self.invalidate_on_error(outcome)
    }

    /// Like [`hsync`](Self::hsync), but can also record the length on the NameNode or end the
    /// current block, depending on `options`.
    ///
    /// # Errors
    /// Returns the same errors as [`DfsOutputStream::hflush`].
    pub async fn hsync_with(&mut self, options: SyncOptions) -> Result<(), ClientError> {
        self.ready_to_flush()?;
        let outcome = async {
            self.send_all(Flush::ToDisks).await?;
            if options.update_length {
                self.record_length().await?;
            }
            if options.end_block {
                self.end_block().await?;
            }
            Ok(())
        }
        .await;
        self.invalidate_on_error(outcome)
    }

    async fn send_all(&mut self, flush: Flush) -> Result<(), ClientError> {
        self.syncing |= flush == Flush::ToDisks;
        self.finish_ending_block().await?;
        self.push_partial_packet().await?;
        match &mut self.cursor {
            BlockCursor::Inside(pipeline) => pipeline.flush(flush).await,
            // Abandon the preallocated block. Readers cannot determine the length of a file that
            // has a block with no replicas.
            _ => self.abandon_first_block().await,
        }
    }

    /// Pushes any buffered bytes to the pipeline as a partial packet.
    async fn push_partial_packet(&mut self) -> Result<(), ClientError> {
        if self.packetizer.unsent() > 0 {
            let (pipeline, packetizer) = self.pipeline().await?;
            if let Some(rest) = packetizer.flush() {
                pipeline.push(rest);
            }
        }
        Ok(())
    }

    /// Reports the current length of the last block to the NameNode.
    async fn record_length(&mut self) -> Result<(), ClientError> {
        let length = match &self.cursor {
            BlockCursor::Inside(_) => self.packetizer.position(),
            BlockCursor::Between { last: Some(last) } => last.length,
            _ => return Ok(()),
        };
        self.file.report_length(&self.dfs, Some(length)).await
    }

    /// Completes an `end_block` call that was canceled partway through, if there is one.
    async fn finish_ending_block(&mut self) -> Result<(), ClientError> {
        match &self.cursor {
            BlockCursor::Inside(pipeline) if pipeline.is_ending() => self.end_block().await,
            _ => Ok(()),
        }
    }

    /// Finishes the current block, if there is one.
    async fn end_block(&mut self) -> Result<(), ClientError> {
        if self.striper.is_some() {
            return Box::pin(self.end_group()).await;
        }
        let length = self.packetizer.position();
        if length == 0 && !matches!(self.cursor, BlockCursor::Inside(_)) {
            return Ok(());
        }
        self.push_partial_packet().await?;
        let durable = self.syncing;
        let (pipeline, _) = self.pipeline().await?;
        pipeline.finish(length, durable).await?;
        let (block, failed) = (pipeline.block(), pipeline.bad_nodes().to_vec());
        self.cursor = BlockCursor::Between { last: Some(block) };
        let now = self.dfs.shared.runtime.now();
        self.avoided.handle_failed(now, &failed);
        self.finished += length;
        self.packetizer = Packetizer::new(self.file.bytes_per_checksum, self.packet_bytes);
        Ok(())
    }

    /// Flushes any remaining data and closes the file.
    ///
    /// Returns once the NameNode knows of enough finalized replicas of every block
    /// (`namenode.min_replication` and `namenode.min_write_replicas`). By then the blocks are durable on their DataNodes, unless
    /// [`sync_on_close`](crate::ClientOptions::sync_on_close) is off.
    ///
    /// # Errors
    /// Returns [`ClientError::NotClosed`] if the replicas are not reported in time, and otherwise
    /// the same errors as [`DfsOutputStream::write_bytes`].
    pub async fn close(&mut self) -> Result<(), ClientError> {
        self.finish_blocks().await?;
        let outcome = self.complete().await;
        self.invalidate_on_error(outcome)?;
        self.invalidate();
        self.lease = Lease::Released;
        Ok(())
    }

    /// Closes the file at `length`, where this stream began to append. Other writers have to wait
    /// for the truncation of its last block.
    ///
    /// # Errors
    /// Fails if the pipeline is broken, or if another writer has taken the file over. The file then
    /// keeps some of the appended bytes.
    pub async fn undo_append(&mut self, length: u64) -> Result<(), ClientError> {
        let path = inode_path(self.file.inode);
        let finished = self.finish_blocks().await;
        let can_close = finished.is_ok() || self.lacks_next_block;
        // A close that seemed to fail may have succeeded.
        if !can_close && !self.dfs.is_file_closed(&path).await? {
            return finished;
        }
        let last = self.last_block();
        let request = Request::UndoAppend { path, last, length };
        let outcome = self.call_closing(request).await.map(drop);
        if can_close && matches!(outcome, Err(ClientError::Fault(_))) {
            // The NameNode may be too old for this call, and the file must not stay locked.
            drop(self.complete().await);
        }
        self.invalidate();
        outcome
    }

    /// Does the part of closing the file that involves the DataNodes.
    async fn finish_blocks(&mut self) -> Result<(), ClientError> {
        self.check_open()?;
        let outcome = async {
            self.end_block().await?;
            self.abandon_first_block().await
        }
        .await;
        self.invalidate_on_error(outcome)
    }

    /// Abandons the preallocated first block of an empty file. If this future is dropped, the
    /// stream cannot tell whether the block still belongs to the file. The block is therefore
    /// marked as unusable before the call is sent.
    async fn abandon_first_block(&mut self) -> Result<(), ClientError> {
        let block = match &self.cursor {
            BlockCursor::BeforeFirst(first) => first.block,
            BlockCursor::Abandoning(block) => *block,
            BlockCursor::Between { .. } | BlockCursor::Inside(_) | BlockCursor::InGroup(_) => {
                return Ok(());
            }
        };
        self.cursor = BlockCursor::Abandoning(block);
        self.file.abandon(&self.dfs, block).await?;
        self.cursor = BlockCursor::Between { last: None };
        Ok(())
    }

    async fn complete(&mut self) -> Result<(), ClientError> {
        let request = Request::Complete {
            path: self.file.path.clone(),
            inode: self.file.inode,
            last: self.last_block(),
        };
        match self.call_closing(request).await? {
            Response::Flag { .. } => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Repeats a call that closes the file until the NameNode knows of the last block's replicas.
    async fn call_closing(&mut self, request: Request) -> Result<Response, ClientError> {
        let shared = &self.dfs.shared;
        let started = shared.runtime.now();
        let mut wait_ms = CLOSE_WAIT_MIN_MS;
        loop {
            match self.dfs.call(request.clone()).await? {
                Response::Flag { value: false } => {}
                response => return Ok(response),
            }
            let now = shared.runtime.now();
            let waited_ms = now.ms_since(started);
            if waited_ms >= shared.options.close_timeout_ms {
                return Err(ClientError::NotClosed {
                    path: self.file.path.clone(),
                    waited_ms,
                });
            }
            shared.runtime.sleep_until(now.after_ms(wait_ms)).await;
            wait_ms = (wait_ms * 2).min(CLOSE_WAIT_MAX_MS);
        }
    }

    /// Returns the offset at which the next write starts. For an append, this includes the file's
    /// original length.
    #[must_use]
    pub fn position(&self) -> u64 {
        match &self.striper {
            Some(striper) => self.finished + striper.position(),
            None => self.finished + self.packetizer.position(),
        }
    }

    /// Returns the names of the DataNodes that are receiving the current block, or an empty list
    /// between blocks.
    ///
    /// After a flush, these are the nodes that have the block's data. Similar to
    /// `getCurrentBlockReplication` in HDFS.
    #[must_use]
    pub fn pipeline_nodes(&self) -> Vec<String> {
        let nodes = match &self.cursor {
            BlockCursor::Inside(pipeline) => pipeline.nodes(),
            BlockCursor::InGroup(group) => {
                return group.nodes().map(|node| node.name.clone()).collect();
            }
            _ => &[],
        };
        nodes.iter().map(|node| node.name.clone()).collect()
    }

    /// Returns the file's path, inode and last block as known to this stream, for use with
    /// [`DistributedFileSystem::discard`].
    ///
    /// This also works after the stream has been closed or has failed.
    #[must_use]
    pub fn written_file(&self) -> WrittenFile {
        WrittenFile {
            path: self.file.path.clone(),
            inode: self.file.inode,
            last: self.last_block(),
        }
    }

    fn last_block(&self) -> Option<Block> {
        match &self.cursor {
            BlockCursor::Between { last } => *last,
            BlockCursor::BeforeFirst(first) => Some(first.block),
            BlockCursor::Abandoning(block) => Some(*block),
            BlockCursor::Inside(pipeline) => Some(pipeline.block()),
            BlockCursor::InGroup(group) => group.last_block(),
        }
    }

    /// Returns whether [`close`](Self::close) has succeeded.
    pub(crate) fn is_closed(&self) -> bool {
        matches!(self.lease, Lease::Released)
    }

    fn check_open(&mut self) -> Result<(), ClientError> {
        let path = self.file.path.clone();
        match &self.lease {
            Lease::Held(writer) if writer.is_newest() => Ok(()),
            Lease::Held(_) => {
                self.invalidate();
                let message = format!(
                    "{path}: this stream lost its lease, and another stream of the same client is now writing the file"
                );
                Err(Fault::new(FaultClass::LeaseExpired, message).into())
            }
            Lease::Released | Lease::Lost => Err(ClientError::StreamClosed { path }),
        }
    }

    fn invalidate_on_error(&mut self, outcome: Result<(), ClientError>) -> Result<(), ClientError> {
        if outcome.is_err() {
            self.invalidate();
        }
        outcome
    }

    /// Marks the stream as unusable and aborts its pipeline.
    fn invalidate(&mut self) {
        self.lease = Lease::Lost;
        if let BlockCursor::Inside(pipeline) = &mut self.cursor {
            pipeline.abort();
        }
        let last = self.last_block();
        self.cursor = BlockCursor::Between { last };
    }
}

impl<R: Runtime> Drop for DfsOutputStream<R> {
    fn drop(&mut self) {
        self.invalidate();
    }
}
