//! Detects I/O that hangs without returning an error. A hang is reported while it is in progress.

use crate::Notify;
use core::future::{Future, poll_fn};
use core::pin::pin;
use core::task::{Context, Waker};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::Wake;

/// A disk is stalled after this many ticks without progress.
const STALLED_TICKS: u64 = IoWatch::TICKS_PER_TIMEOUT / 5;
/// A single operation that takes this many ticks counts as hung, however busy the disk is.
const OPERATION_TICKS_MAX: u64 = 6 * IoWatch::TICKS_PER_TIMEOUT;
/// The work that any healthy disk gets done in a tick. With a timeout of 5 s, this is 8 MiB or
/// 64 seeks per second.
const BYTES_PER_TICK: u64 = 4 << 20;
/// The work that each operation counts for in addition to its data, because it may need a seek.
const SEEK_BYTES: u64 = 128 << 10;
/// Most disks are much faster than assumed, so old work must not add up forever.
const BACKLOG_BYTES_MAX: u64 = 2 * OPERATION_TICKS_MAX * BYTES_PER_TICK;

/// Whether a disk is completing its operations. The variants are ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum DiskHealth {
    /// The disk is idle or making progress, however slowly.
    #[default]
    Responsive,
    /// The disk has made no progress for a fifth of the timeout. Prefer other disks for new work.
    Stalled,
    /// Writes or syncs hang, but reads work, as on a frozen file system.
    WritesHang,
    /// Reads hang. Writes may hang as well.
    ReadsHang,
}

impl DiskHealth {
    /// Returns whether any kind of operation hangs.
    #[must_use]
    pub fn is_hung(self) -> bool {
        self >= Self::WritesHang
    }
}

/// A class of operations that tend to hang together. Progress is tracked per class, because a
/// frozen file system still completes reads and syncs, and a hung device still accepts writes into
/// the page cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum IoClass {
    Read,
    Write,
    Sync,
}

/// An operation's class, and the tick counts at its start.
#[derive(Clone, Copy, Debug)]
struct Start {
    class: IoClass,
    ticks: u64,
    quiet_ticks: u64,
}

#[derive(Debug, Default)]
struct Operations {
    ticks: u64,
    /// The number of ticks that ended without a backlog.
    quiet_ticks: u64,
    /// The work that the slowest healthy disk would have left. It includes completed writes, which
    /// may still be in a cache.
    backlog_bytes: u64,
    next_id: u64,
    /// The operations that are waiting for the disk.
    waiting: BTreeMap<u64, Start>,
    /// For each class, the last tick in which the disk showed progress.
    progress: [u64; 3],
    health: DiskHealth,
}

impl Operations {
    fn assess(&self) -> DiskHealth {
        let assess = |start: &Start| {
            let (class, started) = (start.class, start.ticks);
            let silent_ticks = self.ticks - started.max(self.progress[class as usize]);
            let is_hung = silent_ticks > IoWatch::TICKS_PER_TIMEOUT
                || self.quiet_ticks - start.quiet_ticks > IoWatch::TICKS_PER_TIMEOUT
                || self.ticks - started > OPERATION_TICKS_MAX;
            match class {
                IoClass::Read if is_hung => DiskHealth::ReadsHang,
                _ if is_hung => DiskHealth::WritesHang,
                _ if silent_ticks > STALLED_TICKS => DiskHealth::Stalled,
                _ => DiskHealth::Responsive,
            }
        };
        self.waiting.values().map(assess).max().unwrap_or_default()
    }
}

/// Tracks the operations in flight on one disk. Clones share the state, even across threads.
///
/// The disk is hung if an operation has waited for the whole timeout and no operation of the same
/// class has completed in that time. The second condition keeps a disk with a long queue from being
/// mistaken for a hung one.
///
/// A disk can also hang on only some sectors or files, while other operations complete. Such an
/// operation gets the same timeout, but time during which load could explain the wait does not
/// count, up to six timeouts in total.
///
/// The watch has no clock. Its owner calls [`Self::tick`] at regular intervals, so time during
/// which the process was paused does not count against the disk. A
/// [`WatchedDisk`](crate::WatchedDisk) reports the operations.
#[derive(Clone, Default)]
pub struct IoWatch(Arc<WatchInner>);

#[derive(Default)]
struct WatchInner {
    operations: Mutex<Operations>,
    is_closed: AtomicBool,
    health_changed: Notify,
}

impl IoWatch {
    /// The number of calls to [`Self::tick`] that make up the timeout.
    pub const TICKS_PER_TIMEOUT: u64 = 10;

    fn operations(&self) -> MutexGuard<'_, Operations> {
        self.0.operations.lock()
    }

    /// Advances time by one tick, and returns the disk's health.
    pub fn tick(&self) -> DiskHealth {
        let mut operations = self.operations();
        operations.ticks += 1;
        let backlog_bytes = operations.backlog_bytes.min(BACKLOG_BYTES_MAX);
        operations.backlog_bytes = backlog_bytes.saturating_sub(BYTES_PER_TICK);
        operations.quiet_ticks += u64::from(backlog_bytes <= BYTES_PER_TICK);
        let health = operations.assess();
        let before = std::mem::replace(&mut operations.health, health);
        drop(operations);
        if health != before {
            self.0.health_changed.notify();
        }
        health
    }

    /// Returns the disk's health as of the last tick.
    #[must_use]
    pub fn health(&self) -> DiskHealth {
        self.operations().health
    }

    /// Resolves once the disk's health is `threshold` or worse. Cancel-safe.
    pub async fn reaches(&self, threshold: DiskHealth) {
        self.0
            .health_changed
            .until(|| self.health() >= threshold)
            .await;
    }

    /// Makes all later operations on the disk fail, so that no task can touch another disk that is
    /// mounted in its place. Operations that have already started continue.
    pub fn close(&self) {
        self.0.is_closed.store(true, SeqCst);
        self.0.health_changed.notify();
    }

    /// Returns whether [`Self::close`] has been called.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.is_closed.load(SeqCst)
    }

    /// Resolves once [`Self::close`] has been called. Cancel-safe.
    pub async fn closed(&self) {
        self.0.health_changed.until(|| self.is_closed()).await;
    }

    /// Returns whether no operation is waiting for the disk.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.operations().waiting.is_empty()
    }

    /// Runs `operation`, which transfers `bytes`, and measures how long it waits for the disk.
    /// `is_direct` means that the operation bypasses the page cache. If the future is dropped, the
    /// operation is no longer tracked.
    pub(crate) async fn track<T>(
        &self,
        class: IoClass,
        is_direct: bool,
        bytes: usize,
        operation: impl Future<Output = T>,
    ) -> T {
        let mut operation = pin!(operation);
        let (id, start) = {
            let mut operations = self.operations();
            operations.next_id += 1;
            let work = SEEK_BYTES + bytes as u64;
            operations.backlog_bytes = operations.backlog_bytes.saturating_add(work);
            let start = Start {
                class,
                ticks: operations.ticks,
                quiet_ticks: operations.quiet_ticks,
            };
            (operations.next_id, start)
        };
        let tracked = Tracked(Arc::new(OperationWaker {
            watch: self.clone(),
            id,
            task: Mutex::new(Waker::noop().clone()),
        }));
        let waker = Waker::from(Arc::clone(&tracked.0));
        let output = poll_fn(|context| {
            tracked.0.task().clone_from(context.waker());
            // Register before polling, because another thread may wake the operation at once.
            self.operations().waiting.insert(id, start);
            operation.as_mut().poll(&mut Context::from_waker(&waker))
        })
        .await;
        let mut operations = self.operations();
        let now = operations.ticks;
        // A quick buffered read may have come from the page cache, so it does not show that the
        // disk is working.
        if class != IoClass::Read || is_direct || start.ticks < now {
            operations.progress[class as usize] = now;
        }
        // A sync can take a long time if there is a lot of data to write back. As long as the
        // device completes direct writes, the device is busy rather than hung.
        if class == IoClass::Write && is_direct {
            operations.progress[IoClass::Sync as usize] = now;
        }
        // The load of other processes shows only as a queue at the device. If this operation spent
        // a whole tick there, count the disk as busy for one timeout.
        if is_direct && now - start.ticks > 1 {
            let queued_bytes = Self::TICKS_PER_TIMEOUT * BYTES_PER_TICK;
            operations.backlog_bytes = operations.backlog_bytes.max(queued_bytes);
        }
        drop(operations);
        output
    }
}

/// Stops timing an operation as soon as the disk wakes its future, instead of at the next poll.
/// Callers can leave futures unpolled for a long time. For example, a read-ahead is not polled
/// while the reader is idle.
struct OperationWaker {
    watch: IoWatch,
    id: u64,
    task: Mutex<Waker>,
}

impl OperationWaker {
    fn task(&self) -> MutexGuard<'_, Waker> {
        self.task.lock()
    }

    fn end_wait(&self) {
        self.watch.operations().waiting.remove(&self.id);
    }
}

impl Wake for OperationWaker {
    fn wake(self: Arc<Self>) {
        self.end_wait();
        let task = self.task().clone();
        task.wake();
    }
}

/// Stops tracking an operation on drop.
struct Tracked(Arc<OperationWaker>);

impl Drop for Tracked {
    fn drop(&mut self) {
        self.0.end_wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::future::{pending, ready};
    use core::pin::Pin;

    const TIMEOUT: u64 = IoWatch::TICKS_PER_TIMEOUT;

    /// Polls an operation once, which submits it.
    fn start<F: Future>(operation: F) -> Pin<Box<F>> {
        let mut operation = Box::pin(operation);
        let context = &mut Context::from_waker(Waker::noop());
        let _ = operation.as_mut().poll(context);
        operation
    }

    /// Completes one operation in each of `ticks` ticks, and returns the health afterward.
    fn run(watch: &IoWatch, ticks: u64, class: IoClass, is_direct: bool) -> DiskHealth {
        for _ in 0..ticks {
            drop(start(watch.track(class, is_direct, 0, ready(()))));
            watch.tick();
        }
        watch.health()
    }

    #[test]
    fn stuck_write_is_detected_while_reads_complete() {
        let watch = IoWatch::default();
        let write = start(watch.track(IoClass::Write, true, 0, pending::<()>()));
        let after = |ticks| run(&watch, ticks, IoClass::Read, true);
        assert_eq!(after(TIMEOUT), DiskHealth::Stalled);
        assert_eq!(after(1), DiskHealth::WritesHang);
        drop(write);
        assert_eq!(after(1), DiskHealth::Responsive);
    }

    #[test]
    fn page_cache_does_not_hide_a_hung_device() {
        for (stuck, cached, expected) in [
            (IoClass::Read, IoClass::Read, DiskHealth::ReadsHang),
            (IoClass::Sync, IoClass::Write, DiskHealth::WritesHang),
        ] {
            let watch = IoWatch::default();
            let _stuck = start(watch.track(stuck, false, 0, pending::<()>()));
            assert_eq!(run(&watch, TIMEOUT + 1, cached, false), expected);
        }
    }

    #[test]
    fn stuck_operation_on_a_quiet_disk_gets_one_timeout() {
        for (stuck, other, expected) in [
            (IoClass::Read, IoClass::Read, DiskHealth::ReadsHang),
            (IoClass::Write, IoClass::Write, DiskHealth::WritesHang),
            (IoClass::Sync, IoClass::Write, DiskHealth::WritesHang),
        ] {
            let watch = IoWatch::default();
            let _stuck = start(watch.track(stuck, false, 0, pending::<()>()));
            assert_eq!(run(&watch, TIMEOUT, other, true), DiskHealth::Responsive);
            assert_eq!(run(&watch, 1, other, true), expected);
        }
    }

    #[test]
    fn slow_operation_on_a_seeking_disk_gets_six_timeouts() {
        let watch = IoWatch::default();
        let _read = start(watch.track(IoClass::Read, true, 0, pending::<()>()));
        for _ in 0..6 * TIMEOUT {
            for _ in 0..35 {
                drop(start(watch.track(IoClass::Read, true, 4096, ready(()))));
            }
            assert_eq!(watch.tick(), DiskHealth::Responsive);
        }
        assert_eq!(watch.tick(), DiskHealth::ReadsHang);
    }

    #[test]
    fn sync_behind_the_queue_of_another_process_gets_six_timeouts() {
        let (watch, disk) = (IoWatch::default(), Notify::new());
        let _sync = start(watch.track(IoClass::Sync, false, 0, pending::<()>()));
        for _ in 0..3 * TIMEOUT {
            let probe = start(watch.track(IoClass::Write, true, 0, disk.changed(disk.mark())));
            watch.tick();
            assert_eq!(watch.tick(), DiskHealth::Responsive);
            disk.notify();
            drop(start(probe));
        }
        assert_eq!(watch.tick(), DiskHealth::WritesHang);
    }

    #[test]
    fn sync_of_much_data_gets_six_timeouts() {
        let watch = IoWatch::default();
        let write = watch.track(IoClass::Write, false, 256 << 20, ready(()));
        drop(start(write));
        let _sync = start(watch.track(IoClass::Sync, false, 0, pending::<()>()));
        let after = |ticks| run(&watch, ticks, IoClass::Write, true);
        assert_eq!(after(6 * TIMEOUT), DiskHealth::Responsive);
        assert_eq!(after(1), DiskHealth::WritesHang);
    }

    #[test]
    fn completed_operation_that_is_not_polled_again_is_not_stuck() {
        let (watch, disk) = (IoWatch::default(), Notify::new());
        let _read = start(watch.track(IoClass::Read, true, 0, disk.changed(disk.mark())));
        disk.notify();
        let health = run(&watch, 10 * TIMEOUT, IoClass::Sync, false);
        assert_eq!(health, DiskHealth::Responsive);
    }
}
