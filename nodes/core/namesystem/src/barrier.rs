//! The commit barrier, which holds back each response until every edit that the call could have
//! observed is committed.
//!
//! When the NameNode runs multiple shards, client responses pass through the barrier immediately
//! and are held by the driver instead (`nodes/daemons/namenode/src/calls/outbox.rs`).

use crate::output::{Answer, Output};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_proto::codec::put_versioned;
use hadal_proto::edit::Edit;
use hadal_types::{FormatVersion, TxId};

/// A closed batch of encoded edits.
struct Batch {
    first: TxId,
    buffer: Bytes,
    /// Each edit's end offset in `buffer`.
    ends: Vec<usize>,
}

impl Batch {
    fn last(&self) -> TxId {
        TxId(self.first.0 + self.ends.len() as u64 - 1)
    }

    fn record(&self, txid: TxId) -> Bytes {
        let index = (txid.0 - self.first.0) as usize;
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        self.buffer.slice(start..self.ends[index])
    }

    fn output_from(&self, first: TxId) -> Output {
        let txids = (first.0..=self.last().0).map(TxId);
        let records = txids.map(|txid| self.record(txid)).collect();
        Output::Edits { first, records }
    }
}

/// Edits on their way to the journal, and the responses that are waiting for them.
#[derive(Default)]
pub(crate) struct Barrier {
    committed: TxId,
    /// Segment rolls that the driver has not collected yet. A roll closes the open batch, which is
    /// queued here just ahead of the roll. This queue is drained before the current open batch.
    journal: VecDeque<Output>,
    /// The open batch's first txid. `buffer` holds its encoded edits, and `ends` holds each edit's
    /// end offset.
    first: TxId,
    buffer: Vec<u8>,
    ends: Vec<usize>,
    /// The closed batches that are not fully committed. They outlive the active role.
    batches: VecDeque<Batch>,
    /// The sum of the sizes in `batches`.
    batch_bytes: usize,
    /// Responses that are waiting for a commit. Each entry holds the last txid that the call could
    /// have observed, the call's ticket, and the response. They are sorted by txid.
    awaiting_commit: VecDeque<(TxId, u64, Answer)>,
    /// Where in `awaiting_commit` the latest response was put.
    newest: usize,
    /// Whether the driver holds client responses until their edits commit. If so, they are not
    /// queued here.
    pub(crate) driver_holds: bool,
    /// The number of responses that the driver is holding, grouped by the txid they are waiting
    /// for. Covers only txids that are not yet known to be committed.
    held: VecDeque<(TxId, usize)>,
    /// The sum of the counts in `held`.
    held_count: usize,
    /// Responses and events that are ready for the driver to collect.
    ready: VecDeque<Output>,
}

impl Barrier {
    /// The last edit known to be on a majority of JournalNodes.
    pub(crate) fn committed(&self) -> TxId {
        self.committed
    }

    /// Returns the number of responses waiting for edits to commit, both here and in the driver.
    pub(crate) fn awaiting_commit(&self) -> usize {
        self.awaiting_commit.len() + self.held_count
    }

    /// Returns the size of the batches that are not fully committed, including the open one.
    pub(crate) fn uncommitted_bytes(&self) -> usize {
        self.batch_bytes + self.buffer.len()
    }

    /// Returns whether any responses are waiting here.
    pub(crate) fn has_waiting_responses(&self) -> bool {
        !self.awaiting_commit.is_empty()
    }

    /// Adds an applied edit to the open batch, encoded in the namespace's format version.
    pub(crate) fn push_edit(&mut self, txid: TxId, edit: &Edit, version: FormatVersion) {
        if self.ends.is_empty() {
            self.first = txid;
        }
        debug_assert_eq!(self.first.0 + self.ends.len() as u64, txid.0);
        put_versioned(&mut self.buffer, edit, version);
        self.ends.push(self.buffer.len());
    }

    fn take_batch(&mut self) -> Option<Output> {
        if self.ends.is_empty() {
            return None;
        }
        self.batch_bytes += self.buffer.len();
        // The batch takes ownership of the buffers. The new ones start with room for a few edits.
        let batch = Batch {
            first: self.first,
            buffer: core::mem::replace(&mut self.buffer, Vec::with_capacity(1024)).into(),
            ends: core::mem::replace(&mut self.ends, Vec::with_capacity(16)),
        };
        let output = batch.output_from(batch.first);
        self.batches.push_back(batch);
        Some(output)
    }

    /// Returns the first edit that is not known to be committed, if its batch is closed.
    pub(crate) fn first_uncommitted(&self) -> Option<Bytes> {
        Some(self.batches.front()?.record(self.committed.next()))
    }

    /// Queues the uncommitted edits of an earlier term for the journal again.
    pub(crate) fn resubmit(&mut self) {
        debug_assert!(self.journal.is_empty() && self.ends.is_empty());
        for batch in &self.batches {
            let first = batch.first.max(self.committed.next());
            self.journal.push_back(batch.output_from(first));
        }
    }

    /// Ends the journal segment after the edits added so far.
    pub(crate) fn roll(&mut self, next: TxId) {
        if let Some(batch) = self.take_batch() {
            self.journal.push_back(batch);
        }
        self.journal.push_back(Output::RollSegment { next });
    }

    /// Sends a response once all edits up to `observed_txid` are committed. That is the last txid
    /// that the call could have observed.
    pub(crate) fn answer(&mut self, observed_txid: TxId, ticket: u64, answer: Answer) {
        if observed_txid <= self.committed {
            self.send(ticket, answer);
        } else if self.driver_holds && matches!(answer, Answer::Client(_)) {
            self.held_count += 1;
            match self.held.binary_search_by_key(&observed_txid, |it| it.0) {
                Ok(at) => self.held[at].1 += 1,
                Err(at) => self.held.insert(at, (observed_txid, 1)),
            }
            self.ready.push_back(Output::Reply {
                ticket,
                answer,
                after: observed_txid,
            });
        } else {
            let queue = &mut self.awaiting_commit;
            self.newest = queue.partition_point(|it| it.0 <= observed_txid);
            queue.insert(self.newest, (observed_txid, ticket, answer));
        }
    }

    /// Sends a response immediately. Use this only for responses that reveal no uncommitted state.
    pub(crate) fn send(&mut self, ticket: u64, answer: Answer) {
        self.ready.push_back(Output::Reply {
            ticket,
            answer,
            after: TxId(0),
        });
    }

    /// Returns the latest response, if it has this ticket, and the edit that it waits for.
    pub(crate) fn latest(&self, ticket: u64) -> Option<(&Answer, TxId)> {
        match (self.ready.back(), self.awaiting_commit.get(self.newest)) {
            (
                Some(Output::Reply {
                    ticket: last,
                    answer,
                    after,
                }),
                _,
            ) if *last == ticket => Some((answer, *after)),
            (_, Some((after, last, answer))) if *last == ticket => Some((answer, *after)),
            _ => None,
        }
    }

    /// Queues an output that does not wait for a commit.
    pub(crate) fn emit(&mut self, output: Output) {
        self.ready.push_back(output);
    }

    /// Records that all edits up to `txid` are committed and releases the responses that were
    /// waiting for them.
    pub(crate) fn commit(&mut self, txid: TxId) {
        self.committed = self.committed.max(txid);
        while let Some(batch) = self.batches.front()
            && batch.last() <= self.committed
        {
            self.batch_bytes -= batch.buffer.len();
            self.batches.pop_front();
        }
        while let Some((observed_txid, ..)) = self.awaiting_commit.front()
            && *observed_txid <= self.committed
        {
            let (_, ticket, answer) = self.awaiting_commit.pop_front().expect("checked above");
            self.send(ticket, answer);
        }
        while let Some((observed_txid, count)) = self.held.front()
            && *observed_txid <= self.committed
        {
            self.held_count -= count;
            self.held.pop_front();
        }
    }

    /// Stops tracking the responses that the driver is holding, and returns how many there were.
    pub(crate) fn forget_held(&mut self) -> usize {
        self.held.clear();
        core::mem::take(&mut self.held_count)
    }

    /// Stops passing edits to the driver, and returns the waiting responses so that the caller can
    /// fail them.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = (u64, Answer)> + use<> {
        self.journal.clear();
        self.take_batch();
        core::mem::take(&mut self.awaiting_commit)
            .into_iter()
            .map(|(_, ticket, answer)| (ticket, answer))
    }

    /// Returns the next output for the driver. Edits come first, so that replies cannot overtake
    /// them.
    pub(crate) fn poll(&mut self) -> Option<Output> {
        self.journal
            .pop_front()
            .or_else(|| self.take_batch())
            .or_else(|| self.ready.pop_front())
    }
}
