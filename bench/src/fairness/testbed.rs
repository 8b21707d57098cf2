//! A cluster and an S3 gateway, each process with a memory limit.

use super::cgroup::Cgroup;
use super::hadoop::Hadoop;
use super::http::Http;
use super::session::{BUCKET, BUCKET_DIR, Protocol, Session};
use crate::cluster::{Cluster, Shape};
use crate::hdfs::disks::Spindles;
use crate::hosts::Host;
use crate::settings::Settings;
use anyhow::{Context, Result, ensure};
use hadal_client_core::Dfs;
use hadal_proto::access_key::{AccessKey, KeyRestrictions};
use hadal_types::{Epoch, Role};
use harness::s3::Gateway;
use std::collections::BTreeMap;
use tempfile::TempDir;
use tokio::runtime::Handle;

pub(super) const CARELESS: &str = "careless";
pub(super) const INNOCENT: &str = "innocent";
const LIMIT_MIB: u64 = 512;
/// Slow enough that the disk is the bottleneck even on a machine with two CPUs.
pub(super) const DISK_MB_PER_SECOND: f64 = 50.0;
const DATANODE: &str = "dn1";
const GATEWAY: &str = "s3";
/// The tasks of a job that share one QUIC connection, like the threads of one process.
const TASKS_PER_CLIENT: usize = 16;
const SETTINGS: &[(&str, &str)] = &[
    // Long names fill the namespace sooner.
    ("HADAL_NAMENODE__MAX_COMPONENT_LENGTH", "0"),
    // Each open block reserves this much disk space.
    ("HADAL_NAMENODE__BLOCK_SIZE", "4MiB"),
    // The defaults of the timeouts that a development cluster shortens.
    ("HADAL_DATANODE__STREAM_TIMEOUT", "60s"),
    ("HADAL_CLUSTER__CONNECTION_TIMEOUT", "10s"),
    ("HADAL_NAMENODE__STALE_INTERVAL", "30s"),
    ("HADAL_NAMENODE__DEAD_INTERVAL", "630s"),
];

pub(super) fn describe() -> String {
    let lease = std::env::var("HADAL_HA__LEASE_TTL").unwrap_or_else(|_| "the default".into());
    format!(
        "Two NameNodes, three JournalNodes, a DataNode and an S3 gateway are limited to {LIMIT_MIB} MiB each.\n\
         They share a machine with the clients, and `ha.lease_ttl` is {lease}. The shared disk is a model of a\n\
         spinning disk with {DISK_MB_PER_SECOND} MB/s. `datanode.disk_kind` is `solid_state` with two shards, and `rotational` with eight.\n\
         The largest node is the one with the highest peak of resident memory."
    )
}

/// The fields are in the order in which they must be dropped.
pub(super) struct Testbed {
    pub(super) admin: Dfs,
    pub(super) job_runtime: Handle,
    active: (String, Epoch),
    keys: BTreeMap<&'static str, AccessKey>,
    gateway: Option<Gateway>,
    pub(super) cluster: Cluster,
    cgroups: BTreeMap<String, Cgroup>,
    /// Holds the files with the storage policy `COLD`.
    pub(super) slow_disk: Option<Spindles>,
    _dir: TempDir,
}

impl Testbed {
    pub(super) async fn start(
        settings: &Settings,
        shards: u16,
        job_runtime: Handle,
        has_slow_disk: bool,
    ) -> Result<Self> {
        let dir = TempDir::with_prefix_in("hadal-bench-", &settings.dir)?;
        let slow_disk = has_slow_disk
            .then(|| Spindles::with_speed(dir.path(), DISK_MB_PER_SECOND * 1e6))
            .transpose()?;
        let shape = Shape {
            namenodes: 2,
            datanodes: 1,
            set: SETTINGS,
        };
        // The two kinds of disks are scheduled differently.
        let kind = if shards > 2 {
            "rotational"
        } else {
            "solid_state"
        };
        let shards = shards.to_string();
        let variables = [
            ("HADAL_NAMENODE__SHARDS", &*shards),
            ("HADAL_DATANODE__SHARDS", &*shards),
            ("HADAL_DATANODE__DISK_KIND", kind),
        ];
        let cluster = Cluster::open_with_variables(settings, shape, &variables)?;
        let (nodes, mut cgroups) = (cluster.nodes(), BTreeMap::new());
        // A node reads its limit at startup, so it has to start again in its cgroup.
        for id in nodes.ids() {
            nodes.kill_node(&id);
        }
        for id in nodes.ids().into_iter().chain([GATEWAY.into()]) {
            cgroups.insert(id.clone(), Cgroup::create(&id, LIMIT_MIB << 20)?);
        }
        if let Some(disk) = &slow_disk {
            let mut dirs = nodes.volumes(DATANODE);
            dirs.push(disk.volume("hadal", Host::FIRST)?.into());
            nodes.configure(DATANODE, &[("dirs", &serde_json::to_string(&dirs)?)]);
        }
        let mut bed = Self {
            admin: cluster.clients(1, true)?.remove(0),
            job_runtime,
            active: Default::default(),
            keys: BTreeMap::new(),
            gateway: None,
            cluster,
            cgroups,
            slow_disk,
            _dir: dir,
        };
        bed.recover().await?;
        bed.gateway()?
            .dev_client()
            .request("PUT", BUCKET)
            .send()
            .ok();
        bed.admin.set_permission(BUCKET_DIR, 0o777).await?;
        for user in [CARELESS, INNOCENT] {
            bed.keys.insert(
                user,
                bed.admin
                    .create_access_key(user, "", KeyRestrictions::default())
                    .await?,
            );
        }
        Ok(bed)
    }

    fn gateway(&self) -> Result<&Gateway> {
        self.gateway.as_ref().context("the gateway has not started")
    }

    /// Starts the processes that are not running, and notes which NameNode is active.
    pub(super) async fn recover(&mut self) -> Result<()> {
        let nodes = self.cluster.nodes();
        for id in nodes
            .ids()
            .iter()
            .rev()
            .filter(|id| self.cgroups[*id].take_peak().is_err())
        {
            let (members, root) = (self.cgroups[id].members(), nodes.root());
            let output = nodes.script(&format!(
                "echo $$ >{members:?}; hadal dev --dir {root:?} start {id} --no-wait"
            ));
            ensure!(output.code == 0, "cannot start {id}: {}", output.stderr);
        }
        let (active, _) = self.cluster.settled(&self.admin).await?;
        let epoch = self
            .cluster
            .namenode_stats(&self.admin, &active)
            .await?
            .epoch;
        self.active = (active, epoch);
        if self.cgroups[GATEWAY].take_peak().is_err() {
            let limit = format!("{LIMIT_MIB}MiB");
            let gateway = Gateway::start(
                nodes,
                &[
                    ("memory.limit", &limit),
                    ("s3.log_requests", "false"),
                    ("client.block_size", "64MiB"),
                ],
            );
            std::fs::write(self.cgroups[GATEWAY].members(), gateway.pid().to_string())?;
            self.gateway = Some(gateway);
        }
        Ok(())
    }

    /// Fails if a process has died or an election has happened. Otherwise, names the largest process.
    pub(super) async fn check(&self) -> Result<String> {
        let mut largest = (0, "");
        for (id, cgroup) in &self.cgroups {
            largest = largest.max((cgroup.take_peak().context(id.clone())?, id));
        }
        let (active, epoch) = &self.active;
        self.cluster
            .ensure_active(&self.admin, active, *epoch)
            .await?;
        ensure!(
            self.cluster
                .namenode_states()?
                .contains(&(active.clone(), "active".into())),
            "{active} is no longer active"
        );
        Ok(format!("{}, {} MiB", largest.1, largest.0))
    }

    /// Creates a session for each of `tasks` tasks. They connect on first use.
    pub(super) fn sessions(
        &self,
        user: &'static str,
        protocol: Protocol,
        tasks: usize,
    ) -> Result<Vec<Session>> {
        let _runtime = (user == CARELESS).then(|| self.job_runtime.enter());
        let mut namenodes = self.cluster.config().cluster.namenodes.iter();
        let active = namenodes
            .find(|it| it.id == self.active.0)
            .context("unknown NameNode")?;
        let (gateway, key) = (self.gateway()?, &self.keys[user]);
        let mut sessions = Vec::new();
        for task in 0..tasks {
            sessions.push(match (protocol, sessions.last()) {
                (Protocol::Quic, Some(Session::Quic(dfs))) if task % TASKS_PER_CLIENT > 0 => {
                    Session::Quic(dfs.clone())
                }
                (Protocol::Quic, _) => Session::Quic(
                    self.cluster
                        .client(&self.cluster.identity(Role::Client, user)?, false)?,
                ),
                (Protocol::Hadoop, _) => Session::Hadoop(Hadoop::new(active.address.port(), user)),
                (Protocol::Webhdfs, _) => {
                    let address = active.http.as_ref().context("no HTTP address")?;
                    Session::Webhdfs(Http::new(address.port()), user)
                }
                (Protocol::S3, _) => Session::S3(
                    Http::new(gateway.address.port()),
                    gateway.client(&key.info.id.to_string(), &key.secret_text()),
                ),
            });
        }
        Ok(sessions)
    }
}
