//! Queries about this host's network: its resolver, its routes and its address families.

use hadal_env::{Address, Lookup};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

/// Looks up a host name with the system resolver. This blocks for as long as DNS takes, so a shard
/// must use [`hadal_env::Net::resolve`] instead.
///
/// # Errors
/// Returns the resolver's message if the name does not resolve.
pub fn lookup(name: &str) -> Result<Vec<IpAddr>, String> {
    let found = (name, 0).to_socket_addrs();
    let found = found.map_err(|error| error.to_string())?;
    Ok(ipv4_first(found.collect()))
}

/// Moves routable IPv4 addresses to the front. DataNodes register IPv4 addresses if they can, and a
/// client counts as local only if it connects from the address that the DataNode registered.
fn ipv4_first(mut found: Vec<SocketAddr>) -> Vec<IpAddr> {
    found.sort_by_cached_key(|address| address.is_ipv6() || source_ip(*address).is_none());
    found.iter().map(SocketAddr::ip).collect()
}

/// Returns the socket addresses that `address` resolves to, or an empty list if its name does not
/// resolve. Blocks like [`lookup`].
#[must_use]
pub fn resolve(address: &Address) -> Vec<SocketAddr> {
    let found = address.name().and_then(|name| lookup(name).ok());
    let found = found.into_iter().flatten();
    let found = found.map(|ip| SocketAddr::new(ip, address.port()));
    found.chain(address.socket_addr()).collect()
}

/// Runs a lookup on a new thread. In a shared pool, lookups would queue behind a hung disk, and
/// disk operations would queue behind a hung DNS server.
pub(crate) fn start_lookup(pending: Lookup) {
    // Send the lookup to the thread only after spawning it. If the spawn fails, this function still
    // owns the lookup and can report the error.
    let (tx, rx) = std::sync::mpsc::sync_channel::<Lookup>(1);
    let thread = std::thread::Builder::new().name("resolver".into());
    let spawned = thread.spawn(move || {
        if let Ok(pending) = rx.recv() {
            let result = lookup(pending.name());
            pending.finish(result);
        }
    });
    match spawned {
        Ok(_) => drop(tx.send(pending)),
        Err(error) => pending.finish(Err(format!("cannot start a thread: {error}"))),
    }
}

/// Returns whether `ip` can be bound, that is, whether it is a wildcard or belongs to this host.
#[must_use]
pub fn is_local(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// Returns the wildcard address for a socket that talks to `address`. A host name may resolve to
/// either address family, so it gets the dual-stack IPv6 wildcard. If this host has no IPv6, the
/// IPv4 wildcard is used instead.
#[must_use]
pub fn wildcard_for(address: &Address) -> IpAddr {
    let (v4, v6) = (Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into());
    match address.ip() {
        Some(IpAddr::V4(_)) => v4,
        None if !is_local(v6) => v4,
        Some(IpAddr::V6(_)) | None => v6,
    }
}

/// Returns the local address that this host uses to reach `peer`, or `None` if there is no route.
#[must_use]
pub fn source_ip(peer: SocketAddr) -> Option<IpAddr> {
    Some(route_to(peer)?.local_addr().ok()?.ip())
}

/// Returns the largest UDP payload that this host's route to `peer` carries, if that is known.
#[cfg(target_os = "linux")]
pub(crate) fn max_payload(peer: SocketAddr) -> Option<u16> {
    use rustix::net::sockopt::{ip_mtu, ipv6_mtu};
    // A dual-stack socket sees an IPv4 peer as a mapped address, but sends IPv4's shorter header.
    let mut peer = peer;
    peer.set_ip(peer.ip().to_canonical());
    let (mtu, headers) = match route_to(peer)? {
        socket if peer.is_ipv4() => (ip_mtu(socket), 20 + 8),
        socket => (ipv6_mtu(socket), 40 + 8),
    };
    u16::try_from(mtu.ok()?.checked_sub(headers)?).ok()
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn max_payload(_peer: SocketAddr) -> Option<u16> {
    None
}

fn route_to(peer: SocketAddr) -> Option<UdpSocket> {
    let socket = UdpSocket::bind((wildcard_for(&peer.into()), 0)).ok()?;
    // Connecting a UDP socket only selects the route. Nothing is sent.
    socket.connect(peer).ok()?;
    Some(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn payload_limit_comes_from_the_route() {
        let plain = max_payload("127.0.0.1:9".parse().unwrap());
        assert!(plain > Some(9_000), "{plain:?}");
        assert_eq!(max_payload("[::ffff:127.0.0.1]:9".parse().unwrap()), plain);
    }

    #[test]
    fn ipv4_is_dialed_first() {
        let v4 = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let v6 = IpAddr::V6(Ipv6Addr::LOCALHOST);
        let found = vec![SocketAddr::new(v6, 0), SocketAddr::new(v4, 0)];
        assert_eq!(ipv4_first(found), [v4, v6]);
    }
}
