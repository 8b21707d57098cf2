//! Chooses DataNodes for the members of a group: one each, on as many racks as possible.

use super::racks::needs_spare;
use super::review::CopyReason;
use super::survey::{Member, Survey};
use crate::placement::{Demand, Placement, Purpose};
use crate::reader::Reader;
use crate::transfers::unsuitable_targets;
use alloc::vec::Vec;
use hadal_types::{BlockId, mix};

/// Chooses a storage for a new replica of a member, avoiding the DataNodes of `siblings`.
pub(super) fn member_target(
    reader: Reader<'_>,
    placement: &Placement,
    group: BlockId,
    member: BlockId,
    demand: Demand,
    siblings: &[u32],
) -> Option<u32> {
    target_off_racks(reader, placement, group, member, demand, siblings, &[])
}

/// Like [`member_target`], but also rules out the racks of the `crowded` storages.
fn target_off_racks(
    reader: Reader<'_>,
    placement: &Placement,
    group: BlockId,
    member: BlockId,
    demand: Demand,
    siblings: &[u32],
    crowded: &[u32],
) -> Option<u32> {
    let (mut excluded, mut avoided) = unsuitable_targets(reader.nodes, reader.map, member);
    excluded.extend(reader.nodes.on_racks_of(crowded));
    avoided.extend(
        reader
            .groups
            .progress(group)
            .into_iter()
            .flat_map(|it| it.failed.targets()),
    );
    avoided.extend(&excluded);
    let found = placement
        .place_apart(reader.nodes, demand, siblings, &avoided)
        .or_else(|| placement.place_apart(reader.nodes, demand, siblings, &excluded));
    found.filter(|storage| !reader.nodes.owner(*storage).stale)
}

/// Chooses a storage next to a sibling if the only free DataNode may be one with a corrupt
/// replica. That replica is deleted once it has been replaced, and the member then moves there.
pub(super) fn interim_target(
    reader: Reader<'_>,
    placement: &Placement,
    group: BlockId,
    member: &Member,
    demand: Demand,
    taken: &[u32],
) -> Option<u32> {
    let is_replaced = member
        .replicas
        .iter()
        .any(|it| reader.nodes.is_serving(*it));
    reader
        .map
        .entry(member.block.id)
        .filter(|entry| entry.has_corrupt() && !is_replaced)?;
    member_target(reader, placement, group, member.block.id, demand, taken)
}

/// Chooses where to copy a member. The target must be one that the next survey prefers, or the
/// copy would be deleted as excess and made again.
pub(super) fn copy_target(
    reader: Reader<'_>,
    placement: &Placement,
    group: BlockId,
    survey: &Survey,
    member: &Member,
    reason: CopyReason,
) -> Option<u32> {
    let purpose = match reason {
        CopyReason::Mirror | CopyReason::Node => Purpose::Repair,
        CopyReason::Rack => Purpose::Spread,
        CopyReason::StorageType => Purpose::Move,
    };
    let demand = Demand::single(member.block.length, survey.policy, purpose);
    let siblings: Vec<u32> = survey.siblings(member.index).collect();
    let apart = member_target(reader, placement, group, member.block.id, demand, &siblings);
    let crowding =
        |storage| survey.crowding(member.index, reader.nodes.rack_of(storage), reader.nodes);
    match reason {
        CopyReason::Node => {
            apart.or_else(|| interim_target(reader, placement, group, member, demand, &[]))
        }
        CopyReason::Mirror => {
            apart.or_else(|| member_target(reader, placement, group, member.block.id, demand, &[]))
        }
        CopyReason::Rack => {
            let (id, keeper) = (member.block.id, member.keeper?);
            let is_better = |storage: &u32| crowding(*storage) < crowding(keeper);
            // As with replicas, racks matter more than the storage policy.
            let on_any_type = || {
                let crowded: Vec<u32> = siblings
                    .iter()
                    .copied()
                    .filter(|it| !is_better(it))
                    .collect();
                target_off_racks(reader, placement, group, id, demand, &siblings, &crowded)
            };
            let spare = || target_off_racks(reader, placement, group, id, demand, &[], &[keeper]);
            apart
                .filter(is_better)
                .or_else(|| {
                    reader
                        .status
                        .config()
                        .keep_rack_tolerance
                        .then(on_any_type)?
                })
                .or_else(|| needs_spare(&reader.view(), survey, member).then(spare)?)
        }
        CopyReason::StorageType => {
            let keeper = member.keeper?;
            let rotation = usize::from(mix(member.block.id) as u16);
            let local = placement.storage_with_room(
                reader.nodes,
                reader.nodes.node_of(keeper),
                &demand.lacking(),
                demand,
                rotation,
            );
            local.or(apart.filter(|it| crowding(*it) <= crowding(keeper)))
        }
    }
}
