//! Messages for managing and listing snapshots.

use crate::hdfs::HdfsFileStatusProto;
use hadal_proto::client::FileStatus;
use hadal_proto::snapshot::{SNAPSHOTS_MAX, SnapshotStatus, SnapshottableDirectory};
use hadal_protobuf::protobuf;

protobuf! {
    /// The request for `createSnapshot`, `renameSnapshot` and `deleteSnapshot`.
    pub message SnapshotRequestProto {
        /// The snapshottable directory.
        required string snapshot_root = 1;
        /// The snapshot's name. If it is absent, `createSnapshot` generates one.
        optional string name = 2;
        /// The new name, for `renameSnapshot`.
        optional string new_name = 3;
    }

    /// The response to `getSnapshottableDirListing`.
    pub message GetSnapshottableDirListingResponseProto {
        /// Absent if there are no such directories.
        optional SnapshottableDirectoryListingProto list = 1;
    }

    /// The directories that allow snapshots.
    pub message SnapshottableDirectoryListingProto {
        /// Sorted by parent path and then by name.
        repeated SnapshottableDirectoryStatusProto directories = 1;
    }

    /// A directory that allows snapshots.
    pub message SnapshottableDirectoryStatusProto {
        /// See [`snapshot_listing_status`].
        required HdfsFileStatusProto dir_status = 1;
        /// The maximum number of snapshots.
        required uint32 snapshot_quota = 2;
        /// The current number of snapshots.
        required uint32 snapshot_number = 3;
        /// See [`parent_full_path`].
        required string parent_fullpath = 4;
    }

    /// The response to `getSnapshotListing`.
    pub message GetSnapshotListingResponseProto {
        /// Present even if the directory has no snapshots.
        required SnapshotListingProto list = 1;
    }

    /// A directory's snapshots.
    pub message SnapshotListingProto {
        /// Sorted by name.
        repeated SnapshotStatusProto snapshots = 1;
    }

    /// One snapshot of a directory.
    pub message SnapshotStatusProto {
        /// See [`snapshot_listing_status`].
        required HdfsFileStatusProto dir_status = 1;
        /// The ID, which is unique within the namespace.
        required uint32 snapshot_id = 2;
        /// The snapshottable directory.
        required string parent_fullpath = 3;
        /// Always false, because Hadal does not defer the deletion of a snapshot.
        required bool is_deleted = 4;
    }
}

impl GetSnapshottableDirListingResponseProto {
    /// Converts a listing.
    #[must_use]
    pub fn new(directories: Vec<SnapshottableDirectory>) -> Self {
        let convert = |directory: SnapshottableDirectory| SnapshottableDirectoryStatusProto {
            dir_status: HdfsFileStatusProto::named(snapshot_listing_status(directory.status)),
            snapshot_quota: SNAPSHOTS_MAX,
            snapshot_number: directory.snapshots,
            parent_fullpath: parent_full_path(&directory.path).into(),
        };
        let list = (!directories.is_empty()).then(|| SnapshottableDirectoryListingProto {
            directories: directories.into_iter().map(convert).collect(),
        });
        Self { list }
    }
}

impl GetSnapshotListingResponseProto {
    /// Converts the listing of the snapshots of `directory`.
    #[must_use]
    pub fn new(directory: &str, snapshots: Vec<SnapshotStatus>) -> Self {
        let convert = |snapshot: SnapshotStatus| SnapshotStatusProto {
            dir_status: HdfsFileStatusProto::named(snapshot_listing_status(snapshot.status)),
            snapshot_id: snapshot.id,
            parent_fullpath: directory.into(),
            is_deleted: false,
        };
        let snapshots = snapshots.into_iter().map(convert).collect();
        Self {
            list: SnapshotListingProto { snapshots },
        }
    }
}

/// Clears the fields that HDFS leaves out when it lists snapshots or snapshottable directories.
#[must_use]
pub fn snapshot_listing_status(status: FileStatus) -> FileStatus {
    FileStatus {
        has_acl: false,
        is_encrypted: false,
        is_snapshottable: false,
        storage_policy: None,
        ec_policy: None,
        ..status
    }
}

/// Returns the parent of an absolute path, or an empty string for the root.
#[must_use]
pub fn parent_full_path(path: &str) -> &str {
    match path.rsplit_once('/') {
        None | Some(("", "")) => "",
        Some(("", _)) => "/",
        Some((parent, _)) => parent,
    }
}
