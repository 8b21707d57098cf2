//! Staged files and multipart uploads, which have no path until they are published.

pub mod edits;

use crate::object::{Checksum, ChecksumKind, ETag, FileVersion, Header};
use crate::{wire_enum, wire_struct};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::{Block, InodeId};

/// The umask of a client that does not send its own.
pub const DEFAULT_UMASK: u16 = 0o022;

wire_enum! {
    /// What must be at a path for a call to replace or delete it. If it does not hold, the call
    /// fails with `NotFound` if there is nothing, and otherwise with `ConditionFailed`.
    #[derive(Copy)]
    pub enum Condition {
        /// Anything or nothing.
        0 => Any,
        /// Nothing.
        1 => Absent,
        /// Anything.
        2 => Exists,
        /// A closed file with this [tag](crate::client::FileStatus::etag).
        3 => ETag { etag: ETag },
        /// This version of a closed file.
        4 => Version { version: FileVersion },
    }
}

wire_enum! {
    /// What to do about missing parent directories.
    #[derive(Copy)]
    pub enum Parents {
        /// Fail with `NotFound`.
        0 => Existing,
        /// Create them as `Create` does.
        1 => Ordinary,
        /// Create them as [`DirectoryKind::Implicit`], with the permissions that `Mkdirs` gives.
        2 => Implicit,
    }
}

wire_enum! {
    /// Why a directory exists.
    #[derive(Copy, Default)]
    pub enum DirectoryKind {
        /// A file system call created it, or changed its permissions.
        #[default]
        0 => Ordinary,
        /// It exists only to hold its entries, and `DeleteObject` removes it with the last one.
        1 => Implicit,
        /// `PutDirectory` made it an object in its own right.
        2 => Marker,
        /// `DeleteObject` would have removed it, but for its attributes. It has no key even if it is
        /// empty.
        @since(8) 3 => Retained,
    }
}

wire_struct! {
    /// The rules for publishing at a path.
    #[derive(Copy)]
    pub struct Destination {
        /// What to do about missing directories. A bucket's own directory is never created.
        pub parents: Parents,
        /// What may be at the path.
        pub condition: Condition,
        /// Whether to replace a file that the caller may delete but not write, as a rename does.
        pub force: bool,
        /// The umask for markers and implicit directories. If `None`, it is inferred from the file's
        /// mode, or else is [`DEFAULT_UMASK`].
        @since(8, None) pub umask: Option<u16>,
    }
}

wire_struct! {
    /// A writer's choices for a new file. The fields match those of `Create`.
    #[allow(missing_docs)]
    pub struct FileOptions {
        pub permission: u16,
        pub unmasked: Option<u16>,
        pub replication: u16,
        pub block_size: u64,
        pub storage_policy: Option<String>,
        pub ec_policy: Option<String>,
    }
}

wire_struct! {
    /// A staged file that the caller has finished writing.
    #[derive(Copy)]
    pub struct Written {
        /// The file, whose lease the caller holds.
        pub inode: InodeId,
        /// Its last block, with the final length.
        pub last: Option<Block>,
    }
}

wire_struct! {
    /// Attributes that a file has from the moment it is published, instead of the usual ones.
    #[derive(Default)]
    pub struct Overrides {
        /// The owner, unless empty. The rules of `SetOwner` apply.
        pub owner: String,
        /// The group, unless empty.
        pub group: String,
        /// The permission bits, regardless of any default ACL.
        pub permission: Option<u16>,
        /// The modification time, in milliseconds since the Unix epoch.
        pub modified_ms: Option<u64>,
        /// The access time, in the same unit.
        pub accessed_ms: Option<u64>,
    }
}

wire_struct! {
    /// A file as it was when it was published. A retry gets the same, even if the file is gone.
    #[derive(Copy)]
    pub struct Receipt {
        /// The inode ID.
        pub inode: InodeId,
        /// The length in bytes.
        pub length: u64,
        /// The modification time, in milliseconds since the Unix epoch.
        pub modified_ms: u64,
        /// The version, for a later [`Condition::Version`].
        pub version: FileVersion,
        /// The digest, or else the tag of the version.
        pub etag: ETag,
    }
}

wire_struct! {
    /// Identifies a multipart upload. It is not a secret.
    #[derive(Copy, PartialOrd, Ord, Hash, Default)]
    pub struct UploadId {
        /// Later uploads have higher values.
        pub value: u64,
    }
}

wire_struct! {
    /// What a multipart upload records for the file that it will produce.
    #[derive(Default)]
    pub struct UploadMetadata {
        /// The file's headers.
        pub headers: Vec<Header>,
        /// The checksum that the uploader has announced. The NameNode only stores this.
        pub checksum: Option<ChecksumKind>,
    }
}

wire_struct! {
    /// A multipart upload in progress.
    pub struct UploadInfo {
        /// The ID, which calls pass along with the path.
        pub id: UploadId,
        /// The target: as requested in `ListParts`, and relative to the directory in `ListUploads`.
        pub path: String,
        /// The user who started it.
        pub owner: String,
        /// When it was started, in milliseconds since the Unix epoch.
        pub created_ms: u64,
        /// See [`UploadMetadata::checksum`].
        pub checksum: Option<ChecksumKind>,
    }
}

wire_struct! {
    /// A position in a list of uploads.
    #[derive(Default)]
    pub struct UploadCursor {
        /// The relative path to resume at. Empty for the first page.
        pub path: String,
        /// The upload of that path to resume after. The highest value skips them all.
        pub id: UploadId,
    }
}

wire_struct! {
    /// Identifies the contents of one part.
    #[derive(Copy)]
    pub struct PartTag {
        /// The number, from 1 to [`PARTS_MAX`](crate::object::PARTS_MAX).
        pub number: u16,
        /// The MD5 that the uploader computed.
        pub md5: [u8; 16],
    }
}

wire_struct! {
    /// A committed part of a multipart upload.
    pub struct PartInfo {
        /// The number and the digest.
        pub tag: PartTag,
        /// The checksum that the uploader computed.
        pub checksum: Option<Checksum>,
        /// The uploader can pass its [inode path](crate::inode_path) to `GetBlockLocations`.
        pub inode: InodeId,
        /// The length in bytes.
        pub length: u64,
        /// When it was committed, in milliseconds since the Unix epoch.
        pub modified_ms: u64,
    }
}

wire_struct! {
    /// One page of an upload's parts.
    pub struct PartPage {
        /// The upload that they belong to.
        pub upload: UploadInfo,
        /// Whether the target is in an encryption zone. See [`Completion::copy`].
        pub is_encrypted: bool,
        /// The parts, sorted by number.
        pub parts: Vec<PartInfo>,
        /// Whether more parts follow.
        pub is_truncated: bool,
    }
}

wire_struct! {
    /// How to make a file of an upload's parts.
    pub struct Completion {
        /// At least one part, sorted by number. All other parts are dropped.
        pub parts: Vec<PartTag>,
        /// The minimum length of each part but the last, in bytes.
        pub part_len_min: u64,
        /// The MD5 of the parts' concatenated MD5s.
        pub md5: [u8; 16],
        /// The file's checksum.
        pub checksum: Option<Checksum>,
        /// What may be at the path.
        pub condition: Condition,
        /// A staged copy of the parts, to publish in their place. Encrypted parts have different
        /// keys, so without this, joining them fails with `NeedsCopy`.
        pub copy: Option<Written>,
    }
}
