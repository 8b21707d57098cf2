//! File status as reported to clients.

use super::Resolved;
use super::inherited::Inherited;
use crate::inode::page::InodeRef;
use crate::tree::snapshot::Snapshot;
use crate::tree::{Entry, Tree};
use alloc::string::String;
use hadal_proto::client::{FileStatus, OwnFields, PackedListing};
use hadal_proto::storage::StoragePolicy;
use hadal_proto::xattr::LOST_BYTES_XATTR;
use hadal_types::InodeId;

/// Returns the status of a path's target, if it exists.
pub fn target_status(resolved: &Resolved<'_>) -> Option<FileStatus> {
    Some(without_unused_policy(status_in(
        resolved.tree,
        resolved.target()?,
        resolved.snapshot(),
        Inherited::above(resolved),
    )))
}

/// Returns the current status of an inode, without an inherited erasure coding policy or zone.
pub fn inode_status(tree: &Tree, id: InodeId) -> FileStatus {
    let above = Inherited {
        storage_policy: tree.storage_policy(id),
        ..Inherited::default()
    };
    let status = status_in(tree, tree.expect(id), None, above);
    without_unused_policy(status)
}

/// Hides a storage policy that a striped file ignores. As in HDFS, listings still show it.
pub fn without_unused_policy(mut status: FileStatus) -> FileStatus {
    if !status.is_dir && status.ec_policy.is_some() {
        status.storage_policy = status.storage_policy.and_then(StoragePolicy::for_groups);
    }
    status
}

/// Returns the status of an entry that was found in `snapshot`, or in the current tree.
pub fn status_in(
    tree: &Tree,
    entry: Entry<'_>,
    snapshot: Option<&Snapshot>,
    above: Inherited<'_>,
) -> FileStatus {
    let (inode, extras) = (entry.inode, entry.inode.extras());
    let inherited = above.passed_to(entry);
    let as_top = snapshot.filter(|snapshot| snapshot.directory == entry.id);
    let (owner, group) = tree.owner(inode);
    let file = inode.file();
    FileStatus {
        name: String::from(entry.name()),
        inode: entry.id,
        is_dir: inode.is_dir(),
        length: file.map_or(0, |file| file.blocks.length()),
        replication: file.map_or(0, |file| file.replication),
        block_size: file.map_or(0, |file| file.block_size),
        modified_ms: as_top.map_or(inode.modified_ms(), |snapshot| snapshot.modified_ms),
        accessed_ms: inode.accessed_ms(),
        permission: inode.permission(),
        owner: String::from(owner),
        group: String::from(group),
        children: inode.child_count() as u64,
        under_construction: snapshot.is_none() && file.is_some_and(|file| file.is_open),
        has_acl: !extras.acl.is_empty(),
        is_snapshottable: snapshot.is_none()
            && inode.is_dir()
            && tree.snapshots.has_snapshot_dir(entry.id),
        storage_policy: match snapshot {
            // As in HDFS, the top of a snapshot keeps a policy that was set on it.
            Some(_) if as_top.is_some() && extras.storage_policy.is_some() => extras.storage_policy,
            // Snapshots share their blocks, so only the current policy says where the data is.
            Some(_) => tree.storage_policy(entry.id),
            None => inherited.storage_policy,
        },
        ec_policy: inherited.ec_policy(),
        is_encrypted: inherited.zone.is_some(),
        encryption: inherited.encryption(tree, inode),
        version: entry.version(),
        // These need read permission. See `add_digest`.
        digest: None,
        checksum_kind: None,
        has_lost_bytes: extras.has_xattr(LOST_BYTES_XATTR),
        locations: None,
    }
}

/// Completes a status for a caller who may read the file.
pub fn add_digest(status: &mut FileStatus, inode: InodeRef<'_>) {
    if let Some((digest, kind)) = inode.digest() {
        (status.digest, status.checksum_kind) = (Some(digest), kind);
    }
}

/// Builds one page of a listing.
pub struct ListingBuilder<'a> {
    tree: &'a Tree,
    snapshot: Option<&'a Snapshot>,
    above: Inherited<'a>,
    /// The head of the last run, if other entries may join it.
    head: Option<InodeRef<'a>>,
    page: PackedListing,
}

impl<'a> ListingBuilder<'a> {
    /// Starts a page with room for `entries` entries at or directly under `path`.
    pub fn new(path: &Resolved<'a>, entries: usize) -> Self {
        let mut page = PackedListing::default();
        page.tails.reserve(entries.saturating_sub(1));
        Self {
            tree: path.tree,
            snapshot: path.snapshot(),
            above: Inherited::at(path),
            head: None,
            page,
        }
    }

    /// Adds an entry that shares its status with no other, so the caller may change that status.
    pub fn push_alone(&mut self, entry: Entry<'a>) -> &mut FileStatus {
        self.head = None;
        let heads = &mut self.page.heads.entries;
        heads.push(status_in(self.tree, entry, self.snapshot, self.above));
        heads.last_mut().expect("an entry was just added")
    }

    /// Adds an entry, to the last run if possible. Returns its status if no other entry can share it.
    pub fn push(&mut self, entry: Entry<'a>) -> Option<&mut FileStatus> {
        let inode = entry.inode;
        // These are the parts of a status that neither `is_like` nor `OwnFields` covers.
        let may_share = self.snapshot.is_none()
            && match inode.is_dir() {
                true => !self.tree.snapshots.has_snapshot_dir(entry.id),
                false => self.above.zone.is_none() && inode.digest().is_none(),
            };
        if !(may_share && self.head.is_some_and(|head| head.is_like(inode))) {
            self.push_alone(entry);
            self.head = may_share.then_some(inode);
            return self.page.heads.entries.last_mut().filter(|_| !may_share);
        }
        let own = OwnFields {
            inode: entry.id,
            length: inode.file().map_or(0, |file| file.blocks.length()),
            modified_ms: inode.modified_ms(),
            accessed_ms: inode.accessed_ms(),
            children: inode.child_count() as u64,
            version: entry.version(),
        };
        if cfg!(debug_assertions)
            && let Some(mut status) = self.page.heads.entries.last().cloned()
        {
            own.apply(entry.name_bytes(), &mut status);
            assert_eq!(
                status,
                status_in(self.tree, entry, self.snapshot, self.above)
            );
        }
        self.page.extend_run(entry.name_bytes(), own);
        None
    }

    /// Returns the entries as the last page of a directory.
    pub fn finish(self) -> PackedListing {
        self.page
    }
}

/// Builds the status of a virtual directory: `.snapshot`, `/.reserved`, or an entry in
/// `/.reserved`.
pub fn reserved_status(name: &str, permission: u16, group: &str) -> FileStatus {
    FileStatus {
        name: name.into(),
        // HDFS reports an inode ID of -1 for these directories.
        inode: InodeId(u64::MAX),
        is_dir: true,
        length: 0,
        replication: 0,
        block_size: 0,
        modified_ms: 0,
        accessed_ms: 0,
        permission,
        owner: String::new(),
        group: group.into(),
        children: 0,
        under_construction: false,
        locations: None,
        has_acl: false,
        is_snapshottable: false,
        storage_policy: None,
        ec_policy: None,
        is_encrypted: false,
        encryption: None,
        version: None,
        digest: None,
        checksum_kind: None,
        has_lost_bytes: false,
    }
}
