//! Tests `hadal dfs` commands that race on the same paths or are interrupted by signals. Files must
//! never be mixed up, lost or left behind.

use harness::{Rng, TestCluster, await_text, eventually, take_turn};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::{Read, Write};
use std::process::{Child, Stdio};

/// The cases run in one test so that they can share a cluster.
#[test]
fn racing_commands_leave_only_complete_files() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    only_one_of_two_puts_succeeds(&cluster);
    last_forced_put_wins(&cluster);
    concurrent_copies_do_not_interleave(&cluster);
    concurrent_gets_do_not_interleave(&cluster);
    maximum_length_names_round_trip(&cluster);
    errors_do_not_mention_temporary_names(&cluster);
    interrupted_put_leaves_nothing_behind(&cluster);
    interrupted_get_removes_its_temporary_file(&cluster);
}

/// A running command that reads from standard input.
struct RunningCommand(Child);

impl RunningCommand {
    fn start(cluster: &TestCluster, args: &[&str]) -> Self {
        let mut command = cluster.command();
        command.arg("dfs").args(args);
        let child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn();
        Self(child.expect("hadal starts"))
    }

    fn write(&mut self, bytes: &[u8]) {
        let stdin = self.0.stdin.as_mut().expect("stdin is still open");
        stdin.write_all(bytes).expect("the command reads its input");
    }

    /// Closes the command's input, waits for it to exit, and returns its exit code and error
    /// output.
    fn end(mut self) -> (i32, String) {
        drop(self.0.stdin.take());
        let mut text = String::new();
        let mut stderr = self.0.stderr.take().expect("stderr is piped");
        stderr
            .read_to_string(&mut text)
            .expect("stderr is valid UTF-8");
        let status = self.0.wait().expect("the command exits");
        (
            status
                .code()
                .expect("the command was not killed by a signal"),
            text,
        )
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.0.id()).expect("the process ID fits in an i32");
        kill(Pid::from_raw(pid), signal).expect("the command is running");
    }
}

fn names(cluster: &TestCluster, directory: &str) -> Vec<String> {
    let listed = cluster.ls(directory);
    listed.lines().map(str::to_owned).collect()
}

/// Returns the number of staged files for paths in `directory`.
fn staged(cluster: &TestCluster, directory: &str) -> usize {
    let open = cluster.hadal("dfsadmin -listOpenFiles").ok().stdout;
    let is_staged = |line: &&str| line.contains(directory) && line.contains("staged");
    open.lines().filter(is_staged).count()
}

/// Waits until `count` files are staged for `directory`, and checks that it still looks empty.
fn await_staged(cluster: &TestCluster, directory: &str, count: usize) {
    eventually("the copies are in progress", || {
        let found = staged(cluster, directory);
        (found == count).then_some(()).ok_or(format!("{found} are"))
    });
    assert_eq!(names(cluster, directory), [""; 0]);
}

/// Starts two `-put` commands with `options` that write their standard input to the same path.
fn two_puts(cluster: &TestCluster, directory: &str, options: &[&str]) -> [RunningCommand; 2] {
    cluster.dfs(&["-mkdir", directory]).ok();
    let target = format!("{directory}/same");
    let args = [&["-put"], options, &["-", target.as_str()]].concat();
    let mut puts = [(); 2].map(|()| RunningCommand::start(cluster, &args));
    for (put, letter) in puts.iter_mut().zip([b"a", b"b"]) {
        // The command buffers some input before it creates the file, so write more than that
        // amount.
        put.write(&letter.repeat(2 << 20));
    }
    await_staged(cluster, directory, 2);
    puts
}

fn only_one_of_two_puts_succeeds(cluster: &TestCluster) {
    let [one, other] = two_puts(cluster, "/race", &[]);
    assert_eq!(one.end(), (0, String::new()));
    let rejection = "put: `/race/same': File exists\n".to_owned();
    assert_eq!(other.end(), (1, rejection));
    assert!(cluster.dfs(&["-cat", "/race/same"]).ok().bytes == b"a".repeat(2 << 20));
    assert_eq!(names(cluster, "/race"), ["/race/same"]);
}

fn last_forced_put_wins(cluster: &TestCluster) {
    let [one, other] = two_puts(cluster, "/force", &["-f"]);
    assert_eq!(other.end(), (0, String::new()));
    assert_eq!(one.end(), (0, String::new()));
    assert!(cluster.dfs(&["-cat", "/force/same"]).ok().bytes == b"a".repeat(2 << 20));
    assert_eq!(names(cluster, "/force"), ["/force/same"]);
}

/// Runs both commands concurrently and returns their exit codes.
fn run_concurrently(cluster: &TestCluster, one: &[&str], other: &[&str]) -> [i32; 2] {
    std::thread::scope(|scope| {
        let both = [one, other].map(|args| scope.spawn(|| cluster.dfs(args).code));
        both.map(|one| one.join().expect("the thread does not panic"))
    })
}

fn concurrent_copies_do_not_interleave(cluster: &TestCluster) {
    let mut random = Rng::fresh();
    let contents = [(); 2].map(|()| random.bytes(1_500_000));
    cluster.dfs(&["-mkdir", "/copies"]).ok();
    for (name, content) in ["a", "b"].iter().zip(&contents) {
        cluster.write_local(name, content);
        cluster.dfs(&["-put", name, "/copies"]).ok();
    }
    for _ in 0..5 {
        let codes = run_concurrently(
            cluster,
            &["-cp", "-f", "/copies/a", "/copies/same"],
            &["-cp", "-f", "/copies/b", "/copies/same"],
        );
        assert_eq!(codes, [0, 0]);
        let copied = cluster.dfs(&["-cat", "/copies/same"]).ok().bytes;
        assert!(contents.contains(&copied), "{} bytes", copied.len());
    }
    let remaining = names(cluster, "/copies");
    assert_eq!(remaining, ["/copies/a", "/copies/b", "/copies/same"]);
}

fn concurrent_gets_do_not_interleave(cluster: &TestCluster) {
    let contents = ["a", "b"].map(|name| {
        std::fs::read(cluster.local(name)).expect("the local file was written earlier")
    });
    for _ in 0..5 {
        let codes = run_concurrently(
            cluster,
            &["-get", "/copies/a", "got"],
            &["-get", "/copies/b", "got"],
        );
        let winner = codes
            .iter()
            .position(|code| *code == 0)
            .expect("one command succeeds");
        assert_eq!(codes[1 - winner], 1, "{codes:?}");
        assert!(std::fs::read(cluster.local("got")).expect("the file exists") == contents[winner]);
        std::fs::remove_file(cluster.local("got")).expect("the file exists");
    }
    assert_eq!(hidden(cluster), [""; 0]);
}

/// Returns the local files whose names start with a dot.
fn hidden(cluster: &TestCluster) -> Vec<String> {
    let entries = std::fs::read_dir(cluster.local("")).expect("the local directory is readable");
    let names = entries.map(|entry| entry.expect("the directory entry is readable").file_name());
    let names = names.map(|name| name.into_string().expect("the file name is valid UTF-8"));
    names.filter(|name| name.starts_with('.')).collect()
}

fn maximum_length_names_round_trip(cluster: &TestCluster) {
    cluster.dfs(&["-mkdir", "/long"]).ok();
    for name in ["n".repeat(246), "n".repeat(255), "ä".repeat(127)] {
        cluster.write_local(&name, "long");
        let path = format!("/long/{name}");
        cluster.dfs(&["-put", &name, "/long"]).ok();
        std::fs::remove_file(cluster.local(&name)).expect("the file exists");
        cluster.dfs(&["-get", &path]).ok();
        assert_eq!(
            std::fs::read(cluster.local(&name)).expect("the file was downloaded"),
            b"long"
        );
        cluster.dfs(&["-mv", &path, "/long/short"]).ok();
        cluster.dfs(&["-cp", "/long/short", &path]).ok();
        assert_eq!(cluster.cat(&path), "long");
        cluster
            .dfs(&["-rm", "-skipTrash", &path, "/long/short"])
            .ok();
    }
}

fn errors_do_not_mention_temporary_names(cluster: &TestCluster) {
    cluster.write_local("co:lon", "x");
    for (args, word) in [
        (&["-put", "co:lon", "/long/x:y"][..], "/long/x:y"),
        (&["-put", "a", "/nowhere/x"], "/nowhere/x"),
        (&["-cp", "/copies/a", "/long/x:y"], "/long/x:y"),
        (&["-put", "a", "/copies/a/b"], "/copies/a "),
    ] {
        let rejection = cluster.dfs(args);
        assert_eq!(rejection.code, 1, "{args:?}");
        assert!(
            !rejection.stderr.contains("_COPYING_"),
            "{}",
            rejection.stderr
        );
        assert!(rejection.stderr.contains(word), "{}", rejection.stderr);
    }
}

/// Returns whether this process ignores `signal`. Child processes inherit that setting.
fn is_ignored(signal: Signal) -> bool {
    let status =
        std::fs::read_to_string("/proc/self/status").expect("/proc/self/status is readable");
    let mut lines = status.lines();
    let ignored = lines.find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = u64::from_str_radix(ignored.expect("the status has a SigIgn line").trim(), 16)
        .expect("the signal mask is hexadecimal");
    ignored >> (signal as i32 - 1) & 1 == 1
}

fn interrupted_put_leaves_nothing_behind(cluster: &TestCluster) {
    cluster.dfs(&["-mkdir", "/signal"]).ok();
    for (signal, code) in [
        (Signal::SIGINT, 130),
        (Signal::SIGTERM, 143),
        (Signal::SIGHUP, 129),
    ] {
        // Skip signals that the test process ignores, such as SIGHUP under nohup. The command would
        // inherit that setting and keep running.
        if is_ignored(signal) {
            continue;
        }
        let mut put = RunningCommand::start(cluster, &["-put", "-", "/signal/new"]);
        put.write(&[7; 2 << 20]);
        await_staged(cluster, "/signal", 1);
        put.signal(signal);
        let status = put.0.wait().expect("the command exits");
        assert_eq!(status.code(), Some(code), "{signal}");
        assert_eq!(names(cluster, "/signal"), [""; 0], "{signal}");
        assert_eq!(staged(cluster, "/signal"), 0, "{signal}");
    }
    // An interrupted append keeps the bytes already written and closes the file.
    cluster.dfs(&["-touchz", "/signal/log"]).ok();
    let mut append = RunningCommand::start(cluster, &["-appendToFile", "-", "/signal/log"]);
    append.write(&[7; 2 << 20]);
    let open = || cluster.hadal("dfsadmin -listOpenFiles").ok().stdout;
    await_text(&["/signal/log"], open);
    append.signal(Signal::SIGTERM);
    assert_eq!(
        append.0.wait().expect("the command exits").code(),
        Some(143)
    );
    assert!(!open().contains("/signal"), "{}", open());
}

fn interrupted_get_removes_its_temporary_file(cluster: &TestCluster) {
    let signal_datanodes = |signal| {
        for id in cluster.datanode_ids() {
            cluster.signal(&id, signal);
        }
    };
    for subcommand in ["-get", "-getmerge"] {
        // Pause the DataNodes so that the command cannot complete before the signal arrives.
        signal_datanodes(Signal::SIGSTOP);
        let get = RunningCommand::start(cluster, &[subcommand, "/copies/a", "stopped"]);
        eventually("the download is in progress", || {
            let hidden = hidden(cluster);
            match &hidden[..] {
                [one] if one.starts_with(".stopped.") && one.ends_with("._COPYING_") => Ok(()),
                _ => Err(format!("{hidden:?}")),
            }
        });
        get.signal(Signal::SIGTERM);
        let (code, _) = get.end();
        signal_datanodes(Signal::SIGCONT);
        assert_eq!(code, 143);
        assert_eq!(hidden(cluster), [""; 0]);
        assert!(!cluster.local("stopped").exists());
    }
}
