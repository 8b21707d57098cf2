//! The checksum files of lent replicas, in HDFS's format.
//!
//! A client can keep its descriptors longer than the DataNode runs, so these files have names, by
//! which the next process finds them and keeps them in step with their replicas. They are never
//! synced, because a power failure ends their readers too. Instead, each process rewrites a file
//! before it lends it for the first time.

use super::Volume;
use super::loans::BorrowerKind;
use crate::StoreError;
use crate::adopted::MetaHeader;
use crate::layout::parse_block_name;
use hadal_env::{Disk, DiskHealth, File, OpenOptions};
use hadal_types::BlockId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::path::PathBuf;

const DIR: &str = "lent";
/// The maximum number of files on a volume.
const FILES_MAX: usize = 16_384;
const WRITE_BYTES: usize = 256 << 10;

/// Each way of reading has its own file, because what safely stops one reader breaks the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Usage {
    Streamed,
    Mapped,
}

impl Usage {
    const ALL: [Self; 2] = [Self::Streamed, Self::Mapped];

    pub(crate) fn of(kind: BorrowerKind) -> Self {
        match kind {
            BorrowerKind::Notified | BorrowerKind::Streaming => Self::Streamed,
            BorrowerKind::Mapping => Self::Mapped,
        }
    }

    fn suffix(self) -> &'static str {
        match self {
            Self::Streamed => ".streamed",
            Self::Mapped => ".mapped",
        }
    }
}

/// For each file, whether it is known to match its replica.
type FileTable = BTreeMap<(BlockId, Usage), bool>;

/// The files of all shards. Only the shard that owns a block changes its files.
#[derive(Debug, Default)]
pub(crate) struct LentFiles(Mutex<FileTable>);

/// The lent checksum files of a volume.
pub(crate) struct LentChecksums<'a, D: Disk>(pub(crate) &'a Volume<D>);

impl<D: Disk> LentChecksums<'_, D> {
    fn files(&self) -> MutexGuard<'_, FileTable> {
        let files = &self.0.shared.lent.0;
        files.lock()
    }

    pub(crate) fn path(&self, id: BlockId, usage: Usage) -> PathBuf {
        self.0.dir.join(DIR).join(format!("{id}{}", usage.suffix()))
    }

    /// Finds the files that earlier processes lent.
    pub(crate) async fn load(&self) -> Result<(), StoreError> {
        let entries = match self.0.disk.read_dir(&self.0.dir.join(DIR)).await {
            Err(error) if error.is_not_found() => return Ok(()),
            other => self.0.check(other)?,
        };
        for entry in entries {
            for usage in Usage::ALL {
                if let Some(id) = entry
                    .name
                    .strip_suffix(usage.suffix())
                    .and_then(parse_block_name)
                {
                    self.files().insert((id, usage), false);
                }
            }
        }
        Ok(())
    }

    /// Returns the usages for which a block has a file.
    pub(crate) fn usages(&self, id: BlockId) -> Vec<Usage> {
        let files = self.files();
        let all = Usage::ALL.into_iter();
        all.filter(|usage| files.contains_key(&(id, *usage)))
            .collect()
    }

    /// Returns whether a file can be lent as it is.
    pub(crate) fn is_current(&self, id: BlockId, usage: Usage) -> bool {
        self.files().get(&(id, usage)) == Some(&true)
    }

    /// Creates a file, or updates it in place.
    pub(crate) async fn publish(
        &self,
        id: BlockId,
        usage: Usage,
        content: &[u8],
    ) -> Result<(), StoreError> {
        let (volume, path) = (self.0, self.path(id, usage));
        if volume.health() != DiskHealth::Responsive {
            let reason = "its disk is not responding";
            return Err(StoreError::NotLent { id, reason });
        }
        let _editing = volume.editing_lent.lock().await;
        {
            let mut files = self.files();
            if files.len() >= FILES_MAX && !files.contains_key(&(id, usage)) {
                let reason = "too many replicas on its volume are in use";
                return Err(StoreError::NotLent { id, reason });
            }
            files.insert((id, usage), false);
        }
        let file = volume.check(match volume.disk.open(&path, OpenOptions::create()).await {
            Err(error) if error.is_not_found() => {
                volume.check(volume.disk.create_dir_all(&volume.dir.join(DIR)).await)?;
                volume.disk.open(&path, OpenOptions::create()).await
            }
            other => other,
        })?;
        // The header goes last, because it lets the readers of a suspended file back in.
        let (header, checksums) = content.split_at(MetaHeader::BYTES);
        self.write(&file, checksums, header.len()).await?;
        volume.check(file.truncate(content.len() as u64).await)?;
        self.write(&file, header, 0).await?;
        self.files().insert((id, usage), true);
        Ok(())
    }

    async fn write(
        &self,
        file: &D::File,
        bytes: &[u8],
        mut offset: usize,
    ) -> Result<(), StoreError> {
        for part in bytes.chunks(WRITE_BYTES) {
            self.0.write_bytes(file, part, offset as u64).await?;
            offset += part.len();
        }
        Ok(())
    }

    /// Keeps readers from what follows the first `chunks` chunks, which is about to change, until
    /// the next [`Self::publish`].
    pub(crate) async fn suspend(&self, id: BlockId, chunks: u64) -> Result<(), StoreError> {
        // A reader that hits an error must already know that its descriptors are stale.
        self.0.loans.recall(id);
        for usage in self.usages(id) {
            Box::pin(self.suspend_file(id, usage, chunks)).await?;
        }
        Ok(())
    }

    async fn suspend_file(&self, id: BlockId, usage: Usage, chunks: u64) -> Result<(), StoreError> {
        let volume = self.0;
        let _editing = volume.editing_lent.lock().await;
        self.files().entry((id, usage)).and_modify(|it| *it = false);
        let file = match volume
            .disk
            .open(&self.path(id, usage), OpenOptions::write())
            .await
        {
            Err(error) if error.is_not_found() => return Ok(()),
            other => volume.check(other)?,
        };
        let length = volume.check(file.length().await)?;
        let kept = MetaHeader::BYTES as u64 + 4 * chunks;
        match usage {
            Usage::Streamed if length > kept => volume.check(file.truncate(kept).await),
            // An unknown version makes libhdfs3 drop its descriptors and read over TCP.
            Usage::Mapped if length > 0 => self.write(&file, &[0, 0], 0).await,
            _ => Ok(()),
        }
    }

    /// Stops all readers for good, because the block is getting another data file.
    pub(crate) async fn revoke(&self, id: BlockId) -> Result<(), StoreError> {
        self.suspend(id, 0).await?;
        self.release(id).await
    }

    /// Removes the files of a replica that is leaving the volume. Streams in progress continue.
    pub(crate) async fn release(&self, id: BlockId) -> Result<(), StoreError> {
        self.0.loans.recall(id);
        for usage in self.usages(id) {
            if usage == Usage::Mapped {
                // This reader's cache never expires, and the block may return with other contents.
                match Box::pin(self.suspend_file(id, usage, 0)).await {
                    Ok(()) | Err(StoreError::OutOfSpace { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            let _editing = self.0.editing_lent.lock().await;
            Box::pin(self.remove(id, usage)).await?;
        }
        Ok(())
    }

    async fn remove(&self, id: BlockId, usage: Usage) -> Result<(), StoreError> {
        self.files().remove(&(id, usage));
        match self.0.disk.remove_file(&self.path(id, usage)).await {
            Err(error) if error.is_not_found() => Ok(()),
            other => self.0.check(other),
        }
    }

    /// Removes the files that no client has open, among the blocks that this shard `owns`.
    pub(crate) async fn sweep(&self, owns: impl Fn(BlockId) -> bool) -> Result<(), StoreError> {
        let volume = self.0;
        let files: Vec<_> = self.files().keys().copied().collect();
        for (id, usage) in files.into_iter().filter(|(id, _)| owns(*id)) {
            let _editing = volume.editing_lent.lock().await;
            if volume.loans.has_borrower(id) {
                continue;
            }
            let _lock = match volume.disk.lock(&self.path(id, usage)).await {
                Err(error) if error.is_locked() => continue,
                // The file does not exist, and locking could not create it.
                Err(error) if error.is_not_found() || error.is_full() => None,
                other => Some(volume.check(other)?),
            };
            // A new borrower may have been given the path in the meantime.
            if !volume.loans.has_borrower(id) {
                self.remove(id, usage).await?;
            }
        }
        Ok(())
    }
}
