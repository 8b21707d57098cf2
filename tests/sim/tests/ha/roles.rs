//! Tests for role changes requested by an operator.

use super::cluster::{Cluster, EDITS, HIDDEN_DIR, automatic, manual, namenode_name};
use hadal_proto::admin::Request;
use hadal_types::HaState;
use sim::{Crash, Status};
use std::time::Duration;

/// An operator tells both NameNodes to become active. The second rejects the command with an error
/// that names the first. Once the first is down, the second can become active.
#[test]
fn second_namenode_cannot_become_active() {
    let cluster = Cluster::start(21, &manual());
    assert_eq!(
        cluster.state(0),
        Some(HaState::Standby),
        "no NameNode should become active on its own"
    );
    assert_eq!(cluster.make_active(0), Ok(()));
    let message = cluster
        .make_active(1)
        .expect_err("the second promotion should be rejected");
    assert!(message.contains("nn1 is active"), "{message}");
    assert_eq!(cluster.state(0), Some(HaState::Active));
    assert_eq!(cluster.state(1), Some(HaState::Standby));
    cluster.mkdirs("/by-the-first");
    cluster.world.crash(cluster.namenodes[0], Crash::Process);
    cluster.until("the second NameNode is active", |cluster| {
        cluster.make_active(1).is_ok()
    });
    assert!(cluster.exists("/by-the-first"));
    cluster.world.restart(cluster.namenodes[0]);
    cluster.until("the first NameNode is back as a standby", |cluster| {
        cluster.state(0) == Some(HaState::Standby)
    });
    assert_eq!(cluster.state(1), Some(HaState::Active));
}

/// A NameNode that cannot reach any JournalNode does not become active, and the error names the
/// unreachable nodes. Promotion succeeds once they are reachable again.
#[test]
fn promotion_fails_while_journal_is_unreachable() {
    let cluster = Cluster::start(22, &manual());
    assert_eq!(cluster.make_active(0), Ok(()));
    cluster.mkdirs("/a");
    cluster.world.crash(cluster.namenodes[0], Crash::Process);
    for jn in &cluster.journalnodes {
        cluster.world.cut(cluster.namenodes[1], *jn);
    }
    let message = cluster
        .make_active(1)
        .expect_err("promotion should fail while the journal is unreachable");
    for name in ["jn1", "jn2", "jn3"] {
        assert!(message.contains(name), "{name}: {message}");
    }
    assert_eq!(cluster.state(1), Some(HaState::Standby));
    cluster.world.heal();
    cluster.until("the NameNode becomes active", |cluster| {
        cluster.make_active(1).is_ok()
    });
    assert!(cluster.exists("/a"));
}

/// Some edits are missing from every JournalNode. The promotion fails with an error that names the
/// missing range and the nodes that were queried. The NameNode remains a standby, and becomes
/// active with all edits once the segments are restored.
#[test]
fn journal_gap_fails_promotion_without_crashing() {
    let cluster = Cluster::start(23, &manual());
    assert_eq!(cluster.make_active(0), Ok(()));
    for index in 0..5 {
        cluster.mkdirs(&format!("/{index}"));
    }
    assert!(cluster.send_admin(0, Request::RollEdits).is_ok());
    cluster.mkdirs("/behind");
    for nn in &cluster.namenodes {
        cluster.world.crash(*nn, Crash::Process);
    }
    cluster.move_segments(EDITS, HIDDEN_DIR);
    cluster.world.restart(cluster.namenodes[1]);
    cluster.until("the NameNode has loaded its namespace", |cluster| {
        cluster.state(1) == Some(HaState::Standby)
    });
    let incarnation = cluster.world.incarnation(cluster.namenodes[1]);
    let message = cluster
        .make_active(1)
        .expect_err("promotion should fail while edits are missing");
    for word in [
        "gap in the edit log",
        "expected txid 1,",
        "jn1",
        "jn2",
        "jn3",
    ] {
        assert!(message.contains(word), "{word}: {message}");
    }
    assert_eq!(cluster.world.status(cluster.namenodes[1]), Status::Up);
    assert_eq!(cluster.world.incarnation(cluster.namenodes[1]), incarnation);
    assert_eq!(cluster.state(1), Some(HaState::Standby));
    cluster.move_segments(HIDDEN_DIR, EDITS);
    cluster.until("the NameNode becomes active", |cluster| {
        cluster.state(1) == Some(HaState::Active) || cluster.make_active(1).is_ok()
    });
    for path in ["/0", "/4", "/behind"] {
        assert!(cluster.exists(path), "{path}");
    }
}

/// The final edit of a handover never commits. The old active NameNode cannot reach the
/// JournalNodes at first, and by the time it can, they have promised a newer epoch. It steps down,
/// and the handover request still gets a response.
#[test]
fn handover_finishes_when_old_active_loses_journal_access() {
    let cluster = Cluster::start(24, &automatic());
    cluster.until("a NameNode is active", |cluster| cluster.active().is_some());
    let old = cluster.active().expect("a NameNode was just active");
    let new = 1 - old;
    cluster.mkdirs("/a");
    cluster.world.run_for(Duration::from_secs(2));
    for jn in &cluster.journalnodes {
        cluster.world.cut(cluster.namenodes[old], *jn);
    }
    let dfs = cluster.dfs.clone();
    let mkdirs_call = cluster.begin(cluster.admin, async move {
        dfs.mkdirs("/under-way", 0o755, true).await
    });
    cluster.world.run_for(Duration::from_millis(10));
    let handover = cluster.begin_request(
        old,
        Request::Failover {
            to: namenode_name(new),
            force_fence: false,
            force_active: false,
        },
    );
    cluster.until("the other NameNode is active", |cluster| {
        cluster.state(new) == Some(HaState::Active)
    });
    cluster.world.heal();
    cluster.until("the old active NameNode is a standby", |cluster| {
        cluster.state(old) == Some(HaState::Standby)
    });
    cluster.until("both calls get a response", |_| {
        mkdirs_call.borrow().is_some() && handover.borrow().is_some()
    });
    assert!(
        mkdirs_call
            .borrow_mut()
            .take()
            .expect("the mkdirs call should have a response")
            .is_ok()
    );
    for path in ["/a", "/under-way"] {
        assert!(cluster.exists(path), "{path}");
    }
}

/// A JournalNode that is connected but unresponsive does not delay a promotion.
#[test]
fn silent_journalnode_does_not_delay_promotion() {
    let single_namenode = automatic().namenodes(1);
    let cluster = Cluster::start(25, &single_namenode);
    cluster.until("the NameNode is active", |cluster| {
        cluster.active().is_some()
    });
    for index in 0..5 {
        cluster.mkdirs(&format!("/{index}"));
    }
    assert!(cluster.send_admin(0, Request::RollEdits).is_ok());
    cluster.mkdirs("/behind");
    cluster.world.crash(cluster.namenodes[0], Crash::Process);
    // Make every disk operation on this JournalNode take hours.
    let silent = cluster.world.disk_of(cluster.journalnodes[0]);
    silent.set_slow(100_000_000);
    cluster.world.restart(cluster.namenodes[0]);
    cluster.until("the NameNode is active again", |cluster| {
        cluster.active().is_some()
    });
    silent.set_slow(1);
    for path in ["/0", "/4", "/behind"] {
        assert!(cluster.exists(path), "{path}");
    }
}
