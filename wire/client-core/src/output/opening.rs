//! Opens an output stream, either on a new file or at the end of an existing one.

use super::{BlockCursor, DfsOutputStream, Lease};
use crate::dfs::{DistributedFileSystem, unexpected};
use crate::encryption::FileCipher;
use crate::error::ClientError;
use crate::file_handle::FileHandle;
use crate::input::DfsInputStream;
use crate::options::{AppendOptions, CreateOptions, KeepStamp};
use crate::pipeline::Pipeline;
use crate::writers::OpenWriter;
use bytes::Bytes;
use hadal_datastream::{AvoidedNodes, Packetizer, Striper};
use hadal_env::Runtime;
use hadal_proto::Fault;
use hadal_proto::client::{FileStatus, LocatedBlock, Request, Response};

/// The pause between attempts to read the end of a block from hung disks.
const RETRY_MS: u64 = 500;

/// Returns whether a DataNode has reported a hung volume. The errors of a read keep only its text.
fn is_hung(error: &ClientError) -> bool {
    error.to_string().contains(" is hung")
}

/// Returns a block's chunk size, and the bytes after its last chunk boundary.
async fn read_end<R: Runtime>(
    reader: &mut DfsInputStream<R>,
    located: &LocatedBlock,
    is_readable: bool,
) -> Result<(Option<u32>, Bytes), ClientError> {
    let length = located.block.length;
    if is_readable || length == 0 {
        return reader.last_chunk().await;
    }
    // DataNodes skip the bytes that they already have, so zeros can stand in for them.
    let chunk = reader.chunk_size(located).await?;
    let zeros = vec![0; (length % u64::from(chunk)) as usize];
    Ok((Some(chunk), zeros.into()))
}

impl<R: Runtime> DfsOutputStream<R> {
    pub(crate) async fn create(
        dfs: DistributedFileSystem<R>,
        path: &str,
        options: &CreateOptions,
    ) -> Result<Self, ClientError> {
        let defaults = dfs.server_defaults().await?;
        let file = *options.to_wire(&defaults);
        let request = Request::Create {
            path: path.into(),
            permission: options.permission,
            unmasked: options.unmasked,
            overwrite: options.overwrite,
            must_exist: options.must_exist,
            create_parent: options.create_parent,
            replication: file.replication,
            block_size: file.block_size,
            first_block: options.first_block,
            writer_host: dfs.shared.namenodes.host(),
            storage_policy: None,
            ec_policy: file.ec_policy,
        };
        let (mut stream, status) = Self::call_create(dfs, path, request).await?;
        if let Err(error) = stream.obtain_key(&status).await {
            // An empty file would look like a finished upload, and would block a retry.
            let file = stream.written_file();
            if let Err(cause) = stream.dfs.discard(&file).await {
                tracing::warn!("failed to remove the empty file {path}: {cause}");
            }
            return Err(error);
        }
        Ok(stream)
    }

    /// Makes a call that creates a file, and returns its stream, which has no cipher yet.
    pub(super) async fn call_create(
        dfs: DistributedFileSystem<R>,
        path: &str,
        request: Request,
    ) -> Result<(Self, FileStatus), ClientError> {
        let defaults = dfs.server_defaults().await?;
        let (reply, opening) = dfs.call_opening(request).await?;
        let (status, block) = match reply.response {
            Response::Created { status, block } => (status, block),
            other => return Err(unexpected(&other)),
        };
        let file = FileHandle::new(path, &status, defaults);
        let writer = opening.opened(file.inode, reply.txid);
        let cursor = match block {
            None => BlockCursor::Between { last: None },
            Some(first) if first.locations.is_empty() => BlockCursor::Abandoning(first.block),
            Some(first) => BlockCursor::BeforeFirst(first),
        };
        Ok((Self::opened(dfs, file, writer, cursor, 0), *status))
    }

    pub(crate) async fn append(
        dfs: DistributedFileSystem<R>,
        path: &str,
        options: &AppendOptions,
        keep: Option<KeepStamp>,
    ) -> Result<Self, ClientError> {
        let defaults = dfs.server_defaults().await?;
        let request = Request::Append {
            path: path.into(),
            new_block: options.new_block,
            writer_host: dfs.shared.namenodes.host(),
        };
        let (reply, opening) = dfs.call_opening(request).await?;
        let (reopened, last, status, is_readable) = match reply.response {
            Response::Appended {
                reopened,
                last,
                status,
                is_readable,
            } => (reopened, last, status, is_readable),
            other => return Err(unexpected(&other)),
        };
        let file = FileHandle::new(path, &status, defaults);
        let finished = reopened
            .as_ref()
            .map_or(status.length, |block| block.offset);
        let writer = opening.opened(file.inode, reply.txid);
        let mut stream = Self::opened(dfs, file, writer, BlockCursor::Between { last }, finished);
        if let Some(block) = reopened {
            let outcome = stream.reopen(block, is_readable, keep).await;
            if outcome.is_err() && keep == Some(KeepStamp::OrClose) {
                // Ignore any error from closing the file, so that the caller sees the original
                // append error.
                drop(stream.complete().await);
            }
            stream.invalidate_on_error(outcome)?;
        }
        stream.obtain_key(&status).await?;
        Ok(stream)
    }

    /// Sets up the cipher if the file needs one. If that fails, closes the file, so that it is not
    /// locked until the lease expires.
    async fn obtain_key(&mut self, status: &FileStatus) -> Result<(), ClientError> {
        let Some(encryption) = &status.encryption else {
            return Ok(());
        };
        let cipher = FileCipher::fetch(&self.dfs, &self.file.path, encryption).await;
        if cipher.is_err() {
            // The missing key is the error to report. Boxed, to keep the usual future small.
            drop(Box::pin(self.close()).await);
        }
        self.cipher = Some(cipher?);
        Ok(())
    }

    /// Resumes writing a partial block. Its last chunk is resent along with the new bytes, because
    /// each chunk has a single checksum.
    async fn reopen(
        &mut self,
        located: LocatedBlock,
        is_readable: bool,
        keep: Option<KeepStamp>,
    ) -> Result<(), ClientError> {
        let length = located.block.length;
        let mut file = self.file.clone();
        let runtime = self.dfs.shared.runtime.clone();
        let deadline = runtime.now().after_ms(Fault::PAUSED_DISKS_WAIT_MS);
        let (chunk, tail) = loop {
            let mut reader = DfsInputStream::for_block(self.dfs.clone(), &file, located.clone());
            let error = match read_end(&mut reader, &located, is_readable).await {
                Ok(end) => break end,
                Err(error) => error,
            };
            // Unlike a reader, a writer waits for replicas whose disks have paused together. A read
            // does not report the error of every replica, so ask them again.
            let is_paused = is_hung(&error)
                || (matches!(error, ClientError::BlockMissing { .. })
                    && (reader.chunk_size(&located).await).is_err_and(|it| is_hung(&it)));
            if !is_paused || runtime.now() >= deadline {
                return Err(error);
            }
            runtime.sleep_until(runtime.now().after_ms(RETRY_MS)).await;
        };
        if let Some(chunk) = chunk {
            // Keep the chunk size that the block was written with.
            file.bytes_per_checksum = chunk;
        }
        self.packetizer =
            Packetizer::resume(file.bytes_per_checksum, self.packet_bytes, length, tail);
        let pipeline = Pipeline::reopen(self.dfs.clone(), file, located, keep).await?;
        self.cursor = BlockCursor::Inside(Box::new(pipeline));
        Ok(())
    }

    /// Creates the stream for a file that the NameNode has just opened. `finished` is the number of
    /// bytes that precede the block to be written.
    fn opened(
        dfs: DistributedFileSystem<R>,
        file: FileHandle,
        writer: OpenWriter,
        cursor: BlockCursor<R>,
        finished: u64,
    ) -> Self {
        let packet_bytes = dfs.shared.options.packet_bytes;
        Self {
            packetizer: Packetizer::new(file.bytes_per_checksum, packet_bytes),
            striper: file
                .ec_policy
                .map(|policy| Box::new(Striper::new(policy, file.block_size))),
            dfs,
            file,
            cipher: None,
            packet_bytes,
            cursor,
            finished,
            avoided: AvoidedNodes::default(),
            syncing: false,
            lacks_next_block: false,
            lease: Lease::Held(writer),
        }
    }
}
