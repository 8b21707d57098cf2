//! Hadoop's `RequestHedgingProxyProvider` sends a copy of a call to every NameNode.

use super::rpc::path;
use super::{Scene, exception_class};
use hadal_hadoop::client::{FileResponseProto, FlagProto};
use hadal_hadoop::exception;
use sim::daemons::{self, namenode_address};
use sim::hadoop::{CLIENT_PROTOCOL, Connection, Error};
use sim::{ClusterBuilder, Crash, World};
use std::time::Duration;

/// Makes the first call of the client `process`.
async fn call(
    connection: &mut Connection,
    process: u128,
    method: &str,
    src: &str,
) -> Result<bool, Error> {
    connection
        .send_call((process, 0), CLIENT_PROTOCOL, method, &path(src))
        .await?;
    Ok(connection.response::<FlagProto>().await?.result)
}

/// Returns the indices of the active and the standby NameNode.
async fn roles(scene: &Scene) -> (usize, usize) {
    let mut java = scene.java("ann");
    let found: Result<FileResponseProto, _> = java.call("getFileInfo", &path("/")).await;
    if found.is_ok() { (0, 1) } else { (1, 0) }
}

#[test]
fn delayed_copy_does_not_run_after_a_flood_and_a_failover() {
    let cluster = ClusterBuilder::default()
        .journalnodes(3)
        .namenodes(2)
        .tune_namenode(|config| {
            config.namesystem.retry_cache_max = 8;
            // This leaves room for the eviction marks of only a few clients.
            config.namesystem.memory.retry_cache = 10_000;
        });
    for seed in 0..3 {
        let world = World::new(seed);
        let nodes = cluster.start(&world);
        world.run_for(Duration::from_secs(30));
        let env = world.env_of(nodes.admin);
        let dfs = daemons::connect(&env, daemons::client_options([0, 1]));
        world.block_on(nodes.admin, async move {
            let scene = Scene { env, dfs };
            scene.dfs.set_permission("/", 0o777).await.unwrap();
            let (active, standby) = roles(&scene).await;
            let mut fast = scene.connect_as(namenode_address(active), "ann").await;
            let mut slow = scene.connect_as(namenode_address(standby), "ann").await;
            scene.dfs.mkdirs("/d", 0o777, false).await.unwrap();
            assert!(call(&mut fast, 1, "delete", "/d").await.unwrap());
            scene.dfs.mkdirs("/d", 0o777, false).await.unwrap();
            for process in 100..200 {
                let src = format!("/{process}");
                assert!(call(&mut fast, process, "mkdirs", &src).await.unwrap());
            }

            let world = scene.env.world();
            world.crash(nodes.namenodes[active], Crash::Process);
            // By then, a new connection cannot have been opened before the failover.
            world.sleep(Duration::from_secs(120)).await;
            let copy = call(&mut slow, 1, "delete", "/d").await;
            let error = copy.expect_err("the call ran twice").to_string();
            assert!(error.contains("may already have run"), "{error}");
            let last_response = slow.response::<FlagProto>().await;
            assert_eq!(exception_class(last_response), exception::RETRIABLE);
            assert_eq!(slow.read_to_end().await.unwrap(), "");

            let mut later = scene.connect_as(namenode_address(standby), "ann").await;
            let existed = call(&mut later, 2, "delete", "/d").await.unwrap();
            assert!(existed, "the rejected copy deleted the directory");
        });
        assert_eq!(world.violation(), None);
    }
}
