//! How a learner (a node that may have forgotten promises) becomes a voter again.
//!
//! 1. If the learner's disk is empty, its peers tell it which namespace it belongs to.
//! 2. The peers durably record the learner's new incarnation ([`super::confirmation`]) and report
//!    their promised epochs. The learner waits for reports from enough voters to form a majority of
//!    all nodes. It then durably promises the highest reported epoch, and raises that promise
//!    whenever a peer reports a higher one. From then on, it accepts the append stream only from
//!    the writer of that exact epoch. The writer must first send an `EndLearning`, which proves
//!    that it knows the node is a learner and does not count the learner's acks as votes.
//! 3. The learner copies the finalized segments from those voters ([`super::sync`]).
//! 4. The writer ends the learning phase once the learner has caught up. The learner must have
//!    acked every edit sent before the writer found out that the node was a learner. The learner's
//!    log must be an unbroken chain from its oldest segment through those edits. The node starts
//!    voting as soon as its new status is durable.

use super::{Acceptor, Ticket, fenced};
use crate::majority;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use hadal_proto::qjournal::{Incarnation, JournalState, Standing};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, NamespaceInfo, Planted, Tick, TxId};

/// How far a learner's count jumps above the highest count that its peers know. The count is
/// incremented on each promise and once per second, so the previous incarnation may have reached
/// counts that no peer heard about. The new incarnation's counts must be higher than those.
const COUNT_GAP: u64 = 1 << 20;

/// The information a learner has collected since the process started.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Learning {
    /// The first count that belongs to the new incarnation.
    first_count: u64,
    /// The epoch of the writer that has acknowledged this node as a learner. That writer does not
    /// count this node's acks as votes.
    writer: Option<Epoch>,
    /// The epoch promised by each voting peer. Includes only peers that know the new incarnation.
    promises: BTreeMap<String, Epoch>,
    /// The namespace of each voting peer. Used only while this node is unformatted.
    namespaces: BTreeMap<String, NamespaceInfo>,
}

impl Acceptor {
    /// Becomes a learner because a peer has seen a newer incarnation of this node than the one
    /// recorded on disk. The disk must be an old copy, so promises may be missing.
    pub(super) fn become_learner(&mut self, known: Incarnation) {
        if self.record.info.is_none() {
            return;
        }
        self.record.learner = true;
        self.record.requested = None;
        self.record.count = self.record.count.max(known.count) + COUNT_GAP;
        self.start_learning();
        self.persist();
        self.gossip();
    }

    /// Discards everything that peers reported to the previous incarnation.
    pub(super) fn start_learning(&mut self) {
        self.learning = Learning {
            first_count: self.record.count,
            ..Learning::default()
        };
        self.sync.complete.clear();
    }

    /// Records a peer's promised epoch. The report is ignored unless the peer is a voter and has
    /// durably stored this node's new incarnation. `stored_incarnation` is the incarnation that the peer
    /// has stored.
    pub(super) fn note_peer_promise(
        &mut self,
        peer: &str,
        standing: Standing,
        stored_incarnation: Option<Incarnation>,
        promised: Epoch,
    ) {
        if !self.record.learner {
            return;
        }
        let knows_this_incarnation = stored_incarnation.is_some_and(|known| {
            known.uuid == self.record.uuid && known.count >= self.learning.first_count
        });
        if standing != Standing::Voter || !knows_this_incarnation {
            self.learning.promises.remove(peer);
            return;
        }
        self.learning.promises.insert(peer.into(), promised);
        let highest = self.learning.promises.values().max().copied();
        if self.has_adopted()
            && let Some(highest) = highest.filter(|highest| *highest > self.record.promised)
        {
            self.record.promised = highest;
            self.record.promised_to = 0;
            self.persist();
        }
    }

    /// Returns whether the voters that have reported their promises form a majority of all nodes.
    /// If so, the promise record holds the highest reported epoch.
    fn has_adopted(&self) -> bool {
        self.learning.promises.len() >= majority(self.config.peers.len() + 1)
    }

    /// Checks whether this learner may accept a stream from the writer. The writer must know that
    /// this node is a learner. Otherwise, it would count this node's acks as votes.
    pub(super) fn check_learner_writer(&self, epoch: Epoch) -> Result<(), Fault> {
        self.check_adopted(epoch)?;
        if self.learning.writer == Some(epoch) || Planted::LearnerVotes.is_on() {
            return Ok(());
        }
        Err(self.still_learning("the writer must first acknowledge that it is a learner"))
    }

    fn check_adopted(&self, epoch: Epoch) -> Result<(), Fault> {
        let promised = self.record.promised;
        if !self.has_adopted() && !Planted::LearnerVotes.is_on() {
            return Err(self.still_learning(&format!(
                "{} of {} required JournalNodes have reported their promises",
                self.learning.promises.len(),
                majority(self.config.peers.len() + 1)
            )));
        }
        if epoch < promised {
            return Err(fenced(epoch, promised));
        }
        if epoch > promised {
            return Err(
                self.still_learning(&format!("its peers have not reported epoch {epoch} yet"))
            );
        }
        Ok(())
    }

    fn still_learning(&self, reason: &str) -> Fault {
        Fault::new(
            FaultClass::Learner,
            format!(
                "JournalNode {} is a learner and does not vote, because it may have lost promises (its disk was wiped or restored from an old image); {reason}",
                self.config.name
            ),
        )
    }

    /// Handles the writer's claim that this node has caught up. If the local log confirms the
    /// claim, the node becomes a voter.
    pub(super) fn end_learning(
        &mut self,
        now: Tick,
        ticket: Ticket,
        epoch: Epoch,
        segment: TxId,
        upto: TxId,
    ) {
        let outcome = match self.standing() {
            Standing::Voter => self.check_epoch(epoch),
            Standing::Unformatted | Standing::Unconfirmed => self.check_voter(),
            Standing::Learner => self.check_adopted(epoch).and_then(|()| {
                self.learning.writer = Some(epoch);
                self.check_learned(segment, upto)
            }),
        };
        if outcome.is_ok() && self.record.learner {
            self.record.learner = false;
            self.confirmation.confirmed = true;
            self.confirmation.retry_at = None;
            self.increment_count();
            self.persist();
            self.gossip();
            self.schedule_increment(now);
        }
        self.reply_done(ticket, epoch, outcome);
    }

    /// Checks that the local log is a single digest chain, consisting of all the finalized segments
    /// that the voters retain, followed by the writer's segment up to `upto`.
    fn check_learned(&self, segment: TxId, upto: TxId) -> Result<(), Fault> {
        let voters = self.learning.promises.keys();
        let missing = voters.clone().find(|p| !self.sync.complete.contains(*p));
        if let Some(peer) = missing {
            let reason = format!("it has not finished copying segments from {peer}");
            return Err(self.still_learning(&reason));
        }
        let mut end = None;
        for local in self.segments.iter() {
            let state = &local.state;
            let open = state.first == segment;
            let is_intact = state.doubtful_from.is_none() && (state.finalized || open);
            let chained = end.is_none_or(|end| end == (state.first, state.digest_before));
            if !is_intact || !chained || state.first > segment {
                let reason = format!("segment {} is not contiguous with its log", state.first);
                return Err(self.still_learning(&reason));
            }
            end = Some((state.last.next(), state.digest_end));
        }
        let open = self.segments.get(segment).map(|local| &local.state);
        if open.is_none_or(|state| state.last < upto) {
            let reason = format!("it does not have all edits up to txid {upto}");
            return Err(self.still_learning(&reason));
        }
        Ok(())
    }

    /// Joins the peers' namespace if this node's disk is empty. A majority of all nodes must be
    /// voters that report the same namespace. A writer must also have claimed an epoch in that
    /// namespace. If no epoch has been claimed, the cluster's initial format is still in progress
    /// and will include this node.
    pub(super) fn join_namespace(&mut self, now: Tick, peer: usize, state: JournalState) {
        let peer = self.config.peers[peer].clone();
        match state.info {
            Some(info) if state.standing == Standing::Voter && state.promised > Epoch(0) => {
                self.learning.namespaces.insert(peer, info);
            }
            _ => {
                self.learning.namespaces.remove(&peer);
            }
        }
        let namespaces = &self.learning.namespaces;
        let Some(info) = namespaces.values().next() else {
            return;
        };
        let agreeing = namespaces.values().filter(|other| *other == info).count();
        if agreeing == namespaces.len() && agreeing >= majority(self.config.peers.len() + 1) {
            let info = info.clone();
            self.reset_journal(now, info, false);
        }
    }
}
