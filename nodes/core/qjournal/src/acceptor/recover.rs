//! The JournalNode side of recovering an in-progress segment.

use super::record::Accepted;
use super::segments::Segment;
use super::{Acceptor, FetchId, Output, StoreOp, Ticket, out_of_sync};
use alloc::format;
use alloc::string::String;
use hadal_proto::qjournal::{Prepared, Response, SegmentState};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, Planted, Tick, TxId};

/// A segment that is being copied from a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PendingFetch {
    pub(super) id: FetchId,
    pub(super) purpose: Purpose,
    pub(super) segment: SegmentState,
}

/// The reason a segment is being copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// A recovery needs the segment. The `AcceptRecovery` call is answered once the copy is done.
    Recovery { ticket: Ticket, epoch: Epoch },
    /// The local segment is missing or corrupt.
    Sync,
}

impl Acceptor {
    pub(super) fn prepare_recovery(
        &mut self,
        epoch: Epoch,
        first: TxId,
    ) -> Result<Response, Fault> {
        self.check_epoch(epoch)?;
        let segment = self.segments.get(first).map(|segment| segment.state);
        // An acceptance applies only to the content that was accepted. Ignore it if a later writer
        // has rewritten the segment.
        let accepted_in = match (segment, self.record.accepted_for(first)) {
            (Some(state), Some(accepted)) if !state.finalized && accepted.epoch > state.epoch => {
                accepted.epoch
            }
            _ => Epoch(0),
        };
        Ok(Response::Prepared {
            prepared: Prepared {
                first,
                segment,
                accepted_in,
                committed: self.record.mark,
                before: self.segments.finalized_before(first),
                incarnation: self.incarnation(),
                known: self.record.known.clone(),
            },
        })
    }

    pub(super) fn accept_recovery(
        &mut self,
        ticket: Ticket,
        epoch: Epoch,
        target: &SegmentState,
        source: String,
    ) {
        match self.compare_with_decided(epoch, target) {
            Err(fault) => self.reply_to_writer(ticket, epoch, Err(fault)),
            Ok(Comparison::Finalized) => self.reply_to_writer(ticket, epoch, Ok(Response::Done)),
            Ok(Comparison::Equal) => {
                self.accepted(epoch, target);
                self.reply_to_writer(ticket, epoch, Ok(Response::Done));
            }
            Ok(Comparison::TornTail) => {
                // Copying is no alternative, because every source may have such a tail.
                self.cut_tail(target.first);
                self.accepted(epoch, target);
                self.reply_to_writer(ticket, epoch, Ok(Response::Done));
            }
            Ok(Comparison::Differs) if source == self.config.name => {
                let fault = out_of_sync(
                    TxId(0),
                    format!(
                        "JournalNode {source} is the recovery source for segment {}, but does not hold it up to {} with digest {}",
                        target.first, target.last, target.digest_end
                    ),
                );
                self.reply_to_writer(ticket, epoch, Err(fault));
            }
            Ok(Comparison::Differs) => {
                let id = self.next_fetch_id();
                let pending = PendingFetch {
                    id,
                    purpose: Purpose::Recovery { ticket, epoch },
                    segment: *target,
                };
                let superseded = self.fetch.replace(pending);
                if let Some(Purpose::Recovery { ticket, .. }) =
                    superseded.map(|superseded| superseded.purpose)
                {
                    let fault = Fault::new(
                        FaultClass::Retry,
                        "the recovery was superseded by another one",
                    );
                    self.reply(ticket, Err(fault));
                }
                self.outputs.push_back(Output::Fetch {
                    fetch: id,
                    source,
                    segment: *target,
                });
            }
        }
    }

    /// Compares the local segment with the one chosen by recovery. Uses digests, because two
    /// different logs can have the same length.
    fn compare_with_decided(
        &self,
        epoch: Epoch,
        target: &SegmentState,
    ) -> Result<Comparison, Fault> {
        self.check_epoch(epoch)?;
        if target.last < target.first || target.first == TxId(0) {
            return Err(Fault::new(
                FaultClass::InvalidArgument,
                "a recovered segment must contain at least one edit",
            ));
        }
        let Some(segment) = self.segments.get(target.first) else {
            return Ok(Comparison::Differs);
        };
        let state = &segment.state;
        let has_same_edits = state.last == target.last
            && (state.digest_end == target.digest_end || Planted::CompareLengths.is_on());
        let equal = has_same_edits && state.doubtful_from.is_none();
        match (state.finalized && state.doubtful_from.is_none(), equal) {
            (true, true) => Ok(Comparison::Finalized),
            (true, false) => Err(Fault::new(
                FaultClass::Corrupt,
                format!(
                    "segment {} is finalized at {} with digest {}, but the recovery expects {} with digest {}",
                    state.first, state.last, state.digest_end, target.last, target.digest_end
                ),
            )),
            (false, true) => Ok(Comparison::Equal),
            (false, false) if has_same_edits && !state.finalized => Ok(Comparison::TornTail),
            (false, false) => Ok(Comparison::Differs),
        }
    }

    /// Discards the unreadable records at the end of an in-progress segment. Like an installed
    /// copy, the cut must be stored before the acceptance.
    fn cut_tail(&mut self, first: TxId) {
        let torn = self.segments.get(first);
        let state = SegmentState {
            doubtful_from: None,
            doubtful_bytes: None,
            ..torn.expect("the segment was just compared").state
        };
        let last = state.last;
        self.store(StoreOp::Cut { first, last });
        self.segments.put(Segment::new(state, false));
        self.segments.verify_marks();
    }

    fn accepted(&mut self, epoch: Epoch, target: &SegmentState) {
        self.record.accept(Accepted {
            first: target.first,
            epoch,
            last: target.last,
            digest: target.digest_end,
        });
        if !Planted::ForgetAcceptance.is_on() {
            self.persist();
        }
    }

    /// Handles the outcome of an [`Output::Fetch`]. On success, the copy is complete, verified and
    /// durable under a temporary name.
    pub fn handle_fetched(&mut self, now: Tick, fetch: FetchId, outcome: Result<(), Fault>) {
        if self.stopped
            || self
                .fetch
                .as_ref()
                .is_none_or(|pending| pending.id != fetch)
        {
            return;
        }
        let pending = self
            .fetch
            .take()
            .expect("the fetch was just checked to exist");
        let target = pending.segment;
        match pending.purpose {
            Purpose::Recovery { ticket, epoch } => {
                self.recovery_fetched(fetch, ticket, epoch, target, outcome);
            }
            Purpose::Sync => self.sync_fetched(now, fetch, target, outcome),
        }
        self.serve_waiters(now);
    }

    fn recovery_fetched(
        &mut self,
        fetch: FetchId,
        ticket: Ticket,
        epoch: Epoch,
        target: SegmentState,
        outcome: Result<(), Fault>,
    ) {
        let compared = outcome
            .and_then(|()| self.check_still_promised(epoch))
            .and_then(|()| self.compare_with_decided(epoch, &target));
        match compared {
            Err(fault) => self.reply_to_writer(ticket, epoch, Err(fault)),
            Ok(Comparison::Finalized) => self.reply_to_writer(ticket, epoch, Ok(Response::Done)),
            Ok(Comparison::Equal | Comparison::TornTail | Comparison::Differs) => {
                // A corrupt finalized segment stays finalized after the repair.
                let local = self.segments.get(target.first);
                let segment = SegmentState {
                    finalized: local.is_some_and(|local| local.state.finalized),
                    doubtful_from: None,
                    doubtful_bytes: None,
                    ..target
                };
                self.store(StoreOp::Install { fetch, segment });
                self.segments.put(Segment::new(segment, false));
                self.segments.verify_marks();
                // Install the segment before recording the acceptance. A crash in between leaves
                // the new segment without an acceptance, which is safe. The opposite order could
                // leave an acceptance for content that is not on disk.
                self.accepted(epoch, &target);
                self.reply_to_writer(ticket, epoch, Ok(Response::Done));
            }
        }
    }

    pub(super) fn next_fetch_id(&mut self) -> FetchId {
        self.next_fetch += 1;
        FetchId(self.next_fetch)
    }
}

/// How the local segment compares with the one chosen by recovery.
enum Comparison {
    /// The segment matches and is already finalized.
    Finalized,
    /// The segment matches but is still in progress.
    Equal,
    /// The segment is in progress and matches, except that unreadable records follow.
    TornTail,
    /// The segment is missing, shorter, longer, different or unreadable, and must be copied.
    Differs,
}
