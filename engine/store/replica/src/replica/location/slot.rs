//! Operations on a replica that occupies a slot.

use super::Location;
use super::part::{part, truncated_error};
use crate::layout::format::{Found, SlotHeader, StoredState};
use crate::layout::geometry::round_up;
use crate::replica::Replica;
use crate::replica::write::Body;
use crate::volume::slot_lease::SlotLease;
use crate::volume::trashed::Trashed;
use crate::{ReadPart, StoreError};
use hadal_env::{Disk, File};
use hadal_types::{ReplicaState, TxId};
use std::rc::Rc;

/// The maximum gap, in bytes, between a slot's header and the requested data that a single read may
/// span. If the gap is larger, the header and the data are read separately.
const MAX_READ_GAP: u64 = 32 << 10;
/// How much of an extent a spinning disk loads when its slots are read in order, in bytes.
const NEIGHBORHOOD_BYTES: u64 = 2 << 20;
/// Each DataNode gets about a third of the reads, so loading fewer slots saves no time.
const NEIGHBORS_MIN: u32 = 6;

/// Like [`read`], for a caller that does not hold the replica's lock.
pub(super) async fn read_unlocked<D: Disk>(
    replica: Rc<Replica<D>>,
    lease: Rc<SlotLease<D>>,
    position: u64,
    end: u64,
) -> Result<ReadPart, StoreError> {
    let was_open = replica.state() != ReplicaState::Finalized;
    let finished_rewrites = lease.rewrites.get() & !1;
    let mut result = read(&replica, &lease, position, end).await;
    // The page cache can show a header that is half rewritten.
    let may_be_torn = was_open && lease.rewrites.get() != finished_rewrites;
    if may_be_torn && matches!(result, Err(StoreError::Corrupt { .. })) {
        result = Box::pin(read(&replica, &lease, position, end)).await;
    }
    match result {
        // This is not corruption. The replica was deleted or moved, and its slot was freed before
        // the read.
        Err(StoreError::Corrupt { .. }) if may_be_torn || !slot_holds_replica(&replica, &lease) => {
            Err(truncated_error(&replica, position, end))
        }
        read => read,
    }
}

/// Returns whether the slot still holds the replica.
fn slot_holds_replica<D: Disk>(replica: &Replica<D>, lease: &Rc<SlotLease<D>>) -> bool {
    let meta = replica.meta.borrow();
    !meta.gone
        && !lease.is_vacated.get()
        && matches!(&meta.location, Location::Slot(at) if Rc::ptr_eq(at, lease))
}

/// Loads the slots around this one if the previous read was nearby. Small files tend to be read in
/// about the order in which they were written.
async fn prefetch_neighbors<D: Disk>(lease: &SlotLease<D>, file: &D::File) {
    let (extent, slot) = (&lease.extent, lease.slot);
    let count = (NEIGHBORHOOD_BYTES / extent.class.slot()) as u32;
    let last = extent.last_read.replace(Some(slot));
    if count >= NEIGHBORS_MIN
        && last.is_some_and(|last| (1..=count / 2).contains(&last.abs_diff(slot)))
        && !file.is_cached(lease.offset()..lease.offset() + 1)
    {
        // With fixed boundaries, concurrent readers on all shards ask for the same pages.
        let first = slot / count * count;
        let range = extent.offset(first)..extent.offset(first + count);
        file.prefetch(range).await;
    }
}

pub(super) async fn read<D: Disk>(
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
    let (volume, file, offset) = (&replica.volume, lease.file().await?, lease.offset());
    if volume.shared.is_rotational() {
        prefetch_neighbors(lease, file).await;
    }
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
        return Err(StoreError::corrupt(id, "invalid slot header"));
    };
    if slot.id != id || slot.length < end || u64::from(slot.bytes_per_checksum) != chunk {
        return Err(StoreError::corrupt(
            id,
            "slot does not hold the expected replica",
        ));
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

/// Writes a small replica to a new slot. The old slot becomes the copy in the trash.
pub(super) async fn copy_to_trash<D: Disk>(
    replica: &Replica<D>,
    old: &Rc<SlotLease<D>>,
    upgrade: TxId,
) -> Result<(), StoreError> {
    let (stamp, on_disk) = {
        let meta = replica.meta.borrow();
        (meta.stamp, meta.on_disk)
    };
    old.sync().await?;
    let mut body = Body::load(replica, on_disk).await?;
    body.write_slot(replica, old.extent.class, StoredState::Finalized, stamp)
        .await?;
    replica.sync_data().await?;
    old.mark(replica.id, Some(upgrade)).await?;
    old.sync().await?;
    let is_other = |lease: &Rc<SlotLease<D>>| !Rc::ptr_eq(lease, old);
    replica.meta.borrow_mut().stale.retain(is_other);
    let trashed = Trashed::slot(upgrade, replica.id, &old.extent, old.slot);
    replica.volume.shared.add_trash(trashed);
    Ok(())
}
