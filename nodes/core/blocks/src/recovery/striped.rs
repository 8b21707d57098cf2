//! Plans the block recovery of a striped group. The attempt is recorded with the first member.

use super::{Absent, Plan, absent_members, no_candidate_error, possible_holders};
use crate::api::RecoveryError;
use crate::group_table::Indices;
use crate::reader::Reader;
use alloc::boxed::Box;
use alloc::vec::Vec;
use hadal_proto::admin::Absence;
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
        let missing = absent_members(reader, member);
        let (usable, _) = possible_holders(reader, member, missing.iter());
        if usable.is_empty() {
            absent.extend(missing);
        }
        members.extend(
            usable
                .iter()
                .map(|it| reader.nodes.located_member(index, *it)),
        );
        candidates.extend(usable);
    }
    let may_return = absent.iter().any(|it| it.until.is_some());
    // A group has no flushed bytes, so even a hung disk is not worth an endless wait.
    let is_awaited = |it: &Absent<'_>| match it.cause {
        Absence::HungDisk => it.until.is_some() && reader.nodes.expects_datanodes(reader.status),
        _ => it.is_awaited(reader.status.now()),
    };
    // With fewer than k members, recovery would conclude that nothing was written.
    let present: Indices = members.iter().map(|it| it.index).collect();
    if candidates.is_empty() || (may_return && present.len() < group.layout.policy.data().into()) {
        let members: Vec<_> = absent.iter().map(|it| it.member.clone()).collect();
        return Err(no_candidate_error(&reader.view(), id, &members, &[]));
    }
    Ok(Some(Plan {
        known: group.layout.block,
        candidates,
        has_missing_member: absent.iter().any(is_awaited),
        source: None,
        tried: tried.into(),
        group: Some(Box::new(LocatedGroup {
            group: group.layout.clone(),
            members,
            health: GroupHealth::Unverified,
        })),
    }))
}
