//! Where new replicas go, and in which order readers try existing ones. The rack rules are those of HDFS's default policy.

use crate::{BlockManager, NotEnoughTargets, PlacementRequest};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::net::IpAddr;
use hadal_proto::client::{BlockToken, LocatedBlock, ReplicaTarget};
use hadal_types::{BlockId, DatanodeUuid, StorageUuid, mix};

/// Random tries before all nodes of a scope are checked in turn.
const TRIES: usize = 8;

/// Where to look for the next node.
#[derive(Clone, Copy, Debug)]
enum Scope<'a> {
    These(&'a [u32]),
    Rack(u32),
    NotRack(u32),
    Any,
}

/// What is demanded of a node. It is relaxed step by step until one is found.
#[derive(Clone, Copy, Debug)]
struct Strictness {
    /// Neither stale nor busier than most.
    healthy: bool,
    /// Most replicas per rack.
    rack_max: usize,
}

/// What has been chosen so far.
#[derive(Debug)]
struct Choice<'a> {
    /// Nodes with a replica, old ones first.
    nodes: Vec<u32>,
    storages: Vec<u32>,
    excluded: &'a [u32],
    bytes: u64,
}

impl BlockManager {
    /// Chooses DataNodes for a new block, a replacement in a pipeline, or a copy. They come in pipeline order: each is as near
    /// as possible to the one before.
    ///
    /// The first is on the writer's host if a DataNode runs there, the second on another rack, the third on the second's
    /// rack, the others anywhere; at most two per rack where possible. Stale and busy DataNodes are taken only when no others
    /// are left. There may be fewer than `count`.
    ///
    /// # Errors
    /// When there is none, or fewer than minimal replication needs.
    pub fn choose_targets(
        &mut self,
        request: &PlacementRequest<'_>,
    ) -> Result<Vec<ReplicaTarget>, NotEnoughTargets> {
        // Each once: clients name these nodes, and could name one very often.
        let find = |nodes: &[DatanodeUuid]| -> Vec<u32> {
            let mut seen = BTreeSet::new();
            let found = nodes.iter().filter_map(|uuid| self.nodes.find(*uuid));
            found.filter(|node| seen.insert(*node)).collect()
        };
        let (existing, excluded) = (find(request.existing), find(request.exclude));
        let writers = self.nodes.on_host(request.writer_host);
        let Choice {
            nodes,
            mut storages,
            ..
        } = self.favored(request, &existing, &excluded);
        let count = request.count - storages.len();
        storages.extend(self.place(count, request.block_size, &writers, &nodes, &excluded));
        let found = existing.len() + storages.len();
        if storages.is_empty() || found < usize::from(self.config.min_replication) {
            return Err(self.refusal(request, &storages));
        }
        for storage in &storages {
            self.nodes.note_scheduled(*storage, request.block_size);
        }
        Ok(self.nodes.targets(&storages))
    }

    /// The favored DataNodes that can take the block, in the client's order.
    fn favored<'a>(
        &self,
        request: &PlacementRequest<'_>,
        existing: &[u32],
        excluded: &'a [u32],
    ) -> Choice<'a> {
        let mut choice = Choice {
            nodes: existing.to_vec(),
            storages: Vec::new(),
            excluded,
            bytes: request.block_size,
        };
        let strictness = Strictness {
            healthy: true,
            rack_max: usize::MAX,
        };
        for address in request.favored {
            if choice.storages.len() == request.count {
                break;
            }
            let mut nodes = self.nodes.on_host(Some(address.ip()));
            let is_exact = |node: &u32| self.nodes.node(*node).address == *address;
            if nodes.iter().any(is_exact) {
                nodes.retain(is_exact);
            }
            if let Some((node, storage)) = self.pick(Scope::These(&nodes), strictness, &choice) {
                choice.nodes.push(node);
                choice.storages.push(storage);
            }
        }
        choice
    }

    /// The placement itself: storage indices.
    pub(crate) fn place(
        &mut self,
        count: usize,
        bytes: u64,
        writers: &[u32],
        existing: &[u32],
        excluded: &[u32],
    ) -> Vec<u32> {
        let mut choice = Choice {
            nodes: existing.to_vec(),
            storages: Vec::new(),
            excluded,
            bytes,
        };
        let racks = self.nodes.rack_nodes.iter();
        let racks = racks.filter(|nodes| !nodes.is_empty()).count();
        let rack_max = if racks > 1 {
            (existing.len() + count).div_ceil(racks).max(2)
        } else {
            usize::MAX
        };
        let steps = [
            Strictness {
                healthy: true,
                rack_max,
            },
            Strictness {
                healthy: false,
                rack_max,
            },
            Strictness {
                healthy: false,
                rack_max: usize::MAX,
            },
        ];
        for _ in 0..count.min(self.nodes.alive.len()) {
            let rack = |at: usize| self.nodes.node(choice.nodes[at]).rack;
            let scopes = match choice.nodes.len() {
                0 => match writers.first() {
                    Some(writer) => [
                        Scope::These(writers),
                        Scope::Rack(self.nodes.node(*writer).rack),
                    ],
                    None => [Scope::Any, Scope::Any],
                },
                1 => [Scope::NotRack(rack(0)), Scope::Any],
                2 if rack(0) == rack(1) => [Scope::NotRack(rack(0)), Scope::Any],
                // The third replica of a new block goes to the rack of the second. If a replica of an old block is replaced,
                // the copy goes to the rack of the first.
                2 if existing.is_empty() => [Scope::Rack(rack(1)), Scope::Any],
                2 => [Scope::Rack(rack(0)), Scope::Any],
                _ => [Scope::Any, Scope::Any],
            };
            let found = steps.iter().find_map(|strictness| {
                [scopes[0], scopes[1], Scope::Any]
                    .into_iter()
                    .find_map(|scope| self.pick(scope, *strictness, &choice))
            });
            let Some((node, storage)) = found else {
                break;
            };
            choice.nodes.push(node);
            choice.storages.push(storage);
        }
        self.in_pipeline_order(writers, choice.storages)
    }

    /// A random acceptable node of a scope, and the storage to use there.
    fn pick(
        &self,
        scope: Scope<'_>,
        strictness: Strictness,
        choice: &Choice<'_>,
    ) -> Option<(u32, u32)> {
        let (nodes, avoid): (&[u32], Option<u32>) = match scope {
            Scope::These(nodes) => (nodes, None),
            Scope::Rack(rack) => (&self.nodes.rack_nodes[rack as usize], None),
            Scope::NotRack(rack) => (&self.nodes.alive, Some(rack)),
            Scope::Any => (&self.nodes.alive, None),
        };
        if nodes.is_empty() {
            return None;
        }
        let mut random = self.random.borrow_mut();
        let start = random.below(nodes.len());
        let tries: [usize; TRIES] = core::array::from_fn(|_| random.below(nodes.len()));
        let turn = (0..nodes.len()).map(|at| (start + at) % nodes.len());
        tries.into_iter().chain(turn).find_map(|at| {
            let node = nodes[at];
            if Some(self.nodes.node(node).rack) == avoid {
                return None;
            }
            let storage = self.acceptable(node, strictness, choice, start)?;
            Some((node, storage))
        })
    }

    /// A storage of this node that can take the block, if the node is acceptable.
    fn acceptable(
        &self,
        node: u32,
        strictness: Strictness,
        choice: &Choice<'_>,
        turn: usize,
    ) -> Option<u32> {
        let entry = self.nodes.node(node);
        if !entry.alive
            || entry.is_leaving()
            || choice.nodes.contains(&node)
            || choice.excluded.contains(&node)
        {
            return None;
        }
        if strictness.healthy
            && (entry.stale
                || f64::from(entry.streams) + 1.0
                    > self.config.load_factor * (self.average_streams + 1.0))
        {
            return None;
        }
        let on_rack = choice
            .nodes
            .iter()
            .filter(|other| self.nodes.node(**other).rack == entry.rack)
            .count();
        if on_rack >= strictness.rack_max {
            return None;
        }
        let needed = choice
            .bytes
            .saturating_mul(self.config.min_free_blocks.max(1));
        (0..entry.storages.len())
            .map(|at| entry.storages[(turn + at) % entry.storages.len()])
            .find(|storage| {
                let storage = self.nodes.storage(*storage);
                !storage.gone && storage.free() >= needed
            })
    }

    /// Each next node as near as possible to the one before, starting at the writer.
    fn in_pipeline_order(&self, writers: &[u32], mut storages: Vec<u32>) -> Vec<u32> {
        let mut ordered = Vec::with_capacity(storages.len());
        let mut from = writers.first().copied();
        while !storages.is_empty() {
            let at = match from {
                Some(from) => (0..storages.len())
                    .min_by_key(|at| {
                        let node = self.nodes.node_of(storages[*at]);
                        if writers.contains(&node) && ordered.is_empty() {
                            0
                        } else {
                            1 + u8::from(self.nodes.node(node).rack != self.nodes.node(from).rack)
                        }
                    })
                    .unwrap_or(0),
                None => 0,
            };
            let storage = storages.remove(at);
            from = Some(self.nodes.node_of(storage));
            ordered.push(storage);
        }
        ordered
    }

    /// A block with its readable replicas: those on `reader_host` first, then those on its rack, then the others at random.
    /// Stale DataNodes come after all of these, and leaving ones last. For an open block these are the nodes of its pipeline.
    /// If all replicas are corrupt, they are returned with `corrupt` set. The caller fills in `offset` and the token.
    #[must_use]
    pub fn locate(&self, block: BlockId, reader_host: Option<IpAddr>) -> Option<LocatedBlock> {
        let key = mix(block);
        let partition = &self.partitions[hadal_types::partition_of(block)];
        let entry = partition.table.get(key)?;
        let usable = |storages: Vec<u32>| -> Vec<u32> {
            storages
                .into_iter()
                .filter(|storage| self.nodes.is_usable(*storage))
                .collect()
        };
        let corrupt: Vec<u32> = partition
            .corrupt
            .get(&key)
            .into_iter()
            .flatten()
            .map(|replica| replica.storage)
            .collect();
        let mut storages = if entry.is_final() {
            let live = usable(partition.live_replicas(key));
            if live.is_empty() {
                // An excess replica is whole until it is deleted.
                usable(partition.table.replicas(key))
            } else {
                live
            }
        } else {
            Vec::new()
        };
        let mut lacks_members = !entry.is_final();
        if storages.is_empty()
            && let Some(open) = partition.open.get(&key)
        {
            storages = usable(open.expected(&self.nodes).collect());
            lacks_members = storages.is_empty() || storages.len() < open.pipeline.len();
            if storages.is_empty() {
                storages = usable(open.replicas(entry.stamp()).map(|it| it.storage).collect());
            }
        }
        let corrupt_replicas = u16::try_from(corrupt.len()).unwrap_or(u16::MAX);
        let all_corrupt = storages.is_empty() && !corrupt.is_empty();
        if all_corrupt {
            storages = usable(corrupt);
        }
        let readers = self.nodes.on_host(reader_host);
        let rack = readers.first().map(|node| self.nodes.node(*node).rack);
        self.random.borrow_mut().shuffle(&mut storages);
        storages.sort_by_key(|storage| {
            let node = self.nodes.node_of(*storage);
            let entry = self.nodes.node(node);
            let distance = match rack {
                _ if readers.contains(&node) => 0,
                Some(rack) if rack == entry.rack => 1,
                _ => 2u8,
            };
            (entry.is_leaving(), entry.stale, distance)
        });
        Some(LocatedBlock {
            block: entry.block(),
            offset: 0,
            locations: self.nodes.targets(&storages),
            corrupt: all_corrupt,
            under_construction: !entry.is_final(),
            lacks_members,
            corrupt_replicas,
            token: BlockToken::default(),
        })
    }

    /// A block that was removed by an edit that is not committed yet, with its replicas that wait to be deleted, in no order.
    /// `None` when none is left.
    #[must_use]
    pub fn locate_removed(&self, block: BlockId) -> Option<LocatedBlock> {
        let doomed: Vec<_> = self
            .nodes
            .nodes
            .iter()
            .filter_map(|node| node.deletions.get(mix(block)))
            .filter(|deletion| self.nodes.is_usable(deletion.storage))
            .collect();
        let storages: Vec<u32> = doomed.iter().map(|deletion| deletion.storage).collect();
        Some(LocatedBlock {
            block: doomed.first()?.block,
            offset: 0,
            locations: self.nodes.targets(&storages),
            corrupt: false,
            under_construction: false,
            lacks_members: false,
            corrupt_replicas: 0,
            token: BlockToken::default(),
        })
    }

    /// Storages as targets with their current addresses; unknown ones are left out.
    #[must_use]
    pub fn targets_of(&self, nodes: &[(DatanodeUuid, StorageUuid)]) -> Vec<ReplicaTarget> {
        nodes
            .iter()
            .filter_map(|(datanode, storage)| self.nodes.storage_of(*datanode, *storage))
            .map(|storage| self.nodes.target(storage))
            .collect()
    }

    /// Number of good replicas of a block per rack, for `fsck`.
    #[must_use]
    pub fn racks_of(&self, block: BlockId) -> BTreeMap<alloc::string::String, usize> {
        let mut racks = BTreeMap::new();
        let partition = &self.partitions[hadal_types::partition_of(block)];
        for storage in partition.live_replicas(mix(block)) {
            let rack = &self.nodes.racks[self.nodes.rack_of(storage) as usize];
            *racks.entry(rack.clone()).or_default() += 1;
        }
        racks
    }
}
