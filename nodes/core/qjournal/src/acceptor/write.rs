//! The write path: promises, segments and batches.

use super::segments::Segment;
use super::{Acceptor, HeldBack, Output, StoreOp, StreamKey, Ticket, fenced, out_of_sync};
use alloc::format;
use bytes::Bytes;
use hadal_proto::frame::Ack;
use hadal_proto::qjournal::{BatchHead, LogDigest, Promise, Records, Response, SegmentState};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, NamespaceInfo, Planted, Tick, TxId};

impl Acceptor {
    pub(super) fn new_epoch(
        &mut self,
        now: Tick,
        ticket: Ticket,
        info: &NamespaceInfo,
        epoch: Epoch,
        claim: u64,
    ) {
        if let Err(fault) = self.check_identity(info) {
            self.reply(ticket, Err(fault));
            return;
        }
        let promised = self.record.promised;
        let repeated = epoch == promised && claim == self.record.promised_to && epoch > Epoch(0);
        if epoch <= promised && !repeated {
            let fault = Fault::new(
                FaultClass::Fenced,
                format!("proposed epoch {epoch} <= last promise {promised}"),
            );
            self.reply(ticket, Err(fault.with_value(promised.0)));
            return;
        }
        self.record.promised = epoch;
        self.record.promised_to = claim;
        self.record.requested = None;
        self.increment_count();
        if !Planted::ForgetPromise.is_on() {
            self.persist();
        }
        let promise = Promise {
            epoch,
            last_segment: self.segments.newest_with_records(),
            committed: self.record.mark,
            incarnation: self.incarnation(),
            known: self.record.known.clone(),
        };
        self.reply_to_writer(ticket, epoch, Ok(Response::Promised { promise }));
        self.gossip();
        self.schedule_increment(now);
    }

    /// Resets this node if the claiming NameNode's namespace has been rolled back more recently
    /// than this node's. That happens if this node was down during the rollback of a rolling
    /// upgrade. The rollback invalidated the edits stored here, so the node starts over as if it
    /// had lost its disk.
    pub(super) fn reset_if_rolled_back(&mut self, now: Tick, info: &NamespaceInfo) {
        let local = self.record.info.as_ref();
        if !self.stopped && local.is_some_and(|local| info.replaces(local)) {
            self.reset_journal(now, info.clone(), false);
        }
    }

    /// Rejects a NameNode from a different namespace or cluster, with a message that shows both
    /// identities. Also rejects a NameNode that was down when a rolling upgrade was rolled back.
    fn check_identity(&self, info: &NamespaceInfo) -> Result<(), Fault> {
        let Some(local) = &self.record.info else {
            return self.check_namespace(info.namespace_id);
        };
        if local.replaces(info) {
            return Err(Fault::new(
                FaultClass::IdentityMismatch,
                format!(
                    "JournalNode {} took part in the rollback of a rolling upgrade, but this NameNode still has the discarded metadata; run `hadal namenode -bootstrapStandby -force` on this NameNode",
                    self.config.name
                ),
            ));
        }
        let is_match = local.namespace_id == info.namespace_id
            && local.cluster_id == info.cluster_id
            && local.block_pool_id == info.block_pool_id;
        if is_match {
            return Ok(());
        }
        Err(Fault::new(
            FaultClass::IdentityMismatch,
            format!(
                "incompatible namespace: JournalNode {} holds namespace {} of cluster {} ({}), but the request is for namespace {} of cluster {} ({})",
                self.config.name,
                local.namespace_id,
                local.cluster_id,
                local.block_pool_id,
                info.namespace_id,
                info.cluster_id,
                info.block_pool_id
            ),
        ))
    }

    /// Checks that a segment may start at `first`. Returns whether it would replace an existing
    /// segment.
    fn check_start(&self, epoch: Epoch, first: TxId) -> Result<bool, Fault> {
        self.check_epoch(epoch)?;
        if first == TxId(0) {
            return Err(Fault::new(
                FaultClass::InvalidArgument,
                "a segment cannot start at txid 0",
            ));
        }
        // A segment may start below the commit mark, because a node that joins late may already
        // have heard that the writer's edits are committed. Reject the start only if it would
        // overwrite committed edits that are stored on this node.
        let has_local_edits = self
            .segments
            .holding(first)
            .is_some_and(|(stored_segment, _)| {
                let decided = stored_segment.state.finalized && stored_segment.state.last >= first;
                decided || (stored_segment.state.first == first && !stored_segment.is_empty())
            });
        if first <= self.record.mark.txid && has_local_edits {
            return Err(out_of_sync(
                self.record.mark.txid.next(),
                format!(
                    "cannot start a segment at txid {first}: the log is committed up to {}",
                    self.record.mark.txid
                ),
            ));
        }
        let Some(existing) = self.segments.get(first) else {
            return Ok(false);
        };
        let state = &existing.state;
        if state.finalized {
            return Err(Fault::new(
                FaultClass::AlreadyExists,
                format!(
                    "segment {first} is already finalized and ends at {}",
                    state.last
                ),
            ));
        }
        // An empty segment may always be restarted. A segment with edits may be restarted only in a
        // newer epoch, whose recovery has decided to discard those edits.
        if state.epoch >= epoch && !existing.is_empty() {
            return Err(Fault::new(
                FaultClass::AlreadyExists,
                format!(
                    "segment {first} from epoch {} already holds edits up to {}",
                    state.epoch, state.last
                ),
            ));
        }
        Ok(true)
    }

    pub(super) fn start_segment(
        &mut self,
        now: Tick,
        epoch: Epoch,
        first: TxId,
        digest_before: LogDigest,
    ) -> Result<(), Fault> {
        let restart = self.check_start(epoch, first)?;
        // Persist the record before creating the segment. Otherwise, a crash in between could leave
        // an old accepted recovery that appears to apply to the new segment.
        self.record.writer = epoch;
        self.record.forget_accepted(first);
        self.increment_count();
        self.persist();
        self.store(StoreOp::Start {
            first,
            epoch,
            digest_before,
            restart,
        });
        self.segments.put(Segment::new(
            SegmentState {
                first,
                last: TxId(first.0 - 1),
                epoch,
                finalized: false,
                digest_before,
                digest_end: digest_before,
                doubtful_from: None,
                bytes: 0,
                doubtful_bytes: None,
            },
            false,
        ));
        self.open = Some(first);
        self.gossip();
        self.schedule_increment(now);
        Ok(())
    }

    /// Handles one frame from an append stream. A rejection is sent as an ack with a fault, after
    /// which the driver closes the stream and drops any remaining frames.
    pub fn handle_batch(
        &mut self,
        now: Tick,
        stream: StreamKey,
        sequence: u64,
        head: &BatchHead,
        records: Bytes,
    ) {
        if self.stopped {
            return;
        }
        match self.accept_batch(head, records) {
            Ok(None) => {}
            Ok(Some(last)) => {
                let ack = Ack::for_frame(sequence, last.0);
                self.hold_back(HeldBack::ToWriter(head.epoch, Output::Ack { stream, ack }));
                self.acked = true;
                self.schedule_increment(now);
            }
            Err(fault) => {
                let ack = Ack::for_frame(sequence, 0).with_fault(fault);
                self.hold_back(HeldBack::Output(Output::Ack { stream, ack }));
            }
        }
        self.serve_waiters(now);
    }

    /// Accepts a batch and returns the txid to acknowledge, or `None` if the frame only carries a
    /// commit mark.
    fn accept_batch(&mut self, head: &BatchHead, records: Bytes) -> Result<Option<TxId>, Fault> {
        self.check_writer(head.epoch)?;
        if head.count == 0 {
            self.note_mark(head.committed);
            return Ok(None);
        }
        if let Some(segment) = self.segments.get(head.segment)
            && (segment.state.finalized, segment.state.epoch) == (true, head.epoch)
            && segment.state.doubtful_from.is_none()
            && head.last() <= segment.state.last
        {
            // This batch was delayed, and the finalized segment has since been copied from a peer.
            // Each txid has exactly one record within an epoch, so the batch's edits are already
            // present.
            self.note_mark(head.committed);
            return Ok(Some(head.last()));
        }
        let state = self.segment_for(head)?;
        let expected = state.last.next();
        if head.first > expected {
            return Err(out_of_sync(
                expected,
                format!(
                    "out of sync: expected txid {expected}, but the batch starts at {}",
                    head.first
                ),
            ));
        }
        let last = head.last();
        if last < expected {
            // The batch is already stored. The writer resent it because the connection broke before
            // the ack arrived.
            self.note_mark(head.committed);
            return Ok(Some(last));
        }
        let skip = expected.0 - head.first.0;
        let records = skip_records(records, head.first, skip)?;
        let (before, first, bytes) = (state.digest_end, state.first, records.len() as u64);
        let digest = (self.config.digest)(before, expected, &records);
        if digest != Some((last, head.digest_end)) {
            return Err(Fault::new(
                FaultClass::Corrupt,
                format!(
                    "batch {}-{last} does not continue the log on JournalNode {}: the records or digests do not match",
                    head.first, self.config.name
                ),
            ));
        }
        self.store(StoreOp::Append {
            segment: first,
            first: expected,
            last,
            records,
            digest_before: before,
            digest_end: head.digest_end,
        });
        let segment = self.segments.get_mut(first).expect("the segment is open");
        segment.append(last, head.digest_end, bytes);
        self.segments.verify_marks();
        self.note_mark(head.committed);
        Ok(Some(last))
    }

    /// Returns the open segment after checking that the batch belongs to it and that it is fully
    /// readable.
    fn segment_for(&self, head: &BatchHead) -> Result<SegmentState, Fault> {
        let Some(segment) = self.open.and_then(|open| self.segments.get(open)) else {
            return Err(out_of_sync(TxId(0), "no segment is open"));
        };
        let state = &segment.state;
        if state.first != head.segment || state.epoch != head.epoch || state.finalized {
            return Err(out_of_sync(
                TxId(0),
                format!(
                    "the open segment is {} in epoch {}, but the batch is for segment {} in epoch {}",
                    state.first, state.epoch, head.segment, head.epoch
                ),
            ));
        }
        if let Some(from) = state.doubtful_from {
            return Err(out_of_sync(
                TxId(0),
                format!(
                    "segment {} is unreadable starting at txid {from} and must be recovered before it accepts appends",
                    state.first
                ),
            ));
        }
        Ok(*state)
    }

    pub(super) fn finalize_segment(
        &mut self,
        epoch: Epoch,
        first: TxId,
        last: TxId,
        digest: LogDigest,
    ) -> Result<(), Fault> {
        self.check_epoch(epoch)?;
        if last < first {
            return Err(Fault::new(
                FaultClass::InvalidArgument,
                format!("cannot finalize segment {first} at {last}: the segment would be empty"),
            ));
        }
        let Some(segment) = self.segments.get(first) else {
            return Err(Fault::new(
                FaultClass::NotFound,
                format!("no segment starts at txid {first} on this JournalNode"),
            ));
        };
        let state = &segment.state;
        let is_match = state.last == last
            && (state.digest_end == digest || Planted::CompareLengths.is_on())
            && state.doubtful_from.is_none();
        if state.finalized && is_match {
            return Ok(());
        }
        if state.finalized {
            return Err(Fault::new(
                FaultClass::Corrupt,
                format!(
                    "segment {first} is already finalized at {} with digest {}, but the request is for {last} with digest {digest}",
                    state.last, state.digest_end
                ),
            ));
        }
        if state.last < last {
            return Err(out_of_sync(
                state.last.next(),
                format!(
                    "cannot finalize segment {first} at {last}: it has only been written up to {}",
                    state.last
                ),
            ));
        }
        if !is_match {
            // Finalizing now would publish edits that differ from the agreed ones. The correct
            // edits must be copied first, either by recovery or by peer sync.
            return Err(out_of_sync(
                state.last.next(),
                format!(
                    "cannot finalize segment {first} at {last} with digest {digest}: this JournalNode holds a different log, which ends at {} with digest {}",
                    state.last, state.digest_end
                ),
            ));
        }
        self.store(StoreOp::Finalize { first, last });
        let segment = self
            .segments
            .get_mut(first)
            .expect("the segment was just looked up");
        let mut state = segment.state;
        state.finalized = true;
        *segment = Segment::new(state, false);
        if self.open == Some(first) {
            self.open = None;
        }
        // Only committed edits are ever finalized, so the segment's end is a commit mark.
        let end = segment.end();
        self.note_mark(end);
        Ok(())
    }

    pub(super) fn purge(&mut self, epoch: Epoch, below: TxId) -> Result<(), Fault> {
        self.check_epoch(epoch)?;
        // Always keep the newest segment, because recovery starts from it.
        let newest = self.segments.newest().map(|segment| segment.state.first);
        let below = newest.map_or(below, |newest| newest.min(below));
        let is_higher = below > self.record.purged_below.max(TxId(1));
        let any = self.segments.purge(below);
        if is_higher || any {
            self.record.purged_below = self.record.purged_below.max(below);
            self.record.accepted.retain(|entry| entry.first >= below);
            self.persist();
        }
        if any {
            self.store(StoreOp::Purge { below });
        }
        Ok(())
    }

    pub(super) fn schedule_increment(&mut self, now: Tick) {
        if self.increment_at.is_none() {
            self.increment_at = Some(now.after_ms(self.config.count_interval_ms));
        }
    }

    /// Rejects a caller whose epoch was superseded while it was waiting.
    pub(super) fn check_still_promised(&self, epoch: Epoch) -> Result<(), Fault> {
        if epoch == self.record.promised || Planted::SkipEpochCheck.is_on() {
            Ok(())
        } else {
            Err(fenced(epoch, self.record.promised))
        }
    }
}

/// Drops the first `skip` records of a batch. A crash can leave only the first records of a batch
/// on disk, and those records must be skipped when the batch is resent.
fn skip_records(records: Bytes, first: TxId, skip: u64) -> Result<Bytes, Fault> {
    let total = records.len();
    let mut walk = Records::new(records.clone());
    for _ in 0..skip {
        match walk.next() {
            Some(Ok(_)) => {}
            _ => {
                return Err(Fault::new(
                    FaultClass::Corrupt,
                    format!(
                        "the batch at txid {first} contains fewer records than its header declares"
                    ),
                ));
            }
        }
    }
    let remaining = walk.remaining();
    Ok(records.slice(total - remaining..))
}
