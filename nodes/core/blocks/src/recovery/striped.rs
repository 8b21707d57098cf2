//! Plans the block recovery of a striped group. The attempt is recorded with the first member.

use super::Indices;
use crate::recovery::Plan;
use crate::{BlockManager, RecoveryError};
use alloc::boxed::Box;
use alloc::vec::Vec;
use hadal_proto::erasure::{GroupHealth, LocatedGroup};
use hadal_types::{BlockId, mix, partition_of};

impl BlockManager {
    /// Returns the number of parity blocks if `id` is a striped group, and otherwise 0.
    pub(crate) fn parity_of(&self, id: BlockId) -> usize {
        let group = self.groups.striped(id);
        group.map_or(0, |it| it.layout.policy.parity().into())
    }

    /// Plans a recovery, or returns `None` if `id` is not a striped group.
    pub(crate) fn plan_group_recovery(
        &self,
        id: BlockId,
        tried: &[u32],
    ) -> Result<Option<Plan>, RecoveryError> {
        let Some(group) = self.groups.striped(id) else {
            return Ok(None);
        };
        let (mut members, mut candidates, mut absent) = (Vec::new(), Vec::new(), Vec::new());
        for index in 0..group.layout.policy.width() {
            let member = id.internal(index);
            let (usable, _) = self.possible_holders(member);
            if usable.is_empty()
                && let Some(open) = self.partitions[partition_of(member)].open.get(&mix(member))
            {
                absent.extend_from_slice(&open.pipeline);
            }
            members.extend(usable.iter().map(|it| self.located_member(index, *it)));
            candidates.extend(usable);
        }
        let may_return = absent.iter().any(|it| {
            self.nodes.has_written_off_storage(it)
                || !(self.nodes.is_member_alive(it) || self.is_permanently_lost(it))
        });
        // With fewer than k members, recovery would conclude that nothing was written.
        let present: Indices = members.iter().map(|it| it.index).collect();
        if candidates.is_empty()
            || (may_return && present.len() < group.layout.policy.data().into())
        {
            return Err(self.no_candidate_error(id, &absent, &[]));
        }
        Ok(Some(Plan {
            known: group.layout.block,
            candidates,
            has_missing_member: may_return && self.expects_datanodes(),
            source: None,
            tried: tried.into(),
            group: Some(Box::new(LocatedGroup {
                group: group.layout.clone(),
                members,
                health: GroupHealth::Unverified,
            })),
        }))
    }
}
