//! Reads a file sequentially from any file system.

use super::local_reader::LocalReader;
use super::path::PathData;
use crate::shell::failure::{At, Failure};
use bytes::Bytes;
use hadal_client::{Chunks, Client, File, Order, Parts};
use hadal_types::InodeId;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The length of the largest file that the cluster writes in a batch.
pub(crate) const SMALL_FILE_MAX: u64 = hadal_proto::transfer::BATCHED_BLOCK_MAX as u64;

/// An open file, or standard input.
pub(crate) struct Reader {
    pub(crate) display_path: String,
    source: Source,
    /// Offset of the next byte.
    pub(crate) position: u64,
    /// The file's length when it was opened. This is 0 for pipes and standard input.
    pub(crate) length: u64,
    /// The file's inode ID, or `None` for standard input.
    pub(crate) inode: Option<InodeId>,
}

enum Source {
    Cluster(Client, File, Chunks),
    Local(LocalReader),
    /// The unread bytes of a small local file.
    Memory(Bytes),
}

impl Reader {
    /// Opens a file. Its status must already have been looked up.
    pub(crate) async fn open(path: &PathData) -> Result<Self, Failure> {
        if path.is_dir() {
            return Err(Failure::is_directory(&path.display_path));
        }
        let (length, inode, source) = match path.fs.client() {
            Some(client) => {
                let file = client.dfs.open(&path.path).await.at(&path.display_path)?;
                let (dfs, inode, chunks) = (client.dfs.clone(), file.ino(), file.chunks(..));
                (
                    file.len(),
                    InodeId(inode),
                    Source::Cluster(dfs, file, chunks),
                )
            }
            None => {
                let (file, metadata) = path.on_disk(LocalReader::open).await?;
                (metadata.len(), InodeId(metadata.ino()), Source::Local(file))
            }
        };
        Ok(Self {
            display_path: path.display_path.clone(),
            source,
            position: 0,
            length,
            inode: Some(inode),
        })
    }

    /// Like [`Self::open`], but reads a small local file in the same blocking call, and closes it.
    pub(crate) async fn open_to_copy(path: &PathData) -> Result<Self, Failure> {
        if path.fs.is_local()
            && path.require()?.length <= SMALL_FILE_MAX
            && let Some((bytes, inode)) = path.on_disk(read_small).await?
        {
            return Ok(Self {
                display_path: path.display_path.clone(),
                position: 0,
                length: bytes.len() as u64,
                inode: Some(inode),
                source: Source::Memory(bytes),
            });
        }
        Self::open(path).await
    }

    pub(crate) fn standard_input() -> Self {
        Self {
            display_path: "-".into(),
            source: Source::Local(LocalReader::standard_input()),
            position: 0,
            length: 0,
            inode: None,
        }
    }

    /// Seeks to `position`. Must be called before the first read.
    pub(crate) fn start_at(&mut self, position: u64) -> Result<(), Failure> {
        debug_assert_eq!(self.position, 0);
        self.position = position;
        match &mut self.source {
            Source::Cluster(_, file, chunks) => *chunks = file.chunks(position..),
            Source::Memory(bytes) => *bytes = bytes.slice(position.min(self.length) as usize..),
            // A pipe cannot seek, even to offset 0.
            Source::Local(_) if position == 0 => {}
            Source::Local(file) => file.seek(position).at(&self.display_path)?,
        }
        Ok(())
    }

    /// Returns the next bytes, or `None` at the end of the file.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let bytes = match &mut self.source {
            Source::Cluster(_, _, chunks) => chunks.next_chunk().await.at(&self.display_path)?,
            Source::Local(file) => file.next().await.at(&self.display_path)?,
            Source::Memory(bytes) => Some(std::mem::take(bytes)).filter(|it| !it.is_empty()),
        };
        self.position += bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
        Ok(bytes)
    }

    /// Returns the rest of a file in the cluster in large parts, or `None` for any other source.
    pub(crate) fn parts(&self, order: Order) -> Option<Parts> {
        match &self.source {
            Source::Cluster(_, file, _) => Some(file.parts(self.position.., order)),
            Source::Local(_) | Source::Memory(_) => None,
        }
    }

    /// Resumes a read that reached the end of the file, to pick up newly appended bytes. This works
    /// even if the file has been renamed. Fails with [`Failure::NotFound`] if the file was deleted
    /// from the cluster.
    pub(crate) async fn resume(&mut self) -> Result<(), Failure> {
        match &mut self.source {
            Source::Cluster(dfs, file, chunks) => {
                *file = dfs.open(&file.pinned_path()).await.at(&self.display_path)?;
                *chunks = file.chunks(self.position..);
                Ok(())
            }
            Source::Local(file) => file.seek(self.position).at(&self.display_path),
            Source::Memory(_) => Ok(()),
        }
    }
}

/// Reads a whole file. Returns `None` unless it is small and regular.
fn read_small(path: &Path) -> io::Result<Option<(Bytes, InodeId)>> {
    // Opening a pipe and closing it again would break its writer.
    if !path.metadata()?.is_file() {
        return Ok(None);
    }
    let file = std::fs::File::open(path)?;
    let metadata = file.metadata()?;
    let mut data = Vec::with_capacity(metadata.len().min(SMALL_FILE_MAX) as usize);
    let length = file.take(SMALL_FILE_MAX + 1).read_to_end(&mut data)?;
    Ok((length as u64 <= SMALL_FILE_MAX).then(|| (data.into(), InodeId(metadata.ino()))))
}
