//! Tests that concurrently opened streams share a single dial.

use super::*;
use futures_util::future::{join, join_all};
use hadal_env::{Conn, Expect, within};
use hadal_quic::{ConnectionPool, Liveness, PEER_EVICTION_PERIOD_MS};

fn pool_and_peer(scene: &Scene) -> (ConnectionPool<SimEnv>, SocketAddr, Expect) {
    let pool = ConnectionPool::new(scene.env.clone(), 8);
    let expect = Expect::node(Role::Datanode, datanode_name(0));
    (pool, datanode_address(0), expect)
}

/// Guarantee: streams that start at the same time share one connection.
#[test]
fn concurrent_streams_share_one_connection() {
    Cluster::start(90, 1).run(|scene| async move {
        let (pool, address, expect) = pool_and_peer(&scene);
        let dialed = join_all((0..10).map(|_| pool.connect(address, &expect))).await;
        let conns: Vec<_> = dialed.into_iter().map(Result::unwrap).collect();
        conns[0].close(0, "enough");
        assert!(conns.iter().all(Conn::is_closed));
    });
}

#[test]
fn dials_to_dead_node_do_not_queue_up() {
    Cluster::start(91, 1).run(|scene| async move {
        let (pool, address, expect) = pool_and_peer(&scene);
        scene.kill(scene.datanodes[0]).await;
        let started = scene.env.now();
        assert!(pool.connect(address, &expect).await.is_err());
        let single_dial_ms = scene.env.now().ms_since(started);
        let (scene, pool, expect) = (&scene, &pool, &expect);
        let callers = (0..20).map(|number| async move {
            scene.wait(number * single_dial_ms / 20).await;
            let started = scene.env.now();
            assert!(pool.connect(address, expect).await.is_err());
            scene.env.now().ms_since(started)
        });
        let waits = join_all(callers).await;
        assert!(
            waits.iter().all(|ms| *ms <= 2 * single_dial_ms),
            "{waits:?}"
        );
    });
}

/// Guarantee: one missed probe releases all calls to a silent node, whenever they began.
#[test]
fn calls_to_silent_node_wait_for_only_one_probe() {
    Cluster::start(94, 1).run(|scene| async move {
        scene.env.world().crash(scene.datanodes[0], Crash::Power);
        let liveness = Liveness::new(scene.env.clone());
        let (scene, liveness, started) = (&scene, &liveness, scene.env.now());
        let callers = (0..80).rev().map(|number| async move {
            scene.wait(number * 50).await;
            liveness.first_miss(&datanode_address(0).into()).await;
            (number * 50, scene.env.now().ms_since(started))
        });
        let calls = join_all(callers).await;
        let first_miss = calls.iter().map(|(_, end)| *end).min().unwrap();
        let is_late = |(start, end): &&(u64, u64)| *end > first_miss.max(*start) + 500;
        let late = Vec::from_iter(calls.iter().filter(is_late));
        assert!(late.is_empty(), "first miss at {first_miss} ms: {late:?}");
    });
}

#[test]
fn rejection_is_shared_only_by_callers_expecting_same_name() {
    Cluster::start(93, 1).run(|scene| async move {
        let (pool, address, expect) = pool_and_peer(&scene);
        let wrong_peer = Expect::node(Role::Datanode, "another");
        let rejection_time = async || {
            assert!(pool.connect(address, &wrong_peer).await.is_err());
            scene.env.now()
        };
        let rejected_dials = join(rejection_time(), rejection_time());
        let ((first, second), valid_dial) =
            join(rejected_dials, pool.connect(address, &expect)).await;
        assert_eq!(first, second, "both callers should share one dial");
        assert!(valid_dial.is_ok());
        // The pool now holds a connection, but a caller that expects the wrong name must not be
        // able to use it.
        rejection_time().await;
    });
}

#[test]
fn next_caller_takes_over_abandoned_dial() {
    Cluster::start(92, 1).run(|scene| async move {
        let (pool, address, expect) = pool_and_peer(&scene);
        let node = scene.datanodes[0];
        scene.kill(node).await;
        let abandoned_dial = async {
            let dialed = within(&scene.env, 1_000, pool.connect(address, &expect)).await;
            assert!(dialed.is_none());
            scene.env.world().restart(node);
        };
        let ((), second_dial) = join(abandoned_dial, pool.connect(address, &expect)).await;
        assert!(second_dial.is_ok());
    });
}

/// Guarantee: DataNodes close idle connections, and no pipeline fails because of it.
#[test]
fn datanodes_close_idle_connections_without_breaking_pipelines() {
    Cluster::start(95, 3).run(|scene| async move {
        let mut file = scene.create("/open", Some(3)).await;
        for round in 0..8 {
            file.write_all(b"x").await.expect("write the file");
            file.hflush().await.expect("flush the file");
            assert_eq!(file.pipeline_nodes().len(), 3);
            scene.wait(round * PEER_EVICTION_PERIOD_MS / 3).await;
            scene.make(&format!("/short{round}"), b"x").await;
        }
        file.close().await.expect("close the file");
        scene.wait(2 * PEER_EVICTION_PERIOD_MS + 1_000).await;
        let (world, nodes) = (scene.env.world(), &scene.datanodes);
        let open = (0..3).map(|at| world.reset_connections(nodes[at], nodes[(at + 1) % 3]));
        let open: usize = open.sum();
        assert!(
            open <= 3,
            "{open} connections, but each node needs only one for its probes"
        );
    });
}
