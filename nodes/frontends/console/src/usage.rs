//! The web UI's data on what fills the cluster and who loads it.

use hadal_proto::client::Request;
use hadal_proto::sharing::{TopReport, Usage, UsageRow};
use hadal_proto::usage::{LoadWindow, SMALL_FILE_BYTES, SpaceOrder, SpaceTotals, SpaceUsage};
use serde::Deserialize;
use serde_json::{Value, json};

/// The query parameters of `/api/space`.
#[derive(Deserialize)]
pub(crate) struct SpaceParams {
    path: Option<String>,
    #[serde(with = "OrderName", default = "by_space")]
    sort: SpaceOrder,
}

#[derive(Deserialize)]
#[serde(remote = "SpaceOrder", rename_all = "camelCase")]
enum OrderName {
    Space,
    Files,
    SmallFiles,
    InSnapshots,
    InTrash,
}

fn by_space() -> SpaceOrder {
    SpaceOrder::Space
}

impl SpaceParams {
    pub(crate) fn into_request(self) -> Request {
        Request::GetSpaceUsage {
            path: self.path.unwrap_or_else(|| "/".into()),
            order: self.sort,
        }
    }
}

/// Builds the breakdown of one directory.
pub(crate) fn space(usage: &SpaceUsage) -> Value {
    let entries = usage.largest.iter().map(|entry| {
        json!({
            "name": entry.name,
            "isDirectory": entry.is_dir,
            "totals": totals(&entry.totals),
        })
    });
    json!({
        "smallFileBytes": SMALL_FILE_BYTES,
        "totals": totals(&usage.totals),
        "isPartial": usage.is_partial,
        "quota": usage.space_quota,
        "entries": entries.collect::<Value>(),
        "others": totals(&usage.others),
        "otherCount": usage.other_count,
        "unvisited": usage.unvisited,
    })
}

fn totals(totals: &SpaceTotals) -> Value {
    json!({
        "files": totals.files,
        "smallFiles": totals.small_files,
        "length": totals.length,
        "space": totals.space,
        "inSnapshots": totals.in_snapshots,
        "inTrash": totals.in_trash,
        "denied": totals.denied,
    })
}

/// Lists the busiest users in one window.
pub(crate) fn top_users(window: &LoadWindow) -> Value {
    let users = window.users.iter().map(|user| {
        let operations = user
            .top
            .iter()
            .map(|it| json!({"name": it.name, "calls": it.calls}));
        json!({
            "name": user.name,
            "calls": user.total.calls,
            "busyMs": user.total.busy_ns as f64 / 1e6,
            "operations": operations.collect::<Value>(),
        })
    });
    json!({
        "lengthMs": window.length_ms,
        "calls": window.total.calls,
        "users": users.collect::<Value>(),
    })
}

/// Builds the tables of `hadal top`.
pub(crate) fn top(report: &TopReport) -> Value {
    let columns = |usage: &Usage, knows_transfers: bool| {
        json!({
            "calls": usage.calls,
            "busyMs": usage.busy_ns as f64 / 1e6,
            "read": knows_transfers.then_some(usage.read),
            "written": knows_transfers.then_some(usage.written),
            "streams": knows_transfers.then_some(usage.streams),
            "openFiles": usage.open_files,
        })
    };
    let table = |rows: &[UsageRow], is_by_context: bool| {
        Value::from_iter(rows.iter().map(|row| {
            let usage = columns(&row.usage, !is_by_context || row.usage.has_transfers());
            json!({"user": row.user, "name": row.name, "usage": usage})
        }))
    };
    json!({
        "total": columns(&report.total, true),
        "users": table(&report.users, false),
        "hosts": table(&report.hosts, false),
        "contexts": table(&report.contexts, true),
        "missingDatanodes": report.missing_datanodes,
    })
}
