//! State transitions for nodes and writers, and the invariants that must hold in every state.

use super::fingerprint::{Hasher128, hash_wire};
use super::{Caller, Fuse, NOW, State};
use crate::world::disk::DiskSegment;
use crate::world::{Wire, framing, name};
use bytes::Bytes;
use hadal_proto::qjournal::{CommitMark, LogDigest, Request, Response, SegmentState};
use hadal_proto::{Fault, FaultClass};
use hadal_qjournal::acceptor;
use hadal_qjournal::writer::{self, EditBatch, Event, StreamId};
use hadal_types::{Epoch, Principal, Role, TxId};
use std::collections::BTreeMap;
use std::hash::Hash;
use std::rc::Rc;

/// Returns the index of the node with this name.
fn peer(found: &str) -> u8 {
    (0..3)
        .find(|jn| name(usize::from(*jn)) == found)
        .expect("the name belongs to a peer")
}

impl State {
    /// Processes a node's outputs until there are none left or it loses power.
    pub(super) fn run_acceptor(&mut self, jn: u8) -> Result<(), String> {
        let index = usize::from(jn);
        loop {
            let node = Rc::make_mut(&mut self.nodes[index]);
            if node.fuse == Fuse::Blown {
                return Ok(());
            }
            let now = node.now;
            let Some(output) = node.acceptor.poll_output() else {
                return Ok(());
            };
            match output {
                acceptor::Output::Store { write, op } => {
                    if let Fuse::After { remaining, torn } = &mut node.fuse {
                        if *remaining == 0 {
                            if *torn {
                                node.disk.tear(op);
                            }
                            node.fuse = Fuse::Blown;
                            return Ok(());
                        }
                        *remaining -= 1;
                    }
                    node.disk.apply(op);
                    node.acceptor.handle_stored(write, Ok(()));
                }
                acceptor::Output::Reply { ticket, outcome } => match node.callers.remove(&ticket) {
                    Some(Caller::Writer(w, id)) => {
                        self.push(w, jn, false, Wire::Reply(id, outcome));
                    }
                    Some(Caller::Peer) => {
                        node.peer_replies.insert(ticket, outcome);
                    }
                    None => {}
                },
                acceptor::Output::Ack { stream, ack } => {
                    let w = (stream.0 >> 48) as u8;
                    let stream = StreamId(stream.0 & 0xffff_ffff_ffff);
                    if node.streams.contains(&(w, stream)) {
                        if ack.fault.is_some() {
                            node.streams.remove(&(w, stream));
                        }
                        self.push(w, jn, false, Wire::Ack(stream, ack));
                    }
                }
                acceptor::Output::Fetch {
                    fetch,
                    source,
                    segment,
                } => {
                    let outcome = self.copy(jn, peer(&source), &segment);
                    let node = Rc::make_mut(&mut self.nodes[index]);
                    let outcome = outcome.map(|copy| {
                        node.disk.fetched.insert(fetch, copy);
                    });
                    node.acceptor.handle_fetched(now, fetch, outcome);
                }
                acceptor::Output::QueryPeer {
                    query,
                    peer: name,
                    request,
                } => {
                    let outcome = self.call_peer(jn, peer(&name), request)?;
                    let node = Rc::make_mut(&mut self.nodes[index]);
                    node.acceptor.handle_peer_response(now, query, outcome);
                }
                acceptor::Output::Exchange {
                    peer: name,
                    request,
                } => {
                    let counts = match self.call_peer(jn, peer(&name), request)? {
                        Ok(Response::Counts { counts }) => Some(counts),
                        _ => None,
                    };
                    let node = Rc::make_mut(&mut self.nodes[index]);
                    node.acceptor.handle_counts(&name, counts);
                }
                acceptor::Output::Read { .. } => return Err("unexpected read".into()),
                acceptor::Output::Stop { reason } => return Err(reason),
            }
        }
    }

    fn partitioned(&self, a: u8, b: u8) -> bool {
        self.partition == Some((a.min(b), a.max(b)))
    }

    /// Makes a call between JournalNodes, which completes immediately unless they are partitioned.
    fn call_peer(
        &mut self,
        from: u8,
        to: u8,
        request: Request,
    ) -> Result<Result<Response, Fault>, String> {
        let unreachable = || Fault::new(FaultClass::Retry, "unreachable");
        let caller = Principal {
            role: Role::Journalnode,
            name: name(usize::from(from)),
        };
        let partitioned = self.partitioned(from, to);
        let node = Rc::make_mut(&mut self.nodes[usize::from(to)]);
        if partitioned || node.fuse == Fuse::Blown {
            return Ok(Err(unreachable()));
        }
        let ticket = node.acceptor.handle_call(node.now, &caller, request);
        node.callers.insert(ticket, Caller::Peer);
        self.run_acceptor(to)?;
        let node = Rc::make_mut(&mut self.nodes[usize::from(to)]);
        let outcome = node.peer_replies.remove(&ticket);
        Ok(outcome.unwrap_or_else(|| Err(unreachable())))
    }

    /// Copies a segment instantly from the source's durable state.
    fn copy(&self, to: u8, from: u8, segment: &SegmentState) -> Result<DiskSegment, Fault> {
        let segments = &self.nodes[usize::from(from)].disk.segments;
        let found = segments.get(&segment.first).filter(|found| {
            let same = found.bad.is_none() && found.last() == segment.last;
            same && found.digest_at(segment.last) == segment.digest_end
        });
        match found {
            Some(found) if !self.partitioned(to, from) => Ok(DiskSegment {
                finalized: false,
                epoch: segment.epoch,
                ..found.clone()
            }),
            _ => Err(Fault::new(
                FaultClass::Internal,
                "the segment changed or its source is unreachable",
            )),
        }
    }

    pub(super) fn pop(&mut self, w: u8, jn: u8, request: bool) -> Wire {
        let queue = self
            .wires
            .get_mut(&(w, jn, request))
            .expect("the wire should have messages in flight");
        let wire = queue.pop_front().expect("the queue is not empty");
        if queue.is_empty() {
            self.wires.remove(&(w, jn, request));
        }
        wire
    }

    pub(super) fn push(&mut self, w: u8, jn: u8, request: bool, wire: Wire) {
        self.wires
            .entry((w, jn, request))
            .or_default()
            .push_back(wire);
    }

    pub(super) fn break_connection(&mut self, w: u8, jn: u8) -> Result<(), String> {
        self.wires.remove(&(w, jn, true));
        self.wires.remove(&(w, jn, false));
        let node = Rc::make_mut(&mut self.nodes[usize::from(jn)]);
        let is_from_writer =
            |caller: &Caller| matches!(caller, Caller::Writer(writer, _) if *writer == w);
        node.callers.retain(|_, caller| !is_from_writer(caller));
        node.streams.retain(|(writer, _)| *writer != w);
        let writer = Rc::make_mut(&mut self.writers[usize::from(w)]);
        writer.handle_disconnected(NOW, usize::from(jn));
        writer.handle_connected(NOW, usize::from(jn));
        self.drain(w)
    }

    pub(super) fn append(&mut self, w: u8) -> Result<(), String> {
        let writer = Rc::make_mut(&mut self.writers[usize::from(w)]);
        let before = writer
            .appended()
            .expect("the writer should be in the writing phase");
        let first = before.txid.next();
        let records: Bytes = framing::frame(writer.epoch(), first, b"op");
        let (_, digest_end) = framing::digest_of(before.digest, first, &records);
        let batch = EditBatch {
            first,
            count: 1,
            records,
            digest_end,
        };
        writer
            .append(NOW, batch)
            .map_err(|error| error.to_string())?;
        self.drain(w)
    }

    pub(super) fn drain(&mut self, w: u8) -> Result<(), String> {
        loop {
            let writer = Rc::make_mut(&mut self.writers[usize::from(w)]);
            let Some(output) = writer.poll_output() else {
                return Ok(());
            };
            match output {
                writer::Output::Call { jn, id, request } => {
                    self.push(w, jn as u8, true, Wire::Call(id, request));
                }
                writer::Output::OpenStream { jn, stream, .. } => {
                    Rc::make_mut(&mut self.nodes[jn])
                        .streams
                        .insert((w, stream));
                }
                writer::Output::Batch {
                    jn,
                    stream,
                    head,
                    records,
                } => {
                    self.push(w, jn as u8, true, Wire::Frame(stream, 0, head, records));
                }
                writer::Output::CloseStream { jn, stream } => {
                    Rc::make_mut(&mut self.nodes[jn])
                        .streams
                        .remove(&(w, stream));
                }
                writer::Output::Event(Event::Recovered { end, epoch }) => {
                    self.recovered(end, epoch)?;
                    self.recoveries.insert(epoch, end);
                    Rc::make_mut(&mut self.writers[usize::from(w)])
                        .begin(NOW)
                        .map_err(|error| error.to_string())?;
                }
                writer::Output::Event(Event::Committed { mark }) => {
                    let epoch = self.writers[usize::from(w)].epoch();
                    self.check_not_discarded(mark, epoch)?;
                    self.note_decided_end(mark, epoch)?;
                }
                writer::Output::Event(_) => {}
            }
        }
    }

    /// Checks that an edit is not committed after a newer epoch's recovery has discarded it. This
    /// relies on acks arriving immediately.
    fn check_not_discarded(&self, mark: CommitMark, epoch: Epoch) -> Result<(), String> {
        for (by, end) in self.recoveries.range(epoch.next()..) {
            if mark.txid > end.txid || (mark.txid == end.txid && mark.digest != end.digest) {
                return Err(format!(
                    "{} was committed in epoch {epoch}, but epoch {by} recovered the log only to {}",
                    mark.txid, end.txid
                ));
            }
        }
        Ok(())
    }

    fn note_decided_end(&mut self, mark: CommitMark, epoch: Epoch) -> Result<(), String> {
        let entry = self.decided_ends.entry(mark.txid);
        let (digest, _) = *entry.or_insert((mark.digest, epoch));
        if digest == mark.digest {
            Ok(())
        } else {
            Err(format!(
                "two different logs were committed up to {}",
                mark.txid
            ))
        }
    }

    /// Checks that the recovered log contains everything committed in lower epochs. Edits from
    /// higher epochs are exempt, because an older claim can finish late by getting its last promise
    /// from a node that has not seen the newer claim. The older writer then recovers an outdated
    /// log, which is harmless because it cannot start a segment.
    fn recovered(&mut self, end: CommitMark, by: Epoch) -> Result<(), String> {
        for (txid, (digest, epoch)) in &self.decided_ends {
            if *epoch >= by {
                continue;
            }
            if *txid > end.txid {
                return Err(format!(
                    "{txid} was committed, but the log was recovered only to {}",
                    end.txid
                ));
            }
            let segments = self
                .nodes
                .iter()
                .flat_map(|node| node.disk.segments.values());
            let found = segments
                .filter(|s| s.first <= *txid && end.txid <= s.last())
                .filter(|s| s.digest_at(end.txid) == end.digest)
                .map(|s| s.digest_at(*txid))
                .next();
            let differs = *txid == end.txid && *digest != end.digest;
            if differs || found.is_some_and(|found| found != *digest) {
                return Err(format!(
                    "the recovered edit {txid} differs from the committed one"
                ));
            }
        }
        self.note_decided_end(end, by)
    }

    /// Checks the invariants that hold in every state: all nodes serve the same committed log, and
    /// no segment is finalized with two different ends.
    pub(super) fn check(&self) -> Result<(), String> {
        let decided_ends = self.decided_ends.iter();
        let mut ends: BTreeMap<TxId, LogDigest> =
            decided_ends.map(|(t, (d, _))| (*t, *d)).collect();
        let mut decided = BTreeMap::new();
        for node in &self.nodes {
            let mark = node.acceptor.committed();
            if let Some(other) = ends.insert(mark.txid, mark.digest)
                && other != mark.digest
            {
                return Err(format!("nodes serve different logs up to {}", mark.txid));
            }
            for segment in node.disk.segments.values().filter(|s| s.finalized) {
                let (last, digest) = (segment.last(), segment.digest_at(segment.last()));
                if *decided.entry(segment.first).or_insert(last) != last {
                    return Err(format!(
                        "segment {} is finalized with two different ends",
                        segment.first
                    ));
                }
                if let Some(other) = ends.insert(last, digest)
                    && other != digest
                {
                    return Err(format!("different logs are finalized at {last}"));
                }
            }
        }
        Ok(())
    }

    pub(super) fn fingerprint(&self) -> u128 {
        let mut hasher = Hasher128(0);
        for node in &self.nodes {
            node.acceptor.fingerprint(&mut hasher);
            node.disk.hash(&mut hasher);
            node.streams.hash(&mut hasher);
            node.starts.hash(&mut hasher);
        }
        for writer in &self.writers {
            writer.fingerprint(&mut hasher);
        }
        for (key, queue) in &self.wires {
            key.hash(&mut hasher);
            for wire in queue {
                hash_wire(wire, &mut hasher);
            }
        }
        self.decided_ends.hash(&mut hasher);
        self.recoveries.hash(&mut hasher);
        (self.partition, &self.image).hash(&mut hasher);
        self.budget.hash(&mut hasher);
        hasher.0
    }
}
