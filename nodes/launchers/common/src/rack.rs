//! Determines a DataNode's rack from `datanode.rack_script`, `rack_table` or `rack`.

use crate::{host_names, lists};
use anyhow::{Context, Error, Result, anyhow, ensure};
use hadal_config::{Config, Network};
use hadal_quic::host;
use rustix::process::{Pid, Signal, kill_process_group};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, mpsc};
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
        let racks = RackTable::read(table)?;
        let ip = own_ip(config)?;
        let listed = racks
            .by_address(ip)
            .or_else(|| racks.by_reverse_lookup(ip))
            .or_else(|| racks.by_name(&host_names::for_address(&section.address)))
            .or_else(|| racks.by_subnet(ip));
        listed.map(|it| it.to_string()).unwrap_or_else(|| {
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
    Ok(normalized(&rack))
}

/// Returns a rack name with one leading slash and no trailing one.
pub fn normalized(rack: &str) -> String {
    format!("/{}", rack.trim_matches('/'))
}

/// Returns the availability zone of this host's NameNodes and JournalNodes. They only report it, so
/// a failed lookup must not keep them from starting.
pub fn host_zone(config: &Config) -> Option<String> {
    let rack = datanode_rack(config)
        .inspect_err(|error| tracing::warn!("this host's availability zone is unknown: {error:#}"))
        .ok()?;
    hadal_proto::topology::availability_zone(&rack).map(str::to_owned)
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

/// The contents of `datanode.rack_table`. As in Hadoop, the last entry for a host wins.
#[derive(Default, PartialEq)]
pub struct RackTable {
    names: HashMap<String, Arc<str>>,
    addresses: HashMap<IpAddr, Arc<str>>,
    /// Keyed by first address and prefix length. Kubernetes has a subnet for every host.
    subnets: HashMap<(IpAddr, u8), Arc<str>>,
    prefix_lengths: BTreeSet<u8>,
}

impl RackTable {
    /// Reads the file that `datanode.rack_table` names.
    pub fn read(path: &Path) -> Result<Self> {
        let text = lists::read("datanode.rack_table", path).map_err(Error::msg)?;
        Self::parse(&text).with_context(|| format!("in datanode.rack_table {}", path.display()))
    }

    fn parse(text: &str) -> Result<Self> {
        let mut table = Self::default();
        for (index, line) in text.lines().enumerate() {
            let malformed = || {
                anyhow!(
                    "line {}: `{line}' is not a host name, IP address or subnet, followed by a rack",
                    index + 1
                )
            };
            // A rack's name can contain `#`.
            let words = hadal_env::text::words(line).take_while(|it| !it.starts_with('#'));
            let words: Vec<&str> = words.collect();
            let (host, rack) = match words[..] {
                [] => continue,
                [host, rack] => (host, rack),
                _ => return Err(malformed()),
            };
            let rack = normalized(rack).into();
            if let Ok(ip) = host.parse() {
                table.addresses.insert(ip, rack);
            } else if let Ok(Network(subnet)) = host.parse() {
                table.prefix_lengths.insert(subnet.prefix_len());
                table
                    .subnets
                    .insert((subnet.network(), subnet.prefix_len()), rack);
            } else if host.contains(['/', ':']) {
                return Err(malformed());
            } else {
                table.names.insert(host.to_ascii_lowercase(), rack);
            }
        }
        Ok(table)
    }

    /// Returns whether any entry is a host name, which takes a reverse lookup to match.
    pub fn has_names(&self) -> bool {
        !self.names.is_empty()
    }

    /// Returns the rack of the entry for exactly this address.
    pub fn by_address(&self, ip: IpAddr) -> Option<Arc<str>> {
        self.addresses.get(&ip).cloned()
    }

    fn by_name(&self, name: &str) -> Option<Arc<str>> {
        self.names.get(&name.to_ascii_lowercase()).cloned()
    }

    /// May block on DNS.
    pub fn by_reverse_lookup(&self, ip: IpAddr) -> Option<Arc<str>> {
        self.by_name(
            &self
                .has_names()
                .then(|| dns_lookup::lookup_addr(&ip))?
                .ok()?,
        )
    }

    /// The longest matching prefix wins.
    pub fn by_subnet(&self, ip: IpAddr) -> Option<Arc<str>> {
        self.prefix_lengths.iter().rev().find_map(|&length| {
            let mask = !u128::MAX.unbounded_shr(length.into());
            let first = match ip {
                IpAddr::V4(ip) => IpAddr::V4((ip.to_bits() & (mask >> 96) as u32).into()),
                IpAddr::V6(ip) => IpAddr::V6((ip.to_bits() & mask).into()),
            };
            self.subnets.get(&(first, length)).cloned()
        })
    }
}

/// Asks `datanode.rack_script` for the rack of `ip`. Blocks until it answers or times out.
pub fn run_script(script: &Path, ip: IpAddr) -> Result<String> {
    let child = Command::new(script)
        .arg(ip.to_string())
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let group = Pid::from_child(&child);
    let (tx, rx) = mpsc::sync_channel(1);
    std::thread::spawn(move || tx.send(child.wait_with_output()).ok());
    let output = rx
        .recv_timeout(SCRIPT_TIMEOUT)
        // A NameNode runs the script again and again, so hung processes would pile up.
        .inspect_err(|_| _ = kill_process_group(group, Signal::KILL))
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

    #[test]
    fn no_line_of_the_table_is_skipped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let rack = |text: &str| {
            std::fs::write(&file, text).unwrap();
            RackTable::read(file.path()).map(|it| it.by_address([192, 0, 2, 1].into()))
        };
        for text in ["\u{feff}192.0.2.1 /a#1\r\n", "192.0.2.1,/a#1 # old"] {
            assert_eq!(rack(text).unwrap().as_deref(), Some("/a#1"), "{text}");
        }
        for text in [
            "192.0.2.1",
            "h1 h2 /a",
            "/a h1",
            "192.0.2.0/33 /a",
            "h1:9866 /a",
        ] {
            let reason = format!("{:#}", rack(text).unwrap_err());
            assert!(
                reason.contains("datanode.rack_table") && reason.contains(text),
                "{reason}"
            );
        }
    }
}
