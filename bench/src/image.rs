//! `image`: saves the namespace as an image and loads it back, in process.

use crate::cpu::own_cpu_seconds;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use anyhow::{Result, ensure};
use bytes::Bytes;
use hadal_blocks::BlockConfig;
use hadal_env::Compute;
use hadal_namenode::{ImageLoading, ImageSaving, namesystem_of};
use hadal_namesystem::{ImageSource, LocationSource, Namesystem, NamesystemConfig, Section};
use hadal_proto::edit::{Edit, EditOp};
use hadal_proto::erasure::EcPolicy;
use hadal_shard::Cores;
use hadal_types::{Block, BlockId, CallId, ClientId, GenerationStamp, InodeId, Tick};
use std::time::Instant;

/// The number of single-block files.
const FILES: [usize; 2] = [100_000, 1_000_000];
/// The number of files per directory.
pub(crate) const FILES_PER_DIR: usize = 100;
pub(crate) const BLOCK_BYTES: u64 = 128 << 20;
pub(crate) const NOW: Tick = Tick::from_ms(1_000_000);
pub(crate) const WALL_MS: u64 = 1_700_000_000_000;

/// Runs the benchmark.
///
/// # Errors
/// Fails if the loaded namespace differs from the saved one.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let sizes = match settings.files {
        None => FILES.to_vec(),
        Some(files) => vec![files],
    };
    ensure!(
        !sizes.contains(&0),
        "--files 0: there is nothing to measure"
    );
    let mut rows = Vec::new();
    for files in sizes {
        rows.extend(measure_rows(files, settings.runs)?);
    }
    Ok(BenchmarkResult {
        name: "image".into(),
        notes: vec![
            format!("in process and in memory, excluding disk I/O and checksums; uses {} cores, as a NameNode does; load includes building the block map", Cores.parallelism()),
            "an inode is a file or a directory; tree memory covers inodes, names, directory entries and block lists, but not the block map".into(),
        ],
        rows,
    })
}

fn measure_rows(files: usize, runs: usize) -> Result<Vec<Row>> {
    let namesystem = build(files);
    let memory = namesystem.memory_estimate();
    let inodes = memory.inodes as f64;
    let (mut saves, mut loads, mut bytes) = (Vec::new(), Vec::new(), 0);
    for round in 0..=runs {
        let (cpu, start) = (own_cpu_seconds()?, Instant::now());
        let image = save(&namesystem)?;
        let save = finish_run(inodes, start, cpu)?;
        bytes = image.iter().map(|(_, chunk)| chunk.len()).sum::<usize>();
        let (cpu, start) = (own_cpu_seconds()?, Instant::now());
        let loaded = load(&image, BlockConfig::default())?;
        let load = finish_run(inodes, start, cpu)?;
        let found = loaded.memory_estimate();
        ensure!(
            (found.inodes, found.blocks) == (memory.inodes, memory.blocks),
            "saved {} inodes and {} blocks, but loaded {} and {}",
            memory.inodes,
            memory.blocks,
            found.inodes,
            found.blocks
        );
        if round > 0 {
            saves.push(save);
            loads.push(load);
        }
    }
    let label = format!("{files} files of one block, {FILES_PER_DIR} per directory");
    let rate = ("inodes/s", Better::Higher);
    let size = |value: f64| [Run::new(value)];
    let per_file = ("B/file", Better::Lower);
    Ok(vec![
        Row::new("save", label.clone(), rate, "1 M inodes", &saves)?,
        Row::new("load", label.clone(), rate, "1 M inodes", &loads)?,
        Row::new(
            "image size",
            label.clone(),
            per_file,
            "",
            &size(bytes as f64 / files as f64),
        )?,
        Row::new(
            "tree memory",
            label,
            per_file,
            "",
            &size(memory.tree_bytes as f64 / files as f64),
        )?,
    ])
}

fn finish_run(inodes: f64, start: Instant, cpu: f64) -> Result<Run> {
    Ok(Run {
        value: inodes / start.elapsed().as_secs_f64(),
        latencies: None,
        cpu: Some((own_cpu_seconds()? - cpu) / inodes * 1e6),
    })
}

/// Returns the block of file `number` in the namespace created by [`build`].
pub(crate) fn block_of(number: u64) -> Block {
    Block {
        // Block IDs and generation stamps start right after the ranges that HDFS reserves.
        id: BlockId((1 << 30) + 1 + number),
        generation_stamp: GenerationStamp(1001 + number),
        length: BLOCK_BYTES - number % 1000,
    }
}

/// Builds a namespace by replaying edits. It consists of directories of closed, single-block files.
pub(crate) fn build(files: usize) -> Namesystem {
    build_with(files, FILES_PER_DIR)
}

/// Returns the name of a directory that [`build`] creates in the root.
pub(crate) fn directory_name(number: usize) -> String {
    format!("directory-{number:06}")
}

/// Returns the name of a file that [`build`] creates.
pub(crate) fn file_name(number: usize) -> String {
    format!("part-{number:08}")
}

/// Like [`build`], but with the given directory size.
pub(crate) fn build_with(files: usize, files_per_dir: usize) -> Namesystem {
    let mut builder = Builder::new(NamesystemConfig::default());
    let mut parent = InodeId::ROOT;
    for number in 0..files {
        if number % files_per_dir == 0 {
            parent = builder.directory(InodeId::ROOT, directory_name(number / files_per_dir));
        }
        builder.file(parent, file_name(number), block_of(number as u64), None);
    }
    builder.namesystem
}

/// Builds a namespace by replaying edits.
pub(crate) struct Builder {
    pub(crate) namesystem: Namesystem,
    last_inode: InodeId,
}

impl Builder {
    pub(crate) fn new(config: NamesystemConfig) -> Self {
        Self {
            namesystem: Namesystem::format(config, BlockConfig::default(), 42),
            last_inode: InodeId::ROOT,
        }
    }

    pub(crate) fn apply(&mut self, op: EditOp) {
        let edit = Edit {
            subject: None,
            time_ms: WALL_MS,
            client: ClientId(0),
            call: CallId(0),
            user: 0,
            op,
        };
        self.namesystem
            .replay(NOW, self.namesystem.applied().next(), &edit);
    }

    pub(crate) fn directory(&mut self, parent: InodeId, name: String) -> InodeId {
        self.last_inode.0 += 1;
        let inode = self.last_inode;
        self.apply(EditOp::Mkdir {
            parent,
            inode,
            name,
            permission: 0o755,
            owner: "hdfs".into(),
            group: "supergroup".into(),
            acl: Vec::new(),
        });
        inode
    }

    /// Adds a closed file with one block or striped group.
    pub(crate) fn file(
        &mut self,
        parent: InodeId,
        name: String,
        block: Block,
        ec_policy: Option<EcPolicy>,
    ) {
        self.last_inode.0 += 1;
        let inode = self.last_inode;
        self.apply(EditOp::Create {
            parent,
            inode,
            name,
            permission: 0o644,
            owner: "hdfs".into(),
            group: "supergroup".into(),
            replication: if ec_policy.is_some() { 1 } else { 3 },
            block_size: BLOCK_BYTES,
            holder: ClientId(1),
            replaced: None,
            acl: Vec::new(),
            storage_policy: None,
            ec_policy,
            key: None,
        });
        self.apply(EditOp::AddBlock {
            inode,
            block: block.id,
            generation_stamp: block.generation_stamp,
            previous: None,
            pipeline: Vec::new(),
        });
        self.apply(EditOp::Close {
            inode,
            last: Some(block),
        });
    }
}

/// Like [`save`], followed by the locations of the replicas.
pub(crate) fn save_with_locations(namesystem: &Namesystem) -> Result<Vec<(Section, Bytes)>> {
    let mut image = save(namesystem)?;
    let mut source = LocationSource::new(namesystem.view(), namesystem.blocks());
    image.extend(std::iter::from_fn(|| {
        source.next_chunk(namesystem.blocks())
    }));
    Ok(image)
}

/// Saves the namespace using all cores, as a NameNode does.
pub(crate) fn save(namesystem: &Namesystem) -> Result<Vec<(Section, Bytes)>> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    Ok(runtime.block_on(async {
        let mut saving = ImageSaving::new(Cores, ImageSource::new(namesystem.view()));
        let mut image = Vec::new();
        while let Some(chunk) = saving.next().await {
            image.push(chunk);
        }
        image
    }))
}

/// Loads an image using all cores, as a NameNode does at startup.
pub(crate) fn load(image: &[(Section, Bytes)], blocks: BlockConfig) -> Result<Namesystem> {
    let config = NamesystemConfig::default();
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(async {
        let mut loading = ImageLoading::new(Cores, &config);
        for (section, chunk) in image {
            loading.feed(*section, chunk.clone()).await?;
        }
        let loaded = loading.finish().await?;
        Ok(namesystem_of(&Cores, config, blocks, 42, loaded).await)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_namespace_round_trips() {
        let settings = Settings {
            files: Some(250),
            ..Settings::new(std::env::temp_dir())
        };
        let result = run(&settings).unwrap();
        let figures: Vec<&str> = result.rows.iter().map(|row| row.figure.as_str()).collect();
        assert_eq!(figures, ["save", "load", "image size", "tree memory"]);
        assert!(result.rows.iter().all(|row| row.median > 0.0));
        // 250 files, 3 directories and the root.
        assert_eq!(build(250).memory_estimate().inodes, 254);
    }
}
