//! Turns `hadoop.proxy_users` into the rules that the namespace checks.

use anyhow::{Context, Result};
use hadal_daemon::{Network, config};
use hadal_hadoop::access::IpNet;
use hadal_namesystem::{Allowed, ProxyUser};
use std::net::ToSocketAddrs;

/// The rule for one service. Host names are resolved now, so that no call waits for a name server.
pub(crate) fn rule(service: &config::ProxyUser) -> Result<ProxyUser> {
    let hosts = match allowed(&service.hosts) {
        Allowed::Any => Allowed::Any,
        Allowed::Only(hosts) => {
            let networks = hosts.iter().map(|host| networks(host));
            let networks = networks.collect::<Result<Vec<_>>>();
            let context = || format!("in the hosts of {} in hadoop.proxy_users", service.name);
            Allowed::Only(networks.with_context(context)?.concat())
        }
    };
    Ok(ProxyUser {
        name: service.name.clone(),
        hosts,
        users: allowed(&service.users),
        groups: allowed(&service.groups),
    })
}

fn allowed(list: &[String]) -> Allowed<String> {
    match list.iter().any(|item| item == "*") {
        true => Allowed::Any,
        false => Allowed::Only(list.to_vec()),
    }
}

fn networks(host: &str) -> Result<Vec<IpNet>> {
    if let Ok(Network(network)) = host.parse() {
        return Ok(vec![network]);
    }
    let addresses = (host, 0).to_socket_addrs().with_context(|| {
        format!("`{host}' is not an address, a network or a host name that resolves")
    })?;
    Ok(addresses.map(|address| address.ip().into()).collect())
}
