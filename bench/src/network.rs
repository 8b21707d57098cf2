//! `network`: the CPU cost of the transport on Ethernet, and how it copes with degraded links.

mod floor;
mod links;

use crate::cpu::process_seconds;
use crate::hosted::HostedCluster;
use crate::hosts::{Host, Hosts, finish};
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use anyhow::Result;
use floor::Floor;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

const MTUS: [u16; 2] = [1500, 9000];
const FILE_BYTES: u64 = 512 << 20;
const GIB: f64 = (1u64 << 30) as f64;

/// Measures the servers' CPU time and then throughput on emulated links. If `baseline` names
/// another `hadal` binary, the benchmark alternates between the two binaries.
///
/// # Errors
/// Fails if the process is not running as root, a cluster does not start, or no C compiler is
/// available.
pub fn run(settings: &Settings, baseline: Option<&Path>) -> Result<Vec<BenchmarkResult>> {
    let dir = tempfile::tempdir_in(&settings.dir)?;
    let dir = std::path::absolute(dir.path())?;
    let mut results = Vec::new();
    if settings.selects("cpu") {
        results.push(cpu_time(settings, baseline, &dir)?);
    }
    if settings.selects("links") {
        results.push(links::run(settings, &dir)?);
    }
    anyhow::ensure!(
        !results.is_empty(),
        "--op for `network' must be cpu or links"
    );
    Ok(results)
}

fn cpu_time(settings: &Settings, baseline: Option<&Path>, dir: &Path) -> Result<BenchmarkResult> {
    let (file, bytes) = (dir.join("file"), settings.bytes.unwrap_or(FILE_BYTES));
    io::copy(
        &mut File::open("/dev/urandom")?.take(bytes),
        &mut File::create(&file)?,
    )?;
    let mut programs = vec![("", harness::hadal().to_owned())];
    if let Some(baseline) = baseline {
        programs.push((", baseline", std::path::absolute(baseline)?));
    }
    let mut rows = Vec::new();
    for mtu in MTUS {
        let hosts = Hosts::create(mtu)?;
        let floor = Floor::measure(&hosts, mtu, bytes)?;
        // A write crosses three links. The servers receive on all three and send on two.
        let floors = [3.0 * floor.receive + 2.0 * floor.send, floor.send];
        let mut runs = vec![[Vec::new(), Vec::new()]; programs.len()];
        for _ in 0..settings.runs {
            for ((_, program), runs) in programs.iter().zip(&mut runs) {
                let data = tempfile::tempdir_in(dir)?;
                let cluster = HostedCluster::start(&hosts, program, data.path())?;
                let put = ["dfs", "-put", &file.to_string_lossy(), "/file"].map(String::from);
                runs[0].push(transfer(&cluster, &put, bytes)?);
                runs[1].push(transfer(
                    &cluster,
                    &["dfs", "-cat", "/file"].map(String::from),
                    bytes,
                )?);
            }
        }
        for (index, work) in ["write", "read"].into_iter().enumerate() {
            let load = format!("MTU {mtu}");
            for ((label, _), runs) in programs.iter().zip(&runs) {
                rows.push(Row::new(
                    format!("{work}{label}"),
                    &load,
                    ("MB/s", Better::Higher),
                    "GiB",
                    &runs[index],
                )?);
            }
            let run = Run {
                value: floors[index],
                latencies: None,
                cpu: Some(floors[index]),
            };
            rows.push(Row::new(
                format!("{work}, floor"),
                load,
                ("CPU-s/GiB", Better::Lower),
                "GiB",
                &[run],
            )?);
        }
    }
    Ok(BenchmarkResult {
        name: "network: CPU time".into(),
        notes: vec![
            format!(
                "`hadal dfs -put' and `-cat' of {} MiB with three replicas, between network namespaces; CPU time is for the servers",
                bytes >> 20
            ),
            "floor: the cost of AES-128-GCM and UDP alone, with segmentation and receive offload"
                .into(),
        ],
        rows,
    })
}

fn transfer(cluster: &HostedCluster<'_>, arguments: &[String], bytes: u64) -> Result<Run> {
    let cpu = || {
        cluster
            .servers
            .iter()
            .map(|server| process_seconds(server.pid()))
            .sum::<Result<f64>>()
    };
    let (before, start) = (cpu()?, Instant::now());
    finish(
        cluster
            .hadal(Host::CLIENT)
            .args(arguments)
            .stdout(Stdio::null()),
    )?;
    Ok(Run {
        value: bytes as f64 / 1e6 / start.elapsed().as_secs_f64(),
        latencies: None,
        cpu: Some((cpu()? - before) / (bytes as f64 / GIB)),
    })
}
