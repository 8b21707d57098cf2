//! Divides the control thread's time, and the memory for its responses, among users.

use crate::access::{Peer, claimed_user};
use crate::authentication::{Authenticated, KerberosEnabled};
use crate::probes::Probe;
use crate::shared_limit::SharedLimit;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use std::sync::Arc;
use std::time::Duration;

/// The estimate for a response that has not been built yet.
const RESPONSE_BYTES: usize = 256 << 10;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct Limits {
    memory: Arc<SharedLimit>,
    thread: Arc<SharedLimit>,
}

/// Makes the responses of `routes` share `bytes`.
pub(crate) fn limited(routes: Router, bytes: usize) -> Router {
    let limits = Limits {
        memory: SharedLimit::memory(bytes, QUEUE_TIMEOUT),
        thread: SharedLimit::new(None, 1, QUEUE_TIMEOUT),
    };
    routes.layer(from_fn_with_state(limits, admit))
}

async fn admit(State(limits): State<Limits>, request: Request, next: Next) -> Response {
    // Failovers and restarts depend on these answers, which are short.
    let path = request.uri().path();
    if Probe::at(path).is_some() || path == "/isActive" {
        return next.run(request).await;
    }
    let user = payer(&request);
    let Some(share) = limits.memory.take(&user, RESPONSE_BYTES).await else {
        let reason = format!("{user} has too many requests in progress; send fewer at once\n");
        return (StatusCode::SERVICE_UNAVAILABLE, reason).into_response();
    };
    limits.thread.pace(&user, usize::MAX).await;
    share.settle_response(next.run(request).await).await
}

/// Returns whom a request counts against before a route has checked it: a user, or else a host.
pub(crate) fn payer(request: &Request) -> Arc<str> {
    let extensions = request.extensions();
    if let Some(Authenticated { user, .. }) = extensions.get::<Authenticated>() {
        // Only the NameNode knows whether a proxy user may act for the user that it names.
        let proxy = user.client.as_ref().and_then(|it| it.real_user.as_deref());
        return proxy.unwrap_or(&user.name).into();
    }
    let query = request
        .uri()
        .query()
        .filter(|_| extensions.get::<KerberosEnabled>().is_none());
    let host = || extensions.get::<Peer>().map(|it| it.0.address.to_string());
    query
        .and_then(claimed_user)
        .or_else(host)
        .unwrap_or_default()
        .into()
}
