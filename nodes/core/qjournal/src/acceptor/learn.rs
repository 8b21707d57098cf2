//! How a learner, a node that may have forgotten promises, votes again.
//!
//! 1. If its disk is empty, its peers tell it which namespace it belongs to.
//! 2. Its peers durably know its new incarnation ([`super::confirmation`]) and tell it what they promised. Once a majority
//!    of all nodes, voters only, has told it, it durably promises the highest epoch among them, and again whenever
//!    their promises rise. From then on it takes the append stream of the writer of exactly that epoch. That writer
//!    must first send an `EndLearning`, which shows that it does not count this node's acks.
//! 3. It copies the finalised segments of those voters ([`super::sync`]).
//! 4. When its acks reach everything that was sent before the writer knew it as a learner, the writer ends the
//!    learning. The log here must be one chain from the oldest segment to that point. The node votes as soon as that
//!    is durable.

use super::{Acceptor, Ticket, fenced};
use crate::majority;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use hadal_proto::qjournal::{Incarnation, JournalState, Standing};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, NamespaceInfo, Planted, Tick, TxId};

/// The count of a learner jumps this far above the highest count its peers know. Its earlier incarnation may have
/// raised the count a few more times without any peer hearing of it (at promises and once a second). Those counts must
/// stay below the new ones.
const COUNT_GAP: u64 = 1 << 20;

/// What a learner has been told since the process started.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Learning {
    /// Counts from here on belong to the new incarnation.
    since: u64,
    /// The writer of this epoch has shown that it knows this node as a learner and does not count its acks.
    writer: Option<Epoch>,
    /// What voting peers promised. Only peers that know the new incarnation are listed.
    promises: BTreeMap<String, Epoch>,
    /// The namespace of each voting peer, for a node without one.
    namespaces: BTreeMap<String, NamespaceInfo>,
}

impl Acceptor {
    /// A peer knows a newer incarnation of this node than its disk does: the disk is an old copy, and promises may be
    /// missing.
    pub(super) fn become_learner(&mut self, known: Incarnation) {
        if self.record.info.is_none() {
            return;
        }
        self.record.learner = true;
        self.record.count = self.record.count.max(known.count) + COUNT_GAP;
        self.start_learning();
        self.persist();
        self.gossip();
    }

    /// Forgets what peers told the incarnation before.
    pub(super) fn start_learning(&mut self) {
        self.learning = Learning {
            since: self.record.count,
            ..Learning::default()
        };
        self.sync.complete.clear();
    }

    /// A peer told its promise, and what it durably knows of this node.
    pub(super) fn note_peer_promise(
        &mut self,
        peer: &str,
        standing: Standing,
        knows_me_as: Option<Incarnation>,
        promised: Epoch,
    ) {
        if !self.record.learner {
            return;
        }
        let knows_this_incarnation = knows_me_as.is_some_and(|known| {
            known.uuid == self.record.uuid && known.count >= self.learning.since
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

    /// A majority of nodes, all of them voters, has told it their promises. The highest one is in its record.
    fn has_adopted(&self) -> bool {
        self.learning.promises.len() >= majority(self.config.peers.len() + 1)
    }

    /// Whether a learner takes the stream of this writer. The writer must know that this node is a learner: if it
    /// still took it for a voter, it would count its acks.
    pub(super) fn check_learner_writer(&self, epoch: Epoch) -> Result<(), Fault> {
        self.check_adopted(epoch)?;
        if self.learning.writer == Some(epoch) || Planted::LearnerVotes.is_on() {
            return Ok(());
        }
        Err(self.still_learning("the writer is to say first that it knows"))
    }

    fn check_adopted(&self, epoch: Epoch) -> Result<(), Fault> {
        let promised = self.record.promised;
        if !self.has_adopted() && !Planted::LearnerVotes.is_on() {
            return Err(self.still_learning(&format!(
                "{} of {} JournalNodes have told it their promises",
                self.learning.promises.len(),
                majority(self.config.peers.len() + 1)
            )));
        }
        if epoch < promised {
            return Err(fenced(epoch, promised));
        }
        if epoch > promised {
            return Err(self.still_learning(&format!(
                "it has not heard of epoch {epoch} from its peers yet"
            )));
        }
        Ok(())
    }

    fn still_learning(&self, what: &str) -> Fault {
        Fault::new(
            FaultClass::Learner,
            format!(
                "JournalNode {} is a learner: it may have forgotten promises (wiped, or an old disk image) and does not vote; {what}",
                self.config.name
            ),
        )
    }

    /// The writer says that this node has everything. If the log here confirms that, the node votes from now on.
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
            self.raise_count();
            self.persist();
            self.gossip();
            self.schedule_raise(now);
        }
        self.reply_done(ticket, epoch, outcome);
    }

    /// Everything the voters retain is here and finalised, followed by the writer's segment up to `upto`, in one chain
    /// of digests.
    fn check_learned(&self, segment: TxId, upto: TxId) -> Result<(), Fault> {
        let told = self.learning.promises.keys();
        let missing = told.clone().find(|p| !self.sync.complete.contains(*p));
        if let Some(peer) = missing {
            let what = format!("it has not copied yet what {peer} has");
            return Err(self.still_learning(&what));
        }
        let mut end = None;
        for own in self.segments.iter() {
            let state = &own.state;
            let open = state.first == segment;
            let whole = state.doubtful_from.is_none() && (state.finalized || open);
            let chained = end.is_none_or(|end| end == (state.first, state.digest_before));
            if !whole || !chained || state.first > segment {
                let what = format!("segment {} does not continue its log", state.first);
                return Err(self.still_learning(&what));
            }
            end = Some((state.last.next(), state.digest_end));
        }
        let open = self.segments.get(segment).map(|own| &own.state);
        if open.is_none_or(|state| state.last < upto) {
            let what = format!("it lacks edits up to txid {upto}");
            return Err(self.still_learning(&what));
        }
        Ok(())
    }

    /// A node with an empty disk joins the namespace of its peers. A majority of nodes, all of them voters, must name
    /// the same one, and an epoch must have been claimed there. Otherwise the cluster is just being formatted, and
    /// whoever does that will format this node, too.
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
        let same = namespaces.values().filter(|other| *other == info).count();
        if same == namespaces.len() && same >= majority(self.config.peers.len() + 1) {
            let info = info.clone();
            self.make_fresh(now, info, false);
        }
    }
}
