//! Keeps groups able to survive the loss of a rack or an availability zone.
//!
//! A rack is *overloaded* if it has the only replicas of more members than the group can lose. The
//! remedy is to move a member. If no other rack has a free DataNode, the member gets a *spare*
//! instead: a second replica on another rack, next to one of its siblings.
//!
//! No spare is made for the sake of a zone, but existing replicas stay until the members have moved.

use super::survey::{Member, Survey, survey_group};
use crate::datanodes::Registry;
use crate::map::View;
use crate::reader::Reader;
use crate::schedule::Space;
use alloc::vec::Vec;
use hadal_types::{BlockId, Planted};

impl Survey {
    /// Lists each overloaded rack once for every member that it has too many. Considers only the
    /// replicas for which `counts` returns true.
    fn overload(&self, nodes: &Registry, counts: impl Fn(BlockId, u32) -> bool) -> Vec<u32> {
        let Some(expendable) = self.live().len().checked_sub(self.needed) else {
            return Vec::new();
        };
        let racks = self.members.iter().filter_map(|member| {
            let replicas = member.replicas.iter().copied();
            nodes.sole_rack(replicas.filter(|it| counts(member.block.id, *it)))
        });
        let mut racks: Vec<u32> = racks.collect();
        racks.sort_unstable();
        let by_rack = racks.chunk_by(|a, b| a == b);
        by_rack
            .flat_map(|it| it.iter().copied().skip(expendable))
            .collect()
    }

    /// Returns how many members the zones have too many, like [`Self::overload`] does for racks. A
    /// member that is in no known zone counts against each.
    pub(super) fn zone_overload(
        &self,
        nodes: &Registry,
        counts: impl Fn(BlockId, u32) -> bool,
    ) -> usize {
        if !nodes.has_zones() {
            return 0;
        }
        let Some(expendable) = self.live().len().checked_sub(self.needed) else {
            return 0;
        };
        let (mut confined, mut unzoned) = (Vec::new(), 0);
        for member in self.members.iter().filter(|it| !it.replicas.is_empty()) {
            let replicas = member
                .replicas
                .iter()
                .filter(|it| counts(member.block.id, **it));
            let mut zones = replicas.filter_map(|it| nodes.zone_of(*it));
            match zones.next() {
                None => unzoned += 1,
                Some(first) => confined.extend(zones.all(|it| it == first).then_some(first)),
            }
        }
        confined.sort_unstable();
        let loads = confined
            .chunk_by(|a, b| a == b)
            .map(<[u32]>::len)
            .chain([0]);
        loads
            .map(|it| (it + unzoned).saturating_sub(expendable))
            .sum()
    }

    /// Returns the overload that remains once decommissioned DataNodes are switched off.
    fn lasting_overload(&self, nodes: &Registry) -> Vec<u32> {
        self.overload(nodes, |_, it| nodes.is_staying(it))
    }

    /// Returns whether the replicas for which `counts` returns true include every live member, and
    /// can survive the loss of any rack.
    pub(super) fn survives_on(&self, nodes: &Registry, counts: impl Fn(u32) -> bool) -> bool {
        let counted = self.having(&counts);
        counted == self.live()
            && counted.len() >= self.needed
            && self.overload(nodes, |_, it| counts(it)).is_empty()
    }

    fn survives_any_rack(&self, nodes: &Registry) -> bool {
        self.survives_on(nodes, |_| true)
    }

    /// Returns whether a rack is overloaded, even if nothing can be done about it. As in HDFS, this
    /// does not apply to a cluster with a single rack.
    pub(super) fn is_badly_distributed(&self, nodes: &Registry) -> bool {
        nodes.has_multiple_racks() && !self.lasting_overload(nodes).is_empty()
    }
}

/// A converted group must be as safe as replicas would be. A striped group only keeps the
/// tolerance that it has, because its writer chose the layout.
fn may_have_spares(view: &View<'_>, survey: &Survey) -> bool {
    view.config.keep_rack_tolerance
        && view.nodes.racks().len() > 1
        && (!survey.is_striped || survey.survives_any_rack(view.nodes))
}

/// Returns whether a member needs a replica on another rack, even next to a sibling.
pub(super) fn needs_spare(view: &View<'_>, survey: &Survey, member: &Member) -> bool {
    let nodes = view.nodes;
    let staying = member
        .replicas
        .iter()
        .copied()
        .filter(|it| nodes.is_staying(*it));
    nodes.topology().racks() > 1
        && nodes.sole_rack(staying).is_some_and(|rack| {
            // If only missing members cause the overload, rebuilding them is the better remedy.
            let cannot_rebuild = nodes.topology().datanodes() < survey.members.len();
            (cannot_rebuild || survey.rack_crowding(member.index, rack, nodes) > 0)
                && survey.lasting_overload(nodes).contains(&rack)
        })
        && may_have_spares(view, survey)
}

/// Removes the spares from a list of replicas to delete. Returns whether fewer spares may
/// suffice once all storages are dependable.
pub(super) fn withhold_spares(
    view: &View<'_>,
    survey: &Survey,
    excess: &mut Vec<(BlockId, u32)>,
) -> bool {
    if !may_have_spares(view, survey) || Planted::DropRackSpares.is_on() {
        return false;
    }
    let nodes = view.nodes;
    let before = survey.lasting_overload(nodes).len();
    // If the zones cannot hold the group, no move would ever free the replicas.
    let zones_before = (nodes.zone_tolerant_width(survey.parity()) >= survey.members.len())
        .then(|| survey.zone_overload(nodes, |_, it| nodes.is_staying(it)));
    let candidates = core::mem::take(excess);
    for &(block, storage) in &candidates {
        excess.push((block, storage));
        let remains = |block, it| nodes.is_dependable(it) && !excess.contains(&(block, it));
        // Finishing a move leaves the group as safe as it was before the balancer's copy.
        let is_moved = survey.is_striped && survey.hint == Some(nodes.node_of(storage));
        let is_needed = survey.overload(nodes, remains).len() > before
            || zones_before.is_some_and(|it| survey.zone_overload(nodes, remains) > it);
        if !is_moved && is_needed {
            excess.pop();
        }
    }
    excess.len() < candidates.len() && !candidates.iter().all(|it| nodes.is_dependable(it.1))
}

/// Returns whether a member's group survives the loss of a rack only because of DataNodes that
/// are being decommissioned, and a spare would change that.
pub(crate) fn awaits_spare(reader: Reader<'_>, member: BlockId) -> bool {
    let group = reader
        .groups
        .containing(member)
        .filter(|it| it.relies_on_parity());
    group.is_some_and(|group| {
        let survey = survey_group(reader, group);
        survey.survives_any_rack(reader.nodes)
            && survey
                .members
                .iter()
                .any(|it| needs_spare(&reader.view(), &survey, it))
    })
}

/// Like [`awaits_spare`], for the loss of a zone, where the remedy is to move a member.
pub(crate) fn group_awaits_zone(reader: Reader<'_>, member: BlockId) -> bool {
    // Other groups may never move: they are mirrored instead, or tied to one storage type.
    let group = reader.groups.containing(member).filter(|it| {
        it.relies_on_parity()
            && it.is_verified()
            && it.contradicting.is_none()
            && reader.status.config().keep_rack_tolerance
    });
    let Some(group) = group else { return false };
    let (nodes, survey) = (reader.nodes, survey_group(reader, group));
    let (members, parity) = (&survey.members, survey.parity());
    let keepers = || members.iter().filter_map(|it| it.keeper);
    let bytes = members.iter().map(|it| it.block.length).max().unwrap_or(0);
    let has_vacancy = |zone: u32| {
        let load = keepers().filter(|it| nodes.zone_of(*it) == Some(zone));
        let mut free = nodes.with_room_in_zone(zone, Space::Spare, bytes);
        for storage in members.iter().flat_map(|it| &it.replicas) {
            free.set(nodes.node_of(*storage), false);
        }
        load.count() < parity && free.len() > 0
    };
    survey.zone_overload(nodes, |_, _| true) == 0
        && survey.zone_overload(nodes, |_, it| nodes.is_staying(it)) > 0
        && (0..nodes.zone_count() as u32).any(has_vacancy)
}
