//! `memory`: how much memory the NameNode core needs per file, where each file has one block and
//! three replicas.

use crate::fake_datanode::{FakeDatanode, replica_nodes};
use crate::image::{NOW, block_of, build, save};
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::restart::{DATANODES, REPLICATION, call, send};
use crate::settings::Settings;
use anyhow::{Context, Result, bail, ensure};
use hadal_blocks::BlockConfig;
use hadal_namesystem::{LocationSource, Namesystem, NamesystemConfig};
use hadal_proto::datanode::{ChangeKind, IncrementalReport, ReplicaChange, Request};
use hadal_types::{Block, DatanodeUuid};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

/// The number of single-block files.
const FILES: [usize; 2] = [100_000, 1_000_000];
/// The number of files whose replicas are reported together.
const BATCH: u64 = 10_000;

/// Bytes per file, measured in a separate process.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Footprint {
    /// Resident memory, as reported by the kernel.
    pub resident: f64,
    /// Memory used by inodes, names, directory entries and block lists, as counted by the NameNode.
    pub tree: f64,
    /// Memory used by the block map, including locations and digests, as counted by the NameNode.
    pub map: f64,
}

/// Runs the benchmark. Re-executes this program to measure each size in a fresh process.
///
/// # Errors
/// Returns an error if a subprocess fails.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let sizes = match settings.files {
        None => FILES.to_vec(),
        Some(files) => vec![files],
    };
    let mut rows = Vec::new();
    for files in sizes {
        let program = std::env::current_exe().context("cannot find the path of this executable")?;
        let child = std::process::Command::new(program)
            .args(["footprint", "--files", &files.to_string()])
            .output()
            .context("cannot re-execute this program")?;
        ensure!(
            child.status.success(),
            "measuring {files} files failed: {}",
            String::from_utf8_lossy(&child.stderr)
        );
        let footprint: Footprint = serde_json::from_slice(&child.stdout)?;
        let load =
            format!("{files} files of one block, {REPLICATION} locations, names of 13 bytes");
        for (figure, value) in [
            ("resident", footprint.resident),
            ("tree", footprint.tree),
            ("block map", footprint.map),
        ] {
            let run = Run::new(value);
            let unit = ("B/file", Better::Lower);
            rows.push(Row::new(figure, load.clone(), unit, "", &[run])?);
        }
    }
    Ok(BenchmarkResult {
        name: "memory".into(),
        notes: vec![
            "the namespace is built from edits and incremental reports; resident: growth of the process, including allocator overhead; tree and block map: the core's own accounting, including spare capacity. One run is enough, because the result is repeatable".into(),
        ],
        rows,
    })
}

/// Measures the memory needed for `files` files. Must be called in a fresh process.
///
/// # Errors
/// Propagates errors from the core.
pub fn footprint(files: usize) -> Result<Footprint> {
    let before = resident(Pid::this())?;
    let namesystem = grown(files)?;
    let per_file = |bytes: u64| bytes as f64 / files as f64;
    Ok(Footprint {
        resident: per_file(resident(Pid::this())?.saturating_sub(before)),
        tree: per_file(namesystem.memory_estimate().tree_bytes),
        map: per_file(namesystem.blocks().map_bytes()),
    })
}

/// Returns the resident memory of a process, in bytes.
pub(crate) fn resident(pid: Pid) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    Ok(kib.context("no VmRSS in the process status")? * 1024)
}

/// Builds a NameNode core whose files come from edits and whose block locations come from
/// incremental reports.
///
/// # Errors
/// Propagates errors from the core.
pub fn grown(files: usize) -> Result<Namesystem> {
    let mut namesystem = build(files);
    namesystem.start(NOW);
    let info = namesystem.config().info.clone();
    let mut fakes: Vec<FakeDatanode> = (0..DATANODES)
        .map(|number| FakeDatanode::new(number, &info, Vec::new()))
        .collect();
    for fake in &mut fakes {
        let name = fake.name();
        call(&mut namesystem, &name, fake.registration(&info))?;
        // Send a full report first. Until that report arrives, the NameNode keeps the storage's
        // incremental changes in a separate list.
        for part in fake.encoded_report() {
            send(&mut namesystem, &name, part)?;
        }
    }
    for (sequence, from) in (1..).zip((0..files as u64).step_by(BATCH as usize)) {
        let mut changes = vec![Vec::new(); DATANODES];
        for number in from..(from + BATCH).min(files as u64) {
            for node in replica_nodes(number, DATANODES, REPLICATION)? {
                changes[node].push(ReplicaChange {
                    storage: fakes[node].storage(),
                    block: block_of(number),
                    kind: ChangeKind::Received,
                    delete_hint: DatanodeUuid(0),
                });
            }
        }
        for (fake, changes) in fakes.iter().zip(changes) {
            let report = IncrementalReport {
                uuid: fake.uuid(),
                sequence,
                changes,
            };
            call(
                &mut namesystem,
                &fake.name(),
                Request::IncrementalReport { report },
            )?;
        }
    }
    check(&namesystem, files)?;
    Ok(namesystem)
}

/// Simulates a restart: reloads the namespace from its image and confirms the block locations with
/// digest reports.
///
/// # Errors
/// Propagates errors from the core.
pub fn reload_from_image(namesystem: Namesystem, files: usize) -> Result<Namesystem> {
    let mut image = save(&namesystem)?;
    let mut source = LocationSource::new(namesystem.view(), namesystem.blocks());
    while let Some(chunk) = source.next_chunk(namesystem.blocks()) {
        image.push(chunk);
    }
    drop((namesystem, source));
    let config = NamesystemConfig::default();
    let mut loader = config.image_loader();
    for (section, chunk) in image {
        loader.feed(section, &chunk)?;
    }
    let mut namesystem = Namesystem::load(config, BlockConfig::default(), 42, loader.finish()?);
    namesystem.start(NOW);
    let info = namesystem.config().info.clone();
    for number in 0..DATANODES {
        let mut blocks_on_node: Vec<Block> = Vec::new();
        for file in 0..files as u64 {
            if replica_nodes(file, DATANODES, REPLICATION)?.contains(&number) {
                blocks_on_node.push(block_of(file));
            }
        }
        let mut fake = FakeDatanode::new(number, &info, blocks_on_node);
        let name = fake.name();
        call(&mut namesystem, &name, fake.registration(&info))?;
        let traffic = fake.digest_report(|bytes| send(&mut namesystem, &name, bytes))?;
        if traffic.calls != 1 {
            bail!(
                "{name} needed {} calls to confirm the locations saved in the image",
                traffic.calls
            );
        }
    }
    check(&namesystem, files)?;
    Ok(namesystem)
}

fn check(namesystem: &Namesystem, files: usize) -> Result<()> {
    for number in 0..files as u64 {
        let block = block_of(number).id;
        let live = namesystem.blocks().stored(block).map(|stored| stored.live);
        ensure!(
            live == Some(REPLICATION as u16),
            "{block} has {live:?} of {REPLICATION} locations"
        );
    }
    let unconfirmed_count = namesystem.blocks().unconfirmed();
    ensure!(
        unconfirmed_count == 0,
        "{unconfirmed_count} locations are unconfirmed"
    );
    Ok(())
}
