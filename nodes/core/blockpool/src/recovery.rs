//! The primary DataNode's role in block recovery, which is to choose the participating replicas and
//! the block's final length.
//!
//! The primary queries every location for its replica ([`LocationResponse`]), chooses a length
//! ([`plan`]), repairs and updates the participants, and combines the results ([`conclude`]). It
//! then sends the outcome to the active NameNode.

#[cfg(test)]
mod model;
mod queue;
mod salvage;
mod striped;

pub use queue::RecoveryQueue;

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write;
use core::ops::Range;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::datanode::RecoveryWork;
use hadal_proto::erasure::{BlockGroup, LocatedMember};
use hadal_proto::transfer::ReplicaInfo;
use hadal_types::{Block, BlockId, GenerationStamp, Planted, ReplicaState, StorageUuid};
use thiserror::Error;

/// One location's response to InitReplicaRecovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LocationResponse {
    /// The location has this replica, which writers can no longer modify.
    Replica(ReplicaInfo),
    /// The location has no replica.
    Absent,
    /// The location is already running a recovery with the same or a higher ID.
    Preempted,
    /// The location rejected the request for the given reason. It has no usable replica.
    Failed(String),
    /// The location did not respond or asked for a retry, so it may have a replica. The string
    /// gives the reason.
    Silent(String),
    /// The location's replica is on a disk that has failed or was removed. The disk may come back,
    /// so this counts as silence until the NameNode gives up on it.
    OnLostDisk(String),
}

impl LocationResponse {
    fn is_silent(&self) -> bool {
        matches!(self, Self::Silent(_) | Self::OnLostDisk(_))
    }
}

/// A replica that participates in the recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Participant {
    /// Index into [`locations`].
    pub location: usize,
    /// The replica's length in bytes once it has been repaired and extended.
    pub old_length: u64,
    /// The replica's length after recovery. In a striped group, this depends on the index.
    pub new_length: u64,
    /// The repairs to make before the replica is updated.
    pub patches: Vec<Patch>,
    /// Consecutive ranges that continue the replica after those repairs. The first one replaces
    /// whatever the replica has from there on.
    pub extensions: Vec<Patch>,
}

/// Bytes that a participant lacks, and that another replica has intact.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Patch {
    /// The replica to copy from, as an index into [`locations`].
    pub source: usize,
    /// The byte offsets in the block. A repair covers whole chunks.
    pub range: Range<u64>,
}

/// A usable replica, with its index into [`locations`].
type Replica<'a> = (usize, &'a ReplicaInfo);

/// The primary's decision on how to recover the block.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Plan {
    /// New length of the block in bytes.
    pub length: u64,
    /// Replicas to update. If there are none, the block is empty and is deleted.
    pub participants: Vec<Participant>,
    /// The number of bytes after `length` that were stored, but have rotted on every replica.
    pub rotted_bytes: u64,
}

/// The result to send to the active NameNode (CommitBlockSynchronization).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Synchronization {
    /// New length of the block in bytes.
    pub length: u64,
    /// Replicas that are now FINALIZED with the new length and the recovery's generation stamp.
    pub nodes: Vec<ReplicaTarget>,
    /// Replaces `nodes` for a striped group.
    pub members: Vec<LocatedMember>,
    /// Whether the NameNode should remove the block from the file because no replica has any data.
    pub delete: bool,
}

/// Why a recovery failed. The NameNode starts another one.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum RecoveryError {
    /// Another recovery superseded this one. This is normal when the NameNode retries.
    #[error(
        "recovery {recovery_id} of {id} was preempted by a recovery with the same or a higher ID"
    )]
    Preempted {
        /// The block being recovered.
        id: BlockId,
        /// The ID of the preempted recovery.
        recovery_id: GenerationStamp,
    },
    /// No location returned a usable response.
    #[error("all datanodes failed: {block}: {reasons}")]
    AllFailed {
        /// The block being recovered.
        block: Block,
        /// Why each location failed.
        reasons: String,
    },
    /// The locations that responded have no data for the block, but an unresponsive location might.
    #[error(
        "cannot recover {block} yet: the DataNodes that responded have no data for it, and others did not respond: {reasons}"
    )]
    Unknown {
        /// The block being recovered.
        block: Block,
        /// Why the other locations did not respond.
        reasons: String,
    },
    /// Every replica that was found is damaged or may have missed data. A location that did not
    /// respond may still have that data.
    #[error(
        "cannot recover {block} yet: the replicas that were found are damaged or may be incomplete (RWR), and other DataNodes did not respond: {reasons}"
    )]
    MayBeIncomplete {
        /// The block being recovered.
        block: Block,
        /// Why the other locations did not respond.
        reasons: String,
    },
    /// The members that did not respond may allow more of a striped group to be recovered.
    #[error(
        "cannot recover {block} yet: its length depends on DataNodes that did not respond: {reasons}"
    )]
    Undecided {
        /// The group being recovered.
        block: Block,
        /// Why the other locations did not respond.
        reasons: String,
    },
    /// FINALIZED replicas with the same generation stamp have different lengths. This should never
    /// happen.
    #[error("inconsistent size of finalized replicas of {block}: {one} and {other} bytes")]
    Inconsistent {
        /// The block being recovered.
        block: Block,
        /// The shortest length found, in bytes.
        one: u64,
        /// The longest length found, in bytes.
        other: u64,
    },
    /// The requested truncation length exceeds the length of every replica.
    #[error("{block} cannot be truncated to {wanted} bytes: no replica is that long")]
    TooShort {
        /// The block being truncated.
        block: Block,
        /// The requested length, in bytes.
        wanted: u64,
    },
    /// Too few participants accepted the new length and generation stamp.
    #[error("cannot recover {block}, the following datanodes failed: {reasons}")]
    UpdatesFailed {
        /// The block being recovered.
        block: Block,
        /// Why each location failed.
        reasons: String,
    },
}

/// Returns the DataNodes to query, each with the block that it may have.
#[must_use]
pub fn locations(work: &RecoveryWork) -> Vec<(&ReplicaTarget, Block)> {
    let Some(located) = &work.group else {
        return work.locations.iter().map(|it| (it, work.block)).collect();
    };
    let group = BlockGroup::striped(work.block, located.group.policy);
    let members = located.members.iter();
    members
        .map(|it| (&it.target, group.member(it.index)))
        .collect()
}

fn join_reasons<'a>(
    work: &RecoveryWork,
    reasons: impl Iterator<Item = (usize, &'a str)>,
) -> String {
    let locations = locations(work);
    let mut text = String::new();
    for (index, reason) in reasons {
        let separator = if text.is_empty() { "" } else { "; " };
        let name = locations
            .get(index)
            .map_or("?", |(target, _)| target.name.as_str());
        write!(text, "{separator}{name}: {reason}").expect("writing to a String cannot fail");
    }
    text
}

/// Plans the recovery from the locations' responses, which must be in the same order as
/// [`locations`]. The `striped` module has the rules for striped groups.
///
/// A replica is a candidate if its generation stamp is at least the block's, and it was FINALIZED,
/// RBW or RWR before the recovery. The best state among the undamaged candidates that are not empty
/// determines the length:
///
/// * FINALIZED: The block keeps the length of the finalized replicas.
/// * RBW: The shortest RBW replica sets the length, because each of them has every byte that was
///   acknowledged or read.
/// * Otherwise, the block keeps as much as possible (see the `salvage` module). HDFS keeps only the
///   shortest replica's bytes. An unresponsive location may have more, so unless the candidates
///   provably have every acknowledged byte, the recovery fails until that location responds or the
///   NameNode gives up on it.
///
/// For a truncation, the length is given. In every case, each candidate is repaired and extended from
/// the others, so that recovery costs the block no copy.
///
/// If no candidate has any bytes, the block is deleted. That requires the same proof, or a response
/// from every location.
///
/// # Errors
/// Can return any [`RecoveryError`] except [`RecoveryError::UpdatesFailed`].
pub fn plan(work: &RecoveryWork, responses: &[LocationResponse]) -> Result<Plan, RecoveryError> {
    let block = work.block;
    let responses = &without_foreign(work, responses)[..];
    if responses.contains(&LocationResponse::Preempted) {
        return Err(RecoveryError::Preempted {
            id: block.id,
            recovery_id: work.recovery_id,
        });
    }
    let failures: Vec<(usize, &str)> = responses
        .iter()
        .enumerate()
        .filter_map(|(index, response)| match response {
            LocationResponse::Failed(reason)
            | LocationResponse::Silent(reason)
            | LocationResponse::OnLostDisk(reason) => Some((index, reason.as_str())),
            _ => None,
        })
        .collect();
    let reasons = || match join_reasons(work, failures.iter().copied()) {
        reasons if reasons.is_empty() => "the NameNode is waiting for them or their disks".into(),
        reasons => reasons,
    };
    if failures.len() == responses.len() {
        let reasons = reasons();
        return Err(RecoveryError::AllFailed { block, reasons });
    }
    let replicas = usable_replicas(block, responses);
    if let Some(located) = &work.group {
        return striped::plan(work, located, responses, &replicas).ok_or_else(|| {
            let reasons = reasons();
            RecoveryError::Undecided { block, reasons }
        });
    }
    let acknowledged = acknowledged_max(work, &replicas);
    if replicas.iter().all(|it| it.1.block.length == 0) {
        if acknowledged.is_none() && (work.has_missing_member || !failures.is_empty()) {
            let reasons = reasons();
            return Err(RecoveryError::Unknown { block, reasons });
        }
        return Ok(Plan::default());
    }
    let undamaged = || {
        replicas
            .iter()
            .map(|it| it.1)
            .filter(|it| it.damage.is_none() && it.block.length > 0)
    };
    let finalized: Vec<Block> = undamaged()
        .filter(|it| it.state == ReplicaState::Finalized)
        .map(|it| it.block)
        .collect();
    let shortest_complete = undamaged()
        .filter(|it| it.state == ReplicaState::Rbw || Planted::RecoverToShortest.is_on())
        .map(|it| it.block.length)
        .filter(|length| *length >= block.length)
        .min();
    let finalized_length = match work.truncate_to {
        // An earlier attempt may have truncated some of them.
        Some(_) => finalized.first().map(|it| it.length),
        None => finalized_length(block, &finalized)?,
    };
    let certain_length = finalized_length.or(shortest_complete);
    let has_acknowledged = acknowledged.is_some_and(|it| it <= salvage::intact_length(&replicas))
        && !Planted::AwaitDespiteProof.is_on();
    if certain_length.is_none()
        && !has_acknowledged
        && (work.has_missing_member || responses.iter().any(LocationResponse::is_silent))
    {
        let reasons = reasons();
        return Err(RecoveryError::MayBeIncomplete { block, reasons });
    }
    let (length, rotted_bytes) = match work.truncate_to.or(certain_length) {
        Some(length) => (length, 0),
        None => salvage::length(&replicas, work.pipeline.is_some()),
    };
    let participants = salvage::participants(length, &replicas);
    if participants.is_empty() && work.truncate_to.is_some() {
        let wanted = length;
        return Err(RecoveryError::TooShort { block, wanted });
    }
    Ok(Plan {
        length,
        participants,
        rotted_bytes,
    })
}

/// Returns a length that no acknowledged flush exceeds, if some replica proves one.
fn acknowledged_max(work: &RecoveryWork, replicas: &[Replica<'_>]) -> Option<u64> {
    // A transfer can leave a replica with the current stamp on a node that never joined the
    // pipeline. The writer has continued without it.
    let is_member = |location: usize| {
        let mut members = work.pipeline.iter().flatten();
        members.any(|it| *it == work.locations[location].datanode)
    };
    let is_proof = |(location, info): &&Replica<'_>| match info.state {
        ReplicaState::Rwr => info.has_all_flushes && is_member(*location),
        _ => true,
    };
    let lengths = replicas.iter().filter(is_proof).map(|it| it.1.block.length);
    lengths.filter(|it| *it >= work.block.length).min()
}

/// Returns the length of the FINALIZED replicas, if there are any. Two interrupted recoveries may
/// have chosen different lengths, but never under the same generation stamp.
fn finalized_length(block: Block, finalized: &[Block]) -> Result<Option<u64>, RecoveryError> {
    for one in finalized {
        let contradicts =
            |it: &&Block| it.generation_stamp == one.generation_stamp && it.length > one.length;
        if let Some(other) = finalized.iter().find(contradicts) {
            let (one, other) = (one.length, other.length);
            return Err(RecoveryError::Inconsistent { block, one, other });
        }
    }
    Ok(finalized.iter().map(|it| it.length).max())
}

/// Treats each location that has a replica from an abandoned history as unresponsive, because what
/// it held in this history is unknown.
fn without_foreign(work: &RecoveryWork, responses: &[LocationResponse]) -> Vec<LocationResponse> {
    let is_foreign = |stamp| work.foreign.iter().any(|range| range.contains(stamp));
    let screen = |response: &LocationResponse| match response {
        LocationResponse::Replica(info) if is_foreign(info.block.generation_stamp) => {
            LocationResponse::Silent("its replica was changed under other metadata".into())
        }
        other => other.clone(),
    };
    responses.iter().map(screen).collect()
}

/// Returns the replicas that were up to date and readable or writable before the recovery, each
/// with its location index.
fn usable_replicas(block: Block, responses: &[LocationResponse]) -> Vec<Replica<'_>> {
    let replicas = responses.iter().enumerate();
    let replicas = replicas.filter_map(|(index, response)| match response {
        LocationResponse::Replica(info) => Some((index, info)),
        _ => None,
    });
    let is_usable = |info: &ReplicaInfo| {
        info.block.generation_stamp >= block.generation_stamp
            && matches!(
                info.state,
                ReplicaState::Finalized | ReplicaState::Rbw | ReplicaState::Rwr
            )
    };
    replicas.filter(|(_, info)| is_usable(info)).collect()
}

fn participant((location, info): &Replica<'_>, new_length: u64) -> Participant {
    Participant {
        location: *location,
        old_length: info.block.length,
        new_length,
        patches: Vec::new(),
        extensions: Vec::new(),
    }
}

/// Returns what to commit after the participants have been updated. `results` has one entry per
/// participant, in order, with either the replica's storage or the reason the update failed. A
/// replica whose update failed keeps its old generation stamp and becomes stale.
pub fn conclude(
    work: &RecoveryWork,
    plan: &Plan,
    results: &[Result<StorageUuid, String>],
) -> Result<Synchronization, RecoveryError> {
    assert_eq!(
        plan.participants.len(),
        results.len(),
        "every participant has a result"
    );
    let pairs = || plan.participants.iter().zip(results);
    let (mut nodes, mut members) = (Vec::new(), Vec::new());
    for (participant, result) in pairs() {
        let Ok(storage) = result else { continue };
        if let Some(located) = &work.group {
            let mut member = located.members[participant.location].clone();
            member.target.storage = *storage;
            members.push(member);
        } else {
            nodes.push(ReplicaTarget {
                storage: *storage,
                ..work.locations[participant.location].clone()
            });
        }
    }
    let is_readable = match &work.group {
        Some(located) => striped::is_decodable(located.group.policy, plan.length, |index, _| {
            members.iter().any(|member| member.index == index)
        }),
        None => !nodes.is_empty(),
    };
    if !is_readable && !plan.participants.is_empty() {
        let failed = pairs().filter_map(|(participant, result)| {
            let reason = result.as_ref().err()?;
            Some((participant.location, reason.as_str()))
        });
        return Err(RecoveryError::UpdatesFailed {
            block: work.block,
            reasons: join_reasons(work, failed),
        });
    }
    Ok(Synchronization {
        length: plan.length,
        delete: plan.participants.is_empty(),
        nodes,
        members,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use RecoveryError::{MayBeIncomplete, Preempted, TooShort, Unknown, UpdatesFailed};
    use ReplicaState::{Finalized, Rbw, Rwr};
    use alloc::format;
    use alloc::string::ToString;
    use alloc::vec;
    use hadal_types::DatanodeUuid;

    const N: u64 = 1000;
    const M: u64 = 700;

    fn block(stamp: u64, length: u64) -> Block {
        Block {
            id: BlockId(1),
            generation_stamp: GenerationStamp(stamp),
            length,
        }
    }

    pub(super) fn work(locations: usize, truncate_to: Option<u64>) -> RecoveryWork {
        let target = |index: usize| ReplicaTarget {
            datanode: DatanodeUuid(index as u128),
            storage: StorageUuid(0),
            name: format!("dn{index}"),
            address: ([127, 0, 0, 1], 1).into(),
            shards: 1,
            rack: "/r".into(),
            storage_type: Default::default(),
            http_port: 0,
            host_name: Default::default(),
            is_restarting: false,
        };
        RecoveryWork {
            block: block(5, 0),
            recovery_id: GenerationStamp(9),
            locations: (0..locations).map(target).collect(),
            has_missing_member: false,
            with_all_disks: Vec::new(),
            truncate_to,
            upgrade: None,
            source: None,
            foreign: Vec::new(),
            group: None,
            pipeline: Some((0..locations).map(|it| target(it).datanode).collect()),
        }
    }

    #[test]
    fn unregistered_pipeline_member_counts_as_unresponsive() {
        let work = RecoveryWork {
            has_missing_member: true,
            ..work(1, None)
        };
        let absent = plan(&work, &[LocationResponse::Absent]);
        assert!(matches!(absent, Err(Unknown { .. })));
        let restarted = plan(&work, &[replica(ReplicaState::Rwr, 7)]);
        assert!(matches!(restarted, Err(MayBeIncomplete { .. })));
        let running = plan(&work, &[replica(ReplicaState::Rbw, 7)]);
        assert_eq!(running.map(|plan| plan.length), Ok(7));
    }

    #[test]
    fn foreign_replica_neither_takes_part_nor_proves_the_block_empty() {
        let mut work = work(2, None);
        let (after, last) = (GenerationStamp(5), GenerationStamp(8));
        work.foreign = vec![hadal_proto::datanode::StampRange { after, last }];
        let foreign = LocationResponse::Replica(ReplicaInfo {
            block: block(6, M),
            state: Finalized,
            storage: StorageUuid(1),
            damage: None,
            has_all_flushes: false,
        });
        let planned = plan(&work, &[foreign.clone(), replica(Rbw, N)]).unwrap();
        assert_eq!((planned.length, planned.participants.len()), (N, 1));
        let alone = plan(&work, &[foreign, LocationResponse::Absent]);
        assert!(matches!(alone, Err(Unknown { .. })));
    }

    pub(super) fn replica(state: ReplicaState, length: u64) -> LocationResponse {
        LocationResponse::Replica(ReplicaInfo {
            block: block(5, length),
            state,
            storage: StorageUuid(1),
            damage: None,
            has_all_flushes: false,
        })
    }

    fn failed() -> LocationResponse {
        LocationResponse::Failed("gone".into())
    }

    /// Returns the planned length and the participating locations.
    fn decide(responses: &[LocationResponse]) -> Result<(u64, Vec<usize>), RecoveryError> {
        let plan = plan(&work(responses.len(), None), responses)?;
        let locations = plan.participants.iter().map(|p| p.location).collect();
        Ok((plan.length, locations))
    }

    #[test]
    fn finalized_replicas_must_agree_on_length() {
        let same = [replica(Finalized, N), replica(Finalized, N)];
        assert_eq!(decide(&same), Ok((N, vec![0, 1])));
        let error = decide(&[replica(Finalized, N), replica(Finalized, M)]).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("inconsistent size of finalized"),
            "{error}"
        );
    }

    #[test]
    fn finalized_replica_takes_precedence_over_rbw() {
        let same = [replica(Finalized, N), replica(Rbw, N)];
        assert_eq!(decide(&same), Ok((N, vec![0, 1])));
        for other in [M, N + 1] {
            let mismatched = [replica(Finalized, N), replica(Rbw, other)];
            assert_eq!(decide(&mismatched), Ok((N, vec![0, 1])));
        }
    }

    /// Guarantee: RWR replicas never cause better replicas to be truncated.
    #[test]
    fn rwr_does_not_affect_the_length_when_better_replicas_exist() {
        for length in [M, N, N + 1] {
            let mixed = [replica(Rwr, length), replica(Finalized, N)];
            assert_eq!(decide(&mixed), Ok((N, vec![0, 1])));
            let mixed = [replica(Rbw, N), replica(Rwr, length)];
            assert_eq!(decide(&mixed), Ok((N, vec![0, 1])));
        }
    }

    #[test]
    fn shortest_rbw_or_else_longest_rwr_sets_the_length() {
        assert_eq!(
            decide(&[replica(Rbw, N), replica(Rbw, M)]),
            Ok((M, vec![0, 1]))
        );
        assert_eq!(
            decide(&[replica(Rwr, N), replica(Rwr, M)]),
            Ok((N, vec![0, 1]))
        );
    }

    #[test]
    fn replica_below_the_recorded_length_does_not_set_the_length() {
        let work = RecoveryWork {
            block: block(5, M + 1),
            ..work(2, None)
        };
        let planned = plan(&work, &[replica(Rbw, M), replica(Rwr, N)]);
        assert_eq!(planned.map(|it| it.length), Ok(N));
    }

    #[test]
    fn interrupted_recoveries_with_different_lengths_do_not_block_the_next() {
        let later = LocationResponse::Replica(ReplicaInfo {
            block: block(7, M),
            state: Finalized,
            storage: StorageUuid(1),
            damage: None,
            has_all_flushes: false,
        });
        assert_eq!(decide(&[replica(Finalized, N), later]), Ok((N, vec![0, 1])));
    }

    /// Guarantee: a recovery that finds only RWR replicas waits for unresponsive nodes.
    ///
    /// An unresponsive location may have all the flushed data. A location that rejects the request
    /// has no usable replica, so the recovery does not wait for it.
    #[test]
    fn rwr_recovery_waits_for_unresponsive_locations() {
        let silent = || LocationResponse::Silent("cut off".into());
        for known in [LocationResponse::Absent, replica(Rwr, M), failed()] {
            let error = decide(&[replica(Rwr, N), known, silent()]).unwrap_err();
            assert!(matches!(error, MayBeIncomplete { .. }), "{error:?}");
        }
        assert_eq!(decide(&[replica(Rwr, N), failed()]), Ok((N, vec![0])));
        for better in [Rbw, Finalized] {
            let responses = [replica(better, N), replica(Rwr, M), silent()];
            assert_eq!(decide(&responses), Ok((N, vec![0, 1])));
        }
    }

    #[test]
    fn restarted_replica_is_proof_only_within_the_recorded_pipeline() {
        let mut restarted = replica(Rwr, M);
        if let LocationResponse::Replica(info) = &mut restarted {
            info.has_all_flushes = true;
        }
        let responses = [restarted, LocationResponse::OnLostDisk("gone".into())];
        assert_eq!(decide(&responses), Ok((M, vec![0])));
        let (mut outside, mut too_old, mut recorded) =
            (work(2, None), work(2, None), work(2, None));
        outside.pipeline = Some(vec![DatanodeUuid(1)]);
        too_old.pipeline = None;
        recorded.block.length = M + 1;
        for work in [outside, too_old, recorded] {
            let planned = plan(&work, &responses);
            assert!(matches!(planned, Err(MayBeIncomplete { .. })), "{work:?}");
        }
    }

    #[test]
    fn newer_recovery_preempts_this_one() {
        let error =
            decide(&[replica(Finalized, N), LocationResponse::Preempted, failed()]).unwrap_err();
        assert!(matches!(error, Preempted { .. }), "{error:?}");
    }

    #[test]
    fn nothing_is_committed_if_all_locations_fail() {
        let error = decide(&[failed(), failed()]).unwrap_err();
        assert!(
            error.to_string().starts_with("all datanodes failed"),
            "{error}"
        );
        assert!(
            error.to_string().contains("dn0: gone; dn1: gone"),
            "{error}"
        );
        assert_eq!(
            decide(&[failed(), replica(Rbw, N), failed()]),
            Ok((N, vec![1])),
            "one replica is enough"
        );
    }

    /// Guarantee: recovery deletes a block only if no node can have any of its bytes.
    #[test]
    fn block_is_deleted_only_if_certainly_empty() {
        for responses in [
            vec![replica(Rbw, 0), replica(Rwr, 0)],
            vec![LocationResponse::Absent, replica(Rbw, 0)],
            vec![LocationResponse::Absent, LocationResponse::Absent],
            vec![replica(Rbw, 0), failed()],
        ] {
            let work = work(responses.len(), None);
            let plan = plan(&work, &responses).unwrap();
            let done = conclude(&work, &plan, &[]).unwrap();
            assert!(done.delete && done.length == 0 && done.nodes.is_empty());
        }
        for known in [LocationResponse::Absent, replica(Rwr, 0)] {
            let error = decide(&[known, failed()]).unwrap_err();
            assert!(
                matches!(error, Unknown { .. }),
                "the unresponsive location may have the data: {error:?}"
            );
        }
        assert_eq!(
            decide(&[replica(Finalized, 0), replica(Rbw, N)]),
            Ok((N, vec![0, 1])),
            "an empty replica does not set the length"
        );
    }

    #[test]
    fn stale_replicas_are_not_candidates() {
        let old = LocationResponse::Replica(ReplicaInfo {
            block: block(4, N),
            state: Finalized,
            storage: StorageUuid(1),
            damage: None,
            has_all_flushes: false,
        });
        assert_eq!(decide(&[old, replica(Rwr, M)]), Ok((M, vec![1])));
    }

    #[test]
    fn nothing_is_committed_if_all_updates_fail() {
        let responses = [replica(Rbw, N), replica(Rbw, M)];
        let work = work(2, None);
        let plan = plan(&work, &responses).unwrap();
        let refused = || Err("recovery id differs".to_string());
        let error = conclude(&work, &plan, &[refused(), refused()]).unwrap_err();
        assert!(matches!(error, UpdatesFailed { .. }), "{error:?}");
        let done = conclude(&work, &plan, &[refused(), Ok(StorageUuid(7))]).unwrap();
        assert!(!done.delete && done.length == M);
        let nodes: Vec<_> = done
            .nodes
            .iter()
            .map(|node| (node.name.as_str(), node.storage))
            .collect();
        assert_eq!(nodes, [("dn1", StorageUuid(7))]);
    }

    #[test]
    fn truncation_uses_the_requested_length() {
        let decide = |responses: &[LocationResponse]| {
            let plan = plan(&work(responses.len(), Some(M)), responses)?;
            let locations: Vec<usize> = plan.participants.iter().map(|p| p.location).collect();
            Ok::<_, RecoveryError>((plan.length, locations))
        };
        let all = [replica(Finalized, N), replica(Finalized, N)];
        assert_eq!(decide(&all), Ok((M, vec![0, 1])));
        let already_truncated = [replica(Finalized, M), replica(Finalized, N)];
        assert_eq!(
            decide(&already_truncated),
            Ok((M, vec![0, 1])),
            "an earlier attempt truncated one replica"
        );
        let short = [replica(Finalized, M - 1), replica(Finalized, N)];
        assert_eq!(decide(&short), Ok((M, vec![0, 1])));
        assert!(matches!(
            decide(&[replica(Finalized, M - 1)]),
            Err(TooShort { .. })
        ));
    }
}
