//! In-place inode updates.

use super::{Common, InodePage, Kind, NO_CONTENT, Overflow, PageExtras, Record, flags};
use crate::inode::children::Children;
use crate::inode::extras::Extras;
use crate::inode::packed::PackedBlock;
use crate::inode::{BlockList, FileRef, PERMISSION_MASK};
use alloc::boxed::Box;
use alloc::sync::Arc;
use hadal_types::{Block, U48};

/// A mutable reference to an inode.
pub(crate) struct InodeMut<'a> {
    pub(super) page: &'a mut InodePage,
    pub(super) at: usize,
}

impl<'a> InodeMut<'a> {
    fn record(&mut self) -> &mut Record {
        &mut self.page.records[self.at]
    }

    /// Updates this inode's shared attributes without affecting other inodes.
    fn change(&mut self, change: impl FnOnce(&mut Common)) {
        let old = self.record().common;
        let mut new = self.page.common[usize::from(old)];
        change(&mut new);
        if new == self.page.common[usize::from(old)] {
            return;
        }
        // If no other inode uses the old attributes, replace them in place. This ensures that a
        // page never has more attribute sets than inodes.
        let mut others = self.page.records.iter().enumerate();
        let is_sole_user = others.all(|(at, other)| at == self.at || other.common != old);
        if is_sole_user && !self.page.common.contains(&new) {
            self.page.common[usize::from(old)] = new;
            return;
        }
        self.record().common = self.page.intern(new);
        if is_sole_user {
            self.page.release(old);
        }
    }

    /// Sets the ID of the parent directory.
    pub(crate) fn set_parent(&mut self, parent: u64) {
        self.change(|common| common.parent = U48::new(parent));
    }

    /// Sets the permission bits.
    pub(crate) fn set_permission(&mut self, permission: u16) {
        self.change(|common| common.permission = permission & PERMISSION_MASK);
    }

    /// Sets the index of (owner, group) in the owner table.
    pub(crate) fn set_owner(&mut self, owner: u32) {
        self.change(|common| common.owner = owner);
    }

    /// Sets the modification time.
    pub(crate) fn set_modified_ms(&mut self, time_ms: u64) {
        self.record().modified = U48::new(time_ms);
    }

    /// Sets the access time.
    pub(crate) fn set_accessed_ms(&mut self, time_ms: u64) {
        self.record().accessed = U48::new(time_ms);
    }

    /// Sets a directory's weight, modulo 2^48. A weight can be negative in the middle of a batch.
    pub(crate) fn set_weight(&mut self, weight: u64) {
        self.record().set_length(weight & U48::MAX);
    }

    /// Replaces the optional attributes, sharing them with an inode that has equal ones if possible.
    pub(crate) fn set_extras(&mut self, extras: Option<Arc<Extras>>) {
        let count = self.page.records.len();
        let all = &mut self
            .page
            .extras
            .get_or_insert_with(|| Box::new(PageExtras(alloc::vec![None; count])))
            .0;
        let equal = all.iter().rev().find(|other| **other == extras).cloned();
        all[self.at] = equal.unwrap_or(extras);
        if all.iter().all(Option::is_none) {
            self.page.extras = None;
        }
    }

    /// Returns the directory's entries, or `None` if it is empty.
    pub(crate) fn children(self) -> Option<&'a mut Children> {
        let overflow = self.page.records[self.at].overflow()?;
        match &mut self.page.overflow[overflow] {
            Overflow::Children(children) => Some(children),
            Overflow::Blocks(_) => None,
        }
    }

    /// Replaces the directory's entries. `None` empties the directory.
    ///
    /// # Panics
    /// Panics if the inode is a file.
    pub(crate) fn set_children(&mut self, children: Option<Children>) {
        let kind = self.record().kind;
        assert!(
            matches!(kind, Kind::EmptyDirectory | Kind::Directory),
            "only directories have children"
        );
        let weight = self.record().length();
        self.page
            .take_overflow(self.at, Kind::EmptyDirectory, NO_CONTENT);
        if let Some(children) = children {
            let content = self.page.add_overflow(Overflow::Children(children));
            let record = self.record();
            (record.kind, record.content) = (Kind::Directory, content);
        }
        self.set_weight(weight);
    }

    /// Returns a mutable reference to the file, or `None` for a directory.
    pub(crate) fn file(self) -> Option<FileMut<'a>> {
        let kind = self.page.records[self.at].kind;
        let is_dir = matches!(kind, Kind::EmptyDirectory | Kind::Directory);
        (!is_dir).then_some(FileMut(self))
    }
}

impl InodePage {
    /// Returns the kind and content for a file that has exactly one block.
    #[inline(always)]
    pub(super) fn store_only_block(&mut self, block: Block) -> (Kind, PackedBlock) {
        if PackedBlock::fits(block) {
            return (Kind::File, PackedBlock::new(block));
        }
        let blocks = Overflow::Blocks(alloc::vec![block]);
        (Kind::MultiBlockFile, self.add_overflow(blocks))
    }
}

/// A mutable reference to a file.
pub(crate) struct FileMut<'a>(InodeMut<'a>);

impl FileMut<'_> {
    /// Returns a read-only view of the file.
    pub(crate) fn read(&self) -> FileRef<'_> {
        let inode = self.0.page.inode(self.0.at);
        inode.file().expect("a FileMut always refers to a file")
    }

    /// Sets the block size. No block may be larger.
    pub(crate) fn set_block_size(&mut self, bytes: u64) {
        self.0.change(|common| common.block_size = U48::new(bytes));
    }

    /// Sets the replication factor.
    pub(crate) fn set_replication(&mut self, replication: u16) {
        self.0
            .change(|common| common.flags = flags(replication, common.is_open()));
    }

    /// Marks the file as open for write or closed.
    pub(crate) fn set_open(&mut self, is_open: bool) {
        self.0
            .change(|common| common.flags = flags(common.replication(), is_open));
    }

    /// Appends a block.
    pub(crate) fn push_block(&mut self, block: Block) {
        let InodeMut { page, at } = &mut self.0;
        let record = page.records[*at];
        let (kind, content) = match record.kind {
            Kind::File => {
                let blocks = alloc::vec![record.content.get(), block];
                (
                    Kind::MultiBlockFile,
                    page.add_overflow(Overflow::Blocks(blocks)),
                )
            }
            Kind::MultiBlockFile => {
                let overflow = record
                    .overflow()
                    .map(|overflow| &mut page.overflow[overflow]);
                let Some(Overflow::Blocks(blocks)) = overflow else {
                    unreachable!("a multi-block file stores its blocks in the overflow list");
                };
                blocks.push(block);
                return;
            }
            _ => page.store_only_block(block),
        };
        let record = &mut page.records[*at];
        (record.kind, record.content) = (kind, content);
    }

    /// Removes and returns the last block.
    pub(crate) fn pop_block(&mut self) -> Option<Block> {
        let last = self.read().blocks.last()?;
        let InodeMut { page, at } = &mut self.0;
        match page.records[*at].overflow() {
            None => {
                let record = &mut page.records[*at];
                (record.kind, record.content) = (Kind::EmptyFile, NO_CONTENT);
            }
            Some(overflow) => {
                let Overflow::Blocks(blocks) = &mut page.overflow[overflow] else {
                    unreachable!("a multi-block file stores its blocks in the overflow list");
                };
                blocks.pop();
                if blocks.len() * 3 < blocks.capacity() {
                    blocks.shrink_to_fit();
                }
                if blocks.is_empty() {
                    page.take_overflow(*at, Kind::EmptyFile, NO_CONTENT);
                } else if let [only] = blocks[..]
                    && PackedBlock::fits(only)
                {
                    page.take_overflow(*at, Kind::File, PackedBlock::new(only));
                }
            }
        }
        Some(last)
    }

    /// Replaces the last block.
    pub(crate) fn set_last_block(&mut self, block: Block) {
        let InodeMut { page, at } = &mut self.0;
        match page.records[*at].overflow() {
            None => {
                let stored = page.store_only_block(block);
                let record = &mut page.records[*at];
                (record.kind, record.content) = stored;
            }
            Some(overflow) => {
                if let Overflow::Blocks(blocks) = &mut page.overflow[overflow] {
                    blocks.pop();
                    blocks.push(block);
                }
            }
        }
    }

    /// Removes all blocks and returns them.
    pub(crate) fn take_blocks(&mut self) -> BlockList {
        let InodeMut { page, at } = &mut self.0;
        let record = page.records[*at];
        match page.take_overflow(*at, Kind::EmptyFile, NO_CONTENT) {
            Some(Overflow::Blocks(blocks)) => BlockList::Many(blocks),
            _ if record.kind == Kind::File => BlockList::One(record.content.get()),
            _ => BlockList::Empty,
        }
    }
}
