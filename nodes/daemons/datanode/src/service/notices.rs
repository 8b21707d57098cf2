//! Handles the notices that shards send to the [`BlockPoolService`].

use super::info::datanode_info;
use super::{BlockPoolService, fingerprints};
use crate::shard::notice::Notice;
use crate::transfer::group::serve_own_member;
use crate::transfer::truncate_copy::read_source;
use hadal_env::{Env, within};
use hadal_proto::datanode::{ChangeKind, Request, Response};
use hadal_proto::{Fault, FaultClass};
use std::pin::pin;
use std::rc::Rc;

/// How often a pending call checks whether its NameNode is still the active one.
const FAILOVER_CHECK_MS: u64 = 100;

/// Handles notices as they arrive, for the life of the process.
pub(crate) async fn run<E: Env>(service: Rc<BlockPoolService<E>>) {
    while let Some(notice) = service.notices.next().await {
        handle(&service, notice);
    }
}

/// Handles all notices that are already queued.
pub(crate) fn handle_pending<E: Env>(service: &Rc<BlockPoolService<E>>) {
    while let Some(notice) = service.notices.try_next() {
        handle(service, notice);
    }
}

fn handle<E: Env>(service: &Rc<BlockPoolService<E>>, notice: Notice) {
    match notice {
        Notice::Changed {
            storage,
            block,
            kind,
            delete_hint,
            fingerprint,
        } => {
            service.report_change(storage, block, kind, delete_hint);
            let is_damaged = delete_hint == service.uuid;
            if kind == ChangeKind::Received && block.id.is_grouped() && !is_damaged {
                fingerprints::handle_finalized(service, storage, block, fingerprint);
            }
        }
        Notice::Fingerprint(replica) => fingerprints::push(service, replica),
        Notice::ReadMember(request) => {
            service.on(service.owner(request.header.block.id), move |shard| {
                let read = serve_own_member(Rc::clone(shard), *request);
                shard.env.spawn("datanode member read", read);
            });
        }
        Notice::Corrupt { storage, block } => service.report_bad(block, storage),
        Notice::Copied => service.request_more_copies(),
        Notice::CopyFailed { block, target } => service.report_failed_copy(block, target),
        Notice::ReadSource { source, parts } => {
            service.on(service.owner(source.id), move |shard| {
                let read = read_source(Rc::clone(shard), source, parts);
                shard.env.spawn("datanode truncate source", read);
            });
        }
        Notice::VolumesSuspected => service.volumes_suspected.notify(),
        Notice::Reinstated => service.each_actor(hadal_blockpool::Actor::report_now),
        Notice::ForActive { request, answer } => {
            // The requester may have stopped waiting, so errors from sending these replies are
            // ignored.
            let call = call_active(Rc::clone(service), request);
            service.env.spawn("datanode request", async move {
                drop(answer.try_send(call.await));
            });
        }
        Notice::Describe { answer } => drop(answer.try_send(datanode_info(service))),
        Notice::Operate { request, answer } => {
            drop(service.forwarded_admin.0.try_send((request, answer)));
        }
    }
}

/// Fails with [`FaultClass::Retry`] if there is no active NameNode, or if another one takes over.
async fn call_active<E: Env>(
    service: Rc<BlockPoolService<E>>,
    request: Box<Request>,
) -> Result<Response, Fault> {
    let retry = |reason: &str| Fault::new(FaultClass::Retry, reason);
    let active = || service.offer_service.borrow().active();
    let (Some(callee), Some(client)) = (active(), service.active_client()) else {
        look_for_new_active(&service);
        return Err(retry("not connected to an active NameNode"));
    };
    let mut call = pin!(client.call(&request));
    loop {
        if let Some(outcome) = within(&service.env, FAILOVER_CHECK_MS, call.as_mut()).await {
            let outcome = outcome.map_err(|error| match error.fault() {
                Some(fault) => fault.clone(),
                None => retry(&error.to_string()),
            });
            if matches!(&outcome, Err(fault) if fault.class == FaultClass::Standby) {
                look_for_new_active(&service);
            }
            return outcome;
        }
        // The connection to a frozen or unreachable NameNode stays open until its idle timeout.
        if active().is_some_and(|active| active != callee) {
            return Err(retry("another NameNode has become active"));
        }
        look_for_new_active(&service);
    }
}

/// Asks the other NameNodes for their state early. Otherwise, appends and block recoveries would
/// wait for up to a heartbeat interval after a failover.
fn look_for_new_active<E: Env>(service: &BlockPoolService<E>) {
    let active = service.offer_service.borrow().active();
    for slot in service.slots() {
        if Some(slot.index) != active {
            slot.update(|actor| actor.expect_failover(service.env.now()));
        }
    }
}
