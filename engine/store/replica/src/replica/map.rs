//! The replica map. Like block reports, it is sorted by `mix(id)`.
//!
//! A [`Replica`] takes most of a kilobyte, and nearly all replicas are FINALIZED and unused. The
//! map *deflates* those to small records, and *inflates* a record when it is looked up. A replica
//! is never deflated while anyone holds a reference to it, so comparing references remains valid.

use super::Replica;
use super::history::History;
use super::idle::{IdleLocation, IdleReplica, IdleTable};
use crate::volume::Volume;
use hadal_env::Disk;
use hadal_types::{Block, BlockId, ReplicaState, StorageUuid, mix};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// All replicas in a store. Each is either inflated or idle, and counts toward its volume's digest
/// tree in both forms.
pub(crate) struct ReplicaMap<D: Disk> {
    volumes: Vec<Rc<Volume<D>>>,
    inflated: BTreeMap<u64, Rc<Replica<D>>>,
    idle: IdleTable,
    /// See [`crate::StoreOptions::cached_replicas`].
    cached: usize,
    /// The number of inflated replicas at which the next lookup deflates the unused ones.
    deflate_at: usize,
    /// The replicas that were removed because their volume failed, and those in
    /// [`crate::StartupReport::postponed`].
    pub(crate) on_failed_volumes: BTreeSet<BlockId>,
    /// The replicas of failed volumes that may hold write buffers, until those volumes are closed.
    pub(crate) unreleased: Vec<Rc<Replica<D>>>,
}

impl<D: Disk> ReplicaMap<D> {
    pub(crate) fn new(volumes: Vec<Rc<Volume<D>>>, cached: usize) -> Self {
        Self {
            volumes,
            inflated: BTreeMap::new(),
            idle: IdleTable::default(),
            cached,
            deflate_at: cached,
            on_failed_volumes: BTreeSet::new(),
            unreleased: Vec::new(),
        }
    }

    pub(crate) fn contains(&self, id: BlockId) -> bool {
        self.inflated.contains_key(&mix(id)) || self.idle.get(id).is_some()
    }

    /// Looks up a replica, inflating it if necessary.
    pub(crate) fn get(&mut self, id: BlockId) -> Option<Rc<Replica<D>>> {
        if self.cached == 0 || self.inflated.len() >= self.deflate_at {
            self.deflate();
        }
        if let Some(replica) = self.inflated.get(&mix(id)) {
            return Some(replica.clone());
        }
        let idle = self.idle.take(id)?;
        let replica = idle.inflate(&self.volumes[idle.volume]);
        // The volume has already counted this replica.
        replica.meta.listed.set(true);
        replica.meta.digest_entry.set(Some(idle.block));
        self.inflated.insert(mix(id), replica.clone());
        Some(replica)
    }

    /// Deflates every FINALIZED replica that is not in use.
    pub(crate) fn deflate(&mut self) {
        self.inflated.retain(|_, replica| {
            let is_idle = replica.is_idle();
            if is_idle {
                let volume = position(&self.volumes, &replica.volume);
                self.idle.insert(&IdleReplica::deflate(replica, volume));
            }
            !is_idle
        });
        // Doubling keeps the average cost constant, no matter how many replicas are in use.
        self.deflate_at = self.cached.saturating_add(2 * self.inflated.len());
    }

    /// Adds a replica, displacing any other replica of the block.
    pub(crate) fn insert(&mut self, replica: Rc<Replica<D>>) {
        if let Some(displaced) = self.get(replica.id) {
            displaced.meta.set_listed(false);
        }
        replica.meta.set_listed(true);
        self.inflated.insert(mix(replica.id), replica);
    }

    /// Adds an idle replica. Returns false and has no effect if the block is already in the map.
    pub(crate) fn insert_idle(&mut self, replica: &IdleReplica) -> bool {
        let is_new = !self.contains(replica.block.id);
        if is_new {
            self.idle.insert(replica);
            list(&self.volumes[replica.volume], &replica.block);
        }
        is_new
    }

    /// Like [`Self::insert_idle`], for a replica in HDFS's files. The caller accounts for its space.
    pub(crate) fn insert_adopted(&mut self, volume: &Rc<Volume<D>>, block: Block) -> bool {
        let replica = IdleReplica {
            volume: position(&self.volumes, volume),
            block,
            instance: 0,
            durable: block.length,
            index_entry: None,
            location: IdleLocation::Adopted { was_scanned: false },
        };
        self.insert_idle(&replica)
    }

    /// Removes this instance from the map. If the map holds a different instance of the block, that
    /// instance stays.
    pub(crate) fn remove(&mut self, replica: &Rc<Replica<D>>) {
        replica.meta.borrow_mut().gone = true;
        let current = self.inflated.get(&mix(replica.id));
        if current.is_some_and(|current| Rc::ptr_eq(current, replica)) {
            self.inflated.remove(&mix(replica.id));
            replica.meta.set_listed(false);
        }
    }

    /// Removes all replicas on failed volumes.
    pub(crate) fn drop_failed(&mut self) {
        self.inflated.retain(|_, replica| {
            let keep = !replica.volume.is_failed();
            if !keep {
                self.on_failed_volumes.insert(replica.id);
                replica.meta.borrow_mut().gone = true;
                replica.meta.set_listed(false);
                if replica.state() == ReplicaState::Rbw
                    && replica.volume.shared.nonce.get().is_some()
                {
                    self.unreleased.push(replica.clone());
                }
            }
            keep
        });
        let blocks = self.idle.blocks_from(0);
        let failed = blocks.filter(|(volume, _)| self.volumes[*volume].is_failed());
        let failed: Vec<BlockId> = failed.map(|(_, block)| block.id).collect();
        for replica in failed.into_iter().filter_map(|id| self.idle.take(id)) {
            self.on_failed_volumes.insert(replica.block.id);
            unlist(&self.volumes[replica.volume], &replica.block);
        }
    }

    /// Iterates in order over the FINALIZED replicas from `key` onward, without inflating them.
    pub(crate) fn finalized_from(&self, key: u64) -> impl Iterator<Item = (StorageUuid, Block)> {
        let mut idle = self
            .idle
            .blocks_from(key)
            .map(move |(volume, block)| (self.volumes[volume].storage, block))
            .peekable();
        let mut inflated = self
            .inflated
            .range(key..)
            .filter(|(_, replica)| replica.state() == ReplicaState::Finalized)
            .map(|(_, replica)| (replica.volume.storage, replica.block()))
            .peekable();
        std::iter::from_fn(move || {
            let limit = idle.peek().map_or(u64::MAX, |(_, block)| mix(block.id));
            inflated
                .next_if(|(_, block)| mix(block.id) <= limit)
                .or_else(|| idle.next())
        })
    }

    /// Iterates in order over the replicas that are not FINALIZED.
    pub(crate) fn unfinalized(&self) -> impl Iterator<Item = &Rc<Replica<D>>> {
        self.inflated
            .values()
            .filter(|replica| replica.state() != ReplicaState::Finalized)
    }

    /// Describes all replicas, in no particular order. None of them may have a writer.
    pub(crate) fn at_rest(&self) -> impl Iterator<Item = IdleReplica> {
        let inflated = self.inflated.values();
        inflated
            .map(|it| IdleReplica::deflate(it, position(&self.volumes, &it.volume)))
            .chain(self.idle.iter_from(0))
    }

    /// Like [`IdleTable::unindexed`], but also covers the inflated replicas in the same key range.
    pub(crate) fn unindexed(
        &self,
        volume: &Rc<Volume<D>>,
        key: u64,
        limit: usize,
    ) -> (Vec<BlockId>, Option<u64>) {
        let (mut ids, next) = self
            .idle
            .unindexed(position(&self.volumes, volume), key, limit);
        let inflated = self
            .inflated
            .range(key..=next.unwrap_or(u64::MAX))
            .map(|(_, it)| it);
        ids.extend(
            inflated
                .filter(|it| Rc::ptr_eq(&it.volume, volume))
                .map(|it| it.id),
        );
        (ids, next)
    }

    #[cfg(test)]
    pub(crate) fn idle(&self) -> &IdleTable {
        &self.idle
    }

    /// Removes the replicas from `key` onward. None of them may have a reader or a writer.
    pub(crate) fn split_off(&mut self, key: u64) -> MapPart {
        let idle = self.idle.split_off(key);
        for (volume, block) in idle.blocks_from(0) {
            unlist(&self.volumes[volume], &block);
        }
        let mut others = Vec::new();
        for replica in self.inflated.split_off(&key).into_values() {
            replica.meta.set_listed(false);
            let plain = IdleReplica::deflate(&replica, position(&self.volumes, &replica.volume));
            let meta = replica.meta.borrow();
            others.push((plain, meta.state, meta.acked, meta.history));
        }
        let unavailable = self.on_failed_volumes.extract_if(.., |id| mix(*id) >= key);
        MapPart {
            idle,
            others,
            on_failed_volumes: unavailable.collect(),
        }
    }

    /// Replaces the handle of a failed volume.
    pub(crate) fn replace_volume(&mut self, volume: Rc<Volume<D>>) {
        let position = position(&self.volumes, &volume);
        self.volumes[position] = volume;
    }

    /// Takes over the volumes and replicas of `other`. Returns the replicas that were left out
    /// because this map already has their blocks.
    pub(crate) fn absorb(&mut self, mut other: Self) -> Vec<Rc<Replica<D>>> {
        let (offset, mut duplicates) = (self.volumes.len(), Vec::new());
        if offset == 0 {
            *self = other;
            return duplicates;
        }
        self.volumes.append(&mut other.volumes);
        self.on_failed_volumes.append(&mut other.on_failed_volumes);
        other.idle.drain(|mut replica| {
            replica.volume += offset;
            if self.contains(replica.block.id) {
                let volume = &self.volumes[replica.volume];
                unlist(volume, &replica.block);
                duplicates.push(replica.inflate(volume));
            } else {
                self.on_failed_volumes.remove(&replica.block.id);
                self.idle.insert(&replica);
            }
        });
        for (key, replica) in other.inflated {
            if self.contains(replica.id) {
                replica.meta.set_listed(false);
                duplicates.push(replica);
            } else {
                self.on_failed_volumes.remove(&replica.id);
                self.inflated.insert(key, replica);
            }
        }
        duplicates
    }

    /// Fills an empty map.
    pub(crate) fn load(&mut self, part: MapPart) {
        self.idle = part.idle;
        self.on_failed_volumes = part.on_failed_volumes;
        for (volume, block) in self.idle.blocks_from(0) {
            list(&self.volumes[volume], &block);
        }
        for (plain, state, acked, history) in part.others {
            let volume = &self.volumes[plain.volume];
            if volume.is_failed() {
                self.on_failed_volumes.insert(plain.block.id);
                continue;
            }
            let replica = plain.inflate(volume);
            {
                let mut meta = replica.meta.borrow_mut();
                meta.state = state;
                meta.acked = acked;
                meta.history = history;
            }
            self.insert(replica);
        }
    }
}

/// A range of a map, as plain data that can be sent to another shard.
#[derive(Debug, Default)]
pub(crate) struct MapPart {
    idle: IdleTable,
    /// The replicas that were inflated, each with its state, acknowledged length and history.
    others: Vec<(IdleReplica, ReplicaState, u64, History)>,
    on_failed_volumes: BTreeSet<BlockId>,
}

fn position<D: Disk>(volumes: &[Rc<Volume<D>>], volume: &Rc<Volume<D>>) -> usize {
    let position = volumes
        .iter()
        .position(|it| Arc::ptr_eq(&it.shared, &volume.shared));
    position.expect("the volume belongs to this store")
}

fn list<D: Disk>(volume: &Volume<D>, block: &Block) {
    volume.shared.count_replica(true);
    volume.digest.borrow_mut().insert(block);
}

fn unlist<D: Disk>(volume: &Volume<D>, block: &Block) {
    volume.shared.count_replica(false);
    volume.digest.borrow_mut().remove(block);
    volume.loans.recall(block.id);
}
