//! The open connections of an identity. TLS looks at a certificate only when a connection is made, and nodes stay connected
//! for months. So it is looked at again here.

use crate::conn::{ConnectionInner, NetworkConn};
use crate::credentials::Credentials;
use rustls::{CertificateError, Error};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::sleep;
use std::time::{Duration, SystemTime};

/// Pause between two connections that are ended, if there is time for it. A NameNode must not lose all JournalNodes at once.
const PAUSE: Duration = Duration::from_millis(500);
/// The time in which all of them are ended.
const LONGEST: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Connections(Mutex<Vec<Weak<ConnectionInner>>>);

impl Connections {
    pub(crate) fn add(&self, conn: &NetworkConn) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() == all.capacity() {
            all.retain(|connection| connection.strong_count() > 0);
            // Room for as many again, so that this is rare.
            let alive = all.len();
            all.reserve(alive + 1);
        }
        all.push(conn.downgrade());
    }

    /// Ends the connections whose peers would be refused now.
    pub(crate) fn end_refused(&self, credentials: &Arc<Credentials>, now: SystemTime) {
        let all = self
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        let refused = all.into_iter().filter_map(|connection| {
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
