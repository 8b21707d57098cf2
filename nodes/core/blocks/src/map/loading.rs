//! Loads the blocks from an image, optionally on several threads. [`Staged`] collects the blocks
//! for a subset of the files, and [`Sorting`] sorts the blocks in one partition. Neither type
//! shares state with the map. Any partition that is not sorted up front is sorted on first use.

use super::BlockMap;
use super::entry::{Entry, INLINE};
use super::partition::{Counters, Partition};
use crate::status::Status;
use alloc::boxed::Box;
use alloc::vec::Vec;
use hadal_types::{Block, BlockId, BlockState, DigestKey, InodeId, PARTITION_COUNT, mix};

/// Unsorted entries for one partition.
#[derive(Debug, Default)]
pub(crate) struct Piece {
    pub(crate) entries: Vec<Entry>,
    /// Replica locations from the image that did not fit inline. Each pair holds a block key and an
    /// index into the image's storage list.
    pub(crate) overflow: Vec<(u64, u32)>,
}

/// The bookkeeping information for a block that was just loaded.
pub(crate) struct LoadedBlock {
    pub(crate) counters: Counters,
    pub(crate) is_open: bool,
}

impl Piece {
    /// Adds a block. `open` is true for the last block of an open file. All other blocks are
    /// COMPLETE.
    pub(crate) fn push(
        &mut self,
        key: u64,
        block: Block,
        inode: InodeId,
        replication: u16,
        open: bool,
        image_indices: &[u32],
    ) -> LoadedBlock {
        let state = if open {
            BlockState::UnderConstruction
        } else {
            BlockState::Complete
        };
        let mut entry = Entry::new(key, block, inode, replication, state);
        let added = LoadedBlock {
            counters: Counters::of(&entry, 0, (0, usize::from(replication)), 1),
            is_open: !entry.is_complete(),
        };
        let (inline, overflow) = image_indices.split_at(image_indices.len().min(INLINE));
        entry.set_image_indices(inline);
        self.overflow
            .extend(overflow.iter().map(|image_index| (entry.key, *image_index)));
        self.entries.push(entry);
        added
    }

    /// Returns the number of replica locations loaded from the image.
    pub(crate) fn image_indices(&self) -> usize {
        let image_indices = self
            .entries
            .iter()
            .map(|entry| entry.image_indices().count());
        image_indices.sum::<usize>() + self.overflow.len()
    }
}

/// Blocks from an image, grouped by partition.
#[derive(Debug)]
pub struct Staged {
    /// Indexed by partition.
    parts: Vec<StagedPart>,
}

#[derive(Debug, Default)]
struct StagedPart {
    piece: Piece,
    counters: Counters,
    /// The keys of the open blocks.
    open: Vec<u64>,
    newest: u64,
}

impl Staged {
    /// Creates an empty set with capacity for about `blocks` blocks.
    #[must_use]
    pub fn with_room(blocks: usize) -> Self {
        // Keys are evenly distributed, so few partitions exceed the average size by more than an
        // eighth.
        let per_partition = blocks / PARTITION_COUNT;
        let capacity = if blocks == 0 {
            0
        } else {
            per_partition + per_partition / 8 + 8
        };
        let part = || StagedPart {
            piece: Piece {
                entries: Vec::with_capacity(capacity),
                overflow: Vec::new(),
            },
            ..StagedPart::default()
        };
        Self {
            parts: (0..PARTITION_COUNT).map(|_| part()).collect(),
        }
    }

    /// Adds a block. The arguments are the same as for [`crate::BlockManager::load_remembered`].
    pub fn push(
        &mut self,
        block: Block,
        inode: InodeId,
        replication: u16,
        open: bool,
        image_indices: &[u32],
    ) {
        let key = mix(block.id);
        let part = &mut self.parts[(key >> 56) as usize];
        let added = part
            .piece
            .push(key, block, inode, replication, open, image_indices);
        part.counters.add(added.counters);
        if added.is_open {
            part.open.push(key);
        }
        part.newest = part.newest.max(block.id.serial().0);
    }
}

/// A partition that has been taken out of the map to be sorted.
#[derive(Debug)]
pub struct Sorting {
    partition: Box<Partition>,
}

/// A sorted partition that is ready to be returned to the map.
#[derive(Debug)]
pub struct Sorted {
    partition: Box<Partition>,
}

impl Sorting {
    /// Sorts the blocks.
    #[must_use]
    pub fn run(mut self) -> Sorted {
        self.partition.unstage();
        Sorted {
            partition: self.partition,
        }
    }
}

impl BlockMap {
    /// See [`crate::BlockManager::reserve`].
    pub(crate) fn reserve(&mut self, blocks: u64) {
        // Keys are evenly distributed, so few partitions exceed the average size by more than a few
        // percent.
        let per_partition = blocks as usize / PARTITION_COUNT;
        for partition in &mut self.partitions {
            let piece = partition.table.open_piece();
            piece
                .entries
                .reserve_exact(per_partition + per_partition / 32);
        }
    }

    /// See [`crate::BlockManager::load_remembered`].
    pub(crate) fn load_remembered(
        &mut self,
        block: Block,
        inode: InodeId,
        replication: u16,
        open: bool,
        image_indices: &[u32],
    ) {
        let key = mix(block.id);
        let partition = &mut self.partitions[(key >> 56) as usize];
        let added =
            partition
                .table
                .open_piece()
                .push(key, block, inode, replication, open, image_indices);
        let keys = added.is_open.then_some(key);
        partition.note_staged(added.counters, keys, block.id);
        self.totals.add(added.counters);
    }

    /// See [`crate::BlockManager::stage`].
    pub(crate) fn stage(&mut self, staged: Staged) {
        for (partition, part) in self.partitions.iter_mut().zip(staged.parts) {
            if part.piece.entries.is_empty() {
                continue;
            }
            partition.note_staged(part.counters, part.open, BlockId(part.newest));
            partition.table.add_piece(part.piece);
            self.totals.add(part.counters);
        }
    }

    /// See [`crate::BlockManager::take_sorting`].
    pub(crate) fn take_sorting(&mut self, status: &Status) -> Vec<Sorting> {
        let key = DigestKey::new(status.info());
        let staged = self.partitions.iter_mut().enumerate();
        let sorting: Vec<Sorting> = staged
            .filter(|(_, partition)| partition.table.is_staged())
            .map(|(index, partition)| Sorting {
                partition: Box::new(core::mem::replace(partition, Partition::new(index, key))),
            })
            .collect();
        for sorting in &sorting {
            self.totals.subtract(sorting.partition.counters);
        }
        self.partitions_out += sorting.len();
        sorting
    }

    /// See [`crate::BlockManager::handle_sorted`].
    pub(crate) fn handle_sorted(&mut self, sorted: Sorted) {
        let partition = *sorted.partition;
        self.partitions_out = self
            .partitions_out
            .checked_sub(1)
            .expect("a partition was taken out for sorting");
        self.totals.add(partition.counters);
        let index = partition.index;
        self.partitions[index] = partition;
    }
}
