//! Gives the data blocks of a converted group their replicas back.
//!
//! The group does this itself, instead of leaving it to ordinary replication. An append may be
//! waiting, and only the group can decode a block whose DataNode is off but not yet declared dead.

use super::repair::{is_source, readable_members, start_rebuild, verifiable_sources};
use super::survey::{Member, Survey, survey_group};
use crate::editor::Editor;
use crate::map::{Entry, Pending, View};
use crate::placement::{Demand, Exclusions, Placement, Purpose};
use crate::reader::Reader;
use crate::schedule::Urgency;
use crate::transfers::{
    Attempt, choose_source, choose_transfer_targets, free_sources, start_transfer,
};
use alloc::vec::Vec;
use hadal_types::{BlockId, Planted, mix};

impl Survey {
    /// Iterates over the data blocks that need replicas, if the group is being restored.
    fn restored(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|it| !it.is_managed)
    }
}

pub(super) fn is_silent(view: &View<'_>, storage: u32) -> bool {
    view.is_silent(view.nodes.node_of(storage))
}

/// Returns whether a storage's replicas count toward a restore.
fn is_present(view: &View<'_>, storage: u32) -> bool {
    view.nodes.is_serving(storage) && !is_silent(view, storage)
}

fn present_replicas(view: &View<'_>, member: &Member) -> Vec<u32> {
    let replicas = member.replicas.iter().copied();
    replicas.filter(|it| is_present(view, *it)).collect()
}

fn dependable_replicas(view: &View<'_>, member: &Member) -> Vec<u32> {
    let mut replicas = present_replicas(view, member);
    replicas.retain(|it| view.nodes.is_dependable(*it));
    replicas
}

/// Starts copying the data blocks that can be read, and decoding the others. Returns whether it
/// started anything.
pub(super) fn schedule_restore(
    editor: &mut Editor<'_>,
    placement: &Placement,
    attempt: &mut Attempt,
    id: BlockId,
    survey: &Survey,
    replication: usize,
) -> bool {
    abandon_silent_work(editor, id, survey);
    let can_decode = editor.groups.may_start_job(editor.status(), id)
        && verifiable_sources(editor.reader(), id, survey).is_some();
    let (mut has_started, mut decoded) = (false, Vec::new());
    for member in survey.restored() {
        let block = member.block;
        if editor.entry(block.id).is_some_and(Entry::has_pending) {
            continue;
        }
        let mut readable = member.replicas.clone();
        readable.retain(|it| is_source(&editor.view(), *it) || Planted::AwaitSilentHolder.is_on());
        let sources = free_sources(editor.nodes, &readable, attempt);
        if !sources.is_empty() {
            let targets = restore_targets(editor.reader(), placement, survey, member, replication);
            let first = targets.first().copied();
            let source = choose_source(editor.reader(), placement, block.id, &sources, first);
            has_started |=
                !targets.is_empty() && start_transfer(editor, attempt, block, source, &targets);
        } else if readable.is_empty() && can_decode {
            let targets = restore_targets(editor.reader(), placement, survey, member, replication);
            decoded.extend(targets.first().map(|it| (member.index, *it)));
        }
    }
    start_rebuild(editor, attempt, id, survey, decoded) || has_started
}

fn abandon_silent_work(editor: &mut Editor<'_>, id: BlockId, survey: &Survey) {
    let is_stuck = |pending: &Pending, view: &View<'_>| {
        let mut nodes = pending.source.iter().chain(&pending.targets);
        nodes.any(|it| view.is_silent(*it))
    };
    if editor
        .groups
        .job(id)
        .is_some_and(|it| is_stuck(&it.pending, &editor.view()))
    {
        editor.end_job(id);
    }
    for member in survey.restored() {
        let key = mix(member.block.id);
        editor.with(member.block.id, |partition, cx| {
            if partition
                .pending()
                .get(&key)
                .is_some_and(|it| is_stuck(it, cx.view))
            {
                partition.drop_pending(key, cx.effects);
            }
        });
    }
}

/// Chooses storages for the replicas that a data block still needs. They may be next to
/// siblings, since the group is about to be dissolved.
fn restore_targets(
    reader: Reader<'_>,
    placement: &Placement,
    survey: &Survey,
    member: &Member,
    replication: usize,
) -> Vec<u32> {
    let (id, nodes, view) = (member.block.id, reader.nodes, reader.view());
    let present = present_replicas(&reader.view(), member);
    let goal = nodes.live_goal(replication);
    let (count, goal) = match replication.saturating_sub(present.len()) {
        0 if nodes.attained(goal, present.iter().copied()) < goal => (1, Some(goal)),
        0 => return Vec::new(),
        count => (count, None),
    };
    let excluded = Exclusions {
        goal,
        silent: Some(view),
        ..Exclusions::for_transfer(Urgency::Repair)
    };
    let entry = reader
        .map
        .entry(id)
        .expect("a data block outlives its group");
    let policy = entry.policy.unwrap_or(survey.policy);
    let demand = Demand {
        bytes: member.block.length,
        policy,
        fit: nodes.fit(policy, replication, &present),
        purpose: Purpose::Repair,
    };
    let existing: Vec<u32> = reader.nodes.nodes_of(&present);
    choose_transfer_targets(reader, placement, id, count, demand, &existing, excluded)
}

/// Returns whether the data blocks can do without the parity.
pub(super) fn is_restored(
    reader: Reader<'_>,
    placement: &Placement,
    survey: &Survey,
    replication: usize,
) -> bool {
    // The cluster may have no room for all replicas. Even then, they must tolerate as many
    // failures as the group still does, and at least one. If the group cannot be decoded, the
    // DataNodes may only be cut off from this NameNode, so assume that it is intact.
    let tolerated = if readable_members(&reader.view(), survey).len() < survey.needed {
        survey.parity()
    } else {
        let present = survey.having(|it| is_present(&reader.view(), it));
        present.len().saturating_sub(survey.needed).max(1)
    };
    // If the other racks have no room, a user's restore settles for one rack, like any write.
    // Nobody asked for a restore that orphans have caused, so that one waits.
    let needs_two_racks = reader.status.config().keep_rack_tolerance
        && replication > 1
        && survey.restored().count() < survey.needed
        && survey.survives_on(reader.nodes, |it| is_present(&reader.view(), it));
    survey.restored().all(|member| {
        let is_spread = reader
            .nodes
            .sole_rack(member.replicas.iter().copied())
            .is_none();
        (is_spread || !needs_two_racks)
            && dependable_replicas(&reader.view(), member).len() >= replication.min(tolerated + 1)
            && restore_targets(reader, placement, survey, member, replication).is_empty()
    })
}

/// Deletes the replicas on silent DataNodes that a restore has replaced. The waiting append or
/// truncate would otherwise try to use them.
pub(crate) fn delete_silent_replicas(editor: &mut Editor<'_>, id: BlockId) {
    let group = editor
        .groups
        .get(id)
        .filter(|_| editor.status().is_populated());
    let Some((group, replication)) = group.and_then(|it| Some((it, it.restores_to()?))) else {
        return;
    };
    for member in survey_group(editor.reader(), group).restored() {
        let (id, kept) = (member.block.id, dependable_replicas(&editor.view(), member));
        let goal = editor.nodes.goal(replication);
        let attained = editor.nodes.attained(goal, kept.iter().copied());
        for &storage in &member.replicas {
            let is_replaced = kept.len() >= replication
                && editor
                    .nodes
                    .attained(goal, kept.iter().copied().chain([storage]))
                    == attained;
            if is_replaced && editor.nodes.is_usable(storage) && is_silent(&editor.view(), storage)
            {
                editor.with(id, |partition, cx| {
                    partition.delete_excess(mix(id), storage, cx)
                });
            }
        }
    }
}
