//! Converts `hadoop.proxy_users` into the rules that the namespace enforces.

use hadal_admission::Reloadable;
use hadal_config::{Config, Network, config};
use hadal_hadoop::access::IpNet;
use hadal_launcher::NodeArgs;
use hadal_launcher::process::load_for_namenode;
use hadal_launcher::rule_hosts::RuleHosts;
use hadal_namesystem::{Allowed, ProxyUser};
use std::sync::Arc;

/// Returns the rules in `config`. A reload reads the configuration that `args` selects.
pub(crate) fn reloadable(config: &Config, args: &NodeArgs) -> Arc<Reloadable<Vec<ProxyUser>>> {
    let resolver = Arc::<RuleHosts>::default();
    let first = rules(config, &resolver);
    let (args, followed) = (args.clone(), Arc::clone(&resolver));
    let load = move || {
        let config = load_for_namenode(&args).map_err(|error| format!("{error:#}"))?;
        Ok(rules(&config, &resolver))
    };
    let reloadable = Arc::new(Reloadable::new("hadoop.proxy_users", first, load));
    followed.follow(&reloadable);
    reloadable
}

fn rules(config: &Config, resolver: &RuleHosts) -> Vec<ProxyUser> {
    config
        .hadoop
        .proxy_users
        .iter()
        .map(|it| rule(it, resolver))
        .collect()
}

/// Builds the rule for one service. Host names are resolved up front, so that calls never wait for
/// DNS.
fn rule(service: &config::ProxyUser, resolver: &RuleHosts) -> ProxyUser {
    let hosts = match allowed(&service.hosts) {
        Allowed::Any => Allowed::Any,
        Allowed::Only(hosts) => {
            let networks = hosts
                .iter()
                .flat_map(|host| networks(&service.name, host, resolver));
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

fn networks(service: &str, host: &str, resolver: &RuleHosts) -> Vec<IpNet> {
    if let Ok(Network(network)) = host.parse() {
        return vec![network];
    }
    // A host name that no longer resolves must not prevent the NameNode from starting.
    let addresses = resolver.resolve(host).unwrap_or_default();
    if addresses.is_empty() {
        tracing::warn!(
            "hadoop.proxy_users: {service} cannot connect from `{host}', which is not an IP \
             address, a network or a resolvable host name"
        );
    }
    addresses.into_iter().map(IpNet::from).collect()
}
