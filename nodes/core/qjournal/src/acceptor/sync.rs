//! Copies finalized segments from peers when this node missed them or its own copies are corrupt.
//!
//! The content of a finalized segment never changes, so a peer's finalized segment may replace a
//! local segment that is missing, in progress, or finalized but unreadable. It never replaces a
//! readable finalized segment. At most one manifest request and one copy are in flight at a time,
//! and a copy needed for recovery takes precedence.

use super::recover::{PendingFetch, Purpose};
use super::segments::Segment;
use super::{Acceptor, FetchId, LoadedSegment, Output, QueryId, StoreOp};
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
    pending_request: Option<(QueryId, usize)>,
    peer_index: usize,
    /// The peers that this node is in sync with. A peer is listed if, at the last query, this node
    /// already had all of that peer's finalized segments.
    pub(super) complete: BTreeSet<String>,
    /// Number of segments copied since startup.
    pub(super) copied: u64,
}

/// The action to take for a peer's finalized segment.
enum SyncAction {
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
        let peer_index = self.sync.peer_index % self.config.peers.len();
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
        let query = QueryId(self.next_query);
        self.next_query += 1;
        self.sync.pending_request = Some((query, peer_index));
        self.outputs.push_back(Output::QueryPeer {
            query,
            peer: self.config.peers[peer_index].clone(),
            request,
        });
    }

    /// Handles a peer's response to an [`Output::QueryPeer`], or a failure to reach the peer.
    pub fn handle_peer_response(
        &mut self,
        now: Tick,
        query: QueryId,
        outcome: Result<Response, Fault>,
    ) {
        let Some((_, peer_index)) = self
            .sync
            .pending_request
            .take_if(|(pending_request, _)| *pending_request == query)
        else {
            return;
        };
        if self.stopped {
            return;
        }
        match outcome {
            Ok(Response::Manifest { manifest }) if self.record.info.is_some() => {
                self.compare(now, peer_index, &manifest);
            }
            Ok(Response::State { state }) if self.record.info.is_none() => {
                self.sync.peer_index = peer_index + 1;
                self.join_namespace(now, peer_index, state);
            }
            _ => self.sync.peer_index = peer_index + 1,
        }
        self.serve_waiters(now);
    }

    fn compare(&mut self, now: Tick, peer_index: usize, manifest: &Manifest) {
        let peer = self.config.peers[peer_index].clone();
        let mut incomplete = false;
        for target in &manifest.segments {
            match self.action_for(target) {
                SyncAction::Nothing => {}
                SyncAction::Finalize => self.finalize_locally(target),
                SyncAction::Copy if self.fetch.is_none() => {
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
                SyncAction::Copy => incomplete = true,
            }
        }
        if incomplete {
            // Keep querying the same peer until all its segments have been copied.
            self.sync.complete.remove(&peer);
        } else {
            self.sync.complete.insert(peer);
            self.sync.peer_index = peer_index + 1;
        }
        if self.fetch.is_none() {
            self.start_sync(now);
        }
    }

    fn action_for(&self, target: &SegmentState) -> SyncAction {
        let usable = target.finalized && target.doubtful_from.is_none();
        if !usable || target.last < target.first || target.last < self.record.purged_below {
            return SyncAction::Nothing;
        }
        if let Some(local) = self.segments.get(target.first) {
            let state = &local.state;
            if state.finalized {
                return if state.doubtful_from.is_some() || local.damaged {
                    self.copy_if_chained(target)
                } else {
                    SyncAction::Nothing
                };
            }
            if state.epoch > target.epoch && !local.is_empty() {
                return SyncAction::Nothing;
            }
            let is_identical = (state.last, state.digest_end) == (target.last, target.digest_end);
            if is_identical && state.doubtful_from.is_none() {
                return SyncAction::Finalize;
            }
        }
        self.copy_if_chained(target)
    }

    /// Returns [`SyncAction::Copy`] only if the segment fits into the digest chain, meaning that its
    /// start and end digests match the adjacent segments.
    fn copy_if_chained(&self, target: &SegmentState) -> SyncAction {
        if self.segments.overlaps_finalized(target) {
            return SyncAction::Nothing;
        }
        let before = self.segments.finalized_before(target.first);
        let follows_previous = before.is_none_or(|end| {
            end.txid.next() != target.first || end.digest == target.digest_before
        });
        let next = self.segments.get(target.last.next());
        let precedes_next = next.is_none_or(|next| next.state.digest_before == target.digest_end);
        if follows_previous && precedes_next {
            SyncAction::Copy
        } else {
            SyncAction::Nothing
        }
    }

    /// Finalizes a local in-progress segment that already has the final content, so that no copy is
    /// needed.
    fn finalize_locally(&mut self, target: &SegmentState) {
        let (first, last) = (target.first, target.last);
        self.store(StoreOp::Finalize { first, last });
        let local = self
            .segments
            .get(first)
            .expect("the segment was just compared")
            .state;
        self.put_finalized(SegmentState {
            finalized: true,
            ..local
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
            Ok(()) if matches!(self.action_for(&target), SyncAction::Copy) => {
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
                self.sync.peer_index += 1;
                self.start_sync(now);
            }
        }
    }

    /// Handles the rescan of a finalized segment after a read error. If the segment is corrupt,
    /// this node stops serving the corrupt part and copies the segment from a peer.
    pub fn handle_scanned(&mut self, now: Tick, scanned: LoadedSegment) {
        let finalized = |segment: &Segment| segment.state.finalized;
        let is_finalized_locally = self
            .segments
            .get(scanned.state.first)
            .is_some_and(finalized);
        if self.stopped || !is_finalized_locally || scanned.state.doubtful_from.is_none() {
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
