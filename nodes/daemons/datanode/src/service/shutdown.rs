//! Shuts down a DataNode without failing its writers, or evicts writers from a DataNode that keeps
//! running (SIGTERM, `dfsadmin -shutdownDatanode`, `-evictWriters`).
//!
//! Writers are notified before the process exits. For a restart, the DataNode first tells the
//! NameNodes and [drains](Drain). It also records its open replicas on disk, so that writers can
//! resume them. HDFS does the same with out-of-band acks and restart metadata.

use super::BlockPoolService;
use crate::common::Shutdown;
use crate::shard::Shard;
use crate::volumes::restart_meta;
use futures_util::future::{join_all, select};
use hadal_blockpool::Actor;
use hadal_blockpool::drain::Drain;
use hadal_env::Env;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, ReplicaState};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use store_replica::VolumeStatus;

/// How long to wait for all writers to be notified (HDFS `dfs.datanode.oob.timeout-ms`).
const WRITERS_WAIT_MS: u64 = 1_500;
/// How long to wait for the NameNodes to acknowledge a restart.
const ANNOUNCE_WAIT_MS: u64 = 2_000;
/// How long `dfsadmin -shutdownDatanode` waits for the eviction before it responds anyway.
const RESPONSE_WAIT_MS: u64 = 1_500;
/// How often to check whether a step of the shutdown is complete.
const POLL_MS: u64 = 20;
/// How long to wait before exiting, so that the final messages have time to leave this host.
const FLUSH_MS: u64 = 300;
/// How long to wait for the restart indexes. The next startup uses whatever was written by then.
const INDEX_WAIT_MS: u64 = 5_000;

impl<E: Env> BlockPoolService<E> {
    /// Evicts the writers, then exits the process with code 0 (`dfsadmin -shutdownDatanode`).
    pub(crate) async fn shut_down(self: &Rc<Self>, for_upgrade: bool) -> Result<(), Fault> {
        let shutdown = if for_upgrade {
            Shutdown::Restart
        } else {
            Shutdown::Final
        };
        if self.common.shutdown.set(shutdown).is_err() {
            let message = format!("Shutdown already in progress on {}.", self.config.name);
            return Err(Fault::new(FaultClass::InvalidArgument, message));
        }
        let service = Rc::clone(self);
        self.env.spawn("datanode farewell", async move {
            prepare_exit(&service).await;
            // The response to the operator must leave this host too.
            service.sleep(FLUSH_MS).await;
            let reason = if for_upgrade {
                "shut down for an upgrade"
            } else {
                "shut down"
            };
            service.env.stop(0, reason);
        });
        self.wait_until(RESPONSE_WAIT_MS, || self.first.eviction.is_shutting_down())
            .await;
        Ok(())
    }

    /// Prepares for a restart, and returns once the process may exit.
    pub(crate) async fn stop(&self) {
        if self.common.shutdown.set(Shutdown::Restart).is_err() {
            // `shut_down` ends the process.
            return std::future::pending().await;
        }
        prepare_exit(self).await;
    }

    async fn sleep(&self, ms: u64) {
        self.env.sleep_until(self.env.now().after_ms(ms)).await;
    }

    async fn wait_until(&self, timeout_ms: u64, is_done: impl Fn() -> bool) {
        let deadline = self.env.now().after_ms(timeout_ms);
        while !is_done() && self.env.now() < deadline {
            self.sleep(POLL_MS).await;
        }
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
async fn shut_down_stores<E: Env>(service: &BlockPoolService<E>) {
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

/// Returns whether a writer in this nameservice is between two pipelines, or is writing a striped
/// group, in which Hadoop's client cannot replace a node.
async fn is_needed<E: Env>(service: &BlockPoolService<E>) -> bool {
    let window_ms = service.config.restart_replica_expiration_ms;
    let awaited = service
        .common
        .awaited()
        .recent(service.env.now(), window_ms);
    let on_shard = move |shard: &Rc<Shard<E>>| {
        let is_waiting = |block: &Block| {
            let here = shard.store().ok().and_then(|store| store.get(block.id));
            here.is_some_and(|it| it.block.generation_stamp == block.generation_stamp)
        };
        shard.striped_writers.get() > 0 || awaited.iter().any(is_waiting)
    };
    service.query_each_shard(on_shard).await.contains(&true)
}

/// Announces the restart, and keeps serving until the writers can do without this DataNode.
async fn drain<E: Env>(service: &BlockPoolService<E>) {
    let (env, all) = (&service.env, service.all());
    let slots = || all.iter().flat_map(|it| it.slots());
    let mut drain = Drain::new(env.now());
    all.iter()
        .for_each(|it| it.each_actor(Actor::heartbeat_now));
    let is_announced = || slots().all(|it| !it.actor.borrow().has_unanswered_reports(env.now()));
    service.wait_until(ANNOUNCE_WAIT_MS, is_announced).await;
    // Writers could get this node from a NameNode until now.
    let mut is_in_use = true;
    while !drain.poll(env.now(), is_in_use) {
        service.sleep(POLL_MS).await;
        is_in_use = join_all(all.iter().map(|it| is_needed(it)))
            .await
            .contains(&true);
        // The whole cluster is probably stopping, so no new writer is on its way.
        if !is_in_use && slots().all(|it| it.client.borrow().is_none()) {
            return;
        }
    }
}

async fn prepare_exit<E: Env>(service: &BlockPoolService<E>) {
    let common = &service.common;
    if common.is_restarting() {
        drain(service).await;
    }
    common.is_closed.store(true, Relaxed);
    let has_writers = common.writers.get() > 0;
    service.evict_writers();
    service
        .wait_until(WRITERS_WAIT_MS, || common.writers.get() == 0)
        .await;
    if common.is_restarting() {
        join_all(service.all().iter().map(|it| save_open_replicas(it))).await;
    }
    if has_writers {
        service.sleep(FLUSH_MS).await;
    }
    shut_down_stores(service).await;
}
