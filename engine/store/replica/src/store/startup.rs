//! Opens a store. Formats the empty volumes, and recovers the replicas on all other volumes.
//!
//! The previous process may have been killed while its last writes were still only in the page
//! cache. Startup therefore syncs everything it depends on, so that a later power failure cannot
//! undo those writes.

use crate::layout::format::Found;
use crate::recovery::candidate::{Candidate, CandidateLocation, classify_file};
use crate::recovery::inspect::{self, InspectedFile};
use crate::recovery::slots::{SlotVerdict, classify_slot, scan_extents};
use crate::recovery::table::{Decision, Header, Version, choose};
use crate::recovery::unreadable::Unreadable;
use crate::replica::names::{self, META_SUFFIX, length_in, meta_path};
use crate::replica::{Location, Meta, Replica};
use crate::volume::Volume;
use crate::volume::counters::Counters;
use crate::volume::extent::Extent;
use crate::volume::slot_lease::SlotLease;
use crate::volume::trashed::Trashed;
use crate::{
    CorruptReplica, ReplicaStore, StartupReport, StoreError, StoreIdentity, StoreOptions,
    VolumeSpec,
};
use futures_util::stream::{self, StreamExt};
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::{BlockId, ReplicaState};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;

/// Number of replica files to inspect concurrently.
const MAX_CONCURRENT_FILES: usize = 8;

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
        for volume in store.inner.volumes.clone() {
            if let Err(error) = store.recover_volume(&volume, &mut report).await {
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
        report: &mut StartupReport,
    ) -> Result<(), StoreError> {
        let mut blocks: BTreeMap<BlockId, Vec<Candidate<D>>> = BTreeMap::new();
        let unreadable = Unreadable::default();
        let slots = scan_extents(volume, &unreadable, report).await?;
        let files = list_files(volume, &unreadable, report).await?;
        let mut synced = 0;
        for slot in &slots {
            let (sequence, slot_synced_sequence) = match &slot.found {
                Found::Valid(header) => (header.sequence, header.synced_sequence),
                Found::Damaged(Some((_, sequence))) => (*sequence, 0),
                Found::Damaged(None) | Found::Empty => (0, 0),
            };
            volume.shared.raise_sequence(sequence);
            synced = synced.max(slot_synced_sequence);
        }
        let mut free: BTreeMap<(u8, u32), BTreeSet<u32>> = BTreeMap::new();
        for slot in slots {
            if let Some(trashed) = Trashed::in_slot(&slot) {
                volume.shared.use_bytes(trashed.bytes);
                volume.shared.add_trash(trashed);
                continue;
            }
            match classify_slot(volume, &unreadable, slot, synced).await? {
                SlotVerdict::Free(extent, index) => {
                    free.entry((extent.class.0, extent.number))
                        .or_default()
                        .insert(index);
                }
                SlotVerdict::Unknown(extent, index) => {
                    report.damaged_slots += 1;
                    SlotLease::found(volume, &extent, index).detach().await?;
                }
                SlotVerdict::Candidate(candidate) => blocks
                    .entry(candidate.block.id)
                    .or_default()
                    .push(candidate),
            }
        }
        for found in files {
            volume.shared.raise_sequence(found.last_sequence);
            let candidate = classify_file(found);
            blocks
                .entry(candidate.block.id)
                .or_default()
                .push(candidate);
        }
        let extents = volume.extents();
        let pool = |extent: Rc<Extent<D>>| {
            let slots = free.remove(&(extent.class.0, extent.number));
            async move {
                let slots = slots.unwrap_or_default();
                // Sync before reusing free slots, because the write that freed a slot may still be
                // only in the page cache. Otherwise, a power failure could leave the old replica's
                // header paired with the new replica's data.
                if !slots.is_empty() {
                    extent.sync(volume).await?;
                }
                let free = slots.into_iter().rev();
                volume.shared.free_slots(extent.class, extent.number, free);
                Ok::<(), StoreError>(())
            }
        };
        let mut pooled = stream::iter(extents.into_iter().map(pool)).buffered(MAX_CONCURRENT_FILES);
        while let Some(pooled) = pooled.next().await {
            pooled?;
        }
        drop(pooled);
        for (id, candidates) in blocks {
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
        let rank =
            |replica: &Replica<D>| (replica.stamp(), replica.state(), replica.block().length);
        let replica = self.admit(volume, kept.block.id, geometry, meta, None);
        if let Some(other) = other {
            // The block exists on two volumes, for example because one of them was unplugged for a
            // while. Keep the better replica.
            report.removed += 1;
            let loser = if rank(&other) >= rank(&replica) {
                self.inner.map.borrow_mut().insert(other);
                replica
            } else {
                other
            };
            let deleted = self.delete_replica(&loser).await?;
            self.collect(deleted).await?;
        }
        Ok(())
    }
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

/// Opens and inspects every replica file, and removes the files of deleted replicas.
async fn list_files<D: Disk>(
    volume: &Rc<Volume<D>>,
    unreadable: &Unreadable,
    report: &mut StartupReport,
) -> Result<Vec<InspectedFile>, StoreError> {
    let dir = volume.replicas_dir();
    let mut ids = Vec::new();
    let listing = names::repair_meta_names(volume).await?;
    for entry in &listing {
        let id = super::directory::parse_block_id(&entry.name);
        let path = dir.join(&entry.name);
        if let Some(data) = entry.name.strip_suffix(META_SUFFIX) {
            if data.starts_with("del_") {
                volume.check(volume.disk.remove_file(&path).await)?;
            } else if !data.starts_with("bad_") && length_in(&listing, &dir.join(data)).is_none() {
                report.foreign.push(path);
            }
            continue;
        }
        // `del_`, `bad_` and `trash_` names end in a sequence number. Advance the volume's sequence
        // counter past that number, so that new names are unique.
        if let Some((_, sequence)) = entry.name.rsplit_once('_').filter(|_| id.is_none()) {
            volume.shared.raise_sequence(sequence.parse().unwrap_or(0));
        }
        let meta_length = length_in(&listing, &meta_path(&path)).unwrap_or(0);
        if let Some(trashed) = Trashed::in_file(&entry.name, entry.length, meta_length) {
            volume.shared.use_bytes(trashed.bytes);
            volume.shared.add_trash(trashed);
            continue;
        }
        match id {
            Some(id) if !entry.is_dir => ids.push((id, path, entry.length)),
            _ if entry.name.starts_with("del_") && !entry.is_dir => {
                report.removed += 1;
                volume.check(volume.disk.remove_file(&path).await)?;
            }
            _ if entry.name.starts_with("bad_") => {}
            _ => report.foreign.push(path),
        }
    }
    let inspect = |(id, path, length): (BlockId, PathBuf, u64)| async move {
        let found = unreadable.retry(|| inspect::inspect(volume, id, path.clone(), length));
        let found = found.await?;
        Ok::<_, StoreError>(
            found.unwrap_or_else(|| InspectedFile::without_header(id, path, Header::Unreadable)),
        )
    };
    let mut found = Vec::new();
    let mut all = stream::iter(ids.into_iter().map(inspect)).buffered(MAX_CONCURRENT_FILES);
    while let Some(file) = all.next().await {
        found.push(file?);
    }
    Ok(found)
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

async fn rewrite_range<D: Disk>(
    volume: &Volume<D>,
    file: &D::File,
    range: Range<u64>,
) -> Result<(), StoreError> {
    if range.is_empty() {
        return Ok(());
    }
    let length = (range.end - range.start) as usize;
    let buf = volume.disk.buf(length).await;
    let (count, buf) = file.read_at(buf, 0..length, range.start).await;
    let (result, _) = file
        .write_at(buf, 0..volume.check(count)?, range.start)
        .await;
    volume.check(result)
}
