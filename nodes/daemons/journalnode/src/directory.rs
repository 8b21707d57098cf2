//! An open data directory. It writes promises and segments for the acceptor, and serves segment
//! reads. A JournalNode uses this for its own directory, and a NameNode uses it for a directory
//! shared between NameNodes.

use crate::load::{edits_dir, options};
use crate::records::edits;
use crate::version::Version;
use hadal_env::Disk;
use hadal_env::Notify;
use hadal_proto::encode_versioned;
use hadal_proto::qjournal::{CommitMark, Edits};
use hadal_qjournal::acceptor::{AcceptorRecord, FetchId, StoreOp};
use hadal_types::{FormatVersion, TxId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use store_journal::{Batch, InstallAs, Journal, JournalError, SegmentCopy, Start};
use store_record::Record;

/// An open data directory.
pub struct Directory<D: Disk> {
    disk: D,
    dir: PathBuf,
    segment_bytes: u64,
    version: Cell<Version>,
    /// The segment store, or `None` if the directory is not formatted.
    journal: RefCell<Option<Rc<Journal<D>>>>,
    /// The promises record. This is `None` while the record is being written, and stays `None` if
    /// that write was canceled.
    record: RefCell<Option<Record<D>>>,
    /// Fetched segments that are complete but not installed yet. There is at most one per fetch,
    /// and only one fetch runs at a time.
    copies: RefCell<BTreeMap<FetchId, SegmentCopy<D>>>,
    /// Whether a sweep is in progress. `swept` is notified when it ends.
    sweeping: Cell<bool>,
    swept: Notify,
}

/// Resets [`Directory::sweeping`] on drop, which also covers a canceled sweep.
struct SweepGuard<'a, D: Disk>(&'a Directory<D>);

impl<D: Disk> Drop for SweepGuard<'_, D> {
    fn drop(&mut self) {
        self.0.sweeping.set(false);
        self.0.swept.notify();
    }
}

impl<D: Disk> Directory<D> {
    pub(crate) fn new(
        disk: &D,
        dir: &Path,
        segment_bytes: u64,
        version: Version,
        record: Record<D>,
        journal: Option<Journal<D>>,
    ) -> Self {
        if let Some(journal) = &journal {
            journal.set_version(version.present());
        }
        Self {
            version: Cell::new(version),
            disk: disk.clone(),
            dir: dir.to_owned(),
            segment_bytes,
            journal: RefCell::new(journal.map(Rc::new)),
            record: RefCell::new(Some(record)),
            copies: RefCell::new(BTreeMap::new()),
            sweeping: Cell::new(false),
            swept: Notify::new(),
        }
    }

    /// Returns the format version of the directory's own files.
    #[must_use]
    pub fn version(&self) -> FormatVersion {
        self.version.get().present()
    }

    /// Returns the journal, or `None` if the directory is not formatted.
    #[must_use]
    pub fn journal(&self) -> Option<Rc<Journal<D>>> {
        self.journal.borrow().clone()
    }

    /// Holds a fetched segment until the [`StoreOp::Install`] for that fetch.
    pub(crate) fn keep_copy(&self, fetch: FetchId, copy: SegmentCopy<D>) {
        self.copies.borrow_mut().insert(fetch, copy);
    }

    /// Drops a fetched segment that is no longer needed.
    pub(crate) fn drop_copy(&self, fetch: FetchId) {
        self.copies.borrow_mut().remove(&fetch);
    }

    fn formatted(&self) -> Result<Rc<Journal<D>>, String> {
        self.journal().ok_or_else(|| "no journal is open".into())
    }

    /// Performs one write for the acceptor. The write is durable when this returns, except that
    /// purged files may remain until the next [`Directory::sweep`] finishes. Appends to the open
    /// segment may run concurrently, in which case they share a sync. Every other operation must
    /// run exclusively.
    ///
    /// # Errors
    /// Returns a description of the failure. The durable state is then unknown, so the caller must
    /// not retry.
    pub async fn perform(&self, op: StoreOp) -> Result<(), String> {
        match op {
            StoreOp::Record(content) => self.store(&content).await,
            StoreOp::Format { namespace_id } => {
                let dir = edits_dir(&self.dir);
                // A sweep may still be working on the old journal's files.
                self.wait_for_sweep().await;
                *self.journal.borrow_mut() = None;
                Journal::erase(&self.disk, &dir)
                    .await
                    .map_err(error_message)?;
                let options = options(namespace_id, self.segment_bytes);
                let journal = Journal::open(&self.disk, &dir, options, TxId(0)).await;
                let journal = journal.map_err(error_message)?;
                journal.set_version(self.version());
                *self.journal.borrow_mut() = Some(Rc::new(journal));
                Ok(())
            }
            StoreOp::Start {
                first,
                epoch,
                digest_before,
                restart,
            } => {
                let start = if restart {
                    Start::Restart
                } else {
                    Start::Fresh
                };
                let journal = self.formatted()?;
                let started = journal.start_segment(first, epoch, digest_before.0, start);
                started.await.map_err(error_message).map(|_| ())
            }
            StoreOp::Append {
                segment,
                first,
                last,
                records,
                digest_before,
                digest_end,
            } => {
                let journal = self.formatted()?;
                if journal.tail().is_none_or(|tail| tail.first != segment) {
                    journal.resume(segment).await.map_err(error_message)?;
                }
                self.version.set(self.version.get().raised_by(&records));
                journal.set_version(self.version());
                // The acceptor has already verified each record and the digest.
                let batch = Batch::verified(records, first, digest_before.0, last, digest_end.0);
                journal
                    .append(batch)
                    .await
                    .map_err(error_message)
                    .map(|_| ())
            }
            StoreOp::Finalize { first, last } => {
                let journal = self.formatted()?;
                let finalized = journal.finalize(first, last, None).await;
                finalized.map_err(error_message).map(|_| ())
            }
            StoreOp::Install { fetch, segment } => {
                let copy = self.copies.borrow_mut().remove(&fetch);
                let copy = copy.ok_or_else(|| {
                    format!("the fetched copy of segment {} is missing", segment.first)
                })?;
                let install_as = if segment.finalized {
                    InstallAs::Finalized
                } else {
                    InstallAs::InProgress
                };
                let installed = self.formatted()?.install(copy, install_as).await;
                installed.map_err(error_message).map(|_| ())
            }
            StoreOp::Cut { first, last } => {
                tracing::warn!("discarding the unreadable records after txid {last}");
                let cut = self.formatted()?.cut(first, last).await;
                cut.map_err(error_message).map(|_| ())
            }
            StoreOp::Purge { below } => {
                let purged = self
                    .formatted()?
                    .purge(below)
                    .await
                    .map_err(error_message)?;
                tracing::info!("purged {} segments below {below}", purged.segments.len());
                Ok(())
            }
        }
    }

    /// Returns whether [`Directory::sweep`] has work to do.
    #[must_use]
    pub fn has_leftovers(&self) -> bool {
        let leftovers = |journal: Rc<Journal<D>>| journal.has_leftovers();
        !self.sweeping.get() && self.journal().is_some_and(leftovers)
    }

    /// Removes purged files, releases unused space, and prepares the file for the next segment.
    /// This is background work that may run concurrently with any [`Directory::perform`]. Returns
    /// immediately if another sweep is in progress. See [`Journal::sweep_in_steps`].
    ///
    /// # Errors
    /// Returns a description of the failure. No further writes are allowed after an error.
    pub async fn sweep(&self, step_bytes: u64) -> Result<(), String> {
        let Some(journal) = self.journal() else {
            return Ok(());
        };
        if self.sweeping.replace(true) {
            return Ok(());
        }
        let _sweeping = SweepGuard(self);
        journal
            .sweep_in_steps(step_bytes)
            .await
            .map_err(error_message)
    }

    async fn wait_for_sweep(&self) {
        loop {
            let mark = self.swept.mark();
            if !self.sweeping.get() {
                return;
            }
            self.swept.changed(mark).await;
        }
    }

    async fn store(&self, content: &AcceptorRecord) -> Result<(), String> {
        self.version.set(self.version.get().fit_for(content));
        store_record(&self.record, &encode_versioned(content, self.version())).await?;
        if let Some(journal) = self.journal() {
            journal.note_committed(content.mark.txid);
        }
        Ok(())
    }

    /// Reads records starting at `from`, and returns them with the first txid of their segment.
    /// Stops at `upto` or after roughly `max_bytes`, but always reads at least one record. Returns
    /// `None` if `from` is not stored here.
    ///
    /// # Errors
    /// Returns a [`JournalError`] if the read fails.
    pub async fn read(
        &self,
        from: TxId,
        upto: TxId,
        max_bytes: u32,
        committed: CommitMark,
    ) -> Result<Option<(TxId, Edits)>, JournalError> {
        let Some(journal) = self.journal() else {
            return Ok(None);
        };
        let chunk = journal.read(from, upto, max_bytes as usize).await?;
        Ok(chunk.map(|chunk| (chunk.segment, edits(&chunk.batch, committed))))
    }
}

/// Stores a payload in the record held by `slot`. The slot is empty during the write. It stays
/// empty if the caller drops this future, because the state on disk is then unknown.
///
/// # Errors
/// Returns a description of the failure.
pub async fn store_record<D: Disk>(
    slot: &RefCell<Option<Record<D>>>,
    payload: &[u8],
) -> Result<(), String> {
    let record = slot.borrow_mut().take();
    let mut record = record.ok_or("an earlier write to the directory was canceled")?;
    let stored = record.store(payload).await;
    *slot.borrow_mut() = Some(record);
    stored.map_err(error_message)
}

fn error_message(error: impl std::fmt::Display) -> String {
    error.to_string()
}
