//! Empties or restores the trash, which holds deleted replicas during a rolling upgrade, as in
//! HDFS.

use super::BlockPoolService;
use hadal_env::Env;
use hadal_proto::datanode::RolledBack;
use hadal_types::TxId;
use std::rc::Rc;

/// Removes the replicas kept for an upgrade that has been finalized.
pub(crate) fn empty<E: Env>(service: &Rc<BlockPoolService<E>>, upgrade: TxId) {
    // All shards share a volume's trash.
    let shard = Rc::clone(&service.first);
    service.env.spawn("datanode trash", async move {
        let Ok(store) = shard.store() else { return };
        match store.empty_trash(upgrade).await {
            Ok(count) => {
                tracing::info!("removed {count} replicas that were kept for upgrade {upgrade}");
            }
            Err(error) => {
                tracing::warn!("cannot empty the trash for upgrade {upgrade}: {error}");
                shard.suspect_volumes();
            }
        }
    });
}

/// Tells each shard to restore the replicas kept for upgrades that were rolled back. This must
/// complete before a report is sent to the NameNode that announced the rollback, or the report
/// would omit those replicas.
pub(crate) async fn restore_from_trash<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    rolled_back: &[RolledBack],
) {
    let Ok(store) = service.store() else {
        return;
    };
    // Take the lock so that the other actors also wait for the restore before they report.
    // Reporting too early could lose data: once all DataNodes have reported, a NameNode abandons
    // the last block of an open file if no DataNode has a replica.
    let _guard = service.restore_lock.lock().await;
    let mut is_changed = false;
    for rollback in rolled_back {
        if store.trash_upgrades().contains(&rollback.upgrade) {
            restore_one(service, *rollback).await;
            is_changed = true;
        }
    }
    if !is_changed {
        return;
    }
    // Other NameNodes may have received a report before the restore.
    let now = service.env.now();
    for slot in service.slots() {
        slot.actor.borrow_mut().report_now(now);
        slot.wake.notify();
    }
}

async fn restore_one<E: Env>(service: &Rc<BlockPoolService<E>>, rolled_back: RolledBack) {
    let (done_tx, done_rx) = async_channel::bounded::<()>(1);
    service.on_each(move |shard| {
        let (shard, done_tx) = (Rc::clone(shard), done_tx.clone());
        shard.env.clone().spawn("datanode rollback", async move {
            let RolledBack {
                upgrade,
                last_stamp,
                last_abandoned_stamp,
            } = rolled_back;
            if let Ok(store) = shard.store() {
                let count = store
                    .restore_from_trash(upgrade, last_stamp, last_abandoned_stamp)
                    .await;
                if count > 0 {
                    tracing::info!("upgrade {upgrade} was rolled back: restored {count} replicas");
                }
            }
            drop(done_tx);
        });
    });
    // Nothing is ever sent. `recv` returns when the last shard drops `done_tx`.
    let _ = done_rx.recv().await;
}
