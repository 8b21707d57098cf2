//! Loads the volumes once the first NameNode has responded with the identity of its namespace. Each
//! volume is loaded by its own task, so a hung disk holds up nothing but itself.

use super::{BlockPoolService, alive_storages, epoch_record, hung_volumes};
use crate::config::volume_dir;
use crate::error::RunError;
use crate::shard::damage::{self, DamageMarks};
use crate::shard::{ServedIdentity, ShardVolume, VolumeDisk, upkeep};
use crate::volumes::dir::{DataDir, Stage};
use crate::volumes::known::STATE_WAIT_MS;
use crate::volumes::{DataDisk, REJOIN_IMPORT, restart_meta};
use async_channel::Sender;
use futures_util::future::{join, join_all, select};
use hadal_env::{DiskHealth, Env, Net};
use hadal_types::{BlockId, FormatVersion, NamespaceInfo, StorageUuid};
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use store_replica::{ReplicaStore, StartupReport, StoreError, StoreIdentity, VolumeSpec};

impl<E: Env> BlockPoolService<E> {
    /// Starts putting this nameservice's directory on `disk` into service.
    pub(crate) fn serve_disk(self: &Rc<Self>, disk: &Rc<DataDisk<E>>) {
        self.env.spawn(
            "datanode disk hangs",
            hung_volumes::report(Rc::clone(self), Rc::clone(disk)),
        );
        let (service, dir) = (Rc::clone(self), Rc::clone(&disk.dirs[self.pool]));
        self.env.spawn("datanode volume", async move {
            let is_ready = || dir.stage() == Stage::Locked && service.namespace.get().is_some();
            service
                .disks
                .changed
                .until(|| is_ready() || dir.stage() == Stage::Closed)
                .await;
            if is_ready()
                && let Err(error) = load(&service, &dir).await
            {
                dir.reject(error);
            }
            if dir.failure().is_some() {
                service.volumes_suspected.notify();
            }
        });
    }

    /// Loads the volumes for this namespace, and starts serving once each has been loaded, has
    /// failed, or is hung. Only the first call waits for that.
    pub(crate) async fn open_store(self: &Rc<Self>, info: &NamespaceInfo) -> Result<(), RunError> {
        if self.namespace.set(info.clone()).is_err() {
            return Ok(());
        }
        self.disks.changed.notify();
        let is_settled = || {
            let dirs = self.dirs();
            let has_volume = dirs.iter().any(|dir| dir.stage() == Stage::Serving);
            dirs.iter()
                .all(|dir| dir.stage() >= Stage::Serving || (has_volume && dir.device.is_hung()))
        };
        self.disks.changed.until(is_settled).await;
        if let Some(mistake) = self.dirs().iter().find_map(|dir| dir.mistake.take()) {
            return Err(mistake);
        }
        self.disks.check_tolerated(self.pool)?;
        let identity = ServedIdentity {
            datanode: self.uuid,
            pool: info.block_pool_id.clone(),
            local: self.local.clone(),
        };
        let opened = self.query_each_shard(move |shard| shard.open(identity.clone()));
        self.announce_volumes();
        opened.await;
        self.on_each(upkeep::start);
        self.finish_loading().await;
        Ok(())
    }

    async fn finish_loading(self: &Rc<Self>) {
        if let Ok(store) = self.store()
            && let (_, 1.., _) = store.import_status()
        {
            self.env.spawn("datanode free held bytes", async move {
                if let Err(error) = store.free_held_bytes().await {
                    tracing::warn!("cannot free the space of HDFS's deleted replicas: {error}");
                }
            });
        }
        self.remember_volumes().await;
    }

    /// Updates the list of known volumes and its copies. Hung disks get theirs when they respond.
    pub(super) async fn remember_volumes(self: &Rc<Self>) {
        let (dirs, pool) = (self.dirs(), self.pool);
        self.disks.pools[pool].known.update(&dirs);
        let copies = dirs
            .iter()
            .filter(|dir| dir.stage() == Stage::Serving)
            .map(|dir| {
                let (disks, owned) = (Rc::clone(&self.disks), Rc::clone(dir));
                let write = async move { disks.pools[pool].known.write_to(&owned).await };
                self.first
                    .detach_on(dir.device.watch.reaches(DiskHealth::WritesHang), write)
            });
        let service = Rc::clone(self);
        let write = async move {
            let known = &service.disks.pools[pool].known;
            known
                .write_state_file(service.env.disk(), &service.config)
                .await;
        };
        let timeout = self.env.sleep_until(self.env.now().after_ms(STATE_WAIT_MS));
        drop(join(join_all(copies), self.first.detach_on(timeout, write)).await);
    }
}

/// Takes a directory from [`Stage::Locked`] to [`Stage::Serving`].
async fn load<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    dir: &Rc<DataDir<E::Disk>>,
) -> Result<(), RunError> {
    let (store, storage, damaged) = recover(service, dir).await?;
    dir.storage.set(Some(storage));
    dir.advance(Stage::Loaded);
    epoch_record::include(service, dir).await?;
    let mut format = None;
    catch_up_format(service, &store, &mut format).await?;
    // Nothing is ever sent. `recv` returns when the last sender is dropped.
    let (deduplicating, deduplicated) = async_channel::bounded::<()>(1);
    // The first shard comes last, because its volumes are the ones that the NameNodes are told of.
    share(service, dir, &store, storage, &damaged, &deduplicating).await;
    catch_up_format(service, &store, &mut format).await?;
    let volume = ShardVolume {
        storage,
        dir: dir.path.clone(),
        device: Arc::clone(&dir.device),
        disk: dir.disk.clone(),
        damage: DamageMarks::new(&damaged, &store),
    };
    service.first.add_volume(volume, store, deduplicating);
    // A duplicate can be on any disk.
    let hang = service.disks.changed.until(|| service.disks.is_any_hung());
    select(pin!(deduplicated.recv()), pin!(hang)).await;
    dir.advance(Stage::Serving);
    if service.first.is_open() && dir.stage() == Stage::Serving {
        tracing::info!("volume {} is now in service", dir.path.display());
        service.announce_volumes();
        service.finish_loading().await;
    }
    Ok(())
}

/// Opens a directory's volume as a store of its own, and creates the volume if necessary.
async fn recover<E: Env>(
    service: &BlockPoolService<E>,
    dir: &DataDir<E::Disk>,
) -> Result<(ReplicaStore<VolumeDisk<E>>, StorageUuid, Vec<BlockId>), RunError> {
    let namespace = service
        .namespace
        .get()
        .expect("a NameNode has responded")
        .clone();
    if dir.left_imports.borrow().contains(&namespace.namespace_id) {
        let path = dir.path.display();
        return Err(RunError::Config(format!(
            "the import was rolled back in {path}: {REJOIN_IMPORT}"
        )));
    }
    let spec = VolumeSpec {
        dir: volume_dir(&dir.path),
        storage_if_new: StorageUuid(service.disks.random_uuid()),
        space: service.disks.space_of(dir).await?,
    };
    let identity = StoreIdentity {
        datanode: service.uuid,
        namespace,
        formats: service.env.net().formats(),
    };
    let (store, report) =
        ReplicaStore::open(dir.disk.clone(), vec![spec], identity, service.config.store).await?;
    restart_meta::resume(&service.env, &dir.disk, &dir.path, &store).await;
    note_findings(service, &dir.path, &store, &report);
    let volume = store.volumes().swap_remove(0);
    let kind = if volume.is_rotational {
        "rotational"
    } else {
        "solid-state"
    };
    let reason = match service.config.store.rotational {
        Some(_) => "set by datanode.disk_kind",
        None => "set datanode.disk_kind to override",
    };
    tracing::info!(
        "treating volume {} as {kind} ({reason})",
        dir.path.display()
    );
    let damaged = damage::load(&dir.disk, &dir.path, &store, report.damaged).await?;
    Ok((store, volume.storage, damaged))
}

/// Records the format version on a volume that is not in the first shard's store yet.
async fn catch_up_format<E: Env>(
    service: &BlockPoolService<E>,
    store: &ReplicaStore<VolumeDisk<E>>,
    recorded: &mut Option<FormatVersion>,
) -> Result<(), StoreError> {
    while let Some(format) = service.format.get().filter(|it| Some(*it) > *recorded) {
        match store.set_format(format).await {
            // The next heartbeat tries again.
            Err(StoreError::Disk(error)) if error.is_full() => service.format.set(None),
            other => other?,
        }
        *recorded = Some(format);
    }
    Ok(())
}

/// Gives the other shards their parts of a volume, and waits until they serve them.
async fn share<E: Env>(
    service: &BlockPoolService<E>,
    dir: &DataDir<E::Disk>,
    store: &ReplicaStore<VolumeDisk<E>>,
    storage: StorageUuid,
    damaged: &[BlockId],
    deduplicating: &Sender<()>,
) {
    let (adding, added) = async_channel::bounded::<()>(1);
    for (other, part) in service
        .others
        .iter()
        .zip(store.split(service.config.shards))
    {
        let (adding, deduplicating) = (adding.clone(), deduplicating.clone());
        let (dir, device) = (dir.path.clone(), Arc::clone(&dir.device));
        let damaged = damaged.to_vec();
        other.send(move |shard| {
            let shard = Rc::clone(shard);
            shard.env.clone().spawn("datanode open", async move {
                let disk = device.access(shard.env.disk(), &shard.config);
                let part = ReplicaStore::open_part(&disk, part).await;
                shard.add_volume(
                    ShardVolume {
                        storage,
                        dir,
                        device,
                        disk,
                        damage: DamageMarks::new(&damaged, &part),
                    },
                    part,
                    deduplicating,
                );
                drop(adding);
            });
        });
    }
    drop(adding);
    let _ = added.recv().await;
}

/// Logs what was found on a volume, and takes note of its newest replica.
fn note_findings<E: Env>(
    service: &BlockPoolService<E>,
    dir: &Path,
    store: &ReplicaStore<VolumeDisk<E>>,
    report: &StartupReport,
) {
    log_startup(dir, report);
    store.with_finalized(0, |replicas| {
        replicas.for_each(|(_, block)| service.note_replica(&block));
    });
    for storage in alive_storages(store) {
        let open = store.open_replicas(storage);
        open.iter()
            .for_each(|open| service.note_replica(&open.block));
    }
}

/// Logs what opening the volume in `dir` has found.
pub fn log_startup(dir: &Path, report: &StartupReport) {
    for corrupt in &report.corrupt {
        tracing::warn!("{} is corrupt: {}", corrupt.id, corrupt.what);
    }
    for (block, error) in &report.postponed {
        tracing::warn!("the replica of {block} is unavailable until the next restart: {error}");
    }
    if report.replayed > 0 {
        tracing::info!(
            "wrote out the leftover write buffers of {} replicas",
            report.replayed
        );
    }
    for volume in &report.lost_buffers {
        tracing::info!(
            "not all write buffers of {} were recovered, so its open replicas may lack flushed bytes, as after a power failure",
            volume.display()
        );
    }
    if report.unusable_buffers > 0 {
        tracing::warn!(
            "discarded {} leftover write buffers that were damaged or outdated",
            report.unusable_buffers
        );
    }
    if report.damaged_tombstones > 0 {
        tracing::warn!(
            "{} tombstones are corrupt, so deleted replicas of HDFS have reappeared",
            report.damaged_tombstones
        );
    }
    for (extent, offset) in &report.unreadable_slots {
        let extent = extent.display();
        tracing::warn!(
            "{extent}: the slot at byte {offset} is unreadable and will not be used until the next restart"
        );
    }
    tracing::info!(
        "replica store: {} finalized, {} waiting for recovery, {} leftover files removed, {} loaded from the restart index, in {}",
        report.finalized,
        report.waiting,
        report.removed,
        report.indexed,
        dir.display()
    );
}
