//! Keeps a list of this DataNode's volumes, stored on each volume and in `datanode.state_dir`. The
//! list distinguishes an unmounted disk from a new one. Without the list, the DataNode would treat
//! an empty mount point as a new volume and write replicas to the parent file system.

use super::dir::{DataDir, Stage};
use crate::config::{DatanodeConfig, volume_dir};
use futures_util::lock::Mutex;
use hadal_env::{Disk, DiskError, Env, File, OpenOptions, within};
use hadal_types::{StorageUuid, shell_word};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use store_record::checksum::crc32c;

/// The file name of the list in a data directory.
const NAME: &str = "known_volumes";
/// The name of the marker file that an operator creates to accept an empty directory as a new
/// volume.
const ACCEPTED: &str = "accepted_as_new";
/// The maximum size of the list, enough for a few thousand volumes.
const BYTES_MAX: usize = 256 << 10;

/// How long to wait for `datanode.state_dir`, whose disk may be hung too.
pub(crate) const STATE_WAIT_MS: u64 = 10_000;

/// Maps each data directory to the ID of the storage that it holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct KnownVolumes(BTreeMap<PathBuf, StorageUuid>);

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
}

/// A nameservice's current list, merged from all of its copies.
#[derive(Default)]
pub(crate) struct VolumeList {
    known: RefCell<KnownVolumes>,
    /// The volumes that the list had at startup, but that were no longer configured.
    left_out: OnceCell<Vec<StorageUuid>>,
    writing_state_file: Mutex<()>,
}

impl VolumeList {
    /// Merges one copy into the list, and returns whether it could be read. Earlier copies win.
    async fn merge<D: Disk>(&self, disk: &D, path: &Path) -> bool {
        match KnownVolumes::read(disk, path).await {
            Ok(mut other) => {
                other.0.append(&mut self.known.take().0);
                self.known.replace(other);
                true
            }
            Err(error) => {
                tracing::warn!("cannot read the list of known volumes: {error}");
                false
            }
        }
    }

    /// Reads the copy in `datanode.state_dir`. Returns whether it shows that there never was a
    /// volume.
    pub(super) async fn read_state_file(&self, env: &impl Env, config: &DatanodeConfig) -> bool {
        let Some(path) = state_file(config) else {
            return false;
        };
        let is_read = within(env, STATE_WAIT_MS, self.merge(env.disk(), &path)).await;
        if is_read.is_none() {
            tracing::warn!("cannot read {}: its disk does not respond", path.display());
        }
        is_read == Some(true) && self.known.borrow().0.is_empty()
    }

    pub(super) async fn read_from<D: Disk>(&self, dir: &DataDir<D>) {
        self.merge(&dir.disk, &dir.path.join(NAME)).await;
    }

    /// Checks that the empty `dir` may become a new volume. The error tells the operator what to do.
    pub(super) async fn check_new<D: Disk>(
        &self,
        config: &DatanodeConfig,
        dir: &DataDir<D>,
        all: &[Rc<DataDir<D>>],
    ) -> Result<(), String> {
        let storage = self.known.borrow().0.get(&dir.path).copied();
        // The volume is not missing if it has moved to another directory.
        let Some(storage) = storage.filter(|it| !is_present(*it, all)) else {
            return Ok(());
        };
        let (name, path) = (&config.name, dir.path.display());
        if dir
            .disk
            .exists(&dir.path.join(ACCEPTED))
            .await
            .unwrap_or(false)
        {
            tracing::info!("{path} is a new volume that replaces {storage}");
            return Ok(());
        }
        Err(format!(
            "it is empty, but used to hold volume {storage}: is its disk mounted? If the disk was replaced, accept the new one with `hadal datanode --id {0} -acceptVolume {1}`, and then restart this DataNode or run `hadal dfsadmin -reconfig datanode {0} start`",
            shell_word(name),
            shell_word(&path)
        ))
    }

    /// Records which volume is in each directory, and forgets the directories that are no longer
    /// configured. A directory whose volume has failed keeps its entry, because it may come back.
    pub(crate) fn update<D: Disk>(&self, dirs: &[Rc<DataDir<D>>]) {
        let known = &mut self.known.borrow_mut().0;
        let is_listed = |path: &PathBuf| dirs.iter().any(|dir| dir.path == *path);
        let mut removed = Vec::new();
        for (path, storage) in known.extract_if(.., |path, _| !is_listed(path)) {
            if !is_present(storage, dirs) {
                removed.push(storage);
                tracing::warn!(
                    "{} is no longer in datanode.dirs, so the replicas on its volume {storage} will not be served",
                    path.display()
                );
            }
        }
        // The store remembers the replicas of a volume that is removed later.
        self.left_out.get_or_init(|| removed);
        known.extend(
            dirs.iter()
                .filter_map(|dir| Some((dir.path.clone(), dir.storage.get()?))),
        );
    }

    /// Returns whether this DataNode may have replicas that it knows nothing about.
    pub(crate) fn lacks_former_volume<D: Disk>(&self, dirs: &[Rc<DataDir<D>>]) -> bool {
        let mut left_out = self.left_out.get().into_iter().flatten();
        left_out.any(|storage| !is_present(*storage, dirs))
    }

    pub(crate) async fn write_to<D: Disk>(&self, dir: &DataDir<D>) {
        let _writing = dir.writing_list.lock().await;
        let (known, accepted) = (self.known.borrow().clone(), dir.path.join(ACCEPTED));
        let written = known.write(&dir.disk, &dir.path.join(NAME)).await;
        let written = match dir.disk.exists(&accepted).await {
            Ok(true) => written.and(dir.disk.remove_file(&accepted).await),
            _ => written,
        };
        if let Err(error) = written
            && dir.stage() < Stage::Closed
        {
            tracing::warn!("cannot write the list of known volumes: {error}");
        }
    }

    pub(crate) async fn write_state_file<D: Disk>(&self, disk: &D, config: &DatanodeConfig) {
        let _writing = self.writing_state_file.lock().await;
        let known = self.known.borrow().clone();
        if let Some(path) = state_file(config)
            && let Err(error) = known.write(disk, &path).await
        {
            tracing::warn!(
                "{error}: this DataNode cannot detect that all of its disks are missing at startup; set datanode.state_dir to a directory on another disk"
            );
        }
    }
}

fn is_present<D: Disk>(storage: StorageUuid, dirs: &[Rc<DataDir<D>>]) -> bool {
    dirs.iter().any(|dir| dir.found_storage() == Some(storage))
}

fn state_file(config: &DatanodeConfig) -> Option<PathBuf> {
    let dir = config.state_dir.as_ref()?;
    Some(dir.join(format!("{}.volumes", config.name)))
}

/// Marks an empty data directory so that the DataNode accepts it as a new volume, even though the
/// directory used to hold a different volume. The DataNode creates the new volume the next time it
/// starts or is reconfigured.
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
