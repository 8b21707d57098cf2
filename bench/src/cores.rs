//! `cores`: finds a daemon's bottleneck thread with one, two and four shards.
//!
//! A two-core machine cannot measure the throughput of four shards directly. Instead, this
//! benchmark measures the work done per CPU second of the busiest thread, which predicts the
//! throughput on a machine with enough cores.
//!
//! The daemon is pinned to one core, and all other processes share the remaining cores. As a
//! result, a shard always has work when it is scheduled, just as it would if it had its own core
//! and enough clients to saturate it. Without pinning, four shards would sleep and wake for almost
//! every call.
//!
//! Each shard count has its own cluster. The benchmark alternates among these clusters, so that
//! drift in the machine's speed affects all results equally. For calls and reads, it switches
//! clusters several times per run.
//!
//! The benchmark needs `chrt` from util-linux, and 3 GiB of disk space per run.

use crate::cluster::{Cluster, PORTS, Shape, one_worker, runtime, use_all_processors};
use crate::cpu::ThreadTimes;
use crate::large_namespace::LargeNamespace;
use crate::load::{Measured, run_closed_loop, split_evenly};
use crate::namespace::{Operation, Paths, load, prepare};
use crate::pacer::Pacer;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use crate::stats::median;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use hadal_client_core::{CreateOptions, Dfs};
use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Display, Formatter};

/// The settings for a number of shards. They allow all DataNodes to report concurrently.
const fn with_shards(shards: &'static str) -> [(&'static str, &'static str); 3] {
    [
        ("HADAL_NAMENODE__SHARDS", shards),
        ("HADAL_NAMENODE__REPORT_SLOTS", "32"),
        ("HADAL_DATANODE__SHARDS", shards),
    ]
}

const SHARDS: [(u16, &[(&str, &str)]); 3] = [
    (1, &with_shards("1")),
    (2, &with_shards("2")),
    (4, &with_shards("4")),
];

/// The number of connections, and the number of callers on each.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Clients {
    connections: usize,
    callers: usize,
}

impl Clients {
    fn all_callers(self) -> usize {
        self.connections * self.callers
    }
}

impl Display for Clients {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} x {} callers", self.connections, self.callers)
    }
}

/// The NameNode workloads, each with the number of passes it makes over the files. `TASKS` models
/// clients that make one call at a time, so each call needs its own datagram. `SERVICES` models
/// clients that keep many calls in flight. Those calls share datagrams and are much cheaper, so
/// `SERVICES` needs several passes to keep the busiest thread occupied for a few tenths of a
/// second.
const TASKS: (Clients, usize) = (
    Clients {
        connections: 128,
        callers: 1,
    },
    1,
);
const SERVICES: (Clients, usize) = (
    Clients {
        connections: 32,
        callers: 8,
    },
    5,
);
/// The DataNode workload. Each connection has several files in flight, because a single file per
/// connection would often leave a four-shard DataNode idle.
const STREAMS: Clients = Clients {
    connections: 32,
    callers: 4,
};
const REPORTERS: Clients = Clients {
    connections: 32,
    callers: 1,
};
/// The number of files queried per pass. The number of mkdirs calls equals the number of queries.
const NAMES: usize = 40_000;
/// The number of parts that each run of NameNode calls is split into, so that the clusters can be
/// interleaved.
const PARTS: usize = 8;
/// The number and size of the single-block files.
const FILES: usize = 1_000;
const FILE_BYTES: usize = 1 << 20;
/// How many times each file is read. A single pass is too short to measure: with four shards, each
/// shard is busy for only a quarter of a second.
const READ_PASSES: usize = 4;
/// The number of single-block files whose replicas are reported.
const REPORTED_FILES: usize = 500_000;
const ROOT: &str = "/bench/cores";
const GIB: f64 = (1u64 << 30) as f64;

/// The operation being measured.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    FileStatus,
    Mkdirs,
    Reports,
    Write,
    Read,
}

impl Work {
    fn name_and_unit(self) -> (&'static str, &'static str) {
        match self {
            Self::FileStatus => ("NameNode, getFileInfo", "k ops"),
            Self::Mkdirs => ("NameNode, mkdirs", "k ops"),
            Self::Reports => ("NameNode, first block reports", "M replicas"),
            Self::Write => ("DataNode, write", "GiB"),
            Self::Read => ("DataNode, remote read", "GiB"),
        }
    }
}

/// The result of one run, including its busiest thread.
struct Sample {
    work: Work,
    busiest: String,
    /// Work per CPU second of the busiest thread.
    rate: f64,
    /// CPU seconds of the process per unit of work.
    cost: f64,
}

impl Sample {
    /// Creates a sample for process `pid`, which has done `amount` units of work since `before` was
    /// read.
    fn since(before: &ThreadTimes, pid: i32, work: Work, amount: f64) -> Result<Self> {
        let (busiest, seconds, all) = ThreadTimes::read(pid)?.since(before);
        Ok(Self {
            work,
            busiest,
            rate: amount / seconds,
            cost: all / amount,
        })
    }
}

/// A run on one cluster, prepared but not yet started.
struct Job {
    work: Work,
    amount: f64,
    /// The job's work, split into parts that are interleaved with those of the other clusters.
    parts: VecDeque<LocalBoxFuture<'static, Result<Measured>>>,
}

/// Samples keyed by operation, load and shard count. The first sample for each key is the warm-up.
#[derive(Default)]
struct Samples(BTreeMap<(Work, Clients, u16), Vec<Sample>>);

impl Samples {
    fn add(&mut self, clients: Clients, shards: u16, samples: impl IntoIterator<Item = Sample>) {
        for sample in samples {
            self.0
                .entry((sample.work, clients, shards))
                .or_default()
                .push(sample);
        }
    }

    fn benchmark(&self) -> Result<BenchmarkResult> {
        let (mut rows, mut notes) = (Vec::new(), Vec::new());
        for (&(work, clients, shards), samples) in &self.0 {
            let (samples, single_shard) = (&samples[1..], &self.0[&(work, clients, 1)][1..]);
            let (name, unit) = work.name_and_unit();
            let run = |sample: &Sample| Run {
                value: sample.rate,
                latencies: None,
                cpu: Some(sample.cost),
            };
            let runs: Vec<Run> = samples.iter().map(run).collect();
            let load = format!("{clients}, shards: {shards}");
            rows.push(Row::new(
                name,
                load,
                (&format!("{unit}/CPU-s"), Better::Higher),
                unit,
                &runs,
            )?);
            let times = |of: fn(&Sample) -> f64| {
                let pairs = samples.iter().zip(single_shard);
                let ratios: Vec<f64> = pairs.map(|(it, one)| of(it) / of(one)).collect();
                median(&ratios).context("no runs were measured")
            };
            if shards > 1 {
                notes.push(format!(
                    "{name}, {clients}, {shards} shards vs. one: {:.2} times the work, {:.2} times the CPU; the busiest thread was {}",
                    times(|it| it.rate)?, times(|it| it.cost)?, samples[0].busiest
                ));
            }
        }
        notes.push(format!(
            "load is connections x callers per connection; results are work per CPU second of \
             the busiest thread; the last column is CPU time for the whole process. Ratios are \
             medians of paired runs. The daemon is pinned to one CPU, and all other processes \
             share the rest. Blocks have one replica; block reports cover {REPORTED_FILES} files \
             with three replicas each"
        ));
        Ok(BenchmarkResult {
            name: "cores".into(),
            notes,
            rows,
        })
    }
}

/// Runs the benchmark on dedicated clusters.
///
/// # Errors
/// Returns an error if a cluster does not start or an operation fails.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let measured = measure(settings);
    use_all_processors()?;
    measured
}

fn measure(settings: &Settings) -> Result<BenchmarkResult> {
    let mut clusters = Vec::new();
    for (shards, set) in SHARDS {
        let shape = Shape {
            datanodes: 1,
            set,
            ..Shape::default()
        };
        let mut settings = settings.clone();
        settings.port_base = settings
            .port_base
            .map(|base| base.saturating_add((shards - 1) * PORTS));
        clusters.push((shards, Cluster::open_shape(&settings, shape)?));
    }
    let mut samples = Samples::default();
    let count = settings.files.unwrap_or(NAMES);
    for (load, passes) in [TASKS, SERVICES] {
        let calls = async |clients: &[Dfs], round| calls(clients, round, load, count, passes).await;
        let measured = measure_interleaved(&clusters, ("nn1", load), settings, &mut samples, calls);
        one_worker()?.block_on(measured)?;
    }
    let measured = measure_interleaved(&clusters, ("dn1", STREAMS), settings, &mut samples, blocks);
    runtime()?.block_on(measured)?;
    for (shards, cluster) in clusters {
        eprintln!("hadal-bench: cores: block reports, shards: {shards}");
        samples.add(REPORTERS, shards, reports(&cluster, settings)?);
    }
    samples.benchmark().map(|mut benchmark| {
        benchmark.notes.push(crate::cluster::datagrams(
            settings.datagram_bytes().unwrap_or(0),
        ));
        benchmark
    })
}

/// Measures one daemon in each cluster under load. `prepare` builds the jobs for a round, given the
/// clients and the round number.
async fn measure_interleaved(
    clusters: &[(u16, Cluster)],
    (daemon, load): (&str, Clients),
    settings: &Settings,
    samples: &mut Samples,
    prepare: impl AsyncFn(&[Dfs], usize) -> Result<[Job; 2]>,
) -> Result<()> {
    let mut measured = Vec::new();
    for (shards, cluster) in clusters {
        measured.push((
            *shards,
            cluster.isolate(daemon)?,
            cluster.clients(load.connections, true)?,
        ));
    }
    for round in 0..=settings.runs {
        eprintln!("hadal-bench: cores: {daemon}, {load}, round {round}");
        let (mut first, mut second) = (Vec::new(), Vec::new());
        for (shards, pid, clients) in &measured {
            let [one, other] = prepare(clients, round).await?;
            first.push((*shards, *pid, one));
            second.push((*shards, *pid, other));
        }
        for mut jobs in [first, second] {
            let before = jobs.iter().map(|(_, pid, _)| ThreadTimes::read(*pid));
            let before: Vec<_> = before.collect::<Result<_>>()?;
            // All jobs have the same number of parts.
            for turn in (0..jobs.len()).cycle() {
                let (.., job) = &mut jobs[turn];
                let Some(part) = job.parts.pop_front() else {
                    break;
                };
                part.await?;
            }
            for ((shards, pid, job), before) in jobs.iter().zip(&before) {
                let sample = Sample::since(before, *pid, job.work, job.amount)?;
                samples.add(load, *shards, [sample]);
            }
        }
    }
    Ok(())
}

/// Prepares the NameNode jobs: status queries for `count` new files, and mkdirs.
async fn calls(
    clients: &[Dfs],
    round: usize,
    of: Clients,
    count: usize,
    passes: usize,
) -> Result<[Job; 2]> {
    let callers = of.all_callers();
    let files = Paths::new("", callers, 2 * round, count);
    let directories = Paths::new("", callers, 2 * round + 1, count * passes);
    prepare(clients, &files, &[Operation::FileStatus], &Pacer::default()).await?;
    prepare(
        clients,
        &directories,
        &[Operation::Mkdirs],
        &Pacer::default(),
    )
    .await?;
    let repeat_passes = |pass: Vec<_>| std::iter::repeat_n(pass, passes).flatten().collect();
    let queries = split_evenly(files.inputs(Operation::FileStatus, false), callers);
    let queries = queries.into_iter().map(repeat_passes).collect();
    let mkdirs = split_evenly(directories.inputs(Operation::Mkdirs, false), callers);
    let job = |work, operation, inputs: Vec<Vec<_>>| {
        let mut parts = vec![Vec::new(); PARTS];
        for caller_inputs in inputs {
            for (part, share) in parts.iter_mut().zip(split_evenly(caller_inputs, PARTS)) {
                part.push(share);
            }
        }
        let start = |part| {
            let clients = clients.to_vec();
            async move { load(operation, part, &clients, &Pacer::default()).await }.boxed_local()
        };
        Job {
            work,
            amount: (count * passes) as f64 / 1e3,
            parts: parts.into_iter().map(start).collect(),
        }
    };
    Ok([
        job(Work::FileStatus, Operation::FileStatus, queries),
        job(Work::Mkdirs, Operation::Mkdirs, mkdirs),
    ])
}

/// Prepares the DataNode jobs: block writes and reads. The files are not deleted afterward, because
/// the deletion would still be in progress during the next run. The write job is not split into
/// parts, because each caller has too few files.
async fn blocks(clients: &[Dfs], round: usize) -> Result<[Job; 2]> {
    let content = Bytes::from(vec![0x5A; FILE_BYTES]);
    let paths = (0..FILES).map(|number| format!("{ROOT}/r{round}/f{number}"));
    let paths = split_evenly(paths.collect(), STREAMS.all_callers());
    let clients = clients.to_vec();
    let client = move |caller: usize| (clients[caller % clients.len()].clone(), content.clone());
    let job = |work, passes: VecDeque<_>| Job {
        work,
        amount: (passes.len() * FILES * FILE_BYTES) as f64 / GIB,
        parts: passes,
    };
    let writes = run_closed_loop(paths.clone(), client.clone(), write).boxed_local();
    let reads = (0..READ_PASSES)
        .map(|_| run_closed_loop(paths.clone(), client.clone(), read).boxed_local());
    Ok([
        job(Work::Write, [writes].into()),
        job(Work::Read, reads.collect()),
    ])
}

async fn write((dfs, content): (Dfs, Bytes), path: String) -> Result<()> {
    let options = CreateOptions {
        replication: Some(1),
        ..CreateOptions::default()
    };
    let mut file = dfs.create(&path, &options).await?;
    file.write_bytes(content).await?;
    Ok(file.close().await?)
}

async fn read((dfs, content): (Dfs, Bytes), path: String) -> Result<()> {
    let (mut file, mut bytes) = (dfs.open(&path).await?, 0);
    while let Some(chunk) = file.read_chunk().await? {
        bytes += chunk.len();
    }
    ensure!(bytes == content.len(), "{path} has {bytes} bytes");
    Ok(())
}

/// Restarts the NameNode several times and measures the first block reports after each restart. The
/// cluster's existing namespace is overwritten.
fn reports(cluster: &Cluster, settings: &Settings) -> Result<Vec<Sample>> {
    let runtime = runtime()?;
    let (info, _) = runtime.block_on(cluster.as_datanode("nn1", "dn0"))?;
    let mut namespace =
        LargeNamespace::install(cluster, info, REPORTED_FILES, REPORTERS.connections)?;
    let amount = namespace.replicas() as f64 / 1e6;
    let sample = |_| {
        runtime.block_on(async {
            let clients = namespace.register(cluster).await?;
            let pid = tokio::task::block_in_place(|| cluster.isolate("nn1"))?;
            let before = ThreadTimes::read(pid)?;
            namespace.report(&clients, 1).await?;
            namespace.check(cluster).await?;
            Sample::since(&before, pid, Work::Reports, amount)
        })
    };
    (0..=settings.runs).map(sample).collect()
}
