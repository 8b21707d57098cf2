//! Keeps a connection open past the expiration of the login certificate that established it.
//!
//! A writer treats a closed connection as a failed DataNode, which must not happen every day. The
//! dialer therefore sends each renewed chain on a unidirectional stream, and the listener reads
//! that stream whenever it rechecks the connection.

use super::{from_wire, to_wire};
use crate::certificates::certificate::{details, holder};
use crate::certificates::credentials::Credentials;
use crate::endpoint::conn::{ConnectionInner, certificates, var_int};
use crate::endpoint::driver::{Connection, Inbound};
use crate::streams::code;
use bytes::{Bytes, BytesMut};
use hadal_proto::ticket_login::{frame, take_frame};
use quinn::Dir;
use rustls_pki_types::CertificateDer;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::SystemTime;
use tokio::sync::watch;

/// The maximum length of a chain, and the most that one recheck reads. A chain takes about 1 KiB.
const READ_MAX: usize = 32 << 10;

/// Sends each certificate that follows `presented`. Ends with the identity, or at the first renewal
/// after the connection has ended.
pub(crate) async fn send_all(
    conn: Weak<ConnectionInner>,
    mut presented: Arc<Credentials>,
    mut current: watch::Receiver<Arc<Credentials>>,
) -> Option<()> {
    let mut stream = None;
    loop {
        let latest = Arc::clone(&current.borrow_and_update());
        if !Arc::ptr_eq(&latest, &presented) {
            let conn = conn.upgrade()?;
            let id = match stream {
                Some(id) => id,
                None => *stream.insert(conn.connection.open(Dir::Uni).await.ok()?),
            };
            let mut chunks = [frame(&to_wire(&latest.certified.cert))];
            let mut unsent = chunks.as_mut_slice();
            poll_fn(|cx| conn.connection.poll_write(cx, id, &mut unsent))
                .await
                .ok()?;
            presented = latest;
        }
        current.changed().await.ok()?;
    }
}

/// The listener's record of a peer's newest login certificate.
pub(crate) struct Renewals {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// When `chain` expires, in seconds since the Unix epoch.
    pub(crate) not_after_s: i64,
    stream: Option<Inbound>,
    input: BytesMut,
}

impl Renewals {
    pub(crate) fn new(connection: &Connection, not_after_s: i64) -> Self {
        Self {
            chain: certificates(connection),
            not_after_s,
            stream: None,
            input: BytesMut::new(),
        }
    }

    /// Adopts the newest chain that has arrived, if it is acceptable. Never waits.
    pub(crate) fn receive(
        &mut self,
        connection: &Connection,
        credentials: &Credentials,
        now: SystemTime,
    ) {
        if let Some(chain) = self.read_newest(connection)
            && let Some(not_after_s) = renewed_until(&self.chain, &chain, credentials, now)
        {
            (self.chain, self.not_after_s) = (chain, not_after_s);
        }
    }

    fn read_newest(&mut self, connection: &Connection) -> Option<Vec<CertificateDer<'static>>> {
        if self.stream.is_none() {
            let opened = connection.update(|proto| proto.streams().accept(Dir::Uni));
            self.stream = opened.map(Inbound::from);
        }
        let stream = self.stream.as_mut()?;
        let mut cx = Context::from_waker(Waker::noop());
        let (mut piece, mut budget) = ([Bytes::new()], READ_MAX);
        while budget > 0
            && let Poll::Ready(Ok(Some(_))) =
                connection.poll_read(&mut cx, stream, budget, &mut piece)
        {
            budget -= piece[0].len();
            self.input.extend_from_slice(&piece[0]);
        }
        let mut newest = None;
        loop {
            match take_frame::<Vec<Bytes>>(&mut self.input, READ_MAX) {
                Ok(Some(chain)) => newest = Some(from_wire(&chain)),
                Ok(None) => return newest,
                Err(_) => {
                    connection.stop(stream, var_int(code::REFUSED));
                    self.input = BytesMut::new();
                    return None;
                }
            }
        }
    }
}

/// Returns when `new` expires, or `None` if it cannot replace `old`.
pub(super) fn renewed_until(
    old: &[CertificateDer<'_>],
    new: &[CertificateDer<'_>],
    credentials: &Credentials,
    now: SystemTime,
) -> Option<i64> {
    let (old_leaf, new_leaf) = (old.first()?, new.first()?);
    let renewed = holder(new_leaf).ok()?;
    // Certificates are public, and the handshake proved possession of only the old one's key.
    let is_same_holder = renewed.principal == holder(old_leaf).ok()?.principal
        && details(new_leaf).ok()?.public_key == details(old_leaf).ok()?.public_key;
    (is_same_holder && credentials.refusal(new, now).is_none()).then_some(renewed.not_after_s)
}
