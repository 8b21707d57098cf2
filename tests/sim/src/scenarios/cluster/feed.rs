//! Follows the change feed during the faults, and compares it with the JournalNodes' disks. Every
//! acknowledged edit that has events must arrive once and in order, unless it was reported as
//! missing. Only edits that the retention settings no longer protect may be reported as missing.

use super::audit::Audit;
use super::check::HEAL_LIMIT;
use super::nodes::{Cluster, Dfs};
use crate::report::Invariant;
use crate::world::Handle;
use bytes::Bytes;
use futures_util::StreamExt;
use hadal_client_core::ClientError;
use hadal_proto::decode_versioned;
use hadal_proto::edit::Edit;
use hadal_types::{FormatRange, TxId};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The consumer alternates between reading and resting, so that it both tails and catches up.
const READ_TIME: Duration = Duration::from_secs(1);
const REST_TIME: Duration = Duration::from_secs(5);

/// The txids that the feed has accounted for.
#[derive(Default)]
struct Received {
    delivered: BTreeSet<u64>,
    missing: BTreeSet<u64>,
    last: u64,
}

/// A consumer on the superuser's machine.
#[derive(Clone)]
pub(super) struct Consumer {
    world: Handle,
    received: Rc<RefCell<Received>>,
}

/// Returns whether an encoded edit must appear in the feed.
pub(super) fn has_events(op: &[u8]) -> bool {
    let edit = decode_versioned::<Edit>(Bytes::copy_from_slice(op), FormatRange::KNOWN);
    edit.is_ok_and(|edit| edit.subject.is_some())
}

impl Consumer {
    pub(super) fn start(world: &Handle, cluster: &Cluster) -> Self {
        let consumer = Self {
            world: world.clone(),
            received: Rc::default(),
        };
        let task = consumer.clone().run(cluster.admin_dfs(world));
        world.spawn_on(cluster.admin, "change feed", task);
        consumer
    }

    async fn run(self, dfs: Dfs) {
        let mut feed = dfs.events(TxId(0));
        let mut rest_at = self.world.now() + READ_TIME;
        while let Some(item) = feed.next().await {
            match item {
                Ok(batch) => {
                    self.advance(batch.txid, batch.txid);
                    self.received.borrow_mut().delivered.insert(batch.txid.0);
                }
                Err(ClientError::MissingEvents { first, last }) => {
                    self.advance(first, last);
                    self.received.borrow_mut().missing.extend(first.0..=last.0);
                }
                Err(ClientError::Fault(fault)) if !fault.is_retriable() => {
                    let detail = format!("the change feed failed: {fault}");
                    return self.world.violate(Invariant::P10, detail);
                }
                Err(_) => {}
            }
            if self.world.now() >= rest_at {
                self.world.sleep(REST_TIME).await;
                rest_at = self.world.now() + READ_TIME;
            }
        }
    }

    fn advance(&self, first: TxId, last: TxId) {
        let previous = std::mem::replace(&mut self.received.borrow_mut().last, last.0);
        if first.0 <= previous {
            let detail = format!("the change feed returned txid {first} after txid {previous}");
            self.world.violate(Invariant::P2, detail);
        }
    }

    /// Waits for the consumer to catch up, and then checks what it received.
    pub(super) fn check(&self, audit: &RefCell<Audit>) {
        let world = &self.world;
        let edits = audit.borrow().acknowledged_events();
        let last = edits.iter().rfind(|(_, has_events)| *has_events);
        let end = last.map_or(0, |(txid, _)| *txid);
        world.run_until(HEAL_LIMIT, || self.received.borrow().last >= end);
        let purgeable = audit.borrow_mut().purgeable_below();
        let received = self.received.borrow();
        for (txid, has_events) in edits {
            let is_missing = received.missing.contains(&txid);
            let problem = match (has_events, received.delivered.contains(&txid)) {
                _ if is_missing && txid >= purgeable => "wrongly reported a purge of",
                (true, false) if !is_missing => "did not deliver",
                (false, true) => "invented events for",
                _ => continue,
            };
            let last = received.last;
            let detail = format!("the change feed {problem} edit {txid}, and is at txid {last}");
            return world.violate(Invariant::P2, detail);
        }
        world.count("feed batches checked", received.delivered.len() as u64);
    }
}
