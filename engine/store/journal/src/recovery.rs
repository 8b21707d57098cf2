//! Classifies a segment from the results of a scan.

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

impl Facts {
    /// Classifies the segment. `next` is the txid that the scan was expecting when it stopped.
    #[must_use]
    pub fn decide(&self, next: TxId) -> End {
        // A finalized segment was complete and durable before it got its name, so anything missing
        // is due to bit rot. Any bytes after the last record are ignored.
        if self.finalized {
            return match self.header_good && self.complete {
                true => End::Clean,
                false => End::Damaged(next),
            };
        }
        // Only bit rot can make a committed record unreadable. Any other record may be torn, or may
        // have been corrupted after it was acknowledged; the bytes do not show which.
        let unreadable = match self.committed {
            true => End::Damaged(next),
            false => End::Doubtful(next),
        };
        match self.stop {
            // The file was truncated, and it is unknown how much was lost.
            _ if !self.length_legal => unreadable,
            // An in-progress segment gets its name only after its header is durable, so a bad
            // header means corruption. If only zeros follow it, the segment never held a record.
            _ if !self.header_good && self.empty => End::Clean,
            _ if !self.header_good => unreadable,
            // This holds regardless of the committed txid, because the node may simply be lagging.
            Stop::Zeros => End::Clean,
            // Batches were in flight when power was lost. A crash cannot explain a gap at a
            // committed txid, because that record had been written.
            Stop::Hole | Stop::OutOfSequence if !self.committed => End::Gap(next),
            Stop::Hole | Stop::OutOfSequence | Stop::Bad => unreadable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_facts() -> impl Iterator<Item = Facts> {
        (0..64u32).flat_map(|bits| {
            [Stop::Zeros, Stop::Hole, Stop::OutOfSequence, Stop::Bad]
                .into_iter()
                .map(move |stop| Facts {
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

    /// The safety rules hold for every input: data is zeroed only after a gap above the
    /// committed txid, a bad record is never zeroed, and a committed record is never classified as
    /// merely doubtful.
    #[test]
    fn no_verdict_drops_a_possibly_acknowledged_record() {
        let next = TxId(7);
        for facts in all_facts() {
            let verdict = facts.decide(next);
            if verdict == End::Gap(next) {
                assert!(
                    !facts.committed && facts.stop != Stop::Bad,
                    "only an uncommitted hole may be zeroed: {facts:?}"
                );
            }
            if facts.stop == Stop::Bad && facts.header_good && !facts.complete {
                assert!(
                    matches!(verdict, End::Doubtful(_) | End::Damaged(_)),
                    "a bad record must never be zeroed or skipped: {facts:?}"
                );
            }
            if verdict == End::Doubtful(next) {
                assert!(
                    !facts.committed && !facts.finalized,
                    "committed records must be damaged, not doubtful: {facts:?}"
                );
            }
            if !facts.header_good && !facts.empty {
                assert_ne!(
                    verdict,
                    End::Clean,
                    "a segment with data after a lost header cannot be clean: {facts:?}"
                );
            }
        }
    }
}
