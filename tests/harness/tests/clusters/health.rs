//! Tests that `hadal status`, the web UI and the metrics agree, and that they show the load.

use crate::console::{expect, http_request, metric};
use harness::{Rng, Roles, TestClient, TestCluster, eventually, take_turn};
use serde_json::Value;
use std::collections::BTreeSet;

/// Keeps what does not change from one moment to the next.
fn summarize<'a>(findings: impl Iterator<Item = &'a Value>) -> BTreeSet<String> {
    findings
        .map(|it| {
            format!(
                "kind={},check={},remedy={}",
                it["kind"], it["check"], it["remedy"]
            )
        })
        .collect()
}

/// Waits until `status` has problems of these `kinds`, and the NameNodes `ids` report the same.
fn await_agreement(cluster: &TestCluster, ids: &[&str], kinds: &[&str]) {
    eventually("all verdicts agree", || {
        let status = cluster.run(&["--json", "status"]).json();
        let problems = status["problems"].as_array().unwrap();
        if !problems.iter().map(|it| &it["kind"]).eq(kinds) {
            return Err(status.to_string());
        }
        let (expected, mut metrics) = (summarize(problems.iter()), String::new());
        for id in ids {
            let (_, text) = http_request(cluster, id, "GET /api/overview", "")?;
            let health = &serde_json::from_str::<Value>(&text).unwrap()["health"];
            let findings = health["findings"].as_array().ok_or("no verdict")?.iter();
            if health["healthy"] != status["healthy"]
                || summarize(findings.filter(|it| it["level"] == "problem")) != expected
            {
                return Err(format!("{id}: {health}, but {status}"));
            }
            metrics += &http_request(cluster, id, "GET /metrics", "")?.1;
        }
        let series = metrics.lines().filter_map(|it| {
            it.strip_prefix("hadal_namenode_finding{level=\"problem\",")?
                .strip_suffix("} 1.0")
        });
        let verdict = format!(
            "\nhadal_namenode_cluster_healthy {}",
            u8::from(kinds.is_empty())
        );
        let is_same =
            BTreeSet::from_iter(series.map(String::from)) == expected && metrics.contains(&verdict);
        is_same.then_some(()).ok_or(metrics)
    });
}

/// Guarantee: there is one verdict, whichever NameNode is asked.
#[test]
fn status_web_ui_and_metrics_give_one_verdict() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 2);
    let both = ["nn1", "nn2"];
    await_agreement(&cluster, &both, &[]);

    // After their restarts, the NameNodes know dn1 only from the namespace.
    cluster.kill_nodes(&["dn1", "nn1", "nn2"]);
    cluster.start_nodes(&both);
    await_agreement(&cluster, &both, &["datanodes"]);
    for id in both {
        expect(
            &cluster,
            id,
            "/api/datanodes?state=down",
            200,
            "\"name\":\"dn1\"",
        );
    }
    cluster.start_datanode("dn1");

    let client = TestClient::new(&cluster);
    let (active, standby) = Roles::new(&cluster, &client).settled();
    cluster.kill_nodes(&["jn1", &standby[0]]);
    await_agreement(&cluster, &[&active], &["namenode", "journalnode"]);
}

#[test]
fn metrics_show_latencies_and_each_users_bytes() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 3);
    let client = TestClient::new(&cluster);
    let (active, _) = Roles::new(&cluster, &client).settled();
    let bytes = 3_000_000;
    cluster.write_local("file", Rng::fresh().bytes(bytes));
    cluster.dfs(&["-put", "file", "/"]).ok();
    let sum = |series| {
        ["dn1", "dn2", "dn3"]
            .map(|id| metric(&cluster, id, series))
            .iter()
            .sum::<f64>()
    };
    assert_eq!(
        sum("hadal_datanode_client_written_bytes_total"),
        3.0 * bytes as f64
    );
    assert!(sum("hadal_datanode_pipeline_ack_duration_seconds_count") >= 2.0);

    // WebHDFS reads a local replica without the DataNode's shards.
    let redirect = "GET /webhdfs/v1/file?op=OPEN&user.name=ann&noredirect=true";
    let (_, target) = http_request(&cluster, &active, redirect, "").unwrap();
    let target = &serde_json::from_str::<Value>(&target).unwrap()["Location"];
    let target = target.as_str().unwrap();
    let request = format!("GET {}", &target[target.find("/webhdfs").unwrap()..]);
    assert_eq!(http_request(&cluster, "dn1", &request, "").unwrap().0, 200);
    assert_eq!(sum("hadal_datanode_client_read_bytes_total"), bytes as f64);
    let ann = "hadal_namenode_user_bytes_per_second{user=\"ann\"} 50000";
    expect(&cluster, &active, "/metrics", 200, ann);

    for id in [&active, "jn1", "dn1"] {
        for family in [
            "disk_duration_seconds_count{dir=",
            "peer_latency_seconds_count{role=",
        ] {
            expect(&cluster, id, "/metrics", 200, family);
        }
    }
    for series in [
        "journal_write_duration_seconds_count{journalnode=\"jn1\"}",
        "call_phase_duration_seconds_count{phase=\"queue\"}",
        "call_phase_duration_seconds_count{phase=\"evaluation\"}",
        "call_phase_duration_seconds_count{phase=\"commit\"}",
    ] {
        let series = format!("hadal_namenode_{series}");
        eventually(&series, || {
            (metric(&cluster, &active, &series) > 0.0)
                .then_some(())
                .ok_or_else(String::new)
        });
    }
}
