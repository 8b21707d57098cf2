//! The real processes: two NameNodes and three JournalNodes.

use super::cpu_shares::CpuReading;
use crate::cluster::reserve_ports;
use crate::cpu::{children_cpu_seconds, own_cpu_seconds, process_seconds};
use crate::hosts::{Process, finish, retry};
use crate::settings::Settings;
use anyhow::{Context, Result, bail, ensure};
use hadal_client_core::{Dfs, connect_as_configured};
use hadal_config::Config;
use hadal_config::config::Member;
use hadal_env::Expect;
use hadal_proto::admin::{NamenodeStats, Request, Response};
use hadal_types::{NamespaceInfo, Role};
use harness::{Ports, Reaper};
use rustix::process::{Pid, Signal, kill_process};
use std::cell::RefCell;
use std::collections::HashMap;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::task::spawn_blocking;

pub(super) const NAMENODES: [&str; 2] = ["nn1", "nn2"];
pub(super) const JOURNALNODES: [&str; 3] = ["jn1", "jn2", "jn3"];
/// Offsets from the base port. The NameNodes come first.
const JOURNAL_PORTS: u16 = 2;
const HTTP_PORTS: u16 = 10;
const DATANODE_PORT: u16 = 20;
const HTTP_TIMEOUT_S: u64 = 60;

pub(super) struct Servers {
    // The processes must exit before their directory and ports are released.
    processes: RefCell<HashMap<&'static str, Process>>,
    /// The CPU seconds of each node's killed processes.
    killed_cpu: RefCell<HashMap<String, f64>>,
    _reaper: Reaper,
    dir: TempDir,
    ports: Ports,
    pub(super) config: Config,
    pub(super) admin: Dfs,
}

impl Servers {
    /// Writes the certificates and the configuration. Each of `overrides` has the form `KEY=VALUE`.
    pub(super) fn configure(settings: &Settings, overrides: &[String]) -> Result<Self> {
        let mut dir = tempfile::Builder::new()
            .prefix("hadal-bench-")
            .tempdir_in(&settings.dir)?;
        dir.disable_cleanup(settings.keep_results);
        let ports = reserve_ports(settings.port_base)?;
        let members = |ids: &[&str], offset: u16| {
            let members = ids.iter().zip(ports.base() + offset..).map(|(id, port)| {
                let http = port + HTTP_PORTS;
                format!(
                    "{{ id = '{id}', address = '127.0.0.1:{port}', http = '127.0.0.1:{http}' }}"
                )
            });
            members.collect::<Vec<_>>().join(", ")
        };
        let exclude = dir.path().join("exclude");
        fs::write(&exclude, "")?;
        let own = [
            "cluster.nameservice=large".into(),
            format!("cluster.namenodes=[{}]", members(&NAMENODES, 0)),
            format!(
                "cluster.journalnodes=[{}]",
                members(&JOURNALNODES, JOURNAL_PORTS)
            ),
            format!("namenode.hosts_exclude={}", exclude.display()),
        ];
        let mut prepare = Command::new(harness::hadal());
        prepare.args(own.iter().chain(overrides).flat_map(|it| ["-D", it]));
        prepare
            .args(["dev", "--dir"])
            .arg(dir.path())
            .arg("prepare");
        finish(
            prepare.args(
                NAMENODES
                    .iter()
                    .chain(&JOURNALNODES)
                    .map(|id| format!("{id}={id}")),
            ),
        )?;
        let config =
            hadal_config::load(Some(&dir.path().join("client.toml")), std::env::vars(), &[])?
                .config;
        Ok(Self {
            processes: RefCell::default(),
            killed_cpu: RefCell::default(),
            _reaper: Reaper::over(dir.path()),
            dir,
            ports,
            admin: connect_as_configured(&config)?,
            config,
        })
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn data(&self, id: &str) -> PathBuf {
        self.dir().join(id).join(role(id))
    }

    pub(super) fn datanode_port(&self) -> u16 {
        self.ports.base() + DATANODE_PORT
    }

    pub(super) fn rpc_addresses(&self) -> [SocketAddr; 2] {
        [0, 1].map(|at| (Ipv4Addr::LOCALHOST, self.ports.base() + at).into())
    }

    /// Builds a command with the client's configuration.
    pub(super) fn client(&self, words: &[&str]) -> Command {
        let mut command = Command::new(harness::hadal());
        command
            .env("HADAL_CONFIG", self.dir().join("client.toml"))
            .args(words);
        command
    }

    /// Builds the command for a node's daemon.
    pub(super) fn daemon(&self, id: &str, options: &[&str]) -> Command {
        let mut command = self.client(&[role(id)]);
        command
            .args(options)
            .args(["--id", id, "--config"])
            .arg(self.dir().join(id).join("hadal.toml"));
        command
    }

    /// Starts a process that appends its output to `NAME.log`.
    pub(super) fn spawn(&self, name: &str, mut command: Command) -> Result<Process> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log(name))?;
        Ok(Process(
            command.stdout(log.try_clone()?).stderr(log).spawn()?,
        ))
    }

    fn log(&self, name: &str) -> PathBuf {
        self.dir().join(format!("{name}.log"))
    }

    pub(super) fn start(&self, id: &'static str) -> Result<()> {
        let process = self.spawn(id, self.daemon(id, &[]))?;
        self.processes.borrow_mut().insert(id, process);
        Ok(())
    }

    pub(super) fn start_journal(&self) -> Result<()> {
        JOURNALNODES.into_iter().try_for_each(|id| self.start(id))
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub(super) async fn kill(&self, id: &str) -> Result<()> {
        let mut process = self
            .processes
            .borrow_mut()
            .remove(id)
            .with_context(|| format!("{id} is not running"))?;
        process.0.kill()?;
        // Unlike a reading from before the kill, this includes freeing the process's memory.
        let before = children_cpu_seconds()?;
        spawn_blocking(|| drop(process)).await?;
        let used = children_cpu_seconds()? - before;
        *self.killed_cpu.borrow_mut().entry(id.into()).or_default() += used;
        Ok(())
    }

    pub(super) fn read_cpu(&self) -> Result<CpuReading> {
        let used = |id: &str| -> Result<f64> {
            let killed = self.killed_cpu.borrow().get(id).copied().unwrap_or(0.0);
            Ok(killed + self.pid(id).map_or(Ok(0.0), process_seconds)?)
        };
        let [first, second] = NAMENODES.map(used);
        let journal: Result<f64> = JOURNALNODES.into_iter().map(used).sum();
        Ok(CpuReading {
            at: Instant::now(),
            used: [own_cpu_seconds()?, first?, second?, journal?],
        })
    }

    pub(super) fn pid(&self, id: &str) -> Option<i32> {
        self.processes.borrow().get(id).map(Process::pid)
    }

    fn running(&self, id: &str) -> Result<Pid> {
        let pid = self.pid(id).and_then(Pid::from_raw);
        pid.with_context(|| format!("{id} is not running"))
    }

    pub(super) fn signal(&self, id: &str, signal: Signal) -> Result<()> {
        Ok(kill_process(self.running(id)?, signal)?)
    }

    /// Stops processes for a while, from another thread so that the load cannot prolong the pause.
    pub(super) async fn pause(&self, ids: &[&str], length: Duration) -> Result<()> {
        let pids: Vec<Pid> = ids
            .iter()
            .map(|id| self.running(id))
            .collect::<Result<_>>()?;
        let pausing = spawn_blocking(move || {
            let send = |signal| pids.iter().try_for_each(|pid| kill_process(*pid, signal));
            send(Signal::STOP)?;
            std::thread::sleep(length);
            send(Signal::CONT)
        });
        Ok(pausing.await??)
    }

    /// Fails if a process has exited by itself.
    pub(super) fn ensure_running(&self) -> Result<()> {
        for (id, process) in self.processes.borrow_mut().iter_mut() {
            if let Some(status) = process.0.try_wait()? {
                let log = fs::read_to_string(self.log(id))?;
                bail!(
                    "{id} exited ({status}): {}",
                    log.lines().last().unwrap_or("its log is empty")
                );
            }
        }
        Ok(())
    }

    /// Formats the first NameNode and the journal, which must be running.
    pub(super) fn format(&self) -> Result<()> {
        retry(&mut self.daemon(NAMENODES[0], &["-format"]), "")
    }

    /// Stops the JournalNodes, and copies their state and the first NameNode's to `template`.
    pub(super) fn save(&self, template: &Path) -> Result<()> {
        self.processes
            .take()
            .into_values()
            .try_for_each(Process::stop)?;
        let mut ids = JOURNALNODES.iter().chain(&NAMENODES[..1]);
        ids.try_for_each(|id| copy_state(&self.data(id), &template.join(id)))
    }

    /// Gives all nodes the state from [`Self::save`].
    pub(super) fn restore(&self, template: &Path) -> Result<()> {
        let journal = JOURNALNODES.map(|id| (id, id));
        let mut copies = journal
            .into_iter()
            .chain(NAMENODES.map(|id| (NAMENODES[0], id)));
        copies.try_for_each(|(from, to)| copy_state(&template.join(from), &self.data(to)))
    }

    async fn ask(&self, role: Role, member: &Member, request: &Request) -> Result<Response> {
        Ok(self
            .admin
            .admin(
                &member.address,
                &Expect::node(role, member.id.clone()),
                request,
            )
            .await?)
    }

    pub(super) async fn ask_namenode(
        &self,
        namenode: usize,
        request: &Request,
    ) -> Result<Response> {
        self.ask(
            Role::Namenode,
            &self.config.cluster.namenodes[namenode],
            request,
        )
        .await
    }

    pub(super) async fn info(&self) -> Result<NamespaceInfo> {
        match self
            .ask(
                Role::Journalnode,
                &self.config.cluster.journalnodes[0],
                &Request::GetStatus,
            )
            .await?
        {
            Response::Status { status } => Ok(status.info),
            other => bail!("unexpected response to GetStatus: {}", other.name()),
        }
    }

    pub(super) async fn stats(&self, namenode: usize) -> Result<NamenodeStats> {
        match self.ask_namenode(namenode, &Request::NamenodeStats).await? {
            Response::NamenodeStats { stats } => Ok(*stats),
            other => bail!("unexpected response to NamenodeStats: {}", other.name()),
        }
    }

    pub(super) fn http_address(&self, namenode: usize) -> SocketAddr {
        let mut address = self.rpc_addresses()[namenode];
        address.set_port(address.port() + HTTP_PORTS);
        address
    }

    /// Fetches a page from a NameNode's HTTP port.
    pub(super) async fn get(&self, namenode: usize, path: &str) -> Result<String> {
        let url = format!("http://{}{path}", self.http_address(namenode));
        let request = minreq::get(url).with_follow_redirects(false);
        let response = spawn_blocking(|| request.with_timeout(HTTP_TIMEOUT_S).send()).await?;
        let response = response.with_context(|| format!("GET {path}"))?;
        let (status, body) = (response.status_code, response.as_str()?);
        ensure!(status == 200, "GET {path}: {status} {body}");
        Ok(body.into())
    }
}

/// Runs a command to completion without blocking the fake DataNodes.
pub(super) async fn run(mut command: Command) -> Result<()> {
    spawn_blocking(move || finish(&mut command).map(drop)).await?
}

fn role(id: &str) -> &'static str {
    if NAMENODES.contains(&id) {
        "namenode"
    } else {
        "journalnode"
    }
}

/// Replaces `to` with a copy of `from`. Images never change, so they are linked.
fn copy_state(from: &Path, to: &Path) -> Result<()> {
    let entries = fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))?;
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir_all(to)?;
    for entry in entries {
        let entry = entry?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy_state(&source, &target)?;
        } else if from.ends_with("images") {
            fs::hard_link(source, target)?;
        } else {
            fs::copy(source, target)?;
        }
    }
    Ok(())
}
