//! Tests a cluster that is configured with host names and wildcards, under load from both kinds of
//! clients.

use hadal_client_core::{ClientOptions, CreateOptions};
use hadal_env::{Address, Expect, Net, Runtime, pause};
use hadal_proto::admin::{DatanodeState, Request, Response};
use hadal_types::Role;
use sim::daemons::{self, Dfs, await_datanodes, datanode_address, namenode_address, namenode_name};
use sim::{ClusterBuilder, Crash, NodeId, SimEnv, World, hadoop};
use std::cell::{Cell, RefCell};
use std::error::Error;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use test_support::effort;

const JOURNALNODES: usize = 3;
const NAMENODES: usize = 2;
const DATANODES: usize = 4;
const BLOCK_BYTES: u64 = 64 << 10;
/// How long DNS keeps returning a node's previous address.
const DNS_LAG: Duration = Duration::from_secs(3);

/// Replaces the host of `address` with a node's ID, which doubles as its host name.
fn named(id: &str, address: &Address) -> Address {
    format!("{id}:{}", address.port()).parse().unwrap()
}

fn namenode_by_name(index: usize) -> Address {
    named(&namenode_name(index), &namenode_address(index).into())
}

/// Half of the DataNodes listen on a wildcard. Every other address is a host name.
fn builder() -> ClusterBuilder {
    ClusterBuilder::default()
        .journalnodes(JOURNALNODES)
        .tune_journalnode(|config| {
            for (name, address) in &mut config.peers {
                *address = named(name, address);
            }
        })
        .namenodes(NAMENODES)
        .tune_namenode(|config| {
            for peer in &mut config.journalnodes {
                peer.address = named(&peer.name, &peer.address);
            }
            for peer in &mut config.peers {
                peer.address = named(&peer.name, &peer.address);
            }
        })
        .datanodes(DATANODES)
        .tune_datanode(|index, config| {
            config.address = match index % 2 {
                0 => ([0, 0, 0, 0], config.address.port()).into(),
                _ => named(&config.name, &config.address),
            };
            for peer in &mut config.namenodes {
                peer.address = named(&peer.name, &peer.address);
            }
        })
}

/// The progress of a client that runs until its first error.
#[derive(Default)]
struct Load {
    rounds: Cell<u64>,
    error: RefCell<Option<String>>,
}

fn content(round: u64) -> Vec<u8> {
    vec![round as u8; 20_000]
}

/// Writes and reads small files, and appends to one file that stays open throughout.
async fn hadal_load(env: &SimEnv, dfs: &Dfs, load: &Load) -> Result<(), Box<dyn Error>> {
    let options = CreateOptions::default();
    let mut log = dfs.create("/log", &options).await?;
    for round in 0.. {
        let mut file = dfs.create(&format!("/hadal-{round}"), &options).await?;
        file.write_all(&content(round)).await?;
        file.close().await?;
        log.write_all(&content(round)).await?;
        log.hflush().await?;
        pause(env, 1_000).await;
        let older = round / 2;
        let mut file = dfs.open(&format!("/hadal-{older}")).await?;
        assert!(file.read_to_end().await? == content(older));
        load.rounds.set(round + 1);
    }
    Ok(())
}

async fn hadoop_load(env: &SimEnv, load: &Load) -> Result<(), Box<dyn Error>> {
    let namenodes = (0..NAMENODES).map(namenode_by_name).collect();
    let mut java = hadoop::Client::new(env, "ann", namenodes);
    for round in 0.. {
        let path = format!("/hadoop-{round}");
        let mut file = java.create(&path, 3, BLOCK_BYTES).await?;
        file.write(&content(round)).await?;
        file.close().await?;
        pause(env, 1_000).await;
        let older = round / 2;
        let read = java.read(&format!("/hadoop-{older}"), 0..20_000).await?;
        assert!(read == content(older));
        load.rounds.set(round + 1);
    }
    Ok(())
}

struct Cluster {
    world: World,
    /// All daemons, with the addresses that they started with.
    nodes: Vec<(NodeId, SocketAddr)>,
    client: NodeId,
    dfs: Dfs,
    loads: [Rc<Load>; 2],
}

impl Cluster {
    /// Starts all daemons and a client before any name resolves, and then starts the load.
    fn start(seed: u64) -> Self {
        let world = World::new(seed);
        let started = builder().start(&world);
        let nodes = [started.journalnodes, started.namenodes, started.datanodes].concat();
        let with_address = |node| (node, world.env_of(node).net().local_addr());
        let nodes: Vec<_> = nodes.into_iter().map(with_address).collect();
        for (node, address) in nodes.clone() {
            world.at(DNS_LAG, move |world| {
                world.set_dns_record(&world.name(node), &[address.ip()]);
            });
        }
        let client = started.admin;
        let env = world.env_of(client);
        let namenodes = (0..NAMENODES).map(|nn| (namenode_name(nn), namenode_by_name(nn)));
        let dfs = daemons::connect(&env, ClientOptions::new(namenodes));
        world.block_on(client, {
            let (env, dfs) = (env.clone(), dfs.clone());
            async move {
                let opened = dfs.set_permission("/", 0o777).await;
                opened.expect("the first call should wait for DNS and the cluster");
                await_datanodes(&env, &dfs, DATANODES).await;
            }
        });
        let loads: [Rc<Load>; 2] = Default::default();
        for (index, load) in loads.iter().enumerate() {
            let (env, dfs, load) = (env.clone(), dfs.clone(), Rc::clone(load));
            world.spawn_on(client, "load", async move {
                let result = match index {
                    0 => hadal_load(&env, &dfs, &load).await,
                    _ => hadoop_load(&env, &load).await,
                };
                *load.error.borrow_mut() = result.err().map(|error| error.to_string());
            });
        }
        let cluster = Self {
            world,
            nodes,
            client,
            dfs,
            loads,
        };
        cluster.assert_serves("startup");
        cluster
    }

    /// Gives the cluster time to stabilize, and asserts that both clients make progress without any
    /// error.
    #[track_caller]
    fn assert_serves(&self, event: &str) {
        let context = format!("seed {}, after {event}", self.world.seed());
        self.world.run_for(Duration::from_secs(15));
        for load in &self.loads {
            let target = load.rounds.get() + 2;
            let is_done = || load.rounds.get() >= target;
            let progressed = self.world.run_until(Duration::from_secs(120), is_done);
            assert_eq!(self.world.violation(), None, "{context}");
            assert_eq!(*load.error.borrow(), None, "{context}");
            assert!(progressed, "{context}: a client is stuck");
        }
    }

    /// Returns the addresses of the DataNodes that a NameNode considers live.
    fn live_datanodes(&self, nn: usize) -> Vec<SocketAddr> {
        let dfs = self.dfs.clone();
        let report = self.world.block_on(self.client, async move {
            let expect = Expect::node(Role::Namenode, namenode_name(nn));
            let request = Request::DatanodeReport;
            dfs.admin(namenode_by_name(nn), &expect, &request).await
        });
        let Ok(Response::Datanodes { mut nodes, .. }) = report else {
            panic!("expected a DataNode report, got {report:?}");
        };
        nodes.retain(|node| node.state == DatanodeState::Live);
        nodes.sort_by_key(|node| node.address);
        nodes.iter().map(|node| node.address).collect()
    }
}

fn moved(address: SocketAddr) -> SocketAddr {
    let SocketAddr::V4(v4) = address else {
        panic!("simulated nodes have IPv4 addresses");
    };
    let [_, _, net, host] = v4.ip().octets();
    ([10, 1, net, host], v4.port()).into()
}

#[test]
fn every_node_restarts_with_a_new_ip_address_and_no_call_fails() {
    for seed in 0..effort::count(1, 3) {
        let cluster = Cluster::start(seed);
        let world = &cluster.world;
        for &(node, address) in &cluster.nodes {
            let (name, address) = (world.name(node), moved(address));
            world.crash(node, Crash::Process);
            world.move_endpoint(node, 0, address);
            world.run_for(Duration::from_secs(1));
            world.restart(node);
            world.run_for(DNS_LAG);
            world.set_dns_record(&name, &[address.ip()]);
            cluster.assert_serves(&format!("{name} moved"));
        }
        let expected = Vec::from_iter((0..DATANODES).map(datanode_address).map(moved));
        for nn in 0..NAMENODES {
            assert_eq!(cluster.live_datanodes(nn), expected, "seed {seed}");
        }
    }
}

#[test]
fn last_known_addresses_are_used_while_dns_hangs() {
    let cluster = Cluster::start(3);
    let world = &cluster.world;
    // The client can only fall back on addresses that it has looked up before.
    let before = [0, 1].map(|nn| cluster.live_datanodes(nn));
    world.hang_dns();
    for nn in 0..NAMENODES {
        let namenode = world.node(&namenode_name(nn)).expect("the NameNode exists");
        let others = cluster.nodes.iter().map(|(node, _)| *node);
        for other in others.chain([cluster.client]).filter(|it| *it != namenode) {
            world.reset_connections(namenode, other);
        }
    }
    cluster.assert_serves("connections were reset while DNS hung");
    assert_eq!([0, 1].map(|nn| cluster.live_datanodes(nn)), before);
    world.resume_dns();
    cluster.assert_serves("DNS recovered");
}

#[test]
fn dead_address_of_a_name_does_not_delay_a_call() {
    let cluster = Cluster::start(4);
    let world = &cluster.world;
    let addresses = [[10, 9, 9, 9].into(), namenode_address(0).ip()];
    world.set_dns_record("alias", &addresses);
    let (dfs, before) = (cluster.dfs.clone(), world.now());
    let status = world.block_on(cluster.client, async move {
        let alias = named("alias", &namenode_by_name(0));
        let expect = Expect::node(Role::Namenode, namenode_name(0));
        dfs.admin(alias, &expect, &Request::GetStatus).await
    });
    status.expect("the second address should be tried");
    assert!(world.now() - before < Duration::from_secs(1));
}
