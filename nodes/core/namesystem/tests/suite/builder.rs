//! Tests for building a namespace from HDFS's inodes.

use crate::datanode::{Node, recoveries, with_length};
use crate::support::{World, config, load, reload};
use hadal_namesystem::import::{Attributes, BuildError, Builder, FileAttributes};
use hadal_namesystem::{Extras, LastIds, View};
use hadal_proto::datanode::ChangeKind;
use hadal_types::{Block, BlockId, GenerationStamp, InodeId, TxId};

const FLUSHED: Block = Block {
    id: BlockId((1 << 30) + 1),
    generation_stamp: GenerationStamp(1001),
    length: 512,
};

/// A number that counts from the root, a name, and the only block if the inode is an open file.
type Staged = (u64, &'static str, Option<Block>);

pub(crate) fn build(inodes: &[Staged], links: &[(u64, &[u64])]) -> Result<View, BuildError> {
    let id = |number: u64| InodeId(InodeId::ROOT.0 + number);
    let last = LastIds {
        inode: id(9),
        block: FLUSHED.id,
        generation_stamp: FLUSHED.generation_stamp,
    };
    let mut builder = Builder::new(TxId(40), last)?;
    let root: Staged = (0, "", None);
    for &(number, name, block) in inodes.iter().chain([&root]) {
        let attributes = Attributes {
            owner: builder.owner("hdfs", "supergroup").unwrap(),
            permission: 0o755,
            modified_ms: 77,
            accessed_ms: 0,
            extras: Extras::default(),
            file: block.map(|block| FileAttributes {
                replication: 1,
                block_size: 1024,
                is_open: true,
                blocks: vec![block],
                key: None,
            }),
        };
        builder.add(id(number), name, attributes)?;
    }
    for &(parent, children) in links {
        let children: Vec<_> = children.iter().copied().map(id).collect();
        builder.link(id(parent), &children)?;
    }
    builder.check_links()?;
    builder.finish(1)
}

#[test]
fn contradictions_are_errors() {
    fn rejects(inodes: &[Staged], links: &[(u64, &[u64])], expected: &str) {
        let problem = build(inodes, links).err().map(|error| error.problem);
        assert!(
            problem.is_some_and(|it| it.contains(expected)),
            "{expected}: {problem:?}"
        );
    }
    let (a, b, file) = ((1, "a", None), (2, "b", None), (3, "f", Some(FLUSHED)));
    rejects(&[a, a], &[], "occurs twice");
    rejects(&[(10, "a", None)], &[], "never allocated");
    rejects(&[a], &[(0, &[2])], "does not exist");
    rejects(&[a], &[(0, &[1, 1])], "same name");
    rejects(&[a], &[(1, &[0])], "is the root");
    rejects(&[a, b], &[(0, &[1]), (0, &[2])], "two lists");
    rejects(&[a, b], &[(0, &[1, 2]), (1, &[2])], "two directories");
    rejects(&[a, b], &[(1, &[2]), (2, &[1])], "its own ancestor");
    rejects(&[a, file], &[(3, &[1])], "not a directory");
    rejects(
        &[file, (4, "g", Some(FLUSHED))],
        &[(0, &[3, 4])],
        "ID occurs twice",
    );
    let huge = with_length(FLUSHED, u64::MAX);
    rejects(&[(1, "f", Some(huge))], &[], "invalid length");
}

fn start_with_open_file(block: Block) -> (World, [Node; 1]) {
    let view = build(&[(1, "f", Some(block))], &[(0, &[1])]).unwrap();
    // The block must still be under construction after a checkpoint.
    let mut world = World::active(reload(&load(view, &config())), 1);
    let node = Node::register(1, &mut world);
    (world, [node])
}

#[test]
fn an_open_file_is_recovered_at_the_length_of_its_replicas() {
    let (mut world, mut nodes) = start_with_open_file(FLUSHED);
    nodes[0].reports(&mut world, ChangeKind::Receiving, FLUSHED);
    world.advance(10_000);
    let (_, work) = recoveries(&mut world, &nodes).remove(0);
    nodes[0].recovers(&mut world, &work, 517);
    let status = world.stat("/f").unwrap();
    assert_eq!(
        (status.under_construction, status.length, status.modified_ms),
        (false, 517, 77)
    );
    world.ns.view().verify().unwrap();
}

#[test]
fn a_block_that_no_datanode_received_does_not_keep_its_file_open() {
    let (mut world, nodes) = start_with_open_file(with_length(FLUSHED, 0));
    world.advance(5_000);
    assert!(
        world.stat("/f").unwrap().under_construction,
        "a DataNode may still be starting"
    );
    for _ in 0..300 {
        assert!(recoveries(&mut world, &nodes).is_empty());
        world.advance(5_000);
    }
    assert!(!world.stat("/f").unwrap().under_construction);
}
