//! JSON responses.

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
