//! Schedules transfers for the blocks in the replication queues, most urgent first.
//!
//! Replication is self-clocking, like TCP. Each DataNode has a window of outstanding transfers, and
//! every transfer that ends wakes the blocks that were waiting for its DataNodes. The periodic round
//! starts the process, expires transfers, and wakes the blocks that wait for anything else.

mod moves;
mod repairs;
mod scan;

pub(crate) use scan::{recheck_postponed, scan_step};

use crate::editor::Editor;
use crate::groups::{enqueue_group, schedule_group};
use crate::map::{DRAINING, Entry, LEVELS, LOW, MISPLACED, partition_at};
use crate::placement::{Demand, Exclusions, Placement, Purpose};
use crate::schedule::{Budget, ListId, Timer, Wait};
use crate::transfers::{
    Attempt, can_send, choose_source, choose_transfer_targets, free_sources, start_transfer,
};
use alloc::vec::Vec;
use core::ops::Bound;
use hadal_types::{BlockId, PARTITION_COUNT, Planted, unmix};
use moves::schedule_move;
use repairs::schedule_repair;

/// If no event tells when a list's blocks can continue, each round examines it until this many
/// blocks in a row are still stuck.
const SAMPLE: usize = 128;
/// The corresponding limit for a list whose obstacle seems to be gone.
const MISSES_MAX: usize = 16;
/// The cost of finding a source and targets, expressed as an equivalent number of block updates.
const CANDIDATE_COST: usize = 5;
/// The corresponding cost for a group.
const GROUP_COST: usize = 15;

/// What a periodic round does next.
#[derive(Clone, Copy, Debug)]
enum Phase {
    /// Expires the transfers in this partition.
    Transfers(usize),
    /// Expires the first job from this group on.
    Jobs(BlockId),
    /// Wakes the first wait list within this bound.
    Lists(Bound<Wait>),
}

/// The state of the replication scheduler.
#[derive(Debug, Default)]
pub(crate) struct Replication {
    round: Option<Phase>,
    /// Whether the scheduler is working through the wait lists that are awake.
    is_running: bool,
    /// The level that last got a turn regardless of its priority.
    rotation: usize,
    attempts: u64,
}

impl Replication {
    pub(crate) fn attempts(&self) -> u64 {
        self.attempts
    }

    pub(crate) fn is_in_round(&self) -> bool {
        self.round.is_some()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.is_running
    }

    pub(crate) fn begin_round(&mut self) {
        self.round.get_or_insert(Phase::Transfers(0));
    }

    pub(crate) fn begin_refill(&mut self, editor: &mut Editor<'_>) {
        self.is_running = !Planted::SkipReplication.is_on();
        editor.schedule.stop(Timer::Refill);
        if editor.groups.has_reviews(editor.status()) {
            // The group that asked for this refill may not have been reviewed yet.
            editor.schedule.refill_soon(editor.now());
        }
    }

    pub(crate) fn continue_round(&mut self, editor: &mut Editor<'_>, budget: &mut Budget) {
        while !budget.is_spent()
            && let Some(phase) = self.round
        {
            self.round = advance(editor, phase, budget);
        }
        self.is_running |= self.round.is_none() && !Planted::SkipReplication.is_on();
    }

    /// Examines blocks whose wait may be over, highest priority first.
    pub(crate) fn step(
        &mut self,
        editor: &mut Editor<'_>,
        placement: &Placement,
        budget: &mut Budget,
    ) {
        // Each level in turn gets a little extra, so that no amount of urgent work can stop it.
        self.rotation = (self.rotation + 1) % LEVELS;
        let extra = &mut budget.share(8);
        for (level, budget) in [(0, budget), (self.rotation, extra)] {
            while !budget.is_spent()
                && let Some(list) = editor.schedule.waiting.first_awake(level)
            {
                budget.spend(1);
                if self.examine_next(editor, placement, list, budget).is_none() {
                    editor.schedule.waiting.end_pass(list);
                }
            }
        }
        self.is_running = editor.schedule.waiting.first_awake(0).is_some();
    }

    /// Examines one block on a list. Returns `None` if the pass over the list is finished.
    fn examine_next(
        &mut self,
        editor: &mut Editor<'_>,
        placement: &Placement,
        list: ListId,
        budget: &mut Budget,
    ) -> Option<()> {
        let (level, wait) = list;
        let attempt = &mut Attempt::new(level);
        let limit = misses_max(editor, wait, attempt);
        let waiting = &mut editor.schedule.waiting;
        waiting
            .pass(list)
            .filter(|it| it.is_exhaustive || it.misses < limit)?;
        let key = waiting.take(list)?;
        if !is_queued(editor, level, key) {
            return Some(());
        }
        self.attempts += 1;
        if matches!(wait, Wait::Source(_)) {
            // Otherwise, the block's entries would multiply each time that it waits for a source.
            for storage in editor.map().replicas(unmix(key)) {
                let list = (level, Wait::Source(editor.nodes.node_of(storage)));
                editor.schedule.waiting.remove(list, key);
            }
        }
        let is_member = editor.entry(unmix(key)).is_some_and(Entry::is_member);
        budget.spend(if is_member {
            GROUP_COST
        } else {
            CANDIDATE_COST
        });
        let has_started = if is_member {
            schedule_group(editor, placement, attempt, level, unmix(key))
        } else if editor.entry(unmix(key)).is_some_and(Entry::has_pending) {
            attempt.waits.push(Wait::Change);
            false
        } else if level == MISPLACED {
            schedule_move(editor, placement, attempt, key)
        } else {
            // A copy is better, because a disk that has damaged a replica may do so again.
            schedule_transfer(editor, placement, attempt, key)
                || schedule_repair(editor, attempt, key)
        };
        if !is_queued(editor, level, key) {
            attempt.waits.clear();
        } else if attempt.waits.is_empty() {
            attempt.waits.push(if has_started {
                Wait::Change
            } else {
                Wait::Cluster
            });
        }
        for &wait in &attempt.waits {
            for other in editor.schedule.waiting.add((level, wait), key) {
                if !is_queued(editor, level, other) {
                    editor.schedule.waiting.remove((level, wait), other);
                }
            }
        }
        // Count both windows alike, or whole lists would shuttle between sources and targets.
        let is_window = |it| matches!(it, Wait::Source(_) | Wait::Target(_));
        let is_stuck = attempt
            .waits
            .iter()
            .any(|it| *it == wait || (is_window(*it) && is_window(wait)));
        let pass = editor.schedule.waiting.pass(list)?;
        pass.misses = if has_started {
            0
        } else {
            pass.misses + usize::from(is_stuck)
        };
        Some(())
    }
}

/// Does one piece of a periodic round, and returns the next.
fn advance(editor: &mut Editor<'_>, phase: Phase, budget: &mut Budget) -> Option<Phase> {
    Some(match phase {
        Phase::Transfers(PARTITION_COUNT) => Phase::Jobs(BlockId(0)),
        Phase::Transfers(at) => {
            let pending = editor.map().partition(at).pending().len();
            if pending > 0 {
                let expired = editor.with_partition(at, |it, cx| it.expire_pending(cx));
                // Checking a transfer is much cheaper than updating a block.
                budget.spend(expired + pending / 16);
            }
            Phase::Transfers(at + 1)
        }
        Phase::Jobs(first) => {
            let Some((id, job)) = editor.groups.job_from(first) else {
                return Some(Phase::Lists(Bound::Unbounded));
            };
            budget.spend(1);
            let view = editor.view();
            if job.pending.is_interrupted(&view) || job.pending.has_timed_out(&view) {
                budget.spend(GROUP_COST);
                editor.end_job(id);
                enqueue_group(editor, id);
            }
            Phase::Jobs(id.internal(1))
        }
        Phase::Lists(from) => {
            let Some(wait) = editor.schedule.waiting.next_wait(from) else {
                if editor.nodes.take_openings() {
                    editor.schedule.waiting.wake(Wait::Cluster, true);
                }
                return None;
            };
            budget.spend(1);
            editor.schedule.waiting.wake(wait, false);
            Phase::Lists(Bound::Excluded(wait))
        }
    })
}

/// Returns how many blocks in a row may turn out to be stuck before a pass gives up. This is 0
/// while the obstacle is certainly still there.
fn misses_max(editor: &Editor<'_>, wait: Wait, attempt: &Attempt) -> usize {
    let nodes = &*editor.nodes;
    let is_over = match wait {
        Wait::Turn => return usize::MAX,
        Wait::Round(at) if at <= editor.now() => return usize::MAX,
        Wait::Change | Wait::Cluster => return SAMPLE,
        // No transfer will wake this list again, so its blocks must move to other lists.
        Wait::Target(node) if nodes.node(node).receiving == 0 => return usize::MAX,
        // One block reveals whether another target has become free.
        Wait::Target(node) if nodes.full_receivers(attempt.urgency).contains(node) => return 1,
        Wait::Target(_) => true,
        Wait::Round(_) => false,
        Wait::Source(node) => {
            can_send(nodes, node, attempt.urgency) || !nodes.node(node).has_replicas
        }
        Wait::Readable(storage) => !nodes.is_unreadable(storage) || nodes.storage(storage).lost,
        Wait::Room(space, storage_type, bytes) => nodes.rooms(space, storage_type).any_fits(bytes),
    };
    if is_over { MISSES_MAX } else { 0 }
}

fn is_queued(editor: &Editor<'_>, level: usize, key: u64) -> bool {
    let partition = editor.map().partition(partition_at(key));
    let is_in = |level: usize| partition.levels()[level].contains(&key);
    let is_draining = |it: &Entry| !it.is_member() && partition.live(it) >= it.replication.into();
    match level {
        LOW => is_in(LOW) && !partition.table().get(key).is_some_and(is_draining),
        DRAINING => is_in(DRAINING) || is_in(LOW),
        level => is_in(level),
    }
}

/// Schedules replication for one block. Returns `false` if that is not currently possible.
fn schedule_transfer(
    editor: &mut Editor<'_>,
    placement: &Placement,
    attempt: &mut Attempt,
    key: u64,
) -> bool {
    let partition = editor.map().partition(partition_at(key));
    let Some(entry) = partition.table().get(key).filter(|it| it.is_complete()) else {
        return false;
    };
    let (block, live, view) = (entry.block(), partition.live_replicas(key), editor.view());
    let sources = free_sources(editor.nodes, &live, attempt);
    if sources.is_empty() {
        return false;
    }
    let (wanted, spread) = (partition.wanted(entry, &view), partition.spread(key, &view));
    let missing = wanted.saturating_sub(partition.in_service_replicas(key, &view).len());
    let existing: Vec<u32> = editor.nodes.nodes_of(&spread);
    let policy = entry.repair_policy(editor.nodes, &live);
    let demand = Demand::of(entry, policy, &spread, Purpose::Repair, editor.nodes);
    let mut excluded = Exclusions::for_transfer(attempt.urgency);
    if missing == 0 {
        // Any other copy would be deleted as excess, and then made again.
        excluded.goal = Some(editor.nodes.live_goal(spread.len().min(entry.target())));
    }
    let mut targets = choose_transfer_targets(
        editor.reader(),
        placement,
        block.id,
        missing.max(1),
        demand,
        &existing,
        excluded,
    );
    if targets.is_empty() {
        if entry.has_corrupt() {
            // A corrupt replica may have to be deleted, so that its DataNode can be a target.
            editor.with_partition(partition_at(key), |it, cx| it.delete_corrupt(key, true, cx));
        } else {
            attempt.waits.extend(demand.missing_room(editor.nodes));
        }
        return false;
    }
    // One busy target must not hold up the other replicas.
    let full = editor.nodes.full_receivers(attempt.urgency);
    let is_free = |storage: &u32| !full.contains(editor.nodes.node_of(*storage));
    if targets.iter().any(is_free) {
        targets.retain(is_free);
    }
    let source = choose_source(
        editor.reader(),
        placement,
        block.id,
        &sources,
        Some(targets[0]),
    );
    start_transfer(editor, attempt, block, source, &targets)
}
