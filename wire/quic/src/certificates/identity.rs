//! This process's identity: its certificate and key, and the cluster's CA.
//!
//! Certificates expire, so an identity can change while endpoints are using it. Each new connection
//! uses the current credentials, and [`Identity::refresh`] closes open connections whose peers
//! would now be rejected.

use crate::certificates::connections::Connections;
use crate::certificates::credentials::{Credentials, Files, PemContents, seconds};
use crate::certificates::reloader;
use crate::endpoint::conn::NetworkConn;
use crate::endpoint::in_process::InProcessConn;
use crate::endpoint::path_stats::PathStats;
use crate::endpoint::route::{QuicConn, Route};
use async_channel::WeakSender;
use hadal_env::{Address, Expect};
use hadal_types::FormatVersion;
use hadal_types::Principal;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::thread::Thread;
use std::time::SystemTime;
use tokio::sync::watch;

pub use crate::certificates::credentials::IdentityError;

/// A certificate should be renewed once it is within this many days of expiring.
pub const RENEW_DAYS: i64 = 30;

const DAY_S: i64 = 24 * 3600;

/// This process's certificate, key and trusted CAs, which have been verified against each other.
/// They are shared by all clones and by the endpoints created with this identity.
#[derive(Clone)]
pub struct Identity {
    shared: Arc<IdentityState>,
    /// See [`Identity::in_process`].
    stays_in_process: bool,
}

/// Refers to an [`Identity`] without keeping it alive.
#[derive(Clone, Debug)]
pub struct WeakIdentity(Weak<IdentityState>);

impl WeakIdentity {
    /// Returns the identity, or `None` once all its clones and endpoints have been dropped.
    #[must_use]
    pub fn upgrade(&self) -> Option<Identity> {
        Some(Identity {
            shared: self.0.upgrade()?,
            stays_in_process: false,
        })
    }
}

struct IdentityState {
    principal: Principal,
    /// The files to reload from, or `None` if the certificates did not come from files.
    files: Option<Files>,
    credentials: watch::Sender<Arc<Credentials>>,
    connections: Connections,
    /// The listening endpoints and their queues of accepted connections.
    listeners: RwLock<Vec<(SocketAddr, WeakSender<QuicConn>)>>,
    /// The thread that reloads the files, or `None` if it could not be started.
    reloader: OnceLock<Option<Thread>>,
}

impl Drop for IdentityState {
    fn drop(&mut self) {
        // Wake the thread so that it notices the identity is gone and exits.
        if let Some(Some(reloader)) = self.reloader.get() {
            reloader.unpark();
        }
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity")
            .field("principal", &self.shared.principal)
            .field("not_after_s", &self.not_after_s())
            .finish_non_exhaustive()
    }
}

impl Identity {
    /// Loads and validates the three files. The certificate must parse, be issued by this CA, be
    /// currently valid, match the key, and specify a role and name. The CA file may contain several
    /// CAs, all of which are trusted. If there is a `crl.pem` next to it, the certificates listed
    /// there are rejected. This function uses blocking I/O, so call it at startup.
    ///
    /// Once an endpoint has been created with this identity, the files are rechecked every minute.
    ///
    /// # Errors
    /// Returns an [`IdentityError`] that identifies the failed check.
    pub fn load(ca_path: &Path, path: &Path, key_path: &Path) -> Result<Self, IdentityError> {
        let files = Files {
            ca: ca_path.to_owned(),
            certificate: path.to_owned(),
            key: key_path.to_owned(),
        };
        let credentials = files.load(SystemTime::now())?;
        Ok(Self::new(credentials, Some(files)))
    }

    /// Like [`Identity::load`], but takes PEM strings and validates them as of the wall-clock time
    /// `now`. `ca` may also contain revocation lists.
    ///
    /// # Errors
    /// Returns an [`IdentityError`] with placeholder file names.
    pub fn from_pem(
        ca: &str,
        certificate: &str,
        key: &str,
        now: SystemTime,
    ) -> Result<Self, IdentityError> {
        let files = Files::placeholders();
        let contents = PemContents {
            ca: ca.into(),
            revoked: None,
            certificate: certificate.into(),
            key: key.into(),
        };
        Ok(Self::new(files.check(&contents, now)?, None))
    }

    pub(crate) fn new(credentials: Credentials, files: Option<Files>) -> Self {
        let shared = Arc::new(IdentityState {
            principal: credentials.principal.clone(),
            files,
            credentials: watch::Sender::new(Arc::new(credentials)),
            connections: Connections::default(),
            listeners: RwLock::default(),
            reloader: OnceLock::new(),
        });
        Self {
            shared,
            stays_in_process: false,
        }
    }

    /// Returns a handle that a node's other threads can use to reach the node. An endpoint created
    /// with it connects to the node's own listeners through memory, without packets or encryption.
    /// It connects to all other addresses as usual.
    #[must_use]
    pub fn in_process(&self) -> Self {
        Self {
            stays_in_process: true,
            ..self.clone()
        }
    }

    /// This process's role and name.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.shared.principal
    }

    /// When the certificate expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn not_after_s(&self) -> i64 {
        self.credentials().not_after_s
    }

    /// Returns the number of whole days from `now` until the certificate expires. Negative if it
    /// has already expired.
    #[must_use]
    pub fn days_left(&self, now: SystemTime) -> i64 {
        (self.not_after_s() - seconds(now)).div_euclid(DAY_S)
    }

    /// Returns path statistics for each node that this process is connected to.
    #[must_use]
    pub fn paths(&self) -> BTreeMap<Principal, PathStats> {
        self.shared.connections.paths()
    }

    /// Reloads the files. If they have changed, new connections use the new contents. If they are
    /// unusable, the current credentials stay in effect.
    ///
    /// This method then closes any connection whose peer would now be rejected because its
    /// certificate has expired or been revoked, or because its CA is no longer trusted. Peers that
    /// have a valid certificate reconnect.
    ///
    /// `now` is the wall-clock time. This method uses blocking I/O and sleeps between closing
    /// connections. Returns whether the files changed.
    ///
    /// # Errors
    /// Returns an [`IdentityError`] if the new files are unusable.
    pub fn refresh(&self, now: SystemTime) -> Result<bool, IdentityError> {
        let outcome = self.reload(now);
        self.close_untrusted(now);
        outcome
    }

    /// Schedules a reload of the files on another thread.
    pub fn refresh_soon(&self) {
        if let Some(reloader) = self.start_reloader() {
            reloader.unpark();
        }
    }

    /// Like [`Identity::refresh`], but adopts the certificates of another identity instead of
    /// reading files.
    ///
    /// # Errors
    /// Returns [`IdentityError::PrincipalMismatch`] if `other` has a different role or name.
    pub fn replace(&self, other: &Self) -> Result<(), IdentityError> {
        self.install(other.credentials())?;
        self.close_untrusted(SystemTime::now());
        Ok(())
    }

    fn reload(&self, now: SystemTime) -> Result<bool, IdentityError> {
        let Some(files) = &self.shared.files else {
            return Ok(false);
        };
        if files.read()?.digest() == self.credentials().digest {
            return Ok(false);
        }
        self.install(Arc::new(files.load(now)?))?;
        Ok(true)
    }

    fn install(&self, credentials: Arc<Credentials>) -> Result<(), IdentityError> {
        if credentials.principal != self.shared.principal {
            return Err(IdentityError::PrincipalMismatch {
                found: credentials.principal.clone(),
                expected: self.shared.principal.clone(),
            });
        }
        self.shared.credentials.send_replace(credentials);
        Ok(())
    }

    fn close_untrusted(&self, now: SystemTime) {
        let credentials = self.credentials();
        self.shared.connections.close_untrusted(&credentials, now);
    }

    /// Starts a thread that reloads the files every minute for as long as this identity is in use.
    pub(crate) fn start_reloader(&self) -> Option<&Thread> {
        self.shared.files.as_ref()?;
        let start = || reloader::start(self.downgrade());
        self.shared.reloader.get_or_init(start).as_ref()
    }

    /// Returns a handle for a background thread that should end with this identity.
    #[must_use]
    pub fn downgrade(&self) -> WeakIdentity {
        WeakIdentity(Arc::downgrade(&self.shared))
    }

    pub(crate) fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.shared.credentials.borrow())
    }

    pub(crate) fn watch_credentials(&self) -> watch::Receiver<Arc<Credentials>> {
        self.shared.credentials.subscribe()
    }

    /// Registers a connection that was made with this identity.
    pub(crate) fn connected(&self, conn: NetworkConn) -> QuicConn {
        self.shared.connections.add(&conn);
        QuicConn(Route::Network(conn))
    }

    pub(crate) fn add_listener(&self, address: SocketAddr, accepted: WeakSender<QuicConn>) {
        let mut listeners = self.shared.listeners.write();
        listeners.retain(|(_, accepted)| accepted.upgrade().is_some());
        listeners.push((address, accepted));
    }

    /// Connects to this process's listener at `address`. Returns `None` if there is no such
    /// listener or this is not an [in-process handle](Self::in_process).
    pub(crate) fn connect_in_process(
        &self,
        address: &Address,
        expect: &Expect,
        version: FormatVersion,
    ) -> Option<QuicConn> {
        if !self.stays_in_process || !expect.is_met_by(self.principal()) {
            return None;
        }
        let listeners = self.shared.listeners.read();
        // A node's advertised address often differs from its bind address. If the caller asks for
        // this node by name, the port alone selects the listener.
        let (bound, accepted) = listeners.iter().find(|(bound, _)| match expect.name {
            Some(_) => bound.port() == address.port(),
            None => Some(*bound) == address.socket_addr(),
        })?;
        let mut address = *bound;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let [ours, theirs] = InProcessConn::pair(self.principal().clone(), address, version)
            .map(|end| QuicConn(Route::InProcess(end)));
        accepted.upgrade()?.try_send(theirs).ok().map(|()| ours)
    }
}
