//! Messages for file and directory operations.

use crate::hdfs::{
    ContentSummaryProto, FsPermissionProto, HdfsFileStatusProto, LocatedBlocksProto,
    QuotaUsageProto,
};
use hadal_protobuf::protobuf;

protobuf! {
    /// The request for `getBlockLocations`.
    pub message GetBlockLocationsRequestProto {
        /// The path of the file.
        required string src = 1;
        /// The file offset at which the range starts.
        required uint64 offset = 2;
        /// The length of the range, in bytes.
        required uint64 length = 3;
    }

    /// The response to `getBlockLocations`.
    pub message GetBlockLocationsResponseProto {
        /// The blocks in the requested range.
        optional LocatedBlocksProto locations = 1;
    }

    /// The request for `setReplication`.
    pub message SetReplicationRequestProto {
        /// The path of the file.
        required string src = 1;
        /// The new replication factor.
        required uint32 replication = 2;
    }

    /// The request for `setPermission`.
    pub message SetPermissionRequestProto {
        /// The path of the file or directory.
        required string src = 1;
        /// The new permission bits.
        required FsPermissionProto permission = 2;
    }

    /// The request for `setOwner`.
    pub message SetOwnerRequestProto {
        /// The path of the file or directory.
        required string src = 1;
        /// The new owner.
        optional string username = 2;
        /// The new group.
        optional string groupname = 3;
    }

    /// The request for `concat`.
    pub message ConcatRequestProto {
        /// The target file.
        required string trg = 1;
        /// The files to append to the target. They are deleted afterward.
        repeated string srcs = 2;
    }

    /// The request for `rename` and `rename2`.
    pub message RenameRequestProto {
        /// The current path.
        required string src = 1;
        /// The new path.
        required string dst = 2;
        /// Whether to replace an existing destination (`rename2` only).
        optional bool overwrite_dest = 3;
        /// Whether the rename moves the path to the trash (`rename2` only).
        optional bool move_to_trash = 4;
    }

    /// The request for `delete`.
    pub message DeleteRequestProto {
        /// The path to delete.
        required string src = 1;
        /// Whether to delete a directory's contents as well.
        required bool recursive = 2;
    }

    /// The request for `mkdirs`.
    pub message MkdirsRequestProto {
        /// The directory to create.
        required string src = 1;
        /// The permission bits, with the umask applied.
        required FsPermissionProto masked = 2;
        /// Whether to create missing parent directories.
        required bool create_parent = 3;
        /// The permission bits before the umask was applied.
        optional FsPermissionProto unmasked = 4;
    }

    /// The request for `getListing`.
    pub message GetListingRequestProto {
        /// The path to list.
        required string src = 1;
        /// The name to resume after.
        required bytes start_after = 2;
        /// Whether to include block locations.
        required bool need_location = 3;
    }

    /// The response to `getListing`.
    pub message GetListingResponseProto {
        /// The page, as encoded by
        /// [`DirectoryListingProto::encode_page`](crate::hdfs::DirectoryListingProto::encode_page).
        /// Absent if the path does not exist.
        optional Vec<u8> dir_list = 1;
    }

    /// The response to `getContentSummary`.
    pub message ContentSummaryResponseProto {
        /// The totals for the subtree.
        required ContentSummaryProto summary = 1;
    }

    /// The response to `getQuotaUsage`.
    pub message QuotaUsageResponseProto {
        /// The subtree's quotas and usage.
        required QuotaUsageProto usage = 1;
    }

    /// The request for `setTimes`.
    pub message SetTimesRequestProto {
        /// The path of the file or directory.
        required string src = 1;
        /// The modification time in milliseconds since the Unix epoch, or -1 to leave it unchanged.
        required uint64 mtime = 2;
        /// The access time in milliseconds since the Unix epoch, or -1 to leave it unchanged.
        required uint64 atime = 3;
    }

    /// The request for `checkAccess`.
    pub message CheckAccessRequestProto {
        /// The path to check.
        required string path = 1;
        /// A bit mask of 4 (read), 2 (write) and 1 (execute).
        required uint32 mode = 2;
    }

    /// The request for `getLocatedFileInfo`.
    pub message GetLocatedFileInfoRequestProto {
        /// The path to look up.
        optional string src = 1;
        /// Whether the client intends to read the file.
        optional bool need_block_token = 2;
    }

    /// The request for `getBatchedListing`.
    pub message GetBatchedListingRequestProto {
        /// The paths to list. Must be the same for every page.
        repeated string paths = 1;
        /// The cursor from the previous page. Empty for the first page.
        required bytes start_after = 2;
        /// Whether to include the blocks of each file.
        required bool need_location = 3;
    }

    /// The response to `getBatchedListing`.
    pub message GetBatchedListingResponseProto {
        /// One listing for each path that appears in this page.
        repeated BatchedListingProto listings = 1;
        /// Whether another page follows.
        required bool has_more = 2;
        /// The cursor for the next page, if there is one, as an encoded [`ListingCursorProto`].
        required bytes start_after = 3;
    }

    /// The results for one path within a page of a batched listing.
    pub message BatchedListingProto {
        /// The directory entries. Empty if `exception` is set.
        repeated HdfsFileStatusProto partial_listing = 1;
        /// Index into the request's paths.
        required uint32 parent_idx = 2;
        /// The error, if the path could not be listed.
        optional RemoteExceptionProto exception = 3;
    }

    /// An exception inside a successful response.
    pub message RemoteExceptionProto {
        /// The fully qualified Java class name.
        required string class_name = 1;
        /// The exception's message.
        optional string message = 2;
    }

    /// The position at which a batched listing resumes. It is opaque to clients, so Hadal uses its
    /// own format.
    pub message ListingCursorProto {
        /// A hash of the request's paths.
        required fixed64 checksum = 1;
        /// Index into the request's paths.
        required uint32 path_index = 2;
        /// The last name returned for the path at `path_index`, if any.
        required string start_after = 3;
    }
}
