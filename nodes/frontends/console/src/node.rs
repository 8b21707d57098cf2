//! Code shared by the DataNode and JournalNode consoles.

use crate::access_control::{AccessControl, guard};
use crate::metrics::Transport;
use crate::options::{Member, Options};
use crate::session::{self, for_superusers};
use crate::{assets, health, log, service_acl, servlets};
use axum::response::Response;
use axum::routing::get;
use axum::{Router, middleware};
use hadal_client_core::{ClientError, ClientOptions, Dfs, Identity, connect};
use hadal_env::Expect;
use hadal_proto::admin;
use std::sync::Arc;

/// The timeout for querying the node's state.
const QUERY_TIMEOUT_MS: u64 = 1_000;
/// The timeout for readiness checks. It is longer, because a node that is busy is still ready.
const READINESS_TIMEOUT_MS: u64 = 5_000;

/// The node that a console reports on.
pub(crate) struct Node {
    /// The client used to call the node.
    pub(crate) dfs: Dfs,
    readiness_dfs: Dfs,
    identity: Identity,
    pub(crate) transport: Arc<Transport>,
    pub(crate) member: Member,
    pub(crate) memory_limit: usize,
    /// The NameNodes whose web UIs this console links to.
    pub(crate) namenodes: Vec<Member>,
}

impl Node {
    pub(crate) fn new(
        options: &Options,
        member: Member,
        namenodes: Vec<Member>,
    ) -> Result<Self, ClientError> {
        let mut client: ClientOptions = options.client.clone();
        client.failover.window_ms = READINESS_TIMEOUT_MS;
        let readiness_dfs = connect(client.clone(), &options.identity)?;
        client.failover.window_ms = QUERY_TIMEOUT_MS;
        Ok(Self {
            dfs: connect(client, &options.identity)?,
            readiness_dfs,
            identity: options.identity.clone(),
            transport: Transport::start(&options.identity),
            member,
            memory_limit: options.memory_limit,
            namenodes,
        })
    }

    /// Responds to `/readyz`.
    pub(crate) async fn readiness(&self) -> Response {
        let expect = Expect::node(self.identity.principal().role, self.member.name.clone());
        let (address, request) = (&self.member.address, &admin::Request::Diagnose);
        match self.readiness_dfs.admin(address, &expect, request).await {
            Ok(admin::Response::Diagnosis { diagnosis }) => health::readiness(&diagnosis),
            Ok(other) => health::unhealthy(&format!("unexpected response: {}", other.name())),
            Err(error) => health::unhealthy(&error.to_string()),
        }
    }
}

/// Adds the routes that every web UI needs, and applies access control to all routes.
pub(crate) fn build_router<C: Send + Sync + 'static>(
    routes: Router<Arc<C>>,
    options: Options,
    console: C,
) -> Router {
    let routes = routes.merge(servlets::routes(&options));
    let log_route = for_superusers(get(log::reply), &options.access, options.is_superuser);
    let access_control = AccessControl::new(options.access, options.hosts, &[]);
    routes
        .route("/assets/{name}", get(assets::asset))
        .route("/api/log", log_route)
        .route("/api/session", get(session::reply))
        .layer(middleware::from_fn_with_state(
            options.service_acls,
            service_acl::guard,
        ))
        .layer(middleware::from_fn_with_state(access_control, guard))
        .with_state(Arc::new(console))
}
