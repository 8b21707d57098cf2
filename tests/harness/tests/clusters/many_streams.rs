//! Tests a client that has many files open at once. The streams share one connection per DataNode.

use harness::{Rng, TestCluster, take_turn};

/// With three DataNodes, the pipelines also share the connections between DataNodes, in every
/// direction.
#[test]
fn many_concurrent_uploads_and_downloads_succeed() {
    let _turn = take_turn();
    let content = Rng::fresh().bytes(2 << 20);
    for datanodes in [1, 3] {
        let cluster = TestCluster::start(datanodes);
        std::fs::create_dir(cluster.local("up")).unwrap();
        for file in 0..80 {
            cluster.write_local(&format!("up/{file}"), &content);
        }
        cluster.dfs(&["-put", "-t", "64", "up", "/files"]).ok();
        cluster.dfs(&["-get", "-t", "64", "/files", "down"]).ok();
        for file in 0..80 {
            let read = std::fs::read(cluster.local(&format!("down/{file}"))).unwrap();
            assert!(read == content, "file {file} differs");
        }
    }
}
