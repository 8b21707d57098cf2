//! Digest reports, a cheap substitute for full reports. A DataNode sends the root of its digest
//! tree for a storage. If the root differs from the NameNode's own digest, the NameNode requests
//! the inner nodes, then their leaves, and finally the replicas in the leaves that differ. Those
//! replicas are merged in the same way as a full report, so the outcome is the same.
//!
//! Each round blocks other calls, so a large storage is asked for a few nodes or leaves at a time.
//! If comparing its inner nodes takes several rounds, the NameNode keeps their digests, and gets its
//! next turn by requesting the leaves of no node.

use super::session::{DigestSession, Summary};
use super::{Reports, apply_open_replicas, check_storage, retry_fault, sequence_fault};
use crate::editor::Editor;
use crate::map::{ALL_KEYS, Comparison, MergeTally, Reported, entries_below};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::format;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_proto::datanode::{
    DigestReport, DigestRequest, DigestRound, REPORT_PART_MAX, ReportEntries, Response,
};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{
    DIGEST_FAN_OUT, DIGEST_LEAVES, Digest, Planted, TxId, digest_leaf, digest_leaf_keys, unmix,
};

/// Maximum number of leaves to request. Beyond this, a full report is cheaper.
const LEAVES_MAX: usize = DIGEST_LEAVES / 2;
/// The approximate number of replicas per round after startup, when each may be an excess replica
/// or an orphan.
const ROUND_REPLICAS: usize = 2_048;
/// The same limit during startup, when nearly every replica takes the fast path.
const STARTUP_ROUND_REPLICAS: usize = REPORT_PART_MAX;
/// About this many replicas can take the fast path in the time that one excess replica takes.
const SLOW_COST: usize = 12;
/// A storage with up to this many remembered locations is confirmed by its root.
const ROOT_REPLICAS: usize = 8_192;
/// During startup, so is one that takes no longer than this many replicas on the fast path.
const STARTUP_ROOT_COST: usize = 1 << 18;

impl Reports {
    /// Handles one round of a digest report. The root is compared only if it reflects exactly the
    /// incremental reports that this NameNode has applied. If it does not, or if a round is
    /// missing, the DataNode gets an error and starts over.
    pub(crate) fn digest_report(
        &mut self,
        editor: &mut Editor<'_>,
        from: &str,
        report: &DigestReport,
        committed: TxId,
    ) -> Result<Response, Fault> {
        let node = editor.nodes.caller(from, report.uuid)?;
        let storage = editor.nodes.storage_for(node, report.storage)?;
        if editor.nodes.node(node).must_reregister {
            return Err(Fault::new(
                FaultClass::UnregisteredNode,
                format!("reports from datanode {from} were dropped; register again"),
            ));
        }
        check_round(&report.round)?;
        let ask = if !editor.config().digest_reports {
            self.admit_report(editor, storage)?;
            Some(DigestRequest::Full)
        } else if self.sessions_mut(storage).last_report == Some(report.report_id) {
            None
        } else {
            self.digest_round(editor, node, storage, report)?
        };
        editor.check_safe_mode();
        Ok(Response::Digest {
            sequence: self.sender(node).incremental,
            claim: editor.status().claim(committed),
            ask,
        })
    }

    fn digest_round(
        &mut self,
        editor: &mut Editor<'_>,
        node: u32,
        storage: u32,
        report: &DigestReport,
    ) -> Result<Option<DigestRequest>, Fault> {
        let applied = self.sender(node).incremental;
        // A report can have dozens of later rounds, and on a busy DataNode an incremental report
        // would overtake one of them in every attempt. At worst, that makes a leaf differ.
        let is_root = matches!(report.round, DigestRound::Root { .. });
        let is_in_sequence = if !is_root {
            self.sender(node)
                .recent_changes
                .covers(report.includes, applied)
        } else {
            report.includes == applied
        };
        if !is_in_sequence {
            return Err(sequence_fault(
                &editor.view(),
                storage,
                report.includes,
                applied,
            ));
        }
        // A root needs a slot only if more rounds follow. DataNodes send a batch of roots after one
        // that had a slot, so the slots still limit their rate.
        let is_batched = is_root && !self.admission.has(storage);
        if is_batched {
            check_storage(&editor.view(), storage)?;
        } else {
            self.admit_report(editor, storage)?;
        }
        let mut session = self.digest_session(editor, storage, report)?;
        session.summary.acknowledged = session.summary.acknowledged.min(report.acknowledged);
        let ask = self.compare_round(editor, node, storage, &mut session, report)?;
        if is_batched && ask.is_some() {
            self.admit_batched(editor, storage)?;
        }
        match &ask {
            None => {
                let newer = self
                    .sender(node)
                    .recent_changes
                    .keys(storage, report.includes);
                forget_unlisted(editor, storage, &session, &newer);
                apply_open_replicas(editor, storage, &report.open, &newer);
                self.conclude_report(editor, storage, session.summary);
            }
            Some(DigestRequest::Full) => {}
            Some(_) => self.sessions_mut(storage).digest = Some(session),
        }
        Ok(ask)
    }

    /// Acquires a slot for the rest of a report that started without one. A DataNode gets only one
    /// this way, or its crash could block all slots until they expire.
    fn admit_batched(&mut self, editor: &Editor<'_>, storage: u32) -> Result<(), Fault> {
        let siblings = &editor.nodes.owner(storage).storages;
        if siblings.iter().any(|it| self.admission.has(*it)) {
            let message = "another storage of this DataNode is reporting; request a slot later";
            let delay_ms = editor.config().heartbeat_interval_ms;
            return Err(Fault::new(FaultClass::Busy, message).with_value(delay_ms));
        }
        self.admit_report(editor, storage)
    }

    /// Returns the session that a round belongs to. The first round starts a new session.
    fn digest_session(
        &mut self,
        editor: &mut Editor<'_>,
        storage: u32,
        report: &DigestReport,
    ) -> Result<DigestSession, Fault> {
        let entry = self.sessions_mut(storage);
        match (&report.round, entry.digest.take()) {
            (DigestRound::Root { replicas, .. }, _) => {
                entry.session = None;
                editor.nodes.set_has_unknown(storage, false);
                Ok(DigestSession {
                    summary: Summary {
                        report_id: report.report_id,
                        acknowledged: report.acknowledged,
                        tally: MergeTally {
                            replicas: *replicas,
                            ..MergeTally::default()
                        },
                    },
                    uncompared: VecDeque::new(),
                    nodes: BTreeSet::new(),
                    awaited: BTreeSet::new(),
                    merged: BTreeSet::new(),
                })
            }
            (_, Some(session)) if session.summary.report_id == report.report_id => Ok(session),
            _ => {
                let reason = "this round belongs to an unknown digest report";
                Err(retry_fault(&editor.view(), storage, reason.into()))
            }
        }
    }

    /// Compares a round with the block map and merges any replicas that it lists. Returns what to
    /// request next, or `None` if everything now matches.
    fn compare_round(
        &mut self,
        editor: &mut Editor<'_>,
        node: u32,
        storage: u32,
        session: &mut DigestSession,
        report: &DigestReport,
    ) -> Result<Option<DigestRequest>, Fault> {
        match &report.round {
            DigestRound::Root { digest, replicas } => {
                let (map, nodes) = (editor.map(), &*editor.nodes);
                let remembered = map.remembered_count(nodes, storage);
                let expected = map.expected_count(nodes, storage);
                let cost = || map.confirmation_cost(&editor.view(), storage, SLOW_COST);
                let fits = remembered <= ROOT_REPLICAS
                    || (is_starting(editor) && cost() <= STARTUP_ROOT_COST);
                // If the roots cannot match, do not look up the remembered blocks twice.
                let has_more = *replicas as usize > expected + nodes.node(node).deletions.len();
                if !fits || (remembered > 0 && has_more) {
                    return Ok(Some(DigestRequest::Nodes));
                }
                let known = map.digests(nodes, storage, 1, &[ALL_KEYS]).get(0);
                if compare(editor, storage, session, ALL_KEYS, known, *digest).is_match {
                    return Ok(None);
                } else if expected == 0 {
                    session.awaited = (0..DIGEST_LEAVES as u16).collect();
                } else {
                    return Ok((!Planted::TrustAnyDigest.is_on()).then_some(DigestRequest::Nodes));
                }
            }
            DigestRound::Nodes { digests } => {
                session.nodes.clear();
                session.uncompared = (0..).zip(digests.iter().copied()).collect();
            }
            DigestRound::Leaves { of, digests } => {
                let ranges: Vec<_> = of.iter().map(|it| node_keys(*it)).collect();
                let received = of.iter().zip(digests.chunks(DIGEST_FAN_OUT));
                let received = received
                    .flat_map(|(node, digests)| (node * DIGEST_FAN_OUT as u16..).zip(digests));
                let known = editor
                    .map()
                    .digests(editor.nodes, storage, DIGEST_LEAVES, &ranges);
                for (leaf, digest) in received {
                    let (keys, known) = (digest_leaf_keys(leaf.into()), known.get(leaf.into()));
                    if !compare(editor, storage, session, keys, known, *digest).is_match {
                        session.awaited.insert(leaf);
                    }
                }
                session.nodes.retain(|it| !of.contains(it));
            }
            DigestRound::Replicas { leaves, finalized } => {
                let newer = self
                    .sender(node)
                    .recent_changes
                    .keys(storage, report.includes);
                self.merge_leaves(editor, storage, session, leaves, finalized, &newer)?;
            }
        }
        compare_nodes(editor, storage, session);
        Ok(next_request(editor, storage, session))
    }

    /// Merges the replicas listed for the given leaves.
    fn merge_leaves(
        &mut self,
        editor: &mut Editor<'_>,
        storage: u32,
        session: &mut DigestSession,
        leaves: &[u16],
        finalized: &Bytes,
        newer: &[u64],
    ) -> Result<(), Fault> {
        for leaf in leaves {
            // Skip leaves that were not requested or have already been received.
            if !session.awaited.remove(leaf) {
                continue;
            }
            let keys = digest_leaf_keys(usize::from(*leaf));
            let from = entries_below(finalized, keys.0);
            let to = match keys.1.checked_add(1) {
                Some(next) => entries_below(finalized, next),
                None => finalized.len() / ReportEntries::ENTRY_LEN,
            };
            let bytes = from * ReportEntries::ENTRY_LEN..to.max(from) * ReportEntries::ENTRY_LEN;
            let reported = Reported {
                storage,
                entries: &finalized[bytes],
                keys,
                newer,
            };
            match editor.merge_partitions(&[reported]) {
                Ok(tally) => {
                    // The replica count was already sent with the root.
                    session.summary.tally.add(MergeTally {
                        replicas: 0,
                        ..tally
                    });
                    session.merged.insert(*leaf);
                }
                Err(unsorted) => {
                    self.admission.release(storage);
                    return Err(Fault::new(
                        FaultClass::BadRequest,
                        format!(
                            "{} is out of order in leaf {leaf} of storage {}: entries must be sorted by key",
                            unsorted,
                            editor.nodes.storage(storage).uuid
                        ),
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Drops corrupt replicas and pending deletions that no longer exist on the DataNode, as a full
/// report would. This covers only the leaves that matched, because `merge` has already handled
/// the leaves that differed.
fn forget_unlisted(editor: &mut Editor<'_>, storage: u32, session: &DigestSession, newer: &[u64]) {
    let is_in_matching_leaf = |key: u64| {
        !session.merged.contains(&(digest_leaf(key) as u16)) && newer.binary_search(&key).is_err()
    };
    for key in editor.map().other_keys(storage) {
        if !editor.map().corrupt(unmix(key)).is_empty() && is_in_matching_leaf(key) {
            editor.with(unmix(key), |partition, cx| {
                partition.drop_open_corrupt(key, storage, cx)
            });
        }
    }
    let node = editor.nodes.node_of(storage);
    let replaced: Vec<u64> = editor
        .nodes
        .node(node)
        .deletions
        .of(storage)
        .filter(|(key, block)| {
            let partition = editor.map().partition_of(block.id);
            let is_listed = match partition.believed_replica(*key, storage) {
                Some(believed) => believed.generation_stamp == block.generation_stamp,
                None => partition.table().get(*key).is_none(),
            };
            !is_listed && is_in_matching_leaf(*key)
        })
        .map(|(key, _)| key)
        .collect();
    for key in replaced {
        editor.nodes.deletions_mut(node).done(key);
    }
}

/// Compares the digest `received` for a range of keys with that of the `known` and the remembered
/// replicas. Confirms the remembered ones if it matches.
fn compare(
    editor: &mut Editor<'_>,
    storage: u32,
    session: &mut DigestSession,
    keys: (u64, u64),
    known: Digest,
    received: Digest,
) -> Comparison {
    let mut remainder = received;
    remainder.subtract(known);
    let comparison = editor.confirm(storage, keys, |remembered| remembered == remainder);
    if comparison.is_match {
        session.summary.tally.added += comparison.replicas as u64;
    }
    comparison
}

/// Compares as many inner nodes as fit in one round. An incremental report may have overtaken their
/// digests. It replaces the remembered locations that it covers, so at worst it makes a node differ.
fn compare_nodes(editor: &mut Editor<'_>, storage: u32, session: &mut DigestSession) {
    if session.uncompared.is_empty() {
        return;
    }
    let known = editor
        .map()
        .digests(editor.nodes, storage, DIGEST_FAN_OUT, &[ALL_KEYS]);
    let mut cost = 0;
    while cost < ROUND_REPLICAS * SLOW_COST
        && let Some((node, digest)) = session.uncompared.pop_front()
    {
        let (keys, known) = (node_keys(node), known.get(node.into()));
        let comparison = compare(editor, storage, session, keys, known, digest);
        cost += comparison.replicas + SLOW_COST * comparison.slow_steps;
        if !comparison.is_match {
            session.nodes.insert(node);
        }
    }
}

/// Returns the first and last keys under an inner node.
fn node_keys(node: u16) -> (u64, u64) {
    let first = usize::from(node) * DIGEST_FAN_OUT;
    (
        digest_leaf_keys(first).0,
        digest_leaf_keys(first + DIGEST_FAN_OUT - 1).1,
    )
}

fn is_starting(editor: &Editor<'_>) -> bool {
    editor.status().safe_mode().is_startup()
}

/// Returns the next request in a report that its root has not settled.
fn next_request(
    editor: &Editor<'_>,
    storage: u32,
    session: &mut DigestSession,
) -> Option<DigestRequest> {
    let limit = if is_starting(editor) {
        STARTUP_ROUND_REPLICAS
    } else {
        ROUND_REPLICAS
    };
    let batch = |all: &BTreeSet<u16>, width: usize, replicas: usize| {
        let count = width * limit / replicas.max(1);
        all.iter().copied().take(count.max(1)).collect()
    };
    if !session.uncompared.is_empty() {
        return Some(DigestRequest::Leaves { of: Vec::new() });
    }
    if !session.nodes.is_empty() {
        let remembered = editor.map().remembered_count(editor.nodes, storage);
        return Some(DigestRequest::Leaves {
            of: batch(&session.nodes, DIGEST_FAN_OUT, remembered),
        });
    }
    if session.awaited.is_empty() && session.merged.is_empty() {
        // Everything matched after all, but only a list of replicas carries the open ones.
        session.awaited.insert(0);
    }
    let replicas = editor
        .map()
        .replica_count(storage)
        .max(session.summary.tally.replicas as usize);
    if session.awaited.len() > LEAVES_MAX && (is_starting(editor) || replicas <= limit) {
        return Some(DigestRequest::Full);
    }
    (!session.awaited.is_empty()).then(|| DigestRequest::Replicas {
        leaves: batch(&session.awaited, DIGEST_LEAVES, replicas),
    })
}

/// Rejects a malformed round before it is processed.
fn check_round(round: &DigestRound) -> Result<(), Fault> {
    let is_ascending = |list: &[u16], bound: usize| {
        list.windows(2).all(|pair| pair[0] < pair[1])
            && list.last().is_none_or(|last| usize::from(*last) < bound)
    };
    let good = match round {
        DigestRound::Root { .. } => true,
        DigestRound::Nodes { digests } => digests.len() == DIGEST_FAN_OUT,
        DigestRound::Leaves { of, digests } => {
            is_ascending(of, DIGEST_FAN_OUT) && digests.len() == of.len() * DIGEST_FAN_OUT
        }
        DigestRound::Replicas { leaves, finalized } => {
            is_ascending(leaves, DIGEST_LEAVES)
                && finalized.len().is_multiple_of(ReportEntries::ENTRY_LEN)
                && finalized.len() / ReportEntries::ENTRY_LEN <= REPORT_PART_MAX
        }
    };
    if good {
        return Ok(());
    }
    Err(Fault::new(
        FaultClass::BadRequest,
        format!("malformed {} round in a digest report", round.name()),
    ))
}
