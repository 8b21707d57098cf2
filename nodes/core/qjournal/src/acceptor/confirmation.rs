//! Detecting a node that may have forgotten promises, by its count.
//!
//! Every node has a count that only rises, and its peers remember it durably. A node whose disk shows a lower count
//! than a peer remembers runs on an old disk image: it may have forgotten promises and becomes a learner.

use super::{Acceptor, HeldBack, Output, Ticket};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use hadal_proto::qjournal::{Call, Counts, Incarnation, PeerCount, Request, Response, Standing};
use hadal_proto::{Fault, FaultClass};
use hadal_types::Tick;

/// What the peers said about this node's count since its start.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Confirmation {
    /// Enough of them confirmed it.
    pub(super) confirmed: bool,
    /// Per peer: true when it confirmed the count, false when it could not be reached.
    answers: BTreeMap<String, bool>,
    pub(super) retry_at: Option<Tick>,
}

impl Hash for Confirmation {
    /// Without the time of its timer.
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.confirmed, &self.answers, self.retry_at.is_some()).hash(hasher);
    }
}

impl Acceptor {
    /// At start a formatted node asks its peers what they know of it. It sends the count as its disk has it. If the
    /// count were raised first, a peer could not tell this incarnation from a forgotten one.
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

    /// After a format. The initial format of a cluster needs no confirmation, because there is nothing to forget. A
    /// learner tells its peers about its new incarnation.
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

    /// The disk is the newest one. A new incarnation begins; its count is durable before any of its answers leaves.
    fn confirm(&mut self) {
        self.confirmation.confirmed = true;
        self.confirmation.retry_at = None;
        self.raise_count();
        self.persist();
        self.gossip();
    }

    pub(super) fn retry_confirming(&mut self, now: Tick) {
        if self.confirmation.retry_at.is_none_or(|at| at > now) {
            return;
        }
        self.confirmation.retry_at = None;
        let waits = match self.standing() {
            // A learner tells its peers about its new incarnation, and hears when their promises rise.
            Standing::Unconfirmed | Standing::Learner => true,
            Standing::Unformatted | Standing::Voter => false,
        };
        if waits {
            self.gossip();
            self.confirmation.retry_at = Some(now.after_ms(self.config.peer_retry_ms));
        }
    }

    /// Tells the peers this node's count, once it is durable here.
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

    /// A peer answered an [`Output::Exchange`], or could not be reached (`None`).
    pub fn handle_counts(&mut self, peer: &str, counts: Option<Counts>) {
        if self.stopped || !self.config.peers.iter().any(|name| name == peer) {
            return;
        }
        let Some(counts) = counts else {
            self.confirmation.answers.insert(peer.to_string(), false);
            self.check_confirmation();
            return;
        };
        self.note_counts(peer, counts.incarnation, &counts.known);
        match counts.known_of_you {
            // Counts never fall, also across wipes, so that the new incarnation can be told from the forgotten one.
            Some(known) if self.is_older_than(known) => self.become_learner(known),
            // "I do not know you" confirms, too. Otherwise a new cluster, or one with a wiped peer, could not start.
            _ => {
                self.confirmation.answers.insert(peer.to_string(), true);
                self.check_confirmation();
                let name = &self.config.name;
                let me = counts.known.iter().find(|known| known.name == *name);
                let knows_me_as = me.map(|known| known.incarnation);
                self.note_peer_promise(peer, counts.standing, knows_me_as, counts.promised);
            }
        }
    }

    /// Whether a peer knows an incarnation of this node that its disk does not remember.
    fn is_older_than(&self, known: Incarnation) -> bool {
        known.count > self.record.count
            || (known.count == self.record.count && known.uuid != self.record.uuid)
    }

    /// A node votes when every peer was asked, all that could be reached confirmed, and those are at least as many as
    /// may fail. Waiting for all peers would stop the journal while one of them is down.
    fn check_confirmation(&mut self) {
        let nodes = self.config.peers.len() + 1;
        let spare = nodes - crate::majority(nodes);
        let answers = &self.confirmation.answers;
        let confirmed = answers.values().filter(|confirmed| **confirmed).count();
        let all_asked = answers.len() == self.config.peers.len();
        if self.standing() == Standing::Unconfirmed && all_asked && confirmed >= spare {
            self.confirm();
        }
    }

    /// Remembers newer counts of peers. Durable before any output that follows.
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

    /// Answered by learners and unformatted nodes, too: their knowledge of counts is as good as any.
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
                    "{name} is not a peer of JournalNode {}; name it in the configuration",
                    self.config.name
                ),
            );
            self.reply(ticket, Err(fault));
            return;
        }
        let known_of_you = self.record.known_of(name);
        if self.record.info.is_some() {
            self.note_counts(name, incarnation, known);
        }
        let known: Vec<PeerCount> = self.record.known.clone();
        let counts = Counts {
            incarnation: self.incarnation(),
            standing: self.standing(),
            known_of_you,
            known,
            promised: self.record.promised,
        };
        self.reply(ticket, Ok(Response::Counts { counts }));
    }
}
