//! Periodic work: checking DataNodes, scheduling replication and running background scans.
//!
//! Replication is self-clocking, like TCP. Each DataNode has a window of outstanding transfers, and
//! every transfer that succeeds triggers a round that refills the windows. The periodic round only
//! starts the process and retries failures.

use crate::BlockManager;
use crate::entry::Entry;
use crate::partition::Partition;
use crate::redundancy::{HIGHEST, LEVELS, MISPLACED, Pending};
use crate::steps::Budget;
use crate::storage_types::{Demand, Purpose};
use alloc::vec::Vec;
use core::ops::Bound;
use hadal_proto::datanode::{Action, TransferWork};
use hadal_types::{Block, PARTITION_COUNT, Planted, Tick, mix, partition_of, unmix};

/// A periodic round moves on to the next priority level after this many consecutive blocks that
/// cannot be replicated right now.
const PERIODIC_MISSES_MAX: usize = 8_192;
/// The corresponding limit for a round that refills the windows. These rounds are frequent, and
/// each one ends with a futile search once the windows are full.
const REFILL_MISSES_MAX: usize = 256;
/// The delay before the windows are refilled. It lets a single round replace many finished
/// transfers, and leaves time for other work between rounds.
const REFILL_DELAY_MS: u64 = 5;
/// Transfer capacity is measured in parts, and a full-size transfer uses this many. Transfers of
/// small blocks use fewer.
pub(crate) const COPY_PARTS: u32 = 16;
/// How much larger a DataNode's window is for receiving than for sending. Targets are chosen at
/// random, so equal windows would often leave a source waiting.
const RECEIVE_WINDOW_FACTOR: u32 = 2;
/// Maximum number of transfers scheduled per round.
const TRANSFERS_PER_ROUND_MAX: usize = 4_096;
/// The cost of finding a source and targets, expressed as an equivalent number of block updates.
const CANDIDATE_COST: usize = 10;

/// The state of a replication round. A round can take many milliseconds, so it runs in steps.
#[derive(Debug)]
pub(crate) struct CopyRound {
    /// The number of consecutive blocks in this level that could not be replicated.
    misses: usize,
    misses_max: usize,
    /// The number of transfers that can still be scheduled.
    transfers: usize,
    /// The priority level currently being examined.
    level: usize,
    /// The position at which the round started in this level. After the last block, the round wraps
    /// around and continues until it reaches this position.
    first: (usize, u64),
    wrapped: bool,
}

/// The position of the replication scheduler in the queues of under-replicated blocks.
#[derive(Debug, Default)]
pub(crate) struct ReplicationCursor {
    /// The round in progress.
    pub(crate) round: Option<CopyRound>,
    /// When to refill the windows, if a transfer has succeeded since the last round began.
    refill_at: Option<Tick>,
    /// For each priority level, the position (partition and key) of the last block examined. The
    /// next round resumes after it.
    positions: [(usize, u64); LEVELS],
}

impl ReplicationCursor {
    /// Starts a round shortly, usually because a transfer has succeeded. Failures do not trigger a
    /// round, because a transfer that fails immediately would be retried in a tight loop.
    pub(crate) fn refill_soon(&mut self, now: Tick) {
        self.refill_at.get_or_insert(now.after_ms(REFILL_DELAY_MS));
    }

    fn begin(&mut self, misses_max: usize) {
        self.refill_at = None;
        self.round = Some(CopyRound {
            misses: 0,
            misses_max,
            transfers: TRANSFERS_PER_ROUND_MAX,
            level: 0,
            first: self.positions[0],
            wrapped: false,
        });
    }

    /// Returns the round's next block, or `None` if all blocks have been examined.
    fn next(&mut self, partitions: &[Partition], round: &mut CopyRound) -> Option<(usize, u64)> {
        // Blocks in the last level have no replica to copy from.
        while round.level < LEVELS - 1 {
            let next = Self::next_at(partitions, round.level, self.positions[round.level]);
            let is_futile = round.misses >= round.misses_max;
            match next {
                Some(next) if !is_futile && (!round.wrapped || next <= round.first) => {
                    self.positions[round.level] = next;
                    return Some(next);
                }
                None if !is_futile && !round.wrapped && round.first != (0, 0) => {
                    round.wrapped = true;
                    self.positions[round.level] = (0, 0);
                }
                _ => {
                    if next.is_none() {
                        self.positions[round.level] = (0, 0);
                    }
                    round.level += 1;
                    round.misses = 0;
                    round.first = self.positions[round.level];
                    round.wrapped = false;
                }
            }
        }
        None
    }

    /// Returns the next block in a priority level after the given position.
    fn next_at(
        partitions: &[Partition],
        level: usize,
        (partition, key): (usize, u64),
    ) -> Option<(usize, u64)> {
        (partition..PARTITION_COUNT).find_map(|at| {
            let after = if at == partition {
                Bound::Excluded(key)
            } else {
                Bound::Unbounded
            };
            let level = &partitions[at].levels.0[level];
            let next = level.range((after, Bound::Unbounded)).next()?;
            Some((at, *next))
        })
    }
}

impl BlockManager {
    /// Runs periodic work. This marks silent DataNodes as stale or dead, schedules replication,
    /// handles timeouts, continues background scans and ends safe mode. Call it at the time
    /// returned by [`Self::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Tick) {
        self.advance(now);
        if self.is_populated() {
            self.scan_step();
            self.recheck_postponed();
        }
        if now >= self.round {
            self.check_heartbeats();
            let live = self.nodes.alive.len();
            let streams: u64 = self
                .nodes
                .alive
                .iter()
                .map(|node| u64::from(self.nodes.node(*node).streams))
                .sum();
            self.average_streams = streams as f64 / live.max(1) as f64;
            if self.is_populated() {
                for at in 0..self.partitions.len() {
                    if !self.partitions[at].pending.is_empty() {
                        self.with_partition(at, |partition, view, out| {
                            partition.expire_pending(None, view, out);
                        });
                    }
                }
                self.abandon_jobs(Pending::has_timed_out);
                self.admit_imported_groups();
                if !Planted::SkipReplication.is_on() {
                    self.replication.begin(PERIODIC_MISSES_MAX);
                }
            }
            if now >= self.registration_deadline {
                self.registration_deadline = Tick::NEVER;
                self.drop_unregistered_storages();
            }
            self.end_maintenance();
            self.begin_checks();
            self.round = now.after_ms(self.config.replication_interval_ms);
        }
        let replication = &mut self.replication;
        if replication.round.is_none() && replication.refill_at.is_some_and(|at| at <= now) {
            replication.begin(REFILL_MISSES_MAX);
        }
        self.step();
        self.check_safe_mode();
    }

    /// Returns when to call [`Self::handle_timeout`] next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        let scans = self.is_populated() && (self.scan.is_some() || self.recheck);
        if scans || self.has_steps() {
            return Some(self.now);
        }
        // If the safe mode extension has expired but the safe block count has fallen below the
        // threshold again, check again in the next round.
        let safe_mode = self.safe_mode.deadline(&self.config);
        let safe_mode = safe_mode.filter(|deadline| *deadline > self.now);
        [Some(self.round), safe_mode, self.replication.refill_at]
            .into_iter()
            .flatten()
            .min()
    }

    /// Checks a batch of blocks for missing and excess replicas. Leaving safe mode and becoming
    /// active do not wait for this scan.
    fn scan_step(&mut self) {
        let mut budget = self.config.scan_batch.max(1);
        while let Some((at, after)) = self.scan
            && budget > 0
        {
            if at >= PARTITION_COUNT {
                self.scan = None;
                return;
            }
            let next = self.with_partition(at, |partition, view, out| {
                if after == 0 && !partition.needs_scan(view) {
                    return None;
                }
                let keys: Vec<u64> = partition
                    .table
                    .after(after)
                    .take(budget)
                    .map(|entry| entry.key)
                    .collect();
                // Groups have their own scan, which visits each group once.
                for key in &keys {
                    if partition
                        .table
                        .get(*key)
                        .is_some_and(|entry| !entry.is_member())
                    {
                        partition.evaluate(*key, view, out);
                    }
                }
                keys.last().map(|last| (keys.len(), *last))
            });
            match next {
                Some((scanned, last)) => {
                    budget -= scanned;
                    self.scan = Some((at, last));
                }
                None => {
                    self.scan = Some((at + 1, 0));
                    budget -= 1;
                }
            }
        }
    }

    /// Reevaluates a batch of postponed blocks after a storage has reported to this active
    /// NameNode or has become readable again.
    fn recheck_postponed(&mut self) {
        if !core::mem::take(&mut self.recheck) {
            return;
        }
        let mut budget = self.config.scan_batch.max(1);
        for at in 0..self.partitions.len() {
            if self.partitions[at].postponed.is_empty() {
                continue;
            }
            if budget == 0 {
                self.recheck = true;
                return;
            }
            let evaluated = self.with_partition(at, |partition, view, out| {
                // Skip blocks that would only be postponed again.
                let keys: Vec<u64> = partition
                    .postponed
                    .iter()
                    .copied()
                    .filter(|key| {
                        partition.live_replicas(*key).iter().all(|storage| {
                            !view.nodes.storage(*storage).content_stale
                                && !view.nodes.is_unreadable(*storage)
                        })
                    })
                    .take(budget)
                    .collect();
                for key in &keys {
                    partition.evaluate(*key, view, out);
                }
                keys.len()
            });
            budget -= evaluated.min(budget);
        }
    }

    /// Continues the current replication round, which visits the highest priority first.
    pub(crate) fn continue_replication(&mut self, budget: &mut Budget) {
        let Some(mut round) = self
            .replication
            .round
            .take()
            .filter(|_| self.is_populated())
        else {
            return;
        };
        while round.transfers > 0 {
            if budget.is_spent() {
                self.replication.round = Some(round);
                return;
            }
            let Some((partition, key)) = self.replication.next(&self.partitions, &mut round) else {
                break;
            };
            budget.spend(CANDIDATE_COST);
            let is_scheduled = match round.level {
                level if self.entry(unmix(key)).is_some_and(Entry::is_member) => {
                    self.schedule_group(level, unmix(key))
                }
                MISPLACED => self.schedule_move(partition, key),
                level => self.schedule_transfer(level, partition, key),
            };
            if is_scheduled {
                round.transfers -= 1;
                round.misses = 0;
            } else {
                round.misses += 1;
            }
        }
        if let Some(refill_at) = &mut self.replication.refill_at {
            *refill_at = self.now.after_ms(REFILL_DELAY_MS);
        }
        // With no transfer outstanding, nothing will trigger another refill. Search further before
        // giving up, in case the remaining work is hidden among blocks that have no target.
        let is_idle = |node: &u32| self.nodes.node(*node).sending == 0;
        if round.misses_max < PERIODIC_MISSES_MAX && self.nodes.alive.iter().all(is_idle) {
            self.replication.begin(PERIODIC_MISSES_MAX);
        }
    }

    /// Abandons the transfers to and from a DataNode, and requeues their blocks.
    pub(crate) fn abandon_transfers(&mut self, node: u32) {
        self.abandon_jobs(|job, _| job.involves(node));
        for at in 0..self.partitions.len() {
            self.with_partition(at, |partition, view, out| {
                partition.expire_pending(Some(node), view, out);
            });
        }
    }

    /// Returns a DataNode's window for outgoing transfers of blocks in a priority level, in
    /// sixteenths of a transfer.
    fn window(&self, node: u32, level: usize) -> u32 {
        let per_volume = if level == HIGHEST {
            self.config.max_transfers_hard
        } else {
            self.config.max_transfers
        };
        let storages = self.nodes.node(node).storages.iter();
        let volumes = storages.filter(|storage| !self.nodes.storage(**storage).lost);
        // The cast is safe because a DataNode has at most `NODE_STORAGES_MAX` storages.
        per_volume.saturating_mul(volumes.count() as u32 * COPY_PARTS)
    }

    /// Returns the DataNodes that can send one of these replicas now.
    pub(crate) fn free_sources(&self, replicas: &[u32], level: usize) -> Vec<u32> {
        let mut replicas = replicas.to_vec();
        replicas.retain(|storage| self.nodes.can_be_source(*storage));
        let mut sources: Vec<u32> = self.nodes_of(&replicas);
        sources.retain(|node| self.nodes.node(*node).alive);
        // A stale node is probably down, so a transfer from it would only tie up the targets'
        // windows. Even if it has the only replica, it gets no command before its next heartbeat.
        sources.retain(|node| !self.nodes.node(*node).stale);
        // The last transfer may overshoot the window. If every transfer had to fit, small blocks
        // would take any capacity as soon as it became free, and large blocks would starve.
        sources.retain(|node| self.nodes.node(*node).sending < self.window(*node, level));
        sources
    }

    /// Returns the cost of transferring `length` bytes, in sixteenths of a full transfer.
    fn parts(&self, length: u64) -> u32 {
        let part = (self.config.full_transfer_bytes / u64::from(COPY_PARTS)).max(1);
        // The cast is safe because the value is at most `COPY_PARTS`.
        length.div_ceil(part).clamp(1, u64::from(COPY_PARTS)) as u32
    }

    /// Schedules replication for one block. Returns `false` if replication is unnecessary or not
    /// currently possible.
    fn schedule_transfer(&mut self, level: usize, at: usize, key: u64) -> bool {
        let partition = &self.partitions[at];
        let Some(entry) = partition.table.get(key) else {
            return false;
        };
        let block = entry.block();
        if entry.has_pending() || !entry.is_complete() {
            return false;
        }
        let sources = self.free_sources(&partition.live_replicas(key), level);
        if sources.is_empty() {
            return false;
        }
        let view = self.view();
        let (wanted, spread) = (partition.wanted(entry, &view), partition.spread(key, &view));
        let in_service = partition.in_service_replicas(key, &view);
        let badly_distributed = in_service.len() >= wanted;
        let missing = wanted.saturating_sub(in_service.len()).max(1);
        let source = self.choose_source(at, key, &sources);
        let existing: Vec<u32> = self.nodes_of(&spread);
        let has_corrupt = partition.corrupt.contains_key(&key);
        let policy = self.nodes.policy_of(entry, &partition.live_replicas(key));
        let demand = Demand::of(entry, policy, &spread, Purpose::Repair, &self.nodes);
        // A second rack matters more than the storage policy, whose types may all be on one rack.
        let excluded = if badly_distributed && self.nodes.has_tiers() {
            self.nodes.on_racks_of(&spread)
        } else {
            Vec::new()
        };
        let targets = self.choose_transfer_targets(at, key, missing, demand, &existing, excluded);
        if targets.is_empty() && has_corrupt {
            // Every DataNode has a replica, but some are corrupt. One of those may have to be
            // deleted to make room.
            self.with_partition(at, |partition, view, out| {
                partition.delete_corrupt(key, view, out);
            });
            return false;
        }
        let rack = |node: u32| self.nodes.node(node).rack;
        if targets.is_empty()
            || (badly_distributed
                && targets
                    .iter()
                    .all(|storage| rack(self.nodes.node_of(*storage)) == rack(existing[0])))
        {
            return false;
        }
        self.start_transfer(level, block, source, &targets)
    }

    /// Picks one of `sources` at random, avoiding those whose transfers of this block failed.
    pub(crate) fn choose_source(&self, at: usize, key: u64, sources: &[u32]) -> u32 {
        let failed = self.partitions[at].failed.get(&key);
        let sources = failed.map_or_else(|| sources.to_vec(), |failed| failed.best(sources));
        sources[self.random.borrow_mut().below(sources.len())]
    }

    /// Commands DataNode `source` to send a block to the storages in `targets`. Returns `false` if
    /// a target is busy.
    pub(crate) fn start_transfer(
        &mut self,
        level: usize,
        block: Block,
        source: u32,
        targets: &[u32],
    ) -> bool {
        let Some(pending) = self.reserve_windows(level, block.length, source, targets) else {
            return false;
        };
        let work = alloc::vec![TransferWork {
            block,
            targets: self.nodes.targets(targets)
        }];
        self.nodes
            .node_mut(source)
            .outbox
            .push(self.txid, Action::Transfer { work });
        self.with_partition(partition_of(block.id), |partition, _, _| {
            partition.add_pending(mix(block.id), pending)
        });
        true
    }

    /// Reserves room for sending `length` bytes to each target. Returns `None` if a target is busy.
    pub(crate) fn reserve_windows(
        &mut self,
        level: usize,
        length: u64,
        source: u32,
        targets: &[u32],
    ) -> Option<Pending> {
        let parts = self.parts(length);
        // Without this limit, all sources could converge on one target, such as the only node with
        // free space. If a target is busy, try again later. Excluding busy nodes instead would
        // violate the rack placement policy.
        let is_full = |storage: &u32| {
            let node = self.nodes.node_of(*storage);
            self.nodes.node(node).receiving / RECEIVE_WINDOW_FACTOR >= self.window(node, level)
        };
        if targets.iter().any(is_full) {
            return None;
        }
        for storage in targets {
            self.nodes.note_scheduled(*storage, length);
            let node = self.nodes.node_of(*storage);
            self.nodes.node_mut(node).receiving += parts;
            self.nodes.node_mut(node).incoming.start(length);
        }
        self.nodes.node_mut(source).sending += parts;
        Some(Pending {
            targets: self.nodes_of(targets),
            source: Some(source),
            parts,
            bytes: length,
            since: self.now,
        })
    }

    /// Returns the DataNode for each of the given storages.
    pub(crate) fn nodes_of<T: FromIterator<u32>>(&self, storages: &[u32]) -> T {
        let node_of = |storage: &u32| self.nodes.node_of(*storage);
        storages.iter().map(node_of).collect()
    }

    /// Chooses storages for `count` new replicas of a block, given the DataNodes that already hold
    /// it. DataNodes with any replica of the block are excluded, even if the replica is corrupt or
    /// about to be deleted. Stale DataNodes and the targets of previously failed transfers are
    /// chosen only as a last resort.
    pub(crate) fn choose_transfer_targets(
        &mut self,
        at: usize,
        key: u64,
        count: usize,
        demand: Demand,
        existing: &[u32],
        mut excluded: Vec<u32>,
    ) -> Vec<u32> {
        let (holders, avoided) = self.unsuitable_targets(at, key);
        excluded.extend(holders);
        let excluded_or_avoided = [&excluded[..], &avoided].concat();
        let targets = self.place(count, demand, &[], existing, &excluded_or_avoided);
        if targets.is_empty() && !avoided.is_empty() {
            return self.place(count, demand, &[], existing, &excluded);
        }
        targets
    }

    /// Returns the DataNodes that cannot receive a block, and those that should not.
    pub(crate) fn unsuitable_targets(&self, at: usize, key: u64) -> (Vec<u32>, Vec<u32>) {
        let partition = &self.partitions[at];
        let mut excluded: Vec<u32> = self.nodes_of(&partition.table.replicas(key));
        let corrupt = partition.corrupt.get(&key).into_iter().flatten();
        excluded.extend(corrupt.map(|replica| self.nodes.node_of(replica.storage)));
        let deleting = self.nodes.alive.iter().copied().filter(|node| {
            let deletions = &self.nodes.node(*node).deletions;
            deletions.len() > 0 && deletions.get(key).is_some()
        });
        excluded.extend(deleting);
        let failed = partition.failed.get(&key);
        let mut avoided = failed.map_or_else(Vec::new, |failed| failed.targets().to_vec());
        // Avoid stale nodes explicitly. Placement ranks stale and busy nodes equally, and during
        // re-replication every node is busy.
        let alive = self.nodes.alive.iter();
        avoided.extend(alive.filter(|node| self.nodes.node(**node).stale));
        (excluded, avoided)
    }
}
