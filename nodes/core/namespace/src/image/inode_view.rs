//! A plain representation of inodes for read-only tools such as the offline image viewer.

use super::Loaded;
use crate::inode::FileRef;
use crate::inode::extras::Extras;
use crate::state::View;
use crate::tree::Entry;
use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::client::XAttr;
use hadal_types::{Block, BlockId, ClientId, GenerationStamp, InodeId};

/// A file or directory in a [`View`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InodeView<'a> {
    /// The inode ID, which is never reused.
    pub id: InodeId,
    /// The ID of the parent directory, or 0 for the root.
    pub parent: InodeId,
    /// The name within the parent directory. Empty for the root.
    pub name: &'a str,
    /// Permission bits and the sticky bit.
    pub permission: u16,
    /// The name of the owning user.
    pub owner: &'a str,
    /// The name of the owning group.
    pub group: &'a str,
    /// Modification time, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
    /// Access time, in milliseconds since the Unix epoch.
    pub accessed_ms: u64,
    /// The file-specific fields, or `None` for a directory.
    pub file: Option<FileView>,
    /// The ACL, extended attributes, storage policy and quotas.
    pub extras: &'a Extras,
    /// The extended attributes as clients see them, including those for encryption.
    pub xattrs: Cow<'a, [XAttr]>,
}

/// A snapshot in a [`View`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotView<'a> {
    /// Snapshots are numbered from 0 in order of creation.
    pub id: u32,
    /// The snapshottable directory.
    pub directory: InodeId,
    /// The name under the directory's `.snapshot`.
    pub name: &'a str,
    /// When the snapshot was created or last renamed, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
}

/// The fields specific to files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileView {
    /// The replication factor.
    pub replication: u16,
    /// The block size in bytes.
    pub block_size: u64,
    /// The blocks, in file order.
    pub blocks: Vec<Block>,
    /// The lease holder, if the file is open for write.
    pub holder: Option<ClientId>,
}

impl FileView {
    /// Returns the file's length in bytes. An open file may be longer than the length recorded in
    /// the namespace.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.blocks.iter().map(|block| block.length).sum()
    }
}

/// The highest IDs allocated so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastIds {
    /// Highest inode ID.
    pub inode: InodeId,
    /// Highest block ID.
    pub block: BlockId,
    /// Highest generation stamp.
    pub generation_stamp: GenerationStamp,
}

impl Loaded {
    /// Returns a view of the loaded namespace.
    #[must_use]
    pub fn view(&self) -> View {
        self.state.view()
    }
}

impl View {
    /// Returns the highest IDs allocated so far.
    #[must_use]
    pub fn last_ids(&self) -> LastIds {
        LastIds {
            inode: self.counters.inode,
            block: self.counters.block,
            generation_stamp: self.counters.generation_stamp,
        }
    }

    /// Returns the number of inodes, excluding deleted ones.
    #[must_use]
    pub fn inode_count(&self) -> u64 {
        if !self.tree.has_deleted() {
            return self.tree.counts.directories + self.tree.counts.files;
        }
        self.inodes().count() as u64
    }

    /// Iterates over all inodes in ID order, skipping deleted ones.
    pub fn inodes(&self) -> impl Iterator<Item = InodeView<'_>> {
        let entries = self.tree.entries();
        let none_detached = !self.tree.has_deleted();
        entries
            .filter(move |entry| none_detached || self.tree.is_within(entry.id, InodeId::ROOT))
            .map(move |entry| self.inode_view(entry))
    }

    /// Iterates over a directory's entries in name order. Yields nothing if the inode is not a
    /// directory.
    pub fn children(&self, directory: InodeId) -> impl Iterator<Item = InodeId> + '_ {
        let found = self.tree.get(directory).into_iter();
        found
            .flat_map(move |entry| self.tree.children(entry.inode))
            .map(|child| child.id)
    }

    /// Returns the absolute path of an inode.
    #[must_use]
    pub fn path_of(&self, inode: InodeId) -> String {
        self.tree.full_path_of(inode)
    }

    /// Iterates over every block, including those of snapshots and those not reclaimed yet.
    pub fn blocks(&self) -> impl Iterator<Item = Block> {
        self.tree
            .entries()
            .flat_map(|entry| self.tree.owned_blocks(entry.id))
    }

    /// Returns whether deleted directories or snapshots are still being reclaimed.
    #[must_use]
    pub fn has_garbage(&self) -> bool {
        self.tree.has_garbage()
    }

    /// Iterates over the directories that allow snapshots, in ID order.
    pub fn snapshottable_directories(&self) -> impl Iterator<Item = InodeId> {
        self.tree.snapshots.directories()
    }

    /// Returns the ID that the next snapshot will get.
    #[must_use]
    pub fn next_snapshot_id(&self) -> u32 {
        self.tree.snapshots.next_id
    }

    /// Iterates over all snapshots, oldest first.
    pub fn snapshots(&self) -> impl Iterator<Item = SnapshotView<'_>> {
        self.tree.snapshots.all().map(|it| SnapshotView {
            id: it.id,
            directory: it.directory,
            name: &it.name,
            modified_ms: it.modified_ms,
        })
    }

    /// Iterates depth-first over the inodes in a snapshot, along with their absolute paths.
    pub fn snapshot_inodes(&self, id: u32) -> impl Iterator<Item = (String, InodeView<'_>)> {
        let (tree, snapshot) = (&self.tree, self.tree.snapshots.get(id));
        let mut todo = Vec::from_iter(snapshot.map(|it| (it.directory, tree.top_of(it))));
        core::iter::from_fn(move || {
            let (parent, entry) = todo.pop()?;
            let siblings = todo.len();
            todo.extend(
                tree.names_in(entry.id, "", snapshot)
                    .filter_map(|(_, child)| Some((entry.id, child?))),
            );
            todo[siblings..].reverse();
            let mut view = InodeView {
                parent,
                ..self.inode_view(entry)
            };
            if let Some((view, file)) = view.file.as_mut().zip(entry.inode.file()) {
                let blocks = file.captured().blocks.iter().enumerate();
                view.blocks = blocks
                    .map(|(index, it)| tree.readable_block(entry.id, index, it))
                    .collect();
                view.holder = None;
            }
            if parent == entry.id {
                view.modified_ms = snapshot?.modified_ms;
            }
            Some((tree.path_in(entry.id, snapshot), view))
        })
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
            extras: inode.extras(),
            xattrs: self.tree.xattrs_of(inode),
        }
    }
}
