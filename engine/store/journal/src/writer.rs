//! Group commit: combines many batches into one durable write.

use crate::header::HEADER_LEN;
use crate::journal::Journal;
use crate::lock::Guard;
use crate::recent::Recent;
use crate::scan::{Entry, next_growth_length};
use crate::{Appended, Batch, BatchError, Digest, JournalError, Tail};
use futures_util::future::join;
use hadal_env::{ALIGN, Disk, DiskError, File};
use hadal_types::{Epoch, TxId};
use std::rc::Rc;

/// The maximum total size of the batches that are coalesced into one write. The limit leaves room
/// for the preceding partial block in a 1 MiB buffer. A single batch may exceed this limit.
const GROUP_BYTES_MAX: usize = (1 << 20) - ALIGN;
/// The maximum number of bytes that may be queued for writing. Further appends are rejected.
pub const QUEUE_BYTES_MAX: usize = 64 << 20;
/// The number of zero bytes that one group commit writes ahead of the records.
/// The first write to a block changes file system metadata, and every durable append to the file
/// has to wait for that metadata to be committed. Zeros are therefore written infrequently and in
/// large runs.
const ZEROS_LEN: u64 = 256 << 10;
/// A group of this size writes no zeros. They would double the bytes written, and a run of them
/// would last for only two such groups.
const LARGE_GROUP_BYTES: u64 = ZEROS_LEN / 2;
const BLOCK: u64 = ALIGN as u64;

/// The segment that is open for appending.
pub(crate) struct Open<D: Disk> {
    pub(crate) first: TxId,
    pub(crate) writer_epoch: Epoch,
    pub(crate) file: Rc<D::File>,
    /// The next txid after all submitted records.
    pub(crate) next: TxId,
    pub(crate) digest: Digest,
    pub(crate) epoch: Epoch,
    /// The position just past the last durable record.
    pub(crate) durable: Entry,
    /// The contents of the last partial block, up to `durable.offset`.
    pub(crate) block: Vec<u8>,
    /// The file length in bytes.
    pub(crate) length: u64,
    /// The offset up to which zeros have actually been written.
    pub(crate) zeroed: u64,
    pub(crate) recent: Recent,
}

impl<D: Disk> Open<D> {
    /// Creates the state for a segment whose last durable record ends at `end`, in a file of
    /// `length` bytes.
    pub(crate) fn new(
        first: TxId,
        writer_epoch: Epoch,
        file: Rc<D::File>,
        end: Entry,
        epoch: Epoch,
        block: Vec<u8>,
        length: u64,
    ) -> Self {
        assert_eq!(
            block.len() as u64,
            end.offset % BLOCK,
            "the partial block must extend to the end of the log"
        );
        Self {
            first,
            writer_epoch,
            file,
            next: end.txid,
            digest: end.digest,
            epoch,
            durable: end,
            block,
            length,
            zeroed: length,
            recent: Recent::default(),
        }
    }

    pub(crate) fn tail(&self) -> Tail {
        Tail {
            first: self.first,
            writer_epoch: self.writer_epoch,
            next: self.next,
            digest: self.digest,
            durable: TxId(self.durable.txid.0 - 1),
            durable_digest: self.durable.digest,
        }
    }

    /// Checks that `batch` continues the records submitted so far.
    fn check(&self, batch: &Batch) -> Result<(), JournalError> {
        if batch.first() != self.next {
            return Err(JournalError::OutOfSync {
                expected: self.next,
                found: batch.first(),
            });
        }
        if batch.digest_before() != self.digest {
            return Err(JournalError::DigestDiffers {
                at: TxId(self.next.0 - 1),
            });
        }
        if batch.epochs().0 < self.epoch {
            return Err(BatchError::EpochDecreased {
                before: self.epoch,
                found: batch.epochs().0,
            }
            .into());
        }
        Ok(())
    }
}

/// The batches that are combined into one write.
struct Group<D: Disk> {
    batches: Vec<Batch>,
    file: Rc<D::File>,
    /// The bytes already in the first block, which are rewritten in front of the new batches.
    block: Vec<u8>,
    /// The file offset of the first block.
    start: u64,
    /// The total size of the records in bytes.
    bytes: usize,
    length: u64,
    zeroed: u64,
}

impl<D: Disk> Journal<D> {
    /// Appends a batch that continues [`Journal::tail`]. The batch is durable when this returns.
    ///
    /// Batches enter the log in the order in which their futures are first polled. Batches that
    /// arrive during a write are combined into the next one. Dropping a future while it is waiting
    /// does not withdraw its batch. Dropping a future while it is writing poisons the journal,
    /// because the outcome is unknown.
    ///
    /// # Errors
    /// These errors are returned before anything is written: [`JournalError::NoOpenSegment`],
    /// [`JournalError::OutOfSync`], [`JournalError::DigestDiffers`], [`JournalError::Batch`] (if
    /// the epoch decreased) and [`JournalError::QueueFull`]. If a write fails, the caller that
    /// performed it gets the disk error and all other callers get [`JournalError::Poisoned`].
    pub async fn append(&self, batch: Batch) -> Result<Appended, JournalError> {
        let appended = Appended {
            last: batch.last(),
            digest: batch.digest(),
        };
        let ticket = {
            let mut inner = self.inner.borrow_mut();
            inner.check_poison()?;
            inner
                .open
                .as_ref()
                .ok_or(JournalError::NoOpenSegment)?
                .check(&batch)?;
            if inner.queued_bytes + batch.bytes().len() > QUEUE_BYTES_MAX {
                return Err(JournalError::QueueFull {
                    queued: inner.queued_bytes,
                });
            }
            let open = inner
                .open
                .as_mut()
                .expect("we already checked that a segment is open");
            open.next = batch.last().next();
            open.digest = batch.digest();
            open.epoch = batch.epochs().1;
            inner.queued_bytes += batch.bytes().len();
            inner.queue.push_back(batch);
            inner.tickets += 1;
            inner.tickets
        };
        loop {
            {
                let inner = self.inner.borrow();
                if inner.written >= ticket {
                    return Ok(appended);
                }
                inner.check_poison()?;
            }
            // The first task to get the lock writes on behalf of all waiting tasks.
            match self.try_acquire() {
                Some(guard) => self.write_group(guard).await?,
                None => self.unlocked().await,
            }
        }
    }

    /// Writes as many queued batches as fit in one write.
    pub(crate) async fn write_group(&self, mut guard: Guard<'_, D>) -> Result<(), JournalError> {
        let Some(group) = self.take_group() else {
            return Ok(());
        };
        guard.arm("append");
        let count = group.batches.len() as u64;
        let last = group.batches.last().expect("a group is never empty");
        let (txid, digest) = (last.last().next(), last.digest());
        let end = group.start + (group.block.len() + group.bytes) as u64;
        let (length, zeroed, block) = self.write(&group, end).await?;
        let mut inner = self.inner.borrow_mut();
        inner.written += count;
        let inner = &mut *inner;
        let open = inner
            .open
            .as_mut()
            .expect("the segment stays open while batches are queued");
        open.durable = Entry {
            txid,
            offset: end,
            digest,
        };
        (open.length, open.zeroed, open.block) = (length, zeroed, block);
        for batch in group.batches {
            open.recent.push(batch);
        }
        let segment = inner
            .segments
            .get_mut(&open.first)
            .expect("the open segment is listed");
        segment.appended(open.durable, open.epoch);
        guard.disarm();
        Ok(())
    }

    fn take_group(&self) -> Option<Group<D>> {
        let mut inner = self.inner.borrow_mut();
        let inner = &mut *inner;
        let mut batches = Vec::new();
        let mut bytes = 0;
        while let Some(batch) = inner.queue.front() {
            let batch_len = batch.bytes().len();
            if bytes > 0 && bytes + batch_len > GROUP_BYTES_MAX {
                break;
            }
            bytes += batch_len;
            batches.push(inner.queue.pop_front()?);
        }
        inner.queued_bytes -= bytes;
        let open = inner.open.as_ref()?;
        let block = open.block.clone();
        let start = open.durable.offset - block.len() as u64;
        let group = Group {
            batches,
            file: open.file.clone(),
            block,
            start,
            bytes,
            length: open.length,
            zeroed: open.zeroed,
        };
        (group.bytes > 0).then_some(group)
    }

    /// Writes a group as whole blocks: the existing bytes of the first block, then the new records,
    /// then zero padding. A small group also writes zeros further ahead, so that later appends do
    /// not have to allocate blocks.
    async fn write(&self, group: &Group<D>, end: u64) -> Result<(u64, u64, Vec<u8>), DiskError> {
        let Group {
            ref batches,
            ref file,
            ref block,
            start,
            bytes,
            mut length,
            mut zeroed,
        } = *group;
        let blocks_end = end.next_multiple_of(BLOCK);
        while blocks_end > length {
            length = grow(&**file, length).await?;
        }
        if blocks_end + self.options.zero_ahead_bytes > length {
            match grow(&**file, length).await {
                Ok(new_length) => length = new_length,
                // The disk is full, but this group still fits in the file. The first group that
                // does not fit will report the error.
                Err(error) if error.is_full() => {}
                Err(error) => return Err(error),
            }
        }
        let mut last_block = Vec::new();
        let records = async {
            let total =
                usize::try_from(blocks_end - start).expect("the size of a group fits in a usize");
            let mut buf = self.disk.buf(total).await;
            let out = &mut buf.as_mut()[..total];
            out[..block.len()].copy_from_slice(block);
            let mut at = block.len();
            for batch in batches {
                out[at..at + batch.bytes().len()].copy_from_slice(batch.bytes());
                at += batch.bytes().len();
            }
            assert_eq!(
                at,
                block.len() + bytes,
                "the group's size should match its batches"
            );
            out[at..].fill(0);
            last_block.extend_from_slice(&out[at / ALIGN * ALIGN..at]);
            file.write_at(buf, 0..total, start).await.0
        };
        let from = zeroed.max(blocks_end);
        let runway = self.options.zero_ahead_bytes;
        let desired_zeros = if bytes as u64 >= LARGE_GROUP_BYTES || from - blocks_end > runway / 2 {
            0
        } else {
            ZEROS_LEN
        };
        let ahead = blocks_end.saturating_add(runway).min(length);
        let zeros = usize::try_from(desired_zeros.min(ahead.saturating_sub(from)))
            .expect("the zero run is at most ZEROS_LEN bytes");
        let ahead = async {
            if zeros > 0 {
                let mut buf = self.disk.buf(zeros).await;
                buf.as_mut()[..zeros].fill(0);
                file.write_at(buf, 0..zeros, from).await.0?;
            }
            Ok(())
        };
        let (records, ahead): (_, Result<(), DiskError>) = join(records, ahead).await;
        records?;
        ahead?;
        if zeros > 0 {
            zeroed = from + zeros as u64;
        }
        Ok((length, zeroed, last_block))
    }
}

async fn grow<F: File>(file: &F, length: u64) -> Result<u64, DiskError> {
    let new_length = next_growth_length(length);
    file.allocate(length, new_length - length).await?;
    // Make the new length durable before writing into the new space, so that a crash always leaves
    // a length that is one of the growth steps.
    file.sync_data().await?;
    Ok(new_length)
}

const _: () = assert!(
    HEADER_LEN.is_multiple_of(ALIGN),
    "records must start on a block boundary"
);
