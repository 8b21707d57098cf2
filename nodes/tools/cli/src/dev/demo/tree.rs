//! The demo's data: a real directory tree, plus one large file whose contents are computed from the
//! offset.

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use hadal_types::{BlockId, mix};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// Maximum number of files without `--full`.
const FILES_MAX: usize = 5_000;
/// Maximum number of bytes without `--full`.
const BYTES_MAX: u64 = 600_000_000;
/// Number of files to generate on a host without a Rust toolchain.
const GENERATED_FILES: u64 = 1_000;
/// Length of the generated file. It is over 1 GiB and deliberately not a round number.
pub(super) const BIG_BYTES: u64 = (1 << 30) + 12_345_679;

/// A file in the tree.
pub(super) struct Entry {
    /// The local path.
    pub(super) local: PathBuf,
    /// The path in the cluster.
    pub(super) remote: String,
    /// Length in bytes.
    pub(super) length: u64,
}

/// A tree of regular files.
pub(super) struct Tree {
    pub(super) root: PathBuf,
    pub(super) files: Vec<Entry>,
    pub(super) directories: Vec<String>,
    pub(super) bytes: u64,
}

impl Tree {
    /// Scans the tree at `path`. Defaults to the Rust toolchain directory, or failing that, to
    /// files generated in `scratch`.
    pub(super) fn collect(path: Option<&Path>, full: bool, scratch: &Path) -> Result<Self> {
        let root = match path {
            Some(path) => path.to_owned(),
            None => default_root(scratch)?,
        };
        if !root.is_dir() {
            bail!("{} is not a directory", root.display());
        }
        let mut tree = Self {
            root: root.clone(),
            files: Vec::new(),
            directories: vec!["/demo/tree".into()],
            bytes: 0,
        };
        let mut todo = vec![(root, "/demo/tree".to_owned())];
        while let Some((local, remote)) = todo.pop() {
            let mut entries: Vec<_> = std::fs::read_dir(&local)
                .with_context(|| format!("cannot list {}", local.display()))?
                .collect::<Result<_, _>>()?;
            entries.sort_by_key(std::fs::DirEntry::file_name);
            for entry in entries {
                let kind = entry.file_type()?;
                let Ok(name) = entry.file_name().into_string() else {
                    continue;
                };
                let target = format!("{remote}/{name}");
                if kind.is_dir() {
                    tree.directories.push(target.clone());
                    todo.push((entry.path(), target));
                } else if kind.is_file() {
                    let length = entry.metadata()?.len();
                    let exceeds_limit =
                        tree.files.len() >= FILES_MAX || tree.bytes + length > BYTES_MAX;
                    if full || !exceeds_limit {
                        tree.bytes += length;
                        tree.files.push(Entry {
                            local: entry.path(),
                            remote: target,
                            length,
                        });
                    }
                }
            }
        }
        if tree.files.is_empty() {
            bail!("{} contains no files", tree.root.display());
        }
        Ok(tree)
    }
}

fn default_root(scratch: &Path) -> Result<PathBuf> {
    if let Ok(output) = Command::new("rustc").args(["--print", "sysroot"]).output()
        && output.status.success()
    {
        return Ok(String::from_utf8(output.stdout)?.trim().into());
    }
    let root = scratch.join("generated");
    for index in 0..GENERATED_FILES {
        let dir = root.join(format!("dir-{}", index / 50));
        // Lengths range from 0 bytes to about 1 MiB.
        let contents = big_bytes(index << 32, (1 << (index % 21)) - 1);
        std::fs::create_dir_all(&dir)
            .and_then(|()| std::fs::write(dir.join(format!("file-{index}")), contents))
            .with_context(|| format!("cannot write to {}", dir.display()))?;
    }
    Ok(root)
}

/// Returns bytes `offset..offset + length` of the generated file.
///
/// The file repeats a random pattern, because computing every byte would take longer than storing
/// it. The period is a prime, so data that is off by any number of pages or blocks does not match.
pub(super) fn big_bytes(offset: u64, length: usize) -> Bytes {
    const PERIOD: usize = 1_000_003;
    static PATTERN: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let words = (1..).map(|index| mix(BlockId(index)));
        words.flat_map(u64::to_le_bytes).take(PERIOD).collect()
    });
    let mut out = Vec::with_capacity(length);
    while out.len() < length {
        let rest = &PATTERN[((offset + out.len() as u64) % PERIOD as u64) as usize..];
        out.extend_from_slice(&rest[..rest.len().min(length - out.len())]);
    }
    Bytes::from(out)
}
