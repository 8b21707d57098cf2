//! Recovers the replicas of a volume when the store opens.
//!
//! The previous process may have been killed while its last writes were still only in the page
//! cache. Startup therefore syncs everything it depends on, so that a later power failure cannot
//! undo those writes.

mod adoption;

use super::survey::Findings;
use crate::recovery::candidate::{Candidate, CandidateLocation};
use crate::recovery::merge::{merge_versions, rotted_successor};
use crate::recovery::table::{Decision, Version, choose};
use crate::replica::history::History;
use crate::replica::location::Location;
use crate::replica::names::{self, meta_path};
use crate::replica::{Meta, Replica};
use crate::volume::Volume;
use crate::volume::slot_lease::SlotLease;
use crate::{CorruptReplica, ReplicaStore, StartupReport, StoreError};
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState};
use std::rc::Rc;

/// Puts the replicas that were found on one volume in the map, and reports what it discards.
pub(super) struct Loader<'a, D: Disk> {
    store: &'a ReplicaStore<D>,
    volume: &'a Rc<Volume<D>>,
    report: &'a mut StartupReport,
}

impl<'a, D: Disk> Loader<'a, D> {
    pub(super) fn new(
        store: &'a ReplicaStore<D>,
        volume: &'a Rc<Volume<D>>,
        report: &'a mut StartupReport,
    ) -> Self {
        Self {
            store,
            volume,
            report,
        }
    }

    /// Takes the volume out of service if it could not be loaded.
    pub(super) fn finish(self, outcome: Result<(), StoreError>) {
        for (id, _) in &self.report.postponed {
            self.store.mark_unavailable(*id);
        }
        if let Err(error) = outcome {
            self.volume.fail(&error);
            self.report.failed.push((self.volume.dir.clone(), error));
        }
    }

    pub(super) async fn recover(&mut self, found: Findings<D>) -> Result<(), StoreError> {
        let volume = self.volume;
        let mut duplicates = Vec::new();
        found.idle.drain(|replica| {
            volume.shared.use_bytes(replica.bytes());
            if !self.store.inner.map.borrow_mut().insert_idle(&replica) {
                duplicates.push(replica);
            }
        });
        for duplicate in duplicates {
            let other = self.store.inner.map.borrow_mut().get(duplicate.block.id);
            let replica = self.store.list(duplicate.inflate(volume));
            self.keep_better(replica, other).await?;
        }
        for (id, candidates) in found.candidates {
            match self.recover_block(id, candidates).await {
                Err(full @ StoreError::OutOfSpace { .. }) => {
                    // No later slot header may declare this block's slots durable.
                    volume.shared.mark_unsynced(1);
                    self.report.postponed.push((id, full));
                }
                other => other?,
            }
        }
        volume.sync_replicas_dir().await
    }

    /// Keeps the authoritative version of a block and removes the others.
    async fn recover_block(
        &mut self,
        id: BlockId,
        mut candidates: Vec<Candidate<D>>,
    ) -> Result<(), StoreError> {
        let volume = self.volume;
        if !candidates.iter().all(|it| it.is_regular) {
            self.report.irregular.insert(id);
        }
        merge_versions(volume, &mut candidates).await?;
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
        let choice = choose(&versions)
            .map(|chosen| rotted_successor(&candidates, &candidates[chosen?]).or(chosen));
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
            self.report.removed += 1;
            remove(volume, other.location).await?;
        }
        let Some(kept) = kept else { return Ok(()) };
        if choice.is_err() && kept.integrity.reach == 0 {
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
            self.report.corrupt.push(corrupt);
            return Ok(());
        }
        self.keep(kept).await
    }

    pub(crate) async fn keep(&mut self, kept: Candidate<D>) -> Result<(), StoreError> {
        let volume = self.volume;
        let geometry = kept.geometry.expect("a valid replica has a geometry");
        let state = match kept.decision {
            Decision::Finalized => ReplicaState::Finalized,
            _ => ReplicaState::Rwr,
        };
        if state == ReplicaState::Finalized && !kept.intact {
            self.report.damaged.push(kept.block.id);
        }
        let history = History {
            unsynced_from: (state != ReplicaState::Finalized)
                .then_some(kept.durable.max(kept.integrity.written)),
            closed_at: kept.closed_at,
            remnant: kept.remnant(),
            ..History::default()
        };
        let location = match kept.location {
            CandidateLocation::Slot(extent, slot) => {
                let overstated = kept.closed_at.map(|_| kept.sequence);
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
        let durable = kept.durable.min(kept.block.length);
        let meta = Meta {
            history,
            ..Meta::at_rest(kept.block, state, durable, location)
        };
        let other = self.store.inner.map.borrow_mut().get(kept.block.id);
        let replica = self
            .store
            .admit(volume, kept.block.id, geometry, meta, None);
        self.keep_better(replica, other).await
    }

    /// Chooses between `replica` and the one that it has just displaced from the map, if any.
    async fn keep_better(
        &mut self,
        replica: Rc<Replica<D>>,
        other: Option<Rc<Replica<D>>>,
    ) -> Result<(), StoreError> {
        if let Some(other) = other {
            // The block exists on two volumes, for example because one of them was unplugged for a
            // while. Keep the better replica.
            self.report.removed += 1;
            let order =
                rank(other.block(), other.state()).cmp(&rank(replica.block(), replica.state()));
            let (winner, loser) =
                if order.is_gt() || (order.is_eq() && other.persist().await.is_ok()) {
                    self.store.inner.map.borrow_mut().insert(Rc::clone(&other));
                    (other, replica)
                } else {
                    (replica, other)
                };
            self.store.drop_duplicate(&loser, &winner).await?;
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
            volume.rewrite(extent.file(volume).await?, start..end).await
        }
        CandidateLocation::File(found) => {
            let length = geometry.whole(length).min(geometry.group as u64);
            for (path, end) in [
                (found.path.clone(), length),
                (meta_path(&found.path), geometry.meta_end(length)),
            ] {
                let file = volume.check(volume.disk.open(&path, OpenOptions::write()).await)?;
                volume.rewrite(&file, 0..end).await?;
            }
            Ok(())
        }
    }
}
