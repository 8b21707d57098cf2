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
mod writing;
mod xattr;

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
pub use writing::*;
pub use xattr::*;

use crate::hdfs::HdfsFileStatusProto;

/// A request or response that holds a single string.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TextProto {
    /// A path, user name or other string, depending on the call.
    #[prost(string, required, tag = "1")]
    pub value: String,
}

/// A response that holds a single Boolean.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct FlagProto {
    /// The return value of the call.
    #[prost(bool, required, tag = "1")]
    pub result: bool,
}

/// A response that holds a single number.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct NumberProto {
    /// The return value of the call.
    #[prost(uint64, required, tag = "1")]
    pub value: u64,
}

/// A request or response with no fields, or with its optional fields omitted.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct EmptyProto {}

/// The response to `getFileInfo`, `getFileLinkInfo`, `getLocatedFileInfo` and `create`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FileResponseProto {
    /// The file status. Absent if the path does not exist.
    #[prost(message, optional, tag = "1")]
    pub fs: Option<HdfsFileStatusProto>,
}

/// The response to `getGroupsForUser`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetGroupsForUserResponseProto {
    /// The names of the user's groups.
    #[prost(string, repeated, tag = "1")]
    pub groups: Vec<String>,
}
