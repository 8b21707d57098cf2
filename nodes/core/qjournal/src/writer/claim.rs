//! Claiming an epoch and recovering the unfinished segment.

use super::link::Asked;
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

/// Where a claim stands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Step {
    /// Asking which epochs were promised.
    States,
    /// Asking for promises.
    Promises,
    /// Asking what each node holds of the last segment.
    Prepare,
    /// Making a majority hold the decided content.
    Accept,
    /// Making a majority finalise it.
    Finalize,
}

/// A claim under way.
#[derive(Clone, Hash, Debug)]
pub(super) struct Claim {
    step: Step,
    pub(super) deadline: Tick,
    states: Vec<Option<JournalState>>,
    promises: Vec<Option<Promise>>,
    prepared: Vec<Option<Prepared>>,
    accepted: Vec<bool>,
    finalized: Vec<bool>,
    /// Newest incarnation of each JournalNode that any answer knows of.
    newest: BTreeMap<String, Incarnation>,
    /// First txid of the segment being recovered.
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
        let own = PeerCount {
            name: name.to_string(),
            incarnation,
        };
        for count in known.iter().chain([&own]) {
            let newest = self.newest.entry(count.name.clone()).or_default();
            *newest = (*newest).max(count.incarnation);
        }
    }

    /// Whether an answer still counts. It does not when another answer knows a newer incarnation of its sender: the
    /// sender may have been wiped since, and its new incarnation may have promised another epoch.
    fn is_current(&self, name: &str, incarnation: Incarnation) -> bool {
        self.newest
            .get(name)
            .is_none_or(|newest| incarnation.count >= newest.count)
    }

    /// Drops answers that do not count any more, so that they are asked for again. A count also rises without a wipe
    /// (at every promise, and every second while acknowledging), and only the node itself can tell the difference: if
    /// it remembers its promise, it answers again; if it was wiped, it refuses as a learner.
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

    /// The highest epoch that a JournalNode has promised to anybody.
    fn highest_promised(&self) -> Epoch {
        let states = self.states.iter().flatten();
        states.map(|state| state.promised).max().unwrap_or_default()
    }

    /// The newest segment known to those that promised.
    fn newest_segment(&self) -> Option<TxId> {
        let promises = self.promises.iter().flatten();
        promises.filter_map(|promise| promise.last_segment).max()
    }

    /// A late promise may know a newer segment than the one that was asked for.
    fn follow_newest_segment(&mut self) {
        if let Some(newest) = self.newest_segment()
            && newest > self.first
        {
            self.first = newest;
            self.prepared.fill(None);
        }
    }
}

fn count<T>(answers: &[Option<T>]) -> usize {
    answers.iter().flatten().count()
}

impl Writer {
    pub(super) fn drive_claim(&mut self) {
        loop {
            if let Some(why) = self.majority_lost() {
                let error = self.claim_error(why);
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
                self.ask_claim(jn);
            }
        }
    }

    fn claim_error(&self, why: NoMajority) -> ClaimError {
        for (name, link) in self.config.journalnodes.iter().zip(&self.links) {
            if let Some(trouble) = link.trouble.as_ref().filter(|trouble| trouble.foreign) {
                return ClaimError::IdentityMismatch {
                    journalnode: name.clone(),
                    message: trouble.message.clone(),
                };
            }
        }
        match why {
            NoMajority::Fenced { by } => ClaimError::Fenced { by },
            NoMajority::InTrouble => ClaimError::NoMajority {
                reasons: self.reasons("no answer yet"),
            },
        }
    }

    pub(super) fn claim_failed(&mut self, error: ClaimError) {
        self.change_phase(Phase::Idle);
        self.outputs
            .push_back(Output::Event(Event::ClaimFailed { error }));
    }

    /// Goes to the next step when the present one is done, and returns `true`. Returns `false` while it is not, and when the
    /// claim has succeeded.
    fn advance_claim(&mut self) -> Result<bool, ClaimError> {
        let enough = self.majority();
        let Phase::Claiming(claim) = &mut self.phase else {
            return Ok(false);
        };
        let deciding = matches!(claim.step, Step::Promises | Step::Prepare);
        if deciding && !Planted::CountOldIncarnations.is_on() {
            claim.drop_outdated(&self.config.journalnodes);
        }
        claim.step = match claim.step {
            Step::States => {
                if count(&claim.states) < enough {
                    return Ok(false);
                }
                self.epoch = self.highest.max(claim.highest_promised()).next();
                self.highest = self.epoch;
                Step::Promises
            }
            Step::Promises => {
                if count(&claim.promises) < enough {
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
                // An answer may have shown that a promise is from before a wipe. That node is asked again.
                if count(&claim.promises) < enough {
                    return Ok(false);
                }
                return self.decide_segment();
            }
            Step::Accept => {
                if claim.accepted.iter().filter(|done| **done).count() < enough {
                    return Ok(false);
                }
                Step::Finalize
            }
            Step::Finalize => {
                if claim.finalized.iter().filter(|done| **done).count() < enough {
                    return Ok(false);
                }
                let (segment, _) = claim.target.as_ref().expect("set before accepting");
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

    /// Decides what the unfinished segment holds, if the answers allow it. Returns the same as [`Self::advance_claim`].
    fn decide_segment(&mut self) -> Result<bool, ClaimError> {
        let nodes = self.links.len();
        let Phase::Claiming(claim) = &mut self.phase else {
            return Ok(false);
        };
        let answers = claim.prepared.iter().enumerate();
        let answers: Vec<(Jn, &Prepared)> = answers
            .filter_map(|(jn, prepared)| Some((jn, prepared.as_ref()?)))
            .collect();
        let unanswered = claim.prepared.iter().zip(&self.links);
        let unanswered = unanswered.filter(|(prepared, _)| prepared.is_none());
        let troubles: Vec<_> = unanswered.map(|(_, link)| link.trouble.as_ref()).collect();
        let learners = troubles.iter().flatten().filter(|it| it.is_learner).count();
        match decide(claim.first, nodes, &answers, learners) {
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
                // No other node will answer this claim. A claim with a higher epoch may be answered by all.
                Err(self.claim_error(self.why_no_majority()))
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

    /// Asks for the promise of the claimed epoch.
    pub(super) fn ask_promise(&mut self, jn: Jn) {
        let call = Call::NewEpoch {
            info: self.info.clone(),
            epoch: self.epoch,
            claim: self.claim_id,
        };
        self.ask(jn, Asked::NewEpoch, call);
    }

    /// Asks one JournalNode for what it has not answered yet.
    fn ask_claim(&mut self, jn: Jn) {
        if !self.links[jn].may_ask() {
            return;
        }
        let epoch = self.epoch;
        let Phase::Claiming(claim) = &self.phase else {
            return;
        };
        if claim.step == Step::States {
            if claim.states[jn].is_none() {
                self.ask(jn, Asked::GetState, Call::GetState);
            }
            return;
        }
        if claim.promises[jn].is_none() {
            self.ask_promise(jn);
            return;
        }
        let first = claim.first;
        match (claim.step, &claim.target) {
            (Step::Prepare, _) if claim.prepared[jn].is_none() => {
                self.ask(jn, Asked::Prepare, Call::PrepareRecovery { epoch, first });
            }
            (Step::Accept | Step::Finalize, Some((segment, sources))) if !claim.accepted[jn] => {
                // A node that holds the content is named as its own source: it has nothing to copy.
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
                self.ask(jn, Asked::Accept, call);
            }
            (Step::Finalize, Some((segment, _))) if !claim.finalized[jn] => {
                let call = Call::FinalizeSegment {
                    epoch,
                    first,
                    last: segment.last,
                    digest: segment.digest_end,
                };
                self.ask(jn, Asked::Finalize, call);
            }
            _ => {}
        }
    }

    pub(super) fn claim_answered(&mut self, jn: Jn, asked: Asked, response: Response) {
        let Phase::Claiming(claim) = &mut self.phase else {
            return;
        };
        let name = &self.config.journalnodes[jn];
        match (asked, response) {
            (Asked::GetState, Response::State { state }) => {
                if let Some(message) = refuse_state(&state, self.info.namespace_id) {
                    let is_learner = state.info.is_none() || state.standing == Standing::Learner;
                    self.links[jn].trouble = Some(super::Trouble {
                        foreign: !is_learner,
                        is_learner,
                        ..super::Trouble::new(message)
                    });
                    return;
                }
                claim.states[jn] = Some(state);
            }
            (Asked::NewEpoch, Response::Promised { promise }) if promise.epoch == self.epoch => {
                claim.note_incarnations(name, promise.incarnation, &promise.known);
                claim.promises[jn] = Some(promise);
                self.links[jn].promised = true;
            }
            (Asked::Prepare, Response::Prepared { prepared }) => {
                claim.note_incarnations(name, prepared.incarnation, &prepared.known);
                // An answer about an older segment does not count: the question was asked before a late promise named
                // a newer one.
                if prepared.first == claim.first {
                    claim.prepared[jn] = Some(prepared);
                }
            }
            (Asked::Accept, Response::Done) => claim.accepted[jn] = true,
            (Asked::Finalize, Response::Done) => claim.finalized[jn] = true,
            (asked, response) => {
                let message = format!("answered {asked:?} with {}", response.name());
                self.links[jn].trouble = Some(super::Trouble::new(message));
            }
        }
    }
}

/// Why a node in this state cannot take part, if so.
fn refuse_state(state: &JournalState, namespace_id: u64) -> Option<String> {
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
        "learner: it may have forgotten promises (wiped, or an old disk image) and does not vote".to_string()
    })
}
