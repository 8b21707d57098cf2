//! Tests the audit log of a real NameNode.

use crate::console::http_request;
use hadal_proto::client::CallerContext;
use harness::{TestClient, TestCluster, eventually, take_turn};

#[test]
fn audit_log_records_user_operation_address_and_outcome() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let admin = TestClient::new(&cluster);
    let superuser = admin.config().cluster.superuser.as_str();
    cluster.dfs(&["-mkdir", "/private"]).ok();
    cluster.dfs(&["-chmod", "700", "/private"]).ok();
    let ann = TestClient::for_user(&cluster, "ann");
    let dfs = ann.dfs_quick(|it| it.caller_context = CallerContext::new(b"job\n7", b"sig"));
    let created = ann.block_on(dfs.mkdirs("/private/a", 0o755, true));
    assert!(created.is_err(), "only the superuser may write to /private");
    for (user, status) in [("bob", 403), (superuser, 200)] {
        let head = format!("GET /webhdfs/v1/private?op=LISTSTATUS&user.name={user}");
        let response =
            http_request(&cluster, "nn1", &head, "").expect("the NameNode responds over HTTP");
        assert_eq!(response.0, status, "{}", response.1);
    }

    let owner = format!("{superuser}:supergroup");
    let line = |allowed: bool, user: &str, auth: &str, action: &str, proto: &str| {
        format!(
            "INFO FSNamesystem.audit: allowed={allowed}\tugi={user} (auth:{auth})\tip=/127.0.0.1\t{action}\tproto={proto}\n"
        )
    };
    let (certificate, simple) = ("CERTIFICATE", "SIMPLE");
    let created = format!("cmd=mkdirs\tsrc=/private\tdst=null\tperm={owner}:rwxr-xr-x");
    let closed = format!("cmd=setPermission\tsrc=/private\tdst=null\tperm={owner}:rwx------");
    let denied = "cmd=mkdirs\tsrc=/private/a\tdst=null\tperm=null";
    let listed = "cmd=listStatus\tsrc=/private\tdst=null\tperm=null";
    let expected = [
        line(true, superuser, certificate, &created, "hadal"),
        line(true, superuser, certificate, &closed, "hadal"),
        line(
            false,
            "ann",
            certificate,
            denied,
            "hadal\tcallerContext=job\\n7:sig",
        ),
        line(false, "bob", simple, listed, "webhdfs"),
        line(true, superuser, simple, listed, "webhdfs"),
    ];
    let path = cluster.root().join("logs/nn1-audit.log");
    eventually("the lines are in the audit log", || {
        let log = std::fs::read_to_string(&path).map_err(|error| error.to_string())?;
        match expected.iter().find(|line| !log.contains(*line)) {
            Some(line) => Err(format!("{line:?} not found in\n{log}")),
            None => Ok(()),
        }
    });
}

#[test]
fn audit_log_and_explanations_name_the_deciding_policy() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let [policies, groups] = ["policies", "groups"].map(|it| dir.path().join(it));
    let json = r#"{"policies": [{"id": 7, "name": "drop box",
        "resources": {"path": {"values": ["/"]}},
        "policyItems": [{"groups": ["staff"], "accesses": [{"type": "write"}]}],
        "denyPolicyItems": [{"groups": ["staff"], "accesses": [{"type": "read"}]}]}]}"#;
    std::fs::write(&policies, json).unwrap();
    std::fs::write(&groups, "staff: ann\n").unwrap();
    let settings = [
        ("HADAL_RANGER__POLICY_FILE", policies.to_str().unwrap()),
        ("HADAL_CLUSTER__GROUPS", groups.to_str().unwrap()),
    ];
    let cluster = TestCluster::start_with_environment(1, &settings);
    // The NameNode has not seen this user yet, so it has to look up her groups.
    let explained = cluster.run(&["access", "explain", "ann", "/"]).ok();
    let line = "list     denied   needs r-x on /: denied by Ranger policy 7 (\"drop box\")";
    assert!(explained.stdout.contains(line), "{}", explained.stdout);

    for (request, status) in [
        ("PUT /webhdfs/v1/new?op=MKDIRS", 200),
        ("GET /webhdfs/v1/?op=LISTSTATUS", 403),
    ] {
        let response =
            http_request(&cluster, "nn1", &format!("{request}&user.name=ann"), "").unwrap();
        assert_eq!(response.0, status, "{}", response.1);
    }
    let path = cluster.root().join("logs/nn1-audit.log");
    eventually("both lines name the policy", || {
        let log = std::fs::read_to_string(&path).map_err(|error| error.to_string())?;
        let has = |verdict: &str| {
            log.lines()
                .any(|it| it.contains(verdict) && it.ends_with("\tpolicy=7"))
        };
        (has("allowed=true") && has("allowed=false"))
            .then_some(())
            .ok_or(log)
    });
}
