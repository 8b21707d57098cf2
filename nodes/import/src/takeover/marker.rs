//! Records how far the import has progressed in one of Hadal's directories.

use super::error::{Result, TakeoverError, io_error};
use crate::disks::if_found;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirEntry, File};
use std::io::{self, Read};
use std::path::Path;

const NAME: &str = "import.json";
const BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// Hadal has never served from the directory, and may not yet.
    Importing,
    Imported,
    /// `hadal import finalize` has run on this host.
    Finalized,
    /// The operator has given up the directory's contents, and Hadal may not start on it.
    RolledBack,
}

/// The contents of `import.json`, which is replaced atomically.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Marker {
    pub(super) stage: Stage,
    /// On a JournalNode: the txid of HDFS's last change, by namespace ID.
    pub(super) last_changes: BTreeMap<u32, u64>,
    /// On a DataNode: the nameservice that took over each block pool, by pool ID.
    pub(super) pools: BTreeMap<String, String>,
}

impl Marker {
    pub(super) fn new(stage: Stage) -> Self {
        Self {
            stage,
            last_changes: BTreeMap::new(),
            pools: BTreeMap::new(),
        }
    }

    pub(super) fn read(dir: &Path) -> Result<Option<Self>> {
        let path = dir.join(NAME);
        let Some(file) = if_found(File::open(&path)).map_err(io_error(&path))? else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        file.take(BYTES_MAX)
            .read_to_end(&mut bytes)
            .map_err(io_error(&path))?;
        serde_json::from_slice(&bytes).map(Some).map_err(|error| {
            let reason = error.to_string();
            TakeoverError::DamagedMarker { path, reason }
        })
    }

    pub(super) fn write(&self, dir: &Path) -> Result<()> {
        let bytes = serde_json::to_vec_pretty(self).expect("all keys are strings or numbers");
        crate::durable::write(dir, NAME, &bytes).map_err(io_error(dir))
    }
}

pub(super) fn exists(dir: &Path) -> bool {
    dir.join(NAME).exists()
}

pub(super) fn stage(dir: &Path) -> Result<Option<Stage>> {
    Ok(Marker::read(dir)?.map(|marker| marker.stage))
}

pub(super) fn set_stage(dir: &Path, stage: Stage) -> Result<()> {
    let old = Marker::read(dir)?.unwrap_or_else(|| Marker::new(stage));
    Marker { stage, ..old }.write(dir)
}

pub(super) fn create_dir(dir: &Path) -> Result<()> {
    crate::durable::create_dir(dir).map_err(io_error(dir))
}

/// Lists a directory, apart from the marker and its temporary file.
fn contents(dir: &Path) -> io::Result<Vec<DirEntry>> {
    let entries = if_found(fs::read_dir(dir))?.into_iter().flatten();
    let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| {
        let name = entry.file_name();
        name != "lost+found" && !name.to_string_lossy().starts_with(NAME)
    });
    Ok(entries)
}

/// Returns whether the directory holds data that did not come from an import.
pub(super) fn has_other_data(dir: &Path) -> Result<bool> {
    Ok(!exists(dir) && !contents(dir).map_err(io_error(dir))?.is_empty())
}

/// Durably removes what an earlier import left behind. Returns whether there was such an import.
pub(super) fn empty_if_rolled_back(dir: &Path) -> Result<bool> {
    if stage(dir)? != Some(Stage::RolledBack) {
        return Ok(false);
    }
    let empty = || -> io::Result<()> {
        for entry in contents(dir)? {
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        File::open(dir)?.sync_all()
    };
    empty().map(|()| true).map_err(io_error(dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_encoding_is_stable() {
        for (stage, name) in [
            (Stage::Importing, "importing"),
            (Stage::Imported, "imported"),
            (Stage::Finalized, "finalized"),
            (Stage::RolledBack, "rolled_back"),
        ] {
            let text = r#"{"stage":"STAGE","last_changes":{"7":300},"pools":{"BP-1":"lake"}}"#;
            let text = text.replace("STAGE", name);
            let marker: Marker = serde_json::from_str(&text).unwrap();
            assert_eq!(marker.stage, stage);
            assert_eq!(serde_json::to_string(&marker).unwrap(), text);
        }
    }
}
