//! Detects and logs stuck shards. As long as no shard is stuck, it also pings systemd's watchdog.

use crate::{Cores, allocator, systemd};
use parking_lot::{Mutex, MutexGuard};
use std::sync::{Arc, Once, Weak};
use std::time::{Duration, Instant};

/// The interval between a shard's heartbeats, and between checks.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A shard that has not sent a heartbeat for this long is considered stuck. This equals the
/// DataNode heartbeat interval.
const STUCK_THRESHOLD: Duration = Duration::from_secs(3);

/// All shards in this process.
static SHARDS: Mutex<Vec<Weak<WatchedShard>>> = Mutex::new(Vec::new());

/// A shard's name and its most recent heartbeat.
struct WatchedShard {
    name: String,
    last: Mutex<Beat>,
}

#[derive(Clone, Copy)]
struct Beat {
    at: Instant,
    /// Whether the shard has already been logged as stuck.
    is_reported: bool,
}

/// A change in a shard's state that should be logged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Report {
    Stuck(Duration),
    Resumed(Duration),
}

impl Beat {
    /// Checks whether the shard is stuck.
    fn check(&mut self, now: Instant) -> Option<Report> {
        let silence = now.saturating_duration_since(self.at);
        if silence < STUCK_THRESHOLD || std::mem::replace(&mut self.is_reported, true) {
            return None;
        }
        Some(Report::Stuck(silence))
    }

    /// Records a heartbeat.
    fn beat(&mut self, now: Instant) -> Option<Report> {
        let silence = now.saturating_duration_since(self.at);
        self.at = now;
        std::mem::take(&mut self.is_reported).then_some(Report::Resumed(silence))
    }
}

impl WatchedShard {
    fn log(&self, report: Option<Report>) {
        let name = &self.name;
        match report {
            Some(Report::Stuck(silence)) => tracing::error!(
                "shard {name} is stuck: one of its tasks has blocked all others for {} ms",
                silence.as_millis()
            ),
            Some(Report::Resumed(silence)) => {
                tracing::warn!("shard {name} resumed after {} ms", silence.as_millis());
            }
            None => {}
        }
    }

    fn update(&self, action: impl FnOnce(&mut Beat) -> Option<Report>) {
        let report = action(&mut self.last());
        self.log(report);
    }

    fn last(&self) -> MutexGuard<'_, Beat> {
        self.last.lock()
    }
}

/// Returns a snapshot of the running shards. The list is copied because holding its lock while
/// logging would block any shard that is starting.
fn shards() -> Vec<Arc<WatchedShard>> {
    let shards = SHARDS.lock();
    shards.iter().filter_map(Weak::upgrade).collect()
}

/// Returns the name of a shard that was found to be stuck and has not run since, if any.
pub(crate) fn stuck_shard() -> Option<String> {
    let stuck = shards().into_iter().find(|shard| shard.last().is_reported);
    stuck.map(|shard| shard.name.clone())
}

/// Sends heartbeats for as long as the shard runs. Each shard runs this as a task, so the
/// heartbeats stop when the shard is stuck.
pub(crate) async fn beat(name: String) {
    static WATCH: Once = Once::new();
    WATCH.call_once(|| {
        let watch = std::thread::Builder::new().name("shard watch".into());
        if let Err(error) = watch.spawn(watch_all) {
            tracing::warn!("cannot start the shard watchdog thread: {error}");
        }
    });
    let last = Mutex::new(Beat {
        at: Instant::now(),
        is_reported: false,
    });
    let watched = Arc::new(WatchedShard { name, last });
    {
        let mut shards = SHARDS.lock();
        shards.retain(|shard| shard.strong_count() > 0);
        shards.push(Arc::downgrade(&watched));
    }
    loop {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        watched.update(|last| last.beat(Instant::now()));
    }
}

fn watch_all() {
    Cores.unpin_thread();
    loop {
        let before = Instant::now();
        std::thread::sleep(HEARTBEAT_INTERVAL);
        if before.elapsed() > STUCK_THRESHOLD {
            // This thread overslept too, so the whole process or machine was paused and no shard is
            // to blame.
            continue;
        }
        check_all(Instant::now());
        // On this thread, unmapping gigabytes delays no call.
        allocator::release_free_pages();
    }
}

fn check_all(now: Instant) {
    for shard in shards() {
        shard.update(|last| last.check(now));
    }
    if stuck_shard().is_none() {
        systemd::notify_alive();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Metadata, Subscriber};

    /// A logger that locks the shard list for every event. This simulates a shard that starts while
    /// a log line is being written.
    struct SlowLog(Arc<AtomicUsize>);

    impl Subscriber for SlowLog {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}

        fn record_follows_from(&self, _: &Id, _: &Id) {}

        fn event(&self, _: &Event<'_>) {
            // Blocks forever if the list is already locked.
            drop(SHARDS.lock());
            self.0.fetch_add(1, Ordering::Relaxed);
        }

        fn enter(&self, _: &Id) {}

        fn exit(&self, _: &Id) {}
    }

    #[test]
    fn shards_can_start_while_watchdog_is_logging() {
        let start = Instant::now();
        let last = Mutex::new(Beat {
            at: start,
            is_reported: false,
        });
        let name = "stuck".to_owned();
        let watched = Arc::new(WatchedShard { name, last });
        let mut shards = SHARDS.lock();
        shards.push(Arc::downgrade(&watched));
        drop(shards);
        let lines = Arc::new(AtomicUsize::new(0));
        let log = SlowLog(Arc::clone(&lines));
        tracing::subscriber::with_default(log, || check_all(start + 2 * STUCK_THRESHOLD));
        assert!(
            lines.load(Ordering::Relaxed) > 0,
            "the stuck shard should be logged"
        );
    }

    #[test]
    fn stuck_shard_is_reported_once_and_again_on_resume() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut last = Beat {
            at: start,
            is_reported: false,
        };
        assert_eq!(last.check(at(2)), None);
        assert_eq!(last.check(at(4)), Some(Report::Stuck(at(4) - start)));
        assert_eq!(last.check(at(5)), None, "already reported");
        assert_eq!(last.beat(at(6)), Some(Report::Resumed(at(6) - start)));
        assert_eq!(last.beat(at(7)), None);
        assert_eq!(last.check(at(8)), None);
    }
}
