//! Reads the log from several JournalNodes. No single node has to hold the entire log.
//!
//! A [`Reader`] makes a single pass. It requests a manifest from every node, and then fetches
//! successive runs of records from any node that has the next txid. Every run is verified and must
//! continue the previous run's digest chain, so a node with a divergent log or corrupt records is
//! detected and skipped. A pass ends either at the last readable edit or with an error that says
//! what is missing. It never stops early without an error.
//!
//! Finding the end of the committed log requires a majority. If the caller specifies the end
//! ([`Until::End`]), no majority is needed. In that case, the reader uses only finalized segments,
//! whose content never changes. This is sufficient because recovery has already finalized
//! everything up to the specified end on a majority of nodes.

use crate::{DigestFn, majority};
use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use hadal_proto::Fault;
use hadal_proto::qjournal::{
    Call, CommitMark, Edits, LogDigest, Manifest, READ_CAP, Request, Response, SegmentState,
};
use hadal_types::TxId;
use thiserror::Error;

/// How far a pass reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// Up to the highest edit known to be committed, which is what a standby may apply.
    Committed,
    /// Exactly up to the end chosen by recovery, which is what a new active NameNode applies.
    End(CommitMark),
    /// Up to the last edit held by any responding node. This is meant for tools, since uncommitted
    /// edits may still be discarded.
    Held,
}

/// An action for the reader's driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Call a JournalNode and pass the outcome to [`Reader::handle_reply`].
    Call {
        /// The JournalNode's index in the node list.
        jn: usize,
        /// The request to send.
        request: Request,
    },
    /// The next run of verified records. Each txid is delivered once, in order.
    Edits(Edits),
    /// The pass finished at this txid and digest.
    Done(CommitMark),
    /// The pass failed. Records that were already delivered remain valid.
    Failed(ReadError),
}

/// The reason a pass failed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ReadError {
    /// Too few nodes responded.
    #[error("no majority of JournalNodes responded: {}", .reasons.join("; "))]
    NoMajority {
        /// Each node's name and the reason it could not be used.
        reasons: Vec<String>,
    },
    /// No node could provide edits that are known to exist.
    #[error("edits {from} to {upto} are missing; tried {}", .asked.join("; "))]
    Missing {
        /// The first missing txid.
        from: TxId,
        /// The last txid requested.
        upto: TxId,
        /// Each node's name and the reason it could not provide the edits.
        asked: Vec<String>,
    },
    /// The log that was read differs from the expected one.
    #[error("the log up to txid {at} does not have the expected digest")]
    DigestDiffers {
        /// The txid at which the digests were compared.
        at: TxId,
    },
}

#[derive(Clone, Debug)]
enum NodeStatus {
    /// The manifest request is in flight.
    Pending,
    /// The node returned this manifest.
    Responded(Manifest),
    /// The node rejected the request or was unreachable.
    Unavailable(String),
}

/// One pass over the log.
#[derive(Clone, Debug)]
pub struct Reader {
    names: Vec<String>,
    namespace_id: u64,
    digest: DigestFn,
    until: Until,
    /// The txid and digest of the last edit read so far.
    at: CommitMark,
    /// Whether `at.digest` is known. Initially false if the caller does not have the digest at the
    /// starting txid.
    digest_known: bool,
    nodes: Vec<NodeStatus>,
    /// The node that is serving the read in flight, if any.
    reading: Option<usize>,
    /// For each node that failed to serve a run, the reason it is being skipped. Skipped nodes are
    /// retried only if no other node can serve the next run and the pass has made progress since
    /// they were skipped. An unresponsive node therefore costs one timeout rather than one per run.
    skipped: Vec<Option<String>>,
    progressed: bool,
    outputs: VecDeque<Output>,
    finished: bool,
}

impl Reader {
    /// Starts a pass that reads the edits following `after`, which is the caller's last txid (0 if
    /// it has none). `digest` is the running digest at that txid. If it is `None`, the first run's
    /// starting digest is trusted. `verify` checks the records.
    #[must_use]
    pub fn new(
        names: Vec<String>,
        namespace_id: u64,
        after: TxId,
        digest: Option<LogDigest>,
        until: Until,
        verify: DigestFn,
    ) -> Self {
        let count = names.len();
        let mut reader = Self {
            names,
            namespace_id,
            digest: verify,
            until,
            at: CommitMark {
                txid: after,
                digest: digest.unwrap_or_default(),
            },
            digest_known: digest.is_some() || after == TxId(0),
            nodes: vec![NodeStatus::Pending; count],
            reading: None,
            skipped: vec![None; count],
            progressed: false,
            outputs: VecDeque::new(),
            finished: false,
        };
        if let Until::End(end) = until
            && after >= end.txid
        {
            // There is nothing to read, so no node needs to respond.
            reader.end_reached();
            return reader;
        }
        for jn in 0..count {
            let call = Call::GetManifest {
                from: after.next(),
                in_progress: !matches!(until, Until::End(_)),
            };
            reader.call(jn, call);
        }
        reader
    }

    /// Handles the outcome of a call. Each node has at most one call in flight. Report an
    /// unreachable node or a timeout as a fault.
    pub fn handle_reply(&mut self, jn: usize, outcome: Result<Response, Fault>) {
        if self.finished {
            return;
        }
        if self.reading == Some(jn) {
            self.reading = None;
            match outcome {
                Ok(Response::Edits { edits }) => self.take(jn, edits),
                Ok(other) => self.skip(jn, other.name().to_string()),
                Err(fault) => self.skip(jn, fault.message),
            }
        } else if matches!(self.nodes[jn], NodeStatus::Pending) {
            self.nodes[jn] = match outcome {
                Ok(Response::Manifest { manifest }) => NodeStatus::Responded(manifest),
                Ok(other) => NodeStatus::Unavailable(other.name().to_string()),
                Err(fault) => NodeStatus::Unavailable(fault.message),
            };
        }
        self.advance();
    }

    /// Returns the next action for the driver, if any.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns the txid and digest of the last edit delivered.
    #[must_use]
    pub fn position(&self) -> CommitMark {
        self.at
    }

    fn call(&mut self, jn: usize, call: Call) {
        let request = Request {
            namespace_id: self.namespace_id,
            call,
        };
        self.outputs.push_back(Output::Call { jn, request });
    }

    fn finish(&mut self, output: Output) {
        self.finished = true;
        self.outputs.push_back(output);
    }

    fn manifests(&self) -> impl Iterator<Item = (usize, &Manifest)> {
        self.nodes
            .iter()
            .enumerate()
            .filter_map(|(jn, node)| match node {
                NodeStatus::Responded(manifest) => Some((jn, manifest)),
                _ => None,
            })
    }

    /// Returns the last txid that this pass should read, based on the manifests received so far.
    fn limit(&self) -> TxId {
        let known = match self.until {
            Until::End(end) => return end.txid,
            Until::Committed => self.manifests().map(|(_, m)| m.committed.txid).max(),
            Until::Held => self
                .manifests()
                .flat_map(|(_, manifest)| &manifest.segments)
                .map(|segment| segment.last)
                .max(),
        };
        known.unwrap_or_default()
    }

    fn advance(&mut self) {
        if self.finished || self.reading.is_some() {
            return;
        }
        let waiting = self
            .nodes
            .iter()
            .any(|node| matches!(node, NodeStatus::Pending));
        let quorum = match self.until {
            Until::End(_) => 0,
            Until::Committed | Until::Held => majority(self.nodes.len()),
        };
        if self.manifests().count() < quorum {
            let is_unavailable = |node: &NodeStatus| matches!(node, NodeStatus::Unavailable(_));
            if self
                .nodes
                .iter()
                .filter(|node| is_unavailable(node))
                .count()
                + quorum
                > self.nodes.len()
            {
                let reasons = self.reasons();
                self.finish(Output::Failed(ReadError::NoMajority { reasons }));
            }
            return;
        }
        let (next, limit) = (self.at.txid.next(), self.limit());
        if next > limit {
            self.end_reached();
            return;
        }
        let mut chosen = self.choose(next);
        if chosen.is_none() && core::mem::take(&mut self.progressed) {
            self.skipped.fill(None);
            chosen = self.choose(next);
        }
        match chosen {
            Some((jn, first)) => {
                self.reading = Some(jn);
                let call = match self.until {
                    Until::End(_) => Call::ReadSegment {
                        first,
                        from: next,
                        max_bytes: READ_CAP,
                    },
                    Until::Committed | Until::Held => Call::ReadEdits {
                        from: next,
                        max_bytes: READ_CAP,
                        durable: self.until == Until::Committed,
                    },
                };
                self.call(jn, call);
            }
            None if waiting => {}
            None => {
                let asked = self.reasons();
                self.finish(Output::Failed(ReadError::Missing {
                    from: next,
                    upto: limit,
                    asked,
                }));
            }
        }
    }

    fn end_reached(&mut self) {
        let output = match self.until {
            Until::End(end) if self.digest_known && end.digest != self.at.digest => {
                Output::Failed(ReadError::DigestDiffers { at: end.txid })
            }
            _ => Output::Done(self.at),
        };
        self.finish(output);
    }

    /// Chooses the node to read `next` from, and returns it with the first txid of its segment.
    /// Prefers finalized segments, then newer epochs, then longer segments.
    fn choose(&self, next: TxId) -> Option<(usize, TxId)> {
        let rank = |segment: &SegmentState| {
            let SegmentState {
                finalized,
                epoch,
                last,
                first,
                ..
            } = *segment;
            (finalized, epoch, last, first)
        };
        self.manifests()
            .filter(|(jn, _)| self.skipped[*jn].is_none())
            .filter_map(|(jn, manifest)| {
                let segments = manifest.segments.iter();
                let holding = segments
                    .filter(|segment| segment.first <= next && next <= segment.last)
                    .map(rank)
                    .max()?;
                Some((holding, jn))
            })
            .max_by_key(|(rank, jn)| (*rank, core::cmp::Reverse(*jn)))
            .map(|((.., first), jn)| (jn, first))
    }

    fn take(&mut self, jn: usize, edits: Edits) {
        let next = self.at.txid.next();
        if edits.count == 0 || edits.first != next {
            self.skip(
                jn,
                "it did not return the edits listed in its manifest".to_string(),
            );
            return;
        }
        if self.digest_known && edits.digest_before != self.at.digest {
            self.skip(jn, "it holds a different log".to_string());
            return;
        }
        let last = TxId(edits.first.0 + u64::from(edits.count) - 1);
        let found = (self.digest)(edits.digest_before, next, &edits.records);
        if found != Some((last, edits.digest_end)) {
            self.skip(jn, "its records failed verification".to_string());
            return;
        }
        if let Until::End(end) = self.until
            && (last > end.txid || (last == end.txid && edits.digest_end != end.digest))
        {
            // The recovered log ends exactly at `end`. A segment that extends past it, or that has
            // a different digest there, belongs to a different log.
            self.skip(jn, "it holds a different log".to_string());
            return;
        }
        self.at = CommitMark {
            txid: last,
            digest: edits.digest_end,
        };
        self.digest_known = true;
        self.progressed = true;
        self.outputs.push_back(Output::Edits(edits));
    }

    fn skip(&mut self, jn: usize, reason: String) {
        self.skipped[jn] = Some(reason);
    }

    fn reasons(&self) -> Vec<String> {
        let nodes = self.nodes.iter().zip(&self.skipped);
        self.names
            .iter()
            .zip(nodes)
            .map(|(name, (node, skipped))| {
                let reason = match (node, skipped) {
                    (NodeStatus::Unavailable(reason), _) | (_, Some(reason)) => reason.as_str(),
                    (NodeStatus::Pending, _) => "no response yet",
                    (NodeStatus::Responded(_), None) => "it does not have the edits",
                };
                alloc::format!("{name}: {reason}")
            })
            .collect()
    }
}
