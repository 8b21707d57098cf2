//! Parses the entries of `datanode.dirs`, such as `[SSD]/data/1`.

use anyhow::{Context, Error, Result, ensure};
use hadal_config::config::Datanode;
use hadal_proto::storage::StorageType;
use std::path::{Path, PathBuf};

/// Returns a DataNode's directories, and the storage type of each.
///
/// # Errors
/// Fails if an entry is malformed or has an unsupported type.
pub fn data_dirs(section: &Datanode) -> Result<(Vec<PathBuf>, Vec<StorageType>)> {
    section
        .dirs
        .iter()
        .map(PathBuf::as_path)
        .map(|entry| {
            parse(entry)
                .with_context(|| format!("invalid entry {} in datanode.dirs", entry.display()))
        })
        .collect()
}

fn parse(entry: &Path) -> Result<(PathBuf, StorageType)> {
    let Some(text) = entry.to_str() else {
        return Ok((entry.to_owned(), StorageType::Disk));
    };
    let (name, dir) = match text.strip_prefix('[') {
        Some(tagged) => tagged
            .split_once(']')
            .context("the closing bracket is missing")?,
        None => ("DISK", text),
    };
    let storage_type = StorageType::from_hdfs_name(name).with_context(|| {
        format!("the storage type {name} is not supported; use SSD, DISK or ARCHIVE")
    })?;
    let dir = hadal_config::local_dir(dir.trim_start()).map_err(Error::msg)?;
    ensure!(!dir.is_empty(), "the directory is missing");
    Ok((dir.into(), storage_type))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_may_start_with_a_storage_type() {
        for (entry, expected) in [
            ("/d", StorageType::Disk),
            ("file:///d", StorageType::Disk),
            ("[DISK]file:/d", StorageType::Disk),
            ("[ssd]/d", StorageType::Ssd),
            ("[ARCHIVE] file:///d", StorageType::Archive),
        ] {
            assert_eq!(
                parse(Path::new(entry)).unwrap(),
                (PathBuf::from("/d"), expected)
            );
        }
        for entry in [
            "[RAM_DISK]/d",
            "[SSD/d",
            "[SSD]",
            "",
            "file://h/d",
            "file:///a%20b",
            "~/d",
        ] {
            assert!(parse(Path::new(entry)).is_err(), "{entry}");
        }
    }
}
