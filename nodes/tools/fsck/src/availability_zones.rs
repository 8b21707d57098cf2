//! Finds the blocks that the loss of an availability zone would make unreadable.

use hadal_client_core::LocatedBlock;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::erasure::GroupHealth;
use hadal_proto::topology::availability_zone;
use std::collections::{BTreeMap, BTreeSet};

/// The zones without which a block or group could not be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Dependence {
    /// Empty if it survives the loss of any one zone.
    Zones(BTreeSet<String>),
    /// It relies on racks that name no zone, and so could be in any.
    Unknown,
}

impl Default for Dependence {
    fn default() -> Self {
        Self::Zones(BTreeSet::new())
    }
}

impl Dependence {
    /// Judges a readable block, or its whole group. Only replicas for which `stays` holds can make
    /// up for those in a lost zone.
    pub(crate) fn of(block: &LocatedBlock, stays: impl Fn(&ReplicaTarget) -> bool) -> Self {
        let (replicas, needed): (Vec<_>, _) = match &block.group {
            None => (block.locations.iter().map(|it| (0, it)).collect(), 1),
            Some(located) => {
                let decodes = located.health != GroupHealth::Inconsistent;
                let members = located.members.iter().map(|it| (it.index, &it.target));
                let usable = members.filter(|it| decodes || it.0 < located.group.policy.data());
                (usable.collect(), located.group.needed())
            }
        };
        let suffices = |remains: &dyn Fn(Option<&str>) -> bool| {
            let left = replicas
                .iter()
                .filter(|(_, it)| remains(availability_zone(&it.rack)) && stays(it));
            BTreeSet::from_iter(left.map(|it| it.0)).len() >= needed
        };
        let zones = BTreeSet::from_iter(
            replicas
                .iter()
                .filter_map(|it| availability_zone(&it.1.rack)),
        );
        let is_vital = |zone: &&str| !suffices(&|it| it != Some(*zone));
        let is_spare = |zone: &&str| suffices(&|it| it.is_some_and(|other| other != *zone));
        let vital = BTreeSet::from_iter(zones.iter().copied().filter(is_vital).map(String::from));
        if vital.is_empty() && (zones.is_empty() || !zones.iter().all(is_spare)) {
            return Self::Unknown;
        }
        Self::Zones(vital)
    }

    /// Returns the zones that are known to be vital.
    pub(crate) fn zones(&self) -> Vec<&str> {
        match self {
            Self::Zones(zones) => zones.iter().map(String::as_str).collect(),
            Self::Unknown => Vec::new(),
        }
    }
}

/// Counts blocks and groups by their [`Dependence`].
#[derive(Default)]
pub(crate) struct ZoneTotals {
    dependent: BTreeMap<String, u64>,
    pub(crate) unknown: u64,
}

impl ZoneTotals {
    pub(crate) fn add(&mut self, dependence: &Dependence) {
        self.unknown += u64::from(*dependence == Dependence::Unknown);
        for zone in dependence.zones() {
            *self.dependent.entry(zone.into()).or_default() += 1;
        }
    }

    /// Returns the count for each zone of `racks`, or `None` unless there are several.
    pub(crate) fn by_zone<'a>(
        &'a self,
        racks: &'a BTreeSet<String>,
    ) -> Option<BTreeMap<&'a str, u64>> {
        let mut counts = BTreeMap::from_iter(zones_of(racks).into_iter().map(|zone| (zone, 0)));
        counts.extend(
            self.dependent
                .iter()
                .map(|(zone, count)| (zone.as_str(), *count)),
        );
        (counts.len() > 1).then_some(counts)
    }
}

pub(crate) fn zones_of(racks: &BTreeSet<String>) -> BTreeSet<&str> {
    racks
        .iter()
        .filter_map(|it| availability_zone(it))
        .collect()
}
