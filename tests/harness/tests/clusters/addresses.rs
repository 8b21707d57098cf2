//! Tests host names and wildcard addresses with the system's resolver and real sockets.

use crate::console::expect;
use harness::{TestClient, TestCluster, WAIT_LIMIT, assert_contains, take_turn};

/// Every address is a host name, except that `dn1` uses the wildcard address, which is the default
/// in HDFS.
#[test]
fn cluster_serves_with_host_names_and_a_wildcard() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 2);
    let dn1 = TestClient::from_config(&cluster.config_file("dn1"));
    let config = dn1.config();
    let (data, http) = (config.datanode.address.port(), config.datanode.http.port());
    let namenode = config.cluster.namenodes[0].address.port();
    let with_names = |id: &str| {
        let text = cluster.config(id).replace("\"127.0.0.1:", "\"localhost:");
        // Settings that only select an interface take no names.
        text.replace("listen = \"localhost:", "listen = \"127.0.0.1:")
    };
    for id in cluster.ids() {
        cluster.kill_node(&id);
        let mut text = with_names(&id);
        for port in [data, http] {
            text = text.replace(&format!("localhost:{port}\""), &format!("0.0.0.0:{port}\""));
        }
        std::fs::write(cluster.config_file(&id), text).unwrap();
    }
    std::fs::write(cluster.root().join("client.toml"), with_names("client")).unwrap();
    cluster.up().ok();

    cluster.write_local("file", "text");
    cluster.dfs(&["-put", "file", "/file"]).ok();
    cluster.await_healthy("/file", WAIT_LIMIT);
    for host in ["localhost", "127.0.0.1"] {
        let uri = format!("hdfs://{host}:{namenode}/file");
        assert_eq!(cluster.cat(&uri), "text");
    }

    let report = cluster.hadal("dfsadmin -report").ok().stdout;
    let expected = format!("Name: 127.0.0.1:{data} (dn1)");
    assert_contains(&report, &[&expected]);
    let by_name = format!("localhost:{data}");
    cluster
        .run(&["dfsadmin", "-getDatanodeInfo", &by_name])
        .ok();

    // Each node's HTTP thread must be able to reach that node, even though the node's listen
    // address differs from its advertised address.
    for id in ["jn1", "dn1", "dn2"] {
        expect(&cluster, id, "/healthz", 200, "");
    }
}
