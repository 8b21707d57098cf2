//! Tests `hadal nodes`. The simulator covers failovers and restarts.

use harness::{TestCluster, assert_contains, await_text, take_turn};

#[test]
fn datanode_is_removed_from_all_nameservices() {
    let _turn = take_turn();
    let cluster = TestCluster::start_federated(2, 1, 2);
    let nodes = |line: &str| cluster.hadal(&format!("nodes {line}"));
    let path = "hdfs://hadal-dev-2/file";
    cluster.write_local("file", "text");
    cluster
        .dfs(&["-D", "client.replication=2", "-put", "file", path])
        .ok();
    cluster.dfs(&["-setrep", "-w", "2", path]).ok();

    nodes("maintenance dn2 dn9").fails(1, &["unknown DataNode `dn9'"]);
    nodes("decommission dn2").fails(1, &["hadal-dev-2", "/file needs 2", "--force"]);
    assert_eq!(
        nodes("recommission dn2").ok().stdout,
        "dn2: already in service\n"
    );

    nodes("decommission dn2 --force --wait 1ms").fails(1, &["timed out"]);
    await_text(&["held up by /file"], || nodes("list").stdout);
    cluster.dfs(&["-setrep", "1", path]).ok();
    nodes("decommission dn2 --wait").ok();
    assert_eq!(nodes("list --json").json()[1]["state"], "decommissioned");
    cluster.dev(&["stop", "dn2"]).ok();
    assert_eq!(nodes("forget dn2 --wait").ok().stdout, "dn2: forgotten\n");
    assert!(
        !cluster
            .hadal("dfsadmin -report")
            .ok()
            .stdout
            .contains("dn2")
    );
    assert_eq!(cluster.cat(path), "text");

    cluster.save_namespace();
    let image =
        cluster.script("hadal dfsadmin -fetchImage backup; hadal oiv -p XML -i backup/fsimage_*");
    assert_contains(
        &image.ok().stdout,
        &["<id>dn2</id><state>Forgotten</state>"],
    );
    let audit = || {
        cluster
            .script("find ../cluster -name nn1-audit.log | xargs cat")
            .stdout
    };
    await_text(&["cmd=forgetNodes\tsrc=[dn2]"], audit);
}
