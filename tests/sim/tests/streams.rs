//! Tests for write, flush, append, truncate and read operations while nodes fail. They run the real
//! client and the real daemons in virtual time.

mod access_control;
mod batches;
mod damage;
mod dials;
mod disk_turns;
mod first_block;
mod hot_swap;
mod identity;
mod kept_stamp;
mod lease_recovery;
mod pipelines;
mod production_timers;
mod reads;
mod restarts;
mod sick_nodes;
mod striped;
mod syncs;
mod tokens;
mod uncommitted;
mod undone_appends;

use hadal_client_core::{
    AppendOptions, ClientError, ClientOptions, CreateOptions, DfsOutputStream, FaultClass,
    ReplacePolicy, SyncOptions,
};
use hadal_env::Clock;
use hadal_types::{GenerationStamp, Role};
use sim::daemons::{
    self, Dfs, SUPERUSER, await_datanodes, datanode_address, datanode_name, journalnode_address,
    journalnode_name, namenode_address, namenode_name,
};
use sim::{ClusterBuilder, Crash, NodeId, SimEnv, Stream, World};
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// Bytes per checksum.
const CHUNK: u64 = 4096;
/// Bytes per block.
const BLOCK: u64 = 32 << 10;

/// Describes a cluster with small blocks.
fn builder(datanodes: usize) -> ClusterBuilder {
    ClusterBuilder::default()
        .tune_namenode(|config| {
            config.namesystem.block_size = BLOCK;
            // This soft limit is shorter than the default lease renewal interval. Clients that do
            // not fetch the limit from the NameNode would renew too slowly and lose their leases.
            config.namesystem.lease_soft_limit_ms = 20_000;
        })
        .datanodes(datanodes)
        .tune_datanode(|_, config| config.store.small_bytes = 16 << 10)
}

struct Cluster {
    world: World,
    datanodes: Rc<Vec<NodeId>>,
    client: NodeId,
}

impl Cluster {
    fn start(seed: u64, datanodes: usize) -> Self {
        let builder = builder(datanodes).tune_datanode(|_, config| config.slow_write_ms = 20);
        Self::start_with(seed, &builder)
    }

    /// Starts a cluster that accepts writes to a single DataNode.
    fn start_with_single_copies(seed: u64, datanodes: usize) -> Self {
        let builder =
            builder(datanodes).tune_namenode(|config| config.blocks.min_write_replicas = 1);
        Self::start_with(seed, &builder)
    }

    fn start_with(seed: u64, builder: &ClusterBuilder) -> Self {
        let world = World::new(seed);
        let nodes = builder.start(&world);
        let cluster = Self {
            world,
            datanodes: Rc::new(nodes.datanodes),
            client: nodes.admin,
        };
        let datanode_count = cluster.datanodes.len();
        // Wait for all DataNodes, because the tests rely on every one being available.
        cluster.run(move |scene| async move {
            await_datanodes(&scene.env, &scene.dfs, datanode_count).await;
        });
        cluster
    }

    fn run<T: 'static, F: Future<Output = T> + 'static>(&self, task: impl FnOnce(Scene) -> F) -> T {
        self.run_with(|_| {}, task)
    }

    /// Runs a task with a client whose options are adjusted by `configure`.
    fn run_with<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        configure: impl FnOnce(&mut ClientOptions),
        task: impl FnOnce(Scene) -> F,
    ) -> T {
        let dfs = self.dfs(configure);
        let scene = Scene {
            dfs,
            env: self.world.env_of(self.client),
            datanodes: Rc::clone(&self.datanodes),
        };
        self.world.block_on(self.client, task(scene))
    }

    fn dfs(&self, configure: impl FnOnce(&mut ClientOptions)) -> Dfs {
        let mut options = daemons::client_options([0]);
        options.packet_bytes = 8 << 10;
        options.write_window_bytes = 32 << 10;
        // This must be longer than the time a connection needs to detect a dead peer. Otherwise,
        // the client would time out first and mark a live node as bad.
        options.stream_timeout_ms = 20_000;
        configure(&mut options);
        daemons::connect(&self.world.env_of(self.client), options)
    }
}

/// The fixture that a test uses inside the world.
struct Scene {
    dfs: Dfs,
    env: SimEnv,
    datanodes: Rc<Vec<NodeId>>,
}

impl Scene {
    async fn wait(&self, ms: u64) {
        self.env.sleep_until(self.env.now().after_ms(ms)).await;
    }

    /// Creates a file with the given replication factor, or the default if `None`.
    async fn create(&self, path: &str, replication: Option<u16>) -> DfsOutputStream<SimEnv> {
        let options = CreateOptions {
            replication,
            ..CreateOptions::default()
        };
        self.dfs
            .create(path, &options)
            .await
            .expect("create the file")
    }

    /// Returns the generation stamp and pipeline of the file's last block.
    async fn last_block(&self, path: &str) -> (GenerationStamp, Vec<String>) {
        let located = self
            .dfs
            .locations(path, 0, u64::MAX)
            .await
            .expect("get the block locations");
        let last = located.blocks.last().expect("the file has a block");
        let nodes = last.locations.iter().map(|node| node.name.clone());
        (last.block.generation_stamp, nodes.collect())
    }

    async fn stamp(&self, path: &str) -> GenerationStamp {
        self.last_block(path).await.0
    }

    async fn read(&self, path: &str) -> Vec<u8> {
        let mut file = self.dfs.open(path).await.expect("failed to open the file");
        file.read_to_end().await.expect("failed to read the file")
    }

    async fn make(&self, path: &str, content: &[u8]) {
        let mut file = self.create(path, None).await;
        file.write_all(content).await.expect("write the file");
        file.close().await.expect("close the file");
    }

    async fn append(&self, path: &str, content: &[u8]) -> Result<(), ClientError> {
        let mut file = self.dfs.append(path, &AppendOptions::default()).await?;
        file.write_all(content).await?;
        file.close().await
    }

    /// Returns the node at `position` in the pipeline of the file's last block.
    async fn pipeline_node(&self, path: &str, position: usize) -> NodeId {
        let (_, nodes) = self.last_block(path).await;
        let node = self.env.world().node(&nodes[position]);
        node.expect("the DataNode exists")
    }

    async fn kill(&self, node: NodeId) {
        self.env.world().crash(node, Crash::Process);
    }

    async fn length(&self, path: &str) -> u64 {
        self.dfs
            .file_status(path)
            .await
            .expect("get the file status")
            .length
    }
}

fn content(length: u64, seed: u64) -> Vec<u8> {
    (0..length)
        .map(|at| (at.wrapping_mul(31).wrapping_add(seed * 7) ^ (at >> 9)) as u8)
        .collect()
}

/// Guarantee: a reader that opens the file after a flush sees all flushed bytes, no matter where in
/// a chunk or block they end.
#[test]
fn flushed_bytes_are_visible_to_new_readers() {
    for sync in [false, true] {
        let cluster = Cluster::start(1, 3);
        cluster.run(move |scene| async move {
            let data = content(3 * BLOCK / 2 + 37, 1);
            let mut file = scene.create("/f", None).await;
            let section = data.len().div_ceil(10);
            let mut written = 0;
            for part in data.chunks(section) {
                file.write_all(part).await.expect("write the file");
                written += part.len();
                match sync {
                    true => file.hsync().await,
                    false => file.hflush().await,
                }
                .expect("flush the file");
                let visible = scene.read("/f").await;
                assert!(
                    visible.len() >= written,
                    "read only {} of {written} bytes",
                    visible.len()
                );
                assert!(visible == data[..visible.len()]);
            }
            file.close().await.expect("close the file");
            assert!(scene.read("/f").await == data);
        });
    }
}

/// An hsync can record the length on the NameNode (`UPDATE_LENGTH`) or end the block (`END_BLOCK`).
#[test]
fn hsync_records_the_length_or_ends_the_block() {
    let cluster = Cluster::start(2, 3);
    cluster.run(|scene| async move {
        let update = SyncOptions {
            update_length: true,
            ..SyncOptions::default()
        };
        let mut file = scene.create("/f", None).await;
        file.hsync_with(update)
            .await
            .expect("syncing an empty file should succeed");
        assert_eq!(scene.length("/f").await, 0);
        let data = content(BLOCK + 5_000, 2);
        let mut written = 0;
        for part in data.chunks(7_001) {
            file.write_all(part).await.expect("write the file");
            file.hsync_with(update).await.expect("sync the file");
            written += part.len() as u64;
            assert_eq!(scene.length("/f").await, written);
        }
        file.close().await.expect("close the file");

        let end = SyncOptions {
            end_block: true,
            ..SyncOptions::default()
        };
        let mut file = scene.create("/g", None).await;
        for part in data[..5_000].chunks(1_000) {
            file.write_all(part).await.expect("write the file");
            file.hsync_with(end).await.expect("sync the file");
        }
        file.close().await.expect("close the file");
        let located = scene
            .dfs
            .locations("/g", 0, u64::MAX)
            .await
            .expect("get the block locations");
        assert_eq!(located.blocks.len(), 5);
        assert!(scene.read("/g").await == data[..5_000]);
    });
}

/// The first DataNode that a reader would query for the visible length is dead, so the reader tries
/// another.
#[test]
fn visible_length_query_falls_back_to_another_node() {
    let cluster = Cluster::start(3, 3);
    cluster.run(|scene| async move {
        let data = content(10_000, 3);
        let mut file = scene.create("/f", None).await;
        file.write_all(&data).await.expect("write the file");
        file.hflush().await.expect("flush the file");
        let first = scene.pipeline_node("/f", 0).await;
        scene.kill(first).await;
        assert!(scene.read("/f").await == data);
    });
}

/// Appends start and end at every alignment relative to the last chunk and the last block.
#[test]
fn append_works_at_every_alignment() {
    let cluster = Cluster::start(4, 3);
    cluster.run(|scene| async move {
        let lengths = [
            0,
            1,
            CHUNK - 1,
            CHUNK,
            CHUNK + 1,
            BLOCK - 1,
            BLOCK,
            BLOCK + 1,
            2 * BLOCK + 3 * CHUNK + 17,
        ];
        for (number, length) in lengths.into_iter().enumerate() {
            let path = format!("/f{number}");
            let mut data = content(length, 4);
            scene.make(&path, &data).await;
            for added in [0, 1, 5_000, BLOCK] {
                let extra = content(added, 5 + added);
                scene.append(&path, &extra).await.expect("append to the file");
                data.extend(extra);
                assert!(
                    scene.read(&path).await == data,
                    "wrong contents after appending {added} bytes to a file with initial length {length}"
                );
                assert_eq!(scene.length(&path).await, data.len() as u64);
            }
        }
    });
}

/// Appended bytes can be flushed and read while the file is open. An append can also request a new
/// block.
#[test]
fn append_is_visible_after_flush_and_can_start_new_block() {
    let cluster = Cluster::start(5, 3);
    cluster.run(|scene| async move {
        let mut data = content(6_000, 6);
        scene.make("/f", &data).await;
        let options = AppendOptions::default();
        let mut file = scene
            .dfs
            .append("/f", &options)
            .await
            .expect("open the file for append");
        assert_eq!(file.position(), 6_000);
        assert!(
            scene.read("/f").await == data,
            "the file should be readable while open"
        );
        file.write_all(b"more").await.expect("write the file");
        file.hflush().await.expect("flush the file");
        data.extend(b"more");
        assert!(scene.read("/f").await == data);
        // No other writer can append in the meantime.
        let rejected = scene.dfs.append("/f", &options).await.err();
        assert!(
            rejected.is_some(),
            "a second append should be rejected while the file is open"
        );
        file.close().await.expect("close the file");
        let new_block_options = AppendOptions { new_block: true };
        let mut file = scene
            .dfs
            .append("/f", &new_block_options)
            .await
            .expect("open the file for append");
        file.write_all(b"block").await.expect("write the file");
        file.close().await.expect("close the file");
        data.extend(b"block");
        assert!(scene.read("/f").await == data);
        let located = scene
            .dfs
            .locations("/f", 0, u64::MAX)
            .await
            .expect("get the block locations");
        assert_eq!(located.blocks.len(), 2);
    });
}

/// With the ALWAYS replacement policy, a new node receives the bytes written so far and then takes
/// the dead node's place.
#[test]
fn replacement_node_receives_all_bytes() {
    for (seed, position) in [(6, 0), (7, 1), (8, 2)] {
        let cluster = Cluster::start(seed, 4);
        let always_replace = |options: &mut ClientOptions| {
            options.replacement.policy = ReplacePolicy::Always;
        };
        cluster.run_with(always_replace, move |scene| async move {
            let data = content(BLOCK - 100, seed);
            let mut file = scene.create("/f", None).await;
            let (before, after) = data.split_at(9_001);
            file.write_all(before).await.expect("write the file");
            file.hflush().await.expect("flush the file");
            let names = async || {
                let found = scene
                    .dfs
                    .locations("/f", 0, u64::MAX)
                    .await
                    .expect("get the block locations");
                let nodes = found.blocks[0].locations.iter();
                nodes.map(|node| node.name.clone()).collect::<Vec<_>>()
            };
            let pipeline = names().await;
            let victim = scene.pipeline_node("/f", position).await;
            scene.kill(victim).await;
            file.write_all(after)
                .await
                .expect("the write should continue");
            file.close().await.expect("close the file");
            let now = names().await;
            assert_eq!(now.len(), 3, "the block should be fully replicated");
            // Check that the replacement node's replica holds the entire file.
            let (old, joined): (Vec<_>, Vec<_>) =
                now.iter().partition(|name| pipeline.contains(name));
            assert_eq!(joined.len(), 1);
            for name in old {
                let node = scene.env.world().node(name);
                scene.kill(node.expect("the DataNode exists")).await;
            }
            assert!(scene.read("/f").await == data);
        });
    }
}

/// Guarantee: a write that needs a replacement DataNode and finds none fails, unless
/// `client.replace_datanode_min_replication` nodes remain.
///
/// The error explains why. In best-effort mode, the write succeeds.
#[test]
fn append_without_replacement_node_fails_unless_best_effort() {
    let cluster = Cluster::start(9, 3);
    let scene = |scene: Scene| async move {
        scene.make("/f", b"one").await;
        let victim = scene.datanodes[0];
        scene.kill(victim).await;
        // Wait long enough for the NameNode to consider the node dead.
        scene.wait(8_000).await;
        let error = scene
            .append("/f", b"two")
            .await
            .expect_err("the append should fail with only two DataNodes");
        assert!(
            matches!(&error, ClientError::Pipeline(_)) && error.to_string().contains("replace"),
            "{error}"
        );
    };
    let require_three = |options: &mut ClientOptions| options.replacement.min_replication = 3;
    cluster.run_with(require_three, scene);
    let enable_best_effort = move |options: &mut ClientOptions| {
        require_three(options);
        options.replacement.best_effort = true;
    };
    cluster.run_with(enable_best_effort, |scene| async move {
        scene.make("/g", b"one").await;
        scene
            .append("/g", b"two")
            .await
            .expect("a best-effort append should succeed");
        assert_eq!(scene.read("/g").await, b"onetwo");
    });
}

/// One node dies just before the close, and another during it. The file is still complete, and the
/// NameNode restores its replication.
#[test]
fn file_is_complete_when_nodes_die_around_close() {
    let cluster = Cluster::start(10, 4);
    let enable_best_effort = |options: &mut ClientOptions| options.replacement.best_effort = true;
    cluster.run_with(enable_best_effort, |scene| async move {
        let data = content(BLOCK - 1, 10);
        let mut file = scene.create("/f", None).await;
        file.write_all(&data).await.expect("write the file");
        file.hflush().await.expect("flush the file");
        let (first, second) = (
            scene.pipeline_node("/f", 1).await,
            scene.pipeline_node("/f", 2).await,
        );
        scene.kill(first).await;
        let world = scene.env.world();
        world.at(Duration::from_millis(1), move |world| {
            world.crash(second, Crash::Process);
        });
        file.close().await.expect("close the file");
        assert!(scene.read("/f").await == data);
    });
}

/// Performs appends and truncates of random lengths, and compares the file with an in-memory copy.
#[test]
fn random_appends_and_truncates_match_in_memory_copy() {
    let cluster = Cluster::start(11, 3);
    cluster.run(|scene| async move {
        let mut rng = Stream::Schedule.rng(11, 77);
        let mut mirror = content(10_000, 11);
        scene.make("/f", &mirror).await;
        for round in 0..40 {
            if rng.range(0, 1) == 0 {
                let extra = content(rng.range(0, 2 * BLOCK), round);
                scene
                    .append("/f", &extra)
                    .await
                    .expect("append to the file");
                mirror.extend(extra);
            } else {
                let length = match rng.range(0, 2) {
                    0 => rng.range(0, mirror.len() as u64 / BLOCK) * BLOCK,
                    _ => rng.range(0, mirror.len() as u64),
                };
                let done = scene.dfs.truncate_and_wait("/f", length, 60_000).await;
                assert!(done.expect("truncate the file"), "recovery should finish");
                mirror.truncate(length as usize);
            }
            assert_eq!(scene.length("/f").await, mirror.len() as u64);
            assert!(
                scene.read("/f").await == mirror,
                "wrong contents in round {round}"
            );
        }
    });
}

/// When another client recovers the lease of an abandoned file, the file is closed at its flushed
/// length.
#[test]
fn lease_of_abandoned_file_is_recovered() {
    let cluster = Cluster::start(12, 3);
    cluster.run(|scene| async move {
        let data = content(7_777, 12);
        let mut file = scene.create("/f", None).await;
        file.write_all(&data).await.expect("write the file");
        file.hflush().await.expect("flush the file");
        drop(file);
        let closed = scene.dfs.recover_lease_and_wait("/f", 60_000).await;
        assert!(closed.expect("recover the lease"), "recovery should finish");
        assert!(scene.read("/f").await == data);
        scene
            .append("/f", b"!")
            .await
            .expect("the recovered file should accept an append");
        assert_eq!(scene.length("/f").await, 7_778);
    });
}

/// Guarantee: an idle writer keeps its lease.
///
/// A single lease covers all of a client's files, and the client renews it before the soft limit
/// expires. After three idle minutes, other clients still cannot take the files over, and the
/// client can continue writing.
#[test]
fn an_idle_writer_keeps_its_lease() {
    let cluster = Cluster::start(14, 1);
    let other = cluster.dfs(|_| {});
    cluster.run(|scene| async move {
        let mut files = Vec::new();
        for path in ["/a", "/b"] {
            files.push(scene.create(path, None).await);
        }
        scene.wait(180_000).await;
        for (path, file) in ["/a", "/b"].into_iter().zip(&mut files) {
            let rejected = other.append(path, &AppendOptions::default()).await;
            let class = rejected.err().and_then(|error| error.class());
            assert_eq!(class, Some(FaultClass::AlreadyBeingCreated), "{path}");
            file.write_all(b"still mine").await.expect("write the file");
        }
        for mut file in files {
            file.close().await.expect("close the file");
        }
    });
}

#[test]
fn invalid_truncates_return_distinct_errors() {
    let cluster = Cluster::start(13, 3);
    cluster.run(|scene| async move {
        scene.make("/f", b"12345").await;
        scene
            .dfs
            .mkdirs("/d", 0o755, true)
            .await
            .expect("create the directory");
        let class = async |path: &str, length| {
            let outcome = scene.dfs.truncate(path, length).await;
            outcome
                .expect_err("the truncate should be rejected")
                .class()
        };
        assert_eq!(class("/f", 6).await, Some(FaultClass::InvalidArgument));
        assert_eq!(class("/none", 0).await, Some(FaultClass::NotFound));
        assert!(class("/d", 0).await.is_some());
        assert!(
            scene
                .dfs
                .truncate("/f", 5)
                .await
                .expect("truncating to the current length should succeed")
        );
        let joined = scene.dfs.concat("/f", &["/none".into()]).await;
        assert_eq!(
            joined.expect_err("the concat should be rejected").class(),
            Some(FaultClass::NotFound)
        );
    });
}
