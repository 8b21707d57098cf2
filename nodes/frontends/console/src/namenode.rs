//! The NameNode console.

use crate::access_control::{AccessControl, guard, origin_of};
use crate::history::{Period, Sample};
use crate::json::{Json, error_response};
use crate::metrics::{self, NamenodeMetrics};
use crate::options::{Cluster, Member, Options, Setting, SuperuserCheck};
use crate::query::Query as QueryParams;
use crate::session::{self, Session, for_superusers};
use crate::snapshot::wall_ms;
use crate::usage::{self, SpaceParams};
use crate::watch::{Source, Watch};
use crate::{api, assets, health, jmx, log, service_acl, servlets};
use axum::extract::{Path, Query, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Router, middleware};
use hadal_client_core::{ClientError, FaultClass};
use hadal_hadoop::access::HadoopProtocol;
use hadal_http::{Authenticated, ReverseDns, SharedLimit};
use hadal_proto::client;
use hadal_types::InodeId;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// What a request reserves until the length of its response is known.
const RESPONSE_BYTES: usize = 256 << 10;
const RESPONSE_MEMORY_MIN: usize = 8 << 20;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

struct Console<S> {
    source: S,
    access_control: Arc<AccessControl>,
    configuration: Vec<Setting>,
    has_webhdfs: bool,
    memory_limit: usize,
    host_names: ReverseDns,
    is_superuser: Option<SuperuserCheck>,
}

type ConsoleState<S> = State<Arc<Console<S>>>;

/// Builds the routes for a NameNode's console. `local` is the NameNode that the console reports on.
/// Must be called from the tokio runtime that serves the routes.
///
/// # Errors
/// Returns [`ClientError::Setup`] if a socket cannot be opened.
pub fn namenode(options: Options, local: Member, cluster: Cluster) -> Result<Router, ClientError> {
    let (access, hosts) = (options.access.clone(), options.hosts.clone());
    let access_control = AccessControl::new(access, hosts, &cluster.namenodes);
    let guard = middleware::from_fn_with_state(Arc::clone(&access_control), guard);
    let servlets = servlets::routes(&options).route_layer(guard);
    let acl = middleware::from_fn_with_state(options.service_acls.clone(), service_acl::guard);
    let pages = routes(Console {
        source: Watch::start(&options, local, cluster)?,
        access_control,
        configuration: options.configuration,
        has_webhdfs: options.has_webhdfs,
        memory_limit: options.memory_limit,
        host_names: ReverseDns::default(),
        is_superuser: options.is_superuser,
    });
    Ok(servlets.merge(pages).route_layer(acl))
}

fn routes<S: Source>(console: Console<S>) -> Router {
    let access_control = Arc::clone(&console.access_control);
    let memory = SharedLimit::memory(
        (console.memory_limit / 64).max(RESPONSE_MEMORY_MIN),
        QUEUE_TIMEOUT,
    );
    let (access, check) = (&console.access_control.access, &console.is_superuser);
    let restricted = |route| for_superusers(route, access, check.clone());
    Router::new()
        .route("/", get(assets::NAMENODE))
        .route("/assets/{name}", get(assets::asset))
        .route("/datanodes/{address}", get(datanode_page::<S>))
        .route("/api/overview", get(overview::<S>))
        .route("/api/datanodes", get(datanodes::<S>))
        .route("/api/samples", get(samples::<S>))
        .route("/api/calls", get(calls::<S>))
        .route("/api/top-users", get(top_users::<S>))
        .route("/api/top", restricted(get(top::<S>)))
        .route("/api/space", get(space::<S>))
        .route("/api/threads", get(threads::<S>))
        .route("/api/settings", restricted(get(settings::<S>)))
        .route("/api/log", restricted(get(log::reply)))
        .route("/api/session", get(session::reply))
        .route("/api/open-files", get(open_files::<S>))
        .route("/api/broken-files", get(broken_files::<S>))
        .route("/metrics", get(serve_metrics::<S>))
        .route("/jmx", get(beans::<S>))
        .route("/topology", get(topology::<S>))
        .route_layer(middleware::from_fn_with_state(memory, reserve_memory))
        // Health checks never wait for memory.
        .route("/isActive", get(is_active::<S>))
        .route("/healthz", get(is_healthy::<S>))
        .route("/readyz", get(is_ready::<S>))
        .layer(middleware::from_fn_with_state(access_control, guard))
        .with_state(Arc::new(console))
}

/// Counts a response until it is sent. Many grow with the cluster, and a client can read slowly.
async fn reserve_memory(
    State(memory): State<Arc<SharedLimit>>,
    request: Request,
    next: middleware::Next,
) -> Response {
    let client: Arc<str> = match request.extensions().get::<Authenticated>() {
        Some(login) => login.user.name.as_str().into(),
        None => origin_of(request.extensions()).address.to_string().into(),
    };
    let Some(share) = memory.take(&client, RESPONSE_BYTES).await else {
        let reason = format!("{client} has too many requests in progress; run fewer at once");
        return error_response(StatusCode::SERVICE_UNAVAILABLE, &reason);
    };
    share.settle_response(next.run(request).await).await
}

async fn overview<S: Source>(State(console): ConsoleState<S>, request: Request) -> Json<Value> {
    let (access, client) = (
        &console.access_control.access,
        origin_of(request.extensions()),
    );
    let mut snapshot = console.source.quick_snapshot().await;
    // The UI offers to act as the superuser, which by default works only for privileged accounts.
    snapshot.profile.superuser.take_if(|name| {
        let user = access.admit(client, HadoopProtocol::WebHdfs, name, None);
        !user.is_ok_and(|it| it.may_be_superuser)
    });
    Json(api::overview(&snapshot, wall_ms(), console.has_webhdfs))
}

async fn datanodes<S: Source>(
    State(console): ConsoleState<S>,
    Query(params): Query<QueryParams>,
) -> Json<Value> {
    let snapshot = console.source.quick_snapshot().await;
    Json(api::datanodes(&snapshot, &params))
}

/// Redirects to the HTTPS web UI of the DataNode at an HTTP address. The browser needs the host name
/// to check the certificate and to request a ticket.
async fn datanode_page<S: Source>(
    State(console): ConsoleState<S>,
    Path(wanted): Path<String>,
) -> Response {
    let snapshot = console.source.snapshot().await;
    let found = snapshot
        .report
        .nodes
        .iter()
        .filter_map(|node| node.http_address.0)
        .find(|address| address.to_string() == wanted);
    let Some(address) = found else {
        return error_response(StatusCode::NOT_FOUND, &"no DataNode has this address");
    };
    let authority = console.host_names.authority(address).await;
    Redirect::temporary(&format!("https://{authority}/")).into_response()
}

/// Selects the samples that the UI does not have yet.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Cursor {
    period: Period,
    after: u64,
}

async fn samples<S: Source>(
    State(console): ConsoleState<S>,
    Query(Cursor { period, after }): Query<Cursor>,
) -> Json<Vec<Sample>> {
    Json(console.source.samples(period, after))
}

async fn calls<S: Source>(State(console): ConsoleState<S>) -> Json<Value> {
    let local = console.source.local_state().await;
    Json(api::calls(
        local.as_ref().map_or(&[], |local| &local.stats.calls),
    ))
}

async fn top_users<S: Source>(State(console): ConsoleState<S>) -> Response {
    match console.source.top_users().await {
        Ok(windows) => {
            Json(windows.iter().map(usage::top_users).collect::<Value>()).into_response()
        }
        Err(reason) => error_response(StatusCode::SERVICE_UNAVAILABLE, &reason),
    }
}

async fn top<S: Source>(State(console): ConsoleState<S>) -> Response {
    match console.source.top().await {
        Ok(report) => Json(usage::top(&report)).into_response(),
        Err(reason) => error_response(StatusCode::SERVICE_UNAVAILABLE, &reason),
    }
}

async fn threads<S: Source>(State(console): ConsoleState<S>) -> Json<Value> {
    let local = console.source.quick_snapshot().await.member;
    Json(api::threads(&local.name, &console.source.work()))
}

async fn settings<S: Source>(State(console): ConsoleState<S>) -> Json<Vec<Setting>> {
    Json(console.configuration.clone())
}

/// Query parameters that select one page of a file list.
#[derive(Deserialize, Default)]
#[serde(default)]
struct PageParams {
    after: u64,
    /// Restricts the list to this directory. Empty means all files.
    path: String,
}

/// Sends a query as the request's user, applying the same rules as WebHDFS.
async fn send_query<S: Source, P: DeserializeOwned>(
    console: &Console<S>,
    request: Request,
    build_request: impl FnOnce(P) -> client::Request,
) -> Result<client::Response, Response> {
    let query = |error: axum::extract::rejection::QueryRejection| error.into_response();
    let Query(page) = Query::try_from_uri(request.uri()).map_err(query)?;
    let Query(User { name }) = Query::try_from_uri(request.uri()).map_err(query)?;
    let client = origin_of(request.extensions());
    let access = &console.access_control.access;
    let user = match request.extensions().get::<Authenticated>() {
        Some(login) => Ok(login.user.clone()),
        None => access
            .unauthenticated_user(&name)
            .and_then(|name| access.admit(client, HadoopProtocol::WebHdfs, name, None)),
    };
    let user = user.map_err(|refusal| error_response(StatusCode::FORBIDDEN, &refusal))?;
    let reply = console.source.send_query(user, build_request(page)).await;
    reply.map_err(|error| {
        let status = match &error {
            ClientError::Fault(fault) if !fault.is_retriable() => match fault.class {
                FaultClass::AccessDenied | FaultClass::Forbidden => StatusCode::FORBIDDEN,
                FaultClass::NotFound => StatusCode::NOT_FOUND,
                _ => StatusCode::BAD_REQUEST,
            },
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        error_response(status, &error)
    })
}

#[derive(Deserialize)]
struct User {
    #[serde(rename = "user.name", default = "nobody")]
    name: String,
}

/// Returns the default user, for requests that do not name one (HDFS:
/// `hadoop.http.staticuser.user`).
fn nobody() -> String {
    "dr.who".into()
}

async fn space<S: Source>(State(console): ConsoleState<S>, request: Request) -> Response {
    match send_query(&console, request, SpaceParams::into_request).await {
        Ok(client::Response::SpaceUsage { usage }) => Json(usage::space(&usage)).into_response(),
        Ok(other) => error_response(StatusCode::BAD_GATEWAY, &other.name()),
        Err(refusal) => refusal,
    }
}

async fn open_files<S: Source>(State(console): ConsoleState<S>, request: Request) -> Response {
    let reply = send_query(&console, request, |page: PageParams| {
        client::Request::ListOpenFiles {
            after: InodeId(page.after),
            path: page.path,
        }
    });
    match reply.await {
        Ok(client::Response::OpenFiles { files, next }) => {
            Json(api::open_files(&files, next)).into_response()
        }
        Ok(other) => error_response(StatusCode::BAD_GATEWAY, &other.name()),
        Err(refusal) => refusal,
    }
}

async fn broken_files<S: Source>(State(console): ConsoleState<S>, request: Request) -> Response {
    let reply = send_query(&console, request, |page: PageParams| {
        client::Request::ListCorruptFileBlocks {
            path: page.path,
            cookie: page.after,
        }
    });
    match reply.await {
        Ok(client::Response::CorruptFiles { paths, cookie }) => {
            // The cookie is a block ID, which may not fit in a JavaScript number.
            Json(serde_json::json!({"files": paths, "next": cookie.to_string()})).into_response()
        }
        Ok(other) => error_response(StatusCode::BAD_GATEWAY, &other.name()),
        Err(refusal) => refusal,
    }
}

async fn serve_metrics<S: Source>(State(console): ConsoleState<S>, session: Session) -> Response {
    let snapshot = console.source.snapshot().await;
    // A client that is exempt from logging in must not learn the users' names.
    let names_users = session.is_some() || !snapshot.profile.kerberos;
    metrics::reply(
        NamenodeMetrics {
            snapshot,
            names_users,
        },
        console.source.transport(),
    )
}

async fn beans<S: Source>(
    State(console): ConsoleState<S>,
    Query(params): Query<jmx::QueryParams>,
    session: Session,
) -> Response {
    if session.is_none() && console.source.snapshot().await.profile.kerberos {
        return beans_for_probe(&console, &params).await;
    }
    // Refresh first, because HDFS's beans are live and scripts read them right after making a
    // change.
    console.source.refresh().await;
    let snapshot = console.source.snapshot().await;
    let process = jmx::Process::now(console.memory_limit);
    let mut beans = jmx::namenode::beans(&process, &snapshot, &params);
    if snapshot.local.is_ok()
        && jmx::top_users::is_wanted(&params)
        && let Ok(windows) = console.source.top_users().await
    {
        jmx::top_users::add(&mut beans, &windows, wall_ms());
    }
    params.reply(beans)
}

/// Serves a client that is exempt from logging in. It must not learn the users' names, and all such
/// clients together get at most half of the thread that also answers health checks.
async fn beans_for_probe(console: &Console<impl Source>, params: &jmx::QueryParams) -> Response {
    static NEXT_TURN: Mutex<Option<Instant>> = Mutex::const_new(None);
    let mut next_turn = NEXT_TURN.lock().await;
    if let Some(at) = *next_turn {
        sleep_until(at).await;
    }
    let (snapshot, started) = (console.source.snapshot().await, Instant::now());
    let process = jmx::Process::now(console.memory_limit);
    let response = params.reply(jmx::namenode::beans(&process, &snapshot, params));
    *next_turn = Some(Instant::now() + started.elapsed());
    response
}

async fn topology<S: Source>(State(console): ConsoleState<S>, headers: HeaderMap) -> Response {
    servlets::topology::reply(&console.source.snapshot().await, &headers)
}

async fn is_active<S: Source>(State(console): ConsoleState<S>) -> Response {
    health::is_active(console.source.state().await)
}

async fn is_healthy<S: Source>(State(console): ConsoleState<S>) -> Response {
    let local = console.source.local_state().await;
    health::namenode_health(&local)
}

async fn is_ready<S: Source>(State(console): ConsoleState<S>) -> Response {
    health::namenode_readiness(&console.source.local_state().await)
}

#[cfg(test)]
pub(crate) mod tests;
