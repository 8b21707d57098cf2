//! Lists a volume's replicas without opening its store, in order to estimate the cost of an export.

use super::Shape;
use crate::StoreError;
use crate::adopted::{INDEX_COPY_FILE, INDEX_FILE, Index, TOMBSTONES_FILE, Tombstones};
use crate::layout::format::{Found, SlotHeader, SlotLocation, StoredState, newest_header};
use crate::layout::geometry::{PAGE, SlotClass};
use crate::offline::{block_of, read, read_range};
use crate::recovery::index::decode_entry;
use crate::replica::idle::IdleLocation;
use crate::replica::listing::parse_name;
use crate::replica::names::meta_path;
use crate::volume::extent::parse_extent_name;
use crate::volume::lower::{FILE_BYTES_MAX, ensure_not_imported};
use crate::volume::{EXTENTS, REPLICAS, index};
use hadal_env::{Disk, DiskError, File, OpenOptions};
use hadal_types::{Block, BlockId, StorageUuid};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use store_record::file::if_found;

/// An approximation of [`super::Inventory`]. It may list a replica twice, or miss one that changes.
#[derive(Debug)]
pub struct Census {
    /// See [`super::Inventory::adopted`].
    pub adopted: Option<Index>,
    /// The length of an open replica includes preallocated space.
    pub own: Vec<Shape>,
    /// The meta file and length of each replica that was closed without a sync, and is not in the
    /// restart index. Opening the store verifies all of its data, unless it is indexed first.
    pub unsettled: Vec<(PathBuf, u64)>,
}

/// Lists the replicas in a store's directory, which a DataNode may be using. This changes nothing,
/// and reads only the headers that the restart index does not cover.
pub async fn census<D: Disk>(
    disk: &D,
    dir: &Path,
    storage: StorageUuid,
) -> Result<Census, StoreError> {
    let mut scan = Scan::new(disk, dir, storage);
    scan.read_restart_index().await?;
    scan.read_files().await?;
    scan.read_slots().await?;
    Ok(Census {
        adopted: scan.read_adopted().await?,
        own: scan.own,
        unsettled: scan.unsettled,
    })
}

/// Returns the blocks that a store's restart index vouches for. Call this before opening the store,
/// which forgets those whose files are gone.
pub async fn indexed_blocks<D: Disk>(
    disk: &D,
    dir: &Path,
    storage: StorageUuid,
) -> BTreeSet<BlockId> {
    let mut scan = Scan::new(disk, dir, storage);
    // Startup does without an unreadable index too.
    let _ = scan.read_restart_index().await;
    scan.own.iter().map(|it| it.block.id).collect()
}

struct Scan<'a, D> {
    disk: &'a D,
    dir: &'a Path,
    storage: StorageUuid,
    own: Vec<Shape>,
    unsettled: Vec<(PathBuf, u64)>,
    indexed_files: BTreeSet<BlockId>,
    indexed_slots: BTreeSet<(SlotClass, u32, u32)>,
}

impl<'a, D: Disk> Scan<'a, D> {
    fn new(disk: &'a D, dir: &'a Path, storage: StorageUuid) -> Self {
        Self {
            disk,
            dir,
            storage,
            own: Vec::new(),
            unsettled: Vec::new(),
            indexed_files: BTreeSet::new(),
            indexed_slots: BTreeSet::new(),
        }
    }

    async fn open(&self, path: &Path) -> Result<Option<D::File>, DiskError> {
        if_found(self.disk.open(path, OpenOptions::read()).await)
    }

    async fn read_whole(&self, path: &Path) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(file) = self.open(path).await? else {
            return Ok(None);
        };
        let length = file.length().await?.min(FILE_BYTES_MAX);
        read_range(self.disk, &file, 0..length).await.map(Some)
    }

    async fn read_restart_index(&mut self) -> Result<(), StoreError> {
        let path = self.dir.join(REPLICAS).join(index::NAME);
        let bytes = self.read_whole(&path).await?.unwrap_or_default();
        for (replica, _, _) in index::payloads(self.storage, &bytes).filter_map(decode_entry) {
            let (geometry, is_in_file) = match replica.location {
                IdleLocation::Slot {
                    geometry,
                    extent,
                    slot,
                    ..
                } => {
                    self.indexed_slots.insert((extent.0, extent.1, slot));
                    (geometry, false)
                }
                IdleLocation::File(geometry, _) => {
                    self.indexed_files.insert(replica.block.id);
                    (geometry, true)
                }
                IdleLocation::Adopted { .. } => continue,
            };
            self.own.push(Shape {
                block: replica.block,
                is_open: false,
                is_in_file,
                bytes_per_checksum: geometry.bytes_per_checksum as u32,
                writer_crc: geometry.writer_crc,
            });
        }
        Ok(())
    }

    async fn read_files(&mut self) -> Result<(), StoreError> {
        let (dir, mut entries) = (self.dir.join(REPLICAS), Vec::new());
        let is_wanted = |name: &str| {
            parse_name(name)
                .is_some_and(|(id, is_meta)| !is_meta && !self.indexed_files.contains(&id))
        };
        if_found(
            self.disk
                .visit_dir(&dir, is_wanted, |it| entries.push(it))
                .await,
        )?;
        for entry in entries {
            let path = meta_path(&dir.join(&entry.name));
            let Some(meta) = self.open(&path).await? else {
                continue;
            };
            let pages = self.read_header(&meta, 0, 2 * PAGE).await;
            if let Some(header) = pages.and_then(|it| newest_header(&it.as_ref()[..2 * PAGE])) {
                let is_open = header.state != StoredState::Finalized;
                let length = if is_open { entry.length } else { header.length };
                if !is_open && !header.settled {
                    self.unsettled.push((path, length));
                }
                self.own.push(Shape {
                    block: Block {
                        length,
                        ..block_of(&header)
                    },
                    is_open,
                    is_in_file: true,
                    bytes_per_checksum: header.bytes_per_checksum,
                    writer_crc: header.writer_crc,
                });
            }
        }
        Ok(())
    }

    async fn read_slots(&mut self) -> Result<(), StoreError> {
        let dir = self.dir.join(EXTENTS);
        for entry in if_found(self.disk.read_dir(&dir).await)?.unwrap_or_default() {
            if let Some((class, extent)) = parse_extent_name(&entry.name)
                && let Some(file) = self.open(&dir.join(&entry.name)).await?
            {
                for slot in 0..(entry.length / class.slot()) as u32 {
                    if !self.indexed_slots.contains(&(class, extent, slot)) {
                        self.read_slot(&file, class, extent, slot).await;
                    }
                }
            }
        }
        Ok(())
    }

    async fn read_slot(&mut self, file: &D::File, class: SlotClass, extent: u32, slot: u32) {
        let location = SlotLocation {
            storage: self.storage,
            class: class.0,
            extent,
            slot,
        };
        let (offset, bytes) = (u64::from(slot) * class.slot(), class.header());
        if let Some(buf) = self.read_header(file, offset, bytes).await
            && let Found::Valid(header) = SlotHeader::decode(location, &buf.as_ref()[..bytes])
            && header.upgrade.is_none()
        {
            self.own.push(Shape {
                block: header.block(),
                is_open: header.state != StoredState::Finalized,
                is_in_file: false,
                bytes_per_checksum: header.bytes_per_checksum,
                writer_crc: header.writer_crc,
            });
        }
    }

    /// A replica with an unreadable header takes no space: the export reports and omits it.
    async fn read_header(&self, file: &D::File, offset: u64, bytes: usize) -> Option<D::Buf> {
        read(self.disk, file, offset, bytes).await.ok()
    }

    async fn read_index(&self, name: &str) -> Result<Option<Index>, StoreError> {
        let path = self.dir.join(name);
        let Some(bytes) = self.read_whole(&path).await? else {
            return Ok(None);
        };
        let index = Index::decode(&bytes).map_err(|error| StoreError::BadIndex {
            path,
            what: error.0,
        })?;
        Ok(Some(index))
    }

    async fn read_adopted(&self) -> Result<Option<Index>, StoreError> {
        let found = match self.read_index(INDEX_FILE).await {
            Ok(Some(index)) => Some(index),
            first => match self.read_index(INDEX_COPY_FILE).await? {
                None => first?,
                copy => copy,
            },
        };
        let Some(mut index) = found else {
            ensure_not_imported(self.disk, self.dir).await?;
            return Ok(None);
        };
        let log = self.read_whole(&self.dir.join(TOMBSTONES_FILE)).await?;
        let tombstones = Tombstones::decode(&log.unwrap_or_default());
        index
            .replicas
            .retain(|it| !tombstones.contains(it.block().id));
        index.root = index.root_in(self.dir);
        Ok(Some(index))
    }
}
