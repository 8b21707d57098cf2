//! Limits on connections that an operator can see: each has a setting, metrics and a log line.

use hadal_env::uptime;
use hadal_types::LogLimit;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

static PUBLISHED: Mutex<Vec<Weak<LimitState>>> = Mutex::new(Vec::new());

/// A limit on something that peers can use up. Clones share their counts.
#[derive(Clone, Debug)]
pub struct Limit(Arc<LimitState>);

#[derive(Debug)]
struct LimitState {
    name: &'static str,
    setting: &'static str,
    max: usize,
    permits: Arc<Semaphore>,
    /// Whether `permits` reflects the usage.
    is_counted: bool,
    hits: AtomicU64,
    log_limit: LogLimit,
}

/// A limit's metrics.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LimitUsage {
    /// The units in use, or `None` for a limit that is [uncounted](Limit::uncounted).
    pub used: Option<usize>,
    /// The effective maximum, which can be lower than the setting.
    pub max: usize,
    /// How often a peer was refused, evicted or made to wait.
    pub hits: u64,
}

impl Limit {
    /// Creates a limit of `max` units. `name` labels its metrics, and the log tells the operator to
    /// raise `setting`.
    #[must_use]
    pub fn new(name: &'static str, setting: &'static str, max: usize) -> Self {
        Self::build(name, setting, max, true)
    }

    /// Describes a limit that the caller enforces, for example for each user, and reports with
    /// [`Self::record_hit`].
    #[must_use]
    pub fn uncounted(name: &'static str, setting: &'static str, max: usize) -> Self {
        Self::build(name, setting, max, false)
    }

    /// Creates the budget of file descriptors that the clients of all front ends share.
    #[must_use]
    pub fn descriptors(max: usize) -> Self {
        Self::new(
            "client_descriptors",
            "the open file limit (`ulimit -n`)",
            max,
        )
    }

    fn build(name: &'static str, setting: &'static str, max: usize, is_counted: bool) -> Self {
        let max = max.min(Semaphore::MAX_PERMITS);
        Self(Arc::new(LimitState {
            name,
            setting,
            max,
            permits: Arc::new(Semaphore::new(max)),
            is_counted,
            hits: AtomicU64::new(0),
            log_limit: LogLimit::default(),
        }))
    }

    /// Includes this limit in [`Self::all_published`] for as long as it exists. Call this only once.
    #[must_use]
    pub fn published(self) -> Self {
        let mut all = PUBLISHED.lock();
        all.retain(|limit| limit.strong_count() > 0);
        all.push(Arc::downgrade(&self.0));
        self
    }

    /// Returns this process's published limits by name. Where each shard has its own, the usage is
    /// that of the fullest one.
    #[must_use]
    pub fn all_published() -> BTreeMap<&'static str, LimitUsage> {
        let all = PUBLISHED.lock();
        let mut usages = BTreeMap::<_, LimitUsage>::new();
        for limit in all.iter().filter_map(Weak::upgrade).map(Self) {
            let usage = usages.entry(limit.0.name).or_default();
            usage.used = usage.used.max(limit.0.is_counted.then(|| limit.used()));
            usage.max = usage.max.max(limit.max());
            usage.hits += limit.0.hits.load(Ordering::Relaxed);
        }
        usages
    }

    /// The number of units that can be in use at once.
    #[must_use]
    pub fn max(&self) -> usize {
        self.0.max
    }

    /// The number of units that permits currently hold.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.max - self.0.permits.available_permits()
    }

    /// Takes one unit until the permit is dropped. If there is none, records that `peer` was
    /// refused.
    pub fn try_acquire(&self, peer: impl Display) -> Option<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.0.permits).try_acquire_owned().ok();
        if permit.is_none() {
            self.record_hit(format_args!("refused {peer}"));
        }
        permit
    }

    /// Like [`Self::try_acquire`], but waits for a unit.
    pub async fn acquire(&self, peer: &str) -> OwnedSemaphorePermit {
        if self.used() == self.max() {
            self.record_hit(format_args!("{peer} must wait"));
        }
        let permit = Arc::clone(&self.0.permits).acquire_owned().await;
        permit.expect("the semaphore is never closed")
    }

    /// Counts and logs the `consequence` that this limit had for a peer.
    pub fn record_hit(&self, consequence: impl Display) {
        let LimitState {
            name, setting, max, ..
        } = &*self.0;
        self.0.hits.fetch_add(1, Ordering::Relaxed);
        if let Some(suppressed) = self.0.log_limit.admit(uptime()) {
            tracing::warn!(
                "{consequence}: the limit on {name} is {max}; to allow more, raise {setting}{suppressed}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn refusals_and_waits_appear_in_the_metrics() {
        let shards = [(); 2].map(|()| Limit::new("test", "a setting", 1).published());
        let usage = || {
            Limit::all_published()
                .get("test")
                .map(|it| (it.used, it.max, it.hits))
        };
        let permit = shards[0].try_acquire("ann").unwrap();
        assert!(shards[0].try_acquire("bob").is_none());
        assert!(shards[0].acquire("bob").now_or_never().is_none());
        assert_eq!(usage(), Some((Some(1), 1, 2)));
        drop(permit);
        assert_eq!(usage(), Some((Some(0), 1, 2)));
        drop(shards);
        assert_eq!(usage(), None);
    }
}
