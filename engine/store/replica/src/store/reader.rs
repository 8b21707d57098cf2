//! Reads a replica in parts, with one part of read-ahead.

use crate::layout::format::{Found, SlotHeader, verified};
use crate::layout::geometry::{Geometry, PAGE, round_up};
use crate::replica::adopted::AdoptedFiles;
use crate::replica::file::{Access, Handles, ReplicaFile};
use crate::replica::load::read_tail;
use crate::replica::{Location, Replica};
use crate::volume::slot_lease::SlotLease;
use crate::{ReadPart, ReplicaStore, StoreError};
use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, ready};
use hadal_env::{Disk, File};
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState, WriterCrc};
use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::task::Poll;
use store_record::checksum::crc32c;

/// Reads of at least this many bytes are treated as long sequential reads.
const LONG_READ: u64 = 256 << 10;
/// The minimum size of a part that is sent straight from the page cache. For smaller parts, copying
/// is cheaper than the cache lookup.
const CACHED_PART_MIN: u64 = 128 << 10;
/// The maximum gap, in bytes, between a slot's header and the requested data that a single read may
/// span. If the gap is larger, the header and the data are read separately.
const MAX_READ_GAP: u64 = 32 << 10;

/// Selects which reads of a data file go through the page cache. All other reads use direct I/O,
/// which takes less CPU time and evicts nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CachePolicy {
    /// Bypass the cache whenever possible. Used to verify what is on the device.
    Never,
    /// Cache only short reads.
    ShortReads,
    /// Use the cache for short reads, for data that is already cached, and for replicas that are
    /// read repeatedly. Hadoop clients expect this behavior.
    HotData,
}

impl CachePolicy {
    /// Chooses how to read `length` bytes, and notes a client's long read in `was_scanned`.
    fn access(self, length: u64, was_scanned: &Cell<bool>) -> Access {
        let is_cached = match self {
            Self::Never => false,
            Self::ShortReads => length < LONG_READ,
            Self::HotData => length < LONG_READ || was_scanned.replace(true),
        };
        if is_cached {
            Access::Cached
        } else {
            Access::Direct
        }
    }
}

/// A part of a replica that is in the page cache and can be sent from there without copying.
pub struct CachedPart<D: Disk> {
    /// The data file.
    pub file: Rc<D::File>,
    /// The byte range, in whole chunks. Offsets are the same in the block and in the file.
    pub range: Range<u64>,
    /// The CRC32C of each chunk.
    pub checksums: Vec<u32>,
}

/// Reads a range of a replica. See [`ReplicaStore::open_reader`]. The reader holds at most two
/// buffers. Each returned part also holds on to its buffer until the caller drops the part.
pub struct ReplicaReader<D: Disk> {
    replica: Rc<Replica<D>>,
    location: Location<D>,
    handles: Option<Handles<D>>,
    adopted: Option<Rc<AdoptedFiles<D>>>,
    geometry: Geometry,
    policy: CachePolicy,
    /// The preferred access mode for the data file. It is overridden if the file has unsynced
    /// writes that used the other mode.
    access: Access,
    stamp: GenerationStamp,
    length: u64,
    position: u64,
    end: u64,
    reads_ahead: bool,
    prefetch: Option<LocalBoxFuture<'static, Result<ReadPart, StoreError>>>,
}

impl<D: Disk> ReplicaStore<D> {
    /// Opens a reader for `offset..offset + length`, widened to whole chunks. The replica's
    /// generation stamp must be at least `stamp`. For an RBW replica, only bytes that are on disk
    /// and acknowledged downstream are readable. TEMPORARY and RWR replicas cannot be read. The
    /// replica's slot is not reused while the reader is open.
    pub async fn open_reader(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        offset: u64,
        length: u64,
    ) -> Result<ReplicaReader<D>, StoreError> {
        self.open_reader_with(id, stamp, offset, length, CachePolicy::ShortReads)
            .await
    }

    /// Like [`Self::open_reader`], but uses the given cache policy instead of
    /// [`CachePolicy::ShortReads`].
    pub async fn open_reader_with(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        offset: u64,
        length: u64,
        policy: CachePolicy,
    ) -> Result<ReplicaReader<D>, StoreError> {
        let block = Block {
            id,
            generation_stamp: stamp,
            length: 0,
        };
        self.open_located(block, offset, length, policy).await
    }

    /// Like [`Self::open_reader_with`], but for a reader that knows that the block has at least
    /// `block.length` bytes. See [`crate::ReplicaInfo::readable_length`].
    pub async fn open_located(
        &self,
        block: Block,
        offset: u64,
        length: u64,
        policy: CachePolicy,
    ) -> Result<ReplicaReader<D>, StoreError> {
        let (id, stamp) = (block.id, block.generation_stamp);
        let replica = self.find(id)?;
        if policy == CachePolicy::HotData {
            sync_direct_writes(&replica).await?;
        }
        let info = replica.info();
        let (state, actual) = (info.state, info.block.generation_stamp);
        let Some(visible) = info.readable_length(block.length) else {
            return Err(StoreError::NotReadable { id, state });
        };
        if actual < stamp {
            return Err(StoreError::StaleStamp {
                id,
                actual,
                wanted: stamp,
            });
        }
        let end = offset.checked_add(length).filter(|end| *end <= visible);
        end.ok_or(StoreError::OutOfRange {
            id,
            offset,
            length,
            visible,
        })?;
        self.reader(replica, offset, length, visible, policy).await
    }

    /// Verifies an entire replica, in any state. The replica must have no active writer.
    pub(crate) async fn check_frozen(&self, replica: Rc<Replica<D>>) -> Result<(), StoreError> {
        let length = replica.meta.borrow().on_disk;
        let mut reader = self
            .reader(replica, 0, length, length, CachePolicy::Never)
            .await?;
        while reader.next_verified().await?.is_some() {}
        Ok(())
    }

    async fn reader(
        &self,
        replica: Rc<Replica<D>>,
        offset: u64,
        length: u64,
        visible: u64,
        policy: CachePolicy,
    ) -> Result<ReplicaReader<D>, StoreError> {
        let end = offset + length;
        let actual = replica.stamp();
        let location = replica.meta.borrow().location.clone();
        let (mut handles, mut adopted, mut access) = (None, None, Access::Cached);
        if let Location::Adopted(source) = &location {
            access = policy.access(length, &source.was_scanned);
            adopted = Some(source.open(access).await?);
        }
        let geometry = adopted.as_ref().map_or(replica.geometry, |it| it.geometry);
        let chunk = geometry.bytes_per_checksum as u64;
        let (position, end) = if length == 0 {
            (offset, offset)
        } else {
            (offset / chunk * chunk, round_up(end, chunk).min(visible))
        };
        if let Location::File(file) = &location
            && position < end
        {
            access = policy.access(length, &file.was_scanned);
            let mut opened = file.open().await?;
            if access == Access::Direct || file.required_access(position) == Some(Access::Direct) {
                opened.direct = Some(file.open_data(Access::Direct).await?);
            }
            handles = Some(opened);
        }
        Ok(ReplicaReader {
            replica,
            location,
            handles,
            adopted,
            geometry,
            policy,
            access,
            stamp: actual,
            length: visible,
            position,
            end,
            reads_ahead: true,
            prefetch: None,
        })
    }
}

/// Syncs a replica that was closed with unsynced direct writes. Until it is synced, it cannot be
/// read through the page cache.
async fn sync_direct_writes<D: Disk>(replica: &Replica<D>) -> Result<(), StoreError> {
    let unsynced = || match &replica.meta.borrow().location {
        Location::File(file) if file.required_access(0) == Some(Access::Direct) => {
            (replica.state() == ReplicaState::Finalized).then(|| file.clone())
        }
        _ => None,
    };
    if unsynced().is_some() {
        let _guard = replica.body.lock().await;
        replica.check_present()?;
        if let Some(file) = unsynced() {
            file.sync().await?;
        }
    }
    Ok(())
}

impl<D: Disk> ReplicaReader<D> {
    /// The replica's visible length when the reader was opened.
    #[must_use]
    pub fn visible_length(&self) -> u64 {
        self.length
    }

    /// The replica's generation stamp when the reader was opened.
    #[must_use]
    pub fn generation_stamp(&self) -> GenerationStamp {
        self.stamp
    }

    /// Bytes per checksum.
    #[must_use]
    pub fn bytes_per_checksum(&self) -> u32 {
        self.geometry.bytes_per_checksum as u32
    }

    /// See [`crate::CreateSpec::writer_crc`].
    #[must_use]
    pub fn writer_crc(&self) -> Option<WriterCrc> {
        self.geometry.writer_crc
    }

    /// The byte range that remains to be read. It starts on a chunk boundary.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        self.position..self.end
    }

    /// Disables read-ahead, so that each part is read on demand. The reader then holds no buffer
    /// between reads and leaves the disk free for other work. Use this when latency does not
    /// matter.
    #[must_use]
    pub fn without_read_ahead(self) -> Self {
        Self {
            reads_ahead: false,
            ..self
        }
    }

    /// Prepares for a caller that needs the bytes in memory. [`Self::next_cached`] then returns
    /// nothing, and [`Self::next`] copies cached data from the page cache, with read-ahead.
    pub fn forgo_cached_parts(&mut self) {
        if self.access == Access::Direct && self.cached_range().is_some() {
            self.access = Access::Cached;
        }
        self.policy = CachePolicy::ShortReads;
    }

    /// Frees the read-ahead buffer. Call this when the consumer has stalled.
    pub fn rest(&mut self) {
        self.prefetch = None;
    }

    /// Returns the next part, or `None` at the end, and starts reading ahead. The data is normally
    /// not verified here, because the client verifies it. The exception is a last chunk that is
    /// only partly visible. Its visible portion needs a new checksum, so the whole chunk is
    /// verified first.
    ///
    /// # Errors
    /// Returns [`StoreError::OutOfRange`] if the replica has since been truncated or deleted,
    /// [`StoreError::Corrupt`] if it is corrupt, or the error from a failed read.
    pub async fn next(&mut self) -> Result<Option<ReadPart>, StoreError> {
        let read = match self.prefetch.take() {
            Some(read) => read,
            None if self.position < self.end => self.read(self.position),
            None => return Ok(None),
        };
        let part = read.await?;
        if part.data.is_empty() {
            return Err(truncated_error(&self.replica, self.position, self.end));
        }
        self.position = part.offset + part.data.len() as u64;
        if self.reads_ahead && self.position < self.end && self.cached_range().is_none() {
            let mut read = self.read(self.position);
            self.prefetch = Some(match futures_util::poll!(&mut read) {
                Poll::Ready(result) => Box::pin(ready(result)),
                Poll::Pending => read,
            });
        }
        self.replica
            .volume
            .counters
            .update(|c| c.bytes_read += part.data.len() as u64);
        Ok(Some(part))
    }

    /// Returns the next part if it is large and already in the page cache. If this returns `None`,
    /// call [`Self::next`] instead. Only readers that use [`CachePolicy::HotData`] get cached
    /// parts.
    ///
    /// # Errors
    /// Same as [`Self::next`].
    pub async fn next_cached(&mut self) -> Result<Option<CachedPart<D>>, StoreError> {
        let range = self
            .prefetch
            .is_none()
            .then(|| self.cached_range())
            .flatten();
        let Some(range) = range else {
            return Ok(None);
        };
        let (checksums, file) = match (&self.location, &self.handles, &self.adopted) {
            (Location::File(file), Some(handles), _) => {
                (file.read_checksums(range.clone()).await?, &handles.data)
            }
            (_, _, Some(files)) => (files.read_checksums(range.clone()).await?, &files.data),
            _ => return Ok(None),
        };
        self.position = range.end;
        let counters = &self.replica.volume.counters;
        counters.update(|c| c.bytes_read += range.end - range.start);
        let file = file.clone();
        Ok(Some(CachedPart {
            file,
            range,
            checksums,
        }))
    }

    /// Returns the range of the next part, if that part can be sent straight from the page cache by
    /// [`Self::next_cached`].
    fn cached_range(&self) -> Option<Range<u64>> {
        if let (CachePolicy::HotData, Some(files)) = (self.policy, &self.adopted) {
            let chunk = self.geometry.bytes_per_checksum as u64;
            let range = self.position..files.part_end(self.position, self.end / chunk * chunk);
            let is_worthwhile =
                range.end >= range.start + CACHED_PART_MIN && files.keeps_checksums();
            return (is_worthwhile && files.data.is_cached(range.clone())).then_some(range);
        }
        let (CachePolicy::HotData, Location::File(file)) = (self.policy, &self.location) else {
            return None;
        };
        let chunk = file.geometry.bytes_per_checksum as u64;
        let range = self.position..part_end(file, self.position, self.end / chunk * chunk);
        let is_worthwhile = range.end >= range.start + CACHED_PART_MIN
            && file.required_access(range.start) != Some(Access::Direct);
        (is_worthwhile && self.handles.as_ref()?.data.is_cached(range.clone())).then_some(range)
    }

    /// Like [`ReplicaReader::next`], but verifies every chunk and returns [`StoreError::Corrupt`]
    /// on a mismatch. Used for transfers to other DataNodes, because only the sender can
    /// distinguish a corrupt replica from corruption on the network.
    pub async fn next_verified(&mut self) -> Result<Option<ReadPart>, StoreError> {
        let Some(part) = self.next().await? else {
            return Ok(None);
        };
        let checksums: Vec<u32> = part.crcs().collect();
        let chunk = self.geometry.bytes_per_checksum;
        if verified(chunk, &part.data, &checksums) < part.data.len() {
            return Err(StoreError::Corrupt {
                id: self.replica.id,
                what: "data does not match its checksums",
            });
        }
        Ok(Some(part))
    }

    fn read(&self, position: u64) -> LocalBoxFuture<'static, Result<ReadPart, StoreError>> {
        let (replica, end, access) = (self.replica.clone(), self.end, self.access);
        match self.location.clone() {
            Location::Memory => Box::pin(ready(Err(StoreError::Corrupt {
                id: replica.id,
                what: "no data on disk",
            }))),
            Location::Adopted(_) => {
                let files = self.adopted.clone().expect("opened with the reader");
                Box::pin(async move { files.read_part(position, end, access).await })
            }
            Location::Slot(lease) => Box::pin(async move {
                match read_slot(&replica, &lease, position, end).await {
                    // This is not corruption. The replica was deleted or moved, and its slot was
                    // freed before the read.
                    Err(StoreError::Corrupt { .. }) if !slot_holds_replica(&replica, &lease) => {
                        Err(truncated_error(&replica, position, end))
                    }
                    read => read,
                }
            }),
            Location::File(file) => {
                Box::pin(async move { read_file(&replica, &file, position, end, access).await })
            }
        }
    }
}

/// Returns whether the slot still holds the replica.
fn slot_holds_replica<D: Disk>(replica: &Replica<D>, lease: &Rc<SlotLease<D>>) -> bool {
    let meta = replica.meta.borrow();
    !meta.gone
        && !lease.is_vacated.get()
        && matches!(&meta.location, Location::Slot(at) if Rc::ptr_eq(at, lease))
}

/// Builds the error for a replica that no longer contains the requested range.
fn truncated_error<D: Disk>(replica: &Replica<D>, position: u64, end: u64) -> StoreError {
    StoreError::OutOfRange {
        id: replica.id,
        offset: position,
        length: end - position,
        visible: replica.visible(),
    }
}

/// Builds a [`ReadPart`] from a buffer. `buf[at..]` holds bytes `position..stop` of the block, but
/// only the bytes before `end` are visible to readers.
fn part<D: Disk>(
    replica: &Replica<D>,
    buf: D::Buf,
    at: usize,
    (position, stop, end): (u64, u64, u64),
    mut checksums: Vec<u32>,
) -> Result<ReadPart, StoreError> {
    let end = end.min(stop);
    if end < stop {
        // The last chunk is only partly visible, so the visible portion needs its own checksum.
        // Verify the whole chunk first, or the new checksum could mask corruption.
        let chunk = replica.geometry.bytes_per_checksum as u64;
        let last = at + (end.saturating_sub(1) / chunk * chunk - position) as usize;
        let (visible_end, chunk_end) = (
            at + (end - position) as usize,
            at + (stop - position) as usize,
        );
        let crc = checksums.last_mut().expect("a part has at least one chunk");
        if crc32c(&buf.as_ref()[last..chunk_end]) != *crc {
            return Err(StoreError::Corrupt {
                id: replica.id,
                what: "data does not match its checksums",
            });
        }
        *crc = crc32c(&buf.as_ref()[last..visible_end]);
    }
    let checksums: Vec<u8> = checksums.iter().flat_map(|crc| crc.to_le_bytes()).collect();
    let data = Bytes::from_owner(Owner(buf)).slice(at..at + (end - position) as usize);
    Ok(ReadPart {
        offset: position,
        data,
        checksums: checksums.into(),
    })
}

struct Owner<B>(B);

impl<B: AsRef<[u8]>> AsRef<[u8]> for Owner<B> {
    fn as_ref(&self) -> &[u8] {
        self.0.as_ref()
    }
}

pub(crate) async fn read_slot<D: Disk>(
    replica: &Replica<D>,
    lease: &SlotLease<D>,
    position: u64,
    end: u64,
) -> Result<ReadPart, StoreError> {
    let (id, chunk) = (replica.id, replica.geometry.bytes_per_checksum as u64);
    let header = lease.extent.class.header();
    let data_end = round_up(end, chunk).min(lease.extent.class.data() as u64);
    let skipped = if position > MAX_READ_GAP { position } else { 0 };
    let bytes = header + (data_end - skipped) as usize;
    let (volume, file, offset) = (&replica.volume, &lease.extent.file, lease.offset());
    let buf = volume.disk.buf(bytes).await;
    let buf = if skipped == 0 {
        volume.read(id, file, buf, 0..bytes, offset).await?
    } else {
        let buf = volume.read(id, file, buf, 0..header, offset).await?;
        let data = offset + header as u64 + skipped;
        volume.read(id, file, buf, header..bytes, data).await?
    };
    let Found::Valid(mut slot) = SlotHeader::decode(lease.slot_location(), &buf.as_ref()[..header])
    else {
        return Err(StoreError::Corrupt {
            id,
            what: "invalid slot header",
        });
    };
    if slot.id != id || slot.length < end || u64::from(slot.bytes_per_checksum) != chunk {
        return Err(StoreError::Corrupt {
            id,
            what: "slot does not hold the expected replica",
        });
    }
    let stop = round_up(end, chunk).min(slot.length);
    slot.checksums.truncate(stop.div_ceil(chunk) as usize);
    let checksums = slot.checksums.split_off((position / chunk) as usize);
    part(
        replica,
        buf,
        header + (position - skipped) as usize,
        (position, stop, end),
        checksums,
    )
}

async fn read_file<D: Disk>(
    replica: &Replica<D>,
    file: &ReplicaFile<D>,
    position: u64,
    end: u64,
    access: Access,
) -> Result<ReadPart, StoreError> {
    loop {
        let in_place = file.in_place.get();
        if position < in_place {
            match read_units(replica, file, position, end, access).await {
                // The replica was truncated during the read.
                Err(StoreError::Corrupt { .. }) if file.in_place.get() < in_place => continue,
                read => return read,
            }
        }
        let g = &file.geometry;
        let (chunk, unit) = (g.bytes_per_checksum as u64, g.unit as u64);
        let tail = file.tail.get().filter(|tail| tail.unit == position / unit);
        let Some(tail) = tail else {
            if replica.meta.borrow().on_disk <= position {
                return Err(truncated_error(replica, position, end));
            }
            return Err(StoreError::Corrupt {
                id: file.id,
                what: "missing tail record",
            });
        };
        let buf = replica.volume.disk.buf(PAGE + tail.bytes as usize).await;
        let (buf, mut record) = match read_tail(file, tail, buf, 0).await {
            // The tail of an open replica advanced during the read. The bytes are now in a newer
            // tail record or in the data file.
            Err(StoreError::Corrupt { .. })
                if file.tail.get() != Some(tail) || position < file.in_place.get() =>
            {
                continue;
            }
            other => other?,
        };
        let start = tail.unit * unit;
        let stop = round_up(end, chunk).min(start + u64::from(tail.bytes));
        if stop <= position {
            return Err(truncated_error(replica, position, end));
        }
        record
            .checksums
            .truncate((stop - start).div_ceil(chunk) as usize);
        let checksums = record
            .checksums
            .split_off(((position - start) / chunk) as usize);
        return part(
            replica,
            buf,
            PAGE + (position - start) as usize,
            (position, stop, end),
            checksums,
        );
    }
}

/// Returns the end offset of the part that starts at `position`. A part stops at the end of its
/// group, at the end of the data written to the data file, or at `end`, whichever comes first.
fn part_end<D: Disk>(file: &ReplicaFile<D>, position: u64, end: u64) -> u64 {
    let group_end = round_up(position + 1, file.geometry.group as u64);
    end.min(group_end).min(file.in_place.get())
}

/// Reads one part from the data file.
async fn read_units<D: Disk>(
    replica: &Replica<D>,
    file: &ReplicaFile<D>,
    position: u64,
    end: u64,
    preferred: Access,
) -> Result<ReadPart, StoreError> {
    let chunk = file.geometry.bytes_per_checksum as u64;
    let stop = part_end(file, position, round_up(end, chunk));
    if stop <= position {
        return Err(truncated_error(replica, position, end));
    }
    let checksums = file.read_checksums(position..stop).await?;
    let from = position / PAGE as u64 * PAGE as u64;
    let bytes = round_up(stop - from, PAGE as u64) as usize;
    let buf = replica.volume.disk.buf(bytes).await;
    let access = file.required_access(position).unwrap_or(preferred);
    let data = file.open_data(access).await?;
    let buf = replica
        .volume
        .read(file.id, &data, buf, 0..bytes, from)
        .await?;
    let at = (position - from) as usize;
    part(replica, buf, at, (position, stop, end), checksums)
}
