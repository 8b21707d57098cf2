//! A replica stored in its own files. [`Geometry`] describes their layout.
//!
//! The meta file goes through the page cache, except for the tail records of a log that is
//! otherwise synced. The data file may start out with direct
//! writes, and continue with cached ones, so no page is written in both modes. A reader must use the
//! same mode as any unsynced writes, but may use either mode after a sync. See
//! [`ReplicaFile::required_access`].

use super::names::{self, meta_path};
use crate::StoreError;
use crate::layout::format::{FileHeader, StoredState, decode_checksums};
use crate::layout::geometry::{Geometry, PAGE, TAIL_SLOTS};
use crate::volume::Volume;
use crate::volume::lent_checksums::LentChecksums;
use futures_util::future::join;
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::{BlockId, GenerationStamp, Planted};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::{Rc, Weak};

/// How the data file is read or written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Access {
    Cached,
    Direct,
}

/// Keeps a replica's files open, even if they are renamed or removed.
pub(crate) struct Handles<D: Disk> {
    pub(crate) meta: Rc<D::File>,
    /// The data file, opened for cached I/O.
    pub(crate) data: Rc<D::File>,
    /// The data file, opened for direct I/O. Present only if it may be needed.
    pub(crate) direct: Option<Rc<D::File>>,
}

impl<D: Disk> Clone for Handles<D> {
    fn clone(&self) -> Self {
        Self {
            meta: self.meta.clone(),
            data: self.data.clone(),
            direct: self.direct.clone(),
        }
    }
}

/// A reference to a file's current tail record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TailRef {
    pub(crate) slot: u8,
    pub(crate) sequence: u64,
    /// Index of the unit that the record holds.
    pub(crate) unit: u64,
    /// Number of data bytes in the record.
    pub(crate) bytes: u32,
}

/// The state of a [`ReplicaFile`] as plain data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct FileSnapshot {
    pub(crate) data_length: u64,
    pub(crate) meta_length: u64,
    pub(crate) in_place: u64,
    pub(crate) tail: Option<TailRef>,
    pub(crate) durable_tail: Option<u8>,
    pub(crate) next_page: u8,
    pub(crate) name_durable: bool,
    pub(crate) has_stale_trailing_data: bool,
    pub(crate) tail_floor: u64,
    pub(crate) dirty: bool,
    pub(crate) direct_end: u64,
    pub(crate) was_scanned: bool,
}

/// A replica's data file and meta file. They are modified only while the replica's body is locked.
pub(crate) struct ReplicaFile<D: Disk> {
    pub(crate) volume: Rc<Volume<D>>,
    pub(crate) id: BlockId,
    /// The path of the data file.
    pub(crate) path: PathBuf,
    /// File handles, which stay open only while a reader or writer uses them. An idle replica holds
    /// no file descriptors.
    meta: RefCell<Weak<D::File>>,
    data: RefCell<Weak<D::File>>,
    direct: RefCell<Weak<D::File>>,
    pub(crate) geometry: Geometry,
    /// The length of the data file, including preallocated space.
    pub(crate) data_length: Cell<u64>,
    pub(crate) meta_length: Cell<u64>,
    /// Whether the data file has changed, or the replica was closed, since the last sync.
    pub(super) dirty: Cell<bool>,
    /// The end offset of the direct writes made since the last sync.
    direct_end: Cell<u64>,
    /// Whether a client has read a long range of this replica since the process started.
    pub(crate) was_scanned: Cell<bool>,
    /// The length of the block's prefix that is stored in its final location. This covers only
    /// complete units whose writes have finished.
    pub(crate) in_place: Cell<u64>,
    pub(crate) tail: Cell<Option<TailRef>>,
    /// Slot of the newest tail that is known to be durable.
    pub(crate) durable_tail: Cell<Option<u8>>,
    /// Header page to write next.
    pub(crate) next_page: Cell<u8>,
    /// Whether the parent directory has been synced, so that the file names survive a crash.
    pub(crate) name_durable: Cell<bool>,
    /// Whether the files may still contain units and checksums past the replica's length, left over
    /// from a truncation.
    pub(crate) has_stale_trailing_data: Cell<bool>,
    /// The lowest sequence number that a valid tail record can have while the replica is open.
    /// Records with lower numbers were written before a truncation.
    pub(crate) tail_floor: Cell<u64>,
}

impl<D: Disk> ReplicaFile<D> {
    /// Creates empty files for a new replica. They are not yet durable.
    pub(crate) async fn create(
        volume: &Rc<Volume<D>>,
        id: BlockId,
        geometry: Geometry,
    ) -> Result<(Self, Handles<D>), StoreError> {
        volume.alive()?;
        // An earlier replica may have been lost without being deleted.
        LentChecksums(volume).revoke(id).await?;
        let state = FileSnapshot::default();
        let file = Self::new(volume, id, volume.replica_path(id), geometry, state);
        let create = async |path: PathBuf| {
            let opened = volume.check(volume.disk.open(&path, OpenOptions::create()).await)?;
            let length = volume.check(opened.length().await)?;
            Ok::<_, StoreError>((Rc::new(opened), length > 0))
        };
        loop {
            let (meta, has_old_meta) = create(meta_path(&file.path)).await?;
            let (data, has_old_data) = create(file.path.clone()).await?;
            if has_old_meta || has_old_data {
                // Never reuse leftover files, because a short-circuit reader may still have them
                // open.
                names::remove(volume, &file.path).await?;
                volume.sync_replicas_dir().await?;
                continue;
            }
            volume.counters.update(|c| c.files_created += 1);
            *file.meta.borrow_mut() = Rc::downgrade(&meta);
            *file.data.borrow_mut() = Rc::downgrade(&data);
            // Even an empty data file needs a sync to survive a power failure.
            file.dirty.set(true);
            let direct = None;
            return Ok((file, Handles { meta, data, direct }));
        }
    }

    /// Creates the in-memory state of a replica's files, without opening anything.
    pub(crate) fn new(
        volume: &Rc<Volume<D>>,
        id: BlockId,
        path: PathBuf,
        geometry: Geometry,
        state: FileSnapshot,
    ) -> Self {
        Self {
            volume: volume.clone(),
            id,
            path,
            meta: RefCell::default(),
            data: RefCell::default(),
            direct: RefCell::default(),
            geometry,
            data_length: Cell::new(state.data_length),
            meta_length: Cell::new(state.meta_length),
            dirty: Cell::new(state.dirty),
            direct_end: Cell::new(state.direct_end),
            was_scanned: Cell::new(state.was_scanned),
            in_place: Cell::new(state.in_place),
            tail: Cell::new(state.tail),
            durable_tail: Cell::new(state.durable_tail),
            next_page: Cell::new(state.next_page),
            name_durable: Cell::new(state.name_durable),
            has_stale_trailing_data: Cell::new(state.has_stale_trailing_data),
            tail_floor: Cell::new(state.tail_floor),
        }
    }

    pub(crate) fn snapshot(&self) -> FileSnapshot {
        FileSnapshot {
            data_length: self.data_length.get(),
            meta_length: self.meta_length.get(),
            in_place: self.in_place.get(),
            tail: self.tail.get(),
            durable_tail: self.durable_tail.get(),
            next_page: self.next_page.get(),
            name_durable: self.name_durable.get(),
            has_stale_trailing_data: self.has_stale_trailing_data.get(),
            tail_floor: self.tail_floor.get(),
            dirty: self.dirty.get(),
            direct_end: self.direct_end.get(),
            was_scanned: self.was_scanned.get(),
        }
    }

    /// The combined size of both files on disk, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.data_length.get() + self.meta_length.get()
    }

    /// Opens the meta file, or returns the existing handle.
    pub(crate) async fn open_meta(&self) -> Result<Rc<D::File>, StoreError> {
        self.open_once(&self.meta, meta_path, OpenOptions::write())
            .await
    }

    /// Opens the meta file for direct writes that are durable when they complete.
    pub(crate) async fn open_durable_meta(&self) -> Result<Rc<D::File>, StoreError> {
        let options = match Planted::SkipTailSync.is_on() {
            true => OpenOptions::write(),
            false => OpenOptions::write().direct().dsync(),
        };
        self.open_once(&RefCell::default(), meta_path, options)
            .await
    }

    /// Opens the data file, or returns the existing handle.
    pub(crate) async fn open_data(&self, access: Access) -> Result<Rc<D::File>, StoreError> {
        let (cached_handle, options) = match access {
            Access::Cached => (&self.data, OpenOptions::write()),
            Access::Direct => (&self.direct, OpenOptions::write().direct()),
        };
        self.open_once(cached_handle, |path| path.to_owned(), options)
            .await
    }

    /// Opens both files for cached I/O.
    pub(crate) async fn open(&self) -> Result<Handles<D>, StoreError> {
        Ok(Handles {
            meta: self.open_meta().await?,
            data: self.open_data(Access::Cached).await?,
            direct: None,
        })
    }

    async fn open_once(
        &self,
        cached_handle: &RefCell<Weak<D::File>>,
        path_of: fn(&std::path::Path) -> PathBuf,
        options: OpenOptions,
    ) -> Result<Rc<D::File>, StoreError> {
        if let Some(open) = cached_handle.borrow().upgrade() {
            return Ok(open);
        }
        self.volume.alive()?;
        let handle = match self.volume.disk.open(&path_of(&self.path), options).await {
            Err(error) if error.is_not_found() => {
                return Err(StoreError::corrupt(self.id, "replica file is missing"));
            }
            other => Rc::new(self.volume.check(other)?),
        };
        *cached_handle.borrow_mut() = Rc::downgrade(&handle);
        Ok(handle)
    }

    /// Returns the access mode to use for reading at `position`. The mode must match that
    /// of any unsynced writes. Returns `None` if either mode works.
    pub(crate) fn required_access(&self, position: u64) -> Option<Access> {
        if position < self.direct_end.get() {
            Some(Access::Direct)
        } else {
            self.dirty.get().then_some(Access::Cached)
        }
    }

    /// Returns how far a read from `position` may go without changing its mode.
    pub(crate) fn same_access_until(&self, position: u64) -> u64 {
        Some(self.direct_end.get())
            .filter(|end| position < *end)
            .unwrap_or(u64::MAX)
    }

    /// Records the start of a data file write that ends at offset `end`.
    pub(crate) fn begin_data_write(&self, access: Access, end: u64) {
        self.dirty.set(true);
        if access == Access::Direct {
            self.direct_end.set(end);
        }
        self.grow(&self.data_length, end);
    }

    /// Records the start of a meta file write that ends at offset `end`.
    pub(crate) fn begin_meta_write(&self, end: u64) {
        self.grow(&self.meta_length, end);
    }

    /// Updates the space accounting for a file that is now at least `end` bytes long. Returns the
    /// number of bytes it grew by.
    fn grow(&self, length: &Cell<u64>, end: u64) -> u64 {
        let growth = end.saturating_sub(length.get());
        if growth > 0 {
            length.set(end);
            self.volume.shared.took(growth);
            self.volume.shared.use_bytes(growth);
        }
        growth
    }

    /// Builds a header for this replica with the next sequence number.
    pub(crate) fn header(
        &self,
        state: StoredState,
        stamp: GenerationStamp,
        synced_length: u64,
    ) -> FileHeader {
        FileHeader {
            state,
            settled: false,
            id: self.id,
            stamp,
            length: 0,
            synced_length,
            sequence: self.volume.next_sequence(),
            tail_sequence: 0,
            tail_floor: self.tail_floor.get(),
            bytes_per_checksum: self.geometry.bytes_per_checksum as u32,
            writer_crc: self.geometry.writer_crc,
            group_bytes: self.geometry.group as u32,
            storage: self.volume.storage,
        }
    }

    /// Returns the offset of the header page to write next. The two pages alternate, so a torn
    /// write leaves the other one intact.
    pub(crate) fn next_header_offset(&self) -> u64 {
        let page = self.next_page.get();
        self.next_page.set(1 - page);
        u64::from(page) * PAGE as u64
    }

    /// Returns a tail slot that holds neither the durable tail nor the most recently written one.
    pub(crate) fn free_tail_slot(&self) -> u8 {
        let current = self.tail.get().map(|tail| tail.slot);
        let durable = self.durable_tail.get();
        (0..TAIL_SLOTS as u8)
            .find(|slot| Some(*slot) != current && Some(*slot) != durable)
            .expect("at most two of the three tail slots are in use")
    }

    /// Preallocates space for the headers and tail records, so that a full disk cannot prevent
    /// recovery.
    pub(crate) async fn allocate_meta(&self) -> Result<(), StoreError> {
        let (current_len, end) = (self.meta_length.get(), self.geometry.head_offset(0));
        if current_len < end {
            let meta = self.open_meta().await?;
            self.volume
                .check(meta.allocate(current_len, end - current_len).await)?;
            self.grow(&self.meta_length, end);
        }
        Ok(())
    }

    /// Returns the length to give the data file so that it has room for `end` bytes, of a replica
    /// that is `expected` to stop at that length.
    pub(crate) fn next_allocation(&self, end: u64, expected: u64) -> u64 {
        let current_len = self.data_length.get();
        if end <= current_len {
            return current_len;
        }
        // The step grows with the replica, so that a small one wastes little space, and a bulk
        // writer still reaches the full step with its third allocation.
        let step = (4 * end).min(self.volume.options.allocate_step);
        // A full block then leaves nothing to trim, which would cost a journal commit and a discard.
        let limit = if end <= expected { expected } else { u64::MAX };
        end.max(limit.min(current_len + step))
            .next_multiple_of(PAGE as u64)
    }

    /// Allocates all the space that writing `range` of the block takes, including its checksums.
    /// Returns the number of bytes by which the data file grew.
    pub(crate) async fn reserve(&self, range: Range<u64>) -> Result<u64, StoreError> {
        let (Handles { meta, data, .. }, volume) = (self.open().await?, &self.volume);
        let meta_end = self.geometry.meta_end(range.end);
        let data_space = data.allocate(range.start, range.end - range.start);
        let (meta_space, data_space) = join(meta.allocate(0, meta_end), data_space).await;
        if let Err(error) = volume.check(meta_space).and(volume.check(data_space)) {
            // A failed allocation keeps what it got, and closing the replica must free that.
            self.grow(&self.meta_length, volume.check(meta.length().await)?);
            self.grow(&self.data_length, volume.check(data.length().await)?);
            return Err(error);
        }
        self.grow(&self.meta_length, meta_end);
        Ok(self.grow(&self.data_length, range.end))
    }

    /// Preallocates space for data up to `end` and beyond. Returns the number of newly allocated
    /// bytes.
    pub(crate) async fn allocate_data(
        &self,
        access: Access,
        end: u64,
        expected: u64,
    ) -> Result<u64, StoreError> {
        let current_len = self.data_length.get();
        if end <= current_len {
            return Ok(0);
        }
        // Preallocating, and freeing the excess on close, can wait for the device, which a cached write
        // does not. The file system also places such data in the order of writeback, which saves seeks.
        // But a log that is synced in small steps would be scattered.
        if access == Access::Cached && !self.name_durable.get() {
            return Ok(self.grow(&self.data_length, end));
        }
        let target = self.next_allocation(end, expected);
        let file = self.open_data(Access::Cached).await?;
        let result = match file.allocate(current_len, target - current_len).await {
            // A nearly full disk may have room for this write but not for a whole step.
            Err(error) if error.is_full() && target > end => file
                .allocate(current_len, end - current_len)
                .await
                .map(|()| end),
            other => other.map(|()| target),
        };
        Ok(self.grow(&self.data_length, self.volume.check(result)?))
    }

    /// Truncates both files to the size needed for a replica of `length` bytes.
    pub(crate) async fn truncate_to(&self, length: u64) -> Result<(), StoreError> {
        if self.data_length.get() > length {
            let data = self.open_data(Access::Cached).await?;
            self.dirty.set(true);
            self.shrink(&data, &self.data_length, length).await?;
        }
        let end = self.geometry.meta_end(length);
        if self.meta_length.get() > end {
            let meta = self.open_meta().await?;
            self.shrink(&meta, &self.meta_length, end).await?;
        }
        Ok(())
    }

    async fn shrink(&self, file: &D::File, length: &Cell<u64>, end: u64) -> Result<(), StoreError> {
        self.volume.check(file.truncate(end).await)?;
        let freed = length.replace(end) - end;
        self.volume.shared.free_bytes(freed);
        self.volume.shared.space().returned(freed);
        Ok(())
    }

    /// Makes all completed writes and both directory entries durable. There must be no writes in
    /// flight.
    pub(crate) async fn sync(&self) -> Result<(), StoreError> {
        let tail = self.tail.get();
        let Handles { meta, data, .. } = self.open().await?;
        self.volume.alive()?;
        self.volume.counters.update(|c| c.syncs += 1);
        // For most `hsync` calls, only the tail record has changed.
        let sync_data = async {
            if self.dirty.get() {
                self.volume.check(data.sync_data().await)
            } else {
                Ok(())
            }
        };
        // Sync both files concurrently, so that the file system commits its journal only once.
        let sync_meta = async { self.volume.check(meta.sync_data().await) };
        let (data, meta) = join(sync_data, sync_meta).await;
        data.and(meta)?;
        self.dirty.set(false);
        self.direct_end.set(0);
        if !self.name_durable.get() {
            self.volume.sync_replicas_dir().await?;
            self.name_durable.set(true);
        }
        if let Some(tail) = tail {
            self.durable_tail.set(Some(tail.slot));
        }
        Ok(())
    }

    /// Reads the checksums for `range`, which must consist of whole chunks within one group.
    pub(crate) async fn read_checksums(&self, range: Range<u64>) -> Result<Vec<u32>, StoreError> {
        let geometry = &self.geometry;
        let chunk = geometry.bytes_per_checksum as u64;
        let count = ((range.end - range.start) / chunk) as usize;
        if count == 0 {
            return Ok(Vec::new());
        }
        let offset = geometry.checksum_offset(range.start);
        let meta = self.open_meta().await?;
        let buf = self.volume.disk.buf(count * 4).await;
        let buf = self
            .volume
            .read(self.id, &meta, buf, 0..count * 4, offset)
            .await?;
        Ok(decode_checksums(
            self.id,
            range.start / chunk,
            count,
            buf.as_ref(),
        ))
    }

    /// Reads whole units from one group into `buf[range]`, using the page cache if possible.
    pub(crate) async fn read_units(
        &self,
        buf: D::Buf,
        range: Range<usize>,
        offset: u64,
    ) -> Result<D::Buf, StoreError> {
        let access = self.required_access(offset).unwrap_or(Access::Cached);
        let data = self.open_data(access).await?;
        self.volume.read(self.id, &data, buf, range, offset).await
    }
}
