//! Digest reports, a cheap substitute for full reports. A DataNode sends the root of its digest
//! tree for a storage. If the root differs from the NameNode's own digest, the NameNode requests
//! the inner nodes, then their leaves, and finally the replicas in the leaves that differ. Those
//! replicas are merged in the same way as a full report, so the outcome is the same.

use crate::BlockManager;
use crate::merge::{Reported, entries_below};
use crate::session::{DigestSession, MergeTally};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_proto::datanode::{
    DigestReport, DigestRequest, DigestRound, REPORT_PART_MAX, ReportEntries, Response,
};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{
    BlockId, DIGEST_FAN_OUT, DIGEST_LEAVES, DatanodeUuid, Digest, PARTITION_COUNT, Planted,
    StorageUuid, TxId, digest_leaf, digest_leaf_keys, mix, partition_of, unmix,
};

/// Maximum number of leaves to request. Beyond this, a full report is cheaper.
const LEAVES_MAX: usize = DIGEST_LEAVES / 2;

impl BlockManager {
    /// Handles one round of a digest report. The digests are compared only if they reflect exactly
    /// the incremental reports that this NameNode has applied. If they do not, or if a round is
    /// missing, the DataNode gets an error and starts over.
    pub(crate) fn digest_report(
        &mut self,
        from: &str,
        report: &DigestReport,
        committed: TxId,
    ) -> Result<Response, Fault> {
        let node = self.caller(from, report.uuid)?;
        let storage = self.storage_for(node, report.storage)?;
        if self.nodes.node(node).must_reregister {
            return Err(Fault::new(
                FaultClass::UnregisteredNode,
                format!("reports from datanode {from} were dropped; register again"),
            ));
        }
        check_round(&report.round)?;
        let ask = if !self.config.digest_reports {
            self.admit_report(storage)?;
            Some(DigestRequest::Full)
        } else if self.nodes.storage(storage).last_report == Some(report.report_id) {
            None
        } else {
            self.digest_round(node, storage, report)?
        };
        self.check_safe_mode();
        Ok(Response::Digest {
            sequence: self.nodes.node(node).incremental,
            claim: self.claim(committed),
            ask,
        })
    }

    fn digest_round(
        &mut self,
        node: u32,
        storage: u32,
        report: &DigestReport,
    ) -> Result<Option<DigestRequest>, Fault> {
        let applied = self.nodes.node(node).incremental;
        let is_list = matches!(report.round, DigestRound::Replicas { .. });
        let is_in_sequence = if is_list {
            self.nodes
                .node(node)
                .recent_changes
                .covers(report.includes, applied)
        } else {
            report.includes == applied
        };
        if !is_in_sequence {
            return Err(self.sequence_fault(storage, report.includes, applied));
        }
        self.admit_report(storage)?;
        let mut session = self.digest_session(storage, report)?;
        session.acknowledged = session.acknowledged.min(report.acknowledged);
        let ask = self.compare_round(node, storage, &mut session, report)?;
        match &ask {
            None => {
                let newer = self
                    .nodes
                    .node(node)
                    .recent_changes
                    .keys(storage, report.includes);
                self.forget_unlisted(storage, &session, &newer);
                self.apply_open_replicas(storage, &report.open, &newer);
                let DigestSession {
                    report_id,
                    acknowledged,
                    tally,
                    ..
                } = session;
                self.conclude_report(storage, report_id, acknowledged, tally);
            }
            Some(DigestRequest::Full) => {}
            Some(_) => self.nodes.storage_mut(storage).digest = Some(session),
        }
        Ok(ask)
    }

    /// Returns the session that a round belongs to. The first round starts a new session.
    fn digest_session(
        &mut self,
        storage: u32,
        report: &DigestReport,
    ) -> Result<DigestSession, Fault> {
        let entry = self.nodes.storage_mut(storage);
        match (&report.round, entry.digest.take()) {
            (DigestRound::Root { replicas, .. }, _) => {
                entry.session = None;
                entry.has_unknown = false;
                Ok(DigestSession {
                    report_id: report.report_id,
                    acknowledged: report.acknowledged,
                    awaited: BTreeSet::new(),
                    merged: BTreeSet::new(),
                    tally: MergeTally {
                        replicas: *replicas,
                        ..MergeTally::default()
                    },
                })
            }
            (_, Some(session)) if session.report_id == report.report_id => Ok(session),
            _ => Err(self.retry_fault(
                storage,
                "this round belongs to an unknown digest report".into(),
            )),
        }
    }

    /// Compares a round with the block map and merges any replicas that it lists. Returns what to
    /// request next, or `None` if everything now matches.
    fn compare_round(
        &mut self,
        node: u32,
        storage: u32,
        session: &mut DigestSession,
        report: &DigestReport,
    ) -> Result<Option<DigestRequest>, Fault> {
        Ok(match &report.round {
            DigestRound::Root { digest, .. } => {
                let leaves = self.expected_leaves(storage);
                let known = leaves.iter().copied().sum::<Digest>();
                if known == *digest {
                    session.tally.added += self.confirm_leaves(storage, 0, DIGEST_LEAVES - 1);
                    None
                } else if leaves.iter().all(|leaf| *leaf == Digest::default()) {
                    Some(DigestRequest::Full)
                } else if Planted::TrustAnyDigest.is_on() {
                    None
                } else {
                    Some(DigestRequest::Nodes)
                }
            }
            DigestRound::Nodes { digests } => {
                let leaves = self.expected_leaves(storage);
                let mut of = Vec::new();
                for ((leaves, digest), node) in
                    leaves.chunks(DIGEST_FAN_OUT).zip(digests).zip(0u16..)
                {
                    if leaves.iter().copied().sum::<Digest>() == *digest {
                        let first = usize::from(node) * DIGEST_FAN_OUT;
                        let last = first + DIGEST_FAN_OUT - 1;
                        session.tally.added += self.confirm_leaves(storage, first, last);
                    } else {
                        of.push(node);
                    }
                }
                (!of.is_empty()).then_some(DigestRequest::Leaves { of })
            }
            DigestRound::Leaves { of, digests } => {
                let leaves = self.expected_leaves(storage);
                let received = of.iter().zip(digests.chunks(DIGEST_FAN_OUT));
                let received = received
                    .flat_map(|(node, digests)| (node * DIGEST_FAN_OUT as u16..).zip(digests));
                session.awaited = BTreeSet::new();
                for (leaf, digest) in received {
                    let at = usize::from(leaf);
                    if leaves[at] == *digest {
                        session.tally.added += self.confirm_leaves(storage, at, at);
                    } else {
                        session.awaited.insert(leaf);
                    }
                }
                self.next_leaves(session)
            }
            DigestRound::Replicas { leaves, finalized } => {
                let newer = self
                    .nodes
                    .node(node)
                    .recent_changes
                    .keys(storage, report.includes);
                self.merge_leaves(storage, session, leaves, finalized, &newer)?;
                self.next_leaves(session)
            }
        })
    }

    /// Drops corrupt replicas and pending deletions that no longer exist on the DataNode, as a full
    /// report would. This covers only the leaves that matched, because `merge` has already handled
    /// the leaves that differed.
    fn forget_unlisted(&mut self, storage: u32, session: &DigestSession, newer: &[u64]) {
        let is_in_matching_leaf = |key: u64| {
            !session.merged.contains(&(digest_leaf(key) as u16))
                && newer.binary_search(&key).is_err()
        };
        for at in 0..self.partitions.len() {
            if !self.partitions[at].corrupt.is_empty() {
                self.with_partition(at, |partition, _, _| {
                    partition.drop_open_corrupt(storage, is_in_matching_leaf);
                });
            }
        }
        let node = self.nodes.node_of(storage);
        let replaced: Vec<u64> = self
            .nodes
            .node(node)
            .deletions
            .of(storage)
            .filter(|(key, block)| {
                let partition = &self.partitions[partition_of(block.id)];
                let is_listed = match partition.believed_replica(*key, storage) {
                    Some(believed) => believed.generation_stamp == block.generation_stamp,
                    None => partition.table.get(*key).is_none(),
                };
                !is_listed && is_in_matching_leaf(*key)
            })
            .map(|(key, _)| key)
            .collect();
        for key in replaced {
            self.nodes.node_mut(node).deletions.done(key);
        }
    }

    fn next_leaves(&self, session: &DigestSession) -> Option<DigestRequest> {
        match session.awaited.len() {
            0 => None,
            n if n > LEAVES_MAX => Some(DigestRequest::Full),
            _ => Some(DigestRequest::Replicas {
                leaves: session.awaited.iter().copied().collect(),
            }),
        }
    }

    /// Merges the replicas listed for the given leaves.
    fn merge_leaves(
        &mut self,
        storage: u32,
        session: &mut DigestSession,
        leaves: &[u16],
        finalized: &Bytes,
        newer: &[u64],
    ) -> Result<(), Fault> {
        let node = self.nodes.node_of(storage);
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
            let chunk = finalized
                .slice(from * ReportEntries::ENTRY_LEN..to.max(from) * ReportEntries::ENTRY_LEN);
            let reported = Reported {
                storage,
                chunks: &[chunk],
                keys,
                newer,
            };
            let merged = self
                .with_partition(partition_of(unmix(keys.0)), |partition, view, out| {
                    partition.merge(reported, view, out)
                });
            match merged {
                Ok(tally) => {
                    // The replica count was already sent with the root.
                    session.tally.add(MergeTally {
                        replicas: 0,
                        ..tally
                    });
                    self.confirm_deletions(node, reported);
                    session.merged.insert(*leaf);
                }
                Err(unsorted) => {
                    self.admission.release(storage);
                    return Err(Fault::new(
                        FaultClass::BadRequest,
                        format!(
                            "{} is out of order in leaf {leaf} of storage {}: entries must be sorted by key",
                            unsorted.block,
                            self.nodes.storage(storage).uuid
                        ),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the per-leaf digests of what this NameNode believes a storage holds. They combine
    /// the partitions' digests with any orphaned replicas whose deletion has not been confirmed
    /// yet.
    pub(crate) fn leaves_of(&self, storage: u32) -> Box<[Digest]> {
        let mut leaves: Vec<Digest> = Vec::with_capacity(DIGEST_LEAVES);
        for partition in &self.partitions {
            leaves.extend(partition.digests.of(storage));
        }
        for (key, block) in self.nodes.owner(storage).deletions.of(storage) {
            let partition = &self.partitions[partition_of(block.id)];
            if partition.table.get(key).is_none()
                && partition.believed_replica(key, storage).is_none()
            {
                leaves[digest_leaf(key)].add(partition.digests.hash(block));
            }
        }
        leaves.into()
    }

    /// Returns the digest of what a storage is believed to hold, or `None` if the storage is
    /// unknown. Intended for diagnostics and tests.
    #[must_use]
    pub fn storage_digest(&self, datanode: DatanodeUuid, storage: StorageUuid) -> Option<Digest> {
        let storage = self.nodes.storage_of(datanode, storage)?;
        Some(self.leaves_of(storage).iter().copied().sum())
    }

    /// Describes everything known about a block's replicas, one per line. Intended for diagnostics
    /// and tests.
    #[must_use]
    pub fn replica_lines(&self, block: BlockId) -> Vec<String> {
        let (partition, key) = (&self.partitions[partition_of(block)], mix(block));
        let good = partition.table.replicas(key).into_iter();
        let excess = partition.excess.get(&key);
        let mut lines: Vec<String> = good
            .map(|storage| {
                let is_excess = excess.is_some_and(|excess| excess.contains(&storage));
                format!("{storage}: good, excess {is_excess}")
            })
            .collect();
        let open = partition.open.get(&key);
        let reported = open.into_iter().flat_map(|open| &open.reported);
        lines.extend(reported.map(|it| format!("{}: {:?} {}", it.storage, it.state, it.block)));
        let corrupt = partition.corrupt.get(&key).into_iter().flatten();
        lines.extend(corrupt.map(|it| format!("{}: corrupt {it:?}", it.storage)));
        lines.sort();
        let queued = partition.queued.get(&key).into_iter().flatten();
        lines.extend(queued.map(|it| format!("{}: waits {:?} {}", it.storage, it.state, it.block)));
        for node in &self.nodes.nodes {
            let deletion = node.deletions.get(key);
            lines.extend(deletion.map(|it| format!("{}: goes {}", it.storage, it.block)));
        }
        lines
    }

    /// Returns whether the digests match the block map. This scans the whole map and is intended
    /// for tests.
    #[must_use]
    pub fn digests_are_consistent(&self) -> bool {
        self.partitions.len() == PARTITION_COUNT
            && self
                .partitions
                .iter()
                .all(|partition| partition.digests_are_consistent())
    }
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
