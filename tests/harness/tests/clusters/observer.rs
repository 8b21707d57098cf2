//! Tests observer NameNodes. `haadmin` turns a standby into an observer, which stays out of
//! elections and serves reads to clients that opt in.

use hadal_client_core::{ClientError, CreateOptions, Dfs, FaultClass, ReadFrom};
use hadal_types::HaState;
use harness::{Roles, TestClient, TestCluster, eventually, find_files, take_turn, write_file};
use nix::sys::signal::Signal;
use std::time::Duration;

const WINDOW_MS: u64 = 2_000;

async fn content(dfs: &Dfs, path: &str) -> Result<Vec<u8>, ClientError> {
    dfs.open(path).await?.read_to_end().await
}

/// Reads an existing file, retrying until a NameNode responds. On a busy machine, the NameNode may
/// be slow to respond or may not know about the DataNode yet, but it must never report that the
/// file does not exist.
fn await_content(client: &TestClient, dfs: &Dfs, path: &str) -> Vec<u8> {
    eventually("the file is read", || {
        client.block_on(content(dfs, path)).map_err(|error| {
            if error.is_not_found() {
                panic!("{path} is not visible: {error}")
            } else {
                error.to_string()
            }
        })
    })
}

/// Retries a call until it is rejected with this fault class. The call must never succeed.
fn await_rejection<T>(
    class: FaultClass,
    mut call: impl FnMut() -> Result<T, ClientError>,
) -> ClientError {
    eventually("the call is rejected", || match call() {
        Ok(_) => panic!("the call succeeded, but should have been rejected with {class:?}"),
        Err(error) if error.class() == Some(class) => Ok(error),
        Err(error) => Err(error.to_string()),
    })
}

/// When both other NameNodes are down, no NameNode is active. The observer still serves clients
/// that allow observer reads and rejects all others. Once it is turned back into a standby, it
/// takes over automatically.
#[test]
fn observer_serves_reads_and_stays_out_of_elections() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(3, 1);
    let client = TestClient::new(&cluster);
    let roles = Roles::new(&cluster, &client);
    let (active, standby) = roles.settled();
    let (other, observer) = (&standby[0], &standby[1]);

    let rejected = cluster.run(&["haadmin", "-transitionToObserver", &active]);
    assert_ne!(
        rejected.code, 0,
        "an active NameNode cannot become an observer"
    );
    for _ in 0..2 {
        cluster
            .run(&["haadmin", "-transitionToObserver", observer])
            .ok();
    }
    let state = cluster.run(&["haadmin", "-getServiceState", observer]).ok();
    assert_eq!(state.stdout.trim(), "observer");
    let rejected = cluster.run(&["haadmin", "-transitionToActive", "--forceactive", observer]);
    assert_ne!(rejected.code, 0, "an observer cannot become active");
    let rejected = cluster.run(&["haadmin", "-failover", &active, observer]);
    assert_ne!(rejected.code, 0, "failover to an observer must fail");

    let (writer, options) = (client.dfs(), CreateOptions::default());
    client.block_on(write_file(&writer, "/seen", &options, b"before"));
    let reader = client.dfs_with(
        |_| true,
        |options| {
            options.read_from = ReadFrom::Observer;
            options.failover.window_ms = WINDOW_MS;
        },
    );
    // The first read makes the observer catch up (msync), so it sees what the other client just
    // wrote.
    assert_eq!(await_content(&client, &reader, "/seen"), b"before");
    client.block_on(write_file(&writer, "/synced", &options, b"after"));
    eventually("the active NameNode responds", || {
        client.block_on(reader.msync()).map_err(|it| it.to_string())
    });

    // The observer can only serve edits that it has applied.
    roles.await_equal_digests(&[&active, observer]);
    cluster.signal(&active, Signal::SIGKILL);
    cluster.signal(other, Signal::SIGKILL);
    eventually("only the observer responds", || {
        let states = roles.states();
        let up: Vec<_> = states.iter().filter_map(|(_, state)| *state).collect();
        match up[..] {
            [HaState::Observer] => Ok(()),
            _ => Err(format!("{states:?}")),
        }
    });
    for (path, expected) in [("/seen", &b"before"[..]), ("/synced", b"after")] {
        assert_eq!(await_content(&client, &reader, path), expected);
    }
    await_rejection(FaultClass::NotFound, || {
        client.block_on(content(&reader, "/nowhere"))
    });
    client
        .block_on(reader.msync())
        .expect_err("msync requires an active NameNode");
    let observer_only = client.dfs_for_namenode(observer, Duration::from_millis(WINDOW_MS));
    // This client has not opted in to observer reads.
    await_rejection(FaultClass::Standby, || {
        client.block_on(observer_only.file_status("/seen"))
    });

    cluster
        .run(&["haadmin", "-transitionToStandby", observer])
        .ok();
    assert_eq!(roles.active_except(&[&active, other]), *observer);
    client.block_on(write_file(&writer, "/later", &options, b"on"));
    cluster.start_node(&active);
    cluster.start_node(other);
    roles.settled();
    // The newly active NameNode serves this read.
    assert_eq!(await_content(&client, &reader, "/later"), b"on");
    check_fetch_image(&cluster, &roles);
}

/// Checks that `dfsadmin -fetchImage` downloads an exact copy of the active NameNode's latest
/// image.
fn check_fetch_image(cluster: &TestCluster, roles: &Roles<'_>) {
    let (active, _) = roles.settled();
    // There has been no checkpoint yet.
    let first = "hadal dfs -mkdir /early && hadal dfsadmin -fetchImage first && hadal oiv -p Delimited -i first/*";
    assert!(cluster.script(first).ok().stdout.contains("/early"));
    cluster.save_namespace();
    let output = cluster.hadal("--json dfsadmin -fetchImage fetched").ok();
    let name = &output.json()["image"].as_str().unwrap().to_owned();
    let fetched = std::fs::read(cluster.local(name)).expect("the fetched image is readable");
    let name = name.rsplit('/').next().expect("the path has a file name");
    let originals = find_files(&cluster.data(&active), name);
    assert_eq!(fetched, std::fs::read(&originals[0]).unwrap());
}
