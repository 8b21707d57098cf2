//! Messages for file and directory operations.

use crate::hdfs::{
    ContentSummaryProto, FsPermissionProto, HdfsFileStatusProto, LocatedBlocksProto,
    QuotaUsageProto,
};
use bytes::Bytes;

/// The request for `getBlockLocations`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetBlockLocationsRequestProto {
    /// The path of the file.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The file offset at which the range starts.
    #[prost(uint64, required, tag = "2")]
    pub offset: u64,
    /// The length of the range, in bytes.
    #[prost(uint64, required, tag = "3")]
    pub length: u64,
}

/// The response to `getBlockLocations`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetBlockLocationsResponseProto {
    /// The blocks in the requested range.
    #[prost(message, optional, tag = "1")]
    pub locations: Option<LocatedBlocksProto>,
}

/// The request for `setReplication`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetReplicationRequestProto {
    /// The path of the file.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The new replication factor.
    #[prost(uint32, required, tag = "2")]
    pub replication: u32,
}

/// The request for `setPermission`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetPermissionRequestProto {
    /// The path of the file or directory.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The new permission bits.
    #[prost(message, required, tag = "2")]
    pub permission: FsPermissionProto,
}

/// The request for `setOwner`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetOwnerRequestProto {
    /// The path of the file or directory.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The new owner.
    #[prost(string, optional, tag = "2")]
    pub username: Option<String>,
    /// The new group.
    #[prost(string, optional, tag = "3")]
    pub groupname: Option<String>,
}

/// The request for `concat`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConcatRequestProto {
    /// The target file.
    #[prost(string, required, tag = "1")]
    pub trg: String,
    /// The files to append to the target. They are deleted afterward.
    #[prost(string, repeated, tag = "2")]
    pub srcs: Vec<String>,
}

/// The request for `rename` and `rename2`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RenameRequestProto {
    /// The current path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The new path.
    #[prost(string, required, tag = "2")]
    pub dst: String,
    /// Whether to replace an existing destination (`rename2` only).
    #[prost(bool, optional, tag = "3")]
    pub overwrite_dest: Option<bool>,
    /// Whether the rename moves the path to the trash (`rename2` only).
    #[prost(bool, optional, tag = "4")]
    pub move_to_trash: Option<bool>,
}

/// The request for `delete`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteRequestProto {
    /// The path to delete.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Whether to delete a directory's contents as well.
    #[prost(bool, required, tag = "2")]
    pub recursive: bool,
}

/// The request for `mkdirs`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MkdirsRequestProto {
    /// The directory to create.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The permission bits, with the umask applied.
    #[prost(message, required, tag = "2")]
    pub masked: FsPermissionProto,
    /// Whether to create missing parent directories.
    #[prost(bool, required, tag = "3")]
    pub create_parent: bool,
    /// The permission bits before the umask was applied.
    #[prost(message, optional, tag = "4")]
    pub unmasked: Option<FsPermissionProto>,
}

/// The request for `getListing`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetListingRequestProto {
    /// The path to list.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The name to resume after.
    #[prost(bytes = "bytes", required, tag = "2")]
    pub start_after: Bytes,
    /// Whether to include block locations.
    #[prost(bool, required, tag = "3")]
    pub need_location: bool,
}

/// The response to `getListing`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetListingResponseProto {
    /// The page, as encoded by
    /// [`DirectoryListingProto::encode_page`](crate::hdfs::DirectoryListingProto::encode_page).
    /// Absent if the path does not exist.
    #[prost(bytes = "vec", optional, tag = "1")]
    pub dir_list: Option<Vec<u8>>,
}

/// The response to `getContentSummary`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ContentSummaryResponseProto {
    /// The totals for the subtree.
    #[prost(message, required, tag = "1")]
    pub summary: ContentSummaryProto,
}

/// The response to `getQuotaUsage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct QuotaUsageResponseProto {
    /// The subtree's quotas and usage.
    #[prost(message, required, tag = "1")]
    pub usage: QuotaUsageProto,
}

/// The request for `setTimes`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetTimesRequestProto {
    /// The path of the file or directory.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The modification time in milliseconds since the Unix epoch, or -1 to leave it unchanged.
    #[prost(uint64, required, tag = "2")]
    pub mtime: u64,
    /// The access time in milliseconds since the Unix epoch, or -1 to leave it unchanged.
    #[prost(uint64, required, tag = "3")]
    pub atime: u64,
}

/// The request for `checkAccess`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CheckAccessRequestProto {
    /// The path to check.
    #[prost(string, required, tag = "1")]
    pub path: String,
    /// A bit mask of 4 (read), 2 (write) and 1 (execute).
    #[prost(uint32, required, tag = "2")]
    pub mode: u32,
}

/// The request for `getLocatedFileInfo`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetLocatedFileInfoRequestProto {
    /// The path to look up.
    #[prost(string, optional, tag = "1")]
    pub src: Option<String>,
    /// Whether the client intends to read the file.
    #[prost(bool, optional, tag = "2")]
    pub need_block_token: Option<bool>,
}

/// The request for `getBatchedListing`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetBatchedListingRequestProto {
    /// The paths to list. Must be the same for every page.
    #[prost(string, repeated, tag = "1")]
    pub paths: Vec<String>,
    /// The cursor from the previous page. Empty for the first page.
    #[prost(bytes = "bytes", required, tag = "2")]
    pub start_after: Bytes,
    /// Whether to include the blocks of each file.
    #[prost(bool, required, tag = "3")]
    pub need_location: bool,
}

/// The response to `getBatchedListing`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetBatchedListingResponseProto {
    /// One listing for each path that appears in this page.
    #[prost(message, repeated, tag = "1")]
    pub listings: Vec<BatchedListingProto>,
    /// Whether another page follows.
    #[prost(bool, required, tag = "2")]
    pub has_more: bool,
    /// The cursor for the next page, if there is one, as an encoded [`ListingCursorProto`].
    #[prost(bytes = "bytes", required, tag = "3")]
    pub start_after: Bytes,
}

/// The results for one path within a page of a batched listing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BatchedListingProto {
    /// The directory entries. Empty if `exception` is set.
    #[prost(message, repeated, tag = "1")]
    pub partial_listing: Vec<HdfsFileStatusProto>,
    /// Index into the request's paths.
    #[prost(uint32, required, tag = "2")]
    pub parent_idx: u32,
    /// The error, if the path could not be listed.
    #[prost(message, optional, tag = "3")]
    pub exception: Option<RemoteExceptionProto>,
}

/// An exception inside a successful response.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RemoteExceptionProto {
    /// The fully qualified Java class name.
    #[prost(string, required, tag = "1")]
    pub class_name: String,
    /// The exception's message.
    #[prost(string, optional, tag = "2")]
    pub message: Option<String>,
}

/// The position at which a batched listing resumes. It is opaque to clients, so Hadal uses its own
/// format.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListingCursorProto {
    /// A hash of the request's paths.
    #[prost(fixed64, required, tag = "1")]
    pub checksum: u64,
    /// Index into the request's paths.
    #[prost(uint32, required, tag = "2")]
    pub path_index: u32,
    /// The last name returned for the path at `path_index`, if any.
    #[prost(string, required, tag = "3")]
    pub start_after: String,
}
