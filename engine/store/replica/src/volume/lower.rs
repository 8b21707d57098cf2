//! The lower layer of an imported volume: HDFS's files, and the tombstones that hide them. Only
//! this module removes those files, and nothing opens them for writing.

use super::Volume;
use super::group_sync::GroupSync;
use crate::StoreError;
use crate::adopted::tombstones::{Fate, RECORD_BYTES, Record};
use crate::adopted::{
    FINALIZED_FILE, INDEX_COPY_FILE, INDEX_FILE, Index, IndexEntry, Layout, Leftover, MetaHeader,
    TOMBSTONES_FILE, Tombstones,
};
use hadal_env::{Disk, DiskError, File, OpenOptions};
use hadal_types::{Block, BlockId};
use parking_lot::{Mutex, MutexGuard};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use store_record::file::if_found;

/// The limit for the index and for the log, which is enough for over 100 million replicas.
pub(crate) const FILE_BYTES_MAX: u64 = 8 << 30;
const READ_BYTES: u64 = 1 << 20;
/// The number of replicas that are unlinked between syncs.
const UNLINK_BATCH: usize = 1024;

/// The state of the layer that all shards share.
#[derive(Debug)]
pub(crate) struct LowerLayer {
    pub(crate) root: PathBuf,
    pub(crate) layout: Layout,
    /// The few replicas whose paths do not follow from their block.
    exceptions: BTreeMap<BlockId, IndexEntry>,
    log_end: AtomicU64,
    pub(crate) is_finalized: AtomicBool,
    /// The number of adopted replicas that the volume serves.
    pub(crate) live: AtomicU64,
    /// The size of the files that are waiting to be unlinked.
    pub(crate) held_bytes: AtomicU64,
    garbage: Mutex<Garbage>,
}

#[derive(Debug, Default)]
struct Garbage {
    replicas: Vec<Block>,
    leftovers: Vec<Leftover>,
}

/// A shard's handle to the log of tombstones.
pub(crate) struct TombstoneLog<D: Disk> {
    file: OnceCell<D::File>,
    sync: GroupSync,
}

impl<D: Disk> Default for TombstoneLog<D> {
    fn default() -> Self {
        Self {
            file: OnceCell::new(),
            sync: GroupSync::default(),
        }
    }
}

/// Estimates the size of a replica's two files, assuming HDFS's default chunk size.
pub(crate) fn bytes_of(block: Block) -> u64 {
    block.length + MetaHeader::BYTES as u64 + 4 * block.length.div_ceil(512)
}

/// Fails if a store that has no index once had one. Otherwise, it would pass for healthy without
/// HDFS's replicas, and their files would never be read or deleted.
pub(crate) async fn ensure_not_imported(disk: &impl Disk, dir: &Path) -> Result<(), StoreError> {
    if disk.exists(&dir.join(TOMBSTONES_FILE)).await? {
        let path = dir.join(INDEX_FILE);
        return Err(StoreError::MissingIndex { path });
    }
    Ok(())
}

impl LowerLayer {
    /// Rebuilds a replica's entry in the index.
    pub(crate) fn entry(&self, block: Block) -> IndexEntry {
        let exception = self.exceptions.get(&block.id).cloned();
        exception.unwrap_or(IndexEntry {
            hdfs_id: block.id.signed(),
            stamp: block.generation_stamp,
            length: block.length,
            is_open: false,
            dir: None,
        })
    }

    /// Returns the paths of a replica's data file and meta file.
    pub(crate) fn paths(&self, block: Block) -> [PathBuf; 2] {
        let (data, meta) = self.entry(block).paths(self.layout);
        [self.root.join(data), self.root.join(meta)]
    }

    /// Groups replicas by directory, so that each directory is listed or synced only once.
    pub(crate) fn sort_by_directory(&self, blocks: &mut [Block]) {
        blocks.sort_unstable_by_key(|block| {
            let dir = self
                .exceptions
                .get(&block.id)
                .and_then(|it| it.dir.as_deref());
            (dir, self.layout.subdirs(block.id.signed()))
        });
    }

    fn garbage(&self) -> MutexGuard<'_, Garbage> {
        self.garbage.lock()
    }

    /// Calls `read` with the deleted replicas whose files still exist, oldest first.
    pub(crate) fn with_held(&self, read: impl FnOnce(&[Block])) {
        read(&self.garbage().replicas);
    }

    /// Queues a replica for unlinking. Its tombstone must be durable.
    pub(crate) fn hold(&self, block: Block) {
        self.held_bytes.fetch_add(bytes_of(block), Relaxed);
        self.garbage().replicas.push(block);
    }
}

impl<D: Disk> Volume<D> {
    pub(crate) fn lower(&self) -> &LowerLayer {
        let lower = self.shared.lower.get();
        lower.expect("only imported volumes have adopted replicas")
    }

    /// Sets up the lower layer and returns its contents, or `None` if the volume was not imported.
    pub(crate) async fn open_lower(
        &self,
    ) -> Result<Option<(Vec<IndexEntry>, Tombstones)>, StoreError> {
        let Some(mut index) = Box::pin(self.load_lower_index()).await? else {
            return Ok(None);
        };
        let log_file = self.log_file().await?;
        // A killed process may have left tombstones that are only in the page cache.
        log_file.sync_data().await?;
        self.disk.sync_dir(&self.dir).await?;
        let log = self
            .read_whole(log_file, &self.dir.join(TOMBSTONES_FILE))
            .await?;
        let tombstones = Tombstones::decode(&log);
        // Reserve two records for deleting each replica, or a full disk could never be emptied.
        let entries = index.replicas.iter();
        let remaining = entries.filter(|it| tombstones.fate(it.block().id) != Fate::Unlinked);
        let wanted = tombstones.end + (2 * remaining.count() + 1) * RECORD_BYTES;
        if wanted > log.len() {
            // A disk that is already full can still serve reads.
            let _ = log_file
                .allocate(log.len() as u64, (wanted - log.len()) as u64)
                .await;
        }
        if tombstones.are_leftovers_unlinked {
            index.leftovers = Vec::new();
        }
        let exceptions = index
            .replicas
            .iter()
            .filter(|it| it.dir.is_some() || it.block().id.signed() != it.hdfs_id)
            .map(|it| (it.block().id, it.clone()))
            .collect();
        let is_finalized = self.disk.exists(&self.dir.join(FINALIZED_FILE)).await?;
        let lower = LowerLayer {
            root: index.root_in(&self.dir),
            layout: index.layout,
            exceptions,
            log_end: AtomicU64::new(tombstones.end as u64),
            is_finalized: AtomicBool::new(is_finalized),
            live: AtomicU64::new(0),
            held_bytes: AtomicU64::new(index.leftovers.iter().map(|it| it.bytes).sum()),
            garbage: Mutex::new(Garbage {
                replicas: Vec::new(),
                leftovers: index.leftovers,
            }),
        };
        self.shared
            .lower
            .set(lower)
            .expect("a volume is opened only once");
        Ok(Some((index.replicas, tombstones)))
    }

    /// Reads the index, and makes sure that there are two good copies. Otherwise, one bad sector
    /// would cost every replica on the volume.
    async fn load_lower_index(&self) -> Result<Option<Index>, StoreError> {
        let mut failure = None;
        for (name, other) in [(INDEX_FILE, INDEX_COPY_FILE), (INDEX_COPY_FILE, INDEX_FILE)] {
            let decode = |bytes: Vec<u8>| match Index::decode(&bytes) {
                Ok(index) => Ok((index, bytes)),
                Err(error) => Err(StoreError::BadIndex {
                    path: self.dir.join(name),
                    what: error.0,
                }),
            };
            match self.read_named(name).await.and_then(decode) {
                Ok((index, bytes)) => {
                    if !self.read_named(other).await.is_ok_and(|it| it == bytes) {
                        self.replace_unless_full(other, &bytes).await?;
                    }
                    return Ok(Some(index));
                }
                Err(StoreError::Disk(error)) if error.is_not_found() => {}
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        match failure {
            Some(error) => Err(error),
            None => ensure_not_imported(&self.disk, &self.dir)
                .await
                .map(|()| None),
        }
    }

    async fn read_named(&self, name: &str) -> Result<Vec<u8>, StoreError> {
        let path = self.dir.join(name);
        let file = self.disk.open(&path, OpenOptions::read()).await?;
        self.read_whole(&file, &path).await
    }

    /// Replaces a file atomically. The caller must sync the directory.
    async fn replace_unless_full(&self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        let new = self.dir.join(format!("{name}.new"));
        // An offline tool may run as root, so never write through an existing name.
        let _ = self.disk.remove_file(&new).await;
        let replace = async {
            let file = self.disk.open(&new, OpenOptions::create_new()).await?;
            for (number, part) in (0..).zip(bytes.chunks(READ_BYTES as usize)) {
                let mut buf = self.disk.buf(part.len()).await;
                buf.as_mut()[..part.len()].copy_from_slice(part);
                file.write_at(buf, 0..part.len(), number * READ_BYTES)
                    .await
                    .0?;
            }
            file.sync_data().await?;
            self.disk.rename(&new, &self.dir.join(name)).await
        };
        match replace.await {
            // A full disk can still serve reads, and the next startup tries again.
            Err(error) if error.is_full() => {
                let _ = self.disk.remove_file(&new).await;
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Fails the volume if HDFS's directory is missing or inaccessible. That can be repaired, so it
    /// must not be mistaken for the loss of each replica.
    pub(crate) async fn check_lower(&self) -> Result<(), StoreError> {
        let finalized = self.lower().root.join("current/finalized");
        self.check(self.disk.read_dir(&finalized).await).map(drop)
    }

    /// Returns whether the data file of an adopted replica exists.
    pub(crate) async fn has_adopted_file(&self, block: Block) -> Result<bool, StoreError> {
        let [data, _] = self.lower().paths(block);
        self.check(self.disk.exists(&data).await)
    }

    async fn read_whole(&self, file: &D::File, path: &Path) -> Result<Vec<u8>, StoreError> {
        let length = file.length().await?;
        if length > FILE_BYTES_MAX {
            return Err(StoreError::BadIndex {
                path: path.to_owned(),
                what: "larger than 8 GiB",
            });
        }
        self.read_bytes(file, 0..length).await
    }

    /// Copies `range` to the heap. The result is shorter if the file ends first.
    pub(crate) async fn read_bytes(
        &self,
        file: &D::File,
        range: Range<u64>,
    ) -> Result<Vec<u8>, StoreError> {
        let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
        for offset in range.clone().step_by(READ_BYTES as usize) {
            let wanted = (range.end - offset).min(READ_BYTES) as usize;
            let buf = self.disk.buf(wanted).await;
            let (count, buf) = file.read_at(buf, 0..wanted, offset).await;
            bytes.extend_from_slice(&buf.as_ref()[..self.check(count)?]);
        }
        Ok(bytes)
    }

    async fn log_file(&self) -> Result<&D::File, StoreError> {
        if let Some(file) = self.tombstones.file.get() {
            return Ok(file);
        }
        let path = self.dir.join(TOMBSTONES_FILE);
        let file = self.check(self.disk.open(&path, OpenOptions::create()).await)?;
        Ok(self.tombstones.file.get_or_init(|| file))
    }

    /// Durably appends to the log.
    async fn append_records(
        &self,
        records: impl IntoIterator<Item = Record>,
    ) -> Result<(), StoreError> {
        self.alive()?;
        let bytes: Vec<u8> = records.into_iter().flat_map(Record::encode).collect();
        let file = self.log_file().await?;
        let offset = self.lower().log_end.fetch_add(bytes.len() as u64, Relaxed);
        self.with_ballast(async || self.write_bytes(file, &bytes, offset).await)
            .await?;
        self.sync_file(&self.tombstones.sync, file).await
    }

    /// Durably records what became of an adopted replica.
    pub(crate) async fn set_fate(&self, block: Block, fate: Fate) -> Result<(), StoreError> {
        self.append_records([Record::Replica(block.id, fate)])
            .await?;
        if fate == Fate::Deleted {
            self.lower().hold(block);
        }
        Ok(())
    }

    /// Like [`Self::set_fate`], for a replica that is leaving the map.
    pub(crate) async fn retire(&self, block: Block, fate: Fate) -> Result<(), StoreError> {
        self.set_fate(block, fate).await?;
        self.lower().live.fetch_sub(1, Relaxed);
        // Held bytes do not count as used. Otherwise, the balancer would see no progress, and would
        // move every replica off the volume.
        self.shared.free_bytes(bytes_of(block));
        Ok(())
    }

    /// Durably gives up the option of returning the volume to HDFS.
    pub(crate) async fn mark_finalized(&self) -> Result<(), StoreError> {
        if !self.lower().is_finalized.load(SeqCst) {
            let path = self.dir.join(FINALIZED_FILE);
            let create = async || self.check(self.disk.open(&path, OpenOptions::create()).await);
            let marker = self.with_ballast(create).await?;
            self.check(marker.sync_data().await)?;
            self.check(self.disk.sync_dir(&self.dir).await)?;
            self.lower().is_finalized.store(true, SeqCst);
        }
        Ok(())
    }

    /// Frees the space of an adopted replica that was just deleted, if the import is finalized.
    pub(crate) async fn collect_adopted(&self) -> Result<(), StoreError> {
        // A file that cannot be unlinked must not fail an append. It still counts as held, and the
        // next startup tries again and reports the error.
        let _ = Box::pin(self.unlink_deleted(1)).await;
        self.alive()
    }

    /// Unlinks the files of up to `limit` deleted replicas, most recently deleted first. Does
    /// nothing before finalization. Whatever fails is queued again at the next startup.
    pub(crate) async fn unlink_deleted(&self, limit: usize) -> Result<(), StoreError> {
        let lower = self.lower();
        if !lower.is_finalized.load(SeqCst) {
            return Ok(());
        }
        let mut blocks = {
            let mut garbage = lower.garbage();
            let kept = garbage.replicas.len().saturating_sub(limit);
            garbage.replicas.split_off(kept)
        };
        lower.sort_by_directory(&mut blocks);
        let mut outcome = Ok(());
        for batch in blocks.chunks(UNLINK_BATCH) {
            outcome = outcome.and(self.unlink_batch(batch).await);
        }
        outcome
    }

    async fn unlink_batch(&self, batch: &[Block]) -> Result<(), StoreError> {
        let lower = self.lower();
        self.unlink(batch.iter().flat_map(|it| lower.paths(*it)))
            .await?;
        let bytes = batch.iter().copied().map(bytes_of).sum();
        lower.held_bytes.fetch_sub(bytes, Relaxed);
        let records = batch
            .iter()
            .map(|it| Record::Replica(it.id, Fate::Unlinked));
        self.append_records(records).await
    }

    /// Unlinks the files that never held a usable replica.
    pub(crate) async fn unlink_leftovers(&self) -> Result<(), StoreError> {
        let lower = self.lower();
        let leftovers = std::mem::take(&mut lower.garbage().leftovers);
        if leftovers.is_empty() {
            return Ok(());
        }
        self.unlink(leftovers.iter().map(|it| lower.root.join(&it.path)))
            .await?;
        let bytes = leftovers.iter().map(|it| it.bytes).sum();
        lower.held_bytes.fetch_sub(bytes, Relaxed);
        self.append_records([Record::LeftoversUnlinked]).await
    }

    /// Durably removes files, one at a time so that clients keep their share of the disk. An error
    /// does not fail the volume, because the likely cause is that HDFS's user owns the directory.
    async fn unlink(&self, paths: impl Iterator<Item = PathBuf>) -> Result<(), StoreError> {
        assert!(
            self.lower().is_finalized.load(SeqCst),
            "HDFS's files must stay until the import is finalized"
        );
        self.alive()?;
        let mut dirs = BTreeSet::new();
        let mut outcome: Result<(), DiskError> = Ok(());
        for mut path in paths {
            // Keep going, or every retry would stop at the same file.
            outcome = outcome.and(if_found(self.disk.remove_file(&path).await).map(drop));
            path.pop();
            dirs.insert(path);
        }
        for dir in dirs {
            if_found(self.disk.sync_dir(&dir).await)?;
        }
        outcome.map_err(StoreError::Disk)
    }
}
