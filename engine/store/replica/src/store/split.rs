//! Splits a store among a DataNode's shards. One shard opens and recovers the volumes, and then
//! sends each replica's metadata to the shard that owns it. The number of shards can therefore
//! change at any restart without moving data.

use crate::layout::geometry::{Geometry, SlotClass};
use crate::replica::file::{FileSnapshot, ReplicaFile};
use crate::replica::{Location, Meta, Replica};
use crate::volume::counters::Counters;
use crate::volume::slot_lease::SlotLease;
use crate::volume::{Volume, VolumeParts};
use crate::{ReplicaStore, StoreError, StoreOptions};
use hadal_env::Disk;
use hadal_types::{BlockId, GenerationStamp, ReplicaState, shard_of};
use std::rc::Rc;

/// One shard's part of a store, as plain data that can be sent between threads.
/// [`ReplicaStore::open_part`] opens it on the shard's own thread.
#[derive(Debug)]
pub struct StorePart {
    shard: u16,
    options: StoreOptions,
    volumes: Vec<(VolumeParts, Vec<IdleReplica>)>,
}

/// A replica with no readers or writers.
#[derive(Debug)]
struct IdleReplica {
    id: BlockId,
    stamp: GenerationStamp,
    state: ReplicaState,
    length: u64,
    acked: u64,
    durable: u64,
    geometry: Geometry,
    place: IdleLocation,
}

#[derive(Debug)]
enum IdleLocation {
    Slot {
        class: SlotClass,
        extent: u32,
        slot: u32,
        overstated: Option<u64>,
    },
    File(FileSnapshot),
}

impl IdleReplica {
    fn from_replica<D: Disk>(replica: &Replica<D>) -> Self {
        let meta = replica.meta.borrow();
        let place = match &meta.location {
            Location::Slot(lease) => IdleLocation::Slot {
                class: lease.extent.class,
                extent: lease.extent.number,
                slot: lease.slot,
                overstated: lease.overstated,
            },
            Location::File(file) => IdleLocation::File(file.snapshot()),
            Location::Memory => unreachable!("a replica found at startup is always on disk"),
        };
        Self {
            id: replica.id,
            stamp: meta.stamp,
            state: meta.state,
            length: meta.on_disk,
            acked: meta.acked,
            durable: meta.durable,
            geometry: replica.geometry,
            place,
        }
    }
}

impl<D: Disk> ReplicaStore<D> {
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
        let empty = |shard| StorePart {
            shard,
            options: self.inner.options,
            volumes: volumes.iter().map(|it| (it.parts(), Vec::new())).collect(),
        };
        let mut parts: Vec<StorePart> = (1..shards).map(empty).collect();
        let mut map = self.inner.map.borrow_mut();
        let moved_replicas = map.iter().filter(|it| shard_of(it.id, shards) > 0);
        let moved_replicas: Vec<Rc<Replica<D>>> = moved_replicas.cloned().collect();
        for replica in moved_replicas {
            let part = &mut parts[usize::from(shard_of(replica.id, shards)) - 1];
            let volume_parts = volumes.iter().zip(&mut part.volumes);
            volume_parts
                .filter(|(volume, _)| Rc::ptr_eq(volume, &replica.volume))
                .for_each(|(_, (_, replicas))| replicas.push(IdleReplica::from_replica(&replica)));
            map.remove(&replica);
        }
        drop(map);
        volumes
            .iter()
            .for_each(|volume| volume.close_idle_extents());
        parts
    }

    /// Opens the store for a shard other than the first, using its part from
    /// [`ReplicaStore::split`]. If this shard cannot use a volume, the volume fails for all shards.
    pub async fn open_part(disk: &D, part: StorePart) -> Self {
        let counters = Rc::new(Counters::default());
        let (shard, options) = (part.shard, part.options);
        let (parts, replicas): (Vec<_>, Vec<_>) = part.volumes.into_iter().unzip();
        let open = |parts| Volume::new(disk, parts, shard, options, counters.clone(), None);
        let volumes: Vec<Rc<Volume<D>>> = parts.into_iter().map(open).collect();
        let store = Self::new(shard, volumes, options, counters);
        for (volume, replicas) in store.inner.volumes.iter().zip(replicas) {
            for replica in replicas {
                if let Err(error) = store.load_idle_replica(volume, replica).await {
                    volume.fail(&error);
                    break;
                }
            }
        }
        store
    }

    async fn load_idle_replica(
        &self,
        volume: &Rc<Volume<D>>,
        found: IdleReplica,
    ) -> Result<(), StoreError> {
        let IdleReplica { id, geometry, .. } = found;
        let location = match found.place {
            IdleLocation::Slot {
                class,
                extent,
                slot,
                overstated,
            } => {
                let extent = volume.extent(class, extent).await?;
                let lease = SlotLease::counted(volume, &extent, slot, overstated);
                Location::Slot(Rc::new(lease))
            }
            IdleLocation::File(snapshot) => {
                let file = ReplicaFile::new(volume, id, volume.replica_path(id), geometry);
                file.restore_snapshot(snapshot);
                Location::File(Rc::new(file))
            }
        };
        let meta = Meta {
            stamp: found.stamp,
            state: found.state,
            recovery: None,
            received: found.length,
            on_disk: found.length,
            acked: found.acked,
            durable: found.durable,
            location,
            stale: Vec::new(),
            writer: 0,
            gone: false,
            reservation: 0,
        };
        self.admit(volume, id, geometry, meta, None);
        Ok(())
    }
}
