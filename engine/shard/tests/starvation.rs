//! Checks that a shard still completes its disk operations if it is never idle, or if other
//! operations are stuck. See `shard/src/ring.rs` for why this needs special handling.

mod common;

use common::{dir, on_shard};
use hadal_env::{Create, Disk, File, OpenOptions};
use nix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// Returns this thread's CPU time. The thread is never idle in this test, so CPU time is a good
/// measure of how long a write takes, and it excludes time taken by other processes.
fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)
        .unwrap()
        .into()
}

/// How long the busy task runs on each poll.
const SLICE: Duration = Duration::from_micros(20);

/// The time limit for a write. A write normally takes 0.06 ms, and a starved one never finishes, so
/// the limit can be generous enough for slow disks and busy machines.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn writes_complete_while_another_task_is_always_ready() {
    let dir = dir();
    on_shard(async |shard| {
        let disk = shard.disk();
        let file = disk
            .open(&dir.path().join("data"), OpenOptions::create())
            .await
            .unwrap();
        let (polls, started) = (
            Rc::new(Cell::new(0u64)),
            Rc::new(Cell::new(thread_cpu_time())),
        );
        let (task_polls, write_started) = (Rc::clone(&polls), Rc::clone(&started));
        // The busy task also enforces the time limit, because a starved write would otherwise hang
        // the test.
        let busy = tokio::task::spawn_local(poll_fn(move |cx| -> Poll<()> {
            let end = thread_cpu_time() + SLICE;
            while thread_cpu_time() < end {
                std::hint::spin_loop();
            }
            let waited = thread_cpu_time() - write_started.get();
            assert!(waited < WRITE_TIMEOUT, "a write has waited {waited:?}");
            task_polls.set(task_polls.get() + 1);
            cx.waker().wake_by_ref();
            Poll::Pending
        }));

        let mut buf = disk.buf(4096).await;
        let before = polls.get();
        for number in 0..1000u64 {
            buf.as_mut().fill(u8::try_from(number % 251).unwrap());
            started.set(thread_cpu_time());
            let (result, returned) = file.write_at(buf, 0..4096, number * 4096).await;
            result.unwrap();
            buf = returned;
        }
        assert!(
            polls.get() > before + 1000,
            "the busy task should have run during the writes"
        );
        busy.abort();
        assert_eq!(file.length().await.unwrap(), 4_096_000);
    });
}

#[test]
fn syncs_complete_while_many_other_operations_are_stuck() {
    let dir = dir();
    let fifo = dir.path().join("fifo");
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
    on_shard(async |shard| {
        // Opening a FIFO blocks a kernel worker until the other end is opened.
        let options = OpenOptions {
            create: Create::IfMissing,
            ..OpenOptions::read()
        };
        let disk = shard.disk();
        let stuck = futures_util::future::join_all((0..32).map(|_| disk.open(&fifo, options)));
        let other = async {
            let sync = async {
                let file = disk
                    .open(&dir.path().join("data"), OpenOptions::create())
                    .await;
                file.unwrap().sync_data().await.unwrap();
            };
            let synced = tokio::time::timeout(WRITE_TIMEOUT, sync).await;
            let other_end = std::fs::File::options().read(true).write(true).open(&fifo);
            (synced, other_end.unwrap())
        };
        let (_, (synced, _)) = futures_util::future::join(stuck, other).await;
        synced.expect("the sync should not wait for the stuck operations");
    });
}
