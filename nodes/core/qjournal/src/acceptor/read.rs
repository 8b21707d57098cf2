//! Serves reads from the log.

use super::{Acceptor, HeldBack, Output, Ticket, out_of_sync};
use alloc::format;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_proto::qjournal::{Edits, LogDigest, Manifest, READ_CAP, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_types::TxId;

impl Acceptor {
    pub(super) fn manifest(&self, from: TxId, in_progress: bool) -> Manifest {
        let newest = self.segments.newest().map(|segment| segment.state.first);
        let mut segments = Vec::new();
        let mut damaged = Vec::new();
        for segment in self.segments.iter() {
            let state = segment.state;
            if segment.damaged || (state.finalized && state.doubtful_from.is_some()) {
                damaged.push(state.first);
            } else if state.last < from || segment.is_empty() {
                // The segment has nothing to read.
            } else if state.finalized || (in_progress && Some(state.first) == newest) {
                segments.push(state);
            }
        }
        Manifest {
            segments,
            committed: self.segments.committed(),
            damaged,
        }
    }

    pub(super) fn read_edits(&mut self, ticket: Ticket, from: TxId, max_bytes: u32, durable: bool) {
        let Some((segment, limit)) = self.segments.holding(from) else {
            let fault = self.edits_unavailable(from);
            self.reply(ticket, Err(fault));
            return;
        };
        let state = &segment.state;
        let readable = if durable {
            segment.committed.txid
        } else {
            state.last
        };
        let upto = readable.min(state.last).min(limit);
        let first = state.first;
        if from <= upto {
            self.read(ticket, first, from, upto, max_bytes);
            return;
        }
        let newest = self
            .segments
            .newest()
            .is_some_and(|s| s.state.first == first);
        // Reply "no new edits" only if this node has every edit that it knows to be committed.
        // Otherwise, the reader would keep waiting on this node for edits that other nodes already
        // have.
        let behind = self.record.mark.txid >= from;
        if (from > state.last.next() && !durable) || !newest || behind {
            let fault = self.edits_unavailable(from);
            self.reply(ticket, Err(fault));
            return;
        }
        let edits = self.no_edits(from);
        self.reply(ticket, Ok(Response::Edits { edits }));
    }

    pub(super) fn no_edits(&self, from: TxId) -> Edits {
        Edits {
            first: from,
            count: 0,
            records: Bytes::new(),
            digest_before: LogDigest::default(),
            digest_end: LogDigest::default(),
            committed: self.segments.committed(),
            held: self.segments.end(),
        }
    }

    pub(super) fn read_segment(&mut self, ticket: Ticket, first: TxId, from: TxId, max_bytes: u32) {
        let held = self.segments.get(first).map(|segment| segment.state.last);
        match held {
            Some(last) if first <= from && from <= last => {
                self.read(ticket, first, from, last, max_bytes);
            }
            Some(last) => {
                let fault = out_of_sync(
                    last.next(),
                    format!(
                        "segment {first} ends at {last} on this node and does not contain txid {from}"
                    ),
                );
                self.reply(ticket, Err(fault));
            }
            None => {
                let fault = self.edits_unavailable(from);
                self.reply(ticket, Err(fault));
            }
        }
    }

    pub(super) fn read(
        &mut self,
        ticket: Ticket,
        segment: TxId,
        from: TxId,
        upto: TxId,
        max_bytes: u32,
    ) {
        let output = Output::Read {
            ticket,
            segment,
            from,
            upto,
            max_bytes: max_bytes.min(READ_CAP),
            committed: self.segments.committed(),
            held: self.segments.end(),
        };
        self.hold_back(HeldBack::Output(output));
    }

    /// Builds the fault for edits that this node cannot serve. The message describes the available
    /// range, and the fault's value is the oldest local txid.
    pub(super) fn edits_unavailable(&self, from: TxId) -> Fault {
        let oldest = self.segments.iter().next().map(|s| s.state.first);
        let message = match oldest {
            None => format!(
                "JournalNode {} cannot serve txid {from}: it holds no edits",
                self.config.name
            ),
            Some(oldest) => format!(
                "JournalNode {} cannot serve txid {from}: it holds edits from {oldest} to {}, possibly with gaps (last known committed txid: {})",
                self.config.name,
                self.segments.last(),
                self.segments.committed().txid
            ),
        };
        Fault::new(FaultClass::NotFound, message).with_value(oldest.unwrap_or_default().0)
    }
}
