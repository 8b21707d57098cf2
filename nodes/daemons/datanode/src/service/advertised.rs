//! Determines the addresses that a DataNode registers with a NameNode.
//!
//! As in HDFS, a DataNode registers IP addresses, so that clients and other DataNodes need no DNS
//! to reach it. It registers again when they change.

use super::{ActorSlot, BlockPoolService};
use hadal_env::{Address, Env, Net};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};

/// The addresses at which others can reach this DataNode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Advertised {
    /// The address of the first shard.
    pub(crate) data: SocketAddr,
    pub(crate) http: Option<SocketAddr>,
}

/// Returns the addresses to register with the NameNode at `namenode`, or `None` if this host has no
/// route to it.
async fn find<E: Env>(service: &BlockPoolService<E>, namenode: SocketAddr) -> Option<Advertised> {
    let (net, config) = (service.env.net(), &service.config);
    let data = choose(net, &config.address, own_ip(service, namenode).await?).await;
    let http = match &config.http_address {
        Some(configured) => Some(choose(net, configured, data.ip()).await),
        None => None,
    };
    Some(Advertised { data, http })
}

/// Returns the address from which this host reaches the NameNodes.
async fn own_ip<E: Env>(service: &BlockPoolService<E>, namenode: SocketAddr) -> Option<IpAddr> {
    let net = service.env.net();
    let rank = |ip: &IpAddr| rank_source(*ip, &service.config.address);
    let mut best = net.source_ip(namenode)?;
    for other in &service.config.namenodes {
        if rank(&best) == (false, false) {
            break;
        }
        let found = net.resolve(&other.address).await.unwrap_or_default();
        for ip in found.into_iter().filter_map(|peer| net.source_ip(peer)) {
            if rank(&ip) < rank(&best) {
                best = ip;
            }
        }
    }
    Some(best)
}

/// Ranks one of this host's addresses for registration. Lower is better.
fn rank_source(ip: IpAddr, configured: &Address) -> (bool, bool) {
    // Hadoop clients use only IPv4 by default, and so does `hadoop.listen = "0.0.0.0"`.
    let prefers_ipv6 = matches!(configured.ip(), Some(IpAddr::V6(_)));
    // Debian maps a host's own name to 127.0.1.1, so a NameNode on this host can appear to be on
    // loopback although it has remote clients. The route to another NameNode gives a better answer.
    (ip.is_loopback(), ip.is_ipv6() != prefers_ipv6)
}

/// Returns the address that `configured` resolves to. Uses `own_ip` instead if other hosts could
/// not dial that address, or if `configured` is a name that does not resolve yet.
async fn choose(net: &impl Net, configured: &Address, own_ip: IpAddr) -> SocketAddr {
    let found = net.resolve(configured).await.unwrap_or_default();
    let usable = found.into_iter().filter(|address| {
        let ip = address.ip();
        !ip.is_unspecified() && (!ip.is_loopback() || own_ip.is_loopback())
    });
    // The address itself breaks ties, so that round-robin DNS does not cause re-registrations.
    let best = usable.min_by_key(|address| {
        let ip = address.ip();
        (ip != own_ip, ip.is_ipv4() != own_ip.is_ipv4(), ip)
    });
    best.unwrap_or(SocketAddr::new(own_ip, configured.port()))
}

/// Determines the addresses to register with the NameNode at `namenode`, and registers again if
/// they have changed. Returns whether there are any addresses to register.
pub(crate) async fn update<E: Env>(
    service: &BlockPoolService<E>,
    slot: &ActorSlot,
    namenode: SocketAddr,
) -> bool {
    let Some(current) = find(service, namenode).await else {
        return slot.advertised.get().is_some();
    };
    *service.common.address() = Some(current.data);
    let previous = slot.advertised.replace(Some(current));
    if previous == Some(current) {
        return true;
    }
    let (address, name) = (current.data, &slot.peer.name);
    if is_unintended_loopback(address.ip(), &service.config.address) {
        tracing::warn!(
            "registering the loopback address {address} with NameNode {name}, so other hosts \
             cannot reach this DataNode; check /etc/hosts, or configure a routable address"
        );
    }
    if previous.is_some() {
        tracing::info!("this DataNode's address is now {address}; notifying NameNode {name}");
        slot.update(hadal_blockpool::Actor::handle_moved);
    }
    true
}

/// Returns whether `ip` is a loopback address although the operator did not configure one.
fn is_unintended_loopback(ip: IpAddr, configured: &Address) -> bool {
    ip.is_loopback() && !configured.is_loopback()
}

/// Calls [`update`] periodically. The addresses can change if the host gets a new address, or if
/// DNS still returned the previous address when this DataNode started.
pub(crate) async fn follow<E: Env>(
    service: &BlockPoolService<E>,
    slot: &ActorSlot,
    namenode: SocketAddr,
) -> Infallible {
    let (env, config) = (&service.env, &service.config);
    let is_fixed = |address: &Address| {
        address.ip().is_some() && !address.is_wildcard() && !address.is_loopback()
    };
    if is_fixed(&config.address) && config.http_address.iter().all(is_fixed) {
        std::future::pending::<()>().await;
    }
    loop {
        let interval_ms = config.actor.heartbeat_interval_ms;
        env.sleep_until(env.now().after_ms(interval_ms)).await;
        update(service, slot, namenode).await;
    }
}

/// Returns the data address that this DataNode has registered with any of its NameNodes.
pub(crate) fn any<E: Env>(service: &BlockPoolService<E>) -> Option<SocketAddr> {
    let slots = service.actors.borrow();
    let advertised = slots.values().find_map(|slot| slot.advertised.get());
    advertised.map(|advertised| advertised.data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_unintended_unless_configured() {
        for (configured, ip, expected) in [
            ("dn1:9866", "127.0.1.1", true),
            ("0.0.0.0:9866", "127.0.0.1", true),
            ("127.0.0.1:9866", "127.0.0.1", false),
            ("dn1:9866", "10.0.0.1", false),
        ] {
            let address: Address = configured.parse().unwrap();
            let actual = is_unintended_loopback(ip.parse().unwrap(), &address);
            assert_eq!(actual, expected, "{configured} as {ip}");
        }
    }

    #[test]
    fn dual_stack_host_registers_ipv4_unless_configured_for_ipv6() {
        for (configured, sources, expected) in [
            ("dn1:9866", ["fd00::1", "10.0.0.1"], "10.0.0.1"),
            ("0.0.0.0:9866", ["fd00::1", "10.0.0.1"], "10.0.0.1"),
            ("[::]:9866", ["10.0.0.1", "fd00::1"], "fd00::1"),
            ("0.0.0.0:9866", ["127.0.0.1", "fd00::1"], "fd00::1"),
        ] {
            let configured: Address = configured.parse().unwrap();
            let rank = |ip: &&str| rank_source(ip.parse().unwrap(), &configured);
            assert_eq!(sources.into_iter().min_by_key(rank), Some(expected));
        }
    }
}
