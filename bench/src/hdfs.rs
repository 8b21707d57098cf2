//! `hdfs`: compares Hadal with Apache HDFS in a realistic deployment.
//!
//! Each system runs on three hosts, which are network namespaces on a bridge with a standard
//! Ethernet MTU. The load comes from unmodified Java programs that use Hadoop's native library.
//! Both clusters stay up throughout, and the load alternates between them, so that a temporary
//! slowdown of the machine affects both.
//!
//! * Hadal's write buffers are in `/dev/shm`. The benchmark fails if a DataNode cannot use them,
//!   unless `HADAL_BIN` or `HADAL_DATANODE__WRITE_BUFFER_DIR=off` is set. Settings in environment
//!   variables are passed on to Hadal's nodes.
//! * `write` and `write-8` fit in the page cache, so a system that does not sync shows its burst
//!   rate. In `write-sustained`, the page cache can absorb only a ninth of the replicas.
//! * `read-own-client` compares `hadal dfs -cat`, including its startup, with Hadoop's client
//!   reading from HDFS.
//! * The modeled spinning disks need `/dev/fuse`, and about 4 GiB of memory for their contents.

pub(crate) mod apache;
mod block_reports;
pub(crate) mod disks;
pub mod import;
pub mod interfaces;
pub(crate) mod java;
mod plan;
mod privacy;
mod results;
pub mod striped;
mod targets;

pub use plan::{Plan, TableId};
pub use results::{Results, Table};

use crate::cpu::{ThreadTimes, children_cpu_seconds, process_seconds};
use crate::device::{self, Counters};
use crate::hosted::HostedCluster;
use crate::hosts::{Host, Hosts, Process, finish};
use crate::settings::Settings;
use anyhow::{Context, Result, ensure};
use apache::Apache;
use disks::Spindles;
use java::{Java, Program};
use plan::{Section, WARM_UP_ROUNDS, Workload};
use privacy::Realm;
use results::{Comparison, Measurement};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// The pause between rounds, which lets the DataNodes delete the previous round's data.
const SETTLE: Duration = Duration::from_secs(6);
/// How much smaller a table's own warm-up round is, if its clients are already warm.
const SHORT_WARM_UP: u16 = 4;
/// The index of the first DataNode in [`System::servers`].
const FIRST_DATANODE: usize = Host::SERVERS.len() + 1;

/// A running cluster of either system.
struct System {
    /// The directory for the cluster's logs and data.
    dir: PathBuf,
    /// The client configuration directory.
    conf: PathBuf,
    /// The JournalNodes, then the NameNode, then the DataNodes.
    servers: Vec<Process>,
}

impl System {
    fn of_hadal(cluster: &mut HostedCluster<'_>, dir: &Path) -> Result<Self> {
        Ok(Self {
            dir: dir.into(),
            conf: cluster.write_hadoop_conf()?,
            servers: std::mem::take(&mut cluster.servers),
        })
    }

    fn namenode_pid(&self) -> i32 {
        self.servers[Host::SERVERS.len()].pid()
    }

    fn pids(&self) -> Vec<i32> {
        self.servers.iter().map(Process::pid).collect()
    }
}

/// Runs the comparison. `settings.operations` selects the workloads, and `settings.mtu` selects the
/// network. A table is passed to `keep` after each of its rounds, so that the results so far
/// survive a failure or an interruption.
///
/// # Errors
/// Returns an error if the process is not running as root, a cluster does not start, Maven cannot
/// download a program, or a workload fails.
pub fn run(
    settings: &Settings,
    plan: &Plan,
    mut keep: impl FnMut(TableId, &Table) -> Result<()>,
) -> Result<()> {
    let sections = plan.sections(&settings.operations, settings.mtu)?;
    let java = Java::new()?;
    // A download that fails should do so before the long part.
    for section in &sections {
        java.build(section.id.client().0)?;
    }
    let setup = |it: &Section| (it.id.mtu(), it.id.hdfs_release());
    for sections in sections.chunk_by(|a, b| setup(a) == setup(b)) {
        in_scratch_dir(settings, |dir| {
            run_on_same_clusters(sections, plan, &java, dir, settings, &mut keep)
        })?;
    }
    Ok(())
}

/// Runs `work` in a new directory, which is kept only if `work` fails.
pub(crate) fn in_scratch_dir<T>(
    settings: &Settings,
    work: impl FnOnce(&Path) -> Result<T>,
) -> Result<T> {
    let dir = tempfile::tempdir_in(&settings.dir)?;
    work(&std::path::absolute(dir.path())?)
        .with_context(|| format!("the logs are in {}", dir.keep().display()))
}

/// Runs all `sections` on the same two clusters, so that HDFS has to warm up only once.
fn run_on_same_clusters(
    sections: &[Section],
    plan: &Plan,
    java: &Java,
    dir: &Path,
    settings: &Settings,
    keep: &mut impl FnMut(TableId, &Table) -> Result<()>,
) -> Result<()> {
    let mut hosts = Hosts::create(sections[0].id.mtu())?;
    let has_spindles = sections.iter().any(|it| it.id == TableId::Spinning);
    let spindles = has_spindles.then(|| Spindles::create(dir)).transpose()?;
    if plan.has_privacy {
        java.enable_openssl(&mut hosts, dir)?;
    }
    let realm = plan
        .has_privacy
        .then(|| Realm::start(&mut hosts, &dir.join("realm")))
        .transpose()?;
    let (hadal_settings, mut hdfs_settings) = realm
        .as_ref()
        .map(|realm| (realm.hadal_settings(), realm.hdfs_settings()))
        .unwrap_or_default();
    let hadal_dir = dir.join("hadal");
    let mut hadal =
        HostedCluster::start_with(&hosts, harness::hadal(), &hadal_dir, &hadal_settings)?;
    let is_latest = sections[0].id == TableId::Latest;
    if is_latest {
        hdfs_settings.push((apache::SYNC_ON_CLOSE, "false"));
    }
    let mut apache = Apache::configure(&hosts, java, &dir.join("hdfs"), &hdfs_settings)?;
    if !is_latest {
        apache = apache.switchable(spindles.as_ref())?;
    }
    let mut clusters = Clusters {
        systems: [
            System::of_hadal(&mut hadal, &hadal_dir)?,
            apache::start(apache)?,
        ],
        hadal,
        hadal_syncs: None,
        spindles: spindles.as_ref(),
    };
    let connect = |id: TableId, [hadal, hdfs]: &[System; 2]| {
        let (program, host) = id.client();
        let start = |system| java.start(program, &hosts, host, system);
        anyhow::Ok([start(hadal)?, start(hdfs)?])
    };

    // A table's own workloads may leave HDFS's JVMs cold, which can triple their CPU time.
    let all_calls = plan.section(
        if is_latest {
            TableId::Latest
        } else {
            TableId::Defaults
        },
        &[],
    );
    clusters.set_syncs(all_calls.id)?;
    let mut warm_clients = connect(all_calls.id, &clusters.systems)?;
    for round in 0..WARM_UP_ROUNDS.div_ceil(plan.shrink.into()) {
        clusters.run_round(&all_calls, &mut warm_clients, round)?;
    }

    for section in sections {
        let id = section.id;
        if id == TableId::Reports {
            let (reports, hdfs) = (&section.workloads[0], &clusters.systems[1]);
            keep(
                id,
                &block_reports::run(reports, settings, java, &hosts, hdfs)?,
            )?;
            continue;
        }
        // A client such as HBase starts writing at once, and must not lose its DataNodes.
        clusters.set_syncs(id)?;
        let mut new_clients;
        let (clients, warm_up) = if id.client() == all_calls.id.client() {
            (&mut warm_clients, &section.shrunk(SHORT_WARM_UP))
        } else {
            new_clients = connect(id, &clusters.systems)?;
            (&mut new_clients, section)
        };
        if id != all_calls.id {
            clusters.run_round(warm_up, clients, 1)?;
        }
        let mut table = Table {
            title: id.title(plan.has_privacy),
            rows: section
                .workloads
                .iter()
                .map(Comparison::for_workload)
                .collect(),
        };
        for round in 0..settings.runs {
            // HBase deletes nothing between rounds.
            if id != TableId::Hbase {
                std::thread::sleep(SETTLE / u32::from(plan.shrink));
            }
            let runs = clusters.run_round(section, clients, round)?;
            for (row, [hadal, hdfs]) in table.rows.iter_mut().zip(runs) {
                row.hadal.push(hadal);
                row.hdfs.push(hdfs);
            }
            keep(id, &table)?;
        }
    }
    Ok(())
}

/// The two running clusters. In every pair, Hadal comes first.
struct Clusters<'a> {
    systems: [System; 2],
    hadal: HostedCluster<'a>,
    /// `None` until Hadal's DataNodes have been started with their final volumes.
    hadal_syncs: Option<bool>,
    spindles: Option<&'a Spindles>,
}

impl Clusters<'_> {
    /// Sets whether each system syncs blocks on close, as the table requires.
    fn set_syncs(&mut self, id: TableId) -> Result<()> {
        let [hadal_syncs, hdfs_syncs] = id.syncs();
        let [hadal, hdfs] = &mut self.systems;
        // The latest release runs only one table, and was started with its setting.
        if id != TableId::Latest {
            apache::set_sync_on_close(&mut hdfs.servers[FIRST_DATANODE..], hdfs_syncs)?;
        }
        if self.hadal_syncs.replace(hadal_syncs) == Some(hadal_syncs) {
            return Ok(());
        }
        let datanodes = hadal.servers.split_off(FIRST_DATANODE);
        for (old, host) in datanodes.into_iter().zip(Host::SERVERS) {
            let mut volumes = self.hadal.volumes(host).to_vec();
            if let Some(spindles) = self.spindles {
                volumes.push(spindles.volume("hadal", host)?);
            }
            let overrides = [
                ("HADAL_CLIENT__SYNC_ON_CLOSE", hadal_syncs.to_string()),
                ("HADAL_DATANODE__DIRS", serde_json::to_string(&volumes)?),
            ];
            hadal
                .servers
                .push(self.hadal.restart_datanode(old, host, &overrides)?);
            self.hadal.ensure_write_buffers(host)?;
        }
        Ok(())
    }

    /// Runs each workload on both systems, and removes the files. The systems take turns going
    /// first.
    fn run_round(
        &self,
        section: &Section,
        clients: &mut [Program; 2],
        round: usize,
    ) -> Result<Vec<[Measurement; 2]>> {
        let start = Instant::now();
        let spindles = self.spindles.filter(|_| section.id == TableId::Spinning);
        if let Some(spindles) = spindles {
            spindles.trim()?;
            for client in &mut *clients {
                client.run(&plan::USE_ARCHIVE)?;
            }
        }
        let mut pairs = Vec::new();
        for workload in &section.workloads {
            let mut pair = [Measurement::default(); 2];
            for turn in [round % 2, 1 - round % 2] {
                let mut run = || self.run_workload(workload, turn, &mut clients[turn]);
                pair[turn] = match spindles {
                    None => run()?,
                    Some(spindles) => {
                        let (run, work) = spindles.observe(run)?;
                        ensure!(
                            work.bytes > 0,
                            "{} did not use the spinning disks",
                            workload.name
                        );
                        Measurement {
                            disks: Some(work),
                            ..run
                        }
                    }
                };
            }
            pairs.push(pair);
        }
        for client in clients {
            client.run(&plan::CLEAN)?;
        }
        eprintln!(
            "hadal-bench: {:?}: a round took {:.0?}",
            section.id,
            start.elapsed()
        );
        Ok(pairs)
    }

    fn run_workload(
        &self,
        workload: &Workload,
        turn: usize,
        client: &mut Program,
    ) -> Result<Measurement> {
        let system = &self.systems[turn];
        device::wait_until_idle(&system.dir)?;
        let is_sustained = workload.name == plan::SUSTAINED_WRITE.name;
        let _limit = is_sustained.then(disks::limit_dirty_pages).transpose()?;
        // Hadal's own client is the only child process that exits in the meantime.
        let pid = client.pid();
        let client_cpu = || anyhow::Ok(process_seconds(pid)? + children_cpu_seconds()?);
        let before = client_cpu()?;
        let run = measure(&system.pids(), &system.dir, || {
            if turn == 0 && workload.name == plan::OWN_READ.name {
                self.read_with_own_client(workload)
            } else {
                client.run(workload)
            }
        })?;
        Ok(Measurement {
            client_cpu_seconds: Some(client_cpu()? - before),
            ..run
        })
    }

    /// Reads the file that `FileSystemCalls.java` wrote, and returns the duration in seconds.
    fn read_with_own_client(&self, workload: &Workload) -> Result<f64> {
        let mut cat = self.hadal.hadal(Host::CLIENT);
        // The hosts share a file system, but a remote client must not benefit from that.
        cat.env("HADAL_CLIENT__LOCAL_READS", "false");
        cat.args(["dfs", "-cat", &format!("/calls/{}/0", workload.bytes)]);
        let start = Instant::now();
        finish(cat.stdout(Stdio::null()))?;
        Ok(start.elapsed().as_secs_f64())
    }
}

/// Runs `work`, which returns its duration in seconds, and measures the load it puts on `servers`
/// and on the disk that holds `dir`.
fn measure(servers: &[i32], dir: &Path, work: impl FnOnce() -> Result<f64>) -> Result<Measurement> {
    let pids = || servers.iter().copied();
    let cpu = || pids().map(process_seconds).sum::<Result<f64>>();
    let threads = || pids().map(ThreadTimes::read).collect::<Result<Vec<_>>>();
    let requests = || Counters::read(dir).map(|it| it.requests);
    let (cpu_before, threads_before, requests_before) = (cpu()?, threads()?, requests()?);
    let seconds = work()?;
    let by_process = threads()?
        .into_iter()
        .zip(&threads_before)
        .map(|(now, before)| now.since(before));
    let (_, busiest, all) = by_process
        .max_by(|a, b| a.2.total_cmp(&b.2))
        .context("no servers to measure")?;
    Ok(Measurement {
        seconds,
        cpu_seconds: cpu()? - cpu_before,
        disk_requests: requests()? - requests_before,
        busiest_thread: busiest / all.max(f64::MIN_POSITIVE),
        ..Measurement::default()
    })
}
