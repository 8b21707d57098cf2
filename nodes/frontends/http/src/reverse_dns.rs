//! Finds the host names of DataNodes. They register IP addresses, but HTTPS certificates usually
//! contain only names.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use hadal_env::{Address, LookupPool};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const CACHE_TTL: Duration = Duration::from_secs(60);
/// Long enough for the system resolver to move on to its second server.
const TIMEOUT: Duration = Duration::from_secs(8);

static THREADS: LazyLock<LookupPool> = LazyLock::new(|| LookupPool::new("reverse dns"));

type Lookup = Shared<BoxFuture<'static, Option<String>>>;

/// A cache of host names. Concurrent requests for an address share one lookup.
#[derive(Default)]
pub struct ReverseDns(Mutex<BTreeMap<IpAddr, (Instant, Lookup)>>);

impl fmt::Debug for ReverseDns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReverseDns").finish_non_exhaustive()
    }
}

impl ReverseDns {
    /// Returns `host:port` for a DataNode's URL. The host is the IP address if it has no name.
    pub async fn authority(&self, address: SocketAddr) -> String {
        match self.lookup(address.ip()).await {
            Some(name) => format!("{name}:{}", address.port()),
            None => address.to_string(),
        }
    }

    fn lookup(&self, ip: IpAddr) -> Lookup {
        let mut cache = self.0.lock();
        let previous: Option<String> = match cache.get(&ip) {
            Some((at, lookup)) if at.elapsed() < CACHE_TTL => return lookup.clone(),
            Some((_, lookup)) => lookup.peek().cloned().flatten(),
            None => None,
        };
        let task = tokio::spawn(async move {
            // Clients cannot choose the addresses, so the threads are shared out by address.
            let key = ip.to_string();
            let found =
                tokio::time::timeout(TIMEOUT, THREADS.run(&key, move || host_name(ip))).await;
            // Keep the previous name through a DNS outage.
            let name = found.ok().and_then(Result::ok).flatten().or(previous);
            if name.is_none() {
                tracing::debug!("{ip} has no host name, so HTTPS clients are sent to the address");
            }
            name
        });
        let lookup = async move { task.await.ok().flatten() }.boxed().shared();
        cache.insert(ip, (Instant::now(), lookup.clone()));
        lookup
    }
}

/// Returns the name of `ip`, provided that it is valid in a URL and resolves back to `ip`.
fn host_name(ip: IpAddr) -> Option<String> {
    let name = if ip.is_loopback() {
        "localhost".to_owned()
    } else {
        dns_lookup::lookup_addr(&ip).ok()?
    };
    let address: Address = format!("{name}:443").parse().ok()?;
    let mut found = (address.name()?, address.port()).to_socket_addrs().ok()?;
    found.any(|it| it.ip() == ip).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn name_is_used_only_if_it_resolves_to_the_address() {
        let names = ReverseDns::default();
        for (address, expected) in [
            ("127.0.0.1:9864", "localhost:9864"),
            ("127.0.0.1:9865", "localhost:9865"),
            ("127.0.0.9:9864", "127.0.0.9:9864"),
        ] {
            assert_eq!(names.authority(address.parse().unwrap()).await, expected);
        }
    }
}
