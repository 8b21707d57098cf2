//! The schedule of full block reports, which is the same for both systems, and Hadal's side of it.

use crate::cluster::{Cluster, Shape, runtime};
use crate::cpu::ThreadTimes;
use crate::fake_datanode::replica_nodes;
use crate::large_namespace::LargeNamespace;
use crate::report::{Better, Row, Run, show};
use crate::settings::Settings;
use crate::stats::Latencies;
use anyhow::Result;
use hadal_proto::admin::NamenodeStats;
use hadal_proto::datanode::DatanodeProtocol;
use hadal_quic::CallClient;
use std::ops::Range;
use std::time::Duration;
use tokio::runtime::Runtime;

pub(super) const REPLICATION: usize = 3;
/// The numbers of DataNodes that report at the same time.
pub(super) const CONCURRENCY: [usize; 3] = [1, 4, 16];
/// A DataNode has only one first report, so groups of this size take turns with the concurrency
/// levels. A restart for each level would take too long.
const GROUP: usize = 16;
pub(super) const DATANODES: usize = 2 * GROUP * CONCURRENCY.len();

const SETTINGS: &[(&str, &str)] = &[
    // The fake DataNodes neither send heartbeats nor wait for a slot.
    ("HADAL_NAMENODE__STALE_INTERVAL", "3600s"),
    ("HADAL_NAMENODE__DEAD_INTERVAL", "36000s"),
    ("HADAL_NAMENODE__REPORT_SLOTS", "16"),
    // These are defaults that a development cluster overrides.
    ("HADAL_CLUSTER__CONNECTION_TIMEOUT", "10s"),
    ("HADAL_NAMENODE__SAFE_MODE_EXTENSION", "30s"),
];

/// A NameNode and its fake DataNodes, whose replicas are placed by [`placement`].
pub(super) trait Testbed {
    /// Starts the NameNode without locations, registers the DataNodes, and returns its process ID.
    fn restart(&mut self) -> Result<i32>;
    /// Sends one report from each of `nodes`. Returns the elapsed time and the latencies.
    fn report(&mut self, nodes: Range<usize>, concurrency: usize) -> Result<(Duration, Latencies)>;
    /// Leaves safe mode, and fails unless every block is fully replicated.
    fn leave_safe_mode(&mut self) -> Result<()>;
}

/// Returns the DataNode of each replica, in the order of the blocks.
pub(super) fn placement(files: usize) -> Result<Vec<u8>> {
    let mut nodes = Vec::with_capacity(files * REPLICATION);
    for block in 0..files as u64 {
        for node in replica_nodes(block, DATANODES, REPLICATION)? {
            nodes.push(u8::try_from(node)?);
        }
    }
    Ok(nodes)
}

pub(super) fn load(concurrency: usize) -> String {
    format!("{concurrency} at a time")
}

/// The totals of one run.
#[derive(Default)]
struct Tally {
    replicas: usize,
    elapsed: Duration,
    cpu_seconds: f64,
    latencies: Latencies,
}

fn row(figure: &str, concurrency: usize, tallies: &[Tally]) -> Result<Row> {
    let run = |it: &Tally| Run {
        value: it.replicas as f64 / it.elapsed.as_secs_f64(),
        cpu: Some(it.cpu_seconds / it.replicas as f64 * 1e6),
        latencies: Some(it.latencies.clone()),
    };
    let runs: Vec<Run> = tallies.iter().map(run).collect();
    let unit = ("replicas/s", Better::Higher);
    Row::new(figure, load(concurrency), unit, "1 M replicas", &runs).inspect(show)
}

/// Returns the rows for first reports and for repeated reports.
pub(super) fn measure<T: Testbed>(bed: &mut T, files: usize, runs: usize) -> Result<[Vec<Row>; 2]> {
    let mut replicas = [0; DATANODES];
    for node in placement(files)? {
        replicas[usize::from(node)] += 1;
    }
    let report = |bed: &mut T, pid, nodes: Range<usize>, concurrency, tally: &mut Tally| {
        let before = ThreadTimes::read(pid)?;
        let (elapsed, latencies) = bed.report(nodes.clone(), concurrency)?;
        tally.cpu_seconds += ThreadTimes::read(pid)?.since(&before).2;
        tally.replicas += replicas[nodes].iter().sum::<usize>();
        tally.elapsed += elapsed;
        tally.latencies.merge(&latencies);
        anyhow::Ok(())
    };
    let tallies = |count: usize| -> Vec<Tally> { (0..count).map(|_| Tally::default()).collect() };

    let (mut first, mut pid) = (CONCURRENCY.map(|_| tallies(runs)), 0);
    #[expect(clippy::needless_range_loop, reason = "`run` is the inner index")]
    for run in 0..runs {
        eprintln!("  NameNode start {} of {runs}", run + 1);
        pid = bed.restart()?;
        for group in 0..DATANODES / GROUP {
            // Early reports cost more than late ones, so each run starts with another level.
            let level = (run + group) % CONCURRENCY.len();
            let nodes = group * GROUP..(group + 1) * GROUP;
            report(bed, pid, nodes, CONCURRENCY[level], &mut first[level][run])?;
        }
    }
    // In safe mode, HDFS would discard repeated reports.
    bed.leave_safe_mode()?;

    let mut rows = [Vec::new(), Vec::new()];
    for (concurrency, first) in CONCURRENCY.into_iter().zip(first) {
        rows[0].push(row("first report", concurrency, &first)?);
        let mut repeated = tallies(1 + runs);
        for tally in &mut repeated {
            report(bed, pid, 0..DATANODES, concurrency, tally)?;
        }
        rows[1].push(row("repeated report", concurrency, &repeated[1..])?);
    }
    Ok(rows)
}

/// Also returns the NameNode's memory per file, in bytes.
pub(super) fn hadal(settings: &Settings, files: usize) -> Result<([Vec<Row>; 2], f64)> {
    let shape = Shape {
        datanodes: 1,
        set: SETTINGS,
        ..Shape::default()
    };
    let (cluster, runtime) = (Cluster::open_scratch(settings, shape)?, runtime()?);
    let (info, _) = runtime.block_on(cluster.as_datanode("nn1", "dn0"))?;
    let mut bed = Hadal {
        namespace: LargeNamespace::install(&cluster, info, files, DATANODES)?,
        clients: Vec::new(),
        runtime,
        cluster,
    };
    let rows = measure(&mut bed, files, settings.runs)?;
    let stats = bed
        .runtime
        .block_on(async { anyhow::Ok(bed.cluster.clients(1, true)?[0].fs_stats().await?) })?;
    Ok((
        rows,
        (stats.tree_bytes + stats.map_bytes) as f64 / files as f64,
    ))
}

struct Hadal {
    namespace: LargeNamespace,
    clients: Vec<CallClient<DatanodeProtocol>>,
    runtime: Runtime,
    cluster: Cluster,
}

impl Testbed for Hadal {
    fn restart(&mut self) -> Result<i32> {
        self.clients.clear();
        self.clients = self
            .runtime
            .block_on(self.namespace.register(&self.cluster))?;
        Ok(self.cluster.pid("nn1")?.as_raw())
    }

    fn report(&mut self, nodes: Range<usize>, concurrency: usize) -> Result<(Duration, Latencies)> {
        let reports = self
            .namespace
            .timed_reports(&self.clients, nodes, concurrency);
        let measured = self.runtime.block_on(reports)?;
        Ok((measured.elapsed, measured.latencies))
    }

    fn leave_safe_mode(&mut self) -> Result<()> {
        let cluster = &self.cluster;
        cluster.client_command(&["dfsadmin", "-safemode", "leave"])?;
        self.runtime.block_on(async {
            let admin = cluster.clients(1, true)?.remove(0);
            let is_settled = |it: &NamenodeStats| !it.safe_mode && it.under_replicated == 0;
            cluster
                .await_stats(&admin, "leaving safe mode", is_settled)
                .await?;
            self.namespace.check(cluster).await
        })
    }
}
