//! Batches retained for JournalNodes that have not acknowledged them yet.

use super::EditBatch;
use alloc::collections::VecDeque;
use hadal_types::TxId;

/// A contiguous run of the log's most recent batches, oldest first.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Window {
    batches: VecDeque<RetainedBatch>,
    /// Total bytes ever pushed, and total bytes ever removed.
    pushed: u64,
    evicted: u64,
}

#[derive(Clone, Hash, Debug)]
struct RetainedBatch {
    batch: EditBatch,
    /// Total bytes pushed, up to and including this batch.
    end: u64,
}

/// Returns the last txid in a batch.
pub(super) fn last_of(batch: &EditBatch) -> TxId {
    TxId(batch.first.0 + u64::from(batch.count) - 1)
}

impl Window {
    pub(super) fn push(&mut self, batch: EditBatch) {
        self.pushed += batch.records.len() as u64;
        self.batches.push_back(RetainedBatch {
            batch,
            end: self.pushed,
        });
    }

    /// Returns the batch that contains `txid`, unless it has been evicted or not yet pushed.
    pub(super) fn batch_containing(&self, txid: TxId) -> Option<&EditBatch> {
        let position = self
            .batches
            .partition_point(|retained| last_of(&retained.batch) < txid);
        self.batches
            .get(position)
            .map(|retained| &retained.batch)
            .filter(|batch| batch.first <= txid)
    }

    /// Returns the total size of the batches after `txid`.
    pub(super) fn bytes_after(&self, txid: TxId) -> usize {
        let position = self
            .batches
            .partition_point(|retained| last_of(&retained.batch) <= txid);
        let before = match position.checked_sub(1) {
            Some(index) => self.batches[index].end,
            None => self.evicted,
        };
        usize::try_from(self.pushed - before).expect("the window is bounded")
    }

    /// Removes batches that every node has acknowledged. While more than `cap` bytes remain, also
    /// removes committed batches, oldest first. Uncommitted batches are always kept, because the
    /// writer needs their digests to advance the commit mark.
    pub(super) fn trim(&mut self, acked_by_all: TxId, committed: TxId, cap: usize) {
        while let Some(oldest) = self.batches.front() {
            let last = last_of(&oldest.batch);
            let retained_bytes = self.pushed - self.evicted;
            if last > acked_by_all && (last > committed || retained_bytes <= cap as u64) {
                return;
            }
            self.evicted = oldest.end;
            self.batches.pop_front();
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.batches.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use hadal_proto::qjournal::LogDigest;

    #[test]
    fn window_finds_and_evicts_batches() {
        let mut window = Window::default();
        for (first, count) in [(1, 3), (4, 1), (5, 5)] {
            window.push(EditBatch {
                first: TxId(first),
                count,
                records: Bytes::from_static(&[0; 100]),
                digest_end: LogDigest::default(),
            });
        }
        assert_eq!(window.batch_containing(TxId(3)).unwrap().first, TxId(1));
        assert_eq!(window.batch_containing(TxId(9)).unwrap().first, TxId(5));
        assert!(window.batch_containing(TxId(10)).is_none());
        assert_eq!(window.bytes_after(TxId(3)), 200);
        window.trim(TxId(0), TxId(4), 1000);
        assert_eq!(
            window.len(),
            3,
            "below its cap, the window must keep batches for lagging nodes"
        );
        window.trim(TxId(0), TxId(4), 50);
        assert_eq!(
            window.len(),
            1,
            "uncommitted batches must be kept regardless of the cap"
        );
        assert!(window.batch_containing(TxId(4)).is_none());
        window.trim(TxId(9), TxId(9), 1000);
        assert_eq!(window.len(), 0);
    }
}
