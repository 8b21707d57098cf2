//! Opens the volumes once the first NameNode has responded with the identity of its namespace.

use super::{BlockPoolService, alive_storages};
use crate::config::volume_dir;
use crate::error::RunError;
use crate::shard::jobs::JobSender;
use crate::shard::{ServedIdentity, Shard, VolumeDisk, upkeep};
use crate::volumes;
use crate::volumes::restart_meta;
use futures_util::future::join_all;
use hadal_env::{Env, Net};
use hadal_types::{NamespaceInfo, StorageUuid};
use std::rc::Rc;
use store_replica::{
    ReplicaStore, StartupReport, StoreError, StoreIdentity, StoreOptions, StorePart, VolumeSpec,
};

/// Returns whether a volume is unusable because it belongs to another DataNode or cluster.
fn is_foreign(error: &StoreError) -> bool {
    matches!(
        error,
        StoreError::WrongIdentity { .. } | StoreError::BadIdentity { .. }
    )
}

impl<E: Env> BlockPoolService<E> {
    /// Opens the volumes for this namespace. Only the first call does the work. Later calls return
    /// immediately, possibly before the volumes are open.
    pub(crate) async fn open_store(&self, info: &NamespaceInfo) -> Result<(), RunError> {
        if self.first.is_open() || self.opening.replace(true) {
            return Ok(());
        }
        let opened = self.open_volumes(info).await;
        self.opening.set(false);
        opened
    }

    async fn open_volumes(&self, info: &NamespaceInfo) -> Result<(), RunError> {
        let new_storage_uuid = || {
            StorageUuid(
                (u128::from(self.env.random_u64()) << 64) | u128::from(self.env.random_u64()),
            )
        };
        // A disk may have failed for another nameservice since startup.
        let failed = self.failed_dirs.borrow().clone();
        let specs: Vec<VolumeSpec> = self
            .dirs
            .iter()
            .zip(&self.spaces)
            .filter(|(dir, _)| !failed.iter().any(|(failed, _)| failed == *dir))
            .map(|(dir, space)| VolumeSpec {
                dir: volume_dir(dir),
                storage_if_new: new_storage_uuid(),
                space: space.clone(),
            })
            .collect();
        let identity = StoreIdentity {
            datanode: self.uuid,
            namespace: info.clone(),
            readable: self.env.net().formats(),
        };
        let options: StoreOptions = self.config.store;
        let opened = ReplicaStore::open(self.first.disk.clone(), specs, identity, options).await;
        let (store, report) = opened?;
        restart_meta::resume(&self.env, self.dirs(), &store).await;
        self.handle_startup(&store, report)?;
        let identity = ServedIdentity {
            datanode: self.uuid,
            pool: info.block_pool_id.clone(),
            local: self.local.clone(),
        };
        let parts = store.split(self.config.shards);
        let others = self.others.iter().zip(parts);
        let others = others.map(|(other, part)| open_part(other, part, identity.clone()));
        join_all(others.collect::<Vec<_>>()).await;
        for slot in self.slots() {
            slot.actor.borrow_mut().set_storages(alive_storages(&store));
        }
        let volumes = store.volumes().into_iter();
        let alive = volumes.filter(|volume| volume.failed.is_none());
        let alive = alive.map(|volume| (volume.dir, volume.storage)).collect();
        if let (_, 1.., _) = store.import_status() {
            let store = store.clone();
            self.env.spawn("datanode free held bytes", async move {
                if let Err(error) = store.free_held_bytes().await {
                    tracing::warn!("cannot free the space of HDFS's deleted replicas: {error}");
                }
            });
        }
        self.first.open(store, identity);
        self.on_each(upkeep::start);
        let (disk, known) = (self.env.disk(), self.known_volumes.clone());
        known.remember(disk, &self.config, &alive).await;
        volumes::check_tolerated(&self.config, &self.failed_volumes())
    }

    /// Logs the results of opening the volumes and takes failed volumes out of service.
    fn handle_startup(
        &self,
        store: &ReplicaStore<VolumeDisk<E>>,
        report: StartupReport,
    ) -> Result<(), RunError> {
        // A directory that belongs to another DataNode or cluster is a configuration error, not a
        // disk failure.
        let failed = report.failed.into_iter();
        let (broken, foreign): (Vec<_>, Vec<_>) = failed.partition(|(_, error)| !is_foreign(error));
        if let Some((_, error)) = foreign.into_iter().next() {
            return Err(error.into());
        }
        let known = store.volumes();
        for (dir, error) in broken {
            // Skip volumes that the store lists, because `failed_volumes` already includes them.
            if !known.iter().any(|volume| volume.dir == dir) {
                self.failed_dirs.borrow_mut().push((dir, error.to_string()));
            }
        }
        for corrupt in &report.corrupt {
            tracing::warn!("{} is corrupt: {}", corrupt.id, corrupt.what);
        }
        for (block, error) in &report.postponed {
            tracing::warn!(
                "HDFS's open replica of {block} is unavailable until the next restart: {error}"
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
            "replica store: {} finalized, {} waiting for recovery, {} leftover files removed, {} loaded from the restart index",
            report.finalized,
            report.waiting,
            report.removed,
            report.indexed
        );
        store.with_finalized(0, |replicas| {
            replicas.for_each(|(_, block)| self.note_replica(&block));
        });
        for storage in alive_storages(store) {
            let open = store.open_replicas(storage);
            open.iter().for_each(|open| self.note_replica(&open.block));
        }
        Ok(())
    }
}

/// Tells another shard to open its part of the replica store. Resolves once the shard is serving
/// that part.
fn open_part<E: Env>(
    other: &JobSender<Shard<E>>,
    part: StorePart,
    identity: ServedIdentity,
) -> impl Future<Output = ()> + use<E> {
    let (done, opened) = async_channel::bounded::<()>(1);
    other.send(move |shard| {
        let shard = Rc::clone(shard);
        shard.env.clone().spawn("datanode open", async move {
            let store = ReplicaStore::open_part(&shard.disk, part).await;
            shard.open(store, identity);
            drop(done);
        });
    });
    async move {
        // Nothing is ever sent. `recv` returns when `done` is dropped.
        let _ = opened.recv().await;
    }
}
