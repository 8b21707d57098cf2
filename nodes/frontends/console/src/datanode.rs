//! The DataNode console.

use crate::json::Json;
use crate::metrics::{self, DatanodeMetrics};
use crate::node::{Node, build_router};
use crate::options::{Member, Options};
use crate::process::uptime_ms;
use crate::{assets, health, jmx};
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use hadal_client_core::{ClientError, FaultClass};
use hadal_http::KerberosEnabled;
use hadal_proto::activity::{DatanodeActivity, FlushCounts};
use hadal_proto::admin::ReportTimes;
use hadal_proto::transfer::DatanodeInfo;
use serde_json::{Value, json};
use std::sync::Arc;

/// Returns the DataNode's counters, and the times of its heartbeats and reports by NameNode ID.
pub type ActivitySource =
    Arc<dyn Fn() -> (DatanodeActivity, Vec<(String, ReportTimes)>) + Send + Sync>;

/// Returns how the DataNode has acknowledged `hflush`.
pub type FlushSource = Arc<dyn Fn() -> FlushCounts + Send + Sync>;

async fn fetch_info(node: &Node) -> Result<DatanodeInfo, ClientError> {
    let Member { name, address, .. } = &node.member;
    node.dfs.datanode_info(address, Some(name)).await
}

/// Builds the routes for a DataNode's console. `local` is the DataNode that the console reports on.
/// Must be called from the tokio runtime that serves the routes.
///
/// # Errors
/// Returns [`ClientError::Setup`] if a socket cannot be opened.
pub fn datanode(
    options: Options,
    local: Member,
    host_name: String,
    namenodes: Vec<Member>,
    activity: ActivitySource,
    flushes: FlushSource,
) -> Result<Router, ClientError> {
    let node = Node::new(&options, local, namenodes)?;
    let counters = Extension((host_name, Arc::clone(&activity)));
    let metrics = move |node: State<Arc<Node>>| serve_metrics(node, activity(), flushes());
    let routes = Router::new()
        .route("/", get(assets::DATANODE))
        .route("/api/datanode", get(overview))
        .route("/metrics", get(metrics))
        .route("/jmx", get(beans).layer(counters))
        .route("/healthz", get(is_healthy))
        .route("/readyz", get(is_ready));
    Ok(build_router(routes, options, node))
}

async fn overview(State(node): State<Arc<Node>>) -> Json<Value> {
    let pages = Member::pages(&node.namenodes);
    Json(match fetch_info(&node).await {
        Ok(info) => of(&node.member.name, &info, pages),
        Err(error) => json!({
            "name": node.member.name,
            "absent": error.to_string(),
            "pages": pages,
        }),
    })
}

fn of(name: &str, info: &DatanodeInfo, pages: Value) -> Value {
    let volumes = info.volumes.iter().map(|volume| {
        json!({
            "id": volume.report.storage.to_string(),
            "dir": volume.dir,
            "type": volume.report.storage_type.hdfs_name(),
            "capacity": volume.report.capacity,
            "used": volume.report.used,
            "remaining": volume.report.remaining,
            "blocks": volume.report.blocks,
        })
    });
    let failed = info.failed.iter();
    let failed = failed.map(|failed| json!({"dir": failed.dir, "reason": failed.reason}));
    let namenodes = info.namenodes.iter().map(|served| {
        json!({
            "name": served.name,
            "pool": served.pool.to_string(),
            "registered": served.registered,
            "active": served.active,
            "silentMs": served.silent_ms,
            "refusal": served.refusal,
        })
    });
    let pools = info.pools.iter().map(|pool| {
        json!({
            "id": pool.pool.to_string(),
            "nameservice": pool.nameservice,
            "used": pool.used,
            "blocks": pool.blocks,
        })
    });
    json!({
        "name": name,
        "diskIo": hadal_shard::IoBackend::describe(),
        "uptimeMs": uptime_ms(),
        "software": info.software,
        "cluster": info.namespace.cluster_id.to_string(),
        "streams": info.streams,
        "impairments": info.impairments.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "copies": info.copies,
        "volumes": volumes.collect::<Vec<_>>(),
        "failed": failed.collect::<Vec<_>>(),
        "namenodes": namenodes.collect::<Vec<_>>(),
        "pools": pools.collect::<Vec<_>>(),
        "pages": pages,
    })
}

async fn serve_metrics(
    State(node): State<Arc<Node>>,
    activity: (DatanodeActivity, Vec<(String, ReportTimes)>),
    flushes: FlushCounts,
) -> Response {
    metrics::reply(
        DatanodeMetrics(fetch_info(&node).await.ok(), activity, flushes),
        node.transport.metrics(),
    )
}

async fn beans(
    State(node): State<Arc<Node>>,
    Query(params): Query<jmx::QueryParams>,
    Extension((host_name, activity)): Extension<(String, ActivitySource)>,
    kerberos: Option<Extension<KerberosEnabled>>,
) -> Response {
    let info = fetch_info(&node).await.ok();
    params.reply(jmx::datanode::beans(
        &jmx::Process::now(node.memory_limit),
        &node.member,
        &host_name,
        info.as_ref(),
        &activity(),
        kerberos.is_some(),
    ))
}

async fn is_ready(State(node): State<Arc<Node>>) -> Response {
    node.readiness().await
}

/// Reports the DataNode's health. A DataNode that has not registered with a NameNode yet counts as
/// healthy, because restarting it would not help.
async fn is_healthy(State(node): State<Arc<Node>>) -> Response {
    match fetch_info(&node).await {
        Ok(info) if info.impairments.is_empty() => health::healthy(),
        Ok(info) => {
            let causes: Vec<String> = info.impairments.iter().map(ToString::to_string).collect();
            health::unhealthy(&causes.join("; "))
        }
        Err(ClientError::Fault(fault)) if fault.class == FaultClass::Retry => {
            format!("starting: {}\n", fault.message).into_response()
        }
        Err(error) => health::unhealthy(&error.to_string()),
    }
}
