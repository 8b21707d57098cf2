//! Builds a namespace from the inodes of an HDFS image, which arrive in any order.
//!
//! 1. [`Builder::add`] stages every inode, including those that only snapshots contain.
//! 2. [`Builder::link`] sets the current entries of each directory, and [`Builder::check_links`]
//!    rules out cycles. An inode that no directory lists has a parent of 0.
//! 3. [`Builder::omit`] removes what cannot be imported.
//! 4. [`Builder::add_snapshots`] retains the unlisted inodes that snapshots show.
//! 5. [`Builder::finish`] removes the [`Builder::orphans`] and returns the namespace.
//!
//! Inodes go straight into the tree's pages, so an import needs less memory than a NameNode.
//! Usage counters are built only at the end.

mod snapshots;

pub use crate::inode::page::PackedKey;
pub use snapshots::{DirectoryDiff, FileDiff, ImportedSnapshot, SnapshotHistory, SnapshotProblem};

use crate::image::inode_view::LastIds;
use crate::inode::children::{self, Children, name_order};
use crate::inode::extras::{Extras, NO_EXTRAS};
use crate::inode::striping::{is_valid_id, stored_bytes};
use crate::inode::{BlockList, Body, FileBody, Inode, REPLICATION_MAX};
use crate::lease::{IMPORT_HOLDER, Leases};
use crate::radix::slot;
use crate::state::history::History;
use crate::state::retry::RetryView;
use crate::state::verify::check_snapshot_records;
use crate::state::{Counters, Format, View};
use crate::tree::ec_policies::DEFAULT_POLICY;
use crate::tree::effect::Cleanup;
use crate::tree::{NO_PARENT, Tree};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_proto::client::{COMPONENT_LEN_MAX, NAME_LEN_MAX};
use hadal_proto::encryption::{EncryptionError, WrappedKey};
use hadal_proto::erasure::PolicyInfo;
use hadal_proto::import::{ImportInfo, ImportPhase};
use hadal_types::{Block, BlockId, FormatVersion, InodeId, TxId, U48};
use thiserror::Error;

/// The length that HDFS gives a block when it deletes it. Bugs in its snapshot code can leave such
/// a block listed in the image.
pub const DELETED_BLOCK_LEN: u64 = i64::MAX.cast_unsigned();

/// An (owner, group) pair from [`Builder::owner`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Owner(u32);

/// The current state of an inode, or its state in a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attributes {
    /// The owning user and group.
    pub owner: Owner,
    /// Permission bits and the sticky bit.
    pub permission: u16,
    /// Modification time, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
    /// Access time, in milliseconds since the Unix epoch.
    pub accessed_ms: u64,
    /// The ACL, extended attributes, policies and quotas.
    pub extras: Extras,
    /// `None` for a directory.
    pub file: Option<FileAttributes>,
}

/// The fields specific to files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileAttributes {
    /// The replication factor, which is 1 for a striped file.
    pub replication: u16,
    /// The block size in bytes.
    pub block_size: u64,
    /// Whether the file is open for write. The first active NameNode recovers its lease.
    pub is_open: bool,
    /// The blocks or groups, in file order.
    pub blocks: Vec<Block>,
    /// The key of an encrypted file, from [`Builder::key`].
    pub key: Option<PackedKey>,
}

/// A contradiction in the image.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("inode {inode} {problem}")]
pub struct BuildError {
    /// The inode at which the contradiction was found.
    pub inode: InodeId,
    /// Completes a sentence that starts with the inode.
    pub problem: &'static str,
}

fn require(holds: bool, inode: InodeId, problem: &'static str) -> Result<(), BuildError> {
    holds.then_some(()).ok_or(BuildError { inode, problem })
}

impl Attributes {
    fn key(&self) -> Option<PackedKey> {
        self.file.as_ref()?.key
    }

    /// Checks every range, and converts the attributes to the tree's types.
    fn into_inode(self, id: InodeId) -> Result<(Inode, Option<Arc<Extras>>), BuildError> {
        let latest = self.modified_ms.max(self.accessed_ms);
        require(latest <= U48::MAX, id, "has a time that is out of range")?;
        let body = match self.file {
            None => Body::Directory,
            Some(file) => Body::File(file.into_body(id, &self.extras)?),
        };
        let inode = Inode {
            accessed_ms: self.accessed_ms,
            ..Inode::new(self.permission, self.owner.0, self.modified_ms, body)
        };
        Ok((
            inode,
            (self.extras != NO_EXTRAS).then(|| Arc::new(self.extras)),
        ))
    }
}

/// The maximum length of a file. It leaves room for parity and for the sums of usage counters.
const FILE_LEN_MAX: u64 = 1 << 56;

impl FileAttributes {
    fn into_body(self, id: InodeId, extras: &Extras) -> Result<FileBody, BuildError> {
        require(
            (1..=REPLICATION_MAX).contains(&self.replication),
            id,
            "has an invalid replication factor",
        )?;
        require(
            (1..=U48::MAX).contains(&self.block_size),
            id,
            "has an invalid block size",
        )?;
        let mut length = 0;
        for block in &self.blocks {
            let fits = block.length.max(block.generation_stamp.0) <= U48::MAX;
            require(
                fits,
                id,
                "has a block with an invalid length or generation stamp",
            )?;
            require(
                is_valid_id(extras.ec_policy(), block.id),
                id,
                "has a block whose ID does not match the file's layout",
            )?;
            length += block.length;
            require(length <= FILE_LEN_MAX, id, "has an invalid length")?;
        }
        Ok(FileBody {
            block_size: self.block_size,
            replication: self.replication,
            is_open: self.is_open,
            blocks: match self.blocks[..] {
                [] => BlockList::Empty,
                [only] => BlockList::One(only),
                _ => BlockList::Many(self.blocks),
            },
        })
    }
}

/// The size of a namespace, including what only snapshots contain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// Includes the root.
    pub directories: u64,
    /// Includes the open files.
    pub files: u64,
    /// A striped group counts as one block.
    pub blocks: u64,
    /// The data in all blocks.
    pub bytes: u64,
    /// The space that the blocks take with all their replicas and parity.
    pub stored_bytes: u64,
    /// The number of replicas and group members that the DataNodes should have.
    pub replicas: u64,
    /// The files whose leases will be recovered.
    pub open_files: u64,
    /// The snapshots of all directories.
    pub snapshots: u64,
}

/// The block map's approximate memory use for each entry, and for each replica location.
const BLOCK_ENTRY_BYTES: u64 = 48;
const LOCATION_BYTES: u64 = 8;
/// The approximate memory for one snapshot record and its index entries.
const SNAPSHOT_RECORD_BYTES: u64 = 500;

/// The highest value that an imported counter may have. The rest of its range is left for Hadal.
const COUNTER_MAX: u64 = U48::MAX / 2;

/// A namespace under construction. It is unusable after any method has returned an error.
pub struct Builder {
    tree: Tree,
    leases: Leases,
    counters: Counters,
    /// The parent and name of each omitted inode.
    omitted: BTreeMap<InodeId, (InodeId, String)>,
}

impl Builder {
    /// Starts a namespace that continues from HDFS's txid and counters.
    pub fn new(txid: TxId, last: LastIds) -> Result<Self, BuildError> {
        let values = [txid.0, last.inode.0, last.block.0, last.generation_stamp.0];
        let fits = values.into_iter().all(|value| value <= COUNTER_MAX);
        require(
            fits,
            InodeId::ROOT,
            "is the root of a namespace whose counters are out of range",
        )?;
        Ok(Self {
            tree: Tree::default(),
            leases: Leases::default(),
            counters: Counters {
                txid,
                inode: last.inode,
                block: last.block.max(Counters::FIRST.block),
                generation_stamp: last.generation_stamp.max(Counters::FIRST.generation_stamp),
            },
            omitted: BTreeMap::new(),
        })
    }

    /// Interns a user and a group. Returns `None` if either name is too long.
    pub fn owner(&mut self, user: &str, group: &str) -> Option<Owner> {
        (user.len().max(group.len()) <= NAME_LEN_MAX).then(|| Owner(self.tree.intern(user, group)))
    }

    /// Decodes the attribute in which HDFS stores a file's key.
    pub fn key(&mut self, xattr: &[u8]) -> Result<PackedKey, EncryptionError> {
        Ok(self.tree.pack_key(&WrappedKey::from_xattr(xattr)?))
    }

    /// Adds a user-defined erasure coding policy, or sets the state of a built-in one.
    pub fn put_ec_policy(&mut self, info: PolicyInfo) {
        // HDFS enables the default policy at every start, whatever its image says.
        if info.policy != DEFAULT_POLICY {
            self.tree.ec_policies.put(info);
        }
    }

    /// Returns whether a block ID is one that the counter has yet to reach.
    #[must_use]
    pub fn is_future(&self, block: BlockId) -> bool {
        block.serial() > self.counters.block
    }

    /// Stages an inode, which has no parent yet. Only the root has an empty name.
    pub fn add(
        &mut self,
        id: InodeId,
        name: &str,
        attributes: Attributes,
    ) -> Result<(), BuildError> {
        require(
            (InodeId::ROOT..=self.counters.inode).contains(&id),
            id,
            "has an ID that was never allocated",
        )?;
        require(self.tree.inode(id.0).is_none(), id, "occurs twice")?;
        let is_valid = name.len() <= COMPONENT_LEN_MAX && name.is_empty() == (id == InodeId::ROOT);
        require(is_valid, id, "has an invalid name")?;
        if attributes.file.as_ref().is_some_and(|file| file.is_open) {
            self.leases.add(id, IMPORT_HOLDER);
        }
        let key = attributes.key();
        let (inode, extras) = attributes.into_inode(id)?;
        self.tree.place(id, name, inode);
        if key.is_some() {
            self.tree.resize(id, |mut it| it.set_key(key));
        }
        if extras.is_some() {
            self.tree.set_extras(id, extras);
        }
        Ok(())
    }

    /// Sets all entries of a directory, which may be given in any order.
    pub fn link(&mut self, directory: InodeId, ids: &[InodeId]) -> Result<(), BuildError> {
        let inode = self.tree.inode(directory.0);
        require(
            inode.is_some_and(|it| it.is_dir()),
            directory,
            "has entries, but is not a directory",
        )?;
        require(
            inode.is_some_and(|it| it.child_count() == 0),
            directory,
            "has two lists of entries",
        )?;
        let mut named = Vec::with_capacity(ids.len());
        for &id in ids {
            let child = self.tree.page(id.0).and_then(|page| page.raw(slot(id.0)));
            let problem = "is listed in a directory, but does not exist";
            let (child, name) = child.ok_or(BuildError { inode: id, problem })?;
            require(
                id != InodeId::ROOT,
                id,
                "is the root, but is listed in a directory",
            )?;
            require(
                child.parent() == NO_PARENT.0,
                id,
                "is listed in two directories",
            )?;
            named.push((name, id));
        }
        named.sort_unstable_by(|a, b| name_order(a.0, b.0));
        let is_unique = named.windows(2).all(|pair| pair[0].0 != pair[1].0);
        require(is_unique, directory, "has two entries with the same name")?;
        let entries: Vec<u64> = named
            .iter()
            .map(|(name, id)| children::entry(id.0, name))
            .collect();
        if !entries.is_empty() {
            self.tree
                .set_children(directory, Children::from_sorted(entries));
        }
        for &id in ids {
            self.tree.set_parent(id, directory);
        }
        Ok(())
    }

    /// Checks that there is a root and no cycle. All later steps rely on this.
    pub fn check_links(&self) -> Result<(), BuildError> {
        let tree = &self.tree;
        let has_root = tree.inode(InodeId::ROOT.0).is_some_and(|it| it.is_dir());
        require(
            has_root,
            InodeId::ROOT,
            "is the root, but is missing or not a directory",
        )?;
        // Each directory is marked with the start of the first climb that passed through it.
        let mut visited = BTreeMap::new();
        for start in tree.entries().filter(|it| it.inode.is_dir()) {
            for id in tree.self_and_ancestors(start.id) {
                if let Some(climb) = visited.get(&id) {
                    require(*climb != start.id, id, "is its own ancestor")?;
                    break;
                }
                visited.insert(id, start.id);
            }
        }
        Ok(())
    }

    /// Removes an inode and everything under it, and returns their IDs. The root cannot be omitted.
    pub fn omit(&mut self, top: InodeId) -> Vec<InodeId> {
        let Some(entry) = self.tree.get(top).filter(|_| top != InodeId::ROOT) else {
            return Vec::new();
        };
        let (mut pending, mut removed) = (alloc::vec![entry], Vec::new());
        while let Some(entry) = pending.pop() {
            pending.extend(self.tree.children(entry.inode));
            self.omitted.insert(
                entry.id,
                (InodeId(entry.inode.parent()), entry.name().into()),
            );
            removed.push(entry.id);
        }
        let cleanup = &mut Cleanup {
            keeps_charges: true,
            leases: &mut self.leases,
            effects: &mut Vec::new(),
        };
        self.tree.remove_uncounted(top, cleanup);
        removed
    }

    /// Returns whether an inode was staged, but then omitted.
    #[must_use]
    pub fn is_omitted(&self, id: InodeId) -> bool {
        self.omitted.contains_key(&id)
    }

    /// Returns the directory that lists a staged or omitted inode, if any, and the inode's name.
    #[must_use]
    pub fn location(&self, id: InodeId) -> Option<(Option<InodeId>, &str)> {
        let (parent, name) = match self.tree.get(id) {
            Some(entry) => (self.tree.live_parent(id, entry.inode), entry.name()),
            None => self.omitted.get(&id).map(|it| (it.0, it.1.as_str()))?,
        };
        Some(((parent != NO_PARENT).then_some(parent), name))
    }

    /// Returns the inodes that no directory lists, now or in any snapshot. [`Self::finish`] removes
    /// them with their contents.
    #[must_use]
    pub fn orphans(&self) -> Vec<InodeId> {
        let unlisted = self
            .tree
            .entries()
            .filter(|it| it.inode.parent() == NO_PARENT.0);
        unlisted
            .map(|it| it.id)
            .filter(|id| *id != InodeId::ROOT && !self.tree.has_former_entries(*id))
            .collect()
    }

    /// Finds the current files that have a zone but no key, and those that have a key but no zone.
    /// Returns the number of each kind, in that order, with up to `limit` of their paths.
    #[must_use]
    pub fn raw_only_files(&self, limit: usize) -> [(usize, Vec<String>); 2] {
        let mut found: [(usize, Vec<String>); 2] = Default::default();
        let mut pending = alloc::vec![(InodeId::ROOT, false)];
        while let Some((id, is_below_zone)) = pending.pop() {
            let directory = self.tree.expect_inode(id);
            let has_zone = is_below_zone || directory.extras().zone_key.is_some();
            for entry in self.tree.children(directory) {
                let has_key = entry.inode.key().is_some();
                if entry.inode.is_dir() {
                    pending.push((entry.id, has_zone));
                } else if has_key != has_zone {
                    let (count, paths) = &mut found[usize::from(has_key)];
                    *count += 1;
                    if paths.len() < limit {
                        paths.push(self.tree.full_path_of(entry.id));
                    }
                }
            }
        }
        found
    }

    /// Returns the namespace, ready for [`crate::image::ImageSource`]. `imported_ms` is the wall
    /// time.
    pub fn finish(&mut self, imported_ms: u64) -> Result<View, BuildError> {
        self.check_blocks()?;
        snapshots::reclaim_unlisted(&mut self.tree, &mut self.leases);
        let problem = "has snapshot diffs that contradict each other";
        check_snapshot_records(&self.tree).map_err(|(inode, _)| BuildError { inode, problem })?;
        self.tree.import = Some(ImportInfo {
            hdfs_txid: self.counters.txid,
            imported_ms,
            last_inode: self.counters.inode,
            last_block: self.counters.block,
            last_stamp: self.counters.generation_stamp,
            phase: ImportPhase::Open,
        });

        Ok(View {
            tree: self.tree.clone(),
            open: self.leases.view(),
            retry: RetryView::default(),
            counters: self.counters,
            format: Format {
                // HDFS never empties the trash unless it is configured to.
                is_trash_opt_in: true,
                ..Format::new(FormatVersion::CURRENT)
            },
            history: History::default(),
        })
    }

    /// Checks that every block has one owner, and that the counters will not repeat its numbers.
    fn check_blocks(&self) -> Result<(), BuildError> {
        let tree = &self.tree;
        let blocks = || {
            tree.entries()
                .flat_map(move |it| tree.owned_blocks(it.id).map(move |block| (it.id, block)))
        };
        let mut ids = Vec::with_capacity(tree.counts.blocks as usize);
        for (inode, block) in blocks() {
            let is_allocated = !self.is_future(block.id)
                && block.generation_stamp <= self.counters.generation_stamp;
            require(
                is_allocated,
                inode,
                "has a block that is newer than the image's counters",
            )?;
            ids.push(block.id);
        }
        ids.sort_unstable();
        let shared = ids.windows(2).find(|pair| pair[0] == pair[1]);
        match shared.and_then(|pair| blocks().find(|(_, block)| block.id == pair[0])) {
            Some((inode, _)) => Err(BuildError {
                inode,
                problem: "has a block whose ID occurs twice",
            }),
            None => Ok(()),
        }
    }

    /// Returns the totals, and an estimate of the bytes that a NameNode needs for the namespace and
    /// its block map. This visits the whole tree.
    #[must_use]
    pub fn measure(&self) -> (Totals, u64) {
        let tree = &self.tree;
        let mut totals = Totals {
            directories: tree.counts.directories,
            files: tree.counts.files,
            blocks: tree.counts.blocks,
            open_files: self.leases.count(),
            snapshots: tree.snapshots.all().len() as u64,
            ..Totals::default()
        };
        let mut entries = totals.blocks;
        for entry in tree.entries() {
            let Some(file) = entry.inode.file() else {
                continue;
            };
            let policy = entry.inode.extras().ec_policy();
            let copies = u64::from(tree.replication_of(entry.id, file));
            for block in file.blocks.iter().chain(tree.retained_blocks(entry.id)) {
                totals.bytes = totals.bytes.saturating_add(block.length);
                let stored = stored_bytes(policy, block).saturating_mul(copies);
                totals.stored_bytes = totals.stored_bytes.saturating_add(stored);
                totals.replicas += policy.map_or(copies, |it| {
                    (0..it.width())
                        .filter(|index| it.internal_length(block.length, *index) > 0)
                        .count() as u64
                });
                // The block map tracks each member of a group like a block of its own.
                entries += policy.map_or(0, |it| u64::from(it.width()));
            }
        }
        let records: usize = tree
            .snapshots
            .pasts()
            .map(|(_, past)| past.holders().count())
            .sum();
        let bytes = tree.heap_bytes() as u64
            + records as u64 * SNAPSHOT_RECORD_BYTES
            + entries * BLOCK_ENTRY_BYTES
            + totals.replicas * LOCATION_BYTES;
        // Allow for the allocator, and for the pages that are copied during a checkpoint.
        (totals, bytes + bytes / 2)
    }
}
