//! Runs the real daemons and the real client over QUIC, in a small cluster on an unreliable
//! network.

use super::paths::{identity, unreliable_network};
use hadal_client::{ClientOptions, CreateOptions, DistributedFileSystem};
use hadal_env::Clock;
use hadal_quic::{ClusterCa, Identity, TransportOptions, Validity};
use hadal_types::Role;
use sim::daemons::{
    SUPERUSER, await_datanodes, datanode_address, datanode_name, journalnode_address,
    journalnode_name, namenode_address, namenode_name, only_namenode,
    run_datanode_with_single_namenode, run_single_journalnode,
};
use sim::quic::{Datagrams, QuicEnv};
use sim::{Crash, NodeId, SimEnv, World};
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;

const DATANODES: usize = 4;

/// Adds a daemon that listens for QUIC connections with the given identity.
pub(crate) fn add<F: Future<Output = ()> + 'static>(
    world: &World,
    net: &Datagrams,
    node_identity: Identity,
    addr: SocketAddr,
    run: impl Fn(QuicEnv) -> F + 'static,
) -> NodeId {
    let (net, holder) = (net.clone(), node_identity.principal().clone());
    world.add_node(&holder.name, holder.role, addr, move |env: SimEnv| {
        let options = TransportOptions::default();
        let env = net
            .env(&env, addr, &node_identity, &options, true)
            .expect("failed to bind the endpoint");
        Box::pin(run(env))
    })
}

/// Writes a file while a DataNode and the NameNode are killed and restarted, one after the other.
/// Once the file is closed, it must read back byte for byte.
#[test]
fn file_survives_daemon_restarts_over_quic() {
    let world = World::new(23);
    let net = Datagrams::new(&world);
    let (ca, _) = ClusterCa::generate("simulated", Validity::days(30)).expect("a CA");
    let node_identity = identity(&ca, Role::Journalnode, &journalnode_name(0));
    add(
        &world,
        &net,
        node_identity,
        journalnode_address(0),
        run_single_journalnode,
    );
    let node_identity = identity(&ca, Role::Namenode, &namenode_name(0));
    let nn = add(&world, &net, node_identity, namenode_address(0), |env| {
        only_namenode(env, 64 << 10)
    });
    let datanodes: Vec<NodeId> = (0..DATANODES)
        .map(|index| {
            let node_identity = identity(&ca, Role::Datanode, &datanode_name(index));
            add(
                &world,
                &net,
                node_identity,
                datanode_address(index),
                move |env| run_datanode_with_single_namenode(env, index),
            )
        })
        .collect();
    let client = world.add_client(SUPERUSER);
    let node_identity = identity(&ca, Role::Client, SUPERUSER);
    let addr = SocketAddr::from(([10, 0, 3, 1], 40_000));
    let options = TransportOptions::default();
    let env = net
        .env(&world.env_of(client), addr, &node_identity, &options, false)
        .expect("failed to bind the endpoint");
    let mut options = ClientOptions::new([(namenode_name(0), namenode_address(0))]);
    options.packet_bytes = 8 << 10;
    let (dfs, background) = DistributedFileSystem::new(env.clone(), options);
    world.spawn_on(client, "background", background.run());
    net.set_faults(unreliable_network());
    let handle = world.handle();
    let content: Rc<Vec<u8>> = Rc::new((0..300_000u32).map(|at| (at ^ (at >> 7)) as u8).collect());
    world.block_on(client, async move {
        let create_options = CreateOptions {
            replication: Some(3),
            ..CreateOptions::default()
        };
        let wait = |ms| env.sleep_until(env.now().after_ms(ms));
        await_datanodes(&env, &dfs, DATANODES).await;
        let mut file = dfs
            .create("/f", &create_options)
            .await
            .expect("create the file");
        for (n, part) in content.chunks(30_000).enumerate() {
            file.write_all(part).await.expect("write the file");
            if n == 3 {
                file.hflush().await.expect("flush the file");
                handle.crash(datanodes[0], Crash::Process);
            }
            if n == 6 {
                handle.restart(datanodes[0]);
                handle.crash(nn, Crash::Process);
                wait(200).await;
                handle.restart(nn);
            }
        }
        file.close().await.expect("close the file");
        let mut file = dfs.open("/f").await.expect("failed to open the file");
        let read = file.read_to_end().await.expect("failed to read the file");
        assert!(
            read == *content,
            "contents differ: read {} bytes, wrote {}",
            read.len(),
            content.len()
        );
    });
    let counters = net.counters();
    assert!(
        counters.lost > 50 && counters.reordered > 50,
        "{counters:?}"
    );
}
