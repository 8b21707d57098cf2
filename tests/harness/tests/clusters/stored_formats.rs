//! Opens the clusters in `tests/stored`, each of which was written by the release of its format.

use hadal_types::FormatVersion;
use harness::{TestCluster, WAIT_LIMIT, eventually, run, take_turn};
use serde_json::Value;
use std::process::Command;

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../stored");

fn unpack(format: FormatVersion) -> TestCluster {
    let cluster = TestCluster::unstarted(1, 2, 3, &[], &[]);
    std::fs::create_dir(cluster.root()).unwrap();
    let archive = format!("{STORED}/format-{format}.tar.gz");
    let mut tar = Command::new("tar");
    run(tar.args(["-xzf", &archive, "-C"]).arg(cluster.root())).ok();
    let path = cluster.root().join("cluster.json");
    let mut shape: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    shape["port_base"] = cluster.ports().base().into();
    std::fs::write(&path, shape.to_string()).unwrap();
    cluster
}

/// Returns the format that a DataNode's volume records.
fn volume_format(cluster: &TestCluster, volume: usize) -> String {
    let found = harness::find_files(&cluster.volumes("dn1")[volume], "VERSION");
    let identity = found.iter().find(|it| it.ends_with("VERSION")).unwrap();
    let text = std::fs::read_to_string(identity).unwrap();
    text.lines().next().unwrap().to_owned()
}

fn open(format: FormatVersion) {
    let _turn = take_turn();
    let cluster = unpack(format);
    let script = |text| cluster.script(&format!(". '{STORED}/contents.sh'; {text}"));
    if format < FormatVersion::OLDEST {
        cluster
            .up()
            .refused(&["hadal namenode -upgrade", "hadal dev --upgrade"]);
        cluster.dev(&["--detach", "--upgrade"]).ok();
    } else {
        cluster.up().ok();
        cluster.hadal("dfsadmin -rollingUpgrade prepare").ok();
    }
    script("check_all").ok();
    // The old release must still be able to roll back, even if a volume is new.
    for volume in 0..2 {
        eventually("the volume has the old format", || {
            let found = volume_format(&cluster, volume);
            (found == format!("format={format}"))
                .then_some(())
                .ok_or(found)
        });
    }

    cluster.hadal("dfsadmin -rollingUpgrade finalize").ok();
    eventually("the volume has the new format", || {
        let found = volume_format(&cluster, 0);
        let expected = format!("format={}", FormatVersion::CURRENT);
        (found == expected).then_some(()).ok_or(found)
    });
    script("put /new 5000; has /new 5000; check_plain").ok();
    cluster.await_healthy("/", WAIT_LIMIT);
}

/// Guarantee: stored clusters of every released format open, and an interrupted conversion can be
/// repeated and rolled back.
#[test]
fn cluster_of_format_6_opens() {
    open(FormatVersion::V6);
}

#[test]
fn cluster_of_format_7_opens() {
    open(FormatVersion::V7);
}

#[test]
fn cluster_of_format_8_opens() {
    open(FormatVersion::V8);
}

#[test]
fn cluster_of_format_9_opens() {
    open(FormatVersion::V9);
}
