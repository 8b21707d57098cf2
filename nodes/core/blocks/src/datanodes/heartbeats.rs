//! What heartbeats say about a DataNode, and the commands that the responses carry.

use super::commands::{Deletion, Deletions};
use super::slow_nodes::links_of;
use super::storages::Incoming;
use super::{Contact, Flag, Registry};
use crate::schedule::Garbage;
use crate::status::{Status, deletions};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::ops::{Deref, DerefMut};
use hadal_proto::datanode::{Action, Command, Heartbeat};
use hadal_proto::usage::Traffic;
use hadal_types::{Block, Epoch, Planted, Tick, TxId, mix};

/// Maximum number of suspect replicas that a DataNode is told to verify at a time.
const SUSPECTS_MAX: usize = 1_024;

/// About how many early heartbeats all DataNodes together may send per millisecond.
const EARLY_HEARTBEATS_PER_MS: usize = 2;
/// Maximum number of committed deletions that one heartbeat drops from the index.
const UNINDEXED_MAX: usize = 4_096;

/// Summarizes the pending deletions of all DataNodes.
#[derive(Debug, Default)]
pub(super) struct DeletionIndex {
    replicas: u64,
    internal_blocks: u64,
    /// The key and the node of each deletion whose edit was not committed at the last heartbeat.
    uncommitted: BTreeSet<(u64, u32)>,
    by_cause: VecDeque<(TxId, (u64, u32))>,
}

/// Lends out a DataNode's deletions, and adds them to the totals again when it is dropped.
pub(crate) struct DeletionsMut<'a>(&'a mut Deletions, &'a mut DeletionIndex);

impl Deref for DeletionsMut<'_> {
    type Target = Deletions;

    fn deref(&self) -> &Deletions {
        self.0
    }
}

impl DerefMut for DeletionsMut<'_> {
    fn deref_mut(&mut self) -> &mut Deletions {
        self.0
    }
}

impl Drop for DeletionsMut<'_> {
    fn drop(&mut self) {
        self.1.replicas += self.0.len() as u64;
        self.1.internal_blocks += self.0.internal_blocks();
    }
}

impl Registry {
    /// Returns the shortest gap between a DataNode's early heartbeats, in milliseconds.
    pub(crate) fn early_gap_ms(&self) -> u64 {
        // Nodes that have run out of transfers keep asking for a while, so count some of them too.
        let askers = self.with_flag(Flag::Sending).len() + self.alive.len() / 10;
        (askers / EARLY_HEARTBEATS_PER_MS) as u64
    }

    /// Records a heartbeat. Call [`Self::reindex`] once its storages have been refreshed too.
    pub(crate) fn note_heartbeat(&mut self, now: Tick, node: u32, heartbeat: &Heartbeat) {
        self.note_contact(now, node, heartbeat);
        let round_trips = links_of(self, &heartbeat.round_trips);
        let entry = self.node_mut(node);
        entry.round_trips = round_trips;
        entry.restart.note_heartbeat(now, heartbeat.is_restarting);
        entry.streams = heartbeat.streams;
        entry.is_transferring = heartbeat.transfers > 0;
        entry.incoming.note_heartbeat();
        entry.failed_volumes = heartbeat.failed_volumes;
        entry.lacks_former_volume = heartbeat.lacks_former_volume;
        entry.adopted = heartbeat.adopted;
        entry.acknowledged = heartbeat.acknowledged;
        entry.registered_epoch = heartbeat.registered_epoch;
        entry
            .outbox
            .acknowledge(heartbeat.acknowledged, heartbeat.executed);
        // The first heartbeat only sets the baseline, because its counters may cover months.
        if let Some(last) = entry.traffic.replace(heartbeat.traffic) {
            let (Traffic { read, written }, new) = (&mut self.traffic, heartbeat.traffic);
            *read = read.wrapping_add(new.read.saturating_sub(last.read));
            *written = written.wrapping_add(new.written.saturating_sub(last.written));
        }
    }

    pub(crate) fn traffic(&self) -> Traffic {
        self.traffic
    }

    /// Makes the next round abandon the transfers to and from a DataNode.
    pub(crate) fn interrupt_transfers(&mut self, now: Tick, node: u32) {
        self.node_mut(node).interrupted_at = Some(now);
    }

    pub(crate) fn set_dead(&mut self, node: u32, garbage: &mut Garbage) {
        let entry = self.node_mut(node);
        entry.alive = false;
        entry.contact = Contact::Current;
        entry.sending = 0;
        entry.receiving = 0;
        entry.incoming = Incoming::default();
        entry.suspects.clear();
        self.deletions_mut(node).clear(garbage);
        self.reindex(node);
    }

    /// Records that the replicas that a DataNode had when it died are no longer in the map.
    pub(crate) fn note_replicas_removed(&mut self, node: u32) {
        let entry = self.node_mut(node);
        // The node may already have returned with different storages.
        entry.has_replicas = entry.alive;
        self.reindex(node);
    }

    pub(crate) fn require_registration(&mut self, node: u32) {
        self.node_mut(node).must_reregister = true;
    }

    /// Drops all commands on a role change, and marks every storage as content stale.
    pub(crate) fn restart_commands(&mut self, epoch: Epoch, garbage: &mut Garbage) {
        for node in &mut self.nodes {
            node.outbox.restart(epoch);
            node.suspects.clear();
            node.deletions.clear(garbage);
            node.report_requested = false;
        }
        garbage.add(core::mem::take(&mut self.deletions).uncommitted);
        self.mark_all_content_stale();
    }

    /// Lets each DataNode be asked for one more report, if any of its storages needs it.
    pub(crate) fn allow_report_requests(&mut self) {
        for node in &mut self.nodes {
            node.report_requested = false;
        }
    }

    /// Queues a command, which is sent once the edit `cause` is committed.
    pub(crate) fn command(&mut self, node: u32, cause: TxId, action: Action) {
        self.node_mut(node).outbox.push(cause, action);
    }

    pub(crate) fn deletions_mut(&mut self, node: u32) -> DeletionsMut<'_> {
        let deletions = &mut self.nodes[node as usize].deletions;
        self.deletions.replicas -= deletions.len() as u64;
        self.deletions.internal_blocks -= deletions.internal_blocks();
        DeletionsMut(deletions, &mut self.deletions)
    }

    pub(crate) fn pending_deletions(&self) -> u64 {
        self.deletions.replicas
    }

    /// Returns how many of the pending deletions are for internal blocks of groups.
    pub(crate) fn pending_internal_deletions(&self) -> u64 {
        self.deletions.internal_blocks
    }

    /// Returns the deletions of a block's replicas, unless they are known to be committed.
    pub(crate) fn uncommitted_deletions(&self, key: u64) -> impl Iterator<Item = &Deletion> {
        let listed = self.deletions.uncommitted.range((key, 0)..=(key, u32::MAX));
        listed.filter_map(|(key, node)| self.node(*node).deletions.get(*key))
    }

    fn unindex_deletions(&mut self, committed: TxId) {
        let index = &mut self.deletions;
        let oldest = index.by_cause.iter().take(UNINDEXED_MAX);
        let count = oldest.take_while(|(cause, _)| *cause <= committed).count();
        for (_, replica) in index.by_cause.drain(..count) {
            index.uncommitted.remove(&replica);
        }
    }

    /// Schedules the deletion of a replica, if this NameNode may delete it.
    pub(crate) fn delete(&mut self, status: &Status, storage: u32, block: Block) {
        let node = self.node_of(storage);
        if !status.is_active() || !self.node(node).alive || status.newer().is_kept(&block) {
            return;
        }
        let (cause, key) = (status.txid(), mix(block.id));
        self.deletions_mut(node).add(key, block, storage, cause);
        if self.deletions.uncommitted.insert((key, node)) {
            self.deletions.by_cause.push_back((cause, (key, node)));
        }
    }

    /// Tells a DataNode to verify its replica of a block, unless too many scans are pending.
    pub(crate) fn request_scan(&mut self, node: u32, block: Block) {
        let suspects = &mut self.node_mut(node).suspects;
        if suspects.len() < SUSPECTS_MAX {
            suspects.insert(mix(block.id), block);
        }
    }

    /// Returns whether a DataNode is about to be asked to verify its replica of a block.
    pub(crate) fn is_suspect(&self, node: u32, key: u64) -> bool {
        self.node(node).suspects.contains_key(&key)
    }

    /// Returns the commands for a DataNode. There are none unless this NameNode is active and out
    /// of safe mode. For `is_spare`, see [`deletions`].
    pub(crate) fn commands(
        &mut self,
        status: &Status,
        node: u32,
        heartbeat: &Heartbeat,
        committed: TxId,
        is_spare: impl Fn(&Block) -> bool,
    ) -> Vec<Command> {
        self.unindex_deletions(committed);
        let trash_command = self.trash_command(status, node, heartbeat, committed);
        if !status.is_populated() {
            // Restoring the trash or verifying a short replica may produce the very replicas that
            // startup safe mode is waiting for.
            let is_starting = status.is_active()
                && !status.is_replaying_reports()
                && status.safe_mode().ends_automatically()
                && !status.is_read_only();
            let restore = trash_command.filter(|it| matches!(it, Action::RestoreTrash { .. }));
            if !is_starting || (restore.is_none() && self.node(node).suspects.is_empty()) {
                return Vec::new();
            }
            let outbox = &mut self.node_mut(node).outbox;
            if let Some(action) = restore.filter(|_| outbox.has_room()) {
                outbox.send(action);
            }
            return self.take_commands(node, committed);
        }
        let (now, epoch, cause) = (status.now(), status.epoch(), status.txid());
        let committed = if Planted::CommandBeforeCommit.is_on() {
            cause
        } else {
            committed
        };
        let wants_report = self.node(node).storages.iter().any(|storage| {
            let storage = self.storage(*storage);
            storage.reported && !storage.lost && (storage.content_stale || storage.has_unknown)
        });
        let upgrade = status.upgrades().upgrade_at(committed);
        let must_finalize_import = self.must_finalize_import(status, node, committed);
        let config = status.config();
        let entry = &mut self.nodes[node as usize];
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
        self.take_commands(node, committed)
    }

    /// Returns the queued commands, followed by one that verifies the suspect replicas.
    fn take_commands(&mut self, node: u32, committed: TxId) -> Vec<Command> {
        let entry = &mut self.nodes[node as usize];
        if entry.outbox.has_room() && !entry.suspects.is_empty() {
            let suspects = core::mem::take(&mut entry.suspects);
            let blocks = suspects.into_values().collect();
            entry.outbox.send(Action::Verify { blocks });
        }
        entry.outbox.take(committed)
    }

    /// Returns a command that disposes of the part of a DataNode's trash that no rollback needs.
    fn trash_command(
        &self,
        status: &Status,
        node: u32,
        heartbeat: &Heartbeat,
        committed: TxId,
    ) -> Option<Action> {
        let open = status.upgrades().upgrade_at(committed).map(|it| it.txid);
        let in_trash = heartbeat.set_aside.iter().copied();
        let upgrade = in_trash.filter(|it| Some(*it) != open).min()?;
        let lineage = status.lineage();
        if upgrade == lineage.finalized {
            return Some(Action::EmptyTrash { upgrade });
        }
        // Another history may have set these replicas aside, so get them back, and let the next
        // report show which are needed. Restoring replaces foreign replicas, so wait until those
        // have been reported and an operator has discarded their metadata.
        let may_restore = self.has_reported(node) && !status.datanodes_report_newer_metadata();
        may_restore.then(|| Action::RestoreTrash {
            upgrade,
            foreign: lineage.foreign_ranges(),
            last_stamp: status.stamp(),
        })
    }

    /// Returns whether a DataNode still has to learn that the import is finalized. Its heartbeats
    /// decide this, so a DataNode or volume that was away is told whenever it returns.
    fn must_finalize_import(&self, status: &Status, node: u32, committed: TxId) -> bool {
        let adopted = self.node(node).adopted;
        status.is_import_finalized(committed) && adopted.is_some_and(|it| !it.is_finalized)
    }
}
