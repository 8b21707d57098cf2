//! Tells readers where the replicas of a block are, and in which order to try them.

mod groups;

pub(crate) use groups::{add_group_locations, group_for_decoding, locate_group};

use crate::placement::Placement;
use crate::reader::Reader;
use alloc::vec::Vec;
use core::net::IpAddr;
use hadal_proto::client::{BlockToken, LocatedBlock};
use hadal_proto::topology::Distance;
use hadal_types::BlockId;

/// Like [`crate::BlockManager::locate`], but ignores the block's group.
pub(crate) fn locate_entry(
    reader: Reader<'_>,
    placement: &Placement,
    block: BlockId,
    reader_host: Option<IpAddr>,
) -> Option<LocatedBlock> {
    let entry = reader.map.entry(block)?;
    let foreign = reader.foreign_nodes(block);
    let usable = |storages: Vec<u32>| -> Vec<u32> {
        storages
            .into_iter()
            .filter(|storage| reader.nodes.is_usable(*storage))
            .filter(|storage| !foreign.contains(&reader.nodes.node_of(*storage)))
            .collect()
    };
    let corrupt = reader.map.corrupt(block).iter();
    let corrupt: Vec<u32> = corrupt.map(|replica| replica.storage).collect();
    let mut storages = if entry.is_final() {
        let live = usable(reader.map.live_replicas(block));
        if live.is_empty() {
            // Fall back to excess replicas, which remain readable until they are deleted.
            usable(reader.map.replicas(block))
        } else {
            live
        }
    } else {
        Vec::new()
    };
    let mut lacks_members = !entry.is_final();
    if storages.is_empty()
        && let Some(open) = reader.map.open(block)
    {
        storages = usable(open.expected(reader.nodes).collect());
        // A DataNode uses another storage type if the writer names none, or if that type is full.
        for storage in &mut storages {
            *storage = open
                .actual_storage(reader.nodes, *storage)
                .unwrap_or(*storage);
        }
        if reader
            .status
            .may_have_diverged(entry.block().generation_stamp)
        {
            // Only a report shows which history a member's replica is from.
            storages.retain(|it| reader.nodes.has_reported(reader.nodes.node_of(*it)));
        }
        lacks_members = storages.is_empty() || storages.len() < open.pipeline.len();
        if storages.is_empty() {
            storages = usable(open.replicas(entry.stamp()).map(|it| it.storage).collect());
        }
    }
    if storages.is_empty() {
        // The result of a block recovery can overtake the reports of the recovered replicas.
        storages = usable(reader.unreported_storages(block));
    }
    let corrupt_replicas = u16::try_from(corrupt.len()).unwrap_or(u16::MAX);
    let all_corrupt = storages.is_empty() && !corrupt.is_empty();
    if all_corrupt {
        storages = usable(corrupt);
    }
    if storages.is_empty()
        && reader.status.config().salvage_open_files
        && entry.is_complete()
        && !entry.is_member()
        && let Some((_, changed)) = reader.newest_foreign_version(block)
    {
        // After an append, these replicas still begin with the block's bytes. After a truncate and
        // an append they do not, so the operator has to ask for them.
        storages = changed;
    }
    let readers = reader.nodes.on_host(reader_host);
    let remote = reader_host.filter(|_| readers.is_empty() && storages.len() > 1);
    let remote_rack = remote.and_then(|it| reader.status.config().client_racks.rack_of(it));
    let rack = readers
        .first()
        .map(|it| reader.nodes.rack_name(*it))
        .or(remote_rack.as_deref());
    placement.shuffle(&mut storages);
    storages.sort_by_key(|storage| {
        let node = reader.nodes.node_of(*storage);
        (
            reader.nodes.read_rank(*storage),
            readers.binary_search(&node).is_err(),
            rack.map(|it| Distance::between(it, reader.nodes.rack_name(node))),
        )
    });
    Some(LocatedBlock {
        block: entry.block(),
        offset: 0,
        locations: reader.nodes.targets(&storages),
        corrupt: all_corrupt,
        under_construction: !entry.is_final(),
        lacks_members,
        corrupt_replicas,
        token: BlockToken::default(),
        group: None,
    })
}
