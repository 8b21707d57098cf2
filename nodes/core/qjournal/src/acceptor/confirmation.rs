//! Uses incarnation counts to detect a node that may have forgotten its promises.
//!
//! Every node has a count that only increases, and its peers store that count durably. If the count
//! on a node's disk is lower than the one a peer remembers, the node is running on an old disk
//! image. Such a node may have forgotten promises, so it becomes a learner.

use super::{Acceptor, HeldBack, Output, Ticket};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use hadal_proto::qjournal::{Call, Counts, Incarnation, PeerCount, Request, Response, Standing};
use hadal_proto::{Fault, FaultClass};
use hadal_types::Tick;

/// Tracks how the peers have responded to this node's count since startup.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Confirmation {
    /// Whether enough peers have confirmed the count.
    pub(super) confirmed: bool,
    /// For each peer, `true` if it confirmed the count or `false` if it was unreachable.
    responses: BTreeMap<String, bool>,
    pub(super) retry_at: Option<Tick>,
}

impl Hash for Confirmation {
    /// Hashes the state, ignoring the timer's exact deadline.
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.confirmed, &self.responses, self.retry_at.is_some()).hash(hasher);
    }
}

impl Acceptor {
    /// At startup, asks the peers to confirm this node's count. Does nothing if this node is
    /// unformatted.
    ///
    /// The count is sent exactly as stored on disk. If it were incremented first, a node restored
    /// from an old disk image could send the same count as the later incarnation that it has
    /// forgotten. Peers would then be unable to tell the two incarnations apart.
    pub(super) fn start_confirming(&mut self, now: Tick) {
        if self.record.info.is_none() {
            return;
        }
        if self.config.peers.is_empty() {
            self.confirm();
            return;
        }
        self.gossip();
        self.confirmation.retry_at = Some(now.after_ms(self.config.peer_retry_ms));
    }

    /// Marks a freshly formatted node as confirmed. A cluster's initial format needs no
    /// confirmation, because there are no promises to forget. If the node was formatted as a
    /// learner, it also announces its new incarnation to its peers.
    pub(super) fn confirm_fresh(&mut self, now: Tick) {
        self.confirmation = Confirmation {
            confirmed: true,
            ..Confirmation::default()
        };
        if self.record.learner {
            self.gossip();
            self.confirmation.retry_at = Some(now.after_ms(self.config.peer_retry_ms));
        }
    }

    /// Starts a new incarnation now that the disk is known to be up to date. The new count becomes
    /// durable before any further reply is sent.
    fn confirm(&mut self) {
        self.confirmation.confirmed = true;
        self.confirmation.retry_at = None;
        self.increment_count();
        self.persist();
        self.gossip();
    }

    pub(super) fn retry_confirming(&mut self, now: Tick) {
        if self.confirmation.retry_at.is_none_or(|at| at > now) {
            return;
        }
        self.confirmation.retry_at = None;
        let should_retry = match self.standing() {
            // A learner keeps announcing its new incarnation. The responses also tell it when its
            // peers have promised a higher epoch.
            Standing::Unconfirmed | Standing::Learner => true,
            Standing::Unformatted | Standing::Voter => false,
        };
        if should_retry {
            self.gossip();
            self.confirmation.retry_at = Some(now.after_ms(self.config.peer_retry_ms));
        }
    }

    /// Sends this node's count to its peers once the count is durable.
    pub(super) fn gossip(&mut self) {
        let Some(info) = &self.record.info else {
            return;
        };
        let namespace_id = info.history();
        for peer in self.config.peers.clone() {
            let request = Request {
                namespace_id,
                call: Call::ExchangeCounts {
                    name: self.config.name.clone(),
                    incarnation: self.incarnation(),
                    standing: self.standing(),
                    known: self.record.known.clone(),
                },
            };
            self.hold_back(HeldBack::Output(Output::Exchange { peer, request }));
        }
    }

    /// Handles a peer's response to an [`Output::Exchange`]. `None` means that the peer was
    /// unreachable.
    pub fn handle_counts(&mut self, peer: &str, counts: Option<Counts>) {
        if self.stopped || !self.config.peers.iter().any(|name| name == peer) {
            return;
        }
        let Some(counts) = counts else {
            self.confirmation.responses.insert(peer.to_string(), false);
            self.check_confirmation();
            return;
        };
        self.note_counts(peer, counts.incarnation, &counts.known);
        match counts.caller_incarnation {
            // Become a learner, with a count higher than the one the peer knows. Counts never
            // decrease, even if the disk is wiped, so peers can distinguish the new incarnation
            // from the forgotten one.
            Some(known) if self.is_older_than(known) => self.become_learner(known),
            // This includes a peer that has never heard of this node. Its response must count as a
            // confirmation, or else new clusters and clusters with a wiped peer could never start.
            _ => {
                self.confirmation.responses.insert(peer.to_string(), true);
                self.check_confirmation();
                let name = &self.config.name;
                let own_entry = counts.known.iter().find(|known| known.name == *name);
                let stored_incarnation = own_entry.map(|known| known.incarnation);
                self.note_peer_promise(peer, counts.standing, stored_incarnation, counts.promised);
            }
        }
    }

    /// Returns whether this node has forgotten incarnation `known`, meaning that its disk is stale.
    fn is_older_than(&self, known: Incarnation) -> bool {
        known.count > self.record.count
            || (known.count == self.record.count && known.uuid != self.record.uuid)
    }

    /// Starts voting once every peer has either confirmed the count or been found unreachable. The
    /// number of confirmations must be at least the number of failures that the quorum tolerates.
    /// Requiring all peers to confirm would halt the journal whenever one of them is down.
    fn check_confirmation(&mut self) {
        let nodes = self.config.peers.len() + 1;
        let tolerated_failures = nodes - crate::majority(nodes);
        let responses = &self.confirmation.responses;
        let confirmed = responses.values().filter(|confirmed| **confirmed).count();
        let all_queried = responses.len() == self.config.peers.len();
        if self.standing() == Standing::Unconfirmed
            && all_queried
            && confirmed >= tolerated_failures
        {
            self.confirm();
        }
    }

    /// Records newer counts for peers. They become durable before any subsequent output is
    /// released.
    fn note_counts(&mut self, peer: &str, incarnation: Incarnation, known: &[PeerCount]) {
        let mut changed = self.record.note_incarnation(peer, incarnation);
        for count in known {
            if count.name == self.config.name {
                if self.is_older_than(count.incarnation) {
                    self.become_learner(count.incarnation);
                }
            } else if self.config.peers.contains(&count.name) {
                changed |= self.record.note_incarnation(&count.name, count.incarnation);
            }
        }
        if changed {
            self.persist();
        }
    }

    /// Handles an `ExchangeCounts` call. Learners and unformatted nodes respond too, since the
    /// counts they know are as reliable as any other node's.
    pub(super) fn exchange_counts(
        &mut self,
        ticket: Ticket,
        name: &str,
        incarnation: Incarnation,
        known: &[PeerCount],
    ) {
        if !self.config.peers.iter().any(|peer| peer == name) {
            let fault = Fault::new(
                FaultClass::Forbidden,
                format!(
                    "{name} is not a peer of JournalNode {}; add it to the configuration",
                    self.config.name
                ),
            );
            self.reply(ticket, Err(fault));
            return;
        }
        let caller_incarnation = self.record.peer_incarnation(name);
        if self.record.info.is_some() {
            self.note_counts(name, incarnation, known);
        }
        let known: Vec<PeerCount> = self.record.known.clone();
        let counts = Counts {
            incarnation: self.incarnation(),
            standing: self.standing(),
            caller_incarnation,
            known,
            promised: self.record.promised,
        };
        self.reply(ticket, Ok(Response::Counts { counts }));
    }
}
