//! The NameNode's side of block recovery. The NameNode picks a primary DataNode and accepts only
//! the result of the latest attempt.

mod absence;
mod striped;

pub(crate) use absence::absent_members;

use crate::api::RecoveryError;
use crate::datanodes::{PIPELINE_MAX, Registry};
use crate::editor::Editor;
use crate::map::{BlockMap, Entry, OpenReported, Outlook, Recovery, View};
use crate::reader::Reader;
use absence::Absent;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::datanode::{Action, RecoveryWork};
use hadal_proto::edit::PipelineMember;
use hadal_proto::erasure::LocatedGroup;
use hadal_types::{Block, BlockId, DatanodeUuid, GenerationStamp, Tick, mix};
use smallvec::SmallVec;
use striped::plan_group_recovery;

/// Maximum number of DataNodes named in an error message.
const NAMED_MAX: usize = 8;
/// The pause after an attempt has failed. It doubles with each further failure, up to
/// [`RETRY_MAX_MS`], because every attempt reads all replicas.
const RETRY_MS: u64 = 1_000;
const RETRY_MAX_MS: u64 = 300_000;

/// The information needed to start a recovery.
pub(crate) struct Plan {
    known: Block,
    /// Storages that may have a replica.
    candidates: Vec<u32>,
    /// See [`RecoveryWork::has_missing_member`].
    has_missing_member: bool,
    /// See [`RecoveryWork::source`].
    source: Option<Block>,
    /// DataNodes that have already been tried as the primary.
    tried: SmallVec<u32, 3>,
    /// See [`RecoveryWork::group`].
    group: Option<Box<LocatedGroup>>,
}

impl Plan {
    /// The length of the block as the NameNode knows it, in bytes.
    pub(crate) fn length(&self) -> u64 {
        self.known.length
    }

    fn outlook(&self, nodes: &Registry) -> Outlook {
        let owners = || self.candidates.iter().map(|it| nodes.owner(*it));
        let registrations = owners().map(|it| it.registered_at);
        Outlook {
            candidates: self.candidates.len(),
            responsive: owners().filter(|it| it.is_responsive()).count(),
            has_missing_member: self.has_missing_member,
            last_registered: registrations.max().unwrap_or_default(),
        }
    }
}

/// Plans a recovery, or returns the reason that one cannot start now.
pub(crate) fn plan_recovery(
    reader: Reader<'_>,
    block: BlockId,
    source: Option<BlockId>,
) -> Result<Plan, RecoveryError> {
    let entry = incomplete_entry(reader.map, block)?;
    let plan = plan_attempt(reader, entry, source);
    let (nodes, status) = (reader.nodes, reader.status);
    // A primary that merely looks unresponsive may still finish, so only a better one replaces it.
    let keeps_role = |primary: &u32| {
        let primary = nodes.node(*primary);
        let mut candidates = plan.iter().flat_map(|it| &it.candidates);
        primary.is_responsive()
            || primary.alive && !candidates.any(|it| nodes.owner(*it).is_responsive())
    };
    // A DataNode that has restarted has forgotten the attempt, and one that is back may decide it.
    let is_outdated = |recovery: &Recovery| {
        plan.as_ref().is_ok_and(|plan| {
            let (then, now) = (recovery.outlook, plan.outlook(nodes));
            now.last_registered > then.last_registered || (recovery.has_failed && now != then)
        })
    };
    if let Some(recovery) = reader.map.recovery(block)
        && status.now() < recovery.expires
        && recovery.tried.last().is_some_and(keeps_role)
        && !is_outdated(recovery)
    {
        return Err(RecoveryError::Running {
            block,
            running: recovery.id,
        });
    }
    plan
}

/// Plans the next attempt, whether or not one is running.
fn plan_attempt(
    reader: Reader<'_>,
    entry: &Entry,
    source: Option<BlockId>,
) -> Result<Plan, RecoveryError> {
    let known = entry.block();
    let block = known.id;
    let open = reader.map.open(block);
    let running = reader.map.recovery(block);
    let pipeline = open.map_or(&[][..], |open| &open.pipeline);
    let reported = || {
        let open = open.into_iter();
        open.flat_map(|open| open.replicas(known.generation_stamp.0))
    };

    let tried = running.map_or_else(SmallVec::new, |recovery| recovery.tried.clone());
    if let Some(source) = source {
        let stored = reader
            .stored(source)
            .ok_or(RecoveryError::UnknownBlock(source))?;
        return Ok(Plan {
            known,
            candidates: copy_candidates(
                reader.nodes,
                reader.map,
                source,
                reported_holders(reader.map, block),
            )?,
            // Any one replica of the source has all the data.
            has_missing_member: false,
            source: Some(stored.block),
            group: None,
            tried,
        });
    }
    if has_diverged(reader, block) {
        return plan_salvage(reader, known, tried);
    }
    if let Some(plan) = plan_group_recovery(reader, block, &tried)? {
        return Ok(plan);
    }
    let (now, absent) = (reader.status.now(), absent_members(reader, block));
    // While a disk is awaited, its DataNode is asked too, because it may have used another one.
    let given_up = absent.iter().filter(|it| !it.is_awaited(now));
    let (candidates, unavailable) = possible_holders(reader, block, given_up);
    if candidates.is_empty() {
        return Err(no_candidate_error(
            &reader.view(),
            block,
            pipeline,
            &unavailable,
        ));
    }
    let lacks_member = if pipeline.is_empty() {
        let presumed = reader
            .status
            .presumed_pipeline_len(known, usize::from(entry.replication));
        candidates.len() < presumed && reader.nodes.expects_datanodes(reader.status)
    } else {
        // Only a heartbeat shows whether a DataNode has started without one of its disks.
        let is_unclear = |storage: &u32| {
            !reader.nodes.owner(*storage).has_sent_heartbeat()
                && reported().all(|it| it.storage != *storage)
        };
        absent.iter().any(|it| it.is_awaited(now)) || candidates.iter().any(is_unclear)
    };
    // The missing members may hold acknowledged data. Unless a replica has the committed length,
    // only the primary can tell whether the others have it too. HDFS does not wait.
    let has_all_data = |replica: &OpenReported| {
        entry.is_final() && replica.block == known && reader.nodes.is_usable(replica.storage)
    };
    let has_missing_member = lacks_member && !reported().any(has_all_data);
    Ok(Plan {
        known,
        candidates,
        has_missing_member,
        source: None,
        group: None,
        tried,
    })
}

/// Returns whether another history has replaced the replicas that a recovery needs. An ordinary
/// recovery would conclude that nothing was written, and silently drop the block.
fn has_diverged(reader: Reader<'_>, block: BlockId) -> bool {
    let is_unreported = |id: &BlockId| reported_holders(reader.map, *id).is_empty();
    let unreported = || reader.groups.entries_of(block).filter(is_unreported);
    unreported().any(|id| !reader.foreign_nodes(id).is_empty())
        && unreported().count() > reader.groups.parity_of(block)
}

/// Plans a recovery from the other history's replicas, if the operator has allowed that.
fn plan_salvage(
    reader: Reader<'_>,
    block: Block,
    tried: SmallVec<u32, 3>,
) -> Result<Plan, RecoveryError> {
    let (generation_stamp, candidates) = reader
        .newest_foreign_version(block.id)
        .filter(|_| reader.status.config().salvage_open_files && !block.id.is_grouped())
        .ok_or(RecoveryError::Diverged(block.id))?;
    Ok(Plan {
        known: Block {
            generation_stamp,
            ..block
        },
        candidates,
        has_missing_member: false,
        source: None,
        group: None,
        tried,
    })
}

/// Returns the storages that have reported a current replica of an open block.
fn reported_holders(map: &BlockMap, block: BlockId) -> Vec<u32> {
    let open = map.open(block).zip(map.entry(block));
    let reported = open
        .into_iter()
        .flat_map(|(open, entry)| open.replicas(entry.stamp()));
    reported
        .map(|replica| replica.storage)
        .chain(map.live_replicas(block))
        .collect()
}

/// Returns the usable and the unavailable storages that may have a replica of an open block.
fn possible_holders<'a>(
    reader: Reader<'_>,
    block: BlockId,
    excluded: impl Iterator<Item = &'a Absent<'a>>,
) -> (Vec<u32>, Vec<u32>) {
    let open = reader.map.open(block);
    let mut candidates = reported_holders(reader.map, block);
    // Add each DataNode only once, even if it has several candidate storages. The DataNode
    // finds the right volume itself, and a second request to the same node would preempt the
    // recovery.
    for storage in open
        .into_iter()
        .flat_map(|open| open.expected(reader.nodes))
    {
        let is_same_node = |it: &u32| reader.nodes.node_of(*it) == reader.nodes.node_of(storage);
        let mut usable = candidates.iter().filter(|it| reader.nodes.is_usable(**it));
        if !usable.any(is_same_node) {
            candidates.push(storage);
        }
    }
    let foreign = reader.foreign_nodes(block);
    candidates.retain(|it| !foreign.contains(&reader.nodes.node_of(*it)));
    candidates.sort_unstable();
    candidates.dedup();
    let excluded: Vec<_> = excluded.map(|it| it.member.datanode).collect();
    candidates.into_iter().partition(|storage| {
        reader.nodes.is_usable(*storage) && !excluded.contains(&reader.nodes.owner(*storage).uuid)
    })
}

/// Returns one usable storage for each DataNode that has either `source` or one of the `copies`
/// that earlier attempts made.
fn copy_candidates(
    nodes: &Registry,
    map: &BlockMap,
    source: BlockId,
    copies: Vec<u32>,
) -> Result<Vec<u32>, RecoveryError> {
    let sources = map.live_replicas(source);
    let mut seen = BTreeSet::new();
    let candidates: Vec<u32> = copies
        .into_iter()
        .chain(sources)
        .filter(|it| nodes.is_usable(*it) && seen.insert(nodes.node_of(*it)))
        .collect();
    if candidates.is_empty() {
        return Err(RecoveryError::NoReplica(source));
    }
    Ok(candidates)
}

/// Returns the error that explains why no DataNode can recover a block. `unavailable` lists the
/// unavailable storages that may hold a replica.
fn no_candidate_error(
    view: &View<'_>,
    block: BlockId,
    pipeline: &[PipelineMember],
    unavailable: &[u32],
) -> RecoveryError {
    if pipeline.is_empty() && unavailable.is_empty() {
        return RecoveryError::NoReplica(block);
    }
    let unavailable = unavailable
        .iter()
        .map(|storage| view.nodes.member(*storage));
    let members = pipeline.iter().cloned().chain(unavailable);
    let awaited: BTreeSet<String> = members
        .filter(|member| !view.nodes.is_permanently_lost(member))
        .map(|member| member.name)
        .collect();
    if awaited.is_empty() {
        // Members that appear to be permanently lost may still return. A DataNode that started
        // without its disks looks like a replacement node, but the operator may soon restart it
        // with the disks attached. A member that is here is lost only by the operator's word.
        let is_here = |member: &PipelineMember| {
            let node = view
                .nodes
                .find(member.datanode)
                .map(|it| view.nodes.node(it));
            node.is_some_and(|it| it.alive && it.has_sent_heartbeat())
        };
        let is_declared = !pipeline.is_empty() && pipeline.iter().all(is_here);
        return if !is_declared && view.nodes.expects_datanodes(view.status) {
            RecoveryError::AwaitsOthers(block)
        } else {
            RecoveryError::GivenUp(block)
        };
    }
    let names: Vec<String> = awaited.into_iter().take(NAMED_MAX).collect();
    let names = names.join(", ");
    RecoveryError::HoldersUnavailable { block, names }
}

/// Chooses the primary, queues its command and records the attempt.
pub(crate) fn send_recovery(
    editor: &mut Editor<'_>,
    mut plan: Plan,
    recovery_id: GenerationStamp,
    truncate_to: Option<u64>,
) -> Result<(), RecoveryError> {
    let known = plan.known;
    let (block, key) = (known.id, mix(known.id));
    let primary = plan
        .candidates
        .iter()
        .map(|storage| editor.nodes.node_of(*storage))
        .min_by_key(|node| {
            let entry = editor.nodes.node(*node);
            (
                !entry.is_responsive(),
                plan.tried.contains(node),
                entry.health(),
                core::cmp::Reverse(entry.last_heartbeat),
                *node,
            )
        })
        .ok_or(RecoveryError::NoReplica(block))?;
    if plan.tried.contains(&primary) {
        // Every responsive candidate has been tried, so start over.
        plan.tried.clear();
    }
    let outlook = plan.outlook(editor.nodes);
    let (previous, open) = (editor.map().recovery(block), editor.map().open(block));
    let failures = previous
        .filter(|it| it.outlook == outlook)
        .map_or(0, |it| it.failures);
    let lost_disks = previous.map_or_else(Vec::new, |it| it.lost_disks.clone());
    let members = open.into_iter().flat_map(|it| it.pipeline.iter());
    let pipeline = Some(members.map(|it| it.datanode).collect());
    let holders = plan.candidates.iter().map(|it| editor.nodes.node_of(*it));
    let with_all_disks = holders
        .filter(|node| !absence::lacks_disk(editor.reader(), *node))
        .map(|node| editor.nodes.node(node).uuid)
        .collect();
    plan.tried.push(primary);
    let work = RecoveryWork {
        block: known,
        recovery_id,
        locations: editor.nodes.targets(&plan.candidates),
        has_missing_member: plan.has_missing_member,
        truncate_to,
        upgrade: editor
            .status()
            .upgrades()
            .open
            .filter(|upgrade| block.serial() <= upgrade.last_block)
            .map(|upgrade| upgrade.txid),
        source: plan.source,
        group: plan.group,
        pipeline,
        with_all_disks,
        foreign: editor
            .status()
            .lineage()
            .excluded_from_recovery(known.generation_stamp),
    };
    let work = alloc::vec![work];
    editor.send(primary, Action::RecoverBlock { work });
    let recovery = Recovery {
        id: recovery_id,
        expires: editor.now().after_ms(editor.config().recovery_timeout_ms),
        outlook,
        failures,
        has_failed: false,
        lost_disks,
        tried: plan.tried,
    };
    editor.with(block, |partition, _| {
        partition.begin_recovery(key, recovery)
    });
    Ok(())
}

/// See [`crate::BlockManager::recovery_failed`].
pub(crate) fn note_failure(
    editor: &mut Editor<'_>,
    block: BlockId,
    recovery_id: GenerationStamp,
    lost_disks: &[DatanodeUuid],
) -> Result<Tick, RecoveryError> {
    check_recovery(editor.map(), block, recovery_id)?;
    let (reader, now) = (editor.reader(), editor.now());
    let mut recovery = reader
        .map
        .recovery(block)
        .cloned()
        .expect("the check passed");
    let absent = absent_holders(reader, block);
    // If the NameNode already knows of a loss, the wait counts from the loss itself.
    let is_known = |uuid: &DatanodeUuid| absent.iter().any(|it| it.member.datanode == *uuid);
    let news = lost_disks
        .iter()
        .take(PIPELINE_MAX)
        .filter(|it| !is_known(it));
    for node in news.filter_map(|it| reader.nodes.find(*it)) {
        recovery.lost_disks.retain(|it| it.0 != node);
        recovery.lost_disks.push((node, now));
    }
    let ends = absent.iter().filter_map(|it| it.until);
    let pause_ms = (RETRY_MS << recovery.failures.min(16)).min(RETRY_MAX_MS);
    let retry_at = ends
        .filter(|it| now < *it)
        .fold(now.after_ms(pause_ms), Tick::min);
    recovery.expires = recovery.expires.min(retry_at);
    recovery.failures += u32::from(!core::mem::replace(&mut recovery.has_failed, true));
    editor.with(block, |partition, _| {
        partition.begin_recovery(mix(block), recovery)
    });
    Ok(retry_at)
}

/// Returns the absent members of a block's pipeline, or of all pipelines of a group.
pub(crate) fn absent_holders(reader: Reader<'_>, block: BlockId) -> Vec<Absent<'_>> {
    let entries = reader.groups.entries_of(block);
    entries.flat_map(|it| absent_members(reader, it)).collect()
}

/// See [`crate::BlockManager::check_recovery`].
pub(crate) fn check_recovery(
    map: &BlockMap,
    block: BlockId,
    recovery_id: GenerationStamp,
) -> Result<(), RecoveryError> {
    incomplete_entry(map, block)?;
    let expected = map
        .recovery(block)
        .map_or(GenerationStamp(0), |recovery| recovery.id);
    if expected == recovery_id && expected != GenerationStamp(0) {
        Ok(())
    } else {
        Err(RecoveryError::OtherRecovery {
            block,
            expected,
            got: recovery_id,
        })
    }
}

fn incomplete_entry(map: &BlockMap, block: BlockId) -> Result<&Entry, RecoveryError> {
    let entry = map.entry(block).ok_or(RecoveryError::UnknownBlock(block))?;
    if entry.is_complete() {
        return Err(RecoveryError::Complete(block));
    }
    Ok(entry)
}
