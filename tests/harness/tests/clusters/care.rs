//! Tests for background maintenance: replacing corrupt or missing replicas that no client has read,
//! and taking DataNodes out of service.

use harness::{
    Replica, TestClient, TestCluster, WAIT_LIMIT, assert_contains, await_text, take_turn,
};
use std::fs::File;
use std::os::unix::fs::FileExt;

/// Settings that make the scanners run every second.
const FAST_SCAN_SETTINGS: [(&str, &str); 4] = [
    ("scan_period", "\"1s\""),
    ("scan_rate", "\"64MiB\""),
    ("scan_cursor_interval", "\"1s\""),
    ("directory_scan_interval", "\"1s\""),
];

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
    let ids = cluster.datanode_ids();
    let all = ids.iter().flat_map(|id| cluster.replicas(id).unwrap());
    let has_own_file = |replica: &Replica| replica.file.to_string_lossy().contains("/blk_");
    let (large, small): (Vec<_>, Vec<_>) = all.partition(has_own_file);
    let file = File::options().write(true).open(&small[0].file).unwrap();
    file.write_all_at(&[0; 512], small[0].offset + 1024)
        .expect("corrupt the replica");
    std::fs::remove_file(&large[0].file).expect("remove the replica's file");
    // Either scanner may be the first to notice the missing file.
    let reports = ["does not match its checksums", " is missing"];
    await_text(&reports, || ids.iter().map(|id| cluster.log(id)).collect());
    cluster.await_healthy("/", WAIT_LIMIT);
    for file in ["small", "large"] {
        let content = cluster.cat(&format!("/{file}"));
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
    let refresh = || cluster.hadal("dfsadmin -refreshNodes").ok();
    cluster.write_local("maintenance", "dn1\n");
    refresh();
    cluster.await_report(&["In maintenance datanodes (1)", "In Maintenance"]);
    cluster.kill_node("dn1");
    cluster.await_report(&["Dead datanodes (1)", "State: dead in maintenance"]);
    let report = cluster.hadal("dfsadmin -report").ok().stdout;
    assert_contains(&report, &["Under replicated blocks: 0"]);
    cluster.dfs(&["-cat", "/care/three"]).ok();
    cluster.start_node("dn1");
    cluster.write_local("maintenance", "");
    refresh();
    cluster.await_report(&["Live datanodes (3)", "Under replicated blocks: 0"]);
    // Two DataNodes cannot hold three replicas.
    cluster.write_local("exclude", "dn2\n");
    refresh();
    let blocker_line = "Held up by: /care/three (blk_";
    cluster.await_report(&[
        "Decommission in progress",
        blocker_line,
        ": 2 of 3 replicas on remaining DataNodes)",
    ]);
    cluster.dfs(&["-setrep", "2", "/care/three"]).ok();
    cluster.await_report(&["Decommission Status : Decommissioned"]);
}
