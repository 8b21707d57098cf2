//! The commit barrier: no client gets an answer before all edits that it could have seen are committed.
//!
//! With several shards, answers to clients leave here at once, and wait in the driver (`nodes/daemons/namenode/src/calls/outbox.rs`).

use crate::output::{Answer, Output};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_proto::codec::put_kept;
use hadal_proto::edit::Edit;
use hadal_types::{FormatVersion, TxId};

/// Edits on their way to the journal, and the answers that wait for them.
#[derive(Default)]
pub(crate) struct Barrier {
    committed: TxId,
    /// Batches that a segment roll closed early, and the rolls themselves. They leave before the open batch.
    journal: VecDeque<Output>,
    /// The open batch: its first txid, its encoded edits, and where each of them ends.
    first: TxId,
    buffer: Vec<u8>,
    ends: Vec<usize>,
    /// Waiting answers: the last edit that each could have seen, ticket, answer. The txids never decrease.
    awaiting_commit: VecDeque<(TxId, u64, Answer)>,
    /// Answers to clients do not wait here: the driver holds them back.
    pub(crate) driver_holds: bool,
    /// How many answers the driver holds back for each edit that is not known here to be committed.
    held: VecDeque<(TxId, usize)>,
    /// The sum of these counts.
    held_count: usize,
    /// Answers and events that wait for nothing but the driver.
    ready: VecDeque<Output>,
}

impl Barrier {
    /// The last edit known to be on a majority of JournalNodes.
    pub(crate) fn committed(&self) -> TxId {
        self.committed
    }

    /// How many answers wait for edits, here and at the driver.
    pub(crate) fn awaiting_commit(&self) -> usize {
        self.awaiting_commit.len() + self.held_count
    }

    /// Whether answers wait here.
    pub(crate) fn holds_answers(&self) -> bool {
        !self.awaiting_commit.is_empty()
    }

    /// Adds an applied edit to the open batch, in the namespace's version.
    pub(crate) fn push_edit(&mut self, txid: TxId, edit: &Edit, version: FormatVersion) {
        if self.ends.is_empty() {
            self.first = txid;
        }
        debug_assert_eq!(self.first.0 + self.ends.len() as u64, txid.0);
        put_kept(&mut self.buffer, edit, version);
        self.ends.push(self.buffer.len());
    }

    fn take_batch(&mut self) -> Option<Output> {
        if self.ends.is_empty() {
            return None;
        }
        // The batch takes its buffer along. The new one begins with room for a few edits.
        let buffer = core::mem::replace(&mut self.buffer, Vec::with_capacity(1024));
        let buffer = Bytes::from(buffer);
        let mut start = 0;
        let records = self
            .ends
            .drain(..)
            .map(|end| {
                let record = buffer.slice(start..end);
                start = end;
                record
            })
            .collect();
        Some(Output::Edits {
            first: self.first,
            records,
        })
    }

    /// Ends the journal segment after the edits made so far.
    pub(crate) fn roll(&mut self, next: TxId) {
        if let Some(batch) = self.take_batch() {
            self.journal.push_back(batch);
        }
        self.journal.push_back(Output::RollSegment { next });
    }

    /// Answers a call that could have seen edits up to `seen`: now, or when they are committed.
    pub(crate) fn answer(&mut self, seen: TxId, ticket: u64, answer: Answer) {
        if seen <= self.committed {
            self.send(ticket, answer);
        } else if self.driver_holds && matches!(answer, Answer::Client(_)) {
            self.held_count += 1;
            match self.held.back_mut().filter(|(last, _)| *last == seen) {
                Some((_, count)) => *count += 1,
                None => self.held.push_back((seen, 1)),
            }
            self.ready.push_back(Output::Reply {
                ticket,
                answer,
                after: seen,
            });
        } else {
            debug_assert!(
                self.awaiting_commit
                    .back()
                    .is_none_or(|(last, ..)| *last <= seen)
            );
            self.awaiting_commit.push_back((seen, ticket, answer));
        }
    }

    /// Answers at once. Only for answers that show nothing uncommitted.
    pub(crate) fn send(&mut self, ticket: u64, answer: Answer) {
        self.ready.push_back(Output::Reply {
            ticket,
            answer,
            after: TxId(0),
        });
    }

    /// Queues an output that does not wait for a commit.
    pub(crate) fn emit(&mut self, output: Output) {
        self.ready.push_back(output);
    }

    /// Everything up to `txid` is committed: releases the answers that waited for it.
    pub(crate) fn commit(&mut self, txid: TxId) {
        self.committed = self.committed.max(txid);
        while let Some((seen, ..)) = self.awaiting_commit.front()
            && *seen <= self.committed
        {
            let (_, ticket, answer) = self.awaiting_commit.pop_front().expect("looked at above");
            self.send(ticket, answer);
        }
        while let Some((seen, count)) = self.held.front()
            && *seen <= self.committed
        {
            self.held_count -= count;
            self.held.pop_front();
        }
    }

    /// Forgets the answers that the driver holds back, and returns how many they were.
    pub(crate) fn forget_held(&mut self) -> usize {
        self.held.clear();
        core::mem::take(&mut self.held_count)
    }

    /// Drops the edits that were not handed out, and returns the waiting answers so that the caller can fail them.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = (u64, Answer)> + use<> {
        self.journal.clear();
        self.buffer.clear();
        self.ends.clear();
        core::mem::take(&mut self.awaiting_commit)
            .into_iter()
            .map(|(_, ticket, answer)| (ticket, answer))
    }

    /// The next output for the driver. Edits come first, so that replies cannot overtake them.
    pub(crate) fn poll(&mut self) -> Option<Output> {
        self.journal
            .pop_front()
            .or_else(|| self.take_batch())
            .or_else(|| self.ready.pop_front())
    }
}
