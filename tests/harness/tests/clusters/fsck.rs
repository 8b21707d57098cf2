//! Tests `fsck` on trees that renames have made too long or too deep for any path.

use harness::{Rng, TestClient, TestCluster, assert_contains, eventually, take_turn};
use std::fs::File;
use std::os::unix::fs::FileExt;

/// Puts `top` at the end of a new `chain` of directories, which then takes its name.
fn bury(client: &TestClient, top: &str, chain: &str) {
    let (dfs, end) = (client.dfs(), format!("/new{chain}"));
    client.block_on(async {
        dfs.mkdirs(&end, 0o755, true).await.unwrap();
        dfs.rename(top, &format!("{end}/old"), false).await.unwrap();
        dfs.rename("/new", top, false).await.unwrap();
    });
}

#[test]
fn files_beyond_the_path_limits_are_checked_or_named() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(1, 1);
    let client = TestClient::new(&cluster);
    cluster.write_local("f", Rng::fresh().bytes(1_000));
    let paths = ["/deep/file", "/limit/file", "/long/file"];
    cluster.hadal("dfs -mkdir /deep /limit /long").ok();
    for path in paths {
        cluster.dfs(&["-put", "f", path]).ok();
    }
    for replica in cluster.replicas("dn1").unwrap() {
        let file = File::options().write(true).open(&replica.file).unwrap();
        file.write_all_at(&[0; 16], replica.offset + 600).unwrap();
        file.sync_all().unwrap();
    }
    eventually("the NameNode knows about the corruption", || {
        // Each read retries for seconds, so they run at the same time.
        cluster.script("for top in deep limit long; do hadal dfs -cat /$top/file & done; wait");
        let report = cluster.hadal("--json fsck /").json();
        let is_known = report["corrupt_files"] == 3;
        is_known.then_some(()).ok_or(report.to_string())
    });
    cluster.hadal("dfs -touchz /zzz").ok();
    for _ in 0..2 {
        bury(&client, "/deep", &"/d".repeat(502));
    }
    // This path is valid, but would not be under /lost+found.
    bury(&client, "/limit", &"/d".repeat(997));
    for _ in 0..5 {
        bury(
            &client,
            "/long",
            &format!("/{}", "n".repeat(255)).repeat(30),
        );
    }

    let report = cluster.hadal("--json fsck /").json();
    assert!(report["corrupt_files"] == 3 && report["unchecked_paths"] == 0);
    let listed = cluster.hadal("fsck / -list-corruptfileblocks").stdout;
    assert_contains(&listed, &["/.reserved/.inodes/", "has 3 CORRUPT files"]);

    cluster.hadal("dfsadmin -allowSnapshot /long").ok();
    cluster.hadal("dfs -createSnapshot /long s").ok();
    let report = cluster.hadal("fsck / -files -includeSnapshots");
    assert_contains(
        &report.stdout,
        &["/zzz 0 bytes", "PATHS TOO LONG TO CHECK:\t1"],
    );
    assert_contains(&report.stderr, &["/long/.snapshot/s/n", "not checked"]);
    cluster.hadal("dfs -deleteSnapshot /long s").ok();

    let actions = cluster.hadal("fsck / -move -delete");
    assert_contains(&actions.stderr, &["closer to the root"]);
    let saved = cluster.hadal("dfs -ls /lost+found").ok().stdout;
    assert_eq!(saved.matches("/lost+found/inode-").count(), 2);
    assert_eq!(actions.stderr.matches("/file: deleted").count(), 2);
}
