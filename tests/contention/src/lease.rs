//! Checks that leases are kept and lost only when they should be.

use crate::ledger::{ClientNumber, Ledger, Moment, SessionNumber, ViolationKind};
use hadal_client_core::{ClientError, FaultClass};
use hadal_types::InodeId;

/// How late a writer's last lease renewal can arrive after the writer has stopped, in ms. The delay
/// can be long because renewals are retried while no NameNode is responding.
const MARGIN_MS: u64 = 20_000;
/// The text in the NameNode's error when the caller already holds the lease.
const OWN_LEASE: &str = "already the current lease holder";

/// A rejected call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusal<'a> {
    pub(crate) client: ClientNumber,
    pub(crate) path: &'a str,
    pub(crate) started: Moment,
    /// The wall-clock time when the call started, in ms.
    pub(crate) started_ms: u64,
    /// The file that the path referred to, if that was the same file before and after the call.
    pub(crate) inode: Option<InodeId>,
    pub(crate) error: &'a ClientError,
}

impl Ledger {
    /// Checks a rejected attempt to open a file for writing. The rejection is only valid if another
    /// writer has the file open.
    pub(crate) fn check_refusal(&mut self, refusal: &Refusal<'_>) {
        if refusal.error.class() != Some(FaultClass::AlreadyBeingCreated) {
            return;
        }
        self.count("writers refused", 1);
        let message = refusal.error.to_string();
        let was_open = |released: Option<(Moment, u64)>| {
            released.is_none_or(|(released, _)| released > refusal.started)
        };
        if message.contains(OWN_LEASE) {
            let mut client_sessions = self.sessions().filter(|it| it.client == refusal.client);
            let has_open_stream = client_sessions.any(|session| was_open(session.released));
            if !has_open_stream && !self.opened_meanwhile(Some(refusal.client), refusal.started) {
                let message = format!(
                    "client {} has no open stream but was rejected because of its own lease: {message}",
                    refusal.client.0
                );
                self.violation(ViolationKind::Lease, refusal.path, &message);
            }
            return;
        }
        let Some(inode) = refusal.inode else { return };
        let timeout_ms = self.operation_mix.soft_limit_ms + MARGIN_MS;
        let renewed_ms = self.leases_renewed_ms;
        let holds = |released: Option<(Moment, u64)>| {
            released.is_none_or(|(_, ms)| ms.max(renewed_ms) + timeout_ms > refusal.started_ms)
        };
        let mut writers = self.sessions_of(inode).peekable();
        if writers.peek().is_some()
            && !writers.any(|session| holds(session.released))
            && !self.opened_meanwhile(None, refusal.started)
        {
            let message = format!(
                "inode {inode} had no writer for {timeout_ms} ms, but client {} was rejected: {message}",
                refusal.client.0
            );
            self.violation(ViolationKind::Lease, refusal.path, &message);
        }
    }

    /// Checks a lost lease. The loss is only valid if the writer was paused or another client
    /// recovered the lease.
    pub(crate) fn check_lost_lease(
        &mut self,
        number: SessionNumber,
        path: &str,
        error: &ClientError,
    ) {
        if error.class() != Some(FaultClass::LeaseExpired) {
            return;
        }
        self.count("leases lost", 1);
        let Some(session) = self.session(number) else {
            return;
        };
        let since = session.opened;
        let disturbed = self.disturbed.get(&session.client);
        let excused =
            disturbed.is_some_and(|at| *at > since) || self.lease_may_have_been_recovered(since);
        if !excused {
            let message = format!(
                "client {} is alive but lost its lease on {path} ({number}): {error}",
                session.client.0
            );
            self.violation(ViolationKind::Lease, path, &message);
        }
    }
}
