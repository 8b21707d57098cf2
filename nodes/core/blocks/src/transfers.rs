//! Chooses the source and the targets of a transfer, and starts it if the DataNodes' windows have
//! room. Replicated blocks and erasure coding groups share these windows.

use crate::datanodes::Registry;
use crate::editor::Editor;
use crate::map::{BlockMap, HIGHEST, Pending, View};
use crate::placement::{Demand, Placement};
use crate::reader::Reader;
use crate::status::Status;
use alloc::vec::Vec;
use hadal_proto::datanode::{Action, TransferWork};
use hadal_types::{Block, BlockId, mix, partition_of};

/// Transfer capacity is measured in parts, and a full-size transfer uses this many. Transfers of
/// small blocks use fewer.
const COPY_PARTS: u32 = 16;
/// How much larger a DataNode's window is for receiving than for sending. Targets are chosen at
/// random, so equal windows would often leave a source waiting.
const RECEIVE_WINDOW_FACTOR: u32 = 2;

/// Returns a DataNode's window for outgoing transfers of blocks in a priority level, in
/// sixteenths of a transfer.
fn window(view: &View<'_>, node: u32, level: usize) -> u32 {
    let per_volume = if level == HIGHEST {
        view.config.max_transfers_hard
    } else {
        view.config.max_transfers
    };
    let storages = view.nodes.node(node).storages.iter();
    let volumes = storages.filter(|storage| !view.nodes.storage(**storage).lost);
    // The cast is safe because a DataNode has at most `NODE_STORAGES_MAX` storages.
    per_volume.saturating_mul(volumes.count() as u32 * COPY_PARTS)
}

/// Returns the DataNodes that can send one of these replicas now.
pub(crate) fn free_sources(view: &View<'_>, replicas: &[u32], level: usize) -> Vec<u32> {
    let mut replicas = replicas.to_vec();
    replicas.retain(|storage| view.nodes.can_be_source(*storage));
    let mut sources: Vec<u32> = view.nodes.nodes_of(&replicas);
    sources.retain(|node| view.nodes.node(*node).alive);
    // A stale node is probably down, so a transfer from it would only tie up the targets'
    // windows. Even if it has the only replica, it gets no command before its next heartbeat.
    sources.retain(|node| !view.nodes.node(*node).stale);
    // The last transfer may overshoot the window. If every transfer had to fit, small blocks
    // would take any capacity as soon as it became free, and large blocks would starve.
    sources.retain(|node| view.nodes.node(*node).sending < window(view, *node, level));
    sources
}

/// Returns the cost of transferring `length` bytes, in sixteenths of a full transfer.
fn transfer_parts(status: &Status, length: u64) -> u32 {
    let part = (status.config().full_transfer_bytes / u64::from(COPY_PARTS)).max(1);
    // The cast is safe because the value is at most `COPY_PARTS`.
    length.div_ceil(part).clamp(1, u64::from(COPY_PARTS)) as u32
}

/// Picks one of `sources` at random, avoiding those whose transfers of this block failed.
pub(crate) fn choose_source(
    map: &BlockMap,
    placement: &Placement,
    block: BlockId,
    sources: &[u32],
) -> u32 {
    let failed = map.partition_of(block).failed().get(&mix(block));
    let sources = failed.map_or_else(|| sources.to_vec(), |failed| failed.best(sources));
    placement.any_of(&sources)
}

/// Commands DataNode `source` to send a block to the storages in `targets`. Returns `false` if
/// a target is busy.
pub(crate) fn start_transfer(
    editor: &mut Editor<'_>,
    level: usize,
    block: Block,
    source: u32,
    targets: &[u32],
) -> bool {
    let Some(pending) = reserve_windows(editor, level, block.length, source, targets) else {
        return false;
    };
    let work = alloc::vec![TransferWork {
        block,
        targets: editor.nodes.targets(targets)
    }];
    editor.send(source, Action::Transfer { work });
    editor.with_partition(partition_of(block.id), |partition, _| {
        partition.add_pending(mix(block.id), pending)
    });
    true
}

/// Reserves room for sending `length` bytes to each target. Returns `None` if a target is busy.
pub(crate) fn reserve_windows(
    editor: &mut Editor<'_>,
    level: usize,
    length: u64,
    source: u32,
    targets: &[u32],
) -> Option<Pending> {
    let parts = transfer_parts(editor.status(), length);
    // Without this limit, all sources could converge on one target, such as the only node with
    // free space. If a target is busy, try again later. Excluding busy nodes instead would
    // violate the rack placement policy.
    let is_full = |storage: &u32| {
        let node = editor.nodes.node_of(*storage);
        editor.nodes.node(node).receiving / RECEIVE_WINDOW_FACTOR
            >= window(&editor.view(), node, level)
    };
    if targets.iter().any(is_full) {
        return None;
    }
    editor
        .nodes
        .reserve_transfer(source, targets, parts, length);
    Some(Pending {
        targets: editor.nodes.nodes_of(targets),
        source: Some(source),
        parts,
        bytes: length,
        since: editor.now(),
    })
}

/// Chooses storages for `count` new replicas of a block, given the DataNodes that already hold
/// it. DataNodes with any replica of the block are excluded, even if the replica is corrupt or
/// about to be deleted. Stale DataNodes and the targets of previously failed transfers are
/// chosen only as a last resort.
pub(crate) fn choose_transfer_targets(
    reader: Reader<'_>,
    placement: &Placement,
    block: BlockId,
    count: usize,
    demand: Demand,
    existing: &[u32],
    mut excluded: Vec<u32>,
) -> Vec<u32> {
    let (holders, avoided) = unsuitable_targets(reader.nodes, reader.map, block);
    excluded.extend(holders);
    let excluded_or_avoided = [&excluded[..], &avoided].concat();
    let targets = placement.place(
        reader.nodes,
        count,
        demand,
        &[],
        existing,
        &excluded_or_avoided,
    );
    if targets.is_empty() && !avoided.is_empty() {
        return placement.place(reader.nodes, count, demand, &[], existing, &excluded);
    }
    targets
}

/// Returns the DataNodes that cannot receive a block, and those that should not.
pub(crate) fn unsuitable_targets(
    nodes: &Registry,
    map: &BlockMap,
    block: BlockId,
) -> (Vec<u32>, Vec<u32>) {
    let (partition, key) = (map.partition_of(block), mix(block));
    let mut excluded: Vec<u32> = nodes.nodes_of(&partition.table().replicas(key));
    let corrupt = partition.corrupt().get(&key).into_iter().flatten();
    excluded.extend(corrupt.map(|replica| nodes.node_of(replica.storage)));
    let deleting = nodes.alive().iter().copied().filter(|node| {
        let deletions = &nodes.node(*node).deletions;
        deletions.len() > 0 && deletions.get(key).is_some()
    });
    excluded.extend(deleting);
    let failed = partition.failed().get(&key);
    let mut avoided = failed.map_or_else(Vec::new, |failed| failed.targets().to_vec());
    // Avoid stale nodes explicitly. Placement ranks stale and busy nodes equally, and during
    // re-replication every node is busy.
    let alive = nodes.alive().iter();
    avoided.extend(alive.filter(|node| nodes.node(**node).stale));
    (excluded, avoided)
}
