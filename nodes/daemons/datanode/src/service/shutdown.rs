//! Shuts down a DataNode without failing its writers, or evicts writers from a DataNode that keeps
//! running (`dfsadmin -shutdownDatanode`, `-evictWriters`).
//!
//! Writers are notified before the process exits. For an upgrade restart, the DataNode records its
//! open replicas on disk, and the writers wait for it to return and then resume. HDFS does the same
//! with out-of-band acks and restart metadata.

use super::BlockPoolService;
use crate::common::Shutdown;
use crate::shard::Shard;
use crate::volumes::restart_meta;
use futures_util::future::{join_all, select};
use hadal_env::Env;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, ReplicaState};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use store_replica::VolumeStatus;

/// How long to wait for all writers to be notified (HDFS `dfs.datanode.oob.timeout-ms`).
const WRITERS_WAIT_MS: u64 = 1_500;
/// How often to check whether all writers have been notified.
const POLL_MS: u64 = 20;
/// How long to wait before exiting, so that the final messages have time to leave this host.
const FLUSH_MS: u64 = 300;
/// How long to wait for the restart indexes. The next startup uses whatever was written by then.
const INDEX_WAIT_MS: u64 = 5_000;

impl<E: Env> BlockPoolService<E> {
    /// Evicts the writers, then exits the process with code 0 (`dfsadmin -shutdownDatanode`).
    pub(crate) fn shut_down(self: &Rc<Self>, for_upgrade: bool) -> Result<(), Fault> {
        let shutdown = if for_upgrade {
            Shutdown::Restart
        } else {
            Shutdown::Final
        };
        if self.common.shutdown.set(shutdown).is_err() {
            let message = format!("Shutdown already in progress on {}.", self.config.name);
            return Err(Fault::new(FaultClass::InvalidArgument, message));
        }
        self.evict_writers();
        self.env.spawn(
            "datanode farewell",
            finish_shutdown(Rc::clone(self), for_upgrade),
        );
        Ok(())
    }

    /// Tells all writers in every nameservice to continue without this DataNode.
    pub(crate) fn evict_writers(&self) {
        for service in self.all() {
            service.on_each(|shard| shard.eviction.evict());
        }
    }
}

/// Returns a shard's open replicas, grouped by data directory. Each block's length is the number of
/// bytes acknowledged so far.
fn open_writes<E: Env>(shard: &Rc<Shard<E>>) -> Vec<(PathBuf, Vec<Block>)> {
    let Ok(store) = shard.store() else {
        return Vec::new();
    };
    let open_on_volume = |volume: VolumeStatus| {
        let open = store.open_replicas(volume.storage).into_iter();
        let open = open.filter(|replica| replica.state == ReplicaState::Rbw);
        let open = open.map(|replica| Block {
            length: replica.bytes_acked,
            ..replica.block
        });
        // The volume is the `current` subdirectory of the data directory.
        let dir = volume.dir.parent().unwrap_or(&volume.dir).to_owned();
        (dir, open.take(restart_meta::REPLICAS_MAX).collect())
    };
    store.volumes().into_iter().map(open_on_volume).collect()
}

/// Saves the list of a nameservice's open replicas.
async fn save_open_replicas<E: Env>(service: &BlockPoolService<E>) {
    let expires_ms = service.env.wall_ms() + service.config.restart_replica_expiration_ms;
    let mut open: BTreeMap<PathBuf, Vec<Block>> = BTreeMap::new();
    for (dir, replicas) in service
        .query_each_shard(open_writes)
        .await
        .into_iter()
        .flatten()
    {
        open.entry(dir).or_default().extend(replicas);
    }
    let saves = service.dirs().into_iter().filter_map(|dir| {
        let open = open
            .remove(&dir.path)
            .filter(|it| !it.is_empty() && !dir.device.is_hung())?;
        Some(async move {
            if let Err(error) = restart_meta::save(&dir.disk, &dir.path, expires_ms, open).await {
                let path = dir.path.display();
                tracing::warn!("cannot save the list of open replicas in {path}: {error}");
            }
        })
    });
    // A disk may have hung too recently to be detected.
    service.first.within(INDEX_WAIT_MS, join_all(saves)).await;
}

/// Adds the newest replicas of all shards and nameservices to the restart indexes.
pub(crate) async fn shut_down_stores<E: Env>(service: &BlockPoolService<E>) {
    let (running, finished) = async_channel::bounded::<()>(1);
    for service in service.all() {
        let running = running.clone();
        service.on_each(move |shard| {
            let Ok(store) = shard.store() else { return };
            let running = running.clone();
            shard.env.spawn("datanode restart index", async move {
                if let Err(error) = store.complete_index().await {
                    tracing::warn!("cannot write the restart index: {error}");
                }
                drop(running);
            });
        });
    }
    drop(running);
    let deadline = service.env.now().after_ms(INDEX_WAIT_MS);
    // Nothing is ever sent. `recv` returns when the last sender is dropped.
    let finished = pin!(finished.recv());
    select(finished, pin!(service.env.sleep_until(deadline))).await;
}

async fn finish_shutdown<E: Env>(service: Rc<BlockPoolService<E>>, for_upgrade: bool) {
    let deadline = service.env.now().after_ms(WRITERS_WAIT_MS);
    while service.common.writers.get() > 0 && service.env.now() < deadline {
        let next = service.env.now().after_ms(POLL_MS);
        service.env.sleep_until(next).await;
    }
    if for_upgrade {
        for service in service.all() {
            save_open_replicas(&service).await;
        }
    }
    let flushed = service.env.now().after_ms(FLUSH_MS);
    service.env.sleep_until(flushed).await;
    shut_down_stores(&service).await;
    let reason = if for_upgrade {
        "shut down for an upgrade"
    } else {
        "shut down"
    };
    service.env.stop(0, reason);
}
