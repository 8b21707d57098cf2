//! Trades the user's Kerberos ticket for a short-lived certificate, and keeps renewing it. See
//! [`hadal_proto::ticket_login`] for the protocol.

use crate::error::ClientError;
use crate::options::{ClientOptions, NamenodeAddress};
use crate::principal;
use bytes::{Bytes, BytesMut};
use hadal_auth::kerberos::{self, Initiator};
use hadal_config::Config;
use hadal_config::security::Security;
use hadal_env::Address;
use hadal_proto::ticket_login::{
    CertificateRequest, HELLO, MAGIC, REPLY_LEN_MAX, Reply, VERSION, frame, take_frame,
};
use hadal_proto::{decode, encode};
use hadal_quic::{Identity, LoginKey, WeakIdentity, host};
use hadal_types::Role;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// How long a NameNode has to respond before the next one is tried as well.
const HEAD_START: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before trying again when no NameNode is reachable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const RENEWAL_PAUSE_MIN: Duration = Duration::from_secs(5);
/// A renewal also brings the current CAs and revocation lists, so it happens long before the
/// certificate expires.
const RENEWAL_PAUSE_MAX: Duration = Duration::from_secs(300);

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Logs in with the ticket from `kinit`. This blocks for up to the retry window. A thread renews
/// the identity from the ticket cache for as long as the identity is in use.
pub(crate) fn log_in(config: &Config) -> Result<Identity, ClientError> {
    let options = ClientOptions::from_config(config)?;
    let login = Login {
        namenodes: options.namenodes,
        settings: config.security.clone(),
        key: LoginKey::generate().map_err(failed)?,
    };
    let (started, window) = (
        Instant::now(),
        Duration::from_millis(options.failover.window_ms),
    );
    let identity = loop {
        match login.attempt(true) {
            Err(ClientError::Unreachable { .. }) if started.elapsed() < window => {
                thread::sleep(RETRY_PAUSE)
            }
            result => break result?,
        }
    };
    let weak = identity.downgrade();
    thread::Builder::new()
        .name("kerberos-login".into())
        .spawn(move || login.keep_renewing(&weak))
        .map_err(failed)?;
    Ok(identity)
}

fn failed(cause: impl std::fmt::Display) -> ClientError {
    ClientError::Setup(format!("cannot log in with Kerberos: {cause}"))
}

struct Login {
    namenodes: Vec<NamenodeAddress>,
    settings: Security,
    /// Kept across renewals, because an open connection can only be renewed for the same key.
    key: LoginKey,
}

impl Login {
    fn attempt(&self, accepts_admin: bool) -> Result<Identity, ClientError> {
        kerberos::ticket().map_err(|error| failed(format!("{error}; run `kinit`")))?;
        with_any(&self.namenodes, |namenode, channel| {
            self.exchange(namenode, channel, accepts_admin)
        })
    }

    fn exchange(
        &self,
        namenode: &NamenodeAddress,
        mut channel: Channel,
        accepts_admin: bool,
    ) -> Result<Identity, Cause> {
        let pattern = &self.settings.namenode_principal;
        // Report this as text, because an `io::Error` would be retried as a network failure.
        let service = principal::resolve(&self.settings, pattern, &namenode.address)
            .map_err(|error| format!("security.namenode_principal: {error}"))?;
        let (initiator, token) = Initiator::start(&service.to_string())?;
        let mut context = initiator.finish(&channel.call(&frame(&Bytes::from(token)))?)?;
        let request = CertificateRequest {
            magic: MAGIC,
            public_key: self.key.public_key(),
            accepts_admin,
        };
        let request = Bytes::copy_from_slice(&context.wrap(true, &encode(&request, VERSION))?);
        let grant = context.unwrap(true, &channel.call(&frame(&request))?)?;
        let grant = decode(Bytes::copy_from_slice(&grant), VERSION)?;
        Ok(self.key.identity(&grant, SystemTime::now())?)
    }

    fn keep_renewing(&self, identity: &WeakIdentity) {
        let mut was_failing = false;
        while let Some(not_after_s) = identity.upgrade().map(|identity| identity.not_after_s()) {
            thread::sleep(renewal_pause(not_after_s, SystemTime::now()));
            let Some(identity) = identity.upgrade() else {
                return;
            };
            let user = identity.principal();
            let outcome = self.attempt(user.role == Role::Admin).and_then(|renewed| {
                identity.replace(&renewed).map_err(|_| {
                    failed(format!("the ticket now logs in as {}; run `kinit` as the original user, or restart this program", renewed.principal()))
                })
            });
            match &outcome {
                Err(error) if !was_failing => tracing::warn!(
                    "the login of {user} was not renewed, and will be retried: {error}"
                ),
                Ok(()) if was_failing => tracing::info!("renewed the login of {user}"),
                _ => {}
            }
            was_failing = outcome.is_err();
        }
    }
}

/// Renewals become more frequent toward the end, to pick up a ticket that is refreshed late.
fn renewal_pause(not_after_s: i64, now: SystemTime) -> Duration {
    let expiry = UNIX_EPOCH + Duration::from_secs(not_after_s.unsigned_abs());
    let remaining = expiry.duration_since(now).unwrap_or_default();
    (remaining / 2).clamp(RENEWAL_PAUSE_MIN, RENEWAL_PAUSE_MAX)
}

/// Runs `exchange` with the NameNodes in the order in which they respond, until it succeeds.
///
/// Only connecting happens on other threads. They may be abandoned, and a thread that is inside the
/// Kerberos library when the process exits can crash it.
fn with_any<T>(
    namenodes: &[NamenodeAddress],
    exchange: impl Fn(&NamenodeAddress, Channel) -> Result<T, Cause>,
) -> Result<T, ClientError> {
    let (tx, rx) = mpsc::sync_channel(namenodes.len());
    let mut untried = namenodes.iter().cloned();
    let (mut failures, mut was_refused) = (Vec::new(), false);
    while failures.len() < namenodes.len() {
        if let Some(namenode) = untried.next() {
            let tx = tx.clone();
            let open = move || drop(tx.send((Channel::open(&namenode.address), namenode)));
            thread::Builder::new().spawn(open).map_err(failed)?;
        }
        let Ok((channel, namenode)) = rx.recv_timeout(HEAD_START) else {
            continue;
        };
        match channel.and_then(|channel| exchange(&namenode, channel)) {
            Ok(value) => return Ok(value),
            Err(cause) => {
                was_refused |= !cause.is::<io::Error>();
                failures.push(format!(
                    "{} at {}: {cause}",
                    namenode.name, namenode.address
                ));
            }
        }
    }
    let reason = failures.join("; ");
    if was_refused {
        return Err(failed(reason));
    }
    Err(ClientError::Unreachable {
        namenodes: "any NameNode's TCP port, which Kerberos logins use (see hadoop.enabled and hadoop.listen)".into(),
        reason,
    })
}

/// A connection to a NameNode that is ready for a login.
struct Channel(TcpStream);

impl Channel {
    fn open(address: &Address) -> Result<Self, Cause> {
        let mut stream = Err(io::Error::other("the host name does not resolve"));
        for address in host::resolve(address) {
            stream = stream.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
        }
        let mut channel = Self(stream?);
        channel.0.set_nodelay(true)?;
        channel.0.set_read_timeout(Some(REPLY_TIMEOUT))?;
        channel.0.set_write_timeout(Some(REPLY_TIMEOUT))?;
        channel.call(&[&MAGIC[..], &frame(&HELLO)[..]].concat())?;
        Ok(channel)
    }

    /// Only network failures are returned as an [`io::Error`].
    fn call(&mut self, request: &[u8]) -> Result<Bytes, Cause> {
        const NO_LOGINS: &str = "it does not accept Kerberos logins; check its security.kerberos";
        self.0.write_all(request)?;
        let (started, mut input, mut buffer) = (Instant::now(), BytesMut::new(), [0; 4096]);
        while started.elapsed() < REPLY_TIMEOUT {
            match self.0.read(&mut buffer) {
                Ok(0) => return Err(io::Error::other("it closed the connection").into()),
                Ok(count) => input.extend_from_slice(&buffer[..count]),
                Err(error)
                    if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
                Err(error) => return Err(error.into()),
            }
            match take_frame(&mut input, REPLY_LEN_MAX).map_err(|_| NO_LOGINS)? {
                Some(Reply::Accepted { token }) => return Ok(token),
                // Anyone on the network could have written this, and it ends up on a terminal.
                Some(Reply::Refused { reason }) => {
                    return Err(reason.replace(char::is_control, " ").into());
                }
                None => {}
            }
        }
        Err(io::Error::from(ErrorKind::TimedOut).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    /// Starts a server that sends `reply` to its first client.
    fn namenode(name: &str, reply: Bytes) -> NamenodeAddress {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().into();
        thread::spawn(move || {
            let (mut stream, _) = listener.accept()?;
            stream.write_all(&reply)?;
            io::copy(&mut stream, &mut io::sink())
        });
        NamenodeAddress {
            name: name.into(),
            address,
        }
    }

    fn refusal() -> Bytes {
        frame(&Reply::Refused {
            reason: "wrong\nnetwork".into(),
        })
    }

    #[test]
    fn silent_and_refusing_namenodes_are_skipped() {
        let ready = frame(&Reply::Accepted {
            token: Bytes::new(),
        });
        let namenodes = [
            namenode("nn1", Bytes::new()),
            namenode("nn2", refusal()),
            namenode("nn3", ready),
        ];
        let chosen = with_any(&namenodes, |namenode, _| Ok(namenode.name.clone()));
        assert_eq!(chosen.unwrap(), "nn3");
    }

    #[test]
    fn refusals_are_final_and_give_every_reason() {
        let hadoop_error = Bytes::from_static(&[0, 0, 0, 90]);
        let namenodes = [namenode("nn1", refusal()), namenode("nn2", hadoop_error)];
        let Err(ClientError::Setup(message)) = with_any(&namenodes, |_, _| Ok(())) else {
            panic!("the login was not refused");
        };
        assert!(
            message.contains("wrong network") && message.contains("security.kerberos"),
            "{message}"
        );
    }

    #[test]
    fn renewal_precedes_expiration_and_continues_after_it() {
        let pause =
            |now_s| renewal_pause(10_000, UNIX_EPOCH + Duration::from_secs(now_s)).as_secs();
        assert_eq!([0, 9_940, 20_000].map(pause), [300, 30, 5]);
    }
}
