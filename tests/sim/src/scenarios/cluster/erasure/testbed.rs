//! The cluster and the model, as shared by all tasks of a run.

use super::super::audit::Audit;
use super::super::check::HEAL_LIMIT;
use super::super::images::{Images, send_command};
use super::super::nodes::{Cluster, Dfs, Settings};
use super::super::tempo::Intervals;
use super::model::Model;
use super::{policy_of, racks};
use crate::nemesis::repair_all;
use crate::node::{Crash, NodeId};
use crate::report::Invariant;
use crate::rng::{Rng, Stream};
use crate::world::Handle;
use hadal_client_core::ClientError;
use hadal_datanode::DatanodeConfig;
use hadal_proto::admin;
use hadal_proto::client::{Request, Response};
use hadal_proto::erasure::{EcPolicy, PolicySpec, PolicyState};
use snapshot_model::Checked;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

const OBSERVE_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between attempts while waiting for a condition.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for a task once faults have stopped. A task may wait for several conditions.
const TASK_LIMIT: Duration = Duration::from_secs(400);
/// Long enough for a DataNode to be declared dead and for some of its members to be rebuilt.
const OUTAGE: Duration = Duration::from_secs(9);

/// A cluster and its model.
pub struct Testbed {
    /// The world that the cluster runs in.
    pub world: Handle,
    pub(super) cluster: Cluster,
    pub(super) audit: Rc<RefCell<Audit>>,
    /// The client for tasks on the superuser's machine.
    pub dfs: Dfs,
    pub(super) policy: EcPolicy,
    /// Whether this run loses a disk instead of single replicas. The model could not tell whether
    /// a future conversion will survive both.
    pub(super) loses_disk: bool,
    /// What each owner is doing, by its directory.
    pub(super) activities: RefCell<BTreeMap<String, String>>,
    /// The nodes that must not be restarted.
    pub killed: RefCell<Vec<NodeId>>,
    model: RefCell<Model>,
    settings: Settings,
    running_tasks: Cell<usize>,
}

fn tune_datanode<const LAYOUT: usize>(index: usize, config: &mut DatanodeConfig) {
    config.rack = racks::rack_name(LAYOUT, index);
    // Nothing else finds a corrupt parity block.
    config.scanner.period_ms /= 4;
    // The model understands only slots, and rereads a whole extent whenever it changes.
    config.store.slot_flushes = u32::MAX;
    config.store.extent_bytes = 128 << 10;
    // Some nodes are short of memory, so their streams use small parts and keep no buffers.
    if index % 4 == 1 {
        config.buffer_memory_bytes = 64 << 10;
    }
}

impl Testbed {
    /// Starts a cluster, and runs the world until the seed's policy is enabled.
    pub(super) fn start(
        world: &Handle,
        namenodes: usize,
        images: Images,
        tempo: Intervals,
    ) -> Rc<Self> {
        let policy = policy_of(world.seed());
        let settings = Settings {
            // A group must still fit after one DataNode has been decommissioned.
            datanodes: (u64::from(policy.width() + 1).max(6), 8),
            tune_datanode: [tune_datanode::<0>, tune_datanode::<1>, tune_datanode::<2>]
                [racks::layout_of(world.seed())],
            ..Settings::new(images, tempo)
        };
        let mut rng = world.rng(Stream::Workload, 0);
        let cluster = Cluster::start(world, &mut rng, namenodes, &settings);
        let audit = Audit::new(world.clone(), Rc::default(), &cluster.journalnodes);
        let bed = Rc::new(Self {
            world: world.clone(),
            audit: Rc::new(RefCell::new(audit)),
            dfs: cluster.admin_dfs(world),
            policy,
            loses_disk: rng.chance(1, 3),
            activities: RefCell::default(),
            killed: RefCell::default(),
            model: RefCell::new(Model::new(world, &cluster.datanodes)),
            cluster,
            settings,
            running_tasks: Cell::new(0),
        });
        let watched = Rc::clone(&bed);
        world.spawn("observe", async move {
            loop {
                watched.world.sleep(OBSERVE_INTERVAL).await;
                drop(watched.model());
            }
        });
        bed.spawn(bed.cluster.admin, Rc::clone(&bed).enable_policy());
        bed.finish_tasks();
        bed
    }

    async fn enable_policy(self: Rc<Self>) -> Checked {
        self.settle().await?;
        let policies = vec![PolicySpec {
            codec: self.policy.codec().hdfs_name().into(),
            data: self.policy.data().into(),
            parity: self.policy.parity().into(),
            cell_size: self.policy.cell_size() as u32,
        }];
        self.call(Request::AddErasureCodingPolicies { policies })
            .await?;
        let (policy, state) = (self.policy.to_string(), PolicyState::Enabled);
        self.call(Request::SetPolicyState { policy, state }).await?;
        Ok(())
    }

    /// Returns the DataNodes, by index.
    pub fn datanodes(&self) -> &[NodeId] {
        &self.cluster.datanodes
    }

    /// Returns the model, after bringing it up to date.
    pub fn model(&self) -> RefMut<'_, Model> {
        let (mut model, mut audit) = (self.model.borrow_mut(), self.audit.borrow_mut());
        audit.step();
        if let Err(message) = model.observe(&audit) {
            self.violate(Invariant::P13, &message);
        }
        model
    }

    /// Returns the paths of the closed files under `prefix`, including those in snapshots.
    pub fn paths(&self, prefix: &str) -> Vec<String> {
        let model = self.model();
        model
            .files
            .keys()
            .filter(|it| it.starts_with(prefix))
            .cloned()
            .collect()
    }

    /// Returns the names of the DataNodes to decommission.
    pub fn excluded(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.settings
            .excluded
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn violate(&self, invariant: Invariant, message: &str) {
        let detail = format!(
            "{message}\n  clients at {:.3?}: {:?}\n  nodes: {}; excluded: {:?}",
            self.world.now(),
            self.activities.borrow(),
            self.cluster.statuses(&self.world),
            self.excluded()
        );
        self.world.violate(invariant, detail);
    }

    /// Spawns a task whose failure is a violation.
    pub(super) fn spawn(
        self: &Rc<Self>,
        node: NodeId,
        task: impl Future<Output = Checked> + 'static,
    ) {
        self.running_tasks.set(self.running_tasks.get() + 1);
        let (bed, task) = (Rc::clone(self), Box::pin(task));
        self.world.spawn_on(node, "erasure task", async move {
            if let Err(message) = task.await {
                bed.violate(Invariant::P13, &message);
            }
            bed.running_tasks.set(bed.running_tasks.get() - 1);
        });
    }

    /// Runs the world without faults until the spawned tasks have finished.
    pub(super) fn finish_tasks(&self) {
        let deadline = self.world.now() + TASK_LIMIT;
        let is_done = || self.running_tasks.get() == 0;
        while !is_done() && self.world.violation().is_none() {
            // A daemon can still exit because of an earlier fault.
            let mut nodes = self.cluster.daemons();
            nodes.retain(|node| !self.killed.borrow().contains(node));
            repair_all(&self.world, &nodes);
            if !self.world.run_until(POLL_INTERVAL, is_done) && self.world.now() >= deadline {
                let model = self.model();
                let open: String = model
                    .open
                    .keys()
                    .map(|it| model.describe_file(it))
                    .collect();
                let message =
                    format!("a client is stuck after {TASK_LIMIT:?} without faults{open}");
                self.violate(Invariant::P7, &message);
            }
        }
    }

    /// Repeats a check until it passes, for as long as a cluster may take to heal.
    pub async fn eventually<T, F>(&self, check: impl Fn() -> F) -> Checked<T>
    where
        F: Future<Output = Checked<T>>,
    {
        let deadline = self.world.now() + HEAL_LIMIT;
        loop {
            match Box::pin(check()).await {
                Ok(value) => return Ok(value),
                Err(message) if self.world.now() >= deadline => {
                    self.violate(Invariant::P7, &format!("after {HEAL_LIMIT:?}, {message}"));
                    return Err(message);
                }
                Err(_) => self.world.sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Calls the active NameNode as the superuser.
    pub async fn call(&self, request: Request) -> Checked<Response> {
        let response = self.dfs.call(request.clone()).await;
        response.map_err(|error| format!("{request:?} failed: {error}"))
    }

    pub(super) async fn command(
        &self,
        namenode: usize,
        request: admin::Request,
    ) -> Checked<admin::Response> {
        match send_command(&self.world, &self.dfs, namenode, &request).await {
            Some(Ok(response)) => Ok(response),
            other => Err(format!("{request:?} returned {other:?}")),
        }
    }

    pub(super) async fn refresh_nodes(&self) -> Checked {
        for index in 0..self.cluster.namenodes.len() {
            self.command(index, admin::Request::RefreshNodes).await?;
        }
        Ok(())
    }

    /// Takes a node down until it is removed from [`Self::killed`].
    pub fn kill(&self, node: NodeId) {
        self.killed.borrow_mut().push(node);
        self.world.crash(node, Crash::Power);
    }

    /// Checks the bytes that a client has read from `offset` to the end of a file.
    pub(super) fn check_read(&self, path: &str, offset: usize, read: &[u8]) {
        self.world.count("files read back", 1);
        self.world.count("bytes read back", read.len() as u64);
        let model = self.model();
        let expected = &model.files[path].bytes[offset..];
        if read != expected {
            let message = format!(
                "reading {path} from offset {offset} returned {} of {} bytes, of which the first {} are right{}",
                read.len(),
                expected.len(),
                read.iter()
                    .zip(expected)
                    .take_while(|(a, b)| a == b)
                    .count(),
                model.describe_file(path)
            );
            self.violate(Invariant::P5, &message);
        }
    }

    /// Reads a file from `offset`, and fetches its checksum. A wrong result is a violation.
    pub async fn read(&self, dfs: &Dfs, path: &str, offset: usize) -> Result<(), ClientError> {
        if self.model().has_forgery(path) {
            return Ok(());
        }
        let may_fail = self.model().may_be_unreadable(path);
        let result = self.read_and_compare(dfs, path, offset).await;
        if may_fail { Ok(()) } else { result }
    }

    async fn read_and_compare(
        &self,
        dfs: &Dfs,
        path: &str,
        offset: usize,
    ) -> Result<(), ClientError> {
        let mut stream = dfs.open(path).await?;
        stream.seek(offset as u64);
        self.check_read(path, offset, &stream.read_to_end().await?);
        // As in HDFS, an append to the live file can change the checksum in a snapshot.
        if hadal_client_core::is_snapshot_path(path) {
            return Ok(());
        }
        let checksum = dfs.file_checksum(path).await?;
        let mut model = self.model();
        let file = model.files.get_mut(path).expect("the file was just read");
        self.world
            .count("checksums compared", u64::from(file.checksum.is_some()));
        let first = file
            .checksum
            .get_or_insert_with(|| checksum.clone())
            .clone();
        if first != checksum {
            let blocks = model.describe_file(path);
            let message =
                format!("the checksum of {path} changed from {first} to {checksum}{blocks}");
            self.violate(Invariant::P5, &message);
        }
        Ok(())
    }

    /// Adds long outages, decommissioning and the loss of a disk to the nemesis's faults.
    pub(super) async fn disturb(self: Rc<Self>, mut rng: Rng, end: Duration) -> Checked {
        let mut may_lose_disk = self.loses_disk;
        while self.world.now() + OUTAGE < end {
            self.world.sleep(POLL_INTERVAL).await;
            let node = *rng
                .pick(&self.cluster.datanodes)
                .expect("there are DataNodes");
            match rng.below(50) {
                0..2 => {
                    self.world.crash(node, Crash::Process);
                    self.world.sleep(OUTAGE).await;
                    self.world.restart(node);
                }
                2 => {
                    if self.excluded().pop_first().is_none() {
                        self.excluded().insert(self.world.name(node));
                    }
                    // If this fails, the NameNodes disagree until the final checks repeat it.
                    _ = self.refresh_nodes().await;
                }
                3..15 if may_lose_disk && self.model().can_lose_disk(node) => {
                    may_lose_disk = false;
                    self.model().lose_disk(node);
                }
                _ => {}
            }
        }
        Ok(())
    }
}
