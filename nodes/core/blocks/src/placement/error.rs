//! The error returned when placement fails. It explains why each DataNode was not chosen.

use super::Placement;
use crate::api::PlacementRequest;
use crate::datanodes::{AdminState, Registry};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::{Display, Formatter, Result};
use hadal_proto::erasure::EcPolicy;

/// Maximum number of DataNodes listed by name for each reason. The rest are only counted.
const NAMED_MAX: usize = 8;

/// Why a DataNode was not chosen. Error messages list the reasons in this order. There are no
/// variants for stale or busy nodes, because those are still used as a last resort.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reason {
    /// No volume has room for a full block.
    NoRoom,
    /// Every volume has failed, or none has been reported.
    NoVolume,
    /// No working volume has a type that the file's storage policy allows.
    WrongType,
    /// A volume is hung, and no other volume has room.
    Hung,
    /// The node cannot reach other DataNodes.
    Isolated,
    /// The caller excluded the node.
    Excluded,
    /// The node is decommissioning or decommissioned.
    Decommission,
    /// The node is in or entering maintenance.
    Maintenance,
    /// The node has not sent a heartbeat within the dead interval.
    Dead,
}

impl Reason {
    fn description(self) -> &'static str {
        match self {
            Self::NoRoom => "no room for a whole block",
            Self::NoVolume => "no working volume",
            Self::WrongType => "no volume of a type that the storage policy allows",
            Self::Hung => "hung volume",
            Self::Isolated => "cannot reach other DataNodes",
            Self::Excluded => "excluded by the client",
            Self::Decommission => "decommissioning or decommissioned",
            Self::Maintenance => "in or entering maintenance",
            Self::Dead => "dead",
        }
    }
}

/// A group of DataNodes that were not chosen for the same reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SkippedNodes {
    /// The reason that applies to all nodes in this group.
    pub reason: Reason,
    /// The names of the first few nodes, along with their free space if lack of space is the
    /// reason.
    pub named: Vec<String>,
    /// The number of additional nodes that are not named.
    pub more: usize,
}

impl Display for SkippedNodes {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(
            f,
            "{}: {}",
            self.reason.description(),
            self.named.join(", ")
        )?;
        match self.more {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// Not enough DataNodes can accept the block.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub struct NotEnoughTargets {
    /// The number of DataNodes found, including those that already have the block.
    pub found: usize,
    /// The minimum replication, or the minimum number of members in a group.
    pub needed: usize,
    /// The erasure coding policy, if the DataNodes were for a group.
    pub policy: Option<EcPolicy>,
    /// The number of live DataNodes.
    pub live: usize,
    /// The number of DataNodes that the caller excluded.
    pub excluded: usize,
    /// The block's size in bytes.
    pub block_size: u64,
    /// The DataNodes that were not chosen, grouped by reason.
    pub skipped: Vec<SkippedNodes>,
}

impl NotEnoughTargets {
    /// Returns whether waiting may help, because a hung volume may recover at any moment.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.skipped.iter().any(|it| it.reason == Reason::Hung)
    }
}

impl Display for NotEnoughTargets {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let (found, needed) = (self.found, self.needed);
        if let Some(policy) = self.policy {
            write!(
                f,
                "could only be written to {found} of the {needed} required nodes for {policy}."
            )?;
        } else if found < needed {
            write!(
                f,
                "could only be written to {found} of the {needed} minReplication nodes."
            )?;
        } else {
            write!(
                f,
                "could not get another DataNode for its last block in addition to the {found} already in the pipeline."
            )?;
        }
        write!(
            f,
            " There are {} datanode(s) running and {} node(s) are excluded in this operation.",
            self.live, self.excluded
        )?;
        let size = Size(self.block_size);
        for (at, skipped) in self.skipped.iter().enumerate() {
            match at {
                0 => write!(f, " Left out for a block of {size}: {skipped}")?,
                _ => write!(f, "; {skipped}")?,
            }
        }
        Ok(())
    }
}

/// A byte count that displays in human-readable units.
struct Size(u64);

impl Display for Size {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self.0 {
            bytes if bytes >= 1 << 30 => write!(f, "{:.1} GB", bytes as f64 / f64::from(1 << 30)),
            bytes if bytes >= 1 << 20 => write!(f, "{:.1} MB", bytes as f64 / f64::from(1 << 20)),
            bytes => write!(f, "{bytes} bytes"),
        }
    }
}

impl Placement {
    /// Builds the error for a failed placement. `chosen` lists the storages that were found. This
    /// examines every DataNode.
    pub(super) fn refusal(
        &self,
        nodes: &Registry,
        request: &PlacementRequest<'_>,
        chosen: &[u32],
    ) -> NotEnoughTargets {
        let mut skipped: Vec<SkippedNodes> = Vec::new();
        let mut excluded = 0;
        let mut allowed = request.policy.distinct_types();
        allowed.extend(request.policy.creation_fallbacks());
        let existing = request.existing.iter();
        let existing = existing.filter(|uuid| nodes.find(**uuid).is_some());
        for (index, node) in (0..).zip(nodes.all()) {
            let is_target = request.existing.contains(&node.uuid)
                || chosen.iter().any(|it| nodes.node_of(*it) == index);
            if is_target || !nodes.is_known(index) {
                continue;
            }
            let volumes = node.storages.iter().map(|it| nodes.storage(*it));
            let has_volume = volumes.clone().any(|it| !it.lost);
            let volumes = volumes.filter(|it| allowed.contains(&it.report.storage_type));
            let emptiest = volumes.filter(|it| !it.lost).max_by_key(|it| it.free());
            let reason = match (node.admin_state, emptiest) {
                _ if !node.alive => Reason::Dead,
                _ if request.exclude.contains(&node.uuid) => Reason::Excluded,
                (AdminState::Decommissioning { .. } | AdminState::Decommissioned, _) => {
                    Reason::Decommission
                }
                (AdminState::EnteringMaintenance { .. } | AdminState::InMaintenance { .. }, _) => {
                    Reason::Maintenance
                }
                _ if node.has_hung_volume() => Reason::Hung,
                _ if node.is_isolated() => Reason::Isolated,
                (AdminState::Normal, None) if has_volume => Reason::WrongType,
                (AdminState::Normal, None) => Reason::NoVolume,
                (AdminState::Normal, Some(_)) => Reason::NoRoom,
            };
            excluded += usize::from(reason == Reason::Excluded);
            let at = skipped.iter().position(|it| it.reason == reason);
            let at = at.unwrap_or_else(|| {
                skipped.push(SkippedNodes {
                    reason,
                    named: Vec::new(),
                    more: 0,
                });
                skipped.len() - 1
            });
            let group = &mut skipped[at];
            if group.named.len() == NAMED_MAX {
                group.more += 1;
                continue;
            }
            group.named.push(match emptiest {
                Some(volume) if reason == Reason::NoRoom => alloc::format!(
                    "{} ({} free on its emptiest volume, of which {} is reserved for other writes)",
                    node.name,
                    Size(volume.report.remaining),
                    Size(volume.scheduled.min(volume.report.remaining))
                ),
                _ => node.name.clone(),
            });
        }
        skipped.sort_by_key(|it| it.reason);
        NotEnoughTargets {
            found: existing.count() + chosen.len(),
            needed: usize::from(self.min_replication),
            policy: None,
            live: nodes.alive().len(),
            excluded,
            block_size: request.block_size,
            skipped,
        }
    }
}
