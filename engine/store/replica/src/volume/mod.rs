//! A shard's view of one data directory, including its extents, slots, group commit and loans.

mod backlog;
pub mod buffer_dirs;
pub(crate) mod closes;
pub(crate) mod counters;
pub(crate) mod extent;
pub(crate) mod group_sync;
pub(crate) mod index;
pub(crate) mod lent_checksums;
pub(crate) mod loans;
pub(crate) mod lower;
pub(crate) mod markers;
pub(crate) mod shared;
pub(crate) mod slot_lease;
pub(crate) mod slot_space;
pub(crate) mod trashed;

use crate::error::TRUNCATED;
use crate::layout::geometry::{PAGE, SlotClass};
use crate::layout::identity::{self, VolumeIdentity};
use crate::{DiskSpace, StoreError, StoreIdentity, StoreOptions, VolumeSpec, VolumeStatus};
use backlog::Backlog;
use counters::Counters;
use extent::Extent;
use futures_util::lock::Mutex;
use group_sync::GroupSync;
use hadal_env::{Ballast, Disk, DiskError, DiskHealth, DiskOp, File};
use hadal_types::{BlockId, DigestKey, DigestTree, FormatVersion, Planted, StorageUuid, TxId};
use index::IndexHandle;
use loans::Loans;
use lower::TombstoneLog;
use markers::Markers;
use shared::SharedVolumeState;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// The subdirectory of a store for replicas that have their own files.
pub const REPLICAS: &str = "replicas";
/// The subdirectory of a store for extents.
pub const EXTENTS: &str = "extents";
/// Lock file, held while a process is using the volume.
const LOCK: &str = "in_use.lock";
/// The maximum number of extents that a shard opens on a volume before it closes the unused ones.
const CACHED_EXTENTS: usize = if cfg!(test) { 4 } else { 64 };

/// The state needed to open a volume on an additional shard. It is plain data, so it can be sent to
/// another thread.
#[derive(Clone, Debug)]
pub(crate) struct VolumeParts {
    pub(crate) dir: PathBuf,
    pub(crate) storage: StorageUuid,
    pub(crate) digest_key: DigestKey,
    pub(crate) shared: Arc<SharedVolumeState>,
}

/// The extents that were used recently, by class and number.
type Extents<D> = BTreeMap<(SlotClass, u32), Rc<Extent<D>>>;

fn ballast<'a, D>(disk: &'a D, dir: &'a Path, options: &StoreOptions) -> Ballast<'a, D> {
    Ballast {
        disk,
        dir,
        bytes_max: options.ballast_bytes,
    }
}

/// An open data directory.
pub(crate) struct Volume<D: Disk> {
    pub(crate) disk: D,
    pub(crate) dir: PathBuf,
    pub(crate) storage: StorageUuid,
    pub(crate) options: StoreOptions,
    pub(crate) counters: Rc<Counters>,
    pub(crate) digest_key: DigestKey,
    pub(crate) shared: Arc<SharedVolumeState>,
    /// The shard that owns this handle.
    pub(crate) shard: u16,
    replicas_sync: GroupSync,
    extents_sync: GroupSync,
    pub(crate) extents: RefCell<Extents<D>>,
    /// Digest tree of this shard's FINALIZED replicas.
    pub(crate) digest: RefCell<DigestTree>,
    pub(crate) loans: Loans,
    /// Held while a lent checksum file is being written or removed.
    editing_lent: Mutex<()>,
    tombstones: TombstoneLog<D>,
    /// The instance number of the last replica for which this volume was chosen. This keeps the
    /// rotation fair when successive replicas are restricted to different volumes.
    pub(crate) last_chosen: Cell<u64>,
    /// The virtual time until this volume is due for another replica.
    pub(crate) due_in: Cell<u32>,
    index: IndexHandle<D>,
    pub(crate) backlog: Backlog,
    /// The number of unfinished restores from the trash. Their replicas are in the map before they
    /// are durable, so nothing may be added to the index.
    pub(crate) restores: Cell<usize>,
    /// Held while an extent is being added.
    pub(crate) growing: Mutex<()>,
    /// The directory lock, which the first shard holds on behalf of all shards.
    pub(crate) lock: Cell<Option<D::Lock>>,
    /// Whether the operator has removed the volume. It then counts as failed, but is not listed.
    pub(crate) is_removed: Cell<bool>,
}

impl<D: Disk> Volume<D> {
    /// Locks the directory and checks its identity file. If the directory is empty, writes a new
    /// identity file.
    pub(crate) async fn open(
        disk: &D,
        spec: &VolumeSpec,
        identity: &StoreIdentity,
        options: StoreOptions,
        counters: Rc<Counters>,
    ) -> Result<Rc<Self>, StoreError> {
        disk.create_dir_all(&spec.dir).await?;
        let lock = disk.lock(&spec.dir.join(LOCK)).await?;
        // Recovery and replay can need space.
        ballast(disk, &spec.dir, &options).release_if_full().await?;
        let expected = VolumeIdentity {
            format: identity.formats.readable().oldest,
            datanode: identity.datanode,
            storage: spec.storage_if_new,
            namespace: identity.namespace.clone(),
        };
        let storage = match identity::read(disk, &spec.dir).await? {
            Some(mut found) if found.namespace.can_bind_to(&identity.namespace) => {
                // Bind the volume to this import before it gets any replica or tombstone.
                found.namespace = identity.namespace.clone();
                found.check(&expected, identity.formats.readable(), &spec.dir)?;
                identity::write(disk, &spec.dir, &found).await?;
                found.storage
            }
            Some(found) => {
                found.check(&expected, identity.formats.readable(), &spec.dir)?;
                // A killed process may have renamed the identity file into place without syncing
                // the directory.
                disk.sync_dir(&spec.dir).await?;
                found.storage
            }
            None => {
                identity::write(disk, &spec.dir, &expected).await?;
                expected.storage
            }
        };
        disk.create_dir_all(&spec.dir.join(REPLICAS)).await?;
        disk.create_dir_all(&spec.dir.join(EXTENTS)).await?;
        spec.space.set(disk.space(&spec.dir).await?);
        let is_rotational = match options.rotational {
            Some(configured) => configured,
            None => disk.is_rotational(&spec.dir).await?,
        };
        let parts = VolumeParts {
            dir: spec.dir.clone(),
            storage,
            digest_key: DigestKey::new(&identity.namespace),
            shared: Arc::new(SharedVolumeState::new(spec.space.clone(), is_rotational)),
        };
        Ok(Self::new(disk, parts, 0, options, counters, Some(lock)))
    }

    /// Creates this shard's handle to the volume, initially empty.
    pub(crate) fn new(
        disk: &D,
        parts: VolumeParts,
        shard: u16,
        options: StoreOptions,
        counters: Rc<Counters>,
        lock: Option<D::Lock>,
    ) -> Rc<Self> {
        Rc::new(Self {
            disk: disk.clone(),
            dir: parts.dir,
            storage: parts.storage,
            options,
            counters,
            digest_key: parts.digest_key,
            shared: parts.shared,
            shard,
            replicas_sync: GroupSync::default(),
            extents_sync: GroupSync::default(),
            extents: RefCell::default(),
            digest: RefCell::new(DigestTree::new(parts.digest_key)),
            loans: Loans::default(),
            editing_lent: Mutex::new(()),
            tombstones: TombstoneLog::default(),
            last_chosen: Cell::new(0),
            due_in: Cell::new(0),
            index: IndexHandle::default(),
            backlog: Backlog::default(),
            restores: Cell::new(0),
            growing: Mutex::new(()),
            lock: Cell::new(lock),
            is_removed: Cell::new(false),
        })
    }

    /// Records the namespace's format version in the directory. Does nothing if a newer version is
    /// already recorded. In that case, `format` can only have come from a lagging standby NameNode.
    pub(crate) async fn set_format(&self, format: FormatVersion) -> Result<(), StoreError> {
        let found = identity::read(&self.disk, &self.dir).await?;
        if let Some(found) = found.filter(|found| found.format < format) {
            let identity = VolumeIdentity { format, ..found };
            let write = async || Ok(identity::write(&self.disk, &self.dir, &identity).await?);
            self.with_ballast(write).await?;
        }
        // Releases that know nothing of write buffers now reject the volume.
        if format >= FormatVersion::V8 {
            Markers(self).create().await?;
        }
        Ok(())
    }

    /// Returns the state that another shard needs to open this volume.
    pub(crate) fn parts(&self) -> VolumeParts {
        VolumeParts {
            dir: self.dir.clone(),
            storage: self.storage,
            digest_key: self.digest_key,
            shared: self.shared.clone(),
        }
    }

    // ---- extents

    /// Returns this shard's handle to an extent. All its users share one [`GroupSync`].
    pub(crate) fn extent(&self, class: SlotClass, number: u32) -> Rc<Extent<D>> {
        if let Some(extent) = self.extents.borrow().get(&(class, number)) {
            return extent.clone();
        }
        if self.extents.borrow().len().is_multiple_of(CACHED_EXTENTS) {
            self.close_idle_extents();
        }
        let extent = Rc::new(Extent::new(class, number));
        self.extents
            .borrow_mut()
            .insert((class, number), extent.clone());
        extent
    }

    /// The extents that this shard has open.
    pub(crate) fn extents(&self) -> Vec<Rc<Extent<D>>> {
        self.extents.borrow().values().cloned().collect()
    }

    /// Closes the extents that have no users and no unsynced writes.
    pub(crate) fn close_idle_extents(&self) {
        let mut extents = self.extents.borrow_mut();
        extents.retain(|_, it| Rc::strong_count(it) > 1 || !it.written.borrow().is_empty());
    }

    pub(crate) fn replicas_dir(&self) -> PathBuf {
        self.dir.join(REPLICAS)
    }

    pub(crate) fn replica_path(&self, id: BlockId) -> PathBuf {
        self.replicas_dir().join(id.to_string())
    }

    pub(crate) fn trash_path(&self, upgrade: TxId, id: BlockId, sequence: u64) -> PathBuf {
        self.replicas_dir()
            .join(trashed::file_name(upgrade, id, sequence))
    }

    /// Reads `range` and writes it back, which marks its pages as dirty again.
    pub(crate) async fn rewrite(
        &self,
        file: &D::File,
        range: Range<u64>,
    ) -> Result<(), StoreError> {
        const REWRITE_BYTES: u64 = 64 << 10;
        for offset in range.clone().step_by(REWRITE_BYTES as usize) {
            let length = (range.end - offset).min(REWRITE_BYTES) as usize;
            let buf = self.disk.buf(length).await;
            let (count, buf) = file.read_at(buf, 0..length, offset).await;
            let count = self.check(count)?;
            if count == 0 {
                break;
            }
            self.check(file.write_at(buf, 0..count, offset).await.0)?;
        }
        Ok(())
    }

    /// Returns the cause of the failure, if the volume has failed.
    pub(crate) fn failure(&self) -> Option<String> {
        self.shared.failure().map(str::to_owned)
    }

    pub(crate) fn is_failed(&self) -> bool {
        self.shared.failure().is_some()
    }

    pub(crate) fn health(&self) -> DiskHealth {
        self.disk.health(&self.dir)
    }

    /// Refuses a new replica of a block whose write buffers did not fit on the disk. The leftovers
    /// are still valid, so they would overwrite that replica, or revive it after its deletion.
    pub(crate) fn check_replayed(&self, id: BlockId) -> Result<(), StoreError> {
        if self.shared.unreplayed().contains(&id) {
            return Err(StoreError::OnFailedVolume { id });
        }
        Ok(())
    }

    /// Returns an error if the volume has failed.
    pub(crate) fn alive(&self) -> Result<(), StoreError> {
        match self.shared.failure() {
            None => Ok(()),
            Some(reason) => Err(StoreError::VolumeFailed {
                dir: self.dir.clone(),
                reason: reason.to_owned(),
            }),
        }
    }

    /// Converts the result of a disk operation, and fails the volume if the error means that the
    /// volume's contents may be damaged. Only three errors leave the volume in service: a failed
    /// read, a lack of space or inodes, and running out of file descriptors. A *flush* that
    /// hits a full disk (because of delayed allocation or a quota) does fail the volume, because
    /// data has been lost.
    pub(crate) fn check<T>(&self, result: Result<T, DiskError>) -> Result<T, StoreError> {
        result.map_err(|error| {
            let is_fatal = error.op == DiskOp::Sync
                || (error.op == DiskOp::Rename && Planted::FailOnFullRename.is_on());
            if error.is_full() && !is_fatal {
                return StoreError::OutOfSpace { wanted: 0 };
            }
            // Running out of file descriptors is not the disk's fault.
            if error.op != DiskOp::Read && !error.is_out_of_descriptors() {
                self.shared.fail(|| error.to_string());
            }
            StoreError::Disk(error)
        })
    }

    /// Marks the volume as failed because of `error`.
    pub(crate) fn fail(&self, error: &StoreError) {
        self.shared.fail(|| error.to_string());
    }

    /// Returns the volume's next sequence number.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.shared.next_sequence()
    }

    /// Syncs the `replicas` directory.
    pub(crate) async fn sync_replicas_dir(&self) -> Result<(), StoreError> {
        self.sync_dir(&self.replicas_sync, &self.replicas_dir())
            .await
    }

    /// Syncs the `extents` directory.
    pub(crate) async fn sync_extents_dir(&self) -> Result<(), StoreError> {
        self.sync_dir(&self.extents_sync, &self.dir.join(EXTENTS))
            .await
    }

    async fn sync_dir(&self, group: &GroupSync, path: &Path) -> Result<(), StoreError> {
        group
            .run(|| async {
                self.alive()?;
                self.counters.update(|c| c.dir_syncs += 1);
                self.check(self.disk.sync_dir(path).await)
            })
            .await
    }

    /// Syncs a file. Concurrent callers share a flush through `group`.
    async fn sync_file(&self, group: &GroupSync, file: &D::File) -> Result<(), StoreError> {
        let flush = || async {
            self.alive()?;
            self.counters.update(|c| c.syncs += 1);
            self.check(file.sync_data().await)
        };
        group.run(flush).await
    }

    /// Reads all of `range`. Returns [`StoreError::Corrupt`] if the file ends before the last page
    /// of the range. A crash can truncate the padding in the last page, so missing bytes there read
    /// as zeros.
    pub(crate) async fn read(
        &self,
        id: BlockId,
        file: &D::File,
        buf: D::Buf,
        range: Range<usize>,
        offset: u64,
    ) -> Result<D::Buf, StoreError> {
        let wanted = range.len();
        let (start, end) = (range.start, range.end);
        let (result, mut buf) = file.read_at(buf, range, offset).await;
        let bytes_read = self.check(result)?;
        if bytes_read + PAGE <= wanted {
            return Err(StoreError::corrupt(id, TRUNCATED));
        }
        buf.as_mut()[start + bytes_read..end].fill(0);
        Ok(buf)
    }

    /// Writes up to one group of bytes to a file that is open for cached I/O.
    pub(crate) async fn write_bytes(
        &self,
        file: &D::File,
        bytes: &[u8],
        offset: u64,
    ) -> Result<(), StoreError> {
        let mut buf = self.disk.buf(bytes.len()).await;
        buf.as_mut()[..bytes.len()].copy_from_slice(bytes);
        self.check(file.write_at(buf, 0..bytes.len(), offset).await.0)
    }

    /// Queries the file system for its free space.
    pub(crate) async fn refresh_space(&self) -> Result<(), StoreError> {
        self.alive()?;
        let space = self.check(self.disk.space(&self.dir).await)?;
        self.shared.space().set(space);
        Ok(())
    }

    /// Returns the number of bytes that new replicas must leave free on the file system.
    fn min_free(&self) -> u64 {
        let configured = self.options.reserved_bytes;
        configured.unwrap_or_else(|| self.shared.space().default_reserve())
    }

    /// Returns whether replicas must stop growing beyond what they have reserved. They may use part
    /// of the reserve, so that open logs do not fail as soon as new blocks do.
    pub(crate) fn is_exhausted(&self) -> bool {
        let space = self.shared.space();
        space.free() < self.min_free().min(space.default_reserve()) / 2
    }

    /// Returns the bytes that the replicas of all volumes on the file system can still reserve.
    fn unclaimed(&self) -> u64 {
        self.shared.space().remaining(self.min_free(), u64::MAX)
    }

    /// Returns the number of bytes that replicas can still reserve.
    pub(crate) fn remaining(&self) -> u64 {
        self.shared
            .space()
            .remaining(self.min_free(), self.options.capacity_bytes)
    }

    /// Returns the bytes that replicas could use if nothing else were on the file system.
    pub(crate) fn capacity(&self) -> u64 {
        let whole = self
            .shared
            .space()
            .capacity()
            .saturating_sub(self.min_free());
        whole.min(self.options.capacity_bytes)
    }

    pub(crate) fn ballast(&self) -> Ballast<'_, D> {
        ballast(&self.disk, &self.dir, &self.options)
    }

    /// Runs a step that is needed to free space. If the disk is too full even for that, releases the
    /// ballast and runs the step again.
    pub(crate) async fn with_ballast<T>(
        &self,
        step: impl AsyncFn() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut may_retry = self.options.ballast_bytes > 0;
        loop {
            match step().await {
                Err(error) if may_retry && error.is_out_of_space() => may_retry = false,
                outcome => return outcome,
            }
            // Retry even if the ballast is gone, because a concurrent step may have released it.
            self.check(Box::pin(self.ballast().release()).await)?;
        }
    }

    /// `all` are the store's volumes. Those on one file system each report their own replicas and an
    /// equal part of the rest, so that sums count the file system once.
    pub(crate) fn status(&self, all: &[Rc<Self>]) -> VolumeStatus {
        let (failed, health) = (self.failure(), self.health());
        let space = self.shared.space();
        let live = all.iter().filter(|it| !it.is_failed());
        let mut siblings = live.filter(|it| it.shared.space().is_shared_with(space));
        let sharing = siblings.clone().map(|it| it.shared.space());
        let parts = sharing.clone().count().max(1) as u64;
        let whole = space.capacity().saturating_sub(self.min_free());
        let unused = whole.saturating_sub(sharing.map(DiskSpace::used).sum());
        let remaining_max = if failed.is_some() || health.is_hung() {
            0
        } else {
            self.remaining()
        };
        VolumeStatus {
            storage: self.storage,
            dir: self.dir.clone(),
            capacity: self.capacity().min(space.used() + unused / parts),
            used: space.used(),
            pool_used: self.shared.used(),
            remaining: remaining_max.min(self.unclaimed() / parts),
            remaining_max,
            first_sibling: siblings.next().map_or(self.storage, |it| it.storage),
            min_free: self.min_free(),
            reserved: space.reserved(),
            replicas: self.shared.listed(),
            failed,
            health,
            is_rotational: self.shared.is_rotational(),
        }
    }
}
