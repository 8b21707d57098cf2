//! Tests that a directory user is the same user on every front end.

use crate::console::http_request;
use harness::{TestClient, TestCluster, take_turn};

const USER: &str = "1001@example.org";

#[test]
fn qualified_user_has_static_groups_a_home_and_a_trash() {
    let _turn = take_turn();
    let groups = format!("[{{ user = '{USER}', groups = ['42@example.org'] }}]");
    let settings = [
        ("HADAL_CLUSTER__STATIC_GROUPS", groups.as_str()),
        ("HADAL_CLUSTER__REQUIRE_GROUPS", "true"),
        ("HADAL_SECURITY__QUALIFIED_NAMES", "true"),
    ];
    let cluster = TestCluster::start_with_environment(1, &settings);
    let home = format!("/user/{USER}");
    cluster.dfs(&["-mkdir", "-p", &home, "/team"]).ok();
    cluster.dfs(&["-chown", USER, &home]).ok();
    cluster
        .dfs(&["-setfacl", "-m", "group:42@example.org:rwx", "/team"])
        .ok();

    let head = format!("PUT /webhdfs/v1/team/a?op=MKDIRS&user.name={USER}");
    let (status, body) = http_request(&cluster, "nn1", &head, "").unwrap();
    assert_eq!(status, 200, "{body}");

    // This issues the certificate.
    drop(TestClient::for_user(&cluster, USER));
    let login = format!("tls.name={USER}");
    let as_user = |args: &[&str]| {
        cluster
            .run(&[&["-D", login.as_str(), "dfs"][..], args].concat())
            .ok()
    };
    as_user(&["-rm", "-r", "/team/a"]);
    let owner = as_user(&["-stat", "%u", ".Trash/Current/team/a"]).stdout;
    assert_eq!(owner.trim(), USER);
}
