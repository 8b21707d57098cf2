//! Lease recovery, which closes files that their writers have abandoned.
//!
//! If the last block is incomplete, a DataNode first brings its replicas to the same length (block
//! recovery). `synchronization.rs` handles the result and closes the file.

use crate::authorizer::WRITE;
use crate::context::Context;
use crate::lease::{IMPORT_HOLDER, NAMENODE_HOLDER, TRUNCATE_HOLDER, is_namenode};
use crate::namesystem::Namesystem;
use crate::output::Event;
use crate::permission::{Access, Intent};
use alloc::format;
use alloc::string::String;
use hadal_blocks::RecoveryError;
use hadal_proto::client::{RENEWED_FILES_MAX, Response};
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, FaultClass, inode_path};
use hadal_types::{Block, BlockId, BlockState, ClientId, FormatVersion, InodeId, Tick};

/// Maximum number of client leases that the lease monitor checks per run.
const LEASES_PER_RUN: usize = 1_000;
/// Delay between lease monitor runs while there is a backlog, in milliseconds. The pause lets other
/// calls proceed.
const BUSY_PAUSE_MS: u64 = 2;

/// An operation that found the file open and may take over its lease (`RecoverLeaseOp` in HDFS).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RecoverLeaseOp {
    Create,
    Append,
    Truncate,
}

impl RecoverLeaseOp {
    fn name(self) -> &'static str {
        match self {
            Self::Create => "CREATE_FILE",
            Self::Append => "APPEND_FILE",
            Self::Truncate => "TRUNCATE_FILE",
        }
    }
}

impl Namesystem {
    pub(crate) fn renew_leases(
        &mut self,
        context: Context<'_>,
        files: &[InodeId],
    ) -> Result<Response, Fault> {
        if files.len() > RENEWED_FILES_MAX {
            return Err(super::invalid(format!(
                "cannot renew more than {RENEWED_FILES_MAX} leases in one call (got {})",
                files.len()
            )));
        }
        for inode in files {
            let leases = &mut self.state.leases;
            leases.renew(*inode, context.client(), context.now);
        }
        Ok(Response::Done)
    }

    pub(crate) fn renew_all_leases(&mut self, context: Context<'_>) -> Response {
        let leases = &mut self.state.leases;
        leases.renew_for_holder(context.client(), context.now);
        Response::Done
    }

    pub(super) fn release_own_lease(
        &mut self,
        context: Context<'_>,
        inode: InodeId,
    ) -> Result<Response, Fault> {
        let holder = self.state.leases.holder(inode);
        if holder != Some(context.client()) {
            let value = holder.is_none();
            return Ok(Response::Flag { value });
        }
        self.recover_lease(context, &inode_path(inode))
    }

    pub(super) fn recover_lease(
        &mut self,
        context: Context<'_>,
        path: &str,
    ) -> Result<Response, Fault> {
        let inode = {
            let checker = self.checker(context);
            let resolved = checker.resolve(path, Intent::Write)?;
            let inode = resolved.require_file()?.id;
            // A closed file needs no recovery, so no permission is required.
            if self.state.leases.holder(inode).is_some() || self.has_held_calls(inode) {
                checker.check(&resolved, Access::target(WRITE))?;
            }
            inode
        };
        self.fence_held_calls(inode);
        let value = match self.release_lease(context.now, context.wall_ms, inode) {
            Ok(closed) => closed,
            // Recovery is waiting for replicas. The caller only needs to know that the file is
            // still open, and the lease monitor keeps trying.
            Err(fault) if fault.class == FaultClass::RecoveryInProgress => false,
            Err(fault) => return Err(fault),
        };
        Ok(Response::Flag { value })
    }

    /// Takes over an open file for a create, append or truncate if the holder's lease has passed
    /// the soft limit. Returns `Ok` once the file is closed.
    ///
    /// # Errors
    /// Returns `AlreadyBeingCreated` while the holder's lease is valid, and `RecoveryInProgress`
    /// while the file is being recovered.
    pub(super) fn recover_for(
        &mut self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        operation: RecoverLeaseOp,
    ) -> Result<(), Fault> {
        let Some(holder) = self.state.leases.holder(inode) else {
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
        let limit_ms = self.config.lease_soft_limit_ms;
        if !is_namenode(holder) && !self.state.leases.is_expired(inode, context.now, limit_ms) {
            return reject(
                FaultClass::AlreadyBeingCreated,
                &format!(
                    "this file lease is currently owned by {holder}. If that writer has died, call recoverLease or wait for the lease to expire."
                ),
            );
        }
        match self.release_lease(context.now, context.wall_ms, inode) {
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

    /// Keeps the last two blocks of open files from prolonging startup safe mode. A writer commits
    /// these before any DataNode has confirmed them, and the journal does not record whether one did.
    /// The same goes for blocks that were written off when lease recovery closed their files.
    pub(crate) fn excuse_unconfirmed_blocks(&mut self, now: Tick) {
        if now < self.next_excuse {
            return;
        }
        self.next_excuse = now.after_ms(self.config.lease_check_ms);
        let tree = &self.state.tree;
        let tails = self
            .state
            .leases
            .open_from(InodeId(0))
            .flat_map(|(inode, _)| {
                let blocks = tree.expect_file(inode).blocks;
                [blocks.penultimate(), blocks.last()]
            });
        let written_off = &self.state.history.written_off;
        let ids = tails
            .flatten()
            .map(|it| it.id)
            .filter(|it| !written_off.contains(it));
        let ids = ids.chain(written_off.iter().copied());
        // A block that has been converted was certainly written.
        self.blocks
            .excuse_from_safe_mode(ids.filter(|it| tree.groups.containing(*it).is_none()));
    }

    /// Runs the lease monitor, which recovers files past the hard limit and retries recoveries in
    /// progress. Returns the delay until the next run, in milliseconds.
    pub(crate) fn check_leases(&mut self, now: Tick, wall_ms: u64) -> u64 {
        self.expire_held_recoveries(now);
        // In safe mode, DataNodes have not reported yet, so the set of replicas is unknown.
        if self.blocks.in_safe_mode() {
            return self.config.lease_check_ms;
        }
        let max_files = self.config.lease_checks_max.max(1);
        let limit_ms = self.config.lease_hard_limit_ms;
        let mut due = self.lease_monitor.due(now, max_files);
        let (expired, mut has_more) = self.state.leases.expired(now, limit_ms, LEASES_PER_RUN);
        let expired = expired.into_iter();
        let is_new = |inode: &InodeId| !self.lease_monitor.contains(*inode);
        due.extend(expired.filter(is_new).take(max_files - due.len()));
        has_more |= due.len() == max_files;
        for inode in due {
            if self.state.leases.holder(inode).is_none() {
                self.lease_monitor.remove(inode);
                continue;
            }
            // An error only means that the file cannot be closed yet.
            if self.release_lease(now, wall_ms, inode).is_err() {
                self.lease_monitor.back_off(now, inode);
            }
        }
        if has_more {
            BUSY_PAUSE_MS
        } else {
            self.config.lease_check_ms
        }
    }

    /// Closes an open file without involving its writer (`internalReleaseLease` in HDFS). Returns
    /// `true` if the file is now closed, or `false` if a block recovery is in progress.
    pub(super) fn release_lease(
        &mut self,
        now: Tick,
        wall_ms: u64,
        inode: InodeId,
    ) -> Result<bool, Fault> {
        let Some(holder) = self.state.leases.holder(inode) else {
            self.lease_monitor.remove(inode);
            return Ok(true);
        };
        let entry = self
            .state
            .tree
            .get(inode)
            .expect("an open file exists in the tree");
        let file = entry.inode.file().expect("only files can be open");
        let Some(last) = file.blocks.last() else {
            self.close(wall_ms, inode, holder, None);
            return Ok(true);
        };
        let penultimate = file.blocks.penultimate();
        // A group that has lost too many members never completes, so wait for it only once.
        let ready = penultimate.is_none_or(|block| {
            self.blocks.is_complete(block.id)
                || (block.id.is_grouped() && self.lease_monitor.backoff_expired(now, inode))
        });
        let stored = self.blocks.stored(last.id);
        match stored.map(|stored| stored.state) {
            Some(BlockState::Complete) if ready => {
                let block = stored.map(|stored| stored.block);
                self.close(wall_ms, inode, holder, block);
                Ok(true)
            }
            Some(BlockState::Committed) if ready && stored.is_some_and(|s| s.block.length == 0) => {
                // The writer committed the block as empty.
                self.drop_last(wall_ms, inode, holder, last.id);
                Ok(true)
            }
            Some(BlockState::Committed)
                if ready && self.lease_monitor.backoff_expired(now, inode) =>
            {
                // The writer committed the block, but no finalized replica has been reported. The
                // DataNodes may have restarted and left their replicas in the RWR state, in which
                // case block recovery finalizes them.
                self.recover_block(now, wall_ms, inode, holder, last)
            }
            Some(BlockState::Complete | BlockState::Committed) => {
                self.take_over(wall_ms, inode, holder);
                if !self.lease_monitor.contains(inode) {
                    self.lease_monitor.back_off(now, inode);
                }
                Err(in_progress(format!(
                    "Failed to release lease for file {}. Committed blocks are waiting to be minimally replicated. Try again later.",
                    self.state.tree.path_of(inode)
                )))
            }
            _ => self.recover_block(now, wall_ms, inode, holder, last),
        }
    }

    fn recover_block(
        &mut self,
        now: Tick,
        wall_ms: u64,
        inode: InodeId,
        holder: ClientId,
        last: Block,
    ) -> Result<bool, Fault> {
        let source = self.state.tree.copy_source(inode);
        let checked = match source {
            Some(source) => self.blocks.check_copy(now, last.id, source.id),
            None => self.blocks.check_start(now, last.id),
        };
        match checked {
            Ok(()) => {}
            // Recovery is already running or is waiting for other DataNodes. Neither case counts as
            // a failed attempt.
            Err(RecoveryError::Running { .. } | RecoveryError::AwaitsOthers(_)) => {
                self.take_over(wall_ms, inode, holder);
                self.lease_monitor.await_recovery(now, inode);
                return Ok(false);
            }
            Err(RecoveryError::GivenUp(_)) => {
                self.close_without_replicas(wall_ms, inode, holder, last);
                return Ok(true);
            }
            // HDFS allocated the block, but no DataNode received it. Without a pipeline, there is
            // no particular DataNode to keep waiting for.
            Err(RecoveryError::NoReplica(_))
                if holder == IMPORT_HOLDER
                    && last.length == 0
                    && !self.blocks.expects_datanodes() =>
            {
                self.drop_last(wall_ms, inode, holder, last.id);
                return Ok(true);
            }
            Err(error) => {
                self.take_over(wall_ms, inode, holder);
                self.lease_monitor.back_off(now, inode);
                return Err(in_progress(format!("{error}")));
            }
        }
        // The recovery ID is a new generation stamp. Revoke the lease first, so that the old
        // holder's calls fail from now on.
        self.take_over(wall_ms, inode, holder);
        let recovery_id = self.next_stamp();
        let txid = self.internal_edit(
            wall_ms,
            EditOp::AllocateStamp {
                generation_stamp: recovery_id,
            },
        );
        let truncate_to = (holder == TRUNCATE_HOLDER).then_some(last.length);
        let started = match source {
            Some(source) => self
                .blocks
                .start_copy(now, txid, last.id, recovery_id, source.id),
            None => self
                .blocks
                .start_recovery(now, txid, last.id, recovery_id, truncate_to),
        };
        started.expect("the check just succeeded");
        self.lease_monitor.back_off(now, inode);
        self.event(Event::LeaseRecoveryStarted {
            inode,
            holder,
            block: Some((last.id, recovery_id)),
        });
        Ok(false)
    }

    fn take_over(&mut self, wall_ms: u64, inode: InodeId, holder: ClientId) {
        if !is_namenode(holder) {
            self.internal_edit(
                wall_ms,
                EditOp::ReassignLease {
                    inode,
                    holder: NAMENODE_HOLDER,
                },
            );
        }
    }

    /// Closes a file whose last block has no replica on any DataNode.
    pub(super) fn close_without_replicas(
        &mut self,
        wall_ms: u64,
        inode: InodeId,
        holder: ClientId,
        last: Block,
    ) {
        if last.length == 0 {
            self.drop_last(wall_ms, inode, holder, last.id);
        } else {
            // The block did contain data, because a flush or a truncate recorded its length.
            // Silently shortening the file would hide the loss, so keep the block and let it show
            // up as missing.
            self.write_off(wall_ms, last.id);
            self.close(wall_ms, inode, holder, Some(last));
        }
    }

    fn write_off(&mut self, wall_ms: u64, block: BlockId) {
        if self.state.format.version >= FormatVersion::V7 {
            self.internal_edit(wall_ms, EditOp::WriteOff { block });
        }
    }

    /// Drops an empty last block and closes the file.
    fn drop_last(&mut self, wall_ms: u64, inode: InodeId, holder: ClientId, block: BlockId) {
        self.internal_edit(wall_ms, EditOp::AbandonBlock { inode, block });
        self.close(wall_ms, inode, holder, None);
    }

    pub(super) fn close(
        &mut self,
        wall_ms: u64,
        inode: InodeId,
        holder: ClientId,
        last: Option<Block>,
    ) {
        let last = last.or_else(|| {
            let entry = self.state.tree.get(inode)?;
            entry.inode.file()?.blocks.last()
        });
        let penultimate = self.state.tree.expect_file(inode).blocks.penultimate();
        // Only a complete group is repaired or reported as missing. Standbys completed this one
        // when it was committed.
        if let Some(group) = penultimate.filter(|block| block.id.is_grouped()) {
            let txid = self.applied();
            self.blocks.completed(txid, group);
        }
        // A failover completes committed blocks without waiting for a replica.
        for block in [penultimate, last].into_iter().flatten() {
            if self.blocks.is_complete(block.id) && self.blocks.is_awaited(block.id) {
                self.write_off(wall_ms, block.id);
            }
        }
        self.internal_edit(wall_ms, EditOp::Close { inode, last });
        if !self.lease_monitor.remove(inode) {
            self.event(Event::LeaseRecoveryStarted {
                inode,
                holder,
                block: None,
            });
        }
        self.event(Event::LeaseRecovered { inode });
        self.release_held_recovery(inode, true);
    }
}

fn in_progress(message: String) -> Fault {
    Fault::new(FaultClass::RecoveryInProgress, message)
}
