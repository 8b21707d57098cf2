//! The task that writes to disk. Operations run one at a time, except that appends are grouped.

use crate::node::Node;
use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::stream::{FuturesOrdered, StreamExt};
use hadal_env::Env;
use hadal_qjournal::acceptor::{StoreOp, WriteId};
use hadal_types::Planted;
use std::pin::pin;
use std::rc::Rc;

/// How much of a purged segment is freed at a time. Smaller steps delay each append less, but keep
/// the disk busy for longer.
const SWEEP_STEP_BYTES: u64 = 2 << 20;

type Appends = FuturesOrdered<LocalBoxFuture<'static, (WriteId, Result<(), String>)>>;

/// Executes the acceptor's writes until the process exits.
pub(crate) async fn run<E: Env>(node: Rc<Node<E>>) {
    let mut appends: Appends = FuturesOrdered::new();
    loop {
        let mark = node.write_wake.mark();
        admit_appends(&node, &mut appends);
        if !appends.is_empty() {
            // More appends may join the group commit while it is in progress.
            let changed = pin!(node.write_wake.changed(mark));
            if let Either::Left((Some((write, outcome)), _)) = select(appends.next(), changed).await
            {
                stored(&node, write, outcome);
            }
            continue;
        }
        let next = node.writes.borrow_mut().pop_front();
        match next {
            None => node.write_wake.changed(mark).await,
            Some((write, op)) => {
                // This may need a new file. If the disk has failed, the operation reports that.
                if !matches!(op, StoreOp::Record(_)) {
                    drop(node.config.ballast(node.env.disk()).release_if_full().await);
                }
                let outcome = node.directory.perform(op).await;
                stored(&node, write, outcome);
                if node.directory.has_leftovers() {
                    node.env.spawn("journalnode sweep", sweep(Rc::clone(&node)));
                }
            }
        }
    }
}

/// Performs slow cleanup work that appends do not need to wait for.
async fn sweep<E: Env>(node: Rc<Node<E>>) {
    if let Err(reason) = node.directory.sweep(SWEEP_STEP_BYTES).await {
        node.disk_failed(&reason);
    }
}

fn stored<E: Env>(node: &Rc<Node<E>>, write: WriteId, outcome: Result<(), String>) {
    node.note_stored();
    node.acceptor.borrow_mut().handle_stored(write, outcome);
    node.pump();
}

/// Passes the appends at the head of the queue to the journal, which writes them together.
fn admit_appends<E: Env>(node: &Rc<Node<E>>, appends: &mut Appends) {
    loop {
        let mut writes = node.writes.borrow_mut();
        if !matches!(writes.front(), Some((_, StoreOp::Append { .. }))) {
            return;
        }
        // After a restart, the segment must be reopened before the first append. Reopening cannot
        // run concurrently with other operations, so leave this append for `run` to execute on its
        // own.
        let open = node.directory.journal().and_then(|journal| journal.tail());
        let Some((_, StoreOp::Append { segment, .. })) = writes.front() else {
            return;
        };
        if open.is_none_or(|tail| tail.first != *segment) {
            return;
        }
        let Some((write, op)) = writes.pop_front() else {
            return;
        };
        drop(writes);
        let node = Rc::clone(node);
        appends.push_back(Box::pin(async move {
            let started = node.env.now();
            let outcome = node.directory.perform(op).await;
            let now = if Planted::HideSlowJournalDisk.is_on() {
                started
            } else {
                node.env.now()
            };
            node.appends.borrow_mut().record(now, now.us_since(started));
            (write, outcome)
        }));
    }
}
