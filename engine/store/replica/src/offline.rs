//! Reads replicas directly from a data directory, without a DataNode, for `hadal debug verifyMeta`
//! and `computeMeta`. Never modifies the directory.

use crate::adopted::{FileName, IndexEntry, Layout, MetaHeader};
use crate::error::{BAD_CHECKSUM, TRUNCATED};
use crate::layout::format::{
    FileHeader, Found, SlotHeader, SlotLocation, StoredState, TailRecord, decode_checksums,
    encode_checksums, newest_header, verified,
};
use crate::layout::geometry::{Geometry, PAGE, SlotClass, TAIL_SLOTS};
use crate::replica::names::{META_SUFFIX, meta_path};
use crate::volume::extent::parse_extent_name;
use crate::{StoreError, VerifyOutcome};
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::{Block, CrcType, ReplicaState, StorageUuid};
use std::ops::Range;
use std::path::Path;
use store_record::checksum::crc32c;

const READ_BYTES: u64 = 64 << 10;

/// A replica found in a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredReplica {
    /// Block ID, generation stamp and length, or `None` if the header is corrupt.
    pub block: Option<Block>,
    /// Byte offset of the replica within the file.
    pub offset: u64,
    /// Bytes per checksum, or 0 if the header is corrupt.
    pub bytes_per_checksum: u32,
    /// Always CRC32C, unless HDFS wrote the replica.
    pub crc_type: CrcType,
    /// Whether the data matches the checksums.
    pub outcome: VerifyOutcome,
}

/// Verifies the replicas in a file. For a data file or meta file (`blk_<id>`, `blk_<id>.meta`),
/// this is a single replica. For an extent (`x<class>_<number>`), it is every replica in the
/// extent. The files of a replica that was adopted from HDFS are accepted too.
///
/// # Errors
/// Fails if the file cannot be read or the replica is still being written.
pub async fn verify_file<D: Disk>(disk: &D, path: &Path) -> Result<Vec<StoredReplica>, StoreError> {
    let file = disk.open(path, OpenOptions::read()).await?;
    let name = path.file_name().and_then(|name| name.to_str());
    if let Some((class, number)) = name.and_then(parse_extent_name) {
        return verify_extent(disk, &file, class, number).await;
    }
    if let Some(entry) = find_adopted(disk, path).await? {
        return Ok(vec![verify_adopted(disk, entry).await?]);
    }
    let Some(replica) = open(disk, path).await? else {
        return Ok(vec![StoredReplica {
            block: None,
            offset: 0,
            bytes_per_checksum: 0,
            crc_type: CrcType::Crc32c,
            outcome: CORRUPT_HEADER,
        }]);
    };
    let header = replica.header;
    let outcome = match replica.truncated_at().await? {
        Some(end) => truncated(end, header.bytes_per_checksum),
        None => {
            let verified_len = scan_replica(disk, &replica, None).await?;
            outcome(verified_len, header.length, header.bytes_per_checksum)
        }
    };
    Ok(vec![StoredReplica {
        block: Some(block_of(&header)),
        offset: 0,
        bytes_per_checksum: header.bytes_per_checksum,
        crc_type: CrcType::Crc32c,
        outcome,
    }])
}

/// Recomputes the checksums of the data file `path` and writes them to a new meta file, `out`.
/// Returns `None` without writing anything if the old meta file has no readable header.
///
/// # Errors
/// Fails in the same cases as [`verify_file`], if the data file is truncated, or if `out` already
/// exists or cannot be written.
pub async fn compute_checksums<D: Disk>(
    disk: &D,
    path: &Path,
    out: &Path,
) -> Result<Option<Block>, StoreError> {
    let Some(replica) = open(disk, path).await? else {
        return Ok(None);
    };
    if replica.truncated_at().await?.is_some() {
        return Err(StoreError::corrupt(replica.header.id, TRUNCATED));
    }
    let copy = disk.open(out, OpenOptions::create_new()).await?;
    let pages = read(disk, &replica.meta, 0, 2 * PAGE).await?;
    write::<D>(&copy, pages, 2 * PAGE, 0).await?;
    scan_replica(disk, &replica, Some(&copy)).await?;
    copy.truncate(replica.geometry.meta_end(replica.header.length))
        .await?;
    copy.sync_data().await?;
    Ok(Some(block_of(&replica.header)))
}

pub(crate) fn block_of(header: &FileHeader) -> Block {
    Block {
        id: header.id,
        generation_stamp: header.stamp,
        length: header.length,
    }
}

const CORRUPT_HEADER: VerifyOutcome = VerifyOutcome::Corrupt {
    chunk: 0,
    what: "the header is corrupt",
};

fn outcome(verified_len: u64, length: u64, bytes_per_checksum: u32) -> VerifyOutcome {
    if verified_len == length {
        VerifyOutcome::Ok { bytes: length }
    } else {
        VerifyOutcome::Corrupt {
            chunk: verified_len / u64::from(bytes_per_checksum),
            what: BAD_CHECKSUM,
        }
    }
}

/// Returns the outcome for a replica that has lost everything after its first `end` bytes.
fn truncated(end: u64, bytes_per_checksum: u32) -> VerifyOutcome {
    VerifyOutcome::Corrupt {
        chunk: end / u64::from(bytes_per_checksum),
        what: TRUNCATED,
    }
}

/// Reads `bytes` bytes, padding with zeros past the end of the file. Checksums therefore cannot
/// reveal the loss of trailing zeros, and callers must check the file's length.
pub(crate) async fn read<D: Disk>(
    disk: &D,
    file: &D::File,
    offset: u64,
    bytes: usize,
) -> Result<D::Buf, StoreError> {
    let mut buf = disk.buf(bytes).await;
    buf.as_mut()[..bytes].fill(0);
    let (result, buf) = file.read_at(buf, 0..bytes, offset).await;
    result?;
    Ok(buf)
}

async fn write<D: Disk>(
    file: &D::File,
    buf: D::Buf,
    bytes: usize,
    offset: u64,
) -> Result<(), StoreError> {
    let (result, _) = file.write_at(buf, 0..bytes, offset).await;
    Ok(result?)
}

/// An opened replica that has its own files.
pub(crate) struct OpenReplica<D: Disk> {
    pub(crate) data: D::File,
    pub(crate) meta: D::File,
    pub(crate) header: FileHeader,
    pub(crate) geometry: Geometry,
}

impl<D: Disk> OpenReplica<D> {
    pub(crate) fn new(
        data: D::File,
        meta: D::File,
        header: FileHeader,
    ) -> Result<Self, StoreError> {
        let geometry = Geometry::new(header.bytes_per_checksum, header.group_bytes)?;
        if geometry.group != header.group_bytes as usize {
            return Err(StoreError::corrupt(header.id, "invalid layout"));
        }
        Ok(Self {
            data,
            meta,
            header,
            geometry,
        })
    }

    /// Returns the length of the data file if it is too short.
    async fn truncated_at(&self) -> Result<Option<u64>, StoreError> {
        let length = self.data.length().await?;
        let is_truncated = length < self.geometry.whole(self.header.length);
        Ok(is_truncated.then_some(length))
    }

    /// Returns the tail record that the header refers to, with the offset and contents of its slot.
    pub(crate) async fn find_tail(
        &self,
        disk: &D,
    ) -> Result<Option<(u64, TailRecord, D::Buf)>, StoreError> {
        let (header, geometry) = (&self.header, &self.geometry);
        let whole = geometry.whole(header.length);
        for slot in 0..TAIL_SLOTS as u8 {
            let offset = geometry.tail_offset(slot);
            let buf = read(disk, &self.meta, offset, PAGE + geometry.unit).await?;
            let record = TailRecord::decode(geometry, &buf.as_ref()[..PAGE]).filter(|tail| {
                (tail.id, tail.sequence) == (header.id, header.tail_sequence)
                    && tail.unit == whole / geometry.unit as u64
                    && u64::from(tail.bytes) >= header.length - whole
            });
            if let Some(record) = record {
                return Ok(Some((offset, record, buf)));
            }
        }
        Ok(None)
    }
}

/// Opens a replica, given the path of its data file or meta file. Returns `None` if neither header
/// is readable.
async fn open<D: Disk>(disk: &D, path: &Path) -> Result<Option<OpenReplica<D>>, StoreError> {
    let data_path = path
        .to_str()
        .and_then(|path| path.strip_suffix(META_SUFFIX));
    let data_path = data_path.map_or(path, Path::new);
    let data = disk.open(data_path, OpenOptions::read()).await?;
    let meta = match disk.open(&meta_path(data_path), OpenOptions::read()).await {
        Err(error) if error.is_not_found() => return Ok(None),
        other => other?,
    };
    let pages = read(disk, &meta, 0, 2 * PAGE).await?;
    let Some(header) = newest_header(&pages.as_ref()[..2 * PAGE]) else {
        return Ok(None);
    };
    let id = header.id;
    if header.state != StoredState::Finalized {
        let state = match header.state {
            StoredState::Temporary => ReplicaState::Temporary,
            _ => ReplicaState::Rbw,
        };
        return Err(StoreError::NotReadable { id, state });
    }
    OpenReplica::new(data, meta, header).map(Some)
}

/// Reads a replica's data and returns the length of the prefix that matches its checksums. If `out`
/// is given, continues past any mismatch and writes new checksums to `out`.
async fn scan_replica<D: Disk>(
    disk: &D,
    replica: &OpenReplica<D>,
    out: Option<&D::File>,
) -> Result<u64, StoreError> {
    let OpenReplica {
        meta,
        header,
        geometry,
        ..
    } = replica;
    let (id, chunk) = (header.id, geometry.bytes_per_checksum);
    let whole = geometry.whole(header.length);
    // `verified_len` stops advancing at the first mismatch.
    let (mut position, mut verified_len) = (0, 0);
    while position < whole {
        let group = position / geometry.group as u64;
        let bytes = (whole - position).min(geometry.group as u64) as usize;
        let offset = geometry.head_offset(group);
        let mut head = read(disk, meta, offset, geometry.head).await?;
        let buf = read(disk, &replica.data, position, bytes).await?;
        let first = position / chunk as u64;
        let count = geometry.chunks(bytes);
        let checksums = decode_checksums(id, first, count, head.as_ref());
        let data = &buf.as_ref()[..bytes];
        if verified_len == position {
            verified_len += verified(chunk, data, &checksums) as u64;
        }
        position += bytes as u64;
        if let Some(out) = out {
            let checksums: Vec<u32> = data.chunks(chunk).map(crc32c).collect();
            encode_checksums(id, first, &checksums, head.as_mut());
            write::<D>(out, head, geometry.head, offset).await?;
        } else if verified_len < position {
            return Ok(verified_len);
        }
    }
    let partial = (header.length - whole) as usize;
    if partial == 0 {
        return Ok(verified_len);
    }
    if let Some((offset, mut record, mut buf)) = replica.find_tail(disk).await? {
        let data = &buf.as_ref()[PAGE..PAGE + record.bytes as usize];
        if verified_len == whole {
            verified_len += verified(chunk, data, &record.checksums).min(partial) as u64;
        }
        if let Some(out) = out {
            record.checksums = data.chunks(chunk).map(crc32c).collect();
            record.encode(geometry, &mut buf.as_mut()[..PAGE]);
            write::<D>(out, buf, PAGE + geometry.unit, offset).await?;
        }
        return Ok(verified_len);
    }
    match out {
        None => Ok(verified_len),
        Some(_) => Err(StoreError::corrupt(id, "invalid tail record")),
    }
}

async fn verify_extent<D: Disk>(
    disk: &D,
    file: &D::File,
    class: SlotClass,
    number: u32,
) -> Result<Vec<StoredReplica>, StoreError> {
    let file_length = file.length().await?;
    // A truncated extent can end in the middle of a replica.
    let slots = u32::try_from(file_length.div_ceil(class.slot())).unwrap_or(u32::MAX);
    let mut found = Vec::new();
    for slot in 0..slots {
        let offset = u64::from(slot) * class.slot();
        let buf = read(disk, file, offset, class.slot() as usize).await?;
        let (header, data) = buf.as_ref()[..class.slot() as usize].split_at(class.header());
        let storage = header[88..104].try_into().expect("slice is 16 bytes long");
        let slot_location = SlotLocation {
            storage: StorageUuid(u128::from_le_bytes(storage)),
            class: class.0,
            extent: number,
            slot,
        };
        found.push(match SlotHeader::decode(slot_location, header) {
            Found::Empty => continue,
            Found::Damaged(block) => StoredReplica {
                block: block.map(|(block, _)| block),
                offset,
                bytes_per_checksum: 0,
                crc_type: CrcType::Crc32c,
                outcome: CORRUPT_HEADER,
            },
            Found::Valid(it) => {
                let end = file_length.saturating_sub(offset + class.header() as u64);
                let outcome = if end < it.length {
                    truncated(end, it.bytes_per_checksum)
                } else {
                    let data = &data[..data.len().min(it.length as usize)];
                    let verified_len =
                        verified(it.bytes_per_checksum as usize, data, &it.checksums) as u64;
                    outcome(verified_len, it.length, it.bytes_per_checksum)
                };
                StoredReplica {
                    block: Some(it.block()),
                    offset,
                    bytes_per_checksum: it.bytes_per_checksum,
                    crc_type: CrcType::Crc32c,
                    outcome,
                }
            }
        });
    }
    Ok(found)
}

/// Identifies the replica that `path` belongs to, if HDFS wrote it. The length is left at 0.
async fn find_adopted<D: Disk>(disk: &D, path: &Path) -> Result<Option<IndexEntry>, StoreError> {
    let dir = path.parent().filter(|it| !it.as_os_str().is_empty());
    let dir = dir.unwrap_or(Path::new("."));
    let name = path.file_name().and_then(|name| name.to_str());
    let found = match name.and_then(FileName::parse) {
        Some(FileName::Meta(id, stamp)) => Some((id, stamp)),
        Some(FileName::Data(wanted)) if !disk.exists(&meta_path(path)).await? => {
            let listing = disk.read_dir(dir).await?;
            let metas = listing
                .iter()
                .filter_map(|it| match FileName::parse(&it.name) {
                    Some(FileName::Meta(id, stamp)) if id == wanted => Some((id, stamp)),
                    _ => None,
                });
            metas.max()
        }
        _ => None,
    };
    Ok(found.map(|(hdfs_id, stamp)| IndexEntry {
        hdfs_id,
        stamp,
        length: 0,
        is_open: false,
        dir: Some(dir.to_owned()),
    }))
}

async fn verify_adopted<D: Disk>(disk: &D, entry: IndexEntry) -> Result<StoredReplica, StoreError> {
    // The entry names its directory, so the layout does not matter.
    let (data, meta) = entry.paths(Layout::Narrow);
    let data = disk.open(&data, OpenOptions::read()).await?;
    let meta = disk.open(&meta, OpenOptions::read()).await?;
    let length = data.length().await?;
    let block = Block {
        length,
        ..entry.block()
    };
    let header = read_range(disk, &meta, 0..MetaHeader::BYTES as u64).await?;
    let header = MetaHeader::decode(&header).map_err(|error| StoreError::Corrupt {
        id: block.id,
        what: error.0,
    })?;
    let found = |outcome| StoredReplica {
        block: Some(block),
        offset: 0,
        bytes_per_checksum: header.bytes_per_checksum,
        crc_type: header.crc_type,
        outcome,
    };
    // HDFS's files do not record the replica's length, so only the checksums reveal a lost tail.
    if header.has_extra_checksums(length, meta.length().await?) {
        return Ok(found(truncated(length, header.bytes_per_checksum)));
    }
    let step = READ_BYTES.next_multiple_of(header.bytes_per_checksum.into());
    let mut verified_len = 0;
    while verified_len < length {
        let end = length.min(verified_len + step);
        let crcs = header.meta_length(verified_len)..header.meta_length(end);
        let crcs = read_range(disk, &meta, crcs).await?;
        let bytes = read_range(disk, &data, verified_len..end).await?;
        verified_len += header.verified(&bytes, &crcs) as u64;
        if verified_len < end {
            break;
        }
    }
    Ok(found(outcome(
        verified_len,
        length,
        header.bytes_per_checksum,
    )))
}

/// Like [`read`], for a range that may not fit in a pooled buffer.
pub(crate) async fn read_range<D: Disk>(
    disk: &D,
    file: &D::File,
    range: Range<u64>,
) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::new();
    for offset in range.clone().step_by(READ_BYTES as usize) {
        let count = (range.end - offset).min(READ_BYTES) as usize;
        bytes.extend_from_slice(&read(disk, file, offset, count).await?.as_ref()[..count]);
    }
    Ok(bytes)
}
