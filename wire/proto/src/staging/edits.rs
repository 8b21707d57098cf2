//! What edits and images record about staged files and multipart uploads.

use super::{Destination, DirectoryKind, Receipt, UploadId, UploadMetadata};
use crate::client::AclEntry;
use crate::encryption::WrappedKey;
use crate::erasure::EcPolicy;
use crate::object::ObjectMetadata;
use crate::storage::StoragePolicy;
use crate::{wire_enum, wire_struct};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::{Block, ClientId, InodeId};

wire_struct! {
    /// A writer's [options](super::FileOptions), after validation.
    #[derive(Copy)]
    pub struct FileSpec {
        /// The mode after the umask.
        pub permission: u16,
        /// The mode to use under a default ACL.
        pub unmasked: Option<u16>,
        /// The replication factor, which is 1 for a striped file.
        pub replication: u16,
        /// The block size in bytes.
        pub block_size: u64,
        /// The file's own storage policy, if the writer chose one.
        pub storage_policy: Option<StoragePolicy>,
        /// The policy, if the file is striped.
        pub ec_policy: Option<EcPolicy>,
    }
}

wire_struct! {
    /// The attributes that decide who may access an inode.
    pub struct Ownership {
        /// The user name.
        pub owner: String,
        /// The group name.
        pub group: String,
        /// The permission bits.
        pub permission: u16,
        /// The ACL entries that the bits do not represent.
        pub acl: Vec<AclEntry>,
    }
}

wire_struct! {
    /// What a staged file needs beyond its inode, which has no parent to inherit from.
    pub struct StagedFile {
        /// The writer's options.
        pub spec: FileSpec,
        /// The directories with quotas that were above the target when the file was staged.
        pub payers: Vec<InodeId>,
        /// The name of the zone key that wraps the file's key, if it is encrypted.
        pub zone_key: Option<String>,
        /// What it was staged for.
        pub purpose: Purpose,
    }
}

wire_enum! {
    /// What a file was staged for.
    pub enum Purpose {
        /// To be published at this canonical path.
        0 => File { path: String },
        /// To become part of an upload.
        1 => Part { upload: UploadId },
    }
}

wire_struct! {
    /// A file that is being staged.
    pub struct NewStagedFile {
        /// The next inode ID.
        pub inode: InodeId,
        /// The last component of the target.
        pub name: String,
        /// What the file would get if it were published now.
        pub ownership: Ownership,
        /// The lease holder.
        pub holder: ClientId,
        /// The policy that places its blocks, which may be inherited from the target.
        pub storage_policy: Option<StoragePolicy>,
        /// The key, if the file is encrypted.
        pub key: Option<Box<WrappedKey>>,
        /// The block size until it is published, which is smaller if it is expected to be short.
        pub block_size: u64,
        /// The rest of its state.
        pub staged: StagedFile,
    }
}

wire_struct! {
    /// The part of a multipart upload's state that never changes.
    pub struct UploadSpec {
        /// Taken from the sequence of inode IDs.
        pub id: UploadId,
        /// The canonical path of the target.
        pub path: String,
        /// The directory that the requested path started at, such as a bucket's or the root. The
        /// upload ends when it is deleted or moved.
        pub base: InodeId,
        /// The user who started the upload.
        pub owner: String,
        /// When it was started, in milliseconds since the Unix epoch.
        pub created_ms: u64,
        /// The rules for publishing. The condition is always `Any`.
        pub destination: Destination,
        /// The options that all parts share, so that they can be joined.
        pub file: FileSpec,
        /// The headers and the kind of checksum.
        pub metadata: UploadMetadata,
    }
}

wire_struct! {
    /// Nested directories that an edit creates, with the next inode IDs.
    pub struct NewDirectories {
        /// The names, outermost first.
        pub names: Vec<String>,
        /// The same for each directory.
        pub ownership: Ownership,
        /// The same for each directory.
        pub kind: DirectoryKind,
    }
}

wire_struct! {
    /// Gives a staged file its path.
    pub struct Publication {
        /// The staged file, as it will be afterward.
        pub receipt: Receipt,
        /// The staged file's options.
        pub spec: FileSpec,
        /// Its final last block, if it is still open.
        pub last: Option<Block>,
        /// The parts whose blocks are appended to it.
        pub appended: Vec<InodeId>,
        /// The upload that this completes. Its remaining parts are dropped.
        pub upload: Option<UploadId>,
        /// The deepest existing directory.
        pub parent: InodeId,
        /// The directories between `parent` and the file.
        pub directories: Option<NewDirectories>,
        /// The last component of the path.
        pub name: String,
        /// The file that is deleted to make room.
        pub replaced: Option<InodeId>,
        /// The final owner and permissions.
        pub ownership: Ownership,
        /// The access time, in milliseconds since the Unix epoch.
        pub accessed_ms: u64,
        /// The digests and headers.
        pub metadata: ObjectMetadata,
    }
}
