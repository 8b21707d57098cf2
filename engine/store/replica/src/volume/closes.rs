//! Gathers each user's closes on a rotational volume into batches, across all shards. See
//! `replica::write::writeback` for what a batch does.
//!
//! Everything here is a guard, so a caller that fails or is canceled holds up nobody.

use futures_util::future::select;
use hadal_env::Notify;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};

/// One volume's batches. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Closes {
    writers: Arc<Mutex<Writers>>,
    changed: Notify,
}

impl std::fmt::Debug for Closes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Closes").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Writers {
    /// The last ticket issued. Tickets record the order of arrival.
    ticket: u64,
    /// The users and tickets of the writers that may be about to close.
    expected: BTreeSet<(u64, u64)>,
    /// Each user's batch that still takes members. A shared one would wait in another user's line.
    gathering: BTreeMap<u64, Arc<Batch>>,
}

impl Closes {
    /// Registers a writer that will sync on close.
    pub(crate) fn expect(&self, user: u64) -> Closer {
        let writers = &mut *self.writers.lock();
        writers.ticket += 1;
        writers.expected.insert((user, writers.ticket));
        Closer {
            closes: self.clone(),
            user,
            ticket: writers.ticket,
        }
    }
}

/// A writer that will sync on close.
pub(crate) struct Closer {
    closes: Closes,
    user: u64,
    ticket: u64,
}

impl Closer {
    /// Joins the user's next batch.
    pub(crate) fn join_batch(self) -> Member {
        let mut writers = self.closes.writers.lock();
        let is_leader = !writers.gathering.contains_key(&self.user);
        let batch = writers.gathering.entry(self.user).or_default().clone();
        batch.unwritten.fetch_add(1, SeqCst);
        batch.members.fetch_add(1, SeqCst);
        batch.horizon.store(writers.ticket, SeqCst);
        Member {
            closes: self.closes.clone(),
            user: self.user,
            batch,
            is_leader,
            has_written: false,
            turn: None,
        }
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        let key = (self.user, self.ticket);
        self.closes.writers.lock().expected.remove(&key);
        self.closes.changed.notify();
    }
}

/// Closes that share a turn and a directory sync.
#[derive(Default)]
struct Batch {
    /// The batch waits for the writers up to this ticket, which were open when a member joined.
    horizon: AtomicU64,
    members: AtomicUsize,
    /// The number of members that have yet to call [`Member::commit`].
    unwritten: AtomicUsize,
    has_turn: AtomicBool,
    /// Set when the directory has been synced, or when the leader has left.
    is_over: AtomicBool,
    is_committed: AtomicBool,
}

/// One close in a batch. The first to join leads the batch.
pub(crate) struct Member {
    closes: Closes,
    user: u64,
    batch: Arc<Batch>,
    is_leader: bool,
    has_written: bool,
    turn: Option<Box<dyn Any>>,
}

impl Member {
    /// Waits until the leader has its `turn`. Before that, the batch waits for the writers that may
    /// be about to close, until `linger` resolves.
    pub(crate) async fn gather(
        &mut self,
        linger: impl Future<Output = ()>,
        turn: impl Future<Output = Box<dyn Any>>,
    ) {
        let (Closes { writers, changed }, batch, user) = (&self.closes, &self.batch, self.user);
        if !self.is_leader {
            let has_begun = || batch.has_turn.load(SeqCst) || batch.is_over.load(SeqCst);
            return changed.until(has_begun).await;
        }
        let awaited = || (user, 0)..=(user, batch.horizon.load(SeqCst));
        let first_awaited = awaited();
        let is_complete = || writers.lock().expected.range(awaited()).next().is_none();
        select(pin!(changed.until(is_complete)), pin!(linger)).await;
        // A writer that let the whole wait pass delays no other batch.
        (writers.lock().expected).retain(|it| !first_awaited.contains(it));
        self.turn = Some(turn.await);
        writers.lock().gathering.remove(&user);
        batch.has_turn.store(true, SeqCst);
        changed.notify();
    }

    /// Once every member has called this, the leader runs `sync`. Returns whether it succeeded, in
    /// which case it began after this member had joined. Only the leader gets its error.
    pub(crate) async fn commit<E>(
        &mut self,
        sync: impl Future<Output = Result<(), E>>,
    ) -> Result<bool, E> {
        self.mark_written();
        let (batch, changed) = (&self.batch, &self.closes.changed);
        if self.is_leader {
            assert!(self.turn.is_some(), "the batch still takes members");
            changed.until(|| batch.unwritten.load(SeqCst) == 0).await;
            sync.await?;
            batch.is_committed.store(true, SeqCst);
            batch.is_over.store(true, SeqCst);
            changed.notify();
        }
        changed.until(|| batch.is_over.load(SeqCst)).await;
        Ok(batch.is_committed.load(SeqCst))
    }

    /// The leader leaves last, so that no member's sync queues behind other writers' data.
    pub(crate) async fn leave(self) {
        let may_leave = || !self.is_leader || self.batch.members.load(SeqCst) == 1;
        self.closes.changed.until(may_leave).await;
    }

    fn mark_written(&mut self) {
        if !std::mem::replace(&mut self.has_written, true)
            && self.batch.unwritten.fetch_sub(1, SeqCst) == 1
        {
            self.closes.changed.notify();
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.mark_written();
        if self.is_leader {
            if self.turn.is_none() {
                self.closes.writers.lock().gathering.remove(&self.user);
            }
            self.batch.is_over.store(true, SeqCst);
        }
        self.batch.members.fetch_sub(1, SeqCst);
        self.closes.changed.notify();
    }
}
