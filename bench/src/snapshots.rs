//! `snapshots`: follows a snapshot of a very large directory from its creation until its blocks are
//! freed, while other clients work.
//!
//! The directory is counted, snapshotted, changed, diffed and deleted, and then the snapshot is
//! deleted and reclaimed. The NameNodes and JournalNodes are real processes with production timers.
//! There is one run, without a warm-up.

use crate::cluster::{Cluster, Shape, describe, runtime};
use crate::image::{FILES_PER_DIR, directory_name, file_name};
use crate::large_namespace::LargeNamespace;
use crate::load::{run_closed_loop, split_evenly};
use crate::memory::resident;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use crate::stats::Latencies;
use crate::writers::Writers;
use anyhow::{Context, Result, ensure};
use hadal_client_core::Dfs;
use hadal_proto::admin::NamenodeStats;
use hadal_types::HaState;
use std::time::{Duration, Instant};

const FILES: usize = 3_000_000;
/// The snapshottable directory. It cannot be deleted while it has a snapshot, so the files are one
/// level down, in `LARGE`.
const ROOT: &str = "/data";
const LARGE: &str = "/data/large";
const SNAPSHOT: &str = "before";
/// One file in this many is changed.
const CHANGE_EVERY: usize = 100;
/// The number of callers that make the changes.
const CHANGERS: usize = 64;
/// The number of other callers, and their combined rate in operations per second.
const CALLERS: usize = 16;
const RATE: f64 = 400.0;
/// How long the other callers have to connect before a phase starts.
const WARM_UP: Duration = Duration::from_millis(500);
const NAMENODES: [&str; 2] = ["nn1", "nn2"];
const DATANODES: usize = 16;
const HEARTBEAT: Duration = Duration::from_secs(3);
/// Restores the default timers that a development cluster shortens.
const PRODUCTION_TIMERS: &[(&str, &str)] = &[
    ("HADAL_CLUSTER__CONNECTION_TIMEOUT", "10s"),
    ("HADAL_DATANODE__HEARTBEAT_INTERVAL", "3s"),
    ("HADAL_NAMENODE__STALE_INTERVAL", "30s"),
    ("HADAL_NAMENODE__DEAD_INTERVAL", "630s"),
    ("HADAL_NAMENODE__REPLICATION_INTERVAL", "3s"),
    // The fake DataNodes all report at once, without waiting for a slot.
    ("HADAL_NAMENODE__REPORT_SLOTS", "16"),
];

/// Runs the benchmark on a dedicated cluster.
///
/// # Errors
/// Fails if a call fails or returns a wrong result, or if blocks are freed too early or never.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let files = settings.files.unwrap_or(FILES);
    ensure!(files > 0, "--files 0: there is nothing to measure");
    let is_tree = settings.operations.iter().any(|it| it == "tree");
    let files_per_dir = if is_tree { FILES_PER_DIR } else { files };
    let shape = Shape {
        namenodes: 2,
        datanodes: 1,
        set: PRODUCTION_TIMERS,
    };
    let cluster = Cluster::open_shape(settings, shape)?;
    let runtime = runtime()?;
    let (info, _) = runtime.block_on(cluster.as_datanode(NAMENODES[0], "dn0"))?;
    cluster.dev(&["stop", NAMENODES[1]])?;
    let namespace = LargeNamespace::install_with(&cluster, info, files, files_per_dir, DATANODES)?;
    let rows = runtime.block_on(async {
        let scenario = Scenario {
            cluster: &cluster,
            settings,
            admin: cluster.clients(1, true)?.remove(0),
            files,
            files_per_dir,
        };
        scenario.start_nodes(namespace).await?;
        scenario.gather_files().await?;
        scenario.measure().await
    })?;
    Ok(BenchmarkResult {
        name: "snapshots".into(),
        notes: vec![
            format!(
                "each file has one block with three replicas; one file in {CHANGE_EVERY} is renamed, deleted or given a new mode; all calls come from a superuser"
            ),
            format!(
                "the latency is that of mkdirs + getFileInfo from {CALLERS} other callers, measured until {:.0} s after the phase",
                settings.time.as_secs_f64()
            ),
            format!(
                "2 NameNodes and 3 JournalNodes on the same machine as the client; {DATANODES} fake DataNodes, which delete nothing, so the final RSS includes queued deletions"
            ),
            describe(PRODUCTION_TIMERS),
        ],
        rows,
    })
}

/// The phases of the benchmark, in order, with their names in the table.
const PHASES: [(Phase, &str); 8] = [
    (Phase::Idle, "idle"),
    (Phase::Count, "count"),
    (Phase::Snapshot, "create snapshot"),
    (Phase::Change, "change"),
    (Phase::Diff, "diff"),
    (Phase::Delete, "delete directory"),
    (Phase::CountSnapshot, "count in snapshot"),
    (Phase::DeleteSnapshot, "delete snapshot"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    Count,
    Snapshot,
    Change,
    Diff,
    Delete,
    CountSnapshot,
    DeleteSnapshot,
}

struct Scenario<'a> {
    cluster: &'a Cluster,
    settings: &'a Settings,
    admin: Dfs,
    files: usize,
    files_per_dir: usize,
}

impl Scenario<'_> {
    /// Copies the image to the second NameNode, and reports every replica to both NameNodes.
    async fn start_nodes(&self, mut namespace: LargeNamespace) -> Result<()> {
        let (cluster, admin) = (self.cluster, &self.admin);
        let is_active = |stats: &NamenodeStats| stats.state == HaState::Active;
        cluster
            .await_stats(admin, "waiting for an active NameNode", is_active)
            .await?;
        tokio::task::block_in_place(|| {
            cluster.run_offline(NAMENODES[1], &["namenode", "-bootstrapStandby", "--force"])?;
            cluster.restart_daemon(NAMENODES[1])
        })?;
        self.await_blocks(self.files).await?;
        for id in NAMENODES {
            let clients = namespace.register_with(cluster, id).await?;
            // A NameNode whose DataNodes all go silent hands over the active role.
            for (datanode, client) in namespace.datanodes().iter().zip(&clients) {
                let (heartbeat, client) = (datanode.heartbeat(), client.clone());
                tokio::spawn(async move {
                    loop {
                        tokio::time::sleep(HEARTBEAT).await;
                        if let Err(error) = client.call(&heartbeat).await {
                            eprintln!("hadal-bench: snapshots: heartbeat to {id} failed: {error}");
                        }
                    }
                });
            }
            namespace.report(&clients, 1).await?;
        }
        cluster.settled(admin).await.map(drop)
    }

    /// Moves the image's directories from the root to `LARGE`.
    async fn gather_files(&self) -> Result<()> {
        self.admin.mkdirs(LARGE, 0o755, true).await?;
        let names = (0..self.files.div_ceil(self.files_per_dir)).map(directory_name);
        run_closed_loop(
            split_evenly(names.collect(), CHANGERS),
            |_| self.admin.clone(),
            |dfs: Dfs, name: String| async move {
                let (from, to) = (format!("/{name}"), format!("{LARGE}/{name}"));
                dfs.rename(&from, &to, false).await?;
                Ok(())
            },
        )
        .await?;
        Ok(())
    }

    async fn measure(&self) -> Result<Vec<Row>> {
        let promotions = self.promotions().await?;
        let mut rows = Vec::new();
        for (phase, name) in PHASES {
            eprintln!("hadal-bench: snapshots: {name}");
            rows.extend(self.measure_phase(phase, name).await.context(name)?);
        }
        let failovers = self.promotions().await? - promotions;
        rows.push(self.row("failovers", "", failovers as f64, None)?);
        Ok(rows)
    }

    async fn measure_phase(&self, phase: Phase, name: &str) -> Result<Vec<Row>> {
        let work = |dfs: Dfs, path: String| async move {
            dfs.mkdirs(&path, 0o755, true).await?;
            dfs.file_status(&path).await?;
            anyhow::Ok(())
        };
        let (base, rate) = (format!("/others/{name}"), self.settings.rate.or(Some(RATE)));
        let others = Writers::start_with(self.cluster, CALLERS, &base, rate, work)?;
        tokio::time::sleep(WARM_UP).await;
        others.discard_warm_up();

        let mut rows = Vec::new();
        let start = Instant::now();
        let elapsed_ms = || start.elapsed().as_secs_f64() * 1e3;
        self.execute(phase).await?;
        if phase != Phase::Idle {
            rows.push(self.row(&format!("{name}: time"), "ms", elapsed_ms(), None)?);
        }
        if phase == Phase::DeleteSnapshot {
            self.await_blocks(0).await?;
            let figure = format!("{name}: time until reclaimed");
            rows.push(self.row(&figure, "ms", elapsed_ms(), None)?);
        }
        // Keep measuring, because a call may leave work for the background.
        tokio::time::sleep(self.settings.time).await;
        let latencies = others.end().await?;
        let (figure, worst) = (format!("{name}: worst latency"), latencies.at_us(1.0) / 1e3);
        rows.push(self.row(&figure, "ms", worst, Some(latencies))?);
        for id in NAMENODES {
            let pid = tokio::task::block_in_place(|| self.cluster.pid(id))?;
            let megabytes = resident(pid)? as f64 / 1e6;
            rows.push(self.row(&format!("{name}: RSS of {id}"), "MB", megabytes, None)?);
            let stats = self.cluster.namenode_stats(&self.admin, id).await?;
            ensure!(
                phase == Phase::DeleteSnapshot || stats.total_blocks == self.files as u64,
                "{id} has freed blocks that the snapshot needs"
            );
        }
        Ok(rows)
    }

    async fn execute(&self, phase: Phase) -> Result<()> {
        let dfs = &self.admin;
        match phase {
            Phase::Idle => {}
            Phase::Count => self.count(ROOT).await?,
            Phase::Snapshot => {
                dfs.allow_snapshot(ROOT).await?;
                dfs.create_snapshot(ROOT, Some(SNAPSHOT)).await?;
            }
            Phase::Change => self.change().await?,
            Phase::Diff => {
                let entries = dfs.snapshot_diff(ROOT, Some(SNAPSHOT), None).await?;
                let found = entries.iter().filter(|entry| !entry.is_dir).count();
                let changed = self.files.div_ceil(CHANGE_EVERY);
                ensure!(found == changed, "the diff has {found} of {changed} files");
            }
            Phase::Delete => {
                ensure!(dfs.delete(LARGE, true).await?, "{LARGE} does not exist");
            }
            Phase::CountSnapshot => self.count(&format!("{ROOT}/.snapshot/{SNAPSHOT}")).await?,
            Phase::DeleteSnapshot => dfs.delete_snapshot(ROOT, SNAPSHOT).await?,
        }
        Ok(())
    }

    async fn count(&self, path: &str) -> Result<()> {
        let found = self.admin.content_summary(path).await?.files;
        ensure!(found == self.files as u64, "{path} has {found} files");
        Ok(())
    }

    async fn change(&self) -> Result<()> {
        let paths = (0..self.files).step_by(CHANGE_EVERY).map(|number| {
            let directory = directory_name(number / self.files_per_dir);
            format!("{LARGE}/{directory}/{}", file_name(number))
        });
        run_closed_loop(
            split_evenly(paths.enumerate().collect(), CHANGERS),
            |_| self.admin.clone(),
            |dfs: Dfs, (index, path): (usize, String)| async move {
                match index % 3 {
                    0 => dfs.set_permission(&path, 0o600).await?,
                    1 => dfs.rename(&path, &format!("{path}.old"), false).await?,
                    _ => dfs.delete(&path, false).await.map(drop)?,
                }
                Ok(())
            },
        )
        .await?;
        Ok(())
    }

    /// Waits until both NameNodes have exactly `count` blocks.
    async fn await_blocks(&self, count: usize) -> Result<()> {
        for id in NAMENODES {
            let description = format!("waiting until {id} has {count} blocks");
            let is_reached = |stats: &NamenodeStats| stats.total_blocks == count as u64;
            self.cluster
                .await_stats_of(&self.admin, id, &description, is_reached)
                .await?;
        }
        Ok(())
    }

    /// Returns how many times either NameNode has become active.
    async fn promotions(&self) -> Result<usize> {
        let mut total = 0;
        for id in NAMENODES {
            let stats = self.cluster.namenode_stats(&self.admin, id).await?;
            total += stats.promotions.len();
        }
        Ok(total)
    }

    fn row(
        &self,
        figure: &str,
        unit: &str,
        value: f64,
        latencies: Option<Latencies>,
    ) -> Result<Row> {
        let load = format!("{} files, {} per directory", self.files, self.files_per_dir);
        let run = Run {
            value,
            latencies,
            cpu: None,
        };
        Row::new(figure, load, (unit, Better::Lower), "", &[run])
    }
}
