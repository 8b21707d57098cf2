//! The names, addresses, default settings and processes of simulated daemons.
//!
//! The processes are plain functions that return boxed futures. An `async fn` or a generic function
//! would be compiled again in every crate that calls it.

use crate::env::SimEnv;
use crate::executor::TaskFuture;
use crate::hadoop;
use futures_util::future::{Either, LocalBoxFuture, select};
use hadal_blockpool::{ActorConfig, ScannerConfig};
use hadal_blocks::BlockConfig;
use hadal_client_core::{ClientOptions, CreateOptions, DistributedFileSystem};
use hadal_datanode::{DatanodeConfig, DiskConfig, DiskHost, NamenodePeer, Reloaded};
use hadal_env::{Clock, Env, Random, Runtime, pause};
use hadal_journalnode::JournalnodeConfig;
use hadal_namenode::{
    BootstrapError, FormatError, FormatOptions, GracefulStop, HaSettings, JournalnodePeer,
    NamenodeConfig, RunError, StartFrontEnd, Threads,
};
use hadal_namesystem::{CheckpointConfig, NamesystemConfig};
use hadal_proto::storage::StorageType;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use store_replica::StoreOptions;

/// The superuser's name.
pub const SUPERUSER: &str = "hdfs";
/// The directory where a NameNode stores its identity and images.
pub const NAMENODE_DIR: &str = "/name";

/// A file system client that runs in the simulated world.
pub type Dfs = DistributedFileSystem<SimEnv>;

fn host(net: u8, index: usize, port: u16) -> SocketAddr {
    let host = u8::try_from(index + 1).expect("the node index fits in a u8");
    SocketAddr::from(([10, 0, net, host], port))
}

/// Returns a JournalNode's listen address.
#[must_use]
pub fn journalnode_address(index: usize) -> SocketAddr {
    host(0, index, 8485)
}

/// Returns a NameNode's listen address.
#[must_use]
pub fn namenode_address(index: usize) -> SocketAddr {
    host(1, index, 8020)
}

/// Returns a DataNode's listen address.
#[must_use]
pub fn datanode_address(index: usize) -> SocketAddr {
    host(2, index, 9866)
}

/// Returns a JournalNode's ID. Index 0 is `jn1`.
#[must_use]
pub fn journalnode_name(index: usize) -> String {
    format!("jn{}", index + 1)
}

/// Returns a NameNode's ID. Index 0 is `nn1`.
#[must_use]
pub fn namenode_name(index: usize) -> String {
    format!("nn{}", index + 1)
}

/// Returns a DataNode's ID. Index 0 is `dn1`.
#[must_use]
pub fn datanode_name(index: usize) -> String {
    format!("dn{}", index + 1)
}

/// Returns the configuration for JournalNode `index` out of `journalnodes`. Its data is stored in
/// `/journal`.
#[must_use]
pub fn journalnode_config(index: usize, journalnodes: usize) -> JournalnodeConfig {
    let peers = (0..journalnodes).filter(|peer| *peer != index);
    let peers = peers.map(|peer| (journalnode_name(peer), journalnode_address(peer).into()));
    JournalnodeConfig::new(journalnode_name(index), "/journal".into(), peers.collect())
}

/// Returns the configuration for NameNode `index` out of `namenodes`. The NameNode stores its data
/// in [`NAMENODE_DIR`], detects dead DataNodes within seconds and accepts small blocks.
#[must_use]
pub fn namenode_config(index: usize, namenodes: usize, journalnodes: usize) -> NamenodeConfig {
    NamenodeConfig {
        name: namenode_name(index),
        dir: NAMENODE_DIR.into(),
        journalnodes: (0..journalnodes)
            .map(|index| JournalnodePeer {
                name: journalnode_name(index),
                address: journalnode_address(index).into(),
            })
            .collect(),
        shared_edits_dir: None,
        boot_id: String::new(),
        availability_zone: None,
        peers: (0..namenodes)
            .filter(|peer| *peer != index)
            .map(|peer| hadal_namenode::NamenodePeer {
                name: namenode_name(peer),
                address: namenode_address(peer).into(),
            })
            .collect(),
        ha: HaSettings::default(),
        namesystem: NamesystemConfig {
            alone: namenodes == 1,
            superuser: SUPERUSER.into(),
            min_block_size: 1 << 10,
            block_size: 64 << 10,
            // Use a low limit, so that even small directories exercise the code path for large
            // directories.
            inodes_per_step: 3,
            // Disable access times, because the model treats opening a file as read-only.
            access_time_precision_ms: 0,
            ..NamesystemConfig::default()
        },
        blocks: BlockConfig {
            heartbeat_interval_ms: 500,
            stale_interval_ms: 2_000,
            dead_interval_ms: 5_000,
            replication_interval_ms: 500,
            safe_mode_extension_ms: 0,
            ..BlockConfig::default()
        },
        kms: Default::default(),
        token_life_ms: Some(60_000),
        groups: Arc::new(|_| Ok(Vec::new())),
        group_threads: hadal_env::LookupPool::inline(),
        proxy_users: Default::default(),
        service_acls: Default::default(),
        login_problem: Arc::new(|| None),
        notice_port: None,
        is_http_crowded: || false,
        hosts: Arc::new(|| Ok(Default::default())),
        refreshes: Default::default(),
        batches_in_flight: 4,
        software: "simulated".into(),
        memory: Arc::new(|| None),
        images_retained: 2,
        extra_edits_retained: 1_000_000,
        checkpoint: CheckpointConfig::default(),
        image_bytes_per_second: 0,
        log_dir: "/logs".into(),
        audit: None,
        helpers: None,
        caller_contexts: None,
        slow_call_ms: 1_000,
    }
}

/// Returns the configuration for a DataNode in a cluster with `namenodes` NameNodes. Its data is
/// stored in `/data`. The store's size limits are low enough that some replicas use slots in shared
/// extents while others get their own files.
#[must_use]
pub fn datanode_config(index: usize, namenodes: usize) -> DatanodeConfig {
    DatanodeConfig {
        name: datanode_name(index),
        nameservice: String::new(),
        dirs: vec![PathBuf::from("/data")],
        storage_types: Vec::new(),
        state_dir: None,
        volume_buffer_bytes: 0,
        address: datanode_address(index).into(),
        host_name: datanode_name(index),
        shards: 1,
        http_address: None,
        rack: "/default-rack".into(),
        service_acls: Default::default(),
        namenodes: (0..namenodes)
            .map(|index| NamenodePeer {
                name: namenode_name(index),
                address: namenode_address(index).into(),
            })
            .collect(),
        actor: ActorConfig {
            heartbeat_interval_ms: 500,
            handshake_retry_ms: 500,
            ..ActorConfig::default()
        },
        store: StoreOptions {
            group_bytes: 32 << 10,
            small_bytes: 32 << 10,
            extent_bytes: 1 << 20,
            allocate_step: 64 << 10,
            block_bytes_max: 1 << 20,
            cached_replicas: index % 3,
            index_replicas_min: 0,
            ballast_bytes: if index % 3 == 2 { 16 << 10 } else { 0 },
            ..StoreOptions::default()
        },
        scanner: ScannerConfig::default(),
        failed_volumes_tolerated: 0,
        // Disable the disk and peer health probes, because many tests count disk operations and
        // connections.
        disk_timeout_ms: 0,
        peer_check_interval_ms: 0,
        stream_timeout_ms: 10_000,
        streams_max: 256,
        stream_memory_bytes: 1 << 30,
        window_memory_bytes: 2 << 30,
        buffer_memory_bytes: 512 << 20,
        stream_window: 256 << 10,
        restart_replica_expiration_ms: 50_000,
        slow_write_ms: 0,
        balance_bytes_per_s: 100 << 20,
        background_percent: 25,
        balance_moves_max: 100,
        block_tokens: true,
        software: "simulated".into(),
    }
}

/// Stands in for a DataNode's configuration file. The function returns the current settings for
/// each nameservice.
pub struct ConfigFile<F>(pub F);

impl<F: Fn() -> Vec<DatanodeConfig>> DiskHost for ConfigFile<F> {
    fn reload(&self) -> LocalBoxFuture<'_, Result<Reloaded, String>> {
        let configs = self.0();
        let disks = (0..configs[0].dirs.len()).map(|index| DiskConfig {
            dirs: configs.iter().map(|it| it.dirs[index].clone()).collect(),
            storage_type: configs[0]
                .storage_types
                .get(index)
                .copied()
                .unwrap_or_default(),
        });
        Box::pin(std::future::ready(Ok((disks.collect(), Vec::new()))))
    }
}

/// Gives a DataNode one volume of each storage type.
pub fn use_all_storage_types(config: &mut DatanodeConfig) {
    config.dirs = ["/data", "/ssd", "/archive"].map(PathBuf::from).into();
    config.storage_types = vec![StorageType::Disk, StorageType::Ssd, StorageType::Archive];
}

/// Returns the default options for a client that knows the NameNodes with the given indices.
pub fn client_options(namenodes: impl IntoIterator<Item = usize>) -> ClientOptions {
    let peer = |index| (namenode_name(index), namenode_address(index));
    ClientOptions::new(namenodes.into_iter().map(peer))
}

/// Starts a client in the process that `env` belongs to.
#[must_use]
pub fn connect(env: &SimEnv, options: ClientOptions) -> Dfs {
    let (dfs, background) = Dfs::new(env.clone(), options);
    env.spawn("client background", background.run());
    dfs
}

/// Ends a process with its daemon's result.
pub fn exit(env: &impl Env, result: Result<(), impl ToString>) {
    match result {
        Ok(()) => env.stop(0, "ended"),
        Err(error) => env.stop(1, &error.to_string()),
    }
}

/// Returns a JournalNode's process.
pub fn journalnode(env: SimEnv, config: JournalnodeConfig) -> TaskFuture {
    env.world().count("journalnode starts", 1);
    Box::pin(async move { exit(&env, hadal_journalnode::run(env.clone(), config).await) })
}

/// Returns the process of NameNode `index`, which also serves Hadoop's clients.
pub fn namenode(
    env: SimEnv,
    index: usize,
    config: NamenodeConfig,
    options: hadal_hadoop_namenode::Options,
) -> TaskFuture {
    Box::pin(async move {
        let run = async || hadoop::run_namenode(env.clone(), config.clone(), options.clone()).await;
        exit(&env, run_or_format(&env, index, &config, run).await);
    })
}

/// Returns the process of a DataNode, which also serves Hadoop's clients.
///
/// # Panics
/// The process panics if the DataNode returns an error, which its peers might otherwise mask.
pub fn datanode(
    env: SimEnv,
    config: DatanodeConfig,
    options: hadal_hadoop_datanode::Options,
) -> TaskFuture {
    Box::pin(async move {
        let result = hadoop::run_datanode(env.clone(), config, options).await;
        result.expect("the DataNode should not fail");
        env.stop(0, "ended");
    })
}

/// Runs a NameNode with one, two or three shards, chosen at random on each start. In the simulator,
/// network shards run as tasks. `front_ends` is called with the number of shards that serve clients.
///
/// # Errors
/// Returns the same errors as [`hadal_namenode::run`].
pub(crate) async fn run_namenode(
    env: SimEnv,
    mut config: NamenodeConfig,
    stop: GracefulStop,
    front_ends: impl FnOnce(u16) -> Vec<StartFrontEnd>,
) -> Result<(), RunError> {
    config.notice_port = config.needs_lease().then(|| env.bind_notice_port());
    let network_shards = [0, 1, 0, 2][env.random_u64() as usize % 4];
    let mut front_ends = front_ends(network_shards.max(1));
    let lease_env = env.clone();
    let start_lease = move |keeper: hadal_namenode::LeaseKeeper| {
        let keeping = keeper.run(lease_env.clone(), lease_env.port_check());
        lease_env.spawn("namenode lease", keeping);
        Ok(())
    };
    let mut threads = Threads {
        stop,
        lease: Some(Box::new(start_lease)),
        ..Threads::default()
    };
    if network_shards == 0 {
        threads.front_end = front_ends.pop();
        return hadal_namenode::run_with(env, config, threads).await;
    }
    let (sender, arrivals) = async_channel::bounded(16);
    threads.arrivals = Some(arrivals);
    let serving = pin!(hadal_namenode::run_with(env.clone(), config, threads));
    let receive = move |shard| {
        Box::pin(hadal_namenode::receive(
            env.clone(),
            shard,
            sender.clone(),
            front_ends.pop(),
        ))
    };
    let mut shards: Vec<_> = (1..=network_shards).map(receive).collect();
    let receiving = poll_fn(move |context| {
        // The shard that is polled first gets the new connections, so rotate the order.
        shards.rotate_left(1);
        shards.retain_mut(|shard| shard.as_mut().poll(context).is_pending());
        if shards.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    });
    match select(serving, receiving).await {
        Either::Left((result, _)) => result,
        Either::Right(((), serving)) => serving.await,
    }
}

/// Calls `run` to start NameNode `index`. If it has no namespace yet, the first NameNode formats
/// one and the others copy it.
///
/// # Errors
/// Returns the error that ended the NameNode. An unreachable peer only causes another attempt.
pub(crate) async fn run_or_format(
    env: &SimEnv,
    index: usize,
    config: &NamenodeConfig,
    run: impl AsyncFn() -> Result<(), RunError>,
) -> Result<(), Box<dyn std::error::Error>> {
    loop {
        match run().await {
            Err(RunError::NotFormatted { .. }) => {}
            result => return Ok(result?),
        }
        if index > 0 {
            match hadal_namenode::bootstrap_standby(env.clone(), config, false).await {
                Ok(_) => env.count_event("bootstraps"),
                Err(BootstrapError::Run(error)) => return Err(error.into()),
                Err(_) => pause(env, 200).await,
            }
            continue;
        }
        // An earlier attempt may have formatted some of the JournalNodes.
        let options = FormatOptions {
            cluster_id: "CID-sim".into(),
            force: true,
        };
        match hadal_namenode::format(env.clone(), config, &options).await {
            Ok(_) => env.count_event("formats"),
            Err(FormatError::Exists { .. }) => {}
            Err(FormatError::Journalnode { .. }) => pause(env, 200).await,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Waits until `count` DataNodes are available, by trying to create a file with that many replicas.
pub async fn await_datanodes(env: &SimEnv, dfs: &Dfs, count: usize) {
    let path = "/ready";
    let options = CreateOptions {
        replication: Some(u16::try_from(count).expect("the node count fits in a u16")),
        ..CreateOptions::default()
    };
    loop {
        let located = async {
            let mut file = dfs.create(path, &options).await?;
            file.write_all(b"x").await?;
            file.close().await?;
            dfs.locations(path, 0, 1).await
        };
        let located = located.await;
        if located.is_ok_and(|found| found.blocks[0].locations.len() == count) {
            return;
        }
        env.sleep_until(env.now().after_ms(500)).await;
        // The file may not exist if the create failed.
        drop(dfs.delete(path, false).await);
    }
}
