//! The acceptor's in-memory view of a journal's segments.

use alloc::collections::{BTreeMap, VecDeque};
use hadal_proto::qjournal::{CommitMark, LogDigest, SegmentState};
use hadal_types::{Planted, TxId};

/// Maximum number of batch boundaries to remember after the last verified commit mark. Each
/// boundary stores the digest needed to verify a later mark.
const BATCH_ENDS_CAP: usize = 1024;
/// Maximum number of pending commit marks to keep. A mark is pending if it is ahead of this node's
/// log or cannot be verified yet.
const MARKS_CAP: usize = 64;

/// A segment as found by scanning the disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoadedSegment {
    /// The readable part of the segment. `doubtful_from` is set if a record exists but is
    /// unreadable because of a torn write or bit rot. If the header is unreadable, `epoch` is
    /// ignored.
    pub state: SegmentState,
    /// Whether the segment header could be read.
    pub header_readable: bool,
    /// Whether the unreadable record was committed, which indicates bit rot rather than a torn
    /// tail.
    pub damaged: bool,
}

/// A segment's in-memory state. While appends are being written, `last` and the digests are ahead
/// of the state on disk.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Segment {
    pub(super) state: SegmentState,
    pub(super) damaged: bool,
    /// The highest commit mark in this segment that has been verified against the local digest, or
    /// a mark at `first - 1` if there is none.
    pub(super) committed: CommitMark,
    /// The end of each batch after `committed`.
    batch_ends: VecDeque<CommitMark>,
}

impl Segment {
    pub(super) fn new(state: SegmentState, damaged: bool) -> Self {
        let before = CommitMark {
            txid: TxId(state.first.0 - 1),
            digest: state.digest_before,
        };
        let end = CommitMark {
            txid: state.last,
            digest: state.digest_end,
        };
        Self {
            committed: if state.finalized && state.doubtful_from.is_none() {
                end
            } else {
                before
            },
            batch_ends: VecDeque::from([end]),
            state,
            damaged,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.last < self.state.first && self.state.doubtful_from.is_none()
    }

    pub(super) fn end(&self) -> CommitMark {
        CommitMark {
            txid: self.state.last,
            digest: self.state.digest_end,
        }
    }

    /// Extends the segment to `last`, adding `bytes` bytes of records.
    pub(super) fn append(&mut self, last: TxId, digest: LogDigest, bytes: u64) {
        self.state.last = last;
        self.state.digest_end = digest;
        self.state.bytes += bytes;
        if self.batch_ends.len() >= BATCH_ENDS_CAP {
            self.batch_ends.pop_front();
        }
        self.batch_ends.push_back(self.end());
    }

    /// Returns the running digest at `txid`, if it is still remembered.
    fn digest_at(&self, txid: TxId) -> Option<LogDigest> {
        self.batch_ends
            .binary_search_by_key(&txid, |end| end.txid)
            .ok()
            .map(|index| self.batch_ends[index].digest)
    }

    fn commit(&mut self, mark: CommitMark) {
        self.committed = mark;
        while self.batch_ends.len() > 1 && self.batch_ends[0].txid <= mark.txid {
            self.batch_ends.pop_front();
        }
    }
}

/// All segments, and the commit marks waiting to be verified against them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Segments {
    by_first: BTreeMap<TxId, Segment>,
    marks: VecDeque<CommitMark>,
}

impl Segments {
    pub(super) fn get(&self, first: TxId) -> Option<&Segment> {
        self.by_first.get(&first)
    }

    pub(super) fn get_mut(&mut self, first: TxId) -> Option<&mut Segment> {
        self.by_first.get_mut(&first)
    }

    pub(super) fn put(&mut self, segment: Segment) {
        self.by_first.insert(segment.state.first, segment);
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Segment> {
        self.by_first.values()
    }

    /// Returns the first txid of the newest segment that has records, including possibly unreadable
    /// ones. Empty segments are skipped.
    pub(super) fn newest_with_records(&self) -> Option<TxId> {
        let newest = self.iter().rev().find(|segment| !segment.is_empty())?;
        Some(newest.state.first)
    }

    pub(super) fn newest(&self) -> Option<&Segment> {
        self.iter().next_back()
    }

    /// Returns the last txid in the newest segment, including an unreadable record. Older segments
    /// may contain higher txids, but their records at those txids were abandoned and are not part
    /// of the current log.
    pub(super) fn end(&self) -> TxId {
        self.newest().map_or(TxId(0), |segment| {
            let state = &segment.state;
            state.doubtful_from.unwrap_or(state.last).max(state.last)
        })
    }

    pub(super) fn last(&self) -> TxId {
        self.iter().map(|s| s.state.last).max().unwrap_or_default()
    }

    /// Returns the newest segment that starts at or before `txid`, and the last txid that may be
    /// read from it. That limit is just below the start of the next segment, because any records
    /// past that point were abandoned and are not part of the current log.
    pub(super) fn holding(&self, txid: TxId) -> Option<(&Segment, TxId)> {
        let (_, segment) = self.by_first.range(..=txid).next_back()?;
        let next = self.by_first.range(txid.next()..).next();
        let limit = next.map_or(TxId(u64::MAX), |(first, _)| TxId(first.0 - 1));
        Some((segment, limit))
    }

    /// Returns the end of the last finalized segment before `first`.
    pub(super) fn finalized_before(&self, first: TxId) -> Option<CommitMark> {
        let below = self.by_first.range(..first).rev();
        below
            .map(|(_, segment)| segment)
            .find(|s| s.state.finalized && s.state.doubtful_from.is_none() && s.state.last < first)
            .map(Segment::end)
    }

    /// Returns whether another finalized segment overlaps the txid range of `target`.
    pub(super) fn overlaps_finalized(&self, target: &SegmentState) -> bool {
        self.by_first
            .range(..=target.last)
            .rev()
            .filter(|(first, _)| **first != target.first)
            .filter(|(_, segment)| segment.state.finalized)
            .take(2)
            .any(|(first, segment)| *first > target.first || segment.state.last >= target.first)
    }

    /// Returns the highest commit mark that matches the local log.
    pub(super) fn committed(&self) -> CommitMark {
        let with_records = self
            .iter()
            .filter(|segment| segment.committed.txid >= segment.state.first);
        with_records
            .map(|segment| segment.committed)
            .max()
            .unwrap_or_default()
    }

    /// Drops the segments that lie entirely below `below`, oldest first. Returns whether any were
    /// dropped.
    pub(super) fn purge(&mut self, below: TxId) -> bool {
        let mut any = false;
        while let Some((&first, oldest)) = self.by_first.first_key_value() {
            let next = self.by_first.range(first.next()..).next();
            let superseded = next.is_some_and(|(next, _)| *next <= below);
            let is_obsolete = if oldest.state.finalized {
                oldest.state.last < below
            } else {
                superseded
            };
            if !is_obsolete {
                break;
            }
            self.by_first.remove(&first);
            any = true;
        }
        any
    }

    /// Records a commit mark, keeping it for later if it cannot be verified yet.
    pub(super) fn note_mark(&mut self, mark: CommitMark) {
        if mark.txid == TxId(0) || self.marks.contains(&mark) {
            return;
        }
        if self.marks.len() >= MARKS_CAP {
            self.marks.pop_front();
        }
        self.marks.push_back(mark);
        self.verify_marks();
    }

    /// Checks the pending marks against the current log.
    pub(super) fn verify_marks(&mut self) {
        let segments = &mut self.by_first;
        self.marks.retain(|mark| {
            let Some((_, segment)) = segments.range_mut(..=mark.txid).next_back() else {
                return true;
            };
            if mark.txid <= segment.committed.txid {
                return false;
            }
            if Planted::TrustMarks.is_on() {
                let txid = mark.txid.min(segment.state.last);
                segment.commit(CommitMark { txid, ..*mark });
                return mark.txid > segment.state.last;
            }
            match segment.digest_at(mark.txid) {
                // This node holds a different record at the mark's txid, left over from a deposed
                // writer. That record is never served. Keep the mark, because the segment may later
                // be replaced with the correct one.
                Some(digest) if digest != mark.digest => true,
                Some(_) => {
                    segment.commit(*mark);
                    false
                }
                // The mark is either past the end of the local log or in the middle of a batch.
                // Keep it in the first case. Drop it in the second, since a later mark will fall on
                // a batch boundary.
                None => mark.txid > segment.state.last,
            }
        });
    }
}
