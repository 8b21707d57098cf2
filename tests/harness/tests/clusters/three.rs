//! Tests a cluster with three NameNodes: repeated crashes of the active NameNode, image
//! distribution, recovery of a wiped JournalNode, and rejection of corrupt images and foreign
//! NameNodes. All cases share one cluster.

use crate::console::expect;
use harness::{
    Load, Roles, TestClient, TestCluster, WARMUP_CHANGES, await_text, daemon, eventually,
    find_files, hadal, processes, run, take_turn,
};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

const NAMENODES: [&str; 3] = ["nn1", "nn2", "nn3"];
/// Settings that make a standby checkpoint constantly and upload each image immediately.
const FREQUENT_CHECKPOINTS: [(&str, &str); 3] = [
    ("checkpoint_txns", "100"),
    ("checkpoint_period", "\"3s\""),
    ("checkpoint_check_period", "\"1s\""),
];
/// Settings that effectively disable checkpoints.
const RARE_CHECKPOINTS: [(&str, &str); 2] = [
    ("checkpoint_txns", "1000000"),
    ("checkpoint_period", "\"1h\""),
];

/// Returns a NameNode's images, keyed by file name.
fn images(cluster: &TestCluster, id: &str) -> BTreeMap<String, PathBuf> {
    let paths = find_files(&cluster.data(id).join("images"), "fsimage_");
    let name = |path: &PathBuf| path.file_name().unwrap().display().to_string();
    paths.into_iter().map(|path| (name(&path), path)).collect()
}

/// The checks build on each other, so they run in one test.
#[test]
fn three_namenodes_survive_crashes_and_corruption() {
    let _turn = take_turn();
    let cluster = TestCluster::start_with(3, 1);
    let client = TestClient::new(&cluster);
    let roles = Roles::new(&cluster, &client);
    // These settings take effect when each NameNode is killed and restarted.
    for id in NAMENODES {
        cluster.configure(id, &FREQUENT_CHECKPOINTS);
    }
    for id in roles.settled().1 {
        cluster.kill_node(&id);
        cluster.start_node(&id);
    }
    for round in 0..3 {
        let (active, _) = roles.settled();
        let load = Load::start(&client, &format!("/kill{round}"));
        load.await_changes(WARMUP_CHANGES);
        let at = Instant::now();
        cluster.signal(&active, Signal::SIGKILL);
        load.await_change_after(at);
        cluster.start_node(&active);
        if round == 2 {
            wiped_journalnode_rejoins_the_quorum(&cluster, &load);
        }
        load.await_changes(WARMUP_CHANGES);
        let (changes, longest) = load.end(at);
        let longest = longest.as_millis();
        println!("killed {active}: longest wait {longest} ms, {changes} changes");
    }
    let (active, _) = roles.settled();
    assert_only_configured_daemons_run(&cluster);
    images_reach_all_namenodes(&cluster, &active);
    roles.await_equal_digests(&NAMENODES);
    corrupt_images_are_not_installed(&cluster, &roles);
    foreign_namenode_is_rejected(&cluster, &roles);
    panic_kills_all_processes(cluster);
}

/// Checks that a failing test kills every process it started.
fn panic_kills_all_processes(cluster: TestCluster) {
    let root = cluster.root();
    assert_only_configured_daemons_run(&cluster);
    let panicked = std::panic::catch_unwind(AssertUnwindSafe(move || {
        let _cluster = cluster;
        panic!("intentional panic");
    }));
    panicked.expect_err("the closure should have panicked");
    assert_eq!(processes(&root), [""; 0]);
}

/// Checks that only the configured daemons are running. In particular, leader election must not
/// need an extra process.
fn assert_only_configured_daemons_run(cluster: &TestCluster) {
    let mut running: Vec<String> = cluster
        .processes()
        .iter()
        .map(|line| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let id = words.iter().position(|word| *word == "--id");
            format!(
                "{} {}",
                words[1],
                words[id.expect("the command line has an --id argument") + 1]
            )
        })
        .collect();
    running.sort();
    let expected = [
        "datanode dn1",
        "journalnode jn1",
        "journalnode jn2",
        "journalnode jn3",
        "namenode nn1",
        "namenode nn2",
        "namenode nn3",
    ];
    assert_eq!(running, expected);
}

/// Wipes a JournalNode's directory while clients are writing. The node recovers all edits from its
/// peers and resumes voting. The cluster can then tolerate the failure of another JournalNode.
fn wiped_journalnode_rejoins_the_quorum(cluster: &TestCluster, load: &Load<'_>) {
    cluster.kill_node("jn3");
    std::fs::rename(cluster.data("jn3"), cluster.local("lost")).expect("the directory is moved");
    cluster.start_node("jn3");
    let stats = |id: &str| cluster.debug(&["jn-stats", "--id", id]);
    eventually("the wiped JournalNode votes again", || {
        let (wiped, other) = (stats("jn3")?, stats("jn2")?);
        let votes = wiped["learner"] == false && wiped["promised_epoch"] == other["promised_epoch"];
        let known = wiped["promised_epoch"].as_u64().unwrap_or_default() > 0;
        (votes && known)
            .then_some(())
            .ok_or_else(|| wiped.to_string())
    });
    let first = |stats: serde_json::Value| stats["segments"][0]["first"].clone();
    eventually("the wiped JournalNode has the whole journal", || {
        let (wiped, other) = (first(stats("jn3")?), first(stats("jn2")?));
        (wiped == other)
            .then_some(())
            .ok_or_else(|| format!("{wiped} {other}"))
    });
    // A JournalNode votes before it grants leases, and the active needs two that do.
    expect(cluster, "jn3", "/readyz", 200, "ready");
    cluster.kill_node("jn1");
    load.await_change_after(Instant::now());
    cluster.start_node("jn1");
}

/// Checks that every NameNode has a spare image, and that the active has an exact copy of a
/// standby's.
fn images_reach_all_namenodes(cluster: &TestCluster, active: &str) {
    eventually("the active NameNode has a standby's image", || {
        // The load has stopped, so generate an edit to trigger the next checkpoint.
        cluster.dfs(&["-touchz", "/touched"]).ok();
        let all = NAMENODES.map(|id| (id, images(cluster, id)));
        let at_active = images(cluster, active);
        let all_have_images = all.iter().all(|(_, images)| images.len() > 1);
        // NameNodes that save at the same txid may know different block locations, so an image
        // with the same name is not necessarily the original.
        let is_shared = at_active.iter().any(|(name, path)| {
            let others = all.iter().filter(|(id, _)| *id != active);
            let mut candidates = others.filter_map(|(_, images)| images.get(name));
            // Either file may have just been replaced by a newer image.
            let bytes = std::fs::read(path).ok();
            bytes.is_some() && candidates.any(|it| std::fs::read(it).ok() == bytes)
        });
        (all_have_images && is_shared)
            .then_some(())
            .ok_or_else(|| format!("{all:?}"))
    });
}

/// Flips a bit in the middle of a file.
fn flip_bit(path: &PathBuf) {
    let mut bytes = std::fs::read(path).expect("the image is readable");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(path, bytes).expect("the image is writable");
}

/// Checks that a corrupt image is never served to other NameNodes, and that a NameNode starts from
/// another image if it has one. Checkpoints on the standbys are disabled from here on.
fn corrupt_images_are_not_installed(cluster: &TestCluster, roles: &Roles<'_>) {
    let (active, standby) = roles.settled();
    for id in &standby {
        cluster.kill_node(id);
        cluster.configure(id, &RARE_CHECKPOINTS);
        cluster.start_node(id);
    }
    roles.settled();
    let save = || {
        cluster.dfs(&["-touchz", "/touched"]).ok();
        cluster.save_namespace();
    };
    save();
    save();
    // Otherwise, the active would soon replace the corrupt images with checkpoints of its own.
    cluster.hadal("dfsadmin -safemode enter").ok();
    let active_images = images(cluster, &active);
    let (newest, path) = active_images
        .last_key_value()
        .expect("the active NameNode has an image");
    let (older, _) = active_images
        .first_key_value()
        .expect("the active NameNode has an image");
    assert_ne!(newest, older);
    let fetched = cluster.local("fetched");
    let fetch = || {
        if fetched.exists() {
            std::fs::remove_dir_all(&fetched).expect("the directory is removed");
        }
        std::fs::create_dir_all(&fetched).expect("the directory is created");
        cluster.hadal("dfsadmin -fetchImage fetched")
    };
    flip_bit(path);
    fetch().ok();
    assert!(fetched.join(older).exists());
    assert!(
        !fetched.join(newest).exists(),
        "the corrupt image was fetched"
    );
    // If no intact image is left, nothing is installed and the error explains why.
    flip_bit(&active_images[older]);
    let rejected = fetch();
    rejected.refused(&["image"]);
    let leftovers = std::fs::read_dir(&fetched).expect("the directory is readable");
    assert_eq!(leftovers.count(), 0, "the failed fetch left files behind");
    for path in active_images.values() {
        flip_bit(path);
    }
    cluster.hadal("dfsadmin -safemode leave").ok();

    // A standby whose latest image is corrupt logs the problem and starts from the previous image.
    cluster.kill_node(&standby[0]);
    let original = images(cluster, &standby[0]);
    let (name, path) = original.last_key_value().expect("the standby has an image");
    flip_bit(path);
    cluster.start_node(&standby[0]);
    roles.settled();
    roles.await_equal_digests(&NAMENODES);
    let txid = name.trim_start_matches("fsimage_").trim_start_matches('0');
    cluster.await_log(&standby[0], &format!("skipping image {txid}:"));
}

/// Replaces a configured NameNode with one from another cluster. A failover to the foreign NameNode
/// is rejected with an error that explains the mismatch, and the cluster keeps working.
fn foreign_namenode_is_rejected(cluster: &TestCluster, roles: &Roles<'_>) {
    let (active, standby) = roles.settled();
    let foreign_id = &standby[1];
    cluster.kill_node(foreign_id);
    // The foreign NameNode has its own namespace, directory and journal.
    let dir = cluster.local("stranger");
    let original = cluster.data(foreign_id).display().to_string();
    let config = cluster.config(foreign_id);
    let config = config
        .replace(&original, &dir.display().to_string())
        .replace("automatic = true", "automatic = false")
        .replace("command = \"\"", "command = \"true\"")
        .replace(
            "shared_edits_dir = \"\"",
            &format!(
                "shared_edits_dir = \"{}\"",
                cluster.local("filer").display()
            ),
        );
    let mut inside = false;
    let without_journalnodes = config.lines().filter(|line| {
        if line.starts_with('[') {
            inside = *line == "[[cluster.journalnodes]]";
        }
        !inside
    });
    let config = without_journalnodes.collect::<Vec<_>>().join("\n");
    cluster.write_local("stranger.toml", &config);
    let file = cluster.local("stranger.toml");
    let format = "namenode -format -nonInteractive -clusterid CID-other";
    run(Command::new(hadal())
        .args(format.split(' '))
        .args(["--id", foreign_id, "--config"])
        .arg(&file))
    .ok();
    let mut foreign_process = Command::new(hadal())
        .args(["namenode", "--id", foreign_id, "--config"])
        .arg(&file)
        .stdin(std::process::Stdio::null())
        .stdout(std::process::Stdio::null())
        .stderr(std::process::Stdio::null())
        .spawn()
        .expect("the foreign NameNode starts");
    let texts = ["CID-other", "two clusters"];
    await_text(&texts, || cluster.log(&active));
    let rejected = cluster.run(&["haadmin", "-failover", &active, foreign_id]);
    rejected.fails(255, &texts);
    cluster.await_log("dn1", "mismatch: previously connected to");
    cluster.dfs(&["-mkdir", "/undisturbed"]).ok();
    foreign_process
        .kill()
        .expect("the foreign NameNode is running");
    foreign_process.wait().expect("the foreign NameNode exits");
    // The foreign NameNode's directory is also rejected when used with this cluster's
    // configuration.
    let mixed = cluster
        .config(foreign_id)
        .replace(&original, &dir.display().to_string());
    cluster.write_local("mixed.toml", mixed);
    let output = daemon("namenode", foreign_id, &cluster.local("mixed.toml"));
    output.fails(76, &["holds namespace"]);
    cluster.start_node(foreign_id);
    roles.settled();
    roles.await_equal_digests(&NAMENODES);
}
