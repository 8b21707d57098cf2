//! Rehearses on directories that HDFS wrote. `tests/programs/run rehearsal` has HDFS running.

use super::{hashes, unpack};
use harness::{Output, SmallDisk, TestCluster, assert_contains, eventually, may_mount, take_turn};
use rustix::fs::{FlockOperation, fcntl_lock};
use std::fs::File;
use std::os::unix::net::UnixListener;

fn rehearse(cluster: &TestCluster, options: &str) -> Output {
    let port = cluster.ports().base();
    // The test's reaper recognizes processes by the absolute path.
    cluster.script(&format!(
        "hadal import rehearse $PWD/hdfs --port-base {port} --min-free 1m {options}"
    ))
}

fn in_rehearsal(cluster: &TestCluster, script: &str) -> Output {
    cluster.script(&format!(
        "export HADAL_CONFIG=hadal-rehearsal/client.toml\n{script}"
    ))
}

/// Describes HDFS's directories, including anything that a rehearsal has left there.
fn describe(cluster: &TestCluster) -> String {
    let listing = "find hdfs -type f -printf '%p %i %n %m %U %T@\\n' -o -print | sort";
    cluster.script(listing).ok().stdout + &hashes(cluster, "")
}

fn await_removal(cluster: &TestCluster) {
    eventually("the rehearsal has removed itself", || {
        (!cluster.local("hadal-rehearsal").exists())
            .then_some(())
            .ok_or_else(|| "its directory exists".to_owned())
    });
}

#[test]
fn nothing_done_to_a_rehearsal_reaches_hdfs() {
    let _turn = take_turn();
    let cluster = unpack("legacy", 1);
    let original = describe(&cluster);
    let report = rehearse(&cluster, "--no-compare --keep --json").ok().json();
    assert_eq!(report["missing_blocks"], 0);
    assert_eq!(report["measured_datanodes"], 3);
    rehearse(&cluster, "--no-compare").refused(&["is running"]);
    let check = cluster.script("hadal import check hdfs");
    assert!(
        check.code == 1 && check.stdout.contains("rehearse clean"),
        "{}",
        check.stdout
    );

    let changes = "hadal dfs -get /old/a a
        echo more | hadal dfs -appendToFile - /old/a
        echo more | cat a - | cmp - <(hadal dfs -cat /old/a)
        hadal dfs -truncate -w 1 /old/b
        hadal dfs -rm -r -skipTrash /old /new
        for id in nn1 dn1; do hadal import finalize --yes --config hadal-rehearsal/$id.toml; done";
    in_rehearsal(&cluster, changes).ok();
    eventually("the DataNodes have unlinked the deleted blocks", || {
        let links = cluster.script("find hdfs -type f -links +1").stdout;
        links.is_empty().then_some(()).ok_or(links)
    });
    in_rehearsal(
        &cluster,
        "hadal import rehearse clean; hadal import rehearse clean",
    )
    .ok();
    assert_eq!(cluster.script("ls | grep rehearsal").stdout, "");
    assert_eq!(describe(&cluster), original);
}

#[test]
fn block_that_was_truncated_and_has_grown_back_is_missing() {
    let _turn = take_turn();
    let cluster = unpack("legacy", 1);
    // The segment's only edit truncates the last block of /new, whose replicas get a newer stamp.
    let history = "echo FFFFFFBD000000002E00000031000000000000001100042F6E657700000000\
        00000000000040010000000000000000010000000040000002010054E74551 |
            basenc -d --base16 >hdfs/nn/current/edits_inprogress_0000000000000000017
        for meta in $(find hdfs -name 'blk_1073741826_*'); do mv $meta ${meta%82.meta}99.meta; done";
    cluster.script(history).ok();
    let output = rehearse(&cluster, "--no-compare --json");
    assert_eq!(output.code, 1);
    assert_eq!(
        output.json()["files_with_missing_blocks"],
        serde_json::json!(["/new"])
    );
}

#[test]
fn killed_rehearsal_is_removed() {
    let _turn = take_turn();
    let cluster = unpack("legacy", 1);
    let (original, port) = (describe(&cluster), cluster.ports().base());
    let start = format!(
        "hadal import rehearse run $PWD/hdfs --port-base {port} --min-free 1m >run.log 2>&1 &
        hadal import rehearse status --dir hadal-rehearsal --wait"
    );
    cluster
        .script(&format!("{start}; mkdir saved; cp -al hdfs/dn1/hadal-rehearsal/{{clone,*.lock}} saved; kill -9 $!"))
        .ok();
    await_removal(&cluster);
    // After a power failure, no process is left to clean up. Here, the main directory is gone too.
    let recovery = "mv saved hdfs/dn1/hadal-rehearsal
        hadal import rehearse clean --dir hadal-rehearsal hdfs";
    cluster.script(recovery).ok();
    assert_eq!(describe(&cluster), original);
}

#[test]
fn rehearsal_ends_at_its_limits() {
    let _turn = take_turn();
    let cluster = unpack("legacy", 1);
    let original = describe(&cluster);
    rehearse(&cluster, "--no-compare --max-memory 1m").refused(&["--max-memory"]);
    assert_eq!(describe(&cluster), original);
    if !may_mount() {
        return;
    }
    let disk = SmallDisk::replacing(&cluster.local("hdfs/dn1"), 128);
    let original = describe(&cluster);
    rehearse(&cluster, "--no-compare --keep").ok();
    let filler = disk.fill();
    await_removal(&cluster);
    std::fs::remove_file(filler).unwrap();
    assert_eq!(describe(&cluster), original);
    let reason = eventually("the status has the reason", || {
        let text = cluster.script("hadal import rehearse status").stderr;
        text.contains("--min-free")
            .then(|| text.clone())
            .ok_or(text)
    });
    assert_contains(&reason, &["hdfs/dn1", "must remain for HDFS"]);
}

#[test]
fn datanode_with_a_domain_socket_gets_no_hard_links() {
    if !may_mount() {
        return;
    }
    let _turn = take_turn();
    let cluster = unpack("legacy", 1);
    // This process stands in for the DataNode.
    let _socket = UnixListener::bind(cluster.local("socket")).unwrap();
    let lock = |volume: &str| {
        let file = File::create(cluster.local(&format!("hdfs/{volume}/in_use.lock"))).unwrap();
        fcntl_lock(&file, FlockOperation::LockExclusive).unwrap();
        file
    };
    let _tmpfs = SmallDisk::replacing(&cluster.local("hdfs/dn1"), 128);
    let held = lock("dn1");
    let (original, accept) = (
        describe(&cluster),
        "--accept-risk stale-short-circuit-reads",
    );
    rehearse(&cluster, "--no-compare").refused(&["has the domain socket", accept]);
    assert_eq!(describe(&cluster), original);
    rehearse(&cluster, &format!("--no-compare {accept}")).ok();
    drop(held);

    cluster
        .script("mv hdfs/dn2 dn2; find hdfs -name 'blk_*' -delete")
        .ok();
    let Some(_xfs) = SmallDisk::with_reflinks(&cluster.local("hdfs/dn2")) else {
        return;
    };
    cluster.script("cp -a dn2 hdfs").ok();
    let _held = lock("dn2");
    rehearse(&cluster, "--no-compare --keep").ok();
    in_rehearsal(&cluster, "hadal dfs -get /old/a a").ok();
    assert_eq!(cluster.script("find hdfs -type f -links +1").stdout, "");
    cluster.script("hadal import rehearse clean").ok();
}
