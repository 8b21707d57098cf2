//! Loads the blocks from an image, optionally on several threads. [`Staged`] collects the blocks
//! for a subset of the files, and [`Sorting`] sorts the blocks in one partition. Neither type
//! shares state with the map. Whatever is not sorted up front is sorted on the map's first use.

use super::BlockMap;
use super::entry::{Entry, INLINE, MEMBER};
use super::merge::partition_keys;
use super::partition::{Counters, Partition};
use super::remembered::Location;
use crate::status::Status;
use alloc::boxed::Box;
use alloc::vec::Vec;
use hadal_proto::erasure::{BlockGroup, EcPolicy};
use hadal_proto::storage::StoragePolicy;
use hadal_types::{Block, BlockId, BlockState, DigestKey, InodeId, PARTITION_COUNT, mix};

/// How many entries or locations are collected before they are moved to scattered addresses. Only
/// a short loop lets the processor overlap the cache misses.
const SCATTER_BATCH: usize = 256;

/// Unsorted entries.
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
    #[inline(always)]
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
        for image_index in overflow {
            self.overflow.push((key, *image_index));
        }
        self.entries.push(entry);
        added
    }

    /// Iterates over the image indices of all locations.
    pub(crate) fn image_indices(&self) -> impl Iterator<Item = u32> {
        let inline = self.entries.iter().flat_map(Entry::image_indices);
        inline.chain(self.overflow.iter().map(|it| it.1))
    }
}

/// Blocks from an image, grouped by partition.
#[derive(Debug)]
pub struct Staged {
    /// Indexed by partition.
    parts: Vec<StagedPart>,
    /// The entries that are not in `parts` or `locations` yet.
    batch: Piece,
    /// The striped groups, and whether each is under construction.
    pub(crate) striped: Vec<(Block, EcPolicy, bool)>,
    policy: Option<StoragePolicy>,
    locations: Counts,
}

/// How often each image index occurs, up to the highest one.
#[derive(Debug, Default)]
struct Counts(Vec<u32>);

impl Counts {
    #[inline(always)]
    fn add(&mut self, image_index: u32) {
        let at = image_index as usize;
        if self.0.len() <= at {
            self.0.resize(at + 1, 0);
        }
        self.0[at] += 1;
    }

    fn add_piece(&mut self, piece: &Piece) {
        for entry in &piece.entries {
            for image_index in entry.image_indices() {
                self.add(image_index);
            }
        }
        for (_, image_index) in &piece.overflow {
            self.add(*image_index);
        }
    }
}

#[derive(Debug, Default)]
struct StagedPart {
    piece: Piece,
    counters: Counters,
    /// The keys of the open blocks.
    open: Vec<u64>,
    has_policies: bool,
}

impl Staged {
    /// Creates an empty set with capacity for about `blocks` blocks.
    #[must_use]
    pub fn with_room(blocks: usize) -> Self {
        // Keys are evenly distributed, so few partitions exceed the average size by more than three
        // standard deviations.
        let per_partition = blocks / PARTITION_COUNT;
        let capacity = if blocks == 0 {
            0
        } else {
            per_partition + 3 * per_partition.isqrt() + 8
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
            batch: Piece::default(),
            striped: Vec::new(),
            locations: Counts::default(),
            policy: Some(StoragePolicy::default()),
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
        let added = self
            .batch
            .push(key, block, inode, replication, open, image_indices);
        part.counters.add(added.counters);
        if added.is_open {
            part.open.push(key);
        }
        // A striped group's policy is in its first member.
        if self.policy != Some(StoragePolicy::default())
            && block.id.split().is_none_or(|(_, index)| index == 0)
            && let Some(entry) = self.batch.entries.last_mut()
        {
            entry.policy = self.policy;
            part.has_policies = true;
        }
        if self.batch.entries.len() >= SCATTER_BATCH {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.locations.add_piece(&self.batch);
        for entry in &self.batch.entries {
            entry.append_to(&mut self.parts[(entry.key >> 56) as usize].piece.entries);
        }
        self.batch.entries.clear();
        for (key, image_index) in self.batch.overflow.drain(..) {
            let piece = &mut self.parts[(key >> 56) as usize].piece;
            piece.overflow.push((key, image_index));
        }
    }

    /// Sets the storage policy of the blocks that are added from now on. See
    /// [`crate::BlockManager::set_storage_policy`].
    pub fn set_policy(&mut self, policy: Option<StoragePolicy>) {
        self.policy = policy;
    }

    /// Adds a block of a striped file. Use [`Self::remember`] for the locations of its members.
    pub fn push_striped(&mut self, block: Block, policy: EcPolicy, inode: InodeId, open: bool) {
        let layout = BlockGroup::striped(block, policy);
        for member in (0..policy.width()).map(|index| layout.member(index)) {
            // A complete group has no entries for its empty members, unless all of them are empty.
            if open || block.length == 0 || member.length > 0 {
                self.push(member, inode, MEMBER, open, &[]);
            }
        }
        self.striped.push((block, policy, open));
    }

    /// Adds locations for a member of a group, whose entry may be created later.
    pub fn remember(&mut self, block: BlockId, image_indices: &[u32]) {
        let key = mix(block);
        let overflow = &mut self.parts[(key >> 56) as usize].piece.overflow;
        overflow.extend(image_indices.iter().map(|it| (key, *it)));
        image_indices.iter().for_each(|it| self.locations.add(*it));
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
    /// The remembered locations, by image index and then by key.
    locations: Vec<Location>,
    /// Where the locations of each image index start and end.
    spans: Vec<(u32, u32)>,
}

impl Sorting {
    /// Sorts the blocks.
    #[must_use]
    pub fn run(mut self) -> Sorted {
        // Appending locations one by one to tens of thousands of lists would miss the cache every
        // time, and on the thread that collects all partitions. So group them here.
        let mut counts = Counts::default();
        for piece in self.partition.table.pieces() {
            counts.add_piece(piece);
        }
        let (mut spans, mut total) = (Vec::with_capacity(counts.0.len()), 0_u32);
        for count in counts.0 {
            spans.push((total, total));
            total += count;
        }
        let mut locations = alloc::vec![Location::default(); total as usize];
        let mut batch = Vec::with_capacity(SCATTER_BATCH);
        // An image could list a storage twice for the same block.
        let (mut key, mut seen) = (0, Vec::new());
        self.partition.unstage(|location, image_index| {
            if core::mem::replace(&mut key, location.key) != key {
                seen.clear();
            }
            if seen.iter().all(|it: &u32| *it != image_index) {
                seen.push(image_index);
                batch.push((location, image_index));
                if batch.len() >= SCATTER_BATCH {
                    scatter(&mut batch, &mut spans, &mut locations);
                }
            }
        });
        scatter(&mut batch, &mut spans, &mut locations);
        Sorted {
            partition: self.partition,
            locations,
            spans,
        }
    }
}

/// Moves each location in `batch` to the end of the span for its image index.
fn scatter(batch: &mut Vec<(Location, u32)>, spans: &mut [(u32, u32)], locations: &mut [Location]) {
    let mut positions = [0_u32; SCATTER_BATCH];
    for (at, (_, image_index)) in batch.iter().enumerate() {
        let (_, end) = &mut spans[*image_index as usize];
        positions[at] = *end;
        *end += 1;
    }
    for ((location, _), position) in batch.iter().zip(&positions) {
        locations[*position as usize] = *location;
    }
    batch.clear();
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
        partition.note_staged(added.counters, keys);
        self.is_staged = true;
        self.totals.add(added.counters);
    }

    /// See [`crate::BlockManager::stage`].
    pub(crate) fn stage(&mut self, mut staged: Staged) {
        staged.flush();
        self.add_lists(staged.locations.0.len());
        for (list, count) in self.remembered.iter_mut().zip(staged.locations.0) {
            list.staged += count as usize;
        }
        for (partition, part) in self.partitions.iter_mut().zip(staged.parts) {
            if part.piece.entries.is_empty() && part.piece.overflow.is_empty() {
                continue;
            }
            partition.note_staged(part.counters, part.open);
            partition.has_policies |= part.has_policies;
            self.is_staged = true;
            partition.table.add_piece(part.piece);
            self.totals.add(part.counters);
        }
    }

    /// See [`crate::BlockManager::take_sorting`].
    pub(crate) fn take_sorting(&mut self, status: &Status) -> Vec<Sorting> {
        if !core::mem::take(&mut self.is_staged) {
            return Vec::new();
        }
        // Size the lists exactly, because they add to the peak of the NameNode's memory use.
        for list in &mut self.remembered {
            list.keys.reserve_exact(core::mem::take(&mut list.staged));
        }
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
        if self.is_in_use {
            // The lists must not change once reports may have referred to their positions.
            return;
        }
        self.add_lists(sorted.spans.len());
        // The partitions usually return in order, so the lists need not even be read.
        let is_in_order = index >= self.remembered_end;
        self.remembered_end = self.remembered_end.max(index + 1);
        for (list, (start, end)) in self.remembered.iter_mut().zip(sorted.spans) {
            let new = &sorted.locations[start as usize..end as usize];
            if is_in_order {
                list.keys.extend_from_slice(new);
            } else if !new.is_empty() {
                let positions = list.positions(partition_keys(index));
                list.keys.splice(positions, new.iter().copied());
            }
        }
    }

    /// Makes sure that the first `count` image indices have a list.
    fn add_lists(&mut self, count: usize) {
        let count = count.max(self.remembered.len());
        self.remembered.resize_with(count, Default::default);
    }

    /// Sorts any blocks that are still staged. Call this before changing the map.
    pub(super) fn finish_loading(&mut self, status: &Status) {
        assert!(
            self.partitions_out == 0,
            "partitions are still being sorted"
        );
        if self.is_staged {
            for sorting in self.take_sorting(status) {
                self.handle_sorted(sorting.run());
            }
        }
        self.is_in_use = !self.remembered.is_empty();
    }
}
