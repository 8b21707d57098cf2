//! Freezes real file systems and devices. This starts processes, so it is not part of the suite.

#[path = "suite/common.rs"]
mod common;

use futures_util::FutureExt;
use futures_util::future::join_all;
use hadal_env::{Disk, File, OpenOptions};
use hadal_shard::{IoBackend, Route, ShardDisk, ShardFile, Traffic, isolate_disk};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, mpsc};
use std::time::Duration;

/// Enough to fill a lane, and most of the kernel's 64 write queues.
const FILES: usize = 80;
const WRITE_BYTES: usize = 256 << 10;
/// More than the 128 requests that a loop device queues, or twice that with an I/O scheduler.
const READERS: usize = 300;
/// Only a shard that waits for the device takes this long.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// The tests take turns, because one counts the traffic of the whole process.
static TURN: Mutex<()> = Mutex::new(());

/// A file system on a loop device. A shell owns it, so that it is thawed and unmounted even if the
/// test hangs or is killed.
struct Mount(Child);

impl Mount {
    /// Keeps the device's contents in `image`.
    fn new(kind: &str, dir: &Path, image: &Path) -> Option<Self> {
        let script = r#"trap '' HUP INT TERM PIPE
            mkdir "$1" && truncate -s 400M "$2" && "mkfs.$0" -q "$2" >&2 &&
                mount -o loop "$2" "$1" || exit
            echo; while read -t 300 option && fsfreeze "$option" "$1"; do echo; done
            fsfreeze --unfreeze "$1"; umount --lazy "$1""#;
        let mut shell = Command::new("bash");
        shell.args(["-c", script, kind]).args([dir, image]);
        // A test runner may kill the test's whole process group.
        shell.process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut mount = Self(shell.stderr(Stdio::null()).spawn().ok()?);
        mount.has_succeeded().then_some(mount)
    }

    fn has_succeeded(&mut self) -> bool {
        let output = BufReader::new(self.0.stdout.as_mut().unwrap());
        output.lines().next().is_some()
    }

    fn fsfreeze(&mut self, option: &str) {
        writeln!(self.0.stdin.as_mut().unwrap(), "{option}")
            .expect("the test should not wait for the frozen file system");
        assert!(self.has_succeeded(), "fsfreeze {option} failed");
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        drop(self.0.wait());
    }
}

fn report_skipped(kind: &str) {
    let line = format!("SKIPPED freezing requires root, mkfs.{kind} and a loop device\n");
    // The test harness would hide the output of `eprintln!`.
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}

/// Creates and fills files, of which every second one uses direct I/O.
async fn create_files(disk: &ShardDisk, dir: &Path) -> Vec<ShardFile> {
    join_all((0..FILES).map(async |number| {
        let options = OpenOptions {
            direct: number % 2 == 0,
            ..OpenOptions::create()
        };
        let file = disk
            .open(&dir.join(number.to_string()), options)
            .await
            .unwrap();
        write(disk, &file, 1).await;
        file.sync_data().await.unwrap();
        file
    }))
    .await
}

async fn write(disk: &ShardDisk, file: &ShardFile, byte: u8) {
    let mut buf = disk.buf(WRITE_BYTES).await;
    buf.as_mut().fill(byte);
    file.write_at(buf, 0..WRITE_BYTES, 0).await.0.unwrap();
}

async fn first_byte(disk: &ShardDisk, file: &ShardFile) -> u8 {
    let buf = disk.buf(WRITE_BYTES).await;
    let (count, buf) = file.read_at(buf, 0..WRITE_BYTES, 0).await;
    assert_eq!(count.unwrap(), WRITE_BYTES);
    buf.as_ref()[0]
}

#[test]
fn frozen_file_system_stalls_only_its_own_writes() {
    let _turn = TURN.lock();
    for kind in ["ext4", "xfs"] {
        common::on_each_backend(async |shard, dir| {
            let [frozen, healthy] = ["frozen", "healthy"].map(|name| dir.path().join(name));
            let Some(mut mount) = Mount::new(kind, &frozen, &dir.path().join("image")) else {
                return report_skipped(kind);
            };
            std::fs::create_dir(&healthy).unwrap();
            isolate_disk(&frozen, true).await;
            isolate_disk(&healthy, true).await;
            let disk = shard.disk();
            let files = create_files(disk, &frozen).await;

            mount.fsfreeze("--freeze");
            let writes = join_all(files.iter().map(|file| write(disk, file, 2)));
            let syncs = join_all(files.iter().map(File::sync_data));
            let mut stuck = Box::pin(tokio::task::unconstrained(futures_util::future::join(
                writes, syncs,
            )));
            assert!(stuck.as_mut().now_or_never().is_none());
            // Fill the frozen disk's lane as well.
            let names = Vec::from_iter((0..FILES).map(|it| frozen.join(format!("new{it}"))));
            let creations = join_all(names.iter().map(|it| disk.open(it, OpenOptions::create())));
            let mut on_lane = Box::pin(tokio::task::unconstrained(creations));
            assert!(on_lane.as_mut().now_or_never().is_none());
            let canceled = frozen.join("0");
            assert!(disk.remove_file(&canceled).now_or_never().is_none());

            let route = match disk.backend() {
                IoBackend::IoUring => Route::Lane,
                IoBackend::Threads => Route::Threads,
            };
            let before = Traffic::on(route).written_bytes;
            create_files(disk, &healthy).await;
            let written = Traffic::on(route).written_bytes - before;
            assert_eq!(written, (FILES * WRITE_BYTES) as u64);
            disk.remove_file(&healthy.join("0")).await.unwrap();
            disk.sync_dir(&healthy).await.unwrap();

            for file in &files {
                assert_eq!(first_byte(disk, file).await, 1);
            }
            for options in [OpenOptions::read(), OpenOptions::write()] {
                let file = disk.open(&canceled, options.direct()).await.unwrap();
                assert_eq!(first_byte(disk, &file).await, 1);
            }
            let uncached = disk
                .open(&frozen.join("absent"), OpenOptions::write())
                .await;
            assert!(uncached.unwrap_err().is_not_found());

            mount.fsfreeze("--unfreeze");
            let ((_, syncs), _) = futures_util::future::join(stuck, on_lane).await;
            assert!(syncs.iter().all(Result::is_ok));
            for file in &files {
                assert_eq!(first_byte(disk, file).await, 2);
            }
            assert!(canceled.exists(), "a canceled removal took effect");
            if disk.backend() == IoBackend::IoUring {
                let before = Traffic::on(Route::Ring).written_bytes;
                create_files(disk, &healthy).await;
                let written = Traffic::on(Route::Ring).written_bytes - before;
                assert_eq!(written, (FILES * WRITE_BYTES) as u64);
            }
        });
    }
}

/// Returns whether writes to a healthy disk finish although they alternate with writes to a frozen
/// one, or `None` if no file system can be frozen. A kernel worker takes a whole queue at once, so
/// writes that are submitted together cannot be separated later.
async fn survives_mixed_submissions(disk: &ShardDisk, dir: &Path) -> Option<bool> {
    let [frozen, healthy] = ["frozen", "healthy"].map(|name| dir.join(name));
    let mut mount = Mount::new("ext4", &frozen, &dir.join("image"))?;
    std::fs::create_dir(&healthy).unwrap();
    isolate_disk(&frozen, true).await;
    isolate_disk(&healthy, true).await;
    let frozen_files = create_files(disk, &frozen).await;
    let healthy_files = create_files(disk, &healthy).await;
    mount.fsfreeze("--freeze");
    let start = |file| {
        let mut started = Box::pin(tokio::task::unconstrained(write(disk, file, 2)));
        let is_done = started.as_mut().now_or_never().is_some();
        (!is_done).then_some(started)
    };
    let pairs = frozen_files.iter().zip(&healthy_files);
    let (stuck, others): (Vec<_>, Vec<_>) = pairs.map(|(a, b)| (start(a), start(b))).unzip();
    let outcome = tokio::time::timeout(STUCK_AFTER, join_all(others.into_iter().flatten())).await;
    mount.fsfreeze("--unfreeze");
    join_all(stuck.into_iter().flatten()).await;
    Some(outcome.is_ok())
}

#[test]
fn writes_submitted_together_do_not_wait_for_another_disk() {
    let _turn = TURN.lock();
    common::on_each_backend(async |shard, dir| {
        match survives_mixed_submissions(shard.disk(), dir.path()).await {
            Some(has_finished) => assert!(has_finished, "a write waited for the frozen disk"),
            None => report_skipped("ext4"),
        }
    });
}

#[cfg(planted_faults)]
#[test]
fn planted_shared_ring_makes_a_write_wait_for_another_disk() {
    let _turn = TURN.lock();
    let _planted = hadal_types::plant(&[hadal_types::Planted::MixDisksOnRing]);
    common::on_each_backend(async |shard, dir| {
        if shard.disk().backend() == IoBackend::IoUring {
            let outcome = survives_mixed_submissions(shard.disk(), dir.path()).await;
            assert_ne!(outcome, Some(true));
        }
    });
}

/// Returns whether a shard stays responsive while it uses a device whose queue is full, or `None` if
/// no such device can be set up.
async fn survives_full_queue(disk: &ShardDisk, dir: &Path, has_siblings: bool) -> Option<bool> {
    let [below, hung] = ["below", "hung"].map(|name| dir.join(name));
    let mut backing = Mount::new("ext4", &below, &dir.join("image"))?;
    let mount = Mount::new("ext4", &hung, &below.join("image"))?;
    isolate_disk(&hung, has_siblings).await;
    let path = hung.join("data");
    let mut options = std::fs::File::options();
    options.read(true).write(true).create(true);
    let other = options.custom_flags(libc::O_DIRECT).open(&path).unwrap();
    let mut zeros = disk.buf(WRITE_BYTES).await;
    zeros.as_mut().fill(0);
    let offsets = (0..READERS).map(|number| (number * WRITE_BYTES / 4) as u64);
    let zeros = &zeros.as_ref()[..WRITE_BYTES / 4];
    for offset in offsets.clone() {
        other.write_all_at(zeros, offset).unwrap();
    }
    other.sync_all().unwrap();

    // A loop device serves one request at a time, so this write holds up all later ones.
    backing.fsfreeze("--freeze");
    let (done, is_done) = mpsc::channel::<()>();
    let thaw = std::thread::spawn(move || {
        let is_in_time = is_done.recv_timeout(STUCK_AFTER).is_ok();
        backing.fsfreeze("--unfreeze");
        (is_in_time, backing)
    });
    let direct = disk.open(&path, OpenOptions::write().direct()).await;
    let cached = disk.open(&path, OpenOptions::write().random()).await;
    let (direct, cached) = (direct.unwrap(), cached.unwrap());
    let mut first = Box::pin(write(disk, &direct, 0));
    let device = other.metadata().unwrap().dev();
    let (major, minor) = (libc::major(device), libc::minor(device));
    let in_flight = || -> usize {
        let text = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/inflight"));
        let text = text.unwrap();
        let counts = text
            .split_whitespace()
            .map(|it| it.parse::<usize>().unwrap());
        counts.sum()
    };
    while in_flight() == 0 {
        assert!(first.as_mut().now_or_never().is_none());
        tokio::task::yield_now().await;
    }
    let reads = join_all(offsets.skip(4).map(async |offset| {
        let buf = disk.buf(4096).await;
        cached.read_at(buf, 0..4096, offset).await.0.unwrap()
    }));
    let mut reads = Box::pin(tokio::task::unconstrained(reads));
    assert!(reads.as_mut().now_or_never().is_none());
    let bystander = async {
        // Without io_uring, a disk has only this many threads for reads.
        while in_flight() < 64 && !thaw.is_finished() {
            tokio::task::yield_now().await;
        }
        assert!(!cached.is_cached(0..cached.length().await.unwrap()));
        disk.sync_dir(dir).await.unwrap();
        _ = done.send(());
    };
    let ((), counts, ()) = futures_util::future::join3(first, reads, bystander).await;
    assert!(counts.iter().all(|count| *count == 4096));
    let (is_in_time, _backing) = thaw.join().unwrap();
    drop(mount);
    Some(is_in_time)
}

/// Guarantee: a hung volume blocks neither other volumes nor the NameNodes' commands.
#[test]
fn device_with_a_full_queue_does_not_block_the_shard() {
    let _turn = TURN.lock();
    for has_siblings in [false, true] {
        common::on_each_backend(async |shard, dir| {
            match survives_full_queue(shard.disk(), dir.path(), has_siblings).await {
                Some(is_responsive) => assert!(is_responsive, "the shard waited for the device"),
                None => report_skipped("ext4"),
            }
        });
    }
}

#[cfg(planted_faults)]
#[test]
fn planted_read_on_the_shard_waits_for_a_full_queue() {
    let _turn = TURN.lock();
    let _planted = hadal_types::plant(&[hadal_types::Planted::BlockShardOnDevice]);
    common::on_each_backend(async |shard, dir| {
        if shard.disk().backend() == IoBackend::IoUring {
            let outcome = survives_full_queue(shard.disk(), dir.path(), true).await;
            assert_ne!(outcome, Some(true));
        }
    });
}
