//! [`MergedSeries`] remembers which clients the marks of users stand for.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_types::{CallId, ClientId};

/// Bounds the time of a lookup, and the memory to 4 MiB or a fifth of a small cache.
const BATCHES_MAX: usize = 64;

/// Eight bytes for each series whose mark was merged into that of its user.
///
/// Images omit this, so it differs between NameNodes and must not affect what the cache evicts.
#[derive(Clone, Default)]
pub(super) struct MergedSeries {
    /// For each merge, oldest first: when its newest entry was recorded, and its sorted [`key`]s.
    batches: VecDeque<(u64, Arc<[u64]>)>,
    /// When the newest entry whose series is no longer known was recorded.
    unknown_ms: Option<u64>,
}

/// Returns a 48-bit hash of the call's series, followed by its position. A collision can reject a
/// new call, but cannot admit a retry.
fn key(client: ClientId, call: CallId) -> u64 {
    let (series, position) = call.series_and_position();
    // The client ID is already a digest.
    (client.0 as u64 ^ series) << 16 | u64::from(position)
}

impl MergedSeries {
    /// Adds the highest evicted call of each series in one merge.
    pub(super) fn add(
        &mut self,
        recorded_ms: u64,
        calls: impl Iterator<Item = (ClientId, CallId)>,
    ) {
        let mut keys: Vec<_> = calls.map(|(client, call)| key(client, call)).collect();
        keys.sort_unstable();
        self.batches.push_back((recorded_ms, keys.into()));
        if self.batches.len() > BATCHES_MAX
            && let Some((dropped_ms, _)) = self.batches.pop_front()
        {
            self.add_unknown(dropped_ms);
        }
    }

    pub(super) fn add_unknown(&mut self, recorded_ms: u64) {
        self.unknown_ms = self.unknown_ms.max(Some(recorded_ms));
    }

    /// Returns whether the call can be among the entries that were recorded since `since_ms`.
    pub(super) fn may_contain(&self, client: ClientId, call: CallId, since_ms: u64) -> bool {
        let key = key(client, call);
        let mut recent = self.batches.iter().filter(|it| it.0 >= since_ms);
        self.unknown_ms >= Some(since_ms)
            || recent.any(|(_, keys)| {
                let next = keys.get(keys.partition_point(|it| *it < key));
                next.is_some_and(|it| it >> 16 == key >> 16)
            })
    }
}
