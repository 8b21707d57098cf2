//! Writes the only block of a small file as part of a batch.

use super::{BlockCursor, DfsOutputStream};
use crate::batches::{self, Outcome};
use crate::checksum;
use crate::error::ClientError;
use hadal_datastream::Packetizer;
use hadal_env::Runtime;
use hadal_proto::transfer::{BATCHED_BLOCK_MAX, BatchedBlock};
use hadal_types::Block;

impl<R: Runtime> DfsOutputStream<R> {
    /// Tries to store a file that is small, and of which nothing has been sent. If that fails, the
    /// stream still has the bytes, and sends them through a pipeline of its own.
    pub(super) async fn write_in_batch(&mut self) -> Result<(), ClientError> {
        self.check_open()?;
        let outcome = self.try_batch().await;
        self.invalidate_on_error(outcome)
    }

    async fn try_batch(&mut self) -> Result<(), ClientError> {
        let length = self.packetizer.unsent();
        if matches!(self.cursor, BlockCursor::Abandoning(_)) {
            // Otherwise, the NameNode would take the next allocation for a retry of this one.
            return self.abandon_first_block().await;
        }
        let BlockCursor::BeforeFirst(first) = &self.cursor else {
            return Ok(());
        };
        if self.striper.is_some() || !(1..=BATCHED_BLOCK_MAX).contains(&length) {
            return Ok(());
        }
        let (first, data) = (first.clone(), self.packetizer.pieces().to_vec());
        let block = Block {
            length: length as u64,
            ..first.block
        };
        let batched = BatchedBlock {
            block,
            targets: first.locations.clone(),
            token: first.token.clone(),
            checksums: checksum::compute(&data, self.file.bytes_per_checksum as usize),
        };
        // If this future is dropped, the DataNodes may or may not have the block.
        self.cursor = BlockCursor::Abandoning(first.block);
        let (shared, client) = (&self.dfs.shared, self.dfs.client_id());
        match batches::write(shared, client, &self.file, (batched, data)).await {
            Outcome::Stored => {
                self.cursor = BlockCursor::Between { last: Some(block) };
                self.finished += block.length;
                self.packetizer = Packetizer::new(self.file.bytes_per_checksum, self.packet_bytes);
            }
            Outcome::NotSent => self.cursor = BlockCursor::BeforeFirst(first),
            Outcome::Failed => self.abandon_first_block().await?,
        }
        Ok(())
    }
}
