//! The store's counters.

use crate::StoreCounters;
use std::cell::Cell;

/// The mutable counterpart of [`StoreCounters`].
#[derive(Debug, Default)]
pub(crate) struct Counters(Cell<StoreCounters>);

impl Counters {
    pub(crate) fn update(&self, change: impl FnOnce(&mut StoreCounters)) {
        let mut counters = self.0.get();
        change(&mut counters);
        self.0.set(counters);
    }

    pub(crate) fn add_to(&self, sum: StoreCounters) -> StoreCounters {
        let own = self.0.get();
        StoreCounters {
            bytes_copied: sum.bytes_copied + own.bytes_copied,
            syncs: sum.syncs + own.syncs,
            dir_syncs: sum.dir_syncs + own.dir_syncs,
            files_created: sum.files_created + own.files_created,
            flushes_buffered: sum.flushes_buffered + own.flushes_buffered,
            flushes_written: sum.flushes_written + own.flushes_written,
        }
    }
}
