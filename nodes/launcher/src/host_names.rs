//! Determines this host's names.

use hadal_config::{Address, Config};
use hadal_http::Hosts;
use std::fs::read_to_string;

const HOST_NAME_FILE: &str = "/proc/sys/kernel/hostname";

/// Returns the host name to use for a node that advertises `address`.
pub(crate) fn for_address(address: &Address) -> String {
    if let Some(name) = address.name() {
        return name.into();
    }
    if address.is_loopback() {
        return "localhost".into();
    }
    read_to_string(HOST_NAME_FILE).map_or_else(|_| address.host(), |name| name.trim().into())
}

/// Returns the names that browsers may use to reach this host: the system host name, its aliases,
/// and the names in the configuration.
pub(crate) fn local_names(config: &Config) -> Hosts {
    let (cluster, datanode) = (&config.cluster, &config.datanode);
    let members = cluster.all_namenodes().chain(cluster.all_journalnodes());
    let addresses = members.flat_map(|member| member.http.iter().chain([&member.address]));
    let addresses = addresses.chain([&datanode.address, &datanode.http]);
    let configured = addresses.filter_map(Address::name).map(str::to_owned);
    let extra = configured.chain(config.hadoop.host_names.iter().cloned());
    let read = |file| read_to_string(file).unwrap_or_default();
    let (host_name, hosts) = (read(HOST_NAME_FILE), read("/etc/hosts"));
    let names = names(host_name.trim(), &hosts, &read("/etc/resolv.conf"));
    Hosts::new(names.into_iter().chain(extra))
}

/// Returns the host name, its aliases in hosts(5), and the host name qualified with each domain in
/// resolv.conf(5).
fn names(host_name: &str, hosts: &str, resolver: &str) -> Vec<String> {
    if host_name.is_empty() {
        return Vec::new();
    }
    let mut names = vec![host_name.to_owned()];
    for line in hosts.lines() {
        let line = line.split('#').next().unwrap_or_default();
        let known: Vec<&str> = line.split_whitespace().skip(1).collect();
        if known.contains(&host_name) {
            names.extend(known.into_iter().map(str::to_owned));
        }
    }
    for line in resolver.lines() {
        let mut words = line.split_whitespace();
        if matches!(words.next(), Some("search" | "domain")) {
            names.extend(words.map(|domain| format!("{host_name}.{domain}")));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_include_aliases_and_search_domains() {
        let hosts = "127.0.0.1 localhost\n10.0.0.1 nn1.example.org nn1 # this one\n10.0.0.2 nn2";
        let found = names(
            "nn1",
            hosts,
            "nameserver 10.0.0.53\nsearch lan example.net\n",
        );
        let known = [
            "nn1",
            "nn1.example.org",
            "nn1",
            "nn1.lan",
            "nn1.example.net",
        ];
        assert_eq!(found, known);
        assert_eq!(names("", hosts, "search lan"), Vec::<String>::new());
    }
}
