//! Compares the files on disk with the replica map, for the directory scanner (HDFS
//! `DirectoryScanner`).

use crate::adopted::tombstones::Fate;
use crate::replica::Replica;
use crate::replica::idle::IdleTable;
use crate::replica::listing::Listing;
use crate::replica::location::Presence;
use crate::replica::names::length_in;
use crate::volume::slot_lease::extent_path;
use crate::volume::{EXTENTS, Volume};
use crate::{ReplicaStore, StoreError, VerifyOutcome};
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
    /// Replicas whose files are missing, and that are adopted or open for reading. They have been
    /// removed from the map, and the caller reports them as deleted.
    pub missing: Vec<Block>,
    /// Other replicas whose files are missing or too short. The caller verifies them and reports any
    /// that are corrupt. They stay in the map, because their files may come back.
    pub incomplete: Vec<BlockId>,
    /// Replica files that are not in the map. They are left alone, and the next startup classifies
    /// them by their headers.
    pub extra: Vec<PathBuf>,
    /// Extent files that are missing. Data written to a deleted file is lost when this process
    /// exits, so the caller takes the volume out of service.
    pub lost_extents: Vec<PathBuf>,
}

/// One pass over the directories of a volume.
pub(super) struct DirectoryScan<'a, D: Disk> {
    store: &'a ReplicaStore<D>,
    volume: &'a Rc<Volume<D>>,
    findings: DirectoryFindings,
}

impl<'a, D: Disk> DirectoryScan<'a, D> {
    pub(super) fn new(store: &'a ReplicaStore<D>, volume: &'a Rc<Volume<D>>) -> Self {
        Self {
            store,
            volume,
            findings: DirectoryFindings::default(),
        }
    }

    /// See [`ReplicaStore::compare_directories`].
    pub(super) async fn run(
        mut self,
        mut pace: impl AsyncFnMut(usize),
    ) -> Result<DirectoryFindings, StoreError> {
        let (store, volume) = (self.store, self.volume);
        let extents = volume.shared.extents();
        let extents_dir = volume.dir.join(EXTENTS);
        let files = Listing::read(
            volume,
            |id| id.is_some_and(|id| store.owns(id)),
            &IdleTable::default(),
        )
        .await?;
        let extent_files = volume.check(volume.disk.read_dir(&extents_dir).await)?;
        for (class, number) in extents {
            let path = extent_path(volume, class, number);
            if length_in(&extent_files, &path).is_none()
                && !exists(volume, &path).await?
                && volume.shared.has_extent((class, number))
            {
                self.findings.lost_extents.push(path);
            }
        }
        let mut adopted = Vec::new();
        let mut next = Some(0);
        while let Some(from) = next {
            let page: Vec<(StorageUuid, Block)> =
                store.with_finalized(from, |replicas| replicas.take(BATCH_SIZE).collect());
            let Some((_, last)) = page.last() else { break };
            next = mix(last.id).checked_add(1);
            pace(page.len()).await;
            let on_volume = page.iter().filter(|(on, _)| *on == volume.storage);
            for replica in on_volume.filter_map(|(_, block)| store.find(block.id).ok()) {
                if Rc::ptr_eq(&replica.volume, volume) && replica.state() == ReplicaState::Finalized
                {
                    self.findings.compared += 1;
                    adopted.extend(replica.adopted().map(|it| it.block));
                    self.compare(&replica, &files, &extent_files).await?;
                }
            }
        }
        let mut ids = files.data_files().map(|(id, _)| id).peekable();
        let is_unknown = |id| !store.inner.map.borrow().contains(id);
        while ids.peek().is_some() {
            let batch: Vec<BlockId> = ids.by_ref().take(BATCH_SIZE).collect();
            pace(batch.len()).await;
            for id in batch {
                // Deletion renames the file before removing the replica from the map, and creation
                // adds the replica to the map before creating the file. To avoid racing with
                // either, check the map both before and after checking that the file exists.
                let path = volume.replica_path(id);
                if is_unknown(id) && exists(volume, &path).await? && is_unknown(id) {
                    self.findings.extra.push(path);
                }
            }
        }
        self.compare_adopted(adopted, pace).await?;
        volume.alive()?;
        Ok(self.findings)
    }

    async fn compare(
        &mut self,
        replica: &Rc<Replica<D>>,
        files: &Listing,
        extents: &[DirEntry],
    ) -> Result<(), StoreError> {
        match replica.presence(files, extents).await? {
            Some(Presence::Short) if self.is_at_rest(replica) => {
                self.findings.incomplete.push(replica.id)
            }
            Some(Presence::Missing) if self.fails_verification(replica.id).await => {
                self.findings.incomplete.push(replica.id)
            }
            // A reader's file descriptor keeps the data readable, but only until it is closed.
            Some(Presence::Missing) if self.is_at_rest(replica) => {
                let _guard = replica.body.lock().await;
                // The entry would otherwise apply to the block's next replica on this volume.
                replica.begin_change().await?;
                self.findings.missing.push(replica.block());
                replica.take_over();
                self.volume.shared.free_bytes(replica.file_bytes());
                self.store.inner.map.borrow_mut().remove(replica);
            }
            _ => {}
        }
        Ok(())
    }

    async fn fails_verification(&self, id: BlockId) -> bool {
        let outcome = Box::pin(self.store.verify(id)).await;
        matches!(outcome, Ok(VerifyOutcome::Corrupt { .. }))
    }

    /// Returns whether `replica` is still its block's FINALIZED replica, and is not being modified.
    fn is_at_rest(&self, replica: &Rc<Replica<D>>) -> bool {
        let current = self.store.inner.map.borrow_mut().get(replica.id);
        current.is_some_and(|current| Rc::ptr_eq(&current, replica))
            && replica.state() == ReplicaState::Finalized
            && replica.body.try_lock().is_some_and(|body| body.is_none())
    }

    /// Stops serving an adopted replica without deleting it, because its file may come back.
    async fn forget_missing(&self, replica: &Rc<Replica<D>>) -> Result<(), StoreError> {
        replica.take_over();
        let _guard = replica.body.lock().await;
        replica.check_present()?;
        // Without a record, each startup would report the replica again, and the NameNode could
        // delete a real one as excess.
        replica.volume.retire(replica.block(), Fate::Live).await?;
        self.store.inner.map.borrow_mut().remove(replica);
        Ok(())
    }

    /// Does the work of [`Self::run`] for the adopted replicas in `blocks`.
    async fn compare_adopted(
        &mut self,
        mut blocks: Vec<Block>,
        mut pace: impl AsyncFnMut(usize),
    ) -> Result<(), StoreError> {
        let volume = self.volume;
        let Some(lower) = volume.shared.lower.get() else {
            return Ok(());
        };
        lower.sort_by_directory(&mut blocks);
        let (mut listed, mut listing) = (PathBuf::new(), Vec::new());
        for block in blocks {
            let [data, meta] = lower.paths(block);
            if let Some(dir) = data.parent().filter(|dir| *dir != listed.as_path()) {
                listing = match volume.disk.read_dir(dir).await {
                    Err(error) if error.is_not_found() => {
                        volume.check_lower().await?;
                        Vec::new()
                    }
                    other => volume.check(other)?,
                };
                listed = dir.to_owned();
                pace(listing.len()).await;
            }
            let length = length_in(&listing, &data);
            if length >= Some(block.length) && length_in(&listing, &meta).is_some() {
                continue;
            }
            // The replica may have been deleted or copied since the scan began.
            let current = self.store.find(block.id).ok();
            let Some(replica) = current.filter(|it| it.adopted().is_some()) else {
                continue;
            };
            if length.is_some() {
                self.findings.incomplete.push(block.id);
            } else if self.forget_missing(&replica).await.is_ok() {
                self.findings.missing.push(block);
            }
        }
        Ok(())
    }
}

async fn exists<D: Disk>(volume: &Rc<Volume<D>>, path: &Path) -> Result<bool, StoreError> {
    volume.check(volume.disk.exists(path).await)
}
