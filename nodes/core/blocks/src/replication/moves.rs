//! Moves replicas to the storage types that their policies require, like HDFS's Mover.
//!
//! A move is a transfer with the lowest priority, and a block moves one replica at a time. If
//! possible, the replica moves between two volumes of its DataNode. Otherwise, it is copied to
//! another DataNode, and the replica on the wrong type is then deleted as excess.

use crate::datanodes::Spread;
use crate::editor::Editor;
use crate::map::partition_at;
use crate::placement::{Demand, Exclusions, Placement, Purpose};
use crate::reader::Reader;
use crate::schedule::Urgency;
use crate::transfers::{
    Attempt, choose_source, choose_transfer_targets, free_sources, start_transfer,
};
use alloc::vec::Vec;
use hadal_types::BlockId;

/// Schedules the move of one replica. Returns `false` if no move is currently possible.
pub(super) fn schedule_move(
    editor: &mut Editor<'_>,
    placement: &Placement,
    attempt: &mut Attempt,
    key: u64,
) -> bool {
    let partition = editor.map().partition(partition_at(key));
    let Some(entry) = partition.table().get(key) else {
        return false;
    };
    let (block, replication) = (entry.block(), usize::from(entry.replication));
    let replicas = partition.spread(key, &editor.view());
    let Some(policy) = entry.policy else {
        return false;
    };
    let demand = Demand::of(entry, policy, &replicas, Purpose::Move, editor.nodes);
    let types = demand.lacking();
    let is_settled = |storage: &u32| editor.nodes.is_settled(*storage);
    if editor.status().moves_paused()
        || !entry.is_complete()
        || !attempt.finds_room(editor.nodes, demand)
        || replicas.len() > replication
    {
        return false;
    }
    let mut surplus = replicas.clone();
    surplus.retain(|it| is_settled(it) && demand.fit.has_surplus(editor.nodes.type_of(*it)));
    let local_target = |node: u32| placement.storage_with_room(editor.nodes, node, &types, demand);
    let has_local_target = |storage: &u32| local_target(editor.nodes.node_of(*storage)).is_some();
    let is_local = surplus.iter().any(has_local_target);
    if is_local {
        surplus.retain(has_local_target);
    } else if replicas.len() < replication || !replicas.iter().all(is_settled) {
        // The old replica would not be deleted after the copy.
        return false;
    }
    let sources = free_sources(editor.nodes, &surplus, attempt);
    if sources.is_empty() {
        return false;
    }
    let source = choose_source(editor.reader(), placement, block.id, &sources, None);
    let target = if is_local {
        local_target(source)
    } else {
        remote_target(
            editor.reader(),
            placement,
            block.id,
            demand,
            source,
            replicas,
        )
    };
    target.is_some_and(|target| start_transfer(editor, attempt, block, source, &[target]))
}

/// Chooses a storage on another DataNode for the replica on `source`, so that the block stays as
/// close to its goal as it is.
fn remote_target(
    reader: Reader<'_>,
    placement: &Placement,
    block: BlockId,
    demand: Demand,
    source: u32,
    mut replicas: Vec<u32>,
) -> Option<u32> {
    let nodes = reader.nodes;
    let before = nodes.attained(nodes.goal(replicas.len()), replicas.iter().copied());
    replicas.retain(|storage| nodes.node_of(*storage) != source);
    let without = nodes.attained(before, replicas.iter().copied());
    let mut excluded = Exclusions::for_transfer(Urgency::Move);
    excluded.goal = if without.zones < before.zones {
        // Another rack is no substitute for a zone.
        Some(Spread { racks: 0, ..before })
    } else {
        (without < before).then_some(before)
    };
    let remaining: Vec<u32> = reader.nodes.nodes_of(&replicas);
    choose_transfer_targets(reader, placement, block, 1, demand, &remaining, excluded).pop()
}
