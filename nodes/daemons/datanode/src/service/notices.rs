//! Handles the notices that shards send to the [`BlockPoolService`].

use super::info::datanode_info;
use super::{BlockPoolService, fingerprints};
use crate::shard::notice::Notice;
use crate::transfer::group::serve_own_member;
use crate::transfer::truncate_copy::read_source;
use hadal_env::Env;
use hadal_proto::datanode::ChangeKind;
use hadal_proto::{Fault, FaultClass};
use std::rc::Rc;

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
            if kind == ChangeKind::Received && block.id.is_grouped() {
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
            let Some(client) = service.active_client() else {
                let reason = "not connected to an active NameNode";
                return drop(answer.try_send(Err(Fault::new(FaultClass::Retry, reason))));
            };
            service.env.spawn("datanode request", async move {
                let outcome = client.call(&request).await;
                let outcome = outcome.map_err(|error| match error.fault() {
                    Some(fault) => fault.clone(),
                    None => Fault::new(FaultClass::Retry, error.to_string()),
                });
                drop(answer.try_send(outcome));
            });
        }
        Notice::Describe { answer } => drop(answer.try_send(datanode_info(service))),
        Notice::Operate { request, answer } => {
            drop(service.forwarded_admin.0.try_send((request, answer)));
        }
    }
}
