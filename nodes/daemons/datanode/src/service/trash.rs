//! Empties or restores the trash, which holds deleted replicas during a rolling upgrade, as in
//! HDFS.

use super::BlockPoolService;
use hadal_env::Env;
use hadal_proto::datanode::{RolledBack, StampRange};
use hadal_types::{GenerationStamp, TxId};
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
    for rollback in rolled_back {
        // A disk that missed the rollback may join later.
        let stamps = rollback.last_stamp.next()..=rollback.last_abandoned_stamp;
        service.on_each(move |shard| {
            if let Ok(store) = shard.store() {
                store.note_abandoned(stamps.clone());
            }
        });
    }
    // Take the lock so that the other actors also wait for the restore before they report.
    // Reporting too early could lose data: once all DataNodes have reported, a NameNode abandons
    // the last block of an open file if no DataNode has a replica.
    let _guard = service.restore_lock.lock().await;
    let mut is_changed = false;
    for rollback in rolled_back {
        if store.trash_upgrades().contains(&rollback.upgrade) {
            let (after, last) = (rollback.last_stamp, rollback.last_abandoned_stamp);
            restore_one(
                service,
                rollback.upgrade,
                &[StampRange { after, last }],
                last,
            )
            .await;
            is_changed = true;
        }
    }
    if is_changed {
        // Other NameNodes may have received a report before the restore.
        service.each_actor(|actor, now| actor.report_now(now));
    }
}

/// Runs [`hadal_proto::datanode::Action::RestoreTrash`].
pub(crate) fn restore<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    upgrade: TxId,
    foreign: Vec<StampRange>,
    last_stamp: GenerationStamp,
) {
    let owner = Rc::clone(service);
    service.env.spawn("datanode trash", async move {
        // The NameNode repeats the command for as long as heartbeats list the trash.
        if let Some(_guard) = owner.restore_lock.try_lock() {
            restore_one(&owner, upgrade, &foreign, last_stamp).await;
            owner.each_actor(|actor, now| actor.report_now(now));
        }
    });
}

async fn restore_one<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    upgrade: TxId,
    foreign: &[StampRange],
    last_stamp: GenerationStamp,
) {
    let foreign: Vec<_> = foreign.iter().map(|it| it.after.next()..=it.last).collect();
    let (done_tx, done_rx) = async_channel::bounded::<()>(1);
    service.on_each(move |shard| {
        let (shard, done_tx, foreign) = (Rc::clone(shard), done_tx.clone(), foreign.clone());
        shard.env.clone().spawn("datanode rollback", async move {
            if let Ok(store) = shard.store() {
                let count = store
                    .restore_from_trash(upgrade, &foreign, last_stamp)
                    .await;
                if count > 0 {
                    tracing::info!("restored {count} replicas from the trash");
                }
            }
            drop(done_tx);
        });
    });
    // Nothing is ever sent. `recv` returns when the last shard drops `done_tx`.
    let _ = done_rx.recv().await;
}
