//! ClientProtocol, which clients use to call NameNodes, and a few small related protocols. Field
//! numbers match `ClientNamenodeProtocol.proto`, `acl.proto`, `HAServiceProtocol.proto` and
//! `GetUserMappingsProtocol.proto`. Calls whose messages have the same layout share one type.

mod acl;
mod cluster;
mod default_state;
mod delegation;
mod encryption_key;
mod erasure;
mod ha;
mod inotify;
mod namespace;
mod quota;
mod snapshot;
mod snapshot_diff;
mod version;
mod writing;
mod xattr;
mod zones;

pub use acl::*;
pub use cluster::*;
pub use default_state::*;
pub use delegation::*;
pub use encryption_key::*;
pub use erasure::*;
pub use ha::*;
pub use inotify::*;
pub use namespace::*;
pub use quota::*;
pub use snapshot::*;
pub use snapshot_diff::*;
pub use version::*;
pub use writing::*;
pub use xattr::*;
pub use zones::*;

use crate::hdfs::HdfsFileStatusProto;
use hadal_protobuf::protobuf;

protobuf! {
    /// A request or response that holds a single string.
    pub message TextProto {
        /// A path, user name or other string, depending on the call.
        required string value = 1;
    }

    /// A response that holds a single Boolean.
    #[derive(Copy)]
    pub message FlagProto {
        /// The return value of the call.
        required bool result = 1;
    }

    /// A response that holds a single number.
    #[derive(Copy)]
    pub message NumberProto {
        /// The return value of the call.
        required uint64 value = 1;
    }

    /// A request or response with no fields, or with its optional fields omitted.
    #[derive(Copy)]
    pub message EmptyProto {}

    /// The response to `getFileInfo`, `getFileLinkInfo`, `getLocatedFileInfo` and `create`.
    pub message FileResponseProto {
        /// The file status. Absent if the path does not exist.
        optional HdfsFileStatusProto fs = 1;
    }

    /// The response to `getGroupsForUser`.
    pub message GetGroupsForUserResponseProto {
        /// The names of the user's groups.
        repeated string groups = 1;
    }
}
