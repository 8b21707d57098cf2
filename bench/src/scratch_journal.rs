//! Three JournalNodes that exist only for one benchmark, on this host or on others.
//!
//! A benchmark cannot write to any other journal:
//!
//! * Its only certificate comes from a new CA, whose key is discarded. If an address turns out to
//!   belong to another JournalNode, the TLS handshake fails.
//! * Each JournalNode gets a new directory, and a configuration that is built from the defaults.
//!   Neither the host's configuration nor the environment can point it elsewhere.

mod node;
mod remote;

pub use remote::{Hosts, serve};

use crate::cluster::{issue, reserve_ports};
use crate::cpu::own_cpu_seconds;
use crate::disk::AppendLoad;
use crate::report::Row;
use crate::settings::Settings;
use anyhow::{Context, Result, bail, ensure};
use hadal_config::config::Member;
use hadal_env::{Address, Expect, Net, NetErrorKind};
use hadal_namenode::JournalnodePeer;
use hadal_quic::{ClusterCa, Identity, QuicConn, QuicNet, TransportOptions, Validity, host};
use hadal_shard::udp;
use hadal_types::Role;
use harness::Ports;
use node::{LocalNode, Setup};
use remote::{RemoteNode, Request};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

pub(crate) const JOURNALNODES: u16 = 3;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

enum Node {
    Local(LocalNode),
    Remote(RemoteNode),
}

/// Dropping this stops the JournalNodes and deletes their directories.
pub(crate) struct ScratchJournal {
    nodes: Vec<Node>,
    members: Vec<Member>,
    writer: Identity,
    mtu: Option<u16>,
    _ports: Ports,
}

impl ScratchJournal {
    /// Starts unformatted JournalNodes on `hosts`, or else under `settings.dir`.
    pub(crate) fn start(settings: &Settings, hosts: &Hosts) -> Result<Self> {
        let locations = &hosts.journalnodes;
        ensure!(
            locations.is_empty() || locations.len() == usize::from(JOURNALNODES),
            "--journalnodes needs {JOURNALNODES} entries, but has {}",
            locations.len()
        );
        let ports = reserve_ports(settings.port_base)?;
        let loopback = Address::from((Ipv4Addr::LOCALHOST, 0));
        let member = |index: u16| {
            let location = locations.get(usize::from(index));
            let host = location.map_or(&loopback, |it| &it.host);
            Member {
                id: format!("jn{}", index + 1),
                address: host.with_port(ports.base() + index),
                http: None,
            }
        };
        let members: Vec<Member> = (0..JOURNALNODES).map(member).collect();
        let (ca, _) = ClusterCa::generate("hadal-bench", Validity::days(1))?;
        let mut nodes = Vec::new();
        for (index, member) in members.iter().enumerate() {
            let issued = ca.issue(Role::Journalnode, &member.id, &[], Validity::days(1))?;
            let location = locations.get(index);
            let setup = Setup {
                parent: location.map_or(&settings.dir, |it| &it.dir).clone(),
                member: member.clone(),
                members: members.clone(),
                mtu: settings.datagram_bytes().unwrap_or(0),
                ca: ca.certificate_pem().into(),
                certificate: issued.certificate_pem,
                key: issued.key_pem,
            };
            nodes.push(match location {
                None => Node::Local(LocalNode::start(setup)?),
                Some(_) => Node::Remote(RemoteNode::start(hosts, &setup)?),
            });
        }
        Ok(Self {
            nodes,
            members,
            writer: issue(&ca, Role::Namenode, "nn1")?,
            mtu: settings.datagram_bytes(),
            _ports: ports,
        })
    }

    pub(crate) fn peers(&self) -> Vec<JournalnodePeer> {
        let peer = |member: &Member| JournalnodePeer {
            name: member.id.clone(),
            address: member.address.clone(),
        };
        self.members.iter().map(peer).collect()
    }

    /// Returns the writer's endpoint, once all JournalNodes accept connections from it.
    pub(crate) async fn writer_endpoint(&self) -> Result<QuicNet> {
        // The IPv6 wildcard sorts last, and reaches both address families.
        let wildcards = self
            .members
            .iter()
            .map(|it| host::wildcard_for(&it.address));
        let ip = wildcards.max().context("there are no JournalNodes")?;
        let socket = udp::bind((ip, 0).into(), udp::BUFFER_BYTES)?.socket;
        let options = TransportOptions {
            mtu: self.mtu.filter(|mtu| *mtu > 0),
            ..TransportOptions::default()
        };
        let net = QuicNet::new(socket, udp::runtime(), &self.writer, &options, false)?;
        for member in &self.members {
            connect(&net, &member.id, &member.address).await?;
        }
        Ok(net)
    }

    /// Connects to the echo server next to each JournalNode.
    pub(crate) async fn echo_connections(&self, net: &QuicNet) -> Result<Vec<QuicConn>> {
        let mut conns = Vec::new();
        for member in &self.members {
            conns.push(connect(net, &member.id, &echo_address(member)).await?);
        }
        Ok(conns)
    }

    /// Measures each JournalNode's device in turn, and returns its host and its rows.
    pub(crate) fn measure_disks(&self, load: &AppendLoad) -> Result<Vec<(String, Vec<Row>)>> {
        let mut disks = Vec::new();
        for (node, member) in self.nodes.iter().zip(&self.members) {
            let rows = match node {
                // Local nodes share a device.
                Node::Local(_) if !disks.is_empty() => break,
                Node::Local(node) => node.measure_disk(load)?,
                Node::Remote(node) => {
                    node.call(&Request::MeasureDisk(load.clone()), load.duration())?
                }
            };
            disks.push((member.address.host(), rows));
        }
        Ok(disks)
    }

    /// Returns the CPU seconds used so far by the JournalNodes and this process, or `None` if the
    /// JournalNodes are on other hosts.
    pub(crate) fn cpu_seconds(&self) -> Result<Option<f64>> {
        let mut seconds = own_cpu_seconds()?;
        for node in &self.nodes {
            let Node::Local(node) = node else {
                return Ok(None);
            };
            seconds += node.cpu_seconds()?;
        }
        Ok(Some(seconds))
    }

    /// Returns the end of each log. Attach it to errors, because the logs are about to be deleted.
    pub(crate) fn logs(&self) -> String {
        let mut text = String::from("JournalNode logs:");
        for (node, member) in self.nodes.iter().zip(&self.members) {
            let log = match node {
                Node::Local(node) => node.log_tail(),
                Node::Remote(node) => node.call(&Request::LogTail, Duration::ZERO),
            };
            for line in log.unwrap_or_else(|error| vec![format!("{error:#}")]) {
                text.push_str(&format!("\n  {}: {line}", member.id));
            }
        }
        text + "\nerror"
    }
}

fn echo_address(member: &Member) -> Address {
    member
        .address
        .with_port(member.address.port() + JOURNALNODES)
}

async fn connect(net: &QuicNet, id: &str, address: &Address) -> Result<QuicConn> {
    let expect = Expect::node(Role::Journalnode, id.to_owned());
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    loop {
        match net.connect(address, &expect).await {
            Ok(conn) => return Ok(conn),
            Err(error) if error.kind == NetErrorKind::Untrusted => bail!(
                "{address} is not a scratch JournalNode of this run; choose other ports with --port-base ({error})"
            ),
            Err(error) => ensure!(
                Instant::now() < deadline,
                "cannot reach {id} at {address}; choose open UDP ports with --port-base ({error})"
            ),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::edits;

    #[test]
    fn a_writer_cannot_use_another_journal() {
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings {
            runs: 1,
            time: Duration::ZERO,
            ..Settings::new(dir.path().into())
        };
        let start = || ScratchJournal::start(&settings, &Hosts::default()).unwrap();
        let write = |journal: &ScratchJournal| edits::measure(journal, &[1], &settings);
        let (other, mut misdirected) = (start(), start());
        misdirected.members.clone_from(&other.members);
        let error = format!("{:#}", write(&misdirected).unwrap_err());
        harness::assert_contains(&error, &["is not a scratch JournalNode of this run"]);

        // Only the certificate was in the way, and the other journal is still unformatted.
        misdirected.writer = other.writer.clone();
        write(&misdirected).unwrap();
        // Even the right certificate cannot take over a journal that is in use.
        let error = format!("{:#}", write(&misdirected).unwrap_err());
        harness::assert_contains(&error, &["cannot format"]);
    }
}
