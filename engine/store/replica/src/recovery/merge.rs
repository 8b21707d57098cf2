//! Repairs the newest version of a replica from an older one, before startup removes all but one.
//!
//! An open replica leaves its earlier versions in their slots until it is synced. If the newest
//! version is damaged near its start, keeping either one alone would lose intact bytes.

use super::candidate::{Candidate, CandidateLocation, classify_file};
use super::inspect::inspect;
use super::slots::{SlotVerdict, classify_slot, scan_slots};
use super::unreadable::Unreadable;
use crate::StoreError;
use crate::volume::Volume;
use hadal_env::{Disk, File, OpenOptions};
use std::rc::Rc;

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
            volume.check(data.write_at(buf, 0..bytes, start).await.0)?;
            volume.check(data.sync_data().await)?;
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
