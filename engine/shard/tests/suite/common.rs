//! Test helpers: a directory on a real disk, a network with no peers, and child processes.
#![allow(dead_code, reason = "each test file uses only some of the helpers")]

use bytes::Bytes;
use hadal_env::{Address, Conn, Expect, Net, NetError, NetErrorKind, RecvStream, SendStream};
use hadal_shard::{IoBackend, ShardHandle, ShardOptions, probe_ring, run_on_this_thread};
use hadal_types::{FormatRange, FormatVersion, Principal};
use std::future::Future;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// Creates a temporary directory under Cargo's target directory, which is on a real file system.
/// `/tmp` is avoided because it may be in memory.
pub(crate) fn dir() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// Runs `main` on a shard on this thread.
pub(crate) fn on_shard<F: Future>(main: impl FnOnce(ShardHandle) -> F) -> F::Output {
    run_on_this_thread(ShardOptions::new("test"), main).unwrap()
}

/// Runs `main` once with each backend, in a fresh directory.
pub(crate) fn on_each_backend(main: impl AsyncFn(ShardHandle, &TempDir)) {
    for backend in [IoBackend::Threads, IoBackend::IoUring] {
        if backend == IoBackend::IoUring
            && let Err(error) = probe_ring()
        {
            let thread = std::thread::current();
            // The test harness would hide the output of `eprintln!`.
            let line = format!(
                "SKIPPED {} with io_uring: {error}\n",
                thread.name().unwrap()
            );
            std::io::stderr().write_all(line.as_bytes()).unwrap();
            continue;
        }
        println!("with {backend}");
        let (options, dir) = (
            ShardOptions {
                backend: Some(backend),
                ..ShardOptions::new("test")
            },
            dir(),
        );
        // Otherwise the directory could count as part of another test's disk.
        hadal_shard::register_disk(dir.path());
        run_on_this_thread(options, |shard| main(shard, &dir)).unwrap();
    }
}

/// Like [`on_each_backend`], but also on a disk that has siblings.
pub(crate) fn on_each_route(main: impl AsyncFn(ShardHandle, &TempDir)) {
    for has_siblings in [false, true] {
        println!("has siblings: {has_siblings}");
        on_each_backend(async |shard, dir| {
            hadal_shard::isolate_disk(dir.path(), has_siblings).await;
            main(shard, dir).await;
        });
    }
}

/// The environment variable that holds a child process's role.
pub(crate) const ROLE: &str = "HADAL_SHARD_TEST_ROLE";

/// Builds a command that re-executes this test binary and runs only the `child` test, in the given
/// role.
pub(crate) fn child_process(role: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "child", "--nocapture", "--test-threads=1"]);
    command
        .env(ROLE, role)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// A network without peers.
#[derive(Clone, Debug)]
pub(crate) struct NoNet;

/// A connection type that cannot be instantiated.
#[derive(Clone, Debug)]
pub(crate) enum NoConn {}

impl Net for NoNet {
    type Conn = NoConn;

    async fn connect(&self, to: impl Into<Address>, expect: &Expect) -> Result<NoConn, NetError> {
        hadal_env::connect(self, &to.into(), expect).await
    }

    async fn lookup(&self, name: &str) -> Result<Vec<IpAddr>, NetError> {
        Err(NetError::new(NetErrorKind::Unreachable, name))
    }

    async fn delay(&self, _: u64) {}

    fn source_ip(&self, _: SocketAddr) -> Option<IpAddr> {
        None
    }

    async fn dial(&self, addr: SocketAddr, _: &Expect) -> Result<NoConn, NetError> {
        Err(NetError::new(NetErrorKind::Unreachable, addr.to_string()))
    }

    async fn accept(&self) -> Option<NoConn> {
        None
    }

    fn local_addr(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, 0))
    }

    fn formats(&self) -> FormatRange {
        FormatRange::default()
    }
}

impl Conn for NoConn {
    type Send = Self;
    type Recv = Self;

    fn peer(&self) -> &Principal {
        match *self {}
    }

    fn remote_addr(&self) -> SocketAddr {
        match *self {}
    }

    fn version(&self) -> FormatVersion {
        match *self {}
    }

    async fn open(&self) -> Result<(Self, Self), NetError> {
        match *self {}
    }

    async fn accept(&self) -> Result<(Self, Self), NetError> {
        match *self {}
    }

    fn close(&self, _: u64, _: &str) {
        match *self {}
    }

    async fn closed(&self) -> NetError {
        match *self {}
    }

    fn is_closed(&self) -> bool {
        match *self {}
    }
}

impl SendStream for NoConn {
    async fn write_chunk(&mut self, _: Bytes) -> Result<(), NetError> {
        match *self {}
    }

    async fn write_chunks(&mut self, _: &mut [Bytes]) -> Result<(), NetError> {
        match *self {}
    }

    fn finish(&mut self) {
        match *self {}
    }

    fn reset(&mut self, _: u64) {
        match *self {}
    }
}

impl RecvStream for NoConn {
    async fn read_chunk(&mut self, _: usize) -> Result<Option<Bytes>, NetError> {
        match *self {}
    }

    fn stop(&mut self, _: u64) {
        match *self {}
    }
}
