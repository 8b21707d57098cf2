//! [`CommittedView`] reconstructs the namespace as of the last committed edit, even though newer
//! edits have already been applied.
//!
//! The tree includes every edit, committed or not. Without a JournalNode quorum, edits can stay
//! uncommitted for a long time. A NameNode with no peer keeps serving reads during such an outage,
//! as of the last committed edit. To do so, it keeps a copy-on-write snapshot at some committed
//! txid, plus the encoded edits that follow. Applying those edits to the snapshot yields the
//! namespace at any later committed txid. That state is built lazily, on the first read.

use super::history::History;
use super::retry::RetryCache;
use super::{Counters, Format, State};
use crate::lease::Leases;
use crate::tree::Tree;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_proto::decode_versioned;
use hadal_proto::edit::{Edit, EditOp};
use hadal_types::{FormatRange, TxId};

/// Number of edits between snapshots. A larger value slows the first read of an outage and retains
/// more copied pages. A smaller value copies pages more often.
const INTERVAL: u64 = 2_048;
/// The memory to allow for the pages that one edit copies, in both snapshots.
const COPIED_BYTES_PER_EDIT: u64 = 32 << 10;
/// Encoded edits of this total size count as one more edit.
const ENCODED_BYTES_PER_EDIT: usize = 4 << 10;

struct Snapshot {
    tree: Tree,
    leases: Leases,
    counters: Counters,
    format: Format,
    history: History,
}

impl Snapshot {
    fn of(state: &State) -> Self {
        Self {
            tree: state.tree.clone(),
            leases: state.leases.for_reads(),
            counters: state.counters,
            format: state.format.clone(),
            history: state.history.clone(),
        }
    }

    fn state(&self) -> State {
        State {
            tree: self.tree.clone(),
            leases: self.leases.for_reads(),
            // Reads never use the retry cache.
            retry: RetryCache::new(1, 1),
            counters: self.counters,
            format: self.format.clone(),
            history: self.history.clone(),
        }
    }
}

/// A batch of encoded edits, in txid order.
struct Records {
    first: TxId,
    records: Vec<Bytes>,
}

impl Records {
    fn last(&self) -> TxId {
        TxId(self.first.0 + self.records.len() as u64 - 1)
    }
}

/// A committed snapshot plus the edits that follow it. Serves reads while the JournalNode quorum is
/// unavailable.
pub struct CommittedView {
    /// A snapshot at or below the committed txid.
    base: Snapshot,
    /// A newer snapshot, which becomes the base once it is committed.
    next: Option<Snapshot>,
    /// All edits after the base that have been sent to the journal.
    batches: VecDeque<Records>,
    /// The state that was rebuilt for the most recent read. `counters.txid` is the txid it
    /// corresponds to.
    cached: Option<State>,
    /// Number of edits since the last snapshot. Large edits are weighted more heavily.
    edits: u64,
    /// [`INTERVAL`], or less if memory is short.
    interval: u64,
}

impl CommittedView {
    /// Creates a view from a committed state. It aims to retain at most `bytes`.
    pub fn new(committed: &State, bytes: usize) -> Self {
        Self {
            base: Snapshot::of(committed),
            next: None,
            batches: VecDeque::new(),
            cached: None,
            edits: 0,
            interval: (bytes as u64 / COPIED_BYTES_PER_EDIT).min(INTERVAL),
        }
    }

    /// Counts an applied edit, and takes a new snapshot once enough edits have accumulated.
    pub fn edited(&mut self, state: &State, op: &EditOp) {
        // A reclaim edit removes many inodes, but they stay in memory until the snapshot is dropped
        // and are then freed all at once. Weight such edits more heavily so that the snapshot is
        // replaced sooner.
        let is_large = matches!(op, EditOp::Reclaim { .. } | EditOp::Release { .. });
        self.edits += if is_large { INTERVAL / 32 } else { 1 };
        if self.next.is_none() && self.edits >= self.interval {
            self.next = Some(Snapshot::of(state));
            self.edits = 0;
        }
    }

    /// Retains edits that were sent to the journal.
    pub fn retain_batch(&mut self, first: TxId, records: &[Bytes]) {
        let bytes: usize = records.iter().map(Bytes::len).sum();
        self.edits += (bytes / ENCODED_BYTES_PER_EDIT) as u64;
        self.batches.push_back(Records {
            first,
            records: records.to_vec(),
        });
    }

    /// Records that all edits up to `txid` are committed, and advances the base if possible.
    pub fn committed(&mut self, txid: TxId) {
        self.cached = None;
        if let Some(next) = self.next.take_if(|next| next.counters.txid <= txid) {
            self.base = next;
            let base = self.base.counters.txid;
            while self
                .batches
                .front()
                .is_some_and(|batch| batch.last() <= base)
            {
                self.batches.pop_front();
            }
        }
    }

    /// Returns the namespace at `txid`, which must be the last committed txid. Pass the result back
    /// to [`Self::keep`] so that the next read does not have to rebuild it.
    pub fn state_at(&mut self, txid: TxId) -> State {
        if let Some(state) = self.cached.take_if(|state| state.counters.txid == txid) {
            return state;
        }
        let mut state = self.base.state();
        let mut effects = Vec::new();
        for batch in &self.batches {
            for (record_txid, record) in (batch.first.0..).zip(&batch.records) {
                if record_txid <= state.counters.txid.0 || record_txid > txid.0 {
                    continue;
                }
                let edit: Edit = decode_versioned(record.clone(), FormatRange::KNOWN)
                    .expect("the edit was encoded by this process");
                let applied = state.apply(&edit, &mut effects);
                assert_eq!(
                    applied.0, record_txid,
                    "there are no gaps between the batches"
                );
                effects.clear();
            }
        }
        assert_eq!(
            state.counters.txid, txid,
            "every committed edit was sent to the journal"
        );
        state
    }

    /// Caches a state returned by [`Self::state_at`] for the next read.
    pub fn keep(&mut self, state: State) {
        self.cached = Some(state);
    }
}
