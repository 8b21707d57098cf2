//! Tracks replicas that failed a reader's checksum verification, and decides when to report them as
//! corrupt.
//!
//! To a reader with faulty memory, every replica looks corrupt. A mismatch is therefore reported
//! only after the same reader has verified the same bytes from another replica. HDFS does the same
//! in `reportCheckSumFailure`, noting that such a client "might be handicapped".

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;
use hadal_proto::client::BadReplica;
use hadal_types::{BlockId, DatanodeUuid};

/// The maximum number of mismatches to remember. The oldest is dropped first. A reader sees few
/// mismatches, and DataNodes verify their own replicas anyway.
const SUSPECTS_MAX: usize = 64;

/// Mismatches that a reader has found but not yet checked against another replica.
#[derive(Clone, Debug, Default)]
pub struct SuspectReplicas {
    /// Each suspect replica, with the block offset of the chunk that failed verification.
    pending: VecDeque<(BadReplica, u64)>,
}

impl SuspectReplicas {
    /// Records a checksum mismatch in the chunk of `replica` at block offset `at`. Returns `true`
    /// if the replica should be reported immediately, because the block has no other replica to
    /// compare it with.
    #[must_use]
    pub fn handle_mismatch(&mut self, replica: &BadReplica, at: u64, locations: usize) -> bool {
        if locations <= 1 {
            return true;
        }
        let is_duplicate = |(other, from): &(BadReplica, u64)| {
            other.block == replica.block && other.datanode == replica.datanode && *from == at
        };
        if !self.pending.iter().any(is_duplicate) {
            if self.pending.len() == SUSPECTS_MAX {
                self.pending.pop_front();
            }
            self.pending.push_back((replica.clone(), at));
        }
        false
    }

    /// Records that the range `bytes` was read from `node` and passed verification. Returns the
    /// other replicas that had a mismatch in this range, which should now be reported. If `node`
    /// itself had a mismatch in this range, that mismatch is forgotten.
    #[must_use]
    pub fn handle_verified(
        &mut self,
        block: BlockId,
        node: DatanodeUuid,
        bytes: &Range<u64>,
    ) -> Vec<BadReplica> {
        let mut bad: Vec<BadReplica> = Vec::new();
        self.pending.retain(|(replica, at)| {
            let compared = replica.block.id == block && bytes.contains(at);
            let listed = bad.iter().any(|listed| listed.datanode == replica.datanode);
            if compared && replica.datanode != node && !listed {
                bad.push(replica.clone());
            }
            !compared
        });
        bad
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use hadal_types::{Block, GenerationStamp, StorageUuid};

    fn replica(id: u64, node: u128) -> BadReplica {
        BadReplica {
            block: Block {
                id: BlockId(id),
                generation_stamp: GenerationStamp(1),
                length: 100_000,
            },
            datanode: DatanodeUuid(node),
            storage: StorageUuid(node),
        }
    }

    const ALL: Range<u64> = 0..65_536;

    #[test]
    fn mismatches_are_reported_after_another_replica_verifies() {
        let mut suspects = SuspectReplicas::default();
        assert!(!suspects.handle_mismatch(&replica(7, 1), 4_096, 3));
        assert!(!suspects.handle_mismatch(&replica(7, 2), 0, 3));
        let third = DatanodeUuid(3);
        assert!(
            suspects.handle_verified(BlockId(8), third, &ALL).is_empty(),
            "a different block confirms nothing"
        );
        assert!(
            suspects
                .handle_verified(BlockId(7), third, &(8_192..65_536))
                .is_empty(),
            "a different byte range confirms nothing"
        );
        let reported = suspects.handle_verified(BlockId(7), third, &ALL);
        assert_eq!(reported, vec![replica(7, 1), replica(7, 2)]);
        assert!(
            suspects.handle_verified(BlockId(7), third, &ALL).is_empty(),
            "each replica should be reported only once"
        );
    }

    #[test]
    fn replica_that_verifies_on_retry_is_cleared() {
        let mut suspects = SuspectReplicas::default();
        assert!(!suspects.handle_mismatch(&replica(7, 1), 0, 2));
        assert!(!suspects.handle_mismatch(&replica(7, 2), 0, 2));
        let reported = suspects.handle_verified(BlockId(7), DatanodeUuid(1), &ALL);
        assert_eq!(reported, vec![replica(7, 2)]);
    }

    #[test]
    fn sole_replica_is_reported_immediately() {
        let mut suspects = SuspectReplicas::default();
        assert!(suspects.handle_mismatch(&replica(7, 1), 0, 1));
        assert!(
            suspects
                .handle_verified(BlockId(7), DatanodeUuid(2), &ALL)
                .is_empty()
        );
    }

    #[test]
    fn faulty_reader_reports_nothing_and_uses_bounded_memory() {
        let mut suspects = SuspectReplicas::default();
        for round in 0..4 {
            for id in 0..100 {
                for node in 0..3 {
                    let at = round * 4_096;
                    assert!(!suspects.handle_mismatch(&replica(id, node), at, 3));
                }
            }
        }
        assert_eq!(suspects.pending.len(), SUSPECTS_MAX);
    }
}
