//! The inode tree. Only [`crate::apply`] modifies it.

use crate::children::Children;
use crate::inode::{Body, Inode};
use crate::inode_page::{InodeMut, InodePage, InodeRef, text};
use crate::owners::Owners;
use crate::path_hints::PathHints;
use crate::radix::{Radix, slot};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_proto::client::PATH_DEPTH_MAX;
use hadal_types::InodeId;
use smallvec::SmallVec;

/// Inode and block counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) directories: u64,
    pub(crate) files: u64,
    pub(crate) blocks: u64,
}

impl Counts {
    pub(crate) fn add(&mut self, other: Self) {
        self.directories += other.directories;
        self.files += other.files;
        self.blocks += other.blocks;
    }
}

/// All inodes in the namespace. Cloning creates a copy-on-write snapshot.
#[derive(Clone, Default)]
pub(crate) struct Tree {
    inodes: Radix<InodePage>,
    owners: Arc<Owners>,
    /// Deleted directories whose contents have not been reclaimed yet. They are unreachable by
    /// path, and their parent is 0.
    detached: BTreeSet<u64>,
    /// Totals for the whole tree, including the contents of detached directories.
    pub(crate) counts: Counts,
    /// The lookup cache used by [`crate::path::Resolved`].
    pub(crate) hints: Arc<PathHints>,
}

/// An inode with its ID and name.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(crate) id: InodeId,
    pub(crate) inode: InodeRef<'a>,
    name: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Returns the name. UTF-8 validation is deferred to this call because most callers never need
    /// the name.
    pub(crate) fn name(self) -> &'a str {
        text(self.name)
    }

    pub(crate) fn is_named(self, name: &str) -> bool {
        // Names are short, so a plain loop is faster than calling `memcmp`.
        self.name.len() == name.len() && self.name.iter().zip(name.bytes()).all(|(a, b)| *a == b)
    }
}

impl Tree {
    /// Creates a tree that contains only the root directory.
    pub(crate) fn with_root(owner: &str, group: &str, permission: u16, time_ms: u64) -> Self {
        let mut tree = Self::default();
        let owner = tree.intern(owner, group);
        let root = Inode::new(permission, owner, time_ms, Body::Directory);
        tree.place(InodeId::ROOT, "", root);
        tree
    }

    /// Looks up an inode and its name by ID.
    pub(crate) fn get(&self, id: InodeId) -> Option<Entry<'_>> {
        let (inode, name) = self.inodes.page(id.0)?.raw(slot(id.0))?;
        Some(Entry { id, inode, name })
    }

    /// Looks up an inode by ID, without its name.
    pub(crate) fn inode(&self, id: u64) -> Option<InodeRef<'_>> {
        self.inodes.page(id)?.inode_at(slot(id))
    }

    /// Returns the root directory.
    pub(crate) fn root(&self) -> Entry<'_> {
        self.get(InodeId::ROOT).expect("the root always exists")
    }

    /// Returns a mutable reference to an inode.
    ///
    /// # Panics
    /// Panics if the inode does not exist, which indicates an invalid edit.
    pub(crate) fn get_mut(&mut self, id: InodeId) -> InodeMut<'_> {
        self.inodes
            .page_mut(id.0)
            .and_then(|page| page.get_mut(slot(id.0)))
            .unwrap_or_else(|| panic!("inode {id} does not exist"))
    }

    fn name_bytes(&self, id: u64) -> &[u8] {
        self.inodes
            .page(id)
            .and_then(|page| page.name(slot(id)))
            .expect("every directory entry has an inode")
    }

    /// Looks up a directory entry by name.
    pub(crate) fn child(&self, directory: InodeRef<'_>, name: &str) -> Option<Entry<'_>> {
        let name_of = |id| {
            let page = self.inodes.page(id);
            let name = page.and_then(|page| page.name_with_prefetch(slot(id)));
            name.expect("every directory entry has an inode")
        };
        let id = directory.children()?.get(name.as_bytes(), name_of)?;
        self.get(InodeId(id))
    }

    /// Returns the number of directory entries that sort after `name`, and an iterator over them in
    /// name order.
    pub(crate) fn children_after<'a>(
        &'a self,
        directory: InodeRef<'a>,
        name: &str,
    ) -> (usize, impl Iterator<Item = Entry<'a>> + 'a) {
        let found = directory.children().map(|children| {
            let place = match children.find(name.as_bytes(), |id| self.name_bytes(id)) {
                Ok((place, _)) | Err(place) => place,
            };
            (children, place)
        });
        let remaining = found.map_or(0, |(children, place)| {
            children.len() - children.before(place)
        });
        // If an entry called `name` exists, the position points at it, so skip it.
        let skip = usize::from(!name.is_empty() && self.child(directory, name).is_some());
        let entries = found
            .into_iter()
            .flat_map(|(children, place)| children.from(place))
            .skip(skip)
            .map(|id| {
                self.get(InodeId(id))
                    .expect("every directory entry has an inode")
            });
        (remaining - skip, entries)
    }

    /// Iterates over a directory's entries in name order.
    pub(crate) fn children<'a>(
        &'a self,
        directory: InodeRef<'a>,
    ) -> impl Iterator<Item = Entry<'a>> + 'a {
        directory
            .children()
            .into_iter()
            .flat_map(Children::iter)
            .map(|id| {
                self.get(InodeId(id))
                    .expect("every directory entry has an inode")
            })
    }

    /// Returns an inode's owner and group.
    pub(crate) fn owner(&self, inode: InodeRef<'_>) -> (&str, &str) {
        self.owners
            .get(inode.owner())
            .expect("the owner number is in the table")
    }

    /// Returns the number assigned to an (owner, group) pair, adding the pair if it is new.
    pub(crate) fn intern(&mut self, owner: &str, group: &str) -> u32 {
        match self.owners.find(owner, group) {
            Some(number) => number,
            None => Arc::make_mut(&mut self.owners).add(owner, group),
        }
    }

    /// Returns the owner table.
    pub(crate) fn owners(&self) -> &Owners {
        &self.owners
    }

    /// Stores an inode without linking it into its parent. Used for the root and when loading an
    /// image.
    pub(crate) fn place(&mut self, id: InodeId, name: &str, inode: Inode) {
        match &inode.body {
            Body::Directory => self.counts.directories += 1,
            Body::File(file) => {
                self.counts.files += 1;
                self.counts.blocks += file.blocks.as_slice().len() as u64;
            }
        }
        self.inodes
            .page_or_default(id.0)
            .insert(slot(id.0), inode, name);
    }

    /// Stores the inode page that covers `id`, merging it into the existing page if there is one.
    /// Used when loading an image. The caller must update [`Self::counts`].
    pub(crate) fn insert_page(&mut self, id: InodeId, page: Arc<InodePage>) {
        match self.inodes.page_mut(id.0) {
            None => self.inodes.set_page(id.0, page),
            Some(before) => before.append(&page),
        }
    }

    /// Returns the page that holds `id`.
    pub(crate) fn page(&self, id: u64) -> Option<&InodePage> {
        self.inodes.page(id)
    }

    /// Sets all of a directory's entries at once. Used when loading an image.
    pub(crate) fn set_children(&mut self, directory: InodeId, entries: Children) {
        self.get_mut(directory).set_children(Some(entries));
    }

    /// Adds an inode under `parent`.
    ///
    /// # Panics
    /// Panics if the parent is not a directory or if the name or ID is already in use, which
    /// indicates an invalid edit.
    pub(crate) fn insert(&mut self, parent: InodeId, id: InodeId, name: &str, mut inode: Inode) {
        assert!(self.inode(id.0).is_none(), "inode {id} already exists");
        inode.parent = parent.0;
        self.place(id, name, inode);
        self.link(parent, id, name);
    }

    /// Links an inode into a directory.
    fn link(&mut self, parent: InodeId, id: InodeId, name: &str) {
        let directory = self
            .get(parent)
            .unwrap_or_else(|| panic!("parent inode {parent} does not exist"));
        assert!(
            directory.inode.is_dir(),
            "parent inode {parent} is not a directory"
        );
        let place = directory.inode.children().map(|children| {
            match children.find(name.as_bytes(), |id| self.name_bytes(id)) {
                Err(place) => place,
                Ok((_, other)) => panic!("cannot link inode {id} as {name} in {parent}: the name is already used by {other}"),
            }
        });
        let mut directory = self.get_mut(parent);
        match place {
            Some(place) => {
                let children = directory
                    .children()
                    .expect("the position was found in a non-empty directory");
                children.insert(place, id.0, name.as_bytes());
            }
            None => directory.set_children(Some(Children::one(id.0, name.as_bytes()))),
        }
    }

    /// Unlinks an inode from its directory without removing the inode itself. Returns the
    /// directory's ID.
    fn unlink(&mut self, id: InodeId) -> InodeId {
        let entry = self
            .get(id)
            .unwrap_or_else(|| panic!("inode {id} does not exist"));
        assert!(id != InodeId::ROOT, "the root has no parent");
        let parent = InodeId(entry.inode.parent());
        let directory = self.get(parent).expect("the parent exists");
        let (place, found) = directory
            .inode
            .children()
            .and_then(|children| children.find(entry.name, |id| self.name_bytes(id)).ok())
            .expect("the parent lists its child");
        assert!(
            found == id.0,
            "the parent's entry refers to a different inode"
        );
        let list = self.get_mut(parent).children();
        let list = list.expect("the parent contains the child");
        list.remove(place);
        if list.len() == 0 {
            self.get_mut(parent).set_children(None);
        }
        parent
    }

    /// Moves an inode to a new parent and name, which must not be in use. Returns the old parent.
    pub(crate) fn rename(&mut self, id: InodeId, to_parent: InodeId, to_name: &str) -> InodeId {
        assert!(
            !self.is_within(to_parent, id),
            "cannot move inode {id} into its own subtree"
        );
        let from_parent = self.unlink(id);
        self.inodes
            .page_mut(id.0)
            .expect("checked by unlink")
            .rename(slot(id.0), to_name);
        self.get_mut(id).set_parent(to_parent.0);
        self.link(to_parent, id, to_name);
        from_parent
    }

    /// Removes an inode and its descendants, calling `on_remove` for each one. Returns the old
    /// parent.
    pub(crate) fn remove(
        &mut self,
        id: InodeId,
        on_remove: impl FnMut(InodeId, InodeRef<'_>),
    ) -> InodeId {
        let parent = self.unlink(id);
        self.remove_subtree(id.0, &mut { u64::MAX }, usize::MAX, on_remove);
        parent
    }

    /// Unlinks a directory, leaving its subtree for [`Self::reclaim`] to remove later. Returns the
    /// old parent.
    pub(crate) fn detach(&mut self, id: InodeId) -> InodeId {
        let parent = self.unlink(id);
        self.get_mut(id).set_parent(0);
        self.detached.insert(id.0);
        parent
    }

    /// Removes detached subtrees, stopping early once the number of inodes and blocks freed reaches
    /// `limit`. Calls `on_remove` for each inode.
    pub(crate) fn reclaim(&mut self, limit: u64, mut on_remove: impl FnMut(InodeId, InodeRef<'_>)) {
        let mut remaining = limit;
        while let Some(top) = self.detached.first().copied() {
            if !self.remove_subtree(top, &mut remaining, 2 * PATH_DEPTH_MAX, &mut on_remove) {
                return;
            }
            self.detached.remove(&top);
        }
    }

    /// Returns the deleted directories that are waiting for [`Self::reclaim`].
    pub(crate) fn detached(&self) -> &BTreeSet<u64> {
        &self.detached
    }

    /// Restores the set of detached directories from an image.
    ///
    /// # Errors
    /// Returns the first ID that is not a valid detached directory.
    pub(crate) fn set_detached(&mut self, detached: BTreeSet<u64>) -> Result<(), InodeId> {
        let is_detached_root = |id: &u64| {
            let inode = self.inode(*id);
            *id != InodeId::ROOT.0 && inode.is_some_and(|it| it.is_dir() && it.parent() == 0)
        };
        if let Some(invalid) = detached.iter().find(|id| !is_detached_root(id)) {
            return Err(InodeId(*invalid));
        }
        self.detached = detached;
        Ok(())
    }

    /// Removes an unlinked inode and its descendants bottom-up, starting with the last entries.
    /// Each inode and each block uses one unit of `remaining`. Returns `false` if the subtree was
    /// not removed completely.
    ///
    /// Every call has to descend from the subtree's root again, and renames can make the tree
    /// arbitrarily deep. To bound that cost, the descent stops at `depth_max` and detaches the
    /// lower half of the path as a separate subtree.
    fn remove_subtree(
        &mut self,
        top: u64,
        remaining: &mut u64,
        depth_max: usize,
        mut on_remove: impl FnMut(InodeId, InodeRef<'_>),
    ) -> bool {
        // The current chain of directories, outermost first. Each is the last entry of its parent.
        let mut path: SmallVec<[u64; 8]> = SmallVec::from_slice(&[top]);
        let mut last_ids = Vec::new();
        while let Some(current) = path.last().copied() {
            if *remaining == 0 {
                return false;
            }
            if path.len() > depth_max {
                self.detach(InodeId(path[depth_max / 2]));
                return false;
            }
            let inode = self
                .inode(current)
                .expect("every directory entry has an inode");
            let Some(children) = inode.children() else {
                self.remove_leaf(current, remaining, &mut on_remove);
                path.pop();
                if let Some(parent) = path.last() {
                    self.drop_last(*parent, 1);
                }
                continue;
            };
            last_ids.clear();
            last_ids.extend(children.last_ids());
            let mut removed_count = 0;
            for id in last_ids.iter().rev() {
                let child = self.inode(*id).expect("every directory entry has an inode");
                if child.child_count() > 0 {
                    path.push(*id);
                    break;
                }
                if *remaining == 0 {
                    break;
                }
                self.remove_leaf(*id, remaining, &mut on_remove);
                removed_count += 1;
            }
            self.drop_last(current, removed_count);
        }
        true
    }

    /// Removes an inode that has no children. Does not update its parent's entries.
    fn remove_leaf(
        &mut self,
        id: u64,
        remaining: &mut u64,
        on_remove: &mut impl FnMut(InodeId, InodeRef<'_>),
    ) {
        let page = self
            .inodes
            .page_mut(id)
            .expect("the caller checked that the inode exists");
        let (inode, _) = page
            .raw(slot(id))
            .expect("the caller checked that the inode exists");
        let mut blocks = 0;
        match inode.file() {
            None => self.counts.directories -= 1,
            Some(file) => {
                blocks = file.blocks.len() as u64;
                self.counts.files -= 1;
                self.counts.blocks -= blocks;
            }
        }
        on_remove(InodeId(id), inode);
        *remaining = remaining.saturating_sub(1 + blocks);
        page.remove(slot(id));
        self.inodes.prune(id);
    }

    /// Removes the last `count` entries of a directory.
    fn drop_last(&mut self, directory: u64, count: usize) {
        if count == 0 {
            return;
        }
        let directory = InodeId(directory);
        let children = self.get_mut(directory).children();
        let children = children.expect("the directory has at least `count` entries");
        children.drop_last(count);
        if children.len() == 0 {
            self.get_mut(directory).set_children(None);
        }
    }

    /// Returns the inode page that covers `id`, or else the next existing page, along with the
    /// page's first ID.
    pub(crate) fn next_page(&self, id: u64) -> Option<(u64, &InodePage)> {
        self.inodes.next_page(id)
    }

    /// Iterates over all inodes in ID order.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let mut from = Some(0);
        core::iter::from_fn(move || {
            let (base, page) = self.next_page(from?)?;
            from = base.checked_add(crate::radix::PAGE_IDS);
            Some((base, page))
        })
        .flat_map(|(base, page)| {
            page.iter().map(move |(slot, inode, name)| Entry {
                id: InodeId(base + u64::from(slot)),
                inode,
                name: name.as_bytes(),
            })
        })
    }

    /// Computes the tree's heap usage in bytes by walking it. Excludes allocator overhead.
    pub(crate) fn heap_bytes(&self) -> usize {
        let mut total = 0;
        let mut from = Some(0);
        while let Some((base, page)) = from.and_then(|from| self.next_page(from)) {
            let children = page.inodes().filter_map(|(_, inode)| inode.children());
            total += page_bytes(page) + children.map(Children::heap_bytes).sum::<usize>();
            from = base.checked_add(crate::radix::PAGE_IDS);
        }
        total
    }

    /// Estimates [`Self::heap_bytes`] by sampling a few hundred pages, which is cheap for a tree of
    /// any size. `last` is the last allocated inode ID.
    pub(crate) fn estimate_heap_bytes(&self, last: InodeId) -> u64 {
        let (mut bytes, mut sampled_inodes, mut from) = (0, 0, 0);
        let step = (last.0 / SAMPLED_PAGES).max(crate::radix::PAGE_IDS);
        while let Some((base, page)) = self.next_page(from) {
            bytes += page_bytes(page) as u64;
            sampled_inodes += page.inodes().count() as u64;
            from = base.saturating_add(step);
        }
        let inodes = self.counts.directories + self.counts.files;
        let extrapolated =
            u128::from(bytes) * u128::from(inodes) / u128::from(sampled_inodes.max(1));
        // Add the memory used by directory entries. Directory sizes vary too much for sampling, so
        // assume one 8-byte entry per inode.
        u64::try_from(extrapolated)
            .unwrap_or(u64::MAX)
            .saturating_add(8 * inodes)
    }
}

/// Number of pages sampled for an estimate.
const SAMPLED_PAGES: u64 = 512;

/// Returns a page's heap usage in bytes, including the pointer to it.
fn page_bytes(page: &InodePage) -> usize {
    page.heap_bytes() + size_of::<usize>()
}
