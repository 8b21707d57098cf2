//! Tests for lease recovery and re-replication with the default intervals and limits. The other
//! tests shorten those intervals.

use super::*;
use futures_util::future::{join_all, try_join_all};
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

/// Opens `count` files, silences a DataNode, and has their leases recovered after `delay_ms`. Returns
/// how many are still open 15 s later.
fn open_after_host_failure(count: usize, victim: usize, delay_ms: u64) -> usize {
    let cluster = start(93, 3);
    let paths = move || (0..count).map(|index| format!("/log{index}"));
    cluster.run(|scene| async move {
        for path in paths() {
            let mut file = scene.create(&path, None).await;
            file.write_all(path.as_bytes())
                .await
                .expect("write the file");
            file.hflush().await.expect("flush the file");
        }
    });
    cluster.run(|scene| async move {
        scene.env.world().pause(scene.datanodes[victim]);
        scene.wait(delay_ms).await;
        let deadline = scene.env.now().after_ms(15_000);
        let recover = async |path: String| scene.dfs.recover_lease(&path).await;
        try_join_all(paths().map(recover))
            .await
            .expect("recover the leases");
        scene.env.sleep_until(deadline).await;
        let is_open = async |path: String| {
            let status = scene.dfs.file_status(&path).await.expect("get the status");
            assert!(status.under_construction || status.length == path.len() as u64);
            status.under_construction
        };
        let open = join_all(paths().map(is_open)).await;
        open.into_iter().filter(|it| *it).count()
    })
}

#[test]
fn open_files_of_a_dead_host_close_within_seconds() {
    assert_eq!(open_after_host_failure(1_000, 0, 10_000), 0);
    // The NameNode has not noticed yet, so it makes one of these victims the primary.
    for victim in 0..3 {
        assert_eq!(
            open_after_host_failure(100, victim, 0),
            0,
            "victim {victim}"
        );
    }
}

#[cfg(planted_faults)]
#[test]
fn planted_dropped_recoveries_are_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::DropRecoveries]);
    assert!(open_after_host_failure(200, 0, 10_000) > 0);
}
