//! What one reported replica means for its block, and what happens to corrupt replicas.

use crate::partition::{CorruptReason, CorruptReplica, Partition, QueuedReport};
use crate::view::{Effect, View};
use alloc::vec::Vec;
use hadal_types::{Block, Planted, ReplicaState, mix};

impl Partition {
    /// A DataNode says it has this replica in this state.
    pub(crate) fn reported(
        &mut self,
        storage: u32,
        block: Block,
        state: ReplicaState,
        view: &View<'_>,
        out: &mut Vec<Effect>,
    ) {
        let key = mix(block.id);
        self.unremember(key, storage, view);
        let report = QueuedReport {
            storage,
            block,
            state: Some(state),
        };
        let future = view.is_future(&block);
        if !view.active && (future || self.is_queued(key, storage)) {
            if self.is_queued(key, storage) || !self.is_noted(key, &report) {
                self.queue(report, view, out);
            }
            return;
        }
        let Some(entry) = self.table.get(key) else {
            out.push(if future || view.is_kept(&block) {
                Effect::Newer { storage, block }
            } else {
                Effect::Unknown { storage, block }
            });
            return;
        };
        if future {
            out.push(Effect::Newer { storage, block });
        }
        if !entry.is_final() {
            self.reported_open(key, report, state, view, out);
            return;
        }
        let same_stamp = entry.stamp() == block.generation_stamp.0;
        match state {
            _ if Planted::AcceptStaleReplicas.is_on() => {
                self.add_replica(key, storage, view, out);
            }
            ReplicaState::Finalized if entry.matches(&block) => {
                let bad = self.corrupt.get(&key).is_some_and(|corrupt| {
                    corrupt.iter().any(|replica| {
                        replica.storage == storage && replica.reason == CorruptReason::Checksum
                    })
                });
                // Its checksums failed before. That the DataNode still lists it does not make it good.
                if !bad {
                    self.add_replica(key, storage, view, out);
                }
            }
            // The block was closed while this report was on its way.
            ReplicaState::Rbw | ReplicaState::Rur if same_stamp => {}
            ReplicaState::Rwr if same_stamp && !entry.is_complete() => {}
            ReplicaState::Temporary => {}
            _ => self.mark_stale(key, report, view, out),
        }
    }

    /// A DataNode says this replica is gone.
    pub(crate) fn deleted(
        &mut self,
        storage: u32,
        block: Block,
        view: &View<'_>,
        out: &mut Vec<Effect>,
    ) {
        let key = mix(block.id);
        self.unremember(key, storage, view);
        let future = view.is_future(&block);
        if !view.active && (future || self.is_queued(key, storage)) {
            let report = QueuedReport {
                storage,
                block,
                state: None,
            };
            self.queue(report, view, out);
            return;
        }
        let stamp = block.generation_stamp;
        self.drop_corrupt(key, |replica| {
            replica.storage != storage || replica.block.generation_stamp != stamp
        });
        if let Some(open) = self.open.get_mut(&key) {
            open.forget(storage, |here| here.generation_stamp == stamp);
        }
        // With another stamp an older version was deleted, and the replica that counts is still there.
        if self
            .table
            .get(key)
            .is_some_and(|entry| entry.stamp() == stamp.0 && self.table.contains(entry, storage))
        {
            self.remove_replica(key, storage, view, out);
        }
    }

    /// A replica whose stamp, length or state contradicts its block. For an active it is corrupt. A standby may only lack
    /// the edit that explains it, so it queues the report.
    pub(crate) fn mark_stale(
        &mut self,
        key: u64,
        report: QueuedReport,
        view: &View<'_>,
        out: &mut Vec<Effect>,
    ) {
        if view.active {
            let new = CorruptReplica {
                storage: report.storage,
                block: report.block,
                reason: CorruptReason::Stale,
                finalized: report.state == Some(ReplicaState::Finalized),
                deleting: false,
            };
            self.mark_corrupt(key, new, view, out);
        } else if !self.is_noted(key, &report) {
            self.queue(report, view, out);
        }
    }

    /// Whether this replica was noted before, as corrupt or as one of an open block, while this NameNode was active. Then it
    /// need not be queued: [`Partition::commit`] looks at it again when the edit arrives.
    pub(crate) fn is_noted(&self, key: u64, report: &QueuedReport) -> bool {
        let finalized = report.state == Some(ReplicaState::Finalized);
        let mut corrupt = self.corrupt.get(&key).into_iter().flatten();
        let open = self.open.get(&key);
        let mut open = open.into_iter().flat_map(|open| &open.reported);
        let replica = (report.storage, report.block);
        corrupt.any(|it| (it.storage, it.block) == replica && it.finalized == finalized)
            || open.any(|it| (it.storage, it.block) == replica && Some(it.state) == report.state)
    }

    /// Takes a replica out of the good ones. It is deleted once enough good ones exist.
    pub(crate) fn mark_corrupt(
        &mut self,
        key: u64,
        new: CorruptReplica,
        view: &View<'_>,
        out: &mut Vec<Effect>,
    ) {
        let storage = new.storage;
        let before = self.counters_of(key, view);
        self.table.remove_replica(key, storage);
        self.drop_excess(key, storage);
        if let Some(open) = self.open.get_mut(&key) {
            open.forget(storage, |_| true);
        }
        // Copies it was to make come to nothing.
        let source = self.pending.get(&key).and_then(|pending| pending.source);
        if source == Some(view.nodes.node_of(storage)) {
            self.drop_pending(key, out);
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
            }
            Some(old) => *old = new,
            None => corrupt.push(new),
        }
        self.block_changed(key, before, view, out);
    }

    /// Forgets corrupt replicas of a storage that are not FINALIZED, in the ranges whose digests agreed. The report lists
    /// every such replica that still exists, so they are noted again.
    pub(crate) fn drop_open_corrupt(&mut self, storage: u32, agreed: impl Fn(u64) -> bool) {
        let mut keys = Vec::new();
        for (key, replicas) in &self.corrupt {
            if replicas.iter().any(|it| it.storage == storage)
                && self.believes(*key, storage).is_none()
                && agreed(*key)
            {
                keys.push(*key);
            }
        }
        for key in keys {
            self.change_block(key, |partition| {
                partition.drop_corrupt(key, |it| it.storage != storage);
            });
        }
    }

    /// A reader or scanner found wrong bytes. `true` if that was not known yet.
    pub(crate) fn report_bad(
        &mut self,
        storage: u32,
        block: Block,
        view: &View<'_>,
        out: &mut Vec<Effect>,
    ) -> bool {
        let key = mix(block.id);
        let Some(entry) = self.table.get(key) else {
            return false;
        };
        // Another version, or not among the good replicas anyway.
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
        self.mark_corrupt(key, new, view, out);
        true
    }

    /// Deletes corrupt replicas once there are as many good ones as wanted. With minimal replication it already deletes:
    ///
    /// * stale ones, since a newer version exists;
    /// * as many others as keep good copies from being made, because a DataNode with a corrupt replica takes no good one.
    ///   HDFS deletes all of them at once (`hasMoreCorruptReplicas`), but never one on the last DataNode that could take a
    ///   copy, so such a block stays short of a replica for ever.
    ///
    /// Nothing is deleted while a good replica is in a content-stale storage: it may be gone by order of a former active.
    pub(crate) fn delete_corrupt(&mut self, key: u64, view: &View<'_>, out: &mut Vec<Effect>) {
        let Some(entry) = self.table.get(key) else {
            return;
        };
        if !entry.is_complete() {
            return;
        }
        let live = self.staying(entry, view);
        let wanted = usize::from(entry.replication).max(usize::from(view.config.min_replication));
        let stamp = entry.stamp();
        let enough_for_stale = live >= usize::from(view.config.min_replication);
        if live == 0 || (live < wanted && !enough_for_stale) {
            return;
        }
        if self
            .live_replicas(key)
            .iter()
            .any(|storage| view.nodes.storage(*storage).content_stale)
        {
            self.postponed.insert(key);
            return;
        }
        let Some(corrupt) = self.corrupt.get_mut(&key) else {
            return;
        };
        let older = |replica: &CorruptReplica| replica.block.generation_stamp.0 < stamp;
        let nodes = view.nodes.alive.len();
        let mut kept = corrupt
            .iter()
            .filter(|replica| !replica.deleting && !older(replica))
            .count();
        let may_go =
            |replica: &&mut CorruptReplica| !replica.deleting && !view.is_kept(&replica.block);
        for replica in corrupt.iter_mut().filter(may_go) {
            let in_the_way = enough_for_stale && (live + kept > wanted || live + kept >= nodes);
            if live >= wanted || older(replica) || in_the_way {
                kept -= usize::from(!older(replica));
                replica.deleting = true;
                out.push(Effect::Delete {
                    storage: replica.storage,
                    block: replica.block,
                });
            }
        }
    }
}
