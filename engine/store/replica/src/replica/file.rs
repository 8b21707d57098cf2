//! A replica in files of its own. [`Geometry`] describes them.
//!
//! The meta file always goes through the page cache. The data file starts with direct I/O, which
//! costs a bulk transfer the least CPU time, and changes to the page cache for good at the first
//! flush. So no page is written both ways, and a reader only has to avoid the other kind of access
//! until the next sync: see [`ReplicaFile::required_access`].

use super::names::{self, meta_path};
use crate::StoreError;
use crate::layout::format::{FileHeader, StoredState, decode_checksums};
use crate::layout::geometry::{Geometry, PAGE, TAIL_SLOTS};
use crate::volume::Volume;
use futures_util::future::join;
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::{BlockId, GenerationStamp};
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

/// Keeps the files of a replica open, even if they are renamed or removed.
pub(crate) struct Handles<D: Disk> {
    pub(crate) meta: Rc<D::File>,
    /// The data file, through the page cache.
    pub(crate) data: Rc<D::File>,
    /// The data file with direct I/O, if that may be needed.
    pub(crate) direct: Option<Rc<D::File>>,
}

/// The current tail record of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TailRef {
    pub(crate) slot: u8,
    pub(crate) sequence: u64,
    /// Index of the unit it holds.
    pub(crate) unit: u64,
    /// Bytes of the unit.
    pub(crate) bytes: u32,
}

/// The state of a [`ReplicaFile`] as plain data, to hand it to another shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileFacts {
    data_length: u64,
    meta_length: u64,
    in_place: u64,
    tail: Option<TailRef>,
    durable_tail: Option<u8>,
    next_page: u8,
    name_durable: bool,
    stale_beyond: bool,
    tail_floor: u64,
}

/// The files of a replica. They change only while the replica's body is locked.
pub(crate) struct ReplicaFile<D: Disk> {
    pub(crate) volume: Rc<Volume<D>>,
    pub(crate) id: BlockId,
    /// The path of the data file.
    pub(crate) path: PathBuf,
    /// The open files, as long as somebody reads or writes them. A replica at rest holds no file descriptor.
    meta: RefCell<Weak<D::File>>,
    data: RefCell<Weak<D::File>>,
    direct: RefCell<Weak<D::File>>,
    pub(crate) geometry: Geometry,
    /// The length of the data file, including preallocated space.
    pub(crate) data_length: Cell<u64>,
    pub(crate) meta_length: Cell<u64>,
    /// Whether the data file has changed since the last sync.
    dirty: Cell<bool>,
    /// The end of the direct writes since the last sync.
    direct_end: Cell<u64>,
    /// Whether a client has read a long range since this process started.
    pub(crate) was_scanned: Cell<bool>,
    /// Bytes of the block, from its start, that lie in their final place: complete units whose writes have completed.
    pub(crate) in_place: Cell<u64>,
    pub(crate) tail: Cell<Option<TailRef>>,
    /// Slot of the newest tail known durable.
    pub(crate) durable_tail: Cell<Option<u8>>,
    /// Header page to write next.
    pub(crate) next_page: Cell<u8>,
    /// Whether its name survives a crash: its directory was synced.
    pub(crate) name_durable: Cell<bool>,
    /// Whether units and checksums from before a truncation may lie behind its length.
    pub(crate) stale_beyond: Cell<bool>,
    /// Least sequence of a tail record that counts while the replica is open. Older ones are from before a truncation.
    pub(crate) tail_floor: Cell<u64>,
}

impl<D: Disk> ReplicaFile<D> {
    /// Creates the files of a new replica: empty, and not durable.
    pub(crate) async fn create(
        volume: &Rc<Volume<D>>,
        id: BlockId,
        geometry: Geometry,
    ) -> Result<(Self, Handles<D>), StoreError> {
        volume.alive()?;
        let file = Self::new(volume, id, volume.replica_path(id), geometry);
        let create = async |path: PathBuf| {
            let opened = volume.check(volume.disk.open(&path, OpenOptions::create()).await)?;
            let length = volume.check(opened.length().await)?;
            Ok::<_, StoreError>((Rc::new(opened), length > 0))
        };
        loop {
            let (meta, has_old_meta) = create(meta_path(&file.path)).await?;
            let (data, has_old_data) = create(file.path.clone()).await?;
            if has_old_meta || has_old_data {
                // Leftovers are never reused: a short-circuit reader may still have them open.
                names::remove(volume, &file.path).await?;
                volume.sync_replicas_dir().await?;
                continue;
            }
            volume.counters.update(|c| c.files_created += 1);
            *file.meta.borrow_mut() = Rc::downgrade(&meta);
            *file.data.borrow_mut() = Rc::downgrade(&data);
            // Even an empty data file needs a sync to be there after a power failure.
            file.dirty.set(true);
            let direct = None;
            return Ok((file, Handles { meta, data, direct }));
        }
    }

    /// A replica file that is not open and counts as empty.
    pub(crate) fn new(
        volume: &Rc<Volume<D>>,
        id: BlockId,
        path: PathBuf,
        geometry: Geometry,
    ) -> Self {
        Self {
            volume: volume.clone(),
            id,
            path,
            meta: RefCell::default(),
            data: RefCell::default(),
            direct: RefCell::default(),
            geometry,
            data_length: Cell::new(0),
            meta_length: Cell::new(0),
            dirty: Cell::new(false),
            direct_end: Cell::new(0),
            was_scanned: Cell::new(false),
            in_place: Cell::new(0),
            tail: Cell::new(None),
            durable_tail: Cell::new(None),
            next_page: Cell::new(0),
            name_durable: Cell::new(false),
            stale_beyond: Cell::new(false),
            tail_floor: Cell::new(0),
        }
    }

    pub(crate) fn facts(&self) -> FileFacts {
        FileFacts {
            data_length: self.data_length.get(),
            meta_length: self.meta_length.get(),
            in_place: self.in_place.get(),
            tail: self.tail.get(),
            durable_tail: self.durable_tail.get(),
            next_page: self.next_page.get(),
            name_durable: self.name_durable.get(),
            stale_beyond: self.stale_beyond.get(),
            tail_floor: self.tail_floor.get(),
        }
    }

    pub(crate) fn set_facts(&self, facts: FileFacts) {
        self.data_length.set(facts.data_length);
        self.meta_length.set(facts.meta_length);
        self.in_place.set(facts.in_place);
        self.tail.set(facts.tail);
        self.durable_tail.set(facts.durable_tail);
        self.next_page.set(facts.next_page);
        self.name_durable.set(facts.name_durable);
        self.stale_beyond.set(facts.stale_beyond);
        self.tail_floor.set(facts.tail_floor);
    }

    /// The bytes that both files take on the disk.
    pub(crate) fn bytes(&self) -> u64 {
        self.data_length.get() + self.meta_length.get()
    }

    /// Opens the meta file, unless it is open.
    pub(crate) async fn open_meta(&self) -> Result<Rc<D::File>, StoreError> {
        self.open_once(&self.meta, meta_path, OpenOptions::write())
            .await
    }

    /// Opens the data file, unless it is open.
    pub(crate) async fn open_data(&self, access: Access) -> Result<Rc<D::File>, StoreError> {
        let (known, options) = match access {
            Access::Cached => (&self.data, OpenOptions::write()),
            Access::Direct => (&self.direct, OpenOptions::write().direct()),
        };
        self.open_once(known, |path| path.to_owned(), options).await
    }

    /// Opens both files, without direct I/O.
    pub(crate) async fn open(&self) -> Result<Handles<D>, StoreError> {
        Ok(Handles {
            meta: self.open_meta().await?,
            data: self.open_data(Access::Cached).await?,
            direct: None,
        })
    }

    async fn open_once(
        &self,
        known: &RefCell<Weak<D::File>>,
        path_of: fn(&std::path::Path) -> PathBuf,
        options: OpenOptions,
    ) -> Result<Rc<D::File>, StoreError> {
        if let Some(open) = known.borrow().upgrade() {
            return Ok(open);
        }
        self.volume.alive()?;
        let handle = match self.volume.disk.open(&path_of(&self.path), options).await {
            Err(error) if error.is_not_found() => {
                return Err(StoreError::Corrupt {
                    id: self.id,
                    what: "its file is missing",
                });
            }
            other => Rc::new(self.volume.check(other)?),
        };
        *known.borrow_mut() = Rc::downgrade(&handle);
        Ok(handle)
    }

    /// How the group with this byte must be read because of unsynced writes; `None` if either way is fine.
    pub(crate) fn required_access(&self, position: u64) -> Option<Access> {
        if position < self.direct_end.get() {
            Some(Access::Direct)
        } else {
            self.dirty.get().then_some(Access::Cached)
        }
    }

    /// Records that a write to the data file begins, which ends at `end`.
    pub(crate) fn begin_data_write(&self, access: Access, end: u64) {
        self.dirty.set(true);
        if access == Access::Direct {
            self.direct_end.set(end);
        }
        self.grow(&self.data_length, end);
    }

    /// Records that a write to the meta file begins, which ends at `end`.
    pub(crate) fn begin_meta_write(&self, end: u64) {
        self.grow(&self.meta_length, end);
    }

    /// Accounts for a file that is now at least `end` bytes long. Returns by how much it grew.
    fn grow(&self, length: &Cell<u64>, end: u64) -> u64 {
        let more = end.saturating_sub(length.get());
        if more > 0 {
            length.set(end);
            self.volume.shared.took(more);
            self.volume.shared.use_bytes(more);
        }
        more
    }

    /// A header of this replica with the next sequence.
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

    /// Offset of the header page to write next. The two take turns, so that a torn write leaves the other one.
    pub(crate) fn next_header_offset(&self) -> u64 {
        let page = self.next_page.get();
        self.next_page.set(1 - page);
        u64::from(page) * PAGE as u64
    }

    /// A tail slot that holds neither the durable nor the last written tail.
    pub(crate) fn free_tail_slot(&self) -> u8 {
        let current = self.tail.get().map(|tail| tail.slot);
        let durable = self.durable_tail.get();
        (0..TAIL_SLOTS as u8)
            .find(|slot| Some(*slot) != current && Some(*slot) != durable)
            .expect("three slots, two in use at most")
    }

    /// Reserves the space for headers and tail records, so that a full disk does not prevent a recovery.
    pub(crate) async fn allocate_meta(&self) -> Result<(), StoreError> {
        let (have, end) = (self.meta_length.get(), self.geometry.head_offset(0));
        if have < end {
            let meta = self.open_meta().await?;
            self.volume.check(meta.allocate(have, end - have).await)?;
            self.grow(&self.meta_length, end);
        }
        Ok(())
    }

    /// Reserves space for the data up to `end`, in steps. Returns the bytes newly allocated.
    pub(crate) async fn allocate_data(&self, end: u64) -> Result<u64, StoreError> {
        let have = self.data_length.get();
        if end <= have {
            return Ok(0);
        }
        let step = self.volume.options.allocate_step.max(PAGE as u64);
        let target = end.max(have + step).next_multiple_of(PAGE as u64);
        let file = self.open_data(Access::Cached).await?;
        let result = match file.allocate(have, target - have).await {
            // Near the end of the disk the step may be too much where the need is not.
            Err(error) if error.is_full() && target > end => {
                file.allocate(have, end - have).await.map(|()| end)
            }
            other => other.map(|()| target),
        };
        Ok(self.grow(&self.data_length, self.volume.check(result)?))
    }

    /// Removes everything from both files that a replica of this length does not need.
    pub(crate) async fn cut_to(&self, length: u64) -> Result<(), StoreError> {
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
        self.volume.shared.free_bytes(length.replace(end) - end);
        Ok(())
    }

    /// Makes all completed writes, and the names of the files, durable. No write may be in flight.
    pub(crate) async fn sync(&self) -> Result<(), StoreError> {
        let tail = self.tail.get();
        let Handles { meta, data, .. } = self.open().await?;
        self.volume.alive()?;
        self.volume.counters.update(|c| c.syncs += 1);
        // Most calls of `hsync` have changed only the tail record.
        let sync_data = async {
            if self.dirty.get() {
                self.volume.check(data.sync_data().await)
            } else {
                Ok(())
            }
        };
        // Both at once, so that the file system commits its journal only once.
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

    /// Reads the checksums of `range` of the block, which is whole chunks of one group.
    pub(crate) async fn read_checksums(&self, range: Range<u64>) -> Result<Vec<u32>, StoreError> {
        let geometry = &self.geometry;
        let (chunk, group) = (geometry.bytes_per_checksum as u64, geometry.group as u64);
        let count = ((range.end - range.start) / chunk) as usize;
        if count == 0 {
            return Ok(Vec::new());
        }
        let offset = geometry.head_offset(range.start / group) + range.start % group / chunk * 4;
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

    /// Reads whole units of one group into `buf[range]`, through the page cache if that is allowed.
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
