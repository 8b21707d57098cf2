//! Opens a store. Formats the empty volumes, and recovers the replicas on all other volumes.
//!
//! The previous process may have been killed while its last writes were still only in the page
//! cache. Startup therefore syncs everything it depends on, so that a later power failure cannot
//! undo those writes.

mod adoption;

use super::survey::{Findings, survey};
use crate::layout::format::newest_header;
use crate::layout::geometry::PAGE;
use crate::recovery::candidate::{Candidate, CandidateLocation};
use crate::recovery::table::{Decision, Version, choose};
use crate::replica::names::{self, meta_path};
use crate::replica::{Location, Meta, Replica};
use crate::volume::Volume;
use crate::volume::counters::Counters;
use crate::volume::slot_lease::SlotLease;
use crate::{
    CorruptReplica, ReplicaStore, StartupReport, StoreError, StoreIdentity, StoreOptions,
    VolumeSpec,
};
use futures_util::future::join_all;
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState};
use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

const REWRITE_BYTES: u64 = 64 << 10;

impl<D: Disk> ReplicaStore<D> {
    /// Opens the volumes, formats the empty ones, and recovers replicas according to the table in
    /// `recovery::table`. FINALIZED replicas are loaded from their metadata, and their data is read
    /// only if a crash may have torn it. RBW replicas become RWR and keep their longest verified
    /// prefix. TEMPORARY replicas and leftovers are removed. An unusable volume is reported and
    /// skipped.
    /// Returns [`StoreError::NoVolume`] if no usable volume remains.
    pub async fn open(
        disk: D,
        volumes: Vec<VolumeSpec>,
        identity: StoreIdentity,
        options: StoreOptions,
    ) -> Result<(Self, StartupReport), StoreError> {
        let counters = Rc::new(Counters::default());
        let mut report = StartupReport::default();
        let mut open = Vec::new();
        for spec in &volumes {
            match Volume::open(&disk, spec, &identity, options, counters.clone()).await {
                Ok(volume) => open.push(volume),
                Err(error) => report.failed.push((spec.dir.clone(), error)),
            }
        }
        let store = Self::new(0, open, options, counters);
        let report = RefCell::new(report);
        let surveys = store.inner.volumes.iter().enumerate();
        let surveys = join_all(surveys.map(|(at, volume)| survey(volume, at, &report))).await;
        let mut report = report.into_inner();
        // Take the volumes in order, so that the first of two equal replicas is preferred.
        for (volume, found) in store.inner.volumes.iter().zip(surveys) {
            let recovered = async { store.recover_volume(volume, found?, &mut report).await }.await;
            if let Err(error) = recovered {
                volume.fail(&error);
                report.failed.push((volume.dir.clone(), error));
            }
        }
        store.adopt_volumes(&mut report).await;
        if store.inner.volumes.iter().all(|volume| volume.is_failed()) {
            return match report.failed.pop() {
                Some((_, error)) if volumes.len() == 1 => Err(error),
                _ => Err(StoreError::NoVolume),
            };
        }
        report.finalized = store.with_finalized(0, |replicas| replicas.count());
        report.waiting = store.inner.map.borrow().unfinalized().count();
        Ok((store, report))
    }

    async fn recover_volume(
        &self,
        volume: &Rc<Volume<D>>,
        found: Findings<D>,
        report: &mut StartupReport,
    ) -> Result<(), StoreError> {
        let mut duplicates = Vec::new();
        found.idle.drain(|replica| {
            volume.shared.use_bytes(replica.bytes());
            if !self.inner.map.borrow_mut().insert_idle(&replica) {
                duplicates.push(replica);
            }
        });
        for duplicate in duplicates {
            let other = self.inner.map.borrow_mut().get(duplicate.block.id);
            let replica = self.list(duplicate.inflate(volume));
            self.keep_better(replica, other, report).await?;
        }
        for (id, candidates) in found.candidates {
            self.recover_block(volume, id, candidates, report).await?;
        }
        volume.sync_replicas_dir().await
    }

    /// Keeps the authoritative version of a block and removes the others.
    async fn recover_block(
        &self,
        volume: &Rc<Volume<D>>,
        id: BlockId,
        mut candidates: Vec<Candidate<D>>,
        report: &mut StartupReport,
    ) -> Result<(), StoreError> {
        let versions: Vec<Version> = candidates
            .iter()
            .map(|c| Version {
                decision: c.decision,
                sequence: c.sequence,
                settled: c.settled,
                intact: c.intact,
                stamp: c.block.generation_stamp,
                length: c.block.length,
            })
            .collect();
        let choice = choose(&versions);
        let kept = match choice {
            Ok(Some(index)) | Err(index) => Some(candidates.swap_remove(index)),
            Ok(None) => None,
        };
        if let Some(kept) = &kept
            && !candidates.is_empty()
        {
            if choice.is_ok() && !kept.settled {
                rewrite(volume, kept).await?;
            }
            // The kept version may exist only in the page cache while another version is durable,
            // so sync it before removing the others.
            make_durable(volume, kept).await?;
        }
        // Remove the oldest first. Otherwise, a crash could leave a stale version as the newest
        // one.
        candidates.sort_by_key(|candidate| candidate.sequence);
        for other in candidates {
            report.removed += 1;
            remove(volume, other.location).await?;
        }
        let Some(kept) = kept else { return Ok(()) };
        if choice.is_err() {
            let known = (kept.block.generation_stamp, kept.block.length);
            let known = kept.geometry.is_some().then_some(known);
            let mut corrupt = CorruptReplica {
                id,
                known,
                storage: volume.storage,
                kept: None,
                what: kept.row,
            };
            match kept.location {
                CandidateLocation::Slot(..) => remove(volume, kept.location).await?,
                CandidateLocation::File(file) => {
                    let name = format!("bad_{}_{}", id.signed(), volume.next_sequence());
                    let path = volume.replicas_dir().join(name);
                    names::rename(volume, &file.path, &path).await?;
                    corrupt.kept = Some(path);
                }
            }
            report.corrupt.push(corrupt);
            return Ok(());
        }
        self.keep(volume, kept, report).await
    }

    pub(crate) async fn keep(
        &self,
        volume: &Rc<Volume<D>>,
        kept: Candidate<D>,
        report: &mut StartupReport,
    ) -> Result<(), StoreError> {
        let geometry = kept.geometry.expect("a valid replica has a geometry");
        let state = match kept.decision {
            Decision::Finalized => ReplicaState::Finalized,
            _ => ReplicaState::Rwr,
        };
        let location = match kept.location {
            CandidateLocation::Slot(extent, slot) => {
                let overstated = kept.overstated.then_some(kept.sequence);
                if !kept.settled {
                    // The header of the next slot write will claim that all earlier slots are
                    // durable, so sync this one first.
                    extent.sync(volume).await?;
                }
                let lease = SlotLease::found(volume, &extent, slot);
                Location::Slot(Rc::new(lease.overstated(overstated)))
            }
            CandidateLocation::File(found) => {
                let settled = found.evidence.settled;
                let file = found.into_file(volume, kept.block.length);
                if !settled {
                    // Sync now, because the newest tail record may exist only in the page cache.
                    // Otherwise, writing the next record could overwrite the only durable one.
                    file.sync().await?;
                }
                Location::File(Rc::new(file))
            }
        };
        let length = kept.block.length;
        let meta = Meta {
            stamp: kept.block.generation_stamp,
            state,
            recovery: None,
            received: length,
            on_disk: length,
            acked: length,
            durable: kept.durable.min(length),
            location,
            stale: Vec::new(),
            writer: 0,
            gone: false,
            reservation: 0,
        };
        let other = self.inner.map.borrow_mut().get(kept.block.id);
        let replica = self.admit(volume, kept.block.id, geometry, meta, None);
        self.keep_better(replica, other, report).await
    }

    /// Chooses between `replica` and the one that it has just displaced from the map, if any.
    async fn keep_better(
        &self,
        replica: Rc<Replica<D>>,
        other: Option<Rc<Replica<D>>>,
        report: &mut StartupReport,
    ) -> Result<(), StoreError> {
        if let Some(other) = other {
            // The block exists on two volumes, for example because one of them was unplugged for a
            // while. Keep the better replica.
            report.removed += 1;
            let order =
                rank(other.block(), other.state()).cmp(&rank(replica.block(), replica.state()));
            let (winner, loser) =
                if order.is_gt() || (order.is_eq() && persist(&other).await.is_ok()) {
                    self.inner.map.borrow_mut().insert(Rc::clone(&other));
                    (other, replica)
                } else {
                    (replica, other)
                };
            self.drop_duplicate(&loser, winner.block()).await?;
        }
        Ok(())
    }
}

/// Orders the replicas of one block from worst to best.
pub(super) fn rank(block: Block, state: ReplicaState) -> (GenerationStamp, ReplicaState, u64) {
    (block.generation_stamp, state, block.length)
}

/// Makes a version durable in its current state, including its directory entries.
async fn make_durable<D: Disk>(
    volume: &Rc<Volume<D>>,
    candidate: &Candidate<D>,
) -> Result<(), StoreError> {
    match &candidate.location {
        CandidateLocation::Slot(extent, _) => extent.sync(volume).await,
        CandidateLocation::File(found) => {
            for path in [found.path.clone(), meta_path(&found.path)] {
                let file = match volume.disk.open(&path, OpenOptions::write()).await {
                    Err(error) if error.is_not_found() => continue,
                    other => volume.check(other)?,
                };
                volume.check(file.sync_data().await)?;
            }
            volume.sync_replicas_dir().await
        }
    }
}

async fn remove<D: Disk>(
    volume: &Rc<Volume<D>>,
    location: CandidateLocation<D>,
) -> Result<(), StoreError> {
    match location {
        CandidateLocation::Slot(extent, slot) => {
            SlotLease::found(volume, &extent, slot).detach().await
        }
        CandidateLocation::File(file) => {
            names::remove(volume, &file.path).await?;
            volume.sync_replicas_dir().await
        }
    }
}

/// Writes back the part of a valid version that replaces the older versions, which are all small
/// enough for a slot.
///
/// If a sync failed in the previous process, the kernel marked the pages clean without saving them.
/// They still pass verification in the page cache, but only a new write gets them to the device.
async fn rewrite<D: Disk>(
    volume: &Rc<Volume<D>>,
    candidate: &Candidate<D>,
) -> Result<(), StoreError> {
    let geometry = candidate.geometry.expect("a valid replica has a geometry");
    let length = candidate.block.length;
    match &candidate.location {
        CandidateLocation::Slot(extent, slot) => {
            let start = extent.offset(*slot);
            let end = start + extent.class.header() as u64 + length;
            rewrite_range(volume, &extent.file, start..end).await
        }
        CandidateLocation::File(found) => {
            let length = geometry.whole(length).min(geometry.group as u64);
            for (path, end) in [
                (found.path.clone(), length),
                (meta_path(&found.path), geometry.meta_end(length)),
            ] {
                let file = volume.check(volume.disk.open(&path, OpenOptions::write()).await)?;
                rewrite_range(volume, &file, 0..end).await?;
            }
            Ok(())
        }
    }
}

/// Gets a replica onto the device before an equal one is deleted. It may be the copy from a move
/// whose sync failed, in which case another sync is not enough (see [`rewrite`]).
pub(super) async fn persist<D: Disk>(replica: &Replica<D>) -> Result<(), StoreError> {
    let volume = &replica.volume;
    let location = replica.meta.borrow().location.clone();
    match location {
        Location::Memory | Location::Adopted(_) => Ok(()),
        Location::Slot(lease) => {
            let (extent, start) = (&lease.extent, lease.offset());
            let end = start + extent.class.header() as u64 + replica.block().length;
            rewrite_range(volume, &extent.file, start..end).await?;
            extent.sync(volume).await
        }
        Location::File(file) => {
            let handles = file.open().await?;
            let headers_end = 2 * PAGE as u64;
            let pages = volume
                .read_bytes(handles.meta.as_ref(), 0..headers_end)
                .await?;
            // A volume that was unplugged can have many duplicates, so skip what is known to be
            // durable.
            let (data_end, meta_end) = if newest_header(&pages).is_some_and(|it| it.settled) {
                (0, headers_end)
            } else {
                (replica.block().length, file.meta_length.get())
            };
            for (handle, end) in [(&*handles.data, data_end), (&*handles.meta, meta_end)] {
                rewrite_range(volume, handle, 0..end).await?;
                volume.check(handle.sync_data().await)?;
            }
            volume.sync_replicas_dir().await
        }
    }
}

async fn rewrite_range<D: Disk>(
    volume: &Volume<D>,
    file: &D::File,
    range: Range<u64>,
) -> Result<(), StoreError> {
    for offset in range.clone().step_by(REWRITE_BYTES as usize) {
        let length = (range.end - offset).min(REWRITE_BYTES) as usize;
        let buf = volume.disk.buf(length).await;
        let (count, buf) = file.read_at(buf, 0..length, offset).await;
        let count = volume.check(count)?;
        if count == 0 {
            break;
        }
        volume.check(file.write_at(buf, 0..count, offset).await.0)?;
    }
    Ok(())
}
