//! Tests for surveys of the lengths of open files, and the fake DataNodes' part in them.

use crate::datanode::{
    BLOCK, Node, add, append, assert_replays, cluster, empty_pipeline, expect_block, new_stamp,
    open_replicated, recover_lease, recoveries, register_nodes, report_received, restamped,
    with_length, with_stamp,
};
use crate::snapshots::{create_snapshot, take_snapshot};
use crate::support::{World, client_call, config, root};
use hadal_namesystem::{Answer, NamesystemConfig};
use hadal_proto::FaultClass;
use hadal_proto::client::{Request, Response};
use hadal_proto::datanode::{
    ChangeKind, LengthKind, ReplicaLength, Request as FromNode, Response as ToNode,
};
use hadal_types::{Block, BlockId, DatanodeUuid, FormatVersion, GenerationStamp, InodeId};
use std::collections::BTreeMap;
use std::mem::replace;

/// The ticket of a `ReportLengths` call is this plus the DataNode's number.
const FIRST_TICKET: u64 = 1 << 50;

enum Call {
    Unsent,
    Held,
    Asked(u64, Vec<BlockId>),
}

/// The `ReportLengths` call of each DataNode that has registered.
#[derive(Default)]
pub(crate) struct Questions(BTreeMap<u128, Call>);

impl Questions {
    pub(crate) fn owns(ticket: u64) -> bool {
        ticket >> 50 == 1
    }

    pub(crate) fn add_datanode(&mut self, id: u128) {
        self.0.entry(id).or_insert(Call::Unsent);
    }

    pub(crate) fn receive(&mut self, ticket: u64, answer: Answer) {
        let call = match answer {
            Answer::Datanode(Ok(ToNode::AskLengths { question, blocks })) => {
                Call::Asked(question, blocks)
            }
            _ => Call::Unsent,
        };
        self.0.insert((ticket - FIRST_TICKET).into(), call);
    }
}

/// Lets every DataNode answer its question. `reply` gets the DataNode's number and the recorded block.
fn answer_all(world: &mut World, reply: impl Fn(u128, Block) -> Option<ReplicaLength>) {
    let ids: Vec<u128> = world.questions.0.keys().copied().collect();
    for id in ids {
        let call = world.questions.0.get_mut(&id).unwrap();
        let (question, blocks) = match replace(call, Call::Held) {
            Call::Held => continue,
            Call::Unsent => (0, Vec::new()),
            Call::Asked(question, blocks) => (question, blocks),
        };
        let stored = blocks.iter().filter_map(|it| world.ns.blocks().stored(*it));
        let request = FromNode::ReportLengths {
            uuid: DatanodeUuid(id),
            question,
            replicas: stored.filter_map(|it| reply(id, it.block)).collect(),
        };
        Node::silent(id).send(world, FIRST_TICKET + id as u64, request);
    }
}

/// Runs surveys until the call with this ticket has a response.
fn survey_until(
    world: &mut World,
    ticket: u64,
    reply: impl Fn(u128, Block) -> Option<ReplicaLength>,
) {
    for round in 0..100 {
        answer_all(world, &reply);
        world.advance(if round < 4 { 0 } else { 100 });
        if world.answers.contains_key(&ticket) {
            return;
        }
    }
    panic!("the call is still held after ten seconds");
}

/// Lets a snapshot proceed, with DataNodes that have just what the NameNode has recorded.
pub(crate) fn await_snapshot(world: &mut World, ticket: u64) {
    survey_until(world, ticket, |_, block| acknowledged(block, block.length));
}

fn has(kind: LengthKind, block: Block, length: u64) -> Option<ReplicaLength> {
    let block = with_length(block, length);
    Some(ReplicaLength { block, kind })
}

fn acknowledged(block: Block, length: u64) -> Option<ReplicaLength> {
    has(LengthKind::Acknowledged, block, length)
}

fn survey_for_five_seconds(
    world: &mut World,
    reply: impl Fn(u128, Block) -> Option<ReplicaLength>,
) {
    for _ in 0..50 {
        answer_all(world, &reply);
        world.advance(100);
    }
}

fn open_log(world: &mut World, path: &str) -> (InodeId, Block) {
    let inode = open_replicated(world, path);
    (inode, expect_block(world.ok(add(path, inode, None))).block)
}

/// Leaves an open file whose length the NameNode has learned from the DataNodes.
pub(crate) fn write_surveyed_log(world: &mut World, path: &str, length: u64) {
    open_log(world, path);
    survey_for_five_seconds(world, |_, block| acknowledged(block, length));
}

fn length_of(world: &mut World, path: &str) -> u64 {
    world.stat(path).unwrap().length
}

/// Guarantee: a listing shows only what every responding DataNode of the pipeline has acknowledged.
/// A snapshot needs one replica that certainly has all synced bytes, or an answer from all of them.
#[test]
fn answers_decide_what_listings_and_snapshots_get() {
    use LengthKind::{Acknowledged, Flushed, Remains};
    let live = |length: u64| Some((Acknowledged, length));
    let restarted = |length: u64| Some((Flushed, length));
    let rebooted = |length: u64| Some((Remains, length));
    for (answers, listed, captured) in [
        ([live(30), live(20), live(40)], 20, Some(20)),
        ([None, None, live(40)], 40, Some(40)),
        ([rebooted(0), restarted(50), live(40)], 40, Some(40)),
        ([restarted(30), restarted(20), rebooted(0)], 20, Some(20)),
        ([None, restarted(50), rebooted(60)], 0, Some(50)),
        ([rebooted(10), rebooted(60), rebooted(0)], 0, Some(60)),
        ([rebooted(0); 3], 0, Some(0)),
        ([live(2 * BLOCK); 3], BLOCK, Some(BLOCK)),
        ([rebooted(10), rebooted(60), None], 0, None),
        ([None; 3], 0, None),
    ] {
        let (mut world, _nodes) = cluster();
        open_log(&mut world, "/d/log");
        world.ok(Request::AllowSnapshot { path: "/d".into() });
        let reply = |id: u128, block: Block| {
            let (kind, length) = answers[id as usize - 1]?;
            has(kind, block, length)
        };
        survey_for_five_seconds(&mut world, reply);
        assert_eq!(length_of(&mut world, "/d/log"), listed, "{answers:?}");

        world.submit(&root(), 900, client_call(7, 1, create_snapshot("/d", "s")));
        survey_until(&mut world, 900, reply);
        if let Err(fault) = world.answer(900).unwrap() {
            assert!(fault.message.contains("/d/log"), "{fault}");
            assert!(!fault.is_retriable());
        }
        let found = world.stat("/d/.snapshot/s/log").map(|it| it.length);
        assert_eq!(found, captured, "{answers:?}");
        assert_replays(&world);
    }
}

#[test]
fn stale_and_foreign_replicas_say_nothing_about_a_length() {
    for stamp in [GenerationStamp(1), GenerationStamp(1 << 45)] {
        let (mut world, _nodes) = cluster();
        let (inode, old) = open_log(&mut world, "/log");
        let new = with_stamp(old, new_stamp(&mut world, "/log", inode, old));
        world.ok(empty_pipeline("/log", inode, old, new));
        survey_for_five_seconds(&mut world, |id, block| match id {
            1 => acknowledged(block, 40),
            _ => acknowledged(with_stamp(block, stamp), 10),
        });
        assert_eq!(length_of(&mut world, "/log"), 40);
    }
}

#[test]
fn snapshot_ignores_answers_to_earlier_questions_and_files_elsewhere() {
    let (mut world, _nodes) = cluster();
    let (_, log) = open_log(&mut world, "/d/log");
    open_log(&mut world, "/other");
    world.ok(Request::AllowSnapshot { path: "/d".into() });
    survey_for_five_seconds(&mut world, |_, _| None);
    let is_asked = |it: &Call| matches!(it, Call::Asked(..));
    while !world.questions.0.values().all(is_asked) {
        world.advance(100);
    }
    world.submit(&root(), 900, client_call(7, 1, create_snapshot("/d", "s")));
    answer_all(&mut world, |_, block| acknowledged(block, 10));
    survey_until(&mut world, 900, |_, block| {
        acknowledged(block, 20).filter(|_| block.id == log.id)
    });
    assert_eq!(length_of(&mut world, "/d/.snapshot/s/log"), 20);
}

#[test]
fn held_snapshot_fails_when_the_namenode_steps_down() {
    let (mut world, _nodes) = cluster();
    open_log(&mut world, "/d/log");
    world.ok(Request::AllowSnapshot { path: "/d".into() });
    world.submit(&root(), 900, client_call(7, 1, create_snapshot("/d", "s")));
    world.advance(1_000);
    assert!(!world.ns.become_standby(world.now));
    world.pump();
    let fault = world.answer(900).unwrap().unwrap_err();
    assert_eq!(fault.class, FaultClass::Retry);
}

/// Guarantee: thousands of growing files share a few edits, and idle ones need none.
#[test]
fn open_files_do_not_flood_the_journal() {
    let (mut world, _nodes) = cluster();
    for index in 0..2_000 {
        open_log(&mut world, &format!("/{index}"));
    }
    let before = world.journal.len();
    survey_for_five_seconds(&mut world, |_, it| acknowledged(it, it.length + 1));
    let (edits, length) = (world.journal.len(), length_of(&mut world, "/0"));
    assert!(length > 0 && length_of(&mut world, "/1999") == length);
    assert!(edits - before <= 8, "{} edits", edits - before);
    survey_for_five_seconds(&mut world, |_, it| acknowledged(it, length));
    assert_eq!(world.journal.len(), edits);
}

#[test]
fn writer_that_missed_an_acknowledgment_can_rebuild_its_pipeline() {
    let (mut world, _nodes) = cluster();
    let (inode, old) = open_log(&mut world, "/log");
    survey_for_five_seconds(&mut world, |_, block| acknowledged(block, 40));
    let new = restamped(old, new_stamp(&mut world, "/log", inode, old), 30);
    world.ok(empty_pipeline("/log", inode, old, new));
    assert_eq!(length_of(&mut world, "/log"), 40);
}

/// Guarantee: bytes that a snapshot has lost are never replaced by those of a later append.
#[test]
fn append_does_not_refill_the_tail_that_a_snapshot_has_lost() {
    for found in [30, 40] {
        let (mut world, mut nodes) = cluster();
        let (_, block) = open_log(&mut world, "/d/log");
        survey_for_five_seconds(&mut world, |_, block| acknowledged(block, 40));
        take_snapshot(&mut world, "/d", "s");
        for node in &mut nodes {
            node.send_heartbeat(&mut world);
            node.reports(&mut world, ChangeKind::Receiving, block);
        }
        world.ok(recover_lease("/d/log"));
        let (primary, work) = recoveries(&mut world, &nodes).remove(0);
        nodes[primary].recovers(&mut world, &work, found);
        let recovered = restamped(block, work.recovery_id, found);
        report_received(&mut world, &mut nodes, recovered);
        let Response::Appended { reopened, .. } = world.ok(append("/d/log", false)) else {
            panic!("expected an append response");
        };
        assert!(reopened.is_some());
        survey_for_five_seconds(&mut world, |_, block| acknowledged(block, 60));
        assert_eq!(length_of(&mut world, "/d/log"), 60);
        assert_eq!(length_of(&mut world, "/d/.snapshot/s/log"), found);
        assert_replays(&world);
    }
}

#[test]
fn format_8_keeps_the_lengths_that_writers_report() {
    let mut world = World::with(NamesystemConfig {
        format_version: FormatVersion::V8,
        ..config()
    });
    register_nodes(&mut world, 3);
    open_log(&mut world, "/d/log");
    survey_for_five_seconds(&mut world, |_, block| acknowledged(block, 40));
    take_snapshot(&mut world, "/d", "s");
    assert_eq!(length_of(&mut world, "/d/.snapshot/s/log"), 0);
}
