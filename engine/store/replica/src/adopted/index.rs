//! The index of the replicas that HDFS left on one volume.

use super::names::{FileName, Layout};
use bytes::{Buf, BufMut, TryGetError};
use hadal_types::{Block, BlockId, GenerationStamp};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use store_record::checksum::crc32c;

const MAGIC: &[u8; 8] = b"HADALIX1";
const ENTRY_BYTES_MIN: usize = 25;
const IS_OPEN: u8 = 1;
const HAS_DIR: u8 = 2;

/// Lists HDFS's files on one volume, so that a DataNode starts without visiting them. The import
/// writes it to [`super::INDEX_FILE`], and it never changes afterward.
///
/// ```text
/// "HADALIX1" | root | layout version (i32)
/// count (u64) | per replica: ID (i64), stamp (u64), length (u64), flags (u8), directory if flagged
/// count (u64) | per leftover: path, bytes (u64)
/// CRC32C of all of the above (u32)
/// ```
///
/// Numbers are little-endian, and a path is preceded by its length (u32). Flag 1 marks an open
/// replica, and flag 2 an explicit directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Index {
    /// HDFS's block pool directory (`current/BP-…`), relative to the directory of the index, so
    /// that the disk can be mounted elsewhere. All other paths are relative to this one.
    pub root: PathBuf,
    /// Determines the usual directory of each replica.
    pub layout: Layout,
    /// At most one entry per block, in any order. If several volumes list a block, the store picks
    /// one replica at startup.
    pub replicas: Vec<IndexEntry>,
    /// Files that hold no usable replica.
    pub leftovers: Vec<Leftover>,
}

/// A data file and its meta file, which are in the same directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IndexEntry {
    /// The block ID in the file names. See [`BlockId::from_hdfs`].
    pub hdfs_id: i64,
    /// The generation stamp in the name of the meta file.
    pub stamp: GenerationStamp,
    /// The length of the data file, in bytes.
    pub length: u64,
    /// Whether the replica was being written. The store copies it at its first startup, as RWR.
    pub is_open: bool,
    /// The directory, if it is not [`Layout::dir_of`]. For an open replica, this is `current/rbw`.
    pub dir: Option<PathBuf>,
}

/// A file to remove at finalization, such as a duplicate, a stray meta file or a partial copy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leftover {
    /// Relative to [`Index::root`].
    pub path: PathBuf,
    /// The length of the file.
    pub bytes: u64,
}

/// Describes the damage in an index or in the header of a meta file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct FormatError(pub &'static str);

impl From<TryGetError> for FormatError {
    fn from(_: TryGetError) -> Self {
        TRUNCATED
    }
}

const TRUNCATED: FormatError = FormatError("unexpected end of file");

impl IndexEntry {
    /// Returns the block under the ID that Hadal uses for it.
    #[must_use]
    pub fn block(&self) -> Block {
        Block {
            id: BlockId::from_hdfs(self.hdfs_id),
            generation_stamp: self.stamp,
            length: self.length,
        }
    }

    /// Returns the paths of the data file and the meta file, relative to [`Index::root`].
    #[must_use]
    pub fn paths(&self, layout: Layout) -> (PathBuf, PathBuf) {
        let dir = self.dir_in(layout);
        FileName::pair(self.hdfs_id, self.stamp)
            .map(|name| dir.join(name))
            .into()
    }

    /// Returns the directory of both files, relative to [`Index::root`].
    #[must_use]
    pub fn dir_in(&self, layout: Layout) -> PathBuf {
        self.dir
            .clone()
            .unwrap_or_else(|| layout.dir_of(self.hdfs_id))
    }
}

impl Index {
    /// Returns the contents of the index file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        put_path(&mut out, &self.root);
        out.put_i32_le(self.layout.version());
        out.put_u64_le(self.replicas.len() as u64);
        for entry in &self.replicas {
            out.put_i64_le(entry.hdfs_id);
            out.put_u64_le(entry.stamp.0);
            out.put_u64_le(entry.length);
            out.put_u8(u8::from(entry.is_open) * IS_OPEN + u8::from(entry.dir.is_some()) * HAS_DIR);
            if let Some(dir) = &entry.dir {
                put_path(&mut out, dir);
            }
        }
        out.put_u64_le(self.leftovers.len() as u64);
        for leftover in &self.leftovers {
            put_path(&mut out, &leftover.path);
            out.put_u64_le(leftover.bytes);
        }
        let crc = crc32c(&out);
        out.put_u32_le(crc);
        out
    }

    /// Parses the contents of an index file.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let (body, crc) = bytes.split_last_chunk().ok_or(TRUNCATED)?;
        if crc32c(body) != u32::from_le_bytes(*crc) {
            return Err(FormatError("checksum mismatch"));
        }
        let mut input = body
            .strip_prefix(MAGIC)
            .ok_or(FormatError("unknown format"))?;
        let root = get_path(&mut input)?;
        let layout = Layout::from_version(input.try_get_i32_le()?);
        let layout = layout.ok_or(FormatError("unknown layout version"))?;
        let count = input.try_get_u64_le()?;
        let mut replicas = Vec::with_capacity((count as usize).min(input.len() / ENTRY_BYTES_MIN));
        let mut leftovers = Vec::new();
        for _ in 0..count {
            let hdfs_id = input.try_get_i64_le()?;
            let stamp = GenerationStamp(input.try_get_u64_le()?);
            let (length, flags) = (input.try_get_u64_le()?, input.try_get_u8()?);
            let dir = (flags & HAS_DIR != 0).then(|| get_inner_path(&mut input));
            replicas.push(IndexEntry {
                hdfs_id,
                stamp,
                length,
                is_open: flags & IS_OPEN != 0,
                dir: dir.transpose()?,
            });
        }
        for _ in 0..input.try_get_u64_le()? {
            let (path, bytes) = (get_inner_path(&mut input)?, input.try_get_u64_le()?);
            leftovers.push(Leftover { path, bytes });
        }
        Ok(Self {
            root,
            layout,
            replicas,
            leftovers,
        })
    }

    /// Resolves [`Self::root`] against the directory of the index. It resolves `..` in the text of
    /// the path, so that Hadal's directory may be a symbolic link.
    #[must_use]
    pub fn root_in(&self, dir: &Path) -> PathBuf {
        normalize(&dir.join(&self.root))
    }

    /// Returns the value of [`Self::root`] that leads from `dir` to `root`. Both must be absolute.
    #[must_use]
    pub fn relative_root(dir: &Path, root: &Path) -> PathBuf {
        let (dir, root) = (normalize(dir), normalize(root));
        let pairs = dir.components().zip(root.components());
        let shared = pairs.take_while(|(a, b)| a == b).count();
        let up = dir.components().skip(shared).map(|_| Component::ParentDir);
        up.chain(root.components().skip(shared)).collect()
    }
}

fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir && normal.file_name().is_some() {
            normal.pop();
        } else {
            normal.push(component);
        }
    }
    normal
}

fn put_path(out: &mut Vec<u8>, path: &Path) {
    let bytes = path.as_os_str().as_bytes();
    out.put_u32_le(bytes.len() as u32);
    out.put_slice(bytes);
}

fn get_path(input: &mut &[u8]) -> Result<PathBuf, FormatError> {
    let length = input.try_get_u32_le()? as usize;
    let (bytes, rest) = input.split_at_checked(length).ok_or(TRUNCATED)?;
    *input = rest;
    Ok(OsStr::from_bytes(bytes).into())
}

/// Reads a path that must stay below the root, because the store may remove what it names.
fn get_inner_path(input: &mut &[u8]) -> Result<PathBuf, FormatError> {
    let path = get_path(input)?;
    if !path
        .components()
        .all(|it| matches!(it, Component::Normal(_)))
    {
        return Err(FormatError("a path leads out of the block pool directory"));
    }
    Ok(path)
}
