//! Earlier versions of inodes, which snapshots show.

use super::{InodeMut, InodePage, InodeRef, Kind, PackedKey, PageBuilder};
use crate::inode::extras::Extras;
use crate::inode::{BlockList, Body, FileBody, FileRef, Inode};
use alloc::sync::Arc;
use hadal_proto::object::Digests;
use hadal_types::Block;

/// An inode's attributes and blocks, without its name, parent or entries. It is stored as a page
/// with one inode, so that the same code reads current and saved inodes.
#[derive(Clone)]
pub(crate) struct SavedInode(Arc<InodePage>);

impl SavedInode {
    pub(crate) fn new(
        inode: Inode,
        child_count: u64,
        extras: Option<Arc<Extras>>,
        key: Option<PackedKey>,
        digests: Option<&Digests>,
    ) -> Self {
        let mut builder = PageBuilder::default();
        builder.push(0, inode, b"");
        let mut page = builder.take().expect("the page has one inode");
        let record = &mut page.records[0];
        if record.kind == Kind::EmptyDirectory {
            record.kind = Kind::SavedDirectory;
            record.set_length(child_count);
        }
        let mut saved = InodeMut {
            page: &mut page,
            at: 0,
        };
        saved.set_extras(extras);
        saved.set_key(key);
        saved.set_digests(digests);
        Self(Arc::new(page))
    }

    /// Copies the current state of an inode.
    pub(crate) fn of(inode: InodeRef<'_>) -> Self {
        let body = inode
            .file()
            .map(FileRef::captured)
            .map_or(Body::Directory, |file| {
                let mut blocks = BlockList::Empty;
                file.blocks.iter().for_each(|block| blocks.push(block));
                Body::File(FileBody {
                    block_size: file.block_size,
                    replication: file.replication,
                    is_open: false,
                    blocks,
                })
            });
        let copy = Inode {
            accessed_ms: inode.accessed_ms(),
            ..Inode::new(inode.permission(), inode.owner(), inode.modified_ms(), body)
        };
        Self::new(
            copy,
            inode.child_count() as u64,
            inode.shared_extras().cloned(),
            inode.key().copied(),
            inode.digests(true).as_ref(),
        )
    }

    /// Replaces the last block with `block` if that is a shorter version of the same block.
    pub(crate) fn shorten_to(&mut self, block: Block) {
        let last = self.get().file().and_then(|file| file.blocks.last());
        if last.is_some_and(|last| last.id == block.id && last.length > block.length) {
            let inode = InodeMut {
                page: Arc::make_mut(&mut self.0),
                at: 0,
            };
            inode
                .file()
                .expect("the inode has a block")
                .set_last_block(block);
        }
    }

    pub(crate) fn get(&self) -> InodeRef<'_> {
        self.0.inode(0)
    }
}
