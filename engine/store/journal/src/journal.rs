//! Opens a journal and locates its records.

use crate::header::{HEADER_LEN, Name, SPARE_NAME, finalized_name, in_progress_name};
use crate::purge::Leftovers;
use crate::scan::{Entry, Index, Scanned, Stream, read_header, scan, zero};
use crate::segment::Segment;
use crate::writer::Open;
use crate::{Batch, Digest, End, JournalError, Options, SegmentInfo, Tail};
use hadal_env::{Disk, DiskError, File, OpenOptions};
use hadal_types::{FormatVersion, TxId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::task::Waker;

/// An open journal for one namespace on one disk.
///
/// Methods take `&self` and may run concurrently on one shard. Concurrent appends are combined into
/// a single write. Operations that modify segments wait for pending appends and then run
/// exclusively. After a write fails or is canceled, all further writes fail with
/// [`JournalError::Poisoned`], but durable records can still be read.
pub struct Journal<D: Disk> {
    pub(crate) disk: D,
    pub(crate) directory: PathBuf,
    pub(crate) options: Options,
    /// The format version for new segments.
    pub(crate) version: Cell<FormatVersion>,
    pub(crate) committed: Cell<TxId>,
    pub(crate) inner: RefCell<Inner<D>>,
}

pub(crate) struct Inner<D: Disk> {
    pub(crate) segments: BTreeMap<TxId, Segment<D>>,
    pub(crate) open: Option<Open<D>>,
    pub(crate) spare: bool,
    pub(crate) leftovers: Leftovers<D>,
    /// Copies that are being fetched, or that are complete but not yet installed.
    pub(crate) copying: BTreeMap<TxId, Weak<()>>,
    pub(crate) queue: VecDeque<Batch>,
    pub(crate) queued_bytes: usize,
    /// The number of batches submitted (`tickets`) and made durable (`written`) since the journal
    /// was opened.
    pub(crate) tickets: u64,
    pub(crate) written: u64,
    /// Whether the write lock is held.
    pub(crate) busy: bool,
    /// The tasks waiting for the write lock.
    pub(crate) waiting: Vec<Waker>,
    /// If the journal is poisoned, the reason why.
    pub(crate) poisoned: Option<String>,
}

impl<D: Disk> Inner<D> {
    pub(crate) fn check_poison(&self) -> Result<(), JournalError> {
        self.poisoned
            .as_ref()
            .map_or(Ok(()), |reason| Err(JournalError::Poisoned(reason.clone())))
    }

    pub(crate) fn segment(&self, first: TxId) -> Result<&Segment<D>, JournalError> {
        self.segments
            .get(&first)
            .ok_or(JournalError::NoSegment { first })
    }

    pub(crate) fn segment_mut(&mut self, first: TxId) -> Result<&mut Segment<D>, JournalError> {
        self.segments
            .get_mut(&first)
            .ok_or(JournalError::NoSegment { first })
    }

    /// Returns whether a live `SegmentCopy` exists for this segment.
    pub(crate) fn has_live_copy(&self, first: TxId) -> bool {
        let copy = self.copying.get(&first);
        copy.is_some_and(|copy| copy.strong_count() > 0)
    }

    /// Returns whether this is the segment that is open for appending.
    pub(crate) fn is_open(&self, first: TxId) -> bool {
        self.open.as_ref().is_some_and(|open| open.first == first)
    }
}

impl<D: Disk> Journal<D> {
    /// Opens the journal in `directory`, creating the directory if necessary. The caller must hold
    /// the directory's lock.
    ///
    /// Opening cleans up after interrupted operations and scans the last finalized segment and all
    /// in-progress segments. It also makes the scanned data durable and zeroes any data after a
    /// gap. No segment is open for appending until you call [`Journal::resume`] or
    /// [`Journal::start_segment`].
    ///
    /// `committed` is the highest txid that this disk knows to be committed. A bad record at or
    /// below this txid is classified as corrupt. A bad record above this txid is classified as
    /// doubtful, meaning that it may or may not have been acknowledged.
    ///
    /// # Errors
    /// Returns an error if the disk fails, or if a segment belongs to another namespace or has an
    /// unknown format version. Corruption is not an error; see [`SegmentInfo::end`].
    pub async fn open(
        disk: &D,
        directory: &Path,
        options: Options,
        committed: TxId,
    ) -> Result<Self, JournalError> {
        assert!(
            options.initial_bytes >= HEADER_LEN as u64
                && options.initial_bytes.is_multiple_of(HEADER_LEN as u64),
            "initial_bytes must be a positive multiple of the block size"
        );
        disk.create_dir_all(directory).await?;
        let journal = Self {
            disk: disk.clone(),
            directory: directory.to_owned(),
            options,
            version: Cell::new(FormatVersion::OLDEST),
            committed: Cell::new(committed),
            inner: RefCell::new(Inner {
                segments: BTreeMap::new(),
                open: None,
                spare: false,
                leftovers: Leftovers::default(),
                copying: BTreeMap::new(),
                queue: VecDeque::new(),
                queued_bytes: 0,
                tickets: 0,
                written: 0,
                busy: false,
                waiting: Vec::new(),
                poisoned: None,
            }),
        };
        journal.list().await?;
        let (scan, in_progress) = {
            let inner = journal.inner.borrow();
            let in_progress: Vec<_> = inner
                .segments
                .values()
                .filter(|segment| !segment.info.finalized)
                .map(|segment| segment.info.first)
                .collect();
            let finalized = inner
                .segments
                .values()
                .rfind(|segment| segment.info.finalized)
                .map(|segment| segment.info.first);
            (finalized, in_progress)
        };
        if let Some(first) = scan {
            journal.rescan(first).await?;
        }
        for first in in_progress {
            journal.recover(first).await?;
        }
        Ok(journal)
    }

    /// Sets the format version for new segments.
    pub fn set_version(&self, version: FormatVersion) {
        self.version.set(version);
    }

    /// Formats the journal by removing the directory and recreating it empty.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub async fn erase(disk: &D, directory: &Path) -> Result<(), DiskError> {
        if disk.exists(directory).await? {
            disk.remove_dir_all(directory).await?;
        }
        disk.create_dir_all(directory).await
    }

    /// Reads the directory, and completes or undoes operations that a crash interrupted.
    async fn list(&self) -> Result<(), JournalError> {
        // If the previous process was killed, some visible names may not be durable yet.
        self.disk.sync_dir(&self.directory).await?;
        let mut segments = BTreeMap::new();
        let mut spare = None;
        let mut stale = Vec::new();
        // Entries are sorted by name, so finalized segments come before in-progress ones.
        for entry in self.disk.read_dir(&self.directory).await? {
            match Name::parse(&entry.name) {
                Name::Temporary | Name::Retired | Name::Copy(_) => stale.push(entry.name),
                Name::Finalized(first, last) => {
                    segments.insert(first, Segment::unscanned(first, Some(last)));
                }
                // A finalized copy was installed, but the node crashed before removing the
                // in-progress segment.
                Name::InProgress(first) if segments.contains_key(&first) => stale.push(entry.name),
                Name::InProgress(first) => {
                    segments.insert(first, Segment::unscanned(first, None));
                }
                Name::Other if entry.name == SPARE_NAME => spare = Some(entry.length),
                Name::Other => {}
            }
        }
        if spare.is_some_and(|length| length != self.initial_length()) {
            stale.push(SPARE_NAME.to_owned());
            spare = None;
        }
        for name in &stale {
            self.disk.remove_file(&self.directory.join(name)).await?;
        }
        if !stale.is_empty() {
            self.disk.sync_dir(&self.directory).await?;
        }
        let mut inner = self.inner.borrow_mut();
        (inner.segments, inner.spare) = (segments, spare.is_some());
        Ok(())
    }

    /// Scans an in-progress segment at startup, makes its contents durable, and zeroes any data
    /// after a gap.
    async fn recover(&self, first: TxId) -> Result<(), JournalError> {
        let file = self
            .disk
            .open(
                &self.directory.join(in_progress_name(first)),
                OpenOptions::write().direct().dsync(),
            )
            .await?;
        // A killed process can leave data that is readable but would not survive a power loss. Sync
        // the data before reporting it as present.
        file.sync_data().await?;
        let mut scanned = self.scan_file(&file, first, None).await?;
        let mut closed_gap = None;
        if let End::Gap(from) = scanned.end {
            closed_gap = Some(from);
            zero(&self.disk, &file, scanned.offset, scanned.data_end).await?;
            file.sync_data().await?;
            scanned = self.scan_file(&file, first, None).await?;
            assert_eq!(
                scanned.end,
                End::Clean,
                "the data after the gap should have been zeroed"
            );
        }
        let mut inner = self.inner.borrow_mut();
        let segment = inner.segment_mut(first)?;
        segment.scanned(scanned);
        segment.info.closed_gap = closed_gap;
        segment.file = Some(Rc::new(file));
        Ok(())
    }

    async fn scan_file(
        &self,
        file: &D::File,
        first: TxId,
        name_last: Option<TxId>,
    ) -> Result<Scanned, JournalError> {
        let (namespace_id, committed) = (self.options.namespace_id, self.committed.get());
        scan(&self.disk, file, first, name_last, namespace_id, committed).await
    }

    /// Scans a segment and stores the result.
    pub(crate) async fn rescan(&self, first: TxId) -> Result<SegmentInfo, JournalError> {
        let file = self.file(first).await?;
        let name_last = {
            let info = &self.inner.borrow().segment(first)?.info.clone();
            info.last.filter(|_| info.finalized)
        };
        let scanned = self.scan_file(&file, first, name_last).await?;
        let mut inner = self.inner.borrow_mut();
        let open = inner.is_open(first);
        let segment = inner.segment_mut(first)?;
        // The open segment may have grown during the scan, so its in-memory state is more recent.
        if !open {
            segment.scanned(scanned);
        }
        Ok(segment.info.clone())
    }

    /// Rescans a whole segment and reports whether it ends cleanly or, if not, why reading stops.
    ///
    /// # Errors
    /// Returns an error if the segment does not exist or the disk fails.
    pub async fn scan(&self, first: TxId) -> Result<SegmentInfo, JournalError> {
        let _guard = self.exclusive().await?;
        self.rescan(first).await
    }

    /// Raises the highest txid known to be committed. Later scans use it to classify bad records.
    pub fn note_committed(&self, txid: TxId) {
        self.committed.set(self.committed.get().max(txid));
    }

    /// Returns all segments in txid order.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.inner
            .borrow()
            .segments
            .values()
            .map(|segment| segment.info.clone())
            .collect()
    }

    /// Returns the segment that starts at `first`, if any.
    #[must_use]
    pub fn segment(&self, first: TxId) -> Option<SegmentInfo> {
        self.inner
            .borrow()
            .segments
            .get(&first)
            .map(|segment| segment.info.clone())
    }

    /// Returns the segment that is open for appending, if any.
    #[must_use]
    pub fn tail(&self) -> Option<Tail> {
        self.inner.borrow().open.as_ref().map(Open::tail)
    }

    /// Returns the reason why the journal no longer accepts writes, if it is poisoned.
    #[must_use]
    pub fn poisoned(&self) -> Option<String> {
        self.inner.borrow().poisoned.clone()
    }

    /// The file length of a new segment.
    pub(crate) fn initial_length(&self) -> u64 {
        HEADER_LEN as u64 + self.options.initial_bytes
    }

    pub(crate) fn path(&self, info: &SegmentInfo) -> PathBuf {
        self.directory.join(match info.last {
            Some(last) if info.finalized => finalized_name(info.first, last),
            _ => in_progress_name(info.first),
        })
    }

    /// Returns a segment's file, opening it if necessary.
    pub(crate) async fn file(&self, first: TxId) -> Result<Rc<D::File>, JournalError> {
        let (path, options) = {
            let inner = self.inner.borrow();
            let segment = inner.segment(first)?;
            if let Some(file) = &segment.file {
                return Ok(file.clone());
            }
            let options = if segment.info.finalized {
                OpenOptions::read().direct()
            } else {
                OpenOptions::write().direct().dsync()
            };
            (self.path(&segment.info), options)
        };
        let file = Rc::new(self.disk.open(&path, options).await?);
        let mut inner = self.inner.borrow_mut();
        // A quiet cluster retains thousands of segments, so keep only one finalized segment open.
        for segment in inner.segments.values_mut().filter(|it| it.info.finalized) {
            segment.file = None;
        }
        if let Ok(segment) = inner.segment_mut(first) {
            segment.file = Some(file.clone());
        }
        Ok(file)
    }

    /// Returns the position of record `txid` in a segment, along with the digest before it. If
    /// `txid` is the next record to be written, returns the position where it will go.
    pub(crate) async fn locate(&self, first: TxId, txid: TxId) -> Result<Entry, JournalError> {
        let file = self.file(first).await?;
        let mut position = {
            let inner = self.inner.borrow();
            let segment = inner.segment(first)?;
            if let (true, Some(digest), true) = (
                txid == segment.last().next(),
                segment.info.digest,
                segment.offset > 0,
            ) {
                return Ok(Entry {
                    txid,
                    offset: segment.offset,
                    digest,
                });
            }
            segment.index.nearest(txid)
        };
        if position.is_none() {
            let header = read_header(&self.disk, &file, first, self.options.namespace_id).await?;
            let header = header.ok_or(JournalError::Unreadable { first, from: first })?;
            let mut inner = self.inner.borrow_mut();
            let segment = inner.segment_mut(first)?;
            segment.info.writer_epoch = Some(header.writer_epoch);
            segment.info.digest_before = Some(header.digest_before);
            segment.index = Index::starting(&header);
            position = segment.index.nearest(txid);
        }
        let mut position = position.ok_or(JournalError::TxidUnavailable {
            txid,
            oldest: Some(first),
        })?;
        if position.txid == txid {
            return Ok(position);
        }
        let mut stream = Stream::at(&self.disk, &file, position.offset).await?;
        let mut visited = Vec::new();
        while position.txid < txid {
            let length = crate::read::next_record(&mut stream, position.txid)
                .await?
                .ok_or(JournalError::Unreadable {
                    first,
                    from: position.txid,
                })?;
            position = stream.advance(position, length);
            visited.push(position);
        }
        let mut inner = self.inner.borrow_mut();
        if let Ok(segment) = inner.segment_mut(first) {
            visited
                .into_iter()
                .for_each(|position| segment.index.note(position));
        }
        Ok(position)
    }

    /// Returns the running digest after the durable record `txid`. This also works for the txid
    /// just before a segment's first record.
    ///
    /// # Errors
    /// Returns [`JournalError::TxidUnavailable`], [`JournalError::Unreadable`] or a disk error.
    pub async fn digest_at(&self, txid: TxId) -> Result<Digest, JournalError> {
        let first = {
            let inner = self.inner.borrow();
            let containing = inner
                .segments
                .range(..=txid)
                .next_back()
                .filter(|(_, segment)| txid <= segment.last());
            let following = inner.segments.get(&txid.next());
            let oldest = inner.segments.keys().next().copied();
            let segment = containing
                .map(|(_, segment)| segment)
                .or(following)
                .ok_or(JournalError::TxidUnavailable { txid, oldest })?;
            segment.info.first
        };
        Ok(self.locate(first, txid.next()).await?.digest)
    }
}
