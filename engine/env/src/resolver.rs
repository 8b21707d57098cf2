//! Resolves host names and dials them. The real network and the simulator share this policy, and
//! differ only in how they look up a name.

use crate::{Address, Expect, Net, NetError, NetErrorKind, Notify};
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use hadal_types::Tick;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;

/// How long the result of a lookup is reused, so that redials do not flood the DNS server.
const FRESH_MS: u64 = 1_000;
/// How long to wait for the lookup of a name that has never resolved. This is long enough for the
/// system resolver to move on to its second server, which it does after 5 seconds.
const TIMEOUT_MS: u64 = 8_000;
/// How long to wait for a lookup before using the last known addresses instead.
const FALLBACK_MS: u64 = 100;
/// The maximum number of names to cache.
const NAMES_MAX: usize = 1024;
/// The maximum number of concurrent lookups of names that have never resolved.
const FIRST_LOOKUPS_MAX: usize = 64;
/// How long a dial may be pending before the next address is tried as well (RFC 8305, section 5).
const NEXT_ADDRESS_MS: u64 = 250;
/// The maximum number of IP addresses to try for one connection.
const DIALS_MAX: usize = 8;

/// Caches the last known addresses of host names, and runs one lookup per name at a time. Clones
/// share the same state.
#[derive(Clone, Default)]
pub struct Resolver {
    names: Arc<Mutex<BTreeMap<String, Entry>>>,
    finished: Notify,
}

#[derive(Default)]
struct Entry {
    /// The result of the last successful lookup.
    addresses: Vec<IpAddr>,
    /// The reason that the last lookup failed, if it did.
    error: Option<String>,
    /// When the last lookup started.
    started: Option<Tick>,
    is_pending: bool,
}

/// A lookup that a [`Resolver`] has requested. It must be finished, even if no caller is waiting
/// any longer.
#[must_use]
pub struct Lookup {
    resolver: Resolver,
    name: String,
}

impl Lookup {
    /// Returns the host name to look up.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Records the name's addresses in order of preference, or the reason that the lookup found
    /// none.
    pub fn finish(self, result: Result<Vec<IpAddr>, String>) {
        let Self { resolver, name } = self;
        let mut warning = None;
        if let Some(entry) = resolver.names().get_mut(&name) {
            entry.is_pending = false;
            match result {
                Ok(addresses) => (entry.addresses, entry.error) = (addresses, None),
                // The last known addresses are safe to dial. If a different node now has one of
                // those addresses, that node fails the certificate check.
                Err(error) => {
                    if entry.error.is_none() && !entry.addresses.is_empty() {
                        warning = Some((error.clone(), entry.addresses.clone()));
                    }
                    entry.error = Some(error);
                }
            }
        }
        resolver.finished.notify();
        if let Some((error, known)) = warning {
            tracing::warn!(
                "cannot resolve {name}: {error}; using its last known addresses {known:?}"
            );
        }
    }
}

impl Resolver {
    fn names(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.names.lock()
    }

    /// Implements [`Net::lookup`]. If a new lookup is due, it is passed to `start`, which must not
    /// block.
    ///
    /// # Errors
    /// Fails with [`NetErrorKind::Unreachable`] if the name has never resolved.
    pub async fn resolve<N: Net>(
        &self,
        net: &N,
        now: Tick,
        name: &str,
        start: impl FnOnce(Lookup),
    ) -> Result<Vec<IpAddr>, NetError> {
        if self.begin_lookup(now, name) {
            start(Lookup {
                resolver: self.clone(),
                name: name.to_owned(),
            });
        }
        if let Some(wait_ms) = self.wait_ms(now, name) {
            let finished = async {
                loop {
                    let mark = self.finished.mark();
                    if self.wait_ms(now, name).is_none() {
                        return;
                    }
                    self.finished.changed(mark).await;
                }
            };
            select(pin!(finished), pin!(net.delay(wait_ms))).await;
        }
        self.result(name).map_err(|reason| {
            let detail = format!("cannot resolve {name}: {reason}; check the name and DNS");
            NetError::new(NetErrorKind::Unreachable, detail)
        })
    }

    /// Returns whether a lookup of `name` is due, and if so, marks it as pending.
    fn begin_lookup(&self, now: Tick, name: &str) -> bool {
        let mut names = self.names();
        if !names.contains_key(name) {
            let is_first = |entry: &&Entry| entry.is_pending && entry.addresses.is_empty();
            if names.values().filter(is_first).count() >= FIRST_LOOKUPS_MAX {
                return false;
            }
            if names.len() >= NAMES_MAX {
                let idle = names.iter().filter(|(_, entry)| !entry.is_pending);
                let least_useful = idle
                    .min_by_key(|(_, entry)| (!entry.addresses.is_empty(), entry.started))
                    .map(|(name, _)| name.clone());
                let Some(least_useful) = least_useful else {
                    return false;
                };
                names.remove(&least_useful);
            }
        }
        let entry = names.entry(name.to_owned()).or_default();
        let is_fresh = entry.started.is_some_and(|at| now < at.after_ms(FRESH_MS));
        if entry.is_pending || is_fresh {
            return false;
        }
        (entry.started, entry.is_pending) = (Some(now), true);
        true
    }

    /// Returns how much longer to wait for the lookup of `name`, or `None` if there is nothing to
    /// wait for. The timeout is measured from the start of the lookup, so that a hung DNS server
    /// does not delay every dial.
    fn wait_ms(&self, now: Tick, name: &str) -> Option<u64> {
        let names = self.names();
        let entry = names.get(name).filter(|entry| entry.is_pending)?;
        let limit_ms = match entry.addresses[..] {
            [] => TIMEOUT_MS,
            _ => FALLBACK_MS,
        };
        limit_ms.checked_sub(now.ms_since(entry.started?))
    }

    fn result(&self, name: &str) -> Result<Vec<IpAddr>, String> {
        match self.names().get(name) {
            None => Err("too many lookups are in progress".into()),
            Some(entry) if !entry.addresses.is_empty() => Ok(entry.addresses.clone()),
            Some(entry) if entry.is_pending => Err(format!("no response within {TIMEOUT_MS} ms")),
            Some(entry) => Err(entry.error.as_deref().unwrap_or("no addresses").into()),
        }
    }
}

/// Implements [`Net::connect`] on top of [`Net::dial`].
///
/// The addresses of a name are dialed one after another without waiting for the earlier dials to
/// time out. The first dial to succeed wins. The name is resolved again at each step, so a dial to
/// a node's old address does not delay the connection to its new one.
///
/// # Errors
/// Fails if the name does not resolve or if every dial fails.
pub async fn connect<N: Net>(
    net: &N,
    address: &Address,
    expect: &Expect,
) -> Result<N::Conn, NetError> {
    match address.socket_addr() {
        Some(address) => net.dial(address, expect).await,
        None => Box::pin(connect_by_name(net, address, expect)).await,
    }
}

async fn connect_by_name<N: Net>(
    net: &N,
    address: &Address,
    expect: &Expect,
) -> Result<N::Conn, NetError> {
    let mut tried = Vec::new();
    let mut dials = FuturesUnordered::new();
    let mut failure: Option<NetError> = None;
    loop {
        let mut found = net.resolve(address).await?;
        found.retain(|candidate| !tried.contains(candidate));
        if let Some(&next) = found.first().filter(|_| tried.len() < DIALS_MAX) {
            tried.push(next);
            dials.push(net.dial(next, expect));
        }
        match select(dials.next(), pin!(net.delay(NEXT_ADDRESS_MS))).await {
            Either::Left((Some(Ok(conn)), _)) => return Ok(conn),
            // Prefer a rejection, which is more informative than a timeout at another address.
            Either::Left((Some(Err(error)), _)) => {
                let rejection = failure.filter(|it| it.kind != NetErrorKind::Unreachable);
                failure = rejection.or(Some(error));
            }
            Either::Left((None, _)) => {
                let no_address = || NetError::new(NetErrorKind::Unreachable, address.to_string());
                return Err(failure.unwrap_or_else(no_address));
            }
            Either::Right(_) => {}
        }
    }
}
