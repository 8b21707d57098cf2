//! ClientProtocol, with which clients call NameNodes, and the small protocols beside it. The messages have the field
//! numbers of `ClientNamenodeProtocol.proto`, `acl.proto`, `HAServiceProtocol.proto` and
//! `GetUserMappingsProtocol.proto`. Calls with messages of the same form share one type here.

mod cluster;
mod default_state;
mod ha;
mod namespace;
mod writing;

pub use cluster::*;
pub use default_state::*;
pub use ha::*;
pub use namespace::*;
pub use writing::*;

use crate::hdfs::HdfsFileStatusProto;

/// A request or response with a single text, such as a path or a user name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TextProto {
    /// The text.
    #[prost(string, required, tag = "1")]
    pub value: String,
}

/// A response with a single Boolean.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct FlagProto {
    /// The value.
    #[prost(bool, required, tag = "1")]
    pub result: bool,
}

/// A response with a single number.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct NumberProto {
    /// The number.
    #[prost(uint64, required, tag = "1")]
    pub value: u64,
}

/// A request or response without content, or whose optional content is missing.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct EmptyProto {}

/// From getFileInfo, getFileLinkInfo, getLocatedFileInfo and create.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FileResponseProto {
    /// The file; absent when there is nothing.
    #[prost(message, optional, tag = "1")]
    pub fs: Option<HdfsFileStatusProto>,
}

/// From getGroupsForUser.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetGroupsForUserResponseProto {
    /// Their names.
    #[prost(string, repeated, tag = "1")]
    pub groups: Vec<String>,
}
