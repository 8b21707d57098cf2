//! The block manager: one type in front of partitions, DataNodes, safe mode and replication work.

use crate::backlog::Backlog;
use crate::decommission::{Check, HostLists};
use crate::departures::Departure;
use crate::helpers::Helpers;
use crate::partition::{Counters, Partition, PartitionCommand};
use crate::refused_datanodes::Refusals;
use crate::registry::Registry;
use crate::rounds::ReplicationCursor;
use crate::safe_mode::{Progress, SafeMode};
use crate::session::Admission;
use crate::set_back::Newer;
use crate::upgrade::Upgrades;
use crate::view::{Effect, View};
use crate::{BlockConfig, BlockEvent};
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::RefCell;
use hadal_proto::datanode::Claim;
use hadal_types::{
    Block, BlockId, DigestKey, Epoch, FormatVersion, GenerationStamp, HaState, InodeId,
    NamespaceInfo, PARTITION_COUNT, Random, Tick, TxId, mix, partition_of, unmix,
};

/// Events kept for the driver; older ones are dropped first.
const EVENTS_MAX: usize = 8_192;

/// Everything the NameNode knows about blocks and DataNodes.
#[derive(Debug)]
pub struct BlockManager {
    pub(crate) config: BlockConfig,
    pub(crate) info: NamespaceInfo,
    pub(crate) partitions: Vec<Partition>,
    /// How many partitions are being sorted outside, see [`Self::take_sorting`].
    pub(crate) away: usize,
    /// Threads that help with large reports.
    pub(crate) helpers: Option<Arc<dyn Helpers>>,
    /// Sums over the partitions.
    pub(crate) totals: Counters,
    pub(crate) nodes: Registry,
    /// Who may register, and who is being decommissioned.
    pub(crate) hosts: HostLists,
    /// When those were given.
    pub(crate) hosts_read: Tick,
    pub(crate) refusals: Refusals,
    pub(crate) safe_mode: SafeMode,
    pub(crate) admission: Admission,
    /// Dead DataNodes and storages whose replicas are being removed.
    pub(crate) departures: VecDeque<Departure>,
    /// DataNodes whose replicas are being counted anew.
    pub(crate) recounts: VecDeque<u32>,
    /// DataNodes that are leaving, and are still to be checked in this round.
    pub(crate) checks: VecDeque<Check>,
    pub(crate) backlog: Backlog,
    pub(crate) replication: ReplicationCursor,
    /// In a `RefCell` because placement and [`Self::locate`] draw random numbers behind `&self`.
    pub(crate) random: RefCell<Random>,
    /// Open block streams per live DataNode, as of the last round.
    pub(crate) average_streams: f64,
    pub(crate) role: HaState,
    pub(crate) epoch: Epoch,
    /// Last edit applied: the cause of what is decided now.
    pub(crate) txid: TxId,
    pub(crate) next_block: BlockId,
    pub(crate) stamp: GenerationStamp,
    /// When storages of the image that have not come are given up.
    pub(crate) absent_at: Tick,
    /// When it last became active.
    pub(crate) active_since: Tick,
    /// Time of the last thing handled.
    pub(crate) now: Tick,
    /// Next round of checks and replication work.
    pub(crate) round: Tick,
    /// Where the scan that fills the replication queues is: partition and key. `None`: it is done.
    pub(crate) scan: Option<(usize, u64)>,
    /// A storage reported to this active NameNode: look at the postponed blocks again.
    pub(crate) recheck: bool,
    /// Reports that wait for edits, in all partitions.
    pub(crate) queued: u64,
    pub(crate) newer: Newer,
    pub(crate) upgrades: Upgrades,
    /// DataNodes whose last report overfilled that queue.
    overflow: Vec<u32>,
    events: VecDeque<BlockEvent>,
    effects: Vec<Effect>,
}

/// Start-up, progress and role.
impl BlockManager {
    /// An empty map in start-up safe mode, not active. `seed` drives placement.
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
            away: 0,
            helpers: None,
            totals: Counters::default(),
            nodes: Registry::default(),
            hosts: HostLists::default(),
            hosts_read: Tick(0),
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
            absent_at: Tick::NEVER,
            active_since: Tick(0),
            now: Tick(0),
            round: Tick(0),
            scan: None,
            recheck: false,
            queued: 0,
            newer: Newer::default(),
            upgrades: Upgrades::new(),
            overflow: Vec::new(),
            events: VecDeque::new(),
            effects: Vec::new(),
        }
    }

    /// Loads a block of the image: `open` for the last block of an open file, else it is COMPLETE. Cheapest when all are
    /// loaded before the first edit or DataNode message, since a partition sorts its blocks at its first use.
    pub fn load(&mut self, block: Block, inode: InodeId, replication: u16, open: bool) {
        self.load_remembered(block, inode, replication, open, &[]);
    }

    /// Image and edits are loaded: [`Self::begin`] and [`Self::start_counting`].
    pub fn start(&mut self, now: Tick) {
        self.begin(now);
        self.start_counting(now);
    }

    /// Every edit known to be committed is applied. From now on safe mode counts blocks; without any block it ends at
    /// once.
    pub fn start_counting(&mut self, now: Tick) {
        self.advance(now);
        self.safe_mode.start();
        self.check_safe_mode();
    }

    /// The image is loaded. DataNodes may report, but safe mode counts nothing before [`Self::start_counting`]: most blocks may be
    /// in edits that are still to come.
    pub fn begin(&mut self, now: Tick) {
        self.advance(now);
        for at in 0..self.partitions.len() {
            self.with_partition(at, |_, _, _| {});
        }
        self.absent_at = now.after_ms(self.config.dead_interval_ms);
        self.round = now.after_ms(self.config.replication_interval_ms);
    }

    /// All edits up to `txid` are applied: block ids below `next_block` and generation stamps up to `stamp` were
    /// handed out by them. A standby queues reports of anything newer until the edits arrive. Call it after each edit or
    /// batch, before DataNode messages are handled.
    pub fn applied(&mut self, txid: TxId, next_block: BlockId, stamp: GenerationStamp) {
        self.txid = self.txid.max(txid);
        self.next_block = next_block;
        self.stamp = stamp;
    }

    /// The newest version that all live DataNodes speak.
    #[must_use]
    pub fn newest_format(&self) -> FormatVersion {
        let alive = self.nodes.alive.iter();
        let newest = alive.map(|node| self.nodes.node(*node).newest_format);
        newest.min().unwrap_or(FormatVersion::NEWEST)
    }

    /// Becomes active in `epoch`. Queued reports are applied, commands are numbered from 1 again, and a background scan
    /// fills the replication queues. Every storage becomes *content stale*: its DataNode may have executed deletions of
    /// the former active that this NameNode does not know of. Waits for nothing.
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

    /// Becomes `state`, which is anything but active. Replication queues, commands and queued deletions are dropped: the
    /// next active decides for itself.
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
        for at in 0..self.partitions.len() {
            self.with_partition(at, |partition, view, out| {
                partition.forget_decisions(view, out);
            });
        }
        for node in &mut self.nodes.nodes {
            node.outbox.restart(epoch);
            node.suspects.clear();
            node.deletions.clear();
            node.report_asked = false;
        }
        for storage in &mut self.nodes.storages {
            storage.content_stale = true;
        }
    }

    /// Whether every live DataNode has fully reported every storage: promotion would miss no block.
    #[must_use]
    pub fn ready_to_become_active(&self) -> bool {
        self.unreported() == 0
    }

    /// What DataNodes are told: role, epoch, and the last txid known committed.
    #[must_use]
    pub fn claim(&self, committed: TxId) -> Claim {
        if self.newer.is_set_back {
            // This NameNode commands nothing now. If DataNodes acknowledged its epoch, they would refuse the newer
            // metadata, whose epoch may be lower, once an operator brings those back.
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

    /// The next fact to log or act on.
    pub fn poll_event(&mut self) -> Option<BlockEvent> {
        self.events.pop_front()
    }
}

/// Applied edits. `txid` is the edit's; its effects on DataNodes wait until it is committed. Unknown blocks are ignored:
/// the namespace tree decides which blocks exist.
impl BlockManager {
    /// A block was allocated to an open file (AddBlock): UNDER_CONSTRUCTION.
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

    /// A block has its final length and stamp (AddBlock's `previous`, or complete() before its Close edit): COMMITTED, and
    /// COMPLETE as soon as minimal replication is reported. On a standby it is COMPLETE at once: only the
    /// active waits for replicas.
    pub fn committed(&mut self, txid: TxId, block: Block) {
        self.command(txid, PartitionCommand::Commit { block });
    }

    /// Forced COMPLETE with this stamp and length (Close; replay).
    pub fn completed(&mut self, txid: TxId, block: Block) {
        self.command(txid, PartitionCommand::Complete { block });
    }

    /// New stamp or length of an open block (UpdatePipeline, UpdateLength).
    pub fn updated(&mut self, txid: TxId, block: Block) {
        self.command(txid, PartitionCommand::Update { block });
    }

    /// The last block of a closed file is open again (Append, Truncate) with this stamp and length. Pass the old stamp, and
    /// raise it by [`Self::updated`] once a pipeline or a recovery has the new one: replicas with a stamp below the block's
    /// count as stale.
    pub fn reopened(&mut self, txid: TxId, block: Block) {
        self.command(txid, PartitionCommand::Reopen { block });
    }

    /// Blocks dropped (Delete, overwrite, AbandonBlock, Truncate): an active deletes all known replicas.
    pub fn removed(&mut self, txid: TxId, blocks: &[BlockId]) {
        for block in blocks {
            self.command_soon(txid, PartitionCommand::Remove { block: *block });
        }
    }

    /// Copies wanted changed.
    pub fn replication_changed(&mut self, txid: TxId, blocks: &[BlockId], replication: u16) {
        for block in blocks {
            self.command_soon(
                txid,
                PartitionCommand::SetReplication {
                    block: *block,
                    replication,
                },
            );
        }
    }

    /// Blocks now belong to another file (Concat).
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
            // The edit hands these out, even if `applied` is called later.
            self.next_block = self.next_block.max(BlockId(id.0.saturating_add(1)));
            self.stamp = self.stamp.max(block.generation_stamp);
        }
        self.with(id, |partition, view, out| {
            partition.apply(txid, command, view, out);
        });
        self.check_safe_mode();
    }
}

/// Access to partitions, and what they ask for.
impl BlockManager {
    pub(crate) fn is_active(&self) -> bool {
        self.role == HaState::Active
    }

    /// Replicas may be copied and deleted.
    pub(crate) fn is_populated(&self) -> bool {
        self.is_active() && !self.in_safe_mode()
    }

    pub(crate) fn advance(&mut self, now: Tick) {
        self.now = self.now.max(now);
    }

    /// Changes one block in its partition.
    pub(crate) fn with<R>(
        &mut self,
        block: BlockId,
        f: impl FnOnce(&mut Partition, &View<'_>, &mut Vec<Effect>) -> R,
    ) -> R {
        self.with_partition(partition_of(block), |partition, view, out| {
            partition.change_block(mix(block), |partition| f(partition, view, out))
        })
    }

    /// The rest of the NameNode as a partition sees it.
    pub(crate) fn view(&self) -> View<'_> {
        View {
            active: self.is_active(),
            populated: self.is_populated(),
            nodes: &self.nodes,
            config: &self.config,
            now: self.now,
            next_block: self.next_block.0,
            stamp: self.stamp.0,
            kept: &self.newer.kept,
        }
    }

    /// Runs `f` on a partition, updates the totals, and carries out the effects it asks for. Whatever changes a block's
    /// stamp, length, state or replicas must go through [`Partition::change_block`], which keeps the digests right.
    /// [`Self::with`] does so.
    pub(crate) fn with_partition<R>(
        &mut self,
        at: usize,
        f: impl FnOnce(&mut Partition, &View<'_>, &mut Vec<Effect>) -> R,
    ) -> R {
        assert!(self.away == 0, "partitions are still being sorted");
        let mut out = core::mem::take(&mut self.effects);
        // The view borrows everything else.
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

    /// A partition was changed: updates the totals, and carries out the effects that it asked for.
    pub(crate) fn settle(&mut self, before: Counters, after: Counters, effects: &mut Vec<Effect>) {
        self.totals.replace(before, after);
        for effect in effects.drain(..) {
            self.carry_out(effect);
        }
        while let Some(node) = self.overflow.pop() {
            self.drop_queued(node);
        }
    }

    fn carry_out(&mut self, effect: Effect) {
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
            Effect::Newer { storage, block } => self.newer.note_replica(storage, &block),
            Effect::Completed { block, inode } => self.event(BlockEvent::Completed {
                block: block.id,
                inode,
            }),
            Effect::Unassign { node, parts } => {
                let node = self.nodes.node_mut(node);
                node.assigned = node.assigned.saturating_sub(parts);
            }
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
        let is_kept = self.newer.kept.iter().any(|given_up| given_up.has(&block));
        if !self.is_active() || !self.nodes.node(node).alive || is_kept {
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

    /// The queue is full: drops a DataNode's reports, and has it register again and send full ones.
    fn drop_queued(&mut self, node: u32) {
        if self.nodes.node(node).register_again {
            return;
        }
        self.nodes.node_mut(node).register_again = true;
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

    pub(crate) fn check_safe_mode(&mut self) {
        if !self.safe_mode.is_startup() {
            return;
        }
        let progress = self.progress();
        if self.safe_mode.check(self.now, progress, &self.config) {
            self.event(BlockEvent::LeftSafeMode {
                safe: progress.safe,
                total: progress.total,
            });
            self.populate();
        }
    }

    /// Copies and deletions are allowed from now on. A scan fills the replication queues in steps, because one pass over
    /// all blocks would hold up every other call. Storages that held unknown replicas are asked for a report.
    pub(crate) fn populate(&mut self) {
        if self.is_populated() {
            self.scan = Some((0, 0));
            for node in &mut self.nodes.nodes {
                node.report_asked = false;
            }
        }
    }

    /// Live storages that have not sent a full report since their DataNode registered.
    pub(crate) fn unreported(&self) -> u64 {
        self.nodes
            .storages
            .iter()
            .filter(|storage| {
                !storage.reported && !storage.gone && self.nodes.node(storage.node).alive
            })
            .count() as u64
    }
}
