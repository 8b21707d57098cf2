//! Tests which NameNodes answer a Hadoop client that sends a state ID with every call.

use super::cluster::{Cluster, JOURNALNODES, automatic, manual, namenode_address, namenode_name};
use hadal_hadoop::client::{FileResponseProto, TextProto};
use hadal_hadoop::exception;
use hadal_proto::admin::Request;
use hadal_types::HaState;
use sim::Crash;
use sim::hadoop::{CLIENT_PROTOCOL, Connection, Error};
use std::time::Duration;

/// Returns whether `path` exists according to a NameNode, or `None` if it redirects the client.
fn finds(cluster: &Cluster, nn: usize, path: &str) -> Option<bool> {
    finds_after(cluster, nn, path, 0)
}

fn finds_after(cluster: &Cluster, nn: usize, path: &str, state_id: i64) -> Option<bool> {
    let env = cluster.world.env_of(cluster.admin);
    let request = TextProto { value: path.into() };
    cluster.world.block_on(cluster.admin, async move {
        let mut connection = Connection::open(&env, namenode_address(nn)).await.unwrap();
        connection.state_id = Some(state_id);
        connection.greet("ann").await.unwrap();
        let sent = connection.send_call((1, 0), CLIENT_PROTOCOL, "getFileInfo", &request);
        sent.await.unwrap();
        match connection.response::<FileResponseProto>().await {
            Ok(found) => Some(found.fs.is_some()),
            Err(Error::Remote { class, message }) if class == exception::STANDBY => {
                // Programs look for these words, whatever the reason for the refusal.
                let state =
                    message.strip_prefix("Operation category READ is not supported in state ");
                let state = state.and_then(|rest| rest.split('.').next());
                assert!(matches!(state, Some("standby" | "observer")), "{message}");
                None
            }
            Err(error) => panic!("{error}"),
        }
    })
}

#[test]
fn deposed_namenode_serves_no_reads() {
    let cluster = Cluster::start(1, &automatic());
    let old = cluster.elected();
    assert_eq!(finds(&cluster, old, "/"), Some(true));
    assert_eq!(finds(&cluster, 1 - old, "/"), None);
    cluster.cut_journal(old);
    cluster.until("the standby has taken over", |it| {
        it.state(1 - old) == Some(HaState::Active)
    });
    cluster.mkdirs("/new");
    for _ in 0..20 {
        assert_eq!(finds(&cluster, old, "/new"), None);
        cluster.world.run_for(Duration::from_secs(1));
    }
}

fn transition(cluster: &Cluster, to: HaState) {
    cluster
        .send_admin(1, Request::Transition { to, force: true })
        .unwrap();
}

fn with_observer() -> Cluster {
    let cluster = Cluster::start(2, &manual());
    cluster.make_active(0).unwrap();
    transition(&cluster, HaState::Observer);
    cluster.until("the observer serves reads", |it| {
        finds(it, 1, "/").is_some()
    });
    cluster
}

#[test]
fn observer_serves_reads_without_one_journalnode_until_it_is_demoted() {
    let cluster = with_observer();
    cluster.world.pause(cluster.journalnodes[0]);
    for step in 0..200 {
        // The journal is idle at first, and then busy.
        if step >= 100 {
            cluster.mkdirs(&format!("/{step}"));
        }
        cluster.world.run_for(Duration::from_millis(150));
        assert_eq!(finds(&cluster, 1, "/"), Some(true), "step {step}");
    }
    transition(&cluster, HaState::Standby);
    assert_eq!(finds(&cluster, 1, "/"), None);
}

/// Hadoop's Router tries the observers too if it cannot reach the active NameNode.
#[test]
fn observer_refuses_a_read_with_an_unset_state_id() {
    let cluster = with_observer();
    assert_eq!(finds_after(&cluster, 1, "/", i64::MIN), None);
    assert_eq!(finds_after(&cluster, 0, "/", i64::MIN), Some(true));
}

#[test]
fn observer_that_is_cut_off_stops_serving_reads() {
    for minority in 0..=JOURNALNODES / 2 {
        let cluster = with_observer();
        let (near, far) = cluster.journalnodes.split_at(minority);
        for inside in near.iter().chain([&cluster.namenodes[1]]) {
            for outside in far.iter().chain([&cluster.namenodes[0]]) {
                cluster.world.cut(*inside, *outside);
            }
        }
        cluster.mkdirs("/new");
        cluster.world.run_for(Duration::from_secs(3));
        assert_eq!(
            finds(&cluster, 1, "/new"),
            None,
            "with {minority} JournalNodes"
        );
        cluster.world.heal();
        cluster.until("the observer has caught up", |it| {
            finds(it, 1, "/new") == Some(true)
        });
    }
}

#[test]
fn configured_observer_never_takes_over() {
    let setup =
        automatic().tune_namenode(|it| it.ha.starts_as_observer = it.name == namenode_name(1));
    let cluster = Cluster::start(3, &setup);
    cluster.mkdirs("/a");
    cluster.until("the observer serves reads", |it| {
        finds(it, 1, "/a") == Some(true)
    });
    cluster.world.crash(cluster.namenodes[0], Crash::Process);
    cluster.world.run_for(Duration::from_secs(20));
    assert_eq!(cluster.state(1), Some(HaState::Observer));
}
