//! DataNode registration, and the checks that can reject it.

use crate::datanodes::{NODE_STORAGES_MAX, too_many_storages};
use crate::decommission::AdminState;
use crate::departures::DepartureKind;
use crate::registry::Challenge;
use crate::{BlockEvent, BlockManager};
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::net::SocketAddr;
use hadal_proto::datanode::{Registration, Response, StorageReport};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Planted, TxId};

/// How long a conflicting registration attempt is remembered. A rejected DataNode retries within a
/// minute, so after two minutes it has presumably been shut down.
const CHALLENGE_MS: u64 = 120_000;

/// How many heartbeats a DataNode must miss before it may register from a new address.
const MOVED_HEARTBEATS: u64 = 3;

/// The grace period for a DataNode whose new address is not on the include list, measured from its
/// last heartbeat. During this period, the node is asked to retry instead of being rejected. The
/// period is long enough for the node to restart and for a DNS record to expire.
const MOVED_GRACE_MS: u64 = 120_000;

impl BlockManager {
    /// Records that DataNode `name`, which was connected from `origin`, has disconnected. The
    /// DataNode can then register from a new address without waiting.
    pub fn handle_disconnected(&mut self, name: &str, origin: SocketAddr) {
        if let Some(node) = self.nodes.find_name(name) {
            let node = self.nodes.node_mut(node);
            node.disconnected |= node.origin == origin;
        }
    }

    /// Registers or re-registers a DataNode, which then reports all of its storages.
    pub(crate) fn register(
        &mut self,
        from: &str,
        origin: SocketAddr,
        registration: &Registration,
        committed: TxId,
    ) -> Result<Response, Fault> {
        self.check_registration(from, registration)?;
        self.check_included(origin, registration)?;
        self.check_conflicts(origin, registration)?;
        self.newer.note(&registration.newest);
        let is_new = |report: &StorageReport| {
            let known = self.nodes.storage_of(registration.uuid, report.storage);
            known.is_none()
        };
        if registration.storages.iter().any(is_new) {
            self.newer.note_at_registration(&registration.newest);
        }
        self.replace_previous(registration);
        let known = self.nodes.find(registration.uuid);
        if let Some(node) = known {
            self.check_departed(node, registration)?;
        }
        let again = known.is_some();
        let was_alive = known.is_some_and(|node| self.nodes.node(node).alive);
        let has_moved =
            known.is_some_and(|node| self.nodes.node(node).address != registration.address);
        let old_rack = known
            .filter(|_| was_alive)
            .map(|node| self.nodes.node(node).rack);
        let node = self.nodes.enter(self.now, origin, registration);
        if old_rack != Some(self.nodes.node(node).rack) && self.nodes.racks.len() > 1 {
            // Groups that crowd a rack are not queued while they have nowhere better to go.
            self.review_all_groups();
        }
        let (epoch, max_forgotten_sequence) = (self.epoch, self.nodes.max_forgotten_sequence);
        let entry = self.nodes.node_mut(node);
        entry.incremental = 0;
        entry.recent_changes.stop();
        entry.recent_changes.start(0);
        entry.must_reregister = false;
        entry.report_requested = false;
        entry.deletions.resend_all();
        if !was_alive && entry.admin_state == AdminState::Decommissioned {
            // The returning node's replicas have not been checked, so decommission it again.
            entry.admin_state = AdminState::TO_DECOMMISSION;
        }
        if !again {
            entry.outbox.restart(epoch);
            entry.outbox.number_above(max_forgotten_sequence);
        }
        let storages = entry.storages.clone();
        self.forget_queued(node);
        if self.nodes.node(node).sending > 0 {
            // A node that has restarted has forgotten its transfers. Abandon them, or they would
            // count against its transfer limit until they timed out.
            self.abandon_transfers(node);
        }
        self.with_first_step(|this| {
            for storage in storages {
                this.admission.release(storage);
                let entry = this.nodes.storage_mut(storage);
                entry.session = None;
                entry.digest = None;
                entry.last_report = None;
                entry.reported = false;
                // A node that has moved may be a clone that lacks some of the original's replicas.
                entry.content_stale |= has_moved;
                let listed = registration
                    .storages
                    .iter()
                    .any(|report| report.storage == entry.uuid);
                if !listed && !entry.lost {
                    this.remove_storage(storage);
                }
            }
            this.note_storages(node, &registration.storages)
        })?;
        if Planted::TrustRememberedLocations.is_on() {
            for storage in self.nodes.node(node).storages.clone() {
                self.confirm_leaves(storage, 0, hadal_types::DIGEST_LEAVES - 1);
            }
        }
        self.with_first_step(|this| this.apply_exclusion(node));
        self.event(BlockEvent::Registered {
            datanode: registration.uuid,
            name: registration.name.clone(),
            again,
        });
        self.note_duplicate_address(node);
        self.check_safe_mode();
        Ok(Response::Registered {
            info: self.info.clone(),
            keys: Vec::new(),
            format: self.upgrades.format_at(committed),
        })
    }

    /// Emits an event if another live DataNode has this node's address. The node is still accepted,
    /// because a new pod may legitimately get the address of a pod that has just stopped.
    fn note_duplicate_address(&mut self, node: u32) {
        let address = self.nodes.node(node).address;
        let mut alive = self.nodes.alive.iter().copied();
        let other = alive.find(|it| *it != node && self.nodes.node(*it).address == address);
        if let Some(other) = other {
            self.event(BlockEvent::DuplicateAddress {
                name: self.nodes.node(node).name.clone(),
                other: self.nodes.node(other).name.clone(),
                address,
            });
        }
    }

    /// Removes the replicas of any previous DataNode that had the same name or storage as this one.
    fn replace_previous(&mut self, registration: &Registration) {
        if let Some(other) = self.nodes.find_name(&registration.name)
            && self.nodes.node(other).uuid != registration.uuid
        {
            // This is the same machine with wiped storage, so the old identity's replicas are gone.
            self.with_first_step(|this| this.begin_departure(other, DepartureKind::Replaced));
            self.nodes.forget(other);
        }
        if let Some(copy) = self.nodes.find(registration.uuid)
            && self.nodes.node(copy).name != registration.name
            && self.nodes.node(copy).has_replicas
        {
            // A different machine is registering with a copy of this storage. The replicas reported
            // so far are on the old machine.
            self.with_first_step(|this| this.begin_departure(copy, DepartureKind::Replaced));
        }
    }

    /// Rejects a DataNode that is not on the include list.
    fn check_included(
        &mut self,
        origin: SocketAddr,
        registration: &Registration,
    ) -> Result<(), Fault> {
        let (name, address) = (&registration.name, registration.address);
        if self.hosts.admits(name, address) {
            return Ok(());
        }
        let has_just_moved = self.nodes.find(registration.uuid).is_some_and(|node| {
            let known = self.nodes.node(node);
            known.address != address && self.now.ms_since(known.last_heartbeat) < MOVED_GRACE_MS
        });
        let class = if has_just_moved {
            // The list may have a host name that still resolves to the old address. Ask the
            // DataNode to retry, because after a rejection it would wait for up to a minute. Check
            // for conflicts first, so that a clone still gets the error that identifies it as a
            // clone.
            self.check_conflicts(origin, registration)?;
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

    /// Rejects a DataNode that has the wrong certificate, does not support the format version, or
    /// has data from another cluster.
    fn check_registration(&self, from: &str, registration: &Registration) -> Result<(), Fault> {
        let name = &registration.name;
        if name != from {
            return Err(Fault::new(
                FaultClass::Forbidden,
                format!("the certificate for {from} does not allow registering as datanode {name}"),
            ));
        }
        let formats = registration.formats;
        if !formats.contains(self.upgrades.format) {
            return Err(Fault::new(
                FaultClass::IncorrectVersion,
                format!(
                    "the namespace is stored in format version {}, but datanode {name} supports {formats}: upgrade its software",
                    self.upgrades.format
                ),
            ));
        }
        self.check_identity(registration)?;
        if registration.storages.len() > NODE_STORAGES_MAX {
            return Err(too_many_storages(name));
        }
        Ok(())
    }

    /// Rejects a DataNode that has data from another cluster.
    fn check_identity(&self, registration: &Registration) -> Result<(), Fault> {
        let (name, ours, theirs) = (&registration.name, &self.info, &registration.info);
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

    /// Rejects a DataNode that has the same identity or name as a live one. When two DataNodes
    /// conflict, the active NameNode accepts the first to register, and the standbys follow its
    /// choice.
    fn check_conflicts(
        &mut self,
        origin: SocketAddr,
        registration: &Registration,
    ) -> Result<(), Fault> {
        let conflicts = [
            self.nodes.find(registration.uuid),
            self.nodes.find_name(&registration.name),
        ];
        let mut conflicts = conflicts.into_iter().flatten();
        conflicts.try_for_each(|node| self.check_conflict(node, origin, registration))
    }

    fn check_conflict(
        &mut self,
        node: u32,
        origin: SocketAddr,
        registration: &Registration,
    ) -> Result<(), Fault> {
        let (name, address) = (&registration.name, registration.address);
        let known = self.nodes.node_mut(node);
        // Two processes on the same host cannot listen on the same address, so this must be a
        // restart, or the same process with a new advertised address.
        let has_restarted = known.name == *name
            && known.origin.ip() == origin.ip()
            && (known.address == address || known.origin == origin);
        let silent_ms = self.now.ms_since(known.last_heartbeat);
        let is_silent = silent_ms >= self.config.stale_interval_ms;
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
            .filter(|it| self.now.ms_since(it.last) < CHALLENGE_MS);
        let first = ongoing.map_or(self.now, |it| it.first);
        let last = self.now;
        known.challenge = Some(Challenge { first, last });
        if known.last_heartbeat <= first {
            // Clients are sent to the old address until this registration succeeds. Waiting for the
            // stale interval would therefore let a rolling restart take down several replicas of a
            // block at once. A node with a different UUID must still wait for the full interval,
            // because accepting it discards the old node's replicas.
            let mut wait_ms = self.config.stale_interval_ms;
            if known.uuid == registration.uuid {
                wait_ms = wait_ms.min(MOVED_HEARTBEATS * self.config.heartbeat_interval_ms);
                if known.disconnected || silent_ms >= wait_ms {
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
        let known = self.nodes.find_name(from).map(|node| self.nodes.node(node));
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

    /// Rejects a DataNode that has come back after being declared dead, if its old replicas are
    /// still being removed from the block map. The DataNode retries shortly.
    fn check_departed(&self, node: u32, registration: &Registration) -> Result<(), Fault> {
        let reports = registration.storages.iter();
        let mut storages =
            reports.filter_map(|report| self.nodes.find_storage(node, report.storage));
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
