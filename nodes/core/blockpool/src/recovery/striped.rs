//! Chooses the length of a striped group whose writer has disappeared.
//!
//! The group keeps the whole stripes that at least k members have, which is HDFS's *safe length*.
//! If the NameNode has recorded a greater length that can still be decoded, the group keeps that
//! instead.
//!
//! A partial last stripe can also have k full cells, counting its parity. HDFS then extends the file
//! with zeros. Here, a stripe is kept only if it is proven to be whole.
//!
//! No member is truncated below its share of the chosen length. After an interrupted attempt, the
//! next one chooses the same length, or one stripe less if the proof has been cut off.

use super::{LocationResponse, Plan, participant};
use alloc::vec::Vec;
use hadal_proto::datanode::RecoveryWork;
use hadal_proto::erasure::{EcPolicy, LocatedGroup};
use hadal_proto::transfer::ReplicaInfo;

/// Returns `None` if the outcome depends on members that did not respond. The recovery is then
/// retried until they respond or the NameNode declares them dead and excludes them.
pub(super) fn plan(
    work: &RecoveryWork,
    located: &LocatedGroup,
    responses: &[LocationResponse],
    replicas: &[(usize, &ReplicaInfo)],
) -> Option<Plan> {
    let (policy, members) = (located.group.policy, &located.members);
    let known = |index: u8| {
        let copies = replicas.iter().filter(|it| members[it.0].index == index);
        copies.map(|it| it.1.block.length).max().unwrap_or(0)
    };
    let possible = |index: u8| {
        let is_silent = members
            .iter()
            .zip(responses)
            .any(|(member, response)| member.index == index && response.is_silent());
        let is_missing = work.has_missing_member && members.iter().all(|it| it.index != index);
        if is_silent || is_missing {
            u64::MAX
        } else {
            known(index)
        }
    };
    // The parity of a partial stripe is valid only if the writer stopped there. Otherwise, it
    // includes bytes that the recovery would cut off.
    let writer_continued = (0..policy.width())
        .any(|index| known(index) > policy.internal_length(work.block.length, index));
    let recorded = if writer_continued {
        0
    } else {
        work.block.length
    };

    let length = recoverable_length(policy, recorded, known);
    if length < recoverable_length(policy, recorded, possible) {
        return None;
    }
    let participants = replicas
        .iter()
        .map(|it| participant(it, policy.internal_length(length, members[it.0].index)))
        .filter(|it| (1..=it.old_length).contains(&it.new_length))
        .collect();
    Some(Plan {
        length,
        participants,
        rotted_bytes: 0,
    })
}

/// Counts the stripes whose last data cell is full, or that are followed by more bytes.
fn proven_stripes(policy: EcPolicy, length_of: impl Fn(u8) -> u64) -> u64 {
    let longest = (0..policy.width()).map(&length_of).fold(0, u64::max);
    length_of(policy.data() - 1).max(longest.saturating_sub(1)) / policy.cell_size()
}

fn recoverable_length(policy: EcPolicy, recorded: u64, length_of: impl Fn(u8) -> u64) -> u64 {
    let mut lengths: Vec<u64> = (0..policy.width()).map(&length_of).collect();
    lengths.sort_unstable();
    let stripes = lengths[usize::from(policy.parity())] / policy.cell_size();
    let safe = stripes
        .min(proven_stripes(policy, &length_of))
        .saturating_mul(policy.stripe_size());
    if is_decodable(policy, recorded, |index, share| length_of(index) >= share) {
        safe.max(recorded)
    } else {
        safe
    }
}

/// Returns whether a group with `length` data bytes can be decoded. `has` tells whether the member
/// at an index has the given number of bytes.
pub(super) fn is_decodable(policy: EcPolicy, length: u64, has: impl Fn(u8, u64) -> bool) -> bool {
    let available = (0..policy.width()).filter(|index| {
        let share = policy.internal_length(length, *index);
        share == 0 || has(*index, share)
    });
    available.count() >= usize::from(policy.data())
}

#[cfg(test)]
mod tests {
    use crate::recovery::tests::{replica, work};
    use crate::recovery::{LocationResponse, RecoveryError, conclude, plan};
    use alloc::boxed::Box;
    use alloc::vec;
    use alloc::vec::Vec;
    use hadal_proto::datanode::RecoveryWork;
    use hadal_proto::erasure::{BlockGroup, EcPolicy, GroupHealth, LocatedGroup, LocatedMember};
    use hadal_types::{ReplicaState, StorageUuid};

    const RS_3_2: EcPolicy = EcPolicy::SYSTEM[1];
    const CELL: u64 = RS_3_2.cell_size();
    const SILENT: u64 = u64::MAX;
    const ABSENT: u64 = u64::MAX - 1;

    fn group(recorded: u64, lengths: &[u64]) -> (RecoveryWork, Vec<LocationResponse>) {
        let mut work = work(lengths.len(), None);
        work.block.id = work.block.id.to_group();
        work.block.length = recorded;
        let targets = (0..).zip(core::mem::take(&mut work.locations));
        work.group = Some(Box::new(LocatedGroup {
            group: BlockGroup::striped(work.block, RS_3_2),
            members: targets
                .map(|(index, target)| LocatedMember { index, target })
                .collect(),
            health: GroupHealth::Unverified,
        }));
        let responses = lengths.iter().map(|length| match *length {
            SILENT => LocationResponse::Silent("cut off".into()),
            ABSENT => LocationResponse::Absent,
            length => replica(ReplicaState::Rbw, length),
        });
        (work, responses.collect())
    }

    /// Returns the length and the indices that are committed if every update succeeds.
    fn recover(recorded: u64, lengths: [u64; 5]) -> Option<(u64, Vec<u8>)> {
        let (work, responses) = group(recorded, &lengths);
        let plan = plan(&work, &responses).ok()?;
        let results = vec![Ok(StorageUuid(1)); plan.participants.len()];
        let done = conclude(&work, &plan, &results).unwrap();
        assert_eq!(done.delete, done.length == 0);
        Some((
            done.length,
            done.members.iter().map(|it| it.index).collect(),
        ))
    }

    /// The expected values come from HDFS 3.5.0.
    #[test]
    fn safe_length_matches_hdfs() {
        for (lengths, safe) in [
            (
                [3_471_872, 552_960, 585_728, 1_547_776, 3_729_408],
                3_145_728,
            ),
            (
                [4_025_344, 3_400_704, 960_000, 3_801_088, 240_640],
                9_437_184,
            ),
            (
                [3_364_864, 3_519_488, 502_784, 3_284_480, 3_851_264],
                9_437_184,
            ),
            (
                [3_397_120, 948_736, 2_207_232, 3_860_480, 1_752_064],
                6_291_456,
            ),
        ] {
            assert_eq!(recover(0, lengths).unwrap().0, safe);
        }
    }

    #[test]
    fn recorded_length_is_kept_if_it_can_be_decoded() {
        assert_eq!(
            recover(100, [99, ABSENT, 0, 100, SILENT]),
            Some((100, vec![3]))
        );
        assert_eq!(recover(100, [99, ABSENT, 0, 0, ABSENT]), Some((0, vec![])));
        assert_eq!(
            recover(100, [0, 7, 0, CELL, CELL]),
            Some((0, vec![])),
            "the parity includes later bytes"
        );
    }

    #[test]
    fn partial_last_stripe_is_not_extended_with_zeros() {
        for written in [CELL, 4 * CELL + 9, 6 * CELL - 1, 6 * CELL] {
            let lengths = [0, 1, 2, 3, 4].map(|index| RS_3_2.internal_length(written, index));
            assert_eq!(recover(written, lengths).unwrap().0, written);
            // The writer died before it could tell the NameNode the length.

            let whole = written - written % RS_3_2.stripe_size();
            assert_eq!(recover(0, lengths).unwrap().0, whole);
        }
    }

    #[test]
    fn unresponsive_members_are_awaited_only_if_they_matter() {
        assert_eq!(recover(0, [CELL, CELL, 0, 0, SILENT]), None);
        assert_eq!(recover(100, [SILENT, 0, 0, 0, 0]), None);
        assert_eq!(recover(0, [CELL, ABSENT, 0, 0, SILENT]), Some((0, vec![])));
        assert_eq!(
            recover(0, [2 * CELL, CELL, 9, CELL, SILENT]),
            Some((3 * CELL, vec![0, 1, 3]))
        );
        let (mut work, responses) = group(0, &[CELL, CELL]);
        assert_eq!(plan(&work, &responses).map(|it| it.length), Ok(0));
        work.has_missing_member = true;
        assert!(matches!(
            plan(&work, &responses),
            Err(RecoveryError::Undecided { .. })
        ));
    }

    #[test]
    fn interrupted_attempt_does_not_change_the_outcome() {
        let mut lengths = [3 * CELL, CELL, 2 * CELL + 5, 2 * CELL + 1, ABSENT];
        let (work, responses) = group(0, &lengths);
        let plan = plan(&work, &responses).unwrap();
        let results = [Ok(StorageUuid(1)), Ok(StorageUuid(1)), Err("gone".into())];
        assert!(conclude(&work, &plan, &results).is_err());
        for participant in plan.participants {
            lengths[participant.location] = participant.new_length;
            assert_eq!(recover(0, lengths), Some((6 * CELL, vec![0, 2, 3])));
        }
    }
}
