//! Purges segments that an image has made obsolete. Also contains the background work that releases
//! disk space and prepares the file for the next segment.

use crate::header::{Name, SPARE_NAME, retired_name};
use crate::journal::Journal;
use crate::{JournalError, Purged};
use hadal_env::{Disk, DiskError, DiskOp, File, OpenOptions};
use hadal_types::TxId;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use store_record::file::if_found;

/// Pending work for [`Journal::sweep`]. Its size is bounded by the number of segments.
pub(crate) struct Leftovers<D: Disk> {
    /// The temporary paths of purged segments, oldest first.
    retired: VecDeque<PathBuf>,
    /// Finalized segments with unused space at the end, and the length to truncate each one to.
    pub(crate) oversized: VecDeque<(Rc<D::File>, u64)>,
    /// The number of temporary names used so far.
    names: u64,
    /// Whether a sweep is in progress.
    busy: bool,
    /// Whether the last attempt to create a spare ran out of space, and no space has been released
    /// since. This avoids retrying on every batch.
    out_of_space: bool,
}

impl<D: Disk> Default for Leftovers<D> {
    fn default() -> Self {
        Self {
            retired: VecDeque::new(),
            oversized: VecDeque::new(),
            names: 0,
            busy: false,
            out_of_space: false,
        }
    }
}

/// One unit of work for a sweep.
enum Leftover<D: Disk> {
    Oversized(Rc<D::File>, u64),
    Retired(PathBuf),
}

/// Marks the sweep as finished when dropped.
struct SweepGuard<'a, D: Disk>(&'a Journal<D>);

impl<D: Disk> Drop for SweepGuard<'_, D> {
    fn drop(&mut self) {
        self.0.inner.borrow_mut().leftovers.busy = false;
    }
}

impl<D: Disk> Journal<D> {
    /// Removes the segments whose records all have txids less than `below`, except for the open
    /// segment. Segments are removed oldest first, so that a crash cannot leave a gap. This also
    /// removes segment copies that start before `below`, provided that they are not being fetched
    /// and the original segment is finalized or gone.
    ///
    /// `below` must not exceed the txid of the oldest image that any NameNode might start from.
    /// Otherwise, the edits after that image would be lost.
    ///
    /// Appends are blocked only while the files are renamed; [`Journal::sweep`] deletes them later.
    /// Until then, the newest purged segments may reappear after a power loss.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub async fn purge(&self, below: TxId) -> Result<Purged, JournalError> {
        let mut guard = self.acquire().await?;
        let mut purged = Purged::default();
        let purgeable = self.purgeable(below);
        guard.arm("purge");
        for first in purgeable {
            let path = self.path(&self.inner.borrow().segment(first)?.info);
            self.inner.borrow_mut().segments.remove(&first);
            let retired = self.retired_path();
            self.disk.rename(&path, &retired).await?;
            let mut inner = self.inner.borrow_mut();
            inner.leftovers.retired.push_back(retired);
            purged.segments.push(first);
        }
        let mut removed = false;
        for entry in self.disk.read_dir(&self.directory).await? {
            let stale = match Name::parse(&entry.name) {
                // Keep a copy that is still being fetched. A later purge will remove it.
                Name::Copy(first) => {
                    let copied = self.inner.borrow().has_live_copy(first);
                    first < below && self.is_decided(first) && !copied
                }
                // No other operation is running, so any temporary file was left by an interrupted
                // operation.
                Name::Temporary => true,
                _ => false,
            };
            if stale {
                self.disk
                    .remove_file(&self.directory.join(&entry.name))
                    .await?;
                removed = true;
            }
        }
        if removed {
            self.disk.sync_dir(&self.directory).await?;
        }
        guard.disarm();
        Ok(purged)
    }

    /// Deletes purged files, releases the unused space at the end of finalized segments, and
    /// prepares a spare file for the next segment. This is slow, but it does not block appends. If
    /// another sweep is already running, this returns immediately and leaves the work to that
    /// sweep.
    ///
    /// # Errors
    /// Returns [`JournalError::Poisoned`] or a disk error. In either case, the caller must stop
    /// writing.
    pub async fn sweep(&self) -> Result<(), JournalError> {
        self.sweep_in_steps(u64::MAX).await
    }

    /// Like [`Journal::sweep`], but frees a purged file `step_bytes` at a time. While a file system
    /// frees and discards blocks, durable writes to other files may have to wait.
    ///
    /// # Errors
    /// See [`Journal::sweep`].
    pub async fn sweep_in_steps(&self, step_bytes: u64) -> Result<(), JournalError> {
        assert!(step_bytes > 0, "a sweep must make progress");
        if std::mem::replace(&mut self.inner.borrow_mut().leftovers.busy, true) {
            return Ok(());
        }
        let _guard = SweepGuard(self);
        let mut removed = false;
        loop {
            self.inner.borrow().check_poison()?;
            match self.next_leftover() {
                Some(Leftover::Oversized(file, length)) => file.truncate(length).await?,
                Some(Leftover::Retired(path)) => {
                    self.delete(&path, step_bytes).await?;
                    removed = true;
                }
                None if std::mem::take(&mut removed) => self.disk.sync_dir(&self.directory).await?,
                None if self.wants_spare() => {
                    let created = self.new_spare().await?;
                    self.inner.borrow_mut().leftovers.out_of_space = !created;
                    if !created {
                        return Ok(());
                    }
                }
                None => return Ok(()),
            }
        }
    }

    /// Returns whether [`Journal::sweep`] has work that might succeed. On a full disk, creating a
    /// spare is retried only after some space has been released.
    #[must_use]
    pub fn has_leftovers(&self) -> bool {
        let inner = self.inner.borrow();
        let leftovers = &inner.leftovers;
        let queues_empty = leftovers.oversized.is_empty() && leftovers.retired.is_empty();
        !leftovers.busy && (!queues_empty || (self.wants_spare() && !leftovers.out_of_space))
    }

    /// Returns whether a spare file should be created for the next segment. A spare is needed only
    /// while a segment is being written.
    fn wants_spare(&self) -> bool {
        let inner = self.inner.borrow();
        !inner.spare && inner.open.is_some()
    }

    /// Creates a new spare file. Returns `false` if there is not enough space.
    async fn new_spare(&self) -> Result<bool, DiskError> {
        let path = self.retired_path();
        let file = match self.zeroed_file(&path).await {
            Ok(file) => file,
            Err(error) if error.is_full() => {
                // The file may not even have been created.
                if_found(self.disk.remove_file(&path).await)?;
                return Ok(false);
            }
            Err(error) => return Err(error),
        };
        file.sync_data().await?;
        drop(file);
        self.keep_as_spare(&path).await?;
        Ok(true)
    }

    fn next_leftover(&self) -> Option<Leftover<D>> {
        let leftovers = &mut self.inner.borrow_mut().leftovers;
        if let Some((file, length)) = leftovers.oversized.pop_front() {
            leftovers.out_of_space = false;
            return Some(Leftover::Oversized(file, length));
        }
        let path = leftovers.retired.pop_front()?;
        leftovers.out_of_space = false;
        Some(Leftover::Retired(path))
    }

    fn retired_path(&self) -> PathBuf {
        let leftovers = &mut self.inner.borrow_mut().leftovers;
        leftovers.names += 1;
        self.directory.join(retired_name(leftovers.names))
    }

    /// Returns whether a segment is finalized or gone, in which case recovery no longer needs it.
    fn is_decided(&self, first: TxId) -> bool {
        self.inner
            .borrow()
            .segments
            .get(&first)
            .is_none_or(|segment| segment.info.finalized)
    }

    fn purgeable(&self, below: TxId) -> Vec<TxId> {
        let inner = self.inner.borrow();
        let mut purgeable = Vec::new();
        for (&first, segment) in &inner.segments {
            // An in-progress segment can be purged if the next segment starts at or before `below`.
            // Where the two segments overlap, the records in the next segment take precedence.
            let superseded = inner
                .segments
                .range(first.next()..=below.max(first.next()))
                .next()
                .is_some_and(|(&next, _)| next <= below);
            let is_obsolete = if segment.info.finalized {
                segment.last() < below
            } else {
                superseded
            };
            if !is_obsolete || inner.is_open(first) {
                break;
            }
            purgeable.push(first);
        }
        purgeable
    }

    /// Removes a purged segment's file, and frees its space in steps if that is possible.
    async fn delete(&self, path: &Path, step_bytes: u64) -> Result<(), DiskError> {
        let large = self.open_if_longer(path, step_bytes).await?;
        self.disk.remove_file(path).await?;
        let Some(file) = large else {
            return Ok(());
        };
        match self.shrink(&file, step_bytes).await {
            // A copy-on-write file system needs space to truncate. Closing the file frees the rest.
            Err(error) if error.is_full() && error.op == DiskOp::Truncate => Ok(()),
            outcome => outcome,
        }
    }

    /// Opens a file for writing, if it is longer than `bytes` and not write-protected.
    async fn open_if_longer(&self, path: &Path, bytes: u64) -> Result<Option<D::File>, DiskError> {
        if bytes == u64::MAX {
            return Ok(None);
        }
        match self.disk.open(path, OpenOptions::write().direct()).await {
            Ok(file) => Ok((file.length().await? > bytes).then_some(file)),
            Err(error) if error.source.kind() == ErrorKind::PermissionDenied => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Empties a file that was just removed, unless it has another name, such as in a backup.
    async fn shrink(&self, file: &D::File, step_bytes: u64) -> Result<(), DiskError> {
        // A check before the removal could miss a hard link that is made just after it.
        if !file.is_deleted().await? {
            return Ok(());
        }
        // Otherwise, a crash could leave a truncated file under the segment's name.
        self.disk.sync_dir(&self.directory).await?;
        let mut length = file.length().await?;
        while length > 0 {
            length = length.saturating_sub(step_bytes);
            file.truncate(length).await?;
            // A journaling file system would otherwise discard many steps in one commit.
            file.sync_data().await?;
        }
        Ok(())
    }

    /// Installs a durable, zero-filled file as the spare.
    async fn keep_as_spare(&self, path: &Path) -> Result<(), DiskError> {
        self.disk
            .rename(path, &self.directory.join(SPARE_NAME))
            .await?;
        self.disk.sync_dir(&self.directory).await?;
        self.inner.borrow_mut().spare = true;
        Ok(())
    }
}
