//! Measures a running cluster the way a user would, through the client's configuration.

use harness::{Output, TestCluster, assert_contains};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::process::{Command, Stdio};

/// Starts a cluster with files that a careless benchmark might touch.
fn cluster_with_files() -> TestCluster {
    let cluster = TestCluster::start(1);
    cluster.write_local("keep", "precious");
    cluster
        .hadal("dfs -mkdir -p /bench/namespace /files/hadal-bench-0 .")
        .ok();
    for dir in ["/bench/namespace", "/files/hadal-bench-0"] {
        cluster.dfs(&["-put", "keep", dir]).ok();
    }
    cluster
}

/// Returns the permissions, owner, size and path of everything, but not the times.
fn listing(cluster: &TestCluster) -> Vec<String> {
    let text = cluster.hadal("dfs -ls -R /").ok().stdout;
    let without_time = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        [&words[..5], &words[7..]].concat().join(" ")
    };
    text.lines().map(without_time).collect()
}

fn bench(cluster: &TestCluster, line: &str) -> Command {
    let mut bench = Command::new(env!("CARGO_BIN_EXE_hadal-bench"));
    bench.env("HADAL_CONFIG", cluster.root().join("client.toml"));
    bench.args(line.split(' '));
    bench
}

fn run(cluster: &TestCluster, line: &str) -> Output {
    harness::run(&mut bench(cluster, line))
}

#[test]
fn benchmarks_leave_the_cluster_as_they_found_it() {
    let cluster = cluster_with_files();
    let before = listing(&cluster);
    for (line, expected) in [
        (
            "namespace --installed /files/ --threads 2 --files 4",
            ["rename", "--max-rate 200"],
        ),
        (
            "small-files --installed /files --threads 2 --files 3",
            ["write_many", "--max-rate 50"],
        ),
        (
            "pipeline --installed --bytes 1MiB",
            ["replication 1", "--max-rate 33554432"],
        ),
    ] {
        let output = run(&cluster, line).ok();
        assert_contains(&output.stdout, &expected);
        assert_eq!(listing(&cluster), before, "{line}");
    }
    assert_eq!(cluster.cat("/files/hadal-bench-0/keep"), "precious");

    run(&cluster, "namespace --installed /absent").fails(1, &["/absent is not a directory"]);
    run(&cluster, "namespace --installed --max-seconds 0").fails(1, &["raise --max-seconds"]);
    cluster.hadal("dfsadmin -setQuota 10 /files").ok();
    run(&cluster, "namespace --installed /files --threads 8").fails(1, &["quota"]);
    assert_eq!(listing(&cluster), before);
}

#[test]
fn an_interrupted_benchmark_removes_its_directory() {
    let cluster = cluster_with_files();
    let before = listing(&cluster);
    let mut command = bench(
        &cluster,
        "small-files --installed /files --threads 16 --files 100000",
    );
    let child = command
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    harness::await_text(&["/r0/f"], || cluster.hadal("dfs -ls -R /files").stdout);
    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGINT).unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_contains(&errors, &["working in /files/hadal-bench-", "interrupted"]);
    assert_eq!(listing(&cluster), before);
}
