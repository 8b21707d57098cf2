//! Repairs the newest version of a replica from an older one, before startup removes all but one.
//!
//! An open replica leaves its earlier versions in their slots until it is synced. If the newest
//! version is damaged near its start, keeping either one alone would lose intact bytes.

use super::candidate::{Candidate, CandidateLocation, classify_file};
use super::inspect::{InspectedFile, inspect};
use super::slots::{SlotVerdict, classify_slot, scan_slots};
use super::table::Decision;
use super::unreadable::Unreadable;
use crate::StoreError;
use crate::layout::format::encode_checksums;
use crate::replica::names::meta_path;
use crate::volume::Volume;
use hadal_env::{Disk, File, OpenOptions};
use std::rc::Rc;
use store_record::checksum::crc32c;

/// Overwrites the damaged part of the version that reaches farthest with what a slot has intact,
/// and inspects that version again.
pub(crate) async fn merge_versions<D: Disk>(
    volume: &Rc<Volume<D>>,
    versions: &mut [Candidate<D>],
) -> Result<(), StoreError> {
    let rank = |it: &Candidate<D>| (it.block.generation_stamp, it.integrity.reach, it.sequence);
    let Some((index, target)) = versions.iter().enumerate().max_by_key(|it| rank(it.1)) else {
        return Ok(());
    };
    // Versions with different generation stamps may have different bytes.
    let sources = versions
        .iter()
        .filter(|it| it.block.generation_stamp == target.block.generation_stamp);
    let slots = sources.filter_map(|it| match &it.location {
        CandidateLocation::Slot(extent, slot) => Some((it.integrity.verified, extent, *slot)),
        CandidateLocation::File(_) => None,
    });
    let (id, start) = (target.block.id, target.integrity.verified);
    let Some((end, extent, slot)) = slots.max_by_key(|it| it.0).filter(|it| it.0 > start) else {
        return Ok(());
    };
    let bytes = (end - start) as usize;
    let (file, buf) = (extent.file(volume).await?, volume.disk.buf(bytes).await);
    let buf = volume
        .read(id, file, buf, 0..bytes, extent.data_offset(slot) + start)
        .await?;

    versions[index] = match &target.location {
        CandidateLocation::File(found) => {
            let data = volume.check(volume.disk.open(&found.path, OpenOptions::write()).await)?;
            let (written, buf) = data.write_at(buf, 0..bytes, start).await;
            volume.check(written)?;
            volume.check(data.sync_data().await)?;
            let copied = buf.as_ref()[..bytes].to_vec();
            drop(buf);
            restore_checksums(volume, found, start, &copied).await?;
            classify_file(
                inspect(volume, id, found.path.clone(), found.data_length.max(end)).await?,
            )
        }
        CandidateLocation::Slot(extent, slot) => {
            let (file, offset) = (
                extent.file(volume).await?,
                extent.data_offset(*slot) + start,
            );
            volume.check(file.write_at(buf, 0..bytes, offset).await.0)?;
            extent.sync(volume).await?;
            let unreadable = &Unreadable::default();
            let Some(scanned) = scan_slots(volume, extent, &[*slot], unreadable)
                .await?
                .0
                .pop()
            else {
                return Ok(());
            };
            match classify_slot(volume, unreadable, scanned, 0).await? {
                SlotVerdict::Candidate(repaired) => repaired,
                SlotVerdict::Free(..) | SlotVerdict::Unknown(..) => return Ok(()),
            }
        }
    };
    Ok(())
}

/// Writes the checksums of the whole chunks in `data`, which belongs at `start` in the first group.
async fn restore_checksums<D: Disk>(
    volume: &Volume<D>,
    file: &InspectedFile,
    start: u64,
    data: &[u8],
) -> Result<(), StoreError> {
    let Some(geometry) = file.geometry else {
        return Ok(());
    };
    let chunk = geometry.bytes_per_checksum;
    let crcs: Vec<u32> = data.chunks_exact(chunk).map(crc32c).collect();
    if crcs.is_empty() || !start.is_multiple_of(chunk as u64) {
        return Ok(());
    }
    let mut stored = vec![0; 4 * crcs.len()];
    encode_checksums(file.id, start / chunk as u64, &crcs, &mut stored);
    let meta = volume.check(
        volume
            .disk
            .open(&meta_path(&file.path), OpenOptions::write())
            .await,
    )?;
    volume
        .write_bytes(&meta, &stored, geometry.checksum_offset(start))
        .await?;
    volume.check(meta.sync_data().await)
}

/// Returns the index of a version that continues the `chosen` one, and lost to it only because bit
/// rot has shortened its verified prefix. Call this after [`merge_versions`].
pub(crate) fn rotted_successor<D: Disk>(
    versions: &[Candidate<D>],
    chosen: &Candidate<D>,
) -> Option<usize> {
    // A torn chunk passes for bit rot now and then, so require written data beyond it.
    let beyond = chosen.integrity.written + chosen.geometry?.unit as u64;
    let successors = versions.iter().enumerate().filter(|(_, it)| {
        chosen.decision == Decision::Waiting
            && it.block.generation_stamp == chosen.block.generation_stamp
            && it.integrity.written > beyond
    });
    Some(successors.max_by_key(|it| it.1.integrity.written)?.0)
}
