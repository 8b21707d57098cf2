//! Converts `hadoop.proxy_users` into the rules that the namespace enforces.

use crate::NodeArgs;
use crate::process::load_for_namenode;
use hadal_admission::Reloadable;
use hadal_config::{Config, Network, config};
use hadal_hadoop::access::IpNet;
use hadal_namesystem::{Allowed, ProxyUser};
use std::net::ToSocketAddrs;
use std::sync::Arc;

/// Returns the rules in `config`. A reload reads the configuration that `args` selects.
pub(crate) fn reloadable(config: &Config, args: &NodeArgs) -> Arc<Reloadable<Vec<ProxyUser>>> {
    let args = args.clone();
    let load = move || {
        let config = load_for_namenode(&args).map_err(|error| format!("{error:#}"))?;
        Ok(rules(&config))
    };
    Arc::new(Reloadable::new("hadoop.proxy_users", rules(config), load))
}

fn rules(config: &Config) -> Vec<ProxyUser> {
    config.hadoop.proxy_users.iter().map(rule).collect()
}

/// Builds the rule for one service. Host names are resolved up front, so that calls never wait for
/// DNS.
fn rule(service: &config::ProxyUser) -> ProxyUser {
    let hosts = match allowed(&service.hosts) {
        Allowed::Any => Allowed::Any,
        Allowed::Only(hosts) => {
            let networks = hosts.iter().flat_map(|host| networks(&service.name, host));
            Allowed::Only(networks.collect())
        }
    };
    ProxyUser {
        name: service.name.clone(),
        hosts,
        users: allowed(&service.users),
        groups: allowed(&service.groups),
    }
}

fn allowed(list: &[String]) -> Allowed<String> {
    match list.iter().any(|item| item == "*") {
        true => Allowed::Any,
        false => Allowed::Only(list.to_vec()),
    }
}

fn networks(service: &str, host: &str) -> Vec<IpNet> {
    if let Ok(Network(network)) = host.parse() {
        return vec![network];
    }
    match (host, 0).to_socket_addrs() {
        Ok(addresses) => addresses.map(|address| address.ip().into()).collect(),
        // A host name that no longer resolves must not prevent the NameNode from starting.
        Err(error) => {
            tracing::warn!(
                "hadoop.proxy_users: {service} cannot connect from `{host}', which is not an IP \
                 address, a network or a resolvable host name: {error}"
            );
            Vec::new()
        }
    }
}
