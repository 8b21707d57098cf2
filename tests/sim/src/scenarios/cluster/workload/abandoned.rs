//! Abandons open files after a flush, as if the writer had disappeared. Sometimes the writer also
//! leaves unacknowledged bytes in flight, which a reader may already have seen.

use super::super::durability::FinalFault;
use super::super::model::content;
use super::super::nodes::{BLOCK_BYTES, wait_ms};
use super::{Client, Stream, check_bytes};
use crate::node::NodeId;
use crate::report::Invariant;
use futures_util::future::select;
use hadal_proto::client::{Request, Response};
use std::pin::pin;

/// How long to allow for a flush to reach the first node in the pipeline.
const FLUSH_MS: u64 = 200;
/// The number of attempts to recover a file's lease immediately, and the delay between attempts.
const RECOVER_ATTEMPTS: u32 = 40;
const RECOVER_PAUSE_MS: u64 = 500;

impl Client {
    /// Abandons a file after a flush.
    ///
    /// Sometimes the writer first writes more data, which reaches only the first node in the
    /// pipeline. A reader then reads the file, and the lease is recovered immediately. Every byte
    /// that the reader saw must survive.
    pub(super) async fn leave_open(&mut self, id: usize, path: &str, stream: Stream, written: u64) {
        self.ctx.handle.count("files left open", 1);
        let block_remaining = BLOCK_BYTES - written % BLOCK_BYTES;
        if written.is_multiple_of(BLOCK_BYTES) || self.rng.chance(1, 2) {
            return;
        }
        let cut = if self.rng.chance(1, 2) {
            self.cut_pipeline(&stream)
        } else {
            None
        };
        let extra_len = self.rng.range(1, block_remaining);
        let is_cut = cut.is_some();
        // The lease holder can release its own lease with a dedicated call. Test both that call and
        // regular lease recovery.
        let request = if self.rng.chance(1, 2) {
            let inode = stream.written_file().inode;
            Request::ReleaseLease { inode }
        } else {
            Request::RecoverLease { path: path.into() }
        };
        self.write_and_read_back(
            id,
            path,
            stream,
            (written, extra_len, block_remaining),
            is_cut,
        )
        .await;
        if let Some((first, second)) = cut {
            // Resetting the connections also drops the data in flight between the two nodes.
            self.ctx.handle.reset_connections(first, second);
            self.ctx.handle.heal_between(first, second);
            self.recover(id, path, &request).await;
        }
    }

    /// Cuts the link between the first two nodes in the pipeline.
    fn cut_pipeline(&self, stream: &Stream) -> Option<(NodeId, NodeId)> {
        let nodes = stream.pipeline_nodes();
        let mut nodes = nodes.iter().filter_map(|name| self.ctx.handle.node(name));
        let cut = nodes.next().zip(nodes.next());
        if let Some((first, second)) = cut {
            self.ctx
                .handle
                .count("pipelines cut after the first node", 1);
            self.ctx.handle.cut(first, second);
        }
        cut
    }

    /// Writes bytes whose flush cannot be acknowledged, then reads the file with a new reader.
    async fn write_and_read_back(
        &mut self,
        id: usize,
        path: &str,
        mut stream: Stream,
        (written, extra_len, block_remaining): (u64, u64, u64),
        flushes: bool,
    ) {
        let number = self.file(id, |file| {
            file.written = written + extra_len;
            file.number
        });
        let before = stream.pipeline_nodes();
        let result = stream.write_all(&content(number, written, extra_len)).await;
        if self.write_failed(path, "write", result)
            || extra_len == block_remaining
            || stream.pipeline_nodes() != before
        {
            // The write went to a different pipeline, or never reached a pipeline.
            self.file(id, |file| file.witness.is_last = false);
            return;
        }
        if flushes {
            // The flush cannot complete, so abandon it after a short wait.
            let timeout = wait_ms(&self.env, FLUSH_MS);
            select(pin!(stream.hflush()), pin!(timeout)).await;
        }
        if let Some(seen) = self.check_flushed_bytes_visible(id, path).await
            && stream.pipeline_nodes() == before
        {
            self.file(id, |file| file.seen = seen);
        }
    }

    /// Closes the file through lease recovery, if the current faults allow it, and checks the
    /// surviving contents.
    async fn recover(&self, id: usize, path: &str, request: &Request) {
        self.file(id, |file| file.witness.may_skip_members = true);
        for _ in 0..RECOVER_ATTEMPTS {
            if self.ctx.is_quiet() {
                return;
            }
            if let Ok(Response::Flag { value: true }) = self.dfs.call(request.clone()).await {
                break;
            }
            wait_ms(&self.env, RECOVER_PAUSE_MS).await;
        }
        let read = async {
            let is_closed = self.dfs.is_file_closed(path).await?;
            let bytes = self.dfs.open(path).await?.read_to_end().await?;
            Ok::<_, hadal_client_core::ClientError>((is_closed, bytes))
        };
        let Ok((true, bytes)) = read.await else {
            return;
        };
        self.ctx
            .handle
            .count("abandoned files recovered immediately", 1);
        let file = self.file(id, |file| file.clone());
        if let Err(message) = check_bytes(path, &file, &bytes) {
            self.violate(Invariant::P5, &message);
        }
        // It is safe to compute the guarantee this late, because a node that has kept running until
        // now was also running when the lease was recovered.
        let guaranteed = file.guaranteed_after_recovery(&self.ctx.handle, &FinalFault::default());
        let recovered_len = bytes.len() as u64;
        if recovered_len < guaranteed {
            let message = format!(
                "{path} has {recovered_len} bytes after its lease was recovered, but {guaranteed} are guaranteed ({} flushed, {} synced, {} seen): {:?}",
                file.flushed, file.synced, file.seen, file.witness
            );
            self.violate(Invariant::P4, &message);
        }
    }

    /// Checks that a new reader sees all flushed bytes if its read succeeds (P4). Returns the
    /// number of bytes read.
    pub(super) async fn check_flushed_bytes_visible(&self, id: usize, path: &str) -> Option<u64> {
        let file = self.tree().entry(id).file.clone()?;
        let read = async { self.dfs.open(path).await?.read_to_end().await };
        let bytes = match read.await {
            Ok(bytes) => bytes,
            Err(error) => {
                tracing::info!("cannot read open file {path}: {error}");
                self.ctx.handle.count("reads of open files failed", 1);
                return None;
            }
        };
        self.ctx.handle.count("reads of open files", 1);
        if let Err(message) = check_bytes(path, &file, &bytes) {
            self.violate(Invariant::P5, &message);
        }
        let seen = bytes.len() as u64;
        let guaranteed = file.guaranteed(&self.ctx.handle, &FinalFault::default());
        if seen < guaranteed {
            let message =
                format!("{path}: a reader sees {seen} bytes, but {guaranteed} are guaranteed");
            self.violate(Invariant::P4, &message);
        }
        Some(seen)
    }
}
