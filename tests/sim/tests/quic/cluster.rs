//! Runs the real daemons and the real client over QUIC, in a small cluster on an unreliable
//! network.

use super::paths::{identity, unreliable_network};
use hadal_client_core::{CreateOptions, DistributedFileSystem};
use hadal_env::{Clock, Net, Runtime};
use hadal_quic::{ClusterCa, Identity, TransportOptions, Validity};
use hadal_types::Role;
use sim::daemons::{self, SUPERUSER, await_datanodes};
use sim::quic::Datagrams;
use sim::{ClusterBuilder, Crash, SimEnv, World};
use std::net::SocketAddr;
use std::rc::Rc;

const DATANODES: usize = 4;

/// Describes a cluster whose daemons listen on `net`, with certificates from `issue`.
pub(super) fn over_quic(
    net: &Datagrams,
    issue: impl Fn(Role, &str) -> Identity + 'static,
) -> ClusterBuilder {
    let net = net.clone();
    let bind = Rc::new(move |env: SimEnv, role, name: &str| {
        let (address, options) = (env.net().local_addr(), TransportOptions::default());
        let bound = net.env(&env, address, &issue(role, name), &options, true);
        bound.expect("failed to bind the endpoint")
    });
    let (bind_namenode, bind_datanode) = (Rc::clone(&bind), Rc::clone(&bind));
    ClusterBuilder::default()
        .journalnode_process(move |env, _, config| {
            let env = bind(env, Role::Journalnode, &config.name);
            daemons::journalnode(env, config)
        })
        .namenode_process(move |env, index, config| {
            let env = bind_namenode(env, Role::Namenode, &config.name);
            daemons::namenode(env, index, config, Default::default())
        })
        .datanode_process(move |env, _, config| {
            let env = bind_datanode(env, Role::Datanode, &config.name);
            daemons::datanode(env, config, Default::default())
        })
}

/// Writes a file while a DataNode and the NameNode are killed and restarted, one after the other.
/// Once the file is closed, it must read back byte for byte.
#[test]
fn file_survives_daemon_restarts_over_quic() {
    let world = World::new(23);
    let net = Datagrams::new(&world);
    let (ca, _) = ClusterCa::generate("simulated", Validity::days(30)).expect("a CA");
    let node_identity = identity(&ca, Role::Client, SUPERUSER);
    let cluster = over_quic(&net, move |role, name| identity(&ca, role, name));
    let nodes = cluster.datanodes(DATANODES).start(&world);
    let (nn, datanodes, client) = (nodes.namenodes[0], nodes.datanodes, nodes.admin);
    let addr = SocketAddr::from(([10, 0, 3, 1], 40_000));
    let options = TransportOptions::default();
    let env = net
        .env(&world.env_of(client), addr, &node_identity, &options, false)
        .expect("failed to bind the endpoint");
    let mut options = daemons::client_options([0]);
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
