//! Tests for background maintenance: replacing corrupt or missing replicas that no client has read,
//! and taking DataNodes out of service.

use harness::{TestClient, TestCluster, WAIT_LIMIT, eventually, take_turn};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

/// Settings that make the scanners run every second.
const FAST_SCAN_SETTINGS: [(&str, &str); 4] = [
    ("scan_period", "\"1s\""),
    ("scan_rate", "\"64MiB\""),
    ("scan_cursor_interval", "\"1s\""),
    ("directory_scan_interval", "\"1s\""),
];

/// Waits until `dfsadmin -report` contains these texts.
fn await_report(cluster: &TestCluster, texts: &[&str]) {
    eventually("the report contains the expected text", WAIT_LIMIT, || {
        let report = cluster.run(&["dfsadmin", "-report"]);
        if report.code == 0 && texts.iter().all(|text| report.stdout.contains(text)) {
            Ok(())
        } else {
            Err(format!(
                "{texts:?} not found in {}{}",
                report.stdout, report.stderr
            ))
        }
    });
}

/// Returns the file and starting offset of each replica on a DataNode.
fn replicas(cluster: &TestCluster, id: &str) -> Vec<(PathBuf, u64)> {
    let response = cluster
        .debug(&["dn-replicas", "--id", id])
        .expect("the DataNode lists its replicas");
    let list = response["replicas"]
        .as_array()
        .or_else(|| response.as_array());
    let list = list.expect("the response is a list of replicas");
    let parse_replica = |replica: &serde_json::Value| {
        let file = replica["file"]
            .as_str()
            .expect("the replica has a file path");
        (
            PathBuf::from(file),
            replica["file_offset"]
                .as_u64()
                .expect("the replica has a file offset"),
        )
    };
    list.iter().map(parse_replica).collect()
}

/// Stores files with replication 2 on three DataNodes, then corrupts one replica and deletes the
/// file of another. The scanners detect both problems, and the blocks are re-replicated.
#[test]
fn scanners_replace_corrupt_and_missing_replicas() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    cluster.write_local("small", "small and sound\n".repeat(2_000));
    cluster.write_local("large", "large and sound\n".repeat(200_000));
    for file in ["small", "large"] {
        let to = format!("/{file}");
        cluster.dfs(&["-put", file, &to]).ok();
        cluster.dfs(&["-setrep", "-w", "2", &to]).ok();
    }
    for id in cluster.datanode_ids() {
        cluster.reconfigure(&id, &FAST_SCAN_SETTINGS);
    }
    cluster.await_healthy("/", WAIT_LIMIT);
    // Reducing the replication factor leaves excess replicas, so wait for them to be deleted.
    // Otherwise the test might corrupt a replica that is about to be removed anyway.
    let client = TestClient::new(&cluster);
    for path in ["/small", "/large"] {
        cluster.await_equal_replicas(&client, &client.dfs(), path, 2, WAIT_LIMIT);
    }
    let all: Vec<(PathBuf, u64)> = cluster
        .datanode_ids()
        .iter()
        .flat_map(|id| replicas(&cluster, id))
        .collect();
    let is_large = |(path, _): &&(PathBuf, u64)| path.to_string_lossy().contains("/blk_");
    let (corrupt_path, offset) = all
        .iter()
        .find(|replica| !is_large(replica))
        .expect("a replica is stored in a slot");
    let (removed_path, _) = all
        .iter()
        .find(is_large)
        .expect("a replica is stored in its own file");
    let file = std::fs::File::options()
        .write(true)
        .open(corrupt_path)
        .expect("open the replica's file");
    file.write_all_at(&[0; 512], offset + 1024)
        .expect("corrupt the replica");
    std::fs::remove_file(removed_path).expect("remove the replica's file");
    eventually("the scanners report both replicas", WAIT_LIMIT, || {
        let logged = |needle: &str| {
            let ids = cluster.datanode_ids();
            ids.iter().any(|id| cluster.log(id).contains(needle))
        };
        let missing = logged("the file for ") && logged("is missing");
        if logged("failed checksum verification") && missing {
            Ok(())
        } else {
            Err("the scanners have not reported both replicas yet".into())
        }
    });
    cluster.await_healthy("/", WAIT_LIMIT);
    for file in ["small", "large"] {
        let content = cluster.dfs(&["-cat", &format!("/{file}")]).ok().stdout;
        assert_eq!(
            content.as_bytes(),
            std::fs::read(cluster.local(file)).unwrap()
        );
    }
}

/// Stopping a DataNode that is in maintenance triggers no replication. If decommissioning cannot
/// complete, the report names the file that is blocking it.
#[test]
fn maintenance_copies_nothing_and_a_stuck_decommission_names_the_file() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    let [maintenance, exclude] = ["maintenance", "exclude"].map(|list| {
        cluster.write_local(list, "# nobody\n");
        format!("{:?}", cluster.local(list))
    });
    let paths = [
        ("hosts_maintenance", &*maintenance),
        ("hosts_exclude", &*exclude),
    ];
    cluster.reconfigure("nn1", &paths);
    cluster.dfs(&["-mkdir", "/care"]).ok();
    cluster.write_local("three", "three copies\n");
    cluster.dfs(&["-put", "three", "/care/three"]).ok();
    cluster.await_healthy("/", WAIT_LIMIT);
    let refresh = || {
        cluster.run(&["dfsadmin", "-refreshNodes"]).ok();
    };
    cluster.write_local("maintenance", "dn1\n");
    refresh();
    await_report(
        &cluster,
        &["In maintenance datanodes (1)", "In Maintenance"],
    );
    cluster.kill_node("dn1");
    await_report(
        &cluster,
        &["Dead datanodes (1)", "State: dead in maintenance"],
    );
    let report = cluster.run(&["dfsadmin", "-report"]).ok().stdout;
    assert!(report.contains("Under replicated blocks: 0"), "{report}");
    cluster.dfs(&["-cat", "/care/three"]).ok();
    cluster.start_node("dn1");
    cluster.write_local("maintenance", "");
    refresh();
    await_report(
        &cluster,
        &["Live datanodes (3)", "Under replicated blocks: 0"],
    );
    // Two DataNodes cannot hold three replicas.
    cluster.write_local("exclude", "dn2\n");
    refresh();
    let blocker_line = "Held up by: /care/three (blk_";
    await_report(
        &cluster,
        &[
            "Decommission in progress",
            blocker_line,
            ": 2 of 3 replicas on remaining DataNodes)",
        ],
    );
    cluster.dfs(&["-setrep", "2", "/care/three"]).ok();
    await_report(&cluster, &["Decommission Status : Decommissioned"]);
}
