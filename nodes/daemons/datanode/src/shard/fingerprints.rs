//! Computes the fingerprints of this shard's internal blocks.

use super::Shard;
use super::notice::Notice;
use hadal_blockpool::WorkClass;
use hadal_blockpool::fingerprints::RunningCrc;
use hadal_env::Env;
use hadal_proto::erasure::ReplicaFingerprint;
use hadal_types::BlockId;
use std::rc::Rc;
use store_replica::{ReadPart, ReplicaInfo, StoreError, VerifyOutcome};

/// Starts computing a replica's fingerprint, if it needs one.
pub(crate) fn begin(info: &ReplicaInfo) -> Option<Box<RunningCrc>> {
    let is_grouped = info.block.id.is_grouped();
    is_grouped.then(|| Box::new(RunningCrc::new(info.bytes_per_checksum)))
}

/// Like [`store_replica::ReplicaStore::verify_paced`], but also reports the fingerprint of an
/// intact internal block.
pub(super) async fn verify<E: Env>(
    shard: &Shard<E>,
    id: BlockId,
    class: WorkClass,
    done: impl AsyncFnMut(u64),
) -> Result<VerifyOutcome, StoreError> {
    let store = shard.store().map_err(|_| StoreError::NotFound { id })?;
    let Some(info) = store.get(id) else {
        return Ok(VerifyOutcome::Gone);
    };
    // If the checksum settings cannot be read, the verification fails too and reports the replica.
    let described = if id.is_grouped() {
        store.describe(id).await.ok()
    } else {
        None
    };
    let info = described.unwrap_or(info);
    let mut running = described.as_ref().and_then(begin);
    let inspect = |part: &ReadPart| {
        if let Some(running) = &mut running {
            running.add(part.offset, part.data.len() as u64, &part.checksums);
        }
    };
    let turn = async || shard.background_turn(class, info.storage, true).await;
    let outcome = store.verify_paced(id, turn, inspect, done).await?;
    let fingerprint = running.and_then(|it| it.fingerprint(info.block.length, info.writer_crc));
    if let (VerifyOutcome::Ok { .. }, Some(fingerprint)) = (&outcome, fingerprint) {
        shard.notices.send(Notice::Fingerprint(ReplicaFingerprint {
            storage: info.storage,
            block: info.block,
            fingerprint,
        }));
        shard.notices.wait_for_capacity(&shard.env).await;
    }
    Ok(outcome)
}

/// Reports the fingerprint of a replica that did not arrive in one stream, as after a recovery.
pub(crate) async fn read_back<E: Env>(shard: Rc<Shard<E>>, id: BlockId) {
    // This is urgent, because a block without a fingerprint takes one more source to rebuild.
    let outcome = verify(&shard, id, WorkClass::Rereplication, async |_| {}).await;
    if matches!(outcome, Ok(VerifyOutcome::Corrupt { .. }) | Err(_)) {
        shard.check_replica(id).await;
    }
}
