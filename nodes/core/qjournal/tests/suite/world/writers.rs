//! Helpers that drive the simulated writers and readers.

use super::{Wire, World, framing, info, namenode};
use bytes::Bytes;
use hadal_proto::qjournal::{CommitMark, LogDigest};
use hadal_qjournal::reader::{self, ReadError, Reader, Until};
use hadal_qjournal::writer::{self, ClaimError, EditBatch, Event, Writer, WriterConfig};
use hadal_types::{NamespaceInfo, TxId};
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

impl World {
    pub fn writer(&mut self) -> usize {
        let mut config = WriterConfig::new(self.names());
        config.catch_up = self.catch_up;
        self.writer_with(config)
    }

    pub fn writer_with(&mut self, config: WriterConfig) -> usize {
        self.writer_of(info(), config)
    }

    /// Adds a writer for a NameNode with the given namespace identity.
    pub fn writer_of(&mut self, info: NamespaceInfo, config: WriterConfig) -> usize {
        self.seed += 1;
        let mut writer = Writer::new(config, info, self.seed);
        for jn in 0..self.nodes.len() {
            if self.nodes[jn].up && self.nodes[jn].acceptor.is_some() {
                writer.handle_connected(self.now, jn);
            }
        }
        self.writers.push(writer);
        self.events.push(VecDeque::new());
        self.sent.push(BTreeMap::new());
        self.writers.len() - 1
    }

    pub fn drain_writer(&mut self, w: usize) {
        while let Some(output) = self.writers[w].poll_output() {
            match output {
                writer::Output::Call { jn, id, request } => {
                    self.post(w, jn, Wire::Call(id, request))
                }
                writer::Output::OpenStream { jn, stream, .. } => {
                    self.nodes[jn].streams.insert((w, stream));
                }
                writer::Output::Batch {
                    jn,
                    stream,
                    head,
                    records,
                } => {
                    let next = self.sequences.entry((w, stream)).or_default();
                    let sequence = *next;
                    *next += 1;
                    self.post(w, jn, Wire::Frame(stream, sequence, head, records));
                }
                writer::Output::CloseStream { jn, stream } => {
                    self.nodes[jn].streams.remove(&(w, stream));
                }
                writer::Output::Event(event) => {
                    if let Event::Committed { mark } = &event {
                        let sent = self.sent[w].range(..=mark.txid);
                        let sent: Vec<_> = sent.map(|(t, r)| (*t, r.clone())).collect();
                        for (txid, record) in sent {
                            self.ack(txid, record);
                        }
                    }
                    self.events[w].push_back(event);
                }
            }
        }
    }

    fn ack(&mut self, txid: TxId, record: Bytes) {
        let old = self.acked.insert(txid, record.clone());
        assert!(
            old.is_none_or(|old| old == record),
            "two different edits were acknowledged for txid {txid}"
        );
    }

    /// Claims an epoch and recovers the log.
    pub fn claim(&mut self, w: usize) -> Result<CommitMark, ClaimError> {
        self.events[w].clear();
        self.writers[w].start_claim(self.now);
        self.drain_writer(w);
        let mut outcome = None;
        self.run(|world| {
            while let Some(event) = world.events[w].pop_front() {
                match event {
                    Event::Recovered { end, .. } => outcome = Some(Ok(end)),
                    Event::ClaimFailed { error } => outcome = Some(Err(error)),
                    _ => {}
                }
            }
            outcome.is_some()
        });
        outcome.unwrap_or_else(|| {
            Err(ClaimError::TimedOut {
                reasons: Vec::new(),
            })
        })
    }

    /// Claims an epoch and checks that no acknowledged edit was lost.
    pub fn recover(&mut self, w: usize) -> Result<CommitMark, ClaimError> {
        let end = self.claim(w)?;
        self.check_recovered(end);
        Ok(end)
    }

    /// Asserts that the recovered log contains every acknowledged edit and every edit kept by an
    /// earlier recovery.
    pub fn check_recovered(&mut self, end: CommitMark) {
        let log = match self.read(TxId(0), Until::End(end)) {
            Ok((log, _)) => log,
            Err(error) => panic!("recovered log up to {} is unreadable: {error}", end.txid),
        };
        for (txid, record) in self.acked.clone() {
            let found = log.get(txid.0 as usize - 1);
            assert_eq!(found, Some(&record), "acknowledged edit {txid} was lost");
        }
        assert!(
            log.starts_with(&self.decided),
            "the decision of an earlier recovery was undone"
        );
        self.decided = log;
    }

    /// Runs a claim until the named call is in flight, then kills the writer.
    pub fn recover_up_to(&mut self, w: usize, call: &str) {
        self.writers[w].start_claim(self.now);
        self.drain_writer(w);
        self.run(|world| {
            world.wire.iter().any(|message| match &message.wire {
                Wire::Call(_, request) => message.writer == w && request.call.name() == call,
                _ => false,
            })
        });
        self.kill_writer(w);
    }

    /// Starts the first segment. Returns true if a majority started it.
    pub fn begin(&mut self, w: usize) -> bool {
        self.events[w].clear();
        self.writers[w]
            .begin(self.now)
            .expect("the writer should have recovered the log");
        self.drain_writer(w);
        self.wait(w, |event| matches!(event, Event::SegmentStarted { .. }))
    }

    /// Waits for a matching event. Returns false if the writer stops first or gets stuck.
    pub fn wait(&mut self, w: usize, wanted: impl Fn(&Event) -> bool) -> bool {
        let mut found = false;
        self.run(|world| {
            while let Some(event) = world.events[w].pop_front() {
                if wanted(&event) {
                    found = true;
                    return true;
                }
                if matches!(
                    event,
                    Event::Fenced { .. } | Event::QuorumFailed { .. } | Event::QuorumSlow { .. }
                ) {
                    world.log.push(format!("{event:?}"));
                    return true;
                }
            }
            false
        });
        found
    }

    /// Builds a batch of the writer's next `count` records.
    pub fn batch(&mut self, w: usize, count: u64) -> EditBatch {
        let before = self.writers[w]
            .appended()
            .expect("the writer should be in the writing phase");
        let epoch = self.writers[w].epoch();
        let first = before.txid.next();
        let mut all = Vec::new();
        for txid in first.0..first.0 + count {
            let record = framing::frame(epoch, TxId(txid), format!("w{w} t{txid}").as_bytes());
            self.sent[w].insert(TxId(txid), record.clone());
            all.extend_from_slice(&record);
        }
        let records = Bytes::from(all);
        let (_, digest_end) = framing::digest_of(before.digest, first, &records);
        EditBatch {
            first,
            count: count as u32,
            records,
            digest_end,
        }
    }

    /// Appends records without waiting for them to commit.
    pub fn append(&mut self, w: usize, count: u64) -> bool {
        if !self.writers[w].is_writing() {
            return false;
        }
        let batch = self.batch(w, count);
        let accepted = self.writers[w].append(self.now, batch).is_ok();
        self.drain_writer(w);
        accepted
    }

    /// Appends records and waits. Returns true if they were committed.
    pub fn write(&mut self, w: usize, count: u64) -> bool {
        self.events[w].clear();
        if !self.append(w, count) {
            return false;
        }
        let Some(end) = self.writers[w].appended() else {
            return false;
        };
        self.wait(
            w,
            |event| matches!(event, Event::Committed { mark } if mark.txid >= end.txid),
        )
    }

    /// Finalizes the current segment and starts the next one. Returns true if a majority did so.
    pub fn roll(&mut self, w: usize) -> bool {
        self.events[w].clear();
        if self.writers[w].roll(self.now).is_err() {
            return false;
        }
        self.drain_writer(w);
        self.wait(w, |event| matches!(event, Event::SegmentStarted { .. }))
    }

    /// Kills the writer without notifying the JournalNodes.
    pub fn kill_writer(&mut self, w: usize) {
        self.wire.retain(|message| message.writer != w);
        self.writers[w].resign();
        while self.writers[w].poll_output().is_some() {}
        for node in &mut self.nodes {
            node.streams.retain(|(writer, _)| *writer != w);
        }
        self.events[w].clear();
    }

    /// Delivers `count` edits to the nodes that are up, and kills the writer.
    pub fn append_and_die(&mut self, w: usize, count: u64) {
        self.append(w, count);
        self.quiesce();
        self.kill_writer(w);
    }

    /// Delivers `txids` to each node only up to its entry in `lengths`, and kills the writer.
    pub fn write_unevenly(&mut self, w: usize, txids: RangeInclusive<u64>, lengths: [u64; 3]) {
        for txid in txids {
            for (jn, length) in lengths.into_iter().enumerate() {
                self.set_up(jn, length >= txid);
            }
            self.append(w, 1);
            self.quiesce();
        }
        self.kill_writer(w);
        self.only(&[0, 1, 2]);
    }

    pub fn purge(&mut self, w: usize, below: TxId) {
        self.writers[w].purge(below).unwrap();
        self.drain_writer(w);
        self.quiesce();
    }

    /// Adds a writer that has claimed an epoch and started a segment.
    pub fn active(&mut self) -> usize {
        let w = self.writer();
        self.recover(w).expect("the claim should succeed");
        assert!(self.begin(w));
        w
    }

    /// Reads the log.
    pub fn read(
        &mut self,
        after: TxId,
        until: Until,
    ) -> Result<(Vec<Bytes>, CommitMark), ReadError> {
        let digest = (after == TxId(0)).then(LogDigest::default);
        let namespace_id = info().namespace_id;
        let verify = framing::digest;
        let mut log_reader = Reader::new(self.names(), namespace_id, after, digest, until, verify);
        let mut records = Vec::new();
        loop {
            match log_reader
                .poll_output()
                .expect("a read pass always ends with Done or Failed")
            {
                reader::Output::Call { jn, request } => {
                    let outcome = self.call_as(jn, &namenode(), request);
                    log_reader.handle_reply(jn, outcome);
                }
                reader::Output::Edits(edits) => records.extend(framing::split(&edits.records)),
                reader::Output::Done(end) => return Ok((records, end)),
                reader::Output::Failed(error) => return Err(error),
            }
        }
    }
}
