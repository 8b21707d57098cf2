//! The trash, which holds replicas that were deleted or truncated during an upgrade (like the
//! DataNode trash in HDFS). They stay on disk, outside the map, until the upgrade is finalized. A
//! rollback restores them.
//!
//! A replica's file is renamed to `trash_<upgrade>_<block>_<sequence>`. For a slot, the upgrade is
//! recorded in the header instead. An upgrade is identified by the txid of the edit that started
//! it. The trash also holds duplicates from startup, under [`TxId::DUPLICATES`].

use super::startup::Loader;
use super::writer::abandon_writer;
use crate::adopted::tombstones::Fate;
use crate::recovery::candidate::{Candidate, CandidateLocation, classify_file};
use crate::recovery::inspect;
use crate::recovery::slots::{ScannedSlot, SlotVerdict, classify_slot, read_headers};
use crate::recovery::table::Decision;
use crate::recovery::unreadable::Unreadable;
use crate::replica::{Replica, names};
use crate::volume::Volume;
use crate::volume::slot_lease::SlotLease;
use crate::volume::trashed::{TrashPlace, Trashed};
use crate::{Deleted, ReplicaStore, StartupReport, StoreError};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use hadal_env::Disk;
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState, TxId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;

/// The number of slots to free or blocks to restore at a time. Running these operations
/// concurrently lets them share flushes.
const MAX_CONCURRENT_SLOTS: usize = 32;
/// Number of replicas to inspect concurrently, and the maximum number of inspection results to keep
/// in memory before restoring them.
const MAX_CONCURRENT_INSPECTIONS: usize = 8;
const RESTORE_BATCH_SIZE: usize = 4_096;

/// The generation stamps that the namespace has not issued.
#[derive(Clone, Copy, Debug)]
struct ForeignStamps<'a> {
    ranges: &'a [RangeInclusive<GenerationStamp>],
    /// Higher stamps are foreign too, but only in the trash. A replica in the map may have been
    /// written just now.
    last_issued: GenerationStamp,
}

impl ForeignStamps<'_> {
    /// Returns whether the version in the trash matches the namespace better than the live one.
    fn prefers(self, trashed: &Block, live: &Block) -> bool {
        trashed.generation_stamp <= self.last_issued && self.rank(trashed) > self.rank(live)
    }

    /// Ranks a version of a block. From best to worst, the order is:
    ///
    /// 1. The namespace's own versions, newest first.
    /// 2. Foreign versions, oldest first, because the oldest has changed least.
    ///
    /// If the generation stamps are equal, the longer version wins, because a replica only grows
    /// within one stamp.
    fn rank(self, block: &Block) -> (u8, u64, u64) {
        let stamp = block.generation_stamp;
        if self.ranges.iter().any(|range| range.contains(&stamp)) {
            (0, u64::MAX - stamp.0, block.length)
        } else {
            (1, stamp.0, block.length)
        }
    }
}

impl<D: Disk> ReplicaStore<D> {
    /// Like [`ReplicaStore::delete`], but keeps the data in the trash for `upgrade`. TEMPORARY
    /// replicas and replicas with no data on disk are deleted permanently.
    ///
    /// # Errors
    /// Same as [`ReplicaStore::delete`]. After [`StoreError::OutOfSpace`], the replica remains.
    pub async fn set_aside(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        upgrade: TxId,
    ) -> Result<Deleted, StoreError> {
        let replica = self.find(id)?;
        replica.check_stamp_at_most(stamp)?;
        self.set_replica_aside(&replica, upgrade).await
    }

    /// Disposes of a replica because another volume has the same block as `winner`.
    pub(super) async fn drop_duplicate(
        &self,
        loser: &Rc<Replica<D>>,
        winner: &Replica<D>,
    ) -> Result<(), StoreError> {
        if loser.stamp() == winner.stamp() || winner.adopted().is_some() {
            return self.purge_replica(loser).await;
        }
        // The higher stamp may be from an abandoned history, which only a NameNode can tell.
        let deleted = self.set_replica_aside(loser, TxId::DUPLICATES).await?;
        self.collect(deleted).await
    }

    async fn set_replica_aside(
        &self,
        replica: &Rc<Replica<D>>,
        upgrade: TxId,
    ) -> Result<Deleted, StoreError> {
        replica.take_over();
        let mut guard = replica.body.lock().await;
        replica.check_present()?;
        let state = replica.state();
        if state != ReplicaState::Temporary {
            if let Some(body) = guard.as_mut()
                && body.sync(replica).await.is_err()
            {
                // Keep what has reached the disk.
                abandon_writer(replica, &mut guard).await;
                replica.check_present()?;
            }
            match replica.move_to_trash(upgrade).await {
                Ok(true) => {
                    *guard = None;
                    return Ok(self.forget(replica, state, 0, None));
                }
                // The move would have freed no space, and a rollback may need the replica.
                Err(full @ StoreError::OutOfSpace { .. }) => return Err(full),
                Ok(false) | Err(_) => {}
            }
        }
        // Fall back to deleting the replica. This includes cases where unreadable sectors prevented
        // the move to the trash, because a delete command must not wait forever.
        drop(guard);
        self.delete_replica(replica).await
    }

    /// Copies a replica to the trash before block recovery truncates it. Call this between
    /// [`ReplicaStore::init_recovery`] and [`ReplicaStore::update_recovered`]. Does nothing if the
    /// replica was not FINALIZED.
    ///
    /// # Errors
    /// Fails if the replica does not exist or cannot be read, or if the disk is full or fails.
    pub async fn copy_to_trash(&self, id: BlockId, upgrade: TxId) -> Result<(), StoreError> {
        let replica = self.find(id)?;
        let guard = replica.body.lock().await;
        replica.check_present()?;
        let state = replica.meta.borrow().state;
        if guard.is_some() || state != ReplicaState::Finalized {
            return Ok(());
        }
        // Copy each version only once. Copying can take so long that the NameNode restarts the
        // recovery, and making another copy each time would fill the disk.
        let version = (upgrade, replica.block());
        if self.inner.copied.borrow().contains(&version) {
            return Ok(());
        }
        if !replica.copy_to_trash(upgrade).await? {
            return Ok(());
        }
        let mut copied = self.inner.copied.borrow_mut();
        if copied.first().is_some_and(|(other, _)| *other != upgrade) {
            copied.clear();
        }
        copied.insert(version);
        Ok(())
    }

    /// Permanently removes everything that any shard moved to the trash for `upgrade`. Returns the
    /// number of replicas removed.
    ///
    /// # Errors
    /// If any volumes fail, returns the first error. The trash is still emptied on the other
    /// volumes.
    pub async fn empty_trash(&self, upgrade: TxId) -> Result<usize, StoreError> {
        let empty = async |volume: Rc<Volume<D>>| {
            let trash = volume.shared.take_trash(upgrade, |_| true);
            let count = trash.len();
            remove_all(&volume, trash).await.map(|()| count)
        };
        let counts = join_all(self.inner.live_volumes().map(empty)).await;
        counts.into_iter().sum()
    }

    /// Returns the upgrades that have replicas in the trash on any shard.
    #[must_use]
    pub fn trash_upgrades(&self) -> Vec<TxId> {
        let alive = self.inner.live_volumes();
        let upgrades: BTreeSet<TxId> = alive
            .flat_map(|volume| volume.shared.trash_upgrades())
            .collect();
        upgrades.into_iter().collect()
    }

    /// Restores the replicas that this shard has in the trash for `upgrade`, and returns how many
    /// were restored.
    ///
    /// If a block has several versions, this keeps the newest one whose generation stamp is not
    /// `foreign`. Versions with a stamp above `last_issued` replace nothing.
    /// If a crash interrupts this call, or [`Self::merge`] has yet to remove a block's duplicate,
    /// the next call finishes the work.
    pub async fn restore_from_trash(
        &self,
        upgrade: TxId,
        foreign: &[RangeInclusive<GenerationStamp>],
        last_issued: GenerationStamp,
    ) -> usize {
        let foreign = ForeignStamps {
            ranges: foreign,
            last_issued,
        };
        let mut restored = 0;
        for volume in self.inner.live_volumes() {
            match self.restore_volume(&volume, upgrade, foreign).await {
                Ok(count) => restored += count,
                Err(error) => volume.fail(&error),
            }
        }
        self.forget_failed();
        restored
    }

    async fn restore_volume(
        &self,
        volume: &Rc<Volume<D>>,
        upgrade: TxId,
        foreign: ForeignStamps<'_>,
    ) -> Result<usize, StoreError> {
        let trash = volume.shared.take_trash(upgrade, |id| self.owns(id));
        if trash.is_empty() {
            return Ok(0);
        }
        volume.check(volume.ballast().release_if_full().await)?;
        volume.restores.set(volume.restores.get() + 1);
        let unreadable = &Unreadable::default();
        let mut restored = 0;
        for batch in trash.chunks(RESTORE_BATCH_SIZE) {
            let inspections = batch
                .iter()
                .map(|trashed| inspect_trashed(volume, unreadable, trashed));
            // Finish all inspections before the next step. A pending inspection holds a buffer, and
            // the next step needs buffers too.
            let found: Vec<_> = stream::iter(inspections)
                .buffered(MAX_CONCURRENT_INSPECTIONS)
                .collect()
                .await;
            let mut blocks: BTreeMap<BlockId, Vec<_>> = BTreeMap::new();
            for (trashed, found) in batch.iter().zip(found) {
                let versions = blocks.entry(trashed.id).or_default();
                versions.push((*trashed, found?));
            }
            let restorations = blocks
                .into_values()
                .map(|versions| self.restore_block(volume, versions, foreign));
            let mut restorations =
                stream::iter(restorations).buffer_unordered(MAX_CONCURRENT_SLOTS);
            while let Some(count) = restorations.next().await {
                restored += count?;
            }
        }
        for extent in volume.extents() {
            extent.sync(volume).await?;
        }
        volume.sync_replicas_dir().await?;
        volume.restores.set(volume.restores.get() - 1);
        volume.backlog.is_complete.set(false);
        Ok(restored)
    }

    /// Tries to restore each version of a block in turn. Returns the number of versions restored.
    async fn restore_block(
        &self,
        volume: &Rc<Volume<D>>,
        mut versions: Vec<(Trashed, Option<Candidate<D>>)>,
        foreign: ForeignStamps<'_>,
    ) -> Result<usize, StoreError> {
        let mut restored = 0;
        // Oldest first, so that a version above `last_issued` does not get in ahead of the others.
        versions.sort_by_key(|(_, found)| found.as_ref().map(|it| it.block.generation_stamp));
        for (trashed, found) in versions {
            let key = (trashed.id, volume.storage);
            // A duplicate owns the block's file names until it has been removed.
            let has_duplicate = self.inner.duplicates.borrow().contains(&key);
            if has_duplicate || volume.check_replayed(trashed.id).is_err() {
                volume.shared.add_trash(trashed);
                continue;
            }
            if let TrashPlace::Adopted(block) = trashed.place {
                let mut remains = self.make_way(volume, trashed, block, foreign).await?;
                if remains {
                    match volume.set_fate(block, Fate::Live).await {
                        Err(StoreError::OutOfSpace { .. }) => {
                            volume.shared.add_trash(trashed);
                            self.mark_unavailable(block.id);
                            continue;
                        }
                        other => other?,
                    }
                }
                // A volume that was merged in the meantime may have brought another replica.
                while remains && self.find(block.id).is_ok() {
                    remains = self.make_way(volume, trashed, block, foreign).await?;
                }
                if remains {
                    self.list_adopted(volume, block);
                    restored += 1;
                }
                continue;
            }
            match found {
                Some(found) => {
                    let is_restored = self.restore(volume, trashed, found, foreign).await?;
                    restored += usize::from(is_restored);
                }
                // This version is corrupt, so discard it.
                None => remove(volume, trashed).await?,
            }
        }
        Ok(restored)
    }

    /// If the block also has a replica in the map, removes the worse of the two. Returns whether
    /// the one in the trash remains.
    async fn make_way(
        &self,
        volume: &Rc<Volume<D>>,
        trashed: Trashed,
        block: Block,
        foreign: ForeignStamps<'_>,
    ) -> Result<bool, StoreError> {
        if let Ok(live) = self.find(block.id) {
            if !foreign.prefers(&block, &live.block()) {
                remove(volume, trashed).await?;
                return Ok(false);
            }
            match self.purge_replica(&live).await {
                Err(StoreError::OutOfSpace { .. }) => {
                    volume.shared.add_trash(trashed);
                    return Ok(false);
                }
                other => other?,
            }
        }
        Ok(true)
    }

    /// Restores one replica to the map, unless the existing replica is a better match. The caller
    /// must make the change durable.
    async fn restore(
        &self,
        volume: &Rc<Volume<D>>,
        trashed: Trashed,
        mut found: Candidate<D>,
        foreign: ForeignStamps<'_>,
    ) -> Result<bool, StoreError> {
        let id = found.block.id;
        if !self.make_way(volume, trashed, found.block, foreign).await? {
            return Ok(false);
        }
        let (moved, is_intact) = match &mut found.location {
            CandidateLocation::Slot(extent, slot) => {
                let lease = SlotLease::counted(volume, extent, *slot, None);
                (lease.mark(id, None).await, true)
            }
            CandidateLocation::File(file) => {
                let old = std::mem::replace(&mut file.path, volume.replica_path(id));
                let moved = names::rename(volume, &old, &file.path).await.map(drop);
                let is_intact = moved.is_ok() || volume.check(volume.disk.exists(&old).await)?;
                (moved, is_intact)
            }
        };
        if let Err(StoreError::OutOfSpace { .. }) = moved {
            // The NameNode repeats its command for as long as the trash has entries. Only the next
            // startup can pair up files that were renamed halfway.
            if is_intact {
                volume.shared.add_trash(trashed);
            }
            self.mark_unavailable(id);
            return Ok(false);
        }
        moved?;
        // Subtract these bytes from the space used, because `keep` counts them again when it adds
        // the replica to the map.
        volume.shared.free_bytes(trashed.bytes);
        Loader::new(self, volume, &mut StartupReport::default())
            .keep(found)
            .await?;
        Ok(true)
    }
}

/// Inspects a replica in the trash in the same way as at startup. Returns `None` if it is corrupt.
async fn inspect_trashed<D: Disk>(
    volume: &Rc<Volume<D>>,
    unreadable: &Unreadable,
    trashed: &Trashed,
) -> Result<Option<Candidate<D>>, StoreError> {
    let found = match trashed.place {
        // This is restored without inspection, just as it is loaded at startup.
        TrashPlace::Adopted(_) => return Ok(None),
        TrashPlace::Slot {
            extent: (class, number),
            slot,
        } => {
            let extent = volume.extent(class, number);
            let header = unreadable.retry(|| read_headers(volume, &extent, slot, 1));
            let Some((slot, found)) = header.await?.and_then(|mut found| found.pop()) else {
                return Ok(None);
            };
            let slot = ScannedSlot {
                extent,
                slot,
                found,
            };
            // The slot was made durable before it moved to the trash, so its sequence number does
            // not matter.
            match classify_slot(volume, unreadable, slot, u64::MAX).await? {
                SlotVerdict::Candidate(found) => found,
                SlotVerdict::Free(..) | SlotVerdict::Unknown(..) => return Ok(None),
            }
        }
        TrashPlace::File {
            sequence,
            data_length,
        } => {
            let Trashed { upgrade, id, .. } = *trashed;
            let path = volume.trash_path(upgrade, id, sequence);
            // An operator may have removed the file by hand to free up space.
            if !volume.check(volume.disk.exists(&path).await)? {
                return Ok(None);
            }
            let found =
                unreadable.retry(|| inspect::inspect(volume, id, path.clone(), data_length));
            match found.await? {
                Some(found) => classify_file(found),
                None => return Ok(None),
            }
        }
    };
    let is_valid = matches!(found.decision, Decision::Finalized | Decision::Waiting);
    Ok(is_valid.then_some(found))
}

async fn remove_all<D: Disk>(
    volume: &Rc<Volume<D>>,
    trash: Vec<Trashed>,
) -> Result<(), StoreError> {
    let is_file = |trashed: &Trashed| matches!(trashed.place, TrashPlace::File { .. });
    let (files, slots): (Vec<_>, Vec<_>) = trash.into_iter().partition(is_file);
    // Remove files one at a time, because removing a large file can keep the device busy for a long
    // time.
    let has_files = !files.is_empty();
    for file in files {
        remove(volume, file).await?;
    }
    if has_files {
        // Without this sync, a power failure would bring the files back.
        volume.sync_replicas_dir().await?;
    }
    let removals = slots.into_iter().map(|slot| remove(volume, slot));
    let removals = stream::iter(removals).buffer_unordered(MAX_CONCURRENT_SLOTS);
    removals.try_collect().await
}

/// Removes a replica from the trash. If the disk is too full for that, the replica stays, and the
/// NameNode repeats its command.
async fn remove<D: Disk>(volume: &Rc<Volume<D>>, trashed: Trashed) -> Result<(), StoreError> {
    match free(volume, trashed).await {
        Err(StoreError::OutOfSpace { .. }) => volume.shared.add_trash(trashed),
        other => other?,
    }
    Ok(())
}

async fn free<D: Disk>(volume: &Rc<Volume<D>>, trashed: Trashed) -> Result<(), StoreError> {
    volume.alive()?;
    match trashed.place {
        TrashPlace::Adopted(block) => {
            volume.set_fate(block, Fate::Deleted).await?;
            volume.collect_adopted().await
        }
        TrashPlace::Slot {
            extent: (class, number),
            slot,
        } => {
            let extent = volume.extent(class, number);
            let lease = SlotLease::counted(volume, &extent, slot, None);
            lease.detach().await
        }
        TrashPlace::File { sequence, .. } => {
            let path = volume.trash_path(trashed.upgrade, trashed.id, sequence);
            names::remove(volume, &path).await?;
            volume.shared.free_bytes(trashed.bytes);
            Ok(())
        }
    }
}

impl Trashed {
    /// Builds an entry from a slot's header, if the slot is in the trash.
    pub(crate) fn in_slot<D: Disk>(found: &ScannedSlot<D>) -> Option<Self> {
        let (upgrade, id) = found.set_aside()?;
        Some(Self::slot(upgrade, id, &found.extent, found.slot))
    }
}
