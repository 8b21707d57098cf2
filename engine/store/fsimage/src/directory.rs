//! Manages a directory of images: how they are named, which one to load, and which ones to keep.

use crate::reader::Image;
use crate::{ImageError, Skipped};
use hadal_env::Disk;
use hadal_types::TxId;
use std::path::Path;

/// Returns the file name of the published image for `txid`.
#[must_use]
pub fn image_name(txid: TxId) -> String {
    format!("fsimage_{:020}", txid.0)
}

/// Returns the file name of the rollback image for the rolling upgrade that started at `txid`. This
/// image is loaded only for a rollback and is kept until the upgrade ends; see [`retain_rollback`].
#[must_use]
pub fn rollback_image_name(txid: TxId) -> String {
    format!("{ROLLBACK_PREFIX}{:020}", txid.0)
}

const ROLLBACK_PREFIX: &str = "fsimage_rollback_";

/// Returns the file name of a rollback image that is still being written. The name follows a
/// different pattern from the names of unfinished checkpoints, so that the cleanup after a newer
/// checkpoint does not remove the file.
#[must_use]
pub fn rollback_ckpt_name(txid: TxId) -> String {
    format!("{}.ckpt", rollback_image_name(txid))
}

pub(crate) fn ckpt_name(txid: TxId) -> String {
    format!("fsimage.ckpt_{:020}", txid.0)
}

pub(crate) fn recv_name(txid: TxId) -> String {
    format!("fsimage.ckpt_{:020}.recv", txid.0)
}

fn txid(digits: &str) -> Option<TxId> {
    let is_valid = digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit());
    is_valid.then(|| digits.parse().ok().map(TxId)).flatten()
}

fn parse_unfinished_txid(name: &str) -> Option<TxId> {
    let rest = name.strip_prefix("fsimage.ckpt_")?;
    txid(rest.strip_suffix(".recv").unwrap_or(rest))
}

/// A published image in a directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ImageFile {
    /// The last transaction in the image.
    pub txid: TxId,
    /// The file size in bytes.
    pub length: u64,
}

/// The image that a NameNode starts from.
pub struct Loaded<T> {
    /// The newest readable image, or the value that the caller built from it.
    pub image: T,
    /// Newer images that could not be read, for the caller to report.
    pub skipped: Vec<Skipped>,
}

/// Lists the published images, newest first. Every listed image is durable.
///
/// # Errors
/// Returns an error if the disk fails.
pub async fn list<D: Disk>(disk: &D, directory: &Path) -> Result<Vec<ImageFile>, ImageError> {
    // A killed process may have published an image without syncing the directory.
    disk.sync_dir(directory).await?;
    let entries = disk.read_dir(directory).await?;
    let image = |entry: hadal_env::DirEntry| {
        let txid = entry.name.strip_prefix("fsimage_").and_then(txid)?;
        Some(ImageFile {
            txid,
            length: entry.length,
        })
    };
    let mut images: Vec<_> = entries.into_iter().filter_map(image).collect();
    images.sort_by(|a, b| b.cmp(a));
    Ok(images)
}

/// Lists the rollback images. Each is identified by the txid at which its upgrade started.
///
/// # Errors
/// Returns an error if the disk fails.
pub async fn list_rollback<D: Disk>(disk: &D, directory: &Path) -> Result<Vec<TxId>, ImageError> {
    disk.sync_dir(directory).await?;
    let entries = disk.read_dir(directory).await?.into_iter();
    let images =
        entries.filter_map(|entry| entry.name.strip_prefix(ROLLBACK_PREFIX).and_then(txid));
    Ok(images.collect())
}

/// Removes all rollback images except the one for the upgrade in progress.
///
/// # Errors
/// Returns an error if the disk fails.
pub async fn retain_rollback<D: Disk>(
    disk: &D,
    directory: &Path,
    open: Option<TxId>,
) -> Result<(), ImageError> {
    let retained_names = open.map(|txid| [rollback_image_name(txid), rollback_ckpt_name(txid)]);
    let mut removed = false;
    for entry in disk.read_dir(directory).await? {
        let is_retained = retained_names
            .iter()
            .flatten()
            .any(|name| *name == entry.name);
        if entry.name.starts_with(ROLLBACK_PREFIX) && !is_retained {
            disk.remove_file(&directory.join(entry.name)).await?;
            removed = true;
        }
    }
    if removed {
        disk.sync_dir(directory).await?;
    }
    Ok(())
}

/// Returns the newest image that passes verification, or `None` if there are no images. A corrupt
/// image is skipped in favor of the next older one. This is safe because edits after the oldest
/// retained image are never purged.
///
/// # Errors
/// Returns [`ImageError::NoneReadable`] or a disk error. [`ImageError::OtherNamespace`] and
/// [`ImageError::UnknownVersion`] are returned immediately, because they indicate an operator
/// mistake that falling back to an older image would hide.
pub async fn newest<D: Disk>(
    disk: &D,
    directory: &Path,
    namespace_id: u64,
) -> Result<Option<Loaded<Image<D>>>, ImageError> {
    let verified = async |image: Image<D>| image.verify().await.map(|()| image);
    newest_read(disk, directory, namespace_id, verified).await
}

/// Like [`newest`], but loads and verifies in a single pass. `read` must verify the whole image as
/// it loads it (see [`Image::contents`]). If `read` fails, the next older image is tried.
///
/// # Errors
/// See [`newest`].
pub async fn newest_read<D: Disk, T>(
    disk: &D,
    directory: &Path,
    namespace_id: u64,
    mut read: impl AsyncFnMut(Image<D>) -> Result<T, ImageError>,
) -> Result<Option<Loaded<T>>, ImageError> {
    let mut skipped = Vec::new();
    for ImageFile { txid, .. } in list(disk, directory).await? {
        let error = match Image::open(disk, directory, txid, namespace_id).await {
            Ok(image) => match read(image).await {
                Ok(image) => return Ok(Some(Loaded { image, skipped })),
                Err(error) => error,
            },
            Err(
                error @ (ImageError::OtherNamespace { .. } | ImageError::UnknownVersion { .. }),
            ) => {
                return Err(error);
            }
            Err(error) => error,
        };
        skipped.push(Skipped {
            txid,
            error: Box::new(error),
        });
    }
    if skipped.is_empty() {
        Ok(None)
    } else {
        Err(ImageError::NoneReadable(skipped))
    }
}

/// Removes what failed or interrupted checkpoints have left behind. No checkpoint may be running.
/// Transfers and rollback images are not affected.
///
/// # Errors
/// Returns an error if the disk fails.
pub async fn remove_unfinished<D: Disk>(disk: &D, directory: &Path) -> Result<(), ImageError> {
    for entry in disk.read_dir(directory).await? {
        if parse_unfinished_txid(&entry.name).is_some_and(|txid| entry.name == ckpt_name(txid)) {
            disk.remove_file(&directory.join(entry.name)).await?;
        }
    }
    Ok(())
}

/// Keeps the newest `keep` images (HDFS keeps 2) and removes the rest. Also removes unfinished
/// files whose txid is at or below the newest image's txid. A checkpoint in progress has a higher
/// txid, so its file is never removed.
///
/// Returns the txid of the oldest retained image. Edits after that txid must not be purged.
///
/// # Errors
/// Returns an error if the disk fails.
pub async fn retain<D: Disk>(
    disk: &D,
    directory: &Path,
    keep: usize,
) -> Result<Option<TxId>, ImageError> {
    assert!(keep > 0, "at least one image must be kept");
    let images = list(disk, directory).await?;
    let Some(newest) = images.first() else {
        return Ok(None);
    };
    let mut obsolete: Vec<_> = images
        .iter()
        .skip(keep)
        .map(|image| image_name(image.txid))
        .collect();
    for entry in disk.read_dir(directory).await? {
        if parse_unfinished_txid(&entry.name).is_some_and(|txid| txid <= newest.txid) {
            obsolete.push(entry.name);
        }
    }
    for name in &obsolete {
        disk.remove_file(&directory.join(name)).await?;
    }
    if !obsolete.is_empty() {
        disk.sync_dir(directory).await?;
    }
    Ok(images
        .get(keep.min(images.len()) - 1)
        .map(|image| image.txid))
}
