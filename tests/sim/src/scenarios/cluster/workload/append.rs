//! Appends to closed files. An append either bumps the generation stamp, as Hadoop's Java client
//! does, or keeps it.

use super::super::durability::Witness;
use super::super::model::content;
use super::super::nodes::BLOCK_BYTES;
use super::{Client, FILE_BYTES_MAX, Stream};
use hadal_client_core::{AppendOptions, KeepStamp};

impl Client {
    pub(super) async fn append(&mut self) {
        let Some(id) = self.random_closed_file() else {
            return;
        };
        if self.file(id, |file| file.written >= FILE_BYTES_MAX) {
            return;
        }
        let path = self.tree().path(id);
        let keep = match self.rng.below(3) {
            0 => None,
            1 => Some(KeepStamp::OrRecover),
            _ => Some(KeepStamp::OrClose),
        };
        let new_block = keep.is_none() && self.rng.chance(1, 4);
        self.tree_mut().entry_mut(id).attributes.touch();
        let mut witness = Witness::before(&self.ctx.handle, &self.ctx.datanodes.borrow());
        witness.is_last = false;
        let old_len = self.file(id, |file| {
            file.reopen();
            file.witness = witness;
            file.has_short_blocks |= new_block;
            file.written
        });
        let work = async {
            match keep {
                None => self.dfs.append(&path, &AppendOptions { new_block }).await,
                Some(keep) => self.dfs.append_keeping_stamp(&path, keep).await,
            }
        };
        let description =
            format!("append to {path} at {old_len}, keeping the generation stamp: {keep:?}");
        let Some(stream) = self.expect_success(description, work).await else {
            return;
        };
        if keep.is_some() && !stream.pipeline_nodes().is_empty() {
            self.ctx
                .handle
                .count("appends that keep the generation stamp", 1);
        }
        // The checks for open files expect every block except the last to be full, so always close
        // a file that has short blocks.
        if self.file(id, |file| file.has_short_blocks) {
            return self.write_and_close(id, &path, stream).await;
        }
        let extra_len = match self.rng.below(3) {
            0 => return self.flush_and_leave(id, &path, stream).await,
            1 => self.rng.below(2),
            _ => self.rng.below(BLOCK_BYTES),
        };
        self.write_up_to(id, &path, stream, old_len + extra_len)
            .await;
    }

    /// Appends between 1 and `max_len` bytes to a file's model and returns them.
    fn extend_model(&mut self, id: usize, max_len: u64) -> Vec<u8> {
        let extra_len = self.rng.range(1, max_len);
        self.file(id, |file| {
            file.written += extra_len;
            content(file.number, file.written - extra_len, extra_len)
        })
    }

    async fn write_and_close(&mut self, id: usize, path: &str, mut stream: Stream) {
        let bytes = self.extend_model(id, BLOCK_BYTES);
        let work = async {
            stream.write_all(&bytes).await?;
            stream.close().await
        };
        let description = format!("write {} bytes to {path} and close it", bytes.len());
        if self.expect_success(description, work).await.is_some() {
            self.file(id, |file| file.closed = true);
            self.read_file(id).await;
        }
    }

    /// Flushes a few bytes and abandons the file. The NameNode knows only the old length, so it
    /// cannot tell from the length alone that a replica missed the append.
    async fn flush_and_leave(&mut self, id: usize, path: &str, mut stream: Stream) {
        let bytes = self.extend_model(id, 2_000);
        let result = stream.write_all(&bytes).await;
        if !self.write_failed(path, "write", result) && self.flush(id, path, &mut stream).await {
            self.check_flushed_bytes_visible(id, path).await;
            let written = self.file(id, |file| file.written);
            self.leave_open(id, path, stream, written).await;
        }
    }
}
