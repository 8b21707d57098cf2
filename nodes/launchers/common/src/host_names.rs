//! Determines this host's names.

use anyhow::{Result, ensure};
use hadal_config::config::Datanode;
use hadal_config::{Address, Config};
use hadal_http::Hosts;
use std::fs::read_to_string;
use std::net::{IpAddr, ToSocketAddrs};

const HOST_NAME_FILE: &str = "/proc/sys/kernel/hostname";

/// Returns the host name to use for a node that advertises `address`.
pub fn for_address(address: &Address) -> String {
    if let Some(name) = address.name() {
        return name.into();
    }
    if address.is_loopback() {
        return "localhost".into();
    }
    read_to_string(HOST_NAME_FILE).map_or_else(|_| address.host(), |name| name.trim().into())
}

/// Returns the host name that a DataNode registers. May block on DNS.
pub fn for_datanode(section: &Datanode) -> Result<String> {
    let (configured, address) = (&section.hostname, &section.address);
    if !configured.is_empty() {
        ensure!(
            format!("{configured}:1").parse::<Address>().is_ok(),
            "datanode.hostname = `{configured}': use a host name without a port, such as dn1.example.org"
        );
        return Ok(configured.clone());
    }
    let canonical = address.ip().and_then(|_| canonical_name());
    Ok(canonical.unwrap_or_else(|| for_address(address)))
}

/// Returns what Java's `InetAddress.getLocalHost().getCanonicalHostName()` does. HDFS, YARN, Spark
/// and HBase all call their host by this name, and compare such names to find local data.
fn canonical_name() -> Option<String> {
    let found = (dns_lookup::get_hostname().ok()?, 0)
        .to_socket_addrs()
        .ok()?;
    let ip = found.map(|it| it.ip()).min_by_key(IpAddr::is_ipv6)?;
    dns_lookup::lookup_addr(&ip).ok()
}

/// Returns the names that browsers may use to reach this host: the system host name, its aliases,
/// and the names in the configuration.
pub(crate) fn local_names(config: &Config) -> Hosts {
    let (cluster, datanode) = (&config.cluster, &config.datanode);
    let members = cluster.all_namenodes().chain(cluster.all_journalnodes());
    let addresses = members.flat_map(|member| member.http.iter().chain([&member.address]));
    let addresses = addresses.chain([&datanode.address, &datanode.http]);
    let configured = addresses.filter_map(Address::name).map(str::to_owned);
    let registered = Some(datanode.hostname.clone()).filter(|name| !name.is_empty());
    let extra = configured
        .chain(registered)
        .chain(config.hadoop.host_names.iter().cloned());
    let read = |file| read_to_string(file).unwrap_or_default();
    let (host_name, hosts) = (read(HOST_NAME_FILE), read("/etc/hosts"));
    let names = names(host_name.trim(), &hosts, &read("/etc/resolv.conf"));
    Hosts::new(names.into_iter().chain(extra)).with_origins(&hadal_http::trusted_origins(config))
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
    fn configured_names_take_precedence() {
        let name = |hostname: &str| {
            for_datanode(&Datanode {
                hostname: hostname.into(),
                address: "dn1.internal:9866".parse().unwrap(),
                ..Datanode::default()
            })
        };
        assert_eq!(name("").unwrap(), "dn1.internal");
        assert_eq!(name("dn1.example.org").unwrap(), "dn1.example.org");
        assert!(name("dn1:9866").is_err());
    }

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
