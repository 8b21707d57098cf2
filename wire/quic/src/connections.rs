//! The open connections of an identity. TLS looks at a certificate only when a connection is made, and nodes stay connected
//! for months. So it is looked at again here.

use crate::conn::{ConnectionInner, NetworkConn};
use crate::credentials::Credentials;
use crate::path_stats::PathStats;
use hadal_types::Principal;
use rustls::{CertificateError, Error};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::sleep;
use std::time::{Duration, SystemTime};

/// Pause between two connections that are ended, if there is time for it. A NameNode must not lose all JournalNodes at once.
const PAUSE: Duration = Duration::from_millis(500);
/// The time in which all of them are ended.
const LONGEST: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Connections {
    all: Mutex<Vec<Weak<ConnectionInner>>>,
    /// The last result of [`Self::paths`], whose counters the next one continues.
    paths: Mutex<BTreeMap<Principal, PathStats>>,
}

impl Connections {
    pub(crate) fn add(&self, conn: &NetworkConn) {
        let mut all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() == all.capacity() {
            all.retain(|connection| connection.strong_count() > 0);
            // Room for as many again, so that this is rare.
            let alive = all.len();
            all.reserve(alive + 1);
        }
        all.push(conn.downgrade());
    }

    fn snapshot(&self) -> Vec<Weak<ConnectionInner>> {
        self.all
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(crate) fn paths(&self) -> BTreeMap<Principal, PathStats> {
        let mut previous = self.paths.lock().unwrap_or_else(PoisonError::into_inner);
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
            if let Some(before) = previous.get(peer) {
                path.sent_packets += before.sent_packets;
                path.lost_packets += before.lost_packets;
            }
        }
        previous.clone_from(&paths);
        paths
    }

    /// Ends the connections whose peers would be refused now.
    pub(crate) fn end_refused(&self, credentials: &Arc<Credentials>, now: SystemTime) {
        let refused = self.snapshot().into_iter().filter_map(|connection| {
            let reason = connection.upgrade()?.refusal(credentials, now)?;
            Some((connection, reason))
        });
        let is_revoked =
            |error: &Error| matches!(error, Error::InvalidCertificate(CertificateError::Revoked));
        let (revoked, others): (Vec<_>, Vec<_>) =
            refused.partition(|(_, reason)| is_revoked(reason));
        let end = |(connection, reason): (Weak<ConnectionInner>, Error)| {
            if let Some(connection) = connection.upgrade() {
                connection.end(&reason);
            }
        };
        revoked.into_iter().for_each(end);
        let pause = PAUSE.min(LONGEST / u32::try_from(others.len()).unwrap_or(u32::MAX).max(1));
        for (at, refused) in others.into_iter().enumerate() {
            if at > 0 {
                sleep(pause);
            }
            end(refused);
        }
    }
}
