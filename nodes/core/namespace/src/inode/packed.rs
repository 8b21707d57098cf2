//! A compact block representation. Its size matters because a namespace holds a very large number
//! of files, and most have a single block.

use hadal_types::{Block, BlockId, GenerationStamp, U48};

/// A block packed into 18 bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PackedBlock {
    id: U48,
    generation_stamp: U48,
    length: U48,
}

const _: () = assert!(size_of::<PackedBlock>() == 18 && align_of::<PackedBlock>() == 1);

impl PackedBlock {
    /// Returns whether the block's ID is small enough to be packed. Group and legacy IDs never are.
    pub(crate) const fn fits(block: Block) -> bool {
        block.id.0 <= U48::MAX
    }

    pub(crate) const fn new(block: Block) -> Self {
        Self {
            id: U48::new(block.id.0),
            generation_stamp: U48::new(block.generation_stamp.0),
            length: U48::new(block.length),
        }
    }

    pub(crate) const fn get(self) -> Block {
        Block {
            id: BlockId(self.id.get()),
            generation_stamp: GenerationStamp(self.generation_stamp.get()),
            length: self.length.get(),
        }
    }
}
