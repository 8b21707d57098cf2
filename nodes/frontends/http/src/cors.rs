//! Cross-origin resource sharing (CORS) for the websites in `hadoop.allowed_origins`.

use axum::extract::Request;
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::response::{IntoResponse, Response};
use hadal_config::WebOrigin;
use std::sync::Arc;

/// The other websites that may act with their visitors' logins. By default, there are none.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct AllowedOrigins(pub(crate) Arc<[WebOrigin]>);

/// The server adds this to the extensions of a request from one of the [`AllowedOrigins`].
#[derive(Clone, Copy)]
pub(crate) struct FromAllowedOrigin;

impl AllowedOrigins {
    /// Returns a request's `Origin` header, if it names an allowed site.
    pub(crate) fn find<'h>(&self, request: &'h HeaderMap) -> Option<&'h HeaderValue> {
        let header = request.get(ORIGIN)?;
        let origin: WebOrigin = header.to_str().ok()?.parse().ok()?;
        self.0.iter().any(|it| it.covers(&origin)).then_some(header)
    }

    /// Lets a page read a response. `origin` is the result of [`Self::find`].
    pub(crate) fn share(&self, origin: Option<HeaderValue>, response: &mut HeaderMap) {
        // A cache must not serve one site's response to another, whether it was shared or not.
        if !self.0.is_empty() {
            response.append(VARY, ORIGIN.into());
        }
        if let Some(origin) = origin {
            response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            response.insert(
                ACCESS_CONTROL_ALLOW_CREDENTIALS,
                HeaderValue::from_static("true"),
            );
        }
    }
}

/// Approves a preflight request, with which a browser asks whether a page may send the real one.
/// Returns `None` for any other request.
pub(crate) fn preflight(request: &Request) -> Option<Response> {
    let headers = request.headers();
    if request.method() != Method::OPTIONS || !headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD) {
        return None;
    }
    let fixed = [
        (ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, PUT, POST, DELETE"),
        (ACCESS_CONTROL_MAX_AGE, "1800"),
    ];
    let mut response = fixed.into_response();
    if let Some(names) = headers.get(ACCESS_CONTROL_REQUEST_HEADERS) {
        response
            .headers_mut()
            .insert(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    Some(response)
}
