//! DataNode registration, and the checks that can reject it.

use super::admin::{AdminState, HostLists};
use super::storages::too_many_storages;
use super::{Challenge, NODE_STORAGES_MAX, Registry};
use crate::api::BlockEvent;
use crate::events::Events;
use crate::status::Status;
use alloc::format;
use alloc::string::ToString;
use core::net::SocketAddr;
use hadal_proto::datanode::Registration;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{DatanodeUuid, FormatVersion};

/// How long a conflicting registration attempt is remembered. A rejected DataNode retries within a
/// minute, so after two minutes it has presumably been shut down.
const CHALLENGE_MS: u64 = 120_000;

/// How many heartbeats a DataNode must miss before it may register from a new address.
const MOVED_HEARTBEATS: u64 = 3;

/// The grace period for a DataNode whose new address is not on the include list, measured from its
/// last heartbeat. During this period, the node is asked to retry instead of being rejected. The
/// period is long enough for the node to restart and for a DNS record to expire.
const MOVED_GRACE_MS: u64 = 120_000;

impl Registry {
    /// See [`crate::BlockManager::handle_disconnected`].
    pub(crate) fn handle_disconnected(&mut self, name: &str, origin: SocketAddr) {
        if let Some(node) = self.find_name(name) {
            let node = self.node_mut(node);
            node.disconnected |= node.origin == origin;
        }
    }

    /// Resumes the commands to a DataNode that has just registered, for the first time or `again`.
    pub(crate) fn resume(&mut self, node: u32, status: &Status, again: bool, was_alive: bool) {
        let max_forgotten_sequence = self.max_forgotten_sequence;
        let entry = self.node_mut(node);
        entry.must_reregister = false;
        entry.registered_stamp = status.stamp();
        entry.report_requested = false;
        entry.deletions.resend_all();
        if !was_alive && entry.admin_state == AdminState::Decommissioned {
            // The returning node's replicas have not been checked, so decommission it again.
            entry.admin_state = AdminState::TO_DECOMMISSION;
        }
        if !again {
            entry.outbox.restart(status.epoch());
            entry.outbox.number_above(max_forgotten_sequence);
        }
    }

    /// Emits an event if another live DataNode has this node's address. The node is still accepted,
    /// because a new pod may legitimately get the address of a pod that has just stopped.
    pub(crate) fn note_duplicate_address(&mut self, events: &mut Events, node: u32) {
        let address = self.node(node).address;
        let mut alive = self.on_host(Some(address.ip())).iter().copied();
        let other = alive.find(|it| *it != node && self.node(*it).address == address);
        if let Some(other) = other {
            events.push(BlockEvent::DuplicateAddress {
                name: self.node(node).name.clone(),
                other: self.node(other).name.clone(),
                address,
            });
        }
    }

    /// Decides whether a DataNode may register.
    pub(crate) fn check_admission(
        &mut self,
        status: &Status,
        from: &str,
        origin: SocketAddr,
        registration: &Registration,
    ) -> Result<(), Fault> {
        check_registration(status, from, registration)?;
        self.check_included(status, origin, registration)?;
        self.check_conflicts(status, origin, registration)
    }

    /// Rejects a DataNode that is not on the include list.
    fn check_included(
        &mut self,
        status: &Status,
        origin: SocketAddr,
        registration: &Registration,
    ) -> Result<(), Fault> {
        let (name, address) = (&registration.name, registration.address);
        if self.hosts.admits(&HostLists::aliases(name, address)) {
            return Ok(());
        }
        let has_just_moved = self.find(registration.uuid).is_some_and(|node| {
            let known = self.node(node);
            known.address != address && status.now().ms_since(known.last_heartbeat) < MOVED_GRACE_MS
        });
        let class = if has_just_moved {
            // The list may have a host name that still resolves to the old address. Ask the
            // DataNode to retry, because after a rejection it would wait for up to a minute. Check
            // for conflicts first, so that a clone still gets the error that identifies it as a
            // clone.
            self.check_conflicts(status, origin, registration)?;
            FaultClass::Retry
        } else {
            FaultClass::Forbidden
        };
        Err(Fault::new(
            class,
            format!(
                "Datanode denied communication with namenode because the host is not in the include-list: {name} \
                 ({address}); add it there and run dfsadmin -refreshNodes"
            ),
        ))
    }

    /// Rejects a DataNode that has the same identity or name as a live one. When two DataNodes
    /// conflict, the active NameNode accepts the first to register, and the standbys follow its
    /// choice.
    fn check_conflicts(
        &mut self,
        status: &Status,
        origin: SocketAddr,
        registration: &Registration,
    ) -> Result<(), Fault> {
        let conflicts = [
            self.find(registration.uuid),
            self.find_name(&registration.name),
        ];
        let mut conflicts = conflicts.into_iter().flatten();
        conflicts.try_for_each(|node| self.check_conflict(status, node, origin, registration))
    }

    fn check_conflict(
        &mut self,
        status: &Status,
        node: u32,
        origin: SocketAddr,
        registration: &Registration,
    ) -> Result<(), Fault> {
        let (name, address) = (&registration.name, registration.address);
        let known = self.node_mut(node);
        // Two processes on the same host cannot listen on the same address, so this must be a
        // restart, or the same process with a new advertised address.
        let has_restarted = known.name == *name
            && known.origin.ip() == origin.ip()
            && (known.address == address || known.origin == origin);
        let silent_ms = status.now().ms_since(known.last_heartbeat);
        let is_silent = silent_ms >= status.config().stale_interval_ms;
        let is_preferred = registration.registered_epoch > known.registered_epoch;
        if has_restarted || !known.alive || is_silent || is_preferred {
            return Ok(());
        }
        if known.name != *name {
            return Err(Fault::new(
                FaultClass::IdentityMismatch,
                format!(
                    "datanode {name} has the same identity {} as live datanode {}, so its \
                     storage is a copy; stop one of them, or give it new, empty directories",
                    registration.uuid, known.name
                ),
            ));
        }
        // The node has either moved or been cloned. Another heartbeat from the old address would
        // prove that the caller is a clone.
        let ongoing = known
            .challenge
            .filter(|it| status.now().ms_since(it.last) < CHALLENGE_MS);
        let first = ongoing.map_or(status.now(), |it| it.first);
        let last = status.now();
        known.challenge = Some(Challenge { first, last });
        if known.last_heartbeat <= first {
            // Clients are sent to the old address until this registration succeeds. Waiting for the
            // stale interval would therefore let a rolling restart take down several replicas of a
            // block at once. A node with a different UUID must still wait for the full interval,
            // because accepting it discards the old node's replicas.
            let mut wait_ms = status.config().stale_interval_ms;
            if known.uuid == registration.uuid {
                wait_ms = wait_ms.min(MOVED_HEARTBEATS * status.config().heartbeat_interval_ms);
                if known.disconnected || known.restart.is_announced || silent_ms >= wait_ms {
                    return Ok(());
                }
            }
            return Err(Fault::new(
                FaultClass::Retry,
                format!(
                    "datanode {name} was recently seen at {}; it can register from {address} once the old address has been silent for {wait_ms} ms",
                    known.address
                ),
            ));
        }
        Err(Fault::new(
            FaultClass::IdentityMismatch,
            format!(
                "datanode {name} at {address} is a clone of the live datanode at {}; stop one of \
                 them, or give it its own ID, certificate and empty directories",
                known.address
            ),
        ))
    }

    /// Rejects a call if it does not come from the address that the DataNode registered from. The
    /// caller may be a clone that was accepted earlier. If so, it will be detected when it
    /// re-registers.
    pub(crate) fn check_origin(&self, from: &str, origin: SocketAddr) -> Result<(), Fault> {
        let known = self.find_name(from).map(|node| self.node(node));
        match known.filter(|known| known.origin != origin) {
            None => Ok(()),
            Some(known) => Err(Fault::new(
                FaultClass::UnregisteredNode,
                format!(
                    "datanode {from} registered from {} but is calling from {origin}; register again",
                    known.origin
                ),
            )),
        }
    }

    /// Returns the index of the calling DataNode, after checking that it is registered, is alive
    /// and matches the name in its certificate.
    pub(crate) fn caller(&self, from: &str, uuid: DatanodeUuid) -> Result<u32, Fault> {
        let node = self.find(uuid).filter(|node| self.node(*node).alive);
        let Some(node) = node else {
            return Err(Fault::new(
                FaultClass::UnregisteredNode,
                format!("datanode {from} is not registered with this NameNode; register first"),
            ));
        };
        let name = &self.node(node).name;
        if name != from {
            return Err(Fault::new(
                FaultClass::Forbidden,
                format!("{from} is not allowed to act on behalf of datanode {name}"),
            ));
        }
        Ok(node)
    }

    /// Rejects a DataNode that has come back after being declared dead, if its old replicas are
    /// still being removed from the block map. The DataNode retries shortly.
    pub(crate) fn check_departed(
        &self,
        node: u32,
        registration: &Registration,
    ) -> Result<(), Fault> {
        let reports = registration.storages.iter();
        let mut storages = reports.filter_map(|report| self.find_storage(node, report.storage));
        if storages.any(|storage| self.is_departing(storage)) {
            let name = &registration.name;
            return Err(Fault::new(
                FaultClass::Retry,
                format!(
                    "the previous replicas of datanode {name} are still being removed from the block map; register again"
                ),
            ));
        }
        Ok(())
    }
}

/// Rejects a DataNode that has the wrong certificate, does not support the format version, or
/// has data from another cluster.
fn check_registration(
    status: &Status,
    from: &str,
    registration: &Registration,
) -> Result<(), Fault> {
    let name = &registration.name;
    if name != from {
        return Err(Fault::new(
            FaultClass::Forbidden,
            format!("the certificate for {from} does not allow registering as datanode {name}"),
        ));
    }
    let formats = registration.formats;
    if !formats.contains(status.upgrades().format) {
        if status.upgrades().format < FormatVersion::OLDEST {
            let reason = "this NameNode is still replaying edits from before an upgrade";
            return Err(Fault::new(FaultClass::Retry, reason));
        }
        return Err(Fault::new(
            FaultClass::IncorrectVersion,
            format!(
                "the namespace is stored in format version {}, but datanode {name} supports {formats}: upgrade its software",
                status.upgrades().format
            ),
        ));
    }
    check_identity(status, registration)?;
    if registration.storages.len() > NODE_STORAGES_MAX {
        return Err(too_many_storages(name));
    }
    Ok(())
}

/// Rejects a DataNode that has data from another cluster.
fn check_identity(status: &Status, registration: &Registration) -> Result<(), Fault> {
    let (name, ours, theirs) = (&registration.name, status.info(), &registration.info);
    if ours.is_other_import(theirs) {
        return Err(Fault::new(
            FaultClass::IdentityMismatch,
            format!(
                "namespace id mismatch: this import from HDFS has namespace id {}, but datanode \
                 {name} has {}; stop it, and run `hadal import datanode` on its host",
                ours.namespace_id, theirs.namespace_id
            ),
        ));
    }
    let ids = [
        (
            "namespace id",
            ours.namespace_id.to_string(),
            theirs.namespace_id.to_string(),
        ),
        (
            "cluster id",
            ours.cluster_id.to_string(),
            theirs.cluster_id.to_string(),
        ),
        (
            "block pool id",
            ours.block_pool_id.to_string(),
            theirs.block_pool_id.to_string(),
        ),
    ];
    match ids.into_iter().find(|(_, ours, theirs)| ours != theirs) {
        None => Ok(()),
        Some((field, ours, theirs)) => Err(Fault::new(
            FaultClass::IdentityMismatch,
            format!(
                "{field} mismatch: this NameNode serves {field} {ours} but datanode {name} was \
                 connected to {field} {theirs}; give the datanode separate storage, or point \
                 it at its original NameNodes"
            ),
        )),
    }
}
