//! Many small files are written in batches, while nodes and disks fail.

use super::*;
use futures_util::future::{join, join_all};
use hadal_client_core::StageOptions;
use hadal_proto::staging::{Condition, Destination, Overrides, Parents};

const FILES: u64 = 120;

fn data(n: u64) -> Vec<u8> {
    content(1 + n * 613 % 7_000, n)
}

async fn put(dfs: &Dfs, n: u64) -> Result<(), ClientError> {
    let file = CreateOptions {
        first_block: true,
        ..CreateOptions::default()
    };
    let destination = Destination {
        parents: Parents::Ordinary,
        condition: Condition::Any,
        force: false,
        umask: None,
    };
    let options = StageOptions {
        is_batched: true,
        ..StageOptions::new(file, destination)
    };
    let mut file = dfs.objects().stage(&format!("/d/{n}"), options).await?;
    file.write_bytes(data(n).into()).await?;
    file.publish(None, Overrides::default()).await.map(drop)
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    None,
    KilledDatanode,
    FullDisk,
    RestartedNamenode,
}

/// Writes the files with a `fault` after `delay_ms`, and then cuts the power of all DataNodes.
/// Returns how many files failed, and how many of the others cannot be read from every replica.
fn failed_and_lost(seed: u64, fault: Fault, delay_ms: u64) -> (usize, usize) {
    let builder = builder(4).tune_datanode(|index, config| config.shards = 1 + index as u16 % 2);
    Cluster::start_with(seed, &builder).run(move |scene| async move {
        let (world, victim) = (scene.env.world(), scene.datanodes[1]);
        let disturb = async {
            scene.wait(delay_ms).await;
            match fault {
                Fault::None => {}
                Fault::KilledDatanode => scene.kill(victim).await,
                Fault::FullDisk => world.disk_of(victim).set_capacity(0),
                Fault::RestartedNamenode => {
                    let namenode = world.node(&namenode_name(0)).expect("the NameNode");
                    world.crash(namenode, Crash::Process);
                    world.restart(namenode);
                }
            }
        };
        let (results, ()) = join(join_all((0..FILES).map(|n| put(&scene.dfs, n))), disturb).await;
        for datanode in scene.datanodes.iter() {
            world.crash(*datanode, Crash::Power);
            world.restart(*datanode);
        }
        scene.wait(10_000).await;
        let (mut failed, mut lost) = (0, 0);
        for (n, result) in (0..).zip(results) {
            let path = format!("/d/{n}");
            if let Err(error) = result {
                println!("{path}: {error}");
                assert_eq!(scene.dfs.try_file_status(&path).await.expect("stat"), None);
                failed += 1;
                continue;
            }
            let read = async { scene.dfs.open(&path).await?.read_to_end().await };
            lost += usize::from(!read.await.is_ok_and(|it| it == data(n)));
        }
        (failed, lost)
    })
}

/// Guarantee: each file of a batch is whole and durable, or absent, as its result says.
#[test]
fn files_survive_a_fault_at_any_time() {
    assert_eq!(failed_and_lost(1, Fault::None, 0), (0, 0));
    for fault in [
        Fault::KilledDatanode,
        Fault::FullDisk,
        Fault::RestartedNamenode,
    ] {
        for delay_ms in [0, 2, 4, 6, 9, 14] {
            let (failed, lost) = failed_and_lost(delay_ms, fault, delay_ms);
            // The only NameNode may be back before it knows any DataNode, and then refuses files.
            let may_fail = fault == Fault::RestartedNamenode;
            assert!(
                lost == 0 && (failed == 0 || may_fail),
                "{fault:?} after {delay_ms} ms: {failed} failed, {lost} lost"
            );
        }
    }
}

/// Returns how many syncs the files take on the first DataNode, and the fewest replicas that a file
/// has when it appears. The last DataNode's disk is slow.
fn syncs_and_fewest_replicas() -> (u64, usize) {
    let cluster = Cluster::start(2, 3);
    cluster.world.disk_of(cluster.datanodes[2]).serialize(2_000);
    cluster.run(|scene| async move {
        let disk = scene.env.world().disk_of(scene.datanodes[0]);
        let before = disk.disk_counters().syncs;
        let results = join_all((0..FILES).map(|n| put(&scene.dfs, n))).await;
        assert!(results.iter().all(Result::is_ok));
        let syncs = disk.disk_counters().syncs - before;
        let mut fewest = usize::MAX;
        scene.kill(scene.datanodes[2]).await;
        for n in 0..FILES {
            fewest = fewest.min(scene.last_block(&format!("/d/{n}")).await.1.len());
        }
        (syncs, fewest)
    })
}

#[test]
fn files_share_their_syncs_and_reach_every_node() {
    let (syncs, replicas) = syncs_and_fewest_replicas();
    assert!(syncs < FILES / 2 && replicas == 3, "{syncs}, {replicas}");
}

#[cfg(planted_faults)]
#[test]
fn planted_unsynced_batch_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::SkipBatchSync]);
    assert!((0..4).any(|seed| failed_and_lost(seed, Fault::None, 0).1 > 0));
}
