//! Tests for checkpoints that run while the standby or the active NameNode is handling other
//! requests.

use super::cluster::{
    Cluster, PERIOD_MS, automatic, checkpoint_periodically, manual, namenode_name,
};
use hadal_client_core::FaultClass;
use hadal_namesystem::CheckpointConfig;
use hadal_proto::admin::{Request, Response, SafeModeAction};
use hadal_types::{HaState, TxId};
use sim::{Crash, NodeId};
use std::collections::BTreeSet;
use std::time::Duration;

/// The maximum latency of a response that does not depend on another node, in virtual milliseconds.
const MAX_LATENCY_MS: u64 = 100;

/// Returns settings that trigger a checkpoint every `txns` edits.
fn checkpoint_every(txns: u64) -> CheckpointConfig {
    CheckpointConfig {
        txns,
        check_ms: 1_000,
        ..CheckpointConfig::default()
    }
}

/// One of three NameNodes is down for ten checkpoint periods. One image is saved per period, and
/// the active NameNode receives each image. When the third NameNode comes back, it also receives
/// images, without causing extra checkpoints.
#[test]
fn one_image_per_period_while_one_of_three_namenodes_is_down() {
    let setup = manual().namenodes(3).tune_namenode(checkpoint_periodically);
    let cluster = Cluster::start(24, &setup);
    assert_eq!(cluster.make_active(0), Ok(()));
    let (mut created, mut received) = (BTreeSet::new(), BTreeSet::new());
    let mut run_periods = |name: &str, periods: u64| {
        created.clear();
        received.clear();
        let seconds = periods * PERIOD_MS / 1_000;
        for second in 0..seconds {
            cluster.mkdirs(&format!("/{name}-{second}"));
            cluster.world.run_for(Duration::from_secs(1));
            created.extend(cluster.images(1));
            received.extend(cluster.images(0));
        }
        (created.clone(), received.clone())
    };
    cluster.world.crash(cluster.namenodes[2], Crash::Process);
    let (created, received) = run_periods("down", 10);
    assert!((8..=11).contains(&created.len()), "{created:?}");
    assert!(
        received.len() >= 6 && received.is_subset(&created),
        "received {received:?}, saved {created:?}"
    );
    cluster.world.restart(cluster.namenodes[2]);
    let (created, received) = run_periods("back", 5);
    assert!(created.len() <= 8, "{created:?}");
    assert!(!received.is_empty());
    let newest = |nn| cluster.images(nn).pop_last();
    assert!(newest(2).is_some() && newest(2) >= received.iter().next().copied());
}

/// An observer saves no images. When it becomes a standby again, it waits a full checkpoint period
/// before saving, even though its last image is much older than that.
#[test]
fn observer_saves_no_images_and_a_new_standby_waits_one_period() {
    let setup = manual().tune_namenode(checkpoint_periodically);
    let cluster = Cluster::start(27, &setup);
    assert_eq!(cluster.make_active(0), Ok(()));
    let transition = |to| {
        let request = Request::Transition { to, force: false };
        cluster.send_admin(1, request).expect("change the role");
        cluster.until("the role changes", |cluster| cluster.state(1) == Some(to));
    };
    transition(HaState::Observer);
    // Keep out the images that the active saves for lack of a standby.
    cluster
        .world
        .cut(cluster.namenodes[0], cluster.namenodes[1]);
    let before = cluster.images(1);
    cluster.mkdirs("/a");
    cluster.world.run_for(Duration::from_millis(3 * PERIOD_MS));
    assert_eq!(cluster.images(1), before);
    transition(HaState::Standby);
    cluster.world.run_for(Duration::from_millis(PERIOD_MS / 2));
    assert_eq!(cluster.images(1), before);
    cluster.until("the standby saves an image", |cluster| {
        cluster.images(1) != before
    });
}

/// While a standby saves an image to a very slow disk, it still rejects reads and responds to
/// health probes immediately. The save eventually completes.
#[test]
fn standby_rejects_reads_immediately_while_saving() {
    let setup = manual().tune_namenode(|config| config.checkpoint = checkpoint_every(40));
    let cluster = Cluster::start(25, &setup);
    assert_eq!(cluster.make_active(0), Ok(()));
    let standby = cluster.namenodes[1];
    // Set the failover window to half the latency limit. The client retries until the window ends,
    // and then returns the last response it received.
    let (reader, dfs) = cluster.client("alice", &[1], MAX_LATENCY_MS / 2);
    cluster.world.disk_of(standby).set_slow(50_000);
    for index in 0..50 {
        cluster.mkdirs(&format!("/{index}"));
    }
    cluster.until("the standby starts saving an image", |cluster| {
        !cluster.files(standby, "fsimage.ckpt").is_empty()
    });
    let incarnation = cluster.world.incarnation(standby);
    for _ in 0..10 {
        let client_dfs = dfs.clone();
        let (rejected, ms) =
            cluster.timed(
                reader,
                async move { client_dfs.try_file_status("/0").await },
            );
        let error = rejected.expect_err("a standby should reject reads");
        assert_eq!(error.class(), Some(FaultClass::Standby), "{error}");
        assert!(ms <= MAX_LATENCY_MS, "the read was rejected after {ms} ms");
        let started = cluster.world.now();
        let health = cluster.send_admin(1, Request::CheckHealth);
        assert!(matches!(health, Ok(Response::Health { healthy: true, .. })));
        assert!((cluster.world.now() - started).as_millis() as u64 <= MAX_LATENCY_MS);
        assert!(
            cluster.images(1).is_empty(),
            "the save should still be in progress"
        );
    }
    cluster.world.disk_of(standby).set_slow(1);
    cluster.until("the image is saved", |cluster| {
        !cluster.images(1).is_empty()
    });
    assert_eq!(cluster.world.incarnation(standby), incarnation);
}

/// An image is requested while an edit is in flight to the JournalNodes. The save waits until the
/// edit is durable, and the image includes it. The journal rolls to a new segment after that edit.
#[test]
fn image_waits_for_in_flight_edits() {
    // Leave a delay between the messages, because messages sent at the same time can arrive in
    // either order.
    for lead_ms in [10, 50] {
        let cluster = Cluster::start(26, &manual());
        assert_eq!(cluster.make_active(0), Ok(()));
        cluster.mkdirs("/a");
        cluster.slow_journal(8_000);
        let dfs = cluster.dfs.clone();
        let mkdirs_call = cluster.begin(cluster.admin, async move {
            dfs.mkdirs("/under-way", 0o755, true).await
        });
        cluster.world.run_for(Duration::from_millis(lead_ms));
        let safe_mode = cluster.begin_request(
            0,
            Request::SafeMode {
                action: SafeModeAction::Enter,
            },
        );
        cluster.world.run_for(Duration::from_millis(lead_ms));
        let saving = cluster.begin_request(0, Request::SaveNamespace);
        cluster.world.run_for(Duration::from_millis(300));
        let created = mkdirs_call.borrow();
        assert!(
            created.is_none(),
            "the edit should still be in flight: {created:?}"
        );
        drop(created);
        let saved = saving.borrow();
        assert!(
            saved.is_none(),
            "the image was saved before the edit was durable: {saved:?}"
        );
        drop(saved);
        assert!(cluster.images(0).is_empty());
        cluster.slow_journal(1);
        cluster.until("all calls finish", |_| {
            mkdirs_call.borrow().is_some()
                && saving.borrow().is_some()
                && safe_mode.borrow().is_some()
        });
        let created = mkdirs_call
            .borrow_mut()
            .take()
            .expect("the mkdirs call should have finished");
        let saved = saving
            .borrow_mut()
            .take()
            .expect("the save should have finished");
        let Ok(Response::AtTxid { txid }) = saved else {
            panic!("{saved:?}");
        };
        assert!(created.is_ok(), "{created:?}");
        assert_eq!(cluster.images(0), BTreeSet::from([txid.0]));
        let leave = Request::SafeMode {
            action: SafeModeAction::Leave,
        };
        assert!(cluster.send_admin(0, leave).is_ok());
        cluster.mkdirs("/later");
        cluster.until("the segment is finalized", |cluster| {
            let mut jns = cluster.journalnodes.iter();
            jns.all(|jn| segments(cluster, *jn).len() > 1)
        });
        assert_segments_are_contiguous(&cluster, txid);
        // After a restart, the image and the segments that follow it restore everything.
        cluster.world.crash(cluster.namenodes[0], Crash::Power);
        cluster.world.restart(cluster.namenodes[0]);
        cluster.until("the NameNode is active again", |cluster| {
            cluster.make_active(0).is_ok()
        });
        for path in ["/a", "/under-way", "/later"] {
            assert!(
                cluster.exists(path),
                "{path} is missing (lead time {lead_ms} ms)"
            );
        }
    }
}

/// After all nodes restart, the end of the journal is unknown until a NameNode becomes active. An
/// image saved before then would be missing edits, and starting a new journal from that image would
/// lose them. Save requests are therefore rejected until a NameNode is active.
#[test]
fn save_is_rejected_until_journal_is_fully_read() {
    let cluster = Cluster::start(31, &manual());
    assert_eq!(cluster.make_active(0), Ok(()));
    cluster.mkdirs("/a");
    assert!(cluster.send_admin(0, Request::RollEdits).is_ok());
    cluster.mkdirs("/b");
    let nodes = || cluster.namenodes.iter().chain(&cluster.journalnodes);
    for node in nodes() {
        cluster.world.crash(*node, Crash::Process);
    }
    for node in nodes() {
        cluster.world.restart(*node);
    }
    cluster.until("the NameNode has loaded its namespace", |cluster| {
        cluster.state(0) == Some(HaState::Standby)
    });
    cluster.world.run_for(Duration::from_secs(5));
    let enter = Request::SafeMode {
        action: SafeModeAction::Enter,
    };
    assert!(cluster.send_admin(0, enter).is_ok());
    let rejected = cluster.send_admin(0, Request::SaveNamespace);
    let rejected = rejected
        .expect_err("the save should be rejected while edits are missing")
        .to_string();
    assert!(rejected.contains("has not been fully read"), "{rejected}");
    assert!(cluster.images(0).is_empty());
    cluster.until("the NameNode is active", |cluster| {
        cluster.make_active(0).is_ok()
    });
    let saved = cluster.send_admin(0, Request::SaveNamespace);
    assert!(matches!(saved, Ok(Response::AtTxid { .. })), "{saved:?}");
    assert!(cluster.exists("/a") && cluster.exists("/b"));
}

/// Returns the first txid of each segment on a JournalNode, along with the last txid if the segment
/// is finalized.
fn segments(cluster: &Cluster, jn: NodeId) -> Vec<(u64, Option<u64>)> {
    let files = cluster.files(jn, "edits_");
    let parsed = files.iter().filter_map(|name| {
        let name = name.strip_prefix("edits_")?;
        if let Some(first) = name.strip_prefix("inprogress_") {
            return Some((first.parse().ok()?, None));
        }
        let (first, last) = name.split_once('-')?;
        Some((first.parse().ok()?, Some(last.parse().ok()?)))
    });
    let mut segments: Vec<_> = parsed.collect();
    segments.sort_unstable();
    segments
}

/// Asserts that on every JournalNode, each segment starts where the previous one ends, and some
/// segment ends at or after `image`.
fn assert_segments_are_contiguous(cluster: &Cluster, image: TxId) {
    for jn in &cluster.journalnodes {
        let segments = segments(cluster, *jn);
        let mut last_txids = segments.iter().filter_map(|(_, last)| *last);
        let covered = last_txids.any(|last| last >= image.0);
        assert!(
            covered,
            "no finalized segment in {segments:?} reaches the image at txid {image}"
        );
        for pair in segments.windows(2) {
            let is_contiguous = pair[0].1.map(|last| last + 1) == Some(pair[1].0);
            assert!(is_contiguous, "{segments:?}");
        }
    }
}

/// An image is slowly uploaded to the active NameNode while the edit log is rolled repeatedly. The
/// upload does not delay any call. The same rate limit applies when the standby writes the image.
#[test]
fn image_upload_does_not_delay_calls() {
    let setup = manual().tune_namenode(|config| {
        config.checkpoint = checkpoint_every(300);
        config.image_bytes_per_second = 1_500;
    });
    let cluster = Cluster::start(27, &setup);
    assert_eq!(cluster.make_active(0), Ok(()));
    let active = cluster.namenodes[0];
    for index in 0..310 {
        cluster.mkdirs(&format!("/{index}"));
    }
    let standby = cluster.namenodes[1];
    cluster.until("the standby starts saving an image", |cluster| {
        !cluster.files(standby, "fsimage.ckpt").is_empty()
    });
    let started = cluster.world.now();
    cluster.until("the upload starts", |cluster| {
        !cluster.files(active, "fsimage.ckpt").is_empty()
    });
    // The image is larger than 4 KiB, so it takes a while at this rate. The standby throttles the
    // save to the upload rate, because it shares its disk and CPU with other work.
    let elapsed = cluster.world.now() - started;
    assert!(
        elapsed >= Duration::from_secs(2),
        "the image was written in only {elapsed:?}"
    );
    let mut calls = 0;
    while cluster.images(0).is_empty() {
        let started = cluster.world.now();
        cluster.mkdirs(&format!("/meanwhile-{calls}"));
        assert!(cluster.send_admin(0, Request::RollEdits).is_ok());
        assert!(cluster.exists("/0"));
        let ms = (cluster.world.now() - started).as_millis() as u64;
        assert!(ms <= 3 * MAX_LATENCY_MS, "three calls took {ms} ms");
        calls += 1;
        assert!(calls < 10_000, "the image never arrived");
    }
    assert!(
        calls >= 20,
        "the image arrived too quickly, after only {calls} rounds of calls"
    );
    assert_eq!(cluster.active().map(namenode_name), Some("nn1".into()));
}

/// A request to save an image is waiting for edits to commit. A failover then discards those edits
/// and reuses their txids for different edits. The image must not be published, and the request
/// must fail.
#[test]
fn image_never_contains_discarded_edits() {
    let cluster = Cluster::start(28, &automatic());
    cluster.until("a NameNode is active", |cluster| cluster.active().is_some());
    let old = cluster.active().expect("a NameNode was just active");
    cluster.mkdirs_world_writable("/a");
    cluster.world.run_for(Duration::from_secs(2));
    for jn in &cluster.journalnodes {
        cluster.world.cut(cluster.namenodes[old], *jn);
    }
    let (node, pinned_client) = cluster.client("short", &[old], 100);
    let discarded_call = cluster.begin(node, async move {
        pinned_client.mkdirs("/a/lost", 0o755, true).await
    });
    cluster.world.run_for(Duration::from_millis(10));
    let safe_mode = cluster.begin_request(
        old,
        Request::SafeMode {
            action: SafeModeAction::Enter,
        },
    );
    while safe_mode.borrow().is_none() {
        cluster.world.run_for(Duration::from_millis(1));
    }
    assert!(
        safe_mode
            .borrow_mut()
            .take()
            .expect("the safe mode request should have a response")
            .is_ok()
    );
    let saving = cluster.begin_request(old, Request::SaveNamespace);
    cluster.until("the other NameNode is active", |cluster| {
        cluster.state(1 - old) == Some(HaState::Active)
    });
    for index in 0..5 {
        cluster.mkdirs(&format!("/{index}"));
    }
    cluster.world.heal();
    cluster.until("the save request gets a response", |_| {
        saving.borrow().is_some()
    });
    let outcome = saving
        .borrow_mut()
        .take()
        .expect("the save request should have a response");
    let outcome = outcome.expect_err("the save should fail").to_string();
    assert!(outcome.contains("discarded"), "{outcome}");
    cluster.until(
        "the old active NameNode has caught up as a standby",
        |cluster| {
            cluster.state(old) == Some(HaState::Standby) && cluster.stats(old).behind_txids == 0
        },
    );
    assert!(cluster.images(old).is_empty());
    assert!(!cluster.exists("/a/lost"));
    assert!(
        discarded_call
            .borrow_mut()
            .take()
            .is_none_or(|created| created.is_err())
    );
}
