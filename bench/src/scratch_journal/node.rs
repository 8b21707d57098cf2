//! One scratch JournalNode on this host.

use super::echo_address;
use crate::cluster::harmless_variables;
use crate::cpu::process_seconds;
use crate::disk::AppendLoad;
use crate::hosts::Process;
use crate::quic::EchoServer;
use crate::report::Row;
use anyhow::{Context, Result};
use hadal_config::config::Member;
use hadal_config::{BindHost, Config};
use hadal_quic::{Identity, TransportOptions};
use hadal_shard::udp;
use harness::Reaper;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::SystemTime;
use tempfile::TempDir;

const LOG_FILE: &str = "journalnode.log";
const LOG_TAIL_LINES: usize = 5;

/// Everything that a caller may choose. This must never include the journal's own directory.
#[derive(Serialize, Deserialize)]
pub(super) struct Setup {
    /// Where to create the node's directory.
    pub(super) parent: PathBuf,
    pub(super) member: Member,
    pub(super) members: Vec<Member>,
    /// `cluster.mtu`, so that both directions use the same datagram size.
    pub(super) mtu: u16,
    pub(super) ca: String,
    pub(super) certificate: String,
    pub(super) key: String,
}

pub(super) struct LocalNode {
    process: Process,
    _echo: EchoServer,
    /// Cleans up even if this process is killed.
    _reaper: Reaper,
    dir: TempDir,
}

impl LocalNode {
    pub(super) fn start(setup: Setup) -> Result<Self> {
        let id = &setup.member.id;
        let dir = tempfile::Builder::new()
            .prefix("hadal-bench-")
            .tempdir_in(std::path::absolute(&setup.parent)?)
            .with_context(|| format!("cannot create a directory in {}", setup.parent.display()))?;
        let root = dir.path();
        let reaper = Reaper::start(root, Some(root))?;

        let mut config = Config::default();
        config.cluster.mtu = setup.mtu;
        config.cluster.journalnodes = setup.members;
        config.journalnode.dir = root.join("journal");
        config.tls.dir = root.into();
        for (name, text) in [
            ("hadal.toml".to_owned(), &toml::to_string(&config)?),
            ("ca.pem".to_owned(), &setup.ca),
            (format!("{id}.pem"), &setup.certificate),
            (format!("{id}-key.pem"), &setup.key),
        ] {
            let mut options = File::options();
            options.write(true).create_new(true).mode(0o600);
            options.open(root.join(name))?.write_all(text.as_bytes())?;
        }

        let address =
            hadal_launcher::bind::bind_address(&echo_address(&setup.member), BindHost(None));
        let bound = udp::bind(address, udp::BUFFER_BYTES)
            .with_context(|| format!("cannot bind {address}; change --port-base"))?;
        let identity =
            Identity::from_pem(&setup.ca, &setup.certificate, &setup.key, SystemTime::now())?;
        let echo = EchoServer::start(
            bound.socket,
            identity,
            TransportOptions {
                mtu: (setup.mtu > 0).then_some(setup.mtu),
                ..TransportOptions::default()
            },
            Arc::default(),
        )?;

        let mut command = harness::without_settings();
        command
            .envs(harmless_variables())
            .args(["journalnode", "--id", id, "--config"])
            .arg(root.join("hadal.toml"))
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        Ok(Self {
            process: Process::start(&mut command, &root.join(LOG_FILE))?,
            _echo: echo,
            _reaper: reaper,
            dir,
        })
    }

    pub(super) fn measure_disk(&self, load: &AppendLoad) -> Result<Vec<Row>> {
        load.run(self.dir.path())
    }

    pub(super) fn cpu_seconds(&self) -> Result<f64> {
        process_seconds(self.process.pid()).context("a JournalNode exited under load")
    }

    pub(super) fn log_tail(&self) -> Result<Vec<String>> {
        let log = fs::read_to_string(self.dir.path().join(LOG_FILE))?;
        let skipped = log.lines().count().saturating_sub(LOG_TAIL_LINES);
        Ok(log.lines().skip(skipped).map(String::from).collect())
    }
}
