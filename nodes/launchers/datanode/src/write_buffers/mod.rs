//! Decides where a DataNode keeps its write buffers.

mod dev;
mod drain;

pub use dev::DevBuffers;
pub use drain::drain;

use anyhow::{Result, bail};
use hadal_config::Config;
use hadal_launcher::data_dirs::data_dirs;
use hadal_shard::TmpfsBuffers;
use std::path::{Path, PathBuf};

/// Lets a supervisor offer a directory. Unlike a setting's variable, it does not override the
/// configuration file, and older versions ignore it.
pub const DIR_VARIABLE: &str = "HADAL_WRITE_BUFFER_DIR";
/// The value of [`DIR_VARIABLE`] in the packaged systemd unit.
pub const PACKAGED_DIR: &str = "/run/hadal/write-buffers";
/// The limit for a DataNode of a development cluster, in bytes.
const DEV_BYTES: usize = 32 << 20;

/// The directories that `datanode.write_buffer_dir` stands for.
pub struct Directories {
    /// Where a DataNode with this process's environment creates its buffers, if anywhere.
    pub chosen: Option<PathBuf>,
    /// Where leftovers can be, apart from the directories that the volumes have recorded.
    pub searched: Vec<PathBuf>,
    dev: Option<DevBuffers>,
}

impl Directories {
    /// # Errors
    /// Fails if the setting is invalid.
    pub fn of(config: &Config) -> Result<Self> {
        let dev = hadal_config::dev_dir::of(config).and_then(|it| DevBuffers::of(it).ok());
        let offered = match &dev {
            Some(dev) => Some(dev.dir.clone()),
            None => std::env::var_os(DIR_VARIABLE)
                .map(PathBuf::from)
                .filter(|it| it.is_absolute()),
        };
        let chosen = match config.datanode.write_buffer_dir.as_str() {
            "auto" => offered.clone(),
            "off" | "" => None,
            dir if dir.starts_with('/') => Some(PathBuf::from(dir)),
            other => bail!(
                "datanode.write_buffer_dir = {other}: must be `auto', `off' or an absolute path"
            ),
        };
        let packaged = dev.is_none().then(|| PathBuf::from(PACKAGED_DIR));
        let searched = [chosen.clone(), offered, packaged]
            .into_iter()
            .flatten()
            .collect();
        Ok(Self {
            chosen,
            searched,
            dev,
        })
    }

    fn allocate(
        &self,
        buffers: &mut TmpfsBuffers,
        dir: &Path,
        id: &str,
        mut bytes: usize,
    ) -> Result<()> {
        if let Some(dev) = self.dev.as_ref().filter(|dev| dev.dir == dir) {
            dev.claim()?;
            bytes = bytes.min(DEV_BYTES);
        }
        Ok(buffers.allocate(dir, id, bytes)?)
    }
}

/// Gives the DataNode `id` up to `bytes` of write buffers, or logs why it has none.
pub(crate) fn set_up(config: &Config, id: &str, bytes: usize) -> Result<()> {
    let dirs = Directories::of(config)?;
    let mut buffers = TmpfsBuffers::new(dirs.searched.clone());
    // Opening the volumes would invalidate any leftovers that cannot be read.
    buffers.owners()?;
    match &dirs.chosen {
        None => tracing::info!(
            "hflush waits for a disk write, because there is no directory for write buffers (datanode.write_buffer_dir)"
        ),
        Some(dir) => match dirs.allocate(&mut buffers, dir, id, bytes) {
            Ok(()) => tracing::info!(
                "hflush uses {} MiB of write buffers in {}",
                buffers.capacity_bytes() >> 20,
                dir.display()
            ),
            Err(error) => tracing::warn!(
                "hflush waits for a disk write: {error:#} (datanode.write_buffer_dir)"
            ),
        },
    }
    // Even without buffers, because a volume can name a directory that has leftovers.
    buffers.install();
    Ok(())
}

/// Makes every replica store that this process opens write out its leftovers, which it would
/// otherwise invalidate. Call this at most once.
///
/// # Errors
/// Fails if there may be leftovers that cannot be read.
pub fn find_leftovers(configs: &[&Config]) -> Result<()> {
    let mut searched = Vec::new();
    for config in configs {
        searched.extend(Directories::of(config)?.searched);
    }
    let buffers = TmpfsBuffers::new(searched);
    buffers.owners()?;
    buffers.install();
    Ok(())
}

/// Returns the directories of a DataNode's volumes, in all nameservices.
///
/// # Errors
/// Fails if `datanode.dirs` is invalid.
pub fn volume_dirs(config: &Config) -> Result<Vec<PathBuf>> {
    let mut volumes = Vec::new();
    for dir in data_dirs(&config.datanode)?.0 {
        for view in config.cluster.nameservice_views() {
            let dir = config.cluster.dir_of(&view.nameservice, &dir);
            volumes.push(hadal_datanode::volume_dir(&dir));
        }
    }
    Ok(volumes)
}
