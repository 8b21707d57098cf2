//! The first stage of startup, which finds the replicas on one volume.
//!
//! Nearly every block has a single, intact, FINALIZED version. These are packed as they are found,
//! so startup needs little more memory than the map. If a second version of a block turns up, the
//! packed one is read again, and both go to the second stage as candidates.

use crate::layout::format::Found;
use crate::layout::geometry::SlotClass;
use crate::recovery::candidate::{Candidate, CandidateLocation, classify_file};
use crate::recovery::index;
use crate::recovery::inspect::{self, InspectedFile};
use crate::recovery::slots::{ScannedSlot, SlotVerdict, classify_slot, scan_slots};
use crate::recovery::table::{Decision, Header};
use crate::recovery::unreadable::Unreadable;
use crate::replica::idle::{IdleLocation, IdleReplica, IdleTable};
use crate::replica::listing::Listing;
use crate::replica::names::{self, META_SUFFIX, length_in, meta_path};
use crate::volume::extent::{Extent, parse_extent_name};
use crate::volume::index::{Index, NAME as INDEX_NAME};
use crate::volume::lent_checksums::LentChecksums;
use crate::volume::shared::Backing;
use crate::volume::slot_lease::{SlotLease, extent_path};
use crate::volume::trashed::Trashed;
use crate::volume::{EXTENTS, Volume};
use crate::{StartupReport, StoreError};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use hadal_env::{DirEntry, Disk};
use hadal_types::BlockId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Number of files to inspect or sync concurrently on each volume.
const MAX_CONCURRENT_FILES: usize = 16;

/// The replicas on a volume. No block is in both collections.
pub(super) struct Findings<D: Disk> {
    /// The replicas that need no recovery. Their space has not been counted yet.
    pub(super) idle: IdleTable,
    pub(super) candidates: BTreeMap<BlockId, Vec<Candidate<D>>>,
}

struct SurveyedExtent {
    slots: u32,
    /// For each slot that the file had before it was extended, whether the index lists it.
    indexed: Vec<bool>,
    free: Vec<u32>,
    has_unsettled: bool,
}

struct Survey<'a, D: Disk> {
    volume: &'a Rc<Volume<D>>,
    position: usize,
    report: &'a RefCell<StartupReport>,
    unreadable: &'a Unreadable,
    extents: BTreeMap<(SlotClass, u32), SurveyedExtent>,
    /// The highest watermark seen so far. All slot writes up to it were durable.
    synced: u64,
    found: Findings<D>,
}

/// Finds the replicas, the trash and the free slots of the volume at `position` in the store.
pub(super) async fn survey<D: Disk>(
    volume: &Rc<Volume<D>>,
    position: usize,
    report: &RefCell<StartupReport>,
) -> Result<Findings<D>, StoreError> {
    let unreadable = &Unreadable::default();
    let mut survey = Survey {
        volume,
        position,
        report,
        unreadable,
        extents: BTreeMap::new(),
        synced: 0,
        found: Findings {
            idle: IdleTable::default(),
            candidates: BTreeMap::new(),
        },
    };
    LentChecksums(volume).load().await?;
    survey.list_extents().await?;
    survey.load_index().await?;
    let postpone = |id, error| report.borrow_mut().postponed.push((id, error));
    let mut listing = names::repair_meta_names(volume, &survey.found.idle, postpone).await?;
    let others = std::mem::take(&mut listing.others);
    survey.confirm_indexed(&mut listing).await?;
    survey.sort_out(&others).await?;
    // A removed index must be gone for good before any replica changes. Sync even if there was
    // none, because a killed process may have just removed it.
    volume.sync_replicas_dir().await?;
    survey.scan_extents().await?;
    survey.scan_files(&listing).await?;
    survey.reread_contested().await?;
    let pool = |(key, surveyed)| pool_free_slots(volume, key, surveyed);
    let pooled = stream::iter(survey.extents.into_iter().map(pool)).buffered(MAX_CONCURRENT_FILES);
    pooled.try_collect::<()>().await?;
    Ok(survey.found)
}

impl<D: Disk> Survey<'_, D> {
    async fn list_extents(&mut self) -> Result<(), StoreError> {
        let volume = self.volume;
        let dir = volume.dir.join(EXTENTS);
        // A killed process may have created an extent without syncing the directory. Sync it now,
        // before any of its slots are written.
        volume.sync_extents_dir().await?;
        for entry in volume.check(volume.disk.read_dir(&dir).await)? {
            let Some((class, number)) = parse_extent_name(&entry.name).filter(|_| !entry.is_dir)
            else {
                self.report.borrow_mut().foreign.push(dir.join(entry.name));
                continue;
            };
            let slots = match Extent::new(class, number)
                .extend(volume, entry.length, Backing::Allocated)
                .await
            {
                Err(StoreError::OutOfSpace { .. }) if entry.length < class.slot() => continue,
                Err(StoreError::OutOfSpace { .. }) => (entry.length / class.slot()) as u32,
                other => other?,
            };
            volume.shared.register_extent(class, number, slots);
            let surveyed = SurveyedExtent {
                slots,
                indexed: vec![false; (entry.length / class.slot()) as usize],
                free: Vec::new(),
                has_unsettled: false,
            };
            self.extents.insert((class, number), surveyed);
        }
        Ok(())
    }

    fn surveyed(&mut self, extent: &Extent<D>) -> &mut SurveyedExtent {
        self.extents
            .get_mut(&(extent.class, extent.number))
            .expect("the survey listed every extent")
    }

    /// Loads the restart index, or removes it if it is unreadable or contradicts itself.
    async fn load_index(&mut self) -> Result<(), StoreError> {
        let (index, mut is_consistent) = (Index(self.volume), true);
        let loaded = index.load(|entry, payload| {
            let Some((mut replica, sequence, synced)) = index::decode_entry(payload) else {
                return false;
            };
            self.volume.shared.raise_sequence(sequence);
            self.synced = self.synced.max(synced);
            replica.index_entry = Some(entry);
            is_consistent &= self.add_indexed(replica);
            true
        });
        if loaded.await.is_err() || !is_consistent {
            self.found.idle = IdleTable::default();
            self.extents
                .values_mut()
                .for_each(|it| it.indexed.fill(false));
            index.remove().await?;
        }
        Ok(())
    }

    /// Accepts a replica from the index. Returns `false` if its block or slot is listed twice, or
    /// its slot does not exist.
    fn add_indexed(&mut self, mut replica: IdleReplica) -> bool {
        if self.found.idle.get(replica.block.id).is_some() {
            return false;
        }
        match &mut replica.location {
            IdleLocation::Slot { extent, slot, .. } => {
                let surveyed = self.extents.get_mut(&*extent);
                match surveyed.and_then(|it| it.indexed.get_mut(*slot as usize)) {
                    Some(indexed) if !*indexed => *indexed = true,
                    _ => return false,
                }
            }
            IdleLocation::File(_, file) => {
                // As after an inspection, assume that the last unsynced writes may have been lost.
                file.has_stale_trailing_data = true;
                file.was_scanned = false;
            }
            IdleLocation::Adopted { .. } => return false,
        }
        (replica.volume, replica.instance) = (self.position, 0);
        self.found.idle.insert(&replica);
        true
    }

    /// Excludes the indexed replicas from the scan of files, unless the listing contradicts them.
    async fn confirm_indexed(&mut self, listing: &mut Listing) -> Result<(), StoreError> {
        let mut refuted = Vec::new();
        for replica in self.found.idle.iter_from(0) {
            if let IdleLocation::File(_, file) = replica.location {
                let actual = listing.lengths(replica.block.id);
                if (actual.data, actual.meta) != (Some(file.data_length), Some(file.meta_length)) {
                    refuted.push(replica.block.id);
                    continue;
                }
                listing.remove(replica.block.id);
            }
            self.report.borrow_mut().indexed += 1;
        }
        let idle = &mut self.found.idle;
        let entries: Vec<u32> = refuted
            .into_iter()
            .filter_map(|id| idle.take(id)?.index_entry)
            .collect();
        Index(self.volume).erase(&entries).await
    }

    /// Handles the entries that are not live replicas. Registers the trash, and removes the indexes
    /// of other releases and the files of deleted replicas.
    async fn sort_out(&self, entries: &[DirEntry]) -> Result<(), StoreError> {
        let volume = self.volume;
        let dir = volume.replicas_dir();
        for entry in entries.iter().filter(|it| it.name != INDEX_NAME) {
            let path = dir.join(&entry.name);
            if let Some(data) = entry.name.strip_suffix(META_SUFFIX) {
                if data.starts_with("del_") {
                    volume.check(volume.disk.remove_file(&path).await)?;
                } else if !data.starts_with("bad_") && length_in(entries, &dir.join(data)).is_none()
                {
                    self.report.borrow_mut().foreign.push(path);
                }
                continue;
            }
            // `del_`, `bad_` and `trash_` names end in a sequence number. Advance the volume's
            // sequence counter past that number, so that new names are unique.
            if let Some((_, sequence)) = entry.name.rsplit_once('_') {
                volume.shared.raise_sequence(sequence.parse().unwrap_or(0));
            }
            let meta_length = length_in(entries, &meta_path(&path)).unwrap_or(0);
            if let Some(trashed) = Trashed::in_file(&entry.name, entry.length, meta_length) {
                self.add_trash(trashed);
            } else if entry.name.starts_with("del_") && !entry.is_dir {
                self.report.borrow_mut().removed += 1;
                volume.check(volume.disk.remove_file(&path).await)?;
            } else if !entry.name.starts_with("bad_") {
                self.report.borrow_mut().foreign.push(path);
            }
        }
        Ok(())
    }

    fn add_trash(&self, trashed: Trashed) {
        self.volume.shared.use_bytes(trashed.bytes);
        self.volume.shared.add_trash(trashed);
    }

    async fn scan_extents(&mut self) -> Result<(), StoreError> {
        let mut postponed = Vec::new();
        for (class, number) in self.volume.shared.extents() {
            let extent = self.volume.extent(class, number);
            let indexed = std::mem::take(&mut self.surveyed(&extent).indexed);
            let slots = (0..self.surveyed(&extent).slots)
                .filter(|slot| indexed.get(*slot as usize) != Some(&true));
            let mut unsettled = Vec::new();
            for slot in self.read_slots(&extent, slots.collect()).await? {
                // A header in a later extent may still show that this slot was durable.
                if slot.sequence() > self.synced {
                    unsettled.push(slot.slot);
                } else if let Some(candidate) = self.classify(slot).await? {
                    self.add(candidate);
                }
            }
            postponed.push((class, number, unsettled));
        }
        for (class, number, slots) in postponed {
            let extent = self.volume.extent(class, number);
            for slot in self.read_slots(&extent, slots).await? {
                if let Some(candidate) = self.classify(slot).await? {
                    self.add(candidate);
                }
            }
        }
        Ok(())
    }

    /// Returns the readable headers of `slots`, and takes note of their sequence numbers.
    async fn read_slots(
        &mut self,
        extent: &Rc<Extent<D>>,
        slots: Vec<u32>,
    ) -> Result<Vec<ScannedSlot<D>>, StoreError> {
        let volume = self.volume;
        if !slots.is_empty() {
            // Otherwise, each of the concurrent reads would open the file.
            extent.file(volume).await?;
        }
        let (scanned, unreadable) = scan_slots(volume, extent, &slots, self.unreadable).await?;
        for slot in unreadable {
            // The slot's sequence number is unknown, so treat everything from sequence 1 onward as
            // unsynced. As a result, no header that this process writes will mark any slot as
            // durable, and the next startup will verify all slots.
            volume.shared.mark_unsynced(1);
            let path = extent_path(volume, extent.class, extent.number);
            self.report
                .borrow_mut()
                .unreadable_slots
                .push((path, extent.offset(slot)));
        }
        for slot in &scanned {
            volume.shared.raise_sequence(slot.sequence());
            if let Found::Valid(header) = &slot.found {
                self.synced = self.synced.max(header.synced_sequence);
            }
        }
        Ok(scanned)
    }

    /// Returns the version of a block that a slot holds. Any other kind of slot is handled here.
    async fn classify(&mut self, slot: ScannedSlot<D>) -> Result<Option<Candidate<D>>, StoreError> {
        if let Some(trashed) = Trashed::in_slot(&slot) {
            self.add_trash(trashed);
            return Ok(None);
        }
        let verdict = classify_slot(self.volume, self.unreadable, slot, self.synced).await?;
        match verdict {
            SlotVerdict::Free(extent, slot) => self.surveyed(&extent).free.push(slot),
            SlotVerdict::Unknown(extent, slot) => {
                self.report.borrow_mut().damaged_slots += 1;
                SlotLease::found(self.volume, &extent, slot)
                    .detach()
                    .await?;
            }
            SlotVerdict::Candidate(candidate) => return Ok(Some(candidate)),
        }
        Ok(None)
    }

    async fn scan_files(&mut self, listing: &Listing) -> Result<(), StoreError> {
        let (volume, unreadable) = (self.volume, self.unreadable);
        // Block IDs follow the order of creation, and so roughly the order on disk.
        let mut files: Vec<_> = listing.data_files().collect();
        files.sort_unstable();
        let inspections = files
            .into_iter()
            .map(|(id, length)| inspect_file(volume, unreadable, id, length));
        let mut inspections = stream::iter(inspections).buffered(MAX_CONCURRENT_FILES);
        while let Some(candidate) = inspections.next().await {
            self.add(candidate?);
        }
        Ok(())
    }

    fn add(&mut self, candidate: Candidate<D>) {
        let block = candidate.block;
        let can_pack = candidate.decision == Decision::Finalized
            && candidate.intact
            && self.found.idle.get(block.id).is_none();
        let location = match (candidate.geometry, &candidate.location) {
            (Some(geometry), CandidateLocation::Slot(extent, slot)) if can_pack => {
                self.surveyed(extent).has_unsettled |= !candidate.settled;
                IdleLocation::Slot {
                    geometry,
                    extent: (extent.class, extent.number),
                    slot: *slot,
                    overstated: None,
                }
            }
            (Some(geometry), CandidateLocation::File(file)) if can_pack && candidate.settled => {
                IdleLocation::File(geometry, file.snapshot(&geometry, block.length))
            }
            _ => return self.add_candidate(candidate),
        };
        self.found.idle.insert(&IdleReplica {
            volume: self.position,
            block,
            instance: 0,
            index_entry: None,
            durable: candidate.durable.min(block.length),
            location,
        });
    }

    fn add_candidate(&mut self, candidate: Candidate<D>) {
        let versions = self.found.candidates.entry(candidate.block.id);
        versions.or_default().push(candidate);
    }

    /// Turns packed replicas back into candidates if their blocks have other versions.
    async fn reread_contested(&mut self) -> Result<(), StoreError> {
        let Findings { idle, candidates } = &mut self.found;
        let contested: Vec<_> = candidates.keys().filter_map(|id| idle.take(*id)).collect();
        let entries: Vec<u32> = contested.iter().filter_map(|it| it.index_entry).collect();
        Index(self.volume).erase(&entries).await?;
        for replica in contested {
            match replica.location {
                IdleLocation::Slot { extent, slot, .. } => {
                    let extent = self.volume.extent(extent.0, extent.1);
                    for slot in self.read_slots(&extent, vec![slot]).await? {
                        if let Some(candidate) = self.classify(slot).await? {
                            self.add_candidate(candidate);
                        }
                    }
                }
                IdleLocation::File(_, file) => {
                    let (id, length) = (replica.block.id, file.data_length);
                    let candidate = inspect_file(self.volume, self.unreadable, id, length).await?;
                    self.add_candidate(candidate);
                }
                IdleLocation::Adopted { .. } => unreachable!("a survey finds only slots and files"),
            }
        }
        Ok(())
    }
}

async fn inspect_file<D: Disk>(
    volume: &Rc<Volume<D>>,
    unreadable: &Unreadable,
    id: BlockId,
    data_length: u64,
) -> Result<Candidate<D>, StoreError> {
    let path = || volume.replica_path(id);
    let found = unreadable.retry(|| inspect::inspect(volume, id, path(), data_length));
    let found = found
        .await?
        .unwrap_or_else(|| InspectedFile::without_header(id, path(), Header::Unreadable));
    volume.shared.raise_sequence(found.last_sequence);
    Ok(classify_file(found))
}

async fn pool_free_slots<D: Disk>(
    volume: &Rc<Volume<D>>,
    (class, number): (SlotClass, u32),
    surveyed: SurveyedExtent,
) -> Result<(), StoreError> {
    let extent = volume.extent(class, number);
    // Sync before reusing free slots, because the write that freed a slot may still be only in the
    // page cache. Otherwise, a power failure could leave the old replica's header paired with the
    // new replica's data. Also sync unsettled slots, which the next header will declare durable.
    if !surveyed.free.is_empty() || surveyed.has_unsettled {
        extent.sync(volume).await?;
    }
    let free = surveyed.free.into_iter().rev();
    volume
        .shared
        .free_slots(Backing::Unknown, extent.class, extent.number, free);
    Ok(())
}
