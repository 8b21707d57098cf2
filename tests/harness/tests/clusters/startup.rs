//! Tests for node startup and shutdown, and for the errors that daemons and clients report at
//! startup.

use crate::directories::NODES;
use harness::{TestCluster, daemon, take_turn};

/// Returns a node's configuration with its TCP listeners disabled.
fn without_tcp(config: &str) -> String {
    let disable = |config: String, section| {
        let (on, off) = (
            format!("[{section}]\nenabled = true"),
            format!("[{section}]\nenabled = false"),
        );
        assert!(config.contains(&on), "{section} is not enabled in {config}");
        config.replace(&on, &off)
    };
    ["hadoop", "console"]
        .into_iter()
        .fold(config.to_owned(), disable)
}

#[test]
fn daemons_reject_resources_in_use_and_invalid_configuration() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let port_of = |id: &str| {
        let offset = ["jn1", "jn2", "jn3", "nn1", "dn1"]
            .iter()
            .position(|known| *known == id);
        cluster.ports().base() + u16::try_from(offset.unwrap()).unwrap()
    };
    let spare = cluster.ports().spare();
    let start_with = |role, id, config: &str| {
        cluster.write_local("changed.toml", config);
        daemon(role, id, &cluster.local("changed.toml"))
    };
    for (role, id) in NODES {
        let config = cluster.config(id);
        // Try the same port as the running node.
        let address = format!("127.0.0.1:{}", port_of(id));
        let hint = "is another process using the port?";
        start_with(role, id, &config).fails(1, &["cannot listen on", &address, hint]);
        // Try a different port with the same directory.
        let moved = without_tcp(&config).replace(&address, &format!("127.0.0.1:{spare}"));
        let dir = cluster.data(id).display().to_string();
        start_with(role, id, &moved).fails(1, &[&dir, "is in use by another process"]);
    }
    let config = cluster.config("nn1");
    let replacing = |from, to| start_with("namenode", "nn1", &config.replace(from, to));
    let misspelled = replacing("stale_interval", "stale_intervall");
    misspelled.fails(1, &["unknown key `namenode.stale_intervall'"]);
    misspelled.fails(1, &["did you mean `namenode.stale_interval'?"]);
    let invalid = replacing("\"128MiB\"", "\"12Q\"");
    invalid.fails(1, &["bad value for `namenode.block_size'", "\"12Q\""]);
    let missing = daemon("namenode", "nn1", &cluster.local("missing.toml"));
    let cause = "No such file or directory";
    missing.fails(1, &["cannot read configuration", "missing.toml", cause]);
    // Try an unformatted directory.
    let (data, empty) = (cluster.data("nn1"), cluster.local("empty"));
    let address = format!("127.0.0.1:{}", port_of("nn1"));
    let config = without_tcp(&config)
        .replace(&*data.to_string_lossy(), &empty.to_string_lossy())
        .replace(&address, &format!("127.0.0.1:{spare}"));
    let dir = empty.display().to_string();
    let unformatted = start_with("namenode", "nn1", &config);
    unformatted.fails(1, &[&dir, "is not formatted", "hadal namenode -firstStart"]);
    // The running cluster must be unaffected.
    cluster.dfs(&["-mkdir", "/still"]).ok();
}

#[test]
fn format_fails_on_a_running_or_formatted_namenode() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.dfs(&["-mkdir", "/kept"]).ok();
    let format = || cluster.namenode("nn1", &["-format", "-nonInteractive"]);
    let data = cluster.data("nn1").display().to_string();
    format().fails(1, &[&data, "is in use by another process"]);
    cluster.kill_node("nn1");
    format().fails(1, &[&data]);
    cluster.start_node("nn1");
    assert_eq!(cluster.ls("/"), "/kept\n");
}

#[test]
fn clients_with_the_wrong_certificate_are_rejected() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let config = cluster.config("client");
    let tls = cluster.root().join("tls");
    // A certificate with the same name, but from a different CA.
    let foreign = cluster.local("foreign");
    let user = config
        .lines()
        .find_map(|line| line.strip_prefix("superuser = \"")?.strip_suffix('"'))
        .expect("the configuration names a superuser");
    let foreign_dir = foreign.to_str().unwrap();
    cluster.run(&["tls", "init-ca", foreign_dir]).ok();
    let issue = format!("tls issue --role admin --name {user} foreign");
    cluster.hadal(&issue).ok();
    let with_foreign_ca = config.replace(&*tls.to_string_lossy(), foreign_dir);
    cluster.write_local("foreign.toml", with_foreign_ca);
    // A DataNode's certificate instead of a user's.
    let as_datanode = config.replace(&format!("name = \"{user}\""), "name = \"dn1\"");
    cluster.write_local("datanode.toml", as_datanode);
    // Run the commands concurrently, because each one keeps retrying until its window expires.
    std::thread::scope(|scope| {
        for (file, texts) in [
            ("foreign.toml", ["foreign CA", "nn1"]),
            (
                "datanode.toml",
                ["datanode/dn1 is a node", "a user certificate"],
            ),
        ] {
            for subcommand in [&["-ls", "/"][..], &["-mkdir", "/x"]] {
                let cluster = &cluster;
                scope.spawn(move || {
                    let mut args = vec!["--config", file, "-D", "client.retry_window=8s", "dfs"];
                    args.extend(subcommand);
                    cluster.run(&args).fails(1, &texts);
                });
            }
        }
    });
    assert_eq!(cluster.dfs(&["-ls", "/"]).ok().stdout, "");
}

#[test]
fn nodes_restart_and_dev_down_stops_all_processes() {
    let _turn = take_turn();
    let cluster = TestCluster::start(2);
    cluster.write_local("hello", "hello\n");
    cluster.dfs(&["-put", "hello", "/hello"]).ok();
    for id in cluster.ids() {
        cluster.kill_node(&id);
        cluster
            .dev(&["kill", &id])
            .fails(1, &[&id, "is not running"]);
        cluster.start_node(&id);
        cluster.await_content("/hello", "hello\n");
    }
    cluster
        .dev(&["kill", "dn9"])
        .fails(1, &["no node `dn9'", "dn1, dn2"]);
    assert_eq!(cluster.processes().len(), cluster.ids().len());
    cluster.dev(&["down"]).ok();
    assert_eq!(cluster.processes(), [""; 0]);
    // All data survives a full restart.
    cluster.up().ok();
    assert_eq!(cluster.cat("/hello"), "hello\n");
}
