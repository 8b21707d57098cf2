//! Tests that NameNodes pick up changes to files referenced by their configuration without a
//! restart.

use harness::{TestCluster, await_success, take_turn};

#[test]
fn groups_and_hosts_files_are_reloaded_when_they_change() {
    let _turn = take_turn();
    let cluster = TestCluster::start(2);
    let (groups, exclude) = (cluster.local("groups"), cluster.local("exclude"));
    cluster.write_local("groups", "staff: ada\n");
    cluster.write_local("exclude", "");
    cluster.reconfigure(
        "nn1",
        &[
            ("groups", &format!("{groups:?}")),
            ("hosts_exclude", &format!("{exclude:?}")),
        ],
    );
    let tls = cluster.root().join("tls");
    for user in ["bob", "eve"] {
        let issue = ["tls", "issue", "--role", "client", "--name", user];
        cluster
            .run(&[&issue[..], &[tls.to_str().unwrap()]].concat())
            .ok();
    }
    cluster.dfs(&["-mkdir", "/staff"]).ok();
    cluster.dfs(&["-chgrp", "staff", "/staff"]).ok();
    cluster.dfs(&["-chmod", "750", "/staff"]).ok();
    let list = |user: &str| {
        let name = format!("tls.name={user}");
        cluster.run(&["-D", &name, "dfs", "-ls", "/staff"])
    };
    list("bob").fails(1, &["Permission denied"]);

    cluster.write_local("groups", "staff: ada, bob\n");
    let refreshed = cluster.hadal("dfsadmin -refreshUserToGroupsMappings").ok();
    assert!(
        refreshed
            .stdout
            .starts_with("Refresh user to groups mapping successful"),
        "{refreshed:?}"
    );
    list("bob").ok();

    // An error in the file is reported, and the previous contents stay in effect.
    // Replace the file atomically, or a periodic reload could accept it while it is empty.
    cluster.write_local("invalid", "staff ada\n");
    std::fs::rename(cluster.local("invalid"), &groups).unwrap();
    cluster
        .hadal("dfsadmin -refreshUserToGroupsMappings")
        .fails(255, &["nn1", "cluster.groups", "line 1"]);
    list("bob").ok();

    // Changes are also picked up without a refresh command.
    cluster.write_local("groups", "staff: ada, bob, eve\n");
    await_success("eve is in the group", || list("eve"));
    cluster.write_local("exclude", "dn2\n");
    cluster.await_report(&["Decommission Status : Decommission"]);
    // A command cannot override the file.
    cluster
        .hadal("nodes recommission dn2")
        .fails(1, &["namenode.hosts_exclude"]);
}
