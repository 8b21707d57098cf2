//! Tests the development cluster the way a user starts it: in the current directory, with no
//! configuration.

use harness::{
    Output, Ports, Reaper, TestCluster, assert_contains, eventually, processes, run, take_turn,
    without_settings,
};
use std::path::Path;

/// Runs `hadal` in `dir`, ignoring any settings in the environment.
fn hadal_in(dir: &Path, line: &str) -> Output {
    let mut command = without_settings();
    command.current_dir(dir).env("HOME", dir);
    run(command.args(line.split(' ')))
}

#[test]
fn commands_find_the_cluster_in_the_current_directory() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().canonicalize().unwrap();
    let ports = Ports::take();
    let rejected = hadal_in(&dir, "dev kill dn1");
    rejected.fails(1, &["no development cluster in"]);
    let _reaper = Reaper::over(&dir);
    let base = ports.base().to_string();
    let up = "dev up --dir hadal-dev --detach --namenodes 1 --datanodes 2";
    hadal_in(&dir, &format!("{up} --port-base {base}")).ok();
    std::fs::write(dir.join("hello"), "hello\n").unwrap();
    hadal_in(&dir, "dfs -put hello /hello").ok();
    hadal_in(&dir, "dfs -get /hello back").ok();
    assert_eq!(
        std::fs::read_to_string(dir.join("back")).unwrap(),
        "hello\n"
    );
    let sub = dir.join("sub");
    std::fs::create_dir(&sub).unwrap();
    // Without a destination, the file goes to the home directory.
    hadal_in(&sub, "dfs -put ../hello").ok();
    hadal_in(&sub, "dev restart dn1").ok();
    let log = hadal_in(&sub, "dev logs dn1").ok().stdout;
    assert_eq!(log.matches("dn1 is listening").count(), 2, "{log}");
    hadal_in(
        &dir,
        &format!("dev --detach --dir second --port-base {base}"),
    )
    .fails(1, &["in use", "--port-base"]);
    assert!(!dir.join("second").exists());
    for id in ["nn1", "jn1", "jn2", "jn3", "dn1", "dn2"] {
        hadal_in(&dir, &format!("dev kill {id}")).ok();
        hadal_in(&dir, &format!("dev start {id}")).ok();
        eventually("the file can be read", || {
            let output = hadal_in(&dir, "dfs -cat /hello");
            (output.stdout == "hello\n")
                .then_some(())
                .ok_or(output.stderr)
        });
    }
    let status = hadal_in(&dir, "--json dev status").ok().json();
    assert_eq!(status["processes"].as_array().unwrap().len(), 6, "{status}");
    assert_eq!(processes(&dir).len(), 6);
    hadal_in(&dir, "dev down").ok();
    assert_eq!(processes(&dir), [""; 0]);
    // When the cluster is down, a client reports the problem and exits.
    let output = hadal_in(&dir, "-D client.retry_window=2s dfs -ls /hello");
    output.fails(1, &["is stopped"]);
}

/// The cluster directory records the set of nodes, and manual edits to the files in `conf` survive
/// a restart.
#[test]
fn restarted_cluster_keeps_its_nodes_and_configuration() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 4);
    cluster.configure("dn4", &[("rack", "\"/by-hand\"")]);
    cluster.dev(&["down"]).ok();
    let conflicting_options: [(&[&str], &str); 3] = [
        (&["--datanodes", "3"], "has 4 DataNodes"),
        (&["--port-base", "1024"], "uses ports starting at"),
        (&["--namenodes", "1"], "has 2 NameNodes"),
    ];
    for (arguments, message) in conflicting_options {
        let rejected = cluster.dev(&[&["--detach"], arguments].concat());
        rejected.fails(1, &[arguments[0], message, "--dir"]);
    }
    assert_eq!(
        cluster.processes(),
        [""; 0],
        "no node should have been started"
    );
    cluster.dev(&["--detach"]).ok();
    assert_eq!(cluster.processes().len(), 2 + 3 + 4);
    let report = cluster.hadal("dfsadmin -report").ok().stdout;
    assert_contains(&report, &["Rack: /by-hand"]);
}

#[test]
fn failed_startup_names_the_node_and_leaves_the_others_running() {
    let _turn = take_turn();
    let cluster = TestCluster::start(2);
    cluster.dfs(&["-mkdir", "/kept"]).ok();
    cluster.dev(&["down"]).ok();
    cluster.configure("dn2", &[("shards", "999")]);
    cluster.up().fails(
        1,
        &[
            "dn2 exited",
            "datanode.shards = 999",
            "still running: jn1, jn2, jn3, nn1, dn1;",
        ],
    );
    cluster
        .dev(&["start", "dn2"])
        .fails(1, &["dn2 exited", "datanode.shards = 999"]);
    eventually("the other nodes are serving", || {
        let listed = cluster.dfs(&["-ls", "-C", "/"]);
        (listed.stdout == "/kept\n")
            .then_some(())
            .ok_or(listed.stderr)
    });
}

#[test]
fn fresh_flag_only_deletes_cluster_directories() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("thesis"), "").unwrap();
    let dir_arg = dir.path().to_str().unwrap();
    let rejected = hadal_in(dir.path(), &format!("dev --fresh --dir {dir_arg}"));
    rejected.fails(1, &[dir_arg, "is not a development cluster"]);
    assert!(dir.path().join("thesis").exists());
}
