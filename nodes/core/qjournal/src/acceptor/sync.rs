//! Copies finalized segments from peers when this node missed them or its own copies are corrupt.
//!
//! The content of a finalized segment never changes, so a peer's finalized segment may replace a
//! local segment that is missing, in progress, or finalized but unreadable. It never replaces a
//! readable finalized segment. At most one manifest request and one copy are in flight at a time,
//! and a copy needed for recovery takes precedence.

use super::recover::{PendingFetch, Purpose};
use super::segments::Segment;
use super::{Acceptor, AskId, FetchId, LoadedSegment, Output, StoreOp};
use alloc::collections::BTreeSet;
use alloc::string::String;
use core::hash::{Hash, Hasher};
use hadal_proto::Fault;
use hadal_proto::qjournal::{Call, Manifest, Request, Response, SegmentState};
use hadal_types::{Tick, TxId};

/// State for polling the peers for segments, one at a time.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct SegmentSync {
    /// When to query the next peer.
    pub(super) at: Option<Tick>,
    pending_request: Option<(AskId, usize)>,
    turn: usize,
    /// The peers that this node is in sync with. When each was last queried, this node already had
    /// all of its finalized segments.
    pub(super) complete: BTreeSet<String>,
    /// Number of segments copied since startup.
    pub(super) copied: u64,
}

/// The action to take for a peer's finalized segment.
enum Need {
    Nothing,
    /// The local segment has the same content but is still in progress.
    Finalize,
    Copy,
}

impl SegmentSync {
    /// Resets the state after a format.
    pub(super) fn reset(&mut self) {
        *self = Self {
            at: self.at,
            ..Self::default()
        };
    }
}

impl Hash for SegmentSync {
    /// Hashes the state, ignoring the time of the next round and which peer is next.
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.complete, self.pending_request.is_some()).hash(hasher);
    }
}

impl Acceptor {
    pub(super) fn start_sync(&mut self, now: Tick) {
        if !self.config.peers.is_empty() {
            self.sync.at = Some(now.after_ms(self.config.sync_interval_ms));
        }
    }

    /// Queries the next peer if the sync timer has expired.
    pub(super) fn run_sync(&mut self, now: Tick) {
        if self.sync.at.is_none_or(|at| at > now) {
            return;
        }
        self.start_sync(now);
        if self.sync.pending_request.is_some() || self.fetch.is_some() {
            return;
        }
        let turn = self.sync.turn % self.config.peers.len();
        let request = match &self.record.info {
            Some(info) => Request {
                namespace_id: info.history(),
                call: Call::GetManifest {
                    from: self.record.purged_below.max(TxId(1)),
                    in_progress: false,
                },
            },
            // Without a namespace, there is nothing to compare yet, so ask the peer for its
            // namespace.
            None => Request {
                namespace_id: 0,
                call: Call::GetState,
            },
        };
        let ask = AskId(self.next_ask);
        self.next_ask += 1;
        self.sync.pending_request = Some((ask, turn));
        self.outputs.push_back(Output::Ask {
            ask,
            peer: self.config.peers[turn].clone(),
            request,
        });
    }

    /// Handles a peer's response to an [`Output::Ask`], or a failure to reach the peer.
    pub fn handle_answer(&mut self, now: Tick, ask: AskId, outcome: Result<Response, Fault>) {
        let Some((_, turn)) = self
            .sync
            .pending_request
            .take_if(|(pending_request, _)| *pending_request == ask)
        else {
            return;
        };
        if self.stopped {
            return;
        }
        match outcome {
            Ok(Response::Manifest { manifest }) if self.record.info.is_some() => {
                self.compare(now, turn, &manifest);
            }
            Ok(Response::State { state }) if self.record.info.is_none() => {
                self.sync.turn = turn + 1;
                self.join_namespace(now, turn, state);
            }
            _ => self.sync.turn = turn + 1,
        }
        self.serve_waiters(now);
    }

    fn compare(&mut self, now: Tick, turn: usize, manifest: &Manifest) {
        let peer = self.config.peers[turn].clone();
        let mut incomplete = false;
        for target in &manifest.segments {
            match self.need(target) {
                Need::Nothing => {}
                Need::Finalize => self.finalize_locally(target),
                Need::Copy if self.fetch.is_none() => {
                    incomplete = true;
                    let id = self.next_fetch_id();
                    self.fetch = Some(PendingFetch {
                        id,
                        purpose: Purpose::Sync,
                        segment: *target,
                    });
                    self.outputs.push_back(Output::Fetch {
                        fetch: id,
                        source: peer.clone(),
                        segment: *target,
                    });
                }
                Need::Copy => incomplete = true,
            }
        }
        if incomplete {
            // Keep querying the same peer until all its segments have been copied.
            self.sync.complete.remove(&peer);
        } else {
            self.sync.complete.insert(peer);
            self.sync.turn = turn + 1;
        }
        if self.fetch.is_none() {
            self.start_sync(now);
        }
    }

    fn need(&self, target: &SegmentState) -> Need {
        let usable = target.finalized && target.doubtful_from.is_none();
        if !usable || target.last < target.first || target.last < self.record.purged_below {
            return Need::Nothing;
        }
        if let Some(own) = self.segments.get(target.first) {
            let state = &own.state;
            if state.finalized {
                return if state.doubtful_from.is_some() || own.damaged {
                    self.copy_if_chained(target)
                } else {
                    Need::Nothing
                };
            }
            if state.epoch > target.epoch && !own.is_empty() {
                return Need::Nothing;
            }
            let same = (state.last, state.digest_end) == (target.last, target.digest_end);
            if same && state.doubtful_from.is_none() {
                return Need::Finalize;
            }
        }
        self.copy_if_chained(target)
    }

    /// Returns [`Need::Copy`] only if the segment fits into the digest chain, meaning that its
    /// start and end digests match the adjacent segments.
    fn copy_if_chained(&self, target: &SegmentState) -> Need {
        if self.segments.overlaps_finalized(target) {
            return Need::Nothing;
        }
        let before = self.segments.finalized_before(target.first);
        let continues = before.is_none_or(|end| {
            end.txid.next() != target.first || end.digest == target.digest_before
        });
        let next = self.segments.get(target.last.next());
        let continued = next.is_none_or(|next| next.state.digest_before == target.digest_end);
        if continues && continued {
            Need::Copy
        } else {
            Need::Nothing
        }
    }

    /// Finalizes a local in-progress segment that already has the final content, so that no copy is
    /// needed.
    fn finalize_locally(&mut self, target: &SegmentState) {
        let (first, last) = (target.first, target.last);
        self.store(StoreOp::Finalize { first, last });
        let own = self
            .segments
            .get(first)
            .expect("the segment was just compared")
            .state;
        self.put_finalized(SegmentState {
            finalized: true,
            ..own
        });
    }

    fn put_finalized(&mut self, state: SegmentState) {
        let segment = Segment::new(state, false);
        let end = segment.end();
        self.segments.put(segment);
        if self.open == Some(state.first) {
            self.open = None;
        }
        self.record.forget_accepted(state.first);
        self.note_mark(end);
    }

    /// Handles the outcome of copying a segment from a peer.
    pub(super) fn sync_fetched(
        &mut self,
        now: Tick,
        fetch: FetchId,
        target: SegmentState,
        outcome: Result<(), Fault>,
    ) {
        match outcome {
            Ok(()) if matches!(self.need(&target), Need::Copy) => {
                self.store(StoreOp::Install {
                    fetch,
                    segment: target,
                });
                self.put_finalized(target);
                self.sync.copied += 1;
                self.sync.at = Some(now);
            }
            // The writer or a recovery changed the local segment during the copy, so compare with
            // the peer again.
            Ok(()) => self.sync.at = Some(now),
            Err(_) => {
                self.sync.turn += 1;
                self.start_sync(now);
            }
        }
    }

    /// Handles the rescan of a finalized segment after a read error. If the segment is corrupt,
    /// this node stops serving the corrupt part and copies the segment from a peer.
    pub fn handle_scanned(&mut self, now: Tick, scanned: LoadedSegment) {
        let finalized = |segment: &Segment| segment.state.finalized;
        let ours = self
            .segments
            .get(scanned.state.first)
            .is_some_and(finalized);
        if self.stopped || !ours || scanned.state.doubtful_from.is_none() {
            return;
        }
        self.segments
            .put(Segment::new(scanned.state, scanned.damaged));
        if !self.config.peers.is_empty() {
            self.sync.at = Some(now);
        }
    }

    /// Returns the number of segments copied from peers since startup.
    #[must_use]
    pub fn segments_synced(&self) -> u64 {
        self.sync.copied
    }
}
