//! Claims an epoch and recovers the in-progress segment.

use super::link::CallKind;
use super::{ClaimError, Event, Jn, NoMajority, Output, Phase, Writer};
use crate::recovery::{Decision, decide};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use hadal_proto::qjournal::{
    Call, CommitMark, Incarnation, JournalState, PeerCount, Prepared, Promise, Response,
    SegmentState, Standing,
};
use hadal_types::{Epoch, Planted, Tick, TxId};

/// The current step of a claim.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Step {
    /// Querying the nodes for their promised epochs.
    States,
    /// Requesting promises.
    Promises,
    /// Querying each node for its copy of the last segment.
    Prepare,
    /// Getting a majority to accept the chosen content.
    Accept,
    /// Getting a majority to finalize the segment.
    Finalize,
}

/// A claim in progress.
#[derive(Clone, Hash, Debug)]
pub(super) struct Claim {
    step: Step,
    pub(super) deadline: Tick,
    states: Vec<Option<JournalState>>,
    promises: Vec<Option<Promise>>,
    prepared: Vec<Option<Prepared>>,
    accepted: Vec<bool>,
    finalized: Vec<bool>,
    /// The newest incarnation of each JournalNode mentioned in any response.
    newest: BTreeMap<String, Incarnation>,
    /// The first txid of the segment being recovered.
    first: TxId,
    target: Option<(SegmentState, Vec<Jn>)>,
}

impl Claim {
    pub(super) fn new(nodes: usize, deadline: Tick) -> Self {
        Self {
            step: Step::States,
            deadline,
            states: vec![None; nodes],
            promises: vec![None; nodes],
            prepared: vec![None; nodes],
            accepted: vec![false; nodes],
            finalized: vec![false; nodes],
            newest: BTreeMap::new(),
            first: TxId(0),
            target: None,
        }
    }

    fn note_incarnations(&mut self, name: &str, incarnation: Incarnation, known: &[PeerCount]) {
        let sender = PeerCount {
            name: name.to_string(),
            incarnation,
        };
        for count in known.iter().chain([&sender]) {
            let newest = self.newest.entry(count.name.clone()).or_default();
            *newest = (*newest).max(count.incarnation);
        }
    }

    /// Returns whether a response is still valid. A response is invalid if some other response
    /// mentions a newer incarnation of the node that sent it. That node may have been wiped in the
    /// meantime, and its new incarnation may have promised a different epoch.
    fn is_current(&self, name: &str, incarnation: Incarnation) -> bool {
        self.newest
            .get(name)
            .is_none_or(|newest| incarnation.count >= newest.count)
    }

    /// Drops outdated responses so that they are requested again.
    ///
    /// A higher count does not prove that the node was wiped, because the count also increases on
    /// every promise and once per second while the node acknowledges batches. Only the node itself
    /// knows, so the request is repeated. A node that remembers its promise responds again. A wiped
    /// node rejects the request, because it is now a learner.
    fn drop_outdated(&mut self, names: &[String]) {
        for (jn, name) in names.iter().enumerate() {
            if let Some(promise) = &self.promises[jn]
                && !self.is_current(name, promise.incarnation)
            {
                self.promises[jn] = None;
            }
            if let Some(prepared) = &self.prepared[jn]
                && !self.is_current(name, prepared.incarnation)
            {
                self.prepared[jn] = None;
            }
        }
    }

    /// Returns the highest epoch that any JournalNode has promised.
    fn highest_promised(&self) -> Epoch {
        let states = self.states.iter().flatten();
        states.map(|state| state.promised).max().unwrap_or_default()
    }

    /// Returns the newest segment reported by the nodes that have promised.
    fn newest_segment(&self) -> Option<TxId> {
        let promises = self.promises.iter().flatten();
        promises.filter_map(|promise| promise.last_segment).max()
    }

    /// Describes a JournalNode's response to the current step, if it has sent one.
    pub(super) fn describe_response(&self, jn: Jn) -> Option<String> {
        let has_responded = match self.step {
            Step::States => self.states[jn].is_some(),
            Step::Promises => self.promises[jn].is_some(),
            Step::Prepare => {
                let segment = self.prepared[jn].as_ref()?.segment;
                if let Some(txid) = segment.and_then(|it| it.doubtful_from) {
                    return Some(format!(
                        "edit {txid} is torn or corrupt, so recovery needs the other JournalNodes"
                    ));
                }
                true
            }
            Step::Accept => self.accepted[jn],
            Step::Finalize => self.finalized[jn],
        };
        has_responded.then(|| "responded".to_string())
    }

    /// Switches to a newer segment if a late promise has revealed one.
    fn follow_newest_segment(&mut self) {
        if let Some(newest) = self.newest_segment()
            && newest > self.first
        {
            self.first = newest;
            self.prepared.fill(None);
        }
    }
}

fn count<T>(responses: &[Option<T>]) -> usize {
    responses.iter().flatten().count()
}

impl Writer {
    pub(super) fn drive_claim(&mut self) {
        loop {
            if let Some(reason) = self.majority_lost() {
                let error = self.claim_error(reason);
                self.claim_failed(error);
                return;
            }
            match self.advance_claim() {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    self.claim_failed(error);
                    return;
                }
            }
        }
        if matches!(self.phase, Phase::Claiming(_)) {
            for jn in 0..self.links.len() {
                self.send_claim_request(jn);
            }
        }
    }

    fn claim_error(&self, reason: NoMajority) -> ClaimError {
        for (name, link) in self.config.journalnodes.iter().zip(&self.links) {
            if let Some(trouble) = link.trouble.as_ref().filter(|trouble| trouble.foreign) {
                return ClaimError::IdentityMismatch {
                    journalnode: name.clone(),
                    message: trouble.message.clone(),
                };
            }
        }
        match reason {
            NoMajority::Fenced { by } => ClaimError::Fenced { by },
            NoMajority::Unavailable => ClaimError::NoMajority {
                reasons: self.reasons("no response yet"),
            },
        }
    }

    pub(super) fn claim_failed(&mut self, error: ClaimError) {
        self.change_phase(Phase::Idle);
        self.outputs
            .push_back(Output::Event(Event::ClaimFailed { error }));
    }

    /// Advances to the next step and returns `true` if the current step is complete. Returns
    /// `false` if the step is still pending or the claim has succeeded.
    fn advance_claim(&mut self) -> Result<bool, ClaimError> {
        let quorum = self.majority();
        let Phase::Claiming(claim) = &mut self.phase else {
            return Ok(false);
        };
        let deciding = matches!(claim.step, Step::Promises | Step::Prepare);
        if deciding && !Planted::CountOldIncarnations.is_on() {
            claim.drop_outdated(&self.config.journalnodes);
        }
        claim.step = match claim.step {
            Step::States => {
                if count(&claim.states) < quorum {
                    return Ok(false);
                }
                self.epoch = self.highest.max(claim.highest_promised()).next();
                self.highest = self.epoch;
                Step::Promises
            }
            Step::Promises => {
                if count(&claim.promises) < quorum {
                    return Ok(false);
                }
                let Some(first) = claim.newest_segment() else {
                    // The journal is empty.
                    self.recovered(CommitMark::default());
                    return Ok(false);
                };
                claim.first = first;
                Step::Prepare
            }
            Step::Prepare => {
                claim.follow_newest_segment();
                // A response may have revealed that a node was wiped after making its promise. In
                // that case, the promise was dropped and must be requested again.
                if count(&claim.promises) < quorum {
                    return Ok(false);
                }
                return self.decide_segment();
            }
            Step::Accept => {
                if claim.accepted.iter().filter(|done| **done).count() < quorum {
                    return Ok(false);
                }
                Step::Finalize
            }
            Step::Finalize => {
                if claim.finalized.iter().filter(|done| **done).count() < quorum {
                    return Ok(false);
                }
                let (segment, _) = claim
                    .target
                    .as_ref()
                    .expect("the target is set before the accept step");
                let end = CommitMark {
                    txid: segment.last,
                    digest: segment.digest_end,
                };
                self.recovered(end);
                return Ok(false);
            }
        };
        Ok(true)
    }

    /// Decides the content of the in-progress segment, if there are enough responses. The return
    /// value is the same as for [`Self::advance_claim`].
    fn decide_segment(&mut self) -> Result<bool, ClaimError> {
        let nodes = self.links.len();
        let Phase::Claiming(claim) = &mut self.phase else {
            return Ok(false);
        };
        let responses = claim.prepared.iter().enumerate();
        let responses: Vec<(Jn, &Prepared)> = responses
            .filter_map(|(jn, prepared)| Some((jn, prepared.as_ref()?)))
            .collect();
        let unanswered = claim.prepared.iter().zip(&self.links);
        let unanswered = unanswered.filter(|(prepared, _)| prepared.is_none());
        let troubles: Vec<_> = unanswered.map(|(_, link)| link.trouble.as_ref()).collect();
        let learners = troubles.iter().flatten().filter(|it| it.is_learner).count();
        match decide(claim.first, nodes, &responses, learners) {
            Decision::Keep { segment, sources } => {
                claim.target = Some((segment, sources));
                claim.step = Step::Accept;
                Ok(true)
            }
            Decision::Drop { digest_before } => {
                let end = CommitMark {
                    txid: TxId(claim.first.0 - 1),
                    digest: digest_before,
                };
                self.recovered(end);
                Ok(false)
            }
            Decision::Wait(_) if troubles.contains(&None) => Ok(false),
            Decision::Wait(_) => {
                // The remaining nodes will not respond to this claim, so fail it. A new claim with
                // a higher epoch may get responses from all of them.
                Err(self.claim_error(self.no_majority_reason()))
            }
            Decision::Contradiction(message) => Err(ClaimError::Contradiction {
                first: claim.first,
                message,
            }),
        }
    }

    fn recovered(&mut self, end: CommitMark) {
        self.phase = Phase::Recovered(end);
        self.outputs.push_back(Output::Event(Event::Recovered {
            epoch: self.epoch,
            end,
        }));
    }

    /// Asks a JournalNode to promise the claimed epoch.
    pub(super) fn request_promise(&mut self, jn: Jn) {
        let call = Call::NewEpoch {
            info: self.info.clone(),
            epoch: self.epoch,
            claim: self.claim_id,
        };
        self.send_call(jn, CallKind::NewEpoch, call);
    }

    /// Sends a JournalNode the next request that it has not answered yet.
    fn send_claim_request(&mut self, jn: Jn) {
        if !self.links[jn].can_send_call() {
            return;
        }
        let epoch = self.epoch;
        let Phase::Claiming(claim) = &self.phase else {
            return;
        };
        if claim.step == Step::States {
            if claim.states[jn].is_none() {
                self.send_call(jn, CallKind::GetState, Call::GetState);
            }
            return;
        }
        if claim.promises[jn].is_none() {
            self.request_promise(jn);
            return;
        }
        let first = claim.first;
        match (claim.step, &claim.target) {
            (Step::Prepare, _) if claim.prepared[jn].is_none() => {
                self.send_call(
                    jn,
                    CallKind::Prepare,
                    Call::PrepareRecovery { epoch, first },
                );
            }
            (Step::Accept | Step::Finalize, Some((segment, sources))) if !claim.accepted[jn] => {
                // A node that already holds the content is listed as its own source, so it has
                // nothing to copy.
                let source = if sources.contains(&jn) {
                    jn
                } else {
                    sources[0]
                };
                let call = Call::AcceptRecovery {
                    epoch,
                    segment: *segment,
                    source: self.config.journalnodes[source].clone(),
                };
                self.send_call(jn, CallKind::Accept, call);
            }
            (Step::Finalize, Some((segment, _))) if !claim.finalized[jn] => {
                let call = Call::FinalizeSegment {
                    epoch,
                    first,
                    last: segment.last,
                    digest: segment.digest_end,
                };
                self.send_call(jn, CallKind::Finalize, call);
            }
            _ => {}
        }
    }

    pub(super) fn handle_claim_response(
        &mut self,
        jn: Jn,
        pending_call: CallKind,
        response: Response,
    ) {
        let Phase::Claiming(claim) = &mut self.phase else {
            return;
        };
        let name = &self.config.journalnodes[jn];
        match (pending_call, response) {
            (CallKind::GetState, Response::State { state }) => {
                if let Some(message) = ineligible_reason(&state, self.info.namespace_id) {
                    let is_learner = state.info.is_none() || state.standing == Standing::Learner;
                    self.links[jn].trouble = Some(super::LinkError {
                        foreign: !is_learner,
                        is_learner,
                        ..super::LinkError::new(message)
                    });
                    return;
                }
                claim.states[jn] = Some(state);
            }
            (CallKind::NewEpoch, Response::Promised { promise }) if promise.epoch == self.epoch => {
                claim.note_incarnations(name, promise.incarnation, &promise.known);
                claim.promises[jn] = Some(promise);
                self.links[jn].promised = true;
            }
            (CallKind::Prepare, Response::Prepared { prepared }) => {
                claim.note_incarnations(name, prepared.incarnation, &prepared.known);
                // Ignore a response about an older segment. The request was sent before a late
                // promise revealed a newer segment.
                if prepared.first == claim.first {
                    claim.prepared[jn] = Some(prepared);
                }
            }
            (CallKind::Accept, Response::Done) => claim.accepted[jn] = true,
            (CallKind::Finalize, Response::Done) => claim.finalized[jn] = true,
            (pending_call, response) => {
                let message = format!(
                    "unexpected response to {pending_call:?}: {}",
                    response.name()
                );
                self.links[jn].trouble = Some(super::LinkError::new(message));
            }
        }
    }
}

/// Returns the reason a node in this state cannot take part in the claim, if any.
fn ineligible_reason(state: &JournalState, namespace_id: u64) -> Option<String> {
    let Some(info) = &state.info else {
        return Some("not formatted".to_string());
    };
    if info.namespace_id != namespace_id {
        return Some(format!(
            "it holds namespace {}, not {namespace_id}",
            info.namespace_id
        ));
    }
    (state.standing == Standing::Learner && !Planted::LearnerVotes.is_on()).then(|| {
        "learner: it does not vote, because it may have lost promises (its disk was wiped or restored from an old image)".to_string()
    })
}
