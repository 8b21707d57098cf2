//! Passes responses from the namespace thread to the thread that sends them.
//!
//! Each response is held until all edits that its call could have observed are committed. The
//! journal thread announces commits directly to the outboxes, so a commit does not have to wake the
//! namespace thread.

use hadal_env::Notify;
use hadal_types::TxId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

/// The responses queued for one sending thread.
pub(crate) struct Outbox<A> {
    state: Mutex<OutboxState<A>>,
    /// Wakes the sending thread.
    filled: Notify,
}

struct OutboxState<A> {
    /// The last edit known to be on a majority of JournalNodes. Such an edit survives any failover,
    /// so this never decreases.
    committed: TxId,
    /// Held responses in nondecreasing txid order, each paired with the txid of the last edit that
    /// its call could have observed. The length is bounded by the namespace's
    /// `awaiting_commit_max`.
    held: VecDeque<(TxId, A)>,
    ready: Vec<A>,
    has_ended: bool,
}

impl<A> Default for Outbox<A> {
    fn default() -> Self {
        Self {
            state: Mutex::new(OutboxState {
                committed: TxId(0),
                held: VecDeque::new(),
                ready: Vec::new(),
                has_ended: false,
            }),
            filled: Notify::new(),
        }
    }
}

impl<A> Outbox<A> {
    fn lock(&self) -> MutexGuard<'_, OutboxState<A>> {
        self.state.lock()
    }

    /// Modifies the state and wakes the sending thread if more responses became ready.
    fn change(&self, change: impl FnOnce(&mut OutboxState<A>)) {
        let mut state = self.lock();
        let before = state.ready.len();
        change(&mut state);
        let has_more = state.ready.len() > before;
        drop(state);
        if has_more {
            self.filled.notify();
        }
    }

    /// Adds responses, each paired with the txid of the last edit that its call could have
    /// observed. A txid of zero means that the response can be sent immediately.
    pub(crate) fn put(&self, responses: impl IntoIterator<Item = (TxId, A)>) {
        self.change(|state| {
            for (after, response) in responses {
                if after <= state.committed {
                    state.ready.push(response);
                } else {
                    let at = state.held.partition_point(|it| it.0 <= after);
                    state.held.insert(at, (after, response));
                }
            }
        });
    }

    /// Records that all edits up to `txid` are committed.
    pub(crate) fn commit(&self, txid: TxId) {
        self.change(|state| {
            state.committed = state.committed.max(txid);
            let count = state
                .held
                .partition_point(|(after, _)| *after <= state.committed);
            let released = state.held.drain(..count).map(|(_, response)| response);
            state.ready.extend(released);
        });
    }

    /// Stops waiting for commits and releases each held response after passing it through `change`.
    pub(crate) fn abort_held(&self, change: impl FnMut(A) -> A) {
        self.change(|state| {
            let held = state.held.drain(..).map(|(_, response)| response);
            state.ready.extend(held.map(change));
        });
    }

    /// Closes the outbox. No more responses will be sent.
    pub(crate) fn end(&self) {
        self.lock().has_ended = true;
        self.filled.notify();
    }

    /// Waits for responses that are ready and swaps them into `sent`, whose memory the outbox then
    /// reuses. Returns `false` after [`Self::end`].
    pub(crate) async fn take(&self, sent: &mut Vec<A>) -> bool {
        sent.clear();
        loop {
            let mark = self.filled.mark();
            {
                let mut state = self.lock();
                if state.has_ended {
                    return false;
                }
                if !state.ready.is_empty() {
                    mem::swap(&mut state.ready, sent);
                    return true;
                }
            }
            self.filled.changed(mark).await;
        }
    }
}

/// The journal thread's handle to all of a NameNode's outboxes. Clones share the outboxes.
pub(crate) struct Outboxes<A>(Arc<Mutex<Registry<A>>>);

struct Registry<A> {
    committed: TxId,
    all: Vec<Arc<Outbox<A>>>,
}

impl<A> Clone for Outboxes<A> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<A> Default for Outboxes<A> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Registry {
            committed: TxId(0),
            all: Vec::new(),
        })))
    }
}

impl<A> Outboxes<A> {
    fn lock(&self) -> MutexGuard<'_, Registry<A>> {
        self.0.lock()
    }

    /// Adds an outbox, which is notified of all past and future commits.
    pub(crate) fn add(&self, outbox: Arc<Outbox<A>>) {
        let mut registry = self.lock();
        outbox.commit(registry.committed);
        registry.all.push(outbox);
    }

    /// Records that all edits up to `txid` are committed.
    pub(crate) fn commit(&self, txid: TxId) {
        let mut registry = self.lock();
        registry.committed = registry.committed.max(txid);
        for outbox in &registry.all {
            outbox.commit(txid);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    /// Takes the responses that are ready to send.
    fn take_ready(outbox: &Outbox<&'static str>) -> Vec<&'static str> {
        let mut responses = Vec::new();
        let _ = outbox.take(&mut responses).now_or_never();
        responses
    }

    #[test]
    fn responses_wait_for_observed_edits_to_commit() {
        let (outboxes, outbox) = (Outboxes::default(), Arc::new(Outbox::default()));
        outboxes.add(Arc::clone(&outbox));
        outbox.put([
            (TxId(0), "a"),
            (TxId(7), "d"),
            (TxId(0), "c"),
            (TxId(5), "b"),
        ]);
        assert_eq!(take_ready(&outbox), ["a", "c"]);
        assert_eq!(take_ready(&outbox), [""; 0]);
        outboxes.commit(TxId(6));
        outbox.put([(TxId(7), "e"), (TxId(0), "f")]);
        assert_eq!(take_ready(&outbox), ["b", "f"]);
        outboxes.commit(TxId(7));
        assert_eq!(take_ready(&outbox), ["d", "e"]);
    }

    /// An outbox that is added after a commit was announced does not wait for that commit.
    #[test]
    fn new_outbox_sees_earlier_commits() {
        let (outboxes, outbox) = (Outboxes::default(), Arc::new(Outbox::default()));
        outboxes.commit(TxId(9));
        outboxes.add(Arc::clone(&outbox));
        outbox.put([(TxId(9), "a"), (TxId(10), "b")]);
        assert_eq!(take_ready(&outbox), ["a"]);
    }

    /// Guarantee: threads that hold pending responses lose none in a failover.
    ///
    /// When a NameNode loses the active role, the txids of its uncommitted edits are reused for
    /// other edits. Committing the new edits must not release the responses for the lost ones.
    #[test]
    fn responses_for_lost_edits_become_faults() {
        let outbox = Outbox::default();
        outbox.put([(TxId(5), "made")]);
        outbox.abort_held(|_| "lost");
        outbox.commit(TxId(5));
        assert_eq!(take_ready(&outbox), ["lost"]);
    }

    #[test]
    fn take_returns_false_after_end() {
        let outbox = Outbox::<&str>::default();
        outbox.end();
        assert_eq!(outbox.take(&mut Vec::new()).now_or_never(), Some(false));
    }
}
