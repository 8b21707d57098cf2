//! A Hadal cluster spread across separate [`Hosts`]. It uses the default settings, except that the
//! audit log is disabled to match HDFS.

use crate::hosts::{Host, Hosts, Process, all_datanodes, finish, retry};
use anyhow::Result;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) struct HostedCluster<'a> {
    hosts: &'a Hosts,
    binary: PathBuf,
    dir: PathBuf,
    overrides: &'a [(&'a str, &'a str)],
    pub(crate) servers: Vec<Process>,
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
        let cluster = Self {
            hosts,
            binary: binary.into(),
            dir: dir.into(),
            overrides,
            servers: Vec::new(),
        };
        fs::create_dir_all(dir)?;
        cluster.tls(&["init-ca"])?;
        cluster.tls(&["issue", "--role", "admin", "--name", "hdfs"])?;
        fs::write(
            cluster.config(Host::CLIENT),
            settings(hosts, dir, Host::FIRST),
        )?;
        for host in hosts.servers() {
            fs::write(
                cluster.config(host),
                settings(hosts, dir, host) + &extra(host),
            )?;
        }
        let issue = |role: &str, host: Host| {
            cluster.tls(&["issue", "--role", role, "--name", &node_id(role, host)])
        };
        issue("namenode", Host::FIRST)?;
        for host in Host::SERVERS {
            issue("journalnode", host)?;
        }
        for &host in hosts.datanodes {
            fs::create_dir_all(dir.join(node_id("datanode", host)))?;
            issue("datanode", host)?;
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
        command.envs(self.overrides.iter().copied());
        command
    }

    fn config(&self, host: Host) -> PathBuf {
        self.dir.join(format!("host{}.toml", host.0))
    }

    fn tls(&self, arguments: &[&str]) -> Result<String> {
        finish(
            Command::new(&self.binary)
                .arg("tls")
                .args(arguments)
                .arg(self.dir.join("tls")),
        )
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

/// Generates a host's configuration. As with HDFS, a second NameNode is configured but never
/// started.
fn settings(hosts: &Hosts, dir: &Path, host: Host) -> String {
    let members = |kind, member_hosts: &[Host], port| {
        let member = |host: &Host| {
            format!(
                "{{ id = '{kind}{}', address = '{}:{port}' }}",
                host.0,
                host.ip()
            )
        };
        member_hosts
            .iter()
            .map(member)
            .collect::<Vec<_>>()
            .join(", ")
    };
    let (namenodes, journalnodes) = (
        members("nn", &Host::SERVERS[..2], 8020),
        members("jn", &Host::SERVERS, 8485),
    );
    let (dir, ip, number, socket) = (
        dir.display(),
        host.ip(),
        host.0,
        hosts.socket("hadal", host),
    );
    format!(
        "cluster = {{ nameservice = 'hadal', namenodes = [{namenodes}], journalnodes = [{journalnodes}] }}
namenode = {{ dir = '{dir}/nn{number}', safe_mode_extension = '0' }}
journalnode = {{ dir = '{dir}/jn{number}' }}
datanode = {{ address = '{ip}:9866', http = '{ip}:9864', dirs = ['{dir}/dn{number}'], state_dir = '{dir}/state{number}' }}
hadoop = {{ listen = '0.0.0.0', remote_superuser = true, domain_socket = '{socket}' }}
audit = {{ enabled = false }}
tls = {{ dir = '{dir}/tls', name = 'hdfs' }}
"
    )
}
