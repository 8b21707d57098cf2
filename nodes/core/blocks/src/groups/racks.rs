//! Keeps groups able to survive the loss of a rack.
//!
//! A rack is *overloaded* if it has the only replicas of more members than the group can lose. The
//! remedy is to move a member. If no other rack has a free DataNode, the member gets a *spare*
//! instead: a second replica on another rack, next to one of its siblings.

use super::survey::{Member, Survey, survey_group};
use crate::datanodes::Registry;
use crate::map::View;
use crate::reader::Reader;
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
            (cannot_rebuild || survey.crowding(member.index, rack, nodes) > 0)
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
    let candidates = core::mem::take(excess);
    for &(block, storage) in &candidates {
        excess.push((block, storage));
        let remains = |block, it| nodes.is_dependable(it) && !excess.contains(&(block, it));
        // Finishing a move leaves the group as safe as it was before the balancer's copy.
        let is_moved = survey.is_striped && survey.hint == Some(nodes.node_of(storage));
        if !is_moved && survey.overload(nodes, remains).len() > before {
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
