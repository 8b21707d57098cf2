//! The store: its map and volumes, making and removing replicas.

pub(crate) mod create;
pub(crate) mod directory;
pub(crate) mod lend;
pub(crate) mod operations;
pub(crate) mod reader;
pub(crate) mod scanner;
pub(crate) mod split;
pub(crate) mod startup;
pub(crate) mod trash;
pub(crate) mod writer;

use crate::layout::geometry::{Geometry, PAGE};
use crate::replica::body::Body;
use crate::replica::names::{self, meta_path};
use crate::replica::{Location, Meta, MetaCell, Replica, ReplicaMap};
use crate::volume::Volume;
use crate::volume::counters::Counters;
use crate::volume::slot_lease::extent_path;
use crate::{
    Deleted, LocalReplicaFile, ReplicaInfo, StoreCounters, StoreError, StoreOptions, VolumeStatus,
};
use futures_util::lock::Mutex;
use hadal_env::Disk;
use hadal_types::{
    Block, BlockId, DigestTree, FormatVersion, GenerationStamp, ReplicaState, StorageUuid, TxId,
    shard_of,
};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The replicas of one shard of a DataNode, on one or several volumes. Clones share it; it is not `Send`.
///
/// A failed write, sync or directory operation fails the volume for good: its replicas leave the map, and the other
/// volumes go on serving.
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
    pub(crate) volumes: Vec<Rc<Volume<D>>>,
    pub(crate) map: RefCell<ReplicaMap<D>>,
    pub(crate) options: StoreOptions,
    pub(crate) counters: Rc<Counters>,
    next_instance: Cell<u64>,
    pub(crate) next_volume: Cell<usize>,
    /// Number of failed volumes whose replicas have left the map.
    forgotten: Cell<usize>,
    /// The replicas of which this process set a copy aside for an upgrade.
    pub(crate) copied: RefCell<BTreeSet<(TxId, Block)>>,
}

impl<D: Disk> ReplicaStore<D> {
    pub(crate) fn new(
        shard: u16,
        volumes: Vec<Rc<Volume<D>>>,
        options: StoreOptions,
        counters: Rc<Counters>,
    ) -> Self {
        Self {
            inner: Rc::new(Inner {
                volumes,
                map: RefCell::new(ReplicaMap::new()),
                options,
                counters,
                next_instance: Cell::new(1),
                next_volume: Cell::new(shard.into()),
                forgotten: Cell::new(0),
                copied: RefCell::default(),
            }),
        }
    }

    /// Forgets the replicas of volumes that failed since the last call.
    pub(crate) fn forget_failed(&self) {
        let volumes = self.inner.volumes.iter();
        let failed = volumes.filter(|volume| volume.is_failed()).count();
        if self.inner.forgotten.replace(failed) != failed {
            self.inner.map.borrow_mut().drop_failed();
        }
    }

    pub(crate) fn find(&self, id: BlockId) -> Result<Rc<Replica<D>>, StoreError> {
        self.forget_failed();
        self.inner
            .map
            .borrow()
            .get(id)
            .ok_or(StoreError::NotFound { id })
    }

    /// Whether replicas of this block belong to this shard.
    pub(crate) fn owns(&self, id: BlockId) -> bool {
        let mut volumes = self.inner.volumes.iter();
        volumes.all(|volume| shard_of(id, volume.shared.shards()) == volume.shard)
    }

    /// What is known of a replica.
    #[must_use]
    pub fn get(&self, id: BlockId) -> Option<ReplicaInfo> {
        self.find(id).ok().map(|replica| replica.info())
    }

    /// The FINALIZED replicas of a storage, sorted by `mix(id)` (the order of block reports).
    #[must_use]
    pub fn finalized(&self, storage: StorageUuid) -> Vec<Block> {
        self.forget_failed();
        let map = self.inner.map.borrow();
        map.iter()
            .filter(|replica| {
                replica.volume.storage == storage && replica.state() == ReplicaState::Finalized
            })
            .map(|replica| replica.block())
            .collect()
    }

    /// The FINALIZED replicas of a storage whose keys `mix(id)` are in a range, in order of key. Costs what is in the
    /// range in all storages.
    #[must_use]
    pub fn finalized_in(&self, storage: StorageUuid, keys: RangeInclusive<u64>) -> Vec<Block> {
        self.forget_failed();
        let map = self.inner.map.borrow();
        map.range(keys)
            .filter(|replica| {
                replica.volume.storage == storage && replica.state() == ReplicaState::Finalized
            })
            .map(|replica| replica.block())
            .collect()
    }

    /// Calls `look` with the digest tree of a storage, which covers exactly the replicas that [`Self::finalized`] lists.
    /// `None` for an unknown storage and for a failed one.
    pub fn with_digest<R>(
        &self,
        storage: StorageUuid,
        look: impl FnOnce(&DigestTree) -> R,
    ) -> Option<R> {
        self.forget_failed();
        let mut volumes = self.inner.volumes.iter();
        let volume = volumes.find(|volume| volume.storage == storage && !volume.is_failed())?;
        Some(look(&volume.digest.borrow()))
    }

    /// The replicas of a storage in every other state (TEMPORARY too), sorted by `mix(id)`.
    #[must_use]
    pub fn open_replicas(&self, storage: StorageUuid) -> Vec<ReplicaInfo> {
        self.forget_failed();
        let map = self.inner.map.borrow();
        map.iter()
            .filter(|replica| {
                replica.volume.storage == storage && replica.state() != ReplicaState::Finalized
            })
            .map(|replica| replica.info())
            .collect()
    }

    /// Every volume, failed ones too, in the order given at open. The figures are those of all shards together.
    #[must_use]
    pub fn volumes(&self) -> Vec<VolumeStatus> {
        self.forget_failed();
        let volumes = self.inner.volumes.iter();
        volumes.map(|volume| volume.status()).collect()
    }

    /// Notes on every volume in which version the namespace is stored. Software that cannot read that one refuses the volumes from now
    /// on.
    ///
    /// # Errors
    /// When a disk fails.
    pub async fn set_format(&self, format: FormatVersion) -> Result<(), StoreError> {
        let mut outcome = Ok(());
        for volume in &self.inner.volumes {
            if !volume.is_failed()
                && let Err(error) = volume.set_format(format).await
            {
                // The others are noted nevertheless.
                outcome = Err(error);
            }
        }
        outcome
    }

    /// Takes a volume out of use for good, because something else on its disk failed.
    pub fn fail_volume(&self, dir: &Path, reason: &str) {
        for volume in &self.inner.volumes {
            if volume.dir == dir {
                volume.shared.fail(|| reason.to_owned());
            }
        }
        self.forget_failed();
    }

    /// The file of a FINALIZED replica, for readers on this host. `None` for a replica without a file of its own: an extent
    /// also holds other users' blocks, and its slots are given to other blocks while somebody still reads them.
    ///
    /// # Errors
    /// [`StoreError::NotFound`], [`StoreError::StaleStamp`].
    pub fn local_file(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
    ) -> Result<Option<LocalReplicaFile>, StoreError> {
        let replica = self.find(id)?;
        let meta = replica.meta.borrow();
        if meta.stamp < stamp {
            return Err(StoreError::StaleStamp {
                id,
                here: meta.stamp,
                wanted: stamp,
            });
        }
        let Location::File(file) = &meta.location else {
            return Ok(None);
        };
        if replica.state() != ReplicaState::Finalized {
            return Ok(None);
        }
        let tail = file
            .tail
            .get()
            .map_or(0, |tail| file.geometry.tail_offset(tail.slot));
        Ok(Some(LocalReplicaFile {
            path: file.path.clone(),
            block: Block {
                id,
                generation_stamp: meta.stamp,
                length: replica.visible(),
            },
            geometry: file.geometry,
            whole: file.in_place.get(),
            tail,
        }))
    }

    /// The file that holds a replica's first byte and the byte's offset in it; `None` while it is only in memory or
    /// not here. For people, and for tests that break things.
    #[must_use]
    pub fn locate(&self, id: BlockId) -> Option<(PathBuf, u64)> {
        let replica = self.find(id).ok()?;
        let location = replica.meta.borrow().location.clone();
        match location {
            Location::Memory => None,
            Location::Slot(lease) => {
                let extent = &lease.extent;
                let path = extent_path(&replica.volume, extent.class, extent.number);
                Some((path, lease.offset() + extent.class.header() as u64))
            }
            Location::File(file) => {
                Some(match file.tail.get() {
                    // Nothing in place: all of it is in the tail record.
                    Some(tail) if file.in_place.get() == 0 => {
                        let offset = file.geometry.tail_offset(tail.slot) + PAGE as u64;
                        (meta_path(&file.path), offset)
                    }
                    _ => (file.path.clone(), 0),
                })
            }
        }
    }

    /// Asks every file system for its free room; call before each heartbeat. A volume that cannot answer has failed.
    pub async fn refresh_space(&self) {
        for volume in &self.inner.volumes {
            if volume.refresh_space().await.is_err() {
                self.forget_failed();
            }
        }
    }

    /// Counters since start.
    #[must_use]
    pub fn counters(&self) -> StoreCounters {
        self.inner.counters.get()
    }

    /// Puts a replica into the map.
    pub(crate) fn admit(
        &self,
        volume: &Rc<Volume<D>>,
        id: BlockId,
        geometry: Geometry,
        meta: Meta<D>,
        body: Option<Box<Body<D>>>,
    ) -> Rc<Replica<D>> {
        let instance = self.inner.next_instance.get();
        self.inner.next_instance.set(instance + 1);
        let replica = Rc::new(Replica {
            id,
            instance,
            volume: volume.clone(),
            geometry,
            meta: MetaCell::new(meta, id, volume.clone()),
            body: Mutex::new(body),
        });
        self.inner.map.borrow_mut().insert(replica.clone());
        if volume.is_failed() {
            // Another shard failed the volume meanwhile: makes `forget_failed` look again.
            self.inner.forgotten.set(0);
        }
        replica
    }

    /// Accepts a deletion: when this returns, the replica is out of the map and stays gone after a crash. The bytes of a
    /// file go with [`ReplicaStore::collect`]. A replica with a newer stamp than `stamp` is not touched
    /// ([`StoreError::StaleStamp`]). Open readers read on.
    pub async fn delete(&self, id: BlockId, stamp: GenerationStamp) -> Result<Deleted, StoreError> {
        let replica = self.find_up_to(id, stamp)?;
        self.delete_replica(&replica).await
    }

    /// A replica that is to be deleted: one with a newer stamp than `stamp` is refused.
    pub(crate) fn find_up_to(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
    ) -> Result<Rc<Replica<D>>, StoreError> {
        let replica = self.find(id)?;
        let here = replica.stamp();
        if here > stamp {
            return Err(StoreError::StaleStamp {
                id,
                here,
                wanted: stamp,
            });
        }
        Ok(replica)
    }

    pub(crate) async fn delete_replica(
        &self,
        replica: &Rc<Replica<D>>,
    ) -> Result<Deleted, StoreError> {
        replica.take_over();
        let mut held = replica.body.lock().await;
        replica.check_present()?;
        let state = replica.state();
        if let Some(body) = held.as_mut() {
            // Its writes must end before the slot or file goes. Whether they found room does not matter any more.
            let _ = body.drain(replica).await;
            replica.volume.alive()?;
        }
        let file = held.as_ref().and_then(|body| body.file.clone());
        *held = None;
        let location = replica.meta.borrow().location.clone();
        let (mut path, mut bytes) = (None, 0);
        let mut file_bytes = 0;
        // Older versions go first. The other way round, a crash in between would bring one of them back.
        Body::free_stale(replica).await?;
        if let Location::Slot(lease) = &location {
            lease.detach().await?;
            bytes += lease.extent.class.slot();
        }
        let file = match &location {
            Location::File(file) => Some(file.clone()),
            _ => file,
        };
        if let Some(file) = file {
            let volume = &replica.volume;
            let gone = volume.replicas_dir().join(format!(
                "del_{}_{}",
                replica.id.0,
                volume.next_sequence()
            ));
            names::rename(volume, &file.path, &gone).await?;
            path = Some(gone);
            volume.sync_replicas_dir().await?;
            file_bytes = file.bytes();
        }
        replica.volume.shared.free_bytes(file_bytes);
        Ok(self.forget(replica, state, bytes + file_bytes, path))
    }

    /// Takes a replica out of the map whose bytes are gone, or are at `path`.
    pub(crate) fn forget(
        &self,
        replica: &Rc<Replica<D>>,
        state: ReplicaState,
        bytes: u64,
        path: Option<PathBuf>,
    ) -> Deleted {
        let rest = replica.meta.borrow().reservation;
        replica.release_reservation(rest);
        self.inner.map.borrow_mut().remove(replica);
        Deleted {
            block: replica.block(),
            state,
            storage: replica.volume.storage,
            instance: replica.instance,
            bytes,
            path,
        }
    }

    /// Removes the bytes of a deleted replica.
    pub async fn collect(&self, deleted: Deleted) -> Result<(), StoreError> {
        let Some(path) = deleted.path else {
            return Ok(());
        };
        let volume = self
            .inner
            .volumes
            .iter()
            .find(|volume| volume.storage == deleted.storage);
        let volume = volume.ok_or(StoreError::NoStorage(deleted.storage))?;
        volume.alive()?;
        names::remove(volume, &path).await
    }
}

/// Checked at the end of every test of the store: each digest tree matches the map.
#[cfg(test)]
impl<D: Disk> Drop for Inner<D> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        for volume in self.volumes.iter().filter(|volume| !volume.is_failed()) {
            let map = self.map.borrow();
            let here = || map.iter().filter(|it| Rc::ptr_eq(&it.volume, volume));
            if volume.shared.shards() == 1 {
                assert_eq!(volume.shared.listed(), here().count());
            }
            let mut tree = volume.digest.borrow().clone();
            here()
                .filter(|replica| replica.state() == ReplicaState::Finalized)
                .for_each(|replica| tree.remove(&replica.block()));
            let rest = (tree.replicas(), tree.root());
            assert_eq!(rest, Default::default(), "in the tree and not in the map");
        }
    }
}
