//! NameNodes that run `-firstStart` before every start, as they do on Kubernetes.

use super::cluster::{Cluster, JOURNALNODES, automatic, journalnode_address, journalnode_name};
use hadal_namenode::{FirstStart, first_start};
use hadal_types::NamespaceInfo;
use sim::{Crash, NodeId, daemons};
use std::time::Duration;
use test_support::effort;

const MINUTE: Duration = Duration::from_secs(60);

fn start(seed: u64) -> Cluster {
    let setup = automatic().namenode_process(|env, index, config| {
        Box::pin(async move {
            let outcome = first_start(env.clone(), &config, index == 0, 3_600_000).await;
            if let FirstStart::Formatted(_) = outcome.unwrap() {
                env.world().count("formats", 1);
            }
            daemons::exit(&env, hadal_namenode::run(env.clone(), config).await);
        })
    });
    let cluster = Cluster::launch(seed, &setup);
    cluster.world.run_for(Duration::from_secs(1));
    cluster
}

fn request(cluster: &Cluster) {
    let dfs = cluster.dfs.clone();
    cluster.world.block_on(cluster.admin, async move {
        for jn in 0..JOURNALNODES {
            let info = NamespaceInfo::generate(None, 1, || 7);
            dfs.request_format(journalnode_address(jn), &journalnode_name(jn), info)
                .await
                .unwrap();
        }
    });
}

fn wipe(cluster: &Cluster, nodes: &[NodeId]) {
    for node in nodes {
        cluster.world.crash(*node, Crash::Power);
        cluster.world.disk_of(*node).wipe();
        cluster.world.restart(*node);
    }
}

#[test]
fn first_start_survives_a_crash_at_any_disk_operation() {
    for (turn, (victim, last)) in (1..).zip([("nn1", 0), ("jn2", 0), ("nn2", 1)]) {
        for crash in effort::sample(1, turn, [Crash::Process, Crash::Power]) {
            for step in 0.. {
                let cluster = start(step);
                request(&cluster);
                let world = &cluster.world;
                let node = world.node(victim).unwrap();
                let disk = world.disk_of(node);
                let target = disk.operations() + step;
                let has_started = || !cluster.files(cluster.namenodes[last], "starts").is_empty();
                assert!(world.run_until(MINUTE, || disk.operations() >= target || has_started()));
                if has_started() {
                    assert!(step > 5, "{victim} crashed only {step} times");
                    break;
                }
                world.crash(node, crash);
                world.restart(node);
                cluster.elected();
                cluster.mkdirs("/created");
                cluster.assert_converges();
            }
        }
    }
}

#[test]
fn lost_cluster_is_not_replaced_by_an_empty_one() {
    for lost_journalnodes in 0..=JOURNALNODES {
        let cluster = start(1);
        let (world, absent) = (&cluster.world, cluster.journalnodes[2]);
        request(&cluster);
        assert!(world.run_until(MINUTE, || cluster.count("formats") == 1));
        // This JournalNode misses the first epoch, so it keeps the request.
        world.crash(absent, Crash::Process);
        cluster.elected();
        cluster.mkdirs("/kept");
        cluster.assert_converges();

        wipe(&cluster, &cluster.namenodes[..1]);
        cluster.assert_converges();
        assert!(cluster.exists("/kept"));

        wipe(&cluster, &cluster.namenodes);
        wipe(&cluster, &cluster.journalnodes[..lost_journalnodes]);
        world.restart(absent);
        world.run_for(MINUTE);
        assert_eq!(cluster.count("formats"), 1, "the cluster was replaced");
    }
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "the cluster was replaced")]
fn planted_trust_in_a_lingering_request_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::TrustLingeringRequest]);
    lost_cluster_is_not_replaced_by_an_empty_one();
}
