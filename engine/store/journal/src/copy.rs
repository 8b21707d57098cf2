//! Replaces a segment with a copy fetched from a peer.

use crate::header::{HEADER_LEN, SegmentHeader, copy_name, finalized_name, in_progress_name};
use crate::journal::Journal;
use crate::segment::Segment;
use crate::{Batch, Digest, InstallAs, JournalError, SegmentInfo};
use bytes::Bytes;
use hadal_env::{ALIGN, Disk, DiskError, File, OpenOptions};
use hadal_types::{Epoch, TxId};
use std::path::PathBuf;
use std::rc::Rc;
use store_record::file::create_afresh;

/// The number of bytes to buffer before writing.
const STAGE_LEN: usize = 1 << 20;
const BLOCK: u64 = ALIGN as u64;

/// A segment that is being fetched from a peer into a separate file (`edits_<first>.copy`).
///
/// The header is written last, once the records are durable, so a copy that has a header is
/// complete. If the node crashes before installing a copy, the copy is removed when the journal is
/// next opened.
pub struct SegmentCopy<D: Disk> {
    disk: D,
    file: D::File,
    path: PathBuf,
    /// Its `initial_length` is known only once the copy is finished.
    header: SegmentHeader,
    next: TxId,
    digest: Digest,
    epoch: Epoch,
    stage: Vec<u8>,
    /// The file offset of the staged bytes.
    offset: u64,
    finished: bool,
    /// A liveness token. The journal holds a weak reference to it, to detect whether this copy is
    /// still in use.
    _liveness_token: Rc<()>,
}

impl<D: Disk> SegmentCopy<D> {
    /// First txid of the segment.
    #[must_use]
    pub fn first(&self) -> TxId {
        self.header.first
    }

    /// The next txid expected.
    #[must_use]
    pub fn next(&self) -> TxId {
        self.next
    }

    /// The running digest after the records copied so far.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// Verifies framed records, checks that they continue from the previous ones, and appends them.
    ///
    /// # Errors
    /// Returns [`JournalError::Batch`] if the records are invalid, in which case nothing is
    /// written. After a disk error, drop the copy and start over.
    pub async fn write(&mut self, framed: Bytes) -> Result<(), JournalError> {
        assert!(!self.finished, "the copy is already finished");
        let batch = Batch::verify(framed, self.next, self.digest)?;
        let (low, high) = batch.epochs();
        if low < self.epoch {
            return Err(crate::BatchError::EpochDecreased {
                before: self.epoch,
                found: low,
            }
            .into());
        }
        (self.next, self.digest, self.epoch) = (batch.last().next(), batch.digest(), high);
        self.stage.extend_from_slice(batch.bytes());
        let aligned_len = self.stage.len() / ALIGN * ALIGN;
        if self.stage.len() >= STAGE_LEN {
            self.flush(aligned_len).await?;
        }
        Ok(())
    }

    /// Writes out the first `bytes` staged bytes, which must form whole blocks.
    async fn flush(&mut self, bytes: usize) -> Result<(), DiskError> {
        if bytes > 0 {
            let mut buf = self.disk.buf(bytes).await;
            buf.as_mut()[..bytes].copy_from_slice(&self.stage[..bytes]);
            self.file.write_at(buf, 0..bytes, self.offset).await.0?;
            self.stage.drain(..bytes);
            self.offset += bytes as u64;
        }
        Ok(())
    }

    /// Makes the copy durable. It must end at `last`, with the running digest `digest`.
    ///
    /// # Errors
    /// Returns [`JournalError::NotWritten`] or [`JournalError::ExtraRecords`] if the copy ends at a
    /// different txid, [`JournalError::DigestDiffers`] if the digest does not match, or a disk
    /// error.
    pub async fn finish(&mut self, last: TxId, digest: Digest) -> Result<(), JournalError> {
        let (first, have) = (self.header.first, TxId(self.next.0 - 1));
        if have < last || have < first {
            return Err(JournalError::NotWritten {
                first,
                have,
                requested: last,
            });
        }
        if have > last {
            return Err(JournalError::ExtraRecords {
                first,
                have,
                requested: last,
            });
        }
        if digest != self.digest {
            return Err(JournalError::DigestDiffers { at: last });
        }
        let end = self.offset + self.stage.len() as u64;
        self.stage
            .resize(self.stage.len().next_multiple_of(ALIGN), 0);
        self.flush(self.stage.len()).await?;
        self.file.sync_data().await?;
        self.header.initial_length = end.next_multiple_of(BLOCK);
        self.header.write(&self.disk, &self.file).await?;
        self.disk
            .sync_dir(
                self.path
                    .parent()
                    .expect("the copy is in the journal directory"),
            )
            .await?;
        self.finished = true;
        Ok(())
    }

    /// Aborts the copy and removes its file.
    ///
    /// # Errors
    /// Returns an error if the disk fails. A leftover file is removed when the next copy starts.
    pub async fn abort(self) -> Result<(), DiskError> {
        self.disk.remove_file(&self.path).await
    }
}

impl<D: Disk> Journal<D> {
    /// Starts fetching a segment from a peer, leaving any local version in place. Discards any
    /// earlier copy of the same segment.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub async fn begin_copy(
        &self,
        first: TxId,
        writer_epoch: Epoch,
        digest_before: Digest,
    ) -> Result<SegmentCopy<D>, JournalError> {
        assert!(first.0 > 0, "txids start at 1");
        self.inner.borrow().check_poison()?;
        let path = self.directory.join(copy_name(first));
        let file = create_afresh(&self.disk, &path, OpenOptions::create_new().direct()).await?;
        let liveness_token = Rc::new(());
        let copying = &mut self.inner.borrow_mut().copying;
        copying.retain(|_, copy| copy.strong_count() > 0);
        copying.insert(first, Rc::downgrade(&liveness_token));
        Ok(SegmentCopy {
            disk: self.disk.clone(),
            file,
            path,
            header: SegmentHeader {
                version: self.version.get(),
                namespace_id: self.options.namespace_id,
                first,
                writer_epoch,
                digest_before,
                initial_length: 0,
            },
            next: first,
            digest: digest_before,
            epoch: Epoch(0),
            stage: Vec::new(),
            offset: HEADER_LEN as u64,
            finished: false,
            _liveness_token: liveness_token,
        })
    }

    /// Installs a finished copy, replacing the local segment if there is one. The change is durable
    /// when this returns, and a crash leaves either the old segment or the copy. The installed
    /// segment is not open for appending.
    ///
    /// # Errors
    /// Returns [`JournalError::NoSegment`] if the copy's file no longer exists,
    /// [`JournalError::AlreadyFinalized`] if the local segment was finalized at a different txid,
    /// or a disk error.
    pub async fn install(
        &self,
        copy: SegmentCopy<D>,
        install_as: InstallAs,
    ) -> Result<SegmentInfo, JournalError> {
        assert!(copy.finished, "an unfinished copy may be torn");
        let (first, last) = (copy.header.first, TxId(copy.next.0 - 1));
        let mut guard = self.exclusive().await?;
        let existing = self.segment(first);
        if !self.disk.exists(&copy.path).await? {
            // The file was removed by a purge or by a newer copy of the same segment.
            return Err(JournalError::NoSegment { first });
        }
        let finalized = existing.as_ref().filter(|info| info.finalized);
        if let Some(info) = finalized
            && (install_as == InstallAs::InProgress || info.last != Some(last))
        {
            return Err(JournalError::AlreadyFinalized {
                first,
                last: info.last.unwrap_or(first),
            });
        }
        guard.arm("installing a copied segment");
        self.close(first, &mut guard);
        let name = match install_as {
            InstallAs::Finalized => finalized_name(first, last),
            InstallAs::InProgress => in_progress_name(first),
        };
        self.disk
            .rename(&copy.path, &self.directory.join(name))
            .await?;
        self.disk.sync_dir(&self.directory).await?;
        if install_as == InstallAs::Finalized && existing.is_some_and(|info| !info.finalized) {
            self.disk
                .remove_file(&self.directory.join(in_progress_name(first)))
                .await?;
            self.disk.sync_dir(&self.directory).await?;
        }
        let name_last = (install_as == InstallAs::Finalized).then_some(last);
        self.inner
            .borrow_mut()
            .segments
            .insert(first, Segment::unscanned(first, name_last));
        let info = self.rescan(first).await?;
        guard.disarm();
        Ok(info)
    }
}
