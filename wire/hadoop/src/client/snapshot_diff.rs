//! Messages for snapshot diffs. Hadoop's client fetches the diff between two snapshots as a paged
//! listing, and a diff with the current state as a single report.
//!
//! Hadoop declares the paths as `bytes`, which have the same encoding as strings.

use hadal_proto::snapshot::{DiffChange, DiffEntry, DiffPage, unpaged_diff_report};
use hadal_proto::{Fault, FaultClass, JavaException};

/// The memory limit for one report, which is enough for about 250,000 entries with short paths.
const REPORT_BYTES_MAX: usize = 32 << 20;

/// The maximum number of reports that a front end collects at once. Additional calls wait.
pub const DIFF_REPORTS_MAX: usize = 4;

/// The request for `getSnapshotDiffReport` and `getSnapshotDiffReportListing`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetSnapshotDiffRequestProto {
    /// The directory to compare.
    #[prost(string, required, tag = "1")]
    pub snapshot_root: String,
    /// The snapshot to start from, or empty for the current state.
    #[prost(string, required, tag = "2")]
    pub from_snapshot: String,
    /// The snapshot to end at, or empty for the current state.
    #[prost(string, required, tag = "3")]
    pub to_snapshot: String,
    /// Where the page starts, for a listing.
    #[prost(message, optional, tag = "4")]
    pub cursor: Option<SnapshotDiffReportCursorProto>,
}

/// The response to `getSnapshotDiffReport`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetSnapshotDiffReportResponseProto {
    /// The whole report.
    #[prost(message, required, tag = "1")]
    pub diff_report: SnapshotDiffReportProto,
}

/// All differences between two states of a directory.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotDiffReportProto {
    /// The directory to compare.
    #[prost(string, required, tag = "1")]
    pub snapshot_root: String,
    /// The snapshot to start from, or empty for the current state.
    #[prost(string, required, tag = "2")]
    pub from_snapshot: String,
    /// The snapshot to end at, or empty for the current state.
    #[prost(string, required, tag = "3")]
    pub to_snapshot: String,
    /// The differences, in the order that clients print them.
    #[prost(message, repeated, tag = "4")]
    pub entries: Vec<SnapshotDiffReportEntryProto>,
}

/// One difference in a report.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotDiffReportEntryProto {
    /// The path, relative to the compared directory.
    #[prost(string, required, tag = "1")]
    pub fullpath: String,
    /// `M`, `+`, `-` or `R`.
    #[prost(string, required, tag = "2")]
    pub modification_label: String,
    /// The new path, for a rename.
    #[prost(string, optional, tag = "3")]
    pub target_path: Option<String>,
}

/// The response to `getSnapshotDiffReportListing`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetSnapshotDiffReportListingResponseProto {
    /// The requested page.
    #[prost(message, required, tag = "1")]
    pub diff_report: SnapshotDiffReportListingProto,
}

/// One page of the changes from the earlier snapshot to the later one.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotDiffReportListingProto {
    /// Modified files and directories.
    #[prost(message, repeated, tag = "1")]
    pub modified_entries: Vec<SnapshotDiffReportListingEntryProto>,
    /// New directory entries.
    #[prost(message, repeated, tag = "2")]
    pub created_entries: Vec<SnapshotDiffReportListingEntryProto>,
    /// Deleted and renamed directory entries.
    #[prost(message, repeated, tag = "3")]
    pub deleted_entries: Vec<SnapshotDiffReportListingEntryProto>,
    /// Whether the request's `from_snapshot` is the earlier one.
    #[prost(bool, required, tag = "4")]
    pub is_from_earlier: bool,
    /// Where the next page starts.
    #[prost(message, required, tag = "5")]
    pub cursor: SnapshotDiffReportCursorProto,
}

/// One difference in a listing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotDiffReportListingEntryProto {
    /// The path, relative to the compared directory.
    #[prost(string, required, tag = "1")]
    pub fullpath: String,
    /// The same as `file_id` for a modified inode, and the ID of the parent otherwise.
    #[prost(uint64, required, tag = "2")]
    pub dir_id: u64,
    /// Whether a modified inode is a directory, or whether a deleted entry was renamed.
    #[prost(bool, required, tag = "3")]
    pub is_reference: bool,
    /// The new path, for a rename.
    #[prost(string, optional, tag = "4")]
    pub target_path: Option<String>,
    /// The ID of the inode that changed.
    #[prost(uint64, required, tag = "5")]
    pub file_id: u64,
}

/// A position in a listing. Clients send it back unchanged.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotDiffReportCursorProto {
    /// Holds [`DiffPage::next`]. Empty at the start and at the end of the listing.
    #[prost(string, required, tag = "1")]
    pub start_path: String,
    /// Always -1, because `start_path` alone identifies the position.
    #[prost(int32, required, tag = "2")]
    pub index: i32,
}

impl From<DiffEntry> for SnapshotDiffReportEntryProto {
    fn from(entry: DiffEntry) -> Self {
        Self {
            fullpath: entry.path,
            modification_label: entry.change.symbol().into(),
            target_path: entry.change.target().map(String::from),
        }
    }
}

impl From<DiffPage> for SnapshotDiffReportListingProto {
    fn from(page: DiffPage) -> Self {
        let mut listing = Self {
            is_from_earlier: page.is_forward,
            cursor: SnapshotDiffReportCursorProto {
                start_path: page.next.unwrap_or_default(),
                index: -1,
            },
            ..Self::default()
        };
        for entry in page.entries {
            let (list, directory, is_reference) = match entry.change {
                DiffChange::Modified => (&mut listing.modified_entries, entry.inode, entry.is_dir),
                DiffChange::Created => (&mut listing.created_entries, entry.parent, false),
                DiffChange::Deleted => (&mut listing.deleted_entries, entry.parent, false),
                // HDFS also lists the new path as created, but its client discards that entry.
                DiffChange::Renamed { .. } => (&mut listing.deleted_entries, entry.parent, true),
            };
            list.push(SnapshotDiffReportListingEntryProto {
                fullpath: entry.path,
                dir_id: directory.0,
                is_reference,
                target_path: entry.change.target().map(String::from),
                file_id: entry.inode.0,
            });
        }
        listing
    }
}

/// Collects the pages of a diff for a client that asked for a single report.
#[derive(Debug, Default)]
pub struct DiffCollector {
    entries: Vec<DiffEntry>,
    bytes: usize,
    is_forward: bool,
}

impl DiffCollector {
    /// Adds a page, and returns the `start_after` for the next one, if any.
    ///
    /// # Errors
    /// Fails if the report has become too large for one response.
    pub fn add_page(&mut self, page: DiffPage) -> Result<Option<String>, Fault> {
        for entry in page.entries {
            let paths = entry.path.len() + entry.change.target().map_or(0, str::len);
            self.bytes += size_of::<DiffEntry>() + paths;
            self.entries.push(entry);
        }
        if self.bytes > REPORT_BYTES_MAX {
            let message = format!(
                "The snapshot diff has at least {} entries, which is too many for one response. \
                 Compare two named snapshots instead, which clients fetch page by page.",
                self.entries.len()
            );
            return Err(
                Fault::new(FaultClass::InvalidArgument, message).thrown_as(JavaException::Snapshot)
            );
        }
        self.is_forward = page.is_forward;
        Ok(page.next)
    }

    /// Returns the report's entries, in the direction that the client asked for.
    #[must_use]
    pub fn finish(self) -> Vec<DiffEntry> {
        unpaged_diff_report(self.entries, self.is_forward)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::InodeId;

    #[test]
    fn oversized_report_is_refused() {
        let entry = DiffEntry {
            change: DiffChange::Created,
            path: "n".repeat(1 << 10),
            inode: InodeId(2),
            parent: InodeId(1),
            is_dir: false,
        };
        let page = DiffPage {
            is_forward: true,
            entries: vec![entry; 1 << 10],
            next: Some("n".into()),
        };
        let mut collector = DiffCollector::default();
        assert_eq!(collector.add_page(page.clone()).unwrap(), page.next);
        let fault =
            (0..REPORT_BYTES_MAX >> 20).find_map(|_| collector.add_page(page.clone()).err());
        assert!(fault.unwrap().message.contains("two named snapshots"));
    }
}
