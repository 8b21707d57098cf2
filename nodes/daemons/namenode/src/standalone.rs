//! The journal's write path without a namespace or an election, for benchmarks.

use crate::config::JournalnodePeer;
use crate::journal::keeper::JournalKeeper;
use crate::journal::writer::SharedWriter;
use crate::setup::format::format_journalnode;
use bytes::Bytes;
use hadal_env::{Env, Notify};
use hadal_qjournal::writer::{Event, Writer, WriterConfig};
use hadal_types::{Epoch, NamespaceInfo, TxId};

/// Submits opaque records to a [`JournalKeeper`], as the namespace submits edits. Methods fail with
/// the reason if another writer claims the journal or the quorum is lost.
pub struct StandaloneJournal<E> {
    env: E,
    writer: SharedWriter,
    wake: Notify,
    next: TxId,
}

impl<E: Env> StandaloneJournal<E> {
    /// Formats empty JournalNodes, runs a keeper on this thread, and starts the first segment.
    pub async fn start(
        env: E,
        journalnodes: Vec<JournalnodePeer>,
        batches_in_flight: usize,
    ) -> Result<Self, String> {
        let info = NamespaceInfo::generate(None, env.wall_ms(), || env.random_u64());
        for peer in &journalnodes {
            let formatted = format_journalnode(&env, peer, &info, false).await;
            formatted.map_err(|reason| format!("cannot format {}: {reason}", peer.name))?;
        }
        let names = journalnodes.iter().map(|peer| peer.name.clone()).collect();
        let writer = Writer::new(WriterConfig::new(names), info, env.random_u64());
        let wake = Notify::new();
        let writer = SharedWriter::new(writer, batches_in_flight, wake.clone());
        let keeper = JournalKeeper {
            journal: writer.clone(),
            controller: None,
            journalnodes,
        };
        env.spawn("standalone journal", keeper.run(env.clone()));
        writer.start_claim(env.now(), Epoch(0));
        let journal = Self {
            env,
            writer,
            wake,
            next: TxId(1),
        };
        journal
            .wait(|event| matches!(event, Some(Event::Recovered { .. })).then_some(()))
            .await?;
        let begun = journal.writer.update(|it| it.begin(journal.env.now()));
        begun.map_err(|error| error.to_string())?;
        Ok(journal)
    }

    /// Submits records without waiting, and returns the txid of the first.
    pub fn append(&mut self, records: Vec<Bytes>) -> TxId {
        let first = self.next;
        self.next.0 += records.len() as u64;
        self.writer.append(first, records);
        first
    }

    /// Waits until more records are durable on a majority, and returns the txid of the last.
    pub async fn committed(&self) -> Result<TxId, String> {
        self.wait(|_| self.writer.take_committed(true)).await
    }

    /// Returns the number of batches committed so far.
    pub fn batches(&self) -> u64 {
        self.writer.syncs().count
    }

    /// Starts a new segment and lets the JournalNodes delete all older ones.
    pub async fn roll_and_purge(&self) -> Result<(), String> {
        let rolled = self.writer.roll(self.env.now());
        rolled.map_err(|error| error.to_string())?;
        let started = Some(Event::SegmentStarted { first: self.next });
        self.wait(|event| (event == started).then_some(())).await?;
        let purged = self.writer.update(|writer| writer.purge(self.next));
        purged.map_err(|error| error.to_string())
    }

    /// Calls `check` with each event, and with `None` before each sleep, until it returns a value.
    async fn wait<T>(&self, check: impl Fn(Option<Event>) -> Option<T>) -> Result<T, String> {
        loop {
            let mark = self.wake.mark();
            let event = self.writer.next_event();
            let is_idle = match &event {
                Some(Event::ClaimFailed { error }) => return Err(error.to_string()),
                Some(Event::Fenced { by }) => return Err(format!("fenced by epoch {by}")),
                Some(Event::QuorumFailed { reasons }) => {
                    return Err(format!("lost the JournalNode quorum: {reasons:?}"));
                }
                other => other.is_none(),
            };
            if let Some(found) = check(event) {
                return Ok(found);
            }
            if is_idle {
                self.wake.changed(mark).await;
            }
        }
    }
}
