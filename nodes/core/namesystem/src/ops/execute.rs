//! The checks that precede operations: logins, retries and safe mode.

use super::access_keys::check_key_login;
use super::delegation::check_token_login;
use super::growth::check_growth;
use super::{CallError, begin_call, respond_to_retry};
use crate::parked::walks::CheckedSubtree;
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::format;
use hadal_namespace::access::conceal::named_as_requested;
use hadal_namespace::lease::is_namenode;
use hadal_proto::client::{ClientCall, Kind, Reply, Request, Response, Retry};
use hadal_proto::erasure::PolicyState;
use hadal_proto::{Fault, FaultClass, JavaException};
use hadal_types::{ClientId, Planted};

/// Runs the checks that precede every operation.
pub(crate) fn admit(
    ns: Reader<'_>,
    context: Context<'_>,
    wall_ms: u64,
    request: &Request,
) -> Result<(), Fault> {
    check_token_login(ns, context)?;
    check_key_login(ns, context, wall_ms, request)?;
    ns.authorizer.check_call(&context.actor())
}

pub(crate) fn client_call(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    request: Request,
    checked: Option<CheckedSubtree>,
) -> Result<Reply, CallError> {
    // This precedes the retry cache, whose responses can include new block tokens.
    admit(tx.reader(), context, tx.wall_ms, &request)?;
    let (kind, applied_before) = (request.kind(), tx.applied());
    let mut meter = None;
    if let Kind::Mutation { refusal, retry } = kind {
        if context.client() == ClientId::default() || is_namenode(context.client()) {
            return Err(CallError::Fault(Fault::new(
                FaultClass::BadRequest,
                format!(
                    "{} requires a unique client ID, but {} is reserved",
                    request.name(),
                    context.client()
                ),
            )));
        }
        if let Some(entry) = tx.state().retry().get(context.client(), context.call)
            && !Planted::ForgetRetries.is_on()
        {
            let (txid, outcome) = (entry.txid, entry.outcome.clone());
            let time_ms = entry.time_ms;
            let response = respond_to_retry(tx, context, time_ms, (retry, outcome), &request)?;
            let response = named_as_requested(&request, response);
            let txid = match response {
                // The call wrote two edits, one to create the file and one to add its first
                // block. The cache recorded the first edit, and the second has the next txid.
                Response::Created { block: Some(_), .. } => txid.next(),
                _ => txid,
            };
            return Ok(Reply { txid, response });
        }
        if !matches!(retry, Retry::Execute) {
            check_at_most_once(tx, context, &request)?;
        }
        // An import that never leaves safe mode is the one most likely to be abandoned.
        if tx.blocks.in_safe_mode() && !matches!(request, Request::AbandonImport) {
            // HDFS has a separate call, and a separate message, for each state.
            let refusal = match &request {
                Request::SetPolicyState {
                    state: PolicyState::Enabled,
                    ..
                } => "Cannot enable erasure coding policy",
                Request::SetPolicyState {
                    state: PolicyState::Disabled,
                    ..
                } => "Cannot disable erasure coding policy",
                _ => refusal,
            };
            let mut paths = request.paths().into_iter();
            let path = paths.find_map(|path| path.single()).unwrap_or_default();
            return Err(tx
                .reader()
                .safe_mode_fault(&format!("{refusal}{path}"))
                .into());
        }
        meter = check_growth(tx, context, &request)?;
    }
    let response = begin_call(tx, context, request, checked)?;
    if let Some(meter) = meter {
        meter.charge(tx, &context.caller.user);
    }
    if cfg!(debug_assertions)
        && let Kind::Mutation { retry, .. } = kind
        && let Some(entry) = tx.state().retry().get(context.client(), context.call)
        && entry.txid > applied_before
    {
        assert!(
            entry.outcome.can_reproduce(retry, &response),
            "the call table specifies {retry:?}, but the response is {response:?}"
        );
    }
    Ok(Reply {
        txid: tx.applied(),
        response,
    })
}

/// Rejects a call that has no cached outcome if it may have run before, or could run again.
#[inline]
fn check_at_most_once(
    tx: &Transaction<'_>,
    context: Context<'_>,
    request: &Request,
) -> Result<(), Fault> {
    let (cache, caller) = (tx.state().retry(), context.caller);
    let call = (context.client(), context.call);
    let may_have_run = if context.seen == ClientCall::ROUTED_ATTEMPT {
        let seen = tx.first_attempts.txid_before_live_calls();
        cache.may_have_evicted(caller, call.0, call.1, seen)
            && cache.may_have_evicted_id(call.0, call.1)
    } else {
        // A first attempt that cannot be late keeps its flag bit, and so exceeds every user's mark.
        let seen = ClientCall::as_first_attempt(context.seen)
            .filter(|sent_after| tx.first_attempts.may_be_late(*sent_after))
            .unwrap_or(context.seen);
        cache.may_have_evicted(caller, call.0, call.1, seen)
    };
    if may_have_run {
        let committed = tx.committed().0;
        return Err(Fault::forgotten_call(
            request.name(),
            &caller.user,
            committed,
        ));
    }
    if context.pins_outcome() && !cache.can_pin(caller, tx.state().tree()) {
        let (operation, user) = (request.name(), &caller.user);
        let message = format!(
            "this {operation} call was refused, because the retry cache has no room for more \
             retries by user {user}; an earlier attempt may still run, so check before repeating it"
        );
        // Not `Busy`: more retries would be refused for minutes, whereas a new call runs at once.
        return Err(Fault::new(FaultClass::BadRequest, message).thrown_as(JavaException::Io));
    }
    Ok(())
}
