//! Chooses DataNodes for the members of a group: one each, spread over zones and racks.

use super::racks::needs_spare;
use super::review::CopyReason;
use super::survey::{Member, Survey};
use crate::placement::{Demand, Exclusions, Placement, Purpose};
use crate::reader::Reader;
use crate::schedule::Urgency;
use crate::transfers::{Attempt, exclude_holders};
use alloc::vec::Vec;
use hadal_types::BlockId;

/// Chooses targets for one group.
pub(super) struct GroupPlacement<'a> {
    reader: Reader<'a>,
    placement: &'a Placement,
    group: BlockId,
    survey: &'a Survey,
    urgency: Urgency,
}

impl<'a> GroupPlacement<'a> {
    pub(super) fn new(
        reader: Reader<'a>,
        placement: &'a Placement,
        group: BlockId,
        survey: &'a Survey,
        attempt: &Attempt,
    ) -> Self {
        Self {
            reader,
            placement,
            group,
            survey,
            urgency: attempt.urgency,
        }
    }

    /// Chooses a storage for a new replica of a member, avoiding the DataNodes of `siblings`.
    pub(super) fn member_target(
        &self,
        member: &Member,
        demand: Demand,
        siblings: &[u32],
    ) -> Option<u32> {
        self.target_off_racks(member, demand, siblings, &[])
    }

    /// Like [`Self::member_target`], but also rules out the `crowded` racks.
    fn target_off_racks(
        &self,
        member: &Member,
        demand: Demand,
        siblings: &[u32],
        crowded: &[u32],
    ) -> Option<u32> {
        let (nodes, parity) = (self.reader.nodes, self.survey.parity());
        let mut excluded = Exclusions {
            racks: crowded.to_vec(),
            may_decode: member.replicas.is_empty(),
            ..Exclusions::for_transfer(self.urgency)
        };
        let failed = exclude_holders(self.reader, member.block.id, &mut excluded);
        let progress = self.reader.groups.progress(self.group).into_iter();
        let mut avoided = excluded.clone();
        avoided.add(
            progress
                .flat_map(|it| it.failed.targets())
                .chain(failed)
                .copied(),
        );
        let place = |it| {
            self.placement
                .place_apart(nodes, demand, siblings, parity, it)
        };
        place(&avoided).or_else(|| place(&excluded))
    }

    /// Chooses a storage next to a sibling if the only free DataNode may be one with a corrupt
    /// replica. That replica is deleted once it has been replaced, and the member then moves there.
    pub(super) fn interim_target(
        &self,
        member: &Member,
        demand: Demand,
        taken: &[u32],
    ) -> Option<u32> {
        let Reader { nodes, map, .. } = self.reader;
        let is_replaced = member.replicas.iter().any(|it| nodes.is_serving(*it));
        map.entry(member.block.id)
            .filter(|entry| entry.has_corrupt() && !is_replaced)?;
        self.member_target(member, demand, taken)
    }

    /// Chooses where to copy a member. The target must be one that the next survey prefers, or the
    /// copy would be deleted as excess and made again.
    pub(super) fn copy_target(
        &self,
        member: &Member,
        reason: CopyReason,
        attempt: &mut Attempt,
    ) -> Option<u32> {
        let (survey, nodes, view) = (self.survey, self.reader.nodes, self.reader.view());
        let purpose = match reason {
            CopyReason::Mirror | CopyReason::Node => Purpose::Repair,
            CopyReason::Rack => Purpose::Spread,
            CopyReason::StorageType => Purpose::Move,
        };
        let demand = Demand::single(member.block.length, survey.policy, purpose);
        if !attempt.finds_room(nodes, demand) {
            return None;
        }
        let siblings: Vec<u32> = survey.siblings(member.index).collect();
        let apart = self.member_target(member, demand, &siblings);
        let crowding = |storage| survey.crowding(member.index, nodes.rack_of(storage), nodes);
        match reason {
            CopyReason::Node => apart.or_else(|| self.interim_target(member, demand, &[])),
            CopyReason::Mirror => apart.or_else(|| self.member_target(member, demand, &[])),
            CopyReason::Rack => {
                let keeper = member.keeper?;
                let is_better = |storage: &u32| crowding(*storage) < crowding(keeper);
                // As with replicas, zones and racks matter more than the storage policy.
                let on_any_type = || {
                    let current = crowding(keeper);
                    let crowded: Vec<u32> = (0..nodes.racks().len() as u32)
                        .filter(|it| survey.crowding(member.index, *it, nodes) >= current)
                        .collect();
                    self.target_off_racks(member, demand, &siblings, &crowded)
                };
                let spare = || self.target_off_racks(member, demand, &[], &[nodes.rack_of(keeper)]);
                apart
                    .filter(is_better)
                    .or_else(|| view.config.keep_rack_tolerance.then(on_any_type)?)
                    .or_else(|| needs_spare(&view, survey, member).then(spare)?)
            }
            CopyReason::StorageType => {
                let keeper = member.keeper?;
                let (node, types) = (nodes.node_of(keeper), demand.lacking());
                let local = self
                    .placement
                    .storage_with_room(nodes, node, &types, demand);
                local.or(apart.filter(|it| crowding(*it) <= crowding(keeper)))
            }
        }
    }
}
