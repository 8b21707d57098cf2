//! Append, truncate and concat, and recovery of files whose writer is gone.

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use crate::options::{AppendOptions, KeepStamp};
use crate::output::DfsOutputStream;
use hadal_env::Runtime;
use hadal_proto::client::{Request, Response};
use hadal_proto::inode_path;

/// First wait between two checks whether a file is closed.
const WAIT_MIN_MS: u64 = 20;
/// Longest wait between two such checks.
const WAIT_MAX_MS: u64 = 1_000;

impl<R: Runtime> DistributedFileSystem<R> {
    /// Opens a closed file for appending.
    ///
    /// # Errors
    /// [`ClientError`]; [`crate::FaultClass::AlreadyBeingCreated`] while another stream writes it, of this client or
    /// another. If that writer is gone, [`recover_lease`](Self::recover_lease) closes the file. The library does so
    /// itself for dropped or failed streams of this client.
    pub async fn append(
        &self,
        path: &str,
        options: &AppendOptions,
    ) -> Result<DfsOutputStream<R>, ClientError> {
        DfsOutputStream::append(self.clone(), path, options, None).await
    }

    /// As [`append`](Self::append), but leaves the new generation stamp to the DataNodes.
    ///
    /// # Errors
    /// As [`append`](Self::append).
    #[doc(hidden)]
    pub async fn append_keeping_stamp(
        &self,
        path: &str,
        keep: KeepStamp,
    ) -> Result<DfsOutputStream<R>, ClientError> {
        DfsOutputStream::append(self.clone(), path, &AppendOptions::default(), Some(keep)).await
    }

    /// Cuts a closed file to `length` bytes. Returns `false` if its last block has to be recovered to the new length
    /// first: the file cannot be changed until [`is_file_closed`](Self::is_file_closed).
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn truncate(&self, path: &str, length: u64) -> Result<bool, ClientError> {
        let request = Request::Truncate {
            path: path.into(),
            length,
        };
        match self.call_opening(request).await?.0.response {
            Response::Flag { value } => Ok(value),
            other => Err(unexpected(&other)),
        }
    }

    /// As [`truncate`](Self::truncate), but waits up to `limit_ms` for the recovery. Returns `false` if it takes
    /// longer.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn truncate_and_wait(
        &self,
        path: &str,
        length: u64,
        limit_ms: u64,
    ) -> Result<bool, ClientError> {
        let file = &self.by_number(path).await?;
        Ok(self.truncate(file, length).await? || self.wait_until_closed(file, limit_ms).await?)
    }

    /// Moves the blocks of `sources`, in order, to the end of `target`, and removes the sources.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn concat(&self, target: &str, sources: &[String]) -> Result<(), ClientError> {
        let request = Request::Concat {
            target: target.into(),
            sources: sources.to_vec(),
        };
        call!(self, request, Response::Done => ())
    }

    /// Whether nobody has the file open for writing.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn is_file_closed(&self, path: &str) -> Result<bool, ClientError> {
        call!(self, Request::IsFileClosed { path: path.into() }, Response::Flag { value } => value)
    }

    /// Takes the lease of a file from its writer and waits up to `limit_ms` until the file is closed. Returns `false`
    /// if it takes longer. The file then has at least the bytes that the writer had flushed.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn recover_lease_and_wait(
        &self,
        path: &str,
        limit_ms: u64,
    ) -> Result<bool, ClientError> {
        let file = &self.by_number(path).await?;
        Ok(self.recover_lease(file).await? || self.wait_until_closed(file, limit_ms).await?)
    }

    /// The path by inode number of what is at `path` now. It still names this file if another one takes its path
    /// meanwhile.
    async fn by_number(&self, path: &str) -> Result<String, ClientError> {
        Ok(inode_path(self.file_status(path).await?.inode))
    }

    async fn wait_until_closed(&self, path: &str, limit_ms: u64) -> Result<bool, ClientError> {
        let runtime = &self.shared.runtime;
        let deadline = runtime.now().after_ms(limit_ms);
        let mut wait_ms = WAIT_MIN_MS;
        while runtime.now() < deadline {
            runtime
                .sleep_until(runtime.now().after_ms(wait_ms).min(deadline))
                .await;
            if self.is_file_closed(path).await? {
                return Ok(true);
            }
            wait_ms = (wait_ms * 2).min(WAIT_MAX_MS);
        }
        Ok(false)
    }
}
