//! Tails the journal on a standby by making the calls that a [`Tail`] requests and applying the
//! committed edits it returns. Uncommitted edits are never applied, because a recovery may replace
//! them.

use super::catch_up::{apply, position};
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
/// commit every millisecond, and if each were fetched separately, the JournalNode and this NameNode
/// would spend more time on per-response overhead than on the edits.
const BATCH_DELAY_MS: u64 = 10;

/// Applies committed edits as they appear. `digest` is the journal's running digest at the last
/// applied edit. Returns `Ok` if the next edit has been purged and a newer image is ready to be
/// loaded. Fails only on an error that retrying cannot fix.
pub(crate) async fn follow<E: Env>(
    node: &Rc<Node<E>>,
    digest: &mut LogDigest,
) -> Result<(), RunError> {
    let names = node.config.journalnodes.iter();
    let config = TailConfig::new(
        names.map(|peer| peer.name.clone()).collect(),
        node.config.namesystem.info.history(),
        log_digest,
    );
    let position = CommitMark {
        txid: position(node),
        digest: *digest,
    };
    let mut tail = Tail::new(config, position);
    let mut call: Pin<Box<dyn Future<Output = _>>> = Box::pin(pending());
    let mut has_caught_up = false;
    node.edit_log.note_tail_heard(node.env.now());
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
                    apply(node, edits, digest).await?;
                    node.kick();
                }
                Output::Missing { from, asked } => node.edit_log.set_missing(Some(format!(
                    "edit {from} is missing from the reachable JournalNodes ({}); this NameNode is fetching a newer image from another NameNode",
                    asked.join("; ")
                ))),
            }
        }
        let fetched = node.images.fetched.take();
        if fetched.is_some_and(|image| image > tail.position().txid) {
            return Ok(());
        }
        let behind = tail.committed().0.saturating_sub(tail.position().txid.0);
        // A JournalNode that has purged the next edit does not say where its log ends.
        let behind = behind.max(tail.is_missing_edits().into());
        node.edit_log.set_behind(behind, node.env.now());
        node.edit_log
            .current_until
            .update(|it| it.max(tail.current_until()));
        if tail.is_caught_up() && !has_caught_up {
            has_caught_up = true;
            if let Some(namesystem) = node.namesystem.borrow_mut().as_mut() {
                namesystem.handle_caught_up(node.env.now());
            }
            node.kick();
        }
        let deadline = tail.poll_timeout().unwrap_or(Tick::NEVER);
        let completed = until(&node.env, deadline, call.as_mut()).await;
        let timing = node.role.controller.read().timing(node.env.now());
        tail.set_round_trip(timing.round_trip_ms);
        match completed {
            Some((id, outcome)) => {
                call = Box::pin(pending());
                let has_responded = outcome.is_ok();
                tail.handle_reply(node.env.now(), id, outcome);
                if has_responded {
                    node.edit_log.note_tail_heard(node.env.now());
                }
                if has_responded && !tail.is_missing_edits() {
                    node.edit_log.set_missing(None);
                }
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
