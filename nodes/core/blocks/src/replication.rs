//! Schedules transfers for the blocks in the replication queues, most urgent first.
//!
//! Replication is self-clocking, like TCP. Each DataNode has a window of outstanding transfers, and
//! every transfer that succeeds triggers a round that refills the windows. The periodic round only
//! starts the process and retries failures.

mod moves;
mod scan;

pub(crate) use scan::{recheck_postponed, scan_step};

use crate::editor::Editor;
use crate::groups::schedule_group;
use crate::map::{Entry, LEVELS, MISPLACED, Partition};
use crate::placement::{Demand, Placement, Purpose};
use crate::schedule::{Budget, Schedule, Timer};
use crate::transfers::{choose_source, choose_transfer_targets, free_sources, start_transfer};
use alloc::vec::Vec;
use core::ops::Bound;
use hadal_types::{PARTITION_COUNT, unmix};
use moves::schedule_move;

/// A periodic round moves on to the next priority level after this many consecutive blocks that
/// cannot be replicated right now.
const PERIODIC_MISSES_MAX: usize = 8_192;
/// The corresponding limit for a round that refills the windows. These rounds are frequent, and
/// each one ends with a futile search once the windows are full.
const REFILL_MISSES_MAX: usize = 256;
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
pub(crate) struct Replication {
    /// The round in progress.
    round: Option<CopyRound>,
    /// For each priority level, the position (partition and key) of the last block examined. The
    /// next round resumes after it.
    positions: [(usize, u64); LEVELS],
}

impl Replication {
    fn begin(&mut self, schedule: &mut Schedule, misses_max: usize) {
        schedule.stop(Timer::Refill);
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
            let level = &partitions[at].levels()[level];
            let next = level.range((after, Bound::Unbounded)).next()?;
            Some((at, *next))
        })
    }

    pub(crate) fn begin_periodic(&mut self, schedule: &mut Schedule) {
        self.begin(schedule, PERIODIC_MISSES_MAX);
    }

    pub(crate) fn begin_refill(&mut self, schedule: &mut Schedule) {
        self.begin(schedule, REFILL_MISSES_MAX);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.round.is_some()
    }

    pub(crate) fn cancel(&mut self) {
        self.round = None;
    }

    /// Continues the current replication round, which visits the highest priority first.
    pub(crate) fn step(
        &mut self,
        editor: &mut Editor<'_>,
        placement: &Placement,
        budget: &mut Budget,
    ) {
        let Some(mut round) = self.round.take().filter(|_| editor.status().is_populated()) else {
            return;
        };
        while round.transfers > 0 {
            if budget.is_spent() {
                self.round = Some(round);
                return;
            }
            let Some((partition, key)) = self.next(editor.map().partitions(), &mut round) else {
                break;
            };
            budget.spend(CANDIDATE_COST);
            let is_scheduled = match round.level {
                level if editor.entry(unmix(key)).is_some_and(Entry::is_member) => {
                    schedule_group(editor, placement, level, unmix(key))
                }
                MISPLACED => schedule_move(editor, placement, partition, key),
                level => schedule_transfer(editor, placement, level, partition, key),
            };
            if is_scheduled {
                round.transfers -= 1;
                round.misses = 0;
            } else {
                round.misses += 1;
            }
        }
        // Measure the delay from the end of this round.
        if editor.schedule.stop(Timer::Refill) {
            editor.schedule.refill_soon(editor.now());
        }
        // With no transfer outstanding, nothing will trigger another refill. Search further before
        // giving up, in case the remaining work is hidden among blocks that have no target.
        let is_idle = |node: &u32| editor.nodes.node(*node).sending == 0;
        if round.misses_max < PERIODIC_MISSES_MAX && editor.nodes.alive().iter().all(is_idle) {
            self.begin_periodic(editor.schedule);
        }
    }
}

/// Schedules replication for one block. Returns `false` if replication is unnecessary or not
/// currently possible.
fn schedule_transfer(
    editor: &mut Editor<'_>,
    placement: &Placement,
    level: usize,
    at: usize,
    key: u64,
) -> bool {
    let partition = editor.map().partition(at);
    let Some(entry) = partition.table().get(key) else {
        return false;
    };
    let block = entry.block();
    if entry.has_pending() || !entry.is_complete() {
        return false;
    }
    let sources = free_sources(&editor.view(), &partition.live_replicas(key), level);
    if sources.is_empty() {
        return false;
    }
    let view = editor.view();
    let (wanted, spread) = (partition.wanted(entry, &view), partition.spread(key, &view));
    let in_service = partition.in_service_replicas(key, &view);
    let badly_distributed = in_service.len() >= wanted;
    let missing = wanted.saturating_sub(in_service.len()).max(1);
    let source = choose_source(editor.map(), placement, block.id, &sources);
    let existing: Vec<u32> = editor.nodes.nodes_of(&spread);
    let has_corrupt = partition.corrupt().contains_key(&key);
    let policy = entry.repair_policy(editor.nodes, &partition.live_replicas(key));
    let demand = Demand::of(entry, policy, &spread, Purpose::Repair, editor.nodes);
    // A second rack matters more than the storage policy, whose types may all be on one rack.
    let excluded = if badly_distributed && editor.nodes.has_tiers() {
        editor.nodes.on_racks_of(&spread)
    } else {
        Vec::new()
    };
    let targets = choose_transfer_targets(
        editor.reader(),
        placement,
        block.id,
        missing,
        demand,
        &existing,
        excluded,
    );
    if targets.is_empty() && has_corrupt {
        // Every DataNode has a replica, but some are corrupt. One of those may have to be
        // deleted to make room.
        editor.with_partition(at, |partition, cx| {
            partition.delete_corrupt(key, cx);
        });
        return false;
    }
    let rack = |node: u32| editor.nodes.node(node).rack;
    if targets.is_empty()
        || (badly_distributed
            && targets
                .iter()
                .all(|storage| rack(editor.nodes.node_of(*storage)) == rack(existing[0])))
    {
        return false;
    }
    start_transfer(editor, level, block, source, &targets)
}
