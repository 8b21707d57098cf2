//! Checks [`plan`] against every combination of faults on three replicas of a small block.

use super::tests::work;
use super::{LocationResponse, Participant, Patch, Plan, plan};
use alloc::vec::Vec;
use hadal_proto::transfer::{DamagedRange, ReplicaDamage, ReplicaInfo};
use hadal_types::{Block, ReplicaState, StorageUuid};

const CHUNK: u64 = 2;
/// The writer has sent two and a half chunks.
const SENT: u64 = 5;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fate {
    /// The node has stored all that it forwarded. Any damage is bit rot.
    Running,
    /// The node restarted or dropped its queue, and knows that it has kept what it flushed. Any
    /// damage is bit rot.
    Interrupted,
    /// Any damage is from a torn write.
    LostPower,
    Silent,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    fate: Fate,
    length: u64,
    /// One bit per damaged chunk.
    damaged: u64,
}

impl Node {
    fn all() -> Vec<Self> {
        let mut all = Vec::from([Self {
            fate: Fate::Silent,
            length: SENT,
            damaged: 0,
        }]);
        for fate in [Fate::Running, Fate::Interrupted, Fate::LostPower] {
            for length in 0..=SENT {
                let patterns = 0..1 << length.div_ceil(CHUNK);
                all.extend(patterns.map(|damaged| Self {
                    fate,
                    length,
                    damaged,
                }));
            }
        }
        all
    }

    fn has(&self, byte: u64) -> bool {
        byte < self.length && self.damaged & (1 << (byte / CHUNK)) == 0
    }

    fn respond(&self, block: Block) -> LocationResponse {
        let state = match self.fate {
            Fate::Running => ReplicaState::Rbw,
            Fate::Interrupted | Fate::LostPower => ReplicaState::Rwr,
            Fate::Silent => return LocationResponse::Silent("cut off".into()),
        };
        let starts = (0..self.length).step_by(CHUNK as usize);
        let ranges = starts
            .filter(|it| !self.has(*it))
            .map(|start| DamagedRange {
                start,
                end: self.length.min(start + CHUNK),
                is_rot: self.fate != Fate::LostPower,
            });
        LocationResponse::Replica(ReplicaInfo {
            block: Block {
                length: self.length,
                ..block
            },
            state,
            storage: StorageUuid(1),
            has_all_flushes: self.fate != Fate::LostPower,
            damage: (self.damaged != 0).then(|| ReplicaDamage {
                bytes_per_checksum: CHUNK as u32,
                ranges: ranges.collect(),
            }),
        })
    }
}

/// Returns a participant's replica as it is after its patches.
fn patched(nodes: &[Node], participant: &Participant) -> Node {
    let mut node = nodes[participant.location];
    for patch in &participant.patches {
        let range = patch.range.clone();
        assert!(range.start.is_multiple_of(CHUNK) && range.end.is_multiple_of(CHUNK));
        for byte in range {
            assert!(
                nodes[patch.source].has(byte),
                "{nodes:?}: damage was copied"
            );
            node.damaged &= !(1 << (byte / CHUNK));
        }
    }
    for Patch { source, range } in &participant.extensions {
        let is_whole_chunk = range.start.is_multiple_of(CHUNK);
        assert!(range.start == node.length || (range.start < node.length && is_whole_chunk));
        assert!(
            is_whole_chunk || node.has(range.start - 1),
            "{nodes:?}: a damaged chunk was continued"
        );
        assert!(
            range.clone().all(|it| nodes[*source].has(it)),
            "{nodes:?}: damage was copied"
        );
        node.length = range.end;
        node.damaged &= (1 << (range.start / CHUNK)) - 1;
    }
    assert_eq!(node.length, participant.old_length);
    node
}

/// Returns the length of the shortest replica with one of `fates`.
fn shortest(nodes: &[Node], fates: &[Fate]) -> Option<u64> {
    let chosen = nodes.iter().filter(|it| fates.contains(&it.fate));
    chosen.map(|it| it.length).min()
}

/// Returns how many of the first `limit` bytes have an intact copy on `nodes`, without a gap.
fn surviving(nodes: &[Node], limit: u64) -> u64 {
    let survives = |byte: &u64| nodes.iter().any(|it| it.has(*byte));
    (0..limit).take_while(survives).count() as u64
}

fn check_length(nodes: &[Node], plan: &Plan) {
    // A byte can have been read only if every running node has stored it. Its flush can have been
    // acknowledged only if the nodes that kept their page cache have it too.
    let read = shortest(nodes, &[Fate::Running]).unwrap_or(SENT);
    let acknowledged = shortest(nodes, &[Fate::Running, Fate::Interrupted]).unwrap_or(SENT);
    let required = surviving(nodes, acknowledged).max(surviving(&responding(nodes), read));
    assert!(plan.length >= required, "{nodes:?}: bytes were lost");
    assert_eq!(plan.participants.is_empty(), plan.length == 0, "{nodes:?}");
    assert!(
        plan.length == 0 || nodes.iter().any(|it| it.has(plan.length - 1)),
        "{nodes:?}: the block ends in lost bytes"
    );
}

fn check_copies(nodes: &[Node], plan: &Plan) {
    let survivors = responding(nodes);
    if plan.length > 0 && surviving(&survivors, plan.length) == plan.length {
        let copies = plan.participants.len();
        assert_eq!(copies, survivors.len(), "{nodes:?}: a copy was dropped");
    }
    for participant in &plan.participants {
        let node = patched(nodes, participant);
        assert!(node.length >= plan.length);
        for byte in (0..plan.length).filter(|it| !node.has(*it)) {
            let chunk_end = (byte + 1).next_multiple_of(CHUNK).min(plan.length);
            assert!(
                !survivors.iter().any(|it| it.has(chunk_end - 1)),
                "{nodes:?}: a repair was missed"
            );
            assert!(
                nodes
                    .iter()
                    .any(|it| it.fate != Fate::LostPower && it.length > byte),
                "{nodes:?}: a torn write was kept"
            );
        }
    }
}

fn responding(nodes: &[Node]) -> Vec<Node> {
    let all = nodes.iter().copied();
    all.filter(|it| it.fate != Fate::Silent).collect()
}

#[test]
fn recovery_keeps_every_acknowledged_byte_and_every_copy_and_waits_only_if_it_must() {
    let (all, work) = (Node::all(), work(3, None));
    let count = all.len();
    let triples =
        (0..count).flat_map(|a| (0..=a).flat_map(move |b| (0..=b).map(move |c| [a, b, c])));
    for nodes in triples.map(|triple| triple.map(|index| all[index])) {
        if let Ok(plan) = plan(&work, &nodes.map(|it| it.respond(work.block))) {
            check_length(&nodes, &plan);
            check_copies(&nodes, &plan);
            continue;
        }
        let survivors = responding(&nodes);
        let proven = shortest(&nodes, &[Fate::Running, Fate::Interrupted]);
        assert!(
            survivors.len() < nodes.len() && proven.is_none_or(|it| surviving(&survivors, it) < it),
            "{nodes:?}: there is no reason to wait"
        );
    }
}

#[test]
fn bit_rot_in_the_only_replica_costs_no_intact_byte_and_is_never_hidden() {
    let mut work = work(1, None);
    for node in Node::all()
        .into_iter()
        .filter(|it| matches!(it.fate, Fate::Running | Fate::Interrupted))
    {
        let last_intact = (0..node.length).rfind(|it| node.has(*it));
        let kept = last_intact.map_or(0, |it| it + 1);
        for (pipeline, length) in [(Some(Vec::new()), kept), (None, node.length)] {
            work.pipeline = pipeline;
            let planned = plan(&work, &[node.respond(work.block)]).unwrap();
            let lengths = (planned.length, planned.rotted_bytes);
            assert_eq!(lengths, (length, node.length - length), "{node:?}");
        }
    }
}

#[test]
fn bit_rot_does_not_shorten_a_finalized_replica() {
    let (work, fate) = (work(2, None), Fate::Interrupted);
    let nodes = [(SENT, 0b10), (CHUNK, 0)].map(|(length, damaged)| Node {
        fate,
        length,
        damaged,
    });
    let mut responses = nodes.map(|it| it.respond(work.block));
    if let LocationResponse::Replica(info) = &mut responses[0] {
        info.state = ReplicaState::Finalized;
    }
    assert_eq!(plan(&work, &responses).map(|it| it.length), Ok(SENT));
}

#[cfg(planted_faults)]
mod planted {
    use hadal_types::Planted;

    fn check_with(fault: Planted) {
        let _planted = hadal_types::plant(&[fault]);
        super::recovery_keeps_every_acknowledged_byte_and_every_copy_and_waits_only_if_it_must();
    }

    #[test]
    #[should_panic(expected = "bytes were lost")]
    fn choice_of_the_shortest_replica_is_detected() {
        check_with(Planted::RecoverToShortest);
    }

    #[test]
    #[should_panic(expected = "a copy was dropped")]
    fn dropping_of_shorter_replicas_is_detected() {
        check_with(Planted::DropShorterReplicas);
    }

    #[test]
    #[should_panic(expected = "the block ends in lost bytes")]
    fn keeping_of_a_lost_tail_is_detected() {
        check_with(Planted::KeepLostTail);
    }

    #[test]
    #[should_panic(expected = "there is no reason to wait")]
    fn needless_wait_is_detected() {
        check_with(Planted::AwaitDespiteProof);
    }
}
