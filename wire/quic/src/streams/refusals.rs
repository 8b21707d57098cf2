//! Logs rejected requests. The logging is done in this crate, which sends the responses for every
//! protocol, so that individual services cannot forget it.

use hadal_env::{Conn, uptime};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{LogLimit, Principal, SuppressedCount};
use std::sync::Arc;

/// Logs the rejections sent to one peer.
pub(crate) struct RejectionLog {
    peer: Principal,
    limit: Option<Arc<LogLimit>>,
}

impl RejectionLog {
    pub(crate) fn of(conn: &impl Conn) -> Self {
        Self {
            peer: conn.peer().clone(),
            limit: conn.refusal_limit(),
        }
    }

    /// Logs a fault that is being sent to the peer, if it is an authorization failure.
    pub(crate) fn log(&self, fault: &Fault) {
        let peer = &self.peer;
        match fault.class {
            FaultClass::Forbidden => {
                if let Some(suppressed) = self.admit() {
                    tracing::warn!(%peer, "rejected request: {fault}{suppressed}");
                }
            }
            // Log this at the info level, because block tokens also expire for legitimate readers.
            FaultClass::InvalidToken => {
                if let Some(suppressed) = self.admit() {
                    tracing::info!(%peer, "rejected request: {fault}{suppressed}");
                }
            }
            _ => {}
        }
    }

    /// Logs the reason for resetting one of the peer's streams.
    pub(crate) fn log_stream(&self, reason: &str) {
        if let Some(suppressed) = self.admit() {
            tracing::warn!(peer = %self.peer, "rejected stream: {reason}{suppressed}");
        }
    }

    fn admit(&self) -> Option<SuppressedCount> {
        match &self.limit {
            Some(limit) => limit.admit(uptime()),
            None => Some(SuppressedCount::default()),
        }
    }
}
