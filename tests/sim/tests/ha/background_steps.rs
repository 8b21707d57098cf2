//! Long background work leaves room for a NameNode's other tasks. The simulator fails any task that
//! runs many steps without yielding, so these tests only have to provide the work.

use super::cluster::{Cluster, automatic};
use hadal_client_core::CreateOptions;
use sim::Crash;

/// With two racks, a new active checks the placement of every block.
#[test]
fn new_active_yields_while_it_scans_the_blocks() {
    let setup = automatic()
        .datanodes(2)
        .tune_datanode(|index, config| config.rack = format!("/rack{index}"));
    let cluster = Cluster::start(1, &setup);
    cluster.until("the DataNodes have registered", |it| {
        (0..2).all(|nn| it.stats(nn).live_datanodes == 2)
    });
    let dfs = cluster.dfs.clone();
    cluster.world.block_on(cluster.admin, async move {
        let options = CreateOptions {
            replication: Some(2),
            ..CreateOptions::default()
        };
        for number in 0..200 {
            let mut file = dfs.create(&format!("/{number}"), &options).await.unwrap();
            file.write_all(b"x").await.unwrap();
            file.close().await.unwrap();
        }
    });
    let active = cluster.namenodes[cluster.active().unwrap()];
    cluster.world.crash(active, Crash::Process);
    cluster.mkdirs("/after");
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "without yielding")]
fn planted_loop_that_never_yields_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::SpinOnDueTimer]);
    new_active_yields_while_it_scans_the_blocks();
}
