//! Balancer tests: a new DataNode gets its share of the blocks, and no data is lost in the process.

use hadal_client_core::CreateOptions;
use harness::{
    Pattern, TestClient, TestCluster, WAIT_LIMIT, assert_contains, await_success, eventually,
    take_turn, without_settings, write_file,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::collections::BTreeSet;

const FILES: u64 = 24;
const BYTES: usize = 1 << 20;

/// Returns a DataNode's entry in `dfsadmin -report`.
fn report_entry(cluster: &TestCluster, id: &str) -> Value {
    let report = cluster.hadal("dfsadmin -report --json").ok().json();
    let nodes = report["datanodes"].as_array().unwrap();
    let node = nodes.iter().find(|node| node["name"] == id);
    node.expect("the DataNode is in the report").clone()
}

/// Waits until a DataNode has registered on this rack.
fn await_rack(cluster: &TestCluster, id: &str, rack: &str) {
    eventually("the DataNode is on the expected rack", || {
        let report_entry = report_entry(cluster, id);
        let is_on_rack = report_entry["rack"] == rack;
        is_on_rack
            .then_some(())
            .ok_or_else(|| report_entry.to_string())
    });
}

/// Returns the number of bytes used on a DataNode.
fn used(cluster: &TestCluster, id: &str) -> u64 {
    let report_entry = report_entry(cluster, id);
    let storages = report_entry["storages"].as_array();
    let used = storages.expect("the DataNode lists its storages").iter();
    used.map(|storage| storage["used"].as_u64().unwrap()).sum()
}

/// Two DataNodes on different racks each hold a replica of every block. A third DataNode joins the
/// second rack. The new node must only receive replicas from that rack, because moving a replica
/// off the first rack would leave both replicas on the second. The test checks that every block
/// keeps two replicas on two racks, no data is lost, only one balancer runs at a time, and the
/// bandwidth limit reaches every DataNode.
#[test]
fn balancing_onto_a_new_datanode_preserves_replicas_and_racks() {
    let _turn = take_turn();
    let mut cluster = TestCluster::start(2);
    cluster.grow(3);
    fn settings(rack: &str) -> [(&str, &str); 2] {
        [("volume_capacity", "\"32MiB\""), ("rack", rack)]
    }
    cluster.reconfigure("dn1", &settings("\"/a\""));
    cluster.reconfigure("dn2", &settings("\"/b\""));
    cluster.kill_node("dn3");
    cluster.await_live(2, WAIT_LIMIT);
    await_rack(&cluster, "dn1", "/a");
    await_rack(&cluster, "dn2", "/b");
    let client = TestClient::new(&cluster);
    let dfs = client.dfs_quick(|_| {});
    let options = CreateOptions {
        replication: Some(2),
        block_size: Some(BYTES as u64),
        ..CreateOptions::default()
    };
    for seed in 0..FILES {
        let path = format!("/balance/f{seed}");
        let content = Pattern(seed).bytes(0, BYTES);
        client.block_on(write_file(&dfs, &path, &options, &content));
    }
    cluster.configure("dn3", &settings("\"/b\""));
    cluster.start_node("dn3");
    cluster.await_live(3, WAIT_LIMIT);
    await_rack(&cluster, "dn3", "/b");
    cluster.await_healthy("/", WAIT_LIMIT);
    // The balancer relies on usage statistics from heartbeats.
    let await_usage = |id: &str| {
        eventually("the NameNode has up-to-date usage statistics", || {
            let used = used(&cluster, id);
            let all = FILES * BYTES as u64;
            (used >= all).then_some(used).ok_or(format!("{id}: {used}"))
        })
    };
    let before = await_usage("dn1");
    await_usage("dn2");

    let balancer = |args: &[&str]| {
        let all = [&["balancer", "-D", "balancer.min_block_size=1"], args].concat();
        cluster.run(&all)
    };
    // Only one balancer may run at a time.
    let lock = "/system/balancer.id";
    let lock_file = client.block_on(dfs.create(lock, &CreateOptions::default()));
    let lock_file = lock_file.expect("no balancer is running");
    let refused = balancer(&["-threshold", "15"]);
    assert_eq!(refused.code, 255, "{refused:?}");
    assert!(refused.stderr.contains("Another Balancer is running"));
    client
        .block_on(dfs.delete(lock, false))
        .expect("delete the lock file");
    drop(lock_file);

    let result = balancer(&["-threshold", "15", "--json"]);
    assert_eq!(result.code, 0, "{result:?}");
    let output = result.json();
    assert_eq!(output["result"], "balanced", "{output}");
    assert!(output["moves"].as_u64() >= Some(4), "{output}");
    assert!(output["bytes_moved"].as_u64() >= Some(4 << 20), "{output}");
    let second_run = balancer(&["-threshold", "15"]);
    assert_eq!(
        second_run.code, 0,
        "the lock should have been released: {second_run:?}"
    );
    assert!(
        second_run
            .stdout
            .contains("The cluster is balanced. Exiting...")
    );

    cluster.await_healthy("/", WAIT_LIMIT);
    let mut moved = 0;
    for seed in 0..FILES {
        let path = format!("/balance/f{seed}");
        let replicas = cluster.await_equal_replicas(&client, &dfs, &path, 2, WAIT_LIMIT);
        let nodes: BTreeSet<&str> = replicas.iter().map(|it| &*it.datanode).collect();
        assert!(
            nodes.contains("dn1"),
            "{path} has no replica left on rack /a: {nodes:?}"
        );
        moved += u64::from(nodes.contains("dn3"));
        client.block_on(async {
            let mut file = dfs.open(&path).await.expect("open the file");
            let bytes = file.read_to_end().await.expect("read the file");
            assert!(bytes == Pattern(seed).bytes(0, BYTES), "{path} differs");
        });
    }
    assert!(moved >= 4, "only {moved} blocks were moved to dn3");
    assert_eq!(
        used(&cluster, "dn1"),
        before,
        "nothing should be moved off rack /a"
    );

    let set = cluster.hadal("dfsadmin -setBalancerBandwidth 5m").ok();
    assert_eq!(set.stdout, "Balancer bandwidth is set to 5242880\n");
    for id in cluster.datanode_ids() {
        eventually("the DataNode has the new bandwidth limit", || {
            let output = cluster.run(&["dfsadmin", "-getBalancerBandwidth", &id]);
            let is_done = output.stdout == "Balancer bandwidth is 5242880 bytes per second.\n";
            is_done.then_some(()).ok_or(format!("{output:?}"))
        });
    }
    let zero = cluster.hadal("dfsadmin -setBalancerBandwidth 0");
    assert!(
        zero.code == 255 && zero.stderr.contains("must be at least 1"),
        "{zero:?}"
    );
    assert_eq!(balancer(&["-threshold", "0.5"]).code, 251);
}

/// When blocks are large relative to the imbalance, the balancer only makes moves that improve the
/// balance and then exits, so a second run moves nothing. The test also checks that the balancer
/// reports when all blocks are below the minimum size, and that it releases its lock when it is
/// terminated.
#[test]
fn large_blocks_do_not_oscillate_and_terminated_balancer_releases_its_lock() {
    const MIB: usize = 1 << 20;
    let _turn = take_turn();
    // A block of the default size would not fit on these volumes.
    let mut cluster =
        TestCluster::start_with_environment(1, &[("HADAL_NAMENODE__BLOCK_SIZE", "32MiB")]);
    cluster.reconfigure("dn1", &[("volume_capacity", "\"128MiB\"")]);
    cluster.await_live(1, WAIT_LIMIT);
    for number in 0..5 {
        cluster.write_local("block", Pattern(number).bytes(0, 16 * MIB));
        cluster.await_put("block", &format!("/{number}"));
    }
    cluster.grow(3);
    for id in ["dn2", "dn3"] {
        cluster.reconfigure(id, &[("volume_capacity", "\"128MiB\"")]);
    }
    eventually("the new capacities are reported", || {
        let ids = ["dn1", "dn2", "dn3"];
        let capacities =
            ids.map(|id| report_entry(&cluster, id)["storages"][0]["capacity"].as_u64());
        let known = capacities.iter().all(|it| *it == Some(128 << 20));
        known.then_some(()).ok_or(format!("{capacities:?}"))
    });
    let balance = |min_block_size: &str| {
        let min_block_size = format!("balancer.min_block_size={min_block_size}");
        let result = cluster.hadal(&format!("balancer -D {min_block_size} -threshold 1 --json"));
        assert_eq!(result.code, 254, "{result:?}");
        let output = result.json();
        let reason = output["reason"].as_str().unwrap().to_owned();
        (output["moves"].as_u64().unwrap(), reason)
    };
    let (moves, reason) = balance("17m");
    assert_eq!(moves, 0);
    assert_contains(&reason, &["balancer.min_block_size"]);

    let (moves, _) = balance("1m");
    assert!((2..=4).contains(&moves), "{moves} of 5 blocks were moved");
    let (second_run, reason) = balance("1m");
    assert_eq!(second_run, 0, "the second run moved blocks");
    assert_contains(&reason, &["too large"]);

    // With an empty DataNode and very little bandwidth, the balancer would run for minutes.
    cluster.grow(4);
    let command = ["dfsadmin", "-setBalancerBandwidth", "100k"];
    cluster.run(&command).ok();
    let mut slow = without_settings();
    let slow = slow.env("HADAL_CONFIG", cluster.root().join("client.toml"));
    let mut slow = slow
        .args(["balancer", "-threshold", "1"])
        .spawn()
        .expect("the balancer starts");
    await_success("the balancer holds the lock", || {
        cluster.dfs(&["-test", "-e", "/system/balancer.id"])
    });
    let pid = i32::try_from(slow.id()).expect("the process ID fits in an i32");
    kill(Pid::from_raw(pid), Signal::SIGTERM).expect("the balancer is running");
    let exit_status = slow.wait().expect("the balancer exits");
    assert_eq!(exit_status.code(), Some(250));
    cluster.hadal("balancer -threshold 100").ok();
}
