//! Why no DataNode takes a block: the error of a placement, with a reason for every DataNode that was left out.

use crate::decommission::AdminState;
use crate::{BlockManager, PlacementRequest};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::{Display, Formatter, Result};

/// DataNodes named per reason; the rest is counted.
const NAMED_MAX: usize = 8;

/// Why a DataNode is left out of a placement, in the order in which a message lists the reasons. A stale or a busy DataNode is not
/// left out: it is used when there is no other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reason {
    /// No volume has room for a whole block.
    NoRoom,
    /// Every volume failed, or none is known.
    NoVolume,
    /// The caller does not want it.
    Excluded,
    /// It is being decommissioned, or is.
    Decommission,
    /// It is in maintenance, or about to be.
    Maintenance,
    /// No heartbeat for the dead interval.
    Dead,
}

impl Reason {
    fn words(self) -> &'static str {
        match self {
            Self::NoRoom => "no room for a whole block",
            Self::NoVolume => "no working volume",
            Self::Excluded => "excluded by the client",
            Self::Decommission => "decommissioned or about to be",
            Self::Maintenance => "in maintenance or about to be",
            Self::Dead => "dead",
        }
    }
}

/// The DataNodes that were left out for one reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeftOut {
    /// Why.
    pub reason: Reason,
    /// The first of them; with the free space, if that is the reason.
    pub named: Vec<String>,
    /// How many there are besides.
    pub more: usize,
}

impl Display for LeftOut {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{}: {}", self.reason.words(), self.named.join(", "))?;
        match self.more {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// No DataNode can take the block.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub struct NotEnoughTargets {
    /// DataNodes found, existing ones included.
    pub found: usize,
    /// Minimal replication.
    pub needed: usize,
    /// Live DataNodes.
    pub live: usize,
    /// How many the caller excluded.
    pub excluded: usize,
    /// The block's size in bytes.
    pub block_size: u64,
    /// All other DataNodes.
    pub left_out: Vec<LeftOut>,
}

impl Display for NotEnoughTargets {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let (found, needed) = (self.found, self.needed);
        if found < needed {
            write!(
                f,
                "could only be written to {found} of the {needed} minReplication nodes."
            )?;
        } else {
            write!(
                f,
                "gets no other DataNode for its last block besides the {found} that write it."
            )?;
        }
        write!(
            f,
            " There are {} datanode(s) running and {} node(s) are excluded in this operation.",
            self.live, self.excluded
        )?;
        let size = Size(self.block_size);
        for (at, left_out) in self.left_out.iter().enumerate() {
            match at {
                0 => write!(f, " Left out for a block of {size}: {left_out}")?,
                _ => write!(f, "; {left_out}")?,
            }
        }
        Ok(())
    }
}

/// Bytes for people.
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

impl BlockManager {
    /// The error of a placement that found only `chosen`. Looks at every DataNode.
    pub(crate) fn refusal(
        &self,
        request: &PlacementRequest<'_>,
        chosen: &[u32],
    ) -> NotEnoughTargets {
        let mut left_out: Vec<LeftOut> = Vec::new();
        let mut excluded = 0;
        let existing = request.existing.iter();
        let existing = existing.filter(|uuid| self.nodes.find(**uuid).is_some());
        for (index, node) in (0..).zip(&self.nodes.nodes) {
            let takes_part = request.existing.contains(&node.uuid)
                || chosen.iter().any(|it| self.nodes.node_of(*it) == index);
            if takes_part || !self.nodes.is_known(index) {
                continue;
            }
            let volumes = node.storages.iter().map(|it| self.nodes.storage(*it));
            let roomiest = volumes.filter(|it| !it.gone).max_by_key(|it| it.free());
            let reason = match (node.admin_state, roomiest) {
                _ if !node.alive => Reason::Dead,
                _ if request.exclude.contains(&node.uuid) => Reason::Excluded,
                (AdminState::Decommissioning { .. } | AdminState::Decommissioned, _) => {
                    Reason::Decommission
                }
                (AdminState::EnteringMaintenance { .. } | AdminState::InMaintenance { .. }, _) => {
                    Reason::Maintenance
                }
                (AdminState::Normal, None) => Reason::NoVolume,
                (AdminState::Normal, Some(_)) => Reason::NoRoom,
            };
            excluded += usize::from(reason == Reason::Excluded);
            let at = left_out.iter().position(|it| it.reason == reason);
            let at = at.unwrap_or_else(|| {
                left_out.push(LeftOut {
                    reason,
                    named: Vec::new(),
                    more: 0,
                });
                left_out.len() - 1
            });
            let group = &mut left_out[at];
            if group.named.len() == NAMED_MAX {
                group.more += 1;
                continue;
            }
            group.named.push(match roomiest {
                Some(volume) if reason == Reason::NoRoom => alloc::format!(
                    "{} ({} free on its emptiest volume, {} of it promised to other writes)",
                    node.name,
                    Size(volume.report.remaining),
                    Size(volume.scheduled.min(volume.report.remaining))
                ),
                _ => node.name.clone(),
            });
        }
        left_out.sort_by_key(|it| it.reason);
        NotEnoughTargets {
            found: existing.count() + chosen.len(),
            needed: usize::from(self.config.min_replication),
            live: self.nodes.alive.len(),
            excluded,
            block_size: request.block_size,
            left_out,
        }
    }
}
