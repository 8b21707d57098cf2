//! The writer's part in letting a learner vote again (see `acceptor/learn.rs` for the learner's).
//!
//! A learner is sent the newest segment like any other node, but its acks do not count. First it is sent an
//! `EndLearning`, before any edit: it takes the stream only from a writer that knows it as a learner. Once its acks
//! reach everything that was sent to any node before it was known as a learner, it is sent another one, and then one
//! every half second until it has copied the older segments from its peers and votes.

use super::link::{Asked, Stage};
use super::{Jn, Phase, Writer};
use hadal_proto::qjournal::Call;
use hadal_proto::{Fault, FaultClass};
use hadal_types::Tick;

/// Pause before a learner that is not ready is asked again, in milliseconds.
const LEARNER_RETRY_MS: u64 = 500;

impl Writer {
    /// Handles the refusal of a learner while writing; `false` when it is none.
    pub(super) fn refused_by_learner(
        &mut self,
        now: Tick,
        jn: Jn,
        asked: Asked,
        fault: &Fault,
    ) -> bool {
        if !matches!(self.phase, Phase::Writing(_)) {
            return false;
        }
        let link = &mut self.links[jn];
        match (asked, fault.class) {
            (Asked::EndLearning, FaultClass::Learner) => {
                link.announced = true;
                link.ask_to_vote_at = Some(now.after_ms(LEARNER_RETRY_MS));
            }
            // An old disk image holds part of the segment. Its refusal on the stream tells from which txid to go on.
            (Asked::StartSegment(number), FaultClass::AlreadyExists | FaultClass::OutOfSync)
                if link.learner && link.segment == number && self.config.catch_up =>
            {
                link.stage = Stage::Open;
            }
            (_, FaultClass::Learner) => self.learner_found(now, jn),
            _ => return false,
        }
        true
    }

    /// A JournalNode says that it is a learner, or that it is not ready for the stream yet.
    pub(super) fn learner_found(&mut self, now: Tick, jn: Jn) {
        let link = &mut self.links[jn];
        link.retry_at = Some(now.after_ms(LEARNER_RETRY_MS));
        // It may have restarted since, and then it does not know this writer any more.
        (link.announced, link.ask_to_vote_at) = (false, None);
        if link.become_learner() {
            // Older segments come from its peers.
            self.skip_to_newest(jn);
        }
    }

    /// Sends `EndLearning` to a learner that has everything, or that does not know yet that this writer knows it as
    /// one. `false` when there is nothing to send.
    pub(super) fn ask_to_vote(&mut self, jn: Jn) -> bool {
        let Phase::Writing(log) = &self.phase else {
            return false;
        };
        let link = &mut self.links[jn];
        let newest = log.newest();
        let Some(segment) = log.segment(newest).filter(|_| link.learner) else {
            return false;
        };
        if link.stage == Stage::Unstarted {
            // A newer segment began meanwhile; older ones come from its peers.
            link.segment = newest;
        }
        let upto = *link.goal.get_or_insert(log.appended.txid);
        let open = link.segment == newest && link.stage == Stage::Open;
        let has_all = open && link.acked.max(segment.before.txid) >= upto;
        if link.ask_to_vote_at.is_some() || (link.announced && !has_all) {
            return false;
        }
        let call = Call::EndLearning {
            epoch: self.epoch,
            segment: segment.first(),
            upto,
        };
        self.ask(jn, Asked::EndLearning, call);
        true
    }

    /// Rolls the log for a learner. The start of the present segment is not in memory any more, so the learner can
    /// only join at the start of the next one. `false` when this node is no learner, or a roll would not help.
    pub(super) fn roll_for_learner(&mut self, now: Tick, jn: Jn) -> bool {
        let Phase::Writing(log) = &mut self.phase else {
            return false;
        };
        let link = &self.links[jn];
        let newest = log.newest();
        if !link.learner || link.segment != newest || link.goal.is_none() || !log.is_started() {
            return false;
        }
        if log.finishing || link.acked > log.segment(newest).map_or(link.acked, |s| s.before.txid) {
            return false;
        }
        let _ = log.roll(now);
        // This happens once: the window keeps what a learner has not acknowledged.
        self.skip_to_newest(jn);
        true
    }
}
