//! `edits`: sends records through the NameNode's journal keeper to three JournalNode processes that
//! share one device.

use crate::cluster::reserve_ports;
use crate::cpu::{own_cpu_seconds, process_seconds};
use crate::disk;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::{Settings, values_or_default};
use crate::stats::Latencies;
use anyhow::{Context, Error, Result, ensure};
use bytes::Bytes;
use hadal_config::Config;
use hadal_config::config::Member;
use hadal_env::{Address, Env};
use hadal_namenode::{JournalnodePeer, StandaloneJournal};
use hadal_quic::{ClusterCa, Identity, QuicNet, TransportOptions, Validity};
use hadal_shard::{ShardHandle, ShardOptions, run_on_this_thread, udp};
use hadal_types::Role;
use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The number of JournalNodes.
const JOURNALNODES: u16 = 3;
/// The number of callers. Each has one record in flight.
const CALLERS: [usize; 4] = [1, 64, 1024, 4096];
/// The size of a record in bytes, excluding 24 bytes of framing.
const RECORD_BYTES: usize = 200;
/// The name in the writer's certificate.
const WRITER: &str = "nn1";

/// The JournalNode processes. They are stopped when this is dropped.
struct Journalnodes(Vec<(String, Address, Child)>);

impl Drop for Journalnodes {
    fn drop(&mut self) {
        for (name, _, child) in &mut self.0 {
            if let Err(error) = child.kill().and_then(|()| child.wait()) {
                eprintln!("hadal-bench: stopping {name}: {error}");
            }
        }
    }
}

impl Journalnodes {
    fn start(dir: &Path, base: u16) -> Result<Self> {
        let binary = harness::hadal();
        let tls = dir.join("tls");
        let ca = ClusterCa::init(&tls, "hadal-bench")?;
        let name = |number: u16| format!("jn{number}");
        let mut config = Config::default();
        config.tls.dir.clone_from(&tls);
        config.cluster.journalnodes = (1..=JOURNALNODES)
            .map(|number| Member {
                id: name(number),
                address: (Ipv4Addr::LOCALHOST, base + number).into(),
                http: None,
            })
            .collect();
        ca.issue_to(&tls, Role::Namenode, WRITER, &[], Validity::days(1))?;
        let mut nodes = Self(Vec::new());
        for member in config.cluster.journalnodes.clone() {
            ca.issue_to(&tls, Role::Journalnode, &member.id, &[], Validity::days(1))?;
            config.journalnode.dir = dir.join(&member.id);
            let file = dir.join(format!("{}.toml", member.id));
            std::fs::write(&file, toml::to_string(&config)?)?;
            let log = std::fs::File::create(dir.join(format!("{}.log", member.id)))?;
            let child = Command::new(binary)
                .args(["journalnode", "--id", &member.id, "--config"])
                .arg(&file)
                .stdout(Stdio::null())
                .stderr(log)
                .spawn()
                .with_context(|| format!("cannot run {}", binary.display()))?;
            nodes.0.push((member.id, member.address, child));
        }
        Ok(nodes)
    }

    fn peers(&self) -> Vec<JournalnodePeer> {
        self.0
            .iter()
            .map(|(name, address, _)| JournalnodePeer {
                name: name.clone(),
                address: address.clone(),
            })
            .collect()
    }

    /// Returns the CPU seconds used so far by the JournalNodes and this process.
    fn cpu_seconds(&self) -> Result<f64> {
        let mut seconds = own_cpu_seconds()?;
        for (name, _, child) in &self.0 {
            let pid = i32::try_from(child.id())?;
            seconds += process_seconds(pid).with_context(|| format!("{name} exited under load"))?;
        }
        Ok(seconds)
    }
}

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
    let dir = tempfile::Builder::new()
        .prefix("hadal-bench-")
        .tempdir_in(&settings.dir)?;
    let ports = reserve_ports(settings.port_base)?;
    let nodes = Journalnodes::start(dir.path(), ports.base())?;
    let tls = dir.path().join("tls");
    let path = |name: &str| tls.join(name);
    let identity = Identity::load(
        &path("ca.pem"),
        &path(&format!("{WRITER}.pem")),
        &path(&format!("{WRITER}-key.pem")),
    )?;
    let measured = run_on_this_thread(ShardOptions::new("bench-writer"), |shard: ShardHandle| {
        let (nodes, identity) = (&nodes, &identity);
        async move { rows(&shard, nodes, identity, callers, settings).await }
    })?;
    // Attach the logs to the error. They are the only record of why a JournalNode failed, and the
    // directory is about to be removed.
    let (mut rows, batches) = measured.with_context(|| logs(dir.path(), &nodes))?;
    drop(nodes);
    rows.push(disk::append_limit(settings)?);
    Ok(BenchmarkResult {
        name: "edits".into(),
        notes: vec![
            crate::cluster::datagrams(settings.datagram_bytes().unwrap_or(0)),
            format!(
                "{RECORD_BYTES}-byte records (plus 24 bytes of framing each) passed directly to the NameNode's journal keeper, {JOURNALNODES} JournalNodes on one device; includes framing and digests"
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

fn logs(dir: &Path, nodes: &Journalnodes) -> String {
    let mut text = String::from("JournalNode logs:");
    for (name, _, _) in &nodes.0 {
        let log = std::fs::read_to_string(dir.join(format!("{name}.log"))).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        for line in &lines[lines.len().saturating_sub(5)..] {
            text.push_str(&format!("\n  {name}: {line}"));
        }
    }
    text
}

async fn rows(
    shard: &ShardHandle,
    nodes: &Journalnodes,
    identity: &Identity,
    callers: &[usize],
    settings: &Settings,
) -> Result<(Vec<Row>, String)> {
    let bound = udp::bind((Ipv4Addr::LOCALHOST, 0).into(), udp::BUFFER_BYTES)?;
    let options = TransportOptions {
        mtu: settings.datagram_bytes().filter(|mtu| *mtu > 0),
        ..TransportOptions::default()
    };
    let net = QuicNet::new(bound.socket, udp::runtime(), identity, &options, false)?;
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
                    cpu: Some((nodes.cpu_seconds()? - cpu) / records * 1e6),
                    latencies: Some(load.latencies),
                });
            }
            journal.roll_and_purge().await.map_err(Error::msg)?;
            per_batch = records / (journal.batches() - batches_before) as f64;
        }
        batches.push(format!("{per_batch:.0} with {callers} callers"));
        let row = Row::new(
            "edits to the quorum",
            format!("{callers} callers"),
            ("txn/s", Better::Higher),
            "1 M txn",
            &runs,
        )?;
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
