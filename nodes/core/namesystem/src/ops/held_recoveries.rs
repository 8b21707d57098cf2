//! Handles `recoverLease` on a file whose last block has not been reported by any DataNode.
//!
//! After a restart, HDFS drops such a block without consulting the DataNodes and returns `true`,
//! which loses flushed data if a report is merely late. Hadal first queries the DataNodes in the
//! pipeline. That takes one heartbeat interval, so the NameNode delays its reply, and a single call
//! still closes the file.

use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use hadal_namespace::access::Intent;
use hadal_proto::client::{Request, Response};
use hadal_types::{BlockId, BlockState, InodeId};

/// Returns the file's last block if `request` is a lease recovery and the block appears to be
/// unwritten.
pub(crate) fn unwritten_block(
    ns: Reader<'_>,
    context: Context<'_>,
    request: &Request,
) -> Option<BlockId> {
    let Request::RecoverLease { path } = request else {
        return None;
    };
    let resolved = ns.checker(context).resolve(path, Intent::Read).ok()?;
    let entry = resolved.target()?;
    let last = entry.inode.file()?.blocks.last()?;
    ns.blocks.looks_unwritten(last.id).then_some(last.id)
}

/// Holds the reply to a call that has started the recovery of `block`. Returns whether the
/// reply was held.
pub(crate) fn hold_for_recovery(tx: &mut Transaction<'_>, ticket: u64, block: BlockId) -> bool {
    let stored = tx.blocks.stored(block);
    let Some(stored) = stored.filter(|it| it.state == BlockState::UnderRecovery) else {
        return false;
    };
    tx.parked.recoveries.hold(tx.now, stored.inode, ticket);
    true
}

/// Replies to the call that is waiting for this file, if any.
pub(super) fn release_held_recovery(tx: &mut Transaction<'_>, inode: InodeId, is_closed: bool) {
    if let Some(ticket) = tx.parked.recoveries.take(inode) {
        tx.answer(ticket, Ok(Response::Flag { value: is_closed }));
    }
}

pub(crate) fn expire_held_recoveries(tx: &mut Transaction<'_>) {
    for inode in tx.parked.recoveries.expired(tx.now) {
        release_held_recovery(tx, inode, false);
    }
}
