//! Tests a shard's file I/O on a real file system.

use crate::common::{on_each_backend, on_each_route};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use hadal_env::{ALIGN, Disk, DiskOp, File, OpenOptions, WriteAt};
use hadal_shard::{IoBackend, ShardBuf, ShardDisk, ShardFile, ShardOptions, run_on_this_thread};
use std::fs::{DirEntry, read_link};
use std::io::ErrorKind;
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;

async fn filled_buf(disk: &ShardDisk, bytes: usize, byte: u8) -> ShardBuf {
    let mut buf = disk.buf(bytes).await;
    buf.as_mut().fill(byte);
    buf
}

async fn write(disk: &ShardDisk, file: &ShardFile, bytes: usize, byte: u8, offset: u64) {
    let buf = filled_buf(disk, bytes, byte).await;
    file.write_at(buf, 0..bytes, offset).await.0.unwrap();
}

async fn read(disk: &ShardDisk, file: &ShardFile, bytes: usize, offset: u64) -> Vec<u8> {
    let buf = filled_buf(disk, bytes, 0xEE).await;
    let (count, buf) = file.read_at(buf, 0..bytes, offset).await;
    buf.as_ref()[..count.unwrap()].to_vec()
}

/// A write of this length goes through a lane, unlike a short one.
const LONG: usize = 64 << 10;

#[test]
fn direct_durable_writes_can_be_read_back() {
    on_each_route(async |shard, dir| {
        let (disk, path) = (shard.disk(), dir.path().join("data"));
        let file = disk
            .open(&path, OpenOptions::create_new().direct().dsync())
            .await
            .unwrap();
        let writes =
            (0..16u8).map(|unit| write(disk, &file, LONG, unit, u64::from(unit) * LONG as u64));
        join_all(writes).await;
        file.sync_data().await.unwrap();
        disk.sync_dir(dir.path()).await.unwrap();
        assert_eq!(file.length().await.unwrap(), 16 * LONG as u64);

        let second = disk
            .open(&path, OpenOptions::read().direct())
            .await
            .unwrap();
        let all = read(disk, &second, 16 * LONG, 0).await;
        assert!(
            all.chunks(LONG)
                .zip(0u8..)
                .all(|(unit, byte)| unit.iter().all(|actual| *actual == byte))
        );
    });
}

#[test]
fn prefetch_loads_its_whole_range() {
    on_each_route(async |shard, dir| {
        let (disk, path) = (shard.disk(), dir.path().join("data"));
        let options = OpenOptions::create_new().direct().dsync();
        let direct = disk.open(&path, options).await.unwrap();
        for mib in 0..8 {
            write(disk, &direct, 1 << 20, 7, mib << 20).await;
        }
        let file = disk.open(&path, OpenOptions::read()).await.unwrap();
        let end = 8 << 20;
        file.prefetch(1 << 20..end).await;
        while !file.is_cached(1 << 20..end) {
            std::thread::yield_now();
        }
        assert!(!file.is_cached(0..1));
    });
}

#[test]
fn a_read_is_short_only_at_the_end_of_the_file() {
    on_each_route(async |shard, dir| {
        let (disk, path) = (shard.disk(), dir.path().join("data"));
        let file = disk.open(&path, OpenOptions::create()).await.unwrap();
        write(disk, &file, 5000, 7, 0).await;
        for options in [OpenOptions::read(), OpenOptions::read().direct()] {
            let file = disk.open(&path, options).await.unwrap();
            assert_eq!(read(disk, &file, 3 * ALIGN, 0).await, vec![7; 5000]);
            assert_eq!(
                read(disk, &file, ALIGN, ALIGN as u64).await,
                vec![7; 5000 - ALIGN]
            );
            assert!(read(disk, &file, ALIGN, 2 * ALIGN as u64).await.is_empty());
        }
    });
}

#[test]
fn only_the_given_buffer_range_is_transferred() {
    on_each_route(async |shard, dir| {
        let disk = shard.disk();
        let file = disk
            .open(&dir.path().join("data"), OpenOptions::create())
            .await
            .unwrap();
        let mut buf = filled_buf(disk, ALIGN, 1).await;
        buf.as_mut()[10..20].fill(2);
        let (result, buf) = file.write_at(buf, 10..20, 3).await;
        result.unwrap();
        let (result, mut buf) = file.write_at(buf, 5..5, 1000).await;
        result.unwrap();
        assert_eq!(file.length().await.unwrap(), 13);
        buf.as_mut().fill(9);
        let (count, buf) = file.read_at(buf, 100..200, 0).await;
        assert_eq!(count.unwrap(), 13);
        assert_eq!(
            buf.as_ref()[99..114],
            [9, 0, 0, 0, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 9]
        );
    });
}

#[test]
fn misaligned_and_out_of_bounds_io_is_rejected_with_a_reason() {
    on_each_route(async |shard, dir| {
        let (disk, path) = (shard.disk(), dir.path().join("data"));
        let direct = disk
            .open(&path, OpenOptions::create().direct())
            .await
            .unwrap();
        for (range, offset) in [(0..100, 0), (0..ALIGN, 1), (512..ALIGN + 512, 0)] {
            let (result, buf) = direct
                .write_at(disk.buf(2 * ALIGN).await, range.clone(), offset)
                .await;
            let error = result.unwrap_err();
            assert_eq!(
                (error.op, error.source.kind()),
                (DiskOp::Write, ErrorKind::InvalidInput)
            );
            assert!(
                error.to_string().contains("not aligned to 4096 bytes"),
                "{error}"
            );
            assert!(
                error.to_string().contains(path.to_str().unwrap()),
                "{error}"
            );
            assert!(direct.read_at(buf, range, offset).await.0.is_err());
        }
        let buffered = disk.open(&path, OpenOptions::write()).await.unwrap();
        let (result, buf) = buffered
            .write_at(disk.buf(ALIGN).await, 0..ALIGN + 1, 0)
            .await;
        assert!(
            result
                .unwrap_err()
                .to_string()
                .contains("is out of bounds for a buffer")
        );
        let (result, _) = buffered.write_at(buf, 0..ALIGN, u64::MAX - 1).await;
        assert!(
            result
                .unwrap_err()
                .to_string()
                .contains("exceeds the maximum file size")
        );
        assert_eq!(buffered.length().await.unwrap(), 0);
    });
}

#[test]
fn file_is_deleted_with_its_last_hard_link() {
    on_each_route(async |shard, dir| {
        let disk = shard.disk();
        let [path, link] = ["data", "link"].map(|name| dir.path().join(name));
        let file = disk.open(&path, OpenOptions::create_new()).await.unwrap();
        std::fs::hard_link(&path, &link).unwrap();
        disk.remove_file(&path).await.unwrap();
        assert!(!file.is_deleted().await.unwrap());
        disk.remove_file(&link).await.unwrap();
        assert!(file.is_deleted().await.unwrap());
    });
}

#[test]
fn full_file_system_is_detected() {
    on_each_backend(async |shard, _| {
        let disk = shard.disk();
        let file = disk
            .open(Path::new("/dev/full"), OpenOptions::write())
            .await
            .unwrap();
        let (result, _) = file
            .write_at(filled_buf(disk, ALIGN, 1).await, 0..ALIGN, 0)
            .await;
        let error = result.unwrap_err();
        assert!(error.is_full(), "{error}");
    });
}

/// Guarantee: after a sync fails, no later sync of that file reports success.
///
/// The kernel reports a lost write only once, and would let the next sync succeed.
#[test]
fn sync_failure_is_sticky() {
    on_each_backend(async |shard, dir| {
        let disk = shard.disk();
        // Devices like this one cannot be synced.
        let device = Path::new("/dev/zero");
        let file = disk.open(device, OpenOptions::write()).await.unwrap();
        let failed = file.sync_data().await.unwrap_err();

        // Point the descriptor at a regular file, which can be synced.
        let regular = std::fs::File::create(dir.path().join("data")).unwrap();
        let descriptor = descriptor_of(device);
        // SAFETY: Both descriptors are open, and their ownership does not change.
        let replaced = unsafe { libc::dup2(regular.as_raw_fd(), descriptor) };
        assert_eq!(replaced, descriptor);
        write(disk, &file, 10, 1, 0).await;
        assert_eq!(regular.metadata().unwrap().len(), 10);

        let second = file.sync_data().await.unwrap_err();
        assert_eq!(second.source.raw_os_error(), failed.source.raw_os_error());
    });
}

#[test]
fn failed_writeback_fails_the_next_sync() {
    on_each_backend(async |shard, _| {
        let opened = shard
            .disk()
            .open(Path::new("/dev/full"), OpenOptions::write());
        let file = opened.await.unwrap();
        // On its own, the sync would fail with `EINVAL`.
        for result in [file.write_back(0..1).await, file.sync_data().await] {
            assert_eq!(
                result.unwrap_err().source.raw_os_error(),
                Some(libc::ESPIPE)
            );
        }
    });
}

/// Returns the descriptor that this process has open for `path`.
fn descriptor_of(path: &Path) -> RawFd {
    let mut open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    let is_path = |entry: &DirEntry| read_link(entry.path()).is_ok_and(|link| link == path);
    let name = open
        .find(is_path)
        .expect("the path should be open")
        .file_name();
    name.to_str().unwrap().parse().unwrap()
}

#[test]
fn missing_direct_io_support_is_explained() {
    on_each_backend(async |shard, _| {
        let opened = shard
            .disk()
            .open(Path::new("/proc/self/status"), OpenOptions::read().direct())
            .await;
        let error = opened.map(drop).unwrap_err();
        assert_eq!(error.source.kind(), ErrorKind::Unsupported);
        assert!(error.to_string().contains("O_DIRECT"), "{error}");
    });
}

#[test]
fn open_creates_file_only_when_requested() {
    on_each_route(async |shard, dir| {
        let (disk, path) = (shard.disk(), dir.path().join("data"));
        assert!(
            disk.open(&path, OpenOptions::write())
                .await
                .map(drop)
                .unwrap_err()
                .is_not_found()
        );
        assert!(!disk.exists(&path).await.unwrap());
        let file = disk.open(&path, OpenOptions::create_new()).await.unwrap();
        write(disk, &file, 10, 1, 0).await;
        let error = disk
            .open(&path, OpenOptions::create_new())
            .await
            .map(drop)
            .unwrap_err();
        assert_eq!(
            (error.op, error.source.kind()),
            (DiskOp::Open, ErrorKind::AlreadyExists)
        );
        // Reopening the file preserves its contents.
        let file = disk.open(&path, OpenOptions::create()).await.unwrap();
        assert_eq!(file.length().await.unwrap(), 10);
        let file = disk.open(&path, OpenOptions::read()).await.unwrap();
        let (result, _) = file.write_at(disk.buf(1).await, 0..1, 0).await;
        assert_eq!(result.unwrap_err().op, DiskOp::Write);
    });
}

#[test]
fn reserved_space_reads_as_zero_and_truncate_shrinks_file() {
    on_each_route(async |shard, dir| {
        let disk = shard.disk();
        let file = disk
            .open(&dir.path().join("data"), OpenOptions::create().direct())
            .await
            .unwrap();
        write(disk, &file, ALIGN, 1, 0).await;
        file.allocate(0, 3 * ALIGN as u64).await.unwrap();
        file.allocate(0, 0).await.unwrap();
        assert_eq!(file.length().await.unwrap(), 3 * ALIGN as u64);
        let all = read(disk, &file, 4 * ALIGN, 0).await;
        assert_eq!(all.len(), 3 * ALIGN);
        assert!(
            all[..ALIGN].iter().all(|byte| *byte == 1)
                && all[ALIGN..].iter().all(|byte| *byte == 0)
        );
        file.truncate(ALIGN as u64).await.unwrap();
        assert_eq!(read(disk, &file, 4 * ALIGN, 0).await, vec![1; ALIGN]);
        let read_only = disk
            .open(&dir.path().join("data"), OpenOptions::read())
            .await
            .unwrap();
        assert_eq!(
            read_only.truncate(0).await.unwrap_err().op,
            DiskOp::Truncate
        );
    });
}

#[test]
fn directories_are_created_listed_renamed_and_removed() {
    on_each_route(async |shard, dir| {
        let (disk, nested) = (shard.disk(), dir.path().join("a/b/c"));
        disk.create_dir_all(&nested).await.unwrap();
        disk.create_dir_all(&nested).await.unwrap();
        for (name, bytes) in [("zeta", 3), ("alpha", 5)] {
            let file = disk
                .open(&nested.join(name), OpenOptions::create())
                .await
                .unwrap();
            write(disk, &file, bytes, 1, 0).await;
        }
        disk.create_dir_all(&nested.join("middle")).await.unwrap();
        let listed = |entries: Vec<hadal_env::DirEntry>| {
            entries
                .into_iter()
                .map(|e| (e.name, e.is_dir, e.length))
                .collect::<Vec<_>>()
        };
        let expected = [("alpha", false, 5), ("middle", true, 0), ("zeta", false, 3)];
        let expected: Vec<_> = expected
            .into_iter()
            .map(|(name, is_dir, length)| (name.to_owned(), is_dir, length))
            .collect();
        assert_eq!(listed(disk.read_dir(&nested).await.unwrap()), expected);

        disk.rename(&nested.join("alpha"), &nested.join("zeta"))
            .await
            .unwrap();
        assert!(
            disk.rename(&nested.join("alpha"), &nested.join("x"))
                .await
                .unwrap_err()
                .is_not_found()
        );
        disk.sync_dir(&nested).await.unwrap();
        assert_eq!(
            listed(disk.read_dir(&nested).await.unwrap()),
            [
                ("middle".to_owned(), true, 0),
                ("zeta".to_owned(), false, 5)
            ]
        );

        disk.remove_file(&nested.join("zeta")).await.unwrap();
        assert!(
            disk.remove_file(&nested.join("zeta"))
                .await
                .unwrap_err()
                .is_not_found()
        );
        disk.remove_dir_all(&dir.path().join("a")).await.unwrap();
        assert!(disk.read_dir(&nested).await.unwrap_err().is_not_found());
        assert!(disk.sync_dir(&nested).await.unwrap_err().is_not_found());

        let blocked = dir.path().join("file");
        disk.open(&blocked, OpenOptions::create())
            .await
            .map(drop)
            .unwrap();
        assert_eq!(
            disk.create_dir_all(&blocked.join("x"))
                .await
                .unwrap_err()
                .op,
            DiskOp::Directory
        );

        let space = disk.space(dir.path()).await.unwrap();
        assert!(space.available <= space.capacity && space.capacity > 0);
    });
}

#[test]
fn locked_directory_cannot_be_locked_again() {
    on_each_route(async |shard, dir| {
        let (disk, path) = (shard.disk(), dir.path().join("in_use.lock"));
        let guard = disk.lock(&path).await.unwrap();
        assert!(disk.lock(&path).await.map(drop).unwrap_err().is_locked());
        drop(guard);
        disk.lock(&path).await.map(drop).unwrap();
    });
}

#[test]
fn dropping_buffer_on_another_thread_unblocks_exhausted_pool() {
    let options = ShardOptions::new("small").buffer_pool_bytes(2 << 20);
    run_on_this_thread(options, async |shard| {
        let (disk, pool) = (shard.disk().clone(), shard.disk().pool().clone());
        let owner = filled_buf(&disk, 2 << 20, 5).await;
        let bytes = Bytes::from_owner(owner).slice(100..200);
        let mut waiting = Box::pin(disk.buf(2 * ALIGN));
        assert!((&mut waiting).now_or_never().is_none());

        let consumer = std::thread::spawn(move || assert_eq!(bytes.as_ref(), [5; 100]));
        let buf = waiting.await;
        assert_eq!(pool.used_bytes(), 64 << 10, "charged the size of its class");
        drop(buf);
        consumer.join().unwrap();
        assert_eq!(pool.used_bytes(), 0);
    })
    .unwrap();
}

#[test]
fn canceled_operation_releases_buffer_after_completion() {
    on_each_backend(async |shard, dir| {
        let (disk, path) = (shard.disk(), dir.path().join("data"));
        let file = disk
            .open(&path, OpenOptions::create().direct())
            .await
            .unwrap();
        let write_len = 1 << 20;
        let dropped = file
            .write_at(filled_buf(disk, write_len, 3).await, 0..write_len, 0)
            .now_or_never();
        // The dropped write may or may not take effect. Its buffer must not be reused until the
        // kernel is done with it. A thread may be done already, so `threads.rs` tests that case.
        if disk.backend() == IoBackend::IoUring {
            assert!(
                dropped.is_none(),
                "a 1 MiB direct write should not complete immediately"
            );
            assert_eq!(disk.pool().used_bytes(), write_len);
        }
        drop(dropped);
        while disk.pool().used_bytes() > 0 {
            // Drive the ring so that it reaps completions.
            file.sync_data().await.unwrap();
        }
        let actual = read(disk, &file, write_len, 0).await;
        assert!(actual.iter().all(|byte| *byte == 3));
    });
}

#[test]
fn ordered_writes_stop_at_the_first_failure_and_name_its_file() {
    on_each_route(async |shard, dir| {
        let (disk, bad_path) = (shard.disk(), dir.path().join("read-only"));
        std::fs::write(&bad_path, "").unwrap();
        let bad = disk.open(&bad_path, OpenOptions::read()).await.unwrap();
        for failing in 0..=3 {
            let path = dir.path().join(failing.to_string());
            let good = disk.open(&path, OpenOptions::create()).await.unwrap();
            let mut buf = disk.buf(3 * LONG).await;
            let data = b"abc".repeat(LONG);
            buf.as_mut()[..data.len()].copy_from_slice(&data);
            let writes = [0, 1, 2].map(|at| WriteAt {
                file: if at == failing { &bad } else { &good },
                range: at * LONG..(at + 1) * LONG,
                offset: (at * LONG) as u64,
            });
            let error = ShardFile::write_in_order(buf, &writes).await.0.err();
            let names_file = error.map(|it| it.to_string().contains("read-only"));
            assert_eq!(names_file, (failing < 3).then_some(true));
            assert!(std::fs::read(&path).unwrap() == data[..failing * LONG]);
        }
    });
}

/// The operations overflow both queues of the shard's ring, and exceed what a lane runs at a time.
#[test]
fn thousands_of_simultaneous_operations_complete() {
    on_each_route(async |shard, dir| {
        let (disk, path) = (shard.disk(), dir.path().join("data"));
        let file = disk.open(&path, OpenOptions::create()).await.unwrap();
        let reserved = join_all((0..10_000).map(|at| file.reserve(at, 1))).await;
        assert!(reserved.iter().all(Result::is_ok));
        let removed = join_all((0..2_000).map(|_| disk.remove_file(&path))).await;
        assert_eq!(removed.iter().flatten().count(), 1);
    });
}
