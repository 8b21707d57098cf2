//! Tests for lease recovery and re-replication with the default intervals and limits. The other
//! tests shorten those intervals.

use super::*;
use hadal_blockpool::ActorConfig;
use hadal_blocks::BlockConfig;

/// A wait that is long enough for DataNodes to notice a restart, but far shorter than the dead node
/// interval.
const SETTLE_MS: u64 = 30_000;

fn start(seed: u64, datanodes: usize) -> Cluster {
    let builder = ClusterBuilder::default()
        .tune_namenode(|config| config.blocks = BlockConfig::default())
        .datanodes(datanodes)
        .tune_datanode(|_, config| config.actor = ActorConfig::default());
    Cluster::start_with(seed, &builder)
}

/// Restarts the NameNode and the given DataNodes, and waits for the NameNode to leave safe mode.
async fn restart(scene: &Scene, datanodes: &[NodeId]) {
    let world = scene.env.world();
    let namenode = world.node(&namenode_name(0)).expect("the NameNode exists");
    for node in datanodes.iter().chain([&namenode]) {
        world.crash(*node, Crash::Process);
        world.restart(*node);
    }
    while scene.dfs.mkdirs("/after", 0o755, false).await.is_err() {}
}

#[test]
fn lease_recovery_closes_unwritten_file_in_one_call() {
    start(90, 3).run(|scene| async move {
        let options = CreateOptions {
            first_block: true,
            ..CreateOptions::default()
        };
        let _file = scene
            .dfs
            .create("/f", &options)
            .await
            .expect("create the file");
        restart(&scene, &[]).await;
        assert!(scene.read("/f").await.is_empty());
        assert!(
            scene
                .dfs
                .recover_lease("/f")
                .await
                .expect("recover the lease")
        );
    });
}

/// The file's replication factor is three, but its pipeline had only one node, so recovery has no
/// other nodes to wait for.
#[test]
fn short_pipeline_is_recovered_promptly_after_cluster_restart() {
    start(91, 1).run(|scene| async move {
        let bytes = content(10_000, 91);
        let mut file = scene.create("/f", Some(3)).await;
        file.write_all(&bytes).await.expect("write the file");
        file.hsync().await.expect("sync the file");
        drop(file);
        restart(&scene, &scene.datanodes).await;
        let closed = scene.dfs.recover_lease_and_wait("/f", SETTLE_MS).await;
        assert!(closed.expect("recover the lease"));
        assert!(scene.read("/f").await == bytes);
    });
}

/// If each heartbeat started only a fixed number of transfers, re-replication would take more than
/// a minute.
#[test]
fn thousands_of_small_blocks_are_restored_within_seconds() {
    const BLOCKS: u64 = 3_000;
    start(92, 4).run(|scene| async move {
        // This file has a replica on every DataNode, so it cannot be re-replicated after a DataNode
        // dies.
        let deleted = scene.dfs.delete("/ready", false).await;
        deleted.expect("delete the file");
        let options = CreateOptions {
            block_size: Some(CHUNK),
            ..CreateOptions::default()
        };
        let bytes = content(BLOCKS * CHUNK, 92);
        let file = scene.dfs.create("/f", &options).await;
        let mut file = file.expect("create the file");
        file.write_all(&bytes).await.expect("write the file");
        file.close().await.expect("close the file");
        let under_replicated = async || {
            let stats = scene.dfs.fs_stats().await;
            stats.expect("get the statistics").under_replicated
        };

        scene.kill(scene.datanodes[0]).await;
        // Half a second can be enough to repair a thousand blocks, so poll more often than that.
        while under_replicated().await < BLOCKS / 2 {
            scene.wait(50).await;
        }
        // The first transfers start within one replication check interval plus one heartbeat
        // interval, or 6 seconds in total.
        scene.wait(12_000).await;
        assert_eq!(under_replicated().await, 0);

        // Some blocks now depend entirely on their new replica.
        scene.kill(scene.datanodes[1]).await;
        scene.kill(scene.datanodes[2]).await;
        scene.wait(2 * SETTLE_MS).await;
        assert!(scene.read("/f").await == bytes);
    });
}
