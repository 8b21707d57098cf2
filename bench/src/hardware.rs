//! `hardware`: measures edits, block reports, calls and writes against real processes, next to the
//! limits of the hardware and to Apache HDFS. It ends with a verdict, and writes one page.
//!
//! The systems run one after the other. HDFS uses plain TCP with loopback's large packets, whereas
//! Hadal encrypts Ethernet-sized datagrams. With JournalNodes on other hosts, block reports still
//! run on this host, and HDFS's edits are not measured.

mod apache;
mod interference;
mod page;
mod reports;
mod servers;
mod verdict;

use crate::disk::{self, AppendLoad};
use crate::edits::{self, RECORD_BYTES};
use crate::environment::Environment;
use crate::hdfs::java::Java;
use crate::quic::{Ends, Transfer, with_pair};
use crate::report::{BenchmarkResult, Better, Document, Row, Run, callers_label, show};
use crate::scratch_journal::{Hosts, JOURNALNODES, ScratchJournal};
use crate::settings::{Settings, values_or_default};
use anyhow::{Context, Result, ensure};
use hadal_proto::datanode::ReportEntries;
use hadal_shard::{Resources, ShardOptions, run_on_this_thread};
use hadal_types::NamenodeMemory;
use harness::Reaper;
use page::{Section, Source};
use reports::{CONCURRENCY, DATANODES, REPLICATION};
use std::path::Path;
use std::time::{Duration, Instant};
use verdict::{Edits, Findings, Verdict};

const CALLERS: [usize; 6] = [1, 16, 64, 256, 1024, 4096];
const FILES: usize = 1_000_000;
const BYTES: u64 = 512 << 20;
/// The most calls of each kind in a run.
const CALLS: usize = 20_000;
const QUICK_BYTES: u64 = 8 << 20;
const QUICK_CALLERS: [usize; 3] = [1, 64, 1024];
const QUICK_FILES: usize = 20_000;
const QUICK_RUN: Duration = Duration::from_millis(100);
/// The runs for limits are this many times shorter, because they have less to warm up.
const LIMIT_SPEEDUP: u32 = 4;

/// The options that only `hardware` has.
#[derive(clap::Args, Debug)]
pub struct HardwareOptions {
    /// Check the setup with one short run of small loads. The results are not meaningful.
    #[arg(long)]
    quick: bool,
    /// Do not download or measure Apache HDFS.
    #[arg(long)]
    no_hdfs: bool,
    #[command(flatten)]
    hosts: Hosts,
}

/// Runs the benchmarks and writes `hardware.html` to `out`. Returns the results, and whether all
/// steps succeeded. The page says why a step failed or was skipped.
///
/// # Errors
/// Fails if the options are invalid, the JournalNodes do not start, or the page cannot be written.
pub fn run(
    settings: &Settings,
    options: &HardwareOptions,
    environment: Environment,
    command: String,
    out: &Path,
) -> Result<(Document, bool)> {
    let mut settings = settings.clone();
    let (callers, files, bytes) = if options.quick {
        (settings.runs, settings.time) = (1, settings.time.min(QUICK_RUN));
        (&QUICK_CALLERS[..], QUICK_FILES, QUICK_BYTES)
    } else {
        (&CALLERS[..], FILES, BYTES)
    };
    let callers = &values_or_default(&settings.threads, callers).to_vec();
    let files = settings.files.unwrap_or(files);
    let bytes = settings.bytes.unwrap_or(bytes);
    disk::check_size(bytes)?;
    ensure!(
        !callers.contains(&0),
        "--threads 0: at least one caller is needed"
    );
    ensure!(
        files >= DATANODES,
        "--files {files}: at least {DATANODES} are needed"
    );
    std::fs::create_dir_all(out)
        .with_context(|| format!("cannot create {}; change --out", out.display()))?;

    // The name of this directory tells the run's daemons from all other processes.
    let scratch =
        tempfile::TempDir::with_prefix_in("hadal-bench-", std::path::absolute(&settings.dir)?)
            .with_context(|| format!("cannot create a directory in {}", settings.dir.display()))?;
    let _reaper = Reaper::start(scratch.path(), Some(scratch.path()))?;
    settings.dir = scratch.path().into();

    let mut session = Session {
        settings: &settings,
        started: Instant::now(),
        steps: 0,
        has_failed: false,
        warnings: Vec::new(),
    };
    let java = session.prepare_hdfs(options.no_hdfs);
    let edits = session.edits(&java, &options.hosts, callers)?;
    let ([first, repeated], bytes_per_file) = session.reports(&java, files);
    let (servers, disk) = session.servers(files.min(CALLS), bytes);
    let resources = Resources::available();
    // A shard takes only a few MiB, so the CPUs are a good enough bound on their number.
    let memory = NamenodeMemory::new(resources.memory_bytes, u16::try_from(resources.cpus)?);
    let findings = Findings {
        namespace_bytes: memory.namespace as f64,
        bytes_per_file,
        lookups: servers.as_ref().map(|it| it.lookups.median),
        mutations: servers.as_ref().map(|it| it.mutations.median),
        reports: first.at_peak(Source::Hadal),
        edits: edits_at_peak(&edits, options.hosts.journalnodes.is_empty()),
        replica_cpu: servers.as_ref().map(|it| it.replicas.median * 1e6),
        replica_disk: disk.as_ref().map(|it| it.median * 1e9),
        link: link_bytes_per_second(),
    };
    let sections = [edits, first, repeated];

    let mut warnings = session.warnings;
    warnings.extend(sections.iter().flat_map(Section::warnings));
    if let (Some(servers), Some(limit)) = (&servers, findings.replica_disk) {
        let ratio = servers.written.median * 1e6 / limit;
        warnings.extend(above_limit("Replica writes", ratio, "disk limit"));
    }
    if options.quick || !environment.optimized {
        warnings.push(
            "A --quick run or a debug build only checks the setup. Do not rely on its figures."
                .into(),
        );
    }
    let verdict = verdict_result(&findings, &warnings)?;
    let conclusion = verdict.notes.join("\n");
    let servers = servers.map(|it| [it.lookups, it.mutations, it.replicas, it.written]);
    let servers = BenchmarkResult {
        name: "Calls and writes".into(),
        notes: vec!["a CPU limit is the work divided by the daemon's own CPU time, as if it had all CPUs to itself".into()],
        rows: servers.into_iter().flatten().chain(disk).collect(),
    };

    let results = sections
        .iter()
        .map(Section::result)
        .chain([servers.clone(), verdict]);
    let document = Document::new(environment, command, results.collect());
    let path = out.join("hardware.html");
    std::fs::write(
        &path,
        page::render(&document, &sections, &servers, &conclusion),
    )
    .with_context(|| format!("cannot write {}", path.display()))?;
    for section in &sections {
        println!("\n{}\n  {}", section.title, section.summary().join("\n  "));
    }
    println!("\nCharts and tables: {}\n\n{conclusion}", path.display());
    Ok((document, !session.has_failed))
}

fn edits_at_peak(edits: &Section, is_local: bool) -> Option<Edits> {
    let (disk, network) = (
        edits.at_peak(Source::Disk)?,
        edits.at_peak(Source::Network)?,
    );
    Some(Edits {
        rate: edits.at_peak(Source::Hadal)?,
        disk: if is_local {
            disk / f64::from(JOURNALNODES)
        } else {
            disk
        },
        network: (!is_local).then_some(network),
    })
}

/// Returns the speed of the fastest physical interface. A link that is down reports none.
fn link_bytes_per_second() -> Option<f64> {
    let speed = |interface: std::fs::DirEntry| {
        let path = Some(interface.path()).filter(|it| it.join("device").exists())?;
        std::fs::read_to_string(path.join("speed"))
            .ok()?
            .trim()
            .parse::<u32>()
            .ok()
    };
    let interfaces = std::fs::read_dir("/sys/class/net").ok()?.flatten();
    let megabits = interfaces.filter_map(speed).max().filter(|it| *it > 0)?;
    Some(f64::from(megabits) * 1e6 / 8.0)
}

/// Returns a warning if `what` reached more than its `limit`.
fn above_limit(what: &str, ratio: f64, limit: &str) -> Option<String> {
    (ratio > 1.0).then(|| format!(
        "{what} reached {ratio:.2} times the {limit}, so that limit is too low. Either the machine's speed varied, or the load overlapped more work than the limit's test does."
    ))
}

/// Returns a row for each role that has a verdict. The notes are the text that ends the output.
fn verdict_result(findings: &Findings, warnings: &[String]) -> Result<BenchmarkResult> {
    let verdicts = verdict::conclude(findings);
    let row = |verdict: &Verdict| {
        let bound = verdict.bounds.first()?;
        let (load, unit) = (
            format!("limited by {}", bound.resource),
            (verdict.unit, Better::Higher),
        );
        Some(Row::new(
            verdict.role,
            load,
            unit,
            "",
            &[Run::new(bound.capacity)],
        ))
    };
    let mut notes: Vec<String> = verdicts.iter().flat_map(Verdict::lines).collect();
    notes.push("Assumptions:".into());
    notes.extend(
        verdict::assumptions(findings)
            .iter()
            .map(|it| format!("  {it}")),
    );
    notes.extend(warnings.iter().map(|it| format!("WARNING: {it}")));
    Ok(BenchmarkResult {
        name: "Verdict".into(),
        notes,
        rows: verdicts.iter().filter_map(row).collect::<Result<_>>()?,
    })
}

/// A step's result, or the reason why it has none.
type Outcome<T> = Result<T, String>;

struct Session<'a> {
    settings: &'a Settings,
    started: Instant,
    steps: usize,
    has_failed: bool,
    /// One for each step during which the machine was busy.
    warnings: Vec<String>,
}

impl Session<'_> {
    const STEPS: usize = 10;

    fn step<T>(
        &mut self,
        title: &str,
        skip_reason: Option<String>,
        work: impl FnOnce() -> Result<T>,
    ) -> Outcome<T> {
        self.steps += 1;
        debug_assert!(self.steps <= Self::STEPS);
        let seconds = self.started.elapsed().as_secs();
        let clock = format!("{}:{:02}", seconds / 60, seconds % 60);
        eprintln!("{clock} [{}/{}] {title}", self.steps, Self::STEPS);
        if let Some(reason) = skip_reason {
            eprintln!("  skipped: {reason}");
            return Err(reason);
        }
        let (result, interference) = interference::watch(&self.settings.dir, work);
        self.warnings
            .extend(interference.and_then(|it| it.warning(title)));
        result.map_err(|error| {
            self.has_failed = true;
            eprintln!("  failed: {error:#}");
            format!("{error:#}")
        })
    }

    fn prepare_hdfs(&mut self, no_hdfs: bool) -> Outcome<Java> {
        const FAILED: &str = "cannot download HDFS or compile its load; --no-hdfs skips it";
        let skip_reason = if no_hdfs {
            Some("--no-hdfs was given".into())
        } else {
            apache::missing_prerequisite()
        };
        // The step prints the output of Maven or javac, which is too long to repeat for each chart.
        let java = self.step("Preparing HDFS", skip_reason.clone(), apache::prepare);
        // This step measures nothing.
        self.warnings.clear();
        java.map_err(|_| skip_reason.unwrap_or_else(|| FAILED.into()))
    }

    fn edits(&mut self, java: &Outcome<Java>, hosts: &Hosts, callers: &[usize]) -> Result<Section> {
        let (settings, is_local) = (self.settings, hosts.journalnodes.is_empty());
        let journal = ScratchJournal::start(settings, hosts)?;
        let mut notes = vec![
            format!("Each caller submits a {RECORD_BYTES}-byte edit to the NameNode's journal writer, and waits until it is durable on two of three JournalNodes. No namespace is involved."),
            "The limits handle one batch at a time, with an edit from every caller. The disk limit is a durable append, and the network limit a bare QUIC call to all three hosts.".into(),
            if is_local {
                "The JournalNodes share this host and one device, so each edit is written three times. The disk limit writes it once, and the network is loopback. CPU time covers all processes.".into()
            } else {
                "A quorum does not wait for its slowest disk, so the disk limit is the median of the three hosts.".into()
            },
        ];
        let network = self.step("Edits: network limit", None, || {
            edits_network_limit(&journal, callers, settings).with_context(|| journal.logs())
        });
        let disk = self.step("Edits: disk limit", None, || {
            let disks = journal.measure_disks(&AppendLoad {
                batches: callers.to_vec(),
                runs: settings.runs,
                time: settings.time / LIMIT_SPEEDUP,
            })?;
            for (host, rows) in disks.iter().filter(|_| !is_local) {
                notes.extend(page::describe(rows).map(|it| format!("The disk on {host}: {it}.")));
            }
            let median = |index: usize| {
                let mut rows: Vec<&Row> = disks.iter().map(|(_, rows)| &rows[index]).collect();
                rows.sort_by(|a, b| a.median.total_cmp(&b.median));
                rows[rows.len() / 2].clone()
            };
            Ok((0..callers.len()).map(median).inspect(show).collect())
        });
        let hadal = self.step("Edits: Hadal", None, || {
            Ok(edits::measure(&journal, callers, settings)?.0)
        });
        drop(journal);
        let unfair = (!is_local).then(|| "its JournalNodes can run only on this host".into());
        let hdfs = self.step(
            "Edits: HDFS",
            java.as_ref().err().cloned().or(unfair),
            || {
                apache::edits(
                    java.as_ref().expect("the step was not skipped"),
                    settings,
                    callers,
                )
            },
        );
        Ok(Section {
            title: "Edits",
            notes,
            series: vec![
                (Source::Hadal, hadal),
                (Source::Hdfs, hdfs),
                (Source::Disk, disk),
                (Source::Network, network),
            ],
        })
    }

    /// Returns the daemons' limits, and the disk's rate of writes.
    fn servers(&mut self, calls: usize, bytes: u64) -> (Option<servers::Servers>, Option<Row>) {
        let settings = self.settings;
        let disk = self.step("Writes: disk limit", None, || {
            Ok(disk::limit_with(settings, bytes)?.remove(0)).inspect(show)
        });
        let servers = self.step("Calls and writes: Hadal", None, || {
            servers::measure(settings, calls, bytes)
        });
        (servers.ok(), disk.ok())
    }

    /// Also returns the NameNode's bytes per file.
    fn reports(&mut self, java: &Outcome<Java>, files: usize) -> ([Section; 2], Option<f64>) {
        let settings = self.settings;
        let replicas = files * REPLICATION / DATANODES;
        let network = self.step("Block reports: network limit", None, || {
            reports_network_limit(replicas, settings)
        });
        let hadal = self.step("Block reports: Hadal", None, || {
            reports::hadal(settings, files)
        });
        let bytes_per_file = hadal.as_ref().ok().map(|it| it.1);
        let hadal = hadal.map(|it| it.0);
        let hdfs = self.step("Block reports: HDFS", java.as_ref().err().cloned(), || {
            apache::reports(
                java.as_ref().expect("the step was not skipped"),
                settings,
                files,
            )
        });
        let section = |index: usize, title, note: &str| {
            let rows = |both: &Outcome<[Vec<Row>; 2]>| both.clone().map(|it| it[index].clone());
            Section {
                title,
                notes: vec![
                    note.into(),
                    format!("The NameNode holds {files} blocks, and {DATANODES} fake DataNodes report about {replicas} replicas each. Latency is for one whole report, and CPU time is the NameNode's."),
                    "The network limit is a bare QUIC call of the same size, on loopback. Reports do not use the disk.".into(),
                ],
                series: vec![
                    (Source::Hadal, rows(&hadal)),
                    (Source::Hdfs, rows(&hdfs)),
                    (Source::Network, network.clone()),
                ],
            }
        };
        let sections = [
            section(
                0,
                "First block reports",
                "The NameNode has just started, is in safe mode, and knows no locations. As in a real restart, there is no warm-up.",
            ),
            section(
                1,
                "Repeated block reports",
                "Nothing has changed since the last report. A real Hadal DataNode would send only a digest.",
            ),
        ];
        (sections, bytes_per_file)
    }
}

fn edits_network_limit(
    journal: &ScratchJournal,
    callers: &[usize],
    settings: &Settings,
) -> Result<Vec<Row>> {
    run_on_this_thread(ShardOptions::new("bench-network"), |_| async move {
        let net = journal.writer_endpoint().await?;
        let conns = journal.echo_connections(&net).await?;
        let mut rows = Vec::new();
        for &items in callers {
            let transfer = Transfer {
                load: callers_label(items),
                unit: "txn/s",
                senders: 1,
                items,
                item_bytes: RECORD_BYTES,
            };
            let row = transfer.run(&conns, settings.time / LIMIT_SPEEDUP, settings.runs);
            rows.push(row.await.inspect(show)?);
        }
        Ok(rows)
    })?
}

fn reports_network_limit(replicas: usize, settings: &Settings) -> Result<Vec<Row>> {
    let mut ends = Ends::on_loopback(settings.datagram_bytes().unwrap_or(0))?;
    // A DataNode's connection to a NameNode does not use them.
    ends.options.large_packets = false;
    with_pair(ends, |conn| async move {
        let (conns, mut rows) = ([conn], Vec::new());
        for senders in CONCURRENCY {
            let transfer = Transfer {
                load: reports::load(senders),
                unit: "replicas/s",
                senders,
                items: replicas,
                item_bytes: ReportEntries::ENTRY_LEN,
            };
            let row = transfer.run(&conns, settings.time / LIMIT_SPEEDUP, settings.runs);
            rows.push(row.await.inspect(show)?);
        }
        Ok(rows)
    })
}
