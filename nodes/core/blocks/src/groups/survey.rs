//! Determines which replica of each member a group relies on.

use crate::datanodes::Registry;
use crate::group_table::{Group, Indices};
use crate::reader::Reader;
use alloc::vec::Vec;
use hadal_proto::storage::StoragePolicy;
use hadal_types::{Block, mix};

/// A nonempty member and its replicas.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) index: u8,
    pub(super) block: Block,
    /// Whether the block needs only its keeper, unlike a data block during a conversion or restore.
    pub(super) is_managed: bool,
    /// The storages with a live replica, in order of arrival.
    pub(super) replicas: Vec<u32>,
    /// The replica to keep. No two members keep replicas on the same DataNode, and none keeps one
    /// on a DataNode that is being decommissioned.
    pub(super) keeper: Option<u32>,
}

/// The current placement of a group.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) members: Vec<Member>,
    /// See [`hadal_proto::erasure::BlockGroup::needed`].
    pub(super) needed: usize,
    pub(super) policy: StoragePolicy,
    /// Whether members move to satisfy `policy`. Otherwise, it applies only to repairs.
    follows_policy: bool,
    pub(super) is_striped: bool,
    /// The DataNode that the balancer has copied a member away from.
    pub(super) hint: Option<u32>,
}

impl Survey {
    /// Returns how many members the group can lose when none is missing.
    pub(crate) fn parity(&self) -> usize {
        self.members.len() - self.needed
    }

    /// Returns the members that have a replica on a storage for which `counts` returns true.
    pub(super) fn having(&self, counts: impl Fn(u32) -> bool) -> Indices {
        let members = self
            .members
            .iter()
            .filter(|it| it.replicas.iter().any(|it| counts(*it)));
        members.map(|it| it.index).collect()
    }

    pub(crate) fn live(&self) -> Indices {
        self.having(|_| true)
    }

    /// Returns the keepers of all members except `index`.
    pub(super) fn siblings(&self, index: u8) -> impl Iterator<Item = u32> {
        self.members
            .iter()
            .filter(move |it| it.index != index)
            .filter_map(|it| it.keeper)
    }

    /// Returns how far `rack` would be over its limit if it held the member at `index`. The limit
    /// is the number of members that the group can afford to lose.
    pub(super) fn rack_crowding(&self, index: u8, rack: u32, nodes: &Registry) -> usize {
        let others = self
            .siblings(index)
            .filter(|it| nodes.rack_of(*it) == rack)
            .count();
        (others + 1).saturating_sub(self.parity())
    }

    /// Like [`Self::rack_crowding`], plus one if the rack's zone would be over the same limit. How
    /// far over does not matter, or members would shuttle between two zones while the third is down.
    pub(super) fn crowding(&self, index: u8, rack: u32, nodes: &Registry) -> usize {
        let others = self.siblings(index).map(|it| nodes.rack_of(it));
        self.rack_crowding(index, rack, nodes)
            + usize::from(nodes.crowds_zone(rack, others, self.parity()))
    }

    /// Returns whether moving a member to another rack would make the group safer.
    pub(super) fn has_better_rack(&self, member: &Member, nodes: &Registry) -> bool {
        let crowding = |rack| self.crowding(member.index, rack, nodes);
        let current = member.keeper.map_or(0, |it| crowding(nodes.rack_of(it)));
        let is_free =
            |node: &u32| !nodes.node(*node).is_leaving() && self.keeping_on(*node, nodes).is_none();
        // With too few zones, every group crowds one. Do not search the racks for each of them.
        if current == 1 && nodes.has_zones() {
            return (0..nodes.zone_count() as u32).any(|zone| {
                let others = self
                    .siblings(member.index)
                    .filter(|it| nodes.zone_of(*it) == Some(zone));
                others.count() < self.parity() && nodes.in_zone(zone).iter().any(|it| is_free(&it))
            });
        }
        current > 0
            && (0..)
                .zip(nodes.rack_nodes())
                .any(|(rack, on_rack)| crowding(rack) < current && on_rack.iter().any(is_free))
    }

    pub(super) fn is_on_wrong_type(&self, storage: u32, nodes: &Registry) -> bool {
        self.follows_policy && nodes.type_of(storage) != self.policy.types().0
    }

    /// Returns the position of the member that keeps a replica on `node`.
    fn keeping_on(&self, node: u32, nodes: &Registry) -> Option<usize> {
        self.members
            .iter()
            .position(|it| it.keeper.is_some_and(|it| nodes.node_of(it) == node))
    }

    fn candidates(&self, at: usize, nodes: &Registry) -> Vec<u32> {
        let replicas = self.members[at].replicas.iter().copied();
        replicas.filter(|it| nodes.is_staying(*it)).collect()
    }

    /// Finds a keeper for one member, if necessary by moving other members to their other replicas.
    /// This is one augmenting path of a bipartite matching.
    fn assign(&mut self, at: usize, nodes: &Registry, visited: &mut Vec<u32>) -> bool {
        for storage in self.candidates(at, nodes) {
            let node = nodes.node_of(storage);
            if visited.contains(&node) {
                continue;
            }
            visited.push(node);
            if self
                .keeping_on(node, nodes)
                .is_none_or(|other| self.assign(other, nodes, visited))
            {
                self.members[at].keeper = Some(storage);
                return true;
            }
        }
        false
    }

    /// Switches a member to the best of its replicas that does not displace another member.
    fn improve(&mut self, at: usize, nodes: &Registry) {
        let mut free = self.candidates(at, nodes);
        free.retain(|it| {
            self.keeping_on(nodes.node_of(*it), nodes)
                .is_none_or(|other| other == at)
        });
        // On a tie, the oldest replica wins. A replica that comes back after its member has been
        // rebuilt may have missed the parity check.
        self.members[at].keeper = free.into_iter().min_by_key(|&storage| {
            (
                !nodes.is_serving(storage),
                self.crowding(self.members[at].index, nodes.rack_of(storage), nodes),
                self.is_on_wrong_type(storage, nodes),
                Some(nodes.node_of(storage)) == self.hint,
            )
        });
    }
}

pub(super) fn survey_group(reader: Reader<'_>, group: &Group) -> Survey {
    let (layout, nodes) = (&group.layout, reader.nodes);
    let members = layout.members().map(|(index, block)| {
        let key = mix(block.id);
        let mut replicas = reader.map.partition_of(block.id).live_replicas(key);
        replicas.retain(|&storage| {
            // A replica can be finalized after its deletion has been sent.
            let deletion = nodes.owner(storage).deletions.get(key);
            let is_doomed =
                deletion.is_some_and(|it| it.block.generation_stamp == block.generation_stamp);
            !is_doomed && !nodes.storage(storage).lost
        });
        let is_managed = !group.is_converting() || !group.owned().contains(index);
        Member {
            index,
            block,
            is_managed,
            replicas,
            keeper: None,
        }
    });
    let members: Vec<Member> = members.collect();
    let policy = reader
        .map
        .entry(layout.member(0).id)
        .and_then(|entry| entry.policy);
    let storages = members.iter().flat_map(|it| &it.replicas).copied();
    let mut survey = Survey {
        policy: match policy {
            Some(policy) => policy.for_groups().unwrap_or_default(),
            None => nodes.fallback_policy(storages),
        },
        follows_policy: policy.is_some(),
        members,
        needed: layout.needed(),
        is_striped: layout.is_striped(),
        hint: reader
            .groups
            .progress(layout.block.id)
            .and_then(|it| it.hint),
    };
    for at in 0..survey.members.len() {
        survey.assign(at, nodes, &mut Vec::new());
    }
    // The second pass lets members take the DataNodes that later ones freed in the first.
    let positions = 0..survey.members.len();
    for at in positions.clone().chain(positions) {
        if survey.members[at].replicas.len() > 1 {
            survey.improve(at, nodes);
        }
    }
    survey
}
