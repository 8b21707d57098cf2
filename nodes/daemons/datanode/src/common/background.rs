//! Background reads of all shards: copies of lost replicas, copies for the balancer, and scans. While clients use this DataNode,
//! they wait for their turn, which [`DiskTime`] decides.

use hadal_blockpool::background::TaskId;
use hadal_blockpool::{DiskTime, WorkClass};
use hadal_env::Notify;
use hadal_env::{Clock, until};
use hadal_types::Tick;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A client counts as present for this long after its last bytes.
const CLIENT_STAYS_MS: u64 = 1_000;
/// It is noted again only after this long: all shards read the note, so writing it is expensive.
const NOTE_MS: u64 = 100;

/// The time that disks have for background reads.
pub(crate) struct Background {
    percent: u8,
    /// Clients are there until then (a [`Tick`]).
    clients_until: AtomicU64,
    /// By the number of the disk. The volumes of all nameservices on a disk share its time.
    disks: Mutex<BTreeMap<usize, Disk>>,
}

struct Disk {
    time: DiskTime,
    /// Wakes a task when its turn may have come.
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
    /// With this share of each disk's time, in percent, while clients are there.
    pub(crate) fn new(percent: u8) -> Self {
        Self {
            percent,
            clients_until: AtomicU64::new(0),
            disks: Mutex::default(),
        }
    }

    /// A client reads or writes.
    pub(crate) fn handle_client(&self, now: Tick) {
        let until = now.after_ms(CLIENT_STAYS_MS);
        if Tick(self.clients_until.load(Relaxed)).after_ms(NOTE_MS) <= until {
            self.clients_until.fetch_max(until.0, Relaxed);
        }
    }

    /// Begins a task that reads from the disk with this number, one part after the other.
    pub(crate) fn begin(&self, class: WorkClass, disk: usize) -> BackgroundTask<'_> {
        let wake = Notify::new();
        let mut disks = self.disks();
        let known = disks.entry(disk).or_insert_with(|| Disk {
            time: DiskTime::new(self.percent),
            wake: BTreeMap::new(),
        });
        let id = known.time.add(class);
        known.wake.insert(id, wake.clone());
        BackgroundTask {
            background: self,
            disk,
            id,
            wake,
        }
    }

    fn disks(&self) -> MutexGuard<'_, BTreeMap<usize, Disk>> {
        self.disks.lock().unwrap_or_else(PoisonError::into_inner)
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
            let Some(again) = self.with_disk(poll).flatten() else {
                return;
            };
            until(clock, again, self.wake.changed(mark)).await;
        }
    }

    /// The part has been read.
    pub(crate) fn end_turn(&self, now: Tick) {
        self.with_disk(|disk| {
            disk.time.handle_read(self.id, now);
            disk.wake_next();
        });
    }

    fn with_disk<T>(&self, act: impl FnOnce(&mut Disk) -> T) -> Option<T> {
        self.background.disks().get_mut(&self.disk).map(act)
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

    /// A clock that only the test moves.
    struct Hand(Cell<Tick>);

    impl Clock for Hand {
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

    /// Beside clients one task reads from a disk at a time. The next one is woken when the first has read, or gives up.
    #[test]
    fn whoever_reads_or_gives_up_wakes_the_next() {
        let clock = Hand(Cell::new(Tick::from_ms(10_000)));
        let background = Background::new(50);
        background.handle_client(clock.now());
        let begin = || background.begin(WorkClass::Scan, DISK);
        let (first, second, third) = (begin(), begin(), begin());
        assert!(first.turn(&clock).now_or_never().is_some());
        let mut second_waits = Box::pin(second.turn(&clock));
        let mut third_waits = Box::pin(third.turn(&clock));
        assert!((&mut second_waits).now_or_never().is_none());
        assert!((&mut third_waits).now_or_never().is_none());
        let elsewhere = background.begin(WorkClass::Scan, 2);
        assert!(elsewhere.turn(&clock).now_or_never().is_some());

        clock.0.set(clock.now().after_ms(4));
        first.end_turn(clock.now());
        assert!(
            (&mut second_waits).now_or_never().is_none(),
            "a pause for clients"
        );
        clock.0.set(clock.now().after_ms(4));
        assert!((&mut second_waits).now_or_never().is_some());
        assert!((&mut third_waits).now_or_never().is_none());
        drop(second_waits);
        drop(second);
        assert!((&mut third_waits).now_or_never().is_some());
    }

    #[test]
    fn clients_are_forgotten_after_a_while() {
        let clock = Hand(Cell::new(Tick::from_ms(10_000)));
        let background = Background::new(50);
        background.handle_client(clock.now());
        let (first, second) = (
            background.begin(WorkClass::Scan, DISK),
            background.begin(WorkClass::Scan, DISK),
        );
        assert!(first.turn(&clock).now_or_never().is_some());
        let mut waits = pin!(second.turn(&clock));
        assert!((&mut waits).now_or_never().is_none());
        clock.0.set(clock.now().after_ms(CLIENT_STAYS_MS));
        assert!((&mut waits).now_or_never().is_some());
    }
}
