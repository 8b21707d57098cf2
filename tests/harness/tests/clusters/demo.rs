//! Tests that `hadal demo` cleans up however it ends. Every demo here ends before its bulk writes.

use harness::{Reaper, eventually, hadal, processes, run, take_turn, without_settings};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// A tree for the demo to upload, and a private `TMPDIR`.
struct Sandbox {
    _reaper: Reaper,
    dir: tempfile::TempDir,
    tmp: PathBuf,
}

impl Sandbox {
    fn new() -> Self {
        Self::with_sparse_file(64 << 20)
    }

    fn with_sparse_file(length: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (tree, tmp) = (dir.path().join("tree"), dir.path().join("tmp"));
        std::fs::create_dir(&tree).unwrap();
        std::fs::create_dir(&tmp).unwrap();
        let file = File::create(tree.join("file")).unwrap();
        file.set_len(length).unwrap();
        let _reaper = Reaper::over(dir.path());
        Self { _reaper, dir, tmp }
    }

    fn demo(&self) -> Command {
        // Tests that run in the background or under nohup inherit ignored signals.
        let mut command = Command::new("env");
        command.arg("--default-signal").arg(hadal());
        for (key, _) in without_settings().get_envs() {
            command.env_remove(key);
        }
        command
            .args(["demo", "--full", "--tree"])
            .arg(self.dir.path().join("tree"))
            // The daemons' command lines spell this path differently.
            .env("TMPDIR", self.dir.path().join(".//tmp"))
            .stdout(Stdio::piped())
            .process_group(0);
        command
    }

    fn entries(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(&self.tmp).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    fn await_first_daemon(&self) {
        eventually("a daemon has started", || {
            processes(&self.tmp).pop().ok_or_else(String::new)
        });
    }

    /// Waits until no daemon is running, and `TMPDIR` has only `kept` entries.
    fn await_cleanup(&self, kept: usize) {
        eventually("the demo has cleaned up", || {
            let (daemons, entries) = (processes(&self.tmp), self.entries());
            (daemons.is_empty() && entries.len() == kept)
                .then_some(())
                .ok_or_else(|| format!("{daemons:?} {entries:?}"))
        });
    }
}

fn pid(demo: &Child) -> Pid {
    Pid::from_raw(i32::try_from(demo.id()).unwrap())
}

fn await_line(demo: &mut Child, prefix: &str) {
    let mut lines = BufReader::new(demo.stdout.as_mut().unwrap()).lines();
    let found = lines.any(|line| line.unwrap().starts_with(prefix));
    assert!(found, "the demo exited without printing {prefix:?}");
}

#[test]
fn signal_during_startup_leaves_nothing() {
    let _turn = take_turn();
    let sandbox = Sandbox::new();
    for signal in [
        Signal::SIGINT,
        Signal::SIGTERM,
        Signal::SIGHUP,
        Signal::SIGKILL,
    ] {
        for whole_group in [false, true] {
            let mut demo = sandbox.demo().spawn().unwrap();
            sandbox.await_first_daemon();
            if whole_group {
                killpg(pid(&demo), signal).unwrap();
            } else {
                kill(pid(&demo), signal).unwrap();
            }
            assert_eq!(demo.wait().unwrap().signal(), Some(signal as i32));
            sandbox.await_cleanup(0);
        }
    }
}

#[test]
fn concurrent_demos_clean_up_only_their_own_clusters() {
    let _turn = take_turn();
    let sandbox = Sandbox::new();
    let mut first = sandbox.demo().spawn().unwrap();
    await_line(&mut first, "cluster:");
    kill(pid(&first), Signal::SIGSTOP).unwrap();

    // The second demo notices its closed output when it reports that its cluster is ready.
    let mut second = sandbox.demo().stderr(Stdio::piped()).spawn().unwrap();
    await_line(&mut second, "tree:");
    drop(second.stdout.take());
    let output = second.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("Broken pipe"), "{stderr}");
    assert_eq!(sandbox.entries().len(), 1);
    assert!(!processes(&sandbox.entries()[0]).is_empty());

    first.kill().unwrap();
    first.wait().unwrap();
    sandbox.await_cleanup(0);
}

#[test]
fn keep_preserves_the_directory_but_not_the_daemons() {
    let sandbox = Sandbox::new();
    let mut demo = sandbox
        .demo()
        .arg("--keep")
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    sandbox.await_first_daemon();
    demo.kill().unwrap();
    // The reaper holds standard error open until it has finished.
    demo.wait_with_output().unwrap();
    sandbox.await_cleanup(1);
    assert!(sandbox.entries()[0].join("cluster/data").exists());
}

#[test]
fn failure_leaves_only_the_logs() {
    let sandbox = Sandbox::new();
    let output = run(sandbox.demo().env("HADAL_DISK__BACKEND", "invalid"));
    sandbox.await_cleanup(1);
    let logs = sandbox.entries().remove(0);
    output.fails(1, &["-format failed", logs.to_str().unwrap()]);
    assert!(logs.join("jn1.log").exists());
}

#[test]
fn lack_of_space_is_reported_before_the_cluster_starts() {
    let sandbox = Sandbox::with_sparse_file(15 << 40);
    run(&mut sandbox.demo()).fails(1, &["GB of free space", "TMPDIR"]);
    sandbox.await_cleanup(0);
}
