//! Long polls from standbys that are waiting for more edits to be committed.

use super::{Acceptor, Ticket};
use alloc::format;
use alloc::vec::Vec;
use hadal_proto::qjournal::{AWAIT_CAP_MS, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Tick, TxId};

/// Maximum number of waiting calls. Each NameNode normally has one waiting call, and a few more may
/// be left over from before it restarted.
const WAITERS_CAP: usize = 64;

/// A call that is waiting for committed edits past `after`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Waiter {
    ticket: Ticket,
    after: TxId,
    max_bytes: u32,
    deadline: Tick,
}

/// The committed edits that this node can serve, starting at a given txid.
pub(super) enum Servable {
    /// A run of records is available.
    Run {
        /// The first txid of the segment that holds the records.
        segment: TxId,
        /// The txid of the last record in the run.
        upto: TxId,
    },
    /// Nothing is available yet.
    NotYet {
        /// Whether a commit mark shows that another node has more edits.
        behind: bool,
    },
    /// Waiting will not help. The edits are in a gap in this node's log, so they must be read from
    /// another node.
    Missing,
}

impl Acceptor {
    pub(super) fn servable(&self, from: TxId) -> Servable {
        let behind = self.record.mark.txid >= from;
        let Some((segment, limit)) = self.segments.holding(from) else {
            return if self.segments.newest().is_none() {
                Servable::NotYet { behind }
            } else {
                Servable::Missing
            };
        };
        let first = segment.state.first;
        let upto = segment.committed.txid.min(segment.state.last).min(limit);
        if from <= upto {
            return Servable::Run {
                segment: first,
                upto,
            };
        }
        let newest = self.segments.newest().map(|newest| newest.state.first);
        if newest == Some(first) {
            Servable::NotYet { behind }
        } else {
            Servable::Missing
        }
    }

    pub(super) fn await_committed(
        &mut self,
        now: Tick,
        ticket: Ticket,
        after: TxId,
        wait_ms: u32,
        max_bytes: u32,
    ) {
        if self.waiters.len() >= WAITERS_CAP {
            let fault = Fault::new(
                FaultClass::Retry,
                format!(
                    "{WAITERS_CAP} calls are already waiting for edits on JournalNode {}",
                    self.config.name
                ),
            );
            self.reply(ticket, Err(fault));
            return;
        }
        self.waiters.push(Waiter {
            ticket,
            after,
            max_bytes,
            deadline: now.after_ms(u64::from(wait_ms.min(AWAIT_CAP_MS))),
        });
        self.serve_waiters(now);
    }

    /// Replies to the calls that can now be served or have timed out. Must be called after anything
    /// that may have advanced the log.
    pub(super) fn serve_waiters(&mut self, now: Tick) {
        if self.waiters.is_empty() {
            return;
        }
        let mut waiting = Vec::new();
        for waiter in core::mem::take(&mut self.waiters) {
            let (ticket, from) = (waiter.ticket, waiter.after.next());
            match self.servable(from) {
                Servable::Run { segment, upto } => {
                    self.read(ticket, segment, from, upto, waiter.max_bytes);
                }
                Servable::NotYet { .. } if now < waiter.deadline => waiting.push(waiter),
                Servable::NotYet { behind: false } => {
                    let edits = self.no_edits(from);
                    self.reply(ticket, Ok(Response::Edits { edits }));
                }
                Servable::NotYet { behind: true } | Servable::Missing => {
                    let fault = self.edits_unavailable(from);
                    self.reply(ticket, Err(fault));
                }
            }
        }
        self.waiters = waiting;
    }

    pub(super) fn next_waiter(&self) -> Option<Tick> {
        self.waiters.iter().map(|waiter| waiter.deadline).min()
    }
}
