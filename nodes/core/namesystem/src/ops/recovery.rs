//! Lease recovery, which closes files that their writers have abandoned.
//!
//! If the last block is incomplete, a DataNode first brings its replicas to the same length (block
//! recovery). `synchronization.rs` handles the result and closes the file.

use super::conversion::restore::fence_held_calls;
use super::held_recoveries::release_held_recovery;
use crate::output::Event;
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_blocks::RecoveryError;
use hadal_namespace::access::authorizer::WRITE;
use hadal_namespace::access::{Access, Intent};
use hadal_namespace::lease::{IMPORT_HOLDER, NAMENODE_HOLDER, TRUNCATE_HOLDER, is_namenode};
use hadal_proto::admin::AwaitedHolder;
use hadal_proto::client::{RENEWED_FILES_MAX, Response, XAttr};
use hadal_proto::edit::EditOp;
use hadal_proto::xattr::LOST_BYTES_XATTR;
use hadal_proto::{Fault, FaultClass, inode_path};
use hadal_types::{Block, BlockId, BlockState, ClientId, InodeId, Planted};

/// Maximum number of DataNodes and disks that a status report names as awaited.
const AWAITED_MAX: usize = 16;

/// An operation that found the file open and may take over its lease (`RecoverLeaseOp` in HDFS).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RecoverLeaseOp {
    Create,
    Append,
    Truncate,
    DeleteObject,
}

impl RecoverLeaseOp {
    fn name(self) -> &'static str {
        match self {
            Self::Create => "CREATE_FILE",
            Self::Append => "APPEND_FILE",
            Self::Truncate => "TRUNCATE_FILE",
            Self::DeleteObject => "DELETE_OBJECT",
        }
    }
}

pub(crate) fn renew_leases(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    files: &[InodeId],
) -> Result<Response, Fault> {
    if files.len() > RENEWED_FILES_MAX {
        return Err(super::invalid(format!(
            "cannot renew more than {RENEWED_FILES_MAX} leases in one call (got {})",
            files.len()
        )));
    }
    let now = tx.now;
    for inode in files {
        tx.leases_for_renewal().renew(*inode, context.client(), now);
    }
    Ok(Response::Done)
}

pub(crate) fn renew_all_leases(tx: &mut Transaction<'_>, context: Context<'_>) -> Response {
    let (now, leases) = (tx.now, tx.leases_for_renewal());
    if let Some(idle) = leases.renew_for_holder(context.client(), now) {
        tx.blocks.free_in_steps(idle);
    }
    Response::Done
}

pub(super) fn release_own_lease(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    inode: InodeId,
) -> Result<Response, Fault> {
    let holder = tx.state().leases().holder(inode);
    if holder != Some(context.client()) {
        let value = holder.is_none();
        return Ok(Response::Flag { value });
    }
    if tx.tree().staging().file(inode).is_some() {
        return release_lease(tx, inode).map(|value| Response::Flag { value });
    }
    recover_lease(tx, context, &inode_path(inode))
}

pub(super) fn recover_lease(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
) -> Result<Response, Fault> {
    let inode = {
        let checker = tx.checker(context);
        let resolved = checker.resolve(path, Intent::Write)?;
        let inode = resolved.require_file()?.id;
        // A closed file needs no recovery, so no permission is required.
        if tx.state().leases().holder(inode).is_some() || tx.parked.restores.contains(inode) {
            checker.check(&resolved, Access::target(WRITE))?;
        }
        inode
    };
    fence_held_calls(tx, inode);
    let value = match release_lease(tx, inode) {
        Ok(closed) => closed,
        // Recovery is waiting for replicas. The caller only needs to know that the file is
        // still open, and the lease monitor keeps trying.
        Err(fault) if fault.class == FaultClass::RecoveryInProgress => false,
        Err(fault) => return Err(fault),
    };
    Ok(Response::Flag { value })
}

/// Takes over an open file for another operation if the holder's lease has passed
/// the soft limit. Returns `Ok` once the file is closed.
///
/// # Errors
/// Returns `AlreadyBeingCreated` while the holder's lease is valid, and `RecoveryInProgress`
/// while the file is being recovered.
pub(super) fn recover_for(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    inode: InodeId,
    operation: RecoverLeaseOp,
) -> Result<(), Fault> {
    let Some(holder) = tx.state().leases().holder(inode) else {
        return Ok(());
    };
    let caller_is_holder = holder == context.client();
    let reject = |class, reason: &str| {
        let message = format!(
            "Failed to {} {path} for {} because {reason}",
            operation.name(),
            context.client()
        );
        // If the caller holds the lease, report the client's own ID rather than the derived
        // holder ID, so that the client can recognize itself as the holder.
        let reported_holder = if caller_is_holder {
            context.raw_client_id
        } else {
            holder
        };
        let fault = Fault::new(class, message).with_value(inode.0);
        Err(fault.with_hint(format!("{reported_holder}")))
    };
    // The caller holds the lease, but may no longer have the output stream that opened the
    // file. Only the client can tell, so let the client request lease recovery.
    if caller_is_holder {
        return reject(
            FaultClass::AlreadyBeingCreated,
            &format!(
                "{holder} is already the current lease holder. Close the existing stream, or call recoverLease if the stream was lost."
            ),
        );
    }
    let limit_ms = tx.config.lease_soft_limit_ms;
    if !is_namenode(holder) && !tx.state().leases().is_expired(inode, tx.now, limit_ms) {
        return reject(
            FaultClass::AlreadyBeingCreated,
            &format!(
                "this file lease is currently owned by {holder}. If that writer has died, call recoverLease or wait for the lease to expire."
            ),
        );
    }
    match release_lease(tx, inode) {
        Ok(true) => Ok(()),
        Ok(false) if holder == TRUNCATE_HOLDER => reject(
            FaultClass::RecoveryInProgress,
            "the file is being truncated; another recovery is in progress. Try again later.",
        ),
        Ok(false) => reject(
            FaultClass::RecoveryInProgress,
            "lease recovery is in progress. Try again later.",
        ),
        Err(fault) => reject(fault.class, &fault.message),
    }
}

/// Closes an open file without involving its writer (`internalReleaseLease` in HDFS). Returns
/// `true` if the file is now closed, or `false` if a block recovery is in progress.
pub(crate) fn release_lease(tx: &mut Transaction<'_>, inode: InodeId) -> Result<bool, Fault> {
    let Some(holder) = tx.state().leases().holder(inode) else {
        tx.backlog.lease_monitor.remove(inode);
        return Ok(true);
    };
    // Nobody has seen a staged file, so there is nothing to recover.
    if tx.tree().staging().file(inode).is_some() {
        tx.internal_edit(EditOp::DropStaged { inode });
        return Ok(true);
    }
    let file = tx.tree().expect_file(inode);
    let Some(last) = file.blocks.last() else {
        close(tx, inode, holder, None);
        return Ok(true);
    };
    let penultimate = file.blocks.penultimate();
    // A group that has lost too many members never completes, so wait for it only once.
    let ready = penultimate.is_none_or(|block| {
        tx.blocks.is_complete(block.id)
            || (block.id.is_grouped() && tx.backlog.lease_monitor.backoff_expired(tx.now, inode))
    });
    let stored = tx.blocks.stored(last.id);
    match stored.map(|stored| stored.state) {
        Some(BlockState::Complete) if ready => {
            let block = stored.map(|stored| stored.block);
            close(tx, inode, holder, block);
            Ok(true)
        }
        Some(BlockState::Committed) if ready && stored.is_some_and(|s| s.block.length == 0) => {
            // The writer committed the block as empty.
            drop_last(tx, inode, holder, last.id);
            Ok(true)
        }
        Some(BlockState::Committed)
            if ready && tx.backlog.lease_monitor.backoff_expired(tx.now, inode) =>
        {
            // The writer committed the block, but no finalized replica has been reported. The
            // DataNodes may have restarted and left their replicas in the RWR state, in which
            // case block recovery finalizes them.
            recover_block(tx, inode, holder, last)
        }
        Some(BlockState::Complete | BlockState::Committed) => {
            take_over(tx, inode, holder);
            if !tx.backlog.lease_monitor.contains(inode) {
                tx.backlog.lease_monitor.back_off(tx.now, inode);
            }
            Err(in_progress(format!(
                "Failed to release lease for file {}. Committed blocks are waiting to be minimally replicated. Try again later.",
                tx.tree().path_of(inode)
            )))
        }
        _ => recover_block(tx, inode, holder, last),
    }
}

fn recover_block(
    tx: &mut Transaction<'_>,
    inode: InodeId,
    holder: ClientId,
    last: Block,
) -> Result<bool, Fault> {
    let source = tx.tree().copy_source(inode);
    let checked = match source {
        Some(source) => tx.blocks.check_copy(tx.now, last.id, source.id),
        None => tx.blocks.check_start(tx.now, last.id),
    };
    match checked {
        Ok(()) => {}
        // Recovery is already running or is waiting for other DataNodes. Neither case counts as
        // a failed attempt.
        Err(RecoveryError::Running { .. } | RecoveryError::AwaitsOthers(_)) => {
            take_over(tx, inode, holder);
            tx.backlog.lease_monitor.await_recovery(tx.now, inode);
            return Ok(false);
        }
        Err(RecoveryError::GivenUp(_)) => {
            close_without_replicas(tx, inode, holder, last, last.length);
            return Ok(true);
        }
        // HDFS allocated the block, but no DataNode received it. Without a pipeline, there is
        // no particular DataNode to keep waiting for.
        Err(RecoveryError::NoReplica(_))
            if holder == IMPORT_HOLDER && last.length == 0 && !tx.blocks.expects_datanodes() =>
        {
            drop_last(tx, inode, holder, last.id);
            return Ok(true);
        }
        Err(error) => {
            take_over(tx, inode, holder);
            tx.backlog.lease_monitor.back_off(tx.now, inode);
            return Err(in_progress(format!("{error}")));
        }
    }
    // The recovery ID is a new generation stamp. Revoke the lease first, so that the old
    // holder's calls fail from now on.
    take_over(tx, inode, holder);
    let recovery_id = tx.next_stamp();
    let txid = tx.internal_edit(EditOp::AllocateStamp {
        generation_stamp: recovery_id,
    });
    let truncate_to = (holder == TRUNCATE_HOLDER).then_some(last.length);
    let started = match source {
        Some(source) => tx
            .blocks
            .start_copy(tx.now, txid, last.id, recovery_id, source.id),
        None => tx
            .blocks
            .start_recovery(tx.now, txid, last.id, recovery_id, truncate_to),
    };
    started.expect("the check just succeeded");
    tx.backlog.lease_monitor.back_off(tx.now, inode);
    tx.event(Event::LeaseRecoveryStarted {
        inode,
        holder,
        block: Some((last.id, recovery_id)),
    });
    Ok(false)
}

fn take_over(tx: &mut Transaction<'_>, inode: InodeId, holder: ClientId) {
    if !is_namenode(holder) {
        tx.internal_edit(EditOp::ReassignLease {
            inode,
            holder: NAMENODE_HOLDER,
        });
    }
}

/// Closes a file without its last block, which had `lost_bytes`, but has no replica on any DataNode.
pub(super) fn close_without_replicas(
    tx: &mut Transaction<'_>,
    inode: InodeId,
    holder: ClientId,
    last: Block,
    lost_bytes: u64,
) {
    record_loss(tx, inode, last.id, lost_bytes);
    if last.length > 0 {
        // A snapshot may keep the block, and safe mode must not wait for it then.
        tx.internal_edit(EditOp::WriteOff { block: last.id });
        if Planted::KeepLostTail.is_on() {
            return close(tx, inode, holder, Some(last));
        }
    }
    drop_last(tx, inode, holder, last.id);
}

/// Marks a file that is about to lose its last `bytes` bytes, if any. What is left is healthy, so only
/// this mark lets `fsck` show the loss. It is written first, so that no failover can separate a
/// shortened file from its mark.
pub(super) fn record_loss(tx: &mut Transaction<'_>, inode: InodeId, block: BlockId, bytes: u64) {
    if bytes == 0 {
        return;
    }
    let xattr = XAttr {
        name: LOST_BYTES_XATTR.into(),
        value: format!("{bytes} bytes at the end of {block}").into_bytes(),
    };
    tx.internal_edit(EditOp::SetXAttr { inode, xattr });
    let path = tx.tree().path_of(inode);
    tx.event(Event::BytesLost { path, block, bytes });
}

/// Drops the last block and closes the file.
fn drop_last(tx: &mut Transaction<'_>, inode: InodeId, holder: ClientId, block: BlockId) {
    tx.internal_edit(EditOp::AbandonBlock { inode, block });
    close(tx, inode, holder, None);
}

pub(super) fn close(
    tx: &mut Transaction<'_>,
    inode: InodeId,
    holder: ClientId,
    last: Option<Block>,
) {
    let last = last.or_else(|| tx.tree().file(inode)?.blocks.last());
    let penultimate = tx.tree().expect_file(inode).blocks.penultimate();
    // Only a complete group is repaired or reported as missing. Standbys completed this one
    // when it was committed.
    if let Some(group) = penultimate.filter(|block| block.id.is_grouped()) {
        let txid = tx.applied();
        tx.blocks.completed(txid, group);
    }
    // A failover completes committed blocks without waiting for a replica.
    for block in [penultimate, last].into_iter().flatten() {
        if tx.blocks.is_complete(block.id) && tx.blocks.is_awaited(block.id) {
            tx.internal_edit(EditOp::WriteOff { block: block.id });
        }
    }
    tx.internal_edit(EditOp::Close { inode, last });
    if !tx.backlog.lease_monitor.remove(inode) {
        tx.event(Event::LeaseRecoveryStarted {
            inode,
            holder,
            block: None,
        });
    }
    tx.event(Event::LeaseRecovered { inode });
    release_held_recovery(tx, inode, true);
}

/// Returns what the recoveries of these files are waiting for.
pub(crate) fn awaited_holders(
    ns: Reader<'_>,
    files: impl Iterator<Item = InodeId>,
) -> Vec<AwaitedHolder> {
    let blocks = files.filter_map(|inode| ns.tree().file(inode)?.blocks.last());
    let mut awaited = Vec::new();
    for holder in blocks.flat_map(|it| ns.blocks.awaited_holders(it.id)) {
        if awaited.len() < AWAITED_MAX && !awaited.contains(&holder) {
            awaited.push(holder);
        }
    }
    awaited
}

fn in_progress(message: String) -> Fault {
    Fault::new(FaultClass::RecoveryInProgress, message)
}
