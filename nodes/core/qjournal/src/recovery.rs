//! Decides which content of an in-progress segment survives recovery.
//!
//! Each response is assigned an epoch: the epoch of the recovery that the node accepted or, if
//! there is none, the epoch of the writer that started the segment. A finalized segment always
//! wins. Otherwise, the highest epoch wins, and ties go to the longest log.
//!
//! An unreadable record may have been acknowledged. That record and all later ones are discarded
//! only if a majority definitely lacks the record, or if every node has responded and none can read
//! it.
//!
//! # Bounding the doubt
//!
//! A node with a torn or corrupt record is called *doubtful*. It reports the offset at which its
//! data ends (`doubtful_bytes`), called the *bound*. Every record that was ever durable on that
//! node starts before this offset. The bound matters when another node is a learner, because a
//! learner never responds and recovery would otherwise wait forever. The rule is: **if no node is
//! left to ask (each has responded or is a learner) and the longest log of the same epoch reaches
//! the bound, the doubtful node is treated as having nothing beyond that log.** This is safe for
//! the following reasons:
//!
//! 1. *Each epoch has only one log.* Two responses can have the same epoch in two ways. Either both
//!    nodes received the segment from the same writer, which sends one record per txid, or both
//!    accepted the same recovery, which chooses one version of the segment. The two cases never
//!    occur in the same epoch, because a writer that recovers a segment writes its own edits to a
//!    new segment. The two nodes therefore hold prefixes of the same log. Records are stored
//!    contiguously, so each record starts at the same offset on both nodes.
//! 2. *Every record that the doubtful node acknowledged starts before the bound.* A record is on
//!    disk before its ack is sent. Its header is never all zeros, because the epoch and txid are at
//!    least 1. The bound is past the last nonzero byte in the file, whether or not that byte is
//!    part of a readable record.
//! 3. The longest log ends on a record boundary at or after the bound. It therefore contains every
//!    record that starts before the bound, including all those that the doubtful node may have
//!    acknowledged.
//!
//! The sectors of an interrupted write may reach the disk in any order. A sector that was written
//! raises the bound, which only makes recovery more cautious. A sector that was not written held no
//! acknowledged data. Misdirected writes and stale bytes in a recycled file can also only raise the
//! bound. A flipped bit cannot lower the bound below a record's header.
//!
//! The bound can be too low only if a disk loses a write after syncing it, leaving zeros where
//! acknowledged records were. To guard against this, recovery does not use the bound while a node
//! that may have those records is merely unreachable. It waits for that node instead. If the
//! remaining nodes are all learners, a lost write would be one more disk failure than the journal
//! is designed to tolerate.
//!
//! A node reports no bound if its file length is uncertain, or if the segment header is lost and
//! the epoch is therefore only a guess.

use crate::majority;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::qjournal::{LogDigest, Prepared, SegmentState};
use hadal_types::{Epoch, Planted, TxId};

/// The decision based on the responses received so far.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    /// The log ends with this version of the segment.
    Keep {
        /// The content that every node must hold.
        segment: SegmentState,
        /// The nodes that hold this content and can be copied from.
        sources: Vec<usize>,
    },
    /// None of the segment's records survive, so the log ends before the segment.
    Drop {
        /// The running digest at the end of the log.
        digest_before: LogDigest,
    },
    /// More nodes must respond first.
    Wait(Doubt),
    /// The responses are mutually inconsistent.
    Contradiction(String),
}

/// The reason a decision needs more responses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Doubt {
    /// Fewer than a majority of nodes have responded.
    NoMajority,
    /// This txid is present but unreadable on a node that may have acknowledged it.
    Doubtful(TxId),
    /// None of the responding nodes knows the digest before the segment.
    DigestUnknown,
    /// A commit mark shows that the log extends to this txid, but none of the responding nodes has
    /// it.
    CommittedMissing(TxId),
}

/// Returns the epoch used to rank a response, or `None` if the node does not have the segment.
fn ranking_epoch(prepared: &Prepared) -> Option<Epoch> {
    prepared
        .segment
        .as_ref()
        .map(|segment| segment.epoch.max(prepared.accepted_in))
}

/// Decides the content of the segment that starts at `first`. `nodes` is the number of
/// JournalNodes, and `responses` holds at most one (node, response) pair per node. `learners` is the
/// number of remaining nodes that are known to be learners and will never respond.
#[must_use]
pub fn decide(
    first: TxId,
    nodes: usize,
    responses: &[(usize, &Prepared)],
    learners: usize,
) -> Decision {
    let quorum = majority(nodes);
    if responses.len() < quorum {
        return Decision::Wait(Doubt::NoMajority);
    }
    let committed = responses
        .iter()
        .map(|(_, prepared)| prepared.committed.txid)
        .max()
        .unwrap_or_default();
    let decision = match finalized(first, responses) {
        Some(decision) => decision,
        None => in_progress(first, nodes, responses, learners),
    };
    let end = match &decision {
        Decision::Keep { segment, .. } => segment.last,
        Decision::Drop { .. } => TxId(first.0 - 1),
        Decision::Wait(_) | Decision::Contradiction(_) => return decision,
    };
    if end >= committed {
        return decision;
    }
    if responses.len() < nodes {
        Decision::Wait(Doubt::CommittedMissing(committed))
    } else {
        Decision::Contradiction(format!(
            "txid {committed} is committed, but the log would end at {end}"
        ))
    }
}

fn finalized(first: TxId, responses: &[(usize, &Prepared)]) -> Option<Decision> {
    let mut intact = responses.iter().filter_map(|(jn, prepared)| {
        let segment = prepared.segment.as_ref()?;
        (segment.finalized && segment.doubtful_from.is_none()).then_some((*jn, segment))
    });
    let (jn, segment) = intact.next()?;
    let mut sources = Vec::from([jn]);
    for (other_jn, other) in intact {
        if (other.last, other.digest_end) != (segment.last, segment.digest_end) {
            return Some(Decision::Contradiction(format!(
                "segment {first} is finalized both at {} with digest {} and at {} with digest {}",
                segment.last, segment.digest_end, other.last, other.digest_end
            )));
        }
        sources.push(other_jn);
    }
    Some(Decision::Keep {
        segment: *segment,
        sources,
    })
}

fn in_progress(
    first: TxId,
    nodes: usize,
    responses: &[(usize, &Prepared)],
    learners: usize,
) -> Decision {
    let all_queried = responses.len() + learners >= nodes;
    let epoch_of = |prepared: &Prepared| {
        ranking_epoch(prepared).map(|epoch| {
            if Planted::LongestWins.is_on() {
                Epoch(0)
            } else {
                epoch
            }
        })
    };
    let mut epochs: Vec<Epoch> = responses.iter().filter_map(|(_, p)| epoch_of(p)).collect();
    epochs.sort_unstable();
    epochs.dedup();
    // Try epochs from highest to lowest. If all records from one epoch are discarded, fall back to
    // the next lower epoch. The lower epoch's records cannot have been committed, or else the
    // writer of the higher epoch would have kept them. Keeping these records is safe but not
    // required.
    for epoch in epochs.into_iter().rev() {
        let segments_in_epoch = || {
            responses.iter().filter_map(move |(jn, prepared)| {
                let segment = prepared.segment.as_ref()?;
                (epoch_of(prepared) == Some(epoch)).then_some((*jn, segment))
            })
        };
        let best = segments_in_epoch()
            .map(|(_, segment)| segment)
            .filter(|segment| segment.last >= first)
            .max_by_key(|segment| segment.last);
        let doubtful_count = segments_in_epoch()
            .filter(|(_, segment)| match best {
                Some(best) if all_queried => is_in_doubt(segment, best),
                _ => segment.doubtful_from.is_some(),
            })
            .count();
        let end = best.map_or(TxId(first.0 - 1), |segment| segment.last);
        let absent = responses.len() - doubtful_count;
        let doubt_resolved =
            doubtful_count == 0 || absent >= majority(nodes) || responses.len() == nodes;
        if !doubt_resolved && !Planted::DropDoubtful.is_on() {
            return Decision::Wait(Doubt::Doubtful(end.next()));
        }
        let Some(best) = best else { continue };
        let mut sources = Vec::new();
        for (jn, segment) in segments_in_epoch() {
            if segment.last != best.last {
                continue;
            }
            if segment.digest_end != best.digest_end && !Planted::LongestWins.is_on() {
                return Decision::Contradiction(format!(
                    "two logs from epoch {epoch} end at {end} with different digests, {} and {}",
                    best.digest_end, segment.digest_end
                ));
            }
            if segment.digest_end == best.digest_end {
                sources.push(jn);
            }
        }
        return Decision::Keep {
            segment: SegmentState {
                doubtful_from: None,
                doubtful_bytes: None,
                finalized: false,
                ..*best
            },
            sources,
        };
    }
    match digest_before(first, responses) {
        Some(digest_before) => Decision::Drop { digest_before },
        None => Decision::Wait(Doubt::DigestUnknown),
    }
}

/// Returns whether a node may have acknowledged records that are missing from `longest`, a log from
/// the same epoch.
fn is_in_doubt(segment: &SegmentState, longest: &SegmentState) -> bool {
    let Some(from) = segment.doubtful_from else {
        return false;
    };
    if Planted::BoundDoubtEarly.is_on() && from <= longest.last {
        return false;
    }
    segment
        .doubtful_bytes
        .is_none_or(|bytes| bytes > longest.bytes)
}

fn digest_before(first: TxId, responses: &[(usize, &Prepared)]) -> Option<LogDigest> {
    if first == TxId(1) {
        return Some(LogDigest::default());
    }
    responses.iter().find_map(|(_, prepared)| {
        let from_segment = prepared.segment.as_ref().map(|s| s.digest_before);
        let from_before = prepared
            .before
            .filter(|before| before.txid.next() == first)
            .map(|before| before.digest);
        from_segment.or(from_before)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use hadal_proto::qjournal::{CommitMark, Incarnation};

    /// The size of each record in bytes.
    const RECORD: u64 = 100;

    fn digest(n: u8) -> LogDigest {
        LogDigest([n; 16])
    }

    fn response(last: u64, epoch: u64) -> Prepared {
        Prepared {
            first: TxId(1),
            segment: Some(SegmentState {
                first: TxId(1),
                last: TxId(last),
                epoch: Epoch(epoch),
                finalized: false,
                digest_before: LogDigest::default(),
                digest_end: digest(last as u8),
                doubtful_from: None,
                bytes: last * RECORD,
                doubtful_bytes: None,
            }),
            accepted_in: Epoch(0),
            committed: CommitMark::default(),
            before: None,
            incarnation: Incarnation::default(),
            known: Vec::new(),
        }
    }

    fn finalized(last: u64) -> Prepared {
        let mut prepared = response(last, 1);
        prepared.segment.as_mut().unwrap().finalized = true;
        prepared
    }

    fn accepted(last: u64, epoch: u64, accepted_in: u64) -> Prepared {
        Prepared {
            accepted_in: Epoch(accepted_in),
            ..response(last, epoch)
        }
    }

    fn doubtful(last: u64, epoch: u64) -> Prepared {
        let mut prepared = response(last, epoch);
        prepared.segment.as_mut().unwrap().doubtful_from = Some(TxId(last + 1));
        prepared
    }

    /// Builds a doubtful response whose file contains only zeros from offset `bytes` onward.
    fn bounded(last: u64, epoch: u64, bytes: u64) -> Prepared {
        let mut prepared = doubtful(last, epoch);
        prepared.segment.as_mut().unwrap().doubtful_bytes = Some(bytes);
        prepared
    }

    fn absent() -> Prepared {
        Prepared {
            segment: None,
            ..response(0, 0)
        }
    }

    fn run(responses: &[Prepared]) -> Decision {
        run_with_learners(responses, 0)
    }

    /// Runs the decision with `learners` of the non-responding nodes known to be learners.
    fn run_with_learners(responses: &[Prepared], learners: usize) -> Decision {
        let list: Vec<_> = responses.iter().enumerate().collect();
        decide(TxId(1), 3, &list, learners)
    }

    fn end(responses: &[Prepared]) -> u64 {
        end_of(run(responses))
    }

    fn end_of(decision: Decision) -> u64 {
        match decision {
            Decision::Keep { segment, .. } => segment.last.0,
            Decision::Drop { .. } => 0,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn responses_are_ranked_by_finalized_then_epoch_then_length() {
        assert_eq!(
            end(&[response(3, 1), response(5, 1)]),
            5,
            "the longer log wins"
        );
        assert_eq!(
            end(&[finalized(3), response(5, 1)]),
            3,
            "a finalized segment wins"
        );
        assert_eq!(
            end(&[finalized(3), accepted(5, 1, 9)]),
            3,
            "a finalized segment wins over an accepted recovery"
        );
        assert_eq!(
            end(&[accepted(3, 1, 2), response(5, 1)]),
            3,
            "an accepted recovery wins"
        );
        assert_eq!(
            end(&[accepted(1, 1, 2), response(50, 3)]),
            50,
            "a newer writer wins"
        );
        assert_eq!(end(&[absent(), response(2, 1)]), 2);
        assert_eq!(end(&[absent(), absent()]), 0);
    }

    #[test]
    fn torn_record_is_discarded_only_if_provably_uncommitted() {
        let wait = |responses: &[Prepared]| matches!(run(responses), Decision::Wait(_));
        assert!(wait(&[doubtful(1, 1), response(1, 1)]));
        assert_eq!(end(&[doubtful(1, 1), response(1, 1), response(1, 1)]), 1);
        assert_eq!(
            end(&[doubtful(1, 1), doubtful(1, 1), response(1, 1)]),
            1,
            "all nodes responded and none can read the record"
        );
        assert_eq!(
            end(&[doubtful(1, 1), response(2, 1), response(1, 1)]),
            2,
            "one node can read the record"
        );
        assert!(
            wait(&[doubtful(0, 3), response(1, 1)]),
            "doubt in a newer epoch must be resolved first"
        );
        assert_eq!(end(&[doubtful(0, 3), response(1, 1), absent()]), 1);
        assert_eq!(
            end(&[doubtful(0, 1), response(2, 3)]),
            2,
            "doubt in an older epoch does not matter"
        );
    }

    /// If one record is unreadable, all the records after it are in doubt as well.
    #[test]
    fn records_after_an_unreadable_one_are_also_in_doubt() {
        let mut corrupted = response(0, 1);
        corrupted.segment.as_mut().unwrap().doubtful_from = Some(TxId(1));
        assert_eq!(
            run(&[corrupted.clone(), response(1, 1)]),
            Decision::Wait(Doubt::Doubtful(TxId(2)))
        );
        assert_eq!(end(&[corrupted, response(1, 1), response(2, 1)]), 2);
    }

    /// The third node is a learner and never responds. If the intact node's log is from the same
    /// epoch and reaches the end of the torn node's data, it contains everything the two nodes
    /// could have acknowledged. If the intact log is even one byte shorter, it may be missing a
    /// record.
    #[test]
    fn doubt_is_bounded_by_the_end_of_the_data() {
        let assert_waits = |responses: &[Prepared]| {
            let decision = run_with_learners(responses, 1);
            assert!(matches!(decision, Decision::Wait(Doubt::Doubtful(_))));
        };
        let end = |responses: &[Prepared]| end_of(run_with_learners(responses, 1));
        // Edit 2 is torn, and the data ends inside it or exactly at its end.
        for bytes in [RECORD + 1, RECORD + 24, 2 * RECORD] {
            assert_eq!(end(&[bounded(1, 1, bytes), response(2, 1)]), 2);
            assert_eq!(end(&[bounded(1, 1, bytes), response(3, 1)]), 3);
            assert_waits(&[bounded(1, 1, bytes), response(1, 1)]);
        }
        // Part of edit 3 is present, so it may have been acknowledged.
        assert_waits(&[bounded(1, 1, 2 * RECORD + 1), response(2, 1)]);
        assert_eq!(end(&[bounded(1, 1, 2 * RECORD + 1), response(3, 1)]), 3);
        // The third node is merely unreachable, so recovery waits for it regardless of the bound.
        let with_unreachable_node = run(&[bounded(1, 1, RECORD + 1), response(3, 1)]);
        assert!(matches!(
            with_unreachable_node,
            Decision::Wait(Doubt::Doubtful(_))
        ));
        // The doubtful node does not know where its data ends.
        assert_waits(&[doubtful(1, 1), response(9, 1)]);
        // Neither a log from another epoch nor a missing log can resolve the doubt.
        assert_waits(&[bounded(0, 3, 1), response(9, 1)]);
        assert_waits(&[bounded(0, 1, 1), absent()]);
        assert_waits(&[bounded(1, 1, 2 * RECORD), bounded(0, 1, RECORD)]);
        // A node's readable records can resolve another node's doubt, but not its own.
        assert_waits(&[bounded(2, 1, 3 * RECORD), bounded(0, 1, RECORD)]);
        let mut kept = None;
        if let Decision::Keep { segment, sources } =
            run_with_learners(&[bounded(0, 1, 150), response(2, 1)], 1)
        {
            kept = Some((segment.doubtful_from, segment.doubtful_bytes, sources));
        }
        assert_eq!(kept, Some((None, None, vec![1])));
    }

    /// Enumerates all cases in which two nodes hold the same writer's log, one copy being torn or
    /// corrupt and the other intact. Recovery must never discard a record that was durable on the
    /// torn node. Recovery may wait only if the intact log does not reach the torn node's bound.
    #[test]
    fn bounded_doubt_never_loses_durable_records() {
        let lengths = [40, 24, 513];
        let ends: Vec<u64> = lengths
            .iter()
            .scan(0, |end, length| {
                *end += length;
                Some(*end)
            })
            .collect();
        let end_offset = |records: usize| records.checked_sub(1).map_or(0, |last| ends[last]);
        let (mut kept, mut waited) = (0, 0);
        for durable in 0..=3_usize {
            for readable in 0..=durable {
                // A record header has a nonzero byte within its first 24 bytes.
                let min_bound = durable
                    .checked_sub(1)
                    .map_or(1, |last| end_offset(last) + 1);
                for bound in min_bound.max(end_offset(readable) + 1)..=end_offset(3) + 1 {
                    for other in 0..=3 {
                        let mut torn = bounded(readable as u64, 1, bound);
                        torn.segment.as_mut().unwrap().bytes = end_offset(readable);
                        let mut intact = response(other as u64, 1);
                        intact.segment.as_mut().unwrap().bytes = end_offset(other);
                        let list = [(0, &torn), (1, &intact)];
                        match decide(TxId(1), 3, &list, 1) {
                            Decision::Keep { segment, .. } => {
                                assert!(segment.last.0 >= durable as u64, "{list:?}");
                                kept += 1;
                            }
                            Decision::Wait(_) => {
                                assert!(bound > end_offset(other.max(readable)), "{list:?}");
                                waited += 1;
                            }
                            outcome => panic!("{list:?}: {outcome:?}"),
                        }
                    }
                }
            }
        }
        assert!(kept > 100 && waited > 100);
    }

    #[test]
    fn committed_records_are_never_discarded() {
        let mut marked = response(1, 1);
        marked.committed.txid = TxId(2);
        assert_eq!(
            run(&[marked.clone(), response(1, 1)]),
            Decision::Wait(Doubt::CommittedMissing(TxId(2)))
        );
        assert!(matches!(
            run(&[marked, response(1, 1), absent()]),
            Decision::Contradiction(_)
        ));
        assert!(matches!(
            run(&[finalized(3), finalized(4)]),
            Decision::Contradiction(_)
        ));
    }

    #[test]
    fn decision_waits_until_the_starting_digest_is_known() {
        let list = [absent(), absent()];
        let list: Vec<_> = list.iter().enumerate().collect();
        assert_eq!(
            decide(TxId(5), 3, &list, 0),
            Decision::Wait(Doubt::DigestUnknown)
        );
        let mut with_digest = absent();
        with_digest.before = Some(CommitMark {
            txid: TxId(4),
            digest: digest(4),
        });
        assert_eq!(
            decide(TxId(5), 3, &[(0, &absent()), (1, &with_digest)], 0),
            Decision::Drop {
                digest_before: digest(4)
            }
        );
    }

    /// Every combination of responses from three nodes yields a decision or a contradiction. Once
    /// all nodes have responded, recovery never waits or panics.
    #[test]
    fn every_combination_of_responses_has_an_outcome() {
        let mut kinds = vec![absent()];
        for last in 0..3 {
            for epoch in 1..3 {
                kinds.push(response(last, epoch));
                kinds.push(doubtful(last, epoch));
                kinds.push(bounded(last, epoch, RECORD + 1));
                kinds.push(accepted(last, epoch, 3));
            }
        }
        kinds.push(finalized(2));
        let mut seen = [0; 4];
        for a in &kinds {
            for b in &kinds {
                for c in &kinds {
                    let list = [(0, a), (1, b), (2, c)];
                    let outcome = decide(TxId(1), 3, &list, 0);
                    seen[match outcome {
                        Decision::Keep {
                            segment,
                            ref sources,
                        } => {
                            assert!(!sources.is_empty() && segment.doubtful_from.is_none());
                            0
                        }
                        Decision::Drop { .. } => 1,
                        Decision::Wait(_) => {
                            panic!("still waiting after all nodes responded: {list:?} {outcome:?}")
                        }
                        Decision::Contradiction(_) => 3,
                    }] += 1;
                }
            }
        }
        assert!(seen[0] > 0 && seen[1] > 0);
    }
}
