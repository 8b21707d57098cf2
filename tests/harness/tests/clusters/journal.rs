//! Tests the JournalNode quorum with one and with two of the three nodes down.

use harness::{TestCluster, await_success, await_text, eventually, take_turn};

/// Everything works with one JournalNode down. With two down, no edits are acknowledged and the
/// health check names the problem. Writes resume once a majority is back. Querying the state of an
/// unknown NameNode is an error.
#[test]
fn writes_require_a_majority_of_journalnodes() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.dfs(&["-mkdir", "/before"]).ok();
    let unknown = cluster.hadal("haadmin -getServiceState nn9");
    unknown.fails(255, &["no NameNode `nn9'", "configured IDs: nn1"]);
    assert_eq!(unknown.stdout, "");
    let healthy = cluster.hadal("haadmin -checkHealth nn1").ok();
    assert_eq!((&*healthy.stdout, &*healthy.stderr), ("", ""));
    cluster.kill_node("jn1");
    for name in ["/one", "/one/a", "/one/b"] {
        cluster.dfs(&["-mkdir", name]).ok();
    }
    cluster.kill_node("jn3");
    let rejected = cluster.hadal("-D client.retry_window=3s dfs -mkdir /two");
    assert_eq!((rejected.code, &*rejected.stdout), (1, ""));
    assert!(
        rejected.stderr.starts_with("mkdir: "),
        "{}",
        rejected.stderr
    );
    eventually("the health check fails", || {
        let output = cluster.hadal("haadmin -checkHealth nn1");
        let texts = ["Health check failed: ", "jn1", "jn3"];
        let all = texts.iter().all(|text| output.stderr.contains(text));
        match (output.code, all) {
            (255, true) => Ok(()),
            _ => Err(format!("{}: {}", output.code, output.stderr)),
        }
    });
    cluster.start_node("jn1");
    await_success("mkdir succeeds with two JournalNodes", || {
        cluster.dfs(&["-mkdir", "-p", "/three"])
    });
    let names = cluster.dfs(&["-ls", "-C", "-R", "/"]).ok().stdout;
    let acknowledged = ["/before", "/one", "/one/a", "/one/b", "/three"];
    // The unacknowledged directory may or may not exist.
    let existing: Vec<&str> = names.lines().filter(|name| *name != "/two").collect();
    assert_eq!(existing, acknowledged);
    // The listing must be the same after the NameNode restarts and recovers the journal.
    cluster.start_node("jn3");
    cluster.kill_node("nn1");
    cluster.start_node("nn1");
    assert_eq!(cluster.dfs(&["-ls", "-C", "-R", "/"]).ok().stdout, names);
}

/// Edits that exist only in the journal survive NameNode restarts. The NameNode reports how many
/// edits a stopped JournalNode is missing. After a NameNode restart, that lag is reported as
/// unknown, because the NameNode has not written to the JournalNode since.
#[test]
fn journaled_edits_survive_restarts_and_lag_is_reported() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let restart = || {
        cluster.dev(&["stop", "nn1"]).ok();
        cluster.start_node("nn1");
        await_text(&["OFF"], || cluster.hadal("dfsadmin -safemode get").stdout);
    };
    cluster.dfs(&["-mkdir", "/one"]).ok();
    restart();
    cluster.dfs(&["-mkdir", "/two"]).ok();
    restart();
    assert_eq!(cluster.ls("/"), "/one\n/two\n");
    let await_jn3_lag = |is_expected: &dyn Fn(&serde_json::Value) -> bool| {
        eventually("jn3 has the expected lag", || {
            let stats = cluster.debug(&["nn-stats"])?;
            let lags = stats["journal_lag"]
                .as_array()
                .ok_or("journal_lag is not a list")?
                .clone();
            let known = lags.iter().find(|lag| lag["name"] == "jn3");
            let behind = known.ok_or(stats.to_string())?["behind"].clone();
            is_expected(&behind)
                .then_some(())
                .ok_or_else(|| stats.to_string())
        });
    };
    await_jn3_lag(&|behind| *behind == 0);
    cluster.kill_node("jn3");
    cluster.dfs(&["-mkdir", "/three"]).ok();
    await_jn3_lag(&|behind| *behind == 1);
    restart();
    await_jn3_lag(&serde_json::Value::is_null);
    let names = cluster.ls("/");
    assert_eq!(names, "/one\n/three\n/two\n");
}
