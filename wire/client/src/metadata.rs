//! Information about files, trees and the whole file system.

use crate::object::{ChecksumKind, ETag, Version};
use hadal_client_core::{ContentSummary, FileStatus, reopening_path, version_and_etag};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(crate) fn time(ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(ms)
}

/// The permission bits and the sticky bit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Permissions(u16);

impl Permissions {
    /// Wraps a Unix mode, such as `0o644`.
    pub const fn from_mode(mode: u16) -> Self {
        Self(mode)
    }

    /// Returns the Unix mode, without bits for the file type.
    pub const fn mode(self) -> u16 {
        self.0
    }
}

/// The attributes of a file or directory. Times have a resolution of one millisecond.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Metadata(pub(crate) FileStatus);

crate::unwraps_to!(Metadata => FileStatus);

impl Metadata {
    /// Whether this is a directory.
    pub fn is_dir(&self) -> bool {
        self.0.is_dir
    }

    /// Whether this is a file. There are no links or special files.
    pub fn is_file(&self) -> bool {
        !self.0.is_dir
    }

    /// The length in bytes, or 0 for a directory. It lags behind while the file is being written.
    pub fn len(&self) -> u64 {
        self.0.length
    }

    /// Whether this is a file without bytes or a directory without entries.
    pub fn is_empty(&self) -> bool {
        self.0.length == 0 && self.0.children == 0
    }

    /// The inode number, which survives a rename.
    pub fn ino(&self) -> u64 {
        self.0.inode.0
    }

    /// Changes when the file is replaced, appended to or truncated.
    pub fn version(&self) -> Version {
        Version(version_and_etag(&self.0).0)
    }

    /// The [digest](Self::digest), or else a tag that is derived from the version and ends in `-1`.
    /// The S3 gateway and the `ObjectStore` both report this.
    pub fn etag(&self) -> ETag {
        ETag(version_and_etag(&self.0).1)
    }

    /// The digest that the file was published with, unless its contents have changed since or the
    /// user may not read it.
    pub fn digest(&self) -> Option<ETag> {
        self.0.digest.map(ETag)
    }

    /// The kind of the file's [checksum](crate::Object::checksum), if it has one.
    pub fn checksum_kind(&self) -> Option<ChecksumKind> {
        self.0.checksum_kind.map(ChecksumKind::from_wire)
    }

    /// The time of the last modification.
    pub fn modified(&self) -> SystemTime {
        time(self.0.modified_ms)
    }

    /// The time of the last access, which the NameNode updates only occasionally.
    pub fn accessed(&self) -> SystemTime {
        time(self.0.accessed_ms)
    }

    /// The permission bits. With an ACL, the group's bits hold its mask.
    pub fn permissions(&self) -> Permissions {
        Permissions(self.0.permission)
    }

    /// The owner's user name.
    pub fn owner(&self) -> &str {
        &self.0.owner
    }

    /// The name of the owning group.
    pub fn group(&self) -> &str {
        &self.0.group
    }

    /// The requested number of replicas, or 0 for a directory.
    pub fn replication(&self) -> u16 {
        self.0.replication
    }

    /// The block size in bytes, or 0 for a directory.
    pub fn block_size(&self) -> u64 {
        self.0.block_size
    }

    /// Whether a client has the file open for writing.
    pub fn is_being_written(&self) -> bool {
        self.0.under_construction
    }

    /// Whether this is in an [encryption zone](crate::EncryptionZone), or is the root of one.
    pub fn is_encrypted(&self) -> bool {
        self.0.is_encrypted
    }

    /// The erasure coding policy of a striped file, or of new files in a directory.
    pub fn ec_policy(&self) -> Option<String> {
        self.0.ec_policy.map(|policy| policy.to_string())
    }

    /// The storage policy that applies, such as `HOT`.
    pub fn storage_policy(&self) -> &str {
        self.0.storage_policy.unwrap_or_default().hdfs_name()
    }

    /// Given the `path` that this metadata came from, returns a path that keeps referring to the
    /// same file after it is renamed, and never to a file that replaces it. A path in a snapshot or
    /// in `/.reserved/raw` is returned unchanged. So is one that starts at a bucket, which only
    /// [`File::pinned_path`](crate::File::pinned_path) can pin.
    pub fn pinned_path(&self, path: &str) -> String {
        reopening_path(path, self.0.inode)
    }
}

/// The totals and quotas of a directory tree, including what its snapshots retain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Usage(pub(crate) ContentSummary);

crate::unwraps_to!(Usage => ContentSummary);

impl Usage {
    /// The number of files.
    pub fn files(&self) -> u64 {
        self.0.files
    }

    /// The number of directories, including the top one.
    pub fn directories(&self) -> u64 {
        self.0.directories
    }

    /// The total length of the files, in bytes.
    pub fn bytes(&self) -> u64 {
        self.0.length
    }

    /// The bytes stored, counting every replica.
    pub fn space_consumed(&self) -> u64 {
        self.0.space_consumed
    }

    /// The limit on files plus directories.
    pub fn name_quota(&self) -> Option<u64> {
        self.0.quota
    }

    /// The limit on [`space_consumed`](Self::space_consumed).
    pub fn space_quota(&self) -> Option<u64> {
        self.0.space_quota
    }
}

/// The disk space of the live DataNodes, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Capacity {
    /// The size of all volumes.
    pub total: u64,
    /// The space that this nameservice uses, counting every replica.
    pub used: u64,
    /// The space that is left for new replicas.
    pub available: u64,
}
