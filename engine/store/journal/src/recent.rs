//! An in-memory cache of the newest durable batches in the open segment. Standbys request these
//! batches within a few milliseconds of the write.

use crate::Batch;
use hadal_types::TxId;
use std::collections::VecDeque;

/// The maximum total size of the cached records, in bytes.
const BYTES_MAX: usize = 4 << 20;
/// The maximum number of cached batches. A size limit alone is not enough, because even a small
/// batch can keep its entire receive buffer alive.
const BATCHES_MAX: usize = 256;

/// Consecutive batches, oldest first.
#[derive(Default)]
pub(crate) struct Recent {
    batches: VecDeque<Batch>,
    bytes: usize,
}

impl Recent {
    /// Adds the next batch, evicting the oldest ones to make room.
    pub(crate) fn push(&mut self, batch: Batch) {
        self.bytes += batch.bytes().len();
        self.batches.push_back(batch);
        while (self.bytes > BYTES_MAX || self.batches.len() > BATCHES_MAX)
            && let Some(oldest) = self.batches.pop_front()
        {
            self.bytes -= oldest.bytes().len();
        }
    }

    /// Returns the records `first..=last` if they consist of whole batches totaling at most
    /// `max_bytes`. Partial batches are not served because digests are known only at batch
    /// boundaries. Commits always end at a batch boundary anyway.
    pub(crate) fn get(&self, first: TxId, last: TxId, max_bytes: usize) -> Option<Batch> {
        let from = self
            .batches
            .binary_search_by_key(&first, Batch::first)
            .ok()?;
        let to = self.batches.binary_search_by_key(&last, Batch::last).ok()?;
        let selected = self.batches.range(from..=to);
        let parts: Vec<&[u8]> = selected.map(|batch| &batch.bytes()[..]).collect();
        if parts.iter().map(|part| part.len()).sum::<usize>() > max_bytes {
            return None;
        }
        let (before, after) = (
            self.batches[from].digest_before(),
            self.batches[to].digest(),
        );
        Some(Batch::verified(
            parts.concat().into(),
            first,
            before,
            last,
            after,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EMPTY_DIGEST;
    use hadal_types::Epoch;

    /// Builds a cache of `batches` batches, each with two records of `bytes` bytes.
    fn filled(batches: usize, bytes: usize) -> Recent {
        let (mut recent, mut next, mut digest) = (Recent::default(), TxId(1), EMPTY_DIGEST);
        for _ in 0..batches {
            let batch = Batch::frame(Epoch(1), next, digest, vec![vec![7; bytes]; 2]).unwrap();
            (next, digest) = (batch.last().next(), batch.digest());
            recent.push(batch);
        }
        recent
    }

    #[test]
    fn only_whole_batches_are_served_from_cache() {
        let recent = filled(4, 10);
        let joined = recent.get(TxId(3), TxId(6), usize::MAX).unwrap();
        let verified = Batch::verify(joined.bytes().clone(), TxId(3), joined.digest_before());
        assert_eq!(verified.unwrap(), joined);
        assert_eq!(recent.get(TxId(3), TxId(6), joined.bytes().len() - 1), None);
        for (first, last) in [(2, 6), (3, 5), (7, 10)] {
            assert_eq!(recent.get(TxId(first), TxId(last), usize::MAX), None);
        }
    }

    #[test]
    fn oldest_batch_is_evicted() {
        for recent in [filled(BATCHES_MAX + 1, 10), filled(32, BYTES_MAX / 64)] {
            assert!(recent.get(TxId(1), TxId(2), usize::MAX).is_none());
            assert!(recent.get(TxId(3), TxId(4), usize::MAX).is_some());
        }
    }
}
