//! The NameNode's side of block recovery. The NameNode picks a primary DataNode and accepts only
//! the result of the latest attempt.

mod striped;

use crate::api::RecoveryError;
use crate::datanodes::Registry;
use crate::editor::Editor;
use crate::map::{BlockMap, Entry, OpenReported, Recovery, View};
use crate::reader::Reader;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::datanode::{Action, RecoveryWork};
use hadal_proto::edit::PipelineMember;
use hadal_proto::erasure::LocatedGroup;
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState, mix};
use smallvec::SmallVec;
use striped::plan_group_recovery;

/// Maximum number of DataNodes named in an error message.
const NAMED_MAX: usize = 8;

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
    tried: SmallVec<[u32; 3]>,
    /// See [`RecoveryWork::group`].
    group: Option<Box<LocatedGroup>>,
}

impl Plan {
    /// The length of the block as the NameNode knows it, in bytes.
    pub(crate) fn length(&self) -> u64 {
        self.known.length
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
    if let Some(recovery) = reader.map.recovery(block)
        && status.now().ms_since(recovery.started) < status.config().recovery_timeout_ms
        && recovery.tried.last().is_some_and(keeps_role)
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
    let finalized = reader.map.live_replicas(block);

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
    let (candidates, unavailable) = possible_holders(reader, block);
    if candidates.is_empty() {
        return Err(no_candidate_error(
            &reader.view(),
            block,
            pipeline,
            &unavailable,
        ));
    }
    let lacks_member = if pipeline.is_empty() {
        candidates.len()
            < reader
                .status
                .presumed_pipeline_len(known, usize::from(entry.replication))
    } else {
        let mut members = pipeline.iter();
        members.any(|it| !reader.nodes.is_member_alive(it) && !reader.nodes.is_permanently_lost(it))
    };
    // A replica has all flushed data if its DataNode has not restarted, or if the replica has
    // the committed length. If no available replica meets either condition, wait for the
    // missing pipeline members. They may hold acknowledged data that recovery would otherwise
    // lose. HDFS does not wait.
    let has_all_data = |replica: &OpenReported| entry.is_final() && replica.block == known;
    let usable = || reported().filter(|replica| reader.nodes.is_usable(replica.storage));
    // A hung disk still has its data, however long it has been hanging.
    let has_hung_member = pipeline
        .iter()
        .any(|it| reader.nodes.has_written_off_storage(it));
    let has_missing_member = (has_hung_member
        || lacks_member && reader.nodes.expects_datanodes(reader.status))
        && !usable().any(has_all_data);
    if has_missing_member
        && usable().all(|replica| replica.state == ReplicaState::Rwr)
        && !finalized.iter().any(|it| reader.nodes.is_usable(*it))
    {
        return Err(RecoveryError::AwaitsOthers(block));
    }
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
    tried: SmallVec<[u32; 3]>,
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
fn possible_holders(reader: Reader<'_>, block: BlockId) -> (Vec<u32>, Vec<u32>) {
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
    candidates
        .into_iter()
        .partition(|storage| reader.nodes.is_usable(*storage))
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
        // with the disks attached.
        return if view.nodes.expects_datanodes(view.status) {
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
        foreign: editor
            .status()
            .lineage()
            .excluded_from_recovery(known.generation_stamp),
    };
    let work = alloc::vec![work];
    editor.send(primary, Action::RecoverBlock { work });
    let recovery = Recovery {
        id: recovery_id,
        started: editor.now(),
        tried: plan.tried,
    };
    editor.with(block, |partition, _| {
        partition.begin_recovery(key, recovery)
    });
    Ok(())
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
