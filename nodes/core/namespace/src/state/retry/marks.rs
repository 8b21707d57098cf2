//! [`Marks`] covers every outcome that the retry cache has evicted, in bounded memory.

use super::call_index::{Series, series_of};
use super::merged::MergedSeries;
use super::{Outcome, RetryEntry};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use hadal_proto::client::ClientCall;
use hadal_types::{CallId, ClientId, GenerationStamp, TxId};

/// The memory for one mark. B-tree nodes are about half full.
pub(super) const MARK_BYTES: usize = 160;
/// The user of edits before format version 8. Its mark applies to everyone.
const ANY_USER: u32 = 0;
/// Identifies a mark in an image. This stamp is never allocated.
pub(super) const MARK: Outcome = Outcome::Stamp(GenerationStamp(0));

/// The highest values among some evicted entries.
#[derive(Clone, Copy)]
struct Mark {
    user: u32,
    call: CallId,
    txid: TxId,
    recorded_ms: u64,
}

fn raise<K: Ord>(marks: &mut BTreeMap<K, Mark>, key: K, to: Mark) {
    let mark = marks.entry(key).or_insert(to);
    mark.user = to.user;
    mark.call = mark.call.max(to.call);
    mark.txid = mark.txid.max(to.txid);
    mark.recorded_ms = mark.recorded_ms.max(to.recorded_ms);
}

/// Removes and returns the older half of `marks` if there are more than `max`.
fn take_excess<K: Ord + Copy>(marks: &mut BTreeMap<K, Mark>, max: usize) -> Vec<(K, Mark)> {
    let mut excess = Vec::new();
    if marks.len() > max {
        let mut txids: Vec<_> = marks.values().map(|it| it.txid).collect();
        let median = *txids.select_nth_unstable(marks.len() / 2).1;
        let older = marks.iter().filter(|(_, it)| it.txid <= median);
        excess.extend(older.map(|(key, mark)| (*key, *mark)));
        marks.retain(|_, it| it.txid > median);
    }
    excess
}

/// High-water marks of evicted entries. When there are too many, the older marks of series merge
/// into those of their users, and those of users into that of [`ANY_USER`].
#[derive(Clone, Default)]
pub(super) struct Marks {
    series: BTreeMap<Series, Mark>,
    users: BTreeMap<u32, Mark>,
    merged: MergedSeries,
    /// When the newest evicted entry was recorded, or `None` if there are no marks.
    pub(super) newest_ms: Option<u64>,
}

impl Marks {
    pub(super) fn count(&self) -> usize {
        self.series.len() + self.users.len()
    }

    /// Covers an evicted entry. An entry without a client stands for all clients of the user.
    pub(super) fn add(&mut self, user: u32, entry: &RetryEntry) {
        let mark = Mark {
            user,
            call: entry.call,
            txid: entry.txid,
            recorded_ms: entry.recorded_ms,
        };
        self.newest_ms = self.newest_ms.max(Some(entry.recorded_ms));
        if entry.client == ClientId::default() {
            raise(&mut self.users, user, mark);
            self.merged.add_unknown(entry.recorded_ms);
        } else {
            raise(&mut self.series, series_of(entry.client, entry.call), mark);
        }
    }

    /// Merges marks if there are more than `max` of either kind.
    pub(super) fn limit(&mut self, max: usize) {
        let excess = take_excess(&mut self.series, max);
        if let Some(newest_ms) = excess.iter().map(|(_, it)| it.recorded_ms).max() {
            let calls = excess.iter().map(|(series, mark)| (series.0, mark.call));
            self.merged.add(newest_ms, calls);
        }
        for (_, mark) in excess {
            raise(&mut self.users, mark.user, mark);
        }
        for (_, mut mark) in take_excess(&mut self.users, max) {
            mark.user = ANY_USER;
            raise(&mut self.users, ANY_USER, mark);
        }
    }

    /// Returns when the newest evicted entry that could belong to this call was recorded.
    pub(super) fn covering(
        &self,
        user: u32,
        client: ClientId,
        call: CallId,
        seen: TxId,
    ) -> Option<u64> {
        let is_undated = seen == ClientCall::LATER_ATTEMPT;
        let series = self.of_series(client, call);
        let of_user = |user: u32| {
            self.users
                .get(&user)
                .filter(|it| is_undated || seen < it.txid)
        };
        let marks = [series, of_user(user), of_user(ANY_USER)];
        marks.into_iter().flatten().map(|it| it.recorded_ms).max()
    }

    fn of_series(&self, client: ClientId, call: CallId) -> Option<&Mark> {
        let mark = self.series.get(&series_of(client, call));
        mark.filter(|it| call <= it.call)
    }

    /// Returns whether an evicted entry, recorded since `since_ms`, can have these IDs.
    pub(super) fn may_contain(&self, client: ClientId, call: CallId, since_ms: u64) -> bool {
        self.of_series(client, call)
            .is_some_and(|it| it.recorded_ms >= since_ms)
            || self.merged.may_contain(client, call, since_ms)
    }

    /// Returns the marks as image records. The client ID is inverted, so that software that does
    /// not know marks keeps them as entries that match no call.
    pub(super) fn records(&self) -> impl Iterator<Item = (u32, RetryEntry)> {
        let series = self.series.iter().map(|(key, mark)| (key.0, mark));
        let users = self.users.values().map(|mark| (ClientId::default(), mark));
        series.chain(users).map(|(client, mark)| {
            let entry = RetryEntry {
                client: ClientId(!client.0),
                call: mark.call,
                txid: mark.txid,
                time_ms: 0,
                recorded_ms: mark.recorded_ms,
                outcome: MARK,
            };
            (mark.user, entry)
        })
    }

    /// Adds one of [`Self::records`].
    pub(super) fn restore(&mut self, user: u32, mut record: RetryEntry) {
        record.client = ClientId(!record.client.0);
        self.add(user, &record);
    }
}
