//! Tests that flushed bytes survive in write buffers when every DataNode is killed.

use crate::console::expect;
use harness::{
    Output, Pattern, TestCluster, Writer, assert_contains, await_success, eventually, find_files,
    take_turn,
};
use nix::sys::signal::{Signal, kill};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

const WRITER: &str = env!("CARGO_BIN_EXE_harness-writer");
const DATANODES: [&str; 3] = ["dn1", "dn2", "dn3"];

/// Returns the cluster's directory of write buffers, if it has one.
fn buffer_dir(cluster: &TestCluster) -> Option<PathBuf> {
    let mut entries = std::fs::read_dir("/dev/shm").unwrap().flatten();
    let link = entries.find(|it| it.path().read_link().is_ok_and(|to| to == cluster.root()))?;
    Some(link.path().with_extension(""))
}

/// Flushes to the new file `/SEED`, and kills all DataNodes at once. Returns the flushed bytes.
fn flush_and_crash(cluster: &TestCluster, seed: u64) -> Vec<u8> {
    let pids = DATANODES.map(|id| cluster.pid(id));
    let mut writer = Writer::create(WRITER, cluster, &format!("/{seed}"), seed);
    writer.write(300_000, "hflush");
    for id in DATANODES {
        eventually("the stream has a write buffer", || {
            writer.write(100, "hflush");
            let metrics = expect(cluster, id, "/metrics", 200, "write_buffers_active 1");
            let is_used = !metrics.contains("write_buffers_used_bytes 0");
            is_used.then_some(()).ok_or(metrics)
        });
    }
    if seed == 1 {
        eventually("buffered flushes are counted", || {
            let metrics = expect(cluster, "dn1", "/metrics", 200, "{path=\"buffered\"}");
            let is_counted = !metrics.contains("{path=\"buffered\"} 0");
            is_counted.then_some(()).ok_or(metrics)
        });
    }
    let lengths = [1, 5000, 77].map(|bytes| writer.write(bytes, "hflush"));
    // Freeze them first, so that none sees another die and writes out its buffers.
    for pid in pids {
        kill(pid, Signal::SIGSTOP).unwrap();
    }
    writer.kill();
    cluster.kill_nodes(&DATANODES);
    Pattern(seed).bytes(0, lengths[2] as usize)
}

/// Returns whether a file of write buffers has a record with a label.
fn has_leftovers(file: &Path) -> bool {
    let bytes = std::fs::read(file).unwrap();
    bytes[4096..2 << 20]
        .iter()
        .step_by(256)
        .any(|slot| *slot != 0)
}

fn buffer_files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap();
    entries.map(|it| it.unwrap().path()).collect()
}

/// Repeats [`flush_and_crash`] until no DataNode has written out its buffers before the kill.
/// Returns the last seed and its bytes.
fn crash_with_leftovers(cluster: &TestCluster, dir: &Path, seeds: Range<u64>) -> (u64, Vec<u8>) {
    for seed in seeds {
        let flushed = flush_and_crash(cluster, seed);
        let files = buffer_files(dir);
        if files.iter().filter(|it| has_leftovers(it)).count() == DATANODES.len() {
            return (seed, flushed);
        }
        for id in DATANODES {
            cluster.start_datanode(id);
        }
        assert_recovered(cluster, seed, &flushed);
    }
    panic!("no crash left write buffers on every DataNode");
}

fn set_buffer_dir(cluster: &TestCluster, id: &str, value: &str) {
    let section = format!("[datanode]\nwrite_buffer_dir = \"{value}\"\n");
    let config = cluster.config(id);
    let others = config.split_inclusive('\n');
    let others = others.filter(|it| !it.starts_with("write_buffer_dir"));
    let config = String::from_iter(others).replace("[datanode]\n", &section);
    std::fs::write(cluster.config_file(id), config).unwrap();
}

fn assert_recovered(cluster: &TestCluster, seed: u64, flushed: &[u8]) {
    await_success("the lease is recovered", || {
        cluster.hadal(&format!("debug recoverLease -path /{seed} -retries 100"))
    });
    cluster.hadal(&format!("dfs -get /{seed} {seed}")).ok();
    let found = std::fs::read(cluster.local(&seed.to_string())).unwrap();
    assert_eq!(found.len(), flushed.len());
    assert!(found == flushed, "the content differs");
}

#[test]
fn flushed_bytes_survive_killing_every_datanode() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    assert_contains(
        &cluster.hadal("doctor").stdout,
        &["hflush uses those in /dev/shm/"],
    );
    let dir = buffer_dir(&cluster).expect("the cluster has write buffers");

    let (seed, flushed) = crash_with_leftovers(&cluster, &dir, 1..20);
    assert_contains(&cluster.hadal("doctor").stdout, &["left flushed bytes"]);
    // Recovery takes the shortest replica, so it would notice if this node ignored its leftovers.
    set_buffer_dir(&cluster, "dn3", "off");
    for id in DATANODES {
        cluster.start_datanode(id);
    }
    expect(&cluster, "dn3", "/metrics", 200, "write_buffers_active 0");
    let doctor = cluster.hadal("doctor -D datanode.write_buffer_dir=off");
    assert_contains(&doctor.stdout, &["write buffers: none"]);
    assert_recovered(&cluster, seed, &flushed);
    drop(cluster);
    assert!(!dir.exists());
}

#[test]
fn leftovers_are_drained_by_dev_down_and_before_an_export() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    let dir = buffer_dir(&cluster).unwrap();
    let (seed, flushed) = crash_with_leftovers(&cluster, &dir, 20..40);
    cluster.dev(&["down"]).ok();
    assert_eq!(buffer_dir(&cluster), None);
    cluster.up().ok();
    assert_recovered(&cluster, seed, &flushed);

    let (_, flushed) = crash_with_leftovers(&cluster, &dir, 40..60);
    // Move the leftovers out of sight of `hadal dev`, so that the export has to write them out.
    let moved = cluster.local("buffers");
    std::fs::create_dir(&moved).unwrap();
    for file in buffer_files(&dir) {
        std::fs::copy(&file, moved.join(file.file_name().unwrap())).unwrap();
        std::fs::remove_file(file).unwrap();
    }
    for id in DATANODES {
        set_buffer_dir(&cluster, id, moved.to_str().unwrap());
    }
    cluster.hadal("export host out").ok();
    let mut replicas = find_files(&cluster.local("out"), "blk_");
    replicas.retain(|path| std::fs::read(path).unwrap() == flushed);
    assert_eq!(replicas.len(), DATANODES.len());
}

fn drain(cluster: &TestCluster, id: &str) -> Output {
    let mut command = harness::without_settings();
    command.args(["datanode", "-drain", "--id", id, "--config"]);
    harness::run(command.arg(cluster.config_file(id)))
}

#[test]
fn buffers_are_tracked_through_changed_settings_missing_disks_and_removal() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    let parent = tempfile::tempdir_in("/dev/shm").unwrap();
    let [old, new] = ["old", "new"].map(|it| parent.path().join(it));
    cluster.kill_nodes(&DATANODES);
    for id in DATANODES {
        set_buffer_dir(&cluster, id, old.to_str().unwrap());
        cluster.start_datanode(id);
    }
    cluster.await_live(DATANODES.len(), Duration::from_secs(60));
    drain(&cluster, "dn1").fails(1, &["dn1 is still using its write buffers"]);
    let (seed, flushed) = crash_with_leftovers(&cluster, &old, 60..80);

    let volumes = cluster.volumes("dn1");
    for volume in &volumes {
        std::fs::rename(volume, volume.with_extension("away")).unwrap();
    }
    drain(&cluster, "dn1").fails(1, &["still holds flushed bytes"]);
    for volume in &volumes {
        std::fs::rename(volume.with_extension("away"), volume).unwrap();
    }
    set_buffer_dir(&cluster, "dn1", "off");
    set_buffer_dir(&cluster, "dn2", "off");
    set_buffer_dir(&cluster, "dn3", new.to_str().unwrap());
    // The leftovers of the other DataNodes are not its concern.
    drain(&cluster, "dn1").ok();
    assert_eq!(buffer_files(&old).len(), 2);
    for id in DATANODES {
        cluster.start_datanode(id);
    }
    assert_recovered(&cluster, seed, &flushed);
    eventually("the old directory is empty", || {
        let files = buffer_files(&old);
        files.is_empty().then_some(()).ok_or(format!("{files:?}"))
    });
    for id in DATANODES {
        assert!(!cluster.log(id).contains("not all write buffers"), "{id}");
    }

    expect(&cluster, "dn3", "/metrics", 200, "write_buffers_active 1");
    std::fs::remove_dir_all(&new).unwrap();
    expect(&cluster, "dn3", "/metrics", 200, "write_buffers_active 0");
    cluster.kill_node("dn3");
    cluster.start_datanode("dn3");
    eventually("the loss is logged", || {
        let log = cluster.log("dn3");
        log.contains("not all write buffers")
            .then_some(())
            .ok_or(log)
    });
}
