//! The NameNode's view of a DataNode's lifecycle: heartbeats, storages, staleness and death. The
//! first step, registration, is in `registration.rs`.

use crate::decommission::AdminState;
use crate::departures::DepartureKind;
use crate::entry::STORAGES_MAX;
use crate::storage_types::Incoming;
use crate::upgrade::deletions;
use crate::{BlockEvent, BlockManager};
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::net::SocketAddr;
use hadal_proto::client::BadReplica;
use hadal_proto::datanode::{Action, Command, Heartbeat, Request, Response, StorageReport};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, DatanodeUuid, Planted, Tick, TxId, mix, partition_of};

/// Maximum number of storages per DataNode.
pub(crate) const NODE_STORAGES_MAX: usize = 1_024;
/// Maximum number of suspect replicas that a DataNode is told to verify at a time.
const SUSPECTS_MAX: usize = 1_024;

impl BlockManager {
    /// Handles a DatanodeProtocol call. Calls that create edits are handled by the namesystem, so
    /// they return `Unsupported` here. `from` is the name in the caller's certificate, and `origin`
    /// is the caller's address. A command is sent only if the edit that caused it is at or below
    /// `committed`.
    ///
    /// The possible faults are `UnregisteredNode` (register first), `IdentityMismatch`, `Forbidden`
    /// (the caller used another DataNode's name), `Busy` with a delay in milliseconds (no report
    /// slot), `Retry` (redo the report), `BadRequest` and `Standby` (only the active NameNode
    /// accepts corrupt replica reports).
    pub fn handle_request(
        &mut self,
        now: Tick,
        from: &str,
        origin: SocketAddr,
        request: Request,
        committed: TxId,
    ) -> Result<Response, Fault> {
        self.advance(now);
        if !matches!(request, Request::VersionRequest | Request::Register { .. }) {
            self.check_origin(from, origin)?;
        }
        match request {
            Request::VersionRequest => Ok(Response::Version {
                info: self.info.clone(),
                software: env!("CARGO_PKG_VERSION").to_string(),
                claim: self.claim(committed),
                rolled_back: self.upgrades.rolled_back.clone(),
            }),
            Request::Register { registration } => {
                let outcome = self.register(from, origin, &registration, committed);
                let fault = outcome.as_ref().err();
                let refusal = fault.filter(|fault| fault.class != FaultClass::Retry);
                if let Some(event) = self.refusals.note(self.now, from, &registration, refusal) {
                    self.event(event);
                }
                outcome
            }
            Request::Heartbeat { heartbeat } => self.heartbeat(from, &heartbeat, committed),
            Request::BlockReport { report } => self.block_report(from, report, committed),
            Request::DigestReport { report } => self.digest_report(from, &report, committed),
            Request::IncrementalReport { report } => {
                self.incremental_report(from, &report, committed)
            }
            Request::ReportBadBlocks { .. }
            | Request::ReportFingerprints { .. }
            | Request::LocateGroup { .. }
                if !self.is_active() =>
            {
                let (name, role) = (request.name(), self.role);
                Err(Fault::new(
                    FaultClass::Standby,
                    format!("{name} must be sent to the active NameNode, but this one is {role}"),
                ))
            }
            Request::LocateGroup { member } => Ok(self.group_for_decoding(member)),
            Request::ReportFingerprints { uuid, replicas } => {
                self.caller(from, uuid)?;
                for replica in &replicas {
                    self.fingerprint_reported(uuid, replica);
                }
                Ok(Response::Done)
            }
            Request::GroupProcessed {
                uuid,
                group,
                attempt,
                outcome,
                corrupt,
            } => {
                self.group_processed(self.caller(from, uuid)?, group, attempt, outcome, corrupt);
                Ok(Response::Done)
            }
            Request::ReportBadBlocks { blocks } => {
                let caller = self.nodes.find_name(from);
                let caller = caller.map(|node| self.nodes.node(node).uuid);
                let is_on_caller = |bad: &BadReplica| Some(bad.datanode) == caller;
                let (confirmed, suspected): (Vec<_>, Vec<_>) =
                    blocks.into_iter().partition(is_on_caller);
                self.report_bad_blocks(now, &confirmed);
                self.suspect_blocks(now, &suspected);
                Ok(Response::Done)
            }
            Request::ErrorReport { .. } => Ok(Response::Done),
            Request::TransferFailed {
                uuid,
                block,
                target,
            } => {
                let source = self.caller(from, uuid)?;
                // If the target is no longer known, record the source as the failed target instead.
                // An unknown target cannot be chosen again anyway, and blaming the source is
                // harmless, because a node that already has the block is never chosen as a target.
                let blamed = self.nodes.find(target).unwrap_or(source);
                let target = (target != DatanodeUuid::default()).then_some(blamed);
                self.with(block.id, |partition, view, out| {
                    partition.copy_failed(mix(block.id), source, target, view, out);
                });
                Ok(Response::Done)
            }
            Request::CommitBlockSynchronization { .. }
            | Request::CheckWritable { .. }
            | Request::BeginAppend { .. }
            | Request::ConfirmAppend { .. } => Err(Fault::new(
                FaultClass::Unsupported,
                format!("{} is handled by the namesystem", request.name()),
            )),
        }
    }

    /// Handles corruption reports that come from a client, or from a DataNode other than the one
    /// that holds the replica. These reports may be mistaken, or forged to get good replicas
    /// deleted. The DataNode that holds the replica is therefore asked to verify it and to report
    /// any corruption itself. Unknown blocks, DataNodes and replicas are ignored.
    pub fn suspect_blocks(&mut self, now: Tick, blocks: &[BadReplica]) {
        self.advance(now);
        for bad in blocks {
            let key = mix(bad.block.id);
            let partition = &self.partitions[partition_of(bad.block.id)];
            let Some(node) = self.nodes.find(bad.datanode) else {
                continue;
            };
            let mut replicas = partition.table.replicas(key).into_iter();
            let has_replica = partition
                .table
                .get(key)
                .is_some_and(|entry| entry.stamp() == bad.block.generation_stamp.0)
                && replicas.any(|storage| self.nodes.node_of(storage) == node);
            if has_replica {
                self.request_scan(node, bad.block);
            }
        }
    }

    /// Tells a DataNode to verify its replica of a block, unless too many scans are pending.
    pub(crate) fn request_scan(&mut self, node: u32, block: Block) {
        let suspects = &mut self.nodes.node_mut(node).suspects;
        if suspects.len() < SUSPECTS_MAX {
            suspects.insert(mix(block.id), block);
        }
    }

    /// Marks replicas as corrupt, based on reports from the DataNodes that hold them. These
    /// replicas are no longer returned to readers, and they are deleted once there are enough good
    /// replicas. Unknown blocks, DataNodes and replicas are ignored.
    pub fn report_bad_blocks(&mut self, now: Tick, blocks: &[BadReplica]) {
        self.advance(now);
        for bad in blocks {
            let Some(node) = self.nodes.find(bad.datanode) else {
                continue;
            };
            let storages: Vec<u32> = match self.nodes.find_storage(node, bad.storage) {
                Some(storage) => alloc::vec![storage],
                None => self.nodes.node(node).storages.clone(),
            };
            let is_new = self.with(bad.block.id, |partition, view, out| {
                let mut is_new = false;
                for storage in storages {
                    is_new |= partition.report_bad(storage, bad.block, view, out);
                }
                is_new
            });
            if is_new {
                let (name, block) = (self.nodes.node(node).name.clone(), bad.block);
                self.event(BlockEvent::Corrupt { name, block });
            }
        }
        self.check_safe_mode();
    }

    pub(crate) fn note_storages(
        &mut self,
        node: u32,
        reports: &[StorageReport],
    ) -> Result<(), Fault> {
        let mut reports = reports.iter();
        reports.try_for_each(|report| self.note_storage(node, report))
    }

    /// Updates a storage's statistics from a heartbeat or registration. If the storage has failed,
    /// its replicas are removed.
    fn note_storage(&mut self, node: u32, report: &StorageReport) -> Result<(), Fault> {
        if self.nodes.find_storage(node, report.storage).is_none() {
            let name = &self.nodes.node(node).name;
            if self.nodes.node(node).storages.len() >= NODE_STORAGES_MAX {
                return Err(too_many_storages(name));
            }
            if !self.nodes.has_room() {
                return Err(storage_limit_reached(name));
            }
        }
        let storage = self.nodes.find_or_add_storage(node, report);
        if self.nodes.type_of(storage) != report.storage_type {
            // The operator changed the type, so the replicas may now violate their policies.
            self.populate();
        }
        self.nodes.refresh_storage(storage, report);
        match (report.failed, self.nodes.storage(storage).lost) {
            (true, false) => self.remove_storage(storage),
            (false, true) if !self.is_departing(storage) => {
                let entry = self.nodes.storage_mut(storage);
                entry.lost = false;
                entry.reported = false;
                entry.content_stale = true;
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the index of a storage named in an incremental or full report, adding the storage if
    /// it is new.
    pub(crate) fn storage_for(
        &mut self,
        node: u32,
        storage: hadal_types::StorageUuid,
    ) -> Result<u32, Fault> {
        if let Some(known) = self.nodes.find_storage(node, storage) {
            return Ok(known);
        }
        let report = StorageReport {
            storage,
            ..StorageReport::default()
        };
        self.note_storage(node, &report)?;
        Ok(self.nodes.find_or_add_storage(node, &report))
    }

    /// Marks a storage as lost. Its replicas stay in the map until they are removed separately.
    pub(crate) fn mark_storage_lost(&mut self, storage: u32) {
        self.admission.release(storage);
        let entry = self.nodes.storage_mut(storage);
        entry.lost = true;
        entry.session = None;
        entry.digest = None;
        entry.last_report = None;
        entry.reported = false;
        entry.has_unknown = false;
        entry.content_stale = true;
    }

    /// Marks a DataNode in maintenance as dead. Its replicas stay in the map because the node is
    /// expected to return with them.
    fn mark_dead_in_maintenance(&mut self, node: u32) {
        for storage in self.mark_dead(node) {
            self.admission.release(storage);
            let entry = self.nodes.storage_mut(storage);
            entry.session = None;
            entry.last_report = None;
            entry.reported = false;
            entry.content_stale = true;
        }
        self.abandon_transfers(node);
    }

    /// Removes a DataNode from the live list and returns its storages.
    pub(crate) fn mark_dead(&mut self, node: u32) -> Vec<u32> {
        self.abandon_jobs(|job, _| job.involves(node));
        let entry = self.nodes.node_mut(node);
        entry.alive = false;
        entry.stale = false;
        entry.sending = 0;
        entry.receiving = 0;
        entry.incoming = Incoming::default();
        entry.suspects.clear();
        entry.deletions.clear();
        entry.recent_changes.stop();
        let storages = entry.storages.clone();
        let had_multiple_racks = self.nodes.has_multiple_racks;
        self.nodes.index();
        if had_multiple_racks && !self.nodes.has_multiple_racks {
            // No group counts as badly distributed anymore.
            self.review_all_groups();
        }
        storages
    }

    /// Returns the index of the calling DataNode, after checking that it is registered, is alive
    /// and matches the name in its certificate.
    pub(crate) fn caller(&self, from: &str, uuid: DatanodeUuid) -> Result<u32, Fault> {
        let node = self
            .nodes
            .find(uuid)
            .filter(|node| self.nodes.node(*node).alive);
        let Some(node) = node else {
            return Err(Fault::new(
                FaultClass::UnregisteredNode,
                format!("datanode {from} is not registered with this NameNode; register first"),
            ));
        };
        let name = &self.nodes.node(node).name;
        if name != from {
            return Err(Fault::new(
                FaultClass::Forbidden,
                format!("{from} is not allowed to act on behalf of datanode {name}"),
            ));
        }
        Ok(node)
    }

    pub(crate) fn register_command(&self) -> Command {
        Command {
            epoch: self.epoch,
            sequence: 0,
            action: Action::Register,
        }
    }

    fn heartbeat(
        &mut self,
        from: &str,
        heartbeat: &Heartbeat,
        committed: TxId,
    ) -> Result<Response, Fault> {
        let claim = self.claim(committed);
        let node = match self.caller(from, heartbeat.uuid) {
            Ok(node)
                if !self.nodes.node(node).must_reregister
                    && !self.upgrades.must_restore_replicas(heartbeat) =>
            {
                node
            }
            Err(fault) if fault.class == FaultClass::Forbidden => return Err(fault),
            // The DataNode never registered here, was declared dead, had its reports dropped, or
            // must restore replicas from its trash after a rollback.
            _ => {
                return Ok(Response::Heartbeat {
                    claim,
                    commands: alloc::vec![self.register_command()],
                    report_slot: None,
                    keys: Vec::new(),
                    format: self.upgrades.format_at(committed),
                    peers: Vec::new(),
                });
            }
        };
        let now = self.now;
        let round_trips = self.links_of(&heartbeat.round_trips);
        let entry = self.nodes.node_mut(node);
        entry.round_trips = round_trips;
        entry.last_heartbeat = now;
        entry.disconnected = false;
        entry.stale = false;
        entry.streams = heartbeat.streams;
        entry.is_transferring = heartbeat.transfers > 0;
        entry.incoming.note_heartbeat();
        entry.failed_volumes = heartbeat.failed_volumes;
        entry.adopted = heartbeat.adopted;
        entry.acknowledged = heartbeat.acknowledged;
        entry.registered_epoch = heartbeat.registered_epoch;
        entry
            .outbox
            .acknowledge(heartbeat.acknowledged, heartbeat.executed);
        self.newer.note(&heartbeat.newest);
        let storages = self.note_impairments(node, heartbeat);
        self.with_first_step(|this| this.note_storages(node, &storages))?;
        let trash_command = self.trash_command(node, heartbeat, committed);
        let commands = self.commands(node, committed, trash_command);
        let report_slot = self.offer_slot(node, heartbeat);
        self.check_safe_mode();
        Ok(Response::Heartbeat {
            claim,
            commands,
            report_slot,
            keys: Vec::new(),
            format: self.upgrades.format_at(committed),
            peers: self.peers_for(node),
        })
    }

    /// Returns the commands for a DataNode. There are none unless this NameNode is active and out
    /// of safe mode.
    fn commands(
        &mut self,
        node: u32,
        committed: TxId,
        trash_command: Option<Action>,
    ) -> Vec<Command> {
        if !self.is_populated() {
            // The trash may hold the very replicas that startup safe mode is waiting for.
            let is_starting =
                self.is_active() && self.safe_mode.ends_automatically() && !self.is_read_only();
            let outbox = &mut self.nodes.node_mut(node).outbox;
            return match trash_command {
                Some(action @ Action::RestoreTrash { .. }) if is_starting => {
                    if outbox.has_room() {
                        outbox.send(action);
                    }
                    outbox.take(committed)
                }
                _ => Vec::new(),
            };
        }
        let (now, epoch, cause) = (self.now, self.epoch, self.txid);
        let committed = if Planted::CommandBeforeCommit.is_on() {
            cause
        } else {
            committed
        };
        let wants_report = self.nodes.node(node).storages.iter().any(|storage| {
            let storage = self.nodes.storage(*storage);
            storage.reported && !storage.lost && (storage.content_stale || storage.has_unknown)
        });
        let upgrade = self.upgrades.upgrade_at(committed);
        let must_finalize_import = self.must_finalize_import(node, committed);
        let (config, partitions) = (&self.config, &self.partitions);
        let entry = &mut self.nodes.nodes[node as usize];
        // Request the report only after the DataNode has acknowledged this epoch. An earlier report
        // would not clear `content_stale`, because the DataNode could still execute deletions from
        // the previous active.
        if wants_report && !entry.report_requested && entry.acknowledged == epoch {
            entry.report_requested = true;
            entry.outbox.push(cause, Action::ReportNow);
        }
        if entry.outbox.has_room() {
            let blocks = entry.deletions.take(
                now,
                committed,
                config.deletion_timeout_ms,
                config.invalidate_limit,
            );
            // A replica is spare if its block still exists and other replicas with the same
            // generation stamp remain.
            let is_spare = |block: &Block| {
                let entry = partitions[partition_of(block.id)].table.get(mix(block.id));
                entry.is_some_and(|entry| entry.stamp() == block.generation_stamp.0)
            };
            for action in deletions(upgrade, blocks, is_spare) {
                entry.outbox.send(action);
            }
        }
        if let Some(action) = trash_command.filter(|_| entry.outbox.has_room()) {
            entry.outbox.send(action);
        }
        if must_finalize_import && entry.outbox.has_room() {
            entry.outbox.send(Action::FinalizeImport);
        }
        if entry.outbox.has_room() && !entry.suspects.is_empty() {
            let suspects = core::mem::take(&mut entry.suspects);
            let blocks = suspects.into_values().collect();
            entry.outbox.send(Action::Verify { blocks });
        }
        entry.outbox.take(committed)
    }

    fn offer_slot(&mut self, node: u32, heartbeat: &Heartbeat) -> Option<hadal_types::StorageUuid> {
        for wanted in heartbeat.wants_report.iter().take(NODE_STORAGES_MAX) {
            let Some(storage) = self.nodes.find_storage(node, *wanted) else {
                continue;
            };
            // The DataNode keeps requesting a report slot, so the storage will be reported as soon
            // as it is usable again.
            if self.nodes.storage(storage).lost {
                continue;
            }
            let (slots, length) = (self.config.report_slots, self.config.report_slot_ms);
            // A DataNode that requests a slot is not sending a report, so any report it had started
            // was aborted.
            let entry = self.nodes.storage_mut(storage);
            entry.session = None;
            entry.digest = None;
            if self.admission.grant(self.now, storage, slots, length) {
                let entry = self.nodes.node_mut(node);
                entry.recent_changes.start(entry.incremental);
                return Some(*wanted);
            }
        }
        None
    }

    /// Marks DataNodes that have stopped sending heartbeats as stale, and later as dead.
    pub(crate) fn check_heartbeats(&mut self) {
        for node in self.nodes.alive.clone() {
            let silent_ms = self.now.ms_since(self.nodes.node(node).last_heartbeat);
            if silent_ms >= self.config.dead_interval_ms {
                if !matches!(
                    self.nodes.node(node).admin_state,
                    AdminState::InMaintenance { .. }
                ) {
                    self.begin_departure(node, DepartureKind::Datanode);
                    continue;
                }
                // The node is in maintenance, so it is expected to return with its replicas.
                self.mark_dead_in_maintenance(node);
                let entry = self.nodes.node(node);
                let event = BlockEvent::Dead {
                    datanode: entry.uuid,
                    name: entry.name.clone(),
                    replicas: 0,
                };
                self.event(event);
            } else {
                self.nodes.node_mut(node).stale = silent_ms >= self.config.stale_interval_ms;
            }
        }
    }
}

pub(crate) fn too_many_storages(name: &str) -> Fault {
    Fault::new(
        FaultClass::BadRequest,
        format!("datanode {name} has more than {NODE_STORAGES_MAX} storages"),
    )
}

fn storage_limit_reached(name: &str) -> Fault {
    Fault::new(
        FaultClass::BadRequest,
        format!(
            "cannot add a storage for datanode {name}: this namenode has reached its limit of \
             {STORAGES_MAX} storages since startup; restart it to clear the storages that no \
             longer exist"
        ),
    )
}
