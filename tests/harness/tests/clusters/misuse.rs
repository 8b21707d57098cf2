//! Tests invalid uses of append, truncate, lease recovery and decommissioning. Each attempt must
//! fail with an explanation and exit code 1, and change nothing.

use hadal_client_core::AppendOptions;
use harness::{
    TestClient, TestCluster, WAIT_LIMIT, Writer, assert_contains, eventually, take_turn,
};

const WRITER: &str = env!("CARGO_BIN_EXE_harness-writer");

/// Tries invalid appends, truncations, lease recoveries and replication factors.
#[test]
fn invalid_appends_truncates_and_lease_recoveries_fail_with_clear_errors() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    cluster.write_local("five", "12345");
    cluster.dfs(&["-mkdir", "/d"]).ok();
    cluster.dfs(&["-put", "five", "/f"]).ok();
    let mut writer = Writer::create(WRITER, &cluster, "/open", 1);
    writer.write(1_000, "hflush");
    let recover = |path: &str| cluster.run(&["debug", "recoverLease", "-path", path]);
    let cases = [
        // Append to a directory, to a file that another client is writing, and to a path whose
        // parent is a file.
        (cluster.dfs(&["-appendToFile", "five", "/d"]), "directory"),
        (cluster.dfs(&["-appendToFile", "five", "/open"]), "/open"),
        (cluster.dfs(&["-appendToFile", "five", "/f/g"]), "/f"),
        // Truncate past the end and to a negative length. Then truncate a directory, an open file
        // and a missing file.
        (cluster.dfs(&["-truncate", "6", "/f"]), "larger"),
        (cluster.dfs(&["-truncate", "-1", "/f"]), "-1"),
        (cluster.dfs(&["-truncate", "0", "/d"]), "/d"),
        (cluster.dfs(&["-truncate", "0", "/open"]), "/open"),
        (cluster.dfs(&["-truncate", "0", "/none"]), "/none"),
        // Recover the lease on a missing file and on a directory.
        (recover("/none"), "/none"),
        (recover("/d"), "/d"),
        // Set the replication factor above the maximum and to zero.
        (cluster.dfs(&["-setrep", "513", "/f"]), "512"),
        (cluster.dfs(&["-setrep", "0", "/f"]), ">= 1"),
    ];
    for (output, word) in cases {
        output.refused(&[word]);
        assert!(!output.stderr.contains("panicked"), "{}", output.stderr);
    }
    // A closed file needs no recovery, so the first attempt succeeds.
    assert_eq!(recover("/f").ok().stdout, "recoverLease SUCCEEDED on /f\n");
    assert_eq!(cluster.cat("/f"), "12345");
    // The open file's writer was not affected.
    writer.write(1_000, "hsync");
    assert_eq!(writer.command("close"), Ok(2_000));
    // After a lease recovery, the previous writer is rejected.
    let mut writer = Writer::append(WRITER, &cluster, "/open", 1).expect("the file is closed");
    let flushed = writer.write(1_000, "hflush");
    cluster
        .hadal("debug recoverLease -path /open -retries 100")
        .ok();
    let late = writer
        .command("write 1000")
        .and_then(|_| writer.command("hflush"));
    let late = late.and_then(|_| writer.command("close"));
    assert!(late.is_err(), "the old writer closed at {late:?}");
    let length = cluster.dfs(&["-stat", "%b", "/open"]).ok().stdout;
    assert_eq!(length.trim(), flushed.to_string());
}

/// Decommissioning cannot finish because no other DataNode is available for the third replicas.
/// `fsck` names the blocking files, and decommissioning finishes once their replication factor is
/// reduced. `-listOpenFiles -blockingDecommission` lists only files that are both open and
/// blocking.
#[test]
fn stuck_decommission_lists_the_blocking_files() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    cluster.write_local("five", "12345");
    cluster.dfs(&["-put", "five", "/three"]).ok();
    cluster.dfs(&["-put", "five", "/two"]).ok();
    cluster.dfs(&["-setrep", "2", "/two"]).ok();
    let exclude = cluster.local("exclude");
    std::fs::write(&exclude, "").expect("the exclude file is written");
    let path = format!("{exclude:?}");
    cluster.reconfigure("nn1", &[("hosts_exclude", &path)]);
    cluster.await_healthy("/", WAIT_LIMIT);
    // One open file has a complete first block that needs three replicas. The other open file has a
    // single block that is still under construction.
    let (client, mut writer) = (
        TestClient::new(&cluster),
        Writer::create(WRITER, &cluster, "/writing", 1),
    );
    writer.write(1_000, "hflush");
    cluster.dfs(&["-put", "five", "/held"]).ok();
    let dfs = client.dfs();
    let new_block = AppendOptions { new_block: true };
    let held = client.block_on(dfs.append("/held", &new_block));
    let mut held = held.expect("the append succeeds");
    let blocking = |extra_args: &[&str]| {
        let all = [
            &["dfsadmin", "-listOpenFiles", "-blockingDecommission"],
            extra_args,
        ]
        .concat();
        let output_text = cluster.run(&all).ok().stdout;
        let lines = output_text.lines().skip(1).map(|line| {
            let path = line.split('\t').next_back().unwrap_or_default();
            path.to_owned()
        });
        lines.collect::<Vec<_>>()
    };
    assert!(
        blocking(&[]).is_empty(),
        "no DataNode is being decommissioned yet"
    );
    std::fs::write(&exclude, "dn2\n").expect("the exclude file is written");
    cluster.hadal("dfsadmin -refreshNodes").ok();
    let status = |it: &str| cluster.await_report(&[&format!("Decommission Status : {it}")]);
    status("Decommission in progress");
    // One of the two replicas of `/two` may have been on dn2. If so, `/two` is also listed until
    // that replica has been copied to another DataNode.
    eventually("fsck lists only /three", || {
        let output_text = cluster.hadal("fsck /").stdout;
        let held = output_text
            .lines()
            .any(|line| line.starts_with("/three:") && line.contains("nder"));
        (held && !output_text.contains("/two:"))
            .then_some(())
            .ok_or(output_text)
    });
    eventually("only /held is listed", || {
        let listed = blocking(&[]);
        (listed == ["/held"]).then_some(()).ok_or(listed.join(" "))
    });
    assert_eq!(blocking(&["-path", "/held"]), ["/held"]);
    assert!(blocking(&["-path", "/writing"]).is_empty());
    let all = cluster.hadal("dfsadmin -listOpenFiles").ok().stdout;
    assert_contains(&all, &["/held", "/writing"]);
    client.block_on(held.close()).expect("close the file");
    assert_eq!(writer.command("close"), Ok(1_000));
    for path in ["/held", "/writing"] {
        cluster.dfs(&["-rm", "-skipTrash", path]).ok();
    }
    cluster.dfs(&["-setrep", "2", "/three"]).ok();
    status("Decommissioned");
    assert!(cluster.cat("/three") == "12345");
}
