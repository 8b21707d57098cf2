//! One balancer iteration: fetches block lists, starts the moves and waits for them to finish.

use crate::common::operator::{Operator, unexpected};
use anyhow::{Result, bail};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hadal_balancer::{Candidate, Dispatch, Limits, Move, Plan};
use hadal_client_core::{ClientError, FaultClass};
use hadal_config::config::Placement;
use hadal_proto::admin::{BlocksPage, DatanodeStatus, Request, Response};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::storage::StorageType;
use hadal_types::{BlockId, DatanodeUuid};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Number of blocks to request at a time.
const PAGE_SIZE: u32 = 1_000;
/// Retry limit and delay for a move that a busy DataNode rejected.
const BUSY_TRIES: u32 = 20;
const BUSY_WAIT: Duration = Duration::from_millis(500);

/// Maximum number of pages to read per DataNode when checking whether blocks below
/// `balancer.min_block_size` could be moved.
const SMALL_PAGES_MAX: usize = 20;

/// The results of one iteration.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) moves: u64,
    pub(super) failed: u64,
    pub(super) bytes_moved: u64,
    /// Size of the smallest block moved, in bytes.
    pub(super) smallest: u64,
    /// Number of blocks skipped because they were larger than the difference in usage between the
    /// source and the target.
    pub(super) too_large: u64,
    /// Whether every block on every source was considered.
    pub(super) scanned_all_blocks: bool,
}

/// A snapshot of the DataNodes for one iteration.
struct Nodes {
    storage_type: StorageType,
    racks: BTreeMap<DatanodeUuid, String>,
    holders: BTreeMap<DatanodeUuid, ReplicaTarget>,
}

impl Nodes {
    /// Returns the blocks in a page, each paired with the DataNodes that hold a replica of it.
    /// Skips blocks whose replica on `source` is on another storage type.
    fn candidates<'a>(
        &'a self,
        source: DatanodeUuid,
        page: &'a BlocksPage,
    ) -> impl Iterator<Item = Candidate> + 'a {
        let is_movable = move |at: &u32| {
            let holder = page.holders.get(*at as usize);
            holder.is_some_and(|it| it.datanode == source && it.storage_type == self.storage_type)
        };
        let blocks = page
            .blocks
            .iter()
            .filter(move |entry| entry.holders.iter().any(is_movable));
        let nodes = move |indices: &[u32]| {
            let holders = indices
                .iter()
                .filter_map(|at| page.holders.get(*at as usize));
            holders
                .map(|holder| holder.datanode)
                .filter(|holder| self.holders.contains_key(holder))
                .collect()
        };
        blocks.map(move |entry| Candidate {
            block: entry.block,
            holders: nodes(&entry.holders),
            siblings: nodes(&entry.siblings),
        })
    }
}

/// Moves blocks, and holds the state that carries over between iterations.
pub(super) struct Mover<'a> {
    operator: &'a Operator,
    /// Replicas move only between storages of this type, so that policies stay satisfied.
    storage_type: StorageType,
    /// For each source, the position of the next page of blocks.
    cursors: BTreeMap<DatanodeUuid, Option<u64>>,
    /// Blocks moved in the last iteration.
    moved: BTreeSet<BlockId>,
}

/// Describes a DataNode as the target of a move. The DataNode chooses among its storages of the
/// given type.
fn move_target(node: &DatanodeStatus, storage_type: StorageType) -> ReplicaTarget {
    let healthy_storage = node
        .storages
        .iter()
        .find(|storage| !storage.failed && storage.storage_type == storage_type);
    ReplicaTarget {
        datanode: node.uuid,
        storage: healthy_storage
            .map(|storage| storage.storage)
            .unwrap_or_default(),
        name: node.name.clone(),
        address: node.address,
        shards: node.shards,
        rack: node.rack.clone(),
        storage_type,
        http_port: 0,
        host_name: node.host_name.clone(),
        is_restarting: false,
    }
}

impl<'a> Mover<'a> {
    pub(super) fn new(operator: &'a Operator, storage_type: StorageType) -> Self {
        Self {
            operator,
            storage_type,
            cursors: BTreeMap::new(),
            moved: BTreeSet::new(),
        }
    }

    fn dispatch(
        &self,
        plan: &Plan,
        racks: BTreeMap<DatanodeUuid, String>,
        moved: BTreeSet<BlockId>,
    ) -> Dispatch {
        let mut dispatch = Dispatch::new(plan, racks, moved, self.limits());
        if self.operator.config.namenode.placement == Placement::Racks {
            dispatch.ignore_availability_zones();
        }
        dispatch
    }

    fn limits(&self) -> Limits {
        let settings = &self.operator.config.balancer;
        Limits {
            moves_per_node: settings.moves_per_datanode,
            moves_max: settings.moves_max,
        }
    }

    /// Fetches all DataNodes, including those excluded from balancing, because their replicas and
    /// racks still affect placement.
    async fn nodes(&self) -> Result<Nodes> {
        let (_, all) = self.operator.datanodes().await?;
        let racks = all.iter().map(|node| (node.uuid, node.rack.clone()));
        Ok(Nodes {
            storage_type: self.storage_type,
            racks: racks.collect(),
            holders: all
                .iter()
                .map(|node| (node.uuid, move_target(node, self.storage_type)))
                .collect(),
        })
    }

    /// Moves blocks for a plan's tasks until the tasks are done, no suitable block is left, or time
    /// runs out.
    pub(super) async fn iterate(&mut self, plan: &Plan) -> Result<Outcome> {
        let settings = &self.operator.config.balancer;
        let nodes = self.nodes().await?;
        let moved_before = std::mem::take(&mut self.moved);
        let mut sources = plan.tasks.iter().map(|task| task.source);
        let from_start = moved_before.is_empty()
            && sources.all(|source| self.cursors.get(&source).copied().flatten().is_none());
        let mut smallest = u64::MAX;
        let mut dispatch = self.dispatch(plan, nodes.racks.clone(), moved_before.clone());
        let (mut pages, mut copies) = (FuturesUnordered::new(), FuturesUnordered::new());
        let deadline = tokio::time::sleep(Duration::from_millis(settings.max_iteration_time.0));
        let mut deadline = std::pin::pin!(deadline);
        let mut before_deadline = true;
        loop {
            while let Some(next) = dispatch.poll_move() {
                let Some(target) = nodes.holders.get(&next.target) else {
                    // This DataNode was removed after the plan was made.
                    dispatch.handle_done(next.block.id, false);
                    continue;
                };
                let proxy = &nodes.holders[&next.proxy];
                copies.push(copy(self.operator, next, proxy, target));
            }
            while let Some(source) = dispatch.poll_source() {
                let after = self.cursors.get(&source).copied().flatten();
                pages.push(self.page(source, after, settings.min_block_size.0));
            }
            if dispatch.is_finished() || pages.is_empty() && copies.is_empty() {
                break;
            }
            tokio::select! {
                Some(page) = pages.next(), if !pages.is_empty() => {
                    let (source, page): (DatanodeUuid, BlocksPage) = page?;
                    self.cursors.insert(source, page.next);
                    let blocks = nodes.candidates(source, &page);
                    dispatch.handle_blocks(source, blocks, page.next.is_some());
                }
                Some((next, outcome)) = copies.next(), if !copies.is_empty() => {
                    if let Err(error) = &outcome {
                        let Move { block, .. } = next;
                        tracing::warn!("failed to move {block}: {error}");
                    }
                    if outcome.is_ok() {
                        smallest = smallest.min(next.block.length);
                    }
                    dispatch.handle_done(next.block.id, outcome.is_ok());
                }
                () = &mut deadline, if before_deadline => {
                    before_deadline = false;
                    dispatch.stop();
                }
            }
        }
        let outcome = Outcome {
            moves: dispatch.moves,
            failed: dispatch.failed,
            bytes_moved: dispatch.bytes_moved,
            smallest,
            too_large: dispatch.too_large,
            scanned_all_blocks: from_start && before_deadline,
        };
        self.moved = dispatch.into_moved();
        self.moved.retain(|block| !moved_before.contains(block));
        Ok(outcome)
    }

    /// Returns the reason the balancer is stuck, if `outcome` shows that further iterations cannot
    /// move any blocks.
    pub(super) async fn stuck_reason(
        &self,
        plan: &Plan,
        outcome: &Outcome,
    ) -> Result<Option<String>> {
        if outcome.moves > 0 || outcome.failed > 0 || !outcome.scanned_all_blocks {
            return Ok(None);
        }
        if self.smaller_blocks_could_move(plan).await? {
            let min_size = self.operator.config.balancer.min_block_size;
            return Ok(Some(format!(
                "No block can be moved: all blocks that would improve the balance are smaller than balancer.min_block_size ({min_size}). Exiting..."
            )));
        }
        let too_large =
            "No block can be moved: all blocks are too large to improve the balance. Exiting...";
        Ok((outcome.too_large > 0).then(|| too_large.to_owned()))
    }

    /// Returns whether any task in the plan could make progress by moving blocks smaller than
    /// `balancer.min_block_size`.
    async fn smaller_blocks_could_move(&self, plan: &Plan) -> Result<bool> {
        if self.operator.config.balancer.min_block_size.0 <= 1 {
            return Ok(false);
        }
        let nodes = self.nodes().await?;
        let mut dispatch = self.dispatch(plan, nodes.racks.clone(), BTreeSet::new());
        let mut progress: BTreeMap<DatanodeUuid, (usize, Option<u64>)> = BTreeMap::new();
        while let Some(source) = dispatch.poll_source() {
            let (pages, after) = progress.get(&source).copied().unwrap_or_default();
            let (_, page) = self.page(source, after, 1).await?;
            let has_more = page.next.is_some() && pages + 1 < SMALL_PAGES_MAX;
            dispatch.handle_blocks(source, nodes.candidates(source, &page), has_more);
            if dispatch.poll_move().is_some() {
                return Ok(true);
            }
            progress.insert(source, (pages + 1, page.next));
        }
        Ok(false)
    }

    /// Fetches the next page of a source's blocks, skipping those smaller than `min_bytes`.
    fn page(
        &self,
        source: DatanodeUuid,
        after: Option<u64>,
        min_bytes: u64,
    ) -> impl Future<Output = Result<(DatanodeUuid, BlocksPage)>> + use<'a> {
        let operator = self.operator;
        let request = Request::GetBlocks {
            datanode: source,
            after,
            min_bytes: min_bytes.max(1),
            limit: PAGE_SIZE,
        };
        async move {
            match operator.ask_active(&request).await? {
                Response::Blocks { page } => Ok((source, page)),
                other => bail!(unexpected(&other)),
            }
        }
    }
}

async fn copy(
    operator: &Operator,
    next: Move,
    proxy: &ReplicaTarget,
    target: &ReplicaTarget,
) -> (Move, Result<(), ClientError>) {
    let mut tries = 0;
    loop {
        let copied = operator
            .dfs
            .replace_block(next.block, proxy, target, next.source);
        match copied.await {
            Err(error) if error.class() == Some(FaultClass::Busy) && tries < BUSY_TRIES => {
                tries += 1;
                tokio::time::sleep(BUSY_WAIT).await;
            }
            outcome => return (next, outcome),
        }
    }
}
