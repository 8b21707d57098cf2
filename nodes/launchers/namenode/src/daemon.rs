//! Implements `hadal namenode`: builds the NameNode's settings and starts its threads.

use crate::hadoop::NamenodeFrontEnd;
use crate::{audit, client_racks, hadoop, helpers, hosts, http, kms, listed_names, proxy_users};
use anyhow::{Result, bail};
use hadal_admission::ServiceAcls;
use hadal_blocks::{BlockConfig, PlacementPolicy};
use hadal_config::Size;
use hadal_config::config::{AdminPorts, Config, Member, Placement};
use hadal_env::{LookupPool, Net};
use hadal_launcher::pinning::{Candidates, Pins, default_shards};
use hadal_launcher::process::{
    DISKLESS_POOL_BYTES, Endpoints, SideShard, identity, load_for_namenode, member,
    reload_on_hangup, run_daemon, spawn_side_shard,
};
use hadal_launcher::security::NodeSecurity;
use hadal_launcher::{NodeArgs, bind, groups, service_acls};
use hadal_namenode::{
    Arrival, ContextLimits, HaSettings, JournalKeeper, JournalnodePeer, LeaseKeeper, MemoryUse,
    NamenodeConfig, Refreshes, Start, StartFrontEnd, Threads, ViewBorrower,
};
use hadal_namesystem::{CheckpointConfig, NamesystemConfig, TokenConfig};
use hadal_proto::key::stored_name;
use hadal_proto::xattr::{XATTR_SIZE_MAX, XATTRS_MAX};
use hadal_quic::{LaneSocket, QuicNet};
use hadal_shard::{ShardEnv, ShardOptions};
use hadal_types::{NamenodeMemory, Role};
use std::cell::RefCell;
use std::num::NonZeroU8;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

fn journalnode_peers(config: &Config) -> Vec<JournalnodePeer> {
    let peer = |member: &Member| JournalnodePeer {
        name: member.id.clone(),
        address: member.address.clone(),
    };
    config.cluster.journalnodes.iter().map(peer).collect()
}

fn namenode_peers(config: &Config, id: &str) -> Vec<hadal_namenode::NamenodePeer> {
    let others = config.cluster.namenodes.iter();
    let others = others.filter(|member| member.id != id);
    let peer = |member: &Member| hadal_namenode::NamenodePeer {
        name: member.id.clone(),
        address: member.address.clone(),
    };
    others.map(peer).collect()
}

/// Returns the shared edits directory, if one is configured. A fencing command is required because
/// a directory, unlike JournalNodes, cannot reject a deposed writer.
fn shared_edits_dir(config: &Config) -> Result<Option<PathBuf>> {
    let dir = &config.cluster.shared_edits_dir;
    if dir.as_os_str().is_empty() {
        return Ok(None);
    }
    let display_path = dir.display();
    if !config.cluster.journalnodes.is_empty() {
        bail!(
            "cluster.shared_edits_dir = {display_path} and cluster.journalnodes are both set, but edits can only be stored in one place. Remove one of these settings"
        );
    }
    if config.fence.command.is_empty() {
        bail!(
            "cluster.shared_edits_dir = {display_path} needs a fencing method, because nothing else stops a deposed NameNode from writing to the directory. Set fence.command"
        );
    }
    if config.ha.automatic {
        bail!(
            "cluster.shared_edits_dir = {display_path} conflicts with ha.automatic = true: a shared directory only supports manual failover with `haadmin'. Set ha.automatic = false"
        );
    }
    Ok(Some(dir.clone()))
}

/// Returns an ID that identifies this host until it reboots, even from inside a container. Returns
/// an empty string if the kernel does not provide one.
fn boot_id() -> String {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    id.unwrap_or_default().trim().to_owned()
}

/// The memory for a replica report that waits for its edit.
const QUEUED_REPORT_BYTES: usize = 256;
/// The minimum lifetime of a block token (HDFS: `dfs.block.access.token.lifetime`).
const TOKEN_LIFETIME_MS: u64 = 10 * 3_600_000;

fn block_config(config: &Config) -> BlockConfig {
    let section = &config.namenode;
    BlockConfig {
        min_replication: section.min_replication,
        min_write_replicas: section.min_write_replicas,
        maintenance_min_replication: section.maintenance_min_replication,
        max_replication: section.max_replication,
        heartbeat_interval_ms: config.datanode.heartbeat_interval.0,
        stale_interval_ms: section.stale_interval.0,
        dead_interval_ms: section.dead_interval.0,
        restart_timeout_ms: section.datanode_restart_timeout.0,
        replication_interval_ms: section.replication_interval.0,
        pending_timeout_ms: section.pending_timeout.0,
        parity_check_delay_ms: section.parity_check_delay.0,
        keep_rack_tolerance: section.keep_rack_tolerance,
        placement: match section.placement {
            Placement::AvailabilityZones => PlacementPolicy::AvailabilityZones,
            Placement::Racks => PlacementPolicy::Racks,
            Placement::RackFaultTolerant => PlacementPolicy::RackFaultTolerant,
        },
        salvage_open_files: section.salvage_open_files,
        max_transfers: section.max_transfers,
        max_transfers_hard: section.max_transfers.saturating_mul(2),
        move_reserve_percent: section.move_reserve_percent,
        report_slots: section.report_slots,
        queued_reports_max: section.max_queued_reports,
        safe_mode_threshold: section.safe_mode_threshold,
        safe_mode_min_datanodes: section.safe_mode_min_datanodes,
        safe_mode_extension_ms: section.safe_mode_extension.0,
        ..BlockConfig::default()
    }
}

/// Normalizes an entry in `namenode.protected_directories`.
fn protected_directory(path: &str) -> Result<String> {
    let has_dots = path.split('/').any(|name| matches!(name, "." | ".."));
    if !path.starts_with('/') || path.starts_with("/.reserved/") || has_dots {
        bail!("namenode.protected_directories: `{path}' is not a plain absolute path");
    }
    let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
    Ok(format!("/{}", stored_name(&names.join("/"))))
}

/// Checks a setting in the `namenode` section against its hard limit.
fn at_most(key: &str, value: u64, limit: usize) -> Result<usize> {
    match usize::try_from(value) {
        Ok(value) if value <= limit => Ok(value),
        _ => bail!("namenode.{key}: {value} exceeds the maximum of {limit}"),
    }
}

fn positive(name: &str, value: u32) -> Result<usize> {
    if value == 0 {
        bail!("namenode.{name} is 0, but must be at least 1");
    }
    Ok(value as usize)
}

fn namesystem_config(config: &Config) -> Result<NamesystemConfig> {
    let section = &config.namenode;
    let protected = section.protected_directories.iter();
    let protected = protected.map(|path| protected_directory(path));
    let waiting_calls = positive("max_waiting_calls", section.max_waiting_calls)?;
    if !(1..=2).contains(&section.min_write_replicas) {
        bail!(
            "namenode.min_write_replicas is {}, but must be 1 or 2; to require more replicas of a closed file, raise namenode.min_replication",
            section.min_write_replicas
        );
    }
    let max_block_size = store_replica::StoreOptions::default().block_bytes_max;
    let (block_size, min) = (section.block_size, Size(section.min_block_size.0.max(1)));
    if !(min.0..=max_block_size).contains(&block_size.0) {
        bail!(
            "namenode.block_size is {block_size}, but must be between namenode.min_block_size ({min}) and {}, the largest block that a DataNode stores",
            Size(max_block_size)
        );
    }
    Ok(NamesystemConfig {
        protected_directories: protected.collect::<Result<_>>()?,
        service_users: section.service_users.iter().cloned().collect(),
        protect_subdirectories: section.protect_subdirectories,
        kerberos: config.security.kerberos,
        key_provider_uri: config.kms.uri.clone(),
        max_access_keys_per_user: config.security.max_access_keys_per_user as usize,
        keep_restored_access_keys: Some(config.security.keep_restored_access_keys),
        tokens: TokenConfig {
            placeholders: config.security.placeholder_tokens,
            renew_interval_ms: config.security.token_renew_interval.0,
            max_lifetime_ms: config.security.token_max_lifetime.0,
            key_interval_ms: config.security.token_key_interval.0,
            max_per_user: config.security.max_tokens_per_user as usize,
            max_total: config.security.max_tokens as usize,
        },
        access_time_precision_ms: section.access_time_precision.0,
        grace_period_ms: section.grace_period.0,
        trash_interval_ms: section.trash_interval.0.map(|interval| interval.0),
        trash_checkpoint_ms: section.trash_checkpoint_interval.0,
        listing_limit: section.listing_limit,
        alone: config.cluster.namenodes.len() == 1,
        superuser: config.cluster.superuser.clone(),
        supergroup: config.cluster.supergroup.clone(),
        block_tokens: config.cluster.block_tokens,
        permissions_enabled: section.permissions_enabled,
        posix_acl_inheritance: section.posix_acl_inheritance,
        max_component_length: section.max_component_length as usize,
        max_directory_items: section.max_directory_items as usize,
        max_xattrs_per_inode: at_most(
            "max_xattrs_per_inode",
            section.max_xattrs_per_inode.into(),
            XATTRS_MAX,
        )?,
        max_xattr_size: at_most("max_xattr_size", section.max_xattr_size.0, XATTR_SIZE_MAX)?,
        lease_soft_limit_ms: section.lease_soft_limit.0,
        lease_hard_limit_ms: section.lease_hard_limit.0,
        upload_expiry_ms: section.upload_expiry.0,
        max_uploads_per_user: section.max_uploads_per_user,
        max_staging_memory_per_user: section.max_staging_memory_per_user.0 as usize,
        retry_cache_ms: section.retry_cache.0,
        retry_cache_max: positive("retry_cache_entries", section.retry_cache_entries)?,
        max_blocks_per_file: positive("max_blocks_per_file", section.max_blocks_per_file)?,
        awaiting_commit_max: waiting_calls,
        standby_reads_max: waiting_calls,
        min_block_size: section.min_block_size.0,
        max_block_size,
        min_replication: section.min_replication,
        max_replication: section.max_replication,
        block_size: section.block_size.0,
        bytes_per_checksum: u32::try_from(section.bytes_per_checksum.0).unwrap_or(u32::MAX),
        packet_size: u32::try_from(section.packet_size.0).unwrap_or(u32::MAX),
        replication: section.replication,
        ..NamesystemConfig::default()
    })
}

fn starts_as_observer(config: &Config, id: &str) -> Result<bool> {
    let (observers, own) = (&config.ha.observers, &config.cluster.namenodes);
    let known: Vec<_> = config.cluster.all_namenodes().map(|it| &it.id).collect();
    if let Some(unknown) = observers.iter().find(|it| !known.contains(it)) {
        bail!(
            "ha.observers lists {unknown}, which is not a NameNode: use IDs from cluster.namenodes"
        );
    }
    let is_observer = observers.iter().any(|it| it == id);
    if is_observer && own.iter().all(|it| observers.contains(&it.id)) {
        bail!(
            "ha.observers lists every NameNode, so none could become active: remove at least one"
        );
    }
    Ok(is_observer)
}

/// Builds the settings of NameNode `id`.
pub fn namenode_config(config: &Config, id: &str) -> Result<NamenodeConfig> {
    let section = &config.namenode;
    let shared_edits_dir = shared_edits_dir(config)?;
    if config.cluster.journalnodes.is_empty() && shared_edits_dir.is_none() {
        bail!(
            "cluster.journalnodes is empty: list the cluster's JournalNodes in the configuration"
        );
    }
    for AdminPorts { namenode, .. } in &config.hadoop.admin_ports {
        if config.cluster.all_namenodes().all(|it| it.id != *namenode) {
            tracing::warn!("hadoop.admin_ports: `{namenode}' is not in cluster.namenodes");
        }
    }
    let (groups, refresh_groups) = groups::lookup(&config.cluster)?;
    // Start watching the files before reading them, so that no change is missed.
    let hosts_changed = hosts::changes([
        &section.hosts,
        &section.hosts_exclude,
        &section.hosts_maintenance,
    ]);
    let hosts = hosts::lookup(
        &section.hosts,
        &section.hosts_exclude,
        &section.hosts_maintenance,
    )?;
    let (hosts, hosts_changed) = listed_names::resolving(hosts, hosts_changed);
    let memory = memory(config);
    Ok(NamenodeConfig {
        name: id.to_owned(),
        dir: section.dir.clone(),
        journalnodes: journalnode_peers(config),
        shared_edits_dir,
        boot_id: boot_id(),
        availability_zone: None,
        peers: namenode_peers(config, id),
        ha: HaSettings {
            automatic: config.ha.automatic,
            lease_ttl_ms: u32::try_from(config.ha.lease_ttl.0).unwrap_or(u32::MAX),
            renew_interval_ms: config.ha.renew_interval.0,
            not_become_active_in_safe_mode: config.ha.not_become_active_in_safe_mode,
            starts_as_observer: starts_as_observer(config, id)?,
        },
        namesystem: namesystem_config(config)?.within(memory),
        blocks: BlockConfig {
            // Only a standby queues reports, and it has no uncommitted edits and few calls.
            queued_reports_max: section
                .max_queued_reports
                .min((memory.edits + memory.calls) / QUEUED_REPORT_BYTES),
            ..block_config(config)
        },
        kms: Default::default(),
        token_life_ms: config.cluster.block_tokens.then_some(TOKEN_LIFETIME_MS),
        groups,
        group_threads: LookupPool::new("groups"),
        proxy_users: Arc::default(),
        service_acls: ServiceAcls::default(),
        login_problem: Arc::new(|| None),
        notice_port: None,
        is_http_crowded: hadal_http::Server::is_crowded,
        refreshes: Refreshes {
            policies: None,
            groups: Some(refresh_groups),
            hosts_changed,
        },
        hosts,
        batches_in_flight: section.batches_in_flight.max(1),
        software: env!("CARGO_PKG_VERSION").into(),
        memory: Arc::new(move || memory_use(memory.limit as u64)),
        images_retained: section.images_retained.max(1),
        extra_edits_retained: section.extra_edits_retained,
        checkpoint: CheckpointConfig {
            enabled: section.standby_checkpoints,
            txns: section.checkpoint_txns.max(1),
            period_ms: section.checkpoint_period.0,
            check_ms: section.checkpoint_check_period.0,
            ..CheckpointConfig::default()
        },
        image_bytes_per_second: section.image_transfer_rate.0,
        log_dir: config.audit.dir.clone(),
        audit: None,
        helpers: None,
        caller_contexts: ContextLimits::new(&config.audit),
        slow_call_ms: section.slow_call.0,
    })
}

fn shards(config: &Config) -> u16 {
    match config.namenode.shards {
        0 => default_shards(
            config,
            &config.namenode.cpus,
            DEFAULT_SHARDS_MAX,
            SHARDS_MAX,
        ),
        shards => shards,
    }
}

/// Validates `namenode.cpus`.
pub fn cpus(config: &Config) -> Result<Candidates> {
    Candidates::listed(
        "namenode",
        &config.namenode.cpus,
        shards(config).min(SHARDS_MAX),
    )
}

/// Divides the NameNode's memory limit.
pub(crate) fn memory(config: &Config) -> NamenodeMemory {
    NamenodeMemory::new(config.memory.limit_bytes(), shards(config))
}

fn memory_use(limit: u64) -> Option<MemoryUse> {
    // The kernel can drop the pages of the executable, and other processes share them.
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let value = status.lines().find_map(|it| it.strip_prefix("RssAnon:"))?;
    let resident = value.split_whitespace().next()?.parse::<u64>().ok()? << 10;
    let allowed = limit.saturating_sub(resident);
    let on_host = hadal_env::available_memory();
    Some(MemoryUse {
        resident,
        available: on_host.map_or(allowed, |it| it.min(allowed)),
    })
}

/// Maximum number of threads that accept client and DataNode connections.
const NETWORK_SHARDS_MAX: u8 = 15;
const SHARDS_MAX: u16 = NETWORK_SHARDS_MAX as u16 + 1;
/// Upper bound on the default shard count. The namespace runs on a single thread, and this many
/// shards are enough to saturate that thread.
const DEFAULT_SHARDS_MAX: u16 = 8;
/// Maximum number of streams queued for the namespace shard.
const ARRIVALS_MAX: usize = 1024;

type Arrivals = async_channel::Receiver<Arrival<<QuicNet as Net>::Conn>>;

fn on_shard(front_end: NamenodeFrontEnd, env: &ShardEnv<QuicNet>) -> StartFrontEnd {
    let env = env.clone();
    Box::new(move |calls| front_end(env, calls))
}

/// Starts a network shard for each of the lanes, which share one port.
fn start_network_shards(
    name: &str,
    lanes: Vec<LaneSocket>,
    pins: &Pins,
    front_ends: &mut Vec<NamenodeFrontEnd>,
) -> Result<(Vec<SideShard>, Arrivals)> {
    let (sender, arrivals) = async_channel::bounded(ARRIVALS_MAX);
    let mut running = Vec::new();
    for (shard, lane) in (1..).zip(lanes) {
        let options = ShardOptions {
            pin: pins.of(shard),
            ..ShardOptions::new(format!("{name} net{shard}")).buffer_pool_bytes(DISKLESS_POOL_BYTES)
        };
        let (endpoint, to) = (move || Ok(lane.listen()?), sender.clone());
        let front_end = front_ends.pop();
        let receive = move |env| {
            let front_end = front_end.map(|front_end| on_shard(front_end, &env));
            hadal_namenode::receive(env, shard, to, front_end)
        };
        running.push(spawn_side_shard(options, endpoint, receive)?);
    }
    Ok((running, arrivals))
}

/// A dedicated thread for one NameNode component, with its own connections.
struct ComponentThread {
    name: String,
    endpoints: Endpoints,
    running: Rc<RefCell<Vec<SideShard>>>,
}

impl ComponentThread {
    /// Returns a function that starts the thread once the component has been created.
    fn start<Keeper: Send + 'static, F: Future<Output = ()> + 'static>(
        self,
        run: impl FnOnce(Keeper, ShardEnv<QuicNet>) -> F + Send + 'static,
    ) -> Start<Keeper> {
        Box::new(move |keeper| {
            let options = ShardOptions::new(self.name).buffer_pool_bytes(DISKLESS_POOL_BYTES);
            let endpoint = move || self.endpoints.dialing();
            let started = spawn_side_shard(options, endpoint, move |env| run(keeper, env));
            let started = started.map_err(|error| format!("{error:#}"))?;
            self.running.borrow_mut().push(started);
            Ok(())
        })
    }
}

/// Runs `hadal namenode`.
pub fn namenode(args: &NodeArgs) -> Result<i32> {
    let config = load_for_namenode(args)?;
    let Some(_admission) = hadal_launcher::import::admit(&config, hadal_migration::Role::NameNode)?
    else {
        return Ok(hadal_namenode::EXIT_REFUSED);
    };
    let member = member(&config.cluster.namenodes, args.id.as_deref(), "namenode")?;
    let mut settings = namenode_config(&config, &member.id)?;
    let identity = identity(&config, Role::Namenode, &member.id)?;
    let groups = Arc::clone(&settings.groups);
    let acl_groups = Arc::clone(&groups);
    settings.service_acls = service_acls::start(&config, move |user| acl_groups(user))?;
    settings.availability_zone = hadal_launcher::rack::host_zone(&config);
    let client_racks = client_racks::start(&config)?;
    settings.blocks.client_racks = client_racks.clone();
    settings.proxy_users = proxy_users::reloadable(&config, args);
    // The audit writer is created first so that it outlives the NameNode and can write the final
    // lines.
    let audit = audit::start(&config.audit, &member.id)?;
    settings.audit = audit.as_ref().map(|writer| writer.log.clone());
    let endpoints = bind::member_endpoints(&config, member, config.namenode.bind_host, identity);
    let (shards, pins) = (shards(&config), cpus(&config)?.claim());
    let extra_shards = u8::try_from(shards.saturating_sub(1))
        .unwrap_or(u8::MAX)
        .min(NETWORK_SHARDS_MAX);
    let security = NodeSecurity {
        service_acls: settings.service_acls.clone(),
        ..NodeSecurity::for_namenode(&config, member, settings.audit.clone())?
    };
    settings.login_problem = Arc::new(security.watch()?);
    settings.refreshes.policies = crate::ranger::start(&config, member)?;
    settings.kms = kms::for_namenode(&config, member)?;
    let mut front_ends = hadoop::namenode_front_ends(
        &config,
        member,
        &endpoints.identity,
        groups,
        extra_shards.max(1).into(),
        &security,
    )?;
    let count = NonZeroU8::new(extra_shards).unwrap_or(NonZeroU8::MIN);
    let sockets = if settings.needs_lease() {
        let (notices, sockets) = endpoints.bind_lanes_with_notices(count, &member.address)?;
        settings.notice_port = notices.map(|it| Arc::new(it) as _);
        sockets
    } else {
        endpoints.bind_lanes(count)?
    };
    let mut lanes = endpoints.lanes(sockets)?;
    let (network, arrivals, own_lane) = if extra_shards == 0 {
        (Vec::new(), None, lanes.pop())
    } else {
        settings.helpers = Some(helpers::start(&member.id, usize::from(shards))?);
        let (running, arrivals) = start_network_shards(&member.id, lanes, &pins, &mut front_ends)?;
        (running, Some(arrivals), None)
    };
    let make_endpoint = || match own_lane {
        Some(lane) => Ok(lane.listen()?),
        None => endpoints.dialing(),
    };
    // These threads outlive the NameNode.
    let keepers = Rc::new(RefCell::new(Vec::new()));
    let thread = |name: &str| ComponentThread {
        name: format!("{} {name}", member.id),
        endpoints: endpoints.clone(),
        running: Rc::clone(&keepers),
    };
    let lease = thread("lease").start(|keeper: LeaseKeeper, env| {
        let is_closed = crate::probes::port_check(&env);
        keeper.run(env, is_closed)
    });
    let journal = thread("journal").start(|keeper: JournalKeeper, env| keeper.run(env));
    let (views, view_requests) = ViewBorrower::channel();
    let mut threads = Threads {
        // A single NameNode has no lease to renew.
        lease: (!settings.peers.is_empty()).then_some(lease),
        journal: arrivals.is_some().then_some(journal),
        arrivals: arrivals.clone(),
        views: Some(view_requests),
        ..Threads::default()
    };
    hadal_shard::register_disk(&config.namenode.dir);
    hadal_shard::register_disk(&config.cluster.shared_edits_dir);
    let shard = ShardOptions {
        pin: pins.of(0),
        ..ShardOptions::new(&member.id)
    };
    let node_identity = &endpoints.identity;
    let result = run_daemon(
        shard,
        node_identity,
        make_endpoint,
        threads.stop.clone().before_exit(),
        |env| async {
            service_acls::handle_hangups(&env, &settings.service_acls)?;
            reload_on_hangup(&env, &settings.proxy_users)?;
            http::start_for_namenode(
                &config,
                member,
                &endpoints.identity,
                &security,
                views,
                client_racks,
            )?;
            // If there are no network shards, one front end is left over and runs on this shard.
            threads.front_end = front_ends.pop().map(|front_end| on_shard(front_end, &env));
            Ok(hadal_namenode::run_with(env, settings, threads).await?)
        },
    );
    drop(network);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulated clusters use each crate's defaults, while real clusters use the configuration
    /// defaults. The two sets must match.
    #[test]
    fn config_defaults_match_crate_defaults() {
        let config = Config::default();
        assert_eq!(block_config(&config), BlockConfig::default());
        assert_eq!(
            namesystem_config(&config).unwrap(),
            NamesystemConfig::default()
        );
    }

    #[test]
    fn writes_need_one_or_two_replicas() {
        for (replicas, is_valid) in [(0, false), (1, true), (2, true), (3, false)] {
            let mut config = Config::default();
            config.namenode.min_write_replicas = replicas;
            assert_eq!(namesystem_config(&config).is_ok(), is_valid);
            assert_eq!(block_config(&config).min_write_replicas, replicas);
        }
    }

    #[test]
    fn default_block_size_must_be_writable() {
        let check = |min, size| {
            let mut config = Config::default();
            config.namenode.min_block_size = Size(min);
            config.namenode.block_size = Size(size);
            namesystem_config(&config).map_err(|error| error.to_string())
        };
        assert!(check(512, 512).is_ok() && check(512, 16 << 30).is_ok());
        for (min, size) in [
            (0, 0),
            (512, 511),
            (512, (16 << 30) + 1),
            (32 << 30, 32 << 30),
        ] {
            assert!(
                check(min, size)
                    .unwrap_err()
                    .contains("namenode.block_size")
            );
        }
    }
}
