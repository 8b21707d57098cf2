//! A Hadal cluster spread across separate [`Hosts`]. It uses the default settings, except that the
//! audit log is disabled to match HDFS.

use crate::hosts::{Host, Hosts, Process, all_datanodes, finish, retry};
use anyhow::{Result, ensure};
use harness::Reaper;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

const SETTINGS: [&str; 5] = [
    "cluster.nameservice=hadal",
    "namenode.safe_mode_extension=0",
    "hadoop.listen=0.0.0.0",
    "hadoop.remote_superuser=true",
    "audit.enabled=false",
];

pub(crate) struct HostedCluster<'a> {
    hosts: &'a Hosts,
    binary: PathBuf,
    dir: PathBuf,
    overrides: &'a [(&'a str, &'a str)],
    pub(crate) servers: Vec<Process>,
    /// Stands in for the runtime directory of the systemd unit.
    write_buffers: PathBuf,
    _reaper: Reaper,
}

impl<'a> HostedCluster<'a> {
    /// Formats and starts a cluster in `dir`, and waits for its DataNodes.
    pub(crate) fn start(hosts: &'a Hosts, binary: &Path, dir: &Path) -> Result<Self> {
        Self::start_with(hosts, binary, dir, &[])
    }

    /// Like [`Self::start`], with settings given as `HADAL_SECTION__KEY` environment variables.
    pub(crate) fn start_with(
        hosts: &'a Hosts,
        binary: &Path,
        dir: &Path,
        overrides: &'a [(&'a str, &'a str)],
    ) -> Result<Self> {
        let mut cluster = Self::configure(hosts, binary, dir, overrides, |_| String::new())?;
        let mut servers = Vec::new();
        for host in Host::SERVERS {
            servers.push(cluster.start_node("journalnode", host)?);
        }
        let format = ["namenode", "-format", "--id", "nn1"];
        retry(cluster.hadal(Host::FIRST).args(format), "")?;
        servers.push(cluster.start_node("namenode", Host::FIRST)?);
        for &host in hosts.datanodes {
            servers.push(cluster.start_node("datanode", host)?);
        }
        cluster.servers = servers;
        retry(
            cluster.hadal(Host::CLIENT).args(["dfsadmin", "-report"]),
            &all_datanodes(hosts),
        )?;
        Ok(cluster)
    }

    /// Writes the certificates and each host's configuration, followed by its `extra` sections.
    pub(crate) fn configure(
        hosts: &'a Hosts,
        binary: &Path,
        dir: &Path,
        overrides: &'a [(&'a str, &'a str)],
        extra: impl Fn(Host) -> String,
    ) -> Result<Self> {
        let scratch = tempfile::TempDir::with_prefix_in("hadal-bench-", "/dev/shm")?.keep();
        let cluster = Self {
            write_buffers: scratch.join("write-buffers"),
            _reaper: Reaper::start(&scratch, Some(&scratch))?,
            hosts,
            binary: binary.into(),
            dir: dir.into(),
            overrides,
            servers: Vec::new(),
        };
        // `binary` may be too old to have this command.
        let mut prepare = Command::new(harness::built_hadal());
        prepare.args(SETTINGS.iter().flat_map(|setting| ["-D", setting]));
        prepare.args(["dev", "--dir"]).arg(dir).arg("prepare");
        // As with HDFS, a second NameNode is configured but never started.
        for (role, hosts) in [
            ("namenode", &Host::SERVERS[..2]),
            ("journalnode", &Host::SERVERS),
            ("datanode", hosts.datanodes),
        ] {
            prepare.args(
                hosts
                    .iter()
                    .map(|&host| format!("{}={}", node_id(role, host), host.ip())),
            );
        }
        finish(&mut prepare)?;
        for host in hosts.servers() {
            let mut config = File::options().append(true).open(cluster.config(host))?;
            let socket = hosts.socket("hadal", host);
            write!(config, "hadoop.domain_socket = '{socket}'\n{}", extra(host))?;
        }
        Ok(cluster)
    }

    /// Writes the configuration for Hadoop's clients, and returns its directory.
    pub(crate) fn write_hadoop_conf(&self) -> Result<PathBuf> {
        let conf = self.dir.join("conf");
        let write_conf = ["client-config", "--hadoop", "--shared-memory", "--dir"];
        finish(self.hadal(Host::FIRST).args(write_conf).arg(&conf))?;
        Ok(conf)
    }

    /// Builds a command that runs `hadal` on a host, with that host's configuration.
    pub(crate) fn hadal(&self, host: Host) -> Command {
        let mut command = self.hosts.command(host, &self.binary);
        command.env("HADAL_CONFIG", self.config(host));
        command.env(
            hadal_datanode_launcher::write_buffers::DIR_VARIABLE,
            &self.write_buffers,
        );
        command.envs(self.overrides.iter().copied());
        command
    }

    pub(crate) fn config(&self, host: Host) -> PathBuf {
        match host {
            Host::CLIENT => self.dir.join("client.toml"),
            _ => self.dir.join(format!("{}/hadal.toml", host.ip())),
        }
    }

    /// Returns the volumes that a DataNode is configured with.
    pub(crate) fn volumes(&self, host: Host) -> [String; 2] {
        let config = self.config(host);
        ["datanode", "datanode-2"].map(|name| config.with_file_name(name).display().to_string())
    }

    /// Restarts a DataNode with more `overrides`, and waits until it has registered again.
    pub(crate) fn restart_datanode(
        &self,
        old: Process,
        host: Host,
        overrides: &[(&str, String)],
    ) -> Result<Process> {
        old.stop()?;
        let id = node_id("datanode", host);
        let log = self.dir.join(format!("{id}.log"));
        let mut command = self.hadal(host);
        command.envs(overrides.iter().cloned());
        let process = Process::start(command.args(["datanode", "--id", &id]), &log)?;
        // `dfsadmin -report` would not do, because the NameNode never considered the node dead.
        retry(Command::new("cat").arg(log), "registered with NameNode")?;
        Ok(process)
    }

    /// Fails if a DataNode that has registered does not use write buffers.
    pub(crate) fn ensure_write_buffers(&self, host: Host) -> Result<()> {
        // An older release or the fallback may be measured on purpose.
        let is_exempt = std::env::var_os("HADAL_BIN").is_some()
            || std::env::var("HADAL_DATANODE__WRITE_BUFFER_DIR").is_ok_and(|it| it == "off");
        let id = node_id("datanode", host);
        let log = std::fs::read_to_string(self.dir.join(format!("{id}.log")))?;
        ensure!(
            is_exempt || (log.contains("hflush uses ") && !log.contains("hflush waits ")),
            "{id} does not use write buffers: search {id}.log for `hflush' to see why"
        );
        Ok(())
    }

    pub(crate) fn start_node(&self, role: &str, host: Host) -> Result<Process> {
        let id = node_id(role, host);
        let log = self.dir.join(format!("{id}.log"));
        Process::start(self.hadal(host).args([role, "--id", &id]), &log)
    }
}

/// Returns an ID such as `jn2`.
fn node_id(role: &str, host: Host) -> String {
    format!("{}n{}", &role[..1], host.0)
}
