//! Renames and removes a replica's two files.
//!
//! Two files cannot be renamed atomically, so the data file's prefix is authoritative: `blk_`,
//! `trash_`, `del_` or `bad_`. The meta file has the same name plus `.meta`. If a crash leaves the
//! two names out of sync, [`repair_meta_names`] fixes the meta file's name at the next startup.

use super::idle::IdleTable;
use super::listing::Listing;
use crate::StoreError;
use crate::volume::Volume;
use hadal_env::{DirEntry, Disk, DiskError};
use hadal_types::BlockId;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

pub(crate) const META_SUFFIX: &str = ".meta";

/// Returns the path of the meta file for the given data file.
#[must_use]
pub fn meta_path(data: &Path) -> PathBuf {
    let mut path = data.as_os_str().to_owned();
    path.push(META_SUFFIX);
    path.into()
}

/// Returns whether the file existed, given the result of renaming or removing it. The file can be
/// missing if an operator removed it, or if an earlier, canceled call already completed this step.
fn existed<D: Disk>(volume: &Volume<D>, result: Result<(), DiskError>) -> Result<bool, StoreError> {
    match result {
        Err(error) if error.is_not_found() => Ok(false),
        other => volume.check(other).map(|()| true),
    }
}

/// Renames a data file and its meta file. Returns whether the data file existed. The caller must
/// sync the directory. A new name can need space. After [`StoreError::OutOfSpace`], both files have
/// their old names, unless there was not even room to rename the data file back.
pub(crate) async fn rename<D: Disk>(
    volume: &Volume<D>,
    from: &Path,
    to: &Path,
) -> Result<bool, StoreError> {
    let renamed = existed(volume, volume.disk.rename(from, to).await)?;
    let moved = volume.disk.rename(&meta_path(from), &meta_path(to)).await;
    if renamed && moved.as_ref().is_err_and(DiskError::is_full) {
        volume.check(volume.disk.rename(to, from).await)?;
        volume.sync_replicas_dir().await?;
    }
    existed(volume, moved)?;
    Ok(renamed)
}

/// Durably removes a replica's files after [`rename`] ran out of space.
pub(crate) async fn remove_unrenamed<D: Disk>(
    volume: &Volume<D>,
    from: &Path,
    to: &Path,
) -> Result<(), StoreError> {
    existed(volume, volume.disk.remove_file(from).await)?;
    existed(volume, volume.disk.remove_file(to).await)?;
    // A data file that outlived its meta file in a crash would be reported as corrupt.
    volume.sync_replicas_dir().await?;
    existed(volume, volume.disk.remove_file(&meta_path(from)).await).map(drop)
}

/// Removes a data file and its meta file.
pub(crate) async fn remove<D: Disk>(volume: &Volume<D>, data: &Path) -> Result<(), StoreError> {
    existed(volume, volume.disk.remove_file(data).await)?;
    existed(volume, volume.disk.remove_file(&meta_path(data)).await)?;
    Ok(())
}

/// Extracts the block ID from a data file's name, if the file is a live replica or is in the trash.
fn parse_block_id(name: &str) -> Option<BlockId> {
    let in_trash = || name.strip_prefix("trash_")?.split('_').nth(1);
    let id = name.strip_prefix("blk_").or_else(in_trash)?;
    id.parse().ok().map(BlockId::from_signed)
}

/// Completes interrupted moves into and out of the trash, and removes orphaned meta files. Returns
/// the updated directory listing. See [`Listing::read`] for `known`. A replica that the disk is too
/// full to repair is left out of the listing, and passed to `postpone`.
pub(crate) async fn repair_meta_names<D: Disk>(
    volume: &Volume<D>,
    known: &IdleTable,
    mut postpone: impl FnMut(BlockId, StoreError),
) -> Result<Listing, StoreError> {
    let dir = volume.replicas_dir();
    let listing = Listing::read(volume, |_| true, known).await?;
    let unpaired = listing.unpaired();
    let files = listing.others.iter().filter(|entry| !entry.is_dir);
    let (mut data, mut metas) = (BTreeSet::new(), BTreeSet::new());
    let names = files.map(|entry| &entry.name).chain(&unpaired);
    for name in names.map(String::as_str) {
        match name.strip_suffix(META_SUFFIX) {
            Some(name) => metas.insert(name),
            None => data.insert(name),
        };
    }
    let with_block = |name: &&'_ str| Some((parse_block_id(name)?, dir.join(name)));
    let mut orphaned_data: BTreeMap<_, _> =
        data.difference(&metas).filter_map(with_block).collect();
    let orphaned_metas: Vec<_> = metas.difference(&data).filter_map(with_block).collect();
    if orphaned_metas.is_empty() {
        return Ok(listing);
    }
    let mut unrepaired = Vec::new();
    for (id, old) in orphaned_metas {
        let meta = meta_path(&old);
        let Some(data) = orphaned_data.remove(&id) else {
            volume.check(volume.disk.remove_file(&meta).await)?;
            continue;
        };
        match volume.check(volume.disk.rename(&meta, &meta_path(&data)).await) {
            Err(full @ StoreError::OutOfSpace { .. }) => {
                postpone(id, full);
                unrepaired.push((id, [data, meta]));
            }
            other => other?,
        }
    }
    volume.sync_replicas_dir().await?;
    drop(listing);
    let mut listing = Listing::read(volume, |_| true, known).await?;
    for (id, paths) in unrepaired {
        if paths.contains(&volume.replica_path(id)) {
            listing.remove(id);
        }
        listing
            .others
            .retain(|it| !paths.contains(&dir.join(&it.name)));
    }
    Ok(listing)
}

/// Looks up the length of the file at `path` in a sorted listing of its directory.
pub(crate) fn length_in(listing: &[DirEntry], path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    let index = listing.binary_search_by(|entry| entry.name.as_str().cmp(name));
    index.ok().map(|index| listing[index].length)
}
