//! Implements `hadal datanode`.

use crate::disk_host::{ProcessHost, may_start, warn_about_undone_exports};
use crate::write_buffers::{self, Directories};
use crate::{domain_socket, hadoop, http};
use anstream::println;
use anyhow::{Context, Result, bail};
use hadal_admission::ServiceAcls;
use hadal_blockpool::{ActorConfig, ScannerConfig};
use hadal_config::config::{Config, Datanode, DiskKind, Member};
use hadal_datanode::{DatanodeConfig, NamenodeList, NamenodePeer, RunError};
use hadal_launcher::data_dirs::data_dirs;
use hadal_launcher::descriptors::DescriptorBudget;
use hadal_launcher::pinning::{Candidates, default_shards};
use hadal_launcher::process::{
    Endpoints, SideShard, identity, load, resources, run_daemon, spawn_side_shard, transport,
};
use hadal_launcher::rack::datanode_rack;
use hadal_launcher::security::NodeSecurity;
use hadal_launcher::{NodeArgs, bind, groups, host_names, service_acls};
use hadal_proto::transfer::pause_timeout_ms;
use hadal_quic::TransportOptions;
use hadal_shard::{POOL_BYTES_MIN, ShardOptions, TmpfsBuffers};
use hadal_types::{DatanodeMemory, PARTITION_COUNT, Role};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use store_replica::StoreOptions;

/// Runs `hadal datanode -acceptVolume`. Each entry in `dirs` is either a data directory or one
/// nameservice's subdirectory within it.
pub fn accept_volumes(args: &NodeArgs, dirs: &[PathBuf]) -> Result<i32> {
    let config = load(args)?;
    let configured = &data_dirs(&config.datanode)?.0;
    let names = config.cluster.nameservice_views();
    for dir in dirs {
        let dir = std::path::absolute(dir)?;
        let mut empty = Vec::new();
        for configured in configured {
            for name in names.iter().map(|view| &view.nameservice) {
                let nameservice_dir = config.cluster.dir_of(name, configured);
                let matches_dir =
                    |configured: &Path| std::path::absolute(configured).is_ok_and(|it| it == dir);
                if matches_dir(configured) || matches_dir(&nameservice_dir) {
                    store_hdfs::privilege::check_dir(configured)?;
                    empty.push(nameservice_dir);
                }
            }
        }
        if empty.is_empty() {
            let configured: Vec<String> = configured
                .iter()
                .map(|dir| dir.display().to_string())
                .collect();
            bail!(
                "{} is not listed in datanode.dirs ({})",
                dir.display(),
                configured.join(", ")
            );
        }
        let accepted = empty.iter().map(|dir| hadal_datanode::accept_volume(dir));
        let (accepted, rejected): (Vec<_>, Vec<_>) = accepted.partition(Result::is_ok);
        // With several nameservices, the directory may still contain volumes for some of them, and
        // those volumes are rejected because they are not new. Fail only if every volume was
        // rejected.
        if let Some(Err(reason)) = rejected.into_iter().next().filter(|_| accepted.is_empty()) {
            return Err(anyhow::Error::msg(reason));
        }
        println!(
            "accepted {} as a new volume; the DataNode will create it at its next startup or `dfsadmin -reconfig`",
            dir.display()
        );
    }
    Ok(0)
}

/// Upper bound on the default shard count. This is enough for 100 Gbit/s, leaves the other CPUs to
/// the kernel's network and disk work, and bounds the ports that a firewall must open.
const DEFAULT_SHARDS_MAX: u16 = 16;

/// Returns the number of shards for a DataNode with this configuration. Shard k listens on the port
/// of `datanode.address` plus k.
///
/// # Errors
/// Fails if the shard count exceeds the number of block partitions or available ports.
pub fn datanode_shards(config: &Config) -> Result<u16> {
    let section = &config.datanode;
    let shards = match section.shards {
        0 => default_shards(
            config,
            &section.cpus,
            DEFAULT_SHARDS_MAX,
            PARTITION_COUNT as u16,
        ),
        shards => shards,
    };
    if usize::from(shards) > PARTITION_COUNT {
        bail!("datanode.shards = {shards}: the maximum is {PARTITION_COUNT}");
    }
    if section.address.port().checked_add(shards - 1).is_none() {
        bail!(
            "datanode.shards = {shards}: each shard needs its own port, and there are not enough ports above datanode.address = {}",
            section.address
        );
    }
    Ok(shards)
}

fn cpus(section: &Datanode, shards: u16) -> Result<Candidates> {
    match section.pin_shards && section.cpus.0.is_empty() {
        true => Candidates::any(shards),
        false => Candidates::listed("datanode", &section.cpus, shards),
    }
}

/// The smallest useful reserve of buffers for a volume: what one writer can have in flight.
const RESERVE_BYTES_MIN: usize = 4 << 20;

/// Returns `datanode.buffer_pool`, which includes the write buffers.
fn pool_bytes(config: &Config) -> usize {
    let section = &config.datanode;
    match section.buffer_pool.0 {
        0 => resources(config).pool_bytes(section.streams_max as usize),
        bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
    }
}

fn memory(config: &Config) -> DatanodeMemory {
    DatanodeMemory::new(config.memory.limit_bytes())
}

/// Returns the receive window of a QUIC stream. It cannot shrink later, so a small node starts with
/// one that a thousand writers can fill at once.
fn stream_window(config: &Config) -> usize {
    let largest = TransportOptions::default().stream_window as usize;
    (memory(config).windows / 2048).clamp(128 << 10, largest)
}

/// Divides a shard's part of `datanode.buffer_pool`. Returns the bytes that all disks share, and
/// those reserved for each disk.
fn buffer_bytes(config: &Config, shards: u16) -> (usize, usize) {
    let section = &config.datanode;
    let write_buffers = TmpfsBuffers::installed().map_or(0, TmpfsBuffers::capacity_bytes);
    let total = pool_bytes(config) - write_buffers;
    let total = (total / usize::from(shards)).max(total.min(POOL_BYTES_MIN / 2));
    // Keep the reserves small even with few disks, because each added disk gets one on top.
    let reserve = total / 2 / section.dirs.len().max(8);
    (total - reserve * section.dirs.len(), reserve)
}

fn actor_config(section: &Datanode) -> ActorConfig {
    ActorConfig {
        heartbeat_interval_ms: section.heartbeat_interval.0.max(1),
        report_interval_ms: section.report_interval.0.max(1),
        report_initial_delay_ms: section.report_initial_delay.0,
        delete_report_interval_ms: section.delete_report_interval.0,
        handshake_retry_ms: section.handshake_retry.0.max(1),
        digest_reports: section.digest_reports,
        ..ActorConfig::default()
    }
}

pub(crate) fn store_options(section: &Datanode) -> StoreOptions {
    StoreOptions {
        reserved_bytes: section.reserved.0.map(|it| it.0),
        // Enough for directory blocks, markers and a few slots.
        ballast_bytes: 4 << 20,
        capacity_bytes: match section.volume_capacity.0 {
            0 => u64::MAX,
            bytes => bytes,
        },
        small_bytes: u32::try_from(section.small_replica.0).unwrap_or(u32::MAX),
        rotational: match section.disk_kind {
            DiskKind::Auto => None,
            DiskKind::Rotational => Some(true),
            DiskKind::SolidState => Some(false),
        },
        ..StoreOptions::default()
    }
}

fn scanner_config(section: &Datanode) -> ScannerConfig {
    ScannerConfig {
        bytes_per_second: section.scan_rate.0,
        period_ms: section.scan_period.0,
        save_interval_ms: section.scan_cursor_interval.0,
        directory_interval_ms: section.directory_scan_interval.0,
        ..ScannerConfig::default()
    }
}

/// Validates and returns `datanode.background_share`.
fn background_percent(section: &Datanode) -> Result<u8> {
    let share = section.background_share;
    let percent = u8::try_from(share).ok();
    percent
        .filter(|percent| (1..=100).contains(percent))
        .with_context(|| {
            format!("datanode.background_share = {share}: must be a percentage from 1 to 100")
        })
}

fn peers(config: &Config) -> Vec<NamenodePeer> {
    let peer = |member: &Member| NamenodePeer {
        name: member.id.clone(),
        address: member.address.clone(),
    };
    config.cluster.namenodes.iter().map(peer).collect()
}

/// Returns a function that reloads a nameservice's NameNode list. The set of `served` nameservices
/// cannot change at runtime, because each one has state on every thread.
fn namenode_list(args: NodeArgs, served: Vec<String>) -> NamenodeList {
    async fn list(
        args: NodeArgs,
        served: Vec<String>,
        nameservice: String,
    ) -> Result<Vec<NamenodePeer>, String> {
        let config = hadal_launcher::process::reload(&args).await;
        let config = config.map_err(|error| format!("{error:#}"))?;
        let all = config.nameservice_views();
        // With a single nameservice, skip the name comparison, because the nameservice may have
        // been given a name since startup.
        if let ([only], [_]) = (&all[..], &served[..]) {
            return Ok(peers(only));
        }
        let mut names = all.iter().map(|view| &view.cluster.nameservice);
        if let Some(new) = names.find(|name| !served.contains(name)) {
            return Err(format!(
                "nameservice {new} is new: restart this DataNode to start serving it"
            ));
        }
        let matching = all
            .iter()
            .find(|view| view.cluster.nameservice == nameservice);
        matching.map(peers).ok_or_else(|| {
            format!(
                "nameservice {nameservice} is no longer in the configuration: restart this DataNode to stop serving it"
            )
        })
    }
    Rc::new(move |nameservice| Box::pin(list(args.clone(), served.clone(), nameservice)))
}

/// Builds the DataNode's settings for one nameservice. `view` is that nameservice's view of
/// `config`.
fn settings(
    config: &Config,
    view: &Config,
    id: &str,
    shards: u16,
    acls: &ServiceAcls,
) -> Result<DatanodeConfig> {
    let section = &config.datanode;
    let nameservice = &view.cluster.nameservice;
    let nameservice_dir_of = |dir: &PathBuf| config.cluster.dir_of(nameservice, dir);
    let state_dir = Some(&section.state_dir).filter(|dir| !dir.as_os_str().is_empty());
    let scanner = scanner_config(section);
    // The configured scan rate is per disk, so divide it among the nameservices that share the
    // disk.
    let nameservices = 1 + config.cluster.nameservices.len() as u64;
    let (dirs, storage_types) = data_dirs(section)?;
    Ok(DatanodeConfig {
        name: id.to_owned(),
        nameservice: nameservice.clone(),
        dirs: dirs.iter().map(nameservice_dir_of).collect(),
        storage_types,
        state_dir: state_dir.map(nameservice_dir_of),
        volume_buffer_bytes: (buffer_bytes(config, shards).1 / nameservices as usize)
            .max(RESERVE_BYTES_MIN),
        address: section.address.clone(),
        host_name: host_names::for_datanode(section)?,
        shards,
        http_address: Some(section.http.clone()),
        rack: datanode_rack(config)?,
        namenodes: peers(view),
        actor: actor_config(section),
        store: store_options(section),
        scanner: ScannerConfig {
            bytes_per_second: scanner.bytes_per_second.div_ceil(nameservices),
            ..scanner
        },
        failed_volumes_tolerated: section.failed_volumes_tolerated,
        disk_timeout_ms: section.disk_timeout.0,
        peer_check_interval_ms: section.peer_check_interval.0,
        stream_timeout_ms: section.stream_timeout.0.max(1),
        streams_max: section.streams_max,
        stream_memory_bytes: memory(config).streams,
        window_memory_bytes: memory(config).windows,
        // At most half of this is in the pool for longer than a disk operation.
        buffer_memory_bytes: (memory(config).buffers / 2)
            .min(pool_bytes(config).saturating_mul(3) / 2),
        stream_window: stream_window(config),
        restart_replica_expiration_ms: section.restart_replica_expiration.0,
        slow_write_ms: section.slow_write.0,
        balance_bytes_per_s: section.balance_bandwidth.0,
        background_percent: background_percent(section)?,
        balance_moves_max: section.balance_moves_max,
        block_tokens: config.cluster.block_tokens,
        service_acls: acls.clone(),
        software: env!("CARGO_PKG_VERSION").into(),
    })
}

/// Fails if the DataNode would reject its settings, or could not determine its rack.
pub fn check_settings(config: &Config, id: &str) -> Result<()> {
    let shards = datanode_shards(config)?;
    cpus(&config.datanode, shards)?;
    Directories::of(config)?;
    let settings = settings(config, config, id, shards, &ServiceAcls::default())?;
    Ok(hadal_datanode::check(&settings)?)
}

/// Runs `hadal datanode`.
pub fn datanode(args: &NodeArgs) -> Result<i32> {
    let config = load(args)?;
    if !may_start(&config)? {
        return Ok(hadal_datanode::EXIT_REFUSED);
    }
    warn_about_undone_exports(&config)?;
    let id = args
        .id
        .clone()
        .context("specify the DataNode's ID with --id")?;
    let section = &config.datanode;
    let shards = datanode_shards(&config)?;
    let pins = cpus(section, shards)?.claim();
    let identity = identity(&config, Role::Datanode, &id)?;
    let dirs = data_dirs(section)?.0;
    for dir in dirs
        .iter()
        .chain(&config.import.datanode_dirs)
        .chain([&section.state_dir])
    {
        hadal_shard::register_disk(dir);
    }
    write_buffers::set_up(&config, &id, pool_bytes(&config) / 4)?;
    let cluster = config.cluster.clone();
    let acls = service_acls::start(&config, move |user| groups::read_now(&cluster, user))?;
    let settings: Result<Vec<DatanodeConfig>> = config
        .nameservice_views()
        .iter()
        .map(|view| settings(&config, view, &id, shards, &acls))
        .collect();
    let mut settings = settings?;
    for nameservice in &mut settings {
        nameservice.streams_max = DescriptorBudget::of(&config, Role::Datanode).streams;
    }
    let served = settings.iter().map(|it| it.nameservice.clone()).collect();
    let namenodes = namenode_list(args.clone(), served);
    let local_reads = section.local_reads;
    let buffers = buffer_bytes(&config, shards).0;
    let options = |shard: u16, name: String| ShardOptions {
        pin: pins.of(shard),
        ..ShardOptions::new(name).buffer_pool_bytes(buffers)
    };
    let transport = TransportOptions {
        pause_timeout_ms: pause_timeout_ms(section.stream_timeout.0),
        // Leave it to `streams_max` to refuse a block stream, so that the client gets an error.
        concurrent_streams: section
            .streams_max
            .saturating_add(config.cluster.user_streams),
        stream_window: stream_window(&config) as u32,
        // Streams that wait for memory must not fill the connection's window, or those that have
        // memory could not finish their frames.
        user_window: memory(&config).windows.clamp(64 << 20, 512 << 20) as u32,
        ..transport(&config.cluster)
    };
    let bind = bind::datanode_bind_address(&config);
    bind::warn_if_widened(&section.address, section.bind_host, bind);
    let endpoints = Endpoints::new(&section.address, bind, identity, transport);
    let (first, others) = hadal_datanode::federated_shards(settings);
    let first = first.with_host(ProcessHost::new(args, &config)?);
    let activity = Arc::new(first.activity());
    let flushes: hadal_console::FlushSource = Arc::new(first.flushes());
    let meters = first.local_read_meters();
    let security = NodeSecurity {
        service_acls: acls,
        ..NodeSecurity::for_datanode(&config)
    };
    let mut front_ends = hadoop::datanode_front_ends(&config, shards, &security)?.into_iter();
    let mut next_front_end = || front_ends.next().unwrap_or_else(|| Box::new(drop));
    let first_front_end = next_front_end();
    let mut side_shards: Vec<SideShard> = Vec::new();
    for other in others {
        let (shard, endpoints) = (other.index(), endpoints.clone());
        let front_end = next_front_end();
        side_shards.push(spawn_side_shard(
            options(shard, format!("{id}/{shard}")),
            move || endpoints.listening(shard),
            move |env| other.run_with(env, front_end),
        )?);
    }
    run_daemon(
        options(0, id.clone()),
        &endpoints.identity,
        || endpoints.listening(0),
        first.before_exit(),
        |env| async {
            service_acls::handle_hangups(&env, &security.service_acls)?;
            http::start_for_datanode(
                &config,
                &id,
                &endpoints.identity,
                activity,
                flushes,
                meters,
                &security,
            )?;
            let local = if local_reads {
                domain_socket::open(&env)
            } else {
                None
            };
            Ok(first
                .run_with(env, Some(namenodes), local, first_front_end)
                .await?)
        },
    )
    .or_else(|error| match error.downcast_ref() {
        Some(RunError::NotAdmitted(reason)) => {
            tracing::error!("{reason}");
            Ok(hadal_datanode::EXIT_REFUSED)
        }
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulated clusters use each crate's defaults, while real clusters use the configuration
    /// defaults. The two sets must match.
    #[test]
    fn config_defaults_match_crate_defaults() {
        let section = Datanode::default();
        assert_eq!(actor_config(&section), ActorConfig::default());
        assert_eq!(scanner_config(&section), ScannerConfig::default());
    }
}
