//! Tests for block tokens that expire while a client is idle.

use super::*;

/// A wait that is long enough for every current token to expire. It is twice the simulated
/// NameNodes' `token_life_ms`.
const ALL_EXPIRED_MS: u64 = 121_000;

/// After their tokens expire, a reader finishes reading a file, and a writer writes to a block that
/// was allocated at create time. The client does not mark a DataNode as failed for rejecting an
/// expired token.
#[test]
fn expired_tokens_are_renewed_transparently() {
    let cluster = Cluster::start(90, 3);
    cluster.run(|scene| async move {
        let data = content(3 * BLOCK, 90);
        scene.make("/f", &data).await;
        let mut reader = scene.dfs.open("/f").await.expect("failed to open the file");
        let first = reader
            .read_chunk()
            .await
            .expect("read the first chunk")
            .expect("the file should not be empty");
        let options = CreateOptions {
            first_block: true,
            ..CreateOptions::default()
        };
        let mut writer = scene
            .dfs
            .create("/g", &options)
            .await
            .expect("create the file");
        let renewed = || {
            let counters = scene.env.world().counters();
            counters.get("block tokens renewed")
        };
        assert_eq!(renewed(), 0);

        scene.wait(ALL_EXPIRED_MS).await;
        let rest = reader
            .read_to_end()
            .await
            .expect("read the rest of the file");
        assert!([&first[..], &rest[..]].concat() == data);
        assert_eq!(renewed(), 1, "one renewal should cover all blocks");

        writer
            .write_all(&data[..1_000])
            .await
            .expect("write the file");
        writer.hflush().await.expect("flush the file");
        assert_eq!(renewed(), 2);
        assert_eq!(writer.pipeline_nodes().len(), 3);
        writer.close().await.expect("close the file");
        assert!(scene.read("/g").await == data[..1_000]);
    });
}
