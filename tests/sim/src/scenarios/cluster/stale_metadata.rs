//! Restores the metadata of one node, or of all nodes, from an old backup while the DataNodes keep
//! their newer blocks.
//!
//! * If a single NameNode or JournalNode has stale metadata, the others still have the newer edits.
//!   The cluster keeps running and loses nothing. A replica may be deleted only after it has been
//!   copied.
//! * If all JournalNodes have stale metadata, only the DataNodes reflect the newer edits. In that
//!   case, the cluster must not delete any replica of an acknowledged file without an explicit
//!   operator command, even across failovers. Once the newer metadata is restored, every file must
//!   read back as it was written (P4). If the operator abandons the newer metadata instead, the
//!   cluster accepts writes again (P7), and the newer metadata can still be restored later.
//!
//! Odd seeds run [`forks`] instead, in which the DataNodes with the newer blocks are down.

mod forks;

use super::images::Images;
use super::model::content;
use super::nodes::{Cluster, Dfs, Settings, datanode_address, datanode_name, wait_ms};
use super::nodes::{namenode_address, namenode_name};
use super::tempo::QUICK;
use super::world_of;
use crate::disk::DiskImage;
use crate::env::SimEnv;
use crate::nemesis::repair_all;
use crate::node::{Crash, NodeId};
use crate::planted::built_in;
use crate::report::{Counters, Invariant, Violation};
use crate::rng::{Rng, Stream};
use crate::scenario::{Run, Scenario};
use crate::world::Handle;
use hadal_client_core::{ClientError, CreateOptions};
use hadal_env::Expect;
use hadal_proto::admin::{Request, Response, SafeModeAction};
use hadal_types::{Block, ReplicaState, Role};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The `stale-metadata` scenario, which tests recovery from stale metadata.
pub(crate) struct StaleMetadata;

/// The planted faults, which make a NameNode delete or serve replicas of other metadata.
const PLANTED: [&str; 3] = ["ignore-newer", "reuse-ids", "trust-foreign-stamps"];
/// The replication factor of every file.
const REPLICATION: u16 = 3;
/// The timeout for any operation that must eventually succeed.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum time that the cluster runs with stale metadata.
const MAX_STALE_DURATION: Duration = Duration::from_secs(120);
/// The timeout for the entire run.
const RUN_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The nodes whose metadata is restored from the backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RestoreScope {
    OneNamenode,
    OneJournalnode,
    AllNamenodes,
    AllJournalnodes,
    All,
}

impl RestoreScope {
    fn nodes(self, cluster: &Cluster, rng: &mut Rng) -> Vec<NodeId> {
        let pick_one =
            |nodes: &[NodeId], rng: &mut Rng| rng.pick(nodes).copied().into_iter().collect();
        match self {
            Self::OneNamenode => pick_one(&cluster.namenodes, rng),
            Self::OneJournalnode => pick_one(&cluster.journalnodes, rng),
            Self::AllNamenodes => cluster.namenodes.clone(),
            Self::AllJournalnodes => cluster.journalnodes.clone(),
            Self::All => metadata(cluster),
        }
    }

    /// Returns whether the restore leaves the DataNodes as the only record of the newer edits.
    fn loses_edits(self) -> bool {
        matches!(self, Self::AllJournalnodes | Self::All)
    }
}

/// Returns the nodes that store metadata.
fn metadata(cluster: &Cluster) -> Vec<NodeId> {
    [&cluster.journalnodes[..], &cluster.namenodes[..]].concat()
}

impl Scenario for StaleMetadata {
    fn name(&self) -> &'static str {
        "stale-metadata"
    }

    fn planted(&self) -> &'static [&'static str] {
        built_in(&PLANTED)
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "files read back",
            "replicas still present",
            "old backups restored on one node",
            "old backups restored on all nodes",
            "failovers with old metadata",
            "newer metadata discarded",
            "newer metadata restored",
            "backups restored while DataNodes were down",
            "upgrades rolled back while DataNodes were down",
            "reads refused for lack of a current replica",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = world_of(run);
        let mut rng = world.rng(Stream::Workload, 0);
        let namenodes = if run.seed.is_multiple_of(3) { 1 } else { 2 };
        let mut settings = Settings::new(Images::no_checkpoints(), QUICK);
        if run.seed % 2 == 1 {
            // Each fork is written while only one DataNode is running.
            settings.tune_namenode = |config| config.blocks.min_write_replicas = 1;
        }
        let cluster = Cluster::start(&world, &mut rng, namenodes, &settings);
        let cluster = Rc::new(cluster);
        let scope = match rng.below(8) {
            0 => RestoreScope::OneNamenode,
            1 => RestoreScope::OneJournalnode,
            2 => RestoreScope::AllNamenodes,
            3 => RestoreScope::AllJournalnodes,
            _ => RestoreScope::All,
        };
        let script = Script {
            handle: world.handle(),
            dfs: cluster.admin_dfs(&world),
            env: world.env_of(cluster.admin),
            cluster: Rc::clone(&cluster),
            rng,
            files: Vec::new(),
            forked: Replicas::new(),
        };
        let done = Rc::new(Cell::new(false));
        let ended = Rc::clone(&done);
        let stale_duration = run.duration.min(MAX_STALE_DURATION);
        let seed = run.seed;
        world.spawn_on(cluster.admin, "story", async move {
            match seed % 6 {
                // These seeds have one NameNode, so there is no standby to bootstrap again.
                3 => script.run_rollback(&settings.must_roll_back).await,
                1 | 5 => script.run_repeated_restores().await,
                _ => script.run(scope, stale_duration).await,
            }
            ended.set(true);
        });
        let is_finished = || done.get() || world.violation().is_some();
        if !world.run_until(RUN_TIMEOUT, is_finished) {
            let statuses = cluster.statuses(&world);
            world.violate(
                Invariant::P7,
                format!("{scope:?}: the run timed out: {statuses}"),
            );
        }
        run.finish(&world)
    }
}

/// The replicas on the DataNodes' disks, as pairs of DataNode index and block.
type Replicas = BTreeSet<(usize, Block)>;

struct Script {
    handle: Handle,
    dfs: Dfs,
    env: SimEnv,
    cluster: Rc<Cluster>,
    rng: Rng,
    /// The content seed and length of each acknowledged file.
    files: Vec<(u64, u64)>,
    /// The replica that each history of [`forks`] added.
    forked: Replicas,
}

impl Script {
    async fn run(mut self, scope: RestoreScope, stale_duration: Duration) {
        for _ in 0..self.rng.range(1, 5) {
            self.write_acknowledged().await;
        }
        let victims = scope.nodes(&self.cluster, &mut self.rng);
        let backup = self.images(&victims);
        for _ in 0..self.rng.range(0, 3) {
            self.write_acknowledged().await;
            if self.rng.chance(1, 2) {
                self.fail_over().await;
            }
        }
        self.write_acknowledged().await;
        // Give the DataNodes time to execute the commands they have already received.
        wait_ms(&self.env, 3_000).await;
        let acknowledged = self.acknowledged_blocks().await;
        self.stop(&metadata(&self.cluster));
        let newest = self.images(&metadata(&self.cluster));
        wait_ms(&self.env, 2_000).await;
        let before = self.replicas().await;
        self.put_back(&backup);
        repair_all(&self.handle, &self.cluster.daemons());
        let count = match victims.len() {
            1 => "old backups restored on one node",
            _ => "old backups restored on all nodes",
        };
        self.handle.count(count, 1);
        self.run_with_stale_metadata(stale_duration, &acknowledged, &before)
            .await;
        if !scope.loses_edits() {
            self.read_back("after restoring stale metadata on some nodes")
                .await;
            return self
                .check_writable("after restoring stale metadata on some nodes")
                .await;
        }
        self.check_no_replica_deleted(&before).await;
        let abandons = scope == RestoreScope::All && self.rng.chance(1, 2);
        if abandons {
            self.abandon_newer_metadata().await;
        }
        self.stop(&metadata(&self.cluster));
        self.put_back(&newest);
        repair_all(&self.handle, &self.cluster.daemons());
        self.handle.count("newer metadata restored", 1);
        self.read_back("after restoring the newer metadata").await;
        if !abandons {
            self.check_writable("after restoring the newer metadata")
                .await;
        }
    }

    fn images(&self, nodes: &[NodeId]) -> Vec<(NodeId, DiskImage)> {
        let image = |node: &NodeId| (*node, self.handle.disk_of(*node).image());
        nodes.iter().map(image).collect()
    }

    fn stop(&self, nodes: &[NodeId]) {
        for node in nodes {
            self.handle.crash(*node, Crash::Power);
        }
    }

    fn put_back(&self, images: &[(NodeId, DiskImage)]) {
        for (node, image) in images {
            self.handle.disk_of(*node).put_back(image);
        }
    }

    async fn write(&self, file: u64, length: u64) -> Result<(), ClientError> {
        let options = CreateOptions {
            overwrite: true,
            replication: Some(REPLICATION),
            ..CreateOptions::default()
        };
        let mut stream = self.dfs.create(&format!("/{file}"), &options).await?;
        stream.write_all(&content(file, 0, length)).await?;
        stream.close().await?;
        Ok(())
    }

    /// Writes a file, retrying until the write succeeds.
    async fn write_acknowledged(&mut self) {
        let (file, length) = (self.files.len() as u64, self.rng.range(1, 150_000));
        while self.write(file, length).await.is_err() {
            wait_ms(&self.env, 500).await;
        }
        self.files.push((file, length));
    }

    /// Kills a random NameNode, and restarts it after its peer has had time to take over.
    async fn fail_over(&mut self) {
        let node = self.rng.pick(&self.cluster.namenodes).copied();
        let node = node.expect("the cluster has a NameNode");
        self.handle.crash(node, Crash::Process);
        wait_ms(&self.env, self.rng.range(100, 4_000)).await;
        self.handle.restart(node);
        wait_ms(&self.env, self.rng.range(1_000, 5_000)).await;
    }

    /// Runs the cluster on stale metadata. NameNodes fail over so that epochs increase, DataNodes
    /// restart, and clients try to write.
    async fn run_with_stale_metadata(
        &mut self,
        time: Duration,
        acknowledged: &[Block],
        before: &Replicas,
    ) {
        let end = self.handle.now() + time;
        let mut next_file = 1_000_000;
        while self.handle.now() < end {
            for _ in 0..self.rng.range(0, 3) {
                next_file += 1;
                let length = self.rng.range(1, 100_000);
                let written = self.write(next_file, length).await.is_ok();
                self.handle
                    .count("files written with old metadata", u64::from(written));
            }
            if self.rng.chance(1, 4) {
                let node = self.rng.pick(&self.cluster.datanodes).copied();
                let node = node.expect("the cluster has DataNodes");
                self.handle.crash(node, Crash::Process);
                wait_ms(&self.env, self.rng.range(100, 8_000)).await;
                self.handle.restart(node);
            }
            self.fail_over().await;
            self.handle.count("failovers with old metadata", 1);
            // Check on every iteration, before re-replication can hide a loss.
            self.check_replica_counts(acknowledged, before).await;
        }
        repair_all(&self.handle, &self.cluster.daemons());
    }

    /// Returns all FINALIZED replicas on the DataNodes.
    async fn replicas(&self) -> Replicas {
        let mut found = Replicas::new();
        for index in 0..self.cluster.datanodes.len() {
            let expect = Expect::node(Role::Datanode, datanode_name(index));
            let request = Request::Replicas {
                pool: None,
                after: 0,
                limit: 10_000,
            };
            let replicas = loop {
                let response = self
                    .dfs
                    .admin(datanode_address(index), &expect, &request)
                    .await;
                match response {
                    Ok(Response::Replicas { replicas, .. }) => break replicas,
                    _ => wait_ms(&self.env, 500).await,
                }
            };
            let finalized = replicas
                .into_iter()
                .filter(|replica| replica.state == ReplicaState::Finalized);
            found.extend(finalized.map(|replica| (index, replica.block)));
        }
        found
    }

    /// Returns the blocks of all acknowledged files.
    async fn acknowledged_blocks(&self) -> Vec<Block> {
        let mut blocks = Vec::new();
        for (file, length) in &self.files {
            let located = loop {
                match self.dfs.locations(&format!("/{file}"), 0, *length).await {
                    Ok(located) => break located,
                    Err(_) => wait_ms(&self.env, 500).await,
                }
            };
            blocks.extend(located.blocks.iter().map(|located| located.block));
        }
        blocks
    }

    /// Checks that no block has fewer replicas than before, ignoring excess replicas.
    ///
    /// Replicas may have moved. A working cluster re-replicates the blocks of a DataNode that is
    /// down, and deletes an arbitrary excess replica when the node returns.
    async fn check_replica_counts(&self, blocks: &[Block], before: &Replicas) {
        // Query twice. The DataNodes are queried one at a time, so a single pass can miss a replica
        // that is moving between them.
        let mut now = self.replicas().await;
        now.extend(self.replicas().await);
        for block in blocks {
            let count = |all: &Replicas| all.iter().filter(|(_, it)| it == block).count();
            let (count_before, count_after) = (count(before), count(&now));
            self.handle
                .count("replicas still present", count_after as u64);
            if count_after < count_before.min(usize::from(REPLICATION)) {
                let detail = format!(
                    "acknowledged block {block} had {count_before} replicas but now has {count_after}"
                );
                return self.handle.violate(Invariant::P4, detail);
            }
        }
    }

    /// Checks that every replica in `before` still exists.
    async fn check_no_replica_deleted(&self, before: &Replicas) {
        let now = self.replicas().await;
        self.handle.count(
            "replicas still present",
            before.intersection(&now).count() as u64,
        );
        if let Some((datanode, block)) = before.difference(&now).next() {
            let name = datanode_name(*datanode);
            let detail = format!("{name} deleted {block}, which is unknown to the stale metadata");
            self.handle.violate(Invariant::P4, detail);
        }
    }

    async fn read(&self, file: u64, length: u64) -> Result<bool, ClientError> {
        let mut stream = self.dfs.open(&format!("/{file}")).await?;
        Ok(stream.read_to_end().await? == content(file, 0, length))
    }

    async fn read_back(&self, phase: &str) {
        let end = self.handle.now() + TIMEOUT;
        for (file, length) in &self.files {
            loop {
                let error = match self.read(*file, *length).await {
                    Ok(true) => break self.handle.count("files read back", 1),
                    Ok(false) => "the contents differ from what was written".to_owned(),
                    Err(error) if self.handle.now() < end => {
                        tracing::debug!("/{file}: {error}");
                        wait_ms(&self.env, 500).await;
                        continue;
                    }
                    Err(error) => error.to_string(),
                };
                let detail =
                    format!("{phase}, acknowledged file /{file} does not read back: {error}");
                return self.handle.violate(Invariant::P4, detail);
            }
        }
    }

    async fn check_writable(&self, phase: &str) {
        let end = self.handle.now() + TIMEOUT;
        while let Err(error) = self.write(u64::from(u32::MAX), 1_000).await {
            if self.handle.now() >= end {
                let detail = format!("{phase}, writes still fail: {error}");
                return self.handle.violate(Invariant::P7, detail);
            }
            wait_ms(&self.env, 500).await;
        }
    }

    /// Runs `dfsadmin -safemode forceExit` repeatedly until a file can be written.
    async fn abandon_newer_metadata(&self) {
        self.handle.count("newer metadata discarded", 1);
        let end = self.handle.now() + TIMEOUT;
        loop {
            for index in 0..self.cluster.namenodes.len() {
                let expect = Expect::node(Role::Namenode, namenode_name(index));
                let action = SafeModeAction::ForceExit;
                let command = Request::SafeMode { action };
                // Ignore errors. A standby rejects this command, because only the active NameNode
                // can abandon the newer metadata.
                let _ = self
                    .dfs
                    .admin(namenode_address(index), &expect, &command)
                    .await;
            }
            wait_ms(&self.env, 3_000).await;
            match self.write(u64::from(u32::MAX), 1_000).await {
                Ok(()) => return,
                Err(error) if self.handle.now() >= end => {
                    let detail =
                        format!("writes still fail after abandoning the newer metadata: {error}");
                    return self.handle.violate(Invariant::P7, detail);
                }
                Err(_) => {}
            }
        }
    }
}
