//! Locates the members of erasure coding groups.

use super::locate_entry;
use crate::group_table::ConversionPhase;
use crate::map::CorruptReason;
use crate::placement::Placement;
use crate::reader::Reader;
use alloc::boxed::Box;
use alloc::vec::Vec;
use hadal_proto::client::LocatedBlock;
use hadal_proto::datanode::Response;
use hadal_proto::erasure::{GroupHealth, LocatedGroup, LocatedMember};
use hadal_types::BlockId;

/// See [`crate::BlockManager::locate_group`].
pub(crate) fn locate_group(
    reader: Reader<'_>,
    placement: &Placement,
    block: BlockId,
) -> Option<LocatedGroup> {
    let group = reader.groups.containing(block)?;
    let policy = group.layout.policy;
    let mut members = Vec::new();
    for index in 0..policy.width() {
        let located = locate_entry(reader, placement, group.layout.member(index).id, None);
        let targets = located
            .into_iter()
            .filter(|it| !it.corrupt)
            .flat_map(|it| it.locations);
        members.extend(targets.map(|target| LocatedMember { index, target }));
    }
    let health = group.health(members.iter().map(|it| it.index).collect());
    if group.contradicting.is_some() {
        members.retain(|it| it.index < policy.data());
    }
    Some(LocatedGroup {
        group: group.layout.clone(),
        members,
        health,
    })
}

/// Responds to a DataNode that has to decode `member`.
pub(crate) fn group_for_decoding(
    reader: Reader<'_>,
    placement: &Placement,
    member: BlockId,
) -> Response {
    let group = reader.groups.containing(member);
    let usable =
        group.filter(|it| it.is_complete() && it.phase() != Some(ConversionPhase::Encoding));
    match usable.zip(locate_group(reader, placement, member)) {
        Some((group, located)) => Response::Group {
            located: Box::new(located),
            verification: group.verification().cloned().unwrap_or_default(),
        },
        None => Response::Done,
    }
}

/// Adds what a reader must know about the block's group, if it has one.
pub(crate) fn add_group_locations(
    reader: Reader<'_>,
    placement: &Placement,
    located: &mut LocatedBlock,
) {
    let id = located.block.id;
    let Some(group) = reader.groups.containing(id) else {
        return;
    };
    let Some(mut found) = locate_group(reader, placement, id) else {
        return;
    };
    let is_readable = !matches!(found.health, GroupHealth::Lost | GroupHealth::Inconsistent);
    if reader.groups.striped(id).is_some() {
        let corrupt = group
            .internal_blocks()
            .flat_map(|it| reader.map.corrupt(it.id));
        located.corrupt_replicas = corrupt.count().try_into().unwrap_or(u16::MAX);
        located.corrupt =
            !is_readable && (group.contradicting.is_some() || located.corrupt_replicas > 0);
        if located.corrupt && group.contradicting.is_none() {
            // The members may be damaged in different stripes, each of which can still be decoded.
            for (index, member) in group.layout.members() {
                let damaged = reader.map.corrupt(member.id).iter().filter(|it| {
                    it.reason == CorruptReason::Damaged
                        && it.block == member
                        && reader.nodes.is_usable(it.storage)
                });
                found
                    .members
                    .extend(damaged.map(|it| reader.nodes.located_member(index, it.storage)));
            }
            found.members.sort_by_key(|it| it.index);
        }
        located.block = group.layout.block;
        located.locations = found.members.iter().map(|it| it.target.clone()).collect();
        located.group = Some(Box::new(found));
    } else if is_readable
        && group
            .phase()
            .is_some_and(|it| it != ConversionPhase::Encoding)
    {
        if core::mem::take(&mut located.corrupt) {
            located.locations.clear();
        }
        // A DataNode is listed for minutes after it dies. With m more DataNodes that can decode
        // the block, the reader finds one that is alive whenever decoding is possible. They
        // must not all be on one rack, because a group with spares can survive the loss of a
        // rack that has more than m of its DataNodes.
        let foreign = reader.foreign_nodes(id);
        let would_decode = |member: &LocatedMember| {
            let mut foreign = foreign.iter();
            foreign.all(|it| reader.nodes.node(*it).uuid != member.target.datanode)
        };
        // Members are taken from the end, so the reader tries silent DataNodes last.
        found.members.sort_by_cached_key(|member| {
            let node = reader.nodes.find(member.target.datanode);
            node.is_some_and(|it| reader.nodes.node(it).is_responsive())
        });
        for member in found.members.into_iter().rev().filter(would_decode) {
            let is_listed = located
                .locations
                .iter()
                .any(|it| it.datanode == member.target.datanode);
            let listed = &located.locations;
            let is_second_rack = listed
                .iter()
                .all(|it| it.rack == listed[0].rack && it.rack != member.target.rack);
            let has_too_few = listed.len() <= group.layout.policy.parity().into();
            if !is_listed && (has_too_few || is_second_rack) {
                located.locations.push(member.target);
            }
        }
    }
}
