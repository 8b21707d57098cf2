//! A block map entry. There can be hundreds of millions of them, so an entry with up to three
//! replicas takes only 40 bytes.

use crate::datanodes::{Registry, STORAGES_MAX};
use alloc::vec::Vec;
use core::ops::Deref;
use hadal_proto::storage::StoragePolicy;
use hadal_types::{Block, BlockState, GenerationStamp, InodeId, U48, unmix};

/// The number of replicas stored inline in an entry. Any others are stored in a side table.
pub(crate) const INLINE: usize = 3;
/// Maximum number of replicas recorded for one block.
pub const REPLICAS_MAX: u8 = 250;

/// A sentinel replication factor for blocks whose replicas are managed by an erasure coding group.
pub(crate) const MEMBER: u16 = 0;
/// Marks an unused slot in the list stored by [`Entry::set_image_indices`].
const NO_IMAGE_INDEX: u32 = STORAGES_MAX as u32;
const STATE: u8 = 0b0000_0011;
const LEVEL: u8 = 0b0001_1100;
const LEVEL_SHIFT: u8 = 2;
const EXCESS: u8 = 0b0010_0000;
const CORRUPT: u8 = 0b0100_0000;
const PENDING: u8 = 0b1000_0000;
/// The top bit of a replica slot. The first two slots each hold a flag, since `bits` is full.
const FLAGGED: u8 = 0b1000_0000;

/// A block in the map. Data that few blocks need (excess, corrupt, pending and open replicas) lives
/// in the partition's side tables. A flag in the entry marks the blocks that have such data, so
/// that report processing can skip the side tables for all other blocks.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// `mix(id)`, which is the sort key for both the table and block reports.
    pub(crate) key: u64,
    stamp: U48,
    length: U48,
    inode: U48,
    /// The storages that hold a FINALIZED replica with this generation stamp and length, as
    /// little-endian indices in order of arrival.
    replicas: [[u8; 3]; INLINE],
    pub(crate) replication: u16,
    /// A copy of the file's effective storage policy, or `None` if the replicas must not move.
    pub(crate) policy: Option<StoragePolicy>,
    /// The number of replicas, including those spilled to the side table.
    pub(crate) count: u8,
    bits: u8,
}

const _: () = assert!(size_of::<Entry>() == 40);

impl Entry {
    #[inline(always)]
    pub(crate) fn new(
        key: u64,
        block: Block,
        inode: InodeId,
        replication: u16,
        state: BlockState,
    ) -> Self {
        let mut entry = Self {
            key,
            stamp: U48::new(block.generation_stamp.0),
            length: U48::new(block.length),
            inode: U48::new(inode.0),
            replicas: [[0; 3]; INLINE],
            replication,
            policy: Some(StoragePolicy::default()),
            count: 0,
            bits: 0,
        };
        entry.set_state(state);
        entry
    }

    pub(crate) fn block(&self) -> Block {
        Block {
            id: unmix(self.key),
            generation_stamp: GenerationStamp(self.stamp()),
            length: self.length.get(),
        }
    }

    /// The block's generation stamp.
    pub(crate) fn stamp(&self) -> u64 {
        self.stamp.get()
    }

    /// The file that the block belongs to.
    pub(crate) fn inode(&self) -> InodeId {
        InodeId(self.inode.get())
    }

    /// Moves the block to another file (for Concat).
    pub(crate) fn set_inode(&mut self, inode: InodeId) {
        self.inode = U48::new(inode.0);
    }

    /// Copies the generation stamp and length from `block`.
    pub(crate) fn set_block(&mut self, block: &Block) {
        self.stamp = U48::new(block.generation_stamp.0);
        self.length = U48::new(block.length);
    }

    pub(crate) fn state(&self) -> BlockState {
        match self.bits & STATE {
            0 => BlockState::Complete,
            1 => BlockState::Committed,
            2 => BlockState::UnderRecovery,
            _ => BlockState::UnderConstruction,
        }
    }

    pub(crate) fn set_state(&mut self, state: BlockState) {
        let state = match state {
            BlockState::Complete => 0,
            BlockState::Committed => 1,
            BlockState::UnderRecovery => 2,
            BlockState::UnderConstruction => 3,
        };
        self.bits = (self.bits & !STATE) | state;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.length.get() == 0
    }

    /// See [`MEMBER`].
    pub(crate) fn is_member(&self) -> bool {
        self.replication == MEMBER
    }

    /// The number of replicas that the block should have.
    pub(crate) fn target(&self) -> usize {
        self.replication.max(1).into()
    }

    /// The number of replicas that the block needs to count as safe.
    pub(crate) fn minimum(&self, min_replication: u16) -> usize {
        if self.is_member() {
            1
        } else {
            min_replication.into()
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.bits & STATE == 0
    }

    /// Returns whether the block is committed or complete, meaning that its generation stamp and
    /// length are final.
    pub(crate) fn is_final(&self) -> bool {
        self.bits & STATE <= 1
    }

    /// The replication queue that the block is in, if any.
    pub(crate) fn level(&self) -> Option<usize> {
        let level = (self.bits & LEVEL) >> LEVEL_SHIFT;
        (level > 0).then(|| usize::from(level) - 1)
    }

    pub(crate) fn set_level(&mut self, level: Option<usize>) {
        let level = level.map_or(0, |level| level as u8 + 1);
        self.bits = (self.bits & !LEVEL) | (level << LEVEL_SHIFT);
    }

    pub(crate) fn has_excess(&self) -> bool {
        self.bits & EXCESS != 0
    }

    pub(crate) fn set_excess(&mut self, on: bool) {
        self.set(EXCESS, on);
    }

    pub(crate) fn has_corrupt(&self) -> bool {
        self.bits & CORRUPT != 0
    }

    pub(crate) fn set_corrupt(&mut self, on: bool) {
        self.set(CORRUPT, on);
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.bits & PENDING != 0
    }

    pub(crate) fn set_pending(&mut self, on: bool) {
        self.set(PENDING, on);
    }

    /// Returns whether the block is COMPLETE and has no side table data, in which case a report can
    /// add a replica without further checks.
    pub(crate) fn is_plain(&self) -> bool {
        self.bits == 0
    }

    /// Uses the inline replica slots to store the replica locations loaded from the image. Each
    /// location is an index into the image's storage list. The slots are free because an entry has
    /// no replicas until it is sorted into the table.
    #[inline(always)]
    pub(crate) fn set_image_indices(&mut self, image_indices: &[u32]) {
        assert!(
            self.count == 0,
            "an entry with replicas cannot store remembered locations"
        );
        for at in 0..INLINE {
            self.set_replica(at, image_indices.get(at).copied().unwrap_or(NO_IMAGE_INDEX));
        }
    }

    /// Returns the replica locations that were loaded from the image into this entry.
    pub(crate) fn image_indices(&self) -> impl Iterator<Item = u32> + Clone {
        let image_indices = self.replicas.iter().map(|image_index| unpack(*image_index));
        image_indices.take_while(|image_index| *image_index != NO_IMAGE_INDEX)
    }

    /// Appends a copy to `entries`. `push` would copy it through the stack, and reading it back from
    /// there stalls until earlier stores that missed the cache have completed.
    #[inline(always)]
    pub(super) fn append_to(&self, entries: &mut Vec<Self>) {
        entries.extend_from_slice(core::slice::from_ref(self));
    }

    /// Clears the locations loaded from the image so that the slots can hold replicas.
    pub(crate) fn clear_image_indices(&mut self) {
        self.replicas = [[0; 3]; INLINE];
    }

    fn set(&mut self, bit: u8, on: bool) {
        if on {
            self.bits |= bit;
        } else {
            self.bits &= !bit;
        }
    }

    /// The inline replicas.
    pub(crate) fn inline(&self) -> Inline {
        Inline {
            storages: [
                unpack(self.replicas[0]),
                unpack(self.replicas[1]),
                unpack(self.replicas[2]),
            ],
            count: usize::from(self.count).min(INLINE),
        }
    }

    /// Returns whether any inline replica satisfies `test`. Unlike [`Self::inline`], this unpacks
    /// only the slots that are in use.
    #[inline(always)]
    pub(super) fn any_inline(&self, test: impl Fn(u32) -> bool) -> bool {
        let used = self.replicas.iter().take(self.count.into());
        used.copied().map(unpack).any(test)
    }

    /// Stores a storage index in inline slot `at`.
    #[inline(always)]
    pub(crate) fn set_replica(&mut self, at: usize, storage: u32) {
        let [a, b, c, d] = storage.to_le_bytes();
        assert!(d == 0 && c < FLAGGED, "a storage index must fit in 23 bits");
        self.replicas[at] = [a, b, c | self.replicas[at][2] & FLAGGED];
    }

    /// Returns whether an active NameNode may have work to do for this block; see `flags.rs`.
    pub(super) fn is_flagged(&self) -> bool {
        self.replicas[0][2] & FLAGGED != 0
    }

    /// Only the table may call this, because it counts the flags.
    pub(super) fn toggle_flag(&mut self) {
        self.replicas[0][2] ^= FLAGGED;
    }

    /// Returns whether the block counts toward [`crate::ZoneExposure`].
    pub(super) fn is_exposed(&self) -> bool {
        self.replicas[1][2] & FLAGGED != 0
    }

    /// Only the table may call this, because it counts the exposed blocks.
    pub(super) fn toggle_exposed(&mut self) {
        self.replicas[1][2] ^= FLAGGED;
    }

    pub(crate) fn matches(&self, block: &Block) -> bool {
        self.stamp() == block.generation_stamp.0 && self.length.get() == block.length
    }

    /// Returns the policy for repairing or trimming a block that has replicas on `storages`.
    pub(crate) fn repair_policy(&self, nodes: &Registry, storages: &[u32]) -> StoragePolicy {
        self.policy
            .unwrap_or_else(|| nodes.fallback_policy(storages.iter().copied()))
    }
}

/// The storages that hold an entry's inline replicas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Inline {
    storages: [u32; INLINE],
    count: usize,
}

impl Deref for Inline {
    type Target = [u32];

    fn deref(&self) -> &[u32] {
        &self.storages[..self.count]
    }
}

fn unpack([a, b, c]: [u8; 3]) -> u32 {
    u32::from_le_bytes([a, b, c & !FLAGGED, 0])
}
