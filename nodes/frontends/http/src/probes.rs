//! Health and readiness probes. A kubelet or load balancer cannot log in, and often connects from
//! outside `hadoop.networks`, so anyone may learn a probe's status code.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

/// An endpoint that is open to everyone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Probe {
    /// `/healthz`.
    Health,
    /// `/readyz`.
    Readiness,
}

impl Probe {
    /// Returns the probe that is served at `path`, if any.
    #[must_use]
    pub fn at(path: &str) -> Option<Self> {
        match path {
            "/healthz" => Some(Self::Health),
            "/readyz" => Some(Self::Readiness),
            _ => None,
        }
    }

    /// Builds the response for a client without access. The reason can name hosts and directories.
    #[must_use]
    pub fn without_details(self, status: StatusCode) -> Response {
        let text = match (self, status) {
            (Self::Health, StatusCode::OK) => "ok\n",
            (Self::Readiness, StatusCode::OK) => "ready\n",
            (Self::Health, StatusCode::SERVICE_UNAVAILABLE) => {
                "unhealthy; run `hadal status' for details\n"
            }
            (Self::Readiness, StatusCode::SERVICE_UNAVAILABLE) => {
                "not ready; run `hadal status' for details\n"
            }
            _ => "",
        };
        (status, text).into_response()
    }
}
