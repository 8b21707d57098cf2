//! Schedules the work that groups need: rebuilding members, copying them and checking parity.

use super::placement::GroupPlacement;
use super::restore::{is_silent, schedule_restore};
use super::review::{CopyReason, copy_reason, review_group};
use super::survey::Survey;
use crate::api::BlockEvent;
use crate::editor::Editor;
use crate::group_table::{Indices, Job};
use crate::map::{Pending, View};
use crate::placement::{Demand, Placement, Purpose};
use crate::reader::Reader;
use crate::schedule::Wait;
use crate::transfers::{Attempt, choose_source, free_sources, reserve_windows, start_transfer};
use alloc::boxed::Box;
use alloc::vec::Vec;
use hadal_proto::client::BadReplica;
use hadal_proto::datanode::Action;
use hadal_proto::erasure::{GroupHealth, GroupOutcome, GroupWork, LocatedGroup};
use hadal_types::{BlockId, mix};

/// Starts the most useful work for a queued group. Returns `false` if none is possible now.
pub(crate) fn schedule_group(
    editor: &mut Editor<'_>,
    placement: &Placement,
    attempt: &mut Attempt,
    level: usize,
    representative: BlockId,
) -> bool {
    let Some((id, _)) = representative.split() else {
        return false;
    };
    let Some((priority, survey)) = review_group(editor, id) else {
        return false;
    };
    if priority != level {
        editor
            .schedule
            .waiting
            .add((priority, Wait::Turn), mix(representative));
        return false;
    }
    let has_started = start_work(editor, placement, attempt, id, &survey);
    let members = survey.members.iter();
    let mut pending = members.filter_map(|it| editor.map().pending(it.block.id));
    let is_busy = editor.groups.job(id).is_some() || pending.clone().next().is_some();
    // Only a review notices that a report is overdue, or that a restore's DataNode is silent.
    let is_restoring = editor.groups.group(id).restores_to().is_some();
    if (is_busy && is_restoring) || pending.any(|it| it.source.is_none()) {
        attempt.waits.push(Wait::NEXT_ROUND);
    }
    if let Some(progress) = editor.groups.progress(id) {
        let times = [progress.retry_at, progress.check_at].into_iter();
        attempt
            .waits
            .extend(times.filter(|it| *it > editor.now()).map(Wait::until));
    }
    // A group can have several kinds of work, so the known obstacles may not be the only ones.
    if is_busy || !attempt.waits.is_empty() {
        attempt.waits.push(Wait::Change);
    }
    has_started
}

fn start_work(
    editor: &mut Editor<'_>,
    placement: &Placement,
    attempt: &mut Attempt,
    id: BlockId,
    survey: &Survey,
) -> bool {
    let restores_to = editor.groups.group(id).restores_to();
    if restores_to.is_some_and(|it| schedule_restore(editor, placement, attempt, id, survey, it)) {
        return true;
    }
    // Run one job at a time, so that two members are never sent to the same DataNode.
    let mut entries = survey
        .members
        .iter()
        .filter_map(|it| editor.entry(it.block.id));
    if !editor.groups.may_start_job(editor.status(), id)
        || entries.any(|it| it.is_member() && it.has_pending())
    {
        return false;
    }
    let progress = editor.groups.progress(id);
    let is_check_due =
        progress.is_none_or(|it| it.check_at <= editor.now() && it.learned.is_empty());
    schedule_rebuild(editor, placement, attempt, id, survey)
        || (is_check_due && schedule_check(editor, attempt, id, survey))
        || schedule_copy(editor, placement, attempt, id, survey)
}

pub(super) fn is_source(view: &View<'_>, storage: u32) -> bool {
    view.nodes.is_usable(storage) && view.nodes.can_be_source(storage) && !is_silent(view, storage)
}

pub(super) fn readable_members(view: &View<'_>, survey: &Survey) -> Indices {
    survey.having(|it| is_source(view, it))
}

/// Returns the members that can be read now, if they suffice to verify a decoded block.
pub(super) fn verifiable_sources(
    reader: Reader<'_>,
    id: BlockId,
    survey: &Survey,
) -> Option<Indices> {
    let sources = readable_members(&reader.view(), survey);
    let health = reader.groups.group(id).health(sources);
    matches!(health, GroupHealth::Verified | GroupHealth::Unverified).then_some(sources)
}

fn schedule_rebuild(
    editor: &mut Editor<'_>,
    placement: &Placement,
    attempt: &mut Attempt,
    id: BlockId,
    survey: &Survey,
) -> bool {
    if verifiable_sources(editor.reader(), id, survey).is_none() {
        return false;
    }
    let placement = GroupPlacement::new(editor.reader(), placement, id, survey, attempt);
    let mut targets: Vec<(u8, u32)> = Vec::new();
    for member in survey.members.iter().filter(|it| it.replicas.is_empty()) {
        let block = member.block;
        let demand = Demand::single(block.length, survey.policy, Purpose::Repair);
        let chosen: Vec<u32> = targets.iter().map(|(_, storage)| *storage).collect();
        let taken: Vec<u32> = survey
            .siblings(member.index)
            .chain(chosen.iter().copied())
            .collect();
        let target = placement
            .member_target(member, demand, &taken)
            .or_else(|| placement.interim_target(member, demand, &chosen));
        targets.extend(target.map(|storage| (member.index, storage)));
    }
    start_rebuild(editor, attempt, id, survey, targets)
}

/// Has members decoded onto the given storages. Returns `false` if nothing was started.
pub(super) fn start_rebuild(
    editor: &mut Editor<'_>,
    attempt: &mut Attempt,
    id: BlockId,
    survey: &Survey,
    mut targets: Vec<(u8, u32)>,
) -> bool {
    // The first target does the work, which saves a transfer.
    targets.sort_by_key(|(_, storage)| editor.nodes.owner(*storage).sending);
    let worker = targets
        .first()
        .and_then(|(_, storage)| free_sources(editor.nodes, &[*storage], attempt).pop());
    worker.is_some_and(|worker| start_job(editor, attempt, id, survey, worker, targets))
}

fn schedule_check(
    editor: &mut Editor<'_>,
    attempt: &mut Attempt,
    id: BlockId,
    survey: &Survey,
) -> bool {
    let Some(sources) = verifiable_sources(editor.reader(), id, survey) else {
        return false;
    };
    let (data, parity) = survey.members.split_at(survey.needed);
    let group = editor.groups.group(id);
    let unchecked = parity
        .iter()
        .filter(|it| group.fingerprint(it.index).is_none());
    let holders: Vec<u32> = unchecked
        .flat_map(|it| it.replicas.iter().copied())
        .collect();
    let mut workers = free_sources(editor.nodes, &holders, attempt);
    if let Some(progress) = editor.groups.progress(id) {
        workers = progress.failed.best(&workers);
    }
    let worker = workers
        .into_iter()
        .min_by_key(|node| editor.nodes.node(*node).sending);
    data.iter().all(|it| sources.contains(it.index))
        && worker.is_some_and(|worker| start_job(editor, attempt, id, survey, worker, Vec::new()))
}

fn schedule_copy(
    editor: &mut Editor<'_>,
    placement: &Placement,
    attempt: &mut Attempt,
    id: BlockId,
    survey: &Survey,
) -> bool {
    let health = editor.groups.group(id).health(survey.live());
    let targets = GroupPlacement::new(editor.reader(), placement, id, survey, attempt);
    let copy = survey.members.iter().find_map(|member| {
        let reason = copy_reason(&editor.view(), survey, health, member)?;
        let replicas = match reason {
            // The target may be another volume of the keeper's DataNode.
            CopyReason::StorageType => member.keeper.as_slice(),
            _ => &member.replicas,
        };
        let sources =
            Some(free_sources(editor.nodes, replicas, attempt)).filter(|it| !it.is_empty())?;
        let target = targets.copy_target(member, reason, attempt)?;
        let source = choose_source(
            editor.reader(),
            placement,
            member.block.id,
            &sources,
            Some(target),
        );
        Some((member.block, source, target))
    });
    copy.is_some_and(|(block, source, target)| {
        start_transfer(editor, attempt, block, source, &[target])
    })
}

/// Sends a job to `worker`. Returns `false` if a target is busy.
fn start_job(
    editor: &mut Editor<'_>,
    attempt: &mut Attempt,
    id: BlockId,
    survey: &Survey,
    worker: u32,
    targets: Vec<(u8, u32)>,
) -> bool {
    let storages: Vec<u32> = targets.iter().map(|(_, storage)| *storage).collect();
    let longest = survey.members[survey.needed].block.length;
    let Some(pending) = reserve_windows(editor, attempt, longest, worker, &storages) else {
        return false;
    };
    let mut members = Vec::new();
    for member in &survey.members {
        let mut sources = member.replicas.clone();
        sources.retain(|it| is_source(&editor.view(), *it));
        // A conversion reads the replica that will remain, which proves that it is intact.
        sources.sort_by_key(|it| Some(*it) != member.keeper);
        members.extend(
            sources
                .into_iter()
                .map(|it| editor.nodes.located_member(member.index, it)),
        );
    }
    let attempt = editor.groups.next_attempt(editor.status().epoch());
    let group = editor.groups.group(id);
    let verification = group.verification().cloned();
    let work = Box::new(GroupWork {
        attempt,
        sources: LocatedGroup {
            group: group.layout.clone(),
            members,
            health: group.health(survey.live()),
        },
        verification: verification.clone().unwrap_or_default(),
        targets: targets
            .iter()
            .map(|(index, it)| editor.nodes.located_member(*index, *it))
            .collect(),
    });
    editor.send(worker, Action::ProcessGroup { work });
    let job = Job {
        attempt,
        pending,
        sources: readable_members(&editor.view(), survey),
        verification,
        targets,
    };
    editor.groups.add_job(id, job);
    true
}

/// Handles the result of a job, unless the job has been abandoned.
pub(crate) fn group_processed(
    editor: &mut Editor<'_>,
    worker: u32,
    id: BlockId,
    attempt: u64,
    outcome: GroupOutcome,
    mut corrupt: Vec<BadReplica>,
) {
    let job = editor.groups.job(id);
    let Some(job) = job.filter(|job| job.attempt == attempt && job.pending.source == Some(worker))
    else {
        return;
    };
    let sources = job.sources;
    let knew_fingerprints = job.verification.as_ref() == editor.groups.group(id).verification();
    let (targets, layout) = (editor.end_job(id), editor.groups.group(id).layout.clone());
    corrupt.retain(|bad| layout.index_of(bad.block.id).is_some());
    editor.mark_corrupt(&corrupt);
    // Only what a holder has found itself survives a failover.
    for bad in &corrupt {
        if let Some(holder) = editor.nodes.find(bad.datanode) {
            editor.nodes.request_scan(holder, bad.block);
        }
    }
    let has_progressed = match outcome {
        GroupOutcome::Rebuilt => {
            for (index, storage) in targets {
                expect_report(editor, layout.member(index).id, storage);
            }
            true
        }
        GroupOutcome::Checked { verification } => {
            let checked = layout
                .members()
                .filter_map(|(index, member)| Some((index, member, verification.of(index)?)));
            checked
                .filter(|&(index, member, it)| {
                    editor.groups.learn_fingerprint(id, index, member, it)
                })
                .count()
                > 0
        }
        GroupOutcome::Inconsistent => {
            if knew_fingerprints {
                editor
                    .groups
                    .update(id, |group| group.contradicting = Some(sources));
                editor.events.push(BlockEvent::Inconsistent {
                    group: layout.block,
                });
            }
            false
        }
        GroupOutcome::Failed { culprit } => {
            let culprit = culprit.and_then(|it| editor.nodes.find(it));
            let failed = &mut editor.groups.progress_mut(id).failed;
            failed.note_source(worker);
            failed.note_target(culprit.unwrap_or(worker));
            false
        }
    };
    if !has_progressed {
        editor.groups.progress_mut(id).retry_at = editor
            .now()
            .after_ms(editor.config().replication_interval_ms);
    }
    editor.continue_soon(id);
}

/// Keeps a member from being rebuilt again while its target's report is in flight.
fn expect_report(editor: &mut Editor<'_>, block: BlockId, storage: u32) {
    let replicas = editor.map().replicas(block);
    let holders: Vec<u32> = editor.nodes.nodes_of(&replicas);
    if !holders.contains(&editor.nodes.node_of(storage))
        && editor
            .entry(block)
            .is_some_and(|entry| entry.is_member() && !entry.has_pending())
    {
        let pending = Pending::unreported(editor.nodes.nodes_of(&[storage]), editor.now());
        editor.with(block, |partition, _| {
            partition.add_pending(mix(block), pending)
        });
    }
}
