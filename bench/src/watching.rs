//! `watching`: the overhead that metrics and the audit log add to client calls.

use crate::image::{self, WALL_MS};
use crate::namespace;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use anyhow::{Context, Result, ensure};
use hadal_config::config::{Audit, OnFull};
use hadal_env::Clock;
use hadal_launcher::AuditLines;
use hadal_namenode::{AuditLog, CallLog, CallNotes, CallTimes, ClientPeer};
use hadal_namesystem::Namesystem;
use hadal_proto::client::{ClientCall, Reply, Request, Response};
use hadal_shard::ShardClock;
use hadal_types::{CallId, ClientId, Principal, Role, TxId};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// The number of callers in the run that provides the baseline cost of a call.
const CALLERS: usize = 64;
/// Calls per batch written by the audit log's writer. This corresponds to 100,000 calls per second.
const CALLS: usize = 1_000;
/// Batches per run.
const BATCHES: u32 = 300;
/// The NameNode's default threshold for slow calls.
const SLOW_CALL_MS: u64 = 1_000;
/// Builds the request for a path.
type Operation = fn(String) -> Request;
/// Each operation's name, which matches its row in `namespace`, and the function that builds its
/// request.
const OPERATIONS: [(&str, Operation); 2] = [
    ("fileStatus", |path| Request::GetFileInfo { path }),
    ("mkdirs", |path| Request::Mkdirs {
        path,
        permission: 0o755,
        create_parent: true,
    }),
];

/// CPU time per call, in nanoseconds.
struct Cost {
    metrics: f64,
    /// Audit log work on the NameNode threads that handle the call.
    audit: f64,
    /// Audit log work on the log's own thread.
    writer: f64,
}

/// A metric's name, its unit, and a function that computes it from the cost and the call's total
/// nanoseconds.
type Figure = (&'static str, &'static str, fn(&Cost, f64) -> f64);

const FIGURES: [Figure; 5] = [
    ("metrics", "ns", |cost, _| cost.metrics),
    ("audit log, handler threads", "ns", |cost, _| cost.audit),
    ("audit log, writer thread", "ns", |cost, _| cost.writer),
    ("metrics (goal: at most 3)", "% of a call", |cost, call| {
        cost.metrics / call * 100.0
    }),
    (
        "audit log (goal: at most 10)",
        "% of a call",
        |cost, call| (cost.audit + cost.writer) / call * 100.0,
    ),
];

/// Runs the benchmark.
///
/// # Errors
/// Returns an error if the cluster does not start, a call fails, or the audit log cannot be
/// written.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    // Measure the baseline here and now, because the speed of shared machines varies from day to
    // day.
    let operations = OPERATIONS.iter().map(|(name, _)| (*name).to_owned());
    let calls = namespace::run(&Settings {
        threads: vec![CALLERS],
        operations: operations.collect(),
        ..settings.clone()
    })?;
    compare(settings, BATCHES, &calls)
}

fn compare(settings: &Settings, batches: u32, calls: &BenchmarkResult) -> Result<BenchmarkResult> {
    let namesystem = image::build(CALLS);
    let mut rows = Vec::new();
    let mut times = Vec::new();
    for (operation, request) in OPERATIONS {
        let call = call_ns(calls, operation)?;
        times.push(format!("{operation} {:.1} us", call / 1e3));
        let mut costs = Vec::new();
        for round in 0..=settings.runs {
            let cost = measure(batches, request, &namesystem, &settings.dir)?;
            if round > 0 {
                costs.push(cost);
            }
        }
        for (figure, unit, value) in FIGURES {
            let runs = costs.iter().map(|cost| Run {
                value: value(cost, call),
                ..Run::default()
            });
            let runs: Vec<Run> = runs.collect();
            let unit = (unit, Better::Lower);
            rows.push(Row::new(figure, operation, unit, "", &runs)?);
        }
    }
    Ok(BenchmarkResult {
        name: "watching".into(),
        notes: vec![
            format!(
                "cost of a call: CPU time of all processes with {CALLERS} callers, measured beforehand ({})",
                times.join(", ")
            ),
            "in process, one thread at a time. Metrics are the call latency histograms. All other logging work on the handler threads, including the notes for slow calls, is counted as audit log".into(),
            "not included: waking the audit log writer, which happens at most 100 times per second".into(),
        ],
        rows,
    })
}

/// Returns the CPU time per call in nanoseconds, summed over all processes.
fn call_ns(calls: &BenchmarkResult, operation: &str) -> Result<f64> {
    let callers = format!("{CALLERS} callers");
    let mut rows = calls.rows.iter();
    let row = rows.find(|row| row.figure == operation && row.load.starts_with(&callers));
    let cpu = row.and_then(|row| row.cpu.as_ref());
    let cpu = cpu.with_context(|| format!("no CPU time was recorded for {operation}"))?;
    // The row gives seconds per 1000 operations.
    Ok(cpu.seconds * 1e6)
}

/// Runs calls through all of the NameNode's instrumentation. The audit log is written to a
/// temporary directory under `dir`.
fn measure(
    batches: u32,
    request: fn(String) -> Request,
    namesystem: &Namesystem,
    dir: &Path,
) -> Result<Cost> {
    let calls: Vec<ClientCall> = (0..CALLS)
        .map(|number| ClientCall {
            client: ClientId(1),
            call: CallId(number as u64),
            seen: TxId(0),
            from_standby: false,
            proxied: None,
            // Use the newest file. When the audit log looks up the owner after `mkdirs` or
            // `create`, that call's inode is the newest one.
            request: request(image::path_of(CALLS - 1)),
            trace: None,
        })
        .collect();
    let outcome = Ok(Reply {
        txid: TxId(1),
        response: Response::Flag { value: true },
    });
    let (clock, address) = (ShardClock::new(), IpAddr::V4(Ipv4Addr::LOCALHOST));
    let user = Principal {
        role: Role::Client,
        name: "somebody".into(),
    };
    let peer = ClientPeer::new(user, address);

    let dir = tempfile::tempdir_in(dir)?;
    let settings = Audit {
        dir: dir.path().to_owned(),
        ..Audit::default()
    };
    // Size the log to one batch, so that it is full and the writer does not wait for more entries.
    let audit = AuditLog::new(CALLS, OnFull::Wait);
    let mut lines = AuditLines::new(audit.clone(), &settings, "nn1");
    let log = CallLog::new(SLOW_CALL_MS, Some(audit.clone()));
    let (mut handling, mut writing) = (Duration::ZERO, Duration::ZERO);
    for _ in 0..batches {
        // The namespace reads the clock anyway, so this is not counted.
        let evaluated = clock.now();
        let audited = Some((namesystem, namesystem.newest_inode()));
        let began = Instant::now();
        for call in &calls {
            let mut notes = CallNotes::new(&clock, &peer, call)?;
            notes.note_evaluated(evaluated, clock.now(), WALL_MS, audited);
            log.answered(&clock, &mut notes, &outcome);
        }
        handling += began.elapsed();
        // Write on another thread, as a NameNode does, so that the writer reads text that is still
        // in another core's cache.
        writing += thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let began = Instant::now();
                lines.write_next();
                began.elapsed()
            });
            writer.join().expect("the writer should not panic")
        });
    }
    ensure!(audit.lost() == 0, "the audit log cannot be written");

    let (times, tag, evaluated) = (CallTimes::default(), calls[0].request.tag(), clock.now());
    let began = Instant::now();
    for _ in 0..batches {
        for _ in 0..CALLS {
            times.answered(tag, evaluated, clock.now());
        }
    }
    let counting = began.elapsed();

    let each = |time: Duration| time.as_nanos() as f64 / (f64::from(batches) * CALLS as f64);
    Ok(Cost {
        metrics: each(counting),
        audit: each(handling.saturating_sub(counting)),
        writer: each(writing),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Document;

    #[test]
    fn overhead_is_reported_for_every_operation() {
        let goals = Path::new(env!("CARGO_MANIFEST_DIR")).join("results/goals.json");
        let goals = Document::load(&goals).unwrap();
        let mut questions = goals.questions.iter();
        let calls = questions.find(|benchmark| benchmark.name == "namespace");
        let settings = Settings::new(std::env::temp_dir());
        // With fewer batches, a single pause of this thread could outlast everything being
        // measured.
        let benchmark = compare(&settings, 20, calls.unwrap()).unwrap();
        assert_eq!(benchmark.rows.len(), OPERATIONS.len() * FIGURES.len());
        assert!(benchmark.rows.iter().all(|row| row.median > 0.0));
    }
}
