//! A test cluster of real NameNodes, JournalNodes and clients that runs in virtual time.

use hadal_client::{ClientError, ClientOptions, DistributedFileSystem};
use hadal_env::{Clock, Disk, Env, Expect};
use hadal_namenode::{FormatError, FormatOptions, NamenodeConfig, RunError};
use hadal_namesystem::CheckpointConfig;
use hadal_proto::admin::{NamenodeStats, Request, Response};
use hadal_types::{HaState, Role};
use sim::daemons::{self, journalnode_config};
pub(crate) use sim::daemons::{
    journalnode_address, journalnode_name, namenode_address, namenode_name,
};
use sim::{Crash, NodeId, NodeSpec, SimEnv, World};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::{Future, pending};
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

pub(crate) type Dfs = DistributedFileSystem<SimEnv>;
/// A slot that holds a task's result once the task has finished.
pub(crate) type Started<T> = Rc<RefCell<Option<T>>>;
pub(crate) type Task = Pin<Box<dyn Future<Output = ()>>>;

pub(crate) const JOURNALNODES: usize = 3;
/// The directory where a JournalNode stores its segments.
pub(crate) const EDITS: &str = "/journal/edits";
/// The directory where tests hide segments from a JournalNode.
pub(crate) const HIDDEN_DIR: &str = "/away";
/// The checkpoint period for tests that need images, in milliseconds.
pub(crate) const PERIOD_MS: u64 = 20_000;

pub(crate) async fn journalnode(env: SimEnv, index: usize, lease_ttl_ms: u32) {
    let mut config = journalnode_config(index, JOURNALNODES);
    config.lease_ttl_ms = lease_ttl_ms;
    let result = hadal_journalnode::run(env.clone(), config).await;
    env.stop(1, &format!("{result:?}"));
}

/// The settings that vary between tests.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) namenodes: usize,
    pub(crate) automatic: bool,
    pub(crate) trash_interval_ms: Option<u64>,
    pub(crate) checkpoint: CheckpointConfig,
    /// The rate limit for image uploads, or 0 for no limit.
    pub(crate) image_bytes_per_second: u64,
    /// Prevents a NameNode in safe mode from becoming active.
    pub(crate) not_become_active_in_safe_mode: bool,
    /// The duration of the active lease.
    pub(crate) lease_ttl_ms: u32,
    /// Whether edits are purged as soon as a single image covers them.
    pub(crate) purges_eagerly: bool,
    /// If a rollback is requested here, the next NameNode to start rolls back the current upgrade
    /// instead of serving.
    pub(crate) rollback: Rc<Rollback>,
    /// Whether the first NameNode imports a namespace from HDFS instead of formatting one.
    pub(crate) is_imported: bool,
}

/// A request to run `namenode -rollingUpgrade rollback`, and its outcome.
#[derive(Default)]
pub(crate) struct Rollback {
    pub(crate) is_requested: Cell<bool>,
    pub(crate) outcome: RefCell<Option<Result<(), String>>>,
}

pub(crate) fn namenode_config(index: usize, setup: &Setup) -> NamenodeConfig {
    let mut config = daemons::namenode_config(index, setup.namenodes, JOURNALNODES);
    config.ha.automatic = setup.automatic;
    config.ha.not_become_active_in_safe_mode = setup.not_become_active_in_safe_mode;
    config.ha.lease_ttl_ms = setup.lease_ttl_ms;
    if setup.purges_eagerly {
        (config.images_retained, config.extra_edits_retained) = (1, 0);
    }
    config.namesystem.alone = false;
    config.namesystem.trash_interval_ms = setup.trash_interval_ms;
    config.blocks = Default::default();
    // Even a small block map then takes many steps to scan.
    config.blocks.scan_batch = 1;
    config.checkpoint = setup.checkpoint.clone();
    config.image_bytes_per_second = setup.image_bytes_per_second;
    config
}

/// Runs a NameNode. The first NameNode formats the namespace, and the others copy it
/// (`-bootstrapStandby`).
pub(crate) async fn namenode(env: SimEnv, index: usize, setup: Setup) {
    let config = namenode_config(index, &setup);
    if setup.rollback.is_requested.take() {
        let result = hadal_namenode::roll_back(env.clone(), config).await;
        let result = result.map(drop).map_err(|error| error.to_string());
        *setup.rollback.outcome.borrow_mut() = Some(result);
        return env.stop(0, "the rollback has finished");
    }
    loop {
        match daemons::run_namenode(env.clone(), config.clone()).await {
            Err(RunError::NotFormatted { .. }) => {}
            Err(error) => return env.stop(1, &error.to_string()),
            Ok(()) => return env.stop(0, "ended"),
        }
        let done = match index {
            0 if setup.is_imported => super::import::import_namespace(&env, &config).await,
            0 => {
                let options = FormatOptions {
                    cluster_id: "CID-sim".into(),
                    force: true,
                };
                let formatted = hadal_namenode::format(env.clone(), &config, &options).await;
                matches!(formatted, Ok(_) | Err(FormatError::Exists { .. }))
            }
            _ => hadal_namenode::bootstrap_standby(env.clone(), &config, false)
                .await
                .is_ok(),
        };
        if !done {
            env.sleep_until(env.now().after_ms(200)).await;
        }
    }
}

pub(crate) struct Cluster {
    pub(crate) world: World,
    pub(crate) journalnodes: Vec<NodeId>,
    pub(crate) namenodes: Vec<NodeId>,
    pub(crate) admin: NodeId,
    pub(crate) dfs: Dfs,
}

impl Cluster {
    pub(crate) fn start(seed: u64, setup: &Setup) -> Self {
        let world = World::new(seed);
        let journalnodes = (0..JOURNALNODES).map(|index| {
            let ttl_ms = setup.lease_ttl_ms;
            let start = move |env: SimEnv| -> Task { Box::pin(journalnode(env, index, ttl_ms)) };
            let (name, address) = (journalnode_name(index), journalnode_address(index));
            world.add_node(&name, Role::Journalnode, address, start)
        });
        let journalnodes = journalnodes.collect();
        let namenodes = (0..setup.namenodes).map(|index| {
            let setup = setup.clone();
            let start =
                move |env: SimEnv| -> Task { Box::pin(namenode(env, index, setup.clone())) };
            let (name, address) = (namenode_name(index), namenode_address(index));
            world.add_node(&name, Role::Namenode, address, start)
        });
        let namenodes = namenodes.collect();
        let spec = NodeSpec::new(
            "hdfs",
            Role::Admin,
            SocketAddr::from(([10, 0, 3, 1], 40_000)),
        );
        let admin = world.add_node_with(&spec, |_| -> Task { Box::pin(pending()) });
        let configured = (0..setup.namenodes).map(|nn| (namenode_name(nn), namenode_address(nn)));
        let (dfs, background) = Dfs::new(world.env_of(admin), ClientOptions::new(configured));
        world.spawn_on(admin, "client background", background.run());
        let cluster = Self {
            world,
            journalnodes,
            namenodes,
            admin,
            dfs,
        };
        let all: Vec<usize> = (0..setup.namenodes).collect();
        let up = |cluster: &Self| all.iter().all(|nn| cluster.state(*nn).is_some());
        cluster.until("all NameNodes have loaded their namespace", up);
        cluster
    }

    #[track_caller]
    pub(crate) fn until(&self, description: &str, done: impl Fn(&Self) -> bool) {
        for _ in 0..600 {
            if done(self) {
                return;
            }
            self.world.run_for(Duration::from_millis(100));
        }
        panic!("timed out after a minute waiting until: {description}");
    }

    pub(crate) fn send_admin(&self, nn: usize, request: Request) -> Result<Response, ClientError> {
        let dfs = self.dfs.clone();
        self.world.block_on(self.admin, async move {
            let expect = Expect::node(Role::Namenode, namenode_name(nn));
            dfs.admin(namenode_address(nn), &expect, &request).await
        })
    }

    pub(crate) fn state(&self, nn: usize) -> Option<HaState> {
        match self.send_admin(nn, Request::GetStatus) {
            Ok(Response::Status { status }) if status.state != HaState::Initializing => {
                Some(status.state)
            }
            _ => None,
        }
    }

    /// Runs the equivalent of `haadmin -transitionToActive --forceactive`. On failure, returns the
    /// command's error message.
    pub(crate) fn make_active(&self, nn: usize) -> Result<(), String> {
        let request = Request::Transition {
            to: HaState::Active,
            force: true,
        };
        match self.send_admin(nn, request) {
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    pub(crate) fn mkdirs(&self, path: &str) {
        let (dfs, path) = (self.dfs.clone(), path.to_owned());
        let created =
            self.world.block_on(
                self.admin,
                async move { dfs.mkdirs(&path, 0o755, true).await },
            );
        assert!(created.expect("mkdirs should succeed"));
    }

    pub(crate) fn exists(&self, path: &str) -> bool {
        let (dfs, path) = (self.dfs.clone(), path.to_owned());
        let status = self
            .world
            .block_on(self.admin, async move { dfs.try_file_status(&path).await });
        status.expect("the status call should succeed").is_some()
    }

    /// Creates a client on its own machine, configured with only the NameNodes in `configured`.
    pub(crate) fn client(&self, name: &str, configured: &[usize], window_ms: u64) -> (NodeId, Dfs) {
        let node = self.world.add_client(name);
        let configured = configured
            .iter()
            .map(|nn| (namenode_name(*nn), namenode_address(*nn)));
        let mut options = ClientOptions::new(configured);
        options.failover.window_ms = window_ms;
        let (dfs, background) = Dfs::new(self.world.env_of(node), options);
        self.world
            .spawn_on(node, "client background", background.run());
        (node, dfs)
    }

    /// Runs `task` on a node. Returns its result and the elapsed virtual time in milliseconds.
    pub(crate) fn timed<T: 'static>(
        &self,
        node: NodeId,
        task: impl Future<Output = T> + 'static,
    ) -> (T, u64) {
        let before = self.world.now();
        let value = self.world.block_on(node, task);
        (value, (self.world.now() - before).as_millis() as u64)
    }

    /// Starts `task` on a node. The returned slot receives the result when the task finishes.
    pub(crate) fn begin<T: 'static>(
        &self,
        node: NodeId,
        task: impl Future<Output = T> + 'static,
    ) -> Started<T> {
        let slot = Rc::new(RefCell::new(None));
        let result = Rc::clone(&slot);
        self.world
            .spawn_on(node, "started by the test", async move {
                let value = task.await;
                *result.borrow_mut() = Some(value);
            });
        slot
    }

    /// Sends a request from the admin's machine without waiting for the response.
    pub(crate) fn begin_request(
        &self,
        nn: usize,
        request: Request,
    ) -> Started<Result<Response, ClientError>> {
        let dfs = self.dfs.clone();
        self.begin(self.admin, async move {
            let expect = Expect::node(Role::Namenode, namenode_name(nn));
            dfs.admin(namenode_address(nn), &expect, &request).await
        })
    }

    /// Returns the statistics shown by `debug nn-stats`.
    pub(crate) fn stats(&self, nn: usize) -> NamenodeStats {
        match self.send_admin(nn, Request::NamenodeStats) {
            Ok(Response::NamenodeStats { stats }) => *stats,
            other => panic!("cannot get statistics from nn{}: {other:?}", nn + 1),
        }
    }

    /// Returns the active NameNode, if there is one.
    pub(crate) fn active(&self) -> Option<usize> {
        (0..self.namenodes.len()).find(|nn| self.state(*nn) == Some(HaState::Active))
    }

    /// Creates a world-writable directory.
    pub(crate) fn mkdirs_world_writable(&self, path: &str) {
        let (dfs, path) = (self.dfs.clone(), path.to_owned());
        let created =
            self.world.block_on(
                self.admin,
                async move { dfs.mkdirs(&path, 0o777, true).await },
            );
        assert!(created.expect("mkdirs should succeed"));
    }

    /// Makes the disks of all JournalNodes `factor` times slower.
    pub(crate) fn slow_journal(&self, factor: u64) {
        for jn in &self.journalnodes {
            self.world.disk_of(*jn).set_slow(factor);
        }
    }

    /// Returns the names of a node's files that begin with `start`.
    pub(crate) fn files(&self, node: NodeId, start: &str) -> Vec<String> {
        let files = self.world.disk_of(node).files().into_iter();
        let names = files.filter_map(|(path, _)| Some(path.file_name()?.to_str()?.to_owned()));
        names.filter(|name| name.starts_with(start)).collect()
    }

    /// Moves every JournalNode's finalized segments to another directory, then restarts all
    /// JournalNodes.
    pub(crate) fn move_segments(&self, from: &'static str, to: &'static str) {
        for jn in &self.journalnodes {
            let env = self.world.env_of(*jn);
            let moved = self.world.block_on(*jn, async move {
                let (disk, from, to) = (env.disk(), Path::new(from), Path::new(to));
                disk.create_dir_all(to).await.unwrap();
                let mut moved = 0;
                for entry in disk.read_dir(from).await.unwrap() {
                    let finalized = entry.name.strip_prefix("edits_0");
                    if finalized.is_some_and(|rest| rest.contains('-')) {
                        disk.rename(&from.join(&entry.name), &to.join(&entry.name))
                            .await
                            .unwrap();
                        moved += 1;
                    }
                }
                disk.sync_dir(from).await.unwrap();
                disk.sync_dir(to).await.unwrap();
                moved
            });
            assert!(moved > 0, "no finalized segment in {from}");
        }
        for jn in &self.journalnodes {
            self.world.crash(*jn, Crash::Process);
            self.world.restart(*jn);
        }
    }

    /// Returns the txids of a NameNode's images.
    pub(crate) fn images(&self, nn: usize) -> BTreeSet<u64> {
        let files = self.world.disk_of(self.namenodes[nn]).files();
        let names = files.iter().filter_map(|(path, _)| {
            let name = path.file_name()?.to_str()?;
            name.strip_prefix("fsimage_")?.parse().ok()
        });
        names.collect()
    }
}

/// Returns a setup with two NameNodes that change roles only on command.
pub(crate) fn manual() -> Setup {
    Setup {
        namenodes: 2,
        automatic: false,
        trash_interval_ms: None,
        checkpoint: CheckpointConfig::default(),
        image_bytes_per_second: 0,
        not_become_active_in_safe_mode: false,
        lease_ttl_ms: hadal_failover::LEASE_TTL_MS,
        purges_eagerly: false,
        rollback: Rc::default(),
        is_imported: false,
    }
}

/// Returns a setup with two NameNodes that elect the active one automatically.
pub(crate) fn automatic() -> Setup {
    Setup {
        automatic: true,
        ..manual()
    }
}
