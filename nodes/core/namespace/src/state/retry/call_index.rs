//! [`CallIndex`] locates the calls of one [`Series`] in the retry cache.

use alloc::collections::{BTreeMap, VecDeque};
use hadal_types::{CallId, ClientId};

/// A client's calls in one [series](CallId::series_and_position). This keeps each [`CallIndex`]
/// small enough to grow without a pause, and separates processes that share a client ID.
pub(super) type Series = (ClientId, u64);

pub(super) fn series_of(client: ClientId, call: CallId) -> Series {
    (client, call.series_and_position().0)
}

/// Maps each call to the sequence number of its newest retry cache entry. Entries are added and
/// removed in sequence order.
#[derive(Default)]
pub(crate) struct CallIndex {
    /// Calls that arrived in ID order, as nearly all do. These can be added and removed without a
    /// search.
    ascending: VecDeque<(CallId, u64)>,
    /// All other calls. If a call is in both collections, the entry here is newer.
    out_of_order: BTreeMap<CallId, u64>,
    /// The user whose queue holds the entries.
    pub(super) user: u32,
}

impl CallIndex {
    fn is_beyond_ascending(&self, call: CallId) -> bool {
        self.ascending.back().is_none_or(|(last, _)| *last < call)
    }

    pub(crate) fn get(&self, call: CallId) -> Option<u64> {
        let other = self.out_of_order.get(&call).copied();
        if other.is_some() || self.is_beyond_ascending(call) {
            return other;
        }
        let position = self
            .ascending
            .binary_search_by_key(&call, |(call, _)| *call);
        Some(self.ascending[position.ok()?].1)
    }

    pub(crate) fn insert(&mut self, call: CallId, number: u64) {
        if self.is_beyond_ascending(call) {
            if !self.out_of_order.is_empty() {
                self.out_of_order.remove(&call);
            }
            self.ascending.push_back((call, number));
        } else {
            self.out_of_order.insert(call, number);
        }
    }

    /// Removes the client's oldest entry. Any newer entry for the same call is kept.
    pub(crate) fn remove_oldest(&mut self, call: CallId, number: u64) {
        if self.ascending.front() == Some(&(call, number)) {
            self.ascending.pop_front();
            if self.ascending.len() * 4 < self.ascending.capacity() {
                self.ascending.shrink_to(self.ascending.len() * 2);
            }
        } else if self.out_of_order.get(&call) == Some(&number) {
            self.out_of_order.remove(&call);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ascending.is_empty() && self.out_of_order.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries every sequence of seven calls over four IDs, with a cache that holds three entries.
    #[test]
    fn newest_entry_is_found_for_any_call_order() {
        for sequence in 0..1 << 14 {
            let (mut index, mut entries) = (CallIndex::default(), VecDeque::new());
            for number in 0..7 {
                let call = CallId(sequence >> (2 * number) & 3);
                index.insert(call, number);
                entries.push_back((call, number));
                if entries.len() > 3 {
                    let (call, number) = entries.pop_front().unwrap();
                    index.remove_oldest(call, number);
                }
                for call in (0..4).map(CallId) {
                    let newest = entries.iter().rfind(|entry| entry.0 == call);
                    assert_eq!(index.get(call), newest.map(|entry| entry.1));
                }
            }
            for (call, number) in entries {
                index.remove_oldest(call, number);
            }
            assert!(index.is_empty());
        }
    }
}
