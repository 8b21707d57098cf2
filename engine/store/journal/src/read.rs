//! Reads records from the journal.

use crate::journal::Journal;
use crate::records::{Parsed, chain_framed, parse};
use crate::scan::{Entry, Stream};
use crate::{BATCH_BYTES_MAX, Batch, Chunk, JournalError};
use bytes::Bytes;
use hadal_env::{ALIGN, Disk, DiskError, File};
use hadal_types::TxId;

/// Returns the length of the record at the stream's position, or `None` if there is no valid record
/// with the given `txid` there.
pub(crate) async fn next_record<D: Disk>(
    stream: &mut Stream<'_, D>,
    txid: TxId,
) -> Result<Option<usize>, DiskError> {
    loop {
        match parse(stream.rest()) {
            Parsed::Short(bytes) => {
                if !stream.fill(bytes).await? {
                    return Ok(None);
                }
            }
            Parsed::Record(record) if record.txid == txid => return Ok(Some(record.length)),
            Parsed::Record(_) | Parsed::Zero | Parsed::TooLong(_) | Parsed::Bad => return Ok(None),
        }
    }
}

impl<D: Disk> Journal<D> {
    /// Reads durable records from a single segment, starting at `from` and going no further than
    /// `up_to`. The result is limited to roughly `max_bytes`, but has at least one record and never
    /// exceeds [`BATCH_BYTES_MAX`]. The newest records are served from memory; older ones are read
    /// from disk and verified.
    ///
    /// Returns `None` if `from` is the next txid and is not yet durable on this node. Where
    /// segments overlap, the later segment takes precedence, because its writer knew where the
    /// earlier segment ended.
    ///
    /// # Errors
    /// Returns [`JournalError::TxidUnavailable`] if the records were purged or fall in a gap
    /// between segments. Returning `None` in that case would make the reader wait for records that
    /// will never arrive on this node. Also returns [`JournalError::Unreadable`] if the records are
    /// corrupt, and an error if the disk fails.
    pub async fn read(
        &self,
        from: TxId,
        up_to: TxId,
        max_bytes: usize,
    ) -> Result<Option<Chunk>, JournalError> {
        let outcome = self.read_chunk(from, up_to, max_bytes).await;
        let is_missing = matches!(&outcome, Err(JournalError::Disk(it)) if it.is_not_found());
        if is_missing || matches!(outcome, Err(JournalError::Unreadable { .. })) {
            // A segment that was purged during the read is neither corrupt nor lost.
            self.find_segment(from)?;
        }
        outcome
    }

    async fn read_chunk(
        &self,
        from: TxId,
        up_to: TxId,
        max_bytes: usize,
    ) -> Result<Option<Chunk>, JournalError> {
        if up_to < from {
            return Ok(None);
        }
        let Some((first, limit, end_of_segment)) = self.find_segment(from)? else {
            return Ok(None);
        };
        let limit = limit.min(up_to);
        let max_bytes = max_bytes.min(BATCH_BYTES_MAX);
        let chunk = |batch: Batch| Chunk {
            end_of_segment: end_of_segment == Some(batch.last()),
            segment: first,
            batch,
        };
        if let Some(open) = &self.inner.borrow().open
            && open.first == first
            && let Some(batch) = open.recent.get(from, limit, max_bytes)
        {
            return Ok(Some(chunk(batch)));
        }
        let position = self.locate(first, from).await?;
        let file = self.file(first).await?;
        let base = position.offset / ALIGN as u64 * ALIGN as u64;
        let skip = usize::try_from(position.offset - base)
            .expect("an offset within a block fits in a usize");
        let mut window = skip
            + max_bytes
                .max(1)
                .min(self.bytes_after(first, position.offset)?);
        loop {
            let aligned_len = window.next_multiple_of(ALIGN);
            let buf = self.disk.buf(aligned_len).await;
            let (read, buf) = file.read_at(buf, 0..aligned_len, base).await;
            let read = read?;
            let mut batch = RecordCursor {
                position,
                at: skip,
                bytes: 0,
            };
            let bytes_needed = batch.walk(&buf.as_ref()[..read], limit, max_bytes);
            if batch.bytes == 0 {
                match bytes_needed {
                    Some(needed) if read == aligned_len => {
                        window = skip + needed;
                        continue;
                    }
                    _ => return Err(JournalError::Unreadable { first, from }),
                }
            }
            let end = batch.position;
            let framed = Bytes::from_owner(buf).slice(skip..batch.at);
            let batch = Batch::verified(
                framed,
                position.txid,
                position.digest,
                TxId(end.txid.0 - 1),
                end.digest,
            );
            if let Ok(segment) = self.inner.borrow_mut().segment_mut(first) {
                segment.index.note(end);
                segment.index.hint = Some(end);
            }
            return Ok(Some(chunk(batch)));
        }
    }

    /// Returns the number of bytes from `offset` to the end of the last record, which is the most
    /// that is worth reading. This limit avoids reading the trailing zeros when a reader is tailing
    /// the writer and needs just a few hundred bytes. There is no limit if the segment has not been
    /// scanned.
    fn bytes_after(&self, first: TxId, offset: u64) -> Result<usize, JournalError> {
        let end = self.inner.borrow().segment(first)?.offset;
        let remaining = (end > 0).then(|| usize::try_from(end.saturating_sub(offset)).ok());
        // Read at least one byte. The record's length field then determines how much more to read.
        Ok(remaining.flatten().unwrap_or(usize::MAX).max(1))
    }

    /// Finds the segment that holds `txid`. Returns the segment's first txid, the last txid that
    /// may be read from it, and its final txid if it is finalized.
    fn find_segment(&self, txid: TxId) -> Result<Option<(TxId, TxId, Option<TxId>)>, JournalError> {
        let inner = self.inner.borrow();
        let oldest = inner.segments.keys().next().copied();
        let unavailable = JournalError::TxidUnavailable { txid, oldest };
        let Some((&first, segment)) = inner.segments.range(..=txid).next_back() else {
            return Err(unavailable);
        };
        let following = inner.segments.range(txid.next()..).next();
        if txid > segment.last() || segment.unreadable_from().is_some_and(|from| txid >= from) {
            return match (segment.unreadable_from(), following) {
                (Some(from), _) if txid >= from => Err(JournalError::Unreadable { first, from }),
                (_, None) if txid == segment.last().next() => Ok(None),
                _ => Err(unavailable),
            };
        }
        let mut limit = segment.last();
        if let Some(from) = segment.unreadable_from() {
            limit = limit.min(TxId(from.0 - 1));
        }
        if let Some((&following, _)) = following {
            limit = limit.min(TxId(following.0 - 1));
        }
        Ok(Some((
            first,
            limit,
            segment.info.last.filter(|_| segment.info.finalized),
        )))
    }
}

/// A cursor over the records in a buffer.
struct RecordCursor {
    /// The file position after the records consumed so far.
    position: Entry,
    /// The same position, as an offset into the buffer.
    at: usize,
    /// The number of bytes consumed.
    bytes: usize,
}

impl RecordCursor {
    /// Consumes whole records, up to `limit` and `max_bytes`. If the buffer ends in the middle of a
    /// record, returns the number of bytes that record needs.
    fn walk(&mut self, buffer: &[u8], limit: TxId, max_bytes: usize) -> Option<usize> {
        while self.position.txid <= limit {
            // A truncated file may end before the first record.
            let rest = buffer.get(self.at..)?;
            let record = match parse(rest) {
                Parsed::Record(record) if record.txid == self.position.txid => record,
                Parsed::Short(needed) => return Some(needed),
                _ => return None,
            };
            if self.bytes > 0 && self.bytes + record.length > max_bytes {
                return None;
            }
            let digest = chain_framed(&self.position.digest, &rest[..record.length]);
            self.at += record.length;
            self.bytes += record.length;
            self.position = Entry {
                txid: record.txid.next(),
                offset: self.position.offset + record.length as u64,
                digest,
            };
        }
        None
    }
}
