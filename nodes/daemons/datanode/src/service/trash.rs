//! What this DataNode keeps while a rolling upgrade is open (HDFS: its trash), and what becomes of it.

use super::BlockPoolService;
use hadal_env::Env;
use hadal_proto::datanode::RolledBack;
use hadal_types::TxId;
use std::rc::Rc;

/// The upgrade was finalized: removes what was set aside for it.
pub(crate) fn empty<E: Env>(service: &Rc<BlockPoolService<E>>, upgrade: TxId) {
    // All shards share the trash of a volume.
    let shard = Rc::clone(&service.first);
    service.env.spawn("datanode trash", async move {
        let Ok(store) = shard.store() else { return };
        match store.empty_trash(upgrade).await {
            Ok(count) => {
                tracing::info!("removed {count} replicas that were kept for upgrade {upgrade}");
            }
            Err(error) => {
                tracing::warn!("removing what was kept for upgrade {upgrade}: {error}");
                shard.suspect_volumes();
            }
        }
    });
}

/// These upgrades were rolled back: each shard brings back what was set aside for them. To be awaited before the NameNode that says so
/// gets a report, since it would miss those replicas.
pub(crate) async fn bring_back<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    rolled_back: &[RolledBack],
) {
    let Ok(store) = service.store() else {
        return;
    };
    // The others wait, too. A NameNode whose DataNodes have all reported gives up the last block of an open file if nobody has it.
    let _turn = service.bringing_back.lock().await;
    let mut is_changed = false;
    for back in rolled_back {
        if store.trash_upgrades().contains(&back.upgrade) {
            bring_back_one(service, *back).await;
            is_changed = true;
        }
    }
    if !is_changed {
        return;
    }
    // Other NameNodes may have had a report before.
    let now = service.env.now();
    for slot in service.slots() {
        slot.actor.borrow_mut().report_now(now);
        slot.wake.notify();
    }
}

async fn bring_back_one<E: Env>(service: &Rc<BlockPoolService<E>>, rolled_back: RolledBack) {
    let (working, finished) = async_channel::bounded::<()>(1);
    service.on_each(move |shard| {
        let (shard, working) = (Rc::clone(shard), working.clone());
        shard.env.clone().spawn("datanode rollback", async move {
            let RolledBack {
                upgrade,
                last_stamp,
                given_up_stamp,
            } = rolled_back;
            if let Ok(store) = shard.store() {
                let count = store.bring_back(upgrade, last_stamp, given_up_stamp).await;
                if count > 0 {
                    tracing::info!("upgrade {upgrade} was rolled back: {count} replicas are back");
                }
            }
            drop(working);
        });
    });
    // Nothing is ever sent: `recv` ends when the last shard has dropped `working`.
    let _ = finished.recv().await;
}
