//! Applies a single replica report to its block, and handles corrupt replicas.

use super::partition::{CorruptReason, CorruptReplica, Partition, QueuedReport};
use super::view::{Context, Effect, View};
use alloc::vec::Vec;
use hadal_proto::datanode::{ChangeKind, ReplicaChange};
use hadal_types::{Block, Planted, ReplicaState, mix};

impl Partition {
    /// Handles a DataNode's report that it has a replica in the given state.
    pub(crate) fn reported(
        &mut self,
        storage: u32,
        block: Block,
        state: ReplicaState,
        cx: &mut Context<'_>,
    ) {
        let report = QueuedReport {
            storage,
            block,
            state: Some(state),
            is_damaged: false,
        };
        self.apply_report(report, state, cx);
    }

    pub(super) fn apply_report(
        &mut self,
        report: QueuedReport,
        state: ReplicaState,
        cx: &mut Context<'_>,
    ) {
        let QueuedReport { storage, block, .. } = report;
        let key = mix(block.id);
        let future = cx.view.status.is_future(&block);
        let overtakes = cx.view.active && Planted::OvertakeQueuedReports.is_on();
        if (future && !cx.view.active) || (self.is_queued(key, storage) && !overtakes) {
            if self.is_queued(key, storage) || !self.is_already_recorded(key, &report) {
                self.queue(report, cx);
            }
            return;
        }
        let Some(entry) = self.table.get(key) else {
            cx.effects
                .push(if future || cx.view.status.newer().is_kept(&block) {
                    Effect::Newer { storage, block }
                } else {
                    Effect::Unknown { storage, block }
                });
            return;
        };
        if future
            || cx
                .view
                .status
                .lineage()
                .awaits_decision(block.generation_stamp)
        {
            cx.effects.push(Effect::Newer { storage, block });
        }
        if !entry.is_final() {
            self.reported_open(key, report, state, cx);
            return;
        }
        let same_stamp = entry.stamp() == block.generation_stamp.0;
        match state {
            _ if Planted::AcceptStaleReplicas.is_on() => {
                self.add_replica(key, storage, cx);
            }
            ReplicaState::Finalized if entry.matches(&block) && report.is_damaged => {
                self.mark_damaged(storage, block, cx)
            }
            ReplicaState::Finalized if entry.matches(&block) => {
                // A replica that has failed its checksums does not become good just because the
                // DataNode still lists it.
                if !self.has_bad_data(storage, block) {
                    self.add_replica(key, storage, cx);
                }
            }
            // A striped writer gives up on a member without changing the generation stamp.
            ReplicaState::Rbw
                if cx.view.active
                    && entry.is_member()
                    && entry.is_complete()
                    && !entry.has_pending()
                    && !self.table.contains(entry, storage) =>
            {
                self.mark_stale(key, report, cx)
            }
            // The block was closed while this report was in flight.
            ReplicaState::Rbw | ReplicaState::Rur if same_stamp => {}
            ReplicaState::Rwr if same_stamp && !entry.is_complete() => {}
            ReplicaState::Temporary => {}
            _ => self.mark_stale(key, report, cx),
        }
    }

    /// Handles a DataNode's report that a replica was deleted.
    pub(super) fn deleted(&mut self, storage: u32, block: Block, cx: &mut Context<'_>) {
        let key = mix(block.id);
        let future = cx.view.status.is_future(&block);
        if (future && !cx.view.active) || self.is_queued(key, storage) {
            let report = QueuedReport {
                storage,
                block,
                state: None,
                is_damaged: false,
            };
            self.queue(report, cx);
            return;
        }
        let stamp = block.generation_stamp;
        let had_corrupt = self.corrupt.contains_key(&key);
        self.forget_corrupt(key, cx.view, |replica| {
            replica.storage != storage || replica.block.generation_stamp != stamp
        });
        if let Some(open) = self.open.get_mut(&key) {
            // The deletion may have replaced the report of a new generation stamp in the DataNode's
            // queue. A foreign replica is not a later version of ours, though.
            let is_foreign = cx.view.status.is_foreign(&block);
            open.forget(storage, |known| {
                known.generation_stamp == stamp || (known.generation_stamp < stamp && !is_foreign)
            });
        }
        // If the generation stamp differs, an older version was deleted and the current replica
        // still exists.
        if self
            .table
            .get(key)
            .is_some_and(|entry| entry.stamp() == stamp.0 && self.table.contains(entry, storage))
        {
            self.remove_replica(key, storage, cx);
        } else if had_corrupt {
            // The DataNode may be the only possible target for a good replica.
            self.reconsider(key, cx);
        }
    }

    /// Handles a replica whose generation stamp, length or state contradicts its block. An active
    /// NameNode marks it corrupt. A standby queues the report, because it may just be missing the
    /// edit that explains the difference.
    pub(super) fn mark_stale(&mut self, key: u64, report: QueuedReport, cx: &mut Context<'_>) {
        if cx.view.active {
            let new = CorruptReplica {
                storage: report.storage,
                block: report.block,
                reason: CorruptReason::Stale,
                finalized: report.state == Some(ReplicaState::Finalized),
                deleting: false,
            };
            self.mark_corrupt(key, new, cx);
        } else if !self.is_already_recorded(key, &report) {
            self.queue(report, cx);
        }
    }

    /// Returns whether this NameNode already recorded the replica while it was active, either as a
    /// corrupt replica or as a replica of an open block. If so, the report does not need to be
    /// queued, because [`Partition::commit`] rechecks the replica when the edit arrives.
    pub(super) fn is_already_recorded(&self, key: u64, report: &QueuedReport) -> bool {
        if report.is_damaged {
            return false;
        }
        let finalized = report.state == Some(ReplicaState::Finalized);
        let mut corrupt = self.corrupt.get(&key).into_iter().flatten();
        let open = self.open.get(&key);
        let mut open = open.into_iter().flat_map(|open| &open.reported);
        let replica = (report.storage, report.block);
        corrupt.any(|it| (it.storage, it.block) == replica && it.finalized == finalized)
            || open.any(|it| (it.storage, it.block) == replica && Some(it.state) == report.state)
    }

    /// Marks a replica as corrupt. It is deleted once there are enough good replicas.
    pub(crate) fn mark_corrupt(&mut self, key: u64, new: CorruptReplica, cx: &mut Context<'_>) {
        let storage = new.storage;
        let before = self.counters_of(key, cx.view);
        self.table.remove_replica(key, storage);
        self.drop_excess(key, storage);
        if let Some(open) = self.open.get_mut(&key) {
            open.forget(storage, |_| true);
        }
        // Any transfer from this replica is bound to fail.
        let source = self.pending.get(&key).and_then(|pending| pending.source);
        if source == Some(cx.view.nodes.node_of(storage)) {
            self.drop_pending(key, cx.effects);
        }
        let Some(entry) = self.table.get_mut(key) else {
            return;
        };
        entry.set_corrupt(true);
        let corrupt = self.corrupt.entry(key).or_default();
        match corrupt.iter_mut().find(|old| old.storage == storage) {
            Some(old) if old.block.generation_stamp == new.block.generation_stamp => {
                old.block = new.block;
                old.finalized = new.finalized;
                if new.reason == CorruptReason::Damaged {
                    old.reason = new.reason;
                }
            }
            Some(old) => *old = new,
            None => corrupt.push(new),
        }
        self.block_changed(key, before, cx);
    }

    /// Drops a non-FINALIZED corrupt replica in a range whose digests matched. If it still exists,
    /// it is listed in the report and will be recorded again.
    pub(crate) fn drop_open_corrupt(&mut self, key: u64, storage: u32, cx: &mut Context<'_>) {
        if self.believed_replica(key, storage).is_none() {
            self.drop_unlisted_corrupt(key, storage, cx);
        }
    }

    /// Drops a corrupt replica that a block report does not list as FINALIZED.
    pub(super) fn drop_unlisted_corrupt(&mut self, key: u64, storage: u32, cx: &mut Context<'_>) {
        self.forget_corrupt(key, cx.view, |it| it.storage != storage);
        // The DataNode may be the only possible target for a good replica.
        self.reconsider(key, cx);
    }

    /// Handles corrupt data found by a reader or scanner. Returns `true` if the corruption was not
    /// already known.
    pub(crate) fn report_bad(&mut self, storage: u32, block: Block, cx: &mut Context<'_>) -> bool {
        let key = mix(block.id);
        let Some(entry) = self.table.get(key) else {
            return false;
        };
        // Ignore the report if it refers to a different generation stamp or to a replica that is
        // not listed as good.
        if entry.stamp() != block.generation_stamp.0 || !self.table.contains(entry, storage) {
            return false;
        }
        let new = CorruptReplica {
            storage,
            block: entry.block(),
            reason: CorruptReason::Checksum,
            finalized: true,
            deleting: false,
        };
        self.mark_corrupt(key, new, cx);
        true
    }

    /// Deletes corrupt replicas once the block has its target number of good replicas. Until then,
    /// they may hold the only other copy of most of the block, and the replicas that count as good may
    /// be damaged. HDFS deletes them earlier. There are two exceptions:
    ///
    /// * An outdated member of a group goes as soon as that member has a good replica.
    /// * A DataNode with a corrupt replica cannot receive a good one. If no other target is left, and
    ///   no replica can be repaired in place, one at a time is deleted to make room.
    ///
    /// Nothing is deleted while a good replica is on a content-stale storage, because a previous
    /// active may have told the DataNode to delete that replica.
    ///
    /// `placement_failed` means that no target was found for a new replica.
    pub(crate) fn delete_corrupt(
        &mut self,
        key: u64,
        placement_failed: bool,
        cx: &mut Context<'_>,
    ) {
        let Some(entry) = self.table.get(key) else {
            return;
        };
        if !entry.is_complete() {
            return;
        }
        let live = self.in_service(entry, cx.view);
        let minimum = entry.minimum(cx.view.config.min_replication);
        let wanted = entry.target().max(minimum);
        let repairable = self.repairable(key, cx.view);
        let (stamp, is_member) = (entry.stamp(), entry.is_member());
        let is_copying = entry.has_pending();
        let readable = self.readable(key, cx.view);
        let (nodes, replicas) = (cx.view.nodes, self.live_replicas(key));
        if readable < live {
            // Check again when the disk or its DataNode recovers.
            for doubtful in replicas.iter().filter(|it| cx.view.is_doubtful(**it)) {
                self.postpone(key, *doubtful, cx);
            }
        }
        let has_min_replication = readable >= minimum;
        if readable == 0 || (readable < wanted && !has_min_replication) {
            return;
        }
        if let Some(stale) = replicas.iter().find(|it| nodes.storage(**it).content_stale) {
            return self.postpone(key, *stale, cx);
        }
        let Some(corrupt) = self.corrupt.get_mut(&key) else {
            return;
        };
        let is_older = |replica: &CorruptReplica| replica.block.generation_stamp.0 < stamp;
        let is_obsolete = |it: &CorruptReplica| is_older(it) && is_member;
        for it in corrupt.iter().filter(|it| it.deleting && is_older(it)) {
            let (storage, block) = (it.storage, it.block);
            // A DataNode has one pending deletion per block, so another may have displaced this.
            if !cx.view.is_deleting(key, storage) {
                cx.effects.push(Effect::Delete { storage, block });
            }
            // A DataNode discards an open replica when it rejoins the pipeline. Nothing but a
            // report then confirms the deletion, and lets the node store the block again.
            if placement_failed && !it.finalized && !nodes.owner(storage).has_hung_volume() {
                cx.effects.push(Effect::Report { storage });
            }
        }
        let mut may_make_room =
            repairable.is_empty() && !is_copying && corrupt.iter().all(|it| !it.deleting);
        // A node that is leaving cannot be a target. Stop counting once there are clearly enough.
        let alive = cx.view.nodes.alive().iter();
        let staying = alive.filter(|node| !cx.view.nodes.node(**node).is_leaving());
        let nodes = staying.take(live + corrupt.len() + 1).count();
        let kept = corrupt
            .iter()
            .filter(|replica| !replica.deleting && !is_obsolete(replica))
            .count();
        let is_deletable = |replica: &&mut CorruptReplica| {
            !replica.deleting && !cx.view.status.newer().is_kept(&replica.block)
        };
        for replica in corrupt.iter_mut().filter(is_deletable) {
            // A DataNode with an unreadable replica cannot be a target either.
            let lacks_target =
                (live < wanted && live + kept >= nodes) || (placement_failed && is_older(replica));
            let makes_room = may_make_room && has_min_replication && lacks_target;
            if readable >= wanted || is_obsolete(replica) || makes_room {
                replica.deleting = true;
                may_make_room = false;
                cx.effects.push(Effect::Delete {
                    storage: replica.storage,
                    block: replica.block,
                });
            }
        }
    }

    /// Returns the replicas of a block that were rejected for their foreign stamps, by storage.
    pub(crate) fn foreign_replicas(&self, key: u64, view: &View<'_>) -> Vec<(u32, Block)> {
        let corrupt = self.corrupt.get(&key).into_iter().flatten();
        let queued = self.queued.get(&key).into_iter().flatten();
        let queued = queued.filter(|it| it.state.is_some());
        corrupt
            .map(|it| (it.storage, it.block))
            .chain(queued.map(|it| (it.storage, it.block)))
            .filter(|(_, block)| view.status.is_foreign(block))
            .collect()
    }

    /// Handles one change from an incremental report.
    pub(crate) fn changed(
        &mut self,
        storage: u32,
        change: &ReplicaChange,
        hint: Option<u32>,
        cx: &mut Context<'_>,
    ) {
        self.hint = hint;
        match change.kind {
            ChangeKind::Receiving => {
                let state = ReplicaState::Rbw;
                self.reported(storage, change.block, state, cx);
            }
            ChangeKind::Received => {
                let (block, state) = (change.block, ReplicaState::Finalized);
                let is_damaged = hint == Some(cx.view.nodes.node_of(storage));
                if !is_damaged {
                    self.clear_damage(mix(block.id), storage, cx.view);
                }
                let report = QueuedReport {
                    storage,
                    block,
                    state: Some(state),
                    is_damaged,
                };
                self.apply_report(report, state, cx);
            }
            ChangeKind::Deleted => self.deleted(storage, change.block, cx),
        }
        self.hint = None;
    }
}
