//! The state of block reports in progress, and the admission control that lets only a few storages
//! report at a time.

use crate::map::MergeTally;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_types::{Epoch, Tick};

/// Maximum number of incremental changes recorded while a full report may be in progress. If more
/// changes arrive, the report must be regenerated.
const RECENT_CHANGES_MAX: usize = 16_384;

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
    pub(super) carry: Vec<Bytes>,
}

/// The state of a storage's digest report, which proceeds in rounds.
#[derive(Debug)]
pub(super) struct DigestSession {
    pub(super) summary: Summary,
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
#[derive(Debug, Default)]
pub(super) struct Admission {
    granted: Vec<(u32, Tick)>,
}

impl Admission {
    /// Grants or renews a storage's slot. Returns `false` if all `slots` are taken. An unused slot
    /// expires after `expiry_ms`.
    pub(super) fn grant(&mut self, now: Tick, storage: u32, slots: usize, expiry_ms: u64) -> bool {
        self.granted
            .retain(|(_, since)| now.ms_since(*since) < expiry_ms);
        if let Some(slot) = self.granted.iter_mut().find(|(owner, _)| *owner == storage) {
            slot.1 = now;
            return true;
        }
        if self.granted.len() >= slots.max(1) {
            return false;
        }
        self.granted.push((storage, now));
        true
    }

    pub(super) fn has(&self, storage: u32) -> bool {
        self.granted.iter().any(|(owner, _)| *owner == storage)
    }

    pub(super) fn release(&mut self, storage: u32) {
        self.granted.retain(|(owner, _)| *owner != storage);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_bounded_and_reusable() {
        let mut admission = Admission::default();
        let now = Tick::from_ms(0);
        assert!(admission.grant(now, 1, 2, 100));
        assert!(admission.grant(now, 2, 2, 100));
        assert!(!admission.grant(now, 3, 2, 100));
        assert!(
            admission.grant(now.after_ms(60), 1, 2, 100),
            "storage 1 should be able to renew its slot"
        );
        assert!(
            admission.grant(now.after_ms(100), 3, 2, 100),
            "the slot of storage 2 should have expired"
        );
        admission.release(1);
        assert!(!admission.has(1) && admission.has(3));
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
