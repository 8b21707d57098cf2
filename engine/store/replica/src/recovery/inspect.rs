//! Inspects a replica's files at startup and collects the evidence for the decision table in
//! [`super::table`].

use super::table::{Data, Evidence, Header, LocationKind};
use crate::StoreError;
use crate::layout::damage::{Integrity, has_all_sectors};
use crate::layout::format::{
    FILE_HEADER, FileHeader, Found, StoredState, TailRecord, decode_checksums,
};
use crate::layout::geometry::{Geometry, PAGE, TAIL_SLOTS};
use crate::replica::file::{FileSnapshot, ReplicaFile, TailRef};
use crate::replica::history::DataEnd;
use crate::replica::names::meta_path;
use crate::volume::Volume;
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::{BlockId, chunk_salt};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::rc::Rc;

/// Maximum block length in a header, in bytes. A larger value indicates corruption.
const LENGTH_MAX: u64 = 1 << 46;
/// Combined size of the two header pages.
const HEADER_BYTES: usize = 2 * PAGE;

/// The result of inspecting a replica file.
pub(crate) struct InspectedFile {
    pub(crate) id: BlockId,
    pub(crate) path: PathBuf,
    pub(crate) data_length: u64,
    meta_length: u64,
    pub(crate) header: Option<FileHeader>,
    /// The header page to write next, which is the one that does not hold the newest header.
    next_page: u8,
    pub(crate) geometry: Option<Geometry>,
    pub(crate) evidence: Evidence,
    /// Number of usable bytes in the block.
    pub(crate) length: u64,
    /// Bytes known to have been durable.
    pub(crate) durable: u64,
    tail: Option<TailRef>,
    pub(crate) integrity: Integrity,
    /// The tail record that [`Integrity::reach`] ends in, if any.
    pub(crate) last_tail: Option<TailRef>,
    /// See [`crate::replica::history::History::closed_at`].
    pub(crate) closed_at: Option<DataEnd>,
    pub(crate) last_sequence: u64,
    /// Whether a header or a tail record fails verification, so that an older one may have been used.
    pub(crate) has_bad_record: bool,
}

impl InspectedFile {
    /// Describes a replica that has no usable header. `header` gives the reason.
    pub(crate) fn without_header(id: BlockId, path: PathBuf, header: Header) -> Self {
        Self {
            id,
            path,
            data_length: 0,
            meta_length: 0,
            header: None,
            next_page: 0,
            geometry: None,
            evidence: Evidence {
                location: LocationKind::File,
                header,
                // Do not treat a replica with a missing file as settled (known to have been
                // durable). A crash can preserve one of the two new directory entries and lose the
                // other, in which case a slot may hold the authoritative version.
                settled: header == Header::Unreadable,
                whole: true,
                data: Data::All,
            },
            length: 0,
            durable: 0,
            tail: None,
            integrity: Integrity::default(),
            last_tail: None,
            closed_at: None,
            last_sequence: 0,
            has_bad_record: false,
        }
    }

    /// Converts the inspection result into a `ReplicaFile` for a replica of `length` bytes.
    pub(crate) fn into_file<D: Disk>(self, volume: &Rc<Volume<D>>, length: u64) -> ReplicaFile<D> {
        let geometry = self.geometry.expect("a valid replica has a geometry");
        let snapshot = self.snapshot(&geometry, length);
        let file = ReplicaFile::new(volume, self.id, self.path, geometry, snapshot);
        file.tail_floor
            .set(self.header.map_or(0, |it| it.tail_floor));
        volume.shared.use_bytes(file.bytes());
        file
    }

    /// Returns the state of the files, for a replica of `length` bytes.
    pub(crate) fn snapshot(&self, geometry: &Geometry, length: u64) -> FileSnapshot {
        FileSnapshot {
            data_length: self.data_length,
            meta_length: self.meta_length,
            in_place: geometry.whole(length),
            tail: self.tail,
            durable_tail: self.tail.map(|tail| tail.slot),
            next_page: self.next_page,
            has_stale_trailing_data: true,
            ..FileSnapshot::default()
        }
    }
}

/// Reads the headers of the replica whose data file is `path`. Also reads the data if a crash may
/// have torn it.
pub(crate) async fn inspect<D: Disk>(
    volume: &Rc<Volume<D>>,
    id: BlockId,
    path: PathBuf,
    data_length: u64,
) -> Result<InspectedFile, StoreError> {
    // Bypass `Volume::check`, because the caller decides whether this error fails the whole volume
    // or only this replica.
    let file = &match volume
        .disk
        .open(&meta_path(&path), OpenOptions::write())
        .await
    {
        Err(error) if error.is_not_found() => {
            let header = if data_length == 0 {
                Header::Empty
            } else {
                Header::Missing
            };
            return Ok(InspectedFile::without_header(id, path, header));
        }
        other => other?,
    };
    let meta_length = volume.check(file.length().await)?;
    let mut buf = volume.disk.buf(HEADER_BYTES).await;
    buf.as_mut()[..HEADER_BYTES].fill(0);
    let (result, buf) = file.read_at(buf, 0..HEADER_BYTES, 0).await;
    volume.check(result)?;
    let (start, mut newest, mut next_page) = (&buf.as_ref()[..HEADER_BYTES], None::<FileHeader>, 0);
    let mut has_bad_record = false;
    for page in 0..2_u8 {
        let at = usize::from(page) * PAGE;
        let decoded = FileHeader::decode(&start[at..at + FILE_HEADER]);
        has_bad_record |= matches!(decoded, Found::Damaged(_));
        if let Found::Valid(header) = decoded
            && newest.is_none_or(|newest| newest.sequence < header.sequence)
        {
            newest = Some(header);
            next_page = 1 - page;
        }
    }
    // Every flush of the file includes its header, so if there is no header, nothing in the file
    // was ever durable.
    let empty = start.iter().all(|byte| *byte == 0);
    drop(buf);
    let geometry = newest.and_then(|header| {
        let geometry = Geometry::new(header.bytes_per_checksum, header.group_bytes)
            .ok()?
            .with_writer_crc(header.writer_crc);
        let belongs_here = header.id == id && header.storage == volume.storage;
        let is_plausible =
            geometry.group == header.group_bytes as usize && header.length <= LENGTH_MAX;
        (belongs_here && is_plausible).then_some(geometry)
    });
    let header = newest.filter(|_| geometry.is_some());
    let reason = if empty {
        Header::Empty
    } else {
        Header::Unknown
    };
    let mut found = InspectedFile {
        data_length,
        meta_length,
        header,
        next_page,
        geometry,
        has_bad_record,
        ..InspectedFile::without_header(id, path, reason)
    };
    if let (Some(header), Some(geometry)) = (header, geometry) {
        found.evidence.header = Header::Valid(header.state);
        found.evidence.settled = header.settled;
        found.last_sequence = header.sequence;
        match header.state {
            StoredState::Temporary => {}
            StoredState::Finalized if header.settled => {
                inspect_settled(volume, file, &mut found, &header, &geometry).await?;
            }
            StoredState::Finalized | StoredState::Rbw => {
                inspect_data(volume, file, &mut found, &header, &geometry).await?;
            }
        }
    }
    Ok(found)
}

/// A tail record's location, and how many of its bytes pass verification.
struct InspectedTail {
    tail: TailRef,
    synced_length: u64,
    integrity: Integrity,
}

/// Reads a file's valid tail records and verifies their data.
async fn read_tails<D: Disk>(
    volume: &Rc<Volume<D>>,
    file: &D::File,
    found: &mut InspectedFile,
    geometry: &Geometry,
) -> Result<Vec<InspectedTail>, StoreError> {
    let mut tails = Vec::new();
    let (start, end) = (geometry.tail_offset(0), geometry.head_offset(0));
    let bytes = (end - start) as usize;
    // Reading past the end of the file would cost a trip through the ring, even if it is cached.
    let present = (found.meta_length.clamp(start, end) - start) as usize;
    let buf = volume.disk.buf(bytes).await;
    let (count, mut buf) = file.read_at(buf, 0..present, start).await;
    buf.as_mut()[volume.check(count)?..bytes].fill(0);
    for (slot, stored) in (0..).zip(buf.as_ref()[..bytes].chunks(bytes / TAIL_SLOTS)) {
        let Some(record) = TailRecord::decode(geometry, &stored[..PAGE]) else {
            found.has_bad_record |= stored[..PAGE].iter().any(|byte| *byte != 0);
            continue;
        };
        if record.id != found.id {
            continue;
        }
        found.last_sequence = found.last_sequence.max(record.sequence);
        let data = &stored[PAGE..PAGE + record.bytes as usize];
        let start = record.unit.saturating_mul(geometry.unit as u64);
        let is_durable = found.header.is_some_and(|header| {
            header.sequence > record.sequence
                && header.synced_length.checked_sub(start) == Some(record.bytes.into())
        });
        let integrity = Integrity::default().add(
            0,
            geometry.bytes_per_checksum,
            data,
            &record.checksums,
            |_, _, _| is_durable,
        );
        found.has_bad_record |= integrity.verified < u64::from(record.bytes);
        tails.push(InspectedTail {
            tail: TailRef {
                slot,
                sequence: record.sequence,
                unit: record.unit,
                bytes: record.bytes,
            },
            synced_length: record.synced_length,
            integrity,
        });
    }
    Ok(tails)
}

/// Inspects a FINALIZED replica that is marked as settled (known to have been durable). Checks that
/// the files are long enough and that the tail record exists, without reading the rest of the data.
async fn inspect_settled<D: Disk>(
    volume: &Rc<Volume<D>>,
    file: &D::File,
    found: &mut InspectedFile,
    header: &FileHeader,
    geometry: &Geometry,
) -> Result<(), StoreError> {
    (found.length, found.durable) = (header.length, header.length);
    let tails = if geometry.whole(header.length) < header.length {
        read_tails(volume, file, found, geometry).await?
    } else {
        Vec::new()
    };
    let end = finalized_end(found, header, geometry, &tails);
    found.tail = end.and_then(|it| it.tail);
    found.evidence.whole = end.is_some();
    Ok(())
}

/// Returns where a FINALIZED replica ends, unless a file is too short or the tail record is missing.
/// Damaged data is left to readers and scanners.
fn finalized_end(
    found: &InspectedFile,
    header: &FileHeader,
    geometry: &Geometry,
    tails: &[InspectedTail],
) -> Option<DataEnd> {
    let (length, whole) = (header.length, geometry.whole(header.length));
    if found.data_length < whole || found.meta_length < geometry.checksums_end(length) {
        return None;
    }
    let is_last = |it: &TailRef| {
        (it.sequence, it.unit) == (header.tail_sequence, whole / geometry.unit as u64)
            && u64::from(it.bytes) >= length - whole
    };
    let tail = if whole < length {
        Some(tails.iter().map(|it| it.tail).find(is_last)?)
    } else {
        None
    };
    Some(DataEnd { length, tail })
}

/// Inspects an RBW replica, or a FINALIZED replica that a crash may have torn. Finds the longest
/// prefix that passes verification, looking first at complete units and then at the tail records.
/// If the last tail record was lost, an earlier durable one may still exist.
async fn inspect_data<D: Disk>(
    volume: &Rc<Volume<D>>,
    file: &D::File,
    found: &mut InspectedFile,
    header: &FileHeader,
    geometry: &Geometry,
) -> Result<(), StoreError> {
    let claimed_length = match header.state {
        StoredState::Finalized => header.length,
        _ => u64::MAX,
    };
    let units = verify_units(
        volume,
        file,
        found,
        geometry,
        geometry.whole(claimed_length),
    )
    .await?;
    let mut tails = read_tails(volume, file, found, geometry).await?;
    tails.retain(|tail| tail.tail.sequence >= header.tail_floor);
    let synced = tails
        .iter()
        .map(|tail| tail.synced_length)
        .max()
        .unwrap_or(0);
    let synced = synced.max(header.synced_length).min(claimed_length);
    // Returns how far the best tail record for one of the units in `starts` extends the data.
    let extend = |starts: RangeInclusive<u64>, usable: fn(Integrity) -> u64| {
        let start = |it: &InspectedTail| it.tail.unit.saturating_mul(geometry.unit as u64);
        let (end, tail) = tails
            .iter()
            .filter(|it| starts.contains(&start(it)) && usable(it.integrity) > 0)
            .map(|it| (start(it) + usable(it.integrity), it))
            .max_by_key(|(end, it)| (*end, it.integrity.verified, it.tail.sequence))
            .map_or((*starts.start(), None), |(end, it)| (end, Some(it.tail)));
        (end.min(claimed_length), tail)
    };
    let at = |length| geometry.whole(length)..=geometry.whole(length);
    let (verified, tail) = extend(at(units.verified), |it| it.verified);
    let (written, written_tail) = extend(at(units.written), |it| it.written);
    let (reach, last_tail) = match written_tail {
        // This record may have the only copy of synced bytes. Going past its torn unit would hide it.
        Some(_) if written >= synced => (written, written_tail),
        // Synced units are included even if they are damaged, so that their loss is reported.
        _ => extend(
            geometry.whole(units.reach.max(synced.min(found.data_length)))
                ..=found.data_length.min(claimed_length),
            |it| it.written,
        ),
    };
    found.integrity = Integrity {
        verified,
        written,
        reach,
    };
    (found.durable, found.last_tail) = (synced, last_tail);
    let length = (header.state == StoredState::Finalized).then_some(header.length);
    found.closed_at = length
        .and_then(|_| finalized_end(found, header, geometry, &tails))
        // An older tail record may have the only intact copy of its bytes.
        .filter(|end| tail.is_none() || tail == end.tail);
    found.evidence.data = Data::of(found.integrity, header.state, length, synced);
    (found.length, found.tail) = match found.evidence.data {
        Data::Rotted => (written, written_tail),
        _ => (verified, tail),
    };
    Ok(())
}

/// Verifies the complete units in the first `limit` bytes.
async fn verify_units<D: Disk>(
    volume: &Rc<Volume<D>>,
    meta: &D::File,
    found: &InspectedFile,
    geometry: &Geometry,
    limit: u64,
) -> Result<Integrity, StoreError> {
    let options = OpenOptions::write().direct();
    let data = volume.disk.open(&found.path, options).await?;
    // The previous process may have left dirty pages. Sync first, so that we verify what is
    // actually on the device.
    volume.check(data.sync_data().await)?;
    let (mut done, mut integrity) = (0, Integrity::default());
    for group in 0.. {
        let remaining = found.data_length.min(limit) - done;
        let bytes = geometry.whole(remaining.min(geometry.group as u64)) as usize;
        if bytes == 0 || geometry.head_offset(group) >= found.meta_length {
            break;
        }
        let (head, end) = (geometry.head, geometry.head + bytes);
        let mut buf = volume.disk.buf(end).await;
        buf.as_mut()[..end].fill(0);
        let (result, buf) = meta
            .read_at(buf, 0..head, geometry.head_offset(group))
            .await;
        volume.check(result)?;
        // Preallocated space has no checksums.
        if buf.as_ref()[..head].iter().all(|byte| *byte == 0) {
            done += bytes as u64;
            continue;
        }
        let (result, buf) = data.read_at(buf, head..end, done).await;
        volume.check(result)?;
        let first = done / geometry.bytes_per_checksum as u64;
        let checksums = decode_checksums(found.id, first, geometry.chunks(bytes), buf.as_ref());
        let units = &buf.as_ref()[head..end];
        let was_written = |offset: u64, chunk: &[u8], checksum: u32| {
            // A checksum that was never written is stored as zero, and decodes to its salt.
            let salt = chunk_salt(found.id, offset / geometry.bytes_per_checksum as u64);
            checksum != salt && has_all_sectors(chunk)
        };
        integrity = integrity.add(
            done,
            geometry.bytes_per_checksum,
            units,
            &checksums,
            was_written,
        );
        done += bytes as u64;
    }
    Ok(integrity)
}
