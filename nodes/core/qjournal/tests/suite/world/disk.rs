//! A model of a JournalNode's disk. Operations are applied in order and are atomic, except for torn
//! appends.

use super::framing::{digest_of, split};
use bytes::Bytes;
use hadal_proto::qjournal::{LogDigest, SegmentState};
use hadal_qjournal::acceptor::{AcceptorRecord, FetchId, Loaded, LoadedSegment, StoreOp};
use hadal_types::{Epoch, TxId};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct DiskSegment {
    pub first: TxId,
    pub epoch: Epoch,
    pub finalized: bool,
    pub digest_before: LogDigest,
    /// Framed records.
    pub records: Vec<Bytes>,
    /// A record that is present but unreadable.
    pub bad: Option<TxId>,
}

impl DiskSegment {
    pub fn last(&self) -> TxId {
        TxId(self.first.0 + self.records.len() as u64 - 1)
    }

    fn readable_last(&self) -> TxId {
        self.bad.map_or(self.last(), |bad| TxId(bad.0 - 1))
    }

    pub fn digest_at(&self, txid: TxId) -> LogDigest {
        let count = (txid.0 + 1 - self.first.0) as usize;
        let records = self.records[..count].concat();
        digest_of(self.digest_before, self.first, &Bytes::from(records)).1
    }

    /// Returns the records `from..=upto`, concatenated.
    pub fn slice(&self, from: TxId, upto: TxId) -> Bytes {
        let at = |txid: TxId| (txid.0 - self.first.0) as usize;
        Bytes::from(self.records[at(from)..=at(upto)].concat())
    }

    fn bytes(&self, records: usize) -> u64 {
        self.records[..records].iter().map(|r| r.len() as u64).sum()
    }

    /// Returns the segment's state. If the segment has an unreadable record, `doubtful_bytes` gets
    /// its lowest valid value, which points one byte into the last record.
    pub fn state(&self) -> SegmentState {
        let last = self.readable_last();
        let readable = (last.0 + 1 - self.first.0) as usize;
        let doubtful_bytes = self.bad.map(|_| self.bytes(self.records.len() - 1) + 1);
        SegmentState {
            first: self.first,
            last,
            epoch: self.epoch,
            finalized: self.finalized,
            digest_before: self.digest_before,
            digest_end: self.digest_at(last),
            doubtful_from: self.bad,
            bytes: self.bytes(readable),
            doubtful_bytes: doubtful_bytes.filter(|_| !self.finalized),
        }
    }
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct Disk {
    pub record: Option<AcceptorRecord>,
    pub segments: BTreeMap<TxId, DiskSegment>,
    pub fetched: BTreeMap<FetchId, DiskSegment>,
}

impl Disk {
    pub fn load(&self) -> Loaded {
        let mark = self.record.as_ref().map_or(TxId(0), |r| r.mark.txid);
        let segments = self.segments.values().map(|segment| LoadedSegment {
            state: segment.state(),
            header_readable: true,
            damaged: segment
                .bad
                .is_some_and(|bad| segment.finalized || bad <= mark),
        });
        Loaded {
            record: self.record.clone(),
            segments: segments.collect(),
        }
    }

    pub fn apply(&mut self, op: StoreOp) {
        match op {
            StoreOp::Record(record) => self.record = Some(record),
            StoreOp::Start {
                first,
                epoch,
                digest_before,
                restart,
            } => {
                let old = self.segments.insert(
                    first,
                    DiskSegment {
                        first,
                        epoch,
                        finalized: false,
                        digest_before,
                        records: Vec::new(),
                        bad: None,
                    },
                );
                assert!(
                    old.is_none_or(|old| restart && !old.finalized),
                    "segment {first} was silently replaced"
                );
            }
            StoreOp::Append {
                segment,
                first,
                last,
                records,
                digest_before,
                digest_end,
            } => {
                let segment = self
                    .segments
                    .get_mut(&segment)
                    .expect("the segment should have been started");
                assert_eq!(segment.last().next(), first, "appends must be contiguous");
                assert!(!segment.finalized && segment.bad.is_none());
                assert_eq!(segment.digest_at(segment.last()), digest_before);
                segment.records.extend(split(&records));
                assert_eq!(segment.last(), last);
                assert_eq!(segment.digest_at(last), digest_end);
            }
            StoreOp::Finalize { first, last } => {
                assert!(first <= last, "an empty segment must not be finalized");
                let segment = self
                    .segments
                    .get_mut(&first)
                    .expect("the segment should exist");
                assert_eq!(segment.last(), last);
                assert!(segment.bad.is_none());
                segment.finalized = true;
            }
            StoreOp::Install { fetch, segment } => {
                let mut copy = self
                    .fetched
                    .remove(&fetch)
                    .expect("the segment was fetched");
                copy.finalized = segment.finalized;
                assert_eq!(copy.state(), segment);
                let old = self.segments.insert(segment.first, copy);
                if let Some(old) = old.filter(|old| old.finalized) {
                    assert!(old.bad.is_some() && segment.finalized);
                    assert_eq!(
                        old.last(),
                        segment.last,
                        "a repair must not change the segment's end"
                    );
                }
            }
            StoreOp::Cut { first, last } => {
                let segment = self
                    .segments
                    .get_mut(&first)
                    .expect("the segment should exist");
                assert!(!segment.finalized);
                assert_eq!(segment.bad.take(), Some(last.next()));
                segment.records.truncate((last.0 + 1 - first.0) as usize);
            }
            StoreOp::Purge { below } => {
                while let Some((&first, segment)) = self.segments.first_key_value() {
                    let next = self.segments.range(first.next()..).next();
                    let purgeable = if segment.finalized {
                        segment.last() < below
                    } else {
                        next.is_some_and(|(next, _)| *next <= below)
                    };
                    if !purgeable {
                        break;
                    }
                    self.segments.remove(&first);
                }
            }
            StoreOp::Format { .. } => self.segments.clear(),
        }
    }

    /// Simulates a power failure during an append, which leaves the first record torn.
    pub fn tear(&mut self, op: StoreOp) {
        if let StoreOp::Append { segment, first, .. } = &op {
            let (segment, first) = (*segment, *first);
            self.apply(op);
            self.segments
                .get_mut(&segment)
                .expect("the segment should have been started")
                .bad = Some(first);
        }
    }
}
