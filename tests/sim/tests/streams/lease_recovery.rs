//! Tests how long lease recovery waits, and how many copies it leaves.

use super::*;
use hadal_datanode::DatanodeConfig;
use hadal_env::Expect;
use hadal_proto::admin::{Absence, AwaitedHolder, Request, Response};
use hadal_proto::nodes::NodeAction;
use sim::daemons::ConfigFile;
use std::cell::Cell;

const DEAD_INTERVAL_MS: u64 = 120_000;
const DIRS: [&str; 2] = ["/a", "/b"];

/// Starts three DataNodes with two volumes each. dn1 leaves out the one that the cell names.
fn start() -> (Cluster, Rc<Cell<Option<&'static str>>>) {
    start_from(1)
}

fn start_from(seed: u64) -> (Cluster, Rc<Cell<Option<&'static str>>>) {
    let removed = Rc::new(Cell::new(None));
    let shared = Rc::clone(&removed);
    let builder = builder(3)
        .tune_namenode(|config| config.blocks.dead_interval_ms = DEAD_INTERVAL_MS)
        .datanode_process(move |env, index, config| {
            let removed = Rc::clone(&shared);
            let read = move || {
                let used = DIRS
                    .into_iter()
                    .filter(|it| index > 0 || removed.get() != Some(*it));
                vec![DatanodeConfig {
                    dirs: used.map(Into::into).collect(),
                    shards: 1,
                    ..config.clone()
                }]
            };
            Box::pin(async move {
                let (first, _) = hadal_datanode::federated_shards(read());
                let run = first.with_host(ConfigFile(read)).run(env, None, None);
                run.await.unwrap();
            })
        });
    (Cluster::start_with(seed, &builder), removed)
}

/// Leaves `/f` open with synced `data`. The writer renews no lease, but keeps its pipeline.
async fn abandon(scene: &Scene, replication: u16, data: &[u8]) -> DfsOutputStream<SimEnv> {
    let mut file = scene.create("/f", Some(replication)).await;
    file.write_all(data).await.expect("write the file");
    file.hsync().await.expect("sync the file");
    file
}

fn restart_all(scene: &Scene, nodes: &[NodeId], crash: Crash) {
    for node in nodes {
        scene.env.world().crash(*node, crash);
        scene.env.world().restart(*node);
    }
}

/// Asks for the recovery once, and returns whether `/f` is closed within `ms`.
async fn closes_within(scene: &Scene, ms: u64) -> bool {
    let deadline = scene.env.now().after_ms(ms);
    scene
        .dfs
        .recover_lease("/f")
        .await
        .expect("recover the lease");
    while scene.env.now() < deadline {
        if !scene
            .dfs
            .file_status("/f")
            .await
            .unwrap()
            .under_construction
        {
            return true;
        }
        scene.wait(100).await;
    }
    false
}

async fn admin_call(scene: &Scene, request: Request) -> Result<Response, ClientError> {
    let expect = Expect::node(Role::Namenode, namenode_name(0));
    scene
        .dfs
        .admin(namenode_address(0), &expect, &request)
        .await
}

async fn awaited_holders(scene: &Scene) -> Vec<AwaitedHolder> {
    match admin_call(scene, Request::NamenodeStats).await {
        Ok(Response::NamenodeStats { stats }) => stats.awaited,
        other => panic!("{other:?}"),
    }
}

/// Checks that each DataNode alone can serve `/f`.
async fn assert_three_copies(scene: &Scene, data: &[u8]) {
    assert_eq!(scene.last_block("/f").await.1.len(), 3);
    let world = scene.env.world();
    for survivor in scene.datanodes.iter() {
        let others = || scene.datanodes.iter().filter(|it| *it != survivor);
        others().for_each(|it| world.pause(*it));
        assert!(scene.read("/f").await == data);
        others().for_each(|it| world.resume(*it));
    }
}

/// Returns the directory in which dn1 has the only large replica.
fn used_dir(scene: &Scene) -> &'static str {
    let files = scene.env.world().disk_of(scene.datanodes[0]).files();
    let is_replica = |path: &std::path::Path| path.to_string_lossy().contains("/blk_");
    let (path, _) = files
        .iter()
        .find(|it| is_replica(&it.0))
        .expect("dn1 has a replica");
    DIRS.into_iter().find(|it| path.starts_with(it)).unwrap()
}

async fn reconfigure_dn1(scene: &Scene) {
    let expect = Expect::node(Role::Datanode, datanode_name(0));
    let request = Request::StartReconfiguration;
    scene
        .dfs
        .admin(datanode_address(0), &expect, &request)
        .await
        .unwrap();
    scene.wait(3_000).await;
}

#[test]
fn shorter_replicas_are_extended_even_while_their_datanodes_come_up() {
    for synced in [100, 2 * CHUNK, 20_000] {
        start().0.run(move |scene| async move {
            let (world, data) = (scene.env.world(), content(synced + 5_000, 1));
            let mut file = abandon(&scene, 3, &data[..synced as usize]).await;
            world.pause(scene.pipeline_node("/f", 1).await);
            file.write_all(&data[synced as usize..]).await.unwrap();
            let deadline = scene.env.now().after_ms(500);
            assert!(
                hadal_env::until(&scene.env, deadline, file.hflush())
                    .await
                    .is_none()
            );
            drop(file);
            restart_all(&scene, &scene.datanodes, Crash::Process);
            assert!(closes_within(&scene, 8_000).await);
            assert_three_copies(&scene, &data).await;
        });
    }
}

#[test]
fn restarted_replica_suffices_unless_its_host_lost_power() {
    for crash in [Crash::Process, Crash::Power] {
        start().0.run(move |scene| async move {
            let data = content(20_000, 1);
            drop(abandon(&scene, 3, &data).await);
            scene.kill(scene.datanodes[2]).await;
            restart_all(&scene, &scene.datanodes[..2], crash);
            assert_eq!(closes_within(&scene, 30_000).await, crash == Crash::Process);
            scene.env.world().restart(scene.datanodes[2]);
            assert!(closes_within(&scene, 8_000).await);
            // If it was left out, the last replica has no free DataNode to be replaced on.
            scene.wait(20_000).await;
            assert_three_copies(&scene, &data).await;
        });
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Ending {
    TimePasses,
    DiskReturns,
    OperatorGivesUp,
}

#[test]
fn removed_disk_is_awaited_like_a_silent_datanode() {
    for ending in [
        Ending::TimePasses,
        Ending::DiskReturns,
        Ending::OperatorGivesUp,
    ] {
        for forgets in ["nobody", "dn1", "nn1"] {
            let (cluster, removed) = start();
            cluster.run(move |scene| async move {
                let (data, case) = (content(20_000, 1), (ending, forgets));
                drop(abandon(&scene, 3, &data).await);
                restart_all(&scene, &scene.datanodes[1..], Crash::Power);
                removed.set(Some(used_dir(&scene)));
                reconfigure_dn1(&scene).await;
                let restarted = Vec::from_iter(scene.env.world().node(forgets));
                restart_all(&scene, &restarted, Crash::Process);
                scene.wait(40_000).await;
                assert!(!closes_within(&scene, 20_000).await, "{case:?}");
                let awaited = awaited_holders(&scene).await;
                let is_named = |it: &AwaitedHolder| {
                    it.datanode == "dn1" && matches!(it.absence, Absence::LostDisk { .. })
                };
                assert!(
                    matches!(&awaited[..], [it] if is_named(it)),
                    "{case:?}: {awaited:?}"
                );
                let decommission = |force| Request::ChangeNodes {
                    names: vec!["dn1".into()],
                    action: NodeAction::Decommission { force },
                    dry_run: false,
                };
                match ending {
                    Ending::TimePasses => scene.wait(DEAD_INTERVAL_MS - 15_000).await,
                    Ending::DiskReturns => {
                        removed.set(None);
                        reconfigure_dn1(&scene).await;
                    }
                    Ending::OperatorGivesUp => {
                        let refused = admin_call(&scene, decommission(false)).await.unwrap_err();
                        assert!(refused.to_string().contains("/f needs it"), "{refused}");
                        admin_call(&scene, decommission(true)).await.unwrap();
                    }
                }
                assert!(closes_within(&scene, 8_000).await, "{case:?}");
                assert!(scene.read("/f").await == data);
                assert_eq!(awaited_holders(&scene).await, []);
            });
        }
    }
}

/// All DataNodes lose power before dn1 has reported its replica, and dn1 returns without that disk.
/// Returns for how many of several seeds the file closes without the disk.
fn closes_without_unreported_disk(forgets: &'static str) -> usize {
    let closed = Rc::new(Cell::new(0));
    // The pipeline names one of dn1's two volumes at random, which may be the right one by luck.
    for seed in 1..=6 {
        let ((cluster, removed), closed) = (start_from(seed), Rc::clone(&closed));
        cluster.run(move |scene| async move {
            let (world, data) = (scene.env.world(), content(20_000, 1));
            world.cut(scene.datanodes[0], world.node("nn1").unwrap());
            drop(abandon(&scene, 3, &data).await);
            removed.set(Some(used_dir(&scene)));
            restart_all(&scene, &scene.datanodes, Crash::Power);
            if forgets == "nn1" {
                restart_all(&scene, &[world.node("nn1").unwrap()], Crash::Power);
            }
            world.heal();
            scene.wait(10_000).await;
            if forgets == "dn1" {
                restart_all(&scene, &scene.datanodes[..1], Crash::Process);
            }
            scene.wait(30_000).await;
            if closes_within(&scene, 20_000).await {
                return closed.set(closed.get() + 1);
            }
            if seed % 2 == 0 {
                scene.wait(DEAD_INTERVAL_MS - 45_000).await;
            } else {
                removed.set(None);
                reconfigure_dn1(&scene).await;
            }
            assert!(closes_within(&scene, 8_000).await, "{forgets}, {seed}");
            assert!(scene.read("/f").await == data);
        });
    }
    closed.get()
}

#[test]
fn removed_disk_is_awaited_although_its_replica_was_never_reported() {
    for forgets in ["nobody", "dn1", "nn1"] {
        assert_eq!(closes_without_unreported_disk(forgets), 0, "{forgets}");
    }
}

/// The NameNode plans the recovery before it notices that all DataNodes have lost power.
#[test]
fn removed_disk_is_awaited_although_the_recovery_began_before_its_removal() {
    let mut was_asked = false;
    for seed in 1..=6 {
        let (cluster, removed) = start_from(seed);
        let ((), lines) = sim::logged(|| {
            cluster.run(move |scene| async move {
                let (world, data) = (scene.env.world(), content(20_000, 1));
                drop(abandon(&scene, 3, &data).await);
                scene.wait(5_000).await;
                removed.set(Some(used_dir(&scene)));
                for node in scene.datanodes.iter() {
                    world.crash(*node, Crash::Power);
                }
                assert!(!closes_within(&scene, 100).await);
                for node in scene.datanodes.iter().rev() {
                    world.restart(*node);
                    scene.wait(20 * seed).await;
                }
                scene.wait(20_000).await;
                assert!(!closes_within(&scene, 20_000).await, "{seed}");
                removed.set(None);
                reconfigure_dn1(&scene).await;
                assert!(closes_within(&scene, 8_000).await, "{seed}");
                assert_three_copies(&scene, &data).await;
            });
        });
        was_asked |= lines.contains("a disk that the NameNode has yet to miss");
    }
    assert!(was_asked, "no primary asked dn1 with the outdated plan");
}

#[cfg(planted_faults)]
#[test]
fn planted_overlooked_disk_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::OverlookRemovedVolume]);
    for forgets in ["nobody", "dn1", "nn1"] {
        assert!(closes_without_unreported_disk(forgets) > 0, "{forgets}");
    }
}

#[test]
fn only_replica_is_never_given_up_without_the_operator() {
    let (cluster, removed) = start();
    cluster.run(move |scene| async move {
        let data = content(20_000, 1);
        scene.kill(scene.datanodes[1]).await;
        scene.kill(scene.datanodes[2]).await;
        scene.wait(2 * DEAD_INTERVAL_MS).await;
        drop(abandon(&scene, 1, &data).await);
        removed.set(Some(used_dir(&scene)));
        reconfigure_dn1(&scene).await;
        assert!(!closes_within(&scene, 3 * DEAD_INTERVAL_MS).await);
        removed.set(None);
        reconfigure_dn1(&scene).await;
        assert!(closes_within(&scene, 8_000).await);
        assert!(scene.read("/f").await == data);
    });
}

#[test]
fn operator_gives_up_the_only_replica_at_once_in_a_young_cluster() {
    let (cluster, removed) = start();
    cluster.run(move |scene| async move {
        scene.kill(scene.datanodes[1]).await;
        scene.kill(scene.datanodes[2]).await;
        scene.wait(15_000).await;
        drop(abandon(&scene, 1, &content(20_000, 1)).await);
        removed.set(Some(used_dir(&scene)));
        reconfigure_dn1(&scene).await;
        assert!(!closes_within(&scene, 10_000).await);
        let request = Request::ChangeNodes {
            names: vec!["dn1".into()],
            action: NodeAction::Decommission { force: true },
            dry_run: false,
        };
        admin_call(&scene, request).await.unwrap();
        assert!(closes_within(&scene, 8_000).await);
    });
}

#[test]
fn stale_replica_is_repaired_in_place_whatever_it_missed() {
    for (kept, added) in [(20_000, 9_000), (9_000, 0), (5_000, 15_000), (1, 100)] {
        let cluster = start().0;
        let best_effort = |options: &mut ClientOptions| options.replacement.best_effort = true;
        cluster.run_with(best_effort, move |scene| async move {
            let mut data = content(20_000, 1);
            scene.make("/f", &data).await;
            scene.wait(1_000).await;
            scene.kill(scene.datanodes[0]).await;
            assert!(
                scene
                    .dfs
                    .truncate_and_wait("/f", kept, 60_000)
                    .await
                    .unwrap()
            );
            data.truncate(kept as usize);
            data.extend(content(added, 2));
            scene.append("/f", &data[kept as usize..]).await.unwrap();
            scene.env.world().restart(scene.datanodes[0]);
            scene.wait(20_000).await;
            assert_three_copies(&scene, &data).await;
        });
        assert_eq!(cluster.world.counters().get("stale replicas repaired"), 1);
    }
}
