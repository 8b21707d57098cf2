//! What the consoles of DataNodes and JournalNodes have in common.

use crate::access_control::{AccessControl, guard};
use crate::options::{Member, Options};
use crate::{assets, log};
use axum::routing::get;
use axum::{Router, middleware};
use hadal_client::{ClientError, ClientOptions, Dfs, Identity, connect};
use std::sync::Arc;

/// Time limit for asking the node for its state.
const WINDOW_MS: u64 = 1_000;

/// The node that a console runs beside.
pub(crate) struct Node {
    /// Calls the node.
    pub(crate) dfs: Dfs,
    pub(crate) identity: Identity,
    pub(crate) member: Member,
    /// The NameNodes, whose pages this one links to.
    pub(crate) namenodes: Vec<Member>,
}

impl Node {
    pub(crate) fn new(
        options: &Options,
        member: Member,
        namenodes: Vec<Member>,
    ) -> Result<Self, ClientError> {
        let mut client: ClientOptions = options.client.clone();
        client.failover.window_ms = WINDOW_MS;
        Ok(Self {
            dfs: connect(client, &options.identity)?,
            identity: options.identity.clone(),
            member,
            namenodes,
        })
    }
}

/// Adds what every page needs to the routes of a node, and refuses who may not see them.
pub(crate) fn complete<C: Send + Sync + 'static>(
    routes: Router<Arc<C>>,
    options: Options,
    console: C,
) -> Router {
    let access_control = AccessControl::new(options.access, options.hosts, &[]);
    routes
        .route("/assets/{name}", get(assets::asset))
        .route("/api/log", get(log::answer))
        .layer(middleware::from_fn_with_state(access_control, guard))
        .with_state(Arc::new(console))
}
