//! Tests for node startup and shutdown, and for the errors that daemons and clients report at
//! startup.

use harness::{Output, TestCluster, WAIT_LIMIT, daemon, eventually, hadal, run, take_turn};
use std::process::Command;

#[track_caller]
fn assert_rejected(output: &Output, texts: &[&str]) {
    output.fails(1, texts);
}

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
    for (role, id) in [
        ("namenode", "nn1"),
        ("journalnode", "jn1"),
        ("datanode", "dn1"),
    ] {
        let config = cluster.config(id);
        // Try the same port as the running node.
        let address = format!("127.0.0.1:{}", port_of(id));
        cluster.write_local("same.toml", &config);
        assert_rejected(
            &daemon(role, id, &cluster.local("same.toml")),
            &[
                "cannot listen on",
                &address,
                "is another process using the port?",
            ],
        );
        // Try a different port with the same directory.
        let moved = without_tcp(&config).replace(&address, &format!("127.0.0.1:{spare}"));
        cluster.write_local("second.toml", moved);
        assert_rejected(
            &daemon(role, id, &cluster.local("second.toml")),
            &[
                &cluster.data(id).display().to_string(),
                "is in use by another process",
            ],
        );
    }
    let config = cluster.config("nn1");
    cluster.write_local(
        "key.toml",
        config.replace("stale_interval", "stale_intervall"),
    );
    assert_rejected(
        &daemon("namenode", "nn1", &cluster.local("key.toml")),
        &[
            "unknown key `namenode.stale_intervall'",
            "did you mean `namenode.stale_interval'?",
        ],
    );
    cluster.write_local("size.toml", config.replace("\"128MiB\"", "\"12Q\""));
    assert_rejected(
        &daemon("namenode", "nn1", &cluster.local("size.toml")),
        &["bad value for `namenode.block_size'", "\"12Q\""],
    );
    let missing = cluster.local("missing.toml");
    assert_rejected(
        &daemon("namenode", "nn1", &missing),
        &[
            "cannot read configuration",
            "missing.toml",
            "No such file or directory",
        ],
    );
    // Try an unformatted directory.
    let (data, empty) = (cluster.data("nn1"), cluster.local("empty"));
    let address = format!("127.0.0.1:{}", port_of("nn1"));
    let config = without_tcp(&config)
        .replace(&*data.to_string_lossy(), &empty.to_string_lossy())
        .replace(&address, &format!("127.0.0.1:{spare}"));
    cluster.write_local("empty.toml", config);
    assert_rejected(
        &daemon("namenode", "nn1", &cluster.local("empty.toml")),
        &[
            &empty.display().to_string(),
            "is not formatted",
            "hadal namenode -format",
        ],
    );
    // The running cluster must be unaffected.
    cluster.dfs(&["-mkdir", "/still"]).ok();
}

#[test]
fn format_fails_on_a_running_or_formatted_namenode() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.dfs(&["-mkdir", "/kept"]).ok();
    let config = cluster.config_file("nn1");
    let format = || {
        let mut command = Command::new(hadal());
        command.args([
            "namenode",
            "-format",
            "-nonInteractive",
            "--id",
            "nn1",
            "--config",
        ]);
        run(command.arg(&config))
    };
    let data = cluster.data("nn1").display().to_string();
    assert_rejected(&format(), &[&data, "is in use by another process"]);
    cluster.kill_node("nn1");
    assert_rejected(&format(), &[&data]);
    cluster.start_node("nn1");
    assert_eq!(cluster.dfs(&["-ls", "-C", "/"]).ok().stdout, "/kept\n");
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
    cluster
        .run(&[
            "tls",
            "issue",
            "--role",
            "admin",
            "--name",
            user,
            foreign_dir,
        ])
        .ok();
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
                    assert_rejected(&cluster.run(&args), &texts);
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
        assert_rejected(&cluster.dev(&["kill", &id]), &[&id, "is not running"]);
        cluster.start_node(&id);
        eventually("the file can be read", WAIT_LIMIT, || {
            let output = cluster.dfs(&["-cat", "/hello"]);
            (output.stdout == "hello\n")
                .then_some(())
                .ok_or(output.stderr)
        });
    }
    assert_rejected(
        &cluster.dev(&["kill", "dn9"]),
        &["no node `dn9'", "dn1, dn2"],
    );
    assert_eq!(cluster.processes().len(), cluster.ids().len());
    cluster.dev(&["down"]).ok();
    assert_eq!(cluster.processes(), [""; 0]);
    // All data survives a full restart.
    cluster.up().ok();
    assert_eq!(cluster.dfs(&["-cat", "/hello"]).ok().stdout, "hello\n");
}
