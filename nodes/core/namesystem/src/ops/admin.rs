//! Admin requests to the NameNode.

use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use alloc::format;
use alloc::string::String;
use hadal_blocks::StoredBlock;
use hadal_proto::admin::{DatanodeStatus, Response, StopCursor};
use hadal_proto::client::FsStats;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{BlockId, BlockState, DatanodeUuid, InodeId, Tick};

pub(crate) fn set_balancer_bandwidth(
    tx: &mut Transaction<'_>,
    bytes_per_s: u64,
) -> Result<Response, Fault> {
    tx.reader().require_active()?;
    if bytes_per_s == 0 {
        let message = "the balancer bandwidth must be at least 1 byte per second";
        return Err(Fault::new(FaultClass::InvalidArgument, message));
    }
    tx.blocks.set_balancer_bandwidth(bytes_per_s);
    Ok(Response::Done)
}

/// Returns blocks on a DataNode that the balancer may move.
pub(crate) fn get_blocks(
    ns: Reader<'_>,
    datanode: DatanodeUuid,
    after: Option<u64>,
    min_bytes: u64,
    limit: u32,
) -> Result<Response, Fault> {
    ns.require_active_to_read()?;
    let page = ns
        .blocks
        .movable_blocks(datanode, after, min_bytes, limit as usize);
    let page = page.ok_or_else(|| {
        let message = format!("no live DataNode has the UUID {datanode}");
        Fault::new(FaultClass::NotFound, message)
    })?;
    Ok(Response::Blocks { page })
}

/// Returns the path of the file that a block belongs to.
pub(crate) fn find_block(ns: Reader<'_>, block: BlockId) -> Result<Response, Fault> {
    ns.require_active_to_read()?;
    let stored = ns.blocks.stored(block).ok_or_else(|| {
        let message = format!("block {block} does not belong to any file");
        Fault::new(FaultClass::NotFound, message)
    })?;
    Ok(Response::BlockOf {
        path: path_of_block(ns, stored.inode, block),
    })
}

/// Returns a path to a block of `inode`, which leads into a snapshot if only that has the block.
fn path_of_block(ns: Reader<'_>, inode: InodeId, block: BlockId) -> String {
    let tree = ns.tree();
    // A file lists its groups, not their internal blocks.
    let block = block.split().map_or(block, |(group, _)| group);
    tree.path_in(inode, tree.snapshot_with_block(inode, block))
}

/// Runs one step of `hadal ok-to-stop`.
pub(crate) fn check_stop(
    ns: Reader<'_>,
    now: Tick,
    datanodes: &[String],
    elapsed_ms: u64,
    from: StopCursor,
) -> Result<Response, Fault> {
    ns.require_active_to_read()?;
    let describe = |stored: StoredBlock| {
        let path = path_of_block(ns, stored.inode, stored.block.id);
        match stored.state {
            BlockState::Complete => path,
            _ => format!("{path} (open for write)"),
        }
    };
    let step = ns
        .blocks
        .stop_check(now, elapsed_ms)
        .step(datanodes, from, describe)?;
    Ok(Response::StopCheck { step })
}

/// Returns the detailed status of a DataNode. If it is being decommissioned, this includes the
/// files that are blocking the decommission.
pub(crate) fn datanode_status(ns: Reader<'_>, now: Tick, name: &str) -> Option<DatanodeStatus> {
    let mut node = ns.blocks.datanode_status(now, name)?;
    node.held_up.extend(held_up(ns, node.uuid));
    Some(node)
}

/// Describes some of the blocks that keep a DataNode from leaving service.
pub(super) fn held_up(ns: Reader<'_>, datanode: DatanodeUuid) -> impl Iterator<Item = String> {
    ns.blocks.held_up(datanode).into_iter().map(move |blocker| {
        let stored = blocker.stored;
        let path = ns.tree().path_of(stored.inode);
        let note = match stored.state {
            BlockState::Complete if blocker.awaits_zone => ", in too few availability zones",
            BlockState::Complete => "",
            _ => ", open for write",
        };
        format!(
            "{path} ({}: {} of {} replicas on remaining DataNodes{note})",
            stored.block, blocker.in_service, blocker.needed
        )
    })
}

pub(crate) fn current_fs_stats(ns: Reader<'_>) -> FsStats {
    let counts = ns.tree().counts();
    FsStats {
        inodes: counts.directories + counts.files,
        blocks: counts.blocks,
        tree_bytes: ns.tree().estimate_heap_bytes(ns.state.counters().inode),
        ..ns.blocks.fs_stats()
    }
}
