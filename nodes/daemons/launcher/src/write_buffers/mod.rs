//! Decides where a DataNode keeps its write buffers, and drains them after a crash.

mod dev;

pub use dev::DevBuffers;

use crate::NodeArgs;
use crate::data_dirs::data_dirs;
use crate::datanode::store_options;
use crate::disk_host::may_start;
use crate::process::load;
use anyhow::{Result, bail, ensure};
use futures_util::future::join_all;
use hadal_config::Config;
use hadal_env::{Disk, IoWatch, WatchedDisk, within};
use hadal_shard::{ShardClock, ShardDisk, ShardOptions, TmpfsBuffers, run_on_this_thread};
use hadal_types::FormatRange;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use store_replica::{
    DiskSpace, ReplicaStore, StoreIdentity, StoreOptions, VolumeSpec, read_identity,
};

/// Lets a supervisor offer a directory. Unlike a setting's variable, it does not override the
/// configuration file, and older versions ignore it.
pub const DIR_VARIABLE: &str = "HADAL_WRITE_BUFFER_DIR";
/// The value of [`DIR_VARIABLE`] in the packaged systemd unit.
pub const PACKAGED_DIR: &str = "/run/hadal/write-buffers";
/// The limit for a DataNode of a development cluster, in bytes.
const DEV_BYTES: usize = 32 << 20;
/// How long a failed drain may take to write its log and exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The directories that `datanode.write_buffer_dir` stands for.
pub struct Directories {
    /// Where a DataNode with this process's environment creates its buffers, if anywhere.
    pub chosen: Option<PathBuf>,
    /// Where leftovers can be, including those from before the setting was changed from `auto`.
    pub searched: Vec<PathBuf>,
    dev: Option<DevBuffers>,
}

impl Directories {
    /// # Errors
    /// Fails if the setting is invalid.
    pub fn of(config: &Config) -> Result<Self> {
        let dev = hadal_config::dev_dir::of(config).and_then(|it| DevBuffers::of(it).ok());
        let offered = match &dev {
            Some(dev) => Some(dev.dir.clone()),
            None => std::env::var_os(DIR_VARIABLE)
                .map(PathBuf::from)
                .filter(|it| it.is_absolute()),
        };
        let chosen = match config.datanode.write_buffer_dir.as_str() {
            "auto" => offered.clone(),
            "off" | "" => None,
            dir if dir.starts_with('/') => Some(PathBuf::from(dir)),
            other => bail!(
                "datanode.write_buffer_dir = {other}: must be `auto', `off' or an absolute path"
            ),
        };
        let packaged = dev.is_none().then(|| PathBuf::from(PACKAGED_DIR));
        let searched = [chosen.clone(), offered, packaged]
            .into_iter()
            .flatten()
            .collect();
        Ok(Self {
            chosen,
            searched,
            dev,
        })
    }

    fn allocate(
        &self,
        buffers: &mut TmpfsBuffers,
        dir: &Path,
        id: &str,
        mut bytes: usize,
    ) -> Result<()> {
        if let Some(dev) = self.dev.as_ref().filter(|dev| dev.dir == dir) {
            dev.claim()?;
            bytes = bytes.min(DEV_BYTES);
        }
        Ok(buffers.allocate(dir, id, bytes)?)
    }
}

/// Gives the DataNode `id` up to `bytes` of write buffers, or logs why it has none.
pub(crate) fn set_up(config: &Config, id: &str, bytes: usize) -> Result<()> {
    let dirs = Directories::of(config)?;
    let mut buffers = TmpfsBuffers::new(dirs.searched.clone());
    // Opening the volumes would invalidate any leftovers that cannot be read.
    buffers.owners()?;
    match &dirs.chosen {
        None => tracing::info!(
            "hflush waits for a disk write, because there is no directory for write buffers (datanode.write_buffer_dir)"
        ),
        Some(dir) => match dirs.allocate(&mut buffers, dir, id, bytes) {
            Ok(()) => tracing::info!(
                "hflush uses {} MiB of write buffers in {}",
                buffers.capacity_bytes() >> 20,
                dir.display()
            ),
            Err(error) => tracing::warn!(
                "hflush waits for a disk write: {error:#} (datanode.write_buffer_dir)"
            ),
        },
    }
    if dirs.searched.iter().any(|dir| dir.exists()) {
        buffers.install();
    }
    Ok(())
}

/// Makes every replica store that this process opens write out its leftovers, which it would
/// otherwise invalidate. Call this at most once.
///
/// # Errors
/// Fails if there may be leftovers that cannot be read.
pub fn find_leftovers(configs: &[&Config]) -> Result<()> {
    let mut searched = Vec::new();
    for config in configs {
        searched.extend(Directories::of(config)?.searched);
    }
    let buffers = TmpfsBuffers::new(searched);
    buffers.owners()?;
    buffers.install();
    Ok(())
}

/// Runs `hadal datanode -drain`.
pub fn drain(args: &NodeArgs) -> Result<i32> {
    let config = load(args)?;
    let mut buffers = TmpfsBuffers::new(Directories::of(&config)?.searched);
    let mut errors = buffers.skip_unreadable();
    errors.extend(buffers.of_other_users());
    for error in &errors {
        tracing::error!("{error}");
    }
    let owners = buffers.owners()?;
    buffers.install();
    if owners.is_empty() {
        return Ok(i32::from(!errors.is_empty()));
    }
    if !may_start(&config)? {
        return Ok(hadal_namenode::EXIT_REFUSED);
    }
    let mut volumes = Vec::new();
    for dir in data_dirs(&config.datanode)?.0 {
        for view in config.cluster.nameservice_views() {
            volumes.push(hadal_datanode::volume_dir(
                &config.cluster.dir_of(&view.nameservice, &dir),
            ));
        }
    }
    let options = StoreOptions {
        drains_only: true,
        ..store_options(&config.datanode)
    };
    let (owners, timeout_ms) = (&owners, config.datanode.disk_timeout.0);
    let is_drained = run_on_this_thread(ShardOptions::new("drain"), |shard| async move {
        let shard = &shard;
        // All at once, so that a hung disk does not keep the others from being drained.
        let drains = volumes.iter().map(|dir| async move {
            let watch = IoWatch::default();
            let disk = WatchedDisk::new(shard.disk().clone(), watch.clone());
            let work = drain_volume(&disk, dir, options, owners);
            let outcome = unless_hung(&shard.clock(), &watch, timeout_ms, work).await;
            outcome
                .inspect_err(|error| tracing::error!("cannot drain {}: {error:#}", dir.display()))
        });
        let is_drained = join_all(drains).await.iter().all(Result::is_ok);
        if !is_drained {
            // A shard that stops waits for its operations, which may be hung.
            hadal_shard::exit_within(EXIT_TIMEOUT, 1);
        }
        is_drained
    })?;
    Ok(i32::from(!is_drained || !errors.is_empty()))
}

/// Abandons `work` once its disk has made no progress for `timeout_ms`, unless that is 0.
async fn unless_hung(
    clock: &ShardClock,
    watch: &IoWatch,
    timeout_ms: u64,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    let mut work = Box::pin(work);
    if timeout_ms == 0 {
        return work.await;
    }
    let tick_ms = timeout_ms.div_ceil(IoWatch::TICKS_PER_TIMEOUT);
    while !watch.tick().is_hung() {
        if let Some(outcome) = within(clock, tick_ms, &mut work).await {
            return outcome;
        }
    }
    // Keep the volume locked, because its writes may still take effect.
    std::mem::forget(work);
    bail!(
        "its disk has been stuck for {timeout_ms} ms (datanode.disk_timeout): drain again once it responds"
    )
}

async fn drain_volume(
    disk: &WatchedDisk<ShardDisk>,
    dir: &Path,
    options: StoreOptions,
    owners: &BTreeSet<u128>,
) -> Result<()> {
    disk.track_read(hadal_shard::isolate_disk(dir, true)).await;
    // Opening a directory without an identity would format it.
    let found = read_identity(disk, dir).await?;
    let Some(found) = found.filter(|it| owners.contains(&it.storage.0)) else {
        return Ok(());
    };
    let spec = VolumeSpec {
        dir: dir.into(),
        storage_if_new: found.storage,
        space: DiskSpace::default(),
    };
    let identity = StoreIdentity {
        datanode: found.datanode,
        namespace: found.namespace,
        formats: FormatRange::WITH_NEXT,
    };
    let (_store, report) = ReplicaStore::open(disk.clone(), vec![spec], identity, options).await?;
    hadal_datanode::log_startup(dir, &report);
    let buffers = disk.write_buffers().expect("`drain` has installed them");
    let remaining = buffers.leftovers(found.storage.0).len();
    ensure!(
        remaining == 0,
        "{remaining} write buffers remain: check the disk's free space"
    );
    tracing::info!("drained the write buffers of {}", dir.display());
    Ok(())
}
