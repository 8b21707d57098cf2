//! Chooses where new replicas go. The rack rules follow the default HDFS placement policy,
//! except where that would give a few DataNodes much more than their share.

mod demand;
mod error;
mod search;

pub(crate) use demand::{Demand, Purpose};
pub use error::{NotEnoughTargets, Reason, SkippedNodes};
pub(crate) use search::Exclusions;

use crate::api::PlacementRequest;
use crate::config::BlockConfig;
use crate::datanodes::{Flag, NodeSet, Registry};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::erasure::{EcPolicy, LocatedMember};
use hadal_proto::storage::{PolicyFit, StorageType};
use hadal_types::{Planted, Random};
use search::{Health, Scope, Search};

/// The placement policy. It sees only DataNodes, never the block map.
#[derive(Debug)]
pub(crate) struct Placement {
    /// The source of all random choices. This is a `RefCell` because lookups draw through `&self`.
    random: RefCell<Random>,
    /// The number of DataNodes examined since startup.
    probes: Cell<u64>,
    min_replication: u16,
}

impl Placement {
    pub(crate) fn new(config: &BlockConfig, seed: u64) -> Self {
        Self {
            random: RefCell::new(Random::new(seed)),
            probes: Cell::new(0),
            min_replication: config.min_replication,
        }
    }

    pub(crate) fn probes(&self) -> u64 {
        self.probes.get()
    }

    fn count_probe(&self) {
        self.probes.set(self.probes.get() + 1);
    }

    fn below(&self, bound: usize) -> usize {
        self.random.borrow_mut().below(bound)
    }

    pub(crate) fn shuffle(&self, storages: &mut [u32]) {
        self.random.borrow_mut().shuffle(storages);
    }

    /// Picks one of `nodes`, which must not be empty.
    pub(crate) fn any_of(&self, nodes: &[u32]) -> u32 {
        nodes[self.below(nodes.len())]
    }

    /// See [`crate::BlockManager::choose_targets`]. `is_settling` means that this NameNode has only
    /// just become active, so running DataNodes may still be connecting to it.
    pub(crate) fn choose_targets(
        &self,
        nodes: &mut Registry,
        request: &PlacementRequest<'_>,
        is_settling: bool,
    ) -> Result<Vec<ReplicaTarget>, NotEnoughTargets> {
        nodes.refresh_skew();
        // Deduplicate, because this list comes from a client and could repeat a node many times.
        let mut seen = BTreeSet::new();
        let existing = request.existing.iter().filter_map(|it| nodes.find(*it));
        let existing: Vec<u32> = existing.filter(|it| seen.insert(*it)).collect();
        let mut excluded = excluded_by(nodes, request);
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
        let mut taken = existing.clone();
        let mut storages = self.favored(nodes, request, &mut demand, &mut taken, &excluded);
        let count = request.count - storages.len();
        storages.extend(self.place(nodes, count, demand, writers, &taken, &excluded));
        // Hadoop's client cannot follow the only node of a pipeline to a new address.
        let safe_count = request.count.min(2);
        if existing.is_empty() && storages.len() < safe_count {
            if readmit_restarted(nodes, &mut excluded) {
                storages.truncate(request.count - count);
                storages.extend(self.place(nodes, count, demand, writers, &taken, &excluded));
            }
            let may_grow = (is_settling && request.exclude.is_empty())
                || restarted(nodes, &excluded.nodes, true).len() > 0;
            if storages.len() < safe_count
                && nodes.with_flag(Flag::Restarting).len() > 0
                && may_grow
            {
                return Err(NotEnoughTargets {
                    needed: safe_count,
                    ..self.refusal(nodes, request, &storages)
                });
            }
        }
        if existing.is_empty() && storages.is_empty() && count > 0 {
            // A pipeline of one node works even if that node is isolated.
            storages.extend(demand.choices(nodes).find_map(|types| {
                let search = self.search(nodes, demand, &types, &[], &excluded);
                search.pick(Scope::Any, Health::Isolated, usize::MAX)
            }));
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
        nodes.refresh_skew();
        let (mut excluded, parity) = (excluded_by(nodes, request), policy.parity().into());
        let demand = Demand::single(
            request.block_size,
            request.policy.for_groups().unwrap_or_default(),
            Purpose::Create,
        );
        let mut storages = Vec::new();
        let needed =
            usize::from(policy.data()) + usize::from(!Planted::CloseWithoutRedundancy.is_on());
        while storages.len() < policy.width().into() {
            match self.place_apart(nodes, demand, &storages, parity, &excluded) {
                Some(storage) => storages.push(storage),
                None if storages.len() <= needed && readmit_restarted(nodes, &mut excluded) => {}
                None => break,
            }
        }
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

    fn search<'a>(
        &'a self,
        nodes: &'a Registry,
        demand: Demand,
        types: &'a [StorageType],
        taken: &'a [u32],
        excluded: &'a Exclusions<'a>,
    ) -> Search<'a> {
        Search {
            placement: self,
            nodes,
            demand,
            types,
            taken,
            excluded,
        }
    }

    /// Chooses storages on the favored DataNodes that can accept the block, in the order that the
    /// client listed them.
    fn favored(
        &self,
        nodes: &Registry,
        request: &PlacementRequest<'_>,
        demand: &mut Demand,
        taken: &mut Vec<u32>,
        excluded: &Exclusions<'_>,
    ) -> Vec<u32> {
        let mut storages = Vec::new();
        for address in request.favored {
            if storages.len() == request.count {
                break;
            }
            let mut on_host = nodes.on_host(Some(address.ip())).to_vec();
            let is_exact = |node: &u32| nodes.node(*node).address == *address;
            if on_host.iter().any(is_exact) {
                on_host.retain(is_exact);
            }
            let types = demand.lacking();
            let search = self.search(nodes, *demand, &types, taken, excluded);
            if let Some(storage) = search.pick(Scope::Nodes(&on_host), Health::Good, usize::MAX) {
                demand.fit.add(nodes.type_of(storage));
                taken.push(nodes.node_of(storage));
                storages.push(storage);
            }
        }
        storages
    }

    /// Runs the placement algorithm and returns the chosen storage indices.
    pub(crate) fn place(
        &self,
        nodes: &Registry,
        count: usize,
        mut demand: Demand,
        writers: &[u32],
        existing: &[u32],
        excluded: &Exclusions<'_>,
    ) -> Vec<u32> {
        let rack_max = match nodes.live_racks() {
            0 | 1 => usize::MAX,
            racks => (existing.len() + count).div_ceil(racks).max(2),
        };
        let (mut taken, mut storages) = (existing.to_vec(), Vec::new());
        while storages.len() < count {
            let find = |healths: &[Health], rack_max| {
                demand.choices(nodes).find_map(|types| {
                    let search = self.search(nodes, demand, &types, &taken, excluded);
                    let preferred = preferred_scopes(&search, writers, storages.last().copied());
                    healths.iter().find_map(|health| {
                        let mut scopes = preferred.into_iter().flatten().chain([Scope::Any]);
                        scopes.find_map(|scope| search.pick(scope, *health, rack_max))
                    })
                })
            };
            // As in HDFS, a busy node is better than a fallback type, which in turn is better than
            // a crowded rack.
            let found = find(&[Health::Good, Health::Stale], rack_max)
                .or_else(|| find(&[Health::Stale], usize::MAX));
            let Some(storage) = found else { break };
            demand.fit.add(nodes.type_of(storage));
            taken.push(nodes.node_of(storage));
            storages.push(storage);
        }
        in_pipeline_order(nodes, writers, storages)
    }

    /// Picks a storage on a DataNode that has none of the `siblings` storages, on a rack that has
    /// as few of them as possible. To relieve small racks, others may get up to `parity` members.
    pub(crate) fn place_apart(
        &self,
        nodes: &Registry,
        demand: Demand,
        siblings: &[u32],
        parity: usize,
        excluded: &Exclusions<'_>,
    ) -> Option<u32> {
        let taken: Vec<u32> = nodes.nodes_of(siblings);
        let find = |healths: &[Health]| {
            demand.choices(nodes).find_map(|types| {
                let search = self.search(nodes, demand, &types, &taken, excluded);
                let pick = |scope, rack_max| {
                    healths
                        .iter()
                        .find_map(|it| search.pick(scope, *it, rack_max))
                };
                let spread = |scope, most| (1..=most).find_map(|rack_max| pick(scope, rack_max));
                let small = &nodes.skew(types[0]).on_small_racks;
                // A small rack would otherwise get a member of nearly every group. Use it only as
                // often as a draw among all nodes does.
                let drawn = pick(Scope::Any, usize::MAX)?;
                let rack = nodes.rack_of(drawn);
                let load = siblings
                    .iter()
                    .filter(|it| nodes.rack_of(**it) == rack)
                    .count();
                if load == 0 || (load < parity && small.contains(nodes.node_of(drawn))) {
                    return Some(drawn);
                }
                spread(Scope::Outside(small), parity).or_else(|| spread(Scope::Any, load + 1))
            })
        };
        // A busy node is better than a crowded rack, but a stale node is probably down.
        find(&[Health::Good, Health::Busy]).or_else(|| find(&[Health::Stale]))
    }
}

fn excluded_by(nodes: &Registry, request: &PlacementRequest<'_>) -> Exclusions<'static> {
    let mut excluded = Exclusions::default();
    excluded.add(request.exclude.iter().filter_map(|it| nodes.find(*it)));
    excluded
}

/// Returns the `excluded` nodes that have restarted recently, and are doubted or not.
fn restarted(nodes: &Registry, excluded: &NodeSet, is_doubted: bool) -> NodeSet {
    let matches = |node: &u32| {
        let node = nodes.node(*node);
        node.is_back() && node.restart.is_doubted == is_doubted
    };
    excluded.iter().filter(matches).collect()
}

/// Lifts the exclusions that a restart explains, and returns whether there were any. A rolling
/// restart would otherwise make a writer exclude every node of a small cluster.
fn readmit_restarted(nodes: &Registry, excluded: &mut Exclusions<'_>) -> bool {
    let readmitted = restarted(nodes, &excluded.nodes, false);
    excluded.nodes = excluded.nodes.filter(|at, _| !readmitted.word(at));
    readmitted.len() > 0
}

/// Returns where the next replica should go, best first. `previous` is the storage that was chosen
/// just before for the same pipeline.
fn preferred_scopes<'a>(
    search: &Search<'a>,
    writers: &'a [u32],
    previous: Option<u32>,
) -> [Option<Scope<'a>>; 2] {
    let nodes = search.nodes;
    let (skew, rack) = (nodes.skew(search.types[0]), |node| nodes.node(node).rack);
    let off_rack = |node| {
        nodes
            .has_multiple_racks()
            .then(|| Scope::Outside(nodes.on_rack(rack(node))))
    };
    let scope = match (search.taken, writers) {
        ([], &[writer, ..]) => {
            let is_small = skew.on_small_racks.contains(writer);
            return [
                Some(Scope::Nodes(writers)),
                (!is_small).then(|| Scope::Rack(rack(writer))),
            ];
        }
        (&[first], _) => off_rack(first),
        (&[first, second], _) if rack(first) == rack(second) => off_rack(first),
        // The other racks already get a replica of every block.
        (&[first, _], _) if skew.dominant == Some(rack(first)) => skew.dominant.map(Scope::Rack),
        // The third replica follows the second, which saves a transfer between racks. It does not
        // follow an old replica, or a dead node's neighbors would get a third of its blocks. Nor
        // does it follow one on another type, whose rack may have few nodes of the right type.
        ([_, _], _) => previous
            .filter(|it| search.types.contains(&nodes.type_of(*it)))
            .map(|it| Scope::Rack(nodes.rack_of(it))),
        _ => None,
    };
    [scope, None]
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
                    if writers.binary_search(&node).is_ok() && ordered.is_empty() {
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
