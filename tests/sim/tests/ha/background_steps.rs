//! Long background work leaves room for a NameNode's other tasks. The simulator fails any task that
//! runs many steps without yielding, so these tests only have to provide the work.

use super::cluster::{Cluster, Task, automatic};
use hadal_client::CreateOptions;
use hadal_env::Env;
use hadal_types::Role;
use sim::daemons::{self, datanode_address, datanode_name};
use sim::{Crash, SimEnv};

async fn datanode(env: SimEnv, index: usize) {
    let mut config = daemons::datanode_config(index, 2);
    config.rack = format!("/rack{index}");
    let result = hadal_datanode::run(env.clone(), config).await;
    env.stop(1, &format!("{result:?}"));
}

/// With two racks, a new active checks the placement of every block.
#[test]
fn new_active_yields_while_it_scans_the_blocks() {
    let cluster = Cluster::start(1, &automatic());
    for index in 0..2 {
        let start = move |env: SimEnv| -> Task { Box::pin(datanode(env, index)) };
        let (name, address) = (datanode_name(index), datanode_address(index));
        cluster
            .world
            .add_node(&name, Role::Datanode, address, start);
    }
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
