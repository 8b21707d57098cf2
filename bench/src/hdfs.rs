//! `hdfs`: compares Hadal with Apache HDFS in a realistic deployment.
//!
//! Each system runs on three hosts, which are network namespaces on a bridge with a standard
//! Ethernet MTU. The load comes from unmodified Java programs that use Hadoop's native library.
//! Both clusters stay up throughout, and the load alternates between them, so that a temporary
//! slowdown of the machine affects both.

pub(crate) mod apache;
mod block_reports;
pub mod import;
pub(crate) mod java;
mod plan;
mod privacy;
mod results;
pub mod striped;

pub use results::{Results, Table};

use crate::cpu::{ThreadTimes, process_seconds};
use crate::hosted::HostedCluster;
use crate::hosts::{Host, Hosts, Process};
use crate::settings::Settings;
use anyhow::{Context, Result};
use java::{Java, Program};
use plan::{Encryption, Section, Setup, WARM_UP_ROUNDS};
use privacy::Realm;
use results::{Comparison, Measurement};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The pause between rounds, which lets the DataNodes delete the previous round's data.
const SETTLE: Duration = Duration::from_secs(6);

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
    fn of_hadal(cluster: HostedCluster<'_>, dir: &Path) -> Result<Self> {
        Ok(Self {
            dir: dir.into(),
            conf: cluster.write_hadoop_conf()?,
            servers: cluster.servers,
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
/// network. With `has_privacy`, both systems use Kerberos and encryption. Each table is passed to
/// `keep` as soon as it is complete, so that earlier results survive a later failure.
///
/// # Errors
/// Returns an error if the process is not running as root, a cluster does not start, Maven cannot
/// download a program, or a workload fails.
pub fn run(
    settings: &Settings,
    has_privacy: bool,
    mut keep: impl FnMut(Table) -> Result<()>,
) -> Result<()> {
    let java = Java::new()?;
    for setup in plan::setups(&settings.operations, settings.mtu, has_privacy)? {
        in_scratch_dir(settings, |dir| {
            run_setup(&setup, &java, dir, settings, &mut keep)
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

fn run_setup(
    setup: &Setup,
    java: &Java,
    dir: &Path,
    settings: &Settings,
    keep: &mut impl FnMut(Table) -> Result<()>,
) -> Result<()> {
    let mut hosts = Hosts::create(setup.mtu)?;
    if setup.encryption == Encryption::Privacy {
        java.enable_openssl(&mut hosts, dir)?;
    }
    let realm = (setup.encryption == Encryption::Privacy)
        .then(|| Realm::start(&mut hosts, &dir.join("realm")))
        .transpose()?;
    let (hadal_settings, hdfs_settings) = realm
        .as_ref()
        .map(|realm| (realm.hadal_settings(), realm.hdfs_settings()))
        .unwrap_or_default();
    let hadal_dir = dir.join("hadal");
    let cluster = HostedCluster::start_with(&hosts, harness::hadal(), &hadal_dir, &hadal_settings)?;
    let systems = [
        System::of_hadal(cluster, &hadal_dir)?,
        apache::start(&hosts, java, &dir.join("hdfs"), &hdfs_settings)?,
    ];
    let warm_up = setup.warm_up();
    let unmeasured = warm_up.iter().map(|section| (section, 0));
    let measured = setup
        .sections
        .iter()
        .map(|section| (section, settings.runs));
    for (section, rounds) in unmeasured.chain(measured) {
        let start = |system| java.start(section.program, &hosts, section.host, system);
        let programs = [start(&systems[0])?, start(&systems[1])?];
        let rows = run_section(section, &systems, programs, rounds)?;
        if rounds > 0 {
            let title = section.title(setup);
            keep(Table { title, rows })?;
        }
    }
    if setup.has_reports {
        keep(block_reports::run(settings, java, &hosts, &systems[1])?)?;
    }
    Ok(())
}

fn run_section(
    section: &Section,
    systems: &[System; 2],
    mut programs: [Program; 2],
    rounds: usize,
) -> Result<Vec<Comparison>> {
    let mut rows: Vec<_> = section
        .workloads
        .iter()
        .map(Comparison::for_workload)
        .collect();
    for round in 0..WARM_UP_ROUNDS + rounds {
        for (workload, row) in section.workloads.iter().zip(&mut rows) {
            for turn in [round % 2, 1 - round % 2] {
                let system = &systems[turn];
                let measurement =
                    measure(&system.pids(), &system.dir, || programs[turn].run(workload))?;
                if round >= WARM_UP_ROUNDS {
                    [&mut row.hadal, &mut row.hdfs][turn].push(measurement);
                }
            }
        }
        for program in &mut programs {
            program.run(&plan::CLEAN)?;
        }
        std::thread::sleep(SETTLE);
    }
    Ok(rows)
}

/// Runs `work`, which returns its duration in seconds, and measures the load it puts on `servers`
/// and on the disk that holds `dir`.
fn measure(servers: &[i32], dir: &Path, work: impl FnOnce() -> Result<f64>) -> Result<Measurement> {
    let pids = || servers.iter().copied();
    let cpu = || pids().map(process_seconds).sum::<Result<f64>>();
    let threads = || pids().map(ThreadTimes::read).collect::<Result<Vec<_>>>();
    let (cpu_before, threads_before, requests_before) = (cpu()?, threads()?, disk_requests(dir)?);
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
        disk_requests: disk_requests(dir)? - requests_before,
        busiest_thread: busiest / all.max(f64::MIN_POSITIVE),
    })
}

/// Returns the number of reads and writes completed by the device that holds `dir`.
fn disk_requests(dir: &Path) -> Result<u64> {
    let device = dir.metadata()?.dev();
    let path = format!(
        "/sys/dev/block/{}:{}/stat",
        rustix::fs::major(device),
        rustix::fs::minor(device)
    );
    let text = std::fs::read_to_string(&path)
        .with_context(|| format!("cannot read {path}: --dir must be on a block device"))?;
    // Sum the first and fifth fields; see Documentation/block/stat.rst in the kernel sources.
    text.split_whitespace()
        .step_by(4)
        .take(2)
        .map(|field| Ok(field.parse::<u64>()?))
        .sum()
}
