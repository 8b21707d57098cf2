//! Tests for NameNodes on separate hosts that mount the directory over NFS.
//!
//! The simulated disk acts as the file server. Each host reaches it through a [`Mount`], which
//! serves data as stale as `nfs(5)` allows under "Data and metadata coherence":
//!
//! * Lookups are cached for a minute, including those that found nothing. Listing or changing a
//!   directory revalidates its entries.
//! * Consistency is close-to-open: a file opened for reading never shows later writes.
//! * A read can fail with `ESTALE`, as it does after another host has removed the file.
//! * Space cannot be reserved.

use super::{Fixture, Namenode};
use bytes::Bytes;
use hadal_env::{
    Clock, Compute, Create, DirEntry, Disk, DiskError, DiskOp, Env, File, OpenOptions, Random,
    Runtime, Space,
};
use hadal_proto::FaultClass;
use hadal_types::{Tick, TxId};
use sim::{SimDisk, SimEnv, SimNet};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// How long a lookup is cached (the default of `acdirmax`).
const CACHE_MS: u64 = 60_000;

type Buf = <SimDisk as Disk>::Buf;

/// One host's view of the file server. It is also the host's [`Env`].
#[derive(Clone)]
struct Mount {
    env: SimEnv,
    /// Whether each path existed, and when that cache entry expires.
    lookups: Rc<RefCell<BTreeMap<PathBuf, (bool, Tick)>>>,
    /// If set, this many reads succeed, and the next one fails with `ESTALE`.
    reads_until_stale: Rc<Cell<Option<u32>>>,
}

impl Mount {
    fn new(env: &SimEnv) -> Self {
        Self {
            env: env.clone(),
            lookups: Rc::default(),
            reads_until_stale: Rc::default(),
        }
    }

    fn server(&self) -> &SimDisk {
        self.env.disk()
    }

    /// Drops the cached lookups in `dir`.
    fn revalidate(&self, dir: Option<&Path>) {
        let mut lookups = self.lookups.borrow_mut();
        lookups.retain(|path, _| path.parent() != dir);
    }
}

impl Disk for Mount {
    type File = Handle;
    type Buf = Buf;
    type Lock = <SimDisk as Disk>::Lock;

    async fn buf(&self, capacity: usize) -> Buf {
        self.server().buf(capacity).await
    }

    async fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        let (cached, now) = (self.lookups.borrow().get(path).copied(), self.now());
        if let Some((exists, _)) = cached.filter(|(_, until)| now < *until) {
            return Ok(exists);
        }
        let exists = self.server().exists(path).await?;
        let lookup = (exists, now.after_ms(CACHE_MS));
        self.lookups.borrow_mut().insert(path.to_owned(), lookup);
        Ok(exists)
    }

    async fn open(&self, path: &Path, options: OpenOptions) -> Result<Handle, DiskError> {
        if options.create != Create::No {
            self.revalidate(path.parent());
        } else if !self.exists(path).await? {
            let source = ErrorKind::NotFound.into();
            return Err(DiskError::new(DiskOp::Open, path, source));
        }
        Ok(Handle {
            file: self.server().open(path, options).await?,
            cached: self.server().peek(path).filter(|_| !options.write),
            path: path.to_owned(),
            reads_until_stale: Rc::clone(&self.reads_until_stale),
        })
    }

    async fn read_dir(&self, path: &Path) -> Result<Vec<DirEntry>, DiskError> {
        self.revalidate(Some(path));
        self.server().read_dir(path).await
    }

    async fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        // Creating a directory that already exists revalidates nothing.
        if !self.server().exists(path).await? {
            self.revalidate(path.parent());
        }
        self.server().create_dir_all(path).await
    }

    async fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.revalidate(to.parent());
        self.server().rename(from, to).await
    }

    async fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        self.revalidate(path.parent());
        self.server().remove_file(path).await
    }

    async fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.revalidate(path.parent());
        self.server().remove_dir_all(path).await
    }

    async fn sync_dir(&self, path: &Path) -> Result<(), DiskError> {
        self.server().sync_dir(path).await
    }

    async fn space(&self, path: &Path) -> Result<Space, DiskError> {
        self.server().space(path).await
    }

    async fn lock(&self, path: &Path) -> Result<Self::Lock, DiskError> {
        self.server().lock(path).await
    }
}

struct Handle {
    file: <SimDisk as Disk>::File,
    /// The contents when the file was opened, unless it is open for writing.
    cached: Option<Vec<u8>>,
    path: PathBuf,
    reads_until_stale: Rc<Cell<Option<u32>>>,
}

impl File for Handle {
    type Buf = Buf;

    async fn read_at(
        &self,
        mut buf: Buf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<usize, DiskError>, Buf) {
        let reads = self.reads_until_stale.get();
        self.reads_until_stale
            .set(reads.and_then(|reads| reads.checked_sub(1)));
        if reads == Some(0) {
            let source = ErrorKind::StaleNetworkFileHandle.into();
            return (Err(DiskError::new(DiskOp::Read, &self.path, source)), buf);
        }
        let Some(cached) = &self.cached else {
            return self.file.read_at(buf, range, offset).await;
        };
        let rest = cached.get(offset as usize..).unwrap_or_default();
        let length = rest.len().min(range.len());
        buf.as_mut()[range][..length].copy_from_slice(&rest[..length]);
        (Ok(length), buf)
    }

    async fn write_at(
        &self,
        buf: Buf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<(), DiskError>, Buf) {
        self.file.write_at(buf, range, offset).await
    }

    async fn sync_data(&self) -> Result<(), DiskError> {
        self.file.sync_data().await
    }

    async fn reserve(&self, _: u64, _: u64) -> Result<(), DiskError> {
        let source = ErrorKind::Unsupported.into();
        Err(DiskError::new(DiskOp::Allocate, &self.path, source))
    }

    async fn truncate(&self, length: u64) -> Result<(), DiskError> {
        self.file.truncate(length).await
    }

    async fn length(&self) -> Result<u64, DiskError> {
        match &self.cached {
            Some(cached) => Ok(cached.len() as u64),
            None => self.file.length().await,
        }
    }
}

impl Clock for Mount {
    fn now(&self) -> Tick {
        self.env.now()
    }

    fn wall_ms(&self) -> u64 {
        self.env.wall_ms()
    }

    fn sleep_until(&self, deadline: Tick) -> impl Future<Output = ()> {
        self.env.sleep_until(deadline)
    }
}

impl Random for Mount {
    fn random_u64(&self) -> u64 {
        self.env.random_u64()
    }
}

impl Runtime for Mount {
    type Net = SimNet;

    fn net(&self) -> &SimNet {
        self.env.net()
    }
}

impl Compute for Mount {}

impl Env for Mount {
    type Disk = Self;

    fn disk(&self) -> &Self {
        self
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) {
        self.env.spawn(name, task);
    }

    fn send_notice(&self, to: std::net::SocketAddr, payload: u128) {
        self.env.send_notice(to, payload);
    }

    fn stop(&self, exit_code: i32, reason: &str) {
        self.env.stop(exit_code, reason);
    }
}

/// Returns an active NameNode and a standby, each on its own host.
async fn pair(env: &SimEnv) -> (Namenode<Mount>, Namenode<Mount>) {
    let mut active = Namenode::on("host1", &Mount::new(env), "nn1");
    let standby = Namenode::on("host2", &Mount::new(env), "nn2");
    // Polling the empty journal fills the standby's cache.
    assert_eq!(standby.read_after(0).await.0, 0);
    active.claim().await.expect("claim the journal");
    active.begin().await;
    (active, standby)
}

/// Writes one edit and checks that the standby reads it at its next poll.
async fn write_and_read(active: &mut Namenode<Mount>, standby: &Namenode<Mount>, txid: u64) {
    assert_eq!(active.write(1).await, Some(TxId(txid)));
    let edit = Bytes::from(format!("edit {txid}"));
    assert_eq!(standby.read_after(txid - 1).await, (txid, vec![edit]));
}

#[test]
fn standby_follows_the_log_without_waiting_for_caches_to_expire() {
    Fixture::new().run(|env| async move {
        let (mut active, standby) = pair(&env).await;
        for txid in 1..=12 {
            write_and_read(&mut active, &standby, txid).await;
            if txid % 3 == 0 {
                active.writer.roll(env.now()).expect("roll the segment");
            }
        }
    });
}

/// The hosts swap roles repeatedly. Each time, the standby has not seen the newest segment.
#[test]
fn takeover_with_stale_caches_finds_every_committed_edit() {
    Fixture::new().run(|env| async move {
        let (mut active, mut standby) = pair(&env).await;
        for txid in [1, 4, 7] {
            write_and_read(&mut active, &standby, txid).await;
            active.writer.roll(env.now()).expect("roll the segment");
            assert_eq!(active.write(2).await, Some(TxId(txid + 2)));
            let end = standby.claim().await.expect("claim the journal");
            assert_eq!(end.txid, TxId(txid + 2));
            standby.begin().await;
            assert_eq!(active.write(1).await, None, "the old writer is fenced");
            std::mem::swap(&mut active, &mut standby);
        }
    });
}

/// A stale handle must not be mistaken for corruption or for the end of the log.
#[test]
fn standby_retries_after_a_stale_file_handle() {
    Fixture::new().run(|env| async move {
        let (mut active, standby) = pair(&env).await;
        // The commit mark takes two reads, and the segment's header and records take one each.
        for (reads, txid) in (0..4).zip(1..) {
            assert_eq!(active.write(1).await, Some(TxId(txid)));
            active.writer.roll(env.now()).expect("roll the segment");
            active.pump().await;
            standby.env.reads_until_stale.set(Some(reads));
            let read = standby.shared.await_committed(TxId(txid - 1), 50).await;
            let fault = read.expect_err("the read should fail");
            assert_eq!(fault.class, FaultClass::Retry, "{fault}");
            assert_eq!(standby.read_after(txid - 1).await.0, txid);
            assert_eq!(standby.shared.trouble(), None);
        }
    });
}
