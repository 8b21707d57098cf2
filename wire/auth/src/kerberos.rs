//! Accepts Kerberos tickets. This reads the keytab and writes the replay cache, so it happens on
//! dedicated threads, where a slow disk cannot stall a shard.

mod fair_queue;
mod health;
mod key_probe;

use crate::error::AuthError;
use crate::principal::Principal;
use crate::rules::NameRules;
use async_channel::{Receiver, Sender};
use fair_queue::FairQueue;
pub use hadal_gssapi::{
    Context, Error, Initiator, Ticket, default_realm, has_cache, keytab_principals, ticket,
    use_config,
};
use hadal_gssapi::{ServiceKeys, ServiceName};
use health::Health;
use parking_lot::{Mutex, MutexGuard};
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The replay cache is locked for every login, so more threads would not help.
const THREADS: usize = 2;
const WAITING_MAX: usize = 1_024;
/// Active Directory limits its tickets, which list the user's groups, to this size.
const TOKEN_LEN_MAX: usize = 64 << 10;

/// The principals whose tickets an [`Acceptor`] accepts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Service {
    /// Only this principal.
    Principal(Principal),
    /// Every `HTTP` principal in the keytab, for a host that has several names.
    AnyHttp,
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Principal(principal) => principal.fmt(f),
            Self::AnyHttp => f.write_str("HTTP/*"),
        }
    }
}

/// A successful login.
pub struct Accepted {
    /// The client's full name, such as `alice@EXAMPLE.COM`.
    pub principal: String,
    /// The user that the principal maps to.
    pub user: String,
    /// The token that proves the server's identity. Empty if the client did not ask for one.
    pub reply: Vec<u8>,
    /// The ticket's remaining lifetime, including the tolerated clock skew.
    pub valid_for: Duration,
    /// Protects the rest of the conversation.
    pub context: Context,
}

/// A handle to the threads that accept one service's tickets. They exit with the last clone.
#[derive(Clone)]
pub struct Acceptor {
    logins: Arc<Logins>,
    wake: Sender<()>,
}

struct Logins {
    keytab: PathBuf,
    health: Health,
    service: Service,
    rules: NameRules,
    waiting: Mutex<FairQueue<Job>>,
}

struct Job {
    token: Vec<u8>,
    result: Sender<Result<Accepted, AuthError>>,
}

impl Acceptor {
    /// Checks the keytab and starts the threads.
    ///
    /// # Errors
    /// Fails if Kerberos is not installed, or if the keytab has no key for `service`.
    pub fn start(keytab: &Path, service: Service, rules: NameRules) -> Result<Self, AuthError> {
        let logins = Arc::new(Logins {
            keytab: keytab.into(),
            health: Health::default(),
            service,
            rules,
            waiting: Mutex::new(FairQueue::new(WAITING_MAX)),
        });
        let (wake, woken) = async_channel::bounded(THREADS);
        for _ in 0..THREADS {
            let keys = logins.open_keys()?;
            let (logins, woken) = (Arc::clone(&logins), woken.clone());
            std::thread::Builder::new()
                .name("kerberos".into())
                .spawn(move || logins.serve(keys, &woken))
                .map_err(|error| AuthError::Thread(error.kind()))?;
        }
        Ok(Self { logins, wake })
    }

    /// Starts threads that check the keytab, its keys and the replay cache for [`Self::problem`].
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn watch(&self) -> Result<(), AuthError> {
        // A slow KDC must not delay the checks of the files.
        for watch in [health::watch, key_probe::watch] {
            let logins = Arc::downgrade(&self.logins);
            let thread = std::thread::Builder::new().name("kerberos watch".into());
            let spawned = thread.spawn(move || watch(&logins));
            spawned.map_err(|error| AuthError::Thread(error.kind()))?;
        }
        Ok(())
    }

    /// Returns why even valid tickets would be refused, if they would. Does not block.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let (service, cause) = (&self.logins.service, self.logins.health.problem()?);
        Some(format!("it cannot accept logins for {service}: {cause}"))
    }

    /// Returns the service's principal, or `None` if it can have several.
    #[must_use]
    pub fn principal(&self) -> Option<&Principal> {
        match &self.logins.service {
            Service::Principal(principal) => Some(principal),
            Service::AnyHttp => None,
        }
    }

    /// Returns the rules that map clients' principals to users.
    #[must_use]
    pub fn rules(&self) -> &NameRules {
        &self.logins.rules
    }

    /// Accepts a Kerberos or SPNEGO token from the client at `from`. Addresses take turns, so a
    /// flood from one does not hold up the others. The caller must apply a timeout.
    ///
    /// # Errors
    /// Fails if the ticket is refused, if its principal maps to no user, or with
    /// [`AuthError::Busy`].
    pub async fn accept(&self, from: IpAddr, token: Vec<u8>) -> Result<Accepted, AuthError> {
        if token.is_empty() || token.len() > TOKEN_LEN_MAX {
            return Err(AuthError::Malformed(
                "the Kerberos token is empty or too long",
            ));
        }
        let (tx, rx) = async_channel::bounded(1);
        self.logins.waiting().push(from, Job { token, result: tx });
        // If the channel is full, every thread is about to look at the queue anyway.
        let _ = self.wake.try_send(());
        rx.recv().await.unwrap_or(Err(AuthError::Busy))
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Acceptor({})", self.logins.service)
    }
}

impl Logins {
    fn open_keys(&self) -> Result<ServiceKeys, Error> {
        let principal = self.service.to_string();
        let name = match self.service {
            Service::Principal(_) => ServiceName::Principal(&principal),
            Service::AnyHttp => ServiceName::AnyHost("HTTP"),
        };
        ServiceKeys::open(&self.keytab, name)
    }

    fn waiting(&self) -> MutexGuard<'_, FairQueue<Job>> {
        self.waiting.lock()
    }

    fn serve(&self, mut keys: ServiceKeys, woken: &Receiver<()>) {
        while woken.recv_blocking().is_ok() {
            let jobs = std::iter::from_fn(|| self.waiting().pop());
            for job in jobs.filter(|job| !job.result.is_closed()) {
                drop(job.result.try_send(self.accept(&mut keys, &job.token)));
            }
        }
    }

    fn accept(&self, keys: &mut ServiceKeys, token: &[u8]) -> Result<Accepted, AuthError> {
        let login = self.health.timed(|| keys.accept(token))?;
        Ok(Accepted {
            user: self.rules.user_name(&login.ticket.principal)?,
            principal: login.ticket.principal,
            reply: login.reply,
            valid_for: login.ticket.valid_for,
            context: login.context,
        })
    }
}
