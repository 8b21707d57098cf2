//! Decides which of a group's replicas to delete, and how urgently the group needs work.

use super::racks::{needs_spare, withhold_spares};
use super::repair::readable_members;
use super::survey::{Member, Survey, survey_group};
use crate::datanodes::Standing;
use crate::editor::Editor;
use crate::group_table::{ConversionPhase, Group};
use crate::map::{
    BADLY_DISTRIBUTED, DRAINING, Entry, HIGHEST, LOW, MISPLACED, NO_LIVE, UPKEEP, VERY_LOW, View,
};
use crate::schedule::{Budget, Wait};
use alloc::vec::Vec;
use hadal_proto::datanode::Action;
use hadal_proto::erasure::GroupHealth;
use hadal_types::{BlockId, Planted, mix, partition_of};

/// The cost of reviewing a group, expressed as an equivalent number of block updates.
const REVIEW_COST: usize = 5;

/// Why a member that has a replica needs another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CopyReason {
    /// The group cannot be rebuilt, so only replicas can protect what is left of it.
    Mirror,
    /// The member's DataNode is leaving service, or also holds another member.
    Node,
    /// The member's rack or zone holds too much of the group.
    Rack,
    /// The member is on the wrong storage type.
    StorageType,
}

pub(crate) fn continue_reviews(editor: &mut Editor<'_>, budget: &mut Budget) {
    while !budget.is_spent() && editor.groups.has_reviews(editor.status()) {
        if let Some(id) = editor.groups.next_review() {
            enqueue_group(editor, id);
        }
        budget.spend(REVIEW_COST);
    }
}

/// Reviews a group, and hands it to the scheduler if it needs work.
pub(crate) fn enqueue_group(editor: &mut Editor<'_>, id: BlockId) {
    if let Some((priority, _)) = review_group(editor, id) {
        let key = mix(editor.groups.group(id).representative());
        editor.schedule.waiting.add((priority, Wait::Turn), key);
    }
}

/// Deletes a group's excess replicas, and updates its place in the queues.
/// Returns its priority and the survey if there is work to schedule.
pub(super) fn review_group(editor: &mut Editor<'_>, id: BlockId) -> Option<(usize, Survey)> {
    let survey = survey_group(
        editor.reader(),
        editor.groups.get(id).filter(|it| it.is_complete())?,
    );
    // Another source may be the missing block, or may reveal which parity is right.
    if let Some(tried) = editor.groups.group(id).contradicting
        && !readable_members(&editor.view(), &survey).is_within(tried)
    {
        editor.groups.update(id, |group| group.contradicting = None);
    }
    let mut is_waiting = delete_excess_members(editor, id, &survey);
    let mut has_corrupt = false;
    let is_restoring = editor.groups.group(id).restores_to().is_some();
    for member in survey
        .members
        .iter()
        .filter(|it| it.is_managed || is_restoring)
    {
        is_waiting |= awaits_report(editor, member.block.id);
        if editor
            .entry(member.block.id)
            .is_some_and(Entry::has_corrupt)
        {
            has_corrupt = true;
            delete_replaced(editor, member);
        }
    }
    let has_news = editor
        .groups
        .progress(id)
        .is_some_and(|it| !it.learned.is_empty());
    if has_news || editor.groups.group(id).is_converting() {
        editor.groups.request_edit(id);
        is_waiting = true;
    }
    let group = editor.groups.group(id);
    let needs_check = group.relies_on_parity() && !group.is_verified();
    is_waiting |=
        has_corrupt || (needs_check && !editor.groups.is_check_deferred(editor.status(), id));
    let level = urgency(&editor.view(), group, &survey).or(is_waiting.then_some(UPKEEP));
    let representative = group.representative();
    let is_badly_distributed =
        group.relies_on_parity() && survey.is_badly_distributed(editor.nodes);
    let flags = (
        has_corrupt,
        is_badly_distributed,
        level == Some(BADLY_DISTRIBUTED),
        group.relies_on_parity()
            && survey.zone_overload(editor.nodes, |_, it| editor.nodes.is_staying(it)) > 0,
    );
    if flags
        != (
            group.has_corrupt,
            group.is_badly_distributed,
            group.is_spreading,
            group.is_exposed,
        )
    {
        editor.groups.update(id, |it| {
            (
                it.has_corrupt,
                it.is_badly_distributed,
                it.is_spreading,
                it.is_exposed,
            ) = flags
        });
    }
    editor.with_partition(partition_of(representative), |partition, _| {
        partition.enter_level(mix(representative), level);
    });
    editor.update_flag(id);
    if level.is_none() {
        editor.groups.forget_progress(id);
    }
    let is_intact = survey.live().len() == survey.members.len();
    match level? {
        NO_LIVE => None,
        LOW if is_intact && !is_restoring => Some((DRAINING, survey)),
        level => Some((level, survey)),
    }
}

/// Returns the priority level of the repairs that a group needs, if it needs any.
fn urgency(view: &View<'_>, group: &Group, survey: &Survey) -> Option<usize> {
    if group.phase() == Some(ConversionPhase::Encoding) {
        return None;
    }
    let live = survey.live();
    let health = group.health(live);
    let repair =
        (live.len() < survey.members.len()).then(|| match live.len().checked_sub(survey.needed) {
            None => NO_LIVE,
            Some(0) => HIGHEST,
            Some(1) => VERY_LOW,
            Some(_) => LOW,
        });
    let copies = survey.members.iter().filter_map(|member| {
        Some(match copy_reason(view, survey, health, member)? {
            CopyReason::Mirror => HIGHEST,
            CopyReason::Node => LOW,
            CopyReason::Rack => BADLY_DISTRIBUTED,
            CopyReason::StorageType => MISPLACED,
        })
    });
    // An append may be waiting for a restore. Even in a lost group, the surviving data blocks
    // need their replicas.
    let restore = group
        .restores_to()
        .map(|_| if group.is_safe() { VERY_LOW } else { LOW });
    copies.chain(repair).chain(restore).min()
}

pub(super) fn copy_reason(
    view: &View<'_>,
    survey: &Survey,
    health: GroupHealth,
    member: &Member,
) -> Option<CopyReason> {
    let nodes = view.nodes;
    let serving = member
        .replicas
        .iter()
        .filter(|it| nodes.is_serving(**it))
        .count();
    if member.replicas.is_empty() || !member.is_managed {
        return None;
    }
    if matches!(
        health,
        GroupHealth::Unverifiable | GroupHealth::Inconsistent
    ) {
        return (serving < 2).then_some(CopyReason::Mirror);
    }
    let Some(keeper) = member.keeper else {
        return Some(CopyReason::Node);
    };
    if serving == 0 {
        // A member in maintenance may stay where it is, as long as the group remains readable.
        let is_needed = survey.having(|it| nodes.is_serving(it)).len() < survey.needed;
        let is_leaving_too = member
            .replicas
            .iter()
            .any(|it| nodes.owner(*it).admin_state.standing() == Standing::Leaving);
        return (is_needed || is_leaving_too).then_some(CopyReason::Node);
    }
    if survey.has_better_rack(member, nodes) || needs_spare(view, survey, member) {
        return Some(CopyReason::Rack);
    }
    (!view.status.moves_paused() && survey.is_on_wrong_type(keeper, nodes))
        .then_some(CopyReason::StorageType)
}

/// Deletes all replicas except keepers and spares. Returns whether any deletion has to wait.
fn delete_excess_members(editor: &mut Editor<'_>, id: BlockId, survey: &Survey) -> bool {
    let nodes = &*editor.nodes;
    let mut excess: Vec<(BlockId, u32)> = Vec::new();
    for member in survey.members.iter().filter(|it| it.is_managed) {
        let others = member
            .replicas
            .iter()
            .filter(|it| Some(**it) != member.keeper && !nodes.owner(**it).is_leaving());
        excess.extend(others.map(|storage| (member.block.id, *storage)));
    }
    // An extra replica of one member also protects the others, so it stays until all are safe.
    let is_safe = |it: &Member| {
        let is_moving = editor
            .map()
            .partition_of(it.block.id)
            .is_moving_locally(mix(it.block.id));
        !is_moving && it.keeper.is_some_and(|keeper| nodes.is_dependable(keeper))
    };
    if excess.is_empty() || editor.status().moves_paused() || !survey.members.iter().all(is_safe) {
        return !excess.is_empty();
    }
    let is_waiting = withhold_spares(&editor.view(), survey, &mut excess);
    if Planted::DeleteLastOfIndex.is_on() {
        excess.extend(
            survey
                .members
                .last()
                .and_then(|it| Some((it.block.id, it.keeper?))),
        );
    }
    // Parity that was found to be wrong looks like a duplicate after a failover. If that
    // replica became the keeper, a scan reveals it.
    for member in survey.members[survey.needed..]
        .iter()
        .filter(|it| excess.iter().any(|(block, _)| *block == it.block.id))
    {
        if let Some(keeper) = member.keeper {
            editor
                .nodes
                .request_scan(editor.nodes.node_of(keeper), member.block);
        }
    }
    for (block, storage) in excess {
        editor.with(block, |partition, cx| {
            partition.delete_excess(mix(block), storage, cx)
        });
    }
    // The balancer's move is finished. Its hint must not apply to a later spare.
    editor.groups.clear_hint(id);
    is_waiting
}

/// Deletes a member's corrupt replicas if it has a good one. Until then, they may hold the only
/// copy of most of its bytes.
fn delete_replaced(editor: &mut Editor<'_>, member: &Member) {
    if member
        .replicas
        .iter()
        .any(|it| editor.nodes.is_dependable(*it))
    {
        let id = member.block.id;
        editor.with(id, |partition, cx| {
            partition.delete_corrupt(mix(id), false, cx)
        });
    }
}

/// Returns whether a DataNode that has just written a member is still expected to report it.
fn awaits_report(editor: &mut Editor<'_>, block: BlockId) -> bool {
    let pending = editor.map().pending(block);
    let Some(pending) = pending.filter(|it| it.source.is_none()) else {
        return false;
    };
    if !editor.reader().unreported_storages(block).is_empty() {
        return true;
    }
    // The write failed. A report reveals what it left behind, which must be deleted before the
    // DataNode can store the member.
    for node in pending.targets.clone() {
        editor.send(node, Action::ReportNow);
    }
    editor.with(block, |partition, cx| {
        partition.drop_pending(mix(block), cx.effects)
    });
    false
}
