//! The side sections of an image, which record the last known block locations. With these
//! locations, a restarting NameNode needs only a short digest of each DataNode's replicas instead
//! of a full block report.

use super::records::{self, Reader};
use super::{ImageError, Section};
use crate::radix::PAGE_IDS;
use crate::state::View;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_blocks::{BlockManager, REPLICAS_MAX};
use hadal_types::{DatanodeUuid, InodeId, StorageUuid};
use smallvec::SmallVec;

/// Maximum number of storages in an image.
pub(crate) const STORAGES_MAX: usize = 1 << 20;
/// Maximum number of locations per block. Matches the limit in the block map.
const LOCATIONS_MAX: u64 = REPLICAS_MAX as u64;
/// Target chunk size. Chunks are small because building one blocks all other namespace calls.
const CHUNK_BYTES: usize = 32 << 10;
/// Maximum number of inodes and blocks to visit while building one chunk, even if that leaves the
/// chunk below its target size.
const CHUNK_VISITS: usize = 8_192;

/// Reads a DataNode UUID and a storage UUID.
pub(crate) fn read_storage(
    input: &mut Reader<'_>,
) -> Result<(DatanodeUuid, StorageUuid), ImageError> {
    Ok((
        DatanodeUuid(input.fixed_u128()?),
        StorageUuid(input.fixed_u128()?),
    ))
}

/// Returns the ID of the first file in a chunk. The chunk must not be empty.
pub(crate) fn first_file(chunk: &[u8]) -> Result<u64, ImageError> {
    Reader::new(Section::Locations, chunk).number()
}

/// Reads location chunks in lockstep with a walk over the files in the tree.
pub(crate) struct LocationCursor<'a> {
    chunks: core::slice::Iter<'a, Bytes>,
    input: Reader<'a>,
    /// Number of storages in the image.
    storages: usize,
    /// The ID of the file that the current record describes, or `None` at the end of the section.
    file: Option<u64>,
    /// The last file ID read from this chunk. The next ID is a delta from it.
    previous_id: u64,
}

impl<'a> LocationCursor<'a> {
    pub(crate) fn new(chunks: &'a [Bytes], storages: usize) -> Result<Self, ImageError> {
        let mut cursor = Self {
            chunks: chunks.iter(),
            input: Reader::new(Section::Locations, &[]),
            storages,
            file: None,
            previous_id: 0,
        };
        cursor.advance()?;
        Ok(cursor)
    }

    /// Returns whether the next record belongs to `file`. Call this for every file in ID order. If
    /// the next record has a lower ID, it refers to a file that is not in the tree, so the image is
    /// rejected.
    pub(crate) fn is_at_file(&self, file: u64) -> Result<bool, ImageError> {
        match self.file {
            Some(cursor) if cursor < file => Err(self.input.malformed("file")),
            cursor => Ok(cursor == Some(file)),
        }
    }

    /// Replaces the contents of `storage_indices` with the storage indices of the file's next
    /// block.
    pub(crate) fn next_block(&mut self, storage_indices: &mut Vec<u32>) -> Result<(), ImageError> {
        let count = self.input.number()?;
        if count > LOCATIONS_MAX {
            return Err(self.input.malformed("location count"));
        }
        storage_indices.clear();
        for _ in 0..count {
            let index = self.input.number()?;
            if index >= self.storages as u64 {
                return Err(self.input.malformed("storage"));
            }
            storage_indices.push(index as u32);
        }
        Ok(())
    }

    /// Advances to the next file.
    pub(crate) fn advance(&mut self) -> Result<(), ImageError> {
        while self.input.is_empty() {
            let Some(chunk) = self.chunks.next() else {
                self.file = None;
                return Ok(());
            };
            self.input = Reader::new(Section::Locations, chunk);
            self.previous_id = 0;
        }
        let file = self.previous_id.saturating_add(self.input.number()?);
        if self.file.is_some_and(|last| file <= last) {
            return Err(self.input.malformed("file"));
        }
        (self.file, self.previous_id) = (Some(file), file);
        Ok(())
    }

    /// Checks that no locations are left over.
    pub(crate) fn end(&self) -> Result<(), ImageError> {
        match self.file {
            Some(_) => Err(self.input.malformed("file")),
            None => Ok(()),
        }
    }
}

/// Yields the side sections of an image chunk by chunk. The namespace may change between chunks, so
/// a block's locations are looked up when its file is serialized.
pub struct LocationSource {
    view: View,
    storages: Vec<(DatanodeUuid, StorageUuid)>,
    /// Maps each storage in the block map to its index in `storages`.
    storage_indices: Vec<Option<u32>>,
    storages_done: bool,
    next: u64,
}

impl LocationSource {
    /// Creates a source for the block locations of the files in `view`. `blocks` must belong to
    /// the same namespace.
    #[must_use]
    pub fn new(view: View, blocks: &BlockManager) -> Self {
        let (mut storages, mut storage_indices) = (Vec::new(), Vec::new());
        for storage in blocks.storages() {
            let index = storage.filter(|_| storages.len() < STORAGES_MAX);
            storage_indices.push(index.map(|storage| {
                storages.push(storage);
                storages.len() as u32 - 1
            }));
        }
        Self {
            view,
            storages,
            storage_indices,
            storages_done: false,
            next: 0,
        }
    }

    /// Returns the next chunk, or `None` at the end. Each call does a bounded amount of work, so
    /// the chunk may be empty.
    pub fn next_chunk(&mut self, blocks: &BlockManager) -> Option<(Section, Bytes)> {
        let mut out = Vec::with_capacity(CHUNK_BYTES + (1 << 10));
        if !self.storages_done {
            self.storages_done = true;
            for (datanode, storage) in &self.storages {
                out.extend_from_slice(&datanode.0.to_le_bytes());
                out.extend_from_slice(&storage.0.to_le_bytes());
            }
            return Some((Section::Storages, out.into()));
        }
        let (mut previous_id, mut budget, mut ended) = (0, CHUNK_VISITS, true);
        let mut record = Vec::new();
        'pages: while let Some((base, page)) = self.view.tree.next_page(self.next) {
            for (slot, inode) in page.inodes() {
                let id = base + u64::from(slot);
                if id < self.next {
                    continue;
                }
                if budget == 0 || out.len() >= CHUNK_BYTES {
                    ended = false;
                    break 'pages;
                }
                self.next = id + 1;
                budget = budget.saturating_sub(1);
                let is_replicated = inode.extras().ec_policy().is_none();
                let Some(file) = inode.file().filter(|_| is_replicated) else {
                    continue;
                };
                record.clear();
                let mut location_count = 0;
                for block in file
                    .blocks
                    .iter()
                    .chain(self.view.tree.retained_blocks(InodeId(id)))
                {
                    budget = budget.saturating_sub(1);
                    let mut block_locations: SmallVec<[u32; 4]> = SmallVec::new();
                    blocks.for_each_replica(block.id, |storage| {
                        let index = self
                            .storage_indices
                            .get(storage as usize)
                            .copied()
                            .flatten();
                        block_locations.extend(index);
                    });
                    location_count += block_locations.len();
                    records::put(&mut record, block_locations.len() as u64);
                    for index in block_locations {
                        records::put(&mut record, u64::from(index));
                    }
                }
                if location_count > 0 {
                    records::put(&mut out, id - previous_id);
                    previous_id = id;
                    out.extend_from_slice(&record);
                }
            }
            self.next = base + PAGE_IDS;
        }
        (!ended || !out.is_empty()).then(|| (Section::Locations, out.into()))
    }
}
