//! Uses network namespaces to simulate hosts on an Ethernet switch, and runs processes on them.

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How long to wait for a cluster to start. Java starts slowly on a small machine.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const EXIT_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A host, identified by the last byte of its IP address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Host(pub(crate) u8);

impl Host {
    /// The hosts that run a JournalNode and a DataNode for each system.
    pub(crate) const SERVERS: [Self; 3] = [Self(1), Self(2), Self(3)];
    /// The server host that also runs the active NameNodes.
    pub(crate) const FIRST: Self = Self::SERVERS[0];
    /// The host that runs only clients.
    pub(crate) const CLIENT: Self = Self(4);
    /// The namespace that holds the bridge. It has no address.
    pub(crate) const SWITCH: Self = Self(0);

    pub(crate) fn ip(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 99, 0, self.0)
    }

    pub(crate) fn name(self) -> String {
        format!("host{}", self.0)
    }

    pub(crate) fn namespace(self) -> String {
        format!("hadal-bench-{}-{}", std::process::id(), self.0)
    }

    /// Returns this host's directory of `/etc` overrides. `ip netns exec` mounts each file in this
    /// directory over the corresponding file in `/etc`.
    fn etc(self) -> PathBuf {
        Path::new("/etc/netns").join(self.namespace())
    }
}

/// The simulated network, which is torn down on drop.
pub(crate) struct Hosts {
    /// The directory for Unix sockets. HDFS rejects paths under a world-writable directory such as
    /// `/tmp`.
    sockets: tempfile::TempDir,
    /// The hosts that run a DataNode for each system.
    pub(crate) datanodes: &'static [Host],
    /// Environment variables for every command.
    pub(crate) environment: Vec<(&'static str, String)>,
}

impl Hosts {
    pub(crate) fn create(mtu: u16) -> Result<Self> {
        Self::with_datanodes(mtu, &Host::SERVERS)
    }

    pub(crate) fn with_datanodes(mtu: u16, datanodes: &'static [Host]) -> Result<Self> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "creating network namespaces requires root"
        );
        let hosts = Self {
            sockets: tempfile::Builder::new()
                .prefix("hadal-bench")
                .tempdir_in("/run")?,
            datanodes,
            environment: vec![("HADOOP_USER_NAME", "hdfs".into())],
        };
        let ip = |line: String| finish(Command::new("ip").args(line.split(' '))).map(drop);
        let (switch, system_info) = (Host::SWITCH.namespace(), nix::sys::utsname::uname()?);
        ip(format!("netns add {switch}"))?;
        ip(format!(
            "-n {switch} link add switch mtu {mtu} up type bridge"
        ))?;
        for host in hosts.all() {
            let (name, port) = (host.namespace(), format!("port{}", host.0));
            ip(format!("netns add {name}"))?;
            ip(format!(
                "-n {switch} link add {port} mtu {mtu} master switch up type veth peer name eth0 mtu {mtu} netns {name}"
            ))?;
            ip(format!("-n {name} address add {}/24 dev eth0", host.ip()))?;
            ip(format!("-n {name} link set eth0 up"))?;
            ip(format!("-n {name} link set lo up"))?;
            // HDFS must be able to resolve its DataNodes, and Java must be able to resolve the
            // machine's hostname.
            let mut names = String::from("127.0.0.1 localhost\n");
            for other in hosts.all() {
                let alias = if other == host {
                    system_info.nodename().to_string_lossy()
                } else {
                    "".into()
                };
                writeln!(names, "{} {} {alias}", other.ip(), other.name())?;
            }
            fs::create_dir_all(host.etc())?;
            fs::write(host.etc().join("hosts"), names)?;
        }
        Ok(hosts)
    }

    /// Returns the hosts that run any daemon.
    pub(crate) fn servers(&self) -> impl Iterator<Item = Host> {
        let datanodes = self.datanodes.iter().copied();
        let others = datanodes.filter(|host| !Host::SERVERS.contains(host));
        Host::SERVERS.into_iter().chain(others)
    }

    fn all(&self) -> impl Iterator<Item = Host> {
        self.servers().chain([Host::CLIENT])
    }

    /// Builds a command that runs `program` on a host. The environment makes Hadoop clients run as
    /// the superuser.
    pub(crate) fn command(&self, host: Host, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &host.namespace()])
            .arg(program);
        command.envs(self.environment.clone()).stdin(Stdio::null());
        command
    }

    /// Runs `work` in a host's network namespace. Any sockets that it opens stay in that namespace.
    #[expect(
        clippy::unused_self,
        reason = "the namespace exists only as long as `self`"
    )]
    pub(crate) fn within<T: Send>(&self, host: Host, work: impl FnOnce() -> T + Send) -> Result<T> {
        let namespace = File::open(Path::new("/run/netns").join(host.namespace()))?;
        let enter =
            || nix::sched::setns(namespace, nix::sched::CloneFlags::CLONE_NEWNET).map(|()| work());
        Ok(std::thread::scope(|scope| scope.spawn(enter).join())
            .expect("the thread should not panic")?)
    }

    /// Returns the path of a DataNode's socket for short-circuit reads. Each DataNode needs its own
    /// path, because all hosts share one file system.
    pub(crate) fn socket(&self, system: &str, host: Host) -> String {
        format!("{}/{system}{}", self.sockets.path().display(), host.0)
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for host in self.all().chain([Host::SWITCH]) {
            // Ignore errors, because setup may have failed partway through.
            drop(finish(Command::new("ip").args([
                "netns",
                "delete",
                &host.namespace(),
            ])));
            drop(fs::remove_dir_all(host.etc()));
        }
    }
}

/// A child process that is killed on drop.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    /// Spawns a process with its standard error redirected to `log`.
    pub(crate) fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let child = command.stderr(File::create(log)?).spawn();
        Ok(Self(
            child.with_context(|| format!("cannot run {command:?}"))?,
        ))
    }

    /// Shuts the process down cleanly.
    pub(crate) fn stop(self) -> Result<()> {
        kill_process(Pid::from_child(&self.0), Signal::TERM)?;
        self.await_exit()
    }

    pub(crate) fn await_exit(mut self) -> Result<()> {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while self.0.try_wait()?.is_none() {
            ensure!(
                Instant::now() < deadline,
                "process {} did not exit within {EXIT_TIMEOUT:?}",
                self.pid()
            );
            std::thread::sleep(RETRY_PAUSE);
        }
        Ok(())
    }

    pub(crate) fn pid(&self) -> i32 {
        self.0.id().cast_signed()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Runs a command to completion and returns its output.
pub(crate) fn finish(command: &mut Command) -> Result<String> {
    finish_with_code(command, 0)
}

/// Like [`finish`], for a command that must exit with `code`.
pub(crate) fn finish_with_code(command: &mut Command, code: i32) -> Result<String> {
    let output = command
        .output()
        .with_context(|| format!("cannot run {}", command.get_program().display()))?;
    let stdout_text = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.code() == Some(code),
        "{command:?} failed ({}): {stdout_text}{}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(stdout_text.into_owned())
}

/// Reruns a command until it succeeds and prints `expected_output`.
pub(crate) fn retry(command: &mut Command, expected_output: &str) -> Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match finish(command) {
            Ok(stdout_text) if stdout_text.contains(expected_output) => return Ok(()),
            outcome if Instant::now() > deadline => {
                bail!(
                    "{command:?} did not print `{expected_output}': {}",
                    outcome?
                )
            }
            _ => std::thread::sleep(RETRY_PAUSE),
        }
    }
}

/// Returns the text that `dfsadmin -report` prints once all DataNodes are up. The text is the same
/// in both systems.
pub(crate) fn all_datanodes(hosts: &Hosts) -> String {
    format!("Live datanodes ({})", hosts.datanodes.len())
}
