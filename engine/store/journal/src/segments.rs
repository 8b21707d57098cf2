//! Operations on segments: start, resume, finalize and truncate.

use crate::header::{SPARE_NAME, SegmentHeader, finalized_name, in_progress_name};
use crate::journal::Journal;
use crate::lock::Guard;
use crate::scan::{Entry, zero};
use crate::segment::Segment;
use crate::writer::Open;
use crate::{Digest, End, JournalError, SegmentInfo, Start, Tail};
use hadal_env::{ALIGN, Disk, DiskError, File, OpenOptions};
use hadal_types::{Epoch, TxId};
use std::path::Path;
use std::rc::Rc;
use store_record::file::create_afresh;

impl<D: Disk> Journal<D> {
    /// Starts a segment and opens it for appending. Any previously open segment remains in
    /// progress. The new segment is durable when this returns.
    ///
    /// The file is prepared under a temporary name, from the spare if there is one, and then
    /// renamed over any in-progress segment that it replaces. A crash therefore leaves either the
    /// old segment or the new one.
    ///
    /// # Errors
    /// Returns [`JournalError::SegmentExists`], [`JournalError::Unreadable`] if the existing
    /// segment has a bad record and `start` does not allow replacing it, or a disk error.
    pub async fn start_segment(
        &self,
        first: TxId,
        writer_epoch: Epoch,
        digest_before: Digest,
        start: Start,
    ) -> Result<Tail, JournalError> {
        assert!(first.0 > 0, "txids start at 1");
        let mut guard = self.exclusive().await?;
        if let Ok(existing) = self.inner.borrow().segment(first) {
            let exists = JournalError::SegmentExists {
                first,
                finalized: existing.info.finalized,
            };
            if existing.info.finalized {
                return Err(exists);
            }
            if start == Start::Fresh {
                if let Some(from) = existing.unreadable_from() {
                    return Err(JournalError::Unreadable { first, from });
                }
                if existing.last() > first {
                    return Err(exists);
                }
            }
        }
        guard.arm("starting a segment");
        let name = self.directory.join(in_progress_name(first));
        let temporary = name.with_added_extension("tmp");
        let file = self.prepared_file(&temporary).await?;
        let length = self.initial_length();
        let header = SegmentHeader {
            version: self.version.get(),
            namespace_id: self.options.namespace_id,
            first,
            writer_epoch,
            digest_before,
            initial_length: length,
        };
        header.write(&self.disk, &file).await?;
        self.disk.rename(&temporary, &name).await?;
        self.disk.sync_dir(&self.directory).await?;
        let file = Rc::new(file);
        let open = Open::new(
            first,
            writer_epoch,
            file.clone(),
            Entry::first_of(&header),
            Epoch(0),
            Vec::new(),
            length,
        );
        let tail = open.tail();
        let segment = Segment::started(&header, file);
        let mut inner = self.inner.borrow_mut();
        inner.segments.insert(first, segment);
        inner.open = Some(open);
        drop(inner);
        guard.disarm();
        Ok(tail)
    }

    /// Returns a file for a new segment, using the spare if there is one.
    async fn prepared_file(&self, path: &Path) -> Result<D::File, DiskError> {
        let has_spare = self.inner.borrow().spare;
        if !has_spare {
            return self.zeroed_file(path).await;
        }
        let spare = self.directory.join(SPARE_NAME);
        self.disk.rename(&spare, path).await?;
        // Clear the flag only after the rename. As soon as the flag is clear, a concurrent sweep
        // may create a new file named `spare`.
        self.inner.borrow_mut().spare = false;
        let options = OpenOptions::write().direct().dsync();
        self.disk.open(path, options).await
    }

    /// Creates a file with the initial length of a segment, and explicitly fills it with zeros.
    pub(crate) async fn zeroed_file(&self, path: &Path) -> Result<D::File, DiskError> {
        let options = OpenOptions::create_new().direct().dsync();
        let file = create_afresh(&self.disk, path, options).await?;
        file.allocate(0, self.initial_length()).await?;
        zero(&self.disk, &file, 0, self.initial_length()).await?;
        Ok(file)
    }

    /// Reopens an in-progress segment for appending after a restart, after installing a copy, or
    /// after truncation.
    ///
    /// # Errors
    /// Returns [`JournalError::NoSegment`], [`JournalError::AlreadyFinalized`],
    /// [`JournalError::Unreadable`] or a disk error.
    pub async fn resume(&self, first: TxId) -> Result<Tail, JournalError> {
        let _guard = self.exclusive().await?;
        if let Some(tail) = self.tail().filter(|tail| tail.first == first) {
            return Ok(tail);
        }
        let file = self.file(first).await?;
        let (end, writer_epoch, epoch) = {
            let inner = self.inner.borrow();
            let segment = inner.segment(first)?;
            if segment.info.finalized {
                return Err(JournalError::AlreadyFinalized {
                    first,
                    last: segment.last(),
                });
            }
            if let Some(from) = segment.unreadable_from() {
                return Err(JournalError::Unreadable { first, from });
            }
            let (Some(writer_epoch), Some(digest)) =
                (segment.info.writer_epoch, segment.info.digest)
            else {
                return Err(JournalError::Unreadable { first, from: first });
            };
            let end = Entry {
                txid: segment.last().next(),
                offset: segment.offset,
                digest,
            };
            (
                end,
                writer_epoch,
                segment.info.epochs.map_or(Epoch(0), |(_, high)| high),
            )
        };
        let partial_len = usize::try_from(end.offset % ALIGN as u64)
            .expect("an offset within a block fits in a usize");
        let mut block = Vec::new();
        if partial_len > 0 {
            let buf = self.disk.buf(ALIGN).await;
            let (read, buf) = file
                .read_at(buf, 0..ALIGN, end.offset - partial_len as u64)
                .await;
            if read? < partial_len {
                return Err(JournalError::Unreadable {
                    first,
                    from: TxId(end.txid.0 - 1),
                });
            }
            block.extend_from_slice(&buf.as_ref()[..partial_len]);
        }
        let length = file.length().await?;
        let open = Open::new(first, writer_epoch, file, end, epoch, block, length);
        let tail = open.tail();
        self.inner.borrow_mut().open = Some(open);
        Ok(tail)
    }

    /// Finalizes a segment. Its last record must be `last`, and its running digest must match
    /// `digest` if one is given. The change is durable when this returns, and [`Journal::sweep`]
    /// later releases the unused space at the end. This operation is idempotent.
    ///
    /// # Errors
    /// Returns [`JournalError::NoSegment`], [`JournalError::NotWritten`],
    /// [`JournalError::ExtraRecords`], [`JournalError::AlreadyFinalized`] if it was finalized at a
    /// different txid, [`JournalError::DigestDiffers`], [`JournalError::Unreadable`] or a disk
    /// error.
    pub async fn finalize(
        &self,
        first: TxId,
        last: TxId,
        digest: Option<Digest>,
    ) -> Result<SegmentInfo, JournalError> {
        let mut guard = self.exclusive().await?;
        let info = self.inner.borrow().segment(first)?.info.clone();
        if info.finalized {
            return self.check_already_finalized(info, last, digest).await;
        }
        self.check_end(first, last, digest)?;
        let file = self.file(first).await?;
        guard.arm("finalizing a segment");
        // The new name implies that the content is complete, so the content must be durable first.
        file.sync_data().await?;
        self.disk
            .rename(
                &self.path(&info),
                &self.directory.join(finalized_name(first, last)),
            )
            .await?;
        self.disk.sync_dir(&self.directory).await?;
        self.close(first, &mut guard);
        let mut inner = self.inner.borrow_mut();
        let segment = inner.segment_mut(first)?;
        segment.info.finalized = true;
        segment.file = None;
        let (info, end) = (segment.info.clone(), segment.offset);
        // Truncating only releases space, so leave it to a sweep. A finalized segment's last record
        // is determined by its file name, so the file length does not matter.
        let end = end.next_multiple_of(ALIGN as u64);
        inner.leftovers.oversized.push_back((file, end));
        drop(inner);
        guard.disarm();
        Ok(info)
    }

    async fn check_already_finalized(
        &self,
        info: SegmentInfo,
        last: TxId,
        digest: Option<Digest>,
    ) -> Result<SegmentInfo, JournalError> {
        let first = info.first;
        if info.last != Some(last) {
            return Err(JournalError::AlreadyFinalized {
                first,
                last: info.last.unwrap_or(first),
            });
        }
        let Some(digest) = digest else {
            return Ok(info);
        };
        let info = if info.end.is_some() {
            info
        } else {
            self.rescan(first).await?
        };
        if info.end != Some(End::Clean) {
            let from = self
                .inner
                .borrow()
                .segment(first)?
                .unreadable_from()
                .unwrap_or(first);
            return Err(JournalError::Unreadable { first, from });
        }
        if info.digest != Some(digest) {
            return Err(JournalError::DigestDiffers { at: last });
        }
        Ok(info)
    }

    fn check_end(
        &self,
        first: TxId,
        last: TxId,
        digest: Option<Digest>,
    ) -> Result<(), JournalError> {
        let inner = self.inner.borrow();
        let segment = inner.segment(first)?;
        let have = segment.last();
        if have < last && segment.unreadable_from().is_none() || last < first {
            return Err(JournalError::NotWritten {
                first,
                have,
                requested: last,
            });
        }
        if let Some(from) = segment.unreadable_from() {
            return Err(JournalError::Unreadable { first, from });
        }
        if have > last {
            return Err(JournalError::ExtraRecords {
                first,
                have,
                requested: last,
            });
        }
        if digest.is_some_and(|digest| segment.info.digest != Some(digest)) {
            return Err(JournalError::DigestDiffers { at: last });
        }
        Ok(())
    }

    /// Discards everything after `last` in an in-progress segment, whether readable or not. Call
    /// this once recovery has decided that the log ends at `last`. Pass `first - 1` to discard all
    /// records. The change is durable when this returns, and the segment is no longer open for
    /// appending.
    ///
    /// After a crash partway through, the doubtful records are either still doubtful or gone.
    ///
    /// # Errors
    /// Returns [`JournalError::NoSegment`], [`JournalError::AlreadyFinalized`],
    /// [`JournalError::NotWritten`] if the segment ends before `last`, [`JournalError::Unreadable`]
    /// if its header is unreadable, or a disk error.
    pub async fn cut(&self, first: TxId, last: TxId) -> Result<SegmentInfo, JournalError> {
        let mut guard = self.exclusive().await?;
        {
            let inner = self.inner.borrow();
            let segment = inner.segment(first)?;
            if segment.info.finalized {
                return Err(JournalError::AlreadyFinalized {
                    first,
                    last: segment.last(),
                });
            }
            if segment.info.digest_before.is_none() {
                return Err(JournalError::Unreadable { first, from: first });
            }
            if last > segment.last() || last.next() < first {
                return Err(JournalError::NotWritten {
                    first,
                    have: segment.last(),
                    requested: last,
                });
            }
        }
        let position = self.locate(first, last.next()).await?;
        let file = self.file(first).await?;
        guard.arm("truncating a segment");
        self.close(first, &mut guard);
        let length = file.length().await?;
        let data_end = self.inner.borrow().segment(first)?.data_end;
        zero(&self.disk, &file, position.offset, data_end.min(length)).await?;
        // If the file's length is not one of the growth steps, a scan treats everything after the
        // last record as doubtful. Recovery has now decided where the log ends, so restore a legal
        // length.
        self.restore_length(first, &file).await?;
        file.sync_data().await?;
        if let Ok(segment) = self.inner.borrow_mut().segment_mut(first) {
            segment.index.cut(last);
        }
        let info = self.rescan(first).await?;
        guard.disarm();
        Ok(info)
    }

    /// Extends a truncated file to the next growth step.
    async fn restore_length(&self, first: TxId, file: &D::File) -> Result<(), JournalError> {
        let header =
            crate::scan::read_header(&self.disk, file, first, self.options.namespace_id).await?;
        let header = header.ok_or(JournalError::Unreadable { first, from: first })?;
        let length = file.length().await?;
        let mut step = header.initial_length;
        while step < length {
            step = crate::scan::next_growth_length(step);
        }
        if step > length {
            file.allocate(length, step - length).await?;
        }
        Ok(())
    }

    /// Closes a segment, so that it accepts no more appends. Holding the guard ensures that no
    /// batches are queued.
    pub(crate) fn close(&self, first: TxId, _guard: &mut Guard<'_, D>) {
        let mut inner = self.inner.borrow_mut();
        if inner.is_open(first) {
            inner.open = None;
        }
    }
}
