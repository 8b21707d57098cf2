//! `large-trees`: measures the impact on other clients when one unprivileged user runs content
//! summaries, listings, renames and deletes on very large trees.
//!
//! A run ends `--seconds` after the delete returns, and fails if a failover occurs. The heavy
//! user's client runs at low priority, because it would normally have its own machine.

use crate::cluster::{Cluster, Shape, runtime};
use crate::fake_datanode::FakeDatanode;
use crate::fill;
use crate::namespace::wait_until_removed;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use crate::stats::{Latencies, median};
use crate::writers::Writers;
use anyhow::{Context, Result, bail, ensure};
use hadal_client_core::{ClientError, Dfs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::task::{JoinHandle, JoinSet};

/// The root directories for the two users. `QUIET` belongs to the superuser, whose calls are
/// measured, and `LARGE` belongs to the heavy user, who makes the expensive calls.
const QUIET: &str = "/bench/quiet";
const LARGE: &str = "/bench/large";
/// A tree that is renamed continuously.
const MOVED: &str = "/bench/large/moved";
/// The number of directories that the heavy user owns. They are split into trees of equal size.
/// Each run deletes one tree, and one extra tree is used for renames.
const DIRECTORIES: usize = 5_000_000;
/// The number of nested directories that each call creates.
const CHAIN: usize = 50;
/// The number of callers that create the directories.
const FILL_CALLERS: usize = 64;
/// The number of callers whose mkdirs latency is measured, and their combined rate in calls per
/// second. This load is light enough not to saturate the machine.
const CALLERS: usize = 16;
const RATE: f64 = 400.0;
/// Disables checkpoints on the standby. Creating this many directories would trigger one.
const NO_CHECKPOINTS: (&str, &str) = ("HADAL_NAMENODE__CHECKPOINT_TXNS", "1000000000000");
/// The interval between heartbeats.
const HEARTBEAT: Duration = Duration::from_millis(5);
/// How many calls of each kind the heavy user keeps in flight.
const COUNTS: usize = 6;
const LISTINGS: usize = 16;
/// How long the load runs before measurement starts.
const WARM_UP: Duration = Duration::from_millis(500);
/// The nice value for the heavy user's client. The client would normally run on another machine, so
/// its priority is lowered to keep it from competing with the NameNode for CPU time.
const NICENESS: i32 = 10;
/// The timeout for deleting a tree. The delete may have to wait for all of the user's content
/// summaries.
const DELETE_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs the benchmark on a dedicated cluster.
///
/// # Errors
/// Returns an error if the cluster does not start, a call fails, or a failover occurs.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let shape = Shape {
        namenodes: 2,
        set: &[NO_CHECKPOINTS],
        ..Shape::default()
    };
    let cluster = Cluster::open_shape(settings, shape)?;
    let directories = settings.files.unwrap_or(DIRECTORIES);
    let rate = settings.rate.unwrap_or(RATE);
    let (mut quiet, mut contended) = (Measured::default(), Measured::default());
    let mut work = Work::default();
    let heavy_user_runtime = heavy_user_runtime()?;
    runtime()?.block_on(async {
        let admin = cluster.clients(1, true)?.remove(0);
        let (active, _) = cluster.settled(&admin).await?;
        for path in [QUIET, LARGE] {
            admin.mkdirs(path, 0o755, true).await?;
        }
        admin.set_permission(LARGE, 0o777).await?;
        let started = Instant::now();
        fill(&cluster, directories / (settings.runs + 1), settings.runs).await?;
        eprintln!(
            "hadal-bench: large-trees: created {directories} directories in {:.0} s",
            started.elapsed().as_secs_f64()
        );
        cluster.settled(&admin).await?;
        let epoch = cluster.namenode_stats(&admin, &active).await?.epoch;
        for run in 0..settings.runs {
            wait_until_removed(&admin).await?;
            let base = format!("{QUIET}/{run}");
            let wait_one_run = async || {
                tokio::time::sleep(settings.time).await;
                Ok(())
            };
            quiet.add(measure(&cluster, &admin, &active, &base, rate, wait_one_run()).await?);
            let (other, delete) = {
                let _guard = heavy_user_runtime.enter();
                let delete = start_delete(&cluster, run)?;
                (HeavyUser::start(&cluster, run)?, delete)
            };
            let base = format!("{QUIET}/{run}-loaded");
            // Keep measuring after the delete call returns, so that the run covers both the
            // permission check and the start of the tree's removal.
            let deleted = async {
                let deleted = tokio::time::timeout(DELETE_TIMEOUT, delete).await;
                deleted.context("timed out deleting the tree")???;
                wait_one_run().await
            };
            contended.add(measure(&cluster, &admin, &active, &base, rate, deleted).await?);
            work.add(other.end().await?);
        }
        cluster.ensure_active(&admin, &active, epoch).await
    })?;
    let ratio = |contended: &[Run], quiet: &[Run]| {
        let median_value =
            |runs: &[Run]| median(&runs.iter().map(|run| run.value).collect::<Vec<_>>());
        Some(median_value(contended)? / median_value(quiet)?)
    };
    let row = |figure: &str, load: String, runs: &[Run]| {
        Row::new(figure, load, ("ms", Better::Lower), "", runs)
    };
    let calls = format!("{CALLERS} callers, {rate:.0}/s");
    let heartbeat_label = format!("one every {} ms", HEARTBEAT.as_millis());
    let contended_label = |load: &str| format!("{load}, heavy user with {directories} directories");
    Ok(BenchmarkResult {
        name: "large-trees".into(),
        notes: vec![
            format!(
                "the heavy user is unprivileged and runs {COUNTS} concurrent content summaries \
                 of all its trees, {LISTINGS} concurrent listings, renames of one tree, and one \
                 recursive delete of {} directories per run; {} summaries, {} listings and {} \
                 renames completed. No failover occurred",
                directories / (settings.runs + 1),
                work.counts,
                work.listings,
                work.renames
            ),
            format!(
                "p99 with the heavy user, relative to the quiet runs: {:.2} times for mkdirs, {:.2} times for heartbeats",
                ratio(&contended.calls, &quiet.calls).context("no runs were measured")?,
                ratio(&contended.heartbeats, &quiet.heartbeats).context("no runs were measured")?
            ),
            cluster.values()?,
        ],
        rows: vec![
            row("p99 of mkdirs, quiet", calls.clone(), &quiet.calls)?,
            row("p99 of mkdirs", contended_label(&calls), &contended.calls)?,
            row(
                "p99 of heartbeats, quiet",
                heartbeat_label.clone(),
                &quiet.heartbeats,
            )?,
            row(
                "p99 of heartbeats",
                contended_label(&heartbeat_label),
                &contended.heartbeats,
            )?,
        ],
    })
}

/// Builds the runtime for the heavy user's client.
fn heavy_user_runtime() -> Result<Runtime> {
    let lower_priority = || {
        if let Err(error) = rustix::process::nice(NICENESS) {
            eprintln!(
                "hadal-bench: large-trees: cannot lower the priority of the heavy user's client: {error}"
            );
        }
    };
    Ok(tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .on_thread_start(lower_priority)
        .enable_all()
        .build()?)
}

/// The p99 latency of each run.
#[derive(Default)]
struct Measured {
    calls: Vec<Run>,
    heartbeats: Vec<Run>,
}

impl Measured {
    fn add(&mut self, (calls, heartbeats): (Latencies, Latencies)) {
        self.calls.push(Run::p99_ms(calls));
        self.heartbeats.push(Run::p99_ms(heartbeats));
    }
}

/// Creates `trees` trees for the heavy user to delete, plus one to rename. Each tree has
/// `directories` directories.
async fn fill(cluster: &Cluster, directories: usize, trees: usize) -> Result<()> {
    let chain: String = (0..CHAIN - 1).map(|_| "/d").collect();
    let chains = directories.div_ceil(CHAIN);
    let trees = (0..trees).map(|tree| format!("{LARGE}/t{tree}"));
    let paths = trees.chain([MOVED.to_owned()]).flat_map(|tree| {
        let chain = &chain;
        (0..chains).map(move |at| format!("{tree}/{at}{chain}"))
    });
    let clients = cluster.clients(4, false)?;
    fill::directories(&clients, paths.collect(), FILL_CALLERS).await
}

/// Returns the latencies of mkdirs and heartbeats, measured until `end` completes.
async fn measure(
    cluster: &Cluster,
    admin: &Dfs,
    active: &str,
    base: &str,
    rate: f64,
    end: impl Future<Output = Result<()>>,
) -> Result<(Latencies, Latencies)> {
    admin.mkdirs(base, 0o755, true).await?;
    let calls = Writers::start(cluster, CALLERS, base, Some(rate))?;
    tokio::time::sleep(WARM_UP).await;
    calls.discard_warm_up();
    let heartbeats = Heartbeats::start(cluster, active).await?;
    end.await?;
    let heartbeats = heartbeats.end().await?;
    Ok((calls.end().await?, heartbeats))
}

/// A fake DataNode that has no blocks and only sends heartbeats.
struct Heartbeats {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Result<Latencies>>,
}

impl Heartbeats {
    async fn start(cluster: &Cluster, namenode: &str) -> Result<Self> {
        let (info, client) = cluster.as_datanode(namenode, "dn0").await?;
        let datanode = FakeDatanode::new(0, &info, Vec::new());
        client.call(&datanode.registration(&info)).await?;
        let stop = Arc::new(AtomicBool::new(false));
        let ended = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut latencies = Latencies::default();
            while !ended.load(Ordering::Relaxed) {
                let heartbeat = datanode.heartbeat();
                let start = Instant::now();
                client.call(&heartbeat).await?;
                latencies.record(start.elapsed());
                tokio::time::sleep(HEARTBEAT).await;
            }
            Ok(latencies)
        });
        Ok(Self { stop, task })
    }

    async fn end(self) -> Result<Latencies> {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.context("the DataNode panicked")?
    }
}

/// Counts the heavy user's completed calls.
#[derive(Default)]
struct Work {
    counts: u64,
    listings: u64,
    renames: u64,
}

impl Work {
    fn add(&mut self, other: Self) {
        self.counts += other.counts;
        self.listings += other.listings;
        self.renames += other.renames;
    }
}

/// Starts deleting this run's tree as the heavy user.
fn start_delete(cluster: &Cluster, run: usize) -> Result<JoinHandle<Result<()>>> {
    let dfs = cluster.clients(1, false)?.remove(0);
    Ok(tokio::spawn(async move {
        let path = format!("{LARGE}/t{run}");
        ensure!(dfs.delete(&path, true).await?, "{path} does not exist");
        Ok(())
    }))
}

/// The tasks that issue the heavy user's calls in a loop.
struct HeavyUser {
    stop: Arc<AtomicBool>,
    done: Arc<[AtomicU64; 3]>,
    tasks: JoinSet<Result<()>>,
}

impl HeavyUser {
    fn start(cluster: &Cluster, run: usize) -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let done: Arc<[AtomicU64; 3]> = Arc::default();
        let mut tasks = JoinSet::new();
        let kinds = [(0, COUNTS), (1, LISTINGS), (2, 1)];
        for (kind, callers) in kinds {
            let dfs = cluster.clients(1, false)?.remove(0);
            for _ in 0..callers {
                let (dfs, stop, done) = (dfs.clone(), Arc::clone(&stop), Arc::clone(&done));
                let (mut source, mut destination) = (MOVED.to_owned(), format!("{MOVED}-away"));
                tasks.spawn(async move {
                    while !stop.load(Ordering::Relaxed) {
                        match kind {
                            0 => ignore_busy(dfs.content_summary(LARGE).await)?,
                            1 => {
                                list_first_existing(
                                    &dfs,
                                    [&format!("{LARGE}/t{run}"), &source, &destination],
                                )
                                .await?
                            }
                            _ => {
                                dfs.rename(&source, &destination, false).await?;
                                std::mem::swap(&mut source, &mut destination);
                                tokio::time::sleep(HEARTBEAT).await;
                            }
                        }
                        done[kind].fetch_add(1, Ordering::Relaxed);
                    }
                    if source != MOVED && kind == 2 {
                        dfs.rename(&source, MOVED, false).await?;
                    }
                    Ok(())
                });
            }
        }
        Ok(Self { stop, done, tasks })
    }

    async fn end(mut self) -> Result<Work> {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended.context("a caller panicked")??;
        }
        let [counts, listings, renames] = &*self.done;
        Ok(Work {
            counts: counts.load(Ordering::Relaxed),
            listings: listings.load(Ordering::Relaxed),
            renames: renames.load(Ordering::Relaxed),
        })
    }
}

/// Lists the first of `paths` that exists. Any of them may be missing because of concurrent deletes
/// and renames.
async fn list_first_existing(dfs: &Dfs, paths: [&str; 3]) -> Result<()> {
    for path in paths {
        match dfs.list(path).await {
            Err(error) if error.is_not_found() => {}
            listed => {
                drop(listed?);
                break;
            }
        }
    }
    Ok(())
}

/// Treats "busy, try again" as success, since that is the expected response to a user who sends too
/// many requests.
fn ignore_busy<T>(outcome: Result<T, ClientError>) -> Result<()> {
    match outcome {
        Err(error) if error.class() == Some(hadal_client_core::FaultClass::Busy) => Ok(()),
        Err(error) => bail!(error),
        Ok(_) => Ok(()),
    }
}
