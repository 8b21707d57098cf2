//! Short pauses and cuts change no roles, and longer ones leave the role with a NameNode that can
//! serve.

use super::cluster::automatic;
use super::demotion::{RELOADS, assert_writable_within, start};
use hadal_client_core::CreateOptions;
use hadal_proto::admin::{Request, SafeModeAction};
use hadal_types::HaState;
use sim::Crash;
use sim::daemons::datanode_name;
use std::time::Duration;

const HICCUP: Duration = Duration::from_millis(950);

#[test]
fn hiccups_with_edits_in_flight_cause_no_election_and_no_reload() {
    let (cluster, active) = start(1, automatic());
    let (world, epoch) = (&cluster.world, cluster.stats(active).epoch);
    let everything = [&cluster.namenodes[..], &cluster.journalnodes[..]].concat();
    let groups = [
        &cluster.namenodes[active..=active],
        &cluster.namenodes[1 - active..2 - active],
        &cluster.journalnodes[..],
        &everything[..],
    ];
    let mut calls = Vec::new();
    let mut call = || {
        let (dfs, path) = (cluster.dfs.clone(), format!("/{}", calls.len()));
        calls.push(cluster.begin(cluster.admin, async move {
            dfs.mkdirs(&path, 0o755, true).await
        }));
    };
    for group in groups {
        for is_pause in [true, false] {
            for _ in 0..10 {
                call();
                world.run_for(Duration::from_micros(200));
            }
            match is_pause {
                true => group.iter().for_each(|node| world.pause(*node)),
                false => world.split(group),
            }
            world.run_for(HICCUP / 2);
            call();
            world.run_for(HICCUP / 2);
            match is_pause {
                true => group.iter().for_each(|node| world.resume(*node)),
                false => world.heal(),
            }
            world.run_for(HICCUP);
        }
    }
    assert!(calls.iter().all(|it| matches!(it.take(), Some(Ok(true)))));
    assert_eq!(
        (cluster.active(), cluster.stats(active).epoch),
        (Some(active), epoch)
    );
    assert!(cluster.count("resumed leases") > 0);
    assert_eq!(cluster.count(RELOADS), 0);
    cluster.assert_converges();
}

#[test]
fn killed_active_gets_no_grace_period() {
    for restarts in [false, true] {
        let (cluster, active) = start(2, automatic());
        cluster
            .world
            .crash(cluster.namenodes[active], Crash::Process);
        if restarts {
            cluster.world.restart(cluster.namenodes[active]);
        }
        let elections = cluster.count("elections");
        cluster.world.run_for(Duration::from_millis(400));
        assert_eq!(cluster.count("elections"), elections + 1);
    }
}

#[test]
fn live_active_behind_a_rejecting_firewall_keeps_its_lease() {
    let (cluster, active) = start(3, automatic());
    let (world, nodes) = (&cluster.world, &cluster.namenodes);
    world.reject(nodes[1 - active], nodes[active]);
    world.run_for(Duration::from_secs(10));
    assert_eq!(cluster.active(), Some(active));
    cluster.cut_journal(active);
    let elections = cluster.count("elections");
    assert!(world.run_until(HICCUP, || cluster.count("elections") > elections));
    assert_eq!(cluster.stats(active).lease_left_ms, Some(0));
    assert_writable_within(&cluster, 1);
}

#[test]
fn role_returns_from_a_namenode_that_is_stuck_in_safe_mode() {
    let (cluster, first) = start(4, automatic());
    let (world, nodes) = (&cluster.world, &cluster.namenodes);
    for index in 0..2 {
        world.cut(nodes[1 - first], world.node(&datanode_name(index)).unwrap());
    }
    world.crash(nodes[1 - first], Crash::Process);
    world.restart(nodes[1 - first]);
    world.run_for(Duration::from_secs(3));
    world.pause(nodes[first]);
    world.run_for(Duration::from_secs(3));
    let stats = cluster.stats(1 - first);
    assert_eq!((stats.state, stats.safe_mode), (HaState::Active, true));
    world.resume(nodes[first]);
    assert_writable_within(&cluster, 8);
    assert_eq!(cluster.active(), Some(first));
}

#[test]
fn operators_safe_mode_survives_a_hiccup() {
    let (cluster, active) = start(5, automatic());
    let action = SafeModeAction::Enter;
    cluster
        .send_admin(active, Request::SafeMode { action })
        .unwrap();
    cluster.world.pause(cluster.namenodes[active]);
    cluster.world.run_for(HICCUP);
    cluster.world.resume(cluster.namenodes[active]);
    cluster.world.run_for(Duration::from_secs(20));
    let stats = cluster.stats(active);
    assert_eq!((stats.state, stats.safe_mode), (HaState::Active, true));
}

#[test]
fn sick_active_in_operators_safe_mode_yields_only_to_a_peer_in_safe_mode() {
    let (cluster, first) = start(6, automatic());
    let action = SafeModeAction::Enter;
    for nn in [first, 1 - first] {
        cluster
            .send_admin(nn, Request::SafeMode { action })
            .unwrap();
        for index in 0..2 {
            let datanode = cluster.world.node(&datanode_name(index)).unwrap();
            cluster.world.cut(cluster.namenodes[first], datanode);
        }
        cluster.world.run_for(Duration::from_secs(20));
        assert_eq!(cluster.active(), Some(nn));
        assert!(cluster.stats(nn).safe_mode);
    }
}

#[test]
fn reload_with_missing_blocks_needs_no_operator() {
    let (cluster, first) = start(7, automatic());
    let (world, other) = (&cluster.world, cluster.namenodes[1 - first]);
    let doomed = automatic().add_datanode(world, 2);
    world.run_for(Duration::from_secs(5));
    let dfs = cluster.dfs.clone();
    world.block_on(cluster.admin, async move {
        let options = CreateOptions {
            replication: Some(1),
            ..CreateOptions::default()
        };
        for number in 0..20 {
            let mut file = dfs.create(&format!("/{number}"), &options).await.unwrap();
            file.write_all(b"x").await.unwrap();
            file.close().await.unwrap();
        }
    });
    world.crash(doomed, Crash::Process);
    world.crash(other, Crash::Process);
    world.restart(other);
    world.run_for(Duration::from_secs(15));
    cluster.cut_journal(first);
    cluster.send_edits(first, 10);
    cluster.until("the other takes over", |it| it.active() == Some(1 - first));
    world.run_for(Duration::from_secs(1));
    assert!(cluster.stats(1 - first).safe_mode);
    world.heal();
    assert_writable_within(&cluster, 15);
    assert_eq!((cluster.active(), cluster.count(RELOADS)), (Some(first), 1));
}
