//! Finds out at startup which open replicas still have everything that was flushed to them.
//!
//! Flushed bytes survive a restart if the page cache and the write buffers did. The *witness*, an
//! empty file named `mounted.MOUNT.STAMP` in the volume's directory, records the
//! [mount](Disk::mount_id) under which the volume was last opened. Replicas with a generation stamp up
//! to `STAMP` may have lost bytes before that. A newer stamp comes from a writer, which has checked
//! the replica's length.
//!
//! The witness needs no sync, because whatever loses or revives it also changes the mount.

use crate::volume::Volume;
use crate::{ReplicaStore, StartupReport, StoreError};
use hadal_env::{Disk, DiskError, OpenOptions};
use hadal_types::{GenerationStamp, Planted, ReplicaState};
use std::path::Path;

const PREFIX: &str = "mounted.";

fn name_of(mount: u128, doubtful: GenerationStamp) -> String {
    format!("{PREFIX}{mount:x}.{}", doubtful.0)
}

fn parse(name: &str) -> Option<(u128, GenerationStamp)> {
    let (mount, stamp) = name.strip_prefix(PREFIX)?.split_once('.')?;
    let mount = u128::from_str_radix(mount, 16).ok()?;
    Some((mount, GenerationStamp(stamp.parse().ok()?)))
}

/// Removes the witnesses in a volume's directory, and returns what they said.
async fn remove<D: Disk>(disk: &D, dir: &Path) -> Result<Vec<(u128, GenerationStamp)>, DiskError> {
    let mut found = Vec::new();
    for entry in disk.read_dir(dir).await? {
        if let Some(witness) = parse(&entry.name) {
            disk.remove_file(&dir.join(&entry.name)).await?;
            found.push(witness);
        }
    }
    Ok(found)
}

/// Tells the next startup that the volume in `dir` may have lost flushed bytes. Call this when the
/// volume has failed, because the kernel reports a lost write only once.
///
/// # Errors
/// Fails if the file system takes no more changes. It then has to be mounted anew anyway.
pub async fn distrust_volume<D: Disk>(disk: &D, dir: &Path) -> Result<(), DiskError> {
    remove(disk, dir).await.map(drop)
}

/// What the previous run has left of a volume's continuity.
pub(super) struct Witness {
    mount: Option<u128>,
    /// `None` if any replica may have lost bytes.
    doubtful: Option<GenerationStamp>,
}

impl Witness {
    /// Removes the witness until [`Self::renew`], because startup destroys the evidence of damage.
    pub(super) async fn take<D: Disk>(volume: &Volume<D>) -> Result<Self, StoreError> {
        let mount = volume.check(volume.disk.mount_id(&volume.dir).await)?;
        let found = volume.check(remove(&volume.disk, &volume.dir).await)?;
        let current = found.into_iter().filter(|it| Some(it.0) == mount);
        let doubtful = current.map(|it| it.1).max();
        Ok(Self { mount, doubtful })
    }

    /// Marks the replicas in `store` that have lost nothing, and leaves a witness for the next run.
    pub(super) async fn renew<D: Disk>(
        self,
        store: &ReplicaStore<D>,
        volume: &Volume<D>,
        report: &StartupReport,
    ) -> Result<(), StoreError> {
        // Such a slot may have been the newest version of any replica.
        let has_lost_slots = report.damaged_slots > 0 || !report.unreadable_slots.is_empty();
        let is_continuous = !has_lost_slots && !volume.has_lost_write_buffers();
        let earlier = self.doubtful.filter(|_| is_continuous);
        let mut doubtful = self.doubtful.unwrap_or_default();
        for replica in store.inner.map.borrow().unfinalized() {
            debug_assert_eq!(replica.state(), ReplicaState::Rwr);
            let is_whole = earlier.is_some_and(|it| it < replica.stamp())
                && !report.irregular.contains(&replica.id);
            if is_whole || Planted::TrustReplicasAfterReboot.is_on() {
                replica.meta.borrow_mut().history.has_all_flushes = true;
            } else {
                doubtful = doubtful.max(replica.stamp());
            }
        }
        // The stamps of postponed replicas are unknown.
        let Some(mount) = self.mount.filter(|_| report.postponed.is_empty()) else {
            return Ok(());
        };
        let path = volume.dir.join(name_of(mount, doubtful));
        match volume.disk.open(&path, OpenOptions::create()).await {
            Err(error) if error.is_full() => Ok(()),
            other => volume.check(other).map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Witnesses exist on disk, so their names must never change.
    #[test]
    fn name_is_stable() {
        let witness = (0xabc, GenerationStamp(1001));
        assert_eq!(name_of(witness.0, witness.1), "mounted.abc.1001");
        assert_eq!(parse("mounted.abc.1001"), Some(witness));
    }
}
