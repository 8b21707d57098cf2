//! Errors of the other side, in a form on which the caller can act.

use crate::codec::NotInVersion;
use crate::wire_enum;
use crate::wire_struct;
use alloc::string::{String, ToString};
use core::fmt;

wire_enum! {
    /// The kind of a remote error; each has the Hadoop exception users know it by ([`FaultClass::hadoop_name`]).
    #[derive(Copy, PartialOrd, Ord, Hash)]
    pub enum FaultClass {
        /// No such file, directory, block or replica.
        0 => NotFound,
        /// The target exists already.
        1 => AlreadyExists,
        /// Permission denied.
        2 => AccessDenied,
        /// A path component is a file.
        3 => ParentNotDirectory,
        /// A directory was given where a file is needed.
        4 => IsDirectory,
        /// Recursive removal was not asked for.
        5 => NotEmpty,
        /// The path or a name in it is malformed, or another argument is out of range.
        6 => InvalidArgument,
        /// The namespace is read-only. `value` 0: an operator turned safe mode on. 1: it ends by itself once enough blocks are
        /// reported.
        7 => SafeMode,
        /// This NameNode is not the active one; `hint` names who is, when known.
        8 => Standby,
        /// A majority of JournalNodes does not answer; the message names them.
        9 => JournalUnavailable,
        /// The caller does not hold the file's lease.
        10 => LeaseExpired,
        /// The file is open for writing: `value` is its inode, `hint` the client that holds its lease.
        11 => AlreadyBeingCreated,
        /// Lease or block recovery is under way; try again.
        12 => RecoveryInProgress,
        /// The previous block has not reached minimal replication; try again.
        13 => NotReplicatedYet,
        /// No DataNode can take the block; try again or add nodes.
        14 => NoDatanodes,
        /// Over a quota.
        15 => QuotaExceeded,
        /// The operation exists in HDFS, but not in this version.
        16 => Unsupported,
        /// Over a bound; try again after `value` milliseconds.
        17 => Busy,
        /// The DataNode must register first.
        18 => UnregisteredNode,
        /// The software of one side is too old for the other.
        19 => IncorrectVersion,
        /// Another cluster, namespace or block pool.
        20 => IdentityMismatch,
        /// A newer writer was promised epoch `value`.
        21 => Fenced,
        /// The journal lacks what the request builds on; it expects txid `value` next.
        22 => OutOfSync,
        /// The disk under it failed or is full.
        23 => DiskFailed,
        /// A checksum did not match.
        24 => Corrupt,
        /// The replica or block has another generation stamp or state.
        25 => StaleReplica,
        /// The caller's role does not allow it.
        26 => Forbidden,
        /// The message could not be decoded.
        27 => BadRequest,
        /// The node is starting or stopping, or lost the active role before the outcome was known; try again.
        28 => Retry,
        /// This JournalNode may have forgotten promises and does not vote.
        29 => Learner,
        /// Anything else: a bug worth reporting.
        30 => Internal,
        /// This DataNode is about to restart, and a writer may wait for it (HDFS: out-of-band acknowledgement).
        31 => Restarting,
        /// Another shard of this DataNode owns the block, because its number of shards has changed. Ask the NameNode for the
        /// locations again.
        32 => WrongShard,
        /// A DataNode does not accept the caller's block token: it expired, or is for something else. Ask the NameNode for the
        /// locations again, which come with a new one.
        33 => InvalidToken,
    }
}

wire_enum! {
    /// The exception that HDFS throws, for faults where the class alone does not determine it.
    /// Hadoop's clients match on these; Hadal's own client needs only the class.
    #[derive(Copy)]
    pub enum JavaException {
        /// A plain `IOException`.
        0 => Io,
        /// `HadoopIllegalArgumentException`.
        1 => HadoopIllegalArgument,
        /// `InvalidPathException`.
        2 => InvalidPath,
        /// `AssertionError`, which HDFS throws for a relative path.
        3 => Assertion,
        /// `AccessControlException`.
        4 => AccessControl,
        /// `PathComponentTooLongException`.
        5 => PathComponentTooLong,
        /// `PathIsNotDirectoryException`.
        6 => PathIsNotDirectory,
        /// `DirectoryListingStartAfterNotFoundException`.
        7 => StartAfterNotFound,
        /// `AclException`.
        8 => Acl,
        /// `XAttrNotFoundException`.
        9 => XAttrNotFound,
        /// `SnapshotException`.
        10 => Snapshot,
        /// `SafeModeException`, even though safe mode will end by itself.
        11 => SafeMode,
        /// `SnapshotAccessControlException`.
        12 => SnapshotAccessControl,
    }
}

wire_struct! {
    /// A remote error.
    pub struct Fault {
        /// What kind; programs decide by it.
        pub class: FaultClass,
        /// For people: names the thing, the value and the remedy.
        pub message: String,
        /// A number some classes carry (milliseconds, an epoch, a txid).
        pub value: u64,
        /// A name some classes carry (the active NameNode's id).
        pub hint: String,
        /// What HDFS throws in this case, if that is not the usual exception for the class.
        pub exception: Option<JavaException>,
    }
}

/// The value of a [`FaultClass::Retry`] that [`Fault::interrupted`] makes.
const INTERRUPTED: u64 = 1;

impl Fault {
    /// A fault of this class.
    #[must_use]
    pub fn new(class: FaultClass, message: impl Into<String>) -> Self {
        Self {
            class,
            message: message.into(),
            value: 0,
            hint: String::new(),
            exception: None,
        }
    }

    /// The NameNode lost the active role while it worked on a long call. The call may have been the reason, so clients do
    /// not repeat it often.
    #[must_use]
    pub fn interrupted(message: impl Into<String>) -> Self {
        Self::new(FaultClass::Retry, message).with_value(INTERRUPTED)
    }

    /// Whether this is [`Self::interrupted`].
    #[must_use]
    pub fn is_interrupted(&self) -> bool {
        self.class == FaultClass::Retry && self.value == INTERRUPTED
    }

    /// With the number its class carries.
    #[must_use]
    pub fn with_value(self, value: u64) -> Self {
        Self { value, ..self }
    }

    /// With the name its class carries.
    #[must_use]
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self {
            hint: hint.into(),
            ..self
        }
    }

    /// With the exception that Hadoop's clients get instead of the usual one for the class.
    #[must_use]
    pub fn thrown_as(self, exception: JavaException) -> Self {
        Self {
            exception: Some(exception),
            ..self
        }
    }

    /// Whether the same call may succeed a little later, at this or another NameNode.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        // Safe mode after a start ends by itself, so waiting helps. HDFS wraps this one in a RetriableException, too.
        (self.class == FaultClass::SafeMode && self.value > 0)
            || matches!(
                self.class,
                FaultClass::Standby
                    | FaultClass::JournalUnavailable
                    | FaultClass::RecoveryInProgress
                    | FaultClass::NotReplicatedYet
                    | FaultClass::Busy
                    | FaultClass::Retry
            )
    }
}

impl FaultClass {
    /// The exception Hadoop users know this by.
    #[must_use]
    pub fn hadoop_name(self) -> &'static str {
        match self {
            Self::NotFound => "FileNotFoundException",
            Self::AlreadyExists => "FileAlreadyExistsException",
            Self::AccessDenied => "AccessControlException",
            Self::ParentNotDirectory => "ParentNotDirectoryException",
            Self::IsDirectory => "PathIsDirectoryException",
            Self::NotEmpty => "PathIsNotEmptyDirectoryException",
            Self::InvalidArgument => "IllegalArgumentException",
            Self::SafeMode => "SafeModeException",
            Self::Standby => "StandbyException",
            Self::JournalUnavailable => "QuorumException",
            Self::LeaseExpired => "LeaseExpiredException",
            Self::AlreadyBeingCreated => "AlreadyBeingCreatedException",
            Self::RecoveryInProgress => "RecoveryInProgressException",
            Self::NotReplicatedYet => "NotReplicatedYetException",
            Self::NoDatanodes => "IOException",
            Self::QuotaExceeded => "QuotaExceededException",
            Self::Unsupported => "UnsupportedOperationException",
            Self::Busy | Self::Retry | Self::Restarting | Self::WrongShard => "RetriableException",
            Self::UnregisteredNode => "UnregisteredNodeException",
            Self::IncorrectVersion => "IncorrectVersionException",
            Self::IdentityMismatch => "InconsistentFSStateException",
            Self::Fenced => "FencedException",
            Self::OutOfSync => "JournalOutOfSyncException",
            Self::DiskFailed => "DiskErrorException",
            Self::Corrupt => "ChecksumException",
            Self::StaleReplica => "ReplicaNotFoundException",
            Self::Forbidden => "AuthorizationException",
            Self::InvalidToken => "InvalidToken",
            Self::BadRequest => "RpcServerException",
            Self::Learner => "JournalNotFormattedException",
            Self::Internal => "RemoteException",
        }
    }
}

/// `UnsupportedOperation`, naming what is missing.
impl From<NotInVersion> for Fault {
    fn from(missing: NotInVersion) -> Self {
        Self::new(FaultClass::Unsupported, missing.to_string())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl core::error::Error for Fault {}
