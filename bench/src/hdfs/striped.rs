//! Compares striped files: writing, reading, reading without a data block, and reconstruction.
//!
//! Neither system starts background work in safe mode. The benchmark uses that to keep parity
//! checks and reconstruction out of the other rows, and to time them from a known start.

use super::java::{Java, Program, STRIPED_FILES};
use super::plan::{WARM_UP_ROUNDS, Workload};
use super::results::{Comparison, Measurement, Table};
use super::{SETTLE, System, apache, in_scratch_dir, measure};
use crate::hosted::HostedCluster;
use crate::hosts::{Host, Hosts, finish};
use crate::settings::Settings;
use crate::text_table::TextTable;
use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The value of `--op` that selects this comparison. Each row depends on the ones before it.
pub const OPERATION: &str = "striped";

const ROWS: [&str; 5] = [
    "striped-write",
    "striped-write-checked",
    "striped-read",
    "degraded-read",
    "reconstruction",
];
pub(super) const DATANODES: [Host; 6] = [Host(1), Host(2), Host(3), Host(5), Host(6), Host(7)];
const GROUPS: usize = 6;
const BLOCK_BYTES: u64 = 32 << 20;
const GROUP_BYTES: u64 = 3 * BLOCK_BYTES;
const GIB: u64 = 1 << 30;

/// `namenode.parity_check_delay`. It must exceed the time that writing all the files takes.
const CHECK_DELAY: Duration = Duration::from_secs(12);
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Both systems hand out work four times a second, declare a DataNode dead after eight seconds, and
/// may rebuild all the groups at once, without a bandwidth limit.
const HADAL_SETTINGS: [(&str, &str); 5] = [
    ("HADAL_DATANODE__HEARTBEAT_INTERVAL", "250ms"),
    ("HADAL_NAMENODE__REPLICATION_INTERVAL", "250ms"),
    ("HADAL_NAMENODE__DEAD_INTERVAL", "8s"),
    ("HADAL_NAMENODE__MAX_TRANSFERS", "32"),
    ("HADAL_DATANODE__BACKGROUND_SHARE", "100"),
];
const HDFS_SETTINGS: [(&str, &str); 5] = [
    ("dfs.heartbeat.interval", "250ms"),
    ("dfs.namenode.redundancy.interval.seconds", "250ms"),
    ("dfs.namenode.heartbeat.recheck-interval", "4000"),
    ("dfs.namenode.replication.max-streams", "32"),
    ("dfs.namenode.replication.max-streams-hard-limit", "64"),
];

/// One system and its client.
struct Contender {
    program: Program,
    system: System,
}

impl Contender {
    /// Runs a step of `StripedFiles.java`.
    fn step(&mut self, operation: &'static str) -> Result<f64> {
        let workload = Workload::new(operation, operation, 1, GROUPS, GROUP_BYTES);
        self.program.run(&workload)
    }

    /// Measures `work`, which processes `bytes` bytes, and scales the costs to one GiB. Placement
    /// is random, so the two systems do not lose the same number of blocks.
    fn per_gib(
        &mut self,
        bytes: f64,
        work: impl FnOnce(&mut Self) -> Result<f64>,
    ) -> Result<Measurement> {
        let (pids, dir) = (self.system.pids(), self.system.dir.clone());
        crate::device::wait_until_idle(&dir)?;
        let (run, scale) = (measure(&pids, &dir, || work(self))?, GIB as f64 / bytes);
        Ok(Measurement {
            seconds: run.seconds * scale,
            cpu_seconds: run.cpu_seconds * scale,
            disk_requests: (run.disk_requests as f64 * scale) as u64,
            ..run
        })
    }

    /// Pauses a DataNode. Killing it would leave HDFS with a cold JVM in the next round.
    fn pause_victim(&mut self) -> Result<Pid> {
        let host = Host(self.step("choose-victim")? as u8);
        // Both systems start their DataNodes last.
        let mut datanodes = DATANODES.iter().rev().zip(self.system.servers.iter().rev());
        let (_, process) = datanodes
            .find(|(it, _)| **it == host)
            .with_context(|| format!("there is no DataNode at {}", host.ip()))?;
        let pid = Pid::from_child(&process.0);
        kill_process(pid, Signal::STOP)?;
        Ok(pid)
    }
}

/// Runs the comparison.
///
/// # Errors
/// Fails if ISA-L is not installed, and for the same reasons as [`super::run`].
pub fn run(settings: &Settings) -> Result<TextTable> {
    let java = Java::new()?;
    let mut table = in_scratch_dir(settings, |dir| run_in(dir, &java, settings.runs))?.to_text();
    table.notes.push(explanation());
    Ok(table)
}

fn run_in(dir: &Path, java: &Java, rounds: usize) -> Result<Table> {
    let hosts = Hosts::with_datanodes(1500, &DATANODES)?;
    ensure!(
        java.check_native(&STRIPED_FILES, &hosts)?
            .contains("ISA-L:   true"),
        "Hadoop cannot load ISA-L, and would use its much slower Java coder: install libisal2"
    );
    let (hadal_dir, delay) = (dir.join("hadal"), format!("{}s", CHECK_DELAY.as_secs()));
    let mut overrides: Vec<(&str, &str)> = HADAL_SETTINGS.to_vec();
    overrides.push(("HADAL_NAMENODE__PARITY_CHECK_DELAY", delay.as_str()));
    let mut cluster = HostedCluster::start_with(&hosts, harness::hadal(), &hadal_dir, &overrides)?;
    let mut report = cluster.hadal(Host::CLIENT);
    report.args(["dfsadmin", "-report"]);
    let connect = |system: System| -> Result<Contender> {
        let program = java.start(&STRIPED_FILES, &hosts, Host::CLIENT, &system)?;
        Ok(Contender { program, system })
    };
    let mut both = [
        connect(System::of_hadal(&mut cluster, &hadal_dir)?)?,
        connect(apache::start(apache::Apache::configure(
            &hosts,
            java,
            &dir.join("hdfs"),
            &HDFS_SETTINGS,
        )?)?)?,
    ];
    let mut rows = ROWS.map(|name| Comparison::for_workload(&Workload::new(name, name, 1, 1, GIB)));
    for round in 0..WARM_UP_ROUNDS + rounds {
        let runs = run_round(&mut both, round, &mut report)?;
        if round >= WARM_UP_ROUNDS {
            for (row, [hadal, hdfs]) in rows.iter_mut().zip(runs) {
                row.hadal.push(hadal);
                row.hdfs.push(hdfs);
            }
        }
    }
    Ok(Table {
        title: "RS-3-2 on six DataNodes, costs per GiB, MTU 1500, HDFS with ISA-L and without encryption".into(),
        rows: rows.into(),
    })
}

/// Does `work` on Hadal and on HDFS, and returns the results in that order. The systems take turns
/// going first.
fn on_each<T>(
    [hadal, hdfs]: &mut [Contender; 2],
    round: usize,
    work: impl Fn(&mut Contender) -> Result<T>,
) -> Result<[T; 2]> {
    if round.is_multiple_of(2) {
        return Ok([work(hadal)?, work(hdfs)?]);
    }
    let of_hdfs = work(hdfs)?;
    Ok([work(hadal)?, of_hdfs])
}

/// Returns a pair of measurements for each of the [`ROWS`].
fn run_round(
    both: &mut [Contender; 2],
    round: usize,
    report: &mut Command,
) -> Result<[[Measurement; 2]; 5]> {
    let all_bytes = GROUPS as f64 * GROUP_BYTES as f64;
    let [(hadal_write, written_at), (hdfs_write, _)] = on_each(both, round, |it| {
        let run = it.per_gib(all_bytes, |it| it.step("write"))?;
        it.step("await-whole")?;
        it.step("enter-safe-mode")?;
        Ok((run, Instant::now()))
    })?;
    let read = on_each(both, round, |it| {
        it.per_gib(all_bytes, |it| it.step("read"))
    })?;

    std::thread::sleep(CHECK_DELAY.saturating_sub(written_at.elapsed()));
    if unverified_groups(report)? < GROUPS && round >= WARM_UP_ROUNDS {
        eprintln!(
            "hadal-bench: writing took over {CHECK_DELAY:?}, so striped-write includes some parity checks"
        );
    }
    let check = both[0].per_gib(all_bytes, |hadal| check_parity(hadal, report))?;
    both[0].step("enter-safe-mode")?;
    let checked_write = Measurement {
        seconds: hadal_write.seconds + check.seconds,
        cpu_seconds: hadal_write.cpu_seconds + check.cpu_seconds,
        disk_requests: hadal_write.disk_requests + check.disk_requests,
        ..hadal_write
    };

    let victims = on_each(both, round, Contender::pause_victim)?;
    on_each(both, round, |it| it.step("await-loss"))?;
    let degraded_read = on_each(both, round, |it| {
        let bytes = it.step("count-degraded")? * GROUP_BYTES as f64;
        it.per_gib(bytes, |it| it.step("read-degraded"))
    })?;
    let reconstruction = on_each(both, round, |it| {
        let bytes = it.step("count-damaged")? * BLOCK_BYTES as f64;
        it.per_gib(bytes, |it| {
            Ok(it.step("leave-safe-mode")? + it.step("await-whole")?)
        })
    })?;

    on_each(both, round, |it| it.step("clean"))?;
    for pid in victims {
        kill_process(pid, Signal::CONT)?;
    }
    on_each(both, round, |it| it.step("await-datanodes"))?;
    std::thread::sleep(SETTLE);
    Ok([
        [hadal_write, hdfs_write],
        [checked_write, hdfs_write],
        read,
        degraded_read,
        reconstruction,
    ])
}

/// Lets Hadal run the parity checks that are due, and returns their duration in seconds.
fn check_parity(hadal: &mut Contender, report: &mut Command) -> Result<f64> {
    let start = Instant::now();
    hadal.step("leave-safe-mode")?;
    while unverified_groups(report)? > 0 {
        ensure!(
            start.elapsed() < CHECK_TIMEOUT,
            "timed out waiting for the parity checks"
        );
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(start.elapsed().as_secs_f64())
}

fn unverified_groups(report: &mut Command) -> Result<usize> {
    let text = finish(report)?;
    let count = text
        .lines()
        .find_map(|line| {
            line.trim()
                .strip_prefix("Block groups with unverified parity: ")
        })
        .context("`hadal dfsadmin -report' does not count unverified groups")?;
    Ok(count.parse()?)
}

fn explanation() -> String {
    format!(
        "Each pair of figures shows Hadal's median, then HDFS's. **Ratios above 1 mean that Hadal is better.** One operation is one GiB.
Hadoop's Java client works on {GROUPS} full groups with blocks of {} MiB, one after another. The client and HDFS's DataNodes use ISA-L.

* `striped-write-checked` adds the time and CPU of Hadal's background parity check to `striped-write`. HDFS has no such check, so its figures are unchanged.
* `degraded-read` reads only the groups that have lost a data block. The client does the decoding.
* `reconstruction` counts rebuilt bytes, and starts after the DataNode has been declared dead. Both systems hand out work every 250 ms, and may rebuild all
  the groups at once without a bandwidth limit. Hadal encrypts the transfers and verifies the result. HDFS does neither, which is its default.",
        BLOCK_BYTES >> 20
    )
}
