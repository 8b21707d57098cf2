//! Tests `hadal dfs -tail -f` on a log file that gets rotated.

use harness::{TestCluster, eventually, take_turn};
use std::fs::{File, read_to_string};
use std::path::PathBuf;
use std::process::{Child, Stdio};

struct Tail {
    process: Child,
    out: PathBuf,
    errors: PathBuf,
}

impl Tail {
    fn follow(cluster: &TestCluster, path: &str) -> Self {
        let (out, errors) = (cluster.local("out"), cluster.local("errors"));
        let mut command = cluster.command();
        let process = command
            .args(["dfs", "-tail", "-f", "-s", "50", path])
            .stdin(Stdio::null())
            .stdout(File::create(&out).expect("the output file is created"))
            .stderr(File::create(&errors).expect("the error file is created"))
            .spawn();
        Self {
            process: process.expect("hadal starts"),
            out,
            errors,
        }
    }

    #[track_caller]
    fn await_output(&self, expected: &str) {
        Self::await_text(&self.out, |text| text == expected, expected);
    }

    #[track_caller]
    fn await_stderr(&self, expected: &str) {
        Self::await_text(&self.errors, |text| text.contains(expected), expected);
    }

    fn await_text(file: &PathBuf, predicate: impl Fn(&str) -> bool, expected: &str) {
        eventually(expected, || {
            let text = read_to_string(file).expect("the output is readable");
            predicate(&text).then_some(()).ok_or(text)
        });
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        self.process.kill().expect("tail is still running");
        self.process.wait().expect("tail exits");
    }
}

#[test]
fn tail_keeps_following_after_rotation_or_truncation() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    for line in ["one", "two", "three", "four", "five"] {
        cluster.write_local(line, format!("{line}\n"));
    }
    cluster.dfs(&["-put", "one", "/log"]).ok();
    let tail = Tail::follow(&cluster, "/log");
    tail.await_output("one\n");
    cluster.dfs(&["-appendToFile", "two", "/log"]).ok();
    tail.await_output("one\ntwo\n");

    cluster.dfs(&["-mv", "/log", "/log.1"]).ok();
    tail.await_stderr("has become inaccessible: No such file or directory");
    // Programs may keep writing to the old file briefly after it is renamed.
    cluster.dfs(&["-appendToFile", "three", "/log.1"]).ok();
    cluster.dfs(&["-put", "four", "/log"]).ok();
    tail.await_output("one\ntwo\nthree\nfour\n");
    tail.await_stderr("has been replaced; following new file");

    cluster.dfs(&["-truncate", "-w", "0", "/log"]).ok();
    tail.await_stderr("file truncated");
    cluster.dfs(&["-appendToFile", "five", "/log"]).ok();
    tail.await_output("one\ntwo\nthree\nfour\nfive\n");
}
