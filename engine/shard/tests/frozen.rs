//! Freezes real file systems. This starts processes, so it is not part of the suite.

#[path = "suite/common.rs"]
mod common;

use futures_util::FutureExt;
use futures_util::future::join_all;
use hadal_env::{Disk, File, OpenOptions};
use hadal_shard::{IoBackend, Route, ShardDisk, ShardFile, Traffic, isolate_disk};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Enough to fill a lane, and most of the kernel's 64 write queues.
const FILES: usize = 80;
const WRITE_BYTES: usize = 256 << 10;

/// A file system on a loop device. A shell owns it, so that it is thawed and unmounted even if the
/// test hangs or is killed.
struct Mount(Child);

impl Mount {
    fn new(kind: &str, dir: &Path) -> Option<Self> {
        let script = r#"trap '' HUP INT TERM PIPE
            mkdir "$1" && truncate -s 400M "$1.img" && "mkfs.$0" -q "$1.img" >&2 &&
                mount -o loop "$1.img" "$1" || exit
            echo; while read -t 300 option && fsfreeze "$option" "$1"; do echo; done
            fsfreeze --unfreeze "$1"; umount --lazy "$1""#;
        let mut shell = Command::new("bash");
        shell.args(["-c", script, kind]).arg(dir);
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
    for kind in ["ext4", "xfs"] {
        common::on_each_backend(async |shard, dir| {
            let [frozen, healthy] = ["frozen", "healthy"].map(|name| dir.path().join(name));
            let Some(mut mount) = Mount::new(kind, &frozen) else {
                let line =
                    format!("SKIPPED freezing requires root, mkfs.{kind} and a loop device\n");
                // The test harness would hide the output of `eprintln!`.
                return std::io::stderr().write_all(line.as_bytes()).unwrap();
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
            assert!(stuck.await.1.iter().all(Result::is_ok));
            for file in &files {
                assert_eq!(first_byte(disk, file).await, 2);
            }
            assert!(canceled.exists(), "a canceled removal took effect");
        });
    }
}
