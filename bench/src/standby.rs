//! `standby`: measures how far a standby lags behind the active NameNode, and how the standby's
//! checkpoints affect the active NameNode's callers.

use crate::cluster::{Cluster, runtime};
use crate::fill;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use crate::stats::{Latencies, median};
use anyhow::{Context, Result, bail, ensure};
use hadal_client::Dfs;
use std::io::{Seek, SeekFrom, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::{JoinHandle, JoinSet};

const ROOT: &str = "/bench/standby";
/// The number of files in the namespace while the standby is checkpointing.
const FILES: usize = 100_000;
/// The number of callers that write while lag is measured, and the number of connections they
/// share.
const WRITERS: usize = 256;
const CONNECTIONS: usize = 4;
/// The number of callers whose latency is measured during checkpoints. The `failover` benchmark
/// uses the same number.
const CALLERS: usize = 16;
/// The callers' rate, as a fraction of their peak rate. They must not saturate the CPUs, or any
/// other activity on the machine would show up in their latency.
const LOAD: f64 = 0.5;
/// The timeout for a checkpoint, measured from its start until the active NameNode has received the
/// image.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(300);
/// The interval and size of the writes that probe the device's latency.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
const PROBE_BYTES: usize = 4 << 10;
/// The interval between lag samples.
const PAUSE: Duration = Duration::from_millis(10);
/// A standby that takes longer than this to catch up is considered stuck.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the load runs before the first measurement.
const WARM_UP: Duration = Duration::from_millis(500);
/// How long the load runs before the standby starts its first checkpoint. The standby checks once a
/// second whether one is needed.
const FIRST_CHECKPOINT_DELAY: Duration = Duration::from_millis(2_500);
/// Makes the standby checkpoint continuously, and makes the active NameNode accept every image.
/// With these settings, the active rolls its edit log every 40,000 edits. Rolling more often would
/// increase its callers' latency.
const FREQUENT_CHECKPOINTS: [(&str, &str); 2] = [
    ("checkpoint_txns", "20000"),
    ("checkpoint_check_period", "\"100ms\""),
];
/// Disables checkpoints on the standby.
const NO_CHECKPOINTS: [(&str, &str); 1] = [("checkpoint_txns", "1000000000000")];

/// Runs the benchmark on a new cluster, because it changes a NameNode's configuration.
///
/// # Errors
/// Returns an error if the cluster does not start, a call fails, or no checkpoint is created.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    ensure!(
        settings.cluster.is_none(),
        "standby does not support --cluster: it changes the checkpoint settings, so it starts its own cluster"
    );
    let cluster = Cluster::open_with(settings, 2)?;
    let runtime = runtime()?;
    let files = settings.files.unwrap_or(FILES);
    let (runs, time) = (settings.runs, settings.time);
    let mut phases = Phases::new();
    let (idle_lag, under_load, checkpoint_impact) = runtime.block_on(async {
        let admin = cluster.clients(1, true)?.remove(0);
        cluster.settled(&admin).await?;
        phases.ended("cluster");
        let idle_lag = lags(&cluster, &admin, runs, time, 0).await?;
        let under_load = lags(&cluster, &admin, runs, time, WRITERS).await?;
        phases.ended("lag");
        fill::files(&cluster, &format!("{ROOT}/filled"), 0, files).await?;
        phases.ended("files");
        let checkpoint_impact = checkpoint_impact(&cluster, &admin, settings, &mut phases).await?;
        anyhow::Ok((idle_lag, under_load, checkpoint_impact))
    })?;
    let CheckpointImpact {
        baseline,
        checkpointing,
        device_baseline,
        device_checkpointing,
        images,
        peak,
        rate,
    } = &checkpoint_impact;
    let lag = |load: &str, runs: &[Run]| Row::new("lag", load, ("ms", Better::Lower), "", runs);
    let cost = |figure: &str, runs: &[Run]| {
        let pace = match settings.rate {
            Some(rate) => format!("{rate:.0}/s"),
            None => "half the peak rate".into(),
        };
        let load = format!("{CALLERS} callers of mkdirs, {pace}, {files} existing files");
        Row::new(figure, load, ("ms", Better::Lower), "", runs)
    };
    let limit = |when: &str, runs: &[Run]| {
        let figure = format!("limit: p99 of a synced write, {when}");
        let load = format!(
            "4 KiB every {} ms alongside the calls",
            PROBE_INTERVAL.as_millis()
        );
        Row::new(figure, load, ("ms", Better::Lower), "", runs)
    };
    let median_value = |runs: &[Run]| {
        let values: Vec<f64> = runs.iter().map(|run| run.value).collect();
        median(&values).context("no runs were measured")
    };
    Ok(BenchmarkResult {
        name: "standby".into(),
        notes: vec![
            "lag: time until the standby reports having applied an edit, starting from the \
             edit's acknowledgment (at rest) or from querying the active's last committed txid \
             (under load). This overestimates by up to one call. The value shown is the p99 of \
             the samples"
                .into(),
            format!(
                "p99 of mkdirs on the active NameNode is {:.2} times as high while the standby \
                 creates and uploads images ({images} across all runs); runs alternate between \
                 the two cases. The offered load was {rate:.0} calls/s, and the peak rate is \
                 {peak:.0}/s. A call delayed by the previous one is timed from its scheduled \
                 start. The limit rows show concurrent writes to the same device, which all \
                 NameNodes and JournalNodes share here. If the device itself stalls, use a RAM \
                 disk (--dir /dev/shm) to isolate the remaining latency",
                median_value(checkpointing)? / median_value(baseline)?
            ),
            phases.describe(),
            cluster.values()?,
        ],
        rows: vec![
            lag("at rest, an edit every 10 ms", &idle_lag)?,
            lag(&format!("{WRITERS} callers of mkdirs"), &under_load)?,
            cost("p99 of mkdirs, no checkpoint", baseline)?,
            cost("p99 of mkdirs, during checkpoints", checkpointing)?,
            limit("no checkpoint", device_baseline)?,
            limit("during checkpoints", device_checkpointing)?,
        ],
    })
}

/// Returns the p99 lag of each run.
async fn lags(
    cluster: &Cluster,
    admin: &Dfs,
    runs: usize,
    time: Duration,
    writers: usize,
) -> Result<Vec<Run>> {
    let mut figures = Vec::new();
    for run in 0..runs {
        let (active, standby) = cluster.settled(admin).await?;
        let base = format!("{ROOT}/lag-{writers}-{run}");
        admin.mkdirs(&base, 0o755, true).await?;
        let load = Writers::start(cluster, writers, &base, None)?;
        if writers > 0 {
            tokio::time::sleep(WARM_UP).await;
        }
        let mut latencies = Latencies::default();
        let end = Instant::now() + time;
        let mut number = 0;
        while Instant::now() < end || latencies.count() == 0 {
            let (target_txid, since) = if writers == 0 {
                // There are no other writers, so the next edit gets the next txid.
                let before = cluster.namenode_stats(admin, &active).await?.last_applied;
                number += 1;
                admin
                    .mkdirs(&format!("{base}/{number}"), 0o755, true)
                    .await?;
                (before.next(), Instant::now())
            } else {
                let queried_at = Instant::now();
                let stats = cluster.namenode_stats(admin, &active).await?;
                (stats.committed, queried_at)
            };
            while cluster.namenode_stats(admin, &standby).await?.last_applied < target_txid {
                if since.elapsed() > CATCH_UP_TIMEOUT {
                    bail!("timed out waiting for {standby} to apply edit {target_txid}");
                }
            }
            latencies.record(since.elapsed());
            tokio::time::sleep(PAUSE).await;
        }
        load.end().await?;
        figures.push(p99(latencies));
    }
    Ok(figures)
}

fn p99(latencies: Latencies) -> Run {
    Run {
        value: latencies.at_us(0.99) / 1e3,
        latencies: Some(latencies),
        cpu: None,
    }
}

/// The impact of checkpoints on the active NameNode's callers.
struct CheckpointImpact {
    /// The p99 of mkdirs on the active NameNode without checkpoints, for each run.
    baseline: Vec<Run>,
    /// The p99 of mkdirs while the standby is checkpointing, for each run.
    checkpointing: Vec<Run>,
    /// The p99 of the [`Probe`]'s writes to the journal device, in the runs without and with
    /// checkpoints.
    device_baseline: Vec<Run>,
    device_checkpointing: Vec<Run>,
    /// The number of images that the active NameNode received across all runs.
    images: u64,
    /// The callers' peak rate and their actual rate, in calls per second.
    peak: f64,
    rate: f64,
}

/// Alternates between runs with and without checkpoints, so that drift in the machine's speed
/// affects both.
async fn checkpoint_impact(
    cluster: &Cluster,
    admin: &Dfs,
    settings: &Settings,
    phases: &mut Phases,
) -> Result<CheckpointImpact> {
    let reconfigure = |id: &str, overrides: &[(&str, &str)]| {
        tokio::task::block_in_place(|| cluster.reconfigure(id, overrides))
    };
    // The current standby is configured to accept every image, and is then made active for the rest
    // of the benchmark.
    let (old, active) = cluster.settled(admin).await?;
    // The other NameNode restarts for every run. Save an image, so that the restarts do not have to
    // replay all the edits.
    tokio::task::block_in_place(|| cluster.save_namespace())?;
    phases.ended("image");
    reconfigure(&active, &FREQUENT_CHECKPOINTS)?;
    cluster.settled(admin).await?;
    tokio::task::block_in_place(|| cluster.failover(&old, &active))?;
    let standby = old;
    reconfigure(&standby, &NO_CHECKPOINTS)?;
    cluster.settled(admin).await?;
    phases.ended("roles");
    let base = format!("{ROOT}/peak");
    admin.mkdirs(&base, 0o755, true).await?;
    let load = Writers::start(cluster, CALLERS, &base, None)?;
    tokio::time::sleep(WARM_UP).await;
    load.discard_warm_up();
    let started = Instant::now();
    tokio::time::sleep(settings.time).await;
    let elapsed = started.elapsed().as_secs_f64();
    let peak = load.end().await?.count() as f64 / elapsed;
    phases.ended("peak");
    let rate = settings.rate.unwrap_or(peak * LOAD);
    let mut checkpoint_impact = CheckpointImpact {
        baseline: Vec::new(),
        checkpointing: Vec::new(),
        device_baseline: Vec::new(),
        device_checkpointing: Vec::new(),
        images: 0,
        peak,
        rate,
    };
    for run in 0..settings.runs {
        if run > 0 {
            reconfigure(&standby, &NO_CHECKPOINTS)?;
        }
        let baseline = format!("{ROOT}/alone-{run}");
        let one_run = measure_run(cluster, admin, settings, &baseline, rate, false).await?;
        checkpoint_impact.baseline.push(one_run.calls);
        checkpoint_impact.device_baseline.push(one_run.device);
        phases.ended("alone");
        reconfigure(&standby, &FREQUENT_CHECKPOINTS)?;
        let checkpointing = format!("{ROOT}/checkpointing-{run}");
        let one_run = measure_run(cluster, admin, settings, &checkpointing, rate, true).await?;
        checkpoint_impact.checkpointing.push(one_run.calls);
        checkpoint_impact.device_checkpointing.push(one_run.device);
        checkpoint_impact.images += one_run.images;
        phases.ended("images");
    }
    Ok(checkpoint_impact)
}

/// The result of one run that contributes to [`CheckpointImpact`].
struct RunResult {
    calls: Run,
    device: Run,
    images: u64,
}

/// Measures the p99 of mkdirs on the active NameNode for one run. If `images` is set, the run
/// continues until the active has received at least one image.
async fn measure_run(
    cluster: &Cluster,
    admin: &Dfs,
    settings: &Settings,
    base: &str,
    rate: f64,
    images: bool,
) -> Result<RunResult> {
    let time = settings.time;
    let (active, standby) = cluster.settled(admin).await?;
    admin.mkdirs(base, 0o755, true).await?;
    let load = Writers::start(cluster, CALLERS, base, Some(rate))?;
    tokio::time::sleep(FIRST_CHECKPOINT_DELAY).await;
    load.discard_warm_up();
    let probe = Probe::start(settings)?;
    let started = Instant::now();
    let newest = async || {
        let stats = cluster.namenode_stats(admin, &active).await?;
        anyhow::Ok(stats.last_checkpoint)
    };
    let mut last = newest().await?;
    let mut images_received = 0;
    while started.elapsed() < time || (images && images_received == 0) {
        ensure!(
            started.elapsed() < time + IMAGE_TIMEOUT,
            "timed out waiting for a checkpoint from {standby}"
        );
        tokio::time::sleep(10 * PAUSE).await;
        let now = newest().await?;
        images_received += u64::from(now > last);
        last = now;
    }
    ensure!(
        images || images_received == 0,
        "{standby} created an unexpected checkpoint"
    );
    Ok(RunResult {
        calls: p99(load.end().await?),
        device: p99(probe.end().await?),
        images: images_received,
    })
}

/// Measures the latency of the journal device on its own, by writing to it once every
/// [`PROBE_INTERVAL`]. A write that starts late is timed from its scheduled start.
struct Probe {
    stop: Arc<AtomicBool>,
    writes: JoinHandle<Result<Latencies>>,
}

impl Probe {
    fn start(settings: &Settings) -> Result<Self> {
        let mut file = tempfile::tempfile_in(&settings.dir)?;
        let stop = Arc::new(AtomicBool::new(false));
        let ended = Arc::clone(&stop);
        let writes = tokio::task::spawn_blocking(move || {
            let block = [0x5A; PROBE_BYTES];
            // Allocate the space first. As in a journal segment, the measured writes only overwrite
            // existing blocks.
            file.write_all(&block)?;
            file.sync_all()?;
            let mut latencies = Latencies::default();
            let mut due = Instant::now();
            while !ended.load(Ordering::Relaxed) {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                let start = match due.elapsed() {
                    late if late > PROBE_INTERVAL => due,
                    _ => Instant::now(),
                };
                file.seek(SeekFrom::Start(0))?;
                file.write_all(&block)?;
                file.sync_data()?;
                latencies.record(start.elapsed());
                due += PROBE_INTERVAL;
            }
            Ok(latencies)
        });
        Ok(Self { stop, writes })
    }

    async fn end(self) -> Result<Latencies> {
        self.stop.store(true, Ordering::Relaxed);
        self.writes.await.context("the probe panicked")?
    }
}

/// Records and prints how long each phase of the benchmark takes.
struct Phases {
    since: Instant,
    elapsed_time: Vec<(&'static str, Duration)>,
}

impl Phases {
    fn new() -> Self {
        Self {
            since: Instant::now(),
            elapsed_time: Vec::new(),
        }
    }

    /// Ends the current phase, which began when the previous one ended, and records it as `name`.
    fn ended(&mut self, name: &'static str) {
        let elapsed_time = self.since.elapsed();
        self.since = Instant::now();
        eprintln!(
            "hadal-bench: standby: {name} took {:.1} s",
            elapsed_time.as_secs_f64()
        );
        self.elapsed_time.push((name, elapsed_time));
    }

    fn describe(&self) -> String {
        let seconds = |(name, elapsed_time): &(&str, Duration)| {
            format!("{name} {:.0} s", elapsed_time.as_secs_f64())
        };
        let all: Vec<String> = self.elapsed_time.iter().map(seconds).collect();
        format!("benchmark phases: {}", all.join(", "))
    }
}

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
