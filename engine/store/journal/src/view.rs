//! Reads a standalone segment file, for the offline edits viewer (`hadal oev`).

use crate::header::{HEADER_LEN, Name};
use crate::records::{Parsed, Record, parse};
use crate::{RECORD_HEAD_LEN, SegmentHeader};
use bytes::Bytes;
use hadal_types::TxId;
use thiserror::Error;

/// The reason a segment file cannot be read any further.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ViewError {
    /// The first block is not a segment header.
    #[error("not an edit log segment: the first {HEADER_LEN} bytes are not a valid header")]
    NotASegment,
    /// The next bytes are not a valid record.
    #[error("the record after txid {after}, at byte {offset}, {reason}")]
    Damaged {
        /// The txid of the last valid record.
        after: TxId,
        /// The byte offset of the invalid record in the file.
        offset: usize,
        /// A description of the problem.
        reason: &'static str,
    },
}

/// An iterator over a segment's records. It stops when it reaches the zeros that follow the last
/// record, or after returning an error.
#[derive(Clone, Debug)]
pub struct SegmentView {
    header: SegmentHeader,
    bytes: Bytes,
    position: usize,
    last: TxId,
    /// The txid that the records must reach, or 0 if it is unknown.
    expected_last: TxId,
    finished: bool,
}

impl SegmentView {
    /// The number of leading bytes that are enough for [`Self::header`].
    pub const HEADER_BYTES: usize = HEADER_LEN;

    /// Returns whether a file in a journal's directory is one of its segments.
    #[must_use]
    pub fn is_segment_name(name: &str) -> bool {
        matches!(Name::parse(name), Name::InProgress(_) | Name::Finalized(..))
    }

    /// Creates a view of the contents of a segment file.
    ///
    /// # Errors
    /// Returns [`ViewError::NotASegment`] if the header is invalid.
    pub fn new(bytes: Bytes) -> Result<Self, ViewError> {
        let header = SegmentHeader::decode(&bytes).ok_or(ViewError::NotASegment)?;
        Ok(Self {
            last: TxId(header.first.0.saturating_sub(1)),
            expected_last: TxId(0),
            header,
            bytes,
            position: HEADER_LEN,
            finished: false,
        })
    }

    /// If `name` is that of a finalized segment, makes it an error for the records to end early.
    /// A purge truncates a segment, even while another process is reading or copying it.
    #[must_use]
    pub fn with_file_name(mut self, name: &str) -> Self {
        if let Name::Finalized(_, last) = Name::parse(name) {
            self.expected_last = last;
        }
        self
    }

    /// The segment's header.
    #[must_use]
    pub fn header(&self) -> &SegmentHeader {
        &self.header
    }

    fn damaged(&mut self, reason: &'static str) -> Option<Result<Record, ViewError>> {
        self.finished = true;
        Some(Err(ViewError::Damaged {
            after: self.last,
            offset: self.position,
            reason,
        }))
    }
}

impl Iterator for SegmentView {
    type Item = Result<Record, ViewError>;

    fn next(&mut self) -> Option<Self::Item> {
        let rest = self.bytes.get(self.position..).filter(|_| !self.finished)?;
        match parse(rest) {
            Parsed::Record(framed) if framed.txid != self.last.next() => {
                self.damaged("has an unexpected txid")
            }
            Parsed::Record(framed) => {
                let payload = self.position + RECORD_HEAD_LEN..self.position + framed.length;
                self.position += framed.length;
                self.last = framed.txid;
                Some(Ok(Record {
                    epoch: framed.epoch,
                    txid: framed.txid,
                    payload: self.bytes.slice(payload),
                }))
            }
            Parsed::Zero | Parsed::Short(_) if self.last < self.expected_last => {
                self.damaged("is truncated")
            }
            Parsed::Zero => None,
            Parsed::Short(_) if rest.iter().all(|byte| *byte == 0) => None,
            Parsed::Short(_) => self.damaged("is truncated"),
            Parsed::TooLong(_) => {
                self.damaged("declares a length that exceeds the maximum record size")
            }
            Parsed::Bad => self.damaged("does not match its checksum"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EMPTY_DIGEST, frame};
    use hadal_types::{Epoch, FormatVersion};

    fn segment(txids: &[u64]) -> Vec<u8> {
        let header = SegmentHeader {
            version: FormatVersion::OLDEST,
            namespace_id: 7,
            first: TxId(5),
            writer_epoch: Epoch(2),
            digest_before: EMPTY_DIGEST,
            initial_length: 8192,
        };
        let mut bytes = vec![0; HEADER_LEN];
        header.encode(&mut bytes);
        for txid in txids {
            frame(&mut bytes, Epoch(2), TxId(*txid), &[*txid as u8; 9]);
        }
        bytes
    }

    fn read(bytes: Vec<u8>) -> (Vec<u64>, Option<ViewError>) {
        let mut view = SegmentView::new(bytes.into()).unwrap();
        assert_eq!(view.header().namespace_id, 7);
        let mut txids = Vec::new();
        let error = loop {
            match view.next() {
                None => break None,
                Some(Err(error)) => break Some(error),
                Some(Ok(record)) => {
                    assert_eq!(record.payload, vec![record.txid.0 as u8; 9]);
                    txids.push(record.txid.0);
                }
            }
        };
        assert!(view.next().is_none() || error.is_none());
        (txids, error)
    }

    #[test]
    fn finalized_segment_that_ends_between_records_is_truncated() {
        let name = crate::header::finalized_name(TxId(5), TxId(6));
        for (txids, errors) in [(&[5, 6][..], 0), (&[5][..], 1)] {
            let view = SegmentView::new(segment(txids).into()).unwrap();
            let records = view.with_file_name(&name);
            assert_eq!(records.filter(Result::is_err).count(), errors);
        }
    }

    #[test]
    fn view_stops_at_trailing_zeros_or_first_corruption() {
        let mut bytes = segment(&[5, 6, 7]);
        assert_eq!(read(bytes.clone()), (vec![5, 6, 7], None));
        let end = bytes.len();
        bytes.extend([0; 100]);
        assert_eq!(read(bytes.clone()), (vec![5, 6, 7], None));
        bytes[end - 1] ^= 1;
        let (txids, error) = read(bytes.clone());
        assert_eq!(txids, [5, 6]);
        assert!(error.unwrap().to_string().contains("checksum"));
        let (txids, error) = read(bytes[..end - 3].to_vec());
        assert_eq!(txids, [5, 6]);
        assert!(error.unwrap().to_string().contains("is truncated"));
        let (txids, error) = read(segment(&[5, 7]));
        assert_eq!(txids, [5]);
        assert!(error.unwrap().to_string().contains("after txid 5"));
        assert_eq!(
            SegmentView::new(vec![0; 5000].into()).err(),
            Some(ViewError::NotASegment)
        );
    }
}
