//! Tests two nameservices that share the same DataNodes.

use crate::console::http_request;
use harness::{TestCluster, WAIT_LIMIT, assert_contains, eventually, take_turn};

/// The URI of the second nameservice.
const POND: &str = "hdfs://hadal-dev-2";

/// Returns a DataNode's decommission status in one nameservice, such as `Normal`.
fn decommission_status(cluster: &TestCluster, fs: &str, datanode: &str) -> Result<String, String> {
    let report = cluster.run(&["--fs", fs, "dfsadmin", "-report"]);
    let id = format!(" ({datanode})");
    let mut lines = report
        .stdout
        .lines()
        .skip_while(|line| !line.ends_with(&id));
    let status = lines.find_map(|line| line.strip_prefix("Decommission Status : "));
    let status = status.map(str::to_owned);
    status.ok_or_else(|| format!("{datanode} not found in {}{}", report.stdout, report.stderr))
}

/// Returns how many replicas a DataNode stores for one nameservice.
fn replica_count(cluster: &TestCluster, fs: &str, datanode: &str) -> usize {
    let output = cluster.run(&["--fs", fs, "debug", "dn-replicas", "--id", datanode]);
    output.ok().json()["replicas"].as_array().unwrap().len()
}

/// Two nameservices can have files with the same names. (Block IDs start at random, so equal IDs
/// are tested in the simulator.) If all NameNodes of one nameservice are killed, the other
/// nameservice keeps working, even after a DataNode restarts.
/// Decommissioning a DataNode from one nameservice does not affect the other.
#[test]
fn nameservices_share_datanodes_and_nothing_else() {
    let _turn = take_turn();
    let cluster = TestCluster::start_federated(2, 2, 3);
    let lake = "hdfs://hadal-dev";
    cluster.write_local("lake", "water of the lake\n");
    cluster.write_local("pond", "water of the pond\n");
    cluster.dfs(&["-put", "lake", "/water"]).ok();
    let to_pond = format!("{POND}/water");
    cluster.dfs(&["-put", "pond", &to_pond]).ok();
    for fs in [lake, POND] {
        eventually("every DataNode has the block", || {
            let count = |id: &String| replica_count(&cluster, fs, id);
            let counts: Vec<usize> = cluster.datanode_ids().iter().map(count).collect();
            let text = format!("{counts:?}");
            (counts == [1, 1, 1]).then_some(()).ok_or(text)
        });
    }
    assert_eq!(cluster.cat(&to_pond), "water of the pond\n");
    // In WebHDFS, the NameNode's redirect tells the DataNode which nameservice to use.
    for (nameservice, content) in [("hadal-dev", "lake"), ("hadal-dev-2", "pond")] {
        let path = "GET /webhdfs/v1/water?op=OPEN&user.name=ann&namenoderpcaddress=";
        let response = http_request(&cluster, "dn1", &format!("{path}{nameservice}"), "");
        assert_eq!(response, Ok((200, format!("water of the {content}\n"))));
        let (_, page) = http_request(&cluster, "dn1", "GET /api/datanode", "")
            .expect("the DataNode responds over HTTP");
        let expected = format!("\"nameservice\":\"{nameservice}\"");
        assert_contains(&page, &[&expected]);
    }

    let (in_pond, back) = (format!("{POND}/from-the-lake"), "/back");
    cluster.dfs(&["-cp", "/water", &in_pond]).ok();
    cluster.dfs(&["-cp", &in_pond, back]).ok();
    assert_eq!(cluster.cat(back), "water of the lake\n");

    cluster.kill_nodes(&["nn3", "nn4"]);
    cluster.kill_node("dn1");
    cluster.start_node("dn1");
    cluster.await_live(3, WAIT_LIMIT);
    cluster.kill_nodes(&["dn2", "dn3"]);
    // Only the restarted DataNode is still running.
    cluster.await_content("/water", "water of the lake\n");
    cluster.start_nodes(&["dn2", "dn3", "nn3", "nn4"]);
    cluster.await_content(&to_pond, "water of the pond\n");
    eventually("the second nameservice is healthy again", || {
        let checked = cluster.run(&["fsck", &format!("{POND}/")]);
        let is_healthy = checked.code == 0 && checked.stdout.contains("is HEALTHY");
        is_healthy
            .then_some(())
            .ok_or_else(|| checked.stdout + &checked.stderr)
    });

    // A plain path always refers to the default nameservice, even if the command also mentions
    // another one.
    let mixed = cluster.dfs(&["-cat", "/water", &to_pond]).ok();
    assert_eq!(mixed.stdout, "water of the lake\nwater of the pond\n");
    let moved = cluster.dfs(&["-mv", "/water", &format!("{POND}/moved")]);
    moved.fails(1, &["mv: `/water': Does not match target filesystem"]);

    let exclude = cluster.local("exclude");
    cluster.write_local("exclude", "dn3\n");
    for id in ["nn3", "nn4"] {
        cluster.reconfigure(id, &[("hosts_exclude", &format!("{exclude:?}"))]);
    }
    eventually("the second nameservice is decommissioning dn3", || {
        let status = decommission_status(&cluster, POND, "dn3")?;
        let is_decommissioning = status.starts_with("Decommission");
        is_decommissioning.then_some(()).ok_or(status)
    });
    let in_the_lake = decommission_status(&cluster, lake, "dn3");
    assert_eq!(in_the_lake.as_deref(), Ok("Normal"));
    cluster.await_healthy("/", WAIT_LIMIT);
}
