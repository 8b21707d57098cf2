//! The cluster under test: either real processes started from the `hadal` binary, or a cluster that
//! is already running.

mod clients;
mod processors;

pub(crate) use clients::{USER, issue};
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
use harness::{Output, Ports, TestCluster};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// The number of ports that a cluster uses.
pub(crate) const PORTS: u16 = 100;
/// How long to wait for the NameNodes to settle into their roles and catch up.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The poll interval and timeout for waiting on NameNode statistics.
const STATS_POLL_INTERVAL: Duration = Duration::from_millis(20);
const STATS_TIMEOUT: Duration = Duration::from_secs(600);
/// A development cluster has ports for this many shards per DataNode.
const DATANODE_SHARDS_MAX: usize = 4;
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

/// Returns the variables that give nodes as many shards as installed ones would have, as far as the
/// ports allow. A development cluster's nodes would have one.
fn default_shards() -> impl Iterator<Item = (String, String)> {
    let fits = hadal_shard::Resources::available().cpus <= DATANODE_SHARDS_MAX;
    let datanode = if fits { 0 } else { DATANODE_SHARDS_MAX };
    let shards = [
        ("HADAL_NAMENODE__SHARDS", 0),
        ("HADAL_DATANODE__SHARDS", datanode),
    ];
    shards
        .into_iter()
        .map(|(name, count)| (name.into(), count.to_string()))
}

fn inherited_variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars().filter(|(name, _)| name.starts_with("HADAL_"))
}

/// The cluster under test.
pub struct Cluster {
    nodes: TestCluster,
    config: Config,
    processes: Vec<(String, i32)>,
}

impl Cluster {
    /// Uses the running cluster named in `settings`, or starts one with the default shards.
    ///
    /// # Errors
    /// Fails if the cluster does not start.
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
        Self::open_inheriting(
            settings,
            shape,
            default_shards().chain(inherited_variables()),
            &[],
        )
    }

    /// Like [`Cluster::open`], but a new cluster gets the given `shape`, and by default one shard
    /// per node.
    ///
    /// # Errors
    /// See [`Cluster::open`].
    pub fn open_shape(settings: &Settings, shape: Shape) -> Result<Self> {
        Self::open_with_variables(settings, shape, &[])
    }

    /// Like [`Self::open_shape`], with additional settings that are not constants.
    pub(crate) fn open_with_variables(
        settings: &Settings,
        shape: Shape,
        variables: &[(&str, &str)],
    ) -> Result<Self> {
        Self::open_inheriting(settings, shape, inherited_variables(), variables)
    }

    /// Starts a cluster that the environment cannot point at existing nodes or directories.
    pub(crate) fn open_scratch(settings: &Settings, shape: Shape) -> Result<Self> {
        assert!(settings.cluster.is_none(), "a scratch cluster must be new");
        Self::open_inheriting(
            settings,
            shape,
            default_shards().chain(harmless_variables()),
            &[],
        )
    }

    fn open_inheriting(
        settings: &Settings,
        shape: Shape,
        inherited: impl Iterator<Item = (String, String)>,
        variables: &[(&str, &str)],
    ) -> Result<Self> {
        let mtu = settings.datagram_bytes();
        let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        let environment: BTreeMap<String, String> = inherited
            .chain(shape.set.iter().chain(variables).map(owned))
            .chain(mtu.map(|mtu| ("HADAL_CLUSTER__MTU".into(), mtu.to_string())))
            .collect();
        let dir = tempfile::Builder::new()
            .prefix("hadal-bench-")
            .tempdir_in(&settings.dir)?;
        let ports = reserve_ports(settings.port_base)?;
        let mut nodes = TestCluster::unstarted_in(
            dir,
            ports,
            shape.namenodes,
            shape.datanodes,
            environment.clone().into_iter().collect(),
        );
        match &settings.cluster {
            Some(root) => nodes.attach(std::path::absolute(root)?),
            None => succeeded(&nodes.up())?,
        }
        let root = nodes.root();
        // The notes describe this configuration, so it must include what the nodes were given.
        let applied = environment
            .into_iter()
            .filter(|_| settings.cluster.is_none());
        let config = hadal_config::load(Some(&root.join("client.toml")), applied, &[])
            .with_context(|| format!("is there a development cluster in {}?", root.display()))?
            .config;
        let mut cluster = Self {
            nodes,
            config,
            processes: Vec::new(),
        };
        cluster.processes = cluster.status()?;
        Ok(cluster)
    }

    /// The cluster's processes, files and logs.
    pub(crate) fn nodes(&self) -> &TestCluster {
        &self.nodes
    }

    /// The clients' configuration.
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Adds DataNodes until there are `datanodes` in total.
    pub(crate) fn grow(&mut self, datanodes: u16) -> Result<()> {
        self.nodes.grow(datanodes);
        self.processes = self.status()?;
        Ok(())
    }

    /// Runs `hadal dev COMMAND...` on this cluster.
    pub(crate) fn dev(&self, words: &[&str]) -> Result<()> {
        succeeded(&self.nodes.dev(words)).with_context(|| words.join(" "))
    }

    /// Runs the binary as a client of this cluster.
    pub(crate) fn client_command(&self, words: &[&str]) -> Result<()> {
        succeeded(&self.nodes.run(words)).with_context(|| words.join(" "))
    }

    /// Makes a DataNode accept its volumes as new disks. The caller must empty them first.
    pub fn accept_new_disks(&self, id: &str) -> Result<()> {
        self.nodes.volumes(id).iter().try_for_each(|volume| {
            let volume = volume.display().to_string();
            self.run_offline(id, &["datanode", "-acceptVolume", &volume])
        })
    }

    /// Spawns the binary as a client of this cluster without waiting for it. Its output is
    /// discarded.
    ///
    /// # Errors
    /// Fails if the process cannot be spawned.
    pub fn start_client(&self, arguments: &[&str]) -> Result<Child> {
        let mut command = self.nodes.command();
        command
            .args(arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        command
            .spawn()
            .with_context(|| format!("cannot run {command:?}"))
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

    /// Starts a new journal that continues from a stopped NameNode's latest image.
    ///
    /// # Errors
    /// Fails if the JournalNodes reject the request.
    pub fn begin_journal(&self, id: &str) -> Result<()> {
        self.run_offline(id, &["namenode", "-initializeSharedEdits", "--force"])
    }

    /// Runs a command such as `namenode -bootstrapStandby` for a stopped node.
    pub(crate) fn run_offline(&self, id: &str, words: &[&str]) -> Result<()> {
        let config = self.nodes.config_file(id).display().to_string();
        self.client_command(&[words, &["--id", id, "--config", &config]].concat())
    }

    /// Restarts a daemon that was killed.
    ///
    /// # Errors
    /// Fails if the daemon does not start.
    pub fn restart_daemon(&self, id: &str) -> Result<()> {
        succeeded(&self.nodes.try_start_node(id))
    }

    /// Runs `haadmin -failover`.
    ///
    /// # Errors
    /// Returns an error if the failover does not succeed.
    pub fn failover(&self, from: &str, to: &str) -> Result<()> {
        self.client_command(&["haadmin", "-failover", from, to])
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
        let log = self.nodes.log(id);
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
        let output = self.nodes.dev(&["status", "--json"]);
        succeeded(&output)?;
        let status: Status = serde_json::from_str(&output.stdout)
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

/// Returns the only inherited settings that scratch nodes get. None may name a path or an address.
pub(crate) fn harmless_variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars().filter(|(name, _)| name == "HADAL_DISK__BACKEND")
}

/// Returns an error where a test would panic, so that the remaining benchmarks still run.
fn succeeded(output: &Output) -> Result<()> {
    let (stderr, stdout) = (output.stderr.trim(), output.stdout.trim());
    ensure!(output.code == 0, "hadal failed: {stderr}{stdout}");
    Ok(())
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

/// Reserves the ports that start at `base`, or any free range.
pub(crate) fn reserve_ports(base: Option<u16>) -> Result<Ports> {
    match base {
        Some(base) => Ports::try_take(base).with_context(|| {
            format!("--port-base {base}: the {PORTS} ports from there are not all free")
        }),
        None => Ok(Ports::take()),
    }
}
