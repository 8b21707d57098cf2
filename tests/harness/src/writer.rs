//! Controls a writer that runs in a separate process.

use crate::TestCluster;
use crate::client::LIMIT;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};

/// A `harness-writer` process that writes one file. The process is killed on drop.
#[derive(Debug)]
pub struct Writer {
    process: Child,
    commands: ChildStdin,
    /// The process's output lines, forwarded by a thread that exits when the process does.
    responses: Receiver<String>,
}

impl Writer {
    /// Starts `program` to write a new file with the pattern for `seed`. Pass
    /// `env!("CARGO_BIN_EXE_harness-writer")` as `program`. This library cannot read that variable
    /// itself, because Cargo only sets it for tests.
    ///
    /// # Panics
    ///
    /// Panics if the process cannot be started or the file cannot be created.
    #[must_use]
    pub fn create(program: &str, cluster: &TestCluster, path: &str, seed: u64) -> Self {
        let (writer, opened) = Self::start(program, cluster, &[path, &seed.to_string()]);
        assert_eq!(opened, Ok(0), "creating {path}");
        writer
    }

    /// Like [`Writer::create`], but appends to an existing file.
    ///
    /// # Errors
    ///
    /// Returns the client library's error message if the append is rejected.
    ///
    /// # Panics
    ///
    /// Panics if the process cannot be started.
    pub fn append(
        program: &str,
        cluster: &TestCluster,
        path: &str,
        seed: u64,
    ) -> Result<Self, String> {
        let words = [path, &seed.to_string(), "append"];
        let (writer, opened) = Self::start(program, cluster, &words);
        opened.map(|_| writer)
    }

    fn start(program: &str, cluster: &TestCluster, words: &[&str]) -> (Self, Result<u64, String>) {
        let mut process = Command::new(program)
            .arg(cluster.root().join("client.toml"))
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("cannot start harness-writer");
        let output = BufReader::new(process.stdout.take().expect("stdout is piped"));
        let (tx, responses) = channel();
        std::thread::spawn(move || {
            let lines = output.lines().map_while(Result::ok);
            lines.map(|line| tx.send(line)).all(|sent| sent.is_ok())
        });
        let mut writer = Self {
            commands: process.stdin.take().expect("stdin is piped"),
            responses,
            process,
        };
        let opened = writer.read_response();
        (writer, opened)
    }

    fn read_response(&mut self) -> Result<u64, String> {
        let line = match self.responses.recv_timeout(LIMIT) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => {
                panic!("the writer did not respond within {} s", LIMIT.as_secs())
            }
            Err(RecvTimeoutError::Disconnected) => panic!("the writer has exited"),
        };
        match line.trim().split_once(' ') {
            Some(("ok", position)) => {
                Ok(position.parse().expect("the writer's position is a number"))
            }
            Some(("error", words)) => Err(words.to_owned()),
            _ => panic!("unexpected response from the writer: `{line}'"),
        }
    }

    /// Sends a command and waits for it to complete. Returns the writer's position.
    ///
    /// # Errors
    ///
    /// Returns the client library's error message if the command fails.
    ///
    /// # Panics
    ///
    /// Panics if the process has exited or does not respond.
    #[track_caller]
    pub fn command(&mut self, line: &str) -> Result<u64, String> {
        writeln!(self.commands, "{line}").expect("cannot send a command to the writer");
        self.read_response()
    }

    /// Writes `length` bytes and flushes them with `hflush` or `hsync`. Returns the writer's
    /// position.
    ///
    /// # Panics
    ///
    /// Panics if the write or the flush fails.
    #[track_caller]
    pub fn write(&mut self, length: usize, flush: &str) -> u64 {
        self.command(&format!("write {length}"))
            .expect("the write failed");
        self.command(flush).expect("the flush failed")
    }

    /// Kills the writer with SIGKILL.
    ///
    /// # Panics
    ///
    /// Panics if the process cannot be killed.
    pub fn kill(mut self) {
        self.process.kill().expect("cannot kill the writer");
        self.process.wait().expect("cannot wait for the writer");
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
