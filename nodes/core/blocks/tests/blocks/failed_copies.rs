//! Tests for failed transfers. A transfer fails if the source finds that its replica is corrupt or
//! if the target rejects the block.

use crate::world::{RACK, World, config};
use hadal_blocks::BlockConfig;
use hadal_proto::datanode::{Action, Request, TransferWork};
use hadal_types::{Block, DatanodeUuid};

/// Runs a round and returns the single transfer that it scheduled, if any, along with the source
/// DataNode.
fn next_transfer(w: &mut World) -> Option<(usize, TransferWork)> {
    w.round();
    let mut found = None;
    for dn in 0..w.dns.len() {
        for action in w.execute(dn) {
            if let Action::Transfer { work } = action {
                for work in work {
                    assert!(
                        found.replace((dn, work)).is_none(),
                        "at most one transfer per round"
                    );
                }
            }
        }
    }
    found
}

pub(crate) fn report_failure(w: &mut World, dn: usize, block: Block, target: DatanodeUuid) {
    let uuid = w.dns[dn].uuid;
    let request = Request::TransferFailed {
        uuid,
        block,
        target,
    };
    w.call(dn, request).unwrap();
}

/// Sets up five replicas, one of which is known to be corrupt, and a sixth DataNode to act as the
/// target.
fn setup_with_corrupt_replica(config: BlockConfig) -> (World, Block) {
    let mut w = World::active(config, &[RACK; 6]);
    let b = w.stored_on(5, &[0, 1, 2, 3, 4]);
    w.mark_corrupt(0, b);
    (w, b)
}

/// A failed source is not used again until all the others have been tried.
#[test]
fn failed_source_is_tried_last() {
    let (mut w, b) = setup_with_corrupt_replica(config());
    let mut sources = Vec::new();
    for _ in 0..4 {
        let (source, work) = next_transfer(&mut w).expect("a transfer is scheduled");
        assert_eq!(work.targets[0].name, "dn5");
        sources.push(source);
        report_failure(&mut w, source, b, DatanodeUuid(0));
    }
    let mut all = sources.clone();
    all.sort_unstable();
    assert_eq!(all, [1, 2, 3, 4], "each source is tried once");
    let (retried, _) = next_transfer(&mut w).expect("a transfer is scheduled");
    assert_eq!(
        retried, sources[0],
        "once all sources have failed, the oldest failure is retried"
    );
    w.received(5, b);
    assert!(next_transfer(&mut w).is_none());
    assert_eq!(w.m.stats().pending_replication, 0);
}

/// A source is also tried last if it reports no failure but its transfer times out.
#[test]
fn timed_out_source_is_tried_last() {
    let short = BlockConfig {
        pending_timeout_ms: 10_000,
        ..config()
    };
    let (mut w, _) = setup_with_corrupt_replica(short);
    let mut sources = Vec::new();
    while sources.len() < 4 {
        if let Some((source, _)) = next_transfer(&mut w) {
            sources.push(source);
        }
    }
    sources.sort_unstable();
    assert_eq!(sources, [1, 2, 3, 4], "each source is tried once");
}

/// Two of three replicas are corrupt. A reader finds the first, and the source of the resulting
/// transfer finds the second. The remaining good replica immediately becomes the source, and the
/// block ends up with three good replicas.
#[test]
fn corruption_found_during_transfer_is_repaired() {
    let mut w = World::active(config(), &[RACK; 4]);
    let b = w.stored_on(3, &[0, 1, 2]);
    w.mark_corrupt(0, b);
    let (source, _) = next_transfer(&mut w).expect("a transfer is scheduled");
    w.report_bad(source, w.bad_replica(b, source));
    report_failure(&mut w, source, b, DatanodeUuid(0));
    assert_eq!(w.m.stats().pending_replication, 0);
    let good = 3 - source;
    let (source, work) = next_transfer(&mut w).expect("another source is chosen");
    assert_eq!((source, work.targets.len()), (good, 1));
    w.received(3, b);
    assert_eq!(w.live(b.id), 2);
    // There are two good replicas and no free DataNode for a third, so one corrupt replica is
    // deleted.
    let corrupt_on: Vec<usize> = (0..3).filter(|dn| *dn != good).collect();
    let deleting: Vec<usize> = corrupt_on
        .iter()
        .copied()
        .filter(|dn| w.deletions(*dn) == [b])
        .collect();
    assert_eq!(deleting.len(), 1, "only one corrupt replica is deleted");
    w.deleted(deleting[0], b);
    let (_, work) = next_transfer(&mut w).expect("the third replica is scheduled");
    assert_eq!(work.targets[0].name, format!("dn{}", deleting[0]));
    w.received(deleting[0], b);
    assert_eq!(w.live(b.id), 3);
    let last = corrupt_on[0] + corrupt_on[1] - deleting[0];
    assert_eq!(w.deletions(last), [b], "there are now three good replicas");
    w.deleted(last, b);
    assert_eq!((w.live(b.id), w.m.stats().corrupt), (3, 0));
}

/// Every DataNode has a replica, so the corrupt one is deleted to let its DataNode receive a good
/// one.
#[test]
fn corrupt_replica_is_deleted_when_no_other_target_exists() {
    let mut w = World::active(config(), &[RACK; 3]);
    let b = w.stored_on(3, &[0, 1, 2]);
    w.mark_corrupt(0, b);
    assert_eq!(w.deletions(0), [b]);
    w.deleted(0, b);
    let (_, work) = next_transfer(&mut w).expect("a transfer is scheduled");
    assert_eq!(work.targets[0].name, "dn0");
    w.received(0, b);
    assert_eq!((w.live(b.id), w.m.stats().corrupt), (3, 0));
}

#[test]
fn corrupt_replica_is_deleted_when_the_only_other_node_is_leaving() {
    let mut w = World::active(config(), &[RACK; 3]);
    let b = w.stored_on(2, &[0, 1]);
    w.exclude(&["dn2"]);
    w.mark_corrupt(0, b);
    assert_eq!(w.deletions(0), [b]);
}

/// The corrupt replica is also deleted if the only free DataNode dies before it receives its
/// replica.
#[test]
fn corrupt_replica_is_deleted_when_the_only_target_dies() {
    let mut w = World::active(config(), &[RACK; 4]);
    let b = w.stored_on(3, &[0, 1, 2]);
    w.mark_corrupt(0, b);
    assert!(w.deletions(0).is_empty(), "dn3 is available as a target");

    while w.m.stats().dead_datanodes == 0 {
        w.pass(3_000, &[0, 1, 2]);
    }
    // The pending transfer to dn3 is eventually abandoned.
    for _ in 0..200 {
        w.pass(3_000, &[0, 1, 2]);
    }
    assert_eq!(w.deletions(0).first(), Some(&b));
}

/// A failed target is used again only if there are no others.
#[test]
fn failed_target_is_avoided() {
    let mut w = World::active(config(), &[RACK; 4]);
    let b = w.stored_on(2, &[0]);
    let mut refused = Vec::new();
    for _ in 0..3 {
        let (source, work) = next_transfer(&mut w).expect("a transfer is scheduled");
        assert_eq!(source, 0);
        refused.push(work.targets[0].name.clone());
        report_failure(&mut w, source, b, work.targets[0].datanode);
    }
    refused.sort();
    assert_eq!(refused, ["dn1", "dn2", "dn3"], "each target is tried once");
    assert!(
        next_transfer(&mut w).is_some(),
        "a failed target is better than none"
    );
}

/// A failure report has no effect if it arrives late or comes from a DataNode other than the
/// source.
#[test]
fn only_the_source_can_report_a_failed_transfer() {
    let (mut w, b) = setup_with_corrupt_replica(config());
    let (source, _) = next_transfer(&mut w).expect("a transfer is scheduled");
    let other = (1..5).find(|dn| *dn != source).unwrap();
    report_failure(&mut w, other, b, DatanodeUuid(0));
    assert_eq!(w.m.stats().pending_replication, 1);
    assert!(next_transfer(&mut w).is_none());
    w.received(5, b);
    report_failure(&mut w, source, b, DatanodeUuid(0));
    assert!(next_transfer(&mut w).is_none());
    assert_eq!(w.live(b.id), 5);
}
