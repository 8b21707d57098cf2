//! Reads and applies the journal up to its recovered end. Each pass drives one [`Reader`] across
//! all JournalNodes.

use crate::error::RunError;
use crate::node::Node;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hadal_env::{Env, Net, until};
use hadal_journalnode::log_digest;
use hadal_namesystem::View;
use hadal_proto::edit::Edit;
use hadal_proto::qjournal::{CommitMark, Edits, LogDigest, Records, Request, Response};
use hadal_proto::{Fault, FaultClass, decode_versioned};
use hadal_qjournal::reader::{Output, ReadError, Reader, Until};
use hadal_types::{Tick, TxId};
use std::rc::Rc;

/// The journal is considered to have a gap after this many consecutive passes find no new edit.
/// This gives JournalNodes that hold the missing edits time to come back.
const PASSES_MAX: u32 = 40;
/// The delay between passes.
const PASS_WAIT_MS: u64 = 250;
/// How long to wait for a response before trying the next JournalNode. A hung JournalNode must not
/// delay a promotion.
const RESPONSE_TIMEOUT_MS: u64 = 1_000;
/// The maximum number of times the response timeout doubles. It doubles after each pass that finds
/// no new edit, because the response may be large and the network slow.
const TIMEOUT_DOUBLINGS: u32 = 3;

/// How long edits are applied before other tasks get a turn. One response can hold tens of
/// thousands of edits.
const APPLY_SLICE_MS: u64 = 4;
/// The most edits in one slice, which also makes the simulator slice, where work takes no time.
const APPLY_SLICE_EDITS: usize = if cfg!(debug_assertions) {
    64
} else {
    usize::MAX
};

/// Applies all edits after [`position`], up to `end`.
pub(crate) async fn catch_up<E: Env>(
    node: &Rc<Node<E>>,
    digest: &mut LogDigest,
    end: CommitMark,
) -> Result<(), RunError> {
    let mut passes = 0;
    loop {
        let before = position(node);
        if before > end.txid {
            return Err(RunError::JournalBehind {
                applied: before.0,
                end: end.txid.0,
            });
        }
        let limit_ms = RESPONSE_TIMEOUT_MS << passes.min(TIMEOUT_DOUBLINGS);
        let asked = match run_pass(node, digest, Until::End(end), limit_ms).await? {
            Ok(()) => return Ok(()),
            Err(ReadError::Missing { asked, .. } | ReadError::NoMajority { reasons: asked }) => {
                asked.join("; ")
            }
            Err(error @ ReadError::DigestDiffers { .. }) => {
                panic!("the applied log differs from the recovered log: {error}")
            }
        };
        if position(node) > before {
            passes = 0;
            continue;
        }
        tracing::debug!("reading edits: {asked}");
        passes += 1;
        if passes == PASSES_MAX {
            return Err(RunError::Gap {
                expected: before.next().0,
                end: end.txid.0,
                asked,
            });
        }
        let retry_at = node.env.now().after_ms(PASS_WAIT_MS);
        node.env.sleep_until(retry_at).await;
    }
}

/// Runs one pass. Any edits it finds stay applied, even if the pass fails.
pub(crate) async fn run_pass<E: Env>(
    node: &Rc<Node<E>>,
    digest: &mut LogDigest,
    goal: Until,
    limit_ms: u64,
) -> Result<Result<(), ReadError>, RunError> {
    let names = node.config.journalnodes.iter();
    let mut reader = Reader::new(
        names.map(|peer| peer.name.clone()).collect(),
        node.config.namesystem.info.history(),
        position(node),
        Some(*digest),
        goal,
        log_digest,
    );
    let mut calls = FuturesUnordered::new();
    loop {
        while let Some(output) = reader.poll_output() {
            match output {
                Output::Call { jn, request } => calls.push(ask(node, jn, request, limit_ms)),
                Output::Edits(edits) => apply(node, edits, digest).await?,
                Output::Done(_) => return Ok(Ok(())),
                Output::Failed(error) => return Ok(Err(error)),
            }
        }
        let completed = calls.next().await;
        let (jn, outcome) = completed.expect("an unfinished pass has an outstanding call");
        reader.handle_reply(jn, outcome);
    }
}

/// Returns the txid of the last edit that both this NameNode and the journal are known to have.
pub(crate) fn position<E: Env>(node: &Rc<Node<E>>) -> TxId {
    node.namesystem
        .borrow()
        .as_ref()
        .map_or(TxId(0), hadal_namesystem::Namesystem::committed)
}

async fn ask<E: Env>(
    node: &Rc<Node<E>>,
    jn: usize,
    request: Request,
    limit_ms: u64,
) -> (usize, Result<Response, Fault>) {
    let response = node.edit_log.ask(jn, &request);
    if node.edit_log.directory().is_some() {
        // There is no other source to fall back on, so wait without a timeout.
        return (jn, response.await);
    }
    let deadline = node.env.now().after_ms(limit_ms);
    let response = until(&node.env, deadline, response).await;
    let timed_out = || {
        let message = format!("no response within {limit_ms} ms");
        Err(Fault::new(FaultClass::Retry, message))
    };
    (jn, response.unwrap_or_else(timed_out))
}

/// Applies verified edits that follow [`position`]. `digest` matches the position at every `await`,
/// so the future may be dropped.
pub(crate) async fn apply<E: Env>(
    node: &Rc<Node<E>>,
    edits: Edits,
    digest: &mut LogDigest,
) -> Result<(), RunError> {
    let mut rest = edits.records;
    while !rest.is_empty() {
        let (first, deadline) = (
            position(node).next(),
            node.env.now().after_ms(APPLY_SLICE_MS),
        );
        let mut records = Records::new(rest.clone());
        let mut rollback_view = None;
        for record in records.by_ref().take(APPLY_SLICE_EDITS) {
            let (record, now) = (
                record.expect("the records have been verified"),
                node.env.now(),
            );
            rollback_view = apply_record(node, now, record.txid, record.op)?;
            if rollback_view.is_some() || now >= deadline {
                break;
            }
        }
        let applied = rest.split_to(rest.len() - records.remaining());
        *digest = if rest.is_empty() {
            edits.digest_end
        } else {
            let verified = log_digest(*digest, first, &applied);
            verified.expect("the records have been verified").1
        };
        // Any image saved from this point on records this digest.
        node.edit_log.writer.start_log(*digest);
        if let Some(view) = rollback_view {
            node.upgrade.save(view, *digest, node.edit_log.losses());
        }
        if !rest.is_empty() {
            node.kick();
            node.env.yield_now().await;
        }
    }
    Ok(())
}

/// Applies one edit. If the edit starts a rolling upgrade, returns the view of the namespace that a
/// rollback would restore.
fn apply_record<E: Env>(
    node: &Rc<Node<E>>,
    now: Tick,
    txid: TxId,
    op: Bytes,
) -> Result<Option<View>, RunError> {
    let mut slot = node.namesystem.borrow_mut();
    let namesystem = slot
        .as_mut()
        .expect("the namespace is loaded before the journal is replayed");
    if namesystem.has_unconfirmed_edits() {
        if !namesystem.confirm(txid, &op) {
            return Err(RunError::Diverged { txid: txid.0 });
        }
        node.env.count_event("edits confirmed after a demotion");
        return Ok(None);
    }
    let edit: Edit =
        decode_versioned(op, node.env.net().formats().readable()).map_err(|source| {
            RunError::Edit {
                txid: txid.0,
                source,
            }
        })?;
    namesystem.replay(now, txid, &edit);
    Ok(namesystem.take_rollback_view())
}
