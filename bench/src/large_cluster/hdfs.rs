//! `large-cluster --hdfs`: the cold start, the failovers and the loss of a rack on Apache HDFS.
//! `bench/hdfs/Fleet.java` plays the DataNodes.
//!
//! The racks, the replicas on each disk, the probe and the heartbeats are the same as for Hadal.
//! HDFS gets a fixed heap, more handlers, a service RPC port and parallel image loading. Failure
//! detection and block report leases keep their defaults, and both systems fence by epoch alone.
//!
//! These differences favor HDFS:
//!
//! * It serves only the probe, without the mixed load.
//! * Its namespace has no snapshot, quotas, storage policies or striped groups, and so has 5% fewer
//!   blocks. Its inodes are sorted, unlike in HDFS's own images.
//! * It has no TLS, block tokens or audit log, and logs only warnings.
//! * Its DataNodes share one connection per NameNode, and batch their incremental reports once per
//!   heartbeat.
//! * Its cold start does not include starting the JournalNodes.
//! * After SIGKILL, the ZKFC survives and notices within a second. If the whole host failed, HDFS
//!   would first wait ten seconds for its ZooKeeper session to expire.
//!
//! These favor Hadal:
//!
//! * HDFS's copies always take a second, which is still before the next heartbeat.
//! * HDFS's fake DataNodes encode full reports instead of digests. Its JVMs are young, and compile
//!   and collect on the same cores.
//!
//! These can favor either:
//!
//! * HDFS's dead rack is measured for 18 seconds, and again with raised throttles, because by
//!   default it allows two transfers per DataNode and Hadal two per disk. Hadal's is measured until
//!   everything is repaired, and its longest wait includes the rack's return. Repairs are timed
//!   from the end of the dead interval, which is 20 s for HDFS and 60 s for Hadal.
//! * HDFS's memory and failures cover only these four events. Its resident memory depends on the
//!   heap size, and is not the minimum.

mod daemons;
pub(crate) mod page;

use super::layout::Layout;
use super::probe::{self, Write};
use super::recorder::Recorder;
use crate::environment::Environment;
use crate::hdfs::in_scratch_dir;
use crate::hdfs::java::Program;
use crate::settings::Settings;
use anyhow::{Result, ensure};
use daemons::{Daemons, SUPERUSER, namenode_jvm, tuning};
use page::{Report, Row};
use std::mem::take;
use std::path::Path;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(100);
/// How long the probe runs before and after the planned failover, as it does for Hadal.
const QUIET: Duration = Duration::from_secs(15);
/// HDFS schedules repairs in rounds.
const ROUND: Duration = Duration::from_secs(3);
const MEASURED_ROUNDS: u32 = 6;
/// The defaults are 2, 2 and 4.
const RAISED_THROTTLES: [&str; 3] = [
    "dfs.namenode.replication.work.multiplier.per.iteration=100",
    "dfs.namenode.replication.max-streams=100",
    "dfs.namenode.replication.max-streams-hard-limit=200",
];

/// Measures HDFS, then prints the comparison with Hadal's saved results and saves it under `out`.
///
/// # Errors
/// Fails if Java or Maven is missing, if a daemon exits, or if HDFS does not recover from an event.
pub fn run(settings: &Settings, command: &str, out: &Path) -> Result<()> {
    ensure!(
        settings.operations.is_empty(),
        "--hdfs always runs the same events: omit --op"
    );
    let layout = super::layout_of(settings)?;
    let environment = Environment::read(&settings.dir);
    let notes = vec![
        format!("HDFS's settings: `{}`.", tuning(layout).join("`, `")),
        format!("Raised throttles: `{}`.", RAISED_THROTTLES.join("`, `")),
        format!("The NameNodes' JVM: `{}`.", namenode_jvm(layout)),
    ];
    let report = in_scratch_dir(settings, |dir| {
        eprintln!("Preparing HDFS in {}", dir.display());
        let recorder = Recorder::new();
        let daemons = Daemons::start(settings, layout, dir)?;
        let mut bed = Testbed {
            fleet: daemons.populate()?,
            daemons,
            probe: None,
            recorder,
            report: Report {
                command: command.into(),
                environment,
                layout,
                figures: Vec::new(),
                notes,
            },
        };
        bed.cold_start()?;
        bed.planned_failover()?;
        bed.kill()?;
        bed.dead_rack()?;
        bed.figure(Row::Failures, bed.recorder.outcome.failures as f64);
        bed.figure(Row::Memory, (bed.recorder.memory >> 20) as f64);
        Ok(bed.report)
    })?;
    println!("{}", report.save(out)?);
    Ok(())
}

struct Testbed {
    fleet: Program,
    daemons: Daemons,
    probe: Option<Receiver<Write>>,
    recorder: Recorder,
    report: Report,
}

impl Testbed {
    fn cold_start(&mut self) -> Result<()> {
        let seconds = self.start_namenode(0)?;
        self.figure(Row::ColdStart, seconds);
        self.start_namenode(1)?;
        // The probe warms up the active NameNode's JVM while the standby is still in safe mode.
        self.await_safe_mode(0, str::is_empty)?;
        self.probe = Some(probe::start(self.daemons.rpc_addresses(), SUPERUSER)?);
        self.pause(QUIET)?;
        self.settle()?;
        self.recorder.outcome.wait_ms = 0.0;
        Ok(())
    }

    fn planned_failover(&mut self) -> Result<()> {
        let active = self.active()?;
        self.daemons.fail_over(active)?;
        self.await_successor(active)?;
        self.pause(QUIET)?;
        self.longest_wait(Row::FailoverWait);
        Ok(())
    }

    fn kill(&mut self) -> Result<()> {
        let (active, killed) = (self.active()?, Instant::now());
        self.daemons.kill_namenode(active);
        let wait = self.await_successor(active)? - killed;
        self.figure(Row::FirstWrite, wait.as_secs_f64() * 1e3);
        let seconds = self.start_namenode(active)?;
        self.figure(Row::Restart, seconds);
        self.settle()?;
        self.longest_wait(Row::KillWait);
        Ok(())
    }

    fn dead_rack(&mut self) -> Result<()> {
        let (active, datanodes) = (self.active()?, self.report.layout.datanodes as u64);
        let (commanded, copied) = (self.fleet.ask("commanded")?, self.fleet.ask("copied")?);
        let lost = self.fleet.ask("kill-rack")?;
        let known = self.wait("a dead DataNode", |it| {
            let live = it
                .daemons
                .jmx(active, "FSNamesystemState", "NumLiveDataNodes");
            Ok(live
                .and_then(|it| it.as_u64())
                .is_some_and(|it| it < datanodes)
                .then(Instant::now))
        })?;
        self.wait("the first repair", |it| {
            Ok((it.fleet.ask("commanded")? > commanded).then_some(()))
        })?;
        self.figure(Row::RepairDelay, known.elapsed().as_secs_f64());
        self.repair_rate(Row::RepairRate, copied + lost)?;
        self.longest_wait(Row::RepairWait);
        self.daemons.reconfigure(active, &RAISED_THROTTLES)?;
        self.repair_rate(Row::RaisedRepairRate, copied + lost)?;
        let repaired = self.fleet.ask("copied")? - copied;
        self.report.notes.push(format!("HDFS repaired {repaired} of the rack's {lost} replicas before the run ended, and made {copied} copies before the rack died."));
        Ok(())
    }

    /// Measures for a few rounds, or until there have been `total` copies.
    fn repair_rate(&mut self, row: Row, total: f64) -> Result<()> {
        // Work takes up to a round to be scheduled, and another to reach the DataNodes.
        self.pause(2 * ROUND)?;
        let (before, started) = (self.fleet.ask("copied")?, Instant::now());
        if before < total {
            let after = self.wait("the repairs", |it| {
                let copied = it.fleet.ask("copied")?;
                Ok(
                    (copied >= total || started.elapsed() >= MEASURED_ROUNDS * ROUND)
                        .then_some(copied),
                )
            })?;
            self.figure(row, (after - before) / started.elapsed().as_secs_f64());
        }
        Ok(())
    }

    /// Starts a NameNode, and returns the seconds until its safe mode extension begins.
    fn start_namenode(&mut self, namenode: usize) -> Result<f64> {
        let started = Instant::now();
        self.daemons.start_namenode(namenode)?;
        let total = format!("total blocks {}.", self.report.layout.replicated());
        self.await_safe_mode(namenode, |it| {
            it.contains("has reached the threshold") && it.contains(&total)
        })?;
        Ok(started.elapsed().as_secs_f64())
    }

    /// Waits for a safe mode status, which is empty once safe mode has ended.
    fn await_safe_mode(&mut self, namenode: usize, check: impl Fn(&str) -> bool) -> Result<()> {
        self.wait("progress in safe mode", |it| {
            let status = it.daemons.jmx(namenode, "NameNodeInfo", "Safemode");
            Ok(status
                .filter(|it| it.as_str().is_some_and(&check))
                .map(drop))
        })
    }

    fn settle(&mut self) -> Result<()> {
        self.await_safe_mode(0, str::is_empty)?;
        self.await_safe_mode(1, str::is_empty)?;
        self.wait("the block reports", |it| {
            Ok((it.fleet.ask("unreported")? == 0.0).then_some(()))
        })
    }

    fn active(&mut self) -> Result<usize> {
        Ok(self.wait("a write", |it| Ok(it.recorder.serving))?.0)
    }

    /// Returns when the probe first wrote to the other NameNode.
    fn await_successor(&mut self, of: usize) -> Result<Instant> {
        let (_, since) = self.wait("the failover", |it| {
            Ok(it.recorder.serving.filter(|(serving, _)| *serving != of))
        })?;
        Ok(since)
    }

    fn pause(&mut self, time: Duration) -> Result<()> {
        let end = Instant::now() + time;
        self.wait("a pause", |_| Ok((Instant::now() >= end).then_some(())))
    }

    /// Polls until `check` returns a value, and records the probe and the memory meanwhile.
    fn wait<T>(&mut self, what: &str, check: impl Fn(&mut Self) -> Result<Option<T>>) -> Result<T> {
        let Layout { blocks, .. } = self.report.layout;
        let deadline =
            Instant::now() + harness::WAIT_LIMIT + Duration::from_micros(60 * blocks as u64);
        loop {
            self.recorder.memory = self.recorder.memory.max(self.daemons.check()?);
            for write in self.probe.iter().flat_map(Receiver::try_iter) {
                self.recorder.record_probe(write);
            }
            if let Some(value) = check(self)? {
                return Ok(value);
            }
            ensure!(Instant::now() < deadline, "timed out waiting for {what}");
            std::thread::sleep(POLL);
        }
    }

    fn longest_wait(&mut self, row: Row) {
        let wait_ms = take(&mut self.recorder.outcome.wait_ms);
        self.figure(row, wait_ms);
    }

    fn figure(&mut self, row: Row, value: f64) {
        let seconds = self.recorder.started.elapsed().as_secs();
        eprintln!(
            "{:3}:{:02} {}: {}",
            seconds / 60,
            seconds % 60,
            row.title(),
            row.format(value)
        );
        self.report.figures.push((row, value));
    }
}
