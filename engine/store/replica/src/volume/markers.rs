//! Ties write buffers to one use of a volume, and tells whether any were lost.
//!
//! Before a process publishes any buffer, it makes a [claim](WriteBuffers::claim) and creates the
//! empty file `buffered.NONCE` in the volume's directory. Every label repeats the nonce. Opening the
//! volume for anything but a drain removes the file, even in a process that cannot see the buffers.
//! A leftover buffer whose marker still exists therefore belongs to a replica that has not been
//! deleted or changed since. A marker without its claim means that buffers may be missing.
//!
//! Markers need no sync, because a power failure erases the buffers too.

use super::{LOCK, Volume, buffer_dirs};
use crate::StoreError;
use hadal_env::{Disk, OpenOptions, WriteBuffers};
use hadal_types::StorageUuid;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use store_record::file::if_found;

const PREFIX: &str = "buffered.";
/// The marker with this number says that no buffers were lost, unless another marker shows it.
/// 0.5.0 does not track losses, and removes this marker like any other.
pub(crate) const ACCOUNTED: u64 = 0;

fn path(dir: &Path, nonce: u64) -> PathBuf {
    dir.join(format!("{PREFIX}{nonce}"))
}

/// The marker files of a volume.
pub(crate) struct Markers<'a, D: Disk>(pub(crate) &'a Volume<D>);

impl<D: Disk> Markers<'_, D> {
    /// Starts the account of this run. Lets all shards use write buffers on this volume, if the
    /// process has any and the file system can reserve space for their bytes.
    pub(super) async fn create(&self) -> Result<(), StoreError> {
        let Volume {
            disk, dir, shared, ..
        } = self.0;
        if shared.nonce.get().is_some() {
            return Ok(());
        }
        match disk
            .open(&path(dir, ACCOUNTED), OpenOptions::create())
            .await
        {
            // The next process then assumes a loss.
            Err(error) if error.is_full() => {}
            other => drop(other?),
        }
        let Some(buffers) = disk.write_buffers().filter(|it| it.is_intact()) else {
            return Ok(());
        };
        if disk.is_copy_on_write(dir).await? {
            tracing::info!(
                "hflush waits for a disk write on {}, because a copy-on-write file system cannot reserve space",
                dir.display()
            );
            return Ok(());
        }
        if let Some(location) = buffers.location() {
            buffer_dirs::record(disk, dir, location).await?;
        }
        let owner = self.0.storage.0;
        if let Some(nonce) = buffers.claim(owner) {
            let created = disk.open(&path(dir, nonce), OpenOptions::create()).await;
            created.inspect_err(|_| buffers.release(owner, nonce))?;
            shared.nonce.get_or_init(|| nonce);
        }
        Ok(())
    }

    /// Lists the markers, and has the directories of their buffers searched.
    pub(crate) async fn load(&self) -> Result<BTreeSet<u64>, StoreError> {
        let Volume { disk, dir, .. } = self.0;
        let entries = self.0.check(disk.read_dir(dir).await)?;
        if let Some(buffers) = disk.write_buffers()
            && entries.iter().any(|it| it.name == buffer_dirs::NAME)
        {
            let locations = self.0.check(buffer_dirs::read(disk, dir).await)?;
            locations.iter().for_each(|it| buffers.search_also(it));
        }
        let names = entries.iter().filter_map(|it| it.name.strip_prefix(PREFIX));
        Ok(names.filter_map(|nonce| nonce.parse().ok()).collect())
    }

    pub(crate) async fn remove(&self, nonce: u64) -> Result<(), StoreError> {
        let Volume { disk, dir, .. } = self.0;
        self.0.check(disk.remove_file(&path(dir, nonce)).await)
    }
}

impl<D: Disk> Volume<D> {
    /// Returns whether the volume may lack bytes that its previous run acknowledged from write
    /// buffers. The answer survives crashes and drains until [`crate::ReplicaStore::set_format`]
    /// starts the next run.
    pub(crate) fn has_lost_write_buffers(&self) -> bool {
        self.shared.has_lost_buffers.load(Relaxed)
    }
}

/// Records on a closed volume that it has no leftovers, if that is so, and releases its claims.
/// Unlike opening the volume, this reads no replica.
///
/// # Errors
/// Fails if the volume is in use, or if the disk fails.
pub async fn release_claims<D: Disk>(
    disk: &D,
    buffers: &dyn WriteBuffers<D::Buf>,
    dir: &Path,
    storage: StorageUuid,
) -> Result<(), StoreError> {
    let _lock = disk.lock(&dir.join(LOCK)).await?;
    let claims = buffers.claims(storage.0);
    if buffers.leftovers(storage.0).is_empty() {
        for nonce in still_claimed(buffers, storage, claims) {
            if_found(disk.remove_file(&path(dir, nonce)).await)?;
            buffers.release(storage.0, nonce);
        }
    }
    Ok(())
}

/// Returns those of `claims` that still exist. A file can appear or vanish at any time, so a claim
/// vouches for a list of leftovers only if it was found both before and after the list was made.
pub(crate) fn still_claimed<B>(
    buffers: &dyn WriteBuffers<B>,
    storage: StorageUuid,
    claims: Vec<u64>,
) -> BTreeSet<u64> {
    let now = buffers.claims(storage.0);
    claims.into_iter().filter(|it| now.contains(it)).collect()
}
