//! Tests how long writers wait for silent and slow DataNodes, with production timers and the
//! settings from `hadal client-config`.

use super::{Scene, cluster, start};
use hadal_blockpool::ActorConfig;
use hadal_blocks::BlockConfig;
use hadal_client_core::{CreateOptions, DfsOutputStream};
use hadal_env::{Clock, Expect};
use hadal_proto::admin::{Request, Response};
use hadal_types::Role;
use sim::daemons::{datanode_address, datanode_name, namenode_address, namenode_name};
use sim::hadoop::{Client, Settings, Writer};
use sim::{Crash, Handle, Hang, NodeId, SimEnv, World, WorldConfig};
use std::time::Duration;

const LIMIT_MS: u64 = 15_000;
/// The limit if Hadoop's client itself talks to the silent node.
const CLIENT_LIMIT_MS: u64 = 30_000;
const RECORD: [u8; 1_000] = [1; 1_000];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Java,
    Native,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    Paused,
    CutOff,
    CanOnlySend,
    CanOnlyReceive,
}

impl Fault {
    const ALL: [Self; 5] = [
        Self::Killed,
        Self::Paused,
        Self::CutOff,
        Self::CanOnlySend,
        Self::CanOnlyReceive,
    ];

    fn apply(self, scene: &Scene, victim: NodeId) {
        let world = scene.env.world();
        let peers = datanodes(&world)
            .chain([scene.env.node()])
            .filter(|it| *it != victim);
        match self {
            Self::Killed => world.crash(victim, Crash::Process),
            Self::Paused => world.pause(victim),
            Self::CutOff => world.isolate(victim),
            Self::CanOnlySend => peers.for_each(|it| world.cut_one_way(it, victim)),
            Self::CanOnlyReceive => peers.for_each(|it| world.cut_one_way(victim, it)),
        }
    }
}

fn datanodes(world: &Handle) -> impl Iterator<Item = NodeId> {
    (0..).map_while(|index| world.node(&datanode_name(index)))
}

/// A file that either client is writing.
enum File<'a> {
    Java(Box<Writer<'a>>),
    Native(Box<DfsOutputStream<SimEnv>>),
}

impl<'a> File<'a> {
    async fn create(
        scene: &Scene,
        client: &'a mut Client,
        kind: Kind,
        path: &str,
        replication: u16,
    ) -> Self {
        if kind == Kind::Java {
            let file = client.create(path, replication, 1 << 20).await.unwrap();
            return Self::Java(Box::new(file.replacing_nodes()));
        }
        let options = CreateOptions {
            replication: Some(replication),
            ..Default::default()
        };
        Self::Native(Box::new(scene.dfs.create(path, &options).await.unwrap()))
    }

    async fn sync_record(&mut self) -> Result<(), String> {
        match self {
            Self::Java(file) => {
                file.write(&RECORD).await.unwrap();
                file.flush(true).await.map_err(|it| it.to_string())
            }
            Self::Native(file) => {
                file.write_all(&RECORD).await.unwrap();
                file.hsync().await.map_err(|it| it.to_string())
            }
        }
    }

    async fn close(self) {
        match self {
            Self::Java(file) => file.close().await.unwrap(),
            Self::Native(mut file) => file.close().await.unwrap(),
        }
    }

    fn nodes(&self, world: &Handle) -> Vec<NodeId> {
        let name_of = |ip: &str| {
            let index = (0..).find(|it| datanode_address(*it).ip().to_string() == ip);
            datanode_name(index.unwrap())
        };
        let names = match self {
            Self::Java(file) => file
                .pipeline()
                .iter()
                .map(|it| name_of(&it.id.ip_addr))
                .collect(),
            Self::Native(file) => file.pipeline_nodes(),
        };
        names.iter().map(|it| world.node(it).unwrap()).collect()
    }
}

fn java(scene: &Scene) -> Client {
    scene.java("alice").with_settings(Settings::generated())
}

/// Runs `test` with each client, on the file `/f`, which has three replicas and one record.
fn run(datanodes: usize, test: impl AsyncFn(&Scene, Kind, File<'_>) + Copy + 'static) {
    run_on_racks(datanodes, 1, test);
}

/// Like [`run`], with the DataNodes assigned to the racks in turn.
fn run_on_racks(
    datanodes: usize,
    racks: usize,
    test: impl AsyncFn(&Scene, Kind, File<'_>) + Copy + 'static,
) {
    let cluster = cluster(Default::default(), Default::default())
        .datanodes(datanodes)
        .tune_namenode(|config| config.blocks = BlockConfig::default())
        .tune_datanode(move |index, config| {
            if racks > 1 {
                config.rack = format!("/{}", index % racks);
            }
            config.actor = ActorConfig::default();
            config.stream_timeout_ms = 60_000;
            config.peer_check_interval_ms = 3_000;
        });
    for kind in [Kind::Java, Kind::Native] {
        let mut config = WorldConfig::new(1);
        // The connections of Hadoop's pipelines outlast the stream timeout.
        config.net.idle_timeout_ms = 120_000;
        let world = World::with_config(config);
        let scene = start(&world, &cluster);
        world.run_for(Duration::from_secs(30));
        world.block_on(scene.env.node(), async move {
            let mut client = java(&scene);
            let mut file = File::create(&scene, &mut client, kind, "/f", 3).await;
            file.sync_record().await.unwrap();
            test(&scene, kind, file).await;
        });
        assert_eq!(world.violation(), None);
    }
}

async fn in_time<T>(scene: &Scene, limit_ms: u64, work: impl Future<Output = T>) -> T {
    let started = scene.env.now();
    let output = work.await;
    let took_ms = scene.env.now().ms_since(started);
    assert!(took_ms < limit_ms, "waited too long: {took_ms} ms");
    output
}

fn limit_ms(kind: Kind, position: usize) -> u64 {
    match (kind, position) {
        (Kind::Java, 0) => CLIENT_LIMIT_MS,
        _ => LIMIT_MS,
    }
}

#[test]
fn writers_survive_the_loss_of_one_of_three_datanodes() {
    for fault in Fault::ALL {
        for position in 0..3 {
            run(3, async move |scene, kind, mut file| {
                println!("{kind:?}, {fault:?} at {position}");
                let (world, mut client) = (scene.env.world(), java(scene));
                let mut healthy = file.nodes(&world);
                fault.apply(scene, healthy.remove(position));
                in_time(scene, limit_ms(kind, position), file.sync_record())
                    .await
                    .unwrap();
                assert_eq!(file.nodes(&world), healthy);
                in_time(scene, LIMIT_MS, file.close()).await;

                let mut file = File::create(scene, &mut client, kind, "/new", 3).await;
                in_time(scene, limit_ms(kind, 0), file.sync_record())
                    .await
                    .unwrap();
                assert_eq!(file.nodes(&world).len(), 2);
            });
        }
    }
}

/// In both cases, the first node hears neither from the NameNode nor from the rest of the pipeline.
#[test]
fn first_node_without_a_namenode_is_dropped_only_if_it_cannot_hear_the_writer() {
    for hears_writer in [false, true] {
        run(5, async move |scene, kind, mut file| {
            if kind == Kind::Native {
                return;
            }
            let world = scene.env.world();
            let nodes = file.nodes(&world);
            let (first, others) = nodes.split_at(1);
            let namenodes = (0..).map_while(|index| world.node(&namenode_name(index)));
            namenodes.for_each(|it| world.cut_one_way(it, first[0]));
            match hears_writer {
                true => others.iter().for_each(|it| world.crash(*it, Crash::Power)),
                false => Fault::CanOnlySend.apply(scene, first[0]),
            }
            world.reset_connections(first[0], others[0]);
            world.sleep(Duration::from_secs(15)).await;
            file.sync_record().await.unwrap();
            let mut kept = file.nodes(&world);
            kept.retain(|it| nodes.contains(it));
            assert_eq!(kept, if hears_writer { first } else { others });
        });
    }
}

#[test]
fn close_and_append_go_around_a_silent_node_that_later_gets_its_replica() {
    for position in 0..3 {
        run(3, async move |scene, kind, file| {
            let world = scene.env.world();
            let nodes = file.nodes(&world);
            world.pause(nodes[position]);
            in_time(scene, limit_ms(kind, position), file.close()).await;
            let mut file = File::Native(Box::new(
                scene.dfs.append("/f", &Default::default()).await.unwrap(),
            ));
            in_time(scene, LIMIT_MS, file.sync_record()).await.unwrap();
            file.close().await;

            world.resume(nodes[position]);
            world.sleep(Duration::from_secs(120)).await;
            for other in nodes.iter().filter(|it| **it != nodes[position]) {
                world.crash(*other, Crash::Process);
            }
            assert_eq!(java(scene).read("/f", 0..2_000).await.unwrap(), [1; 2_000]);
        });
    }
}

#[test]
fn append_keeps_two_nodes_if_the_namenodes_hear_only_one() {
    run(3, async |scene, _, file| {
        let world = scene.env.world();
        let nodes = file.nodes(&world);
        file.close().await;
        world.sleep(Duration::from_secs(5)).await;
        for namenode in (0..).map_while(|index| world.node(&namenode_name(index))) {
            world.cut(namenode, nodes[0]);
            world.cut(namenode, nodes[1]);
        }
        world.sleep(Duration::from_secs(15)).await;
        // A DataNode reopens a replica only after asking the NameNode, so the cut has to end.
        let heal = async {
            world.sleep(Duration::from_secs(1)).await;
            world.heal();
        };
        let options = Default::default();
        let (file, ()) = futures_util::future::join(scene.dfs.append("/f", &options), heal).await;
        let mut file = File::Native(Box::new(file.unwrap()));
        in_time(scene, LIMIT_MS, file.sync_record()).await.unwrap();
        let pipeline = file.nodes(&world);
        assert_eq!((pipeline.len(), pipeline[0]), (2, nodes[2]));
    });
}

#[test]
fn two_silent_nodes_are_replaced_in_time() {
    for survivor in 0..3 {
        run(5, async move |scene, kind, mut file| {
            println!("{kind:?}, survivor at {survivor}");
            let world = scene.env.world();
            let mut silent = file.nodes(&world);
            let healthy = silent.remove(survivor);
            silent.iter().for_each(|it| world.isolate(*it));
            let limit_ms = match (kind, survivor) {
                (Kind::Java, 1) => CLIENT_LIMIT_MS + LIMIT_MS,
                (Kind::Java, 2) => 2 * CLIENT_LIMIT_MS,
                _ => LIMIT_MS,
            };
            in_time(scene, limit_ms, file.sync_record()).await.unwrap();
            let nodes = file.nodes(&world);
            assert!(nodes.len() == 3 && nodes.contains(&healthy), "{nodes:?}");
        });
    }
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "waited too long")]
fn planted_lack_of_probes_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::NeverProbe]);
    writers_survive_the_loss_of_one_of_three_datanodes();
}

/// The survivors of a pipeline may be on both sides of the cut, and so may their replacements.
#[test]
fn writers_move_to_one_side_when_two_racks_are_cut_apart() {
    // The outcome depends on where the cut falls between two probes or heartbeats.
    for phase_ms in [0, 1_000, 2_000] {
        run_on_racks(6, 2, async move |scene, kind, _| {
            println!("{kind:?}, cut after {phase_ms} ms");
            let world = scene.env.world();
            let mut clients = Vec::from_iter((0..8).map(|_| java(scene)));
            let mut files = Vec::new();
            for (index, client) in clients.iter_mut().enumerate() {
                let mut file = File::create(scene, client, kind, &format!("/f{index}"), 3).await;
                file.sync_record().await.unwrap();
                files.push(file);
            }
            world.sleep(Duration::from_millis(phase_ms)).await;
            let staying = Vec::from_iter(datanodes(&world).step_by(2));
            for node in datanodes(&world).skip(1).step_by(2) {
                staying.iter().for_each(|it| world.cut(node, *it));
            }
            let syncs = futures_util::future::try_join_all(files.iter_mut().map(File::sync_record));
            in_time(scene, LIMIT_MS, syncs).await.unwrap();
            for file in &files {
                let nodes = file.nodes(&world);
                assert!(nodes.len() > 1, "{nodes:?}");
                assert!(nodes.iter().all(|it| staying.contains(it)), "{nodes:?}");
            }
        });
    }
}

#[test]
fn silent_replacement_is_skipped() {
    run(4, async |scene, _, mut file| {
        let world = scene.env.world();
        let nodes = file.nodes(&world);
        let spare = datanodes(&world).find(|it| !nodes.contains(it)).unwrap();
        world.pause(nodes[2]);
        world.at(Duration::from_secs(5), move |world| world.pause(spare));
        in_time(scene, LIMIT_MS, file.sync_record()).await.unwrap();
        assert_eq!(file.nodes(&world), nodes[..2]);
    });
}

#[test]
fn writer_fails_rather_than_continue_on_one_node() {
    run(3, async |scene, _, mut file| {
        for node in &file.nodes(&scene.env.world())[1..] {
            Fault::Killed.apply(scene, *node);
        }
        let error = file.sync_record().await.unwrap_err();
        assert!(error.contains("failed to replace"), "{error}");
    });
}

#[test]
fn writer_that_is_down_to_one_node_takes_back_a_dropped_one() {
    run(3, async |scene, _, mut file| {
        let world = scene.env.world();
        for node in file.nodes(&world).split_off(1) {
            world.pause(node);
            world.at(Duration::from_secs(40), move |world| world.resume(node));
        }
        file.sync_record().await.unwrap();
        world.pause(file.nodes(&world)[1]);
        in_time(scene, LIMIT_MS, file.sync_record()).await.unwrap();
        assert_eq!(file.nodes(&world).len(), 2);
    });
}

#[test]
fn new_block_with_a_single_replica_is_counted() {
    run(1, async |scene, _, _| {
        let (expect, request) = (Expect::role(Role::Namenode), Request::NamenodeStats);
        let response = scene
            .dfs
            .admin(namenode_address(0), &expect, &request)
            .await;
        let Ok(Response::NamenodeStats { stats }) = response else {
            panic!("expected statistics, got {response:?}");
        };
        assert!(stats.single_replica_pipelines > 0);
    });
}

#[test]
fn hiccups_evict_no_node() {
    run(4, async |scene, _, mut file| {
        let world = scene.env.world();
        let nodes = file.nodes(&world);
        for node in nodes.clone() {
            for fault in [Fault::Paused, Fault::CutOff].repeat(3) {
                fault.apply(scene, node);
                world.at(Duration::from_secs(2), move |world| {
                    world.resume(node);
                    world.heal();
                });
                file.sync_record().await.unwrap();
                assert_eq!(file.nodes(&world), nodes);
            }
        }
    });
}

/// Delays a disk's writes for longer than Hadoop's client waits for a silent pipeline. Hang
/// detection is off, so this stands for a long queue on a working disk.
fn delay_disk(world: &Handle, node: NodeId) {
    world.disk_of(node).hang("/", Hang::Writes);
    world.at(Duration::from_secs(28), move |world| {
        world.disk_of(node).end_hangs()
    });
}

#[test]
fn slow_syncs_evict_no_node() {
    for replication in [3, 1] {
        run(4, async move |scene, kind, _| {
            let (world, mut client) = (scene.env.world(), java(scene));
            let mut file = File::create(scene, &mut client, kind, "/g", replication).await;
            file.sync_record().await.unwrap();
            let nodes = file.nodes(&world);
            for node in &nodes {
                delay_disk(&world, *node);
                file.sync_record().await.unwrap();
                assert_eq!(file.nodes(&world), nodes, "a slow node was evicted");
            }
        });
    }
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "a slow node was evicted")]
fn planted_eviction_of_slow_nodes_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::SlowIsSilent]);
    slow_syncs_evict_no_node();
}

#[test]
fn slow_transfer_or_setup_evicts_no_node() {
    for slow in [0, 2] {
        run(4, async move |scene, _, mut file| {
            let world = scene.env.world();
            let mut nodes = file.nodes(&world);
            let spare = datanodes(&world).find(|it| !nodes.contains(it)).unwrap();
            Fault::Killed.apply(scene, std::mem::replace(&mut nodes[2], spare));
            delay_disk(&world, nodes[slow]);
            file.sync_record().await.unwrap();
            assert_eq!(file.nodes(&world), nodes);
        });
    }
}
