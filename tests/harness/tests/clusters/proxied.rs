//! Tests calls that nodes make on behalf of users. These users connect through protocols that do
//! not use certificates.

use hadal_client_core::{FaultClass, ProxiedUser};
use harness::{TestClient, TestCluster, take_turn};

#[test]
fn only_nodes_can_proxy_and_superuser_requires_a_flag() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let config = cluster.config("client");
    let line = config.lines().find(|line| line.starts_with("superuser = "));
    let superuser = line
        .expect("the configuration names a superuser")
        .split('"')
        .nth(1);
    let superuser = superuser.expect("the name is quoted").to_owned();
    let name = format!("name = \"{superuser}\"");
    cluster.write_local("dn1.toml", config.replace(&name, "name = \"dn1\""));
    let node = TestClient::from_config(&cluster.local("dn1.toml"));
    let admin = TestClient::new(&cluster);
    let outcome = |client: &TestClient, name: &str, may_be_superuser| {
        let proxied = ProxiedUser {
            name: name.to_owned(),
            may_be_superuser,
            client: None,
        };
        let dfs = client.dfs().as_user(&proxied);
        let created = client.block_on(dfs.mkdirs("/made", 0o755, true));
        created.map_err(|error| error.class())
    };
    let denied = Err(Some(FaultClass::AccessDenied));
    assert_eq!(outcome(&node, "ann", true), denied, "the root is not hers");
    // The superuser's name alone is not enough. The node must also set `may_be_superuser`.
    assert_eq!(outcome(&node, &superuser, false), denied);
    assert_eq!(outcome(&node, &superuser, true), Ok(true));
    let forbidden = Err(Some(FaultClass::Forbidden));
    assert_eq!(
        outcome(&admin, "ann", false),
        forbidden,
        "only nodes may act for other users"
    );

    cluster.dfs(&["-chmod", "777", "/made"]).ok();
    node.block_on(async {
        // There are more users than cached sessions, and their files outlive the gateway's handle.
        let gateway = hadal_client::Client::from(node.dfs());
        let mut writers = Vec::new();
        for index in 0..130 {
            let user = gateway.as_user(&format!("u{index}"));
            writers.push(user.create(&format!("/made/{index}")).await.unwrap());
        }
        drop(gateway);
        writers[0].write_bytes("data".into()).await.unwrap();
        writers[0].close().await.unwrap();
    });
    let stat = cluster.dfs(&["-stat", "%u %b", "/made/0", "/made/129"]);
    assert_eq!(stat.ok().stdout, "u0 4\nu129 0\n");
}
