//! Operations on the replicas that were adopted from HDFS: copy-up and finalization.

use crate::replica::Replica;
use crate::volume::Volume;
use crate::volume::lent_checksums::LentChecksums;
use crate::volume::lower::bytes_of;
use crate::{ReplicaInfo, ReplicaStore, StoreError};
use futures_util::future::join_all;
use hadal_env::{Disk, DiskHealth};
use hadal_types::{Block, BlockId};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

impl<D: Disk> ReplicaStore<D> {
    fn imported_volumes(&self) -> impl Iterator<Item = Rc<Volume<D>>> {
        let volumes = self.inner.live_volumes();
        volumes.filter(|it| it.shared.lower.get().is_some())
    }

    /// Puts a FINALIZED replica of the lower layer in the map.
    pub(super) fn list_adopted(&self, volume: &Rc<Volume<D>>, block: Block) {
        volume.lower().live.fetch_add(1, Relaxed);
        volume.shared.use_bytes(bytes_of(block));
        let is_new = self.inner.map.borrow_mut().insert_adopted(volume, block);
        debug_assert!(is_new, "{block} was already in the map");
    }

    /// Returns the number of adopted replicas, the size of HDFS's files that are no longer needed
    /// but still exist, and whether no volume awaits finalization. The figures cover all shards.
    #[must_use]
    pub fn import_status(&self) -> (u64, u64, bool) {
        let volumes: Vec<_> = self.imported_volumes().collect();
        let layers = || volumes.iter().map(|volume| volume.lower());
        (
            layers().map(|it| it.live.load(Relaxed)).sum(),
            layers().map(|it| it.held_bytes.load(Relaxed)).sum(),
            layers().all(|it| it.is_finalized.load(Relaxed)),
        )
    }

    /// Lists deleted replicas whose files are held for HDFS, for all shards. Until finalization, a
    /// deletion between two pages can repeat a replica, but cannot hide one.
    pub async fn held_replicas(&self, mut skip: usize, limit: usize) -> Vec<Block> {
        let mut page = Vec::new();
        for volume in self.imported_volumes() {
            if is_intact(&volume).await {
                volume.lower().with_held(|held| {
                    page.extend(held.iter().skip(skip).take(limit - page.len()));
                    skip = skip.saturating_sub(held.len());
                });
            }
        }
        page
    }

    /// Returns those of HDFS's data directories that are served from healthy disks.
    pub async fn adopted_dirs(&self) -> Vec<PathBuf> {
        let mut dirs = Vec::new();
        for volume in self.imported_volumes() {
            if is_intact(&volume).await {
                // The root is `DIR/current/POOL`.
                dirs.extend(volume.lower().root.ancestors().nth(2).map(PathBuf::from));
            }
        }
        dirs
    }

    /// Durably marks every imported volume as finalized, and then runs [`Self::free_held_bytes`].
    /// One shard does this for all of them.
    pub async fn finalize_import(&self) -> Result<(), StoreError> {
        let finalize = async |volume: Rc<Volume<D>>| {
            volume.mark_finalized().await?;
            free_held_bytes(volume).await
        };
        let outcomes = join_all(self.imported_volumes().map(finalize)).await;
        outcomes.into_iter().collect()
    }

    /// Unlinks the files that are no longer needed on the volumes that are finalized. This can take
    /// long. Call it after each startup, to finish what an earlier process began.
    pub async fn free_held_bytes(&self) -> Result<(), StoreError> {
        let outcomes = join_all(self.imported_volumes().map(free_held_bytes)).await;
        outcomes.into_iter().collect()
    }

    /// Returns whether the block's replica is in HDFS's files.
    #[must_use]
    pub fn is_adopted(&self, id: BlockId) -> bool {
        self.find(id).is_ok_and(|it| it.adopted().is_some())
    }

    /// Like [`Self::get`], but also gives the checksum settings of an adopted replica, which must
    /// be read from disk.
    pub async fn describe(&self, id: BlockId) -> Result<ReplicaInfo, StoreError> {
        self.find(id)?.describe().await
    }

    /// Looks up a replica in order to change it.
    pub(super) async fn find_writable(&self, id: BlockId) -> Result<Rc<Replica<D>>, StoreError> {
        let replica = self.find(id)?;
        if replica.adopted().is_none() {
            return Ok(replica);
        }
        Box::pin(self.copy_up(id)).await?;
        self.find(id)
    }

    /// Replaces an adopted replica with a verified copy in Hadal's format, on the same volume. Does
    /// nothing for other replicas.
    ///
    /// Every operation that changes a replica does this first. Canceling it wastes the copy's space
    /// until the next startup, so a caller with a timeout should run it first, in its own task.
    pub async fn copy_up(&self, id: BlockId) -> Result<(), StoreError> {
        let replica = self.find(id)?;
        let Some(adopted) = replica.adopted() else {
            return Ok(());
        };
        let _copying = adopted.copying.lock().await;
        if !self.is_adopted(id) {
            return Ok(());
        }
        if self.inner.moving.borrow().contains(&id) {
            // Writers have priority, so stop the move to another volume. A retry then succeeds.
            replica.take_over();
            return Err(StoreError::Moving { id });
        }
        let (block, storage) = (adopted.block, replica.volume.storage);
        let reader = self.open_reader(id, block.generation_stamp, 0, block.length);
        let mut reader = reader.await?.without_read_ahead();
        let copy = self.begin_copy(replica.clone(), block, storage).await?;
        let written = async {
            LentChecksums(&replica.volume).revoke(id).await?;
            while let Some(part) = reader.next_verified().await? {
                copy.write(part).await?;
            }
            Ok::<(), StoreError>(())
        };
        match written.await {
            Ok(()) => copy.commit(async {}).await,
            Err(error) => copy.abort().await.and(Err(error)),
        }
    }
}

/// Nothing may be reading HDFS's files, so the loss of their directory could go unnoticed.
async fn is_intact<D: Disk>(volume: &Volume<D>) -> bool {
    let lower = volume.lower();
    let has_files = lower.live.load(Relaxed) > 0 || lower.held_bytes.load(Relaxed) > 0;
    volume.health() < DiskHealth::ReadsHang && (!has_files || volume.check_lower().await.is_ok())
}

async fn free_held_bytes<D: Disk>(volume: Rc<Volume<D>>) -> Result<(), StoreError> {
    if !volume.lower().is_finalized.load(Relaxed) {
        return Ok(());
    }
    let unlinked = volume.unlink_deleted(usize::MAX).await;
    unlinked.and(volume.unlink_leftovers().await)
}
