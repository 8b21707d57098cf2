//! States of replicas, blocks and NameNodes.

use core::fmt;

/// The state of a replica on a DataNode. Block recovery prefers states that compare greater:
/// FINALIZED over RBW, and RBW over RWR.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ReplicaState {
    /// The target of a transfer in progress. It is invisible to readers, and is deleted if the
    /// transfer fails or the DataNode restarts.
    Temporary,
    /// Replica under recovery. It is taking part in block recovery and remembers its previous
    /// state.
    Rur,
    /// Replica waiting to be recovered. It was RBW when the DataNode stopped.
    Rwr,
    /// Replica being written. It is readable up to its visible length.
    Rbw,
    /// The replica is complete, and its length is fixed.
    Finalized,
}

/// The state of a block on the NameNode. Images record only whether a block is the last one in an
/// open file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum BlockState {
    /// The last block of an open file.
    UnderConstruction,
    /// Block recovery has started.
    UnderRecovery,
    /// The length and generation stamp are final, but the minimum number of replicas has not been
    /// reported yet.
    Committed,
    /// The minimum number of FINALIZED replicas has been reported.
    Complete,
}

/// The role that a NameNode reports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum HaState {
    /// Starting up or changing roles, and not serving requests.
    #[default]
    Initializing,
    /// Serves clients and sends commands to DataNodes.
    Active,
    /// Follows the journal and is ready to take over.
    Standby,
    /// Follows the journal and serves reads to clients that opt in. An observer is never elected
    /// directly.
    Observer,
}

impl fmt::Display for HaState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Initializing => "initializing",
            Self::Active => "active",
            Self::Standby => "standby",
            Self::Observer => "observer",
        })
    }
}

impl fmt::Display for ReplicaState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Temporary => "TEMPORARY",
            Self::Rur => "RUR",
            Self::Rwr => "RWR",
            Self::Rbw => "RBW",
            Self::Finalized => "FINALIZED",
        })
    }
}
