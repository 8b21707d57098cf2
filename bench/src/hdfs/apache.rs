//! An Apache HDFS cluster configured with the same guarantees as Hadal: edits go to a quorum of
//! JournalNodes, block tokens are enabled, and blocks are synced to disk on close until
//! [`set_sync_on_close`] changes that.

use super::System;
use super::disks::Spindles;
use super::java::{DATANODE, Java, LATEST, Source};
use crate::hosts::{Host, Hosts, Process, all_datanodes, retry};
use anyhow::{Context, Result, ensure};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub(super) const SYNC_ON_CLOSE: &str = "dfs.datanode.synconclose";
const DATANODE_CLASS: &str = "server.datanode.DataNode";

/// Formats and starts a cluster, and waits for its DataNodes.
pub(super) fn start(apache: Apache<'_>) -> Result<System> {
    let (hosts, dir) = (apache.hosts, &apache.dir);
    let mut servers = apache.start_journalnodes()?;
    apache.format()?;
    servers.push(apache.start_namenode(&[])?);
    let mut datanodes = apache.start_datanodes(&[])?;
    if apache.is_switchable() {
        // A DataNode without `NativeIO` exits, which this notices at once.
        set_sync_on_close(&mut datanodes, true)?;
    }
    servers.extend(datanodes);
    let tool = |class| apache.command(Host::CLIENT, &[], class);
    // There is no automatic failover, so force the transition to active. Each attempt reads a
    // confirmation from stdin.
    fs::write(dir.join("yes"), "Y\n".repeat(1 << 20))?;
    let activate = [
        "-transitionToActive",
        "--forceactive",
        "--forcemanual",
        "nn1",
    ];
    retry(
        tool("tools.DFSHAAdmin")?
            .args(activate)
            .stdin(File::open(dir.join("yes"))?),
        "",
    )?;
    retry(
        tool("tools.DFSAdmin")?.arg("-report"),
        &all_datanodes(hosts),
    )?;
    Ok(System {
        dir: dir.into(),
        conf: apache.conf,
        servers,
    })
}

/// Changes `dfs.datanode.synconclose` on the running DataNodes of an [`Apache::switchable`]
/// cluster.
pub(super) fn set_sync_on_close(datanodes: &mut [Process], syncs: bool) -> Result<()> {
    const FAILED: &str = "an HDFS DataNode has failed: see its log";
    for Process(child) in datanodes {
        let pipes = child.stdin.as_mut().zip(child.stdout.as_mut());
        let (input, output) = pipes.context("stdin and stdout should be piped")?;
        writeln!(input, "{syncs}").context(FAILED)?;
        let mut echo = String::new();
        BufReader::new(output).read_line(&mut echo)?;
        ensure!(echo.trim().parse() == Ok(syncs), FAILED);
    }
    Ok(())
}

/// A configured cluster, whose daemons can be started separately and repeatedly.
#[derive(Clone)]
pub(super) struct Apache<'a> {
    hosts: &'a Hosts,
    java: &'a Java,
    release: &'static Source,
    spindles: Option<&'a Spindles>,
    /// Overrides for the daemons on one host, as `NAME=VALUE`.
    host_settings: Vec<(Host, String)>,
    pub(super) dir: PathBuf,
    pub(super) conf: PathBuf,
}

impl<'a> Apache<'a> {
    pub(super) fn configure(
        hosts: &'a Hosts,
        java: &'a Java,
        dir: &Path,
        overrides: &[(&'static str, &str)],
    ) -> Result<Self> {
        let conf = create_conf(dir)?;
        let mut core = vec![
            ("fs.defaultFS", "hdfs://apache".into()),
            ("hadoop.tmp.dir", dir.display().to_string()),
        ];
        let mut site = hdfs_site(hosts);
        for &(name, value) in overrides {
            // Clients log in before they load `hdfs-site.xml`.
            let file = if name.starts_with("hadoop.") {
                &mut core
            } else {
                &mut site
            };
            file.retain(|it| it.0 != name);
            file.push((name, value.to_owned()));
        }
        fs::write(conf.join("core-site.xml"), xml(&core))?;
        fs::write(conf.join("hdfs-site.xml"), xml(&site))?;
        Ok(Self {
            hosts,
            java,
            release: &LATEST,
            spindles: None,
            host_settings: Vec::new(),
            dir: dir.into(),
            conf,
        })
    }

    /// Selects the release that has `NativeIO` instead of the latest, and DataNodes that support
    /// [`set_sync_on_close`]. They get a third volume on `spindles`.
    pub(super) fn switchable(self, spindles: Option<&'a Spindles>) -> Result<Self> {
        self.java.build(&DATANODE)?;
        Ok(Self {
            release: &DATANODE,
            spindles,
            ..self
        })
    }

    /// Returns the same cluster with other settings on some hosts.
    pub(super) fn with_host_settings(&self, host_settings: Vec<(Host, String)>) -> Self {
        Self {
            host_settings,
            ..self.clone()
        }
    }

    fn is_switchable(&self) -> bool {
        *self.release == DATANODE
    }

    /// Returns a daemon's storage directory. `kind` is `nn`, `jn` or `dn`.
    pub(super) fn data(&self, kind: &str, host: Host) -> PathBuf {
        self.dir.join(format!("{kind}{}", host.0))
    }

    /// Returns a DataNode's volumes. Like Hadal's DataNodes, it has two.
    pub(super) fn volumes(&self, host: Host) -> [String; 2] {
        ["", "-2"].map(|suffix| format!("{}{suffix}", self.data("dn", host).display()))
    }

    fn command(&self, host: Host, jvm_options: &[String], class: &str) -> Result<Command> {
        let mut command = self.java.hdfs(self.release, self.hosts, host, &self.conf)?;
        command.args(jvm_options);
        if class == DATANODE_CLASS && self.is_switchable() {
            command.arg(DATANODE.class).stdin(Stdio::piped());
        } else {
            command.arg(format!("org.apache.hadoop.hdfs.{class}"));
        }
        Ok(command)
    }

    fn daemon(&self, kind: &str, host: Host, jvm_options: &[String]) -> Result<Command> {
        let (class, data_key, setting) = match kind {
            "nn" => (
                "server.namenode.NameNode",
                "dfs.namenode.name.dir",
                "dfs.ha.namenode.id=nn1".to_owned(),
            ),
            "jn" => (
                "qjournal.server.JournalNode",
                "dfs.journalnode.edits.dir",
                format!("dfs.journalnode.rpc-address={}:18485", host.ip()),
            ),
            _ => (
                DATANODE_CLASS,
                "dfs.datanode.data.dir",
                format!("dfs.domain.socket.path={}", self.hosts.socket("hdfs", host)),
            ),
        };
        let mut data = match kind {
            "dn" => format!("{data_key}={}", self.volumes(host).join(",")),
            _ => format!("{data_key}={}", self.data(kind, host).display()),
        };
        if let ("dn", Some(spindles)) = (kind, self.spindles) {
            data = format!("{data},{}", spindles.volume("hdfs", host)?);
        }
        let mut command = self.command(host, jvm_options, class)?;
        command.args(["-D", &data, "-D", &setting]);
        for (_, setting) in self.host_settings.iter().filter(|it| it.0 == host) {
            command.args(["-D", setting]);
        }
        Ok(command)
    }

    fn spawn(&self, kind: &str, host: Host, jvm_options: &[String]) -> Result<Process> {
        let log = self.data(kind, host).with_extension("log");
        let output = if kind == "dn" && self.is_switchable() {
            Stdio::piped()
        } else {
            Stdio::null()
        };
        Process::start(self.daemon(kind, host, jvm_options)?.stdout(output), &log)
    }

    /// Formats the NameNode and the JournalNodes, which must have been started.
    pub(super) fn format(&self) -> Result<()> {
        let mut namenode = self.daemon("nn", Host::FIRST, &[])?;
        retry(namenode.args(["-format", "-force"]), "")
    }

    pub(super) fn start_journalnodes(&self) -> Result<Vec<Process>> {
        let start = |host| self.spawn("jn", host, &[]);
        Host::SERVERS.into_iter().map(start).collect()
    }

    /// Starts the NameNode as a standby.
    pub(super) fn start_namenode(&self, jvm_options: &[String]) -> Result<Process> {
        self.spawn("nn", Host::FIRST, jvm_options)
    }

    pub(super) fn start_datanodes(&self, jvm_options: &[String]) -> Result<Vec<Process>> {
        let start = |host| self.spawn("dn", host, jvm_options);
        self.hosts.datanodes.iter().copied().map(start).collect()
    }
}

/// Creates a configuration directory in `dir`, and returns its path.
pub(crate) fn create_conf(dir: &Path) -> Result<PathBuf> {
    let conf = dir.join("conf");
    // The daemons fail to start unless their web UI directories exist.
    for page in ["hdfs", "datanode", "journal", "static"] {
        fs::create_dir_all(conf.join("webapps").join(page))?;
    }
    Ok(conf)
}

/// Builds `hdfs-site.xml`. Hadal uses the standard ports, so the HDFS ports are offset by 10,000.
/// HDFS uses JournalNodes only if two NameNodes are configured, so this lists a second NameNode
/// that is never started.
fn hdfs_site(hosts: &Hosts) -> Vec<(&'static str, String)> {
    let [first, second, _] = Host::SERVERS.map(Host::ip);
    let journal = Host::SERVERS
        .map(|host| format!("{}:18485", host.ip()))
        .join(";");
    let provider = "org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider";
    vec![
        ("dfs.nameservices", "apache".into()),
        ("dfs.ha.namenodes.apache", "nn1,nn2".into()),
        ("dfs.ha.fencing.methods", "shell(true)".into()),
        ("dfs.client.failover.proxy.provider.apache", provider.into()),
        (
            "dfs.namenode.rpc-address.apache.nn1",
            format!("{first}:18020"),
        ),
        (
            "dfs.namenode.rpc-address.apache.nn2",
            format!("{second}:18020"),
        ),
        (
            "dfs.namenode.http-address.apache.nn1",
            format!("{first}:19870"),
        ),
        (
            "dfs.namenode.http-address.apache.nn2",
            format!("{second}:19870"),
        ),
        (
            "dfs.namenode.shared.edits.dir",
            format!("qjournal://{journal}/apache"),
        ),
        ("dfs.namenode.handler.count", "32".into()),
        // There are no spare DataNodes, so passing over a busy one would mean fewer replicas.
        ("dfs.namenode.redundancy.considerLoad", "false".into()),
        ("dfs.journalnode.http-address", "0.0.0.0:18480".into()),
        ("dfs.datanode.address", "0.0.0.0:19866".into()),
        ("dfs.datanode.ipc.address", "0.0.0.0:19867".into()),
        ("dfs.datanode.http.address", "0.0.0.0:19864".into()),
        (SYNC_ON_CLOSE, "true".into()),
        ("dfs.block.access.token.enable", "true".into()),
        ("dfs.client.read.shortcircuit", "true".into()),
        ("dfs.domain.socket.path", hosts.socket("hdfs", Host::FIRST)),
        (
            "dfs.encrypt.data.transfer.cipher.suites",
            "AES/CTR/NoPadding".into(),
        ),
    ]
}

pub(crate) fn xml(properties: &[(&str, String)]) -> String {
    let property = |(name, value): &(&str, String)| {
        format!("<property><name>{name}</name><value>{value}</value></property>\n")
    };
    format!(
        "<configuration>\n{}</configuration>\n",
        properties.iter().map(property).collect::<String>()
    )
}
