//! Checks the health of a file's blocks.

use crate::args::FsckArgs;
use crate::availability_zones::{Dependence, ZoneTotals};
use crate::group;
use crate::policies::PolicySummary;
use hadal_client_core::{FileStatus, LocatedBlock, LocatedBlocks};
use hadal_proto::admin::{DatanodeState, DatanodeStatus};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::erasure::{EcPolicy, GroupHealth, LocatedGroup};
use hadal_proto::storage::StoragePolicy;
use hadal_proto::trash;
use hadal_types::BlockPoolId;
use std::collections::{BTreeMap, BTreeSet};

/// A block with fewer replicas than this is reported as "under minimal replication"
/// (`dfs.namenode.replication.min` in HDFS).
pub(crate) const MIN_REPLICATION: usize = 1;

/// The health of a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Condition {
    Healthy,
    /// The block is under-replicated.
    UnderReplicated,
    /// The block is over-replicated.
    OverReplicated,
    /// The block has no replicas, and cannot be decoded.
    Missing,
    /// All replicas are corrupt, or decoding would give the wrong bytes.
    Corrupt,
    /// The block is still being written.
    Open,
}

/// What the list of DataNodes reveals. It is empty unless the user is an operator.
#[derive(Default)]
pub(crate) struct ClusterState {
    /// The racks that have live DataNodes.
    pub(crate) racks: Names,
    states: BTreeMap<String, DatanodeState>,
    /// Whether there are several availability zones, and the NameNode spreads blocks over them.
    pub(crate) spreads_over_zones: bool,
}

impl ClusterState {
    pub(crate) fn new(nodes: &[DatanodeStatus]) -> Self {
        let live = nodes.iter().filter(|node| node.state.is_alive());
        Self {
            racks: live.clone().map(|node| node.rack.clone()).collect(),
            states: live.map(|node| (node.name.clone(), node.state)).collect(),
            spreads_over_zones: false,
        }
    }

    pub(crate) fn state_of(&self, node: &ReplicaTarget) -> Option<DatanodeState> {
        self.states.get(&node.name).copied()
    }

    /// Returns HDFS's word for the state of a replica of `block`, and the exit code for `-blockId`.
    pub(crate) fn replica_state(
        &self,
        block: &BlockCheck,
        node: &ReplicaTarget,
        args: &FsckArgs,
    ) -> (&'static str, i32) {
        match self.state_of(node) {
            _ if block.located.corrupt && block.group().is_none() => ("CORRUPT", 1),
            Some(DatanodeState::Decommissioned) => ("DECOMMISSIONED", 2),
            Some(DatanodeState::Decommissioning) => ("DECOMMISSIONING", 3),
            Some(DatanodeState::InMaintenance) if args.maintenance => ("IN MAINTENANCE", 4),
            Some(DatanodeState::EnteringMaintenance) if args.maintenance => {
                ("ENTERING MAINTENANCE", 5)
            }
            Some(DatanodeState::Stale) => ("STALE", 6),
            _ => ("HEALTHY", 0),
        }
    }
}

/// A block's replica counts, grouped by DataNode state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Replicas {
    pub(crate) live: usize,
    pub(crate) decommissioned: usize,
    pub(crate) decommissioning: usize,
}

impl Replicas {
    pub(crate) fn classify<'a>(
        nodes: impl Iterator<Item = &'a ReplicaTarget> + Clone,
        cluster: &ClusterState,
    ) -> Self {
        let count_on = |state| {
            nodes
                .clone()
                .filter(|node| cluster.state_of(node) == Some(state))
                .count()
        };
        let decommissioned = count_on(DatanodeState::Decommissioned);
        let decommissioning = count_on(DatanodeState::Decommissioning);
        Self {
            live: nodes.count() - decommissioned - decommissioning,
            decommissioned,
            decommissioning,
        }
    }
}

/// The result of checking one block, which may stand for a striped group.
pub(crate) struct BlockCheck {
    pub(crate) located: LocatedBlock,
    /// For an erasure-coded block, this counts the members of the whole group.
    pub(crate) replicas: Replicas,
    /// The number of live replicas or members when nothing is missing.
    pub(crate) expected: usize,
    pub(crate) condition: Condition,
    /// The rack that has all replicas, or more of the block's group than the group can lose.
    pub(crate) overloaded_rack: Option<String>,
    pub(crate) dependence: Dependence,
    /// Whether the block depends on one availability zone, although placement tries to avoid that.
    pub(crate) lacks_zones: bool,
}

impl BlockCheck {
    pub(crate) fn new(
        mut located: LocatedBlock,
        replication: usize,
        cluster: &ClusterState,
    ) -> Self {
        group::resolve_holders(&mut located);
        let (replicas, expected, condition) = match &located.group {
            Some(coded) => group::assess(&located, coded, cluster),
            None => {
                let replicas = Replicas::classify(located.locations.iter(), cluster);
                (
                    replicas,
                    replication,
                    condition(&located, replicas.live, replication),
                )
            }
        };
        let overloaded_rack = match &located.group {
            _ if condition == Condition::Open => None,
            Some(coded) => group::overloaded_rack(coded, cluster),
            None => sole_rack(&located)
                .filter(|_| replication > 1 && cluster.racks.len() > 1)
                .cloned(),
        };
        let dependence = match condition {
            Condition::Open | Condition::Missing | Condition::Corrupt => Dependence::default(),
            _ => Dependence::of(&located, |node| {
                use DatanodeState::{Decommissioned, InMaintenance, Stale};
                !matches!(
                    cluster.state_of(node),
                    Some(Decommissioned | InMaintenance | Stale)
                )
            }),
        };
        Self {
            overloaded_rack,
            lacks_zones: cluster.spreads_over_zones
                && expected > 1
                && !dependence.zones().is_empty(),
            dependence,
            located,
            replicas,
            expected,
            condition,
        }
    }

    pub(crate) fn group(&self) -> Option<&LocatedGroup> {
        self.located.group.as_deref()
    }

    pub(crate) fn is_badly_distributed(&self) -> bool {
        self.overloaded_rack.is_some() || self.lacks_zones
    }

    /// Returns whether some of the block's data is unreadable.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self.condition, Condition::Missing | Condition::Corrupt)
    }
}

/// The result of checking one file.
pub(crate) struct FileCheck {
    pub(crate) path: String,
    pub(crate) length: u64,
    pub(crate) replication: usize,
    pub(crate) policy: StoragePolicy,
    is_encrypted: bool,
    pub(crate) striping: Option<EcPolicy>,
    pub(crate) open: bool,
    /// Whether block recovery left the file shorter than its recorded length.
    pub(crate) has_lost_bytes: bool,
    pub(crate) pool: BlockPoolId,
    pub(crate) blocks: Vec<BlockCheck>,
}

impl FileCheck {
    pub(crate) fn new(
        path: String,
        status: &FileStatus,
        located: LocatedBlocks,
        cluster: &ClusterState,
    ) -> Self {
        let target_replication = usize::from(status.replication);
        let check = |block| BlockCheck::new(block, target_replication, cluster);
        let blocks = located.blocks.into_iter().map(check).collect();
        Self {
            path,
            length: located.file_length,
            replication: target_replication,
            policy: status.storage_policy.unwrap_or_default(),
            is_encrypted: status.is_encrypted,
            striping: located.ec_policy,
            open: located.under_construction,
            has_lost_bytes: status.has_lost_bytes,
            pool: located.pool,
            blocks,
        }
    }

    /// Returns the policy of a striped file, or the weakest one among a file's converted blocks.
    pub(crate) fn ec_policy(&self) -> Option<EcPolicy> {
        let policies = self
            .blocks
            .iter()
            .filter_map(|it| Some(it.group()?.group.policy));
        self.striping
            .or(policies.min_by_key(|policy| policy.parity()))
    }

    /// Iterates over the blocks, keeping those of one converted group together.
    pub(crate) fn by_group(&self) -> impl Iterator<Item = &[BlockCheck]> {
        let id = |block: &BlockCheck| block.group().map(|located| located.group.block.id);
        self.blocks
            .chunk_by(move |a, b| id(a).is_some() && id(a) == id(b))
    }

    /// Returns the number and total size of the blocks in the given condition.
    pub(crate) fn count(&self, condition: Condition) -> (u64, u64) {
        self.blocks
            .iter()
            .filter(|block| block.condition == condition)
            .fold((0, 0), |(count, bytes), block| {
                (count + 1, bytes + block.located.block.length)
            })
    }

    /// Returns whether any block is unreadable.
    pub(crate) fn has_lost_blocks(&self) -> bool {
        self.blocks.iter().any(BlockCheck::is_lost)
    }

    /// Returns whether the file and all its blocks are free of problems.
    pub(crate) fn has_no_problems(&self) -> bool {
        !self.has_lost_bytes
            && self.blocks.iter().all(|block| {
                matches!(block.condition, Condition::Healthy | Condition::Open)
                    && !block.is_badly_distributed()
            })
    }

    /// Takes any `.Trash` in a zone for the zone's own, which saves a call per file.
    fn is_in_trash(&self) -> bool {
        let path = &self.path;
        let mut zones = path.match_indices('/').map(|(at, _)| &path[..at]);
        trash::split(path).is_some()
            || (self.is_encrypted && zones.any(|zone| trash::split_in_zone(zone, path).is_some()))
    }
}

fn sole_rack(block: &LocatedBlock) -> Option<&String> {
    let mut racks = block.locations.iter().map(|it| &it.rack);
    racks.next().filter(|first| racks.all(|it| it == *first))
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
pub(crate) struct Tally {
    pub(crate) datanodes: Names,
    pub(crate) racks: Names,
    /// Whether the cluster's racks are known, without which placement cannot be judged.
    pub(crate) knows_racks: bool,
    pub(crate) default_replication: u16,
    pub(crate) directories: u64,
    pub(crate) files_with_lost_bytes: u64,
    /// The files and directories that were skipped because their paths are too long.
    pub(crate) unchecked_paths: u64,
    pub(crate) replicated: Totals,
    pub(crate) coded: Totals,
    pub(crate) policies: PolicySummary,
    pub(crate) availability_zones: ZoneTotals,
}

/// The totals for either replicated blocks or erasure coding groups. A group counts as one block.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
    pub(crate) blocks: u64,
    pub(crate) open_files: u64,
    pub(crate) open_bytes: u64,
    pub(crate) open_blocks: u64,
    pub(crate) min_replicated: u64,
    pub(crate) under: u64,
    pub(crate) over: u64,
    pub(crate) missing: u64,
    pub(crate) missing_bytes: u64,
    pub(crate) corrupt: u64,
    pub(crate) corrupt_files: u64,
    pub(crate) replicas: u64,
    pub(crate) replicas_expected: u64,
    pub(crate) replicas_missing: u64,
    pub(crate) badly_distributed: u64,
    pub(crate) unverified: u64,
    pub(crate) unverifiable: u64,
}

impl Totals {
    /// Counts one item of [`FileCheck::by_group`].
    fn add(&mut self, blocks: &[BlockCheck]) {
        let lost = || blocks.iter().filter(|block| block.is_lost());
        let block = lost().next().unwrap_or(&blocks[0]);
        self.bytes += blocks.iter().map(|it| it.located.block.length).sum::<u64>();
        if block.condition == Condition::Open {
            self.open_blocks += 1;
            return;
        }
        let live = block.replicas.live;
        self.blocks += 1;
        self.replicas += live as u64;
        self.replicas_expected += block.expected as u64;
        self.replicas_missing += block.expected.saturating_sub(live) as u64;
        let health = block.group().map(|located| located.health);
        self.min_replicated += u64::from(match health {
            Some(_) => !block.is_lost(),
            None => block.located.locations.len() >= MIN_REPLICATION,
        });
        self.unverified += u64::from(health == Some(GroupHealth::Unverified));
        self.unverifiable += u64::from(health == Some(GroupHealth::Unverifiable));
        self.badly_distributed += u64::from(block.is_badly_distributed());
        self.under += u64::from(block.condition == Condition::UnderReplicated);
        self.over += u64::from(block.condition == Condition::OverReplicated);
        self.corrupt += u64::from(block.condition == Condition::Corrupt);
        self.missing += u64::from(block.is_lost());
        self.missing_bytes += lost().map(|it| it.located.block.length).sum::<u64>();
    }
}

impl Tally {
    pub(crate) fn new(cluster: &ClusterState, default_replication: u16) -> Self {
        Self {
            datanodes: cluster.states.keys().cloned().collect(),
            racks: cluster.racks.clone(),
            knows_racks: !cluster.racks.is_empty(),
            default_replication,
            ..Self::default()
        }
    }

    pub(crate) fn verdict(&self) -> &'static str {
        if self.is_healthy() {
            "HEALTHY"
        } else {
            "CORRUPT"
        }
    }

    fn totals(&mut self, is_coded: bool) -> &mut Totals {
        if is_coded {
            &mut self.coded
        } else {
            &mut self.replicated
        }
    }

    /// Counts a file that is open for writing and excluded from the check.
    pub(crate) fn add_open(&mut self, located: &LocatedBlocks) {
        let totals = self.totals(located.ec_policy.is_some());
        totals.open_files += 1;
        totals.open_bytes += located.file_length;
        totals.open_blocks += located.blocks.len() as u64;
    }

    /// Adds a checked file to the totals.
    pub(crate) fn add(&mut self, file: &FileCheck) {
        self.totals(file.ec_policy().is_some()).files += 1;
        self.files_with_lost_bytes += u64::from(file.has_lost_bytes);
        if let Some(lost) = file.blocks.iter().find(|block| block.is_lost()) {
            self.totals(lost.group().is_some()).corrupt_files += 1;
        }
        for blocks in file.by_group() {
            self.totals(blocks[0].group().is_some()).add(blocks);
            self.availability_zones.add(&blocks[0].dependence);
        }
        // Blocks in the trash stay where they are, so no policy applies to them.
        let is_in_trash = file.is_in_trash();
        // As in HDFS, policies that mix storage types do not apply to striped files.
        let policy = match file.policy {
            StoragePolicy::Warm | StoragePolicy::OneSsd if file.striping.is_some() => {
                StoragePolicy::default()
            }
            policy => policy,
        };
        for block in &file.blocks {
            for node in &block.located.locations {
                self.datanodes.insert(node.name.clone());
                self.racks.insert(node.rack.clone());
            }
            if block.condition != Condition::Open && !is_in_trash {
                self.policies.add(policy, &block.located);
            }
        }
    }

    /// Returns whether every block is readable, and no file has lost bytes.
    pub(crate) fn is_healthy(&self) -> bool {
        self.replicated.missing == 0 && self.coded.missing == 0 && self.files_with_lost_bytes == 0
    }
}

/// A set of distinct names, used for counting.
pub(crate) type Names = BTreeSet<String>;

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use hadal_proto::client::BlockToken;
    use hadal_types::{Block, BlockId, DatanodeUuid, GenerationStamp, InodeId, StorageUuid};

    /// Builds a file with a replication factor of 3. Each entry in `replicas` adds a ten-byte block
    /// with that many replicas.
    pub(crate) fn file(path: &str, replicas: &[usize], corrupt: bool) -> FileCheck {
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
                    http_port: 0,
                    host_name: Default::default(),
                    is_restarting: false,
                })
                .collect(),
            corrupt,
            under_construction: false,
            lacks_members: false,
            corrupt_replicas: 0,
            token: BlockToken::default(),
            group: None,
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
            ec_policy: None,
            is_encrypted: false,
            version: None,
            digest: None,
            checksum_kind: None,
            has_lost_bytes: false,
            encryption: None,
        };
        let located = LocatedBlocks {
            pool: BlockPoolId("BP-1".into()),
            inode: InodeId(2),
            file_length: status.length,
            under_construction: false,
            blocks: replicas.iter().enumerate().map(block).collect(),
            is_readable: true,
            is_in_snapshot: false,
            tail: None,
            ec_policy: None,
            encryption: None,
        };
        FileCheck::new(path.into(), &status, located, &cluster())
    }

    pub(crate) fn cluster() -> ClusterState {
        let states = [
            ("dn8".into(), DatanodeState::Decommissioned),
            ("dn9".into(), DatanodeState::Decommissioning),
            ("dn10".into(), DatanodeState::Decommissioning),
        ];
        ClusterState {
            racks: Names::new(),
            states: states.into(),
            spreads_over_zones: false,
        }
    }

    #[test]
    fn replicas_on_one_of_several_racks_are_misplaced() {
        let mut cluster = cluster();
        cluster.racks.extend(["/a".into(), "/default-rack".into()]);
        let mut block = file("/f", &[3], false).blocks.remove(0).located;
        assert!(
            BlockCheck::new(block.clone(), 3, &cluster)
                .overloaded_rack
                .is_some()
        );
        block.locations[1].rack = "/a".into();
        assert!(
            BlockCheck::new(block, 3, &cluster)
                .overloaded_rack
                .is_none()
        );
    }

    #[test]
    fn replicas_must_be_known_to_be_in_two_availability_zones() {
        let mut block = file("/f", &[2], false).blocks.remove(0).located;
        block.locations[0].rack = "/a/1".into();
        let only_a = || Dependence::Zones(["/a".into()].into());
        for (name, rack, expected) in [
            ("dn1", "/b/1", Dependence::default()),
            ("dn1", "/a/2", only_a()),
            ("dn1", "/default-rack", Dependence::Unknown),
            // This node is decommissioned.
            ("dn8", "/b/1", only_a()),
        ] {
            let other = &mut block.locations[1];
            (other.name, other.rack) = (name.into(), rack.into());
            assert_eq!(
                BlockCheck::new(block.clone(), 2, &cluster()).dependence,
                expected
            );
        }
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
    fn shortened_file_is_reported_but_not_eligible_for_deletion() {
        let shortened = FileCheck {
            has_lost_bytes: true,
            ..file("/a", &[3], false)
        };
        let mut tally = Tally::default();
        tally.add(&shortened);
        assert!(!tally.is_healthy() && !shortened.has_no_problems());
        assert!(!shortened.has_lost_blocks());
    }

    #[test]
    fn missing_block_makes_tally_unhealthy() {
        let mut tally = Tally::default();
        tally.add(&file("/a", &[3, 1], false));
        assert!(tally.is_healthy());
        let totals = &tally.replicated;
        assert_eq!(
            (totals.blocks, totals.under, totals.replicas_missing),
            (2, 1, 2)
        );
        tally.add(&file("/b", &[0], false));
        assert!(!tally.is_healthy());
        let totals = &tally.replicated;
        assert_eq!((totals.corrupt_files, totals.missing_bytes), (1, 10));
    }
}
