//! Tests how nodes handle a full disk, by putting their directories on small in-memory file
//! systems. Mounting these requires root, so for other users the tests are skipped.

use hadal_proto::client::{Request, XAttr};
use harness::{Rng, SmallDisk, TestClient, TestCluster, await_success, take_turn};
use std::collections::HashSet;

/// Enough edits to overflow the space that the journal has already preallocated.
const EDITS: usize = 40_000;

/// Returns a call whose edit has about `bytes` bytes.
fn large_edit(path: &str, number: usize, bytes: usize) -> Request {
    Request::SetXAttr {
        path: path.into(),
        xattr: XAttr {
            name: "user.filler".into(),
            value: format!("{number:bytes$}").into(),
        },
        create: true,
        replace: true,
    }
}

/// A `get` to a full disk reports the cause of the failure and does not leave a file that looks
/// complete.
#[test]
fn get_onto_a_full_disk_is_an_error() {
    if !harness::may_mount() {
        return;
    }
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let content = Rng::fresh().bytes(3_000_000);
    cluster.write_local("three", &content);
    cluster.dfs(&["-put", "three", "/three"]).ok();
    let disk = SmallDisk::at(&cluster.local("small"), 1);
    let output = cluster.dfs(&["-get", "/three", "small/three"]);
    assert_eq!((output.code, &*output.stdout), (1, ""));
    assert!(
        output.stderr.starts_with("get: ") && output.stderr.contains("No space left on device"),
        "{}",
        output.stderr
    );
    assert!(!cluster.local("small/three").exists());
    drop(disk);
    cluster.dfs(&["-get", "/three", "small/three"]).ok();
    assert!(std::fs::read(cluster.local("small/three")).unwrap() == content);
}

/// A DataNode that is out of space rejects new blocks with an error instead of hanging. Its
/// existing blocks remain readable, and it accepts new ones once space is freed.
#[test]
fn full_datanode_rejects_blocks_until_space_is_freed() {
    if !harness::may_mount() {
        return;
    }
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let mut random = Rng::fresh();
    let (existing, additional) = (random.bytes(1_000_000), random.bytes(4_000_000));
    cluster.write_local("kept", &existing);
    cluster.write_local("more", &additional);
    cluster.kill_node("dn1");
    let volumes = cluster.volumes("dn1");
    let disks = [0, 1].map(|index| SmallDisk::replacing(&volumes[index], 256));
    cluster.start_node("dn1");
    cluster.await_put("kept", "/kept");
    let fillers = disks.each_ref().map(SmallDisk::fill);
    let output = cluster.hadal("-D client.retry_window=5s dfs -put more /more");
    assert_eq!((output.code, &*output.stdout), (1, ""));
    assert!(output.stderr.starts_with("put: "), "{}", output.stderr);
    assert!(cluster.dfs(&["-cat", "/kept"]).ok().bytes == existing);
    for filler in fillers {
        std::fs::remove_file(filler).unwrap();
    }
    await_success("a put succeeds after space is freed", || {
        // Restart the DataNode in case it exited.
        cluster.start_node("dn1");
        cluster.hadal("-D client.retry_window=5s dfs -put -f more /more")
    });
    assert!(cluster.dfs(&["-cat", "/kept"]).ok().bytes == existing);
    assert!(cluster.dfs(&["-cat", "/more"]).ok().bytes == additional);
    cluster.dev(&["down"]).ok();
}

/// When a majority of JournalNodes run out of space, edits are eventually rejected. Once space is
/// freed, every acknowledged edit is still present.
#[test]
fn full_journalnodes_reject_edits_and_lose_nothing() {
    if !harness::may_mount() {
        return;
    }
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.dfs(&["-mkdir", "/before"]).ok();
    let ids = ["jn1", "jn2"];
    cluster.dev(&["down"]).ok();
    let disks = ids.map(|id| SmallDisk::replacing(&cluster.data(id), 64));
    cluster.up().ok();
    let mut acknowledged = vec!["/before".to_owned()];
    // Keep the ballast's space in use. It would let the JournalNodes continue for a long time.
    let ballast = ids.map(|id| std::fs::File::open(cluster.data(id).join("ballast")).unwrap());
    let fillers = disks.each_ref().map(SmallDisk::fill);
    // Segments are preallocated, so it takes many edits to run out of space. Use the library
    // instead of the shell, because after the first rejection the shell would spend a full retry
    // window on each remaining path.
    let client = TestClient::new(&cluster);
    let dfs = client.dfs_with(|_| true, |options| options.failover.window_ms = 5_000);
    for edit in 0.. {
        assert!(
            edit < EDITS,
            "edits should eventually fail when a majority of disks are full"
        );
        let path = format!("/{edit}-{}", "x".repeat(200));
        if client.block_on(dfs.mkdirs(&path, 0o755, false)).is_err() {
            break;
        }
        acknowledged.push(path);
        // New segments use up the space long before the NameNode would ask about it and hold back
        // edits. The last roll fails.
        if edit % 10 == 9 {
            cluster.hadal("-D client.retry_window=5s dfsadmin -rollEdits");
            // Finalizing a segment releases its unused space, which could last for many rolls.
            for disk in &disks {
                disk.fill();
            }
        }
    }
    let rejected = cluster.hadal("-D client.retry_window=5s dfs -mkdir /refused");
    rejected.fails(1, &["mkdir: ", "no majority of JournalNodes"]);
    drop(ballast);
    for filler in fillers {
        std::fs::remove_file(filler).unwrap();
    }
    await_success("writes resume after space is freed", || {
        // Restart any nodes that exited.
        for id in cluster.ids() {
            cluster.start_node(&id);
        }
        cluster.hadal("-D client.retry_window=5s dfs -mkdir -p /after")
    });
    let names = cluster.ls("/");
    let names: HashSet<&str> = names.lines().collect();
    for name in &acknowledged {
        assert!(names.contains(&**name), "{name} was lost");
    }
    cluster.dev(&["down"]).ok();
}

#[test]
fn large_edits_do_not_fill_the_journalnodes() {
    if !harness::may_mount() {
        return;
    }
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.dev(&["down"]).ok();
    let _disks = ["jn1", "jn2", "jn3"].map(|id| {
        // It has the size for a large disk, and the node creates another.
        std::fs::remove_file(cluster.data(id).join("ballast")).unwrap();
        SmallDisk::replacing(&cluster.data(id), 16)
    });
    cluster.up().ok();
    cluster.dfs(&["-mkdir", "/job"]).ok();
    let client = TestClient::new(&cluster);
    let dfs = client.dfs();
    // Together, the edits are larger than the disks.
    for edit in 0..1_200 {
        let large = large_edit("/job", edit, 16_000);
        client.block_on(dfs.call(large)).unwrap();
    }
    cluster.dfs(&["-rm", "-r", "-skipTrash", "/job"]).ok();
    cluster.dev(&["down"]).ok();
}

/// A NameNode that is out of space keeps serving, because edits go to the JournalNodes. Saving an
/// image that does not fit fails with a clear error and leaves no partial image behind. The
/// NameNode can still restart, and it can save an image once space is freed.
#[test]
fn full_namenode_keeps_serving_and_saves_once_space_is_freed() {
    if !harness::may_mount() {
        return;
    }
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.dfs(&["-mkdir", "/before"]).ok();
    cluster.kill_node("nn1");
    let disk = SmallDisk::replacing(&cluster.data("nn1"), 64);
    cluster.start_node("nn1");
    cluster.dfs(&["-mkdir", "/while"]).ok();
    let filler = disk.fill();
    let safe_mode = |action| cluster.run(&["dfsadmin", "-safemode", action]).ok();
    let save = || cluster.hadal("dfsadmin -saveNamespace");
    safe_mode("enter");
    let rejected = save();
    rejected.fails(255, &["cannot write", "No space left on device"]);
    safe_mode("leave");
    cluster.dfs(&["-mkdir", "/full"]).ok();
    let expected = "/before\n/full\n/while\n";
    let assert_listing = || assert_eq!(cluster.ls("/"), expected);
    assert_listing();
    cluster.kill_node("nn1");
    cluster.start_node("nn1");
    assert_listing();
    std::fs::remove_file(filler).unwrap();
    safe_mode("enter");
    save().ok();
    safe_mode("leave");
    let stats = cluster.debug(&["nn-stats"]).unwrap();
    assert!(stats["last_checkpoint"].as_u64() > Some(0), "{stats}");
    cluster.kill_node("nn1");
    cluster.start_node("nn1");
    assert_listing();
    cluster.dev(&["down"]).ok();
}
