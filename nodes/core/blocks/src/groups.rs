//! The work that erasure coding groups need. [`review`] looks at a whole group whenever one of its
//! members has changed, and [`repair`] schedules the work. The state is in the group table.

mod placement;
mod racks;
mod repair;
mod restore;
mod review;
mod survey;
mod verification;

pub(crate) use racks::{awaits_spare, group_awaits_zone};
pub(crate) use repair::{group_processed, schedule_group};
pub(crate) use restore::delete_silent_replicas;
pub(crate) use review::{continue_reviews, enqueue_group};
pub(crate) use verification::{conversion_edit, fingerprint_reported};

use crate::reader::Reader;
use alloc::vec::Vec;
use hadal_types::BlockId;
use survey::survey_group;

/// Returns whether a member's group can be read from DataNodes that are in service.
pub(crate) fn is_group_served(reader: Reader<'_>, member: BlockId) -> bool {
    let is_serving = |it| reader.nodes.is_serving(it) && !reader.view().is_doubtful(it);
    reader.groups.containing(member).is_some_and(|group| {
        let survey = survey_group(reader, group);
        group.is_complete()
            && group.contradicting.is_none()
            && survey.having(is_serving).len() >= survey.needed
    })
}

/// Returns the storages of the other members of a block's group, or `None` if the group needs
/// work and the balancer must leave it alone.
pub(crate) fn settled_siblings(reader: Reader<'_>, block: BlockId) -> Option<Vec<u32>> {
    let Some(group) = reader.groups.containing(block) else {
        return Some(Vec::new());
    };
    let survey = survey_group(reader, group);
    let is_settled = !group.is_converting()
        && survey.members.iter().all(|it| {
            it.replicas.len() == 1
                && it
                    .keeper
                    .is_some_and(|keeper| reader.nodes.is_dependable(keeper))
        });
    let index = group.layout.index_of(block).filter(|_| is_settled)?;
    Some(survey.siblings(index).collect())
}
