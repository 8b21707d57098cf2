//! A Hadal cluster with default settings, apart from the audit log, which HDFS does not write either.

use super::System;
use super::hosts::{Host, Hosts, Process, all_datanodes, finish, retry};
use crate::cluster::binary;
use anyhow::Result;
use std::fs;
use std::path::Path;
use std::process::Command;

pub(super) fn start(hosts: &Hosts, dir: &Path) -> Result<System> {
    let (binary, tls, conf) = (binary()?, dir.join("tls"), dir.join("conf"));
    fs::create_dir_all(dir)?;
    finish(Command::new(&binary).args(["tls", "init-ca"]).arg(&tls))?;
    let issue = |role, name: &str| {
        finish(
            Command::new(&binary)
                .args(["tls", "issue", "--role", role, "--name", name])
                .arg(&tls),
        )
    };
    issue("admin", "hdfs")?;
    let config = |host: Host| dir.join(format!("host{}.toml", host.0));
    for host in Host::SERVERS {
        fs::create_dir_all(dir.join(format!("dn{}", host.0)))?;
        fs::write(config(host), settings(hosts, dir, host))?;
    }
    let hadal = |host, arguments: &[&str]| {
        let mut command = hosts.command(host, &binary);
        command.env("HADAL_CONFIG", config(host)).args(arguments);
        command
    };
    let node = |host, role, id: &str| {
        Process::start(
            &mut hadal(host, &[role, "--id", id]),
            &dir.join(format!("{id}.log")),
        )
    };
    let mut servers = Vec::new();
    for host in Host::SERVERS {
        for (role, id) in [
            ("journalnode", format!("jn{}", host.0)),
            ("datanode", format!("dn{}", host.0)),
        ] {
            issue(role, &id)?;
            servers.push(node(host, role, &id)?);
        }
    }
    issue("namenode", "nn1")?;
    retry(
        &mut hadal(Host::FIRST, &["namenode", "-format", "--id", "nn1"]),
        "",
    )?;
    servers.push(node(Host::FIRST, "namenode", "nn1")?);
    retry(
        &mut hadal(Host::FIRST, &["dfsadmin", "-report"]),
        &all_datanodes(),
    )?;
    finish(hadal(Host::FIRST, &["client-config", "--hadoop", "--dir"]).arg(&conf))?;
    Ok(System {
        dir: dir.into(),
        conf,
        servers,
    })
}

/// As for HDFS, a second NameNode is configured and never started.
fn settings(hosts: &Hosts, dir: &Path, host: Host) -> String {
    let members = |kind, on: &[Host], port| {
        let member = |host: &Host| {
            format!(
                "{{ id = '{kind}{}', address = '{}:{port}' }}",
                host.0,
                host.ip()
            )
        };
        on.iter().map(member).collect::<Vec<_>>().join(", ")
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
