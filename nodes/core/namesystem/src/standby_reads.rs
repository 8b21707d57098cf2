//! Reads that clients take from a standby or observer.
//!
//! They are never older than what the client has seen: a read waits until the client's last seen txid is applied here.
//! After an `msync` at the active NameNode they are linearizable. What this NameNode cannot answer as well as the
//! active one is refused with a hint to go there.

use crate::caller::Caller;
use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::output::Answer;
use crate::walks::{PendingCall, Unanswered};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use core::cell::OnceCell;
use hadal_proto::client::{ClientCall, Reply, Response};
use hadal_proto::{Fault, FaultClass, encode};
use hadal_types::{BlockId, FormatVersion, HaState, Planted, Tick, TxId};

/// Most bytes of waiting calls, as encoded. A single call may be as large as a frame.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// Most reads answered in one go. The next edit from the journal and the election wait meanwhile.
const READS_AT_ONCE: usize = 32;

struct WaitingRead {
    caller: Caller,
    call: ClientCall,
    bytes: usize,
}

/// Reads that wait for edits to be replayed here.
#[derive(Default)]
pub(crate) struct StandbyReads {
    waiting: BTreeMap<(TxId, u64), WaitingRead>,
    /// By ticket: when each read gives up, and the txid it waits for. Tickets rise and all reads wait equally long, so
    /// the first entry is the next to give up.
    ends: BTreeMap<u64, (Tick, TxId)>,
    bytes: usize,
}

impl StandbyReads {
    /// When the next read gives up. At once if the edits that one waits for are applied.
    pub(crate) fn poll_timeout(&self, applied: TxId) -> Option<Tick> {
        let (seen, _) = self.waiting.first_key_value()?.0;
        if *seen <= applied {
            return Some(Tick::default());
        }
        self.ends.values().next().map(|(until, _)| *until)
    }

    fn insert(&mut self, until: Tick, ticket: u64, read: WaitingRead) {
        let seen = read.call.seen;
        self.bytes += read.bytes;
        self.ends.insert(ticket, (until, seen));
        self.waiting.insert((seen, ticket), read);
    }

    /// Takes out the next read whose edits are applied.
    fn pop_ready(&mut self, applied: TxId) -> Option<(u64, WaitingRead)> {
        let first = self.waiting.first_entry()?;
        if first.key().0 > applied {
            return None;
        }
        let ((_, ticket), read) = first.remove_entry();
        self.ends.remove(&ticket);
        self.bytes -= read.bytes;
        Some((ticket, read))
    }

    /// Takes out the next read that has waited too long.
    fn pop_expired(&mut self, now: Tick) -> Option<(u64, TxId)> {
        let first = self.ends.first_entry()?;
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
    /// Number of reads that wait until the edits their clients have seen are applied here.
    #[must_use]
    pub fn waiting_reads(&self) -> usize {
        self.standby_reads.waiting.len()
    }

    pub(crate) fn may_read_here(&self, call: &ClientCall) -> bool {
        call.from_standby
            && call.request.is_standby_read()
            && matches!(self.ha, HaState::Standby | HaState::Observer)
    }

    pub(crate) fn standby_read(
        &mut self,
        now: Tick,
        caller: &Caller,
        ticket: u64,
        call: ClientCall,
    ) {
        if call.seen <= self.applied() || Planted::StaleStandbyReads.is_on() {
            return self.answer_standby_read(now, caller, ticket, call);
        }
        let bytes = encode(&call, FormatVersion::NEWEST).len();
        let held = self.standby_reads.bytes;
        if self.waiting_reads() >= self.config.standby_reads_max || held + bytes > WAITING_BYTES_MAX
        {
            let fault = self.ask_active(format!(
                "{} reads of {held} bytes wait for edits already (standby_reads_max)",
                self.waiting_reads()
            ));
            return self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
        let until = now.after_ms(self.config.standby_read_wait_ms);
        let caller = caller.clone();
        let read = WaitingRead {
            caller,
            call,
            bytes,
        };
        self.standby_reads.insert(until, ticket, read);
    }

    /// Answers some of the reads whose edits are now applied. The next edit or [`Self::handle_timeout`] goes on with
    /// the rest.
    pub(crate) fn answer_standby_reads(&mut self, now: Tick) {
        for _ in 0..READS_AT_ONCE {
            let Some((ticket, read)) = self.standby_reads.pop_ready(self.applied()) else {
                return;
            };
            self.answer_standby_read(now, &read.caller, ticket, read.call);
        }
    }

    pub(crate) fn expire_standby_reads(&mut self, now: Tick) {
        while let Some((ticket, seen)) = self.standby_reads.pop_expired(now) {
            let fault = self.ask_active(format!(
                "the client has seen txid {seen}, {} is applied here",
                self.applied()
            ));
            self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
    }

    /// This NameNode becomes active: its clients retry the waiting reads.
    pub(crate) fn fail_standby_reads(&mut self) {
        for ((_, ticket), _) in core::mem::take(&mut self.standby_reads).waiting {
            let fault = Fault::new(
                FaultClass::Retry,
                format!("{} becomes active; try again", self.config.name),
            );
            self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
    }

    /// Answers a read. A standby applies only committed edits, so the answer needs no barrier.
    fn answer_standby_read(&mut self, now: Tick, caller: &Caller, ticket: u64, call: ClientCall) {
        let holder = OnceCell::new();
        let context = Context::new(now, 0, caller, call.client, call.call, &holder);
        let mut outcome = match self.begin_call(context, call.request, None) {
            Ok(response) => Ok(response),
            Err(Unanswered::Fault(fault)) => Err(fault),
            Err(Unanswered::Unfinished(unfinished)) => {
                let request = unfinished.request;
                let pending = PendingCall {
                    ticket,
                    caller: caller.clone(),
                    call: ClientCall { request, ..call },
                };
                return self.begin_walk(pending, unfinished.walker, 0);
            }
        };
        if let Ok(response) = &outcome
            && let Some(id) = unlocated_block(response)
            && !Planted::StaleStandbyReads.is_on()
        {
            // The DataNodes' reports may not have arrived here yet (HDFS-13924).
            outcome = Err(self.ask_active(format!("no good replica of {id} is known here")));
        }
        let txid = self.applied();
        let answer = outcome.map(|response| Reply { txid, response });
        self.barrier.send(ticket, Answer::Client(answer));
    }

    fn ask_active(&self, why: String) -> Fault {
        let message = format!(
            "{} is {}: {why}; ask the active NameNode",
            self.config.name, self.ha
        );
        Fault::new(FaultClass::Standby, message).with_hint(self.active_hint.clone())
    }
}

/// A block in the answer that its reader may need, and for which no good replica is known.
fn unlocated_block(response: &Response) -> Option<BlockId> {
    let mut blocks = response.located_files().flat_map(|file| {
        // Whatever the range, a reader asks the replicas of an open block for the file's length.
        let open = file.tail.iter().filter(|tail| tail.under_construction);
        file.blocks.iter().chain(open)
    });
    let block = blocks.find(|it| it.locations.is_empty() || it.corrupt || it.lacks_members)?;
    Some(block.block.id)
}
