//! The inode tree. Only [`crate::state::State::apply`] modifies it.

pub mod access_keys;
pub mod ancestors;
pub mod buckets;
pub mod dependencies;
pub mod ec_policies;
pub mod effect;
mod encryption;
pub mod footprint;
pub mod groups;
pub mod node_records;
mod owners;
mod path_hints;
mod removal;
pub mod retired;
pub mod snapshot;
pub mod staging;
pub mod tokens;
pub mod usage;

use crate::inode::children::{Children, Position};
use crate::inode::extras::{Extras, NO_EXTRAS};
use crate::inode::page::{FileMut, InodeMut, InodePage, InodeRef, text};
use crate::inode::{Body, FileRef, Inode};
use crate::radix::{Radix, slot};
use access_keys::AccessKeys;
use alloc::sync::Arc;
use alloc::vec::Vec;
use buckets::Buckets;
use dependencies::{Dependencies, Part};
use ec_policies::EcPolicies;
use effect::Effect;
use encryption::KeyVersions;
use footprint::{Charge, Ledger};
use groups::Groups;
use hadal_proto::erasure::EcPolicy;
use hadal_proto::import::{HdfsNode, ImportInfo};
use hadal_proto::object::{
    Digests, ETag, FileVersion, HEADER_XATTR_PREFIX, Header, ObjectMetadata,
};
use hadal_proto::sharing::UserShares;
use hadal_types::{InodeId, Planted};
use node_records::NodeRecords;
use owners::Owners;
use path_hints::PathHints;
use retired::Retired;
use rpds::RedBlackTreeSetSync;
use snapshot::Snapshots;
use staging::Staging;
use tokens::TokenTable;
use usage::{Amount, Usage, UsageCounters};

/// The parent of the root, of detached directories and of staged or retired inodes.
pub const NO_PARENT: InodeId = InodeId(0);

/// Inode and block counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(missing_docs)]
pub struct Counts {
    pub directories: u64,
    pub files: u64,
    pub blocks: u64,
}

impl Counts {
    pub(crate) fn add(&mut self, other: Self) {
        self.directories += other.directories;
        self.files += other.files;
        self.blocks += other.blocks;
    }
}

/// The number of inodes that use each optional feature. While a count is zero, calls skip the
/// feature's lookups.
#[derive(Clone, Copy, Default)]
pub(crate) struct FeatureCounts {
    pub(crate) extras: i64,
    pub(crate) inheritable: i64,
    pub(crate) ec_policies: i64,
    quotas: i64,
    storage_policies: i64,
}

impl FeatureCounts {
    fn add(&mut self, extras: Option<&Arc<Extras>>, count: i64) {
        if let Some(extras) = extras {
            self.extras += count;
            self.ec_policies += count * i64::from(extras.ec_policy().is_some());
            self.inheritable += count * i64::from(extras.is_inheritable());
            self.quotas += count * i64::from(extras.quota.is_some());
            self.storage_policies += count * i64::from(extras.storage_policy.is_some());
        }
    }
}

/// All inodes in the namespace. Clones are cheap, because they share unchanged pages.
#[derive(Clone, Default)]
pub struct Tree {
    inodes: Radix<InodePage>,
    owners: Arc<Owners>,
    /// Deleted directories whose contents have not been reclaimed yet. They are unreachable by
    /// path, and their parent is 0.
    detached: RedBlackTreeSetSync<u64>,
    pub(crate) retired: Retired,
    pub(crate) counts: Counts,
    /// The footprints of the inodes.
    pub(crate) ledger: Ledger,
    pub(crate) buckets: Buckets,
    pub(crate) ec_policies: EcPolicies,
    pub(crate) tokens: TokenTable,
    pub(crate) access_keys: AccessKeys,
    pub(crate) node_records: NodeRecords,
    pub(crate) shares: UserShares,
    pub(crate) import: Option<ImportInfo>,
    pub(crate) hdfs_nodes: Arc<Vec<HdfsNode>>,
    pub(crate) features: FeatureCounts,
    pub(crate) snapshots: Snapshots,
    pub(crate) staging: Staging,
    pub(crate) counters: UsageCounters,
    pub(crate) groups: Groups,
    pub(crate) conversion_rules: RedBlackTreeSetSync<InodeId>,
    pub(crate) type_quotas: RedBlackTreeSetSync<InodeId>,
    /// The roots of the encryption zones.
    zones: RedBlackTreeSetSync<InodeId>,
    pub(crate) key_versions: Arc<KeyVersions>,
    /// Whether any file has had digests since the tree was loaded.
    pub(crate) uses_digests: bool,
    /// The lookup cache used by [`crate::path::Resolved`].
    pub(crate) hints: Arc<PathHints>,
    pub(crate) dependencies: Dependencies,
}

/// Read-only access for other crates, which can change the namespace only by applying edits.
impl Tree {
    /// Returns the totals, including detached directories and what snapshots retain.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the record of which edits a read has seen.
    pub fn dependencies(&self) -> &Dependencies {
        &self.dependencies
    }

    /// Returns the names under which S3 clients reach directories.
    pub fn buckets(&self) -> &Buckets {
        &self.buckets
    }

    /// Returns the built-in and user-defined erasure coding policies.
    pub fn ec_policies(&self) -> &EcPolicies {
        &self.ec_policies
    }

    /// Returns what `hadal nodes` has recorded about DataNodes.
    pub fn node_records(&self) -> &NodeRecords {
        &self.node_records
    }

    /// Returns what `hadal share` has recorded about users.
    pub fn shares(&self) -> &UserShares {
        &self.shares
    }

    /// Returns the access keys, including their secrets.
    pub fn access_keys(&self) -> &AccessKeys {
        &self.access_keys
    }

    /// Returns the delegation tokens and their keys.
    pub fn tokens(&self) -> &TokenTable {
        &self.tokens
    }

    /// Returns the staged files and multipart uploads.
    pub fn staging(&self) -> &Staging {
        &self.staging
    }

    /// Returns the snapshots of all directories.
    pub fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    /// Returns the converted groups and verification records.
    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    /// Returns the directories that have a conversion rule.
    pub fn conversion_rules(&self) -> &RedBlackTreeSetSync<InodeId> {
        &self.conversion_rules
    }

    /// Returns the directories that have a storage type quota.
    pub fn type_quotas(&self) -> &RedBlackTreeSetSync<InodeId> {
        &self.type_quotas
    }

    /// Returns the state of the import, if the namespace was imported from HDFS.
    pub fn import(&self) -> Option<ImportInfo> {
        self.import
    }

    /// Returns the nodes that HDFS had, if the import recorded them.
    pub fn hdfs_nodes(&self) -> &[HdfsNode] {
        &self.hdfs_nodes
    }

    /// Returns whether any directory has a quota.
    pub fn has_quotas(&self) -> bool {
        self.features.quotas > 0
    }

    /// Returns whether an open file's last block is complete, and its writer has yet to add one.
    pub fn is_between_blocks(&self, file: InodeId) -> bool {
        self.counters.is_between_blocks(file)
    }
}

/// An inode with its ID and name.
#[derive(Clone, Copy)]
#[allow(missing_docs)]
pub struct Entry<'a> {
    pub id: InodeId,
    pub inode: InodeRef<'a>,
    name: &'a [u8],
}

impl<'a> Entry<'a> {
    pub(crate) fn new(id: InodeId, inode: InodeRef<'a>, name: &'a str) -> Self {
        Self {
            id,
            inode,
            name: name.as_bytes(),
        }
    }

    /// Returns the name. UTF-8 validation is deferred to this call because most callers never need
    /// the name.
    pub fn name(self) -> &'a str {
        text(self.name)
    }

    /// Returns the name without validating it.
    pub fn name_bytes(self) -> &'a [u8] {
        self.name
    }

    /// Returns the version of a file, or `None` for a directory. It is a hash of the inode ID, the
    /// last block and the modification time, so it needs no memory.
    pub fn version(self) -> Option<FileVersion> {
        let last = self.inode.file()?.blocks.last();
        Some(FileVersion::new(self.id, self.inode.modified_ms(), last))
    }

    /// Returns what [`FileStatus::etag`](hadal_proto::client::FileStatus::etag) would.
    pub fn etag(self) -> Option<ETag> {
        match self.inode.digest() {
            Some((digest, _)) => Some(digest),
            None => Some(ETag::of_version(self.id, self.version()?)),
        }
    }

    pub(crate) fn is_named(self, name: &str) -> bool {
        // Names are short, so a plain loop is faster than calling `memcmp`.
        self.name.len() == name.len() && self.name.iter().zip(name.bytes()).all(|(a, b)| *a == b)
    }
}

impl Tree {
    /// Creates a tree that contains only the root directory.
    pub fn with_root(owner: &str, group: &str, permission: u16, time_ms: u64) -> Self {
        let mut tree = Self::default();
        let owner = tree.intern(owner, group);
        let root = Inode::new(permission, owner, time_ms, Body::Directory);
        tree.place(InodeId::ROOT, "", root);
        tree
    }

    /// Looks up an inode and its name by ID.
    pub fn get(&self, id: InodeId) -> Option<Entry<'_>> {
        self.dependencies.note(id.0, Part::Own);
        let (inode, name) = self.inodes.page(id.0)?.raw(slot(id.0))?;
        Some(Entry { id, inode, name })
    }

    /// Looks up an inode by ID, without its name.
    pub fn inode(&self, id: u64) -> Option<InodeRef<'_>> {
        self.dependencies.note(id, Part::Own);
        self.inodes.page(id)?.inode_at(slot(id))
    }

    /// Like [`Self::get`], but panics if the inode does not exist.
    pub fn expect(&self, id: InodeId) -> Entry<'_> {
        self.get(id)
            .unwrap_or_else(|| panic!("inode {id} does not exist"))
    }

    /// Like [`Self::inode`], but panics if the inode does not exist.
    pub fn expect_inode(&self, id: InodeId) -> InodeRef<'_> {
        self.inode(id.0)
            .unwrap_or_else(|| panic!("inode {id} does not exist"))
    }

    /// Loads some inodes into the processor's cache.
    pub(crate) fn prefetch(&self, ids: impl Iterator<Item = InodeId>) {
        let slots = ids.filter_map(|id| Some((self.inodes.page(id.0)?, slot(id.0))));
        InodePage::prefetch(&slots.collect::<Vec<_>>());
    }

    /// Looks up a file by ID.
    pub fn file(&self, id: InodeId) -> Option<FileRef<'_>> {
        self.inode(id.0)?.file()
    }

    /// Looks up a file, and panics if there is no file with that ID.
    pub fn expect_file(&self, id: InodeId) -> FileRef<'_> {
        let file = self.expect_inode(id).file();
        file.unwrap_or_else(|| panic!("inode {id} is a directory"))
    }

    /// Returns the policy of an existing file if the file is striped.
    #[inline]
    pub fn striping(&self, file: InodeId) -> Option<EcPolicy> {
        if self.features.ec_policies == 0 {
            return None;
        }
        self.expect_inode(file).extras().ec_policy()
    }

    /// Returns an inode for a change that [`Self::begin_change`] has begun.
    pub(crate) fn inode_mut(&mut self, id: InodeId) -> InodeMut<'_> {
        debug_assert_eq!(self.counters.changing, Some(id), "no change has begun");
        self.get_mut(id)
    }

    /// Like [`Self::inode_mut`], for a file.
    pub(crate) fn file_mut(&mut self, id: InodeId) -> FileMut<'_> {
        let file = self.inode_mut(id).file();
        file.unwrap_or_else(|| panic!("inode {id} is a directory"))
    }

    /// Makes a change that can affect an inode's [`footprint`] or owner.
    pub(crate) fn resize<R>(&mut self, id: InodeId, change: impl FnOnce(InodeMut<'_>) -> R) -> R {
        self.resize_in_page(id, |page, slot| {
            change(page.get_mut(slot).expect("the inode was just read"))
        })
    }

    /// Like [`Self::resize`], for a change to a file that [`Self::begin_change`] has begun.
    pub(crate) fn resize_file<R>(
        &mut self,
        id: InodeId,
        change: impl FnOnce(&mut FileMut<'_>) -> R,
    ) -> R {
        debug_assert_eq!(self.counters.changing, Some(id), "no change has begun");
        self.resize(id, |inode| {
            change(
                &mut inode
                    .file()
                    .unwrap_or_else(|| panic!("inode {id} is a directory")),
            )
        })
    }

    fn resize_in_page<R>(
        &mut self,
        id: InodeId,
        change: impl FnOnce(&mut InodePage, u32) -> R,
    ) -> R {
        self.dependencies.stamp(id.0, Part::Own);
        let page = self.inodes.page_mut(id.0);
        let page = page.unwrap_or_else(|| panic!("inode {id} does not exist"));
        self.ledger.remove(charge_in(page, id));
        let result = change(page, slot(id.0));
        self.ledger.add(charge_in(page, id));
        result
    }

    /// Returns the directory that lists an inode, or [`NO_PARENT`] if there is none.
    pub(crate) fn live_parent(&self, id: InodeId, inode: InodeRef<'_>) -> InodeId {
        if self.snapshots.is_retained(id) {
            NO_PARENT
        } else {
            InodeId(inode.parent())
        }
    }

    /// Changes an inode's optional attributes.
    pub(crate) fn update_extras(&mut self, id: InodeId, change: impl FnOnce(&mut Extras)) {
        debug_assert!(
            self.holder_of_state(id).is_none() || Planted::SkipSnapshotCopy.is_on(),
            "inode {id} has not been saved for its snapshots"
        );
        let mut extras = self.expect_inode(id).extras().clone();
        change(&mut extras);
        self.set_extras(id, (extras != NO_EXTRAS).then(|| Arc::new(extras)));
    }

    /// Replaces an inode's headers, and its digests if `metadata` has any.
    pub(crate) fn set_metadata(&mut self, id: InodeId, metadata: &ObjectMetadata) {
        if let Some(digests) = &metadata.digests {
            self.set_digests(id, digests);
        }
        if metadata.headers.is_empty() && self.expect_inode(id).extras().xattrs.is_empty() {
            return;
        }
        self.update_extras(id, |Extras { xattrs, .. }| {
            xattrs.retain(|it| !it.name.starts_with(HEADER_XATTR_PREFIX));
            xattrs.reserve_exact(metadata.headers.len());
            xattrs.splice(..0, metadata.headers.iter().map(Header::to_xattr));
            // Files share their attributes only if the order is the same.
            xattrs[..metadata.headers.len()].sort_by(|a, b| a.name.cmp(&b.name));
        });
    }

    pub(crate) fn set_digests(&mut self, file: InodeId, digests: &Digests) {
        self.uses_digests = true;
        self.resize(file, |mut it| it.set_digests(Some(digests)));
    }

    /// Drops the digests of a file whose contents are changing.
    pub(crate) fn clear_digests(&mut self, file: InodeId) {
        if self.uses_digests {
            self.resize(file, |mut it| it.set_digests(None));
        }
    }

    pub(crate) fn set_extras(&mut self, id: InodeId, extras: Option<Arc<Extras>>) {
        let old = self.expect_inode(id).shared_extras().cloned();
        self.features.add(old.as_ref(), -1);
        self.features.add(extras.as_ref(), 1);
        if extras.as_ref().is_some_and(|it| it.zone_key.is_some()) {
            self.zones.insert_mut(id);
        } else if old.as_ref().is_some_and(|it| it.zone_key.is_some()) {
            self.zones.remove_mut(&id);
        }
        if extras.as_ref().is_some_and(|it| it.has_type_quota()) {
            self.type_quotas.insert_mut(id);
        } else if old.as_ref().is_some_and(|it| it.has_type_quota()) {
            self.type_quotas.remove_mut(&id);
        }
        if extras.as_ref().is_some_and(|it| it.conversion.is_some()) {
            self.conversion_rules.insert_mut(id);
        } else if old.is_some_and(|it| it.conversion.is_some()) {
            self.conversion_rules.remove_mut(&id);
        }
        self.resize(id, |mut it| it.set_extras(extras));
    }

    /// Returns whether any inode has a storage policy.
    pub(crate) fn has_storage_policies(&self) -> bool {
        self.features.storage_policies > 0
    }

    /// Tells the block manager how many replicas each of a file's blocks needs.
    pub(crate) fn announce_replication(&self, id: InodeId, effects: &mut Vec<Effect>) {
        let replication = self.replication_of(id, self.expect_file(id));
        effects.extend(self.owned_blocks(id).map(|it| Effect::Replication {
            block: it.id,
            replication,
        }));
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
        self.dependencies.stamp(id.0, Part::Own);
        self.get_mut_unseen(id)
    }

    /// Like [`Self::get_mut`], for a change to nothing but [`Part::Entries`].
    pub(crate) fn entries_mut(&mut self, id: InodeId) -> InodeMut<'_> {
        self.dependencies.stamp(id.0, Part::Entries);
        self.get_mut_unseen(id)
    }

    /// Like [`Self::get_mut`], for a change that no reply shows.
    fn get_mut_unseen(&mut self, id: InodeId) -> InodeMut<'_> {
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
    pub fn child(&self, directory: InodeRef<'_>, name: &str) -> Option<Entry<'_>> {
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
    pub fn children_after<'a>(
        &'a self,
        directory: InodeRef<'a>,
        name: &str,
    ) -> (usize, impl Iterator<Item = Entry<'a>> + 'a) {
        let found = self.position_after(directory, name);
        let remaining = found.map_or(0, |(children, place)| {
            children.len() - children.before(place)
        });
        let ids = found
            .into_iter()
            .flat_map(|(children, place)| children.from(place));
        let entries = ids.map(|id| {
            if !Planted::ShowUncommittedEntry.is_on() {
                self.dependencies.note(id, Part::Entries);
            }
            self.expect(InodeId(id))
        });
        (remaining, entries)
    }

    /// Iterates over the IDs of the directory entries that sort after `name`.
    pub(crate) fn child_ids_after<'a>(
        &self,
        directory: InodeRef<'a>,
        name: &str,
    ) -> impl Iterator<Item = InodeId> + use<'a> {
        let mut cursor = self.position_after(directory, name);
        core::iter::from_fn(move || {
            let (children, place) = cursor.as_mut()?;
            let id;
            (id, *place) = children.step(*place)?;
            Some(InodeId(id))
        })
    }

    fn position_after<'a>(
        &self,
        directory: InodeRef<'a>,
        name: &str,
    ) -> Option<(&'a Children, Position)> {
        let children = directory.children()?;
        if name.is_empty() {
            return Some((children, Position::default()));
        }
        let place = match children.find(name.as_bytes(), |id| self.name_bytes(id)) {
            Ok((place, _)) => children.step(place)?.1,
            Err(place) => place,
        };
        Some((children, place))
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
            .map(|id| self.expect(InodeId(id)))
    }

    /// Returns an inode's owner and group.
    pub fn owner(&self, inode: InodeRef<'_>) -> (&str, &str) {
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
        self.dependencies.stamp(id.0, Part::Own);
        let page = self.inodes.page_or_default(id.0);
        page.insert(slot(id.0), inode, name);
        self.ledger.add(charge_in(page, id));
    }

    /// Stores the inode page that covers `id`, merging it into the existing page if there is one.
    /// Used when loading an image. The caller must update the counts and the ledger.
    pub(crate) fn insert_page(&mut self, id: InodeId, page: Arc<InodePage>) {
        match self.inodes.page_mut(id.0) {
            None => self.inodes.set_page(id.0, page),
            Some(before) => before.append(&page),
        }
    }

    /// Returns the page that holds `id`.
    pub(crate) fn page(&self, id: u64) -> Option<&InodePage> {
        self.dependencies.note_everything();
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
    pub(crate) fn insert(
        &mut self,
        parent: InodeId,
        id: InodeId,
        name: &str,
        mut inode: Inode,
        extras: Option<Arc<Extras>>,
    ) {
        assert!(self.inode(id.0).is_none(), "inode {id} already exists");
        inode.parent = parent.0;
        self.place(id, name, inode);
        if extras.is_some() {
            self.set_extras(id, extras);
        }
        self.link(parent, id, name);
        self.charge(parent, self.own_usage(id));
    }

    /// Links an inode into a directory.
    fn link(&mut self, parent: InodeId, id: InodeId, name: &str) {
        self.preserve(parent);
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
        let mut directory = self.entries_mut(parent);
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
        let entry = self.expect(id);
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
        let list = self.entries_mut(parent).children();
        let list = list.expect("the parent contains the child");
        list.remove(place);
        if list.len() == 0 {
            self.entries_mut(parent).set_children(None);
        }
        parent
    }

    /// Like [`Self::unlink`], but keeps snapshots and usage counters correct. The old parent
    /// pays `charge` for as long as a snapshot shows the inode there.
    fn take_out(&mut self, id: InodeId, usage: Usage, charge: Amount) -> InodeId {
        let parent = InodeId(self.expect_inode(id).parent());
        self.preserve(parent);
        self.record_departure(id, charge);
        self.charge(parent, -usage);
        self.unlink(id)
    }

    /// Sets the parent of an unlinked inode.
    pub(crate) fn set_parent(&mut self, id: InodeId, parent: InodeId) {
        self.get_mut(id).set_parent(parent.0);
    }

    /// Moves an inode to a new parent and name, which must not be in use. Returns the old parent.
    pub(crate) fn rename(&mut self, id: InodeId, to_parent: InodeId, to_name: &str) -> InodeId {
        assert!(
            !self.is_within(to_parent, id),
            "cannot move inode {id} into its own subtree"
        );
        let usage = self.usage(id);
        let from_parent = self.take_out(id, usage, usage.total());
        self.resize_in_page(id, |page, slot| page.rename(slot, to_name));
        self.set_parent(id, to_parent);
        self.link(to_parent, id, to_name);
        self.record_arrival(id, to_parent);
        if !Planted::ForgetUsageOnRename.is_on() {
            self.charge(to_parent, usage);
        }
        from_parent
    }

    /// Returns the inode page that covers `id`, or else the next existing page, along with the
    /// page's first ID.
    pub(crate) fn next_page(&self, id: u64) -> Option<(u64, &InodePage)> {
        self.dependencies.note_everything();
        self.inodes.next_page(id)
    }

    /// Iterates over all inodes in ID order.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        self.entries_from(InodeId(0))
    }

    /// Like `entries`, but skips the IDs below `first`.
    pub fn entries_from(&self, first: InodeId) -> impl Iterator<Item = Entry<'_>> {
        let mut from = Some(first.0);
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
        .skip_while(move |entry| entry.id < first)
    }

    /// Computes the tree's heap usage in bytes by walking it. Excludes allocator overhead.
    pub fn heap_bytes(&self) -> usize {
        let mut total = self.groups.heap_bytes;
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
    pub fn estimate_heap_bytes(&self, last: InodeId) -> u64 {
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
            .saturating_add(self.groups.heap_bytes as u64)
    }
}

fn charge_in(page: &InodePage, id: InodeId) -> Charge {
    let inode = page.inode_at(slot(id.0));
    let inode = inode.unwrap_or_else(|| panic!("inode {id} does not exist"));
    Charge::of(inode, page.name_len(slot(id.0)))
}

/// Number of pages sampled for an estimate.
const SAMPLED_PAGES: u64 = 512;

/// Returns a page's heap usage in bytes, including the pointer to it.
fn page_bytes(page: &InodePage) -> usize {
    page.heap_bytes() + size_of::<usize>()
}
