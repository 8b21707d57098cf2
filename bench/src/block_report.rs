//! `block-report`: runs the block manager in process, with fake DataNodes that send realistic
//! reports.

use crate::cpu::own_cpu_seconds;
use crate::fake_datanode::{FakeDatanode, Traffic, namespace};
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::{Settings, values_or_default};
use crate::stats::Latencies;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hadal_blocks::{BlockConfig, BlockManager};
use hadal_proto::datanode::{Request, Response};
use hadal_proto::decode;
use hadal_types::{Block, BlockId, FormatVersion, GenerationStamp, HaState, InodeId, Tick, TxId};
use std::time::{Duration, Instant};

/// Blocks per storage.
const BLOCKS: [usize; 2] = [100_000, 1_000_000];
/// The number of DataNodes. Each has one storage, which holds a replica of every block.
const DATANODES: usize = 3;
/// The number of repeat full reports that each DataNode sends per run, not counting the initial
/// report.
const REPORTS: usize = 2;
/// The number of replicas that each DataNode silently drops. Dropping them makes its next digest
/// report differ from the NameNode's state.
const CHANGES: u64 = 10;
/// How long the benchmark sends unmeasured digest reports after the full reports. See
/// `Harness::settle`.
const SETTLE_TIME: Duration = Duration::from_millis(100);
const FIRST_BLOCK: u64 = 1 << 30;
const STAMP: u64 = 1001;
const BLOCK_BYTES: u64 = 128 << 20;

/// Runs the benchmark.
///
/// # Errors
/// Fails if the block manager rejects a report or does not account for every reported replica.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let sizes = values_or_default(&settings.blocks, &BLOCKS);
    let datanodes = settings.datanodes.unwrap_or(DATANODES);
    let reports = settings.reports.unwrap_or(REPORTS);
    ensure!(
        datanodes > 0 && reports > 0 && !sizes.contains(&0),
        "-datanodes, -reports and -blocks must be at least 1"
    );
    let mut rows = Vec::new();
    let mut sent = Vec::new();
    for blocks in sizes {
        let stored: Vec<Block> = (0..*blocks as u64).map(block).collect();
        let prototype = FakeDatanode::new(0, &namespace(), stored.clone());
        let originals: Vec<FakeDatanode> = (0..datanodes)
            .map(|number| prototype.twin(number))
            .collect();
        let mut fakes = originals.clone();
        let bytes: usize = fakes[0].encoded_report().iter().map(Bytes::len).sum();
        sent.push(format!("{bytes} for {blocks} blocks"));
        let mut all: [Vec<Run>; 2] = Default::default();
        let mut digests: [Vec<DigestCost>; 3] = Default::default();
        for round in 0..=settings.runs {
            let mut harness = Harness::new(&stored, &fakes)?;
            let first = harness.digest(&mut fakes[..1])?;
            let mut harness = Harness::new(&stored, &fakes)?;
            let fresh = harness.reports(&mut fakes, 1)?;
            let unchanged = harness.reports(&mut fakes, reports)?;
            harness.check(&stored)?;
            harness.settle(&mut fakes)?;
            let same = harness.digest(&mut fakes)?;
            let step = (*blocks as u64 / CHANGES).max(1);
            for fake in &mut fakes {
                fake.lose(|block| (block.id.0 - FIRST_BLOCK).is_multiple_of(step));
            }
            let changed = harness.digest(&mut fakes)?;
            let lost = (0..*blocks as u64).step_by(step as usize);
            for number in lost {
                let live = harness.manager.stored(block(number).id).map(|it| it.live);
                ensure!(
                    live == Some(0),
                    "block {number} should be lost, but its live replica count is {live:?}"
                );
            }
            fakes.clone_from(&originals);
            if round > 0 {
                all[0].push(fresh);
                all[1].push(unchanged);
                for (runs, run) in digests.iter_mut().zip([first, same, changed]) {
                    runs.push(run);
                }
            }
        }
        let load = format!("{blocks} blocks, {datanodes} DataNodes");
        let rate = ("replicas/s", Better::Higher);
        let figures = ["full report, first", "full report, nothing changed"];
        for (figure, runs) in figures.into_iter().zip(&all) {
            rows.push(Row::new(figure, load.clone(), rate, "1 M replicas", runs)?);
        }
        let figures = [
            "digest report, first".to_owned(),
            "digest report, nothing changed".to_owned(),
            format!("digest report, {CHANGES} replicas lost"),
        ];
        for (figure, runs) in figures.into_iter().zip(&digests) {
            rows.extend(digest_rows(&figure, &load, runs)?);
        }
    }
    Ok(BenchmarkResult {
        name: "block-report".into(),
        notes: vec![
            "in process, on one core, including decoding but not the network; latency is for one storage's entire report".into(),
            format!("bytes sent per full report: {}", sent.join(", ")),
            "digest reports: median across storages; bytes include all requests and responses. A storage's first digest report falls back to a full report. Unchanged reports are measured after the allocator has released the memory used by the preceding full reports, so that they are not charged for it".into(),
        ],
        rows,
    })
}

/// The cost of sending digest reports for a set of storages.
struct DigestCost {
    latencies: Latencies,
    traffic: Traffic,
    storages: usize,
    cpu: f64,
}

fn digest_rows(figure: &str, load: &str, runs: &[DigestCost]) -> Result<[Row; 2]> {
    let times = runs.iter().map(|run| Run {
        value: run.latencies.at_us(0.5) / 1e3,
        latencies: Some(run.latencies.clone()),
        cpu: Some(run.cpu / run.storages as f64),
    });
    let bytes = runs
        .iter()
        .map(|run| Run::new(run.traffic.bytes() as f64 / run.storages as f64));
    Ok([
        Row::new(
            figure,
            load,
            ("ms/storage", Better::Lower),
            "storage",
            &times.collect::<Vec<_>>(),
        )?,
        Row::new(
            format!("{figure}: bytes"),
            load,
            ("B/storage", Better::Lower),
            "",
            &bytes.collect::<Vec<_>>(),
        )?,
    ])
}

fn block(number: u64) -> Block {
    Block {
        id: BlockId(FIRST_BLOCK + number),
        generation_stamp: GenerationStamp(STAMP),
        length: BLOCK_BYTES,
    }
}

/// A standby's block manager, with the image loaded and the DataNodes registered.
struct Harness {
    manager: BlockManager,
    datanodes: usize,
}

impl Harness {
    const NOW: Tick = Tick::from_ms(1_000_000);

    fn new(blocks: &[Block], datanodes: &[FakeDatanode]) -> Result<Self> {
        let mut manager = BlockManager::new(BlockConfig::default(), namespace(), 42);
        let replication = u16::try_from(datanodes.len())?;
        manager.reserve(blocks.len() as u64);
        for block in blocks {
            let inode = InodeId(block.id.0 - FIRST_BLOCK + 20_000);
            manager.load(*block, inode, replication, false);
        }
        let next = BlockId(FIRST_BLOCK + blocks.len() as u64);
        manager.applied(TxId(1), next, GenerationStamp(STAMP));
        manager.become_standby(Self::NOW, HaState::Standby);
        manager.start(Self::NOW);
        let mut harness = Self {
            manager,
            datanodes: datanodes.len(),
        };
        for datanode in datanodes {
            harness.send(&datanode.name(), datanode.registration(&namespace()))?;
        }
        Ok(harness)
    }

    fn send(&mut self, datanode: &str, request: Request) -> Result<Response> {
        let origin = ([10, 0, 0, 1], 9866).into();
        let response = self
            .manager
            .handle_request(Self::NOW, datanode, origin, request, TxId(1));
        response.with_context(|| format!("request from {datanode} failed"))
    }

    /// Checks that the block manager knows every replica. If it does not, the benchmark measured
    /// less work than it claims.
    fn check(&self, blocks: &[Block]) -> Result<()> {
        for block in blocks {
            let live = self
                .manager
                .stored(block.id)
                .map_or(0, |stored| usize::from(stored.live));
            ensure!(
                live == self.datanodes,
                "{} has {live} of {} replicas after all reports",
                block.id,
                self.datanodes
            );
        }
        Ok(())
    }

    /// Sends `times` full reports from each DataNode.
    fn reports(&mut self, datanodes: &mut [FakeDatanode], times: usize) -> Result<Run> {
        let calls: Vec<Vec<(String, Vec<Bytes>)>> = (0..times)
            .map(|_| {
                let all = datanodes.iter_mut();
                all.map(|datanode| (datanode.name(), datanode.encoded_report()))
                    .collect()
            })
            .collect();
        let mut latencies = Latencies::default();
        let (cpu, start) = (own_cpu_seconds()?, Instant::now());
        for calls in calls {
            for (datanode, parts) in calls {
                let started = Instant::now();
                for part in parts {
                    self.send(&datanode, decode(part, FormatVersion::CURRENT)?)?;
                }
                latencies.record(started.elapsed());
                while self.manager.poll_event().is_some() {}
            }
        }
        let seconds = start.elapsed().as_secs_f64();
        let replicas_per_round: usize = datanodes.iter().map(FakeDatanode::replicas).sum();
        let replicas = (times * replicas_per_round) as f64;
        Ok(Run {
            value: replicas / seconds,
            cpu: Some((own_cpu_seconds()? - cpu) / replicas * 1e6),
            latencies: Some(latencies),
        })
    }

    /// Sends unmeasured digest reports until the allocator has released the memory used by the full
    /// reports. The allocator defers the release until a later allocation. If that happened during
    /// a measurement, it would skew the result: we have seen the release take ten times as long as
    /// a digest report.
    fn settle(&mut self, datanodes: &mut [FakeDatanode]) -> Result<()> {
        let started = Instant::now();
        while started.elapsed() < SETTLE_TIME {
            std::thread::sleep(SETTLE_TIME / 10);
            self.digest(datanodes)?;
        }
        Ok(())
    }

    /// Sends a digest report from each DataNode.
    fn digest(&mut self, datanodes: &mut [FakeDatanode]) -> Result<DigestCost> {
        let (mut latencies, mut traffic) = (Latencies::default(), Traffic::default());
        let cpu = own_cpu_seconds()?;
        for datanode in &mut *datanodes {
            let name = datanode.name();
            let started = Instant::now();
            traffic.add(
                datanode.digest_report(|bytes| {
                    self.send(&name, decode(bytes, FormatVersion::CURRENT)?)
                })?,
            );
            latencies.record(started.elapsed());
            while self.manager.poll_event().is_some() {}
        }
        Ok(DigestCost {
            latencies,
            traffic,
            storages: datanodes.len(),
            cpu: own_cpu_seconds()? - cpu,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Covers first and repeated reports from several DataNodes.
    #[test]
    fn all_reported_replicas_are_counted() {
        let settings = Settings {
            blocks: vec![1000],
            datanodes: Some(5),
            reports: Some(4),
            ..Settings::new(std::env::temp_dir())
        };
        let result = run(&settings).unwrap();
        let samples: Vec<u64> = result
            .rows
            .iter()
            .filter_map(|row| Some(row.latency.as_ref()?.samples))
            .collect();
        // In each measured run, every DataNode sends one initial and four repeated full reports.
        // Only one DataNode sends the initial digest report, but all five send the other two digest
        // reports.
        assert_eq!(samples, [3 * 5, 3 * 5 * 4, 3, 3 * 5, 3 * 5]);
        let median = |figure: &str| {
            let row = result.rows.iter().find(|row| row.figure == figure);
            row.unwrap().median
        };
        assert!(median("digest report, nothing changed: bytes") < 300.0);
        assert!(median("digest report, 10 replicas lost: bytes") > 1_000.0);
        assert!(median("digest report, first: bytes") > 24_000.0);
    }

    #[test]
    fn check_detects_unreported_block() {
        let stored: Vec<Block> = (0..100).map(block).collect();
        let mut fakes = vec![FakeDatanode::new(0, &namespace(), stored.clone())];
        let mut harness = Harness::new(&stored, &fakes).unwrap();
        assert!(harness.check(&stored).is_err());
        harness.reports(&mut fakes, 1).unwrap();
        harness.check(&stored).unwrap();
        assert!(harness.check(&[block(u64::from(u32::MAX))]).is_err());
    }
}
