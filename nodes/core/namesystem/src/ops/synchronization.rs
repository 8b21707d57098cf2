//! The `commitBlockSynchronization` operation. A DataNode reports the result of a block recovery,
//! and the NameNode closes the file.

use super::recovery::{close, close_without_replicas, record_loss};
use super::write::{ReportedTargets, Targets};
use crate::transaction::Transaction;
use alloc::format;
use alloc::string::String;
use hadal_namespace::inode::striping::capacity;
use hadal_namespace::lease::TRUNCATE_HOLDER;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, BlockId, DatanodeUuid, GenerationStamp};

/// Applies the result of a block recovery. The caller has already checked that this NameNode is
/// active. If the result reaches a standby instead, it is rejected, and the new active NameNode
/// starts another recovery.
pub(super) fn commit_synchronization(
    tx: &mut Transaction<'_>,
    block: BlockId,
    recovery_id: GenerationStamp,
    length: u64,
    rotted_bytes: u64,
    targets: ReportedTargets,
    delete: bool,
) -> Result<(), Fault> {
    if tx.blocks.in_safe_mode() {
        return Err(Fault::new(
            FaultClass::SafeMode,
            format!("Cannot commitBlockSynchronization of {block} while in safe mode"),
        ));
    }
    let Some(stored) = tx.blocks.stored(block) else {
        if delete {
            // This is a retry of a call that already succeeded.
            return Ok(());
        }
        return Err(Fault::new(
            FaultClass::NotFound,
            format!("{block} is not known to this NameNode; its file may have been deleted"),
        ));
    };
    let inode = stored.inode;
    let tree = tx.tree();
    let file = tree.file(inode);
    let Some(file) = file.filter(|file| file.is_open) else {
        // This is either a retry of the call that closed the file, or a result that arrived too
        // late.
        return if stored.block.generation_stamp == recovery_id {
            Ok(())
        } else {
            Err(stale(format!(
                "{block} belongs to a closed file (inode {inode}); the result of recovery {recovery_id} arrived too late"
            )))
        };
    };
    let Some(last_block) = file.blocks.last().filter(|last| last.id == block) else {
        return Err(stale(format!(
            "{block} is not the last block of its file (inode {inode})"
        )));
    };
    let policy = tree.striping(inode);
    let block_size = capacity(policy, file.block_size);
    tx.blocks
        .check_recovery(block, recovery_id)
        .map_err(|error| stale(format!("{error}")))?;
    if length > block_size || recovery_id > tx.state().counters().generation_stamp {
        return Err(Fault::new(
            FaultClass::InvalidArgument,
            format!(
                "recovery {recovery_id} of {block} has an invalid result (length {length}, block size {block_size})"
            ),
        ));
    }
    let holder = tx.state().leases().holder(inode).expect("the file is open");
    let stored_length = last_block.length.max(length.saturating_add(rotted_bytes));
    // A group without a whole stripe has nothing to keep.
    if delete || (policy.is_some() && length == 0) {
        close_without_replicas(tx, inode, holder, last_block, stored_length);
        return Ok(());
    }
    if holder == TRUNCATE_HOLDER && length != last_block.length {
        return Err(Fault::new(
            FaultClass::InvalidArgument,
            format!(
                "recovery {recovery_id} of {block} ended with length {length}, but the block is being truncated to {} bytes",
                last_block.length
            ),
        ));
    }
    record_loss(tx, inode, block, stored_length.saturating_sub(length));
    let recovered = Block {
        id: block,
        generation_stamp: recovery_id,
        length,
    };
    // A single edit records the generation stamp and length, closes the file and releases the
    // lease, so a standby never sees a partial result.
    let pipeline = Targets::new(policy, targets).to_members(tx.blocks);
    tx.blocks.set_pipeline(block, pipeline.into());
    close(tx, inode, holder, Some(recovered));
    Ok(())
}

/// Schedules the next attempt after a block recovery has failed, unless it has been superseded.
pub(super) fn note_failure(
    tx: &mut Transaction<'_>,
    block: BlockId,
    recovery_id: GenerationStamp,
    lost_disks: &[DatanodeUuid],
) {
    if let Ok(retry_at) = tx
        .blocks
        .recovery_failed(tx.now, block, recovery_id, lost_disks)
        && let Some(stored) = tx.blocks.stored(block)
    {
        tx.backlog.lease_monitor.retry_at(stored.inode, retry_at);
    }
}

fn stale(message: String) -> Fault {
    Fault::new(FaultClass::StaleReplica, message)
}
