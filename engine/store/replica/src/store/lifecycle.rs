//! Opens a store, splits it among a DataNode's shards, and prepares it for a fast restart.
//!
//! One shard opens and recovers the volumes, and then sends each replica's metadata to the shard
//! that owns it. The number of shards can therefore change at any restart without moving data.
//!
//! Each volume is recovered in a store of its own and then merged into the shard's store. No volume
//! has to wait for another, and one can join while the others are serving.

use super::replay::replay;
use super::startup::{Loader, rank};
use super::survey::survey;
use super::upkeep::Upkeep;
use super::witness::Witness;
use crate::replica::Replica;
use crate::replica::file::Access;
use crate::replica::location::Location;
use crate::replica::map::{MapPart, ReplicaMap};
use crate::volume::{Volume, VolumeParts};
use crate::{ReplicaStore, StartupReport, StoreError, StoreIdentity, StoreOptions, VolumeSpec};
use futures_util::future::join_all;
use hadal_env::Disk;
use hadal_types::{BlockId, GenerationStamp, ReplicaState, StorageUuid, shard_of, unmix};
use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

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

/// The outcome of [`ReplicaStore::merge`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Merged {
    /// The number of blocks that both stores had.
    pub duplicates: usize,
    /// How many duplicates returned to the map because the preferred replica was lost or could not
    /// be synced. Block reports that were built in the meantime omit them.
    pub reinstated: usize,
}

/// Returns the lowest key that belongs to `shard` or a later shard. A key's top byte selects its
/// partition, and shards own consecutive partitions.
fn first_key(shard: u16, shards: u16) -> Option<u64> {
    let mut partitions = (0..=u8::MAX).map(|partition| u64::from(partition) << 56);
    partitions.find(|key| shard_of(unmix(*key), shards) >= shard)
}

fn is_better<D: Disk>(one: &Replica<D>, other: &Replica<D>) -> bool {
    // A replica under recovery ranks as what it was before. An unfinished copy ranks last, because
    // it may yet be discarded.
    let rank = |replica: &Replica<D>| {
        let state = replica.info().original_state;
        (
            state != ReplicaState::Temporary,
            rank(replica.block(), state),
        )
    };
    rank(one) > rank(other)
}

/// Drops a replica's write buffers, because replay cannot see those that are still held.
async fn release_buffers<D: Disk>(replica: Rc<Replica<D>>) {
    let body = replica.body.lock().await.take();
    if let Some(mut body) = body {
        body.await_writes().await;
    }
}

impl<D: Disk> ReplicaStore<D> {
    /// Opens the volumes, formats the empty ones, and recovers replicas according to the table in
    /// `recovery::table`. FINALIZED replicas are loaded from their metadata, and their data is read
    /// only if a crash may have torn it. RBW replicas become RWR and keep their longest verified
    /// prefix, and the bytes that were left in write buffers. TEMPORARY replicas and unused files are
    /// removed. An unusable volume is reported and
    /// skipped.
    /// Returns [`StoreError::NoVolume`] if no usable volume remains.
    pub async fn open(
        disk: D,
        volumes: Vec<VolumeSpec>,
        identity: StoreIdentity,
        options: StoreOptions,
    ) -> Result<(Self, StartupReport), StoreError> {
        let store = Self::empty(0, options);
        let report = RefCell::new(StartupReport::default());
        for spec in &volumes {
            match Volume::open(&disk, spec, &identity, options, Rc::default()).await {
                Ok(volume) => {
                    let merged = store.merge(Self::recover(volume, &report).await).await;
                    report.borrow_mut().removed += merged.duplicates;
                }
                Err(error) => report.borrow_mut().failed.push((spec.dir.clone(), error)),
            }
        }
        let mut report = report.into_inner();
        if store.inner.live_volumes().next().is_none() {
            return match report.failed.pop() {
                Some((_, error)) if volumes.len() == 1 => Err(error),
                _ => Err(StoreError::NoVolume),
            };
        }
        report.finalized = store.with_finalized(0, |replicas| replicas.count());
        report.waiting = store.inner.map.borrow().unfinalized().count();
        Ok((store, report))
    }

    /// Creates a store without volumes. Add them with [`Self::merge`].
    #[must_use]
    pub fn empty(shard: u16, options: StoreOptions) -> Self {
        Self::new(shard, Vec::new(), options)
    }

    async fn recover(volume: Rc<Volume<D>>, report: &RefCell<StartupReport>) -> Self {
        let store = Self::new(0, vec![volume.clone()], volume.options);
        let (witness, found) = match Witness::take(&volume).await {
            Ok(witness) => (Some(witness), survey(&volume, 0, report).await),
            Err(error) => (None, Err(error)),
        };
        let mut updated = report.take();
        let mut loader = Loader::new(&store, &volume, &mut updated);
        let recovered = async {
            loader.recover(found?).await?;
            loader.adopt_volume().await
        };
        let mut recovered = recovered.await;
        if recovered.is_ok() {
            recovered = Box::pin(replay(&store, &volume, &mut updated)).await;
        }
        if let (Ok(()), Some(witness)) = (&recovered, witness) {
            recovered = witness.renew(&store, &volume, &updated).await;
        }
        Loader::new(&store, &volume, &mut updated).finish(recovered);
        report.replace(updated);
        store
    }

    /// Records the generation stamps that a rollback abandoned. In later calls to [`Self::merge`],
    /// a replica with such a stamp does not displace one from the namespace's own history.
    pub fn note_abandoned(&self, stamps: RangeInclusive<GenerationStamp>) {
        let mut abandoned = self.inner.abandoned.borrow_mut();
        if !abandoned.contains(&stamps) {
            abandoned.push(stamps);
        }
    }

    fn displaces(&self, joining: &Replica<D>, listed: &Replica<D>) -> bool {
        let abandoned = self.inner.abandoned.borrow();
        let is_abandoned = |stamp: GenerationStamp| abandoned.iter().any(|it| it.contains(&stamp));
        let is_protected = is_abandoned(joining.stamp())
            && !is_abandoned(listed.stamp())
            && listed.state() != ReplicaState::Temporary;
        !is_protected && is_better(joining, listed)
    }

    /// Takes over the volumes of `other`, which must be an unused store for the same shard. This
    /// store may be in use. If both have a replica of a block, the better one stays.
    ///
    /// The replicas are available as soon as this function returns. The future removes the
    /// duplicates and counts them. It can wait for any volume, and must not be canceled.
    pub fn merge(&self, other: Self) -> impl Future<Output = Merged> + use<D> {
        self.forget_failed();
        other.forget_failed();
        let (inner, other) = (&self.inner, &other.inner);
        inner.volumes.borrow_mut().extend(other.volumes.take());
        inner
            .next_instance
            .set(inner.next_instance.get().max(other.next_instance.get()));
        let mut map = inner.map.borrow_mut();
        let mut pairs = Vec::new();
        for mut loser in map.absorb(other.map.replace(ReplicaMap::new(Vec::new(), 0))) {
            let mut winner = map.get(loser.id).expect("a duplicate has a counterpart");
            if self.displaces(&loser, &winner) {
                std::mem::swap(&mut winner, &mut loser);
                loser.take_over();
                map.insert(winner.clone());
            }
            inner
                .duplicates
                .borrow_mut()
                .insert((loser.id, loser.volume.storage));
            pairs.push((winner, loser));
        }
        let store = self.clone();
        async move {
            let duplicates = pairs.len();
            let mut reinstated = 0;
            for (winner, loser) in pairs {
                reinstated += usize::from(store.remove_duplicate(winner, loser).await);
            }
            Merged {
                duplicates,
                reinstated,
            }
        }
    }

    /// Returns whether `loser` took the place of `winner` instead of being removed.
    async fn remove_duplicate(
        &self,
        mut winner: Rc<Replica<D>>,
        mut loser: Rc<Replica<D>>,
    ) -> bool {
        let duplicates = &self.inner.duplicates;
        let key = |replica: &Replica<D>| (replica.id, replica.volume.storage);
        // The winner may be a copy that exists only in the page cache.
        let is_equal = || !is_better(&winner, &loser);
        let is_volatile = is_equal() && {
            // Persisting rewrites the data in place, so keep writers out.
            let body = winner.body.lock().await;
            winner.check_present().is_ok() && body.is_none() && winner.persist().await.is_err()
        };
        let is_needed = match self.find(winner.id) {
            Ok(listed) => Rc::ptr_eq(&listed, &winner) && is_volatile && is_equal(),
            // A deletion applies to both replicas. After a disk failure, even a worse replica may
            // be the last one.
            Err(_) => self
                .inner
                .map
                .borrow()
                .on_failed_volumes
                .contains(&winner.id),
        };
        let is_reinstated =
            is_needed && loser.state() != ReplicaState::Temporary && loser.check_present().is_ok();
        if is_reinstated {
            duplicates.borrow_mut().remove(&key(&loser));
            duplicates.borrow_mut().insert(key(&winner));
            std::mem::swap(&mut winner, &mut loser);
            self.list(winner.clone());
        }
        match self.drop_duplicate(&loser, &winner).await {
            Ok(()) | Err(StoreError::NotFound { .. }) => {}
            // The duplicate keeps its files and their names until the next startup.
            Err(StoreError::OutOfSpace { .. }) => return is_reinstated,
            Err(error) => loser.volume.fail(&error),
        }
        duplicates.borrow_mut().remove(&key(&loser));
        is_reinstated
    }

    /// Writes out this shard's write buffers for a volume, and makes later flushes wait for its disk.
    /// The disk can then move to another host.
    ///
    /// # Errors
    /// Fails if the volume is not in service, or if a write fails.
    pub async fn drain_volume(&self, storage: StorageUuid) -> Result<(), StoreError> {
        let volume = self.volume(storage)?;
        volume.shared.is_draining.store(true, Relaxed);
        let mut open: Vec<_> = self.inner.map.borrow().unfinalized().cloned().collect();
        open.retain(|it| Rc::ptr_eq(&it.volume, &volume) && it.state() == ReplicaState::Rbw);
        let drain = async |replica: Rc<Replica<D>>| {
            let mut guard = replica.body.lock().await;
            match guard.as_mut() {
                Some(body) => body.write_out(&replica).await,
                None => Ok(()),
            }
        };
        let outcomes = join_all(open.into_iter().map(drain)).await;
        outcomes.into_iter().collect()
    }

    /// Takes a volume out of service and closes this shard's files on it, so that its disk can be
    /// unmounted. Readers and writers keep their files until they are dropped. With `is_removed`,
    /// [`Self::volumes`] no longer lists the volume as failed.
    ///
    /// The future hands the volume's write buffers over to replay, and then unlocks the volume. It can
    /// wait for the disk, and must complete on every shard before the volume is opened again.
    pub fn close_volume(
        &self,
        storage: StorageUuid,
        is_removed: bool,
    ) -> impl Future<Output = ()> + use<D> {
        let lock = self.replace_with_closed(storage, is_removed);
        let mut map = self.inner.map.borrow_mut();
        let replicas: Vec<_> = map
            .unreleased
            .extract_if(.., |it| it.volume.storage == storage)
            .collect();
        async move {
            join_all(replicas.into_iter().map(release_buffers)).await;
            drop(lock);
        }
    }

    /// Returns the volume's lock, if this shard holds it.
    fn replace_with_closed(&self, storage: StorageUuid, is_removed: bool) -> Option<D::Lock> {
        let volumes = &self.inner.volumes;
        let position = volumes
            .borrow()
            .iter()
            .rposition(|it| it.storage == storage)?;
        let old = volumes.borrow()[position].clone();
        old.shared
            .fail(|| "its disk was taken out of service".into());
        self.forget_failed();
        // Other directories on the file system can use what the writers here had reserved.
        old.shared.release(u64::MAX);
        let closed = Volume::new(
            &old.disk,
            old.parts(),
            old.shard,
            old.options,
            old.counters.clone(),
            None,
        );
        closed.is_removed.set(is_removed);
        self.inner.map.borrow_mut().replace_volume(closed.clone());
        volumes.borrow_mut()[position] = closed;
        old.lock.take()
    }

    /// Splits the store among `shards` shards. This store keeps the blocks that [`shard_of`]
    /// assigns to shard 0. Returns the parts for the remaining shards, in order. Call this
    /// immediately after [`ReplicaStore::open`], before any reads or writes.
    #[must_use]
    pub fn split(&self, shards: u16) -> Vec<StorePart> {
        self.forget_failed();
        let volumes = self.inner.volumes.borrow();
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
        let (shard, options) = (part.shard, part.options);
        let open = |parts| Volume::new(disk, parts, shard, options, Rc::default(), None);
        let volumes: Vec<Rc<Volume<D>>> = part.volumes.into_iter().map(open).collect();
        let store = Self::new(shard, volumes, options);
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
        Upkeep::new(self, self.volume(storage)?).round(pace).await
    }

    /// Records that a damaged replica is complete, if it is FINALIZED. Otherwise, the next startup
    /// could take the damage for a torn write, and drop the intact chunks after it.
    ///
    /// # Errors
    /// Fails if the disk is full or fails.
    pub async fn keep_for_repair(&self, id: BlockId) -> Result<(), StoreError> {
        match self.find(id) {
            Ok(replica) if replica.awaits_index() => {
                Upkeep::new(self, replica.volume.clone())
                    .index_now(id)
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Syncs what an interrupted repair may have left in the page cache. Otherwise, the replica
    /// could pass verification now and be damaged again after a power failure.
    ///
    /// # Errors
    /// Fails if the replica or its files are missing, or if the disk fails.
    pub async fn sync_repair(&self, id: BlockId) -> Result<(), StoreError> {
        let replica = self.find(id)?;
        let _guard = replica.body.lock().await;
        if let Location::File(file) = replica.location() {
            file.begin_data_write(Access::Cached, 0);
            file.sync().await?;
        }
        Ok(())
    }

    /// Brings the restart index up to date with this shard's replicas, for example before a
    /// shutdown. The process may exit before this call completes.
    ///
    /// # Errors
    /// Fails if an index cannot be written, which only makes the next startup slower.
    pub async fn complete_index(&self) -> Result<(), StoreError> {
        let usable = self
            .inner
            .live_volumes()
            .filter(|it| !it.health().is_hung());
        let updates = usable.map(|volume| Upkeep::new(self, volume).complete_index());
        join_all(updates).await.into_iter().collect()
    }
}
