//! `edits`: sends records through the NameNode's journal keeper to three JournalNode processes that
//! share one device.

use crate::disk;
use crate::report::{BenchmarkResult, Better, Row, Run, callers_label, show};
use crate::scratch_journal::{Hosts, JOURNALNODES, ScratchJournal};
use crate::settings::{Settings, values_or_default};
use crate::stats::Latencies;
use anyhow::{Context, Error, Result, ensure};
use bytes::Bytes;
use hadal_config::Config;
use hadal_env::Env;
use hadal_namenode::StandaloneJournal;
use hadal_shard::{ShardHandle, ShardOptions, run_on_this_thread};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The number of callers. Each has one record in flight.
const CALLERS: [usize; 4] = [1, 64, 1024, 4096];
/// The size of a record in bytes, excluding its framing.
pub(crate) const RECORD_BYTES: usize = 200;
pub(crate) const FRAMING_BYTES: usize = 24;

/// Runs the benchmark.
///
/// # Errors
/// Fails if the JournalNodes do not start or the quorum is lost.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let callers = values_or_default(&settings.threads, &CALLERS);
    ensure!(
        !callers.contains(&0),
        "--threads 0: at least one caller is needed"
    );
    let nodes = ScratchJournal::start(settings, &Hosts::default())?;
    let (mut rows, batches) = measure(&nodes, callers, settings)?;
    drop(nodes);
    rows.push(disk::append_limit(settings)?);
    Ok(BenchmarkResult {
        name: "edits".into(),
        notes: vec![
            crate::cluster::datagrams(settings.datagram_bytes().unwrap_or(0)),
            format!(
                "{RECORD_BYTES}-byte records (plus {FRAMING_BYTES} bytes of framing each) passed directly to the NameNode's journal keeper, {JOURNALNODES} JournalNodes on one device; includes framing and digests"
            ),
            format!(
                "each caller submits its next record once the previous one is durable on a majority; at most {} batches in flight",
                batches_in_flight()
            ),
            batches,
        ],
        rows,
    })
}

fn batches_in_flight() -> usize {
    Config::default().namenode.batches_in_flight
}

/// Formats the journal. Returns a row for each number of callers, and a note on the batch sizes.
pub(crate) fn measure(
    nodes: &ScratchJournal,
    callers: &[usize],
    settings: &Settings,
) -> Result<(Vec<Row>, String)> {
    let writer = |shard: ShardHandle| async move { rows(&shard, nodes, callers, settings).await };
    run_on_this_thread(ShardOptions::new("bench-writer"), writer)?.with_context(|| nodes.logs())
}

async fn rows(
    shard: &ShardHandle,
    nodes: &ScratchJournal,
    callers: &[usize],
    settings: &Settings,
) -> Result<(Vec<Row>, String)> {
    let net = nodes.writer_endpoint().await?;
    let mut journal = StandaloneJournal::start(shard.env(net), nodes.peers(), batches_in_flight())
        .await
        .map_err(Error::msg)?;
    let (mut rows, mut batches) = (Vec::new(), Vec::new());
    for callers in callers {
        let mut runs = Vec::new();
        let mut per_batch = 0.0;
        for round in 0..=settings.runs {
            let cpu = nodes.cpu_seconds()?;
            let batches_before = journal.batches();
            let load = load(&mut journal, *callers, settings.time).await?;
            let records = load.latencies.count() as f64;
            if round > 0 {
                runs.push(Run {
                    value: records / load.elapsed.as_secs_f64(),
                    cpu: cpu
                        .zip(nodes.cpu_seconds()?)
                        .map(|(before, after)| (after - before) / records * 1e6),
                    latencies: Some(load.latencies),
                });
            }
            journal.roll_and_purge().await.map_err(Error::msg)?;
            per_batch = records / (journal.batches() - batches_before) as f64;
        }
        batches.push(format!("{per_batch:.0} with {}", callers_label(*callers)));
        let row = Row::new(
            "edits to the quorum",
            callers_label(*callers),
            ("txn/s", Better::Higher),
            "1 M txn",
            &runs,
        )?;
        show(&row);
        rows.push(row);
    }
    Ok((rows, format!("records per batch: {}", batches.join(", "))))
}

struct Load {
    latencies: Latencies,
    elapsed: Duration,
}

/// Keeps one record per caller in flight until `time` has elapsed.
async fn load(
    journal: &mut StandaloneJournal<impl Env>,
    callers: usize,
    time: Duration,
) -> Result<Load> {
    let records = |count: usize| vec![Bytes::from_static(&[0x5A; RECORD_BYTES]); count];
    let start = Instant::now();
    // When each record in flight was submitted, starting at txid `oldest`.
    let mut in_flight: VecDeque<Instant> = vec![start; callers].into();
    let mut oldest = journal.append(records(callers));
    let mut latencies = Latencies::default();
    while !in_flight.is_empty() {
        let end = journal.committed().await.map_err(Error::msg)?.next();
        let count = usize::try_from(end.0 - oldest.0)?;
        oldest = end;
        let now = Instant::now();
        for submitted in in_flight.drain(..count) {
            latencies.record(now - submitted);
        }
        if now - start < time {
            journal.append(records(count));
            in_flight.resize(callers, now);
        }
    }
    Ok(Load {
        latencies,
        elapsed: start.elapsed(),
    })
}
