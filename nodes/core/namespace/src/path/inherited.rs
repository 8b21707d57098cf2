//! The attributes that directories pass down to everything below them.
//!
//! To add one, give [`Inherited`] a field, and include it in `Extras::is_inheritable`.

use super::Resolved;
use crate::inode::page::InodeRef;
use crate::tree::{Entry, Tree};
use alloc::boxed::Box;
use hadal_proto::encryption::FileEncryption;
use hadal_proto::erasure::{ConversionRule, EcPolicy, FileLayout};
use hadal_proto::storage::StoragePolicy;
use hadal_types::InodeId;

/// An encryption zone.
#[derive(Clone, Copy)]
pub struct Zone<'a> {
    /// The directory on which the zone was created.
    pub root: InodeId,
    /// The name of the zone's key in the KMS.
    pub key_name: &'a str,
}

/// The attributes in effect at an inode. Each comes from the nearest inode that sets it, starting
/// with the inode itself.
#[derive(Clone, Copy, Default)]
pub struct Inherited<'a> {
    pub(crate) storage_policy: Option<StoragePolicy>,
    /// Only directories inherit this, because a file keeps the layout that it was created with.
    pub(crate) layout: Option<FileLayout>,
    /// The conversion rule, and the directory that it is set on.
    pub conversion: Option<(InodeId, ConversionRule)>,
    /// The innermost encryption zone.
    pub zone: Option<Zone<'a>>,
    /// Whether the inode was reached through `/.reserved/raw`.
    pub(crate) is_raw: bool,
}

impl<'a> Inherited<'a> {
    fn set_on(id: InodeId, inode: InodeRef<'a>) -> Self {
        let extras = inode.extras();
        Self {
            storage_policy: extras.storage_policy,
            layout: extras.layout,
            conversion: extras.conversion.map(|rule| (id, rule)),
            zone: extras
                .zone_key
                .as_deref()
                .map(|key_name| Zone { root: id, key_name }),
            is_raw: false,
        }
    }

    /// Fills the gaps in the attributes of a file or directory from those of an ancestor.
    fn or(self, above: Self, is_dir: bool) -> Self {
        Self {
            storage_policy: self.storage_policy.or(above.storage_policy),
            layout: self.layout.or(above.layout.filter(|_| is_dir)),
            conversion: self.conversion.or(above.conversion),
            zone: self.zone.or(above.zone),
            is_raw: above.is_raw,
        }
    }

    /// Returns the attributes of the first inode in `lineage`, which continues with its ancestors.
    pub(crate) fn along(mut lineage: impl Iterator<Item = (InodeId, InodeRef<'a>)>) -> Self {
        let Some((id, first)) = lineage.next() else {
            return Self::default();
        };
        let ancestors = lineage.filter(|(_, inode)| inode.shared_extras().is_some());
        ancestors.fold(Self::set_on(id, first), |found, (id, inode)| {
            found.or(Self::set_on(id, inode), first.is_dir())
        })
    }

    /// Given a directory's attributes, returns those of one of its entries.
    pub(crate) fn passed_to(self, entry: Entry<'a>) -> Self {
        Self::set_on(entry.id, entry.inode).or(self, entry.inode.is_dir())
    }

    /// Returns the erasure coding policy, or `None` for replication.
    #[inline]
    pub fn ec_policy(self) -> Option<EcPolicy> {
        match self.layout? {
            FileLayout::Replicated => None,
            FileLayout::Striped { policy } => Some(policy),
        }
    }

    /// Returns what a client needs to decrypt `file`, or `None` if it should not decrypt anything.
    #[inline]
    pub fn encryption(self, tree: &Tree, file: InodeRef<'_>) -> Option<Box<FileEncryption>> {
        let zone = self.zone.filter(|_| !self.is_raw)?;
        Some(Box::new(FileEncryption {
            key: tree.key_of(file)?,
            key_name: zone.key_name.into(),
        }))
    }

    /// Returns the rule of the nearest directory that has one.
    pub fn conversion_rule(self) -> Option<ConversionRule> {
        self.conversion.map(|(_, rule)| rule)
    }

    /// Returns an inode's current attributes. A retained inode inherits from its former parent.
    pub fn of(tree: &'a Tree, id: InodeId) -> Self {
        if let Some(staged) = tree.staging.file(id) {
            let zone = staged
                .zone_key
                .as_deref()
                .map(|key_name| Zone { root: id, key_name });
            return Self {
                zone,
                ..Self::along(tree.lineage(id))
            };
        }
        if tree.features.inheritable == 0 {
            return Self::default();
        }
        Self::along(tree.lineage(id))
    }

    /// Returns the attributes of the deepest existing inode on a path.
    pub fn at(path: &Resolved<'a>) -> Self {
        let mut found = Self::on_path(path, &path.entries);
        // Snapshots share their blocks, so only the current policy says where the data is.
        if path.snapshot().is_some() {
            found.storage_policy = path.tree.storage_policy(path.last().id);
        }
        found
    }

    /// Returns what a new inode at a path would inherit.
    pub fn above(path: &Resolved<'a>) -> Self {
        Self::on_path(path, path.ancestors())
    }

    fn on_path(path: &Resolved<'a>, entries: &[Entry<'a>]) -> Self {
        // The count does not include the earlier versions of inodes that snapshots show.
        if path.tree.features.inheritable == 0 && path.snapshot().is_none() {
            return Self::default();
        }
        Self {
            is_raw: path.is_raw,
            ..Self::along(entries.iter().rev().map(|it| (it.id, it.inode)))
        }
    }
}
