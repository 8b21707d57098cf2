//! The attributes that most inodes do not have.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::client::{AclEntry, XAttr};
use hadal_proto::erasure::{ConversionRule, EcPolicy, FileLayout};
use hadal_proto::object::HEADER_XATTR_PREFIX;
use hadal_proto::quota::Quota;
use hadal_proto::staging::DirectoryKind;
use hadal_proto::storage::StoragePolicy;
use hadal_proto::wire_struct;

wire_struct! {
    /// An inode's optional attributes. An inode that has none of them uses no memory for them, and
    /// inodes in the same page share equal values.
    #[derive(Default)]
    pub struct Extras {
        /// The ACL entries that the permission bits do not represent, access entries first. If there
        /// are access entries, the group bits hold the mask.
        pub acl: Vec<AclEntry>,
        /// The extended attributes, most recently set first, as in HDFS.
        pub xattrs: Vec<XAttr>,
        /// The inode's own storage policy. If `None`, the inode inherits its parent's.
        pub storage_policy: Option<StoragePolicy>,
        /// The directory's quotas, if it has at least one.
        pub quota: Option<Box<Quota>>,
        /// A directory's own erasure coding setting, or the policy of a striped file.
        pub layout: Option<FileLayout>,
        /// The directory's own rule for converting cold files to erasure coding.
        pub conversion: Option<ConversionRule>,
        /// The name of the key, if the directory is the root of an encryption zone.
        @since(7, None) pub zone_key: Option<String>,
        /// Why a directory exists.
        @since(7, DirectoryKind::Ordinary) pub directory: DirectoryKind,
    }
}

impl Extras {
    /// Returns whether a directory has a setting other than its ACL and its object headers.
    pub fn has_settings(&self) -> bool {
        let is_header = |it: &XAttr| it.name.starts_with(HEADER_XATTR_PREFIX);
        self.is_inheritable() || self.quota.is_some() || !self.xattrs.iter().all(is_header)
    }

    /// Returns whether any attribute is set that directories pass down.
    pub(crate) fn is_inheritable(&self) -> bool {
        self.storage_policy.is_some()
            || self.layout.is_some()
            || self.conversion.is_some()
            || self.zone_key.is_some()
    }

    /// Returns whether an extended attribute has this full name, such as `user.a`.
    pub fn has_xattr(&self, name: &str) -> bool {
        self.xattrs.iter().any(|it| it.name == name)
    }

    pub(crate) fn remove_xattr(&mut self, name: &str) {
        self.xattrs.retain(|it| it.name != name);
    }

    pub(crate) fn has_type_quota(&self) -> bool {
        self.quota.as_ref().is_some_and(|it| !it.types.is_empty())
    }

    /// Returns the policy of a striped file, or a directory's own erasure coding policy.
    #[must_use]
    pub fn ec_policy(&self) -> Option<EcPolicy> {
        match self.layout? {
            FileLayout::Replicated => None,
            FileLayout::Striped { policy } => Some(policy),
        }
    }

    /// Returns a copy of the quotas, with no limits if the inode has none.
    pub fn quota_or_unlimited(&self) -> Quota {
        self.quota.as_deref().cloned().unwrap_or_default()
    }

    /// Returns the approximate memory used, in bytes.
    pub(crate) fn heap_bytes(&self) -> usize {
        let acl = self.acl.iter().map(|it| size_of_val(it) + it.name.len());
        let xattrs = self
            .xattrs
            .iter()
            .map(|it| size_of_val(it) + it.name.len() + it.value.len());
        size_of::<Self>() + acl.chain(xattrs).sum::<usize>()
    }
}

/// The value for inodes that have no optional attributes.
pub(crate) static NO_EXTRAS: Extras = Extras {
    acl: Vec::new(),
    xattrs: Vec::new(),
    storage_policy: None,
    quota: None,
    layout: None,
    conversion: None,
    zone_key: None,
    directory: DirectoryKind::Ordinary,
};
