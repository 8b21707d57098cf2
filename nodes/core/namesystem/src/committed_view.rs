//! [`CommittedView`]: the committed namespace, while newer edits are applied already.
//!
//! The tree holds all edits made, committed or not. While no majority of JournalNodes answers, some stay uncommitted
//! for long. A NameNode without a peer still answers reads then, as of the last committed edit. For that it keeps a
//! copy-on-write snapshot of some committed txid, and the encoded edits after it. The namespace at a later committed
//! txid is that snapshot with those edits applied. It is built when the first read asks for it.

use crate::history::History;
use crate::lease::{Leases, OpenFiles};
use crate::retry::RetryCache;
use crate::state::{Counters, Format, State};
use crate::tree::Tree;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_proto::decode_kept;
use hadal_proto::edit::{Edit, EditOp};
use hadal_types::{FormatRange, InodeId, TxId};

/// Edits from one snapshot to the next. With more, the first read of an outage takes longer and more copied pages are
/// held. With fewer, pages are copied more often.
const INTERVAL: u64 = 2_048;

struct Snapshot {
    tree: Tree,
    open: OpenFiles,
    counters: Counters,
    format: Format,
    history: History,
}

impl Snapshot {
    fn of(state: &State) -> Self {
        Self {
            tree: state.tree.clone(),
            open: state.leases.view(),
            counters: state.counters,
            format: state.format.clone(),
            history: state.history.clone(),
        }
    }

    fn state(&self) -> State {
        let mut leases = Leases::default();
        for (inode, lease) in self.open.range(0) {
            leases.insert(InodeId(inode), lease.clone());
        }
        State {
            tree: self.tree.clone(),
            leases,
            // Reads never use the retry cache.
            retry: RetryCache::new(1, 1),
            counters: self.counters,
            format: self.format.clone(),
            history: self.history.clone(),
        }
    }
}

/// Encoded edits, in order.
struct Records {
    first: TxId,
    records: Vec<Bytes>,
}

impl Records {
    fn last(&self) -> TxId {
        TxId(self.first.0 + self.records.len() as u64 - 1)
    }
}

/// What reads see while no majority of JournalNodes answers: a committed snapshot, and the edits after it.
pub(crate) struct CommittedView {
    /// At or below the committed txid.
    base: Snapshot,
    /// Becomes the base once it is committed.
    next: Option<Snapshot>,
    /// All edits after the base that were handed to the journal.
    batches: VecDeque<Records>,
    /// The state built for the last read, as of the txid in its counters.
    built: Option<State>,
    /// Edits since the last snapshot. Large ones count several times.
    edits: u64,
}

impl CommittedView {
    /// Starts from a committed state.
    pub(crate) fn new(committed: &State) -> Self {
        Self {
            base: Snapshot::of(committed),
            next: None,
            batches: VecDeque::new(),
            built: None,
            edits: 0,
        }
    }

    /// Counts an applied edit, and takes the next snapshot if it is due.
    pub(crate) fn edited(&mut self, state: &State, op: &EditOp) {
        // A snapshot keeps alive what these edits remove, and frees all of it at once. So take the next one sooner.
        let is_large = matches!(op, EditOp::Reclaim { .. });
        self.edits += if is_large { INTERVAL / 32 } else { 1 };
        if self.next.is_none() && self.edits >= INTERVAL {
            self.next = Some(Snapshot::of(state));
            self.edits = 0;
        }
    }

    /// Keeps edits that were handed to the journal.
    pub(crate) fn handed_out(&mut self, first: TxId, records: &[Bytes]) {
        self.batches.push_back(Records {
            first,
            records: records.to_vec(),
        });
    }

    /// Everything up to `txid` is committed: moves the base forward if possible.
    pub(crate) fn committed(&mut self, txid: TxId) {
        self.built = None;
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

    /// The namespace at `txid`, the last one committed. The caller returns it with [`Self::keep`], so that the next
    /// read need not build it again.
    pub(crate) fn state_at(&mut self, txid: TxId) -> State {
        if let Some(state) = self.built.take_if(|state| state.counters.txid == txid) {
            return state;
        }
        let mut state = self.base.state();
        let mut effects = Vec::new();
        for batch in &self.batches {
            for (at, record) in (batch.first.0..).zip(&batch.records) {
                if at <= state.counters.txid.0 || at > txid.0 {
                    continue;
                }
                let edit: Edit =
                    decode_kept(record.clone(), FormatRange::KNOWN).expect("encoded here");
                let applied = state.apply(&edit, &mut effects);
                assert_eq!(applied.0, at, "there are no gaps between the batches");
                effects.clear();
            }
        }
        assert_eq!(state.counters.txid, txid, "committed edits were handed out");
        state
    }

    /// Keeps a state from [`Self::state_at`] for the next read.
    pub(crate) fn keep(&mut self, state: State) {
        self.built = Some(state);
    }
}
