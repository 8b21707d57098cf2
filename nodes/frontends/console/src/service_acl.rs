//! Applies the file system's service ACL to the web UI and the servlets.

use crate::access_control::origin_of;
use crate::json::error_response;
use crate::session::Session;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use hadal_admission::{Service, ServiceAcls, Subject};
use hadal_env::LOOKUP_TIMEOUT_MS;
use hadal_proto::FaultClass;
use std::time::Duration;

/// Monitoring systems and load balancers do not use the file system, so its ACL rarely lists them.
const EXEMPT: [&str; 5] = ["/healthz", "/readyz", "/isActive", "/jmx", "/metrics"];

/// Checks the client's host, and its user if it has logged in. Without Kerberos, only the queries
/// about files have a user, and the NameNode checks those.
pub(crate) async fn guard(
    State(acls): State<ServiceAcls>,
    session: Session,
    request: Request,
    next: Next,
) -> Response {
    if !acls.restricts(Service::Client) || EXEMPT.contains(&request.uri().path()) {
        return next.run(request).await;
    }
    let user = session.as_ref().map(|login| login.user.name.as_str());
    let subject = Subject::direct(user, Some(origin_of(request.extensions()).address));
    let timeout = tokio::time::sleep(Duration::from_millis(LOOKUP_TIMEOUT_MS));
    let checked = acls.check(Service::Client, subject, user.unwrap_or_default(), timeout);
    match checked.await {
        Ok(()) => next.run(request).await,
        Err(fault) if fault.class == FaultClass::Forbidden => {
            error_response(StatusCode::FORBIDDEN, &fault)
        }
        Err(fault) => error_response(StatusCode::SERVICE_UNAVAILABLE, &fault),
    }
}
