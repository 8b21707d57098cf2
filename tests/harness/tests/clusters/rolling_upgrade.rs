//! Tests rolling upgrades, which replace the software one node at a time while clients keep
//! working. An upgrade can be undone with either a downgrade or a rollback.

use harness::{
    CALLERS, Load, Output, Roles, TestClient, TestCluster, WAIT_LIMIT, WARMUP_CHANGES, daemon,
    eventually, hadal, run, take_turn,
};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

/// Every permutation of three nodes. The handbook lets the operator upgrade the JournalNodes and
/// the DataNodes in any order.
const ORDERS: [[u8; 3]; 6] = [
    [1, 2, 3],
    [2, 3, 1],
    [3, 1, 2],
    [3, 2, 1],
    [2, 1, 3],
    [1, 3, 2],
];

/// Starts a rolling upgrade and waits until a rollback is possible.
fn prepare(cluster: &TestCluster) {
    let order = |action| cluster.run(&["dfsadmin", "-rollingUpgrade", action]);
    order("prepare").ok();
    eventually("the rollback image exists", WAIT_LIMIT, || {
        let output = order("query");
        let is_ready = output.stdout.contains("Proceed with rolling upgrade");
        is_ready.then_some(()).ok_or(output.stdout + &output.stderr)
    });
}

/// Restarts a node with either the next or the current software version, and waits until it is back
/// in service.
fn restart(cluster: &TestCluster, roles: &Roles<'_>, id: &str, next: bool) {
    let is_datanode = id.starts_with("dn");
    if is_datanode {
        cluster
            .run(&["dfsadmin", "-shutdownDatanode", id, "upgrade"])
            .ok();
    } else {
        cluster.dev(&["stop", id]).ok();
    }
    let before = cluster.log(id).len();
    let mut start = cluster.command();
    if next {
        start.env("HADAL_NEXT_VERSION", "1");
    }
    start.arg("dev").arg("--dir").arg(cluster.root());
    // The node notifies systemd when it is ready, which tells the operator to move on to the next
    // node. The test stands in for systemd by listening on the notification socket.
    let socket = std::env::temp_dir().join(format!("hadal-{}-{id}", std::process::id()));
    let _ = std::fs::remove_file(&socket);
    let systemd = UnixDatagram::bind(&socket).expect("the socket is bound");
    systemd
        .set_read_timeout(Some(WAIT_LIMIT))
        .expect("the timeout is set");
    run(start.args(["start", id]).env("NOTIFY_SOCKET", &socket)).ok();
    let mut message = [0; 4096];
    loop {
        let length = systemd
            .recv(&mut message)
            .expect("the node reports that it is ready");
        let mut lines = message[..length].split(|byte| *byte == b'\n');
        if lines.any(|line| line == b"READY=1") {
            break;
        }
    }
    std::fs::remove_file(&socket).expect("the socket file exists");
    if id.starts_with("nn") {
        roles.settled();
    }
    if is_datanode {
        eventually(
            "the DataNode has re-registered with both NameNodes",
            WAIT_LIMIT,
            || {
                let log = cluster.log(id);
                let count = log[before..].matches("registered with NameNode").count();
                (count >= 2).then_some(()).ok_or(log[before..].to_owned())
            },
        );
    }
}

/// Replaces the software on all nodes under load, following the procedure in the handbook.
fn replace_all(
    cluster: &TestCluster,
    roles: &Roles<'_>,
    load: &Load,
    (journalnodes, datanodes): ([u8; 3], [u8; 3]),
    next: bool,
) {
    let replace = |id: &str| {
        restart(cluster, roles, id, next);
        load.await_changes(CALLERS);
    };
    for number in journalnodes {
        replace(&format!("jn{number}"));
    }
    let (active, standbys) = roles.settled();
    replace(&standbys[0]);
    roles.fail_over(&[], &active, &standbys[0]);
    replace(&active);
    for number in datanodes {
        replace(&format!("dn{number}"));
    }
}

#[test]
fn cluster_under_load_is_upgraded_node_by_node() {
    run_upgrades(&ORDERS[1..2], &[true]);
}

/// Upgrades and downgrades with every ordering of the JournalNodes and of the DataNodes.
#[test]
#[ignore = "takes ten minutes"]
fn nodes_can_be_upgraded_in_any_order() {
    run_upgrades(&ORDERS, &[true, false]);
}

/// Replaces the software on a cluster under load, once for each combination of `orders` and
/// `versions`. In `versions`, `true` means the next version and `false` the current one. No call
/// may fail, and no data may be lost.
fn run_upgrades(orders: &[[u8; 3]], versions: &[bool]) {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 3);
    let client = TestClient::new(&cluster);
    let roles = Roles::new(&cluster, &client);
    let load = Load::start(&client, "/load");
    prepare(&cluster);
    // Upgrade and then downgrade one node of each role.
    for next in [true, false] {
        for id in ["jn1", "nn2", "dn1"] {
            restart(&cluster, &roles, id, next);
            load.await_changes(CALLERS);
        }
    }
    for (order, other) in orders.iter().zip(orders.iter().rev()) {
        for next in versions {
            replace_all(&cluster, &roles, &load, (*order, *other), *next);
        }
    }
    let finalize = ["dfsadmin", "-rollingUpgrade", "finalize"];
    let output = cluster.run(&finalize).ok().stdout;
    assert!(output.contains("Rolling upgrade is finalized."), "{output}");
    load.await_changes(WARMUP_CHANGES);
    load.end(Instant::now());
    cluster.await_healthy("/", WAIT_LIMIT);
}

/// Returns whether any file under `dir` has a name that begins with `start`.
fn has_file(dir: &Path, start: &str) -> bool {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.into_iter().any(|entry| {
        let name = entry.file_name();
        name.to_string_lossy().starts_with(start) || has_file(&entry.path(), start)
    })
}

fn namenode(cluster: &TestCluster, id: &str, args: &[&str]) -> Output {
    let mut command = Command::new(hadal());
    command.args(["namenode", "--id", id]).args(args);
    run(command.arg("--config").arg(cluster.config_file(id)))
}

/// Tests a rollback under difficult conditions. One NameNode is re-bootstrapped during the upgrade,
/// and a JournalNode is down during the rollback. The other NameNode then tries to start from its
/// old directory and to repeat the rollback, and both attempts must fail.
#[test]
fn rollback_restores_deleted_and_truncated_files() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 2);
    // A small replica shares a file with other replicas, while a large one has its own file.
    let (small, large) = ("small\n".to_owned(), "large\n".repeat(400_000));
    cluster.write_local("small", &small);
    cluster.write_local("large", &large);
    let files = ["/small", "/large", "/cut", "/longer"];
    let content = |file: &str| if file == "/small" { &small } else { &large };
    for file in files {
        let local = if file == "/small" { "small" } else { "large" };
        cluster.dfs(&["-put", local, file]).ok();
    }
    cluster.await_healthy("/", WAIT_LIMIT);
    prepare(&cluster);
    cluster.dfs(&["-rm", "-skipTrash", "/small", "/large"]).ok();
    cluster.dfs(&["-truncate", "-w", "1000", "/cut"]).ok();
    cluster.dfs(&["-appendToFile", "small", "/longer"]).ok();
    cluster.dfs(&["-put", "small", "/new"]).ok();
    let longer = cluster.dfs(&["-cat", "/longer"]).ok().stdout;
    assert_eq!(longer, format!("{large}{small}"));
    let datanodes = ["dn1", "dn2"];
    eventually(
        "the DataNodes have deleted the replicas",
        WAIT_LIMIT,
        || {
            let has_trash = |id: &&str| has_file(&cluster.data(id), "trash_");
            let all = datanodes.iter().all(has_trash);
            all.then_some(()).ok_or_else(|| "not yet".into())
        },
    );

    let join = |id| namenode(&cluster, id, &["-bootstrapStandby", "-force"]).ok();
    cluster.kill_node("nn2");
    eventually(
        "the re-bootstrapped NameNode has the rollback image",
        WAIT_LIMIT,
        || {
            join("nn2");
            let has_image = has_file(&cluster.data("nn2"), "fsimage_rollback_");
            has_image.then_some(()).ok_or_else(|| "not yet".into())
        },
    );
    for id in ["nn1", "jn3", "dn1", "dn2"] {
        cluster.kill_node(id);
    }
    namenode(&cluster, "nn2", &["-rollingUpgrade", "rollback"]).ok();
    let outdated = daemon("namenode", "nn1", &cluster.config_file("nn1"));
    outdated.fails(76, &["hadal namenode -bootstrapStandby -force"]);
    let second_rollback = namenode(&cluster, "nn1", &["-rollingUpgrade", "rollback"]);
    assert_ne!(second_rollback.code, 0, "{}", second_rollback.stdout);
    assert!(
        second_rollback.stderr.contains("already rolled back"),
        "{second_rollback:?}"
    );
    cluster.start_node("nn2");
    join("nn1");
    for id in ["nn1", "jn3", "dn1", "dn2"] {
        cluster.start_node(id);
    }
    let await_file = |file, content: &str| {
        eventually("the file has its original content", WAIT_LIMIT, || {
            let read = cluster.dfs(&["-cat", file]);
            let is_restored = read.code == 0 && read.stdout == content;
            is_restored.then_some(()).ok_or(read.stderr)
        });
    };
    for file in files {
        await_file(file, content(file));
    }
    cluster.dfs(&["-put", "small", "/after"]).ok();

    let stats = |id| cluster.debug(&["jn-stats", "--id", id]);
    eventually("jn3 has the new journal and votes", WAIT_LIMIT, || {
        let (rejoined, other) = (stats("jn3")?, stats("jn2")?);
        let votes =
            rejoined["learner"] == false && rejoined["promised_epoch"] == other["promised_epoch"];
        votes.then_some(()).ok_or_else(|| rejoined.to_string())
    });
    // With jn1 down, the next active NameNode can only reach a quorum through jn3.
    for id in ["jn1", "nn1", "nn2"] {
        cluster.kill_node(id);
    }
    for id in ["nn1", "nn2"] {
        cluster.start_node(id);
    }
    await_file("/after", &small);
    assert_ne!(cluster.dfs(&["-ls", "/new"]).code, 0);
    cluster.await_healthy("/", WAIT_LIMIT);
}
