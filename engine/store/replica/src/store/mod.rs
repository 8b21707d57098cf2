//! [`ReplicaStore`] and its operations: startup, writes, reads, scans, deletion and the trash.

pub(crate) mod create;
pub(crate) mod directory;
mod imported;
pub(crate) mod lifecycle;
pub(crate) mod operations;
pub(crate) mod reader;
pub(crate) mod relocate;
pub(crate) mod repair;
mod replay;
pub(crate) mod salvage;
pub(crate) mod scanner;
pub(crate) mod startup;
pub(crate) mod survey;
pub(crate) mod trash;
pub(crate) mod upkeep;
pub(crate) mod witness;
pub(crate) mod writer;

use crate::layout::geometry::Geometry;
use crate::replica::map::ReplicaMap;
use crate::replica::write::Body;
use crate::replica::{Meta, MetaCell, Replica, names};
use crate::volume::Volume;
use crate::{Deleted, ReplicaInfo, StoreCounters, StoreError, StoreOptions, VolumeStatus};
use futures_util::future::join_all;
use futures_util::lock::Mutex;
use hadal_env::{Disk, DiskHealth};
use hadal_types::{
    Block, BlockId, DigestTree, FormatVersion, GenerationStamp, ReplicaState, StorageUuid, TxId,
    mix, shard_of,
};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The replicas of one DataNode shard, spread over one or more volumes. Clones refer to the same
/// store. It is not `Send`.
///
/// A failed write, sync or directory operation permanently fails the volume. That volume's replicas
/// are removed from the map, and the other volumes continue to serve requests.
pub struct ReplicaStore<D: Disk> {
    pub(crate) inner: Rc<Inner<D>>,
}

impl<D: Disk> Clone for ReplicaStore<D> {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
        }
    }
}

pub(crate) struct Inner<D: Disk> {
    /// A volume keeps its position even after it has failed or been removed.
    volumes: RefCell<Vec<Rc<Volume<D>>>>,
    pub(crate) map: RefCell<ReplicaMap<D>>,
    pub(crate) options: StoreOptions,
    next_instance: Cell<u64>,
    pub(crate) next_volume: Cell<usize>,
    /// Number of failed volumes whose replicas have been removed from the map.
    purged_volumes: Cell<usize>,
    /// The replicas that this process has copied to the trash for an upgrade.
    pub(crate) copied: RefCell<BTreeSet<(TxId, Block)>>,
    /// The blocks that are moving between volumes.
    pub(crate) moving: RefCell<BTreeSet<BlockId>>,
    /// The blocks that have a duplicate outside the map, each with the duplicate's storage.
    duplicates: RefCell<BTreeSet<(BlockId, StorageUuid)>>,
    /// The generation stamps of upgrades that were rolled back, with one range per rollback.
    abandoned: RefCell<Vec<RangeInclusive<GenerationStamp>>>,
}

impl<D: Disk> Inner<D> {
    /// Returns the volumes that have not failed. The iterator can be held across an await.
    pub(crate) fn live_volumes(&self) -> impl Iterator<Item = Rc<Volume<D>>> + use<D> {
        let volumes = self.volumes.borrow().clone();
        volumes.into_iter().filter(|it| !it.is_failed())
    }
}

impl<D: Disk> ReplicaStore<D> {
    pub(crate) fn new(shard: u16, volumes: Vec<Rc<Volume<D>>>, options: StoreOptions) -> Self {
        Self {
            inner: Rc::new(Inner {
                map: RefCell::new(ReplicaMap::new(volumes.clone(), options.cached_replicas)),
                volumes: RefCell::new(volumes),
                duplicates: RefCell::default(),
                abandoned: RefCell::default(),
                options,
                next_instance: Cell::new(1),
                next_volume: Cell::new(shard.into()),
                purged_volumes: Cell::new(0),
                copied: RefCell::default(),
                moving: RefCell::default(),
            }),
        }
    }

    /// Removes the replicas of any volumes that have failed since the last call.
    pub(crate) fn forget_failed(&self) {
        let volumes = self.inner.volumes.borrow();
        let failed = volumes.iter().filter(|volume| volume.is_failed()).count();
        if self.inner.purged_volumes.replace(failed) != failed {
            self.inner.map.borrow_mut().drop_failed();
        }
    }

    pub(crate) fn find(&self, id: BlockId) -> Result<Rc<Replica<D>>, StoreError> {
        self.forget_failed();
        let found = self.inner.map.borrow_mut().get(id);
        let replica = found.ok_or(StoreError::NotFound { id })?;
        replica.check_not_stranded().map(|()| replica)
    }

    /// Keeps block recovery from concluding that this DataNode never had a replica of the block.
    fn mark_unavailable(&self, id: BlockId) {
        self.inner.map.borrow_mut().on_failed_volumes.insert(id);
    }

    /// Returns the volume of a storage, unless it has failed.
    fn volume(&self, storage: StorageUuid) -> Result<Rc<Volume<D>>, StoreError> {
        // A storage that was removed and added again has several entries.
        let volumes = self.inner.volumes.borrow();
        let found = volumes.iter().rfind(|it| it.storage == storage);
        let volume = found.ok_or(StoreError::NoStorage(storage))?;
        volume.alive()?;
        Ok(Rc::clone(volume))
    }

    /// Returns whether this shard owns the block's replicas.
    pub(crate) fn owns(&self, id: BlockId) -> bool {
        let volumes = self.inner.volumes.borrow();
        volumes
            .iter()
            .all(|volume| shard_of(id, volume.shared.shards()) == volume.shard)
    }

    /// Returns the metadata of a replica, if it exists.
    #[must_use]
    pub fn get(&self, id: BlockId) -> Option<ReplicaInfo> {
        self.find(id).ok().map(|replica| replica.info())
    }

    /// Returns the FINALIZED replicas on a storage, sorted by `mix(id)` (block report order).
    #[must_use]
    pub fn finalized(&self, storage: StorageUuid) -> Vec<Block> {
        self.finalized_in(storage, 0..=u64::MAX)
    }

    /// Calls `inspect` with the FINALIZED replicas of all storages, sorted by `mix(id)` and starting
    /// at the key `from`. Unlike [`Self::finalized`], this builds no list. `inspect` must not use
    /// the store.
    pub fn with_finalized<R>(
        &self,
        from: u64,
        inspect: impl FnOnce(&mut dyn Iterator<Item = (StorageUuid, Block)>) -> R,
    ) -> R {
        self.forget_failed();
        let map = self.inner.map.borrow();
        let mut replicas = map.finalized_from(from);
        inspect(&mut replicas)
    }

    /// Returns the FINALIZED replicas on a storage whose key, `mix(id)`, is in `keys`, sorted by
    /// key. The cost is proportional to the number of replicas in that range across all storages.
    #[must_use]
    pub fn finalized_in(&self, storage: StorageUuid, keys: RangeInclusive<u64>) -> Vec<Block> {
        self.with_finalized(*keys.start(), |replicas| {
            replicas
                .take_while(|(_, block)| mix(block.id) <= *keys.end())
                .filter(|(on, _)| *on == storage)
                .map(|(_, block)| block)
                .collect()
        })
    }

    /// Calls `inspect` with a storage's digest tree, which covers exactly the replicas that
    /// [`Self::finalized`] lists. Returns `None` if the storage is unknown or has failed.
    pub fn with_digest<R>(
        &self,
        storage: StorageUuid,
        inspect: impl FnOnce(&DigestTree) -> R,
    ) -> Option<R> {
        self.forget_failed();
        let volume = self.volume(storage).ok()?;
        Some(inspect(&volume.digest.borrow()))
    }

    /// Returns the replicas on a storage that are not FINALIZED, including TEMPORARY ones, sorted
    /// by `mix(id)`.
    #[must_use]
    pub fn open_replicas(&self, storage: StorageUuid) -> Vec<ReplicaInfo> {
        self.forget_failed();
        let map = self.inner.map.borrow();
        map.unfinalized()
            .filter(|replica| replica.volume.storage == storage)
            .map(|replica| replica.info())
            .collect()
    }

    /// Returns the status of every volume, including failed ones, in the order they were opened.
    /// The figures are totals across all shards.
    #[must_use]
    pub fn volumes(&self) -> Vec<VolumeStatus> {
        self.forget_failed();
        let volumes = self.inner.volumes.borrow();
        let listed = volumes.iter().filter(|it| !it.is_removed.get());
        listed.map(|volume| volume.status(&volumes)).collect()
    }

    /// Records the namespace's format version on every volume. From then on, a release that cannot
    /// read this version rejects the volumes. Write buffers are used only after a call with format 8
    /// or later.
    ///
    /// # Errors
    /// Returns an error if a disk fails.
    pub async fn set_format(&self, format: FormatVersion) -> Result<(), StoreError> {
        let update = async |volume: Rc<Volume<D>>| volume.set_format(format).await;
        let outcomes = join_all(self.inner.live_volumes().map(update)).await;
        outcomes.into_iter().collect()
    }

    /// Permanently takes a volume out of service. Called when another component detects that the
    /// volume's disk is failing.
    pub fn fail_volume(&self, dir: &Path, reason: &str) {
        for volume in self.inner.live_volumes() {
            if volume.dir == dir {
                volume.shared.fail(|| reason.to_owned());
            }
        }
        self.forget_failed();
    }

    /// Returns the file that holds a replica's first byte, and the offset of that byte. Returns
    /// `None` if the replica does not exist or is only in memory. Intended for diagnostics and for
    /// tests that inject corruption.
    #[must_use]
    pub fn locate(&self, id: BlockId) -> Option<(PathBuf, u64)> {
        self.find(id).ok()?.first_byte()
    }

    /// Queries each file system for its free space. Call this before each heartbeat. A volume is
    /// marked as failed if the query fails. Disks that are not responding are skipped.
    pub async fn refresh_space(&self) {
        let refresh = async |volume: Rc<Volume<D>>| {
            if volume.health() == DiskHealth::Responsive && volume.refresh_space().await.is_err() {
                self.forget_failed();
            }
        };
        join_all(self.inner.live_volumes().map(refresh)).await;
    }

    /// Returns the cumulative counters since startup.
    #[must_use]
    pub fn counters(&self) -> StoreCounters {
        let volumes = self.inner.volumes.borrow();
        volumes
            .iter()
            .fold(StoreCounters::default(), |sum, it| it.counters.add_to(sum))
    }

    /// Adds a replica to the map.
    pub(crate) fn admit(
        &self,
        volume: &Rc<Volume<D>>,
        id: BlockId,
        geometry: Geometry,
        meta: Meta<D>,
        body: Option<Box<Body<D>>>,
    ) -> Rc<Replica<D>> {
        self.list(self.instantiate(volume, id, geometry, meta, body))
    }

    /// Creates a replica without adding it to the map.
    fn instantiate(
        &self,
        volume: &Rc<Volume<D>>,
        id: BlockId,
        geometry: Geometry,
        meta: Meta<D>,
        body: Option<Box<Body<D>>>,
    ) -> Rc<Replica<D>> {
        let instance = self.inner.next_instance.get();
        self.inner.next_instance.set(instance + 1);
        Rc::new(Replica {
            id,
            instance,
            volume: volume.clone(),
            geometry,
            meta: MetaCell::new(meta, id, volume.clone()),
            body: Mutex::new(body),
        })
    }

    /// Puts a replica in the map, displacing any other replica of the block.
    fn list(&self, replica: Rc<Replica<D>>) -> Rc<Replica<D>> {
        self.inner.map.borrow_mut().insert(replica.clone());
        if replica.volume.is_failed() {
            // Another shard has marked the volume as failed in the meantime. Force `forget_failed`
            // to check again.
            self.inner.purged_volumes.set(0);
        }
        replica
    }

    /// Deletes a replica. When this returns, the replica has been removed from the map and will not
    /// reappear after a crash. Call [`ReplicaStore::collect`] to reclaim the space of its files. If
    /// the replica's generation stamp is newer than `stamp`, returns [`StoreError::StaleStamp`] and
    /// leaves the replica alone. Open readers can continue reading.
    pub async fn delete(&self, id: BlockId, stamp: GenerationStamp) -> Result<Deleted, StoreError> {
        let replica = self.find(id)?;
        replica.check_stamp_at_most(stamp)?;
        self.delete_replica(&replica).await
    }

    pub(crate) async fn delete_replica(
        &self,
        replica: &Rc<Replica<D>>,
    ) -> Result<Deleted, StoreError> {
        replica.take_over();
        let guard = replica.body.lock().await;
        self.delete_locked(replica, guard).await
    }

    /// Deletes a replica and reclaims its space.
    async fn purge_replica(&self, replica: &Rc<Replica<D>>) -> Result<(), StoreError> {
        let deleted = self.delete_replica(replica).await?;
        self.collect(deleted).await
    }

    async fn delete_locked(
        &self,
        replica: &Rc<Replica<D>>,
        mut guard: writer::BodyGuard<'_, D>,
    ) -> Result<Deleted, StoreError> {
        replica.check_present()?;
        let state = replica.state();
        if let Some(body) = guard.as_mut() {
            // Neither a write in flight nor a published buffer may outlive the replica. It no longer
            // matters whether the writes ran out of space.
            let _ = body.write_out(replica).await;
            body.mark_broken(replica);
            replica.check_present()?;
        }
        let file = guard.as_ref().and_then(|body| body.file().cloned());
        *guard = None;
        let (bytes, path) = replica.delete_data(file).await?;
        Ok(self.forget(replica, state, bytes, path))
    }

    /// Removes a replica from the map after its data has been freed or moved to `path`.
    pub(crate) fn forget(
        &self,
        replica: &Rc<Replica<D>>,
        state: ReplicaState,
        bytes: u64,
        path: Option<PathBuf>,
    ) -> Deleted {
        let remainder = replica.meta.borrow().reservation;
        replica.release_reservation(remainder);
        self.inner.map.borrow_mut().remove(replica);
        Deleted {
            block: replica.block(),
            state,
            storage: replica.volume.storage,
            instance: replica.instance,
            bytes,
            path,
            is_adopted: replica.adopted().is_some(),
        }
    }

    /// Reclaims the disk space of a deleted replica.
    pub async fn collect(&self, deleted: Deleted) -> Result<(), StoreError> {
        if deleted.path.is_none() && !deleted.is_adopted {
            return Ok(());
        }
        let volume = self.volume(deleted.storage)?;
        match deleted.path {
            Some(path) => names::remove(&volume, &path).await,
            None => volume.collect_adopted().await,
        }
    }
}

/// Checks at the end of every store test that each digest tree matches the map.
#[cfg(test)]
impl<D: Disk> Drop for Inner<D> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        for volume in self.live_volumes() {
            let map = self.map.borrow();
            let finalized = || map.finalized_from(0).filter(|it| it.0 == volume.storage);
            if volume.shared.shards() == 1 {
                let open = map
                    .unfinalized()
                    .filter(|it| Rc::ptr_eq(&it.volume, &volume));
                assert_eq!(volume.shared.listed(), finalized().count() + open.count());
            }
            let mut tree = volume.digest.borrow().clone();
            finalized().for_each(|(_, block)| tree.remove(&block));
            let remainder = (tree.replicas(), tree.root());
            assert_eq!(
                remainder,
                Default::default(),
                "the digest tree has replicas that are not in the map"
            );
        }
    }
}
