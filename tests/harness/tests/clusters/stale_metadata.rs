//! Tests restoring the metadata from an old backup. The cluster must not delete any data. It
//! reports the problem and lets the operator decide how to proceed.

use harness::{TestCluster, assert_contains, await_text, take_turn};
use std::path::Path;
use std::process::Command;

/// The nodes that store metadata.
const METADATA: [&str; 5] = ["nn1", "nn2", "jn1", "jn2", "jn3"];

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(copied.expect("cp runs").success());
}

/// Stops the NameNodes and JournalNodes and copies their data to the backup `name`.
fn back_up(cluster: &TestCluster, name: &str) {
    let backup = cluster.local(name);
    std::fs::create_dir_all(&backup).unwrap();
    cluster.kill_nodes(&METADATA);
    for id in METADATA {
        copy(&cluster.data(id), &backup.join(id));
    }
}

/// Restores the backup `name` and restarts the nodes.
fn restore(cluster: &TestCluster, name: &str) {
    for id in METADATA {
        std::fs::remove_dir_all(cluster.data(id)).unwrap();
        copy(&cluster.local(name).join(id), &cluster.data(id));
    }
    cluster.start_nodes(&METADATA);
}

fn put(cluster: &TestCluster, path: &str) {
    let name = path.trim_start_matches('/');
    cluster.write_local(name, format!("{name}\n"));
    cluster.dfs(&["-put", name, path]).ok();
}

#[test]
fn restoring_an_old_backup_deletes_nothing_and_can_be_undone() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 2);
    put(&cluster, "/old");
    back_up(&cluster, "yesterday");
    cluster.start_nodes(&METADATA);
    put(&cluster, "/new");
    back_up(&cluster, "today");
    restore(&cluster, "yesterday");
    let output = await_text(&["The metadata is stale"], || {
        let output = cluster.hadal("dfsadmin -safemode get");
        output.stdout + &output.stderr
    });
    assert_contains(&output, &["hadal dfsadmin -safemode forceExit"]);
    cluster.await_content("/old", "old\n");
    let rejected = cluster.dfs(&["-mkdir", "/x"]);
    assert_contains(&rejected.stderr, &["metadata is stale"]);
    let checked = cluster.hadal("fsck /");
    assert_contains(&checked.stderr, &["metadata is stale"]);
    assert_eq!(checked.code, 1, "{checked:?}");
    let leave_output = cluster.hadal("dfsadmin -safemode leave");
    assert_eq!(leave_output.code, 1, "{leave_output:?}");

    // The operator believes that no newer metadata exists.
    cluster.hadal("dfsadmin -safemode forceExit").ok();
    put(&cluster, "/newest");
    cluster.await_content("/newest", "newest\n");
    assert_ne!(cluster.dfs(&["-ls", "/new"]).code, 0);

    // The newer metadata turns up after all.
    cluster.kill_nodes(&METADATA);
    restore(&cluster, "today");
    cluster.await_content("/new", "new\n");
    cluster.await_content("/old", "old\n");
}
