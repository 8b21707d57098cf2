//! The writer's side of turning a learner back into a voter. See `acceptor/learn.rs` for the
//! learner's side.
//!
//! A learner receives the newest segment like any other node, but its acks are not counted. The
//! writer sends an `EndLearning` before any edits, because a learner accepts a stream only after
//! the writer has acknowledged that the node is a learner.
//!
//! At that point, the writer also notes the last txid it has sent to any node. Once the learner has
//! acked that txid, the writer sends `EndLearning` again. It repeats the call every half second
//! until the learner has copied the older segments from its peers and starts voting.

use super::link::{CallKind, Stage};
use super::{Jn, Phase, Writer};
use hadal_proto::qjournal::Call;
use hadal_proto::{Fault, FaultClass};
use hadal_types::Tick;

/// Delay before retrying a learner that is not ready, in milliseconds.
const LEARNER_RETRY_MS: u64 = 500;

impl Writer {
    /// Handles a rejection from a learner during the writing phase. Returns `false` if the
    /// rejection is unrelated to learning.
    pub(super) fn handle_learner_rejection(
        &mut self,
        now: Tick,
        jn: Jn,
        pending_call: CallKind,
        fault: &Fault,
    ) -> bool {
        if !matches!(self.phase, Phase::Writing(_)) {
            return false;
        }
        let link = &mut self.links[jn];
        match (pending_call, fault.class) {
            (CallKind::EndLearning, FaultClass::Learner) => {
                link.announced = true;
                link.end_learning_at = Some(now.after_ms(LEARNER_RETRY_MS));
            }
            // The learner was restored from an old disk image that already holds part of the
            // segment. Open the stream anyway. If the node rejects a batch, its fault will say
            // which txid to resume from.
            (CallKind::StartSegment(number), FaultClass::AlreadyExists | FaultClass::OutOfSync)
                if link.learner && link.segment == number && self.config.catch_up =>
            {
                link.stage = Stage::Open;
            }
            (_, FaultClass::Learner) => self.handle_learner_detected(now, jn),
            _ => return false,
        }
        true
    }

    /// Handles a JournalNode reporting that it is a learner or is not ready for the stream yet.
    pub(super) fn handle_learner_detected(&mut self, now: Tick, jn: Jn) {
        let link = &mut self.links[jn];
        link.retry_at = Some(now.after_ms(LEARNER_RETRY_MS));
        // The node may have restarted, in which case it no longer knows this writer.
        (link.announced, link.end_learning_at) = (false, None);
        if link.become_learner() {
            // The learner copies older segments from its peers.
            self.skip_to_newest(jn);
        }
    }

    /// Sends `EndLearning` to a learner. The first call announces that this writer knows the node
    /// is a learner. Later calls, sent once the node has caught up, ask it to start voting. Returns
    /// `false` if there is nothing to send.
    pub(super) fn send_end_learning(&mut self, jn: Jn) -> bool {
        let Phase::Writing(log) = &self.phase else {
            return false;
        };
        let link = &mut self.links[jn];
        let newest = log.newest();
        let Some(segment) = log.segment(newest).filter(|_| link.learner) else {
            return false;
        };
        if link.stage == Stage::Unstarted {
            // A newer segment has started in the meantime. The learner copies older ones from its
            // peers.
            link.segment = newest;
        }
        let upto = *link.goal.get_or_insert(log.appended.txid);
        let open = link.segment == newest && link.stage == Stage::Open;
        let is_caught_up = open && link.acked.max(segment.before.txid) >= upto;
        if link.end_learning_at.is_some() || (link.announced && !is_caught_up) {
            return false;
        }
        let call = Call::EndLearning {
            epoch: self.epoch,
            segment: segment.first(),
            upto,
        };
        self.send_call(jn, CallKind::EndLearning, call);
        true
    }

    /// Rolls the log so that a learner can join at the next segment. This is needed when the start
    /// of the current segment is no longer in memory. Returns `false` if the node is not a learner
    /// or a roll would not help.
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
        // The log is rolled only once per learner, because from now on every batch stays in memory
        // until the learner has acknowledged it.
        self.skip_to_newest(jn);
        true
    }
}
