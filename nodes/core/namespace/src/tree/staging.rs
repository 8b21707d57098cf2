//! Staged files and multipart uploads.
//!
//! A staged file is an inode without a parent. No path, listing or snapshot can reach it, and the
//! rest of the namespace treats it as [detached](Tree::is_detached). It is open until it is
//! published or becomes a part of an upload.

use super::effect::Cleanup;
use super::usage::Amount;
use super::{NO_PARENT, Tree};
use alloc::string::String;
use alloc::sync::Arc;
use core::ops::Bound::{Excluded, Unbounded};
use hadal_proto::key::shown_name;
use hadal_proto::staging::edits::{Purpose, StagedFile, UploadSpec};
use hadal_proto::staging::{PartInfo, Receipt, UploadId};
use hadal_types::{InodeId, Planted};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

/// The approximate bytes of memory for a staged file or an upload, without its strings and lists.
const RECORD_MEMORY: usize = 600;
/// The same for a header or an ACL entry.
const ITEM_MEMORY: usize = 80;

/// A multipart upload that is in progress, or was completed recently.
#[derive(Clone)]
pub struct Upload {
    /// The target, the owner and the options.
    pub spec: Arc<UploadSpec>,
    /// The committed parts, by number.
    pub parts: RedBlackTreeMapSync<u16, PartInfo>,
    /// The number of blocks in those parts.
    pub blocks: usize,
    /// The time of the last change, in milliseconds since the Unix epoch.
    pub changed_ms: u64,
    /// The result, once the upload is complete.
    pub receipt: Option<Receipt>,
}

/// How much one user has staged.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct UserCounts {
    /// The estimated bytes of memory for staged files, parts and uploads, even completed ones.
    pub memory: usize,
    /// Uploads in progress.
    pub uploads: usize,
}

/// The owner or `None`, the target as a key, and the ID.
type IndexEntry = (Option<String>, Arc<str>, UploadId);

/// The staged files and uploads of a tree.
#[derive(Clone, Default)]
pub struct Staging {
    files: RedBlackTreeMapSync<InodeId, StagedFile>,
    uploads: RedBlackTreeMapSync<UploadId, Upload>,
    /// Lists each upload in progress with and without its owner, so that a user's listing never
    /// has to skip those of others.
    index: RedBlackTreeSetSync<IndexEntry>,
    /// The space that staged files take out of each directory's quota.
    reserved: RedBlackTreeMapSync<InodeId, Amount>,
    users: RedBlackTreeMapSync<String, UserCounts>,
    /// The sum of [`UserCounts::memory`].
    pub(super) footprint: usize,
}

impl Staging {
    /// Returns whether there are neither staged files nor uploads.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.uploads.is_empty()
    }

    /// Looks up a staged file.
    #[inline]
    pub fn file(&self, id: InodeId) -> Option<&StagedFile> {
        self.files.get(&id)
    }

    /// Returns the number of staged files, including parts.
    pub fn file_count(&self) -> usize {
        self.files.size()
    }

    /// Returns the path that a file was staged for, unless its upload is gone.
    pub fn target(&self, id: InodeId) -> Option<&str> {
        match &self.file(id)?.purpose {
            Purpose::File { path } => Some(path),
            Purpose::Part { upload } => Some(&self.upload(*upload)?.spec.path),
        }
    }

    /// Looks up an upload.
    pub fn upload(&self, id: UploadId) -> Option<&Upload> {
        self.uploads.get(&id)
    }

    /// Iterates over the uploads with higher IDs, in ID order.
    pub fn uploads_after(&self, id: UploadId) -> impl Iterator<Item = &Upload> {
        self.uploads.range((Excluded(id), Unbounded)).map(|it| it.1)
    }

    /// Iterates in key order over the uploads in progress whose paths start with `prefix`, and that
    /// follow the given path and ID. With an `owner`, includes only that user's.
    pub fn uploads_by_key<'a>(
        &'a self,
        owner: Option<&'a str>,
        prefix: &'a str,
        (path, id): (&str, UploadId),
    ) -> impl Iterator<Item = &'a Upload> + use<'a> {
        let entry = |path: &str, id| -> IndexEntry {
            (owner.map(String::from), Arc::from(&*shown_name(path)), id)
        };
        let start = entry(prefix, UploadId::default()).max(entry(path, id));
        let prefix = shown_name(prefix);
        self.index
            .range((Excluded(start), Unbounded))
            .take_while(move |(user, key, _)| user.as_deref() == owner && key.starts_with(&*prefix))
            .map(|(_, _, id)| &self.uploads[id])
    }

    /// Returns the space that staged files take out of a directory's quota.
    pub fn reserved(&self, directory: InodeId) -> Amount {
        self.reserved.get(&directory).copied().unwrap_or_default()
    }

    /// Returns how much a user has staged.
    pub fn counts_of(&self, user: &str) -> UserCounts {
        self.users.get(user).copied().unwrap_or_default()
    }

    pub(super) fn footprints(&self) -> impl Iterator<Item = (&str, u64)> {
        self.users
            .iter()
            .map(|(user, it)| (user.as_str(), it.memory as u64))
    }

    fn count(&mut self, user: &str, change: impl FnOnce(&mut UserCounts)) {
        let mut counts = self.counts_of(user);
        self.footprint -= counts.memory;
        change(&mut counts);
        self.footprint += counts.memory;
        if counts == UserCounts::default() {
            self.users.remove_mut(user);
        } else {
            self.users.insert_mut(user.into(), counts);
        }
    }

    /// Records a change to an inode's usage, if the inode is staged.
    pub(super) fn charge(&mut self, id: InodeId, change: Amount) {
        for payer in self.files.get(&id).into_iter().flat_map(|it| &it.payers) {
            let total = self.reserved(*payer) + reservation(change);
            if total == Amount::default() {
                self.reserved.remove_mut(payer);
            } else {
                self.reserved.insert_mut(*payer, total);
            }
        }
    }

    /// Adds an upload that has no parts.
    pub(crate) fn add_upload(
        &mut self,
        spec: Arc<UploadSpec>,
        changed_ms: u64,
        receipt: Option<Receipt>,
    ) {
        self.count(&spec.owner, |it| it.memory += upload_memory(&spec));
        if receipt.is_none() {
            self.count(&spec.owner, |it| it.uploads += 1);
            for entry in index_entries(&spec) {
                self.index.insert_mut(entry);
            }
        }
        let upload = Upload {
            spec,
            parts: RedBlackTreeMapSync::default(),
            blocks: 0,
            changed_ms,
            receipt,
        };
        self.uploads.insert_mut(upload.spec.id, upload);
    }

    /// Removes an upload. The caller must publish or delete its parts.
    pub(crate) fn take_upload(&mut self, id: UploadId) -> Upload {
        let upload = self.uploads[&id].clone();
        self.uploads.remove_mut(&id);
        let memory = upload_memory(&upload.spec);
        self.count(&upload.spec.owner, |it| it.memory -= memory);
        if upload.receipt.is_none() {
            self.count(&upload.spec.owner, |it| it.uploads -= 1);
            for entry in index_entries(&upload.spec) {
                self.index.remove_mut(&entry);
            }
        }
        upload
    }
}

fn upload_memory(spec: &UploadSpec) -> usize {
    let headers = spec.metadata.headers.iter();
    let headers = headers.map(|it| ITEM_MEMORY + it.name.len() + it.value.len());
    // The index has a copy of the path.
    RECORD_MEMORY + 2 * spec.path.len() + headers.sum::<usize>()
}

/// Counts only what cannot change while the file is staged.
fn file_memory(tree: &Tree, id: InodeId) -> usize {
    let (entry, file) = (tree.expect(id), &tree.staging.files[&id]);
    let path = match &file.purpose {
        Purpose::File { path } => path.len(),
        Purpose::Part { .. } => 0,
    };
    let acl = entry.inode.extras().acl.iter();
    let acl: usize = acl.map(|it| ITEM_MEMORY + it.name.len()).sum();
    RECORD_MEMORY + entry.name().len() + path + acl
}

fn index_entries(spec: &UploadSpec) -> [IndexEntry; 2] {
    let key = Arc::<str>::from(&*shown_name(&spec.path));
    [None, Some(spec.owner.clone())].map(|owner| (owner, Arc::clone(&key), spec.id))
}

/// Returns the part of a staged file's usage that counts toward quotas. It has no name yet.
pub fn reservation(usage: Amount) -> Amount {
    Amount {
        files: 0,
        length: 0,
        ..usage
    }
}

/// Marks a file that has no parent as staged.
pub(crate) fn add_file(tree: &mut Tree, id: InodeId, file: StagedFile) {
    tree.staging.files.insert_mut(id, file);
    let memory = file_memory(tree, id);
    account(tree, id, tree.own_usage(id).live, |it| it.memory += memory);
}

/// Undoes [`add_file`]. The caller must link or delete the inode.
pub(crate) fn take_file(tree: &mut Tree, id: InodeId) {
    assert!(tree.staging.file(id).is_some(), "inode {id} is not staged");
    let memory = file_memory(tree, id);
    account(tree, id, (-tree.own_usage(id)).live, |it| {
        it.memory -= memory
    });
    tree.staging.files.remove_mut(&id);
}

fn account(tree: &mut Tree, id: InodeId, usage: Amount, count: impl FnOnce(&mut UserCounts)) {
    let owner = tree.owners.get(tree.expect_inode(id).owner());
    tree.staging
        .count(owner.expect("the owner number is in the table").0, count);
    tree.staging.charge(id, usage);
}

/// Deletes every staged file and upload.
pub(crate) fn clear(tree: &mut Tree, cleanup: &mut Cleanup<'_>) {
    for id in core::mem::take(&mut tree.staging).files.keys() {
        tree.discard(*id, cleanup);
    }
}

/// Adds a part to an upload, and returns the file of the part that it replaces.
pub(crate) fn add_part(tree: &mut Tree, id: UploadId, part: PartInfo) -> Option<InodeId> {
    let replaced = tree.staging.uploads[&id]
        .parts
        .get(&part.tag.number)
        .map(|it| it.inode);
    let blocks = |file| tree.expect_file(file).blocks.len();
    let (added, removed) = (blocks(part.inode), replaced.map_or(0, blocks));
    let upload = tree.staging.uploads.get_mut(&id).expect("indexed above");
    upload.blocks = upload.blocks + added - removed;
    upload.changed_ms = upload.changed_ms.max(part.modified_ms);
    upload.parts.insert_mut(part.tag.number, part);
    replaced
}

/// Links a file that is no longer staged into a directory.
pub(crate) fn link(tree: &mut Tree, id: InodeId, parent: InodeId, name: &str) {
    if !tree.expect(id).is_named(name) {
        tree.resize_in_page(id, |page, slot| page.rename(slot, name));
    }
    tree.set_parent(id, parent);
    tree.link(parent, id, name);
    // The inode may be older than a snapshot that must not show it.
    if !Planted::PublishIntoSnapshots.is_on() {
        tree.record_arrival(id, parent);
    }
    tree.charge(parent, tree.own_usage(id));
}

/// Returns whether every staged file is either open or a part of exactly one upload, and whether
/// the reservations and the memory equal a recount.
pub(crate) fn is_consistent(tree: &Tree) -> bool {
    let staging = &tree.staging;
    let mut recount = Staging {
        files: staging.files.clone(),
        ..Staging::default()
    };
    let mut closed = RedBlackTreeSetSync::default();
    for id in staging.files.keys() {
        let inode = tree.inode(id.0).filter(|it| it.parent() == NO_PARENT.0);
        let Some(file) = inode.and_then(|it| it.file()) else {
            return false;
        };
        if !file.is_open {
            closed.insert_mut(*id);
        }
        recount.charge(*id, tree.own_usage(*id).live);
    }
    let files = staging.files.keys().map(|id| file_memory(tree, *id));
    let uploads = staging.uploads.values().map(|it| upload_memory(&it.spec));
    let memory: usize = staging.users.values().map(|it| it.memory).sum();
    let mut parts = staging.uploads.values().flat_map(|it| it.parts.values());
    parts.all(|it| closed.remove_mut(&it.inode))
        && closed.is_empty()
        && recount.reserved == staging.reserved
        && files.chain(uploads).sum::<usize>() == memory
}
