//! Inodes in a plain form, for tools that only read a namespace: the offline image viewer.

use crate::image::Loaded;
use crate::inode::FileRef;
use crate::state::View;
use crate::tree::Entry;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::{Block, BlockId, ClientId, GenerationStamp, InodeId};

/// A file or directory of a [`View`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InodeView<'a> {
    /// Its id.
    pub id: InodeId,
    /// The directory it is in; 0 for the root.
    pub parent: InodeId,
    /// Its name there; empty for the root.
    pub name: &'a str,
    /// Permission bits and the sticky bit.
    pub permission: u16,
    /// Owner.
    pub owner: &'a str,
    /// Group.
    pub group: &'a str,
    /// Modification time, in milliseconds since 1970.
    pub modified_ms: u64,
    /// Access time, in milliseconds since 1970.
    pub accessed_ms: u64,
    /// The fields of a file; `None` for a directory.
    pub file: Option<FileView>,
}

/// The fields that only a file has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileView {
    /// Number of replicas wanted.
    pub replication: u16,
    /// Bytes per block.
    pub block_size: u64,
    /// Its blocks in order.
    pub blocks: Vec<Block>,
    /// The client that has it open for write.
    pub holder: Option<ClientId>,
}

impl FileView {
    /// Its length in bytes. An open file may be longer than the namespace knows.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.blocks.iter().map(|block| block.length).sum()
    }
}

/// The highest ids handed out so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastIds {
    /// Highest inode id.
    pub inode: InodeId,
    /// Highest block id.
    pub block: BlockId,
    /// Highest generation stamp.
    pub generation_stamp: GenerationStamp,
}

impl Loaded {
    /// A view of the loaded namespace.
    #[must_use]
    pub fn view(&self) -> View {
        self.state.view()
    }
}

impl View {
    /// The highest ids handed out.
    #[must_use]
    pub fn last_ids(&self) -> LastIds {
        LastIds {
            inode: self.counters.inode,
            block: self.counters.block,
            generation_stamp: self.counters.generation_stamp,
        }
    }

    /// Number of inodes, without deleted ones that wait for their removal.
    #[must_use]
    pub fn inode_count(&self) -> u64 {
        if self.tree.detached().is_empty() {
            return self.tree.counts.directories + self.tree.counts.files;
        }
        self.inodes().count() as u64
    }

    /// All inodes in the order of their ids, without deleted ones that wait for their removal.
    pub fn inodes(&self) -> impl Iterator<Item = InodeView<'_>> {
        let entries = self.tree.entries();
        let all_there = self.tree.detached().is_empty();
        entries
            .filter(move |entry| all_there || self.tree.is_within(entry.id, InodeId::ROOT))
            .map(move |entry| self.inode_view(entry))
    }

    /// The entries of a directory in name order; none if it is not a directory.
    pub fn children(&self, directory: InodeId) -> impl Iterator<Item = InodeId> + '_ {
        let here = self.tree.get(directory).into_iter();
        here.flat_map(move |entry| self.tree.children(entry.inode))
            .map(|child| child.id)
    }

    /// The absolute path of an inode.
    #[must_use]
    pub fn path_of(&self, inode: InodeId) -> String {
        self.tree.whole_path_of(inode)
    }

    fn inode_view<'a>(&'a self, entry: Entry<'a>) -> InodeView<'a> {
        let inode = entry.inode;
        let (owner, group) = self.tree.owner(inode);
        let file = |file: FileRef<'_>| FileView {
            replication: file.replication,
            block_size: file.block_size,
            blocks: file.blocks.iter().collect(),
            holder: self.open.get(entry.id.0).map(|lease| lease.holder),
        };
        InodeView {
            id: entry.id,
            parent: InodeId(inode.parent()),
            name: entry.name(),
            permission: inode.permission(),
            owner,
            group,
            modified_ms: inode.modified_ms(),
            accessed_ms: inode.accessed_ms(),
            file: inode.file().map(file),
        }
    }
}
