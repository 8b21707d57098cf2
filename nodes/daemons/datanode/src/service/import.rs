//! Reports and finalizes the DataNode's part in an import from HDFS.

use super::BlockPoolService;
use hadal_env::Env;
use hadal_proto::import::AdoptedReplicas;
use std::rc::Rc;

/// Returns what the healthy volumes have from HDFS, if anything.
pub(super) fn adopted<E: Env>(service: &BlockPoolService<E>) -> Option<AdoptedReplicas> {
    match service.store().ok()?.import_status() {
        // No volume was imported, or nothing is left of a finalized import.
        (0, 0, true) => None,
        (replicas, held_bytes, is_finalized) => Some(AdoptedReplicas {
            replicas,
            held_bytes,
            is_finalized,
        }),
    }
}

/// Finalizes the import on all volumes, in the background.
pub(super) fn finalize<E: Env>(service: &Rc<BlockPoolService<E>>) {
    let Ok(store) = service.first.store() else {
        return;
    };
    // The NameNode repeats the command until a heartbeat confirms it, so tasks would otherwise pile
    // up behind a slow disk.
    if service.is_finalizing_import.replace(true) {
        return;
    }
    let owner = Rc::clone(service);
    service.env.spawn("datanode import", async move {
        match store.finalize_import().await {
            Ok(()) => tracing::info!("finalized the import from HDFS"),
            Err(error) => {
                tracing::warn!("cannot finish finalizing the import from HDFS: {error}");
                owner.first.suspect_volumes();
            }
        }
        owner.is_finalizing_import.set(false);
    });
}
