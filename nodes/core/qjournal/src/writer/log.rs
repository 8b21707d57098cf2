//! The writing phase, which manages segments, in-flight batches, commits and rolls.

use super::link::{CallKind, Link, LinkError, Stage};
use super::window::{Window, last_of};
use super::{
    AppendError, EditBatch, Event, Jn, NoMajority, Output, Phase, StreamId, Writer, WriterConfig,
};
use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;
use hadal_proto::qjournal::{BatchHead, Call, CommitMark, JournalStream, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Planted, Tick, TxId};

/// A segment written by this writer.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct Segment {
    /// The end of the log before this segment.
    pub(super) before: CommitMark,
    /// The end of this segment, once it has been rolled.
    end: Option<CommitMark>,
}

impl Segment {
    pub(super) fn first(&self) -> TxId {
        self.before.txid.next()
    }
}

/// The part of the log that this writer has written since [`Writer::begin`].
#[derive(Clone, Hash, Debug)]
pub(super) struct Log {
    window: Window,
    /// Segments that a JournalNode may still need. The last one is being written.
    segments: VecDeque<Segment>,
    /// The sequence number of the first entry in `segments`. The segment started by
    /// [`Writer::begin`] is number 0.
    oldest: u64,
    pub(super) appended: CommitMark,
    pub(super) committed: CommitMark,
    /// The sequence number of the next segment for which to emit `SegmentStarted`.
    reported: u64,
    /// The number of segments that are finalized on a majority. This is also the sequence number of
    /// the newest segment that may start.
    finalized: u64,
    /// When a majority last made progress, or when the writer started waiting for one.
    progress_at: Tick,
    slow_reported: bool,
    /// When to send the commit mark if the writer stays idle.
    mark_at: Option<Tick>,
    /// Whether the writer has stopped accepting edits and is finalizing the last segment.
    pub(super) finishing: bool,
}

impl Log {
    pub(super) fn new(end: CommitMark, now: Tick) -> Self {
        Self {
            window: Window::default(),
            segments: VecDeque::from([Segment {
                before: end,
                end: None,
            }]),
            oldest: 0,
            appended: end,
            committed: end,
            reported: 0,
            finalized: 0,
            progress_at: now,
            slow_reported: false,
            mark_at: None,
            finishing: false,
        }
    }

    pub(super) fn segment(&self, number: u64) -> Option<&Segment> {
        self.segments
            .get(usize::try_from(number.checked_sub(self.oldest)?).ok()?)
    }

    /// Returns the last txid that a node does not need from this writer. A voter that has skipped
    /// to a segment copies the earlier ones from its peers.
    pub(super) fn position_of(&self, link: &Link) -> TxId {
        let has_joined = link.stage == Stage::Open && !link.learner;
        let segment = self.segment(link.segment).filter(|_| has_joined);
        segment.map_or(link.acked, |it| link.acked.max(it.before.txid))
    }

    pub(super) fn newest(&self) -> u64 {
        self.oldest + self.segments.len() as u64 - 1
    }

    /// Returns whether anything is waiting for a majority.
    fn is_waiting(&self) -> bool {
        self.appended.txid > self.committed.txid || self.reported <= self.newest() || self.finishing
    }

    /// Returns the sequence number of the first segment that should not be finalized yet.
    fn to_finalize(&self) -> u64 {
        let rolled = self.segments.iter().filter(|s| s.end.is_some()).count();
        self.oldest + rolled as u64
    }

    /// Stops accepting edits, and ends the current segment unless it is empty.
    pub(super) fn finish(&mut self, now: Tick) {
        if !self.is_waiting() {
            self.progress_at = now;
        }
        self.finishing = true;
        let current = self
            .segments
            .back_mut()
            .expect("the log has at least one segment");
        if self.appended.txid >= current.first() && current.end.is_none() {
            current.end = Some(self.appended);
        }
    }

    /// Returns whether every submitted edit is in a segment that is finalized on a majority.
    fn is_finished(&self) -> bool {
        self.finishing && self.finalized >= self.to_finalize()
    }

    /// Returns whether the current segment has started on a majority.
    pub(super) fn is_started(&self) -> bool {
        self.reported > self.newest()
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.window.bytes_after(self.committed.txid)
    }

    pub(super) fn append(
        &mut self,
        now: Tick,
        batch: EditBatch,
        cap: usize,
    ) -> Result<(), AppendError> {
        let expected = self.appended.txid.next();
        if batch.first != expected {
            return Err(AppendError::Gap {
                expected,
                found: batch.first,
            });
        }
        let bytes = self.waiting_bytes();
        if bytes >= cap {
            return Err(AppendError::WindowFull { bytes });
        }
        if !self.is_waiting() {
            self.progress_at = now;
        }
        self.appended = CommitMark {
            txid: last_of(&batch),
            digest: batch.digest_end,
        };
        self.window.push(batch);
        Ok(())
    }

    /// Ends the current segment and starts a new one. If the current segment is empty, keeps it and
    /// returns its `SegmentStarted` event again.
    pub(super) fn roll(&mut self, now: Tick) -> Option<Event> {
        let newest = self.newest();
        let waiting = self.is_waiting();
        let current = self
            .segments
            .back_mut()
            .expect("the log has at least one segment");
        let first = current.first();
        if self.appended.txid < first {
            // If `SegmentStarted` has not been emitted for this segment yet, return nothing,
            // because the event will be emitted once the segment starts.
            return (self.reported > newest).then_some(Event::SegmentStarted { first });
        }
        current.end = Some(self.appended);
        self.segments.push_back(Segment {
            before: self.appended,
            end: None,
        });
        if !waiting {
            self.progress_at = now;
        }
        None
    }

    /// Returns the highest mark that a majority has acknowledged, if it is past the current commit
    /// mark.
    fn next_mark(&self, links: &[Link], majority: usize) -> Option<CommitMark> {
        let mut acked: Vec<TxId> = links.iter().map(Link::counted).collect();
        acked.sort_unstable_by(|a, b| b.cmp(a));
        let txid = acked[majority - 1];
        if txid <= self.committed.txid {
            return None;
        }
        if txid == self.appended.txid {
            return Some(self.appended);
        }
        let batch = self
            .window
            .batch_containing(txid)
            .expect("uncommitted batches are never evicted");
        assert_eq!(last_of(batch), txid, "acks must fall on batch boundaries");
        let digest = batch.digest_end;
        Some(CommitMark { txid, digest })
    }

    /// Drops batches and segments that no JournalNode needs anymore.
    fn evict_unneeded(&mut self, links: &[Link], window_bytes: usize) {
        let acked_by_all = links.iter().map(|link| link.acked).min();
        let acked_by_all = acked_by_all.unwrap_or_default();
        self.window
            .trim(acked_by_all, self.committed.txid, window_bytes);
        // Keep only the last two segments. A node that is further behind copies older ones from its
        // peers.
        while self.segments.len() > 2 && self.oldest + 1 < self.finalized.min(self.reported) {
            self.segments.pop_front();
            self.oldest += 1;
        }
    }

    /// Records an ack. Txids beyond the last one sent to the node are ignored.
    pub(super) fn acked(&mut self, link: &mut Link, upto: TxId) {
        while link.in_flight.front().is_some_and(|last| *last <= upto) {
            let last = link
                .in_flight
                .pop_front()
                .expect("the queue was just checked to be non-empty");
            link.acked = link.acked.max(last);
        }
    }

    pub(super) fn next_timeout(&self, config: &WriterConfig) -> Option<Tick> {
        let slow = (self.is_waiting() && !self.slow_reported)
            .then(|| self.progress_at.after_ms(config.slow_quorum_ms));
        self.mark_at.into_iter().chain(slow).min()
    }
}

impl Writer {
    /// Notes that a JournalNode may have missed edits on a broken connection or stream. Without
    /// catch-up, the node is left out of the current segment.
    pub(super) fn note_possible_gap(&mut self, jn: Jn) {
        if matches!(self.phase, Phase::Writing(_)) && !self.config.catch_up {
            self.links[jn].out_of_sync = true;
        }
    }

    pub(super) fn drive_log(&mut self, now: Tick) {
        self.advance_log(now);
        if !matches!(self.phase, Phase::Writing(_)) || self.stop_without_majority() {
            return;
        }
        for jn in 0..self.links.len() {
            self.pump(now, jn);
        }
    }

    fn stop_without_majority(&mut self) -> bool {
        let Some(reason) = self.majority_lost() else {
            return false;
        };
        let event = match reason {
            NoMajority::Fenced { by } => Event::Fenced { by },
            NoMajority::Unavailable => Event::QuorumFailed {
                reasons: self.reasons("no response yet"),
            },
        };
        self.change_phase(Phase::Over);
        self.outputs.push_back(Output::Event(event));
        true
    }

    /// Advances the commit mark, reports newly started segments, and drops data that no node needs
    /// anymore.
    fn advance_log(&mut self, now: Tick) {
        let quorum = if Planted::CommitOnOne.is_on() {
            1
        } else {
            self.majority()
        };
        let Phase::Writing(log) = &mut self.phase else {
            return;
        };
        let mut progressed = false;
        if let Some(mark) = log.next_mark(&self.links, quorum) {
            log.committed = mark;
            self.outputs
                .push_back(Output::Event(Event::Committed { mark }));
            log.mark_at = Some(now.after_ms(self.config.mark_idle_ms));
            progressed = true;
        }
        loop {
            let number = log.finalized;
            let voters = self.links.iter().filter(|link| !link.learner);
            let holders = voters.filter(|link| link.finalized > number);
            if number >= log.to_finalize() || holders.count() < quorum {
                break;
            }
            log.finalized += 1;
            progressed = true;
            // Give nodes that had problems in the previous segment another chance in the new one.
            for (jn, link) in self.links.iter_mut().enumerate() {
                link.trouble = None;
                if core::mem::take(&mut link.out_of_sync) {
                    // Without catch-up, the node will never get the edits it missed, so move it
                    // straight to the new segment.
                    if let Some(stream) = link.close_stream() {
                        self.outputs.push_back(Output::CloseStream { jn, stream });
                    }
                    link.segment = log.finalized;
                    link.stage = Stage::Unstarted;
                }
            }
        }
        if log.is_finished() {
            let end = log.appended;
            self.change_phase(Phase::Idle);
            self.outputs
                .push_back(Output::Event(Event::Finished { end }));
            return;
        }
        let number = log.reported;
        let voters = self.links.iter().filter(|link| !link.learner);
        let started = voters.filter(|link| {
            link.segment > number || (link.segment == number && link.stage == Stage::Open)
        });
        if number <= log.newest() && started.count() >= quorum {
            let first = log
                .segment(number)
                .expect("unreported segments are never dropped")
                .first();
            log.reported += 1;
            self.outputs
                .push_back(Output::Event(Event::SegmentStarted { first }));
            progressed = true;
        }
        if progressed {
            log.progress_at = now;
            if log.slow_reported {
                log.slow_reported = false;
                self.outputs.push_back(Output::Event(Event::QuorumBack));
            }
        }
        log.evict_unneeded(&self.links, self.config.window_bytes);
    }

    /// Sends a JournalNode as much as it can accept.
    fn pump(&mut self, now: Tick, jn: Jn) {
        loop {
            if !self.links[jn].can_send_call() {
                return;
            }
            let epoch = self.epoch;
            if !self.links[jn].promised {
                self.request_promise(jn);
                return;
            }
            let Phase::Writing(log) = &self.phase else {
                return;
            };
            let link = &self.links[jn];
            if log.finishing && link.segment > log.newest() {
                return;
            }
            if link.learner && self.send_end_learning(jn) {
                return;
            }
            let Phase::Writing(log) = &self.phase else {
                return;
            };
            let link = &self.links[jn];
            let Some(segment) = log.segment(link.segment).copied() else {
                self.skip_to_newest(jn);
                continue;
            };
            let number = link.segment;
            if link.stage == Stage::Unstarted {
                // The previous segment must be finalized on a majority first, because recovery only
                // looks at the last segment.
                if number > log.finalized {
                    return;
                }
                let call = Call::StartSegment {
                    epoch,
                    first: segment.first(),
                    digest_before: segment.before.digest,
                };
                self.send_call(jn, CallKind::StartSegment(number), call);
                return;
            }
            let position = link.sent.max(segment.before.txid);
            if let Some(end) = segment.end
                && position >= end.txid
            {
                // Only committed edits may be finalized, because a finalized segment can never
                // change.
                if link.acked.min(log.committed.txid) >= end.txid {
                    let call = Call::FinalizeSegment {
                        epoch,
                        first: segment.first(),
                        last: end.txid,
                        digest: end.digest,
                    };
                    self.send_call(jn, CallKind::FinalizeSegment(number), call);
                }
                return;
            }
            let is_full =
                link.in_flight.len() >= self.config.max_in_flight && !Planted::SendAhead.is_on();
            if position >= log.appended.txid || is_full {
                return;
            }
            if log.window.batch_containing(position.next()).is_none() {
                if number < log.newest() && number < log.finalized {
                    self.skip_to_newest(jn);
                    continue;
                }
                if self.roll_for_learner(now, jn) {
                    return;
                }
                self.links[jn].trouble = Some(LinkError::new(format!(
                    "missing edits starting at txid {}, which are no longer in memory; it will rejoin at the next segment",
                    position.next()
                )));
                return;
            }
            self.send_batch(jn, segment.first(), position.next());
        }
    }

    pub(super) fn skip_to_newest(&mut self, jn: Jn) {
        if let Phase::Writing(log) = &self.phase {
            let stream = self.links[jn].close_stream();
            if let Some(stream) = stream {
                self.outputs.push_back(Output::CloseStream { jn, stream });
            }
            self.links[jn].segment = log.newest();
            self.links[jn].stage = Stage::Unstarted;
        }
    }

    fn get_or_open_stream(&mut self, jn: Jn) -> StreamId {
        if let Some(stream) = self.links[jn].stream {
            return stream;
        }
        let stream = StreamId(self.links[jn].next_id(jn));
        self.links[jn].stream = Some(stream);
        let header = JournalStream {
            namespace_id: self.info.namespace_id,
            epoch: self.epoch,
        };
        self.outputs
            .push_back(Output::OpenStream { jn, stream, header });
        stream
    }

    fn send_batch(&mut self, jn: Jn, segment: TxId, next: TxId) {
        let stream = self.get_or_open_stream(jn);
        let Phase::Writing(log) = &self.phase else {
            return;
        };
        let batch = log
            .window
            .batch_containing(next)
            .expect("the caller checked that the batch is in the window");
        let head = BatchHead {
            epoch: self.epoch,
            segment,
            first: batch.first,
            count: batch.count,
            committed: log.committed,
            digest_end: batch.digest_end,
        };
        let link = &mut self.links[jn];
        link.sent = last_of(batch);
        link.in_flight.push_back(link.sent);
        link.marked = log.committed.txid;
        self.outputs.push_back(Output::Batch {
            jn,
            stream,
            head,
            records: batch.records.clone(),
        });
    }

    /// Schedules the commit mark to be resent, because a JournalNode that reconnected or lost its
    /// stream may not have it.
    pub(super) fn resend_mark(&mut self, now: Tick) {
        if let Phase::Writing(log) = &mut self.phase
            && log.committed.txid > TxId(0)
        {
            let at = now.after_ms(self.config.mark_idle_ms);
            log.mark_at = Some(log.mark_at.map_or(at, |earlier| earlier.min(at)));
        }
    }

    /// Sends the commit mark to JournalNodes that have not received it with a batch.
    pub(super) fn send_marks(&mut self, now: Tick) {
        let Phase::Writing(log) = &mut self.phase else {
            return;
        };
        if log.mark_at.is_none_or(|at| at > now) {
            return;
        }
        log.mark_at = None;
        let committed = log.committed;
        for jn in 0..self.links.len() {
            let Phase::Writing(log) = &mut self.phase else {
                return;
            };
            let link = &self.links[jn];
            let Some(segment) = log.segment(link.segment).copied() else {
                continue;
            };
            let is_reachable = link.connected && link.trouble.is_none() && !link.out_of_sync;
            if !is_reachable || link.marked >= committed.txid || link.stage != Stage::Open {
                continue;
            }
            if link.retry_at.is_some() {
                log.mark_at = Some(now.after_ms(self.config.mark_idle_ms));
                continue;
            }
            let first = link.sent.max(segment.before.txid).next();
            let stream = self.get_or_open_stream(jn);
            let head = BatchHead {
                epoch: self.epoch,
                segment: segment.first(),
                first,
                count: 0,
                committed,
                digest_end: committed.digest,
            };
            self.links[jn].marked = committed.txid;
            self.outputs.push_back(Output::Batch {
                jn,
                stream,
                head,
                records: bytes::Bytes::new(),
            });
        }
    }

    pub(super) fn watch_quorum(&mut self, now: Tick) {
        let slow_ms = self.config.slow_quorum_ms;
        let Phase::Writing(log) = &mut self.phase else {
            return;
        };
        if !log.is_waiting() || log.slow_reported || now.ms_since(log.progress_at) < slow_ms {
            return;
        }
        log.slow_reported = true;
        let (appended, newest) = (log.appended.txid, log.newest());
        let names = self.config.journalnodes.iter();
        let silent = names
            .zip(&self.links)
            .filter(|(_, link)| {
                link.acked < appended || link.segment < newest || link.stage == Stage::Unstarted
            })
            .map(|(name, _)| name.clone())
            .collect();
        self.outputs
            .push_back(Output::Event(Event::QuorumSlow { silent }));
    }

    pub(super) fn handle_log_response(
        &mut self,
        now: Tick,
        jn: Jn,
        pending_call: CallKind,
        response: Response,
    ) {
        let link = &mut self.links[jn];
        match (pending_call, response) {
            (CallKind::NewEpoch, Response::Promised { .. }) => link.promised = true,
            (CallKind::StartSegment(number), Response::Done) => {
                if link.segment == number {
                    link.stage = Stage::Open;
                    // A node that joins at an empty segment gets no batch to carry the mark.
                    if number > 0 && link.stream.is_none() && !link.learner {
                        self.resend_mark(now);
                    }
                }
            }
            (CallKind::FinalizeSegment(number), Response::Done) => {
                link.finalized = link.finalized.max(number + 1);
                if link.segment == number {
                    link.segment += 1;
                    link.stage = Stage::Unstarted;
                }
            }
            (CallKind::EndLearning, Response::Done) => {
                (link.learner, link.goal, link.announced) = (false, None, false);
                if link.stream.is_none() {
                    self.resend_mark(now);
                }
            }
            (pending_call, _) if pending_call.is_part_of_claim() => {}
            (pending_call, response) => {
                link.trouble = Some(LinkError::new(format!(
                    "unexpected response to {pending_call:?}: {}",
                    response.name()
                )));
            }
        }
        self.advance_log(now);
    }

    /// Handles a rejection on an append stream.
    pub(super) fn handle_stream_rejection(&mut self, now: Tick, jn: Jn, fault: &Fault) {
        match fault.class {
            FaultClass::Learner => self.handle_learner_detected(now, jn),
            FaultClass::OutOfSync if self.config.catch_up && fault.value > 0 => {
                let expected = TxId(fault.value);
                let link = &mut self.links[jn];
                if expected > link.acked {
                    // The rejection carries the txid that the node expects next.
                    link.sent = TxId(expected.0 - 1);
                    link.retry_at = Some(now.after_ms(super::RETRY_MS));
                } else {
                    link.trouble = Some(LinkError::new(format!(
                        "it acknowledged txid {} but now expects {expected}, so its disk has lost edits",
                        link.acked
                    )));
                }
            }
            FaultClass::OutOfSync if !self.config.catch_up => {
                self.links[jn].out_of_sync = true;
            }
            _ if fault.is_retriable() => {
                self.links[jn].retry_at = Some(now.after_ms(super::RETRY_MS));
                self.note_possible_gap(jn);
            }
            _ => {
                if fault.class == FaultClass::Fenced {
                    self.highest = self.highest.max(hadal_types::Epoch(fault.value));
                }
                self.links[jn].trouble = Some(LinkError::from_fault(fault));
            }
        }
    }
}
