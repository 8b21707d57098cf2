//! Tests short-circuit reads, in which a client on a DataNode's host reads replica files directly.

use harness::{Rng, TestClient, TestCluster, take_turn};

/// Sequential and positional short-circuit reads return the correct bytes, including the final
/// partial chunk. Small files are read over the network, as are all files if the client disables
/// short-circuit reads. Short-circuit reads of corrupt replicas are covered by
/// `corrupt_replicas_are_found_by_readers_and_replaced`.
#[test]
fn local_readers_read_replica_files_directly() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    // This size covers several chunk groups and ends with a partial chunk.
    let content = Rng::fresh().bytes(5_000_321);
    cluster.write_local("large", &content);
    cluster.write_local("small", &content[..50_000]);
    for name in ["large", "small"] {
        cluster.dfs(&["-put", name, "/"]).ok();
    }
    let client = TestClient::new(&cluster);
    let short_circuit_dfs = client.dfs();
    let network_dfs = client.dfs_with(|_| true, |options| options.local_reads = false);
    client.block_on(async {
        let mut file = short_circuit_dfs.open("/large").await.unwrap();
        assert!(file.read_to_end().await.unwrap() == content);
        assert_eq!(file.short_circuit_bytes(), content.len() as u64);
        for at in [0, 1, 4_095, 1_032_192, 3_000_000, 4_999_999, 5_000_320, 17] {
            file.seek(at as u64);
            let expected = &content[at..(at + 5_000).min(content.len())];
            let mut found = Vec::new();
            while found.len() < expected.len() {
                let mut part = vec![0; expected.len() - found.len()];
                let read = file.read(&mut part).await.unwrap();
                assert!(read > 0, "the file ends prematurely after offset {at}");
                found.extend_from_slice(&part[..read]);
            }
            assert!(found == *expected, "wrong bytes at {at}");
        }
        assert!(file.short_circuit_bytes() > content.len() as u64);

        // The first read bypassed the page cache. The second read populates it, and the third is
        // served from it.
        for _ in 0..2 {
            let mut file = short_circuit_dfs.open("/large").await.unwrap();
            assert!(file.read_to_end().await.unwrap() == content);
            assert_eq!(file.short_circuit_bytes(), content.len() as u64);
        }

        let mut file = short_circuit_dfs.open("/small").await.unwrap();
        assert!(file.read_to_end().await.unwrap() == content[..50_000]);
        assert_eq!(
            file.short_circuit_bytes(),
            0,
            "a small file is stored in a shared extent"
        );

        let mut file = network_dfs.open("/large").await.unwrap();
        assert!(file.read_to_end().await.unwrap() == content);
        assert_eq!(file.short_circuit_bytes(), 0);
    });
}
