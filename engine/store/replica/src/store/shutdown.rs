//! Prepares a store for a fast restart.

use crate::recovery::index;
use crate::{ReplicaStore, StoreError};
use futures_util::future::join_all;
use hadal_env::Disk;

impl<D: Disk> ReplicaStore<D> {
    /// Writes this shard's restart index on each volume that has at least
    /// [`crate::StoreOptions::index_replicas_min`] replicas. From then on, changes to replicas on
    /// those volumes fail with [`StoreError::ShuttingDown`]. Other operations may be in progress,
    /// and the process may exit before this call completes.
    ///
    /// # Errors
    /// Fails if an index cannot be written, which only makes the next startup slower.
    pub async fn shut_down(&self) -> Result<(), StoreError> {
        self.inner.map.borrow_mut().deflate();
        let saves = (0..self.inner.volumes.len()).map(|position| self.save_index(position));
        join_all(saves).await.into_iter().collect()
    }

    async fn save_index(&self, position: usize) -> Result<(), StoreError> {
        let volume = &self.inner.volumes[position];
        let is_worthwhile = volume.shared.listed() >= self.inner.options.index_replicas_min
            && !volume.is_failed()
            && !volume.health().is_hung();
        // An operation that has already started keeps its replica inflated, and thus out of the
        // index. Sealing rejects all later ones.
        if !is_worthwhile || volume.is_sealed.replace(true) {
            return Ok(());
        }
        index::write(volume, |records, from| {
            if volume.restores.get() > 0 {
                return None;
            }
            let map = self.inner.map.borrow();
            index::fill(records, map.idle().on_volume_from(position, from))
        })
        .await
    }
}
