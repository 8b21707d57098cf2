//! Runs a [`LocalNode`] on another host, through SSH.
//!
//! Messages are lines of JSON on the remote program's standard input and output. The first is a
//! [`Setup`], and the others are [`Request`]s. The node is removed when its input closes.

use super::node::{LocalNode, Setup};
use crate::disk::AppendLoad;
use crate::hosts::Process;
use anyhow::{Context, Result, bail, ensure};
use hadal_env::Address;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{BufRead, BufReader, Read, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Leaves time to type a password.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Removes a node whose connection was lost silently. Its certificate has expired by then.
const IDLE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The limit for all messages in one direction.
const SESSION_BYTES: u64 = 16 << 20;

/// The hosts for scratch JournalNodes. By default, they run on this host.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct Hosts {
    /// Start the three scratch JournalNodes on these hosts through SSH, each in a new directory
    /// under DIR.
    #[arg(long, value_name = "HOST:DIR", value_delimiter = ',', value_parser = parse_location)]
    pub(crate) journalnodes: Vec<Location>,
    /// The command that logs in to a host, such as "ssh -l hdfs".
    #[arg(long, value_name = "COMMAND", default_value = "ssh")]
    ssh: String,
    /// The path of hadal-bench on those hosts, with hadal next to it. Defaults to its path here.
    #[arg(long, value_name = "PROGRAM", requires = "journalnodes")]
    remote_program: Option<PathBuf>,
}

#[derive(Clone, Debug)]
pub(crate) struct Location {
    /// The port is unused.
    pub(super) host: Address,
    pub(super) dir: PathBuf,
}

fn parse_location(text: &str) -> Result<Location> {
    let (host, dir) = text
        .split_once(":/")
        .context("expected a host and an absolute path, such as jn1.example.com:/data/scratch")?;
    Ok(Location {
        host: format!("{host}:1")
            .parse::<Address>()
            .ok()
            .with_context(|| format!("`{host}' is not a host; set a user or a port with --ssh"))?,
        dir: format!("/{dir}").into(),
    })
}

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    MeasureDisk(AppendLoad),
    LogTail,
}

pub(super) struct RemoteNode {
    host: String,
    ssh: Process,
    responses: Receiver<String>,
}

impl RemoteNode {
    pub(super) fn start(hosts: &Hosts, setup: &Setup) -> Result<Self> {
        let host = setup.member.address.host();
        let program = hosts
            .remote_program
            .clone()
            .map_or_else(std::env::current_exe, Ok)?;
        let quoted = program.to_string_lossy().replace('\'', r"'\''");
        let mut words = hosts.ssh.split_whitespace();
        let mut ssh = Command::new(words.next().context("--ssh is empty")?)
            .args(words)
            .arg(&host)
            .arg(format!("'{quoted}' scratch-journalnode"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map(Process)
            .with_context(|| format!("cannot run `{}'; check --ssh", hosts.ssh))?;
        let responses = read_lines(ssh.0.stdout.take().context("stdout should be piped")?);
        let node = Self {
            host,
            ssh,
            responses,
        };
        let version: String = node.call(setup, Duration::ZERO).with_context(|| {
            format!(
                "cannot start a scratch JournalNode, which needs {} (--remote-program) and hadal next to it",
                program.display()
            )
        })?;
        ensure!(
            version == VERSION,
            "{} has hadal-bench {version}; install {VERSION} there",
            node.host
        );
        Ok(node)
    }

    /// Sends a message that should take `duration` to handle, and returns the response.
    pub(super) fn call<T: DeserializeOwned>(
        &self,
        message: &impl Serialize,
        duration: Duration,
    ) -> Result<T> {
        let (host, timeout) = (&self.host, duration + RESPONSE_TIMEOUT);
        let input = self.ssh.0.stdin.as_ref().context("stdin should be piped")?;
        send(input, message).with_context(|| format!("the session on {host} has ended"))?;
        match self.responses.recv_timeout(timeout) {
            Ok(line) => serde_json::from_str(&line)
                .with_context(|| format!("unexpected output from {host}: {line}")),
            Err(RecvTimeoutError::Timeout) => bail!("{host} did not respond within {timeout:.0?}"),
            Err(RecvTimeoutError::Disconnected) => bail!("the session on {host} has ended"),
        }
    }
}

impl Drop for RemoteNode {
    fn drop(&mut self) {
        // The output ends once the remote program has cleaned up.
        drop(self.ssh.0.stdin.take());
        drop(self.responses.recv_timeout(RESPONSE_TIMEOUT));
    }
}

/// Runs the remote end until standard input closes.
///
/// # Errors
/// Fails if the JournalNode cannot be started or a request fails.
pub fn serve() -> Result<()> {
    let (requests, output) = (read_lines(std::io::stdin()), std::io::stdout());
    let setup = requests.recv_timeout(RESPONSE_TIMEOUT)?;
    let node = LocalNode::start(serde_json::from_str(&setup)?)?;
    send(&output, &VERSION)?;
    while let Ok(request) = requests.recv_timeout(IDLE_TIMEOUT) {
        match serde_json::from_str(&request)? {
            Request::MeasureDisk(load) => send(&output, &node.measure_disk(&load)?)?,
            Request::LogTail => send(&output, &node.log_tail()?)?,
        }
    }
    Ok(())
}

fn send(mut output: impl Write, message: &impl Serialize) -> Result<()> {
    Ok(writeln!(output, "{}", serde_json::to_string(message)?)?)
}

/// Reads on a separate thread, because a pipe has no timeout.
fn read_lines(input: impl Read + Send + 'static) -> Receiver<String> {
    let (tx, rx) = sync_channel(1);
    std::thread::spawn(move || {
        let lines = BufReader::new(input.take(SESSION_BYTES)).lines();
        lines
            .map_while(Result::ok)
            .try_for_each(|line| tx.send(line))
    });
    rx
}
