//! Determines a DataNode's rack from `datanode.rack_script`, `rack_table` or `rack`.

use crate::{host_names, hosts};
use anyhow::{Context, Error, Result, ensure};
use hadal_config::Config;
use hadal_quic::host;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the rack of this host's DataNode. May block on DNS or on the script.
///
/// # Errors
/// Fails if the table or the script cannot be used. Guessing a rack instead could put all replicas
/// of a block in the same one.
pub fn datanode_rack(config: &Config) -> Result<String> {
    let section = &config.datanode;
    let (script, table) = (&section.rack_script, &section.rack_table);
    let rack = if !script.as_os_str().is_empty() {
        run_script(script, own_ip(config)?)
            .with_context(|| format!("datanode.rack_script {} failed", script.display()))?
    } else if !table.as_os_str().is_empty() {
        let text = hosts::read("datanode.rack_table", table).map_err(Error::msg)?;
        let ip = own_ip(config)?;
        let listed = find(&text, &ip.to_string())
            .or_else(|| find(&text, &dns_lookup::lookup_addr(&ip).ok()?))
            .or_else(|| find(&text, &host_names::for_address(&section.address)));
        listed.unwrap_or_else(|| {
            tracing::warn!(
                "{ip} is not in datanode.rack_table {}; using {}",
                table.display(),
                section.rack
            );
            section.rack.clone()
        })
    } else {
        return Ok(section.rack.clone());
    };
    Ok(format!("/{}", rack.trim_matches('/')))
}

/// Returns the IP address that the DataNode is going to register.
fn own_ip(config: &Config) -> Result<IpAddr> {
    let mut configured = host::resolve(&config.datanode.address)
        .into_iter()
        .map(|it| it.ip());
    let mut namenodes = config
        .cluster
        .all_namenodes()
        .flat_map(|it| host::resolve(&it.address));
    let is_local_cluster = config
        .cluster
        .all_namenodes()
        .all(|it| it.address.is_loopback());
    configured
        .find(|ip| !ip.is_unspecified() && (is_local_cluster || !ip.is_loopback()))
        .or_else(|| namenodes.find_map(host::source_ip))
        .context("cannot look up this DataNode's rack, because there is no route to any NameNode; set datanode.address to this host's IP address")
}

/// As in Hadoop, the last entry for a host wins.
fn find(table: &str, host: &str) -> Option<String> {
    table.lines().rev().find_map(|line| {
        let mut words = line.split_whitespace();
        let (name, rack) = (words.next()?, words.next()?);
        name.eq_ignore_ascii_case(host).then(|| rack.to_owned())
    })
}

fn run_script(script: &Path, ip: IpAddr) -> Result<String> {
    let mut command = Command::new(script);
    command.arg(ip.to_string());
    let (tx, rx) = mpsc::sync_channel(1);
    std::thread::spawn(move || tx.send(command.output()).ok());
    let output = rx
        .recv_timeout(SCRIPT_TIMEOUT)
        .with_context(|| format!("no result after {SCRIPT_TIMEOUT:?}"))??;
    ensure!(
        output.status.success(),
        "{}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(
        text.split_whitespace().count() == 1,
        "expected one rack for {ip}, but got {text:?}"
    );
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rack_comes_from_the_table_or_the_script() {
        let table = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&table, "192.0.2.1 /a\n192.0.2.2\t/b\n#192.0.2.2 /c\n").unwrap();
        let mut config = Config::default();
        config.datanode.address = "192.0.2.2:9866".parse().unwrap();
        config.datanode.rack_table = table.path().into();
        assert_eq!(datanode_rack(&config).unwrap(), "/b");
        config.datanode.rack_script = "echo".into();
        assert_eq!(datanode_rack(&config).unwrap(), "/192.0.2.2");
        config.datanode.rack_script = "false".into();
        assert!(datanode_rack(&config).is_err());
    }
}
