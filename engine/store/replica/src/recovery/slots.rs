//! Scans and classifies extent slots at startup.

use super::candidate::{Candidate, CandidateLocation};
use super::table::{Data, Decision, Evidence, Header, LocationKind, decide};
use super::unreadable::Unreadable;
use crate::StoreError;
use crate::layout::damage::Integrity;
use crate::layout::format::{Found, SlotHeader, StoredState};
use crate::layout::geometry::{Geometry, PAGE};
use crate::replica::history::DataEnd;
use crate::volume::Volume;
use crate::volume::extent::Extent;
use futures_util::stream::{self, StreamExt};
use hadal_env::Disk;
use hadal_types::{Block, BlockId, TxId};
use std::rc::Rc;

/// Small slots are scanned in reads of this many bytes.
const SCAN_BYTES: u64 = 1 << 20;
/// Slots up to this size are read sequentially and in full. Reading only the headers would save
/// little, because headers make up much of the extent.
const FULL_READ_MAX_BYTES: u64 = 32 << 10;
/// Maximum number of reads in flight during the scan, for full reads and for single headers.
const SCAN_READS: usize = 8;
const HEADER_READS: usize = 32;

/// A slot's header, before it is classified.
pub(crate) struct ScannedSlot<D: Disk> {
    pub(crate) extent: Rc<Extent<D>>,
    pub(crate) slot: u32,
    pub(crate) found: Found<SlotHeader>,
}

impl<D: Disk> ScannedSlot<D> {
    /// The sequence number of the write, or 0 if it is unknown.
    pub(crate) fn sequence(&self) -> u64 {
        match &self.found {
            Found::Valid(header) => header.sequence,
            Found::Damaged(Some((_, sequence))) => *sequence,
            Found::Damaged(None) | Found::Empty => 0,
        }
    }

    /// If the slot is in the trash, returns the upgrade that it is being retained for, along with
    /// the slot's block ID.
    pub(crate) fn set_aside(&self) -> Option<(TxId, BlockId)> {
        match &self.found {
            Found::Valid(header) => Some((header.upgrade?, header.id)),
            Found::Empty | Found::Damaged(_) => None,
        }
    }
}

/// Reads the headers of `slots`, which must be sorted. Also returns the slots that are unreadable.
pub(crate) async fn scan_slots<D: Disk>(
    volume: &Rc<Volume<D>>,
    extent: &Rc<Extent<D>>,
    slots: &[u32],
    unreadable: &Unreadable,
) -> Result<(Vec<ScannedSlot<D>>, Vec<u32>), StoreError> {
    let (per_read, in_flight) = match extent.class.slot() {
        bytes if bytes <= FULL_READ_MAX_BYTES => ((SCAN_BYTES / bytes) as usize, SCAN_READS),
        _ => (1, HEADER_READS),
    };
    let reads = slots
        .chunk_by(|a, b| a + 1 == *b)
        .flat_map(|run| run.chunks(per_read))
        .map(|run| {
            read_headers_with_fallback(volume, extent, run[0], run.len() as u32, unreadable)
        });
    let mut reads = stream::iter(reads).buffered(in_flight);
    let (mut scanned, mut failed) = (Vec::with_capacity(slots.len()), Vec::new());
    while let Some(found) = reads.next().await {
        for (slot, found) in found? {
            match found {
                Some(found) => scanned.push(ScannedSlot {
                    extent: extent.clone(),
                    slot,
                    found,
                }),
                None => failed.push(slot),
            }
        }
    }
    Ok((scanned, failed))
}

/// Reads the headers of `count` slots, with `None` for each unreadable one. If the combined read
/// fails, falls back to reading them one at a time.
async fn read_headers_with_fallback<D: Disk>(
    volume: &Rc<Volume<D>>,
    extent: &Rc<Extent<D>>,
    first: u32,
    count: u32,
    unreadable: &Unreadable,
) -> Result<Vec<(u32, Option<Found<SlotHeader>>)>, StoreError> {
    match read_headers(volume, extent, first, count).await {
        Err(error) if Unreadable::is_local(&error) => {}
        all => {
            let wrap_some = |(slot, found)| (slot, Some(found));
            return Ok(all?.into_iter().map(wrap_some).collect());
        }
    }
    let mut headers = Vec::new();
    for slot in first..first + count {
        let found = unreadable.retry(|| read_headers(volume, extent, slot, 1));
        let header = found.await?.and_then(|mut found| found.pop());
        headers.push((slot, header.map(|(_, header)| header)));
    }
    Ok(headers)
}

/// Reads the headers of `count` slots in a single read. The chunk checksums are discarded to save
/// memory, because only a few slots will need them later.
pub(crate) async fn read_headers<D: Disk>(
    volume: &Rc<Volume<D>>,
    extent: &Rc<Extent<D>>,
    first: u32,
    count: u32,
) -> Result<Vec<(u32, Found<SlotHeader>)>, StoreError> {
    let (slot, header) = (extent.class.slot() as usize, extent.class.header());
    let bytes = (count as usize - 1) * slot + header;
    let buf = read_from_slot(volume, extent, first, BlockId(0), bytes).await?;
    let found = |index: u32| {
        let at = index as usize * slot;
        let slot_location = extent.slot_location(volume, first + index);
        let mut found = SlotHeader::decode(slot_location, &buf.as_ref()[at..at + header]);
        if let Found::Valid(header) = &mut found {
            header.checksums = Vec::new();
        }
        (first + index, found)
    };
    Ok((0..count).map(found).collect())
}

/// Reads `bytes` from the start of a slot. `id` is the block that an error names.
async fn read_from_slot<D: Disk>(
    volume: &Rc<Volume<D>>,
    extent: &Extent<D>,
    slot: u32,
    id: BlockId,
    bytes: usize,
) -> Result<D::Buf, StoreError> {
    let buf = volume.disk.buf(bytes).await;
    let (file, offset) = (extent.file(volume).await?, extent.offset(slot));
    volume.read(id, file, buf, 0..bytes, offset).await
}

/// The result of classifying a slot.
pub(crate) enum SlotVerdict<D: Disk> {
    Free(Rc<Extent<D>>, u32),
    /// The header is corrupt and does not identify a block.
    Unknown(Rc<Extent<D>>, u32),
    Candidate(Candidate<D>),
}

/// Classifies a slot using the decision table. `synced` is the highest sequence number that any
/// slot reports as durable.
pub(crate) async fn classify_slot<D: Disk>(
    volume: &Rc<Volume<D>>,
    unreadable: &Unreadable,
    slot: ScannedSlot<D>,
    synced: u64,
) -> Result<SlotVerdict<D>, StoreError> {
    let ScannedSlot {
        extent,
        slot,
        found,
    } = slot;
    let group_bytes = volume.options.group_bytes;
    let mut evidence = Evidence {
        location: LocationKind::Slot,
        header: Header::Empty,
        settled: false,
        whole: true,
        data: Data::All,
    };
    let (mut block, sequence, mut durable, geometry) = match found {
        Found::Empty => return Ok(SlotVerdict::Free(extent, slot)),
        Found::Damaged(None) => return Ok(SlotVerdict::Unknown(extent, slot)),
        Found::Damaged(Some((block, sequence))) => {
            evidence.header = Header::Damaged;
            (block, sequence, 0, None)
        }
        Found::Valid(header) => {
            evidence.header = Header::Valid(header.state);
            let geometry = Geometry::new(header.bytes_per_checksum, group_bytes)
                .ok()
                .map(|geometry| geometry.with_writer_crc(header.writer_crc));
            if geometry.is_none() || header.length > extent.class.data() as u64 {
                evidence.header = Header::Damaged;
            }
            let block = header.block();
            (block, header.sequence, header.synced_length, geometry)
        }
    };
    evidence.settled = sequence <= synced;
    let mut integrity = Integrity::default();
    if let Header::Valid(state) = evidence.header
        && (state == StoredState::Rbw || (state == StoredState::Finalized && !evidence.settled))
    {
        // A crash may have torn the slot.
        let verified = unreadable.retry(|| verify_slot(volume, &extent, slot, &block));
        match verified.await? {
            Some(found) => {
                integrity = found;
                evidence.data = Data::of(found, state, Some(block.length), durable);
            }
            None => evidence.header = Header::Unreadable,
        }
    } else if evidence.settled {
        durable = block.length;
    }
    let (decision, row) = decide(&evidence);
    let end = DataEnd {
        length: block.length,
        tail: None,
    };
    if matches!(evidence.data, Data::Prefix | Data::Short) {
        block.length = integrity.verified;
    }
    let (settled, intact) = (evidence.settled, evidence.data == Data::All);
    let overstated = matches!(evidence.header, Header::Valid(StoredState::Finalized))
        && decision != Decision::Finalized;
    let location = CandidateLocation::Slot(extent, slot);
    Ok(SlotVerdict::Candidate(Candidate {
        block,
        geometry,
        decision,
        row,
        sequence,
        settled,
        intact,
        is_regular: intact && matches!(evidence.header, Header::Valid(_)),
        closed_at: overstated.then_some(end),
        durable,
        integrity,
        location,
    }))
}

/// Verifies a slot's data.
async fn verify_slot<D: Disk>(
    volume: &Rc<Volume<D>>,
    extent: &Rc<Extent<D>>,
    slot: u32,
    block: &Block,
) -> Result<Integrity, StoreError> {
    let header = extent.class.header();
    let bytes = header + (block.length as usize).next_multiple_of(PAGE);
    let buf = read_from_slot(volume, extent, slot, block.id, bytes).await?;
    let slot_location = extent.slot_location(volume, slot);
    let Found::Valid(found) = SlotHeader::decode(slot_location, &buf.as_ref()[..header]) else {
        return Ok(Integrity::default());
    };
    let data = &buf.as_ref()[header..header + block.length as usize];
    // A replica that was just reopened says the same. If that write was torn, its old slot wins.
    let is_durable = found.state == StoredState::Rbw && found.synced_length == found.length;
    let chunk = found.bytes_per_checksum as usize;
    Ok(Integrity::default().add(0, chunk, data, &found.checksums, |_, _, _| is_durable))
}
