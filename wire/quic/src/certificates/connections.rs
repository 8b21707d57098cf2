//! Tracks an identity's open connections, so that their certificates can be rechecked. TLS checks a
//! certificate only during the handshake, but nodes stay connected for months.

use crate::certificates::credentials::Credentials;
use crate::endpoint::conn::{ConnectionInner, NetworkConn};
use crate::endpoint::path_stats::PathStats;
use hadal_types::Principal;
use parking_lot::Mutex;
use rustls::{CertificateError, Error};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::thread::sleep;
use std::time::{Duration, SystemTime};

/// The preferred delay between closing one connection and the next, so that a NameNode does not
/// lose all of its JournalNodes at once. The delay is shortened if necessary to stay within
/// `MAX_TOTAL_PAUSE`.
const PAUSE: Duration = Duration::from_millis(500);
/// The maximum total time to spend closing connections.
const MAX_TOTAL_PAUSE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Connections {
    tracked: Mutex<Vec<Weak<ConnectionInner>>>,
    /// The last statistics of every node that has been connected, for the running packet totals.
    paths: Mutex<BTreeMap<Principal, PathStats>>,
}

impl Connections {
    pub(crate) fn add(&self, conn: &NetworkConn) {
        let mut tracked = self.tracked.lock();
        if tracked.len() == tracked.capacity() {
            tracked.retain(|connection| connection.strong_count() > 0);
            // Reserve room for twice the number of live connections, so that this cleanup is rare.
            let live_count = tracked.len();
            tracked.reserve(live_count + 1);
        }
        tracked.push(conn.downgrade());
    }

    fn snapshot(&self) -> Vec<Weak<ConnectionInner>> {
        let mut tracked = self.tracked.lock();
        // A weak reference keeps its allocation, and with it a page that could be returned.
        tracked.retain(|connection| connection.strong_count() > 0);
        tracked.clone()
    }

    pub(crate) fn paths(&self) -> BTreeMap<Principal, PathStats> {
        let mut previous = self.paths.lock();
        let mut paths = BTreeMap::<Principal, PathStats>::new();
        for connection in self.snapshot().iter().filter_map(Weak::upgrade) {
            if let Some((peer, sample)) = connection.sample() {
                paths
                    .entry(peer.clone())
                    .and_modify(|path| path.merge(sample))
                    .or_insert(sample);
            }
        }
        for (peer, path) in &mut paths {
            if let Some(totals) = previous.get(peer) {
                path.sent_packets += totals.sent_packets;
                path.lost_packets += totals.lost_packets;
            }
        }
        previous.extend(paths.clone());
        paths
    }

    /// Closes the connections whose peers would now be rejected.
    pub(crate) fn close_untrusted(&self, credentials: &Arc<Credentials>, now: SystemTime) {
        let rejected = self.snapshot().into_iter().filter_map(|connection| {
            let reason = connection.upgrade()?.refusal(credentials, now)?;
            Some((connection, reason))
        });
        let is_revoked =
            |error: &Error| matches!(error, Error::InvalidCertificate(CertificateError::Revoked));
        let (revoked, others): (Vec<_>, Vec<_>) =
            rejected.partition(|(_, reason)| is_revoked(reason));
        let end = |(connection, reason): (Weak<ConnectionInner>, Error)| {
            if let Some(connection) = connection.upgrade() {
                connection.end(&reason);
            }
        };
        revoked.into_iter().for_each(end);
        let pause =
            PAUSE.min(MAX_TOTAL_PAUSE / u32::try_from(others.len()).unwrap_or(u32::MAX).max(1));
        for (index, rejected) in others.into_iter().enumerate() {
            if index > 0 {
                sleep(pause);
            }
            end(rejected);
        }
    }
}
