//! A cluster of real processes.

use crate::binary::without_settings;
use crate::output::{Output, run};
use crate::{Ports, Reaper, SOON, eventually, processes};
use serde_json::Value;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// The retry window of clients: a node that restarts on a busy machine may take a while, and no test depends on the
/// length of the window. Commands that must fail because nobody answers set a shorter one.
pub(crate) const RETRY_WINDOW: Duration = Duration::from_secs(45);
/// Settings of all nodes and clients, as environment variables. The lease lasts longer than the default, so that a
/// NameNode which gets no processor time for a moment keeps its role. Most tests rely on that.
const SETTINGS: [(&str, &str); 3] = [
    ("HADAL_CLIENT__RETRY_WINDOW", "45s"),
    ("HADAL_HA__LEASE_TTL", "2s"),
    ("HADAL_HA__RENEW_INTERVAL", "200ms"),
];

/// The program under test, with the settings of a test cluster.
pub(crate) fn with_settings() -> Command {
    let mut command = without_settings();
    command.envs(SETTINGS);
    command
}

/// A development cluster in a temporary directory: one NameNode, three JournalNodes and some DataNodes. It is stopped
/// and removed when this is dropped.
#[derive(Debug)]
pub struct TestCluster {
    // Dropped first: the nodes must end before their directory and ports are released.
    _reaper: Reaper,
    dir: TempDir,
    ports: Ports,
    environment: Vec<(String, String)>,
    nameservices: u16,
    /// Of each nameservice.
    namenodes: u16,
    datanodes: u16,
}

impl TestCluster {
    /// Starts a cluster and waits until it is ready: one NameNode active and out of safe mode, all DataNodes
    /// registered.
    ///
    /// # Panics
    ///
    /// When it does not become ready.
    pub fn start(datanodes: u16) -> Self {
        Self::start_with(1, datanodes)
    }

    /// As [`TestCluster::start`], with several NameNodes: one active, the others standby.
    ///
    /// # Panics
    ///
    /// When it does not become ready.
    pub fn start_with(namenodes: u16, datanodes: u16) -> Self {
        Self::start_federated(1, namenodes, datanodes)
    }

    /// As [`TestCluster::start_with`], with several nameservices on the same DataNodes. Each has `namenodes` NameNodes: the first one
    /// `nn1` and so on, the next one those that follow. They are called `hadal-dev`, `hadal-dev-2` and so on.
    ///
    /// # Panics
    ///
    /// When it does not become ready.
    pub fn start_federated(nameservices: u16, namenodes: u16, datanodes: u16) -> Self {
        Self::launch(nameservices, namenodes, datanodes, &[])
    }

    /// As [`TestCluster::start`], with these variables for all nodes and commands.
    ///
    /// # Panics
    ///
    /// When it does not become ready.
    pub fn start_with_environment(datanodes: u16, variables: &[(&str, &str)]) -> Self {
        Self::launch(1, 1, datanodes, variables)
    }

    fn launch(
        nameservices: u16,
        namenodes: u16,
        datanodes: u16,
        variables: &[(&str, &str)],
    ) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let cluster = Self {
            _reaper: Reaper::over(dir.path()),
            nameservices,
            namenodes,
            dir,
            ports: Ports::take(),
            environment: variables
                .iter()
                .map(|&(name, value)| (name.into(), value.into()))
                .collect(),
            datanodes,
        };
        cluster.up().ok();
        cluster
    }

    /// `hadal dev --detach`: starts the nodes that are not running.
    pub fn up(&self) -> Output {
        let mut command = self.command();
        command
            .args(["dev", "--detach", "--dir"])
            .arg(self.root())
            .args(["--port-base", &self.ports.base().to_string()])
            .args(["--nameservices", &self.nameservices.to_string()])
            .args(["--namenodes", &self.namenodes.to_string()])
            .args(["--datanodes", &self.datanodes.to_string()]);
        run(&mut command)
    }

    /// Adds DataNodes, up to `datanodes` in all.
    ///
    /// # Panics
    ///
    /// When they do not become ready.
    #[track_caller]
    pub fn grow(&mut self, datanodes: u16) {
        self.datanodes = datanodes;
        self.up().ok();
    }

    /// Runs `hadal dev VERB...` on this cluster.
    pub fn dev(&self, words: &[&str]) -> Output {
        let mut command = self.command();
        command.arg("dev").arg("--dir").arg(self.root()).args(words);
        run(&mut command)
    }

    /// Kills a node with SIGKILL.
    ///
    /// # Panics
    ///
    /// When it is not running.
    #[track_caller]
    pub fn kill_node(&self, id: &str) {
        self.dev(&["kill", id]).ok();
    }

    /// Starts a node again.
    ///
    /// # Panics
    ///
    /// When it cannot be started.
    #[track_caller]
    pub fn start_node(&self, id: &str) {
        self.dev(&["start", id]).ok();
    }

    /// Starts a DataNode that was killed, and waits until it has registered again. [`TestCluster::await_live`] does not: the
    /// NameNode takes it for live until it has been silent for seconds.
    ///
    /// # Panics
    ///
    /// When it cannot be started, or does not register.
    #[track_caller]
    pub fn start_datanode(&self, id: &str) {
        let before = self.log(id).len();
        self.start_node(id);
        eventually("the DataNode has registered", SOON, || {
            let log = self.log(id);
            let is_registered = log[before..].contains("registered with NameNode");
            is_registered.then_some(()).ok_or(log)
        });
    }

    /// Runs `hadal` with these arguments as a client of this cluster, in the directory of [`TestCluster::local`].
    pub fn run(&self, args: &[&str]) -> Output {
        run(self.command().args(args))
    }

    /// Runs a shell script in the directory of [`TestCluster::local`]. Its `hadal` is the program under test, as a client of this
    /// cluster.
    pub fn script(&self, text: &str) -> Output {
        let hadal = self.command();
        let mut shell = Command::new("bash");
        for (key, value) in hadal.get_envs() {
            match value {
                Some(value) => shell.env(key, value),
                None => shell.env_remove(key),
            };
        }
        let mut path = OsString::from(
            Path::new(hadal.get_program())
                .parent()
                .expect("a directory"),
        );
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        shell.env("PATH", path).current_dir(self.local(""));
        run(shell.args(["-eu", "-o", "pipefail", "-c", text]))
    }

    /// Runs `hadal dfs`.
    pub fn dfs(&self, args: &[&str]) -> Output {
        run(self.command().arg("dfs").args(args))
    }

    /// Runs `hadal debug` and returns its JSON.
    ///
    /// # Errors
    ///
    /// What the command printed when it failed.
    pub fn debug(&self, args: &[&str]) -> Result<Value, String> {
        let output = run(self.command().arg("debug").args(args));
        match output.code {
            0 => serde_json::from_str(&output.stdout).map_err(|error| error.to_string()),
            _ => Err(output.stderr),
        }
    }

    /// Waits until `fsck` finds everything below `path` fully replicated.
    pub fn await_healthy(&self, path: &str, limit: Duration) -> Output {
        self.await_fsck(path, &[], limit)
    }

    /// Waits until `fsck` finds everything below `path` fully replicated, and prints all of `more`.
    pub fn await_fsck(&self, path: &str, more: &[&str], limit: Duration) -> Output {
        eventually("fsck reports full replication", limit, || {
            let output = self.run(&["fsck", path]);
            let whole = [
                "Under-replicated blocks:\t0 ",
                "Corrupt blocks:\t\t0",
                "is HEALTHY",
            ];
            let mut texts = whole.iter().chain(more);
            if output.code == 0 && texts.all(|text| output.stdout.contains(text)) {
                Ok(output)
            } else {
                Err(output.stdout + &output.stderr)
            }
        })
    }

    /// Waits until the active NameNode counts this many live DataNodes.
    #[track_caller]
    pub fn await_live(&self, count: usize, limit: Duration) {
        eventually("DataNodes are alive", limit, || {
            let live = self.debug(&["nn-stats"])?["live_datanodes"].clone();
            (live == count)
                .then_some(())
                .ok_or_else(|| format!("{live}, not {count}"))
        });
    }

    /// `hadal` with this cluster's client configuration, in the directory of [`TestCluster::local`].
    ///
    /// # Panics
    ///
    /// When the directory cannot be created.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = with_settings();
        std::fs::create_dir_all(self.local("")).expect("the local directory");
        command
            .current_dir(self.local(""))
            .envs(self.environment.clone())
            .env("HADAL_CONFIG", self.root().join("client.toml"));
        command
    }

    /// The cluster's directory.
    pub fn root(&self) -> PathBuf {
        self.dir.path().join("cluster")
    }

    /// A node's data directory.
    pub fn data(&self, id: &str) -> PathBuf {
        self.root().join("data").join(id)
    }

    /// A node's configuration file.
    pub fn config_file(&self, id: &str) -> PathBuf {
        self.root().join("conf").join(format!("{id}.toml"))
    }

    /// The path of a local file for `put` and `get`.
    pub fn local(&self, name: &str) -> PathBuf {
        self.dir.path().join("local").join(name)
    }

    /// The configuration of a node, or of `client`.
    ///
    /// # Panics
    ///
    /// When it cannot be read.
    pub fn config(&self, id: &str) -> String {
        let path = match id {
            "client" => self.root().join("client.toml"),
            _ => self.config_file(id),
        };
        std::fs::read_to_string(path).expect("a configuration")
    }

    /// Writes a local file. Commands find it by its name.
    ///
    /// # Panics
    ///
    /// When it cannot be written.
    pub fn write_local(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::create_dir_all(self.local("")).expect("the local directory");
        std::fs::write(self.local(name), content).expect("a local file");
    }

    /// The ports of this cluster.
    pub fn ports(&self) -> &Ports {
        &self.ports
    }

    /// Ids of all nodes.
    pub fn ids(&self) -> Vec<String> {
        let namenodes = (1..=self.nameservices * self.namenodes).map(|n| format!("nn{n}"));
        let journalnodes = (1..=3).map(|n| format!("jn{n}"));
        let ids = namenodes.chain(journalnodes);
        ids.chain(self.datanode_ids()).collect()
    }

    /// Ids of the DataNodes.
    pub fn datanode_ids(&self) -> Vec<String> {
        (1..=self.datanodes).map(|n| format!("dn{n}")).collect()
    }

    /// The processes that have this cluster's directory in their command line.
    pub fn processes(&self) -> Vec<String> {
        processes(&self.root())
    }

    fn tell_logs(&self) {
        for id in self.ids() {
            let text = self.log(&id);
            let lines: Vec<&str> = text.lines().collect();
            let tail = lines[lines.len().saturating_sub(8)..].join("\n");
            println!("---- {id}\n{tail}");
        }
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The reaper kills the nodes. Stopping them in order could hang, and hide the original failure.
            self.tell_logs();
        } else {
            self.dev(&["down"]);
        }
    }
}
