//! Opens a store, splits it among a DataNode's shards, and prepares it for a fast restart.
//!
//! One shard opens and recovers the volumes, and then sends each replica's metadata to the shard
//! that owns it. The number of shards can therefore change at any restart without moving data.

use super::startup::Loader;
use super::survey::survey;
use super::upkeep::Upkeep;
use crate::replica::map::MapPart;
use crate::volume::counters::Counters;
use crate::volume::{Volume, VolumeParts};
use crate::{ReplicaStore, StartupReport, StoreError, StoreIdentity, StoreOptions, VolumeSpec};
use futures_util::future::join_all;
use hadal_env::Disk;
use hadal_types::{StorageUuid, shard_of, unmix};
use std::cell::RefCell;
use std::rc::Rc;

/// One shard's part of a store, as plain data that can be sent between threads.
/// [`ReplicaStore::open_part`] opens it on the shard's own thread.
#[derive(Debug)]
pub struct StorePart {
    shard: u16,
    options: StoreOptions,
    volumes: Vec<VolumeParts>,
    replicas: MapPart,
    next_instance: u64,
}

/// Returns the lowest key that belongs to `shard` or a later shard. A key's top byte selects its
/// partition, and shards own consecutive partitions.
fn first_key(shard: u16, shards: u16) -> Option<u64> {
    let mut partitions = (0..=u8::MAX).map(|partition| u64::from(partition) << 56);
    partitions.find(|key| shard_of(unmix(*key), shards) >= shard)
}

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
            let mut loader = Loader::new(&store, volume, &mut report);
            let recovered = async { loader.recover(found?).await }.await;
            loader.finish(recovered);
        }
        for volume in store.inner.volumes.iter().filter(|it| !it.is_failed()) {
            let mut loader = Loader::new(&store, volume, &mut report);
            let adopted = loader.adopt_volume().await;
            loader.finish(adopted);
        }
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

    /// Splits the store among `shards` shards. This store keeps the blocks that [`shard_of`]
    /// assigns to shard 0. Returns the parts for the remaining shards, in order. Call this
    /// immediately after [`ReplicaStore::open`], before any reads or writes.
    #[must_use]
    pub fn split(&self, shards: u16) -> Vec<StorePart> {
        self.forget_failed();
        let volumes = &self.inner.volumes;
        volumes
            .iter()
            .for_each(|volume| volume.shared.set_shards(shards));
        let mut map = self.inner.map.borrow_mut();
        let mut parts = Vec::new();
        for shard in (1..shards).rev() {
            let replicas = first_key(shard, shards).map(|key| map.split_off(key));
            parts.push(StorePart {
                shard,
                options: self.inner.options,
                volumes: volumes.iter().map(|volume| volume.parts()).collect(),
                replicas: replicas.unwrap_or_default(),
                next_instance: self.inner.next_instance.get(),
            });
        }
        parts.reverse();
        parts
    }

    /// Opens the store for a shard other than the first, using its part from
    /// [`ReplicaStore::split`]. If this shard cannot use a volume, the volume fails for all shards.
    pub async fn open_part(disk: &D, part: StorePart) -> Self {
        let counters = Rc::new(Counters::default());
        let (shard, options) = (part.shard, part.options);
        let open = |parts| Volume::new(disk, parts, shard, options, counters.clone(), None);
        let volumes: Vec<Rc<Volume<D>>> = part.volumes.into_iter().map(open).collect();
        let store = Self::new(shard, volumes, options, counters);
        store.inner.next_instance.set(part.next_instance);
        store.inner.map.borrow_mut().load(part.replicas);
        store.forget_failed();
        store
    }

    /// Runs one round of background work on a storage: adds this shard's new replicas to the
    /// restart index, and frees unused space. Call this every [`crate::UPKEEP_INTERVAL_MS`], and do
    /// not cancel it. `pace` is awaited between batches. Does nothing if a round is still running.
    ///
    /// # Errors
    /// Fails if the disk is full or fails. The next round catches up.
    pub async fn upkeep(
        &self,
        storage: StorageUuid,
        pace: impl AsyncFnMut(),
    ) -> Result<(), StoreError> {
        Upkeep::new(self, self.volume(storage)?.clone())
            .round(pace)
            .await
    }

    /// Brings the restart index up to date with this shard's replicas, for example before a
    /// shutdown. The process may exit before this call completes.
    ///
    /// # Errors
    /// Fails if an index cannot be written, which only makes the next startup slower.
    pub async fn complete_index(&self) -> Result<(), StoreError> {
        let volumes = self.volumes().into_iter();
        let usable = volumes
            .filter(|it| !it.health.is_hung())
            .filter_map(|it| self.volume(it.storage).ok());
        let updates = usable.map(|volume| Upkeep::new(self, volume.clone()).complete_index());
        join_all(updates).await.into_iter().collect()
    }
}
