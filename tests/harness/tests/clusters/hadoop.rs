//! Tests with unmodified Hadoop clients from Maven Central. These tests require Maven and JDK 17 or
//! newer. Run them with `cargo test -p harness --test clusters -- --ignored hadoop::`.

mod mixed;

use harness::{Roles, TestClient, TestCluster, run, take_turn};
use nix::sys::signal::Signal;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

/// Returns the directory with Hadoop's client libraries. The first test to call this downloads
/// them, and the other tests reuse them.
fn jars() -> &'static Path {
    static JARS: OnceLock<PathBuf> = OnceLock::new();
    JARS.get_or_init(make_jars)
}

fn make_jars() -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("hadoop-clients");
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/hadoop");
    if !dir.join("complete").exists() {
        let mut maven = Command::new("mvn");
        maven
            .args(["-q", "-B", "dependency:copy-dependencies", "-f"])
            .arg(sources.join("pom.xml"))
            .arg(format!("-DoutputDirectory={}", dir.display()));
        run(&mut maven).ok();
        std::fs::write(dir.join("complete"), "").expect("the marker file is written");
    }
    // The sources may have changed since the download.
    let mut compiler = Command::new("javac");
    compiler
        .arg("-cp")
        .arg(dir.join("*"))
        .arg("-d")
        .arg(&dir)
        .args(["Client.java", "Calls.java"].map(|it| sources.join(it)));
    run(&mut compiler).ok();
    dir
}

fn client(cluster: &TestCluster, args: &[&str]) -> Child {
    start_class(cluster, "Client", args)
}

/// Starts a Java class with the configuration that Hadal generates for this cluster.
fn start_class(cluster: &TestCluster, class: &str, args: &[&str]) -> Child {
    let (conf, jars) = (cluster.local("conf"), jars());
    let path = conf.to_str().expect("the path is valid UTF-8");
    cluster
        .run(&["client-config", "--hadoop", "--dir", path])
        .ok();
    Command::new("java")
        .arg("-cp")
        .arg(format!("{path}:{0}:{0}/*", jars.display()))
        .arg(class)
        .args(args)
        .current_dir(cluster.local(""))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("java starts")
}

/// Runs `hdfs dfs` commands and returns each command's output without the trailing newline.
fn shell(cluster: &TestCluster, commands: &[(&str, i32)]) -> Vec<String> {
    let mut java = client(cluster, &["shell"]);
    let mut input = java.stdin.take().expect("stdin is piped");
    for (command, _) in commands {
        writeln!(input, "{command}").expect("java reads its input");
    }
    drop(input);
    let output = java.wait_with_output().expect("java exits");
    let output = String::from_utf8(output.stdout).expect("UTF-8");
    let mut rest = output.as_str();
    let mut printed = Vec::new();
    for (command, code) in commands {
        let end = format!("exit {code}\n");
        let (text, after) = rest
            .split_once("exit ")
            .unwrap_or_else(|| panic!("{command}: no exit code in the output"));
        let after = format!("exit {after}");
        assert!(after.starts_with(&end), "{command}: {text}{after}");
        rest = &rest[text.len() + end.len()..];
        printed.push(text.trim_end().to_owned());
    }
    printed
}

#[test]
#[ignore = "requires Java and Maven"]
fn java_and_hadal_clients_read_each_others_files() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    let content: Vec<u8> = (0..5_000_000u32).map(|at| (at ^ (at >> 9)) as u8).collect();
    cluster.write_local("content", &content);
    cluster.dfs(&["-put", "content", "/hadal"]).ok();
    let printed = shell(
        &cluster,
        &[
            ("-put content /java", 0),
            ("-get /hadal copy", 0),
            ("-ls /nothing", 1),
            ("-checksum /java", 0),
            ("-checksum /hadal", 0),
            ("-appendToFile content /java", 0),
            ("-mkdir -p /a/b", 0),
            ("-mv /java /a/b", 0),
            ("-rm -r -skipTrash /hadal", 0),
            ("-stat %b /a/b/java", 0),
            // Force a new file system object, because the cached one keeps its original settings.
            (
                "-Dfs.hdfs.impl.disable.cache=true -Ddfs.checksum.type=CRC32 -Ddfs.bytes-per-checksum=4096 -put content /crc32",
                0,
            ),
            ("-checksum /crc32", 0),
        ],
    );
    assert!(std::fs::read(cluster.local("copy")).unwrap() == content);
    let checksum = |at: usize| printed[at].split_whitespace().nth(2).map(str::to_owned);
    assert!(checksum(3).is_some());
    assert_eq!(checksum(3), checksum(4));
    assert_eq!(printed[9], "10000000");
    // This value was computed independently, following HDFS's rules.
    let crc32 = "/crc32\tMD5-of-0MD5-of-4096CRC32\t000010000000000000000000023d6d4afbcdc06b66c74b0c7ecfdebb";
    assert_eq!(printed[11], crc32);
    let output = cluster.dfs(&["-checksum", "/crc32"]).ok().stdout;
    assert_eq!(output.trim_end(), crc32);
    let read = cluster.dfs(&["-cat", "/a/b/java"]).ok();
    assert!(read.bytes == [&content[..], &content[..]].concat());
    assert_ne!(cluster.dfs(&["-ls", "/hadal"]).code, 0);
}

#[test]
#[ignore = "requires Java and Maven"]
fn corrupt_replicas_are_found_by_java_readers_and_replaced() {
    crate::datanode::assert_reads_repair_corruption(|cluster, path| {
        // Each read picks a replica at random, and starting a JVM costs more than reading.
        let get = format!("-get -f {path} copy");
        shell(cluster, &[(get.as_str(), 0); 12]);
        std::fs::read(cluster.local("copy")).unwrap()
    });
}

#[test]
#[ignore = "requires Java and Maven"]
fn failover_is_transparent_to_a_java_writer() {
    const FILES: usize = 300;
    let _turn = take_turn();
    let cluster = TestCluster::start_with(2, 3);
    let admin = TestClient::new(&cluster);
    let (active, _) = Roles::new(&cluster, &admin).settled();
    let mut java = client(&cluster, &["write", &FILES.to_string()]);
    let mut written = 0;
    for line in BufReader::new(java.stdout.take().expect("stdout is piped")).lines() {
        assert_eq!(line.expect("UTF-8"), written.to_string());
        written += 1;
        if written == FILES / 3 {
            cluster.kill_node(&active);
        }
    }
    assert!(java.wait().expect("java exits").success());
    assert_eq!(written, FILES);
    let numbers: String = (0..FILES).map(|number| format!("{number}\n")).collect();
    assert_eq!(cluster.cat("/all"), numbers);
    let dfs = admin.dfs();
    for number in 0..FILES {
        let path = format!("/many/{number}");
        let read = admin.block_on(async { dfs.open(&path).await?.read_to_end().await });
        assert_eq!(
            read.expect("the file is readable"),
            format!("{number}\n").as_bytes()
        );
    }
}

/// A Java writer waits for paused DataNodes to resume. If the writer excluded a paused node
/// instead, the write would fail, because there is no spare node to replace it.
#[test]
#[ignore = "requires Java and Maven"]
fn java_writer_survives_paused_datanodes() {
    /// The length of the pause, which exceeds the test cluster's `cluster.connection_timeout`.
    const PAUSE: Duration = Duration::from_millis(4_500);
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    let mut java = client(&cluster, &["lines", "3"]);
    let mut input = java.stdin.take().expect("stdin is piped");
    let mut flushed = BufReader::new(java.stdout.take().expect("stdout is piped")).lines();
    let mut flush = |line: &str| {
        writeln!(input, "{line}").expect("java reads its input");
        assert_eq!(
            flushed
                .next()
                .expect("java is still running")
                .expect("UTF-8"),
            line
        );
    };
    let signal_all = |signal| {
        for id in cluster.datanode_ids() {
            cluster.signal(&id, signal);
        }
    };
    flush("before");
    signal_all(Signal::SIGSTOP);
    std::thread::sleep(PAUSE);
    signal_all(Signal::SIGCONT);
    flush("after");
    drop(input);
    assert!(java.wait().expect("java exits").success());
    assert_eq!(cluster.cat("/lines"), "before\nafter\n");
}
