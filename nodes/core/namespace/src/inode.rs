//! Types for creating and reading inodes. `page` stores inodes in memory in a more
//! compact form.

pub mod children;
pub mod extras;
mod packed;
pub(crate) mod page;
pub mod striping;

use alloc::vec::Vec;
use hadal_types::Block;
use packed::PackedBlock;
pub use page::InodeRef;

/// The stored permission bits: rwx for user, group and other, plus the sticky bit (as in HDFS's
/// `FsPermission`).
pub const PERMISSION_MASK: u16 = 0o1777;
/// The sticky bit.
pub const STICKY: u16 = 0o1000;
/// The highest replication factor that an inode can store.
pub const REPLICATION_MAX: u16 = (1 << 15) - 1;

/// A new inode, without its name. Its numbers fit in a [`hadal_types::U48`], except for block IDs.
#[derive(Clone, Debug)]
pub(crate) struct Inode {
    pub(crate) parent: u64,
    pub(crate) modified_ms: u64,
    pub(crate) accessed_ms: u64,
    pub(crate) permission: u16,
    /// Index of (owner, group) in the owner table.
    pub(crate) owner: u32,
    pub(crate) body: Body,
}

/// The part of an inode that depends on its type.
#[derive(Clone, Debug)]
pub(crate) enum Body {
    /// An empty directory.
    Directory,
    /// A regular file.
    File(FileBody),
}

/// The fields specific to files.
#[derive(Clone, Debug)]
pub(crate) struct FileBody {
    pub(crate) block_size: u64,
    /// The replication factor.
    pub(crate) replication: u16,
    /// Whether the file is open for write. The lease table records the holder.
    pub(crate) is_open: bool,
    pub(crate) blocks: BlockList,
}

/// A file's blocks. Most files have exactly one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum BlockList {
    /// No blocks.
    Empty,
    /// A single block, stored inline.
    One(Block),
    /// Blocks stored on the heap.
    Many(Vec<Block>),
}

impl BlockList {
    /// Appends a block.
    #[inline(always)]
    pub(crate) fn push(&mut self, block: Block) {
        match self {
            Self::Empty => *self = Self::One(block),
            Self::One(first) => *self = Self::Many(alloc::vec![*first, block]),
            Self::Many(blocks) => blocks.push(block),
        }
    }

    /// Returns the blocks in file order.
    pub(crate) fn as_slice(&self) -> &[Block] {
        match self {
            Self::Empty => &[],
            Self::One(block) => core::slice::from_ref(block),
            Self::Many(blocks) => blocks,
        }
    }
}

impl Inode {
    /// Creates an inode that has no parent yet.
    pub(crate) fn new(permission: u16, owner: u32, time_ms: u64, body: Body) -> Self {
        Self {
            parent: 0,
            modified_ms: time_ms,
            // As in HDFS, a directory has no access time until a client sets one.
            accessed_ms: if matches!(body, Body::File(_)) {
                time_ms
            } else {
                0
            },
            permission: permission & PERMISSION_MASK,
            owner,
            body,
        }
    }
}

/// A read-only view of a file.
#[derive(Clone, Copy)]
#[allow(missing_docs)]
pub struct FileRef<'a> {
    pub block_size: u64,
    /// The replication factor.
    pub replication: u16,
    /// Whether the file is open for write.
    pub is_open: bool,
    pub blocks: BlocksRef<'a>,
}

impl FileRef<'_> {
    /// Returns the file as a snapshot shows it: closed, at the length that the NameNode knows.
    pub fn captured(self) -> Self {
        let has_empty_tail =
            self.is_open && self.blocks.last().is_some_and(|last| last.length == 0);
        let blocks = match self.blocks {
            BlocksRef::Many([blocks @ .., _]) if has_empty_tail => BlocksRef::Many(blocks),
            _ if has_empty_tail => BlocksRef::Empty,
            blocks => blocks,
        };
        Self {
            is_open: false,
            blocks,
            ..self
        }
    }
}

/// A read-only view of a file's blocks.
#[derive(Clone, Copy)]
pub enum BlocksRef<'a> {
    /// No blocks.
    Empty,
    /// A single block, copied from the inode record.
    One(PackedBlock),
    /// Blocks borrowed from the page.
    Many(&'a [Block]),
}

impl<'a> BlocksRef<'a> {
    /// Returns the number of blocks.
    #[inline]
    pub fn len(self) -> usize {
        match self {
            Self::Empty => 0,
            Self::One(_) => 1,
            Self::Many(blocks) => blocks.len(),
        }
    }

    /// Returns whether the file has no blocks.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the block at index `index`.
    pub(crate) fn get(self, index: usize) -> Option<Block> {
        match self {
            Self::Empty => None,
            Self::One(block) => (index == 0).then(|| block.get()),
            Self::Many(blocks) => blocks.get(index).copied(),
        }
    }

    /// Returns the last block.
    #[inline]
    pub fn last(self) -> Option<Block> {
        self.get(self.len().checked_sub(1)?)
    }

    /// Returns the second-to-last block.
    #[inline]
    pub fn penultimate(self) -> Option<Block> {
        self.get(self.len().checked_sub(2)?)
    }

    /// Iterates over the blocks in file order.
    pub fn iter(self) -> impl Iterator<Item = Block> + 'a {
        (0..self.len()).filter_map(move |index| self.get(index))
    }

    /// Returns the total length of the blocks in bytes.
    pub fn length(self) -> u64 {
        self.iter().map(|block| block.length).sum()
    }
}
