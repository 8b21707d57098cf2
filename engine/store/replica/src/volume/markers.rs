//! Ties write buffers to one use of a volume.
//!
//! Before a process publishes any buffer, it creates the empty file `buffered.NONCE` in the volume's
//! directory, and every label repeats the nonce. Opening the volume for anything but a drain
//! removes the file, even in a process that cannot see the buffers. A leftover buffer whose marker
//! still exists therefore belongs to a replica that has not been deleted or changed since.
//!
//! Markers need no sync, because a power failure erases the buffers too.

use super::Volume;
use crate::StoreError;
use hadal_env::{Disk, OpenOptions};
use std::collections::BTreeSet;
use std::path::PathBuf;

const PREFIX: &str = "buffered.";

/// The marker files of a volume.
pub(crate) struct Markers<'a, D: Disk>(pub(crate) &'a Volume<D>);

impl<D: Disk> Markers<'_, D> {
    fn path(&self, nonce: u64) -> PathBuf {
        self.0.dir.join(format!("{PREFIX}{nonce}"))
    }

    /// Lets all shards use write buffers on this volume, if the process has any.
    pub(super) async fn create(&self) -> Result<(), StoreError> {
        let (disk, current) = (&self.0.disk, &self.0.shared.nonce);
        if let (Some(buffers), None) = (disk.write_buffers(), current.get()) {
            let nonce = buffers.nonce();
            disk.open(&self.path(nonce), OpenOptions::create()).await?;
            current.get_or_init(|| nonce);
        }
        Ok(())
    }

    pub(crate) async fn list(&self) -> Result<BTreeSet<u64>, StoreError> {
        let entries = self.0.check(self.0.disk.read_dir(&self.0.dir).await)?;
        let names = entries.iter().filter_map(|it| it.name.strip_prefix(PREFIX));
        Ok(names.filter_map(|nonce| nonce.parse().ok()).collect())
    }

    pub(crate) async fn remove(&self, nonce: u64) -> Result<(), StoreError> {
        self.0
            .check(self.0.disk.remove_file(&self.path(nonce)).await)
    }
}
