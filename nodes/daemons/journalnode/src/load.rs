//! Opens the data directory.

use crate::config::{JournalnodeConfig, RunError};
use crate::directory::Directory;
use crate::version::Version;
use bytes::Bytes;
use hadal_env::{Disk, Env, Net};
use hadal_proto::codec::peek_version;
use hadal_proto::qjournal::{LogDigest, SegmentState};
use hadal_proto::{DecodeError, decode_versioned};
use hadal_qjournal::acceptor::{AcceptorRecord, Loaded, LoadedSegment};
use hadal_types::{Epoch, FormatRange, FormatVersion, TxId};
use std::path::{Path, PathBuf};
use store_journal::{End, Journal, Options, SegmentInfo};
use store_record::{Contents, Record};

/// An open data directory and the state loaded from it.
pub struct Opened<D: Disk> {
    /// The directory that holds the promises and segments.
    pub directory: Directory<D>,
    /// The acceptor's initial state.
    pub loaded: Loaded,
}

/// Returns the directory that holds the segments.
#[must_use]
pub fn edits_dir(dir: &Path) -> PathBuf {
    dir.join("edits")
}

/// Returns the path of the promises file.
#[must_use]
pub fn promises_path(dir: &Path) -> PathBuf {
    dir.join("promises")
}

/// The contents of the promises file.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Promises {
    /// The acceptor's durable state.
    pub record: AcceptorRecord,
    /// The record's format version, which tracks the namespace's format version.
    pub version: FormatVersion,
}

/// Decodes the contents of the promises file. Returns `None` if nothing has ever been stored.
///
/// # Errors
/// Returns [`RunError::Damaged`] if the file is corrupt, or [`RunError::Version`] if its format is
/// not supported.
pub fn promises(
    dir: &Path,
    contents: Contents,
    readable: FormatRange,
) -> Result<Option<Promises>, RunError> {
    let damaged = |description: String| RunError::Damaged {
        path: promises_path(dir),
        description,
    };
    let payload = match contents {
        Contents::Empty => return Ok(None),
        Contents::Present { payload, .. } => Bytes::from(payload),
        Contents::Unreadable => return Err(damaged("both copies are unreadable".into())),
    };
    let read = peek_version(&payload).and_then(|version| {
        let record = decode_versioned(payload, readable)?;
        Ok(Promises { record, version })
    });
    match read {
        Ok(promises) => Ok(Some(promises)),
        Err(DecodeError::Version { found, readable }) => Err(RunError::Version {
            dir: dir.to_owned(),
            found,
            readable,
        }),
        Err(error) => Err(damaged(error.to_string())),
    }
}

/// Locks the data directory so that no other process can write to it.
pub(crate) async fn lock<E: Env>(
    env: &E,
    config: &JournalnodeConfig,
) -> Result<<E::Disk as Disk>::Lock, RunError> {
    env.disk().create_dir_all(&config.dir).await?;
    let path = config.dir.join("in_use.lock");
    env.disk().lock(&path).await.map_err(|error| {
        if error.is_locked() {
            RunError::Locked {
                dir: config.dir.clone(),
            }
        } else {
            RunError::Disk(error)
        }
    })
}

pub(crate) async fn open<E: Env>(
    env: &E,
    config: &JournalnodeConfig,
) -> Result<Opened<E::Disk>, RunError> {
    let formats = env.net().formats();
    open_directory(env.disk(), &config.dir, config.segment_bytes, formats).await
}

/// How much of a segment file is zero-filled beyond its last record, in multiples of the initial
/// segment size. This usually comes to 4 MiB.
const ZERO_AHEAD_SEGMENTS: u64 = 4;

/// Returns the file layout options for a JournalNode's journal.
pub(crate) fn options(namespace_id: u64, segment_bytes: u64) -> Options {
    Options {
        initial_bytes: segment_bytes,
        zero_ahead_bytes: ZERO_AHEAD_SEGMENTS * segment_bytes,
        ..Options::new(namespace_id)
    }
}

/// Opens a data directory that the caller has locked. This is either a JournalNode's own directory
/// or one shared between NameNodes.
///
/// # Errors
/// Returns a [`RunError`] if the promises or segments cannot be loaded.
pub async fn open_directory<D: Disk>(
    disk: &D,
    dir: &Path,
    segment_bytes: u64,
    formats: FormatRange,
) -> Result<Opened<D>, RunError> {
    let (record, contents) = Record::open(disk, &promises_path(dir)).await?;
    let promises = promises(dir, contents, formats.readable())?;
    let version = promises.as_ref().map(|promises| promises.version);
    // A new directory may join a namespace that can still be downgraded. Edits raise the version.
    let version = Version::new(version.unwrap_or(formats.oldest), formats);
    let promises = promises.map(|promises| promises.record);
    let edits = edits_dir(dir);
    let info = promises.as_ref().and_then(|record| record.info.as_ref());
    let Some(info) = info else {
        let removed = promises.is_none()
            && disk.exists(&edits).await?
            && !disk.read_dir(&edits).await?.is_empty();
        if removed {
            return Err(RunError::PromisesMissing {
                dir: dir.to_owned(),
            });
        }
        return Ok(Opened {
            directory: Directory::new(disk, dir, segment_bytes, version, record, None),
            loaded: Loaded {
                record: promises,
                segments: Vec::new(),
            },
        });
    };
    let committed = promises.as_ref().map_or(TxId(0), |record| record.mark.txid);
    let options = options(info.namespace_id, segment_bytes);
    let journal = Journal::open(disk, &edits, options, committed).await?;
    let mut segments = Vec::new();
    for mut segment in journal.segments() {
        if segment.end.is_none() {
            // The scan also detects bit rot in old segments before a reader requests them.
            segment = journal.scan(segment.first).await?;
        }
        if let Some(gap) = segment.closed_gap {
            tracing::warn!(
                "segment {}: closed a gap left by a crash at txid {gap}",
                segment.first
            );
        }
        segments.push(loaded(&segment));
    }
    Ok(Opened {
        directory: Directory::new(disk, dir, segment_bytes, version, record, Some(journal)),
        loaded: Loaded {
            record: promises,
            segments,
        },
    })
}

/// Describes a segment for the acceptor.
#[must_use]
pub fn loaded(info: &SegmentInfo) -> LoadedSegment {
    let (doubtful_from, damaged) = match info.end {
        Some(End::Doubtful(from)) => (Some(from), false),
        Some(End::Damaged(from)) => (Some(from), true),
        Some(End::Clean | End::Gap(_)) | None => (None, false),
    };
    let written = info.last.unwrap_or(TxId(info.first.0 - 1));
    // For a finalized segment, `info.last` comes from the file name, even if only part of the
    // segment is readable. Limit it to the readable part.
    let last = doubtful_from.map_or(written, |from| written.min(TxId(from.0 - 1)));
    LoadedSegment {
        state: SegmentState {
            first: info.first,
            last,
            epoch: info.writer_epoch.unwrap_or(Epoch(0)),
            finalized: info.finalized,
            digest_before: LogDigest(info.digest_before.unwrap_or_default()),
            digest_end: LogDigest(info.digest.unwrap_or_default()),
            doubtful_from,
            bytes: info.bytes.unwrap_or(0),
            doubtful_bytes: info.doubtful_bytes,
        },
        header_readable: info.writer_epoch.is_some(),
        damaged,
    }
}
