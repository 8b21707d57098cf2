//! Schedules lease recovery attempts. `ops::recovery` performs them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use hadal_blocks::BlockManager;
use hadal_namespace::lease::Leases;
use hadal_namespace::tree::effect::Effect;
use hadal_types::{InodeId, Tick};

/// Minimum delay between attempts to recover a file, in milliseconds. The delay doubles with each
/// attempt, up to [`RETRY_MAX_MS`], so that even a large number of unrecoverable files causes
/// little load. Retrying early is safe, because the block manager rejects concurrent recoveries of
/// the same block.
const RETRY_MS: u64 = 10_000;

/// Maximum delay between attempts, in milliseconds.
const RETRY_MAX_MS: u64 = 300_000;

/// Maximum number of files under recovery that the lease monitor checks per run.
const FILES_PER_RUN: usize = 10_000;

/// Maximum number of files under recovery that a status report examines.
const SAMPLE_MAX: usize = 256;

/// The retry state for recovering one file.
#[derive(Clone, Copy, Debug)]
struct Attempts {
    /// The earliest time for the lease monitor's next attempt.
    next: Tick,
    /// Number of attempts that did not close the file.
    failed: u32,
    /// [`LeaseMonitor::wakeups`] when `next` was set.
    wakeups: u64,
}

impl Attempts {
    /// Creates the state for a file with no attempts so far.
    fn new(now: Tick) -> Self {
        Self {
            next: now,
            failed: 0,
            wakeups: 0,
        }
    }

    fn is_due(&self, now: Tick, wakeups: u64) -> bool {
        self.next <= now || self.wakeups < wakeups
    }

    fn back_off(&mut self, now: Tick) {
        self.next = now.after_ms((RETRY_MS << self.failed.min(8)).min(RETRY_MAX_MS));
        self.failed = self.failed.saturating_add(1);
    }
}

/// The files whose leases the NameNode is recovering, and when to try each of them again.
#[derive(Debug, Default)]
pub(crate) struct LeaseMonitor {
    files: BTreeMap<InodeId, Attempts>,
    /// Where the next check resumes in `files`.
    cursor: InodeId,
    /// Where [`Self::adopt`] resumes, unless it has finished.
    adopt_from: Option<InodeId>,
    /// The number of calls to [`Self::wake_all`]. Every DataNode that registers causes one, so it
    /// must not visit the files.
    wakeups: u64,
}

impl LeaseMonitor {
    /// Starts monitoring on a new active NameNode.
    pub(crate) fn start(&mut self, now: Tick, leases: &Leases) {
        self.files.clear();
        self.adopt_from = Some(InodeId(0));
        self.adopt(now, leases);
    }

    /// Forgets all files. There can be as many as there are open files.
    pub(crate) fn stop(&mut self, blocks: &mut BlockManager) {
        blocks.free_in_steps(core::mem::take(&mut self.files));
    }

    /// Adds a batch of the files that the previous active NameNode was recovering.
    pub(crate) fn adopt(&mut self, now: Tick, leases: &Leases) {
        let Some(from) = self.adopt_from else { return };
        let mut files = leases.recovering_from(from);
        for inode in files.by_ref().take(FILES_PER_RUN) {
            self.files.entry(inode).or_insert(Attempts::new(now));
        }
        self.adopt_from = files.next();
    }

    /// Returns up to `limit` files whose next attempt is due. If very many files are waiting, each
    /// call examines only some of them and the next call continues from there.
    pub(crate) fn due(&mut self, now: Tick, limit: usize) -> Vec<InodeId> {
        let from = self.cursor;
        let files = self.files.range(from..).chain(self.files.range(..from));
        let mut due = Vec::new();
        for (inode, attempts) in files.take(FILES_PER_RUN) {
            if due.len() == limit {
                break;
            }
            self.cursor = InodeId(inode.0 + 1);
            if attempts.is_due(now, self.wakeups) {
                due.push(*inode);
            }
        }
        due
    }

    pub(crate) fn contains(&self, inode: InodeId) -> bool {
        self.files.contains_key(&inode)
    }

    /// Tracks the files whose leases an edit revoked. Their first attempt is due at the next check.
    pub(crate) fn after_edit(&mut self, effects: &[Effect]) {
        for effect in effects {
            if let Effect::LeaseRevoked { inode } = effect {
                self.attempts(Tick::default(), *inode);
            }
        }
    }

    /// Stops tracking a file. Returns whether it was tracked.
    pub(crate) fn remove(&mut self, inode: InodeId) -> bool {
        self.files.remove(&inode).is_some()
    }

    /// Records the first recovery attempt for a file. `is_running` is true if the attempt started a
    /// block recovery.
    pub(crate) fn first_attempt(&mut self, now: Tick, inode: InodeId, is_running: bool) {
        self.files.remove(&inode);
        if is_running {
            self.await_recovery(now, inode);
        } else {
            self.back_off(now, inode);
        }
    }

    /// Gives a running block recovery time to finish, without counting a failed attempt.
    pub(crate) fn await_recovery(&mut self, now: Tick, inode: InodeId) {
        self.attempts(now, inode).next = now.after_ms(RETRY_MS);
    }

    /// Counts a failed attempt and schedules the next one.
    pub(crate) fn back_off(&mut self, now: Tick, inode: InodeId) {
        self.attempts(now, inode).back_off(now);
    }

    /// Schedules the next attempt for a file whose block recovery has failed.
    pub(crate) fn retry_at(&mut self, inode: InodeId, next: Tick) {
        if let Some(attempts) = self.files.get_mut(&inode) {
            attempts.next = next;
        }
    }

    /// Returns the first of the files, as many as a status report may examine.
    pub(crate) fn sample(&self) -> impl Iterator<Item = InodeId> {
        self.files.keys().copied().take(SAMPLE_MAX)
    }

    /// Whether an earlier attempt failed and its backoff has expired.
    pub(crate) fn backoff_expired(&self, now: Tick, inode: InodeId) -> bool {
        let attempts = self.files.get(&inode);
        attempts.is_some_and(|attempts| attempts.failed > 0 && attempts.is_due(now, self.wakeups))
    }

    /// Schedules the file's next attempt to run immediately.
    pub(crate) fn wake(&mut self, inode: InodeId) {
        if let Some(attempts) = self.files.get_mut(&inode) {
            attempts.next = Tick::default();
        }
    }

    /// Schedules every file's next attempt to run immediately.
    pub(crate) fn wake_all(&mut self) {
        self.wakeups += 1;
    }

    fn attempts(&mut self, now: Tick, inode: InodeId) -> &mut Attempts {
        let attempts = self.files.entry(inode).or_insert(Attempts::new(now));
        if core::mem::replace(&mut attempts.wakeups, self.wakeups) < self.wakeups {
            attempts.next = Tick::default();
        }
        attempts
    }
}
