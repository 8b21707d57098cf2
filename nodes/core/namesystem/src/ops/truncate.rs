//! The `truncate` operation. It completes immediately if the new length falls on a block boundary.
//! Otherwise, block recovery shortens the last block.
//!
//! Replicas are normally truncated in place and keep their block ID. During a rolling upgrade,
//! DataNodes first save a copy of the replica in the trash. If a snapshot contains the block, the
//! block stays as it is, and recovery copies the remaining data into a new block.

use super::illegal;
use super::recovery::RecoverLeaseOp;
use crate::authorizer::WRITE;
use crate::context::Context;
use crate::inode::BlocksRef;
use crate::lease::TRUNCATE_HOLDER;
use crate::namesystem::Namesystem;
use crate::output::Event;
use crate::permission::{Access, Intent};
use crate::walks::Progress;
use alloc::format;
use hadal_proto::client::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, InodeId};

impl Namesystem {
    pub(super) fn truncate(
        &mut self,
        context: Context<'_>,
        path: &str,
        length: u64,
    ) -> Result<Progress, Fault> {
        let inode = self.check_truncate(context, path)?;
        let current_length = |namesystem: &Self| {
            let entry = namesystem
                .state
                .tree
                .get(inode)
                .expect("the path was just resolved");
            let file = entry
                .inode
                .file()
                .expect("the inode was checked to be a file");
            file.blocks.length()
        };
        // Repeating the same truncate while its recovery is running is not an error.
        if self.state.leases.holder(inode) == Some(TRUNCATE_HOLDER)
            && current_length(self) == length
        {
            return Ok(Progress::Done(Response::Flag { value: false }));
        }
        self.recover_for(context, path, inode, RecoverLeaseOp::Truncate)?;
        let old = current_length(self);
        if length == old {
            return Ok(Progress::Done(Response::Flag { value: true }));
        }
        if length > old {
            return Err(illegal(format!(
                "Cannot truncate to a larger file size. Current size: {old}, truncate size: {length}."
            )));
        }
        let entry = self
            .state
            .tree
            .get(inode)
            .expect("the path was just resolved");
        let file = entry
            .inode
            .file()
            .expect("the inode was checked to be a file");
        let stamp = self.next_stamp();
        let tree = &self.state.tree;
        let (mut recovering, mut is_copy, mut group) = (None, false, None);
        if let Some((index, block)) = truncated_block(file.blocks, length) {
            is_copy = tree.is_block_in_snapshot(inode, index, block);
            group = self.converted_group_of(block.id);
            let id = if is_copy { self.next_block() } else { block.id };
            recovering = Some(Block {
                id,
                generation_stamp: stamp,
                ..block
            });
        }
        let split = self.check_truncate_quota(inode, length)?;
        if let Some(group) = group {
            // The whole group is restored first, and stays so even if the truncate never happens.
            self.check_restore_quota(group).map_err(|mut fault| {
fault.message += "; this truncate must first restore the replicas of a converted group, \
                                  so truncate at a block boundary or raise the quota";
fault
})?;
            if !self.restore_group(context.wall_ms, group) {
                return Ok(Progress::Restoring(group));
            }
        }
        let txid = self.edit(
            context,
            EditOp::Truncate {
                inode,
                length,
                recovering,
            },
        );
        if let Some(group) = split {
            // Otherwise, deleting the snapshot that holds the rest would restore it unchecked.
            self.restore_group(context.wall_ms, group);
        }
        if is_copy {
            // If the copy cannot start now, the lease monitor starts it later.
            self.release_lease(context.now, context.wall_ms, inode).ok();
        } else if let Some(block) = recovering {
            let to = Some(block.length);
            // If no DataNode currently has the block, the lease monitor starts the recovery later.
            let started = self
                .blocks
                .start_recovery(context.now, txid, block.id, stamp, to);
            self.lease_monitor
                .first_attempt(context.now, inode, started.is_ok());
            if started.is_ok() {
                self.event(Event::LeaseRecoveryStarted {
                    inode,
                    holder: TRUNCATE_HOLDER,
                    block: Some((block.id, stamp)),
                });
            }
        }
        Ok(Progress::Done(Response::Flag {
            value: recovering.is_none(),
        }))
    }

    fn check_truncate(&self, context: Context<'_>, path: &str) -> Result<InodeId, Fault> {
        let checker = self.checker(context);
        let resolved = checker.resolve_for(path, Intent::Write, Access::target(WRITE))?;
        let inode = resolved.require_file()?.id;
        if self.state.tree.striping(inode).is_some() {
            let message = format!("Cannot truncate file with striped block {resolved}");
            return Err(Fault::new(FaultClass::Unsupported, message));
        }
        Ok(inode)
    }
}

/// Returns the block that contains offset `length`, shortened to end at that offset, along with its
/// index. Returns `None` if the offset is on a block boundary.
fn truncated_block(blocks: BlocksRef<'_>, length: u64) -> Option<(usize, Block)> {
    let mut start = 0;
    for (index, block) in blocks.iter().enumerate() {
        if length <= start {
            return None;
        }
        if length < start + block.length {
            return Some((
                index,
                Block {
                    length: length - start,
                    ..block
                },
            ));
        }
        start += block.length;
    }
    None
}
