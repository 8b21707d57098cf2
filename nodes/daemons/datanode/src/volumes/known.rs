//! Keeps a list of this DataNode's volumes, stored on each volume and in `datanode.state_dir`. The
//! list distinguishes an unmounted disk from a new one. Without the list, the DataNode would treat
//! an empty mount point as a new volume and write replicas to the parent file system.

use crate::config::{DatanodeConfig, volume_dir};
use hadal_env::{Disk, DiskError, File, OpenOptions};
use hadal_types::StorageUuid;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use store_record::checksum::crc32c;
use store_replica::read_identity;

/// The file name of the list in a data directory.
const NAME: &str = "known_volumes";
/// The name of the marker file that an operator creates to accept an empty directory as a new
/// volume.
const ACCEPTED: &str = "accepted_as_new";
/// The maximum size of the list, enough for a few thousand volumes.
const BYTES_MAX: usize = 256 << 10;

/// Maps each data directory to the ID of the storage that it holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct KnownVolumes(BTreeMap<PathBuf, StorageUuid>);

/// A data directory that used to hold a volume but is now empty.
pub(crate) struct MissingVolume {
    pub(crate) dir: PathBuf,
    /// An explanation that tells the operator what to do.
    pub(crate) reason: String,
}

impl KnownVolumes {
    /// Encodes one `<storage ID> <directory>` line per volume, followed by a line with the CRC32C
    /// of the preceding lines.
    fn encode(&self) -> String {
        let lines = self.0.iter();
        let mut text: String = lines
            .map(|(dir, storage)| format!("{:032x} {}\n", storage.0, dir.display()))
            .collect();
        text += &format!("crc32c={:08x}\n", crc32c(text.as_bytes()));
        text
    }

    fn decode(text: &str) -> Option<Self> {
        let (body, crc) = text.rsplit_once("crc32c=")?;
        if crc != format!("{:08x}\n", crc32c(body.as_bytes())) {
            return None;
        }
        let line = |line: &str| {
            let (storage, dir) = line.split_once(' ')?;
            let storage = u128::from_str_radix(storage, 16).ok()?;
            Some((PathBuf::from(dir), StorageUuid(storage)))
        };
        body.lines().map(line).collect::<Option<_>>().map(Self)
    }

    /// Reads one copy of the list. Returns an empty list if the file is missing or corrupt, since
    /// the other copies have the same content.
    async fn read<D: Disk>(disk: &D, path: &Path) -> Result<Self, DiskError> {
        let file = match disk.open(path, OpenOptions::read()).await {
            Err(error) if error.is_not_found() => return Ok(Self::default()),
            other => other?,
        };
        let length =
            usize::try_from(file.length().await?).map_or(BYTES_MAX, |it| it.clamp(1, BYTES_MAX));
        let (read, buf) = file.read_at(disk.buf(length).await, 0..length, 0).await;
        let text = std::str::from_utf8(&buf.as_ref()[..read?]);
        let known = text.ok().and_then(Self::decode);
        if known.is_none() {
            tracing::warn!("{} is corrupt and will be rewritten", path.display());
        }
        Ok(known.unwrap_or_default())
    }

    async fn write<D: Disk>(&self, disk: &D, path: &Path) -> Result<(), DiskError> {
        let text = self.encode();
        let bytes = text.as_bytes();
        if bytes.len() > BYTES_MAX || Self::read(disk, path).await.is_ok_and(|old| old == *self) {
            return Ok(());
        }
        let dir = path.parent().unwrap_or(path);
        disk.create_dir_all(dir).await?;
        let new = path.with_extension("new");
        let file = disk.open(&new, OpenOptions::create()).await?;
        file.truncate(0).await?;
        let mut buf = disk.buf(bytes.len()).await;
        buf.as_mut()[..bytes.len()].copy_from_slice(bytes);
        file.write_at(buf, 0..bytes.len(), 0).await.0?;
        file.sync_data().await?;
        disk.rename(&new, path).await?;
        disk.sync_dir(dir).await
    }

    /// Merges all copies of the list and finds the data directories that used to hold a volume but
    /// are now empty.
    pub(crate) async fn find<D: Disk>(
        disk: &D,
        config: &DatanodeConfig,
    ) -> (Self, Vec<MissingVolume>) {
        let mut known = Self::default();
        let (mut present, mut empty) = (BTreeSet::new(), Vec::new());
        for dir in &config.dirs {
            match read_identity(disk, &volume_dir(dir)).await {
                Ok(Some(identity)) => {
                    present.insert(identity.storage);
                    known.add_from(disk, &dir.join(NAME)).await;
                }
                Ok(None) => empty.push(dir),
                // Opening the directory will hit the same error and report it.
                Err(_) => {}
            }
        }
        if let Some(path) = state_file(config) {
            known.add_from(disk, &path).await;
        }
        for (dir, storage) in &known.0 {
            if !config.dirs.contains(dir) && !present.contains(storage) {
                tracing::warn!(
                    "{} is no longer in datanode.dirs, so the replicas on its volume {storage} will not be served",
                    dir.display()
                );
            }
        }
        let mut missing = Vec::new();
        for dir in empty {
            // The volume is not missing if it has moved to another directory.
            let Some(storage) = known
                .0
                .get(dir)
                .filter(|storage| !present.contains(*storage))
            else {
                continue;
            };
            if disk.exists(&dir.join(ACCEPTED)).await.unwrap_or(false) {
                tracing::info!("{} is a new volume that replaces {storage}", dir.display());
                continue;
            }
            missing.push(MissingVolume {
                reason: format!(
                    "it is empty, but used to hold volume {storage}: is its disk mounted? If the disk was replaced, accept the new one with `hadal datanode --id {} -acceptVolume {}` and restart this DataNode",
                    config.name,
                    dir.display()
                ),
                dir: dir.clone(),
            });
        }
        (known, missing)
    }

    async fn add_from<D: Disk>(&mut self, disk: &D, path: &Path) {
        match Self::read(disk, path).await {
            Ok(other) => self.0.extend(other.0),
            Err(error) => tracing::warn!("cannot read the list of known volumes: {error}"),
        }
    }

    /// Records which volume is currently in each directory, and writes the list. A directory whose
    /// volume has failed keeps its entry, because the volume may come back.
    pub(crate) async fn remember<D: Disk>(
        mut self,
        disk: &D,
        config: &DatanodeConfig,
        alive: &BTreeMap<PathBuf, StorageUuid>,
    ) {
        self.0.retain(|dir, _| config.dirs.contains(dir));
        for dir in &config.dirs {
            if let Some(storage) = alive.get(&volume_dir(dir)) {
                self.0.insert(dir.clone(), *storage);
            }
        }
        for dir in &config.dirs {
            if !alive.contains_key(&volume_dir(dir)) {
                continue;
            }
            let accepted = dir.join(ACCEPTED);
            let written = self.write(disk, &dir.join(NAME)).await;
            let written = match disk.exists(&accepted).await {
                Ok(true) => written.and(disk.remove_file(&accepted).await),
                _ => written,
            };
            if let Err(error) = written {
                tracing::warn!("cannot write the list of known volumes: {error}");
            }
        }
        if let Some(path) = state_file(config)
            && let Err(error) = self.write(disk, &path).await
        {
            tracing::warn!(
                "{error}: this DataNode cannot detect that all of its disks are missing at startup; set datanode.state_dir to a directory on another disk"
            );
        }
    }
}

fn state_file(config: &DatanodeConfig) -> Option<PathBuf> {
    let dir = config.state_dir.as_ref()?;
    Some(dir.join(format!("{}.volumes", config.name)))
}

/// Marks an empty data directory so that the DataNode accepts it as a new volume, even though the
/// directory used to hold a different volume. The DataNode creates the new volume the next time it
/// starts.
///
/// # Errors
/// Returns a message if the directory holds a volume or is not writable.
pub fn accept_volume(dir: &Path) -> Result<(), String> {
    let display_path = dir.display();
    if volume_dir(dir).join("VERSION").exists() {
        return Err(format!(
            "{display_path} already holds a volume, so there is nothing to accept"
        ));
    }
    std::fs::create_dir_all(dir)
        .and_then(|()| std::fs::File::create(dir.join(ACCEPTED))?.sync_all())
        .and_then(|()| std::fs::File::open(dir)?.sync_all())
        .map_err(|error| format!("cannot write to {display_path}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_round_trips_and_rejects_truncation() {
        let known = KnownVolumes(BTreeMap::from([
            (PathBuf::from("/data/1"), StorageUuid(7)),
            (PathBuf::from("/data/a disk"), StorageUuid(u128::MAX)),
        ]));
        let text = known.encode();
        assert_eq!(KnownVolumes::decode(&text), Some(known));
        for prefix_len in 0..text.len() {
            assert_eq!(
                KnownVolumes::decode(&text[..prefix_len]),
                None,
                "{prefix_len}"
            );
        }
    }
}
