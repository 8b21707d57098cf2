//! An Apache HDFS cluster configured with the same guarantees as Hadal: edits go to a quorum of
//! JournalNodes, block tokens are enabled, and blocks are synced to disk on close.

use super::System;
use super::java::Java;
use crate::hosts::{Host, Hosts, Process, all_datanodes, retry};
use anyhow::Result;
use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

pub(super) fn start(
    hosts: &Hosts,
    java: &Java,
    dir: &Path,
    is_encrypted: bool,
    overrides: &[(&'static str, &str)],
) -> Result<System> {
    let conf = dir.join("conf");
    // The daemons fail to start unless their web UI directories exist.
    for page in ["hdfs", "datanode", "journal", "static"] {
        fs::create_dir_all(conf.join("webapps").join(page))?;
    }
    let mut core = vec![
        ("fs.defaultFS", "hdfs://apache".into()),
        ("hadoop.tmp.dir", dir.display().to_string()),
    ];
    let mut site = hdfs_site(hosts, is_encrypted);
    for &(name, value) in overrides {
        // Clients log in before they load `hdfs-site.xml`.
        let file = if name.starts_with("hadoop.") {
            &mut core
        } else {
            &mut site
        };
        file.push((name, value.to_owned()));
    }
    fs::write(conf.join("core-site.xml"), xml(&core))?;
    fs::write(conf.join("hdfs-site.xml"), xml(&site))?;
    let hdfs = |host, class: &str, arguments: &[&str]| -> Result<_> {
        let mut command = java.hdfs(hosts, host, &conf)?;
        command
            .arg(format!("org.apache.hadoop.hdfs.{class}"))
            .args(arguments);
        Ok(command)
    };
    let node = |host: Host, kind: &str, class, data_key: &str, setting: String| {
        let data = dir.join(format!("{kind}{}", host.0));
        let mut command = hdfs(
            host,
            class,
            &[
                "-D",
                &format!("{data_key}={}", data.display()),
                "-D",
                &setting,
            ],
        )?;
        Process::start(command.stdout(Stdio::null()), &data.with_extension("log"))
    };
    let mut servers = Vec::new();
    for host in Host::SERVERS {
        let address = format!("dfs.journalnode.rpc-address={}:18485", host.ip());
        servers.push(node(
            host,
            "jn",
            "qjournal.server.JournalNode",
            "dfs.journalnode.edits.dir",
            address,
        )?);
    }
    let (namenode, name_dir, id) = (
        "server.namenode.NameNode",
        "dfs.namenode.name.dir",
        "dfs.ha.namenode.id=nn1",
    );
    let in_dir = format!("{name_dir}={}", dir.join("nn1").display());
    retry(
        &mut hdfs(
            Host::FIRST,
            namenode,
            &["-D", &in_dir, "-D", id, "-format", "-force"],
        )?,
        "",
    )?;
    servers.push(node(Host::FIRST, "nn", namenode, name_dir, id.into())?);
    for &host in hosts.datanodes {
        let socket = format!("dfs.domain.socket.path={}", hosts.socket("hdfs", host));
        servers.push(node(
            host,
            "dn",
            "server.datanode.DataNode",
            "dfs.datanode.data.dir",
            socket,
        )?);
    }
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
        hdfs(Host::CLIENT, "tools.DFSHAAdmin", &activate)?.stdin(File::open(dir.join("yes"))?),
        "",
    )?;
    retry(
        &mut hdfs(Host::CLIENT, "tools.DFSAdmin", &["-report"])?,
        &all_datanodes(hosts),
    )?;
    Ok(System {
        dir: dir.into(),
        conf,
        servers,
    })
}

/// Builds `hdfs-site.xml`. Hadal uses the standard ports, so the HDFS ports are offset by 10,000.
/// HDFS uses JournalNodes only if two NameNodes are configured, so this lists a second NameNode
/// that is never started.
fn hdfs_site(hosts: &Hosts, is_encrypted: bool) -> Vec<(&'static str, String)> {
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
        ("dfs.journalnode.http-address", "0.0.0.0:18480".into()),
        ("dfs.datanode.address", "0.0.0.0:19866".into()),
        ("dfs.datanode.ipc.address", "0.0.0.0:19867".into()),
        ("dfs.datanode.http.address", "0.0.0.0:19864".into()),
        ("dfs.datanode.synconclose", "true".into()),
        ("dfs.block.access.token.enable", "true".into()),
        ("dfs.client.read.shortcircuit", "true".into()),
        ("dfs.domain.socket.path", hosts.socket("hdfs", Host::FIRST)),
        ("dfs.encrypt.data.transfer", is_encrypted.to_string()),
        (
            "dfs.encrypt.data.transfer.cipher.suites",
            "AES/CTR/NoPadding".into(),
        ),
    ]
}

fn xml(properties: &[(&str, String)]) -> String {
    let property = |(name, value): &(&str, String)| {
        format!("<property><name>{name}</name><value>{value}</value></property>\n")
    };
    format!(
        "<configuration>\n{}</configuration>\n",
        properties.iter().map(property).collect::<String>()
    )
}
