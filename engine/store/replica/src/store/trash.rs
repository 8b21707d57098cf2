//! Replicas that were deleted or cut while an upgrade is open (HDFS: the DataNode's trash). They stay on disk, out of the map, until
//! the upgrade is finalized. If it is rolled back, they are replicas again.
//!
//! The file of such a replica is renamed to `trash_<upgrade>_<block>_<sequence>`, and the header of a slot names the upgrade. An upgrade
//! is named by the txid of the edit that began it.

use crate::layout::format::StoredState;
use crate::layout::geometry::PAGE;
use crate::recovery::candidate::{Candidate, Place, classify_file};
use crate::recovery::inspect;
use crate::recovery::slots::{SlotFound, SlotVerdict, classify_slot, read_headers};
use crate::recovery::table::Decision;
use crate::recovery::unreadable::Unreadable;
use crate::replica::body::Body;
use crate::replica::file::{Access, ReplicaFile};
use crate::replica::names::{self, meta_path};
use crate::replica::{Location, Replica};
use crate::volume::Volume;
use crate::volume::slot_lease::SlotLease;
use crate::volume::trashed::{TrashPlace, Trashed, file_name};
use crate::{Deleted, ReplicaStore, StartupReport, StoreError};
use futures_util::stream::{self, StreamExt};
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState, TxId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Bytes copied at a time.
const COPY_BYTES: usize = 1 << 20;
/// Slots that are freed, and blocks that are brought back, side by side. They share flushes.
const SLOTS_AT_ONCE: usize = 32;
/// Replicas that are looked at side by side, and how many are in memory between that and their return.
const LOOKS_AT_ONCE: usize = 8;
const LOOKED_AT_MAX: usize = 4_096;

fn file_path<D: Disk>(volume: &Volume<D>, upgrade: TxId, id: BlockId, sequence: u64) -> PathBuf {
    let name = file_name(upgrade, id, sequence);
    volume.replicas_dir().join(name)
}

/// The generation stamps that a rollback gave up.
#[derive(Clone, Copy, Debug)]
struct GivenUp {
    after: GenerationStamp,
    last: GenerationStamp,
}

impl GivenUp {
    /// Orders the versions of a block by how well they fit the namespace that went back: first the newest one written after that, then
    /// the newest one from before the upgrade, then the one that was changed least since. Within one stamp a replica only grows.
    fn fitness(self, block: &Block) -> (u8, u64, u64) {
        let stamp = block.generation_stamp;
        if stamp > self.last {
            (2, stamp.0, block.length)
        } else if stamp <= self.after {
            (1, stamp.0, block.length)
        } else {
            (0, u64::MAX - stamp.0, block.length)
        }
    }
}

impl<D: Disk> ReplicaStore<D> {
    /// As [`ReplicaStore::delete`], but the bytes stay for this upgrade. Copies in flight, and what is not on disk yet, are deleted for
    /// good.
    ///
    /// # Errors
    /// As [`ReplicaStore::delete`].
    pub async fn set_aside(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        upgrade: TxId,
    ) -> Result<Deleted, StoreError> {
        let replica = self.find_up_to(id, stamp)?;
        replica.take_over();
        let mut held = replica.body.lock().await;
        replica.check_present()?;
        let state = replica.state();
        if state != ReplicaState::Temporary {
            let body = held.as_deref_mut();
            if let Ok(true) = move_to_trash(&replica, body, upgrade).await {
                *held = None;
                return Ok(self.forget(&replica, state, 0, None));
            }
        }
        // On a full disk or with unreadable sectors, too: the deletion was ordered, and must not wait for ever.
        drop(held);
        self.delete_replica(&replica).await
    }

    /// Sets a copy of a replica aside that block recovery is about to cut. To be called between [`ReplicaStore::init_recovery`] and
    /// [`ReplicaStore::update_recovered`]. Does nothing for a replica that was not FINALIZED.
    ///
    /// # Errors
    /// When there is no such replica, its bytes cannot be read, or the disk is full or fails.
    pub async fn set_copy_aside(&self, id: BlockId, upgrade: TxId) -> Result<(), StoreError> {
        let replica = self.find(id)?;
        let held = replica.body.lock().await;
        replica.check_present()?;
        let (location, state) = {
            let meta = replica.meta.borrow();
            (meta.location.clone(), meta.state)
        };
        if held.is_some() || state != ReplicaState::Finalized {
            return Ok(());
        }
        // A copy can take so long that the recovery is ordered again. Another one each time would fill the disk.
        let version = (upgrade, replica.block());
        if self.inner.copied.borrow().contains(&version) {
            return Ok(());
        }
        match location {
            Location::Memory => return Ok(()),
            Location::Slot(lease) => copy_slot(&replica, &lease, upgrade).await?,
            Location::File(file) => copy_file(&file, upgrade).await?,
        }
        let mut copied = self.inner.copied.borrow_mut();
        if copied.first().is_some_and(|(other, _)| *other != upgrade) {
            copied.clear();
        }
        copied.insert(version);
        Ok(())
    }

    /// Removes for good what all shards set aside for this upgrade. Returns how many replicas that were.
    ///
    /// # Errors
    /// The last error, if a volume failed. The others are emptied nevertheless.
    pub async fn empty_trash(&self, upgrade: TxId) -> Result<usize, StoreError> {
        let (mut removed, mut failed) = (0, None);
        for volume in self.inner.volumes.iter().filter(|it| !it.is_failed()) {
            let trash = volume.shared.take_trash(upgrade, |_| true);
            let count = trash.len();
            match remove_all(volume, trash).await {
                Ok(()) => removed += count,
                Err(error) => failed = Some(error),
            }
        }
        failed.map_or(Ok(removed), Err)
    }

    /// The upgrades for which a shard has set something aside.
    #[must_use]
    pub fn trash_upgrades(&self) -> Vec<TxId> {
        let volumes = self.inner.volumes.iter();
        let alive = volumes.filter(|volume| !volume.is_failed());
        let upgrades: BTreeSet<TxId> = alive
            .flat_map(|volume| volume.shared.trash_upgrades())
            .collect();
        upgrades.into_iter().collect()
    }

    /// Makes replicas again of what was set aside of this shard's blocks, because the upgrade was rolled back. Returns how many.
    /// `last_stamp` is the last generation stamp of the namespace that counts again, and those up to `given_up` were handed out until it
    /// did: of several versions of a block, the newest one with another stamp than these stays. What a crash interrupts, the next call
    /// completes.
    pub async fn bring_back(
        &self,
        upgrade: TxId,
        last_stamp: GenerationStamp,
        given_up: GenerationStamp,
    ) -> usize {
        let given_up = GivenUp {
            after: last_stamp,
            last: given_up,
        };
        let mut back = 0;
        for volume in self.inner.volumes.iter().filter(|it| !it.is_failed()) {
            match self.bring_back_on(volume, upgrade, given_up).await {
                Ok(count) => back += count,
                Err(error) => volume.fail(&error),
            }
        }
        self.forget_failed();
        back
    }

    async fn bring_back_on(
        &self,
        volume: &Rc<Volume<D>>,
        upgrade: TxId,
        given_up: GivenUp,
    ) -> Result<usize, StoreError> {
        let trash = volume.shared.take_trash(upgrade, |id| self.owns(id));
        if trash.is_empty() {
            return Ok(0);
        }
        let unreadable = &Unreadable::default();
        let mut back = 0;
        for some in trash.chunks(LOOKED_AT_MAX) {
            let looks = some.iter().map(|trashed| look(volume, unreadable, trashed));
            // All of them before the next step: a look that waits holds a buffer, and that step needs some.
            let found: Vec<_> = stream::iter(looks).buffered(LOOKS_AT_ONCE).collect().await;
            let mut blocks: BTreeMap<BlockId, Vec<_>> = BTreeMap::new();
            for (trashed, found) in some.iter().zip(found) {
                let versions = blocks.entry(trashed.id).or_default();
                versions.push((*trashed, found?));
            }
            let returns = blocks
                .into_values()
                .map(|versions| self.restore_block(volume, versions, given_up));
            let mut returns = stream::iter(returns).buffer_unordered(SLOTS_AT_ONCE);
            while let Some(count) = returns.next().await {
                back += count?;
            }
        }
        for extent in volume.extents() {
            extent.sync(volume).await?;
        }
        volume.sync_replicas_dir().await?;
        Ok(back)
    }

    /// Looks through the versions of one block, one after the other. Returns how many came back.
    async fn restore_block(
        &self,
        volume: &Rc<Volume<D>>,
        versions: Vec<(Trashed, Option<Candidate<D>>)>,
        given_up: GivenUp,
    ) -> Result<usize, StoreError> {
        let mut back = 0;
        for (trashed, found) in versions {
            match found {
                Some(found) => {
                    let is_back = self.restore(volume, trashed, found, given_up).await?;
                    back += usize::from(is_back);
                }
                // Damaged, and so of no use.
                None => remove(volume, trashed).await?,
            }
        }
        Ok(back)
    }

    /// Puts one replica back into the map, unless the one that is there fits better. The caller makes it durable.
    async fn restore(
        &self,
        volume: &Rc<Volume<D>>,
        trashed: Trashed,
        mut found: Candidate<D>,
        given_up: GivenUp,
    ) -> Result<bool, StoreError> {
        let id = found.block.id;
        if let Ok(live) = self.find(id) {
            if given_up.fitness(&live.block()) >= given_up.fitness(&found.block) {
                remove(volume, trashed).await?;
                return Ok(false);
            }
            let deleted = self.delete_replica(&live).await?;
            self.collect(deleted).await?;
        }
        match &mut found.home {
            Place::Slot(extent, slot) => {
                let lease = SlotLease::counted(volume, extent, *slot, None);
                lease.mark(id, None).await?;
            }
            Place::File(file) => {
                let path = volume.replica_path(id);
                names::rename(volume, &file.path, &path).await?;
                file.path = path;
            }
        }
        // They are counted again with the replica.
        volume.shared.free_bytes(trashed.bytes);
        self.keep(volume, found, &mut StartupReport::default())
            .await?;
        Ok(true)
    }
}

/// Moves the bytes of a replica that nobody writes any more to the trash. `false` when there are none on disk.
async fn move_to_trash<D: Disk>(
    replica: &Replica<D>,
    body: Option<&mut Body<D>>,
    upgrade: TxId,
) -> Result<bool, StoreError> {
    if let Some(body) = body {
        // All that was received is in one place then, and durable.
        body.sync(replica).await?;
    }
    let (location, is_durable) = {
        let meta = replica.meta.borrow();
        (meta.location.clone(), meta.durable >= meta.on_disk)
    };
    let volume = &replica.volume;
    let trashed = match &location {
        // One that a crash has torn would have to be verified at each start, so it is not kept.
        Location::Slot(lease) if lease.overstated.is_none() => {
            if !is_durable {
                lease.sync().await?;
            }
            Body::free_stale(replica).await?;
            lease.mark(replica.id, Some(upgrade)).await?;
            lease.sync().await?;
            Trashed::slot(upgrade, replica.id, &lease.extent, lease.slot)
        }
        Location::File(file) => {
            if !is_durable {
                file.sync().await?;
            }
            Body::free_stale(replica).await?;
            let sequence = volume.next_sequence();
            let path = file_path(volume, upgrade, replica.id, sequence);
            if !names::rename(volume, &file.path, &path).await? {
                // An earlier call was dropped after its rename. The next start lists the file.
                return Ok(false);
            }
            volume.sync_replicas_dir().await?;
            let (data, meta) = (file.data_length.get(), file.meta_length.get());
            Trashed::file(upgrade, replica.id, sequence, data, meta)
        }
        Location::Slot(_) | Location::Memory => return Ok(false),
    };
    volume.shared.add_trash(trashed);
    Ok(true)
}

/// Writes a small replica to another slot. The old slot is the copy.
async fn copy_slot<D: Disk>(
    replica: &Rc<Replica<D>>,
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
    body.sync_location(replica).await?;
    old.mark(replica.id, Some(upgrade)).await?;
    old.sync().await?;
    let is_other = |lease: &Rc<SlotLease<D>>| !Rc::ptr_eq(lease, old);
    replica.meta.borrow_mut().stale.retain(is_other);
    let trashed = Trashed::slot(upgrade, replica.id, &old.extent, old.slot);
    replica.volume.shared.add_trash(trashed);
    Ok(())
}

/// Copies the files of a replica byte by byte.
async fn copy_file<D: Disk>(file: &ReplicaFile<D>, upgrade: TxId) -> Result<(), StoreError> {
    let volume = &file.volume;
    let sequence = volume.next_sequence();
    // By this name, the next start removes a copy that is not complete.
    let unfinished = format!("del_{}_{sequence}", file.id.0);
    let unfinished = volume.replicas_dir().join(unfinished);
    let copies = async {
        // After a sync the data may be read with direct I/O.
        file.sync().await?;
        let (data, meta) = (
            file.open_data(Access::Direct).await?,
            file.open_meta().await?,
        );
        let create = OpenOptions::create();
        let data = write_copy(file, &data, &unfinished, create.direct()).await?;
        let meta = write_copy(file, &meta, &meta_path(&unfinished), create).await?;
        Ok::<_, StoreError>((data, meta))
    };
    let (data, meta) = match copies.await {
        Ok(lengths) => lengths,
        Err(error) => {
            // On a full disk the bytes are needed. Any other failure is in `error` already.
            let _ = names::remove(volume, &unfinished).await;
            return Err(error);
        }
    };
    let path = file_path(volume, upgrade, file.id, sequence);
    names::rename(volume, &unfinished, &path).await?;
    volume.sync_replicas_dir().await?;
    let trashed = Trashed::file(upgrade, file.id, sequence, data, meta);
    volume.shared.took(trashed.bytes);
    volume.shared.use_bytes(trashed.bytes);
    volume.shared.add_trash(trashed);
    Ok(())
}

/// Copies one of the files of a replica. Returns its length; the copy is durable then.
async fn write_copy<D: Disk>(
    file: &ReplicaFile<D>,
    from: &D::File,
    to: &Path,
    options: OpenOptions,
) -> Result<u64, StoreError> {
    let volume = &file.volume;
    let length = volume.check(from.length().await)?;
    let copy = volume.check(volume.disk.open(to, options).await)?;
    volume.check(copy.allocate(0, length).await)?;
    let mut buf = volume.disk.buf(COPY_BYTES).await;
    let mut at = 0;
    while at < length {
        let rest = usize::try_from(length - at).unwrap_or(COPY_BYTES);
        let bytes = rest.min(COPY_BYTES).next_multiple_of(PAGE);
        buf = volume.read(file.id, from, buf, 0..bytes, at).await?;
        let (result, written) = copy.write_at(buf, 0..bytes, at).await;
        volume.check(result)?;
        buf = written;
        at += bytes as u64;
    }
    // The last write was padded to a whole page.
    volume.check(copy.truncate(length).await)?;
    volume.check(copy.sync_data().await)?;
    Ok(length)
}

/// The replica that was set aside, as a start would find it. `None` if it is damaged.
async fn look<D: Disk>(
    volume: &Rc<Volume<D>>,
    unreadable: &Unreadable,
    trashed: &Trashed,
) -> Result<Option<Candidate<D>>, StoreError> {
    let found = match trashed.place {
        TrashPlace::Slot {
            extent: (class, number),
            slot,
        } => {
            let extent = volume.extent(class, number).await?;
            let header = unreadable.retry(|| read_headers(volume, &extent, slot, 1));
            let Some((slot, found)) = header.await?.and_then(|mut found| found.pop()) else {
                return Ok(None);
            };
            let slot = SlotFound {
                extent,
                slot,
                found,
            };
            // It was durable before it was set aside, whatever its sequence.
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
            let path = file_path(volume, upgrade, id, sequence);
            // An operator who needed room may have removed it by hand.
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
    let is_sound = matches!(found.decision, Decision::Finalized | Decision::Waiting);
    Ok(is_sound.then_some(found))
}

async fn remove_all<D: Disk>(
    volume: &Rc<Volume<D>>,
    trash: Vec<Trashed>,
) -> Result<(), StoreError> {
    let is_file = |trashed: &Trashed| matches!(trashed.place, TrashPlace::File { .. });
    let (files, slots): (Vec<_>, Vec<_>) = trash.into_iter().partition(is_file);
    // One by one: removing a large file can keep the device busy for long.
    let has_files = !files.is_empty();
    for file in files {
        remove(volume, file).await?;
    }
    if has_files {
        // Otherwise a power failure would bring them back.
        volume.sync_replicas_dir().await?;
    }
    let removals = slots.into_iter().map(|slot| remove(volume, slot));
    let mut removals = stream::iter(removals).buffer_unordered(SLOTS_AT_ONCE);
    while let Some(removed) = removals.next().await {
        removed?;
    }
    Ok(())
}

async fn remove<D: Disk>(volume: &Rc<Volume<D>>, trashed: Trashed) -> Result<(), StoreError> {
    volume.alive()?;
    match trashed.place {
        TrashPlace::Slot {
            extent: (class, number),
            slot,
        } => {
            let extent = volume.extent(class, number).await?;
            let lease = SlotLease::counted(volume, &extent, slot, None);
            lease.detach().await
        }
        TrashPlace::File { sequence, .. } => {
            let path = file_path(volume, trashed.upgrade, trashed.id, sequence);
            names::remove(volume, &path).await?;
            volume.shared.free_bytes(trashed.bytes);
            Ok(())
        }
    }
}

impl Trashed {
    /// What the header of a slot says of it, if it was set aside.
    pub(crate) fn in_slot<D: Disk>(found: &SlotFound<D>) -> Option<Self> {
        let (upgrade, id) = found.set_aside()?;
        Some(Self::slot(upgrade, id, &found.extent, found.slot))
    }
}
