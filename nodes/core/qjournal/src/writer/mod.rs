//! The NameNode side of the quorum journal. The writer claims an epoch, recovers the end of the
//! log, and then writes, rolls and purges it.
//!
//! A writer goes through these steps:
//!
//! 1. Call [`Writer::start_claim`] and wait for [`Event::Recovered`].
//! 2. Read and apply any edits that the NameNode is missing, then call [`Writer::begin`].
//! 3. Submit edits with [`Writer::append`] and wait for [`Event::Committed`]. Call [`Writer::roll`]
//!    to start a new segment.
//! 4. Writing ends with [`Event::Fenced`], [`Event::QuorumFailed`], [`Writer::resign`], or
//!    [`Writer::finish`] followed by [`Event::Finished`].

mod batching;
mod claim;
mod config;
mod learner;
mod link;
mod log;
mod output;
mod window;

pub use batching::{Batching, Hold};
pub use config::{BATCHES_MAX, WriterConfig};
pub use output::{AppendError, ClaimError, EditBatch, Event, Jn, Lag, Output, RequestId, StreamId};

use crate::majority;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use claim::Claim;
use hadal_proto::frame::Ack;
use hadal_proto::qjournal::{Call, CommitMark, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, NamespaceInfo, Random, Tick, TxId};
use link::{CallKind, Link, LinkError};
use log::Log;

/// Delay before retrying a JournalNode after a transient rejection, in milliseconds.
const RETRY_MS: u64 = 50;

/// The reason a majority of JournalNodes is unavailable.
#[derive(Clone, Copy, Debug)]
enum NoMajority {
    /// A node has promised this higher epoch and rejects all lower ones.
    Fenced { by: Epoch },
    /// Too many nodes have failed, are missing edits, or cannot vote.
    Unavailable,
}

/// The writer's current phase.
#[derive(Clone, Hash, Debug)]
enum Phase {
    /// Neither claiming nor writing.
    Idle,
    /// Claiming an epoch and recovering the log.
    Claiming(Claim),
    /// The claim succeeded, and the NameNode is applying the edits it is missing.
    Recovered(CommitMark),
    /// Appending edits to the log.
    Writing(Log),
    /// Stopped after being fenced or losing the quorum.
    Over,
}

/// The NameNode side of the quorum journal.
#[derive(Clone, Debug)]
pub struct Writer {
    config: WriterConfig,
    info: NamespaceInfo,
    /// One link per JournalNode, in configuration order.
    links: Vec<Link>,
    phase: Phase,
    /// The most recently claimed epoch.
    epoch: Epoch,
    /// The highest epoch seen so far. The next claim uses a higher one.
    highest: Epoch,
    random: Random,
    /// Distinguishes this claim from other claims for the same epoch. When a request for an already
    /// promised epoch is retried, a JournalNode grants it again only if the claim ID matches.
    claim_id: u64,
    /// Purge calls in flight. Their outcome is ignored, because the next purge removes any segments
    /// that a failed call leaves behind.
    purges: BTreeMap<RequestId, Jn>,
    outputs: VecDeque<Output>,
}

impl Writer {
    /// Creates an idle writer. `seed` must be different for every writer and every restart, because
    /// claim IDs are generated from it.
    ///
    /// # Panics
    /// Panics if the configuration lists no JournalNodes, more than 9, or a duplicate.
    #[must_use]
    pub fn new(config: WriterConfig, info: NamespaceInfo, seed: u64) -> Self {
        let names = &config.journalnodes;
        assert!(
            (1..=9).contains(&names.len()),
            "expected between 1 and 9 JournalNodes, got {}",
            names.len()
        );
        assert!(
            names
                .iter()
                .all(|a| names.iter().filter(|b| a == *b).count() == 1),
            "a JournalNode is listed twice"
        );
        let links = names.iter().map(|_| Link::default()).collect();
        Self {
            config,
            info,
            links,
            phase: Phase::Idle,
            epoch: Epoch(0),
            highest: Epoch(0),
            random: Random::new(seed),
            claim_id: 0,
            purges: BTreeMap::new(),
            outputs: VecDeque::new(),
        }
    }

    /// Makes the next claim use an epoch higher than `epoch`, regardless of what the JournalNodes
    /// have promised. This is needed after the journal is restored or reformatted, because
    /// DataNodes may then have seen a higher epoch than the JournalNodes have.
    pub fn claim_above(&mut self, epoch: Epoch) {
        self.highest = self.highest.max(epoch);
    }

    /// Claims the next epoch on a majority and recovers the in-progress segment. The result is
    /// [`Event::Recovered`] or [`Event::ClaimFailed`]. Aborts any claim or writing already in
    /// progress.
    pub fn start_claim(&mut self, now: Tick) {
        self.change_phase(Phase::Idle);
        self.claim_id = self.random.next_u64();
        let claim = Claim::new(self.links.len(), now.after_ms(self.config.claim_timeout_ms));
        self.phase = Phase::Claiming(claim);
        self.drive(now);
    }

    /// Stops writing or abandons the claim. Closes all streams and sends nothing further.
    pub fn resign(&mut self) {
        self.change_phase(Phase::Idle);
    }

    /// Starts the first segment at the txid that follows the recovered log. Edits may be appended
    /// immediately.
    ///
    /// # Errors
    /// Returns [`AppendError::NotWriting`] unless the claim's last event was [`Event::Recovered`].
    pub fn begin(&mut self, now: Tick) -> Result<(), AppendError> {
        let Phase::Recovered(end) = self.phase else {
            return Err(AppendError::NotWriting);
        };
        self.phase = Phase::Writing(Log::new(end, now));
        for link in &mut self.links {
            link.segment = 0;
            link.stage = link::Stage::Unstarted;
            link.trouble = None;
            link.out_of_sync = !self.config.catch_up && !link.connected;
        }
        self.drive(now);
        Ok(())
    }

    /// Makes an empty journal start after `mark`, for a namespace whose image already covers all
    /// edits up to that point. Used by `namenode -initializeSharedEdits`. Call [`Writer::begin`]
    /// next.
    pub fn begin_after(&mut self, mark: CommitMark) -> Result<(), AppendError> {
        match self.phase {
            Phase::Recovered(end) if end.txid == TxId(0) => {
                self.phase = Phase::Recovered(mark);
                Ok(())
            }
            _ => Err(AppendError::NotWriting),
        }
    }

    /// Submits the next batch of edits, which is sent to every JournalNode that is keeping up.
    /// [`Event::Committed`] signals when a majority has the edits on disk.
    ///
    /// # Errors
    /// Returns an [`AppendError`] if the batch is rejected, in which case none of it is appended.
    ///
    /// # Panics
    /// Panics if the batch is empty or exceeds the maximum frame size.
    pub fn append(&mut self, now: Tick, batch: EditBatch) -> Result<(), AppendError> {
        assert!(batch.count > 0, "the batch must not be empty");
        assert!(
            batch.records.len() <= hadal_proto::frame::APPEND_PAYLOAD_CAP,
            "a batch of {} bytes exceeds the maximum frame size",
            batch.records.len()
        );
        let cap = self.config.waiting_bytes();
        let Some(log) = self.open_log() else {
            return Err(AppendError::NotWriting);
        };
        log.append(now, batch, cap)?;
        self.drive(now);
        Ok(())
    }

    /// Ends the segment after the last submitted edit and starts a new one.
    /// [`Event::SegmentStarted`] signals completion, and edits may be appended in the meantime. If
    /// the current segment is empty, it stays open and the event is emitted for it again.
    ///
    /// # Errors
    /// Returns [`AppendError::NotWriting`] if the writer is not accepting edits.
    pub fn roll(&mut self, now: Tick) -> Result<(), AppendError> {
        let Some(log) = self.open_log() else {
            return Err(AppendError::NotWriting);
        };
        if let Some(event) = log.roll(now) {
            self.outputs.push_back(Output::Event(event));
        }
        self.drive(now);
        Ok(())
    }

    /// Ends the log for a graceful failover. The writer stops accepting edits, waits for the
    /// submitted ones to commit, and finalizes their segment on a majority, so the next writer has
    /// nothing to recover. [`Event::Finished`] signals completion, after which nothing more is
    /// sent. There is no timeout, so call [`Writer::resign`] to give up.
    ///
    /// # Errors
    /// Returns [`AppendError::NotWriting`] if the writer is not in the writing phase.
    pub fn finish(&mut self, now: Tick) -> Result<(), AppendError> {
        let Phase::Writing(log) = &mut self.phase else {
            return Err(AppendError::NotWriting);
        };
        log.finish(now);
        self.drive(now);
        Ok(())
    }

    /// Returns the log if it is still accepting edits.
    fn open_log(&mut self) -> Option<&mut Log> {
        match &mut self.phase {
            Phase::Writing(log) if !log.finishing => Some(log),
            _ => None,
        }
    }

    /// Tells every connected JournalNode to remove the segments whose txids are all less than
    /// `below`. The caller must ensure that an image with a txid of at least `below` is safely
    /// stored, or edits will be missing at the next startup. A JournalNode that is down removes the
    /// segments during the next purge.
    ///
    /// # Errors
    /// Returns [`AppendError::NotWriting`] if the writer is not in the writing phase.
    pub fn purge(&mut self, below: TxId) -> Result<(), AppendError> {
        if !matches!(self.phase, Phase::Writing(_)) {
            return Err(AppendError::NotWriting);
        }
        for jn in 0..self.links.len() {
            if self.links[jn].connected && self.links[jn].promised {
                let epoch = self.epoch;
                let id = self.call(jn, Call::Purge { epoch, below });
                self.purges.insert(id, jn);
            }
        }
        Ok(())
    }

    /// Handles a new connection to a JournalNode.
    pub fn handle_connected(&mut self, now: Tick, jn: Jn) {
        // Without catch-up, a node that missed the start of a segment joins at the next one.
        let late = match &self.phase {
            Phase::Writing(log) => !self.config.catch_up && log.is_started(),
            _ => false,
        };
        let link = &mut self.links[jn];
        link.disconnect();
        link.connected = true;
        link.trouble = None;
        link.out_of_sync |= late;
        self.resend_mark(now);
        self.drive(now);
    }

    /// Handles the loss of a connection, along with its calls and its stream.
    pub fn handle_disconnected(&mut self, now: Tick, jn: Jn) {
        let was_connected = self.links[jn].connected;
        self.links[jn].disconnect();
        self.purges.retain(|_, other| *other != jn);
        if was_connected {
            self.note_possible_gap(jn);
        }
        self.drive(now);
    }

    /// Handles the outcome of a call. If the call failed but the connection is still up, the driver
    /// should pass a `Retry` fault, which means that the call may or may not have been executed.
    pub fn handle_reply(
        &mut self,
        now: Tick,
        jn: Jn,
        id: RequestId,
        outcome: Result<Response, Fault>,
    ) {
        if self.purges.remove(&id).is_some() {
            return;
        }
        let Some((expected, pending_call)) = self.links[jn].pending_call else {
            return;
        };
        if expected != id {
            return;
        }
        self.links[jn].pending_call = None;
        match outcome {
            Ok(response) => self.dispatch_response(now, jn, pending_call, response),
            Err(fault) => self.handle_call_rejection(now, jn, pending_call, &fault),
        }
        self.drive(now);
    }

    /// Handles an ack on an append stream.
    pub fn handle_ack(&mut self, now: Tick, jn: Jn, stream: StreamId, ack: &Ack) {
        if self.links[jn].stream != Some(stream) {
            return;
        }
        if let Phase::Writing(log) = &mut self.phase {
            log.acked(&mut self.links[jn], TxId(ack.offset));
        }
        if let Some(fault) = &ack.fault {
            if let Some(stream) = self.links[jn].close_stream() {
                self.outputs.push_back(Output::CloseStream { jn, stream });
            }
            self.handle_stream_rejection(now, jn, fault);
            self.resend_mark(now);
        }
        self.drive(now);
    }

    /// Handles an append stream that ended or could not be opened. The connection may still be up.
    pub fn handle_stream_closed(&mut self, now: Tick, jn: Jn, stream: StreamId) {
        if self.links[jn].stream != Some(stream) {
            return;
        }
        self.links[jn].close_stream();
        self.links[jn].retry_at = Some(now.after_ms(RETRY_MS));
        self.note_possible_gap(jn);
        self.resend_mark(now);
        self.drive(now);
    }

    /// Runs any timers that have expired.
    pub fn handle_timeout(&mut self, now: Tick) {
        for link in &mut self.links {
            if link.retry_at.is_some_and(|at| at <= now) {
                link.retry_at = None;
            }
            if link.end_learning_at.is_some_and(|at| at <= now) {
                link.end_learning_at = None;
            }
        }
        self.drive(now);
        if let Phase::Claiming(claim) = &self.phase
            && claim.deadline <= now
        {
            let reasons = self.reasons("no response");
            self.claim_failed(ClaimError::TimedOut { reasons });
        }
        if let Phase::Writing(_) = self.phase {
            self.send_marks(now);
            self.watch_quorum(now);
        }
    }

    /// Returns when [`Writer::handle_timeout`] must be called next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        let retries = self.links.iter().filter_map(|link| link.retry_at);
        let learners = self.links.iter().filter_map(|link| link.end_learning_at);
        let phase = match &self.phase {
            Phase::Claiming(claim) => Some(claim.deadline),
            Phase::Writing(log) => log.next_timeout(&self.config),
            Phase::Idle | Phase::Recovered(_) | Phase::Over => None,
        };
        retries.chain(learners).chain(phase).min()
    }

    /// Returns the next action for the driver, if any.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns the most recently claimed epoch, or 0 if no claim has chosen one yet.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the txid and digest of the last edit known to be durable on a majority.
    #[must_use]
    pub fn committed(&self) -> Option<CommitMark> {
        match &self.phase {
            Phase::Recovered(end) => Some(*end),
            Phase::Writing(log) => Some(log.committed),
            _ => None,
        }
    }

    /// Returns the txid and digest of the last submitted edit, which the next batch must continue
    /// from.
    #[must_use]
    pub fn appended(&self) -> Option<CommitMark> {
        match &self.phase {
            Phase::Recovered(end) => Some(*end),
            Phase::Writing(log) => Some(log.appended),
            _ => None,
        }
    }

    /// Returns whether [`Writer::append`] would accept edits now.
    #[must_use]
    pub fn can_append(&self) -> bool {
        match &self.phase {
            Phase::Writing(log) => {
                !log.finishing && log.waiting_bytes() < self.config.waiting_bytes()
            }
            _ => false,
        }
    }

    /// Returns whether this writer has started writing and has not been fenced or failed.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        matches!(self.phase, Phase::Writing(_))
    }

    /// Returns the state of each JournalNode, in configuration order.
    #[must_use]
    pub fn lags(&self) -> Vec<Lag> {
        let appended = self.appended().unwrap_or_default().txid;
        let position = |link: &Link| match &self.phase {
            Phase::Writing(log) => log.position_of(link),
            _ => link.acked,
        };
        let names = self.config.journalnodes.iter();
        names
            .zip(&self.links)
            .map(|(name, link)| Lag {
                journalnode: name.clone(),
                behind: Some(position(link))
                    .filter(|it| *it > TxId(0))
                    .map(|it| appended.0.saturating_sub(it.0)),
                trouble: link.describe(),
            })
            .collect()
    }

    /// Hashes all state that affects future behavior, for state space exploration. Two writers with
    /// the same hash and no pending outputs behave identically.
    pub fn fingerprint(&self, hasher: &mut impl core::hash::Hasher) {
        use core::hash::Hash;
        self.phase.hash(hasher);
        self.links.hash(hasher);
        self.epoch.hash(hasher);
        self.highest.hash(hasher);
        self.claim_id.hash(hasher);
    }

    fn majority(&self) -> usize {
        majority(self.links.len())
    }

    fn call(&mut self, jn: Jn, call: Call) -> RequestId {
        let id = RequestId(self.links[jn].next_id(jn));
        let request = output::request(&self.info, call);
        self.outputs.push_back(Output::Call { jn, id, request });
        id
    }

    fn send_call(&mut self, jn: Jn, pending_call: CallKind, call: Call) {
        let id = self.call(jn, call);
        self.links[jn].pending_call = Some((id, pending_call));
    }

    /// Switches to a new phase, closing all streams and clearing the old phase's state.
    fn change_phase(&mut self, phase: Phase) {
        self.phase = phase;
        self.purges.clear();
        for (jn, link) in self.links.iter_mut().enumerate() {
            if let Some(stream) = link.close_stream() {
                self.outputs.push_back(Output::CloseStream { jn, stream });
            }
            link.reset();
        }
    }

    /// Sends everything that is ready to be sent. Called after every event.
    fn drive(&mut self, now: Tick) {
        match self.phase {
            Phase::Claiming(_) => self.drive_claim(),
            Phase::Writing(_) => self.drive_log(now),
            Phase::Idle | Phase::Recovered(_) | Phase::Over => {}
        }
    }

    fn dispatch_response(&mut self, now: Tick, jn: Jn, pending_call: CallKind, response: Response) {
        match self.phase {
            Phase::Claiming(_) => self.handle_claim_response(jn, pending_call, response),
            Phase::Writing(_) => self.handle_log_response(now, jn, pending_call, response),
            Phase::Recovered(_) => {
                if matches!(
                    (pending_call, response),
                    (CallKind::NewEpoch, Response::Promised { .. })
                ) {
                    self.links[jn].promised = true;
                }
            }
            Phase::Idle | Phase::Over => {}
        }
    }

    fn handle_call_rejection(&mut self, now: Tick, jn: Jn, pending_call: CallKind, fault: &Fault) {
        if fault.class == FaultClass::Fenced {
            self.highest = self.highest.max(Epoch(fault.value));
        }
        let from_finished_claim =
            pending_call.is_part_of_claim() && !matches!(self.phase, Phase::Claiming(_));
        if from_finished_claim && pending_call != CallKind::NewEpoch {
            return;
        }
        if self.handle_learner_rejection(now, jn, pending_call, fault) {
            return;
        }
        if fault.is_retriable() {
            self.links[jn].retry_at = Some(now.after_ms(RETRY_MS));
            return;
        }
        self.links[jn].trouble = Some(LinkError::from_fault(fault));
    }

    /// Lists each JournalNode with its problem or its response to a claim, for error messages. Nodes
    /// with neither are described with the text in `silent`.
    fn reasons(&self, silent: &str) -> Vec<(String, String)> {
        let response = |jn| match &self.phase {
            Phase::Claiming(claim) => claim.describe_response(jn),
            _ => None,
        };
        let names = self.config.journalnodes.iter().enumerate();
        names
            .map(|(jn, name)| {
                let reason = self.links[jn].describe().or_else(|| response(jn));
                (name.clone(), reason.unwrap_or_else(|| silent.to_string()))
            })
            .collect()
    }

    /// Returns why a majority of JournalNodes is no longer available, or `None` if one still is.
    fn majority_lost(&self) -> Option<NoMajority> {
        let unavailable = self
            .links
            .iter()
            .filter(|link| link.trouble.is_some() || link.out_of_sync || link.learner)
            .count();
        (self.links.len() - unavailable < self.majority()).then(|| self.no_majority_reason())
    }

    fn no_majority_reason(&self) -> NoMajority {
        let troubles = self.links.iter().filter_map(|link| link.trouble.as_ref());
        match troubles.filter_map(|trouble| trouble.fenced_by).max() {
            Some(by) => NoMajority::Fenced { by },
            None => NoMajority::Unavailable,
        }
    }
}
