//! Supports appends from writers that keep the old generation stamp, such as the Go client and
//! hdfs-native.
//!
//! A new generation stamp is the only way to distinguish replicas that received an append from
//! replicas that missed it. The Go client and hdfs-native skip the two calls that allocate and
//! record a new stamp, so the first DataNode in the pipeline makes the calls on their behalf. After
//! that, the block behaves like any other. The lease records the stamp that the writer still uses,
//! so that the NameNode can substitute the new stamp in the writer's later calls.
//!
//! If the pipeline was never confirmed, some replicas may still be open under the new stamp. The
//! writer's attempt to commit the block then fails, and lease recovery closes the file.

use super::invalid;
use super::recovery::release_lease;
use super::write::pipeline::has_writer;
use super::write::redundancy::check_pipeline;
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;
use hadal_blocks::PIPELINE_MAX;
use hadal_proto::client::BlockToken;
use hadal_proto::datanode::Response;
use hadal_proto::edit::{EditOp, PipelineMember};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, DatanodeUuid, GenerationStamp, InodeId};

/// Allocates the generation stamp for an append to `block`. This is the equivalent of
/// UpdateBlockForPipeline.
pub(super) fn begin_append(tx: &mut Transaction<'_>, block: Block) -> Result<Response, Fault> {
    let inode = check_reopened(tx.reader(), block)?;
    let generation_stamp = tx.next_stamp();
    let edit = EditOp::BeginAppend {
        inode,
        generation_stamp,
    };
    tx.internal_edit(edit);
    Ok(Response::NewStamp {
        block: block.id,
        generation_stamp,
        token: BlockToken::default(),
    })
}

/// Updates `block` to the generation stamp that its pipeline now uses. This is the equivalent
/// of UpdatePipeline.
pub(super) fn confirm_append(
    tx: &mut Transaction<'_>,
    block: Block,
    generation_stamp: GenerationStamp,
    pipeline: &[DatanodeUuid],
) -> Result<Response, Fault> {
    let latest_stamp = tx.state().counters().generation_stamp;
    if generation_stamp <= block.generation_stamp || !tx.state().has_issued(generation_stamp) {
        return Err(invalid(format!(
            "cannot append to {block} with generation stamp {generation_stamp}: it must be newer than the block's and at most {latest_stamp}"
        )));
    }
    let restamped = Block {
        generation_stamp,
        ..block
    };
    // This may be a retry after a lost response, in which case the block already has the new
    // stamp.
    if check_reopened(tx.reader(), restamped).is_ok() {
        return Ok(Response::Done);
    }
    let inode = check_reopened(tx.reader(), block)?;
    if tx.state().leases().kept_stamp(inode) != Some(block.generation_stamp) {
        return Err(invalid(format!("no append to {block} is in progress")));
    }
    let members = find_members(tx.reader(), inode, block, pipeline);
    let class = FaultClass::NoDatanodes;
    if members.is_empty() {
        let message = format!("no DataNode in the pipeline is known to have {block}");
        return Err(Fault::new(class, message));
    }
    check_pipeline(tx.reader(), inode, restamped, &members, class)?;
    let edit = EditOp::UpdatePipeline {
        inode,
        block: restamped,
        pipeline: members,
    };
    tx.internal_edit(edit);
    Ok(Response::Done)
}

/// Looks up the storages of a pipeline's DataNodes, because the Go client does not forward them.
///
/// The append edit usually names them. But while none of its members is available, as after a
/// NameNode's restart, a writer is sent to other DataNodes that have reported the block.
fn find_members(
    ns: Reader<'_>,
    inode: InodeId,
    block: Block,
    pipeline: &[DatanodeUuid],
) -> Vec<PipelineMember> {
    let recorded = ns.state.leases().pipeline(inode).to_vec();
    let mut seen = BTreeSet::new();
    recorded
        .into_iter()
        .chain(ns.blocks.reported_members(block))
        .filter(|member| pipeline.contains(&member.datanode) && seen.insert(member.datanode))
        .take(PIPELINE_MAX)
        .collect()
}

/// Returns the file whose last block matches `block` exactly, provided a client may still write
/// that block.
///
/// The caller is a DataNode, which does not know who holds the lease. A former holder is still
/// fenced off, because the generation stamp changes on lease recovery and on every append that
/// writes data.
fn check_reopened(ns: Reader<'_>, block: Block) -> Result<InodeId, Fault> {
    if ns.blocks.in_safe_mode() {
        return Err(ns.safe_mode_fault(&format!("Cannot append to {block}")));
    }
    // The members of a group must all have the same stamp, and are never reopened.
    let stored = ns.blocks.stored(block.id).filter(|stored| {
        stored.block == block && !block.id.is_grouped() && has_writer(ns, block.id)
    });
    stored.map(|stored| stored.inode).ok_or_else(|| {
        let message = format!("{block} is not open for append");
        Fault::new(FaultClass::LeaseExpired, message)
    })
}

/// Translates a block that the writer is committing, by replacing the writer's old generation
/// stamp with the one that the replicas actually have.
///
/// # Errors
/// Returns `LeaseExpired` if the append started but was never confirmed. Lease recovery then
/// closes the file.
pub(super) fn translate_kept_stamp(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    inode: InodeId,
    reported: Block,
) -> Result<Block, Fault> {
    let is_kept = tx.state().leases().kept_stamp(inode) == Some(reported.generation_stamp);
    let stored = tx.blocks.stored(reported.id).filter(|_| is_kept);
    let Some(generation_stamp) = stored.map(|stored| stored.block.generation_stamp) else {
        return Ok(reported);
    };
    if generation_stamp == reported.generation_stamp {
        // If pipeline setup fails, the Go client closes the file at its old length. By then,
        // some or all of the live DataNodes may have reopened their replicas, and reopened
        // replicas would not match the closed block. Start lease recovery instead, because only
        // block recovery can finalize those replicas again.
        release_lease(tx, inode)
            .map_err(|fault| tx.checker(context).conceal_moved("", inode, fault))?;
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
