//! Chooses the address that a node listens on, which can differ from its advertised address.

use crate::process::{Endpoints, rpc_transport};
use hadal_config::config::{Config, Member};
use hadal_config::{Address, BindHost};
use hadal_quic::{Identity, host};
use std::net::SocketAddr;

/// Returns the UDP address to listen on for a node that advertises `address`.
///
/// Unless `bind_host` is set, a node listens on `address` if that is one of this host's IP
/// addresses, and on all interfaces otherwise. A name is never resolved for this purpose: it may
/// not resolve yet, or may point to a NAT or to the node's previous address.
#[must_use]
pub fn bind_address(address: &Address, bind_host: BindHost) -> SocketAddr {
    match (bind_host, address.socket_addr()) {
        (BindHost(Some(ip)), _) => SocketAddr::new(ip, address.port()),
        (_, Some(literal)) if is_bindable(literal) => literal,
        _ if address.is_loopback() => ([127, 0, 0, 1], address.port()).into(),
        _ => SocketAddr::new(host::wildcard_for(address), address.port()),
    }
}

/// Returns whether the IP address belongs to this host. Unlike [`host::is_local`], this respects
/// the scope of a link-local address.
fn is_bindable(mut address: SocketAddr) -> bool {
    address.set_port(0);
    std::net::UdpSocket::bind(address).is_ok()
}

/// Like [`bind_address`], for the first shard of this host's DataNode.
#[must_use]
pub fn datanode_bind_address(config: &Config) -> SocketAddr {
    let section = &config.datanode;
    let mut bind = bind_address(&section.address, section.bind_host);
    // The DataNode also dials from this socket. A socket bound to loopback cannot reach a NameNode
    // on another host, and a socket bound to `0.0.0.0` cannot reach an IPv6-only NameNode.
    let is_ipv4_wildcard = section.address.is_wildcard() && bind.is_ipv4();
    let is_remote = |member: &Member| !member.address.is_loopback();
    if section.bind_host.0.is_none()
        && (bind.ip().is_loopback() || is_ipv4_wildcard)
        && let Some(remote) = config.cluster.all_namenodes().find(|it| is_remote(it))
    {
        bind.set_ip(host::wildcard_for(&remote.address));
    }
    bind
}

/// Prepares the endpoints of a NameNode or JournalNode.
pub fn member_endpoints(
    config: &Config,
    member: &Member,
    bind_host: BindHost,
    identity: Identity,
) -> Endpoints {
    let bind = bind_address(&member.address, bind_host);
    warn_if_widened(&member.address, bind_host, bind);
    let transport = rpc_transport(&config.cluster);
    Endpoints::new(&member.address, bind, identity, transport)
}

/// Warns if a node listens on all interfaces although it is configured with one IP address, because
/// that address may be a mistake.
pub fn warn_if_widened(address: &Address, bind_host: BindHost, bind: SocketAddr) {
    let is_specific = address.is_loopback() || (address.ip().is_some() && !address.is_wildcard());
    if !is_specific || bind_host.0.is_some() || !bind.ip().is_unspecified() {
        return;
    }
    if address.is_loopback() {
        tracing::warn!(
            "datanode.address = {address} is a loopback address, but the NameNodes are not on loopback, so this DataNode listens on {bind} and registers the address that it reaches them from; set datanode.address = \"{bind}\""
        );
    } else {
        tracing::warn!(
            "{address} is not an address of this host, so this node listens on {bind}; correct the address or, if a NAT leads here, set bind_host"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_ip_addresses_are_bound() {
        let bind = |address: &str, bind_host: &str| {
            bind_address(&address.parse().unwrap(), bind_host.parse().unwrap())
        };
        for (address, bind_host, expected) in [
            ("127.0.0.2:1", "", "127.0.0.2:1"),
            ("0.0.0.0:1", "", "0.0.0.0:1"),
            ("localhost:1", "", "127.0.0.1:1"),
            // TEST-NET-1 (RFC 5737) is never assigned to a real host.
            ("192.0.2.1:1", "", "0.0.0.0:1"),
            ("nn1.invalid:1", "127.0.0.3", "127.0.0.3:1"),
        ] {
            assert_eq!(bind(address, bind_host).to_string(), expected);
        }
        assert!(bind("nn1.invalid:1", "").ip().is_unspecified());
    }

    #[test]
    fn datanode_leaves_loopback_only_for_a_remote_namenode() {
        for (namenode, expected) in [
            ("localhost:8020", "127.0.0.1:9866"),
            ("192.0.2.1:8020", "0.0.0.0:9866"),
        ] {
            let mut config = Config::default();
            config.cluster.namenodes.push(Member {
                id: "nn1".into(),
                address: namenode.parse().unwrap(),
                http: None,
            });
            assert_eq!(datanode_bind_address(&config).to_string(), expected);
        }
    }

    #[test]
    fn ipv4_wildcard_also_works_on_an_ipv6_network() {
        let mut config = Config::default();
        config.datanode.address = "0.0.0.0:9866".parse().unwrap();
        config.cluster.namenodes.push(Member {
            id: "nn1".into(),
            address: "[fd00::1]:8020".parse().unwrap(),
            http: None,
        });
        assert_eq!(datanode_bind_address(&config).to_string(), "[::]:9866");
    }
}
