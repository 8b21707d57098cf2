//! One disk's queue of client operations, across all shards and nameservices. [`DiskTurns`] decides
//! their order. Streams bypass the queue unless several users contend for the disk.

use hadal_blockpool::disk_turns::{DiskTurns, Ticket, TurnKind};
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
    contention: Notify,
    /// The [`tag_of`] [`Schedule::last_user`].
    last_user: AtomicU64,
    schedule: Mutex<Schedule>,
}

/// Holds the [`Tick`] at which it expires, or 0. Reading it takes no clock read unless it is set.
#[derive(Default)]
struct ExpiringFlag(AtomicU64);

impl ExpiringFlag {
    fn set(&self, now: Tick) {
        self.0.fetch_max(now.after_ms(HOLD_MS).0, Relaxed);
    }

    fn get(&self, clock: &impl Clock) -> bool {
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
    turns: DiskTurns<Arc<str>>,
    /// At most one entry per stream. The oldest waiter keeps the timer for all of them.
    waiters: BTreeMap<Ticket, Notify>,
}

impl Schedule {
    fn dispatch(&mut self, now: Tick) {
        while let Some(ticket) = self.turns.poll_grant(now) {
            let waiter = self.waiters.remove(&ticket);
            waiter.expect("every request has a waiter").notify();
        }
        if let Some(oldest) = self.waiters.values().next() {
            oldest.notify();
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

    pub(crate) async fn contention(&self, clock: &impl Clock) {
        self.contention.until(|| self.is_contended(clock)).await;
    }

    fn mark_contended(&self, now: Tick) {
        if !Planted::IgnoreDiskTurns.is_on() {
            self.contended.set(now);
            self.contention.notify();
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
        let has_others = is_alternating || schedule.turns.has_others_waiting(user);
        drop(schedule);
        if has_others {
            self.shared.set(now);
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
    pub(crate) fn request(
        &self,
        now: Tick,
        user: &Arc<str>,
        weight: u16,
        kind: TurnKind,
    ) -> Ticket {
        let mut schedule = self.schedule();
        let ticket = schedule.turns.request(now, user, weight, kind);
        schedule.waiters.insert(ticket, Notify::new());
        ticket
    }

    /// Returns whether the turn began before `deadline`.
    pub(crate) async fn wait(&self, clock: &impl Clock, ticket: Ticket, deadline: Tick) -> bool {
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
            if now >= deadline {
                return false;
            }
            until(clock, poll_at, waiter.changed(mark)).await;
        }
    }

    /// Ends a turn, or withdraws the request for it.
    pub(crate) fn finish(&self, now: Tick, user: &Arc<str>, ticket: Ticket, groups: u64) {
        let mut schedule = self.schedule();
        schedule.waiters.remove(&ticket);
        schedule.turns.finish(now, user, ticket, groups);
        schedule.dispatch(now);
    }
}
