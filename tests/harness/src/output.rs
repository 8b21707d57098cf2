//! Runs commands with a timeout.

use std::io::{Read, Seek};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Timeout for each command that a test runs. It only ends a hang, so it must suit the longest command
/// on a slow machine that is running several clusters.
const LIMIT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(2);

/// The result of a command.
#[derive(Clone, Debug)]
pub struct Output {
    /// Exit code.
    pub code: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard output as raw bytes, since file contents may not be text.
    pub bytes: Vec<u8>,
    /// Standard error.
    pub stderr: String,
}

impl Output {
    /// Asserts that the command succeeded and returns its output.
    ///
    /// # Panics
    ///
    /// Panics if the exit code is not 0.
    #[track_caller]
    pub fn ok(self) -> Self {
        assert_eq!(self.code, 0, "{}{}", self.stdout, self.stderr);
        self
    }

    /// Parses standard output as JSON, and panics if it is something else.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout).expect("the output is JSON")
    }

    /// Returns the first line of standard error.
    pub fn error(&self) -> &str {
        self.stderr.lines().next().unwrap_or_default()
    }
}

/// Runs a command to completion.
///
/// # Panics
///
/// Panics if the command cannot be started or is terminated by a signal. Also panics if the command
/// runs for more than ten minutes, in which case the command is killed first.
pub fn run(command: &mut Command) -> Output {
    let (mut out, mut err) = (temporary(), temporary());
    let mut child = command
        .stdin(Stdio::null())
        .stdout(out.try_clone().expect("cannot clone the file handle"))
        .stderr(err.try_clone().expect("cannot clone the file handle"))
        .spawn()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let deadline = Instant::now() + LIMIT;
    let status = loop {
        if let Some(status) = child.try_wait().expect("cannot get the child's status") {
            break status;
        }
        if Instant::now() > deadline {
            child.kill().expect("cannot kill the child");
            child.wait().expect("cannot get the child's status");
            let printed = [read(&mut out), read(&mut err)].concat();
            let last = String::from_utf8_lossy(&printed[printed.len().saturating_sub(8192)..]);
            panic!("{command:?} timed out; its output ends with:\n{last}");
        }
        std::thread::sleep(POLL);
    };
    let bytes = read(&mut out);
    Output {
        code: status
            .code()
            .unwrap_or_else(|| panic!("{command:?}: {status}")),
        stdout: String::from_utf8_lossy(&bytes).into_owned(),
        bytes,
        stderr: String::from_utf8_lossy(&read(&mut err)).into_owned(),
    }
}

fn temporary() -> std::fs::File {
    tempfile::tempfile().expect("cannot create a temporary file")
}

fn read(file: &mut std::fs::File) -> Vec<u8> {
    let mut bytes = Vec::new();
    file.rewind().expect("cannot rewind the output file");
    file.read_to_end(&mut bytes)
        .expect("cannot read the output file");
    bytes
}
