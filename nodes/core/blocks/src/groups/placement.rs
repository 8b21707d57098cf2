//! Chooses DataNodes for the members of a group: one each, on as many racks as possible.

use super::review::CopyReason;
use super::survey::{Member, Survey};
use crate::storage_types::{Demand, Purpose};
use crate::{BlockManager, NotEnoughTargets, PlacementRequest};
use alloc::vec::Vec;
use hadal_proto::edit::PipelineMember;
use hadal_proto::erasure::{EcPolicy, LocatedMember};
use hadal_types::{BlockId, Planted, mix, partition_of};

impl BlockManager {
    /// Chooses the DataNodes for a new striped group, in the order of their indices. Only the
    /// block size, the storage policy and the excluded DataNodes of `request` are used.
    ///
    /// # Errors
    /// Fails unless there are DataNodes for all data blocks and at least one parity block.
    pub fn choose_group_targets(
        &mut self,
        policy: EcPolicy,
        request: &PlacementRequest<'_>,
    ) -> Result<Vec<LocatedMember>, NotEnoughTargets> {
        let excluded: Vec<u32> = request
            .exclude
            .iter()
            .filter_map(|it| self.nodes.find(*it))
            .collect();
        let demand = Demand::single(
            request.block_size,
            request.policy.for_groups().unwrap_or_default(),
            Purpose::Create,
        );
        let mut storages = Vec::new();
        while storages.len() < policy.width().into()
            && let Some(storage) = self.place_apart(demand, &storages, &excluded)
        {
            storages.push(storage);
        }
        let needed =
            usize::from(policy.data()) + usize::from(!Planted::CloseWithoutRedundancy.is_on());
        if storages.len() < needed {
            return Err(NotEnoughTargets {
                needed,
                policy: Some(policy),
                ..self.refusal(request, &storages)
            });
        }
        // Stale DataNodes are probably down. Give them parity, which normal reads do not need.
        storages.sort_by_key(|storage| self.nodes.owner(*storage).stale);
        for storage in &storages {
            self.nodes.note_scheduled(*storage, request.block_size);
        }
        Ok((0..)
            .zip(storages)
            .map(|(index, storage)| self.located_member(index, storage))
            .collect())
    }

    /// Like [`Self::pipeline_members`], but for a striped group. Keeps one DataNode per index.
    #[must_use]
    pub fn group_pipeline(
        &self,
        policy: EcPolicy,
        members: &[LocatedMember],
    ) -> Vec<PipelineMember> {
        let at = |index| {
            let member = members.iter().find(|it| it.index == index)?;
            Some(PipelineMember {
                index,
                ..self.pipeline_member(&member.target)
            })
        };
        (0..policy.width()).filter_map(at).collect()
    }

    /// Chooses a storage for a new replica of a member, avoiding the DataNodes of `siblings`.
    pub(super) fn member_target(
        &self,
        group: BlockId,
        member: BlockId,
        demand: Demand,
        siblings: &[u32],
    ) -> Option<u32> {
        self.target_off_racks(group, member, demand, siblings, &[])
    }

    /// Like [`Self::member_target`], but also rules out the racks of the `crowded` storages.
    fn target_off_racks(
        &self,
        group: BlockId,
        member: BlockId,
        demand: Demand,
        siblings: &[u32],
        crowded: &[u32],
    ) -> Option<u32> {
        let (mut excluded, mut avoided) =
            self.unsuitable_targets(partition_of(member), mix(member));
        excluded.extend(self.nodes.on_racks_of(crowded));
        avoided.extend(
            self.groups
                .progress
                .get(&group)
                .into_iter()
                .flat_map(|it| it.failed.targets()),
        );
        avoided.extend(&excluded);
        let found = self
            .place_apart(demand, siblings, &avoided)
            .or_else(|| self.place_apart(demand, siblings, &excluded));
        found.filter(|storage| !self.nodes.owner(*storage).stale)
    }

    /// Chooses a storage next to a sibling if the only free DataNode may be one with a corrupt
    /// replica. That replica is deleted once it has been replaced, and the member then moves there.
    pub(super) fn interim_target(
        &self,
        group: BlockId,
        member: &Member,
        demand: Demand,
        taken: &[u32],
    ) -> Option<u32> {
        let is_replaced = member.replicas.iter().any(|it| self.nodes.is_serving(*it));
        self.entry(member.block.id)
            .filter(|entry| entry.has_corrupt() && !is_replaced)?;
        self.member_target(group, member.block.id, demand, taken)
    }

    /// Chooses where to copy a member. The target must be one that the next survey prefers, or the
    /// copy would be deleted as excess and made again.
    pub(super) fn copy_target(
        &self,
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
        let apart = self.member_target(group, member.block.id, demand, &siblings);
        let crowding =
            |storage| survey.crowding(member.index, self.nodes.rack_of(storage), &self.nodes);
        match reason {
            CopyReason::Node => apart.or_else(|| self.interim_target(group, member, demand, &[])),
            CopyReason::Mirror => {
                apart.or_else(|| self.member_target(group, member.block.id, demand, &[]))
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
                    self.target_off_racks(group, id, demand, &siblings, &crowded)
                };
                let spare = || self.target_off_racks(group, id, demand, &[], &[keeper]);
                apart
                    .filter(is_better)
                    .or_else(|| self.config.keep_rack_tolerance.then(on_any_type)?)
                    .or_else(|| self.needs_spare(survey, member).then(spare)?)
            }
            CopyReason::StorageType => {
                let keeper = member.keeper?;
                let rotation = usize::from(mix(member.block.id) as u16);
                let local = self.storage_with_room(
                    self.nodes.node_of(keeper),
                    &demand.lacking(),
                    demand,
                    rotation,
                );
                local.or(apart.filter(|it| crowding(*it) <= crowding(keeper)))
            }
        }
    }
}
