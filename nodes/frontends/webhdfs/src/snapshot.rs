//! Operations that manage, list and compare snapshots.

use crate::json::{self, Reply};
use crate::namespace::{PathRequest, empty_response, unexpected};
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use hadal_client_core::ClientError;
use hadal_hadoop::client::{
    DIFF_REPORTS_MAX, DiffCollector, SnapshotDiffReportListingEntryProto,
    SnapshotDiffReportListingProto, parent_full_path, snapshot_listing_status,
};
use hadal_proto::client::{Request, Response};
use hadal_proto::snapshot::{
    DiffChange, DiffEntry, SNAPSHOT_DIR, SNAPSHOTS_MAX, SnapshotStatus, SnapshottableDirectory,
};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

const NAME: &str = "snapshotname";
const OLD_NAME: &str = "oldsnapshotname";

/// One permit per diff report that is being collected.
static DIFF_REPORTS: Semaphore = Semaphore::const_new(DIFF_REPORTS_MAX);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SnapshotOperation {
    Allow,
    Disallow,
    Create,
    Rename,
    Delete,
    ListDirectories,
    List,
    Diff,
    DiffListing,
}

impl PathRequest<'_> {
    pub(crate) async fn snapshot(&self, operation: SnapshotOperation) -> Reply {
        let path = self.path.to_owned();
        let request = match operation {
            SnapshotOperation::Allow => Request::AllowSnapshot { path },
            SnapshotOperation::Disallow => Request::DisallowSnapshot { path },
            SnapshotOperation::Create => Request::CreateSnapshot {
                path,
                name: self.text_or_empty(NAME),
            },
            SnapshotOperation::Rename => Request::RenameSnapshot {
                path,
                from: self.parameters.required(OLD_NAME)?.into(),
                to: self.parameters.required(NAME)?.into(),
            },
            SnapshotOperation::Delete => Request::DeleteSnapshot {
                path,
                name: self.parameters.required(NAME)?.into(),
            },
            SnapshotOperation::ListDirectories => Request::ListSnapshottableDirectories,
            SnapshotOperation::List => Request::ListSnapshots { path },
            SnapshotOperation::Diff => return self.diff_report().await,
            SnapshotOperation::DiffListing => {
                self.diff_request(self.text_or_empty("snapshotdiffstartpath"))
            }
        };
        let value = match self.dfs.core().call(request).await? {
            Response::Done => return empty_response(),
            Response::SnapshotCreated { path } => json::path(&path),
            Response::SnapshottableDirectories { directories } => directory_list(directories),
            Response::Snapshots { snapshots } => snapshot_list(self.path, snapshots),
            Response::SnapshotDiff { page } => diff_listing(&page.into()),
            other => return Err(unexpected(&other)),
        };
        json::reply(&value)
    }

    async fn diff_report(&self) -> Reply {
        let _permit = DIFF_REPORTS.acquire().await;
        let mut collector = DiffCollector::default();
        let mut next = Some(String::new());
        while let Some(start_after) = next {
            let page = match self.dfs.core().call(self.diff_request(start_after)).await? {
                Response::SnapshotDiff { page } => page,
                other => return Err(unexpected(&other)),
            };
            next = collector.add_page(page).map_err(ClientError::Fault)?;
        }
        // Serialize each entry separately, because one tree of JSON values for the whole report
        // would take about ten times as much memory.
        let entries: Vec<String> = collector.finish().iter().map(report_entry).collect();
        let fields = format!(
            r#""diffList":[{}],"fromSnapshot":{},"snapshotRoot":{},"toSnapshot":{}"#,
            entries.join(","),
            Value::from(self.text_or_empty(OLD_NAME)),
            Value::from(self.path),
            Value::from(self.text_or_empty(NAME)),
        );
        let body = format!(r#"{{"SnapshotDiffReport":{{{fields}}}}}"#);
        Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
    }

    fn diff_request(&self, start_after: String) -> Request {
        Request::GetSnapshotDiff {
            path: self.path.into(),
            from: self.text_or_empty(OLD_NAME),
            to: self.text_or_empty(NAME),
            start_after,
        }
    }

    fn text_or_empty(&self, name: &str) -> String {
        self.parameters.text(name).unwrap_or_default().into()
    }
}

fn directory_list(directories: Vec<SnapshottableDirectory>) -> Value {
    let convert = |directory: SnapshottableDirectory| {
        let status = snapshot_listing_status(directory.status);
        json!({
            "dirStatus": json::file_status(&status, &status.name),
            "parentFullPath": parent_full_path(&directory.path),
            "snapshotNumber": directory.snapshots,
            "snapshotQuota": SNAPSHOTS_MAX,
        })
    };
    let list: Vec<Value> = directories.into_iter().map(convert).collect();
    json!({"SnapshottableDirectoryList": (!list.is_empty()).then_some(list)})
}

fn snapshot_list(directory: &str, snapshots: Vec<SnapshotStatus>) -> Value {
    let directory = directory.trim_end_matches('/');
    let convert = |snapshot: SnapshotStatus| {
        let status = snapshot_listing_status(snapshot.status);
        json!({
            "deletionStatus": "ACTIVE",
            "dirStatus": json::file_status(&status, &status.name),
            "fullPath": format!("{directory}/{SNAPSHOT_DIR}/{}", status.name),
            "snapshotID": snapshot.id,
        })
    };
    let list: Vec<Value> = snapshots.into_iter().map(convert).collect();
    json!({"SnapshotList": list})
}

fn report_entry(entry: &DiffEntry) -> String {
    let kind = match entry.change {
        DiffChange::Modified => "MODIFY",
        DiffChange::Created => "CREATE",
        DiffChange::Deleted => "DELETE",
        DiffChange::Renamed { .. } => "RENAME",
    };
    let value = json!({"sourcePath": entry.path, "type": kind});
    with_target(value, entry.change.target()).to_string()
}

fn diff_listing(listing: &SnapshotDiffReportListingProto) -> Value {
    json!({"SnapshotDiffReportListing": {
        "createList": listing_entries(&listing.created_entries),
        "deleteList": listing_entries(&listing.deleted_entries),
        "isFromEarlier": listing.is_from_earlier,
        "lastIndex": listing.cursor.index,
        "lastPath": listing.cursor.start_path,
        "modifyList": listing_entries(&listing.modified_entries),
    }})
}

fn listing_entries(entries: &[SnapshotDiffReportListingEntryProto]) -> Value {
    let convert = |entry: &SnapshotDiffReportListingEntryProto| {
        let value = json!({
            "dirId": entry.dir_id,
            "fileId": entry.file_id,
            "isReference": entry.is_reference,
            "sourcePath": entry.fullpath,
        });
        with_target(value, entry.target_path.as_deref())
    };
    entries.iter().map(convert).collect()
}

fn with_target(mut entry: Value, target: Option<&str>) -> Value {
    if let Some(target) = target {
        entry["targetPath"] = target.into();
    }
    entry
}
