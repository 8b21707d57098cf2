//! Checks [`plan`] against every combination of faults on three replicas of a small block.

use super::tests::work;
use super::{LocationResponse, Participant, plan};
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
    /// The node restarted or dropped its queue. Any damage is bit rot.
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
    node
}

#[test]
fn recovery_keeps_every_acknowledged_or_read_byte_that_survives() {
    let (all, work) = (Node::all(), work(3, None));
    let count = all.len();
    let triples =
        (0..count).flat_map(|a| (0..=a).flat_map(move |b| (0..=b).map(move |c| [a, b, c])));
    for nodes in triples.map(|triple| triple.map(|index| all[index])) {
        let Ok(plan) = plan(&work, &nodes.map(|it| it.respond(work.block))) else {
            let is_complete =
                |it: &Node| it.fate == Fate::Running && it.length > 0 && it.damaged == 0;
            assert!(
                nodes.iter().any(|it| it.fate == Fate::Silent) && !nodes.iter().any(is_complete),
                "{nodes:?}: there is no reason to wait"
            );
            continue;
        };
        // A byte can have been acknowledged or read only if every running node has stored it.
        let running = nodes.iter().filter(|it| it.fate == Fate::Running);
        let observed = running.map(|it| it.length).min().unwrap_or(SENT);
        let survives = |byte: &u64| nodes.iter().any(|it| it.has(*byte));
        let required = (0..observed).take_while(survives).count() as u64;
        assert!(plan.length >= required, "{nodes:?}: bytes were lost");
        assert_eq!(plan.participants.is_empty(), plan.length == 0, "{nodes:?}");

        for participant in &plan.participants {
            let node = patched(&nodes, participant);
            assert!(node.length >= plan.length);
            for byte in (0..plan.length).filter(|it| !node.has(*it)) {
                let chunk_end = (byte + 1).next_multiple_of(CHUNK).min(plan.length);
                assert!(
                    !survives(&(chunk_end - 1)),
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
}

#[test]
fn bit_rot_in_the_only_replica_does_not_shorten_the_block() {
    let work = work(1, None);
    for node in Node::all()
        .into_iter()
        .filter(|it| matches!(it.fate, Fate::Running | Fate::Interrupted))
    {
        let planned = plan(&work, &[node.respond(work.block)]);
        assert_eq!(planned.map(|it| it.length), Ok(node.length), "{node:?}");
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
#[test]
#[should_panic(expected = "bytes were lost")]
fn planted_choice_of_the_shortest_replica_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::RecoverToShortest]);
    recovery_keeps_every_acknowledged_or_read_byte_that_survives();
}
