//! Changes blocks, and applies the consequences.
//!
//! A change to one block can schedule a deletion, free a transfer window, or complete a group and
//! thereby change other blocks. The parts above this layer can change the map only through an
//! [`Editor`], which applies all of these effects in order before it returns.

mod groups;

use crate::api::BlockEvent;
use crate::config::BlockConfig;
use crate::datanodes::{Pipeline, Registry};
use crate::events::Events;
use crate::group_table::Groups;
use crate::map::{
    BlockMap, Comparison, Context, Effect, Entry, MergeTally, Partition, PartitionCommand,
    Reported, View,
};
use crate::reader::Reader;
use crate::schedule::{Budget, Schedule, Wait};
use crate::status::{Progress, Status};
use alloc::vec::Vec;
use hadal_proto::client::BadReplica;
use hadal_proto::datanode::Action;
use hadal_proto::import::ImportPhase;
use hadal_types::{BlockId, Digest, Planted, Tick, TxId, mix, partition_of, unmix};

/// Borrows the parts that a change to a block can affect, for the duration of one call.
pub(crate) struct Editor<'a> {
    status: &'a mut Status,
    map: &'a mut BlockMap,
    pub(crate) nodes: &'a mut Registry,
    pub(crate) groups: &'a mut Groups,
    pub(crate) schedule: &'a mut Schedule,
    pub(crate) events: &'a mut Events,
    /// DataNodes whose latest report overflowed the queue of reports waiting for edits.
    overflow: Vec<u32>,
}

impl<'a> Editor<'a> {
    pub(crate) fn new(
        status: &'a mut Status,
        map: &'a mut BlockMap,
        nodes: &'a mut Registry,
        groups: &'a mut Groups,
        schedule: &'a mut Schedule,
        events: &'a mut Events,
    ) -> Self {
        Self {
            status,
            map,
            nodes,
            groups,
            schedule,
            events,
            overflow: Vec::new(),
        }
    }

    pub(crate) fn status(&self) -> &Status {
        self.status
    }

    pub(crate) fn map(&self) -> &BlockMap {
        self.map
    }

    pub(crate) fn config(&self) -> &BlockConfig {
        self.status.config()
    }

    pub(crate) fn now(&self) -> Tick {
        self.status.now()
    }

    pub(crate) fn entry(&self, block: BlockId) -> Option<&Entry> {
        self.map.entry(block)
    }

    pub(crate) fn view(&self) -> View<'_> {
        View::new(self.status, self.nodes)
    }

    pub(crate) fn reader(&self) -> Reader<'_> {
        Reader {
            status: self.status,
            nodes: self.nodes,
            map: self.map,
            groups: self.groups,
        }
    }

    /// Sends a command to a DataNode once all edits applied so far are committed.
    pub(crate) fn send(&mut self, node: u32, action: Action) {
        self.nodes.command(node, self.status.txid(), action);
    }

    /// Applies an edit's effect on one block or group.
    pub(crate) fn apply(&mut self, txid: TxId, command: PartitionCommand) {
        self.status.note_edit(txid);
        if let PartitionCommand::Allocate(block, ..) = &command {
            self.status.note_allocated(block);
        }
        if !self.apply_to_group(command) {
            self.apply_to_entry(command);
        }
        self.check_safe_mode();
    }

    fn apply_to_entry(&mut self, command: PartitionCommand) {
        self.with(command.id(), |partition, cx| {
            partition.apply(command, cx);
        });
    }

    /// Modifies one block in its partition.
    pub(crate) fn with<R>(
        &mut self,
        block: BlockId,
        f: impl FnOnce(&mut Partition, &mut Context<'_>) -> R,
    ) -> R {
        self.with_partition(partition_of(block), |partition, cx| {
            partition.change_block(mix(block), |partition| f(partition, cx))
        })
    }

    /// Runs `f` on a partition, updates the totals, and applies the resulting effects. Any change
    /// to a block's generation stamp, length, state or replicas must go through
    /// [`Partition::change_block`] to keep the digests correct. [`Self::with`] takes care of that.
    pub(crate) fn with_partition<R>(
        &mut self,
        at: usize,
        f: impl FnOnce(&mut Partition, &mut Context<'_>) -> R,
    ) -> R {
        let view = View::new(self.status, self.nodes);
        let (result, mut effects) = self.map.update(at, &view, f);
        self.settle(&mut effects);
        self.map.recycle(effects);
        result
    }

    /// Merges parts of one storage's report into consecutive partitions.
    ///
    /// # Errors
    /// Returns the first block that is out of order, without changing anything.
    pub(crate) fn merge_partitions(
        &mut self,
        reports: &[Reported<'_>],
    ) -> Result<MergeTally, BlockId> {
        if let Some(block) = reports.iter().find_map(Reported::find_unsorted) {
            return Err(block);
        }
        let view = View::new(self.status, self.nodes);
        let (tally, mut effects) = self.map.merge(&view, reports);
        self.settle(&mut effects);
        for report in reports {
            self.confirm_deletions(*report);
        }
        Ok(tally)
    }

    /// Marks pending deletions as done if the report no longer lists the replica, or lists it with
    /// a different generation stamp.
    fn confirm_deletions(&mut self, report: Reported<'_>) {
        let node = self.nodes.node_of(report.storage);
        let mut deletions = self.nodes.deletions_mut(node);
        if deletions.len() == 0 {
            return;
        }
        for key in deletions.between(report.keys, report.storage) {
            let listed = report.find(key).map(|block| block.generation_stamp);
            let scheduled = deletions.get(key).map(|it| it.block.generation_stamp);
            if !report.is_newer(key) && listed != scheduled {
                deletions.done(key);
            }
        }
    }

    /// Applies the resulting effects after a partition has changed.
    fn settle(&mut self, effects: &mut Vec<Effect>) {
        for effect in effects.drain(..) {
            self.apply_effect(effect);
        }
        while let Some(node) = self.overflow.pop() {
            self.drop_queued(node);
        }
    }

    fn apply_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Delete { storage, block } => self.nodes.delete(self.status, storage, block),
            Effect::Keep { storage, block } => {
                let (node, key) = (self.nodes.node_of(storage), mix(block.id));
                if self.nodes.deletions_mut(node).revoke(key) {
                    self.with(block.id, |partition, cx| {
                        partition.reinstate(key, storage, cx);
                    });
                }
            }
            Effect::Report { storage } => self.send(self.nodes.node_of(storage), Action::ReportNow),
            Effect::Unknown { storage, block } => {
                // The map bounds all other deletions, but a node can report any number of orphans.
                let pending = self.nodes.node(self.nodes.node_of(storage)).deletions.len();
                if self.status.is_populated() && pending < self.status.config().deletions_max {
                    self.nodes.delete(self.status, storage, block);
                } else {
                    self.nodes.set_has_unknown(storage, true);
                }
            }
            Effect::Newer { storage, block } => {
                let is_first_report = !self.nodes.storage(storage).reported;
                self.status
                    .newer_mut()
                    .note_replica(storage, &block, is_first_report);
            }
            Effect::Damaged { storage, block } => {
                let name = self.nodes.owner(storage).name.clone();
                self.events.push(BlockEvent::Corrupt { name, block });
                if self.status.is_active() {
                    // The block now depends on these, and a repair reads only parts of them.
                    for other in self.map.live_replicas(block.id) {
                        self.nodes.request_scan(self.nodes.node_of(other), block);
                    }
                }
            }
            Effect::Verify { storage, block } => {
                self.nodes.request_scan(self.nodes.node_of(storage), block);
            }
            Effect::Completed { block, inode } => self.events.push(BlockEvent::Completed {
                block: block.id,
                inode,
            }),
            Effect::ReleaseSource { node, parts } => {
                self.nodes.release_source(node, parts);
                self.schedule.waiting.wake(Wait::Source(node), false);
            }
            Effect::ReleaseTarget { node, parts, bytes } => {
                self.nodes.release_target(node, parts, bytes);
                self.schedule.waiting.wake(Wait::Target(node), false);
            }
            Effect::Enqueued { list, key } => _ = self.schedule.waiting.add(list, key),
            Effect::MemberChanged { block, hint } => self.member_changed(block, hint),
            Effect::Postponed { storage, key } => self.map.add_waiting(storage, key),
            Effect::Copied => self.schedule.refill_soon(self.status.now()),
            Effect::Queued { node } => {
                self.map.count_queued(1);
                if self.map.queued() > self.status.config().queued_reports_max as u64 {
                    self.overflow.push(node);
                }
            }
            Effect::Dequeued { count } => self.map.count_queued(-(count as i64)),
        }
    }

    /// Handles an overflow of the report queue. Drops the DataNode's queued reports, and makes the
    /// node re-register and send full reports.
    fn drop_queued(&mut self, node: u32) {
        if self.nodes.node(node).must_reregister {
            return;
        }
        self.nodes.require_registration(node);
        let name = self.nodes.node(node).name.clone();
        self.events.push(BlockEvent::ReportsDropped { name });
        self.forget_queued(node, &mut Budget::for_step());
    }

    /// Drops a DataNode's queued reports. Returns `false` if some are left for later steps, in
    /// which case the node cannot report until it has registered again.
    pub(crate) fn forget_queued(&mut self, node: u32, budget: &mut Budget) -> bool {
        for storage in self.nodes.node(node).storages.clone() {
            let mut from = 0;
            while let Some(key) = self.map.next_queued(storage, from) {
                if budget.is_spent() {
                    self.nodes.require_registration(node);
                    self.schedule.dropping.insert(node);
                    return false;
                }
                budget.spend(1);
                self.with(unmix(key), |partition, cx| {
                    partition.forget_queued(key, &[storage], cx)
                });
                from = key;
            }
        }
        true
    }

    /// Continues [`Self::forget_queued`] for one DataNode.
    pub(crate) fn continue_dropping(&mut self, budget: &mut Budget) {
        // If the node has registered meanwhile, its queued reports are new.
        if let Some(node) = self.schedule.dropping.pop_first()
            && self.nodes.node(node).must_reregister
        {
            self.forget_queued(node, budget);
        }
    }

    /// See [`BlockMap::take_waiting`].
    pub(crate) fn take_waiting(&mut self, storage: u32, from: u64) -> Option<u64> {
        self.map.take_waiting(storage, from)
    }

    pub(crate) fn set_entry_pipeline(&mut self, block: BlockId, pipeline: Pipeline) {
        self.with(block, |partition, _| {
            partition.set_pipeline(mix(block), pipeline);
        });
    }

    /// See [`crate::BlockManager::report_bad_blocks`].
    pub(crate) fn mark_corrupt(&mut self, blocks: &[BadReplica]) {
        for bad in blocks {
            let Some(node) = self.nodes.find(bad.datanode) else {
                continue;
            };
            let storages: Vec<u32> = match self.nodes.find_storage(node, bad.storage) {
                Some(storage) => alloc::vec![storage],
                None => self.nodes.node(node).storages.clone(),
            };
            let is_new = self.with(bad.block.id, |partition, cx| {
                let mut is_new = false;
                for storage in storages {
                    is_new |= partition.report_bad(storage, bad.block, cx);
                }
                is_new
            });
            if is_new {
                let (name, block) = (self.nodes.node(node).name.clone(), bad.block);
                self.events.push(BlockEvent::Corrupt { name, block });
            }
        }
        self.check_safe_mode();
    }

    /// See [`BlockMap::confirm`].
    pub(crate) fn confirm(
        &mut self,
        storage: u32,
        keys: (u64, u64),
        matches: impl FnOnce(Digest) -> bool,
    ) -> Comparison {
        let view = View::new(self.status, self.nodes);
        let (comparison, mut effects) = self.map.confirm(&view, storage, keys, matches);
        self.settle(&mut effects);
        comparison
    }

    /// Drops the remembered location of a replica that its DataNode has reported.
    pub(crate) fn forget_remembered(&mut self, storage: u32, key: u64) {
        self.map.forget_remembered(self.nodes, storage, (key, key));
    }

    /// Drops all of a storage's remembered locations, because its digest comparison has finished or
    /// the storage was lost.
    pub(crate) fn drop_remembered_storage(&mut self, storage: u32) {
        if let Some(image_index) = self.nodes.forget_remembered(storage) {
            self.map.forget_image_index(image_index);
        }
    }

    /// Prolongs the safe mode extension, in case other storages are still waiting to report.
    pub(crate) fn note_first_report(&mut self) {
        self.status.safe_mode_mut().last_arrival = Some(self.status.now());
    }

    pub(crate) fn check_safe_mode(&mut self) {
        if self.status.safe_mode().is_startup() {
            self.advance_safe_mode(self.reader().progress());
        }
    }

    pub(crate) fn advance_safe_mode(&mut self, progress: Progress) {
        // The extension lets late DataNodes report before their replicas are replaced. It would be
        // most of the downtime after an import, a reload or a standby's restart, so skip it if
        // there is nothing to wait for.
        let is_complete = self
            .status
            .safe_mode()
            .has_expected_datanodes(progress.live)
            || (self.status.import_is(ImportPhase::Open)
                && progress.is_complete(self.reader().totals().under, self.status.config()));
        let have_all_reported = self.nodes.unreported() == 0;
        if have_all_reported || Planted::IgnoreLateReports.is_on() {
            self.status.safe_mode_mut().last_arrival = None;
        }
        let skips_extension = is_complete && have_all_reported;
        if self.status.advance_safe_mode(progress, skips_extension) {
            self.events.push(BlockEvent::LeftSafeMode {
                safe: progress.safe,
                total: progress.total,
            });
            self.populate();
        }
    }

    /// Enables replication and deletion. The replication queues are filled incrementally, because a
    /// pass over all flagged blocks could stall other calls. Storages that had unknown replicas
    /// are asked to report again.
    pub(crate) fn populate(&mut self) {
        if self.status.is_populated() {
            self.schedule.set_scan(Some((0, 0)));
            self.groups.review_all();
            self.nodes.allow_report_requests();
        }
    }
}
