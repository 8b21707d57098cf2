//! `hadal datanode -drain`, which writes out the buffers that a DataNode has left behind.

use super::{Directories, volume_dirs};
use crate::daemon::store_options;
use crate::disk_host::may_start;
use anyhow::{Result, bail, ensure};
use futures_util::future::join_all;
use hadal_config::Config;
use hadal_env::{IoWatch, WatchedDisk, WriteBuffers, within};
use hadal_launcher::NodeArgs;
use hadal_launcher::process::load;
use hadal_shard::{
    ShardClock, ShardDisk, ShardHandle, ShardOptions, TmpfsBuffers, run_on_this_thread,
};
use hadal_types::FormatRange;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use store_replica::{
    DiskSpace, ReplicaStore, StoreIdentity, StoreOptions, VolumeSpec, buffer_dirs, read_identity,
    release_claims,
};

/// How long a drain may take to write its log and exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a hung disk can delay a drain, and the restart after it, if there is nothing to write.
const BRIEF_TIMEOUT_MS: u64 = 5_000;

type VolumeDisk = WatchedDisk<ShardDisk>;

/// Runs the command. Its exit code is 0 only if nothing of this DataNode is left.
pub fn drain(args: &NodeArgs) -> Result<i32> {
    let config = load(args)?;
    let buffers = TmpfsBuffers::new(Directories::of(&config)?.searched).install();
    let (volumes, id) = (volume_dirs(&config)?, args.id.clone());
    let code = run_on_this_thread(ShardOptions::new("drain"), |shard| async move {
        let drain = Drain {
            shard: &shard,
            config: &config,
            buffers,
            id: id.as_deref(),
        };
        let code = drain.run(&volumes).await.unwrap_or_else(|error| {
            tracing::error!("{error:#}");
            1
        });
        // A shard that stops waits for its operations, which may be hung.
        hadal_shard::exit_within(EXIT_TIMEOUT, code);
        code
    })?;
    Ok(code)
}

struct Drain<'a> {
    shard: &'a ShardHandle,
    config: &'a Config,
    buffers: &'static TmpfsBuffers,
    id: Option<&'a str>,
}

impl Drain<'_> {
    async fn run(&self, volumes: &[PathBuf]) -> Result<i32> {
        let (buffers, timeout_ms) = (self.buffers, self.config.datanode.disk_timeout.0);
        let brief_ms = match timeout_ms {
            0 => BRIEF_TIMEOUT_MS,
            ms => ms.min(BRIEF_TIMEOUT_MS),
        };
        let inspect = async |disk: &VolumeDisk, dir: &Path| self.inspect(disk, dir).await;
        let inspected = self.on_each(volumes, brief_ms, inspect).await;
        let own: BTreeSet<u128> = inspected.iter().flatten().flatten().copied().collect();
        let mut problems = Vec::new();
        if own.is_empty() && inspected.contains(&None) {
            problems.push("no volume can say where its write buffers are".to_owned());
        }
        if inspected.iter().all(|it| *it == Some(None)) {
            tracing::warn!(
                "none of {volumes:?} is a DataNode's volume: mount the disks, or pass the node's --config"
            );
        }
        let unreadable = buffers.skip_unreadable().into_iter();
        let errors = unreadable.chain(buffers.of_other_users());
        problems.extend(errors.map(|it| it.to_string()));

        let owners = buffers.owners()?;
        if !owners.is_empty() {
            if !may_start(self.config)? {
                return Ok(hadal_datanode::EXIT_REFUSED);
            }
            let replay =
                async |disk: &VolumeDisk, dir: &Path| self.replay(disk, dir, &owners).await;
            self.on_each(volumes, timeout_ms, replay).await;
        }
        let release = async |disk: &VolumeDisk, dir: &Path| self.release(disk, dir).await;
        let responsive = volumes.iter().zip(&inspected).filter(|it| it.1.is_some());
        let responsive: Vec<_> = responsive.map(|it| it.0.clone()).collect();
        self.on_each(&responsive, brief_ms, release).await;

        let is_any_missing = inspected.iter().any(|it| it.flatten().is_none());
        problems.extend(self.remaining(&own, is_any_missing)?);
        problems.iter().for_each(|it| tracing::error!("{it}"));
        Ok(i32::from(!problems.is_empty()))
    }

    /// Works on all volumes at once, so that a hung disk does not hold up the others. Logs each
    /// failure, and returns `None` for it.
    async fn on_each<T>(
        &self,
        volumes: &[PathBuf],
        timeout_ms: u64,
        work: impl AsyncFn(&VolumeDisk, &Path) -> Result<T>,
    ) -> Vec<Option<T>> {
        let on_one = async |dir: &PathBuf| {
            let watch = IoWatch::default();
            let disk = WatchedDisk::new(self.shard.disk().clone(), watch.clone());
            let clock = self.shard.clock();
            let outcome = unless_hung(&clock, &watch, timeout_ms, work(&disk, dir));
            let log =
                |error: &anyhow::Error| tracing::warn!("cannot drain {}: {error:#}", dir.display());
            outcome.await.inspect_err(log).ok()
        };
        join_all(volumes.iter().map(on_one)).await
    }

    /// Adds the directories that a volume has recorded to the search, and returns its storage UUID.
    async fn inspect(&self, disk: &VolumeDisk, dir: &Path) -> Result<Option<u128>> {
        disk.track_read(hadal_shard::isolate_disk(dir, true)).await;
        for location in buffer_dirs::read(disk, dir).await? {
            self.buffers.search_also(&location);
        }
        Ok(read_identity(disk, dir).await?.map(|it| it.storage.0))
    }

    async fn replay(&self, disk: &VolumeDisk, dir: &Path, owners: &BTreeSet<u128>) -> Result<()> {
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
        let options = StoreOptions {
            drains_only: true,
            ..store_options(&self.config.datanode)
        };
        let (_store, report) =
            ReplicaStore::open(disk.clone(), vec![spec], identity, options).await?;
        hadal_datanode::log_startup(dir, &report);
        let remaining = self.buffers.leftovers(found.storage.0).len();
        ensure!(
            remaining == 0,
            "{remaining} write buffers remain: check the disk's free space"
        );
        tracing::info!("drained the write buffers of {}", dir.display());
        Ok(())
    }

    async fn release(&self, disk: &VolumeDisk, dir: &Path) -> Result<()> {
        let found = read_identity(disk, dir).await?;
        if let Some(found) = found.filter(|it| !self.buffers.claims(it.storage.0).is_empty()) {
            release_claims(disk, self.buffers, dir, found.storage).await?;
        }
        Ok(())
    }

    /// Describes the buffers that this DataNode, whose present volumes are `own`, still has.
    fn remaining(&self, own: &BTreeSet<u128>, is_any_missing: bool) -> Result<Vec<String>> {
        const REMEDY: &str = "make all of this DataNode's disks available, and drain again";
        let mut found = Vec::new();
        for file in self
            .id
            .map_or(Ok(Vec::new()), |id| self.buffers.left_by(id))?
        {
            found.push(format!(
                "{} still holds flushed bytes that a reboot would lose: {REMEDY}. If a disk is gone for good, remove that file",
                file.display()
            ));
        }
        // Without an ID, any leftover may be that of a missing volume.
        let is_own = |owner: &u128| own.contains(owner) || (is_any_missing && self.id.is_none());
        if found.is_empty() && self.buffers.owners()?.iter().any(is_own) {
            found.push(format!(
                "write buffers still hold flushed bytes that a reboot would lose: {REMEDY}"
            ));
        }
        for dir in BTreeSet::from_iter(self.buffers.dirs()) {
            for live in TmpfsBuffers::live_in(&dir).into_iter().flatten() {
                if self.id == Some(live.node.as_str()) || !live.owners.is_disjoint(own) {
                    found.push(format!(
                        "{} is still using its write buffers in {}: stop it, and drain again",
                        live.node,
                        dir.display()
                    ));
                }
            }
        }
        Ok(found)
    }
}

/// Abandons `work` once its disk has made no progress for `timeout_ms`, unless that is 0.
async fn unless_hung<T>(
    clock: &ShardClock,
    watch: &IoWatch,
    timeout_ms: u64,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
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
    bail!("its disk has been stuck for {timeout_ms} ms: drain again once it responds")
}
