//! A steady load whose latency shows how much other work disturbs a cluster's clients.

use crate::cluster::Cluster;
use crate::stats::Latencies;
use anyhow::{Context, Result};
use hadal_client_core::Dfs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The number of connections that the callers share.
const CONNECTIONS: usize = 4;

/// Callers that create directories, either continuously or at a fixed rate.
pub(crate) struct Writers {
    stop: Arc<AtomicBool>,
    /// Set when the latencies measured so far must be discarded.
    discard_warm_up: Arc<AtomicBool>,
    callers: JoinSet<Result<Latencies>>,
}

impl Writers {
    /// Starts the callers. `rate` is their combined calls per second. If it is `None`, each caller
    /// sends its next call as soon as the previous one returns.
    pub(crate) fn start(
        cluster: &Cluster,
        callers: usize,
        base: &str,
        rate: Option<f64>,
    ) -> Result<Self> {
        let mkdirs = |dfs: Dfs, path: String| async move {
            dfs.mkdirs(&path, 0o755, true).await?;
            anyhow::Ok(())
        };
        Self::start_with(cluster, callers, base, rate, mkdirs)
    }

    /// Like [`Self::start`], but runs `operation` on each new path instead of mkdirs.
    pub(crate) fn start_with<F>(
        cluster: &Cluster,
        callers: usize,
        base: &str,
        rate: Option<f64>,
        operation: impl Fn(Dfs, String) -> F + Clone + Send + 'static,
    ) -> Result<Self>
    where
        F: Future<Output = Result<()>> + Send,
    {
        let clients = cluster.clients(CONNECTIONS.min(callers), true)?;
        let mut writers = Self {
            stop: Arc::default(),
            discard_warm_up: Arc::default(),
            callers: JoinSet::new(),
        };
        for caller in 0..callers {
            let dfs = clients[caller % CONNECTIONS].clone();
            let (stop, discard_warm_up) = (
                Arc::clone(&writers.stop),
                Arc::clone(&writers.discard_warm_up),
            );
            let caller_dir = format!("{base}/c{caller}");
            let mut schedule = rate.map(|rate| Schedule::new(rate, callers, caller));
            let operation = operation.clone();
            writers.callers.spawn(async move {
                let mut latencies = Latencies::default();
                let mut warm = false;
                let mut number = 0;
                while !stop.load(Ordering::Relaxed) {
                    if !warm && discard_warm_up.load(Ordering::Relaxed) {
                        warm = true;
                        latencies = Latencies::default();
                    }
                    number += 1;
                    let start = match &mut schedule {
                        Some(schedule) => schedule.next().await,
                        None => Instant::now(),
                    };
                    operation(dfs.clone(), format!("{caller_dir}/{number}")).await?;
                    latencies.record(start.elapsed());
                }
                Ok(latencies)
            });
        }
        Ok(writers)
    }

    /// Ends the warm-up by discarding the latencies measured so far.
    pub(crate) fn discard_warm_up(&self) {
        self.discard_warm_up.store(true, Ordering::Relaxed);
    }

    pub(crate) async fn end(mut self) -> Result<Latencies> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Latencies::default();
        while let Some(ended) = self.callers.join_next().await {
            all.merge(&ended.context("a caller panicked")??);
        }
        Ok(all)
    }
}

/// The schedule on which one caller issues its calls.
struct Schedule {
    due: Instant,
    interval: Duration,
}

impl Schedule {
    /// Creates the schedule for the caller with index `caller`. `rate` is the combined number of
    /// calls per second across all `callers`.
    fn new(rate: f64, callers: usize, caller: usize) -> Self {
        let interval = Duration::from_secs_f64(callers as f64 / rate.max(f64::MIN_POSITIVE));
        Self {
            due: Instant::now() + interval.mul_f64(caller as f64 / callers as f64),
            interval,
        }
    }

    /// Waits until the next call should start, and returns the time from which to measure its
    /// latency. This is the scheduled time if the caller is running late. Otherwise it is the
    /// current time, so that timer delays are not counted.
    async fn next(&mut self) -> Instant {
        let due = self.due;
        self.due += self.interval;
        if due <= Instant::now() {
            return due;
        }
        tokio::time::sleep_until(due.into()).await;
        Instant::now()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A caller that was delayed catches up, and the delay counts as latency.
    #[tokio::test]
    async fn late_calls_are_timed_from_their_scheduled_start() {
        let mut schedule = Schedule::new(100.0, 1, 0);
        let first = schedule.due;
        schedule.due -= Duration::from_secs(1);
        let late = schedule.next().await;
        assert_eq!(late, first - Duration::from_secs(1));
        let next = schedule.next().await;
        assert_eq!(next - late, Duration::from_millis(10));
        schedule.due = Instant::now() + Duration::from_millis(5);
        let due = schedule.due;
        assert!(schedule.next().await >= due);
    }
}
