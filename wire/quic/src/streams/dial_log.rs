//! Logs the state of a connection that one node keeps to another.

use hadal_env::{NetError, NetErrorKind};
use hadal_types::Tick;

/// How long after its own start a node assumes that an unreachable peer has yet to be started.
pub const STARTUP_GRACE_MS: u64 = 300_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Failure {
    NotStarted,
    Outage,
    Misconfigured,
}

/// Logs each run of similar failures once. Nodes may start in any order, so waiting for a peer is
/// not a warning at first.
#[derive(Debug)]
pub struct DialLog {
    peer: String,
    /// `None` once the peer has been reached.
    grace_end: Option<Tick>,
    logged: Option<Failure>,
}

impl DialLog {
    /// `peer` is the role, name and address to show.
    #[must_use]
    pub fn new(peer: String, now: Tick) -> Self {
        Self {
            peer,
            grace_end: Some(now.after_ms(STARTUP_GRACE_MS)),
            logged: None,
        }
    }

    /// Ends the current run of failures, and the grace period.
    pub fn connected(&mut self) {
        (self.grace_end, self.logged) = (None, None);
    }

    /// Logs the end of a connection.
    pub fn lost(&self, error: &NetError) {
        // One side is shutting down. If that is the peer and it stays away, the next dial warns.
        if error.kind == NetErrorKind::Closed {
            tracing::info!("disconnected from {}: {error}", self.peer);
        } else {
            tracing::warn!("lost the connection to {}: {error}", self.peer);
        }
    }

    /// Logs a failed attempt to connect.
    pub fn failed(&mut self, now: Tick, error: &NetError) {
        let failure = match error.kind {
            NetErrorKind::Untrusted | NetErrorKind::Incompatible => Failure::Misconfigured,
            _ if self.grace_end.is_some_and(|end| now < end) => Failure::NotStarted,
            _ => Failure::Outage,
        };
        if self.logged.replace(failure) == Some(failure) {
            return;
        }
        if failure == Failure::NotStarted {
            tracing::info!("waiting for {}: {error}", self.peer);
        } else {
            tracing::warn!("cannot connect to {}: {error}", self.peer);
        }
    }
}
