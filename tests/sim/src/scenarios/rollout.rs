//! All three roles restart gracefully at the same time, one node of each after another, as under
//! Kubernetes. There is no spare DataNode, and each comes back at a new address. No call may fail.

use crate::builder::{ClusterBuilder, DATANODE_SHARDS};
use crate::daemons::{
    self, Dfs, await_datanodes, datanode_address, namenode_address, namenode_name,
};
use crate::env::SimEnv;
use crate::hadoop;
use crate::node::{Crash, NodeId};
use crate::planted::built_in;
use crate::report::{Counters, Invariant, Violation};
use crate::rng::Stream;
use crate::scenario::{Run, Scenario};
use crate::world::Handle;
use futures_util::future::{join_all, join4};
use hadal_blocks::BlockConfig;
use hadal_client_core::{AppendOptions, CreateOptions};
use hadal_env::{Expect, Net, Random, Runtime, pause, within};
use hadal_proto::admin::{Request, Response};
use hadal_types::Role;
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

/// The `rollout` scenario.
pub(crate) struct Rollout;

const NAMENODES: usize = 2;
const DATANODES: usize = 3;
const BLOCK_BYTES: u64 = 64 << 10;
const RECORD_BYTES: usize = 701;
/// How long a node may take to exit after SIGTERM.
const STOP_LIMIT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Writer {
    Hadoop,
    Flushing,
    Streaming,
    /// Flushes about once per rollout.
    Idle,
    Appending,
}

struct Cluster {
    world: Handle,
    env: SimEnv,
    dfs: Dfs,
    nodes: Vec<NodeId>,
    /// The average time for which a node stays down.
    downtime_ms: u64,
    end: Duration,
}

impl Cluster {
    fn is_running(&self) -> bool {
        self.world.now() < self.end
    }

    /// Writes one file until the end of the run, and reads it back.
    async fn write(&self, writer: Writer) -> Result<(), Box<dyn Error>> {
        let (env, dfs, path) = (&self.env, &self.dfs, &format!("/{writer:?}"));
        let mut rng = self.world.rng(Stream::Workload, writer as u64);
        let mut written = Vec::new();
        let mut record = || {
            let record = rng.bytes(RECORD_BYTES);
            written.extend_from_slice(&record);
            record
        };
        if writer == Writer::Hadoop {
            dfs.set_permission("/", 0o777).await?;
            let namenodes: Vec<_> = (0..NAMENODES).map(namenode_address).collect();
            let mut client = hadoop::Client::new(env, "ann", namenodes);
            let mut file = client.create(path, 3, BLOCK_BYTES).await?.replacing_nodes();
            while self.is_running() {
                file.write(&record()).await?;
                file.flush(false).await?;
                pause(env, 100).await;
            }
            file.close().await?;
        } else {
            let mut file = dfs.create(path, &CreateOptions::default()).await?;
            while self.is_running() {
                file.write_all(&record()).await?;
                if writer == Writer::Appending {
                    file.close().await?;
                    dfs.open(path).await?.read_to_end().await?;
                    file = dfs.append(path, &AppendOptions::default()).await?;
                } else if writer != Writer::Streaming {
                    file.hflush().await?;
                }
                pause(env, if writer == Writer::Idle { 20_000 } else { 300 }).await;
            }
            file.close().await?;
        }
        if dfs.open(path).await?.read_to_end().await? != written {
            self.world
                .violate(Invariant::P4, format!("{path} has the wrong contents"));
        }
        Ok(())
    }

    async fn terminate(&self, node: NodeId) {
        let (world, deadline) = (&self.world, self.world.now() + STOP_LIMIT);
        world.terminate(node);
        while world.is_up(node) {
            if world.now() > deadline {
                world.violate(
                    Invariant::P11,
                    format!("{} ignores SIGTERM", world.name(node)),
                );
            }
            pause(&self.env, 10).await;
        }
        self.close_connections(node);
    }

    fn close_connections(&self, node: NodeId) {
        for other in self.nodes.iter().filter(|it| **it != node) {
            self.world.reset_connections(node, *other);
        }
    }

    async fn restart(&self, node: NodeId) {
        pause(&self.env, self.downtime_ms).await;
        self.world.restart(node);
    }

    /// Returns `None` if the NameNode is down.
    async fn ask(&self, nn: usize, request: Request) -> Option<Response> {
        let expect = Expect::node(Role::Namenode, namenode_name(nn));
        let call = self.dfs.admin(namenode_address(nn), &expect, &request);
        within(&self.env, 100, call).await?.ok()
    }

    async fn roll_journalnodes(&self, nodes: &[NodeId]) {
        for &node in nodes.iter().cycle().take_while(|_| self.is_running()) {
            self.world.crash(node, Crash::Process);
            self.close_connections(node);
            self.restart(node).await;
            pause(&self.env, 10_000).await;
        }
    }

    async fn roll_namenodes(&self, nodes: &[NodeId], datanodes: &[NodeId]) {
        let running = || datanodes.iter().filter(|it| self.world.is_up(**it)).count() as u64;
        for nn in (0..NAMENODES).cycle().take_while(|_| self.is_running()) {
            self.terminate(nodes[nn]).await;
            self.restart(nodes[nn]).await;
            while !matches!(
                self.ask(nn, Request::NamenodeStats).await,
                Some(Response::NamenodeStats { stats }) if !stats.safe_mode && stats.live_datanodes >= running()
            ) {
                pause(&self.env, 500).await;
            }
            self.world.count("NameNodes restarted", 1);
            // Like a readiness probe's period, this lets each NameNode serve for a few seconds.
            self.world.sleep(Duration::from_secs(3)).await;
        }
    }

    async fn roll_datanodes(&self, nodes: &[NodeId]) {
        let mut vacated = None;
        for turn in (DATANODES..).take_while(|_| self.is_running()) {
            let node = nodes[turn % DATANODES];
            let old = self.world.env_of(node).net().local_addr();
            self.terminate(node).await;
            let mut address = datanode_address(0);
            address.set_ip([10, 3, (turn >> 8) as u8, turn as u8].into());
            let reused = vacated
                .replace(old)
                .filter(|_| self.env.random_u64().is_multiple_of(2));
            let address = reused.unwrap_or(address);
            for shard in 0..DATANODE_SHARDS {
                let endpoint = SocketAddr::new(address.ip(), address.port() + shard);
                self.world.move_endpoint(node, shard.into(), endpoint);
            }
            self.restart(node).await;
            while !self.is_registered(&self.world.name(node), address).await {
                pause(&self.env, 100).await;
            }
            self.world.count("DataNodes restarted", 1);
        }
    }

    /// Returns whether every NameNode that is running knows a DataNode by this address.
    async fn is_registered(&self, name: &str, address: SocketAddr) -> bool {
        let reports =
            join_all((0..NAMENODES).map(|nn| self.ask(nn, Request::DatanodeReport))).await;
        reports.iter().any(Option::is_some)
            && reports.iter().flatten().all(|report| {
                matches!(report, Response::Datanodes { nodes, .. }
                    if nodes.iter().any(|it| it.name == name && it.address == address))
            })
    }
}

impl Scenario for Rollout {
    fn name(&self) -> &'static str {
        "rollout"
    }

    fn planted(&self) -> &'static [&'static str] {
        built_in(&["ignore-restarts", "skip-drain"])
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "DataNodes restarted",
            "NameNodes restarted",
            "pipeline recoveries",
            "hadoop pipeline recoveries",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = run.world(|config| {
            config.net.idle_timeout_ms = 10_000;
            config.net.handshake_timeout_ms = 3_000;
        });
        // Use the production timers, because they determine what a stale address costs.
        let nodes = ClusterBuilder::default()
            .journalnodes(3)
            .namenodes(NAMENODES)
            .tune_namenode(|config| {
                config.blocks = BlockConfig {
                    safe_mode_extension_ms: 0,
                    ..BlockConfig::default()
                };
                config.token_life_ms = Some(3_600_000);
            })
            .datanodes(DATANODES)
            .tune_datanode(|index, config| {
                config.address = ([0, 0, 0, 0], config.address.port()).into();
                config.shards = 1 + index as u16;
                config.actor = Default::default();
                config.stream_timeout_ms = 60_000;
            })
            .start(&world);
        let env = world.env_of(nodes.admin);
        let mut options = daemons::client_options(0..NAMENODES);
        options.packet_bytes = 4 << 10;
        // A rollout must not cost an open file a replica.
        options.replacement.min_replication = 0;
        let mut cluster = Cluster {
            world: world.handle(),
            dfs: daemons::connect(&env, options),
            env,
            nodes: [
                &nodes.journalnodes[..],
                &nodes.namenodes,
                &nodes.datanodes,
                &[nodes.admin],
            ]
            .concat(),
            downtime_ms: *world.rng(Stream::Faults, 0).one_of(&[100, 2_000, 12_000]),
            end: run.duration,
        };
        let (running, finished) = async_channel::bounded::<()>(1);
        world.spawn_on(nodes.admin, "rollout", async move {
            await_datanodes(&cluster.env, &cluster.dfs, DATANODES).await;
            cluster.world.sleep(Duration::from_secs(10)).await;
            cluster.end += cluster.world.now();
            let cluster = &cluster;
            let writers = [
                Writer::Hadoop,
                Writer::Flushing,
                Writer::Streaming,
                Writer::Idle,
                Writer::Appending,
            ];
            let writers = writers.map(|writer| async move {
                if let Err(error) = cluster.write(writer).await {
                    cluster.world.violate(
                        Invariant::P11,
                        format!("the {writer:?} writer failed: {error}"),
                    );
                }
            });
            join4(
                join_all(writers),
                cluster.roll_journalnodes(&nodes.journalnodes),
                cluster.roll_namenodes(&nodes.namenodes, &nodes.datanodes),
                cluster.roll_datanodes(&nodes.datanodes),
            )
            .await;
            drop(running);
        });
        if !world.run_until(run.duration + Duration::from_secs(300), || {
            finished.is_closed()
        }) {
            world.violate(Invariant::P7, "a writer or the rollout is stuck");
        }
        run.finish(&world)
    }
}
