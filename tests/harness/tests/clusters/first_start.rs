//! Tests `hadal init` and `namenode -firstStart`, and the replacement of a host.

use crate::lost_metadata::wipe;
use harness::{Load, Roles, TestClient, TestCluster, Writer, eventually, take_turn};
use std::time::Instant;

const JOURNALNODES: [&str; 3] = ["jn1", "jn2", "jn3"];

/// Two copies of each command start before the JournalNodes do, in a federated cluster.
#[test]
fn concurrent_commands_create_one_cluster() {
    let _turn = take_turn();
    let cluster = &TestCluster::start_federated(2, 1, 1);
    wipe(cluster, &["dn1", "nn1", "nn2", "jn1", "jn2", "jn3"]);
    let first_start = |id| cluster.namenode(id, &["-firstStart"]).ok().stdout;
    let (inits, starts) = std::thread::scope(|scope| {
        let starts = ["nn1", "nn1", "nn2", "nn2"].map(|id| scope.spawn(move || first_start(id)));
        let inits = [(); 2].map(|()| scope.spawn(|| cluster.hadal("init --wait").ok().stdout));
        cluster.start_nodes(&JOURNALNODES);
        (
            inits.map(|it| it.join().unwrap()),
            starts.map(|it| it.join().unwrap()),
        )
    });
    let id = inits[0].split_whitespace().last().unwrap();
    assert!(
        inits.iter().chain(&starts).all(|it| it.contains(id)),
        "{inits:?} {starts:?}"
    );
    assert_eq!(
        starts
            .iter()
            .filter(|it| it.starts_with("formatted"))
            .count(),
        2
    );
    cluster.start_nodes(&["nn1", "nn2"]);
    cluster.dfs(&["-ls", "/", "hdfs://hadal-dev-2/"]).ok();
    assert_eq!(
        cluster.hadal("init --wait").ok().stdout,
        format!("already initialized cluster {id}\n")
    );
    assert!(first_start("nn1").starts_with("already"));

    wipe(cluster, &["nn2"]);
    cluster
        .namenode("nn2", &["-firstStart", "--timeout", "1s"])
        .fails(1, &[id, "All metadata is lost"]);
    wipe(cluster, &JOURNALNODES);
    cluster.start_nodes(&JOURNALNODES);
    cluster.hadal("init --wait").fails(1, &["nn1", "not new"]);
}

/// Follows "Replace a NameNode or JournalNode host" in the handbook, for a host that has both.
#[test]
fn host_is_replaced_at_a_new_address_under_load() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 1);
    let old = TestClient::new(&cluster).config().cluster.clone();
    wipe(&cluster, &["nn1", "jn1"]);
    let files = cluster.ids().into_iter().map(|id| cluster.config_file(&id));
    for file in files.chain([cluster.root().join("client.toml")]) {
        let mut text = std::fs::read_to_string(&file).unwrap();
        for member in [&old.namenodes[0], &old.journalnodes[0]] {
            let port = member.address.port();
            text = text.replace(&format!("127.0.0.1:{port}"), &format!("127.0.0.2:{port}"));
        }
        std::fs::write(file, text).unwrap();
    }
    let client = TestClient::new(&cluster);
    let roles = Roles::new(&cluster, &client);
    let (load, began) = (Load::start(&client, "/load"), Instant::now());
    let mut writer = Writer::create(env!("CARGO_BIN_EXE_harness-writer"), &cluster, "/open", 1);
    let mut assert_serves = || {
        load.await_change_after(Instant::now());
        writer.write(1_000, "hflush");
    };
    let await_voter = |id| {
        eventually("the JournalNode votes", || {
            let stats = cluster.debug(&["jn-stats", "--id", id])?;
            let votes = stats["learner"] == false && stats["committed"] != 0;
            votes.then_some(()).ok_or(stats.to_string())
        });
    };
    assert_serves();

    cluster.start_node("jn1");
    let output = cluster.namenode("nn1", &["-firstStart"]).ok();
    assert!(output.stdout.starts_with("bootstrapped"), "{output:?}");
    cluster.start_node("nn1");
    cluster.hadal("dfsadmin -refreshNamenodes dn1").ok();
    for id in ["nn2", "jn2", "jn3"] {
        cluster.dev(&["stop", id]).ok();
        // This needs the replacement.
        assert_serves();
        cluster.start_node(id);
        JOURNALNODES.into_iter().for_each(await_voter);
    }
    writer.command("close").unwrap();
    load.end(began);
    roles.await_equal_digests(&["nn1", "nn2"]);
}
