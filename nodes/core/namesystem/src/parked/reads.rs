//! Reads served by a standby or observer.
//!
//! These reads never return state older than what the client has seen, because each one waits until
//! the client's last seen txid has been applied locally. After an `msync` on the active NameNode,
//! they are linearizable. If this NameNode is too far behind or is missing block locations, it
//! rejects the read and redirects the client to the active.

use super::PendingCall;
use crate::config::NamesystemConfig;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use hadal_proto::encode;
use hadal_types::{FormatVersion, Tick, TxId};

/// Maximum total encoded size of waiting calls, in bytes. A single call can be as large as a frame.
const WAITING_BYTES_MAX: usize = 64 << 20;

struct WaitingRead {
    /// When the read arrived, in milliseconds since the Unix epoch.
    wall_ms: u64,
    pending: PendingCall,
    bytes: usize,
}

/// Reads that are waiting for edits to be replayed.
#[derive(Default)]
pub(crate) struct StandbyReads {
    waiting: BTreeMap<(TxId, u64), WaitingRead>,
    /// Each read's deadline and awaited txid, keyed by ticket. Tickets increase and all reads have
    /// the same timeout, so the first entry expires first.
    deadlines: BTreeMap<u64, (Tick, TxId)>,
    bytes: usize,
    /// The lowest txid that a read has waited for in vain. It is obsolete once it has been applied.
    overdue: TxId,
    /// The size of the responses to resumed reads since the queue was last empty.
    pub(crate) response_bytes: usize,
    /// See [`crate::Namesystem::poll_returned_read`].
    pub(crate) returned: VecDeque<PendingCall>,
}

impl StandbyReads {
    /// Returns whether a read would have to wait for an edit that is already overdue. Reads of
    /// earlier txids may still wait, so a client that claims a txid from the future harms no other.
    pub(crate) fn is_overdue(&self, seen: TxId, applied: TxId) -> bool {
        applied < self.overdue && self.overdue <= seen
    }

    /// Returns the earliest deadline among the waiting reads. If a read can already be served,
    /// returns a time in the past so that the timer fires immediately.
    pub(crate) fn poll_timeout(&self, applied: TxId) -> Option<Tick> {
        let (seen, _) = self.waiting.first_key_value()?.0;
        if *seen <= applied {
            return Some(Tick::default());
        }
        self.deadlines
            .values()
            .next()
            .map(|(deadline, _)| *deadline)
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Holds a read until its txid has been applied, or explains why the queue is full.
    pub(crate) fn hold(
        &mut self,
        now: Tick,
        wall_ms: u64,
        pending: PendingCall,
        config: &NamesystemConfig,
    ) -> Result<(), String> {
        let bytes = encode(&pending.call, FormatVersion::NEWEST).len();
        let (count, total) = (self.len(), self.bytes);
        if count >= config.standby_reads_max || total + bytes > WAITING_BYTES_MAX {
            return Err(format!(
                "{count} reads ({total} bytes) are already waiting for edits (namenode.max_waiting_calls)"
            ));
        }
        if count == 0 {
            self.response_bytes = 0;
        }
        let (seen, ticket) = (pending.call.seen, pending.ticket);
        let deadline = now.after_ms(config.standby_read_wait_ms);
        self.bytes += bytes;
        self.deadlines.insert(ticket, (deadline, seen));
        let read = WaitingRead {
            wall_ms,
            pending,
            bytes,
        };
        self.waiting.insert((seen, ticket), read);
        Ok(())
    }

    /// Removes all reads and returns their tickets.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = u64> {
        let old = core::mem::take(self);
        let returned = old.returned.into_iter().map(|it| it.ticket);
        old.waiting.into_keys().map(|it| it.1).chain(returned)
    }

    /// Removes the next read whose awaited txid has been applied. Also returns when it arrived.
    pub(crate) fn pop_ready(&mut self, applied: TxId) -> Option<(u64, PendingCall)> {
        let first = self.waiting.first_entry()?;
        if first.key().0 > applied {
            return None;
        }
        let ((_, ticket), read) = first.remove_entry();
        self.deadlines.remove(&ticket);
        self.bytes -= read.bytes;
        Some((read.wall_ms, read.pending))
    }

    /// Removes and returns the next read that has timed out.
    pub(crate) fn pop_expired(&mut self, now: Tick, applied: TxId) -> Option<(u64, TxId)> {
        let first = self.deadlines.first_entry()?;
        if first.get().0 > now {
            return None;
        }
        let (ticket, (_, seen)) = first.remove_entry();
        let read = self.waiting.remove(&(seen, ticket));
        self.bytes -= read.map_or(0, |read| read.bytes);
        if !self.is_overdue(seen, applied) {
            self.overdue = seen;
        }
        Some((ticket, seen))
    }
}
