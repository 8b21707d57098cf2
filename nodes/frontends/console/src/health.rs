//! Health checks for load balancers and watchdogs. Each returns a status code and one line of text.

use crate::snapshot::{LocalState, Unavailable};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hadal_client_core::ClientError;
use hadal_proto::admin::Diagnosis;
use hadal_types::HaState;

/// Returns 200 on the active NameNode and 405 on the others, as HDFS does. Load balancers use this
/// to find the active NameNode.
pub(crate) fn is_active(state: Result<HaState, ClientError>) -> Response {
    let text = match state {
        Ok(HaState::Active) => return "I am Active!\n".into_response(),
        Ok(state) => format!("Not Active: {state}\n"),
        Err(error) => format!("Not Active: {error}\n"),
    };
    (StatusCode::METHOD_NOT_ALLOWED, text).into_response()
}

/// Reports the NameNode's health. A NameNode that is loading its namespace counts as healthy,
/// because a restart would only make it start over.
pub(crate) fn namenode_health(local: &Result<LocalState, Unavailable>) -> Response {
    match local {
        Ok(local) => match local.diagnosis.summary() {
            Some(reason) => unhealthy(&reason),
            None => healthy(),
        },
        Err(Unavailable::Starting(reason)) => format!("starting: {reason}\n").into_response(),
        Err(Unavailable::Unresponsive(reason)) => unhealthy(reason),
    }
}

/// Returns 200 if the NameNode is active or could take over right now. During a rolling restart,
/// wait for this check to pass before stopping the next NameNode.
pub(crate) fn namenode_readiness(local: &Result<LocalState, Unavailable>) -> Response {
    match local {
        Ok(local) => readiness(&local.diagnosis),
        Err(unavailable) => unhealthy(unavailable.reason()),
    }
}

pub(crate) fn readiness(diagnosis: &Diagnosis) -> Response {
    match diagnosis.not_ready.as_str() {
        "" => "ready\n".into_response(),
        reason => unhealthy(reason),
    }
}

/// Reports a healthy node. If log output is blocked, the response says so, but the check passes
/// because the node is still serving requests. If the check failed, one stuck log collector could
/// cause every node to be restarted.
pub(crate) fn healthy() -> Response {
    if hadal_trace::log_status().is_blocked {
        "ok, but the log is blocked: nothing is reading standard error\n".into_response()
    } else {
        "ok\n".into_response()
    }
}

pub(crate) fn unhealthy(reason: &str) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
}
