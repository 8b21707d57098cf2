//! Runs `hadal-bench hardware` from end to end.

use harness::{assert_contains, find_files};
use std::fs;
use std::process::Command;

/// The environment names a live cluster's directories, as it might on that cluster's hosts.
#[test]
fn hardware_ignores_a_live_clusters_settings_and_cleans_up() {
    let dir = tempfile::tempdir().unwrap();
    let live = dir.path().join("live");
    fs::create_dir(&live).unwrap();
    fs::write(live.join("edits"), "acknowledged").unwrap();
    fs::write(dir.path().join("ssh"), "exec sh -c \"$2\"").unwrap();
    let hosts = [1, 2, 3].map(|host| format!("127.0.0.{host}:{}", live.display()));
    let variables = [
        "HADAL_CONFIG",
        "HADAL_JOURNALNODE__DIR",
        "HADAL_NAMENODE__DIR",
        "HADAL_TLS__DIR",
    ];
    let mut bench = Command::new(env!("CARGO_BIN_EXE_hadal-bench"));
    bench
        .current_dir(dir.path())
        .envs(variables.map(|name| (name, &live)))
        .args("hardware --quick --no-hdfs --seconds 0 --threads 2 --files 1000 --out .".split(' '))
        .args(["--ssh", "sh ssh", "--journalnodes", &hosts.join(",")]);
    let output = harness::run(&mut bench).ok().stdout;

    assert_eq!(find_files(&live, ""), [live.join("edits")]);
    assert_eq!(fs::read(live.join("edits")).unwrap(), b"acknowledged");
    assert_eq!(harness::processes(&live), [""; 0]);
    let page = fs::read_to_string(dir.path().join("hardware.html")).unwrap();
    assert_eq!(page.matches("<svg").count(), 3);
    assert_contains(&page, &["The disk on 127.0.0.3: up to"]);
    for text in [output, page] {
        let roles = [
            "NameNode: limited by",
            "JournalNode: limited by",
            "DataNode: limited by",
        ];
        assert_contains(&text, &roles);
        assert_contains(&text, &["Assumptions:", "WARNING: A --quick run"]);
    }
}
