//! A disk, and a nameservice's data directory on it.

use crate::common::disk_queue::DiskQueue;
use crate::common::{Common, CounterGuard};
use crate::config::{DatanodeConfig, volume_dir};
use crate::error::RunError;
use futures_util::lock::Mutex;
use hadal_env::{Disk, IoWatch, Notify, WatchedDisk};
use hadal_proto::storage::StorageType;
use hadal_types::{Epoch, GenerationStamp, StorageUuid, Tick};
use parking_lot::MutexGuard;
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use store_record::{Contents, Record, RecordError};
use store_replica::{DiskSpace, StoreError, VolumeIdentity, read_identity};

/// The name of a data directory's copy of the acknowledged epoch.
pub(super) const EPOCH_FILE: &str = "acknowledged_epoch";

/// The content of [`EPOCH_FILE`], stored as 64-bit little-endian numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Acknowledged {
    pub(crate) epoch: Epoch,
    /// Since format version 9, the namespace ID and the generation stamp of the last revocation of
    /// an access key. The file outlives the namespace of an import that is rolled back.
    pub(crate) revocation: Option<(u64, GenerationStamp)>,
}

impl Acknowledged {
    fn encode(self) -> Vec<u8> {
        let mut numbers = vec![self.epoch.0];
        if let Some((namespace_id, stamp)) = self.revocation {
            numbers.extend([namespace_id, stamp.0]);
        }
        numbers.into_iter().flat_map(u64::to_le_bytes).collect()
    }

    fn decode(payload: &[u8]) -> Option<Self> {
        let number = |bytes: &[u8; 8]| u64::from_le_bytes(*bytes);
        let (epoch, revocation) = match payload.as_chunks::<8>() {
            ([epoch], []) => (epoch, None),
            ([epoch, id, stamp], []) => (epoch, Some((number(id), GenerationStamp(number(stamp))))),
            _ => return None,
        };
        let epoch = Epoch(number(epoch));
        Some(Self { epoch, revocation })
    }
}

/// The state of a disk that all shards and nameservices share.
#[derive(Default)]
pub(crate) struct Device {
    /// Never reused, even if another disk takes this one's path.
    pub(crate) number: usize,
    pub(crate) watch: IoWatch,
    /// When the disk was last found to be hung.
    pub(super) hung_at: parking_lot::Mutex<Option<Tick>>,
    pub(crate) queue: DiskQueue,
    /// Each shard holds a clone until it has released the write buffers of the closed disk.
    pub(crate) closing: Arc<()>,
    /// The [`Disk::file_system`] and the account of its space, once a volume has been opened.
    pub(super) space: OnceLock<(Option<u64>, DiskSpace)>,
    pub(super) storage_type: parking_lot::Mutex<StorageType>,
}

impl Device {
    pub(crate) fn storage_type(&self) -> MutexGuard<'_, StorageType> {
        self.storage_type.lock()
    }

    pub(crate) fn hung_at(&self) -> MutexGuard<'_, Option<Tick>> {
        self.hung_at.lock()
    }

    pub(crate) fn is_hung(&self) -> bool {
        self.watch.health().is_hung()
    }

    /// Creates the handle through which a shard accesses one volume on this disk.
    pub(crate) fn access<D: Disk>(&self, disk: &D, config: &DatanodeConfig) -> WatchedDisk<D> {
        WatchedDisk::new(
            disk.with_reserve(config.volume_buffer_bytes),
            self.watch.clone(),
        )
    }
}

/// How far a data directory has come. It never returns to an earlier stage.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Stage {
    New,
    /// Its identity has been read. Nothing has been written yet.
    Inspected,
    /// It is locked, and its epoch has been read. Loading it needs a NameNode's response.
    Locked,
    /// Its replicas have been recovered. From now on, it gets every new epoch.
    Loaded,
    /// All shards serve its replicas.
    Serving,
    /// It has failed or was removed.
    Closed,
}

/// One nameservice's directory on one disk.
pub(crate) struct DataDir<D: Disk> {
    pub(crate) path: PathBuf,
    pub(crate) device: Arc<Device>,
    pub(crate) disk: WatchedDisk<D>,
    stage: Cell<Stage>,
    changed: Notify,
    failure: RefCell<Option<String>>,
    /// Set if the failure is an operator's mistake, which prevents startup.
    pub(crate) mistake: Cell<Option<RunError>>,
    /// Whether the NameNodes have been told of the failure.
    pub(crate) is_failure_reported: Cell<bool>,
    /// Whether the directory was added at runtime and has not served yet. Its failure must not stop
    /// the DataNode.
    pub(crate) is_on_trial: Cell<bool>,
    /// Whether the previous directory at this path counted as failed.
    pub(crate) replaces_failed: Cell<bool>,
    /// The identity that the directory had when it was inspected, or `None` if it was empty.
    pub(crate) identity: RefCell<Option<VolumeIdentity>>,
    /// The namespace IDs of the imports that were rolled back on this disk.
    pub(crate) left_imports: RefCell<Vec<u64>>,
    /// Known from [`Stage::Loaded`] on.
    pub(crate) storage: Cell<Option<StorageUuid>>,
    /// This directory's copy of the acknowledged epoch, or `None` if the copy is corrupt.
    pub(crate) epoch: Cell<Option<Epoch>>,
    /// This directory's copy of [`Acknowledged::revocation`].
    pub(crate) revocation: Cell<Option<(u64, GenerationStamp)>>,
    record: Cell<Option<Record<WatchedDisk<D>>>>,
    lock: Cell<Option<D::Lock>>,
    /// Held while the list of known volumes is being written here.
    pub(super) writing_list: Mutex<()>,
    loading: Cell<Option<CounterGuard>>,
    pub(super) unloaded: Cell<Option<CounterGuard>>,
}

impl<D: Disk> DataDir<D> {
    pub(super) fn new(
        path: PathBuf,
        device: Arc<Device>,
        disk: WatchedDisk<D>,
        common: &Common,
        changed: Notify,
    ) -> Self {
        Self {
            path,
            device,
            disk,
            changed,
            stage: Cell::new(Stage::New),
            failure: RefCell::default(),
            mistake: Cell::default(),
            is_failure_reported: Cell::default(),
            is_on_trial: Cell::default(),
            replaces_failed: Cell::default(),
            identity: RefCell::default(),
            left_imports: RefCell::default(),
            storage: Cell::default(),
            epoch: Cell::new(Some(Epoch(0))),
            revocation: Cell::default(),
            record: Cell::default(),
            lock: Cell::default(),
            writing_list: Mutex::default(),
            loading: Cell::new(Some(common.loading_volumes.count())),
            unloaded: Cell::new(Some(common.unloaded_volumes.count())),
        }
    }

    pub(crate) fn stage(&self) -> Stage {
        self.stage.get()
    }

    /// Returns whether startup or a reconfiguration should keep waiting for `stage`.
    pub(crate) fn is_approaching(&self, stage: Stage) -> bool {
        self.stage() < stage && !self.device.is_hung()
    }

    pub(crate) fn advance(&self, stage: Stage) {
        self.stage.set(self.stage().max(stage));
        if self.stage() >= Stage::Serving {
            self.loading.take();
        }
        if self.stage() == Stage::Serving {
            self.unloaded.take();
            self.is_on_trial.set(false);
        }
        self.changed.notify();
    }

    /// Returns the storage that the directory holds, if that is known.
    pub(crate) fn found_storage(&self) -> Option<StorageUuid> {
        let inspected = self.identity.borrow().as_ref().map(|it| it.storage);
        self.storage.get().or(inspected)
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.borrow().clone()
    }

    /// Returns whether the directory counts toward `datanode.failed_volumes_tolerated`.
    pub(crate) fn counts_as_failed(&self) -> bool {
        self.failure().is_some() && (!self.is_on_trial.get() || self.replaces_failed.get())
    }

    /// Records a failure. Only the first reason is kept.
    pub(crate) fn fail(&self, reason: &str) {
        if self.stage() < Stage::Closed {
            self.failure.replace(Some(reason.to_owned()));
            self.advance(Stage::Closed);
        }
    }

    /// Records why the directory could not be put into service.
    pub(crate) fn reject(&self, error: RunError) {
        self.fail(&error.to_string());
        let is_disk_failure = match &error {
            RunError::Store(StoreError::WrongIdentity { .. } | StoreError::BadIdentity { .. }) => {
                false
            }
            RunError::Disk(_) | RunError::Store(_) | RunError::Record(RecordError::Disk(_)) => true,
            _ => false,
        };
        if !is_disk_failure && !self.is_on_trial.get() {
            self.mistake.set(Some(error));
        }
    }

    pub(crate) async fn read_identity(&self) -> Result<Option<VolumeIdentity>, StoreError> {
        read_identity(&self.disk, &volume_dir(&self.path)).await
    }

    /// Creates and locks the directory, and reads its epoch.
    pub(super) async fn lock(&self) -> Result<(), RunError> {
        self.disk.create_dir_all(&self.path).await?;
        match self.disk.lock(&self.path.join("node.lock")).await {
            Err(error) if error.is_locked() => {
                let dir = self.path.display().to_string();
                return Err(RunError::Locked { dir });
            }
            other => self.lock.set(Some(other?)),
        }
        let (record, contents) = Record::open(&self.disk, &self.path.join(EPOCH_FILE)).await?;
        self.record.set(Some(record));
        let found = match contents {
            Contents::Present { payload, .. } => Acknowledged::decode(&payload),
            Contents::Empty => Some(Acknowledged::default()),
            Contents::Unreadable => None,
        };
        self.epoch.set(found.map(|it| it.epoch));
        self.revocation.set(found.and_then(|it| it.revocation));
        Ok(())
    }

    /// Brings this copy of the epoch up to `wanted`, which may rise meanwhile. Returns false if
    /// another task is already doing so.
    pub(crate) async fn store_epoch(
        &self,
        wanted: &Cell<Acknowledged>,
    ) -> Result<bool, RecordError> {
        let Some(mut record) = self.record.take() else {
            return Ok(false);
        };
        if self.epoch.get().is_none() {
            let path = self.path.join(EPOCH_FILE);
            tracing::warn!("{} is corrupt and will be rewritten", path.display());
            record = Record::recreate(&self.disk, &path).await?;
        }
        let is_behind = |it: Acknowledged| {
            self.epoch.get() < Some(it.epoch)
                || it.revocation.is_some() && self.revocation.get() != it.revocation
        };
        while is_behind(wanted.get()) {
            let mut next = wanted.get();
            next.epoch = next.epoch.max(self.epoch.get().unwrap_or_default());
            record.store(&next.encode()).await?;
            self.epoch.set(Some(next.epoch));
            self.revocation.set(next.revocation);
        }
        self.record.set(Some(record));
        Ok(true)
    }

    /// Lets [`Self::store_epoch`] try again after it has failed.
    pub(crate) async fn reopen_epoch(&self) -> Result<(), RecordError> {
        let (record, _) = Record::open(&self.disk, &self.path.join(EPOCH_FILE)).await?;
        self.record.set(Some(record));
        Ok(())
    }

    pub(super) fn unlock(&self) {
        self.record.take();
        self.lock.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epoch_record_is_stable() {
        let bytes = [7u64, 8, 9].map(u64::to_le_bytes).concat();
        for (len, revocation) in [(8, None), (24, Some((8, GenerationStamp(9))))] {
            let epoch = Epoch(7);
            let record = Acknowledged { epoch, revocation };
            assert_eq!(record.encode(), bytes[..len]);
            assert_eq!(Acknowledged::decode(&bytes[..len]), Some(record));
        }
        assert_eq!(Acknowledged::decode(&bytes[..16]), None);
    }
}
