//! Tests restoring the metadata from an old backup. The cluster must not delete any data. It
//! reports the problem and lets the operator decide how to proceed.

use harness::{TestCluster, WAIT_LIMIT, eventually, take_turn};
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
    for id in METADATA {
        cluster.kill_node(id);
    }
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
    for id in METADATA {
        cluster.start_node(id);
    }
}

fn put(cluster: &TestCluster, path: &str) {
    let name = path.trim_start_matches('/');
    cluster.write_local(name, format!("{name}\n"));
    cluster.dfs(&["-put", name, path]).ok();
}

/// Waits until a file has its original content.
fn await_content(cluster: &TestCluster, path: &str) {
    eventually("the file is readable", WAIT_LIMIT, || {
        let read = cluster.dfs(&["-cat", path]);
        if read.stdout == format!("{}\n", path.trim_start_matches('/')) {
            Ok(())
        } else {
            Err(read.stderr)
        }
    });
}

/// Waits until a NameNode detects that its metadata is stale, and returns the output of
/// `-safemode get`.
fn await_stale_metadata_warning(cluster: &TestCluster) -> String {
    eventually(
        "the NameNodes detect the stale metadata",
        WAIT_LIMIT,
        || {
            let output = cluster.run(&["dfsadmin", "-safemode", "get"]);
            let all = format!("{}{}", output.stdout, output.stderr);
            if all.contains("The metadata is stale") {
                Ok(all)
            } else {
                Err(all)
            }
        },
    )
}

#[test]
fn restoring_an_old_backup_deletes_nothing_and_can_be_undone() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 2);
    put(&cluster, "/old");
    back_up(&cluster, "yesterday");
    for id in METADATA {
        cluster.start_node(id);
    }
    put(&cluster, "/new");
    back_up(&cluster, "today");
    restore(&cluster, "yesterday");
    let output = await_stale_metadata_warning(&cluster);
    assert!(
        output.contains("hadal dfsadmin -safemode forceExit"),
        "{output}"
    );
    await_content(&cluster, "/old");
    let rejected = cluster.dfs(&["-mkdir", "/x"]);
    assert!(
        rejected.stderr.contains("metadata is stale"),
        "{rejected:?}"
    );
    let checked = cluster.run(&["fsck", "/"]);
    assert!(checked.stderr.contains("metadata is stale"), "{checked:?}");
    assert_eq!(checked.code, 1, "{checked:?}");
    let leave_output = cluster.run(&["dfsadmin", "-safemode", "leave"]);
    assert_eq!(leave_output.code, 1, "{leave_output:?}");

    // The operator believes that no newer metadata exists.
    cluster.run(&["dfsadmin", "-safemode", "forceExit"]).ok();
    put(&cluster, "/newest");
    await_content(&cluster, "/newest");
    assert_ne!(cluster.dfs(&["-ls", "/new"]).code, 0);

    // The newer metadata turns up after all.
    for id in METADATA {
        cluster.kill_node(id);
    }
    restore(&cluster, "today");
    await_content(&cluster, "/new");
    await_content(&cluster, "/old");
}
