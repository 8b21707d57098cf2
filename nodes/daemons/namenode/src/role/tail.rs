//! Tails the journal on a standby by making the calls that a [`Tail`] requests and applying the
//! committed edits it returns. Uncommitted edits are never applied, because a recovery may replace
//! them.

use super::catch_up::{applied, apply};
use crate::error::RunError;
use crate::node::Node;
use hadal_env::{Env, until};
use hadal_journalnode::log_digest;
use hadal_proto::qjournal::{CommitMark, LogDigest};
use hadal_qjournal::tail::{Output, Tail, TailConfig};
use hadal_types::{HaState, Tick};
use std::future::{Future, pending};
use std::pin::Pin;
use std::rc::Rc;

/// How long a caught-up standby lets new edits accumulate before requesting them. There may be a
/// commit every millisecond, and fetching each one separately would cost the JournalNode and this
/// NameNode more in per-response overhead than the edits themselves do.
const BATCH_DELAY_MS: u64 = 10;

/// Applies committed edits forever. `digest` is the journal's running digest at the last applied
/// edit. Returns only on an error that retrying cannot fix.
pub(crate) async fn follow<E: Env>(node: &Rc<Node<E>>, digest: &mut LogDigest) -> RunError {
    let names = node.config.journalnodes.iter();
    let config = TailConfig::new(
        names.map(|peer| peer.name.clone()).collect(),
        node.config.namesystem.info.history(),
        log_digest,
    );
    let position = CommitMark {
        txid: applied(node),
        digest: *digest,
    };
    let mut tail = Tail::new(config, position);
    let mut call: Pin<Box<dyn Future<Output = _>>> = Box::pin(pending());
    let mut has_caught_up = false;
    loop {
        while let Some(output) = tail.poll_output() {
            match output {
                Output::Call { jn, id, request } => {
                    let mut at = node.env.now();
                    if tail.position().txid >= tail.committed() && may_wait(node) {
                        at = at.after_ms(BATCH_DELAY_MS);
                    }
                    let node = Rc::clone(node);
                    call = Box::pin(async move {
                        node.env.sleep_until(at).await;
                        (id, node.edit_log.ask(jn, &request).await)
                    });
                }
                Output::Edits(edits) => {
                    if let Err(error) = apply(node, edits, digest) {
                        return error;
                    }
                    node.kick();
                }
                Output::Missing { from, asked } => tracing::error!(
                    "edit {from} is missing from the reachable JournalNodes ({}): if it was purged, this NameNode needs a newer image (`hadal namenode -bootstrapStandby -force`)",
                    asked.join("; ")
                ),
            }
        }
        let missing = tail.committed().0.saturating_sub(tail.position().txid.0);
        node.edit_log.set_behind(missing, node.env.now());
        if tail.is_caught_up() && !has_caught_up {
            has_caught_up = true;
            if let Some(namesystem) = node.namesystem.borrow_mut().as_mut() {
                namesystem.handle_caught_up(node.env.now());
            }
            node.kick();
        }
        let deadline = tail.poll_timeout().unwrap_or(Tick::NEVER);
        let completed = until(&node.env, deadline, call.as_mut()).await;
        match completed {
            Some((id, outcome)) => {
                call = Box::pin(pending());
                tail.handle_reply(node.env.now(), id, outcome);
            }
            None => tail.handle_timeout(node.env.now()),
        }
    }
}

/// Returns whether fetching the next edits can be delayed, which is only the case if no client is
/// waiting for them. Clients may be waiting on an observer, or on a standby that is serving reads
/// while the active NameNode is unresponsive.
fn may_wait<E: Env>(node: &Node<E>) -> bool {
    let slot = node.namesystem.borrow();
    slot.as_ref()
        .is_some_and(|it| it.state() == HaState::Standby && it.waiting_reads() == 0)
}
