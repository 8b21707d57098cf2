//! Chooses which blocks to move in an iteration, and in what order (HDFS's `Dispatcher`).

use crate::levels::Levels;
use crate::plan::{Plan, Task};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::topology::{Distance, availability_zone};
use hadal_types::{Block, BlockId, DatanodeUuid};

/// After this many consecutive failed moves, a DataNode is skipped for the rest of the iteration.
const FAILURES_MAX: u32 = 5;
/// Maximum number of block lists being fetched. Each costs the NameNode about a millisecond, which
/// thousands of sources must not ask for at once.
const FETCHES_MAX: usize = 4;

/// Limits on the number of concurrent moves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Maximum concurrent moves to or from one DataNode.
    pub moves_per_node: usize,
    /// Maximum concurrent moves across the cluster.
    pub moves_max: usize,
}

/// A block on a source DataNode, along with all of its locations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Candidate {
    /// The block that could be moved.
    pub block: Block,
    /// The DataNodes that have a replica, including the source.
    pub holders: Vec<DatanodeUuid>,
    /// The DataNodes that hold the other members of the block's erasure coding group.
    pub siblings: Vec<DatanodeUuid>,
}

/// One replica to move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Move {
    /// The block that the replica belongs to.
    pub block: Block,
    /// The DataNode whose replica can be deleted after the move.
    pub source: DatanodeUuid,
    /// The DataNode that sends the data. It has a replica and is on the target's rack if possible.
    pub proxy: DatanodeUuid,
    /// The DataNode that receives the new replica.
    pub target: DatanodeUuid,
}

#[derive(Debug, Default)]
struct Source {
    tasks: Vec<Task>,
    candidates: VecDeque<Candidate>,
    exhausted: bool,
}

impl Source {
    /// Returns whether this source has nothing left to move.
    fn is_done(&self) -> bool {
        self.tasks.is_empty() || (self.candidates.is_empty() && self.exhausted)
    }
}

/// The state of a running iteration.
#[derive(Debug)]
pub struct Dispatch {
    limits: Limits,
    racks: BTreeMap<DatanodeUuid, String>,
    /// Whether the NameNode spreads data over several availability zones.
    has_zones: bool,
    sources: BTreeMap<DatanodeUuid, Source>,
    /// The sources that need more candidates.
    to_fetch: VecDeque<DatanodeUuid>,
    fetching: usize,
    /// The sources that have candidates and may be able to start a move.
    ready: BTreeSet<DatanodeUuid>,
    /// For each busy DataNode, the sources that are waiting for it.
    waiting: BTreeMap<DatanodeUuid, BTreeSet<DatanodeUuid>>,
    /// The number of moves in progress to or from each DataNode.
    busy: BTreeMap<DatanodeUuid, usize>,
    failures: BTreeMap<DatanodeUuid, u32>,
    running: BTreeMap<BlockId, Move>,
    /// Blocks moved in this iteration or the previous one. The NameNode may not report their new
    /// locations yet.
    moved: BTreeSet<BlockId>,
    /// DataNode utilization, with moves in progress counted as complete.
    levels: Levels,
    stopped: bool,
    /// Total bytes in completed moves.
    pub bytes_moved: u64,
    /// The number of completed moves.
    pub moves: u64,
    /// The number of failed moves.
    pub failed: u64,
    /// The number of blocks skipped because they are larger than the imbalance between the source
    /// and the target.
    pub too_large: u64,
}

/// The internal blocks of a group share a key, so two of them cannot be sent to the same target at
/// once.
fn moved_key(block: BlockId) -> BlockId {
    block.split().map_or(block, |(group, _)| group)
}

impl Dispatch {
    /// Starts an iteration with the tasks in `plan`. `racks` maps every DataNode to its rack.
    /// Blocks in `moved` are skipped.
    #[must_use]
    pub fn new(
        plan: &Plan,
        racks: BTreeMap<DatanodeUuid, String>,
        moved: BTreeSet<BlockId>,
        limits: Limits,
    ) -> Self {
        let mut sources: BTreeMap<DatanodeUuid, Source> = BTreeMap::new();
        for task in &plan.tasks {
            sources.entry(task.source).or_default().tasks.push(*task);
        }
        let zones: BTreeSet<&str> = racks
            .values()
            .filter_map(|it| availability_zone(it))
            .collect();
        let has_zones = zones.len() > 1;
        Self {
            has_zones,
            limits: Limits {
                moves_per_node: limits.moves_per_node.max(1),
                moves_max: limits.moves_max.max(1),
            },
            racks,
            to_fetch: sources.keys().copied().collect(),
            fetching: 0,
            ready: BTreeSet::new(),
            waiting: BTreeMap::new(),
            sources,
            busy: BTreeMap::new(),
            failures: BTreeMap::new(),
            running: BTreeMap::new(),
            moved,
            levels: plan.levels.clone(),
            stopped: false,
            bytes_moved: 0,
            moves: 0,
            failed: 0,
            too_large: 0,
        }
    }

    /// Allows any move between availability zones, for a cluster whose placement ignores them.
    pub fn ignore_availability_zones(&mut self) {
        self.has_zones = false;
    }

    /// Returns the next source whose block list must be fetched. Pass the result to
    /// [`Self::handle_blocks`]. Call [`Self::poll_move`] first, since that uses up candidates.
    pub fn poll_source(&mut self) -> Option<DatanodeUuid> {
        if self.stopped
            || self.fetching >= FETCHES_MAX
            || self.running.len() >= self.limits.moves_max
        {
            return None;
        }
        let id = self.to_fetch.pop_front()?;
        self.fetching += 1;
        Some(id)
    }

    /// Adds a page of blocks from `source`. `has_more` is true if more pages follow.
    pub fn handle_blocks(
        &mut self,
        source: DatanodeUuid,
        blocks: impl IntoIterator<Item = Candidate>,
        has_more: bool,
    ) {
        self.fetching = self.fetching.saturating_sub(1);
        if let Some(entry) = self.sources.get_mut(&source) {
            entry.exhausted = !has_more;
            entry.candidates.extend(blocks);
            self.requeue(source, false);
        }
    }

    /// Files a source under what it needs next.
    fn requeue(&mut self, id: DatanodeUuid, is_blocked: bool) {
        let Some(source) = self.sources.get_mut(&id) else {
            return;
        };
        match source.candidates.front() {
            _ if source.is_done() => _ = self.sources.remove(&id),
            None => self.to_fetch.push_back(id),
            Some(next) if is_blocked => {
                for node in source
                    .tasks
                    .iter()
                    .map(|it| &it.target)
                    .chain(&next.holders)
                {
                    self.waiting.entry(*node).or_default().insert(id);
                }
            }
            Some(_) => _ = self.ready.insert(id),
        }
    }

    /// Returns the next move to start.
    pub fn poll_move(&mut self) -> Option<Move> {
        if self.stopped || self.running.len() >= self.limits.moves_max {
            return None;
        }
        let next = loop {
            let id = self.ready.pop_first()?;
            let next = self.next_move_from(id);
            self.requeue(id, next.is_none());
            if let Some(next) = next {
                break next;
            }
        };
        for node in [next.proxy, next.target] {
            *self.busy.entry(node).or_default() += 1;
        }
        let Move { source, target, .. } = next;
        self.levels.shift(source, target, next.block.length);
        self.running.insert(next.block.id, next);
        self.moved.insert(moved_key(next.block.id));
        Some(next)
    }

    /// Returns a move for the source's first candidate block that can be moved now. Discards
    /// candidates that do not fit any task.
    fn next_move_from(&mut self, id: DatanodeUuid) -> Option<Move> {
        if let Some(source) = self.sources.get_mut(&id) {
            // Drop tasks whose source and target are already balanced.
            let levels = &self.levels;
            source
                .tasks
                .retain(|task| levels.improves_balance(id, task.target, 1));
        }
        loop {
            let source = self.sources.get(&id)?;
            let candidate = source.candidates.front()?;
            let block = candidate.block;
            let mut must_wait = false;
            let mut too_large = false;
            let mut chosen = None;
            let occupied = [&candidate.holders[..], &candidate.siblings].concat();
            if candidate.holders.contains(&id) && !self.moved.contains(&moved_key(block.id)) {
                for (index, task) in source.tasks.iter().enumerate() {
                    if !self.may_move(&occupied, task) || !self.keeps_zone_spread(candidate, task) {
                        continue;
                    }
                    let levels = &self.levels;
                    if !levels.improves_balance(id, task.target, block.length) {
                        too_large = true;
                        continue;
                    }
                    let proxy = self.proxy(&candidate.holders, task.target);
                    if let Some(proxy) = proxy.filter(|_| self.is_free(task.target)) {
                        chosen = Some((index, task.target, proxy));
                        break;
                    }
                    must_wait = true;
                }
            }
            if must_wait && chosen.is_none() {
                return None;
            }
            self.too_large += u64::from(too_large && chosen.is_none());
            let source = self.sources.get_mut(&id)?;
            source.candidates.pop_front();
            if let Some((index, target, proxy)) = chosen {
                let task = &mut source.tasks[index];
                task.bytes = task.bytes.saturating_sub(block.length);
                if task.bytes == 0 {
                    source.tasks.remove(index);
                }
                return Some(Move {
                    block,
                    source: id,
                    proxy,
                    target,
                });
            }
        }
    }

    fn is_free(&self, node: DatanodeUuid) -> bool {
        let busy = self.busy.get(&node).copied().unwrap_or_default();
        busy < self.limits.moves_per_node
    }

    fn reached_failure_limit(&self, node: DatanodeUuid) -> bool {
        let failures = self.failures.get(&node).copied().unwrap_or_default();
        failures >= FAILURES_MAX
    }

    fn rack(&self, node: DatanodeUuid) -> Option<&str> {
        self.racks.get(&node).map(String::as_str)
    }

    /// Returns whether a replica can move from the task's source to its target. The target must not
    /// already have a replica, and the block must end up on at least as many racks as before. The
    /// target's rack may end up with more than two replicas only if some rack already had that
    /// many. If a move broke these rules, the NameNode would move the replica again to satisfy its
    /// placement policy.
    fn may_move(&self, holders: &[DatanodeUuid], task: &Task) -> bool {
        if holders.contains(&task.target) || self.reached_failure_limit(task.target) {
            return false;
        }
        let count_per_rack = |nodes: &mut dyn Iterator<Item = DatanodeUuid>| {
            let mut racks: BTreeMap<&str, usize> = BTreeMap::new();
            for node in nodes {
                if let Some(rack) = self.rack(node) {
                    *racks.entry(rack).or_default() += 1;
                }
            }
            racks
        };
        let before = count_per_rack(&mut holders.iter().copied());
        let other_holders = holders.iter().copied().filter(|node| *node != task.source);
        let after = count_per_rack(&mut other_holders.chain([task.target]));
        let max_per_rack = before.values().copied().max().unwrap_or_default().max(2);
        let on_rack = self.rack(task.target).and_then(|rack| after.get(rack));
        after.len() >= before.len() && on_rack.is_some_and(|count| *count <= max_per_rack)
    }

    /// Returns whether a move leaves a block or group spread at least as evenly over the
    /// availability zones.
    fn keeps_zone_spread(&self, candidate: &Candidate, task: &Task) -> bool {
        let zone = |node| self.rack(node).and_then(availability_zone);
        let (from, to) = (zone(task.source), zone(task.target));
        if !self.has_zones || from == to || from.is_none() {
            return true;
        }
        let load = |of| {
            candidate
                .holders
                .iter()
                .chain(&candidate.siblings)
                .filter(|it| zone(**it) == of)
                .count()
        };
        match to {
            Some(_) => load(to) < load(from),
            // A rack that names no zone could be in any.
            None => candidate.siblings.is_empty() && load(from) > 1,
        }
    }

    /// Chooses the DataNode that sends the data. Prefers the available node that is nearest to the
    /// target, then the least busy node.
    fn proxy(&self, holders: &[DatanodeUuid], target: DatanodeUuid) -> Option<DatanodeUuid> {
        let eligible = holders.iter().copied();
        eligible
            .filter(|node| self.is_free(*node) && !self.reached_failure_limit(*node))
            .min_by_key(|node| {
                let racks = self.rack(*node).zip(self.rack(target));
                (
                    racks.map_or(Distance::Remote, |(from, to)| Distance::between(from, to)),
                    self.busy.get(node).copied().unwrap_or_default(),
                    *node,
                )
            })
    }

    /// Records the end of a move. `succeeded` is true if the target received the replica.
    pub fn handle_done(&mut self, block: BlockId, succeeded: bool) {
        let Some(done) = self.running.remove(&block) else {
            return;
        };
        for node in [done.proxy, done.target] {
            let waiting = self.waiting.remove(&node).into_iter().flatten();
            let has_candidates = |id: &_| {
                self.sources
                    .get(id)
                    .is_some_and(|it| !it.candidates.is_empty())
            };
            self.ready.extend(waiting.filter(has_candidates));
            if let Some(busy) = self.busy.get_mut(&node) {
                *busy = busy.saturating_sub(1);
            }
            if succeeded {
                self.failures.remove(&node);
            } else {
                *self.failures.entry(node).or_default() += 1;
            }
        }
        if succeeded {
            self.bytes_moved += done.block.length;
            self.moves += 1;
        } else {
            self.levels
                .shift(done.target, done.source, done.block.length);
            self.failed += 1;
        }
    }

    /// Stops starting new moves.
    pub fn stop(&mut self) {
        self.stopped = true;
    }

    /// The number of moves in progress.
    #[must_use]
    pub fn running(&self) -> usize {
        self.running.len()
    }

    /// Returns whether no moves are in progress and none are left to start.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        let idle = self.running.is_empty();
        idle && (self.stopped || self.sources.is_empty())
    }

    /// Returns the blocks moved in this iteration and the previous one, to pass to the next
    /// [`Self::new`].
    #[must_use]
    pub fn into_moved(self) -> BTreeSet<BlockId> {
        self.moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{NodeUsage, PlanOptions, Policy, plan};
    use hadal_types::GenerationStamp;

    fn id(number: u64) -> DatanodeUuid {
        DatanodeUuid(u128::from(number))
    }

    fn candidate(block: u64, length: u64, holders: &[u64]) -> Candidate {
        Candidate {
            block: Block {
                id: BlockId(block),
                generation_stamp: GenerationStamp(1),
                length,
            },
            holders: holders.iter().map(|node| id(*node)).collect(),
            siblings: Vec::new(),
        }
    }

    fn racks(nodes: &[(u64, &str)]) -> BTreeMap<DatanodeUuid, String> {
        nodes
            .iter()
            .map(|(node, rack)| (id(*node), (*rack).into()))
            .collect()
    }

    fn dispatch(
        node_racks: &[(u64, &str)],
        tasks: &[(u64, u64, u64)],
        per_node: usize,
    ) -> Dispatch {
        let tasks: Vec<Task> = tasks
            .iter()
            .map(|(source, target, bytes)| Task {
                source: id(*source),
                target: id(*target),
                bytes: *bytes,
            })
            .collect();
        let limits = Limits {
            moves_per_node: per_node,
            moves_max: 100,
        };
        // Set the utilization levels so far apart that every move improves the balance.
        let mut levels = Levels::new(50.0);
        for task in &tasks {
            levels.add_node(task.source, 90_000, 100_000);
            levels.add_node(task.target, 10_000, 100_000);
        }
        let plan = Plan {
            tasks,
            levels,
            ..Plan::default()
        };
        Dispatch::new(&plan, racks(node_racks), BTreeSet::new(), limits)
    }

    #[test]
    fn move_never_duplicates_a_replica_or_loses_a_rack() {
        let racks = [(1, "/a"), (2, "/b"), (3, "/b"), (4, "/a")];
        let mut dispatch = dispatch(&racks, &[(1, 3, 1000)], 10);
        assert_eq!(dispatch.poll_source(), Some(id(1)));
        assert_eq!(
            dispatch.poll_source(),
            None,
            "a source is queried only once"
        );
        let blocks = [
            candidate(10, 100, &[1, 3]),
            candidate(11, 100, &[1, 2]),
            candidate(12, 100, &[1, 4]),
            candidate(13, 100, &[2, 4]),
        ];
        dispatch.handle_blocks(id(1), blocks, false);
        // Block 10 is already on the target, 11 would have both replicas on /b, and 13 is not on
        // the source.
        let next = dispatch.poll_move().expect("block 12 can move");
        assert_eq!((next.block.id, next.target), (BlockId(12), id(3)));
        assert_eq!(dispatch.poll_move(), None);
        assert!(!dispatch.is_finished());
        dispatch.handle_done(BlockId(12), true);
        assert!(dispatch.is_finished());
        assert_eq!((dispatch.bytes_moved, dispatch.moves), (100, 1));
    }

    #[test]
    fn move_keeps_the_spread_over_availability_zones() {
        let racks = [
            (1, "/a/1"),
            (2, "/a/2"),
            (3, "/b/1"),
            (4, "/b/2"),
            (5, "/c/1"),
        ];
        let proxy = |holders: &[u64], ignores_zones| {
            let mut dispatch = dispatch(&racks, &[(1, 4, 1000)], 10);
            if ignores_zones {
                dispatch.ignore_availability_zones();
            }
            dispatch.handle_blocks(id(1), [candidate(10, 100, holders)], false);
            dispatch.poll_move().map(|it| it.proxy)
        };
        assert_eq!(proxy(&[1, 3], false), None);
        assert_eq!(proxy(&[1, 3, 5], false), None);
        assert_eq!(proxy(&[1, 2, 3], false), Some(id(3)));
        assert_eq!(proxy(&[1, 3], true), Some(id(3)));
    }

    #[test]
    fn nearest_holder_is_the_proxy_and_concurrency_is_limited() {
        let racks = [(1, "/a"), (2, "/b"), (3, "/b")];
        let mut dispatch = dispatch(&racks, &[(1, 3, 1000)], 2);
        assert_eq!(dispatch.poll_source(), Some(id(1)));
        let blocks: Vec<_> = (0..4).map(|index| candidate(index, 100, &[1])).collect();
        dispatch.handle_blocks(id(1), blocks, false);
        let (first, second) = (dispatch.poll_move(), dispatch.poll_move());
        assert!(first.is_some() && second.is_some());
        assert_eq!(dispatch.poll_move(), None, "at most two concurrent moves");
        dispatch.handle_done(
            first.expect("the first move should have started").block.id,
            false,
        );
        assert!(dispatch.poll_move().is_some());
        assert_eq!(dispatch.running(), 2);
        assert_eq!(dispatch.failed, 1);
        let holders = [id(1), id(2)];
        assert_eq!(dispatch.proxy(&[id(2)], id(3)), Some(id(2)));
        assert_eq!(
            dispatch.proxy(&holders, id(3)),
            Some(id(2)),
            "the proxy is on the target's rack"
        );
    }

    #[test]
    fn task_ends_at_its_byte_limit_and_failing_node_is_skipped() {
        let racks = [(1, "/a"), (2, "/a"), (3, "/a")];
        let mut short = dispatch(&racks, &[(1, 2, 150)], 10);
        assert_eq!(short.poll_source(), Some(id(1)));
        let blocks: Vec<_> = (0..9).map(|index| candidate(index, 100, &[1])).collect();
        short.handle_blocks(id(1), blocks.clone(), true);
        assert!(short.poll_move().is_some() && short.poll_move().is_some());
        assert_eq!(short.poll_move(), None, "moving 150 bytes takes two blocks");
        assert_eq!(short.poll_source(), None);
        let mut failing = dispatch(&racks, &[(1, 2, 10_000)], 10);
        failing.poll_source();
        failing.handle_blocks(id(1), blocks, false);
        for _ in 0..FAILURES_MAX {
            let next = failing
                .poll_move()
                .expect("the failure limit has not been reached");
            failing.handle_done(next.block.id, false);
        }
        assert_eq!(failing.poll_move(), None);
        assert!(failing.is_finished());
    }

    #[test]
    fn stop_waits_for_running_moves() {
        let mut dispatch = dispatch(&[(1, "/a"), (2, "/a")], &[(1, 2, 1000)], 10);
        dispatch.poll_source();
        let blocks = [candidate(1, 10, &[1]), candidate(2, 10, &[1])];
        dispatch.handle_blocks(id(1), blocks, true);
        let running = dispatch
            .poll_move()
            .expect("a move should be ready to start");
        dispatch.stop();
        assert_eq!((dispatch.poll_move(), dispatch.poll_source()), (None, None));
        assert!(!dispatch.is_finished());
        dispatch.handle_done(running.block.id, true);
        assert!(dispatch.is_finished());
        assert!(dispatch.into_moved().contains(&BlockId(1)));
    }

    #[test]
    fn thousands_of_sources_are_served_with_few_fetches_at_a_time() {
        let usage = |node| NodeUsage {
            datanode: id(node),
            rack: alloc::format!("/r{}", node / 20),
            capacity: 10_000,
            used: if node < 2_500 { 9_000 } else { 0 },
            pool_used: 0,
            remaining: 1_000,
        };
        let nodes: Vec<NodeUsage> = (0..5_000).map(usage).collect();
        let options = PlanOptions {
            threshold_percent: 10.0,
            policy: Policy::Datanode,
            max_bytes_per_node: 200,
            sources: BTreeSet::new(),
        };
        let racks = nodes.iter().map(|it| (it.datanode, it.rack.clone()));
        let limits = Limits {
            moves_per_node: 1,
            moves_max: 1_000,
        };
        let mut dispatch = Dispatch::new(
            &plan(&nodes, &options),
            racks.collect(),
            BTreeSet::new(),
            limits,
        );
        let mut blocks = 1..;
        while !dispatch.is_finished() {
            while dispatch.poll_move().is_some() {}
            let sources: Vec<_> = core::iter::from_fn(|| dispatch.poll_source()).collect();
            assert!(sources.len() <= FETCHES_MAX);
            if sources.is_empty() {
                dispatch.handle_done(*dispatch.running.keys().next().unwrap(), true);
            }
            for source in sources {
                let block = candidate(blocks.next().unwrap(), 100, &[source.0 as u64]);
                dispatch.handle_blocks(source, [block], true);
            }
        }
        assert_eq!(dispatch.moves, 5_000);
    }

    /// An in-memory cluster that tracks which DataNodes have each block.
    struct TestCluster {
        nodes: Vec<NodeUsage>,
        blocks: BTreeMap<u64, (u64, BTreeSet<DatanodeUuid>)>,
    }

    impl TestCluster {
        fn new(seed: u64, nodes: u64, filled: u64, blocks: u64) -> Self {
            let mut rng = test_support::Rng::new(seed);
            let mut random = |bound| rng.below(bound);
            let mut cluster = Self {
                nodes: (0..nodes)
                    .map(|node| NodeUsage {
                        datanode: id(node),
                        rack: alloc::format!("/r{}", node % 3),
                        capacity: 100_000 + 10_000 * random(3),
                        used: 0,
                        pool_used: 0,
                        remaining: 0,
                    })
                    .collect(),
                blocks: BTreeMap::new(),
            };
            for block in 0..blocks {
                let mut holders = BTreeSet::new();
                while (holders.len() as u64) < 1 + block % 3 {
                    holders.insert(id(random(filled)));
                }
                cluster.blocks.insert(block, (50 + random(100), holders));
            }
            cluster.count();
            cluster
        }

        fn count(&mut self) {
            for node in &mut self.nodes {
                let stored_blocks = self.blocks.values();
                let stored_blocks =
                    stored_blocks.filter(|(_, holders)| holders.contains(&node.datanode));
                node.used = stored_blocks.map(|(length, _)| length).sum();
                node.pool_used = node.used;
                node.remaining = node.capacity - node.used;
            }
        }

        fn racks(&self, holders: &BTreeSet<DatanodeUuid>) -> BTreeMap<&str, usize> {
            let mut racks = BTreeMap::new();
            for node in self
                .nodes
                .iter()
                .filter(|node| holders.contains(&node.datanode))
            {
                *racks.entry(&*node.rack).or_default() += 1;
            }
            racks
        }
    }

    /// Random clusters with some empty DataNodes are balanced to within the threshold, and no block
    /// loses a replica or a rack along the way.
    #[test]
    fn random_clusters_balance_without_losing_redundancy() {
        for seed in 0..20 {
            let mut cluster = TestCluster::new(seed, 9, 5 + seed % 4, 1_500);
            let options = PlanOptions {
                threshold_percent: 4.0,
                policy: Policy::Datanode,
                max_bytes_per_node: 20_000,
                sources: BTreeSet::new(),
            };
            let mut moved = BTreeSet::new();
            let mut iterations = 0_u64;
            loop {
                let plan = plan(&cluster.nodes, &options);
                if plan.bytes_left == 0 {
                    break;
                }
                iterations += 1;
                assert!(
                    iterations < 50,
                    "seed {seed}: the balancer did not converge: {plan:?}"
                );
                let racks = cluster.nodes.iter();
                let racks = racks.map(|node| (node.datanode, node.rack.clone()));
                let limits = Limits {
                    moves_per_node: 3,
                    moves_max: 8,
                };
                let mut dispatch =
                    Dispatch::new(&plan, racks.collect(), core::mem::take(&mut moved), limits);
                while !dispatch.is_finished() {
                    if let Some(source) = dispatch.poll_source() {
                        let candidates: Vec<Candidate> = cluster
                            .blocks
                            .iter()
                            .filter(|(_, (_, holders))| holders.contains(&source))
                            .map(|(block, (length, holders))| Candidate {
                                holders: holders.iter().copied().collect(),
                                ..candidate(*block, *length, &[])
                            })
                            .collect();
                        dispatch.handle_blocks(source, candidates, false);
                        continue;
                    }
                    let Some(next) = dispatch.poll_move() else {
                        let first = *dispatch
                            .running
                            .keys()
                            .next()
                            .expect("a move is in progress");
                        dispatch.handle_done(first, !(first.0 + iterations).is_multiple_of(7));
                        continue;
                    };
                    let holders = cluster.blocks[&next.block.id.0].1.clone();
                    assert!(holders.contains(&next.source) && holders.contains(&next.proxy));
                    assert!(!holders.contains(&next.target));
                    let mut after = holders.clone();
                    after.insert(next.target);
                    after.remove(&next.source);
                    let (before, now) = (cluster.racks(&holders), cluster.racks(&after));
                    assert_eq!(after.len(), holders.len());
                    assert!(now.len() >= before.len(), "{before:?} {now:?}");
                    if !(next.block.id.0 + iterations).is_multiple_of(7) {
                        cluster
                            .blocks
                            .get_mut(&next.block.id.0)
                            .expect("the block should exist")
                            .1 = after;
                    }
                }
                let progress = dispatch.bytes_moved > 0;
                assert!(
                    progress,
                    "seed {seed}: iteration {iterations} moved nothing: {plan:?}"
                );
                moved = if iterations.is_multiple_of(2) {
                    BTreeSet::new()
                } else {
                    dispatch.into_moved()
                };
                cluster.count();
            }
        }
    }
}
