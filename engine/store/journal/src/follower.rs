//! Reads a journal that another process is writing, as a standby does with a shared directory.
//!
//! This module never writes. The writer may finalize, restart or purge segments at any time, so
//! every read reopens its file and verifies each record. On a network file system, reopening is
//! also necessary to see writes from another host.

use crate::header::{Name, finalized_name, in_progress_name};
use crate::read::next_record;
use crate::scan::{Entry, Stream, read_header};
use crate::{Batch, JournalError};
use bytes::{Bytes, BytesMut};
use hadal_env::{Disk, DiskError, OpenOptions};
use hadal_types::TxId;
use std::path::{Path, PathBuf};
use store_record::file::if_found;

/// The target size of a read, in bytes. A read can exceed it by one record.
const READ_BYTES_MAX: usize = 1 << 20;

/// A segment, as described by its file name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Listed {
    /// First txid of the segment.
    pub first: TxId,
    /// Last txid of the segment, or `None` if it is still in progress.
    pub last: Option<TxId>,
}

/// Lists a directory's segments in txid order, without modifying anything. Returns an empty list if
/// the directory does not exist.
///
/// # Errors
/// Returns an error if the disk fails.
pub async fn list<D: Disk>(disk: &D, directory: &Path) -> Result<Vec<Listed>, DiskError> {
    if !disk.exists(directory).await? {
        return Ok(Vec::new());
    }
    let mut segments: Vec<Listed> = Vec::new();
    for entry in disk.read_dir(directory).await? {
        let listed = match Name::parse(&entry.name) {
            Name::Finalized(first, last) => Listed {
                first,
                last: Some(last),
            },
            Name::InProgress(first) => Listed { first, last: None },
            _ => continue,
        };
        // If both names exist, the finalized one takes precedence.
        match segments
            .iter_mut()
            .find(|existing| existing.first == listed.first)
        {
            Some(existing) => existing.last = existing.last.or(listed.last),
            None => segments.push(listed),
        }
    }
    segments.sort_by_key(|listed| listed.first);
    Ok(segments)
}

/// Reads another process's journal, starting at a given record. See the module documentation.
pub struct Follower<D: Disk> {
    disk: D,
    directory: PathBuf,
    namespace_id: u64,
    /// The most recently read segment, and the position at which that read ended.
    position: Option<(Listed, Entry)>,
}

impl<D: Disk> Follower<D> {
    /// Creates a follower for the journal in `directory`.
    pub fn new(disk: D, directory: PathBuf, namespace_id: u64) -> Self {
        Self {
            disk,
            directory,
            namespace_id,
            position: None,
        }
    }

    /// Returns whether the last read ended just before `txid`, so that reading on needs no scan.
    #[must_use]
    pub fn is_at(&self, txid: TxId) -> bool {
        self.position.is_some_and(|(_, entry)| entry.txid == txid)
    }

    /// Reads records from a single segment, starting at `from` and going no further than `up_to`.
    /// Returns `None` if the records are not visible yet. The files do not record what is
    /// committed, so the caller must ensure that the log is committed up to `up_to`.
    ///
    /// # Errors
    /// Returns [`JournalError::TxidUnavailable`] if the records were purged,
    /// [`JournalError::Unreadable`] if a finalized segment is corrupt,
    /// [`JournalError::OtherNamespace`], or a disk error.
    pub async fn read(&mut self, from: TxId, up_to: TxId) -> Result<Option<Batch>, JournalError> {
        if up_to < from {
            return Ok(None);
        }
        if let Some((listed, position)) = self.position.take()
            && position.txid == from
            && listed.last.is_none_or(|last| from <= last)
            && let Some(batch) = self.read_at(listed, position, from, up_to).await?
        {
            return Ok(Some(batch));
        }
        let segments = list(&self.disk, &self.directory).await?;
        let newest = segments.iter().rfind(|listed| listed.first <= from);
        let Some(listed) = newest.filter(|it| it.last.is_none_or(|last| from <= last)) else {
            if segments.iter().any(|listed| listed.first > from) {
                let oldest = Some(segments[0].first);
                return Err(JournalError::TxidUnavailable { txid: from, oldest });
            }
            return Ok(None);
        };
        let Some(file) = self.open(*listed).await? else {
            return Ok(None);
        };
        let header = read_header(&self.disk, &file, listed.first, self.namespace_id).await?;
        let Some(header) = header else {
            return self.unreadable(*listed, listed.first);
        };
        self.read_at(*listed, Entry::first_of(&header), from, up_to)
            .await
    }

    /// Opens a segment's file, or returns `None` if it no longer exists.
    async fn open(&self, listed: Listed) -> Result<Option<D::File>, DiskError> {
        let name = match listed.last {
            Some(last) => finalized_name(listed.first, last),
            None => in_progress_name(listed.first),
        };
        let path = self.directory.join(name);
        // The segment may have been finalized, replaced or purged after it was listed.
        if_found(self.disk.open(&path, OpenOptions::read().direct()).await)
    }

    /// Skips from a known position to `from`, and then collects records.
    async fn read_at(
        &mut self,
        listed: Listed,
        mut position: Entry,
        from: TxId,
        up_to: TxId,
    ) -> Result<Option<Batch>, JournalError> {
        let Some(file) = self.open(listed).await? else {
            return Ok(None);
        };
        let up_to = listed.last.map_or(up_to, |last| up_to.min(last));
        let mut stream = Stream::at(&self.disk, &file, position.offset).await?;
        let mut collected = BytesMut::new();
        let mut begin = position;
        while position.txid <= up_to && collected.len() < READ_BYTES_MAX {
            let Some(length) = next_record(&mut stream, position.txid).await? else {
                break;
            };
            if position.txid >= from {
                collected.extend_from_slice(&stream.rest()[..length]);
            }
            position = stream.advance(position, length);
            if position.txid == from {
                begin = position;
            }
        }
        if collected.is_empty() {
            return self.unreadable(listed, position.txid);
        }
        self.position = Some((listed, position));
        let last = TxId(position.txid.0 - 1);
        let records = Bytes::from(collected);
        Ok(Some(Batch::verified(
            records,
            begin.txid,
            begin.digest,
            last,
            position.digest,
        )))
    }

    /// Handles a missing record. In an in-progress segment, the record may not have been written
    /// yet. In a finalized segment, its absence indicates corruption.
    fn unreadable(&self, listed: Listed, from: TxId) -> Result<Option<Batch>, JournalError> {
        match listed.last {
            None => Ok(None),
            Some(_) => Err(JournalError::Unreadable {
                first: listed.first,
                from,
            }),
        }
    }
}
