//! The identity of this process: its certificate and key, and the cluster's CA.
//!
//! Certificates end, so an identity can change while endpoints use it. They take what it holds at the moment for each new
//! connection, and [`Identity::refresh`] ends the open ones whose peers would be refused by now.

use crate::conn::NetworkConn;
use crate::connections::Connections;
use crate::credentials::{Credentials, Files, Texts, seconds};
use crate::in_process::InProcessConn;
use crate::path_stats::PathStats;
use crate::reloader;
use crate::route::{QuicConn, Route};
use async_channel::WeakSender;
use hadal_types::FormatVersion;
use hadal_types::Principal;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock, PoisonError, RwLock, Weak};
use std::thread::Thread;
use std::time::SystemTime;

pub use crate::credentials::IdentityError;

/// A certificate that ends within so many days should be renewed.
pub const RENEW_DAYS: i64 = 30;

const DAY_S: i64 = 24 * 3600;

/// The certificates of this process, checked against each other. Clones share them, and so do the endpoints that are made
/// with it.
#[derive(Clone)]
pub struct Identity {
    shared: Arc<Shared>,
    /// See [`Identity::in_process`].
    stays_in_process: bool,
}

pub(crate) struct Shared {
    principal: Principal,
    /// `None` if the certificates did not come from files.
    files: Option<Files>,
    credentials: RwLock<Arc<Credentials>>,
    connections: Connections,
    /// The endpoints that listen, with their queues of accepted connections.
    listeners: RwLock<Vec<(SocketAddr, WeakSender<QuicConn>)>>,
    /// Reads the files again; `None` if it could not be started.
    reloader: OnceLock<Option<Thread>>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        // It ends when it sees that nobody uses the identity any more.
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
    /// Loads and checks the three files: parseable, issued by this CA, valid now, key and certificate
    /// belonging together, role and name present. The CA's file may hold several CAs, all of which are trusted. If there
    /// is a `crl.pem` beside it, the certificates in it are refused. Blocks on the disk: call it at start.
    ///
    /// An endpoint made with this identity looks at the files again once a minute.
    ///
    /// # Errors
    /// [`IdentityError`], telling these apart.
    pub fn load(ca_path: &Path, path: &Path, key_path: &Path) -> Result<Self, IdentityError> {
        let files = Files {
            ca: ca_path.to_owned(),
            certificate: path.to_owned(),
            key: key_path.to_owned(),
        };
        let credentials = files.load(SystemTime::now())?;
        Ok(Self::new(credentials, Some(files)))
    }

    /// As [`Identity::load`] from PEM texts, and as seen at the wall-clock time `now`. The text of the CA may hold
    /// revocation lists, too.
    ///
    /// # Errors
    /// [`IdentityError`], with made-up file names.
    pub fn from_pem(
        ca: &str,
        certificate: &str,
        key: &str,
        now: SystemTime,
    ) -> Result<Self, IdentityError> {
        let files = Files {
            ca: "(CA certificate)".into(),
            certificate: "(certificate)".into(),
            key: "(private key)".into(),
        };
        let texts = Texts {
            ca: ca.into(),
            revoked: None,
            certificate: certificate.into(),
            key: key.into(),
        };
        Ok(Self::new(files.check(&texts, now)?, None))
    }

    fn new(credentials: Credentials, files: Option<Files>) -> Self {
        let shared = Arc::new(Shared {
            principal: credentials.principal.clone(),
            files,
            credentials: RwLock::new(Arc::new(credentials)),
            connections: Connections::default(),
            listeners: RwLock::default(),
            reloader: OnceLock::new(),
        });
        Self {
            shared,
            stays_in_process: false,
        }
    }

    /// The handle through which other threads of a node reach it. An endpoint made with it connects
    /// to the node's own listeners through memory, without packets or encryption, and to all other
    /// addresses as usual.
    #[must_use]
    pub fn in_process(&self) -> Self {
        Self {
            stays_in_process: true,
            ..self.clone()
        }
    }

    /// Role and name of this process.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.shared.principal
    }

    /// When the certificate expires, in seconds since 1970.
    #[must_use]
    pub fn not_after_s(&self) -> i64 {
        self.credentials().not_after_s
    }

    /// For how many whole days the certificate is still valid at the time `now`; negative if it has expired.
    #[must_use]
    pub fn days_left(&self, now: SystemTime) -> i64 {
        (self.not_after_s() - seconds(now)).div_euclid(DAY_S)
    }

    /// The network path to each node that this process is connected to.
    #[must_use]
    pub fn paths(&self) -> BTreeMap<Principal, PathStats> {
        self.shared.connections.paths()
    }

    /// Reads the files again. If they changed, new connections use what they hold now. If they cannot be used, everything
    /// stays as it is. Then it ends the connections whose peers would be refused now: because their certificates have
    /// expired or were revoked, or because their CA is not trusted any more. Peers that have a good certificate dial again.
    ///
    /// `now` is the wall-clock time. Blocks on the disk, and pauses between the connections that it ends. Returns whether
    /// the files changed.
    ///
    /// # Errors
    /// [`IdentityError`]: why the new files cannot be used.
    pub fn refresh(&self, now: SystemTime) -> Result<bool, IdentityError> {
        let outcome = self.read_again(now);
        self.end_refused(now);
        outcome
    }

    /// Has the files read again soon, on another thread.
    pub fn refresh_soon(&self) {
        if let Some(reloader) = self.start_reloader() {
            reloader.unpark();
        }
    }

    /// Takes over the certificates of another identity, which must have the same role and name, as [`Identity::refresh`]
    /// does from files.
    ///
    /// # Errors
    /// [`IdentityError::OtherHolder`].
    pub fn replace(&self, other: &Self) -> Result<(), IdentityError> {
        self.take(other.credentials())?;
        self.end_refused(SystemTime::now());
        Ok(())
    }

    fn read_again(&self, now: SystemTime) -> Result<bool, IdentityError> {
        let Some(files) = &self.shared.files else {
            return Ok(false);
        };
        if files.read()?.digest() == self.credentials().digest {
            return Ok(false);
        }
        self.take(Arc::new(files.load(now)?))?;
        Ok(true)
    }

    fn take(&self, credentials: Arc<Credentials>) -> Result<(), IdentityError> {
        if credentials.principal != self.shared.principal {
            return Err(IdentityError::OtherHolder {
                found: credentials.principal.clone(),
                wanted: self.shared.principal.clone(),
            });
        }
        let current = self.shared.credentials.write();
        *current.unwrap_or_else(PoisonError::into_inner) = credentials;
        Ok(())
    }

    fn end_refused(&self, now: SystemTime) {
        let credentials = self.credentials();
        self.shared.connections.end_refused(&credentials, now);
    }

    /// From now on the files are read again once a minute, on a thread of its own, until nobody uses this identity any more.
    pub(crate) fn start_reloader(&self) -> Option<&Thread> {
        self.shared.files.as_ref()?;
        let start = || reloader::start(Arc::downgrade(&self.shared));
        self.shared.reloader.get_or_init(start).as_ref()
    }

    pub(crate) fn alive(shared: &Weak<Shared>) -> Option<Self> {
        Some(Self {
            shared: shared.upgrade()?,
            stays_in_process: false,
        })
    }

    pub(crate) fn credentials(&self) -> Arc<Credentials> {
        let current = self.shared.credentials.read();
        Arc::clone(&current.unwrap_or_else(PoisonError::into_inner))
    }

    /// Looks after a connection that was made with this identity.
    pub(crate) fn connected(&self, conn: NetworkConn) -> QuicConn {
        self.shared.connections.add(&conn);
        QuicConn(Route::Network(conn))
    }

    pub(crate) fn add_listener(&self, address: SocketAddr, accepted: WeakSender<QuicConn>) {
        let mut listeners = self
            .shared
            .listeners
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        listeners.retain(|(_, accepted)| accepted.upgrade().is_some());
        listeners.push((address, accepted));
    }

    /// Connects to a listener of this process, if this is [the handle for that](Self::in_process) and there is one at `address`.
    pub(crate) fn connect_in_process(
        &self,
        address: SocketAddr,
        version: FormatVersion,
    ) -> Option<QuicConn> {
        let listeners = self
            .shared
            .listeners
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        let (_, accepted) = listeners
            .iter()
            .find(|(own, _)| self.stays_in_process && *own == address)?;
        let [ours, theirs] = InProcessConn::pair(self.principal().clone(), address, version)
            .map(|end| QuicConn(Route::InProcess(end)));
        accepted.upgrade()?.try_send(theirs).ok().map(|()| ours)
    }
}
