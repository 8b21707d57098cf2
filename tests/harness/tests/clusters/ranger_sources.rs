//! Tests how real NameNodes obtain Ranger's policies, and what they do without good ones.

use crate::console::expect;
use chrono::{DateTime, TimeDelta, Utc};
use harness::{Output, Roles, TestClient, TestCluster, await_success, eventually, take_turn};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

/// Returns policies that keep the role `interns` out of `/`.
fn policies(version: u64) -> Value {
    json!({"serviceName": "lake", "policyVersion": version, "policies": [{
        "id": 7,
        "resources": {"path": {"values": ["/"], "isRecursive": true}},
        "denyPolicyItems": [{"accesses": [{"type": "read"}], "roles": ["interns"]}],
    }]})
}

fn roles(version: u64, intern: &str) -> Value {
    let role = json!({"name": "interns", "users": [{"name": intern}]});
    json!({"serviceName": "lake", "roleVersion": version, "rangerRoles": [role]})
}

fn add_bob(cluster: &TestCluster) {
    let tls = cluster.root().join("tls");
    cluster
        .hadal(&format!(
            "tls issue --role client --name bob {}",
            tls.display()
        ))
        .ok();
}

fn list(cluster: &TestCluster) -> Output {
    cluster.hadal("-D tls.name=bob dfs -ls /")
}

fn await_denial(cluster: &TestCluster, what: &str) {
    eventually(what, || {
        let output = list(cluster);
        output
            .stderr
            .contains("Permission denied")
            .then_some(())
            .ok_or(output.stderr)
    });
}

/// What a fake Ranger Admin serves. It answers 503 in place of `null`.
struct Downloads {
    policies: Value,
    roles: Value,
    tags: Value,
    /// The `Authorization` header that it requires.
    login: Option<&'static str>,
    not_modified: usize,
}

impl Downloads {
    fn respond(&mut self, request: &str) -> (u16, String) {
        let is_secure = request.contains("/secure/");
        if !self
            .login
            .map_or(!is_secure, |it| is_secure && request.contains(it))
        {
            return (401, String::new());
        }
        let request = request.replace("/secure/", "/");
        let (json, parameter, field) = match request.split('?').next() {
            Some("GET /service/plugins/policies/download/lake") => {
                (&self.policies, "lastKnownVersion", "policyVersion")
            }
            Some("GET /service/roles/download/lake") => {
                (&self.roles, "lastKnownRoleVersion", "roleVersion")
            }
            Some("GET /service/tags/download/lake") => {
                (&self.tags, "lastKnownVersion", "tagVersion")
            }
            _ => return (404, String::new()),
        };
        if request.contains(&format!("{parameter}={} ", json[field])) {
            self.not_modified += 1;
            return (304, String::new());
        }
        (if json.is_null() { 503 } else { 200 }, json.to_string())
    }
}

/// Starts a fake Ranger Admin, and returns its URL.
fn serve(downloads: Arc<Mutex<Downloads>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let request: String = lines.take_while(|it| !it.is_empty()).collect();
            let (status, body) = downloads.lock().unwrap().respond(&request);
            let headers = format!("Connection: close\r\nContent-Length: {}", body.len());
            // The NameNode may have been killed.
            let _ = write!(stream, "HTTP/1.1 {status} -\r\n{headers}\r\n\r\n{body}");
        }
    });
    url
}

#[test]
fn policies_are_polled_cached_and_required() {
    let _turn = take_turn();
    let downloads = Arc::new(Mutex::new(Downloads {
        policies: policies(1),
        roles: roles(1, "eve"),
        tags: Value::Null,
        login: None,
        not_modified: 0,
    }));
    let url = serve(Arc::clone(&downloads));
    let admin = || downloads.lock().unwrap();
    let cluster = TestCluster::start_with_environment(
        1,
        &[
            (
                "HADAL_RANGER__ADMIN_URLS",
                &format!("['{url}/gone', '{url}']"),
            ),
            ("HADAL_RANGER__SERVICE", "lake"),
            ("HADAL_RANGER__POLL_INTERVAL", "50ms"),
        ],
    );
    add_bob(&cluster);
    list(&cluster).ok();
    eventually("the NameNode states its version", || {
        (admin().not_modified > 0)
            .then_some(())
            .ok_or_else(String::new)
    });

    admin().roles = roles(2, "bob");
    await_denial(&cluster, "a change of roles alone takes effect");

    admin().policies = json!({"policyVersion": 2, "policies": [], "policyDeltas": [{}]});
    expect(&cluster, "nn1", "/healthz", 503, "policyDeltas");
    expect(&cluster, "nn1", "/readyz", 200, "ready");
    let metrics = expect(&cluster, "nn1", "/metrics", 200, "{cause=\"ranger\"} 1");
    assert!(metrics.contains("hadal_namenode_ranger_policy_version 1"));
    assert!(cluster.hadal("status").stdout.contains("policyDeltas"));
    list(&cluster).fails(1, &["Permission denied"]);

    admin().policies = Value::Null;
    cluster.kill_node("nn1");
    cluster.start_node("nn1");
    list(&cluster).fails(1, &["Permission denied"]);

    cluster.kill_node("nn1");
    std::fs::remove_file(cluster.data("nn1").join("ranger-policies.json")).unwrap();
    cluster.try_start_node("nn1").ok();
    expect(&cluster, "nn1", "/healthz", 503, "serves no users");
    let impatient = cluster.hadal("-D tls.name=bob -D client.retry_window=1s dfs -ls /");
    impatient.fails(1, &["no Ranger policies"]);

    admin().policies = json!({"policyVersion": 3, "policies": []});
    await_success("the NameNode serves users", || list(&cluster));

    // No tags have ever been downloaded.
    let useless = [
        Value::Null,
        json!({}),
        json!({"op": "replace", "serviceName": "pond"}),
    ];
    for (tags, version) in useless.into_iter().zip([4, 6, 8]) {
        let mut revoking = policies(version);
        revoking["tagPolicies"] = json!({"policies": [{
            "id": 1,
            "resources": {"tag": {"values": ["PII"]}},
            "denyPolicyItems": [{"users": ["eve"], "accesses": [{"type": "hdfs:read"}]}],
        }]});
        admin().tags = tags;
        admin().policies = revoking.clone();
        await_denial(&cluster, "a revocation takes effect without tags");
        expect(&cluster, "nn1", "/healthz", 503, "apply to all paths");
        revoking["policyVersion"] = json!(version + 1);
        revoking["policies"] = json!([]);
        admin().policies = revoking;
        await_success("the revocation is lifted", || list(&cluster));
    }
}

/// Returns tags with which `/` expires in `seconds`.
fn tags(version: u64, seconds: i64) -> Value {
    let expiry = DateTime::<Utc>::from(SystemTime::now()) + TimeDelta::seconds(seconds);
    let date = expiry.format("%Y-%m-%dT%H:%M:%S%.3fZ").to_string();
    json!({
        "tagVersion": version,
        "tags": {"1": {"type": "EXPIRES_ON", "attributes": {"expiry_date": date}}},
        "serviceResources": [{"id": 1, "resourceElements": {"path": {"values": ["/"]}}}],
        "resourceToTagIds": {"1": [1]},
    })
}

#[test]
fn tags_expire_and_problems_do_not_delay_revocations() {
    let _turn = take_turn();
    let by_tag = json!({"policies": [{
        "id": 1,
        "resources": {"tag": {"values": ["EXPIRES_ON"]}},
        "denyPolicyItems": [{
            "groups": ["public"],
            "accesses": [{"type": "hdfs:read"}],
            "conditions": [{"type": "accessed-after-expiry", "values": ["yes"]}],
        }],
    }]});
    let downloads = Arc::new(Mutex::new(Downloads {
        policies: json!({"policyVersion": 1, "policies": [], "tagPolicies": by_tag}),
        roles: roles(1, "bob"),
        tags: json!({"op": "add_or_update", "tagVersion": 1}),
        login: Some("Basic bm46c2VjcmV0"),
        not_modified: 0,
    }));
    let urls = format!("['{}']", serve(Arc::clone(&downloads)));
    let admin = || downloads.lock().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let password = dir.path().join("password");
    std::fs::write(&password, "secret\n").unwrap();
    let variables = [
        ("HADAL_RANGER__ADMIN_URLS", urls.as_str()),
        ("HADAL_RANGER__SERVICE", "lake"),
        ("HADAL_RANGER__POLL_INTERVAL", "50ms"),
        ("HADAL_RANGER__USER", "nn"),
        ("HADAL_RANGER__ALLOW_PASSWORD_OVER_HTTP", "true"),
        ("HADAL_RANGER__PASSWORD_FILE", password.to_str().unwrap()),
    ];
    let cluster = TestCluster::start_with_environment(1, &variables);
    add_bob(&cluster);
    list(&cluster).ok();

    admin().tags = tags(2, 1);
    await_denial(&cluster, "the tag expires");
    admin().tags = tags(3, 86_400);
    await_success("the tag is renewed", || list(&cluster));

    admin().tags = Value::Null;
    // This is reported only after the previous download has been cached.
    expect(&cluster, "nn1", "/healthz", 503, "download the tags");
    cluster.kill_node("nn1");
    cluster.start_node("nn1");
    list(&cluster).ok();
    let mut revoking = policies(2);
    revoking["tagPolicies"] = by_tag;
    revoking["securityZones"] = json!({"a": {"resources": [{"path": ["/a"]}]}});
    admin().policies = revoking;
    await_denial(&cluster, "the revocation takes effect");
    expect(&cluster, "nn1", "/healthz", 503, "securityZones");
}

#[test]
fn policy_file_is_reloaded_on_standbys_too() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("policies.json");
    let write = |version, intern| {
        std::fs::write(&file, format!("{}{}", policies(version), roles(1, intern))).unwrap();
    };
    write(1, "eve");
    let variables = [("HADAL_RANGER__POLICY_FILE", file.to_str().unwrap())];
    let cluster = TestCluster::unstarted(1, 2, 1, &variables, &[]);
    cluster.up().ok();
    add_bob(&cluster);
    list(&cluster).ok();

    write(2, "bob");
    for id in ["nn1", "nn2"] {
        expect(&cluster, id, "/metrics", 200, "ranger_policy_version 2");
    }
    let client = TestClient::new(&cluster);
    let (active, _) = Roles::new(&cluster, &client).settled();
    cluster.dev(&["stop", &active]).ok();
    list(&cluster).fails(1, &["Permission denied"]);
}
