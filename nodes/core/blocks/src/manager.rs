//! The block manager, a single facade over the partitions, DataNodes, safe mode and replication
//! work.

use crate::backlog::Backlog;
use crate::decommission::HostLists;
use crate::departures::Departure;
use crate::entry::Entry;
use crate::groups::Groups;
use crate::helpers::Helpers;
use crate::import::Import;
use crate::partition::{Counters, Partition, PartitionCommand};
use crate::refused_datanodes::Refusals;
use crate::registry::Registry;
use crate::rounds::ReplicationCursor;
use crate::safe_mode::{Progress, SafeMode};
use crate::session::Admission;
use crate::stale_metadata::Newer;
use crate::upgrade::Upgrades;
use crate::view::{Effect, View};
use crate::{BlockConfig, BlockEvent};
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::RefCell;
use hadal_proto::datanode::Claim;
use hadal_proto::import::ImportPhase;
use hadal_types::{
    Block, BlockId, DigestKey, Epoch, FormatVersion, GenerationStamp, HaState, InodeId,
    NamespaceInfo, PARTITION_COUNT, Random, Tick, TxId, mix, partition_of, unmix,
};

/// Maximum number of events queued for the driver. The oldest are dropped first.
const EVENTS_MAX: usize = 8_192;

/// Everything the NameNode knows about blocks and DataNodes.
#[derive(Debug)]
pub struct BlockManager {
    pub(crate) config: BlockConfig,
    pub(crate) info: NamespaceInfo,
    pub(crate) partitions: Vec<Partition>,
    /// The number of partitions currently taken out for sorting; see [`Self::take_sorting`].
    pub(crate) partitions_out: usize,
    /// Threads that help with large reports.
    pub(crate) helpers: Option<Arc<dyn Helpers>>,
    /// Counters summed over all partitions and groups.
    pub(crate) totals: Counters,
    pub(crate) groups: Groups,
    pub(crate) nodes: Registry,
    /// The include, exclude and maintenance lists.
    pub(crate) hosts: HostLists,
    /// When `hosts` was last set.
    pub(crate) hosts_loaded_at: Tick,
    pub(crate) refusals: Refusals,
    pub(crate) safe_mode: SafeMode,
    pub(crate) admission: Admission,
    /// Dead DataNodes and storages whose replicas are being removed.
    pub(crate) departures: VecDeque<Departure>,
    /// DataNodes whose replicas are being recounted.
    pub(crate) recounts: VecDeque<u32>,
    /// DataNodes that are leaving service and still need to be checked in this round.
    pub(crate) checks: VecDeque<u32>,
    pub(crate) backlog: Backlog,
    pub(crate) replication: ReplicationCursor,
    /// This is a `RefCell` because placement and [`Self::locate`] draw random numbers through
    /// `&self`.
    pub(crate) random: RefCell<Random>,
    /// The average number of open block streams per live DataNode, as of the last round.
    pub(crate) average_streams: f64,
    pub(crate) role: HaState,
    pub(crate) epoch: Epoch,
    /// The last applied edit, which is recorded as the cause of any decision made now.
    pub(crate) txid: TxId,
    pub(crate) next_block: BlockId,
    pub(crate) stamp: GenerationStamp,
    /// When to stop waiting for storages that are listed in the image but have not registered.
    pub(crate) registration_deadline: Tick,
    /// When this NameNode last became active.
    pub(crate) active_since: Tick,
    /// The time of the most recent input.
    pub(crate) now: Tick,
    /// When the next round of checks and replication work starts.
    pub(crate) round: Tick,
    /// The position (partition and key) of the scan that fills the replication queues, or `None` if
    /// the scan is finished.
    pub(crate) scan: Option<(usize, u64)>,
    /// Set when a storage reports to this active NameNode or becomes readable again, which means
    /// that postponed blocks must be rechecked.
    pub(crate) recheck: bool,
    /// See [`Self::pause_moves`].
    pub(crate) moves_paused: bool,
    /// The number of reports waiting for edits, across all partitions.
    pub(crate) queued: u64,
    pub(crate) newer: Newer,
    pub(crate) upgrades: Upgrades,
    pub(crate) import: Option<Import>,
    /// DataNodes whose latest report overflowed the queue of reports waiting for edits.
    overflow: Vec<u32>,
    events: VecDeque<BlockEvent>,
    effects: Vec<Effect>,
}

/// Startup, progress and role changes.
impl BlockManager {
    /// Creates an empty block map that is in startup safe mode and not active. `seed` randomizes
    /// placement.
    #[must_use]
    pub fn new(mut config: BlockConfig, info: NamespaceInfo, seed: u64) -> Self {
        config.min_replication = config.min_replication.max(1);
        let key = DigestKey::new(&info);
        Self {
            config,
            info,
            partitions: (0..PARTITION_COUNT)
                .map(|index| Partition::new(index, key))
                .collect(),
            partitions_out: 0,
            helpers: None,
            totals: Counters::default(),
            groups: Groups::default(),
            nodes: Registry::default(),
            hosts: HostLists::default(),
            hosts_loaded_at: Tick(0),
            refusals: Refusals::default(),
            safe_mode: SafeMode::new(),
            admission: Admission::default(),
            departures: VecDeque::new(),
            recounts: VecDeque::new(),
            checks: VecDeque::new(),
            backlog: Backlog::default(),
            replication: ReplicationCursor::default(),
            random: RefCell::new(Random::new(seed)),
            average_streams: 0.0,
            role: HaState::Initializing,
            epoch: Epoch(0),
            txid: TxId(0),
            next_block: BlockId(0),
            stamp: GenerationStamp(0),
            registration_deadline: Tick::NEVER,
            active_since: Tick(0),
            now: Tick(0),
            round: Tick(0),
            scan: None,
            recheck: false,
            moves_paused: false,
            queued: 0,
            newer: Newer::default(),
            upgrades: Upgrades::new(),
            import: None,
            overflow: Vec::new(),
            events: VecDeque::new(),
            effects: Vec::new(),
        }
    }

    /// Loads a block from the image. `open` is true for the last block of an open file, and all
    /// other blocks are COMPLETE. Loading is cheapest if it finishes before the first edit or
    /// DataNode message, because a partition sorts its blocks on first use.
    pub fn load(&mut self, block: Block, inode: InodeId, replication: u16, open: bool) {
        self.load_remembered(block, inode, replication, open, &[]);
    }

    /// Calls [`Self::begin`] and [`Self::start_counting`]. Use this once both the image and the
    /// edits are loaded.
    pub fn start(&mut self, now: Tick) {
        self.begin(now);
        self.start_counting(now);
    }

    /// Starts counting blocks for safe mode. Call this once all edits known to be committed have
    /// been applied. If there are no blocks, safe mode ends immediately.
    pub fn start_counting(&mut self, now: Tick) {
        self.advance(now);
        self.safe_mode.start();
        self.check_safe_mode();
    }

    /// Marks the image as loaded, so that DataNodes can report. Safe mode does not count blocks
    /// until [`Self::start_counting`] is called, because most blocks may be in edits that have not
    /// been applied yet.
    pub fn begin(&mut self, now: Tick) {
        self.advance(now);
        for at in 0..self.partitions.len() {
            self.with_partition(at, |_, _, _| {});
        }
        self.registration_deadline = now.after_ms(self.config.dead_interval_ms);
        self.round = now.after_ms(self.config.replication_interval_ms);
    }

    /// Records that all edits up to `txid` have been applied. Those edits allocated block IDs below
    /// `next_block` and generation stamps up to `stamp`. A standby queues reports about newer
    /// blocks or generation stamps until the corresponding edits arrive. Call this after each edit
    /// or batch, before handling DataNode messages.
    pub fn applied(&mut self, txid: TxId, next_block: BlockId, stamp: GenerationStamp) {
        self.txid = self.txid.max(txid);
        self.next_block = next_block;
        self.stamp = stamp;
    }

    /// The newest format version that all live DataNodes support.
    #[must_use]
    pub fn newest_format(&self) -> FormatVersion {
        let alive = self.nodes.alive.iter();
        let newest = alive.map(|node| self.nodes.node(*node).newest_format);
        newest.min().unwrap_or(FormatVersion::NEWEST)
    }

    /// Becomes active in `epoch`, without blocking. This applies queued reports, restarts command
    /// numbering at 1, and starts a background scan to fill the replication queues. Every storage
    /// becomes *content stale*, because the previous active may have issued deletions that this
    /// NameNode does not know about.
    pub fn become_active(&mut self, now: Tick, epoch: Epoch) {
        self.change_role(now, HaState::Active, epoch);
        self.active_since = now;
        for at in 0..self.partitions.len() {
            let keys: Vec<u64> = self.partitions[at].queued.keys().copied().collect();
            for key in keys {
                self.with(unmix(key), |partition, view, out| {
                    partition.replay_queued(key, view, out);
                });
            }
        }
        self.populate();
        self.check_safe_mode();
    }

    /// Switches to `state`, which can be any role except active. Replication queues, commands and
    /// pending deletions are dropped, because the next active makes its own decisions.
    pub fn become_standby(&mut self, now: Tick, state: HaState) {
        let state = if state == HaState::Active {
            HaState::Standby
        } else {
            state
        };
        self.change_role(now, state, Epoch(0));
    }

    fn change_role(&mut self, now: Tick, role: HaState, epoch: Epoch) {
        self.advance(now);
        self.role = role;
        self.epoch = epoch;
        self.scan = None;
        self.replication.round = None;
        self.forget_group_decisions();
        for at in 0..self.partitions.len() {
            self.with_partition(at, |partition, view, out| {
                partition.forget_decisions(view, out);
            });
        }
        for node in &mut self.nodes.nodes {
            node.outbox.restart(epoch);
            node.suspects.clear();
            node.deletions.clear();
            node.report_requested = false;
        }
        for storage in &mut self.nodes.storages {
            storage.content_stale = true;
        }
    }

    /// Returns whether every live DataNode has fully reported all of its storages, so that no block
    /// would be missing after a promotion.
    #[must_use]
    pub fn ready_to_become_active(&self) -> bool {
        self.unreported() == 0
    }

    /// Returns the claim to send to DataNodes: the role, the epoch and the last txid known to be
    /// committed.
    #[must_use]
    pub fn claim(&self, committed: TxId) -> Claim {
        if self.newer.has_stale_metadata {
            // Claim to be a standby, because this NameNode issues no commands while its metadata is
            // stale. DataNodes must not acknowledge the current epoch: the newer metadata may have
            // a lower epoch, and they would then reject that metadata when an operator restores it.
            return Claim {
                state: HaState::Standby,
                epoch: Epoch(0),
                txid: committed,
            };
        }
        Claim {
            state: self.role,
            epoch: self.epoch,
            txid: committed,
        }
    }

    /// Returns the next event to log or act on.
    pub fn poll_event(&mut self) -> Option<BlockEvent> {
        self.events.pop_front()
    }
}

/// Handlers for applied edits. `txid` identifies the edit, and any resulting DataNode commands are
/// held until that edit is committed. Unknown blocks are ignored, because the namespace tree
/// decides which blocks exist.
impl BlockManager {
    /// Adds an UNDER_CONSTRUCTION block that was allocated to an open file (AddBlock).
    pub fn allocated(&mut self, txid: TxId, block: Block, inode: InodeId, replication: u16) {
        self.command(
            txid,
            PartitionCommand::Allocate {
                block,
                inode,
                replication,
            },
        );
    }

    /// Records a block's final length and generation stamp (from AddBlock's `previous`, or from
    /// complete() before its Close edit). The block becomes COMMITTED, then COMPLETE once it
    /// reaches minimum replication. On a standby it becomes COMPLETE immediately, because only the
    /// active waits for replicas.
    pub fn committed(&mut self, txid: TxId, block: Block) {
        self.command(txid, PartitionCommand::Commit { block });
    }

    /// Forces a block to COMPLETE with the given generation stamp and length (Close, or replay).
    pub fn completed(&mut self, txid: TxId, block: Block) {
        self.command(txid, PartitionCommand::Complete { block });
    }

    /// Updates an open block's generation stamp or length (UpdatePipeline, UpdateLength).
    pub fn updated(&mut self, txid: TxId, block: Block) {
        self.command(txid, PartitionCommand::Update { block });
    }

    /// Reopens the last block of a closed file (Append, Truncate) with the given generation stamp
    /// and length. Pass the old generation stamp here, because replicas with a lower stamp than the
    /// block's are treated as stale. Call [`Self::updated`] with the new stamp once a pipeline or
    /// recovery is using it.
    pub fn reopened(&mut self, txid: TxId, block: Block) {
        self.command(txid, PartitionCommand::Reopen { block });
    }

    /// Removes blocks (Delete, overwrite, AbandonBlock, Truncate). An active NameNode also deletes
    /// all of their known replicas.
    pub fn removed(&mut self, txid: TxId, blocks: &[BlockId]) {
        for block in blocks {
            self.run_or_defer(txid, PartitionCommand::Remove { block: *block });
        }
    }

    /// Changes the replication factor of the given blocks.
    pub fn replication_changed(&mut self, txid: TxId, blocks: &[BlockId], replication: u16) {
        for block in blocks {
            self.run_or_defer(
                txid,
                PartitionCommand::SetReplication {
                    block: *block,
                    replication,
                },
            );
        }
    }

    /// Moves blocks to another file (Concat).
    pub fn moved(&mut self, txid: TxId, blocks: &[BlockId], inode: InodeId) {
        for block in blocks {
            self.command(
                txid,
                PartitionCommand::Move {
                    block: *block,
                    inode,
                },
            );
        }
    }

    pub(crate) fn command(&mut self, txid: TxId, command: PartitionCommand) {
        self.txid = self.txid.max(txid);
        let id = command.id();
        if let PartitionCommand::Allocate { block, .. } = &command {
            // The edit has already allocated this ID and generation stamp, even if `applied` is not
            // called until later.
            self.next_block = self
                .next_block
                .max(BlockId(id.serial().0.saturating_add(1)));
            self.stamp = self.stamp.max(block.generation_stamp);
        }
        if !self.apply_to_group(command) {
            self.apply_to_entry(command);
        }
        self.check_safe_mode();
    }

    pub(crate) fn apply_to_entry(&mut self, command: PartitionCommand) {
        self.with(command.id(), |partition, view, out| {
            partition.apply(command, view, out);
        });
    }
}

/// Partition access and effect handling.
impl BlockManager {
    pub(crate) fn is_active(&self) -> bool {
        self.role == HaState::Active
    }

    /// Returns whether replication and deletion are allowed.
    pub(crate) fn is_populated(&self) -> bool {
        self.is_active() && !self.in_safe_mode()
    }

    pub(crate) fn advance(&mut self, now: Tick) {
        self.now = self.now.max(now);
    }

    pub(crate) fn entry(&self, block: BlockId) -> Option<&Entry> {
        self.partitions[partition_of(block)].table.get(mix(block))
    }

    /// Modifies one block in its partition.
    pub(crate) fn with<R>(
        &mut self,
        block: BlockId,
        f: impl FnOnce(&mut Partition, &View<'_>, &mut Vec<Effect>) -> R,
    ) -> R {
        self.with_partition(partition_of(block), |partition, view, out| {
            partition.change_block(mix(block), |partition| f(partition, view, out))
        })
    }

    /// Returns the read-only view through which partitions access the rest of the NameNode.
    pub(crate) fn view(&self) -> View<'_> {
        View {
            active: self.is_active(),
            populated: self.is_populated(),
            moves_paused: self.moves_paused,
            nodes: &self.nodes,
            config: &self.config,
            now: self.now,
            next_block: self.next_block.0,
            stamp: self.stamp.0,
            newer: &self.newer,
        }
    }

    /// Runs `f` on a partition, updates the totals, and applies the resulting effects. Any change
    /// to a block's generation stamp, length, state or replicas must go through
    /// [`Partition::change_block`] to keep the digests correct. [`Self::with`] takes care of that.
    pub(crate) fn with_partition<R>(
        &mut self,
        at: usize,
        f: impl FnOnce(&mut Partition, &View<'_>, &mut Vec<Effect>) -> R,
    ) -> R {
        assert!(
            self.partitions_out == 0,
            "partitions are still being sorted"
        );
        let mut out = core::mem::take(&mut self.effects);
        // Move the partitions out, because the view borrows the rest of `self`.
        let mut partitions = core::mem::take(&mut self.partitions);
        let partition = &mut partitions[at];
        let before = partition.counters;
        partition.unstage();
        let result = f(partition, &self.view(), &mut out);
        let after = partition.counters;
        self.partitions = partitions;
        self.settle(before, after, &mut out);
        self.effects = out;
        result
    }

    /// Updates the totals and applies the resulting effects after a partition has changed.
    pub(crate) fn settle(&mut self, before: Counters, after: Counters, effects: &mut Vec<Effect>) {
        self.totals.replace(before, after);
        for effect in effects.drain(..) {
            self.apply_effect(effect);
        }
        while let Some(node) = self.overflow.pop() {
            self.drop_queued(node);
        }
    }

    pub(crate) fn apply_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Delete { storage, block } => self.delete(storage, block),
            Effect::Keep { storage, block } => {
                let (node, key) = (self.nodes.node_of(storage), mix(block.id));
                if self.nodes.node_mut(node).deletions.revoke(key) {
                    self.with(block.id, |partition, view, out| {
                        let before = partition.counters_of(key, view);
                        partition.drop_excess(key, storage);
                        partition.block_changed(key, before, view, out);
                    });
                }
            }
            Effect::Unknown { storage, block } => {
                if self.is_populated() {
                    self.delete(storage, block);
                } else {
                    self.nodes.storage_mut(storage).has_unknown = true;
                }
            }
            Effect::Newer { storage, block } => {
                let is_first_report = !self.nodes.storage(storage).reported;
                self.newer.note_replica(storage, &block, is_first_report);
            }
            Effect::Completed { block, inode } => self.event(BlockEvent::Completed {
                block: block.id,
                inode,
            }),
            Effect::ReleaseSource { node, parts } => {
                let node = self.nodes.node_mut(node);
                node.sending = node.sending.saturating_sub(parts);
            }
            Effect::ReleaseTarget { node, parts, bytes } => {
                let node = self.nodes.node_mut(node);
                node.receiving = node.receiving.saturating_sub(parts);
                node.incoming.end(bytes);
            }
            Effect::MemberChanged { block, hint } => self.member_changed(block, hint),
            Effect::Copied => self.replication.refill_soon(self.now),
            Effect::Queued { node } => {
                self.queued += 1;
                if self.queued > self.config.queued_reports_max as u64 {
                    self.overflow.push(node);
                }
            }
            Effect::Dequeued { count } => self.queued -= count as u64,
        }
    }

    fn delete(&mut self, storage: u32, block: Block) {
        let node = self.nodes.node_of(storage);
        if !self.is_active() || !self.nodes.node(node).alive || self.newer.is_kept(&block) {
            return;
        }
        let (cause, max) = (self.txid, self.config.deletions_max);
        let entry = self.nodes.node_mut(node);
        if entry.deletions.len() < max {
            entry.deletions.add(mix(block.id), block, storage, cause);
        } else {
            self.nodes.storage_mut(storage).has_unknown = true;
        }
    }

    /// Handles an overflow of the report queue. Drops the DataNode's queued reports, and makes the
    /// node re-register and send full reports.
    fn drop_queued(&mut self, node: u32) {
        if self.nodes.node(node).must_reregister {
            return;
        }
        self.nodes.node_mut(node).must_reregister = true;
        let name = self.nodes.node(node).name.clone();
        self.event(BlockEvent::ReportsDropped { name });
        self.forget_queued(node);
    }

    pub(crate) fn forget_queued(&mut self, node: u32) {
        let mut dropped = 0;
        for partition in &mut self.partitions {
            dropped += partition.forget_queued(|storage| self.nodes.node_of(storage) == node);
        }
        self.queued -= dropped as u64;
    }

    pub(crate) fn event(&mut self, event: BlockEvent) {
        if self.events.len() >= EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(event);
    }

    pub(crate) fn progress(&self) -> Progress {
        Progress {
            safe: self.totals.safe,
            total: self.totals.complete,
            live: self.nodes.alive.len() as u64,
        }
    }

    /// Returns whether a block counts against the safe mode threshold.
    #[must_use]
    pub fn is_awaited(&self, block: BlockId) -> bool {
        if self.entry(block).is_some_and(Entry::is_member) {
            return self.is_in_missing_group(block);
        }
        let counters = self.partitions[partition_of(block)].counters_of(mix(block), &self.view());
        counters.safe < counters.complete
    }

    /// Lets startup safe mode end without the `unconfirmed` blocks, which writers have committed
    /// but may never have written. Call this periodically. The blocks are examined only if safe
    /// mode is waiting although every live DataNode has reported.
    pub fn excuse_from_safe_mode(&mut self, unconfirmed: impl Iterator<Item = BlockId>) {
        let mut progress = self.progress();
        if self.safe_mode.is_startup()
            && progress.safe < progress.total
            && progress.live > 0
            && self.unreported() == 0
        {
            progress.safe += unconfirmed.filter(|it| self.is_awaited(*it)).count() as u64;
            self.advance_safe_mode(progress);
        }
    }

    pub(crate) fn check_safe_mode(&mut self) {
        if self.safe_mode.is_startup() {
            self.advance_safe_mode(self.progress());
        }
    }

    fn advance_safe_mode(&mut self, progress: Progress) {
        // The extension lets late DataNodes report before their replicas are replaced. After an
        // import, it would be most of the downtime, so skip it if there is nothing to wait for.
        self.safe_mode.skips_extension = self.import_is(ImportPhase::Open)
            && progress.is_complete(self.totals.under, &self.config)
            && self.unreported() == 0;
        if self.safe_mode.check(self.now, progress, &self.config) {
            self.event(BlockEvent::LeftSafeMode {
                safe: progress.safe,
                total: progress.total,
            });
            self.populate();
        }
    }

    /// Enables replication and deletion. The replication queues are filled incrementally, because a
    /// single pass over all blocks would stall every other call. Storages that had unknown replicas
    /// are asked to report again.
    pub(crate) fn populate(&mut self) {
        if self.is_populated() {
            self.scan = Some((0, 0));
            self.review_all_groups();
            for node in &mut self.nodes.nodes {
                node.report_requested = false;
            }
        }
    }

    /// Returns the number of live storages that have not sent a full report since their DataNode
    /// registered.
    pub(crate) fn unreported(&self) -> u64 {
        self.nodes
            .storages
            .iter()
            .filter(|storage| {
                !storage.reported && !storage.lost && self.nodes.node(storage.node).alive
            })
            .count() as u64
    }
}
