//! Tests real nodes that get stuck writing a log or accessing a file. A named pipe stands in for a
//! hung disk, because opening one end blocks until the other end is opened. This technique requires
//! no privileges.

use crate::console::expect;
use harness::{Output, Roles, TestClient, TestCluster, assert_contains, take_turn};
use nix::sys::stat::Mode;
use std::io::Write;
use std::path::Path;

/// Replaces the file with a named pipe.
fn hang(path: &Path) {
    let pipe = path.with_extension("pipe");
    nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).expect("create a named pipe");
    std::fs::rename(pipe, path).expect("replace the file");
}

#[test]
fn active_with_a_hung_audit_log_yields_and_then_serves_as_a_last_resort() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 1);
    let client = TestClient::new(&cluster);
    let roles = Roles::new(&cluster, &client);
    let (sick, _) = roles.settled();
    hang(&cluster.root().join(format!("logs/{sick}-audit.log")));
    expect(&cluster, &sick, "/healthz", 503, "audit log");
    expect(
        &cluster,
        &sick,
        "/metrics",
        200,
        "hadal_namenode_problem{cause=\"audit_log\"} 1",
    );
    let successor = roles.active_except(&[&sick]);
    expect(&cluster, &sick, "/readyz", 503, "audit log");
    cluster.await_log(&sick, "unhealthy (audit_log)");

    cluster.kill_node(&successor);
    let dfs = client.dfs();
    // Make more calls than the audit log's queue can hold.
    client.block_on(async {
        for _ in 0..200 {
            let calls = (0..100).map(|_| dfs.try_file_status("/"));
            futures_util::future::try_join_all(calls)
                .await
                .expect("calls are answered");
        }
    });
}

#[test]
fn active_without_file_descriptors_yields() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 1);
    let client = TestClient::new(&cluster);
    let roles = Roles::new(&cluster, &client);
    let (sick, _) = roles.settled();
    let limit_to = |soft_limit: u32| {
        let args = [
            format!("--pid={}", cluster.pid(&sick)),
            format!("--nofile={soft_limit}:"),
        ];
        harness::run(std::process::Command::new("prlimit").args(args)).ok();
    };
    limit_to(3);
    roles.active_except(&[&sick]);
    cluster.await_log(&sick, "unhealthy (file_descriptors)");
    limit_to(1024);
    expect(&cluster, &sick, "/readyz", 200, "ready");
}

#[test]
fn nodes_keep_serving_when_nothing_reads_their_logs() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let (reader, writer) = std::io::pipe().expect("create a pipe");
    let mut filler = writer.try_clone().expect("clone the pipe");
    // This write keeps the pipe full until the reader is dropped.
    std::thread::spawn(move || drop(filler.write_all(&vec![0; 4 << 20])));
    let mut nodes = Vec::new();
    for (role, id) in [
        ("journalnode", "jn1"),
        ("datanode", "dn1"),
        ("namenode", "nn1"),
    ] {
        cluster.kill_node(id);
        let mut command = cluster.command();
        command
            .args([role, "--id", id, "--config"])
            .arg(cluster.config_file(id));
        command.stderr(writer.try_clone().expect("clone the pipe"));
        nodes.push(command.spawn().expect("start the node"));
    }
    expect(&cluster, "nn1", "/isActive", 200, "");
    // This gives the other nodes something to log.
    cluster.kill_node("jn3");
    cluster.write_local("file", "content");
    cluster.await_put("file", "/file");
    for id in ["jn1", "dn1", "nn1"] {
        expect(&cluster, id, "/healthz", 200, "the log is blocked");
        expect(&cluster, id, "/metrics", 200, "hadal_log_blocked 1");
    }
    for mut node in nodes {
        let pid = nix::unistd::Pid::from_raw(node.id() as i32);
        nix::sys::signal::kill(pid, nix::sys::signal::SIGTERM).expect("the node is running");
        assert!(node.wait().expect("the node exits").success());
    }
    drop(reader);
}

#[test]
fn hung_hosts_file_fails_only_the_refresh() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let exclude = dir.path().join("exclude");
    std::fs::write(&exclude, "").expect("write the exclude file");
    let setting = (
        "HADAL_NAMENODE__HOSTS_EXCLUDE",
        exclude.to_str().expect("UTF-8"),
    );
    let cluster = TestCluster::start_with_environment(1, &[setting]);
    hang(&exclude);
    let refreshed = cluster.hadal("dfsadmin -refreshNodes");
    assert_contains(&refreshed.stderr, &["reading the hosts files timed out"]);
    cluster.dfs(&["-mkdir", "/served"]).ok();
    cluster.kill_node("nn1");
}

/// Checks that `haadmin -failover` refuses to promote a standby that is in safe mode, and leaves
/// the roles unchanged. `hadal` runs a command against the cluster.
pub(crate) fn check_failover_needs_a_ready_standby(
    hadal: impl Fn(&[&str]) -> Output,
    active: &str,
    standby: &str,
) {
    hadal(&["dfsadmin", "-safemode", "enter"]).ok();
    let refused = hadal(&["haadmin", "-failover", active, standby]);
    refused.fails(255, &["is not ready to become active", "safe mode"]);
    let state = hadal(&["haadmin", "-getServiceState", active]).ok().stdout;
    assert_eq!(state.trim(), "active");
    hadal(&["dfsadmin", "-safemode", "leave"]).ok();
}

#[test]
fn failover_with_journalnodes_needs_a_ready_standby() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 1);
    let client = TestClient::new(&cluster);
    let roles = Roles::new(&cluster, &client);
    let (active, standby) = roles.settled();
    check_failover_needs_a_ready_standby(|args| cluster.run(args), &active, &standby[0]);
    expect(&cluster, &standby[0], "/readyz", 200, "ready");
    roles.fail_over(&[], &active, &standby[0]);
}
