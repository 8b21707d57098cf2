//! Quotas, and the usage that they limit.

use crate::storage::StorageType;
use crate::wire_struct;
use alloc::vec::Vec;

wire_struct! {
    /// The limits on a directory and everything under it.
    #[derive(Default)]
    pub struct Quota {
        /// The maximum number of files and directories, including the directory itself.
        pub names: Option<u64>,
        /// The maximum number of bytes, counting every replica.
        pub space: Option<u64>,
        /// The storage types that have a limit, sorted by type.
        pub types: Vec<TypeQuota>,
    }
}

impl Quota {
    /// Returns the limit on one storage type, in bytes.
    #[must_use]
    pub fn of_type(&self, storage_type: StorageType) -> Option<u64> {
        let mut types = self.types.iter();
        Some(types.find(|it| it.storage_type == storage_type)?.limit)
    }
}

wire_struct! {
    /// A limit on the space used on one storage type.
    #[derive(Copy)]
    pub struct TypeQuota {
        /// The type that the limit applies to.
        pub storage_type: StorageType,
        /// The maximum number of bytes, counting every replica.
        pub limit: u64,
    }
}

wire_struct! {
    /// A subtree's use of one storage type.
    #[derive(Copy)]
    pub struct TypeUsage {
        /// The type that the figures refer to.
        pub storage_type: StorageType,
        /// The bytes that storage policies assign to this type, wherever the replicas really are. As
        /// in HDFS, a file with no policy on itself or an ancestor counts toward no type.
        pub consumed: u64,
        /// The limit on `consumed`, if any.
        pub quota: Option<u64>,
    }
}

wire_struct! {
    /// The part of a subtree's totals that has been deleted or moved, but is still in a snapshot.
    #[derive(Copy, Default)]
    pub struct SnapshotUsage {
        /// The number of directories.
        pub directories: u64,
        /// The number of files.
        pub files: u64,
        /// The total length of the files, in bytes.
        pub length: u64,
        /// Bytes stored, counting every replica.
        pub space_consumed: u64,
    }
}
