//! One data directory as a shard uses it.

pub(crate) mod counters;
pub(crate) mod extent;
pub(crate) mod group_sync;
pub(crate) mod loans;
pub(crate) mod shared;
pub(crate) mod slot_lease;
pub(crate) mod trashed;

use crate::layout::geometry::{PAGE, SlotClass};
use crate::layout::identity::{self, VolumeIdentity};
use crate::{StoreError, StoreIdentity, StoreOptions, VolumeSpec, VolumeStatus};
use counters::Counters;
use extent::Extent;
use futures_util::lock::Mutex;
use group_sync::GroupSync;
use hadal_env::{Disk, DiskError, DiskOp, File};
use hadal_types::{BlockId, DigestKey, DigestTree, FormatVersion, StorageUuid};
use loans::Loans;
use shared::Shared;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// Directory of the replicas that have files of their own.
pub(crate) const REPLICAS: &str = "replicas";
/// Directory of the extents.
pub(crate) const EXTENTS: &str = "extents";
/// Locked while a process uses the volume.
const LOCK: &str = "in_use.lock";

/// What a shard needs to open a volume that another shard has opened already. Plain data, so it can go to another thread.
#[derive(Clone, Debug)]
pub(crate) struct VolumeParts {
    pub(crate) dir: PathBuf,
    pub(crate) storage: StorageUuid,
    pub(crate) digest_key: DigestKey,
    pub(crate) shared: Arc<Shared>,
}

/// Open extents, by class and number.
type Extents<D> = BTreeMap<(SlotClass, u32), Rc<Extent<D>>>;

/// An open data directory. Extents are opened by every shard that has replicas in them, or gives out their slots.
pub(crate) struct Volume<D: Disk> {
    pub(crate) disk: D,
    pub(crate) dir: PathBuf,
    pub(crate) storage: StorageUuid,
    pub(crate) options: StoreOptions,
    pub(crate) counters: Rc<Counters>,
    pub(crate) digest_key: DigestKey,
    pub(crate) shared: Arc<Shared>,
    /// The shard this value belongs to.
    pub(crate) shard: u16,
    replicas_sync: GroupSync,
    extents_sync: GroupSync,
    pub(crate) extents: RefCell<Extents<D>>,
    /// Digest tree of this shard's FINALIZED replicas.
    pub(crate) digest: RefCell<DigestTree>,
    pub(crate) loans: Loans,
    /// Locked while an extent is added.
    pub(crate) growing: Mutex<()>,
    /// The lock on the directory, which the first shard holds for all.
    _lock: Option<D::Lock>,
}

impl<D: Disk> Volume<D> {
    /// Locks the directory and checks (or, in an empty one, writes) its identity.
    pub(crate) async fn open(
        disk: &D,
        spec: &VolumeSpec,
        identity: &StoreIdentity,
        options: StoreOptions,
        counters: Rc<Counters>,
    ) -> Result<Rc<Self>, StoreError> {
        disk.create_dir_all(&spec.dir).await?;
        let lock = disk.lock(&spec.dir.join(LOCK)).await?;
        let expected = VolumeIdentity {
            format: FormatVersion::OLDEST,
            datanode: identity.datanode,
            storage: spec.storage_if_new,
            namespace: identity.namespace.clone(),
        };
        let storage = match identity::read(disk, &spec.dir).await? {
            Some(found) => {
                found.check(&expected, identity.readable, &spec.dir)?;
                // A process that was killed may have renamed it into place without syncing the directory.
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
        let parts = VolumeParts {
            dir: spec.dir.clone(),
            storage,
            digest_key: DigestKey::new(&identity.namespace),
            shared: Arc::new(Shared::new(spec.space.clone())),
        };
        Ok(Self::new(disk, parts, 0, options, counters, Some(lock)))
    }

    /// The volume as this shard uses it, with nothing in it yet.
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
            growing: Mutex::new(()),
            _lock: lock,
        })
    }

    /// Notes in the directory in which version the namespace is stored. It never becomes older: a standby that says so is late.
    pub(crate) async fn set_format(&self, format: FormatVersion) -> Result<(), StoreError> {
        let found = identity::read(&self.disk, &self.dir).await?;
        if let Some(found) = found.filter(|found| found.format < format) {
            let identity = VolumeIdentity { format, ..found };
            identity::write(&self.disk, &self.dir, &identity).await?;
        }
        Ok(())
    }

    /// What another shard needs to open this volume.
    pub(crate) fn parts(&self) -> VolumeParts {
        VolumeParts {
            dir: self.dir.clone(),
            storage: self.storage,
            digest_key: self.digest_key,
            shared: self.shared.clone(),
        }
    }

    // ---- extents

    /// Adds an open extent. If another task has opened the same one meanwhile, that one is kept and returned: all writers of
    /// an extent must share one [`GroupSync`].
    pub(crate) fn add_extent(&self, extent: Extent<D>) -> Rc<Extent<D>> {
        let (class, number) = (extent.class, extent.number);
        self.shared.know_extent(class, number);
        let mut extents = self.extents.borrow_mut();
        let open = extents.entry((class, number));
        open.or_insert_with(|| Rc::new(extent)).clone()
    }

    /// The extents that this shard has open.
    pub(crate) fn extents(&self) -> Vec<Rc<Extent<D>>> {
        self.extents.borrow().values().cloned().collect()
    }

    /// Closes extents that hold no replica of this shard and whose slots other shards give out.
    pub(crate) fn close_idle_extents(&self) {
        self.extents.borrow_mut().retain(|(_, number), extent| {
            Rc::strong_count(extent) > 1 || self.shared.home(*number) == self.shard
        });
    }

    pub(crate) fn replicas_dir(&self) -> PathBuf {
        self.dir.join(REPLICAS)
    }

    pub(crate) fn replica_path(&self, id: BlockId) -> PathBuf {
        self.replicas_dir().join(format!("blk_{}", id.0))
    }

    /// Why the volume failed, if it did.
    pub(crate) fn failure(&self) -> Option<String> {
        self.shared.failure().map(str::to_owned)
    }

    pub(crate) fn is_failed(&self) -> bool {
        self.shared.failure().is_some()
    }

    /// An error if the volume has failed.
    pub(crate) fn alive(&self) -> Result<(), StoreError> {
        match self.shared.failure() {
            None => Ok(()),
            Some(reason) => Err(StoreError::VolumeFailed {
                dir: self.dir.clone(),
                reason: reason.to_owned(),
            }),
        }
    }

    /// Passes a result on, and fails the volume for an error that puts its content in doubt. That is every error but three: a
    /// failed read, a full disk when space is asked for, and a lack of file descriptors. A *flush* that finds the disk full
    /// (late allocation, a quota) does fail the volume: it has lost bytes.
    pub(crate) fn check<T>(&self, result: Result<T, DiskError>) -> Result<T, StoreError> {
        result.map_err(|error| {
            let asks = matches!(error.op, DiskOp::Write | DiskOp::Allocate | DiskOp::Open);
            if asks && error.is_full() {
                return StoreError::OutOfSpace { wanted: 0 };
            }
            // Too many open files, of the process (EMFILE, 24) or of the machine (ENFILE, 23): not the disk's fault.
            let descriptors = matches!(error.source.raw_os_error(), Some(23 | 24));
            if error.op != DiskOp::Read && !descriptors {
                self.shared.fail(|| error.to_string());
            }
            StoreError::Disk(error)
        })
    }

    /// Fails the volume for this reason.
    pub(crate) fn fail(&self, error: &StoreError) {
        self.shared.fail(|| error.to_string());
    }

    /// The next sequence number of this volume.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.shared.next_sequence()
    }

    /// Makes names in `replicas` durable.
    pub(crate) async fn sync_replicas_dir(&self) -> Result<(), StoreError> {
        self.sync_dir(&self.replicas_sync, &self.replicas_dir())
            .await
    }

    /// Makes names in `extents` durable.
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

    /// Reads all of `range`; a file that ends before its last page is [`StoreError::Corrupt`]. (A crash can cut the padding
    /// of the last page; it reads as zeros.)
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
        let got = self.check(result)?;
        if got + PAGE <= wanted {
            return Err(StoreError::Corrupt {
                id,
                what: "file ends early",
            });
        }
        buf.as_mut()[start + got..end].fill(0);
        Ok(buf)
    }

    /// Asks the file system how much room there is.
    pub(crate) async fn refresh_space(&self) -> Result<(), StoreError> {
        self.alive()?;
        let space = self.check(self.disk.space(&self.dir).await)?;
        self.shared.space().set(space);
        Ok(())
    }

    /// Bytes that can still be promised to replicas.
    pub(crate) fn remaining(&self) -> u64 {
        let StoreOptions {
            reserved_bytes,
            capacity_bytes,
            ..
        } = self.options;
        self.shared.remaining(reserved_bytes, capacity_bytes)
    }

    pub(crate) fn status(&self) -> VolumeStatus {
        let failed = self.failure();
        let space = self.shared.space();
        VolumeStatus {
            storage: self.storage,
            dir: self.dir.clone(),
            capacity: space
                .capacity()
                .saturating_sub(self.options.reserved_bytes)
                .min(self.options.capacity_bytes),
            used: space.used(),
            pool_used: self.shared.used(),
            remaining: if failed.is_some() {
                0
            } else {
                self.remaining()
            },
            reserved: space.reserved(),
            replicas: self.shared.listed(),
            failed,
        }
    }
}
