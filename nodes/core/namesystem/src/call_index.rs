//! [`CallIndex`]: where the retry cache has the calls of one client.

use alloc::collections::{BTreeMap, VecDeque};
use hadal_types::CallId;

/// Most calls in [`CallIndex::ascending`]. It is moved as a whole when it grows, and every caller waits for that.
const ASCENDING_MAX: usize = 1 << 16;

/// The number of the newest entry for each call. Entries are added and removed in the order of their numbers.
#[derive(Default)]
pub(crate) struct CallIndex {
    /// Calls that came in the order of their ids, as nearly all do. They are added and removed without a search.
    ascending: VecDeque<(CallId, u64)>,
    /// All other calls. If one is in both, the entry here is the newer one.
    others: BTreeMap<CallId, u64>,
}

impl CallIndex {
    fn is_beyond_ascending(&self, call: CallId) -> bool {
        self.ascending.back().is_none_or(|(last, _)| *last < call)
    }

    pub(crate) fn get(&self, call: CallId) -> Option<u64> {
        let other = self.others.get(&call).copied();
        if other.is_some() || self.is_beyond_ascending(call) {
            return other;
        }
        let at = self
            .ascending
            .binary_search_by_key(&call, |(call, _)| *call);
        Some(self.ascending[at.ok()?].1)
    }

    pub(crate) fn insert(&mut self, call: CallId, number: u64) {
        if self.is_beyond_ascending(call) && self.ascending.len() < ASCENDING_MAX {
            self.others.remove(&call);
            self.ascending.push_back((call, number));
        } else {
            self.others.insert(call, number);
        }
    }

    /// Removes the client's oldest entry. A newer one for the same call stays.
    pub(crate) fn remove_oldest(&mut self, call: CallId, number: u64) {
        if self.ascending.front() == Some(&(call, number)) {
            self.ascending.pop_front();
            if self.ascending.len() * 4 < self.ascending.capacity() {
                self.ascending.shrink_to(self.ascending.len() * 2);
            }
        } else if self.others.get(&call) == Some(&number) {
            self.others.remove(&call);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ascending.is_empty() && self.others.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every sequence of seven calls with four ids, in a cache of three entries.
    #[test]
    fn the_newest_entry_is_found_in_whatever_order_calls_come() {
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
