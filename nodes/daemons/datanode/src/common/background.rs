//! Schedules background reads across all shards: re-replication, balancer moves, and scans. While
//! clients are using this DataNode, each disk serves one background read at a time, as scheduled by
//! [`DiskTime`].

use hadal_blockpool::background::TaskId;
use hadal_blockpool::{DiskTime, WorkClass};
use hadal_env::Notify;
use hadal_env::{Clock, until};
use hadal_types::Tick;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// How long a client is considered active after it last transferred data.
const CLIENT_ACTIVE_MS: u64 = 1_000;
/// The minimum interval between updates to the client activity timestamp. Updates are expensive
/// because every shard reads the timestamp.
const UPDATE_INTERVAL_MS: u64 = 100;

/// Tracks the disk time available for background reads.
pub(crate) struct Background {
    percent: u8,
    /// The [`Tick`] until which clients are considered active.
    clients_until: AtomicU64,
    /// The scheduling state of each disk, keyed by disk number. All nameservices with a volume on a
    /// disk share that disk's time.
    disks: Mutex<BTreeMap<usize, Disk>>,
}

struct Disk {
    time: DiskTime,
    /// One notifier per task, signaled when it may be that task's turn to read.
    wake: BTreeMap<TaskId, Notify>,
}

impl Disk {
    fn wake_next(&self) {
        let next = self.time.next_reader();
        if let Some(next) = next.and_then(|next| self.wake.get(&next)) {
            next.notify();
        }
    }
}

impl Background {
    /// Limits background reads to `percent` of each disk's time while clients are active.
    pub(crate) fn new(percent: u8) -> Self {
        Self {
            percent,
            clients_until: AtomicU64::new(0),
            disks: Mutex::default(),
        }
    }

    /// Records that a client is reading or writing.
    pub(crate) fn handle_client(&self, now: Tick) {
        let until = now.after_ms(CLIENT_ACTIVE_MS);
        if Tick(self.clients_until.load(Relaxed)).after_ms(UPDATE_INTERVAL_MS) <= until {
            self.clients_until.fetch_max(until.0, Relaxed);
        }
    }

    /// Registers a task that reads from the given disk, one part at a time.
    pub(crate) fn begin(&self, class: WorkClass, disk: usize) -> BackgroundTask<'_> {
        let wake = Notify::new();
        let mut disks = self.disks();
        let entry = disks.entry(disk).or_insert_with(|| Disk {
            time: DiskTime::new(self.percent),
            wake: BTreeMap::new(),
        });
        let id = entry.time.add(class);
        entry.wake.insert(id, wake.clone());
        BackgroundTask {
            background: self,
            disk,
            id,
            wake,
        }
    }

    fn disks(&self) -> MutexGuard<'_, BTreeMap<usize, Disk>> {
        self.disks.lock()
    }
}

/// A task that reads in the background.
pub(crate) struct BackgroundTask<'a> {
    background: &'a Background,
    disk: usize,
    id: TaskId,
    wake: Notify,
}

impl BackgroundTask<'_> {
    /// Waits until this task may read its next part.
    pub(crate) async fn turn(&self, clock: &impl Clock) {
        loop {
            let mark = self.wake.mark();
            let clients_until = Tick(self.background.clients_until.load(Relaxed));
            let poll = |disk: &mut Disk| {
                let now = clock.now();
                disk.time.poll_read(self.id, now, clients_until)
            };
            let Some(retry_at) = self.with_disk(poll).flatten() else {
                return;
            };
            until(clock, retry_at, self.wake.changed(mark)).await;
        }
    }

    /// Ends the turn after a part has been read, and wakes the next task.
    pub(crate) fn end_turn(&self, now: Tick) {
        self.with_disk(|disk| {
            disk.time.handle_read(self.id, now);
            disk.wake_next();
        });
    }

    fn with_disk<T>(&self, f: impl FnOnce(&mut Disk) -> T) -> Option<T> {
        self.background.disks().get_mut(&self.disk).map(f)
    }
}

impl Drop for BackgroundTask<'_> {
    fn drop(&mut self) {
        self.with_disk(|disk| {
            disk.time.remove(self.id);
            disk.wake.remove(&self.id);
            disk.wake_next();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::pin::pin;
    use std::task::Poll;

    /// A clock that the test advances manually.
    struct ManualClock(Cell<Tick>);

    impl Clock for ManualClock {
        fn now(&self) -> Tick {
            self.0.get()
        }

        fn wall_ms(&self) -> u64 {
            0
        }

        async fn sleep_until(&self, deadline: Tick) {
            poll_fn(|_| match self.now() >= deadline {
                true => Poll::Ready(()),
                false => Poll::Pending,
            })
            .await;
        }
    }

    const DISK: usize = 1;

    /// While clients are active, only one task reads from a disk at a time. The next task is woken
    /// when the current one finishes its read or is dropped.
    #[test]
    fn finished_or_dropped_task_wakes_the_next() {
        let clock = ManualClock(Cell::new(Tick::from_ms(10_000)));
        let background = Background::new(50);
        background.handle_client(clock.now());
        let begin = || background.begin(WorkClass::Scan, DISK);
        let (first, second, third) = (begin(), begin(), begin());
        assert!(first.turn(&clock).now_or_never().is_some());
        let mut second_waits = Box::pin(second.turn(&clock));
        let mut third_waits = Box::pin(third.turn(&clock));
        assert!((&mut second_waits).now_or_never().is_none());
        assert!((&mut third_waits).now_or_never().is_none());
        let other_disk_task = background.begin(WorkClass::Scan, 2);
        assert!(other_disk_task.turn(&clock).now_or_never().is_some());

        clock.0.set(clock.now().after_ms(4));
        first.end_turn(clock.now());
        assert!(
            (&mut second_waits).now_or_never().is_none(),
            "there should be a pause for clients"
        );
        clock.0.set(clock.now().after_ms(4));
        assert!((&mut second_waits).now_or_never().is_some());
        assert!((&mut third_waits).now_or_never().is_none());
        drop(second_waits);
        drop(second);
        assert!((&mut third_waits).now_or_never().is_some());
    }

    #[test]
    fn throttling_stops_when_clients_go_idle() {
        let clock = ManualClock(Cell::new(Tick::from_ms(10_000)));
        let background = Background::new(50);
        background.handle_client(clock.now());
        let (first, second) = (
            background.begin(WorkClass::Scan, DISK),
            background.begin(WorkClass::Scan, DISK),
        );
        assert!(first.turn(&clock).now_or_never().is_some());
        let mut waits = pin!(second.turn(&clock));
        assert!((&mut waits).now_or_never().is_none());
        clock.0.set(clock.now().after_ms(CLIENT_ACTIVE_MS));
        assert!((&mut waits).now_or_never().is_some());
    }
}
