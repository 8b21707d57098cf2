//! The decision table that classifies a segment from the results of a scan.

use hadal_types::TxId;

/// Describes how far a segment can be read, and why reading stops there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The records are followed only by zeros. As far as the scan can tell, every acknowledged
    /// record is present.
    Clean,
    /// The log stops before this txid, at a hole or an out-of-sequence record. The node definitely
    /// does not have this txid. Any data after that point was never acknowledged, and
    /// [`crate::Journal::open`] zeroes it before anything is appended.
    Gap(TxId),
    /// The records from this txid onward are unreadable but may have been acknowledged. The cause
    /// is either a torn tail or bit rot. The segment cannot be zeroed, truncated or appended to
    /// until recovery or repair has dealt with these records.
    Doubtful(TxId),
    /// This txid was committed but is unreadable because of bit rot. The node repairs the segment
    /// from its peers.
    Damaged(TxId),
}

/// What a scan found where it stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The end of the file, or nothing but zeros until the end.
    Zeros,
    /// An all-zero record header, followed by other data that starts in a later 512-byte sector. A
    /// crash leaves this pattern when writes reach the disk out of order.
    Hole,
    /// A record with a valid checksum, but with an unexpected txid or a lower epoch than the
    /// previous record.
    OutOfSequence,
    /// Bytes that do not form a record: a checksum mismatch, a length that exceeds the limit or the
    /// file, or stray bytes in the sector where the log ends.
    Bad,
}

impl Stop {
    /// Every variant.
    pub const ALL: [Self; 4] = [Self::Zeros, Self::Hole, Self::OutOfSequence, Self::Bad];
}

/// The inputs for classifying a segment. In the field descriptions, `n` is the txid that the scan
/// was expecting when it stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Facts {
    /// The segment is finalized, so its file name gives its last txid.
    pub finalized: bool,
    /// The header block is valid. If it is not, no records were examined and `n` is the first txid.
    pub header_good: bool,
    /// Only zeros follow the header block.
    pub empty: bool,
    /// What the scan found where it stopped.
    pub stop: Stop,
    /// The file has a length that an in-progress segment can legitimately have, even after a crash.
    pub length_legal: bool,
    /// The segment is finalized and contains every record up to the last txid in its name.
    pub complete: bool,
    /// Whether `n` is at or below the highest committed txid known to the caller.
    pub committed: bool,
}

/// The kind of [`End`] that a row yields.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Clean,
    Gap,
    Doubtful,
    Damaged,
}

/// One row of the table. A `None` field matches anything.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// A short name for tests and logs.
    pub label: &'static str,
    finalized: bool,
    header_good: Option<bool>,
    empty: Option<bool>,
    stop: &'static [Stop],
    length_legal: Option<bool>,
    complete: Option<bool>,
    committed: Option<bool>,
    pub(crate) verdict: Verdict,
}

const ANY: &[Stop] = &Stop::ALL;
const NOT_BAD: &[Stop] = &[Stop::Zeros, Stop::Hole, Stop::OutOfSequence];
const GAP: &[Stop] = &[Stop::Hole, Stop::OutOfSequence];

const FINALIZED: Row = Row {
    label: "",
    finalized: true,
    header_good: Some(true),
    empty: None,
    stop: ANY,
    length_legal: None,
    complete: None,
    committed: None,
    verdict: Verdict::Damaged,
};
const IN_PROGRESS: Row = Row {
    finalized: false,
    ..FINALIZED
};

/// The decision table. Every [`Facts`] value matches exactly one row, which a test checks
/// exhaustively.
///
/// A finalized segment was complete and durable before it got its name, so anything missing is due
/// to bit rot:
///
/// * `@A`: the header is unreadable.
/// * `@B`: the segment is complete. Any bytes after the last record are ignored.
/// * `@C`: the segment is too short or contains a bad record.
///
/// An in-progress segment gets its name only after its header is durable, so an unreadable header
/// means corruption, not a crash during creation:
///
/// * `@D`: the file has a legal length and only zeros after the header, so it never held a record.
/// * `@E`..`@H`: in all other cases, the contents are unknown from the first txid onward.
///
/// For an in-progress segment with a valid header:
///
/// * `@I`: only zeros follow the last record. This is a clean end regardless of the committed txid,
///   because the node may simply be lagging.
/// * `@J`, `@K`: the file was truncated, and it is unknown how much was lost.
/// * `@L`: a hole or out-of-sequence record above the committed txid. Batches were in flight when
///   power was lost.
/// * `@M`: the same, at or below the committed txid. A crash cannot explain this, because the
///   record had been written.
/// * `@N`: a bad record above the committed txid. It may be torn, or may have been corrupted after
///   it was acknowledged; the bytes do not show which.
/// * `@O`: a bad record at or below the committed txid, which must be due to bit rot.
pub const RECOVERY: [Row; 15] = [
    Row {
        label: "@A",
        header_good: Some(false),
        ..FINALIZED
    },
    Row {
        label: "@B",
        complete: Some(true),
        verdict: Verdict::Clean,
        ..FINALIZED
    },
    Row {
        label: "@C",
        complete: Some(false),
        ..FINALIZED
    },
    Row {
        label: "@D",
        header_good: Some(false),
        empty: Some(true),
        length_legal: Some(true),
        verdict: Verdict::Clean,
        ..IN_PROGRESS
    },
    Row {
        label: "@E",
        header_good: Some(false),
        empty: Some(true),
        length_legal: Some(false),
        committed: Some(true),
        ..IN_PROGRESS
    },
    Row {
        label: "@F",
        header_good: Some(false),
        empty: Some(true),
        length_legal: Some(false),
        committed: Some(false),
        verdict: Verdict::Doubtful,
        ..IN_PROGRESS
    },
    Row {
        label: "@G",
        header_good: Some(false),
        empty: Some(false),
        committed: Some(true),
        ..IN_PROGRESS
    },
    Row {
        label: "@H",
        header_good: Some(false),
        empty: Some(false),
        committed: Some(false),
        verdict: Verdict::Doubtful,
        ..IN_PROGRESS
    },
    Row {
        label: "@I",
        stop: &[Stop::Zeros],
        length_legal: Some(true),
        verdict: Verdict::Clean,
        ..IN_PROGRESS
    },
    Row {
        label: "@J",
        stop: NOT_BAD,
        length_legal: Some(false),
        committed: Some(true),
        ..IN_PROGRESS
    },
    Row {
        label: "@K",
        stop: NOT_BAD,
        length_legal: Some(false),
        committed: Some(false),
        verdict: Verdict::Doubtful,
        ..IN_PROGRESS
    },
    Row {
        label: "@L",
        stop: GAP,
        length_legal: Some(true),
        committed: Some(false),
        verdict: Verdict::Gap,
        ..IN_PROGRESS
    },
    Row {
        label: "@M",
        stop: GAP,
        length_legal: Some(true),
        committed: Some(true),
        ..IN_PROGRESS
    },
    Row {
        label: "@N",
        stop: &[Stop::Bad],
        committed: Some(false),
        verdict: Verdict::Doubtful,
        ..IN_PROGRESS
    },
    Row {
        label: "@O",
        stop: &[Stop::Bad],
        committed: Some(true),
        ..IN_PROGRESS
    },
];

impl Row {
    /// Returns whether `facts` matches this row.
    #[must_use]
    pub fn matches(&self, facts: &Facts) -> bool {
        let field_matches =
            |expected: Option<bool>, found: bool| expected.is_none_or(|expected| expected == found);
        self.finalized == facts.finalized
            && field_matches(self.header_good, facts.header_good)
            && field_matches(self.empty, facts.empty)
            && self.stop.contains(&facts.stop)
            && field_matches(self.length_legal, facts.length_legal)
            && field_matches(self.complete, facts.complete)
            && field_matches(self.committed, facts.committed)
    }
}

impl Facts {
    /// Returns the row that matches these facts.
    ///
    /// # Panics
    /// Panics if no row matches, which would mean that the table is incomplete.
    #[must_use]
    pub fn row(&self) -> &'static Row {
        RECOVERY
            .iter()
            .find(|row| row.matches(self))
            .expect("the recovery table covers every segment")
    }

    /// Classifies the segment. `next` is the txid that the scan was expecting when it stopped.
    #[must_use]
    pub fn decide(&self, next: TxId) -> End {
        match self.row().verdict {
            Verdict::Clean => End::Clean,
            Verdict::Gap => End::Gap(next),
            Verdict::Doubtful => End::Doubtful(next),
            Verdict::Damaged => End::Damaged(next),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_facts() -> impl Iterator<Item = Facts> {
        (0..64u32).flat_map(|bits| {
            Stop::ALL.into_iter().map(move |stop| Facts {
                finalized: bits & 1 != 0,
                header_good: bits & 2 != 0,
                empty: bits & 4 != 0,
                stop,
                length_legal: bits & 8 != 0,
                complete: bits & 16 != 0,
                committed: bits & 32 != 0,
            })
        })
    }

    /// Every input matches exactly one row, and every row is reachable.
    #[test]
    fn every_segment_matches_exactly_one_row() {
        let mut reached = [0; RECOVERY.len()];
        for facts in all_facts() {
            let rows: Vec<_> = (0..RECOVERY.len())
                .filter(|&i| RECOVERY[i].matches(&facts))
                .collect();
            assert_eq!(
                rows.len(),
                1,
                "{facts:?} matches {:?}",
                rows.iter().map(|&i| RECOVERY[i].label).collect::<Vec<_>>()
            );
            reached[rows[0]] += 1;
        }
        assert!(
            reached.iter().all(|&n| n > 0),
            "unreachable row: {reached:?}"
        );
    }

    /// The safety rules hold for the whole table: data is zeroed only after a gap above the
    /// committed txid, a bad record is never zeroed, and a committed record is never classified as
    /// merely doubtful.
    #[test]
    fn no_row_drops_a_possibly_acknowledged_record() {
        for facts in all_facts() {
            let verdict = facts.row().verdict;
            if verdict == Verdict::Gap {
                assert!(
                    !facts.committed && facts.stop != Stop::Bad,
                    "only an uncommitted hole may be zeroed: {facts:?}"
                );
            }
            if facts.stop == Stop::Bad && facts.header_good && !facts.complete {
                assert!(
                    matches!(verdict, Verdict::Doubtful | Verdict::Damaged),
                    "a bad record must never be zeroed or skipped: {facts:?}"
                );
            }
            if verdict == Verdict::Doubtful {
                assert!(
                    !facts.committed && !facts.finalized,
                    "committed records must be damaged, not doubtful: {facts:?}"
                );
            }
            if !facts.header_good && !facts.empty {
                assert_ne!(
                    verdict,
                    Verdict::Clean,
                    "a segment with data after a lost header cannot be clean: {facts:?}"
                );
            }
        }
    }
}
