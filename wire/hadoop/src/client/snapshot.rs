//! Messages for managing and listing snapshots.

use crate::hdfs::HdfsFileStatusProto;
use hadal_proto::client::FileStatus;
use hadal_proto::snapshot::{SNAPSHOTS_MAX, SnapshotStatus, SnapshottableDirectory};

/// The request for `createSnapshot`, `renameSnapshot` and `deleteSnapshot`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotRequestProto {
    /// The snapshottable directory.
    #[prost(string, required, tag = "1")]
    pub snapshot_root: String,
    /// The snapshot's name. If it is absent, `createSnapshot` generates one.
    #[prost(string, optional, tag = "2")]
    pub name: Option<String>,
    /// The new name, for `renameSnapshot`.
    #[prost(string, optional, tag = "3")]
    pub new_name: Option<String>,
}

/// The response to `getSnapshottableDirListing`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetSnapshottableDirListingResponseProto {
    /// Absent if there are no such directories.
    #[prost(message, optional, tag = "1")]
    pub list: Option<SnapshottableDirectoryListingProto>,
}

/// The directories that allow snapshots.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshottableDirectoryListingProto {
    /// Sorted by parent path and then by name.
    #[prost(message, repeated, tag = "1")]
    pub directories: Vec<SnapshottableDirectoryStatusProto>,
}

/// A directory that allows snapshots.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshottableDirectoryStatusProto {
    /// See [`snapshot_listing_status`].
    #[prost(message, required, tag = "1")]
    pub dir_status: HdfsFileStatusProto,
    /// The maximum number of snapshots.
    #[prost(uint32, required, tag = "2")]
    pub snapshot_quota: u32,
    /// The current number of snapshots.
    #[prost(uint32, required, tag = "3")]
    pub snapshot_number: u32,
    /// See [`parent_full_path`].
    #[prost(string, required, tag = "4")]
    pub parent_fullpath: String,
}

/// The response to `getSnapshotListing`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetSnapshotListingResponseProto {
    /// Present even if the directory has no snapshots.
    #[prost(message, required, tag = "1")]
    pub list: SnapshotListingProto,
}

/// A directory's snapshots.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotListingProto {
    /// Sorted by name.
    #[prost(message, repeated, tag = "1")]
    pub snapshots: Vec<SnapshotStatusProto>,
}

/// One snapshot of a directory.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotStatusProto {
    /// See [`snapshot_listing_status`].
    #[prost(message, required, tag = "1")]
    pub dir_status: HdfsFileStatusProto,
    /// The ID, which is unique within the namespace.
    #[prost(uint32, required, tag = "2")]
    pub snapshot_id: u32,
    /// The snapshottable directory.
    #[prost(string, required, tag = "3")]
    pub parent_fullpath: String,
    /// Always false, because Hadal does not defer the deletion of a snapshot.
    #[prost(bool, required, tag = "4")]
    pub is_deleted: bool,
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
