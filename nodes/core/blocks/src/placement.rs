//! Chooses where new replicas go. The rack rules follow the default HDFS placement policy.

mod demand;
mod error;

pub(crate) use demand::{Demand, Purpose};
pub use error::{NotEnoughTargets, Reason, SkippedNodes};

use crate::api::PlacementRequest;
use crate::config::BlockConfig;
use crate::datanodes::Registry;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cell::RefCell;
use demand::Types;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::erasure::{EcPolicy, LocatedMember};
use hadal_proto::storage::PolicyFit;
use hadal_types::{DatanodeUuid, Planted, Random};

/// The number of random picks to try before checking every node in a scope.
const RANDOM_PICKS: usize = 8;

/// Where to look for the next node.
#[derive(Clone, Copy, Debug)]
enum Scope<'a> {
    Nodes(&'a [u32]),
    Rack(u32),
    NotRack(u32),
    Any,
}

/// The requirements for a node. They are relaxed step by step until a node qualifies.
#[derive(Clone, Copy, Debug)]
struct Constraints {
    /// Whether to skip stale and overloaded nodes.
    healthy: bool,
    /// Whether to skip nodes that cannot reach other DataNodes.
    connected: bool,
    /// Maximum number of replicas per rack.
    rack_max: usize,
}

impl Constraints {
    fn connected(healthy: bool, rack_max: usize) -> Self {
        Self {
            healthy,
            connected: true,
            rack_max,
        }
    }
}

/// The nodes and storages chosen so far for one block.
#[derive(Debug)]
struct Selection<'a> {
    /// Nodes that have or will have a replica, with existing replicas first.
    nodes: Vec<u32>,
    storages: Vec<u32>,
    excluded: &'a [u32],
    demand: Demand,
    /// The types that the next replica may use, best first.
    types: Types,
}

impl<'a> Selection<'a> {
    fn new(existing: Vec<u32>, excluded: &'a [u32], demand: Demand) -> Self {
        Self {
            nodes: existing,
            storages: Vec::new(),
            excluded,
            demand,
            types: Types::new(),
        }
    }
}

/// The placement policy. It sees only DataNodes, never the block map.
#[derive(Debug)]
pub(crate) struct Placement {
    /// The source of all random choices. This is a `RefCell` because lookups draw through `&self`.
    random: RefCell<Random>,
    /// The average number of open block streams per live DataNode, as of the last round.
    average_streams: f64,
    // These are copies of the settings in `BlockConfig`.
    min_replication: u16,
    load_factor: f64,
    min_free_blocks: u64,
    move_reserve_percent: u32,
}

impl Placement {
    pub(crate) fn new(config: &BlockConfig, seed: u64) -> Self {
        Self {
            random: RefCell::new(Random::new(seed)),
            average_streams: 0.0,
            min_replication: config.min_replication,
            load_factor: config.load_factor,
            min_free_blocks: config.min_free_blocks,
            move_reserve_percent: config.move_reserve_percent,
        }
    }

    pub(crate) fn measure_load(&mut self, nodes: &Registry) {
        let streams: u64 = nodes.live().map(|it| u64::from(it.streams)).sum();
        self.average_streams = streams as f64 / nodes.alive().len().max(1) as f64;
    }

    pub(crate) fn shuffle(&self, storages: &mut [u32]) {
        self.random.borrow_mut().shuffle(storages);
    }

    /// Picks one of `nodes`, which must not be empty.
    pub(crate) fn any_of(&self, nodes: &[u32]) -> u32 {
        nodes[self.random.borrow_mut().below(nodes.len())]
    }

    /// See [`crate::BlockManager::choose_targets`].
    pub(crate) fn choose_targets(
        &self,
        nodes: &mut Registry,
        request: &PlacementRequest<'_>,
    ) -> Result<Vec<ReplicaTarget>, NotEnoughTargets> {
        // Deduplicate, because these lists come from clients and could repeat a node many times.
        let find = |uuids: &[DatanodeUuid]| -> Vec<u32> {
            let mut seen = BTreeSet::new();
            let found = uuids.iter().filter_map(|uuid| nodes.find(*uuid));
            found.filter(|node| seen.insert(*node)).collect()
        };
        let (existing, excluded) = (find(request.existing), find(request.exclude));
        let writers = nodes.on_host(request.writer_host);
        let replication = request.existing_types.len() + request.count;
        let existing_types = request.existing_types.iter().copied();
        let mut demand = Demand {
            bytes: request.block_size,
            policy: request.policy,
            fit: PolicyFit::new(request.policy, replication, existing_types),
            purpose: if existing.is_empty() {
                Purpose::Create
            } else {
                Purpose::Repair
            },
        };
        let favored = self.favored(nodes, request, &mut demand, &existing, &excluded);
        let (chosen, mut storages) = (favored.nodes, favored.storages);
        let count = request.count - storages.len();
        storages.extend(self.place(nodes, count, demand, &writers, &chosen, &excluded));
        if existing.is_empty() && storages.is_empty() && !nodes.isolated().is_empty() {
            storages.extend(self.lone_storage(nodes, demand, &excluded));
        }
        let found = existing.len() + storages.len();
        if storages.is_empty() || found < usize::from(self.min_replication) {
            return Err(self.refusal(nodes, request, &storages));
        }
        for storage in &storages {
            nodes.note_scheduled(*storage, request.block_size);
        }
        Ok(nodes.targets(&storages))
    }

    /// See [`crate::BlockManager::choose_group_targets`].
    pub(crate) fn choose_group_targets(
        &self,
        nodes: &mut Registry,
        policy: EcPolicy,
        request: &PlacementRequest<'_>,
    ) -> Result<Vec<LocatedMember>, NotEnoughTargets> {
        let excluded: Vec<u32> = request
            .exclude
            .iter()
            .filter_map(|it| nodes.find(*it))
            .collect();
        let demand = Demand::single(
            request.block_size,
            request.policy.for_groups().unwrap_or_default(),
            Purpose::Create,
        );
        let mut storages = Vec::new();
        while storages.len() < policy.width().into()
            && let Some(storage) = self.place_apart(nodes, demand, &storages, &excluded)
        {
            storages.push(storage);
        }
        let needed =
            usize::from(policy.data()) + usize::from(!Planted::CloseWithoutRedundancy.is_on());
        if storages.len() < needed {
            return Err(NotEnoughTargets {
                needed,
                policy: Some(policy),
                ..self.refusal(nodes, request, &storages)
            });
        }
        // Stale DataNodes are probably down. Give them parity, which normal reads do not need.
        storages.sort_by_key(|storage| nodes.owner(*storage).stale);
        for storage in &storages {
            nodes.note_scheduled(*storage, request.block_size);
        }
        Ok((0..)
            .zip(storages)
            .map(|(index, storage)| nodes.located_member(index, storage))
            .collect())
    }

    /// Picks a storage for a pipeline of one node, which works even if that node is isolated.
    fn lone_storage(&self, nodes: &Registry, demand: Demand, excluded: &[u32]) -> Option<u32> {
        let selection = Selection {
            nodes: Vec::new(),
            storages: Vec::new(),
            excluded,
            demand,
            types: demand.choices(nodes).into_iter().flatten().collect(),
        };
        let constraints = Constraints {
            healthy: false,
            connected: false,
            rack_max: usize::MAX,
        };
        let (_, storage) = self.pick(nodes, Scope::Any, constraints, &selection)?;
        Some(storage)
    }

    /// Chooses the favored DataNodes that can accept the block, in the order that the client listed
    /// them.
    fn favored<'a>(
        &self,
        nodes: &Registry,
        request: &PlacementRequest<'_>,
        demand: &mut Demand,
        existing: &[u32],
        excluded: &'a [u32],
    ) -> Selection<'a> {
        let mut selection = Selection::new(existing.to_vec(), excluded, *demand);
        let constraints = Constraints::connected(true, usize::MAX);
        for address in request.favored {
            if selection.storages.len() == request.count {
                break;
            }
            let mut on_host = nodes.on_host(Some(address.ip()));
            let is_exact = |node: &u32| nodes.node(*node).address == *address;
            if on_host.iter().any(is_exact) {
                on_host.retain(is_exact);
            }
            selection.types = demand.lacking();
            if let Some((node, storage)) =
                self.pick(nodes, Scope::Nodes(&on_host), constraints, &selection)
            {
                demand.fit.add(nodes.type_of(storage));
                selection.nodes.push(node);
                selection.storages.push(storage);
            }
        }
        selection
    }

    /// Runs the placement algorithm and returns the chosen storage indices.
    pub(crate) fn place(
        &self,
        nodes: &Registry,
        count: usize,
        mut demand: Demand,
        writers: &[u32],
        existing: &[u32],
        excluded: &[u32],
    ) -> Vec<u32> {
        let mut selection = Selection::new(existing.to_vec(), excluded, demand);
        let racks = nodes.rack_nodes().iter();
        let racks = racks.filter(|nodes| !nodes.is_empty()).count();
        let rack_max = if racks > 1 {
            (existing.len() + count).div_ceil(racks).max(2)
        } else {
            usize::MAX
        };
        let steps = [
            Constraints::connected(true, rack_max),
            Constraints::connected(false, rack_max),
            Constraints::connected(false, usize::MAX),
        ];
        for _ in 0..count.min(nodes.alive().len()) {
            let rack = |at: usize| nodes.node(selection.nodes[at]).rack;
            let scopes = match selection.nodes.len() {
                0 => match writers.first() {
                    Some(writer) => [Scope::Nodes(writers), Scope::Rack(nodes.node(*writer).rack)],
                    None => [Scope::Any, Scope::Any],
                },
                1 => [Scope::NotRack(rack(0)), Scope::Any],
                2 if rack(0) == rack(1) => [Scope::NotRack(rack(0)), Scope::Any],
                // A new block's third replica goes on the same rack as the second. When an existing
                // block is re-replicated, the new replica goes on the same rack as the first.
                2 if existing.is_empty() => [Scope::Rack(rack(1)), Scope::Any],
                2 => [Scope::Rack(rack(0)), Scope::Any],
                _ => [Scope::Any, Scope::Any],
            };
            let choices = demand.choices(nodes);
            // As in HDFS, a busy node is better than a fallback type, which in turn is better than
            // a crowded rack.
            let found = steps.chunks(2).find_map(|steps| {
                choices
                    .iter()
                    .filter(|it| !it.is_empty())
                    .find_map(|types| {
                        selection.types.clone_from(types);
                        steps.iter().find_map(|constraints| {
                            [scopes[0], scopes[1], Scope::Any]
                                .into_iter()
                                .find_map(|scope| self.pick(nodes, scope, *constraints, &selection))
                        })
                    })
            });
            let Some((node, storage)) = found else {
                break;
            };
            demand.fit.add(nodes.type_of(storage));
            selection.nodes.push(node);
            selection.storages.push(storage);
        }
        in_pipeline_order(nodes, writers, selection.storages)
    }

    /// Picks a storage on a DataNode that has none of the `siblings` storages, on a rack that has
    /// as few of them as possible.
    pub(crate) fn place_apart(
        &self,
        nodes: &Registry,
        demand: Demand,
        siblings: &[u32],
        excluded: &[u32],
    ) -> Option<u32> {
        let mut selection = Selection::new(nodes.nodes_of(siblings), excluded, demand);
        let load = |rack: u32| {
            siblings
                .iter()
                .filter(|it| nodes.rack_of(**it) == rack)
                .count()
        };
        let racks = (0..)
            .zip(nodes.rack_nodes())
            .filter(|(_, nodes)| !nodes.is_empty());
        let emptiest = racks.map(|(rack, _)| load(rack)).min()?;
        let mut stale = None;
        for types in demand
            .choices(nodes)
            .into_iter()
            .filter(|it| !it.is_empty())
        {
            selection.types = types;
            // Every futile pick examines all DataNodes, so first find out whether any can succeed.
            let loosest = Constraints::connected(false, usize::MAX);
            if self.pick(nodes, Scope::Any, loosest, &selection).is_none() {
                continue;
            }
            for rack_max in emptiest + 1..=siblings.len() + 1 {
                let pick = |healthy| {
                    let constraints = Constraints::connected(healthy, rack_max);
                    self.pick(nodes, Scope::Any, constraints, &selection)
                };
                // A busy node is better than a crowded rack, but a stale node is probably down.
                match pick(true).or_else(|| pick(false)) {
                    Some((node, storage)) if nodes.node(node).stale => {
                        stale = stale.or(Some(storage))
                    }
                    Some((_, storage)) => return Some(storage),
                    None => {}
                }
            }
        }
        stale
    }

    /// Picks a random acceptable node in `scope`, and the storage to use on it.
    fn pick(
        &self,
        nodes: &Registry,
        scope: Scope<'_>,
        constraints: Constraints,
        selection: &Selection<'_>,
    ) -> Option<(u32, u32)> {
        let (candidates, avoid): (&[u32], Option<u32>) = match scope {
            Scope::Nodes(candidates) => (candidates, None),
            Scope::Rack(rack) => (&nodes.rack_nodes()[rack as usize], None),
            Scope::NotRack(rack) => (nodes.alive(), Some(rack)),
            Scope::Any => (nodes.alive(), None),
        };
        if candidates.is_empty() {
            return None;
        }
        let mut random = self.random.borrow_mut();
        let start = random.below(candidates.len());
        let random_picks: [usize; RANDOM_PICKS] =
            core::array::from_fn(|_| random.below(candidates.len()));
        let rotation = (0..candidates.len()).map(|at| (start + at) % candidates.len());
        random_picks.into_iter().chain(rotation).find_map(|at| {
            let node = candidates[at];
            if Some(nodes.node(node).rack) == avoid {
                return None;
            }
            let storage = self.acceptable_storage(nodes, node, constraints, selection, start)?;
            Some((node, storage))
        })
    }

    /// If the node is acceptable, returns one of its storages that has room for the block.
    fn acceptable_storage(
        &self,
        nodes: &Registry,
        node: u32,
        constraints: Constraints,
        selection: &Selection<'_>,
        rotation: usize,
    ) -> Option<u32> {
        let entry = nodes.node(node);
        if !entry.alive
            || entry.is_leaving()
            || (constraints.connected && entry.is_isolated())
            || selection.nodes.contains(&node)
            || selection.excluded.contains(&node)
        {
            return None;
        }
        if constraints.healthy
            && (entry.stale
                || f64::from(entry.streams) + 1.0 > self.load_factor * (self.average_streams + 1.0))
        {
            return None;
        }
        let on_rack = selection
            .nodes
            .iter()
            .filter(|other| nodes.node(**other).rack == entry.rack)
            .count();
        if on_rack >= constraints.rack_max {
            return None;
        }
        self.storage_with_room(nodes, node, &selection.types, selection.demand, rotation)
    }
}

/// Orders the storages so that each is as close as possible to the previous one, starting from
/// the writer.
fn in_pipeline_order(nodes: &Registry, writers: &[u32], mut storages: Vec<u32>) -> Vec<u32> {
    let mut ordered = Vec::with_capacity(storages.len());
    let mut from = writers.first().copied();
    while !storages.is_empty() {
        let at = match from {
            Some(from) => (0..storages.len())
                .min_by_key(|at| {
                    let node = nodes.node_of(storages[*at]);
                    if writers.contains(&node) && ordered.is_empty() {
                        0
                    } else {
                        1 + u8::from(nodes.node(node).rack != nodes.node(from).rack)
                    }
                })
                .unwrap_or(0),
            None => 0,
        };
        let storage = storages.remove(at);
        from = Some(nodes.node_of(storage));
        ordered.push(storage);
    }
    ordered
}
