//! Runs the replica store's background work, which updates the restart index and frees space.

use super::Shard;
use hadal_env::{DiskHealth, Env};
use hadal_types::StorageUuid;
use std::rc::Rc;
use store_replica::{StoreCounters, StoreError, UPKEEP_INTERVAL_MS};

/// How long to pause between batches of replicas.
const PAUSE_MS: u64 = 1;

/// Starts the upkeep of a shard's store, which must be open.
pub(crate) fn start<E: Env>(shard: &Rc<Shard<E>>) {
    shard.env.spawn("datanode upkeep", run(Rc::clone(shard)));
}

async fn run<E: Env>(shard: Rc<Shard<E>>) {
    let env = &shard.env;
    let mut counted = StoreCounters::default();
    while let Ok(store) = shard.store() {
        count_flushes(&shard, &mut counted, store.counters());
        shard.reservations.borrow_mut().expire(env.now());
        for volume in store.volumes() {
            // Each volume gets its own task, so that a hung disk does not hold up the others.
            if volume.failed.is_none() && volume.health == DiskHealth::Responsive {
                env.spawn(
                    "datanode volume upkeep",
                    round(Rc::clone(&shard), volume.storage),
                );
            }
        }
        env.sleep_until(env.now().after_ms(UPKEEP_INTERVAL_MS))
            .await;
    }
}

/// Adds the flushes since `counted` to the totals that other threads can read.
fn count_flushes<E: Env>(shard: &Shard<E>, counted: &mut StoreCounters, now: StoreCounters) {
    let mut flushes = shard.common.activity.flushes();
    flushes.buffered += now
        .flushes_buffered
        .saturating_sub(counted.flushes_buffered);
    flushes.written += now.flushes_written.saturating_sub(counted.flushes_written);
    *counted = now;
}

async fn round<E: Env>(shard: Rc<Shard<E>>, storage: StorageUuid) {
    let Ok(store) = shard.store() else { return };
    let env = &shard.env;
    let pause = async || env.sleep_until(env.now().after_ms(PAUSE_MS)).await;
    match store.upkeep(storage, pause).await {
        // Heartbeats already report a full disk.
        Ok(()) | Err(StoreError::OutOfSpace { .. }) => {}
        Err(error) => {
            tracing::warn!("background work on {storage} failed: {error}");
            shard.suspect_volumes();
        }
    }
}
