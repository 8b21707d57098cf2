//! Reads served by a standby or observer.
//!
//! These reads never return state older than what the client has seen, because each one waits until
//! the client's last seen txid has been applied locally. After an `msync` on the active NameNode,
//! they are linearizable. If this NameNode is too far behind or is missing block locations, it
//! rejects the read and redirects the client to the active.

use crate::caller::{Caller, Peer};
use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::ops::is_unlocated;
use crate::output::Answer;
use crate::walks::{CallError, PendingCall};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use core::cell::OnceCell;
use core::net::IpAddr;
use hadal_proto::client::{ClientCall, Reply, Response};
use hadal_proto::{Fault, FaultClass, encode};
use hadal_types::{BlockId, FormatVersion, HaState, Planted, Tick, TxId};

/// Maximum total encoded size of waiting calls, in bytes. A single call can be as large as a frame.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// Maximum number of reads served in one batch. Journal replay and the election are blocked while a
/// batch runs.
const READS_PER_BATCH: usize = 32;

struct WaitingRead {
    /// When the read arrived, in milliseconds since the Unix epoch.
    wall_ms: u64,
    caller: Caller,
    address: Option<IpAddr>,
    call: ClientCall,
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
}

impl StandbyReads {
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

    fn insert(&mut self, deadline: Tick, ticket: u64, read: WaitingRead) {
        let seen = read.call.seen;
        self.bytes += read.bytes;
        self.deadlines.insert(ticket, (deadline, seen));
        self.waiting.insert((seen, ticket), read);
    }

    /// Removes and returns the next read whose awaited txid has been applied.
    fn pop_ready(&mut self, applied: TxId) -> Option<(u64, WaitingRead)> {
        let first = self.waiting.first_entry()?;
        if first.key().0 > applied {
            return None;
        }
        let ((_, ticket), read) = first.remove_entry();
        self.deadlines.remove(&ticket);
        self.bytes -= read.bytes;
        Some((ticket, read))
    }

    /// Removes and returns the next read that has timed out.
    fn pop_expired(&mut self, now: Tick) -> Option<(u64, TxId)> {
        let first = self.deadlines.first_entry()?;
        if first.get().0 > now {
            return None;
        }
        let (ticket, (_, seen)) = first.remove_entry();
        let read = self.waiting.remove(&(seen, ticket));
        self.bytes -= read.map_or(0, |read| read.bytes);
        Some((ticket, seen))
    }
}

impl Namesystem {
    /// Returns the number of reads waiting for this NameNode to apply edits that the client has
    /// already seen.
    #[must_use]
    pub fn waiting_reads(&self) -> usize {
        self.standby_reads.waiting.len()
    }

    pub(crate) fn can_serve_as_standby(&self, call: &ClientCall) -> bool {
        call.from_standby
            && call.request.is_standby_read()
            && matches!(self.ha, HaState::Standby | HaState::Observer)
    }

    pub(crate) fn standby_read(
        &mut self,
        now: Tick,
        wall_ms: u64,
        peer: Peer<'_>,
        ticket: u64,
        call: ClientCall,
    ) {
        if call.seen <= self.applied() || Planted::StaleStandbyReads.is_on() {
            return self.serve_standby_read(now, wall_ms, peer, ticket, call);
        }
        let bytes = encode(&call, FormatVersion::NEWEST).len();
        let waiting_bytes = self.standby_reads.bytes;
        if self.waiting_reads() >= self.config.standby_reads_max
            || waiting_bytes + bytes > WAITING_BYTES_MAX
        {
            let fault = self.redirect_to_active(format!(
                "{} reads ({waiting_bytes} bytes) are already waiting for edits (standby_reads_max)",
                self.waiting_reads()
            ));
            return self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
        let deadline = now.after_ms(self.config.standby_read_wait_ms);
        let read = WaitingRead {
            wall_ms,
            caller: peer.caller.clone(),
            address: peer.address,
            call,
            bytes,
        };
        self.standby_reads.insert(deadline, ticket, read);
    }

    /// Serves a batch of reads whose awaited txids have now been applied. The rest are served on
    /// the next edit or [`Self::handle_timeout`] call.
    pub(crate) fn serve_ready_standby_reads(&mut self, now: Tick) {
        for _ in 0..READS_PER_BATCH {
            let Some((ticket, read)) = self.standby_reads.pop_ready(self.applied()) else {
                return;
            };
            let peer = read.caller.at(read.address);
            self.serve_standby_read(now, read.wall_ms, peer, ticket, read.call);
        }
    }

    pub(crate) fn expire_standby_reads(&mut self, now: Tick) {
        while let Some((ticket, seen)) = self.standby_reads.pop_expired(now) {
            let fault = self.redirect_to_active(format!(
                "the client has seen txid {seen}, but this NameNode has only applied {}",
                self.applied()
            ));
            self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
    }

    /// Fails the waiting reads when this NameNode becomes active, so that their clients retry.
    pub(crate) fn fail_standby_reads(&mut self) {
        for ((_, ticket), _) in core::mem::take(&mut self.standby_reads).waiting {
            let fault = Fault::new(
                FaultClass::Retry,
                format!("{} is becoming active; try again", self.config.name),
            );
            self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
    }

    /// Serves a read. A standby applies only committed edits, so the reply bypasses the barrier.
    fn serve_standby_read(
        &mut self,
        now: Tick,
        wall_ms: u64,
        peer: Peer<'_>,
        ticket: u64,
        call: ClientCall,
    ) {
        let holder = OnceCell::new();
        let context =
            Context::new(now, wall_ms, peer, &call, &holder).with_proxied(call.proxied.as_ref());
        if let Err(fault) = self.admit(context) {
            return self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
        let mut outcome = match self.begin_call(context, call.request, None) {
            Ok(response) => Ok(response),
            Err(CallError::Fault(fault)) => Err(fault),
            Err(CallError::Restoring { .. }) => unreachable!("a read changes no block"),
            Err(CallError::Unfinished(unfinished)) => {
                let request = unfinished.request;
                let pending = PendingCall::new(ticket, peer, ClientCall { request, ..call });
                return self.begin_walk(pending, unfinished.task, 0);
            }
        };
        if let Ok(response) = &outcome
            && let Some(id) = unlocated_block(response)
            && !Planted::StaleStandbyReads.is_on()
        {
            // The block reports may not have reached this NameNode yet (HDFS-13924).
            outcome =
                Err(self.redirect_to_active(format!("it knows of no healthy replica of {id}")));
        }
        let txid = self.applied();
        let answer = outcome.map(|response| Reply { txid, response });
        self.barrier.send(ticket, Answer::Client(answer));
    }

    pub(crate) fn redirect_to_active(&self, reason: String) -> Fault {
        let message = format!(
            "{} is {}: {reason}; use the active NameNode",
            self.config.name, self.ha
        );
        Fault::new(FaultClass::Standby, message).with_hint(self.active_hint.clone())
    }
}

/// Finds a block in the response that has no known healthy replica. Considers only blocks that the
/// reader may need.
fn unlocated_block(response: &Response) -> Option<BlockId> {
    let mut blocks = response.located_files().flat_map(|file| {
        // Include an open last block even if it is outside the requested range, because the reader
        // queries its replicas to get the file's length.
        let open = file.tail.iter().filter(|tail| tail.under_construction);
        file.blocks.iter().chain(open)
    });
    let block = blocks.find(|it| is_unlocated(it) || it.corrupt || it.lacks_members)?;
    Some(block.block.id)
}
