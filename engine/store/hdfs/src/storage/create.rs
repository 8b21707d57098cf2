//! Creates the directories of NameNodes and JournalNodes. Every step is durable and can be
//! repeated. HDFS considers a directory unformatted until [`write_version`] has run.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use md5::{Digest, Md5};

use super::{Role, version_text};
use crate::error::IoContext;
use crate::files::list;
use crate::{Error, Release, Result, durable};

const UNFINISHED_IMAGE: &str = "fsimage.tmp";

/// What all directories of a nameservice must agree on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Shared by the nameservices of a federation.
    pub cluster_id: String,
    /// Starts with `BP-`.
    pub block_pool_id: String,
    /// From 1 to `i32::MAX`.
    pub namespace_id: u32,
    /// When the namespace was created, in milliseconds since the Unix epoch.
    pub ctime: u64,
}

impl Identity {
    /// Returns the contents of a NameNode's or a JournalNode's `VERSION` file.
    pub fn version(&self, role: Role, release: Release) -> String {
        assert_ne!(role, Role::DataNode, "a volume has other properties");
        let (storage_type, layout) = (role.storage_type(), release.layout(role));
        let mut properties: Vec<(&str, &dyn Display)> = vec![
            ("namespaceID", &self.namespace_id),
            ("clusterID", &self.cluster_id),
            ("cTime", &self.ctime),
            ("storageType", &storage_type),
            ("layoutVersion", &layout),
        ];
        if role == Role::NameNode {
            properties.push(("blockpoolID", &self.block_pool_id));
        }
        version_text(&properties)
    }
}

/// Atomically writes `current/VERSION`, which lets HDFS use the directory.
pub fn write_version(root: &Path, text: &str) -> Result<()> {
    write_file(&root.join("current"), "VERSION", text)
}

/// Creates an empty journal. It fits any image, because its first segment may start at any txid.
pub fn create_journal(root: &Path) -> Result<()> {
    // Hadoop 2 does not create this directory, but needs it to recover a segment.
    let paxos = root.join("current/paxos");
    durable::create_dir(&paxos).context("create", &paxos)
}

/// Stores the image that `write` produces in each of a NameNode's directories, along with its
/// checksum and `seen_txid`. Fails with [`Error::AlreadyUsed`] if one has edits or a newer image.
pub fn create_name_dirs<T>(
    roots: &[PathBuf],
    txid: u64,
    write: impl FnOnce(&mut dyn Write) -> io::Result<T>,
) -> Result<T> {
    let mut dirs: Vec<PathBuf> = Vec::new();
    for root in roots {
        let dir = root.join("current");
        check_unused(&dir, txid)?;
        durable::create_dir(&dir).context("create", &dir)?;
        dirs.push(dir.canonicalize().context("open", &dir)?);
    }
    dirs.sort();
    dirs.dedup();
    let Some(first) = dirs.first() else {
        return Err(Error::NoImage { dirs });
    };

    let original = first.join(UNFINISHED_IMAGE);
    let mut out = DigestedFile {
        file: File::create(&original).context("create", &original)?,
        md5: Md5::new(),
    };
    let written = write(&mut out).context("write", &original)?;
    out.file.sync_all().context("sync", &original)?;
    for dir in &dirs[1..] {
        let path = dir.join(UNFINISHED_IMAGE);
        fs::copy(&original, &path)
            .and_then(|_| File::open(&path)?.sync_all())
            .context("write", &path)?;
    }

    let name = image_name(txid);
    let checksum = format!("{:x} *{name}\n", out.md5.finalize());
    for dir in &dirs {
        let path = dir.join(&name);
        fs::rename(dir.join(UNFINISHED_IMAGE), &path).context("create", &path)?;
        write_file(dir, &format!("{name}.md5"), &checksum)?;
        write_file(dir, "seen_txid", &format!("{txid}\n"))?;
    }
    Ok(written)
}

/// Returns the name of the image that includes the edits up to `txid`.
pub fn image_name(txid: u64) -> String {
    format!("fsimage_{txid:019}")
}

fn check_unused(dir: &Path, txid: u64) -> Result<()> {
    let mut found = list(dir, "fsimage_")?;
    found.retain(|(rest, _)| rest.parse::<u64>().is_ok_and(|other| other > txid));
    found.extend(list(dir, "edits_")?);
    match found.pop() {
        Some((_, path)) => Err(Error::AlreadyUsed { path }),
        None => Ok(()),
    }
}

fn write_file(dir: &Path, name: &str, text: &str) -> Result<()> {
    durable::write(dir, name, text.as_bytes()).context("write", &dir.join(name))
}

struct DigestedFile {
    file: File,
    md5: Md5,
}

impl Write for DigestedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.file.write(bytes)?;
        self.md5.update(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
