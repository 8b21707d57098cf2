//! Checks the health of a file's blocks.

use super::policies::PolicySummary;
use hadal_client::{FileStatus, LocatedBlock, LocatedBlocks};
use hadal_proto::storage::StoragePolicy;
use hadal_types::BlockPoolId;
use std::collections::BTreeSet;

/// A block with fewer replicas than this is reported as "under minimal replication"
/// (`dfs.namenode.replication.min` in HDFS).
pub(super) const MIN_REPLICATION: usize = 1;

/// The health of a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition {
    Healthy,
    /// The block is under-replicated.
    UnderReplicated,
    /// The block is over-replicated.
    OverReplicated,
    /// The block has no replicas.
    Missing,
    /// All replicas are corrupt.
    Corrupt,
    /// The block is still being written.
    Open,
}

/// DataNodes that are decommissioning or decommissioned. As in HDFS, their replicas do not count as
/// live.
#[derive(Default)]
pub(super) struct LeavingNodes {
    pub(super) decommissioned: Names,
    pub(super) decommissioning: Names,
}

/// A block's replica counts, grouped by DataNode state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Replicas {
    pub(super) live: usize,
    pub(super) decommissioned: usize,
    pub(super) decommissioning: usize,
}

impl Replicas {
    fn classify(block: &LocatedBlock, leaving: &LeavingNodes) -> Self {
        let count_on = |names: &Names| {
            let nodes = block.locations.iter();
            nodes.filter(|node| names.contains(&node.name)).count()
        };
        let decommissioned = count_on(&leaving.decommissioned);
        let decommissioning = count_on(&leaving.decommissioning);
        Self {
            live: block.locations.len() - decommissioned - decommissioning,
            decommissioned,
            decommissioning,
        }
    }
}

/// The result of checking one block.
pub(super) struct BlockCheck {
    pub(super) located: LocatedBlock,
    pub(super) replicas: Replicas,
    pub(super) condition: Condition,
}

/// The result of checking one file.
pub(super) struct FileCheck {
    pub(super) path: String,
    pub(super) length: u64,
    pub(super) replication: usize,
    pub(super) policy: StoragePolicy,
    pub(super) open: bool,
    pub(super) pool: BlockPoolId,
    pub(super) blocks: Vec<BlockCheck>,
}

impl FileCheck {
    pub(super) fn new(
        path: String,
        status: &FileStatus,
        located: LocatedBlocks,
        leaving: &LeavingNodes,
    ) -> Self {
        let target_replication = usize::from(status.replication);
        let check = |block: LocatedBlock| {
            let replicas = Replicas::classify(&block, leaving);
            BlockCheck {
                condition: condition(&block, replicas.live, target_replication),
                replicas,
                located: block,
            }
        };
        let blocks = located.blocks.into_iter().map(check).collect();
        Self {
            path,
            length: located.file_length,
            replication: target_replication,
            policy: status.storage_policy.unwrap_or_default(),
            open: located.under_construction,
            pool: located.pool,
            blocks,
        }
    }

    /// Returns the number and total size of the blocks in the given condition.
    pub(super) fn count(&self, condition: Condition) -> (u64, u64) {
        self.blocks
            .iter()
            .filter(|block| block.condition == condition)
            .fold((0, 0), |(count, bytes), block| {
                (count + 1, bytes + block.located.block.length)
            })
    }

    /// Returns whether any block is unreadable.
    pub(super) fn has_lost_blocks(&self) -> bool {
        let lost =
            |block: &BlockCheck| matches!(block.condition, Condition::Missing | Condition::Corrupt);
        self.blocks.iter().any(lost)
    }

    /// Returns whether every block is free of problems.
    pub(super) fn has_no_problems(&self) -> bool {
        self.blocks
            .iter()
            .all(|block| matches!(block.condition, Condition::Healthy | Condition::Open))
    }
}

fn condition(block: &LocatedBlock, live: usize, target_replication: usize) -> Condition {
    if block.under_construction {
        Condition::Open
    } else if block.corrupt {
        Condition::Corrupt
    } else if block.locations.is_empty() {
        Condition::Missing
    } else if live < target_replication {
        Condition::UnderReplicated
    } else if live > target_replication {
        Condition::OverReplicated
    } else {
        Condition::Healthy
    }
}

/// Totals across all files.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) datanodes: Names,
    pub(super) racks: Names,
    pub(super) default_replication: u16,
    pub(super) directories: u64,
    pub(super) files: u64,
    pub(super) bytes: u64,
    pub(super) blocks: u64,
    pub(super) open_files: u64,
    pub(super) open_bytes: u64,
    pub(super) open_blocks: u64,
    pub(super) min_replicated: u64,
    pub(super) under: u64,
    pub(super) over: u64,
    pub(super) missing: u64,
    pub(super) missing_bytes: u64,
    pub(super) corrupt: u64,
    pub(super) corrupt_files: u64,
    pub(super) replicas: u64,
    pub(super) replicas_expected: u64,
    pub(super) replicas_missing: u64,
    pub(super) policies: PolicySummary,
}

impl Tally {
    /// Counts a file that is open for writing and excluded from the check.
    pub(super) fn add_open(&mut self, located: &LocatedBlocks) {
        self.open_files += 1;
        self.open_bytes += located.file_length;
        self.open_blocks += located.blocks.len() as u64;
    }

    /// Adds a checked file to the totals.
    pub(super) fn add(&mut self, file: &FileCheck) {
        self.files += 1;
        self.bytes += file.length;
        let mut is_corrupt = false;
        for block in &file.blocks {
            for node in &block.located.locations {
                self.datanodes.insert(node.name.clone());
                self.racks.insert(node.rack.clone());
            }
            if block.condition == Condition::Open {
                self.open_blocks += 1;
                continue;
            }
            let live = block.replicas.live;
            self.blocks += 1;
            self.policies.add(file.policy, &block.located);
            self.replicas += live as u64;
            self.replicas_expected += file.replication as u64;
            self.replicas_missing += file.replication.saturating_sub(live) as u64;
            self.min_replicated += u64::from(block.located.locations.len() >= MIN_REPLICATION);
            match block.condition {
                Condition::UnderReplicated => self.under += 1,
                Condition::OverReplicated => self.over += 1,
                Condition::Missing | Condition::Corrupt => {
                    is_corrupt = true;
                    self.missing_bytes += block.located.block.length;
                    self.missing += 1;
                    self.corrupt += u64::from(block.condition == Condition::Corrupt);
                }
                Condition::Healthy | Condition::Open => {}
            }
        }
        self.corrupt_files += u64::from(is_corrupt);
    }

    /// Returns whether every block is readable.
    pub(super) fn is_healthy(&self) -> bool {
        self.missing == 0 && self.corrupt == 0
    }
}

/// A set of distinct names, used for counting.
pub(super) type Names = BTreeSet<String>;

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use hadal_proto::client::{BlockToken, ReplicaTarget};
    use hadal_types::{Block, BlockId, DatanodeUuid, GenerationStamp, InodeId, StorageUuid};

    /// Builds a file with a replication factor of 3. Each entry in `replicas` adds a ten-byte block
    /// with that many replicas.
    pub(in crate::admin::fsck) fn file(path: &str, replicas: &[usize], corrupt: bool) -> FileCheck {
        let block = |(at, replicas): (usize, &usize)| LocatedBlock {
            block: Block {
                id: BlockId(at as u64 + 1),
                generation_stamp: GenerationStamp(1001),
                length: 10,
            },
            offset: at as u64 * 10,
            locations: (0..*replicas)
                .map(|node| ReplicaTarget {
                    datanode: DatanodeUuid(node as u128),
                    storage: StorageUuid(node as u128),
                    name: format!("dn{node}"),
                    address: ([127, 0, 0, 1], node as u16).into(),
                    shards: 1,
                    rack: "/default-rack".into(),
                    storage_type: Default::default(),
                })
                .collect(),
            corrupt,
            under_construction: false,
            lacks_members: false,
            corrupt_replicas: 0,
            token: BlockToken::default(),
        };
        let status = FileStatus {
            name: String::new(),
            inode: InodeId(2),
            is_dir: false,
            length: replicas.len() as u64 * 10,
            replication: 3,
            block_size: 10,
            modified_ms: 0,
            accessed_ms: 0,
            permission: 0o644,
            owner: String::new(),
            group: String::new(),
            children: 0,
            under_construction: false,
            locations: None,
            has_acl: false,
            is_snapshottable: false,
            storage_policy: None,
        };
        let located = LocatedBlocks {
            pool: BlockPoolId("BP-1".into()),
            inode: InodeId(2),
            file_length: status.length,
            under_construction: false,
            blocks: replicas.iter().enumerate().map(block).collect(),
            is_readable: true,
            tail: None,
        };
        let leaving = LeavingNodes {
            decommissioned: [String::from("dn8")].into(),
            decommissioning: [String::from("dn9"), String::from("dn10")].into(),
        };
        FileCheck::new(path.into(), &status, located, &leaving)
    }

    #[test]
    fn replicas_on_leaving_datanodes_are_not_live() {
        // Three of the 11 DataNodes are decommissioning or decommissioned.
        let file = file("/f", &[11, 3], false);
        let expected = Replicas {
            live: 8,
            decommissioned: 1,
            decommissioning: 2,
        };
        assert_eq!(file.blocks[0].replicas, expected);
        assert_eq!(file.blocks[1].replicas.live, 3);
        let block = &file.blocks[0].located;
        assert_eq!(condition(block, 2, 3), Condition::UnderReplicated);
        assert_eq!(
            condition(block, 0, 3),
            Condition::UnderReplicated,
            "the block is still readable"
        );
    }

    #[test]
    fn block_condition_depends_on_replicas() {
        let conditions: Vec<Condition> = file("/f", &[3, 2, 4, 0], false)
            .blocks
            .iter()
            .map(|block| block.condition)
            .collect();
        assert_eq!(
            conditions,
            [
                Condition::Healthy,
                Condition::UnderReplicated,
                Condition::OverReplicated,
                Condition::Missing
            ]
        );
        assert_eq!(
            file("/f", &[1], true).blocks[0].condition,
            Condition::Corrupt
        );
    }

    #[test]
    fn missing_block_makes_tally_unhealthy() {
        let mut tally = Tally::default();
        tally.add(&file("/a", &[3, 1], false));
        assert!(tally.is_healthy());
        assert_eq!(
            (tally.blocks, tally.under, tally.replicas_missing),
            (2, 1, 2)
        );
        tally.add(&file("/b", &[0], false));
        assert!(!tally.is_healthy());
        assert_eq!((tally.corrupt_files, tally.missing_bytes), (1, 10));
    }
}
