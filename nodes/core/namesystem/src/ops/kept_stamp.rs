//! Appends whose writer keeps the generation stamp, as the Go client and hdfs-native do.
//!
//! Only a new stamp distinguishes the replicas that took part in an append from those that missed
//! it. So the first DataNode of the pipeline makes the two calls that such a writer leaves out, and
//! from then on the block is like any other. The lease remembers the stamp that the writer still
//! uses, and the writer's calls are translated.

use super::invalid;
use crate::context::Context;
use crate::lease::is_namenode;
use crate::namesystem::Namesystem;
use alloc::format;
use hadal_proto::client::BlockToken;
use hadal_proto::datanode::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, BlockState, DatanodeUuid, GenerationStamp, InodeId};

impl Namesystem {
    /// Hands out the stamp for an append to `block`. The counterpart of UpdateBlockForPipeline.
    pub(crate) fn begin_append(&mut self, wall_ms: u64, block: Block) -> Result<Response, Fault> {
        let inode = self.check_reopened(block)?;
        let generation_stamp = self.state.counters.generation_stamp.next();
        let edit = EditOp::BeginAppend {
            inode,
            generation_stamp,
        };
        self.own_edit(wall_ms, edit);
        Ok(Response::NewStamp {
            block: block.id,
            generation_stamp,
            token: BlockToken::default(),
        })
    }

    /// Gives `block` the stamp that its pipeline has now. The counterpart of UpdatePipeline.
    pub(crate) fn confirm_append(
        &mut self,
        wall_ms: u64,
        block: Block,
        generation_stamp: GenerationStamp,
        pipeline: &[DatanodeUuid],
    ) -> Result<Response, Fault> {
        let issued = self.state.counters.generation_stamp;
        if generation_stamp <= block.generation_stamp || generation_stamp > issued {
            return Err(invalid(format!(
                "cannot append to {block} under stamp {generation_stamp}: it must be newer, and at most {issued}"
            )));
        }
        let renewed = Block {
            generation_stamp,
            ..block
        };
        // The DataNode repeats the call if the answer is lost.
        if self.check_reopened(renewed).is_ok() {
            return Ok(Response::Done);
        }
        let inode = self.check_reopened(block)?;
        if self.state.leases.kept_stamp(inode) != Some(block.generation_stamp) {
            return Err(invalid(format!("no append to {block} has begun")));
        }
        // The Go client does not pass storage ids on, so the members come from the append's edit.
        let mut members = self.state.leases.pipeline(inode).to_vec();
        members.retain(|member| pipeline.contains(&member.datanode));
        let edit = EditOp::UpdatePipeline {
            inode,
            block: renewed,
            pipeline: members,
        };
        self.own_edit(wall_ms, edit);
        Ok(Response::Done)
    }

    /// The file whose last block is exactly `block`, if a client may still write that block.
    ///
    /// DataNodes do not know who holds a lease, but the stamp fences a former holder: lease
    /// recovery and every append that writes a byte change it.
    fn check_reopened(&self, block: Block) -> Result<InodeId, Fault> {
        if self.blocks.in_safe_mode() {
            return Err(self.safe_mode_fault(&format!("Cannot append to {block}")));
        }
        let stored = self.blocks.stored(block.id).filter(|stored| {
            let holder = self.state.leases.holder(stored.inode);
            stored.block == block
                && stored.state == BlockState::UnderConstruction
                && holder.is_some_and(|holder| !is_namenode(holder))
        });
        stored.map(|stored| stored.inode).ok_or_else(|| {
            let message = format!("{block} is not open for append");
            Fault::new(FaultClass::LeaseExpired, message)
        })
    }

    /// Translates the block that a writer commits to the stamp that its replicas have.
    ///
    /// # Errors
    /// `LeaseExpired` if the append began and was never confirmed. Lease recovery closes the file.
    pub(super) fn translate_kept_stamp(
        &mut self,
        context: Context<'_>,
        inode: InodeId,
        reported: Block,
    ) -> Result<Block, Fault> {
        let is_kept = self.state.leases.kept_stamp(inode) == Some(reported.generation_stamp);
        let stored = self.blocks.stored(reported.id).filter(|_| is_kept);
        let Some(generation_stamp) = stored.map(|stored| stored.block.generation_stamp) else {
            return Ok(reported);
        };
        if generation_stamp == reported.generation_stamp {
            // The Go client closes a file at its old length after the setup of its pipeline failed.
            // DataNodes may have reopened their replicas by then, perhaps all that are alive, and
            // these would not match the closed block. Only block recovery finalizes them again.
            self.release_lease(context.now, context.wall_ms, inode)?;
            return Err(Fault::new(
                FaultClass::LeaseExpired,
                format!(
                    "the pipeline for appending to {reported} was never set up; lease recovery is closing the file"
                ),
            ));
        }
        Ok(Block {
            generation_stamp,
            ..reported
        })
    }
}
