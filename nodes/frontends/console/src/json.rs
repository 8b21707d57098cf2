//! JSON responses.

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Serialize;

/// A response whose body is serialized as JSON.
pub(crate) struct Json<T>(pub(crate) T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        let text = serde_json::to_string(&self.0)
            .expect("serialization only fails for maps with non-string keys");
        ([(CONTENT_TYPE, "application/json")], text).into_response()
    }
}

/// Builds an error response whose reason the web UI displays.
pub(crate) fn error_response(status: StatusCode, reason: &dyn std::fmt::Display) -> Response {
    (
        status,
        Json(serde_json::json!({"reason": reason.to_string()})),
    )
        .into_response()
}
