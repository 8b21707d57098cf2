//! Splits a store among a DataNode's shards. One shard opens and recovers the volumes, and then
//! sends each replica's metadata to the shard that owns it. The number of shards can therefore
//! change at any restart without moving data.

use crate::layout::geometry::SlotClass;
use crate::replica::idle::IdleReplica;
use crate::replica::map::MapPart;
use crate::volume::counters::Counters;
use crate::volume::{Volume, VolumeParts};
use crate::{ReplicaStore, StoreOptions};
use hadal_env::Disk;
use hadal_types::{shard_of, unmix};
use std::collections::BTreeSet;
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

/// Returns the extents that hold these replicas, each with the position of its volume.
fn extents_of(replicas: impl Iterator<Item = IdleReplica>) -> BTreeSet<(usize, (SlotClass, u32))> {
    // `collect` would first build a list with an entry for every replica.
    let mut extents = BTreeSet::new();
    extents.extend(replicas.filter_map(|replica| Some((replica.volume, replica.extent()?))));
    extents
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
        let needed = extents_of(map.idle().iter_from(0));
        for (position, volume) in volumes.iter().enumerate() {
            volume.close_idle_extents(|extent| needed.contains(&(position, extent)));
        }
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
        for (position, (class, number)) in extents_of(part.replicas.replicas()) {
            let volume = &store.inner.volumes[position];
            if !volume.is_failed()
                && let Err(error) = volume.extent(class, number).await
            {
                volume.fail(&error);
            }
        }
        store.inner.map.borrow_mut().load(part.replicas);
        store.forget_failed();
        store
    }
}
