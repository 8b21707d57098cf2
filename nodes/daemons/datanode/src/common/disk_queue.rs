//! One disk's queue, across all shards and nameservices. [`DiskTurns`] decides its order.

use hadal_blockpool::disk_turns::{DiskTurns, Request, Ticket};
use hadal_env::{Clock, Notify, until};
use hadal_types::{Planted, Tick};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// How long a user counts as present, and a disk as contended, after the last sign of it.
const HOLD_MS: u64 = 3_000;
/// A solid-state disk has time to spare while its operations are quicker than this.
const CONGESTED_MS: u64 = 10;

/// How long clients count as active after they last transferred data.
pub(crate) const CLIENTS_ACTIVE_MS: u64 = 1_000;

/// Who pays for a turn.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum TurnOwner {
    User(Arc<str>),
    /// Streams from other DataNodes, which are paced at their source.
    Copies,
    #[default]
    Background,
}

/// The FNV-1a hash of a name. Two users with the same tag would only fail to notice each other.
pub(crate) fn tag_of(user: &str) -> u64 {
    user.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}

#[derive(Default)]
pub(crate) struct DiskQueue {
    /// Set while the disk has several users.
    shared: ExpiringFlag,
    /// Set while they have to take turns.
    contended: ExpiringFlag,
    /// The [`tag_of`] [`Schedule::last_user`].
    last_user: AtomicU64,
    schedule: Mutex<Schedule>,
}

/// Holds the [`Tick`] at which it expires, or 0. Reading it takes no clock read unless it is set.
#[derive(Default)]
pub(crate) struct ExpiringFlag(AtomicU64);

impl ExpiringFlag {
    pub(crate) fn set(&self, now: Tick, hold_ms: u64) {
        // Every shard reads the flag, so writing it is expensive.
        if self.0.load(Relaxed) < now.after_ms(hold_ms - hold_ms / 10).0 {
            self.0.fetch_max(now.after_ms(hold_ms).0, Relaxed);
        }
    }

    pub(crate) fn get(&self, clock: &impl Clock) -> bool {
        let end = self.0.load(Relaxed);
        // Clearing fails if another shard has just set the flag again.
        end != 0
            && (clock.now().0 < end || self.0.compare_exchange(end, 0, Relaxed, Relaxed).is_err())
    }
}

#[derive(Default)]
struct Schedule {
    last_user: Option<Arc<str>>,
    /// When one user last followed another.
    switched_at: Option<Tick>,
    turns: DiskTurns<TurnOwner>,
    /// At most one entry per stream. The first waiter keeps the timer for all of them.
    waiters: BTreeMap<Ticket, Notify>,
}

impl Schedule {
    fn dispatch(&mut self, now: Tick) {
        while let Some(ticket) = self.turns.poll_grant(now) {
            if let Some(waiter) = self.waiters.remove(&ticket) {
                waiter.notify();
            }
        }
        if let Some(first) = self.waiters.values().next() {
            first.notify();
        }
    }
}

impl DiskQueue {
    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock()
    }

    pub(crate) fn is_contended(&self, clock: &impl Clock) -> bool {
        self.contended.get(clock)
    }

    fn mark_contended(&self, now: Tick) {
        if !Planted::IgnoreDiskTurns.is_on() {
            self.contended.set(now, HOLD_MS);
        }
    }

    /// Returns whether the user with this tag is alone on the disk, and has nothing to record. If so,
    /// this takes no lock and no clock read.
    pub(crate) fn is_alone(&self, clock: &impl Clock, tag: u64) -> bool {
        self.last_user.load(Relaxed) == tag && !self.shared.get(clock) && !self.is_contended(clock)
    }

    /// Records that a user is reading or writing.
    pub(crate) fn handle_user(&self, now: Tick, user: &Arc<str>, is_rotational: bool) {
        let mut schedule = self.schedule();
        let last = schedule.last_user.replace(Arc::clone(user));
        self.last_user.store(tag_of(user), Relaxed);
        // One switch proves nothing, because the last user may have left long ago.
        let is_alternating = last.is_some_and(|it| it != *user)
            && (schedule.switched_at.replace(now)).is_some_and(|at| now < at.after_ms(HOLD_MS));
        // Streams that are waiting give no other sign of their user.
        let is_other = |owner: &TurnOwner| matches!(owner, TurnOwner::User(it) if it != user);
        let has_others = is_alternating || schedule.turns.waiting().any(is_other);
        drop(schedule);
        if has_others {
            self.shared.set(now, HOLD_MS);
            // The page cache would hide a spinning disk's queue until it is seconds long.
            if is_rotational {
                self.mark_contended(now);
            }
        }
    }

    /// Records the end of an operation that began at `started`.
    pub(crate) fn handle_latency(&self, clock: &impl Clock, started: Tick) {
        if self.shared.get(clock) {
            let now = clock.now();
            if now.ms_since(started) >= CONGESTED_MS {
                self.mark_contended(now);
            }
        }
    }

    /// Requests a turn. The caller must pass the ticket to [`Self::wait`], and to [`Self::finish`].
    pub(crate) fn request(&self, now: Tick, owner: &TurnOwner, request: Request) -> Ticket {
        let mut schedule = self.schedule();
        let ticket = schedule.turns.request(now, owner, request);
        schedule.waiters.insert(ticket, Notify::new());
        ticket
    }

    /// Returns whether the turn began before `deadline`, or the disk `is_hung`. A disk whose writes
    /// hang still serves reads, which must not queue behind those writes.
    pub(crate) async fn wait(
        &self,
        clock: &impl Clock,
        ticket: Ticket,
        deadline: Tick,
        is_hung: impl Fn() -> bool,
    ) -> bool {
        loop {
            let now = clock.now();
            let (mark, waiter, poll_at) = {
                let mut schedule = self.schedule();
                schedule.dispatch(now);
                let Some(waiter) = schedule.waiters.get(&ticket) else {
                    return true;
                };
                let poll_at = match schedule.waiters.keys().next() == Some(&ticket) {
                    true => schedule.turns.deadline().min(deadline),
                    false => deadline,
                };
                (waiter.mark(), waiter.clone(), poll_at)
            };
            if is_hung() {
                let mut schedule = self.schedule();
                schedule.waiters.remove(&ticket);
                schedule.dispatch(now);
                return true;
            }
            if now >= deadline {
                return false;
            }
            until(clock, poll_at, waiter.changed(mark)).await;
        }
    }

    /// Ends a turn, or withdraws the request for it.
    pub(crate) fn finish(&self, now: Tick, owner: &TurnOwner, ticket: Ticket, groups: u64) {
        let mut schedule = self.schedule();
        schedule.waiters.remove(&ticket);
        schedule.turns.finish(now, owner, ticket, groups);
        schedule.dispatch(now);
    }
}
