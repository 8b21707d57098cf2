//! Draws a DataNode uniformly from all that meet a set of requirements.
//!
//! A few random guesses usually find one. Otherwise, the registry's bitmaps yield the exact set of
//! candidates, so the search visits no unsuitable node, however many there are.

use super::{Demand, Placement};
use crate::datanodes::{Flag, NodeSet, Registry, word_and_bit};
use crate::map::View;
use crate::schedule::Urgency;
use alloc::vec::Vec;
use hadal_proto::storage::StorageType;
use smallvec::SmallVec;

const GUESSES: usize = 4;

/// The DataNodes that a caller does not want.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exclusions<'a> {
    pub(crate) nodes: NodeSet,
    pub(crate) racks: Vec<u32>,
    pub(crate) stale: bool,
    /// Excludes the nodes that are silent in this view.
    pub(crate) silent: Option<View<'a>>,
    /// Excludes the nodes that have yet to delete a replica of the block with this key.
    pub(crate) deleting: Option<u64>,
    /// Among equally good nodes, avoids those that cannot receive such a transfer now. Excluding
    /// them would violate the rack placement policy.
    pub(crate) urgency: Option<Urgency>,
    /// Whether that also applies to nodes that cannot send, because the target may have to decode.
    pub(crate) may_decode: bool,
}

impl Exclusions<'_> {
    pub(crate) fn for_transfer(urgency: Urgency) -> Self {
        Self {
            urgency: Some(urgency),
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, nodes: impl IntoIterator<Item = u32>) {
        nodes.into_iter().for_each(|it| self.nodes.set(it, true));
    }
}

/// Where to look for the next node.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scope<'a> {
    Nodes(&'a [u32]),
    Rack(u32),
    Outside(&'a NodeSet),
    Any,
}

/// The worst condition that a node may be in.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Health {
    Good,
    Busy,
    Stale,
    Isolated,
}

/// The search for one replica's storage.
pub(super) struct Search<'a> {
    pub(super) placement: &'a Placement,
    pub(super) nodes: &'a Registry,
    pub(super) demand: Demand,
    /// The types that the replica may use, best first.
    pub(super) types: &'a [StorageType],
    /// The nodes that have or will have a replica.
    pub(super) taken: &'a [u32],
    pub(super) excluded: &'a Exclusions<'a>,
}

impl Search<'_> {
    /// Picks a storage in `scope`, on a rack that has fewer than `rack_max` of the taken nodes.
    pub(super) fn pick(&self, scope: Scope<'_>, health: Health, rack_max: usize) -> Option<u32> {
        let (nodes, excluded) = (self.nodes, self.excluded);
        let mut ruled_out = self.ruled_out(health, rack_max);
        let list = match scope {
            Scope::Nodes(list) => list,
            Scope::Rack(rack) => &nodes.rack_nodes()[rack as usize],
            Scope::Outside(set) => {
                ruled_out.push(set);
                nodes.alive()
            }
            Scope::Any => nodes.alive(),
        };
        let suitable = |at: usize, word: u64| {
            let word = ruled_out
                .iter()
                .fold(word, |word, set| word & !set.word(at));
            self.types.iter().fold(0, |found, it| {
                let rooms = nodes.rooms(self.demand.space(), *it);
                found | rooms.fitting(at, word & !found, self.demand.bytes)
            })
        };
        let saturated = |at: usize| match excluded.urgency {
            Some(it) if excluded.may_decode => {
                nodes.full_receivers(it).word(at) | nodes.full_senders(it).word(at)
            }
            Some(it) => nodes.full_receivers(it).word(at),
            None => 0,
        };
        for _ in 0..GUESSES.min(list.len()) {
            let node = self.placement.any_of(list);
            let (at, bit) = word_and_bit(node);
            self.placement.count_probe();
            if suitable(at, bit & !saturated(at)) != 0
                && let Some(storage) = self.storage_on(node)
            {
                return Some(storage);
            }
        }
        let mut candidates = match scope {
            Scope::Nodes(list) => list.iter().copied().collect::<NodeSet>().filter(suitable),
            Scope::Rack(rack) => nodes.on_rack(rack).filter(suitable),
            Scope::Outside(_) | Scope::Any => nodes.with_flag(Flag::Alive).filter(suitable),
        };
        self.taken.iter().for_each(|it| candidates.set(*it, false));
        let free = excluded
            .urgency
            .map(|_| candidates.filter(|at, _| !saturated(at)));
        free.into_iter()
            .chain([candidates])
            .find_map(|it| self.draw(it))
    }

    fn ruled_out(&self, health: Health, rack_max: usize) -> SmallVec<[&NodeSet; 16]> {
        let (nodes, excluded) = (self.nodes, self.excluded);
        let flags = [
            (Flag::Busy, health < Health::Busy),
            (
                Flag::Stale,
                health < Health::Stale || excluded.stale || excluded.silent.is_some(),
            ),
            (Flag::Isolated, health < Health::Isolated),
            (Flag::Restarting, true),
        ];
        let flagged = flags
            .iter()
            .filter(|it| it.1)
            .map(|it| nodes.with_flag(it.0));
        let mut racks: SmallVec<[u32; 16]> =
            self.taken.iter().map(|it| nodes.node(*it).rack).collect();
        racks.sort_unstable();
        let crowded = racks
            .chunk_by(|a, b| a == b)
            .filter(|it| it.len() >= rack_max);
        let racks = crowded.map(|it| &it[0]).chain(&excluded.racks);
        let sets = racks.map(|it| nodes.on_rack(*it)).chain(flagged);
        sets.chain([&excluded.nodes])
            .filter(|it| it.len() > 0)
            .collect()
    }

    fn draw(&self, mut candidates: NodeSet) -> Option<u32> {
        while candidates.len() > 0 {
            let node = candidates.nth(self.placement.below(candidates.len()))?;
            self.placement.count_probe();
            if let Some(storage) = self.storage_on(node) {
                return Some(storage);
            }
            candidates.set(node, false);
        }
        None
    }

    /// Checks the requirements that have no bitmap, and picks one of the node's storages.
    fn storage_on(&self, node: u32) -> Option<u32> {
        let deletions = &self.nodes.node(node).deletions;
        if self.taken.contains(&node)
            || self.excluded.silent.is_some_and(|it| it.is_silent(node))
            || self
                .excluded
                .deleting
                .is_some_and(|key| deletions.get(key).is_some())
        {
            return None;
        }
        self.placement
            .storage_with_room(self.nodes, node, self.types, self.demand)
    }
}
