//! The open journal's in-memory state for a segment.

use crate::header::{HEADER_LEN, SegmentHeader};
use crate::scan::{Entry, Index, Scanned};
use crate::{End, SegmentInfo};
use hadal_env::Disk;
use hadal_types::{Epoch, TxId};
use std::rc::Rc;

/// A segment's public metadata and the positions of its records.
pub(crate) struct Segment<D: Disk> {
    pub(crate) info: SegmentInfo,
    pub(crate) index: Index,
    /// The offset just past the last readable record, or 0 if not yet scanned.
    pub(crate) offset: u64,
    /// The offset just past the last nonzero byte, or 0 if not yet scanned.
    pub(crate) data_end: u64,
    pub(crate) file: Option<Rc<D::File>>,
}

impl<D: Disk> Segment<D> {
    pub(crate) fn unscanned(first: TxId, last: Option<TxId>) -> Self {
        let info = SegmentInfo {
            first,
            last,
            finalized: last.is_some(),
            writer_epoch: None,
            digest_before: None,
            digest: None,
            bytes: None,
            doubtful_bytes: None,
            epochs: None,
            end: None,
            closed_gap: None,
        };
        Self {
            info,
            index: Index::default(),
            offset: 0,
            data_end: 0,
            file: None,
        }
    }

    /// Creates the state for an empty in-progress segment.
    pub(crate) fn started(header: &SegmentHeader, file: Rc<D::File>) -> Self {
        let info = SegmentInfo {
            writer_epoch: Some(header.writer_epoch),
            digest_before: Some(header.digest_before),
            digest: Some(header.digest_before),
            bytes: Some(0),
            end: Some(End::Clean),
            ..Self::unscanned(header.first, None).info
        };
        Self {
            info,
            index: Index::starting(header),
            offset: HEADER_LEN as u64,
            data_end: HEADER_LEN as u64,
            file: Some(file),
        }
    }

    pub(crate) fn scanned(&mut self, scanned: Scanned) {
        if !self.info.finalized {
            self.info.last = scanned.last;
        }
        self.info.writer_epoch = scanned.header.map(|header| header.writer_epoch);
        self.info.digest_before = scanned.header.map(|header| header.digest_before);
        self.info.digest = scanned.digest;
        self.info.bytes = scanned.header.map(|_| scanned.offset - HEADER_LEN as u64);
        self.info.doubtful_bytes = scanned.doubtful_bytes();
        self.info.epochs = scanned.epochs;
        self.info.end = Some(scanned.end);
        self.index = scanned.index;
        self.offset = scanned.offset;
        self.data_end = scanned.data_end;
    }

    pub(crate) fn appended(&mut self, end: Entry, epoch: Epoch) {
        self.info.last = Some(TxId(end.txid.0 - 1));
        self.info.digest = Some(end.digest);
        self.info.bytes = Some(end.offset - HEADER_LEN as u64);
        self.info.epochs = Some((self.info.epochs.map_or(epoch, |(low, _)| low), epoch));
        self.index.note(end);
        self.offset = end.offset;
        self.data_end = end.offset;
    }

    /// Returns the last readable txid, or `first - 1` if there is none.
    pub(crate) fn last(&self) -> TxId {
        self.info.last.unwrap_or(TxId(self.info.first.0 - 1))
    }

    /// Returns the first unreadable txid, if any.
    pub(crate) fn unreadable_from(&self) -> Option<TxId> {
        match self.info.end {
            Some(End::Doubtful(from) | End::Damaged(from) | End::Gap(from)) => Some(from),
            Some(End::Clean) | None => None,
        }
    }
}
