//! The places that can hold a replica's data, behind one interface.
//!
//! The store reads through a [`Source`], and lends, checks, syncs and deletes through the methods
//! of [`Replica`] below. It never needs to know which kind of location a replica has.

mod files;
mod lending;
mod part;
mod slot;
mod source;
mod turns;

pub(crate) use part::{Published, truncated_error};
pub(crate) use source::Source;
pub use source::{CachePolicy, CachedPart};
pub(crate) use turns::{CHECKSUM_GROUPS, TURN_GROUPS, Turns};

use super::Replica;
use super::adopted::AdoptedReplica;
use super::file::{Access, ReplicaFile};
use super::listing::Listing;
use super::names::{self, length_in, meta_path};
use super::write::Body;
use crate::adopted::tombstones::Fate;
use crate::layout::geometry::PAGE;
use crate::volume::lent_checksums::LentChecksums;
use crate::volume::slot_lease::{SlotLease, extent_path};
use crate::volume::trashed::Trashed;
use crate::{LocalReplicaFile, ReplicaInfo, StoreError};
use hadal_env::{DirEntry, Disk};
use hadal_types::{Block, ReplicaState, TxId};
use std::path::PathBuf;
use std::rc::Rc;

/// Where a replica's data is stored.
pub(crate) enum Location<D: Disk> {
    /// Only in memory. This is a small open replica that has never been flushed.
    Memory,
    /// In a slot, whose data is immutable once written.
    Slot(Rc<SlotLease<D>>),
    /// In the replica's own files.
    File(Rc<ReplicaFile<D>>),
    /// In HDFS's files, which are read-only. The replica is FINALIZED, and [`Replica::geometry`] is
    /// a placeholder.
    Adopted(Rc<AdoptedReplica<D>>),
}

impl<D: Disk> Clone for Location<D> {
    fn clone(&self) -> Self {
        match self {
            Self::Memory => Self::Memory,
            Self::Slot(lease) => Self::Slot(lease.clone()),
            Self::File(file) => Self::File(file.clone()),
            Self::Adopted(adopted) => Self::Adopted(adopted.clone()),
        }
    }
}

/// How much of a replica the directories show, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Presence {
    Complete,
    Short,
    Missing,
}

impl<D: Disk> Replica<D> {
    pub(crate) fn location(&self) -> Location<D> {
        self.meta.borrow().location.clone()
    }

    pub(crate) fn adopted(&self) -> Option<Rc<AdoptedReplica<D>>> {
        match &self.meta.borrow().location {
            Location::Adopted(adopted) => Some(adopted.clone()),
            _ => None,
        }
    }

    /// See [`crate::ReplicaStore::describe`].
    pub(crate) async fn describe(&self) -> Result<ReplicaInfo, StoreError> {
        let Some(adopted) = self.adopted() else {
            return Ok(self.info());
        };
        let geometry = adopted.open(Access::Cached).await?.geometry;
        Ok(ReplicaInfo {
            bytes_per_checksum: geometry.bytes_per_checksum as u32,
            writer_crc: geometry.writer_crc,
            ..self.info()
        })
    }

    /// See [`crate::ReplicaStore::locate`].
    pub(crate) fn first_byte(&self) -> Option<(PathBuf, u64)> {
        match self.location() {
            Location::Memory => None,
            Location::Adopted(adopted) => {
                let [data, _] = adopted.paths();
                Some((data, 0))
            }
            Location::Slot(lease) => {
                let extent = &lease.extent;
                let path = extent_path(&self.volume, extent.class, extent.number);
                Some((path, lease.offset() + extent.class.header() as u64))
            }
            Location::File(file) => {
                Some(match file.tail.get() {
                    // The data file holds no complete unit yet, so all of the data is in the tail
                    // record.
                    Some(tail) if file.in_place.get() == 0 => {
                        let offset = file.geometry.tail_offset(tail.slot) + PAGE as u64;
                        (meta_path(&file.path), offset)
                    }
                    _ => (file.path.clone(), 0),
                })
            }
        }
    }

    /// See [`crate::ReplicaStore::local_file`].
    pub(crate) async fn local_file(&self) -> Result<Option<LocalReplicaFile>, StoreError> {
        match self.location() {
            Location::File(file) if self.state() == ReplicaState::Finalized => {
                let block = Block {
                    length: self.visible(),
                    ..self.block()
                };
                Ok(Some(files::local_file(&file, block)))
            }
            Location::Adopted(adopted) => adopted.local_file().await,
            _ => Ok(None),
        }
    }

    /// Looks for the data in listings of the volume's directories, which do not cover HDFS's files.
    /// Returns `None` if the data moved in the meantime.
    pub(crate) async fn presence(
        &self,
        listing: &Listing,
        extents: &[DirEntry],
    ) -> Result<Option<Presence>, StoreError> {
        Ok(match self.location() {
            Location::Memory | Location::Adopted(_) => Some(Presence::Complete),
            Location::Slot(lease) => {
                let path = extent_path(&self.volume, lease.extent.class, lease.extent.number);
                let end = lease.offset() + lease.extent.class.slot();
                // An extent that is not in the listing was either created after the listing was
                // taken or is reported as lost.
                match length_in(extents, &path) {
                    Some(length) if length < end => Some(Presence::Short),
                    _ => Some(Presence::Complete),
                }
            }
            Location::File(file) => {
                let presence = files::presence(&file, self.block().length, listing).await?;
                matches!(self.location(), Location::File(now) if Rc::ptr_eq(&now, &file))
                    .then_some(presence)
            }
        })
    }

    /// The size of the replica's own files, in bytes.
    pub(crate) fn file_bytes(&self) -> u64 {
        match self.location() {
            Location::File(file) => file.bytes(),
            _ => 0,
        }
    }

    /// Makes all completed writes durable.
    pub(crate) async fn sync_data(&self) -> Result<(), StoreError> {
        let on_disk = self.meta.borrow().on_disk;
        match self.location() {
            Location::Memory | Location::Adopted(_) => return Ok(()),
            Location::Slot(lease) => lease.sync().await?,
            Location::File(file) => file.sync().await?,
        }
        self.meta.borrow_mut().durable = on_disk;
        Ok(())
    }

    /// Makes a FINALIZED replica durable, and frees the slots of its older versions and any
    /// preallocated space that a crash left behind. Returns `false` if the replica is busy.
    pub(crate) async fn settle(&self) -> Result<bool, StoreError> {
        let Some(_guard) = self.body.try_lock() else {
            return Ok(false);
        };
        if !self.awaits_index() {
            return Ok(false);
        }
        self.sync_data().await?;
        let length = self.block().length;
        if let Location::File(file) = self.location()
            && file.data_length.get() > length
        {
            file.truncate_to(length).await?;
            file.sync().await?;
        }
        Body::free_stale(self).await?;
        Ok(true)
    }

    /// Returns whether the replica belongs in the restart index, but has no entry.
    pub(crate) fn awaits_index(&self) -> bool {
        let meta = self.meta.borrow();
        self.state() == ReplicaState::Finalized
            && !(meta.gone || meta.is_changing)
            && meta.index_entry.is_none()
            && matches!(meta.location, Location::Slot(_) | Location::File(_))
    }

    /// Returns whether a FINALIZED replica is known not to need [`Self::settle`].
    pub(crate) fn is_settled(&self) -> bool {
        let meta = self.meta.borrow();
        let is_clean = match &meta.location {
            Location::File(file) => !file.dirty.get() && file.data_length.get() <= meta.on_disk,
            _ => true,
        };
        // For an empty replica, the durable length does not show whether it was ever synced.
        is_clean && meta.stale.is_empty() && meta.durable == meta.on_disk && meta.durable > 0
    }

    /// Syncs a replica that was closed with unsynced direct writes. Until it is synced, it cannot
    /// be read through the page cache.
    pub(crate) async fn sync_direct_writes(&self) -> Result<(), StoreError> {
        let unsynced = || match &self.meta.borrow().location {
            Location::File(file) if file.required_access(0) == Some(Access::Direct) => {
                (self.state() == ReplicaState::Finalized).then(|| file.clone())
            }
            _ => None,
        };
        if unsynced().is_some() {
            let _guard = self.body.lock().await;
            self.check_present()?;
            if let Some(file) = unsynced() {
                file.sync().await?;
            }
        }
        Ok(())
    }

    /// Gets a replica onto the device before an equal one is deleted. It may be the copy from a
    /// move whose sync failed. The kernel then considers its pages clean, so a sync is not enough.
    pub(crate) async fn persist(&self) -> Result<(), StoreError> {
        let length = self.block().length;
        match self.location() {
            Location::Memory | Location::Adopted(_) => Ok(()),
            Location::Slot(lease) => {
                let (extent, start) = (&lease.extent, lease.offset());
                let end = start + extent.class.header() as u64 + length;
                self.volume.rewrite(lease.file().await?, start..end).await?;
                lease.sync().await
            }
            Location::File(file) => files::persist(&file, length).await,
        }
    }

    /// Durably deletes every version of the data, including the `file` that a writer was moving it
    /// to. Returns the bytes freed, and the path of the files that remain to be removed.
    pub(crate) async fn delete_data(
        &self,
        mut file: Option<Rc<ReplicaFile<D>>>,
    ) -> Result<(u64, Option<PathBuf>), StoreError> {
        self.begin_change().await?;
        LentChecksums(&self.volume).release(self.id).await?;
        // Free the older versions first. Otherwise, a crash partway through would resurrect one of
        // them.
        Body::free_stale(self).await?;
        let mut slot_bytes = 0;
        match self.location() {
            Location::Memory => {}
            Location::Slot(lease) => {
                lease.detach().await?;
                slot_bytes = lease.extent.class.slot();
            }
            Location::File(own) => file = Some(own),
            Location::Adopted(adopted) => self.volume.retire(adopted.block, Fate::Deleted).await?,
        }
        Ok(match file {
            Some(file) => (slot_bytes + file.bytes(), files::delete(&file).await?),
            None => (slot_bytes, None),
        })
    }

    /// Moves a replica to the trash. Its writer must be stopped and synced. Returns `false` if
    /// the replica has no data on disk.
    pub(crate) async fn move_to_trash(&self, upgrade: TxId) -> Result<bool, StoreError> {
        self.begin_change().await?;
        LentChecksums(&self.volume).release(self.id).await?;
        let (location, is_durable) = {
            let meta = self.meta.borrow();
            (meta.location.clone(), meta.durable >= meta.on_disk)
        };
        let volume = &self.volume;
        let trashed = match &location {
            // A slot that was torn by a crash is not kept, because it would have to be verified
            // at every startup.
            Location::Slot(lease) if lease.overstated.is_none() => {
                if !is_durable {
                    lease.sync().await?;
                }
                Body::free_stale(self).await?;
                lease.mark(self.id, Some(upgrade)).await?;
                lease.sync().await?;
                Trashed::slot(upgrade, self.id, &lease.extent, lease.slot)
            }
            Location::File(file) => {
                if !is_durable {
                    file.sync().await?;
                }
                Body::free_stale(self).await?;
                let sequence = volume.next_sequence();
                let path = volume.trash_path(upgrade, self.id, sequence);
                if !names::rename(volume, &file.path, &path).await? {
                    // An earlier call was canceled after renaming the file. The next startup will
                    // find the file in the trash.
                    return Ok(false);
                }
                volume.sync_replicas_dir().await?;
                let (data, meta) = (file.data_length.get(), file.meta_length.get());
                Trashed::file(upgrade, self.id, sequence, data, meta)
            }
            Location::Adopted(adopted) => {
                volume.retire(adopted.block, Fate::Trashed(upgrade)).await?;
                Trashed::adopted(upgrade, adopted.block)
            }
            Location::Slot(_) | Location::Memory => return Ok(false),
        };
        volume.shared.add_trash(trashed);
        Ok(true)
    }

    /// Copies a FINALIZED replica to the trash. Returns `false` if there is nothing to copy.
    pub(crate) async fn copy_to_trash(&self, upgrade: TxId) -> Result<bool, StoreError> {
        match self.location() {
            // Block recovery has already replaced an adopted replica with a copy.
            Location::Memory | Location::Adopted(_) => return Ok(false),
            Location::Slot(lease) => slot::copy_to_trash(self, &lease, upgrade).await?,
            Location::File(file) => files::copy_to_trash(&file, upgrade).await?,
        }
        Ok(true)
    }
}
