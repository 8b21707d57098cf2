//! Determines the state of each replica after a restart, using a decision table in which every
//! input matches exactly one row.

use crate::layout::damage::Integrity;
use crate::layout::format::StoredState;
use hadal_types::GenerationStamp;

/// Where a replica was found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LocationKind {
    Slot,
    File,
}

/// The condition of a replica's header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Header {
    /// All zeros, because it was never written or has been freed.
    Empty,
    /// The data file exists, but its meta file is missing.
    Missing,
    /// So corrupt that the block cannot be identified.
    Unknown,
    /// The block can be identified, but its checksums are lost.
    Damaged,
    /// The device cannot read a required sector.
    Unreadable,
    /// Valid, and records the given state.
    Valid(StoredState),
}

/// How much of a replica's data passes verification. Data is read only if a crash may have torn it.
/// Otherwise this is `All`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Data {
    /// All the data is valid, up to the length recorded in the header. An open replica that has its
    /// own files has no length in its header, so any amount of valid data counts as `All`.
    All,
    /// A FINALIZED replica was written in full, but some chunks have since suffered bit rot.
    Rotted,
    /// Only a prefix is valid, but it includes all bytes known to have been durable.
    Prefix,
    /// The valid data is shorter than the length known to have been durable.
    Short,
}

impl Data {
    /// Classifies the data of a replica of which `durable` bytes are known to have been durable.
    /// `length` is the length in its header, if that has one.
    pub(crate) fn of(
        found: Integrity,
        state: StoredState,
        length: Option<u64>,
        durable: u64,
    ) -> Self {
        let is_whole = |bytes| length.is_none_or(|length| bytes >= length);
        if state == StoredState::Finalized && !is_whole(found.verified) && is_whole(found.written) {
            Self::Rotted
        } else if found.verified < durable {
            Self::Short
        } else if is_whole(found.verified) {
            Self::All
        } else {
            Self::Prefix
        }
    }
}

/// The inputs to the decision table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Evidence {
    pub(crate) location: LocationKind,
    pub(crate) header: Header,
    /// Whether the replica is known to have been durable in this state. A file records this with a
    /// *settled* mark. A slot is settled if its sequence number does not exceed the highest *synced
    /// sequence* in any slot header on the volume.
    pub(crate) settled: bool,
    /// Whether the metadata is consistent: both files are long enough, and the tail record that the
    /// header refers to exists.
    pub(crate) whole: bool,
    pub(crate) data: Data,
}

/// What to do with a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    /// The slot is free.
    Free,
    /// Remove the replica, because it was never acknowledged or is an incomplete transfer.
    Remove,
    /// Report the replica as corrupt. If it has its own files, quarantine them. However, if
    /// some of its data is usable, load it as an RWR replica so that block recovery can salvage that.
    Corrupt,
    /// Load the replica as FINALIZED.
    Finalized,
    /// Load the bytes that pass verification as an RWR replica, which waits for block recovery.
    Waiting,
}

struct Row {
    name: &'static str,
    applies: fn(&Evidence) -> bool,
    decision: Decision,
}

fn valid(evidence: &Evidence, state: StoredState) -> bool {
    evidence.header == Header::Valid(state)
}

/// The decision table, which relies on the order of writes. For a file, the store writes the data
/// and checksums first, and then the header that describes them. It then flushes both files, and
/// finally writes the settled mark. For a slot, it writes the header and data together. A valid
/// FINALIZED header therefore proves only that the data was *submitted*. The settled mark proves
/// that the data is durable.
const TABLE: [Row; 14] = [
    Row {
        name: "free slot",
        applies: |e| e.header == Header::Empty && e.location == LocationKind::Slot,
        decision: Decision::Free,
    },
    Row {
        name: "file has no durable contents and was never acknowledged",
        applies: |e| e.header == Header::Empty && e.location == LocationKind::File,
        decision: Decision::Remove,
    },
    Row {
        name: "meta file is missing",
        applies: |e| e.header == Header::Missing,
        decision: Decision::Corrupt,
    },
    Row {
        name: "header is corrupt and does not identify a block",
        applies: |e| e.header == Header::Unknown,
        decision: Decision::Corrupt,
    },
    Row {
        name: "unreadable sector",
        applies: |e| e.header == Header::Unreadable,
        decision: Decision::Corrupt,
    },
    Row {
        name: "header was torn by a crash and never acknowledged",
        applies: |e| e.header == Header::Damaged && !e.settled,
        decision: Decision::Remove,
    },
    Row {
        name: "durable header is corrupt",
        applies: |e| e.header == Header::Damaged && e.settled,
        decision: Decision::Corrupt,
    },
    Row {
        name: "incomplete transfer",
        applies: |e| valid(e, StoredState::Temporary),
        decision: Decision::Remove,
    },
    Row {
        name: "FINALIZED and durable with consistent metadata; data not read",
        applies: |e| valid(e, StoredState::Finalized) && e.settled && e.whole,
        decision: Decision::Finalized,
    },
    Row {
        name: "FINALIZED and durable, but metadata is inconsistent",
        applies: |e| valid(e, StoredState::Finalized) && e.settled && !e.whole,
        decision: Decision::Corrupt,
    },
    Row {
        name: "FINALIZED and complete, but possibly not durable",
        applies: |e| {
            valid(e, StoredState::Finalized)
                && !e.settled
                && matches!(e.data, Data::All | Data::Rotted)
        },
        decision: Decision::Finalized,
    },
    Row {
        name: "FINALIZED but not durable, and torn by a crash",
        applies: |e| valid(e, StoredState::Finalized) && !e.settled && e.data == Data::Prefix,
        decision: Decision::Waiting,
    },
    Row {
        name: "shorter than its durable length (bit rot, not a torn tail)",
        applies: |e| {
            (valid(e, StoredState::Finalized) && !e.settled || valid(e, StoredState::Rbw))
                && e.data == Data::Short
        },
        decision: Decision::Corrupt,
    },
    Row {
        name: "RBW becomes RWR",
        applies: |e| valid(e, StoredState::Rbw) && e.data != Data::Short,
        decision: Decision::Waiting,
    },
];

/// Returns the decision and the name of the matching row.
pub(crate) fn decide(evidence: &Evidence) -> (Decision, &'static str) {
    let row = TABLE
        .iter()
        .find(|row| (row.applies)(evidence))
        .expect("every input matches a row");
    (row.decision, row.name)
}

/// One version of a block found on a volume, with the details that [`choose`] needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Version {
    pub(crate) decision: Decision,
    pub(crate) sequence: u64,
    pub(crate) settled: bool,
    /// Whether every byte that the header claims passes verification.
    pub(crate) intact: bool,
    pub(crate) stamp: GenerationStamp,
    /// Number of bytes that pass verification.
    pub(crate) length: u64,
}

/// Chooses among several versions of a block on one volume. There can be more than one because an
/// interrupted update leaves both the old and the new version behind. Returns the index of the
/// version to keep, or `None` if there is none. An `Err` holds the index of a corrupt version to
/// report.
///
/// * The newest valid, intact version wins. A torn version was never acknowledged, but its
///   predecessor may have been.
/// * A corrupt version that was durable is an error, because the older versions are stale. A
///   corrupt version that was not durable is skipped, because it was never acknowledged.
/// * Among the valid versions with the chosen generation stamp, the longest wins, because a replica
///   never shrinks without getting a new stamp. This matters while a replica is moving from a slot
///   to a file, when the file may still be shorter than the slot.
pub(crate) fn choose(versions: &[Version]) -> Result<Option<usize>, usize> {
    let mut order: Vec<usize> = (0..versions.len()).collect();
    order.sort_by_key(|index| std::cmp::Reverse(versions[*index].sequence));
    let is_valid = |index: &usize| {
        matches!(
            versions[*index].decision,
            Decision::Finalized | Decision::Waiting
        )
    };
    let (mut torn, mut damaged, mut chosen) = (None, None, None);
    for index in order {
        let version = &versions[index];
        match version.decision {
            Decision::Finalized | Decision::Waiting if version.intact => {
                chosen = Some(index);
                break;
            }
            Decision::Finalized | Decision::Waiting => torn = torn.or(Some(index)),
            Decision::Corrupt if version.settled => {
                return torn.map_or(Err(index), |torn| Ok(Some(torn)));
            }
            Decision::Corrupt => damaged = damaged.or(Some(index)),
            Decision::Free | Decision::Remove => {}
        }
    }
    let Some(chosen) = chosen.or(torn) else {
        return damaged.map_or(Ok(None), Err);
    };
    let same_stamp = (0..versions.len())
        .filter(is_valid)
        .filter(|index| versions[*index].stamp == versions[chosen].stamp);
    Ok(same_stamp.max_by_key(|index| (versions[*index].length, versions[*index].sequence)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every input matches exactly one row, and every row is reachable.
    #[test]
    fn every_input_matches_exactly_one_row() {
        let mut reached = [0; TABLE.len()];
        let headers = [
            Header::Empty,
            Header::Missing,
            Header::Unknown,
            Header::Damaged,
            Header::Unreadable,
            Header::Valid(StoredState::Rbw),
            Header::Valid(StoredState::Temporary),
            Header::Valid(StoredState::Finalized),
        ];
        for location in [LocationKind::Slot, LocationKind::File] {
            for header in headers {
                for bits in 0..4 {
                    for data in [Data::All, Data::Rotted, Data::Prefix, Data::Short] {
                        let evidence = Evidence {
                            location,
                            header,
                            settled: bits & 1 != 0,
                            whole: bits & 2 != 0,
                            data,
                        };
                        let rows: Vec<_> = (0..TABLE.len())
                            .filter(|row| (TABLE[*row].applies)(&evidence))
                            .collect();
                        assert_eq!(
                            rows.len(),
                            1,
                            "{evidence:?}: {:?}",
                            rows.iter().map(|row| TABLE[*row].name).collect::<Vec<_>>()
                        );
                        reached[rows[0]] += 1;
                    }
                }
            }
        }
        assert!(reached.iter().all(|count| *count > 0), "{reached:?}");
    }

    #[test]
    fn newest_valid_version_wins() {
        let version = |decision, sequence, settled| Version {
            decision,
            sequence,
            settled,
            intact: true,
            stamp: GenerationStamp(sequence),
            length: 100,
        };
        let old = version(Decision::Finalized, 1, true);
        let newer = version(Decision::Waiting, 2, false);
        assert_eq!(choose(&[old, newer]), Ok(Some(1)));
        assert_eq!(
            choose(&[
                Version {
                    intact: false,
                    ..newer
                },
                old
            ]),
            Ok(Some(1)),
            "a torn version was never acknowledged"
        );
        assert_eq!(
            choose(&[Version {
                intact: false,
                ..newer
            }]),
            Ok(Some(0))
        );
        assert_eq!(
            choose(&[version(Decision::Corrupt, 2, false), old]),
            Ok(Some(1)),
            "a torn version was never acknowledged"
        );
        assert_eq!(
            choose(&[version(Decision::Corrupt, 2, true), old]),
            Err(0),
            "the durable version is corrupt, and the old one is stale"
        );
        assert_eq!(choose(&[version(Decision::Corrupt, 2, false)]), Err(0));
        assert_eq!(choose(&[version(Decision::Remove, 2, false)]), Ok(None));
        let moving = Version {
            stamp: old.stamp,
            length: 50,
            ..newer
        };
        assert_eq!(
            choose(&[old, moving]),
            Ok(Some(0)),
            "the file has not caught up with the slot yet"
        );
        assert_eq!(choose(&[]), Ok(None));
    }
}
