//! Storage types, and the policies that choose among them.

use crate::wire_enum;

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
}
