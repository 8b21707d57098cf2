//! Reads several blocks of a file at once.
//!
//! Each block has an ordinary stream, which handles failures, striping and short-circuit reads.
//! The streams spread over the client's sockets, and run in tasks, so that decrypting, verifying
//! and decoding all use several cores. A task ends after one part, and its stream continues only
//! when the caller takes that part. Memory use therefore does not depend on the block size.

use super::Operation;
use super::streams::Reader;
use crate::budget::Reservation;
use crate::error::ClientError;
use bytes::Bytes;
use std::panic::resume_unwind;
use tokio::task::JoinSet;
use tracing::Instrument;

/// Consecutive bytes of a file, typically 1 MiB or one stripe.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Part {
    /// The position of the first byte in the file.
    pub offset: u64,
    /// The bytes, in the buffers in which they arrived. A buffer can be as small as a datagram.
    pub pieces: Vec<Bytes>,
}

/// The order in which a caller accepts the parts of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    /// By offset. Blocks are read one at a time.
    Sequential,
    /// As they arrive. Up to `client.parallel_blocks` blocks are read at once.
    Any,
}

/// Returns every byte of a stream exactly once. Dropping it cancels the reads in progress.
pub struct PartReader {
    /// The blocks that have not been started.
    rest: Reader,
    order: Order,
    tasks: JoinSet<Result<(Part, Reader), ClientError>>,
    /// One for each block in progress except the first, which never waits for memory.
    reservations: Vec<Reservation>,
}

impl PartReader {
    /// Reads from the position of `reader` to its end.
    #[must_use]
    pub fn new(reader: Reader, order: Order) -> Self {
        Self {
            rest: reader,
            order,
            tasks: JoinSet::new(),
            reservations: Vec::new(),
        }
    }

    /// Returns the next part and the reader for the others, or `None` at the end. An error consumes
    /// the reader, so that a caller cannot mistake the remaining blocks for the whole file.
    ///
    /// # Errors
    /// Fails like [`Reader::read_chunk`].
    pub fn next_part(mut self) -> Operation<'static, Option<(Part, Self)>> {
        Box::pin(async move {
            while self.rest.position() < self.rest.length() && self.admit() {
                let block = self.rest.0.split_block().await?;
                self.spawn(Reader::new(block));
            }
            let Some(joined) = self.tasks.join_next().await else {
                return Ok(None);
            };
            let (part, block) = joined.map_err(|error| match error.try_into_panic() {
                Ok(panic) => resume_unwind(panic),
                Err(_) => ClientError::Setup("the tokio runtime shut down during a read".into()),
            })??;
            if block.position() < block.length() {
                self.spawn(block);
            } else {
                self.reservations.pop();
            }
            Ok(Some((part, self)))
        })
    }

    fn admit(&mut self) -> bool {
        let running = self.tasks.len();
        if running > 0 && self.order == Order::Any {
            let memory = self.rest.0.admit_extra_block(running);
            self.reservations.extend(memory);
        }
        self.reservations.len() == running
    }

    fn spawn(&mut self, mut block: Reader) {
        let read = async move {
            let offset = block.position();
            let pieces = block.0.read_pieces().await?;
            Ok((Part { offset, pieces }, block))
        };
        self.tasks.spawn(read.in_current_span());
    }
}
