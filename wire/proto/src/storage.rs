//! Storage types, and the policies that choose among them.

use crate::wire_enum;
use alloc::vec::Vec;
use core::fmt;

wire_enum! {
    /// The kind of device behind a DataNode directory.
    #[derive(Copy, PartialOrd, Ord, Hash, Default)]
    pub enum StorageType {
        /// Flash storage.
        0 => Ssd,
        /// An ordinary disk.
        #[default]
        1 => Disk,
        /// Dense, slow storage for data that is rarely read.
        2 => Archive,
    }
}

impl StorageType {
    /// Every type, in HDFS's order.
    pub const ALL: [Self; 3] = [Self::Ssd, Self::Disk, Self::Archive];

    /// Returns HDFS's name for the type.
    #[must_use]
    pub fn hdfs_name(self) -> &'static str {
        match self {
            Self::Ssd => "SSD",
            Self::Disk => "DISK",
            Self::Archive => "ARCHIVE",
        }
    }

    /// Parses HDFS's name for a type, ignoring case.
    #[must_use]
    pub fn from_hdfs_name(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|it| it.hdfs_name().eq_ignore_ascii_case(name))
    }
}

wire_enum! {
    /// Determines which storage types hold a file's replicas. The tags are HDFS's policy IDs.
    #[derive(Copy, PartialOrd, Ord, Hash, Default)]
    pub enum StoragePolicy {
        /// All replicas are on ARCHIVE.
        2 => Cold,
        /// One replica is on DISK, and the others are on ARCHIVE.
        5 => Warm,
        /// All replicas are on DISK.
        #[default]
        7 => Hot,
        /// One replica is on SSD, and the others are on DISK.
        10 => OneSsd,
        /// All replicas are on SSD.
        12 => AllSsd,
    }
}

impl StoragePolicy {
    /// Every policy, in HDFS's order.
    pub const ALL: [Self; 5] = [
        Self::Cold,
        Self::Warm,
        Self::Hot,
        Self::OneSsd,
        Self::AllSsd,
    ];

    /// Returns HDFS's name for the policy.
    #[must_use]
    pub fn hdfs_name(self) -> &'static str {
        match self {
            Self::Cold => "COLD",
            Self::Warm => "WARM",
            Self::Hot => "HOT",
            Self::OneSsd => "ONE_SSD",
            Self::AllSsd => "ALL_SSD",
        }
    }

    /// Returns the storage type of the first replica, and that of all other replicas.
    #[must_use]
    pub fn types(self) -> (StorageType, StorageType) {
        use StorageType::{Archive, Disk, Ssd};
        match self {
            Self::Cold => (Archive, Archive),
            Self::Warm => (Disk, Archive),
            Self::Hot => (Disk, Disk),
            Self::OneSsd => (Ssd, Disk),
            Self::AllSsd => (Ssd, Ssd),
        }
    }

    /// Returns the policy if it applies to the members of erasure coding groups. As in HDFS, one that
    /// treats the first replica differently does not.
    #[must_use]
    pub fn for_groups(self) -> Option<Self> {
        let (first, others) = self.types();
        (first == others).then_some(self)
    }

    /// Parses HDFS's name for a policy, ignoring case.
    #[must_use]
    pub fn from_hdfs_name(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|it| it.hdfs_name().eq_ignore_ascii_case(name))
    }

    /// Returns the policy's distinct types, starting with that of the first replica.
    #[must_use]
    pub fn distinct_types(self) -> Vec<StorageType> {
        let (first, others) = self.types();
        let mut types = alloc::vec![first, others];
        types.dedup();
        types
    }

    /// Returns the types that a new block may use if the policy's own types have no room.
    #[must_use]
    pub fn creation_fallbacks(self) -> &'static [StorageType] {
        use StorageType::{Archive, Disk, Ssd};
        match self {
            Self::Cold | Self::Hot => &[],
            Self::Warm => &[Disk, Archive],
            Self::OneSsd => &[Ssd, Disk],
            Self::AllSsd => &[Disk],
        }
    }

    /// Like [`Self::creation_fallbacks`], but for another replica of an existing block.
    #[must_use]
    pub fn replication_fallbacks(self) -> &'static [StorageType] {
        match self {
            Self::Hot => &[StorageType::Archive],
            _ => self.creation_fallbacks(),
        }
    }
}

/// Matches HDFS's `BlockStoragePolicy.toString`.
impl fmt::Display for StoragePolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |types: &[StorageType]| hdfs_names(types).join(", ");
        write!(
            f,
            "BlockStoragePolicy{{{}:{}, storageTypes=[{}], creationFallbacks=[{}], replicationFallbacks=[{}]}}",
            self.hdfs_name(),
            self.tag(),
            list(&self.distinct_types()),
            list(self.creation_fallbacks()),
            list(self.replication_fallbacks())
        )
    }
}

/// Returns HDFS's name for each type.
#[must_use]
pub fn hdfs_names(types: &[StorageType]) -> Vec<&'static str> {
    types.iter().map(|it| it.hdfs_name()).collect()
}

/// Compares a block's replicas with its policy. For each storage type, this holds the number of
/// replicas that the policy requires minus the number that exist.
#[derive(Clone, Copy, Debug)]
pub struct PolicyFit([isize; StorageType::ALL.len()]);

impl PolicyFit {
    /// Compares `replicas` with what `policy` requires for a replication factor.
    #[must_use]
    pub fn new(
        policy: StoragePolicy,
        replication: usize,
        replicas: impl IntoIterator<Item = StorageType>,
    ) -> Self {
        let (first, others) = policy.types();
        let mut fit = Self([0; StorageType::ALL.len()]);
        fit.0[first as usize] += 1;
        fit.0[others as usize] += replication.saturating_sub(1).cast_signed();
        for replica in replicas {
            fit.add(replica);
        }
        fit
    }

    /// Counts another replica.
    pub fn add(&mut self, storage_type: StorageType) {
        self.0[storage_type as usize] -= 1;
    }

    /// Returns whether the policy requires more replicas on this type.
    #[must_use]
    pub fn lacks(&self, storage_type: StorageType) -> bool {
        self.0[storage_type as usize] > 0
    }

    /// Returns whether this type has more replicas than the policy requires.
    #[must_use]
    pub fn has_surplus(&self, storage_type: StorageType) -> bool {
        self.0[storage_type as usize] < 0
    }

    /// Returns whether a replica should move from one type to another.
    #[must_use]
    pub fn needs_move(&self) -> bool {
        self.0.iter().any(|it| *it > 0) && self.0.iter().any(|it| *it < 0)
    }
}
