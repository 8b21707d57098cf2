//! Tracks DataNodes whose registration was rejected, so that operators can see them.

use crate::api::BlockEvent;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use hadal_proto::Fault;
use hadal_proto::admin::{DatanodeState, DatanodeStatus};
use hadal_proto::datanode::Registration;
use hadal_types::Tick;

/// Maximum number of rejections to keep. Rejections are keyed by certificate name, so only real
/// DataNodes can fill the table.
const REFUSALS_MAX: usize = 4_096;
/// How long a rejection stays visible to operators. A rejected DataNode retries about once a
/// minute, so if it has not retried for this long, it has presumably been shut down.
const RETENTION_MS: u64 = 300_000;

#[derive(Debug)]
struct Refusal {
    status: DatanodeStatus,
    at: Tick,
}

/// Rejected DataNodes, keyed by node ID.
#[derive(Debug, Default)]
pub(crate) struct Refusals(BTreeMap<String, Refusal>);

impl Refusals {
    fn recent(&self, now: Tick) -> impl Iterator<Item = &Refusal> {
        let is_recent = move |refusal: &&Refusal| now.ms_since(refusal.at) < RETENTION_MS;
        self.0.values().filter(is_recent)
    }

    /// Records the outcome of a registration. Returns an event to log if the DataNode was rejected
    /// for a new reason.
    pub(crate) fn note(
        &mut self,
        now: Tick,
        from: &str,
        registration: &Registration,
        fault: Option<&Fault>,
    ) -> Option<BlockEvent> {
        let refusals = &mut self.0;
        let Some(fault) = fault else {
            refusals.remove(from);
            return None;
        };
        refusals.retain(|_, refusal| now.ms_since(refusal.at) < RETENTION_MS);
        if refusals.len() >= REFUSALS_MAX && !refusals.contains_key(from) {
            return None;
        }
        let status = DatanodeStatus {
            uuid: registration.uuid,
            name: from.to_string(),
            address: registration.address,
            http_address: registration.http_address,
            host_name: registration.host_name.clone(),
            rack: registration.rack.clone(),
            state: DatanodeState::Refused,
            last_contact_ms: 0,
            streams: 0,
            failed_volumes: 0,
            storages: registration.storages.clone(),
            software: registration.software.clone(),
            held_up: [fault.message.clone()].into(),
            shards: registration.shards,
            slow: Vec::new(),
            health: None,
            last_report_ms: None,
            impairments: Vec::new(),
            replicas: 0,
        };
        let previous = refusals.insert(from.to_string(), Refusal { status, at: now });
        let is_new = previous.is_none_or(|previous| previous.status.held_up[0] != fault.message);
        is_new.then(|| BlockEvent::Refused {
            name: from.to_string(),
            reason: fault.message.clone(),
        })
    }

    /// Returns the DataNodes that were rejected recently.
    pub(crate) fn statuses(&self, now: Tick) -> Vec<DatanodeStatus> {
        let recent = self.recent(now);
        let status = |refusal: &Refusal| DatanodeStatus {
            last_contact_ms: now.ms_since(refusal.at),
            ..refusal.status.clone()
        };
        recent.map(status).collect()
    }

    /// Returns the number of DataNodes that were rejected recently.
    pub(crate) fn count(&self, now: Tick) -> u64 {
        self.recent(now).count() as u64
    }
}
