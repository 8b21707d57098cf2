//! Compares the files on disk with the replica map, for the directory scanner (HDFS
//! `DirectoryScanner`).

use crate::replica::listing::Listing;
use crate::replica::names::{length_in, meta_path};
use crate::replica::{Location, Replica};
use crate::volume::slot_lease::extent_path;
use crate::volume::{EXTENTS, Volume};
use crate::{ReplicaStore, StoreError};
use hadal_env::{DirEntry, Disk};
use hadal_types::{Block, BlockId, ReplicaState, StorageUuid, mix};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The number of names or replicas to compare between pauses.
const BATCH_SIZE: usize = 256;

/// The results of one directory scan.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DirectoryFindings {
    /// The number of FINALIZED replicas checked.
    pub compared: u64,
    /// Replicas whose files are missing. They have been removed from the map, and the caller
    /// reports them as deleted.
    pub missing: Vec<Block>,
    /// Replicas whose file or extent is too short. The caller verifies them and reports any that
    /// are corrupt.
    pub short: Vec<BlockId>,
    /// Replica files that are not in the map. They are left alone, and the next startup classifies
    /// them by their headers.
    pub extra: Vec<PathBuf>,
    /// Extent files that are missing. Data written to a deleted file is lost when this process
    /// exits, so the caller takes the volume out of service.
    pub lost_extents: Vec<PathBuf>,
}

impl<D: Disk> ReplicaStore<D> {
    /// Compares a storage's directories with this shard's FINALIZED replicas, without reading any
    /// replica data. Replicas are created and deleted concurrently, so a difference is reported
    /// only if a second check confirms it. Before each batch, `pace` is awaited with the number of
    /// names or replicas in that batch.
    ///
    /// # Errors
    /// Returns an error if the volume fails or the storage does not exist.
    pub async fn compare_directories(
        &self,
        storage: StorageUuid,
        mut pace: impl AsyncFnMut(usize),
    ) -> Result<DirectoryFindings, StoreError> {
        let mut volumes = self.inner.volumes.iter();
        let volume = volumes
            .find(|volume| volume.storage == storage)
            .cloned()
            .ok_or(StoreError::NoStorage(storage))?;
        volume.alive()?;
        let mut findings = DirectoryFindings::default();
        let extents = volume.extents();
        let extents_dir = volume.dir.join(EXTENTS);
        let files = Listing::read(&volume, |id| id.is_some_and(|id| self.owns(id))).await?;
        let extent_files = volume.check(volume.disk.read_dir(&extents_dir).await)?;
        for extent in extents {
            let path = extent_path(&volume, extent.class, extent.number);
            if length_in(&extent_files, &path).is_none() && !exists(&volume, &path).await? {
                findings.lost_extents.push(path);
            }
        }
        let mut adopted = Vec::new();
        let mut next = Some(0);
        while let Some(from) = next {
            let page: Vec<(StorageUuid, Block)> =
                self.with_finalized(from, |replicas| replicas.take(BATCH_SIZE).collect());
            let Some((_, last)) = page.last() else { break };
            next = mix(last.id).checked_add(1);
            pace(page.len()).await;
            let on_volume = page.iter().filter(|(on, _)| *on == storage);
            for replica in on_volume.filter_map(|(_, block)| self.find(block.id).ok()) {
                if Rc::ptr_eq(&replica.volume, &volume)
                    && replica.state() == ReplicaState::Finalized
                {
                    findings.compared += 1;
                    adopted.extend(replica.adopted().map(|it| it.block));
                    self.compare(&replica, &files, &extent_files, &mut findings)
                        .await?;
                }
            }
        }
        let mut ids = files.data_files().map(|(id, _)| id).peekable();
        let is_unknown = |id| !self.inner.map.borrow().contains(id);
        while ids.peek().is_some() {
            let batch: Vec<BlockId> = ids.by_ref().take(BATCH_SIZE).collect();
            pace(batch.len()).await;
            for id in batch {
                // Deletion renames the file before removing the replica from the map, and creation
                // adds the replica to the map before creating the file. To avoid racing with
                // either, check the map both before and after checking that the file exists.
                let path = volume.replica_path(id);
                if is_unknown(id) && exists(&volume, &path).await? && is_unknown(id) {
                    findings.extra.push(path);
                }
            }
        }
        self.compare_adopted(&volume, adopted, pace, &mut findings)
            .await?;
        volume.alive()?;
        Ok(findings)
    }

    async fn compare(
        &self,
        replica: &Rc<Replica<D>>,
        files: &Listing,
        extents: &[DirEntry],
        findings: &mut DirectoryFindings,
    ) -> Result<(), StoreError> {
        let volume = &replica.volume;
        let location = replica.meta.borrow().location.clone();
        // `None` means that a file is missing.
        let is_long_enough = match &location {
            Location::Memory | Location::Adopted(_) => return Ok(()),
            Location::Slot(lease) => {
                let path = extent_path(volume, lease.extent.class, lease.extent.number);
                let end = lease.offset() + lease.extent.class.slot();
                // An extent that is not in the listing was either created after the listing was
                // taken or is already in `lost_extents`.
                Some(length_in(extents, &path).is_none_or(|length| length >= end))
            }
            Location::File(file) => {
                let listed = files.lengths(replica.id);
                let has_min_length = async |path: &Path, length: Option<u64>, end: u64| match length
                {
                    Some(length) => Ok::<_, StoreError>(Some(length >= end)),
                    None => Ok(exists(volume, path).await?.then_some(true)),
                };
                let (length, geometry) = (replica.block().length, file.geometry);
                let data = has_min_length(&file.path, listed.data, geometry.whole(length)).await?;
                let meta = has_min_length(
                    &meta_path(&file.path),
                    listed.meta,
                    geometry.checksums_end(length),
                )
                .await?;
                // If only the meta file is missing, report the replica as corrupt rather than
                // missing. Its data may still be salvageable.
                data.map(|data| data && meta == Some(true))
            }
        };
        if is_long_enough == Some(true) || !self.is_unchanged(replica, &location) {
            return Ok(());
        }
        match (is_long_enough, &location) {
            (None, Location::File(file)) => {
                findings.missing.push(replica.block());
                replica.take_over();
                volume.shared.free_bytes(file.bytes());
                self.inner.map.borrow_mut().remove(replica);
            }
            _ => findings.short.push(replica.id),
        }
        Ok(())
    }

    /// Returns whether `replica` is still the FINALIZED replica of its block, is in the same
    /// location, and is not being modified.
    fn is_unchanged(&self, replica: &Rc<Replica<D>>, location: &Location<D>) -> bool {
        let current = self.inner.map.borrow_mut().get(replica.id);
        current.is_some_and(|current| Rc::ptr_eq(&current, replica))
            && replica.state() == ReplicaState::Finalized
            && replica.body.try_lock().is_some_and(|body| body.is_none())
            && match (&replica.meta.borrow().location, location) {
                (Location::Slot(current), Location::Slot(earlier)) => Rc::ptr_eq(current, earlier),
                (Location::File(current), Location::File(earlier)) => Rc::ptr_eq(current, earlier),
                _ => false,
            }
    }
}

async fn exists<D: Disk>(volume: &Rc<Volume<D>>, path: &Path) -> Result<bool, StoreError> {
    volume.check(volume.disk.exists(path).await)
}
