//! Tests what HDFS's operators' tools rely on. `tests/programs/admin` runs the tools themselves.

use crate::console::{expect, http_request};
use harness::{TestCluster, assert_contains, eventually, take_turn};
use serde_json::Value;
use std::os::unix::fs::MetadataExt;

fn get(cluster: &TestCluster, id: &str, path: &str) -> String {
    let (status, body) = http_request(cluster, id, &format!("GET {path}"), "").unwrap();
    assert_eq!(status, 200, "{path}: {body}");
    body
}

#[test]
fn servlets_serve_hdfs_operators() {
    let _turn = take_turn();
    // Small pages make fsck resume its listings.
    let cluster = TestCluster::start_with_environment(1, &[("HADAL_NAMENODE__LISTING_LIMIT", "2")]);
    cluster.write_local("file", "0123456789");
    cluster.hadal("dfs -mkdir -p /d/a/x /d/b /d/y /d/z").ok();
    cluster.hadal("dfs -put file /d/c").ok();
    cluster.hadal("dfs -chmod 700 /d/z").ok();
    fsck_acts_as_its_caller(&cluster);
    activity_is_counted(&cluster);
    for (id, page) in [
        ("nn1", "dfshealth"),
        ("dn1", "datanode"),
        ("jn1", "journalnode"),
    ] {
        assert_contains(
            &get(&cluster, id, &format!("/{page}.html")),
            &["bookmark.js"],
        );
        assert_contains(
            &get(&cluster, id, "/conf?name=dfs.ls.limit"),
            &["<value>2</value>"],
        );
        assert_contains(
            &get(&cluster, id, "/logLevel?log=root"),
            &["Effective Level: <b>INFO"],
        );
    }
    expect(&cluster, "nn1", "/conf?name=unknown", 404, "not found");
    expect(
        &cluster,
        "nn1",
        "/topology",
        200,
        "Rack: /default-rack\n   127.0.0.1:",
    );

    get(
        &cluster,
        "nn1",
        "/logLevel?log=org.apache.hadoop.hdfs.StateChange&level=debug",
    );
    cluster.hadal("dfs -mkdir /logged").ok();
    cluster.await_log("nn1", "/logged");
    fetched_images_are_current(&cluster);
}

fn fetched_images_are_current(cluster: &TestCluster) {
    for name in ["before-first-fetch", "before-second-fetch"] {
        cluster.hadal(&format!("dfs -mkdir /{name}")).ok();
        let image = get(cluster, "nn1", "/imagetransfer?getimage=1&txid=latest");
        assert_contains(&image, &["HDFSIMG1", name, "STRING_TABLE"]);
    }
    expect(
        cluster,
        "nn1",
        "/imagetransfer?getedit=1",
        501,
        "UnsupportedOperation",
    );
}

fn fsck_acts_as_its_caller(cluster: &TestCluster) {
    let superuser = cluster.hadal("dfs -stat %u /").ok().stdout;
    let superuser = superuser.trim();
    let fsck = |user: &str, query: &str| {
        get(
            cluster,
            "nn1",
            &format!("/fsck?ugi={user}&path=%2Fd&{query}"),
        )
    };
    let report = fsck(superuser, "files=1&blocks=1&replicadetails=1");
    assert_contains(
        &report,
        &[
            "Total dirs:\t\t\t6\n",
            "/d/c 10 bytes",
            "(LIVE)",
            "'/d' is HEALTHY",
        ],
    );
    assert_contains(&fsck("ann", ""), &["Permission denied", "'/d' FAILED"]);
    let block = report
        .split([':', ' '])
        .find(|it| it.starts_with("blk_"))
        .unwrap();
    assert_contains(
        &fsck(superuser, &format!("blockId={block}+")),
        &["belongs to: /d/c"],
    );
    assert_contains(
        &fsck("ann", &format!("blockId={block}+")),
        &["Access denied for user ann"],
    );
    assert_contains(
        &fsck(superuser, "listcorruptfileblocks=1"),
        &["has no CORRUPT files"],
    );
    cluster.hadal("dfsadmin -safemode enter").ok();
    assert_contains(&fsck(superuser, "delete=1"), &["in safe mode", "FAILED"]);
    // Before each deletion, fsck relies on this call to fail in safe mode.
    let mkdirs = http_request(cluster, "nn1", "PUT /webhdfs/v1/?op=MKDIRS", "").unwrap();
    assert_contains(&mkdirs.1, &["SafeModeException"]);
    cluster.hadal("dfsadmin -safemode leave").ok();
}

fn activity_is_counted(cluster: &TestCluster) {
    assert_eq!(cluster.cat("/d/c"), "0123456789");
    cluster.hadal("dfs -rm -r -skipTrash /d").ok();
    for (id, attribute, expected) in [
        ("nn1", "FilesDeleted", 7..=7),
        ("nn1", "FilesCreated", 7..=u64::MAX),
        ("nn1", "SyncsNumOps", 4..=u64::MAX),
        ("dn1", "BytesWritten", 10..=10),
        ("dn1", "BytesRead", 10..=10),
        ("dn1", "BlocksWritten", 1..=1),
        ("dn1", "BlocksRemoved", 1..=1),
    ] {
        eventually(attribute, || {
            let text = get(cluster, id, "/jmx?qry=Hadoop:*NodeActivity*");
            let count =
                serde_json::from_str::<Value>(&text).unwrap()["beans"][0][attribute].as_u64();
            count.filter(|it| expected.contains(it)).ok_or(text)
        });
    }
}

#[test]
fn only_journald_gets_priorities_in_place_of_timestamps() {
    for is_journal in [true, false] {
        let log = tempfile::NamedTempFile::new().unwrap();
        let file = log.as_file().metadata().unwrap();
        let stream = format!("{}:{}", file.dev(), file.ino() + u64::from(!is_journal));
        // The bad endpoint is logged, and the missing file is a fatal error of two lines.
        let mut node = harness::without_settings();
        node.args(["--config", "/no\nsuch", "journalnode"])
            .env("OTEL_EXPORTER_OTLP_ENDPOINT", "https://bad endpoint")
            .env("JOURNAL_STREAM", stream)
            .stderr(log.reopen().unwrap());
        assert!(!node.status().unwrap().success());
        let text = std::fs::read_to_string(log.path()).unwrap();
        assert!(text.lines().count() >= 3, "{text}");
        assert!(
            text.lines().all(|it| it.starts_with("<3>") == is_journal),
            "{text}"
        );
        assert!(
            text.starts_with(if is_journal { "<3>ERROR trace" } else { "20" }),
            "{text}"
        );
    }
}
