//! Tests for replicas that are suspected of being corrupt.

use crate::world::{RACK, World, block, config};
use hadal_proto::datanode::Action;
use hadal_types::{Block, GenerationStamp};

/// A false report cannot cause good replicas to be deleted. Only the DataNode that holds a replica
/// can mark it corrupt, and it verifies the replica first.
#[test]
fn only_the_holder_can_mark_a_replica_corrupt() {
    let mut w = World::active(config(), &[RACK; 3]);
    let b = w.stored_on(3, &[0, 1, 2]);
    let reports = [w.bad_replica(b, 0), w.bad_replica(b, 1)];
    w.m.suspect_blocks(w.now, &reports);
    // If one DataNode reports another's replica, that replica is also only marked as suspect.
    w.report_bad(2, w.bad_replica(b, 0));
    assert_eq!((w.live(b.id), w.m.stats().corrupt), (3, 0));
    let verify = [Action::Verify { blocks: vec![b] }];
    assert_eq!(w.execute(0), verify);
    assert_eq!(w.execute(1), verify);
    assert_eq!(w.execute(2), []);
    assert_eq!(w.execute(0), [], "the command is sent only once");
    // Of the two suspects, only dn1's replica turns out to be corrupt.
    w.report_bad(1, w.bad_replica(b, 1));
    assert_eq!(w.locations(b.id), ["dn0", "dn2"]);
    assert_eq!(w.deletions(1), [b]);
}

/// DataNodes are not asked to verify blocks that they do not have.
#[test]
fn reports_about_unknown_replicas_are_ignored() {
    let mut w = World::active(config(), &[RACK; 2]);
    let b = w.stored_on(1, &[0]);
    let older = Block {
        generation_stamp: GenerationStamp(1),
        ..b
    };
    let unknown = block(77, 1, 1);
    let reports = [
        w.bad_replica(b, 1),
        w.bad_replica(older, 0),
        w.bad_replica(unknown, 0),
    ];
    w.m.suspect_blocks(w.now, &reports);
    assert_eq!((w.execute(0), w.execute(1)), (vec![], vec![]));
}
