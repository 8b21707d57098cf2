//! Once one storage's root digest has matched, the others probably match too. Their roots are then
//! sent together and without report slots, which saves two round trips per storage.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use hadal_types::StorageUuid;

/// The maximum number of roots in a batch. The DataNode's other calls wait behind them.
const ROOTS_MAX: usize = 15;

#[derive(Clone, Debug, Default)]
pub(super) struct RootBatch {
    unsent: VecDeque<StorageUuid>,
    /// The report ID of each root that is awaiting its response.
    in_flight: BTreeMap<StorageUuid, u64>,
    /// The storages whose roots were sent since the last reset. Another attempt needs a slot.
    tried: BTreeSet<StorageUuid>,
}

impl RootBatch {
    pub(super) fn start(&mut self, due: impl Iterator<Item = StorageUuid>) {
        if self.is_idle() {
            let untried = due.filter(|it| !self.tried.contains(it));
            self.unsent = untried.take(ROOTS_MAX).collect();
        }
    }

    /// Ends the batch, which makes the outstanding responses obsolete.
    pub(super) fn reset(&mut self) {
        self.unsent.clear();
        self.tried.clear();
    }

    pub(super) fn retain(&mut self, storages: &[StorageUuid]) {
        self.unsent.retain(|it| storages.contains(it));
        self.tried.retain(|it| storages.contains(it));
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.unsent.is_empty() && self.in_flight.is_empty()
    }

    pub(super) fn awaits(&self, storage: StorageUuid) -> bool {
        self.in_flight.contains_key(&storage)
    }

    /// Returns the next storage, whose root must be sent with `report_id`.
    pub(super) fn poll(&mut self, report_id: u64) -> Option<StorageUuid> {
        let storage = self.unsent.pop_front()?;
        self.in_flight.insert(storage, report_id);
        self.tried.insert(storage);
        Some(storage)
    }

    /// Returns the report ID that a response belongs to, or `None` if the response is obsolete.
    pub(super) fn handle_response(&mut self, storage: StorageUuid) -> Option<u64> {
        let report_id = self.in_flight.remove(&storage)?;
        self.tried.contains(&storage).then_some(report_id)
    }
}
