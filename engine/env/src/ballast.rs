//! Space that a node holds back in case another program fills its disk.

use crate::{Disk, DiskError, File, OpenOptions, Space};
use std::path::Path;

const NAME: &str = "ballast";
/// The ballast takes at most one part in this many of a small disk.
const DISK_PARTS: u64 = 32;
/// The ballast is created only if this many times its size is free, so that it does not flap.
const HEADROOM: u64 = 4;

/// A preallocated file without contents. Release it only when work needs the space, because the
/// program that filled the disk may take that space too.
pub struct Ballast<'a, D> {
    /// The disk that holds `dir`.
    pub disk: &'a D,
    /// The directory of the file, which the caller must have locked.
    pub dir: &'a Path,
    /// The size on a large disk. With 0, nothing touches the disk.
    pub bytes_max: u64,
}

impl<D: Disk> Ballast<'_, D> {
    fn bytes(&self, space: Space) -> u64 {
        self.bytes_max.min(space.capacity / DISK_PARTS)
    }

    /// Creates the file if it is missing or incomplete, and the disk has room.
    ///
    /// # Errors
    /// Fails if the disk fails, but not if it is full.
    pub async fn restore(&self) -> Result<(), DiskError> {
        if self.bytes_max == 0 {
            return Ok(());
        }
        let space = self.disk.space(self.dir).await?;
        let (bytes, path) = (self.bytes(space), self.dir.join(NAME));
        if space.usable() <= HEADROOM * bytes {
            return Ok(());
        }
        let create = async {
            let file = self.disk.open(&path, OpenOptions::create()).await?;
            if file.length().await? < bytes {
                file.reserve(0, bytes).await?;
            }
            Ok::<_, DiskError>(())
        };
        match create.await {
            Err(error) if error.is_full() || error.is_unsupported() => Ok(()),
            outcome => outcome,
        }
    }

    /// Removes the file, and returns whether there was one.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn release(&self) -> Result<bool, DiskError> {
        if self.bytes_max == 0 {
            return Ok(false);
        }
        let path = self.dir.join(NAME);
        match self.disk.remove_file(&path).await {
            Err(error) if error.is_not_found() || error.is_full() => return Ok(false),
            outcome => outcome?,
        }
        let path = path.display();
        tracing::warn!("removed {path} to keep working on a full disk: free up space soon");
        // ext4 reuses freed blocks only after it has committed their release.
        self.disk.sync_dir(self.dir).await?;
        Ok(true)
    }

    /// Removes the file if less than half its size is free.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn release_if_full(&self) -> Result<(), DiskError> {
        if self.bytes_max > 0 {
            let space = self.disk.space(self.dir).await?;
            if space.usable() <= self.bytes(space) / 2 {
                self.release().await?;
            }
        }
        Ok(())
    }
}
