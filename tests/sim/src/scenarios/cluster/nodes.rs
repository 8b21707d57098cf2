//! Configures and starts the cluster's daemons.

use super::images::{self, Images};
use super::liveness::HungLogs;
use super::tempo::Intervals;
use crate::builder::{ClusterBuilder, DATANODE_SHARDS};
use crate::daemons;
pub(in crate::scenarios) use crate::daemons::{
    Dfs, NAMENODE_DIR, datanode_address, datanode_name, journalnode_address, journalnode_name,
    namenode_address, namenode_name,
};
use crate::env::SimEnv;
use crate::hadoop;
use crate::node::NodeId;
use crate::rng::Rng;
use crate::world::Handle;
use hadal_blockpool::{ActorConfig, ScannerConfig};
use hadal_blocks::{BlockConfig, HostLists};
use hadal_datanode::DatanodeConfig;
use hadal_env::{Clock, Env, Random};
use hadal_namenode::{AuditLog, AuditText, BootstrapError, KmsSettings, NamenodeConfig, OnFull};
use hadal_types::{Planted, Role};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

/// The block size, kept small so that files span several blocks.
pub(super) const BLOCK_BYTES: u64 = 64 << 10;
/// The only member of the supergroup.
pub(super) const ARCHIVIST: &str = "archivist";
/// The groups that every other user belongs to.
pub(super) const GROUPS: [&str; 3] = ["dev", "ops", "staff"];
/// The capacity of the audit log's queue, kept small so that a hung log blocks calls at once.
const AUDIT_LINES_MAX: usize = 4;

/// The daemon settings for a run.
#[derive(Clone)]
pub(in crate::scenarios) struct Settings {
    pub(super) images: Images,
    pub(super) tempo: Intervals,
    pub(super) kms: KmsSettings,
    /// The names of the DataNodes to decommission. NameNodes treat this set like the
    /// `dfs.hosts.exclude` file.
    pub(super) excluded: Arc<Mutex<BTreeSet<String>>>,
    /// If set, each NameNode keeps an audit log. The value selects the NameNode whose log hangs.
    pub(super) hung_logs: Option<HungLogs>,
    /// The minimum and maximum number of DataNodes to start with.
    pub(super) datanodes: (u64, u64),
    /// Adjusts the configuration of the DataNode with the given index.
    pub(super) tune_datanode: fn(usize, &mut DatanodeConfig),
    /// Adjusts the NameNodes' configuration.
    pub(super) tune_namenode: fn(&mut NamenodeConfig),
    /// If set, the next NameNode to start first rolls back the open upgrade.
    pub(super) must_roll_back: Rc<Cell<bool>>,
    /// The data directories that DataNodes start without, each with the DataNode's index.
    pub(super) removed_dirs: Rc<RefCell<BTreeSet<(usize, PathBuf)>>>,
    /// If set, each NameNode serves as if it had no peers. It takes no lease, so only the
    /// JournalNodes prevent concurrent writers.
    pub(in crate::scenarios) alone: bool,
}

impl Settings {
    /// Creates settings with no excluded DataNodes.
    pub(in crate::scenarios) fn new(images: Images, tempo: Intervals) -> Self {
        Self {
            images,
            tempo,
            kms: KmsSettings::default(),
            excluded: Arc::default(),
            hung_logs: None,
            datanodes: (3, 4),
            tune_datanode: |_, _| {},
            tune_namenode: |_| {},
            must_roll_back: Rc::default(),
            removed_dirs: Rc::default(),
            alone: false,
        }
    }

    /// Describes a cluster with these settings and no DataNodes.
    pub(in crate::scenarios) fn builder(&self, namenodes: usize) -> ClusterBuilder {
        let (tempo, settings) = (self.tempo, self.clone());
        let removed = Rc::clone(&self.removed_dirs);
        ClusterBuilder::default()
            .journalnodes(JOURNALNODES)
            .tune_journalnode(move |config| {
                config.lease_ttl_ms = tempo.lease_ttl_ms();
                // `segment_bytes` is the space reserved for each new segment. Small segments are
                // faster to scan, and they exercise segment growth more often.
                config.segment_bytes = 32 << 10;
            })
            .namenodes(namenodes)
            .namenode_process(move |env, index, config| {
                Box::pin(namenode(env, index, config, settings.clone()))
            })
            .tune_datanode(move |_, config| tune_datanode(config, tempo))
            .tune_datanode(self.tune_datanode)
            .datanode_process(move |env, index, mut config| {
                let removed = removed.borrow();
                config
                    .dirs
                    .retain(|it| !removed.contains(&(index, it.clone())));
                Box::pin(datanode(env, config))
            })
    }
}

/// The cluster's nodes.
pub(super) struct Cluster {
    pub(super) journalnodes: Vec<NodeId>,
    /// Either a single NameNode, or an active and a standby.
    pub(super) namenodes: Vec<NodeId>,
    pub(super) datanodes: Vec<NodeId>,
    /// The superuser's machine. Fault injection never crashes it.
    pub(super) admin: NodeId,
    /// A node that reads the journals using a NameNode certificate.
    pub(super) auditor: NodeId,
}

/// The number of JournalNodes.
pub(in crate::scenarios) const JOURNALNODES: usize = 3;

fn namenode_config(mut config: NamenodeConfig, settings: &Settings) -> NamenodeConfig {
    let (images, tempo) = (&settings.images, settings.tempo);
    config.namesystem.block_size = BLOCK_BYTES;
    config.namesystem.permissions_enabled = !Planted::SkipPermissions.is_on();
    // With low limits, even a small cluster promotes, lists DataNodes and locates files in steps.
    config.namesystem.replicas_per_step = 32;
    config.blocks = BlockConfig {
        scan_batch: 4,
        pending_timeout_ms: 10_000,
        deletion_timeout_ms: 10_000,
        max_transfers: 8,
        max_transfers_hard: 16,
        report_slot_ms: 10_000,
        parity_check_delay_ms: 2_000,
        ..tempo.blocks(config.blocks)
    };
    let supergroup = config.namesystem.supergroup.clone();
    config.groups = Arc::new(move |user: &str| match user {
        ARCHIVIST => Ok(vec![supergroup.clone()]),
        _ => Ok(GROUPS.map(String::from).into()),
    });
    config.ha = tempo.ha(config.ha);
    config.token_life_ms = Some(tempo.token_life_ms());
    config.namesystem.lease_hard_limit_ms = tempo.lease_hard_limit_ms();
    let excluded = Arc::clone(&settings.excluded);
    config.hosts = Arc::new(move || {
        let exclude = excluded.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(HostLists {
            exclude: exclude.clone(),
            ..HostLists::default()
        })
    });
    config.images_retained = images.retained;
    config.checkpoint = images.checkpoint.clone();
    config.image_bytes_per_second = images.bytes_per_second;
    config.extra_edits_retained = images.extra_edits;
    config.kms = settings.kms.clone();
    (settings.tune_namenode)(&mut config);
    config
}

fn tune_datanode(config: &mut DatanodeConfig, tempo: Intervals) {
    config.actor = ActorConfig {
        report_interval_ms: 60_000,
        delete_report_interval_ms: 5_000,
        ..tempo.actor(config.actor.clone())
    };
    config.scanner = ScannerConfig {
        save_interval_ms: 5_000,
        ..tempo.scanner(ScannerConfig::default())
    };
    config.disk_timeout_ms = 8 * config.actor.heartbeat_interval_ms;
    config.peer_check_interval_ms = 4 * config.actor.heartbeat_interval_ms;
}

/// Runs a NameNode, after any rollback or bootstrap that the scenario has requested.
async fn namenode(env: SimEnv, index: usize, config: NamenodeConfig, settings: Settings) {
    env.world().count("namenode starts", 1);
    let config = namenode_config(config, &settings);
    let images = &settings.images;
    let image = images::newest(env.disk(), &config.dir);
    env.world()
        .count("namenode starts from an image", u64::from(image.is_some()));
    let mut serving_config = config.clone();
    if let Some(hung_logs) = settings.hung_logs.clone() {
        let log = AuditLog::new(AUDIT_LINES_MAX, OnFull::Wait);
        serving_config.audit = Some(log.clone());
        let writer = drain_audit_log(env.clone(), config.name.clone(), log, hung_logs);
        env.spawn("audit log writer", writer);
    }
    if settings.alone {
        serving_config.peers.clear();
        serving_config.namesystem.alone = true;
    }
    while settings.must_roll_back.get() {
        match hadal_namenode::roll_back(env.clone(), config.clone()).await {
            Ok(_) => {
                settings.must_roll_back.set(false);
                return env.stop(0, "rolled back");
            }
            Err(_) => wait_ms(&env, 500).await,
        }
    }
    while images.is_behind(index) {
        match hadal_namenode::bootstrap_standby(env.clone(), &config, true).await {
            Ok(_) => {
                env.world().count("bootstraps of a replaced NameNode", 1);
                images.caught_up(index);
            }
            Err(BootstrapError::Run(error)) => return daemons::exit(&env, Err(error)),
            Err(_) => env.sleep_until(env.now().after_ms(500)).await,
        }
    }
    let run = async || {
        hadoop::run_namenode(env.clone(), serving_config.clone(), Default::default()).await
    };
    let result = daemons::run_or_format(&env, index, &config, run).await;
    daemons::exit(&env, result);
}

/// Stands in for the thread that writes NameNode `name`'s audit log.
async fn drain_audit_log(env: SimEnv, name: String, log: AuditLog, hung_logs: HungLogs) {
    let mut lines = AuditText::default();
    loop {
        wait_ms(&env, 100).await;
        if hung_logs.borrow().as_ref() != Some(&name) {
            log.take_now(&mut lines);
        }
    }
}

/// Runs a DataNode, picking a new random shard count at every startup.
async fn datanode(env: SimEnv, mut config: DatanodeConfig) {
    env.world().count("datanode starts", 1);
    if env.world().seed() % 4 == 3 && config.dirs == [PathBuf::from("/data")] {
        daemons::use_all_storage_types(&mut config);
    }
    config.shards = 1 + (env.random_u64() % u64::from(DATANODE_SHARDS)) as u16;
    env.world().count(
        "datanode starts with several shards",
        u64::from(config.shards > 1),
    );
    let result = hadoop::run_datanode(env.clone(), config, Default::default()).await;
    daemons::exit(&env, result);
}

impl Cluster {
    /// Adds and starts all nodes.
    pub(super) fn start(
        world: &Handle,
        rng: &mut Rng,
        namenodes: usize,
        settings: &Settings,
    ) -> Self {
        let datanodes = rng.range(settings.datanodes.0, settings.datanodes.1) as usize;
        let builder = settings.builder(namenodes).datanodes(datanodes);
        let nodes = builder.start(world);
        Self {
            journalnodes: nodes.journalnodes,
            namenodes: nodes.namenodes,
            datanodes: nodes.datanodes,
            admin: nodes.admin,
            auditor: world.add_caller("auditor", Role::Namenode),
        }
    }

    /// Returns the nodes that fault injection is allowed to crash.
    pub(super) fn daemons(&self) -> Vec<NodeId> {
        let mut all = self.journalnodes.clone();
        all.extend(&self.namenodes);
        all.extend(&self.datanodes);
        all
    }

    /// Creates a client on `node`.
    pub(super) fn dfs(&self, world: &Handle, node: NodeId) -> Dfs {
        let mut options = daemons::client_options(0..self.namenodes.len());
        options.packet_bytes = 16 << 10;
        options.write_window_bytes = 64 << 10;
        options.stream_timeout_ms = 20_000;
        // With only three or four DataNodes, a failed pipeline node often cannot be replaced, so
        // writes must continue without a replacement.
        options.replacement.best_effort = true;
        daemons::connect(&world.env_of(node), options)
    }

    /// Creates a client for the superuser.
    pub(super) fn admin_dfs(&self, world: &Handle) -> Dfs {
        self.dfs(world, self.admin)
    }

    /// Formats the status of every daemon for a violation message.
    pub(super) fn statuses(&self, world: &Handle) -> String {
        let status = |node| format!("{} {:?}", world.name(node), world.status(node));
        let all: Vec<String> = self.daemons().into_iter().map(status).collect();
        all.join(", ")
    }
}

/// Sleeps for `ms` milliseconds, as measured by the client machine's clock.
pub(super) async fn wait_ms(env: &SimEnv, ms: u64) {
    env.sleep_until(env.now().after_ms(ms)).await;
}
