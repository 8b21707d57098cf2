//! Tests pipelines in which a DataNode has a hung disk or is isolated. The Java client must be told
//! within seconds which node has failed.

use super::{cluster, run_on};
use hadal_env::Clock;
use hadal_hadoop::hdfs::DatanodeInfoProto;
use sim::daemons::{datanode_address, datanode_name};
use sim::{Handle, Hang, NodeId};

const DATANODES: usize = 3;

fn node_of(world: &Handle, info: &DatanodeInfoProto) -> NodeId {
    let has_address = |index: &usize| datanode_address(*index).ip().to_string() == info.id.ip_addr;
    let index = (0..DATANODES).find(has_address).unwrap();
    world.node(&datanode_name(index)).unwrap()
}

/// Applies `fault` to each node in a pipeline in turn. `fault` is called with the victim and the
/// other nodes.
fn only_the_victim_is_dropped(fault: fn(&Handle, NodeId, &[NodeId])) {
    let cluster = cluster(Default::default(), Default::default()).datanodes(DATANODES);
    let cluster = cluster.tune_datanode(|_, config| {
        config.stream_timeout_ms = 60_000;
        config.disk_timeout_ms = 5_000;
        config.peer_check_interval_ms = 3_000;
    });
    for position in 0..DATANODES {
        run_on(&cluster, async move |scene| {
            let (env, world) = (&scene.env, scene.env.world());
            let nodes = |pipeline: &[DatanodeInfoProto]| -> Vec<NodeId> {
                pipeline.iter().map(|info| node_of(&world, info)).collect()
            };
            let mut client = scene.java("alice");
            let mut file = client.create("/f", 3, 1 << 20).await.unwrap();
            file.write(&[1; 5_000]).await.unwrap();
            file.flush(true).await.unwrap();
            let mut others = nodes(file.pipeline());
            let victim = others.remove(position);
            fault(&world, victim, &others);

            let started = env.now();
            file.write(&[1; 5_000]).await.unwrap();
            file.flush(true).await.unwrap();
            let took_ms = env.now().ms_since(started);
            assert!(took_ms < 15_000, "position {position}: {took_ms} ms");
            assert_eq!(nodes(file.pipeline()), others);
            file.close().await.unwrap();
            assert_eq!(client.read("/f", 0..10_000).await.unwrap(), [1; 10_000]);
        });
    }
}

#[test]
fn java_writer_drops_the_node_with_a_hung_disk() {
    only_the_victim_is_dropped(|world, victim, _| world.disk_of(victim).hang("/", Hang::Writes));
}

#[test]
fn java_writer_drops_the_isolated_node() {
    only_the_victim_is_dropped(|world, victim, others| {
        others.iter().for_each(|other| world.cut(victim, *other));
    });
}
