//! Messages about files and directories.

use crate::hdfs::{
    ContentSummaryProto, FsPermissionProto, HdfsFileStatusProto, LocatedBlocksProto,
    QuotaUsageProto,
};
use bytes::Bytes;

/// To getBlockLocations.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetBlockLocationsRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// First byte.
    #[prost(uint64, required, tag = "2")]
    pub offset: u64,
    /// How many.
    #[prost(uint64, required, tag = "3")]
    pub length: u64,
}

/// From getBlockLocations.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetBlockLocationsResponseProto {
    /// The blocks.
    #[prost(message, optional, tag = "1")]
    pub locations: Option<LocatedBlocksProto>,
}

/// To setReplication.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetReplicationRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Copies.
    #[prost(uint32, required, tag = "2")]
    pub replication: u32,
}

/// To setPermission.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetPermissionRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Permission bits.
    #[prost(message, required, tag = "2")]
    pub permission: FsPermissionProto,
}

/// To setOwner.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetOwnerRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// New owner.
    #[prost(string, optional, tag = "2")]
    pub username: Option<String>,
    /// New group.
    #[prost(string, optional, tag = "3")]
    pub groupname: Option<String>,
}

/// To concat.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConcatRequestProto {
    /// What grows.
    #[prost(string, required, tag = "1")]
    pub trg: String,
    /// What is appended to it, and goes.
    #[prost(string, repeated, tag = "2")]
    pub srcs: Vec<String>,
}

/// To rename and rename2.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RenameRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// New path.
    #[prost(string, required, tag = "2")]
    pub dst: String,
    /// Replaces what is there; of rename2 only.
    #[prost(bool, optional, tag = "3")]
    pub overwrite_dest: Option<bool>,
    /// The rename stands in for a delete; of rename2 only.
    #[prost(bool, optional, tag = "4")]
    pub move_to_trash: Option<bool>,
}

/// To delete.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// With everything below it.
    #[prost(bool, required, tag = "2")]
    pub recursive: bool,
}

/// To mkdirs.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MkdirsRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Permission bits.
    #[prost(message, required, tag = "2")]
    pub masked: FsPermissionProto,
    /// Makes directories on the way.
    #[prost(bool, required, tag = "3")]
    pub create_parent: bool,
}

/// To getListing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetListingRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Name behind which to go on.
    #[prost(bytes = "bytes", required, tag = "2")]
    pub start_after: Bytes,
    /// Whether blocks are wanted, too.
    #[prost(bool, required, tag = "3")]
    pub need_location: bool,
}

/// From getListing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetListingResponseProto {
    /// The page, from [`DirectoryListingProto::encode_page`](crate::hdfs::DirectoryListingProto::encode_page); absent
    /// when there is nothing at the path.
    #[prost(bytes = "vec", optional, tag = "1")]
    pub dir_list: Option<Vec<u8>>,
}

/// From getContentSummary.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ContentSummaryResponseProto {
    /// The sums.
    #[prost(message, required, tag = "1")]
    pub summary: ContentSummaryProto,
}

/// From getQuotaUsage.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct QuotaUsageResponseProto {
    /// The sums.
    #[prost(message, required, tag = "1")]
    pub usage: QuotaUsageProto,
}

/// To setTimes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetTimesRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Last change, ms since 1970; -1 leaves it.
    #[prost(uint64, required, tag = "2")]
    pub mtime: u64,
    /// Last access, ms since 1970; -1 leaves it.
    #[prost(uint64, required, tag = "3")]
    pub atime: u64,
}

/// To checkAccess.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CheckAccessRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub path: String,
    /// Bits: 4 read, 2 write, 1 execute.
    #[prost(uint32, required, tag = "2")]
    pub mode: u32,
}

/// To getLocatedFileInfo.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetLocatedFileInfoRequestProto {
    /// Path.
    #[prost(string, optional, tag = "1")]
    pub src: Option<String>,
    /// The client wants to read the file.
    #[prost(bool, optional, tag = "2")]
    pub need_block_token: Option<bool>,
}

/// To getBatchedListing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetBatchedListingRequestProto {
    /// The same list for every page.
    #[prost(string, repeated, tag = "1")]
    pub paths: Vec<String>,
    /// Empty at first, then the value from the previous page.
    #[prost(bytes = "bytes", required, tag = "2")]
    pub start_after: Bytes,
    /// Whether to include the blocks of each file.
    #[prost(bool, required, tag = "3")]
    pub need_location: bool,
}

/// From getBatchedListing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetBatchedListingResponseProto {
    /// One for each path that has a part in this page.
    #[prost(message, repeated, tag = "1")]
    pub listings: Vec<BatchedListingProto>,
    /// Whether another page follows.
    #[prost(bool, required, tag = "2")]
    pub has_more: bool,
    /// An encoded [`ListingCursorProto`] if another page follows.
    #[prost(bytes = "bytes", required, tag = "3")]
    pub start_after: Bytes,
}

/// One path's part of a page of a batched listing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BatchedListingProto {
    /// The entries, unless there is an exception.
    #[prost(message, repeated, tag = "1")]
    pub partial_listing: Vec<HdfsFileStatusProto>,
    /// Index into the request's paths.
    #[prost(uint32, required, tag = "2")]
    pub parent_idx: u32,
    /// Why the path cannot be listed.
    #[prost(message, optional, tag = "3")]
    pub exception: Option<RemoteExceptionProto>,
}

/// An exception inside a successful response.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RemoteExceptionProto {
    /// Full name of the Java class.
    #[prost(string, required, tag = "1")]
    pub class_name: String,
    /// The exception's message.
    #[prost(string, optional, tag = "2")]
    pub message: Option<String>,
}

/// Where a batched listing continues. Clients do not look inside, so the format is Hadal's own.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListingCursorProto {
    /// A hash of the request's paths.
    #[prost(fixed64, required, tag = "1")]
    pub checksum: u64,
    /// Index into the request's paths.
    #[prost(uint32, required, tag = "2")]
    pub path_index: u32,
    /// The last name returned for that path, if any.
    #[prost(string, required, tag = "3")]
    pub start_after: String,
}
