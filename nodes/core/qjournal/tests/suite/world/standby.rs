//! A simulated standby that tails the log and records what it reads.

use super::{Caller, World, framing, info, namenode};
use bytes::Bytes;
use hadal_proto::qjournal::{CommitMark, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_qjournal::tail::{Output, Tail, TailCallId, TailConfig};
use hadal_types::TxId;
use std::collections::VecDeque;

pub struct Standby {
    pub tail: Tail,
    /// All records read so far, starting at the first txid.
    pub read: Vec<Bytes>,
    /// The number of times the tail reported missing edits.
    pub missing: usize,
    /// The JournalNodes that the standby called, in order.
    pub called_nodes: Vec<usize>,
    pub(super) replies: VecDeque<(TailCallId, Result<Response, Fault>)>,
}

impl World {
    /// Adds a standby that has not applied any edits yet.
    pub fn add_standby(&mut self) {
        let config = TailConfig::new(self.names(), info().namespace_id, framing::digest);
        self.standby = Some(Standby {
            tail: Tail::new(config, CommitMark::default()),
            read: Vec::new(),
            missing: 0,
            called_nodes: Vec::new(),
            replies: VecDeque::new(),
        });
    }

    /// Processes the standby's replies and outputs until it is idle.
    pub(super) fn pump_standby(&mut self) {
        loop {
            let now = self.now;
            let Some(standby) = &mut self.standby else {
                return;
            };
            if let Some((id, outcome)) = standby.replies.pop_front() {
                standby.tail.handle_reply(now, id, outcome);
                continue;
            }
            match standby.tail.poll_output() {
                None => return,
                Some(Output::Call { jn, id, request }) => {
                    standby.called_nodes.push(jn);
                    let node = &mut self.nodes[jn];
                    match node.acceptor.as_mut().filter(|_| node.up) {
                        Some(acceptor) => {
                            let ticket = acceptor.handle_call(now, &namenode(), request);
                            node.callers.insert(ticket, Caller::Tail(id));
                            self.run_acceptor(jn);
                        }
                        None => {
                            let fault = Fault::new(FaultClass::Retry, "not connected");
                            standby.tail.handle_reply(now, id, Err(fault));
                        }
                    }
                }
                Some(Output::Edits(edits)) => {
                    assert_eq!(
                        edits.first.0,
                        standby.read.len() as u64 + 1,
                        "edits must arrive in order"
                    );
                    standby.read.extend(framing::split(&edits.records));
                    // A standby must only apply committed edits.
                    let last = TxId(standby.read.len() as u64);
                    let read = standby.read.clone();
                    self.check_committed(last, &read);
                }
                Some(Output::Missing { .. }) => standby.missing += 1,
            }
        }
    }

    /// Asserts that each record is stored on a majority, was acknowledged to a writer, or was kept
    /// by a recovery.
    fn check_committed(&self, last: TxId, read: &[Bytes]) {
        for (index, record) in read.iter().enumerate() {
            let txid = TxId(index as u64 + 1);
            let holders = self.nodes.iter().filter(|node| {
                let mut segments = node.disk.segments.values();
                segments.any(|segment| {
                    segment.first <= txid
                        && txid <= segment.last()
                        && segment.slice(txid, txid) == record[..]
                })
            });
            let known = self.acked.get(&txid) == Some(record)
                || self.decided.get(index) == Some(record)
                || holders.count() > self.nodes.len() / 2;
            assert!(known, "a standby read uncommitted edit {txid} of {last}");
        }
    }

    /// Runs until the standby has read up to `last`. Returns false if it never gets that far.
    pub fn run_until_standby_reaches(&mut self, last: u64) -> bool {
        self.run(|world| {
            let standby = world
                .standby
                .as_ref()
                .expect("the world should have a standby");
            standby.read.len() as u64 >= last
        })
    }
}
