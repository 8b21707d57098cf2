//! `restart`: how long the NameNode core takes to load its image and start serving requests.
//! DataNodes either confirm the image's block locations with digests or send full reports.

use crate::cpu::own_cpu_seconds;
use crate::fake_datanode::{FakeDatanode, Traffic, replica_nodes};
use crate::image::{NOW, WALL_MS, block_of, build, load, save_with_locations};
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use hadal_blocks::{BlockConfig, Helpers};
use hadal_env::Compute;
use hadal_namesystem::{Answer, Namesystem, Output, Section};
use hadal_proto::datanode::{Request, Response};
use hadal_proto::{decode, encode};
use hadal_shard::Cores;
use hadal_types::{Epoch, FormatVersion, NamespaceInfo, Principal, Role};
use std::sync::Arc;
use std::time::Instant;

/// The number of single-block files.
const FILES: [usize; 2] = [100_000, 1_000_000];
pub(crate) const DATANODES: usize = 30;
pub(crate) const REPLICATION: usize = 3;
const EPOCH: Epoch = Epoch(1);

thread_local! {
    /// A thread can join only one pool, so all runs share it.
    static HELPERS: Arc<dyn Helpers> = hadal_namenode_launcher::helpers::start("bench", Cores.parallelism())
        .expect("the helper threads should start");
}

/// How DataNodes report after a restart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mode {
    Digests,
    Full,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the core returns an error or does not know about every replica at the end.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let sizes = match settings.files {
        None => FILES.to_vec(),
        Some(files) => vec![files],
    };
    let datanodes = settings.datanodes.unwrap_or(DATANODES);
    ensure!(
        !sizes.contains(&0) && datanodes >= REPLICATION,
        "restart needs --files of at least 1 and --datanodes of at least {REPLICATION}"
    );
    let mut rows = Vec::new();
    for files in sizes {
        rows.extend(measure_rows(files, datanodes, settings.runs)?);
    }
    Ok(BenchmarkResult {
        name: "restart".into(),
        notes: vec![
            format!("in process: the image is loaded from memory and its locations are confirmed on {} cores, and everything else runs on one; excludes file I/O, checksums, replaying the journal tail, and the network", Cores.parallelism()),
            "serving: the NameNode has left safe mode (extension 0, threshold 0.999); reported: every storage has reported. Bytes include all reports and their responses".into(),
        ],
        rows,
    })
}

/// The cost of one restart.
struct Restart {
    load: f64,
    serving: f64,
    reported: f64,
    cpu: f64,
    traffic: Traffic,
}

fn measure_rows(files: usize, datanodes: usize, runs: usize) -> Result<Vec<Row>> {
    let (image, location_bytes, mut datanodes) = prepare(files, datanodes)?;
    let mut restarts: [Vec<Restart>; 2] = [Vec::new(), Vec::new()];
    for round in 0..=runs {
        for (mode, all) in [Mode::Digests, Mode::Full].into_iter().zip(&mut restarts) {
            let restart = restart(&image, &mut datanodes, files, mode)?;
            if round > 0 {
                all.push(restart);
            }
        }
    }
    let load = format!(
        "{files} files of one block, {REPLICATION} replicas, {} DataNodes",
        datanodes.len()
    );
    let row = |figure: &str, unit: (&str, Better), per: &str, runs: Vec<Run>| {
        Row::new(figure, load.clone(), unit, per, &runs)
    };
    let (seconds, bytes) = (("s", Better::Lower), ("B", Better::Lower));
    let mut rows = Vec::new();
    for (report_kind, all) in ["digests", "full reports"].into_iter().zip(&restarts) {
        let runs_for = |value: fn(&Restart) -> f64| -> Vec<Run> {
            all.iter().map(|restart| Run::new(value(restart))).collect()
        };
        let mut serving = runs_for(|restart| restart.serving);
        for (run, restart) in serving.iter_mut().zip(all) {
            run.cpu = Some(restart.cpu);
        }
        let reported = runs_for(|restart| restart.reported);
        let traffic = runs_for(|restart| restart.traffic.bytes() as f64);
        let share = |run: &Run| Run::new(run.value / datanodes.len() as f64);
        let per_storage = traffic.iter().map(share).collect();
        for (figure, unit, per, runs) in [
            ("start to serving", seconds, "restart", serving),
            ("start to all reported", seconds, "", reported),
            ("bytes of reports", bytes, "", traffic),
            ("bytes per storage", bytes, "", per_storage),
        ] {
            rows.push(row(&format!("{figure}, {report_kind}"), unit, per, runs)?);
        }
    }
    let loads = restarts
        .iter()
        .flatten()
        .map(|restart| Run::new(restart.load));
    rows.push(row("image to started", seconds, "", loads.collect())?);
    let size = |bytes: usize| vec![Run::new(bytes as f64 / files as f64)];
    let per_file = ("B/file", Better::Lower);
    let all: usize = image.iter().map(|(_, chunk)| chunk.len()).sum();
    rows.push(row("image with locations", per_file, "", size(all))?);
    rows.push(row(
        "locations in the image",
        per_file,
        "",
        size(location_bytes),
    )?);
    Ok(rows)
}

/// Spreads the replicas of the first `files` files of [`build`] over `count` DataNodes.
pub(crate) fn spread(
    info: &NamespaceInfo,
    files: usize,
    count: usize,
) -> Result<Vec<FakeDatanode>> {
    let mut blocks = vec![Vec::new(); count];
    for number in 0..files as u64 {
        for node in replica_nodes(number, count, REPLICATION)? {
            blocks[node].push(block_of(number));
        }
    }
    let datanode = |(number, blocks)| FakeDatanode::new(number, info, blocks);
    Ok(blocks.into_iter().enumerate().map(datanode).collect())
}

type Image = Vec<(Section, Bytes)>;

/// Returns three things: an image that was saved after all replicas were reported, the size in
/// bytes of the image's block location sections, and the DataNodes.
fn prepare(files: usize, count: usize) -> Result<(Image, usize, Vec<FakeDatanode>)> {
    let mut namesystem = build(files);
    namesystem.start(NOW);
    let info = namesystem.config().info.clone();
    let mut datanodes = spread(&info, files, count)?;
    for datanode in &mut datanodes {
        call(
            &mut namesystem,
            &datanode.name(),
            datanode.registration(&info),
        )?;
        for part in datanode.encoded_report() {
            send(&mut namesystem, &datanode.name(), part)?;
        }
    }
    let image = save_with_locations(&namesystem)?;
    let locations = image.iter().filter(|(section, _)| section.is_side());
    let location_bytes = locations.map(|(_, chunk)| chunk.len()).sum();
    Ok((image, location_bytes, datanodes))
}

/// Like [`call`], for a request that has yet to be decoded.
pub(crate) fn send(namesystem: &mut Namesystem, datanode: &str, bytes: Bytes) -> Result<Response> {
    call(namesystem, datanode, decode(bytes, FormatVersion::CURRENT)?)
}

pub(crate) fn call(
    namesystem: &mut Namesystem,
    datanode: &str,
    request: Request,
) -> Result<Response> {
    let peer = Principal {
        role: Role::Datanode,
        name: datanode.into(),
    };
    let origin = ([10, 0, 0, 1], 9866).into();
    namesystem.handle_datanode(NOW, WALL_MS, &peer, origin, 1, request);
    let mut reply = None;
    while let Some(output) = namesystem.poll_output() {
        if let Output::Reply {
            answer: Answer::Datanode(answer),
            ..
        } = output
        {
            reply = Some(answer);
        }
    }
    match reply {
        Some(Ok(response)) => Ok(response),
        Some(Err(fault)) => bail!("request from {datanode} was rejected: {fault:?}"),
        None => bail!("{datanode} received no response"),
    }
}

fn restart(
    image: &Image,
    datanodes: &mut [FakeDatanode],
    files: usize,
    mode: Mode,
) -> Result<Restart> {
    let (cpu, start) = (own_cpu_seconds()?, Instant::now());
    let blocks = BlockConfig {
        safe_mode_extension_ms: 0,
        digest_reports: mode == Mode::Digests,
        ..BlockConfig::default()
    };
    let mut namesystem = load(image, blocks)?;
    // Full reports stay on one core, to be comparable with the figures of earlier releases.
    if mode == Mode::Digests {
        namesystem.set_helpers(HELPERS.with(Arc::clone));
    }
    namesystem.start(NOW);
    let next = namesystem.applied().next();
    namesystem.become_active(NOW, WALL_MS, EPOCH, next);
    let load = start.elapsed().as_secs_f64();
    let info = namesystem.config().info.clone();
    let (mut traffic, mut serving) = (Traffic::default(), None);
    for datanode in datanodes.iter_mut() {
        datanode.acknowledged = EPOCH;
        let registration = encode(&datanode.registration(&info), FormatVersion::CURRENT);
        send(&mut namesystem, &datanode.name(), registration)?;
        let name = datanode.name();
        match mode {
            Mode::Digests => {
                traffic.add(datanode.digest_report(|bytes| send(&mut namesystem, &name, bytes))?)
            }
            Mode::Full => {
                for part in datanode.encoded_report() {
                    let sent = part.len();
                    let answer = send(&mut namesystem, &name, part)?;
                    traffic.add(Traffic {
                        sent,
                        received: encode(&answer, FormatVersion::CURRENT).len(),
                        calls: 1,
                    });
                }
            }
        }
        if serving.is_none() && !namesystem.in_safe_mode() {
            serving = Some(start.elapsed().as_secs_f64());
        }
    }
    let reported = start.elapsed().as_secs_f64();
    let cpu = own_cpu_seconds()? - cpu;
    let stats = namesystem.blocks().stats();
    ensure!(
        (stats.safe, stats.complete) == (files as u64, files as u64)
            && stats.unreported_storages == 0
            && stats.under_replicated == 0,
        "after all reports, {} of {files} blocks are safe, {} are under-replicated, and {} storages have not reported",
        stats.safe,
        stats.under_replicated,
        stats.unreported_storages
    );
    let Some(serving) = serving else {
        bail!("safe mode is still on after all reports");
    };
    Ok(Restart {
        load,
        serving,
        reported,
        cpu,
        traffic,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The image stores block locations to keep restart traffic small. As a result, reporting a
    /// storage takes one call of under 300 bytes, whereas a full report takes 24 bytes per replica.
    #[test]
    fn digests_keep_restart_traffic_small() {
        let settings = Settings {
            files: Some(3_000),
            ..Settings::new(std::env::temp_dir())
        };
        let result = run(&settings).unwrap();
        let median = |figure: &str| {
            let row = result.rows.iter().find(|row| row.figure == figure);
            row.unwrap().median
        };
        assert!(median("bytes per storage, digests") < 300.0);
        assert!(median("bytes of reports, full reports") > 3_000.0 * 3.0 * 24.0);
        assert!(median("locations in the image") < 6.0);
    }
}
