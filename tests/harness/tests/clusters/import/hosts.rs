//! An HDFS cluster in which every node has its own host. Unlike in a development cluster, a command
//! sees only one node's directories, so the hosts can disagree about the import.

use super::{SAMPLES, unpack};
use hadal_client_core::{CreateOptions, Dfs};
use harness::{Output, TestClient, TestCluster, eventually, eventually_within, run, write_file};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

pub(super) const DATANODES: [&str; 3] = ["dn1", "dn2", "dn3"];
pub(super) const PREPARE: &str = "export prepare plan --id nn1 --hadoop 3.5";
pub(super) const HOST: &str = "export host plan";
pub(super) const UNDO: &str = "export undo --yes";

/// Gives each DataNode two identical disks, adds a standby, and issues the certificates.
const SETUP: &str = r#"
hadal tls init-ca ca
for it in admin:hdfs journalnode:jn1 namenode:nn{1,2} datanode:dn{1,2,3}; do
  hadal tls issue --role "${it%:*}" --name "${it#*:}" --out tls ca
done
cp ca/ca.pem tls; touch exclude; cd hdfs
mv nn nn1; cp -r nn1 nn2
for dn in dn{1,2,3}; do
  mv $dn ${dn}a; cp -r ${dn}a ${dn}b
  sed -i "s/^storageID=.*/storageID=DS-$dn/" ${dn}b/current/VERSION
done
find dn1a -name 'blk_*' -printf '%P\n' >../block-files
"#;

/// A file as HDFS left it.
pub(super) struct Original {
    pub(super) bytes: Vec<u8>,
    /// The block and meta files, relative to a disk.
    files: Vec<String>,
    disks: Vec<String>,
}

pub(super) struct Hosts {
    running: BTreeMap<&'static str, Child>,
    pub(super) cluster: TestCluster,
    pub(super) originals: BTreeMap<String, Original>,
    /// The disks in the configuration, such as `dn1a`.
    pub(super) disks: Vec<String>,
    pub(super) namenodes: usize,
    pub(super) journalnode_ip: IpAddr,
    /// Whether the configuration is that of a new import of the exported directories.
    pub(super) uses_export: bool,
    pub(super) environment: Vec<(&'static str, &'static str)>,
}

impl Hosts {
    /// `place` returns the disks on which HDFS has a file's blocks.
    pub(super) fn new(mut place: impl FnMut(&str) -> Vec<String>) -> Self {
        let cluster = unpack("legacy", 1);
        cluster.script(&format!("unset HADAL_CONFIG{SETUP}")).ok();
        let mut hosts = Self {
            running: BTreeMap::new(),
            cluster,
            originals: BTreeMap::new(),
            disks: DATANODES
                .map(|it| [format!("{it}a"), format!("{it}b")])
                .concat(),
            namenodes: 1,
            journalnode_ip: Ipv4Addr::LOCALHOST.into(),
            uses_export: false,
            environment: Vec::new(),
        };
        let names = fs::read_to_string(hosts.cluster.local("block-files")).unwrap();
        for line in fs::read_to_string(format!("{SAMPLES}/legacy.manifest.jsonl"))
            .unwrap()
            .lines()
        {
            let entry: Value = serde_json::from_str(line).unwrap();
            let Some(blocks) = entry["blocks"].as_array() else {
                continue;
            };
            let (mut bytes, mut files) = (Vec::new(), Vec::new());
            for block in blocks {
                let name = format!("blk_{}", block[0]);
                let data = names.lines().find(|it| it.ends_with(&name)).unwrap();
                bytes.extend(fs::read(hosts.dir("dn1a").join(data)).unwrap());
                files.extend([data.to_owned(), format!("{data}_{}.meta", block[1])]);
            }
            let path = entry["path"].as_str().unwrap();
            let kept = place(path);
            for disk in hosts.disks.iter().filter(|it| !kept.contains(it)) {
                for file in &files {
                    fs::remove_file(hosts.dir(disk).join(file)).unwrap();
                }
            }
            hosts.originals.insert(
                path.into(),
                Original {
                    bytes,
                    files,
                    disks: kept,
                },
            );
        }
        hosts
    }

    pub(super) fn dir(&self, name: &str) -> PathBuf {
        self.cluster.local("hdfs").join(name)
    }

    /// Returns whether HDFS would find all of a file's blocks. Only the loss of disks may change that.
    pub(super) fn hdfs_has(&self, path: &str) -> bool {
        let exists = |file| self.disks.iter().any(|it| self.dir(it).join(file).exists());
        let Original { files, disks, .. } = &self.originals[path];
        let has_disk = disks.iter().any(|it| self.disks.contains(it));
        assert_eq!(files.iter().all(exists), has_disk, "HDFS's files of {path}");
        has_disk
    }

    pub(super) fn disks_of(&self, host: &str) -> Vec<String> {
        self.disks
            .iter()
            .filter(|it| it.starts_with(host))
            .cloned()
            .collect()
    }

    /// Writes a host's configuration, and returns its path.
    fn configure(&self, host: &str) -> PathBuf {
        let addresses = |id: &str| {
            let all = ["jn1", "nn1", "nn2", "dn1", "dn2", "dn3"];
            let slot = all.iter().position(|it| *it == id).unwrap() as u16;
            let port = self.cluster.ports().base() + 10 * slot;
            let ip = match id {
                "jn1" => self.journalnode_ip,
                _ => Ipv4Addr::LOCALHOST.into(),
            };
            format!("address = '{ip}:{port}', http = '{ip}:{}'", port + 5)
        };
        let member = |id| format!("{{ id = '{id}', {} }},", addresses(id));
        let namenodes = ["nn1", "nn2"].map(member)[..self.namenodes].concat();
        let (journalnode, datanode) = (member("jn1"), addresses(host));
        let suffix = if self.uses_export { "/exported" } else { "" };
        let mut roots: Vec<PathBuf> = self
            .disks_of(host)
            .iter()
            .map(|it| self.dir(&format!("{it}{suffix}")))
            .collect();
        if roots.is_empty() {
            roots.push(self.dir("absent"));
        }
        let dirs: Value = roots.iter().map(|it| json!(it.join("hadal"))).collect();
        let (roots, local) = (json!(roots), self.cluster.local(".").display().to_string());
        let text = format!(
            "cluster = {{ namenodes = [{namenodes}], journalnodes = [{journalnode}] }}
            datanode = {{ {datanode}, dirs = {dirs}, state_dir = '', shards = 2, heartbeat_interval = '100ms', handshake_retry = '100ms', delete_report_interval = '100ms', disk_timeout = '60s' }}
            journalnode.dir = '{local}/journal-{host}{suffix}'
            import = {{ namenode_dirs = ['{local}/hdfs/{host}{suffix}'], datanode_dirs = {roots} }}
            tls = {{ dir = '{local}/tls', name = 'hdfs' }}
            hadoop.enabled = false
            audit.enabled = false
            [namenode]
            dir = '{local}/hdfs/{host}{suffix}/hadal'
            hosts_exclude = '{local}/exclude'
            shards = 1
            safe_mode_threshold = 0.0
            safe_mode_extension = '0s'
            replication_interval = '100ms'
            pending_timeout = '3s'"
        );
        // A daemon that is starting may be reading the file.
        self.cluster.write_local("new.toml", text);
        let path = self.cluster.local(&format!("{host}.toml"));
        fs::rename(self.cluster.local("new.toml"), &path).unwrap();
        path
    }

    fn command(&self, host: &str, arguments: &str) -> Command {
        println!("{host}$ hadal {arguments}");
        let mut command = self.cluster.command();
        command
            .env_remove("HADOOP_CONF_DIR")
            .envs(self.environment.clone());
        command
            .arg("--config")
            .arg(self.configure(host))
            .args(arguments.split(' '));
        command
    }

    pub(super) fn run(&self, host: &str, arguments: &str) -> Output {
        run(&mut self.command(host, arguments))
    }

    /// Like [`Self::run`], but the command spends at most `window` on a node that is down.
    pub(super) fn run_within(&self, window: &str, host: &str, arguments: &str) -> Output {
        run(self
            .command(host, arguments)
            .env("HADAL_CLIENT__RETRY_WINDOW", window))
    }

    /// Runs a command that briefly looks for the cluster, without waiting for one that is down.
    pub(super) fn run_offline(&self, host: &str, arguments: &str) -> Output {
        let window = if self.is_running("nn1") {
            "45s"
        } else {
            "50ms"
        };
        self.run_within(window, host, arguments)
    }

    /// Runs the host's import step.
    pub(super) fn import(&self, host: &str) -> Output {
        match host {
            "jn1" => self.run_offline(host, "import journalnode"),
            "nn1" => self.run(host, "import namenode --id nn1"),
            "nn2" => self.run_offline(host, "import namenode --id nn2 --standby"),
            _ => self.run_offline(host, "import datanode"),
        }
    }

    /// Imports and starts these hosts, in order.
    pub(super) fn take_over(&mut self, hosts: &[&'static str]) {
        for host in hosts {
            self.import(host).ok();
            self.start(host);
        }
    }

    pub(super) fn start(&mut self, host: &'static str) {
        self.spawn(host, &format!("{} --id {host}", role(host)));
    }

    /// Starts the host's part of a rehearsal, which [`Self::stop`] kills.
    pub(super) fn rehearse(&mut self, host: &'static str) {
        let options = "--datanodes 3 --port-offset 2 --min-free 1m";
        let role = role(host);
        self.spawn(
            host,
            &format!("import rehearse run --{role} {host} --dir rehearsal-{host} {options}"),
        );
    }

    /// Returns whether the node exits because it was exported.
    pub(super) fn refuses_to_start(&mut self, host: &'static str) -> bool {
        self.start(host);
        let child = self.running.get_mut(host).unwrap();
        eventually("split brain: the node exits", || {
            child.try_wait().unwrap().ok_or_else(String::new)
        });
        self.stop(host);
        self.log(host).contains("was exported")
    }

    /// Returns the namespace IDs of the exported name or data directories on which HDFS could start.
    pub(super) fn exported_ids(&self, host: &str) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        for name in self.disks_of(host).into_iter().chain([host.into()]) {
            let root = self.dir(&name).join("exported");
            // HDFS would format a data directory that has no `VERSION`.
            let version = |dir: &Path| fs::read_to_string(dir.join("current/VERSION")).unwrap();
            if !root.exists() || version(&root).contains("fenced") {
                continue;
            }
            let mut entries = fs::read_dir(root.join("current"))
                .unwrap()
                .map(|it| it.unwrap().path());
            let text = version(&entries.find(|it| it.is_dir()).unwrap_or(root));
            ids.insert(
                text.lines()
                    .find(|it| it.starts_with("namespaceID"))
                    .unwrap()
                    .into(),
            );
        }
        ids
    }

    /// Like [`Self::run`], but kills the command if it gets as far as its `step`th sync.
    pub(super) fn run_killed(&self, step: u64, host: &str, arguments: &str) {
        println!("kill at step {step}:");
        let mut command = self.command(host, arguments);
        command.env("LD_PRELOAD", self.cluster.local("kill.so"));
        let output = command.env("KILL_AT", step.to_string()).output().unwrap();
        assert!(matches!(output.status.code(), None | Some(0)), "{output:?}");
    }

    fn spawn(&mut self, host: &'static str, arguments: &str) {
        self.stop(host);
        let log = File::create(self.cluster.local(&format!("{host}.log"))).unwrap();
        let mut command = self.command(host, arguments);
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.running.insert(host, command.spawn().unwrap());
    }

    pub(super) fn is_running(&self, host: &str) -> bool {
        self.running.contains_key(host)
    }

    pub(super) fn stop(&mut self, host: &str) {
        if let Some(mut child) = self.running.remove(host) {
            println!("{host} stops");
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    pub(super) fn stop_all(&mut self) {
        while let Some(&host) = self.running.keys().next() {
            self.stop(host);
        }
    }

    pub(super) fn log(&self, host: &str) -> String {
        fs::read_to_string(self.cluster.local(&format!("{host}.log"))).unwrap()
    }

    /// Waits until a DataNode has registered, has been rejected or has exited.
    pub(super) fn is_admitted(&mut self, host: &str) -> bool {
        eventually("the DataNode has an answer", || {
            let has_exited = self
                .running
                .get_mut(host)
                .unwrap()
                .try_wait()
                .unwrap()
                .is_some();
            let log = self.log(host);
            if has_exited || log.contains("rejected this DataNode") {
                return Ok(false);
            }
            log.contains("registered with NameNode")
                .then_some(true)
                .ok_or(log)
        })
    }

    /// Connects anew, since the NameNode may have restarted.
    pub(super) fn client(&self) -> Client {
        Client::new(&self.configure("nn1"))
    }
}

fn role(host: &str) -> &'static str {
    match &host[..2] {
        "jn" => "journalnode",
        "nn" => "namenode",
        _ => "datanode",
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for host in self.running.keys().filter(|_| std::thread::panicking()) {
            println!("---- {host}\n{}", self.log(host));
        }
        self.stop_all();
    }
}

pub(super) struct Client {
    pub(super) dfs: Dfs,
    pub(super) runtime: TestClient,
}

impl Client {
    pub(super) fn new(config: &Path) -> Self {
        let runtime = TestClient::from_config(config);
        let dfs = runtime.dfs();
        runtime.block_on(dfs.import_status()).unwrap();
        Self { dfs, runtime }
    }

    pub(super) fn write(&self, path: &str, bytes: &[u8], replication: u16) {
        let options = CreateOptions {
            replication: Some(replication),
            ..CreateOptions::default()
        };
        self.runtime
            .block_on(write_file(&self.dfs, path, &options, bytes));
    }

    /// Returns the DataNodes of each of a file's blocks.
    pub(super) fn holders(&self, path: &str) -> Result<Vec<Vec<String>>, String> {
        let located = self.runtime.block_on(self.dfs.locations(path, 0, 1 << 30));
        let blocks = located.map_err(|it| it.to_string())?.blocks.into_iter();
        Ok(blocks
            .map(|block| block.locations.into_iter().map(|it| it.name).collect())
            .collect())
    }

    /// Reads a file, which may fail, but must not return other bytes than `expected`.
    pub(super) fn read(&self, path: &str, expected: &[u8]) -> Result<(), String> {
        if self.holders(path)?.iter().any(Vec::is_empty) {
            return Err("a block has no replica".into());
        }
        let read = async { self.dfs.open(path).await?.read_to_end().await };
        let read = self
            .runtime
            .block_on(async { tokio::time::timeout(Duration::from_secs(3), read).await });
        let bytes = read
            .map_err(|it| it.to_string())?
            .map_err(|it| it.to_string())?;
        assert!(bytes == expected, "failed read: {path} has the wrong bytes");
        Ok(())
    }

    pub(super) fn await_readable(&self, path: &str, expected: &[u8], limit: Duration) {
        let description = format!("failed read: {path} is readable");
        eventually_within(&description, limit, || self.read(path, expected));
    }
}
