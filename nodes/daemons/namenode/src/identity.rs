//! The on-disk identity of the namespace. The `VERSION` file is a durable record that holds the
//! namespace's format version and the encoded [`NamespaceInfo`].

use crate::error::RunError;
use bytes::Bytes;
use hadal_env::{Disk, DiskError, Env, File, Net, OpenOptions};
use hadal_proto::codec::peek_version;
use hadal_proto::import::NAMENODE_FINALIZED_FILE;
use hadal_proto::{DecodeError, decode_versioned, encode_versioned};
use hadal_types::{FormatRange, FormatVersion, NamespaceInfo};
use std::path::{Path, PathBuf};
use store_record::{Contents, Record};

fn path(dir: &Path) -> PathBuf {
    dir.join("VERSION")
}

fn lock_path(dir: &Path) -> PathBuf {
    dir.join("in_use.lock")
}

/// Checks that the directory accepts writes, without changing anything. Blocks on a frozen file
/// system, and fails on one that has been remounted read-only.
pub(crate) async fn check_writable<D: Disk>(disk: &D, dir: &Path) -> Result<(), DiskError> {
    let file = disk.open(&lock_path(dir), OpenOptions::create()).await?;
    // Opening the file is not enough, because recent kernels allow that on a frozen file system.
    // Truncating is harmless, since the lock file is always empty.
    file.truncate(0).await
}

/// Locks the directory so that no other process can use it.
pub(crate) async fn lock<D: Disk>(disk: &D, dir: &Path) -> Result<D::Lock, RunError> {
    disk.create_dir_all(dir).await?;
    match disk.lock(&lock_path(dir)).await {
        Ok(lock) => Ok(lock),
        Err(error) if error.is_locked() => Err(RunError::Locked {
            dir: dir.display().to_string(),
        }),
        Err(error) => Err(error.into()),
    }
}

/// Identifies the namespace that a directory holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Identity {
    pub(crate) info: NamespaceInfo,
    /// The namespace's format version. After a conversion, and while an upgrade is being finalized,
    /// images and edits may already use a newer one.
    pub(crate) version: FormatVersion,
}

/// Reads the identity, or returns `None` if the directory holds no namespace. Fails if the format
/// version is outside `readable`.
pub(crate) async fn read<D: Disk>(
    disk: &D,
    dir: &Path,
    readable: FormatRange,
) -> Result<Option<Identity>, RunError> {
    let path = path(dir);
    if !disk.exists(&path).await? {
        return Ok(None);
    }
    let (_, contents) = Record::open(disk, &path).await?;
    decode(dir, contents, readable)
}

/// Like [`read`], but repairs nothing, so the caller does not need the lock.
pub(crate) async fn peek<E: Env>(env: &E, dir: &Path) -> Result<Option<Identity>, RunError> {
    let contents = store_record::peek(env.disk(), &path(dir)).await?;
    decode(dir, contents, env.net().formats().readable())
}

fn decode(
    dir: &Path,
    contents: Contents,
    readable: FormatRange,
) -> Result<Option<Identity>, RunError> {
    let damaged = |description: String| RunError::Damaged {
        path: path(dir).display().to_string(),
        description,
    };
    let payload = match contents {
        Contents::Empty => return Ok(None),
        Contents::Present { payload, .. } => payload,
        Contents::Unreadable => return Err(damaged("both copies are unreadable".into())),
    };
    let payload = Bytes::copy_from_slice(payload.as_ref());
    let read = peek_version(&payload).and_then(|version| {
        let info = decode_versioned(payload, readable)?;
        Ok(Identity { info, version })
    });
    match read {
        Ok(identity) => Ok(Some(identity)),
        Err(DecodeError::Version { found, readable }) => Err(RunError::Version {
            dir: dir.display().to_string(),
            found,
            readable,
        }),
        Err(error) => Err(damaged(error.to_string())),
    }
}

/// Returns `true` if the directory holds no namespace. Returns `false` if it has an identity file,
/// even an unreadable one.
pub(crate) async fn is_absent<D: Disk>(disk: &D, dir: &Path) -> bool {
    matches!(read(disk, dir, FormatRange::KNOWN).await, Ok(None))
}

/// Durably removes the identity, leaving the directory without a namespace.
pub(crate) async fn remove<D: Disk>(disk: &D, dir: &Path) -> Result<(), RunError> {
    let path = path(dir);
    if disk.exists(&path).await? {
        disk.remove_file(&path).await?;
        disk.sync_dir(dir).await?;
    }
    Ok(())
}

/// Durably writes the identity.
pub(crate) async fn write<D: Disk>(
    disk: &D,
    dir: &Path,
    info: &NamespaceInfo,
    version: FormatVersion,
) -> Result<(), RunError> {
    let mut record = Record::recreate(disk, &path(dir)).await?;
    record.store(&encode_versioned(info, version)).await?;
    Ok(())
}

/// Durably replaces the identity. A crash during the write leaves the old identity intact.
pub(crate) async fn replace<D: Disk>(
    disk: &D,
    dir: &Path,
    info: &NamespaceInfo,
    version: FormatVersion,
) -> Result<(), RunError> {
    let (mut record, _) = Record::open(disk, &path(dir)).await?;
    record.store(&encode_versioned(info, version)).await?;
    Ok(())
}

/// Durably records that the import from HDFS is finalized.
pub(crate) async fn record_finalized_import<D: Disk>(
    disk: &D,
    dir: &Path,
) -> Result<(), DiskError> {
    let path = dir.join(NAMENODE_FINALIZED_FILE);
    disk.open(&path, OpenOptions::create())
        .await?
        .sync_data()
        .await?;
    disk.sync_dir(dir).await
}

/// Durably increments the startup counter and returns the new value. The counter is part of the
/// lease term, which keeps a late response from before a restart from being matched to a new
/// request. A corrupt counter is replaced with a value derived from the clock, which is far above
/// any real count.
pub(crate) async fn count_start<D: Disk>(
    disk: &D,
    dir: &Path,
    wall_ms: u64,
) -> Result<u64, RunError> {
    let path = dir.join("starts");
    let (mut record, contents) = Record::open(disk, &path).await?;
    let before = match contents {
        Contents::Empty => Some(0),
        Contents::Present { payload, .. } => {
            let bytes: Option<[u8; 8]> = payload.as_slice().try_into().ok();
            bytes.map(u64::from_le_bytes)
        }
        Contents::Unreadable => None,
    };
    let count = match before {
        Some(before) => before + 1,
        None => {
            record = Record::recreate(disk, &path).await?;
            (wall_ms >> 10) & u64::from(u32::MAX >> 1)
        }
    };
    record.store(&count.to_le_bytes()).await?;
    Ok(count)
}
