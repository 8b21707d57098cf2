//! Plans the block recovery of a striped group. The attempt is recorded with the first member.

use super::{Plan, no_candidate_error, possible_holders};
use crate::api::RecoveryError;
use crate::group_table::Indices;
use crate::reader::Reader;
use alloc::boxed::Box;
use alloc::vec::Vec;
use hadal_proto::erasure::{GroupHealth, LocatedGroup};
use hadal_types::BlockId;

/// Plans a recovery, or returns `None` if `id` is not a striped group.
pub(super) fn plan_group_recovery(
    reader: Reader<'_>,
    id: BlockId,
    tried: &[u32],
) -> Result<Option<Plan>, RecoveryError> {
    let Some(group) = reader.groups.striped(id) else {
        return Ok(None);
    };
    let (mut members, mut candidates, mut absent) = (Vec::new(), Vec::new(), Vec::new());
    for index in 0..group.layout.policy.width() {
        let member = id.internal(index);
        let (usable, _) = possible_holders(reader, member);
        if usable.is_empty()
            && let Some(open) = reader.map.open(member)
        {
            absent.extend_from_slice(&open.pipeline);
        }
        members.extend(
            usable
                .iter()
                .map(|it| reader.nodes.located_member(index, *it)),
        );
        candidates.extend(usable);
    }
    let may_return = absent.iter().any(|it| {
        reader.nodes.has_written_off_storage(it)
            || !(reader.nodes.is_member_alive(it) || reader.nodes.is_permanently_lost(it))
    });
    // With fewer than k members, recovery would conclude that nothing was written.
    let present: Indices = members.iter().map(|it| it.index).collect();
    if candidates.is_empty() || (may_return && present.len() < group.layout.policy.data().into()) {
        return Err(no_candidate_error(&reader.view(), id, &absent, &[]));
    }
    Ok(Some(Plan {
        known: group.layout.block,
        candidates,
        has_missing_member: may_return && reader.nodes.expects_datanodes(reader.status),
        source: None,
        tried: tried.into(),
        group: Some(Box::new(LocatedGroup {
            group: group.layout.clone(),
            members,
            health: GroupHealth::Unverified,
        })),
    }))
}
