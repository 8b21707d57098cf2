//! The states of DataNodes, and the commands that change them (`hadal nodes`).

use crate::codec::{DecodeError, Input, Output, Wire, get_string, put_str};
use crate::{wire_enum, wire_struct};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

/// The maximum number of DataNodes in one command or edit.
pub const NODES_PER_CHANGE_MAX: usize = 1_000;

wire_enum! {
    /// An operator's command for some DataNodes.
    #[derive(Copy)]
    pub enum NodeAction {
        /// Copy their blocks to other DataNodes. `force` skips the check that this can finish.
        0 => Decommission { force: bool },
        /// Allow them to be stopped, until they are recommissioned or `duration_ms` has passed.
        1 => Maintenance { duration_ms: Option<u64> },
        /// Put them back in service.
        2 => Recommission,
        /// Remove them from the cluster. They must be decommissioned and stopped, or absent.
        3 => Forget,
    }
}

wire_enum! {
    /// What the journal and the image record about a DataNode's ID.
    #[derive(Copy)]
    pub enum NodeRecord {
        /// The node has joined the cluster, or was put back in service.
        0 => InService,
        /// Decommissioning was requested.
        1 => Decommissioning,
        /// Decommissioning has finished, or the operator has declared the node lost.
        2 => Decommissioned,
        /// Maintenance was requested. `until_ms` is in milliseconds since the Unix epoch.
        3 => Maintenance { until_ms: Option<u64> },
        /// The node was removed. A DataNode that registers under its ID is in service.
        4 => Forgotten,
    }
}

impl NodeRecord {
    /// Returns whether the record keeps the node out of service. The others only show
    /// whether the ID belongs, or once belonged, to the cluster.
    #[must_use]
    pub const fn is_in_effect(self) -> bool {
        !matches!(self, Self::InService | Self::Forgotten)
    }

    /// Returns when maintenance ends, if it has a time limit.
    #[must_use]
    pub const fn until_ms(self) -> Option<u64> {
        match self {
            Self::Maintenance { until_ms } => until_ms,
            _ => None,
        }
    }
}

wire_enum! {
    /// A DataNode's administrative state, whether or not it is running. The further a state is from
    /// needing the node, the higher it sorts.
    #[derive(Copy, PartialOrd, Ord)]
    pub enum ServiceState {
        /// Receives new replicas.
        0 => InService,
        /// Some blocks would be unavailable without the node.
        1 => EnteringMaintenance,
        /// Some blocks have too few replicas on other nodes.
        2 => Decommissioning,
        /// May be stopped for a while.
        3 => InMaintenance,
        /// May be stopped permanently.
        4 => Decommissioned,
    }
}

wire_struct! {
    /// One line of `hadal nodes list`.
    pub struct NodeEntry {
        /// The node ID, such as `dn1`.
        pub name: String,
        /// The rack, or `None` if the node has not registered since the NameNode started.
        pub rack: Option<String>,
        /// Whether the node is connected and sends heartbeats.
        pub is_live: bool,
        /// The combined effect of commands and the hosts files.
        pub state: ServiceState,
        /// See [`NodeRecord::until_ms`].
        pub until_ms: Option<u64>,
        /// Examples of what keeps the node from leaving service.
        pub held_up: Vec<String>,
    }
}

impl NodeEntry {
    /// Returns whether the node should be running, but has not registered since the NameNode started.
    #[must_use]
    pub fn is_absent(&self) -> bool {
        self.rack.is_none() && self.state == ServiceState::InService
    }
}

wire_enum! {
    /// How fit a DataNode or storage is for work, from best to worst. The worst that applies counts.
    #[derive(Copy, PartialOrd, Ord)]
    pub enum Health {
        /// Has no known problem.
        0 => Good,
        /// Has many more streams than the average node.
        1 => Busy,
        /// Has a much slower network or much slower disks than its peers.
        2 => Slow,
        /// Has lost its connection or missed two heartbeats, or one if a peer cannot reach it.
        3 => Silent,
        /// Has sent no heartbeat for the stale interval.
        4 => Stale,
        /// Cannot reach most other DataNodes.
        5 => Isolated,
        /// Has announced a restart and is not back yet.
        6 => Restarting,
        /// Will be declared dead once the replicas of other dead nodes have been removed.
        7 => Overdue,
        /// Has been declared dead.
        8 => Dead,
    }
}

impl Health {
    /// Every value, from best to worst.
    pub const ALL: [Self; 9] = [
        Self::Good,
        Self::Busy,
        Self::Slow,
        Self::Silent,
        Self::Stale,
        Self::Isolated,
        Self::Restarting,
        Self::Overdue,
        Self::Dead,
    ];

    /// Returns the name that reports and metrics use.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Busy => "busy",
            Self::Slow => "slow",
            Self::Silent => "silent",
            Self::Stale => "stale",
            Self::Isolated => "isolated",
            Self::Restarting => "restarting",
            Self::Overdue => "overdue",
            Self::Dead => "dead",
        }
    }
}

/// The state of a DataNode, as seen by a NameNode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DatanodeState {
    /// Sending heartbeats.
    Live,
    /// Has missed a few heartbeats.
    Stale,
    /// Has stopped sending heartbeats.
    Dead,
    /// Being taken out of service while its replicas are copied to other nodes.
    Decommissioning,
    /// Out of service and no longer needed.
    Decommissioned,
    /// Waiting to enter maintenance until enough replicas exist on other nodes.
    EnteringMaintenance,
    /// In maintenance and safe to stop.
    InMaintenance,
    /// Stopped for maintenance.
    DeadInMaintenance,
    /// Not allowed to register.
    Refused,
}

impl DatanodeState {
    /// Every DataNode state.
    pub const ALL: [Self; 9] = [
        Self::Live,
        Self::Stale,
        Self::Dead,
        Self::Decommissioning,
        Self::Decommissioned,
        Self::EnteringMaintenance,
        Self::InMaintenance,
        Self::DeadInMaintenance,
        Self::Refused,
    ];

    /// Returns the name used both on the wire and in human-readable output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Stale => "stale",
            Self::Dead => "dead",
            Self::Decommissioning => "decommissioning",
            Self::Decommissioned => "decommissioned",
            Self::EnteringMaintenance => "entering maintenance",
            Self::InMaintenance => "in maintenance",
            Self::DeadInMaintenance => "dead in maintenance",
            Self::Refused => "refused",
        }
    }

    /// Looks up a state by name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Whether the DataNode has stopped sending heartbeats.
    #[must_use]
    pub const fn is_dead(self) -> bool {
        matches!(self, Self::Dead | Self::DeadInMaintenance)
    }

    /// Whether the DataNode is registered and is either sending heartbeats or has been silent only
    /// briefly.
    #[must_use]
    pub const fn is_alive(self) -> bool {
        !self.is_dead() && !matches!(self, Self::Refused)
    }

    /// Whether the DataNode is in maintenance, regardless of whether it is running.
    #[must_use]
    pub const fn is_in_maintenance(self) -> bool {
        matches!(self, Self::InMaintenance | Self::DeadInMaintenance)
    }
}

impl fmt::Display for DatanodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Wire for DatanodeState {
    const MIN_LEN: usize = 4;

    fn encode(&self, out: &mut Output<'_>) {
        put_str(out, self.name());
    }

    fn decode(input: &mut Input) -> Result<Self, DecodeError> {
        let what = "DataNode state";
        Self::from_name(&get_string(input, what)?).ok_or(DecodeError::Invalid { what })
    }
}
