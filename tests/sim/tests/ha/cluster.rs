//! A test cluster of real NameNodes, JournalNodes and clients that runs in virtual time.

use hadal_client_core::ClientError;
use hadal_env::{Disk, Env, Expect};
use hadal_namenode::NamenodeConfig;
use hadal_proto::admin::{NamenodeStats, Request, Response};
use hadal_types::{HaState, Role};
use sim::daemons::{self};
pub(crate) use sim::daemons::{
    Dfs, journalnode_address, journalnode_name, namenode_address, namenode_name,
};
use sim::{ClusterBuilder, Crash, NodeId, World};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::Future;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// A slot that holds a task's result once the task has finished.
pub(crate) type Started<T> = Rc<RefCell<Option<T>>>;

pub(crate) const JOURNALNODES: usize = 3;
/// The directory where a JournalNode stores its segments.
pub(crate) const EDITS: &str = "/journal/edits";
/// The directory where tests hide segments from a JournalNode.
pub(crate) const HIDDEN_DIR: &str = "/away";
/// The checkpoint period for tests that need images, in milliseconds.
pub(crate) const PERIOD_MS: u64 = 20_000;

pub(crate) struct Cluster {
    pub(crate) world: World,
    pub(crate) journalnodes: Vec<NodeId>,
    pub(crate) namenodes: Vec<NodeId>,
    pub(crate) admin: NodeId,
    pub(crate) dfs: Dfs,
}

impl Cluster {
    pub(crate) fn start(seed: u64, setup: &ClusterBuilder) -> Self {
        let cluster = Self::launch(seed, setup);
        let up = |it: &Self| (0..it.namenodes.len()).all(|nn| it.state(nn).is_some());
        cluster.until("all NameNodes have loaded their namespace", up);
        cluster
    }

    /// Like [`Self::start`], but does not wait for the NameNodes.
    pub(crate) fn launch(seed: u64, setup: &ClusterBuilder) -> Self {
        let world = World::new(seed);
        let nodes = setup.start(&world);
        let options = daemons::client_options(0..nodes.namenodes.len());
        Self {
            dfs: daemons::connect(&world.env_of(nodes.admin), options),
            world,
            journalnodes: nodes.journalnodes,
            namenodes: nodes.namenodes,
            admin: nodes.admin,
        }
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
        let mut options = daemons::client_options(configured.to_vec());
        options.failover.window_ms = window_ms;
        let dfs = daemons::connect(&self.world.env_of(node), options);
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

    /// Waits for a NameNode to become active, and returns it.
    pub(crate) fn elected(&self) -> usize {
        self.until("a NameNode is active", |it| it.active().is_some());
        self.active().expect("a NameNode is active")
    }

    /// Returns how often the daemons have counted an event.
    pub(crate) fn count(&self, event: &str) -> u64 {
        self.world.counters().get(event)
    }

    /// Has a NameNode apply `count` calls to `mkdirs` below `/open`, which must be world-writable.
    /// Ten are more batches than can be in flight. The client dies, so it never retries them.
    pub(crate) fn send_edits(&self, nn: usize, count: usize) {
        let name = format!("doomed{}", self.world.now().as_millis());
        let (node, dfs) = self.client(&name, &[nn], 1_000);
        for number in 0..count {
            let (dfs, path) = (dfs.clone(), format!("/open/{number}"));
            self.begin(node, async move { dfs.mkdirs(&path, 0o755, true).await });
            self.world.run_for(Duration::from_millis(5));
        }
        self.world.run_for(Duration::from_millis(10));
        self.world.crash(node, Crash::Process);
        let stats = self.stats(nn);
        assert!(stats.last_applied > stats.committed, "no edit is in flight");
    }

    /// Cuts a NameNode off from the JournalNodes.
    pub(crate) fn cut_journal(&self, nn: usize) {
        for jn in &self.journalnodes {
            self.world.cut(self.namenodes[nn], *jn);
        }
    }

    /// Asserts that the first two NameNodes arrive at the same namespace.
    pub(crate) fn assert_converges(&self) {
        self.until("the namespaces are identical", |it| {
            let digest = |nn| it.send_admin(nn, Request::NamespaceDigest).ok();
            digest(0).is_some() && digest(0) == digest(1)
        });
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

/// Returns a setup with two NameNodes that elect the active one automatically.
pub(crate) fn automatic() -> ClusterBuilder {
    let setup = ClusterBuilder::default()
        .journalnodes(JOURNALNODES)
        .namenodes(2)
        .tune_namenode(|config| {
            config.ha.automatic = true;
            config.namesystem.alone = false;
            config.namesystem.trash_interval_ms = None;
            config.blocks = Default::default();
            // Even a small block map then takes many steps to scan.
            config.blocks.scan_batch = 1;
        });
    with_lease_ttl(setup, hadal_failover::LEASE_TTL_MS)
}

/// Returns a setup with two NameNodes that change roles only on command.
pub(crate) fn manual() -> ClusterBuilder {
    automatic().tune_namenode(|config| config.ha.automatic = false)
}

/// Sets the duration of the active lease.
pub(crate) fn with_lease_ttl(setup: ClusterBuilder, ms: u32) -> ClusterBuilder {
    setup
        .tune_journalnode(move |config| config.lease_ttl_ms = ms)
        .tune_namenode(move |config| config.ha.lease_ttl_ms = ms)
}

/// Purges edits as soon as a single image covers them.
pub(crate) fn purge_eagerly(config: &mut NamenodeConfig) {
    (config.images_retained, config.extra_edits_retained) = (1, 0);
}

/// Makes a standby save an image every [`PERIOD_MS`].
pub(crate) fn checkpoint_periodically(config: &mut NamenodeConfig) {
    (config.checkpoint.period_ms, config.checkpoint.check_ms) = (PERIOD_MS, 1_000);
}
