//! Records that DataNodes have seen newer metadata, and discards it if an operator says so.

use crate::output::Event;
use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use alloc::vec::Vec;
use hadal_proto::Fault;
use hadal_proto::access_key::AccessKeyId;
use hadal_proto::edit::EditOp;
use hadal_types::{BlockId, Epoch, GenerationStamp, Planted, TxId};

/// The number of block IDs and generation stamps to skip beyond a replica that may be forged.
const FORGED_MARGIN: u64 = 1 << 20;

/// On the active NameNode, journals the fact that DataNodes have seen a newer state than this
/// namespace. A deposed NameNode can also reach this code, because DataNodes have seen its
/// successor's state. That is harmless, because the deposed NameNode's edit never commits.
pub(crate) fn journal_newer_history(tx: &mut Transaction<'_>) {
    if !tx.role.is_active() || !tx.blocks.datanodes_report_newer_metadata() {
        return;
    }
    let newest = tx.blocks.newest();
    // Without block tokens, any client can create a replica with a made-up ID, so a high block
    // ID does not prove that newer metadata exists. Txids are better evidence, because
    // DataNodes learn them only from NameNodes, on every heartbeat. However, a DataNode forgets
    // the txids when it restarts. A replica is therefore treated as forged only if it appeared
    // after its storage registered with this NameNode.
    let may_be_forged = !tx.config.block_tokens
        && !tx.blocks.registered_with_newer_replicas()
        && newest.txid <= tx.applied()
        && newest.epoch <= tx.role.epoch;
    if may_be_forged {
        tx.event(Event::UnallocatedReplicas {
            block: newest.block,
            generation_stamp: newest.generation_stamp,
        });
        let (block, stamp) = highest_ids(tx.reader());
        let op = EditOp::KeepOlder {
            epoch: Epoch(tx.role.epoch.0.saturating_sub(1)),
            block: BlockId(block.0 + FORGED_MARGIN),
            generation_stamp: GenerationStamp(stamp.0 + FORGED_MARGIN),
        };
        tx.internal_edit(op);
        tx.start_id_ranges();
        return;
    }
    let op = EditOp::StaleMetadata {
        epoch: newest.epoch,
        txid: newest.txid,
        txid_epoch: newest.txid_epoch,
        block: newest.block,
        generation_stamp: newest.generation_stamp,
    };
    tx.internal_edit(op);
}

/// Implements `dfsadmin -safemode forceExit`, which leaves safe mode regardless of what is
/// missing. If this NameNode is active and its metadata is stale, it keeps the stale metadata
/// and discards the newer state that DataNodes have seen.
pub(crate) fn force_exit(tx: &mut Transaction<'_>) {
    if tx.role.is_active() && tx.state().history().stale_metadata.is_some() {
        let newest = tx.blocks.newest();
        let epoch = newest.epoch.max(newest.txid_epoch).max(tx.role.epoch);
        discard_newer_history(tx, epoch.max(tx.state().history().epoch));
    }
    tx.blocks.leave_safe_mode(tx.now);
}

/// Returns the highest block ID and generation stamp that were allocated here or reported.
fn highest_ids(ns: Reader<'_>) -> (BlockId, GenerationStamp) {
    let (newest, counters) = (ns.blocks.newest(), ns.state.counters());
    (
        newest.block.max(counters.block),
        newest.generation_stamp.max(counters.generation_stamp),
    )
}

/// Discards all newer state, up to `epoch`.
pub(crate) fn discard_newer_history(tx: &mut Transaction<'_>, epoch: Epoch) -> TxId {
    revoke_access_keys(tx);
    let (block, stamp) = highest_ids(tx.reader());
    let (block, generation_stamp) = tx.allocator().beyond(block, stamp);
    tx.internal_edit(EditOp::KeepOlder {
        epoch,
        block,
        generation_stamp,
    })
}

/// Like [`discard_newer_history`], but also rolls back the open upgrade.
pub(crate) fn roll_back(tx: &mut Transaction<'_>) -> TxId {
    revoke_access_keys(tx);
    let (block, stamp) = highest_ids(tx.reader());
    let (block, generation_stamp) = tx.allocator().beyond(block, stamp);
    let epoch = Epoch(tx.role.epoch.0.saturating_sub(1));
    tx.internal_edit(EditOp::RollBack {
        epoch,
        block,
        generation_stamp,
    })
}

/// Rejects a login with an access key while the metadata may lack its revocation.
pub(super) fn check_revocations_known(ns: Reader<'_>) -> Result<(), Fault> {
    if ns.state.history().stale_metadata.is_some()
        && ns.config.keep_restored_access_keys != Some(true)
    {
        return Err(ns.safe_mode_fault("Cannot accept access keys"));
    }
    Ok(())
}

/// Revokes all access keys, since nothing records which ones the lost edits revoked. This must
/// precede the edit that discards those edits, so that a crash cannot commit that alone.
///
/// As in HDFS, delegation tokens stay valid. They expire, and running jobs cannot replace them.
fn revoke_access_keys(tx: &mut Transaction<'_>) {
    if tx.config.keep_restored_access_keys == Some(true) || Planted::ReviveAccessKeys.is_on() {
        return;
    }
    let keys: Vec<_> = tx
        .tree()
        .access_keys()
        .all(AccessKeyId::default())
        .map(|it| it.info.id)
        .collect();
    if !keys.is_empty() {
        tx.event(Event::AccessKeysRevoked { count: keys.len() });
    }
    for id in keys {
        tx.internal_edit(EditOp::RemoveAccessKey { id });
    }
}
