//! Lets a standby follow the log. Edits are delivered in order, as soon as any JournalNode knows
//! that they are committed.
//!
//! A [`Tail`] keeps a single [`Call::AwaitCommitted`] open on one JournalNode, which responds as
//! soon as it has new edits. Every run of edits is verified and must continue the previous run's
//! digest, so a node with a divergent log is detected and skipped. If a node rejects the call,
//! times out, or lags behind what has already been read, the tail skips it for a while and tries
//! the next one. The tail also moves on after [`TailConfig::wait_ms`] without new edits, so that a
//! node cut off from the writer cannot hide edits that the others have.
//!
//! # Driving the tail
//!
//! ```text
//! // `position` is the last applied txid and the digest at that txid.
//! let mut tail = Tail::new(TailConfig::new(names, namespace_id, digest_fn), position);
//! loop {
//!     while let Some(output) = tail.poll_output() {
//!         match output {
//!             Output::Call { jn, id, request } => send it, then tail.handle_reply(now, id, outcome),
//!             Output::Edits(edits) => apply each record in Records::new(edits.records),
//!             Output::Missing { .. } => load a newer image and create a new Tail,
//!         }
//!     }
//!     wait for a reply, or until tail.poll_timeout() and then call tail.handle_timeout(now)
//! }
//! ```
//!
//! Edits are emitted before the next call, so a driver that applies them immediately never buffers
//! more than one response. If the connection fails, report a `Retry` fault right away. The tail
//! times out hung calls itself and ignores their late responses.
//!
//! Drop the tail before this NameNode claims the journal. A [`crate::reader::Reader`] then reads
//! the rest, from [`Tail::position`] to the recovered end.

use crate::DigestFn;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use hadal_proto::qjournal::{AWAIT_CAP_MS, Call, CommitMark, Edits, READ_CAP, Request, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Tick, TxId};

/// Settings for a [`Tail`].
#[derive(Clone, Debug)]
pub struct TailConfig {
    /// The IDs of the JournalNodes. Must not be empty.
    pub journalnodes: Vec<String>,
    /// The value of `NamespaceInfo::namespace_id`.
    pub namespace_id: u64,
    /// The function used to verify records.
    pub digest: DigestFn,
    /// How long a JournalNode waits for new edits before returning an empty response. The tail then
    /// tries the next node.
    pub wait_ms: u64,
    /// Extra time allowed for a response, on top of `wait_ms`, before the JournalNode is skipped.
    /// [`Tail::set_round_trip`] extends it.
    pub grace_ms: u64,
    /// How long to wait before retrying a skipped JournalNode. As long as another node is serving,
    /// the delay doubles on each consecutive failure, up to [`RETRY_DOUBLINGS`] times.
    pub retry_ms: u64,
}

/// Maximum number of times [`TailConfig::retry_ms`] doubles.
pub const RETRY_DOUBLINGS: u32 = 3;
/// The number of round trips allowed for a call. A large response or a lost packet takes several.
const ROUND_TRIPS_PER_CALL: u64 = 3;

/// How long a tail counts as current after it last confirmed its position, in milliseconds. This
/// leaves time to wait for two silent JournalNodes out of five.
const CURRENT_FOR_MS: u64 = 5_000;

impl TailConfig {
    /// Creates a configuration with default timeouts.
    #[must_use]
    pub fn new(journalnodes: Vec<String>, namespace_id: u64, digest: DigestFn) -> Self {
        Self {
            journalnodes,
            namespace_id,
            digest,
            wait_ms: 250,
            grace_ms: 1_000,
            retry_ms: 500,
        }
    }
}

/// Matches a tail's call with its outcome. A tail never reuses an ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TailCallId(pub u64);

/// An action for the tail's driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Call a JournalNode and pass the outcome to [`Tail::handle_reply`].
    Call {
        /// The JournalNode's index in the node list.
        jn: usize,
        /// The ID to use when reporting the outcome.
        id: TailCallId,
        /// The request to send.
        request: Request,
    },
    /// The next run of verified, committed records. Each txid is delivered once, in order.
    Edits(Edits),
    /// No JournalNode can serve the txid `from`, and at least one responding node's log starts
    /// after it. Either the edits were purged, or the nodes that have them are down. The tail keeps
    /// retrying, and does not report this again until it has made progress. The driver should load
    /// a newer image, if there is one, and create a new tail.
    Missing {
        /// The txid that the tail needs next.
        from: TxId,
        /// Each node's name and the reason it could not provide the edits.
        asked: Vec<String>,
    },
}

/// The tail's state for one JournalNode.
#[derive(Clone, Debug, Default)]
struct NodeState {
    /// The earliest time at which the node may be queried again.
    not_before: Option<Tick>,
    /// Number of consecutive times the node was skipped.
    failures: u32,
    /// The reason the node was skipped. Cleared whenever the tail makes progress.
    skip_reason: Option<String>,
    /// Whether the node's log starts after the txid that the tail needs.
    begins_later: bool,
}

/// A live tail of the committed log. See the module documentation.
#[derive(Clone, Debug)]
pub struct Tail {
    config: TailConfig,
    nodes: Vec<NodeState>,
    at: CommitMark,
    /// The highest commit mark in any response.
    committed: CommitMark,
    /// The end of each node's log as of its first response. This is an upper bound on the txids
    /// that were committed at that time. It is lowered if a recovery shortens the log.
    ends: Vec<Option<TxId>>,
    /// For each node, whether all edits up to its entry in `ends` have been delivered.
    at_end: Vec<bool>,
    /// The ID, target node and deadline of the call in flight.
    asked: Option<(TailCallId, usize, Tick)>,
    /// When the latest call was sent. A response proves nothing about any later time, because this
    /// process may have been paused before reading it.
    sent_at: Tick,
    /// For each node, when it last had no commits beyond the tail's position.
    drained_at: Vec<Option<Tick>>,
    /// When the tail last knew that it was following the writer.
    confirmed_at: Option<Tick>,
    /// The node to query next.
    next_node: usize,
    next_id: u64,
    round_trip_ms: u64,
    missing_reported: bool,
    outputs: VecDeque<Output>,
}

impl Tail {
    /// Creates a tail that starts after `at`, the last applied txid and its running digest (zeros
    /// if there is none). The first call is sent by the first [`Tail::handle_timeout`], which
    /// should run immediately.
    ///
    /// # Panics
    /// Panics if no JournalNodes are configured.
    #[must_use]
    pub fn new(config: TailConfig, at: CommitMark) -> Self {
        assert!(
            !config.journalnodes.is_empty(),
            "no JournalNodes are configured"
        );
        let count = config.journalnodes.len();
        let nodes = vec![NodeState::default(); count];
        Self {
            config,
            nodes,
            at,
            committed: at,
            ends: vec![None; count],
            at_end: vec![false; count],
            asked: None,
            sent_at: Tick::default(),
            drained_at: vec![None; count],
            confirmed_at: None,
            next_node: 0,
            next_id: 0,
            round_trip_ms: 0,
            missing_reported: false,
            outputs: VecDeque::new(),
        }
    }

    /// Sets the measured round-trip time to the JournalNodes, which extends the timeout of later
    /// calls.
    pub fn set_round_trip(&mut self, round_trip_ms: u64) {
        self.round_trip_ms = round_trip_ms;
    }

    /// Handles the outcome of a call. Report an unreachable JournalNode as a fault. Outcomes of
    /// calls that have timed out are ignored.
    pub fn handle_reply(&mut self, now: Tick, id: TailCallId, outcome: Result<Response, Fault>) {
        let Some((expected, jn, _)) = self.asked else {
            return;
        };
        if expected != id {
            return;
        }
        self.asked = None;
        match outcome {
            Ok(Response::Edits { edits }) => self.handle_edits(now, jn, edits),
            Ok(other) => {
                let skip_reason = format!("unexpected response {}", other.name());
                self.skip(now, jn, skip_reason);
            }
            Err(fault) => {
                let oldest = TxId(fault.value);
                let begins_later =
                    fault.class == FaultClass::NotFound && oldest > self.at.txid.next();
                self.nodes[jn].begins_later = begins_later;
                self.skip(now, jn, fault.message);
            }
        }
        self.send_next_call(now);
    }

    /// Times out the call in flight if its deadline has passed, and sends the next call.
    pub fn handle_timeout(&mut self, now: Tick) {
        if let Some((_, jn, deadline)) = self.asked {
            if deadline > now {
                return;
            }
            self.asked = None;
            self.skip(now, jn, "timed out".to_string());
        }
        self.send_next_call(now);
    }

    /// Returns when [`Tail::handle_timeout`] must be called next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        match self.asked {
            Some((_, _, deadline)) => Some(deadline),
            // No call is in flight, either because the tail just started or because all nodes were
            // skipped.
            None => Some(
                self.nodes
                    .iter()
                    .map(|node| node.not_before)
                    .min()?
                    .unwrap_or_default(),
            ),
        }
    }

    /// Returns the next action for the driver, if any.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns the txid and running digest of the last edit delivered.
    #[must_use]
    pub fn position(&self) -> CommitMark {
        self.at
    }

    /// Returns the highest txid known to be committed. Subtracting [`Tail::position`] gives the
    /// tail's lag in txids.
    #[must_use]
    pub fn committed(&self) -> TxId {
        self.committed.txid.max(self.at.txid)
    }

    /// Returns whether every edit committed before this tail started has been delivered. This is
    /// the case once the tail has reached the end of the log on a majority of JournalNodes.
    ///
    /// JournalNodes that have just restarted do not know whether their last edits are committed. If
    /// all the JournalNodes have restarted, this method usually returns `false` until the journal
    /// has a writer.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        let caught_up_nodes = self.at_end.iter().filter(|at_end| **at_end).count();
        caught_up_nodes >= crate::majority(self.at_end.len())
    }

    /// Returns whether [`Output::Missing`] was emitted and no JournalNode has supplied the next
    /// edit since then.
    #[must_use]
    pub fn is_missing_edits(&self) -> bool {
        self.missing_reported
    }

    /// Returns until when the delivered edits count as current, so that a NameNode that has applied
    /// them may serve reads. Returns `None` if they never have.
    #[must_use]
    pub fn current_until(&self) -> Option<Tick> {
        let calls_ms = ROUND_TRIPS_PER_CALL * self.round_trip_ms * self.nodes.len() as u64;
        Some(self.confirmed_at?.after_ms(CURRENT_FOR_MS + calls_ms))
    }

    /// Records that a node has no new commits. Only a majority proves that there are none, because
    /// a minority may be cut off from the writer.
    fn note_drained(&mut self, jn: usize) {
        self.drained_at[jn] = Some(self.sent_at);
        let mut times = self.drained_at.clone();
        times.sort_unstable();
        let by_majority = times[times.len() - crate::majority(times.len())];
        self.confirmed_at = self.confirmed_at.max(by_majority);
    }

    fn note_end(&mut self, jn: usize, committed: CommitMark, held: TxId) {
        let end = self.ends[jn].map_or(held, |end| end.min(held));
        self.ends[jn] = Some(end);
        if committed.txid > TxId(0) && end <= self.at.txid {
            self.at_end[jn] = true;
        }
    }

    fn handle_edits(&mut self, now: Tick, jn: usize, edits: Edits) {
        let next = self.at.txid.next();
        self.committed = self.committed.max(edits.committed);
        if edits.first != next {
            let skip_reason = format!(
                "returned edits starting at txid {}, expected {next}",
                edits.first
            );
            return self.skip(now, jn, skip_reason);
        }
        if edits.count == 0 {
            if edits.committed.txid <= self.at.txid {
                self.note_drained(jn);
            }
            if edits.committed.txid < self.at.txid {
                let skip_reason =
                    format!("only knows of commits up to txid {}", edits.committed.txid);
                return self.skip(now, jn, skip_reason);
            }
            self.note_end(jn, edits.committed, edits.held);
            self.missing_reported = false;
            // This node has nothing new, but another one may.
            self.nodes[jn] = NodeState::default();
            self.next_node = (jn + 1) % self.nodes.len();
            return;
        }
        let last = TxId(edits.first.0 + u64::from(edits.count) - 1);
        let found = (self.config.digest)(self.at.digest, next, &edits.records);
        if edits.digest_before != self.at.digest || found != Some((last, edits.digest_end)) {
            let skip_reason =
                format!("has a different log or corrupt records starting at txid {next}");
            return self.skip(now, jn, skip_reason);
        }
        self.at = CommitMark {
            txid: last,
            digest: edits.digest_end,
        };
        self.missing_reported = false;
        for node in &mut self.nodes {
            (node.skip_reason, node.begins_later) = (None, false);
        }
        self.nodes[jn].failures = 0;
        self.next_node = jn;
        self.note_end(jn, edits.committed, edits.held);
        if self.at_end[jn] && !self.is_caught_up() {
            // This node's log has been read to its end, so query the next node, which may have
            // later edits.
            self.next_node = (jn + 1) % self.nodes.len();
        }
        // A busy tail stays with one node, whose new commits show that it hears from the writer.
        if last >= self.committed.txid && self.is_caught_up() {
            self.confirmed_at = Some(self.sent_at);
        }
        self.outputs.push_back(Output::Edits(edits));
    }

    fn skip(&mut self, now: Tick, jn: usize, skip_reason: String) {
        let retry_ms = self.config.retry_ms;
        let node = &mut self.nodes[jn];
        node.not_before = Some(now.after_ms(retry_ms << node.failures.min(RETRY_DOUBLINGS)));
        node.failures = node.failures.saturating_add(1);
        node.skip_reason = Some(skip_reason);
        self.next_node = (jn + 1) % self.nodes.len();
        if self.nodes.iter().any(|node| node.skip_reason.is_none()) {
            return;
        }
        // Every node has been skipped. Cap their backoff so that the first node to recover is found
        // quickly.
        let retry_at = now.after_ms(retry_ms);
        for node in &mut self.nodes {
            node.not_before = node.not_before.map(|at| at.min(retry_at));
        }
        if self.nodes.iter().any(|node| node.begins_later) && !self.missing_reported {
            self.missing_reported = true;
            let asked = self.config.journalnodes.iter().zip(&self.nodes);
            let asked = asked
                .map(|(name, node)| {
                    format!(
                        "{name}: {}",
                        node.skip_reason.as_deref().unwrap_or_default()
                    )
                })
                .collect();
            self.outputs.push_back(Output::Missing {
                from: self.at.txid.next(),
                asked,
            });
        }
    }

    /// Sends a call to the next node, in round-robin order, that is not backing off.
    fn send_next_call(&mut self, now: Tick) {
        if self.asked.is_some() {
            return;
        }
        let count = self.nodes.len();
        let is_available = |jn: &usize| self.nodes[*jn].not_before.is_none_or(|at| at <= now);
        let Some(jn) = (0..count)
            .map(|n| (self.next_node + n) % count)
            .find(is_available)
        else {
            return;
        };
        self.nodes[jn].not_before = None;
        let id = TailCallId(self.next_id);
        self.next_id += 1;
        let wait_ms = self.config.wait_ms.min(u64::from(AWAIT_CAP_MS));
        let grace_ms = self.config.grace_ms + ROUND_TRIPS_PER_CALL * self.round_trip_ms;
        let deadline = now.after_ms(wait_ms + grace_ms);
        self.asked = Some((id, jn, deadline));
        self.sent_at = now;
        let call = Call::AwaitCommitted {
            after: self.at.txid,
            wait_ms: u32::try_from(wait_ms)
                .expect("the wait is capped at AWAIT_CAP_MS, which fits in a u32"),
            max_bytes: READ_CAP,
        };
        let request = Request {
            namespace_id: self.config.namespace_id,
            call,
        };
        self.outputs.push_back(Output::Call { jn, id, request });
    }
}
