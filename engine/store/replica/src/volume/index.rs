//! The restart index, which saves startup from reading the headers of idle replicas.
//!
//! The index is an array of independent *entries*, shared by all shards. It keeps one invariant:
//! **a valid entry describes a durable replica exactly.** An entry is written in the background,
//! after its replica has become durable, and is durably erased before the replica changes. Startup
//! inspects every slot and file that has no entry, so any part of the index may be lost. A log
//! would not have this property, because losing a later record would revive an earlier one.
//!
//! An entry takes [`ENTRY`] bytes: a little-endian CRC32C, then a payload padded with zeros (see
//! `recovery::index`). The checksum covers [`MAGIC`], the storage UUID (16 bytes, little-endian),
//! the entry's number (4 bytes, likewise) and the padded payload.

use super::Volume;
use super::group_sync::GroupSync;
use crate::StoreError;
use crate::layout::geometry::PAGE;
use futures_util::lock::Mutex as AsyncMutex;
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::{Planted, StorageUuid};
use parking_lot::{Mutex, MutexGuard};
use std::cell::OnceCell;
use std::path::PathBuf;
use store_record::checksum::{crc32c, crc32c_append};
use store_record::file::if_found;

/// The name in the `replicas` directory. A release that does not maintain the index durably removes
/// all `del_` files before it changes any replica, so a downgrade cannot leave a stale index.
pub(crate) const NAME: &str = "del_index";
/// Change this whenever the payload changes. Other releases then erase the entries.
const MAGIC: &[u8] = b"HADALRX2";
/// Divides a sector, so that an entry cannot be torn.
const ENTRY: usize = 128;
const CRC: usize = 4;
/// The file grows, and is read, this many bytes at a time.
const STEP: usize = if cfg!(test) { 1 << 10 } else { 256 << 10 };
const STEP_ENTRIES: u32 = (STEP / ENTRY) as u32;

/// The allocation of entries, which all shards share.
#[derive(Debug, Default)]
pub(crate) struct SharedIndex(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// The number of entries in the file.
    count: u32,
    /// The blank entries to use next, highest first.
    blank: Vec<u32>,
    /// The blank entries that wait until there are enough of them to share pages.
    erased: Vec<u32>,
    /// Set if this process has given up the index.
    is_abandoned: bool,
}

/// A shard's handle to the file.
pub(crate) struct IndexHandle<D: Disk> {
    file: OnceCell<D::File>,
    sync: GroupSync,
    /// Locked while entries are being added. Stays `true` if that was canceled.
    adding: AsyncMutex<bool>,
}

impl<D: Disk> Default for IndexHandle<D> {
    fn default() -> Self {
        Self {
            file: OnceCell::new(),
            sync: GroupSync::default(),
            adding: AsyncMutex::new(false),
        }
    }
}

fn checksum(storage: StorageUuid, number: u32, payload: &[u8]) -> [u8; CRC] {
    let parts: [&[u8]; 3] = [&storage.0.to_le_bytes(), &number.to_le_bytes(), payload];
    parts
        .into_iter()
        .fold(crc32c(MAGIC), crc32c_append)
        .to_le_bytes()
}

/// Returns a blank entry if the payload does not fit.
fn encode(storage: StorageUuid, number: u32, payload: &[u8]) -> [u8; ENTRY] {
    let mut entry = [0; ENTRY];
    let (crc, padded) = entry.split_at_mut(CRC);
    if let Some(start) = padded.get_mut(..payload.len()) {
        start.copy_from_slice(payload);
        crc.copy_from_slice(&checksum(storage, number, padded));
    }
    entry
}

/// Returns the payload of a valid entry.
fn decode(storage: StorageUuid, number: u32, entry: &[u8]) -> Option<&[u8]> {
    let (crc, payload) = entry.split_first_chunk::<CRC>()?;
    (entry.len() == ENTRY && *crc == checksum(storage, number, payload)).then_some(payload)
}

/// Iterates over the payloads of the valid entries in a copy of the file.
pub(crate) fn payloads(storage: StorageUuid, file: &[u8]) -> impl Iterator<Item = &[u8]> {
    (0..)
        .zip(file.chunks(ENTRY))
        .filter_map(move |(number, entry)| decode(storage, number, entry))
}

fn offset(number: u32) -> u64 {
    u64::from(number) * ENTRY as u64
}

/// The restart index of a volume.
pub(crate) struct Index<'a, D: Disk>(pub(crate) &'a Volume<D>);

impl<D: Disk> Index<'_, D> {
    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.shared.index.0.lock()
    }

    fn path(&self) -> PathBuf {
        self.0.replicas_dir().join(NAME)
    }

    async fn file(&self) -> Result<&D::File, StoreError> {
        let volume = self.0;
        if let Some(file) = volume.index.file.get() {
            return Ok(file);
        }
        let file = volume.check(volume.disk.open(&self.path(), OpenOptions::create()).await)?;
        Ok(volume.index.file.get_or_init(|| file))
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.entries().is_abandoned
    }

    /// Returns whether replicas should be added.
    pub(crate) fn is_wanted(&self) -> bool {
        let (shared, min) = (&self.0.shared, self.0.options.index_replicas_min);
        let is_large = shared.listed() >= min || shared.used() >> 20 >= min as u64;
        let entries = self.entries();
        !entries.is_abandoned && (is_large || entries.count > 0)
    }

    /// Passes the number and payload of each valid entry to `accept`, and durably erases all
    /// entries but the accepted ones.
    ///
    /// # Errors
    /// No error fails the volume, but the caller must forget the entries and call [`Self::remove`].
    pub(crate) async fn load(
        &self,
        mut accept: impl FnMut(u32, &[u8]) -> bool,
    ) -> Result<(), StoreError> {
        let volume = self.0;
        let file = match volume.disk.open(&self.path(), OpenOptions::write()).await {
            Err(error) if error.is_not_found() => return Ok(()),
            other => other?,
        };
        let mut found = Entries::default();
        loop {
            let (start, blank_before) = (offset(found.count), found.blank.len());
            let (read, mut buf) = file
                .read_at(volume.disk.buf(STEP).await, 0..STEP, start)
                .await;
            let read = read?;
            for entry in buf.as_mut()[..read].chunks_mut(ENTRY) {
                let number = found.count;
                if !decode(volume.storage, number, entry).is_some_and(|it| accept(number, it)) {
                    entry.fill(0);
                    found.blank.push(number);
                }
                found.count += 1;
            }
            // Write even the entries that look blank. After a failed sync, the page cache can show
            // an erasure that will never reach the device.
            if found.blank.len() > blank_before {
                file.write_at(buf, 0..read, start).await.0?;
            }
            if read < STEP {
                break;
            }
        }
        file.sync_data().await?;
        found.blank.reverse();
        *self.entries() = found;
        Ok(())
    }

    /// Durably removes the file.
    pub(crate) async fn remove(&self) -> Result<(), StoreError> {
        let volume = self.0;
        volume.check(if_found(volume.disk.remove_file(&self.path()).await))?;
        volume.sync_replicas_dir().await?;
        let mut entries = self.entries();
        *entries = Entries {
            is_abandoned: entries.is_abandoned,
            ..Entries::default()
        };
        Ok(())
    }

    /// Takes `count` blank entries, extending the file if necessary.
    async fn allocate(&self, count: usize) -> Result<Vec<u32>, StoreError> {
        let file = self.file().await?;
        loop {
            let added = {
                let entries = &mut *self.entries();
                if entries.blank.len() < count && entries.erased.len() > entries.count as usize / 4
                {
                    entries.blank.append(&mut entries.erased);
                    entries.blank.sort_unstable_by(|a, b| b.cmp(a));
                }
                if let Some(kept) = entries.blank.len().checked_sub(count) {
                    return Ok(entries.blank.split_off(kept));
                }
                entries.count..entries.count + STEP_ENTRIES
            };
            // Reserve the space, so that entries can be erased on a full disk.
            match file.reserve(offset(added.start), STEP as u64).await {
                Err(error) if error.is_unsupported() => {}
                other => self.0.check(other)?,
            }
            if added.start == 0 {
                self.0.sync_replicas_dir().await?;
            }
            let mut entries = self.entries();
            // Another shard may have added the same entries meanwhile.
            if entries.count == added.start {
                entries.count = added.end;
                entries.blank.splice(..0, added.rev());
            }
        }
    }

    /// Adds up to `count` entries, without syncing them. `assign` records an entry's number in a
    /// replica and returns the payload, or returns `None` to leave the entry blank.
    pub(crate) async fn add(
        &self,
        count: usize,
        mut assign: impl FnMut(u32) -> Option<Vec<u8>>,
    ) -> Result<(), StoreError> {
        let numbers = self.allocate(count).await?;
        let mut is_adding = self.0.index.adding.lock().await;
        // The file is open by now, so any later removal also removes these entries.
        if *is_adding || self.entries().is_abandoned {
            return self.abandon().await;
        }
        let mut added = Vec::new();
        for number in numbers.into_iter().rev() {
            match assign(number) {
                Some(payload) => added.push((number, encode(self.0.storage, number, &payload))),
                None => self.entries().erased.push(number),
            }
        }
        *is_adding = true;
        let written = self.write(&added).await;
        *is_adding = false;
        written
    }

    async fn write(&self, entries: &[(u32, [u8; ENTRY])]) -> Result<(), StoreError> {
        let (volume, file) = (self.0, self.file().await?);
        // Single pages have a reserve in the buffer pool, so busy writers cannot hold this up.
        for run in
            entries.chunk_by(|a, b| a.0 + 1 == b.0 && !offset(b.0).is_multiple_of(PAGE as u64))
        {
            let mut buf = volume.disk.buf(PAGE).await;
            for (target, (_, entry)) in buf.as_mut().chunks_mut(ENTRY).zip(run) {
                target.copy_from_slice(entry);
            }
            volume.alive()?;
            volume.check(
                file.write_at(buf, 0..run.len() * ENTRY, offset(run[0].0))
                    .await
                    .0,
            )?;
        }
        Ok(())
    }

    /// Makes completed writes durable. Concurrent callers share a flush.
    pub(crate) async fn sync(&self) -> Result<(), StoreError> {
        let file = self.file().await?;
        self.0.sync_file(&self.0.index.sync, file).await
    }

    /// Durably erases entries. On success, the caller must forget their numbers.
    pub(crate) async fn erase(&self, numbers: &[u32]) -> Result<(), StoreError> {
        if numbers.is_empty() {
            return Ok(());
        }
        // The write that adds an entry must not overtake the one that erases it.
        let was_canceled = *self.0.index.adding.lock().await;
        if was_canceled || self.entries().is_abandoned {
            return self.abandon().await;
        }
        let blanks: Vec<_> = numbers.iter().map(|number| (*number, [0; ENTRY])).collect();
        match self.write(&blanks).await {
            // A copy-on-write file system needs space even for this, but deletions must still work.
            Err(StoreError::OutOfSpace { .. }) => return self.abandon().await,
            other => other?,
        }
        if !Planted::SkipIndexSync.is_on() {
            self.sync().await?;
        }
        // Another shard may have unlinked the file, though not yet durably, before this one opened
        // it.
        if self.entries().is_abandoned {
            return self.abandon().await;
        }
        self.entries().erased.extend(numbers);
        Ok(())
    }

    /// Does without an index until the next startup.
    async fn abandon(&self) -> Result<(), StoreError> {
        self.entries().is_abandoned = true;
        self.remove().await
    }
}
