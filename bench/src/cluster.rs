//! The cluster under test: either real processes started from the `hadal` binary, or a cluster that
//! is already running.

mod clients;
mod processors;

pub use processors::use_all_processors;

use crate::cpu::{own_cpu_seconds, process_seconds};
use crate::settings::Settings;
use anyhow::{Context, Result, bail, ensure};
use hadal_client_core::Dfs;
use hadal_config::Config;
use hadal_env::Expect;
use hadal_proto::admin::{NamenodeStats, Request, Response};
use hadal_quic::transport::SAFE_MTU;
use hadal_types::{Epoch, Role};
use serde::Deserialize;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::runtime::Runtime;

/// The first base port to try for a new cluster, the step between attempts, and the number of
/// attempts.
const PORT_BASE: u16 = 21_000;
pub(crate) const PORTS: u16 = 100;
const PORT_TRIES: u16 = 100;
/// How long to wait for the NameNodes to settle into their roles and catch up.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The poll interval and timeout for waiting on NameNode statistics.
const STATS_POLL_INTERVAL: Duration = Duration::from_millis(20);
const STATS_TIMEOUT: Duration = Duration::from_secs(600);
/// The NameNode's ID in a single-NameNode cluster.
const NAMENODE: &str = "nn1";

#[derive(Deserialize)]
struct Status {
    processes: Vec<Process>,
}

#[derive(Deserialize)]
struct Process {
    id: String,
    pid: Option<i32>,
    state: String,
}

/// The size and settings of a new cluster.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// The number of NameNodes.
    pub namenodes: u16,
    /// The number of DataNodes.
    pub datanodes: u16,
    /// Settings for all daemons, as `HADAL_SECTION__KEY` environment variables.
    pub set: &'static [(&'static str, &'static str)],
}

/// Formats the settings of a [`Shape`] for a benchmark's notes.
#[must_use]
pub fn describe(set: &[(&str, &str)]) -> String {
    let words: Vec<String> = set
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    words.join(" ")
}

/// Describes `cluster.mtu` for a benchmark's notes.
#[must_use]
pub fn datagrams(mtu: u16) -> String {
    match mtu {
        0 => "datagrams as large as the path allows".into(),
        SAFE_MTU => format!("{mtu}-byte datagrams (MTU 1500)"),
        _ => format!("{mtu}-byte datagrams"),
    }
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            namenodes: 1,
            datanodes: 3,
            set: &[],
        }
    }
}

/// The cluster under test.
pub struct Cluster {
    binary: PathBuf,
    shape: Shape,
    /// `cluster.mtu`, if the benchmark started this cluster.
    mtu: Option<u16>,
    port_base: String,
    dir: PathBuf,
    config: Config,
    processes: Vec<(String, i32)>,
    /// The cluster's temporary directory, set only if the benchmark started the cluster. In that
    /// case, the cluster is stopped and the directory is removed on drop.
    own: Option<TempDir>,
}

impl Cluster {
    /// Uses the running cluster named in `settings`, or starts a new one.
    ///
    /// # Errors
    /// Fails if the binary cannot be built or the cluster does not start.
    pub fn open(settings: &Settings) -> Result<Self> {
        Self::open_with(settings, 1)
    }

    /// Like [`Cluster::open`], but a new cluster gets `namenodes` NameNodes.
    ///
    /// # Errors
    /// See [`Cluster::open`].
    pub fn open_with(settings: &Settings, namenodes: u16) -> Result<Self> {
        let shape = Shape {
            namenodes,
            ..Shape::default()
        };
        Self::open_shape(settings, shape)
    }

    /// Like [`Cluster::open`], but a new cluster gets the given `shape`.
    ///
    /// # Errors
    /// See [`Cluster::open`].
    pub fn open_shape(settings: &Settings, shape: Shape) -> Result<Self> {
        ensure!(
            settings.cluster.is_none() || settings.mtu.is_none(),
            "--mtu cannot be used with --cluster: a running cluster has its own cluster.mtu setting"
        );
        let binary = binary()?;
        let (dir, own) = match &settings.cluster {
            Some(dir) => (dir.clone(), None),
            None => {
                let own = tempfile::Builder::new()
                    .prefix("hadal-bench-")
                    .tempdir_in(&settings.dir)?;
                (own.path().join("cluster"), Some(own))
            }
        };
        let mut cluster = Self {
            binary,
            shape,
            mtu: settings.datagram_bytes(),
            port_base: String::new(),
            dir,
            config: Config::default(),
            processes: Vec::new(),
            own,
        };
        if cluster.own.is_some() {
            cluster.port_base = free_ports(settings.port_base)?.to_string();
            cluster.up(&["--fresh"])?;
        }
        let path = cluster.dir.join("client.toml");
        cluster.config =
            hadal_config::load(Some(&path), std::iter::empty::<(String, String)>(), &[])
                .with_context(|| {
                    format!(
                        "is there a development cluster in {}?",
                        cluster.dir.display()
                    )
                })?
                .config;
        cluster.config.cluster.mtu = cluster.mtu.unwrap_or(cluster.config.cluster.mtu);
        cluster.processes = cluster.status()?;
        Ok(cluster)
    }

    /// Runs `hadal` against this cluster's directory. If the command fails, the error includes its
    /// output.
    fn hadal(&self, arguments: &[&str]) -> Result<Output> {
        let output = Command::new(&self.binary)
            .args(arguments)
            .envs(self.shape.set.iter().copied())
            .envs(self.mtu.map(|mtu| ("HADAL_CLUSTER__MTU", mtu.to_string())))
            .arg("--dir")
            .arg(&self.dir)
            .output()
            .with_context(|| format!("cannot run {}", self.binary.display()))?;
        ensure!(
            output.status.success(),
            "`hadal {}' failed: {}{}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr).trim(),
            String::from_utf8_lossy(&output.stdout).trim()
        );
        Ok(output)
    }

    fn up(&self, extra_args: &[&str]) -> Result<()> {
        let (namenodes, datanodes) = (self.shape.namenodes, self.shape.datanodes);
        let (namenodes, datanodes) = (namenodes.to_string(), datanodes.to_string());
        let mut arguments = vec!["dev", "--detach", "--port-base", &self.port_base];
        arguments.extend(["--namenodes", &namenodes, "--datanodes", &datanodes]);
        arguments.extend(extra_args);
        self.hadal(&arguments).map(|_| ())
    }

    /// Adds DataNodes until there are `datanodes` in total.
    ///
    /// # Errors
    /// Fails if the new DataNodes do not start.
    pub fn grow(&mut self, datanodes: u16) -> Result<()> {
        self.shape.datanodes = datanodes;
        self.up(&[])?;
        self.processes = self.status()?;
        Ok(())
    }

    /// Kills a daemon with SIGKILL.
    ///
    /// # Errors
    /// Fails if the daemon is not running.
    pub fn kill(&self, id: &str) -> Result<()> {
        self.hadal(&["dev", "kill", id]).map(|_| ())
    }

    fn config_file(&self, id: &str) -> PathBuf {
        self.dir.join("conf").join(format!("{id}.toml"))
    }

    /// Returns a daemon's data directory.
    pub fn data(&self, id: &str) -> PathBuf {
        self.dir.join("data").join(id)
    }

    /// Makes a DataNode accept its data directory as a new disk. The caller must empty the
    /// directory first.
    pub fn accept_new_disk(&self, id: &str) -> Result<()> {
        let config = self.config_file(id);
        let (config, data) = (config.display().to_string(), self.data(id));
        let data = data.display().to_string();
        let arguments = ["datanode", "--id", id, "--config", &config];
        self.client_command(&[&arguments[..], &["-acceptVolume", &data]].concat())
            .map(|_| ())
    }

    /// Runs the binary as a client of this cluster and returns its output.
    ///
    /// # Errors
    /// Returns an error if the command fails.
    pub fn client_command(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        let output = Command::new(&self.binary)
            .args(arguments)
            .env("HADAL_CONFIG", self.dir.join("client.toml"))
            .output()?;
        ensure!(
            output.status.success(),
            "`hadal {}' failed: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(output.stdout)
    }

    /// Spawns the binary as a client of this cluster without waiting for it. Its output is
    /// discarded.
    ///
    /// # Errors
    /// Fails if the process cannot be spawned.
    pub fn start_client(&self, arguments: &[&str]) -> Result<Child> {
        Command::new(&self.binary)
            .args(arguments)
            .env("HADAL_CONFIG", self.dir.join("client.toml"))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .with_context(|| format!("cannot run {}", self.binary.display()))
    }

    /// Polls the statistics of a single-NameNode cluster until `condition` returns true.
    ///
    /// # Errors
    /// Times out after ten minutes. The timeout is long because re-replicating a large DataNode
    /// takes minutes.
    pub async fn await_stats(
        &self,
        dfs: &Dfs,
        description: &str,
        condition: impl Fn(&NamenodeStats) -> bool,
    ) -> Result<NamenodeStats> {
        self.await_stats_of(dfs, NAMENODE, description, condition)
            .await
    }

    /// Like [`Self::await_stats`], but polls the NameNode `id`.
    pub(crate) async fn await_stats_of(
        &self,
        dfs: &Dfs,
        id: &str,
        description: &str,
        condition: impl Fn(&NamenodeStats) -> bool,
    ) -> Result<NamenodeStats> {
        let deadline = Instant::now() + STATS_TIMEOUT;
        loop {
            // The NameNode may still be starting.
            let stats = self.namenode_stats(dfs, id).await;
            match stats {
                Ok(stats) if condition(&stats) => return Ok(stats),
                stats => ensure!(Instant::now() < deadline, "{description}: {stats:?}"),
            }
            tokio::time::sleep(STATS_POLL_INTERVAL).await;
        }
    }

    /// Returns the ID and state of every NameNode.
    ///
    /// # Errors
    /// Fails if the cluster status cannot be queried.
    pub fn namenode_states(&self) -> Result<Vec<(String, String)>> {
        let processes = self.query_processes()?.into_iter();
        let namenodes = processes.filter(|process| process.id.starts_with("nn"));
        Ok(namenodes
            .map(|process| (process.id, process.state))
            .collect())
    }

    /// Returns a daemon's process ID.
    ///
    /// # Errors
    /// Fails if the daemon is not running.
    pub fn pid(&self, id: &str) -> Result<nix::unistd::Pid> {
        let processes = self.query_processes()?;
        let process = processes.iter().find(|process| process.id == id);
        let pid = process.and_then(|process| process.pid);
        pid.map(nix::unistd::Pid::from_raw)
            .with_context(|| format!("{id} is not running"))
    }

    /// Stops a daemon with SIGTERM.
    ///
    /// # Errors
    /// Fails if the daemon is not running.
    pub fn stop(&self, id: &str) -> Result<()> {
        self.hadal(&["dev", "stop", id]).map(|_| ())
    }

    /// Starts a new journal that continues from a stopped NameNode's latest image.
    ///
    /// # Errors
    /// Fails if the JournalNodes reject the request.
    pub fn begin_journal(&self, id: &str) -> Result<()> {
        self.run_offline(id, "-initializeSharedEdits")
    }

    /// Runs a stopped NameNode with a startup option such as `-bootstrapStandby`, without prompting.
    pub(crate) fn run_offline(&self, id: &str, option: &str) -> Result<()> {
        let config = self.config_file(id);
        let config = config.display().to_string();
        let args = ["namenode", option, "--force"];
        self.client_command(&[&args[..], &["--id", id, "--config", &config]].concat())
            .map(|_| ())
    }

    /// Restarts a daemon that was killed.
    ///
    /// # Errors
    /// Fails if the daemon does not start.
    pub fn restart_daemon(&self, id: &str) -> Result<()> {
        self.hadal(&["dev", "start", "--no-wait", id]).map(|_| ())
    }

    /// Runs `haadmin -failover`.
    ///
    /// # Errors
    /// Returns an error if the failover does not succeed.
    pub fn failover(&self, from: &str, to: &str) -> Result<()> {
        let args = ["haadmin", "-failover", from, to];
        self.client_command(&args).map(|_| ())
    }

    /// Reads a daemon's log.
    ///
    /// # Errors
    /// Fails if the log does not exist.
    pub fn log(&self, id: &str) -> Result<String> {
        let path = self.dir.join("logs").join(format!("{id}.log"));
        std::fs::read_to_string(&path).with_context(|| path.display().to_string())
    }

    /// Changes a daemon's settings and restarts it. Values are TOML, so strings must be quoted.
    ///
    /// # Errors
    /// Fails if a key is missing from the daemon's configuration or the daemon does not start.
    pub fn reconfigure(&self, id: &str, settings: &[(&str, &str)]) -> Result<()> {
        let path = self.config_file(id);
        let mut config = std::fs::read_to_string(&path)?;
        for (key, value) in settings {
            let has_key = |line: &&str| line.split(" =").next() == Some(*key);
            let old = config.lines().find(has_key).map(str::to_owned);
            let old = old.with_context(|| format!("no {key} in {}", path.display()))?;
            config = config.replace(&format!("{old}\n"), &format!("{key} = {value}\n"));
        }
        std::fs::write(&path, config)?;
        self.stop(id)?;
        self.restart_daemon(id)
    }

    /// Makes the active NameNode save an image.
    ///
    /// # Errors
    /// Returns an error if any of the three `dfsadmin` commands fails.
    pub fn save_namespace(&self) -> Result<()> {
        for words in [
            &["dfsadmin", "-safemode", "enter"][..],
            &["dfsadmin", "-saveNamespace"],
            &["dfsadmin", "-safemode", "leave"],
        ] {
            self.client_command(words)?;
        }
        Ok(())
    }

    /// Fetches a NameNode's statistics.
    ///
    /// # Errors
    /// Fails if the NameNode does not respond.
    pub async fn namenode_stats(&self, dfs: &Dfs, id: &str) -> Result<NamenodeStats> {
        let members = &self.config.cluster.namenodes;
        let member = members.iter().find(|member| member.id == id);
        let member = member.with_context(|| format!("no NameNode {id}"))?;
        let expect = Expect::node(Role::Namenode, id.to_owned());
        let response = dfs.admin(&member.address, &expect, &Request::NamenodeStats);
        match response.await? {
            Response::NamenodeStats { stats } => Ok(*stats),
            other => bail!(
                "unexpected response from {id} to NamenodeStats: {}",
                other.name()
            ),
        }
    }

    /// Checks that a NameNode is still active in `epoch`.
    ///
    /// # Errors
    /// Fails if a failover has occurred. The error quotes the reason from the NameNode's log.
    pub async fn ensure_active(&self, dfs: &Dfs, id: &str, epoch: Epoch) -> Result<()> {
        if self.namenode_stats(dfs, id).await?.epoch == epoch {
            return Ok(());
        }
        let log = self.log(id)?;
        let reason = log.lines().rfind(|line| line.contains("the active role"));
        bail!(
            "{id} is no longer active in epoch {epoch}: {}",
            reason.unwrap_or("no reason found in its log")
        )
    }

    /// Waits until one NameNode is active and another is a standby that has caught up and left safe
    /// mode. Returns their IDs. Must be called from a multi-threaded runtime.
    ///
    /// # Errors
    /// Fails if the NameNodes do not reach that state in time.
    pub async fn settled(&self, dfs: &Dfs) -> Result<(String, String)> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let states = tokio::task::block_in_place(|| self.namenode_states())?;
            let id_of = |condition: &str| {
                let found = states.iter().find(|(_, state)| state == condition);
                found.map(|(id, _)| id.clone())
            };
            if let (Some(active), Some(standby)) = (id_of("active"), id_of("standby")) {
                let active_stats = self.namenode_stats(dfs, &active).await;
                let standby_stats = self.namenode_stats(dfs, &standby).await;
                if let (Ok(active_stats), Ok(standby_stats)) = (active_stats, standby_stats)
                    && standby_stats.last_applied >= active_stats.committed
                    && !active_stats.safe_mode
                    && !standby_stats.safe_mode
                {
                    return Ok((active, standby));
                }
            }
            if Instant::now() > deadline {
                bail!("timed out waiting for the NameNodes to settle: {states:?}");
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    fn query_processes(&self) -> Result<Vec<Process>> {
        let output = self.hadal(&["dev", "status", "--json"])?;
        let status: Status = serde_json::from_slice(&output.stdout)
            .context("cannot parse the output of `hadal dev status --json'")?;
        Ok(status.processes)
    }

    fn status(&self) -> Result<Vec<(String, i32)>> {
        let running = self.query_processes()?.into_iter().map(|process| {
            let pid = process
                .pid
                .with_context(|| format!("{} is not running", process.id))?;
            Ok((process.id, pid))
        });
        running.collect()
    }

    /// Returns the CPU seconds used so far by all daemons and this process.
    ///
    /// # Errors
    /// Fails if a daemon has exited.
    pub fn cpu_seconds(&self) -> Result<f64> {
        let mut seconds = own_cpu_seconds()?;
        for (id, pid) in &self.processes {
            seconds += process_seconds(*pid).with_context(|| format!("{id} exited under load"))?;
        }
        Ok(seconds)
    }

    /// Describes the cluster and any settings that differ from the defaults.
    ///
    /// # Errors
    /// Fails if the configuration cannot be serialized as TOML. This should not happen, since it
    /// was parsed from TOML.
    pub fn values(&self) -> Result<String> {
        let flat = |config: &Config| -> Result<Vec<(String, String)>> {
            let table = toml::Table::try_from(config)?;
            let sections = table.into_iter().flat_map(|(section, keys)| match keys {
                toml::Value::Table(keys) => keys
                    .into_iter()
                    .map(|(key, value)| (format!("{section}.{key}"), value.to_string()))
                    .collect(),
                other => vec![(section, other.to_string())],
            });
            Ok(sections.collect())
        };
        let defaults = flat(&Config::default())?;
        let changed = flat(&self.config)?.into_iter().filter(|(key, value)| {
            let is_cluster_specific = ["cluster.", "tls."]
                .iter()
                .any(|section| key.starts_with(section));
            !is_cluster_specific
                && !defaults
                    .iter()
                    .any(|default| (&default.0, &default.1) == (key, value))
        });
        let changed: Vec<String> = changed
            .map(|(key, value)| format!("{key} = {value}"))
            .collect();
        let count = |prefix: &str| {
            self.processes
                .iter()
                .filter(|(id, _)| id.starts_with(prefix))
                .count()
        };
        Ok(format!(
            "{} NameNode(s), {} JournalNodes and {} DataNodes on the same machine as the client; {}; {}",
            count("nn"),
            count("jn"),
            count("dn"),
            datagrams(self.config.cluster.mtu),
            if changed.is_empty() {
                "all defaults".into()
            } else {
                changed.join(", ")
            }
        ))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if self.own.is_some()
            && let Err(error) = self.hadal(&["dev", "down"])
        {
            eprintln!("hadal-bench: {error:#}");
        }
    }
}

/// Builds the client runtime. It has two workers because a client has two kinds of work: RPCs and
/// block streams.
///
/// # Errors
/// Fails if the threads cannot be spawned.
pub fn runtime() -> Result<Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?)
}

/// Builds a single-threaded runtime for workloads that consist of many small RPCs. A second worker
/// would not help, because each end of a connection is handled by a single thread. The extra worker
/// would also add 3 us per call, because tokio would wake it for every response.
pub fn one_worker() -> Result<Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?)
}

/// Returns the path of the `hadal` binary next to this executable. Builds the binary if it is
/// missing.
///
/// # Errors
/// Fails if the binary cannot be built.
pub fn binary() -> Result<PathBuf> {
    let own = std::env::current_exe()?;
    let sibling = own
        .parent()
        .context("this executable has no parent directory")?
        .join("hadal");
    if sibling.exists() {
        return Ok(sibling);
    }
    eprintln!("hadal-bench: {} is missing, building it", sibling.display());
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .args(["build", "--quiet", "-p", "hadal"])
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")));
    if !cfg!(debug_assertions) {
        cargo.arg("--release");
    }
    let built = cargo.status().context("cannot run cargo")?;
    if !built.success() || !sibling.exists() {
        bail!(
            "{} is missing: build it with `cargo build --release -p hadal'",
            sibling.display()
        );
    }
    Ok(sibling)
}

/// Returns the base port to use. If none is `requested`, searches for a port range whose first ten
/// ports are free.
///
/// # Errors
/// Fails if no range is free.
pub fn free_ports(requested: Option<u16>) -> Result<u16> {
    if let Some(base) = requested {
        return Ok(base);
    }
    let bases = (0..PORT_TRIES).map(|number| PORT_BASE + number * PORTS);
    let free = |base: &u16| {
        (*base..base + 10).all(|port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok())
    };
    bases
        .into_iter()
        .find(free)
        .context("no free range of UDP ports: specify one with --port-base")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_ports_skips_range_in_use() {
        let base = free_ports(None).unwrap();
        let _taken = UdpSocket::bind((Ipv4Addr::LOCALHOST, base + 3)).unwrap();
        let other = free_ports(None).unwrap();
        assert!(
            other > base && other.is_multiple_of(PORTS),
            "the new base port {other} should be the start of a range above {base}"
        );
        assert_eq!(free_ports(Some(base)).unwrap(), base);
    }
}
