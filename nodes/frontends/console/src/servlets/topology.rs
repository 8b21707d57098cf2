//! `/topology`: the live DataNodes by rack, in HDFS's formats.

use super::accepts_json;
use crate::json::Json;
use crate::snapshot::Snapshot;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn reply(snapshot: &Snapshot, headers: &HeaderMap) -> Response {
    if let Err(unavailable) = &snapshot.local {
        let reason = format!("{}\n", unavailable.reason());
        return (StatusCode::SERVICE_UNAVAILABLE, reason).into_response();
    }
    let mut racks: BTreeMap<&str, BTreeSet<_>> = BTreeMap::new();
    for node in snapshot
        .report
        .nodes
        .iter()
        .filter(|it| it.state.is_alive())
    {
        racks
            .entry(&node.rack)
            .or_default()
            .insert((node.address, node.host()));
    }
    if accepts_json(headers) {
        let racks = racks.into_iter().map(|(rack, nodes)| {
            let nodes = nodes
                .iter()
                .map(|(address, host)| json!({"ip": address, "hostname": host}));
            json!({rack: nodes.collect::<Value>()})
        });
        return Json(racks.collect::<Value>()).into_response();
    }
    if racks.is_empty() {
        return "No DataNodes".into_response();
    }
    let mut text = String::new();
    for (rack, nodes) in racks {
        text += &format!("Rack: {rack}\n");
        text.extend(
            nodes
                .iter()
                .map(|(address, host)| format!("   {address} ({host})\n")),
        );
        text.push('\n');
    }
    text.into_response()
}
