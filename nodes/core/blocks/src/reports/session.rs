//! The state of block reports in progress, and the admission control that lets only a few storages
//! report at a time.

use crate::map::MergeTally;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use hadal_proto::datanode::REPORT_PART_MAX;
use hadal_types::{Digest, Epoch, Tick};

/// Maximum number of incremental changes recorded while a full report may be in progress. If more
/// changes arrive, the report must be regenerated.
const RECENT_CHANGES_MAX: usize = 16_384;
/// The number of small storages that can share a report slot.
const SLOT_PARTS: usize = 64;

/// What a full or digest report has amounted to so far.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) report_id: u64,
    /// The lowest acknowledged epoch in any part or round of the report.
    pub(super) acknowledged: Epoch,
    pub(super) tally: MergeTally,
}

/// The state of a storage's full report, which arrives in parts.
#[derive(Debug)]
pub(super) struct ReportSession {
    pub(super) summary: Summary,
    pub(super) parts: u32,
    pub(super) next_part: u32,
    /// The sequence number of the last incremental report whose changes are included in this
    /// report.
    pub(super) includes: u64,
    /// The first partition that has not been merged yet. `carry` holds its entries from earlier
    /// parts.
    pub(super) partition: usize,
    pub(super) carry: Vec<u8>,
}

/// The state of a storage's digest report, which proceeds in rounds.
#[derive(Debug)]
pub(super) struct DigestSession {
    pub(super) summary: Summary,
    /// The digests of the inner nodes that have arrived, but have not been compared yet.
    pub(super) uncompared: VecDeque<(u16, Digest)>,
    /// Inner nodes that differ and whose leaves have not arrived yet.
    pub(super) nodes: BTreeSet<u16>,
    /// Leaves that differ and whose replicas have not arrived yet.
    pub(super) awaited: BTreeSet<u16>,
    /// Leaves that differed and were merged.
    pub(super) merged: BTreeSet<u16>,
}

/// A log of the replicas that incremental reports have changed while a full report may be in
/// flight. The full report is out of date for these replicas and must not undo the changes.
#[derive(Debug, Default)]
pub(super) struct RecentChanges {
    recording: bool,
    /// The log contains all changes from this sequence number onward.
    from: u64,
    /// Each entry holds an incremental report's sequence number, the storage and the block key.
    log: VecDeque<(u64, u32, u64)>,
}

impl RecentChanges {
    /// Starts recording changes. `applied` is the last sequence number applied.
    pub(crate) fn start(&mut self, applied: u64) {
        if !self.recording {
            self.recording = true;
            self.from = applied + 1;
        }
    }

    pub(crate) fn stop(&mut self) {
        *self = Self::default();
    }

    pub(super) fn record(&mut self, sequence: u64, storage: u32, key: u64) {
        if !self.recording {
            return;
        }
        if self.log.len() >= RECENT_CHANGES_MAX
            && let Some((dropped, ..)) = self.log.pop_front()
        {
            self.from = dropped + 1;
        }
        self.log.push_back((sequence, storage, key));
    }

    /// Returns whether the log has every change after sequence number `includes`. `applied` is the
    /// last sequence number applied.
    pub(super) fn covers(&self, includes: u64, applied: u64) -> bool {
        includes == applied || (self.recording && includes < applied && includes + 1 >= self.from)
    }

    /// Returns the sorted keys that changed on a storage after sequence number `includes`.
    pub(crate) fn keys(&self, storage: u32, includes: u64) -> Vec<u64> {
        let mut keys: Vec<u64> = self
            .log
            .iter()
            .filter(|(sequence, owner, _)| *sequence > includes && *owner == storage)
            .map(|(.., key)| *key)
            .collect();
        keys.sort_unstable();
        keys
    }
}

/// Limits how many full reports are processed at a time. After a NameNode restart, all DataNodes
/// try to report at once. Without a limit, the NameNode would slow down so much that the DataNodes
/// would time out and resend everything.
///
/// A small storage takes only part of a slot. Its report is mostly round trips, so tens of
/// thousands of such reports would take minutes if only a few were in flight.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// The parts of a slot that each storage holds, and when they were granted or renewed.
    granted: BTreeMap<u32, (usize, Tick)>,
    /// The sum of the granted parts.
    used: usize,
    /// No grant is older than this.
    oldest: Tick,
}

impl Admission {
    /// Grants or renews the slot of a storage with about `replicas` replicas. Returns `false` if all
    /// `slots` are taken. An unused slot expires after `expiry_ms`.
    pub(super) fn grant(
        &mut self,
        now: Tick,
        storage: u32,
        replicas: usize,
        slots: usize,
        expiry_ms: u64,
    ) -> bool {
        if now.ms_since(self.oldest) >= expiry_ms {
            self.granted
                .retain(|_, (_, since)| now.ms_since(*since) < expiry_ms);
            self.used = self.granted.values().map(|it| it.0).sum();
            self.oldest = self.granted.values().map(|it| it.1).min().unwrap_or(now);
        }
        // Any free part is enough, or small storages could starve a large one.
        if !self.has(storage) && self.used / SLOT_PARTS >= slots.max(1) {
            return false;
        }
        self.release(storage);
        let parts = (replicas.clamp(1, REPORT_PART_MAX) * SLOT_PARTS).div_ceil(REPORT_PART_MAX);
        self.granted.insert(storage, (parts, now));
        self.used += parts;
        true
    }

    pub(super) fn has(&self, storage: u32) -> bool {
        self.granted.contains_key(&storage)
    }

    pub(super) fn release(&mut self, storage: u32) {
        self.used -= self.granted.remove(&storage).map_or(0, |it| it.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_bounded_and_reusable() {
        let mut admission = Admission::default();
        let now = Tick::from_ms(0);
        assert!(admission.grant(now, 1, usize::MAX, 2, 100));
        assert!(admission.grant(now, 2, usize::MAX, 2, 100));
        assert!(!admission.grant(now, 3, usize::MAX, 2, 100));
        assert!(
            admission.grant(now.after_ms(60), 1, usize::MAX, 2, 100),
            "storage 1 should be able to renew its slot"
        );
        assert!(
            admission.grant(now.after_ms(100), 3, usize::MAX, 2, 100),
            "the slot of storage 2 should have expired"
        );
        admission.release(1);
        assert!(!admission.has(1) && admission.has(3));
        let small = (10..200).filter(|it| admission.grant(now.after_ms(100), *it, 2_500, 2, 100));
        assert_eq!(
            small.count(),
            32,
            "small storages should share the free slot"
        );
    }

    #[test]
    fn recent_changes_track_the_range_they_cover() {
        let mut recent_changes = RecentChanges::default();
        assert!(recent_changes.covers(5, 5) && !recent_changes.covers(4, 5));
        recent_changes.start(5);
        for sequence in 6..6 + RECENT_CHANGES_MAX as u64 {
            recent_changes.record(sequence, 1, sequence * 7);
        }
        let applied = 5 + RECENT_CHANGES_MAX as u64;
        assert!(recent_changes.covers(5, applied));
        recent_changes.record(applied + 1, 2, 3);
        assert!(!recent_changes.covers(5, applied + 1) && recent_changes.covers(6, applied + 1));
        assert_eq!(recent_changes.keys(1, applied - 1), [applied * 7]);
    }
}
