//! Ends a DataNode without failing its writers, and evicts writers from one that stays (`dfsadmin -shutdownDatanode`,
//! `-evictWriters`).
//!
//! Writers are told before the process ends. If it restarts for an upgrade, they wait for it and continue the open replicas, which
//! it remembers on disk. HDFS does this by out-of-band acknowledgements and restart metadata.

use super::BlockPoolService;
use crate::common::Shutdown;
use crate::shard::Shard;
use crate::volumes::restart_meta;
use hadal_env::Env;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, ReplicaState};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use store_replica::VolumeStatus;

/// How long the process waits until every writer has been told (HDFS `dfs.datanode.oob.timeout-ms`).
const WRITERS_WAIT_MS: u64 = 1_500;
/// How often it checks whether they have.
const POLL_MS: u64 = 20;
/// How long the last messages have to leave this host.
const FLUSH_MS: u64 = 300;

impl<E: Env> BlockPoolService<E> {
    /// `dfsadmin -shutdownDatanode`: evicts the writers, then ends the process with exit code 0.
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

    /// Has all who write through this DataNode continue without it, whatever their nameservice.
    pub(crate) fn evict_writers(&self) {
        for service in self.all() {
            service.on_each(|shard| shard.eviction.evict());
        }
    }
}

/// The open replicas of a shard by data directory. Their length is what was acknowledged.
fn open_writes<E: Env>(shard: &Rc<Shard<E>>) -> Vec<(PathBuf, Vec<Block>)> {
    let Ok(store) = shard.store() else {
        return Vec::new();
    };
    let of = |volume: VolumeStatus| {
        let open = store.open_replicas(volume.storage).into_iter();
        let open = open.filter(|replica| replica.state == ReplicaState::Rbw);
        let open = open.map(|replica| Block {
            length: replica.bytes_acked,
            ..replica.block
        });
        // The volume is in `current` of the data directory.
        let dir = volume.dir.parent().unwrap_or(&volume.dir).to_owned();
        (dir, open.take(restart_meta::REPLICAS_MAX).collect())
    };
    store.volumes().into_iter().map(of).collect()
}

/// Writes down which replicas of a nameservice are open.
async fn remember_open_replicas<E: Env>(service: &BlockPoolService<E>) {
    let expires_ms = service.env.wall_ms() + service.config.restart_replica_expiration_ms;
    let mut open: BTreeMap<PathBuf, Vec<Block>> = BTreeMap::new();
    for (dir, more) in service.ask_each(open_writes).await.into_iter().flatten() {
        open.entry(dir).or_default().extend(more);
    }
    for (dir, open) in open.into_iter().filter(|(_, open)| !open.is_empty()) {
        if let Err(error) = restart_meta::save(service.env.disk(), &dir, expires_ms, open).await {
            tracing::warn!(
                "cannot remember the open replicas in {}: {error}",
                dir.display()
            );
        }
    }
}

async fn finish_shutdown<E: Env>(service: Rc<BlockPoolService<E>>, for_upgrade: bool) {
    let over = service.env.now().after_ms(WRITERS_WAIT_MS);
    while service.common.writers.get() > 0 && service.env.now() < over {
        let next = service.env.now().after_ms(POLL_MS);
        service.env.sleep_until(next).await;
    }
    if for_upgrade {
        for service in service.all() {
            remember_open_replicas(&service).await;
        }
    }
    let flushed = service.env.now().after_ms(FLUSH_MS);
    service.env.sleep_until(flushed).await;
    let reason = if for_upgrade {
        "shut down for an upgrade"
    } else {
        "shut down"
    };
    service.env.stop(0, reason);
}
