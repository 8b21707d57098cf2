//! Creates replicas.

use crate::layout::geometry::Geometry;
use crate::replica::location::Location;
use crate::replica::write::Body;
use crate::replica::{Meta, Replica};
use crate::volume::Volume;
use crate::{CreateSpec, ReplicaStore, ReplicaWriter, StoreError};
use hadal_env::Disk;
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState, StorageUuid};
use std::rc::Rc;

/// The virtual time between two replicas on the volume with the largest weight. It is coarse, so
/// that nearly equal volumes simply take turns.
const STRIDE_MIN: f64 = 8.0;
/// Limits how long a nearly full volume is passed over after space has been freed on it.
const STRIDE_MAX: f64 = 64.0 * STRIDE_MIN;
/// A volume that is emptier than the fullest by [`CATCH_UP_LEAD`] of its size gets this many extra
/// shares. With more, a new disk would become the node's bottleneck.
const CATCH_UP_SHARES: f64 = 2.0;
const CATCH_UP_LEAD: f64 = 0.1;

/// Returns the virtual time until `chosen` gets its next replica (stride scheduling). Shares follow
/// the remaining space, so that all volumes become full together, and emptier volumes catch up.
fn stride<'a, D: Disk>(
    chosen: &Volume<D>,
    candidates: impl Iterator<Item = &'a Volume<D>> + Clone,
) -> u32 {
    let free_part = |it: &Volume<D>| it.remaining() as f64 / it.capacity().max(1) as f64;
    let fullest = candidates.clone().map(free_part).fold(1.0, f64::min);
    let weight = |it: &Volume<D>| {
        let lead = ((free_part(it) - fullest) / CATCH_UP_LEAD).clamp(0.0, 1.0);
        it.remaining().max(1) as f64 * (1.0 + CATCH_UP_SHARES * lead)
    };
    let ratio = candidates.map(weight).fold(1.0, f64::max) / weight(chosen);
    (STRIDE_MIN * ratio).clamp(STRIDE_MIN, STRIDE_MAX).round() as u32
}

fn already_exists<D: Disk>(existing: &Replica<D>) -> StoreError {
    let (id, state, stamp) = (existing.id, existing.state(), existing.stamp());
    StoreError::AlreadyExists { id, state, stamp }
}

impl<D: Disk> ReplicaStore<D> {
    /// Chooses the volume for a new replica: either the requested one, or the next one that
    /// is due and has room. A stalled disk is used only as a last resort.
    fn choose_volume(&self, spec: &CreateSpec) -> Result<Rc<Volume<D>>, StoreError> {
        let wanted = spec.expected_length.max(1);
        if let Some(storage) = spec.storage {
            let volume = self.volume(storage)?;
            if volume.remaining() < wanted {
                return Err(StoreError::OutOfSpace { wanted });
            }
            return Ok(volume);
        }
        self.next_volume(wanted, |_| true)
    }

    /// Chooses a storage for [`CreateSpec::storage`] as the store itself would, but only among
    /// those that `is_allowed` accepts. Returns `None` if none of them can take `bytes`.
    pub fn choose_storage(
        &self,
        bytes: u64,
        is_allowed: impl Fn(StorageUuid) -> bool,
    ) -> Option<StorageUuid> {
        let volume = self.next_volume(bytes.max(1), is_allowed).ok()?;
        Some(volume.storage)
    }

    fn next_volume(
        &self,
        wanted: u64,
        is_allowed: impl Fn(StorageUuid) -> bool,
    ) -> Result<Rc<Volume<D>>, StoreError> {
        let volumes = self.inner.volumes.borrow();
        if volumes.iter().all(|volume| volume.is_failed()) {
            return Err(StoreError::NoVolume);
        }
        let candidates: Vec<_> = (0..volumes.len())
            .map(|step| (self.inner.next_volume.get() + step) % volumes.len())
            .map(|index| (index, &volumes[index]))
            .filter(|(_, volume)| is_allowed(volume.storage))
            .filter(|(_, volume)| !volume.is_failed() && volume.remaining() >= wanted)
            .collect();
        let &(index, volume) = candidates
            .iter()
            .min_by_key(|(_, volume)| {
                (
                    volume.health(),
                    volume.due_in.get(),
                    volume.last_chosen.get(),
                )
            })
            .ok_or(StoreError::OutOfSpace { wanted })?;
        if volume.health().is_hung() {
            let dir = volume.dir.clone();
            return Err(StoreError::VolumeHung { dir });
        }
        let (all, elapsed) = (candidates.iter().map(|it| &**it.1), volume.due_in.get());
        for other in all.clone() {
            other.due_in.update(|it| it.saturating_sub(elapsed));
        }
        volume.due_in.set(stride(volume, all));
        self.inner.next_volume.set(index + 1);
        volume.last_chosen.set(self.inner.next_instance.get());
        Ok(volume.clone())
    }

    pub(super) fn check_block_size(&self, id: BlockId, length: u64) -> Result<(), StoreError> {
        let max = self.inner.options.block_bytes_max;
        if length > max {
            return Err(StoreError::TooLong { id, length, max });
        }
        Ok(())
    }

    fn create(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        spec: &CreateSpec,
        state: ReplicaState,
    ) -> Result<ReplicaWriter<D>, StoreError> {
        let replica = self.list(self.create_unlisted(id, stamp, spec, state)?);
        Ok(ReplicaWriter::new(self.clone(), replica, 1))
    }

    /// Creates an open replica that is not in the map. Its writer token is 1.
    pub(super) fn create_unlisted(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        spec: &CreateSpec,
        state: ReplicaState,
    ) -> Result<Rc<Replica<D>>, StoreError> {
        if self.inner.moving.borrow().contains(&id) {
            // Even if the original has been deleted, the move still owns the block's file names.
            return Err(StoreError::Moving { id });
        }
        self.check_block_size(id, spec.expected_length)?;
        let geometry = Geometry::new(spec.bytes_per_checksum, self.inner.options.group_bytes)?
            .with_writer_crc(spec.writer_crc);
        let volume = self.choose_volume(spec)?;
        volume.check_replayed(id)?;
        if self
            .inner
            .duplicates
            .borrow()
            .contains(&(id, volume.storage))
        {
            // The duplicate owns the block's file names until it has been removed.
            return Err(StoreError::Moving { id });
        }
        volume.shared.reserve(spec.expected_length);
        let empty = Block {
            id,
            generation_stamp: stamp,
            length: 0,
        };
        let meta = Meta {
            writer: 1,
            reservation: spec.expected_length,
            is_changing: true,
            ..Meta::at_rest(empty, state, 0, Location::Memory)
        };
        let body = Body::new(
            geometry,
            self.inner.options.small_bytes as usize,
            spec.expected_length,
        );
        Ok(self.instantiate(&volume, id, geometry, meta, Some(Box::new(body))))
    }

    /// Creates an RBW replica without touching the disk. Nothing is written until the writer
    /// flushes, syncs, finishes or fills a group, so a crash before then loses the replica.
    pub async fn create_rbw(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        spec: CreateSpec,
    ) -> Result<ReplicaWriter<D>, StoreError> {
        if let Ok(existing) = self.find(id) {
            return Err(already_exists(&existing));
        }
        self.create(id, stamp, &spec, ReplicaState::Rbw)
    }

    /// Creates a TEMPORARY replica for an incoming transfer. It is invisible to readers and is
    /// deleted on restart. It replaces any TEMPORARY or RBW replica with an older generation stamp.
    /// Any other existing replica causes [`StoreError::AlreadyExists`].
    pub async fn create_temporary(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        spec: CreateSpec,
    ) -> Result<ReplicaWriter<D>, StoreError> {
        while let Ok(existing) = self.find(id) {
            let open = matches!(
                existing.state(),
                ReplicaState::Temporary | ReplicaState::Rbw
            );
            if !open || existing.stamp() >= stamp {
                return Err(already_exists(&existing));
            }
            match self.delete_replica(&existing).await {
                Ok(deleted) => self.collect(deleted).await?,
                Err(StoreError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.create(id, stamp, &spec, ReplicaState::Temporary)
    }
}
