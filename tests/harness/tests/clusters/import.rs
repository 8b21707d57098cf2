//! Takes over directories that were written by Apache HDFS.

mod export;
mod export_checksums;
mod hosts;
mod mistakes;
mod operator;
mod outcomes;
mod privilege;
mod rehearsal;

use data_encoding::HEXLOWER;
use harness::{TestClient, TestCluster, assert_contains, eventually, take_turn};
use serde_json::Value;
use sha2::{Digest, Sha256};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../hdfs-samples");
const RUNBOOK: &str = include_str!("../../../../nodes/docs/handbook/migration.md");

/// Unpacks a sample into the local directory `hdfs`. The cluster imports it when it starts.
fn unpack(sample: &str, namenodes: u16) -> TestCluster {
    let options = &[
        "--import-hdfs",
        "hdfs",
        "--drop-unsupported",
        "--journalnodes",
        "1",
    ];
    let cluster = TestCluster::unstarted(1, namenodes, 3, &[], options);
    let script = format!("mkdir hdfs; tar -C hdfs --no-same-owner -xf '{SAMPLES}/{sample}.tar.gz'");
    cluster.script(&script).ok();
    cluster
}

/// Hashes those of HDFS's files that match the `find` expression.
fn hashes(cluster: &TestCluster, expression: &str) -> String {
    let script = format!("find hdfs -type f {expression} -exec sha256sum {{}} + | sort");
    cluster.script(&script).ok().stdout
}

fn assert_matches_manifest(cluster: &TestCluster, sample: &str) {
    let client = TestClient::new(cluster);
    let dfs = client.dfs();
    let manifest = std::fs::read_to_string(format!("{SAMPLES}/{sample}.manifest.jsonl")).unwrap();
    for line in manifest.lines() {
        let entry: Value = serde_json::from_str(line).unwrap();
        let path = entry["path"].as_str().unwrap();
        let status = client.block_on(dfs.try_file_status(path)).expect(path);
        assert_eq!(status.is_none(), entry["type"] == "symlink", "{path}");
        if entry["open"] == true && !path.contains("/.snapshot/") {
            eventually("the open file is recovered", || {
                match client.block_on(dfs.list_open_files(path)) {
                    Ok(open) if open.is_empty() => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
        if let Some(expected) = entry["sha256"].as_str() {
            let bytes = client.block_on(async { dfs.open(path).await?.read_to_end().await });
            let found = HEXLOWER.encode(&Sha256::digest(bytes.expect(path)));
            assert_eq!(found, expected, "{sample}: {path}");
        }
        // The checksum of an open file omits bytes that recovery has since added.
        if let Some(expected) = entry["checksum"].as_str()
            && entry["open"] != true
        {
            let found = client.block_on(dfs.file_checksum(path)).expect(path);
            assert_eq!(
                found.to_string().replace('\t', " "),
                expected,
                "{sample}: {path}"
            );
        }
    }
}

#[test]
fn samples_match_their_manifests_and_roll_back_unchanged() {
    let _turn = take_turn();
    for sample in ["a", "a-2.10.2", "a-2.7.7", "b", "legacy"] {
        let cluster = unpack(sample, 1);
        cluster
            .script("cd hdfs; mv dn2 volume; mkdir dn2; mv volume dn2")
            .ok();
        let original = hashes(&cluster, "");
        cluster.up().ok();
        assert_matches_manifest(&cluster, sample);
        cluster.script("echo new | hadal dfs -put - /added").ok();
        cluster.dfs(&["-chmod", "711", "/"]).ok();
        let unconfirmed = cluster.hadal("import rollback");
        unconfirmed.refused(&["--yes"]);
        assert!(unconfirmed.stdout.contains("would be lost: /added"));
        assert!(unconfirmed.stdout.contains("permissions would revert: /\n"));
        let listing = cluster.hadal("import rollback --yes").ok().stdout;
        assert_contains(&listing, &["will be lost: /added"]);
        assert!(
            !listing.contains("would") && !listing.contains("WARNING"),
            "{listing}"
        );
        assert_eq!(hashes(&cluster, ""), original, "{sample}");
        cluster.dev(&["--detach"]).refused(&["rolled back"]);
    }
}

#[test]
fn import_works_without_io_uring_and_with_little_locked_memory() {
    let _turn = take_turn();
    let cluster = unpack("a", 1);
    // The sample has a corrupt replica on dn1, and a missing one on dn2.
    let verify = format!(
        "hadal --config '{}' import verify",
        cluster.config_file("dn3").display()
    );
    crate::platforms::on_linux_4_18(|| {
        cluster.up().ok();
        assert_matches_manifest(&cluster, "a");
        cluster.script(&verify).ok();
    });
    // Otherwise, the block scanner could have the damaged replica deleted first.
    cluster.kill_node("dn3");
    let damage = "block=$(find hdfs/dn3 -name blk_1073741896)
        echo damaged | dd of=$block bs=1 seek=2000 conv=notrunc";
    cluster.script(damage).ok();
    let output = cluster.script(&format!("ulimit -l 64; {verify} 2>&1"));
    assert!(
        output.code == 1 && output.stdout.contains("checksum") && !output.stdout.contains("panic"),
        "{}",
        output.stdout
    );
}

#[test]
fn viewers_recognize_the_files_of_hdfs() {
    let cluster = unpack("a", 1);
    for (viewer, files) in [("oiv", "fsimage_*[0-9][0-9]"), ("oev", "edits_0*")] {
        let script = format!("set -- hdfs/nn/current/{files}; hadal {viewer} -i $1");
        cluster
            .script(&script)
            .refused(&[&format!("use `hdfs {viewer}`")]);
    }
}

#[test]
fn refused_imports_change_nothing() {
    let stale_standby = "cd hdfs/nn/current; rm edits_* seen_txid *.md5 fsimage_*298
        mv fsimage_*300 fsimage_0000000000000000100";
    for (sample, damage, reason) in [
        ("unfinalized", "", "unfinished HDFS upgrade"),
        ("rolling", "", "unfinished HDFS rolling upgrade"),
        ("a", "mkdir hdfs/dn3/previous", "unfinished HDFS upgrade"),
        ("b", "", "--drop-unsupported"),
        ("b", stale_standby, "newer than the image"),
    ] {
        let cluster = unpack(sample, 1);
        cluster.script(damage).ok();
        let original = hashes(&cluster, "");
        cluster
            .dev(&["--detach", "--import-hdfs", "hdfs"])
            .refused(&[reason]);
        assert_eq!(hashes(&cluster, ""), original, "{sample}");
    }
}

fn build_killer(cluster: &TestCluster) {
    // Rust links with `cc`, so every machine that runs this test has it.
    cluster.write_local("kill.c", include_str!("kill_at_sync.c"));
    cluster.script("cc -shared -fPIC -o kill.so kill.c").ok();
}

/// Runs `hadal`, and kills it when it calls `fsync` for the `step`th time. Returns whether the
/// command finished before that.
fn survives(cluster: &TestCluster, step: u32, arguments: &str) -> bool {
    survives_with_code(cluster, step, arguments, 0)
}

/// Like [`survives`], for a command that exits with `code` if it finishes.
fn survives_with_code(cluster: &TestCluster, step: u32, arguments: &str, code: i32) -> bool {
    let output = cluster.script(&format!(
        "LD_PRELOAD=./kill.so KILL_AT={step} hadal {arguments} || exit $?"
    ));
    assert!(
        [code, 137].contains(&output.code),
        "step {step}: {}",
        output.stderr
    );
    output.code == code
}

#[test]
fn killing_the_import_at_any_step_leaves_hdfs_intact() {
    const DATA: &str = "! -name VERSION ! -name in_use.lock";
    const IMPORT: &str = "dev --dir ../cluster --detach --import-hdfs hdfs --drop-unsupported";
    const ROLLBACK: &str = "import rollback --offline --yes";
    let _turn = take_turn();
    let cluster = unpack("b", 1);
    build_killer(&cluster);
    let (original, data) = (hashes(&cluster, ""), hashes(&cluster, DATA));
    // A run that is killed while it creates the cluster can leave keys without certificates.
    let keys = "mkdir -p ../cluster/tls; cd ../cluster/tls; touch ca-key.pem nn1-key.pem nn1.pem";
    cluster.script(keys).ok();
    cluster.up().ok();
    cluster.dfs(&["-mkdir", "/first-import"]).ok();
    assert!((1..100).find(|&step| survives(&cluster, step, ROLLBACK)) > Some(1));
    assert_eq!(hashes(&cluster, ""), original);
    // One node of each role has all the steps, and only the NameNode's need a daemon.
    let journal = "hadal import journalnode; hadal dev --dir ../cluster start jn1";
    for (role, id, setup, code) in [
        ("journalnode", "jn1", "", 0),
        ("datanode", "dn1", "", 0),
        ("namenode --drop-unsupported", "nn1", journal, 4),
    ] {
        let import = format!("import {role} --config ../cluster/conf/{id}.toml");
        for resumes in [false, true] {
            let steps = (1..100).find(|&step| {
                cluster.script(setup).ok();
                let has_finished = survives_with_code(&cluster, step, &import, code);
                assert_eq!(hashes(&cluster, DATA), data, "{id}, step {step}");
                if resumes {
                    let output = cluster.script(&format!("hadal {import}"));
                    assert_eq!(output.code, code, "{id}, step {step}: {output:?}");
                }
                cluster.script(&format!("hadal {ROLLBACK}")).ok();
                assert_eq!(hashes(&cluster, ""), original, "{id}, step {step}");
                has_finished
            });
            assert!(steps > Some(1), "{id}");
        }
    }
    // A development cluster that is only partly imported needs no --offline.
    cluster
        .script("hadal import datanode --config ../cluster/conf/dn1.toml")
        .ok();
    cluster.hadal("import rollback --yes").ok();
    assert_eq!(hashes(&cluster, ""), original);

    // This time, each attempt continues from the previous one.
    assert!((1..100).find(|&step| survives(&cluster, step, IMPORT)) > Some(1));
    assert_matches_manifest(&cluster, "b");
    assert_eq!(cluster.dfs(&["-test", "-e", "/first-import"]).code, 1);

    // A second cluster must not take the directories, or remove the first one's fence.
    let second = "hadal dev --dir second --fresh --detach --import-hdfs hdfs --drop-unsupported";
    for _ in 0..2 {
        cluster.script(second).refused(&["another Hadal cluster"]);
    }
    let unfence = format!("hadal {ROLLBACK} --config second/client.toml");
    cluster.script(&unfence).refused(&["is in use"]);

    cluster.dfs(&["-mkdir", "/kept"]).ok();
    cluster.dev(&["down"]).ok();
    cluster.up().ok();
    cluster.dfs(&["-test", "-e", "/kept"]).ok();
    assert_eq!(hashes(&cluster, DATA), data);
}

/// Stands in for a host that runs only the node `$ID`.
const HOST: &str = r#"
export HADAL_CONFIG=../cluster/conf/$ID.toml HADOOP_CONF_DIR=.
sudo() { if [ "$1" = -u ]; then shift 2; fi; "$@"; }
systemctl() { hadal dev --dir ../cluster "${1/enable/start}" "$ID"; }
"#;

/// Runs each code block marked `sh on=HOSTS` on those hosts.
fn follow(cluster: &TestCluster, text: &str) {
    for block in text.split("```sh on=").skip(1) {
        let (hosts, rest) = block.split_once('\n').unwrap();
        let (script, _) = rest.split_once("```").unwrap();
        let ids = match hosts {
            "active" => "nn1",
            "standbys" => "nn2",
            "journalnodes" => "jn1",
            "datanodes" => "dn1 dn2 dn3",
            "all" => "dn1 dn2 dn3 nn2 nn1 jn1",
            _ => panic!("unknown hosts: {hosts}"),
        };
        if script.contains("-safemode wait") {
            // Unlike systemd, the stand-in does not wait until a node is ready.
            cluster.dev(&["--detach"]).ok();
        }
        for id in ids.split(' ') {
            let output = cluster.script(&format!("ID={id}{HOST}{script}"));
            assert_eq!(
                output.code, 0,
                "{id}: {script}{}{}",
                output.stdout, output.stderr
            );
        }
    }
}

#[test]
fn runbook_imports_rolls_back_and_finalizes() {
    let _turn = take_turn();
    let cluster = unpack("legacy", 2);
    let original = hashes(&cluster, "");
    // This leaves certificates and a configuration for each host.
    cluster.up().ok();
    cluster.hadal("import rollback --yes").ok();
    let hdfs = cluster.local("hdfs").display().to_string();
    let properties = [
        ("fs.defaultFS", "hdfs://localhost:8020".to_owned()),
        ("dfs.namenode.name.dir", format!("{hdfs}/nn")),
        ("dfs.datanode.data.dir", format!("{hdfs}/dn1")),
    ]
    .map(|(key, value)| format!("<property><name>{key}</name><value>{value}</value></property>"))
    .concat();
    for file in ["core-site.xml", "hdfs-site.xml"] {
        cluster.write_local(file, format!("<configuration>{properties}</configuration>"));
    }

    let (import, rest) = RUNBOOK.split_once("## Roll back").unwrap();
    let (rollback, finalize) = rest.split_once("## Finalize the import").unwrap();
    follow(&cluster, import);
    follow(&cluster, rollback);
    assert_eq!(hashes(&cluster, ""), original);
    let start = || cluster.script(&format!("ID=dn1{HOST}hadal datanode --id dn1"));
    start().refused(&["rolled back"]);
    std::fs::remove_dir_all(cluster.data("dn1")).unwrap();
    start().refused(&["still belongs to HDFS"]);

    follow(&cluster, import);
    follow(&cluster, finalize);
    cluster
        .hadal("import rollback --offline --yes")
        .refused(&["finalized"]);
    cluster
        .dev(&["--fresh", "--detach"])
        .refused(&["only usable namespace"]);
    // Neither refusal has stopped the nodes.
    assert_matches_manifest(&cluster, "legacy");
    // This cluster has only HDFS's directories to go by.
    let second = cluster.script("hadal dev --dir second --detach --import-hdfs hdfs");
    second.refused(&["shows a finalized import"]);
}
