//! The `append` operation, which reopens a closed file.

use super::recovery::RecoverLeaseOp;
use crate::authorizer::{Action, WRITE};
use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::permission::{Access, Intent};
use crate::status::inode_status;
use crate::walks::Progress;
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use core::net::IpAddr;
use hadal_proto::client::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, BlockId, FormatVersion, InodeId};

impl Namesystem {
    pub(super) fn append(
        &mut self,
        context: Context<'_>,
        path: &str,
        new_block: bool,
        writer_host: Option<IpAddr>,
    ) -> Result<Progress, Fault> {
        let inode = self.check_append(context, path)?;
        if !new_block && self.state.tree.striping(inode).is_some() {
            let message = "Append on EC file without new block is not supported. Use NEW_BLOCK \
                           create flag while appending file.";
            return Err(Fault::new(FaultClass::Unsupported, message));
        }
        self.recover_for(context, path, inode, RecoverLeaseOp::Append)?;
        let entry = self
            .state
            .tree
            .get(inode)
            .expect("the path was just resolved");
        let file = entry
            .inode
            .file()
            .expect("the inode was checked to be a file");
        let (last, block_size) = (file.blocks.last(), file.block_size);
        let group = last.and_then(|last| self.converted_group_of(last.id));
        // A converted block needs no live replica unless it is reopened.
        if let Some(last) = last.filter(|_| group.is_none()) {
            self.check_last_block_replication(path, last)?;
        }
        // A rollback restores blocks to their state at the start of the upgrade, so blocks that
        // existed then must not be reopened.
        let can_reopen =
            |last: &Block| last.length < block_size && !self.blocks.is_needed_for_rollback(last.id);
        // A 0.3.0 DataNode lets every writer read. While the cluster may have one, a user without
        // read permission gets no token for existing data.
        let may_reopen =
            self.state.format.version >= FormatVersion::V7 || self.may_read_data(context, inode);
        let reopened = last.filter(|last| !new_block && may_reopen && can_reopen(last));
        // As in HDFS, this applies even if the last block stays closed. A new one would not fit
        // either.
        if let Some(last) = last {
            let restored = group.filter(|_| reopened.is_some());
            self.check_file_growth(inode, block_size.saturating_sub(last.length), 0, restored)?;
            if let Some(group) = restored {
                if !self.restore_group(context.wall_ms, group) {
                    return Ok(Progress::Restoring(group));
                }
                self.check_last_block_replication(path, last)?;
            }
        }
        let located = reopened.and_then(|block| self.blocks.locate(block.id, writer_host));
        let mut replicas = located.map(|block| block.locations).unwrap_or_default();
        // A file can close as soon as the first replicas are reported, and the next append may
        // arrive before the remaining reports. Include the DataNodes that have not reported yet.
        // Otherwise, the block would lose replicas every time an append arrived before the reports.
        if let Some(block) = reopened {
            replicas.extend(self.blocks.unreported_replicas(block.id));
        }
        self.subject.option = new_block;
        let user = &context.caller.user;
        let records_user = self.state.format.version >= FormatVersion::V7;
        self.edit(
            context,
            EditOp::Append {
                inode,
                holder: context.client(),
                block: reopened,
                pipeline: self.blocks.pipeline_members(&replicas),
                user: records_user.then(|| String::from(&**user)),
            },
        );
        if !records_user {
            self.state.leases.set_unrecorded_appender(inode, user);
        }
        let reopened = reopened.map_or(BlockId(0), |block| block.id);
        let response = self.append_response(context, inode, reopened, writer_host);
        Ok(Progress::Done(response))
    }

    /// Resolves the file to append to, running the checks in the same order as HDFS.
    fn check_append(&self, context: Context<'_>, path: &str) -> Result<InodeId, Fault> {
        let checker = self.checker(context);
        let resolved = checker.resolve(path, Intent::Write)?;
        let target = resolved.target();
        if target.is_some_and(|target| target.inode.is_dir()) {
            return Err(Fault::new(
                FaultClass::AlreadyExists,
                format!("Cannot append to directory {resolved}; already exists as a directory."),
            ));
        }
        checker.check(&resolved, Access::target(WRITE))?;
        let target = target.ok_or_else(|| {
            Fault::new(
                FaultClass::NotFound,
                format!(
                    "Failed to append to non-existent file {resolved} for client {}",
                    context.client()
                ),
            )
        })?;
        Ok(target.id)
    }

    /// Checks that the last block has enough live replicas, so that the writer does not start with
    /// an empty pipeline.
    fn check_last_block_replication(&self, path: &str, last: Block) -> Result<(), Fault> {
        if last.id.is_grouped() {
            // Without redundancy, the writer could not close the file again.
            if self.blocks.has_redundancy(last.id) {
                return Ok(());
            }
            let message = format!(
                "append: lastBlock={last} of src={path} is not sufficiently replicated yet: try \
                 again once its group has been repaired"
            );
            return Err(Fault::new(FaultClass::NotReplicatedYet, message));
        }
        let live = self.blocks.stored(last.id).map_or(0, |stored| stored.live);
        let required = u64::from(self.config.min_replication)
            .min(self.blocks.live_datanodes())
            .max(1);
        if u64::from(live) < required {
            return Err(Fault::new(
                FaultClass::NotReplicatedYet,
                format!(
                    "append: lastBlock={last} of src={path} is not sufficiently replicated yet: \
                     {live} of {required} replicas have been reported; try again once its \
                     DataNodes are available"
                ),
            ));
        }
        Ok(())
    }

    /// Builds the response to an append after the file has been opened. `reopened` is 0 if the last
    /// block stayed closed.
    fn append_response(
        &self,
        context: Context<'_>,
        inode: InodeId,
        reopened: BlockId,
        writer_host: Option<IpAddr>,
    ) -> Response {
        let entry = self
            .state
            .tree
            .get(inode)
            .expect("the caller checked that the inode exists");
        let file = entry.inode.file().expect("only files can be appended to");
        let last = file.blocks.last();
        let reopened = last
            .filter(|last| last.id == reopened && !self.blocks.is_complete(last.id))
            .map(|last| {
                let found = self.blocks.locate(last.id, writer_host);
                let mut found = found.unwrap_or_else(|| super::locations::unlocated(last));
                found.block = last;
                found.offset = file.blocks.length() - last.length;
                found.under_construction = true;
                found
            });
        Response::Appended {
            reopened,
            last,
            status: Box::new(inode_status(&self.state.tree, inode)),
            is_readable: self.may_read_data(context, inode),
        }
    }

    fn may_read_data(&self, context: Context<'_>, file: InodeId) -> bool {
        let entry = self.state.tree.expect(file);
        let checker = self.checker(context);
        checker.may_read(file) && checker.require(entry, Action::ReadData).is_ok()
    }

    /// Builds the response to a retried append, provided the caller still has the file open.
    pub(super) fn respond_to_append_retry(
        &self,
        context: Context<'_>,
        inode: InodeId,
        reopened: BlockId,
        writer_host: Option<IpAddr>,
    ) -> Result<Response, Fault> {
        let entry = self.state.tree.get(inode);
        let file = entry.and_then(|entry| entry.inode.file());
        let holds_lease = self.state.leases.holder(inode) == Some(context.client());
        if holds_lease && file.is_some_and(|file| file.is_open) {
            return Ok(self.append_response(context, inode, reopened, writer_host));
        }
        Err(Fault::new(
            FaultClass::LeaseExpired,
            format!(
                "the file that this call originally opened for append (inode {inode}) is no longer open"
            ),
        ))
    }
}
